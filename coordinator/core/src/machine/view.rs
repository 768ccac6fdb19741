//! Read-only queries on the state machine: records, lists, counts, leases, and the queue as the scheduler sees it.
//!
//! A task's `seq`, also called its number, is its position in the order of submission. A *checkpoint* is the machine's
//! checksum at one log index, by which nodes compare their states.

use super::checksum::{Checkpoint, hex};
use super::effect::Effect;
use super::named_leases::LeaseView;
use super::queue::ReadyClass;
use super::run::Run;
use super::tasks::{Task, raw_json, seconds};
use super::workers::{Worker, WorkerStatus, WorkerView};
use super::{Cut, CutTasks, Limits, Machine, wall};
use api::cluster::{CheckpointRecord, Maintenance, StateChecksum};
use api::task::{PAGE_MAX, TaskPage, TaskRecord, TaskState};
use api::worker::{LeasedTask, WorkerRecord, WorkerState};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The most throttled workers that a status report lists.
const MAX_LISTED_THROTTLED: usize = 20;

/// Which tasks a list shows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskFilter {
    /// Only tasks in this state. `Running` includes assigned tasks, whose processes may already run before their
    /// workers report it.
    pub state: Option<TaskState>,
    /// Only tasks whose id begins with this.
    pub id_prefix: Option<String>,
    /// Only tasks of this type.
    pub kind: Option<String>,
    /// Only tasks that this worker has, or had last.
    pub worker: Option<String>,
    /// Only tasks that follow the task with this number. It is the `next` of the previous page.
    pub after: Option<u64>,
    /// The last submitted one first.
    pub newest_first: bool,
    /// Only tasks of this run.
    pub run: Option<u64>,
    /// The page size, between 1 and [`PAGE_MAX`].
    pub limit: usize,
}

impl TaskFilter {
    fn matches(&self, task: &Task) -> bool {
        let counts_as_running = self.state == Some(TaskState::Running) && task.state == TaskState::Assigned;
        (counts_as_running || self.state.is_none_or(|state| state == task.state))
            && self.kind.as_ref().is_none_or(|kind| *kind == task.spec.demand.kind)
            && self.id_prefix.as_ref().is_none_or(|prefix| task.spec.id.starts_with(prefix.as_str()))
            && self.run.is_none_or(|run| run == task.spec.run)
            && self
                .worker
                .as_ref()
                .is_none_or(|worker| task.attempts.last().is_some_and(|a| *a.worker_id == **worker))
    }
}

/// The queue as the scheduler sees it.
pub struct Pending<'a> {
    machine: &'a Machine,
}

impl<'a> Pending<'a> {
    /// The queue's classes (tasks with equal requirements) that have a task ready at `now_log_ms`. A class has one
    /// lane per run. Each lane yields (priority, seq), highest priority first, then in order of submission.
    pub fn classes(&self, now_log_ms: u64) -> Vec<ReadyClass<'a>> {
        self.machine.queue.ready(now_log_ms)
    }

    /// The log time at which the task became ready, and so began to wait for a worker.
    pub fn ready_at_ms(&self, seq: u64) -> u64 {
        self.machine.tasks.get(seq).map_or(0, |task| task.ready_at_ms)
    }

    /// Whether a task may run again after its first failure.
    pub(crate) fn has_retry(&self, seq: u64) -> bool {
        self.machine.tasks.get(seq).is_some_and(|task| task.spec.max_retries > 0)
    }

    /// The id of a task.
    pub fn task_id(&self, seq: u64) -> Option<&'a str> {
        self.machine.tasks.get(seq).map(|task| &*task.spec.id)
    }
}

impl Machine {
    /// Index of the last entry that was applied.
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// Term of that entry.
    pub fn applied_term(&self) -> u64 {
        self.applied_term
    }

    pub fn log_ms(&self) -> u64 {
        self.log_ms
    }

