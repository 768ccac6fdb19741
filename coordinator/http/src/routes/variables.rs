//! Variables that a run passes by name: its client offers the values, and its workers fetch them.

use crate::App;
use crate::extract::{Id, JsonBody};
use crate::problem::{ApiError, ApiResult};
use crate::read::Consistency;
use api::ErrorCode;
use api::variables::Variables;
use axum::Json;
use axum::extract::State;
use coordinator_services::run_variables::VariablesError;
use serde::{Deserialize, Serialize};

/// Answer to an offer of variables.
#[derive(Debug, Serialize, utoipa::ToSchema)]
pub(crate) struct VariablesKept {
    /// How many variables the leader keeps for the run.
    kept: usize,
}

/// A worker's request for the variables of a task.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct VariablesRequest {
    /// The fencing token of the worker's lease.
    token: u64,
}

pub(crate) async fn offer(
    State(app): State<App>,
    Id(run_id): Id,
    JsonBody(variables): JsonBody<Variables>,
) -> ApiResult<Json<VariablesKept>> {
    if let Some(why) = variables.excess() {
        return Err(ApiError::new(ErrorCode::Validation, why));
    }

    let kept = variables.values.len();
    app.run_variables.offer(run_id, variables)?;
    Ok(Json(VariablesKept { kept }))
}

/// This is a POST, so that no proxy caches the answer.
pub(crate) async fn fetch(
    State(app): State<App>,
    Id(worker_id): Id,
    JsonBody(request): JsonBody<VariablesRequest>,
) -> ApiResult<Json<Variables>> {
    // A new leader may not have applied the lease yet.
    app.catch_up(Consistency::Linearizable, None).await?;
    Ok(Json(app.run_variables.of_lease(&worker_id, request.token)?))
}

impl From<VariablesError> for ApiError {
    fn from(error: VariablesError) -> ApiError {
        let code = match error {
            VariablesError::TooManyRuns => ErrorCode::Overloaded,
            VariablesError::NoLease { .. } => ErrorCode::StaleToken,
        };
        ApiError::new(code, error.to_string())
    }
}
