//! Wraps the SDK's tracer, and calls it only for traces that are sampled.
//!
//! The sampling decision is made here, because the SDK builds a span and a context even for a trace that it does not
//! sample.

use crate::context::{self, Context};
use crate::sampler::Sampler;
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanContext, SpanId, SpanKind, Status, TraceContextExt, TraceId, TraceState,
    TracerProvider,
};
use opentelemetry::{InstrumentationScope, KeyValue, Value};
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator, SdkTracer, SdkTracerProvider};
use opentelemetry_sdk::{Resource, trace::SpanProcessor};
use std::borrow::Cow;
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Creates spans. If traces are off, its methods return no span. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Tracer(Option<Arc<SampledTracer>>);

#[derive(Debug)]
struct SampledTracer {
    provider: SdkTracerProvider,
    sdk: SdkTracer,
    sampler: Sampler,
    /// The span that this process was started in. The spans of its trace carry its `tracestate`.
    caller: Option<SpanContext>,
}

/// The parent of a sampled span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parent {
    /// The span begins a trace.
    None,
    /// The span begins the trace with this id, which the sampler has chosen.
    New(TraceId),
    /// A span of this process.
    Local(Context),
    /// A span of another process.
    Remote(Context),
}

impl From<Context> for Parent {
    fn from(context: Context) -> Parent {
        Parent::Local(context)
    }
}

impl Tracer {
    pub(crate) fn new(
        processor: impl SpanProcessor + 'static,
        resource: Resource,
        sampler: Sampler,
    ) -> Tracer {
        let provider = SdkTracerProvider::builder()
            .with_sampler(opentelemetry_sdk::trace::Sampler::AlwaysOn)
            .with_id_generator(PresetOrRandomIds)
            .with_span_processor(processor)
            .with_resource(resource)
            .build();
        let scope = InstrumentationScope::builder("holdfast").with_version(api::VERSION).build();
        let sdk = provider.tracer_with_scope(scope);
        Tracer(Some(Arc::new(SampledTracer { sdk, provider, sampler, caller: context::of_caller() })))
    }

    #[inline]
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Decides whether a request is traced, and if so returns the parent for its span. A request without a valid
    /// `traceparent` header is traced only if `may_begin` allows a new trace, and the sampler selects that trace.
    pub fn accept(&self, traceparent: Option<&str>, may_begin: bool) -> Option<Parent> {
        let sampler = &self.0.as_ref()?.sampler;
        match traceparent.and_then(context::parse) {
            Some(caller) => sampler.records_trace_of(&caller).then(|| Parent::Remote(Context::of(&caller))),
            None if may_begin && sampler.ratio > 0.0 => {
                let trace = RandomIdGenerator::default().new_trace_id();
                sampler.ratio_selects(trace).then_some(Parent::New(trace))
            }
            None => None,
        }
    }

    /// Begins a trace whatever the ratio, for something too rare to sample. Only an `always_off` sampler prevents it.
    pub fn begin_rare(&self, name: &'static str) -> Option<Span> {
        if !self.0.as_ref()?.sampler.begins_traces {
            return None;
        }
        self.span(name, SpanKind::Internal, Parent::None)
    }

    /// Begins a child of the current span. If there is no current span, begins a new trace, provided that the sampler
    /// selects it.
    pub fn begin(&self, name: &'static str, kind: SpanKind) -> Option<Span> {
        context::child(name, kind.clone()).or_else(|| {
            let may_begin = true;
            self.span(name, kind, self.accept(None, may_begin)?)
        })
    }

    /// Begins a span now. Returns `None` if traces are off.
    pub fn span(&self, name: impl Into<Cow<'static, str>>, kind: SpanKind, parent: Parent) -> Option<Span> {
        self.span_since(name, kind, parent, Duration::ZERO)
    }

    /// A span that began `age` ago.
    pub fn span_since(
        &self,
        name: impl Into<Cow<'static, str>>,
        kind: SpanKind,
        parent: Parent,
        age: Duration,
    ) -> Option<Span> {
        let tracer = self.0.as_ref()?;
        let root = opentelemetry::Context::new();
        let parent_context = match parent {
            Parent::None => root,
            Parent::New(trace) => {
                NEXT_TRACE_ID.set(Some(trace));
                root
            }
            Parent::Local(parent) => root.with_remote_span_context(tracer.with_state(parent, false)),
            Parent::Remote(parent) => root.with_remote_span_context(tracer.with_state(parent, true)),
        };

        let now = SystemTime::now();
        let start = now.checked_sub(age).unwrap_or(now);
        let builder = SpanBuilder::from_name(name).with_kind(kind).with_start_time(start);
        let sdk = Box::new(builder.start_with_context(&tracer.sdk, &parent_context));
        Some(Span {
            sdk,
            tracer: self.clone(),
            start,
            created_wall: now,
            created_monotonic: Instant::now(),
            end: None,
        })
    }

