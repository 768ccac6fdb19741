//! The samplers of `OTEL_TRACES_SAMPLER`, as a decision that is made before a span is built.

use opentelemetry::trace::{SpanContext, SpanKind, TraceId};
use opentelemetry_sdk::trace::{self as sdk, SamplingDecision, ShouldSample};

/// Decides which traces are recorded.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sampler {
    /// The share of traces that are recorded, 0 to 1.
    pub ratio: f64,
    /// Whether the caller's sampling decision overrides `ratio`.
    follows_caller: bool,
    /// Whether this program may begin traces. A ratio of 0 still allows the rare traces that bypass sampling, such as
    /// those of repairs. `false` prevents those too.
    pub(crate) begins_traces: bool,
}

impl Sampler {
    /// The values of `OTEL_TRACES_SAMPLER` that are supported.
    pub(crate) const NAMES: [&str; 6] = [
        "always_on",
        "always_off",
        "traceidratio",
        "parentbased_always_on",
        "parentbased_always_off",
        "parentbased_traceidratio",
    ];
    pub(crate) const ALWAYS_OFF: Sampler =
        Sampler { ratio: 0.0, follows_caller: false, begins_traces: false };

    /// A sampler that follows the caller's decision, and applies `ratio` to requests that bring no trace.
    pub(crate) fn parent_based(ratio: f64) -> Sampler {
        Sampler { ratio, follows_caller: true, begins_traces: true }
    }

    /// The sampler with one of [`Sampler::NAMES`].
    pub(crate) fn named(name: &str, argument: Option<f64>) -> Sampler {
        let begins_traces = !name.ends_with("always_off");
        let ratio = match argument {
            Some(ratio) if name.ends_with("ratio") => ratio,
            _ if begins_traces => 1.0,
            _ => 0.0,
        };
        Sampler { ratio, follows_caller: name.starts_with("parentbased_"), begins_traces }
    }

    /// Whether a caller's trace is recorded here.
    pub(crate) fn records_trace_of(&self, caller: &SpanContext) -> bool {
        if self.follows_caller { caller.is_sampled() } else { self.ratio_selects(caller.trace_id()) }
    }

    /// Whether `ratio` selects this trace. The answer depends on the trace id, so programs with the same ratio agree.
    pub(crate) fn ratio_selects(&self, trace: TraceId) -> bool {
        let sampler = sdk::Sampler::TraceIdRatioBased(self.ratio);
        sampler.should_sample(None, trace, "", &SpanKind::Internal, &[], &[]).decision
            == SamplingDecision::RecordAndSample
    }
}
