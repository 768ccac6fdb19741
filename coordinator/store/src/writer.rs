//! The writer thread: takes entries from the backlog, writes their effects in one transaction, and publishes the log
//! index that it has reached.
//!
//! A transaction that fails is tried again on a reopened file, with a growing pause. Meanwhile the backlog fills up to
//! its limit. No caller is blocked, unless it has asked to wait for the writer.
//!
//! Terms:
//! - The *backlog* is the queue of applied log entries that wait to be written. A *batch* is the entries that one
//!   transaction takes from it.
//! - The *applied index* is the last entry that the writer has handled, and the *durable index* is the last one that
//!   the file records. They differ after entries without effects, which need no transaction.
//! - A *flush* writes the whole backlog and the applied index without delay.
//! - A *chore* is maintenance of the database that must run on this thread.
//! - A *rebuild* fills the database from the state machine. It *merges*, which means that it adds only the rows that
//!   the file lacks. The store is *stale* if it has dropped effects, and so needs a rebuild.
//! - A *fault* is the error that keeps the writer from writing at present. The store's health reports it.
//!
//! Queries use the connection `Shared::reader`, or an extra connection for which they read-lock `Shared::exports`. So
//! the writer takes both locks to close the file.
//!
//! Somebody may delete the file while it is open. The writer therefore saves a copy of a deleted file before closing
//! it, and later moves that copy into quarantine; see [`super::unlinked`].

use super::background_io::BackgroundIo;
use super::backlog::Backlog;
use super::effects::{self, Entry, placed};
use super::maintenance::ChoreRequest;
use super::schema::{self, OpenDatabase};
use super::table::TABLES;
use super::transaction::set_meta;
use super::{Rebuild, RebuildJob, Shared, StoreError, files, rebuild};
use duckdb::Connection;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How often the applied index is written to the file while only entries without effects advance it.
const IDLE_INDEX_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before the first retry of a failed transaction. It doubles with each retry, up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The longest pause while the system blocks writes, as on a full disk, where space may be freed at any moment.
const MAX_PAUSE_IF_BLOCKED: Duration = Duration::from_secs(3);

/// What the writer does next.
enum Action {
    Write {
        entries: Vec<Entry>,
        /// Whether the applied index must be written at once, even if the entries have no effects.
        flush: bool,
        /// Whether the batch may be written at low priority, because nothing waits for it. Never set for a flush.
        low_priority: bool,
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
    /// When the writer last committed a batch, or tried to write the applied index alone.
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

    /// Works until the store closes.
    fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let low_priority_thread = BackgroundIo::start();
        loop {
            match self.next_action() {
                Action::Write { entries, flush, low_priority } => {
                    if low_priority && let Some(thread) = &low_priority_thread {
                        // Lend the writer to the other thread, and wait until it comes back. If that thread dies, the
                        // writer is lost, and the store ends.
                        let Some(writer) = thread.write(self, entries) else { return shared.end() };
                        self = writer;
                    } else {
                        self.write(entries, flush);
                    }
                }
                Action::Rebuild(job) => {
                    self.rebuild(job);
                    shared.backlog.lock().rebuilding = false;
                }
                Action::Chore(chore) => self.do_chore(chore),
                Action::Close => break,
            }
            shared.progress.notify_all();
        }

        self.write_index();
        if let Some(database) = self.open.take() {
            *self.shared.reader.lock() = None;
            // A failed checkpoint loses nothing, because the next start replays the write-ahead log.
            let _ = database.connection.execute_batch("CHECKPOINT");
        }
        shared.end();
    }

