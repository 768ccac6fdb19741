//! Admin calls that keep a troubled or stray node from hurting clients. Each call returns the node's resulting
//! [`Service`]. A *stray* is a node that has founded a cluster of its own, apart from its home cluster.
//!
//! Two kinds of fence appear here:
//!
//! - The *epoch fence* (`Fencing`, `app.fence`) refuses a call with an outdated epoch of the `recovery` lease. These calls
//!   may omit the epoch, since there may be no leader to grant one. An epoch that they do carry is checked.
//! - The *write fence* (`fence_writes`, `unfence_writes`) stops a stray from accepting writes.

use super::admin::Fencing;
use super::peers::membership_problem;
use super::status::service;
use crate::App;
use crate::extract::{JsonBody, OptionalJson, Params};
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use api::admin::AdminCall;
use api::name::{self, MAX_NODE_ID_BYTES};
use api::service::{Contain, Containment, MAX_CONTAINMENT_MS, MAX_TIMER_FACTOR, Service, StrayCall};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use coordinator_core::fence::Knowledge;
use coordinator_core::members::checks::MAX_MEMBERS;
use coordinator_node::MembershipError;

fn invalid<T>(why: impl Into<String>) -> ApiResult<T> {
    Err(ApiError::new(ErrorCode::Validation, why))
}

/// Sets, renews or ends this node's containment.
pub(crate) async fn contain(
    State(app): State<App>,
    JsonBody(Contain { call, containment }): JsonBody<Contain>,
) -> ApiResult<Json<Service>> {
    let Containment { timer_factor, ttl_ms, .. } = containment;
    if !(1..=MAX_TIMER_FACTOR).contains(&timer_factor) {
        return invalid(format!("`timer_factor` is {timer_factor}; must be 1 to {MAX_TIMER_FACTOR}"));
    }
    if ttl_ms > MAX_CONTAINMENT_MS {
        return invalid(format!("`ttl_ms` is {ttl_ms}; must be at most {MAX_CONTAINMENT_MS}"));
    }
    app.admit(&call).await?;

    log_containment_change(&app, &containment);
    app.node.contain(containment);
    Ok(Json(service(&app)))
}

/// Logs that containment begins, changes or ends. A call that only renews it is not logged.
fn log_containment_change(app: &App, containment: &Containment) {
    let is_ending = containment.ttl_ms == 0;
    match app.node.self_check().containment() {
        Some(_) if is_ending => tracing::info!("this node's containment was ended"),
        None if is_ending => {}
        // Nothing but the time to live differs, so this is a renewal.
        Some(before) if (Containment { ttl_ms: containment.ttl_ms, ..before }) == *containment => {}
        _ => program::passing!(warn, ?containment, "this node is being contained"),
    }
}

/// Raises the write fence, so that this stray accepts no writes, even after a restart.
pub(crate) async fn fence_writes(
    State(app): State<App>,
    Params(fencing): Params<Fencing>,
    JsonBody(call): JsonBody<StrayCall>,
) -> ApiResult<Json<Service>> {
    validate(&call)?;
    check_home_epoch(&app, fencing, &call)?;
    let node = app.node.clone();
    run_to_completion(&app, async move { node.fence_writes(&call).await }).await
}

/// Moves this stray's state into quarantine, and restarts it as a new member of its home cluster.
pub(crate) async fn set_aside(
    State(app): State<App>,
    Params(fencing): Params<Fencing>,
    JsonBody(call): JsonBody<StrayCall>,
) -> ApiResult<(StatusCode, Json<Service>)> {
    validate(&call)?;
    check_home_epoch(&app, fencing, &call)?;
    app.admit_restart().await?;
    let node = app.node.clone();
    Ok((StatusCode::ACCEPTED, run_to_completion(&app, async move { node.set_aside(&call).await }).await?))
}

/// Lifts the write fence. Only an operator may do that.
pub(crate) async fn unfence_writes(
    State(app): State<App>,
    OptionalJson(call): OptionalJson<AdminCall>,
) -> ApiResult<Json<Service>> {
    if !call.by_hand {
        return invalid(format!(
            "only an operator may lift the fence (`by_hand`): {}",
            app.node.repair_command_line("unfence")
        ));
    }
    app.admit(&call).await?;
    let node = app.node.clone();
    run_to_completion(&app, async move { node.unfence_writes().await }).await
}

/// Refuses an epoch older than one that this stray has seen. The epochs are the home cluster's, so the stray's own
/// state machine says nothing about them.
fn check_home_epoch(app: &App, fencing: Fencing, call: &StrayCall) -> ApiResult<()> {
    // If this node is not in the stray cluster that the call names, skip the check. The node refuses such a call later.
    if app.node.cluster_id().as_ref() != Some(&call.cluster_id) {
        return Ok(());
    }
    let home = Knowledge { cluster_id: Some(call.home_cluster_id.clone()), ..Knowledge::default() };
    let is_destructive = false;
    app.fence
        .admit(&fencing.into_call(), &home, is_destructive)
        .map_err(|(code, why)| ApiError::new(code, why))
}

/// Runs `change` to its end, even if the caller hangs up.
async fn run_to_completion(
    app: &App,
    change: impl Future<Output = Result<(), MembershipError>> + Send + 'static,
) -> ApiResult<Json<Service>> {
    let outcome =
        tokio::spawn(change).await.map_err(|e| ApiError::new(ErrorCode::Internal, e.to_string()))?;
    outcome.map_err(|error| membership_problem(&error, None))?;
    Ok(Json(service(app)))
}

/// Refuses a call whose cluster ids or peer addresses are malformed.
fn validate(call: &StrayCall) -> ApiResult<()> {
    for (field, id) in [("cluster_id", &call.cluster_id), ("home_cluster_id", &call.home_cluster_id)] {
        if let Some(why) = name::fault(id, MAX_NODE_ID_BYTES) {
            return invalid(format!("`{field}` {why}"));
        }
    }
    if call.cluster_id == call.home_cluster_id {
        return invalid("`cluster_id` and `home_cluster_id` are the same, so the node is no stray");
    }
    if call.peers.len() > MAX_MEMBERS {
        return invalid(format!("`peers` has more than {MAX_MEMBERS} addresses"));
    }
    match call.peers.iter().find_map(|address| name::fault_of_address(address)) {
        Some(why) => invalid(format!("each of `peers` must be host:port: {why}")),
        None => Ok(()),
    }
}
