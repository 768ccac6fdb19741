//! Runs and the results of their tests.
//!
//! A *run* is the work that a user starts with one command and waits for. The cluster gives each run a number, by which
//! tasks say that they belong to it. A run consists either of shell commands or of batches of tests.
//!
//! A *batch* is a task of type `tests`, in which a worker gives a set of tests to a *runner* such as pytest. A
//! *verdict* is the result of one test, as the runner reports it.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The most bytes of a run's `origin`.
pub const MAX_ORIGIN_BYTES: usize = 64 * 1024;
/// The `grace_seconds` that the `holdfast` command gives a run that it waits for.
pub const DEFAULT_GRACE_SECONDS: f64 = 60.0;

/// The label of a run that names the git branch of its project.
pub const BRANCH_LABEL: &str = "branch";
/// The label of a run that says whether its branch is one of the project's main branches: [`MAIN_ROLE`] or [`SIDE_ROLE`].
pub const BRANCH_ROLE_LABEL: &str = "branch_role";
/// The role of the remote's default branch, and of those that the project's settings name.
pub const MAIN_ROLE: &str = "main";
/// The role of any other branch, of a pull request, and of a merge queue's candidate.
pub const SIDE_ROLE: &str = "side";
/// The main branches of a project whose settings name none. `*` stands for the rest of a name.
pub const MAIN_BRANCHES: [&str; 3] = ["main", "master", "release*"];
/// The label of a run that says what has started it: [`BY_CI`] or [`BY_PERSON`]. It is absent if the client can't tell.
pub const STARTER_LABEL: &str = "starter";
/// The starter of a run in a CI job, or with a service's token.
pub const BY_CI: &str = "ci";
/// The starter of a person's own run.
pub const BY_PERSON: &str = "person";
/// The label of a run that its client cancels after this many failed tests, as with pytest's `-x`.
pub const MAX_FAILURES_LABEL: &str = "max_failures";
/// The label of a run whose project has uncommitted changes. Its value names the files, as in `cart.py and 2 more`.
pub const UNCOMMITTED_LABEL: &str = "uncommitted";
/// The label of a run that says how many seconds it took to get its files to the workers.
pub const PREPARING_LABEL: &str = "preparing_seconds";
/// The label of a run that has the id of its OpenTelemetry trace, if it is traced.
pub const TRACE_LABEL: &str = "trace_id";

/// The task id of a rerun contains this if its tests failed on a confirmed bad worker. A test that passes in such a
/// rerun counts as passed instead of flaky.
///
/// Earlier releases refuse a new field in a batch and have no column for it, but they store the id with each verdict.
pub const AFTER_BAD_WORKER: &str = "after-bad-worker";

/// The description of a run, with which a client starts it (`POST /api/runs`).
#[derive(Debug, Clone, Default, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRun {
    /// An id that the client chooses, which must not be a number. A second request with the same id starts no second
    /// run.
    pub run_id: String,
    /// The run's name, for people to read.
    pub name: String,
    /// The project to whose history the run's tests belong. A run of shell commands has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// The commit that is tested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Who started the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_by: Option<String>,
    /// Labels that describe the run, and help to find it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "crate::unique::map")]
    pub labels: BTreeMap<String, String>,
    /// How many tests the runner has listed for the run, or 0 for a run of shell commands.
    #[serde(default)]
    pub tests: u32,
    /// The files and other places from which the runner could not collect tests. Any entry makes the run count as
    /// failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_collected: Vec<NotCollected>,
    /// Any JSON that a client needs to start the run again, at most 64 KiB. The cluster stores it as written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<serde_json::Value>)]
    pub origin: Option<Box<RawValue>>,
    /// The cluster cancels the run if its client has not called `POST /api/runs/{run}/attend` for this long. Without
    /// this field, the run needs no such calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_seconds: Option<f64>,
}

/// The part of a [`NewRun`] that says where the run comes from. A client adds it to the tasks that get the workers ready,
/// so that the cluster also knows whose run it was if the run never starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RunDescription {
    /// See [`NewRun::project`].
    pub project: Option<String>,
    /// See [`NewRun::started_by`].
    pub started_by: Option<String>,
    /// The labels about the run's branch and its starter.
    pub labels: BTreeMap<String, String>,
}

/// A place from which a runner could not collect tests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NotCollected {
    /// The place, such as a file.
    pub place: String,
    /// Why the tests could not be collected, in one line.
    pub message: String,
}

