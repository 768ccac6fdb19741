//! A run's record, and the table of the runs in memory. [`super::runs`] describes how runs start and end.
//!
//! A task is *open* until it has ended. A run is *over* once it is finished or cancelled and has no open task. A task's
//! `seq` is its number in the order of submission.

use super::checksum::Canon;
use super::tasks::seconds;
use super::wall;
use crate::command::{RunSpec, Stamp};
use api::run::{NewRun, NotCollected, RunRecord, RunState, RunTasks, TestCounts};
use api::task::TaskState;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A run in memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub(crate) number: u64,
    #[serde(with = "shared_spec")]
    pub(crate) spec: Arc<RunSpec>,
    pub(crate) state: RunState,
    /// Why the run was cancelled.
    pub(crate) reason: Option<String>,
    /// The run's tests, counted by outcome.
    pub(crate) outcomes: TestCounts,
    /// How many tests the workers found in addition to the `spec.tests` that the client listed.
    pub(crate) more_tests: u32,
    /// The run's tasks, counted by state.
    pub(crate) tasks: RunTasks,
    /// Whether the run takes no further tasks, because its client has ended it or a requeued task has resumed it.
    pub(crate) closed: bool,
    /// The run is cancelled once its client has been silent this long. `None` means that the run is *unattended*: it
    /// needs no client.
    pub(crate) grace_ms: Option<u64>,
    /// The last sign of life: from its client or, if it is unattended, from its tasks.
    pub(crate) alive_log_ms: u64,
    pub(crate) alive_wall_ms: i64,
    pub(crate) started_wall_ms: i64,
    /// The log time at which the run was finished or cancelled, or 0 while it is running.
    pub(crate) ended_log_ms: u64,
    pub(crate) ended_wall_ms: Option<i64>,
    /// The cached hash of `spec`.
    #[serde(skip)]
    spec_hash: u128,
    /// The hash of the whole record, which is part of the machine's checksum.
    #[serde(skip)]
    pub(crate) hash: u128,
}

impl Run {
    pub(crate) fn new(number: u64, spec: &RunSpec, at: Stamp) -> Run {
        let mut run = Run {
            number,
            spec: Arc::new(spec.clone()),
            state: RunState::Running,
            reason: None,
            outcomes: TestCounts::default(),
            more_tests: 0,
            tasks: RunTasks::default(),
            closed: false,
            grace_ms: spec.grace_ms,
            alive_log_ms: at.log_ms,
            alive_wall_ms: at.wall_ms,
            started_wall_ms: at.wall_ms,
            ended_log_ms: 0,
            ended_wall_ms: None,
            spec_hash: spec.compute_hash(),
            hash: 0,
        };
        run.hash = run.compute_hash();
        run
    }

