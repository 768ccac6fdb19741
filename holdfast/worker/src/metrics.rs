//! The worker's metrics, which it sends to the OpenTelemetry collector. They show how a run's time is spent.

use api::metrics;
use api::task::ReportedStatus;
use instruments::observed::{self, plain};
use instruments::{Counter, Histogram, KeyValue, Meter, counter, histogram};
use std::time::Duration;

/// The counters and histograms of the tasks that this worker runs.
#[derive(Debug)]
pub struct TaskMetrics {
    ended: Counter<u64>,
    run_time: Histogram<f64>,
    prepare_time: Histogram<f64>,
    /// The bytes that were fetched for runs' files.
    pub fetched_bytes: Counter<u64>,
}

impl TaskMetrics {
    /// Instruments of this meter.
    pub fn new(meter: &Meter) -> TaskMetrics {
        TaskMetrics {
            ended: counter(meter, &metrics::WORKER_TASKS),
            run_time: histogram(meter, &metrics::WORKER_TASK_DURATION),
            prepare_time: histogram(meter, &metrics::WORKER_PREPARE_DURATION),
            fetched_bytes: counter(meter, &metrics::WORKER_FETCHED),
        }
    }

    /// Records how long the preparation of a run's files took, and how it ended.
    pub fn prepared(&self, outcome: &'static str, took: Duration) {
        self.prepare_time.record(took.as_secs_f64(), &[KeyValue::new("outcome", outcome)]);
    }

    /// Records a task that has ended. `status` is `None` if the task was stopped from outside.
    pub fn ended(&self, kind: &str, status: Option<ReportedStatus>, took: Duration) {
        let kind = super::KNOWN_TYPES.into_iter().find(|known| *known == kind).unwrap_or("other");
        let outcome = match status {
            Some(ReportedStatus::Completed) => "completed",
            Some(ReportedStatus::Failed) => "failed",
            Some(ReportedStatus::NotRun) => "not_run",
            None => "stopped",
        };
        self.ended.add(1, &[KeyValue::new("type", kind), KeyValue::new("outcome", outcome)]);
        self.run_time.record(took.as_secs_f64(), &[KeyValue::new("type", kind)]);
    }
}

/// What the gauges show.
pub struct WorkerStatus {
    pub busy_slots: u64,
    pub is_connected: bool,
}

/// Registers the gauges. `read` returns none once the worker has ended.
pub fn observe(
    meter: &Meter,
    slots: u32,
    read: impl Fn() -> Option<WorkerStatus> + Clone + Send + Sync + 'static,
) {
    let read_slots = read.clone();
    observed::gauge(meter, &metrics::WORKER_CAPACITY, move || {
        let Some(WorkerStatus { busy_slots: busy, .. }) = read_slots() else { return Vec::new() };
        let free = u64::from(slots).saturating_sub(busy);
        [("busy", busy), ("free", free)].map(|(state, n)| (n, vec![KeyValue::new("state", state)])).to_vec()
    });
    observed::gauge(meter, &metrics::WORKER_CONNECTED, move || {
        read().map(|status| plain(u64::from(status.is_connected))).unwrap_or_default()
    });
}
