//! PURE. The page that lists runs, and the overview's section with the newest runs.
//!
//! A run consists of tests or, if `spec.tests` is 0, of plain tasks. Its progress is counted in whichever it has.

use super::PageModel;
use super::cluster_lookup::{ClusterLookup, NO_LIST};
use super::format::{LOCAL, grouped, moment, query};
use super::last_known;
use super::projects::project_href;
use super::time_left::{about, progress, seconds_left};
use api::cluster::Slots;
use api::run::{BRANCH_LABEL, RunPage, RunRecord, RunResult, RunState};
use api::run_search::{RESULTS, RunSearch};
use api::task::PAGE_MAX;
use api::worker::WorkerState;
use triage::ClusterView;
use triage::evidence::report::{Span, seconds_between, shorten};
use web::fragments::{Mark, Tone};
use web::listings::{Choice, Entry};
use web::pages::NavSection;
use web::runs::{Figure, NewestRuns, Progress, RunRow, RunSearchForm, RunsPage, Stretch};

/// Every state, in the order in which it is offered.
const STATES: [RunState; 3] = [RunState::Running, RunState::Finished, RunState::Cancelled];
/// Rows of a page.
pub const PAGE_ROWS: usize = 50;
/// The API path for the overview's runs. It asks for more runs than are shown, to estimate durations from the older
/// runs.
pub const NEWEST_PATH: &str = "/api/runs?limit=30&consistency=local";
/// The overview always shows this many of the newest runs.
const SHOWN_NEWEST: usize = 5;
/// The overview adds older runs that are still running, up to this many rows in total.
const SHOWN_RUNNING: usize = 10;
/// How much of a commit's hash is shown.
const SHOWN_COMMIT_CHARS: usize = 12;
/// The minimum length of a bar's segment, out of 1000: one failed test among thousands stays visible.
const MIN_SEGMENT_WIDTH: u32 = 6;
/// Runs are shown as paused once there has been no leader for this long. Tests keep running during a short election.
const LEADERLESS_SECONDS: f64 = 2.0;

/// Which runs are wanted, from the query string.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunQuery {
    /// Only in this state.
    pub state: Option<RunState>,
    /// Only those whose name contains this.
    pub name: String,
    /// Only of this project.
    pub project: String,
    /// Only those that meet these further conditions.
    pub search: RunSearch,
    /// Only runs with a lower number than this.
    pub before: Option<u64>,
}

impl RunQuery {
    /// Parses a state's name, such as `running`.
    pub fn state_named(name: &str) -> Option<RunState> {
        STATES.into_iter().find(|state| state.as_str() == name)
    }

    /// The query's parameters, which the page and the API name alike.
    fn fields(&self) -> Vec<(&'static str, String)> {
        let mut fields = vec![
            ("state", self.state.map_or("", RunState::as_str).to_owned()),
            ("name", self.name.clone()),
            ("project", self.project.clone()),
        ];
        fields.extend(self.search.parameters());
        fields.push(("before", self.before.map(|run| run.to_string()).unwrap_or_default()));
        fields
    }

    /// The address of the monitor's page that lists these runs.
    pub(super) fn href(&self) -> String {
        let fields = self.fields();
        format!("/runs{}", query(&Vec::from_iter(fields.iter().map(|(name, value)| (*name, value.as_str())))))
    }

    /// The coordinator's API path that lists these runs.
    pub fn path(&self) -> String {
        self.path_with_limit(PAGE_ROWS)
    }

    /// The API path for a node that is too old to apply `search`. It lists the runs that the monitor has to search.
    pub fn path_without_search(&self) -> String {
        let path = RunQuery { search: RunSearch::default(), ..self.clone() }.path_with_limit(PAGE_MAX);
        // A node that is asked for a name, even an empty one, also lists the runs in its history.
        if self.name.is_empty() { path + "&name=" } else { path }
    }

    fn path_with_limit(&self, limit: usize) -> String {
        let fields = self.fields();
        let limit = limit.to_string();
        let mut fields: Vec<(&str, &str)> =
            fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
        fields.extend([("limit", limit.as_str()), LOCAL]);
        format!("/api/runs{}", query(&fields))
    }
}

