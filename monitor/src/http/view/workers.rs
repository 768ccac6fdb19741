//! IO: the Workers page, and the page of one worker.

use super::{LIST_BYTES, RangeAddress, TEXT_CHARS, bad_address, last_round, not_found, or_answer, page};
use crate::history::{self, pools::METRICS};
use crate::pages::workers::{self, PoolHistory, WorkerQuery, WorkerSources};
use crate::pages::{self, PageModel, Range};
use crate::shared::Shared;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use std::sync::Arc;
use triage::evidence::report::shorten;
use triage::workers::{StateFilter, WorkerFilter};

/// The most points of a pool's trend lines.
const TREND_POINTS: u64 = 60;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct WorkersAddress {
    state: String,
    pool: String,
    q: String,
    page: String,
}

impl WorkersAddress {
    fn parse(self, range: Range) -> Result<WorkerQuery, String> {
        let state = match self.state.as_str() {
            "" => None,
            name => Some(StateFilter::parse(name).map_err(|why| format!("{}.", program::capital(&why)))?),
        };
        let page = match self.page.as_str() {
            "" => 1,
            text => text.parse::<usize>().ok().filter(|page| *page > 0).ok_or_else(|| {
                format!("There is no page {}. Pages are numbered from 1.", shorten(text, 60))
            })?,
        };

        let pool = shorten(&self.pool, TEXT_CHARS);
        let filter = WorkerFilter { state, pool, text: shorten(&self.q, TEXT_CHARS) };
        Ok(WorkerQuery { filter, page, range })
    }
}

pub(super) async fn workers_page(
    State(shared): State<Arc<Shared>>,
    Query(address): Query<WorkersAddress>,
    Query(range): Query<RangeAddress>,
) -> Response {
    let model = or_answer!(last_round(&shared));
    let range = or_answer!(range.range_or_default(&shared));
    let wanted = match address.parse(range) {
        Ok(wanted) => wanted,
        Err(why) => return bad_address(&shared, &why),
    };

    let (sources, past) = tokio::join!(ask_nodes(&shared, &model), read_history(&shared, &model, &wanted));
    page(StatusCode::OK, &workers::workers_page(&model, &wanted, &sources, &past))
}

pub(super) async fn worker_page(State(shared): State<Arc<Shared>>, Path(id): Path<String>) -> Response {
    let model = or_answer!(last_round(&shared));
    let sources = ask_nodes(&shared, &model).await;

    let name = shorten(&id, 120);
    match workers::worker_page(&model, &id, &sources) {
        Some(found) => page(StatusCode::OK, &found),
        None if sources.list.value().is_none() => {
            let text = format!("No node answered, so nothing is known about worker {name}.");
            super::message(&shared, StatusCode::SERVICE_UNAVAILABLE, "No node answered", &text)
        }
        None => {
            let text = format!(
                "No worker named {name} is registered. The cluster forgets a worker some time after it has ended, but \
                 the Tasks page still finds its tasks."
            );
            not_found(&shared, "No such worker", &text)
        }
    }
}

async fn ask_nodes(shared: &Shared, model: &PageModel) -> WorkerSources {
    let (list, outcomes, pools) = tokio::join!(
        shared.reader.ask_any(model, "/api/workers?consistency=local", LIST_BYTES),
        shared.reader.ask_any(model, "/api/work/outcomes", LIST_BYTES),
        shared.reader.ask_any(model, crate::pools::PATH, crate::pools::MAX_BYTES),
    );
    WorkerSources { list, outcomes, pools }
}

async fn read_history(
    shared: &Shared,
    model: &PageModel,
    wanted: &WorkerQuery,
) -> Result<PoolHistory, String> {
    // The series of all pools together are in every answer. No pool has an empty name, so that asks for them alone.
    let range = wanted.range;
    let mut query = history::Query::last(
        METRICS.into(),
        range.seconds(),
        pages::charts::POINTS,
        range.end(model.view.at),
    )?;
    query.node = Some(wanted.filter.pool.clone());
    let charted = super::query_recorded_time(shared, query, pages::charts::POINTS).await?;

    // Ask for every pool in fewer steps, and only for the time that has samples.
    let seconds = charted.to.duration_since(charted.from).as_secs().unsigned_abs();
    let step_seconds = history::query::fitting_step(seconds, TREND_POINTS);
    let query = history::Query::new(METRICS.into(), None, charted.from, charted.to, step_seconds)?;
    let of_each = shared.history.query(query).await.map_err(|error| error.to_string())?;
    Ok(PoolHistory { charted, of_each })
}
