//! What the history should hold, and whether it does.
//!
//! Tasks are numbered without gaps, so a node can tell by itself which tasks it lacks. Every task must be in memory, in
//! the database, deleted by retention, or *waived*, which means that its absence is known and accepted. The deleted and
//! the waived tasks are recorded in a separate file, which survives damage to the database.
//!
//! Invariant: the file `*.history-wanted` exists from before a gap arises until the tasks have been counted again.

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

/// The task numbers that share one digest.
pub const BUCKET_TASKS: u64 = 1024;

/// For each table, a hash of the rows of each bucket that has any, by the bucket's first task number.
pub type Digests = BTreeMap<String, BTreeMap<u64, u64>>;

/// The content of the file beside the database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    /// Retention has deleted tasks up to this number.
    pub pruned_through: u64,
    /// The highest log index at which a task ended that retention has deleted for its age.
    pub aged_through: u64,
    /// The latest time that retention accepted as correct, in Unix milliseconds. If the next start seems much later,
    /// the clock may be wrong.
    pub believed_ms: Option<i64>,
    /// Whether the clocks were then ahead of that time, after a jump that nobody had confirmed.
    pub had_jumped: bool,
    /// How far the log had come at some times within the retention, the earliest first.
    pub milestones: Vec<Milestone>,
    /// Tasks whose absence is known and accepted. They are still copied if a peer turns out to have them.
    pub waived: Ranges,
    /// When a task was last waived.
    pub waived_at: Option<SystemTime>,
    /// Whether a count has ever found the history complete.
    pub was_whole: bool,
    /// Tasks up to this number are waived at the next count if they are missing: the backup or the earlier release that
    /// they came from did not record what its retention had deleted.
    pub inherited_through: u64,
    /// The log index of the backup that this node was restored from.
    pub restored_index: u64,
    /// Rows after this log index may be missing.
    pub gap_after: Option<u64>,
    /// Databases that this node has set aside, and has yet to read; see [`Store::set_aside_file`].
    pub set_aside: Vec<PathBuf>,
    /// Where the copy of an earlier release's database continues, until it has ended.
    pub migration: Option<super::Bookmark>,
}

/// Says that the log entries after `index` were written after `at_ms`, whatever times their leader gave them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Milestone {
    /// Unix milliseconds, by the clocks of a majority.
    pub at_ms: i64,
    pub index: u64,
}

impl Coverage {
    /// Whether the database in the quarantine folder `entry` is not needed, given that the history is complete. It is
    /// still needed while a gap is recorded, or if it was set aside before the last waiver, since it may have the
    /// waived task.
    pub fn supersedes(&self, entry: &Path) -> bool {
        let set_aside_at = entry.join(MANIFEST).metadata().and_then(|found| found.modified()).ok();
        self.gap_after.is_none() && (self.waived.is_empty() || set_aside_at > self.waived_at)
    }

    /// The tasks in `absent` that ought to be there: those that are not waived, deleted by retention or inherited.
    pub fn missing(&self, absent: &Ranges) -> Ranges {
        absent
            .without(&self.waived)
            .without(&Ranges::between(1, self.pruned_through.max(self.inherited_through)))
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
    /// Grows whenever a gap may have arisen.
    generation: AtomicU64,
}

impl CoverageFile {
    pub(super) fn load(database: &Path) -> CoverageFile {
        let stored = std::fs::read(coverage_path(database)).ok();
        // Without the file, tasks that retention deleted count as missing, which errs on the safe side.
        let coverage: Coverage =
            stored.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        let may_be_incomplete = wanted_path(database).exists() || coverage.migration.is_some();
        let status =
            Mutex::new(if may_be_incomplete { uncounted(&coverage) } else { HistoryStatus::default() });
        CoverageFile {
            database: database.to_owned(),
            is_migrating: coverage.migration.is_some().into(),
            coverage: Mutex::new(coverage),
            status,
            generation: 0.into(),
        }
    }

    pub(super) fn get(&self) -> Coverage {
        self.coverage.lock().clone()
    }

    /// Applies `change` to the coverage, and saves the result.
    pub(super) fn change(&self, change: impl FnOnce(&mut Coverage)) -> Result<(), StoreError> {
        self.write(&mut self.coverage.lock(), change)
    }

    /// Applies `change` to the locked `coverage`. The change takes effect only once the file has been written.
    fn write(&self, coverage: &mut Coverage, change: impl FnOnce(&mut Coverage)) -> Result<(), StoreError> {
        let path = coverage_path(&self.database);
        let mut changed = coverage.clone();
        change(&mut changed);
        if !changed.waived.without(&coverage.waived).is_empty() {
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

    /// Records that the history may be incomplete from now on.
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
    /// How complete the history is. Never waits for the disk.
    pub fn history(&self) -> HistoryStatus {
        let status = self.shared.coverage.status.lock().clone();
        if status.is_whole() && self.shared.backlog.lock().is_rebuilding() {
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

    /// A number that changes whenever a gap may have arisen, which voids what was counted or copied before.
    pub fn generation(&self) -> u64 {
        self.shared.coverage.generation.load(Ordering::Acquire)
    }

    /// Records that finished tasks were found to be missing.
    pub fn doubt_history(&self) -> Result<(), StoreError> {
        self.shared.coverage.mark_incomplete(|coverage| coverage.gap_after = Some(0))
    }

    /// Sets the history's status, and changes the coverage. Fails with [`StoreError::Interrupted`] if `generation` is
    /// outdated, or if a rebuild is waiting or running.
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
        // Waits for the writer to leave its rebuild.
        self.reopen(std::time::Duration::from_secs(3600))?;
        let restored = Coverage {
            inherited_through: last_seq,
            restored_index: self.applied_index(),
            ..Coverage::default()
        };
        self.update_history(self.generation(), HistoryStatus::default(), |coverage| *coverage = restored)
    }

    /// The tasks from `first` to `last` that lack their submission, their result, their attempt or their run.
    pub fn incomplete_tasks(&self, first: u64, last: u64) -> Result<Ranges, StoreError> {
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

    /// The database file that an item of [`Coverage::set_aside`] stands for. The item is normally that file's path. After
    /// a crash during the move, the item is the quarantine's folder instead, and the file is looked up there.
    pub fn set_aside_file(&self, place: &Path) -> Option<PathBuf> {
        if place.is_file() {
            return Some(place.to_owned());
        }
        let label = self.path().file_name()?.to_str()?;
        database_in(last_copies(place).iter().find(|entry| entry.to_string_lossy().ends_with(label))?)
    }

    /// Digests of the tasks from `first` to `last`, up to log index `until`. They cover which rows exist, not their texts.
    pub fn digests(&self, first: u64, last: u64, until: u64) -> Result<Digests, StoreError> {
        let mut digests = Digests::new();
        for table in TASK_TABLES {
            let has_output = if table == ATTEMPTS { ", result IS NULL" } else { "" };
            let sql = format!(
                "SELECT seq - seq % {BUCKET_TASKS} AS bucket, hash(sum(hash({}{has_output}))) FROM {}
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
