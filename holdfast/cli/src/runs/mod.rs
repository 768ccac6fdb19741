//! `holdfast runs`: lists, shows, retries, cancels and compares runs, and finds their slow and flaky tests.
//!
//! A run of `holdfast test` has tests, which run in batches. A run of `holdfast submit` may have only *single tasks*,
//! which are shell commands and no batches of tests. The run's *record* counts the outcomes of both.
//!
//! The cluster keeps a task *in memory* until some time after it has ended. From then on, only the *history* in the
//! nodes' databases has the task. The history also keeps each test's own result, its *verdict*. It may delete tasks and
//! verdicts before the run's record, so the commands compare what they find with the record's counts.

mod compare;
mod files;
mod list;
mod retry;
mod time;
mod verdicts;

use crate::history_read;
use api::run::{
    BRANCH_LABEL, PREPARING_LABEL, RunPage, RunRecord, RunResult, RunState, RunTest, RunTestPage,
    RunningBatches, TestHistory, TestHistoryPage, UNCOMMITTED_LABEL,
};
use api::task::{PAGE_MAX, TaskPage, TaskRecord, TaskState};
use cli_base::style::{Palette, Tone};
use cli_base::{CliError, ClusterArgs, EXIT_NOT_SO, print};
use client::Client;
use engine::run_record::{PagesArgs, end, project_of};
use program::percent_encode;
use program::units::Span;
use runners::runner_failure_of_task;
use std::collections::BTreeSet;
use std::time::Duration;

/// The most failed tests, and the most flaky ones, that `show` lists.
const SHOWN_FAILURES: usize = 100;
/// The word for the newest run.
const LAST_RUN: &str = "last";

/// List, show, retry, cancel and compare runs; find their slow and flaky tests.
#[derive(Debug, clap::Subcommand)]
pub enum RunsCommand {
    /// List runs, the newest first.
    List(list::ListCommand),
    /// Show a run with where its time went, its failed and flaky tests, and what is running now.
    Show(RunArgs),
    /// Run a run's tests again, as a new run. For a run of `submit`, queue its failed and cancelled tasks again.
    Retry(RetryCommand),
    /// Cancel a run: drop its waiting tasks, and stop the running ones.
    Cancel(CancelCommand),
    /// Fetch the files that a run's tests wrote, into .holdfast-files of this project.
    ///
    /// The nodes keep them for a day. Exit code 1: a file is lost or was left out. 2: fetching has failed.
    Files(RunArgs),
    /// List the slowest tests of a run.
    Slow(SlowCommand),
    /// List the tests that were flaky in the last runs of a project.
    Flaky(FlakyCommand),
    /// Compare two runs: what fails now, what passes again, what is new, gone or slower, and where their time went.
    ///
    /// Exit code 0: no test fails that did not fail before. 1: one does. 2: unknown, as when the later run lacks results.
    Compare(CompareCommand),
}

/// One run.
#[derive(Debug, clap::Args)]
pub struct RunArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// The run's number, or the id that its client gave it. Commands that only read also take `last`, the newest run.
    run: String,
}

#[derive(Debug, clap::Args)]
pub struct RetryCommand {
    #[command(flatten)]
    run_args: RunArgs,
    #[command(flatten)]
    pages: PagesArgs,
    /// Only those that failed or did not run.
    #[arg(long)]
    failed: bool,
}

#[derive(Debug, clap::Args)]
pub struct CancelCommand {
    #[command(flatten)]
    run_args: RunArgs,
    /// Why; the run's page and its client show it.
    #[arg(long, default_value = "cancelled by hand", value_name = "TEXT")]
    reason: String,
}

#[derive(Debug, clap::Args)]
pub struct SlowCommand {
    #[command(flatten)]
    run_args: RunArgs,
    /// Maximum number of tests.
    #[arg(long, default_value_t = 20, value_name = "N", value_parser = limit)]
    limit: usize,
}

