//! `holdfast test`: runs a project's test suite on the workers, with the user's own runner.
//!
//! The runner lists the tests on this machine, and the `planner` splits them into batches. Each batch is one task, which
//! runs in a process of the runner on a worker. A test that got no *verdict* (no result), because its runner or its
//! worker died, runs again (`unfinished_batches`). If at most 20 tests failed, each is rerun with the other tests of
//! its process (`processes`). A test that passes then is flaky, and does not fail the run.
//!
//! The *listing* is the runner's list of tests. The [`Supply`] sends the project's files to the workers that lack them.
//!
//! `holdfast runs retry` uses this module too. It passes a [`Choice`] of the listed tests, such as those that failed in
//! an earlier run. A chosen test is *gone* if the runner does not list it any more. `holdfast test` chooses all tests.
//!
//! Invariant: every listed test appears in the result once, and none counts as passed unless its runner reported that.

mod activities;
mod exit_code;
mod history;
mod lead_in;
pub mod origin;
mod plan;
mod planner;
mod processes;
mod replay;
mod report;
mod returns;
mod roster;
mod run;
mod run_span;
pub mod runner_choice;
mod suite_files;
mod summary;
mod undecided;
mod unfinished_batches;
mod variables;
mod with_settings;

use crate::files::FileOptions;
use crate::files::supply::Supply;
use crate::project::Settings;
use crate::run_record::{END_LIMIT, PagesArgs, StartedRun, project_of, started_by};
use crate::submit::junit::{Head, Junit};
use crate::submit::screen::Screen;
use crate::submit::stop::Stop;
use crate::submit::writing;
use crate::variables::{EnvOption, Passed, stored};
use api::name::one_line;
use api::run::{
    DEFAULT_GRACE_SECONDS, DEFAULT_STUCK_AFTER_SECONDS, NewRun, NotCollected, PREPARING_LABEL, RunPage,
    RunRecord,
};
use api::task::MAX_PRIORITY;
use api::timeline::{LARGEST_GROUP_LABEL, LEAD_IN_LABEL, Part};
use cli_base::print::Stream;
use cli_base::{CliError, ClusterArgs, pair, print};
use history::History;
use lead_in::LeadIn;
use origin::{Choice, Origin, RerunSelection};
use report::Report;
use returns::Returns;
use run::{Run, RunOutcome};
use run_span::RunSpan;
use runners::{ALONE, Controller, ListRequest, Listing, Runner, program};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use suite_files::{GitState, SuiteFiles};
use undecided::{Comparison, Decisions};

/// A pytest batch is forked from a process that has already collected the tests. Its start is assumed to take this
/// fraction of the time of a full start.
const FORKED_START_FRACTION: f64 = 0.1;
/// The least time that a batch takes in addition to its tests, because it travels to a worker and back.
const MIN_START_SECONDS: f64 = 0.05;
/// At most this many of the tests that are gone are shown by name.
const SHOWN_GONE: usize = 5;
/// The maximum length of a run's name if the user gave none.
const MAX_NAME_CHARS: usize = 80;
const WAITING_FOR_CLUSTER: &str = "waiting for the cluster to answer";
/// The variable that fixes the order of Python's sets.
const HASH_SEED_VARIABLE: &str = "PYTHONHASHSEED";
/// Options of Rust's test programs, which cargo takes only after `--`.
const LIBTEST_OPTIONS: [&str; 8] = [
    "--ignored",
    "--include-ignored",
    "--skip",
    "--exact",
    "--nocapture",
    "--no-capture",
    "--show-output",
    "--test-threads",
];
/// nextest takes this many of the [`LIBTEST_OPTIONS`] after `--`, counted from the first.
const NEXTEST_LIBTEST_OPTION_COUNT: usize = 4;

