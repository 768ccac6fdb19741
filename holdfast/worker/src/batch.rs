//! A batch of tests: the runner as a process, its verdicts as the result.
//!
//! A batch may be a copy of a process that has collected the suite already ([`super::collections`]), else its
//! runner is started afresh. Either way it ends: if the runner neither prints nor reports anything for longer
//! than one test may take, it is stopped, and the test that ran is named.

use super::attempt::{self, AttemptReport, MAX_ERROR_BYTES};
use super::collections::Collection;
use super::process::{self, ProcessOutcome, Spec};
use super::state::{RunningBatch, WorkerState};
use api::run::{BatchResult, DEFAULT_STUCK_AFTER_SECONDS, TestBatch};
use api::task::ReportedStatus;
use api::worker::LeasedTask;
use coordinator_runners::{BatchContext, BatchReport, Runner, RunnerExit, Start, checkout, program};
use otlp::{Context, SpanKind};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

/// Bytes of a runner's output that are shown with missing verdicts.
const SHOWN_BYTES: usize = 16 * 1024;
/// The most tests of one batch that get their own span.
const MAX_TEST_SPANS: usize = 50;
/// Between two looks at whether a runner still moves.
const LOOK: Duration = Duration::from_secs(1);

/// A batch that this worker can run.
struct Batch<'a> {
    worker: &'a WorkerState,
    task: &'a LeasedTask,
    place: Option<Context>,
    runner: Runner,
    program: PathBuf,
    config: Arc<TestBatch>,
    context: BatchContext,
}

/// Runs a `tests` task. None when it was stopped from outside.
pub async fn run(
    worker: &WorkerState,
    task: &LeasedTask,
    place: Option<Context>,
    taken_back: &CancellationToken,
) -> Option<AttemptReport> {
    // Another worker may have what is missing here.
    match run_here(worker, task, place, taken_back).await {
        Ok(done) => done,
        Err(error) => {
            Some(AttemptReport { status: ReportedStatus::NotRun, ..AttemptReport::failed(Some(error)) })
        }
    }
}

async fn run_here(
    worker: &WorkerState,
    task: &LeasedTask,
    place: Option<Context>,
    taken_back: &CancellationToken,
) -> Result<Option<AttemptReport>, String> {
    let batch = Batch::prepare(worker, task, place)?;
    let only_begins = batch.config.tests.is_empty();
    batch.has_the_files(only_begins).await?;
    let collection = batch.collection();
    if only_begins {
        return Ok(Some(judge(BatchReport::default(), None)));
    }
    let done = batch.run(collection, taken_back).await?;
    if done.is_some() {
        // A CI job may have checked out another commit meanwhile.
        batch.has_the_files(false).await?;
    }
    Ok(done)
}

