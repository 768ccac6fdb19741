//! What the leader needs to judge the workers and the queue (see `work_health`): what each worker is doing, and what
//! waits. Two further queries describe a long queue to operators.
//!
//! An [`Ending`] says how one attempt ended. A worker's [`Form`], as in "good form", sums up its recent results. A
//! [`Survey`] is a copy of the workers and the queue's totals that the leader can examine without the machine's lock.
//!
//! A task's *demand* is what it requires of a worker: its type, labels and resources. A worker's *peers* are the other
//! workers. All times are log times.
//!
//! Invariant: a worker's [`Form`] is not replicated. It is in no checksum or snapshot, so it may decide what the leader
//! proposes, and never what `apply` does.

use super::Machine;
use super::queue::Demand;
use super::tasks::Spec;
use super::worker_holds::Trials;
use super::workers::{Worker, WorkerStatus};
use crate::command::{TestTally, WorkerSpec};
use api::run::RunTasks;
use api::task::{AttemptOutcome, TaskState};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most demands for which a survey counts the due tasks.
const MAX_DEMANDS: usize = 200;
/// A run with fewer shell tasks is too small to compare workers within it.
const SMALLEST_COMPARED_RUN: u32 = 10;
/// After this many failures in a row, a worker *yields* to its peers: it becomes the scheduler's last choice.
const FAILURES_BEFORE_YIELDING: u32 = 5;
/// The worker yields until this many further attempts have ended in the cluster.
const YIELD_FOR_ENDINGS: u64 = 16;
/// How many of the newest waiting tasks [`Machine::largest_waiting_group`] examines.
const GROUPED_TASKS: usize = 500;
/// Two configs count as similar if they begin with the same letters. At most this many letters are compared, and only
/// within this many bytes.
const COMPARED_CONFIG_LETTERS: usize = 48;
const COMPARED_CONFIG_BYTES: usize = 128;

/// What the end of an attempt says about its worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Grade {
    Passed,
    Failed,
    TimedOut,
    /// The worker was lost or restarted while it ran the task.
    Lost,
}

impl Grade {
    /// Grades an attempt. Returns `None` if the attempt says nothing about the worker.
    ///
    /// `tests` is given for a batch of tests. `is_overdue` says that the attempt has reached its time limit. A worker
    /// reports such an attempt as failed, but it is graded as a timeout.
    pub(super) fn of(outcome: AttemptOutcome, tests: Option<TestTally>, is_overdue: bool) -> Option<Grade> {
        match outcome {
            AttemptOutcome::Completed => match tests {
                Some(tests) => Grade::of_tests(tests),
                None => Some(Grade::Passed),
            },
            AttemptOutcome::Failed if is_overdue => Some(Grade::TimedOut),
            AttemptOutcome::Failed => Some(Grade::Failed),
            AttemptOutcome::TimedOut => Some(Grade::TimedOut),
            AttemptOutcome::LeaseExpired => Some(Grade::Lost),
            AttemptOutcome::Cancelled | AttemptOutcome::HandedBack | AttemptOutcome::NotRun => None,
        }
    }

    /// Grades a completed batch by its tests. Returns `None` if, for example, all of them were skipped.
    fn of_tests(tests: TestTally) -> Option<Grade> {
        if tests.failed > 0 || tests.errors > 0 {
            Some(Grade::Failed)
        } else if tests.passed > 0 {
            Some(Grade::Passed)
        } else {
            None
        }
    }
}

/// The end of one attempt, in log time.
#[derive(Debug, Clone)]
pub(crate) struct Ending {
    pub(crate) worker_id: Arc<str>,
    /// The task's number.
    pub(crate) seq: u64,
    pub(crate) grade: Grade,
    pub(crate) assigned_ms: u64,
    pub(crate) ended_ms: u64,
}

/// How a worker has done lately, as far as this process has seen.
#[derive(Debug, Clone, Default)]
pub(crate) struct Form {
    failures_in_a_row: u32,
    /// How many attempts had ended in the cluster at this worker's last ending.
    last_ending: u64,
    pub(crate) last_ended_ms: u64,
    /// When the worker's last hold ended, or 0 if none has. Its earlier failures no longer count.
    pub(crate) released_ms: u64,
    /// When the worker's id was first registered, or 0 if the worker was loaded from a snapshot.
    pub(crate) joined_ms: u64,
    /// The worker's spec before its labels, resources or types last changed.
    pub(crate) former: Option<Arc<WorkerSpec>>,
    pub(crate) projects: super::recent_projects::RecentProjects,
}

/// Identifies the tasks whose results can be compared. It is a hash of their demand and their run.
pub type TaskKind = u64;

