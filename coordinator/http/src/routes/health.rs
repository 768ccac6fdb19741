//! The health routes, which answer from what this node knows and ask no peer.

use crate::App;
use crate::extract::Params;
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use api::cluster::{Health, HealthStatus, Operations, PartHealth, Resources, StateChecksum};
use api::service::Reason;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use coordinator_services::health;
use serde::Deserialize;

pub(crate) async fn overall(State(app): State<App>) -> Response {
    health_response(health::overall(&app.health.vitals()))
}

/// The liveness probe, which fails if one of the node's threads is stuck.
///
/// A supervisor kills a node that fails this probe. If that would do harm, the node is *spared*: it passes the probe
/// although it is stuck.
pub(crate) async fn live(State(app): State<App>) -> Response {
    let liveness = health::live(&app.health.vitals());
    if liveness.status == HealthStatus::Failing
        && let Some(why) = app.why_spared()
    {
        return health_response(health::pass_liveness_despite_stall(liveness, &why));
    }
    health_response(liveness)
}

impl App {
    /// Why no supervisor may kill this node now, or `None` if one may. Anybody can read the reason, so it has no names
    /// or paths.
    pub fn why_spared(&self) -> Option<String> {
        let in_maintenance =
            self.node.refuses().is_some_and(|obstacle| obstacle.reason == Reason::Maintenance);

        // The other voters would have no quorum without this node.
        if let Some(why) = health::restart::why_cluster_needs_node(&self.node.member_standings()) {
            return Some(why);
        }

        // The warning itself is not passed on, because it names the node and may name files.
        if self.start_watch.warning().is_some() {
            return Some("it would not start again".into());
        }

        // An operator has paused repairs, or has taken over the repair of this node.
        let holds = self.daemons.holds();
        if let Some(why) = health::restart::blocking_hold(&holds, self.node.node_id(), jiff::Timestamp::now())
        {
            return Some(why);
        }

        in_maintenance.then(|| "the cluster is in maintenance".into())
    }
}

pub(crate) async fn ready(State(app): State<App>) -> Response {
    health_response(health::ready(&app.health.vitals()))
}

/// The response for a health result: 503 with `Retry-After` if it is failing, and 200 otherwise.
pub(crate) fn health_response(health: Health) -> Response {
    let failing = health.status == HealthStatus::Failing;
    let status = if failing { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    let mut response = (status, Json(health)).into_response();
    if failing {
        let seconds = listener::answer::RETRY_AFTER_SECONDS.into();
        response.headers_mut().insert(axum::http::header::RETRY_AFTER, seconds);
    }
    response
}

pub(crate) async fn db(State(app): State<App>) -> Json<PartHealth> {
    Json(app.health.database())
}

pub(crate) async fn log(State(app): State<App>) -> Json<PartHealth> {
    Json(app.health.log(&app.health.vitals()))
}

/// Query of `state_checksum`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct ChecksumQuery {
    index: Option<u64>,
}

/// Returns the current checksums, or those of the checkpoint at `index`.
pub(crate) async fn state_checksum(
    State(app): State<App>,
    Params(query): Params<ChecksumQuery>,
) -> ApiResult<Json<StateChecksum>> {
    let mut checksums = app.health.state_checksum();
    let index = query.index.unwrap_or(checksums.applied_index);
    if index == checksums.applied_index {
        return Ok(Json(checksums));
    }

    let Some(checkpoint) = checksums.checkpoints.iter().find(|c| c.index == index).cloned() else {
        let known: Vec<String> = checksums.checkpoints.iter().map(|c| c.index.to_string()).collect();
        let why = format!(
            "no checksum is known for index {index}; this node has {} and the checkpoints {}",
            checksums.applied_index,
            known.join(", ")
        );
        return Err(ApiError::new(ErrorCode::Validation, why));
    };
    checksums.applied_index = checkpoint.index;
    checksums.checksum = checkpoint.checksum;
    checksums.log_chain = checkpoint.log_chain;
    Ok(Json(checksums))
}

pub(crate) async fn resources(State(app): State<App>) -> Json<Resources> {
    Json(app.sampler.resources())
}

pub(crate) async fn operations(State(app): State<App>) -> Json<Operations> {
    Json(Operations { operations: app.node.operations() })
}
