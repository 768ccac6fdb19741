//! Detects that most tasks suddenly fail, by comparing the most recent results with a baseline: the totals of earlier
//! results.
//!
//! Invariant: no failure is added to the baseline while most tasks fail. Otherwise a long outage would come to look
//! normal.

use crate::machine::{Machine, Spec, WorkerStatus};
use api::past::FailingTasks;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The number of results that count as recent.
const RECENT: usize = 30;
/// At least this many of the recent results must be failures for a report.
const MIN_FAILED: usize = 24;
/// For a report, the baseline must have at least this many passes, and at least this pass rate.
const MIN_PASSED_BEFORE: u32 = 20;
const MIN_PASSED_PERCENT: u32 = 60;
/// The totals are halved at this size, so that they follow the last thousand results or so.
const MAX_TOTAL: u32 = 1_000;
/// Failures on this many workers are widespread, however large the fleet.
const WIDESPREAD: usize = 5;
/// Nothing is reported if the last failure is older than this.
const STALE_MS: u64 = 10 * 60_000;
/// A larger result is not kept.
const MAX_RESULT_BYTES: usize = 128 << 10;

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

#[derive(Debug, Default)]
pub(in crate::machine) struct Results {
    /// The recent results, the oldest first. `None` stands for a pass.
    recent: VecDeque<Option<Failure>>,
    /// The number of failures in `recent`.
    recent_failures: usize,
    /// How many of the results in the baseline are passes.
    baseline_passes: u32,
    baseline_total: u32,
}

impl Results {
    pub(in crate::machine) fn note_pass(&mut self) {
        self.add(None);
    }

    pub(in crate::machine) fn note_failure(&mut self, mut failure: Failure) {
        // One broken task counts once, however often it is retried.
        if self.failures().any(|known| known.spec.seq == failure.spec.seq) {
            return;
        }
        failure.result.take_if(|result| result.len() > MAX_RESULT_BYTES);
        self.add(Some(failure));
    }

    /// Adds a result (`None` for a pass) to the recent ones, and moves the oldest into the baseline if there are too
    /// many.
    fn add(&mut self, result: Option<Failure>) {
        self.recent_failures += usize::from(result.is_some());
        self.recent.push_back(result);
        if self.recent.len() <= RECENT {
            return;
        }

        let oldest_failure = self.recent.pop_front().flatten();
        let has_passed = oldest_failure.is_none();
        self.recent_failures -= usize::from(!has_passed);

        // The oldest result moves into the totals, the baseline for how often tasks pass. During a wave of failures,
        // a failure is left out: the wave would otherwise lower the baseline until it looked normal, and the incident
        // would end while tasks still fail.
        if has_passed || self.recent_failures < MIN_FAILED {
            self.baseline_passes += u32::from(has_passed);
            self.baseline_total += 1;
        }

        if self.baseline_total == MAX_TOTAL {
            self.baseline_passes /= 2;
            self.baseline_total /= 2;
        }
    }

    fn failures(&self) -> impl DoubleEndedIterator<Item = &Failure> {
        self.recent.iter().flatten()
    }
}

impl Machine {
    /// The failures among the last results, the newest first.
    pub fn recent_failures(&self) -> Vec<Failure> {
        self.past.results.failures().rev().cloned().collect()
    }

    /// Describes the recent failures, if most tasks fail on many workers although most tasks of the baseline passed.
    pub(super) fn failing_tasks(&self, now_ms: u64) -> Option<FailingTasks> {
        let results = &self.past.results;
        let is_stale = results.failures().next_back()?.ended_ms + STALE_MS < now_ms;
        if is_stale || results.recent_failures < MIN_FAILED || results.baseline_passes < MIN_PASSED_BEFORE {
            return None;
        }
        let passed_before_percent = results.baseline_passes * 100 / results.baseline_total;
        if passed_before_percent < MIN_PASSED_PERCENT {
            return None;
        }

        // Report only failures that are spread over `WIDESPREAD` workers, or over more than half of the workers that
        // could take these tasks. One bad worker that fails fast could otherwise cause most of the recent results by
        // itself.
        let failed_on = BTreeSet::from_iter(results.failures().map(|failure| &failure.worker_id));
        let demands = BTreeSet::from_iter(results.failures().map(|failure| &failure.spec.demand));
        let pool = self.workers.values().filter(|worker| {
            matches!(worker.standing, WorkerStatus::Active | WorkerStatus::Held)
                && demands.iter().any(|demand| worker.spec.would_take(demand))
        });
        if failed_on.len() < WIDESPREAD && failed_on.len() * 2 <= pool.count() {
            return None;
        }

        let mut failing = FailingTasks::default();
        failing.tasks = results.recent.len() as u32;
        failing.failed = results.recent_failures as u32;
        failing.workers = failed_on.len() as u32;
        failing.passed_before_percent = passed_before_percent;
        Some(failing)
    }
}