    /// The hash chain over the applied log.
    pub fn log_chain(&self) -> u128 {
        self.log_chain
    }

    /// The bounds in force.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The remembered checkpoints, oldest first.
    pub fn checkpoints(&self) -> impl Iterator<Item = &Checkpoint> {
        self.checkpoints.iter()
    }

    /// The checksum and the checkpoints, as `/api/health/state_checksum` shows them.
    pub fn state_checksum(&self) -> StateChecksum {
        StateChecksum {
            checksum: hex(self.checksum()),
            applied_index: self.applied_index,
            term: self.applied_term,
            log_chain: hex(self.log_chain),
            integrity: None,
            checkpoints: self
                .checkpoints
                .iter()
                .map(|c| CheckpointRecord {
                    index: c.index,
                    checksum: hex(c.checksum),
                    log_chain: hex(c.log_chain),
                })
                .collect(),
        }
    }

    /// A task with its attempts and result.
    pub fn task(&self, id: &str) -> Option<TaskRecord> {
        Some(self.tasks.by_id(id)?.record(true))
    }

    /// Who has the task, or had it last.
    pub fn last_worker(&self, id: &str) -> Option<String> {
        Some(self.tasks.by_id(id)?.attempts.last()?.worker_id.to_string())
    }

    /// How many tasks are in memory.
    pub fn tasks_in_memory(&self) -> usize {
        self.tasks.len()
    }

    /// How many tasks have left memory so far.
    pub fn tasks_evicted(&self) -> u64 {
        self.evicted.tasks
    }

    /// Examines a bounded number of further tasks for a page, and returns true when the page is complete. Tasks are
    /// listed in order of submission or the reverse, without attempts and results.
    ///
    /// A page is built in steps because it takes a tenth of a second if few of a million tasks match. Locking the
    /// machine for that long would block every thread that needs it, including those that receive the leader's
    /// messages.
    pub fn continue_page(&self, filter: &TaskFilter, page: &mut PageSoFar) -> bool {
        let rest = page.rest(filter);
        let get = |seq: &u64| self.tasks.get(*seq);
        let named_worker = filter.worker.as_ref().and_then(|id| self.workers.get(id.as_str()));
        match filter.state {
            // These tasks have leases, so the leases serve as the index.
            Some(TaskState::Assigned | TaskState::Running) => {
                let seqs: BTreeSet<u64> = match named_worker {
                    Some(worker) => worker.leases.iter().map(|(_, seq)| *seq).collect(),
                    None => self.leases.values().copied().collect(),
                };
                page.add_matching(seqs.range(rest).filter_map(get), filter)
            }
            Some(state) => page.add_matching(self.tasks.in_state(state).range(rest).filter_map(get), filter),
            None => page.add_matching(self.tasks.within(rest), filter),
        }
    }

    /// Tasks in memory by state; every state is there.
    pub fn task_counts(&self) -> BTreeMap<TaskState, u64> {
        TaskState::ALL.into_iter().map(|s| (s, self.tasks.in_state(s).len() as u64)).collect()
    }

    /// Workers by state; every state is there.
    pub fn worker_counts(&self) -> BTreeMap<WorkerState, u64> {
        let mut counts: BTreeMap<_, _> = WorkerState::ALL.into_iter().map(|s| (s, 0)).collect();
        for worker in self.workers.values() {
            *counts.entry(worker.state()).or_default() += 1;
        }
        counts
    }

    /// The first workers that are throttled, and why.
    pub fn throttled_workers(&self) -> BTreeMap<String, String> {
        let held = self.workers.values().filter(|worker| worker.standing() == WorkerStatus::Held);
        // The status `Held` also covers workers that were taken out of service. Those have a hold.
        let held = held.filter(|worker| self.hold_of(worker.id()).is_none());
        held.take(MAX_LISTED_THROTTLED)
            .map(|worker| (worker.id().to_owned(), worker.not_run.why.clone()))
            .collect()
    }

