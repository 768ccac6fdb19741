//! IO: the report on a range of time, as a page and as a file.

use super::{RangeAddress, chart_history, last_round, or_answer, page};
use crate::history::{Period, PeriodLimits};
use crate::http::{Route, html_page};
use crate::pages::report::{self, FILE_LIMITS, PAGE_LIMITS, Sources};
use crate::pages::{PageModel, Range, Subject};
use crate::shared::Shared;
use api::{ErrorCode, Problem};
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use listener::answer::refuse;
use std::sync::Arc;

pub(super) fn routes() -> Vec<Route> {
    vec![
        html_page("/report", "A report on a period.", show),
        html_page("/report.html", "The same report as one file.", download),
    ]
}

/// Reads what the report needs from history. If the period can't be read, the incidents in memory are used instead.
async fn read_sources(shared: &Shared, model: &PageModel, range: Range, limits: PeriodLimits) -> Sources {
    let from = range.start(model.view.at);
    let to = range.end(jiff::Timestamp::now());
    let records_in_memory = || model.records.iter().map(|record| (**record).clone());
    let (period, actions, changes, measurements) = tokio::join!(
        shared.history.period((from, to), records_in_memory().collect(), limits),
        shared.history.actions(from, to, limits.rows),
        shared.history.changes(from, to, limits.rows),
        chart_history(shared, Subject::Report, range, model),
    );

    let failure =
        period.as_ref().err().or(actions.as_ref().err()).or(changes.as_ref().err()).map(ToString::to_string);
    let period = period.unwrap_or_else(|_| {
        let records = records_in_memory()
            .filter(|record| record.started_at < to && record.ended_at.is_none_or(|end| end >= from));
        Period { records: records.collect(), ..Period::default() }
    });
    let changes = changes.unwrap_or_default();
    Sources { range, limits, period, actions: actions.unwrap_or_default(), changes, measurements, failure }
}

/// Renders the report on `range` as one HTML file. Before the first round has ended, the report has no data.
pub(crate) async fn file(shared: &Shared, range: Range) -> askama::Result<String> {
    match shared.latest_model() {
        Some(model) => report::file(&model, &read_sources(shared, &model, range, FILE_LIMITS).await),
        None => report::of_nothing(shared.interval),
    }
}

async fn show(State(shared): State<Arc<Shared>>, Query(address): Query<RangeAddress>) -> Response {
    let model = or_answer!(last_round(&shared));
    let range = or_answer!(address.range_or_error_page(&shared)).unwrap_or(Range::DAY);
    page(StatusCode::OK, &report::page(&model, &read_sources(&shared, &model, range, PAGE_LIMITS).await))
}

async fn download(State(shared): State<Arc<Shared>>, Query(address): Query<RangeAddress>) -> Response {
    let range = match address.parse() {
        Ok(range) => range.unwrap_or(Range::DAY),
        Err(why) => return refuse(&Problem::new(ErrorCode::Validation, why)),
    };
    if shared.latest_model().is_none() {
        return refuse(&Problem::new(ErrorCode::Unavailable, "the first round is not over yet"));
    }
    match file(&shared, range).await {
        Ok(html) => {
            ([(header::CONTENT_DISPOSITION, "attachment; filename=\"holdfast-report.html\"")], Html(html))
                .into_response()
        }
        Err(error) => {
            refuse(&Problem::new(ErrorCode::Internal, format!("the report can't be drawn: {error}")))
        }
    }
}