    /// Sends the queued spans and stops. Spans that can't be sent within `limit` are lost.
    pub(crate) fn shutdown(&self, limit: Duration) {
        if let Some(tracer) = &self.0 {
            let _ = tracer.provider.shutdown_with_timeout(limit);
        }
    }
}

impl SampledTracer {
    /// The parent in the SDK's type, with the `tracestate` that its children inherit.
    fn with_state(&self, parent: Context, remote: bool) -> SpanContext {
        let caller = self.caller.as_ref().filter(|caller| caller.trace_id() == parent.trace);
        parent
            .span_context_with(remote, caller.map_or(TraceState::NONE, |caller| caller.trace_state().clone()))
    }
}

thread_local! {
    static NEXT_TRACE_ID: Cell<Option<TraceId>> = const { Cell::new(None) };
    static NEXT_SPAN_ID: Cell<Option<SpanId>> = const { Cell::new(None) };
}

/// Calls `begin`, and gives the span that it creates the id `id` instead of a random one. This is for spans whose id
/// another process must be able to compute.
pub fn with_span_id<T>(id: SpanId, begin: impl FnOnce() -> T) -> T {
    NEXT_SPAN_ID.set(Some(id));
    let span = begin();
    NEXT_SPAN_ID.set(None);
    span
}

/// Generates random ids, unless this thread has set the next id in `NEXT_TRACE_ID` or `NEXT_SPAN_ID`.
#[derive(Debug)]
struct PresetOrRandomIds;

impl IdGenerator for PresetOrRandomIds {
    fn new_trace_id(&self) -> TraceId {
        NEXT_TRACE_ID.take().unwrap_or_else(|| RandomIdGenerator::default().new_trace_id())
    }

    fn new_span_id(&self) -> SpanId {
        NEXT_SPAN_ID.take().unwrap_or_else(|| RandomIdGenerator::default().new_span_id())
    }
}

/// An SDK span whose duration comes from the monotonic clock. It is exported when it is dropped.
#[must_use = "a span ends when it is dropped"]
#[derive(Debug)]
pub struct Span {
    sdk: Box<opentelemetry_sdk::trace::Span>,
    pub(crate) tracer: Tracer,
    start: SystemTime,
    /// When this value was created, by the wall clock. `start` may be earlier.
    created_wall: SystemTime,
    /// When this value was created, by the monotonic clock.
    created_monotonic: Instant,
    /// When the span ended, once that is known.
    end: Option<SystemTime>,
}

impl Span {
    pub fn context(&self) -> Context {
        Context::of(self.sdk.span_context())
    }

    /// Adds an attribute.
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Span {
        self.put(name, value);
        self
    }

    /// Adds an attribute.
    pub fn put(&mut self, name: &'static str, value: impl Into<Value>) {
        self.sdk.set_attribute(KeyValue::new(name, value));
    }

    /// Adds a link to the span `to`, if there is one.
    pub fn linked(mut self, to: Option<Context>) -> Span {
        if let Some(to) = to {
            self.sdk.add_link(to.span_context(false), Vec::new());
        }
        self
    }

    /// Marks the span as failed.
    pub fn fail(&mut self, why: impl Into<Cow<'static, str>>) {
        self.sdk.set_status(Status::error(why));
    }

    /// Sets the span's end to `duration` after its start.
    pub fn lasted(mut self, duration: Duration) -> Span {
        self.end = self.start.checked_add(duration);
        self
    }

