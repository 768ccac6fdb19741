//! A team's test runs in simulated time. Each worker is asked to get ready, and a failed test is rerun on another one.

use crate::script;
use api::outcome::{Outcome, Setback};
use api::run::{TESTS, TestOutcome, TestResult};
use coordinator_core::command::{RunSpec, WorkerSpec};
use coordinator_core::machine::Demand;
use coordinator_core::outcomes::{
    Attempt, Batch, Origin, Outcomes, Provenance, RunProgress, RunTotals, RunVerdict, SampledTask, hash_of,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One try of one test.
#[derive(Hash)]
pub struct Try<'a> {
    pub worker: &'a str,
    pub run: u64,
    pub test: u64,
    pub is_rerun: bool,
}

#[derive(Default)]
pub struct Team {
    pub outcomes: Outcomes,
    pub workers: BTreeMap<String, Arc<WorkerSpec>>,
    pub tests: u64,
    pub seed: u64,
    pub pause_ms: u64,
    pub user: &'static str,
    /// The labels of the next runs, as in `starter=ci branch=main`.
    pub labels: String,
    /// The commit of the next runs. Without one, each run tests a commit of its own.
    pub commit: Option<String>,
    /// The name of the next runs.
    pub suite: &'static str,
    /// How long a run takes.
    pub run_ms: u64,
    /// The number of tests after which the next runs are cancelled.
    pub cancelled_after: Option<u64>,
    pub verdicts: Vec<RunVerdict>,
    /// Whether each run tests the same files, rather than a new commit.
    pub repeats_files: bool,
    pub passes_variables_by_name: bool,
    pub options: u64,
    /// Whether a test with an error is skipped, rather than failed.
    pub skips: bool,
    pub hash_seed: Option<u32>,
    /// What becomes of the question to each worker that does not get ready.
    pub unready: BTreeMap<&'static str, Outcome>,
    /// How many times as long a worker takes.
    pub slowness: BTreeMap<&'static str, u64>,
    /// How long a worker takes to get ready.
    pub preparation_ms: u64,
    pub ever_at_fault: BTreeSet<String>,
    pub totals: RunTotals,
    pub now_ms: u64,
    run: u64,
    spec: Arc<RunSpec>,
    attempts: u64,
}

impl Team {
    pub fn of(workers: &[&str]) -> Team {
        let mut team = Team { tests: 36, pause_ms: 15_000, user: "ci", ..Team::default() };
        workers.iter().for_each(|line| team.start(line));
        team
    }

    /// Starts or restarts a worker, which is described as in the golden scripts.
    pub fn start(&mut self, line: &str) {
        let mut worker = script::worker(&Vec::from_iter(line.split(' ')));
        worker.instance = Some(self.run.to_string());
        self.workers.insert(worker.worker_id.clone(), Arc::new(worker));
    }

    /// Makes `count` runs. `error_of` says whether a try fails, and how.
    pub fn run(&mut self, count: u64, error_of: impl Fn(&Try) -> Option<String>) {
        for _ in 0..count {
            self.begin_run();
            let progress = self.run_once(&error_of);
            if matches!(progress, RunProgress::Passed | RunProgress::Failed) {
                let is_red = progress == RunProgress::Failed;
                let spec = Arc::clone(&self.spec);
                self.verdicts.push(RunVerdict { number: self.run, spec, is_red, ended_ms: self.now_ms });
            }

            self.now_ms += self.pause_ms;
            let ended = self.outcomes.settle(self.now_ms, |_| progress);
            self.totals.with_verdict += ended.with_verdict;
            self.totals.without_verdict += ended.without_verdict;

            self.judge();
            let faults = self.setbacks().into_iter().filter(|setback| setback.is_fault);
            self.ever_at_fault.extend(faults.map(|fault| format!("{:?} {}", fault.names, fault.evidence)));
        }
    }

    pub fn begin_run(&mut self) {
        self.run += 1;
        self.spec = Arc::new(self.describe_run());
        self.now_ms += self.run_ms;
    }

    pub fn judge(&mut self) {
        self.outcomes.judge(&self.workers.keys().cloned().collect(), &self.verdicts, self.now_ms);
    }

