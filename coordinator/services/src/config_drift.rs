//! Differences between the peers in a node's config and the cluster's members.

use api::cluster::NOT_CONFIGURED;
use coordinator_config::Config;
use coordinator_node::Node;
use std::collections::BTreeMap;

/// Where a node's config and its cluster's members differ.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Drift {
    /// The configured peers that are not members: each peer's id, or its address if the config gives no id.
    pub configured_non_members: Vec<String>,
    /// The ids of the members that the config does not name.
    pub unconfigured_members: Vec<String>,
}

impl Drift {
    /// Describes each difference in a sentence.
    pub fn sentences(&self) -> Vec<String> {
        let peers =
            self.configured_non_members.iter().map(|peer| format!("{peer} is configured, but not a member"));
        let members = self.unconfigured_members.iter().map(|member| format!("{member} {NOT_CONFIGURED}"));
        peers.chain(members).collect()
    }
}

/// Compares the config's peers with the cluster's members. A node without a cluster has no differences.
pub fn find(node: &Node, config: &Config) -> Drift {
    if node.cluster_id().is_none() {
        return Drift::default();
    }

    let (voters, learners) = node.members();
    let members: BTreeMap<String, Option<String>> = voters
        .into_iter()
        .chain(learners)
        .filter(|id| id != node.node_id())
        .map(|id| (id.clone(), node.address_of(&id)))
        .collect();
    let configured: Vec<(Option<&str>, String)> =
        config.peers.iter().map(|peer| (peer.id.as_deref(), peer.address())).collect();

    let mut drift = differences(node.node_id(), &config.address(), &configured, &members);
    if config.peers_are_seeds {
        drift.unconfigured_members.clear();
    }
    drift
}

/// PURE. Finds the configured peers that are not members, and the members that the config does not name.
///
/// `configured` has each peer's id, if the config gives one, and its address. A peer without an id is matched by its
/// address. `members` maps the id of every other member to its address, if that is known.
fn differences(
    own_id: &str,
    own_address: &str,
    configured: &[(Option<&str>, String)],
    members: &BTreeMap<String, Option<String>>,
) -> Drift {
    let is_same = |peer: &(Option<&str>, String), member_id: &str, member_address: &Option<String>| {
        let (peer_id, peer_address) = peer;
        match peer_id {
            Some(peer_id) => *peer_id == member_id,
            None => Some(peer_address) == member_address.as_ref(),
        }
    };

    let mut found = Drift::default();
    for peer in configured {
        let (peer_id, peer_address) = peer;
        let is_this_node = peer_id.map_or(peer_address == own_address, |id| id == own_id);
        if !is_this_node && !members.iter().any(|(id, address)| is_same(peer, id, address)) {
            found.configured_non_members.push(peer_id.unwrap_or(peer_address).to_owned());
        }
    }
    for (id, address) in members {
        if !configured.iter().any(|peer| is_same(peer, id, address)) {
            found.unconfigured_members.push(id.clone());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(configured: &[(Option<&str>, &str)], members: &[(&str, &str)]) -> Vec<String> {
        let configured: Vec<_> = configured.iter().map(|(id, at)| (*id, (*at).to_owned())).collect();
        let members = members.iter().map(|(id, at)| ((*id).to_owned(), Some((*at).to_owned()))).collect();
        differences("n1", "h1:8080", &configured, &members).sentences()
    }

    #[test]
    fn a_config_that_fits_differs_in_nothing() {
        let members = [("n2", "h2:8080"), ("n3", "h3:8080")];
        assert!(found(&[(Some("n2"), "h2:8080"), (None, "h3:8080")], &members).is_empty());
        // The list may name the node itself.
        assert!(found(&[(None, "h1:8080"), (Some("n2"), "x:1"), (None, "h3:8080")], &members).is_empty());
    }

    #[test]
    fn differences_are_named_both_ways() {
        let found = found(
            &[(Some("n2"), "h2:8080"), (Some("n4"), "h4:8080")],
            &[("n2", "h2:8080"), ("n3", "h3:8080")],
        );
        assert_eq!(found, ["n4 is configured, but not a member", "n3 is a member, but not configured"]);
    }
}
