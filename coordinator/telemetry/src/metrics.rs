//! Creates the node's histograms, and exports its [`Counters`], from the declarations in [`api::metrics`].
//!
//! To *observe* a metric is to register a function that reads its values on each scrape.

use super::Counters;
use api::metrics::{self, Metric};
use instruments::observed::{Series, counter, gauge, gauge_f64, plain};
use instruments::{EmptyHistograms, histogram, histogram_u64};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Histogram, Meter};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) struct Histograms {
    pub(crate) proposal: Histogram<f64>,
    pub(crate) commit: Histogram<f64>,
    pub(crate) entry_commands: Histogram<u64>,
    pub(crate) apply: Histogram<f64>,
    pub(crate) log_sync: Histogram<f64>,
    pub(crate) log_sync_entries: Histogram<u64>,
    pub(crate) queue_wait: Histogram<f64>,
    pub(crate) run_time: Histogram<f64>,
    pub(crate) store_batch: Histogram<u64>,
    pub(crate) store_write: Histogram<f64>,
    pub(crate) http_request: Histogram<f64>,
    pub(crate) snapshot: Histogram<f64>,
}

impl Histograms {
    pub(crate) fn new(meter: &Meter) -> Self {
        Histograms {
            proposal: histogram(meter, &metrics::RAFT_PROPOSAL_DURATION),
            commit: histogram(meter, &metrics::RAFT_COMMIT_DURATION),
            entry_commands: histogram_u64(meter, &metrics::RAFT_ENTRY_COMMANDS),
            apply: histogram(meter, &metrics::APPLY_DURATION),
            log_sync: histogram(meter, &metrics::LOG_SYNC_DURATION),
            log_sync_entries: histogram_u64(meter, &metrics::LOG_SYNC_ENTRIES),
            queue_wait: histogram(meter, &metrics::TASK_QUEUE_WAIT),
            run_time: histogram(meter, &metrics::TASK_RUN_TIME),
            store_batch: histogram_u64(meter, &metrics::STORE_BATCH),
            store_write: histogram(meter, &metrics::STORE_DURATION),
            http_request: histogram(meter, &metrics::HTTP_REQUEST_DURATION),
            snapshot: histogram(meter, &metrics::SNAPSHOT_DURATION),
        }
    }
}

/// The histogram series that a node exports from its start, before they have any values. Among HTTP requests, only
/// submissions are included, because each combination of route and status costs 20 series.
pub(crate) fn empty_histograms(node_id: &str) -> EmptyHistograms {
    let mut empty = EmptyHistograms::default();
    let node = ("node", node_id);

    for metric in [
        &metrics::RAFT_PROPOSAL_DURATION,
        &metrics::RAFT_COMMIT_DURATION,
        &metrics::RAFT_ENTRY_COMMANDS,
        &metrics::APPLY_DURATION,
        &metrics::LOG_SYNC_DURATION,
        &metrics::LOG_SYNC_ENTRIES,
        &metrics::STORE_BATCH,
        &metrics::STORE_DURATION,
        &metrics::SNAPSHOT_DURATION,
    ] {
        empty.add(metric, &[node]);
    }
    for kind in super::TYPE_LABELS {
        empty.add(&metrics::TASK_QUEUE_WAIT, &[node, ("type", kind)]);
        empty.add(&metrics::TASK_RUN_TIME, &[node, ("type", kind)]);
    }

    for route in super::SUBMISSION_ROUTES {
        for status in [201, super::CLIENT_GAVE_UP, 500, 503, 504].map(|status| status.to_string()) {
            let status = ("http_response_status_code", status.as_str());
            let labels = [("http_request_method", "POST"), status, ("http_route", route), node];
            empty.add(&metrics::HTTP_REQUEST_DURATION, &labels);
        }
    }
    empty
}

