//! PURE. The page of one run: its status, and lists of its tests.
//!
//! The page has one list per [`Tab`], and shows one at a time. It is built in two steps. First
//! [`ListQuery::question`] says which request fetches the shown list. The caller sends that request to a node, and then
//! passes the node's [`Answer`] to [`run_page`].
//!
//! A run of shell commands has no tests, so its lists show tasks in their place.

use super::PageModel;
use super::cluster_lookup::{ClusterLookup, NO_LIST};
use super::format::{LOCAL, grouped, percent_of, query};
use super::runs::{pause_notice, previous_run, row, run_href};
use super::tasks::{task_href, task_rows};
use super::test_results::{Context, failures, test_rows};
use super::time_left::progress;
use api::run::{
    PREPARING_LABEL, RunPage, RunRecord, RunState, RunTestPage, RunWorker, RunWorkers, RunningBatch,
    RunningBatches, UNCOMMITTED_LABEL,
};
use api::task::TaskPage;
use triage::ClusterView;
use triage::account::command::cluster_option;
use triage::evidence::report::{Span, seconds_between, shorten};
use web::components::KeyFigure;
use web::fragments::{Command, Mark, Tone};
use web::listings::{Choice, Source};
use web::pages::{Frame, NavSection};
use web::runs::{BatchRow, RunListing, RunWorkerRow};

/// Failures per page. Failures with the same error are grouped within a page, but not across pages.
const FAILURES_PER_PAGE: usize = 200;
/// Tests or tasks per page, in all other lists.
const TESTS_PER_PAGE: usize = 100;
/// The most files that are named among those whose tests the runner could not collect.
const SHOWN_NOT_COLLECTED: usize = 50;
/// Without JavaScript, the page reloads at this interval. A reload closes the sections that the reader has expanded.
const REFRESH_SECONDS: u64 = 15;

/// Which of the run's tests are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tab {
    /// Those that failed, by error.
    Failed,
    /// The longest first.
    Slowest,
    /// Tests that failed and then passed in a rerun.
    Flaky,
    /// Left out by the runner.
    Skipped,
    /// Those that workers are running now.
    Running,
    /// All, in the order in which they were collected.
    All,
    /// Grouped by the worker that ran them.
    Workers,
}

impl Tab {
    const ALL: [Tab; 7] =
        [Tab::Failed, Tab::Slowest, Tab::Flaky, Tab::Skipped, Tab::Running, Tab::All, Tab::Workers];

    /// The tab's name in URLs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Tab::Failed => "failed",
            Tab::Slowest => "slowest",
            Tab::Flaky => "flaky",
            Tab::Skipped => "skipped",
            Tab::Running => "running",
            Tab::All => "all",
            Tab::Workers => "workers",
        }
    }

    /// The list of that name.
    pub fn named(name: &str) -> Option<Tab> {
        Tab::ALL.into_iter().find(|tab| tab.as_str() == name)
    }

    /// The tab that is shown if the URL names none.
    ///
    /// A filter searches all tests. Otherwise failures matter most, then running tests, and then slow ones.
    fn default_for(run: &RunRecord, is_filtered: bool, has_leader: bool) -> Tab {
        if is_filtered {
            Tab::All
        } else if run.outcomes.failed + run.outcomes.errors > 0 {
            Tab::Failed
        } else if run.state == RunState::Running && has_leader {
            Tab::Running
        } else if !has_tests(run) || !has_leader {
            Tab::All
        } else {
            Tab::Slowest
        }
    }
}

/// Whether the run consists of tests, as opposed to shell commands.
fn has_tests(run: &RunRecord) -> bool {
    run.spec.tests > 0
}

/// Which list of a run is wanted, from the query string.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListQuery {
    pub tab: Option<Tab>,
    /// Only tests whose name contains this text.
    pub find: String,
    /// Only tests that this worker ran.
    pub worker: String,
    /// The node's cursor at which the page begins; empty on the first page.
    pub after: String,
}

/// The API path from which a tab's list is fetched. The variant says which type the response has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// For a [`RunTestPage`].
    Tests(String),
    /// For [`RunningBatches`].
    Running(String),
    /// For a [`TaskPage`].
    Tasks(String),
    /// For [`RunWorkers`].
    Workers(String),
}

