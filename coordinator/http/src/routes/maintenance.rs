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
use coordinator_core::upgrade::SKIPPING_RUN_NUMBERS;

/// The longest name of an author, in bytes.
const MAX_AUTHOR_BYTES: usize = 128;

pub(crate) async fn enable(
    State(app): State<App>,
    headers: HeaderMap,
    OptionalJson(body): OptionalJson<SwitchMaintenance>,
) -> ApiResult<Json<Maintenance>> {
    let by = author(&headers, body)?;
    propose_switch(&app, Command::Maintenance { enabled: true, by }).await
}

pub(crate) async fn disable(
    State(app): State<App>,
    headers: HeaderMap,
    OptionalJson(body): OptionalJson<SwitchMaintenance>,
) -> ApiResult<Json<Maintenance>> {
    let by = author(&headers, body)?;
    warn_if_run_numbers_may_repeat(&app);
    propose_switch(&app, Command::Maintenance { enabled: false, by }).await
}

/// A restored cluster skips run numbers when its maintenance ends, but only if it has that feature by then.
fn warn_if_run_numbers_may_repeat(app: &App) {
    let machine = app.node.machine();
    let is_restored = machine.is_held_back();
    let skipping = SKIPPING_RUN_NUMBERS.check(machine.version());
    drop(machine);

    if is_restored && skipping.is_err() {
        program::passing!(
            warn,
            "the upgrade is not finalized, so run numbers that continue from a backup may repeat"
        );
    }
}

/// Who switches maintenance: the request's `by`, or else its `User-Agent`.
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

/// Proposes `switch`, and returns the maintenance state that results.
async fn propose_switch(app: &App, switch: Command) -> ApiResult<Json<Maintenance>> {
    app.propose(switch).await?;
    Ok(Json(app.node.machine().maintenance()))
}

pub(crate) async fn show(
    State(app): State<App>,
    Params(query): Params<Freshness>,
) -> ApiResult<Json<Maintenance>> {
    app.catch_up(query.consistency, query.min_index).await?;
    Ok(Json(app.node.machine().maintenance()))
}