/// Run a project's test suite on the workers, with its own runner.
///
/// Everything after the runner's name goes to the runner: paths, -k, -m, -x and so on. For runners that are not known,
/// `command` takes --list CMD, --run 'CMD {tests}' and --report GLOB. A worker that lacks your files
/// gets a copy of the project and its environment. Exit code: 0 all passed, flaky or skipped; 1 a test failed or could not be collected; 2 unknown.
///
/// Example: holdfast test pytest tests -k cart
#[derive(Debug, clap::Args)]
pub struct TestCommand {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    pages: PagesArgs,
    /// Name of the run; by default the runner and its arguments.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Whose history the tests belong to; by default the repository's name and the folder in it.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    project: Option<String>,
    /// A label that the worker must have.
    #[arg(long = "label", value_parser = pair, value_name = "KEY=VALUE")]
    labels: Vec<(String, String)>,
    /// Priority of its batches, 0 to 9; higher runs first, and runs of equal priority take turns.
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=i64::from(MAX_PRIORITY)))]
    priority: Option<u8>,
    /// An environment variable for the tests. NAME alone passes this shell's value, which the cluster does not store. PATH, PYTHONPATH and the like are those of this shell; the rest is the workers' own.
    #[arg(long = "env", value_parser = EnvOption::parse, value_name = "NAME[=VALUE]")]
    env: Vec<EnvOption>,
    /// The variables of `env` that are passed by name, once their values have been read.
    #[arg(skip)]
    passed: Passed,
    /// Return once the batches are submitted. The run continues without this command; failed tests are not run again.
    #[arg(long, conflicts_with_all = ["junit", "summary"])]
    detach: bool,
    /// Exit with an error if no worker can run the tests, instead of waiting for one.
    #[arg(long)]
    fail_if_unplaceable: bool,
    /// Like --fail-if-unplaceable, but first wait this long for a worker to join, as CI jobs do.
    #[arg(long, value_name = "SECONDS", conflicts_with = "detach")]
    wait_for_workers: Option<u64>,
    #[command(flatten)]
    files: FileOptions,
    /// Send no files. Workers use their own folders, and get no tests if those are found to differ from yours.
    #[arg(long)]
    no_send: bool,
    /// Use the packages and the interpreter that the workers have, instead of sending or comparing yours.
    #[arg(long)]
    workers_environment: bool,
    /// Bring back these files from passing batches too; a pattern as in a .gitignore at the project's top.
    #[arg(long, value_name = "PATTERN")]
    bring_back: Vec<String>,
    /// Exit with 1 if a test passed only at its second try.
    #[arg(long, conflicts_with = "detach")]
    fail_on_flaky: bool,
    /// Let flaky tests pass, although the project's settings say `fail-on-flaky = true`.
    #[arg(long, conflicts_with = "fail_on_flaky")]
    no_fail_on_flaky: bool,
    /// How often a failed test runs again: 1 by default, or 0 to let every failure stand.
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=1), value_name = "COUNT")]
    reruns: Option<u8>,
    /// `PYTHONHASHSEED` of the listing and of every batch, so that sets have one order in all of them.
    #[arg(skip)]
    hash_seed: Option<u32>,
    /// Stop a runner that has neither printed nor reported anything for this long; the test that ran counts as an error.
    #[arg(long, default_value_t = DEFAULT_STUCK_AFTER_SECONDS, value_parser = crate::submit::seconds, value_name = "SECONDS")]
    stuck_after_seconds: f64,
    /// Write a JUnit report of every test, under the names that the runner gives them; `-` is standard output.
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Append a summary in Markdown to this file, for instance "$GITHUB_STEP_SUMMARY".
    #[arg(long, value_name = "FILE")]
    summary: Option<PathBuf>,
    #[command(flatten)]
    decisions: Decisions,
    /// The project's settings. [`Self::apply_settings`] fills in this field and the next two.
    #[arg(skip)]
    settings: Settings,
    #[arg(skip = Runner::Command)]
    runner: Runner,
    /// The interpreter in `python -m pytest`.
    #[arg(skip)]
    python: Option<String>,
    /// The runner: pytest, nextest, cargo or command; by default the one in the project's holdfast.toml.
    #[arg(value_name = "RUNNER")]
    runner_name: Option<String>,
    /// Arguments for the runner.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENTS")]
    arguments: Vec<String>,
}

/// Puts `--` before an option that directly follows the runner's name, if both Holdfast and the runner have it.
///
/// Without the `--`, Holdfast would take such an option for its own. These options go to the runner:
///
/// - `--reruns` after pytest, because the plugin pytest-rerunfailures has it.
/// - `--exclude` after cargo or nextest.
/// - `--include` and `--exclude` after pytest, if the value matches no file. Holdfast's options of these names take
///   files, so the project has presumably added an option of its own to pytest.
pub fn leave_options_to_runner(mut arguments: Vec<OsString>, parser: &clap::Command) -> Vec<OsString> {
    let separator = arguments.iter().position(|word| word == "--").unwrap_or(arguments.len());
    if let Some(at) = (0..separator).find(|at| is_runners_option(&arguments, *at, parser)) {
        arguments.insert(at, "--".into());
    }
    arguments
}

/// Whether the argument at this position is an option that both programs have, and that is meant for the runner.
fn is_runners_option(arguments: &[OsString], at: usize, parser: &clap::Command) -> bool {
    let Some(word) = arguments[at].to_str() else { return false };
    let next_word = arguments.get(at + 1).and_then(|next| next.to_str()).unwrap_or_default();
    let (option, value) = word.split_once('=').unwrap_or((word, next_word));
    if !["--reruns", "--include", "--exclude"].contains(&option) {
        return false;
    }

    // The option directly follows the runner's name if the words before it have a runner, but no arguments for it.
    match runner_without_arguments(&arguments[..at], parser) {
        Some(Runner::Pytest) => option == "--reruns" || matches_no_file(value),
        Some(Runner::Cargo | Runner::Nextest) => option == "--exclude",
        Some(Runner::Command) | None => false,
    }
}

/// Whether this path or pattern is known to match nothing, seen from the working directory.
fn matches_no_file(pattern: &str) -> bool {
    std::env::current_dir().is_ok_and(|cwd| !FileOptions::matches_something(&cwd, pattern))
}

