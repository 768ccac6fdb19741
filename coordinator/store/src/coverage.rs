//! Keeps track of whether a node's history is complete.
//!
//! Tasks have consecutive numbers, so a node can tell by itself which tasks it lacks. Every task must be in the state
//! machine, in the database, deleted by retention, or waived. The history is *complete* (`is_whole`) if that is so.
//!
//! Terms:
//! - A *count* checks every task number against that rule. The crate `coordinator_services` runs the counts, and
//!   copies the missing tasks from other nodes.
//! - A task is *waived* if its absence is known and accepted.
//! - A *gap* is a part of the log whose rows the database may lack, as after a rebuild.
//! - The *coverage* records the deleted tasks, the waived tasks and the gap. It is saved in a file beside the
//!   database, so that it survives damage to the database.
//!
//! Invariant: the empty file `*.history-wanted` is created before a gap arises, and is removed only when a count finds
//! the history complete. So a node that restarts in between still knows that it may lack tasks.

use super::files::{coverage_path, wanted_path};
use super::quarantine::{MANIFEST, database_in, last_copies};
use super::query::VALID;
use super::select::{all, numbers};
use super::table::{ATTEMPTS, TASK_TABLES};
use super::{Ranges, Store, StoreError};
use api::history::{HistoryState, HistoryStatus};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::SystemTime;

/// The size of a *bucket*, which is a range of consecutive task numbers. Nodes compare their histories by bucket.
pub const BUCKET_TASKS: u64 = 1024;

/// The *digest* of each bucket, which is a hash of its rows in one table. The outer key is the table's name, and the
/// inner key is the bucket's first task number. A bucket without rows is left out.
pub type Digests = BTreeMap<String, BTreeMap<u64, u64>>;

/// The content of the coverage file. The first five fields belong to retention, which deletes old history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    /// Retention has deleted tasks up to this number.
    pub pruned_through: u64,
    /// The log index of the latest result that retention has deleted because it was too old.
    pub aged_through: u64,
    /// The latest time that retention accepted as correct, in Unix milliseconds. If the clock shows a much later time
    /// at the next start, it may be wrong.
    pub believed_ms: Option<i64>,
    /// Whether the clocks had jumped ahead when `believed_ms` was saved, and no operator had confirmed the new time.
    pub had_jumped: bool,
    /// The milestones of the retention period, the earliest first.
    pub milestones: Vec<Milestone>,

    /// The waived tasks. They are still copied if a peer turns out to have them.
    pub waived: Ranges,
    /// When a task was last waived.
    pub waived_at: Option<SystemTime>,
    /// Whether a count has ever found the history complete.
    pub was_whole: bool,
    /// Tasks up to this number are *inherited* from a backup or from an earlier release. Those sources do not record
    /// what their retention has deleted. So the next count waives the inherited tasks that it does not find.
    pub inherited_through: u64,
    /// The log index of the backup that this node was restored from.
    pub restored_index: u64,
    /// The gap, if there is one: rows after this log index may be missing. With `Some(0)`, any row may be missing.
    pub gap_after: Option<u64>,
    /// Databases that this node has moved into quarantine, and has yet to copy rows from; see
    /// [`Store::set_aside_file`].
    pub set_aside: Vec<PathBuf>,
    /// How far the database of an earlier release has been copied. `None` if no such copy is unfinished.
    pub migration: Option<super::Bookmark>,
}

/// Records how far the log had got at a certain time.
///
/// The entries after `index` were written after `at_ms`. Retention can rely on that even if those entries carry an
/// earlier time, because their leader's clock was behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Milestone {
    /// Unix milliseconds, by the clocks of a majority.
    pub at_ms: i64,
    pub index: u64,
}

impl Coverage {
    /// Whether the node can do without the old database in the quarantine folder `entry`. The caller must know that the
    /// history is complete.
    pub fn supersedes(&self, entry: &Path) -> bool {
        // The quarantine writes a manifest when it takes a database. If its time is unknown (`None`), it compares as
        // earlier than any other time.
        let set_aside_at = entry.join(MANIFEST).metadata().and_then(|found| found.modified()).ok();
        let was_set_aside_after_last_waiver = set_aside_at > self.waived_at;

        // The old database is needed as long as it may have a waived task, or rows of the gap.
        let may_have_waived_task = !self.waived.is_empty() && !was_set_aside_after_last_waiver;
        self.gap_after.is_none() && !may_have_waived_task
    }

