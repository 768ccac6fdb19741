//! Runs the task of one lease, and builds the report of its result.
//!
//! A *lease* is the worker's right to one attempt at a task. It is *taken back* when the cluster revokes it. A task is
//! *stopped from outside* if its lease is taken back or the worker is killed, and then it has no result.
//!
//! The *grace period* is the time that a task's processes get between SIGTERM and SIGKILL.
//!
//! This module runs tasks of the types `noop` and `command` itself. The module `batch` runs those of the type `tests`.

use super::process::{self, ProcessOutcome, Spec, Stop};
use super::state::WorkerState;
use super::workspace::{InUse, Request};
use super::{blocked_start, output};
use api::task::{CommandConfig, CommandLine, CommandOutput, ReportedStatus, timeout_source};
use api::worker::{FinishedAttempt, LeasedTask};
use jiff::Timestamp;
use otlp::context::TRACEPARENT_VARIABLE;
use otlp::{Context, Span, SpanKind, Value};
use rustix::fs::{Mode, OFlags};
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use trees::Files;

/// A report's result may have this many bytes of JSON; a coordinator takes bodies of 8 MiB.
const MAX_RESULT_BYTES: usize = 6 * 1024 * 1024;
/// The longest error text, in bytes.
pub(super) const MAX_ERROR_BYTES: usize = 4096;
/// How long the worker keeps the files of a run of shell commands, in case another task of that run comes.
const COMMAND_LINGER: Duration = Duration::from_secs(10);
/// How long the worker waits for a task whose lease was taken back, in addition to the grace period.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// Runs the task of one lease and delivers the result. The log lines carry the task's trace context, even if this
/// worker exports no spans.
pub async fn carry_out(worker: Arc<WorkerState>, task: LeasedTask, taken_back: CancellationToken) {
    let span = start_span(&worker, &task);
    let from_lease = || task.traceparent.as_deref().and_then(Context::sampled);
    let trace = span.as_ref().map(Span::context).or_else(from_lease);
    let tracer = worker.config.tracer.clone();
    otlp::context::at(&tracer, trace, Box::pin(run_lease(worker, task, taken_back, span, trace))).await;
}

/// Runs the task, ends its span, delivers the result, and releases the lease.
async fn run_lease(
    worker: Arc<WorkerState>,
    task: LeasedTask,
    taken_back: CancellationToken,
    mut span: Option<Span>,
    trace: Option<Context>,
) {
    let started_at = Timestamp::now();
    let began = Instant::now();
    let report = tokio::select! {
        report = run_task(&worker, &task, trace, &taken_back) => report,
        () = stop_is_overdue(&task, &taken_back) => None,
    };

    worker.metrics.ended(&task.kind, report.as_ref().map(|report| report.status), began.elapsed());
    if let (Some(span), Some(report)) = (&mut span, &report) {
        report.annotate(span);
    }
    drop(span);

    // The result of a lease that was taken back is not reported.
    let mut accepted = false;
    if let Some(report) = report
        && !taken_back.is_cancelled()
    {
        let finished = FinishedAttempt {
            task_id: task.task_id.clone(),
            token: task.token,
            status: report.status,
            result: report.result,
            error: report.error,
            started_at,
            finished_at: Timestamp::now(),
            resources: report.resources,
            traceparent: trace.map(|trace| trace.traceparent()),
        };
        worker.mark_reporting(task.token);
        accepted = worker.reporter.deliver(&task.task_id, finished, &taken_back, &worker.shutdown.kill).await;
    }

    // If the worker's shutdown has cut the attempt short, note the lease, so that it is handed back to the cluster.
    if !accepted && worker.shutdown.kill.is_cancelled() && !taken_back.is_cancelled() {
        worker.record_unfinished(task.token, &task.task_id);
    }
    worker.release(task.token, accepted);
}

