//! The log on disk: raft-engine, opened strictly, and the thread that writes to it.
//!
//! The *engine* is the raft-engine library. A *write* (`LogWrite`) is what the replica asks to have stored. The writer
//! thread joins the queued writes into one *batch*, so that they share the cost of one sync. The engine stores each
//! batch as one *record* in a log file. Writes are numbered, and the writer reports the highest number that is durable.
//!
//! The *hard state* is Raft's term, vote and commit index. A *failpoint* is a place at which a test can crash the
//! process.
//!
//! Invariant: what is reported durable was written by `Engine::write(non-empty batch, sync)`; raft-engine's
//! own `sync()` does nothing. A failed sync ends the process (the engine panics, the profile aborts): after
//! it the disk's content is unknown.
//!
//! Invariant: the only record of a new term or vote is never the log's last record. A bad last record counts as torn,
//! and is dropped at the next start. Peers can send lost entries again, but no peer can restore a vote. So the writer
//! repeats the hard state in a second record before the sync. If that copy goes bad, the first record still has the
//! vote. If the first record goes bad, a valid one follows it, so the log counts as damaged and the node does not vote.

use super::DataError;
use super::bootstrap::Bootstrap;
use super::disk_watch::{DiskState, LogFiles, WriteFailure};
use super::log_error::LogReadError;
use super::snapshots::SnapshotName;
use super::whole_reads::WholeReads;
use crate::capacity::Capacity;
use crate::raft::inbox::{Inbox, Input};
use api::service::Reason;
use coordinator_core::replica::{LogPosition, LogWrite, OlderEntries, RecoveredLog};
use coordinator_telemetry::Telemetry;
use parking_lot::Mutex;
use raft::eraftpb::{ConfState, Entry, HardState, Message, Snapshot};
use raft_engine::{Command, Config, LogBatch, MessageExt, ReadableSize, RecoveryMode};
use std::cell::Cell;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The one Raft group's id in the engine.
pub const GROUP: u64 = 1;
pub(super) const HARD_STATE_KEY: &[u8] = b"hard_state";
/// The newest snapshot's metadata and name, as Raft's own message.
pub(super) const SNAPSHOT_KEY: &[u8] = b"snapshot";
/// Index and term of the last entry that was compacted away, big-endian.
pub(super) const TRUNCATED_KEY: &[u8] = b"truncated";
/// The size of a log file. Only whole files are deleted, and never the last one.
pub const FILE_BYTES: u64 = 8 << 20;
/// A batch takes no further writes once it has this many bytes.
const MAX_SYNC_BYTES: usize = 8 * 1024 * 1024;

pub type Engine = raft_engine::Engine<WholeReads>;

/// Tells raft-engine what an entry is.
#[derive(Clone)]
pub struct Entries;

impl MessageExt for Entries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// Opens the engine; any bad record is an error ([`super::log_end::check_and_cut`] comes first).
pub fn open_engine(folder: &Path) -> Result<Engine, DataError> {
    let config = Config {
        dir: folder.to_string_lossy().into_owned(),
        recovery_mode: RecoveryMode::AbsoluteConsistency,
        recovery_threads: 1,
        target_file_size: ReadableSize(FILE_BYTES),
        // The engine deletes no file while the log is smaller than this.
        purge_threshold: ReadableSize(FILE_BYTES),
        // Compression costs more CPU here than the bytes are worth.
        batch_compression_threshold: ReadableSize::kb(0),
        // Format 1 without recycled files: records can be checked without the engine.
        format_version: raft_engine::Version::V1,
        enable_log_recycle: false,
        ..Default::default()
    };
    let files = Arc::new(WholeReads::default());
    let opened = Engine::open_with_file_system(config, Arc::clone(&files));
    files.enforce();
    opened.map_err(|e| {
        // The engine drops the system's error code, so a lack of descriptors can't be recognized. If the process's
        // limit is very low, the message names that limit as the likely cause.
        let why = match program::descriptors::limit() {
            limit @ ..64 => {
                format!("{e}; this process may open only {limit} files: raise that (ulimit -n, LimitNOFILE)")
            }
            _ => e.to_string(),
        };
        DataError::Engine { path: folder.into(), why }
    })
}

