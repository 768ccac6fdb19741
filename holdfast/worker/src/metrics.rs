//! What a worker says of its own work, to the collector: here the time of a run is spent.

use super::session::Session;
use api::metrics::{self, Metric};
use api::task::ReportedStatus;
use otlp::metrics::{Counter, Histogram, KeyValue, Meter};
use std::sync::{Arc, Weak};
use std::time::Duration;

#[derive(Debug)]
pub struct Figures {
    ended: Counter<u64>,
    run_time: Histogram<f64>,
}

impl Figures {
    /// Instruments of this meter.
    pub fn new(meter: &Meter) -> Figures {
        let (ended, run_time) = (&metrics::WORKER_TASKS, &metrics::WORKER_TASK_DURATION);
        Figures {
            ended: meter.u64_counter(ended.name).with_unit(ended.unit).with_description(ended.help).build(),
            run_time: meter
                .f64_histogram(run_time.name)
                .with_unit(run_time.unit)
                .with_description(run_time.help)
                .with_boundaries(run_time.boundaries.to_vec())
                .build(),
        }
    }

    /// A task has ended; without a status it was stopped from outside.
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

/// Values with their labels.
type Series = Vec<(u64, Vec<KeyValue>)>;

/// Registers what stands in the session and is read when figures are sent.
pub fn observe(meter: &Meter, session: &Arc<Session>) {
    let gauge = |metric: &Metric, read: fn(&Session) -> Series| {
        let session: Weak<Session> = Arc::downgrade(session);
        meter
            .u64_observable_gauge(metric.name)
            .with_unit(metric.unit)
            .with_description(metric.help)
            .with_callback(move |observer| {
                for (value, labels) in session.upgrade().iter().flat_map(|session| read(session)) {
                    observer.observe(value, &labels);
                }
            })
            .build();
    };
    gauge(&metrics::WORKER_CAPACITY, |session| {
        let busy = session.busy_slots() as u64;
        let free = u64::from(session.config.slots).saturating_sub(busy);
        [("busy", busy), ("free", free)].map(|(state, n)| (n, vec![KeyValue::new("state", state)])).to_vec()
    });
    gauge(&metrics::WORKER_CONNECTED, |session| vec![(u64::from(session.is_connected()), Vec::new())]);
}
