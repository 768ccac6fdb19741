//! Runs a batch of tests in a runner process, and reports the tests' verdicts as the task's result.
//!
//! A batch first gets its files (`workspace`). Then it runs in the first of these processes that is available:
//!
//! - a runner that has paused in the batch's slot after an earlier batch ([`super::run_remains`]);
//! - a fork of a *collection*, which is a runner that has already loaded the suite ([`super::collections`]);
//! - a new runner.
//!
//! A *probe* is a batch without tests. It only asks whether this worker can run the suite, and lets the worker get ready.

use super::attempt::{self, AttemptReport, MAX_ERROR_BYTES};
use super::blocked_start;
use super::collections::Collection;
use super::process::{self, Spec};
use super::run_remains::RunRemains;
use super::runner_process::{RunnerProcess, Turn};
use super::state::{RunningBatch, WorkerState};
use super::workspace::{InUse, PrepareError, Request, Suite, Workspace};
use api::run::{BatchResult, TestBatch};
use api::task::ReportedStatus;
use api::worker::LeasedTask;
use otlp::{Context, SpanKind};
use runners::{
    BatchContext, BatchReport, Errand, Preparation, PreparedFiles, Runner, Start, View, checkout, program,
    project_files,
};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use trees::Files;

/// The most tests of one batch that get their own span.
const MAX_TEST_SPANS: usize = 50;
/// The longest that a run's files are kept for its next batch.
const MAX_LINGER_SECONDS: u64 = 3600;

/// A batch that this worker can run.
struct Batch<'a> {
    worker: &'a WorkerState,
    task: &'a LeasedTask,
    trace: Option<Context>,
    runner: Runner,
    /// The runner's executable on this worker.
    program: PathBuf,
    config: Arc<TestBatch>,
    context: Arc<BatchContext>,
    /// `None` if the client is an older version that does not describe its files.
    files: Option<InUse>,
}

/// Whether the worker's checkout may have edits that the client's lacks.
#[derive(Clone, Copy)]
enum WorkerEdits {
    Allowed,
    Refused,
}

/// Runs a `tests` task. None when it was stopped from outside.
pub async fn run(
    worker: &WorkerState,
    task: &LeasedTask,
    trace: Option<Context>,
    taken_back: &CancellationToken,
) -> Option<AttemptReport> {
    run_here(worker, task, trace, taken_back).await.unwrap_or_else(|why| Some(AttemptReport::not_run(why)))
}

/// Runs a `tests` task. An error says why this worker can't run it. `Ok(None)` means that it was stopped from outside.
async fn run_here(
    worker: &WorkerState,
    task: &LeasedTask,
    trace: Option<Context>,
    taken_back: &CancellationToken,
) -> Result<Option<AttemptReport>, String> {
    let suite = suite_of(task)?;
    if let Some(errand) = &suite.context.errand {
        return Ok(run_errand(worker, errand).await);
    }

    let is_probe = suite.batch.tests.is_empty() && suite.context.whole_group.is_empty();
    let files = match Files::from_env(&suite.batch.env).map_err(|error| error.to_string())? {
        None => None,
        Some(files) => {
            let linger = Duration::from_secs(suite.context.linger_seconds.min(MAX_LINGER_SECONDS));
            let request = Request {
                worker,
                task,
                taken_back,
                files: Arc::new(files),
                suite: Some(suite.clone()),
                linger,
            };
            match worker.workspaces.enter(&request).await {
                None => return Ok(None),
                Some(Ok(files)) => Some(files),
                Some(Err(error)) if is_probe => return Ok(Some(cannot_prepare(error))),
                Some(Err(error)) => return Err(error.to_string()),
            }
        }
    };

    let program = match &files {
        Some(files) => files.workspace.program.clone(),
        None => match find_program_in_own_folder(worker, task, &suite, taken_back).await {
            Some(found) => found?,
            None => return Ok(None),
        },
    };
    let batch = Batch::new(worker, task, trace, suite, program, files);
    if batch.files.is_none() {
        // A probe comes before the run's tests, which may change tracked files.
        let edits = if is_probe { WorkerEdits::Refused } else { WorkerEdits::Allowed };
        batch.compare_checkout(edits).await?;
    }
    let collection = batch.join_collection();
    if is_probe {
        let mut report = BatchReport::default();
        report.supplement.preparation = batch.preparation();
        return Ok(Some(attempt_report(report, None)));
    }

    let done = batch.run(collection, taken_back).await?;
    // Check the files again, unless the batch was stopped. A CI job may have checked out another commit while the tests
    // ran, and the result would then be about other code.
    if done.is_some() {
        match &batch.files {
            Some(files) => files.check_after_task().await?,
            None => batch.compare_checkout(WorkerEdits::Allowed).await?,
        }
    }
    Ok(done)
}