pub(crate) struct RunningAttempt {
    pub(crate) task: Arc<Spec>,
    pub(crate) kind: TaskKind,
    pub(crate) assigned_ms: u64,
}

/// One worker at the time of a survey.
pub(crate) struct SurveyedWorker {
    pub(crate) spec: Arc<WorkerSpec>,
    pub(crate) standing: WorkerStatus,
    /// When the worker last registered or changed its status.
    pub(crate) changed_ms: u64,
    pub(crate) form: Form,
    /// The progress of the worker's automatic hold, if it has one.
    pub(crate) trials: Option<Trials>,
    /// The number of its running attempts.
    pub(crate) running: u32,
    /// Whether the worker has no free slot.
    pub(crate) is_full: bool,
    pub(crate) oldest: Option<RunningAttempt>,
    pub(crate) newest: Option<RunningAttempt>,
    /// When it last reported progress in preparing a project's files; 0 if it never has.
    pub(crate) preparing_ms: u64,
}

impl SurveyedWorker {
    pub(crate) fn is_active(&self) -> bool {
        self.standing == WorkerStatus::Active
    }

    /// When it last started or finished a task, or made progress in preparing one. None if it is idle.
    pub(crate) fn last_activity_ms(&self) -> Option<u64> {
        let started_ms = self.newest.as_ref()?.assigned_ms;
        Some(started_ms.max(self.form.last_ended_ms).max(self.preparing_ms))
    }
}

/// Workers and queue at one moment.
pub struct Survey {
    pub(crate) now_ms: u64,
    pub(crate) workers: BTreeMap<Arc<str>, SurveyedWorker>,
    /// The tasks that could be assigned now, by demand.
    pub(crate) due: BTreeMap<Arc<Demand>, u64>,
    pub(crate) waits_since_ms: Option<u64>,
    /// The demand of the task that was submitted last, if it waits.
    pub(crate) newest_demand: Option<Arc<Demand>>,
    /// Whether an operator has turned automatic holds off.
    pub(crate) automatic_off: bool,
}

impl Survey {
    /// Whether the machine still has a record of this worker.
    pub fn has_worker(&self, worker_id: &str) -> bool {
        self.workers.contains_key(worker_id)
    }

    /// Records that a worker made progress in preparing a project's files at log time `at_ms`. Only the leader
    /// knows this, from the worker's heartbeats.
    pub fn note_preparing(&mut self, worker_id: &str, at_ms: u64) {
        if let Some(worker) = self.workers.get_mut(worker_id) {
            worker.preparing_ms = at_ms;
        }
    }
}

/// What similar waiting tasks have in common. See [`Machine::likeness_of`].
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Likeness {
    run: u64,
    config_letters: Vec<u8>,
}

/// Waiting tasks that have the same [`Likeness`].
struct WaitingGroup<'a> {
    count: usize,
    example: &'a Spec,
}

impl Machine {
    pub(super) fn record_ending(&mut self, ending: &Ending) {
        self.endings += 1;
        if let Some(Worker { form, .. }) = self.workers.get_mut(&ending.worker_id) {
            let has_failed = matches!(ending.grade, Grade::Failed | Grade::TimedOut);
            form.failures_in_a_row = if has_failed { form.failures_in_a_row.saturating_add(1) } else { 0 };
            form.last_ending = self.endings;
            form.last_ended_ms = ending.ended_ms;
        }
    }

    /// Notes that a worker's hold has ended, so that it starts afresh.
    pub(super) fn record_release(&mut self, worker_id: &str, log_ms: u64) {
        if let Some(Worker { form, .. }) = self.workers.get_mut(worker_id) {
            form.failures_in_a_row = 0;
            form.last_ended_ms = log_ms;
            form.released_ms = log_ms;
        }
    }

    /// Whether a worker that keeps failing should let its peers go first. Under a light load it could otherwise get
    /// every task, and there would be nothing to compare it with.
    pub(crate) fn yields_to_peers(&self, worker: &Worker) -> bool {
        worker.form.failures_in_a_row >= FAILURES_BEFORE_YIELDING
            && self.endings < worker.form.last_ending + YIELD_FOR_ENDINGS
    }

    /// Takes a survey at log time `now_ms`.
    pub fn survey(&self, now_ms: u64) -> Survey {
        let newest = self.tasks.get(self.last_seq).filter(|task| task.state == TaskState::Pending);
        Survey {
            now_ms,
            workers: self
                .workers
                .iter()
                .map(|(id, worker)| (Arc::clone(id), self.surveyed(worker)))
                .collect(),
            due: if self.maintenance {
                BTreeMap::new()
            } else {
                self.queue.due_by_demand(now_ms, MAX_DEMANDS)
            },
            waits_since_ms: self.queue.waits_since_ms(now_ms),
            newest_demand: newest.map(|task| Arc::clone(&task.spec.demand)),
            automatic_off: self.holds.automatic_off,
        }
    }

