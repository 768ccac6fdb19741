//! Tasks wait because the workers are lost, or because no worker that runs could ever take them.
//!
//! A mistyped label looks like a busy cluster to the client that waits for the task. Restarting workers are
//! away for some seconds, so the condition must hold for longer than that.

use super::{Cause, Finding, Limits, Window};
use crate::detectors::detail::Detail;
use crate::detectors::finding::Severity;
use crate::evidence::cluster_view::ClusterView;
use api::cluster::Unplaceable;

/// How long such tasks wait before they are named, seconds.
const HOLD_SECONDS: f64 = 15.0;

/// One finding for all of them: it is about the cluster's work, not about a node.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let stalled = window.held(now, |s| s.service.work_stalled && s.lost_workers().is_some());
    if stalled.at_least(limits.confirmations, 0.0)
        && let Some(why) = now.lost_workers()
    {
        let evidence = vec![format!("{why}; tasks waiting: {}", now.tasks(&[api::task::TaskState::Pending]))];
        return vec![Finding::new(Cause::NoWorkers, Severity::Critical, stalled, Vec::new(), evidence)];
    }

    let held = window.held(now, |s| !unplaceable(s).is_empty());
    // If the leader reports a mismatch between tasks and workers, it has already waited, so do not wait again.
    let mismatch = now.work_health().and_then(|work| work.mismatch.as_ref());
    let hold_seconds = if mismatch.is_some() { 0.0 } else { HOLD_SECONDS };
    if !held.at_least(limits.confirmations, hold_seconds) {
        return Vec::new();
    }

    let evidence = unplaceable(now).iter().map(|some| format!("{} waiting: {}", some.tasks, some.why));
    // The finding is critical if a worker used to meet the requirement, because a changed worker stops everyone's work.
    // Otherwise the likely cause is a typo in one submission, which can wait.
    let worker_change = mismatch.and_then(|mismatch| {
        Some(format!("worker {} had {} before", mismatch.formerly_met_by.as_ref()?, mismatch.requirement))
    });
    let severity = if worker_change.is_some() { Severity::Critical } else { Severity::Warning };

    let reporter = now.work.as_ref().and_then(|work| now.node(&work.from));
    let lacks_any_worker =
        worker_change.is_none() && reporter.is_some_and(|node| node.facts.lacks_any_worker);
    let detail = if lacks_any_worker { Detail::NoWorker } else { Detail::None };

    let evidence = evidence.chain(worker_change).collect();
    vec![Finding::new(Cause::UnplaceableTasks, severity, held, Vec::new(), evidence).with_detail(detail)]
}

/// The tasks that no worker can take, according to the leader, or else to the node that is furthest ahead.
fn unplaceable(view: &ClusterView) -> &[Unplaceable] {
    let report = view.work.as_ref().and_then(|work| view.report_of(&work.from));
    report.map_or(&[], |report| &report.unplaceable)
}