/// Answer to `POST /api/runs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RunStarted {
    /// The number that the cluster gave the run. Pass it as `run` when you submit the run's tasks.
    pub run: u64,
    /// The log index of the change. Pass it as `min_index` to see the change on any node.
    pub index: u64,
}

/// The state of a run.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    /// The run has unfinished tasks, or its client may still submit some.
    Running,
    /// The client has ended the run, or all its tasks have ended and no client is attending it.
    Finished,
    /// A user cancelled the run, or the cluster did because the client stopped attending it.
    Cancelled,
}

impl RunState {
    /// The name on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            RunState::Running => "running",
            RunState::Finished => "finished",
            RunState::Cancelled => "cancelled",
        }
    }
}

/// The overall result of a finished run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RunResult {
    /// Every test or task has a result, and none failed.
    Passed,
    /// A test or a task failed, or tests could not be collected.
    Failed,
    /// Nothing failed, but some tests or tasks have no result.
    Incomplete,
    /// The run had no tests and no tasks.
    NothingRan,
}

impl RunResult {
    /// The result's name on the web pages and in the output of the `holdfast` command.
    pub const fn as_str(self) -> &'static str {
        match self {
            RunResult::Passed => "passed",
            RunResult::Failed => "failed",
            RunResult::Incomplete => "incomplete",
            RunResult::NothingRan => "nothing ran",
        }
    }
}

impl RunRecord {
    /// Whether anything has failed so far: a test, the collection of tests or, in a run of shell commands, a task.
    pub fn has_failures(&self) -> bool {
        if self.spec.tests == 0 && self.tasks.failed > 0 {
            return true;
        }
        self.outcomes.failed > 0 || self.outcomes.errors > 0 || !self.spec.not_collected.is_empty()
    }

    /// Returns the run's overall result, or `None` if the run is still running or was cancelled.
    pub fn result(&self) -> Option<RunResult> {
        if self.state != RunState::Finished {
            return None;
        }
        if self.has_failures() {
            return Some(RunResult::Failed);
        }

        // A run of tests is complete if every test that it listed has a result.
        if self.spec.tests > 0 {
            // Tests that were found beyond the listed ones must not make up for listed tests without a result.
            let with_result = self.outcomes.ended().saturating_sub(self.more_tests);
            if with_result < self.spec.tests {
                return Some(RunResult::Incomplete);
            }
            return Some(RunResult::Passed);
        }

        // A run of shell commands is judged by its tasks.
        if self.tasks.waiting > 0 || self.tasks.running > 0 {
            Some(RunResult::Incomplete)
        } else if self.tasks.completed == 0 && self.tasks.cancelled == 0 {
            Some(RunResult::NothingRan)
        } else {
            Some(RunResult::Passed)
        }
    }
}

/// The number of a run's tests with each outcome. Each test counts once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TestCounts {
    /// The tests that passed at the first try, or in a rerun after failing on a bad worker.
    pub passed: u32,
    /// The tests that failed.
    pub failed: u32,
    /// The tests that could not be run.
    pub errors: u32,
    /// The tests that the runner skipped.
    pub skipped: u32,
    /// The tests that failed at first, and passed in a rerun.
    pub flaky: u32,
}

/// The number of a run's tasks in each state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RunTasks {
    /// The tasks that are waiting for a worker.
    pub waiting: u32,
    /// The tasks that a worker holds.
    pub running: u32,
    /// The tasks that had a successful attempt. A batch counts here once its runner has reported, even if tests failed.
    pub completed: u32,
    /// The tasks whose attempts all failed.
    pub failed: u32,
    /// The tasks that were cancelled.
    pub cancelled: u32,
}

impl TestCounts {
    /// Returns how many tests have ended, with any outcome.
    pub fn ended(&self) -> u32 {
        let TestCounts { passed, failed, errors, skipped, flaky } = *self;
        [passed, failed, errors, skipped, flaky].into_iter().fold(0, u32::saturating_add)
    }
}

