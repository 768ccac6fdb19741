//! History: the stored samples, events and findings, for charts and for investigating past failures.
//!
//! A round becomes samples ([`sample`], by the list in [`metric`]), a dedicated thread writes them to DuckDB,
//! and queries ([`query`]) are answered on another connection. Nothing here ever delays a round:
//! [`History::record`] queues the round and returns. This DuckDB database is the *embedded* history. It keeps the
//! samples at several resolutions, each in a table that is called a [`tier`].
//!
//! Invariants:
//! - Data that a query has returned stays available until retention drops it, even after a kill -9, because queries
//!   read only what is on disk. Rows that are lost to damage are counted and reported.
//! - Nothing is dropped for its age unless the nodes' clocks agree that it is that old.
//! - A time that was not observed has no point, and nothing is interpolated.
//! - Everything is bounded: the queue, the rows and their age, the series, and a query's points and duration.
//!
//! With an output directory, history is the file `history.duckdb` in it. Without one, history is in memory, keeps less,
//! and ends with the process. If a Prometheus-compatible server is configured, [`prometheus`] reads from that server
//! the metrics that it stores.

mod error;
mod incidents;
pub mod metric;
mod period;
pub mod pools;
pub mod prometheus;
pub mod query;
mod reader;
mod salvage;
pub mod sample;
mod schema;
pub mod settings;
pub mod tier;
mod unsaved;
mod writer;

pub use error::HistoryError;
pub use period::{LineFilter, Period, PeriodLimits};
pub use query::{Answer, HistoryParams, Point, Query, Series};
pub use reader::Export;
pub use settings::Settings;

use duckdb::Connection;
use jiff::Timestamp;
use parking_lot::Mutex;
use sample::Sample;
use serde::Serialize;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use triage::evidence::events::{Event, LeaderChange};
use triage::{FaultKind, Finding};
use writer::{Writer, WriterMessage};

/// The file of history in the output directory.
pub const FILE: &str = "history.duckdb";
/// Rounds that may wait to be written.
const QUEUE_ROUNDS: usize = 256;
/// The most queries at once. One is answered while the others wait.
const MAX_QUERIES: usize = 16;
/// How long a query may take.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a query of timelines waits for the writer. If the disk stalls, it then reads what is stored.
const TIMELINE_WAIT: Duration = Duration::from_secs(3);
/// How long an export may take.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(120);
/// Events or findings in one answer, at most.
pub const MAX_ENTRIES: usize = 1_000;

/// A finding that began.
#[derive(Debug, Clone)]
pub struct FindingStart {
    pub finding: Finding,
    /// When it was found.
    pub at: Timestamp,
}

/// A finding that ended.
#[derive(Debug, Clone)]
pub struct FindingEnd {
    pub kind: FaultKind,
    /// The nodes it concerned.
    pub nodes: Vec<String>,
    /// When it was seen to be gone.
    pub at: Timestamp,
}

/// What history stores of one round.
#[derive(Debug, Clone)]
pub struct Record {
    /// When the round was.
    pub at: Timestamp,
    /// The latest time that the clocks of most reporting nodes had reached then; none if no node reported.
    pub cluster_at: Option<Timestamp>,
    pub samples: Vec<Sample>,
    /// The events of this round.
    pub events: Vec<Event>,
    /// The findings that began in this round.
    pub begun: Vec<FindingStart>,
    /// The findings that ended in this round.
    pub ended: Vec<FindingEnd>,
    /// What changed in the incident records.
    pub incidents: crate::incidents::Changes,
}

impl Record {
    fn adds_to_timelines(&self) -> bool {
        !self.incidents.entries.is_empty()
    }
}

