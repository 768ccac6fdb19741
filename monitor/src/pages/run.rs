//! PURE. One run: its status, and its tests in the order a waiting user wants, failures first.
//!
//! The page has one list per [`Tab`], and shows one at a time. A run with `spec.tests == 0` consists of shell commands,
//! so its lists show tasks in place of tests.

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
use triage::diagnosis::command::cluster_option;
use triage::evidence::report::{Span, seconds_between, shorten};
use web::components::KeyFigure;
use web::fragments::{Command, Mark, Tone};
use web::listings::{Choice, Source};
use web::pages::NavSection;
use web::runs::{BatchRow, RunListing, RunWorkerRow};

/// Failures per page. Failures with the same error are grouped within a page, but not across pages.
const FAILURES_PER_PAGE: usize = 200;
/// Tests of a page.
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

    /// The tab that is shown if the URL names none. The Running tab needs a leader, and the Slowest tab needs tests.
    fn default_for(run: &RunRecord, is_filtered: bool, has_leader: bool) -> Tab {
        if is_filtered {
            Tab::All
        } else if run.outcomes.failed + run.outcomes.errors > 0 {
            Tab::Failed
        } else if run.state == RunState::Running && has_leader {
            Tab::Running
        } else if run.spec.tests == 0 || !has_leader {
            Tab::All
        } else {
            Tab::Slowest
        }
    }
}