/// The values of the form's fields for a search.
fn search_form(search: &RunSearch) -> RunSearchForm {
    let time = |at: Option<jiff::Timestamp>| {
        at.map(|at| at.strftime("%Y-%m-%dT%H:%M:%S").to_string()).unwrap_or_default()
    };
    let any = Entry { value: String::new(), name: "any".into(), chosen: search.result.is_none() };
    let results = RESULTS.map(|(result, value)| Entry {
        value: value.into(),
        name: result.as_str().into(),
        chosen: search.result == Some(result),
    });

    RunSearchForm {
        is_used: !search.is_empty(),
        branch: search.branch.clone().unwrap_or_default(),
        user: search.user.clone().unwrap_or_default(),
        results: std::iter::once(any).chain(results).collect(),
        since: time(search.since),
        until: time(search.until),
    }
}

pub(super) fn run_href(run: u64) -> String {
    format!("/runs/{run}")
}

pub(super) fn has_failed(run: &RunRecord) -> bool {
    run.result() == Some(RunResult::Failed)
}

pub(super) fn has_passed(run: &RunRecord) -> bool {
    run.result() == Some(RunResult::Passed)
}

/// A run's state, in a word. `holdfast runs` uses the same words.
pub(super) fn state(run: &RunRecord, view: &ClusterView) -> Mark {
    let is_delayed = view.service.is_out() || view.service.work_stalled;
    match run.state {
        RunState::Running if is_delayed => Mark::new(Tone::Warn, "delayed"),
        // The mark is not red, because red would suggest that the run has ended and failed.
        RunState::Running if run.has_failures() => Mark::new(Tone::Warn, "running"),
        RunState::Running => Mark::new(Tone::Good, "running"),
        RunState::Cancelled => Mark::new(Tone::Warn, "cancelled"),
        RunState::Finished => match run.result() {
            Some(result @ RunResult::Passed) => Mark::new(Tone::Good, result.as_str()),
            Some(result @ RunResult::Failed) => Mark::new(Tone::Bad, result.as_str()),
            other => Mark::new(Tone::Warn, other.map_or(run.state.as_str(), RunResult::as_str)),
        },
    }
}

/// The coloured segments of a run's progress bar, in thousandths of its width. `all` is the number of tests or tasks.
fn bar(run: &RunRecord, all: u64) -> Vec<Stretch> {
    let outcomes = &run.outcomes;
    let tasks = &run.tasks;
    let parts = match run.spec.tests {
        0 => [(tasks.completed, "good"), (tasks.cancelled, "idle"), (0, "warn"), (tasks.failed, "bad")],
        _ => [
            (outcomes.passed, "good"),
            (outcomes.skipped, "idle"),
            (outcomes.flaky, "warn"),
            (outcomes.failed + outcomes.errors, "bad"),
        ],
    };

    let thousandths = |count: u64| (count * 1_000 / all.max(1)) as u32;
    let mut counted = 0;
    let mut segments = Vec::new();
    for (count, class) in parts.into_iter().filter(|(count, _)| *count > 0) {
        let x = thousandths(counted);
        counted += u64::from(count);
        let width = (thousandths(counted) - x).max(MIN_SEGMENT_WIDTH);
        // A segment that was widened must still end inside the bar.
        segments.push(Stretch { x: x.min(1_000 - width), width, class });
    }
    segments
}

/// The run's problems, such as failed or flaky tests, each with its count.
fn troubles(run: &RunRecord) -> Vec<Mark> {
    let (done, all) = progress(run);
    let has_ended = run.state != RunState::Running;
    let without_result = if has_ended && run.spec.tests > 0 { all - done } else { 0 };
    let counts = [
        (Tone::Bad, u64::from(run.outcomes.failed), "failed"),
        (Tone::Bad, u64::from(run.outcomes.errors), "with errors"),
        (Tone::Bad, if run.spec.tests == 0 { u64::from(run.tasks.failed) } else { 0 }, "failed"),
        (Tone::Bad, run.spec.not_collected.len() as u64, "not collected"),
        (Tone::Warn, u64::from(run.outcomes.flaky), "flaky"),
        (Tone::Warn, without_result, "without a result"),
    ];
    let counted = counts.into_iter().filter(|(_, n, _)| *n > 0);
    counted.map(|(tone, n, what)| Mark::new(tone, format!("{} {what}", grouped(n)))).collect()
}

