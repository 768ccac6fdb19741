//! Bad worker: a worker fails, or does not finish, the kind of task that its peers pass.
//!
//! The leader makes the comparison. A suspicion is only information, because the tasks may yet turn out to be at fault.
//!
//! A worker that "is held" has been taken out of service. The variable `held` is unrelated: it is the finding's streak.

use super::measures::{describe_setback, severity_of_setback};
use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::finding::Severity;
use api::work::BadWorker;

pub(crate) fn bad_workers(view: &ClusterView) -> &[BadWorker] {
    view.work_health().map_or(&[], |work| &work.bad_workers)
}

/// One finding for all bad workers.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    // Only a leader lists the bad workers that are not held. Every node knows the setbacks, also during an election.
    let has_setback = |view: &ClusterView| view.setbacks(Cause::BadWorker).next().is_some();
    let held = window.held(now, |view| !bad_workers(view).is_empty() || has_setback(view));
    if !held.at_least(limits.confirmations, 0.0) {
        return Vec::new();
    }

    // The leader's list already quotes each setback that is a fault.
    let workers = bad_workers(now);
    let unquoted = now.setbacks(Cause::BadWorker).filter(|setback| workers.is_empty() || !setback.is_fault);
    let mut evidence = describe_all(workers);
    evidence.extend(unquoted.map(describe_setback));

    let least = if workers.iter().any(|bad| bad.confirmed) { Severity::Warning } else { Severity::Info };
    let severity = now.setbacks(Cause::BadWorker).map(severity_of_setback).fold(least, Severity::max);
    vec![Finding::new(Cause::BadWorker, severity, held, Vec::new(), evidence)]
}

/// Some outputs show only the first line, so that line also names the workers that are in the same state as the first.
fn describe_all(workers: &[BadWorker]) -> Vec<String> {
    let Some((first, others)) = workers.split_first() else { return Vec::new() };

    let mut lines: Vec<String> = workers.iter().map(describe).collect();
    let alike: Vec<&str> =
        others.iter().filter(|bad| bad.confirmed == first.confirmed).map(|bad| &*bad.worker_id).collect();
    if !alike.is_empty() {
        lines[0] += &format!(". Also affected: {}", alike.join(", "));
    }
    lines
}

fn describe(bad: &BadWorker) -> String {
    let state = match &bad.not_held_because {
        Some(why) => format!("still gets tasks ({why})"),
        None if bad.confirmed => "is held".to_owned(),
        None => "is held on suspicion".to_owned(),
    };
    format!("worker {} {state}: {}", bad.worker_id, bad.evidence)
}