/// Returns the runner, if these words are a `test` command that has no arguments for its runner.
fn runner_without_arguments(words: &[OsString], parser: &clap::Command) -> Option<Runner> {
    let parsed = parser.clone().try_get_matches_from(words).ok()?;
    let test = parsed.subcommand_matches("test")?;
    if test.contains_id("arguments") {
        return None;
    }
    Runner::parse(test.get_one::<String>("runner_name")?)
}

/// The result of having the runner list its tests.
struct ListedSuite {
    listing: Listing,
    /// The pytest process that has listed the tests, and that stays alive to report on them.
    controller: Option<Controller>,
    listing_duration: Duration,
}

/// What is known before the first test runs.
struct RunSetup {
    /// The listing, narrowed to the tests that are to run.
    listing: Listing,
    /// The time that a batch takes in addition to its tests.
    start_seconds: f64,
    /// The pytest process that has listed the tests.
    controller: Option<Controller>,
    history: History,
    project: String,
    /// The address of a run's page, without the run's number at its end.
    page_prefix: Option<String>,
    /// The tests that were chosen to run again, but that the runner does not list any more.
    gone: Vec<String>,
    /// The labels of the run's record.
    labels: BTreeMap<String, String>,
    /// How much longer the client waits for the cluster to start the run.
    patience: Duration,
}

impl RunSetup {
    /// Shows the runner's remarks about the listing, and names the chosen tests that are gone.
    fn show_remarks(&self, screen: &Screen) {
        if let Some(remark) = self.listing.remark {
            screen.remark(remark);
        }
        for warning in &self.listing.warnings {
            screen.remark(&print::visible(warning));
        }

        if !self.gone.is_empty() {
            let names: Vec<_> = self.gone.iter().take(SHOWN_GONE).map(|test| print::name(test)).collect();
            let gone = print::counted(self.gone.len(), "test");
            screen.remark(&format!("{gone} can't run again, not found any more: {}", names.join(", ")));
        }
    }
}

impl TestCommand {
    /// Runs the suite of the working directory, and returns the exit code.
    pub async fn run(mut self) -> Result<u8, CliError> {
        let cwd = std::env::current_dir()
            .map_err(|source| CliError::Io { what: "finding the working directory".into(), source })?;
        if self.files.list_files {
            let cwd = self.apply_settings(&cwd)?;
            return self.list_files(&cwd).await;
        }
        self.run_in(&cwd, Choice::default(), None).await
    }

    /// Prints the files that a run would send. For cargo and nextest, this builds the test programs.
    async fn list_files(&self, cwd: &Path) -> Result<u8, CliError> {
        // No test runs, so the cluster is not asked how many slots it has.
        let slot_count = 0;
        let request = self.list_request(self.program(cwd)?, cwd, slot_count, &Choice::default());
        let mut files = SuiteFiles::of(self, cwd)?;
        files.add_environment(&request).await?;
        if matches!(self.runner, Runner::Cargo | Runner::Nextest) {
            let mut listing = self.list(request).await?.listing;
            files.add_built(&mut listing);
        }
        files.list(&Screen::new(false)).await
    }

    /// Puts `--` before the first option that is meant for Rust's test programs, unless a `--` precedes it already.
    ///
    /// The parser drops a `--` that directly follows the runner's name, as in `cargo -- --ignored`.
    fn restore_separator(&mut self) {
        let options = match self.runner {
            Runner::Cargo => &LIBTEST_OPTIONS[..],
            Runner::Nextest => &LIBTEST_OPTIONS[..NEXTEST_LIBTEST_OPTION_COUNT],
            Runner::Pytest | Runner::Command => return,
        };

        let names = self.arguments.iter().filter_map(|word| word.split('=').next());
        let first_option = names.take_while(|name| *name != "--").position(|name| options.contains(&name));
        if let Some(at) = first_option {
            self.arguments.insert(at, "--".to_owned());
        }
    }

    /// Runs the chosen tests of the suite in this folder. `repeats` is set if they are the tests of an earlier run.
    pub async fn run_in(
        mut self,
        cwd: &Path,
        choice: Choice,
        repeats: Option<RerunSelection>,
    ) -> Result<u8, CliError> {
        if self.cluster.json && self.junit.as_ref().is_some_and(|path| path == Path::new("-")) {
            return Err(CliError::Usage("--json and --junit can't both use standard output".into()));
        }

        let mut junit_files = Vec::new();
        if let Some(path) = &self.junit {
            junit_files.push(JunitFile::open(path).await?);
        }

        let running = async {
            let cwd = self.apply_settings(cwd)?;
            self.read_passed()?;
            if self.runner == Runner::Pytest && self.hash_seed.is_none() {
                let random_seed = ulid::Ulid::generate().random() as u32;
                self.hash_seed = Some(self.users_hash_seed().unwrap_or(random_seed));
            }
            self.run_with_supply(&cwd, choice, repeats, &mut junit_files).await
        };
        let result = running.await;
        if let Err(error) = &result {
            for file in &junit_files {
                // If the error can't be written to the file, the exit code still shows it.
                let _ = file.junit.fail(&error.to_string());
            }
        }
        result
    }

