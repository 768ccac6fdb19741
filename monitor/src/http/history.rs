//! The routes under `/api/history`: the recorded values of metrics, the list of those metrics, the events, findings,
//! incidents, actions and availability of a period, and exports as Parquet files.

use super::Route;
use crate::history::pools::{self, Need, PoolUse};
use crate::history::{Export, HistoryError, HistoryParams, MAX_ENTRIES, Query, metric, query};
use crate::incidents::availability::TARGET_PERCENT;
use crate::shared::Shared;
use api::{ErrorCode, Problem};
use axum::Json;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query as UrlQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use jiff::Timestamp;
use listener::answer::refuse;
use listener::route_table::{Content, Describe};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio_util::io::ReaderStream;

/// How a query of the history can fail.
const REFUSALS: &[ErrorCode] = &[ErrorCode::Validation, ErrorCode::Unavailable];

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::get("/api/history", "Figures of the past.", history)
            .query::<HistoryParams>()
            .answers(200, "A series for each metric and node.", Content::AnyJson)
            .refuses(REFUSALS),
        Route::get("/api/history/metrics", "The metrics that can be queried.", metrics).answers(
            200,
            "The `metrics`, and the status of the `history`.",
            Content::AnyJson,
        ),
        Route::get("/api/history/pools", "Whether each pool needed more workers.", pool_needs)
            .query::<PeriodQuery>()
            .answers(200, "The `pools` by name, each with its `need` and the evidence.", Content::AnyJson)
            .refuses(REFUSALS),
        describe_list_route(Route::get("/api/history/events", "The cluster's events.", events)),
        describe_list_route(Route::get(
            "/api/history/findings",
            "What each detector has reported.",
            findings,
        )),
        describe_list_route(Route::get("/api/history/incidents", "The incidents.", incidents)),
        describe_list_route(Route::get(
            "/api/history/actions",
            "What operators and daemons have done.",
            actions,
        )),
        Route::get(
            "/api/history/availability",
            "For how much of a period tasks were accepted.",
            availability,
        )
        .query::<PeriodQuery>()
        .answers(200, "The `percent`, its target, and the `seconds` in each state.", Content::AnyJson)
        .refuses(REFUSALS),
        Route::get("/api/history/export", "The records of a period as a file.", export)
            .query::<ExportQuery>()
            .answers(200, "A Parquet file.", Content::Other("application/vnd.apache.parquet"))
            .refuses(REFUSALS),
    ]
}

/// Describes a route that lists the entries of a period.
fn describe_list_route(route: Route) -> Route {
    route.query::<SpanQuery>().answers(200, "Those of the period.", Content::AnyJson).refuses(REFUSALS)
}

fn invalid_request(why: impl Into<String>) -> Response {
    refuse(&Problem::new(ErrorCode::Validation, why.into()))
}

/// Converts an error of history into a problem document.
pub(crate) fn error_response(error: &HistoryError) -> Response {
    let code = match error {
        HistoryError::TooLong { .. } | HistoryError::Unsupported(_) => ErrorCode::Validation,
        HistoryError::Busy | HistoryError::Slow { .. } => ErrorCode::Overloaded,
        _ => ErrorCode::Unavailable,
    };
    let mut response = refuse(&Problem::new(code, error.to_string()));
    if response.status() == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(header::RETRY_AFTER, header::HeaderValue::from_static("1"));
    }
    response
}

/// Returns the recorded values of the requested metrics.
async fn history(
    State(shared): State<Arc<Shared>>,
    params: Result<UrlQuery<HistoryParams>, QueryRejection>,
) -> Response {
    let params = match params {
        Ok(UrlQuery(params)) => params,
        Err(rejection) => return invalid_request(rejection.body_text()),
    };
    let query = match Query::read(&params, Timestamp::now()) {
        Ok(query) => query,
        Err(why) => return invalid_request(why),
    };
    match shared.history.query(query).await {
        Ok(answer) => Json(answer).into_response(),
        Err(error) => error_response(&error),
    }
}

