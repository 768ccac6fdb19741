//! Test runners: how each lists its tests, runs a set of them in one process, and says how each test ended.
//!
//! A client lists the tests of a suite with [`Runner::list`] and splits them into batches; a worker prepares the
//! runner's process with [`Runner::start`] and reads its verdicts with [`Runner::read`]. Verdicts, names and
//! durations are the runner's own.
//!
//! To *collect* tests means to load them in order to find out which exist. That can take longer than running them. So
//! if the runner supports it, one *session process* collects the tests once ([`Runner::start_session`]), and each batch
//! is forked from that process ([`Runner::start_in`]). If the suite sets up something once per process, a batch's
//! process does not end, but continues with the next batch of its slot ([`Runner::resume`]).
//!
//! A test's *place* is what contains the test: its file for pytest, and its test program for cargo. A *verdict* is
//! the result of one test. A *lane* is a set of tests whose batches never run at the same time.
//!
//! Invariant: a test that has no verdict is never taken for one that passed.

mod built;
mod cargo;
pub mod checkout;
mod command;
mod command_list;
mod context;
mod counterexamples;
mod failure;
mod junit;
mod mask;
pub mod needs;
mod nextest;
mod nextest_config;
mod outcomes;
mod placeholder;
pub mod program;
pub mod project_files;
mod pytest;
pub mod python;
mod result;
pub mod secrets;
mod skips;
pub mod text;
pub mod versions;

pub use context::{BatchContext, Errand, IdentityAndGroup};
pub use failure::{RunnerFailure, runner_failure_of_task};
pub use mask::Mask;
pub use needs::{Needs, View};
pub use outcomes::cause;
pub use pytest::controller::{Conclusion, Controller};
pub use pytest::{PAUSED, PID_FILE, RESUME};
pub use result::{
    BatchReport, Preparation, PreparedFiles, Properties, Supplement, TestDetails, VariableReads, WorkerHost,
};
pub use skips::{Prerequisites, SkippedTests, skip_reason};

use api::run::{BatchResult, Case, TestBatch, TestOutcome, TestResult};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;
use trees::Rules;

/// How many bytes at the end of a growing report are searched for the test that is running.
const LAST_LINES_BYTES: u64 = 16 * 1024;
/// Bytes of a runner's output that an error shows.
const SHOWN_BYTES: usize = 4096;
/// The most names of unset variables that a batch reports.
const MAX_UNSET: usize = 100;

/// The lane whose batches overlap with no other batch of their run.
pub const ALONE: usize = usize::MAX;

/// A runner that Holdfast knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runner {
    Pytest,
    /// `cargo nextest`.
    Nextest,
    /// `cargo test`.
    Cargo,
    /// Commands that list and run tests, and JUnit files.
    Command,
}

/// Which suite to list, and for what kind of run.
#[derive(Debug, Clone)]
pub struct ListRequest {
    pub program: PathBuf,
    /// What the user gave the runner.
    pub arguments: Vec<String>,
    pub cwd: PathBuf,
    /// The run's variables, which may decide what pytest collects.
    pub variables: Vec<(String, String)>,
    /// See [`BatchContext::slot_count`].
    pub slot_count: u64,
    /// Whether the client ends before the tests do.
    pub is_detached: bool,
    /// Whether the workers build the test programs themselves, so that none are sent. Only nextest supports this.
    pub builds_on_workers: bool,
    /// Whether only some of the listed tests will run, so that a coverage minimum does not apply.
    pub is_partial: bool,
}

