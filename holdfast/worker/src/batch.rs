//! Runs a batch of tests in a runner process, and reports the tests' verdicts as the task's result.
//!
//! A batch first gets its *workspace*, the folders with the run's files (see `workspace`). An older client does not
//! describe its files. Its batches have no workspace, and run in the worker's own folder at the client's path.
//!
//! Then the batch runs in the first of these processes that is available:
//!
//! - a runner that has paused in the batch's slot after an earlier batch ([`super::run_remains`]);
//! - a fork of a *collection*, which is a runner that has already loaded the suite ([`super::collections`]);
//! - a new runner.
//!
//! Two kinds of batch have no tests. A *probe* asks whether this worker can run the suite, and lets the worker get ready.
//! An *errand* asks the worker to end one runner, or to clean up after a run.
//!
//! The messages between client and worker use these words:
//!
//! - A runner *stays* if it pauses after its batch instead of exiting.
//! - *Leftovers* are processes that tests have left running, such as a server.
//! - A run's files and leftovers *linger*: the worker keeps them for a while, in case another batch of the run comes.
//! - To *release* a run is to end its processes and free its files, without waiting for that time to pass.
//! - The *supplement* is the part of a batch's report that only the client reads.

use super::attempt::{self, AttemptReport, MAX_ERROR_BYTES};
use super::blocked_start;
use super::collections::Collection;
use super::phases::Phases;
use super::process::{self, Spec};
use super::returns::{self, Outgoing, Transfer};
use super::run_remains::RunRemains;
use super::runner_process::{RunnerProcess, Turn};
use super::slot_numbers::SlotNumber;
use super::state::{RunningBatch, WorkerState};
use super::variables;
use super::workspace::{InUse, ParsedBatch, PrepareError, Request, Workspace};
use api::run::{BatchResult, TestBatch};
use api::task::ReportedStatus;
use api::worker::LeasedTask;
use otlp::{Context, SpanKind};
use runners::{
    BatchContext, BatchReport, Errand, Preparation, PreparedFiles, Runner, Start, View, checkout, program,
    project_files,
};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use trees::Files;
use trees::returned::Receipt;

/// The most tests of one batch that get their own span.
const MAX_TEST_SPANS: usize = 50;
/// The longest that a run's files are kept for its next batch.
const MAX_LINGER_SECONDS: u64 = 3600;

/// A batch that this worker can run.
struct Batch<'a> {
    worker: &'a WorkerState,
    task: &'a LeasedTask,
    /// When the worker began the task.
    began: Instant,
    /// How long the worker then took to get the run's files and to find the runner.
    preparing: Duration,
    trace: Option<Context>,
    runner: Runner,
    /// The runner's executable on this worker.
    program: PathBuf,
    /// The tests and the runner's arguments, as the client sent them, with the workspace's variables added.
    test_batch: Arc<TestBatch>,
    /// The client's further instructions, such as whether the runner stays.
    context: Arc<BatchContext>,
    /// Keeps the workspace from being freed. `None` if the client does not describe its files.
    workspace_use: Option<InUse>,
}

/// Whether the worker's checkout may have edits that the client's lacks.
#[derive(Clone, Copy)]
enum WorkerEdits {
    Allowed,
    Refused,
}

/// Runs a `tests` task. Returns `None` if the task was stopped, because its lease was taken back or the worker is killed.
pub async fn run(
    worker: &WorkerState,
    task: &LeasedTask,
    trace: Option<Context>,
    taken_back: &CancellationToken,
) -> Option<AttemptReport> {
    match try_run(worker, task, trace, taken_back).await {
        Ok(report) => report,
        Err(why) => Some(AttemptReport::not_run(why)),
    }
}