    fn surveyed(&self, worker: &Worker) -> SurveyedWorker {
        let running = |(_, seq): &(u64, u64)| {
            let task = self.tasks.get(*seq)?;
            Some(RunningAttempt {
                task: Arc::clone(&task.spec),
                kind: self.kind_of(&task.spec),
                assigned_ms: task.running_attempt()?.assigned_log_ms,
            })
        };
        SurveyedWorker {
            spec: Arc::clone(&worker.spec),
            standing: worker.standing,
            changed_ms: worker.changed_log_ms,
            form: worker.form.clone(),
            trials: self.holds.trials(&worker.id),
            running: worker.running(),
            is_full: worker.free_slots() == 0,
            oldest: worker.leases.first().and_then(running),
            newest: worker.leases.last().and_then(running),
            // The machine does not know this. The leader fills it in with `Survey::note_preparing`.
            preparing_ms: 0,
        }
    }

    pub(super) fn kind_of(&self, spec: &Spec) -> TaskKind {
        crate::outcomes::hash_of((self.run_for_comparison(spec), &spec.demand))
    }

    /// A batch of tests, or a task of a large run, is compared within its run. Any other task is compared by demand
    /// alone, and gets 0.
    fn run_for_comparison(&self, spec: &Spec) -> u64 {
        let is_of_large_run = self.runs.get(spec.run).is_some_and(|run| {
            let RunTasks { waiting, running, completed, failed, cancelled } = run.tasks;
            let all_tasks =
                [waiting, running, completed, failed, cancelled].into_iter().fold(0, u32::saturating_add);
            all_tasks >= SMALLEST_COMPARED_RUN
        });
        if is_of_large_run || spec.is_batch_of_run() { spec.run } else { 0 }
    }

    /// Says who started the runs that have the most waiting tasks.
    pub fn owner_of_backlog(&self) -> Option<String> {
        // For each owner: (waiting tasks, runs).
        let mut owners: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for run in self.runs.all().filter(|run| run.tasks.waiting > 0) {
            if let Some(by) = &run.spec.started_by {
                let (tasks, runs) = owners.entry(by).or_default();
                *tasks += u64::from(run.tasks.waiting);
                *runs += 1;
            }
        }
        let (by, (tasks, runs)) = owners.into_iter().max_by_key(|(_, counts)| *counts)?;
        Some(format!("{tasks} in {runs} run{} started by {by}", if runs == 1 { "" } else { "s" }))
    }

    /// Tasks that are compared within a run are similar if they belong to the same run. Other tasks are similar if
    /// their configs begin with the same letters. Digits are ignored, so `sleep 1` is similar to `sleep 20`.
    fn likeness_of(&self, spec: &Spec) -> Likeness {
        let run = self.run_for_comparison(spec);
        if run != 0 {
            return Likeness { run, config_letters: Vec::new() };
        }
        let letters = spec.config.bytes().take(COMPARED_CONFIG_BYTES).filter(u8::is_ascii_alphabetic);
        Likeness { run, config_letters: letters.take(COMPARED_CONFIG_LETTERS).collect() }
    }

    /// Describes the largest group of similar tasks among the newest waiting ones. It quotes neither a config nor a
    /// run's name, which may hold secrets.
    pub fn largest_waiting_group(&self) -> Option<String> {
        let pending = self.tasks.in_state(TaskState::Pending);

        let mut groups: BTreeMap<Likeness, WaitingGroup<'_>> = BTreeMap::new();
        for task in pending.iter().rev().take(GROUPED_TASKS).filter_map(|seq| self.tasks.get(*seq)) {
            let likeness = self.likeness_of(&task.spec);
            let group = groups.entry(likeness).or_insert(WaitingGroup { count: 0, example: &task.spec });
            group.count += 1;
        }

        let WaitingGroup { count, example } = groups.into_values().max_by_key(|group| group.count)?;
        let mut text = format!(
            "{count} of the newest {} waiting tasks are like task {}",
            pending.len().min(GROUPED_TASKS),
            example.id
        );
        if let Some(run) = self.runs.get(example.run) {
            text += &format!(" of run {}", run.number);
            text.extend(run.spec.started_by.iter().map(|by| format!(", started by {by}")));
        }
        Some(text)
    }
}
