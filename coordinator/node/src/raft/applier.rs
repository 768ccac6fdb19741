//! The applier thread applies committed entries to the state machine, sends the replies to the waiting callers, and
//! passes the effects to the store.
//!
//! It also starts snapshots. A snapshot is written from a [`Cut`]: a view of the state machine as of one entry, which
//! another thread reads piece by piece while the applier goes on.
//!
//! Invariant: entries are applied in order, each once. An entry that can't be decoded, or one
//! of a kind this version does not know, stops the node instead of letting it diverge.

use crate::events::{Events, NewEvent};
use crate::operations::OperationBook;
use crate::raft::inbox::{AppliedCommand, Inbox, Input, Waiter};
use crate::raft::limits::{RaftLimits, THRESHOLD_BYTES};
use crate::raft::settings::Settings;
use crate::raft::snapshots::{SnapshotName, Snapshots};
use coordinator_core::command::{Batch, Reply};
use coordinator_core::machine::members::{MemberChange, Membership};
use coordinator_core::machine::{Cut, Machine};
use coordinator_core::replica::ConfOutcome;
use coordinator_store::{Rebuild, Store};
use coordinator_telemetry::slow_writes::CommittedWrite;
use coordinator_telemetry::{Telemetry, task_log};
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use program::condition::Reason;
use raft::eraftpb::{Entry, EntryType};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};

/// Snapshots that fail within this time of each other are one condition.
const SNAPSHOT_FAILURE_LIFETIME: Duration = Duration::from_secs(3_600);
/// How long the applier waits for a database whose backlog is nearly full and does not shrink.
const STORE_PATIENCE: Duration = Duration::from_secs(3);
/// How long the applier waits for such a database while the log is replayed. The wait is longer, because the database
/// may first have to be rebuilt.
const REPLAY_PATIENCE: Duration = Duration::from_secs(60);
/// How long a snapshot waits for the database to reach its index.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(30);

/// What the applier is given, in order.
pub enum Work {
    Apply(Vec<ToApply>),
    /// Replace the machine with this snapshot, which is in the folder and verified.
    Install(SnapshotName),
    /// Take a snapshot even if none is due: a caller asked for it, or a new member needs a snapshot that lists it as
    /// a member.
    Snapshot(Option<SnapshotWaiter>),
}

/// The caller that asked for a snapshot. If the answer is [`SnapshotRefused::Busy`], the caller should retry.
pub type SnapshotWaiter = oneshot::Sender<Result<SnapshotName, SnapshotRefused>>;

/// Why there is no snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotRefused {
    /// Another snapshot is being written.
    #[error("another snapshot is being written")]
    Busy,
    #[error("{0}")]
    Failed(String),
}

/// The shortest time between two automatic snapshots, unless the log is at its maximum length.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(10);
/// Tasks that are copied out of the machine under one lock.
const TASKS_AT_ONCE: usize = 256;

/// A caller that was refused because another snapshot is being written retries within this time.
const CALLER_RETRIES_WITHIN: Duration = Duration::from_millis(500);

/// What the applier remembers of snapshots.
struct LastSnapshot {
    /// The log index of the last snapshot.
    index: u64,
    began_at: Instant,
    /// The bytes of the entries that were applied since the last snapshot.
    log_bytes: u64,
    /// True while a snapshot thread runs.
    writing: Arc<AtomicBool>,
    /// The size of the newest snapshot, or 0 if there is none.
    state_bytes: Arc<AtomicU64>,
    /// When a caller was last told to retry.
    caller_refused_at: Option<Instant>,
}

/// A committed entry with the waiters of its commands, in their order.
pub struct ToApply {
    pub entry: Entry,
    /// Empty if another node proposed it.
    pub waiters: Vec<Waiter>,
    /// How long the entry has taken so far, if this node proposed it.
    pub write: Option<CommittedWrite>,
    /// For a membership change: the voters and learners after it, or why Raft refused it.
    pub conf: Option<ConfOutcome>,
}

/// Counters of the applier, read by health and metrics.
#[derive(Debug, Default)]
pub struct ApplierProgress {
    pub entries: AtomicU64,
    /// When the current batch started.
    pub busy_since: Mutex<Option<Instant>>,
}

