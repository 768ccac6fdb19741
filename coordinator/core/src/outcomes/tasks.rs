//! Finds that most of the latest shell tasks fail, and remembers how long a task may take.
//!
//! Invariant: no failure joins the past while most tasks fail. Otherwise a long wave of failures would come to look
//! usual, and its incident would end.

use super::provenance::{Provenance, is_private};
use super::rule::{MIN_RUNS, Tally};
use super::symptoms::commonest_errors;
use super::{Attempt, SampledTask};
use crate::command::RunSpec;
use crate::machine::Demand;
use api::outcome::{Harm, Outcome};
use api::past::FailingTasks;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// How many tasks are the latest, and how many of those fail in a wave.
const LATEST_TASKS: usize = 30;
const MIN_FAILED: usize = 24;
/// A wave that harms nobody else is news only after this many passes, at this rate.
const MIN_PAST_PASSES: usize = 20;
const MIN_PAST_PERCENT: usize = 60;
/// Failures on this many workers are widespread, however large the fleet.
const WIDESPREAD_WORKERS: usize = 5;
/// A wave is over if no task has failed for this long.
const STALE_MS: u64 = 10 * 60_000;
/// The past is halved at this total, so that old tasks weigh less and less.
const MAX_PAST_TASKS: usize = 1_000;
/// Tasks *keep* failing once their wave has lasted this long, and has spanned several runs.
const KEEPS_FAILING_MS: u64 = 30_000;
/// How many of a wave's latest runs are remembered.
const MAX_WAVE_RUNS: usize = 8;
/// Busy workers are stuck if they finish nothing for this long, and for this many times as long as the longest task.
const MIN_STUCK_MS: u64 = 60_000;
const STUCK_FACTOR: u64 = 2;
/// How long a task may take, until the first one has finished.
const ASSUMED_LONGEST_MS: u64 = 15 * 60_000;
/// The longest task is remembered for a week, so that a nightly or weekly job counts as usual.
const LONGEST_MEMORY_MS: u64 = 8 * 24 * 3_600_000;

struct Failure {
    task: SampledTask,
    worker_id: String,
    error: Option<String>,
    ended_ms: u64,
}

/// A time in which most of the latest tasks have failed.
struct Wave {
    began_ms: u64,
    /// The latest runs of its tasks. Each task without a run counts as a run of its own.
    runs: VecDeque<Option<Arc<RunSpec>>>,
}

impl Wave {
    fn add(&mut self, task: &SampledTask) {
        let has_same_id = |known: &Option<Arc<RunSpec>>| {
            known.as_ref().zip(task.run.as_ref()).is_some_and(|(known, run)| known.run_id == run.run_id)
        };
        if self.runs.iter().any(has_same_id) {
            return;
        }

        if self.runs.len() == MAX_WAVE_RUNS {
            self.runs.pop_front();
        }
        self.runs.push_back(task.run.clone());
    }

    /// One red commit fails all tasks of its run too. So a wave needs several runs to be shared harm.
    fn is_shared_harm(&self, last_failure_ms: u64) -> bool {
        let provenance =
            |run: &Option<Arc<RunSpec>>| run.as_deref().map(Provenance::of_run).unwrap_or_default();
        last_failure_ms >= self.began_ms + KEEPS_FAILING_MS
            && self.runs.len() >= MIN_RUNS
            && !is_private(&Vec::from_iter(self.runs.iter().map(provenance)))
    }
}

#[derive(Clone, Copy)]
struct LongestTask {
    took_ms: u64,
    ended_ms: u64,
}

#[derive(Default)]
pub(super) struct Tasks {
    /// The oldest first. `None` is a pass.
    latest: VecDeque<Option<Failure>>,
    past: Tally,
    wave: Option<Wave>,
    longest: Option<LongestTask>,
}

impl Tasks {
    pub(super) fn record(&mut self, attempt: &Attempt) {
        let Some(task) = &attempt.sample else { return };
        if matches!(attempt.outcome, Outcome::Passed | Outcome::Failed) {
            self.record_duration(attempt);
        }

        let has_result = match attempt.outcome {
            Outcome::Passed | Outcome::Failed | Outcome::Overdue => true,
            // Until the task has failed, another worker may still start it.
            Outcome::NotStarted => task.has_failed,
            _ => false,
        };
        // A batch counts towards its run instead.
        if has_result && attempt.batch.is_none() {
            self.record_result(attempt, task);
            self.follow_wave(attempt, task);
        }
    }

