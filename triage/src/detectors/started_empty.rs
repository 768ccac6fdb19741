//! Started empty: a member came back without its data, and is refilled from its peers.
//!
//! If the data directory is on the same file system as before, somebody has emptied it, and the finding is only a note.
//! If it is on another file system, the node's volume is probably not mounted, and the data is filling the wrong disk.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, EmptyStart};
use crate::evidence::report::bytes;
use crate::fault::finding::Severity;

/// A finding for each such node.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in &now.nodes {
        let name = node.name();
        let Some(start) = now.empty_starts.get(name) else { continue };

        // Count the rounds in which the node is back in its old cluster, or misses its report. Other causes cover a node
        // that can't join, and a cluster that was restored or replaced.
        let is_back_or_silent = |view: &ClusterView| {
            view.empty_starts.get(name) == Some(start)
                && view
                    .report_of(name)
                    .is_none_or(|report| report.status.cluster_id.as_ref() == Some(&start.before.cluster_id))
        };
        let held = window.held(now, is_back_or_silent);
        let is_running = node.report.is_some() || node.is_heard;
        if !is_running || !held.at_least(limits.confirmations, 0.0) {
            continue;
        }

        let severity = if start.is_on_other_disk() { Severity::Warning } else { Severity::Info };
        findings.push(Finding::new(
            Cause::StartedEmpty,
            severity,
            held,
            vec![name.to_owned()],
            evidence(name, start),
        ));
    }
    findings
}

fn evidence(name: &str, start: &EmptyStart) -> Vec<String> {
    let mut lines = vec![format!(
        "{name} had {} of data before its restart, and none after it",
        bytes(start.before.data_bytes)
    )];
    if start.is_on_other_disk() {
        lines.push(format!(
            "the data directory of {name} was on a file system of {}, and is now on one of {}",
            bytes(start.before.disk_bytes),
            bytes(start.disk_bytes)
        ));
    }
    lines
}
