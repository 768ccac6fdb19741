//! Serves this node's history of finished tasks to a peer whose own history is incomplete.

use crate::App;
use crate::extract::{Id, Params};
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::response::IntoResponse;
use coordinator_services::history::{HistoryError, KeyRange};
use coordinator_store::StoreError;
use serde::Deserialize;
use tokio_util::io::ReaderStream;

impl From<HistoryError> for ApiError {
    fn from(error: HistoryError) -> ApiError {
        let code = match &error {
            HistoryError::Refused(_) | HistoryError::Store(StoreError::NotImported { .. }) => {
                ErrorCode::InvalidState
            }
            HistoryError::Store(cause) if cause.is_damage() => ErrorCode::InvalidState,
            _ => ErrorCode::Unavailable,
        };
        ApiError::new(code, error.to_string())
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SliceQuery {
    #[serde(default)]
    after: u64,
}

/// Streams a file with the next rows of `table`, from the position `after`.
pub(crate) async fn slice(
    State(app): State<App>,
    Id(table): Id,
    Params(query): Params<SliceQuery>,
) -> ApiResult<impl IntoResponse> {
    let (headers, file) = app.history.slice(table, query.after).await?;
    Ok((headers, Body::from_stream(ReaderStream::with_capacity(tokio::fs::File::from_std(file), 256 << 10))))
}

pub(crate) async fn summary(State(app): State<App>) -> ApiResult<impl IntoResponse> {
    Ok(Json(app.history.summary().await?))
}

/// Returns hashes of the history in a range of keys, which the peer compares with its own.
pub(crate) async fn digests(
    State(app): State<App>,
    Params(keys): Params<KeyRange>,
) -> ApiResult<impl IntoResponse> {
    Ok(Json(app.history.digests(keys).await?))
}

/// Returns the rows of `table` in a range of keys.
pub(crate) async fn rows(
    State(app): State<App>,
    Id(table): Id,
    Params(keys): Params<KeyRange>,
) -> ApiResult<impl IntoResponse> {
    Ok(app.history.rows(table, keys).await?)
}
