//! Notes how Prometheus's scrapes end, as evidence that the program's metrics are collected.

use axum::extract::Request;
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::Response;
use program::checks::calls::SCRAPES;
use std::time::Instant;

/// Whether a request comes from Prometheus or a compatible agent, and not from a person who looks at the metrics.
pub fn is_scrape(headers: &HeaderMap) -> bool {
    headers.contains_key("x-prometheus-scrape-timeout-seconds") || is_from("Prometheus/", headers)
}

/// Whether the request's `User-Agent` begins with `product`.
pub fn is_from(product: &str, headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(product.as_bytes()))
}

/// Middleware that records the status with which each scrape is answered. It has to wrap [`crate::guard`] and the
/// access check, so that it sees their refusals.
pub async fn note(request: Request, next: Next) -> Response {
    let is_metrics_scrape = request.uri().path().ends_with("/metrics") && is_scrape(request.headers());
    let response = next.run(request).await;
    if is_metrics_scrape {
        SCRAPES.answered(response.status().as_u16(), Instant::now());
        if response.status().is_success() {
            SCRAPES.arrived(Instant::now());
        }
    }
    response
}