/// Runs a `tests` task. An error says why this worker can't run it. `Ok(None)` means that the task was stopped.
async fn try_run(
    worker: &WorkerState,
    task: &LeasedTask,
    trace: Option<Context>,
    taken_back: &CancellationToken,
) -> Result<Option<AttemptReport>, String> {
    let began = Instant::now();
    let mut parsed = parse_batch(task)?;
    if let Some(errand) = &parsed.context.errand {
        return Ok(run_errand(Transfer { worker, task, began, taken_back }, errand).await);
    }
    let is_probe = !has_tests(&parsed);

    match variables::add_values(worker, task, &mut Arc::make_mut(&mut parsed.batch).env, taken_back).await {
        None => return Ok(None),
        Some(Err(why)) => return Ok(Some(AttemptReport::failed(why))),
        Some(Ok(())) => {}
    }

    let mut workspace_use = None;
    if let Some(files) = Files::from_env(&parsed.batch.env).map_err(|error| error.to_string())? {
        let request = workspace_request(worker, task, &parsed, files, taken_back);
        let Some(entered) = worker.workspaces.enter(&request).await else { return Ok(None) };
        match entered {
            Ok(in_use) => workspace_use = Some(in_use),
            Err(error) if is_probe => return Ok(Some(negative_probe_report(error))),
            Err(error) => return Err(error.to_string()),
        }
    }

    let program = match &workspace_use {
        Some(in_use) => Some(in_use.workspace.program.clone()),
        None => find_program_in_own_folder(worker, task, &parsed, taken_back).await?,
    };
    let Some(program) = program else { return Ok(None) };

    let batch = Batch::new(worker, task, began, trace, parsed, program, workspace_use);
    if batch.workspace_use.is_none() {
        // Tests may edit tracked files, so an edit on the worker usually proves nothing. But a probe comes before the
        // run's first test, so the edits that it finds are somebody else's.
        let edits = if is_probe { WorkerEdits::Refused } else { WorkerEdits::Allowed };
        batch.compare_checkout(edits).await?;
    }

    // A probe starts the collection too, so that the suite is already loading when the first tests arrive.
    let collection = batch.join_collection();
    if is_probe {
        return Ok(Some(batch.positive_probe_report()));
    }

    let Some(report) = batch.run_tests(collection, taken_back).await? else { return Ok(None) };
    batch.check_files_after_tests().await?;
    Ok(Some(report))
}

/// Whether the batch runs any test. In a rerun, `whole_group` has the tests of the first try's process, which all run again.
fn has_tests(parsed: &ParsedBatch) -> bool {
    !parsed.batch.tests.is_empty() || !parsed.context.whole_group.is_empty()
}

/// Builds the request for a workspace with the `files` that the client has described.
fn workspace_request<'a>(
    worker: &'a WorkerState,
    task: &'a LeasedTask,
    parsed: &ParsedBatch,
    files: Files,
    taken_back: &'a CancellationToken,
) -> Request<'a> {
    let linger = Duration::from_secs(parsed.context.linger_seconds.min(MAX_LINGER_SECONDS));
    Request { worker, task, taken_back, files: Arc::new(files), parsed_batch: Some(parsed.clone()), linger }
}

/// Finds the runner's program for a batch without a workspace. Returns `Ok(None)` if the task was stopped meanwhile.
async fn find_program_in_own_folder(
    worker: &WorkerState,
    task: &LeasedTask,
    parsed: &ParsedBatch,
    taken_back: &CancellationToken,
) -> Result<Option<PathBuf>, String> {
    let ParsedBatch { runner, batch, .. } = parsed.clone();
    let find = move || {
        if let Some(why) = process::why_folder_is_unusable(Path::new(&batch.cwd)) {
            return Err(why);
        }
        program::on_worker(runner, &batch, &View::default())
    };

    let cwd = Path::new(&parsed.batch.cwd);
    let timeout = attempt::timeout_of(task);
    match blocked_start::read_folder_within_limit(worker, cwd, timeout, taken_back, find).await {
        None => Ok(None),
        Some(Err(blocked)) => Err(blocked),
        Some(Ok(found)) => found.map(Some),
    }
}

