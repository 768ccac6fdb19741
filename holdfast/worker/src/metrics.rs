//! What a worker says of its own work, to the collector: here the time of a run is spent.

use super::session::Session;
use api::metrics::{self, Metric};
use api::task::ReportedStatus;
use instruments::observed::{self, Series, plain};
use instruments::{Counter, Histogram, KeyValue, Meter, counter, histogram};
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
        Figures {
            ended: counter(meter, &metrics::WORKER_TASKS),
            run_time: histogram(meter, &metrics::WORKER_TASK_DURATION),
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

/// Registers what stands in the session and is read when figures are sent.
pub fn observe(meter: &Meter, session: &Arc<Session>) {
    let gauge = |metric: &Metric, read: fn(&Session) -> Series<u64>| {
        let session: Weak<Session> = Arc::downgrade(session);
        observed::gauge(meter, metric, move || session.upgrade().map(|session| read(&session)).unwrap_or_default());
    };
    gauge(&metrics::WORKER_CAPACITY, |session| {
        let busy = session.busy_slots() as u64;
        let free = u64::from(session.config.slots).saturating_sub(busy);
        [("busy", busy), ("free", free)].map(|(state, n)| (n, vec![KeyValue::new("state", state)])).to_vec()
    });
    gauge(&metrics::WORKER_CONNECTED, |session| plain(u64::from(session.is_connected())));
}