    fn record_duration(&mut self, attempt: &Attempt) {
        let Attempt { took_ms, ended_ms, .. } = *attempt;
        let is_outdated = |longest: LongestTask| {
            took_ms >= longest.took_ms || ended_ms > longest.ended_ms + LONGEST_MEMORY_MS
        };
        if self.longest.is_none_or(is_outdated) {
            self.longest = Some(LongestTask { took_ms, ended_ms });
        }
    }

    pub(super) fn overdue_stall_ms(&self) -> u64 {
        let longest_ms = self.longest.map_or(ASSUMED_LONGEST_MS, |longest| longest.took_ms);
        MIN_STUCK_MS.max(STUCK_FACTOR * longest_ms)
    }

    fn follow_wave(&mut self, attempt: &Attempt, task: &SampledTask) {
        let failures = self.latest.iter().flatten();
        if failures.clone().count() < MIN_FAILED {
            self.wave = None;
        } else if self.wave.is_none() {
            let began_ms = failures.clone().next().map_or(attempt.ended_ms, |first| first.ended_ms);
            let wave = self.wave.insert(Wave { began_ms, runs: VecDeque::new() });
            failures.for_each(|failure| wave.add(&failure.task));
        } else if let Some(wave) = &mut self.wave
            && attempt.outcome != Outcome::Passed
        {
            wave.add(task);
        }
    }

    fn record_result(&mut self, attempt: &Attempt, task: &SampledTask) {
        if attempt.outcome == Outcome::Passed {
            self.latest.push_back(None);
        } else if let Some(known) = self.latest.iter_mut().flatten().find(|known| known.task.seq == task.seq)
        {
            // A broken task counts once. Only its last attempt has the output that says why it failed.
            known.error.clone_from(&attempt.error);
        } else {
            self.latest.push_back(Some(Failure {
                task: task.clone(),
                worker_id: attempt.worker.worker_id.clone(),
                error: attempt.error.clone(),
                ended_ms: attempt.ended_ms,
            }));
        }

        if self.latest.len() > LATEST_TASKS {
            self.move_oldest_to_past();
        }
    }

    fn move_oldest_to_past(&mut self) {
        let has_failed = self.latest.pop_front().flatten().is_some();
        if has_failed && self.latest.iter().flatten().count() >= MIN_FAILED {
            return;
        }

        self.past.failed += usize::from(has_failed);
        self.past.total += 1;
        if self.past.total == MAX_PAST_TASKS {
            self.past = Tally { failed: self.past.failed / 2, total: self.past.total / 2 };
        }
    }

    pub(super) fn wave(
        &self,
        now_ms: u64,
        pool_size: impl Fn(&BTreeSet<&Demand>) -> usize,
    ) -> Option<FailingTasks> {
        let wave = self.wave.as_ref()?;
        let failures = Vec::from_iter(self.latest.iter().flatten());
        let last_failure_ms = failures.last()?.ended_ms;
        if now_ms > last_failure_ms + STALE_MS {
            return None;
        }

        let error = common_error(&failures);
        let is_shared_harm = error.is_some() && wave.is_shared_harm(last_failure_ms);
        let past_percent = (self.past.passed() * 100).checked_div(self.past.total).unwrap_or(0);
        let used_to_pass = self.past.passed() >= MIN_PAST_PASSES && past_percent >= MIN_PAST_PERCENT;
        if !is_shared_harm && !used_to_pass {
            return None;
        }

        // One bad worker that fails fast can cause most of the latest results by itself.
        let workers = BTreeSet::from_iter(failures.iter().map(|failure| &failure.worker_id)).len();
        let demands = BTreeSet::from_iter(failures.iter().map(|failure| &*failure.task.demand));
        if workers < WIDESPREAD_WORKERS && 2 * workers <= pool_size(&demands) {
            return None;
        }

        let mut failing = FailingTasks::default();
        failing.tasks = self.latest.len() as u32;
        failing.failed = failures.len() as u32;
        failing.workers = workers as u32;
        failing.passed_before_percent = past_percent as u32;
        failing.common_error = error.map(str::to_owned);
        failing.harm = if is_shared_harm { Harm::Shared } else { Harm::Limited };
        Some(failing)
    }
}

/// The error that half of the failures have printed, or else the ending that half of them have.
fn common_error<'a>(failures: &[&'a Failure]) -> Option<&'a str> {
    let is_half = |count: usize| 2 * count >= failures.len();

    let mut alike = commonest_errors(failures.iter().filter_map(|failure| failure.error.as_deref()));
    if is_half(alike.len()) {
        return alike.pop();
    }

    let endings = failures.iter().filter_map(|failure| failure.task.ending.as_deref());
    endings.clone().find(|ending| is_half(endings.clone().filter(|other| other == ending).count()))
}