/// What is wanted of a run, from the query string.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListQuery {
    pub tab: Option<Tab>,
    /// Only tests whose name contains this text.
    pub find: String,
    /// Only tests that this worker ran.
    pub worker: String,
    /// Where the page begins.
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
    /// The tab that the URL names, or else the default tab.
    fn shown_tab(&self, run: &RunRecord, has_leader: bool) -> Tab {
        let is_filtered = !self.find.is_empty() || !self.worker.is_empty();
        // Only a leader knows what is running now.
        let chosen = self.tab.filter(|tab| has_leader || *tab != Tab::Running);
        chosen.unwrap_or_else(|| Tab::default_for(run, is_filtered, has_leader))
    }

    fn href(&self, run: u64) -> String {
        let tab = self.tab.map_or("", Tab::as_str);
        let fields = [("show", tab), ("find", &self.find), ("worker", &self.worker), ("after", &self.after)];
        format!("{}{}", run_href(run), query(&fields))
    }

    /// The request that fetches the shown list from a coordinator.
    pub fn question(&self, run: &RunRecord, has_leader: bool) -> Question {
        let of_run = format!("/api/runs/{}", run.run);
        let (outcome, order, limit) = match self.shown_tab(run, has_leader) {
            Tab::Running => return Question::Running(format!("{of_run}/running")),
            Tab::Workers => return Question::Workers(format!("{of_run}/workers{}", query(&[LOCAL]))),
            _ if run.spec.tests == 0 => {
                let number = run.run.to_string();
                let limit = TESTS_PER_PAGE.to_string();
                let fields = [
                    ("run", number.as_str()),
                    ("order", "newest"),
                    ("limit", &limit),
                    ("after", &self.after),
                    LOCAL,
                ];
                return Question::Tasks(format!("/api/tasks{}", query(&fields)));
            }
            Tab::Failed => ("bad", "listed", FAILURES_PER_PAGE),
            Tab::Slowest => ("", "slowest", TESTS_PER_PAGE),
            Tab::Flaky => ("flaky", "listed", TESTS_PER_PAGE),
            Tab::Skipped => ("skipped", "listed", TESTS_PER_PAGE),
            Tab::All => ("", "listed", TESTS_PER_PAGE),
        };

        let limit = limit.to_string();
        let fields = [
            ("outcome", outcome),
            ("order", order),
            ("find", &self.find),
            ("worker", &self.worker),
            ("limit", &limit),
            ("after", &self.after),
            LOCAL,
        ];
        Question::Tests(format!("{of_run}/tests{}", query(&fields)))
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

pub fn run_page(
    model: &PageModel,
    run: &RunRecord,
    former: Option<&RunPage>,
    wanted: &ListQuery,
    answer: &Answer,
) -> web::runs::RunPage {
    let former: &[RunRecord] = former.map_or(&[], |page| &page.runs);
    let run_row = row(model, run, former);
    let has_leader = model.view.leader.is_some();
    let tab = wanted.shown_tab(run, has_leader);
    let list = list(model, run, wanted, tab, answer);

    let (done, all) = progress(run);
    let title = match run.state {
        RunState::Running => format!("{} %, {} #{}", done * 100 / all.max(1), run_row.name, run.run),
        _ => format!("{} #{}: {}", run_row.name, run.run, run_row.state.text),
    };
    let mut frame = super::polling_frame(model, &title, NavSection::Runs);
    frame.refresh_seconds = Some(REFRESH_SECONDS);
    if run.state != RunState::Running {
        // A run that has ended no longer changes.
        frame.poll_seconds = 0;
        frame.refresh_seconds = None;
    }

    let not_collected = run.spec.not_collected.iter().take(SHOWN_NOT_COLLECTED);
    web::runs::RunPage {
        frame,
        summary: summary(run, &run_row),
        uncommitted: run.spec.labels.get(UNCOMMITTED_LABEL).map(|files| shorten(files, 160)),
        preparing: preparing(run),
        paused: pause_notice(&model.view, &[run]),
        delayed_by: (model.records.iter().filter(|record| record.impact.runs_delayed.contains(&run.run)))
            .map(|record| super::incidents::row(record, model.view.at))
            .collect(),
        figures: figures(run, &run_row),
        not_collected: not_collected
            .map(|lost| (shorten(&lost.place, 300), shorten(&lost.message, 600)))
            .collect(),
        not_collected_more: run.spec.not_collected.len().saturating_sub(SHOWN_NOT_COLLECTED),
        tabs: tabs(run, wanted, tab, has_leader),
        is_of_tests: run.spec.tests > 0,
        // If no list was chosen, search all of them for the test.
        find_in: wanted.tab.unwrap_or(Tab::All).as_str(),
        find: wanted.find.clone(),
        worker: (!wanted.worker.is_empty()).then(|| {
            let all_workers_query =
                ListQuery { worker: String::new(), after: String::new(), ..wanted.clone() };
            (wanted.worker.clone(), all_workers_query.href(run.run))
        }),
        source: list.source,
        listed: list.listed,
        note: list.note,
        first: (!wanted.after.is_empty())
            .then(|| ListQuery { after: String::new(), ..wanted.clone() }.href(run.run)),
        next: list.next.map(|after| ListQuery { after, tab: Some(tab), ..wanted.clone() }.href(run.run)),
        commands: commands(run, &model.view),
        before: previous_run(run, former).map(|before| row(model, before, &[])),
        run: run_row,
    }
}

/// The sentence that follows the run's state: its progress, its duration and its failures.
fn summary(run: &RunRecord, run_row: &web::runs::RunRow) -> String {
    let progress = &run_row.progress.text;
    let bad = run_row.troubles.iter().filter(|trouble| trouble.is_bad()).map(|trouble| trouble.text.as_str());
    let bad: Vec<&str> = bad.collect();
    let bad = if bad.is_empty() { String::new() } else { format!(": {}", bad.join(", ")) };
    match run.state {
        RunState::Running => format!("{progress} in {}.", run_row.took),
        RunState::Finished => format!("{progress} in {}{bad}.", run_row.took),
        RunState::Cancelled => {
            let why = run.reason.as_deref().map_or("no reason was given".to_owned(), |why| shorten(why, 300));
            format!("Cancelled after {}: {why}. {progress} had ended{bad}.", run_row.took)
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
    let mut figures = match run.spec.tests {
        0 => vec![
            count("Failed", run.tasks.failed, Tone::Bad),
            count("Cancelled", run.tasks.cancelled, Tone::Warn),
            count("Completed", run.tasks.completed, Tone::Good),
        ],
        _ => vec![
            count("Failed", outcomes.failed + outcomes.errors, Tone::Bad)
                .note(note(outcomes.errors, "with errors")),
            count("Flaky", outcomes.flaky, Tone::Warn),
            count("Passed", outcomes.passed, Tone::Good).note(note(outcomes.skipped, "more skipped")),
        ],
    };

    let (done, all) = progress(run);
    let remaining = grouped(all - done);
    if run.state == RunState::Running {
        figures.push(KeyFigure::new("Remaining", remaining).note(note(run.tasks.running, "running")));
    } else if done < all {
        let label = if run.spec.tests == 0 { "Not run" } else { "Without a result" };
        figures.push(KeyFigure::new(label, remaining).tone(Tone::Warn));
    }

    figures.push(KeyFigure::new("Duration", run_row.took.as_str()).note(run_row.left.as_str()));
    figures
}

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
    let is_offered = |tab: &Tab| match tab {
        _ if *tab == shown_tab => true,
        Tab::Running => run.state == RunState::Running && has_leader,
        Tab::All => true,
        _ => run.spec.tests > 0,
    };
    let choice = |tab: Tab| Choice {
        name: program::capital(tab.as_str()),
        count: count(tab).map(grouped).unwrap_or_default(),
        href: ListQuery { tab: Some(tab), after: String::new(), ..wanted.clone() }.href(run.run),
        chosen: tab == shown_tab,
    };
    Tab::ALL.into_iter().filter(is_offered).map(choice).collect()
}

/// A list as it is shown.
struct List {
    /// The notice about nodes that did not answer, or about an outdated answer.
    source: Source,
    listed: RunListing,
    note: String,
    /// The value of `after` for the next page. None on the last page.
    next: Option<String>,
}

fn list(model: &PageModel, run: &RunRecord, wanted: &ListQuery, tab: Tab, answer: &Answer) -> List {
    let (source, listed, next, total) = match answer {
        Answer::Tests(lookup) => {
            let context = Context { model, covers_several_runs: false };
            let tests = lookup.value().map_or(&[][..], |page| &page.tests);
            let listed = match tab {
                Tab::Failed => RunListing::Failures(failures(&context, tests)),
                _ => RunListing::Tests(test_rows(&context, tests)),
            };
            let next = lookup.value().and_then(|page| page.next).map(|after| after.to_string());
            (lookup.source_notice(model), listed, next, lookup.value().map(|page| page.total))
        }
        Answer::Running(lookup) => {
            let batches = lookup.value().map_or(&[][..], |answer| &answer.batches);
            let rows: Vec<BatchRow> = batches.iter().map(|batch| batch_row(model, batch)).collect();
            let total = lookup.value().map(|_| rows.len() as u64);
            (lookup.source_notice(model), RunListing::Batches(rows), None, total)
        }
        Answer::Workers(lookup) => {
            let rows = worker_rows(run, lookup.value().map_or(&[], |answer| &answer.workers));
            let total = lookup.value().map(|_| rows.len() as u64);
            (lookup.source_notice(model), RunListing::Workers(rows), None, total)
        }
        Answer::Tasks(lookup) => {
            let rows = lookup.value().map(|page| task_rows(model, &page.tasks)).unwrap_or_default();
            let next = lookup.value().and_then(|page| page.next.clone());
            let total = lookup.value().map(|_| rows.len() as u64);
            (lookup.source_notice(model), RunListing::Tasks(rows), next, total)
        }
    };

    let note = match total {
        None => NO_LIST.to_owned(),
        Some(total) if let Some(note) = missing_results_note(run, wanted, tab, answer, total) => note,
        Some(0) => empty_list_note(run, wanted, tab),
        Some(total) if tab == Tab::Failed && (next.is_some() || !wanted.after.is_empty()) => {
            format!(
                "{} failures in all; those with the same error are counted for each page.",
                grouped(total)
            )
        }
        Some(total) if !wanted.find.is_empty() && !matches!(tab, Tab::Running | Tab::Workers) => {
            format!("{} found.", grouped(total))
        }
        Some(_) => String::new(),
    };
    List { source, listed, note, next }
}

/// A warning if the list, which has `total` entries, lacks results that the ended run has counted.
///
/// A run's record is kept longer than its test results, and an empty list must not read as if nothing had failed.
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
    let is_filtered = !wanted.find.is_empty() || !wanted.worker.is_empty();
    match answer {
        Answer::Running(_) => None,
        Answer::Workers(_) => (total == 0 && outcomes.ended() > 0).then(|| GONE.to_owned()),
        Answer::Tasks(_) => {
            let (done, _) = progress(run);
            (total == 0 && done > 0)
                .then(|| "Its tasks have left the nodes' memory, so they are not listed here.".to_owned())
        }
        // A filtered list can't be compared with the run's counts, so rely on the node to say that results are missing.
        Answer::Tests(lookup) if is_filtered => lookup.partial().map(|_| GONE.to_owned()),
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
    let has_failed =
        run.outcomes.failed + run.outcomes.errors > 0 || (run.spec.tests == 0 && run.tasks.failed > 0);
    let failed = has_failed.then(|| command("Run the failed ones again", format!("retry {number} --failed")));
    let all = [
        command("Run all of it again", format!("retry {number}")),
        command("Results as JSON", format!("show {number} --json")),
    ];
    failed.into_iter().chain(all).collect()
}
