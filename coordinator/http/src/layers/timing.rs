//! Measures each request's duration, by route template, method and status.
//!
//! Invariant: the sum over all nodes is what the clients saw. A forwarded request counts only on the node that its
//! client asked, and a submission counts even if its client gave up waiting.

use super::is_submission;
use axum::extract::Request;
use axum::http::StatusCode;
use coordinator_telemetry::slow_writes::LATENCY_OBJECTIVE;
use coordinator_telemetry::{CLIENT_GAVE_UP, Telemetry, method_label};
use std::time::Instant;

/// Times one request, from its arrival to its response.
pub struct Clock<'a> {
    /// `None` if the request does not count, or has already been recorded.
    telemetry: Option<&'a Telemetry>,
    started_at: Instant,
    method: &'static str,
    route: &'static str,
    is_submission: bool,
    /// The request's span.
    trace: Option<otlp::Context>,
}

impl<'a> Clock<'a> {
    /// Starts timing a request. Probes and forwarded requests are not counted.
    pub fn start(
        telemetry: &'a Telemetry,
        request: &Request,
        route: &'static str,
        trace: Option<otlp::Context>,
    ) -> Self {
        let is_counted =
            !route.starts_with(api::probe::PATH) && !request.headers().contains_key(api::FORWARDED_BY);
        Clock {
            telemetry: is_counted.then_some(telemetry),
            started_at: Instant::now(),
            method: method_label(request.method()),
            route,
            is_submission: is_submission(request.method(), request.uri()),
            trace,
        }
    }

    /// Records the request with its response's status.
    pub fn stop(mut self, status: StatusCode) {
        self.record(status.as_u16());
    }

    fn record(&mut self, status: u16) {
        if let Some(telemetry) = self.telemetry.take() {
            telemetry.http_request(self.route, self.method, status, self.started_at.elapsed(), self.trace);
        }
    }
}

/// A request is dropped without an answer when its connection closes. A submission then counts if it was slow already.
impl Drop for Clock<'_> {
    fn drop(&mut self) {
        if self.telemetry.is_some() && self.is_submission && self.started_at.elapsed() >= LATENCY_OBJECTIVE {
            self.record(CLIENT_GAVE_UP);
        }
    }
}