    /// Computes the hashes, which are not serialized, after the record was read.
    pub(crate) fn hashed(mut self) -> Run {
        self.spec_hash = self.spec.compute_hash();
        self.hash = self.compute_hash();
        self
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn state(&self) -> RunState {
        self.state
    }

    /// When its state changed last, Unix milliseconds.
    pub fn changed_wall_ms(&self) -> i64 {
        self.ended_wall_ms.unwrap_or(self.started_wall_ms)
    }

    pub(crate) fn note_sign_of_life(&mut self, at: Stamp) {
        self.alive_log_ms = at.log_ms;
        self.alive_wall_ms = at.wall_ms;
    }

    /// The number of tasks that have not ended.
    pub(crate) fn open_tasks(&self) -> u32 {
        self.tasks.waiting.saturating_add(self.tasks.running)
    }

    /// Whether the run has tests, each listed test has an outcome, and no task is open.
    pub(crate) fn is_complete(&self) -> bool {
        let listed_and_ended = self.outcomes.ended().saturating_sub(self.more_tests);
        self.spec.tests > 0 && listed_and_ended >= self.spec.tests && self.open_tasks() == 0
    }

    /// Whether the run is finished or cancelled, and none of its tasks is still open.
    pub(crate) fn is_over(&self) -> bool {
        self.state != RunState::Running && self.open_tasks() == 0
    }

    /// Returns the run as the API shows it. Lists of runs pass `with_origin: false`, which leaves out `spec.origin`.
    pub fn record(&self, with_origin: bool) -> RunRecord {
        let spec = &*self.spec;
        let not_collected = spec
            .not_collected
            .iter()
            .map(|(place, message)| NotCollected { place: place.clone(), message: message.clone() });
        let origin = if with_origin { spec.origin.as_ref() } else { None };

        RunRecord {
            run: self.number,
            spec: NewRun {
                run_id: spec.run_id.clone(),
                name: spec.name.clone(),
                project: spec.project.clone(),
                commit: spec.commit.clone(),
                started_by: spec.started_by.clone(),
                labels: spec.labels.clone(),
                tests: spec.tests,
                not_collected: not_collected.collect(),
                origin: origin.and_then(|text| RawValue::from_string(text.clone()).ok()),
                grace_seconds: spec.grace_ms.map(seconds),
            },
            state: self.state,
            reason: self.reason.clone(),
            outcomes: self.outcomes,
            more_tests: self.more_tests,
            tasks: self.tasks,
            started_at: wall(self.started_wall_ms),
            finished_at: self.ended_wall_ms.map(wall),
        }
    }

    /// Computes the hash from scratch, without the cached hash of the spec.
    pub(crate) fn recompute_hash(&self) -> u128 {
        self.hash_with(self.spec.compute_hash())
    }

    fn compute_hash(&self) -> u128 {
        self.hash_with(self.spec_hash)
    }

    fn hash_with(&self, spec_hash: u128) -> u128 {
        let TestCounts { passed, failed, errors, skipped, flaky } = self.outcomes;
        let tasks = &self.tasks;
        let mut canon = Canon::new(10);
        canon.u64(self.number).u128(spec_hash).u8(match self.state {
            RunState::Running => 0,
            RunState::Finished => 1,
            RunState::Cancelled => 2,
        });
        canon.maybe_text(self.reason.as_deref()).u8(u8::from(self.closed));
        for count in [passed, failed, errors, skipped, flaky, tasks.waiting, tasks.running, tasks.completed] {
            canon.u64(u64::from(count));
        }
        canon.u64(u64::from(tasks.failed)).u64(u64::from(tasks.cancelled)).u64(u64::from(self.more_tests));
        canon.u8(u8::from(self.grace_ms.is_some())).u64(self.grace_ms.unwrap_or(0));
        canon.u64(self.alive_log_ms).i64(self.alive_wall_ms).i64(self.started_wall_ms);
        canon.u64(self.ended_log_ms).maybe_i64(self.ended_wall_ms).hash()
    }
}

impl RunSpec {
    /// Returns the name of the first field in which `other` differs. `grace_ms` is not compared, because a client may
    /// change it when it starts the same run again.
    pub(super) fn difference(&self, other: &RunSpec) -> Option<&'static str> {
        let differs = [
            ("name", self.name != other.name),
            ("project", self.project != other.project),
            ("commit", self.commit != other.commit),
            ("started_by", self.started_by != other.started_by),
            ("labels", self.labels != other.labels),
            ("tests", self.tests != other.tests),
            ("not_collected", self.not_collected != other.not_collected),
            ("origin", self.origin != other.origin),
        ];
        differs.into_iter().find_map(|(field, differs)| differs.then_some(field))
    }

    fn compute_hash(&self) -> u128 {
        let mut canon = Canon::new(9);
        canon.text(&self.run_id).text(&self.name);
        for text in [&self.project, &self.commit, &self.started_by, &self.origin] {
            canon.maybe_text(text.as_deref());
        }
        canon.texts(&self.labels).u64(u64::from(self.tests)).u64(self.not_collected.len() as u64);
        for (place, message) in &self.not_collected {
            canon.text(place).text(message);
        }
        canon.u8(u8::from(self.grace_ms.is_some())).u64(self.grace_ms.unwrap_or(0)).hash()
    }
}