/// Counters of the writer, read by health and metrics.
#[derive(Debug, Default)]
pub struct WriterProgress {
    pub syncs: AtomicU64,
    /// When the current write started.
    pub busy_since: Mutex<Option<Instant>>,
    /// What is known of the disk below the log.
    pub disk: Mutex<DiskState>,
}

/// The log, open.
#[derive(Clone)]
pub struct RaftLog {
    pub(super) engine: Arc<Engine>,
    files: Arc<LogFiles>,
    /// Tells this log from others that the process has opened. The first log has number 1.
    number: u64,
    /// Asks for a check of every record. Set when a read fails or a file shrinks, and cleared when the check begins.
    needs_check: Arc<AtomicBool>,
}

/// Logs opened by this process.
static OPENED_LOGS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The `number` of the log that this thread has read, or 0 if it has read none.
    static LOG_READ_BY_THREAD: Cell<u64> = const { Cell::new(0) };
}

impl OlderEntries for RaftLog {
    fn fetch(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, String> {
        self.entries(low, high, max_bytes)
            .map_err(|e| format!("reading entries {low}..{high} of the log: {e}"))
    }
}

impl RaftLog {
    /// Reads those entries of `low..high` that the log holds, up to about `max_bytes`.
    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, LogReadError> {
        let mut out = Vec::new();
        let max = usize::try_from(max_bytes).unwrap_or(usize::MAX).max(1);
        let first = self.engine.first_index(GROUP).unwrap_or(u64::MAX);
        let last = self.engine.last_index(GROUP).unwrap_or(0);
        let low = low.max(first);
        let high = high.min(last + 1);
        if low >= high {
            return Ok(out);
        }
        self.read_on_safe_thread(|engine| {
            engine.fetch_entries_to::<Entries>(GROUP, low, high, Some(max), &mut out)
        })?;
        Ok(out)
    }

    /// Opens the log in `folder`; any record that is bad is an error.
    pub fn open(folder: &Path) -> Result<RaftLog, DataError> {
        super::data_dir::create_volume(folder)
            .map_err(|source| DataError::Directory { path: folder.into(), source })?;
        super::log_end::cut_unwritten(folder)?;
        let number = OPENED_LOGS.fetch_add(1, Ordering::Relaxed) + 1;
        let engine = Arc::new(open_engine(folder)?);
        Ok(RaftLog { engine, files: Arc::new(LogFiles::new(folder)), number, needs_check: Arc::default() })
    }

    /// Whether a read has failed or a file has shrunk since the last call. The caller should then check every record.
    pub fn take_check_request(&self) -> bool {
        self.needs_check.swap(false, Ordering::Relaxed)
    }

