//! The store: a DuckDB database that records the state machine's history and answers queries about it.
//!
//! The state machine holds the current state. The store keeps what happened: tasks, attempts, results, tests, runs,
//! workers and events. Rows are inserted and never updated. Once the state machine has dropped a finished task, that
//! task exists only here and in the peers' stores.
//!
//! The *applier* applies log entries to the state machine, and an entry's *effects* are the changes that it caused. The
//! applier puts them into a queue, the *backlog*, and continues at once. The *writer*, a thread named `store`, takes
//! them out in batches. It writes each batch in one transaction, together with the batch's last log index. So the file
//! always holds exactly the effects up to the index that it records.
//!
//! Terms:
//! - The *applied index* is the last entry that the writer has handled. The *durable index* is the one that the file
//!   records. It lags after entries without effects, because those get no transaction of their own.
//! - The store is *stale* if it has dropped effects.
//! - A *rebuild* fills the database from the state machine instead of from the backlog. It repairs a stale store.
//! - A *hold* pauses the writer while a caller prepares a rebuild.
//!
//! Invariants:
//! - [`Store::append`] never blocks and never fails. It drops the effects that don't fit into the backlog. The store is
//!   then stale, and takes no later effects until it is rebuilt. So the file never skips an entry.
//! - Memory does not grow with the contents: no stored cell is long, and all work is done in steps of bounded bytes.
//! - A file that can't be read is moved into quarantine, and never deleted. A file that is not ours is never moved.
//! - If the file can't be opened, the store is unhealthy ([`Store::broken`]), but the node keeps running.

#[macro_use]
pub mod failpoint;

pub mod background;
mod background_io;
mod backlog;
mod compaction;
mod content;
mod coverage;
mod effects;
mod error;
mod files;
mod history;
mod maintenance;
mod migration;
mod parquet_file;
pub mod quarantine;
mod query;
mod ranges;
mod rebuild;
mod retention;
mod row;
mod run_work;
mod runs;
mod salvage;
mod schema;
mod select;
mod source;
mod table;
mod texts;
mod transaction;
mod trends;
mod unlinked;
mod writer;

pub use content::{TaskFingerprint, prints_of};
pub use coverage::{BUCKET_TASKS, Coverage, Digests, Milestone};
pub use error::StoreError;
pub use files::{files_of, paths_of};
pub use history::Slice;
pub use query::ResultFilter;
pub use ranges::Ranges;
pub use retention::{AgeLimit, Retention};
pub use run_work::{BatchVerdicts, LATE_MS, LateResult, MAX_RUN_ATTEMPTS, Pause, RunAttempt, RunWork};
pub use runs::{HistoryFilter, HistoryOrder, OutcomeFilter, TestFilter, TestOrder};
pub use salvage::Bookmark;
pub use schema::SCHEMA_VERSION;

use backlog::{BACKLOG_BYTES, Backlog};
use coordinator_core::machine::Effect;
use coverage::CoverageFile;
use duckdb::Connection;
use parking_lot::{Condvar, Mutex, RwLock};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// By default, this many effects may wait to be written.
pub const BACKLOG_BOUND: usize = 500_000;

/// Called for every transaction, with its number of effects and its duration.
pub type OnBatch = Arc<dyn Fn(usize, Duration) + Send + Sync>;

/// Called with the index up to which the file holds the effects.
pub type OnWritten = Arc<dyn Fn(u64) + Send + Sync>;

/// How a store is opened.
#[derive(Clone)]
pub struct StoreOptions {
    /// The memory of the whole store, of which DuckDB gets three eighths.
    pub memory_limit_mb: u64,
    pub threads: u32,
    /// DuckDB settings, passed through.
    pub settings: BTreeMap<String, serde_json::Value>,
    /// The most effects that may wait to be written.
    pub backlog_bound: usize,
    /// How long the writer lets a batch grow while no caller is waiting. One large transaction costs less than many
    /// small ones.
    pub linger: Duration,
    /// The folder into which a damaged file is moved. The default is the folder `quarantine` beside the file.
    pub quarantine: Option<PathBuf>,
    /// Called for every transaction.
    pub on_batch: Option<OnBatch>,
    /// Called with the index that has been written.
    pub on_written: Option<OnWritten>,
}

impl Default for StoreOptions {
    fn default() -> Self {
        StoreOptions {
            memory_limit_mb: 512,
            threads: 1,
            settings: BTreeMap::new(),
            backlog_bound: BACKLOG_BOUND,
            linger: Duration::from_millis(500),
            quarantine: None,
            on_batch: None,
            on_written: None,
        }
    }
}

