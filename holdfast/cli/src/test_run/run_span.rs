//! The run as one span, if this process was given a collector: its batches hang on it, and it on the CI job.

use client::Client;
use otlp::context::TRACEPARENT_VARIABLE;

use otlp::{Export, Origin, Span, SpanKind};
use std::time::Duration;

/// How long the span may take to the collector.
const FLUSH: Duration = Duration::from_secs(3);

/// The span, while the run lasts.
pub struct RunSpan {
    export: Export,
    span: Option<Span>,
}

impl RunSpan {
    /// Begins it below the caller's span, if `TRACEPARENT` names one.
    pub fn begin(run_id: &str) -> RunSpan {
        let origin = Origin { name: run_id.to_owned(), ..Origin::of_this_process("holdfast") };
        // A user who names a collector for one run wants to see that run.
        let export = Export::from_environment(&origin, 1.0);
        export.warnings().iter().for_each(|warning| eprintln!("warning: {warning}"));
        let caller = std::env::var(TRACEPARENT_VARIABLE).ok();
        let parent = export.tracer().accept(caller.as_deref(), true);
        let span = parent.and_then(|parent| export.tracer().span("run", SpanKind::Client, parent));
        let span = span.map(|span| span.with("cicd.pipeline.run.id", run_id.to_owned()));
        RunSpan { export, span }
    }

    /// A client for what belongs to the run's trace.
    pub fn client(&self, client: &Client) -> Client {
        match &self.span {
            Some(span) => client.with_traceparent(&span.context().traceparent()),
            None => crate::submit::in_callers_trace(client),
        }
    }

    /// It has ended, with this name and exit code.
    pub async fn end(mut self, name: &str, number: u64, code: u8) {
        if let Some(mut span) = self.span.take() {
            span.put("test.suite.name", name.to_owned());
            span.put("test.suite.run.status", if code == 0 { "success" } else { "failure" });
            span.put("holdfast.run", number as i64);
            if code != 0 {
                span.fail(format!("exit code {code}"));
            }
        }
        self.export.shutdown(FLUSH).await;
    }
}
