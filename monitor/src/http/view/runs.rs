//! IO: the pages of runs and their tests, and the search page.
//!
//! A page fetches its data when it is viewed. Only the newest runs are also fetched in the background, so that the
//! overview can still say how many tests are waiting after the cluster has lost its majority.

use super::{
    LIST_BYTES, TASK_BYTES, TEXT_CHARS, bad_address, last_round, message, not_found, or_answer, page,
};
use crate::http::{Route, html_page};
use crate::pages::PageModel;
use crate::pages::cluster_lookup::{ClusterLookup, LookupFailure};
use crate::pages::projects;
use crate::pages::run::{self, Answer, ListQuery, Question, Tab};
use crate::pages::run_time;
use crate::pages::runs::{self, RunQuery};
use crate::pages::search::{self, SearchResults};
use crate::pages::test_results::{self, TestBackground, TestQuery};
use crate::shared::Shared;
use api::run::{RunPage, RunRecord, RunTest, RunTestPage, TestHistoryPage};
use api::run_search::{self, RunSearch};
use api::task::TaskRecord;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use triage::evidence::report::shorten;

/// How long the overview waits for the newest runs. It is short, because people need that page most when nodes
/// are down.
const NEWEST_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) fn routes() -> Vec<Route> {
    vec![
        html_page("/runs", "The runs.", runs_page),
        html_page("/runs/{run}", "One run.", run_page),
        html_page("/runs/{run}/test", "One test of a run.", test_page),
        html_page("/find", "Finds a project, a run, a task, a test or a section of the manual.", find_page),
    ]
}