    /// Returns (slots in use, all slots) of the active workers.
    pub fn slots(&self) -> (u64, u64) {
        let active = self.workers.values().filter(|worker| worker.standing() == WorkerStatus::Active);
        active.fold((0, 0), |(busy, all), worker| {
            (busy + u64::from(worker.running()), all + u64::from(worker.spec.slots.max(worker.running())))
        })
    }

    /// Every worker, by id.
    pub fn workers(&self) -> Vec<WorkerRecord> {
        self.workers.values().map(Worker::record).collect()
    }

    /// Every worker, by id, as a view that shares its spec. This is cheap enough for callers that hold the lock.
    pub fn worker_views(&self) -> Vec<WorkerView> {
        self.workers.values().map(Worker::view).collect()
    }

    pub fn worker(&self, id: &str) -> Option<&Worker> {
        self.workers.get(id)
    }

    pub fn maintenance(&self) -> Maintenance {
        Maintenance {
            enabled: self.maintenance,
            since: self.maintenance_since.map(wall),
            by: self.maintenance_by.clone(),
        }
    }

    /// The live leases of a worker, oldest first.
    pub fn leases_of(&self, worker_id: &str) -> Vec<LeaseView> {
        let Some(worker) = self.workers.get(worker_id) else { return Vec::new() };
        worker.leases.iter().filter_map(|(_, seq)| LeaseView::of(self.tasks.get(*seq)?)).collect()
    }

    /// The live lease of this token.
    pub fn lease(&self, token: u64) -> Option<LeaseView> {
        LeaseView::of(self.tasks.get(*self.leases.get(&token)?)?)
    }

    /// Every live lease, oldest first.
    pub fn all_leases(&self) -> Vec<LeaseView> {
        self.leases.values().filter_map(|seq| LeaseView::of(self.tasks.get(*seq)?)).collect()
    }

    /// The task of a live lease, in the form that is sent to its worker.
    pub fn leased_task(&self, token: u64, lease_expires_at: jiff::Timestamp) -> Option<LeasedTask> {
        let task = self.tasks.get(*self.leases.get(&token)?)?;
        let attempt = task.running_attempt()?;
        Some(LeasedTask {
            task_id: task.spec.id.to_string(),
            kind: task.spec.demand.kind.clone(),
            config: raw_json(&task.spec.config),
            priority: task.spec.priority,
            attempt: attempt.attempt,
            token,
            timeout_seconds: seconds(task.spec.timeout_ms),
            default_timeout: task.spec.default_timeout,
            kill_grace_seconds: seconds(self.limits.kill_grace_ms),
            lease_expires_at,
            traceparent: None,
        })
    }

    /// True while any task waits, be it for a worker or for its retry time.
    pub fn has_pending(&self) -> bool {
        !self.tasks.in_state(TaskState::Pending).is_empty()
    }

    /// The earliest log time at which a task that waits for a retry becomes ready.
    pub fn next_ready_at_ms(&self) -> Option<u64> {
        self.queue.next_ready_at_ms()
    }

    /// The queue as the scheduler sees it.
    pub fn pending(&self) -> Pending<'_> {
        Pending { machine: self }
    }

    /// Returns the effects that fill an empty store with everything that this machine still has in memory.
    ///
    /// Evicted tasks are missing, and so are the results of all but a task's last attempt. They must come from a
    /// peer's store.
    pub fn effects_for_rebuild(&self) -> Vec<Effect> {
        let mut effects = Vec::with_capacity(self.tasks.len() * 2 + self.workers.len());
        effects.extend(self.workers.values().map(worker_effect));
        effects.extend(self.runs.all().map(run_effect));
        self.tasks.all().for_each(|task| push_task_effects(task, &mut effects));
        effects
    }
}