/// What a suite consists of.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// The tests, in the runner's order.
    pub tests: Vec<ListedTest>,
    /// The group of each test that has one. A group runs in one process, in the order of the listing.
    pub groups: HashMap<String, usize>,
    /// The lane of each test that the project declares as serial. No two batches of a lane run at once. Unlike the
    /// tests of a group, those of a lane don't need each other.
    pub lanes: HashMap<String, usize>,
    /// Whether a process of the runner sets up something for all of its tests, such as a session fixture.
    pub has_session_setup: bool,
    /// Whether each file needs a batch of its own, because the runner's reports don't say which file a test is from.
    pub runs_files_alone: bool,
    /// Files and folders that the runner writes its reports to, as absolute paths or patterns.
    pub outputs: Vec<PathBuf>,
    /// A stable key for each test whose name is not stable. For example, the name of a parametrized pytest test may
    /// mean another test in each process, if its parameters come in varying order. A batch finds such a test by its
    /// key.
    pub identities: HashMap<String, String>,
    /// The old and the current name of each test that Holdfast version 7f9347b named differently. Stored runs may have
    /// the old name.
    pub renamed: Vec<(String, String)>,
    /// The name of the `<testsuite>`, if the runner has one for all tests.
    pub suite: String,
    /// What goes before each class name in a JUnit report.
    pub class_prefix: Option<String>,
    /// What could not be collected.
    pub broken: Vec<CollectionError>,
    /// Files that are skipped as a whole, and why.
    pub skipped: Vec<(String, String)>,
    /// The tests that a mark or a decorator skips on this machine. Only pytest reports them.
    pub declared_skips: HashSet<String>,
    /// Whether a plain run fails for a snapshot that no test uses, while a run in batches can't.
    pub misses_unused_snapshots: bool,
    /// End the run after this many failures; 0 for no limit.
    pub max_failures: usize,
    /// Where the user's arguments want a JUnit file.
    pub junit: Option<PathBuf>,
    /// The runner's estimate of the time that a batch takes in addition to its tests. If `None`, the client derives an
    /// estimate from the time that the listing took.
    pub start: Option<Duration>,
    /// A note for the user, for example that some kind of test is not included.
    pub remark: Option<&'static str>,
    /// What went wrong while listing, without stopping the run.
    pub warnings: Vec<String>,
    /// What the listing has shown the tests to need, such as the programs that were built for them.
    pub built: Needs,
    /// The variables that were read during the listing.
    pub reads: VariableReads,
}

impl ListRequest {
    /// Returns the value that the runner would see for an environment variable: from `--env`, else from the user's
    /// shell.
    fn variable(&self, name: &str) -> Option<String> {
        let given = self.variables.iter().rfind(|(given, _)| given == name);
        given.map(|(_, value)| value.clone()).or_else(|| std::env::var(name).ok())
    }
}

impl Listing {
    /// Returns the number of the test's lane or, if it has no lane, of its group. Both keep a test in one batch with
    /// other tests.
    pub fn lane_or_group_of(&self, test: &str) -> Option<usize> {
        self.lanes.get(test).or(self.groups.get(test)).copied()
    }

    /// Lets only one batch of the run execute at a time.
    pub fn make_serial(&mut self) {
        self.lanes = self.tests.iter().map(|listed| (listed.test.clone(), ALONE)).collect();
    }

    /// Gives tests that share a name unique names (`a`, `a #2`), and puts them into one group. They differ only by
    /// their order, so they can be told apart only if one process runs them all.
    fn number_namesakes(&mut self) {
        let mut names = outcomes::Numbering::default();
        for (at, listed) in self.tests.iter_mut().enumerate() {
            let unique = names.unique(&listed.test);
            if unique != listed.test {
                // Join the group of the first test with this name. A new group takes this test's index as its number.
                let group = *self.groups.entry(listed.test.clone()).or_insert(at);
                self.groups.insert(unique.clone(), group);
                let lane = self.lanes.get(&listed.test).copied();
                self.lanes.extend(lane.map(|lane| (unique.clone(), lane)));
                listed.test = unique;
            }
        }
    }
}

/// One test of a suite.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ListedTest {
    /// The name that the runner gives the test.
    pub test: String,
    /// The test's file or test program, as in [`TestBatch::places`]. Tests with the same place belong together.
    pub place: String,
}

/// Something that could not be collected.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
pub struct CollectionError {
    /// What could not be collected, such as a file.
    pub place: String,
    /// The reason, in one line.
    pub message: String,
    /// The runner's output about the error.
    pub output: String,
}

/// Why there is no listing.
#[derive(Debug, thiserror::Error)]
pub enum ListError {
    /// The arguments make no sense.
    #[error("{0}")]
    Usage(String),
    /// The runner could not be started, or a file for it not be written.
    #[error("can't run {program}: {source}")]
    Start {
        program: String,
        /// What the system said.
        source: io::Error,
    },
    /// The runner ended without listing anything.
    #[error("{program} can't list the tests ({ended}):\n{output}")]
    Refused {
        program: String,
        ended: String,
        /// The end of what it printed.
        output: String,
    },
}

/// The command line and the environment variables with which to start a runner's process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    pub command: Vec<String>,
    pub env: BTreeMap<String, String>,
}

/// How a runner's process ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunnerExit {
    /// The exit code; none if a signal or a time limit ended it.
    pub code: Option<i32>,
    /// The signal that ended it; none if it exited, or if the worker stopped it at a time limit.
    pub signal: Option<i32>,
    /// How it ended, in words.
    pub text: String,
    /// The end of what it printed.
    pub output: String,
}

impl RunnerExit {
    /// The shell's exit codes for a command that it can't execute or find.
    const NOT_THERE: [i32; 2] = [126, 127];