/// Reads the batch, its runner and its context from the task's config.
fn parse_batch(task: &LeasedTask) -> Result<ParsedBatch, String> {
    let batch: TestBatch = serde_json::from_str(task.config.get())
        .map_err(|e| format!("the config of this batch of tests can't be read: {e}"))?;
    let runner = Runner::parse(&batch.runner)
        .ok_or_else(|| format!("this worker does not know the test runner {:?}", batch.runner))?;
    Ok(ParsedBatch { runner, context: Arc::new(BatchContext::of(&batch)?), batch: Arc::new(batch) })
}

/// Answers a probe for which the worker can't prepare the files. The task succeeds, because it has given an answer.
fn negative_probe_report(error: PrepareError) -> AttemptReport {
    let why = super::output::shorten(&error.to_string(), MAX_ERROR_BYTES).text;
    let files = match error {
        PrepareError::Refused(_) => PreparedFiles::Refused(why),
        PrepareError::Failed(_) => PreparedFiles::Failed(why),
    };
    let mut report = BatchReport::default();
    report.supplement.preparation = Some(Preparation {
        files,
        notes: Vec::new(),
        wants_release: false,
        keeps_file_times: true,
        host: Default::default(),
    });
    attempt_report(report, None)
}

/// Carries out an errand. Ending a runner gives that runner's final report, and otherwise the report is empty.
async fn run_errand(transfer: Transfer<'_>, errand: &Errand) -> Option<AttemptReport> {
    let worker = transfer.worker;
    let teardown = match errand {
        Errand::End(process) => {
            worker.remains.mark_reported(*process);
            worker.remains.end_runner(*process).await
        }
        Errand::Release(run) => {
            worker.remains.release(run).await;
            worker.workspaces.release(run).await;
            None
        }
    };

    // The runner may have ended long ago, and its folder may have gone to another run since.
    let (mut report, mut written) = teardown.unwrap_or_default();
    written.files.must_be_unchanged = true;
    let returning_since = Instant::now();
    report.supplement.returned = transfer.send(written).await;

    let mut resources = BTreeMap::new();
    let fixtures = &report.supplement.fixtures;
    Phases { preparing: Duration::ZERO, fixtures, returning: returning_since.elapsed() }
        .add_to(&mut resources);
    spawn_blocking(move || attempt_report(report, Some(resources))).await.ok()
}