    /// Waits until there is something to do. A rebuild comes first, then chores, then entries.
    fn next_action(&self) -> Action {
        let shared = &self.shared;
        let mut backlog = shared.backlog.lock();
        loop {
            if let Some(job) = backlog.rebuild.take() {
                backlog.rebuilding = true;
                return Action::Rebuild(job);
            }
            if let Some(chore) = backlog.chores.pop_front() {
                return Action::Chore(chore);
            }

            // A caller holds the backlog while it prepares a rebuild. No entries are written meanwhile, unless the
            // store is closing.
            if backlog.held && !backlog.closing {
                shared.work.wait(&mut backlog);
                continue;
            }

            // Many small transactions cost more than a large one. So a batch that is not urgent is left to grow until
            // the time `linger` has passed since the last commit.
            if !backlog.entries.is_empty() || backlog.flush_wanted {
                let due = self.last_commit + shared.options.linger;
                if is_urgent(&backlog) || Instant::now() >= due {
                    return take_write(&mut backlog);
                }
                shared.work.wait_until(&mut backlog, due);
                continue;
            }

            if backlog.closing {
                return Action::Close;
            }

            // Entries without effects advance the index in memory only. Once the store has been idle for a while, a
            // flush without entries writes the index to the file.
            let is_file_behind =
                shared.durable.load(Ordering::Acquire) < shared.applied.load(Ordering::Acquire);
            if is_file_behind {
                if shared.work.wait_for(&mut backlog, IDLE_INDEX_INTERVAL).timed_out() {
                    return Action::Write { entries: Vec::new(), flush: true, low_priority: false };
                }
            } else {
                shared.work.wait(&mut backlog);
            }
        }
    }

    /// Writes the entries, and retries until that succeeds. The retries end early in two cases. If a rebuild arrives,
    /// the entries go back to the backlog. Otherwise, if the store begins to close, they stay unwritten.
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

