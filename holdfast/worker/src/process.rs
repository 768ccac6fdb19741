//! One task's process, from spawn to the last byte of its output.
//!
//! The *child* is the task's first process. It leads its own process group, and its parent is a *reaper*, a small
//! process that adopts the task's orphans. The *guard* is a shell that kills the group if the worker is killed.
//!
//! The child is forked first, and its program *begins* only later, with `exec`.
//!
//! A descendant that has left the group is *detached*. What happens to the descendants depends on how the child ends:
//!
//! - If the child is stopped (by the time limit, a cancellation or the worker's end), all descendants are stopped too.
//!   Only [`Stop::overdue`] can spare the detached descendants.
//! - If the child exits by itself, detached descendants keep running. The rest of the group is killed, unless
//!   [`Spec::keeps_leftovers`] is set.
//!
//! A descendant that keeps an output pipe open delays the result by about [`PIPE_GRACE`] at most.
//!
//! Invariant: nothing of a task runs before the guard knows its group. The child sends its id and waits for
//! one byte before its program begins. If the worker is killed before it has sent that byte, the connection
//! closes, and the child ends without having begun (`pause_before_program`).
//!
//! Invariant: there is no shell between the worker and the program. Shells drop variables whose names they
//! can't use, and set some of their own.
//!
//! Invariant: the group is signalled only until its leader is reaped. A zombie keeps its pid, so the signal can't reach
//! an unrelated group that has reused the id.
//!
//! Invariant: the child touches the task's folder and program only after the worker knows its id. Both may be on a
//! file system that hangs, and then the child has to be killed.

