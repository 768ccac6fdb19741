//! The outcomes of the latest test runs. A *part* is all that one worker did for one run.

use super::grounds::are_equal;
use super::rule::Pace;
use super::symptoms::shape_of;
use super::{Attempt, Batch, Origin, hash_of};
use crate::command::WorkerSpec;
use api::outcome::Outcome;
use api::run::{TestOutcome, TestResult};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The oldest runs are forgotten beyond this number, or beyond this estimate of their memory.
const MAX_RUNS: usize = 200;
const MAX_BYTES: usize = 32 << 20;
/// A run of this size records no further tests, so that several runs always fit.
const MAX_RUN_BYTES: usize = MAX_BYTES / 5;
const PASS_BYTES: usize = 48;
const FAILURE_BYTES: usize = 96;
const PART_BYTES: usize = 1_024;
/// The most failed tests, and the most skipped ones, that are remembered for one worker in one run.
pub const MAX_FAILURES_OF_PART: usize = 64;
/// The most skipped tests of one batch that are looked up in earlier runs.
pub const MAX_SKIPS_OF_BATCH: usize = 1_024;
const MAX_TEST_CHARS: usize = 160;
/// A run has ended once it is not running, and has had no outcome for this long.
const QUIET_MS: u64 = 5_000;
/// How many earlier runs are searched for a test's usual duration.
const TIMED_RUNS: usize = 3;
/// How many green runs say how long a run usually takes.
const USUAL_RUNS: usize = 9;
/// A run that is cancelled after this many times its usual time, and this much later, was waited for in vain.
const IN_VAIN_FACTOR: u64 = 2;
const IN_VAIN_MS: u64 = 10_000;

/// A hash of a test's name.
pub(super) type TestId = u64;

pub(super) fn test_id(name: &str) -> TestId {
    xxhash_rust::xxh3::xxh3_64(name.as_bytes())
}

/// A test's name without its parameters. They may be secret, and the name may reach a pager.
pub(super) fn shown_name(name: &str) -> String {
    api::name::one_line(name.split('[').next().unwrap_or_default(), MAX_TEST_CHARS)
}

/// What the state machine knows of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunProgress {
    /// The run is running, or a worker may still accept it.
    Open,
    /// The client has not started the run, although no worker's answer is outstanding.
    NotStarted,
    Passed,
    Failed,
    /// The run has finished, and some of its tests have no result.
    Incomplete,
    Cancelled {
        /// Until when its client waited for it.
        given_up_ms: u64,
    },
}

/// How many runs have ended. A run that its user gave up within its usual time is not counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RunTotals {
    pub with_verdict: u64,
    pub without_verdict: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Green,
    Red,
    NoVerdict,
    /// The user gave up, for no reason that shows in the outcomes.
    Abandoned,
}

pub(super) struct Pass {
    pub(super) worker: Arc<WorkerSpec>,
    pub(super) took_ms: u32,
    pub(super) is_rerun: bool,
}

/// A test that failed, or that was skipped although it used to pass. A skip's `error` is its reason.
pub(super) struct Failure {
    pub(super) test: TestId,
    pub(super) name: String,
    pub(super) error: String,
    /// A hash of the error's [`shape_of`].
    pub(super) shape: u64,
    pub(super) is_rerun: bool,
}

impl Failure {
    fn of(result: &TestResult, is_rerun: bool) -> Failure {
        let error = result.message.clone().unwrap_or_default();
        let shape = hash_of(shape_of(&error));
        Failure { test: test_id(&result.test), name: shown_name(&result.test), error, shape, is_rerun }
    }

    fn bytes(&self) -> usize {
        FAILURE_BYTES + self.name.len() + self.error.len()
    }
}

/// An attempt that gave no result.
pub(super) struct Trouble {
    pub(super) outcome: Outcome,
    pub(super) error: Option<String>,
}

