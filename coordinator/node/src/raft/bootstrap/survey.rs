//! Asks the configured peers who they are, and which cluster they are in.
//!
//! An *entry* is one item of `peers` in this node's config: an address, and optionally a node id. The list may include
//! this node itself. A *card* ([`IdentityCard`]) is a node's answer to the question who it is.

use super::{IdentityCard, Stage, Waiting, card_at};
use crate::raft::identity::Member;
use coordinator_config::access::outbound::{Outbound, PeerError};
use coordinator_config::{Config, Peer};
use coordinator_core::members::checks::fault_of_member;
use std::collections::BTreeMap;

/// The result of asking every configured peer who it is. This node itself is left out.
#[derive(Default)]
pub(super) struct Survey {
    /// The peers that answered, by node id.
    pub(super) answers: BTreeMap<String, Answer>,
    /// A description of each peer that did not answer.
    pub(super) silent: Vec<String>,
}

/// A peer's card, and the address at which the peer was asked.
pub(super) struct Answer {
    pub(super) address: String,
    pub(super) card: IdentityCard,
}

/// A cluster that this node can ask to join.
pub(super) struct Contact {
    pub(super) cluster_id: String,
    /// The address of one of its members.
    pub(super) address: String,
}

/// An entry at whose address this very process answered.
pub(super) struct OwnEntry {
    pub(super) address: String,
    /// Whether the entry has this node's id, or no id.
    pub(super) may_mean_this_node: bool,
}

/// Asks every configured peer who it is. Fails if the answers contradict the config or each other.
pub(super) async fn ask_all(
    config: &Config,
    own: &IdentityCard,
    outbound: &Outbound,
) -> Result<Survey, Waiting> {
    let asked = config.peers.iter().map(|peer| async move {
        let address = peer.address();
        (peer, address.clone(), card_at(outbound, &address).await)
    });

    let mut survey = Survey::default();
    let mut own_entries = Vec::new();
    for (peer, address, card) in futures_util::future::join_all(asked).await {
        let may_mean_this_node = peer.id.as_ref().is_none_or(|id| *id == own.node_id);
        let card = match card {
            Ok(card) => card,
            // A node may be unable to resolve the name under which the others reach it. So its own entry does not
            // count as a silent peer.
            Err(_) if address == own.address && may_mean_this_node => continue,
            Err(e) => {
                tracing::debug!(address, error = %e, "a peer did not identify itself");
                survey.silent.push(describe_silence(address, e));
                continue;
            }
        };
        if let Some(why) = fault_of_member(&card.node_id, &card.incarnation, &card.address) {
            return Err(Waiting::for_founding(format!(
                "the peer at {address} sent an invalid identity: {why}"
            )));
        }

        // The boot nonce tells this process from another one with the same node id.
        if card.node_id == own.node_id && card.boot_nonce == own.boot_nonce {
            own_entries.push(OwnEntry { address, may_mean_this_node });
            continue;
        }

        let answer = Answer { address, card };
        if let Some(why) = fault_of_answer(&answer, peer, own, &survey.answers) {
            return Err(Waiting::for_founding(why));
        }
        survey.answers.insert(answer.card.node_id.clone(), answer);
    }

    let has_no_other_entries = survey.answers.is_empty() && survey.silent.is_empty();
    match fault_of_own_entries(own, &own_entries, has_no_other_entries) {
        Some(why) => Err(Waiting::for_founding(why)),
        None => Ok(survey),
    }
}

/// Returns an error message if another process's answer conflicts with this node, with the `entry` that led to that
/// process, or with an earlier answer.
fn fault_of_answer(
    answer: &Answer,
    entry: &Peer,
    own: &IdentityCard,
    earlier_answers: &BTreeMap<String, Answer>,
) -> Option<String> {
    let Answer { address, card } = answer;
    if card.node_id == own.node_id {
        return Some(format!(
            "the peer at {address} has the same node id as this node, `{}`: change node_id on one of them",
            own.node_id
        ));
    }
    if *address == own.address {
        return Some(format!(
            "node `{}` answers at {address}, the address that this node advertises: give each node its own `host`",
            card.node_id
        ));
    }
    if let Some(expected) = &entry.id
        && *expected != card.node_id
    {
        return Some(format!(
            "the peer at {address} is node `{}`, but the config calls it `{expected}`",
            card.node_id
        ));
    }

    // Two entries may lead to one process, but two processes must not share a node id.
    if let Some(Answer { address: other, card: other_card }) = earlier_answers.get(&card.node_id)
        && other_card.boot_nonce != card.boot_nonce
    {
        return Some(format!("the peers at {other} and {address} have the same node id, `{}`", card.node_id));
    }
    None
}

/// Names a silent peer, and adds the cause if an operator has to fix it.
fn describe_silence(address: String, error: PeerError) -> String {
    match error {
        PeerError::Unproved { .. } => error.to_string(),
        PeerError::Untrusted(why) | PeerError::Unresolved(why) => {
            format!("{address} ({})", program::last_link(&why))
        }
        _ => address,
    }
}

/// Returns an error message if an entry that should lead to another node leads to this one.
///
/// A wrong hosts file can do that. This node would then take its peers for itself, and found a cluster without them.
pub(super) fn fault_of_own_entries(
    own: &IdentityCard,
    own_entries: &[OwnEntry],
    has_no_other_entries: bool,
) -> Option<String> {
    let is_valid = match own_entries {
        [] => true,
        // The entry has another node's id.
        [entry] if !entry.may_mean_this_node => false,
        // This node would found a cluster alone, so the entry must be exactly the address that it advertises.
        [entry] if has_no_other_entries => entry.address == own.address,
        // Beside entries for other nodes, the list may call this node by any of its names.
        [_] => true,
        // Only one of several entries can mean this node.
        _ => false,
    };
    if is_valid {
        return None;
    }

    let addresses: Vec<&str> = own_entries.iter().map(|entry| entry.address.as_str()).collect();
    Some(format!(
        "the addresses of peers lead to this node itself ({}): correct `peers`, /etc/hosts or DNS on this machine; for a cluster of one node, set enable_redundancy to false",
        addresses.join(", ")
    ))
}

/// Finds the cluster that the peers have founded without this node.
///
/// Returns `None` if no peer has a founding record, or if a peer's record lists this incarnation as a founding member.
/// Fails if the peers are still founding their cluster, or are in different clusters.
pub(super) fn cluster_of_the_others(
    own: &IdentityCard,
    answers: &BTreeMap<String, Answer>,
) -> Result<Option<Contact>, Waiting> {
    let mut contact: Option<Contact> = None;
    for Answer { address, card } in answers.values() {
        let Some(founding) = &card.founding else { continue };
        let is_this_node = |m: &Member| m.node_id == own.node_id && m.incarnation == own.incarnation;
        if founding.members.iter().any(is_this_node) {
            return Ok(None);
        }
        if card.stage != Stage::Founded {
            return Err(Waiting::for_founding(format!(
                "waiting for node {} to finish bootstrapping cluster {}",
                card.node_id, founding.cluster_id
            )));
        }

        match &contact {
            None => {
                contact = Some(Contact { cluster_id: founding.cluster_id.clone(), address: address.clone() });
            }
            Some(first) if first.cluster_id == founding.cluster_id => {}
            Some(Contact { cluster_id, address: other }) => {
                return Err(Waiting::for_joining(format!(
                    "the peer at {other} is in cluster {cluster_id}, the one at {address} in cluster {}: this node can join only one; fix `peers` in its config",
                    founding.cluster_id
                )));
            }
        }
    }
    Ok(contact)
}
