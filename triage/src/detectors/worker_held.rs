//! Worker held: a worker can't run what others can, so the cluster gives it next to nothing.
//!
//! The cluster decides by itself which workers to hold, and all nodes agree because they apply the same log. Runs
//! continue without a held worker, only more slowly, so the operator would not notice it without this finding.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::finding::Severity;
use api::worker::held_text;
use std::collections::BTreeMap;

/// The workers held back, as the node that has applied most reports them.
pub(crate) fn held(view: &ClusterView) -> Option<&BTreeMap<String, String>> {
    let newest = view
        .reporting()
        .max_by_key(|(_, report)| crate::evidence::cluster_view::furthest_applied(&report.status));
    newest.map(|(_, report)| &report.status.held_workers).filter(|held| !held.is_empty())
}

/// One finding for all workers that are held back.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let streak = window.held(now, |view| held(view).is_some());
    if !streak.at_least(limits.confirmations, 0.0) {
        return Vec::new();
    }
    let Some(workers) = held(now) else { return Vec::new() };

    let evidence =
        workers.iter().map(|(id, why)| crate::evidence::report::shorten(&held_text(id, why), 400)).collect();
    vec![Finding::new(Cause::WorkerHeld, Severity::Warning, streak, Vec::new(), evidence)]
}