#[derive(Debug, clap::Args)]
pub struct FlakyCommand {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// How many of the latest runs to search.
    #[arg(long, default_value_t = 10, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    last: u32,
    /// The project; by default that of this folder.
    #[arg(long)]
    project: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct CompareCommand {
    #[command(flatten)]
    run_args: RunArgs,
    /// The later run.
    with: String,
}

/// Parses the value of `--limit`.
fn limit(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|n| (1..=PAGE_MAX).contains(n));
    number.ok_or_else(|| format!("must be a number from 1 to {PAGE_MAX}"))
}

impl RunsCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        match self {
            RunsCommand::List(command) => command.run().await,
            RunsCommand::Show(command) => command.show().await,
            RunsCommand::Retry(command) => command.run().await,
            RunsCommand::Cancel(command) => command.run().await,
            RunsCommand::Files(arguments) => files::fetch(arguments).await,
            RunsCommand::Slow(command) => command.run().await,
            RunsCommand::Flaky(command) => command.run().await,
            RunsCommand::Compare(command) => command.run().await,
        }
    }
}

/// Fetches the record of the run with this number or id.
async fn fetch_record(client: &Client, run: &str) -> Result<RunRecord, CliError> {
    history_read::get(client, &format!("/api/runs/{}", percent_encode(run))).await
}

/// Like [`fetch_record`], but `last` names the cluster's newest run, unless a run has that id.
///
/// That run may be somebody else's, so only commands that change nothing accept the word.
async fn fetch_record_or_last(client: &Client, run: &str) -> Result<RunRecord, CliError> {
    match fetch_record(client, run).await {
        Err(CliError::Client(error))
            if run == LAST_RUN && error.code() == Some(api::ErrorCode::UnknownRun) =>
        {
            let newest: RunPage = history_read::get(client, "/api/runs?limit=1").await?;
            newest.runs.into_iter().next().ok_or_else(|| CliError::NotSo("the cluster has no runs".into()))
        }
        answer => answer,
    }
}

/// Returns the run's number, which the API calls `run`.
fn number_of(record: &RunRecord) -> u64 {
    record.run
}

/// Whether the run consists of single tasks instead of tests.
fn has_only_single_tasks(run: &RunRecord) -> bool {
    run.spec.tests == 0 && run.spec.not_collected.is_empty()
}

/// Returns how many of the tests that the run listed at its start have a verdict.
///
/// A listed file may turn out to hold several tests. The record counts the additional ones in `more_tests`.
fn listed_tests_with_verdict(run: &RunRecord) -> u32 {
    run.outcomes.ended().saturating_sub(run.more_tests)
}

/// Returns the colour of a run's result, or of its state while it has no result.
fn tone(run: &RunRecord) -> Tone {
    match (run.result(), run.state) {
        (Some(RunResult::Passed), _) => Tone::Good,
        (Some(RunResult::Failed), _) => Tone::Bad,
        (_, RunState::Running) => Tone::Plain,
        _ => Tone::Warn,
    }
}

/// Summarizes the run's tests, such as `12 passed, 1 failed`. For a run without tests, it summarizes the tasks.
fn outcome_summary(run: &RunRecord) -> String {
    let counts = if run.spec.tests == 0 {
        let tasks = run.tasks;
        vec![
            (tasks.completed, "completed"),
            (tasks.failed, "failed"),
            (tasks.cancelled, "cancelled"),
            (tasks.running, "running"),
            (tasks.waiting, "waiting"),
        ]
    } else {
        let tests = run.outcomes;
        let has_ended = run.state != RunState::Running;
        let without_result =
            if has_ended { run.spec.tests.saturating_sub(listed_tests_with_verdict(run)) } else { 0 };
        vec![
            (tests.passed, "passed"),
            (tests.failed, "failed"),
            (tests.errors, "with an error"),
            (tests.flaky, "flaky"),
            (tests.skipped, "skipped"),
            (run.spec.not_collected.len() as u32, "not collected"),
            (without_result, "without a result"),
        ]
    };

    let mut parts = Vec::new();
    for (count, what) in counts {
        if count > 0 {
            parts.push(format!("{} {what}", print::grouped(count as usize)));
        }
    }

    // A run of single tasks stays open after its last task, until its client ends it or it has been idle for a while.
    let has_open_tasks = run.tasks.waiting > 0 || run.tasks.running > 0;
    if run.state == RunState::Running && has_only_single_tasks(run) && !has_open_tasks {
        parts.push("open for more tasks".to_owned());
    }
    parts.join(", ")
}

