//! Finished history for a peer whose database was rebuilt.

use crate::App;
use crate::extract::{Id, Params};
use crate::problem::{ApiError, ApiResult};
use axum::body::Body;
use axum::extract::State;
use axum::response::IntoResponse;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SliceQuery {
    #[serde(default)]
    after: u64,
}

pub(crate) async fn slice(
    State(app): State<App>,
    Id(table): Id,
    Params(query): Params<SliceQuery>,
) -> ApiResult<impl IntoResponse> {
    let slice =
        app.history.export(table, query.after).await.map_err(|(code, why)| ApiError::new(code, why))?;
    Ok((slice.headers, Body::from(slice.bytes)))
}
