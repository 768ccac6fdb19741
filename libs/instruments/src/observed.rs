//! Instruments whose values are kept elsewhere, and read at each scrape or export.

use api::metrics::Metric;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrument, Meter};

/// The values of one metric, each with its labels.
pub type Series<T> = Vec<(T, Vec<KeyValue>)>;

/// One value without labels.
pub fn plain<T>(value: T) -> Series<T> {
    vec![(value, Vec::new())]
}

fn callback<T>(read: impl Fn() -> Series<T> + Send + Sync) -> impl Fn(&dyn AsyncInstrument<T>) + Send + Sync {
    move |observer| {
        for (value, labels) in read() {
            observer.observe(value, &labels);
        }
    }
}

pub fn counter(meter: &Meter, metric: &Metric, read: impl Fn() -> Series<u64> + Send + Sync + 'static) {
    declared!(meter.u64_observable_counter(metric)).with_callback(callback(read)).build();
}

pub fn counter_f64(meter: &Meter, metric: &Metric, read: impl Fn() -> Series<f64> + Send + Sync + 'static) {
    declared!(meter.f64_observable_counter(metric)).with_callback(callback(read)).build();
}

pub fn gauge(meter: &Meter, metric: &Metric, read: impl Fn() -> Series<u64> + Send + Sync + 'static) {
    declared!(meter.u64_observable_gauge(metric)).with_callback(callback(read)).build();
}

pub fn gauge_f64(meter: &Meter, metric: &Metric, read: impl Fn() -> Series<f64> + Send + Sync + 'static) {
    declared!(meter.f64_observable_gauge(metric)).with_callback(callback(read)).build();
}