/// An event of the past.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PastEvent {
    /// When it was seen.
    pub at: Timestamp,
    /// The kind of event, such as `leader_changed`.
    pub kind: String,
    /// How much it mattered.
    pub severity: String,
    /// Which nodes it concerned.
    pub nodes: Vec<String>,
    /// The full description, for people.
    pub text: String,
    /// For an event about a finding: the finding's kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// For an event about a new leader: its term, and whether it is the first leader that this monitor process saw.
    #[serde(skip)]
    pub leader_change: Option<LeaderChange>,
}

/// A past finding, or one that is still open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PastFinding {
    pub kind: String,
    /// The nodes it concerned.
    pub nodes: Vec<String>,
    /// How bad it was.
    pub severity: String,
    /// When it was first seen.
    pub since: Timestamp,
    /// When it became a finding, which may be some rounds after `since`.
    pub found_at: Timestamp,
    /// When it disappeared, or this monitor ended; none while it is open.
    pub ended_at: Option<Timestamp>,
    /// What was seen when it was found.
    pub evidence: Vec<String>,
}

/// The size and the health of history, for the monitor's pages and API.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct HistoryStatus {
    /// The file; none if history is configured to stay in memory.
    pub file: Option<PathBuf>,
    /// The size of the file and its write-ahead log.
    pub file_bytes: u64,
    /// Rows of samples, all tiers together.
    pub rows: u64,
    /// The number of distinct series.
    pub series: usize,
    /// How far back the samples reach, in any tier.
    pub oldest: Option<Timestamp>,
    /// Rounds written since the monitor started.
    pub rounds_written: u64,
    /// Rounds that were dropped because writing was too slow or failed.
    pub rounds_lost: u64,
    /// The last error, until writing succeeds again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Where the previous, damaged file was moved. None once an operator has removed that file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub put_aside: Option<PathBuf>,
    /// What was kept of that file, and what was lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub salvage: Option<String>,
}

/// The state that the writer thread shares with the queries.
#[derive(Default)]
struct Shared {
    /// The file; none if history is configured to stay in memory.
    path: Option<PathBuf>,
    committed: Mutex<CommittedState>,
    rounds_written: AtomicU64,
    rounds_lost: AtomicU64,
    /// How many rounds with timeline entries have been queued.
    timeline_rounds_queued: AtomicU64,
    /// How many of those the writer has tried to write.
    timeline_rounds_handled: watch::Sender<u64>,
    /// The last error of writing, until a write succeeds again.
    error: Mutex<Option<String>>,
    /// The evidence that the file is damaged, until the writer has replaced it.
    damage: Mutex<Option<String>>,
    /// The newest damaged file that was replaced.
    set_aside: Mutex<Option<salvage::SetAside>>,
    /// The connection on which queries run; none once history is closed.
    reader: Mutex<Option<Connection>>,
    /// Whether the data from before the monitor's start is available.
    has_past: AtomicBool,
}

/// What the writer last committed.
#[derive(Default)]
struct CommittedState {
    series: Arc<schema::SeriesIds>,
    /// The name that each stored number stands for, in metrics whose values are names, such as the leader.
    names: Arc<BTreeMap<u64, String>>,
    /// The time range that each [`tier`] covers.
    tier_ranges: Option<[tier::TierRange; tier::COUNT]>,
    rows: u64,
    /// The inode of the open file; none in memory.
    inode: Option<u64>,
}

impl Shared {
    /// Shows the writer's committed state to the queries. Series and names are only ever added, so a map whose length
    /// is unchanged needs no new copy.
    fn publish(&self, open: &schema::OpenDatabase) {
        let mut committed = self.committed.lock();
        if committed.series.len() != open.series.len() {
            committed.series = Arc::new(open.series.clone());
        }
        if committed.names.len() != open.names.len() {
            committed.names = Arc::new(open.names.iter().map(|(name, id)| (*id, name.clone())).collect());
        }
        committed.tier_ranges = Some(open.tier_ranges);
        committed.rows = open.rows.iter().sum();
        committed.inode = open.inode;
    }

