//! Places each attempt on the leader's clock, and divides it into parts.

use super::{Step, in_a_row};
use api::task::AttemptOutcome;
use api::timeline::{FIXTURES_MS, PREPARING_MS, Part, RETURNING_MS};
use coordinator_store::{LATE_MS, RunAttempt};
use std::ops::Range;

/// An attempt, within the time of its run.
#[derive(Debug)]
pub(super) struct Work<'a> {
    pub(super) attempt: &'a RunAttempt,
    /// Since when it could have been assigned.
    pub(super) ready_ms: i64,
    pub(super) from_ms: i64,
    pub(super) to_ms: i64,
    /// Whether an earlier attempt at its task has failed.
    pub(super) is_retry: bool,
    /// Its parts, which reach from `from_ms` to `to_ms`.
    pub(super) steps: Vec<Step>,
}

impl Work<'_> {
    /// The milliseconds that it spent on `part`.
    pub(super) fn millis_of(&self, part: Part) -> i64 {
        self.steps.iter().filter(|step| step.part == part).map(Step::millis).sum()
    }
}

/// Returns the attempts in the order in which they ended. `run` is the time from the run's start to its end.
pub(super) fn of_attempts(attempts: &[RunAttempt], run: Range<i64>) -> Vec<Work<'_>> {
    let mut by_task = Vec::from_iter(attempts);
    by_task.sort_by_key(|attempt| (attempt.seq, attempt.assigned_ms));

    let mut works: Vec<Work> = Vec::with_capacity(attempts.len());
    for attempt in by_task {
        let previous = works.last().filter(|work| work.attempt.seq == attempt.seq);
        let is_retry = previous.is_some_and(|work| work.is_retry || has_failed(work.attempt));

        let from_ms = attempt.assigned_ms.clamp(run.start, run.end);
        let to_ms = end_ms(attempt).clamp(from_ms, run.end);
        let ready_ms = previous.map_or(attempt.created_ms, |work| work.to_ms).clamp(run.start, from_ms);
        let steps = in_a_row(from_ms, lengths(attempt, to_ms - from_ms, is_retry));
        works.push(Work { attempt, ready_ms, from_ms, to_ms, is_retry, steps });
    }

    works.sort_by_key(|work| (work.to_ms, work.from_ms));
    works
}

fn has_failed(attempt: &RunAttempt) -> bool {
    matches!(attempt.outcome, Some(AttemptOutcome::Failed | AttemptOutcome::TimedOut))
}

/// When the attempt ended, by the leader's clock. That time is not stored for a result after which the task went on.
fn end_ms(attempt: &RunAttempt) -> i64 {
    match (attempt.accepted_ms, attempt.started_ms) {
        (Some(accepted_ms), _) => accepted_ms,
        (None, Some(started_ms)) => attempt.assigned_ms + (attempt.finished_ms - started_ms),
        (None, None) => attempt.finished_ms,
    }
}

/// Divides the `total_ms` for which a worker had the task.
fn lengths(attempt: &RunAttempt, total_ms: i64, is_retry: bool) -> Vec<(Part, i64)> {
    let main_part = if is_retry || attempt.verdicts.is_rerun { Part::Reruns } else { Part::Tests };
    let Some(started_ms) = attempt.started_ms else {
        let is_lost =
            matches!(attempt.outcome, Some(AttemptOutcome::LeaseExpired | AttemptOutcome::HandedBack));
        return vec![(if is_lost { Part::Outages } else { main_part }, total_ms)];
    };

    // For the rest of the time, the lease or the result was on its way. The worker's clock says which of them was, but
    // if that clock is off, the delay is only drawn on the wrong side.
    let worked_ms = (attempt.finished_ms - started_ms).clamp(0, total_ms);
    let travel_ms = total_ms - worked_ms;
    let before_ms = (started_ms - attempt.assigned_ms).clamp(0, travel_ms);
    let travel_part = if travel_ms >= LATE_MS { Part::Outages } else { Part::Other };

    let mut lengths = vec![(travel_part, before_ms)];
    if attempt.outcome == Some(AttemptOutcome::NotRun) {
        lengths.push((Part::Preparing, worked_ms));
    } else if attempt.is_batch && main_part == Part::Tests {
        lengths.extend(batch_lengths(attempt, worked_ms));
    } else {
        lengths.push((main_part, worked_ms));
    }
    lengths.push((travel_part, travel_ms - before_ms));
    lengths
}

/// Divides the time in which a worker ran a batch. Set-up is whatever neither the files nor the tests took.
fn batch_lengths(attempt: &RunAttempt, worked_ms: i64) -> [(Part, i64); 4] {
    let mut left_ms = worked_ms;
    let mut take = |resource: &str| {
        let reported_ms = attempt.used.get(resource).copied().unwrap_or(0);
        let taken_ms = reported_ms.min(left_ms.unsigned_abs()) as i64;
        left_ms -= taken_ms;
        taken_ms
    };
    let preparing_ms = take(PREPARING_MS);
    let returning_ms = take(RETURNING_MS);
    let fixtures_ms = take(FIXTURES_MS);

    // Where a test's time is unknown, it can't be told from the runner's start. A runner may also run tests in parallel,
    // so that their sum exceeds the batch.
    let verdicts = &attempt.verdicts;
    let has_untimed_tests = verdicts.has_untimed_error || (verdicts.count > 0 && verdicts.seconds == 0.0);
    let broke_off = verdicts.count == 0 && has_failed(attempt);
    let tests_ms = if has_untimed_tests || broke_off {
        left_ms
    } else {
        ((verdicts.seconds * 1e3) as i64).clamp(0, left_ms)
    };

    [
        (Part::Preparing, preparing_ms),
        (Part::Setup, fixtures_ms + left_ms - tests_ms),
        (Part::Tests, tests_ms),
        (Part::Sending, returning_ms),
    ]
}
