//! The writer thread: takes entries from the backlog, writes their effects in one transaction, and publishes the log
//! index that it has reached.
//!
//! A transaction that fails is tried again on a reopened file, with a growing pause. Meanwhile the backlog fills up to
//! its limit. No caller is blocked, unless it has asked to wait for the writer.
//!
//! Terms:
//! - The *backlog* is the queue of applied log entries that wait to be written.
//! - The *applied index* is the last entry that the writer has handled, and the *durable index* is the last one that
//!   the file records. They differ after entries without effects, which need no transaction.
//! - A *flush* writes the whole backlog and the applied index without delay.
//! - A *chore* is maintenance of the database that must run on this thread.
//! - A *rebuild* fills the database from the state machine. The store is *stale* if it has dropped effects, and so needs
//!   a rebuild.

use super::background_io::BackgroundIo;
use super::effects::{self, Entry, placed};
use super::maintenance::ChoreRequest;
use super::schema::{self, OpenDatabase};
use super::table::TABLES;
use super::transaction::set_meta;
use super::{Rebuild, RebuildJob, Shared, StoreError, files, rebuild};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How often the applied index is written to the file while only entries without effects advance it.
const IDLE_INDEX_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before the first retry of a failed transaction. It doubles with each retry, up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The longest pause on a full disk, where space may be freed at any moment.
const MAX_PAUSE_IF_BLOCKED: Duration = Duration::from_secs(3);

/// What the writer does next.
enum WriterStep {
    Write {
        entries: Vec<Entry>,
        /// Whether the applied index must be written at once, even if the entries have no effects.
        flush: bool,
        /// Whether the batch may be written with low I/O priority, because nothing waits for it.
        background_io: bool,
    },
    Rebuild(RebuildJob),
    Chore(ChoreRequest),
    Close,
}

/// The state of the writer thread.
pub(super) struct Writer {
    pub(super) shared: Arc<Shared>,
    /// The database, or `None` while its file is not open.
    pub(super) open: Option<OpenDatabase>,
    last_commit: Instant,
}

pub(super) fn spawn(writer: Writer) -> Result<JoinHandle<()>, StoreError> {
    let path = writer.shared.path.clone();
    let thread = std::thread::Builder::new().name("store".into()).spawn(move || writer.run());
    thread.map_err(|e| StoreError::io("start the writer thread for", &path, e))
}

impl Writer {
    pub(super) fn new(shared: Arc<Shared>, open: Option<OpenDatabase>) -> Self {
        Writer { shared, open, last_commit: Instant::now() }
    }

    fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let low_priority_thread = BackgroundIo::start();
        loop {
            match self.next_step() {
                WriterStep::Write { entries, flush, background_io } => match &low_priority_thread {
                    Some(thread) if background_io => match thread.write(self, entries) {
                        // The other thread owns the writer while it writes, and loses the writer if it dies.
                        Some(writer) => self = writer,
                        None => return shared.end(),
                    },
                    _ => self.write(entries, flush),
                },
                WriterStep::Rebuild(job) => {
                    self.rebuild(job);
                    shared.backlog.lock().rebuilding = false;
                }
                WriterStep::Chore(chore) => self.do_chore(chore),
                WriterStep::Close => break,
            }
            shared.progress.notify_all();
        }

