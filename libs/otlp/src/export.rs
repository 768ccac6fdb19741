//! Sets up the export of OpenTelemetry's three signals (traces, metrics and logs), and shuts it down.

use crate::bounded::{CountingExporter, CountingProcessor, Counts, Signal};
use crate::collector::{Cluster, Collector};
use crate::context::Context;
use crate::environment::{Environment, Preset};
use crate::exemplars::Exemplars;
use crate::origin::Origin;
use crate::settings::{Batching, Destination, Settings};
use crate::tracer::Tracer;
use crate::transport::Transport;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Meter, MeterProvider, NoopMeterProvider};
use opentelemetry_appender_tracing::layer::OpenTelemetryTracingBridge;
use opentelemetry_otlp::{LogExporter, MetricExporter, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::logs::{BatchLogProcessor, SdkLogger, SdkLoggerProvider};
use opentelemetry_sdk::metrics::{MeterProviderBuilder, PeriodicReader, SdkMeterProvider};
use opentelemetry_sdk::trace::BatchSpanProcessor;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Why the export can't be set up.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The settings are invalid.
    #[error(transparent)]
    Settings(#[from] crate::settings::SettingsError),
    /// The client for the collector can't be created.
    #[error("the client for the collector can't be made: {0}")]
    Client(String),
    /// The exporter of a signal can't be made.
    #[error("the exporter of {signal} can't be made: {why}; check the variables OTEL_EXPORTER_OTLP_…")]
    Exporter { signal: &'static str, why: String },
}

/// Exports a provider's metrics.
type MetricsReader = PeriodicReader<CountingExporter<MetricExporter>>;
/// The `tracing` layer that passes log lines on to the export.
pub type LogLayer = OpenTelemetryTracingBridge<SdkLoggerProvider, SdkLogger>;

/// The OTLP export of one program. Cheap to clone; clones share everything.
#[derive(Debug, Clone, Default)]
pub struct Export {
    /// None if nothing is exported.
    active: Option<Arc<ActiveExport>>,
    counts: Counts,
    tracer: Tracer,
    /// One message for each setting that could not be applied.
    warnings: Vec<String>,
}

/// This program's export, once [`Export::install`] has set it.
static INSTALLED: OnceLock<Export> = OnceLock::new();

/// The state of an export that is turned on.
#[derive(Debug)]
struct ActiveExport {
    settings: Settings,
    /// The attributes that identify this program.
    resource: Resource,
    runtime: tokio::runtime::Handle,
    logs: Option<SdkLoggerProvider>,
    /// The cluster's id, once it is known.
    cluster: Cluster,
    exemplars: Arc<Exemplars>,
    /// The meter providers that [`Export::shutdown`] must shut down.
    providers: Mutex<Vec<SdkMeterProvider>>,
}

impl Export {
    pub fn off() -> Export {
        Export::default()
    }

    /// Starts the export that `settings` describe. Without settings, the export is off.
    ///
    /// This must be called on the Tokio runtime that will drive the connections. The call itself sends nothing.
    pub fn start(settings: Option<Settings>, origin: &Origin) -> Result<Export, ExportError> {
        let Some(settings) = settings else { return Ok(Export::off()) };

        let counts = Counts::default();
        let resource = origin.resource(&settings.attributes);
        let cluster = Cluster::default();
        let runtime = tokio::runtime::Handle::current();
        let mut active = ActiveExport {
            settings,
            resource,
            runtime,
            logs: None,
            cluster,
            exemplars: Arc::default(),
            providers: Mutex::default(),
        };
        let [traces, logs, _] = &active.settings.destinations;
        let tracer = traces.as_ref().map(|to| active.tracer(to, &counts)).transpose()?.unwrap_or_default();
        active.logs = logs.as_ref().map(|to| active.logger(to, &counts)).transpose()?;
        Ok(Export { active: Some(Arc::new(active)), counts, tracer, warnings: Vec::new() })
    }

    /// Starts the export that the `OTEL_*` variables describe. An invalid variable causes a warning, never an error.
    pub fn from_environment(origin: &Origin, default_ratio: f64) -> Export {
        let text = |part: std::ffi::OsString| part.to_string_lossy().into_owned();
        let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect();
        let asked = Environment::read(&variables, &Preset { default_ratio, ..Preset::default() });
        let mut warnings: Vec<String> =
            asked.ignored.iter().map(|(name, why)| format!("{name} {why}")).collect();
        let started = Export::start(asked.settings, origin)
            .map_err(|error| warnings.push(format!("nothing is exported by OTLP: {error}")));
        Export { warnings, ..started.unwrap_or_default() }
    }

    /// One message for each setting that could not be applied.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The tracer; off if traces are not exported.
    pub fn tracer(&self) -> &Tracer {
        &self.tracer
    }

    /// How many items of each signal were sent, failed or were dropped.
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// The `tracing` layer that passes log lines on to the export, if they are exported.
    pub fn log_layer(&self) -> Option<LogLayer> {
        self.active.as_ref()?.logs.as_ref().map(OpenTelemetryTracingBridge::new)
    }

    /// Whether metrics are exported.
    pub fn takes_metrics(&self) -> bool {
        self.active.as_ref().is_some_and(|active| active.settings.signals().metrics)
    }

    /// Builds the meter provider. If metrics are exported, the provider gets a reader that exports them, and
    /// [`Export::shutdown`] shuts the provider down.
    pub fn provide(&self, metrics: MeterProviderBuilder) -> Result<SdkMeterProvider, ExportError> {
        let Some(active) = &self.active else { return Ok(metrics.build()) };
        let Some(to) = &active.settings.destinations[Signal::Metrics as usize] else {
            return Ok(metrics.build());
        };
        let reader = active.metrics_reader(to, &self.counts)?;
        let provider = metrics.with_resource(active.resource.clone()).with_reader(reader).build();
        active.providers.lock().push(provider.clone());
        Ok(provider)
    }

    /// The meter for a program that serves no metrics itself. If metrics are not exported, the meter does nothing.
    pub fn meter(&self) -> Result<Meter, ExportError> {
        if self.takes_metrics() {
            Ok(self.provide(SdkMeterProvider::builder())?.meter("holdfast"))
        } else {
            Ok(NoopMeterProvider::new().meter("holdfast"))
        }
    }

    /// Offers an observation of a histogram, made in this `span`, as an exemplar for the next push of metrics.
    pub fn offer_exemplar(&self, metric: &'static str, attributes: &[KeyValue], value: f64, span: Context) {
        if let Some(active) = &self.active
            && self.takes_metrics()
        {
            active.exemplars.offer(metric, attributes, value, span);
        }
    }

    /// Sets `holdfast.cluster.id` for everything that is sent from now on.
    pub fn cluster_is(&self, cluster_id: &str) {
        if let Some(active) = &self.active {
            active.cluster.get_or_init(|| cluster_id.to_owned());
        }
    }

    /// Makes this the export that [`Export::installed`] returns. Only the first call has an effect.
    pub fn install(self) -> Export {
        INSTALLED.get_or_init(|| self).clone()
    }

    /// The export that [`Export::install`] has set, or else an export that is off.
    pub fn installed() -> &'static Export {
        static OFF: OnceLock<Export> = OnceLock::new();
        INSTALLED.get().unwrap_or_else(|| OFF.get_or_init(Export::off))
    }

    /// Sends the queued items and the final values of the metrics, and stops the export. Sending may take up to
    /// `limit`.
    pub async fn shutdown(&self, limit: Duration) {
        let Some(active) = self.active.clone() else { return };
        let tracer = self.tracer.clone();
        let ending = tokio::task::spawn_blocking(move || {
            // All signals shut down in parallel, so a collector that is down costs the limit only once.
            std::thread::scope(|scope| {
                scope.spawn(|| tracer.shutdown(limit));
                // What can't be sent in time is lost with the process.
                for provider in std::mem::take(&mut *active.providers.lock()) {
                    scope.spawn(move || drop(provider.shutdown_with_timeout(limit)));
                }
                if let Some(logs) = &active.logs {
                    let _ = logs.shutdown_with_timeout(limit);
                }
            });
        });
        let _ = tokio::time::timeout(limit + Duration::from_secs(1), ending).await;
    }
}

impl ActiveExport {
    /// Points an exporter's builder at a signal's destination.
    fn with_destination<B>(
        &self,
        builder: B,
        signal: Signal,
        to: &Destination,
        counts: &Counts,
    ) -> Result<B, ExportError>
    where
        B: WithExportConfig + WithHttpConfig,
    {
        let _within_runtime = self.runtime.enter();
        let collector = Collector {
            signal,
            transport: Transport::to(to, self.settings.ca.as_deref())?,
            runtime: self.runtime.clone(),
            cluster: Arc::clone(&self.cluster),
            counts: counts.clone(),
            paused_until: Mutex::default(),
            ended_series: Mutex::default(),
            exemplars: Arc::clone(&self.exemplars),
        };
        let builder = builder.with_http_client(collector).with_headers(self.settings.headers.clone());
        // The SDK always hands over protobuf for HTTP, whichever protocol the transport speaks.
        Ok(builder
            .with_protocol(opentelemetry_otlp::Protocol::HttpBinary)
            .with_endpoint(&to.url)
            .with_timeout(to.timeout))
    }

    /// Builds the pipeline for spans: the limit on waiting items, the batching, and the exporter.
    fn tracer(&self, to: &Destination, counts: &Counts) -> Result<Tracer, ExportError> {
        let Batching { queue, message, delay } = to.batching;
        let exporter = self
            .with_destination(SpanExporter::builder().with_http(), Signal::Traces, to, counts)?
            .build()
            .map_err(|e| exporter_error("traces", &e))?;
        let config = opentelemetry_sdk::trace::BatchConfigBuilder::default()
            .with_max_queue_size(queue as usize)
            .with_max_export_batch_size(message as usize)
            .with_scheduled_delay(delay)
            .build();
        let inner =
            BatchSpanProcessor::new(CountingExporter { counts: counts.clone(), inner: exporter }, config);
        let processor = CountingProcessor { counts: counts.clone(), limit: queue as usize, inner };
        Ok(Tracer::new(processor, self.resource.clone(), self.settings.sampler))
    }

    /// Builds the pipeline for log records: the limit on waiting items, the batching, and the exporter.
    fn logger(&self, to: &Destination, counts: &Counts) -> Result<SdkLoggerProvider, ExportError> {
        let Batching { queue, message, delay } = to.batching;
        let exporter = self
            .with_destination(LogExporter::builder().with_http(), Signal::Logs, to, counts)?
            .build()
            .map_err(|e| exporter_error("logs", &e))?;
        let config = opentelemetry_sdk::logs::BatchConfigBuilder::default()
            .with_max_queue_size(queue as usize)
            .with_max_export_batch_size(message as usize)
            .with_scheduled_delay(delay)
            .build();
        let batches =
            BatchLogProcessor::builder(CountingExporter { counts: counts.clone(), inner: exporter })
                .with_batch_config(config)
                .build();
        let processor = CountingProcessor { counts: counts.clone(), limit: queue as usize, inner: batches };
        Ok(SdkLoggerProvider::builder()
            .with_resource(self.resource.clone())
            .with_log_processor(processor)
            .build())
    }

    fn metrics_reader(&self, to: &Destination, counts: &Counts) -> Result<MetricsReader, ExportError> {
        let exporter = self
            .with_destination(MetricExporter::builder().with_http(), Signal::Metrics, to, counts)?
            .build()
            .map_err(|e| exporter_error("metrics", &e))?;
        let counted = CountingExporter { counts: counts.clone(), inner: exporter };
        Ok(PeriodicReader::builder(counted).with_interval(self.settings.metrics_interval).build())
    }
}

fn exporter_error(signal: &'static str, error: &dyn std::error::Error) -> ExportError {
    ExportError::Exporter { signal, why: program::error_chain(error) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::tests::read;
    use opentelemetry::trace::SpanKind;
    use std::time::Instant;

    #[tokio::test]
    async fn off_there_is_neither_thread_nor_layer() {
        let export = Export::start(None, &origin()).unwrap();
        assert!(!export.tracer().is_on() && export.log_layer().is_none());
        assert!(export.provide(SdkMeterProvider::builder()).is_ok());
        export.cluster_is("c");
        export.shutdown(Duration::from_secs(5)).await;
    }

    fn origin() -> Origin {
        Origin::of_this_process("test")
    }

    /// Nothing listens there: a span is counted as failed, and shutdown is not held up.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_collector_that_is_down_holds_up_nobody() {
        for protocol in ["http/protobuf", "grpc"] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let endpoint = format!("http://{}", listener.local_addr().unwrap());
            drop(listener);
            let asked =
                read(&format!("EXPORTER_OTLP_TRACES_ENDPOINT={endpoint} EXPORTER_OTLP_PROTOCOL={protocol}"));
            let export = Export::start(asked.settings, &origin()).unwrap();
            drop(export.tracer().begin_rare("lost"));
            let begun = Instant::now();
            export.shutdown(Duration::from_secs(20)).await;

            assert!(begun.elapsed() < Duration::from_secs(20));
            assert_eq!(export.counts().read()[1], ("traces", "failed", 1));
            let loss = export.counts().lost_spans().unwrap();
            assert!(loss.contains(&endpoint) && loss.contains("Connection refused"), "{loss}");
        }
    }

    /// With the default timeout, the span would still be on its way when the shutdown gives up.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_silent_collector_is_given_up_after_the_timeout() {
        for protocol in ["http/protobuf", "grpc"] {
            let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let address = silent.local_addr().unwrap();
            let asked = read(&format!(
                "EXPORTER_OTLP_TRACES_ENDPOINT=http://{address} EXPORTER_OTLP_TIMEOUT=50 EXPORTER_OTLP_PROTOCOL={protocol}"
            ));
            let export = Export::start(asked.settings, &origin()).unwrap();
            drop(export.tracer().begin_rare("lost"));
            export.shutdown(Duration::from_secs(9)).await;
            assert_eq!(export.counts().read()[1], ("traces", "failed", 1), "{protocol}");
        }
    }

    /// Exports spans to a collector that always answers so. Returns the spans sent, those failed, and its requests.
    async fn export_to(answer: &'static [u8], spans: usize) -> (u64, u64, usize) {
        use std::io::{Read, Write};
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/spans", listener.local_addr().unwrap());
        let (count, requests) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                count.send(stream.read(&mut [0]).unwrap()).unwrap();
                stream.write_all(answer).unwrap();
                let _ = stream.read_to_end(&mut Vec::new());
            }
        });
        let asked = read(&format!("EXPORTER_OTLP_TRACES_ENDPOINT={url} TRACES_SAMPLER_ARG=1"));
        let export = Export::start(asked.settings, &origin()).unwrap();
        for _ in 0..spans {
            drop(export.tracer().span("s", SpanKind::Internal, export.tracer().accept(None, true).unwrap()));
        }
        export.shutdown(Duration::from_secs(20)).await;
        let counts = export.counts().read();
        (counts[0].2, counts[1].2, requests.try_iter().count())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rejected_spans_count_as_failed() {
        let two_rejected =
            b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 4\r\n\r\n\x0a\x02\x08\x02";
        assert_eq!(export_to(two_rejected, 5).await, (3, 2, 1));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_pause_that_a_collector_asks_for_holds_for_later_messages_too() {
        let busy = b"HTTP/1.1 503 Busy\r\nconnection: close\r\nretry-after: 120\r\ncontent-length: 0\r\n\r\n";
        assert_eq!(export_to(busy, 600).await, (0, 600, 1));
    }
}
