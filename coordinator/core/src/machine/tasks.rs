//! Tasks: what was submitted, what became of it, and the table that finds them.
//!
//! A task consists of a [`Spec`], which never changes and is shared with the effects that go to the store, and of
//! the parts that do change: state, attempts and result. Tasks are found by id or by their number (`seq`, the order
//! of submission). There is also an index for each state and one for the order of finishing, so that listing failed
//! tasks or evicting old ones does not scan the rest.
//!
//! Invariant: an assigned or running task has a last attempt without an outcome, and that attempt's token is in the
//! machine's leases. No other task has an attempt without an outcome.

use super::checksum::Canon;
use super::cut::TaskCut;
use super::queue::{Demand, Terms};
use super::wall;
use crate::command::TaskSpec;
use api::task::{AttemptOutcome, TaskRecord, TaskState};
use hashbrown::HashTable;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// Longer configs are left out of lists: a page of large batches of tests would have tens of megabytes.
const LISTED_CONFIG_BYTES: usize = 4096;

/// What was submitted. Never changes.
#[derive(Debug, PartialEq, Eq)]
pub struct Spec {
    /// Order of submission, from 1; never used again.
    pub seq: u64,
    pub id: Arc<str>,
    /// Type, labels and resources.
    pub demand: Arc<Demand>,
    /// 0 to 9, higher first.
    pub priority: u8,
    /// Its config as JSON text, as submitted.
    pub config: Box<str>,
    /// Milliseconds one attempt may run.
    pub timeout_ms: u64,
    /// Whether `timeout_ms` is the default, because the submission gave no time limit.
    pub default_timeout: bool,
    /// How many more attempts may follow a failed one.
    pub max_retries: u32,
    /// Milliseconds before the first retry.
    pub retry_backoff_ms: u64,
    /// Submission, log time.
    pub created_log_ms: u64,
    /// Submission, Unix milliseconds.
    pub created_wall_ms: i64,
    /// The number of its run; 0 for none.
    pub run: u64,
}

impl Spec {
    /// Whether a submission under the same id describes the same task.
    ///
    /// Configs are compared as JSON: white space and the order of keys don't matter.
    pub(crate) fn same_body(&self, other: &TaskSpec) -> bool {
        self.demand.kind == other.kind
            && self.priority == other.priority
            && self.demand.labels == other.labels
            && self.demand.resources == other.resources
            && self.demand.any_of == other.any_of
            && self.timeout_ms == other.timeout_ms
            && self.max_retries == other.max_retries
            && self.retry_backoff_ms == other.retry_backoff_ms
            && self.run == other.run
            && same_json(&self.config, &other.config)
    }

    /// True for a batch of tests that belongs to a run.
    pub fn is_batch_of_run(&self) -> bool {
        self.run != 0 && self.demand.kind == api::run::TESTS
    }

    pub(crate) fn compute_hash(&self) -> u128 {
        let mut canon = Canon::new(0);
        canon.u64(self.seq).text(&self.id).text(&self.demand.kind);
        canon.texts(&self.demand.labels).amounts(&self.demand.resources);
        canon.u8(self.priority).text(&self.config).u64(self.timeout_ms).u8(u8::from(self.default_timeout));
        canon.u64(u64::from(self.max_retries)).u64(self.retry_backoff_ms);
        canon.u64(self.created_log_ms).i64(self.created_wall_ms).u64(self.run);
        canon.u64(self.demand.any_of.len() as u64);
        for set in &self.demand.any_of {
            canon.texts(set);
        }
        canon.hash()
    }
}

/// Whether both texts are the same JSON value.
pub(crate) fn same_json(a: &str, b: &str) -> bool {
    if a == b {
        return true;
    }
    let parse = |text| serde_json::from_str::<serde_json::Value>(text);
    matches!((parse(a), parse(b)), (Ok(a), Ok(b)) if a == b)
}

