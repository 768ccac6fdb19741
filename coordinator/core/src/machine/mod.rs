//! The replicated state machine ("the machine"): the tasks, runs, workers and leases that result from applying the log.
//!
//! Every replica applies the same commands in the same order, and so has the same state. `apply` may read only the
//! state and the command with its stamp. It must not use a clock, the config, a random source, or a map whose order
//! differs between processes. It tells the rest of the node what happened through a [`Reply`] and [`Effect`]s.
//!
//! Two terms recur. *Log time* is the clock that the leader stamps on each entry, which never goes back. A task's `seq`
//! is its sequence number, in the order of submission. Runs have numbers too, and run number 0 means "no run".
//!
//! Invariants:
//! - No fencing token is issued twice. Tasks' leases and named leases draw from one counter.
//! - A task has at most one live lease, and its result is accepted from that lease only.
//! - The checksum is the sum of the records' hashes. Code that changes a record must use `Machine::change_task`, or
//!   update the sum itself.
//! - Memory does not grow with history. Finished tasks beyond [`Limits::finished_tasks`] are evicted, the oldest first,
//!   and only a running hash of them remains.
//!
//! If an invariant is broken, replicas can diverge silently, or a task can run twice without anyone noticing.

mod attempts;
mod backlog;
pub mod checksum;
mod cut;
mod effect;
mod errands;
mod evict;
pub(crate) mod fleet;
mod following;
mod format1;
pub mod inspect;
mod keys;
mod limits;
pub mod members;
mod named_leases;
mod past;
mod pool_load;
mod queue;
mod recent_projects;
mod records;
pub mod restore;
mod revocations;
mod run;
mod runs;
pub mod settings;
pub(crate) mod snapshot;
mod submit;
pub(crate) mod survey;
mod tasks;
pub mod version;
mod view;
mod worker_backoff;
mod worker_holds;
mod workers;

pub use backlog::{Backlog, Waiting};
pub use checksum::Checkpoint;
pub use cut::{Cut, CutSum, CutTasks};
pub use effect::{Effect, EventKind};
pub use limits::Limits;
pub use named_leases::LeaseView;
pub use past::EndedAttempt;
pub use pool_load::PoolSurvey;
pub use queue::{Demand, Lane, ReadyClass, Terms};
pub use revocations::Revocations;
pub use run::Run;
pub use runs::{RunFilter, RunningTask};
pub use settings::{SETTINGS, Setting};
pub use snapshot::{SNAPSHOT_VERSION, SnapshotEncoder, SnapshotError};
pub use survey::Survey;
pub use tasks::{Attempt, Spec};
pub use view::{PageSoFar, Pending, StateSummary, TaskFilter};
pub use worker_holds::lineage;
pub use workers::{Worker, WorkerStatus, WorkerView};

use crate::command::{Command, Reply, Stamp};
use api::ErrorCode;
use checksum::Canon;
use evict::EvictedTotals;
use keys::Keys;
use members::Membership;
use named_leases::NamedLease;
use queue::Queue;
use run::Runs;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tasks::{Task, TaskChange, Tasks};

/// Unix milliseconds as a timestamp, clamped to the calendar's range.
pub fn wall(ms: i64) -> jiff::Timestamp {
    let end = if ms < 0 { jiff::Timestamp::MIN } else { jiff::Timestamp::MAX };
    jiff::Timestamp::from_millisecond(ms).unwrap_or(end)
}

