//! The node's metrics ([`Telemetry`]), log lines ([`logs`]) and traces ([`traces`]).
//!
//! Metrics get their values in two ways. An event is *recorded* where it happens, by a small function of [`Telemetry`]
//! that adds to an atomic counter or a histogram without allocating. A value that exists anyway (term, role, queue
//! lengths, resources) is *observed* when `/metrics` is scraped. Names, units, help texts and bucket boundaries come
//! from [`api::metrics`].
//!
//! Invariant: nothing here waits for consensus, so metrics and logs are available even when consensus is stuck.

pub mod logs;
mod metrics;
mod performance;
pub mod raft_lines;
pub mod ring;
pub mod slow_writes;
pub mod task_log;
pub mod traces;
mod worker_results;

use api::metrics::{
    HTTP_REQUEST_DURATION, LOG_SYNC_DURATION, Metric, RAFT_COMMIT_DURATION, RAFT_PROPOSAL_DURATION,
};
use api::task::{AttemptOutcome, TaskState};
use coordinator_core::machine::{Effect, EventKind, Spec, WorkerStatus};
use metrics::Histograms;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Meter, MeterProvider, NoopMeterProvider};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::metrics::SdkMeterProvider;
use otlp::{Context, Export};
use parking_lot::{Mutex, RwLock};
use slow_writes::{CommittedWrite, SlowWriteLog};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use traces::Traces;
use worker_results::WorkerResults;

/// The program's `service.name` in OpenTelemetry.
pub const SERVICE: &str = "holdfast-coordinator";
/// The routes at which a POST submits work.
pub const SUBMISSION_ROUTES: [&str; 3] = ["/api/tasks", "/api/tasks/batch", "/api/runs"];
/// The status under which a submission counts if its client closed the connection first, as in nginx's log.
pub const CLIENT_GAVE_UP: u16 = 499;
/// The values of the label `type`. Workers can define any number of further task types, and those are all labelled
/// `other`.
const TYPE_LABELS: [&str; 4] = ["command", "noop", api::run::TESTS, "other"];
/// Peers whose traffic is counted by name; a cluster has at most a few.
const MAX_PEERS: usize = 32;

/// What became of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// The proposal was applied, and its reply is known.
    Applied,
    /// The proposal was not accepted, and had no effect.
    Dropped,
    /// The node lost its leadership or timed out before it knew the outcome.
    Unknown,
}

/// What became of a linearizable read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadOutcome {
    Served,
    /// It was not served in time.
    Expired,
}

/// Which way a message went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Sent,
    Received,
}

/// Counters that are incremented as events happen, and read on each scrape.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Whether requests arrive by https. This is no counter, but the value of a label.
    serves_tls: std::sync::atomic::AtomicBool,
    /// Proposed commands, indexed by [`ProposalOutcome`].
    pub(crate) proposals: [AtomicU64; 3],
    /// Linearizable reads, indexed by [`ReadOutcome`].
    pub(crate) reads: [AtomicU64; 2],
    pub(crate) elections: AtomicU64,
    pub(crate) forced_handovers: AtomicU64,
    pub(crate) submitted: AtomicU64,
    pub(crate) completed: AtomicU64,
    /// Failed tasks by reason, in the order of [`FAILURES`].
    pub(crate) failed: [AtomicU64; 4],
    pub(crate) cancelled: AtomicU64,
    pub(crate) retried: AtomicU64,
    /// Attempts that timed out, or whose lease expired.
    pub(crate) expired: AtomicU64,
    /// Ended runs, in the order finished, cancelled.
    pub(crate) runs_ended: [AtomicU64; 2],
    /// Tests by outcome, in the order passed, failed, could not be run, skipped, flaky.
    pub(crate) tests: [AtomicU64; 5],
    /// Backups, in the order sent, failed.
    pub(crate) backups: [AtomicU64; 2],
    pub(crate) last_backup_unix_ms: AtomicU64,
    pub(crate) snapshot_bytes: AtomicU64,
    pub(crate) snapshot_failures: AtomicU64,
    /// Attempts to fetch a snapshot from a peer, in the order succeeded, failed.
    pub(crate) snapshot_fetches: [AtomicU64; 2],
    /// One element per part, in the order of [`INTEGRITY_PARTS`].
    pub(crate) integrity: [PartCheck; 3],
    /// The counts that only `/api/report` shows.
    pub(crate) report: performance::ReportCounters,
    /// The successful and the failed repairs of each part, in the order of [`REPAIRED_PARTS`].
    pub(crate) repairs: [[AtomicU64; 2]; 2],
    /// The traffic with each peer, by the peer's name.
    peers: RwLock<BTreeMap<String, Arc<Traffic>>>,
    pub(crate) workers: Mutex<WorkerResults>,
}

