//! Compresses responses for clients that accept gzip. Pages and metrics are mostly the same text over and over.

use axum::body::HttpBody;
use axum::http::Response;
use tower_http::compression::{CompressionLayer, CompressionLevel, Predicate};

/// The shortest body that is compressed. A shorter one fits into one packet anyway.
const LEAST_BYTES: u64 = 1_400;

/// Selects long responses of a known length. Streams are not compressed, because their events would wait in the
/// compressor's buffer.
#[derive(Debug, Clone, Copy)]
pub struct LongAndWhole;

impl Predicate for LongAndWhole {
    fn should_compress<B: HttpBody>(&self, response: &Response<B>) -> bool {
        response.body().size_hint().exact().is_some_and(|bytes| bytes >= LEAST_BYTES)
    }
}

/// Creates the middleware that compresses responses.
pub fn layer() -> CompressionLayer<LongAndWhole> {
    CompressionLayer::new().quality(CompressionLevel::Fastest).compress_when(LongAndWhole)
}

#[cfg(test)]
mod tests {
    use axum::{Router, body::Body, http::Request, routing::get};
    use tower::ServiceExt;

    #[tokio::test]
    async fn the_weights_in_accept_encoding_count() {
        for (accepted, bytes, expected) in [
            ("gzip", 2000, true),
            ("br, gzip;q=1", 2000, true),
            ("gzip;q=0", 2000, false),
            ("gzip", 20, false),
        ] {
            let router = Router::new().route("/", get("x".repeat(bytes))).layer(super::layer());
            let request = Request::get("/").header("accept-encoding", accepted).body(Body::empty()).unwrap();
            let response = router.oneshot(request).await.unwrap();
            assert_eq!(response.headers().contains_key("content-encoding"), expected, "{accepted}");
        }
    }
}