impl Machine {
    /// Compares at most `max` tasks after number `after` with their hashes. If `after` is 0, it also checks the
    /// workers and runs.
    ///
    /// Returns the number of the last task checked (none at the end), how many tasks were checked, and a
    /// description of each altered record.
    pub fn check_records(&self, after: u64, max: usize) -> (Option<u64>, u64, Vec<String>) {
        let mut altered = Vec::new();
        let mut compare = |kind: &str, id: &dyn std::fmt::Display, expected: u128, found: u128| {
            if expected != found {
                altered.push(format!("{kind} `{id}` (expected {expected:032x}, found {found:032x})"));
            }
        };

        if after == 0 {
            self.workers.values().for_each(|w| compare("worker", &w.id(), w.hash, w.compute_hash()));
            self.runs.all().for_each(|run| compare("run", &run.number, run.hash, run.recompute_hash()));
        }

        let mut last = None;
        let mut count = 0;
        for task in self.tasks.after(after).take(max) {
            last = Some(task.spec.seq);
            count += 1;
            compare("task", &task.spec.id, task.hash, task.recompute_hash());
        }
        (last, count, altered)
    }

    /// Returns the facts that decide whether the node can serve. It takes constant time.
    pub fn summary(&self) -> StateSummary {
        StateSummary {
            maintenance: self.maintenance,
            held_back: self.is_held_back(),
            unfinished_tasks: self.tasks.unfinished_len(),
            held_client_data: self.last_seq > 0
                || self.runs.last > 0
                || self.maintenance
                || self.named.keys().any(|name| name != crate::fence::LEASE)
                || self.limits != Limits::default(),
            checkpoint: self.checkpoints.back().copied(),
        }
    }

    /// Returns the current state of at most `max` tasks whose number is above `after`, and the last one's number.
    pub fn tasks_after(&self, after: u64, max: usize) -> (CutTasks, Option<u64>) {
        let tasks: Vec<Task> = self.tasks.after(after).take(max).cloned().collect();
        let last = tasks.last().map(|task| task.spec.seq);
        (CutTasks(tasks), last)
    }

    /// The number of the newest task. Tasks are numbered from 1, without gaps.
    pub fn last_seq(&self) -> u64 {
        self.last_seq
    }

    /// The numbers from `first` to `last` whose tasks are in memory.
    pub fn seqs_between(&self, first: u64, last: u64) -> Vec<u64> {
        let seqs = self.tasks.after(first.saturating_sub(1)).map(|task| task.spec.seq);
        seqs.take_while(|seq| *seq <= last).collect()
    }

    /// Returns the epoch of a named lease, even an expired one, and the last fencing token that was issued.
    pub fn lease_epoch(&self, name: &str) -> (Option<u64>, u64) {
        (self.named.get(name).map(|lease| lease.epoch), self.last_token)
    }
}

impl CutTasks {
    /// Adds the effects that write these tasks to a store, as [`Machine::effects_for_rebuild`] does.
    pub fn effects(&self, effects: &mut Vec<Effect>) {
        self.0.iter().for_each(|task| push_task_effects(task, effects));
    }
}

impl Cut {
    /// The effects that write the workers and runs to a store. [`CutTasks::effects`] covers the tasks.
    pub fn effects(&self) -> Vec<Effect> {
        self.workers.iter().map(worker_effect).chain(self.runs.iter().map(run_effect)).collect()
    }
}

fn run_effect(run: &Run) -> Effect {
    Effect::RunChanged { run: Box::new(run.clone()) }
}

fn worker_effect(worker: &Worker) -> Effect {
    let wall_ms = worker.registered_wall_ms;
    Effect::WorkerChanged { worker: Box::new(worker.clone()), wall_ms }
}