/// Runs the task according to its type. Returns `None` if it was stopped from outside.
async fn run_task(
    worker: &WorkerState,
    task: &LeasedTask,
    trace: Option<Context>,
    taken_back: &CancellationToken,
) -> Option<AttemptReport> {
    match task.kind.as_str() {
        "noop" => Some(AttemptReport::with_status(ReportedStatus::Completed)),
        "command" => run_command(worker, task, trace, taken_back).await,
        api::run::TESTS => super::batch::run(worker, task, trace, taken_back).await,
        other => Some(AttemptReport::not_run(format!("this worker can't run tasks of type {other:?}"))),
    }
}

/// Returns once the lease has been taken back, and the grace period plus [`STOP_LIMIT`] have passed. The caller then
/// abandons the task. Any step that reads the task's files may hang, and a hanging task must not keep a slot that the
/// cluster counts as free.
async fn stop_is_overdue(task: &LeasedTask, taken_back: &CancellationToken) {
    taken_back.cancelled().await;
    let grace = Duration::try_from_secs_f64(task.kill_grace_seconds).unwrap_or_default();
    process::running_time(grace.saturating_add(STOP_LIMIT)).await;
    program::passing!(warn, task_id = %task.task_id, "a stopped task is blocked on its files; freeing its slot");
}

/// The task's time limit.
pub(super) fn timeout_of(task: &LeasedTask) -> Duration {
    Duration::try_from_secs_f64(task.timeout_seconds).unwrap_or(Duration::MAX)
}

/// Starts the span of this attempt, as a child of the lease's span.
fn start_span(worker: &WorkerState, task: &LeasedTask) -> Option<Span> {
    let may_begin_trace = false;
    let parent = worker.config.tracer.accept(task.traceparent.as_deref(), may_begin_trace)?;
    let span = worker.config.tracer.span("task.run", SpanKind::Consumer, parent)?;
    Some(
        span.with("holdfast.task.id", task.task_id.clone())
            .with("holdfast.task.token", task.token as i64)
            .with("holdfast.task.attempt", i64::from(task.attempt))
            .with("cicd.worker.id", worker.config.worker_id.clone()),
    )
}

/// The outcome of an attempt, as it is reported to the coordinator.
pub(super) struct AttemptReport {
    pub(super) status: ReportedStatus,
    pub(super) result: Option<Box<RawValue>>,
    pub(super) error: Option<String>,
    pub(super) resources: Option<BTreeMap<String, u64>>,
    /// Attributes for the attempt's span, with OpenTelemetry's standard names where those exist.
    pub(super) attributes: Vec<(&'static str, Value)>,
}

impl AttemptReport {
    /// Creates a report that has nothing but a status.
    fn with_status(status: ReportedStatus) -> AttemptReport {
        AttemptReport { status, result: None, error: None, resources: None, attributes: Vec::new() }
    }

    /// Reports that this worker could not run the task. Another worker may have what is missing here.
    pub(super) fn not_run(why: String) -> AttemptReport {
        let why = output::shorten(&why, MAX_ERROR_BYTES).text;
        AttemptReport { error: Some(why), ..AttemptReport::with_status(ReportedStatus::NotRun) }
    }

    /// Reports that the task itself is at fault.
    pub(super) fn failed(error: String) -> AttemptReport {
        AttemptReport { error: Some(error), ..AttemptReport::with_status(ReportedStatus::Failed) }
    }