        self.write_index();
        if let Some(open) = self.open.take() {
            *self.shared.reader.lock() = None;
            // The next open would replay the write-ahead log; either way nothing is lost.
            let _ = open.connection.execute_batch("CHECKPOINT");
        }
        shared.end();
    }

    /// Waits for the next step. A rebuild comes first, then chores, then entries. While no caller is waiting, a small
    /// batch is left to grow until `linger` has passed since the last commit.
    fn next_step(&self) -> WriterStep {
        let shared = &self.shared;
        let mut backlog = shared.backlog.lock();
        loop {
            if let Some(job) = backlog.rebuild.take() {
                backlog.rebuilding = true;
                return WriterStep::Rebuild(job);
            }
            if let Some(chore) = backlog.chores.pop_front() {
                return WriterStep::Chore(chore);
            }
            // No entries are written while a rebuild is being prepared, unless the store is closing.
            if backlog.held && !backlog.closing {
                shared.work.wait(&mut backlog);
                continue;
            }

            let is_flush_wanted = backlog.flush_wanted;
            if !backlog.entries.is_empty() || is_flush_wanted {
                let due = self.last_commit + shared.options.linger;
                let is_caller_waiting = backlog.waiting_callers > 0;
                let hurry =
                    is_caller_waiting || backlog.closing || is_flush_wanted || backlog.has_full_batch();
                if hurry || Instant::now() >= due {
                    let entries = backlog.take_batch();
                    // A flush is complete only with the batch that empties the backlog.
                    let completes_flush = is_flush_wanted && backlog.entries.is_empty();
                    if completes_flush {
                        backlog.flush_wanted = false;
                    }
                    return WriterStep::Write { entries, flush: completes_flush, background_io: !hurry };
                }
                shared.work.wait_until(&mut backlog, due);
                continue;
            }

            if backlog.closing {
                return WriterStep::Close;
            }

            // Entries without effects advance the index in memory only. It is written once the store is idle.
            let is_file_behind =
                shared.durable.load(Ordering::Acquire) < shared.applied.load(Ordering::Acquire);
            if is_file_behind {
                if shared.work.wait_for(&mut backlog, IDLE_INDEX_INTERVAL).timed_out() {
                    return WriterStep::Write { entries: Vec::new(), flush: true, background_io: false };
                }
            } else {
                shared.work.wait(&mut backlog);
            }
        }
    }

    /// Writes the entries, and retries until that succeeds. If the store begins to close or a rebuild arrives before
    /// then, the entries go back into the backlog.
    pub(super) fn write(&mut self, entries: Vec<Entry>, flush: bool) {
        let applied = self.shared.applied.load(Ordering::Acquire);
        let last_index = entries.last().map_or(applied, |(index, _)| (*index).max(applied));
        let effect_count: usize = entries.iter().map(|(_, effects)| effects.len()).sum();

        if effect_count == 0 {
            self.shared.applied.store(last_index, Ordering::Release);
            if flush || self.last_commit.elapsed() >= IDLE_INDEX_INTERVAL {
                self.write_index();
            }
            return;
        }

        let mut pause = FIRST_PAUSE;
        loop {
            let begun = Instant::now();
            match self.try_write(&entries, last_index) {
                Ok(()) => {
                    self.record_commit(last_index, effect_count, begun.elapsed());
                    return;
                }
                Err(error) => self.record_failure(&error),
            }

            if !self.wait_before_retry(pause) {
                self.shared.backlog.lock().give_back(entries);
                return;
            }
            let longest_pause =
                if self.shared.status.lock().blocked { MAX_PAUSE_IF_BLOCKED } else { MAX_PAUSE };
            pause = (pause * 2).min(longest_pause);
            let _ = self.reopen(|| ());
        }
    }

    /// Writes the entries' rows and the new applied index, `last_index`, in one transaction.
    fn try_write(&mut self, entries: &[Entry], last_index: u64) -> Result<(), StoreError> {
        let Some(open) = &mut self.open else {
            return Err(StoreError::Absent { why: "the file is not open".into() });
        };

        // Skip the entries that the file already has. A commit that reported an error may still have taken effect.
        let first = entries.partition_point(|(index, _)| *index <= open.applied_index);
        let effects = placed(&entries[first..]);

        // An interrupted rebuild may already have added some rows of the entries up to `merged_index`.
        let (merged, new) =
            effects.split_at(effects.partition_point(|(index, ..)| *index <= open.merged_index));
        open.transaction(|transaction| {
            if !merged.is_empty() {
                rebuild::add_missing(transaction, merged)?;
            }
            for table in TABLES {
                transaction.append(table, effects::rows(table, new))?;
            }
            set_meta(transaction.connection, "applied_index", last_index)
        })?;
        open.applied_index = last_index;
        self.shared.status.lock().rows.clone_from(&open.rows);
        Ok(())
    }

    /// Publishes `index` as applied and durable, clears any fault, and calls the store's callbacks.
    fn record_commit(&mut self, index: u64, effect_count: usize, took: Duration) {
        self.last_commit = Instant::now();
        self.shared.applied.store(index, Ordering::Release);
        self.shared.durable.store(index, Ordering::Release);

        let mut status = self.shared.status.lock();
        status.transactions += 1;
        status.fault = None;
        status.blocked = false;
        status.damaged = false;
        status.not_ours = false;
        status.unusable = false;
        drop(status);

        if let Some(on_batch) = &self.shared.options.on_batch {
            on_batch(effect_count, took);
        }
        if let Some(on_written) = &self.shared.options.on_written {
            on_written(index);
        }
    }

    /// Writes the applied index to the file, if entries without effects have advanced it.
    fn write_index(&mut self) {
        let index = self.shared.applied.load(Ordering::Acquire);
        if index <= self.shared.durable.load(Ordering::Acquire) {
            return;
        }

        // If an earlier fault may be temporary, use this write to test whether it is over. A stale store waits for
        // its rebuild instead.
        let stale = self.shared.backlog.lock().stale();
        let is_retry = !stale && self.shared.status.lock().has_transient_fault();
        if is_retry {
            let _ = self.reopen(|| ());
        }

        let Some(open) = &mut self.open else { return };
        self.last_commit = Instant::now();
        match set_meta(&open.connection, "applied_index", index) {
            Ok(()) => {
                open.applied_index = index;
                self.shared.durable.store(index, Ordering::Release);
                if is_retry {
                    let mut status = self.shared.status.lock();
                    status.fault = None;
                    status.blocked = false;
                }
            }
            Err(error) => self.record_failure(&error),
        }
    }

    /// Logs a failed write, and records it as the store's fault.
    pub(super) fn record_failure(&self, error: &StoreError) {
        program::diagnosed!("database_unavailable", error, path = %self.shared.path.display(), %error, "database write failed");
        let mut status = self.shared.status.lock();
        status.fault = Some(error.to_string());
        // `Absent` only follows from an earlier failure to reopen the file, so keep the flags that describe that
        // failure.
        if !matches!(error, StoreError::Absent { .. }) {
            status.damaged = error.is_damage();
            status.not_ours = error.is_not_ours();
            status.blocked = error.is_blocked();
            status.unusable = status.damaged && !matches!(error, StoreError::Corrupt { .. });
        }
        status.last_error = Some(error.to_string());
    }

    /// Waits before a retry. Returns false at once if the store is closing or a rebuild is waiting.
    fn wait_before_retry(&self, pause: Duration) -> bool {
        let deadline = Instant::now() + pause;
        let mut backlog = self.shared.backlog.lock();
        loop {
            if backlog.closing || backlog.rebuild.is_some() {
                return false;
            }
            if self.shared.work.wait_until(&mut backlog, deadline).timed_out() {
                return true;
            }
        }
    }

    /// Closes every connection and opens the file again, as is needed after a fatal error. Queries wait meanwhile.
    pub(super) fn reopen(&mut self, while_closed: impl FnOnce()) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        self.save_before_close();
        let _no_extra_connections = shared.exports.write();
        let mut reader = shared.reader.lock();
        *reader = None;
        self.open = None;
        while_closed();

        let opened = schema::open(&shared.path, &shared.options, &shared.coverage).and_then(|open| {
            let found = open.applied_index;
            let durable = shared.durable.load(Ordering::Acquire);
            if found < durable {
                let why = format!(
                    "it is at index {found}, but {durable} was written: the file was removed or replaced while it was open"
                );
                return Err(StoreError::Corrupt { path: shared.path.clone(), why });
            }
            *reader = Some(open.reader()?);
            *shared.file.lock() = Arc::downgrade(&open.file);
            shared.status.lock().rows.clone_from(&open.rows);
            self.open = Some(open);
            // Move the copy of a deleted file into quarantine here. A rebuild would do that too, but no rebuild follows
            // if the file was replaced by one that is up to date.
            super::unlinked::set_copy_aside(&shared.path, &shared.options, &shared.coverage)
        });
        opened.inspect_err(|error| self.record_failure(error))
    }

    /// Marks the store as stale, so that it asks for a rebuild.
    pub(super) fn mark_stale(&self) {
        let mut backlog = self.shared.backlog.lock();
        backlog.dropped_through = backlog.dropped_through.max(backlog.appended_index).max(1);
    }

    /// Runs a rebuild, and records its success or failure.
    fn rebuild(&mut self, job: RebuildJob) {
        let begun = Instant::now();
        match self.try_rebuild(&job) {
            Ok(()) => {
                self.record_commit(job.index, job.effects.len(), begun.elapsed());
                tracing::info!(index = job.index, effects = job.effects.len(), "database rebuilt");
            }
            Err(error) => {
                self.record_failure(&error);
                // Drop the entries that wait behind the failed rebuild. Writing them would leave a gap in the history.
                self.shared.backlog.lock().drop_all();
            }
        }
    }

    /// Adds the job's rows to the database. For [`Rebuild::Fresh`], first moves the present file into quarantine.
    fn try_rebuild(&mut self, job: &RebuildJob) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        let Shared { path, options, coverage, .. } = &*shared;
        coverage.mark_incomplete(|_| ())?;

        // Close the file, unless this is a merge into a store without a fault. A fault may have made DuckDB's instance
        // unusable.
        if job.mode != Rebuild::Merge || shared.status.lock().fault.is_some() {
            self.save_before_close();
            let _no_extra_connections = shared.exports.write();
            // The reader's lock is held until both connections are closed.
            let mut reader = shared.reader.lock();
            *reader = None;
            self.open = None;
        }

        super::unlinked::set_copy_aside(path, options, coverage)?;
        if let Rebuild::Fresh { why } = &job.mode
            && path.exists()
        {
            files::owned_and_free(path)?;
            let moved = files::set_aside(path, options, coverage, why)?;
            shared.status.lock().quarantined = Some(moved);
        }

        let open = match &mut self.open {
            Some(open) => open,
            closed => {
                let (open, quarantined) = schema::open_or_quarantine(path, options, coverage)?;
                if quarantined.is_some() {
                    shared.status.lock().quarantined = quarantined;
                }
                *shared.reader.lock() = Some(open.reader()?);
                *shared.file.lock() = Arc::downgrade(&open.file);
                closed.insert(open)
            }
        };

        // Record that rows after the file's index may be missing. The merge takes its rows from the state machine,
        // which may already have forgotten tasks that ended since then.
        let file_index = open.applied_index;
        coverage.mark_incomplete(|coverage| {
            coverage.gap_after = Some(coverage.gap_after.unwrap_or(file_index).min(file_index))
        })?;
        rebuild::merge(open, job)?;
        shared.status.lock().rows.clone_from(&open.rows);
        Ok(())
    }
}