/// The replicated state, as of the entry at `applied_index`.
#[derive(Debug)]
pub struct Machine {
    limits: Limits,
    applied_index: u64,
    applied_term: u64,
    /// The log time of the last applied command.
    log_ms: u64,
    /// A hash over all applied entries; see [`checksum`].
    log_chain: u128,
    /// Sum of the hashes of tasks, workers, runs, named leases and idempotency keys.
    records_hash: u128,
    checkpoints: VecDeque<Checkpoint>,
    /// Whether a command of the current entry has asked for a checkpoint.
    checkpoint_wanted: bool,
    /// The last seq given out.
    last_seq: u64,
    /// The last token or epoch given out.
    last_token: u64,
    tasks: Tasks,
    queue: Queue,
    runs: Runs,
    workers: BTreeMap<Arc<str>, Worker>,
    /// The workers that were taken out of service.
    holds: worker_holds::Holds,
    /// The revoked access tokens.
    revocations: Arc<Revocations>,
    /// How many attempts have ended. Not replicated.
    endings: u64,
    /// Recent history, such as results and lost workers. Not replicated.
    past: past::Past,
    /// The live leases: the task's `seq` by fencing token.
    leases: BTreeMap<u64, u64>,
    /// The named leases, by name.
    named: BTreeMap<String, NamedLease>,
    /// The idempotency keys of recent requests.
    keys: Keys,
    maintenance: bool,
    /// When maintenance was turned on, Unix milliseconds.
    maintenance_since: Option<i64>,
    /// Who turned maintenance on.
    maintenance_by: Option<String>,
    evicted: EvictedTotals,
    members: Membership,
    /// The machine version, which decides which features log entries may use; see [`version`].
    version: u32,
    /// Set only while a command of format 1 is applied.
    format1_rules: bool,
    /// Whether the state came from files of format 1 that no snapshot has replaced yet. Not replicated.
    migrating: bool,
}

impl Default for Machine {
    fn default() -> Self {
        Machine::with_limits(Limits::default())
    }
}

impl Machine {
    /// The state before the first entry.
    pub fn new() -> Self {
        Machine::default()
    }

    /// Creates the state before the first entry, with these limits. Every replica must be given the same ones.
    pub fn with_limits(limits: Limits) -> Self {
        Machine {
            limits,
            applied_index: 0,
            applied_term: 0,
            log_ms: 0,
            log_chain: 0,
            records_hash: 0,
            checkpoints: VecDeque::new(),
            checkpoint_wanted: false,
            last_seq: 0,
            last_token: 0,
            tasks: Tasks::default(),
            queue: Queue::default(),
            runs: Runs::default(),
            workers: BTreeMap::new(),
            holds: Default::default(),
            revocations: Arc::default(),
            endings: 0,
            past: Default::default(),
            leases: BTreeMap::new(),
            named: BTreeMap::new(),
            keys: Keys::default(),
            maintenance: false,
            maintenance_since: None,
            maintenance_by: None,
            evicted: EvictedTotals::default(),
            members: Membership::default(),
            version: 1,
            format1_rules: false,
            migrating: false,
        }
    }

