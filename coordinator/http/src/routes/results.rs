//! Finished tasks, from DuckDB: everything this node's history still holds.

use super::tasks::{TaskOrder, page_limit};
use crate::App;
use crate::extract::Params;
use crate::history_read::{WhileMigrating, json, marked};
use crate::problem::{ApiError, ApiResult};
use crate::read::{Consistency, Freshness};
use crate::relay::Relay;
use api::ErrorCode;
use api::task::TaskState;
use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use coordinator_services::history::Scratch;
use coordinator_store::ResultFilter;
use futures_util::StreamExt;
use jiff::Timestamp;
use serde::Deserialize;

/// Query of `results`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct ResultQuery {
    #[serde(rename = "type")]
    kind: Option<String>,
    status: Option<TaskState>,
    #[param(value_type = Option<String>, format = DateTime)]
    #[serde(default, deserialize_with = "time")]
    from: Option<Timestamp>,
    #[param(value_type = Option<String>, format = DateTime)]
    #[serde(default, deserialize_with = "time")]
    to: Option<Timestamp>,
    /// Only tasks whose id begins with this.
    id_prefix: Option<String>,
    limit: Option<usize>,
    after: Option<u64>,
    /// A Parquet file always has them as they were submitted.
    #[serde(default)]
    order: TaskOrder,
    #[serde(default)]
    consistency: Consistency,
    min_index: Option<u64>,
    #[serde(default)]
    format: Format,
}

fn time<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    let time = listener::time::parse(&String::deserialize(deserializer)?);
    time.map(Some).ok_or_else(|| serde::de::Error::custom("expected a time such as 2026-01-31T12:00:00Z"))
}

/// What a list of results is given as.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// A page.
    #[default]
    Json,
    /// All that fit, as one Parquet file.
    Parquet,
}

/// Lists finished tasks, as a page of JSON or as one Parquet file.
pub(crate) async fn list(
    State(app): State<App>,
    relay: Relay,
    Params(query): Params<ResultQuery>,
) -> ApiResult<Response> {
    let limit = page_limit(query.limit)?;
    if let Some(state) = query.status.filter(|state| !state.is_final()) {
        let why = format!(
            "`status` is {state}; results have completed, failed or cancelled. Live tasks: /api/tasks"
        );
        return Err(ApiError::new(ErrorCode::Validation, why));
    }
    let index = app.index_for_store(query.consistency, query.min_index).await?;
    let filter = ResultFilter {
        id_prefix: query.id_prefix,
        kind: query.kind,
        status: query.status,
        from: query.from,
        to: query.to,
        limit,
        after: query.after,
        newest_first: query.order == TaskOrder::Newest,
    };

    match query.format {
        Format::Json => {
            let stored = app.ask_store_at(index, move |store| store.results(&filter));
            app.read_history(&relay, WhileMigrating::Refuse, stored, json).await
        }
        Format::Parquet if query.limit.is_some() => {
            let why = "a Parquet file holds all matching results: omit `limit`, and use `from`, `to` or `after` to get fewer";
            Err(ApiError::new(ErrorCode::Validation, why))
        }
        Format::Parquet => {
            app.read_history(&relay, WhileMigrating::Refuse, parquet(&app, index, filter), marked).await
        }
    }
}

pub(crate) async fn counts(
    State(app): State<App>,
    relay: Relay,
    Params(query): Params<Freshness>,
) -> ApiResult<Response> {
    let index = app.index_for_store(query.consistency, query.min_index).await?;
    let stored = app.ask_store_at(index, |store| store.result_counts());
    app.read_history(&relay, WhileMigrating::Refuse, stored, json).await
}

/// Exports the results to a temporary file, and then sends that file.
async fn parquet(app: &App, index: u64, filter: ResultFilter) -> ApiResult<Response> {
    app.store_caught_up(index).await?;
    app.admit_copy()?;

    let folder = app.config.data_dir.join("tmp");
    let scratch = Scratch::new(&folder).map_err(|why| ApiError::new(ErrorCode::Unavailable, why))?;
    let scratch =
        app.ask_store(move |store| store.export_results(&filter, &scratch.path).map(|_| scratch)).await?;

    let failed =
        |e: std::io::Error| ApiError::new(ErrorCode::Unavailable, format!("can't read the export: {e}"));
    let file = tokio::fs::File::open(&scratch.path).await.map_err(failed)?;

    // The stream owns `scratch`, so the file is deleted once it was sent or the client has gone.
    let chunks = tokio_util::io::ReaderStream::with_capacity(file, 256 * 1024);
    let body = Body::from_stream(chunks.inspect(move |_| {
        let _kept = &scratch;
    }));
    let headers = [
        (header::CONTENT_TYPE, "application/vnd.apache.parquet"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"results.parquet\""),
    ];
    Ok((headers, body).into_response())
}
