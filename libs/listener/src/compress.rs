//! Answers go out compressed if the client takes that: a page that is asked for every other second is mostly
//! the same markup, and metrics are mostly the same names.

use crate::answer::refuse;
use api::{ErrorCode, Problem};
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::header::{self, HeaderValue};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;

/// What is shorter fits into one packet anyway.
const LEAST_BYTES: u64 = 1_400;

/// Compresses an answer that is whole; streams pass as they are.
pub async fn compress(request: Request, next: Next) -> Response {
    let accepted = request.headers().get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let takes_gzip = accepted.is_some_and(|names| names.split(',').any(|name| name.trim() == "gzip"));
    let response = next.run(request).await;
    // A stream does not know its length.
    let is_long = response.body().size_hint().exact().is_some_and(|bytes| bytes >= LEAST_BYTES);
    if !takes_gzip || !is_long {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let compressed = match axum::body::to_bytes(body, usize::MAX).await {
        Ok(whole) => tokio::task::spawn_blocking(move || gzip(&whole)).await,
        Err(error) => return refuse(&Problem::new(ErrorCode::Internal, error.to_string())),
    };
    let Ok(Ok(compressed)) = compressed else {
        return refuse(&Problem::new(ErrorCode::Internal, "the answer can't be compressed"));
    };
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts.headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    (parts, Body::from(compressed)).into_response()
}

fn gzip(whole: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(whole.len() / 4), Compression::fast());
    encoder.write_all(whole)?;
    encoder.finish()
}