/// Exports counters that differ by one label.
fn observe_labelled(
    meter: &Meter,
    counters: &Arc<Counters>,
    metric: &'static Metric,
    label: &'static str,
    read: fn(&Counters) -> Vec<(&'static str, u64)>,
) {
    let counters = Arc::clone(counters);
    counter(meter, metric, move || {
        let values = read(&counters);
        values.into_iter().map(|(name, value)| (value, vec![KeyValue::new(label, name)])).collect()
    });
}

/// Exports what [`Counters`] holds.
pub(crate) fn observe_counters(meter: &Meter, counters: &Arc<Counters>) {
    let labelled = |metric, label, read| observe_labelled(meter, counters, metric, label, read);
    labelled(&metrics::RAFT_PROPOSALS, "outcome", |c| {
        ["applied", "dropped", "unknown"].into_iter().zip(c.proposals.iter().map(load)).collect()
    });
    labelled(&metrics::RAFT_READS, "outcome", |c| {
        ["served", "expired"].into_iter().zip(c.reads.iter().map(load)).collect()
    });
    labelled(&metrics::SNAPSHOT_FETCHES, "outcome", |c| {
        ["fetched", "failed"].into_iter().zip(c.snapshot_fetches.iter().map(load)).collect()
    });
    labelled(&metrics::BACKUPS, "outcome", |c| {
        ["sent", "failed"].into_iter().zip(c.backups.iter().map(load)).collect()
    });
    labelled(&metrics::TASKS_FAILED, "reason", |c| {
        super::FAILURES.into_iter().zip(c.failed.iter().map(load)).collect()
    });
    labelled(&metrics::RUNS_ENDED, "state", |c| {
        ["finished", "cancelled"].into_iter().zip(c.runs_ended.iter().map(load)).collect()
    });
    labelled(&metrics::TESTS, "outcome", |c| {
        let outcomes = ["passed", "failed", "error", "skipped", "flaky"];
        outcomes.into_iter().zip(c.tests.iter().map(load)).collect()
    });

    observe_workers(meter, counters);
    let captured = Arc::clone(counters);
    gauge_f64(meter, &metrics::BACKUP_LAST, move || {
        plain(load(&captured.last_backup_unix_ms) as f64 / 1000.0)
    });
    observe_integrity(meter, counters);
    observe_repairs(meter, counters);

    let unlabelled = |metric: &'static Metric, read: fn(&Counters) -> &AtomicU64| {
        let counters = Arc::clone(counters);
        counter(meter, metric, move || plain(load(read(&counters))));
    };
    unlabelled(&metrics::RAFT_ELECTIONS, |c| &c.elections);
    unlabelled(&metrics::TASKS_SUBMITTED, |c| &c.submitted);
    unlabelled(&metrics::TASKS_COMPLETED, |c| &c.completed);
    unlabelled(&metrics::TASKS_CANCELLED, |c| &c.cancelled);
    unlabelled(&metrics::TASKS_RETRIED, |c| &c.retried);
    unlabelled(&metrics::TASKS_EXPIRED, |c| &c.expired);
    unlabelled(&metrics::SNAPSHOT_FAILURES, |c| &c.snapshot_failures);

    let captured = Arc::clone(counters);
    gauge(meter, &metrics::SNAPSHOT_SIZE, move || plain(load(&captured.snapshot_bytes)));
    observe_peers(meter, counters);
}

/// Exports the number of repairs, by part and outcome.
fn observe_repairs(meter: &Meter, counters: &Arc<Counters>) {
    let counters = Arc::clone(counters);
    counter(meter, &metrics::MENDS, move || {
        let mut series = Vec::new();
        for (part, outcomes) in super::REPAIRED_PARTS.into_iter().zip(&counters.repairs) {
            for (outcome, value) in ["mended", "failed"].into_iter().zip(outcomes) {
                let labels = vec![KeyValue::new("part", part), KeyValue::new("outcome", outcome)];
                series.push((load(value), labels));
            }
        }
        series
    });
}

/// Exports the traffic with each peer, by direction.
fn observe_peers(meter: &Meter, counters: &Arc<Counters>) {
    let by_peer = |metric: &'static Metric, read: fn(&super::Traffic) -> &[AtomicU64; 2]| {
        let counters = Arc::clone(counters);
        counter(meter, metric, move || {
            let mut series = Vec::new();
            for (peer, traffic) in counters.peers() {
                for (direction, value) in ["sent", "received"].into_iter().zip(read(&traffic)) {
                    let labels =
                        vec![KeyValue::new("peer", peer.clone()), KeyValue::new("direction", direction)];
                    series.push((load(value), labels));
                }
            }
            series
        });
    };
    by_peer(&metrics::PEER_MESSAGES, |t| &t.messages);
    by_peer(&metrics::PEER_BYTES, |t| &t.bytes);
}

/// Exports the slowest workers.
fn observe_workers(meter: &Meter, counters: &Arc<Counters>) {
    fn labelled<T>(named: Vec<(String, T)>) -> Series<T> {
        named.into_iter().map(|(worker, value)| (value, vec![KeyValue::new("worker", worker)])).collect()
    }
    let counters = Arc::clone(counters);
    gauge_f64(meter, &metrics::WORKERS_SLOWEST, move || labelled(counters.workers.lock().slowest()));
}

/// Exports the results of the integrity checks, by part.
fn observe_integrity(meter: &Meter, counters: &Arc<Counters>) {
    let part = |name: &'static str| KeyValue::new("part", name);
    let captured = Arc::clone(counters);
    counter(meter, &metrics::INTEGRITY_CHECKS, move || {
        let mut series = Vec::new();
        for (name, checked) in super::INTEGRITY_PARTS.into_iter().zip(&captured.integrity) {
            for (outcome, value) in [("sound", &checked.sound), ("damaged", &checked.damaged)] {
                series.push((load(value), vec![part(name), KeyValue::new("outcome", outcome)]));
            }
        }
        series
    });
    let by_part = |metric: &'static Metric, read: fn(&super::PartCheck) -> &AtomicU64| {
        let counters = Arc::clone(counters);
        gauge(meter, metric, move || {
            let parts = super::INTEGRITY_PARTS.into_iter().zip(&counters.integrity);
            parts.map(|(name, checked)| (load(read(checked)), vec![part(name)])).collect()
        });
    };
    by_part(&metrics::INTEGRITY_DAMAGED, |checked| &checked.is_damaged);
    by_part(&metrics::INTEGRITY_LAST_CHECK, |checked| &checked.last_unix_seconds);
}

fn load(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}
