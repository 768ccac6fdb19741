//! Limits and counts the exported items, by wrapping the SDK's batch processors and exporters. An *item* is a span, a
//! log record, or one collection of all metrics. A *signal* is one of these three kinds of data. A *message*
//! is one request to the collector, with a batch of items of one signal.
//!
//! The SDK's own queues are bounded too, but they don't report what they drop, and the SDK logs a line for
//! each failed batch. So every item is counted here as *sent*, *failed* (the collector did not accept it) or
//! *dropped* (too many were waiting). One line is logged when a signal begins to fail, and one when it
//! recovers.

use opentelemetry::logs::LogRecord;
use opentelemetry::metrics::{AsyncInstrument, Meter};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::logs::{LogBatch, LogExporter, LogProcessor, SdkLogRecord};
use opentelemetry_sdk::metrics::Temporality;
use opentelemetry_sdk::metrics::data::ResourceMetrics;
use opentelemetry_sdk::metrics::exporter::PushMetricExporter;
use opentelemetry_sdk::trace::{SpanData, SpanExporter, SpanProcessor};
use parking_lot::Mutex;
use program::condition::Reason;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The shortest time between two log lines about rejected items of one signal.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(300);

/// The signals, as metrics label them.
pub const SIGNALS: [&str; 3] = ["traces", "logs", "metrics"];
/// What becomes of an item, as metrics label it.
pub const OUTCOMES: [&str; 3] = ["sent", "failed", "dropped"];

/// Which of [`SIGNALS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signal {
    Traces,
    Logs,
    Metrics,
}

#[derive(Debug, Clone, Copy)]
enum Outcome {
    Sent,
    Failed,
    Dropped,
}

/// The outcomes of all exports: spans, log records, and collections of metrics. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Counts(Arc<Shared>);

/// Each array is indexed by [`Signal`].
#[derive(Debug, Default)]
struct Shared {
    /// The count of items for each [`Outcome`].
    items: [[AtomicU64; 3]; 3],
    /// The items that are queued or being sent.
    waiting: [AtomicUsize; 3],
    /// Whether the last export has failed.
    failing: [AtomicBool; 3],
    /// The items of the current message that the collector has rejected.
    rejected: [AtomicUsize; 3],
    /// When a rejection was last logged.
    rejection_logged_at: [Mutex<Option<Instant>>; 3],
    /// Why the last message did not go through; the SDK's own errors don't say.
    failure_reason: [Mutex<Option<String>>; 3],
}

impl Counts {
    /// Returns a row (signal, outcome, number of items) for every combination of signal and outcome.
    pub fn read(&self) -> Vec<(&'static str, &'static str, u64)> {
        let signals = SIGNALS.into_iter().zip(&self.0.items);
        let outcomes = signals.flat_map(|(signal, items)| {
            OUTCOMES.into_iter().zip(items).map(move |(outcome, count)| (signal, outcome, count))
        });
        outcomes.map(|(signal, outcome, count)| (signal, outcome, count.load(Ordering::Relaxed))).collect()
    }

    /// Says how many spans have not reached the collector, and why. For a program that has no log, after its shutdown.
    pub fn lost_spans(&self) -> Option<String> {
        let traces = Signal::Traces as usize;
        let count = |outcome: Outcome| self.0.items[traces][outcome as usize].load(Ordering::Relaxed);
        let unsent = self.0.waiting[traces].load(Ordering::Relaxed) as u64;
        let lost = count(Outcome::Failed) + count(Outcome::Dropped) + unsent;
        if lost == 0 {
            return None;
        }

        let otherwise = if unsent > 0 { "it did not answer in time" } else { "it did not accept them all" };
        let why = self.0.failure_reason[traces].lock().clone().unwrap_or_else(|| otherwise.to_owned());
        Some(format!("{lost} of {} spans did not reach the collector: {why}", lost + count(Outcome::Sent)))
    }

    /// Publishes the counts as the metric [`api::metrics::OTLP_ITEMS`].
    pub fn observe(&self, meter: &Meter) {
        let counts = self.clone();
        let metric = &api::metrics::OTLP_ITEMS;
        let counter =
            meter.u64_observable_counter(metric.name).with_unit(metric.unit).with_description(metric.help);
        let report = move |observer: &dyn AsyncInstrument<u64>| {
            for (signal, outcome, count) in counts.read() {
                observer
                    .observe(count, &[KeyValue::new("signal", signal), KeyValue::new("outcome", outcome)]);
            }
        };
        counter.with_callback(report).build();
    }

    /// Records why the last message could not be delivered.
    pub(crate) fn record_failure_reason(&self, signal: Signal, why: String) {
        *self.0.failure_reason[signal as usize].lock() = Some(why);
    }

    /// Records that the collector has accepted the current message but rejected `items` of its items.
    pub(crate) fn record_rejection(&self, signal: Signal, items: usize, explanation: &str) {
        self.0.rejected[signal as usize].store(items, Ordering::Relaxed);
        let mut logged_at = self.0.rejection_logged_at[signal as usize].lock();
        if logged_at.is_none_or(|at| at.elapsed() >= REJECTION_LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            program::passing!(
                warn,
                signal = SIGNALS[signal as usize],
                items,
                said = explanation,
                "the collector rejected part of an export"
            );
        }
    }

    fn count(&self, signal: Signal, outcome: Outcome, items: usize) {
        self.0.items[signal as usize][outcome as usize].fetch_add(items as u64, Ordering::Relaxed);
    }