/// What the applier works on.
pub struct Applier {
    pub machine: Arc<RwLock<Machine>>,
    /// Where the applier publishes the state machine's settings.
    pub settings: Arc<Settings>,
    /// Receives the effects of the entries, in order. Appending to it never blocks.
    pub store: Arc<Store>,
    pub snapshots: Snapshots,
    /// Decides when a snapshot is due.
    pub limits: Arc<RaftLimits>,
    /// Index of the newest snapshot.
    pub snapshot_index: u64,
    /// Returns the snapshot that the log on disk refers to. Older snapshot files may be deleted.
    pub named_snapshot: Arc<dyn Fn() -> Option<SnapshotName> + Send + Sync>,
    /// Lists a snapshot while it is being written.
    pub operations: OperationBook,
    /// Receives the events of applied entries and of snapshots.
    pub events: Events,
    /// Entries up to this index are replayed from before the restart, so metrics and events leave them out.
    pub replay_until: u64,
    /// The inbox of the Raft driver, to which the applier reports the applied index.
    pub inbox: Inbox,
    /// Wakes those who wait for an index.
    pub applied: Arc<watch::Sender<u64>>,
    pub progress: Arc<ApplierProgress>,
    pub telemetry: Telemetry,
    /// Called when the members have changed.
    pub members_changed: Arc<dyn Fn(&Membership) + Send + Sync>,
    /// Called with the reason when the node has to stop participating.
    pub fail: Arc<dyn Fn(String) + Send + Sync>,
}

impl Applier {
    /// Works until the queue closes or an entry can't be applied.
    pub fn run(self, queue: &Receiver<Work>) {
        let mut last = self.last_snapshot_at_start();
        while let Ok(work) = queue.recv() {
            if let Work::Apply(batch) = &work {
                let is_replay = batch.first().is_some_and(|item| item.entry.index <= self.replay_until);
                self.store.wait_for_room(if is_replay { REPLAY_PATIENCE } else { STORE_PATIENCE });
            }

            *self.progress.busy_since.lock() = Some(Instant::now());
            let result = match work {
                Work::Apply(batch) => {
                    last.log_bytes += batch.iter().map(|item| item.entry.data.len() as u64).sum::<u64>();
                    self.apply(batch).and_then(|()| self.snapshot_if_due(&mut last))
                }
                Work::Install(name) => self.install(&name).map(|()| {
                    last.index = name.index;
                    last.log_bytes = 0;
                    last.state_bytes.store(name.bytes, Ordering::Relaxed);
                }),
                Work::Snapshot(waiter) => self.snapshot(&mut last, waiter),
            };
            *self.progress.busy_since.lock() = None;

            if let Err(why) = result {
                program::diagnosed!(
                    "log_damaged",
                    error,
                    why,
                    "can't apply an entry; the node stops participating"
                );
                (self.fail)(why);
                return;
            }
        }
    }

    fn last_snapshot_at_start(&self) -> LastSnapshot {
        LastSnapshot {
            index: self.snapshot_index,
            began_at: Instant::now(),
            log_bytes: 0,
            writing: Arc::default(),
            state_bytes: Arc::new(AtomicU64::new(self.snapshots.newest().map_or(0, |name| name.bytes))),
            caller_refused_at: None,
        }
    }

    /// Takes an automatic snapshot if one is due, unless a caller was just told to retry its own request for one. Under
    /// heavy writes, the next automatic snapshot is due as soon as the last one is done. So without this exception, the
    /// caller would never get a turn.
    fn snapshot_if_due(&self, last: &mut LastSnapshot) -> Result<(), String> {
        if last.caller_refused_at.is_some_and(|at| at.elapsed() < CALLER_RETRIES_WITHIN) {
            return Ok(());
        }

        let new_entries = self.machine.read().applied_index().saturating_sub(last.index);
        let limits = (self.limits.snapshot_threshold_entries(), self.limits.max_log_entries());
        let state_bytes = last.state_bytes.load(Ordering::Relaxed);
        if is_snapshot_due(new_entries, limits, last.began_at.elapsed(), last.log_bytes, state_bytes) {
            self.snapshot(last, None)
        } else {
            Ok(())
        }
    }