    /// Returns the `PYTHONHASHSEED` that the user has set with `--env` or else in the shell, if it is a number.
    fn users_hash_seed(&self) -> Option<u32> {
        match stored(&self.env).iter().rfind(|(name, _)| name == HASH_SEED_VARIABLE) {
            Some((_, seed)) => seed.parse().ok(),
            None => std::env::var(HASH_SEED_VARIABLE).ok()?.parse().ok(),
        }
    }

    /// Runs the suite, and at the same time sends whichever files the workers need.
    async fn run_with_supply(
        &self,
        cwd: &Path,
        choice: Choice,
        repeats: Option<RerunSelection>,
        junit_files: &mut Vec<JunitFile>,
    ) -> Result<u8, CliError> {
        let screen = Screen::new(false);
        let client = self.cluster.client()?;
        let supply = Supply::new(&client, &screen);
        let run_id = format!("run-{}", ulid::Ulid::generate().to_string().to_lowercase());
        let program = self.program(cwd)?.display().to_string();
        let mut run = Run::new(self, &client, &screen, program, cwd.display().to_string(), run_id.clone());

        let result = tokio::select! {
            never = supply.run() => match never {},
            never = self.passed.keep_offering(&client, &run_id) => match never {},
            result = self.run_to_its_end(&mut run, &supply, choice, repeats, junit_files) => result,
        };

        // Workers may have prepared for a run that then did not start.
        if result.is_err() {
            run.release().await;
        }
        result
    }

    /// Takes a run through all of its steps, from listing the tests to writing the reports. Returns the exit code.
    async fn run_to_its_end(
        &self,
        run: &mut Run<'_>,
        supply: &Supply<'_>,
        choice: Choice,
        repeats: Option<RerunSelection>,
        junit_files: &mut Vec<JunitFile>,
    ) -> Result<u8, CliError> {
        let signal_error = |source| CliError::Io { what: "watching for signals".into(), source };
        let mut stop = std::pin::pin!(Stop::listen().map_err(signal_error)?.received());
        let started_at = jiff::Timestamp::now();
        let began = Instant::now();
        let Run { client, screen, .. } = *run;
        let cwd = PathBuf::from(&run.cwd);
        let bring_back = returns::patterns(&self.bring_back)?;

        // List the tests, and have the workers prepare.
        let mut lead_in = LeadIn::since(began);
        let mut files = SuiteFiles::of(self, &cwd)?;
        let mut setup = tokio::select! {
            biased;
            signal = &mut stop => return Err(CliError::CouldNotTell(format!("{signal} before any test ran"))),
            setup = self.prepare(run, &mut files, supply, &choice, &mut lead_in) => setup?,
            never = screen.break_silence() => match never {},
        };
        if !self.detach
            && let Some(path) = &setup.listing.junit
        {
            JunitFile::add_for_runner(path, junit_files).await?;
        }
        let mut report = Report::new(&setup.listing);
        report.fails_on_flaky = self.fail_on_flaky;
        report.progress_palette = Stream::Err.palette();
        screen.say_all(report.collection_error_lines());

        // A detached run can name only the differences that show before its tests.
        let compare = |observed, report: &mut Report| {
            Comparison { command: self, cwd: &cwd, files: &files, listing: &setup.listing, observed }
                .add_to(report);
        };
        if self.detach {
            compare(run.notes.observed.take(), &mut report);
            screen.say_all(report.undecided.iter().map(|undecided| print::visible(&undecided.paragraph)));
            if let Some(refusal) = report.refusal() {
                return Err(CliError::CouldNotTell(refusal.message.clone()));
            }
        }

        // Start the run in the cluster.
        lead_in.lap(Part::Other);
        let mut new_run = self.new_run(run, &setup, repeats);
        new_run.labels.insert(LEAD_IN_LABEL.to_owned(), lead_in.label());
        let mut trace = RunSpan::begin(&run.run_id, began);
        new_run.labels.extend(trace.trace_id().map(|id| (api::run::TRACE_LABEL.to_owned(), id.to_string())));
        let record = StartedRun::start(client, &new_run, setup.patience, screen).await?;
        run.number = record.number;
        let page = setup.page_prefix.as_ref().map(|prefix| format!("{prefix}{}", record.number));
        let title = format!("run {}  {}", record.number, page.as_deref().unwrap_or_default());
        screen.remark(title.trim_end());
        if let Some(id) = trace.trace_id() {
            screen.remark(&format!("trace {id}"));
        }
        run.traced_client = trace.client(client);

        // Plan the batches. A detached run only submits them.
        let planner = run.planner(&setup.listing, &setup.history, setup.start_seconds);
        run.adopt_plan(&planner, &setup.listing);
        screen.remark(&run.describe(&setup.listing.tests, &planner, &setup.history));
        setup.show_remarks(screen);
        run.say_differences(&setup.listing, planner.unsent().len());
        if self.detach {
            run.send_all(&record, &setup.listing, &planner).await?;
            record.end(None).await?;
            trace.end(&setup.project, record.number, 0).await;
            return Ok(0);
        }

        // Run the batches until they are done, or until something else ends the run.
        screen.begin(setup.listing.tests.len() as u64);
        let mut returns = Returns::start(run, files.project(), bring_back);
        let following = async {
            let ended = run
                .follow(
                    &setup.listing,
                    &setup.history,
                    planner,
                    &mut report,
                    &mut returns,
                    setup.controller.as_ref(),
                )
                .await;
            replay::conclude(setup.controller.as_mut(), ended, &mut report).await
        };
        // `attend` sends the client's signs of life, and returns only if somebody else has ended the run.
        let ended = tokio::select! {
            biased;
            signal = &mut stop => RunOutcome::Signal(signal),
            why = record.attend() => RunOutcome::Cancelled(why),
            ended = following => ended,
            error = supply.failure() => RunOutcome::NotRun(error.to_string()),
            never = screen.break_silence() => match never {},
            never = activities::describe_waits(client, record.number, screen) => match never {},
        };

        // End the run in the cluster and on the workers.
        if !matches!(ended, RunOutcome::Signal(_) | RunOutcome::Cancelled(_)) {
            compare(run.notes.observed.take(), &mut report);
        }
        let ended = add_why_not_sent(ended, &files);
        let ended = end_in_cluster(&record, ended, &report, &self.passed).await;
        run.release().await;
        screen.set_activity("fetching the files that the tests wrote");
        report.notes.extend(returns.finish(&ended, stop).await);
        screen.end();

        // Print the results.
        let took = began.elapsed();
        let retry_command = report.retry_command(record.number);
        let stream = self.result_stream(junit_files);
        let out = stream.writer();
        report.result_palette = stream.palette();
        let code = report.conclude(took, &ended, out);
        trace.add_timeline(client, record.number).await;
        trace.end(&setup.project, record.number, code).await;
        let hint = if code == 0 { String::new() } else { format!("      again: {retry_command}") };
        out(format!("{title}{hint}").trim_end());

        // Write the documents that the user has asked for.
        if self.cluster.json {
            print::json(&client.get::<RunRecord>(&format!("/api/runs/{}", record.number)).await?);
        }
        let head = Head { run_id: &run.run_id, started_at, took };
        for file in junit_files.drain(..) {
            file.finish(&head, &report, self.runner, &setup.listing, &ended)?;
        }
        let header =
            summary::RunHeader { number: record.number, page: page.as_deref(), took, again: &retry_command };
        self.append_summary(&report, &header)?;
        Ok(code)
    }