    /// Derives the verdict on a process's only test from the exit code. Returns `None` if the shell could not find or
    /// execute the command.
    fn verdict(&self, test: &str) -> Option<TestResult> {
        let outcome = match self.code {
            Some(0) => TestOutcome::Passed,
            Some(code) if Self::NOT_THERE.contains(&code) => return None,
            Some(_) => TestOutcome::Failed,
            None => TestOutcome::Error,
        };
        let is_bad = outcome.is_bad();
        let output = Some(self.output.clone()).filter(|text| is_bad && !text.is_empty());
        let message = is_bad.then(|| self.text.clone());
        Some(TestResult { test: test.to_owned(), outcome, seconds: 0.0, message, output, case: None })
    }

    /// The verdict on the test that ran when the process ended.
    fn while_running(&self, test: String, supplement: &mut Supplement) -> TestResult {
        self.died_in(test, &self.describe(), supplement)
    }

    /// Records that the process ended during `test`, and returns that test's verdict.
    fn died_in(&self, test: String, how: &str, supplement: &mut Supplement) -> TestResult {
        let verdict = self.error(&test, RunnerFailure::DuringTest.describe(how));
        supplement.died_in.get_or_insert_default().push(test);
        verdict
    }

    /// Says how the process ended, with the last line that it printed.
    fn describe(&self) -> String {
        // Python follows a fatal error with the stacks of its threads, whose last line says nothing about the error.
        if let Some((_, dump)) = self.output.rsplit_once("Fatal Python error: ") {
            let error = outcomes::shortened_name(dump.lines().next().unwrap_or_default());
            return format!("{}; Python's fatal error: {error}", self.text);
        }

        let last = self.output.lines().rev().find(|line| !line.trim().is_empty());
        let said = last.map(|line| format!("; it said last: {}", outcomes::shortened_name(line.trim())));
        format!("{}{}", self.text, said.unwrap_or_default())
    }

    /// Builds a result with the outcome `Error` for `test`, with the output of the process.
    fn error(&self, test: &str, message: String) -> TestResult {
        TestResult {
            test: test.to_owned(),
            outcome: TestOutcome::Error,
            seconds: 0.0,
            message: Some(message),
            output: Some(self.output.clone()).filter(|text| !text.is_empty()),
            case: None,
        }
    }
}

impl Runner {
    pub const ALL: [Runner; 4] = [Runner::Pytest, Runner::Nextest, Runner::Cargo, Runner::Command];

