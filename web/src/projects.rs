//! The pages about projects: the list of projects, and how one project's tests fared in its recent runs.

use crate::components::KeyFigure;
use crate::fragments::{Mark, Moment};
use crate::listings::{Choice, Source};
use crate::pages::Frame;
use crate::runs::RunRow;
use crate::trend::Trend;
use askama::Template;

/// Outcomes as a row of small bars.
#[derive(Debug, Clone, Default)]
pub struct OutcomeStrip {
    /// The text for screen readers.
    pub label: String,
    /// The outcome of each run, the oldest first.
    pub outcomes: Vec<Mark>,
}

/// A summary of the runs of one project, or of one branch.
#[derive(Debug, Clone)]
pub struct RunGroupRow {
    pub name: String,
    /// The address of the group's page. `None` for the group of runs without a branch.
    pub href: Option<String>,
    pub latest: RunRow,
    pub strip: OutcomeStrip,
    /// How many of the finished runs passed, such as `18 of 20`.
    pub passed: String,
    /// How many of the runs had a flaky test.
    pub with_flaky: String,
}

/// A flaky test in a list.
#[derive(Debug, Clone)]
pub struct FlakyRow {
    pub name: String,
    /// The address of the test's page for the last run in which it was flaky.
    pub href: String,
    /// How often the test was flaky, such as `4 of 30 runs`.
    pub flaky: String,
    /// The test's outcome in each run. `None` if the nodes' release is too old to report that.
    pub strip: Option<OutcomeStrip>,
    /// The number and start of the last run in which the test was flaky, if that is known.
    pub last: Option<(u64, Moment)>,
}

/// A test with its usual duration.
#[derive(Debug, Clone)]
pub struct DurationRow {
    pub name: String,
    pub href: String,
    pub takes: String,
    /// The earlier duration of a test that became slower, such as `was 1.2 s`.
    pub before: String,
    pub trend: Option<Trend>,
}

/// One of a project's lists of tests.
#[derive(Debug, Clone)]
pub struct TestList<Row> {
    pub rows: Vec<Row>,
    /// The text that is shown if there are no rows.
    pub empty: String,
    /// What the list leaves out; may be empty.
    pub note: String,
}

/// The list of projects.
#[derive(Debug, Clone, Template)]
#[template(path = "projects_page.html")]
pub struct ProjectsPage {
    pub frame: Frame,
    /// Which runs the page covers, in a sentence.
    pub coverage: String,
    pub source: Source,
    /// The projects, the one with the newest run first.
    pub rows: Vec<RunGroupRow>,
    /// The address of the list's first page, unless this is it.
    pub first: Option<String>,
    /// The address of the next page, if there is one.
    pub next: Option<String>,
    /// The text that is shown if there are no rows.
    pub empty: &'static str,
    /// A hint that is shown with `empty`; may be empty.
    pub empty_hint: &'static str,
}

/// The page of one project.
#[derive(Debug, Clone, Template)]
#[template(path = "project_page.html")]
pub struct ProjectPage {
    pub frame: Frame,
    pub name: String,
    /// Which runs the page covers, in a sentence.
    pub coverage: String,
    /// The busiest branches, as a filter; empty if there is nothing to choose.
    pub branch_choices: Vec<Choice>,
    pub source: Source,
    pub figures: Vec<KeyFigure>,
    pub flaky: TestList<FlakyRow>,
    pub slower: TestList<DurationRow>,
    /// When a test counts as slower, in a sentence.
    pub slower_rule: String,
    pub slowest: TestList<DurationRow>,
    /// The project's branches; empty if a branch is chosen.
    pub branches: Vec<RunGroupRow>,
    /// Which runs the list of branches covers.
    pub branches_note: String,
    /// The newest runs of the chosen branch.
    pub branch_runs: Vec<RunRow>,
    pub failed_runs: Vec<RunRow>,
    /// How many failed runs there are.
    pub failed_note: String,
    /// The address of the list of all of the project's runs.
    pub runs_href: String,
}