    /// A message for the operator if the open file is not at its path any more. The monitor does not switch to the file
    /// at that path: the open file may be the only copy, and a restore may still be writing the new one.
    fn moved_file_warning(&self) -> Option<String> {
        let path = self.path.as_ref()?;
        let inode = self.committed.lock().inode?;
        let is_gone = match path.metadata() {
            Ok(found) => found.ino() != inode,
            Err(error) => error.kind() == std::io::ErrorKind::NotFound,
        };
        is_gone.then(|| {
            format!(
                "{} was deleted, moved or replaced while it was open; save what you need from /export, then restart the monitor",
                path.display()
            )
        })
    }

    fn series(&self) -> Arc<schema::SeriesIds> {
        self.committed.lock().series.clone()
    }

    fn names(&self) -> Arc<BTreeMap<u64, String>> {
        self.committed.lock().names.clone()
    }

    fn tier_ranges(&self) -> [tier::TierRange; tier::COUNT] {
        self.committed.lock().tier_ranges.unwrap_or([tier::TierRange::NO_TIME; tier::COUNT])
    }

    /// How far back the samples reach, in any tier. None if that is unknown, as in an empty history.
    fn oldest_sample_time(&self) -> Option<Timestamp> {
        let ranges = self.tier_ranges();
        let nonempty_ranges = ranges.iter().filter(|range| range.from_ms < range.to_ms);
        let oldest_ms = nonempty_ranges.map(|range| range.from_ms).min()?;
        // In an empty history, the range of the raw samples has no beginning.
        if oldest_ms == tier::TierRange::ALL_TIME.from_ms {
            return None;
        }
        Timestamp::from_millisecond(oldest_ms).ok()
    }

    /// The size of the file and its write-ahead log; 0 if history stays in memory.
    fn file_bytes(&self) -> u64 {
        let Some(path) = &self.path else { return 0 };
        let size_of_file = |path: &Path| std::fs::metadata(path).map_or(0, |found| found.len());
        size_of_file(path) + size_of_file(Path::new(&format!("{}.wal", path.display())))
    }

    fn note_written(&self, rounds: u64) {
        self.rounds_written.fetch_add(rounds, Ordering::Relaxed);
        if self.error.lock().take().is_some() {
            tracing::info!("history is being written again");
        }
    }

    fn note_lost(&self, rounds: u64) {
        self.rounds_lost.fetch_add(rounds, Ordering::Relaxed);
    }

    /// If the error proves that the file is damaged, records that, so that the writer replaces the file.
    fn note_damage(&self, error: &HistoryError) {
        if let HistoryError::Damaged { why, .. } = error {
            self.damage.lock().get_or_insert_with(|| why.clone());
        }
    }

    /// Records a failed write. Only the first of several failures in a row is logged.
    fn note_failure(&self, error: &HistoryError) {
        self.note_damage(error);
        if self.error.lock().replace(error.to_string()).is_none() {
            program::diagnosed!("HoldfastMonitorLosesHistory", error, %error, "history can't be written; new rounds are kept in memory until it can");
        }
    }
}

/// A handle on history. Cheap to clone.
#[derive(Clone)]
pub struct History {
    shared: Arc<Shared>,
    to_writer: SyncSender<WriterMessage>,
    /// One permit for each query that may run or wait.
    query_permits: Arc<Semaphore>,
    /// The Prometheus-compatible server, if one is configured.
    server: Option<Arc<prometheus::Server>>,
    thread: Arc<WriterThread>,
}

/// The writer's thread. It ends with the last handle at the latest, so that it is not left running in DuckDB.
struct WriterThread {
    queue: SyncSender<WriterMessage>,
    /// `None` once history is closed.
    handle: Mutex<Option<JoinHandle<()>>>,
}

