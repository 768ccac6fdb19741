//! Shows and finalizes an upgrade. The rules are in [`coordinator_core::upgrade`].

use crate::App;
use crate::extract::OptionalJson;
use crate::problem::{self, ApiError, ApiResult};
use crate::routes::tasks::Nothing;
use api::ErrorCode;
use api::upgrade::Upgrade;
use axum::extract::State;
use axum::{Extension, Json};
use coordinator_config::access::Caller;
use coordinator_core::command::Command;
use coordinator_core::machine::version::MACHINE_VERSION;
use coordinator_core::upgrade::may_finalize;

pub(crate) async fn show(State(app): State<App>) -> ApiResult<Json<Upgrade>> {
    catch_up(&app).await?;
    current(&app)
}

pub(crate) async fn finalize(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    OptionalJson(_): OptionalJson<Nothing>,
) -> ApiResult<Json<Upgrade>> {
    catch_up(&app).await?;
    let from = app.node.machine().version();
    if from >= MACHINE_VERSION {
        return current(&app);
    }

    let members = app.node.standings_as_leader();
    let members = members.map_err(|error| problem::proposal_error(&error, app.leader_address()))?;
    may_finalize(&app.node.machine(), &members).map_err(|why| {
        ApiError::new(ErrorCode::InvalidState, format!("the upgrade was not finalized: {why}"))
    })?;

    app.propose(Command::RaiseVersion { to: MACHINE_VERSION }).await?;
    tracing::info!(by = %caller.subject, from, to = MACHINE_VERSION, "the upgrade was finalized");
    current(&app)
}

/// A new leader may not have heard from the members yet, or applied the last change of the version.
async fn catch_up(app: &App) -> ApiResult<()> {
    app.node.await_first_answers().await;
    app.node.read_barrier().await.map_err(|error| problem::read_error(&error, app.leader_address()))?;
    Ok(())
}

fn current(app: &App) -> ApiResult<Json<Upgrade>> {
    let starting = || ApiError::new(ErrorCode::Unavailable, "this node is still reading its data; try again");
    app.node.upgrade().map(Json).ok_or_else(starting)
}