/// The store's health and progress.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreHealth {
    /// True while the store accepts effects and writes them, and knows of no damage in its file.
    pub healthy: bool,
    /// The store's state in words and, if the store is unhealthy, what to do.
    pub detail: String,
    /// The highest index whose effects the store holds.
    pub applied_index: u64,
    /// The applied index that is recorded in the file. It may lag, because entries without effects are recorded lazily.
    pub durable_index: u64,
    /// The highest index that the store was given.
    pub appended_index: u64,
    /// Effects that wait to be written.
    pub backlog_effects: usize,
    /// The most effects that may wait to be written.
    pub backlog_bound: usize,
    /// Whether a rebuild waits or is under way.
    pub rebuilding: bool,
    /// Whether the store has dropped effects, and so has to be rebuilt.
    pub needs_rebuild: bool,
    /// Whether opening or writing the file has shown that it is damaged: it has to be rebuilt.
    pub damaged: bool,
    /// Whether the file is another program's or another version's: only an operator replaces it.
    pub not_ours: bool,
    /// Whether the damage was found in the file's content, after the file was opened. It implies `damaged`.
    pub unusable: bool,
    /// Whether the operating system refuses writes to the file, as on a full disk. That is not damage.
    pub blocked: bool,
    /// Effects that were dropped since the last rebuild.
    pub dropped_effects: u64,
    /// Rows by table.
    pub rows: BTreeMap<String, u64>,
    /// Bytes of the file and its write-ahead log.
    pub file_bytes: u64,
    /// Transactions since the store was opened.
    pub transactions: u64,
    /// The last error, even if the store has recovered from it.
    pub last_error: Option<String>,
    /// Where a damaged file went when this one was opened or rebuilt.
    pub quarantined: Option<String>,
}

/// What a rebuild does with the existing file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rebuild {
    /// Keeps the file, and adds the missing rows. This suits a file that is intact but behind.
    Merge,
    /// Moves the file into quarantine, and begins a new one.
    Fresh {
        /// The reason, which the quarantine saves with the file.
        why: String,
    },
}

/// A rebuild that waits for the writer.
struct RebuildJob {
    /// The log index at which the state machine was read.
    index: u64,
    /// The state machine's records at `index`, in the form of effects.
    effects: Vec<Effect>,
    mode: Rebuild,
    /// The entries up to `index` that were still in the backlog.
    unwritten: Vec<effects::Entry>,
}

/// The state that the writer reports.
#[derive(Default)]
struct Status {
    rows: BTreeMap<String, u64>,
    transactions: u64,
    /// Why the writer can't write at present.
    fault: Option<String>,
    /// The fault is that the file is damaged.
    damaged: bool,
    /// The fault is that the file is not ours to replace.
    not_ours: bool,
    /// The fault is that the system refuses writes.
    blocked: bool,
    /// Whether a query has failed with an error that indicates damage, so that the file should be checked.
    doubted: bool,
    /// The error that showed damage in the content of the open file. Other writes may succeed, because a write reads
    /// only a few blocks. So the error stays until the file is replaced.
    content_damage: Option<String>,
    last_error: Option<String>,
    quarantined: Option<PathBuf>,
}

impl Status {
    /// Whether there is a fault that another try may overcome.
    fn has_transient_fault(&self) -> bool {
        self.fault.is_some() && !self.damaged && !self.not_ours
    }
}

/// The state that a [`Store`] shares with its writer thread.
struct Shared {
    path: PathBuf,
    options: StoreOptions,
    coverage: CoverageFile,
    backlog: Mutex<Backlog>,
    /// Wakes the writer when there is work.
    work: Condvar,
    /// Wakes the callers that wait for an index, or for room in the backlog.
    progress: Condvar,
    /// See [`StoreHealth::applied_index`].
    applied: AtomicU64,
    /// See [`StoreHealth::durable_index`].
    durable: AtomicU64,
    status: Mutex<Status>,
    /// The connection for queries, or `None` while the file is not open.
    reader: Mutex<Option<Connection>>,
    /// A handle to the file that `reader` reads. It reveals whether that file has been deleted.
    file: Mutex<std::sync::Weak<std::fs::File>>,
    /// Keeps the file open during longer work, such as an export. Such work has a connection of its own, and holds a
    /// read lock. The writer takes the write lock before it closes the file.
    exports: RwLock<()>,
    /// Lets only one query over many runs work at a time. Several at once could leave the writer no memory.
    wide_query: Mutex<()>,
    /// Whether the writer has ended.
    ended: AtomicBool,
}

/// The index that a caller waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WaitGoal {
    /// The index up to which the effects are written.
    Applied,
    /// The applied index that the file records.
    Durable,
}