    /// Returns the `absent` tasks that the history ought to have. Waived, deleted and inherited tasks are left out.
    pub fn missing(&self, absent: &Ranges) -> Ranges {
        let deleted_or_inherited = Ranges::between(1, self.pruned_through.max(self.inherited_through));
        absent.without(&self.waived).without(&deleted_or_inherited)
    }
}

/// Keeps the [`Coverage`] of one database, and the status of its history.
pub(super) struct CoverageFile {
    database: PathBuf,
    /// The content of the coverage file. The lock is held while that file is written.
    coverage: Mutex<Coverage>,
    /// Whether `coverage` has a migration, for readers that must not wait for its lock.
    is_migrating: AtomicBool,
    status: Mutex<HistoryStatus>,
    /// See [`Store::generation`].
    generation: AtomicU64,
    /// Whether the file has yet to be read, because reading it has failed. It must not be overwritten until then.
    is_unread: AtomicBool,
}

/// Reads the coverage of a database. Without the file, tasks that retention deleted count as missing, which errs on the
/// safe side.
fn read(database: &Path) -> Result<Coverage, StoreError> {
    let stored = super::files::read_or_empty(&coverage_path(database))?;
    Ok(serde_json::from_slice(&stored).unwrap_or_default())
}

impl CoverageFile {
    pub(super) fn load(database: &Path) -> Result<CoverageFile, StoreError> {
        Ok(CoverageFile::with(database, read(database)?))
    }

    /// Like [`Self::load`], but a file that can't be read now is read before the first change.
    pub(super) fn load_or_defer(database: &Path) -> CoverageFile {
        let unread =
            |_| CoverageFile { is_unread: true.into(), ..CoverageFile::with(database, Coverage::default()) };
        CoverageFile::load(database).unwrap_or_else(unread)
    }

    fn with(database: &Path, coverage: Coverage) -> CoverageFile {
        let may_be_incomplete = wanted_path(database).exists() || coverage.migration.is_some();
        let status =
            Mutex::new(if may_be_incomplete { uncounted(&coverage) } else { HistoryStatus::default() });
        CoverageFile {
            database: database.to_owned(),
            is_migrating: coverage.migration.is_some().into(),
            coverage: Mutex::new(coverage),
            status,
            generation: 0.into(),
            is_unread: false.into(),
        }
    }

    pub(super) fn get(&self) -> Coverage {
        self.coverage.lock().clone()
    }

    /// Applies `change` to the coverage, and saves the result.
    pub(super) fn change(&self, change: impl FnOnce(&mut Coverage)) -> Result<(), StoreError> {
        self.write(&mut self.coverage.lock(), change)
    }

    /// Applies `change` to the locked `coverage`, and updates `waived_at` if the change waives a task.
    ///
    /// The change is made on a copy, so that it takes effect only once the file has been written.
    fn write(&self, coverage: &mut Coverage, change: impl FnOnce(&mut Coverage)) -> Result<(), StoreError> {
        if self.is_unread.load(Ordering::Acquire) {
            *coverage = read(&self.database)?;
            self.is_migrating.store(coverage.migration.is_some(), Ordering::Release);
            self.is_unread.store(false, Ordering::Release);
        }

        let path = coverage_path(&self.database);
        let mut changed = coverage.clone();
        change(&mut changed);

        let newly_waived = changed.waived.without(&coverage.waived);
        if !newly_waived.is_empty() {
            changed.waived_at = Some(SystemTime::now());
        }

        if changed != *coverage {
            let write = || program::durable::replace(&path, &serde_json::to_vec(&changed)?);
            write().map_err(|error| StoreError::io("write", &path, error))?;
            self.is_migrating.store(changed.migration.is_some(), Ordering::Release);
            *coverage = changed;
        }
        Ok(())
    }

