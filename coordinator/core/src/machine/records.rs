//! The machine's records as a snapshot holds them, and the [`Builder`] that makes a machine from them.
//!
//! A record is read as an [`Item`], and written as an [`ItemRef`], which borrows from the machine to avoid copies. In
//! the same way, a task is read as a [`TaskBody`] and written as a [`TaskRef`]. A *body* is the stored part of a task
//! or worker. It leaves out what can be computed again, such as hashes.
//!
//! The records are encoded with postcard, so the order of fields and of [`Item`]'s variants is the format. Changing
//! that order requires a new [`super::snapshot::SNAPSHOT_VERSION`].

pub(super) mod format1;

use super::Machine;
use super::checksum::Checkpoint;
use super::evict::EvictedTotals;
use super::keys::{DoneRequest, Keys};
use super::limits::Limits;
use super::members::Membership;
use super::named_leases::NamedLease;
use super::queue::Demand;
use super::revocations::{Revocations, Revoked};
use super::run::Run;
use super::snapshot::{SnapshotError, maybe_shared_text};
use super::tasks::{Attempt, Spec, Task};
use super::worker_backoff::NotRun;
use super::worker_holds::Holds;
use super::workers::{Worker, WorkerStatus};
use crate::command::WorkerSpec;
use api::task::TaskState;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Counters stay below this, so that they can't overflow in the life of a cluster.
const COUNTER_BOUND: u64 = 1 << 62;
/// A task's number of attempts stays below this bound.
const ATTEMPT_BOUND: u32 = 1 << 31;

/// The first record of a snapshot: the counters, the limits, the members and other small parts of the state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) checksum: u128,
    pub(crate) limits: Limits,
    pub(crate) applied_index: u64,
    pub(crate) applied_term: u64,
    pub(crate) log_ms: u64,
    pub(crate) log_chain: u128,
    pub(crate) checkpoints: Vec<Checkpoint>,
    pub(crate) checkpoint_wanted: bool,
    pub(crate) last_seq: u64,
    pub(crate) last_token: u64,
    pub(crate) last_run: u64,
    pub(crate) maintenance: bool,
    pub(crate) maintenance_since: Option<i64>,
    pub(crate) maintenance_by: Option<String>,
    pub(crate) evicted: EvictedTotals,
    pub(crate) named: BTreeMap<String, NamedLease>,
    pub(crate) keys: BTreeMap<String, DoneRequest>,
    pub(crate) version: u32,
    pub(crate) members: Membership,
    /// The part of the checksum that covers the counters, limits, members, machine version, holds and revocations. It
    /// is not serialized, so it is 0 in a head that was read from a snapshot.
    #[serde(skip)]
    pub(crate) cluster_state_hash: u128,
}

impl Head {
    pub(crate) fn of(machine: &Machine) -> Head {
        Head {
            checksum: machine.checksum(),
            limits: machine.limits.clone(),
            applied_index: machine.applied_index,
            applied_term: machine.applied_term,
            log_ms: machine.log_ms,
            log_chain: machine.log_chain,
            checkpoints: machine.checkpoints.iter().copied().collect(),
            checkpoint_wanted: machine.checkpoint_wanted,
            last_seq: machine.last_seq,
            last_token: machine.last_token,
            last_run: machine.runs.last,
            maintenance: machine.maintenance,
            maintenance_since: machine.maintenance_since,
            maintenance_by: machine.maintenance_by.clone(),
            evicted: machine.evicted,
            named: machine.named.clone(),
            keys: machine.keys.to_body(),
            version: machine.version,
            members: machine.members.clone(),
            cluster_state_hash: machine.counters_hash().wrapping_add(machine.cluster_state_hash()),
        }
    }
}