/// Returns how long the run took, or has taken so far.
fn elapsed_time(run: &RunRecord) -> Duration {
    let until = run.finished_at.unwrap_or_else(jiff::Timestamp::now);
    until.duration_since(run.began_at()).unsigned_abs()
}

/// Formats how long it took to get the run's files to the workers, if its client recorded that.
fn preparation_time(run: &RunRecord) -> Option<String> {
    let seconds: f64 = run.spec.labels.get(PREPARING_LABEL)?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok().map(|took| Span::from(took).to_string())
}

/// The output of `runs show --json`.
#[derive(serde::Serialize)]
struct RunWithTimeline {
    #[serde(flatten)]
    run: RunRecord,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeline: Option<api::timeline::RunTimeline>,
}

impl RunArgs {
    async fn show(self) -> Result<u8, CliError> {
        let client = self.cluster.client()?;
        let run = fetch_record_or_last(&client, &self.run).await?;
        let timeline = time::fetch(&client, number_of(&run)).await;
        if self.cluster.json {
            print::json(&RunWithTimeline { run, timeline });
            return Ok(0);
        }

        show_fields(&run);
        if let Some(timeline) = &timeline {
            time::show(timeline);
        }
        show_collection_errors(&run);
        if run.spec.tests > 0 {
            show_failed_tests(&client, &run).await?;
            show_runner_failures(&client, &run).await?;
            show_flaky_tests(&client, &run).await?;
        }
        if run.state == RunState::Running {
            show_running_batches(&client, &run).await?;
        }
        Ok(0)
    }
}

/// Prints the fields of the run's record that have a value.
fn show_fields(run: &RunRecord) {
    print::field("run", Tone::Plain, &format!("{} {}", number_of(run), run.spec.name));
    // Scripts wait for the state `finished`, so the result has a line of its own.
    if let Some(result) = run.result() {
        print::field("state", Tone::Plain, run.state.as_str());
        print::field("result", tone(run), result.as_str());
    } else {
        print::field("state", tone(run), run.state.as_str());
    }

    let outcome = outcome_summary(run);
    if !outcome.is_empty() {
        print::field("outcome", Tone::Plain, &outcome);
    }

    let fields = [
        ("reason", print::or_dash(run.reason.as_ref())),
        ("project", print::or_dash(run.spec.project.as_ref())),
        ("branch", print::or_dash(run.spec.labels.get(BRANCH_LABEL))),
        ("commit", print::or_dash(run.spec.commit.as_ref())),
        ("changed", print::or_dash(run.spec.labels.get(UNCOMMITTED_LABEL))),
        ("started", format!("{} by {}", run.started_at, print::or_dash(run.spec.started_by.as_ref()))),
        ("preparing", print::or_dash(preparation_time(run))),
        ("took", Span::from(elapsed_time(run)).to_string()),
        ("trace", print::or_dash(run.spec.labels.get(api::run::TRACE_LABEL))),
    ];
    for (name, value) in fields {
        if value != "-" {
            print::field(name, Tone::Plain, &value);
        }
    }
}

fn error_label() -> String {
    Palette::of_stdout().paint(Tone::Bad, "ERROR")
}

/// Prints the files and other places from which the runner could not collect tests.
fn show_collection_errors(run: &RunRecord) {
    let error = error_label();
    for place in &run.spec.not_collected {
        print::out(&format!(
            "{error}  {}   can't be collected: {}",
            print::name(&place.place),
            print::visible(&place.message)
        ));
    }
}

async fn show_failed_tests(client: &Client, run: &RunRecord) -> Result<(), CliError> {
    // The API's filter `bad` selects the tests that failed or ended with an error.
    let in_history = show_tests(client, run, "bad").await?;
    note_missing_tests(run, verdicts::counted_failures(run), in_history, "failed test");
    Ok(())
}