impl WriterThread {
    /// Lets the writer finish the queued rounds, and waits for it.
    fn end(&self) {
        let Some(handle) = self.handle.lock().take() else { return };
        // `send` waits if the queue is full. That wait ends, because the writer keeps emptying the queue.
        if self.queue.send(WriterMessage::Close).is_err() {
            program::passing!(error, "history's thread is gone");
        }
        if handle.join().is_err() {
            program::passing!(error, "history's thread failed");
        }
    }
}

impl Drop for WriterThread {
    fn drop(&mut self) {
        self.end();
    }
}

impl std::fmt::Debug for History {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("History").field("path", &self.shared.path).finish_non_exhaustive()
    }
}

impl History {
    /// Opens the file at `path`, or a database in memory if there is no path. While the file is unavailable, history
    /// uses memory and keeps trying the file.
    pub fn open(path: Option<&Path>, settings: &Settings) -> Result<History, HistoryError> {
        let settings = if path.is_some() { settings.clone() } else { settings.in_memory() };
        let (open, file_error) = open_or_fall_back_to_memory(path, &settings)?;

        let reader = open.connection.try_clone().map_err(|error| HistoryError::Database {
            tried: "open a second connection",
            why: error.to_string(),
        })?;
        let shared = Arc::new(Shared {
            path: path.map(Path::to_owned),
            set_aside: Mutex::new(path.and_then(salvage::last_set_aside)),
            reader: Mutex::new(Some(reader)),
            has_past: AtomicBool::new(file_error.is_none()),
            ..Shared::default()
        });

        let (to_writer, received) = sync_channel(QUEUE_ROUNDS);
        let mut writer = Writer::new(open, settings, shared.clone());
        if let Some(error) = file_error {
            shared.note_failure(&error);
            writer.reopen_at = Some(std::time::Instant::now() + writer::REOPEN_INTERVAL);
        }

        let spawned = std::thread::Builder::new().name("history".into()).spawn(move || writer.run(&received));
        let thread = spawned.map_err(|source| {
            // This error needs a path. If history has no file, the word "thread" stands in for one.
            HistoryError::File { path: path.unwrap_or(Path::new("thread")).to_owned(), source }
        })?;
        let thread = Arc::new(WriterThread { queue: to_writer.clone(), handle: Mutex::new(Some(thread)) });
        Ok(History {
            shared,
            to_writer,
            query_permits: Arc::new(Semaphore::new(MAX_QUERIES)),
            server: None,
            thread,
        })
    }

    /// Makes queries use `server` for the metrics that it stores.
    pub fn with_server(mut self, server: prometheus::Server) -> History {
        self.server = Some(Arc::new(server));
        self
    }

    /// Queues a round for the writer, without waiting. If the queue is full, the round is dropped and counted as lost.
    pub fn record(&self, record: Record) {
        let timeline_rounds = u64::from(record.adds_to_timelines());
        match self.to_writer.try_send(WriterMessage::Record(Box::new(record))) {
            Ok(()) => {
                self.shared.timeline_rounds_queued.fetch_add(timeline_rounds, Ordering::Relaxed);
            }
            Err(TrySendError::Full(_)) => {
                self.shared.note_lost(1);
                let lost = self.shared.rounds_lost.load(Ordering::Relaxed);
                // Warn ever more rarely: at 1, 2, 4, 8, ... lost rounds.
                if lost.is_power_of_two() {
                    program::diagnosed!(
                        "HoldfastMonitorLosesHistory",
                        warn,
                        rounds_lost = lost,
                        "history is written too slowly; rounds are dropped"
                    );
                }
            }
            Err(TrySendError::Disconnected(_)) => self.shared.note_lost(1),
        }
    }

    /// Waits until the timeline entries that are queued by now have been written. An incident's record comes from
    /// memory, so it would otherwise say "repaired" above a timeline that lacks the repair.
    async fn wait_for_timelines(&self) {
        if self.shared.error.lock().is_some() {
            return;
        }

        let queued = self.shared.timeline_rounds_queued.load(Ordering::Relaxed);
        let mut handled = self.shared.timeline_rounds_handled.subscribe();
        let _ = tokio::time::timeout(TIMELINE_WAIT, handled.wait_for(|handled| *handled >= queued)).await;
    }

