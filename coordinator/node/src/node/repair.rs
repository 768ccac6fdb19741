//! What repairs and long operations need of a node: snapshots on demand, access to the state machine, the list of
//! running operations, and restarts.

use super::{Node, OPERATION_AFTER, SNAPSHOT_POLL};
use crate::operations::OperationBook;
use crate::raft::applier::{SnapshotRefused, Work};
use crate::raft::snapshots::SnapshotName;
use api::cluster::Operation;
use coordinator_core::machine::Machine;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

impl Node {
    /// The registry of operations that take longer than a request.
    pub fn operation_book(&self) -> &OperationBook {
        &self.shared.operations
    }

    /// A token that is cancelled when the process must restart, to finish a repair that was prepared on the disk.
    pub fn restart_token(&self) -> &CancellationToken {
        &self.shared.restart
    }

    /// Records the result of a check of the whole log. `damage` is `None` if the log is intact. A node with a damaged
    /// log stops voting once the other nodes can do without it.
    pub fn log_checked(&self, damage: Option<String>) {
        // The result is recorded only while Raft runs.
        self.shared.life.member(|_| self.shared.writer.disk.lock().damage = damage);
    }

    /// Whether there was a sign of damage in the log or a snapshot file since the last call.
    pub fn take_log_doubt(&self) -> bool {
        let log_doubt = self.shared.life.member(|member| member.log.take_check_request());
        self.shared.snapshots.take_check_request() || log_doubt.unwrap_or_default()
    }

    /// Whether a snapshot has failed since the last call because the records in memory contradict their hashes.
    pub fn take_state_check_request(&self) -> bool {
        self.shared.snapshots.take_state_check_request()
    }

    /// With a reason, stops serving reads. With `None`, serves them again.
    pub fn set_reads_blocked(&self, why: Option<String>) {
        self.shared.life.repair_state(why);
    }

    /// Takes a snapshot of the machine now, and waits until it is on disk.
    pub async fn snapshot_now(&self, limit: Duration) -> Result<SnapshotName, String> {
        let deadline = tokio::time::Instant::now() + limit;
        loop {
            let applier = self.shared.life.member(|member| member.applier.clone());
            let applier = applier.ok_or("Raft is not running on this node, so nothing is applied")?;
            let (waiter, outcome) = oneshot::channel();
            applier.send(Work::Snapshot(Some(waiter))).map_err(|_| "the applier has stopped")?;
            match tokio::time::timeout_at(deadline, outcome).await {
                Ok(Ok(Ok(name))) => return Ok(name),
                Ok(Ok(Err(SnapshotRefused::Busy))) => tokio::time::sleep(SNAPSHOT_POLL).await,
                Ok(Ok(Err(SnapshotRefused::Failed(why)))) => return Err(why),
                Ok(Err(_)) => return Err("the applier has stopped".into()),
                Err(_) => return Err(format!("no snapshot was written within {} s", limit.as_secs())),
            }
            if tokio::time::Instant::now() >= deadline {
                return Err(format!("another snapshot was still being written after {} s", limit.as_secs()));
            }
        }
    }

    /// Deletes the log entries and the older snapshots that this snapshot replaces, and waits up to `limit` for the
    /// deletion. Whatever the database or a fetching peer still needs is deleted later.
    pub async fn free_space_behind(&self, snapshot: &SnapshotName, limit: Duration) {
        // Stop keeping entries for peers that lag, up to the one before the snapshot's own entry.
        self.shared.limits.release(snapshot.index.saturating_sub(1));
        let first_index = || self.shared.life.member(|member| member.log.bounds().0);
        let deadline = tokio::time::Instant::now() + limit;
        // Wait until the log begins at the snapshot and the writer is idle. The writer deletes the old files only
        // after it has recorded the log's new beginning.
        while tokio::time::Instant::now() < deadline
            && (first_index().is_some_and(|first| first < snapshot.index)
                || self.shared.writer.busy_since.lock().is_some())
        {
            tokio::time::sleep(SNAPSHOT_POLL).await;
        }
        if let Some(named) = self.named_snapshot() {
            self.shared.snapshots.sweep_or_raise(&named);
        }
    }

    /// The snapshot that the log on disk refers to, and that a restart would therefore load.
    pub fn named_snapshot(&self) -> Option<SnapshotName> {
        let log = self.shared.life.member(|member| member.log.clone())?;
        log.named_snapshot()
    }

    /// The operations that have run for at least `OPERATION_AFTER`, oldest first. A slow write of the log and a slow
    /// batch of the applier count as operations too.
    pub fn operations(&self) -> Vec<Operation> {
        let now = jiff::Timestamp::now();
        let mut all = Vec::new();
        let mut add = |id: &str, kind: &str, took: Duration, detail: String| {
            if took >= OPERATION_AFTER {
                let age = jiff::SignedDuration::try_from(took).unwrap_or_default();
                all.push(Operation {
                    id: id.into(),
                    kind: kind.into(),
                    started_at: now.checked_sub(age).unwrap_or(now),
                    duration_seconds: took.as_secs_f64(),
                    detail,
                });
            }
        };
        if let Some(at) = *self.shared.writer.busy_since.lock() {
            add("log-write", "log_write", at.elapsed(), "writing and syncing the log".into());
        }
        if let Some(at) = *self.shared.applier.busy_since.lock() {
            add("apply", "apply", at.elapsed(), "applying committed entries".into());
        }
        for (id, kind, took, detail) in self.shared.operations.list() {
            add(&id, kind, took, detail);
        }
        all.sort_by_key(|operation| operation.started_at);
        all
    }

    /// Calls `work` with the state machine locked for writing. Use this only to begin, read or end a `Cut` (a view of
    /// the state machine as of one entry), which leaves the replicated state unchanged.
    pub fn with_machine_mut<T>(&self, work: impl FnOnce(&mut Machine) -> T) -> T {
        work(&mut self.shared.machine.write())
    }
}