    /// Applies one command of the entry at `index`, `term`.
    ///
    /// A refused command changes nothing but the log time. After the entry's last command, the caller must call
    /// [`Machine::finish_entry`].
    pub fn apply(
        &mut self,
        index: u64,
        term: u64,
        stamp: Stamp,
        command: &Command,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        debug_assert!(index > self.applied_index, "{index} (term {term}) is already applied");

        // The log time never goes back, even if a leader stamps an entry with an earlier time.
        self.log_ms = self.log_ms.max(stamp.log_ms);
        let at = Stamp { log_ms: self.log_ms, wall_ms: stamp.wall_ms };
        self.queue.promote(at.log_ms);
        if self.queue.waiting_len() == 0 {
            self.past.losses.note_empty_queue(at.log_ms);
        }

        if self.format1_rules
            && let Some(reply) = self.apply_format1(command, at, effects)
        {
            return reply;
        }

        match command {
            Command::Submit { tasks } => self.submit(tasks, at, effects),
            Command::Cancel { task_id } => self.cancel(task_id, at, effects),
            Command::Retry { task_id } => self.retry(task_id, at, effects),
            Command::RegisterWorker { worker } => self.register_worker(worker, at, effects),
            Command::DrainWorker { worker_id, hand_back } => {
                self.drain_worker(worker_id, hand_back, at, effects)
            }
            Command::Assign { pairs } => self.assign(pairs, at, effects),
            Command::Delivered { tokens } => self.delivered(tokens),
            Command::Complete { .. } => self.complete(command, at, effects),
            Command::Expire { leases } => self.expire(leases, at, effects),
            Command::WorkerLost { worker_id, instance } => {
                self.worker_lost(worker_id, instance.as_deref(), at, effects)
            }
            Command::Maintenance { enabled, by } => {
                self.set_maintenance(*enabled, by.as_deref(), at, effects)
            }
            Command::Checkpoint => {
                self.checkpoint_wanted = true;
                Reply::Done
            }
            Command::Evict { before_log_ms, limit } => self.evict(*before_log_ms, *limit, at, effects),
            Command::NamedLease { name, holder, ttl_ms } => {
                self.named_lease(name, holder, *ttl_ms, at, effects)
            }
            Command::RaiseVersion { to } => self.raise_version(*to),
            Command::ChangeSettings { changes } => self.change_settings(changes, at, effects),
            Command::RetryMany { filter } => self.retry_many(filter, at, effects),
            Command::Keyed { key, write } => self.keyed(index, key, write, at, effects),
            Command::StartRun { run } => self.start_run(run, at, effects),
            Command::ChangeHolds { change } => self.change_holds(change, at, effects),
            Command::RevokeToken { id, subject, by, expires_wall_ms } => {
                self.revoke_token(id, subject.as_deref(), by, *expires_wall_ms, at, effects)
            }
            Command::AttendRun { run } => self.attend_run(*run, at),
            Command::EndRun { run, cancelled_because, silent_since_ms } => {
                self.end_run(*run, cancelled_because.as_deref(), *silent_since_ms, at, effects)
            }
        }
    }

    /// Completes the entry at `index`, `term`. Must be called for every entry, even for an entry without commands.
    ///
    /// Advances applied index, term and log chain, and remembers a checkpoint if one is due.
    pub fn finish_entry(&mut self, index: u64, term: u64, data: &[u8]) {
        self.log_chain = checksum::chain(self.log_chain, index, term, data);
        self.applied_index = index;
        self.applied_term = term;
        let wanted = std::mem::take(&mut self.checkpoint_wanted);
        if wanted || index.is_multiple_of(self.limits.checkpoint_interval) {
            let checkpoint = Checkpoint { index, checksum: self.checksum(), log_chain: self.log_chain };
            self.checkpoints.push_back(checkpoint);
            while self.checkpoints.len() > self.limits.checkpoints as usize {
                self.checkpoints.pop_front();
            }
        }
    }

    /// The state's checksum at the applied index.
    pub fn checksum(&self) -> u128 {
        self.records_hash.wrapping_add(self.counters_hash()).wrapping_add(self.cluster_state_hash())
    }

    /// Computes the checksum from the records themselves, without cached hashes. The scrub uses it.
    pub fn recompute_checksum(&self) -> u128 {
        self.sum_of_records().wrapping_add(self.counters_hash()).wrapping_add(self.cluster_state_hash())
    }

    fn sum_of_records(&self) -> u128 {
        let tasks = self.tasks.all().map(Task::recompute_hash);
        let workers = self.workers.values().map(Worker::compute_hash);
        let named = self.named.iter().map(|(name, lease)| lease.compute_hash(name));
        let runs = self.runs.all().map(Run::recompute_hash);
        let sum = tasks.chain(workers).chain(named).chain(runs).fold(0u128, u128::wrapping_add);
        sum.wrapping_add(self.keys.sum())
    }

    /// Hashes the members, the machine version, the worker holds and the revocations. Each part adds 0 while it is
    /// unused, so that the checksum agrees with that of an earlier release which lacks the part.
    fn cluster_state_hash(&self) -> u128 {
        let version = match self.version {
            0 | 1 => 0,
            later => Canon::new(6).u64(u64::from(later)).hash(),
        };
        self.members
            .hash()
            .wrapping_add(version)
            .wrapping_add(self.holds.hash())
            .wrapping_add(self.revocations.hash())
    }