    /// Records that the history may be incomplete from now on, and applies `change` to the coverage.
    pub(super) fn mark_incomplete(&self, change: impl FnOnce(&mut Coverage)) -> Result<(), StoreError> {
        let mut coverage = self.coverage.lock();
        let wanted = wanted_path(&self.database);
        self.generation.fetch_add(1, Ordering::AcqRel);
        self.write(&mut coverage, change)?;
        *self.status.lock() = uncounted(&coverage);

        if wanted.exists() {
            return Ok(());
        }
        program::durable::replace(&wanted, b"").map_err(|error| StoreError::io("write", &wanted, error))
    }
}

/// The status of a history whose tasks have yet to be counted.
fn uncounted(coverage: &Coverage) -> HistoryStatus {
    if coverage.migration.is_some() {
        return HistoryStatus::new(HistoryState::Migrating, "opening the database of the earlier release");
    }
    HistoryStatus::new(HistoryState::Filling, "looking for the finished tasks that are missing")
}

impl Store {
    /// Returns how complete the history is. Never waits for the disk.
    pub fn history(&self) -> HistoryStatus {
        let status = self.shared.coverage.status.lock().clone();
        if status.is_whole() && self.shared.backlog.lock().is_rebuilding() {
            // A rebuild may leave a gap. The real coverage is not read, because its lock is held during disk writes.
            // The default one gives the status `Filling`.
            return uncounted(&Coverage::default());
        }
        status
    }

    /// Whether finished tasks may be missing.
    pub fn history_may_be_incomplete(&self) -> bool {
        !self.history().is_whole()
    }

    /// Whether the database of an earlier release is not yet copied, even if the copy has stalled. Never waits for the disk.
    pub fn is_migrating(&self) -> bool {
        self.shared.coverage.is_migrating.load(Ordering::Acquire)
    }

    pub fn coverage(&self) -> Coverage {
        self.shared.coverage.get()
    }

    /// Reads a part of the coverage, without copying all of it.
    pub fn read_coverage<T>(&self, read: impl FnOnce(&Coverage) -> T) -> T {
        read(&self.shared.coverage.coverage.lock())
    }

    /// Sets [`Coverage::believed_ms`] and [`Coverage::had_jumped`].
    pub fn save_believed_time(&self, believed_ms: i64, had_jumped: bool) -> Result<(), StoreError> {
        self.shared.coverage.change(|coverage| {
            coverage.believed_ms = Some(believed_ms);
            coverage.had_jumped = had_jumped;
        })
    }

    /// Adds a milestone, and forgets those that are more than `keep_ms` away from it.
    pub fn add_milestone(&self, milestone: Milestone, keep_ms: i64) -> Result<(), StoreError> {
        self.shared.coverage.change(|coverage| {
            coverage
                .milestones
                .retain(|other| other.at_ms.abs_diff(milestone.at_ms) <= keep_ms.unsigned_abs());
            coverage.milestones.push(milestone);
        })
    }

    /// Returns a number that grows whenever a gap may have arisen. If it grows during a count, that count is outdated.
    pub fn generation(&self) -> u64 {
        self.shared.coverage.generation.load(Ordering::Acquire)
    }

    /// Records that finished tasks were found to be missing. Where they are in the log is unknown, so the gap is the
    /// whole log.
    pub fn doubt_history(&self) -> Result<(), StoreError> {
        self.shared.coverage.mark_incomplete(|coverage| coverage.gap_after = Some(0))
    }

    /// Sets the history's status, and changes the coverage.
    ///
    /// `generation` is what [`Store::generation`] returned before the caller worked out `status`. If it has grown since,
    /// or if a rebuild is waiting or running, `status` may be wrong. This then fails with [`StoreError::Interrupted`].
    pub fn update_history(
        &self,
        generation: u64,
        status: HistoryStatus,
        change: impl FnOnce(&mut Coverage),
    ) -> Result<(), StoreError> {
        let file = &self.shared.coverage;
        let wanted = wanted_path(&self.shared.path);
        let mut coverage = file.coverage.lock();
        if generation != self.generation() || self.shared.backlog.lock().is_rebuilding() {
            return Err(StoreError::Interrupted);
        }

        file.write(&mut coverage, change)?;
        if status.is_whole() && wanted.exists() {
            std::fs::remove_file(&wanted).map_err(|error| StoreError::io("remove", &wanted, error))?;
        }
        *file.status.lock() = status;
        Ok(())
    }