    /// Begins a cut of the state machine between two batches. A separate thread writes the cut to a snapshot file,
    /// while the applier keeps applying.
    fn snapshot(&self, last: &mut LastSnapshot, waiter: Option<SnapshotWaiter>) -> Result<(), String> {
        if last.writing.swap(true, Ordering::AcqRel) {
            if let Some(waiter) = waiter {
                last.caller_refused_at = Some(Instant::now());
                let _ = waiter.send(Err(SnapshotRefused::Busy));
            }
            return Ok(());
        }
        if waiter.is_some() {
            last.caller_refused_at = None;
        }

        let cut = self.machine.write().begin_cut();
        self.limits.note_growth(cut.index().saturating_sub(last.index), last.log_bytes);
        last.index = cut.index();
        last.began_at = Instant::now();
        last.log_bytes = 0;

        let writer = SnapshotThread {
            machine: self.machine.clone(),
            store: self.store.clone(),
            snapshots: self.snapshots.clone(),
            inbox: self.inbox.clone(),
            named_snapshot: self.named_snapshot.clone(),
            operations: self.operations.clone(),
            events: self.events.clone(),
            telemetry: self.telemetry.clone(),
            writing: last.writing.clone(),
            state_bytes: last.state_bytes.clone(),
        };
        let thread =
            std::thread::Builder::new().name("snapshot".into()).spawn(move || writer.run(cut, waiter));
        thread.map(drop).map_err(|e| format!("can't start a thread: {e}"))
    }

    /// Replaces the state machine with a snapshot from the leader, and fills the database from it.
    fn install(&self, name: &SnapshotName) -> Result<(), String> {
        let machine = self.snapshots.read(name).map_err(|e| e.to_string())?;
        let effects = machine.effects_for_rebuild();
        let log_ms = machine.log_ms();
        let members = machine.members().clone();

        coordinator_store::failpoint!("install_before_swap");
        self.settings.publish(&machine);
        *self.machine.write() = machine;
        self.snapshots.set_newest(name);
        (self.members_changed)(&members);
        self.store.rebuild(name.index, effects, Rebuild::Merge);
        self.applied.send_replace(name.index);
        coordinator_store::failpoint!("install_after_swap");

        self.inbox.send(Input::Installed(name.index, log_ms));
        tracing::info!(index = name.index, bytes = name.bytes, "installed a snapshot from the leader");
        let detail = format!("index {}, {} bytes, from the leader", name.index, name.bytes);
        self.events.noticed(name.term, NewEvent::new("snapshot_installed", self.events.node_id(), detail));
        Ok(())
    }

    /// Applies a batch of entries under the machine's lock, and then answers the waiting callers.
    fn apply(&self, batch: Vec<ToApply>) -> Result<(), String> {
        coordinator_store::failpoint!("apply_before");
        let started = Instant::now();
        let count = batch.len();
        let mut answers = Vec::new();
        // For each entry that this node proposed: its times, and how many commands the entry has.
        let mut proposed = Vec::new();
        let mut index = 0;
        let mut members = None;

        {
            let mut machine = self.machine.write();
            for item in batch {
                index = item.entry.index;
                // Let waiting readers take the lock between two entries. A waiting reader blocks its thread, which other
                // work needs.
                RwLockWriteGuard::bump(&mut machine);
                let replies = match item.entry.get_entry_type() {
                    EntryType::EntryNormal => {
                        self.apply_entry(&mut machine, &item.entry, item.write.is_some())?
                    }
                    _ => {
                        let reply = self.apply_change(&mut machine, &item.entry, item.conf.as_ref())?;
                        members = Some(machine.members().clone());
                        vec![reply]
                    }
                };

                self.settings.receipts.lock().note(index, &item.entry.context, &replies);
                proposed.extend(item.write.map(|write| (write, item.waiters.len())));
                answers.extend(
                    item.waiters
                        .into_iter()
                        .zip(replies)
                        .map(|(waiter, reply)| (waiter, AppliedCommand { index, reply })),
                );
            }
            self.settings.publish(&machine);
        }

        self.progress.entries.fetch_add(count as u64, Ordering::Relaxed);
        self.telemetry.applied(started.elapsed());
        if let Some(members) = members {
            (self.members_changed)(&members);
        }
        self.applied.send_replace(index);

        coordinator_store::failpoint!("apply_before_answer");
        for (waiter, applied) in answers {
            // The caller may have given up; the command is applied anyway.
            let _ = waiter.send(Ok(applied));
        }
        for (write, commands) in proposed {
            let name_of = |peer| Some(self.machine.read().members().records.get(&peer)?.node_id.clone());
            self.telemetry.answered(commands, &write, Instant::now(), name_of);
        }
        coordinator_store::failpoint!("apply_after_answer");

        self.inbox.send(Input::Applied(index));
        Ok(())
    }