/// A coordinator's response to a [`Question`].
#[derive(Debug, Clone)]
pub enum Answer {
    /// To [`Question::Tests`].
    Tests(ClusterLookup<RunTestPage>),
    /// To [`Question::Running`].
    Running(ClusterLookup<RunningBatches>),
    /// To [`Question::Tasks`].
    Tasks(ClusterLookup<TaskPage>),
    /// To [`Question::Workers`].
    Workers(ClusterLookup<RunWorkers>),
}

impl ListQuery {
    fn is_filtered(&self) -> bool {
        !self.find.is_empty() || !self.worker.is_empty()
    }

    /// The tab that the URL names, or else the default tab.
    fn shown_tab(&self, run: &RunRecord, has_leader: bool) -> Tab {
        // Only a leader knows what is running now. Without one, the default tab replaces the Running tab.
        let chosen = self.tab.filter(|tab| has_leader || *tab != Tab::Running);
        chosen.unwrap_or_else(|| Tab::default_for(run, self.is_filtered(), has_leader))
    }

    fn href(&self, run: u64) -> String {
        let tab = self.tab.map_or("", Tab::as_str);
        let fields = [("show", tab), ("find", &self.find), ("worker", &self.worker), ("after", &self.after)];
        format!("{}{}", run_href(run), query(&fields))
    }

    /// The address of the list's first page. `None` if this query is for the first page.
    fn first_page_href(&self, run: u64) -> Option<String> {
        if self.after.is_empty() {
            return None;
        }
        Some(ListQuery { after: String::new(), ..self.clone() }.href(run))
    }

    /// The worker to which the list is limited, and the address of the same list for all workers.
    fn worker_filter(&self, run: u64) -> Option<(String, String)> {
        if self.worker.is_empty() {
            return None;
        }
        let all_workers = ListQuery { worker: String::new(), after: String::new(), ..self.clone() };
        Some((self.worker.clone(), all_workers.href(run)))
    }

    /// The request that fetches the shown list from a coordinator.
    pub fn question(&self, run: &RunRecord, has_leader: bool) -> Question {
        let number = run.run;
        let tab = self.shown_tab(run, has_leader);
        match tab {
            Tab::Running => Question::Running(format!("/api/runs/{number}/running")),
            Tab::Workers => Question::Workers(format!("/api/runs/{number}/workers{}", query(&[LOCAL]))),
            Tab::Failed | Tab::Slowest | Tab::Flaky | Tab::Skipped | Tab::All => {
                if has_tests(run) {
                    Question::Tests(self.path_of_tests(number, tab))
                } else {
                    Question::Tasks(self.path_of_tasks(number))
                }
            }
        }
    }

    /// The API path that lists the run's tests for `tab`.
    fn path_of_tests(&self, run: u64, tab: Tab) -> String {
        let outcome = match tab {
            Tab::Failed => "bad",
            Tab::Flaky => "flaky",
            Tab::Skipped => "skipped",
            _ => "",
        };
        let order = if tab == Tab::Slowest { "slowest" } else { "listed" };
        let page_size = if tab == Tab::Failed { FAILURES_PER_PAGE } else { TESTS_PER_PAGE };

        let limit = page_size.to_string();
        let fields = [
            ("outcome", outcome),
            ("order", order),
            ("find", &self.find),
            ("worker", &self.worker),
            ("limit", &limit),
            ("after", &self.after),
            LOCAL,
        ];
        format!("/api/runs/{run}/tests{}", query(&fields))
    }

    /// The API path that lists the tasks of a run of shell commands, the newest first.
    fn path_of_tasks(&self, run: u64) -> String {
        let number = run.to_string();
        let limit = TESTS_PER_PAGE.to_string();
        let fields =
            [("run", number.as_str()), ("order", "newest"), ("limit", &limit), ("after", &self.after), LOCAL];
        format!("/api/tasks{}", query(&fields))
    }
}

/// The coordinator's API path that lists earlier runs of the same name and project.
pub fn path_of_former(run: &RunRecord) -> String {
    let project = run.spec.project.as_deref().unwrap_or_default();
    let number = run.run.to_string();
    let name = run.spec.name.as_str();
    let fields = [("name", name), ("project", project), ("before", &number), ("limit", "10"), LOCAL];
    format!("/api/runs{}", query(&fields))
}

