//! What automatic repair does about an incident, or why it does nothing.
//!
//! The input is a daemon's *report*, an [`api::repair::Repair`]. The output is the account's own [`Repair`], which has
//! the text for people.

use super::{Repair, RepairProgress, Situation};
use crate::fault::cause::{Cause, Property};
use crate::fault::finding::{FaultKind, Severity};
use crate::fault::words::with_full_stop;
use api::repair::{Blocker, TakenStep};
use program::headline::in_words;

/// Says what automatic repair does about the incident. `no_repair` is the reason why no repair can help, if the
/// incident's wording gives one.
pub(super) fn of(situation: &Situation<'_>, no_repair: Option<String>) -> Repair {
    if situation.finding.cause == Cause::KeepsCrashing {
        return super::crashes::repair(situation.finding, situation.view);
    }

    let taken = taken_steps(situation);
    let hold = super::held_workers::sentence(situation.finding.cause, situation.view);
    let Repair { state, mut text } = match status(situation, no_repair) {
        Status::Described(repair) => repair,
        Status::Blocked { state, reason } => {
            let has_acted = !taken.is_empty() || hold.is_some();
            let beginning = if has_acted { "Nothing more is tried" } else { "Not tried" };
            Repair { state, text: format!("{beginning}, because {reason}") }
        }
    };

    // The daemon's own reason may already list its steps, and the text of a crash loop tells of its starts.
    let is_listed = taken.iter().all(|step| text.contains(&step.description));
    if !is_listed && situation.finding.cause != Cause::CrashLoop {
        let steps = Vec::from_iter(taken.iter().copied().map(describe_step));
        text = format!("{} Steps taken: {}", with_full_stop(&text), steps.join("; "));
    }

    if let Some(hold) = hold {
        text = format!("{hold}. {text}");
    }

    let has_tried_in_vain = state == RepairProgress::NotTried && !taken.is_empty();
    Repair { state: if has_tried_in_vain { RepairProgress::Failed } else { state }, text }
}

/// The steps of all daemons, each once. The daemon that has acted need not be the one with the best report.
fn taken_steps<'a>(situation: &Situation<'a>) -> Vec<&'a TakenStep> {
    let mut steps = Vec::new();
    for step in situation.repairs.iter().flat_map(|report| &report.taken) {
        if !steps.contains(&step) {
            steps.push(step);
        }
    }
    steps
}

fn describe_step(step: &TakenStep) -> String {
    let outcome = if step.has_failed { " (failed)" } else { "" };
    format!("{}{outcome}", step.description)
}

/// Where the repair stands now, whatever was done before.
enum Status {
    Described(Repair),
    /// No step is taken. The reason can follow "because".
    Blocked {
        state: RepairProgress,
        reason: String,
    },
}

fn status(situation: &Situation<'_>, no_repair: Option<String>) -> Status {
    let Situation { finding, needs_operator, .. } = *situation;
    let report = situation.best_repair_report();

    if !needs_operator {
        return match report {
            Some(report) => while_daemon_handles_it(report),
            None if finding.is_probation() => repair(RepairProgress::NotNeeded, "None is needed"),
            None if finding.severity == Severity::Info || finding.project().is_some() => match no_repair {
                Some(reason) => not_tried(&reason),
                None => repair(RepairProgress::NotNeeded, "None is needed"),
            },
            None => repair(RepairProgress::UnderWay, "A recovery daemon is expected to handle this"),
        };
    }

    // If a daemon has tried and failed, say so, even if the cause is one that usually has no repair.
    if let Some(failed) = report.and_then(|report| failed_repair(report, finding.cause)) {
        return failed;
    }
    if let Some(reason) = no_repair {
        return not_tried(&reason);
    }
    if finding.condition.is_some() || !finding.cause.is(Property::HasSteps) {
        return not_tried("Holdfast has no automatic repair for this");
    }

    match report {
        Some(report) => blocked(report, finding.kind),
        None => without_daemon_report(situation),
    }
}

fn repair(state: RepairProgress, text: impl Into<String>) -> Status {
    Status::Described(Repair { state, text: text.into() })
}

fn not_tried(reason: &str) -> Status {
    Status::Blocked { state: RepairProgress::NotTried, reason: reason.to_owned() }
}

