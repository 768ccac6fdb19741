//! Routes that report problems with tasks and workers (a flood of submissions, a backlog, bad workers), and that let
//! operators hold a worker, which takes it out of service, or release it again.
//!
//! A *bad* worker fails at tasks that other workers complete. The cluster can hold such a worker by itself, unless an
//! operator turns these *automatic holds* off.

use crate::App;
use crate::extract::{Id, JsonBody, OptionalJson};
use crate::problem::{self, ApiError, ApiResult};
use api::ErrorCode;
use api::name::one_line;
use api::outcome::WorkerOutcomes;
use api::work::{AutomaticHold, HoldWorker, Work};
use axum::extract::State;
use axum::{Extension, Json};
use coordinator_config::access::Caller;
use coordinator_core::command::{Command, HoldChange};
use coordinator_services::dispatch::HoldsUnavailable;

/// The current problems with tasks and workers.
fn current_work(app: &App) -> Work {
    let mut work = app.dispatch.work();
    work.flood = app.admission.flood();

    // Add where the waiting tasks come from, which only the state machine knows.
    if let Some(flood) = &mut work.flood {
        flood.largest_group = app.node.machine().largest_waiting_group();
    }
    if let Some(backlog) = &mut work.backlog {
        backlog.owner = app.node.machine().owner_of_backlog();
    }
    work
}

/// The current problems with tasks and workers, shortened to fit into the node's report.
pub(super) fn summary(app: &App) -> Work {
    let mut work = current_work(app);
    work.bound();
    work
}

pub(crate) async fn show(State(app): State<App>) -> Json<Work> {
    Json(current_work(&app))
}

pub(crate) async fn outcomes(State(app): State<App>) -> Json<WorkerOutcomes> {
    Json(app.dispatch.worker_outcomes())
}

pub(crate) async fn pools(State(app): State<App>) -> Json<api::pool::Pools> {
    Json(app.dispatch.pools())
}

pub(crate) async fn hold(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    Id(worker_id): Id,
    OptionalJson(body): OptionalJson<HoldWorker>,
) -> ApiResult<Json<Work>> {
    // A worker that is already held may be held again.
    require_known_worker(&app, &worker_id).await?;

    let why = format!("held {}", who_and_why(&app, caller, body));
    propose_change(&app, HoldChange::Hold { worker_id, why }).await
}

pub(crate) async fn release(
    State(app): State<App>,
    Extension(caller): Extension<Caller>,
    Id(worker_id): Id,
    OptionalJson(body): OptionalJson<HoldWorker>,
) -> ApiResult<Json<Work>> {
    let is_bad = app.dispatch.work().bad_workers.iter().any(|bad| bad.worker_id == worker_id);
    let worker = require_known_worker(&app, &worker_id).await?;
    // There is nothing to release unless the worker is held or counts as bad.
    if !worker.is_held && !is_bad {
        return Ok(Json(current_work(&app)));
    }

    let why = who_and_why(&app, caller, body);
    propose_change(&app, HoldChange::Release { worker_id, why }).await
}

/// Turns automatic holds on or off.
pub(crate) async fn switch(
    State(app): State<App>,
    JsonBody(AutomaticHold { enabled }): JsonBody<AutomaticHold>,
) -> ApiResult<Json<Work>> {
    propose_change(&app, HoldChange::Automatic { enabled }).await
}

/// A worker that is registered, held, or both.
struct KnownWorker {
    is_held: bool,
}

/// Looks up a worker, and fails if it is unknown. That keeps a mistyped id from reaching [`propose_change`], which may
/// raise the version of the state machine.
async fn require_known_worker(app: &App, worker_id: &str) -> ApiResult<KnownWorker> {
    app.node.read_barrier().await.map_err(|error| problem::read_error(&error, app.leader_address()))?;
    let machine = app.node.machine();
    if machine.worker(worker_id).is_none() && !machine.is_held(worker_id) {
        let why = format!("worker `{worker_id}` is not registered; `holdfast workers` lists the workers");
        return Err(ApiError::new(ErrorCode::UnknownWorker, why));
    }
    Ok(KnownWorker { is_held: machine.is_held(worker_id) })
}

/// Who asked for the change and why: "by ann: new disk".
fn who_and_why(app: &App, caller: Caller, body: HoldWorker) -> String {
    // If access tokens are required, the token names the caller. Otherwise the body's claim is taken on trust.
    let name = if app.access.tokens().is_some() { Some(caller.subject) } else { body.by };
    let who = non_empty_line(name, 80).unwrap_or_else(|| "an operator".to_owned());

    match non_empty_line(body.why, 200) {
        Some(why) => format!("by {who}: {why}"),
        None => format!("by {who}"),
    }
}

/// Shortens `text` to one line of `max_chars`. Returns `None` if it is missing or nothing is left of it.
fn non_empty_line(text: Option<String>, max_chars: usize) -> Option<String> {
    let line = one_line(&text?, max_chars);
    if line.is_empty() { None } else { Some(line) }
}

/// Proposes the change, and returns the resulting state.
///
/// Older versions of the state machine have no holds. So this first raises the cluster's version if necessary, which
/// fails while some member does not support holds.
async fn propose_change(app: &App, change: HoldChange) -> ApiResult<Json<Work>> {
    app.dispatch.enable_holds().await.map_err(|error| match error {
        HoldsUnavailable::Node(error) => problem::proposal_error(&error, app.leader_address()),
        HoldsUnavailable::Members(_) => ApiError::new(ErrorCode::InvalidState, error.to_string()),
    })?;
    app.propose(Command::ChangeHolds { change }).await?;
    Ok(Json(current_work(app)))
}