    pub const fn name(self) -> &'static str {
        match self {
            Runner::Pytest => "pytest",
            Runner::Nextest => "nextest",
            Runner::Cargo => "cargo",
            Runner::Command => "command",
        }
    }

    /// The program that a shell starts for it.
    pub const fn program(self) -> &'static str {
        match self {
            Runner::Pytest => "pytest",
            Runner::Nextest | Runner::Cargo => "cargo",
            Runner::Command => "sh",
        }
    }

    /// The runner of that name.
    pub fn parse(name: &str) -> Option<Runner> {
        Self::ALL.into_iter().find(|runner| runner.name() == name)
    }

    /// The runners that this machine has outside of any project.
    pub fn installed(path: Option<&std::ffi::OsStr>) -> Vec<(Runner, PathBuf)> {
        let locate = |(runner, name): (Runner, &str)| {
            Some((runner, program::find_as_shell(name, Path::new("/"), path)?))
        };
        let named =
            [(Runner::Pytest, "pytest"), (Runner::Nextest, "cargo-nextest"), (Runner::Cargo, "cargo")];
        named.into_iter().filter_map(locate).collect()
    }

    /// Lists the tests that the request selects, each under a unique name. For pytest, this also returns the
    /// [`Controller`]: the listing process, which stays alive to write the run's reports.
    pub fn list(self, request: &ListRequest) -> Result<(Listing, Option<Controller>), ListError> {
        let ListRequest { program, arguments, cwd, .. } = request;
        let folder = tempfile::Builder::new().prefix("holdfast-list-").tempdir();
        let folder = folder.map_err(|e| ListError::Usage(format!("can't make a temporary folder: {e}")))?;
        let mut listing = match self {
            Runner::Pytest => {
                return Controller::start(request, folder)
                    .map(|(listing, controller)| (listing, Some(controller)));
            }
            Runner::Nextest => nextest::list(request),
            Runner::Cargo => cargo::list(request, folder.path()),
            Runner::Command => command::list(program, arguments, cwd),
        }?;
        listing.number_namesakes();
        Ok((listing, None))
    }

    /// The environment that the tests need besides the `project`. What has to be built first is in [`Listing::built`].
    pub fn environment(self, request: &ListRequest, project: &Path, rules: &Rules) -> Needs {
        match self {
            Runner::Pytest => python::needs(request, project).unwrap_or_default(),
            Runner::Command => command::needs(request, project, rules),
            Runner::Cargo | Runner::Nextest => {
                Needs { variables: cargo::workspace::variables(request), ..Needs::default() }
            }
        }
    }

    /// Whether a listed entry may be a file or a package instead of a single test. The tests inside such an entry
    /// become known only from the reports, after it has run.
    pub const fn finds_tests(self) -> bool {
        matches!(self, Runner::Command)
    }

    /// Whether the runner's batches can be forked from a session process.
    pub const fn has_sessions(self) -> bool {
        matches!(self, Runner::Pytest)
    }

    /// Prepares the session process, which collects the tests for all batches that have the same arguments as `batch`.
    /// The session process ends by itself if its forks would behave differently from fresh processes.
    pub fn start_session(self, batch: &TestBatch, program: &Path, folder: &Path) -> io::Result<Start> {
        pytest::start_session(batch, program, folder)
    }

    /// Prepares a batch that is forked from the session process whose folder is `session`.
    pub fn start_in(self, session: &Path, batch: &TestBatch, folder: &Path, slot: u64) -> io::Result<Start> {
        pytest::start_in(session, batch, folder, slot)
    }

    /// Returns why the session process ended before any batch could be forked from it, or `None` if it gave no reason.
    pub fn why_unshareable(self, session: &Path) -> Option<String> {
        pytest::why_unshareable(session)
    }

    /// Asks the session process to end.
    pub fn end_session(self, session: &Path) {
        pytest::end_session(session);
    }

    /// Prepares a fresh process of `program` that runs a batch. `folder` must be empty, and must exist until
    /// [`Runner::read`] has read the batch's verdicts. No other running batch may have the number `slot`.
    pub fn start(
        self,
        batch: &TestBatch,
        program: &Path,
        folder: &Path,
        slot: u64,
        view: &View,
    ) -> io::Result<Start> {
        match self {
            Runner::Pytest => pytest::start(batch, program, folder, slot),
            Runner::Nextest => nextest::start(batch, program, folder, view),
            Runner::Cargo => cargo::start(batch, folder, view),
            Runner::Command => command::start(batch, program, folder),
        }
    }

    /// Prepares the next batch of a process that has written to [`PAUSED`]; a byte in [`RESUME`] then starts it. A
    /// batch without tests ends the process. `variables` replace those of the previous batch.
    pub fn resume(
        self,
        batch: &TestBatch,
        folder: &Path,
        slot: u64,
        variables: &BTreeMap<String, String>,
    ) -> io::Result<()> {
        pytest::resume(batch, folder, slot, variables)
    }

    /// Returns the test that is running, or else says what the batch is doing. `folder` is the one given to
    /// [`Runner::start`].
    pub fn activity(self, batch: &TestBatch, folder: &Path) -> String {
        if let Some(test) = self.running(batch, folder) {
            return test;
        }
        match (self, &batch.tests[..]) {
            (Runner::Pytest, _) if pytest::has_begun(folder) => {
                "between two tests, or ending pytest".to_owned()
            }
            (Runner::Pytest, _) => "starting pytest and collecting the tests".to_owned(),
            (Runner::Command, [first, others @ ..]) => {
                format!("{first} and {} more, in one command", others.len())
            }
            _ => format!("starting {}, or between two tests", self.name()),
        }
    }

    /// Returns the test that is running, if the runner reveals that.
    fn running(self, batch: &TestBatch, folder: &Path) -> Option<String> {
        match (self, &batch.tests[..]) {
            (Runner::Pytest, _) => pytest::running(folder),
            // If the batch has one test, that test is running. A rerun (`again`) is an exception, because it may also
            // repeat the other tests of the first try's process.
            (_, [only]) if batch.again.is_none() => Some(only.clone()),
            (Runner::Nextest, _) => nextest::running(&BatchContext::widen(batch), folder),
            (Runner::Cargo, _) => cargo::running(&BatchContext::widen(batch), folder),
            (Runner::Command, [only]) => Some(only.clone()),
            (Runner::Command, _) => None,
        }
    }

    /// The verdicts of a batch whose process has ended or paused.
    pub fn read(self, batch: &TestBatch, folder: &Path, ended: &RunnerExit, view: &View) -> BatchReport {
        let mut supplement = Supplement { died_in: Some(Vec::new()), ..Supplement::default() };
        let mut skip_clues = Vec::new();
        let mut result = match self {
            Runner::Pytest => pytest::read(batch, folder, ended, &mut supplement, &mut skip_clues),
            Runner::Nextest => nextest::read(batch, folder, ended, &mut supplement),
            Runner::Cargo => cargo::read(batch, folder, ended, &mut supplement),
            Runner::Command => command::read(batch, folder, ended, view, &mut supplement),
        };
        if result.error.is_some() && result.output.is_empty() {
            result.output.clone_from(&ended.output);
        }
        supplement.unset = unset_variables(batch, &result);
        let all_verdicts = if supplement.verdicts.is_empty() { &result.tests } else { &supplement.verdicts };
        supplement.skips = skips::of_batch(batch, all_verdicts, &skip_clues, view);

        let mut report = BatchReport { result, supplement };
        report.keep_counterexamples();
        report
    }

    /// Returns the class and the name that a test has in the runner's own JUnit file. `case` comes from the test's
    /// verdict.
    pub fn junit_names(self, test: &str, case: Option<&Case>) -> (String, String) {
        match self {
            Runner::Pytest => pytest::junit_names(test),
            Runner::Nextest | Runner::Cargo => cargo::junit_names(test),
            Runner::Command => command::junit_names(test, case),
        }
    }
}