    fn append_summary(&self, report: &Report, header: &summary::RunHeader<'_>) -> Result<(), CliError> {
        let Some(path) = &self.summary else { return Ok(()) };
        summary::append(path, &summary::markdown(report, header)).map_err(|source| writing(path, source))
    }

    /// Returns the stream for the results. That is standard error if a JSON or JUnit document takes standard output.
    fn result_stream(&self, junit_files: &[JunitFile]) -> Stream {
        let has_document =
            self.cluster.json || junit_files.iter().any(|file| file.junit.is_on_standard_output());
        if has_document { Stream::Err } else { Stream::Out }
    }

    /// Returns the variables that this command sets for the tests.
    fn variables(&self) -> Vec<(String, String)> {
        let seed = self.hash_seed.map(|seed| (HASH_SEED_VARIABLE.to_owned(), seed.to_string()));
        stored(&self.env).into_iter().chain(seed).collect()
    }

    /// Finds the runner's program, as the user's shell would.
    fn program(&self, cwd: &Path) -> Result<PathBuf, CliError> {
        if let Some(python) = &self.python {
            return runners::python::pytest_of(Path::new(python), cwd).ok_or_else(|| {
                CliError::Usage(format!("{python} does not start, or has no pytest script: activate the environment that has pytest"))
            });
        }

        let name = self.runner.program();
        program::find_as_shell(name, cwd, std::env::var_os("PATH").as_deref()).ok_or_else(|| {
            CliError::Usage(format!(
                "{name} is neither in PATH nor in .venv or venv of this project: activate the environment that has it"
            ))
        })
    }

    /// Builds the request with which the runner lists the tests. `slot_count` is the number of slots of all workers.
    fn list_request(&self, program: PathBuf, cwd: &Path, slot_count: u64, choice: &Choice) -> ListRequest {
        let mut variables = replay::terminal_variables(self.result_stream(&[]).palette());
        variables.extend(self.variables());
        ListRequest {
            program,
            arguments: self.arguments.clone(),
            cwd: cwd.to_owned(),
            variables,
            slot_count,
            is_detached: self.detach,
            builds_on_workers: self.workers_environment,
            is_partial: !choice.is_all(),
        }
    }