fn paused(reason: &str) -> Status {
    Status::Blocked { state: RepairProgress::Paused, reason: reason.to_owned() }
}

/// Describes a repair whose daemon does not ask for an operator.
fn while_daemon_handles_it(report: &api::repair::Repair) -> Status {
    let reason = &report.explanation.reason;
    match report.blocker {
        None => repair(RepairProgress::UnderWay, format!("Under way: {reason}")),
        Some(Blocker::Paused | Blocker::Maintenance | Blocker::TakenOver | Blocker::StoppedOnPurpose) => {
            paused(reason)
        }
        Some(Blocker::Contained) => repair(
            RepairProgress::UnderWay,
            "Holdfast can't fix the cause, and waits to see whether it passes",
        ),
        Some(Blocker::Unconfirmed) => {
            repair(RepairProgress::UnderWay, format!("The recovery daemon is waiting: {reason}"))
        }
        Some(_) => {
            repair(RepairProgress::UnderWay, format!("The recovery daemon is handling this: {reason}"))
        }
    }
}

/// Describes a repair whose daemon has taken steps without ending the incident. Returns `None` for any other repair.
fn failed_repair(report: &api::repair::Repair, cause: Cause) -> Option<Status> {
    let explanation = &report.explanation;
    let text = match (report.blocker?, &explanation.last_error) {
        (Blocker::Contained, _) => "Holdfast can't fix this cause".to_owned(),
        (Blocker::AttemptsSpent, None) => format!("Tried without success: {}", explanation.reason),
        // For a crash loop, leave out the error: it is already the first line of the evidence.
        (Blocker::AttemptsSpent | Blocker::NoSafeStep, Some(_)) if cause == Cause::CrashLoop => {
            "Every start has failed, and the recovery daemon has given up".to_owned()
        }
        (Blocker::Cooldown, Some(_)) if cause == Cause::CrashLoop => {
            "The last start has failed. The recovery daemon waits before it tries again".to_owned()
        }
        (Blocker::AttemptsSpent | Blocker::NoSafeStep, Some(error)) => {
            format!("Tried, and given up: {error}")
        }
        (Blocker::Cooldown, Some(error)) => format!("Tried, and will be tried again: {error}"),
        _ => return None,
    };
    Some(repair(RepairProgress::Failed, text))
}

/// Describes a repair whose daemon knows the incident, but may take no step.
fn blocked(report: &api::repair::Repair, kind: FaultKind) -> Status {
    let reason = &report.explanation.reason;
    match report.blocker {
        Some(Blocker::Paused | Blocker::Maintenance | Blocker::TakenOver) => paused(reason),
        Some(Blocker::NoAccessToProcess) => {
            not_tried(&format!("the recovery daemon has no way to start or stop {}", in_words(&report.nodes)))
        }
        Some(Blocker::NoSafeStep) if kind == FaultKind::SplitBrain => {
            not_tried("only you can decide which data to keep")
        }
        Some(Blocker::NoSafeStep | Blocker::Other) | None => {
            repair(RepairProgress::NotTried, format!("The recovery daemon can do no more: {reason}"))
        }
        Some(_) => not_tried(reason),
    }
}

/// Whether the cause is in the nodes' environment, which a daemon can't repair.
fn can_only_be_contained(cause: Cause) -> bool {
    cause.is(Property::SurvivesRestart) || matches!(cause, Cause::SlowDisks | Cause::SlowNetwork)
}

/// Explains why nothing is repaired when the cause has repair steps, but no daemon reports on the incident.
fn without_daemon_report(situation: &Situation<'_>) -> Status {
    let view = situation.view;
    if let Some(why) = &view.repair_pause {
        return paused(&format!("automatic repair is paused: {why}"));
    }

    let has_daemon = !view.live_daemons().is_empty();
    if view.daemon_error.is_some() && !has_daemon {
        not_tried("the recovery daemon does not answer")
    } else if view.reporting().next().is_none() {
        repair(RepairProgress::NotTried, "No recovery daemon has brought a node back")
    } else if has_daemon {
        not_tried("no recovery daemon has picked it up")
    } else if can_only_be_contained(situation.finding.cause) {
        not_tried("no recovery daemon is running. A daemon could limit the damage, but not fix the cause")
    } else {
        not_tried("no recovery daemon is running")
    }
}