/// Returns the environment variables for a batch's runner. `PATH` has the folders of the user's shell first, and then
/// the worker's folders.
fn environment(batch: &TestBatch) -> BTreeMap<String, String> {
    let worker_path = std::env::var("PATH").ok();
    let paths = batch.env.get("PATH").into_iter().chain(&worker_path).flat_map(|path| path.split(':'));
    let mut seen = HashSet::new();
    let path: Vec<&str> = paths.filter(|folder| seen.insert(*folder)).collect();

    let mut env = batch.env.clone();
    env.remove(context::VARIABLE);
    env.remove(api::tree::VARIABLE);
    env.insert("PATH".to_owned(), path.join(":"));
    env
}

/// Builds a message from `name`, the way in which the process ended, and the last line that it printed.
fn failed_command(name: &str, ended: &RunnerExit) -> String {
    format!("{name}: {}", ended.describe())
}

/// The last lines of a report that grows.
fn last_lines(file: &Path) -> Option<String> {
    let mut report = File::open(file).ok()?;
    let length = report.metadata().ok()?.len();
    report.seek(SeekFrom::Start(length.saturating_sub(LAST_LINES_BYTES))).ok()?;
    let mut end = Vec::new();
    report.take(LAST_LINES_BYTES).read_to_end(&mut end).ok()?;
    Some(String::from_utf8_lossy(&end).into_owned())
}

/// The end of what a program printed.
fn end_of(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(&output[output.len().saturating_sub(SHOWN_BYTES)..]).into_owned();
    text.trim().to_owned()
}

/// Returns the words in a batch's failures that look like names of environment variables, such as `DATABASE_URL`, and
/// that neither the batch nor the worker sets.
fn unset_variables(batch: &TestBatch, result: &BatchResult) -> BTreeSet<String> {
    let failures = || result.tests.iter().filter(|test| test.outcome.is_bad());
    let texts = result.error.iter().chain(failures().flat_map(|test| &test.message));
    let texts = texts.chain([&result.output]).chain(failures().flat_map(|test| &test.output));

    let looks_like_variable = |word: &str| {
        (2..100).contains(&word.len())
            && word.starts_with(|c: char| c.is_ascii_uppercase())
            && !word.contains(|c: char| c.is_ascii_lowercase())
    };
    let mut seen = HashSet::new();
    texts
        .flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'))
        .filter(|word| looks_like_variable(word) && seen.insert(*word))
        .filter(|word| !batch.env.contains_key(*word) && std::env::var_os(word).is_none())
        .take(MAX_UNSET)
        .map(str::to_owned)
        .collect()
}

/// Whether a file, such as a test program, contains this text.
fn mentions(file: &Path, text: &str) -> bool {
    let mut grep = std::process::Command::new("grep");
    grep.args(["-qsF", text]).arg(file).env("LC_ALL", "C").status().is_ok_and(|status| status.success())
}

/// Reads a TOML file. Errors are ignored: the runner has accepted the same file already, if it exists.
fn read_toml(file: &Path) -> Option<toml::Value> {
    toml::from_str(&std::fs::read_to_string(file).ok()?).ok()
}

/// Property tests take their seed from `HOLDFAST_SEED`.
#[cfg(test)]
fn seeded(cases: u32) -> proptest::test_runner::Config {
    use proptest::test_runner::{Config, RngSeed};
    let seed = std::env::var("HOLDFAST_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    Config { rng_seed: RngSeed::Fixed(seed), ..Config::with_cases(cases) }
}