    /// Marks a history that came from a backup as complete. `last_seq` is the number of the backup's newest task.
    pub fn history_restored(&self, last_seq: u64) -> Result<(), StoreError> {
        // `update_history` fails during a rebuild. The writer reopens the file only after it has finished a rebuild, so
        // this call waits for that.
        self.reopen(std::time::Duration::from_secs(3600))?;

        let restored = Coverage {
            inherited_through: last_seq,
            restored_index: self.applied_index(),
            ..Coverage::default()
        };
        self.update_history(self.generation(), HistoryStatus::default(), |coverage| *coverage = restored)
    }

    /// Returns the tasks from `first` to `last` that lack their submission, their result, their attempt or their run.
    pub fn incomplete_tasks(&self, first: u64, last: u64) -> Result<Ranges, StoreError> {
        // The query takes all numbers, and removes those of the complete tasks. A task whose result names no worker
        // needs no attempt, and a task with `run = 0` belongs to no run.
        let seqs = format!("seq BETWEEN {first} AND {last}");
        let sql = format!(
            "SELECT range::UBIGINT AS seq FROM range({first}, {last} + 1) EXCEPT
             SELECT seq FROM results r WHERE {seqs} AND {VALID}
                 AND (worker_id IS NULL OR seq IN (SELECT seq FROM attempts WHERE {seqs}))
                 AND seq IN (SELECT seq FROM tasks WHERE {seqs} AND (run = 0 OR run IN (SELECT run FROM runs)))"
        );
        Ok(self.on_own_connection(|connection| numbers(connection, &sql))?.into_iter().collect())
    }

    /// The tasks from `first` to `last` that have their submission, but no result.
    pub fn unfinished_tasks(&self, first: u64, last: u64) -> Result<Ranges, StoreError> {
        let seqs = format!("seq BETWEEN {first} AND {last}");
        let sql = format!(
            "SELECT seq FROM tasks WHERE {seqs} EXCEPT SELECT seq FROM results r WHERE {seqs} AND {VALID}"
        );
        Ok(self.on_own_connection(|connection| numbers(connection, &sql))?.into_iter().collect())
    }

    /// Returns the database file that an item of [`Coverage::set_aside`] stands for.
    ///
    /// The item, `place`, is normally that file's path. After a crash during the move, it is the root of the quarantine.
    pub fn set_aside_file(&self, place: &Path) -> Option<PathBuf> {
        if place.is_file() {
            return Some(place.to_owned());
        }

        // The quarantine has a folder for each move, whose name ends with the name of the database. Take the newest.
        let database_name = self.path().file_name()?.to_str()?;
        let folders = last_copies(place);
        let newest = folders.iter().find(|folder| folder.to_string_lossy().ends_with(database_name))?;
        database_in(newest)
    }

    /// Returns the digests of the tasks from `first` to `last`, counting only rows up to the log index `until`.
    ///
    /// A digest shows which rows exist. It does not depend on their texts.
    pub fn digests(&self, first: u64, last: u64, until: u64) -> Result<Digests, StoreError> {
        let mut digests = Digests::new();
        for table in TASK_TABLES {
            // For an attempt, the digest also shows whether the row has the attempt's result.
            let extra_column = if table == ATTEMPTS { ", result IS NULL" } else { "" };
            let sql = format!(
                "SELECT seq - seq % {BUCKET_TASKS} AS bucket, hash(sum(hash({}{extra_column}))) FROM {}
                 WHERE seq BETWEEN {first} AND {last} AND log_index <= {until} GROUP BY bucket",
                table.identity.join(", "),
                table.name
            );
            let buckets: Vec<(u64, u64)> =
                self.on_own_connection(|connection| all(connection, &sql, |row| row.try_into()))?;
            digests.insert(table.name.to_owned(), buckets.into_iter().collect());
        }
        Ok(digests)
    }
}
