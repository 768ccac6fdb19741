//! A test runner's process, from its first batch until it exits.
//!
//! Most runners run one batch and exit. A runner that *stays* pauses after each batch instead, and is resumed with the
//! next batch. It signals the pause, and waits to be resumed, on two named pipes. A *turn* lasts from the runner's
//! start or resumption until it pauses or exits.
//!
//! No batch can hang forever. If the runner neither prints nor reports anything for longer than one test may take, the
//! worker stops the runner and reports which test was running.

use super::attempt;
use super::collections::Collection;
use super::leftovers::Leftovers;
use super::process::{self, ProcessOutcome, Spec, Stop};
use super::returns::{self, Outgoing};
use super::state::WorkerState;
use super::workspace::Workspace;
use api::run::{DEFAULT_STUCK_AFTER_SECONDS, TestBatch};
use runners::{BatchReport, PAUSED, RESUME, Runner, RunnerExit, View, project_files};
use rustix::fs::{FileType, Mode};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How much of a runner's output is shown to the user if some tests have no result.
const SHOWN_BYTES: usize = 16 * 1024;
/// How often we check whether a runner still makes progress.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A runner that was started. Dropping this kills it.
#[derive(Debug)]
pub struct RunnerProcess {
    /// The id by which the client refers to this runner. Set only if the runner stays between batches.
    pub id: Option<u64>,
    /// If this runner was forked from a shared process that had already loaded the suite, this keeps that process
    /// alive. See [`super::collections`].
    pub collection: Option<Arc<Collection>>,
    /// Set if the run has described its files. It keeps the temporary folders alive.
    pub workspace: Option<Arc<Workspace>>,
    runner: Runner,
    /// The runner's current batch, or its last one.
    batch: Arc<TestBatch>,
    slot: u64,
    /// Runs the process, and returns how it ended.
    process_task: AbortOnDropHandle<ProcessOutcome>,
    /// The signals with which the worker stops the process.
    stop: Stop,
    printed_bytes: Arc<AtomicU64>,
    /// Set only if the runner stays between batches.
    pipes: Option<Pipes>,
    /// When the runner started, in a form that can be compared with the modification times of files.
    started_at: SystemTime,
    /// When the current turn began, in the same form.
    turn_began_at: SystemTime,
    /// Whether any batch of this runner has had a failure.
    has_failed: bool,
    /// The folder through which the worker and the runner exchange batches and results.
    folder: TempDir,
}

/// The worker's ends of the named pipes of a runner that stays.
#[derive(Debug)]
struct Pipes {
    /// The runner writes a byte here when it has paused.
    paused: pipe::Receiver,
    /// The worker writes a byte here to resume the runner.
    resume: pipe::Sender,
}

/// The outcome of one batch, or of the runner's final teardown.
pub struct Turn {
    pub report: BatchReport,
    /// The files of this turn that go back to the client.
    pub written: Outgoing,
    /// How the process ended, unless it ended well or has only paused.
    pub error: Option<String>,
    /// What the process has used, such as `cpu_ms`.
    pub resources: Option<BTreeMap<String, u64>>,
    /// The processes that the tests left running.
    pub leftovers: Option<Leftovers>,
}

/// Why the worker stops a runner in the middle of a turn.
enum StopReason {
    LeaseTakenBack,
    /// The runner has exceeded a time limit. The message tells the user which one.
    Overdue(String),
}

