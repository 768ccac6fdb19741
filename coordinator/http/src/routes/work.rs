//! Routes that report problems with tasks and workers (a flood of submissions, a backlog, bad workers), and that let
//! operators hold a worker, which takes it out of service, or release it again.

use crate::App;
use crate::extract::{Id, JsonBody, OptionalJson};
use crate::problem::{self, ApiError, ApiResult};
use api::ErrorCode;
use api::name::one_line;
use api::work::{AutomaticHold, Backlog, Flood, HoldWorker, Work};
use axum::extract::State;
use axum::{Extension, Json};
use coordinator_config::access::Caller;
use coordinator_core::command::{Command, HoldChange};
use coordinator_services::dispatch::HoldsUnavailable;

/// The current problems with tasks and workers, with details from the state machine.
fn work(app: &App) -> Work {
    let with_group = |flood| Flood { largest_group: app.node.machine().largest_waiting_group(), ..flood };
    let with_owner = |backlog| Backlog { owner: app.node.machine().owner_of_backlog(), ..backlog };
    let work = app.dispatch.work();
    Work { flood: app.admission.flood().map(with_group), backlog: work.backlog.map(with_owner), ..work }
}

/// The same as `work`, but shortened to fit into the node's report.
pub(super) fn summary(app: &App) -> Work {
    let mut work = work(app);
    work.bound();
    work
}

pub(crate) async fn show(State(app): State<App>) -> Json<Work> {
    Json(work(&app))
}

pub(crate) async fn hold(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    Id(worker_id): Id,
    OptionalJson(body): OptionalJson<HoldWorker>,
) -> ApiResult<Json<Work>> {
    // This call only refuses an unknown worker. A worker that is already held may be held again.
    is_held(&app, &worker_id).await?;
    propose_change(&app, HoldChange::Hold { worker_id, why: format!("held {}", reason(&app, caller, body)) })
        .await
}

pub(crate) async fn release(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    Id(worker_id): Id,
    OptionalJson(body): OptionalJson<HoldWorker>,
) -> ApiResult<Json<Work>> {
    // There is nothing to release unless the worker is held or listed as bad.
    let is_listed_as_bad = app.dispatch.work().bad_workers.iter().any(|bad| bad.worker_id == worker_id);
    if !is_held(&app, &worker_id).await? && !is_listed_as_bad {
        return Ok(Json(work(&app)));
    }
    propose_change(&app, HoldChange::Release { worker_id, why: reason(&app, caller, body) }).await
}

/// Turns automatic holds on or off.
pub(crate) async fn switch(
    State(app): State<App>,
    JsonBody(AutomaticHold { enabled }): JsonBody<AutomaticHold>,
) -> ApiResult<Json<Work>> {
    propose_change(&app, HoldChange::Automatic { enabled }).await
}

/// Whether the worker is held. Fails for an unknown worker, so that a mistyped id never reaches `propose_change`,
/// which may raise the cluster's machine version.
async fn is_held(app: &App, worker_id: &str) -> ApiResult<bool> {
    app.node.read_barrier().await.map_err(|error| problem::read_error(&error, app.leader_address()))?;
    let machine = app.node.machine();
    if machine.worker(worker_id).is_none() && !machine.is_held(worker_id) {
        let why = format!("worker `{worker_id}` is not registered; `holdfast workers` lists the workers");
        return Err(ApiError::new(ErrorCode::UnknownWorker, why));
    }
    Ok(machine.is_held(worker_id))
}

/// Who asked for the change and why: "by ann: new disk".
fn reason(app: &App, caller: Caller, body: HoldWorker) -> String {
    let line =
        |text: Option<String>, chars| text.map(|text| one_line(&text, chars)).filter(|it| !it.is_empty());
    // If access tokens are required, the token names the caller. Otherwise the body's claim is taken on trust.
    let who = if app.access.tokens().is_some() { Some(caller.subject) } else { body.by };
    let by = line(who, 80);
    let why = line(body.why, 200).map(|why| format!(": {why}")).unwrap_or_default();
    format!("by {}{why}", by.as_deref().unwrap_or("an operator"))
}

/// Makes sure that the cluster supports holds, proposes the change, and returns the resulting state.
async fn propose_change(app: &App, change: HoldChange) -> ApiResult<Json<Work>> {
    app.dispatch.enable_holds().await.map_err(|error| match error {
        HoldsUnavailable::Node(error) => problem::proposal_error(&error, app.leader_address()),
        HoldsUnavailable::Members(_) => ApiError::new(ErrorCode::InvalidState, error.to_string()),
    })?;
    app.propose(Command::ChangeHolds { change }).await?;
    Ok(Json(work(app)))
}