    /// Applies the commands of one entry and returns their replies.
    fn apply_entry(
        &self,
        machine: &mut Machine,
        entry: &Entry,
        proposed_here: bool,
    ) -> Result<Vec<Reply>, String> {
        let index = entry.index;
        let term = entry.term;
        let traces = self.telemetry.traces();
        let mut applying = traces.applying(entry, index <= self.replay_until);
        let mut effects = Vec::new();
        let mut replies = Vec::new();

        if !entry.data.is_empty() {
            let batch = Batch::decode(&entry.data).map_err(|e| format!("entry {index}: {e}"))?;
            replies.reserve(batch.commands.len());
            for (position, command) in batch.commands.iter().enumerate() {
                machine.admit(command).map_err(|why| format!("entry {index}: {why}"))?;
                let span = traces.begin(&applying, position);
                let first = effects.len();
                replies.push(machine.apply_logged(index, term, &batch, command, &mut effects));
                if let Some(span) = span {
                    applying.applied(span, first..effects.len());
                }
            }
        }
        machine.finish_entry(index, term, &entry.data);

        // A replayed entry was already counted and reported before the restart.
        if index > self.replay_until {
            self.telemetry.effects(&effects);
            traces.log_applied(index, term, &effects, applying, proposed_here);
            self.events.applied(index, term, &effects);
        } else {
            traces.remember(&effects, &applying);
        }
        self.store.append(index, effects);
        Ok(replies)
    }

    /// Applies a membership change: stores the voters and learners that Raft computed, and the new members' records.
    /// If Raft refused the change, the reply says so.
    fn apply_change(
        &self,
        machine: &mut Machine,
        entry: &Entry,
        conf: Option<&ConfOutcome>,
    ) -> Result<Reply, String> {
        let index = entry.index;
        let unreadable =
            |why: String| format!("entry {index} changes the membership and can't be read: {why}");
        let conf = conf.ok_or_else(|| unreadable("Raft does not know its form".into()))?;
        let change = MemberChange::decode(&entry.data).map_err(unreadable)?;

        let mut effects = Vec::new();
        let reply = match &conf.refused {
            None => machine.change_members(index, &change, &conf.state, &mut effects),
            Some(why) => Reply::Refused {
                code: api::ErrorCode::InvalidState,
                detail: format!("Raft refused it: {why}"),
                limit: None,
            },
        };
        machine.finish_entry(index, entry.term, &entry.data);

        if index > self.replay_until {
            task_log::applied(index, entry.term, &effects);
            self.events.applied(index, entry.term, &effects);
        }
        self.store.append(index, effects);
        Ok(reply)
    }
}

/// Whether a snapshot is due, given the `entries` and `log_bytes` that were logged since the last snapshot.
///
/// `threshold` and `most` are numbers of entries. A snapshot is always due once there are `most` entries. Before that,
/// all of these must hold:
///
/// - The entries have reached `threshold`, or their bytes have reached `THRESHOLD_BYTES`.
/// - `SNAPSHOT_PAUSE` has passed since the last snapshot.
/// - The log has grown by at least a quarter of `state_bytes`, the size of the last snapshot.
fn is_snapshot_due(
    entries: u64,
    (threshold, most): (u64, u64),
    since_last: Duration,
    log_bytes: u64,
    state_bytes: u64,
) -> bool {
    let worth_it = since_last >= SNAPSHOT_PAUSE && log_bytes * 4 >= state_bytes;
    let over_threshold = entries >= threshold || log_bytes >= THRESHOLD_BYTES;
    (over_threshold && worth_it) || entries >= most
}

