//! Work stalled: tasks wait for workers that are busy and finish nothing.
//!
//! Hung jobs and long ones look the same from outside, so this is a note at first. It is a warning once the wait is far
//! longer than any recent task, or if the workers say that they can't reach the nodes.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::Span;
use crate::fault::detail::Detail;
use crate::fault::finding::Severity;
use api::work::{LongTask, Stall};

fn stall(view: &ClusterView) -> Option<&Stall> {
    view.work_health()?.stall.as_ref()
}

/// One finding, which names the tasks that have run longest.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let held = window.held(now, |view| stall(view).is_some());
    if !held.at_least(limits.confirmations, 0.0) {
        return Vec::new();
    }
    let Some(stall) = stall(now) else { return Vec::new() };

    let span = |ms: u64| Span(ms as f64 / 1e3);
    let describe = |task: &LongTask| {
        format!(
            "{} on {} ({}, limit {})",
            task.task_id,
            task.worker_id,
            span(task.running_ms),
            span(task.timeout_ms)
        )
    };
    let evidence = format!(
        "All {} are busy; nothing has finished for {}. Tasks waiting: {}. Running longest: {}",
        stall
            .requirement
            .as_ref()
            .map_or("slots".into(), |requirement| format!("workers with {requirement}")),
        span(stall.quiet_ms),
        stall.waiting,
        Vec::from_iter(stall.oldest.iter().map(describe)).join(", ")
    );

    if now.are_workers_cut_off(stall) {
        let cut_off = "the workers report that their calls to the nodes fail".to_owned();
        let finding =
            Finding::new(Cause::WorkStalled, Severity::Warning, held, Vec::new(), vec![cut_off, evidence]);
        return vec![finding.with_detail(Detail::WorkersCutOff)];
    }

    let severity = if now.is_stall_overdue() { Severity::Warning } else { Severity::Info };
    vec![Finding::new(Cause::WorkStalled, severity, held, Vec::new(), vec![evidence])]
}
