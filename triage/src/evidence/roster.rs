//! PURE. The addresses that an observer asks for reports.
//!
//! The *seeds* are the addresses that an operator gave. The observer learns the other members from the nodes' reports.
//! A member is *silent* if it gives the observer no report. A *candidate address* is another address at which a silent
//! member may answer, and which the next round tries.
//!
//! Invariants:
//! - Only nodes of the observer's own cluster can add a member, and only its leader can remove one.
//! - A node is identified by the id in its report, and not by its address.
//! - An address that works is kept, because peers may reach a node at an address that no client can reach. A member has
//!   moved once it is silent at its known address, its peers reach it at a new one, and it answers there under its id.
//! - An address that no operator gave must confirm its cluster before it gets a token.

use crate::{ClusterView, NodeReport};
use api::cluster::{Report, Role, Status};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The name of the file in which an observer keeps its [`Roster`].
pub const FILE: &str = "members.json";
const MAX_MEMBERS: usize = 64;
/// The most addresses that are kept per member.
const MAX_ADDRESSES: usize = 16;
/// The greatest length of an address.
const MAX_ADDRESS_BYTES: usize = 300;

/// An address to ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub address: String,
    /// The node that is expected there.
    pub node_id: Option<String>,
    /// The cluster that the node must confirm before it gets a token; none if an operator gave the address.
    pub member_of: Option<String>,
}

impl Target {
    /// An address that an operator gave.
    pub fn seed(address: String) -> Self {
        Target { address, node_id: None, member_of: None }
    }
}

/// The addition or the removal of an address that the observer asks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub address: String,
    /// True if the address was added, and false if it was removed.
    pub added: bool,
    /// The reason for the change, for people.
    pub why: String,
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let what = if self.added { "is watched from now on" } else { "is no longer watched" };
        write!(f, "{} {what}: {}", self.address, self.why)
    }
}

/// What the roster knows of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Member {
    /// The address at which the observer asks the member.
    address: String,
    /// The seed that the member has moved away from. That seed is not asked any more.
    left_seed: Option<String>,
    /// The addresses at which peers reached the member while it answered the observer at `address`. The peers may have a
    /// network of their own. So these addresses are no sign of a move, and never become candidate addresses.
    peer_addresses: BTreeSet<String>,
    /// Whether the node has left the cluster, and is asked only because its address is a seed.
    is_removed: bool,
}

impl Member {
    fn at(address: &str) -> Self {
        Member { address: address.to_owned(), ..Member::default() }
    }
}

/// The seeds and the members. It is stored, so that a restarted observer finds a cluster that has outlived its seeds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Roster {
    seeds: Vec<String>,
    /// The watched cluster, once the observer has seen it.
    cluster_id: Option<String>,
    /// The members, by node id.
    members: BTreeMap<String, Member>,
    /// Addresses at which the next round looks for a silent member.
    #[serde(skip)]
    candidate_addresses: BTreeSet<String>,
}

impl Roster {
    /// Replaces the seeds. If none of the old ones is left, another cluster may be meant, and the members are forgotten.
    pub fn set_seeds(&mut self, seeds: Vec<String>) {
        if seeds.is_empty() {
            return;
        }
        if !seeds.iter().any(|seed| self.seeds.contains(seed)) {
            *self = Roster::default();
        }
        self.members.retain(|_, member| !member.is_removed || seeds.contains(&member.address));
        for member in self.members.values_mut() {
            member.left_seed.take_if(|seed| !seeds.contains(seed));
        }
        self.seeds = seeds;
    }

    /// Records that a config lists this node at this seed, unless the node is known to have moved away from there.
    pub fn name_seed(&mut self, node_id: &str, seed: &str) {
        let member = self.members.entry(node_id.to_owned()).or_default();
        if member.address != seed && member.left_seed.as_deref() != Some(seed) {
            *member = Member::at(seed);
        }
    }

    /// The addresses whose answers make up a view, without duplicates. The seeds come first, in their order. If a
    /// member has moved away from a seed, its new address takes that seed's place.
    pub fn addresses(&self) -> Vec<String> {
        let of_seeds = self.seeds.iter().map(|seed| {
            let moved = self.members.values().find(|member| member.left_seed.as_ref() == Some(seed));
            moved.map_or(seed, |member| &member.address)
        });
        let all = of_seeds.chain(self.members.values().map(|member| &member.address));
        let mut known = BTreeSet::new();
        all.filter(|address| known.insert(*address)).cloned().collect()
    }

    /// The addresses that the next round asks. That round's answers must be passed to [`Roster::apply_moves_and_filter_answers`].
    pub fn targets(&self) -> Vec<Target> {
        self.addresses().iter().chain(&self.candidate_addresses).map(|address| self.target(address)).collect()
    }