/// The thread that writes a cut to a snapshot file.
struct SnapshotThread {
    store: Arc<Store>,
    machine: Arc<RwLock<Machine>>,
    snapshots: Snapshots,
    inbox: Inbox,
    named_snapshot: Arc<dyn Fn() -> Option<SnapshotName> + Send + Sync>,
    operations: OperationBook,
    events: Events,
    telemetry: Telemetry,
    writing: Arc<AtomicBool>,
    state_bytes: Arc<AtomicU64>,
}

impl SnapshotThread {
    fn publish_event(&self, term: u64, kind: &'static str, detail: String) {
        self.events.noticed(term, NewEvent::new(kind, self.events.node_id(), detail));
    }

    /// Waits until the database has reached the snapshot's `index`. A restart begins at the snapshot, so a task that
    /// left memory earlier must be in the database by then.
    ///
    /// The wait ends early if the database has failed, and times out if it hangs, so that the log can still be
    /// compacted. The database's gap is then counted and filled later.
    fn await_store(&self, index: u64) {
        let deadline = Instant::now() + SNAPSHOT_PATIENCE;
        while self.store.needs_log_after() < index && Instant::now() < deadline {
            if self.store.wait_for(index, Duration::from_millis(200)).is_ok() {
                return;
            }
        }
    }

