//! Visits the members of a cluster that the user did not name, but that the named nodes list as their peers.

use api::cluster::{PeerStatus, Status};
use client::Client;
use std::collections::BTreeMap;

/// A member as one of the answering nodes lists it.
struct ListedPeer<'a> {
    peer: &'a PeerStatus,
    /// The cluster of the node that lists the member.
    cluster_id: Option<&'a str>,
}

/// Calls `visit_address` concurrently for each peer of the `answered` nodes that has not been asked yet.
///
/// The callback gets the peer's address, and the result of checking that this address belongs to the cluster. An error
/// says why the address must not be sent the token.
pub async fn visit<T, F: Future<Output = T>>(
    client: &Client,
    answered: Vec<&Status>,
    visit_address: impl Fn(String, Result<(), String>) -> F,
) -> Vec<T> {
    let visit_address = &visit_address;
    let mut visits = Vec::new();
    for ListedPeer { peer, cluster_id } in unasked_peers(client, &answered) {
        visits.push(async move {
            let confirmed = match cluster_id {
                Some(cluster_id) => client.confirm_peer(&peer.address, cluster_id).await,
                // A node without a cluster names the peers in its config.
                None => Ok(()),
            };
            visit_address(peer.address.clone(), confirmed.map_err(|why| why.to_string())).await
        });
    }

    futures_util::future::join_all(visits).await
}

/// Returns one entry for each member that has not answered and whose address the client does not have.
/// The entries are in order of node id.
fn unasked_peers<'a>(client: &Client, answered: &[&'a Status]) -> Vec<ListedPeer<'a>> {
    let mut listed = Vec::new();
    for &status in answered {
        for peer in &status.peers {
            let has_answered = answered.iter().any(|other| other.node_id == peer.node_id);
            if !has_answered && !client.addresses().contains(&peer.address) {
                listed.push(ListedPeer { peer, cluster_id: status.cluster_id.as_deref() });
            }
        }
    }

    // Nodes may list one member at different addresses. The map keeps the last entry, so the addresses at which a node
    // reaches the member are sorted to the end.
    listed.sort_by_key(|entry| entry.peer.reachable);
    let mut by_node_id = BTreeMap::new();
    for entry in listed {
        by_node_id.insert(entry.peer.node_id.clone(), entry);
    }
    by_node_id.into_values().collect()
}
