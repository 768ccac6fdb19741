//! Forgotten voter: its host was taken away and its name taken out of every config, but it is still a member.
//!
//! The voter still counts toward the quorum, so the next failure may stop all writes.
//!
//! The finding comes at once, so that whoever is removing the node learns of the missing step. But a node that has
//! joined later need not be in any config, and may only be restarting. So the finding begins as a note.

use super::{Cause, Finding, Limits, Window, is_absence_excused};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::finding::Severity;
use api::cluster::Report;

/// How long a voter must have been silent to every node for a warning. Nodes warn in their logs after the same time.
const SILENT_MS: u64 = 30_000;

/// A finding for each voter that is silent and that no config names.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    for voter in &now.quorum.voters {
        let held = window.held(now, |view| view.is_forgotten(voter));
        if !held.at_least(limits.confirmations, 0.0) {
            continue;
        }

        let has_lasted = now.reporting().all(|(_, report)| silent_ms(report, voter) >= SILENT_MS);
        let is_excused = now.node(voter).is_some_and(|node| is_absence_excused(node, now, window, limits));
        let severity = if has_lasted && !is_excused { Severity::Warning } else { Severity::Info };

        let up = now.quorum.reporting.len();
        let all = now.quorum.voters.len();
        let evidence = vec![
            format!("no node hears {voter}, and no config names it"),
            format!("it still counts toward the quorum: {up} of {all} voters are up"),
        ];
        findings.push(Finding::new(Cause::ForgottenVoter, severity, held, vec![voter.clone()], evidence));
    }
    findings
}

/// For how long the reporting node has not heard from `voter`. If it never has, its uptime counts.
fn silent_ms(report: &Report, voter: &str) -> u64 {
    let peer = report.status.peers.iter().find(|peer| peer.node_id == voter);
    let uptime_ms = (report.status.uptime_seconds * 1_000.0) as u64;
    peer.and_then(|peer| peer.last_contact_ms).unwrap_or(uptime_ms)
}
