//! Settings: the members differ in a config key that should be the same on all, such as a timer.
//!
//! Such a key is changed one node at a time, so a difference is only a note while the change may still be spreading.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::difference::difference;
use crate::evidence::report::seconds_between;
use crate::fault::finding::Severity;

/// How long after a member's restart or reload the others may still follow.
const ROLL_OUT_SECONDS: f64 = 120.0;

/// One finding for all keys that differ.
pub fn detect(now: &ClusterView, _: &Window, _: &Limits) -> Vec<Finding> {
    // Nodes of different clusters need not agree.
    if now.cluster_ids.len() != 1 {
        return Vec::new();
    }

    let mut members = Vec::from_iter(now.nodes.iter().filter(|node| node.takes_part()));
    members.sort_by_key(|node| node.name());
    let values = members.iter().flat_map(|node| {
        let settings = node.stated.iter().flat_map(|stated| &stated.settings);
        settings.map(|(key, value)| (node.name(), key.as_str(), value))
    });
    let Some((nodes, evidence)) = difference(values) else { return Vec::new() };

    let severity =
        if members.iter().any(|node| has_just_changed(node)) { Severity::Info } else { Severity::Warning };
    vec![Finding { severity, ..Finding::first_seen(Cause::SettingsDiffer, nodes, evidence, now.at) }]
}

/// Whether the node was restarted, or applied a changed config, within the last [`ROLL_OUT_SECONDS`].
fn has_just_changed(node: &NodeView) -> bool {
    node.report.as_ref().is_some_and(|report| {
        let reload = report.config.last_reload.as_ref().filter(|reload| !reload.applied.is_empty());
        report.status.uptime_seconds < ROLL_OUT_SECONDS
            || reload.is_some_and(|reload| seconds_between(reload.at, report.now) < ROLL_OUT_SECONDS)
    })
}