    /// Has the runner list the tests, on a thread that may block.
    async fn list(&self, request: ListRequest) -> Result<ListedSuite, CliError> {
        let runner = self.runner;
        let began = Instant::now();
        let listed = tokio::task::spawn_blocking(move || runner.list(&request)).await;
        let listed = listed.map_err(|e| CliError::Usage(e.to_string()))?;
        let (listing, controller) = listed.map_err(|e| CliError::Usage(print::visible(&e.to_string())))?;
        Ok(ListedSuite { listing, controller, listing_duration: began.elapsed() })
    }

    /// Lists the tests, fetches their history, and has the workers prepare the files.
    ///
    /// Getting the files to the workers takes three calls. `files.add_environment` adds what the runner needs besides
    /// the project, and `run.read_files` hashes them. `run.ask_workers` then sends some workers a task that prepares them.
    async fn prepare(
        &self,
        run: &mut Run<'_>,
        files: &mut SuiteFiles<'_>,
        supply: &Supply<'_>,
        choice: &Choice,
        lead_in: &mut LeadIn,
    ) -> Result<RunSetup, CliError> {
        let Run { client, screen, .. } = *run;
        let cwd = &PathBuf::from(&run.cwd);
        let project = self.project.clone().unwrap_or_else(|| project_of(cwd));
        screen.set_activity(WAITING_FOR_CLUSTER);
        lead_in.lap(Part::Other);
        run.find_workers(&project).await?;
        self.offer_passed(run).await?;
        lead_in.lap_of_request();

        // A worker that sees this file knows that it shares the project's folder, and needs no copy.
        files.write_proof(&run.run_id);
        let mut request = self.list_request(PathBuf::from(&run.program), cwd, run.context.slot_count, choice);
        request.variables.extend(self.passed.task_variable(&run.run_id));

        // pytest's workers collect the suite too, so they get the files while the client still lists the tests. The other
        // runners build while they list, so their files are not complete until afterwards.
        let prepares_while_listing = self.runner.has_sessions();
        let git = GitState::ask(cwd.clone(), files.project().to_owned());
        let prepare_workers_early = async {
            let ask_first_workers = async {
                if prepares_while_listing {
                    files.add_environment(&request).await?;
                    run.read_files(files, supply).await?;
                    run.note_checkout(&project, &git.clone().await);
                    run.ask_workers(files, supply).await;
                }
                Ok::<(), CliError>(())
            };
            let (asked, history) = tokio::join!(
                ask_first_workers,
                History::fetch(client, &project, self.runner, &self.arguments)
            );
            asked?;

            // The run will probably use as many workers as the last one.
            if prepares_while_listing && choice.is_all() {
                run.ask_up_to(history.last_batch_count).await;
            }
            Ok::<History, CliError>(history)
        };
        screen.set_activity(format!("{} is still listing the tests on this machine", self.runner.name()));
        let (listed, history, page_prefix) =
            tokio::join!(self.list(request.clone()), prepare_workers_early, self.pages.find(client));
        let ListedSuite { mut listing, controller, listing_duration } = listed?;
        let history = history?;

        // Beside the listing, the client has read the files and asked the cluster. Either may have taken longer.
        lead_in.charge(Part::Collecting, listing_duration);
        lead_in.charge(Part::Sending, files.read_in);
        lead_in.lap(Part::Other);
        screen.set_activity("still getting the files to the workers");

        // Listing may have built or generated files, so only now is it certain what the tests need.
        if !prepares_while_listing {
            files.add_environment(&request).await?;
        }
        files.add_built(&mut listing);
        let has_new_files = run.read_files(files, supply).await?;
        let git = git.await;
        lead_in.lap(Part::Sending);
        run.note_checkout(&project, &git);
        if has_new_files {
            run.ask_workers(files, supply).await;
        }

        // The pytest process that has listed the tests has settings that each batch needs.
        if let Some(controller) = &controller {
            run.context.from_controller.clone_from(&controller.for_batches);
        }
        self.hide_passed(run, &mut listing)?;

        let may_list_files = self.runner.finds_tests();
        let mut history =
            if may_list_files { history.summed_by_listed_entry(&listing.tests, cwd) } else { history };
        listing.runs_files_alone |= history.has_tests_without_file;
        let gone = self.adapt_listing(&mut listing, choice, cwd)?;
        history.distrust_if_mostly_new(&listing.tests);

        let start_seconds = self.start_seconds(&listing, listing_duration, &history);
        let batch_count = run.planner(&listing, &history, start_seconds).unsent().len();
        lead_in.lap(Part::Other);
        let sent_before = supply.time_sending();
        let slowest_preparation = run.wait_until_prepared(batch_count, files, supply).await?;

        // The client of a detached run is gone by the time that a worker asks for files, so the nodes get them now.
        let may_send_files = files.sendable().is_some();
        if self.detach && may_send_files {
            supply.deliver().await.map_err(|error| CliError::CouldNotTell(error.to_string()))?;
        }

        lead_in.charge(Part::Sending, supply.time_sending().saturating_sub(sent_before));
        lead_in.lap(Part::Preparing);

        screen.set_activity(WAITING_FOR_CLUSTER);
        let patience = wait_for_leader(client).await;
        lead_in.lap_of_request();

        let labels = run_labels(run, files, &git, &listing, slowest_preparation);
        Ok(RunSetup {
            listing,
            start_seconds,
            controller,
            history,
            project,
            page_prefix,
            gone,
            labels,
            patience,
        })
    }

