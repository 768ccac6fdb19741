//! Long queue: the workers finish tasks, but others wait long for their turn. It is a fact that pages nobody.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::Span;
use crate::fault::finding::Severity;
use api::work::Backlog;

fn backlog(view: &ClusterView) -> Option<&Backlog> {
    view.work_health()?.backlog.as_ref()
}

/// One finding, which says whose tasks wait.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let held = window.held(now, |view| backlog(view).is_some());
    if !held.at_least(limits.confirmations, 0.0) {
        return Vec::new();
    }
    let Some(backlog) = backlog(now) else { return Vec::new() };

    let waited = Span(backlog.waited_ms as f64 / 1e3);
    let mut evidence = format!("The oldest task has waited {waited}. Tasks waiting: {}", backlog.waiting);
    evidence.extend(backlog.owner.iter().map(|owner| format!(" ({owner})")));
    vec![Finding::new(Cause::LongQueue, Severity::Info, held, Vec::new(), vec![evidence])]
}
