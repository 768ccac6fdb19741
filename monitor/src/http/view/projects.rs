//! IO: the list of projects, and the page of one.

use super::{LIST_BYTES, TASK_BYTES, last_round, message, not_found, or_answer, page};
use crate::pages::cluster_lookup::LookupFailure;
use crate::pages::project::{self, ProjectQuery, TestFacts};
use crate::pages::{PageModel, projects};
use crate::shared::Shared;
use api::run::{RunPage, RunRecord};
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use std::sync::Arc;
use triage::evidence::report::shorten;

/// The page of the list of projects.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct ListAddress {
    /// How many projects the earlier pages have.
    after: String,
}

pub(super) async fn projects_page(
    State(shared): State<Arc<Shared>>,
    Query(wanted): Query<ProjectQuery>,
    Query(list): Query<ListAddress>,
) -> Response {
    let model = or_answer!(last_round(&shared));
    if wanted.name.is_empty() {
        let lookup = shared.reader.ask_any(&model, projects::RUNS_PATH, TASK_BYTES).await;
        let skipped = list.after.parse().unwrap_or(0);
        return page(StatusCode::OK, &projects::projects_page(&model, &lookup, skipped));
    }

    let name = shorten(&wanted.name, 120);
    let lookup = shared.reader.ask_any::<RunPage>(&model, &wanted.path_of_runs(), TASK_BYTES).await;
    let Some(RunPage { runs, .. }) = lookup.value() else {
        let text = format!("The runs of project {name} can't be read. {}.", lookup.missing.join(". "));
        return message(&shared, StatusCode::SERVICE_UNAVAILABLE, "No node answered", &text);
    };

    // If a partial answer lacks the wanted runs, report an incomplete history instead of "not found". A node that can't
    // read its database knows only the runs in its memory, so the wanted runs may still exist.
    let has_wanted_run = runs.iter().any(|run| wanted.matches_branch(run));
    if !has_wanted_run && let Some(what_is_missing) = lookup.partial() {
        let text =
            format!("The runs of project {name} can't be read: {}.", what_is_missing.trim_end_matches('.'));
        return message(&shared, StatusCode::SERVICE_UNAVAILABLE, "The history is incomplete", &text);
    }
    if runs.is_empty() {
        let text =
            format!("The cluster has no run of a project named {name}. Check its spelling under Projects.");
        return not_found(&shared, "No such project", &text);
    }
    if !has_wanted_run {
        let branch = shorten(&wanted.branch, 120);
        let text = format!("None of the last {} runs of project {name} was on branch {branch}.", runs.len());
        return not_found(&shared, "No such branch", &text);
    }

    let facts = test_facts(&shared, &model, &wanted, runs).await;
    page(StatusCode::OK, &project::project_page(&model, &wanted, &lookup, &facts))
}

/// Fetches what the cluster knows about how the project's tests behave over time.
async fn test_facts(
    shared: &Shared,
    model: &PageModel,
    wanted: &ProjectQuery,
    runs: &[RunRecord],
) -> TestFacts {
    let Some(trends) = super::trends::of_project(shared, model, wanted, runs).await else {
        return TestFacts::NoTests;
    };
    if !matches!(trends.outcome, Err(LookupFailure::Unsupported)) {
        return TestFacts::Trends(trends);
    }

    // The nodes' version has no route for trends, so fall back to the lists of flaky and slow tests. A node answers
    // such queries one at a time, so sending both at once would gain nothing.
    let flaky = shared.reader.ask_any(model, &wanted.path_of_history("flaky"), LIST_BYTES).await;
    let slowest = shared.reader.ask_any(model, &wanted.path_of_history("slow"), LIST_BYTES).await;
    TestFacts::Totals { flaky, slowest }
}