    /// Answers a query. If a server is configured, it answers for the metrics that have a PromQL expression, and
    /// the embedded history answers for the rest.
    pub async fn query(&self, query: Query) -> Result<Answer, HistoryError> {
        let Some(server) = &self.server else { return self.query_embedded(query).await };
        let server_series = {
            let _permit = self.query_permits.clone().try_acquire_owned().map_err(|_| HistoryError::Busy)?;
            server.ask(&query).await?
        };

        let mut embedded_query = query.clone();
        embedded_query.metrics.retain(|metric| metric.promql.is_none());
        let mut answer = if embedded_query.metrics.is_empty() {
            // The server has all requested metrics. Start with an empty answer, which is filled in below.
            Answer {
                from: query.from,
                to: query.to,
                step_seconds: query.step_seconds,
                source: String::new(),
                series: Vec::new(),
            }
        } else {
            self.query_embedded(embedded_query).await?
        };

        // Add the server's series, and restore the order in which the query names the metrics.
        answer.series.extend(server_series);
        answer.series.sort_by_key(|series| query.metrics.iter().position(|metric| *metric == series.metric));
        answer.source = server.url().to_owned();
        Ok(answer)
    }

    async fn query_embedded(&self, query: Query) -> Result<Answer, HistoryError> {
        let shared = self.shared.clone();
        self.with_reader(QUERY_TIMEOUT, move |connection| reader::answer_query(connection, &shared, &query))
            .await
    }

    /// Events of that time, the latest first.
    pub async fn events(
        &self,
        from: Timestamp,
        to: Timestamp,
        limit: usize,
    ) -> Result<Vec<PastEvent>, HistoryError> {
        let limit = limit.min(MAX_ENTRIES);
        self.with_reader(QUERY_TIMEOUT, move |connection| reader::events(connection, from, to, limit, &[]))
            .await
    }

    /// Changes of the leader in that time, the latest first.
    pub async fn leader_events(
        &self,
        from: Timestamp,
        to: Timestamp,
        limit: usize,
    ) -> Result<Vec<PastEvent>, HistoryError> {
        let limit = limit.min(MAX_ENTRIES);
        let kinds = ["leader_changed", "leader_lost"];
        self.with_reader(QUERY_TIMEOUT, move |connection| reader::events(connection, from, to, limit, &kinds))
            .await
    }

    /// The time of the last stored round before `before`, or of the last round of all if `before` is none.
    pub async fn last_round(&self, before: Option<Timestamp>) -> Result<Option<Timestamp>, HistoryError> {
        self.with_reader(QUERY_TIMEOUT, move |connection| reader::last_round(connection, before)).await
    }

    /// Findings that were open at any moment in that range, newest first.
    pub async fn findings(
        &self,
        from: Timestamp,
        to: Timestamp,
        limit: usize,
    ) -> Result<Vec<PastFinding>, HistoryError> {
        let limit = limit.min(MAX_ENTRIES);
        self.with_reader(QUERY_TIMEOUT, move |connection| reader::findings(connection, from, to, limit)).await
    }

    /// Writes a Parquet file of that time to `path`. Returns the rows in it.
    pub async fn export(
        &self,
        what: Export,
        from: Timestamp,
        to: Timestamp,
        path: PathBuf,
    ) -> Result<u64, HistoryError> {
        let shared = self.shared.clone();
        self.with_reader(EXPORT_TIMEOUT, move |connection| {
            reader::export(connection, &shared, what, from, to, &path)
        })
        .await
    }

