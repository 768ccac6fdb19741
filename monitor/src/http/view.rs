//! The route handlers of the pages. Each gathers what its page needs from the last round, the history or a
//! coordinator; [`pages`] decides what is shown.
//!
//! A struct named `...Address` holds the query parameters of a page's URL.
//!
//! Invariant: a request for a page gets a response even if no coordinator answers. The page says what is missing.

mod actions;
mod ask;
mod incidents;
mod logs;
mod manual;
mod moved_pages;
mod projects;
pub(crate) mod report;
pub(crate) mod runs;
mod task_list;
pub(crate) mod trends;
mod workers;

pub use ask::CoordinatorReader;
pub use trends::KeptTrends;

use super::{Route, html_page};
use crate::history;
use crate::pages::tasks;
use crate::pages::{self, ClusterPageExtras, HistoryAnswer, PageModel, Range, Subject};
use crate::shared::Shared;
use api::{ErrorCode, Problem};
use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::http::header::{self, HeaderValue};
use axum::response::{Html, IntoResponse, Response};
use listener::answer::refuse;
use listener::route_table::{Content, Describe};
use program::percent_encode;
use serde::Deserialize;
use std::sync::Arc;
use triage::evidence::report::shorten;

/// The size limit of a node's answer that contains a list.
const LIST_BYTES: usize = 8 << 20;
/// The size limit of a larger answer, such as a task with its output.
const TASK_BYTES: usize = 32 << 20;
/// A search text is truncated to this many characters.
const TEXT_CHARS: usize = 200;

/// The pages' routes.
pub(crate) fn routes() -> Vec<Route> {
    let own = vec![
        html_page("/", "The overview of the cluster.", cluster_page),
        html_page("/nodes", "The nodes.", nodes_page),
        html_page("/nodes/{id}", "One node.", node_page),
        html_page("/protection", "Whether the cluster would survive a failure.", protection_page),
        html_page("/projects", "The projects, or the one with that `name`.", projects::projects_page),
        html_page("/tasks", "The tasks.", task_list::tasks_page),
        // The wildcard also matches slashes, because a proxy may decode the `%2F` in an id.
        html_page("/tasks/{*id}", "One task.", task_page),
        html_page("/workers", "The workers, and whether more are needed.", workers::workers_page),
        html_page("/workers/{*id}", "One worker.", workers::worker_page),
        html_page("/logs", "The last log lines of the nodes.", logs::logs_page),
        Route::get("/logs.txt", "The same log lines as a file.", logs::download).answers(
            200,
            "The lines.",
            Content::Other("text/plain"),
        ),
    ];
    [
        own,
        report::routes(),
        runs::routes(),
        incidents::routes(),
        actions::routes(),
        manual::routes(),
        moved_pages::routes(),
    ]
    .concat()
}

/// Renders a page with the given status.
fn page(status: StatusCode, page: &impl Template) -> Response {
    match page.render() {
        Ok(html) => (status, Html(html)).into_response(),
        Err(error) => refuse(&Problem::new(ErrorCode::Internal, format!("the page can't be drawn: {error}"))),
    }
}

/// A page that has only a message.
pub(crate) fn message(shared: &Shared, status: StatusCode, heading: &str, text: &str) -> Response {
    let model = shared.latest_model();
    let mut answer = page(status, &pages::message_page(model.as_deref(), shared.interval, heading, text));
    if status == StatusCode::SERVICE_UNAVAILABLE {
        // Make the browser reload the page after 3 seconds, because the missing data may have arrived by then.
        answer.headers_mut().insert(header::REFRESH, HeaderValue::from_static("3"));
    }
    answer
}

/// The model of the last round, or an error page if the first round has not ended yet.
fn last_round(shared: &Shared) -> Result<Arc<PageModel>, Box<Response>> {
    shared.latest_model().ok_or_else(|| {
        Box::new(message(
            shared,
            StatusCode::SERVICE_UNAVAILABLE,
            "The first round is not over yet",
            "The nodes are being asked. This page has something to show in a moment.",
        ))
    })
}

fn not_found(shared: &Shared, heading: &str, text: &str) -> Response {
    message(shared, StatusCode::NOT_FOUND, heading, text)
}

fn bad_address(shared: &Shared, text: &str) -> Response {
    message(shared, StatusCode::BAD_REQUEST, "That address has an invalid value", text)
}

/// Unwraps an `Ok`, or returns the error's response from the handler.
macro_rules! or_answer {
    ($result:expr) => {
        match $result {
            Ok(value) => value,
            Err(answer) => return *answer,
        }
    };
}
use or_answer;

/// A range of time in a page's URL: either the name of a `range`, or `from` and `to`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RangeAddress {
    range: String,
    from: String,
    to: String,
}

