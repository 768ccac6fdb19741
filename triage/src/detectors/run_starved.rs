//! Starved run: none of its tasks gets a worker, while other tasks do.
//!
//! A higher priority may be meant to do just that, so this is a fact that pages nobody.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::Span;
use crate::fault::finding::Severity;
use api::past::StarvedRun;

/// One finding, with a line for each run.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let held = window.held(now, |view| !view.starved_runs().is_empty());
    if !held.at_least(limits.confirmations, 0.0) {
        return Vec::new();
    }
    let evidence = now.starved_runs().iter().map(describe).collect();
    vec![Finding::new(Cause::RunStarved, Severity::Info, held, Vec::new(), evidence)]
}

fn describe(run: &StarvedRun) -> String {
    let owner = run.started_by.as_ref().map(|by| format!(", started by {by}")).unwrap_or_default();
    let others = if run.is_outranked { "tasks with a higher priority" } else { "other tasks" };
    format!(
        "run {} ({}{owner}) has had no worker for {}, while {others} were started",
        run.run,
        run.run_id,
        Span::from_millis(run.waited_ms)
    )
}