/// The label values for why a task finally failed: its process reported a failure, it timed out, its worker was lost,
/// or no worker that got the task could run it.
pub(crate) const FAILURES: [&str; 4] = ["exit", "timeout", "worker_lost", "not_run"];

/// The parts that a node repairs by itself, as metrics label them.
pub const REPAIRED_PARTS: [&str; 2] = ["db", "snapshot"];

/// The parts whose integrity is checked, as metrics label them.
pub const INTEGRITY_PARTS: [&str; 3] = ["log", "machine", "db"];

/// The results of the integrity checks of one part. `sound` and `damaged` count the checks by their result.
#[derive(Debug, Default)]
pub(crate) struct PartCheck {
    pub(crate) sound: AtomicU64,
    pub(crate) damaged: AtomicU64,
    /// 1 if the last check found damage that has not been repaired since, and otherwise 0.
    pub(crate) is_damaged: AtomicU64,
    /// When the last check was made.
    pub(crate) last_unix_seconds: AtomicU64,
}

/// Traffic with one peer, by direction: sent, received.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) messages: [AtomicU64; 2],
    pub(crate) bytes: [AtomicU64; 2],
}

impl Counters {
    /// Every peer that this node has exchanged messages with, and its traffic.
    pub(crate) fn peers(&self) -> Vec<(String, Arc<Traffic>)> {
        self.peers.read().iter().map(|(peer, traffic)| (peer.clone(), Arc::clone(traffic))).collect()
    }

    /// The counters of this peer, which are created on first use. `None` if [`MAX_PEERS`] other peers have counters.
    fn traffic_or_insert(&self, peer: &str) -> Option<Arc<Traffic>> {
        if let Some(traffic) = self.peers.read().get(peer) {
            return Some(Arc::clone(traffic));
        }
        let mut peers = self.peers.write();
        if peers.len() >= MAX_PEERS {
            return None;
        }
        Some(Arc::clone(peers.entry(peer.to_owned()).or_default()))
    }
}

/// The node's metrics and traces. Cheap to clone; clones share everything.
#[derive(Clone)]
pub struct Telemetry {
    /// Adds the label `node` to every series, because the scraped address does not tell people which node it is.
    registry: prometheus::Registry,
    node_id: Arc<str>,
    /// Never read. Dropping the provider would shut down its metric readers.
    _provider: SdkMeterProvider,
    export: Export,
    traces: Traces,
    meter: Meter,
    histograms: Arc<Histograms>,
    counters: Arc<Counters>,
    slow_writes: Arc<SlowWriteLog>,
}

impl std::fmt::Debug for Telemetry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Telemetry").field("counters", &self.counters).finish_non_exhaustive()
    }
}

impl Telemetry {
    /// Telemetry with its own registry, exporting nothing.
    pub fn new(node_id: &str) -> Result<Self, String> {
        let served = true;
        Telemetry::exporting(node_id, Export::off(), served)
    }