async fn show_flaky_tests(client: &Client, run: &RunRecord) -> Result<(), CliError> {
    if run.outcomes.flaky > 0 {
        let in_history = show_tests(client, run, "flaky").await?;
        note_missing_tests(run, run.outcomes.flaky, in_history, "flaky test");
    }
    Ok(())
}

/// Prints a note if a run has ended, and the history has fewer tests of one kind than the run counted.
fn note_missing_tests(run: &RunRecord, counted: u32, in_history: u64, what: &str) {
    let missing = u64::from(counted).saturating_sub(in_history);
    if missing > 0 && run.state != RunState::Running {
        print::out(&format!("the history no longer has {}", print::counted(missing as usize, what)));
    }
}

async fn show_runner_failures(client: &Client, run: &RunRecord) -> Result<(), CliError> {
    let failures = runner_failures(client, run).await?;

    let error = error_label();
    for why in &failures.errors {
        print::out(&format!("{error}   {}", print::name(why)));
    }
    if failures.missing_tasks > 0 {
        let tasks = print::counted(failures.missing_tasks, "failed task");
        print::out(&format!("the history no longer has the errors of {tasks}"));
    }
    Ok(())
}

/// Prints each running batch with its worker, and with its current test if that is known.
async fn show_running_batches(client: &Client, run: &RunRecord) -> Result<(), CliError> {
    let running: RunningBatches = client.get(&format!("/api/runs/{}/running", number_of(run))).await?;
    for batch in running.batches {
        let what = batch.test.unwrap_or(batch.task_id);
        print::out(&format!("runs on {}: {}", print::visible(&batch.worker_id), print::name(&what)));
    }
    Ok(())
}

/// Lists the first tests of a run that have this outcome, and returns how many such tests the history has in all.
async fn show_tests(client: &Client, run: &RunRecord, outcome: &str) -> Result<u64, CliError> {
    let path = format!("/api/runs/{}/tests?outcome={outcome}&limit={SHOWN_FAILURES}", number_of(run));
    let page: RunTestPage = history_read::get(client, &path).await?;

    for test in &page.tests {
        print::out(&test_line(test));
    }
    let unlisted = page.total.saturating_sub(page.tests.len() as u64);
    if unlisted > 0 {
        print::out(&format!("and {unlisted} more"));
    }
    Ok(page.total)
}

/// The failures of a run's test runners themselves, as opposed to failures of their tests.
#[derive(Default)]
struct RunnerFailures {
    /// The errors of failed tasks that blame the runner.
    errors: BTreeSet<String>,
    /// The number of failed tasks that the cluster no longer has. Their runners may have failed too.
    missing_tasks: usize,
}