/// Returns the counter in `tasks` for the tasks in this state.
pub(crate) fn counter_for(tasks: &mut RunTasks, state: TaskState) -> &mut u32 {
    match state {
        TaskState::Pending => &mut tasks.waiting,
        TaskState::Assigned | TaskState::Running => &mut tasks.running,
        TaskState::Completed => &mut tasks.completed,
        TaskState::Failed => &mut tasks.failed,
        TaskState::Cancelled => &mut tasks.cancelled,
    }
}

/// The runs in memory.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    /// The last run number that was given out.
    pub(crate) last: u64,
    pub(crate) by_number: BTreeMap<u64, Run>,
    /// Each run's number, by the `run_id` that its client chose.
    pub(crate) by_id: BTreeMap<String, u64>,
    /// (run number, task `seq`) of the open tasks.
    pub(crate) open: BTreeSet<(u64, u64)>,
    /// (log time of the end, run number) of the runs that are over.
    pub(crate) over: BTreeSet<(u64, u64)>,
    /// How many tasks of all runs are leased to workers.
    pub(crate) running_tasks: u64,
}

impl Runs {
    pub(crate) fn all(&self) -> impl Iterator<Item = &Run> {
        self.by_number.values()
    }

    pub(crate) fn get(&self, run: u64) -> Option<&Run> {
        self.by_number.get(&run)
    }

    pub(crate) fn insert(&mut self, run: Run) {
        self.by_id.insert(run.spec.run_id.clone(), run.number);
        self.running_tasks += u64::from(run.tasks.running);
        if run.is_over() {
            self.over.insert((run.ended_log_ms, run.number));
        }
        self.by_number.insert(run.number, run);
    }

    /// Describes the first run whose counts disagree with its open tasks. Used to validate a snapshot.
    pub(crate) fn inconsistency(&self) -> Option<String> {
        let indexed = |run: &Run| self.open_task_seqs(run.number).count() as u64;
        let counted = |run: &Run| u64::from(run.tasks.waiting) + u64::from(run.tasks.running);
        let wrong = self.all().find(|run| indexed(run) != counted(run));
        wrong.map(|run| format!("run {} has {} open tasks", run.number, indexed(run)))
    }

    pub(crate) fn open_task_seqs(&self, run: u64) -> impl Iterator<Item = u64> {
        self.open.range((run, 0)..=(run, u64::MAX)).map(|(_, seq)| *seq)
    }

    pub(crate) fn unfinished_len(&self) -> u64 {
        (self.by_number.len() - self.over.len()) as u64
    }

    /// Changes a run and updates the indexes. Returns the run's old and new hash.
    pub(crate) fn change(&mut self, number: u64, change: impl FnOnce(&mut Run)) -> Option<(u128, u128)> {
        let run = self.by_number.get_mut(&number)?;
        let old_hash = run.hash;
        let old_running = run.tasks.running;
        if run.is_over() {
            self.over.remove(&(run.ended_log_ms, run.number));
        }

        change(run);
        run.hash = run.compute_hash();

        self.running_tasks =
            (self.running_tasks + u64::from(run.tasks.running)).saturating_sub(u64::from(old_running));
        if run.is_over() {
            self.over.insert((run.ended_log_ms, run.number));
        }
        Some((old_hash, run.hash))
    }

    /// Removes the run that ended first, among those that are over.
    pub(crate) fn remove_first_over(&mut self) -> Option<Run> {
        let (_, number) = self.over.pop_first()?;
        let run = self.by_number.remove(&number)?;
        self.by_id.remove(&run.spec.run_id);
        Some(run)
    }
}

/// Serializes an `Arc<RunSpec>` as a plain `RunSpec`.
mod shared_spec {
    use super::RunSpec;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::sync::Arc;

    pub(super) fn serialize<S: Serializer>(spec: &Arc<RunSpec>, out: S) -> Result<S::Ok, S::Error> {
        (**spec).serialize(out)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Arc<RunSpec>, D::Error> {
        Ok(Arc::new(RunSpec::deserialize(input)?))
    }
}