    /// Reads entries, on a thread that has read no other log.
    ///
    /// The engine caches the last block that each thread read, keyed only by file number and offset. A thread that
    /// has read another log with the same layout would get that log's block.
    fn read_on_safe_thread<T: Send>(
        &self,
        read: impl FnOnce(&Engine) -> raft_engine::Result<T> + Send,
    ) -> Result<T, LogReadError> {
        let previous_log = LOG_READ_BY_THREAD.replace(self.number);
        let outcome = if previous_log == 0 || previous_log == self.number {
            read(&self.engine)
        } else {
            // This thread has cached a block of another log, so a new thread does the read.
            LOG_READ_BY_THREAD.set(previous_log);
            std::thread::scope(|scope| {
                let read = scope.spawn(|| read(&self.engine)).join();
                read.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
        };
        outcome.inspect_err(|error| self.request_check(error)).map_err(LogReadError::from)
    }

    /// Asks for a check of every record after this error, unless the entry was only compacted or absent.
    fn request_check(&self, error: &raft_engine::Error) {
        let gone = matches!(error, raft_engine::Error::EntryCompacted | raft_engine::Error::EntryNotFound);
        if !gone && !self.needs_check.swap(true, Ordering::Relaxed) {
            program::passing!(warn, %error, "log entries can't be read or moved; checking every record");
        }
    }

    pub(super) fn entry(&self, index: u64) -> Result<Option<Entry>, String> {
        let entry = self.read_on_safe_thread(|engine| engine.get_entry::<Entries>(GROUP, index));
        entry.map_err(|e| format!("reading entry {index}: {e}"))
    }

    /// Reads what Raft restarts from. The voters and learners are those of the newest snapshot, or `founders` if no
    /// snapshot names any voters.
    pub fn recovered(&self, founders: ConfState) -> Result<RecoveredLog, String> {
        let hard_state = self
            .engine
            .get_message::<HardState>(GROUP, HARD_STATE_KEY)
            .map_err(|e| format!("reading the hard state: {e}"))?
            .unwrap_or_default();

        let snapshot = self
            .engine
            .get_message::<Snapshot>(GROUP, SNAPSHOT_KEY)
            .map_err(|e| format!("reading the snapshot's name: {e}"))?;
        let conf_state = snapshot
            .as_ref()
            .map(|s| s.get_metadata().get_conf_state().clone())
            .filter(|sets| !sets.voters.is_empty())
            .unwrap_or(founders);

        let truncated = self
            .engine
            .get(GROUP, TRUNCATED_KEY)
            .map(|b| decode_truncated(&b))
            .transpose()?
            .unwrap_or_default();
        let last = match self.engine.last_index(GROUP) {
            Some(index) if index > truncated.index => {
                let entry = self.entry(index)?.ok_or(format!("entry {index} is missing"))?;
                LogPosition { index, term: entry.term }
            }
            _ => truncated,
        };
        Ok(RecoveredLog { hard_state, conf_state, truncated, last, snapshot })
    }

    /// Makes this log, which must be empty, begin after a snapshot.
    pub fn begin_at(
        &self,
        snapshot: &Snapshot,
        at: LogPosition,
        hard_state: &HardState,
    ) -> Result<(), String> {
        let mut batch = LogBatch::default();
        put_snapshot_keys(snapshot, at, &mut batch)
            .and_then(|()| batch.put_message(GROUP, HARD_STATE_KEY.to_vec(), hard_state))
            .and_then(|()| self.engine.write(&mut batch, true))
            .map(drop)
            .map_err(|e| format!("can't write the new log: {e}"))
    }

    /// Reads at most `limit` entries, and about 4 MiB, from index `from` on.
    pub fn page(&self, from: u64, limit: usize) -> Result<Vec<Entry>, LogReadError> {
        self.entries(from, from.saturating_add(limit as u64), 4 * 1024 * 1024)
    }

    /// Index bounds (first, last) of what the disk holds.
    pub fn bounds(&self) -> (u64, u64) {
        (self.engine.first_index(GROUP).unwrap_or(1), self.engine.last_index(GROUP).unwrap_or(0))
    }

    /// The snapshot that the log records as its newest.
    pub fn named_snapshot(&self) -> Option<SnapshotName> {
        let named = self.engine.get_message::<Snapshot>(GROUP, SNAPSHOT_KEY).ok()??;
        serde_json::from_slice(named.get_data()).ok()
    }

    /// Starts the thread that watches the log's files and their disk.
    pub fn start_watch(
        &self,
        progress: Arc<WriterProgress>,
        bootstrap: Arc<Bootstrap>,
        end: CancellationToken,
    ) -> std::io::Result<std::thread::JoinHandle<()>> {
        let files = Arc::clone(&self.files);
        let needs_check = Arc::clone(&self.needs_check);
        std::thread::Builder::new()
            .name("disk-watch".into())
            .spawn(move || files.watch(&progress, &bootstrap, &needs_check, &end))
    }

    /// Starts the writer thread. It passes the messages that waited for a write to `send`, once that write is durable.
    pub fn start_writer(
        &self,
        inbox: Inbox,
        send: impl Fn(Vec<Message>) + Send + 'static,
        progress: Arc<WriterProgress>,
        telemetry: Telemetry,
        capacity: Arc<Capacity>,
    ) -> std::io::Result<(Sender<LogWrite>, std::thread::JoinHandle<()>)> {
        let (sender, receiver) = mpsc::channel();
        let log = self.clone();
        let thread = std::thread::Builder::new()
            .name("log-writer".into())
            .spawn(move || run_writer(&log, &receiver, &inbox, send, &progress, &telemetry, &capacity))?;
        Ok((sender, thread))
    }
}

/// The pause between two attempts to write to a disk that refuses writes.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The writer thread's loop. Its queue needs no bound of its own, because the replica bounds the bytes in flight.
fn run_writer(
    log: &RaftLog,
    queue: &Receiver<LogWrite>,
    inbox: &Inbox,
    send: impl Fn(Vec<Message>),
    progress: &WriterProgress,
    telemetry: &Telemetry,
    capacity: &Capacity,
) {
    let engine = &*log.engine;
    let mut left_over: Option<LogWrite> = None;
    let mut repeated_term_and_vote = None;
    while let Some(first) = left_over.take().or_else(|| queue.recv().ok()) {
        *progress.busy_since.lock() = Some(Instant::now());
        let Gathered { writes, batch, contents, did_not_fit } = gather(first, queue, engine);
        left_over = did_not_fit;

        let started = Instant::now();
        if !batch.is_empty() {
            contents.failpoints_before_write();
            let must_sync = contents.must_sync;
            write_and_repeat_vote(
                engine,
                batch,
                &writes,
                must_sync,
                &mut repeated_term_and_vote,
                capacity,
                progress,
            );
            contents.failpoints_after_sync();

            if contents.names_snapshot {
                purge_old_files(log);
            }

            if must_sync {
                let took = started.elapsed();
                let trace = telemetry.traces().synced(&writes, started);
                telemetry.log_sync(took, contents.entries as u64, trace);
                progress.disk.lock().record_sync(started.elapsed());
                progress.syncs.fetch_add(1, Ordering::Relaxed);
            }
        }
        *progress.busy_since.lock() = None;

        // The owner thread hears of the write first, so that it knows of it when a peer answers these messages.
        if !inbox.send(Input::Durable(contents.number)) {
            return;
        }
        send(writes.into_iter().flat_map(|write| write.then_send).collect());
    }
}

/// Writes that were taken from the queue together.
#[derive(Default)]
struct Gathered {
    writes: Vec<LogWrite>,
    /// Those writes, encoded for the engine.
    batch: LogBatch,
    contents: BatchContents,
    /// A further write that was taken from the queue, but can't join this batch. It begins the next one.
    did_not_fit: Option<LogWrite>,
}

/// Joins `first` and the writes that are already queued behind it into one batch.
fn gather(first: LogWrite, queue: &Receiver<LogWrite>, engine: &Engine) -> Gathered {
    let mut gathered = Gathered::default();
    let mut next = Some(first);
    while let Some(write) = next.take() {
        if !gathered.contents.fits(&write) {
            gathered.did_not_fit = Some(write);
            break;
        }
        gathered.contents.add(&write, &mut gathered.batch, engine);
        gathered.writes.push(write);
        if gathered.batch.approximate_size() < MAX_SYNC_BYTES {
            next = queue.try_recv().ok();
        }
    }
    gathered
}

/// Writes `batch`, which encodes `writes`. If they have a new term or vote, a second record repeats their hard state,
/// so that its only copy is not the log's last record (see the module's invariant).
///
/// `repeated_term_and_vote` is the term and vote that were last repeated. Any other pair counts as new.
fn write_and_repeat_vote(
    engine: &Engine,
    batch: LogBatch,
    writes: &[LogWrite],
    must_sync: bool,
    repeated_term_and_vote: &mut Option<(u64, u64)>,
    capacity: &Capacity,
    progress: &WriterProgress,
) {
    let newest_state = writes.iter().rev().find_map(|write| write.hard_state.as_ref());
    let state_to_repeat =
        newest_state.filter(|state| *repeated_term_and_vote != Some((state.term, state.vote)));

    // If a second record follows, its sync covers the first record too.
    let sync_first_record = must_sync && state_to_repeat.is_none();
    write_batch(engine, batch, sync_first_record, || batch_of(writes, engine), capacity, progress);

    if let Some(state) = state_to_repeat {
        let sync_copy = true;
        write_batch(
            engine,
            hard_state_alone(state),
            sync_copy,
            || hard_state_alone(state),
            capacity,
            progress,
        );
        *repeated_term_and_vote = Some((state.term, state.vote));
    }
}

/// Encodes `writes` as one batch again, for another attempt to write them.
fn batch_of(writes: &[LogWrite], engine: &Engine) -> LogBatch {
    let mut batch = LogBatch::default();
    let mut contents = BatchContents::default();
    for write in writes {
        contents.add(write, &mut batch, engine);
    }
    batch
}

/// Lets the engine delete the files without live entries. It may also rewrite the remaining entries of old files.
fn purge_old_files(log: &RaftLog) {
    coordinator_store::failpoint!("purge_before");
    let failure = log.files.purge(|| log.engine.purge_expired_files()).and_then(Result::err);
    if let Some(error) = &failure {
        log.request_check(error);
    }
    let message = failure.map(|error| format!("can't purge old log files: {error}"));
    program::condition::Reason::CannotTidy.about("log").set(message, "Fix what the error names.");
    coordinator_store::failpoint!("purge_after");
}

/// Writes a batch as soon as the disk has room for it, and retries until the write succeeds.
///
/// A write is retried if it meets a full disk, a used-up quota, a read-only file system, a lack of permission or a
/// missing folder, because a restart would cure none of them. Such a write leaves the engine as it was, but the batch
/// has to be built again, by `rebuild_batch`. Any other error ends the process.
fn write_batch(
    engine: &Engine,
    mut batch: LogBatch,
    must_sync: bool,
    rebuild_batch: impl Fn() -> LogBatch,
    capacity: &Capacity,
    progress: &WriterProgress,
) {
    let mut attempt = 0u64;
    loop {
        attempt += 1;
        capacity.wait_to_write(batch.approximate_size() as u64);
        let Err(error) = engine.write(&mut batch, must_sync) else {
            progress.disk.lock().write_failure = None;
            return;
        };

        // The engine keeps only the kind of the system's error.
        let kind = match &error {
            raft_engine::Error::Io(e) => e.kind(),
            raft_engine::Error::TryAgain(_) => ErrorKind::StorageFull,
            _ => ErrorKind::Other,
        };
        let failure = WriteFailure::new(Path::new(engine.path()), &kind.into());
        let full = failure.obstacle.reason == Reason::DiskFull;
        let is_retryable = full
            || matches!(
                kind,
                ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied | ErrorKind::NotFound
            );
        if !is_retryable {
            // Nothing of it was acknowledged. Without its log the node can't continue, and what the disk
            // holds is decided at the next start.
            program::passing!(error, %error, attempt, "can't write the log; the process exits");
            coordinator_telemetry::logs::abort(&format!("can't write the log in {}: {error}", engine.path()));
        }

        if attempt.is_power_of_two() {
            program::diagnosed!(
                "disk_failing",
                error,
                why = failure.obstacle.detail,
                attempt,
                "can't write the log; retrying"
            );
        }
        progress.disk.lock().write_failure = Some(failure);
        // The ballast is a file that reserves disk space. Once it is deleted, the write may succeed at once.
        let freed_space = full && capacity.drop_ballast();
        if !freed_space {
            std::thread::sleep(RETRY_PAUSE);
        }
        batch = rebuild_batch();
    }
}

/// A batch that holds only this hard state.
fn hard_state_alone(state: &HardState) -> LogBatch {
    let mut batch = LogBatch::default();
    if let Err(e) = batch.put_message(GROUP, HARD_STATE_KEY.to_vec(), state) {
        program::passing!(error, error = %e, "can't encode the hard state for the log; the process exits");
        coordinator_telemetry::logs::abort(&format!("can't encode the hard state for the log: {e}"));
    }
    batch
}

/// A summary of the writes in one batch.
#[derive(Default)]
struct BatchContents {
    /// The highest number of the writes.
    number: u64,
    /// How many entries the writes hold.
    entries: usize,
    /// The index of the last of those entries.
    last_index: Option<u64>,
    must_sync: bool,
    /// Whether a write only changes the term or the vote. This selects failpoints, and nothing else.
    changes_term_or_vote: bool,
    /// Whether a write names a new snapshot, either this node's or a peer's, and drops entries before it.
    names_snapshot: bool,
    /// Whether a write replaces the whole log with a peer's snapshot.
    installs_snapshot: bool,
}

impl BatchContents {
    /// Whether `write` may join this batch. Its entries must continue the batch's, and a write that replaces the
    /// log needs a batch of its own.
    fn fits(&self, write: &LogWrite) -> bool {
        let replaces_log = self.installs_snapshot || write.install.is_some();
        let has_writes = self.entries > 0 || self.installs_snapshot || self.number > 0;
        if replaces_log && has_writes {
            return false;
        }
        match (self.last_index, write.entries.first()) {
            (Some(last), Some(first)) => first.index == last + 1,
            _ => true,
        }
    }

    /// Adds `write` to this summary, and encodes it into `batch`.
    fn add(&mut self, write: &LogWrite, batch: &mut LogBatch, engine: &Engine) {
        self.number = self.number.max(write.number);
        self.must_sync |= write.must_sync;
        self.entries += write.entries.len();
        if let Some(last) = write.entries.last() {
            self.last_index = Some(last.index);
        }
        if let Err(e) = self.encode(write, batch, engine) {
            program::passing!(error, error = %e, "can't encode entries for the log; the process exits");
            coordinator_telemetry::logs::abort(&format!("can't encode entries for the log: {e}"));
        }
    }

    fn encode(&mut self, write: &LogWrite, batch: &mut LogBatch, engine: &Engine) -> raft_engine::Result<()> {
        if let Some(snapshot) = &write.install {
            // The existing entries belong to another history, so all are dropped, even those after the snapshot.
            self.installs_snapshot = true;
            self.names_snapshot = true;
            let metadata = snapshot.get_metadata();
            let end = engine.last_index(GROUP).unwrap_or(0).max(metadata.index) + 1;
            batch.add_command(GROUP, Command::Compact { index: end });
            put_snapshot_keys(snapshot, LogPosition { index: metadata.index, term: metadata.term }, batch)?;
        }

        batch.add_entries::<Entries>(GROUP, &write.entries)?;

        if let Some(state) = &write.hard_state {
            // A new commit index alone needs no sync. So if a write needs a sync although it has no entries, the
            // reason must be a new term or vote.
            self.changes_term_or_vote |= write.must_sync && write.entries.is_empty();
            batch.put_message(GROUP, HARD_STATE_KEY.to_vec(), state)?;
        }

        if let Some((snapshot, truncated)) = &write.compact {
            self.names_snapshot = true;
            batch.add_command(GROUP, Command::Compact { index: truncated.index + 1 });
            put_snapshot_keys(snapshot, *truncated, batch)?;
        }
        Ok(())
    }

    /// Passes the failpoints that come just before the batch is written.
    fn failpoints_before_write(&self) {
        match self {
            BatchContents { installs_snapshot: true, .. } => {
                coordinator_store::failpoint!("install_before_log")
            }
            BatchContents { names_snapshot: true, .. } => coordinator_store::failpoint!("naming_before_log"),
            _ => {}
        }
        if self.entries > 0 {
            coordinator_store::failpoint!("log_before_write");
        }
        if self.changes_term_or_vote {
            coordinator_store::failpoint!("hard_state_before_write");
        }
    }

    /// Passes the failpoints that come after the batch is durable, and before the writer reports that.
    fn failpoints_after_sync(&self) {
        if self.entries > 0 {
            coordinator_store::failpoint!("log_after_sync");
        }
        if self.changes_term_or_vote {
            coordinator_store::failpoint!("hard_state_after_sync");
        }
        match self {
            BatchContents { installs_snapshot: true, .. } => {
                coordinator_store::failpoint!("install_after_log")
            }
            BatchContents { names_snapshot: true, .. } => coordinator_store::failpoint!("naming_after_log"),
            _ => {}
        }
    }
}

/// Adds two keys to `batch`: the newest snapshot, and `truncated`, which is the last entry that was compacted away.
fn put_snapshot_keys(
    snapshot: &Snapshot,
    truncated: LogPosition,
    batch: &mut LogBatch,
) -> raft_engine::Result<()> {
    batch.put_message(GROUP, SNAPSHOT_KEY.to_vec(), snapshot)?;
    let bytes = [truncated.index.to_be_bytes(), truncated.term.to_be_bytes()].concat();
    batch.put(GROUP, TRUNCATED_KEY.to_vec(), bytes)
}

fn decode_truncated(bytes: &[u8]) -> Result<LogPosition, String> {
    let word = |at: usize| bytes.get(at..at + 8)?.try_into().ok().map(u64::from_be_bytes);
    match (bytes.len(), word(0), word(8)) {
        (16, Some(index), Some(term)) => Ok(LogPosition { index, term }),
        _ => Err(format!("the mark of the log's beginning has {} bytes instead of 16", bytes.len())),
    }
}

/// Writes one synced entry, as the writer would.
pub fn write_entries_for_test(engine: &Engine, index: u64) {
    let mut batch = LogBatch::default();
    let entry = Entry { index, term: 1, data: vec![index as u8; 200].into(), ..Default::default() };
    batch.add_entries::<Entries>(GROUP, &[entry]).unwrap();
    let state = HardState { term: 1, commit: index, ..Default::default() };
    batch.put_message(GROUP, HARD_STATE_KEY.to_vec(), &state).unwrap();
    engine.write(&mut batch, true).unwrap();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capacity::CapacityLimits;
    use crate::raft::inbox::inbox;
    use crate::raft::log_end::{self, LogEnd};
    use std::path::PathBuf;

    /// Has these written by the writer thread, and returns the log's file.
    fn written(folder: &Path, writes: Vec<LogWrite>) -> PathBuf {
        let log = RaftLog::open(&folder.join("log")).unwrap();
        let limits = CapacityLimits { floor_percent: 100.0, reserve_bytes: 0, max_memory_bytes: u64::MAX };
        let (inbox, outbox) = inbox();
        let telemetry = Telemetry::new("n1").unwrap();
        let capacity = Capacity::start(folder, limits);
        let (queue, thread) = log.start_writer(inbox, drop, Arc::default(), telemetry, capacity).unwrap();
        writes.into_iter().for_each(|write| queue.send(write).unwrap());
        drop(queue);
        thread.join().unwrap();
        drop((log, outbox));
        log_end::files(&folder.join("log")).unwrap().pop().unwrap()
    }

    fn entry(index: u64) -> LogWrite {
        entry_of(7, index)
    }

    fn entry_of(term: u64, index: u64) -> LogWrite {
        let entries = vec![Entry { index, term, data: vec![1; 64].into(), ..Entry::default() }];
        LogWrite { number: index, entries, must_sync: true, ..LogWrite::default() }
    }

    /// The log opens again after its last record went bad.
    fn without_last_record(folder: &Path, file: &Path) -> (LogEnd, RaftLog) {
        let mut bytes = std::fs::read(file).unwrap();
        *bytes.iter_mut().rev().find(|byte| **byte != 0).unwrap() ^= 1;
        std::fs::write(file, bytes).unwrap();
        let found = log_end::check_and_cut(&folder.join("log"), &folder.join("quarantine")).unwrap();
        (found, RaftLog::open(&folder.join("log")).unwrap())
    }

    #[test]
    fn a_vote_is_never_the_record_that_a_torn_end_takes_away() {
        let folder = tempfile::tempdir().unwrap();
        let state = HardState { term: 7, vote: 3, commit: 0, ..HardState::default() };
        let vote =
            LogWrite { number: 1, hard_state: Some(state.clone()), must_sync: true, ..LogWrite::default() };
        let file = written(folder.path(), vec![vote]);
        let (found, log) = without_last_record(folder.path(), &file);
        assert!(matches!(found, LogEnd::Torn { .. }), "{found:?}");
        assert_eq!(log.recovered(ConfState::default()).unwrap().hard_state, state);
    }

    #[test]
    fn a_new_term_that_comes_with_entries_is_written_twice_and_a_known_one_once() {
        let folder = tempfile::tempdir().unwrap();
        let state = HardState { term: 7, vote: 0, commit: 0, ..HardState::default() };
        let first = LogWrite { hard_state: Some(state.clone()), ..entry(1) };
        let file = written(folder.path(), vec![first]);
        assert_eq!(
            log_end::count_records(&file, false).unwrap(),
            Ok(2),
            "the entry with the term, and the term"
        );
        let (_, log) = without_last_record(folder.path(), &file);
        assert_eq!((log.bounds().1, log.recovered(ConfState::default()).unwrap().hard_state), (1, state));
    }

    #[test]
    fn two_logs_that_are_laid_out_alike_are_read_apart() {
        let folder = tempfile::tempdir().unwrap();
        let log = |name: &str, term: u64| {
            let folder = folder.path().join(name);
            std::fs::create_dir(&folder).unwrap();
            written(&folder, vec![entry_of(term, 1), entry_of(term, 2)]);
            RaftLog::open(&folder.join("log")).unwrap()
        };
        let (one, other) = (log("one", 7), log("other", 8));
        for _ in 0..2 {
            for (log, term) in [(&one, 7), (&other, 8)] {
                assert_eq!(log.recovered(ConfState::default()).unwrap().last, LogPosition { index: 2, term });
                let terms: Vec<u64> = log.page(1, 10).unwrap().iter().map(|entry| entry.term).collect();
                assert_eq!(terms, [term, term]);
                assert_eq!(log.fetch(2, 3, 0).unwrap()[0].term, term);
            }
        }
    }

    #[test]
    fn entries_of_a_file_that_was_truncated_while_open_are_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let file = written(folder.path(), vec![entry(1), entry(2)]);
        let log = RaftLog::open(&folder.path().join("log")).unwrap();
        for length in [80, 0] {
            std::fs::File::options().write(true).open(&file).unwrap().set_len(length).unwrap();
            let why = log.page(1, 10).unwrap_err();
            assert_eq!(
                why,
                LogReadError::Damaged("a log file is shorter than what was written to it".into())
            );
            assert!(log.take_check_request());
        }
    }

    /// The log's file as this version writes it: a later one must be able to read it.
    #[test]
    fn a_log_of_this_version_is_read_as_ever() {
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats/log-1.raftlog");
        if std::env::var_os("HOLDFAST_REWRITE_GOLDEN").is_some() {
            let folder = tempfile::tempdir().unwrap();
            let state = HardState { term: 7, vote: 3, commit: 1, ..HardState::default() };
            let second = LogWrite { hard_state: Some(state), ..entry(2) };
            let bytes = std::fs::read(written(folder.path(), vec![entry(1), second, entry(3)])).unwrap();
            let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
            std::fs::write(&golden, &bytes[..end]).unwrap();
        }
        let folder = tempfile::tempdir().unwrap();
        std::fs::copy(&golden, folder.path().join("0000000000000001.raftlog")).unwrap();
        let found = log_end::check_and_cut(folder.path(), &folder.path().join("quarantine")).unwrap();
        assert_eq!(found, LogEnd::Whole);
        let log = RaftLog::open(folder.path()).unwrap();
        let RecoveredLog { hard_state, last, .. } = log.recovered(ConfState::default()).unwrap();
        assert_eq!((hard_state.term, hard_state.vote, hard_state.commit), (7, 3, 1));
        assert_eq!(last, LogPosition { index: 3, term: 7 });
        let page = log.page(1, 10).unwrap();
        assert!(
            page.len() == 3 && page.iter().all(|e| e.data.as_ref() == [1; 64] && e.term == 7),
            "{page:?}"
        );
    }
}