/// A record as it is written. The variants are those of [`Item`].
#[derive(Serialize)]
pub(crate) enum ItemRef<'a> {
    Head(&'a Head),
    Worker(WorkerBody),
    Run(&'a Run),
    Demand(&'a Demand),
    Task(TaskRef<'a>),
    End { tasks: u64 },
    Holds(&'a Holds),
    Revocations(&'a BTreeMap<String, Revoked>),
}

/// A record as it is read.
#[derive(Deserialize)]
pub(crate) enum Item {
    /// The first one.
    Head(Box<Head>),
    /// Workers come before the tasks that are leased to them.
    Worker(WorkerBody),
    /// Runs come before their tasks.
    Run(Box<Run>),
    /// A demand comes before the first task that has it. Tasks refer to a demand by its position, counted from 0.
    Demand(Demand),
    Task(TaskBody),
    /// The last record, with the number of tasks that the snapshot must hold.
    End {
        tasks: u64,
    },
    /// Written only if holds are in use, which requires machine version 3.
    Holds(Holds),
    /// Written only if there are revocations, which requires machine version 4.
    Revocations(BTreeMap<String, Revoked>),
}

/// A worker as a snapshot stores it.
#[derive(Serialize, Deserialize)]
pub(crate) struct WorkerBody {
    spec: WorkerSpec,
    standing: WorkerStatus,
    registered_wall_ms: i64,
    changed_log_ms: u64,
    not_run: NotRun,
}

/// A task as it is written. Its fields must match those of [`TaskBody`].
#[derive(Serialize)]
pub(crate) struct TaskRef<'a> {
    seq: u64,
    id: &'a str,
    demand: u32,
    priority: u8,
    config: &'a str,
    timeout_ms: u64,
    default_timeout: bool,
    max_retries: u32,
    retry_backoff_ms: u64,
    created_log_ms: u64,
    created_wall_ms: i64,
    run: u64,
    state: TaskState,
    attempt: u32,
    uncounted: u32,
    lost_workers: Vec<&'a str>,
    not_run_on: Vec<&'a str>,
    ready_at_ms: u64,
    attempts: &'a [Attempt],
    result: Option<&'a str>,
    ended_log_ms: u64,
    ended_wall_ms: Option<i64>,
}

/// A task as it is read. `demand` is the position of its demand among the snapshot's demands.
#[derive(Deserialize)]
pub(crate) struct TaskBody {
    seq: u64,
    id: String,
    demand: u32,
    priority: u8,
    config: String,
    timeout_ms: u64,
    default_timeout: bool,
    max_retries: u32,
    retry_backoff_ms: u64,
    created_log_ms: u64,
    created_wall_ms: i64,
    run: u64,
    state: TaskState,
    attempt: u32,
    uncounted: u32,
    lost_workers: Vec<String>,
    not_run_on: Vec<String>,
    ready_at_ms: u64,
    attempts: Vec<Attempt>,
    #[serde(with = "maybe_shared_text")]
    result: Option<Arc<str>>,
    ended_log_ms: u64,
    ended_wall_ms: Option<i64>,
}

impl WorkerBody {
    pub(crate) fn of(worker: &Worker) -> Self {
        WorkerBody {
            spec: worker.spec().clone(),
            standing: worker.standing,
            registered_wall_ms: worker.registered_wall_ms,
            changed_log_ms: worker.changed_log_ms,
            not_run: worker.not_run.clone(),
        }
    }

    fn into_worker(self) -> Worker {
        let mut worker = Worker::new(self.spec, self.registered_wall_ms, self.changed_log_ms);
        worker.standing = self.standing;
        worker.not_run = self.not_run;
        worker.hash = worker.compute_hash();
        worker
    }
}

impl<'a> TaskRef<'a> {
    pub(crate) fn of(task: &'a Task, demand: u32) -> Self {
        let spec = &task.spec;
        TaskRef {
            seq: spec.seq,
            id: &spec.id,
            demand,
            priority: spec.priority,
            config: &spec.config,
            timeout_ms: spec.timeout_ms,
            default_timeout: spec.default_timeout,
            max_retries: spec.max_retries,
            retry_backoff_ms: spec.retry_backoff_ms,
            created_log_ms: spec.created_log_ms,
            created_wall_ms: spec.created_wall_ms,
            run: spec.run,
            state: task.state,
            attempt: task.attempt,
            uncounted: task.uncounted,
            lost_workers: task.lost_workers.iter().map(|id| &**id).collect(),
            not_run_on: task.not_run_on.iter().map(|id| &**id).collect(),
            ready_at_ms: task.ready_at_ms,
            attempts: &task.attempts,
            result: task.result.as_deref(),
            ended_log_ms: task.ended_log_ms,
            ended_wall_ms: task.ended_wall_ms,
        }
    }
}

impl TaskBody {
    /// Builds the task. `worker_ids` holds one shared copy of each worker id, to save memory.
    fn into_task(mut self, demand: Arc<Demand>, worker_ids: &mut BTreeSet<Arc<str>>) -> Task {
        let mut lost_workers: Vec<Arc<str>> = self.lost_workers.into_iter().map(Arc::from).collect();
        let mut not_run_on: Vec<Arc<str>> = self.not_run_on.into_iter().map(Arc::from).collect();
        let of_attempts = self.attempts.iter_mut().map(|attempt| &mut attempt.worker_id);
        for worker_id in of_attempts.chain(&mut lost_workers).chain(&mut not_run_on) {
            if let Some(shared) = worker_ids.get(worker_id) {
                *worker_id = Arc::clone(shared);
            } else {
                worker_ids.insert(Arc::clone(worker_id));
            }
        }
        self.attempts.shrink_to_fit();

        let mut task = Task::new(Spec {
            seq: self.seq,
            id: Arc::from(self.id),
            demand,
            priority: self.priority,
            config: Box::from(self.config),
            timeout_ms: self.timeout_ms,
            default_timeout: self.default_timeout,
            max_retries: self.max_retries,
            retry_backoff_ms: self.retry_backoff_ms,
            created_log_ms: self.created_log_ms,
            created_wall_ms: self.created_wall_ms,
            run: self.run,
        });

        task.state = self.state;
        task.attempt = self.attempt;
        task.uncounted = self.uncounted;
        task.lost_workers = lost_workers;
        task.not_run_on = not_run_on;
        task.ready_at_ms = self.ready_at_ms;
        task.attempts = self.attempts;
        task.set_result(self.result);
        task.ended_log_ms = self.ended_log_ms;
        task.ended_wall_ms = self.ended_wall_ms;
        task.hash = task.compute_hash();
        task
    }

    /// Describes the first inconsistency in this record, if it has one.
    fn inconsistency(&self, bounds: &Bounds) -> Option<&'static str> {
        if self.seq == 0 || self.seq > bounds.last_seq {
            return Some("its number was never assigned");
        }
        if self.demand as usize >= bounds.demands {
            return Some("its demand is missing");
        }
        if let Some(why) = self.inconsistency_of_lease() {
            return Some(why);
        }
        if let Some(why) = self.inconsistency_of_attempts(bounds.last_token) {
            return Some(why);
        }
        if self.state.is_final() != self.ended_wall_ms.is_some() {
            return Some("its end does not match its state");
        }
        if self.run > bounds.last_run {
            return Some("its run was never started");
        }
        None
    }

    /// Checks the state against the last attempt. A task is leased exactly if that attempt has no outcome. A leased
    /// task is `Running` exactly if that attempt was delivered to its worker.
    fn inconsistency_of_lease(&self) -> Option<&'static str> {
        let last = self.attempts.last();

        let is_leased = matches!(self.state, TaskState::Assigned | TaskState::Running);
        let has_open_attempt = last.is_some_and(|attempt| attempt.outcome.is_none());
        if is_leased != has_open_attempt {
            return Some("its state does not match its last attempt");
        }

        let is_running = self.state == TaskState::Running;
        let is_delivered = last.is_some_and(|attempt| attempt.delivered);
        if is_leased && is_running != is_delivered {
            return Some("its state does not match its delivery");
        }
        None
    }

    /// Checks the list of attempts, and the counts of them.
    fn inconsistency_of_attempts(&self, last_token: u64) -> Option<&'static str> {
        if let Some((_last, earlier)) = self.attempts.split_last()
            && earlier.iter().any(|attempt| attempt.outcome.is_none())
        {
            return Some("an attempt before the last one has no outcome");
        }

        // The oldest attempts may have been dropped, so the numbers need not start at 1.
        let last_attempt_number = self.attempts.last().map_or(0, |attempt| attempt.attempt);
        let are_in_order = self.attempts.windows(2).all(|pair| {
            pair[0].attempt.checked_add(1) == Some(pair[1].attempt) && pair[0].token < pair[1].token
        });
        if last_attempt_number != self.attempt || !are_in_order {
            return Some("its attempts are out of order");
        }

        if self.attempt >= ATTEMPT_BOUND {
            return Some("it has more attempts than a task can have");
        }
        if self.uncounted > self.attempt {
            return Some("more of its attempts don't count than it has");
        }
        if self.attempts.iter().any(|attempt| attempt.token == 0 || attempt.token > last_token) {
            return Some("a token was never issued");
        }
        None
    }
}

/// What a task's numbers are checked against.
struct Bounds {
    last_seq: u64,
    last_token: u64,
    last_run: u64,
    demands: usize,
}

/// Puts a machine together from the records of a snapshot.
pub(crate) struct Builder {
    machine: Machine,
    /// The checksum that the head states, which the records must match.
    checksum: u128,
    /// The demands read so far. Tasks refer to them by position.
    demands: Vec<Demand>,
    /// One copy of each worker id, which the tasks share.
    worker_ids: BTreeSet<Arc<str>>,
    /// The number of tasks read so far.
    tasks: u64,
}

impl Builder {
    /// Begins with the head.
    pub(crate) fn new(head: Head) -> Result<Builder, String> {
        let counters = [head.last_seq, head.last_token, head.last_run, head.applied_index];
        if counters.into_iter().any(|counter| counter >= COUNTER_BOUND) {
            return Err("a counter exceeds its limit".into());
        }
        if head.evicted.tasks >= COUNTER_BOUND || head.limits.checkpoint_interval == 0 {
            return Err("a setting exceeds its limit".into());
        }
        if head.named.values().any(|lease| lease.epoch == 0 || lease.epoch > head.last_token) {
            return Err("the epoch of a named lease was never issued".into());
        }

        let mut machine = Machine::with_limits(head.limits);
        machine.applied_index = head.applied_index;
        machine.applied_term = head.applied_term;
        machine.log_ms = head.log_ms;
        machine.log_chain = head.log_chain;
        machine.checkpoints = VecDeque::from(head.checkpoints);
        machine.checkpoint_wanted = head.checkpoint_wanted;
        machine.last_seq = head.last_seq;
        machine.last_token = head.last_token;
        machine.runs.last = head.last_run;
        machine.maintenance = head.maintenance;
        machine.maintenance_since = head.maintenance_since;
        machine.maintenance_by = head.maintenance_by;
        machine.evicted = head.evicted;
        machine.named = head.named;
        machine.keys = Keys::from_body(head.keys);
        machine.version = head.version.max(1);
        machine.members = head.members;

        Ok(Builder {
            machine,
            checksum: head.checksum,
            demands: Vec::new(),
            worker_ids: BTreeSet::new(),
            tasks: 0,
        })
    }

    pub(crate) fn add_worker(&mut self, worker: WorkerBody) -> Result<(), String> {
        let worker = worker.into_worker();
        self.worker_ids.insert(Arc::clone(&worker.id));
        match self.machine.workers.insert(Arc::clone(&worker.id), worker) {
            Some(twin) => Err(format!("worker `{}` appears twice", twin.id)),
            None => Ok(()),
        }
    }

    pub(crate) fn add_run(&mut self, run: Run) -> Result<(), String> {
        let number = run.number;
        let runs = &mut self.machine.runs;
        if number == 0 || number > runs.last {
            return Err(format!("run {number} was never started"));
        }
        if runs.get(number).is_some() || runs.by_id.contains_key(&run.spec.run_id) {
            return Err(format!("run {number} appears twice"));
        }
        runs.insert(run.hashed());
        Ok(())
    }

    pub(crate) fn set_holds(&mut self, holds: Holds) {
        self.machine.holds = holds;
    }

    pub(crate) fn set_revocations(&mut self, by_id: BTreeMap<String, Revoked>) {
        self.machine.revocations = Revocations::of(by_id);
    }

    pub(crate) fn add_demand(&mut self, demand: Demand) {
        self.demands.push(demand);
    }

    pub(crate) fn add_task(&mut self, task: TaskBody) -> Result<(), String> {
        let bounds = Bounds {
            last_seq: self.machine.last_seq,
            last_token: self.machine.last_token,
            last_run: self.machine.runs.last,
            demands: self.demands.len(),
        };
        if let Some(why) = task.inconsistency(&bounds) {
            return Err(format!("task `{}`: {why}", task.id));
        }
        let demand = self.demands[task.demand as usize].clone();
        self.tasks += 1;
        self.machine.add_task_from_snapshot(task, demand, &mut self.worker_ids)
    }

    /// Returns the machine if no task is missing and its records match the snapshot's checksum. `tasks` is the count
    /// in the end record. `is_format1` says that the snapshot has the old format, which has a different checksum.
    pub(crate) fn finish(mut self, tasks: u64, is_format1: bool) -> Result<Machine, SnapshotError> {
        let inconsistent = |why: String| Err(SnapshotError::Inconsistent(why));
        if tasks != self.tasks {
            return inconsistent(format!("it holds {} tasks, but should hold {tasks}", self.tasks));
        }
        if let Some(why) = self.machine.runs.inconsistency() {
            return inconsistent(why);
        }

        self.machine.records_hash = self.machine.sum_of_records();
        // The machine counts as migrating until a snapshot of the current format has replaced this one.
        self.machine.migrating = is_format1;

        let checksum = if is_format1 { self.machine.format1_checksum() } else { self.machine.checksum() };
        if checksum != self.checksum {
            return inconsistent("its records do not match its checksum".into());
        }
        Ok(self.machine)
    }
}

impl Machine {
    /// Adds a task from a snapshot to the machine, and restores its lease or its entry in the queue.
    fn add_task_from_snapshot(
        &mut self,
        task: TaskBody,
        demand: Demand,
        worker_ids: &mut BTreeSet<Arc<str>>,
    ) -> Result<(), String> {
        if self.tasks.get(task.seq).is_some() || self.tasks.seq_of(&task.id).is_some() {
            return Err(format!("task `{}` appears twice", task.id));
        }

        let demand = self.queue.intern(demand);
        let task = task.into_task(demand, worker_ids);
        let seq = task.spec.seq;

        // A snapshot holds no queue, leases or open tasks of runs. They are rebuilt from the tasks.
        if task.state == TaskState::Pending {
            self.queue.push(&task, self.log_ms);
        }
        if let Some(attempt) = task.running_attempt() {
            let holder = self.workers.get_mut(&attempt.worker_id);
            let Some(worker) = holder.filter(|worker| !worker.standing.is_gone()) else {
                return Err(format!("task `{}` is leased to no worker", task.spec.id));
            };
            worker.add_lease(attempt.token, &task);
            if self.leases.insert(attempt.token, seq).is_some() {
                return Err(format!("token {} appears twice", attempt.token));
            }
        }
        if task.spec.run != 0 && !task.state.is_final() {
            if self.runs.get(task.spec.run).is_none() {
                return Err(format!("the run of task `{}` is missing", task.spec.id));
            }
            self.runs.open.insert((task.spec.run, seq));
        }

        self.tasks.insert(task);
        Ok(())
    }
}