pub(super) struct Part {
    pub(super) worker: Arc<WorkerSpec>,
    pub(super) failures: Vec<Failure>,
    skips: Vec<Failure>,
    first_trouble: Option<Trouble>,
    pub(super) has_results: bool,
    is_ready: bool,
    /// The time of its attempts, and the number and the usual time of the tests in them.
    pub(super) took_ms: u64,
    pub(super) timed_tests: u64,
    pub(super) usual_ms: u64,
    pub(super) ended_ms: u64,
    /// When its last attempt ended that did not pass.
    pub(super) last_bad_ms: u64,
}

impl Part {
    /// Its tests with this outcome, which is `Failed` or `Skipped`.
    pub(super) fn tests_with(&self, outcome: Outcome) -> &[Failure] {
        if outcome == Outcome::Skipped { &self.skips } else { &self.failures }
    }

    /// Why the worker gave the run no result at all.
    pub(super) fn trouble(&self) -> Option<&Trouble> {
        if self.has_results { None } else { self.first_trouble.as_ref() }
    }

    pub(super) fn is_useful(&self) -> bool {
        self.has_results || (self.is_ready && self.first_trouble.is_none())
    }
}

#[derive(Default)]
pub(super) struct Run {
    pub(super) id: String,
    pub(super) origin: Origin,
    /// By worker id.
    pub(super) parts: BTreeMap<String, Part>,
    pub(super) passes: BTreeMap<TestId, Pass>,
    pub(super) end: Option<End>,
    /// Set if it has no verdict because it was cancelled far beyond its usual time.
    pub(super) waited_in_vain: Option<Pace>,
    /// A run can resume after its end, but counts only once.
    is_counted: bool,
    began_ms: u64,
    pub(super) last_ms: u64,
    bytes: usize,
}

impl Run {
    pub(super) fn has_project_of(&self, other: &Origin) -> bool {
        match (&self.origin.project, &other.project) {
            (Some(own), Some(other)) => own == other,
            _ => self.origin.folder == other.folder,
        }
    }

    pub(super) fn has_client_of(&self, other: &Origin) -> bool {
        match (&self.origin.user, &other.user) {
            (Some(own), Some(user)) if own != user => false,
            _ => self.origin.folder == other.folder,
        }
    }

    pub(super) fn has_inputs_of(&self, other: &Origin) -> bool {
        other.inputs.is_some() && self.origin.inputs == other.inputs && self.has_client_of(other)
    }

    /// The failures of the tests that passed in no rerun.
    pub(super) fn lasting_failures(&self) -> impl Iterator<Item = &Failure> {
        let failures = self.parts.values().flat_map(|part| &part.failures);
        failures.filter(|failure| !self.passes.contains_key(&failure.test))
    }

    fn add(&mut self, attempt: &Attempt, batch: &Batch, usual_ms: u64) {
        self.end = None;
        self.began_ms = self.began_ms.min(attempt.submitted_ms);
        self.last_ms = attempt.ended_ms;

        // The run's files may still change while its workers get ready, so its first tests have the last word.
        let has_results = self.parts.values().any(|part| part.has_results);
        if !has_results && (batch.origin.project.is_some() || self.origin.project.is_none()) {
            self.origin = batch.origin.clone();
        }

        let never_reached_worker = attempt.outcome == Outcome::Other && attempt.took_ms == 0;
        if never_reached_worker {
            return;
        }

        let part = self.parts.entry(attempt.worker.worker_id.clone()).or_insert_with(|| {
            self.bytes += PART_BYTES;
            Part {
                worker: Arc::clone(&attempt.worker),
                failures: Vec::new(),
                skips: Vec::new(),
                first_trouble: None,
                has_results: false,
                is_ready: false,
                took_ms: 0,
                timed_tests: 0,
                usual_ms: 0,
                ended_ms: 0,
                last_bad_ms: 0,
            }
        });
        part.worker = Arc::clone(&attempt.worker);
        part.ended_ms = attempt.ended_ms;
        part.has_results |= !batch.results.is_empty();
        if !matches!(attempt.outcome, Outcome::Passed | Outcome::Other) {
            part.last_bad_ms = attempt.ended_ms;
        }

        // A rerun repeats more tests than it reports, so its time compares with nothing.
        if !batch.is_rerun {
            part.took_ms += attempt.took_ms;
            part.timed_tests += batch.results.len() as u64;
            part.usual_ms += usual_ms;
        }

        match attempt.outcome {
            Outcome::Passed | Outcome::Failed => part.is_ready = true,
            Outcome::Other => {}
            outcome => {
                part.first_trouble.get_or_insert_with(|| Trouble { outcome, error: attempt.error.clone() });
            }
        }
        for result in &batch.results {
            self.add_result(result, &attempt.worker, batch.is_rerun);
        }
    }

