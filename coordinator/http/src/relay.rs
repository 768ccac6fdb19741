//! Passes a read on to a peer that has the complete history: over one hop, with the caller's token, streamed.

use crate::App;
use crate::layers::request_id;
use crate::problem::{ApiError, ApiResult};
use api::{ErrorCode, FORWARDED_BY};
use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::response::Builder;
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::response::Response;
use coordinator_core::members::MemberStatus;
use std::time::Duration;
use tokio_stream::StreamExt;

/// The header of an answer that may lack finished tasks.
pub(crate) const PARTIAL: &str = "x-holdfast-partial";
/// How long a peer may send nothing once its answer has begun.
const SILENCE_LIMIT: Duration = Duration::from_secs(60);
/// How often the link to a peer is checked while it prepares its answer.
const LINK_INTERVAL: Duration = Duration::from_millis(250);

/// The parts of a GET request that a peer needs to answer it.
pub(crate) struct Relay {
    uri: Uri,
    authorization: Option<HeaderValue>,
    /// Whether the request has made its one hop already.
    pub is_forwarded: bool,
}

impl<S: Sync> FromRequestParts<S> for Relay {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Relay, !> {
        Ok(Relay {
            uri: parts.uri.clone(),
            authorization: parts.headers.get(header::AUTHORIZATION).cloned(),
            is_forwarded: parts.headers.contains_key(FORWARDED_BY),
        })
    }
}

impl Relay {
    /// The peers that have a complete history. There are none for a request that has already made its one hop.
    pub async fn peers(&self, app: &App) -> Vec<MemberStatus> {
        if self.is_forwarded { Vec::new() } else { app.node.whole_peers().await }
    }

    /// The first complete answer that a peer gives.
    pub async fn ask_any(&self, app: &App) -> Option<Response> {
        for peer in self.peers(app).await {
            if let Some(answer) = self.ask(app, &peer).await {
                return Some(answer);
            }
        }
        None
    }

    /// Returns the peer's answer, unless it is partial or an error other than 404. An export takes long, so there is no
    /// timeout for the answer to begin: this node waits for as long as the peer is reachable.
    pub async fn ask(&self, app: &App, peer: &MemberStatus) -> Option<Response> {
        let url = format!("{}://{}{}", app.forwarding.scheme(), peer.address, self.uri.path_and_query()?);
        let own_name =
            HeaderValue::from_bytes(app.node.node_id().as_bytes()).unwrap_or(HeaderValue::from_static("?"));
        let mut request = app.forwarding.get().get(url).header(FORWARDED_BY, &own_name);
        if let Some(token) = &self.authorization {
            request = request.header(header::AUTHORIZATION, token);
        }
        if let Some(id) = request_id::current() {
            request = request.header(request_id::REQUEST_ID, id.as_ref());
        }

        let answer = tokio::select! {
            answer = request.send() => answer.ok()?,
            () = until_unreachable(app, peer) => return None,
        };
        let status = answer.status();
        if !matches!(status, StatusCode::OK | StatusCode::NOT_FOUND) || answer.headers().contains_key(PARTIAL)
        {
            return None;
        }

        let response = Response::builder().status(status).header(FORWARDED_BY, own_name);
        with_streamed_body(response, answer).ok()
    }
}

/// Completes `response` with the body of a peer's `answer`, and with the headers that describe that body.
pub(crate) fn with_streamed_body(mut response: Builder, answer: reqwest::Response) -> ApiResult<Response> {
    for name in [header::CONTENT_TYPE, header::CONTENT_LENGTH, header::CONTENT_DISPOSITION] {
        if let Some(value) = answer.headers().get(&name) {
            response = response.header(name, value);
        }
    }

    let chunks =
        answer.bytes_stream().timeout(SILENCE_LIMIT).map(|chunk| chunk?.map_err(std::io::Error::other));
    response.body(Body::from_stream(chunks)).map_err(|error| {
        ApiError::new(ErrorCode::Internal, format!("can't pass on the answer of a peer: {error}"))
    })
}

async fn until_unreachable(app: &App, peer: &MemberStatus) {
    while app.node.peers().iter().any(|link| link.node_id == peer.node_id && link.reachable) {
        tokio::time::sleep(LINK_INTERVAL).await;
    }
}
