//! What an incident means for the cluster's users.

use super::Situation;
use crate::evidence::cluster_view::ServiceState;
use crate::fault::cause::Cause;

/// A sentence on whether tasks are accepted. For some causes, a second sentence names a further danger.
pub(super) fn of(situation: &Situation<'_>) -> String {
    let service = on_service(situation);
    match danger(situation.finding.cause) {
        Some(danger) => format!("{service} {danger}"),
        None => service.to_owned(),
    }
}

fn on_service(situation: &Situation<'_>) -> &'static str {
    let cause = situation.finding.cause;
    let service = &situation.view.service;

    match service.state {
        _ if service.intermittent => "Tasks are accepted only part of the time.",
        ServiceState::NotServing if situation.stops_service => "No task is accepted.",
        ServiceState::NotServing => "No task is accepted, but for another reason.",
        _ if cause == Cause::NoWorkers || service.work_stalled => "Tasks are accepted, but none runs.",
        _ if cause == Cause::TaskLimit => "Some submissions are refused.",
        ServiceState::ServingWithoutSpare => {
            "Tasks are still accepted. One more failure would stop the cluster."
        }
        ServiceState::Serving => "Tasks are accepted.",
        ServiceState::Maintenance => "The cluster is in maintenance.",
        ServiceState::Unknown => "It is not known whether tasks are accepted.",
    }
}

/// Why a cause matters even while tasks are accepted.
fn danger(cause: Cause) -> Option<&'static str> {
    Some(match cause {
        Cause::ClusterReplaced => "The tasks and results of the old cluster are missing.",
        Cause::TwoClusters => "A task that one cluster accepts is unknown to the other.",
        Cause::TwoLeaders | Cause::LogDiffers => "Accepted tasks may be missing from the cluster.",
        Cause::StateDiffers => "A node with wrong data may give wrong answers.",
        Cause::HistoryLost => "The missing results can't be looked up.",
        Cause::HistoryBlocked => "The history has fewer complete copies than it should.",
        Cause::AuthenticationOff => {
            "Anyone who reaches such a node can read all tasks, and run commands on the workers while it leads."
        }
        Cause::StartedEmpty => "The node gets a new copy of the data, which may fill the wrong disk.",
        Cause::ClockOffset => "Tokens and certificates may be refused, and the times in logs are wrong.",
        Cause::WorkerHeld => "Fewer workers run them, so they may wait longer.",
        Cause::AccessDiffers => "One node may let in somebody whom the others refuse.",
        _ => return None,
    })
}