    /// Adds the attributes and the error to the attempt's span.
    fn annotate(&self, span: &mut Span) {
        for (name, value) in &self.attributes {
            span.put(name, value.clone());
        }
        if let Some(error) = &self.error {
            span.fail(error.clone());
        }
    }
}

/// Why a command did not get its working folder.
enum NoFolder {
    /// The task was stopped from outside meanwhile.
    Stopped,
    /// The command can't run on this worker, for this reason.
    Unusable(String),
}

/// Runs a `command` task. Returns `None` if it was stopped from outside.
async fn run_command(
    worker: &WorkerState,
    task: &LeasedTask,
    trace: Option<Context>,
    taken_back: &CancellationToken,
) -> Option<AttemptReport> {
    let mut spec = match command_spec(task, trace) {
        Ok(spec) => spec,
        Err(error) => return Some(AttemptReport::failed(error)),
    };
    if let Err(why) = super::variables::add_values(worker, task, &mut spec.env, taken_back).await? {
        return Some(AttemptReport::failed(why));
    }
    let workspace_use = match prepare_folder(worker, task, &mut spec, taken_back).await {
        Ok(workspace_use) => workspace_use,
        Err(NoFolder::Stopped) => return None,
        Err(NoFolder::Unusable(why)) => {
            // No process was started. The task gets the same report as one whose program can't be started.
            let outcome = ProcessOutcome { not_started: Some(why), ..Default::default() };
            return Some(command_report(outcome, None, task));
        }
    };

    let outcome = run_process(worker, task, &spec, taken_back).await;
    if outcome.stopped {
        return None;
    }
    if let Some(in_use) = &workspace_use
        && let Err(why) = in_use.check_after_task().await
    {
        return Some(AttemptReport::not_run(why));
    }

    // A command that exits with an error may only have run out of disk space.
    let full_folder = match outcome.exit_code {
        None | Some(0) => None,
        Some(_) => folder_on_full_disk(spec).await,
    };
    Some(command_report(outcome, full_folder, task))
}

/// Prepares the working folder of a command, and adjusts `spec` to it.
///
/// If the task describes its files, it gets a *workspace* with those files, which lasts while the result is held.
/// Otherwise the result is `Ok(None)`, and the command runs in whatever folder the worker has at that path.
async fn prepare_folder(
    worker: &WorkerState,
    task: &LeasedTask,
    spec: &mut Spec,
    taken_back: &CancellationToken,
) -> Result<Option<InUse>, NoFolder> {
    let described = Files::from_env(&spec.env).map_err(|error| NoFolder::Unusable(error.to_string()))?;
    let Some(files) = described else {
        check_own_folder(worker, spec, taken_back).await?;
        return Ok(None);
    };

    // The description is meant for the worker, so the command does not get its variable.
    spec.env.remove(api::tree::VARIABLE);

    let request = Request {
        worker,
        task,
        taken_back,
        files: Arc::new(files),
        parsed_batch: None,
        linger: COMMAND_LINGER,
    };
    let entered = worker.workspaces.enter(&request).await.ok_or(NoFolder::Stopped)?;
    let in_use = entered.map_err(|error| NoFolder::Unusable(error.to_string()))?;
    spec.namespace = in_use.workspace.namespace.clone();
    Ok(Some(in_use))
}

/// Checks that this worker can use the working folder of `spec`, if it names one.
///
/// On a network share, the check may be slow. Its time counts as the task's, and so is taken off `spec.timeout`.
async fn check_own_folder(
    worker: &WorkerState,
    spec: &mut Spec,
    taken_back: &CancellationToken,
) -> Result<(), NoFolder> {
    let Some(cwd) = spec.cwd.as_ref().map(PathBuf::from) else { return Ok(()) };

    let began = Instant::now();
    let folder = cwd.clone();
    let check = move || process::why_folder_is_unusable(&folder);
    let checked =
        blocked_start::read_folder_within_limit(worker, &cwd, spec.timeout, taken_back, check).await;
    let why_unusable = match checked {
        None => return Err(NoFolder::Stopped),
        Some(Err(blocked)) => return Err(NoFolder::Unusable(blocked)),
        Some(Ok(why_unusable)) => why_unusable,
    };
    spec.timeout = spec.timeout.saturating_sub(began.elapsed());

    let Some(why) = why_unusable else { return Ok(()) };
    let advice =
        "pass --send to `holdfast submit` to send the folder, or --cwd to name one that the workers have";
    Err(NoFolder::Unusable(format!("{why}; {advice}")))
}

/// Runs the task's process until it ends, or until the task is stopped from outside.
async fn run_process(
    worker: &WorkerState,
    task: &LeasedTask,
    spec: &Spec,
    taken_back: &CancellationToken,
) -> ProcessOutcome {
    let worker_id = worker.config.worker_id.as_str();
    tracing::info!(task_id = %task.task_id, worker_id, token = task.token, attempt = task.attempt, "starts");

    let stop = Stop { cancel: taken_back.clone(), kill: worker.shutdown.kill.clone(), ..Stop::default() };
    let outcome = process::run(spec, &worker.guard, &stop).await;
    if outcome.stopped {
        tracing::info!(task_id = %task.task_id, worker_id, token = task.token, "stopped");
        return outcome;
    }

    let error = failure_message(&outcome, None, task);
    tracing::info!(task_id = %task.task_id, worker_id, token = task.token, error, "ended");
    outcome
}

/// The process that a task's config asks for.
fn command_spec(task: &LeasedTask, trace: Option<Context>) -> Result<Spec, String> {
    let config: CommandConfig = serde_json::from_str(task.config.get())
        .map_err(|e| format!("the config of this command task can't be read: {e}"))?;
    let argv = match config.command {
        CommandLine::Shell(line) => vec!["/bin/sh".into(), "-c".into(), line],
        CommandLine::Argv(argv) => argv,
    };
    if argv.first().is_none_or(String::is_empty) {
        return Err("the config names no program: command is empty".into());
    }
    if let Some(name) = config.env.keys().find(|name| name.is_empty() || name.contains(['=', '\0'])) {
        return Err(format!("env: {name:?} can't be the name of a variable"));
    }

    let limit_bytes = config.output_limit_bytes.unwrap_or(output::DEFAULT_LIMIT_BYTES);
    let spec = process_of(task, argv, config.cwd, config.env, trace)?;
    Ok(Spec { output_limit_bytes: limit_bytes, ..spec })
}

/// Describes a process of this task, with the task's limits, and with variables that identify the task.
pub(super) fn process_of(
    task: &LeasedTask,
    argv: Vec<String>,
    cwd: Option<String>,
    task_variables: BTreeMap<String, String>,
    trace: Option<Context>,
) -> Result<Spec, String> {
    let duration = |name: &str, seconds: f64| {
        Duration::try_from_secs_f64(seconds).map_err(|_| format!("{name} {seconds} is not a valid duration"))
    };

    let mut env = BTreeMap::from([
        ("HOLDFAST_TASK_ID".to_owned(), task.task_id.clone()),
        ("HOLDFAST_ATTEMPT".to_owned(), task.attempt.to_string()),
    ]);
    env.extend(trace.map(|trace| (TRACEPARENT_VARIABLE.to_owned(), trace.traceparent())));
    // The task's own variables override the variables above.
    env.extend(task_variables);

    Ok(Spec {
        argv,
        cwd,
        namespace: None,
        env,
        output_limit_bytes: output::DEFAULT_LIMIT_BYTES,
        printed_bytes: Arc::default(),
        timeout: duration("timeout_seconds", task.timeout_seconds)?,
        kill_grace: duration("kill_grace_seconds", task.kill_grace_seconds)?,
        keeps_leftovers: false,
        owns_descendants: true,
        pid_file: None,
    })
}

/// Returns the task's temporary folder or else its working folder, if no space is left on that folder's file system.
async fn folder_on_full_disk(spec: Spec) -> Option<String> {
    let temporary = spec.env.get("TMPDIR").map_or_else(std::env::temp_dir, PathBuf::from);
    let folders = [Some(temporary), spec.cwd.map(PathBuf::from)];
    let find_full = || folders.into_iter().flatten().find(|folder| is_full(folder));
    let full_folder = spawn_blocking(find_full).await.ok()??;
    Some(full_folder.display().to_string())
}

/// Finds out whether the file system of `folder` is full, by writing 64 KiB to an unnamed file.
fn is_full(folder: &Path) -> bool {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let file = rustix::fs::open(folder, flags, Mode::RUSR | Mode::WUSR).map(std::fs::File::from);
    let written = file.map_err(std::io::Error::from).and_then(|mut file| file.write_all(&[0; 64 * 1024]));
    // Only a lack of space counts. Any other error is ignored, so that the task's failure is reported as usual.
    written.is_err_and(|e| matches!(e.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
}

/// Returns the resources that a process has used, as a report lists them.
pub(super) fn resources(outcome: &ProcessOutcome) -> Option<BTreeMap<String, u64>> {
    let cpu_ms = u64::try_from(outcome.cpu?.as_millis()).unwrap_or(u64::MAX);
    Some(BTreeMap::from([("cpu_ms".to_owned(), cpu_ms)]))
}

/// Converts the outcome of a process to the result of a command task.
pub(super) fn output(outcome: ProcessOutcome) -> CommandOutput {
    CommandOutput {
        exit_code: outcome.exit_code,
        signal: outcome.signal,
        timed_out: outcome.timed_out,
        stdout: outcome.stdout,
        stderr: outcome.stderr,
        dropped_bytes: outcome.dropped_bytes,
        duration_seconds: outcome.duration.as_secs_f64(),
    }
}

/// Builds the report of a command. Only exit code 0 is a success. If this worker lacks a program or disk space, the
/// task counts as not run instead of failed, because another worker may be able to run it.
///
/// `full_folder` is the result of [`folder_on_full_disk`].
fn command_report(outcome: ProcessOutcome, full_folder: Option<String>, task: &LeasedTask) -> AttemptReport {
    // A shell exits with 126 if it can't execute a command, and with 127 if it can't find the command.
    let not_run = outcome.not_started.is_some()
        || matches!(outcome.exit_code, Some(126 | 127))
        || full_folder.is_some();
    let error =
        failure_message(&outcome, full_folder, task).map(|e| output::shorten(&e, MAX_ERROR_BYTES).text);
    let status = match error {
        None => ReportedStatus::Completed,
        Some(_) if not_run => ReportedStatus::NotRun,
        Some(_) => ReportedStatus::Failed,
    };

    let resources = resources(&outcome);
    let attributes = span_attributes(&outcome, status);
    AttemptReport { status, result: Some(bounded_json(output(outcome))), error, resources, attributes }
}

/// Returns the attributes for the span of a command: its exit code, and the type of its error.
fn span_attributes(outcome: &ProcessOutcome, status: ReportedStatus) -> Vec<(&'static str, Value)> {
    let error_type = match status {
        ReportedStatus::Completed => None,
        ReportedStatus::NotRun => Some("not_run"),
        ReportedStatus::Failed if outcome.timed_out => Some("timeout"),
        ReportedStatus::Failed => Some("exit"),
    };

    let mut attributes = Vec::new();
    if let Some(code) = outcome.exit_code {
        attributes.push(("process.exit.code", Value::from(i64::from(code))));
    }
    if let Some(error_type) = error_type {
        attributes.push(("error.type", Value::from(error_type)));
    }
    attributes
}

/// The error message for a task's process, or `None` if the process succeeded.
fn failure_message(
    outcome: &ProcessOutcome,
    full_folder: Option<String>,
    task: &LeasedTask,
) -> Option<String> {
    if outcome.timed_out && outcome.error.is_none() {
        Some(timed_out(task, outcome.killed))
    } else {
        bad_exit(outcome, full_folder)
    }
}

/// The error message for a process that did not time out, or `None` if it exited with code 0.
pub(super) fn bad_exit(outcome: &ProcessOutcome, full_folder: Option<String>) -> Option<String> {
    if let Some(error) = outcome.not_started.as_ref().or(outcome.error.as_ref()) {
        return Some(error.clone());
    }
    match (outcome.exit_code, outcome.signal) {
        (Some(0), _) => None,
        (Some(code), _) => Some(exit_code_message(code, full_folder)),
        (None, Some(signal)) => Some(format!("ended by signal {}", signal_name(signal))),
        (None, None) => Some("ended with an unknown status".into()),
    }
}

/// The error message for an exit code other than 0, with the likely cause if one is known.
fn exit_code_message(code: i32, full_folder: Option<String>) -> String {
    if let Some(folder) = full_folder {
        return format!("exit code {code}, and no space is left on the file system of {folder}");
    }
    match code {
        126 => "exit code 126 (a command can't be executed)".into(),
        127 => "exit code 127 (a command, or the interpreter on a script's #! line, was not found)".into(),
        _ => format!("exit code {code}"),
    }
}

/// The error message for a timeout. It says which setting each exceeded limit comes from.
pub(super) fn timed_out(task: &LeasedTask, killed: bool) -> String {
    let source = timeout_source(task.default_timeout);
    let mut text = format!("timed out after {} s ({source})", task.timeout_seconds);
    if killed {
        let grace = task.kill_grace_seconds;
        text.push_str(&format!(
            "; killed, as it did not end within {grace} s of SIGTERM (setting kill_grace_ms)"
        ));
    }
    text
}

/// Encodes the output as JSON of at most [`MAX_RESULT_BYTES`]. Escaping can make text six times longer, so the limit
/// for stdout and stderr is halved until the JSON fits.
fn bounded_json(mut output: CommandOutput) -> Box<RawValue> {
    loop {
        let limit_bytes = output.stdout.len().max(output.stderr.len()) / 2;
        match to_raw_value(&output) {
            Ok(json) if json.get().len() <= MAX_RESULT_BYTES || limit_bytes == 0 => return json,
            Ok(_) => {}
            Err(error) => {
                program::passing!(error, %error, "can't encode the output");
                return RawValue::NULL.to_owned();
            }
        }

        for stream in [&mut output.stdout, &mut output.stderr] {
            let kept = output::shorten(stream, limit_bytes);
            *stream = kept.text;
            output.dropped_bytes += kept.dropped_bytes;
        }
    }
}

/// `9 (SIGKILL)` for the common signals.
pub fn signal_name(signal: i32) -> String {
    let name = match signal {
        libc::SIGHUP => "SIGHUP",
        libc::SIGINT => "SIGINT",
        libc::SIGQUIT => "SIGQUIT",
        libc::SIGILL => "SIGILL",
        libc::SIGTRAP => "SIGTRAP",
        libc::SIGABRT => "SIGABRT",
        libc::SIGBUS => "SIGBUS",
        libc::SIGFPE => "SIGFPE",
        libc::SIGKILL => "SIGKILL",
        libc::SIGSEGV => "SIGSEGV",
        libc::SIGPIPE => "SIGPIPE",
        libc::SIGALRM => "SIGALRM",
        libc::SIGTERM => "SIGTERM",
        libc::SIGXCPU => "SIGXCPU",
        libc::SIGXFSZ => "SIGXFSZ",
        _ => return signal.to_string(),
    };
    format!("{signal} ({name})")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leased(config: &str) -> LeasedTask {
        LeasedTask {
            task_id: "t-1".into(),
            kind: "command".into(),
            config: RawValue::from_string(config.into()).unwrap(),
            priority: 5,
            attempt: 2,
            token: 1,
            timeout_seconds: 1.5,
            default_timeout: false,
            kill_grace_seconds: 2.0,
            lease_expires_at: Timestamp::UNIX_EPOCH,
            traceparent: None,
        }
    }

    #[test]
    fn a_string_goes_to_the_shell_and_a_list_is_run_as_it_is() {
        let shell = command_spec(&leased(r#"{"command":"echo $HOME"}"#), None).unwrap();
        assert_eq!(shell.argv, ["/bin/sh", "-c", "echo $HOME"]);
        assert_eq!(shell.timeout, Duration::from_millis(1500));
        assert_eq!((&*shell.env["HOLDFAST_TASK_ID"], &*shell.env["HOLDFAST_ATTEMPT"]), ("t-1", "2"));
        assert!(!shell.env.contains_key("TRACEPARENT"), "it is not traced");
        let header = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let trace = Context::sampled(header);
        let argv = command_spec(&leased(r#"{"command":["echo","$HOME"],"env":{"A":"b"}}"#), trace).unwrap();
        assert_eq!(argv.argv, ["echo", "$HOME"]);
        assert_eq!((argv.env["A"].as_str(), argv.env["TRACEPARENT"].as_str()), ("b", header));
    }

    #[test]
    fn a_malformed_config_names_what_is_wrong() {
        for (config, named) in [
            (r#"{}"#, "command"),
            (r#"{"command":[]}"#, "command is empty"),
            (r#"{"command":"x","cvd":"/"}"#, "cvd"),
            (r#"{"command":"x","env":{"A=B":"c"}}"#, "A=B"),
        ] {
            let error = command_spec(&leased(config), None).unwrap_err();
            assert!(error.contains(named), "{config}: {error}");
        }
    }

    #[test]
    fn only_exit_code_zero_is_success() {
        let judged = |ran: ProcessOutcome| {
            let done = command_report(ran, None, &leased("{}"));
            (done.status, done.error)
        };
        assert_eq!(
            judged(ProcessOutcome { exit_code: Some(0), ..ProcessOutcome::default() }),
            (ReportedStatus::Completed, None)
        );
        for (ran, error) in [
            (ProcessOutcome { exit_code: Some(3), ..ProcessOutcome::default() }, "exit code 3"),
            (ProcessOutcome { signal: Some(9), ..ProcessOutcome::default() }, "ended by signal 9 (SIGKILL)"),
            (
                ProcessOutcome { timed_out: true, signal: Some(15), ..ProcessOutcome::default() },
                "timed out after 1.5 s (timeout_seconds of the task)",
            ),
            (
                ProcessOutcome {
                    timed_out: true,
                    killed: true,
                    signal: Some(9),
                    ..ProcessOutcome::default()
                },
                "timed out after 1.5 s (timeout_seconds of the task); killed, as it did not end within 2 s of SIGTERM (setting kill_grace_ms)",
            ),
            (
                ProcessOutcome { exit_code: Some(0), error: Some("odd".into()), ..ProcessOutcome::default() },
                "odd",
            ),
        ] {
            assert_eq!(judged(ran), (ReportedStatus::Failed, Some(error.to_owned())));
        }
    }

    #[test]
    fn what_the_worker_lacks_is_told_from_a_failure() {
        let exit = |code| ProcessOutcome { exit_code: Some(code), ..ProcessOutcome::default() };
        let not_started =
            ProcessOutcome { not_started: Some("no program".into()), ..ProcessOutcome::default() };
        for (ran, full, error) in [
            (not_started, None, "no program"),
            (exit(126), None, "exit code 126 (a command can't be executed)"),
            (
                exit(127),
                None,
                "exit code 127 (a command, or the interpreter on a script's #! line, was not found)",
            ),
            (exit(1), Some("/tmp"), "exit code 1, and no space is left on the file system of /tmp"),
        ] {
            let done = command_report(ran, full.map(str::to_owned), &leased("{}"));
            assert_eq!((done.status, done.error.as_deref()), (ReportedStatus::NotRun, Some(error)));
        }
    }

    #[test]
    fn output_that_swells_in_json_still_fits_a_request() {
        let swelling = "\u{1}".repeat(1024 * 1024);
        let output = CommandOutput { stdout: swelling.clone(), stderr: swelling, ..CommandOutput::default() };
        let json = bounded_json(output);
        assert!(json.get().len() <= MAX_RESULT_BYTES, "{} bytes", json.get().len());
        let read: CommandOutput = serde_json::from_str(json.get()).unwrap();
        assert!(read.dropped_bytes > 0 && read.stdout.contains("bytes left out"));
    }
}
