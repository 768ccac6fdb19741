//! PURE. The page of one project: its key figures (tiles with one number each), its branches and its failed runs.
//! The module `test_lists` builds the page's lists of tests.
//!
//! The *covered* runs are the newest ended runs of the chosen branch, from which the statistics are computed.
//!
//! Invariant: the work for a page is bounded whatever the history holds, and the page says which runs it covers.

mod test_lists;

pub use test_lists::TestFacts;

use super::PageModel;
use super::cluster_lookup::ClusterLookup;
use super::format::{LOCAL, counted, grouped, query};
use super::projects::{POLL_SECONDS, group_by, group_row, project_href};
use super::runs::{RunQuery, has_failed, has_passed, row};
use api::run::{BRANCH_LABEL, RunPage, RunRecord, RunState};
use api::trends::{MIN_PASSES, RECENT_PASSES, SLOWER_FACTOR, SLOWER_SECONDS};
use serde::Deserialize;
use std::cmp::Reverse;
use triage::evidence::report::{Span, seconds_between, shorten};
use web::components::KeyFigure;
use web::fragments::Tone;
use web::listings::Choice;
use web::pages::NavSection;
use web::projects::{ProjectPage, RunGroupRow};
use web::trend::Trend;

/// How many of the project's runs are requested. The list of branches is made from these runs.
const LISTED_RUNS: &str = "300";
/// The most runs whose tests are examined.
const COVERED_RUNS: usize = 50;
/// No further run is examined once the examined runs have this many tests together, which keeps the page fast.
const COVERED_TESTS: u64 = 60_000;
/// This many runs are examined however large they are, so that a slower test can be found.
const MIN_COVERED_RUNS: usize = MIN_PASSES + 2;
/// How many runs the lists of tests cover if the nodes' version is too old to compute trends.
const RUNS_WITHOUT_TRENDS: usize = 10;
/// Rows of the lists of flaky and of slower tests.
const SHOWN_TESTS: usize = 50;
const SHOWN_BRANCHES: usize = 20;
/// How many of the busiest branches the branch filter offers.
const OFFERED_BRANCHES: usize = 3;
/// Rows of the lists of failed runs and of a branch's runs.
const SHOWN_RUNS: usize = 10;

/// Which project is wanted, from the query string.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ProjectQuery {
    pub name: String,
    /// Empty for all branches.
    pub branch: String,
}

impl ProjectQuery {
    /// The coordinator's API path that lists the project's runs.
    pub fn path_of_runs(&self) -> String {
        // The empty `name` filter matches every run. It is there because a node searches its history, and not only its
        // memory, when a request has that filter.
        format!("/api/runs{}&name=", query(&[("project", &self.name), ("limit", LISTED_RUNS), LOCAL]))
    }

    /// The covered runs, the newest first.
    pub fn covered<'a>(&self, runs: &'a [RunRecord]) -> Vec<&'a RunRecord> {
        let mut covered = Vec::new();
        let mut tests = 0;
        for run in runs.iter().filter(|run| self.matches_branch(run) && run.state != RunState::Running) {
            let has_enough_tests = covered.len() >= MIN_COVERED_RUNS && tests >= COVERED_TESTS;
            if covered.len() == COVERED_RUNS || has_enough_tests {
                break;
            }
            tests += u64::from(run.outcomes.ended());
            covered.push(run);
        }
        covered
    }

    /// Whether the run passes the branch filter.
    pub fn matches_branch(&self, run: &RunRecord) -> bool {
        self.branch.is_empty() || branch_of(run) == self.branch
    }

    /// The coordinator's API path for the trends of the covered runs; none if no test has ended in them.
    pub fn path_of_trends(&self, runs: &[RunRecord]) -> Option<String> {
        let with_tests = self.covered(runs).into_iter().filter(|run| run.outcomes.ended() > 0);
        let numbers: Vec<String> = with_tests.map(|run| run.run.to_string()).collect();
        if numbers.is_empty() {
            return None;
        }

        let limit = SHOWN_TESTS.to_string();
        Some(format!("/api/tests/trends{}", query(&[("runs", &numbers.join(",")), ("limit", &limit)])))
    }

    /// The API path that lists the project's tests in this order, for nodes whose release has no trends.
    pub fn path_of_history(&self, order: &str) -> String {
        let last = RUNS_WITHOUT_TRENDS.to_string();
        let limit = SHOWN_TESTS.to_string();
        let fields =
            [("project", self.name.as_str()), ("order", order), ("last", &last), ("limit", &limit), LOCAL];
        format!("/api/tests/history{}", query(&fields))
    }
}