        let earlier_damage = self.shared.status.lock().content_damage.clone();
        let mut pause = FIRST_PAUSE;
        loop {
            let begun = Instant::now();
            match self.try_write(&entries, last_index) {
                Ok(()) => {
                    // If an attempt met a read error, the success of the same write shows that this error has passed.
                    self.shared.status.lock().content_damage = earlier_damage;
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
            self.reopen_for_retry();
        }
    }

    /// Writes the entries' rows and the new applied index, `last_index`, in one transaction.
    fn try_write(&mut self, entries: &[Entry], last_index: u64) -> Result<(), StoreError> {
        let Some(database) = &mut self.open else {
            return Err(StoreError::Absent { why: "the file is not open".into() });
        };

        // Skip the entries that the file already has. A commit that reported an error may still have taken effect.
        let first_unwritten = entries.partition_point(|(index, _)| *index <= database.applied_index);
        let effects = placed(&entries[first_unwritten..]);

        // An interrupted rebuild may already have added some rows of the entries up to `merged_index`. For those
        // entries, add only the missing rows.
        let first_new = effects.partition_point(|(index, ..)| *index <= database.merged_index);
        let (partly_written, new) = effects.split_at(first_new);
        database.transaction(|transaction| {
            if !partly_written.is_empty() {
                rebuild::add_missing(transaction, partly_written)?;
            }
            for table in TABLES {
                transaction.append(table, effects::rows(table, new))?;
            }
            set_meta(transaction.connection, "applied_index", last_index)
        })?;
        database.applied_index = last_index;
        self.shared.status.lock().rows.clone_from(&database.rows);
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
            self.reopen_for_retry();
        }

        let Some(database) = &mut self.open else { return };
        self.last_commit = Instant::now();
        match set_meta(&database.connection, "applied_index", index) {
            Ok(()) => {
                database.applied_index = index;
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

            // `Corrupt` comes from opening the file. Any other damage is in the content of a file that can be opened.
            // Such a file is called unusable, and its repair starts a new file instead of merging into this one.
            let is_found_by_opening = matches!(error, StoreError::Corrupt { .. });
            if status.damaged && !is_found_by_opening {
                status.content_damage = Some(error.to_string());
            }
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

    /// Reopens the file before another attempt to write. An error can be ignored, because [`Self::close_and_open`] has
    /// recorded it as the fault.
    fn reopen_for_retry(&mut self) {
        let nothing_while_closed = || ();
        let _ = self.close_and_open(nothing_while_closed);
    }

    /// Closes every connection, calls `while_closed`, and opens the file again. DuckDB needs this after a fatal error.
    /// Queries wait meanwhile. A failure is also recorded as the store's fault.
    pub(super) fn close_and_open(&mut self, while_closed: impl FnOnce()) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        self.save_before_close();
        let _no_extra_connections = shared.exports.write();
        let mut reader = shared.reader.lock();
        *reader = None;
        self.open = None;
        while_closed();

        let opened = self.open_closed_file(&mut reader);
        opened.inspect_err(|error| self.record_failure(error))
    }

    /// Opens the file for [`Self::close_and_open`], and puts a connection for queries into `reader`. Fails if the file lacks
    /// entries that were already durable.
    fn open_closed_file(&mut self, reader: &mut Option<Connection>) -> Result<(), StoreError> {
        let shared = &self.shared;
        let database = schema::open(&shared.path, &shared.options, &shared.coverage)?;

        let found = database.applied_index;
        let durable = shared.durable.load(Ordering::Acquire);
        if found < durable {
            let why = format!(
                "it is at index {found}, but {durable} was written: the file was removed or replaced while it was open"
            );
            return Err(StoreError::Corrupt { path: shared.path.clone(), why });
        }

        *reader = Some(database.reader()?);
        *shared.file.lock() = Arc::downgrade(&database.file);
        shared.status.lock().rows.clone_from(&database.rows);
        self.open = Some(database);

        // If the old file was deleted, a copy of it was saved. Usually a rebuild follows, and moves that copy into
        // quarantine. But the file that has taken its place is up to date, so no rebuild follows.
        super::unlinked::set_copy_aside(&shared.path, &shared.options, &shared.coverage)
    }

    /// Marks the store as stale, so that it asks for a rebuild. Every entry that the store was given counts as dropped.
    pub(super) fn mark_stale(&self) {
        let mut backlog = self.shared.backlog.lock();
        // The value 0 means that nothing was dropped, so a store without entries uses 1.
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
        // Record that the history may be incomplete. The empty closure changes nothing else in the coverage.
        coverage.mark_incomplete(|_| ())?;

        // Close the file if it is to be replaced, or if a fault may have made DuckDB's instance unusable.
        if job.mode != Rebuild::Merge || shared.status.lock().fault.is_some() {
            self.close_for_rebuild();
        }

        // Move the saved copy of a deleted file into quarantine, and then the file that is to be replaced.
        super::unlinked::set_copy_aside(path, options, coverage)?;
        if let Rebuild::Fresh { why } = &job.mode
            && path.exists()
        {
            // This fails if the file is another program's, or is in use.
            files::owned_and_free(path)?;
            let moved = files::set_aside(path, options, coverage, why)?;
            shared.status.lock().quarantined = Some(moved);
        }
        if !path.exists() {
            shared.status.lock().content_damage = None;
        }

        let database = match self.open.take() {
            Some(still_open) => still_open,
            None => open_for_rebuild(&shared)?,
        };
        let database = self.open.insert(database);

        // Record that rows after the file's index may be missing. The merge takes its rows from the state machine,
        // which may already have forgotten tasks that ended since then. A gap that begins earlier stays recorded.
        let file_index = database.applied_index;
        coverage.mark_incomplete(|coverage| {
            let earlier_gap = coverage.gap_after.unwrap_or(file_index);
            coverage.gap_after = Some(earlier_gap.min(file_index));
        })?;

        rebuild::merge(database, job)?;
        shared.status.lock().rows.clone_from(&database.rows);
        Ok(())
    }

    /// Closes every connection to the file. Queries fail until the file is opened again.
    fn close_for_rebuild(&mut self) {
        self.save_before_close();
        let _no_extra_connections = self.shared.exports.write();
        // The reader's lock is held until both connections are closed.
        let mut reader = self.shared.reader.lock();
        *reader = None;
        self.open = None;
    }
}

/// Whether the next batch must be written at once, and at normal priority.
fn is_urgent(backlog: &Backlog) -> bool {
    backlog.waiting_callers > 0 || backlog.closing || backlog.flush_wanted || backlog.has_full_batch()
}

/// Takes the next batch out of the backlog, and returns the action that writes it.
fn take_write(backlog: &mut Backlog) -> Action {
    let low_priority = !is_urgent(backlog);
    let entries = backlog.take_batch();

    // A flush is complete only with the batch that empties the backlog.
    let completes_flush = backlog.flush_wanted && backlog.entries.is_empty();
    if completes_flush {
        backlog.flush_wanted = false;
    }
    Action::Write { entries, flush: completes_flush, low_priority }
}

/// Opens the file, and makes it available to queries. A damaged file goes into quarantine, and a new one is created.
fn open_for_rebuild(shared: &Shared) -> Result<OpenDatabase, StoreError> {
    let (database, quarantined) =
        schema::open_or_quarantine(&shared.path, &shared.options, &shared.coverage)?;
    if quarantined.is_some() {
        let mut status = shared.status.lock();
        status.quarantined = quarantined;
        status.content_damage = None;
    }
    *shared.reader.lock() = Some(database.reader()?);
    *shared.file.lock() = Arc::downgrade(&database.file);
    Ok(database)
}