    /// Hashes the counters, the maintenance state, the eviction totals and the limits as one record.
    fn counters_hash(&self) -> u128 {
        let mut canon = Canon::new(4);
        canon.u64(self.log_ms).u64(self.last_seq).u64(self.last_token).u64(self.runs.last);
        canon.u8(u8::from(self.maintenance)).maybe_i64(self.maintenance_since);
        // This optional field needs no presence marker: the fields after it have a fixed length, so the total length
        // shows whether it is there.
        if let Some(by) = &self.maintenance_by {
            canon.text(by);
        }
        canon.u64(self.evicted.tasks).u128(self.evicted.hash);
        self.limits.write(&mut canon);
        canon.hash()
    }

    /// Changes a task, and updates the indexes, the task counts of its run and the checksum to match.
    fn change_task(&mut self, seq: u64, change: impl FnOnce(&mut Task)) {
        let Some(TaskChange { run, states: (old_state, new_state), hashes: (old, new) }) =
            self.tasks.change(seq, change)
        else {
            return;
        };
        self.replace_hash(old, new);
        if run != 0 && old_state != new_state {
            self.count_task(run, seq, Some(old_state), new_state);
        }
    }

    /// Updates the checksum after a record's hash has changed from `old` to `new`.
    fn replace_hash(&mut self, old: u128, new: u128) {
        self.records_hash = self.records_hash.wrapping_sub(old).wrapping_add(new);
    }

    /// A token or epoch that was never given out.
    fn next_token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }

    /// Skips the next `count` tokens. This is needed after a lost quorum is recovered, because entries that were lost
    /// with the other nodes may have issued these tokens.
    pub fn skip_tokens(&mut self, count: u64) {
        self.last_token += count;
    }

    fn set_maintenance(
        &mut self,
        enabled: bool,
        by: Option<&str>,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        // A restored cluster is *held back*: it starts in maintenance. When that maintenance ends, skip the run numbers
        // and tokens that the old cluster may have issued (see `restore`).
        if !enabled && self.is_held_back() && self.version >= version::SKIPS_NUMBERS_SINCE {
            self.skip_lost_numbers(at.wall_ms);
        }

        if enabled != self.maintenance {
            self.maintenance = enabled;
            self.maintenance_since = enabled.then_some(at.wall_ms);
            self.maintenance_by = if enabled { by.map(str::to_owned) } else { None };
            let kind = if enabled { EventKind::MaintenanceEnabled } else { EventKind::MaintenanceDisabled };
            effects.push(event(kind, "", by.map(|by| format!("by {by}")).unwrap_or_default(), at));
        }
        Reply::Done
    }
}

fn event(kind: EventKind, subject: &str, detail: String, at: Stamp) -> Effect {
    Effect::Event { kind, subject: Arc::from(subject), detail, wall_ms: at.wall_ms }
}

fn refused(code: ErrorCode, detail: impl Into<String>) -> Reply {
    Reply::Refused { code, detail: detail.into(), limit: None }
}

/// Refuses a submission because the limit `setting`, which is set to `value`, is reached.
fn at_limit(setting: &str, value: u64, detail: String) -> Reply {
    let limit = Some(Box::new(api::report::ReachedLimit::new(setting, value)));
    Reply::Refused { code: ErrorCode::Overloaded, detail, limit }
}

fn unknown_task(id: &str) -> Reply {
    refused(ErrorCode::UnknownTask, format!("no task `{id}` in memory"))
}

fn unknown_run(run: u64) -> Reply {
    refused(ErrorCode::UnknownRun, format!("no run {run} in memory"))
}

fn unknown_worker(id: &str) -> Reply {
    refused(ErrorCode::UnknownWorker, format!("worker `{id}` is not registered"))
}
