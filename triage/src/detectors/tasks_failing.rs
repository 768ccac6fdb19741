//! Failing tasks: most of the last tasks have failed, on most workers, although most used to pass.
//!
//! A broken commit looks the same as a service that is down, so this is a fact that pages nobody.

use super::{Cause, Finding, Limits, Window};
use crate::detectors::finding::Severity;
use crate::evidence::cluster_view::ClusterView;
use api::past::FailingTasks;

fn failing_tasks(view: &ClusterView) -> Option<&FailingTasks> {
    view.trends()?.failing_tasks.as_ref()
}

/// One finding. Its first line has the common error, because some displays show only that line.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let held = window.held(now, |view| failing_tasks(view).is_some());
    let Some(failing) = failing_tasks(now) else { return Vec::new() };
    if !held.at_least(limits.confirmations, 0.0) {
        return Vec::new();
    }

    let workers =
        if failing.workers == 1 { "1 worker".to_owned() } else { format!("{} workers", failing.workers) };
    let error =
        failing.common_error.as_ref().map(|error| format!(". Their most common error is \"{error}\""));
    let evidence = vec![
        format!(
            "{} of the last {} tasks have failed, on {workers}{}",
            failing.failed,
            failing.tasks,
            error.unwrap_or_default()
        ),
        format!("before that, {}% of the tasks passed", failing.passed_before_percent),
    ];
    vec![Finding::new(Cause::TasksFailing, Severity::Info, held, Vec::new(), evidence)]
}