/// A run with its progress so far (`GET /api/runs/{run}`).
#[derive(Debug, Clone, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RunRecord {
    /// The run's number.
    pub run: u64,
    /// The description with which the client started the run.
    pub spec: NewRun,
    /// The run's state.
    pub state: RunState,
    /// Why the run was cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The outcomes of the run's tests so far.
    pub outcomes: TestCounts,
    /// How many tests were found beyond the number in `spec.tests`. For example, a file that was listed as one test but
    /// contains five adds four.
    #[serde(default)]
    pub more_tests: u32,
    /// The states of the run's tasks.
    pub tasks: RunTasks,
    /// When the run was started.
    #[schema(value_type = String, format = DateTime)]
    pub started_at: Timestamp,
    /// When the run ended. Absent while it is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub finished_at: Option<Timestamp>,
}

/// A page of runs (`GET /api/runs`).
#[derive(Debug, Clone, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RunPage {
    /// The runs, the newest first. Their `spec.origin` is left out.
    pub runs: Vec<RunRecord>,
    /// Pass this as `before` to get older runs. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}

/// The optional body of `POST /api/runs/{run}/end` and `POST /api/runs/{run}/cancel`. A client ends its run when it
/// expects no further results.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EndRun {
    /// The reason for ending the run early. If it is set, the run and its unfinished tasks are cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled_because: Option<String>,
}

/// The answer to a request that ends, cancels or attends a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RunStanding {
    /// The run's state after the request.
    pub state: RunState,
    /// The log index of the change. Pass it as `min_index` to see the change on any node.
    pub index: u64,
}

/// The last result of one test in one run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RunTest {
    /// The run's number.
    pub run: u64,
    /// The test's last result in the run.
    #[serde(flatten)]
    pub result: TestResult,
    /// True if the test failed at first, and passed in a rerun.
    pub flaky: bool,
    /// The worker that ran the test.
    pub worker_id: String,
    /// The task in which the test ran.
    pub task_id: String,
    /// When the test's task ended.
    #[schema(value_type = String, format = DateTime)]
    pub finished_at: Timestamp,
}

/// A page of test results (`GET /api/runs/{run}/tests` and `GET /api/tests`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RunTestPage {
    /// The tests, in the requested order.
    pub tests: Vec<RunTest>,
    /// How many tests match the query, on all pages together.
    pub total: u64,
    /// Pass this as `after` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}

/// A task of a run that a worker holds now.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RunningBatch {
    /// The task's id.
    pub task_id: String,
    /// The worker that runs the task.
    pub worker_id: String,
    /// When the task was assigned to the worker.
    #[schema(value_type = String, format = DateTime)]
    pub since: Timestamp,
    /// How many tests the task has, or 0 for a shell command.
    pub tests: u32,
    /// The test that is running, or else what the task is doing, according to the worker's last heartbeat.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test: Option<String>,
}

/// Answer to `GET /api/runs/{run}/running`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RunningBatches {
    /// The tasks, the longest running first. At most 1,000 are listed.
    pub batches: Vec<RunningBatch>,
}

/// What one worker did for a run. Except in `flaky`, only the last result of each test counts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RunWorker {
    /// The worker's id.
    pub worker_id: String,
    /// How many tests ended on this worker.
    pub tests: u64,
    /// How many of the worker's tests failed or could not be run.
    pub failed: u64,
    /// How many tests failed on this worker, and then passed in a rerun on any worker.
    pub flaky: u64,
    /// The total duration of the worker's tests.
    pub seconds: f64,
}

/// Answer to `GET /api/runs/{run}/workers`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RunWorkers {
    /// The workers, those with the most failures first. At most 1,000 are listed.
    pub workers: Vec<RunWorker>,
}

/// How one test did in the latest runs of a project.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TestHistory {
    /// The test's name, as the runner gives it.
    pub test: String,
    /// How many of the runs have a result for the test.
    pub runs: u32,
    /// In how many runs the test failed or could not be run, and did not pass in a rerun.
    pub failed: u32,
    /// In how many runs the test passed in a rerun.
    pub flaky: u32,
    /// The test's median duration, not counting reruns and the runs that skipped it.
    pub seconds: f64,
    /// The number of the latest run that has the test.
    pub last_run: u64,
}

/// Answer to `GET /api/tests/history`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TestHistoryPage {
    /// The tests, in the requested order.
    pub tests: Vec<TestHistory>,
    /// How many tests match the query, on all pages together.
    pub total: u64,
}

/// The type of a task that runs a batch of tests.
pub const TESTS: &str = "tests";