/// The page of `run`.
///
/// `earlier` is a node's answer to [`path_of_former`], and `answer` is a node's answer to `wanted.question(..)`. The caller
/// adds the section of [`super::run_time`].
pub fn run_page(
    model: &PageModel,
    run: &RunRecord,
    earlier: Option<&RunPage>,
    wanted: &ListQuery,
    answer: &Answer,
) -> web::runs::RunPage {
    let earlier_runs: &[RunRecord] = earlier.map_or(&[], |page| &page.runs);
    let run_row = row(model, run, earlier_runs);

    let has_leader = model.view.leader.is_some();
    let tab = wanted.shown_tab(run, has_leader);
    let list = list(model, run, wanted, tab, answer);
    let note = list_note(run, wanted, tab, answer, &list);

    let delaying_incidents =
        model.records.iter().filter(|record| record.impact.runs_delayed.contains(&run.run));
    let not_collected = run.spec.not_collected.iter().take(SHOWN_NOT_COLLECTED);
    let mut page = web::runs::RunPage {
        frame: page_frame(model, run, &run_row),
        summary: summary(run, &run_row),
        uncommitted: run.spec.labels.get(UNCOMMITTED_LABEL).map(|files| shorten(files, 160)),
        preparing: preparing(run),
        trace: run
            .spec
            .labels
            .get(api::run::TRACE_LABEL)
            .map(|id| (shorten(id, 64), model.links.of_trace(id))),
        paused: pause_notice(&model.view, &[run]),
        delayed_by: delaying_incidents.map(|record| super::incidents::row(record, model.view.at)).collect(),
        time: None,
        is_list_first: run.has_failures(),
        figures: figures(run, &run_row),
        not_collected: not_collected
            .map(|error| (shorten(&error.place, 300), shorten(&error.message, 600)))
            .collect(),
        not_collected_more: run.spec.not_collected.len().saturating_sub(SHOWN_NOT_COLLECTED),
        tabs: tabs(run, wanted, tab, has_leader),
        is_of_tests: has_tests(run),
        // The search form searches the tab that the reader chose. If the reader chose none, it searches all tests.
        find_in: wanted.tab.unwrap_or(Tab::All).as_str(),
        find: wanted.find.clone(),
        worker: wanted.worker_filter(run.run),
        source: list.source,
        listed: list.listed,
        note,
        first: wanted.first_page_href(run.run),
        next: list.next.map(|after| ListQuery { after, tab: Some(tab), ..wanted.clone() }.href(run.run)),
        commands: commands(run, &model.view),
        before: previous_run(run, earlier_runs).map(|previous| row(model, previous, &[])),
        run: run_row,
    };

    // A link to another list leads down to it.
    if !page.is_list_first {
        let tabs = page.tabs.iter_mut().map(|tab| &mut tab.href);
        for href in tabs.chain(&mut page.first).chain(&mut page.next) {
            href.push_str("#tests-title");
        }
    }
    page
}

/// The page's title, and how the page keeps itself up to date.
fn page_frame(model: &PageModel, run: &RunRecord, run_row: &web::runs::RunRow) -> Frame {
    let (done, all) = progress(run);
    let title = match run.state {
        RunState::Running => format!("{} %, {} #{}", done * 100 / all.max(1), run_row.name, run.run),
        _ => format!("{} #{}: {}", run_row.name, run.run, run_row.state.text),
    };

    let mut frame = super::polling_frame(model, &title, NavSection::Runs);
    if run.state == RunState::Running {
        frame.refresh_seconds = Some(REFRESH_SECONDS);
    } else {
        // A run that has ended does not change, so the page is not fetched again.
        frame.poll_seconds = 0;
        frame.refresh_seconds = None;
    }
    frame
}

/// The sentence that follows the run's state: its progress, its duration and its failures.
fn summary(run: &RunRecord, run_row: &web::runs::RunRow) -> String {
    let progress = &run_row.progress.text;

    // Each count is a text such as "3 failed".
    let failure_counts: Vec<&str> =
        run_row.troubles.iter().filter(|mark| mark.is_bad()).map(|mark| mark.text.as_str()).collect();
    let failure_clause =
        if failure_counts.is_empty() { String::new() } else { format!(": {}", failure_counts.join(", ")) };

    match run.state {
        RunState::Running => format!("{progress} in {}.", run_row.took),
        RunState::Finished => format!("{progress} in {}{failure_clause}.", run_row.took),
        RunState::Cancelled => {
            let why = run.reason.as_deref().map_or("no reason was given".to_owned(), |why| shorten(why, 300));
            format!("Cancelled after {}: {why}. {progress} had ended{failure_clause}.", run_row.took)
        }
    }
}

