//! Forgotten voter: its host was taken away and its name taken out of every config, but it is still a member.
//!
//! The voter still counts toward the quorum, so the next failure may stop all writes.
//!
//! A voter is not forgotten if some config names it, however long it is away, or if some node still hears it. A config
//! that names no peer at all is no evidence that the voter was taken out.

use super::{Cause, Finding, Limits, Window};
use crate::detectors::finding::Severity;
use crate::evidence::cluster_view::{ClusterView, NodeView};
use api::cluster::Report;

/// How long a voter must have been silent to every node. Nodes warn in their logs after the same time.
const SILENT_MS: u64 = 30_000;

/// A finding for each voter that is silent and that no config names.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let forgotten = now.quorum.voters.iter().filter_map(|voter| {
        let held = window.held(now, |view| is_forgotten(view, voter));
        held.at_least(limits.confirmations, 0.0).then(|| {
            let up = now.quorum.reporting.len();
            let all = now.quorum.voters.len();
            let evidence = vec![
                format!(
                    "no node has heard from {voter} for {} s or more, and no config names it",
                    SILENT_MS / 1_000
                ),
                format!("it still counts toward the quorum: {up} of {all} voters are up"),
            ];
            Finding::new(Cause::ForgottenVoter, Severity::Warning, held, vec![voter.clone()], evidence)
        })
    });
    forgotten.collect()
}

fn is_forgotten(view: &ClusterView, voter: &str) -> bool {
    // A voter that answers this observer in any way is not forgotten.
    if view.node(voter).is_some_and(|node| node.failure.as_ref().is_none_or(crate::ScrapeFailure::answered)) {
        return false;
    }

    // Every reporting node must miss the voter, and at least one of them must have a config that names some peer.
    let mut some_config_names_a_peer = false;
    for (node, report) in view.reporting() {
        if !has_lost_contact(report, voter) || !config_omits(node, voter) {
            return false;
        }
        some_config_names_a_peer |= report.status.peers.iter().any(|peer| !config_omits(node, &peer.node_id));
    }
    some_config_names_a_peer
}

/// Whether the reporting node has not heard from `voter` for `SILENT_MS`. If it never has, its uptime counts.
fn has_lost_contact(report: &Report, voter: &str) -> bool {
    let peer = report.status.peers.iter().find(|peer| peer.node_id == voter);
    let uptime_ms = (report.status.uptime_seconds * 1_000.0) as u64;
    peer.is_some_and(|peer| !peer.reachable && peer.last_contact_ms.unwrap_or(uptime_ms) >= SILENT_MS)
}

/// Whether the config of `node` does not name `member`.
fn config_omits(node: &NodeView, member: &str) -> bool {
    node.facts.unconfigured_members.iter().any(|unnamed| unnamed == member)
}