/// Finds the runner's program in this worker's own folder, for an older client that does not describe its files.
/// Returns `None` if the task was stopped meanwhile.
async fn find_program_in_own_folder(
    worker: &WorkerState,
    task: &LeasedTask,
    suite: &Suite,
    taken_back: &CancellationToken,
) -> Option<Result<PathBuf, String>> {
    let Suite { runner, batch, .. } = suite.clone();
    let find = move || {
        process::why_folder_is_unusable(Path::new(&batch.cwd)).map_or(Ok(()), Err)?;
        program::on_worker(runner, &batch, &View::default())
    };

    let cwd = Path::new(&suite.batch.cwd);
    let found =
        blocked_start::read_folder_within_limit(worker, cwd, attempt::timeout_of(task), taken_back, find)
            .await?;
    Some(found.flatten())
}

fn suite_of(task: &LeasedTask) -> Result<Suite, String> {
    let batch: TestBatch = serde_json::from_str(task.config.get())
        .map_err(|e| format!("the config of this batch of tests can't be read: {e}"))?;
    let runner = Runner::parse(&batch.runner)
        .ok_or_else(|| format!("this worker does not know the test runner {:?}", batch.runner))?;
    Ok(Suite { runner, context: Arc::new(BatchContext::of(&batch)?), batch: Arc::new(batch) })
}

/// Answers a probe for which the worker can't prepare the files. The task succeeds, because it has given an answer.
fn cannot_prepare(error: PrepareError) -> AttemptReport {
    let why = super::output::shorten(&error.to_string(), MAX_ERROR_BYTES).text;
    let files = match error {
        PrepareError::Refused(_) => PreparedFiles::Refused(why),
        PrepareError::Failed(_) => PreparedFiles::Failed(why),
    };
    let mut report = BatchReport::default();
    report.supplement.preparation = Some(Preparation { files, notes: Vec::new(), wants_release: false });
    attempt_report(report, None)
}

/// Carries out an errand: a client's request to end one runner, or to clean up after a run, instead of running tests.
async fn run_errand(worker: &WorkerState, errand: &Errand) -> Option<AttemptReport> {
    let report = match errand {
        Errand::End(process) => worker.remains.end_runner(*process).await,
        Errand::Release(run) => {
            worker.remains.release(run).await;
            worker.workspaces.release(run).await;
            None
        }
    };
    spawn_blocking(move || attempt_report(report.unwrap_or_default(), None)).await.ok()
}

