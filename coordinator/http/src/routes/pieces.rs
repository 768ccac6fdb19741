//! Pieces of projects: clients store them, workers fetch them, and peers do both. Any node serves these routes.
//!
//! Pieces of returned files travel the other way, on routes of their own.
//!
//! A *piece* is the unit in which a project's files are sent and cached. A *tree* lists the pieces of one version of
//! the project. A *slot* is a permit that limits how many transfers run at once.

use crate::App;
use crate::extract::{Id, JsonBody, Params, check_may_act_as};
use crate::layers::LARGE_BYTES;
use crate::problem::{ApiError, ApiResult};
use crate::read::Consistency;
use api::ErrorCode;
use api::tree::{CONTENT_TYPE, MissingPieces, PieceList};
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{FromRequest, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use coordinator_config::access::Caller;
use coordinator_services::piece_cache::peers::{Survey, SurveyAnswer};
use coordinator_services::piece_cache::{CacheError, Outgoing, PieceRequest, Slot};
use futures_util::{Stream, StreamExt};
use pieces::{MAX_PACKED_BYTES, PieceId};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::io::ReaderStream;

/// How long a client may take to send one piece.
const UPLOAD_LIMIT: Duration = Duration::from_secs(120);
/// How much of a piece is handed to a connection at once.
const CHUNK_BYTES: usize = 128 * 1024;

#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub(crate) struct WorkerQuery {
    /// The fencing token of the worker's lease.
    token: u64,
    /// The BLAKE3 hash of the piece, in hexadecimal: the task's tree, or a piece that the tree lists.
    piece: String,
    /// The worker's last copy had the wrong hash, so the node checks its own first.
    #[serde(default)]
    damaged: bool,
}

#[derive(Debug, Deserialize, utoipa::IntoParams)]
pub(crate) struct PeerQuery {
    /// The peer's last copy had the wrong hash, so the node checks its own first.
    #[serde(default)]
    damaged: bool,
}

#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeaseQuery {
    /// The id of the worker.
    worker: String,
    /// The fencing token of the worker's lease.
    token: u64,
}

