//! `GET /api/backup`: a consistent archive, put together and then streamed, while the cluster
//! serves.

use crate::App;
use crate::extract::Params;
use crate::problem::{ApiError, ApiResult};
use crate::read::{Consistency, Freshness};
use api::ErrorCode;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, Response, header};
use coordinator_services::backup::{Stage, last, stream};

/// The most archives on this node's disk at once while they are being sent.
const MAX_BACKUPS: usize = 2;

/// Streams an archive. By default it holds every write that was acknowledged before the request.
pub(crate) async fn backup(
    State(app): State<App>,
    Params(query): Params<Freshness>,
) -> ApiResult<Response<Body>> {
    app.catch_up(query.consistency, query.min_index).await?;
    if app.node.operation_book().count("backup") >= MAX_BACKUPS {
        let why = "this node is already sending other backups; try again later, or ask another node";
        return Err(ApiError::new(ErrorCode::Overloaded, why));
    }
    app.admit_copy()?;
    let operation = app.node.operation_book().begin_cancellable("backup", "building the archive");
    let scratch = app.config.data_dir.join("tmp");
    let (node, store) = (app.node.clone(), std::sync::Arc::clone(&app.store));
    let made = tokio::task::spawn_blocking(move || {
        let stage = Stage::make(
            &node,
            query.consistency == Consistency::Linearizable,
            &store,
            &scratch,
            operation.token(),
        );
        operation.says("sending the archive");
        (stage, operation)
    });
    let failed = |code, why: String| {
        app.telemetry.backup_failed();
        ApiError::new(code, why)
    };
    let (stage, operation) =
        made.await.map_err(|e| failed(ErrorCode::Internal, format!("the backup was aborted: {e}")))?;
    let stage = stage.map_err(|e| failed(ErrorCode::Unavailable, e.to_string()))?;
    let (telemetry, data_dir) = (app.telemetry.clone(), app.config.data_dir.clone());
    let (created_at, cancel) = (stage.manifest().created_at, operation.token().clone());
    let ended = move |whole: bool| {
        drop(operation);
        match whole {
            true => last::record(&data_dir, created_at, &telemetry),
            false => telemetry.backup_failed(),
        }
    };
    let name = format!("holdfast-{}.tar", stage.manifest().index);
    tracing::info!(index = stage.manifest().index, files = stage.manifest().files.len(), "sending a backup");
    let body = Body::from_stream(tokio_stream::wrappers::ReceiverStream::new(stream(stage, cancel, ended)));
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-tar"));
    if let Ok(value) = HeaderValue::from_str(&format!("attachment; filename=\"{name}\"")) {
        headers.insert(header::CONTENT_DISPOSITION, value);
    }
    Ok(response)
}
