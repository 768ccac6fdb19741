//! The layer around the routes that move pieces of projects, for clients and peers alike.
//!
//! These requests run on threads of their own, including the access check, which hashes a peer's whole body. They
//! are neither timed, traced nor logged: a slow upload says nothing about this node, and workers poll for pieces that
//! have not arrived yet. The cache has its own metrics.

use super::{access, guard};
use crate::App;
use crate::problem::ApiError;
use api::ErrorCode;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio_util::task::AbortOnDropHandle;

/// Runs the guard here, and then the access check and the handler on the threads for pieces.
pub async fn on_own_threads(State(app): State<App>, request: Request, next: Next) -> Response {
    if let Err(refusal) = guard::check(&app, &request) {
        return refusal.into_response();
    }

    let threads = app.piece_threads.clone();
    let work = threads.spawn(async move {
        access::check_then_serve(&app.access, request, |request| next.run(request)).await
    });

    // Abort the work if the connection closes, as happens to a request that is not spawned.
    AbortOnDropHandle::new(work).await.unwrap_or_else(|error| {
        ApiError::new(ErrorCode::Unavailable, format!("the request was aborted: {error}")).into_response()
    })
}