    fn add_result(&mut self, result: &TestResult, worker: &Arc<WorkerSpec>, is_rerun: bool) {
        if self.bytes >= MAX_RUN_BYTES {
            return;
        }
        let test = test_id(&result.test);

        if result.outcome == TestOutcome::Passed {
            self.bytes += PASS_BYTES;
            self.passes.insert(test, Pass { worker: Arc::clone(worker), took_ms: took_ms(result), is_rerun });
        } else if result.outcome.is_bad()
            && let Some(part) = self.parts.get_mut(&worker.worker_id)
            && part.failures.len() < MAX_FAILURES_OF_PART
        {
            let failure = Failure::of(result, is_rerun);
            self.bytes += failure.bytes();
            part.failures.push(failure);
        }
    }

    /// Adds the skipped tests that passed in an `earlier` run with the same options, on this worker or one like it.
    /// So a test for another platform, or one that needs a flag, counts against nobody.
    fn add_new_skips(&mut self, worker: &WorkerSpec, batch: &Batch, earlier: &[Run]) {
        let Some(part) = self.parts.get_mut(&worker.worker_id) else { return };
        let origin = &batch.origin;
        let like_runs =
            earlier.iter().filter(|run| run.origin.options == origin.options && run.has_project_of(origin));

        let used_to_pass = |result: &&TestResult| {
            let test = test_id(&result.test);
            let mut passes = like_runs.clone().filter_map(|run| run.passes.get(&test));
            passes.any(|pass| pass.worker.worker_id == worker.worker_id || are_equal(&pass.worker, worker))
        };
        let skipped = batch.results.iter().filter(|result| result.outcome == TestOutcome::Skipped);

        for result in skipped.take(MAX_SKIPS_OF_BATCH).filter(used_to_pass) {
            if part.skips.len() >= MAX_FAILURES_OF_PART || self.bytes >= MAX_RUN_BYTES {
                return;
            }
            let skip = Failure::of(result, batch.is_rerun);
            self.bytes += skip.bytes();
            part.skips.push(skip);
        }
    }

    fn end_for(&self, progress: RunProgress) -> Option<End> {
        let has_trouble = self.parts.values().any(|part| part.first_trouble.is_some());
        let has_results = self.parts.values().any(|part| part.has_results);
        let is_served = self.parts.values().any(Part::is_useful);

        Some(match progress {
            RunProgress::Open => return None,
            RunProgress::Passed => End::Green,
            RunProgress::Failed if has_results || !has_trouble => End::Red,
            RunProgress::Failed | RunProgress::Incomplete if has_trouble => End::NoVerdict,
            _ if has_trouble && !is_served => End::NoVerdict,
            _ => End::Abandoned,
        })
    }

    /// How long an abandoned run was waited for, if that is far beyond the time of the `earlier` runs like it.
    fn wait_in_vain(&self, progress: RunProgress, earlier: &[Run]) -> Option<Pace> {
        let given_up_ms = match progress {
            RunProgress::Cancelled { given_up_ms } => given_up_ms,
            _ => self.last_ms,
        };
        let took_ms = given_up_ms.saturating_sub(self.began_ms);
        let usual_ms = self.usual_ms(earlier)?;

        let is_far_beyond = took_ms >= (IN_VAIN_FACTOR * usual_ms).max(usual_ms + IN_VAIN_MS);
        is_far_beyond.then_some(Pace { took_ms, usual_ms })
    }