/// A run's branch; empty if it has none.
fn branch_of(run: &RunRecord) -> &str {
    run.spec.labels.get(BRANCH_LABEL).map_or("", String::as_str)
}

pub fn project_page(
    model: &PageModel,
    wanted: &ProjectQuery,
    lookup: &ClusterLookup<RunPage>,
    facts: &TestFacts,
) -> ProjectPage {
    let runs: &[RunRecord] = lookup.value().map_or(&[], |page| &page.runs);
    let covered = wanted.covered(runs);
    let tests = test_lists::lists(model, facts, &covered);

    let mut source = lookup.source_notice(model);
    for sentence in tests.missing {
        if !source.missing.contains(&sentence) {
            source.missing.push(sentence);
        }
    }

    let branches = group_by(runs, branch_of);
    let mut branch_rows = Vec::new();
    let mut branch_runs = Vec::new();
    if wanted.branch.is_empty() {
        branch_rows = rows_of_branches(model, wanted, &branches);
    } else {
        let of_branch = runs.iter().filter(|run| wanted.matches_branch(run));
        branch_runs = of_branch.take(SHOWN_RUNS).map(|run| row(model, run, runs)).collect();
    }

    let failed: Vec<&RunRecord> = covered.iter().copied().filter(|run| has_failed(run)).collect();
    let mut failed_note = format!("{} of {}", failed.len(), counted(covered.len() as u64, "run"));
    if failed.len() > SHOWN_RUNS {
        failed_note += &format!("; the newest {SHOWN_RUNS} are shown");
    }

    let name = shorten(&wanted.name, 120);
    let mut frame = super::polling_frame(model, &format!("Project {name}"), NavSection::Projects);
    frame.poll_seconds = POLL_SECONDS;
    frame.refresh_seconds = Some(POLL_SECONDS);

    ProjectPage {
        frame,
        name,
        coverage: coverage(wanted, &covered),
        branch_choices: branch_choices(wanted, &branches),
        source,
        figures: vec![
            count_figure("Flaky tests", tests.flaky_total).href("#flaky"),
            count_figure("Became slower", tests.slower_total).href("#slower"),
            pass_rate(&covered).href("#failed"),
            median_duration(&covered),
        ],
        flaky: tests.flaky,
        slower: tests.slower,
        slower_rule: format!(
            "Each of the test's last {RECENT_PASSES} passes took over {SLOWER_FACTOR} times as long as it used to, and \
             over {SLOWER_SECONDS} s longer."
        ),
        slowest: tests.slowest,
        branches: branch_rows,
        branches_note: branches_note(branches.len(), runs.len()),
        branch_runs,
        failed_runs: failed.iter().take(SHOWN_RUNS).map(|run| row(model, run, &[])).collect(),
        failed_note,
        runs_href: RunQuery { project: wanted.name.clone(), ..RunQuery::default() }.href(),
    }
}

/// The sentence that says which runs the statistics cover.
fn coverage(wanted: &ProjectQuery, covered: &[&RunRecord]) -> String {
    let branches = match wanted.branch.as_str() {
        "" => "all branches".to_owned(),
        branch => format!("branch {}", shorten(branch, 80)),
    };
    let Some(oldest) = covered.last() else { return format!("No run has ended yet on {branches}.") };

    let runs = counted(covered.len() as u64, "ended run");
    format!("The last {runs} on {branches}, since {} UTC.", oldest.started_at.strftime("%Y-%m-%d %H:%M"))
}