/// The metrics that can be queried, and the status of history.
async fn metrics(State(shared): State<Arc<Shared>>) -> Response {
    let status = shared.history.status();
    Json(serde_json::json!({ "metrics": metric::ALL, "history": status })).into_response()
}

/// The query string of a route that sums up a period.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
struct PeriodQuery {
    from: Option<String>,
    to: Option<String>,
}

#[derive(Serialize)]
struct JudgedPool {
    need: Need,
    #[serde(flatten)]
    usage: PoolUse,
}

/// How each pool was used during a period, and whether it needed more workers.
async fn pool_needs(
    State(shared): State<Arc<Shared>>,
    params: Result<UrlQuery<PeriodQuery>, QueryRejection>,
) -> Response {
    let query = params.map_err(|rejection| rejection.body_text()).and_then(|UrlQuery(period)| {
        let metric = Some(pools::METRICS.map(|metric| metric.name).join(","));
        let params = HistoryParams { metric, from: period.from, to: period.to, ..HistoryParams::default() };
        Query::read(&params, Timestamp::now())
    });
    let query = match query {
        Ok(query) => query,
        Err(why) => return invalid_request(why),
    };
    let answer = match shared.history.query(query).await {
        Ok(answer) => answer,
        Err(error) => return error_response(&error),
    };

    let uses = PoolUse::of_each(&answer).into_iter();
    let judged = uses.map(|(name, usage)| (name, JudgedPool { need: usage.need(), usage }));
    let pools = std::collections::BTreeMap::from_iter(judged);
    Json(serde_json::json!({ "from": answer.from, "to": answer.to, "pools": pools })).into_response()
}

/// The query string of a route that lists the entries of a period.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
struct SpanQuery {
    from: Option<String>,
    to: Option<String>,
    limit: Option<usize>,
}

impl SpanQuery {
    /// Returns the period's start, its end, and the most entries to list.
    fn read(&self) -> Result<(Timestamp, Timestamp, usize), String> {
        let (from, to) = query::span(self.from.as_deref(), self.to.as_deref(), Timestamp::now())?;
        let limit = self.limit.unwrap_or(100);
        if !(1..=MAX_ENTRIES).contains(&limit) {
            return Err(format!("`limit` is {limit}; must be 1 to {MAX_ENTRIES}"));
        }
        Ok((from, to, limit))
    }
}

async fn events(
    State(shared): State<Arc<Shared>>,
    params: Result<UrlQuery<SpanQuery>, QueryRejection>,
) -> Response {
    answer_with_list("events", params, |from, to, limit| async move {
        shared.history.events(from, to, limit).await
    })
    .await
}

async fn findings(
    State(shared): State<Arc<Shared>>,
    params: Result<UrlQuery<SpanQuery>, QueryRejection>,
) -> Response {
    answer_with_list("findings", params, |from, to, limit| async move {
        shared.history.findings(from, to, limit).await
    })
    .await
}

async fn incidents(
    State(shared): State<Arc<Shared>>,
    params: Result<UrlQuery<SpanQuery>, QueryRejection>,
) -> Response {
    let ask = |from, to, limit| async move {
        let with_durations = |record| {
            let row = crate::pages::incidents::row(&record, Timestamp::now());
            let shown = serde_json::json!({"lasted": row.lasted, "without_writes": row.without_writes.text});
            ListedIncident { record, shown }
        };
        Ok(shared.incidents(from, to, limit).await?.into_iter().map(with_durations).collect::<Vec<_>>())
    };
    answer_with_list("incidents", params, ask).await
}

#[derive(Serialize)]
struct ListedIncident {
    #[serde(flatten)]
    record: crate::incidents::IncidentRecord,
    /// The incident's durations, formatted as the pages show them.
    shown: serde_json::Value,
}

async fn actions(
    State(shared): State<Arc<Shared>>,
    params: Result<UrlQuery<SpanQuery>, QueryRejection>,
) -> Response {
    answer_with_list("actions", params, |from, to, limit| async move {
        shared.history.actions(from, to, limit).await
    })
    .await
}