impl<'a> Batch<'a> {
    fn new(
        worker: &'a WorkerState,
        task: &'a LeasedTask,
        began: Instant,
        trace: Option<Context>,
        parsed: ParsedBatch,
        program: PathBuf,
        workspace_use: Option<InUse>,
    ) -> Batch<'a> {
        let ParsedBatch { runner, batch: mut test_batch, context } = parsed;
        if let Some(InUse { workspace, .. }) = &workspace_use {
            Arc::make_mut(&mut test_batch).env.extend(workspace.variables.clone());

            let is_copy = workspace.view.copy_with(Path::new(&test_batch.cwd)).is_some();
            if !is_copy && workspace.files != PreparedFiles::Shared {
                worker.returns.remember(runners::Mask::of(&test_batch.env));
            }
        }
        let preparing = began.elapsed();
        Batch { worker, task, began, preparing, trace, runner, program, test_batch, context, workspace_use }
    }

    fn workspace(&self) -> Option<&Arc<Workspace>> {
        self.workspace_use.as_ref().map(|in_use| &in_use.workspace)
    }

    /// The name that the batches of this run share. The messages call it the `session`.
    fn run_name(&self) -> Option<&str> {
        self.test_batch.session.as_deref()
    }

    /// Describes for the client which files this worker tests. Returns `None` without a workspace.
    fn preparation(&self) -> Option<Preparation> {
        let workspace = self.workspace()?;

        // The worker asks the client to release the run at its end, if it has files to free or waits to exit.
        let uses_clients_folder = workspace.files == PreparedFiles::Shared;
        let wants_release = !uses_clients_folder || self.worker.config.exit_when_done.is_some();
        Some(Preparation {
            files: workspace.files.clone(),
            notes: workspace.notes.clone(),
            wants_release,
            keeps_file_times: true,
            host: workspace.host.clone(),
        })
    }

    /// Answers a probe for which the worker is ready.
    fn positive_probe_report(&self) -> AttemptReport {
        let mut report = BatchReport::default();
        report.supplement.preparation = self.preparation();
        attempt_report(report, None)
    }

    /// Fails if git shows that the worker's checkout differs from the client's. This check is for a batch without a
    /// workspace.
    async fn compare_checkout(&self, edits: WorkerEdits) -> Result<(), String> {
        let refuses_edits = matches!(edits, WorkerEdits::Refused);
        let test_batch = Arc::clone(&self.test_batch);
        let client_fingerprints = self.context.fingerprints.clone();
        let compare = move || {
            let client_checkout = test_batch.checkout.as_ref()?;
            let cwd = Path::new(&test_batch.cwd);
            checkout::difference(cwd, client_checkout, client_fingerprints.as_ref(), refuses_edits)
        };

        match spawn_blocking(compare).await.map_err(|e| e.to_string())? {
            Some(difference) => Err(difference),
            None => Ok(()),
        }
    }

    /// Fails if the files were replaced while the tests ran, because the result would then be about other code. For
    /// example, a CI job may have checked out another commit.
    async fn check_files_after_tests(&self) -> Result<(), String> {
        match &self.workspace_use {
            Some(in_use) => in_use.check_after_task().await,
            None => self.compare_checkout(WorkerEdits::Allowed).await,
        }
    }

    /// Returns the folder for the runners' folders. It is in memory if their output may contain a passed value.
    fn temporary_folder(&self) -> Result<PathBuf, String> {
        let usual =
            self.workspace().map_or_else(std::env::temp_dir, |workspace| workspace.temporary_folder());
        if runners::Mask::of(&self.test_batch.env).is_empty() {
            return Ok(usual);
        }
        variables::folder_in_memory(usual)
    }

    /// Creates an empty folder, through which the worker and a runner exchange batches and results.
    fn create_runner_folder(&self) -> Result<TempDir, String> {
        let mut builder = tempfile::Builder::new();
        if self.test_batch.env.contains_key(api::variables::VARIABLE) {
            builder.permissions(std::fs::Permissions::from_mode(0o700));
        }
        let folder = builder.prefix("holdfast-tests-").tempdir_in(self.temporary_folder()?);
        folder.map_err(|e| format!("can't make a temporary folder: {e}"))
    }

    /// Describes the process that runs `start` in this batch's folder and namespace.
    fn spec(&self, start: std::io::Result<Start>) -> Result<Spec, String> {
        let start = start.map_err(|e| format!("can't prepare the batch: {e}"))?;
        let cwd = Some(self.test_batch.cwd.clone());
        let spec = attempt::process_of(self.task, start.command, cwd, start.env, self.trace)?;
        Ok(Spec { namespace: self.workspace().and_then(|workspace| workspace.namespace.clone()), ..spec })
    }

    /// Returns the variables that identify this batch's task, such as `HOLDFAST_TASK_ID`.
    fn task_variables(&self) -> Result<BTreeMap<String, String>, String> {
        // `spec` adds these variables to every process. So they are all that the spec of an empty command has.
        let empty = Start { command: Vec::new(), env: BTreeMap::new() };
        Ok(self.spec(Ok(empty))?.env)
    }

    /// Returns the collection of this batch's suite, and starts it if necessary. Returns `None` if there can't be one.
    ///
    /// In the methods of [`Runner`], a collection is called a session.
    fn join_collection(&self) -> Option<Arc<Collection>> {
        if !self.runner.has_sessions() {
            return None;
        }

        let name = match &self.workspace_use {
            Some(in_use) => in_use.collection_name(),
            None => self.run_name()?.to_owned(),
        };
        self.worker.collections.join(&name, self.runner, &self.temporary_folder().ok()?, |folder| {
            let spec = self.spec(self.runner.start_session(&self.test_batch, &self.program, folder))?;
            // A collection has no time limit, because it ends when it is unused. Stopping it must not stop its forks,
            // which belong to their batches.
            Ok(Spec { timeout: Duration::MAX, owns_descendants: false, ..spec })
        })
    }

    /// Runs the tests in the first available process, in the order that the module comment gives. Returns `Ok(None)` if
    /// the task was stopped.
    async fn run_tests(
        &self,
        collection: Option<Arc<Collection>>,
        taken_back: &CancellationToken,
    ) -> Result<Option<AttemptReport>, String> {
        // These are the paused runners and the leftovers from earlier batches of the same run.
        let run_name = self.run_name().unwrap_or_default();
        let run_remains = self.worker.remains.find_or_create(run_name, self.context.linger_seconds);
        let slot = self.take_slot(&run_remains);

        // First choice: resume a runner that has paused in this slot after an earlier batch.
        if let Some(mut process) = self.take_paused_runner(&slot, &run_remains).await {
            let variables = self.task_variables()?;
            process
                .resume(Arc::clone(&self.test_batch), &variables)
                .await
                .map_err(|e| format!("can't pass the batch to its runner: {e}"))?;
            return Ok(self.await_report(process, &run_remains, &slot, taken_back).await);
        }

        // Second choice: fork a runner that has already collected the suite.
        if let Some(collection) = collection.filter(|collection| !collection.has_ended()) {
            let folder = self.create_runner_folder()?;
            let start =
                self.runner.start_in(collection.folder(), &self.test_batch, folder.path(), slot.number);
            let mut process = self.start_runner(start, folder, &slot)?;
            process.collection = Some(Arc::clone(&collection));
            tokio::select! {
                biased;
                report = self.await_report(process, &run_remains, &slot, taken_back) => return Ok(report),
                // An unusable collection ends before it forks for the first time, so fall back to a new runner.
                () = collection.ended() => {}
            }
        }

        // Otherwise the batch gets a new runner. The `View` says where the worker keeps the files that the tests see.
        let folder = self.create_runner_folder()?;
        let view = self.workspace().map(|workspace| workspace.view.clone()).unwrap_or_default();
        let start = self.runner.start(&self.test_batch, &self.program, folder.path(), slot.number, &view);
        let process = self.start_runner(start, folder, &slot)?;
        Ok(self.await_report(process, &run_remains, &slot, taken_back).await)
    }

    /// Takes a free slot until the result is dropped. A slot in which a runner of this run has paused is preferred.
    ///
    /// The slot's `index` identifies it on this worker. Its `number` identifies it among all workers, and pytest makes a
    /// name such as `gw3` from it. The other runners don't use the number, but their batches take a slot too.
    fn take_slot(&self, run_remains: &Arc<RunRemains>) -> SlotNumber {
        let cost = |index| self.worker.remains.cost_of_slot(index, run_remains);
        self.worker.slot_numbers.take(&self.context, &self.worker.config.worker_id, self.task.token, cost)
    }

    /// Returns the runner that has paused in `slot`, if this batch may reuse it, and ends that runner otherwise.
    ///
    /// Only pytest can pause. A batch of another runner leaves the slot's runner alone.
    async fn take_paused_runner(
        &self,
        slot: &SlotNumber,
        run_remains: &Arc<RunRemains>,
    ) -> Option<RunnerProcess> {
        if !self.runner.has_sessions() {
            return None;
        }

        // A batch reuses only a runner of its own run, and only if the client wants the runner to stay.
        let reusable_from = self.context.stays.then_some(run_remains);
        self.worker.remains.take_slot(slot.index, reusable_from).await
    }

    /// Starts a runner process with the command and variables in `start`.
    fn start_runner(
        &self,
        start: std::io::Result<Start>,
        folder: TempDir,
        slot: &SlotNumber,
    ) -> Result<RunnerProcess, String> {
        // The process gets no time limit, because it may run several batches. `await_turn` limits each batch.
        let spec = Spec {
            timeout: Duration::MAX,
            keeps_leftovers: self.context.linger_seconds > 0,
            pid_file: Some(folder.path().join(runners::PID_FILE)),
            ..self.spec(start)?
        };

        // A runner that stays needs an id, by which the client ends it later. The task's fencing token is unique.
        let runner_id = self.context.stays.then_some(self.task.token);
        let test_batch = Arc::clone(&self.test_batch);
        let started =
            RunnerProcess::start(self.worker, self.runner, test_batch, spec, folder, slot.number, runner_id);
        let mut process = started.map_err(|e| format!("can't prepare the batch: {e}"))?;
        process.workspace = self.workspace().cloned();
        Ok(process)
    }

    /// Waits until the process has run the batch, and builds the report. Returns `None` if the task was stopped.
    ///
    /// The leftovers, and the runner if it has paused, are kept in `run_remains` for the run's next batch.
    async fn await_report(
        &self,
        mut process: RunnerProcess,
        run_remains: &Arc<RunRemains>,
        slot: &SlotNumber,
        taken_back: &CancellationToken,
    ) -> Option<AttemptReport> {
        let Turn { mut report, written, resources, leftovers, .. } =
            self.await_turn(&mut process, taken_back).await?;
        let turn_ended = Instant::now();
        report.supplement.preparation = self.preparation();
        self.add_deleted_files(&mut report).await;
        report.supplement.returned = self.return_files(written, taken_back).await;

        let mut resources = resources.unwrap_or_default();
        let fixtures = &report.supplement.fixtures;
        Phases { preparing: self.preparing, fixtures, returning: turn_ended.elapsed() }
            .add_to(&mut resources);

        report.supplement.has_leftovers = run_remains.keep_leftovers(leftovers);
        if report.supplement.stays {
            run_remains.pause(process, slot.index);
        }

        self.record_test_spans(&report.result);
        let mut encoded = spawn_blocking(move || attempt_report(report, Some(resources))).await.ok()?;
        if let Some(run_name) = self.run_name() {
            encoded.attributes.push(("cicd.pipeline.run.id", run_name.to_owned().into()));
        }
        Some(encoded)
    }

    /// Waits for the end of the runner's *turn*, which is when it pauses or exits. Returns `None` if the task was stopped.
    async fn await_turn(&self, process: &mut RunnerProcess, taken_back: &CancellationToken) -> Option<Turn> {
        let LeasedTask { task_id, token, attempt, .. } = self.task;
        let worker_id = self.worker.config.worker_id.as_str();
        tracing::info!(%task_id, worker_id, token, attempt, "starts");

        let batch = Arc::clone(&self.test_batch);
        let folder = process.folder().to_owned();
        self.worker.record_running_batch(*token, RunningBatch { runner: self.runner, batch, folder });
        let turn = process.wait(self.time_limit(), taken_back).await;
        self.worker.batch_ended(*token);

        let Some(turn) = turn else {
            tracing::info!(%task_id, worker_id, token, "stopped");
            return None;
        };
        tracing::info!(%task_id, worker_id, token, error = turn.error, "ended");
        Some(turn)
    }

    /// Returns how long the tests may take, and the error message for the case that they take longer.
    fn time_limit(&self) -> (Duration, String) {
        // A part of the task's timeout is meant for preparing the workspace, and the tests don't get that part.
        let timeout_seconds = self.task.timeout_seconds - self.context.preparing_seconds;

        // `timed_out` takes the number for its message from a task, so it gets a clone with the shorter timeout.
        let task_for_message = LeasedTask { timeout_seconds, ..self.task.clone() };
        let was_killed = false;
        (seconds(timeout_seconds), attempt::timed_out(&task_for_message, was_killed))
    }

    /// If a test has failed, adds the files that tests have deleted from the worker's copy of the project to the report.
    /// The copy has no `.git`, so git can't report them.
    async fn add_deleted_files(&self, report: &mut BatchReport) {
        if let Some(in_use) = &self.workspace_use
            && report.result.tests.iter().any(|test| test.outcome.is_bad())
        {
            let deleted = in_use.deleted_files(Path::new(&self.test_batch.cwd)).await;
            report.supplement.changed.extend(deleted);
            report.supplement.changed.truncate(project_files::MAX_CHANGES);
        }
    }

    /// Sends the files that the batch wrote to the nodes.
    async fn return_files(&self, mut written: Outgoing, taken_back: &CancellationToken) -> Option<Receipt> {
        // A runner that serves several tasks may still be using the id of an earlier one.
        if !self.runner.has_sessions()
            && let Some(run_id) = self.run_name()
        {
            returns::drop_files_of_other_tasks(&mut written.files, run_id, &self.task.task_id);
        }
        Transfer { worker: self.worker, task: self.task, began: self.began, taken_back }.send(written).await
    }

    /// Records a span for each test that failed or was rerun. Other tests get no span, because thousands of spans would
    /// be unreadable. A test's start time is estimated by counting back from now, over its own duration and the
    /// durations of the later tests.
    fn record_test_spans(&self, result: &BatchResult) {
        let Some(trace) = self.trace else { return };
        let is_rerun = self.test_batch.again.is_some();
        let mut started_seconds_ago = 0.0;
        let mut span_count = 0;
        for test in result.tests.iter().rev() {
            started_seconds_ago += test.seconds.max(0.0);
            let is_notable = test.outcome.is_bad() || is_rerun;
            if span_count == MAX_TEST_SPANS || !is_notable {
                continue;
            }

            let tracer = &self.worker.config.tracer;
            let Some(span) = tracer.span_since(
                test.test.clone(),
                SpanKind::Internal,
                trace.into(),
                seconds(started_seconds_ago),
            ) else {
                return;
            };
            span_count += 1;

            let status = if test.outcome.is_bad() { "fail" } else { "pass" };
            let mut span = span
                .lasted(seconds(test.seconds))
                .with("test.case.name", test.test.clone())
                .with("test.case.result.status", status)
                .with("holdfast.test.outcome", test.outcome.as_str());
            if test.outcome.is_bad() {
                span.fail(test.message.clone().unwrap_or_default());
            }
        }
    }
}

/// Converts seconds to a duration. A negative or invalid number becomes zero.
fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

/// Builds the report of a batch. It counts as completed if every test has a verdict, even if some have failed.
fn attempt_report(mut report: BatchReport, resources: Option<BTreeMap<String, u64>>) -> AttemptReport {
    // This tells the client that the worker understands `whole_group`. An older worker reruns only the failed test.
    report.supplement.repeats_batches = true;
    report.supplement.returns_files = true;

    let result = &report.result;
    let error = result.error.as_ref().map(|error| super::output::shorten(error, MAX_ERROR_BYTES).text);
    let status = if error.is_none() { ReportedStatus::Completed } else { ReportedStatus::Failed };

    let bad = result.tests.iter().filter(|test| test.outcome.is_bad()).count();
    let verdict = if bad == 0 && error.is_none() { "success" } else { "failure" };
    let attributes = vec![
        ("test.suite.run.status", verdict.into()),
        ("holdfast.tests", (result.tests.len() as i64).into()),
        ("holdfast.tests.failed", (bad as i64).into()),
    ];
    AttemptReport { status, result: report.encode().ok(), error, resources, attributes }
}
