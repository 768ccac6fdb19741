//! Chores: the work that the writer thread does between two batches. A chore reopens the file, adds rows from elsewhere
//! (such as a peer's history), deletes old history, or compacts the file.
//!
//! No effects are written during a chore, so every chore except compaction is short. The caller blocks until its chore
//! is done, so HTTP handlers must call from a thread for blocking work.

use super::retention::{Retention, prune};
use super::row::Row;
use super::table::Table;
use super::transaction::Transaction;
use super::writer::Writer;
use super::{Store, StoreError};
use crossbeam_channel::{Receiver, RecvTimeoutError};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// One piece of work for the writer. Its outcome is a number of rows, or of freed bytes for `Compact`.
pub(super) enum Chore {
    /// Reopens the file, so that what is read next comes from the disk.
    Reopen,
    /// Adds each of `rows` that the table does not have yet.
    Add { table: &'static Table, rows: Vec<Row<'static>> },
    /// Deletes some of the oldest history.
    Prune(Retention),
    /// Returns the space of deleted rows to the file system.
    Compact { reserve_bytes: u64 },
}

/// A chore and the caller that waits for it.
pub(super) struct ChoreRequest {
    pub(super) chore: Chore,
    pub(super) done: crossbeam_channel::Sender<Result<u64, StoreError>>,
}

impl Store {
    /// Reopens the file, which reveals whether it was damaged, truncated or removed while it was open. Returns the
    /// number of rows in the file.
    pub fn reopen(&self, limit: Duration) -> Result<u64, StoreError> {
        self.run_chore(Chore::Reopen, limit)
    }

    /// Deletes at most a few thousand finished tasks that are beyond the retention. Returns how
    /// many rows were deleted; 0 means that none is left to delete.
    pub fn prune(&self, retention: Retention, limit: Duration) -> Result<u64, StoreError> {
        self.run_chore(Chore::Prune(retention), limit)
    }

    /// Shrinks the file if much of it is unused, and returns the number of bytes freed.
    ///
    /// Compaction copies the rows into a new file, and must leave `reserve_bytes` of the disk free. `progress` is
    /// called with the new file's size whenever that file grows. If it does not grow for `limit`, this returns
    /// [`StoreError::Busy`].
    pub fn compact(
        &self,
        reserve_bytes: u64,
        limit: Duration,
        progress: impl Fn(u64),
    ) -> Result<u64, StoreError> {
        let outcome = self.queue(Chore::Compact { reserve_bytes })?;

        let mut copied = 0;
        let mut grown_at = Instant::now();
        loop {
            match receive(&outcome, Duration::from_millis(500)) {
                Err(StoreError::Busy { .. }) if grown_at.elapsed() < limit => {}
                Err(StoreError::Busy { .. }) => return Err(StoreError::Busy { seconds: limit.as_secs() }),
                done => return done,
            }
            if self.compacted_bytes() > copied {
                copied = self.compacted_bytes();
                grown_at = Instant::now();
                progress(copied);
            }
        }
    }

    /// Queues a chore for the writer, and waits at most `limit` for its outcome.
    pub(super) fn run_chore(&self, chore: Chore, limit: Duration) -> Result<u64, StoreError> {
        receive(&self.queue(chore)?, limit)
    }

    /// Queues a chore for the writer, and returns the channel on which its outcome arrives.
    fn queue(&self, chore: Chore) -> Result<Receiver<Result<u64, StoreError>>, StoreError> {
        let (done, outcome) = crossbeam_channel::bounded(1);
        {
            let mut backlog = self.shared.backlog.lock();
            if backlog.closing || self.shared.ended.load(Ordering::Acquire) {
                return Err(StoreError::Absent { why: "it is closed".into() });
            }
            backlog.chores.push_back(ChoreRequest { chore, done });
        }
        self.shared.work.notify_one();
        Ok(outcome)
    }
}

/// Waits at most `limit` for a chore's outcome.
fn receive(outcome: &Receiver<Result<u64, StoreError>>, limit: Duration) -> Result<u64, StoreError> {
    outcome.recv_timeout(limit).map_err(|error| match error {
        RecvTimeoutError::Timeout => StoreError::Busy { seconds: limit.as_secs() },
        RecvTimeoutError::Disconnected => StoreError::Absent { why: "it was closed".into() },
    })?
}

impl Writer {
    pub(super) fn do_chore(&mut self, request: ChoreRequest) {
        let outcome = match request.chore {
            Chore::Reopen => self.checkpoint_and_reopen(|| ()),
            Chore::Compact { reserve_bytes } => self.compact(reserve_bytes),
            Chore::Add { table, rows } => {
                self.in_transaction(|transaction| transaction.add_missing(table, rows))
            }
            Chore::Prune(retention) => {
                let shared = Arc::clone(&self.shared);
                self.in_transaction(|transaction| prune(transaction, &shared.coverage, retention))
            }
        };
        // The caller may have given up.
        let _ = request.done.send(outcome);
    }

    /// Runs `work` in one transaction, and updates the store's status with the outcome.
    fn in_transaction(
        &mut self,
        work: impl FnOnce(&mut Transaction) -> Result<u64, StoreError>,
    ) -> Result<u64, StoreError> {
        let Some(open) = &mut self.open else {
            return Err(StoreError::Absent { why: "the file is not open".into() });
        };
        let outcome = open.transaction(work);
        self.shared.status.lock().rows.clone_from(&open.rows);
        match &outcome {
            Err(error) if error.is_damage() => self.record_failure(error),
            // Reopen the file, because the error may have made DuckDB's instance unusable.
            Err(StoreError::DuckDb { .. }) => {
                let reopened = self.close_and_open(|| ());
                if reopened.is_err() {
                    self.mark_stale();
                }
            }
            _ => {}
        }
        outcome
    }

    /// Writes a checkpoint, closes the file and opens it again. Calls `while_closed` in between, but only if the
    /// checkpoint succeeded. Returns the number of rows in the file.
    pub(super) fn checkpoint_and_reopen(&mut self, while_closed: impl FnOnce()) -> Result<u64, StoreError> {
        let Some(open) = &self.open else {
            return Err(StoreError::Absent { why: "the file is not open".into() });
        };

        self.save_if_unlinked()?;
        let checkpoint = {
            // An open transaction of a reader would make the checkpoint fail.
            let _readers_locked_out = (self.shared.exports.write(), self.shared.reader.lock());
            open.checkpoint()
        };

        self.close_and_open(|| {
            if checkpoint.is_ok() {
                while_closed();
            }
        })
        .inspect_err(|_| self.mark_stale())?;

        // A failed checkpoint counts as a fault of the store only if it met damage. If it merely lacked space or
        // memory, no rows are lost: they are in the write-ahead log.
        if let Err(error) = &checkpoint
            && error.is_damage()
        {
            self.record_failure(error);
        }
        checkpoint.map(|()| self.shared.status.lock().rows.values().sum())
    }
}
