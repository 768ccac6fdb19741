//! Each worker's last results. They are kept by worker id, so a restart of the worker erases nothing.
//!
//! In this module, a worker is *released* when its hold ends. That clears its results. A *streak* is a series of
//! consecutive failures.

use super::Suspect;
use crate::machine::survey::{Grade, SurveyedWorker, TaskKind};
use crate::machine::{Demand, Survey};
use crate::outcomes::Attempt;
use api::outcome::Outcome;
use api::run::{TESTS, TestOutcome};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

/// Results that are kept of each worker: about 2 KB.
const MAX_SAMPLES: usize = 32;
/// If a streak fills the whole record, its first failures are kept, because they say when it began. This is how many.
const STREAK_HEAD: usize = 8;
/// Dropping a failure from a streak of at least this length distorts the record (see `Record::forgot_failures_ms`).
const MIN_DISTORTING_STREAK: usize = 3;
/// Releases of a worker are counted together if less than this time lies between them.
const RELAPSE_MS: u64 = 600_000;
/// Results that are older than this are dropped.
const MAX_AGE_MS: u64 = 6 * 3_600_000;
/// Passes in a row that end a confirmed charge.
const PASSES_TO_RECOVER: usize = 5;

/// The record of each worker, by worker id.
pub(super) type Records = BTreeMap<Arc<str>, Record>;

/// The result of one attempt on a worker.
pub(super) struct Sample {
    pub(super) kind: TaskKind,
    /// The task's demand. It can be upgraded for as long as any task in memory has this demand.
    pub(super) demand: Weak<Demand>,
    /// The task's number.
    pub(super) seq: u64,
    pub(super) grade: Grade,
    pub(super) assigned_ms: u64,
    pub(super) ended_ms: u64,
}

impl Sample {
    pub(super) fn failed(&self) -> bool {
        self.grade != Grade::Passed
    }

    pub(super) fn took_ms(&self) -> u64 {
        self.ended_ms.saturating_sub(self.assigned_ms)
    }

    /// Whether both tasks went down in the same crash, which counts once.
    pub(super) fn was_lost_with(&self, earlier: &Sample) -> bool {
        self.grade == Grade::Lost && earlier.grade == Grade::Lost && self.assigned_ms < earlier.ended_ms
    }
}

/// The last results of one worker, and any charge against it.
#[derive(Default)]
pub(super) struct Record {
    /// The oldest first.
    pub(super) samples: VecDeque<Sample>,
    /// When the newest failure ended that was dropped from a streak at the start of `samples`. For a period that begins
    /// earlier, the record lacks failures, and makes the worker look better than it was. So no other worker is
    /// compared with this one over such a period.
    pub(super) forgot_failures_ms: Option<u64>,
    pub(super) last_failed_task: Option<Arc<str>>,
    /// Whether that task was a batch of tests, and neither timed out nor was lost.
    pub(super) last_failed_in_tests: bool,
    /// The log time at which the worker's last hold ended, or 0 if none has.
    pub(super) released_ms: u64,
    /// How many releases followed each other within `RELAPSE_MS`, up to the last one.
    releases: u32,
    pub(super) charge: Option<Suspect>,
}

impl Record {
    /// How often the worker has been released in quick succession.
    pub(super) fn recent_releases(&self, now_ms: u64) -> u32 {
        if now_ms.saturating_sub(self.released_ms) < RELAPSE_MS { self.releases } else { 0 }
    }

    /// Replaces the worker's charge. A confirmed charge stays confirmed.
    pub(super) fn accuse(&mut self, charge: Suspect) {
        let is_confirmed =
            charge.is_confirmed || self.charge.as_ref().is_some_and(|known| known.is_confirmed);
        self.charge = Some(Suspect { is_confirmed, ..charge });
    }

    /// Whether the worker's last `PASSES_TO_RECOVER` results include no failure.
    pub(super) fn has_recovered(&self) -> bool {
        !self.samples.iter().rev().take(PASSES_TO_RECOVER).any(Sample::failed)
    }

