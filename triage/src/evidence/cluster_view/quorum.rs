//! PURE. Who votes, and how many may still be lost.

use super::{ClusterView, NodeView, service};
use api::cluster::Report;
use serde::{Deserialize, Serialize};

/// With more voters, trying every set of failures would take too long.
const MAX_TRIED_VOTERS: usize = 9;

/// Who votes, and how many may still be lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    /// The voters, as the leader lists them. Without a leader, the list comes from the node that is furthest ahead.
    pub voters: Vec<String>,
    /// How many votes make a majority.
    pub majority: usize,
    /// Voters that reported a role that votes.
    pub reporting: Vec<String>,
    /// Voters that no configured address leads to.
    pub unwatched: Vec<String>,
    /// The voters that would store a new write: they report, can persist it, and are heard by the leader if there is one.
    #[serde(default)]
    pub copies: Vec<String>,
    /// How many voters may be lost before writes stop: the worst case, over the links that work.
    pub can_lose: usize,
}

impl Quorum {
    /// Whether the voters that report are a majority.
    pub fn is_met(&self) -> bool {
        !self.voters.is_empty() && self.reporting.len() >= self.majority
    }

    /// The quorum of the voters that `spokesman` lists. That is the report of the leader, or of the node furthest ahead.
    pub(super) fn of(nodes: &[NodeView], spokesman: &Report) -> Quorum {
        let voters = spokesman.status.voters.clone();
        let voters_where = |matches: &dyn Fn(&NodeView) -> bool| -> Vec<&NodeView> {
            voters
                .iter()
                .filter_map(|voter| nodes.iter().find(|node| node.name() == voter && matches(node)))
                .collect()
        };
        let names = |nodes: Vec<&NodeView>| nodes.iter().map(|node| node.name().to_owned()).collect();
        let is_copy = |node: &NodeView| node.votes() && service::is_copy(node, spokesman);
        // A voter that only this observer can't reach still votes.
        let is_hidden = |node: &NodeView| node.report.is_none() && node.is_heard && !node.accepts_silently();

        let majority = if voters.is_empty() { 0 } else { voters.len() / 2 + 1 };
        Quorum {
            majority,
            reporting: names(voters_where(&NodeView::votes)),
            unwatched: voters.iter().filter(|v| !nodes.iter().any(|n| n.name() == *v)).cloned().collect(),
            copies: names(voters_where(&is_copy)),
            can_lose: can_lose(&voters_where(&|node| is_copy(node) || is_hidden(node)), majority),
            voters,
        }
    }
}

impl ClusterView {
    /// Whether the voter is *forgotten*: it answers nobody, and no node's config names it. A config that names no peer at
    /// all is no evidence of that.
    pub(crate) fn is_forgotten(&self, voter: &str) -> bool {
        let answers = |node: &NodeView| node.failure.as_ref().is_none_or(crate::ScrapeFailure::answered);
        if !self.is_voter(voter) || self.node(voter).is_some_and(answers) {
            return false;
        }

        let mut some_config_names_a_peer = false;
        for (node, report) in self.reporting() {
            let peers = &report.status.peers;
            let is_configured = |member: &str| !node.facts.unconfigured_members.iter().any(|it| it == member);
            let misses_voter = peers.iter().any(|peer| peer.node_id == voter && !peer.reachable);
            if !misses_voter || is_configured(voter) {
                return false;
            }
            some_config_names_a_peer |= peers.iter().any(|peer| is_configured(&peer.node_id));
        }
        some_config_names_a_peer
    }

    /// Whether an operator seems to be removing the voter, so that nobody should be told to start it. It is forgotten,
    /// the others can do without it, and none of them has seen it fail: it said goodbye, or went before they started
    /// and its host still answers. After a power cut, a host that stays down is a fault.
    pub(crate) fn is_being_removed(&self, voter: &str) -> bool {
        let said_goodbye = self.node(voter).is_some_and(|node| node.stopped_at.is_some());
        let was_met = self.links.iter().any(|link| link.to == voter && link.last_contact_ms.is_some());
        let is_host_up =
            self.node(voter).is_none_or(|node| node.failure == Some(crate::ScrapeFailure::Refused));
        self.is_forgotten(voter) && self.quorum.is_met() && (said_goodbye || (!was_met && is_host_up))
    }
}

/// The most failures after which, whoever fails, some voter is still linked with a majority.
fn can_lose(voters: &[&NodeView], majority: usize) -> usize {
    let most = voters.len().saturating_sub(majority);
    if voters.len() > MAX_TRIED_VOTERS {
        return most;
    }

    let cannot_reach = |from: &NodeView, to: &NodeView| {
        let mut peers = from.report.iter().flat_map(|report| &report.status.peers);
        peers.any(|peer| peer.node_id == to.name() && !peer.reachable)
    };
    // Sets of voters are bit masks. Each voter is linked with itself.
    let linked_with = |a: &&NodeView| -> u32 {
        voters
            .iter()
            .enumerate()
            .filter(|(_, b)| !cannot_reach(a, b) && !cannot_reach(b, a))
            .map(|(bit, _)| 1 << bit)
            .sum()
    };
    let links: Vec<u32> = voters.iter().map(linked_with).collect();

    // Try every set of failures. The cluster survives one failure fewer than the smallest set that leaves no
    // possible leader.
    let can_lead = |failed: u32| {
        let mut survivors = links.iter().enumerate().filter(|(bit, _)| failed & (1 << bit) == 0);
        survivors.any(|(_, linked)| (linked & !failed).count_ones() as usize >= majority)
    };
    let fatal = (0..1_u32 << voters.len()).filter(|failed| !can_lead(*failed));
    fatal.map(|failed| (failed.count_ones() as usize).saturating_sub(1)).min().unwrap_or(most)
}