/// The `config` of a task of type `tests`: a batch of tests, and how to run them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TestBatch {
    /// The kind of runner: `pytest`, `nextest`, `cargo` or `command`.
    pub runner: String,
    /// The runner's program, as the user's shell would start it. A worker that lacks this path looks for its own copy
    /// of the program.
    pub program: String,
    /// The arguments that the user gave the runner.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub arguments: Vec<String>,
    /// The runner's working directory.
    pub cwd: String,
    /// Variables that the runner gets in addition to the worker's environment.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "crate::unique::map")]
    pub env: BTreeMap<String, String>,
    /// Where each test is, in the order of `tests`. For pytest, this is the test's file, relative to `cwd`. For cargo,
    /// it is the test program.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub places: Vec<String>,
    /// The names of the tests, as the runner gives them.
    pub tests: Vec<String>,
    /// The tests' earlier outcome, `failed` or `error`. Absent unless the batch is a rerun. A test that passes in a
    /// rerun is flaky, unless the task's id contains `after-bad-worker`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub again: Option<TestOutcome>,
    /// A name that batches share if they have the same arguments, directory and environment. A worker may then collect
    /// the tests once for all of these batches. A batch without tests asks the worker to begin collecting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// A test counts as stuck if the runner neither prints nor reports anything for this long. The default is 600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stuck_after_seconds: Option<f64>,
    /// The files that are tested. A worker that has different files at `cwd` does not run the batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkout: Option<Checkout>,
}

/// The state of a project's files, as git knows it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Checkout {
    /// The commit that is checked out.
    pub commit: String,
    /// The tracked files that differ from the commit, each with git's hash of its content. The hash is empty for a file
    /// that was deleted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "crate::unique::map")]
    pub changes: BTreeMap<String, String>,
    /// Identifies the project's folder itself. The value is the same on every machine that sees this folder, and
    /// differs for a copy of the folder.
    pub place: String,
}

/// The default for a batch that does not set `stuck_after_seconds`.
pub const DEFAULT_STUCK_AFTER_SECONDS: f64 = 600.0;

/// How a test ended, according to its runner.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum TestOutcome {
    /// The test passed.
    Passed,
    /// One of the test's assertions failed.
    Failed,
    /// The test could not be run. Its setup or teardown failed, or the runner ended during the test.
    Error,
    /// The runner skipped the test, or the test failed as expected.
    Skipped,
}

impl TestOutcome {
    /// Every outcome.
    pub const ALL: [TestOutcome; 4] =
        [TestOutcome::Passed, TestOutcome::Failed, TestOutcome::Error, TestOutcome::Skipped];

    /// The name on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            TestOutcome::Passed => "passed",
            TestOutcome::Failed => "failed",
            TestOutcome::Error => "error",
            TestOutcome::Skipped => "skipped",
        }
    }

    /// Whether a test with this outcome makes its run fail.
    pub const fn is_bad(self) -> bool {
        matches!(self, TestOutcome::Failed | TestOutcome::Error)
    }
}

/// The result of one test.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TestResult {
    /// The test's name, as the runner gives it.
    pub test: String,
    /// How the test ended.
    pub outcome: TestOutcome,
    /// How long the test took, including its own setup and teardown. With pytest, a session's fixtures are left out, and
    /// the setup of a module's or a class's is divided among its tests.
    pub seconds: f64,
    /// Why the test failed or was skipped, in one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// What the runner shows about a failure, cut to a limited size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// Set if the batch did not list the test itself, but something that contains it, such as its file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub case: Option<Case>,
}

impl TestResult {
    /// Returns the name under which a batch listed this test, which is its own name or that of the file or package that
    /// contains it. Returns `None` if `is_asked` accepts neither.
    pub fn asked_as(&self, is_asked: impl Fn(&str) -> bool) -> Option<&str> {
        if is_asked(self.test.as_str()) {
            return Some(self.test.as_str());
        }
        let parent = self.case.as_ref()?.of.as_str();
        is_asked(parent).then_some(parent)
    }
}

/// The file or package that contains a test. It is given if the batch listed that file or package instead of the test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Case {
    /// The name that the batch listed, such as a file or a package.
    pub of: String,
    /// The test's class in the runner's report.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub class: String,
}

/// The `result` that a worker reports for a task of type `tests`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct BatchResult {
    /// The results, in the order in which the tests ran. A test that is missing here was not run.
    pub tests: Vec<TestResult>,
    /// Why tests are missing. Absent if every test has a result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The end of what the runner printed, if tests are missing.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub output: String,
    /// How long the runner ran.
    #[serde(default)]
    pub duration_seconds: f64,
}
