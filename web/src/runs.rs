//! The pages about runs: the list of runs, one run with its tests, one test, and the results of a search.

use crate::components::KeyFigure;
use crate::fragments::{Command, Mark, Moment};
use crate::listings::{Choice, Entry, Output, Source, TaskRow};
use crate::pages::Frame;
use askama::Template;

/// A segment of a run's progress bar, which stands for the tests with one outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stretch {
    /// Where the segment starts, in thousandths of the bar's width.
    pub x: u32,
    /// The width of the segment, in thousandths.
    pub width: u32,
    /// The CSS class: `good`, `idle`, `warn` or `bad`.
    pub class: &'static str,
}

/// The progress of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// The progress in words, such as `830 of 2,000`.
    pub text: String,
    /// The segments of the bar, from left to right.
    pub stretches: Vec<Stretch>,
}

/// A run in a list.
#[derive(Debug, Clone)]
pub struct RunRow {
    pub href: String,
    pub name: String,
    pub number: u64,
    pub state: Mark,
    pub progress: Progress,
    /// The run's problems, such as its failed and flaky tests.
    pub troubles: Vec<Mark>,
    /// The name of the run's project, and the address of its page.
    pub project: Option<(String, String)>,
    pub branch: Option<String>,
    /// The beginning of the commit's hash.
    pub commit: Option<String>,
    /// Who started the run; may be empty.
    pub by: String,
    pub started: Moment,
    /// How long the run took, or has taken so far.
    pub took: String,
    pub is_running: bool,
    /// The estimated remaining time, such as `about 1m 20s left`; empty if unknown.
    pub left: String,
}

/// A prominent number above the newest runs.
#[derive(Debug, Clone)]
pub struct Figure {
    pub value: String,
    pub name: String,
    /// A few words in small print after the name; may be empty.
    pub detail: String,
}

/// The newest runs, as the overview shows them.
#[derive(Debug, Clone, Template)]
#[template(path = "newest_runs.html")]
pub struct NewestRuns {
    pub figures: Vec<Figure>,
    /// Which node the data came from, while there is no leader; otherwise empty.
    pub source: String,
    /// Why tests are paused; empty if they are running.
    pub paused: String,
    /// The runs, the newest first.
    pub rows: Vec<RunRow>,
    /// The text that is shown if there are no rows.
    pub empty: &'static str,
    /// A hint on how to start a run, which is shown with `empty`; may be empty.
    pub empty_hint: &'static str,
}

/// One page of the list of runs, with its filters.
#[derive(Debug, Clone, Template)]
#[template(path = "runs_page.html")]
pub struct RunsPage {
    pub frame: Frame,
    /// The links that filter the list by state.
    pub states: Vec<Choice>,
    /// The current value of the filter by state.
    pub state: String,
    /// The text that a run's name must contain.
    pub name: String,
    /// The current value of the filter by project.
    pub project: String,
    pub search: RunSearchForm,
    pub source: Source,
    /// Why tests are paused; empty if they are running.
    pub paused: String,
    /// The rows, the newest first.
    pub rows: Vec<RunRow>,
    /// The text that is shown if there are no rows.
    pub empty: &'static str,
    /// A hint on how to start a run, which is shown with `empty`; may be empty.
    pub empty_hint: &'static str,
    /// The address of the first page. `None` on the first page.
    pub first: Option<String>,
    /// The address of the next page, if there is one.
    pub next: Option<String>,
}

/// The current values of the filters by branch, user, result and time.
#[derive(Debug, Clone)]
pub struct RunSearchForm {
    /// Whether any of them is set.
    pub is_used: bool,
    pub branch: String,
    pub user: String,
    pub results: Vec<Entry>,
    /// The times in UTC, as a `datetime-local` field takes them.
    pub since: String,
    pub until: String,
}

/// A test in a list.
#[derive(Debug, Clone)]
pub struct TestRow {
    /// The key by which the script recognises this row when it updates the list.
    pub key: String,
    /// The test's name, shortened if it is very long.
    pub name: String,
    pub href: String,
    pub outcome: Mark,
    /// The reason for the outcome, in one line.
    pub message: String,
    /// How long the test ran.
    pub took: String,
    /// The test's duration as a percentage of the longest in the list.
    pub percent: u8,
    pub worker: String,
    /// The run's number and the address of its page, if the list covers several runs.
    pub run: Option<(u64, String)>,
    /// When the test's batch ended.
    pub at: Moment,
}

/// A group of tests that failed with the same error.
#[derive(Debug, Clone)]
pub struct Failure {
    /// The first test of the group.
    pub test: TestRow,
    /// The end of that test's output; empty if there is none to show here.
    pub output: String,
    /// Whether the test's own page has more of the output.
    pub is_cut: bool,
    /// The names of the group's other tests, each with the address of its page.
    pub others: Vec<(String, String)>,
    /// How many other tests there are, such as `the same error in 1 more`; empty if there are none.
    pub others_count: String,
}

/// A batch that a worker is running.
#[derive(Debug, Clone)]
pub struct BatchRow {
    pub id: String,
    pub href: String,
    /// What the batch is doing, such as the name of the test that is running.
    pub what: String,
    /// How many tests the batch has.
    pub tests: String,
    pub worker: String,
    /// How long the batch has been running.
    pub lasts: String,
}

