//! PURE. The results of the search box at the top of each page: nodes, projects, incidents, tasks, runs, tests, and
//! sections of the manual.

use super::cluster_lookup::ClusterLookup;
use super::format::{LOCAL, query};
use super::node_href;
use super::projects::{by_project, project_href};
use super::runs::row;
use super::tasks::task_href;
use super::test_results::{Context, test_rows};
use super::{PLAIN_STREAM, PageModel};
use api::run::{RunPage, RunRecord, RunTestPage};
use api::task::{MAX_TASK_ID_BYTES, TaskRecord};
use triage::evidence::report::shorten;
use web::pages::NavSection;
use web::runs::FindPage;

/// The most tests, and the most runs, that a page shows.
const SHOWN_TESTS: &str = "50";
const SHOWN_RUNS: &str = "10";
/// The most nodes, and the most projects, that a page names.
const SHOWN_NAMES: usize = 20;
/// The most sections of the manual that a page shows.
pub const SHOWN_SECTIONS: usize = 8;

/// The coordinator's API path that searches for tests.
pub fn path_of_tests(text: &str) -> String {
    format!("/api/tests{}", query(&[("find", text), ("limit", SHOWN_TESTS), LOCAL]))
}

/// The coordinator's API path that searches for runs.
pub fn path_of_runs(text: &str) -> String {
    format!("/api/runs{}", query(&[("name", text), ("limit", SHOWN_RUNS), LOCAL]))
}

/// The API path of the task whose id is `text`. `None` if the text is too long for a task id.
pub fn path_of_task(text: &str) -> Option<String> {
    (text.len() <= MAX_TASK_ID_BYTES)
        .then(|| format!("/api/tasks/{}{}", program::percent_encode(text), query(&[LOCAL])))
}

/// The path of the run with that number: `418` or `#418`.
pub fn path_of_run(text: &str) -> Option<String> {
    let number: u64 = text.strip_prefix('#').unwrap_or(text).parse().ok()?;
    Some(format!("/api/runs/{number}{}", query(&[LOCAL])))
}

/// What the nodes and the monitor's history returned for one search text.
#[derive(Debug)]
pub struct SearchResults {
    pub tests: ClusterLookup<RunTestPage>,
    /// The runs whose names contain the text.
    pub runs: ClusterLookup<RunPage>,
    /// The newest runs, among which projects are found.
    pub newest: Vec<RunRecord>,
    /// The run whose number is the text.
    pub run: Option<RunRecord>,
    /// The task whose id is the text.
    pub task: Option<TaskRecord>,
    pub incidents: Vec<crate::incidents::IncidentRecord>,
    pub manual: Vec<web::manual::Hit>,
}

/// The page of search results. `found` is `None` if nothing was searched for.
pub fn find_page(model: &PageModel, text: &str, found: Option<&SearchResults>) -> FindPage {
    let mut frame = super::frame(model, "Find", NavSection::Nowhere, PLAIN_STREAM.into());
    frame.search = text.to_owned();
    frame.refresh_seconds = None;
    let mut page = FindPage {
        frame,
        text: text.to_owned(),
        things: vec![],
        incidents: vec![],
        runs: vec![],
        tests: vec![],
        more_tests: 0,
        manual: vec![],
        source: Default::default(),
        empty: String::new(),
    };
    let Some(found) = found else {
        page.empty = "Type into the search box above".into();
        return page;
    };

    page.things = matching_nodes(model, text);
    // If the text is a run's number, leave out the projects that happen to have those digits in their names.
    if found.run.is_none() {
        page.things.extend(matching_projects(&found.newest, text));
    }
    if let Some(task) = &found.task {
        page.things.push(("Task", task.task_id.clone(), task_href(&task.task_id)));
    }

    // A search with only one result opens that result directly. A node's exact name should open the node's page, so
    // the incidents that contain that name are left out.
    if model.view.node(text).is_none() {
        page.incidents =
            found.incidents.iter().map(|record| super::incidents::row(record, model.view.at)).collect();
    }

    // The run that was found by its number comes first, unless it was also found by its name.
    let by_name = found.runs.value().map_or(&[][..], |page| &page.runs);
    let by_number = found.run.iter().filter(|run| by_name.iter().all(|other| other.run != run.run));
    page.runs = by_number.chain(by_name).map(|run| row(model, run, by_name)).collect();

    if let Some(tests) = found.tests.value() {
        page.more_tests = tests.total.saturating_sub(tests.tests.len() as u64);
        page.tests = test_rows(&Context { model, covers_several_runs: true }, &tests.tests);
    }

    // Whoever types a whole name or number wants that thing, and not the manual's examples that happen to have it.
    let is_whole_name = page.things.iter().any(|(_kind, name, _href)| name == text);
    if !is_whole_name && found.run.is_none() {
        page.manual.clone_from(&found.manual);
    }

    page.source = found.tests.source_notice(model);
    let is_empty =
        page.things.is_empty() && page.incidents.is_empty() && page.runs.is_empty() && page.tests.is_empty();
    page.empty = match &found.tests.outcome {
        Err(_) if is_empty => "Only nodes, incidents and the manual could be searched".into(),
        _ if is_empty => "No incident, project, test, run, task or node has that in its name".into(),
        _ => String::new(),
    };
    page
}

/// The address of the only result, if the search was complete and found exactly one.
pub fn only_hit(page: &FindPage) -> Option<&str> {
    if !page.source.missing.is_empty() || page.more_tests > 0 || !page.manual.is_empty() {
        return None;
    }
    let things = page.things.iter().map(|(_kind, _name, href)| href.as_str());
    let runs = page.runs.iter().map(|run| run.href.as_str());
    let mut all = things
        .chain(page.incidents.iter().map(|incident| incident.href.as_str()))
        .chain(runs)
        .chain(page.tests.iter().map(|test| test.href.as_str()));
    let first = all.next()?;
    all.next().is_none().then_some(first)
}

/// The nodes whose names contain `text`, each as its kind, its name and the address of its page.
fn matching_nodes(model: &PageModel, text: &str) -> Vec<(&'static str, String, String)> {
    let wanted = text.to_lowercase();
    let names = model.view.nodes.iter().map(|node| node.name());
    let fits = names.filter(|name| name.to_lowercase().contains(&wanted));
    fits.take(SHOWN_NAMES).map(|name| ("Node", name.to_owned(), node_href(name))).collect()
}

/// The projects of `runs` whose names contain `text`, each as its kind, its name and the address of its page.
fn matching_projects(runs: &[RunRecord], text: &str) -> Vec<(&'static str, String, String)> {
    let wanted = text.to_lowercase();
    let names = by_project(runs).into_iter().map(|(name, _)| name);
    let fits = names.filter(|name| name.to_lowercase().contains(&wanted));
    fits.take(SHOWN_NAMES).map(|name| ("Project", shorten(name, 120), project_href(name, ""))).collect()
}
