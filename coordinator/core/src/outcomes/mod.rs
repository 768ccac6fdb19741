//! Whether work gets a true verdict, where it goes wrong if not, and who suffers.
//!
//! Every attempt at work has an [`Outcome`]. `runs` remembers those of the latest runs, `symptoms` sorts the bad ones by
//! what went wrong, and `rule` decides whether a symptom has become too common in some place. `workers` applies that
//! rule against peers, and `fleet` against the past. None of them knows a cause: a [`Setback`] quotes its error.
//! `verdicts` finds runs that end without one, and `red_projects` those that stay red. `hangs` watches the tests that
//! are still running, `churn` the workers that are lost, and `tasks` the pass rate of shell tasks.
//!
//! Every node does this as it applies the log, so a new leader knows what the old one knew.
//!
//! Invariants:
//! - Harm decides who is told, and needs no proof of blame. Only harm that is known to be private tells nobody (see
//!   `provenance`).
//! - A failed test counts against workers only on evidence that the commit is not to blame (see `grounds`). Holding the
//!   one pool on which a commit fails would turn its runs green.
//! - Nothing here is replicated. It may decide what the leader proposes, and never what `apply` does.

mod churn;
mod fleet;
mod grounds;
mod hangs;
mod provenance;
mod recent;
mod red_projects;
mod rule;
mod runs;
mod symptoms;
mod tasks;
mod verdicts;
mod workers;

pub use hangs::RunningTest;
pub use provenance::{Branch, Provenance, Starter, is_private};
pub use red_projects::RunVerdict;
pub use runs::{MAX_FAILURES_OF_PART, MAX_SKIPS_OF_BATCH, RunProgress, RunTotals};
pub use workers::Suspect;

use crate::command::{RunSpec, WorkerSpec};
use crate::machine::survey::TaskKind;
use crate::machine::{Demand, Survey};
use api::outcome::{Harm, Outcome, RedProject, Setback, WorkerOutcomes};
use api::past::FailingTasks;
use api::run::TestResult;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

/// The most setbacks that are reported.
const MAX_SETBACKS: usize = 8;

/// An attempt that has ended. Its texts are short, and free of secrets.
#[derive(Debug, Clone)]
pub struct Attempt {
    pub worker: Arc<WorkerSpec>,
    pub outcome: Outcome,
    pub error: Option<String>,
    pub submitted_ms: u64,
    pub took_ms: u64,
    pub ended_ms: u64,
    /// Set unless the task was meant for one particular worker.
    pub sample: Option<SampledTask>,
    /// Set if the attempt ran tests, or asked the worker to get ready for them.
    pub batch: Option<Batch>,
}

/// A task that any suitable worker could have got, so that its result can be compared with others.
#[derive(Debug, Clone, Default)]
pub struct SampledTask {
    pub id: Arc<str>,
    pub seq: u64,
    pub demand: Arc<Demand>,
    pub kind: TaskKind,
    pub run: Option<Arc<RunSpec>>,
    /// How the worker says that the task failed, such as with which exit code.
    pub ending: Option<String>,
    /// Whether the task has failed for good with this attempt.
    pub has_failed: bool,
}

/// What an attempt did for a test run.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    pub run_id: String,
    pub origin: Origin,
    pub is_rerun: bool,
    pub results: Vec<TestResult>,
}

/// Where a run comes from, and what it tests. A client up to 0.4.0 names the project, the user and the branch only once a
/// worker has accepted the run.
#[derive(Debug, Clone, Default)]
pub struct Origin {
    /// The client's working directory.
    pub folder: String,
    pub project: Option<String>,
    pub user: Option<String>,
    pub provenance: Provenance,
    pub commit: Option<String>,
    /// A hash of the labels that the run asks of its workers.
    pub pool: u64,
    /// A hash of the run's files, arguments and variables, if the client describes its files.
    pub inputs: Option<u64>,
    /// A hash of the arguments and of the variables' names. Runs that differ in these may skip other tests on purpose.
    pub options: u64,
    /// Whether the run also passes variables by name, whose values no node remembers.
    pub has_unseen_inputs: bool,
    /// Python's hash seed. It is not among the `inputs`, because each run draws its own unless the user sets one.
    pub hash_seed: Option<u32>,
    /// A hash of the runner's program and of the installed packages.
    pub environment: u64,
}

/// One node's memory of outcomes, and its last judgement of them.
#[derive(Default)]
pub struct Outcomes {
    recent: recent::Recent,
    runs: runs::Runs,
    hangs: hangs::Hangs,
    tasks: tasks::Tasks,
    workers: workers::Judge,
    setbacks: Vec<Setback>,
    red_projects: Vec<RedProject>,
}

impl Outcomes {
    pub fn record(&mut self, attempt: &Attempt) {
        self.recent.record(attempt);
        self.workers.record(attempt);
        self.tasks.record(attempt);
        if let Some(batch) = &attempt.batch {
            self.runs.record(attempt, batch);
        }
    }

    /// Replaces the tests that are running now. Only the leader knows them.
    pub fn note_running(&mut self, running: Vec<RunningTest>, now_ms: u64) {
        self.hangs.update(running, &self.runs, now_ms);
    }