/// Stores a piece that a client sends.
pub(crate) async fn store(State(app): State<App>, Id(id): Id, request: Request) -> ApiResult<StatusCode> {
    let piece = piece_id(&id, "the id in the path")?;

    let _slot = app.piece_cache.upload_slot().await?;
    app.piece_cache.put(piece, read_piece(request).await?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Tells a client which pieces of a tree it still has to send.
pub(crate) async fn missing(
    State(app): State<App>,
    Id(id): Id,
    request: Request,
) -> ApiResult<Json<MissingPieces>> {
    let tree = piece_id(&id, "the id in the path")?;

    // Only a long list needs a slot. A client also calls this route with a short list, just to learn whether a worker is
    // waiting for pieces. Such a call must not queue behind long lists.
    let is_short = request.body().size_hint().upper().is_some_and(|bytes| bytes <= LARGE_BYTES);
    let _slot = if is_short { None } else { Some(app.piece_cache.list_slot().await?) };

    let JsonBody(list) = JsonBody::<PieceList>::from_request(request, &()).await?;
    let pieces = list.pieces.into_iter().map(|id| piece_id(&id, "`pieces`")).collect::<ApiResult<_>>()?;
    Ok(Json(app.piece_cache.missing(tree, pieces).await?))
}

/// Sends a piece to a worker whose lease allows that.
pub(crate) async fn fetch(
    State(app): State<App>,
    Id(worker_id): Id,
    Params(query): Params<WorkerQuery>,
) -> ApiResult<Response> {
    let request = PieceRequest {
        worker_id: &worker_id,
        token: query.token,
        piece: piece_id(&query.piece, "query: `piece`")?,
        was_damaged: query.damaged,
    };

    // Check the worker's lease against local state first, so that transfers continue during an election. If the lease
    // is unknown, this node may not have applied it yet, so catch up with the leader and try again.
    app.catch_up(Consistency::Local, None).await?;
    let mut found = app.piece_cache.get(&request).await;
    if matches!(found, Err(CacheError::NoLease { .. })) {
        app.catch_up(Consistency::Linearizable, None).await?;
        found = app.piece_cache.get(&request).await;
    }
    Ok(send(found?))
}

/// Stores a piece that a peer sends.
pub(crate) async fn store_copy(
    State(app): State<App>,
    Id(id): Id,
    request: Request,
) -> ApiResult<StatusCode> {
    let piece = piece_id(&id, "the id in the path")?;
    app.piece_cache.put_copy(piece, read_piece(request).await?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Sends a piece to a peer.
pub(crate) async fn fetch_copy(
    State(app): State<App>,
    Id(id): Id,
    Params(query): Params<PeerQuery>,
) -> ApiResult<Response> {
    let piece = piece_id(&id, "the id in the path")?;
    Ok(send(app.piece_cache.get_for_peer(piece, query.damaged).await?))
}

/// Answers a peer's question about the pieces in this node's cache.
pub(crate) async fn survey(
    State(app): State<App>,
    JsonBody(survey): JsonBody<Survey>,
) -> ApiResult<Json<SurveyAnswer>> {
    Ok(Json(app.piece_cache.answer_survey(Arc::new(survey)).await?))
}

/// Stores a piece of returned files for a worker that holds a task.
pub(crate) async fn store_returned(
    State(app): State<App>,
    Id(id): Id,
    Extension(caller): Extension<Caller>,
    Params(lease): Params<LeaseQuery>,
    request: Request,
) -> ApiResult<StatusCode> {
    check_may_act_as(&caller, &lease.worker)?;
    let piece = piece_id(&id, "the id in the path")?;

    // As in `fetch`, the leader is asked only if this node does not know the lease.
    app.catch_up(Consistency::Local, None).await?;
    if app.piece_cache.check_lease(&lease.worker, lease.token).is_err() {
        app.catch_up(Consistency::Linearizable, None).await?;
        app.piece_cache.check_lease(&lease.worker, lease.token)?;
    }

    let _slot = app.piece_cache.returned_upload_slot().await?;
    app.piece_cache.put_returned(piece, read_piece(request).await?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Sends a piece of returned files to a client.
pub(crate) async fn fetch_returned(State(app): State<App>, Id(id): Id) -> ApiResult<Response> {
    let piece = piece_id(&id, "the id in the path")?;
    Ok(send(app.piece_cache.get_returned(piece).await?))
}

/// Stores a piece of returned files that a peer sends.
pub(crate) async fn store_returned_copy(
    State(app): State<App>,
    Id(id): Id,
    request: Request,
) -> ApiResult<StatusCode> {
    let piece = piece_id(&id, "the id in the path")?;
    app.piece_cache.store_returned(piece, read_piece(request).await?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Sends a piece of returned files to a peer.
pub(crate) async fn fetch_returned_copy(State(app): State<App>, Id(id): Id) -> ApiResult<Response> {
    let piece = piece_id(&id, "the id in the path")?;
    Ok(send(app.piece_cache.get_returned_for_peer(piece).await?))
}

/// Parses the id of a piece. `place` tells an error message where the id came from.
fn piece_id(text: &str, place: &str) -> ApiResult<PieceId> {
    text.parse().map_err(|error| ApiError::new(ErrorCode::Validation, format!("{place}: {error}")))
}

async fn read_piece(request: Request) -> ApiResult<Bytes> {
    let (head, body) = request.into_parts();
    Ok(listener::body::read(&head.headers, body, MAX_PACKED_BYTES, UPLOAD_LIMIT).await?)
}

fn send(piece: Outgoing) -> Response {
    match piece {
        Outgoing::Stored { file, bytes, slot } => {
            let chunks = ReaderStream::with_capacity(tokio::fs::File::from_std(file), CHUNK_BYTES);
            stream(chunks, bytes, slot)
        }
        Outgoing::Relayed { packed, slot } => {
            let bytes = packed.len() as u64;
            // The piece is in memory, but is still sent in chunks. That keeps the slot taken until the connection has
            // accepted nearly all of the piece.
            let chunks = ReaderStream::with_capacity(std::io::Cursor::new(packed), CHUNK_BYTES);
            stream(chunks, bytes, Some(slot))
        }
    }
}

/// Streams a piece of `bytes` bytes, and holds `slot` until the transfer ends.
fn stream(
    chunks: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    bytes: u64,
    slot: Option<Slot>,
) -> Response {
    let holding_slot = chunks.inspect(move |_| {
        let _held_until_the_body_is_dropped = &slot;
    });
    let headers =
        [(header::CONTENT_TYPE, CONTENT_TYPE.to_owned()), (header::CONTENT_LENGTH, bytes.to_string())];
    (headers, Body::from_stream(holding_slot)).into_response()
}

impl From<CacheError> for ApiError {
    fn from(error: CacheError) -> ApiError {
        let code = match error {
            CacheError::BadPiece(_) => ErrorCode::Validation,
            CacheError::TurnedOff
            | CacheError::CacheFull { .. }
            | CacheError::ShareFull { .. }
            | CacheError::DiskLow { .. }
            | CacheError::CannotWrite { .. } => ErrorCode::DiskFull,
            CacheError::Busy => ErrorCode::Overloaded,
            CacheError::NoLease { .. } => ErrorCode::StaleToken,
            CacheError::NotInTree(_) => ErrorCode::Forbidden,
            CacheError::Missing(_) | CacheError::NotReturned(_) => ErrorCode::UnknownPiece,
            CacheError::Aborted(_) => ErrorCode::Unavailable,
        };
        ApiError::new(code, error.to_string())
    }
}