    /// Sets the span's end to now, unless it has an end already, and returns the end. Attributes can still be added.
    pub fn end(&mut self) -> SystemTime {
        *self.end.get_or_insert_with(|| self.created_wall + self.created_monotonic.elapsed())
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let end = self.end();
        self.sdk.end_with_timestamp(end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_sdk::error::OTelSdkResult;
    use opentelemetry_sdk::trace::SpanData;
    use std::sync::mpsc::{Receiver, Sender, channel};

    const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    const UNSAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00";

    /// Sends every span to a channel.
    #[derive(Debug)]
    struct ToChannel(Sender<SpanData>);

    impl SpanProcessor for ToChannel {
        fn on_start(&self, _: &mut opentelemetry_sdk::trace::Span, _: &opentelemetry::Context) {}

        fn on_end(&self, span: SpanData) {
            let _ = self.0.send(span);
        }

        fn force_flush(&self) -> OTelSdkResult {
            Ok(())
        }

        fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
            Ok(())
        }
    }

    fn tracer(ratio: f64) -> (Tracer, Receiver<SpanData>) {
        tracer_with(Sampler::parent_based(ratio))
    }

    fn tracer_with(sampler: Sampler) -> (Tracer, Receiver<SpanData>) {
        let (sender, spans) = channel();
        (Tracer::new(ToChannel(sender), Resource::builder_empty().build(), sampler), spans)
    }

    #[test]
    fn only_a_parent_based_sampler_follows_its_caller() {
        for (name, expected) in [
            ("always_on", [true, true, true, true]),
            ("always_off", [false, false, false, false]),
            ("traceidratio", [false, false, false, true]),
            ("parentbased_always_on", [true, false, true, true]),
            ("parentbased_always_off", [true, false, false, false]),
            ("parentbased_traceidratio", [true, false, false, true]),
        ] {
            let (tracer, _spans) = tracer_with(Sampler::named(name, Some(0.0)));
            let [sampled, unsampled, root] =
                [Some(SAMPLED), Some(UNSAMPLED), None].map(|caller| tracer.accept(caller, true).is_some());
            assert_eq!([sampled, unsampled, root, tracer.begin_rare("repair").is_some()], expected, "{name}");
        }
    }

    #[test]
    fn programs_with_the_same_ratio_record_the_same_traces() {
        let (tracer, _spans) = tracer_with(Sampler::named("traceidratio", Some(0.25)));
        let roots = std::iter::repeat_with(|| tracer.begin("root", SpanKind::Server)).flatten();
        for root in roots.take(100) {
            assert!(tracer.accept(Some(&root.context().traceparent()), false).is_some());
        }
    }

    #[test]
    fn sampling_follows_the_parent_and_a_share_of_the_others_begins_a_trace() {
        let (never, _spans) = tracer(0.0);
        assert_eq!(never.accept(None, true), None);
        assert_eq!(never.accept(Some("nonsense"), true), None);
        assert_eq!(never.accept(Some(UNSAMPLED), true), None);
        assert_eq!(never.accept(Some(SAMPLED), false), Context::sampled(SAMPLED).map(Parent::Remote));

        let (always, _spans) = tracer(1.0);
        assert_eq!(always.accept(Some(UNSAMPLED), true), None, "the caller does not record it");
        assert_eq!(always.accept(None, false), None);
        let trace = || always.begin("first", SpanKind::Server).unwrap().context().trace;
        assert_ne!(trace(), trace());

        let (some, _spans) = tracer(0.25);
        let begun = (0..4_000).filter(|_| some.accept(None, true).is_some()).count();
        assert!((700..1_300).contains(&begun), "{begun} of 4000");
    }

    #[test]
    fn a_span_names_its_parent_and_is_handed_over_once() {
        let (tracer, spans) = tracer(0.0);
        let parent = tracer.accept(Some(SAMPLED), false).unwrap();
        let outer = tracer.span("outer", SpanKind::Server, parent).unwrap();
        let mut inner = tracer.span("inner", SpanKind::Internal, outer.context().into()).unwrap();
        inner.put("index", 7);
        inner.end();
        let (outer_id, inner_id) = (outer.context().span, inner.context().span);
        drop(inner);
        drop(outer);
        let told: Vec<SpanData> = spans.try_iter().collect();
        assert_eq!(told.len(), 2);
        assert_eq!((told[0].span_context.span_id(), told[0].parent_span_id), (inner_id, outer_id));
        assert!(!told[0].parent_span_is_remote && told[1].parent_span_is_remote);
        assert_eq!(told[1].parent_span_id.to_string(), "00f067aa0ba902b7");
        assert!(
            told.iter().all(|span| span.span_context.trace_id() == Context::sampled(SAMPLED).unwrap().trace)
        );
        assert!(told.iter().all(|span| span.end_time >= span.start_time));
    }

    #[test]
    fn a_past_span_keeps_its_times_and_a_given_id() {
        let (tracer, spans) = tracer(1.0);
        let (id, age, duration) = (SpanId::from(7), Duration::from_secs(60), Duration::from_secs(2));
        let span = with_span_id(id, || tracer.span_since("past", SpanKind::Client, Parent::None, age));
        drop(span.unwrap().lasted(duration));
        let span = spans.recv().unwrap();
        assert_eq!((span.span_context.span_id(), span.end_time), (id, span.start_time + duration));
        assert!(span.start_time + age <= SystemTime::now());
        assert_ne!(tracer.begin("next", SpanKind::Client).unwrap().context().span, id);
    }

    #[test]
    fn off_there_is_nothing() {
        let off = Tracer::default();
        assert!(!off.is_on());
        assert_eq!(off.accept(Some(SAMPLED), true), None);
        let context = Context::sampled(SAMPLED).unwrap();
        assert!(off.span("x", SpanKind::Internal, context.into()).is_none());
        assert_eq!(crate::context::current(), None);
        assert!(crate::context::child("x", SpanKind::Internal).is_none());
    }

    #[test]
    fn what_is_done_within_a_span_is_below_it() {
        let (tracer, spans) = tracer(0.0);
        let context = Context::sampled(SAMPLED).unwrap();
        crate::context::call_within(&tracer, context, || {
            assert_eq!(crate::context::current(), Some(context));
            drop(crate::context::child("below", SpanKind::Internal));
        });
        assert_eq!(crate::context::current(), None);
        assert_eq!(spans.recv().unwrap().parent_span_id, context.span);
    }
}