/// A run's row in a list. The previous run of the same name, if it is in `others`, improves the time estimate.
pub(super) fn row(model: &PageModel, run: &RunRecord, others: &[RunRecord]) -> RunRow {
    let (done, all) = progress(run);
    let known_at = model.view.known_at;
    let noun = if run.spec.tests == 0 { "task" } else { "test" };
    let noun = if all == 1 { noun.to_owned() } else { format!("{noun}s") };
    let text = match run.state {
        RunState::Finished if done == all => format!("{} {noun}", grouped(all)),
        _ => format!("{} of {} {noun}", grouped(done), grouped(all)),
    };

    let spec = &run.spec;
    let project = spec.project.as_ref().map(|project| (shorten(project, 80), project_href(project, "")));
    let remaining_seconds = if is_dispatching(&model.view) {
        seconds_left(run, previous_run(run, others), known_at)
    } else {
        None
    };
    RunRow {
        href: run_href(run.run),
        name: shorten(&spec.name, 120),
        number: run.run,
        state: state(run, &model.view),
        progress: Progress { text, stretches: bar(run, all) },
        troubles: troubles(run),
        project,
        branch: spec.labels.get(BRANCH_LABEL).map(|branch| shorten(branch, 60)),
        commit: spec.commit.as_ref().map(|commit| commit.chars().take(SHOWN_COMMIT_CHARS).collect()),
        by: shorten(spec.started_by.as_deref().unwrap_or_default(), 60),
        started: moment(run.started_at, model.view.at),
        took: match run.finished_at {
            Some(at) => Span(seconds_between(run.began_at(), at)).to_string(),
            None => Span(seconds_between(run.began_at(), model.view.at).round()).to_string(),
        },
        is_running: run.finished_at.is_none(),
        left: remaining_seconds.map(|seconds| format!("{} left", about(seconds))).unwrap_or_default(),
    }
}

/// The finished runs of the same name and project before `run`.
pub fn earlier_runs<'a>(run: &RunRecord, others: &'a [RunRecord]) -> impl Iterator<Item = &'a RunRecord> {
    others.iter().filter(|other| {
        other.run < run.run
            && other.state == RunState::Finished
            && (&other.spec.name, &other.spec.project) == (&run.spec.name, &run.spec.project)
    })
}

/// The last finished run of the same name and project before `run`.
pub(super) fn previous_run<'a>(run: &RunRecord, others: &'a [RunRecord]) -> Option<&'a RunRecord> {
    earlier_runs(run, others).max_by_key(|other| other.run)
}

/// How many tests or tasks of a running run have not ended. It is 0 for a run that has ended.
fn unfinished_count(run: &RunRecord) -> u64 {
    let (done, all) = progress(run);
    if run.state == RunState::Running { all - done } else { 0 }
}

/// How many tests or tasks wait for a worker. Only a leader knows which are running, so without one all unfinished
/// tests count.
fn waiting_count(run: &RunRecord, view: &ClusterView) -> u64 {
    let running = if view.leader.is_some() { u64::from(run.tasks.running) } else { 0 };
    unfinished_count(run).saturating_sub(running)
}

/// Whether waiting tests are given to workers.
fn is_dispatching(view: &ClusterView) -> bool {
    view.leader.is_some() && view.work.as_ref().is_none_or(|work| !work.maintenance.enabled)
}

/// A notice that says why the tests of `runs` are paused, and that no test is lost. Empty if they are not paused.
pub(super) fn pause_notice(view: &ClusterView, runs: &[&RunRecord]) -> String {
    let unfinished: u64 = runs.iter().map(|run| unfinished_count(run)).sum();
    let is_leaderless = view.leaderless_seconds.is_some_and(|seconds| seconds >= LEADERLESS_SECONDS);
    // Only a leader's report on the work is current enough to tell that maintenance is on.
    let maintenance_report =
        if view.leader.is_some() { view.work.as_ref().filter(|work| work.maintenance.enabled) } else { None };
    let is_paused = is_leaderless || maintenance_report.is_some();

    // If the cluster itself was lost, the notice must not promise that no test is lost.
    if unfinished == 0 || !is_paused || view.lost_cluster.is_some() {
        return String::new();
    }

    let why = if maintenance_report.is_some() {
        "maintenance is on"
    } else if view.has_majority() {
        "no leader"
    } else {
        "no quorum"
    };
    let since = maintenance_report.and_then(|work| work.maintenance.since).unwrap_or(view.known_at);
    let since = moment(since, view.at).text;
    let reassurance = if unfinished == 1 { "test waits, it is not lost" } else { "tests wait, none is lost" };
    format!("Paused since {since}: {why}. {} {reassurance}.", grouped(unfinished))
}

