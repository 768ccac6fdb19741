//! Log corruption: a node's log fails its own check, or has forked from the quorum's.
//!
//! After a power loss, the last write may be incomplete (a torn tail). The node truncates it, and has the role `suspect`
//! until it has caught up. That is only a note, unless catching up takes long.
//!
//! A log has *forked* if its committed entries differ from another node's. An *obstacle* is a reason that a node itself
//! gives for why it can't serve.

use super::measures::{blame, details};
use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{Agreement, ClusterView, DissentIn, NodeView, dissents};
use crate::evidence::report::shorten;
use crate::fault::finding::Severity;
use api::cluster::Role;
use api::service::Reason;

/// How long a node with a torn tail may take to catch up before the finding becomes critical.
const CATCH_UP_SECONDS: f64 = 5.0;
/// If a write has taken this long, that explains why the node calls its log unhealthy.
const BLOCKED_MS: u64 = 10_000;

/// Whether the node reports its log as removed or damaged. A log that is merely "unhealthy" counts too, unless a failing
/// or blocked write explains that.
fn is_damaged(node: &NodeView) -> bool {
    let Some(report) = &node.report else { return false };
    let cannot_write =
        [Reason::DiskFull, Reason::DiskFailing].iter().any(|reason| node.obstacle(*reason).is_some());
    let is_blocked = cannot_write || (node.takes_part() && report.progress.log_busy_ms >= BLOCKED_MS);
    [Reason::DataRemoved, Reason::LogDamaged].iter().any(|reason| node.obstacle(*reason).is_some())
        || (!report.log.healthy && !is_blocked)
}

/// What the node says about the fork in its log, if it has stopped voting because of one.
fn fork_evidence(node: &NodeView) -> Option<String> {
    let fork = node.report.as_ref()?.log.details.get("fork")?;
    let said: Vec<&str> = ["evidence", "tasks"].iter().filter_map(|key| fork[key].as_str()).collect();
    Some(format!("{} keeps its data and does not vote: {}", node.name(), shorten(&said.join("; "), 900)))
}

/// Pairs `(reporter, peer)`, where the reporter has seen committed entries in the peer's log that differ from its own.
/// If there is a leader, only the leader counts as a reporter.
fn fork_sightings(view: &ClusterView) -> Vec<(&str, &str)> {
    let leader = view.acting_leader().map(|(node, _)| node.name());
    let mut pairs = Vec::new();
    for (node, report) in view.reporting() {
        if node.takes_part() && leader.is_none_or(|leader| leader == node.name()) {
            let peers = report.log.details.get("disputed_peers").and_then(|peers| peers.as_array());
            pairs.extend(peers.into_iter().flatten().filter_map(|peer| Some((node.name(), peer.as_str()?))));
        }
    }
    pairs
}

/// Adds the forks that only a peer reports. The forked node itself reports none if there is no leader, or if it is of an
/// earlier release.
fn add_sighted_forks(findings: &mut Vec<Finding>, now: &ClusterView, window: &Window) {
    for (reporter, peer) in fork_sightings(now) {
        let held = window.held(now, |view| fork_sightings(view).contains(&(reporter, peer)));
        // With a leader, the peer is to blame. Without one, it is unknown which of the two logs is right.
        let nodes = Vec::from_iter(now.acting_leader().map(|_| peer.to_owned()));
        // The reporter has proof, so one round is enough.
        if findings.iter().all(|known| known.nodes != nodes) {
            let evidence = vec![format!("{reporter} and {peer} hold different committed entries")];
            findings.push(Finding::new(Cause::LogDiffers, Severity::Critical, held, nodes, evidence));
        }
    }
}

/// Findings for nodes that report a damaged log, and for logs that differ between nodes.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (node, report) in now.reporting() {
        let name = node.name();
        let held = window.held(now, |view| view.node(name).is_some_and(is_damaged));
        if !held.at_least(limits.confirmations, 0.0) {
            continue;
        }

        if let Some(evidence) = fork_evidence(node) {
            findings.push(Finding::new(
                Cause::LogDiffers,
                Severity::Critical,
                held,
                vec![name.to_owned()],
                vec![evidence],
            ));
            continue;
        }

        let (cause, mut evidence) = match node.obstacle(Reason::DataRemoved) {
            Some(removed) => (Cause::DataRemoved, vec![shorten(&removed.detail, 300)]),
            None => (Cause::LogDamaged, vec![format!("{name} says its log is damaged")]),
        };
        evidence.extend(details(&report.log));
        evidence.extend(report.status.role_detail.clone());
        let catches_up = report.status.role == Role::Suspect && held.seconds < CATCH_UP_SECONDS;
        let severity = if catches_up { Severity::Info } else { Severity::Critical };
        findings.push(Finding::new(cause, severity, held, vec![name.to_owned()], evidence));
    }

    add_sighted_forks(&mut findings, now, window);

    // The nodes' checksums may show a fork too. It is merged into an earlier finding about the same nodes.
    let checksums_differ = |view: &ClusterView| {
        view.checksums.iter().any(|pair| matches!(pair.agreement, Agreement::LogUnequal { .. }))
    };
    let held = window.held(now, checksums_differ);
    if !held.at_least(limits.confirmations, 0.0) {
        return findings;
    }

    for found in dissents(now, DissentIn::Log) {
        let (nodes, evidence) = blame(&found, "the logs differ");
        let is_same_fault = |finding: &Finding| {
            let is_fork_of_shared_node =
                finding.cause == Cause::LogDiffers && nodes.iter().any(|node| finding.names(node));
            finding.nodes == nodes || is_fork_of_shared_node
        };
        match findings.iter_mut().find(|finding| is_same_fault(finding)) {
            // `LogDiffers` replaces the earlier cause, because a forked log must be kept even if it is damaged too.
            Some(same) => {
                same.cause = Cause::LogDiffers;
                same.severity = Severity::Critical;
                same.evidence.extend(evidence);
            }
            None => findings.push(Finding::new(Cause::LogDiffers, Severity::Critical, held, nodes, evidence)),
        }
    }
    findings
}