/// The store. Dropping it closes the file and ends the writer thread.
pub struct Store {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Store {
    /// Opens the file, or makes it. Returns the index up to which it holds effects.
    ///
    /// A damaged file of ours goes into quarantine, and a new file is started at index 0. In that case, and whenever
    /// the log has dropped the entries after the returned index, the caller must call [`Store::rebuild`].
    pub fn open(path: impl AsRef<Path>, options: StoreOptions) -> Result<(Store, u64), StoreError> {
        let path = path.as_ref();
        let coverage = CoverageFile::load(path)?;
        let (open, quarantined) = schema::open_or_quarantine(path, &options, &coverage)?;
        let index = open.applied_index;
        let reader = open.reader()?;

        let status = Status { rows: open.rows.clone(), quarantined, ..Status::default() };
        let shared = Arc::new(Shared::new(path, options, coverage, index, status, Some(reader)));
        *shared.file.lock() = Arc::downgrade(&open.file);

        let writer = writer::Writer::new(Arc::clone(&shared), Some(open));
        let thread = writer::spawn(writer)?;
        Ok((Store { shared, thread: Mutex::new(Some(thread)) }, index))
    }

    /// Creates a store whose file could not be opened. It drops all effects, and reports `error` in its health. A later
    /// [`Store::rebuild`] with [`Rebuild::Fresh`] makes it usable.
    pub fn broken(path: impl AsRef<Path>, options: StoreOptions, error: &StoreError) -> Store {
        let why = error.to_string();
        let not_ours = error.is_not_ours();
        let status = Status {
            fault: Some(why.clone()),
            not_ours,
            blocked: error.is_blocked(),
            last_error: Some(why),
            ..Status::default()
        };
        let shared = Arc::new(Shared::new(
            path.as_ref(),
            options,
            CoverageFile::load_or_defer(path.as_ref()),
            0,
            status,
            None,
        ));
        // Any value above 0 makes the store stale.
        shared.backlog.lock().dropped_through = 1;
        let thread = writer::spawn(writer::Writer::new(Arc::clone(&shared), None)).ok();
        Store { shared, thread: Mutex::new(thread) }
    }

    /// Queues the effects of the log entry `index`. Never blocks.
    ///
    /// An entry that the store already holds is skipped. Effects that don't fit are dropped, which makes the store stale.
    pub fn append(&self, index: u64, mut effects: Vec<Effect>) {
        // No table stores these two kinds of effects.
        effects.retain(|effect| !matches!(effect, Effect::Assigned { .. } | Effect::TestsCounted { .. }));
        let bytes = backlog::bytes_of(&effects);

        let mut backlog = self.shared.backlog.lock();
        if index <= self.shared.applied.load(Ordering::Acquire) {
            return;
        }
        backlog.appended_index = backlog.appended_index.max(index);

        if self.must_drop(&backlog, effects.len(), bytes) {
            backlog.dropped_through = backlog.dropped_through.max(index);
            backlog.dropped_effects += effects.len() as u64;
            return;
        }

        let had_full_batch = backlog.has_full_batch();
        backlog.effects += effects.len();
        backlog.bytes += bytes;

        // Waking the writer for every entry would cost more than applying the entry. The first entry wakes it, and it
        // then sets a timer. Later entries wake it only if there is a reason to write before that timer ends.
        let is_first_entry = backlog.entries.is_empty();
        let has_filled_batch = backlog.has_full_batch() && !had_full_batch;
        let wake = is_first_entry || backlog.waiting_callers > 0 || has_filled_batch;

        // An entry without effects only advances the index. So a series of such entries is kept as one.
        match backlog.entries.back_mut() {
            Some((last_index, last_effects)) if effects.is_empty() && last_effects.is_empty() => {
                *last_index = index
            }
            _ => backlog.entries.push_back((index, effects)),
        }
        drop(backlog);
        if wake {
            self.shared.work.notify_one();
        }
    }

    /// Whether a new entry with this many effects and bytes has to be dropped.
    fn must_drop(&self, backlog: &Backlog, effects: usize, bytes: u64) -> bool {
        // A stale store has dropped earlier entries, and the file must not skip them. During a hold, the new entry is
        // kept all the same, because the coming rebuild makes up for the dropped ones.
        let would_skip_entries = backlog.stale() && !backlog.held;
        let would_overflow = backlog.effects + effects > self.shared.options.backlog_bound
            || backlog.bytes + bytes > BACKLOG_BYTES;
        would_skip_entries || would_overflow || self.shared.ended.load(Ordering::Acquire)
    }