/// One attempt: one lease, from assignment to its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Counts from 1.
    pub attempt: u32,
    /// The worker to which the attempt was assigned.
    #[serde(with = "super::snapshot::shared_text")]
    pub worker_id: Arc<str>,
    /// The lease's fencing token.
    pub token: u64,
    /// Assignment, log time.
    pub assigned_log_ms: u64,
    /// Assignment, Unix milliseconds.
    pub assigned_wall_ms: i64,
    /// True once the worker has confirmed that it received the task.
    pub delivered: bool,
    /// Start by the worker's clock, Unix milliseconds.
    pub started_wall_ms: Option<i64>,
    /// End, by the worker's clock if it reported it, Unix milliseconds.
    pub finished_wall_ms: Option<i64>,
    /// How it ended; none while it is running.
    pub outcome: Option<AttemptOutcome>,
    /// The task's state after this attempt. If the worker repeats its report, the reply carries this state.
    pub led_to: Option<TaskState>,
    #[serde(with = "super::snapshot::maybe_shared_text")]
    pub error: Option<Arc<str>>,
    /// The resources that the attempt used, as its worker reported them.
    pub used: BTreeMap<String, u64>,
}

impl Attempt {
    /// Whether it ended badly, through the fault of the task or of the worker.
    pub(super) fn ended_badly(&self) -> bool {
        use AttemptOutcome::{Failed, LeaseExpired, NotRun, TimedOut};
        matches!(self.outcome, Some(Failed | LeaseExpired | NotRun | TimedOut))
    }

    /// Returns the attempt as the API shows it.
    pub fn record(&self) -> api::task::Attempt {
        api::task::Attempt {
            attempt: self.attempt,
            worker_id: self.worker_id.to_string(),
            token: self.token,
            assigned_at: wall(self.assigned_wall_ms),
            started_at: self.started_wall_ms.map(wall),
            finished_at: self.finished_wall_ms.map(wall),
            outcome: self.outcome,
            error: self.error.as_deref().map(str::to_owned),
        }
    }

    /// Feeds the attempt into its task's hash.
    pub(super) fn write(&self, canon: &mut Canon) {
        canon.u64(u64::from(self.attempt)).text(&self.worker_id).u64(self.token);
        canon.u64(self.assigned_log_ms).i64(self.assigned_wall_ms).u8(u8::from(self.delivered));
        canon.maybe_i64(self.started_wall_ms).maybe_i64(self.finished_wall_ms);
        canon.u8(self.outcome.map_or(0, outcome_byte));
        // One is added to the index, because 0 stands for no state.
        canon.u8(self.led_to.map_or(0, |state| state_index(state) as u8 + 1));
        canon.maybe_text(self.error.as_deref()).amounts(&self.used);
    }
}

/// The outcome's code in a task's hash. Code 0 stands for no outcome.
fn outcome_byte(outcome: AttemptOutcome) -> u8 {
    match outcome {
        AttemptOutcome::Completed => 1,
        AttemptOutcome::Failed => 2,
        AttemptOutcome::TimedOut => 3,
        AttemptOutcome::LeaseExpired => 4,
        AttemptOutcome::Cancelled => 5,
        AttemptOutcome::HandedBack => 6,
        AttemptOutcome::NotRun => 7,
    }
}

/// Once this many workers were lost while running a task, the task runs alone. If it takes down another worker, no
/// other task is affected.
const LOST_BEFORE_ALONE: usize = 2;

/// A task in memory.
#[derive(Debug, Clone)]
pub(crate) struct Task {
    pub(crate) spec: Arc<Spec>,
    /// The cached hash of `spec`.
    pub(crate) spec_hash: u128,
    pub(crate) state: TaskState,
    /// The number of attempts made so far.
    pub(crate) attempt: u32,
    /// The number of attempts that don't count against `max_retries`: those before the last retry by hand, and those
    /// that say nothing about the task, for example because their worker was lost.
    pub(crate) uncounted: u32,
    /// The workers that were lost while they ran it, since the last retry by hand.
    pub(crate) lost_workers: Vec<Arc<str>>,
    /// The first few workers that could not run the task, since the last retry by hand.
    pub(crate) not_run_on: Vec<Arc<str>>,
    /// While pending: log time from which it may be assigned.
    pub(crate) ready_at_ms: u64,
    /// The last attempts, oldest first.
    pub(crate) attempts: Vec<Attempt>,
    pub(crate) result: Option<Arc<str>>,
    /// Hash of `result`, 0 without one.
    pub(crate) result_hash: u128,
    /// The log time at which the task ended, or 0 if it has not ended.
    pub(crate) ended_log_ms: u64,
    pub(crate) ended_wall_ms: Option<i64>,
    /// Hash of the whole task.
    pub(crate) hash: u128,
}

