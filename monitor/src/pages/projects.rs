//! PURE. The list of projects, and the rows that sum up the runs of a project or a branch.
//!
//! The cluster keeps no list of projects. A project exists because runs name it.

use super::PageModel;
use super::cluster_lookup::{ClusterLookup, NO_LIST};
use super::format::{counted, grouped, query};
use super::runs::{START_A_RUN, has_passed, row, state};
use api::run::{RunPage, RunRecord, RunState};
use triage::evidence::report::shorten;
use web::fragments::{Mark, Tone};
use web::pages::NavSection;
use web::projects::{OutcomeStrip, ProjectsPage, RunGroupRow};

/// The API path for the runs from which the list of projects is made. The limit is the largest that a node allows.
pub const RUNS_PATH: &str = "/api/runs?limit=1000&consistency=local";
/// Projects on one page of the list.
const PAGE_ROWS: usize = 100;
/// The most runs that a strip of outcomes shows.
pub(super) const STRIP_RUNS: usize = 30;
/// How often the project pages reload. They change slowly and cost more than other lists.
pub(super) const POLL_SECONDS: u64 = 30;

/// The page of a project; of all its branches if `branch` is empty.
///
/// The name goes into the query, because it may contain slashes or be `..`.
pub(super) fn project_href(project: &str, branch: &str) -> String {
    format!("/projects{}", query(&[("name", project), ("branch", branch)]))
}

/// Groups runs by a key. Groups and their runs keep the order of `runs`.
pub(super) fn group_by<'a, Key: PartialEq>(
    runs: &'a [RunRecord],
    key_of: impl Fn(&'a RunRecord) -> Key,
) -> Vec<(Key, Vec<&'a RunRecord>)> {
    let mut groups: Vec<(Key, Vec<&RunRecord>)> = Vec::new();
    for run in runs {
        let key = key_of(run);
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, group)) => group.push(run),
            None => groups.push((key, vec![run])),
        }
    }
    groups
}

/// The projects of these runs, each with its runs.
pub(super) fn by_project(runs: &[RunRecord]) -> Vec<(&str, Vec<&RunRecord>)> {
    let mut groups = group_by(runs, |run| run.spec.project.as_deref().unwrap_or_default());
    groups.retain(|(project, _)| !project.is_empty());
    groups
}

/// Sums up a group of runs. `runs` must be sorted newest first, and must not be empty.
pub(super) fn group_row(
    model: &PageModel,
    name: &str,
    href: Option<String>,
    runs: &[&RunRecord],
) -> RunGroupRow {
    let finished = runs.iter().filter(|run| run.state == RunState::Finished).count() as u64;
    let passed = runs.iter().filter(|run| has_passed(run)).count() as u64;
    let with_flaky = runs.iter().filter(|run| run.outcomes.flaky > 0).count() as u64;

    RunGroupRow {
        name: shorten(name, 120),
        href,
        latest: row(model, runs[0], &[]),
        strip: strip(model, &runs[..runs.len().min(STRIP_RUNS)]),
        passed: format!("{} of {}", grouped(passed), grouped(finished)),
        with_flaky: grouped(with_flaky),
    }
}

/// One mark for each run, the oldest first. The mark of a run that is running or was cancelled is grey.
fn strip(model: &PageModel, runs: &[&RunRecord]) -> OutcomeStrip {
    let outcome = |run: &&RunRecord| {
        let state = state(run, &model.view);
        let tone = if run.state == RunState::Finished { state.tone } else { Tone::Idle };
        Mark::new(tone, format!("Run {}: {}", run.run, state.text))
    };
    let outcomes: Vec<Mark> = runs.iter().rev().map(outcome).collect();

    let failed = outcomes.iter().filter(|outcome| outcome.is_bad()).count();
    OutcomeStrip { label: format!("{failed} of {} failed", counted(runs.len() as u64, "run")), outcomes }
}

/// One page of the list, which leaves out the first `skipped` projects.
pub fn projects_page(model: &PageModel, asked: &ClusterLookup<RunPage>, skipped: usize) -> ProjectsPage {
    let runs: &[RunRecord] = asked.value().map_or(&[], |page| &page.runs);
    let projects = by_project(runs);

    // The list may have become shorter since the link to this page was made.
    let skipped = if skipped < projects.len() { skipped } else { 0 };
    let end = projects.len().min(skipped + PAGE_ROWS);
    let rows: Vec<RunGroupRow> = projects[skipped..end]
        .iter()
        .map(|(project, runs)| group_row(model, project, Some(project_href(project, "")), runs))
        .collect();

    let mut coverage = "Open a project to see its flaky, slow and slower tests.".to_owned();
    if !rows.is_empty() {
        coverage += &format!(" This list covers the cluster's last {}.", counted(runs.len() as u64, "run"));
    }

    let mut frame = super::polling_frame(model, "Projects", NavSection::Projects);
    frame.poll_seconds = POLL_SECONDS;
    frame.refresh_seconds = Some(POLL_SECONDS);
    let is_answered = asked.value().is_some();
    ProjectsPage {
        frame,
        coverage,
        source: asked.source_notice(model),
        rows,
        first: (skipped > 0).then(|| "/projects".to_owned()),
        next: (end < projects.len()).then(|| format!("/projects?after={end}")),
        empty: if is_answered { "No projects yet" } else { NO_LIST },
        empty_hint: if is_answered { START_A_RUN } else { "" },
    }
}