    fn describe_run(&self) -> RunSpec {
        let labels = self.labels.split_whitespace().filter_map(|pair| pair.split_once('='));
        let own_commit = || format!("commit-{}", if self.repeats_files { 0 } else { self.run });
        RunSpec {
            run_id: self.run.to_string(),
            name: self.suite.into(),
            project: Some("shop".into()),
            commit: Some(self.commit.clone().unwrap_or_else(own_commit)),
            started_by: Some(self.user.into()),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            ..RunSpec::default()
        }
    }

    pub fn setbacks(&self) -> Vec<Setback> {
        self.outcomes.setbacks(self.now_ms)
    }

    fn run_once(&mut self, error_of: &impl Fn(&Try) -> Option<String>) -> RunProgress {
        let mut ready = Vec::from_iter(self.workers.keys().cloned());
        for worker in &ready {
            let outcome = self.unready.get(worker.as_str()).copied().unwrap_or(Outcome::Passed);
            self.record(worker, outcome, Batch::default());
        }
        ready.retain(|worker| !self.unready.contains_key(worker.as_str()));
        if ready.is_empty() {
            return RunProgress::NotStarted;
        }

        let mut progress = RunProgress::Passed;
        for test in 0..self.tests {
            if self.cancelled_after == Some(test) {
                return RunProgress::Cancelled { given_up_ms: self.now_ms };
            }

            // Three tests share a batch.
            let draw = hash_of((self.seed, self.run, test / 3)) as usize;
            let first = draw % ready.len();
            let second = (first + 1 + (draw >> 32) % (ready.len() - 1).max(1)) % ready.len();

            let first_try = Try { worker: &ready[first], run: self.run, test, is_rerun: false };
            let rerun = Try { worker: &ready[second], is_rerun: true, ..first_try };
            if !self.passes(&first_try, error_of) && !self.passes(&rerun, error_of) {
                progress = RunProgress::Failed;
            }
        }
        progress
    }

    pub fn passes(&mut self, attempt: &Try, error_of: &impl Fn(&Try) -> Option<String>) -> bool {
        let message = error_of(attempt);
        let outcome = match message {
            None => TestOutcome::Passed,
            Some(_) if self.skips => TestOutcome::Skipped,
            Some(_) => TestOutcome::Failed,
        };
        let has_passed = !outcome.is_bad();
        let result = TestResult {
            test: format!("test_{}", attempt.test),
            outcome,
            seconds: self.slowness.get(attempt.worker).copied().unwrap_or(1) as f64,
            message,
            output: None,
            case: None,
        };

        let batch = Batch { is_rerun: attempt.is_rerun, results: vec![result], ..Batch::default() };
        self.record(attempt.worker, if has_passed { Outcome::Passed } else { Outcome::Failed }, batch);
        has_passed
    }

    pub fn record(&mut self, worker: &str, outcome: Outcome, batch: Batch) {
        let origin = Origin {
            folder: format!("/home/{}/shop", self.user),
            project: Some("shop".into()),
            user: Some(self.user.into()),
            provenance: Provenance::of_run(&self.spec),
            commit: self.spec.commit.clone(),
            pool: 0,
            inputs: Some(if self.repeats_files { 0 } else { self.run }),
            options: self.options,
            has_unseen_inputs: self.passes_variables_by_name,
            hash_seed: self.hash_seed,
            environment: hash_of(self.user),
        };

        // Questions and reruns are meant for particular workers.
        self.attempts += 1;
        let sample = (!batch.results.is_empty() && !batch.is_rerun).then(|| SampledTask {
            seq: self.attempts,
            demand: Arc::new(Demand { kind: TESTS.into(), ..Demand::default() }),
            kind: self.run,
            run: Some(Arc::clone(&self.spec)),
            ..SampledTask::default()
        });

        let tests_ms = batch.results.iter().map(|result| result.seconds as u64 * 1_000).sum();
        let took_ms = if batch.results.is_empty() { self.preparation_ms } else { tests_ms };
        self.outcomes.record(&Attempt {
            submitted_ms: self.now_ms - self.run_ms,
            worker: Arc::clone(&self.workers[worker]),
            outcome,
            error: if outcome == Outcome::NotStarted { Some("No space left".into()) } else { None },
            took_ms,
            ended_ms: self.now_ms,
            sample,
            batch: Some(Batch { run_id: self.run.to_string(), origin, ..batch }),
        });
    }
}