impl Task {
    pub(crate) fn new(spec: Spec) -> Self {
        let mut task = Task {
            spec_hash: spec.compute_hash(),
            state: TaskState::Pending,
            attempt: 0,
            uncounted: 0,
            lost_workers: Vec::new(),
            not_run_on: Vec::new(),
            ready_at_ms: spec.created_log_ms,
            attempts: Vec::new(),
            result: None,
            result_hash: 0,
            ended_log_ms: 0,
            ended_wall_ms: None,
            hash: 0,
            spec: Arc::new(spec),
        };
        task.hash = task.compute_hash();
        task
    }

    /// The running attempt.
    pub(crate) fn running_attempt(&self) -> Option<&Attempt> {
        self.attempts.last().filter(|a| a.outcome.is_none())
    }

    /// Whether the task must be the only task on its worker.
    pub(crate) fn must_run_alone(&self) -> bool {
        self.lost_workers.len() >= LOST_BEFORE_ALONE
    }

    /// What the task requires of its next worker because of its earlier attempts, in addition to its demand.
    pub(crate) fn terms(&self) -> Terms {
        let of_attempts = self.attempts.iter().filter(|a| a.ended_badly()).map(|a| &a.worker_id);
        let mut tried: Vec<_> = of_attempts.chain(&self.not_run_on).cloned().collect();
        tried.sort_unstable();
        tried.dedup();
        Terms { alone: self.must_run_alone(), tried, not_run: !self.not_run_on.is_empty() }
    }

    /// The error that the last attempt left.
    pub(crate) fn error(&self) -> Option<&Arc<str>> {
        self.attempts.last().and_then(|a| a.error.as_ref())
    }

    pub(crate) fn set_result(&mut self, result: Option<Arc<str>>) {
        self.result_hash = result.as_deref().map_or(0, |text| xxh3_128(text.as_bytes()));
        self.result = result;
    }

    pub(crate) fn compute_hash(&self) -> u128 {
        self.hash_with(self.spec_hash, self.result_hash)
    }

    /// Computes the hash from scratch, without the cached hashes of the spec and the result.
    pub(crate) fn recompute_hash(&self) -> u128 {
        let result_hash = self.result.as_deref().map_or(0, |text| xxh3_128(text.as_bytes()));
        self.hash_with(self.spec.compute_hash(), result_hash)
    }

    fn hash_with(&self, spec_hash: u128, result_hash: u128) -> u128 {
        let mut canon = Canon::new(1);
        canon.u128(spec_hash).u8(state_index(self.state) as u8);
        canon.u64(u64::from(self.attempt)).u64(u64::from(self.uncounted)).u64(self.ready_at_ms);
        canon.u8(u8::from(self.result.is_some())).u128(result_hash);
        canon.u64(self.ended_log_ms).maybe_i64(self.ended_wall_ms);
        for workers in [&self.lost_workers, &self.not_run_on] {
            canon.u64(workers.len() as u64);
            for worker_id in workers {
                canon.text(worker_id);
            }
        }
        canon.u64(self.attempts.len() as u64);
        for attempt in &self.attempts {
            attempt.write(&mut canon);
        }
        canon.hash()
    }

    /// Bytes of its texts once it has ended; 0 before.
    fn finished_bytes(&self) -> u64 {
        if self.state.is_final() { self.text_bytes() } else { 0 }
    }

    /// The bytes of its config, result and errors.
    pub(crate) fn text_bytes(&self) -> u64 {
        let errors = self.attempts.iter().filter_map(|attempt| attempt.error.as_deref());
        let texts = errors.chain(self.result.as_deref()).map(str::len).sum::<usize>();
        (self.spec.config.len() + texts) as u64
    }