/// Searches the failed tasks of a run for failures of the runner.
///
/// A client that follows a run records a runner's failure as the run's `reason`, so a run with a reason needs no search.
/// The search is for runs that were started with `--detach`, which no client follows.
async fn runner_failures(client: &Client, run: &RunRecord) -> Result<RunnerFailures, CliError> {
    let failed_count = run.tasks.failed as usize;
    if failed_count == 0 || run.reason.is_some() {
        return Ok(RunnerFailures::default());
    }

    let mut tasks = tasks_in_memory(client, run, TaskState::Failed).await?;
    if tasks.len() < failed_count {
        // Some failed tasks have left the memory. The history may lack some too, so the longer list is used.
        let stored = failed_tasks_in_history(client, run).await?;
        if stored.len() > tasks.len() {
            tasks = stored;
        }
    }

    let mut failures = RunnerFailures {
        missing_tasks: failed_count.saturating_sub(tasks.len()),
        ..RunnerFailures::default()
    };
    for listed in tasks {
        // A list leaves out the results, in which the workers report these failures.
        match client.get::<TaskRecord>(&format!("/api/tasks/{}", percent_encode(&listed.task_id))).await {
            Ok(task) => {
                let result = task.result.as_ref().map(|result| result.get());
                failures.errors.extend(runner_failure_of_task(result, task.error));
            }
            Err(error) if error.code() == Some(api::ErrorCode::UnknownTask) => failures.missing_tasks += 1,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(failures)
}

/// Returns the failed tasks of a run that the history has, as far as they fit on one page.
async fn failed_tasks_in_history(client: &Client, run: &RunRecord) -> Result<Vec<TaskRecord>, CliError> {
    // The history can't be searched by run, but the ids of a run's batches begin with the run's id.
    let prefix = percent_encode(&run.spec.run_id);
    let path = format!("/api/results?id_prefix={prefix}&status={}&limit={PAGE_MAX}", TaskState::Failed);
    let mut tasks = history_read::get::<TaskPage>(client, &path).await?.tasks;

    // The ids of other tasks may begin in the same way.
    tasks.retain(|task| task.run == Some(number_of(run)));
    Ok(tasks)
}

/// Returns the tasks of a run that are in this state, without those that the cluster keeps only in its history.
async fn tasks_in_memory(
    client: &Client,
    run: &RunRecord,
    state: TaskState,
) -> Result<Vec<TaskRecord>, CliError> {
    let mut tasks = Vec::new();
    let mut after = String::new();
    loop {
        let path = format!("/api/tasks?run={}&status={state}&limit={PAGE_MAX}{after}", number_of(run));
        let page: TaskPage = client.get(&path).await?;
        tasks.extend(page.tasks);
        match page.next {
            Some(next) => after = format!("&after={}", percent_encode(&next)),
            None => return Ok(tasks),
        }
    }
}

/// Describes a failed or flaky test in one line.
fn test_line(test: &RunTest) -> String {
    let result = &test.result;
    let message = result.message.as_deref().unwrap_or_default().lines().next().unwrap_or_default();
    let what = if test.flaky { "flaky" } else { result.outcome.as_str() };
    let tone = if test.flaky { Tone::Warn } else { Tone::Bad };
    let label = Palette::of_stdout().paint(tone, &format!("{:<7}", what.to_uppercase()));

    let name = print::name(&result.test);
    let worker = print::visible(&test.worker_id);
    format!("{label} {name}   {}   {worker}, {:.2} s", print::visible(message), result.seconds)
}

impl CancelCommand {
    async fn run(self) -> Result<u8, CliError> {
        let client = self.run_args.cluster.client()?.without_waiting_for_quorum();
        let standing = end(&client, &self.run_args.run, Some(&self.reason)).await?;

        if self.run_args.cluster.json {
            print::json(&standing);
        } else {
            print::out(&format!("run {} is {}", print::visible(&self.run_args.run), standing.state.as_str()));
        }
        Ok(if standing.state == RunState::Cancelled { 0 } else { EXIT_NOT_SO })
    }
}

impl SlowCommand {
    async fn run(self) -> Result<u8, CliError> {
        let client = self.run_args.cluster.client()?;
        let run = fetch_record_or_last(&client, &self.run_args.run).await?;
        let path = format!("/api/runs/{}/tests?order=slowest&limit={}", number_of(&run), self.limit);
        let page: RunTestPage = history_read::get(&client, &path).await?;
        if self.run_args.cluster.json {
            print::json(&page);
            return Ok(0);
        }

        let row = |test: &RunTest| {
            let took = print::result_time(Duration::from_secs_f64(test.result.seconds.max(0.0)));
            [took, print::name(&test.result.test), test.worker_id.clone()]
        };
        print::table(["TOOK", "TEST", "WORKER"], page.tests.iter().map(row));
        Ok(0)
    }
}

/// Returns the tests whose verdict changed although the code did not. `path` is a query of the tests' history.
async fn flaky_tests(client: &Client, path: &str) -> Result<TestHistoryPage, CliError> {
    match history_read::get(client, &format!("{path}&only_flaky=true")).await {
        // A node of an earlier release refuses `only_flaky`, and can't tell which runs had the same code. So a test
        // counts as flaky only if it has failed and then passed its rerun within one run.
        Err(CliError::Client(error)) if error.code() == Some(api::ErrorCode::Validation) => {
            let mut page: TestHistoryPage = history_read::get(client, path).await?;
            page.tests.retain(|test| test.flaky > 0);
            page.total = page.tests.len() as u64;
            Ok(page)
        }
        answer => answer,
    }
}

/// Checks that an empty list of flaky tests is not due to deleted verdicts.
///
/// Among the project's `last` runs, this finds the newest ended run that counted a flaky test. It fails if some of that
/// run's verdicts are gone.
async fn require_flaky_verdicts(client: &Client, project: &str, last: u32) -> Result<(), CliError> {
    let path = format!("/api/runs?project={}&limit={last}", percent_encode(project));
    let page: RunPage = history_read::get(client, &path).await?;

    let mut ended = page.runs.iter().filter(|run| run.state != RunState::Running);
    if let Some(run) = ended.find(|run| run.outcomes.flaky > 0) {
        // Only the error matters here: reading the verdicts fails if any of them were deleted.
        verdicts::all(client, run).await?;
    }
    Ok(())
}

impl FlakyCommand {
    async fn run(self) -> Result<u8, CliError> {
        let project_of_cwd = || std::env::current_dir().map(|cwd| project_of(&cwd)).unwrap_or_default();
        let project = self.project.unwrap_or_else(project_of_cwd);
        let path = format!(
            "/api/tests/history?project={}&order=flaky&last={}&limit={PAGE_MAX}",
            percent_encode(&project),
            self.last
        );

        let client = self.cluster.client()?;
        let page = flaky_tests(&client, &path).await?;
        if page.tests.is_empty() {
            require_flaky_verdicts(&client, &project, self.last).await?;
        }

        if self.cluster.json {
            print::json(&page);
            return Ok(0);
        }
        if page.tests.is_empty() {
            print::out(&format!(
                "no flaky test in the last {} runs of {}",
                self.last,
                print::visible(&project)
            ));
            return Ok(0);
        }

        let row = |test: &TestHistory| {
            [
                test.flaky.to_string(),
                test.failed.to_string(),
                test.runs.to_string(),
                test.last_run.to_string(),
                print::name(&test.test),
            ]
        };
        print::table(["FLAKY", "FAILED", "OF RUNS", "LAST IN", "TEST"], page.tests.iter().map(row));
        Ok(0)
    }
}

impl CompareCommand {
    async fn run(self) -> Result<u8, CliError> {
        let client = self.run_args.cluster.client()?;
        let (earlier, later) = tokio::try_join!(
            fetch_record_or_last(&client, &self.run_args.run),
            fetch_record_or_last(&client, &self.with)
        )?;
        let (earlier_tests, later_tests) =
            tokio::try_join!(verdicts::all(&client, &earlier), verdicts::all(&client, &later))?;
        let mut difference = compare::Difference::between(&earlier_tests, &later_tests);

        let timelines = tokio::join!(time::fetch(&client, earlier.run), time::fetch(&client, later.run));
        if let (Some(earlier), Some(later)) = timelines {
            difference.time = Some(time::TimeComparison::between(earlier, later));
        }

        // A new collection error counts as a failure. Otherwise the tests in that place would only be listed as gone.
        for broken in &later.spec.not_collected {
            let was_broken = earlier.spec.not_collected.iter().any(|known| known.place == broken.place);
            if !was_broken {
                difference.fails_now.push(format!("{}: can't be collected", broken.place));
            }
        }

        if self.run_args.cluster.json {
            print::json(&difference);
        } else {
            for line in difference.describe(Palette::of_stdout()) {
                print::out(&line);
            }
        }

        if !difference.fails_now.is_empty() {
            return Ok(EXIT_NOT_SO);
        }
        require_all_verdicts(&later)?;
        Ok(0)
    }
}

/// Fails if the run may have failures that no verdict shows.
fn require_all_verdicts(run: &RunRecord) -> Result<(), CliError> {
    let with_verdict = listed_tests_with_verdict(run);
    let why = if run.state == RunState::Running {
        "has not ended".to_owned()
    } else if has_only_single_tasks(run) {
        "has no tests, only single tasks".to_owned()
    } else if with_verdict < run.spec.tests {
        format!("has {} without a result", print::counted((run.spec.tests - with_verdict) as usize, "test"))
    } else {
        return Ok(());
    };

    Err(CliError::CouldNotTell(format!(
        "run {0} {why}, so this comparison may miss a failure; see: holdfast runs show {0}",
        number_of(run)
    )))
}