/// How long it took to get the run's files to the workers, if its client recorded that.
fn preparing(run: &RunRecord) -> Option<String> {
    let seconds: f64 = run.spec.labels.get(PREPARING_LABEL)?.parse().ok()?;
    seconds.is_finite().then(|| Span(seconds).to_string())
}

/// The tiles at the top of the page: the count of each outcome, failures first, and the run's duration.
fn figures(run: &RunRecord, run_row: &web::runs::RunRow) -> Vec<KeyFigure> {
    let count = |label: &str, number: u32, tone: Tone| {
        KeyFigure::new(label, grouped(u64::from(number))).tone(if number > 0 { tone } else { Tone::Idle })
    };
    let note = |number: u32, what: &str| match number {
        0 => String::new(),
        _ => format!("{} {what}", grouped(u64::from(number))),
    };

    let outcomes = &run.outcomes;
    let mut figures = if has_tests(run) {
        vec![
            count("Failed", outcomes.failed + outcomes.errors, Tone::Bad)
                .note(note(outcomes.errors, "with errors")),
            count("Flaky", outcomes.flaky, Tone::Warn),
            count("Passed", outcomes.passed, Tone::Good).note(note(outcomes.skipped, "more skipped")),
        ]
    } else {
        vec![
            count("Failed", run.tasks.failed, Tone::Bad),
            count("Cancelled", run.tasks.cancelled, Tone::Warn),
            count("Completed", run.tasks.completed, Tone::Good),
        ]
    };

    let (done, all) = progress(run);
    let remaining = grouped(all - done);
    if run.state == RunState::Running {
        figures.push(KeyFigure::new("Remaining", remaining).note(note(run.tasks.running, "running")));
    } else if done < all {
        let label = if has_tests(run) { "Without a result" } else { "Not run" };
        figures.push(KeyFigure::new(label, remaining).tone(Tone::Warn));
    }

    figures.push(KeyFigure::new("Duration", run_row.took.as_str()).note(run_row.left.as_str()));
    figures
}

/// The links to the tabs that apply to this run. The shown tab is always among them.
fn tabs(run: &RunRecord, wanted: &ListQuery, shown_tab: Tab, has_leader: bool) -> Vec<Choice> {
    let outcomes = &run.outcomes;
    let (_, all) = progress(run);
    let count = |tab: Tab| match tab {
        Tab::Failed => Some(u64::from(outcomes.failed + outcomes.errors)),
        Tab::Flaky => Some(u64::from(outcomes.flaky)),
        Tab::Skipped => Some(u64::from(outcomes.skipped)),
        Tab::Running => Some(u64::from(run.tasks.running)),
        Tab::All => Some(all),
        Tab::Slowest | Tab::Workers => None,
    };
    let applies_to_run = |tab: Tab| match tab {
        Tab::All => true,
        Tab::Running => run.state == RunState::Running && has_leader,
        Tab::Failed | Tab::Slowest | Tab::Flaky | Tab::Skipped | Tab::Workers => has_tests(run),
    };
    let choice = |tab: Tab| Choice {
        name: program::capital(tab.as_str()),
        count: count(tab).map(grouped).unwrap_or_default(),
        href: ListQuery { tab: Some(tab), after: String::new(), ..wanted.clone() }.href(run.run),
        chosen: tab == shown_tab,
    };
    Tab::ALL.into_iter().filter(|tab| *tab == shown_tab || applies_to_run(*tab)).map(choice).collect()
}

/// One page of a tab's list.
struct List {
    /// The notice about nodes that did not answer, or about an outdated answer.
    source: Source,
    listed: RunListing,
    /// The value of `after` for the next page. `None` on the last page.
    next: Option<String>,
    /// The number of entries: on all pages for tests, and on this page for other lists. `None` if no node answered.
    total: Option<u64>,
}