    /// Returns the task as the API shows it. Unless it is `detailed`, attempts, result and a long config are left out.
    pub(crate) fn record(&self, detailed: bool) -> TaskRecord {
        let spec = &self.spec;
        let shows_config = detailed || spec.config.len() <= LISTED_CONFIG_BYTES;

        TaskRecord {
            task_id: spec.id.to_string(),
            kind: spec.demand.kind.clone(),
            run: (spec.run != 0).then_some(spec.run),
            priority: spec.priority,
            state: self.state,
            config: raw_json(if shows_config { &spec.config } else { "null" }),
            requirements: spec.demand.requirements(),
            timeout_seconds: seconds(spec.timeout_ms),
            max_retries: spec.max_retries,
            retry_backoff_seconds: seconds(spec.retry_backoff_ms),
            created_at: wall(spec.created_wall_ms),
            finished_at: self.ended_wall_ms.map(wall),
            assigned_at: self.attempts.last().map(|attempt| wall(attempt.assigned_wall_ms)),
            attempt: self.attempt,
            worker_id: self.attempts.last().map(|a| a.worker_id.to_string()),
            token: self.running_attempt().map(|a| a.token),
            error: self.error().map(|e| e.to_string()),
            attempts: if detailed { self.attempts.iter().map(Attempt::record).collect() } else { Vec::new() },
            result: if detailed { self.result.as_deref().map(raw_json) } else { None },
        }
    }
}

/// Converts milliseconds to the seconds that the API uses.
pub(crate) fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

/// Returns the text as raw JSON. Invalid JSON, which the HTTP layer never accepts, becomes a JSON string.
pub(crate) fn raw_json(text: &str) -> Box<RawValue> {
    RawValue::from_string(text.to_owned())
        .or_else(|_| serde_json::value::to_raw_value(text))
        .unwrap_or_else(|_| RawValue::NULL.to_owned())
}

/// The delay before the next attempt, after `counted_attempts` attempts that count against the retries.
///
/// It doubles with each attempt, has a jitter of up to a fifth in either direction, and is at most `cap_ms`. The
/// jitter comes from the task's id and its attempt, so that every replica finds the same one.
pub(crate) fn backoff_ms(base_ms: u64, counted_attempts: u32, cap_ms: u64, id: &str, attempt: u32) -> u64 {
    let factor = 1u64.checked_shl(counted_attempts.saturating_sub(1)).unwrap_or(u64::MAX);
    let doubled_ms = base_ms.saturating_mul(factor).min(cap_ms);

    let mut bytes = id.as_bytes().to_vec();
    bytes.extend_from_slice(&attempt.to_le_bytes());
    let per_mille = 800 + xxh3_64(&bytes) % 401;
    let jittered_ms = u128::from(doubled_ms) * u128::from(per_mille) / 1000;
    u64::try_from(jittered_ms).unwrap_or(u64::MAX).min(cap_ms)
}

/// The index of a state in [`TaskState::ALL`].
pub(crate) const fn state_index(state: TaskState) -> usize {
    match state {
        TaskState::Pending => 0,
        TaskState::Assigned => 1,
        TaskState::Running => 2,
        TaskState::Completed => 3,
        TaskState::Failed => 4,
        TaskState::Cancelled => 5,
    }
}

/// An index from the hash of a task's id to the task's `seq`. It is never iterated.
///
/// The index is split into 256 tables, because a hash table that grows moves all of its entries while the machine
/// is locked. The small tables grow at different times, each in less than a millisecond. They store the hashes, so
/// growing does not read the ids.
#[derive(Debug)]
struct Ids {
    /// Each entry is (hash of the id, `seq`).
    tables: [HashTable<(u64, u64)>; 256],
}

impl Default for Ids {
    fn default() -> Ids {
        Ids { tables: std::array::from_fn(|_| HashTable::new()) }
    }
}

impl Ids {
    fn hash(id: &str) -> u64 {
        xxh3_64(id.as_bytes())
    }

    /// Chooses the table for a hash, by bits that the table itself does not use.
    fn table_index(hash: u64) -> usize {
        usize::from((hash >> 32) as u8)
    }

    fn insert(&mut self, id: &str, seq: u64) {
        let hash = Ids::hash(id);
        self.tables[Ids::table_index(hash)].insert_unique(hash, (hash, seq), |(hash, _)| *hash);
    }

