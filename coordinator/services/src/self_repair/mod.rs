//! Self-repair: what a node repairs by itself, unasked.
//!
//! The node repairs only two things. Both can be derived from the state machine, so their repair endangers nothing:
//! - The database is rebuilt while the node serves. That happens if the database can't be opened, if it is found
//!   damaged when it is reopened, or if its *backlog* (the effects that wait to be written to it) has overflowed.
//! - A snapshot file that was deleted or damaged is replaced by a new snapshot. Each periodic check here only looks at
//!   the file with `stat`, and reads it if it was touched. The background integrity check and a clean stop always
//!   read it.
//!
//! The log *names* one snapshot file, which is the one that a restart would load. So a new snapshot has replaced a
//! damaged one only once the log names it.
//!
//! Invariants:
//! - The state machine, the log and the vote are never touched. Repairing them involves the other nodes
//!   ([`coordinator_node::repair::force_sync`]).
//! - A replaced file goes into quarantine, and a new snapshot is durable before the log names it.
//! - The pause between attempts grows, and their number is limited (`Attempts`). After the last attempt, an operator
//!   or the recovery daemon is notified, and the node stops retrying.

mod attempts;

use attempts::{Attempts, MAX_ATTEMPTS};

use crate::integrity::{DutyCycle, Integrity, Part};
use api::admin::Rebuilt;
use api::cluster::Role;
use api::service::Reason;
use coordinator_core::machine::Machine;
use coordinator_node::Node;
use coordinator_node::capacity::DiskLevel;
use coordinator_node::operations::Operation;
use coordinator_node::raft::snapshots::SnapshotName;
use coordinator_store::quarantine::quarantine;
use coordinator_store::{Rebuild, Store};
use coordinator_telemetry::{REPAIRED_PARTS, Telemetry};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How often the node checks whether something needs repair.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a rebuild of the database may take.
const REBUILD_LIMIT: Duration = Duration::from_secs(1800);
/// How long a snapshot may take.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(300);
/// How long a stop may be delayed to check the snapshot and replace it.
const STOP_LIMIT: Duration = Duration::from_secs(20);
/// How long the log may take to record a new snapshot's name.
const NAME_LIMIT: Duration = Duration::from_secs(30);
/// How often the log is polled for the new snapshot's name.
const NAME_POLL: Duration = Duration::from_millis(50);
/// Tasks copied out of the machine under one lock.
const TASKS_AT_ONCE: usize = 256;

/// A part that the node can repair. Its number is its index in `Repairer::attempts` and in [`REPAIRED_PARTS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RepairTarget {
    Db,
    Snapshot,
}

/// Repairs this node. Cheap to clone.
#[derive(Clone)]
pub struct SelfRepair {
    inner: Arc<Repairer>,
}

struct Repairer {
    node: Node,
    store: Arc<Store>,
    integrity: Integrity,
    telemetry: Telemetry,
    data_dir: PathBuf,
    /// The start of the clock on which attempts are timed.
    began: Instant,
    /// The attempts so far, indexed by [`RepairTarget`].
    attempts: Mutex<[Attempts; 2]>,
}

impl SelfRepair {
    pub fn new(
        node: Node,
        store: Arc<Store>,
        integrity: Integrity,
        telemetry: Telemetry,
        data_dir: PathBuf,
    ) -> SelfRepair {
        let began = Instant::now();
        let attempts = Mutex::default();
        SelfRepair {
            inner: Arc::new(Repairer { node, store, integrity, telemetry, data_dir, began, attempts }),
        }
    }