use super::descendants::{Descendants, Roots};
use super::guard::{Guard, GuardedGroup};
use super::leftovers::Leftovers;
use super::output::HeadTail;
use super::reaper::{Image, Reaper, Verdict};
use super::{blocked_start, secrets};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use std::collections::BTreeMap;
use std::ffi::CString;
use std::io::{self, PipeWriter, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use trees::namespace::Namespace;

/// How long the output pipes may stay open after the child has ended.
pub const PIPE_GRACE: Duration = Duration::from_secs(1);
/// How long the output pipes may stay open after the group was killed. It is short, because a detached process survives
/// that kill and may never close them.
const PIPE_GRACE_AFTER_KILL: Duration = Duration::from_millis(200);
/// How long a child may take to end after SIGKILL; only one stuck in the kernel takes longer.
const KILL_LIMIT: Duration = Duration::from_secs(10);
/// The pause between two searches for the processes that are left of a stopped task. It doubles up to the longest.
const FIRST_SEARCH_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_SEARCH_PAUSE: Duration = Duration::from_millis(250);
/// The exit code of a child whose program could not be started, which the standard library chooses.
const FAILED_START_CODE: i32 = 1;
/// The thread of a [`Waiter`] needs next to no stack.
const WAITER_STACK_BYTES: usize = 128 * 1024;

/// Describes a process to run, and its limits.
#[derive(Debug, Clone)]
pub struct Spec {
    /// Program and arguments; not empty.
    pub argv: Vec<String>,
    /// Working directory; the worker's own by default.
    pub cwd: Option<String>,
    /// The namespace in which it runs, and in which `cwd` and the program are looked up.
    pub namespace: Option<Arc<Namespace>>,
    /// Variables added to the worker's environment, which is passed on without the worker's secrets.
    pub env: BTreeMap<String, String>,
    /// Bytes of each output stream that are kept.
    pub output_limit_bytes: usize,
    /// Counts the bytes that it prints.
    pub printed_bytes: Arc<AtomicU64>,
    /// How long it may run.
    pub timeout: Duration,
    /// How long it may take to end after SIGTERM, before SIGKILL.
    pub kill_grace: Duration,
    /// A file that may contain the pid of a group member which cleans up and exits on SIGURG. When the task is stopped,
    /// that process gets SIGURG first. The others get SIGTERM only after up to 90% of the grace period, so that the
    /// cleanup can still use the servers that the tests started.
    pub pid_file: Option<std::path::PathBuf>,
    /// Whether some processes live on as [`ProcessOutcome::leftovers`]. If the child exits by itself, they are the rest
    /// of its group. After [`Stop::overdue`], they are its detached descendants.
    pub keeps_leftovers: bool,
    /// Whether stopping the process also stops its detached descendants. False for a *collection*, which is a runner
    /// that loads a test suite once and then forks for each batch. Those forks belong to their batches' tasks.
    pub owns_descendants: bool,
}

/// The ways to stop a process from outside.
#[derive(Debug, Clone, Default)]
pub struct Stop {
    /// SIGTERM, and SIGKILL after [`Spec::kill_grace`].
    pub cancel: CancellationToken,
    /// Like `cancel`, except that with [`Spec::keeps_leftovers`] only the process group is signalled. Other batches may
    /// need a server that the process has detached.
    pub overdue: CancellationToken,
    /// SIGKILL at once.
    pub kill: CancellationToken,
}

/// How a process ended, and what it printed.
#[derive(Debug, Default)]
pub struct ProcessOutcome {
    /// The exit code, if it ended by itself.
    pub exit_code: Option<i32>,
    /// The signal that ended it, if one did.
    pub signal: Option<i32>,
    /// True when the time limit ended it.
    pub timed_out: bool,
    /// True when it was still there after [`Spec::kill_grace`] and got SIGKILL.
    pub killed: bool,
    /// True when [`Stop`] ended it.
    pub stopped: bool,
    pub stdout: String,
    pub stderr: String,
    /// Bytes of both that were dropped.
    pub dropped_bytes: u64,
    /// From spawn to end.
    pub duration: Duration,
    /// Processor time of the child and what it waited for, user and system. (The peak memory that
    /// `wait4` gives as well is left out: a spawned child inherits its parent's peak, so it would
    /// say more of the worker than of the task.)
    pub cpu: Option<Duration>,
    /// Why it could not be started.
    pub not_started: Option<String>,
    /// Why its exit status could not be read.
    pub error: Option<String>,
    /// The processes that live on because of [`Spec::keeps_leftovers`].
    pub leftovers: Option<Leftovers>,
}

/// What ends a child: its own exit, or a reason for the worker to stop it.
enum Ending {
    /// The child has exited by itself.
    Exited,
    /// [`Stop::kill`] was triggered.
    Killed,
    /// [`Stop::cancel`] was triggered.
    Cancelled,
    /// [`Stop::overdue`] was triggered.
    Overdue,
    /// The time limit has passed while the program ran.
    TimedOut,
    /// The time limit has passed before the program began. The message says what the start was waiting for.
    StartBlocked(String),
}

/// Runs `spec` to its end. Dropping the future kills it and its descendants.
pub async fn run(spec: &Spec, guard: &Guard, stop: &Stop) -> ProcessOutcome {
    let started = Instant::now();
    let (mut process, [stdout, stderr], guarded_group) = match Process::spawn(spec, guard).await {
        Ok(spawned) => spawned,
        Err(error) => return outcome_of_failed_start(spec, error).await,
    };

    let begun = process.begun.clone();
    let ending = tokio::select! {
        biased;
        () = process.exited() => Ending::Exited,
        () = stop.kill.cancelled() => Ending::Killed,
        () = stop.cancel.cancelled() => Ending::Cancelled,
        () = stop.overdue.cancelled() => Ending::Overdue,
        ending = wait_for_time_limit(spec, &begun) => ending,
    };
    let exited_by_itself = matches!(ending, Ending::Exited);
    let mut ran = ProcessOutcome {
        stopped: matches!(ending, Ending::Killed | Ending::Cancelled | Ending::Overdue),
        timed_out: matches!(ending, Ending::TimedOut),
        ..ProcessOutcome::default()
    };
    if let Ending::StartBlocked(why) = &ending {
        ran.not_started = Some(why.clone());
    }

    // Stop the child if it still runs. It gets a grace period, unless it must be killed at once.
    process.spares_detached = matches!(ending, Ending::Overdue) && spec.keeps_leftovers;
    match ending {
        Ending::Exited => {}
        Ending::Killed => process.kill().await,
        Ending::Cancelled | Ending::Overdue | Ending::TimedOut | Ending::StartBlocked(_) => {
            let has_outlasted_grace = process.ask_to_end(spec, stop).await;
            process.kill().await;
            ran.killed = has_outlasted_grace;
        }
    }
    ran.duration = started.elapsed();

    // Read the rest of the output. Unless the group lives on, kill it, which closes its ends of the pipes.
    if !pipes_close_within(PIPE_GRACE, &stdout, &stderr).await {
        tracing::debug!(group = ?process.group, "a process left behind holds the output open");
    }
    let group_lives_on = spec.keeps_leftovers && exited_by_itself && process.may_signal_group;
    if !group_lives_on {
        process.signal_group(Signal::KILL);
        pipes_close_within(PIPE_GRACE_AFTER_KILL, &stdout, &stderr).await;
    }
    record_output(&mut ran, &stdout, &stderr);
    runners::Mask::of(&spec.env).apply([&mut ran.stdout, &mut ran.stderr]);
    drop(guarded_group);

    // If detached descendants were spared, return without reaping the child. The zombie and its reaper are needed to
    // find those descendants later.
    if process.spares_detached && process.has_exited && !process.descendants.is_empty() {
        ran.leftovers = Some(Leftovers::detached(process, [stdout.reader, stderr.reader]));
        return ran;
    }

    // The verdict tells the reaper what to do with the descendants that still run.
    let verdict = if exited_by_itself { Verdict::Keep } else { Verdict::Kill };
    match process.reap(verdict).await {
        Ok((status, cpu)) => {
            ran.exit_code = if ran.timed_out { None } else { status.code() };
            ran.signal = status.signal();
            ran.cpu = Some(cpu);
        }
        Err(error) => ran.error = Some(format!("can't read the process's exit status: {error}")),
    }

    // This exit code may come from the program or from a failed start. Only a failed start sends a start error.
    if ran.exit_code == Some(FAILED_START_CODE)
        && !ran.stopped
        && let Ok(Ok(error)) = tokio::time::timeout(KILL_LIMIT, &mut process.start_error).await
    {
        return outcome_of_failed_start(spec, error).await;
    }

    if group_lives_on {
        ran.leftovers = Leftovers::adopt(process.group, [stdout.reader, stderr.reader]);
    }
    ran
}

/// Waits until both output pipes have closed. Returns false if that takes longer than `limit`.
async fn pipes_close_within(limit: Duration, stdout: &Capture, stderr: &Capture) -> bool {
    let pipes_closed = async { tokio::join!(stdout.ended(), stderr.ended()) };
    tokio::time::timeout(limit, pipes_closed).await.is_ok()
}

/// Stores in `ran` what the process has printed so far.
fn record_output(ran: &mut ProcessOutcome, stdout: &Capture, stderr: &Capture) {
    let out = stdout.kept.lock().captured();
    let err = stderr.kept.lock().captured();
    ran.dropped_bytes = out.dropped_bytes + err.dropped_bytes;
    ran.stdout = out.text;
    ran.stderr = err.text;
}

/// Waits until the time limit has passed. Returns [`Ending::TimedOut`], or [`Ending::StartBlocked`] if the program has
/// not even begun.
async fn wait_for_time_limit(spec: &Spec, begun: &CancellationToken) -> Ending {
    let program = spec.argv.first().map_or("", String::as_str);
    let awaited = match &spec.cwd {
        Some(cwd) => format!("the folder {cwd} or the program {program:?}"),
        None => format!("the program {program:?}"),
    };

    // `blocked` gives `None` as soon as the program begins, and a message if the time for a start runs out first.
    let blocked = begun.run_until_cancelled(blocked_start::overdue(&awaited, spec.timeout));
    let (why_not_started, ()) = tokio::join!(blocked, running_time(spec.timeout));
    match why_not_started {
        Some(why) => Ending::StartBlocked(why),
        None => Ending::TimedOut,
    }
}

/// Builds the outcome of a process that could not be started.
async fn outcome_of_failed_start(spec: &Spec, error: io::Error) -> ProcessOutcome {
    // The explanation reads the task's files, which must not hold up the worker's heartbeats.
    let spec = spec.clone();
    let why = tokio::task::spawn_blocking(move || cannot_start(&spec, &error)).await;
    ProcessOutcome { not_started: Some(why.unwrap_or_else(|error| error.to_string())), ..Default::default() }
}

/// Sleeps for `limit`, not counting time during which the worker is paused. When a container or virtual machine is
/// paused, the tests are paused too, and that time must not count toward their limit.
///
/// It sleeps in steps of a second, and counts the steps. A pause of any length falls into one step, and so uses up at
/// most a second of the limit.
pub(super) async fn running_time(limit: Duration) {
    let mut left = limit;
    while !left.is_zero() {
        let step = left.min(Duration::from_secs(1));
        tokio::time::sleep(step).await;
        left -= step;
    }
}

/// Explains why a process could not start. The system's "No such file" does not say whether the program or the
/// directory is missing.
fn cannot_start(spec: &Spec, error: &io::Error) -> String {
    // Check the folder only if the task has no namespace, because the worker does not see a namespace's files.
    let own_cwd = if spec.namespace.is_none() { spec.cwd.as_deref() } else { None };
    let missing = own_cwd.map(Path::new).filter(|cwd| !cwd.join(".").is_dir());
    if let Some(why) = missing.and_then(why_folder_is_unusable) {
        return why;
    }

    let program = spec.argv.first().map_or("", String::as_str);
    let cause = match error.kind() {
        io::ErrorKind::NotFound => {
            missing_interpreter(&Path::new(spec.cwd.as_deref().unwrap_or(".")).join(program))
        }
        io::ErrorKind::ArgumentListTooLong => Some(explain_too_long(spec)),
        _ => None,
    };
    format!("{program:?} can't be started: {}", cause.unwrap_or_else(|| error.to_string()))
}

/// Explains "No such file" for a script that exists: the missing file is the interpreter on its `#!` line.
fn missing_interpreter(script: &Path) -> Option<String> {
    let mut start = Vec::new();
    std::fs::File::open(script).ok()?.take(256).read_to_end(&mut start).ok()?;
    let start = String::from_utf8_lossy(&start);
    let line = start.strip_prefix("#!")?.split('\n').next()?;
    if line.ends_with('\r') {
        Some("the script has Windows line endings; convert it with dos2unix".to_owned())
    } else {
        Some(format!("its interpreter {:?} does not exist on this worker", line.trim()))
    }
}

/// Explains "Argument list too long", and names the variable if a single one exceeds the limit.
fn explain_too_long(spec: &Spec) -> String {
    const MAX_BYTES: usize = 128 * 1024;
    let what = match spec.env.iter().find(|(name, value)| name.len() + value.len() + 2 > MAX_BYTES) {
        Some((name, _)) => format!("the variable {name:?} is"),
        None => "its arguments are".to_owned(),
    };
    format!("{what} too long (Linux allows 128 KiB for each, and `getconf ARG_MAX` in all); use a file")
}

/// Returns why `folder` can't be a working directory on this worker, or `None` if it can.
pub(super) fn why_folder_is_unusable(folder: &Path) -> Option<String> {
    let at = folder.display();
    // Looking up `.` inside the folder also checks the permission to enter it.
    let Err(error) = std::fs::metadata(folder.join(".")) else {
        let is_stale = trees::is_in_a_copy(folder);
        return is_stale
            .then(|| format!("{at} on this worker only holds the files that another run has sent"));
    };

    // These messages give no advice on purpose. The inaccessible folder is often somebody's home, and it would be
    // unsafe to open it up, or to run the worker as its owner.
    Some(match error.kind() {
        io::ErrorKind::NotFound => format!("the folder {at} does not exist on this worker"),
        io::ErrorKind::NotADirectory => format!("{at} is not a folder on this worker"),
        _ => format!("the worker's user can't open the folder {at}: {error}"),
    })
}

/// The program with its arguments and environment.
fn build_command(spec: &Spec) -> io::Result<Command> {
    let (program, arguments) =
        spec.argv.split_first().ok_or_else(|| io::Error::other("the command is empty"))?;
    let mut command = Command::new(program);
    secrets::withhold(&mut command).args(arguments);
    withhold_service_identity(&mut command);
    if let Some(cwd) = &spec.cwd {
        // The inherited `PWD` is the worker's directory, not the task's. Programs rely on `PWD`, so set it to `cwd`, or
        // remove it if `cwd` is relative.
        if Path::new(cwd).is_absolute() {
            command.env("PWD", cwd)
        } else {
            command.env_remove("PWD")
        };
    }
    command.envs(&spec.env).stdin(Stdio::null());
    Ok(command)
}

/// Keeps the worker's name in OpenTelemetry from a task, whose own spans and metrics would pass for the worker's. The
/// attributes that describe the host stay.
fn withhold_service_identity(command: &mut Command) {
    const ATTRIBUTES: &str = "OTEL_RESOURCE_ATTRIBUTES";
    command.env_remove("OTEL_SERVICE_NAME");

    if let Ok(attributes) = std::env::var(ATTRIBUTES) {
        let pairs = program::input::unquoted(&attributes).split(',');
        let of_host = Vec::from_iter(pairs.filter(|pair| !pair.trim_start().starts_with("service.")));
        command.env(ATTRIBUTES, of_host.join(","));
    }
}

/// Makes the child print into these pipes. The caller must keep them open until the child has sent its id.
///
/// `Command::stdout` would not do, because the command then owns the write ends while `Command::spawn` blocks. After a
/// failed start, that call blocks until the reaper has ended. The worker would wait in vain for the pipes to close.
#[allow(unsafe_code)] // There is no safe way to run code between fork and exec.
fn redirect(command: &mut Command, stdout: &PipeWriter, stderr: &PipeWriter) {
    let pairs = [(stdout.as_raw_fd(), libc::STDOUT_FILENO), (stderr.as_raw_fd(), libc::STDERR_FILENO)];
    let redirect = move || {
        for (pipe, stream) in pairs {
            // SAFETY: it takes no pointer, and replaces only a standard stream of the child.
            if unsafe { libc::dup2(pipe, stream) } < 0 {
                return Err(io::Error::last_os_error());
            }
        }
        Ok(())
    };
    // SAFETY: between fork and exec this makes system calls only: it allocates nothing and takes no lock.
    unsafe { command.pre_exec(redirect) };
}

/// Has the child enter the task's folder. `Command::current_dir` would do that before every other step.
#[allow(unsafe_code)] // There is no safe way to run code between fork and exec.
fn enter_folder(command: &mut Command, spec: &Spec) -> io::Result<()> {
    let Some(cwd) = &spec.cwd else { return Ok(()) };
    if let Some(namespace) = &spec.namespace {
        return namespace.enter_with(command, Path::new(cwd));
    }

    let cwd = CString::new(cwd.as_str())?;
    // SAFETY: between fork and exec this makes one system call: it allocates nothing and takes no lock.
    unsafe { command.pre_exec(move || Ok(rustix::process::chdir(cwd.as_c_str())?)) };
    Ok(())
}

/// Makes the child send its process id on the returned socket, and then wait for one byte before its program begins.
#[allow(unsafe_code)] // There is no safe way to run code between fork and exec.
fn pause_before_program(command: &mut Command) -> io::Result<UnixStream> {
    let (ours, childs) = UnixStream::pair()?;
    let inherited = ours.as_raw_fd();
    let wait = move || {
        // SAFETY: nothing else in the child uses its copy of our end, which would keep the connection open.
        unsafe { libc::close(inherited) };
        (&childs).write_all(&std::process::id().to_ne_bytes())?;
        (&childs).read_exact(&mut [0])
    };
    // SAFETY: between fork and exec this makes system calls only: it allocates nothing and takes no lock.
    unsafe { command.pre_exec(wait) };
    ours.set_nonblocking(true)?;
    Ok(ours)
}

/// The channels to the *waiter*: the thread that calls `Command::spawn`, and later reaps the reaper.
///
/// That call needs its own thread, because it blocks until the program has begun. If the start fails, the call first
/// waits for the process that it has forked, which is the reaper. So it returns the error only once the reaper has ended.
struct Waiter {
    /// Cancelled once the program has begun.
    begun: CancellationToken,
    /// Receives the error of a failed start. It closes if the program has begun.
    start_error: oneshot::Receiver<io::Error>,
    /// After a successful start, the thread reaps the reaper only when this is dropped. Until then no other process can
    /// get the reaper's pid, by which the worker finds the task's descendants.
    holds_reaper: oneshot::Sender<()>,
}

impl Waiter {
    /// Starts the thread, which spawns `command`.
    fn start(mut command: Command) -> io::Result<Waiter> {
        let begun = CancellationToken::new();
        let (start_error_sender, start_error) = oneshot::channel();
        let (holds_reaper, reaper_released) = oneshot::channel::<()>();

        let begun_in_thread = begun.clone();
        let spawn_and_wait = move || {
            let spawned = command.spawn();
            // The command owns the child's and the reaper's ends of their connections to the worker. Close these copies,
            // so that the worker notices when either process has ended.
            drop(command);
            match spawned {
                Ok(mut reaper_process) => {
                    begun_in_thread.cancel();
                    drop(start_error_sender);
                    let _ = reaper_released.blocking_recv();
                    let _ = reaper_process.wait();
                }
                Err(error) => drop(start_error_sender.send(error)),
            }
        };
        std::thread::Builder::new()
            .name("task".into())
            .stack_size(WAITER_STACK_BYTES)
            .spawn(spawn_and_wait)?;
        Ok(Waiter { begun, start_error, holds_reaper })
    }
}

/// Reads the pids that the child and the reaper send, and returns them in that order. Returns `None` if either process
/// has ended before it could send its pid.
async fn read_pids(paused_child: &mut tokio::net::UnixStream, reaper: &mut Reaper) -> Option<(Pid, i32)> {
    let mut child_bytes = [0; 4];
    let answers = tokio::try_join!(paused_child.read_exact(&mut child_bytes), reaper.id());
    let (_, reaper_id) = answers.ok()?;
    let child_id = Pid::from_raw(i32::from_ne_bytes(child_bytes))?;
    Some((child_id, reaper_id))
}

/// A child that was forked. Its program may not have begun yet.
#[derive(Debug)]
pub(super) struct Process {
    group: Pid,
    reaper: Reaper,
    descendants: Descendants,
    /// Whether its descendants outside its group are neither signalled nor waited for.
    spares_detached: bool,
    /// Cancelled once its program has begun.
    begun: CancellationToken,
    /// Why its program could not be started. The error arrives only after [`Process::reap`] (see [`Waiter`]).
    start_error: oneshot::Receiver<io::Error>,
    has_exited: bool,
    /// True until the child is reaped or its reaper is killed. After that, an unrelated process may reuse the group's
    /// id.
    may_signal_group: bool,
    /// Keeps the reaper's pid from being reused (see [`Waiter::holds_reaper`]).
    _holds_reaper: oneshot::Sender<()>,
}

impl Process {
    /// Forks the reaper and the child. The child's program begins once the guard knows its group. Also returns the
    /// readers of stdout and stderr, and the group's entry with the guard.
    async fn spawn<'a>(
        spec: &Spec,
        guard: &'a Guard,
    ) -> io::Result<(Process, [Capture; 2], GuardedGroup<'a>)> {
        if let Ok(spawned) = Process::spawn_with(Image::preferred(), spec, guard).await {
            return Ok(spawned);
        }

        // The worker's program may no longer load, as when an upgrade has removed one of its libraries. Nothing of the
        // task has run yet, and an error with another cause comes again.
        Process::spawn_with(Image::Inherited, spec, guard).await
    }

    async fn spawn_with<'a>(
        reaper_image: Image,
        spec: &Spec,
        guard: &'a Guard,
    ) -> io::Result<(Process, [Capture; 2], GuardedGroup<'a>)> {
        let (stdout, stdout_writer) = io::pipe()?;
        let (stderr, stderr_writer) = io::pipe()?;
        let output = [Capture::start(stdout, spec)?, Capture::start(stderr, spec)?];

        // The child takes these steps in this order.
        let mut command = build_command(spec)?;
        let mut reaper = Reaper::insert(&mut command, spec.owns_descendants, reaper_image)?;
        let mut paused_child = tokio::net::UnixStream::from_std(pause_before_program(&mut command)?)?;
        redirect(&mut command, &stdout_writer, &stderr_writer);
        enter_folder(&mut command, spec)?;

        // The child leads its group, so its pid is the group's id.
        let Waiter { begun, start_error, holds_reaper } = Waiter::start(command)?;
        let Some((group, reaper_id)) = read_pids(&mut paused_child, &mut reaper).await else {
            // Closing the connections ends whichever process is left, and the waiter then reports the error.
            drop((paused_child, reaper));
            return Err(start_error.await.unwrap_or_else(|_| io::Error::other("it ended before it began")));
        };

        // While the child is paused, restore its limit of open files, and tell the guard about its group.
        if let Err(error) = program::descriptors::give_back(group) {
            program::passing!(warn, %error, "a task gets the worker's raised limit of open files");
        }
        let guarded_group = guard.watch(group);
        let roots = Roots { reaper: reaper_id, group: group.as_raw_nonzero().get() };
        let process = Process {
            group,
            reaper,
            descendants: Descendants::of(spec.owns_descendants.then_some(roots)),
            spares_detached: false,
            begun,
            start_error,
            has_exited: false,
            may_signal_group: true,
            _holds_reaper: holds_reaper,
        };

        // Let the program begin. The write fails if the child has ended meanwhile. Its exit status then says why.
        let _ = paused_child.write_all(b"!").await;
        Ok((process, output, guarded_group))
    }

    /// Waits until the child has ended; it stays a zombie.
    async fn exited(&mut self) {
        if self.has_exited {
            return;
        }

        if self.reaper.exited().await.is_err() {
            // The reaper was killed, so the child's exit can't be observed. Kill the group now, and never signal it
            // again, because its id may be reused.
            self.signal_group(Signal::KILL);
            self.may_signal_group = false;
            self.descendants = Descendants::of(None);
        }
        self.has_exited = true;
    }

    /// Sends SIGURG to the process that the file names, and again after half of `limit`, until the child has exited.
    async fn interrupt(&mut self, pid_file: &Path, limit: Duration, stop: &Stop) {
        let named = std::fs::read_to_string(pid_file).ok().and_then(|text| text.parse::<i32>().ok());
        let Some(pid) = named.and_then(|number| Pid::from_raw(number.max(0))) else { return };
        for _ in 0..2 {
            // Signal only a member of the task's group, because the pid in the file may be from another PID namespace.
            if rustix::process::getpgid(Some(pid)) != Ok(self.group) {
                return;
            }
            let _ = rustix::process::kill_process(pid, Signal::URG);
            tokio::select! {
                () = self.exited() => return,
                () = stop.kill.cancelled() => return,
                () = tokio::time::sleep(limit / 2) => {}
            }
        }
    }

    /// Sends SIGTERM to the child and its descendants, and waits for them within the grace period. Returns true if the
    /// child itself has outlasted that.
    async fn ask_to_end(&mut self, spec: &Spec, stop: &Stop) -> bool {
        let asked_at = Instant::now();
        self.descendants.search().await;
        if let Some(file) = &spec.pid_file {
            self.interrupt(file, spec.kill_grace.mul_f64(0.9), stop).await;
            self.descendants.search().await;
        }

        // Send SIGTERM only once, so that it does not hit the cleanup commands that the processes start in response.
        self.signal_all(Signal::TERM).await;
        tokio::select! {
            () = self.all_exited(None) => false,
            () = stop.kill.cancelled() => false,
            () = tokio::time::sleep(spec.kill_grace.saturating_sub(asked_at.elapsed())) => !self.has_exited,
        }
    }

    /// Kills whatever is left of the child and its descendants.
    async fn kill(&mut self) {
        self.descendants.search().await;
        self.signal_all(Signal::KILL).await;
        if tokio::time::timeout(KILL_LIMIT, self.all_exited(Some(Signal::KILL))).await.is_err() {
            program::passing!(error, group = ?self.group, "a process did not end after SIGKILL");
        }
    }

    /// Kills the descendants that were spared, and those that they have started since.
    pub(super) async fn kill_detached(mut self) {
        self.spares_detached = false;
        self.kill().await;
    }

    /// Waits until the child and its descendants have ended. Those that are still there get `signal` again and again.
    async fn all_exited(&mut self, signal: Option<Signal>) {
        self.exited().await;

        let mut pause = FIRST_SEARCH_PAUSE;
        while self.awaits_descendants() {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_SEARCH_PAUSE);
            self.descendants.search().await;
            if let Some(signal) = signal {
                self.signal_all(signal).await;
            }
        }
    }

    fn awaits_descendants(&self) -> bool {
        if self.spares_detached { self.descendants.any_in_group() } else { !self.descendants.is_empty() }
    }

    async fn signal_all(&self, signal: Signal) {
        self.signal_group(signal);
        if !self.spares_detached {
            self.descendants.signal_outside_group(signal).await;
        }
    }

    /// Signals the child's process group. It is not an error if the group has ended.
    fn signal_group(&self, signal: Signal) {
        if self.may_signal_group {
            let _ = kill_process_group(self.group, signal);
        }
    }

    /// Lets the reaper reap the child, and returns the child's exit status and processor time.
    async fn reap(&mut self, verdict: Verdict) -> io::Result<(ExitStatus, Duration)> {
        if !self.has_exited {
            return Err(io::Error::other("it did not end after SIGKILL"));
        }

        self.may_signal_group = false;
        let killed = |_| io::Error::other("its parent process, holdfast-reaper, was killed");
        self.reaper.finish(verdict).await.map_err(killed)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal_group(Signal::KILL);
    }
}

/// One stream being read.
struct Capture {
    kept: Arc<Mutex<HeadTail>>,
    ended: CancellationToken,
    reader: AbortOnDropHandle<()>,
}

impl Capture {
    fn start(stream: io::PipeReader, spec: &Spec) -> io::Result<Capture> {
        let mut stream = pipe::Receiver::from_owned_fd(stream.into())?;
        let kept = Arc::new(Mutex::new(HeadTail::new(spec.output_limit_bytes)));
        let printed_bytes = spec.printed_bytes.clone();
        let ended = CancellationToken::new();
        let reader = tokio::spawn({
            let kept = kept.clone();
            let ended = ended.clone().drop_guard();
            async move {
                let _ended = ended;
                let mut chunk = vec![0; 16 * 1024];
                while let Ok(n @ 1..) = stream.read(&mut chunk).await {
                    kept.lock().push(&chunk[..n]);
                    printed_bytes.fetch_add(n as u64, Ordering::Relaxed);
                }
            }
        });
        Ok(Capture { kept, ended, reader: AbortOnDropHandle::new(reader) })
    }

    async fn ended(&self) {
        self.ended.cancelled().await;
    }
}

#[cfg(test)]
#[path = "process_tests.rs"]
mod tests;
