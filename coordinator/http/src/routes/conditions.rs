//! Daemons and workers send their conditions here, and drills their announcements. Observers find
//! them in this node's report.

use crate::App;
use crate::extract::{Id, JsonBody};
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use api::condition::{Program, Statement};
use api::drill::Drill;
use axum::Json;
use axum::extract::State;
use std::time::Instant;

pub(crate) async fn receive_from_host(
    State(app): State<App>,
    JsonBody(statement): JsonBody<Statement>,
) -> ApiResult<Json<Statement>> {
    if !matches!(statement.program, Program::Daemon | Program::Node) {
        return Err(ApiError::new(ErrorCode::Validation, "`program` must be daemon or node"));
    }
    Ok(receive(&app, statement))
}

pub(crate) async fn receive_from_worker(
    State(app): State<App>,
    Id(worker_id): Id,
    JsonBody(statement): JsonBody<Statement>,
) -> ApiResult<Json<Statement>> {
    if statement.program != Program::Worker || statement.name != worker_id {
        return Err(ApiError::new(
            ErrorCode::Validation,
            "`program` must be worker, and `name` the id in the path",
        ));
    }
    Ok(receive(&app, statement))
}

/// Keeps the announcement of a drill, which is a fault that an operator causes on purpose.
pub(crate) async fn receive_drill(
    State(app): State<App>,
    JsonBody(mut drill): JsonBody<Drill>,
) -> Json<Drill> {
    drill.bound();
    app.drill.receive(drill.clone());
    app.crash_log.expect_drill(&app.drill).await;
    Json(drill)
}

/// Cuts the statement down to its size limits, keeps it for this node's report, and answers with what was kept.
fn receive(app: &App, mut statement: Statement) -> Json<Statement> {
    statement.bound();
    app.statements.receive(statement.clone(), Instant::now());
    Json(statement)
}