impl<'a> Batch<'a> {
    fn new(
        worker: &'a WorkerState,
        task: &'a LeasedTask,
        trace: Option<Context>,
        suite: Suite,
        program: PathBuf,
        files: Option<InUse>,
    ) -> Batch<'a> {
        let Suite { runner, batch: mut config, context } = suite;
        if let Some(InUse { workspace, .. }) = &files {
            Arc::make_mut(&mut config).env.extend(workspace.variables.clone());
        }
        Batch { worker, task, trace, runner, program, config, context, files }
    }

    fn workspace(&self) -> Option<&Arc<Workspace>> {
        self.files.as_ref().map(|files| &files.workspace)
    }

    /// What the client is told about the files.
    fn preparation(&self) -> Option<Preparation> {
        let workspace = self.workspace()?;
        let wants_release =
            workspace.files != PreparedFiles::Shared || self.worker.config.exit_when_done.is_some();
        Some(Preparation { files: workspace.files.clone(), notes: workspace.notes.clone(), wants_release })
    }

    /// Fails if git shows that the worker's checkout differs from the client's. This check is for an older client that
    /// does not describe its files.
    async fn compare_checkout(&self, edits: WorkerEdits) -> Result<(), String> {
        let refuses_edits = matches!(edits, WorkerEdits::Refused);
        let config = Arc::clone(&self.config);
        let client_fingerprints = self.context.fingerprints.clone();
        let compare = move || {
            checkout::difference(
                Path::new(&config.cwd),
                config.checkout.as_ref()?,
                client_fingerprints.as_ref(),
                refuses_edits,
            )
        };
        let difference = spawn_blocking(compare).await.map_err(|e| e.to_string())?;
        difference.map_or(Ok(()), Err)
    }

    fn temporary_folder(&self) -> PathBuf {
        self.workspace().map_or_else(std::env::temp_dir, |workspace| workspace.temporary_folder())
    }

    /// An empty folder for the runner's job and reports.
    fn create_runner_folder(&self) -> Result<TempDir, String> {
        let folder = TempDir::with_prefix_in("holdfast-tests-", self.temporary_folder());
        folder.map_err(|e| format!("can't make a temporary folder: {e}"))
    }

    /// Describes the process that runs `start` in this batch's folder and namespace.
    fn spec(&self, start: std::io::Result<Start>) -> Result<Spec, String> {
        let start = start.map_err(|e| format!("can't prepare the batch: {e}"))?;
        let spec = attempt::process_of(
            self.task,
            start.command,
            Some(self.config.cwd.clone()),
            start.env,
            self.trace,
        )?;
        Ok(Spec { namespace: self.workspace().and_then(|workspace| workspace.namespace.clone()), ..spec })
    }

    /// Returns the shared process that collects this batch's suite, and starts it if necessary.
    fn join_collection(&self) -> Option<Arc<Collection>> {
        if !self.runner.has_sessions() {
            return None;
        }
        let name = self.files.as_ref().map(InUse::collection_name).or_else(|| self.config.session.clone())?;
        self.worker.collections.join(&name, self.runner, &self.temporary_folder(), |folder| {
            let spec = self.spec(self.runner.start_session(&self.config, &self.program, folder))?;
            // A collection has no time limit, because it ends when it is unused. Stopping it must not stop its forks,
            // which belong to their batches.
            Ok(Spec { timeout: Duration::MAX, owns_descendants: false, ..spec })
        })
    }

    /// Runs the batch in the first available process, in the order that the module comment gives.
    async fn run(
        &self,
        collection: Option<Arc<Collection>>,
        taken_back: &CancellationToken,
    ) -> Result<Option<AttemptReport>, String> {
        let WorkerState { remains, slot_numbers, config, .. } = self.worker;
        // `run` holds the processes that earlier batches of the same run have left on this worker.
        let run = remains
            .find_or_create(self.config.session.as_deref().unwrap_or_default(), self.context.linger_seconds);
        let cost = |index| remains.cost_of_slot(index, &run);
        // Every batch takes a slot, although only pytest uses the slot's number.
        let slot = slot_numbers.take(&self.context, &config.worker_id, self.task.token, cost);

        // First choice: resume a runner that has paused in this slot after an earlier batch.
        let paused_runner = if self.runner.has_sessions() {
            remains.take_slot(slot.index, self.context.stays.then_some(&run)).await
        } else {
            None
        };
        if let Some(mut process) = paused_runner {
            let variables = self.spec(Ok(Start { command: Vec::new(), env: BTreeMap::new() }))?.env;
            process
                .resume(Arc::clone(&self.config), &variables)
                .await
                .map_err(|e| format!("can't pass the batch to its runner: {e}"))?;
            return Ok(self.await_report(process, &run, slot.index, taken_back).await);
        }

        // Second choice: fork a runner that has already collected the suite.
        if let Some(collection) = collection.filter(|collection| !collection.has_ended()) {
            let folder = self.create_runner_folder()?;
            let start = self.runner.start_in(collection.folder(), &self.config, folder.path(), slot.number);
            let mut process = self.start_runner(start, folder, slot.number)?;
            process.collection = Some(Arc::clone(&collection));
            tokio::select! {
                biased;
                done = self.await_report(process, &run, slot.index, taken_back) => return Ok(done),
                // An unusable collection ends before it forks for the first time, so fall back to a new runner.
                () = collection.ended() => {}
            }
        }

        // Otherwise the batch gets a new runner.
        let folder = self.create_runner_folder()?;
        let view = self.workspace().map(|workspace| workspace.view.clone()).unwrap_or_default();
        let start = self.runner.start(&self.config, &self.program, folder.path(), slot.number, &view);
        let process = self.start_runner(start, folder, slot.number)?;
        Ok(self.await_report(process, &run, slot.index, taken_back).await)
    }

    /// Starts a runner process with the command and variables in `start`.
    fn start_runner(
        &self,
        start: std::io::Result<Start>,
        folder: TempDir,
        slot: u64,
    ) -> Result<RunnerProcess, String> {
        // The process gets no time limit, because it may run several batches. `await_report` limits each batch.
        let spec = Spec {
            timeout: Duration::MAX,
            keeps_leftovers: self.context.linger_seconds > 0,
            pid_file: Some(folder.path().join(runners::PID_FILE)),
            ..self.spec(start)?
        };
        let id = self.context.stays.then_some(self.task.token);
        let started =
            RunnerProcess::start(self.worker, self.runner, Arc::clone(&self.config), spec, folder, slot, id);
        let mut process = started.map_err(|e| format!("can't prepare the batch: {e}"))?;
        process.workspace = self.workspace().cloned();
        Ok(process)
    }

    /// Waits until the process has run the batch, and reports on it.
    async fn await_report(
        &self,
        mut process: RunnerProcess,
        run: &Arc<RunRemains>,
        slot_index: usize,
        taken_back: &CancellationToken,
    ) -> Option<AttemptReport> {
        let LeasedTask { task_id, token, attempt, .. } = self.task;
        let worker_id = self.worker.config.worker_id.as_str();
        tracing::info!(%task_id, worker_id, token, attempt, "starts");
        let batch = Arc::clone(&self.config);
        let folder = process.folder().to_owned();
        self.worker.record_running_batch(*token, RunningBatch { runner: self.runner, batch, folder });

        let timeout_seconds = self.task.timeout_seconds - self.context.preparing_seconds;
        let timed_out = attempt::timed_out(&LeasedTask { timeout_seconds, ..self.task.clone() }, false);
        let limit = (seconds(timeout_seconds), timed_out);
        let turn = process.wait(limit, taken_back).await;
        self.worker.batch_ended(*token);
        let Some(Turn { mut report, error, resources, leftovers }) = turn else {
            tracing::info!(%task_id, worker_id, token, "stopped");
            return None;
        };
        tracing::info!(%task_id, worker_id, token, error, "ended");

        report.supplement.preparation = self.preparation();
        if let Some(files) = &self.files
            && report.result.tests.iter().any(|test| test.outcome.is_bad())
        {
            // Add the files that tests have deleted from the worker's copy of the project. The copy has no `.git`, so
            // git can't report them.
            report.supplement.changed.extend(files.deleted_files(Path::new(&self.config.cwd)).await);
            report.supplement.changed.truncate(project_files::MAX_CHANGES);
        }
        report.supplement.has_leftovers = run.keep_leftovers(leftovers);
        if report.supplement.stays {
            run.pause(process, slot_index);
        }

        self.record_test_spans(&report.result);
        let done = spawn_blocking(move || attempt_report(report, resources)).await.ok()?;
        let run_attribute = self.config.session.clone().map(|id| ("cicd.pipeline.run.id", id.into()));
        Some(AttemptReport { attributes: done.attributes.into_iter().chain(run_attribute).collect(), ..done })
    }

    /// Records a span for each test that failed or was rerun. Other tests get no span, because thousands of spans would
    /// be unreadable. A test's start time is estimated by counting back from now, over its own duration and the
    /// durations of the later tests.
    fn record_test_spans(&self, result: &BatchResult) {
        let Some(trace) = self.trace else { return };
        let mut started_seconds_ago = 0.0;
        let mut span_count = 0;
        for test in result.tests.iter().rev() {
            started_seconds_ago += test.seconds.max(0.0);
            let is_notable = test.outcome.is_bad() || self.config.again.is_some();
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

fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

/// Builds the report of a batch. It counts as completed if every test has a verdict, even if some have failed.
fn attempt_report(mut report: BatchReport, resources: Option<BTreeMap<String, u64>>) -> AttemptReport {
    report.supplement.repeats_batches = true;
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