    /// Reserves a place in the queue for one item. If there is none, counts the item as dropped and returns false.
    fn try_reserve(&self, signal: Signal, limit: usize) -> bool {
        let waiting = &self.0.waiting[signal as usize];
        if waiting.fetch_add(1, Ordering::Relaxed) < limit {
            return true;
        }
        waiting.fetch_sub(1, Ordering::Relaxed);
        self.count(signal, Outcome::Dropped, 1);
        false
    }

    /// Records the outcome of an export. Callers then report success to the SDK, which could not act on a failure.
    fn record_export(&self, signal: Signal, items: usize, result: &OTelSdkResult) {
        // Free the items' places in the queue. Metrics have no queue.
        if signal != Signal::Metrics {
            self.0.waiting[signal as usize].fetch_sub(items, Ordering::Relaxed);
        }
        let failed = result.is_err();
        let rejected = self.0.rejected[signal as usize].swap(0, Ordering::Relaxed);
        let lost = if failed { items } else { rejected.min(items) };
        self.count(signal, Outcome::Failed, lost);
        self.count(signal, Outcome::Sent, items - lost);

        let name = SIGNALS[signal as usize];
        let was_failing = self.0.failing[signal as usize].swap(failed, Ordering::Relaxed);
        match result {
            Err(error) if !was_failing => {
                let error = self.0.failure_reason[signal as usize]
                    .lock()
                    .clone()
                    .unwrap_or_else(|| error.to_string());
                Reason::ExportFailing.about(name).raise(
                    format!("the collector does not take {name}, so they are counted and dropped: {error}"),
                    "Check the OpenTelemetry collector, and the endpoint and headers that lead to it.",
                );
            }
            Ok(()) if was_failing => Reason::ExportFailing.about(name).clear(),
            _ => {}
        }
    }
}

/// Wraps a batch processor, and drops new items while `limit` items are waiting.
#[derive(Debug)]
pub(crate) struct CountingProcessor<P> {
    pub(crate) counts: Counts,
    /// Items that may wait to be sent.
    pub(crate) limit: usize,
    pub(crate) inner: P,
}

impl<P: SpanProcessor> SpanProcessor for CountingProcessor<P> {
    fn on_start(&self, _: &mut opentelemetry_sdk::trace::Span, _: &opentelemetry::Context) {}

    fn on_end(&self, span: SpanData) {
        if self.counts.try_reserve(Signal::Traces, self.limit) {
            self.inner.on_end(span);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.inner.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}

/// The libraries that the export itself uses. Their log lines are not exported, because each export would cause more of
/// them.
const OWN_LIBRARIES: [&str; 7] = ["opentelemetry", "hyper", "reqwest", "h2", "rustls", "tonic", "tower"];

impl<P: LogProcessor> LogProcessor for CountingProcessor<P> {
    fn emit(&self, record: &mut SdkLogRecord, scope: &InstrumentationScope) {
        let target = record.target().map_or("", |target| target.as_ref());
        if OWN_LIBRARIES.iter().any(|library| target.starts_with(library)) {
            return;
        }
        if self.counts.try_reserve(Signal::Logs, self.limit) {
            if let Some(incident) = crate::context::incident() {
                record.add_attribute("incident", incident);
            }
            self.inner.emit(record, scope);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.inner.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}

/// An exporter whose outcomes are counted.
#[derive(Debug)]
pub(crate) struct CountingExporter<E> {
    pub(crate) counts: Counts,
    pub(crate) inner: E,
}

impl<E: SpanExporter> SpanExporter for CountingExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let items = batch.len();
        let result = self.inner.export(batch).await;
        self.counts.record_export(Signal::Traces, items, &result);
        Ok(())
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}

impl<E: LogExporter> LogExporter for CountingExporter<E> {
    async fn export(&self, batch: LogBatch<'_>) -> OTelSdkResult {
        let items = batch.iter().count();
        let result = self.inner.export(batch).await;
        self.counts.record_export(Signal::Logs, items, &result);
        Ok(())
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}

impl<E: PushMetricExporter> PushMetricExporter for CountingExporter<E> {
    async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
        let result = self.inner.export(metrics).await;
        self.counts.record_export(Signal::Metrics, 1, &result);
        Ok(())
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.inner.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn temporality(&self) -> Temporality {
        self.inner.temporality()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_sdk::error::OTelSdkError;

    fn of(counts: &Counts, signal: &str) -> Vec<u64> {
        counts.read().into_iter().filter(|(s, ..)| *s == signal).map(|(.., n)| n).collect()
    }

    #[test]
    fn what_does_not_fit_is_dropped_and_counted() {
        let counts = Counts::default();
        assert!((0..3).all(|_| counts.try_reserve(Signal::Traces, 3)));
        assert!(!counts.try_reserve(Signal::Traces, 3));
        assert_eq!(of(&counts, "traces"), [0, 0, 1]);
        counts.record_export(Signal::Traces, 2, &Ok(()));
        assert!(counts.try_reserve(Signal::Traces, 3), "there is room again");
        assert_eq!(of(&counts, "traces"), [2, 0, 1]);
        assert_eq!(of(&counts, "logs"), [0, 0, 0], "each signal for itself");
    }

    #[test]
    fn a_failure_is_counted_and_said_once() {
        let counts = Counts::default();
        let failure = || Err(OTelSdkError::InternalFailure("refused".into()));
        counts.record_export(Signal::Metrics, 1, &failure());
        assert!(counts.0.failing[Signal::Metrics as usize].load(Ordering::Relaxed));
        counts.record_export(Signal::Metrics, 1, &failure());
        counts.record_export(Signal::Metrics, 1, &Ok(()));
        assert!(!counts.0.failing[Signal::Metrics as usize].load(Ordering::Relaxed));
        assert_eq!(of(&counts, "metrics"), [1, 2, 0]);
    }
}