    /// Appends a result. Of the tasks that were lost in one crash, only the first is recorded.
    fn add(&mut self, sample: Sample) {
        if self.samples.back().is_some_and(|last| sample.was_lost_with(last)) {
            return;
        }
        if self.samples.len() == MAX_SAMPLES {
            self.make_room();
        }
        self.samples.push_back(sample);
    }

    /// Drops one sample from a full record. That is the oldest one, unless all samples are failures.
    fn make_room(&mut self) {
        let leading_failures = self.samples.iter().take_while(|sample| sample.failed()).count();
        if leading_failures == MAX_SAMPLES {
            self.samples.remove(STREAK_HEAD);
            return;
        }

        let dropped = self.samples.pop_front();
        if leading_failures >= MIN_DISTORTING_STREAK {
            self.forgot_failures_ms = dropped.map(|sample| sample.ended_ms);
        }
    }

    /// Starts afresh after a hold that ended at `released_ms`. The attempts that have ended since then stay.
    fn release(&mut self, released_ms: u64) {
        self.releases = self.recent_releases(released_ms) + 1;
        self.released_ms = released_ms;
        self.samples.retain(|sample| sample.ended_ms >= released_ms);
        self.forgot_failures_ms = None;
        self.charge = None;
    }

    fn drop_old_samples(&mut self, now_ms: u64) {
        let is_old = |sample: &Sample| now_ms.saturating_sub(sample.ended_ms) > MAX_AGE_MS;
        while self.samples.front().is_some_and(is_old) {
            self.samples.pop_front();
        }
    }

    /// Decides whether the charge from the previous review still stands.
    ///
    /// Any charge stays while the worker is under an automatic hold, and is confirmed once the hold is. Without such a
    /// hold, only a confirmed charge stays, until the worker has recovered. So a suspicion then lasts for one review.
    fn carry_over_charge(&mut self, worker: &SurveyedWorker) {
        let has_recovered = self.has_recovered();
        let Some(charge) = &mut self.charge else { return };
        if let Some(trials) = worker.trials {
            charge.is_confirmed |= trials.is_confirmed();
        } else if !charge.is_confirmed || has_recovered {
            self.charge = None;
        }
    }
}

/// Adds a sample for the attempt, unless it says nothing about its worker.
pub(super) fn add(records: &mut Records, attempt: &Attempt) {
    let Some((task, grade)) = attempt.sample.as_ref().zip(grade_of(attempt)) else { return };
    let record = records.entry(attempt.worker.worker_id.as_str().into()).or_default();

    if grade != Grade::Passed {
        record.last_failed_task = Some(Arc::clone(&task.id));
        record.last_failed_in_tests =
            grade == Grade::Failed && task.run.is_some() && task.demand.kind == TESTS;
    }
    record.add(Sample {
        kind: task.kind,
        demand: Arc::downgrade(&task.demand),
        seq: task.seq,
        grade,
        assigned_ms: attempt.ended_ms.saturating_sub(attempt.took_ms),
        ended_ms: attempt.ended_ms,
    });
}

fn grade_of(attempt: &Attempt) -> Option<Grade> {
    let has_passed_no_test = attempt
        .batch
        .as_ref()
        .is_some_and(|batch| batch.results.iter().all(|result| result.outcome != TestOutcome::Passed));

    match attempt.outcome {
        Outcome::Passed if !has_passed_no_test => Some(Grade::Passed),
        Outcome::Failed | Outcome::NoResult => Some(Grade::Failed),
        Outcome::Overdue => Some(Grade::TimedOut),
        Outcome::Lost | Outcome::Unanswered => Some(Grade::Lost),
        _ => None,
    }
}

/// Applies the holds that have ended, and drops the samples and charges that are outdated.
pub(super) fn update(records: &mut Records, survey: &Survey) {
    for (id, record) in records {
        let Some(worker) = survey.workers.get(id) else { continue };
        if worker.form.released_ms > record.released_ms {
            record.release(worker.form.released_ms);
        }
        record.drop_old_samples(survey.now_ms);
        record.carry_over_charge(worker);
    }
}
