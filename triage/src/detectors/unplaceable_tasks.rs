//! Tasks wait because the workers are lost or stopped, or because no worker that runs could ever take them.
//!
//! A mistyped label looks like a busy cluster to the client that waits for the task. Restarting workers are
//! away for some seconds, so the condition must hold for longer than that.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, ServiceState};
use crate::evidence::report::Span;
use crate::fault::detail::Detail;
use crate::fault::finding::Severity;
use api::cluster::Unplaceable;
use api::past::StoppedWorkers;
use api::worker::WorkerState;

/// How long such tasks wait before they are named, seconds.
const HOLD_SECONDS: f64 = 15.0;
/// After tasks have waited this long, workers that have all stopped are as bad as workers that were all lost.
const RESTART_MS: u64 = 45_000;

/// One finding for all of them: it is about the cluster's work, not about a node.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    // The window keeps no statements of workers, so earlier rounds show only the stall that those explain.
    let stalled = window.held(now, |view| {
        let has_stall = view.work_health().is_some_and(|work| work.stall.is_some());
        view.service.work_stalled && (has_stall || view.lost_workers().is_some())
    });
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
    if worker_change.is_none()
        && let Some(stopped) = now.stopped_workers()
    {
        let ago = Span::from_millis(stopped.idle_ms.saturating_add(stopped.waited_ms));
        let stop = format!("the last worker that could run the tasks was stopped in good order {ago} ago");
        let evidence = evidence.chain([stop]).collect();
        let finding =
            Finding::new(Cause::UnplaceableTasks, severity_of_stop(stopped, now), held, Vec::new(), evidence);
        return vec![finding.with_detail(Detail::WorkersStopped)];
    }

    let severity = if worker_change.is_some() { Severity::Critical } else { Severity::Warning };

    let reporter = now.work.as_ref().and_then(|work| now.node(&work.from));
    let lacks_any_worker =
        worker_change.is_none() && reporter.is_some_and(|node| node.facts.lacks_any_worker);
    let detail = match now.missed_workers() {
        [] if lacks_any_worker => Detail::NoWorker,
        [] => Detail::None,
        lost => Detail::WorkersLost(lost.to_vec()),
    };

    let evidence = evidence.chain(worker_change).collect();
    vec![Finding::new(Cause::UnplaceableTasks, severity, held, Vec::new(), evidence).with_detail(detail)]
}

fn severity_of_stop(stopped: StoppedWorkers, now: &ClusterView) -> Severity {
    if now.awaits_scale_up() {
        let all_waiting = unplaceable(now).iter().map(|some| some.tasks).fold(0, u64::saturating_add);
        return if all_waiting > stopped.waiting { Severity::Warning } else { Severity::Info };
    }

    let is_any_left = now.workers(&[WorkerState::Active, WorkerState::Busy]) > 0;
    let is_planned = now.service.state == ServiceState::Maintenance;
    if is_any_left || is_planned || stopped.waited_ms < RESTART_MS {
        Severity::Warning
    } else {
        Severity::Critical
    }
}

/// The tasks that no worker can take, according to the leader, or else to the node that is furthest ahead.
fn unplaceable(view: &ClusterView) -> &[Unplaceable] {
    let report = view.work.as_ref().and_then(|work| view.report_of(&work.from));
    report.map_or(&[], |report| &report.unplaceable)
}