/// Adds the effects that write a task and its ended attempts to a store.
fn push_task_effects(task: &Task, effects: &mut Vec<Effect>) {
    let spec = &task.spec;
    effects.push(Effect::TaskSubmitted { spec: Arc::clone(spec) });
    for attempt in task.attempts.iter().filter(|a| a.outcome.is_some()) {
        effects.push(Effect::AttemptEnded {
            spec: Arc::clone(spec),
            attempt: Box::new(attempt.clone()),
            retried: attempt.led_to == Some(TaskState::Pending),
            run_ms: 0,
            result: None,
        });
    }
    if task.state.is_final()
        && let Some(finished_wall_ms) = task.ended_wall_ms
    {
        effects.push(Effect::TaskFinished {
            spec: Arc::clone(spec),
            state: task.state,
            attempt: task.attempt,
            worker_id: task.attempts.last().map(|a| Arc::clone(&a.worker_id)),
            finished_wall_ms,
            error: task.error().cloned(),
            result: task.result.clone(),
        });
    }
}

/// A page of tasks that is built in steps. Its cursor is the last row's task number, so pages do not shift when
/// tasks are added or evicted.
#[derive(Debug, Default)]
pub struct PageSoFar {
    tasks: Vec<TaskRecord>,
    /// The number of the last row.
    last: u64,
    /// The number of the last task that was examined.
    examined: u64,
    /// Whether another matching task follows the last row.
    more: bool,
}

impl PageSoFar {
    /// The number of tasks examined in one step, which takes about a millisecond.
    const TASKS_PER_STEP: usize = 10_000;

    /// The numbers of the tasks that were not examined yet.
    fn rest(&self, filter: &TaskFilter) -> (Bound<u64>, Bound<u64>) {
        let cursor = if self.examined == 0 { filter.after.unwrap_or(0) } else { self.examined };
        if !filter.newest_first {
            (Bound::Excluded(cursor), Bound::Unbounded)
        } else if cursor == 0 {
            // Tasks are numbered from 1, so this is the start of the first page.
            (Bound::Unbounded, Bound::Unbounded)
        } else {
            (Bound::Unbounded, Bound::Excluded(cursor))
        }
    }

    /// Examines one step's worth of `tasks`, which are in ascending order, and adds those that match the filter.
    /// Returns true when the page is complete.
    fn add_matching<'a>(
        &mut self,
        tasks: impl DoubleEndedIterator<Item = &'a Task>,
        filter: &TaskFilter,
    ) -> bool {
        if filter.newest_first {
            self.add_matching_in_order(tasks.rev(), filter)
        } else {
            self.add_matching_in_order(tasks, filter)
        }
    }

    fn add_matching_in_order<'a>(
        &mut self,
        tasks: impl Iterator<Item = &'a Task>,
        filter: &TaskFilter,
    ) -> bool {
        let limit = filter.limit.clamp(1, PAGE_MAX);
        for (count, task) in tasks.enumerate() {
            if count == PageSoFar::TASKS_PER_STEP {
                return false;
            }
            self.examined = task.spec.seq;
            if !filter.matches(task) {
                continue;
            }
            if self.tasks.len() == limit {
                self.more = true;
                return true;
            }
            self.last = task.spec.seq;
            self.tasks.push(task.record(false));
        }
        true
    }

    /// Returns the page. Call it once [`Machine::continue_page`] has returned true.
    pub fn into_page(self) -> TaskPage {
        TaskPage { tasks: self.tasks, next: self.more.then(|| self.last.to_string()) }
    }
}

/// The part of the state that health checks read without the state machine's lock.
#[derive(Debug, Clone, Copy, Default)]
pub struct StateSummary {
    /// Whether maintenance mode is on.
    pub maintenance: bool,
    /// Whether a restore from a backup turned maintenance mode on.
    pub held_back: bool,
    /// The number of unfinished tasks, which the setting `unfinished_tasks` limits.
    pub unfinished_tasks: u64,
    /// Whether clients have stored anything: the cluster has ever accepted a task or a run, or it has a client's named
    /// lease, a changed setting, or maintenance mode turned on.
    pub held_client_data: bool,
    /// The newest checkpoint.
    pub checkpoint: Option<super::Checkpoint>,
}