    /// The tasks whose ids have the same hash.
    fn candidates(&self, id: &str) -> impl Iterator<Item = u64> {
        let hash = Ids::hash(id);
        let near = self.tables[Ids::table_index(hash)].iter_hash(hash);
        near.filter(move |(known, _)| *known == hash).map(|(_, seq)| *seq)
    }

    fn remove(&mut self, id: &str, seq: u64) {
        let hash = Ids::hash(id);
        if let Ok(found) = self.tables[Ids::table_index(hash)].find_entry(hash, |known| *known == (hash, seq))
        {
            found.remove();
        }
    }
}

/// What became of a task that was changed.
pub(crate) struct TaskChange {
    /// Its run; 0 for none.
    pub(crate) run: u64,
    /// Its state before and after.
    pub(crate) states: (TaskState, TaskState),
    /// Its hash before and after.
    pub(crate) hashes: (u128, u128),
}

/// The tasks in memory.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    by_seq: BTreeMap<u64, Box<Task>>,
    ids: Ids,
    /// The `seq` of the tasks in each state, indexed by [`state_index`].
    by_state: [BTreeSet<u64>; 6],
    /// (end in log time, seq) of the finished ones.
    finished: BTreeSet<(u64, u64)>,
    /// Total bytes of the configs, results and errors of the finished tasks.
    finished_bytes: u64,
    /// Total bytes of the configs of the unfinished tasks, by run.
    open_bytes: OpenBytes,
    /// The cut in progress: a view of the tasks as of one log entry, which is read in steps while they keep
    /// changing.
    cut: Option<TaskCut>,
}

#[derive(Debug, Clone, Default)]
struct OpenBytes(BTreeMap<u64, u64>);

impl OpenBytes {
    fn add(&mut self, spec: &Spec) {
        *self.0.entry(spec.run).or_default() += spec.config.len() as u64;
    }

    fn subtract(&mut self, spec: &Spec) {
        let bytes = self.0.entry(spec.run).or_default();
        *bytes = bytes.saturating_sub(spec.config.len() as u64);
        if *bytes == 0 {
            self.0.remove(&spec.run);
        }
    }
}

impl Tasks {
    pub(crate) fn insert(&mut self, task: Task) {
        let seq = task.spec.seq;
        self.ids.insert(&task.spec.id, seq);
        self.by_state[state_index(task.state)].insert(seq);
        if task.state.is_final() {
            self.finished.insert((task.ended_log_ms, seq));
        } else {
            self.open_bytes.add(&task.spec);
        }
        self.finished_bytes += task.finished_bytes();
        self.by_seq.insert(seq, Box::new(task));
    }

    pub(crate) fn seq_of(&self, id: &str) -> Option<u64> {
        self.by_id(id).map(|task| task.spec.seq)
    }

    pub(crate) fn get(&self, seq: u64) -> Option<&Task> {
        self.by_seq.get(&seq).map(|task| &**task)
    }

    /// The tasks whose number is above `seq`, each with its key in the table.
    pub(crate) fn numbered_after(&self, seq: u64) -> impl Iterator<Item = (u64, &Task)> {
        self.by_seq.range((Bound::Excluded(seq), Bound::Unbounded)).map(|(seq, task)| (*seq, &**task))
    }

    pub(crate) fn by_id(&self, id: &str) -> Option<&Task> {
        self.ids.candidates(id).filter_map(|seq| self.get(seq)).find(|task| *task.spec.id == *id)
    }

    /// Changes a task, and updates its hash and the indexes.
    pub(crate) fn change(&mut self, seq: u64, change: impl FnOnce(&mut Task)) -> Option<TaskChange> {
        let task = self.by_seq.get_mut(&seq)?;
        if let Some(cut) = &mut self.cut {
            cut.keep(seq, task);
        }

        let old_state = task.state;
        let old_ended_ms = task.ended_log_ms;
        let old_hash = task.hash;
        self.finished_bytes -= task.finished_bytes();
        change(task);
        self.finished_bytes += task.finished_bytes();
        task.hash = task.compute_hash();

        if old_state != task.state {
            self.by_state[state_index(old_state)].remove(&seq);
            self.by_state[state_index(task.state)].insert(seq);
            if old_state.is_final() {
                self.finished.remove(&(old_ended_ms, seq));
                self.open_bytes.add(&task.spec);
            }
            if task.state.is_final() {
                self.finished.insert((task.ended_log_ms, seq));
                self.open_bytes.subtract(&task.spec);
            }
        }
        Some(TaskChange {
            run: task.spec.run,
            states: (old_state, task.state),
            hashes: (old_hash, task.hash),
        })
    }

