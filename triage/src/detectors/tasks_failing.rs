//! Failing tasks: most of the last shell tasks have failed, on most workers.
//!
//! One broken commit looks the same at first, so this is a note until the nodes see shared harm.

use super::measures::severity_of_harm;
use super::{Cause, Finding, Limits, Window};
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
    let mut evidence = vec![format!(
        "{} of the last {} tasks have failed, on {workers}{}",
        failing.failed,
        failing.tasks,
        error.unwrap_or_default()
    )];
    if failing.passed_before_percent > 0 {
        evidence.push(format!("before that, {}% of the tasks passed", failing.passed_before_percent));
    }
    vec![Finding::new(Cause::TasksFailing, severity_of_harm(failing.harm), held, Vec::new(), evidence)]
}