    /// Runs `work` on the reader's connection, and interrupts it after `timeout`.
    ///
    /// The timeout applies twice: first to the wait for the connection, and then to the work itself.
    async fn with_reader<T: Send + 'static>(
        &self,
        timeout: Duration,
        work: impl FnOnce(&Connection) -> Result<T, HistoryError> + Send + 'static,
    ) -> Result<T, HistoryError> {
        let permit = self.query_permits.clone().try_acquire_owned().map_err(|_| HistoryError::Busy)?;
        let shared = self.shared.clone();

        // Once the work has the connection, it sends the handle with which it can be interrupted.
        let (interrupt_sender, interrupt_receiver) = tokio::sync::oneshot::channel();
        let mut answer = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let reader = shared.reader.lock();
            let connection = reader.as_ref().ok_or(HistoryError::Ended)?;
            let _ = interrupt_sender.send(connection.interrupt_handle());
            work(connection).inspect_err(|error| shared.note_damage(error))
        });

        let slow = HistoryError::Slow { limit_seconds: timeout.as_secs() };
        let Ok(received) = tokio::time::timeout(timeout, interrupt_receiver).await else { return Err(slow) };
        // No handle arrives if history is closed. `answer` then has the error.
        let interrupt_handle = received.ok();

        match tokio::time::timeout(timeout, &mut answer).await {
            Ok(answer) => answer.map_err(|_| HistoryError::Ended)?,
            Err(_) => {
                if let Some(handle) = interrupt_handle {
                    handle.interrupt();
                }
                Err(slow)
            }
        }
    }

    /// Whether the data from before the monitor's start is available. False until the file has been opened.
    pub fn has_past(&self) -> bool {
        self.shared.has_past.load(Ordering::Relaxed)
    }

    /// The size and the health of history.
    pub fn status(&self) -> HistoryStatus {
        let shared = &self.shared;
        // Read the error before the counts. After reopening the file, the writer first writes the waiting rounds and
        // then clears the error. In the other order, the status could have the counts of an empty file, but no error.
        let error = shared.moved_file_warning().or_else(|| shared.error.lock().clone());

        let file_bytes = shared.file_bytes();
        let (rows, series) = {
            let committed = shared.committed.lock();
            (committed.rows, committed.series.len())
        };
        let oldest = shared.oldest_sample_time();
        let set_aside = shared.set_aside.lock().clone().filter(|aside| aside.path.exists());
        let (put_aside, salvage) = set_aside.map(|aside| (aside.path, aside.note)).unzip();
        HistoryStatus {
            file: shared.path.clone(),
            file_bytes,
            rows,
            series,
            oldest,
            rounds_written: shared.rounds_written.load(Ordering::Relaxed),
            rounds_lost: shared.rounds_lost.load(Ordering::Relaxed),
            error,
            put_aside,
            salvage,
        }
    }

    /// Writes the queued rounds and closes the file. Blocks until that is done.
    pub fn close(&self) {
        self.thread.end();
        *self.shared.reader.lock() = None;
    }
}

/// Opens the database. If the file is unavailable for now, opens a database in memory, and also returns the file's
/// error. Any other error is final.
fn open_or_fall_back_to_memory(
    path: Option<&Path>,
    settings: &Settings,
) -> Result<(schema::OpenDatabase, Option<HistoryError>), HistoryError> {
    match schema::open(path, settings.memory_limit_mb) {
        Ok(open) => Ok((open, None)),
        Err(error @ HistoryError::Unavailable { .. }) => {
            let in_memory = schema::open(None, settings.memory_limit_mb)?;
            Ok((in_memory, Some(error)))
        }
        Err(error) => Err(error),
    }
}

/// The sorted node names as a JSON array, so that equal sets of nodes give equal keys.
fn nodes_key(nodes: &[String]) -> String {
    let mut nodes: Vec<&String> = nodes.iter().collect();
    nodes.sort();
    serde_json::to_string(&nodes).unwrap_or_default()
}

#[cfg(test)]
mod tests;