/// A page of runs.
pub fn runs_page(model: &PageModel, wanted: &RunQuery, asked: &ClusterLookup<RunPage>) -> RunsPage {
    let runs: &[RunRecord] = asked.value().map_or(&[], |page| &page.runs);
    let with_state = |state| RunQuery { state, before: None, ..wanted.clone() };
    let choice = |state: Option<RunState>| Choice {
        name: program::capital(state.map_or("all", RunState::as_str)),
        count: String::new(),
        href: with_state(state).href(),
        chosen: wanted.state == state,
    };
    let is_filtered = *wanted != RunQuery::default();

    let (empty, empty_hint) = match asked.value() {
        None => (NO_LIST, ""),
        Some(page) if page.next.is_some() => ("No match so far", "The next page searches older runs."),
        Some(_) if wanted.before.is_some() => ("There are no older runs", ""),
        Some(_) if is_filtered => (
            "No run matches",
            "A run's name may be given in part, but a project, a branch or a user only in full.",
        ),
        Some(_) => (NO_RUNS, START_A_RUN),
    };

    let next = asked.value().and_then(|page| page.next);
    RunsPage {
        frame: super::polling_frame(model, "Runs", NavSection::Runs),
        states: std::iter::once(None).chain(STATES.map(Some)).map(choice).collect(),
        state: wanted.state.map_or("", RunState::as_str).to_owned(),
        name: wanted.name.clone(),
        project: wanted.project.clone(),
        search: search_form(&wanted.search),
        source: asked.source_notice(model),
        paused: pause_notice(&model.view, &runs.iter().collect::<Vec<_>>()),
        rows: runs.iter().map(|run| row(model, run, runs)).collect(),
        empty,
        empty_hint,
        first: wanted.before.map(|_| with_state(wanted.state).href()),
        next: next.map(|before| RunQuery { before: Some(before), ..wanted.clone() }.href()),
    }
}

const NO_RUNS: &str = "No runs yet";
pub(super) const START_A_RUN: &str = "To start a run, type `holdfast test pytest` in a project's folder.";

/// The overview's section with the newest runs. `page` is `None` if no node has ever answered with a list of runs.
pub(super) fn newest(model: &PageModel, page: Option<&RunPage>) -> NewestRuns {
    let runs: &[RunRecord] = page.map_or(&[], |page| &page.runs);
    let is_shown = |(nth, run): &(usize, &RunRecord)| *nth < SHOWN_NEWEST || run.state == RunState::Running;
    let shown = runs.iter().enumerate().filter(is_shown).map(|(_, run)| run).take(SHOWN_RUNNING);

    // Without a leader the data may be outdated, so the section names the node that it came from.
    let last_known_work = if model.view.leader.is_none() { model.view.work.as_ref() } else { None };
    NewestRuns {
        figures: figures(model, runs),
        source: last_known_work.map(|work| last_known(&model.view, &work.from)).unwrap_or_default(),
        paused: pause_notice(&model.view, &runs.iter().collect::<Vec<_>>()),
        rows: shown.map(|run| row(model, run, runs)).collect(),
        empty: page.map_or("No node has listed its runs yet", |_| NO_RUNS),
        empty_hint: page.map_or("", |_| START_A_RUN),
    }
}

/// The numbers above the newest runs: busy slots if there is a leader, and waiting tests if a run is running.
fn figures(model: &PageModel, runs: &[RunRecord]) -> Vec<Figure> {
    let view = &model.view;
    let figure = |value: String, name: &str, detail: String| Figure { value, name: name.to_owned(), detail };
    let mut figures = Vec::new();
    if let Some(work) = &view.work
        && view.leader.is_some()
    {
        let connected = [WorkerState::Active, WorkerState::Busy, WorkerState::Draining, WorkerState::Held];
        let workers: u64 = connected.iter().filter_map(|state| work.workers.get(state)).sum();
        let on_workers =
            if workers == 1 { "on 1 worker".to_owned() } else { format!("on {} workers", grouped(workers)) };
        let Slots { busy, total } = work.slots;
        figures.push(figure(format!("{} of {}", grouped(busy), grouped(total)), "slots busy", on_workers));
    }

    let waiting: u64 = runs.iter().map(|run| waiting_count(run, view)).sum();
    if runs.iter().any(|run| run.state == RunState::Running) {
        let estimates =
            runs.iter().filter_map(|run| seconds_left(run, previous_run(run, runs), view.known_at));
        let longest = if is_dispatching(view) { estimates.max_by(f64::total_cmp) } else { None };
        figures.push(figure(grouped(waiting), "tests waiting", longest.map(about).unwrap_or_default()));
    }
    figures
}

#[cfg(test)]
pub(super) mod tests;