/// The choices of the branch filter: "All branches", the branches with the most runs, and the chosen branch.
fn branch_choices(wanted: &ProjectQuery, branches: &[(&str, Vec<&RunRecord>)]) -> Vec<Choice> {
    if branches.len() < 2 && wanted.branch.is_empty() {
        return Vec::new();
    }

    let mut busiest: Vec<_> = branches.iter().filter(|(branch, _)| !branch.is_empty()).collect();
    busiest.sort_by_key(|(_, runs)| Reverse(runs.len()));
    let mut offered = vec![""];
    offered.extend(busiest.iter().take(OFFERED_BRANCHES).map(|(branch, _)| *branch));
    if !offered.contains(&wanted.branch.as_str()) {
        offered.push(&wanted.branch);
    }

    let choice = |branch: &str| Choice {
        name: if branch.is_empty() { "All branches".to_owned() } else { shorten(branch, 24) },
        count: String::new(),
        href: project_href(&wanted.name, branch),
        chosen: branch == wanted.branch,
    };
    offered.into_iter().map(choice).collect()
}

fn rows_of_branches(
    model: &PageModel,
    wanted: &ProjectQuery,
    branches: &[(&str, Vec<&RunRecord>)],
) -> Vec<RunGroupRow> {
    let branch_row = |(branch, runs): &(&str, Vec<&RunRecord>)| {
        if branch.is_empty() {
            return group_row(model, "No branch", None, runs);
        }
        group_row(model, branch, Some(project_href(&wanted.name, branch)), runs)
    };
    branches.iter().take(SHOWN_BRANCHES).map(branch_row).collect()
}

fn branches_note(branches: usize, runs: usize) -> String {
    let runs = counted(runs as u64, "run");
    if branches > SHOWN_BRANCHES {
        return format!("The newest {SHOWN_BRANCHES} of {branches} in the last {runs}");
    }
    format!("In the last {runs}, including any still running")
}

/// The tile for a count of problematic tests. An unknown count must not look like zero.
fn count_figure(label: &str, count: Option<u64>) -> KeyFigure {
    match count {
        None => KeyFigure::new(label, "–").note("not known"),
        Some(0) => KeyFigure::new(label, "0"),
        Some(count) => KeyFigure::new(label, grouped(count)).tone(Tone::Warn),
    }
}

fn pass_rate(covered: &[&RunRecord]) -> KeyFigure {
    const LABEL: &str = "Runs that passed";
    let finished = covered.iter().filter(|run| run.state == RunState::Finished).count();
    let passed = covered.iter().filter(|run| has_passed(run)).count();
    if finished == 0 {
        return KeyFigure::new(LABEL, "–").note("no run has finished");
    }

    let note = format!("{passed} of {}", counted(finished as u64, "finished run"));
    KeyFigure::new(LABEL, (passed * 100 / finished).to_string()).unit("%").note(note)
}

fn median_duration(covered: &[&RunRecord]) -> KeyFigure {
    const LABEL: &str = "Run duration";
    let finished = covered.iter().rev().filter(|run| run.state == RunState::Finished);
    let seconds: Vec<Option<f64>> =
        finished.map(|run| Some(seconds_between(run.started_at, run.finished_at?))).collect();

    let mut sorted: Vec<f64> = seconds.iter().flatten().copied().collect();
    sorted.sort_by(f64::total_cmp);
    let Some(median) = sorted.get(sorted.len() / 2) else {
        return KeyFigure::new(LABEL, "–").note("no run has finished");
    };
    let trend = Trend::new(&seconds, "The duration of each run");
    KeyFigure::new(LABEL, Span(*median).to_string()).note("median").trend(trend)
}

#[cfg(test)]
mod tests;