    /// Whether new work should wait, because the writer works but is falling behind.
    pub fn is_crowded(&self) -> bool {
        let backlog = self.shared.backlog.lock();
        backlog.is_crowded(self.shared.options.backlog_bound) && self.shared.status.lock().fault.is_none()
    }

    /// Blocks while the backlog is nearly full. The applier needs this, because it can be much faster than the writer.
    ///
    /// The wait also ends if the writer has a fault, or has taken no batch for `patience`.
    pub fn wait_for_room(&self, patience: Duration) {
        let shared = &self.shared;
        let mut backlog = shared.backlog.lock();
        while backlog.is_nearly_full(shared.options.backlog_bound) && shared.status.lock().fault.is_none() {
            // The writer clears `full_since` whenever it takes a batch, which restarts the time limit.
            let full_since = *backlog.full_since.get_or_insert_with(Instant::now);
            if full_since.elapsed() >= patience {
                break;
            }
            shared.progress.wait_for(&mut backlog, Duration::from_millis(50));
        }
    }

    /// Queues the entries that are appended from now on, but writes none until a rebuild starts or the hold is dropped.
    /// A caller must take the hold before it reads the state machine's records for a rebuild, so that no later entry
    /// is missed.
    pub fn hold(&self) -> Hold<'_> {
        self.shared.backlog.lock().held = true;
        Hold { store: self }
    }

    /// Rebuilds the file from the state machine's records: `effects` as
    /// [`coordinator_core::machine::Machine::effects_for_rebuild`] gave them at `index`.
    ///
    /// Returns at once; [`Store::wait_for`] tells when it is done, [`Store::health`] how it went.
    pub fn rebuild(&self, index: u64, effects: Vec<Effect>, mode: Rebuild) {
        let mut backlog = self.shared.backlog.lock();
        backlog.appended_index = backlog.appended_index.max(index);

        // The rebuild makes up for the effects that were dropped up to `index`. If later ones were dropped too, the store
        // stays stale.
        if backlog.dropped_through <= index {
            backlog.dropped_through = 0;
            backlog.dropped_effects = 0;
        }

        backlog.rebuild = Some(RebuildJob { index, effects, mode, unwritten: Vec::new() });
        // With an empty batch, this only hands the queued entries up to `index` to the rebuild.
        backlog.give_back(Vec::new());
        backlog.held = false;
        drop(backlog);
        self.shared.work.notify_one();
    }

    /// The highest index whose effects the store holds.
    pub fn applied_index(&self) -> u64 {
        self.shared.applied.load(Ordering::Acquire)
    }

    /// The log must keep its entries after this index, because their effects are not durable in the file yet. Returns
    /// `u64::MAX` if the store can't write or is stale, since a rebuild reads the state machine instead of the log.
    pub fn needs_log_after(&self) -> u64 {
        let shared = &self.shared;
        let stale = shared.backlog.lock().stale();
        let accepts_writes =
            !stale && shared.status.lock().fault.is_none() && !shared.ended.load(Ordering::Acquire);
        if accepts_writes { shared.durable.load(Ordering::Acquire) } else { u64::MAX }
    }

    /// The file's path.
    pub fn path(&self) -> &Path {
        &self.shared.path
    }

    /// Waits at most `limit` until the effects up to `index` are written. Blocks the calling thread.
    pub fn wait_for(&self, index: u64, limit: Duration) -> Result<(), StoreError> {
        self.wait(limit, index, WaitGoal::Applied)
    }

    /// Waits until every appended entry is written, and the file records the last entry's index.
    pub fn flush(&self, limit: Duration) -> Result<(), StoreError> {
        let index = self.shared.backlog.lock().appended_index.max(self.applied_index());
        self.wait(limit, index, WaitGoal::Durable)
    }

    /// Waits at most `limit` until the index that `goal` names has reached `index`.
    fn wait(&self, limit: Duration, index: u64, goal: WaitGoal) -> Result<(), StoreError> {
        let shared = &self.shared;
        let reached_index = match goal {
            WaitGoal::Applied => &shared.applied,
            WaitGoal::Durable => &shared.durable,
        };
        let is_reached = || reached_index.load(Ordering::Acquire) >= index;

        let deadline = Instant::now() + limit;
        let mut backlog = shared.backlog.lock();
        if is_reached() {
            return Ok(());
        }

        // While `waiting_callers` is above zero, the writer writes at once instead of letting a batch grow.
        backlog.waiting_callers += 1;
        backlog.flush_wanted |= goal == WaitGoal::Durable;
        shared.work.notify_one();

        let mut outcome = Ok(());
        while !is_reached() {
            let applied_index = shared.applied.load(Ordering::Acquire);
            if shared.ended.load(Ordering::Acquire) {
                outcome = Err(StoreError::Absent { why: "it is closed".into() });
                break;
            }
            if backlog.stale() && backlog.entries.is_empty() && backlog.rebuild.is_none() {
                outcome = Err(StoreError::Absent { why: "it is stale and must be rebuilt".into() });
                break;
            }
            if shared.progress.wait_until(&mut backlog, deadline).timed_out() {
                outcome = Err(StoreError::Behind { index, applied_index });
                break;
            }
        }

        backlog.waiting_callers -= 1;
        outcome
    }

