//! The trace that a command was started in, such as a CI job's, by the variables `TRACEPARENT` and `TRACESTATE`.

use client::Client;
use otlp::TraceId;
use otlp::context::of_caller;

/// The trace's id, if the caller records it.
pub fn id() -> Option<TraceId> {
    of_caller().filter(|caller| caller.is_sampled()).map(|caller| caller.trace_id())
}

/// Returns a client whose requests belong to the trace, if there is one.
pub fn join(client: &Client) -> Client {
    let Some(caller) = of_caller() else { return client.clone() };

    let traceparent = format!("00-{}-{}-{:02x}", caller.trace_id(), caller.span_id(), caller.trace_flags());
    let client = client.with_traceparent(&traceparent);
    let tracestate = caller.trace_state().header();
    if tracestate.is_empty() { client } else { client.with_tracestate(&tracestate) }
}
