//! How long each request took, by route template, method and status.

use axum::extract::Request;
use axum::http::StatusCode;
use coordinator_telemetry::{Telemetry, method_label};
use std::time::Instant;

/// Runs from a request to its answer.
pub struct Clock {
    begun: Instant,
    method: &'static str,
    route: &'static str,
}

impl Clock {
    /// Starts with a request.
    pub fn start(request: &Request, route: &'static str) -> Clock {
        Clock { begun: Instant::now(), method: method_label(request.method()), route }
    }

    /// Ends with its answer. Probes stay out of the clients' figures.
    pub fn stop(&self, telemetry: &Telemetry, status: StatusCode) {
        if !self.route.starts_with(api::probe::PATH) {
            telemetry.http_request(self.route, self.method, status.as_u16(), self.begun.elapsed());
        }
    }
}
