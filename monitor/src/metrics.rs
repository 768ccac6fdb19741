//! The monitor's own metrics, as `api::metrics` declares them.
//!
//! Gauges whose labels come and go are kept as *rows*, one per series. Each round replaces all rows, so a series ends
//! when its row is gone.
//!
//! There are two kinds of scrape. Prometheus scrapes the monitor, and the monitor scrapes the nodes' reports. The
//! instruments named `scrape_*` measure the second kind.

mod changes;
mod series;
mod service_time;
mod verdict;

use crate::config::Links;
use crate::incidents::IncidentRecord;
use crate::pages::PageModel;
use crate::self_check::OwnState;
use api::metrics as declared;
use instruments::observed::{self, plain};
use instruments::{Counter, Gauge, Histogram, KeyValue, Meter, Registry, counter, gauge, histogram};
use listener::tls::Tls;
use parking_lot::Mutex;
use program::text::without_markup;
use series::{Evidence, ExportedFindings, label};
use service_time::ServiceTime;
use std::collections::BTreeSet;
use std::sync::Arc;
use triage::evidence::cluster_view::ServiceState;
use triage::evidence::report::seconds_between;
use triage::observer::Round;
use triage::{ClusterView, NodeReport};

/// An incident is exported this long after its end, so that even the shortest is scraped.
const EXPORT_ENDED_SECONDS: f64 = 120.0;

/// Why the metrics can't be set up or shown.
#[derive(Debug, thiserror::Error)]
pub enum MetricsError {
    #[error("metrics can't be set up: {0}")]
    Setup(String),
    /// The text can't be made.
    #[error("metrics can't be written as text: {0}")]
    Encode(String),
}

