//! Client address: the nodes serve, but a client that calls their load balancer or Service does not get through.
//!
//! The finding has the cause of a node that clients can't reach, and names no node.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;

/// One finding while the address is blocked. The view says so only after that has lasted.
pub fn detect(now: &ClusterView, _: &Window, _: &Limits) -> Vec<Finding> {
    let Some(blocked) = &now.blocked_address else { return Vec::new() };

    let evidence = vec![
        format!("the monitor's probe of {} fails: {}", blocked.address, blocked.failure.detail),
        "the same probe passes when it is sent straight to a node".to_owned(),
    ];
    vec![Finding::first_seen(Cause::ClientPath, Vec::new(), evidence, blocked.since)]
}
