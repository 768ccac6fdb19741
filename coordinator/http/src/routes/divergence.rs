//! Comparisons of this node's records with a peer's.

use crate::App;
use crate::extract::{JsonBody, Params};
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use api::divergence::DivergenceReport;
use axum::Json;
use axum::extract::State;
use coordinator_node::Node;
use coordinator_services::divergence::sample::{self, Sample, SampleRequest};
use std::sync::Arc;

#[derive(Debug, Default, serde::Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub(crate) struct DivergenceQuery {
    /// Starts a new comparison in the background, unless one ended in the last 30 s.
    compare: Option<bool>,
}

pub(crate) async fn show(
    State(app): State<App>,
    Params(query): Params<DivergenceQuery>,
) -> Json<DivergenceReport> {
    let last = app.comparisons.saved().await;
    if query.compare == Some(true) {
        Arc::clone(&app.comparisons).spawn();
    }
    Json(DivergenceReport { last })
}

pub(crate) async fn sample(
    State(node): State<Node>,
    JsonBody(request): JsonBody<SampleRequest>,
) -> ApiResult<Json<Sample>> {
    sample::collect(&node, request).await.map(Json).map_err(|why| ApiError::new(ErrorCode::Unavailable, why))
}