/// Turns a node's answer into the rows of `tab`. The list is empty if no node answered.
fn list(model: &PageModel, run: &RunRecord, wanted: &ListQuery, tab: Tab, answer: &Answer) -> List {
    match answer {
        Answer::Tests(lookup) => {
            let context = Context { model, covers_several_runs: false };
            let tests = lookup.value().map_or(&[][..], |page| &page.tests);
            let listed = match tab {
                Tab::Failed => RunListing::Failures(failures(&context, tests)),
                _ => RunListing::Tests(test_rows(&context, tests)),
            };
            let next = lookup.value().and_then(|page| page.next).map(|after| after.to_string());
            let total = lookup.value().map(|page| page.total);
            List { source: lookup.source_notice(model), listed, next, total }
        }
        Answer::Running(lookup) => {
            let batches = lookup.value().map_or(&[][..], |answer| &answer.batches);
            let (rows, next) = one_page(batches.iter().map(|batch| batch_row(model, batch)), wanted);
            let total = lookup.value().map(|_| rows.len() as u64);
            List { source: lookup.source_notice(model), listed: RunListing::Batches(rows), next, total }
        }
        Answer::Workers(lookup) => {
            let all_rows = worker_rows(run, lookup.value().map_or(&[], |answer| &answer.workers));
            let (rows, next) = one_page(all_rows.into_iter(), wanted);
            let total = lookup.value().map(|_| rows.len() as u64);
            List { source: lookup.source_notice(model), listed: RunListing::Workers(rows), next, total }
        }
        Answer::Tasks(lookup) => {
            let rows = lookup.value().map(|page| task_rows(model, &page.tasks)).unwrap_or_default();
            let next = lookup.value().and_then(|page| page.next.clone());
            let total = lookup.value().map(|_| rows.len() as u64);
            List { source: lookup.source_notice(model), listed: RunListing::Tasks(rows), next, total }
        }
    }
}

/// Cuts the wanted page out of a list that a node sends whole. Also returns the value of `after` for the next page.
fn one_page<T>(rows: impl ExactSizeIterator<Item = T>, wanted: &ListQuery) -> (Vec<T>, Option<String>) {
    // The list may have shrunk since the link to this page was made.
    let skipped = wanted.after.parse().ok().filter(|skipped| *skipped < rows.len()).unwrap_or(0);
    let end = skipped + TESTS_PER_PAGE;
    let next = (end < rows.len()).then(|| end.to_string());
    (rows.skip(skipped).take(TESTS_PER_PAGE).collect(), next)
}

/// The note that says why the list is empty, what it lacks, or how many entries it has. The note may be empty.
fn list_note(run: &RunRecord, wanted: &ListQuery, tab: Tab, answer: &Answer, list: &List) -> String {
    let Some(total) = list.total else { return NO_LIST.to_owned() };
    if let Some(note) = missing_results_note(run, wanted, tab, answer, total) {
        return note;
    }
    if total == 0 {
        return empty_list_note(run, wanted, tab);
    }

    let has_several_pages = list.next.is_some() || !wanted.after.is_empty();
    if tab == Tab::Failed && has_several_pages {
        return format!(
            "{} failures in all; those with the same error are counted for each page.",
            grouped(total)
        );
    }

    // The Running and Workers tabs ignore the search text.
    let is_search_result = !wanted.find.is_empty() && !matches!(tab, Tab::Running | Tab::Workers);
    if is_search_result { format!("{} found.", grouped(total)) } else { String::new() }
}

/// A warning if the run has ended, and its record counts more results than the `total` entries of the list.
///
/// The nodes keep a run's record longer than its test results. So an old run may count failures that can't be listed.
/// Without the warning, the empty list would read as if nothing had failed.
fn missing_results_note(
    run: &RunRecord,
    wanted: &ListQuery,
    tab: Tab,
    answer: &Answer,
    total: u64,
) -> Option<String> {
    const GONE: &str = "The history no longer has all results of this run.";
    if run.state == RunState::Running {
        return None;
    }

    let outcomes = &run.outcomes;
    match answer {
        Answer::Running(_) => None,
        Answer::Workers(_) => (total == 0 && outcomes.ended() > 0).then(|| GONE.to_owned()),
        Answer::Tasks(_) => {
            let (done, _) = progress(run);
            (total == 0 && done > 0)
                .then(|| "Its tasks have left the nodes' memory, so they are not listed here.".to_owned())
        }
        // A filtered list can't be compared with the run's counts, so rely on the node to say that results are missing.
        Answer::Tests(lookup) if wanted.is_filtered() => lookup.partial().map(|_| GONE.to_owned()),
        Answer::Tests(_) => {
            let counted = u64::from(match tab {
                Tab::Failed => outcomes.failed + outcomes.errors,
                Tab::Flaky => outcomes.flaky,
                Tab::Skipped => outcomes.skipped,
                _ => outcomes.ended(),
            });
            (total < counted)
                .then(|| format!("{GONE} This list has {} of {} tests.", grouped(total), grouped(counted)))
        }
    }
}

