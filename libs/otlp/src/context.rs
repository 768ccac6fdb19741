//! Passes the current span of a trace on: to other processes as the W3C header `traceparent`, and within a process as
//! OpenTelemetry's current context.
//!
//! Two types have the name `Context`:
//!
//! - This module's [`Context`] only identifies one span.
//! - `opentelemetry::Context` is a set of values that accompanies the running code. Holdfast stores up to three values
//!   in it: the current span, the [`Tracer`] that starts child spans, and the id of an incident.

use crate::tracer::{Span, Tracer};
use opentelemetry::context::FutureExt;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{SpanContext, SpanId, SpanKind, TraceContextExt, TraceFlags, TraceId, TraceState};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use std::collections::HashMap;
use std::fmt;

/// The header that names the parent span to the next process.
pub const TRACEPARENT: &str = "traceparent";
/// The header in which tracing systems add their own data. It is passed on unchanged.
pub const TRACESTATE: &str = "tracestate";
/// The environment variable that names the parent span to a child process.
pub const TRACEPARENT_VARIABLE: &str = "TRACEPARENT";
/// The environment variable that goes with it, as the header `tracestate` does.
pub const TRACESTATE_VARIABLE: &str = "TRACESTATE";
/// The number of hexadecimal digits in each field of a `traceparent`: version, trace id, span id and flags.
const FIELD_DIGITS: [usize; 4] = [2, 32, 16, 2];

/// Identifies a span of a sampled trace, so that later spans can name it as their parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Context {
    pub trace: TraceId,
    pub span: SpanId,
}

/// Reads a `traceparent` header; none if it is malformed.
pub fn parse(text: &str) -> Option<SpanContext> {
    // Check the fields first. The SDK accepts fields that are too short or have a sign, which the W3C forbids.
    let is_hex = |field: &str| field.bytes().all(|byte| byte.is_ascii_hexdigit());
    let mut fields = text.trim().split('-').zip(FIELD_DIGITS);
    if !fields.all(|(field, digits)| field.len() == digits && is_hex(field)) {
        return None;
    }

    let headers = HashMap::from([(TRACEPARENT.to_owned(), text.to_owned())]);
    let caller = TraceContextPropagator::new().extract_with_context(&opentelemetry::Context::new(), &headers);
    Some(caller.span().span_context().clone()).filter(SpanContext::is_valid)
}

/// The span that this process was started in, by `TRACEPARENT` and `TRACESTATE`. A malformed state is left out.
pub fn of_caller() -> Option<SpanContext> {
    let parent = parse(&std::env::var(TRACEPARENT_VARIABLE).ok()?)?;
    let state = std::env::var(TRACESTATE_VARIABLE).unwrap_or_default();
    let is_header = http::HeaderValue::from_str(&state).is_ok();
    let state = if is_header { state.trim().parse().unwrap_or_default() } else { TraceState::NONE };
    Some(SpanContext::new(parent.trace_id(), parent.span_id(), parent.trace_flags(), true, state))
}

impl Context {
    /// The `traceparent` header that names this span to the next process. It has version 0 and the flag "sampled".
    pub fn traceparent(&self) -> String {
        self.to_string()
    }

    /// Reads a `traceparent` header. Returns `None` if it is malformed, or if its trace is not sampled.
    pub fn sampled(text: &str) -> Option<Context> {
        parse(text).filter(SpanContext::is_sampled).as_ref().map(Context::of)
    }

    pub(crate) fn of(context: &SpanContext) -> Context {
        Context { trace: context.trace_id(), span: context.span_id() }
    }

    /// Converts to the SDK's type. `remote` says whether the span belongs to another process.
    pub(crate) fn span_context(self, remote: bool) -> SpanContext {
        self.span_context_with(remote, TraceState::NONE)
    }

    pub(crate) fn span_context_with(self, remote: bool, state: TraceState) -> SpanContext {
        SpanContext::new(self.trace, self.span, TraceFlags::SAMPLED, remote, state)
    }

    /// Returns a copy of `base` in which this span is the current span.
    fn as_current_in(self, base: &opentelemetry::Context) -> opentelemetry::Context {
        // Despite its name, `with_remote_span_context` also takes a local span. It is the way to set the current span
        // from its ids alone.
        let remote = false;
        base.with_remote_span_context(self.span_context(remote))
    }

