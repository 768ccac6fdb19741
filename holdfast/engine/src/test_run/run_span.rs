//! Traces a run as one OpenTelemetry span, if the environment names a collector.
//!
//! The spans of the batches are children of the run's span, which in turn is a child of the CI job's span. So are the
//! parts of the run's time.

use crate::callers_trace;
use api::timeline::RunTimeline;
use client::Client;
use otlp::context::TRACEPARENT_VARIABLE;
use otlp::{Export, Origin, Span, SpanKind, TraceId};
use std::time::{Duration, Instant};

/// How long the command waits at its end for the run's timeline, and then for the spans to reach the collector.
const FLUSH_LIMIT: Duration = Duration::from_secs(3);

/// The span of a run that has not ended.
pub struct RunSpan {
    export: Export,
    /// `None` if the run is not traced.
    span: Option<Span>,
    /// When the client began to work on the run.
    began: Instant,
}

impl RunSpan {
    /// Begins the span. It is a child of the caller's span, if `TRACEPARENT` names one.
    pub fn begin(run_id: &str, began: Instant) -> RunSpan {
        let origin = Origin { name: run_id.to_owned(), ..Origin::of_this_process("holdfast") };
        // The sampling ratio is 1, because a user who names a collector for one run wants to see that run.
        let export = Export::from_environment(&origin, 1.0);
        export.warnings().iter().for_each(|warning| eprintln!("warning: {warning}"));

        let caller = std::env::var(TRACEPARENT_VARIABLE).ok();
        let parent = export.tracer().accept(caller.as_deref(), true);
        let span = parent
            .and_then(|parent| export.tracer().span_since("run", SpanKind::Client, parent, began.elapsed()));
        let span = span.map(|span| span.with("cicd.pipeline.run.id", run_id.to_owned()));
        RunSpan { export, span, began }
    }

    /// Returns a client whose requests belong to the run's span, or to the caller's trace if the run has no span.
    pub fn client(&self, client: &Client) -> Client {
        let client = callers_trace::join(client);
        match &self.span {
            Some(span) => client.with_traceparent(&span.context().traceparent()),
            None => client,
        }
    }

    /// The id of the run's trace. The nodes may record the caller's trace although this command exports nothing.
    pub fn trace_id(&self) -> Option<TraceId> {
        self.span.as_ref().map(|span| span.context().trace).or_else(callers_trace::id)
    }

    /// Adds a child span for each part of the run's time, such as `run.waiting`. The run must have ended.
    ///
    /// The spans show the parts' totals, end to end. One for each stretch of the critical path would bury the batches.
    pub async fn add_timeline(&mut self, client: &Client, number: u64) {
        let Some(span) = &mut self.span else { return };
        span.end();
        let path = format!("/api/runs/{number}/timeline");
        // The nodes may be out of reach, or of a release without timelines.
        let Ok(timeline) = client.with_deadline(FLUSH_LIMIT).get::<RunTimeline>(&path).await else { return };

        let mut offset = Duration::ZERO;
        for (part, reason, seconds) in timeline.shares() {
            let name = format!("run.{}", part.as_str());
            let duration = Duration::try_from_secs_f64(seconds).unwrap_or_default();
            let age = self.began.elapsed().saturating_sub(offset);
            let child = self.export.tracer().span_since(name, SpanKind::Internal, span.context().into(), age);
            if let Some(mut child) = child {
                if let Some(reason) = reason {
                    child.put("holdfast.wait.reason", reason.as_str());
                }
                drop(child.lasted(duration));
            }
            offset = offset.saturating_add(duration);
        }
        span.put("holdfast.run.summary", timeline.summary);
    }

    /// Ends the span with the run's number and exit code, and sends it to the collector.
    pub async fn end(mut self, suite_name: &str, number: u64, code: u8) {
        if let Some(mut span) = self.span.take() {
            span.put("test.suite.name", suite_name.to_owned());
            span.put("test.suite.run.status", if code == 0 { "success" } else { "failure" });
            span.put("holdfast.run", number as i64);
            if code != 0 {
                span.fail(format!("exit code {code}"));
            }
        }

        self.export.shutdown(FLUSH_LIMIT).await;
        if let Some(loss) = self.export.counts().lost_spans() {
            eprintln!("warning: {loss}. Check the collector and OTEL_EXPORTER_OTLP_ENDPOINT.");
        }
    }
}