    /// Telemetry with its own registry. `export` says what is sent by OpenTelemetry, and `served` says whether Prometheus
    /// can scrape the metrics. Metrics that are neither exported nor served are never read, and cost nothing.
    pub fn exporting(node_id: &str, export: Export, served: bool) -> Result<Self, String> {
        let node = HashMap::from([("node".to_owned(), node_id.to_owned())]);
        let registry = prometheus::Registry::new_custom(None, Some(node))
            .map_err(|e| format!("can't set up the metrics registry: {e}"))?;

        let resource = Resource::builder_empty()
            .with_service_name(SERVICE)
            .with_attribute(KeyValue::new("service.instance.id", node_id.to_owned()))
            .with_attribute(KeyValue::new("service.version", api::VERSION))
            .build();
        let mut provider = SdkMeterProvider::builder().with_resource(resource);
        if served {
            let exporter = opentelemetry_prometheus::exporter()
                .with_registry(registry.clone())
                .scope_info_enabled(false)
                .build();
            let exporter = exporter.map_err(|e| format!("can't set up the metrics exporter: {e}"))?;
            provider = provider.with_reader(exporter);
        }
        let provider = export.provide(provider).map_err(|e| e.to_string())?;

        // The SDK reports an error for each instrument that has no reader. So without a reader, use a meter that does
        // nothing.
        let meter = if served || export.takes_metrics() {
            provider.meter("holdfast")
        } else {
            NoopMeterProvider::new().meter("holdfast")
        };

        let counters = Arc::new(Counters::default());
        metrics::observe_counters(&meter, &counters);
        export.counts().observe(&meter);
        let histograms = Arc::new(Histograms::new(&meter));
        let traces = Traces::new(export.tracer());
        let node_id = node_id.into();
        Ok(Telemetry {
            registry,
            node_id,
            _provider: provider,
            export,
            traces,
            meter,
            histograms,
            counters,
            slow_writes: Arc::default(),
        })
    }

    /// Makes the node's spans.
    #[inline]
    pub fn traces(&self) -> &Traces {
        &self.traces
    }

    /// Gives the exporter the id of the node's cluster, once that id is known.
    pub fn set_cluster_id(&self, cluster_id: &str) {
        self.export.cluster_is(cluster_id);
    }

    /// Records whether requests arrive by https.
    pub fn set_serves_tls(&self, tls: bool) {
        self.counters.serves_tls.store(tls, Ordering::Relaxed);
    }

    /// The meter, for instruments that are observed.
    pub fn meter(&self) -> &Meter {
        &self.meter
    }

    /// Lets a histogram's observation lead to its trace, if it has one.
    fn offer_exemplar(
        &self,
        metric: &Metric,
        attributes: &[KeyValue],
        took: Duration,
        trace: Option<Context>,
    ) {
        if let Some(span) = trace {
            self.export.offer_exemplar(metric.name, attributes, took.as_secs_f64(), span);
        }
    }

    /// Records one synced write of the log. `trace` is that of one of its entries.
    pub fn log_sync(&self, took: Duration, entries: u64, trace: Option<Context>) {
        self.histograms.log_sync.record(took.as_secs_f64(), &[]);
        self.offer_exemplar(&LOG_SYNC_DURATION, &[], took, trace);
        self.counters.report.log_sync.record(took);
        self.histograms.log_sync_entries.record(entries, &[]);
    }

    /// Records how long one batch of entries took to apply.
    pub fn applied(&self, took: Duration) {
        self.histograms.apply.record(took.as_secs_f64(), &[]);
    }

    /// Counts `commands` proposed commands that ended with this outcome.
    pub fn proposals_ended(&self, outcome: ProposalOutcome, commands: usize) {
        self.counters.proposals[outcome as usize].fetch_add(commands as u64, Ordering::Relaxed);
    }

    /// The commands of an entry were answered at `now`. `name_of` gives the node id for a Raft id.
    pub fn answered(
        &self,
        commands: usize,
        write: &CommittedWrite,
        now: Instant,
        name_of: impl FnOnce(u64) -> Option<String>,
    ) {
        let took = now - write.arrived_at;
        self.proposals_ended(ProposalOutcome::Applied, commands);
        self.histograms.proposal.record(took.as_secs_f64(), &[]);
        self.offer_exemplar(&RAFT_PROPOSAL_DURATION, &[], took, write.trace);

        let Some(not_logged) = self.slow_writes.admit(write, now) else { return };
        let log = || write.log(now, not_logged, name_of);
        match write.trace {
            Some(span) => otlp::context::call_within(self.export.tracer(), span, log),
            None => log(),
        }
    }

