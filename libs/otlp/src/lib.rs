//! Exports traces, metrics and log lines to an OpenTelemetry collector, by OTLP over HTTP or gRPC.
//!
//! All Holdfast programs use this crate. Without an endpoint, the export is off: [`Export::off`] starts no thread and
//! opens no connection, and each call to a disabled [`Tracer`] costs only one `if`.
//!
//! - [`context`]: the ids of a trace and a span, as in the W3C header `traceparent`, and which span is the current one.
//! - [`tracer`]: creates the spans of the traces that `sampler` has chosen to record.
//! - [`settings`]: which signals are exported, and where to. `environment` reads the settings from the `OTEL_*`
//!   variables.
//! - `origin`: the attributes that identify the program.
//! - [`log_format`]: formats log lines as text or JSON, each with the id of the current trace.
//! - `collector`: amends each `message` of the SDK, such as with `exemplars` and `ended_series`, and delivers it.
//! - `transport`: HTTP or `grpc`, with TLS and a `client_certificate`.
//! - `bounded`: limits the queues, and counts what is sent or lost.
//! - [`export`]: puts these parts together.
//!
//! Spans come from the SDK's tracer, because `tracing-opentelemetry` can't give a span a start time in the past. The
//! spans of a write request need such a start time: they are recorded afterwards, by threads that work on many requests
//! at once.
//!
//! Invariants:
//! - Only this crate's own threads wait for the collector. Items that don't fit into the bounded queues are dropped and
//!   counted.
//! - Only a sampled trace has a [`Context`]. Code that has a context can therefore rely on its spans being recorded.

mod bounded;
mod client_certificate;
mod collector;
pub mod context;
mod ended_series;
mod environment;
mod exemplars;
pub mod export;
mod grpc;
pub mod log_format;
mod message;
mod origin;
mod sampler;
pub mod settings;
pub mod tracer;
mod transport;
mod variables;

pub use bounded::{Counts, OUTCOMES, SIGNALS};
pub use context::Context;
pub use environment::{Environment, Preset};
pub use export::{Export, ExportError};
pub use origin::Origin;
pub use sampler::Sampler;
pub use settings::{Settings, SettingsError, Signals};
pub use tracer::{Parent, Span, Tracer, with_span_id};

pub use opentelemetry::Value;
pub use opentelemetry::trace::{SpanId, SpanKind, TraceId};
