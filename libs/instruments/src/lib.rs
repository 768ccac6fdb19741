//! Builds OpenTelemetry instruments from their declarations in [`api::metrics`].
//!
//! The functions here return instruments that the caller records into. Those in [`observed`] register a callback.

/// Begins the instrument that `$metric` declares, with the meter's method `$kind`. For example,
/// `declared!(meter.u64_counter(metric))` gives a counter's builder with the metric's name, unit and description.
macro_rules! declared {
    ($meter:ident.$kind:ident($metric:ident)) => {
        $meter.$kind($metric.name).with_unit($metric.unit).with_description($metric.help)
    };
}

mod empty;
pub mod observed;

use api::metrics::{BUILD_INFO, Metric};
use opentelemetry::metrics::MeterProvider;
use opentelemetry_sdk::metrics::SdkMeterProvider;

pub use empty::EmptyHistograms;
pub use opentelemetry::KeyValue;
pub use opentelemetry::metrics::{Counter, Gauge, Histogram, Meter};

pub fn counter(meter: &Meter, metric: &Metric) -> Counter<u64> {
    declared!(meter.u64_counter(metric)).build()
}

pub fn gauge(meter: &Meter, metric: &Metric) -> Gauge<u64> {
    declared!(meter.u64_gauge(metric)).build()
}

pub fn gauge_f64(meter: &Meter, metric: &Metric) -> Gauge<f64> {
    declared!(meter.f64_gauge(metric)).build()
}

pub fn histogram(meter: &Meter, metric: &Metric) -> Histogram<f64> {
    declared!(meter.f64_histogram(metric)).with_boundaries(metric.boundaries.to_vec()).build()
}

pub fn histogram_u64(meter: &Meter, metric: &Metric) -> Histogram<u64> {
    declared!(meter.u64_histogram(metric)).with_boundaries(metric.boundaries.to_vec()).build()
}

/// A meter whose instruments appear as Prometheus text, and go to the collector if the program exports metrics.
#[derive(Debug)]
pub struct Registry {
    pub meter: Meter,
    /// The histogram series that `/metrics` shows even before their first observation.
    pub empty: EmptyHistograms,
    prometheus: prometheus::Registry,
    /// Instruments stop when their provider is dropped.
    _provider: SdkMeterProvider,
}

impl Registry {
    /// Creates a registry that already has the build info and the counters of the OTLP export.
    pub fn new(scope: &'static str) -> Result<Registry, String> {
        let prometheus = prometheus::Registry::new();
        let exporter = opentelemetry_prometheus::exporter()
            .with_registry(prometheus.clone())
            .scope_info_enabled(false)
            .without_target_info()
            .build()
            .map_err(|e| e.to_string())?;

        let export = otlp::Export::installed();
        let provider =
            export.provide(SdkMeterProvider::builder().with_reader(exporter)).map_err(|e| e.to_string())?;
        let meter = provider.meter(scope);
        export.counts().observe(&meter);
        gauge(&meter, &BUILD_INFO).record(1, &[KeyValue::new("version", api::VERSION)]);
        Ok(Registry { meter, empty: EmptyHistograms::default(), prometheus, _provider: provider })
    }

    /// The body of `/metrics`.
    pub fn text(&self) -> Result<String, String> {
        let mut families = self.prometheus.gather();
        self.empty.fill(&mut families);
        prometheus::TextEncoder::new().encode_to_string(&families).map_err(|e| e.to_string())
    }
}