fn empty_list_note(run: &RunRecord, wanted: &ListQuery, tab: Tab) -> String {
    let yet = if run.state == RunState::Running { " yet" } else { "" };
    match tab {
        Tab::Running => "No worker is running any of it now".to_owned(),
        Tab::Workers => format!("No worker has finished a test{yet}"),
        _ if !wanted.find.is_empty() => "No test here has that in its name".to_owned(),
        Tab::Failed => format!("No test failed{yet}"),
        Tab::Flaky => format!("No test was flaky{yet}"),
        Tab::Skipped => format!("No test was skipped{yet}"),
        Tab::Slowest | Tab::All => format!("No test has ended{yet}"),
    }
}

fn worker_rows(run: &RunRecord, workers: &[RunWorker]) -> Vec<RunWorkerRow> {
    let most = workers.iter().map(|worker| worker.tests).max().unwrap_or(0);
    let row = |worker: &RunWorker| {
        let counts = [(Tone::Bad, worker.failed, "failed"), (Tone::Warn, worker.flaky, "flaky")];
        let counted = counts.into_iter().filter(|(_, n, _)| *n > 0);
        let worker_query =
            ListQuery { tab: Some(Tab::All), worker: worker.worker_id.clone(), ..ListQuery::default() };
        RunWorkerRow {
            name: shorten(&worker.worker_id, 128),
            href: worker_query.href(run.run),
            tests: grouped(worker.tests),
            percent: percent_of(worker.tests, most),
            troubles: counted
                .map(|(tone, n, what)| Mark::new(tone, format!("{} {what}", grouped(n))))
                .collect(),
            took: Span(worker.seconds).to_string(),
        }
    };
    workers.iter().map(row).collect()
}

fn batch_row(model: &PageModel, batch: &RunningBatch) -> BatchRow {
    let what = match (&batch.test, batch.tests) {
        (Some(test), _) => test,
        (None, 0) => &batch.task_id,
        (None, _) => "the test runner is starting",
    };
    BatchRow {
        id: shorten(&batch.task_id, 256),
        href: task_href(&batch.task_id),
        what: super::format::without_middle(what, super::test_results::SHOWN_NAME_CHARS),
        tests: match batch.tests {
            0 => "one command".to_owned(),
            1 => "1 test".to_owned(),
            tests => format!("{} tests", grouped(u64::from(tests))),
        },
        worker: shorten(&batch.worker_id, 60),
        lasts: Span(seconds_between(batch.since, model.view.known_at).round()).to_string(),
    }
}

/// The commands that a reader can run next. The monitor itself never changes a run.
fn commands(run: &RunRecord, view: &ClusterView) -> Vec<Command> {
    // Each command names the cluster. The reader's shell may be logged in to another cluster that has the same run
    // number.
    let cluster = cluster_option(view);
    let command = |name: &str, text: String| Command {
        name: name.to_owned(),
        text: format!("holdfast runs {text} {cluster}"),
    };

    let number = run.run;
    if run.state == RunState::Running {
        return vec![command("Cancel this run", format!("cancel {number}"))];
    }

    let mut commands = Vec::new();
    let has_failed_tests = run.outcomes.failed + run.outcomes.errors > 0;
    let has_failed_commands = !has_tests(run) && run.tasks.failed > 0;
    if has_failed_tests || has_failed_commands {
        commands.push(command("Run the failed ones again", format!("retry {number} --failed")));
    }
    commands.push(command("Run all of it again", format!("retry {number}")));
    commands.push(command("Results as JSON", format!("show {number} --json")));
    commands
}