    /// Narrows the listing to the chosen tests, and adapts it to this command's options. Fails if nothing is left.
    ///
    /// Returns the chosen tests that the runner does not list any more.
    fn adapt_listing(
        &self,
        listing: &mut Listing,
        choice: &Choice,
        cwd: &Path,
    ) -> Result<Vec<String>, CliError> {
        listing.tests.retain(|listed| !returns::is_returned_file(&listed.place));
        let choice = choice.clone().with_current_names(listing);
        let gone = choice.gone(&listing.tests);
        let may_list_files = self.runner.finds_tests();
        choice.apply(listing, may_list_files);

        // In a detached run, no client holds batches back while a test has to run alone. So if there is such a test, the
        // entire suite runs serially.
        if self.detach && listing.lanes.values().any(|lane| *lane == ALONE) {
            listing.make_serial();
        }

        // Writing a report must not count as a change to the project's files.
        listing.outputs.extend(self.junit.iter().chain(&listing.junit).map(|file| cwd.join(file)));

        if listing.tests.is_empty() && listing.broken.is_empty() {
            let which = if choice.is_all() { "no tests" } else { "none of these tests any more" };
            return Err(CliError::Usage(format!("{} found {which}", self.runner.name())));
        }
        Ok(gone)
    }

    /// Builds the request that starts the run. The cluster keeps its contents as the run's record.
    fn new_run(&self, run: &Run<'_>, setup: &RunSetup, repeats: Option<RerunSelection>) -> NewRun {
        let not_collected = setup
            .listing
            .broken
            .iter()
            .map(|error| NotCollected { place: error.place.clone(), message: error.message.clone() })
            .collect();

        NewRun {
            run_id: run.run_id.clone(),
            name: self.name.clone().unwrap_or_else(|| self.default_name()),
            project: Some(setup.project.clone()),
            commit: run
                .checkout
                .as_ref()
                .map(|checkout| checkout.commit.clone())
                .or_else(crate::provenance::commit_of_ci_job),
            started_by: started_by(),
            labels: setup.labels.clone(),
            tests: setup.listing.tests.len() as u32,
            not_collected,
            origin: Origin::of(self, &run.cwd, repeats).with_slots(run.stored_slots.clone()).encode(),
            grace_seconds: (!self.detach).then_some(DEFAULT_GRACE_SECONDS),
        }
    }

    /// Returns the name of a run that the user has not named: the runner and its arguments.
    fn default_name(&self) -> String {
        let mut words: Vec<&str> = vec![self.runner.name()];
        words.extend(self.arguments.iter().map(String::as_str));
        one_line(&words.join(" "), MAX_NAME_CHARS)
    }

    /// Estimates the time that a batch takes in addition to its tests.
    ///
    /// The best source is the last run, and the next best is the runner's own estimate. Otherwise the duration of the
    /// listing serves, because listing also had to start the runner and collect the tests.
    fn start_seconds(&self, listing: &Listing, listing_duration: Duration, history: &History) -> f64 {
        let forks_batches = self.runner.has_sessions();
        let fraction = if forks_batches { FORKED_START_FRACTION } else { 1.0 };
        let guess = match listing.start {
            Some(start) => start.as_secs_f64(),
            None => listing_duration.as_secs_f64() * fraction,
        };
        history.start_seconds.unwrap_or(guess).max(MIN_START_SECONDS)
    }
}

/// Waits until the cluster has a leader, and returns what is left of the time in which a run must start.
///
/// The request that starts a run can't change while it is repeated. So it can name an outage only if that is over.
async fn wait_for_leader(client: &client::Client) -> Duration {
    let began = Instant::now();
    // An error is ignored, because starting the run meets the same error and reports it.
    let _ = client.with_deadline(run::GIVE_UP).get::<RunPage>("/api/runs?limit=1").await;
    run::GIVE_UP.saturating_sub(began.elapsed())
}

