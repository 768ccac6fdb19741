//! Maintenance mode: no new tasks are accepted or assigned; running ones finish.

use crate::App;
use crate::extract::{OptionalJson, Params};
use crate::problem::{ApiError, ApiResult};
use crate::read::Freshness;
use api::ErrorCode;
use api::cluster::{Maintenance, SwitchMaintenance};
use api::name;
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use coordinator_core::command::Command;

/// Bytes of a name.
const MAX_AUTHOR_BYTES: usize = 128;

pub(crate) async fn enable(
    State(app): State<App>,
    headers: HeaderMap,
    OptionalJson(body): OptionalJson<SwitchMaintenance>,
) -> ApiResult<Json<Maintenance>> {
    set(&app, true, author(&headers, body)?).await
}

pub(crate) async fn disable(
    State(app): State<App>,
    headers: HeaderMap,
    OptionalJson(body): OptionalJson<SwitchMaintenance>,
) -> ApiResult<Json<Maintenance>> {
    set(&app, false, author(&headers, body)?).await
}

/// Who switches: as the request says, else the program that sent it.
fn author(headers: &HeaderMap, body: SwitchMaintenance) -> ApiResult<Option<String>> {
    if let Some(by) = body.by {
        if let Some(why) = name::fault(&by, MAX_AUTHOR_BYTES) {
            let why = format!("`by` {why}");
            return Err(ApiError::new(ErrorCode::Validation, why));
        }
        return Ok(Some(by));
    }
    let program = headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok());
    Ok(program.map(|name| name.chars().take(MAX_AUTHOR_BYTES).collect()))
}

async fn set(app: &App, enabled: bool, by: Option<String>) -> ApiResult<Json<Maintenance>> {
    app.propose(Command::Maintenance { enabled, by }).await?;
    Ok(Json(app.node.machine().maintenance()))
}

pub(crate) async fn show(
    State(app): State<App>,
    Params(query): Params<Freshness>,
) -> ApiResult<Json<Maintenance>> {
    app.catch_up(query.consistency, query.min_index).await?;
    Ok(Json(app.node.machine().maintenance()))
}
