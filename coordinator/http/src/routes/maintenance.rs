//! Maintenance mode: no new tasks are accepted or assigned; running ones finish.

use crate::App;
use crate::extract::{OptionalJson, Params};
use crate::problem::{self, ApiError, ApiResult};
use crate::read::Freshness;
use api::ErrorCode;
use api::cluster::{Maintenance, SwitchMaintenance};
use api::name;
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use coordinator_core::command::Command;
use coordinator_core::machine::version::SKIPS_NUMBERS_SINCE;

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
    allow_skipping_numbers(&app).await?;
    propose_switch(&app, Command::Maintenance { enabled: false, by }).await
}

/// Raises the machine version of a cluster that was restored from a backup. The cluster can then skip run numbers, so
/// that it repeats none that the lost cluster gave out after the backup.
///
/// A member that is known to run an earlier version prevents this step. A silent member does not, because a host is
/// often missing after a restore. If that member returns with an earlier version, it stops and asks for the upgrade.
async fn allow_skipping_numbers(app: &App) -> ApiResult<()> {
    // A restored cluster is "held back" until an operator ends its maintenance.
    let is_due = {
        let machine = app.node.machine();
        machine.is_held_back() && machine.version() < SKIPS_NUMBERS_SINCE
    };
    if !is_due {
        return Ok(());
    }

    // A new leader may not have heard from the members yet.
    app.node.await_first_answers().await;
    app.node.read_barrier().await.map_err(|error| problem::read_error(&error, app.leader_address()))?;
    if app.node.has_member_before(SKIPS_NUMBERS_SINCE) {
        program::passing!(
            warn,
            "a member runs an earlier release, so run numbers continue from the backup and may repeat"
        );
        return Ok(());
    }
    app.propose(Command::RaiseVersion { to: SKIPS_NUMBERS_SINCE }).await.map(drop)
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