    /// Makes an OpenTelemetry context with this span and `tracer`. The tracer is not global, because one process may
    /// hold several nodes, each with its own tracer.
    fn with_tracer(self, tracer: &Tracer) -> opentelemetry::Context {
        self.as_current_in(&opentelemetry::Context::new().with_value(tracer.clone()))
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{}-{}-01", self.trace, self.span)
    }
}

/// The span in which the caller runs, if it is sampled.
pub fn current() -> Option<Context> {
    opentelemetry::Context::map_current(|context| {
        context.has_active_span().then(|| Context::of(context.span().span_context()))
    })
}

/// Starts a child of the current span. Returns `None` if the caller runs in no sampled span.
pub fn child(name: &'static str, kind: SpanKind) -> Option<Span> {
    let tracer = opentelemetry::Context::map_current(|context| context.get::<Tracer>().cloned())?;
    tracer.span(name, kind, current()?.into())
}

/// An incident's id, as a value in OpenTelemetry's context.
#[derive(Debug)]
struct Incident(String);

/// The id of the incident that the caller works on.
pub(crate) fn incident() -> Option<String> {
    opentelemetry::Context::map_current(|context| {
        context.get::<Incident>().map(|incident| incident.0.clone())
    })
}

/// Work on one incident. Its log lines get the field `incident`, and belong to a span of the repair if there is one.
#[derive(Debug)]
pub struct IncidentScope(opentelemetry::Context);

impl IncidentScope {
    /// Creates the scope for the incident `id`. `span` is the span of its repair, if that is traced.
    pub fn new(id: &str, span: Option<&Span>) -> IncidentScope {
        // The tracer is left out on purpose. `child` then finds no tracer, so it starts no span within this scope. Such
        // a span would lack the incident's id.
        let with_incident = opentelemetry::Context::new().with_value(Incident(id.to_owned()));
        IncidentScope(match span {
            Some(span) => span.context().as_current_in(&with_incident),
            None => with_incident,
        })
    }

    /// Runs asynchronous `work` in this scope.
    pub async fn run<T>(self, work: impl Future<Output = T>) -> T {
        work.with_context(self.0).await
    }

    /// Runs blocking `work` in this scope.
    pub fn call<T>(self, work: impl FnOnce() -> T) -> T {
        let _current = self.0.attach();
        work()
    }
}

/// Wraps `work` so that it runs in the caller's span and incident, even on another thread.
pub fn carried<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let callers_context = opentelemetry::Context::current();
    move || {
        let _current = callers_context.attach();
        work()
    }
}

/// Runs `work` with `span` as the current span. The log lines and spans of `work` then belong to `span`.
pub async fn within<T>(span: &Span, work: impl Future<Output = T>) -> T {
    work.with_context(span.context().with_tracer(&span.tracer)).await
}

/// Runs `work` in the span `parent`, which may come from another process. Without a parent, simply runs `work`.
pub async fn at<T>(tracer: &Tracer, parent: Option<Context>, work: impl Future<Output = T>) -> T {
    match parent {
        Some(context) => work.with_context(context.with_tracer(tracer)).await,
        None => work.await,
    }
}

/// Runs blocking `work` in the span `context`.
pub fn call_within<T>(tracer: &Tracer, context: Context, work: impl FnOnce() -> T) -> T {
    let _current = context.with_tracer(tracer).attach();
    work()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_header_is_read_and_written() {
        let read = parse(HEADER).unwrap();
        assert!(read.is_sampled());
        assert_eq!(Context::of(&read).traceparent(), HEADER);
        assert_eq!(Context::sampled(HEADER), Some(Context::of(&read)));
        let unsampled = HEADER.replace("-01", "-00");
        assert!(!parse(&unsampled).unwrap().is_sampled());
        assert_eq!(Context::sampled(&unsampled), None);
        assert!(parse(&HEADER.replace("-01", "-ff")).unwrap().is_sampled());
        // A later version may say more.
        assert_eq!(parse(&format!("{}-more", HEADER.replacen("00", "cc", 1))), Some(read));
    }

    #[test]
    fn what_is_no_header_is_not_taken() {
        let zero_trace = format!("00-{}-00f067aa0ba902b7-01", "0".repeat(32));
        let zero_span = format!("00-4bf92f3577b34da6a3ce929d0e0e4736-{}-01", "0".repeat(16));
        for text in [
            "",
            "00",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e473-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-more",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-+1",
            &zero_trace,
            &zero_span,
        ] {
            assert_eq!(parse(text), None, "{text:?}");
        }
    }
}
