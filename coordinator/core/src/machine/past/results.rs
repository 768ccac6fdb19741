//! Detects a *wave* of failures: most tasks suddenly fail, although most passed before.
//!
//! A *result* says whether an attempt passed or failed. The last [`RECENT`] results are kept one by one. Older results
//! are only counted, and these counts are the *baseline*, which shows how often tasks normally pass.
//!
//! Invariant: no failure is added to the baseline during a wave. Otherwise a long wave would come to look normal, and
//! its incident would end while tasks still fail.

use crate::machine::{Machine, Spec, WorkerStatus};
use api::past::FailingTasks;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The number of results that count as recent.
const RECENT: usize = 30;
/// In a wave, at least this many of the recent results are failures.
const MIN_FAILED: usize = 24;
/// A wave is reported only if the baseline has at least this many passes, and at least this pass rate.
const MIN_BASELINE_PASSES: u32 = 20;
const MIN_BASELINE_PASS_PERCENT: u32 = 60;
/// The baseline's counts are halved at this total, so that they follow the last thousand results or so.
const MAX_BASELINE_TOTAL: u32 = 1_000;
/// Failures on this many workers are widespread, however large the fleet.
const WIDESPREAD_WORKERS: usize = 5;
/// Nothing is reported if the last failure is older than this.
const STALE_MS: u64 = 10 * 60_000;
/// A failure is kept without its worker's JSON ([`Failure::result`]) if that is larger than this.
const MAX_JSON_BYTES: usize = 128 << 10;

/// A failed attempt.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Failure {
    pub spec: Arc<Spec>,
    pub error: Option<Arc<str>>,
    /// What the worker reported, as JSON.
    pub result: Option<Arc<str>>,
    pub(in crate::machine) worker_id: Arc<str>,
    pub(in crate::machine) ended_ms: u64,
}

#[derive(Debug)]
enum AttemptResult {
    Passed,
    Failed(Failure),
}

impl AttemptResult {
    fn failure(&self) -> Option<&Failure> {
        match self {
            AttemptResult::Passed => None,
            AttemptResult::Failed(failure) => Some(failure),
        }
    }
}

#[derive(Debug, Default)]
pub(in crate::machine) struct Results {
    /// The recent results, the oldest first.
    recent: VecDeque<AttemptResult>,
    /// The number of failures in `recent`.
    recent_failures: usize,
    /// How many of the results in the baseline are passes.
    baseline_passes: u32,
    baseline_total: u32,
}

impl Results {
    pub(in crate::machine) fn note_pass(&mut self) {
        self.add(AttemptResult::Passed);
    }

    pub(in crate::machine) fn note_failure(&mut self, mut failure: Failure) {
        // One broken task counts once, however often it is retried.
        if self.failures().any(|known| known.spec.seq == failure.spec.seq) {
            return;
        }
        if failure.result.as_ref().is_some_and(|json| json.len() > MAX_JSON_BYTES) {
            failure.result = None;
        }
        self.recent_failures += 1;
        self.add(AttemptResult::Failed(failure));
    }

    /// Adds a result to the recent ones, and moves the oldest into the baseline if there are too many.
    fn add(&mut self, result: AttemptResult) {
        self.recent.push_back(result);
        if self.recent.len() > RECENT {
            self.move_oldest_to_baseline();
        }
    }

    fn move_oldest_to_baseline(&mut self) {
        let Some(oldest) = self.recent.pop_front() else { return };
        match oldest {
            AttemptResult::Passed => {
                self.baseline_passes += 1;
                self.baseline_total += 1;
            }
            AttemptResult::Failed(_) => {
                self.recent_failures -= 1;
                // During a wave, the failure is left out. See the module's invariant.
                if !self.has_enough_failures_for_wave() {
                    self.baseline_total += 1;
                }
            }
        }

        if self.baseline_total == MAX_BASELINE_TOTAL {
            self.baseline_passes /= 2;
            self.baseline_total /= 2;
        }
    }

    fn has_enough_failures_for_wave(&self) -> bool {
        self.recent_failures >= MIN_FAILED
    }

    /// The recent failures, the oldest first.
    fn failures(&self) -> impl DoubleEndedIterator<Item = &Failure> {
        self.recent.iter().filter_map(AttemptResult::failure)
    }
}

impl Machine {
    /// The failures among the last results, the newest first.
    pub fn recent_failures(&self) -> Vec<Failure> {
        self.past.results.failures().rev().cloned().collect()
    }

    /// Describes the current wave of failures, if there is one and it affects many workers.
    pub(super) fn failing_tasks(&self, now_ms: u64) -> Option<FailingTasks> {
        let results = &self.past.results;
        let last_failure = results.failures().next_back()?;
        let is_stale = last_failure.ended_ms + STALE_MS < now_ms;
        if is_stale || !results.has_enough_failures_for_wave() {
            return None;
        }

        // The failures are news only if tasks normally pass.
        if results.baseline_passes < MIN_BASELINE_PASSES {
            return None;
        }
        let baseline_pass_percent = results.baseline_passes * 100 / results.baseline_total;
        if baseline_pass_percent < MIN_BASELINE_PASS_PERCENT {
            return None;
        }

        // One bad worker that fails fast can cause most of the recent results by itself. So the failures must be spread
        // over many workers, or over more than half of the workers that would take these tasks.
        let failed_on = BTreeSet::from_iter(results.failures().map(|failure| &failure.worker_id));
        let is_widespread = failed_on.len() >= WIDESPREAD_WORKERS
            || failed_on.len() * 2 > self.count_workers_for_failed_tasks();
        if !is_widespread {
            return None;
        }

        let mut failing = FailingTasks::default();
        failing.tasks = results.recent.len() as u32;
        failing.failed = results.recent_failures as u32;
        failing.workers = failed_on.len() as u32;
        failing.passed_before_percent = baseline_pass_percent;
        Some(failing)
    }

    /// Counts the active and held workers that would take at least one of the tasks that failed recently.
    fn count_workers_for_failed_tasks(&self) -> usize {
        let demands = BTreeSet::from_iter(self.past.results.failures().map(|failure| &failure.spec.demand));
        let pool = self.workers.values().filter(|worker| {
            matches!(worker.standing, WorkerStatus::Active | WorkerStatus::Held)
                && demands.iter().any(|demand| worker.spec.would_take(demand))
        });
        pool.count()
    }
}