    /// The finished task that ended first: its end in log time and its seq.
    pub(crate) fn first_finished(&self) -> Option<(u64, u64)> {
        self.finished.first().copied()
    }

    /// The finished tasks that ended at or after this log time.
    pub(crate) fn finished_since(&self, log_ms: u64) -> impl Iterator<Item = &Task> {
        self.finished.range((log_ms, 0)..).filter_map(|(_, seq)| self.get(*seq))
    }

    pub(crate) fn finished_len(&self) -> u64 {
        self.finished.len() as u64
    }

    pub(crate) fn finished_bytes(&self) -> u64 {
        self.finished_bytes
    }

    pub(crate) fn open_bytes_of(&self, run: u64) -> u64 {
        self.open_bytes.0.get(&run).copied().unwrap_or(0)
    }

    pub(crate) fn unfinished_len(&self) -> u64 {
        (self.by_seq.len() - self.finished.len()) as u64
    }

    pub(crate) fn len(&self) -> usize {
        self.by_seq.len()
    }

    pub(crate) fn remove(&mut self, seq: u64) -> Option<Box<Task>> {
        let task = self.by_seq.remove(&seq)?;
        if let Some(cut) = &mut self.cut {
            cut.keep(seq, &task);
        }
        self.ids.remove(&task.spec.id, seq);
        self.by_state[state_index(task.state)].remove(&seq);
        if !self.finished.remove(&(task.ended_log_ms, seq)) {
            self.open_bytes.subtract(&task.spec);
        }
        self.finished_bytes -= task.finished_bytes();
        Some(task)
    }

    pub(crate) fn in_state(&self, state: TaskState) -> &BTreeSet<u64> {
        &self.by_state[state_index(state)]
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Task> {
        self.by_seq.values().map(|task| &**task)
    }

    /// Starts a cut up to and including task `last_seq`, abandoning any earlier cut.
    pub(crate) fn begin_cut(&mut self, id: u64, last_seq: u64) {
        self.cut = Some(TaskCut::new(id, last_seq));
    }

    /// Returns up to `max` further tasks of the cut `id`, as they were when the cut began. The list is empty at the end
    /// of the cut, and `None` means that the cut has been ended or replaced.
    pub(crate) fn read_cut(&mut self, id: u64, max: usize) -> Option<Vec<Task>> {
        let cut = self.cut.as_mut().filter(|cut| cut.id() == id)?;
        Some(cut.read(&self.by_seq, max))
    }

    pub(crate) fn end_cut(&mut self, id: u64) {
        if self.cut.as_ref().is_some_and(|cut| cut.id() == id) {
            self.cut = None;
        }
    }

    /// The tasks whose number is above `seq`, in order.
    pub(crate) fn after(&self, seq: u64) -> impl Iterator<Item = &Task> {
        self.within((Bound::Excluded(seq), Bound::Unbounded))
    }

    pub(crate) fn within(&self, seqs: (Bound<u64>, Bound<u64>)) -> impl DoubleEndedIterator<Item = &Task> {
        self.by_seq.range(seqs).map(|(_, task)| &**task)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_table_of_ids_is_large() {
        let mut ids = Ids::default();
        (0..100_000).for_each(|seq| ids.insert(&format!("run-7/{seq}"), seq));
        let largest = ids.tables.iter().map(HashTable::len).max().unwrap();
        assert!(largest < 600, "{largest} of 100,000 ids are in one table");
        assert!(ids.candidates("run-7/7").eq([7]) && ids.candidates("run-7/x").next().is_none());
        // As if two ids had the same hash.
        ids.insert("run-7/7", 100_000);
        ids.remove("run-7/7", 7);
        assert!(ids.candidates("run-7/7").eq([100_000]));
    }
}