/// Returns the labels of the run's record: where the run comes from, what it tests, and how long its files took.
fn run_labels(
    run: &Run<'_>,
    files: &SuiteFiles<'_>,
    git: &GitState,
    listing: &Listing,
    slowest_preparation: Duration,
) -> BTreeMap<String, String> {
    let mut labels = run.description.labels.clone();
    if let Some(uncommitted) = files.describe_uncommitted(git) {
        labels.insert(api::run::UNCOMMITTED_LABEL.to_owned(), uncommitted);
    }
    if listing.max_failures > 0 {
        labels.insert(api::run::MAX_FAILURES_LABEL.to_owned(), listing.max_failures.to_string());
    }

    let mut group_sizes: BTreeMap<usize, usize> = BTreeMap::new();
    for group in listing.tests.iter().filter_map(|listed| listing.lane_or_group_of(&listed.test)) {
        *group_sizes.entry(group).or_default() += 1;
    }
    if let Some(largest) = group_sizes.into_values().max().filter(|size| *size > 1) {
        labels.insert(LARGEST_GROUP_LABEL.to_owned(), largest.to_string());
    }

    // The client has read the files, and the workers have then prepared them.
    let preparing = files.read_in + slowest_preparation;
    labels.insert(PREPARING_LABEL.to_owned(), format!("{:.1}", preparing.as_secs_f64()));
    labels
}

/// If tests could not be run and the files were not sent, adds the reason for not sending them to the outcome.
fn add_why_not_sent(ended: RunOutcome, files: &SuiteFiles<'_>) -> RunOutcome {
    if let RunOutcome::NotRun(why) = &ended
        && let Some(not_sent) = files.why_not_sent()
    {
        return RunOutcome::NotRun(format!("{why}. {not_sent}"));
    }
    ended
}

/// How long a complete run tries to store why it has failed.
const REASON_LIMIT: Duration = Duration::from_secs(10);

/// Tells the cluster that the run has ended and why. Returns the final outcome.
///
/// If the request does not arrive, the cluster ends the run when it notices that the client is silent.
async fn end_in_cluster(
    record: &StartedRun,
    ended: RunOutcome,
    report: &Report,
    passed: &Passed,
) -> RunOutcome {
    // A gate is a check that fails the run although no test has failed, such as a coverage minimum.
    let gate_message = report.gates().next().map(|gate| gate.message.clone());
    let reason = match &ended {
        // The cluster has no verdicts for tests that could not run, so the run's page shows this reason instead.
        RunOutcome::Complete => report.stored_reason().or(gate_message),
        RunOutcome::EnoughFailures => Some("enough tests have failed".to_owned()),
        RunOutcome::Signal(what) => Some(format!("its client was {what}")),
        RunOutcome::StoppedByTest(why) | RunOutcome::Cancelled(why) | RunOutcome::NotRun(why) => {
            Some(why.clone())
        }
        // A gate with an unknown outcome means that pytest could not finish its reports.
        RunOutcome::Unknown(_) if report.gate.is_some() => gate_message,
        // The cluster may be unreachable, so no request is sent. It ends the run once this client is silent.
        RunOutcome::Unknown(_) => return ended,
    };
    let reason = reason.map(|reason| passed.mask().text(&reason));

    // An interrupted process may be killed soon, so the request has a short time limit. But a complete run would be
    // recorded as passed without its reason, so that request has to outlast an election.
    let fails_by_reason = ended == RunOutcome::Complete && reason.is_some();
    let limit = if fails_by_reason { REASON_LIMIT } else { END_LIMIT };
    let _ = tokio::time::timeout(limit, record.end(reason.as_deref())).await;

    // Somebody may have cancelled the entire run before, and the cluster then keeps that first reason.
    if matches!(ended, RunOutcome::Cancelled(_)) {
        RunOutcome::Cancelled(record.fetch_end_reason().await)
    } else {
        ended
    }
}

/// A JUnit report that is open for writing. Until the run has ended, its file holds an error.
struct JunitFile {
    path: PathBuf,
    junit: Junit,
    /// Whether the runner's own options ask for the report, as opposed to `--junit`.
    is_for_runner: bool,
}

impl JunitFile {
    async fn open(path: &Path) -> Result<JunitFile, CliError> {
        let junit = Junit::open(path).await.map_err(|source| writing(path, source))?;
        Ok(JunitFile { path: path.to_owned(), junit, is_for_runner: false })
    }

    /// Opens the report that the runner's options ask for, unless `files` has one with that path.
    async fn add_for_runner(path: &Path, files: &mut Vec<JunitFile>) -> Result<(), CliError> {
        if files.iter().any(|file| file.path == path) {
            return Ok(());
        }

        // pytest would create the folder too. If that fails, opening the file reports the error.
        if let Some(folder) = path.parent() {
            let _ = std::fs::create_dir_all(folder);
        }
        files.push(JunitFile { is_for_runner: true, ..JunitFile::open(path).await? });
        Ok(())
    }

    /// Writes the run's verdicts, unless pytest has written this file itself.
    fn finish(
        mut self,
        head: &Head<'_>,
        report: &Report,
        runner: Runner,
        listing: &Listing,
        ended: &RunOutcome,
    ) -> Result<(), CliError> {
        if self.is_for_runner && report.conclusion.as_ref().is_some_and(|conclusion| conclusion.wrote_junit) {
            return Ok(());
        }
        report.write_into(&mut self.junit, runner, listing, ended);
        self.junit.finish(head).map_err(|source| writing(&self.path, source))
    }
}
