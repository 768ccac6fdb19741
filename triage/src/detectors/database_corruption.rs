//! Database corruption: a node has proof that its database is damaged.
//!
//! The node compares its database with its state machine. The state machine is still correct, so this is not a state
//! divergence. The finding is only a note while the node rebuilds the file by itself, or if the node recently could not
//! write to its disk or lacked file descriptors.

use super::measures::{CATCH_UP_SECONDS, details, lacks_descriptors};
use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::storage;
use crate::fault::finding::Severity;
use api::cluster::Report;

/// A finding for each node whose database is damaged.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    now.reporting()
        .filter(|(_, report)| storage::is_damaged(&report.db))
        .filter_map(|(node, report)| {
            let name = node.name();
            let held = window.held(now, |view| view.report_of(name).is_some_and(|report| !report.db.healthy));
            held.at_least(limits.confirmations, 0.0).then(|| {
                let rebuilding = is_rebuilding(report);
                let mut recent_rounds =
                    window.recent(now, CATCH_UP_SECONDS).filter_map(|view| view.node(name));
                let was_blocked = recent_rounds.any(|then| is_kept_from_writing(then, limits));
                let severity = if rebuilding || was_blocked { Severity::Info } else { Severity::Warning };
                let mut evidence = vec![format!("{name} says its database is damaged")];
                if rebuilding {
                    evidence.push("the node is rebuilding it".into());
                }
                evidence.extend(details(&report.db));
                Finding::new(Cause::DatabaseDamaged, severity, held, vec![name.to_owned()], evidence)
            })
        })
        .collect()
}

/// Whether the node reports that it can't write to its disk, or lacks file descriptors.
fn is_kept_from_writing(node: &NodeView, limits: &Limits) -> bool {
    node.report.as_ref().is_some_and(|report| !node.persists() || lacks_descriptors(report, limits))
}

fn is_rebuilding(report: &Report) -> bool {
    report.operations.operations.iter().any(|operation| operation.kind == "rebuild_db")
        || report.db.details.get("rebuilding").and_then(serde_json::Value::as_bool) == Some(true)
}