    /// An entry that this node proposed was committed.
    pub fn committed(&self, write: &CommittedWrite) {
        let took = write.committed_at - write.arrived_at;
        self.histograms.commit.record(took.as_secs_f64(), &[]);
        self.offer_exemplar(&RAFT_COMMIT_DURATION, &[], took, write.trace);
        self.counters.report.commit.record(took);
    }

    /// A backup archive was sent completely.
    pub fn backup_sent(&self) {
        self.counters.backups[0].fetch_add(1, Ordering::Relaxed);
    }

    /// A backup was asked for, and was not sent completely.
    pub fn backup_failed(&self) {
        self.counters.backups[1].fetch_add(1, Ordering::Relaxed);
    }

    /// A complete backup exists; `unix_ms` is the time of the state in it.
    pub fn backup_known(&self, unix_ms: u64) {
        self.counters.last_backup_unix_ms.fetch_max(unix_ms, Ordering::Relaxed);
    }

    /// Counts a linearizable read that has ended.
    pub fn read(&self, outcome: ReadOutcome) {
        self.counters.reads[outcome as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Records how many commands went into one log entry.
    pub fn entry_commands(&self, commands: u64) {
        self.histograms.entry_commands.record(commands, &[]);
    }

    /// Counts an election that this node has started.
    pub fn election(&self) {
        self.counters.elections.fetch_add(1, Ordering::Relaxed);
    }

    /// How many elections this node has started.
    pub fn elections(&self) -> u64 {
        self.counters.elections.load(Ordering::Relaxed)
    }

    /// This node transferred its leadership on its own initiative.
    pub fn forced_handover(&self) {
        self.counters.forced_handovers.fetch_add(1, Ordering::Relaxed);
    }

    /// How many times this node has transferred its leadership on its own initiative.
    pub fn forced_handovers(&self) -> u64 {
        self.counters.forced_handovers.load(Ordering::Relaxed)
    }

    /// Messages went to a peer or came from it.
    pub fn peer_message(&self, peer: &str, direction: Direction, messages: u64, bytes: u64) {
        if let Some(traffic) = self.counters.traffic_or_insert(peer) {
            traffic.messages[direction as usize].fetch_add(messages, Ordering::Relaxed);
            traffic.bytes[direction as usize].fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Records one transaction of the store.
    pub fn store_write(&self, took: Duration, effects: u64) {
        self.histograms.store_write.record(took.as_secs_f64(), &[]);
        self.histograms.store_batch.record(effects, &[]);
    }

    /// A snapshot was written.
    pub fn snapshot_written(&self, took: Duration, bytes: u64) {
        self.histograms.snapshot.record(took.as_secs_f64(), &[]);
        self.counters.snapshot_bytes.store(bytes, Ordering::Relaxed);
    }

    /// A snapshot could not be written.
    pub fn snapshot_failed(&self) {
        self.counters.snapshot_failures.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts an attempt to fetch a snapshot from a peer. `fetched` says whether it succeeded.
    pub fn snapshot_fetched(&self, fetched: bool) {
        self.counters.snapshot_fetches[usize::from(!fetched)].fetch_add(1, Ordering::Relaxed);
    }

    /// Records a complete integrity check. `part` is an index into [`INTEGRITY_PARTS`], and `sound` means undamaged.
    pub fn integrity_checked(&self, part: usize, sound: bool, unix_seconds: u64) {
        let Some(checked) = self.counters.integrity.get(part) else { return };
        let counter = if sound { &checked.sound } else { &checked.damaged };
        counter.fetch_add(1, Ordering::Relaxed);
        checked.is_damaged.store(u64::from(!sound), Ordering::Relaxed);
        checked.last_unix_seconds.store(unix_seconds, Ordering::Relaxed);
    }

    /// Stops reporting this part as damaged, because it was repaired.
    pub fn clear_damage(&self, part: usize) {
        if let Some(checked) = self.counters.integrity.get(part) {
            checked.is_damaged.store(0, Ordering::Relaxed);
        }
    }

    /// Counts an attempt to repair a part. `part` is an index into [`REPAIRED_PARTS`].
    pub fn repaired(&self, part: usize, repaired: bool) {
        if let Some(outcomes) = self.counters.repairs.get(part) {
            outcomes[usize::from(!repaired)].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records what the applied commands did to tasks, runs and tests. The applier calls this once per batch.
    pub fn effects(&self, effects: &[Effect]) {
        self.record_worker_times(effects);

        for effect in effects {
            match effect {
                Effect::TaskSubmitted { .. } => increment(&self.counters.submitted),
                Effect::Assigned { spec, waited_ms, .. } => {
                    self.histograms.queue_wait.record(*waited_ms as f64 / 1000.0, &[type_label(spec)]);
                }
                Effect::AttemptEnded { spec, attempt, retried, run_ms, .. } => {
                    if *retried {
                        increment(&self.counters.retried);
                    } else if let Some(reason) = attempt.outcome.and_then(position_in_failures) {
                        increment(&self.counters.failed[reason]);
                    }

                    match attempt.outcome {
                        Some(AttemptOutcome::Completed | AttemptOutcome::Failed | AttemptOutcome::NotRun) => {
                            self.histograms.run_time.record(*run_ms as f64 / 1000.0, &[type_label(spec)]);
                        }
                        Some(AttemptOutcome::TimedOut | AttemptOutcome::LeaseExpired) => {
                            increment(&self.counters.expired);
                        }
                        Some(AttemptOutcome::Cancelled | AttemptOutcome::HandedBack) | None => {}
                    }
                }
                Effect::TaskFinished { state: TaskState::Completed, .. } => {
                    increment(&self.counters.completed)
                }
                Effect::TaskFinished { state: TaskState::Cancelled, .. } => {
                    increment(&self.counters.cancelled)
                }
                Effect::Event { kind: EventKind::RunFinished, .. } => increment(&self.counters.runs_ended[0]),
                Effect::Event { kind: EventKind::RunCancelled, .. } => {
                    increment(&self.counters.runs_ended[1])
                }
                Effect::TestsCounted { tally, .. } => {
                    let counts = [tally.passed, tally.failed, tally.errors, tally.skipped, tally.flaky];
                    for (counter, count) in self.counters.tests.iter().zip(counts) {
                        // A count is negative when a test moves to another outcome, but a counter never falls.
                        counter.fetch_add(u64::try_from(count).unwrap_or(0), Ordering::Relaxed);
                    }
                }
                _ => {}
            }
        }
    }

    /// Records how long each completed attempt took on its worker.
    fn record_worker_times(&self, effects: &[Effect]) {
        let mut workers = self.counters.workers.lock();
        for effect in effects {
            match effect {
                Effect::AttemptEnded { attempt, run_ms, .. }
                    if attempt.outcome == Some(AttemptOutcome::Completed) =>
                {
                    workers.record(&attempt.worker_id, *run_ms as f64 / 1000.0);
                }
                Effect::WorkerChanged { worker, .. }
                    if matches!(worker.standing(), WorkerStatus::Lost | WorkerStatus::Stopped) =>
                {
                    workers.forget(worker.id());
                }
                _ => {}
            }
        }
    }

    /// One HTTP request was answered; `route` is the template, never the path.
    pub fn http_request(
        &self,
        route: &'static str,
        method: &'static str,
        status: u16,
        took: Duration,
        trace: Option<Context>,
    ) {
        self.counters.report.count_request(status);
        // All refused requests share one route and method. A refused client can try any combination of the two, and
        // each would become a permanent series.
        let (route, method) = match status {
            401 | 403 | 405 => ("refused", "any"),
            _ => (route, method),
        };
        let scheme = if self.counters.serves_tls.load(Ordering::Relaxed) { "https" } else { "http" };
        let attributes = [
            KeyValue::new("http.route", route),
            KeyValue::new("http.request.method", method),
            KeyValue::new("url.scheme", scheme),
            KeyValue::new("http.response.status_code", i64::from(status)),
        ];

        self.histograms.http_request.record(took.as_secs_f64(), &attributes);
        self.offer_exemplar(&HTTP_REQUEST_DURATION, &attributes, took, trace);
    }

    /// Totals since the process started, by their name in the report.
    pub fn totals(&self) -> BTreeMap<String, u64> {
        let counters = &self.counters;
        let counted = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        [
            ("submitted", counted(&counters.submitted)),
            ("completed", counted(&counters.completed)),
            ("failed", counters.failed.iter().map(counted).sum()),
            ("cancelled", counted(&counters.cancelled)),
            ("retried", counted(&counters.retried)),
            ("expired", counted(&counters.expired)),
        ]
        .into_iter()
        .map(|(name, total)| (name.to_owned(), total))
        .collect()
    }

    /// Renders the node's metrics, and then those of the log engine, in Prometheus's text format.
    ///
    /// The log engine is the library that stores the Raft log. It registers its metrics with an older version of the
    /// Prometheus library, which has a separate default registry. No metric name occurs in both registries.
    pub fn render(&self) -> Result<String, String> {
        let mut text = String::with_capacity(32 * 1024);

        // Remove the label `url_scheme`. OpenTelemetry requires it, but in Prometheus the extra label would turn every
        // existing series into a new one.
        let mut node_metrics = self.registry.gather();
        for series in node_metrics.iter_mut().flat_map(|family| family.mut_metric().iter_mut()) {
            let mut labels = series.take_label();
            labels.retain(|label| label.name() != "url_scheme");
            series.set_label(labels);
        }
        metrics::empty_histograms(&self.node_id).fill(&mut node_metrics);
        prometheus::TextEncoder::new()
            .encode_utf8(&node_metrics, &mut text)
            .map_err(|e| format!("can't write the node's metrics: {e}"))?;

        // The engine's registry does not add the node's label, so it is added here.
        let mut engine_metrics = prometheus_engine::default_registry().gather();
        for series in engine_metrics.iter_mut().flat_map(|family| family.mut_metric().iter_mut()) {
            let mut node = prometheus_engine::proto::LabelPair::default();
            node.set_name("node".to_owned());
            node.set_value(self.node_id.to_string());
            let mut labels = series.take_label();
            labels.push(node);
            series.set_label(labels);
        }
        prometheus_engine::TextEncoder::new()
            .encode_utf8(&engine_metrics, &mut text)
            .map_err(|e| format!("can't write the log engine's metrics: {e}"))?;
        Ok(text)
    }
}

fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// The position of this outcome's label in [`FAILURES`], or `None` if the outcome is no failure.
fn position_in_failures(outcome: AttemptOutcome) -> Option<usize> {
    match outcome {
        AttemptOutcome::Failed => Some(0),
        AttemptOutcome::TimedOut => Some(1),
        AttemptOutcome::LeaseExpired => Some(2),
        AttemptOutcome::NotRun => Some(3),
        _ => None,
    }
}

/// The label `type` for a task, with one of the values in [`TYPE_LABELS`].
fn type_label(spec: &Spec) -> KeyValue {
    let known = TYPE_LABELS.into_iter().find(|known| *spec.demand.kind == **known);
    KeyValue::new("type", known.unwrap_or("other"))
}

/// The label value for an HTTP method. Unusual methods share `_OTHER`, which bounds the number of series.
pub fn method_label(method: &axum::http::Method) -> &'static str {
    use axum::http::Method;
    match *method {
        Method::GET => "GET",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        Method::HEAD => "HEAD",
        Method::OPTIONS => "OPTIONS",
        _ => "_OTHER",
    }
}

#[cfg(test)]
mod tests;