impl<'a> Batch<'a> {
    fn prepare(
        worker: &'a WorkerState,
        task: &'a LeasedTask,
        place: Option<Context>,
    ) -> Result<Batch<'a>, String> {
        let config: TestBatch = serde_json::from_str(task.config.get())
            .map_err(|e| format!("the config of this batch of tests can't be read: {e}"))?;
        let runner = Runner::parse(&config.runner)
            .ok_or_else(|| format!("this worker does not know the test runner {:?}", config.runner))?;
        let cwd = Path::new(&config.cwd);
        process::closed(cwd).map_or(Ok(()), Err)?;
        let path = std::env::var_os("PATH");
        let program = program::on_worker(&config.program, cwd, path.as_deref()).ok_or_else(|| {
            format!(
                "{} is not on this worker: neither at {}, nor in the project's folder, nor in PATH",
                runner.program(),
                config.program
            )
        })?;
        Ok(Batch {
            worker,
            task,
            place,
            runner,
            program,
            context: BatchContext::of(&config)?,
            config: Arc::new(config),
        })
    }

    /// Fails if the files here are not the ones to be tested.
    async fn has_the_files(&self, first: bool) -> Result<(), String> {
        let config = Arc::clone(&self.config);
        let theirs = self.context.fingerprints.clone();
        let look = move || {
            checkout::difference(Path::new(&config.cwd), config.checkout.as_ref()?, theirs.as_ref(), first)
        };
        let difference = spawn_blocking(look).await.map_err(|e| e.to_string())?;
        difference.map_or(Ok(()), Err)
    }

    fn spec(&self, start: std::io::Result<Start>) -> Result<Spec, String> {
        let start = start.map_err(|e| format!("can't prepare the batch: {e}"))?;
        attempt::process_of(self.task, start.command, Some(self.config.cwd.clone()), start.env, self.place)
    }

    /// The process that has collected its suite, or does now.
    fn collection(&self) -> Option<Arc<Collection>> {
        let name = self.config.session.as_deref().filter(|_| self.runner.has_sessions())?;
        self.worker.collections.join(name, self.runner, |folder| {
            let spec = self.spec(self.runner.start_session(&self.config, &self.program, folder))?;
            // It lasts as long as it is used.
            Ok(Spec { timeout: Duration::MAX, ..spec })
        })
    }

    async fn run(
        &self,
        collection: Option<Arc<Collection>>,
        taken_back: &CancellationToken,
    ) -> Result<Option<AttemptReport>, String> {
        let slot =
            self.worker.slot_numbers.take(&self.context, &self.worker.config.worker_id, self.task.token);
        if let Some(collection) = collection.filter(|collection| !collection.has_ended()) {
            let folder = folder()?;
            let spec = self.spec(self.runner.start_in(
                collection.folder(),
                &self.config,
                folder.path(),
                slot.number,
            ))?;
            let done = tokio::select! {
                biased;
                done = self.run_process(spec, &folder, taken_back) => Some(done),
                () = collection.ended() => None,
            };
            if let Some(done) = done {
                return Ok(done);
            }
        }
        let folder = folder()?;
        let spec = self.spec(self.runner.start(&self.config, &self.program, folder.path(), slot.number))?;
        Ok(self.run_process(spec, &folder, taken_back).await)
    }

    async fn run_process(
        &self,
        spec: Spec,
        folder: &TempDir,
        taken_back: &CancellationToken,
    ) -> Option<AttemptReport> {
        let stop = taken_back.child_token();
        let limit_seconds = self.config.stuck_after_seconds.unwrap_or(DEFAULT_STUCK_AFTER_SECONDS);
        let (batch, folder_at) = (Arc::clone(&self.config), folder.path().to_owned());
        self.worker
            .batch_runs(self.task.token, RunningBatch { runner: self.runner, batch, folder: folder_at });
        let running = attempt::run_process(self.worker, self.task, &spec, &stop);
        tokio::pin!(running);
        let (ran, is_stuck) = tokio::select! {
            ran = &mut running => (ran, false),
            () = stuck(&spec, folder.path(), limit_seconds) => {
                stop.cancel();
                (running.await, true)
            }
        };
        self.worker.batch_ended(self.task.token);
        if ran.stopped && !is_stuck {
            return None;
        }
        let text = match is_stuck {
            true => format!("stopped after {limit_seconds} s of silence (--stuck-after-seconds)"),
            false => attempt::failure(&ran, None, self.task).unwrap_or_else(|| "exit code 0".into()),
        };
        let ended = RunnerExit { code: ran.exit_code.filter(|_| !is_stuck), text, output: end_of(&ran) };
        let (runner, batch, at) = (self.runner, Arc::clone(&self.config), folder.path().to_owned());
        // Large reports take long enough to hold up the worker's heartbeats.
        let mut report = spawn_blocking(move || runner.read(&batch, &at, &ended)).await.ok()?;
        report.set_duration(ran.duration.as_secs_f64());
        // A copy's time is not that of its proxy process here.
        let of_copy = std::fs::read_to_string(folder.path().join("cpu_ms")).ok();
        let cpu_ms = of_copy.and_then(|text| text.trim().parse().ok());
        let resources = cpu_ms.map(|cpu_ms| BTreeMap::from([("cpu_ms".to_owned(), cpu_ms)]));
        self.tell(&report.result);
        let done = spawn_blocking(move || judge(report, resources.or_else(|| attempt::resources(&ran))))
            .await
            .ok()?;
        let run = self.config.session.clone().map(|run| ("cicd.pipeline.run.id", run.into()));
        Some(AttemptReport { attributes: done.attributes.into_iter().chain(run).collect(), ..done })
    }

    /// A span for each test that failed, or was rerun because it had failed. Passed tests are only counted:
    /// thousands of spans would be unreadable. Each start time follows from how long the later tests took.
    fn tell(&self, result: &BatchResult) {
        let Some(place) = self.place else { return };
        let mut ago = 0.0;
        let mut told = 0;
        for test in result.tests.iter().rev() {
            ago += test.seconds.max(0.0);
            if told == MAX_TEST_SPANS || !(test.outcome.is_bad() || self.config.again.is_some()) {
                continue;
            }
            let tracer = &self.worker.config.tracer;
            let Some(span) =
                tracer.span_since(test.test.clone(), SpanKind::Internal, place.into(), seconds(ago))
            else {
                return;
            };
            told += 1;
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

fn folder() -> Result<TempDir, String> {
    let folder = tempfile::Builder::new().prefix("holdfast-tests-").tempdir();
    folder.map_err(|e| format!("can't make a temporary folder: {e}"))
}

/// Returns when the runner has neither printed nor reported anything for `limit_seconds`.
async fn stuck(spec: &Spec, folder: &Path, limit_seconds: f64) {
    let reported = || -> u64 {
        let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    };
    // Counted in looks: while the machine is stopped, no test can move.
    let (mut last, mut quiet) = (0, Duration::ZERO);
    while quiet.as_secs_f64() < limit_seconds {
        tokio::time::sleep(LOOK).await;
        let now = spec.printed_bytes.load(Ordering::Relaxed) + reported();
        quiet = if now == last { quiet + LOOK } else { Duration::ZERO };
        last = now;
    }
}

/// A batch is completed when every test has a verdict, whichever it is: the run counts those.
fn judge(report: BatchReport, resources: Option<BTreeMap<String, u64>>) -> AttemptReport {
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

fn end_of(ran: &ProcessOutcome) -> String {
    let printed = if ran.stderr.trim().is_empty() { &ran.stdout } else { &ran.stderr };
    super::output::shorten(printed, SHOWN_BYTES).text
}