/// Reads the period and the limit from the query, passes them to `ask`, and returns its entries in the field `key`.
async fn answer_with_list<T: Serialize, F>(
    key: &str,
    params: Result<UrlQuery<SpanQuery>, QueryRejection>,
    ask: impl FnOnce(Timestamp, Timestamp, usize) -> F,
) -> Response
where
    F: Future<Output = Result<Vec<T>, HistoryError>>,
{
    let (from, to, limit) = match params.map_err(|e| e.body_text()).and_then(|params| params.read()) {
        Ok(span_and_limit) => span_and_limit,
        Err(why) => return invalid_request(why),
    };
    match ask(from, to, limit).await {
        Ok(found) => Json(serde_json::json!({ "from": from, "to": to, key: found })).into_response(),
        Err(error) => error_response(&error),
    }
}

/// The availability of a period, as the report shows it.
async fn availability(
    State(shared): State<Arc<Shared>>,
    params: Result<UrlQuery<PeriodQuery>, QueryRejection>,
) -> Response {
    let params = match params {
        Ok(UrlQuery(params)) => params,
        Err(rejection) => return invalid_request(rejection.body_text()),
    };
    let now = Timestamp::now();
    let (from, to) = match query::span(params.from.as_deref(), params.to.as_deref(), now) {
        Ok(span) => span,
        Err(why) => return invalid_request(why),
    };
    let stored = match shared.history.service_spans(from, to).await {
        Ok(stored) => stored,
        Err(error) => return error_response(&error),
    };

    // The future does not count as time that was not observed.
    let end = to.min(now).max(from);
    let in_memory = shared.latest_model().map(|model| model.availability.clone()).unwrap_or_default();
    let spent = in_memory.with_older(&stored).seconds(from, end);
    Json(serde_json::json!({
        "from": from,
        "to": to,
        "percent": spent.available_percent(),
        "target_percent": TARGET_PERCENT,
        "meets_target": spent.meets_target(),
        "seconds": spent,
    }))
    .into_response()
}

#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
struct ExportQuery {
    /// `samples`, which is the default, `events` or `findings`.
    #[serde(default = "samples")]
    #[param(value_type = Option<String>)]
    what: Export,
    from: Option<String>,
    to: Option<String>,
}

const fn samples() -> Export {
    Export::Samples
}

/// Serves a Parquet file. It is written to a temporary folder first, and is deleted when the response ends.
async fn export(
    State(shared): State<Arc<Shared>>,
    params: Result<UrlQuery<ExportQuery>, QueryRejection>,
) -> Response {
    let params = match params {
        Ok(UrlQuery(params)) => params,
        Err(rejection) => return invalid_request(rejection.body_text()),
    };
    let (from, to) = match query::span(params.from.as_deref(), params.to.as_deref(), Timestamp::now()) {
        Ok(span) => span,
        Err(why) => return invalid_request(why),
    };

    let io_failure = |error: std::io::Error| {
        refuse(&Problem::new(ErrorCode::Unavailable, format!("the Parquet file can't be made: {error}")))
    };
    let folder = match tempfile::Builder::new().prefix("holdfast-export-").tempdir() {
        Ok(folder) => folder,
        Err(error) => return io_failure(error),
    };
    let path = folder.path().join("history.parquet");
    if let Err(error) = shared.history.export(params.what, from, to, path.clone()).await {
        return error_response(&error);
    }

    // Open the file before its folder is deleted. An open file stays readable after its deletion.
    let file = match tokio::fs::File::open(&path).await {
        Ok(file) => file,
        Err(error) => return io_failure(error),
    };
    drop(folder);

    let name = match params.what {
        Export::Samples => "attachment; filename=\"history-samples.parquet\"",
        Export::Events => "attachment; filename=\"history-events.parquet\"",
        Export::Findings => "attachment; filename=\"history-findings.parquet\"",
    };
    let headers =
        [(header::CONTENT_TYPE, "application/vnd.apache.parquet"), (header::CONTENT_DISPOSITION, name)];
    (headers, Body::from_stream(ReaderStream::new(file))).into_response()
}
