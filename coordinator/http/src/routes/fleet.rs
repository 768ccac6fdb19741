//! The routes by which a run's client learns what has changed among its tasks and the workers.

use super::runs::{require_number_in_memory, unknown_run};
use super::tasks::invalid;
use crate::extract::{Id, JsonBody, Params};
use crate::problem::ApiResult;
use crate::read::Consistency;
use crate::{App, validate};
use api::fleet::{FleetChanges, RunCheckIn, RunProgress, RunnerExit};
use axum::Json;
use axum::extract::State;
use serde_json::{Value, json};
use std::time::Duration;

/// The longest wait for a run's counts to change.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// The shortest time between two looks at the counts. A busy cluster applies entries far more often.
const LOOK_SPACING: Duration = Duration::from_millis(5);

pub(crate) async fn check_in(
    State(app): State<App>,
    Id(run_id): Id,
    JsonBody(request): JsonBody<RunCheckIn>,
) -> ApiResult<Json<FleetChanges>> {
    app.catch_up(Consistency::Linearizable, None).await?;
    Ok(Json(app.dispatch.check_in(&run_id, &request)))
}

pub(crate) async fn leave_exit(
    State(app): State<App>,
    Id(worker_id): Id,
    JsonBody(mut exit): JsonBody<RunnerExit>,
) -> ApiResult<Json<Value>> {
    validate::named("worker_id", &worker_id).map_err(invalid)?;
    validate::attempt_end(Some(exit.result.get()), None, None).map_err(invalid)?;
    app.catch_up(Consistency::Linearizable, None).await?;

    exit.worker_id = worker_id;
    app.dispatch.keep_exit(exit);
    Ok(Json(json!({})))
}

/// Query of a run's progress.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct ProgressQuery {
    /// The last answer's `cursor`.
    since: Option<u64>,
    /// With `running`: wait up to a second while the run has this many waiting tasks.
    waiting: Option<u32>,
    /// With `waiting`: wait only while the run has this many running tasks.
    running: Option<u32>,
}

pub(crate) async fn progress(
    State(app): State<App>,
    Id(run_ref): Id,
    Params(query): Params<ProgressQuery>,
) -> ApiResult<Json<RunProgress>> {
    let run = require_number_in_memory(&app, &run_ref).await?;
    let is_unchanged = || {
        let Some(now) = app.node.machine().progress_of(run, None) else { return false };
        query.waiting == Some(now.tasks.waiting) && query.running == Some(now.tasks.running)
    };

    let mut applied = app.node.watch_applied();
    let change = async {
        while is_unchanged() && applied.changed().await.is_ok() {
            tokio::time::sleep(LOOK_SPACING).await;
        }
    };
    let _ = tokio::time::timeout(LONGEST_WAIT, change).await;

    let progress = app.node.machine().progress_of(run, query.since);
    progress.map(Json).ok_or_else(|| unknown_run(&run_ref))
}