impl RangeAddress {
    /// The range in the URL, or the default range if the URL has none.
    fn range_or_default(&self, shared: &Shared) -> Result<Range, Box<Response>> {
        Ok(self.range_or_error_page(shared)?.unwrap_or_default())
    }

    /// The range in the URL, if there is one. An invalid range yields an error page.
    fn range_or_error_page(&self, shared: &Shared) -> Result<Option<Range>, Box<Response>> {
        self.parse().map_err(|why| Box::new(bad_address(shared, &why)))
    }

    /// Reads the range. `from` and `to` take precedence over a named `range`.
    fn parse(&self) -> Result<Option<Range>, String> {
        let from = (!self.from.is_empty()).then_some(self.from.as_str());
        let to = (!self.to.is_empty()).then_some(self.to.as_str());
        if from.is_some() || to.is_some() {
            let (from, to) = history::query::span(from, to, jiff::Timestamp::now())?;
            return Ok(Some(Range::between(from, to)));
        }

        if self.range.is_empty() {
            return Ok(None);
        }
        let unknown = || format!("There is no time range {}.", shorten(&self.range, 60));
        Range::named(&self.range).ok_or_else(unknown).map(Some)
    }
}

/// Queries the history for the charts of `subject` over a range.
async fn chart_history(
    shared: &Shared,
    subject: Subject<'_>,
    range: Range,
    model: &PageModel,
) -> HistoryAnswer {
    let metrics = pages::charts::metrics(subject);
    let points = pages::charts::points(subject, model.view.nodes.len());
    let mut query = history::Query::last(metrics, range.seconds(), points, range.end(model.view.at))?;
    query.node = subject.node().map(str::to_owned);
    query_recorded_time(shared, query, points).await
}

/// Answers a query for a chart, in steps that fit the time that has values.
async fn query_recorded_time(shared: &Shared, mut query: history::Query, points: u64) -> HistoryAnswer {
    let mut answer = shared.history.query(query.clone()).await.map_err(|error| error.to_string())?;

    // If the values fill only a small part of the range, query that part again in finer steps. The loop ends because
    // each query has finer steps than the one before.
    while let Some(finer) = pages::charts::finer_query(&query, &answer, points) {
        match shared.history.query(finer.clone()).await {
            Ok(better) if !better.series.is_empty() => answer = better,
            // If the finer query fails or finds nothing, keep the coarser answer.
            _ => break,
        }
        query = finer;
    }
    Ok(answer)
}

async fn cluster_page(State(shared): State<Arc<Shared>>, Query(address): Query<RangeAddress>) -> Response {
    let model = or_answer!(last_round(&shared));
    let range = or_answer!(address.range_or_default(&shared));
    let charts = chart_history(&shared, Subject::Cluster, range, &model);
    let (past, runs) = tokio::join!(charts, runs::newest(&shared, &model));
    page(StatusCode::OK, &pages::cluster_page(&model, range, &ClusterPageExtras { past, runs }))
}

async fn nodes_page(State(shared): State<Arc<Shared>>, Query(address): Query<RangeAddress>) -> Response {
    let model = or_answer!(last_round(&shared));
    let range = or_answer!(address.range_or_default(&shared));
    let past = chart_history(&shared, Subject::Nodes, range, &model).await;
    page(StatusCode::OK, &pages::nodes_page(&model, range, &past))
}

async fn protection_page(State(shared): State<Arc<Shared>>) -> Response {
    let model = or_answer!(last_round(&shared));
    page(StatusCode::OK, &pages::protection::page(&model))
}

async fn node_page(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<String>,
    Query(address): Query<RangeAddress>,
) -> Response {
    let model = or_answer!(last_round(&shared));
    let range = or_answer!(address.range_or_default(&shared));
    let Some(node) = model.view.node(&id) else {
        let text = format!("This monitor watches no node named {}.", shorten(&id, 80));
        return not_found(&shared, "No such node", &text);
    };
    let past = chart_history(&shared, Subject::Node(node.name()), range, &model).await;
    match pages::node_page(&model, &id, range, &past) {
        Some(found) => page(StatusCode::OK, &found),
        None => not_found(&shared, "No such node", "This monitor watches no node of that name."),
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TaskAddress {
    output: String,
}

async fn task_page(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<String>,
    Query(address): Query<TaskAddress>,
) -> Response {
    let model = or_answer!(last_round(&shared));
    let path = format!("/api/tasks/{}?consistency=local", percent_encode(&id));
    let lookup = shared.reader.ask_any(&model, &path, TASK_BYTES).await;
    let shows_all_output = address.output == "all";
    match tasks::task_page(&model, &id, &lookup, shows_all_output) {
        Ok(found) => page(StatusCode::OK, &found),
        Err(why) => not_found(&shared, "No such task", &why),
    }
}
