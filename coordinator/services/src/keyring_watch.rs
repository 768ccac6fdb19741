//! Notices when an edit of a keyring (a file of cluster secrets) makes a peer refuse this node's authentication.
//!
//! Open connections are not authenticated again, so the cluster would otherwise look healthy until a connection breaks.

use coordinator_config::access::Access;
use coordinator_config::access::outbound::PeerError;
use coordinator_node::Node;
use coordinator_node::raft::bootstrap::IDENTITY_PATH;
use futures_util::future::join_all;
use program::condition::Reason;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(3);
const REMEDY: &str =
    "Put the first secret of each node into the keyring of every other. Restart no node until then.";

/// Periodically authenticates this node to its connected peers, if its cluster secrets come from a keyring.
pub async fn run(node: Node, access: Access) {
    if !access.rereads_cluster_secrets() {
        return;
    }
    let Ok(outbound) = access.outbound() else { return };
    let outbound = &outbound;

    let mut refused_before: Vec<String> = Vec::new();
    loop {
        tokio::time::sleep(INTERVAL).await;

        // Each request yields the peer's id if the peer refuses this node's secret.
        let requests = node.peers().into_iter().filter(|peer| peer.reachable).map(|peer| async move {
            match outbound.get(&peer.address, IDENTITY_PATH, Some(INTERVAL)).await {
                // Read to its end, so that the connection can be used again.
                Ok(answer) => drop(client::body::excerpt(answer).await),
                Err(PeerError::Unproved { .. }) => return Some(peer.node_id),
                Err(_) => {}
            }
            None
        });
        let refusing = Vec::from_iter(join_all(requests).await.into_iter().flatten());

        // A peer that restarts between challenge and proof refuses once, so only two refusals in a row count.
        let mut refused_twice = refused_before;
        refused_twice.retain(|peer| refusing.contains(peer));
        let message = (!refused_twice.is_empty()).then(|| {
            format!(
                "this node's first cluster secret is refused by {}; only open connections still work",
                refused_twice.join(", ")
            )
        });
        Reason::FileUnusable.about("cluster secrets").set(message, REMEDY);
        refused_before = refusing;
    }
}
