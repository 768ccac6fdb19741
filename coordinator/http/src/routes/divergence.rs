//! Comparisons of this node's records with a peer's.

use crate::App;
use crate::extract::{JsonBody, Params};
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use api::divergence::DivergenceReport;
use axum::Json;
use axum::extract::State;
use coordinator_services::divergence::sample::{self, Sample, SampleRequest};
use std::sync::Arc;

#[derive(Debug, Default, serde::Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub(crate) struct DivergenceQuery {
    /// Starts a new comparison in the background, unless one ended in the last 30 s.
    compare: Option<bool>,
}

/// Returns the last saved comparison, and starts a new one if the query asks for that.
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

/// Returns the records that a peer wants to compare with its own.
pub(crate) async fn sample(
    State(app): State<App>,
    JsonBody(request): JsonBody<SampleRequest>,
) -> ApiResult<Json<Sample>> {
    let sample = sample::collect(&app.node, request).await;
    let mut sample = sample.map_err(|why| ApiError::new(ErrorCode::Unavailable, why))?;
    // A finished task may have been evicted from memory, so a task counts as absent only if the database lacks it too.
    if app.node.machine().tasks_evicted() > 0 {
        for id in std::mem::take(&mut sample.absent) {
            let wanted = id.clone();
            if app.ask_store_at(0, move |store| store.task(&wanted)).await?.is_none() {
                sample.absent.push(id);
            }
        }
    }
    Ok(Json(sample))
}
