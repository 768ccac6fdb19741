//! Every request has an id, so that what became of it can be followed.
//!
//! A client may give one in `x-request-id`; otherwise the node makes one. It goes with the request to the
//! leader, comes back in the answer, and appears in the log lines of what the request did.

use crate::fresh_id;
use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue, Method, Uri};
use axum::response::Response;
use std::sync::Arc;
use std::time::Instant;

/// The header, in both directions.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// The longest id that a client may give, in bytes.
const MAX_BYTES: usize = 64;

tokio::task_local! {
    static CURRENT: Arc<str>;
}

/// The id of the request being served, if any.
pub fn current() -> Option<Arc<str>> {
    CURRENT.try_with(Arc::clone).ok()
}

/// A request that carries an id while it is served.
pub struct TaggedRequest {
    id: Arc<str>,
    method: Method,
    uri: Uri,
    started_at: Instant,
}

impl TaggedRequest {
    /// Takes the client's id if it is valid, and otherwise creates one. Frequent requests get no new id, and so no
    /// log line: this returns `None` for a GET, and for a daemon's check-in or conditions.
    pub fn begin(request: &Request) -> Option<TaggedRequest> {
        let given = request
            .headers()
            .get(&REQUEST_ID)
            .and_then(|value| value.to_str().ok())
            .filter(|id| is_valid_id(id));
        let id = match given {
            Some(id) => id.into(),
            None if request.method() == Method::GET => return None,
            None if matches!(request.uri().path(), "/api/admin/check_in" | "/api/admin/conditions") => {
                return None;
            }
            None => fresh_id().into(),
        };

        let method = request.method().clone();
        let uri = request.uri().clone();
        Some(TaggedRequest { id, method, uri, started_at: Instant::now() })
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Serves the request under its id.
    pub async fn serve(self, work: impl Future<Output = Response>) -> Response {
        let TaggedRequest { id, method, uri, started_at } = self;
        let mut response = CURRENT.scope(id.clone(), work).await;

        let status = response.status().as_u16();
        let took_ms = started_at.elapsed().as_millis() as u64;
        if status >= 500 && status != 503 {
            program::passing!(warn, request_id = %id, %method, path = uri.path(), status, took_ms, "request failed");
        } else {
            tracing::debug!(request_id = %id, %method, path = uri.path(), status, took_ms, "request answered");
        }
        if let Ok(value) = HeaderValue::from_str(&id) {
            response.headers_mut().entry(REQUEST_ID).or_insert(value);
        }
        response
    }
}

fn is_valid_id(id: &str) -> bool {
    !id.is_empty()
        && id.len() <= MAX_BYTES
        && id.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.:".contains(&b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_that_could_spoil_a_log_line_is_not_taken() {
        assert!(is_valid_id("ci-run.17:4_2"));
        for bad in ["", "a b", "a\"b", "a\nb", &"x".repeat(65)] {
            assert!(!is_valid_id(bad), "{bad:?}");
        }
    }
}