    /// Where each known node is asked, by its id.
    pub fn by_node(&self) -> BTreeMap<String, Target> {
        self.members.iter().map(|(id, member)| (id.clone(), self.target(&member.address))).collect()
    }

    /// The target for an address.
    ///
    /// A seed is trusted: it gets the token without confirming its cluster. But a seed is not trusted once its node has
    /// moved away or was removed, because another program may have taken over the address.
    fn target(&self, address: &String) -> Target {
        // If a present and a removed member have this address, the present one is expected there.
        let members_there = || self.members.iter().filter(|(_, member)| member.address == *address);
        let present = members_there().find(|(_, member)| !member.is_removed);
        let expected = present.or_else(|| members_there().next());

        let is_trusted = self.seeds.contains(address)
            && !self.candidate_addresses.contains(address)
            && expected.is_none_or(|(_, member)| !member.is_removed);
        Target {
            address: address.clone(),
            node_id: expected.map(|(id, _)| id.clone()),
            member_of: if is_trusted { None } else { self.cluster_id.clone() },
        }
    }

    /// Updates the address of each member that answered elsewhere. Then removes from `answers` all that are not from
    /// [`Roster::addresses`], and sorts the rest in that order.
    pub fn apply_moves_and_filter_answers(&mut self, answers: &mut Vec<NodeReport>) -> Vec<Change> {
        let mut changes = Vec::new();
        let candidate_addresses = std::mem::take(&mut self.candidate_addresses);
        for (id, member) in &mut self.members {
            let better_answer =
                answer_from_better_address(answers, id, member, &self.cluster_id, &self.seeds);
            let Some(NodeReport { address, .. }) = better_answer else { continue };

            let old = std::mem::replace(member, Member::at(address));
            let was_seed = self.seeds.contains(&old.address);
            if candidate_addresses.contains(address) {
                // The member has moved. Remember the seed that it left, unless it has just returned there.
                let mut left_seed = old.left_seed;
                if left_seed.is_none() && was_seed {
                    left_seed = Some(old.address.clone());
                }
                member.left_seed = left_seed.filter(|seed| seed != address);

                let why = format!("{id} has moved there from {}", old.address);
                changes.push(Change { address: address.clone(), added: true, why });
            } else if !was_seed {
                // The new address was asked already, so the only change is that the old one is dropped.
                changes.push(Change {
                    address: old.address,
                    added: false,
                    why: format!("{id} answers at {address}"),
                });
            }
        }

        let positions: BTreeMap<String, usize> = self.addresses().into_iter().zip(0..).collect();
        answers.retain(|answer| positions.contains_key(&answer.address));
        answers.sort_by_key(|answer| positions[&answer.address]);
        changes
    }

