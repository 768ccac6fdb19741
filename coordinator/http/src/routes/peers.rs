//! The routes that peers call: identity, founding, joining, the Raft connection and snapshots.

use crate::extract::{Id, JsonBody, Params};
use crate::problem::ApiError;
use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{Response, StatusCode, header};
use axum::response::IntoResponse;
use coordinator_node::members::join::JoinOptions;
use coordinator_node::raft::bootstrap::IdentityCard;
use coordinator_node::raft::identity::Founding;
use coordinator_node::raft::join::JoinRequest;
use coordinator_node::raft::peer_http::HASH_HEADER;
use coordinator_node::repair::force_sync::SNAPSHOT_LIMIT;
use coordinator_node::{MembershipError, Node, NodeError};
use serde::Deserialize;

pub(crate) async fn identity(State(node): State<Node>) -> Json<IdentityCard> {
    Json(node.identity_card())
}

/// Accepts the record with which a peer founds a new cluster.
pub(crate) async fn found(
    State(node): State<Node>,
    JsonBody(founding): JsonBody<Founding>,
) -> Response<Body> {
    // Accepting the record syncs two files to disk, which blocks.
    let accepted = tokio::task::spawn_blocking(move || node.accept_founding(&founding)).await;
    match accepted {
        Ok(Ok(())) => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            response
        }
        Ok(Err(why)) => refuse(api::ErrorCode::InvalidState, why),
        Err(e) => refuse(api::ErrorCode::Internal, e.to_string()),
    }
}

/// Takes the calling node into the cluster.
pub(crate) async fn join(
    State(node): State<Node>,
    JsonBody(request): JsonBody<JoinRequest>,
) -> Response<Body> {
    match node.add_member(&request, &JoinOptions::default()).await {
        Ok(welcome) => Json(welcome).into_response(),
        Err(error) => {
            let leader = node.view().leader.and_then(|id| node.address_of(&id));
            ApiError(membership_problem(&error, leader)).into_response()
        }
    }
}

/// What a refused membership change means to the caller.
pub fn membership_problem(error: &MembershipError, leader: Option<String>) -> api::Problem {
    let (code, detail) = match error {
        MembershipError::Node(NodeError::NotLeader) => (
            api::ErrorCode::NoLeader,
            "this node is not the leader; nothing was done, ask the leader".to_owned(),
        ),
        MembershipError::Node(error) => return crate::problem::proposal_error(error, leader).0,
        MembershipError::Invalid(why) => (api::ErrorCode::Validation, why.clone()),
        MembershipError::Refused(why) | MembershipError::LastHistory(why) => {
            (api::ErrorCode::InvalidState, why.clone())
        }
        MembershipError::NotYet(why) => (api::ErrorCode::ChangePending, why.clone()),
        MembershipError::Unknown(_) => (api::ErrorCode::UnknownMember, error.to_string()),
    };
    api::Problem::new(code, detail).with_leader(leader)
}

/// Upgrades a peer's connection to the Raft transport.
pub(crate) async fn connect(State(node): State<Node>, request: Request) -> Response<Body> {
    node.called_by(request.headers());
    match node.transport() {
        Some(transport) => transport.accept(request),
        None => refuse(api::ErrorCode::Unavailable, "Raft is not running on this node yet"),
    }
}

/// Takes a fresh snapshot for a peer that has to replace its state.
pub(crate) async fn snapshot_now(State(node): State<Node>) -> Response<Body> {
    match node.snapshot_now(SNAPSHOT_LIMIT).await {
        Ok(name) => Json(name).into_response(),
        Err(why) => refuse(api::ErrorCode::Unavailable, why),
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChunkQuery {
    #[serde(default)]
    from: u64,
}

/// Returns one chunk of a snapshot file, which begins at the byte `from`.
pub(crate) async fn snapshot(
    State(node): State<Node>,
    Id(file): Id,
    Params(query): Params<ChunkQuery>,
) -> Response<Body> {
    let snapshots = node.snapshots().clone();
    let name = file.clone();
    let read = tokio::task::spawn_blocking(move || snapshots.chunk(&name, query.from)).await;
    match read {
        Ok(Ok((bytes, length))) if query.from < length => response_with_hash(bytes),
        Ok(Ok((_, length))) => refuse(
            api::ErrorCode::Validation,
            format!("`from` is {}; the snapshot `{file}` has {length} bytes", query.from),
        ),
        _ => refuse(api::ErrorCode::UnknownEndpoint, format!("there is no snapshot `{file}` here")),
    }
}

/// A response with `bytes` as its body, and their hash in a header.
fn response_with_hash(bytes: Vec<u8>) -> Response<Body> {
    let hash = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(&bytes));
    let mut response = Response::new(Body::from(bytes));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/octet-stream"));
    if let Ok(value) = header::HeaderValue::from_str(&hash) {
        headers.insert(HASH_HEADER, value);
    }
    response
}

fn refuse(code: api::ErrorCode, why: impl Into<String>) -> Response<Body> {
    ApiError::new(code, why).into_response()
}
