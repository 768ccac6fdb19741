//! IO: incidents as pages, JSON and Markdown. `/anomalies` and `/recovery` are the addresses of earlier releases.

use super::{bad_address, chart_history, last_round, message, not_found, or_answer, page};
use crate::history::HistoryError;
use crate::http::{Route, html_page};
use crate::incidents::{IncidentReport, told};
use crate::pages::{Range, Subject, incident, incidents, postmortem};
use crate::shared::Shared;
use api::{ErrorCode, Problem};
use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use jiff::Timestamp;
use listener::route_table::{Content, Describe};
use std::sync::Arc;

const SHOWN_ACTIONS: usize = 20;
const NO_SUCH_INCIDENT: &str = "This monitor has no incident with that id. It knows the ids of the daemons that it reaches, \
     and keeps incidents across a restart only with --output-dir.";

pub(super) fn routes() -> Vec<Route> {
    vec![
        html_page("/incidents", "The incidents.", list),
        html_page("/anomalies", "An earlier address of `/incidents`.", list),
        html_page("/incidents/{id}", "One incident.", show),
        html_page("/anomalies/{id}", "An earlier address of `/incidents/{id}`.", show),
        html_page("/recovery/{id}", "An earlier address of `/incidents/{id}`.", show),
        Route::get("/incidents/{id}/postmortem.md", "A draft of an incident's postmortem.", markdown)
            .answers(200, "The draft.", Content::Other("text/markdown"))
            .refuses(&[ErrorCode::UnknownFault]),
        Route::get("/api/incidents/{id}", "The record of one incident.", json)
            .answers(200, "The record, with its timeline.", Content::AnyJson)
            .refuses(&[ErrorCode::UnknownFault]),
    ]
}

#[derive(serde::Deserialize)]
struct ListAddress {
    before: Option<String>,
}

async fn list(State(shared): State<Arc<Shared>>, Query(address): Query<ListAddress>) -> Response {
    let model = or_answer!(last_round(&shared));
    let Ok(before) = address.before.map(|text| listener::time::parse(&text).ok_or(())).transpose() else {
        return bad_address(&shared, "`before` must be a time such as 2026-01-31T12:00:00Z.");
    };

    let to = before.unwrap_or(Timestamp::MAX);
    let records = shared.incidents(Timestamp::MIN, to, 2 * incidents::PAGE_ROWS).await;
    let actions = shared.history.actions(Timestamp::MIN, to, SHOWN_ACTIONS).await;
    match records.and_then(|records| Ok((records, actions?))) {
        Ok((records, actions)) => {
            let is_first_page = before.is_none();
            page(StatusCode::OK, &incidents::page(&model, &records, &actions, is_first_page))
        }
        Err(error) => unreadable(&shared, &error),
    }
}

fn unreadable(shared: &Shared, error: &HistoryError) -> Response {
    message(
        shared,
        StatusCode::SERVICE_UNAVAILABLE,
        "History can't be read",
        &format!("{error}. The overview has the incidents of the last 24 hours."),
    )
}

/// The report of the incident with this id. The incident's record in memory is preferred to the stored one.
async fn find_report(shared: &Shared, id: String) -> Result<Option<IncidentReport>, HistoryError> {
    let recent = shared
        .latest_model()
        .and_then(|model| model.records.iter().find(|record| record.has_id(&id)).cloned());
    shared.history.incident(id, recent.map(Arc::unwrap_or_clone)).await
}

async fn show(State(shared): State<Arc<Shared>>, Path(id): Path<String>) -> Response {
    let model = or_answer!(last_round(&shared));
    let report = match find_report(&shared, id).await {
        Ok(Some(report)) => report,
        Ok(None) => return not_found(&shared, "No such incident", NO_SUCH_INCIDENT),
        Err(error) => return unreadable(&shared, &error),
    };

    let (from, to) = report.record.window(model.view.at);
    let range = Range::between(from, to);
    let past = chart_history(&shared, Subject::Incident, range, &model).await;
    page(StatusCode::OK, &incident::page(&model, &report, range, &past, &shared.links))
}

/// Answers with an incident's report in the format that `write` produces, or with a problem document.
async fn export(shared: &Shared, id: String, write: impl FnOnce(IncidentReport) -> Response) -> Response {
    match find_report(shared, id).await {
        Ok(Some(report)) => write(report),
        Ok(None) => listener::answer::refuse(&Problem::new(ErrorCode::UnknownFault, NO_SUCH_INCIDENT)),
        Err(error) => crate::http::history::error_response(&error),
    }
}

/// An incident's report, with the answer that its page gives.
#[derive(serde::Serialize)]
struct JsonReport {
    who_was_told: told::Answer,
    #[serde(flatten)]
    report: IncidentReport,
}

async fn json(State(shared): State<Arc<Shared>>, Path(id): Path<String>) -> Response {
    export(&shared, id, |report| {
        Json(JsonReport { who_was_told: told::answer(&report.record), report }).into_response()
    })
    .await
}

async fn markdown(State(shared): State<Arc<Shared>>, Path(id): Path<String>) -> Response {
    export(&shared, id, |report| {
        (
            [(header::CONTENT_TYPE, "text/markdown; charset=utf-8")],
            postmortem::draft(&report, &shared.links, Timestamp::now()),
        )
            .into_response()
    })
    .await
}
