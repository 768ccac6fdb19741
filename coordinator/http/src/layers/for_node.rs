//! Passes a request that is meant for another member on to that member. See [`api::relay`].
//!
//! The member checks the caller's token itself, so nobody gains rights by going through this node. The request loses its
//! header on the way, so it makes one hop at most.

use super::{directions, orders};
use crate::App;
use crate::problem::{ApiError, ApiResult};
use crate::relay::with_streamed_body;
use api::ErrorCode;
use api::cluster::PeerStatus;
use api::relay::{FAILURE, FOR_NODE, LIMIT, RelayFailure};
use axum::extract::Request;
use axum::http::{HeaderMap, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use coordinator_config::access::outbound::PeerError;
use program::percent_encode;
use std::time::Duration;

/// How long the plain connection may take that tells a frozen process from a silent host.
const PLAIN_CONNECT_LIMIT: Duration = Duration::from_millis(200);

/// Serves the request, unless it names another member.
pub(super) async fn serve_or_relay(app: &App, request: Request, next: Next) -> ApiResult<Response> {
    let named = request.headers().get(FOR_NODE).filter(|named| **named != percent_encode(app.node.node_id()));
    let Some(named) = named else {
        return orders::as_node(app, request, next).await;
    };
    let may_be_relayed = request.method() == Method::GET && directions::needs_role(&request);
    if !may_be_relayed {
        return orders::as_node(app, request, next).await;
    }

    let Some(peer) = app.node.peers().into_iter().find(|peer| *named == percent_encode(&peer.node_id)) else {
        let why = "this node does not know the member that the request is meant for; ask another node";
        return Err(ApiError::new(ErrorCode::Unavailable, why));
    };

    let (parts, _) = request.into_parts();
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    Ok(Box::pin(relay(app, &peer, path, &parts.headers)).await)
}

/// Returns the peer's answer, or an error that says why there is none.
async fn relay(app: &App, peer: &PeerStatus, path: &str, headers: &HeaderMap) -> Response {
    let url = format!("{}://{}{path}", app.forwarding.scheme(), peer.address);
    let mut request = app.forwarding.get().get(url);
    for name in [header::AUTHORIZATION, header::ACCEPT, header::USER_AGENT] {
        if let Some(value) = headers.get(&name) {
            request = request.header(name, value);
        }
    }

    let (failure, why) = match tokio::time::timeout(LIMIT, request.send()).await {
        Ok(Ok(answer)) => {
            let mut response = Response::builder().status(answer.status());
            if let Some(refusal) = answer.headers().get(api::TOKEN_REFUSAL) {
                response = response.header(api::TOKEN_REFUSAL, refusal);
            }
            return with_streamed_body(response, answer).into_response();
        }
        Ok(Err(error)) => classify(error, &peer.address).await,
        Err(_) => (RelayFailure::NoAnswer, format!("no answer within {} ms", LIMIT.as_millis())),
    };

    let detail = format!("{} can't reach {}: {}", app.node.node_id(), peer.address, program::last_link(&why));
    ([(FAILURE, failure.as_str())], ApiError::new(ErrorCode::Unavailable, detail)).into_response()
}

/// The kind and the text of an error on the way to `address`.
async fn classify(error: reqwest::Error, address: &str) -> (RelayFailure, String) {
    let has_timed_out = error.is_timeout();
    let error = PeerError::from(error);

    let failure = match error {
        PeerError::Unresolved(_) => RelayFailure::Unresolved,
        PeerError::Refused(_) => RelayFailure::Refused,
        _ if has_timed_out => {
            // A frozen process completes no TLS handshake, but its host accepts connections.
            let plain =
                tokio::time::timeout(PLAIN_CONNECT_LIMIT, tokio::net::TcpStream::connect(address)).await;
            if matches!(plain, Ok(Ok(_))) { RelayFailure::NoAnswer } else { RelayFailure::NoConnection }
        }
        _ => RelayFailure::Other,
    };
    (failure, error.to_string())
}