    /// Writes the snapshot, and reports the outcome to the driver and to the caller that asked for it, if any.
    fn run(self, cut: Cut, waiter: Option<SnapshotWaiter>) {
        coordinator_store::background::yield_to_others();
        let began = Instant::now();
        let index = cut.index();

        let operation = self.operations.begin("snapshot", format!("writing the state at index {index}"));
        let next = || self.machine.write().read_cut(&cut, TASKS_AT_ONCE);
        let written = self.snapshots.write(&cut, next);
        self.machine.write().end_cut(&cut);
        self.await_store(index);
        drop(operation);

        let outcome = match written {
            Ok(name) => {
                tracing::debug!(
                    index,
                    bytes = name.bytes,
                    took_ms = began.elapsed().as_millis(),
                    "wrote a snapshot"
                );
                self.machine.write().finish_migration();
                Reason::CannotTidy.about("snapshot").clear();
                self.telemetry.snapshot_written(began.elapsed(), name.bytes);
                self.publish_event(
                    cut.term(),
                    "snapshot_written",
                    format!("index {index}, {} bytes", name.bytes),
                );
                self.state_bytes.store(name.bytes, Ordering::Relaxed);
                self.inbox.send(Input::SnapshotWritten(name.clone(), cut.conf_state()));
                if let Some(named) = (self.named_snapshot)() {
                    self.snapshots.sweep_or_raise(&named);
                }
                Ok(name)
            }
            Err(error) => {
                // The log is not compacted. The applier tries again when the next snapshot is due.
                Reason::CannotTidy.about("snapshot").recur(
                    SNAPSHOT_FAILURE_LIFETIME,
                    format!("can't write a snapshot: {error}"),
                    "Fix what the error names. The log grows until a snapshot succeeds.",
                );
                self.telemetry.snapshot_failed();
                self.publish_event(cut.term(), "snapshot_failed", error.to_string());
                Err(SnapshotRefused::Failed(error.to_string()))
            }
        };

        self.writing.store(false, Ordering::Release);
        waiter.map(|waiter| waiter.send(outcome));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::inbox::inbox;
    use coordinator_config::Config;
    use coordinator_store::StoreOptions;
    use std::path::Path;

    /// An applier for which a snapshot is due with every second entry.
    fn applier(folder: &Path) -> Applier {
        let config = serde_json::json!({"node_id": "n1", "data_dir": folder, "host": "127.0.0.1",
            "enable_redundancy": false, "snapshot_threshold": 1, "max_log_size": 2});
        let config: Config = serde_json::from_value(config).unwrap();
        let options = StoreOptions { linger: Duration::from_secs(3600), ..StoreOptions::default() };
        Applier {
            machine: Arc::new(RwLock::new(Machine::new())),
            settings: Arc::default(),
            store: Store::open(folder.join("database"), options).unwrap().0.into(),
            snapshots: Snapshots::new(folder),
            limits: Arc::new(RaftLimits::new(&config)),
            snapshot_index: 0,
            named_snapshot: Arc::new(|| None),
            operations: OperationBook::default(),
            events: Events::new("n1", "boot"),
            replay_until: 0,
            inbox: inbox().0,
            applied: Arc::new(watch::channel(0).0),
            progress: Arc::default(),
            telemetry: Telemetry::new("n1").unwrap(),
            members_changed: Arc::new(|_| ()),
            fail: Arc::new(|why| panic!("{why}")),
        }
    }

    fn apply_empty(applier: &Applier, index: u64) {
        applier.machine.write().finish_entry(index, 1, &[]);
        applier.store.append(index, Vec::new());
    }

    #[test]
    fn a_snapshot_is_not_ahead_of_the_database() {
        let folder = tempfile::tempdir().unwrap();
        let applier = applier(folder.path());
        apply_empty(&applier, 2);
        let (waiter, answer) = oneshot::channel();
        applier.snapshot(&mut applier.last_snapshot_at_start(), Some(waiter)).unwrap();
        assert_eq!((answer.blocking_recv().unwrap().unwrap().index, applier.store.applied_index()), (2, 2));
        applier.store.close();
    }

    /// Under heavy writes, a snapshot is due as soon as the previous one is done: a caller would always find
    /// another under way.
    #[test]
    fn a_snapshot_that_somebody_asks_for_goes_before_the_next_that_is_due() {
        let folder = tempfile::tempdir().unwrap();
        let applier = applier(folder.path());
        let mut last = applier.last_snapshot_at_start();
        let written = |last: &LastSnapshot| {
            while last.writing.load(Ordering::Acquire) {
                std::thread::yield_now();
            }
        };
        let entries = |upto| apply_empty(&applier, upto);

        entries(2);
        applier.snapshot_if_due(&mut last).unwrap();
        assert_eq!(last.index, 2, "one is due");
        // It is still being written when a caller asks.
        written(&last);
        last.writing.store(true, Ordering::Release);
        let ask = |last: &mut LastSnapshot| {
            let (waiter, answer) = oneshot::channel();
            applier.snapshot(last, Some(waiter)).unwrap();
            answer
        };
        assert_eq!(ask(&mut last).blocking_recv().unwrap(), Err(SnapshotRefused::Busy));
        last.writing.store(false, Ordering::Release);

        entries(5);
        applier.snapshot_if_due(&mut last).unwrap();
        assert_eq!(last.index, 2, "the next that is due waits for who was put off");
        let name = ask(&mut last).blocking_recv().unwrap().unwrap();
        assert_eq!((name.index, last.index), (5, 5));
        written(&last);

        entries(8);
        applier.snapshot_if_due(&mut last).unwrap();
        assert_eq!(last.index, 8, "nobody waits any more");
        written(&last);

        // Who was put off and does not come again holds nothing up for long.
        entries(11);
        last.caller_refused_at = Instant::now().checked_sub(CALLER_RETRIES_WITHIN);
        applier.snapshot_if_due(&mut last).unwrap();
        assert_eq!(last.index, 11);
        written(&last);
        applier.store.close();
    }

    #[test]
    fn a_snapshot_is_due_when_it_is_worth_its_bytes_or_the_log_is_full() {
        let limits = (1_000, 10_000);
        let after = |entries, log_bytes, state_bytes| {
            is_snapshot_due(entries, limits, SNAPSHOT_PAUSE, log_bytes, state_bytes)
        };
        assert!(!after(999, 1 << 20, 0), "below the threshold");
        assert!(after(20, THRESHOLD_BYTES, 0), "few entries, but large ones");
        assert!(after(1_000, 0, 0), "an empty state costs nothing");
        assert!(!after(9_999, 249, 1_000), "too little was written for so large a state");
        assert!(after(1_000, 250, 1_000));
        assert!(
            !is_snapshot_due(9_999, limits, SNAPSHOT_PAUSE - Duration::from_millis(1), 1 << 20, 0),
            "too soon"
        );
        assert!(
            is_snapshot_due(10_000, limits, Duration::ZERO, 0, 1 << 40),
            "the log is as long as it may be"
        );
    }
}