    /// The id and the address of each member that the view has neither under that id nor at that address.
    pub fn missing<'a>(view: &'a ClusterView, cluster_id: &str) -> Vec<(&'a String, &'a String)> {
        let Some(status) = newest_status(view, cluster_id) else { return Vec::new() };
        let unseen = status.peers.iter().filter(|peer| {
            lists_member(status, &peer.node_id)
                && view.node(&peer.node_id).is_none()
                && view.node_at(&peer.address).is_none()
        });
        unseen
            .filter(|peer| is_valid_address(&peer.address))
            .map(|peer| (&peer.node_id, &peer.address))
            .collect()
    }

    /// Adds and removes members as a round shows them, and chooses the next round's candidate addresses.
    /// `is_alias_of_seed` tells whether an address is only another name for a seed that has never answered.
    pub fn update_members(
        &mut self,
        view: &ClusterView,
        cluster_id: &str,
        is_alias_of_seed: impl Fn(&str) -> bool,
    ) -> Vec<Change> {
        let Some(status) = newest_status(view, cluster_id) else { return Vec::new() };
        self.cluster_id = Some(cluster_id.to_owned());
        let mut changes = self.drop_removed_members(view, status);

        // Add the members that the observer already asks, and then those that it only knows from their peers.
        for node in view.nodes.iter().filter(|node| lists_member(status, node.name())) {
            if self.members.len() < MAX_MEMBERS {
                self.members.entry(node.name().to_owned()).or_insert_with(|| Member::at(&node.address));
            }
        }
        for (id, address) in Roster::missing(view, cluster_id) {
            if !is_alias_of_seed(address) && self.members.len() < MAX_MEMBERS {
                self.members.insert(id.clone(), Member::at(address));
                let why = format!("the cluster names {id} as a member there");
                changes.push(Change { address: address.clone(), added: true, why });
            }
        }

        self.update_peer_and_candidate_addresses(view, cluster_id);
        changes
    }

    /// Drops the nodes that the leader does not list, once they are silent or know that they were removed.
    fn drop_removed_members(&mut self, view: &ClusterView, status: &Status) -> Vec<Change> {
        let mut changes = Vec::new();
        if status.role != Role::Leader {
            return changes;
        }
        self.members.retain(|id, member| {
            // The view's `non_members` are the unlisted nodes that are silent or know that they were removed.
            let is_in_view = view.node(id).is_some();
            let is_still_active = is_in_view && !view.non_members.contains(id);
            member.is_removed = !lists_member(status, id) && !is_still_active;

            // A removed node is kept while the view has it at a seed, because seeds are always asked.
            let is_asked_as_seed = is_in_view && self.seeds.contains(&member.address);
            if !member.is_removed || is_asked_as_seed {
                return true;
            }

            if is_in_view {
                let why = format!("{id} is no longer a member");
                changes.push(Change { address: member.address.clone(), added: false, why });
            }
            false
        });
        changes
    }

    /// Looks for new addresses at which the peers reach each member. What a new address means depends on whether the
    /// member reports.
    fn update_peer_and_candidate_addresses(&mut self, view: &ClusterView, cluster_id: &str) {
        for (id, member) in &mut self.members {
            let peers = reports_of(view, cluster_id).flat_map(|report| &report.status.peers);
            let reached =
                peers.filter(|peer| peer.node_id == *id && peer.reachable && is_valid_address(&peer.address));
            let new_addresses: BTreeSet<&String> =
                reached.map(|peer| &peer.address).filter(|at| !member.peer_addresses.contains(*at)).collect();

            if view.report_of(id).is_some() {
                // The member has not moved, so these are just the addresses that its peers use.
                let room = MAX_ADDRESSES.saturating_sub(member.peer_addresses.len());
                member.peer_addresses.extend(new_addresses.into_iter().take(room).cloned());
            } else {
                // The member may have moved to a new address, or back to the seed that it left.
                let possible = member.left_seed.iter().chain(new_addresses);
                let not_asked = possible.filter(|at| **at != member.address && view.node_at(at).is_none());
                self.candidate_addresses.extend(not_asked.take(MAX_ADDRESSES).cloned());
            }
        }
    }

    /// Whether the next round asks an address that this view lacks.
    pub fn has_member_outside(&self, view: &ClusterView) -> bool {
        self.members.values().any(|member| view.node_at(&member.address).is_none())
    }
}

/// The first answer of the member `id` from an address that is better than its known one.
///
/// If the member is silent at its known address, any address at which it answers is better. Otherwise, another address
/// is better only if it is a seed, the known one is not, and the same process answers at both. If another process
/// answers there, it is a clone, and both addresses are kept so that the clone is seen.
fn answer_from_better_address<'a>(
    answers: &'a [NodeReport],
    id: &str,
    member: &Member,
    cluster_id: &Option<String>,
    seeds: &[String],
) -> Option<&'a NodeReport> {
    let known_answer = answers.iter().find(|answer| answer.address == member.address);
    let known_status = known_answer.and_then(status_in).filter(|status| status.node_id == id);

    answers.iter().find(|answer| {
        let Some(status) = status_in(answer) else { return false };
        let is_this_member = status.node_id == id && status.cluster_id == *cluster_id;
        if !is_this_member || answer.address == member.address {
            return false;
        }

        let Some(known_status) = known_status else { return true };
        let is_same_process = status.boot_nonce == known_status.boot_nonce;
        is_same_process && seeds.contains(&answer.address) && !seeds.contains(&member.address)
    })
}

fn status_in(answer: &NodeReport) -> Option<&Status> {
    answer.outcome.as_ref().ok().map(|report| &report.status)
}

fn is_valid_address(text: &str) -> bool {
    text.len() <= MAX_ADDRESS_BYTES && api::name::fault_of_address(text).is_none()
}

/// Whether the status names the node `id` as a voter or a learner.
fn lists_member(status: &Status, id: &str) -> bool {
    status.voters.iter().chain(&status.learners).any(|member| member == id)
}

/// The reports of the nodes that take part in this cluster.
fn reports_of<'a>(view: &'a ClusterView, cluster_id: &str) -> impl Iterator<Item = &'a Report> {
    let taking_part = view.reporting().filter(|(node, _)| node.takes_part()).map(|(_, report)| report);
    taking_part.filter(move |report| report.status.cluster_id.as_deref() == Some(cluster_id))
}

/// The status with the newest list of members: that of the leader of the highest term, or else of the node that is
/// furthest ahead.
fn newest_status<'a>(view: &'a ClusterView, cluster_id: &str) -> Option<&'a Status> {
    let statuses = reports_of(view, cluster_id).map(|report| &report.status);
    statuses.max_by_key(|status| (status.term, status.role == Role::Leader, status.applied_index))
}

#[cfg(test)]
mod tests;
