//! The wording for a load balancer or Service through which clients don't reach the nodes.

use super::{NextStep, Wording};
use crate::evidence::cluster_view::ClusterView;
use api::probe::Phase;

pub(super) fn wording(view: &ClusterView) -> Wording {
    // Only the monitor probes the address, so other observers don't know it.
    let blocked = view.blocked_address.as_ref();
    let address = blocked.map_or("their usual address", |blocked| blocked.address.as_str());

    let step = match blocked.map(|blocked| blocked.failure.phase) {
        Some(Phase::Resolve) => format!("Restore the Service or the DNS record for {address}."),
        Some(Phase::Handshake) => format!(
            "Check that the certificate which is served at {address} has that name, and is signed by the nodes' CA."
        ),
        _ => format!(
            "Check that the Service or load balancer at {address} has this cluster's nodes as its endpoints, and that \
             no firewall or network policy blocks it. If it has none, check its selector and the nodes' readiness \
             probes, which must use HTTPS if the nodes do."
        ),
    };
    Wording {
        title: Some(format!("Clients can't reach the cluster at {address}, though the nodes work")),
        impact: Some("Clients that use this address can't submit tasks.".to_owned()),
        next_step: Some(NextStep::by_hand(step)),
        ..Wording::default()
    }
}