    /// Checks and repairs periodically, until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            self.check_and_repair().await;
            tokio::select! { () = stop.cancelled() => {}, () = tokio::time::sleep(CHECK_INTERVAL) => {} }
        }
    }

    /// Checks once, and repairs what is damaged.
    async fn check_and_repair(&self) {
        let node = &self.inner.node;
        let is_serving = matches!(node.view().role, Role::Leader | Role::Follower | Role::Learner);
        if !is_serving {
            return;
        }

        self.check_and_repair_snapshot().await;
        self.check_and_repair_db().await;
    }

    /// Rebuilds the database if it is damaged or has missed effects.
    async fn check_and_repair_db(&self) {
        let node = &self.inner.node;
        // On a full or failing disk nothing can be rebuilt. The database's errors then come from the disk, and are no
        // sign of damage.
        if node.disk_obstacle().is_some() {
            return;
        }

        let health = self.inner.store.health();
        if health.needs_rebuild || health.damaged {
            // Only an operator replaces a file of another program or version (`not_ours`). And before the first entry
            // is applied, there is nothing to rebuild from.
            let may_rebuild = !health.not_ours && node.applied_index() > 0;
            if may_rebuild && self.is_due(RepairTarget::Db) {
                self.repair_db(health.detail, health.unusable).await;
            }
        } else {
            self.record_healthy(RepairTarget::Db);
        }
    }

    /// Repairs the snapshot if it is known to be damaged. Otherwise looks for damage, which the next call repairs.
    ///
    /// The delay is deliberate. A snapshot may be missing because the whole data directory was removed, and the node
    /// must not recreate a part of such a directory. By the next call, the node has noticed the removal.
    async fn check_and_repair_snapshot(&self) {
        let node = &self.inner.node;
        if node.disk_obstacle().is_some_and(|obstacle| obstacle.reason == Reason::DataRemoved) {
            return;
        }
        let snapshots = node.snapshots().clone();
        let Some(damaged) = snapshots.damaged() else {
            self.record_healthy(RepairTarget::Snapshot);
            let _ = tokio::task::spawn_blocking(move || snapshots.check_if_touched()).await;
            return;
        };

        if self.can_write_snapshot() && self.is_due(RepairTarget::Snapshot) {
            self.repair_snapshot(&damaged).await;
        }

        if self.snapshot_damage_remains(&damaged) {
            // Ask for an integrity check, which reports the damage.
            snapshots.request_check();
        } else {
            // While a snapshot is damaged, the state exists only in memory. So the next repair must not have to wait
            // because of this successful one.
            self.reset_attempts(RepairTarget::Snapshot);
        }
    }

    /// Whether the snapshot `original` is still the damaged one, or its replacement is damaged too. A replacement that
    /// was deleted does not count: that is a new fault, and no failure of the repair.
    fn snapshot_damage_remains(&self, original: &SnapshotName) -> bool {
        let snapshots = self.inner.node.snapshots();
        let Some(damaged) = snapshots.damaged() else { return false };
        damaged == *original || snapshots.path(&damaged.file).is_some_and(|path| path.exists())
    }

    /// Whether a snapshot can be written. It can if the disk has no problem. It also can if the disk is only so full
    /// that the node is read-only, because the remaining space is reserved for such work.
    fn can_write_snapshot(&self) -> bool {
        let node = &self.inner.node;
        let is_read_only = node.capacity().disk() == DiskLevel::ReadOnly;
        node.disk_obstacle().is_none_or(|obstacle| obstacle.reason == Reason::DiskFull && is_read_only)
    }

    /// Before a clean stop: reads the newest snapshot, and replaces a damaged one while the state is in memory.
    pub async fn secure_snapshot(&self) {
        let node = &self.inner.node;
        if node.named_snapshot().is_none() || !self.can_write_snapshot() {
            return;
        }

        let outcome = match tokio::time::timeout(STOP_LIMIT, self.replace_snapshot_if_damaged()).await {
            Ok(outcome) => outcome,
            Err(_) => Err(format!("it took longer than {} s", STOP_LIMIT.as_secs())),
        };
        match outcome {
            Ok(None) => {}
            Ok(Some(done)) => {
                program::passing!(warn, done, "this node repaired its snapshot before stopping")
            }
            Err(why) => program::passing!(
                error,
                why,
                "can't make sure that the snapshot is sound before stopping; check it with coordinator check-log"
            ),
        }
    }

    /// Reads the newest snapshot, and replaces it if it is damaged. Returns a sentence that says what was done, or
    /// `None` if the snapshot is intact.
    async fn replace_snapshot_if_damaged(&self) -> Result<Option<String>, String> {
        let node = &self.inner.node;
        let snapshots = node.snapshots().clone();
        let _ = tokio::task::spawn_blocking(move || snapshots.check_newest()).await;

        let Some(damaged) = node.snapshots().damaged() else { return Ok(None) };
        self.replace_snapshot(&damaged).await.map(Some)
    }

    /// Whether the node has stopped trying to rebuild its database.
    pub(crate) fn has_given_up_on_db(&self) -> bool {
        self.inner.attempts.lock()[RepairTarget::Db as usize].given_up()
    }

    fn is_due(&self, target: RepairTarget) -> bool {
        self.inner.attempts.lock()[target as usize].due(self.inner.began.elapsed())
    }

    fn record_healthy(&self, target: RepairTarget) {
        self.inner.attempts.lock()[target as usize].record_healthy(self.inner.began.elapsed());
    }

    fn reset_attempts(&self, target: RepairTarget) {
        self.inner.attempts.lock()[target as usize] = Attempts::default();
    }

    /// Counts a new attempt, and returns its number.
    fn begin_attempt(&self, target: RepairTarget) -> u32 {
        self.inner.attempts.lock()[target as usize].begin(self.inner.began.elapsed())
    }

    /// Counts and logs the outcome of an attempt. `damaged` is true if the part was damaged, and false if it was only
    /// incomplete or unavailable.
    fn end_attempt(
        &self,
        target: RepairTarget,
        attempt: u32,
        damaged: bool,
        outcome: Result<String, String>,
    ) {
        let part = REPAIRED_PARTS[target as usize];
        self.inner.telemetry.repaired(target as usize, outcome.is_ok());
        let why = match outcome {
            Ok(done) => {
                let event = api::report::LogEvent::SelfRepair.as_str();
                return program::passing!(
                    warn,
                    event,
                    part,
                    attempt,
                    damaged,
                    done,
                    "this node repaired itself"
                );
            }
            Err(why) => why,
        };

        let message = if attempt >= MAX_ATTEMPTS {
            "this node could not repair itself and has stopped retrying: see docs/storage.md, repair a node by hand"
        } else {
            "this node could not repair itself; retrying"
        };
        if damaged {
            program::diagnosed!("HoldfastIntegrityDamaged", error, part, attempt, why, "{message}");
        } else {
            program::diagnosed!("database_unavailable", error, part, attempt, why, "{message}");
        }
    }

    /// Rebuilds the database from memory. Normally this keeps the file and adds the missing rows, because the file may
    /// be the only copy of tasks that have left memory.
    ///
    /// If the file is `unusable`, it goes into quarantine and a new file is started. A file that turns out to be
    /// damaged when it is opened goes into quarantine too.
    async fn repair_db(&self, why: String, unusable: bool) {
        let Ok(operation) = self.begin_rebuild() else { return };
        let was_damaged = self.inner.store.health_in_memory().damaged;
        let attempt = self.begin_attempt(RepairTarget::Db);
        let mode = if unusable { Rebuild::Fresh { why: why.clone() } } else { Rebuild::Merge };
        program::passing!(warn, why, attempt, "rebuilding the database from memory");

        let self_repair = self.clone();
        let outcome = match tokio::task::spawn_blocking(move || self_repair.rebuild(mode, &operation)).await {
            Ok(Ok(rebuilt)) => Ok(format!(
                "the database holds the {} tasks in memory at index {}",
                rebuilt.tasks, rebuilt.index
            )),
            Ok(Err(why)) => Err(why),
            Err(join_error) => Err(join_error.to_string()),
        };

        // An undamaged database needs a rebuild whenever its backlog overflows, which may happen in every burst of
        // work. Those rebuilds must not use up the attempts.
        if outcome.is_ok() && !was_damaged {
            self.reset_attempts(RepairTarget::Db);
        }
        self.end_attempt(RepairTarget::Db, attempt, was_damaged, outcome);
    }

    /// Registers a rebuild, or returns the id of the one that is running.
    pub fn begin_rebuild(&self) -> Result<Operation, String> {
        self.inner.node.operation_book().begin_alone("rebuild_db", "reading the machine's records")
    }

    /// Writes the whole state machine to the database, at one index. Effects that are applied meanwhile
    /// wait, and are written afterwards. Blocks the calling thread.
    pub fn rebuild(&self, mode: Rebuild, operation: &Operation) -> Result<Rebuilt, String> {
        let Repairer { node, store, .. } = &*self.inner;
        let is_fresh = mode != Rebuild::Merge;
        let health_before = store.health_in_memory();
        // From here on, the store queues new effects instead of writing them. The hold must begin before the state is
        // read, so that the rebuild misses no later entry.
        let hold = store.hold();

        // Read a cut, which is a view of the state machine at one log index. It is read a few tasks at a time, so that
        // the applier never waits long for the machine's lock.
        let cut = node.with_machine_mut(Machine::begin_cut);
        let mut effects = cut.effects();
        let mut tasks = 0;
        loop {
            let read = node.with_machine_mut(|machine| machine.read_cut(&cut, TASKS_AT_ONCE));
            let chunk = read.ok_or("a snapshot was started while the records were being read; try again")?;
            if chunk.is_empty() {
                break;
            }
            tasks += chunk.len() as u64;
            chunk.effects(&mut effects);
        }
        node.with_machine_mut(|machine| machine.end_cut(&cut));

        let index = cut.index();
        operation.set_detail(format!("writing {tasks} tasks of index {index}"));
        store.rebuild(index, effects, mode);
        drop(hold);

        // Waiting for `index` alone is not enough, because the old file may have reached it already. `reopen` returns
        // only after the writer has done the rebuild.
        let waited = store.reopen(REBUILD_LIMIT).and_then(|_| store.wait_for(index, REBUILD_LIMIT));
        let health = store.health();
        waited.map_err(|e| format!("the database was not rebuilt: {e}"))?;
        if !health.healthy {
            return Err(format!("the database was not rebuilt: {}", health.detail));
        }

        // Forget the last check's result only if the file was replaced, or had been marked as damaged. A plain merge
        // does not remove damage that a check has found.
        if is_fresh || health.quarantined != health_before.quarantined || health_before.damaged {
            self.inner.integrity.forget(Part::Db);
        }
        tracing::info!(index, tasks, "the database was rebuilt from memory");
        let history_follows = store.history_may_be_incomplete();
        Ok(Rebuilt { index, tasks, quarantined: health.quarantined, history_follows })
    }

    /// Replaces a damaged snapshot. The log names the new one before the old one is moved.
    async fn repair_snapshot(&self, damaged: &SnapshotName) {
        let node = &self.inner.node;
        let Ok(_operation) = node.operation_book().begin_alone("mend_snapshot", "taking another snapshot")
        else {
            return;
        };
        let attempt = self.begin_attempt(RepairTarget::Snapshot);
        let outcome = self.replace_snapshot(damaged).await;
        let replaced = outcome.is_ok();
        let was_damaged = true;
        self.end_attempt(RepairTarget::Snapshot, attempt, was_damaged, outcome);
        if replaced {
            // The repair has cleared the log check's result, so check again in case the log has other damage.
            let integrity = self.inner.integrity.clone();
            let pace = DutyCycle::share(0.25);
            let ignore_progress = |_: String| {};
            let check = move || integrity.check(Part::Log, pace, &CancellationToken::new(), &ignore_progress);
            let _ = tokio::task::spawn_blocking(check).await;
        }
    }

    /// Takes a new snapshot, waits until the log names it, and moves the damaged file into quarantine. Returns a
    /// sentence that says what was done.
    async fn replace_snapshot(&self, damaged: &SnapshotName) -> Result<String, String> {
        let Repairer { node, integrity, data_dir, .. } = &*self.inner;
        let new = node.snapshot_now(SNAPSHOT_LIMIT).await?;
        let index = new.index;

        let deadline = tokio::time::Instant::now() + NAME_LIMIT;
        while node.named_snapshot().is_none_or(|named| !named.is_at_least(&new)) {
            if tokio::time::Instant::now() >= deadline {
                return Err(format!("the log did not record the snapshot at index {index}"));
            }
            tokio::time::sleep(NAME_POLL).await;
        }

        let path = node.snapshots().path(&damaged.file).ok_or("the damaged file has no place")?;
        let root = data_dir.join("quarantine");
        let integrity = integrity.clone();
        let snapshots = node.snapshots().clone();
        let moved = tokio::task::spawn_blocking(move || {
            let moved = quarantine(&[path], &root, "snapshot", "its bytes do not match what was written");
            snapshots.forget_damaged();
            integrity.forget(Part::Log);
            moved
        });
        let moved = moved.await.map_err(|e| e.to_string())?.map_err(|e| format!("quarantine: {e}"))?;

        Ok(match moved {
            Some(folder) => {
                format!(
                    "a snapshot at index {index} replaced the damaged one, which is now in {}",
                    folder.display()
                )
            }
            None => format!("a snapshot at index {index} replaced the one that was deleted"),
        })
    }
}
