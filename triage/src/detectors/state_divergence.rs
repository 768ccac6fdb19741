//! State divergence: two nodes built different states from the same log, or a node's state was corrupted in memory.
//!
//! Two nodes' checksums are compared only at an index that both have applied, so a node that lags is never blamed. A
//! majority of the voters decides which node is wrong. Without a majority, the finding only lists each node's checksum.
//!
//! A bit that flips in memory shows in no checksum until that record is used again, because its hash was
//! taken earlier. So each node also compares its records with their hashes, and its result is believed.

use super::measures::blame;
use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{Agreement, ClusterView, DissentIn, dissents};
use crate::evidence::report::shorten;
use crate::fault::finding::Severity;
use api::admin::IntegrityCheck;
use api::cluster::Report;

/// Findings for nodes that report damage to their own state, and for states that have differed for long enough.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = self_reported_damage(now, window, limits);

    let has_unequal_states = |view: &ClusterView| {
        view.checksums.iter().any(|pair| matches!(pair.agreement, Agreement::StateUnequal { .. }))
    };
    let held = window.held(now, has_unequal_states);
    if !held.at_least(limits.confirmations, 0.0) {
        return findings;
    }

    // A dissent is one disagreement about the checksums. It joins an earlier finding that blames the same nodes.
    for dissent in dissents(now, DissentIn::State) {
        let (nodes, evidence) = blame(&dissent, "equal logs, different states");
        match findings.iter_mut().find(|known| known.nodes == nodes) {
            Some(same) => same.evidence.extend(evidence),
            None => {
                findings.push(Finding::new(Cause::StateDiffers, Severity::Critical, held, nodes, evidence))
            }
        }
    }
    findings
}

/// The last check of a node's own records, if it found damage.
fn failed_integrity_check(report: &Report) -> Option<&IntegrityCheck> {
    report.state_checksum.integrity.as_ref().filter(|check| !check.sound)
}

/// A finding for each node which reports that its records do not match their hashes.
fn self_reported_damage(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    now.reporting()
        .filter_map(|(node, report)| {
            let name = node.name();
            let check = failed_integrity_check(report)?;
            let held =
                window.held(now, |then| then.report_of(name).and_then(failed_integrity_check).is_some());
            held.at_least(limits.confirmations, 0.0).then(|| {
                let evidence = vec![
                    format!("{name} reports that its records in memory do not match their hashes"),
                    shorten(&check.detail, 2_000),
                ];
                let nodes = vec![name.to_owned()];
                Finding::new(Cause::StateDiffers, Severity::Critical, held, nodes, evidence)
            })
        })
        .collect()
}
