//! Which of an incident's workers are on hold. A hold is all that Holdfast can do about a worker at fault, so the
//! account tells of it under "Repair".

use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::Cause;
use program::headline::fill;

/// Whether the cluster or an operator holds the worker.
pub(super) fn is_held(id: &String, view: &ClusterView) -> bool {
    view.work_health().is_some_and(|work| {
        work.held_by_operator.contains(id)
            || work.bad_workers.iter().any(|bad| bad.worker_id == *id && bad.not_held_because.is_none())
    })
}

/// Says which of the workers that are blamed for `cause` are on hold, without a full stop. `None` if none is.
pub(super) fn sentence(cause: Cause, view: &ClusterView) -> Option<String> {
    let held =
        Vec::from_iter(view.workers_named_by(cause).into_iter().filter(|id| is_held(id, view)).cloned());
    let template = "[Worker|Workers] NAMES [is|are] on hold, so runs go on without [it|them]";
    (!held.is_empty()).then(|| fill(template, "NAMES", &held, ""))
}