    /// The median time of the latest green runs with the same options. Options may name a job, so without
    /// such a run, the longest one counts that has the same starter and pool.
    fn usual_ms(&self, earlier: &[Run]) -> Option<u64> {
        let is_green_of_project =
            |run: &&Run| run.end == Some(End::Green) && run.has_project_of(&self.origin);
        let green = earlier.iter().rev().filter(is_green_of_project);
        let took_ms = |run: &Run| run.last_ms.saturating_sub(run.began_ms);

        let alike = green.clone().filter(|run| run.origin.options == self.origin.options);
        let mut times_ms = Vec::from_iter(alike.take(USUAL_RUNS).map(took_ms));
        times_ms.sort_unstable();

        let median_ms = times_ms.get(times_ms.len() / 2).copied();
        let is_similar = |run: &&Run| {
            run.origin.provenance.starter == self.origin.provenance.starter
                && run.origin.pool == self.origin.pool
        };
        median_ms.or_else(|| green.filter(is_similar).map(took_ms).max())
    }
}

fn took_ms(result: &TestResult) -> u32 {
    (result.seconds * 1e3) as u32
}

/// The latest runs, in the order of their first outcomes.
#[derive(Default)]
pub(super) struct Runs(Vec<Run>);

impl Runs {
    pub(super) fn all(&self) -> &[Run] {
        &self.0
    }

    pub(super) fn record(&mut self, attempt: &Attempt, batch: &Batch) {
        let index = self.0.iter().rposition(|run| run.id == batch.run_id).unwrap_or(self.0.len());
        if index == self.0.len() {
            self.0.push(Run { id: batch.run_id.clone(), began_ms: attempt.submitted_ms, ..Run::default() });
        }

        // A new test is taken to have had its usual time.
        let of_project = self.0[..index].iter().rev().filter(|run| run.has_project_of(&batch.origin));
        let timed_runs = Vec::from_iter(of_project.take(TIMED_RUNS));
        let usual_ms = |result: &TestResult| {
            let test = test_id(&result.test);
            let earlier_ms = timed_runs.iter().filter_map(|run| Some(run.passes.get(&test)?.took_ms));
            u64::from(earlier_ms.min().unwrap_or(took_ms(result)))
        };
        let usual_ms = batch.results.iter().map(usual_ms).sum();

        let (earlier, later) = self.0.split_at_mut(index);
        let run = &mut later[0];
        run.add(attempt, batch, usual_ms);
        run.add_new_skips(&attempt.worker, batch, earlier);

        while self.0.len() > MAX_RUNS || self.0.iter().map(|run| run.bytes).sum::<usize>() > MAX_BYTES {
            let oldest_ended = self.0.iter().position(|run| run.end.is_some());
            self.0.remove(oldest_ended.unwrap_or(0));
        }
    }

    /// How long a test with this name took when it last passed.
    pub(super) fn last_duration_ms(&self, name: &str) -> Option<u64> {
        let test = test_id(name);
        self.0.iter().rev().find_map(|run| Some(u64::from(run.passes.get(&test)?.took_ms)))
    }

    pub(super) fn settle(&mut self, now_ms: u64, progress_of: impl Fn(&str) -> RunProgress) -> RunTotals {
        let mut totals = RunTotals::default();
        for index in 0..self.0.len() {
            let (earlier, later) = self.0.split_at_mut(index);
            let run = &mut later[0];
            if run.end.is_some() || now_ms < run.last_ms + QUIET_MS {
                continue;
            }

            let progress = progress_of(&run.id);
            run.end = run.end_for(progress);
            if run.end == Some(End::Abandoned) {
                run.waited_in_vain = run.wait_in_vain(progress, earlier);
                run.end = Some(if run.waited_in_vain.is_some() { End::NoVerdict } else { End::Abandoned });
            }

            let total = match run.end {
                Some(End::Green | End::Red) => &mut totals.with_verdict,
                Some(End::NoVerdict) => &mut totals.without_verdict,
                Some(End::Abandoned) | None => continue,
            };
            if !run.is_counted {
                run.is_counted = true;
                *total += 1;
            }
        }
        totals
    }
}