/// The minimum time between two background requests for the newest runs.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Periodically fetches the newest runs, until the monitor stops.
pub(crate) async fn follow_newest(shared: Arc<Shared>) {
    loop {
        let mut pause = shared.interval;
        if let Some(model) = shared.latest_model() {
            newest(&shared, &model).await;
            pause = pause.max(MIN_REFRESH_INTERVAL);
        }
        tokio::select! {
            () = shared.end.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Fetches and caches the newest runs. If no node answers in time, returns the cached runs.
pub(super) async fn newest(shared: &Shared, model: &PageModel) -> Option<Arc<RunPage>> {
    let question = shared.reader.ask_any::<RunPage>(model, runs::NEWEST_PATH, LIST_BYTES);
    let in_time = tokio::time::timeout(NEWEST_TIMEOUT, question).await;
    if let Some(answered) = in_time.ok().and_then(|lookup| lookup.outcome.ok()) {
        *shared.newest_runs.write() = Some(Arc::new(answered.value));
    }
    shared.newest_runs.read().clone()
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RunsAddress {
    state: String,
    name: String,
    project: String,
    branch: String,
    user: String,
    result: String,
    since: String,
    until: String,
    before: String,
}

impl RunsAddress {
    /// Reads the conditions of the search. A field that the form has sent empty sets none.
    fn search(&self) -> Result<RunSearch, String> {
        let filled = |text: &str| Some(clean_search_text(text)).filter(|text| !text.is_empty());
        let time_of = |text: String| {
            listener::time::parse(&text)
                .ok_or_else(|| format!("{} is not a time such as 2026-01-31T12:00.", shorten(&text, 60)))
        };
        let result_of = |name: String| {
            run_search::result_named(&name)
                .ok_or_else(|| format!("There is no result {}.", shorten(&name, 60)))
        };

        let mut search = RunSearch::default();
        search.branch = filled(&self.branch);
        search.user = filled(&self.user);
        search.result = filled(&self.result).map(result_of).transpose()?;
        search.since = filled(&self.since).map(time_of).transpose()?;
        search.until = filled(&self.until).map(time_of).transpose()?;
        Ok(search)
    }
}

/// Trims a search text that the user typed, and limits its length.
fn clean_search_text(text: &str) -> String {
    text.trim().chars().take(TEXT_CHARS).collect()
}

async fn runs_page(State(shared): State<Arc<Shared>>, Query(address): Query<RunsAddress>) -> Response {
    let model = or_answer!(last_round(&shared));
    let state = RunQuery::state_named(&address.state);
    if state.is_none() && !address.state.is_empty() {
        let text = format!("There is no run state {}.", shorten(&address.state, 60));
        return bad_address(&shared, &text);
    }

    let search = match address.search() {
        Ok(search) => search,
        Err(why) => return bad_address(&shared, &why),
    };

    let wanted = RunQuery {
        state,
        search,
        name: clean_search_text(&address.name),
        project: clean_search_text(&address.project),
        before: address.before.parse().ok(),
    };
    let lookup = find_runs(&shared, &model, &wanted).await;
    page(StatusCode::OK, &runs::runs_page(&model, &wanted, &lookup))
}

/// Fetches one page of the wanted runs. If no node can apply the search, the monitor searches as many runs as a node lists
/// at once, and the page links to the older ones.
async fn find_runs(shared: &Shared, model: &PageModel, wanted: &RunQuery) -> ClusterLookup<RunPage> {
    let lookup = shared.reader.ask_any(model, &wanted.path(), LIST_BYTES).await;
    if lookup.outcome.is_ok() || wanted.search.is_empty() {
        return lookup;
    }

    let mut lookup = shared.reader.ask_any::<RunPage>(model, &wanted.path_without_search(), LIST_BYTES).await;
    if let Ok(answer) = &mut lookup.outcome {
        let unsearched = std::mem::replace(&mut answer.value, RunPage { runs: Vec::new(), next: None });
        wanted.search.add_matches(&mut answer.value, unsearched, runs::PAGE_ROWS);
    }
    lookup
}

/// The answer, or the page that says why there is none.
fn value_or_error_page<T>(shared: &Shared, lookup: ClusterLookup<T>, what: &str) -> Result<T, Box<Response>> {
    match lookup.outcome {
        Ok(answered) => Ok(answered.value),
        Err(LookupFailure::Unknown) => {
            let text = format!(
                "No node knows {what}. It never existed, or it was deleted to make room for newer runs."
            );
            Err(Box::new(not_found(shared, "No such run", &text)))
        }
        Err(LookupFailure::Nobody | LookupFailure::Unsupported) => {
            let text = format!("So {what} can't be shown. {}.", lookup.missing.join(". "));
            Err(Box::new(message(shared, StatusCode::SERVICE_UNAVAILABLE, "No node answered", &text)))
        }
    }
}

/// Fetches the run whose number is in the URL, or returns the page that says why it can't be shown.
async fn fetch_run(shared: &Shared, model: &PageModel, number: &str) -> Result<RunRecord, Box<Response>> {
    let Ok(number) = number.parse::<u64>() else {
        let text = format!("{} is not the number of a run.", shorten(number, 60));
        return Err(Box::new(not_found(shared, "No such run", &text)));
    };
    let lookup =
        shared.reader.ask_any(model, &format!("/api/runs/{number}?consistency=local"), TASK_BYTES).await;
    value_or_error_page(shared, lookup, &format!("run {number}"))
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RunAddress {
    show: String,
    find: String,
    worker: String,
    after: String,
}

async fn run_page(
    State(shared): State<Arc<Shared>>,
    Path(number): Path<String>,
    Query(address): Query<RunAddress>,
) -> Response {
    let model = or_answer!(last_round(&shared));
    let tab = Tab::named(&address.show);
    if tab.is_none() && !address.show.is_empty() {
        let text = format!("A run has no list named {}.", shorten(&address.show, 60));
        return bad_address(&shared, &text);
    }

    let run = or_answer!(fetch_run(&shared, &model, &number).await);
    let wanted = ListQuery {
        tab,
        find: clean_search_text(&address.find),
        worker: clean_search_text(&address.worker),
        after: address.after,
    };
    // The page also needs the earlier runs that have the same name and project.
    let earlier_path = run::path_of_former(&run);
    let earlier_lookup = shared.reader.ask_any::<RunPage>(&model, &earlier_path, LIST_BYTES);
    let question = wanted.question(&run, model.view.leader.is_some());
    let (earlier, answer, time) =
        tokio::join!(earlier_lookup, fetch_tab(&shared, &model, question), fetch_time(&shared, &model, &run));

    let mut shown = run::run_page(&model, &run, earlier.value(), &wanted, &answer);
    // The timeline has the time of the files too, and counts only what delayed the run.
    if !time.parts.is_empty() {
        shown.preparing = None;
    }
    shown.time = Some(time);
    page(StatusCode::OK, &shown)
}

/// Fetches the run's timeline, and the incidents that were open meanwhile.
async fn fetch_time(shared: &Shared, model: &PageModel, run: &RunRecord) -> web::run_time::RunTime {
    let path = run_time::path_of_timeline(run.run);
    let until = run.finished_at.unwrap_or(jiff::Timestamp::MAX);
    let (timeline, incidents) = tokio::join!(
        shared.reader.ask_any(model, &path, LIST_BYTES),
        shared.incidents(run.began_at(), until, run_time::MAX_INCIDENTS),
    );

    let mut time = run_time::section(model, &timeline, incidents.as_deref().unwrap_or_default());
    if let Err(error) = incidents {
        time.note += &format!(" Incidents can't be marked: {error}.");
    }
    time
}

/// Fetches the list that the selected tab of a run's page shows.
async fn fetch_tab(shared: &Shared, model: &PageModel, question: Question) -> Answer {
    let reader = &shared.reader;
    match question {
        Question::Tests(path) => Answer::Tests(reader.ask_any(model, &path, LIST_BYTES).await),
        Question::Running(path) => Answer::Running(reader.ask_any(model, &path, LIST_BYTES).await),
        Question::Workers(path) => Answer::Workers(reader.ask_any(model, &path, LIST_BYTES).await),
        Question::Tasks(path) => Answer::Tasks(reader.ask_any(model, &path, LIST_BYTES).await),
    }
}

async fn test_page(
    State(shared): State<Arc<Shared>>,
    Path(number): Path<String>,
    Query(wanted): Query<TestQuery>,
) -> Response {
    let model = or_answer!(last_round(&shared));
    let run = or_answer!(fetch_run(&shared, &model, &number).await);
    let lookup = fetch_page_with_test(&shared, &model, run.run, &wanted).await;
    let tests = or_answer!(value_or_error_page(&shared, lookup, &format!("the tests of run {}", run.run)));
    let Some(test) = wanted.pick(&tests) else {
        let text = format!("Run {} has no result for {}.", run.run, shorten(&wanted.name, 200));
        return not_found(&shared, "No such test", &text);
    };

    let project = run.spec.project.as_deref().unwrap_or_default();
    let history_path = wanted.path_of_history(project);
    let is_bad = test.result.outcome.is_bad();
    let (past, history, failed, task) = tokio::join!(
        earlier_results(&shared, &model, &run, &wanted),
        shared.reader.ask_any::<TestHistoryPage>(&model, &history_path, LIST_BYTES),
        fetch_optional::<RunTestPage>(
            &shared,
            &model,
            is_bad.then(|| test_results::path_of_failures(run.run))
        ),
        fetch_optional::<TaskRecord>(&shared, &model, search::path_of_task(&test.task_id)),
    );
    let background = TestBackground { past, history, failed, task };
    page(StatusCode::OK, &test_results::test_page(&model, &run, test, &background))
}

/// Returns a page of the run's tests that has the wanted one, or else the last answer.
async fn fetch_page_with_test(
    shared: &Shared,
    model: &PageModel,
    run: u64,
    wanted: &TestQuery,
) -> ClusterLookup<RunTestPage> {
    const MAX_PAGES: usize = 50;

    // Older nodes refuse the lookup by the whole name. They are searched instead.
    if let Some(path) = wanted.exact_path_in(run) {
        let lookup = shared.reader.ask_any(model, &path, LIST_BYTES).await;
        if !matches!(lookup.outcome, Err(LookupFailure::Nobody)) {
            return lookup;
        }
    }

    let mut lookup = shared.reader.ask_any(model, &wanted.path_in(run), LIST_BYTES).await;
    for _ in 1..MAX_PAGES {
        let Some(path) = lookup.value().and_then(|page| wanted.path_after(run, page)) else { break };
        lookup = shared.reader.ask_any(model, &path, LIST_BYTES).await;
    }
    lookup
}

/// The wanted test's results in earlier runs that have the same name and project as `run`.
async fn earlier_results(
    shared: &Shared,
    model: &PageModel,
    run: &RunRecord,
    wanted: &TestQuery,
) -> Vec<RunTest> {
    let lookup = shared.reader.ask_any::<RunPage>(model, &run::path_of_former(run), LIST_BYTES).await;
    let earlier = lookup.value().map_or(&[][..], |page| &page.runs);
    let result_in = |earlier_run: &RunRecord| {
        let number = earlier_run.run;
        async move {
            let lookup = fetch_page_with_test(shared, model, number, wanted).await;
            lookup.value().and_then(|page| wanted.pick(page)).cloned()
        }
    };
    let results = futures_util::future::join_all(runs::earlier_runs(run, earlier).map(result_in)).await;
    results.into_iter().flatten().collect()
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct FindAddress {
    q: String,
}

/// Fetches `path` from any node. Returns none if there is no path or no answer.
async fn fetch_optional<T: DeserializeOwned>(
    shared: &Shared,
    model: &PageModel,
    path: Option<String>,
) -> Option<T> {
    let lookup = shared.reader.ask_any::<T>(model, &path?, TASK_BYTES).await;
    lookup.outcome.ok().map(|answered| answered.value)
}

/// Searches for `q`, and redirects to the result if there is only one. The search needs no JavaScript.
async fn find_page(State(shared): State<Arc<Shared>>, Query(address): Query<FindAddress>) -> Response {
    let model = or_answer!(last_round(&shared));
    let text = clean_search_text(&address.q);
    if text.is_empty() {
        return page(StatusCode::OK, &search::find_page(&model, "", None));
    }

    let tests_path = search::path_of_tests(&text);
    let runs_path = search::path_of_runs(&text);
    let (incidents, tests, runs, newest, run, task) = tokio::join!(
        shared.history.find_incidents(text.clone()),
        shared.reader.ask_any(&model, &tests_path, LIST_BYTES),
        shared.reader.ask_any(&model, &runs_path, LIST_BYTES),
        fetch_optional::<RunPage>(&shared, &model, Some(projects::RUNS_PATH.to_owned())),
        fetch_optional::<RunRecord>(&shared, &model, search::path_of_run(&text)),
        fetch_optional::<TaskRecord>(&shared, &model, search::path_of_task(&text)),
    );

    let incident_error =
        incidents.as_ref().err().map(|error| format!("Incidents can't be searched: {error}"));
    // If the text is a run's number, list no incidents: the same digits in an incident's id are a coincidence.
    let is_run = search::path_of_run(&text).is_some();
    let incidents = if is_run { Vec::new() } else { incidents.unwrap_or_default() };
    let newest = newest.map(|page| page.runs).unwrap_or_default();
    let manual = shared.manual_index().search(&text, search::SHOWN_SECTIONS);
    let results = SearchResults { tests, runs, newest, run, task, incidents, manual };
    let mut found = search::find_page(&model, &text, Some(&results));
    found.source.missing.extend(incident_error);

    match search::only_hit(&found) {
        Some(href) => Redirect::to(href).into_response(),
        None => page(StatusCode::OK, &found),
    }
}