    /// Finds the runs that have ended since the last call, and counts them. `progress_of` takes a run's id.
    pub fn settle(&mut self, now_ms: u64, progress_of: impl Fn(&str) -> RunProgress) -> RunTotals {
        self.runs.settle(now_ms, progress_of)
    }

    /// Judges all that has been recorded. `present` has the ids of the workers that are in service or held.
    pub fn judge(&mut self, present: &BTreeSet<String>, verdicts: &[RunVerdict], now_ms: u64) {
        let symptoms = Vec::from_iter(symptoms::collect(&self.runs, now_ms));
        self.workers.compare_across_runs(&symptoms, present);

        // An error is reported once: as the fault of some workers or of all, as a red project's, or as a flaky test's.
        let mut setbacks = Vec::new();
        let mut reported = BTreeSet::new();
        let mut unexplained = Vec::new();
        for symptom in &symptoms {
            let Some(setback) = self.workers.setback(symptom).or_else(|| fleet::everywhere(symptom)) else {
                unexplained.push(symptom);
                continue;
            };
            if tells_somebody(&setback) {
                reported.insert(symptom.key);
            }
            setbacks.push(setback);
        }

        self.red_projects =
            red_projects::find(&self.runs, verdicts, &self.red_projects, &mut reported, now_ms);
        unexplained.retain(|symptom| !reported.contains(&symptom.key));
        setbacks.extend(unexplained.into_iter().filter_map(fleet::flaky));

        setbacks.extend(verdicts::setback(&self.runs, &self.hangs, now_ms));
        setbacks.extend(churn::setback(&self.recent, now_ms));
        setbacks.extend(fleet::slow_everywhere(&self.runs, now_ms));
        self.setbacks = worst_of_each_place(setbacks);
    }

    /// The setbacks, beginning with those that somebody must hear of.
    pub fn setbacks(&self, now_ms: u64) -> Vec<Setback> {
        let mut setbacks = Vec::from_iter(self.hangs.setback(now_ms));
        setbacks.extend_from_slice(&self.setbacks);
        setbacks.sort_by_key(|setback| !tells_somebody(setback));
        setbacks.truncate(MAX_SETBACKS);
        setbacks
    }

    pub fn red_projects(&self) -> &[RedProject] {
        &self.red_projects
    }

    /// After how long without a finished task busy workers count as stuck.
    pub fn overdue_stall_ms(&self) -> u64 {
        self.tasks.overdue_stall_ms()
    }

    /// Set while most tasks fail on most workers. `pool_size` counts the workers that meet one of some demands.
    pub fn failing_tasks(
        &self,
        now_ms: u64,
        pool_size: impl Fn(&BTreeSet<&Demand>) -> usize,
    ) -> Option<FailingTasks> {
        self.tasks.wave(now_ms, pool_size)
    }

    /// The workers of the `survey` that do worse than their peers, by id.
    pub fn suspects(&mut self, survey: &Survey) -> BTreeMap<Arc<str>, Suspect> {
        let evidence =
            workers::Evidence { survey, runs: &self.runs, recent: &self.recent, hangs: &self.hangs };
        self.workers.suspects(evidence)
    }

    /// What the last judgement of runs holds against this worker.
    pub fn suspect(&self, worker_id: &str) -> Option<&Suspect> {
        self.workers.suspect_across_runs(worker_id)
    }

    /// The demands of the worker's latest tasks.
    pub(crate) fn recent_demands(&self, worker_id: &str) -> impl Iterator<Item = Arc<Demand>> {
        self.workers.recent_demands(worker_id).filter_map(Weak::upgrade)
    }

    pub fn by_worker(&self, now_ms: u64) -> WorkerOutcomes {
        self.recent.by_worker(now_ms)
    }

    /// Drops the recent outcomes of the workers that the cluster has forgotten.
    pub fn retain_workers(&mut self, is_known: impl Fn(&str) -> bool) {
        self.recent.retain(&is_known);
        self.workers.retain(&is_known);
    }
}

fn tells_somebody(setback: &Setback) -> bool {
    setback.is_fault || setback.harm != Harm::Limited
}

/// One fault can have several symptoms. Returns the worst setback of each place, with the worst place first.
fn worst_of_each_place(mut setbacks: Vec<Setback>) -> Vec<Setback> {
    setbacks.sort_by_key(|setback| {
        let is_blocking = setback.harm == Harm::Blocking;
        let holds_up_runs = setback.outcome != Outcome::Skipped;
        let extent = (setback.spoiled_runs, setback.names.len());
        Reverse((is_blocking, tells_somebody(setback), holds_up_runs, setback.is_fault, extent))
    });

    let mut worst: Vec<Setback> = Vec::new();
    for setback in setbacks {
        // A proven fault can be graver than a setback that sorts before it.
        let covers = |worse: &Setback| {
            let is_as_grave = worse.is_fault || !setback.is_fault || setback.outcome == Outcome::Skipped;
            is_as_grave
                && worse.scope == setback.scope
                && setback.names.iter().all(|name| worse.names.contains(name))
        };
        if !worst.iter().any(covers) {
            worst.push(setback);
        }
    }
    worst
}

/// A hash that is the same on every node.
pub fn hash_of(value: impl std::hash::Hash) -> u64 {
    let mut hasher = xxhash_rust::xxh3::Xxh3::new();
    value.hash(&mut hasher);
    hasher.digest()
}
