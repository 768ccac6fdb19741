//! The parts of an account that a finding's [`Detail`] can word better than the default text of its cause.

use super::{NextStep, Situation};
use crate::fault::cause::Cause;
use crate::fault::detail::Detail;

/// Replacements for parts of an account. Each part that is `None` is worded from the cause alone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Wording {
    /// One sentence without its full stop, such as "node-3 has stopped, because its disk is read-only".
    pub title: Option<String>,
    /// Whole sentences, for a cause whose effect the state of the service does not show.
    pub impact: Option<String>,
    /// Why no automatic repair can help. It completes "Not tried, because", as in "a restart would fail in the same
    /// way".
    pub no_repair: Option<String>,
    pub next_step: Option<NextStep>,
}

/// Asks the module that knows the finding's detail.
pub(super) fn of(situation: &Situation<'_>) -> Wording {
    let Situation { finding, view, .. } = *situation;
    if let Some(wording) = super::pods::wording(finding, view) {
        return wording;
    }

    match &finding.detail {
        Detail::Refused { reason } => super::refusal::wording(finding.cause, *reason),
        Detail::WorkersStopped => Wording {
            title: Some("Tasks wait for workers that were stopped and have not come back".to_owned()),
            ..Wording::default()
        },
        Detail::SlowWrites if view.service.state.accepts_tasks() => of_slow_writes(finding.cause),
        Detail::WorkersLost(ids) => {
            let title =
                "[Worker|Workers] NAMES [was|were] lost, and no other worker can run the waiting tasks";
            Wording {
                title: Some(program::headline::fill(title, "NAMES", ids, "")),
                no_repair: Some("Holdfast does not start workers".to_owned()),
                ..Wording::default()
            }
        }
        Detail::WorkersReleased(ids) => of_released_workers(ids),
        Detail::RedProject(project) => super::setbacks::of_red_project(project, view),
        Detail::LastWords(words) => super::last_words::wording(finding, words, view),
        Detail::StalledStart(stage) => super::stalled_start::wording(finding, *stage),
        _ => super::past::wording(finding, view)
            .or_else(|| super::setbacks::wording(finding.cause, view))
            .or_else(|| super::particulars::wording(situation))
            .or_else(|| super::refusal::of_clients(finding))
            .unwrap_or_default(),
    }
}

fn of_released_workers(ids: &[String]) -> Wording {
    let title = "[Worker|Workers] NAMES could not run tasks, and [has|have] just been let back into service";
    let advice = "Unless you have fixed the error that the evidence names, look for it on the worker's host.";
    Wording {
        title: Some(program::headline::fill(title, "NAMES", ids, "")),
        impact: Some("None at present, but the fault may return.".to_owned()),
        no_repair: None,
        next_step: Some(NextStep::by_hand(advice)),
    }
}

fn of_slow_writes(cause: Cause) -> Wording {
    let impact = Some("Tasks are accepted, but slowly.".to_owned());
    if cause != Cause::Unknown {
        return Wording { impact, ..Wording::default() };
    }

    let advice = "Check whether the cluster gets more or larger tasks than usual, and read the leader's log.";
    Wording {
        title: Some("Submissions are slow, and the cause is not known".to_owned()),
        impact,
        no_repair: None,
        next_step: Some(NextStep::by_hand(advice)),
    }
}