impl RunnerProcess {
    /// Starts the process that `spec` describes. Pass an `id` if the runner stays between batches.
    pub fn start(
        worker: &WorkerState,
        runner: Runner,
        batch: Arc<TestBatch>,
        spec: Spec,
        folder: TempDir,
        slot: u64,
        id: Option<u64>,
    ) -> io::Result<RunnerProcess> {
        let pipes = if id.is_some() { Some(make_pipes(folder.path())?) } else { None };
        let started_at = project_files::file_clock_now();
        let guard = Arc::clone(&worker.guard);
        let printed_bytes = Arc::clone(&spec.printed_bytes);
        let stop = Stop { kill: worker.shutdown.kill.clone(), ..Stop::default() };
        let process_stop = stop.clone();
        let process_task = tokio::spawn(async move { process::run(&spec, &guard, &process_stop).await });

        Ok(RunnerProcess {
            id,
            collection: None,
            workspace: None,
            runner,
            batch,
            slot,
            process_task: AbortOnDropHandle::new(process_task),
            stop,
            printed_bytes,
            pipes,
            started_at,
            turn_began_at: started_at,
            has_failed: false,
            folder,
        })
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn has_exited(&self) -> bool {
        self.process_task.is_finished()
    }

    /// Gives a process that has paused its next batch, and the variables of that batch's task.
    pub async fn resume(
        &mut self,
        batch: Arc<TestBatch>,
        variables: &BTreeMap<String, String>,
    ) -> io::Result<()> {
        self.runner.resume(&batch, self.folder.path(), self.slot, variables)?;
        self.batch = batch;
        self.turn_began_at = project_files::file_clock_now();
        let pipes = self.pipes.as_mut().ok_or_else(|| io::Error::other("it takes only one batch"))?;
        pipes.resume.write_all(b".").await
    }

    /// Tells a paused runner to exit, by resuming it without tests, and waits for its final report. Returns `None` if
    /// the runner can't be resumed, or the worker is killed meanwhile.
    pub async fn end(mut self) -> Option<Turn> {
        let empty_batch =
            TestBatch { tests: Vec::new(), places: Vec::new(), ..TestBatch::clone(&self.batch) };
        self.resume(Arc::new(empty_batch), &BTreeMap::new()).await.ok()?;
        let limit_seconds = self.batch.stuck_after_seconds.unwrap_or(DEFAULT_STUCK_AFTER_SECONDS);
        let why = format!("stopped, since it did not end within {limit_seconds} s (--stuck-after-seconds)");
        self.wait((Duration::try_from_secs_f64(limit_seconds).ok()?, why), &CancellationToken::new()).await
    }

    /// Waits until the process has ended or paused. `limit` is how long that may take, and what to say if it takes
    /// longer. Returns `None` if the cluster has taken the lease back, or the worker is killed.
    pub async fn wait(&mut self, limit: (Duration, String), taken_back: &CancellationToken) -> Option<Turn> {
        let (time_limit, overdue_message) = limit;
        let began = Instant::now();
        let silence_seconds = self.batch.stuck_after_seconds.unwrap_or(DEFAULT_STUCK_AFTER_SECONDS);
        let paused = async {
            match &mut self.pipes {
                Some(pipes) => pipes.paused.read_u8().await,
                None => std::future::pending().await,
            }
        };

        // In the first two branches the turn is over. In the others the worker must stop the runner.
        let stop_reason = tokio::select! {
            biased;
            outcome = &mut self.process_task => {
                // `stopped` can only mean that the worker is being killed, and then there is no report.
                let outcome = outcome.ok().filter(|outcome| !outcome.stopped)?;
                return self.read_turn(Some(outcome), None, began).await;
            }
            Ok(_) = paused => return self.read_turn(None, None, began).await,
            () = taken_back.cancelled() => StopReason::LeaseTakenBack,
            () = process::running_time(time_limit) => StopReason::Overdue(overdue_message),
            () = wait_for_silence(&self.printed_bytes, self.folder.path(), silence_seconds) => {
                StopReason::Overdue(format!("stopped after {silence_seconds} s of silence (--stuck-after-seconds)"))
            }
        };

        let stop = match stop_reason {
            StopReason::LeaseTakenBack => &self.stop.cancel,
            StopReason::Overdue(_) => &self.stop.overdue,
        };
        stop.cancel();
        let mut outcome = (&mut self.process_task).await.ok()?;

        // Stopping an overdue runner spares its detached processes for later batches. Kill them if the lease was taken
        // back during the grace period: the client then gets no report, so it would never ask to clean them up.
        if taken_back.is_cancelled()
            && let Some(leftovers) = outcome.leftovers.take()
        {
            leftovers.end().await;
        }

        match stop_reason {
            StopReason::LeaseTakenBack => None,
            StopReason::Overdue(why) => self.read_turn(Some(outcome), Some(why), began).await,
        }
    }

    /// Reads the tests' results from the runner's folder. `outcome` is `None` if the process has only paused.
    /// `why_stopped` is set if the worker stopped the runner because of a time limit.
    async fn read_turn(
        &mut self,
        outcome: Option<ProcessOutcome>,
        why_stopped: Option<String>,
        began: Instant,
    ) -> Option<Turn> {
        let is_paused = outcome.is_none();
        let duration = began.elapsed();

        // A runner that has only paused has no outcome. Its results are read as if it had exited with code 0.
        let outcome =
            outcome.unwrap_or_else(|| ProcessOutcome { exit_code: Some(0), ..ProcessOutcome::default() });
        let was_stopped = why_stopped.is_some();
        let error = why_stopped.or_else(|| attempt::bad_exit(&outcome, None));
        let exit = RunnerExit {
            // If the worker stopped the runner, the exit status says nothing about the tests.
            code: if was_stopped { None } else { outcome.exit_code },
            signal: if was_stopped { None } else { outcome.signal },
            text: error.clone().unwrap_or_else(|| "exit code 0".into()),
            output: shown_output(&outcome),
        };

        let (mut report, written) = self.read_report(exit, is_paused).await?;
        self.has_failed |= has_failure(&report);
        report.set_duration(duration.as_secs_f64());
        report.supplement.process = self.id;
        report.supplement.stays = is_paused;

        let resources = resources_of_fork(self.folder()).or_else(|| attempt::resources(&outcome));
        Some(Turn { report, written, error, resources, leftovers: outcome.leftovers })
    }

    /// Reads the report of the turn that has just ended, and adds the files that the tests have changed. Returns `None`
    /// if the reading thread has failed.
    async fn read_report(&mut self, exit: RunnerExit, is_paused: bool) -> Option<(BatchReport, Outgoing)> {
        let runner = self.runner;
        let batch = Arc::clone(&self.batch);
        let folder = self.folder().to_owned();
        let exited_after_failure = self.has_failed && !is_paused;
        let started_at = self.started_at;
        let turn_began_at = self.turn_began_at;
        let view: View = self.workspace.as_ref().map(|workspace| workspace.view.clone()).unwrap_or_default();

        // This runs on a blocking thread, because a large report or project would delay the worker's heartbeats.
        let read = move || {
            let mut report = runner.read(&batch, &folder, &exit, &view);

            // List the files that the tests have changed, in three cases:
            // - This batch has a failure.
            // - An earlier batch had a failure, and the runner has now exited. Some plugins write their snapshot files
            //   only on exit.
            // - The tests run in the worker's copy of the project. Files written there may be lost, and the user must
            //   learn that even if every test passes.
            let cwd = Path::new(&batch.cwd);
            if has_failure(&report) || exited_after_failure || view.copy_with(cwd).is_some() {
                report.supplement.changed = project_files::changed_in_view(cwd, &view, started_at);
            }
            runners::Mask::of(&batch.env).report(&mut report, cwd);

            let has_failed = report.has_any_failure() || exited_after_failure;
            (report, returns::find(&batch, &view, turn_began_at, has_failed).unwrap_or_default())
        };
        tokio::task::spawn_blocking(read).await.ok()
    }
}

/// Whether the report shows a failure, either of one test or of several tests together.
fn has_failure(report: &BatchReport) -> bool {
    report.supplement.joint_failure.is_some() || report.result.tests.iter().any(|test| test.outcome.is_bad())
}

/// Returns the processor time of a runner that was forked from a [`Collection`], and `None` for any other runner.
///
/// Such a runner is not the worker's child, so the worker can't measure it. The worker's child is only a shell that
/// waits for the runner, and writes the runner's processor time to a file in `folder`.
fn resources_of_fork(folder: &Path) -> Option<BTreeMap<String, u64>> {
    let text = std::fs::read_to_string(folder.join("cpu_ms")).ok()?;
    let cpu_ms: u64 = text.trim().parse().ok()?;
    Some(BTreeMap::from([("cpu_ms".to_owned(), cpu_ms)]))
}

/// Makes the pipes [`PAUSED`] and [`RESUME`]. Both ends of each stay open here, so that opening them never waits.
fn make_pipes(folder: &Path) -> io::Result<Pipes> {
    let [paused, resume] = [PAUSED, RESUME].map(|name| folder.join(name));
    for file in [&paused, &resume] {
        rustix::fs::mknodat(rustix::fs::CWD, file, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
    }
    let mut options = pipe::OpenOptions::new();
    options.read_write(true);
    Ok(Pipes { paused: options.open_receiver(paused)?, resume: options.open_sender(resume)? })
}

/// Returns when the runner has neither printed nor reported anything for `limit_seconds`.
async fn wait_for_silence(printed_bytes: &AtomicU64, folder: &Path, limit_seconds: f64) {
    let reported_bytes = || -> u64 {
        let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    };

    // Silence is counted in polls instead of by the clock: while the machine is suspended, no test can make progress.
    let mut previous_bytes = 0;
    let mut quiet = Duration::ZERO;
    while quiet.as_secs_f64() < limit_seconds {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let bytes = printed_bytes.load(Ordering::Relaxed) + reported_bytes();
        quiet = if bytes == previous_bytes { quiet + CHECK_INTERVAL } else { Duration::ZERO };
        previous_bytes = bytes;
    }
}

/// The runner's stderr, or its stdout if stderr is blank, shortened to [`SHOWN_BYTES`].
fn shown_output(outcome: &ProcessOutcome) -> String {
    let printed = if outcome.stderr.trim().is_empty() { &outcome.stdout } else { &outcome.stderr };
    super::output::shorten(printed, SHOWN_BYTES).text
}