    /// Reports the store's health. This runs no query.
    pub fn health(&self) -> StoreHealth {
        let shared = &self.shared;
        let bytes = |path: &Path| std::fs::metadata(path).map_or(0, |m| m.len());
        let file_bytes = bytes(&shared.path) + bytes(&files::wal_path(&shared.path));
        StoreHealth { file_bytes, ..self.health_in_memory() }
    }

    /// As [`Store::health`], but without `file_bytes`, so it never waits for the disk.
    pub fn health_in_memory(&self) -> StoreHealth {
        let shared = &self.shared;
        let backlog = shared.backlog.lock();
        let status = shared.status.lock();
        let ended = shared.ended.load(Ordering::Acquire);
        let rebuilding = backlog.is_rebuilding();

        let problem = status.content_damage.as_ref().or(status.fault.as_ref());
        let detail = match problem {
            Some(why) => why.clone(),
            None if backlog.stale() => format!(
                "stale: {} effects were dropped up to index {}; it needs a rebuild",
                backlog.dropped_effects, backlog.dropped_through
            ),
            None if ended => "closed".to_owned(),
            None if rebuilding => "being rebuilt".to_owned(),
            None => "accepting writes".to_owned(),
        };

        StoreHealth {
            healthy: problem.is_none() && !backlog.stale() && !ended,
            detail,
            applied_index: shared.applied.load(Ordering::Acquire),
            durable_index: shared.durable.load(Ordering::Acquire),
            appended_index: backlog.appended_index,
            backlog_effects: backlog.effects,
            backlog_bound: shared.options.backlog_bound,
            rebuilding,
            needs_rebuild: backlog.stale(),
            damaged: status.damaged || status.content_damage.is_some(),
            not_ours: status.not_ours,
            unusable: status.content_damage.is_some(),
            blocked: status.blocked && status.content_damage.is_none(),
            dropped_effects: backlog.dropped_effects,
            rows: status.rows.clone(),
            file_bytes: 0,
            transactions: status.transactions,
            last_error: status.last_error.clone(),
            quarantined: status.quarantined.as_ref().map(|folder| folder.display().to_string()),
        }
    }

    /// Writes the backlog, closes the file and joins the writer thread. Effects that are appended later are dropped.
    pub fn close(&self) {
        self.shared.backlog.lock().closing = true;
        self.shared.work.notify_one();
        if let Some(thread) = self.thread.lock().take() {
            // A panic of the writer can be ignored here, because the file stays as its last transaction left it.
            let _ = thread.join();
        }
        *self.shared.reader.lock() = None;
    }
}

/// While this guard lives, the store writes nothing; see [`Store::hold`].
pub struct Hold<'a> {
    store: &'a Store,
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        let mut backlog = self.store.shared.backlog.lock();
        let was_held = std::mem::take(&mut backlog.held);
        if was_held && backlog.stale() {
            // No rebuild has made up for the dropped entries. Writing the later ones would make the file skip them.
            backlog.drop_all();
        }
        drop(backlog);
        self.store.shared.work.notify_one();
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    fn new(
        path: &Path,
        options: StoreOptions,
        coverage: CoverageFile,
        index: u64,
        status: Status,
        reader: Option<Connection>,
    ) -> Self {
        Shared {
            path: path.to_owned(),
            options,
            coverage,
            wide_query: Mutex::new(()),
            backlog: Mutex::new(Backlog { appended_index: index, ..Backlog::default() }),
            work: Condvar::new(),
            progress: Condvar::new(),
            applied: AtomicU64::new(index),
            durable: AtomicU64::new(index),
            status: Mutex::new(status),
            reader: Mutex::new(reader),
            file: Mutex::default(),
            exports: RwLock::new(()),
            ended: AtomicBool::new(false),
        }
    }

    /// Records that the writer has ended, and wakes the callers that wait for it.
    fn end(&self) {
        self.ended.store(true, Ordering::Release);
        self.progress.notify_all();
    }
}