/// What a worker did for a run.
#[derive(Debug, Clone)]
pub struct RunWorkerRow {
    pub name: String,
    /// The address of the list of the tests that the worker ran.
    pub href: String,
    /// How many tests the worker ran.
    pub tests: String,
    /// That number as a percentage of the most that any worker ran.
    pub percent: u8,
    /// How many of the worker's tests failed or were flaky.
    pub troubles: Vec<Mark>,
    /// How long the worker's tests took in total.
    pub took: String,
}

/// The list that a run's page shows, which depends on the chosen tab.
#[derive(Debug, Clone)]
pub enum RunListing {
    /// The failed tests, grouped by their error.
    Failures(Vec<Failure>),
    /// A plain list of tests.
    Tests(Vec<TestRow>),
    /// The batches that are running.
    Batches(Vec<BatchRow>),
    /// The tasks of a run that has shell commands instead of tests.
    Tasks(Vec<TaskRow>),
    /// The workers, those with the most failures first.
    Workers(Vec<RunWorkerRow>),
}

impl RunListing {
    /// Returns whether the list has no rows.
    pub fn is_empty(&self) -> bool {
        match self {
            RunListing::Failures(rows) => rows.is_empty(),
            RunListing::Tests(rows) => rows.is_empty(),
            RunListing::Batches(rows) => rows.is_empty(),
            RunListing::Tasks(rows) => rows.is_empty(),
            RunListing::Workers(rows) => rows.is_empty(),
        }
    }
}

/// The page of one run.
#[derive(Debug, Clone, Template)]
#[template(path = "run_page.html")]
pub struct RunPage {
    pub frame: Frame,
    /// The values that a list of runs also shows.
    pub run: RunRow,
    /// A sentence that sums up the run.
    pub summary: String,
    /// The files that differed from the commit, such as `cart.py and 2 more`.
    pub uncommitted: Option<String>,
    /// How long it took to get the files to the workers.
    pub preparing: Option<String>,
    /// The id of the run's trace, and its page in the trace viewer if one is configured.
    pub trace: Option<(String, Option<String>)>,
    /// Why tests are paused; empty if they are running.
    pub paused: String,
    /// The incidents of the last 24 hours that delayed the run.
    pub delayed_by: Vec<crate::incidents::IncidentRow>,
    /// Where the run's time went.
    pub time: Option<crate::run_time::RunTime>,
    /// Whether the list comes before the run's time and details, because it has failures to show.
    pub is_list_first: bool,
    /// How many tests ended in which way, and how long the run took.
    pub figures: Vec<KeyFigure>,
    /// Each place from which the runner could not collect tests, with the error.
    pub not_collected: Vec<(String, String)>,
    /// How many more such places there are.
    pub not_collected_more: usize,
    /// The lists to choose from.
    pub tabs: Vec<Choice>,
    /// Whether the run has tests, and not only tasks.
    pub is_of_tests: bool,
    /// The name of the list that the search form searches.
    pub find_in: &'static str,
    /// The text that a test's name must contain.
    pub find: String,
    /// The worker that the list is limited to, and the address of the list for all workers.
    pub worker: Option<(String, String)>,
    /// Where the list came from.
    pub source: Source,
    pub listed: RunListing,
    /// Why the list is empty, or what it leaves out.
    pub note: String,
    /// The address of the list's first page. `None` on the first page.
    pub first: Option<String>,
    /// The address of the list's next page, if there is one.
    pub next: Option<String>,
    /// The commands that the reader may want to run next.
    pub commands: Vec<Command>,
    /// The previous run with the same name.
    pub before: Option<RunRow>,
}

/// The page of one test, which shows how it ended in one run and in earlier runs.
#[derive(Debug, Clone, Template)]
#[template(path = "test_page.html")]
pub struct TestPage {
    pub frame: Frame,
    pub test: TestRow,
    /// The run's name, its number, and the address of its page.
    pub run: (String, u64, String),
    /// The name of the run's project, and the address of its page.
    pub project: Option<(String, String)>,
    /// The address of the page of the task that ran the test.
    pub task_href: String,
    /// The runner's output for this test.
    pub output: Option<Output>,
    /// A sentence that sums up the test's results in recent runs.
    pub history: String,
    /// The test's result in each of those runs, the newest first.
    pub past: Vec<TestRow>,
    /// The test's position among the run's failures, such as `3 of 20 failures`; empty if it did not fail.
    pub place: String,
    /// The address of the previous failure's page.
    pub previous: Option<String>,
    /// The address of the next failure's page.
    pub next: Option<String>,
    /// The commands that run the test again.
    pub commands: Vec<Command>,
}

/// The results of a search.
#[derive(Debug, Clone, Template)]
#[template(path = "find_page.html")]
pub struct FindPage {
    pub frame: Frame,
    /// What was searched for.
    pub text: String,
    /// The matching nodes, projects and tasks, each as its kind, its name and the address of its page.
    pub things: Vec<(&'static str, String, String)>,
    pub incidents: Vec<crate::incidents::IncidentRow>,
    /// The matching runs, the newest first.
    pub runs: Vec<RunRow>,
    pub tests: Vec<TestRow>,
    /// How many matching tests are not shown.
    pub more_tests: u64,
    /// The matching sections of the manual, the best first.
    pub manual: Vec<crate::manual::Hit>,
    /// Where the list of tests came from.
    pub source: Source,
    /// The text shown if nothing was found, except perhaps in the manual.
    pub empty: String,
}