/// A series: metric name, label values in their declared order, value.
type Row = (&'static str, Vec<String>, u64);
/// The series of the last round, shared with the callbacks that export them when Prometheus asks.
type Rows = Arc<Mutex<Vec<Row>>>;

fn row(metric: &declared::Metric, labels: &[&str], value: u64) -> Row {
    (metric.name, labels.iter().map(|text| (*text).to_owned()).collect(), value)
}

/// The monitor's instruments, and the registry that exports them.
#[derive(Debug)]
pub struct MonitorMetrics {
    registry: Registry,
    /// The rows made from the findings, nodes and incident records of the last round.
    round_rows: Rows,
    /// The rows made from the last verdict.
    verdict_rows: Rows,
    /// How long the service has been in each state.
    service_time: Arc<Mutex<ServiceTime>>,
    /// Remembers the exported findings, so that those that have ended are exported as 0.
    exported_findings: Mutex<ExportedFindings>,
    /// The evidence that is exported for each finding.
    evidence: Mutex<Evidence>,
    scrape_duration: Histogram<f64>,
    scrape_failures: Counter<u64>,
    round_duration: Histogram<f64>,
    detection_delay: Histogram<f64>,
    nodes: Gauge<u64>,
    /// The monitor's own status, as of the last round.
    own: Arc<Mutex<OwnState>>,
}

impl MonitorMetrics {
    /// Creates the instruments in their own registry.
    pub fn new() -> Result<Self, MetricsError> {
        let mut registry = Registry::new("holdfast.monitor").map_err(MetricsError::Setup)?;
        // Export these histograms even before their first observation.
        registry.empty.add(&declared::MONITOR_ROUND_DURATION, &[]);
        for kind in triage::FaultKind::ALL {
            registry.empty.add(&declared::MONITOR_DETECTION_DELAY, &[("kind", kind.as_str())]);
        }
        let meter = &registry.meter;

        let round_rows = Rows::default();
        for metric in [
            &declared::MONITOR_ANOMALIES,
            &declared::MONITOR_ALERT,
            &declared::MONITOR_EVIDENCE,
            &declared::MONITOR_SERVICE,
            &declared::MONITOR_REPAIRING,
            &declared::MONITOR_INCIDENT_START,
            &declared::MONITOR_CHANGE,
            &declared::MONITOR_START_BLOCKED,
            &declared::MONITOR_CONDITIONS,
        ] {
            observe_rows(meter, metric, round_rows.clone());
        }

        let verdict_rows = Rows::default();
        for metric in [
            &declared::MONITOR_VERDICT,
            &declared::MONITOR_PROTECTION,
            &declared::MONITOR_OPEN_INCIDENT,
            &declared::MONITOR_INCIDENT,
            &declared::MONITOR_RED_PROJECT,
            &declared::MONITOR_UNATTENDED,
        ] {
            observe_rows(meter, metric, verdict_rows.clone());
        }

        let service_time: Arc<Mutex<ServiceTime>> = Arc::default();
        let shared_time = service_time.clone();
        observed::counter_f64(meter, &declared::MONITOR_SERVICE_SECONDS, move || {
            let labels = ServiceState::ALL.map(|state| vec![KeyValue::new("state", state.as_str())]);
            shared_time.lock().seconds.into_iter().zip(labels).collect()
        });

        let own: Arc<Mutex<OwnState>> = Arc::default();
        observe_own(meter, &own);

        Ok(MonitorMetrics {
            scrape_duration: histogram(meter, &declared::MONITOR_SCRAPE_DURATION),
            scrape_failures: counter(meter, &declared::MONITOR_SCRAPE_FAILURES),
            round_duration: histogram(meter, &declared::MONITOR_ROUND_DURATION),
            detection_delay: histogram(meter, &declared::MONITOR_DETECTION_DELAY),
            nodes: gauge(meter, &declared::MONITOR_NODES),
            registry,
            round_rows,
            verdict_rows,
            service_time,
            exported_findings: Mutex::default(),
            evidence: Mutex::default(),
            own,
        })
    }

    /// Exports when the current certificate expires.
    pub fn show_certificate(&self, tls: Arc<Tls>) {
        let metric = &declared::TLS_CERTIFICATE_END;
        observed::gauge_f64(&self.registry.meter, metric, move || plain(tls.not_after_s() as f64));
    }

    /// Exports where the links of alerts lead.
    pub fn show_links(&self, links: &Links) {
        let urls =
            [&links.cluster_view, &links.grafana, &links.runbooks].map(|url| url.clone().unwrap_or_default());
        let rows = vec![(declared::MONITOR_LINKS.name, urls.into(), 1)];
        observe_rows(&self.registry.meter, &declared::MONITOR_LINKS, Arc::new(Mutex::new(rows)));
    }

    /// Updates the metrics from one round.
    pub fn record_round(
        &self,
        reports: &[NodeReport],
        round: &Round,
        own: &OwnState,
        records: &[Arc<IncidentRecord>],
    ) {
        self.round_duration.record(own.round_ms / 1_000.0, &[]);
        self.own.lock().clone_from(own);

        for (report, node) in reports.iter().zip(&round.view.nodes) {
            let node_label = KeyValue::new("node", label(node));
            // Adding 0 exports a series before its first failure, which `rate()` would otherwise miss.
            for kind in triage::evidence::report::ScrapeFailure::KINDS {
                let failed = report.outcome.as_ref().is_err_and(|failure| failure.kind() == kind);
                self.scrape_failures
                    .add(u64::from(failed), &[node_label.clone(), KeyValue::new("kind", kind)]);
            }
            self.scrape_duration.record(report.took_ms / 1_000.0, &[node_label]);
        }

        for state in ["reporting", "unknown", "down"] {
            let count = round.view.nodes.iter().filter(|n| n.state.as_str() == state).count();
            self.nodes.record(count as u64, &[KeyValue::new("state", state)]);
        }
        for finding in &round.begun {
            let delay_seconds = seconds_between(finding.since, round.view.at);
            self.detection_delay.record(delay_seconds, &[KeyValue::new("kind", finding.kind.as_str())]);
        }

        self.replace_round_rows(round, records);
    }

    /// Exports the verdict of a round.
    pub fn show_verdict(&self, model: &PageModel) {
        self.service_time.lock().take(model.view.service.state, model.view.at, model.interval);
        *self.verdict_rows.lock() = verdict::rows(model);
    }

    /// Replaces the exported rows with those of this round.
    fn replace_round_rows(&self, round: &Round, records: &[Arc<IncidentRecord>]) {
        let view = &*round.view;
        let mut rows = self.finding_rows(round);
        rows.extend(self.evidence_rows(round));
        rows.extend(start_blocked_rows(view));
        rows.extend(condition_rows(view));
        rows.extend(service_rows(view));
        rows.extend(repairing_rows(round));
        rows.extend(incident_start_rows(records, view));
        rows.extend(changes::rows(view));
        *self.round_rows.lock() = rows;
    }

    /// The findings and the alerts by kind, node and severity. Those that are over have a row with 0.
    fn finding_rows(&self, round: &Round) -> Vec<Row> {
        let firing = series::firing_alerts(round);
        let mut exported = self.exported_findings.lock();
        exported.remember(firing.iter().cloned(), round.view.at);
        let counts = exported.count_round(&round.findings, &round.view);

        let mut rows = Vec::new();
        for ((kind, node, severity), count) in &counts {
            rows.push(row(&declared::MONITOR_ANOMALIES, &[kind, node, severity], *count));
        }

        let graded = counts.keys().filter(|(_, _, severity)| *severity != triage::Severity::Info.as_str());
        for labels @ (kind, node, severity) in BTreeSet::from_iter(graded.chain(&firing)) {
            rows.push(row(&declared::MONITOR_ALERT, &[kind, node, severity], firing.contains(labels).into()));
        }
        rows
    }

    /// Updates the evidence of the findings, and returns one row for each kind and node.
    fn evidence_rows(&self, round: &Round) -> Vec<Row> {
        let mut evidence_texts = self.evidence.lock();
        *evidence_texts = series::evidence(&round.findings, &round.view, &evidence_texts);

        // Remove markup, because the alert rules copy the evidence into notifications.
        let mut rows = Vec::new();
        for ((kind, node), (_, text)) in evidence_texts.iter() {
            rows.push(row(&declared::MONITOR_EVIDENCE, &[kind, node, &without_markup(text)], 1));
        }
        rows
    }

    /// All metrics in Prometheus's text format.
    pub fn text(&self) -> Result<String, MetricsError> {
        self.registry.text().map_err(MetricsError::Encode)
    }
}

/// One row for each node that reports. Its value is 1 if the node would fail to start again.
fn start_blocked_rows(view: &ClusterView) -> Vec<Row> {
    let mut rows = Vec::new();
    for (node, _) in view.reporting() {
        let is_blocked = node.facts.start_fault.is_some();
        rows.push(row(&declared::MONITOR_START_BLOCKED, &[&label(node)], u64::from(is_blocked)));
    }
    rows
}

/// The number of conditions that each program reports, by reason.
fn condition_rows(view: &ClusterView) -> Vec<Row> {
    let mut rows = Vec::new();
    for statement in view.statements() {
        let mut reasons =
            Vec::from_iter(statement.conditions.iter().map(|condition| condition.reason.as_str()));
        reasons.sort_unstable();
        for same_reason in reasons.chunk_by(|a, b| a == b) {
            rows.push(row(
                &declared::MONITOR_CONDITIONS,
                &[statement.program.as_str(), &statement.name, same_reason[0]],
                same_reason.len() as u64,
            ));
        }
    }
    rows
}

/// One row for each possible state of the service. The present state has the value 1.
fn service_rows(view: &ClusterView) -> Vec<Row> {
    let mut rows = Vec::new();
    for state in ServiceState::ALL {
        rows.push(row(&declared::MONITOR_SERVICE, &[state.as_str()], u64::from(state == view.service.state)));
    }
    rows
}

/// One row for each node of each incident that is above `Info` and needs no operator.
fn repairing_rows(round: &Round) -> Vec<Row> {
    let mut rows = Vec::new();
    for incident in round.incidents.iter().filter(|incident| !incident.needs_person()) {
        let finding = &incident.finding;
        if finding.severity > triage::Severity::Info && !finding.is_probation() {
            for node in series::node_labels(finding, &round.view) {
                rows.push(row(&declared::MONITOR_REPAIRING, &[finding.kind.as_str(), &node], 1));
            }
        }
    }
    rows
}

/// The start time of each incident that is open or has just ended, with one row for each of its nodes.
fn incident_start_rows(records: &[Arc<IncidentRecord>], view: &ClusterView) -> Vec<Row> {
    let is_exported = |record: &IncidentRecord| {
        record.ended_at.is_none_or(|end| seconds_between(end, view.at) < EXPORT_ENDED_SECONDS)
    };

    let mut rows = Vec::new();
    for record in records.iter().filter(|record| is_exported(record) && record.project().is_none()) {
        // An incident without nodes gets one row with an empty node label.
        let empty_label = record.nodes.is_empty().then_some("");
        for node in record.nodes.iter().map(String::as_str).chain(empty_label) {
            rows.push(row(
                &declared::MONITOR_INCIDENT_START,
                &[record.kind.as_str(), node, &record.id],
                record.started_at.as_second().unsigned_abs(),
            ));
        }
    }
    rows
}

/// Exports the rows of this metric. A series whose row is gone is no longer exported.
fn observe_rows(meter: &Meter, metric: &'static declared::Metric, rows: Rows) {
    observed::gauge(meter, metric, move || {
        let labels = |values: &[String]| -> Vec<KeyValue> {
            metric.labels.iter().zip(values).map(|(key, value)| KeyValue::new(*key, value.clone())).collect()
        };
        let rows = rows.lock();
        let of_metric = rows.iter().filter(|(name, ..)| *name == metric.name);
        of_metric.map(|(_, values, value)| (*value, labels(values))).collect()
    });
}

/// Registers the metrics about the monitor itself. They are read from `own` whenever Prometheus asks.
fn observe_own(meter: &Meter, own: &Arc<Mutex<OwnState>>) {
    let register_gauge = |metric: &'static declared::Metric, read: fn(&OwnState) -> u64| {
        let own = own.clone();
        observed::gauge(meter, metric, move || plain(read(&own.lock())));
    };
    register_gauge(&declared::MONITOR_HISTORY_SIZE, |own| own.history.file_bytes);
    register_gauge(&declared::MONITOR_SOURCES_FAILING, |own| {
        own.sources.iter().filter(|source| source.error.is_some()).count() as u64
    });
    register_gauge(&declared::PROCESS_MEMORY, |own| own.process.memory_bytes);
    register_gauge(&declared::FORMER_PROCESS_MEMORY, |own| own.process.memory_bytes);
    register_gauge(&declared::PROCESS_FDS, |own| own.process.open_fds);
    register_gauge(&declared::FORMER_PROCESS_FDS, |own| own.process.open_fds);
    register_gauge(&declared::PROCESS_THREADS, |own| own.process.threads);
    register_gauge(&declared::FORMER_PROCESS_THREADS, |own| own.process.threads);

    let register_counter = |metric: &'static declared::Metric, read: fn(&OwnState) -> u64| {
        let own = own.clone();
        observed::counter(meter, metric, move || plain(read(&own.lock())));
    };
    register_counter(&declared::MONITOR_ROUNDS_DROPPED, |own| own.dropped_rounds);
    register_counter(&declared::MONITOR_HISTORY_LOST, |own| own.history.rounds_lost);

    let state = own.clone();
    observed::gauge_f64(meter, &declared::MONITOR_ROUND_LATE, move || plain(state.lock().late_ms / 1_000.0));
    for metric in [&declared::PROCESS_CPU, &declared::FORMER_PROCESS_CPU] {
        let state = own.clone();
        observed::counter_f64(meter, metric, move || plain(state.lock().process.cpu_seconds));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use triage::Observer;
    use triage::detectors::Limits;
    use triage::fixture::{Answers, reports};

    #[test]
    fn the_texts_for_notifications_mention_nobody() {
        let mut observer = Observer::new(Limits::default(), 1.0);
        let rounds = (1..=10).map(f64::from).map(|seconds| {
            let mut answers = Answers::healthy(3, 1, 7, seconds);
            if seconds > 2.0 {
                answers.kill(3);
            }
            observer.observe_reports(&answers.0, reports::after(seconds))
        });
        let mut round = rounds.collect::<Vec<_>>().pop().unwrap();
        round.findings[0].evidence = vec!["it said @Channel".into()];
        let metrics = MonitorMetrics::new().unwrap();
        metrics.replace_round_rows(&round, &[]);
        let text = metrics.text().unwrap();
        assert!(text.contains("it said @\u{200b}Channel"), "{text}");
    }
}
