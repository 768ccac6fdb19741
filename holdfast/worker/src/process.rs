//! One task's process, from spawn to the last byte of its output.
//!
//! The *child* is the task's first process. It leads its own process group, and its parent is a *reaper*, a small
//! process that adopts the task's orphans. The *guard* is a shell that kills the group if the worker is killed.
//!
//! A descendant that has left the group is *detached*. What happens to the descendants depends
//! on how the child ends:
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
use super::reaper::{Reaper, Verdict};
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
/// How long a child may take to end after SIGKILL; only one stuck in the kernel takes longer.
const KILL_LIMIT: Duration = Duration::from_secs(10);
/// The pause between two searches for the processes that are left of a stopped task. It doubles up to the longest.
const FIRST_SEARCH_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_SEARCH_PAUSE: Duration = Duration::from_millis(250);
/// The exit code of a child whose program could not be started, which the standard library chooses.
const FAILED_START_CODE: i32 = 1;
/// The thread that waits for a child needs next to no stack.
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
    /// Whether stopping the process also stops its detached descendants. False for a collection, whose forks belong to
    /// other tasks.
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

/// Runs `spec` to its end. Dropping the future kills it and its descendants.
pub async fn run(spec: &Spec, guard: &Guard, stop: &Stop) -> ProcessOutcome {
    let started = Instant::now();
    let (mut process, [stdout, stderr], guarded_group) = match Process::spawn(spec, guard).await {
        Ok(spawned) => spawned,
        Err(error) => return outcome_of_failed_start(spec, error).await,
    };

    let mut ran = ProcessOutcome::default();
    let begun = process.begun.clone();
    // Wait until the child exits by itself (`None`), or has to be stopped with a signal.
    let first_signal = tokio::select! {
        biased;
        () = process.exited() => None,
        () = stop.kill.cancelled() => { ran.stopped = true; Some(Signal::KILL) }
        () = stop.cancel.cancelled() => { ran.stopped = true; Some(Signal::TERM) }
        () = stop.overdue.cancelled() => {
            ran.stopped = true;
            process.spares_detached = spec.keeps_leftovers;
            Some(Signal::TERM)
        }
        why_not_started = time_limit(spec, &begun) => {
            ran.timed_out = why_not_started.is_none();
            ran.not_started = why_not_started;
            Some(Signal::TERM)
        }
    };
    if let Some(signal) = first_signal {
        if signal == Signal::TERM {
            ran.killed = process.ask_to_end(spec, stop).await;
        }
        process.kill().await;
    }
    ran.duration = started.elapsed();

    // Read the rest of the output. Unless the group may live on, kill it, which closes its ends of the pipes.
    let pipes_closed = async { tokio::join!(stdout.ended(), stderr.ended()) };
    if tokio::time::timeout(PIPE_GRACE, pipes_closed).await.is_err() {
        tracing::debug!(group = ?process.group, "a process left behind holds the output open");
    }
    let keeps_leftovers = spec.keeps_leftovers && first_signal.is_none() && process.may_signal_group;
    if !keeps_leftovers {
        process.signal_group(Signal::KILL);
        let pipes_closed = async { tokio::join!(stdout.ended(), stderr.ended()) };
        // A detached process survives the kill and may keep the pipes open, so wait only briefly.
        let _ = tokio::time::timeout(Duration::from_millis(200), pipes_closed).await;
    }

    let out = stdout.kept.lock().captured();
    let err = stderr.kept.lock().captured();
    ran.dropped_bytes = out.dropped_bytes + err.dropped_bytes;
    ran.stdout = out.text;
    ran.stderr = err.text;
    drop(guarded_group);

    // If detached descendants were spared, return without reaping the child. The zombie and its reaper are needed to
    // find those descendants later.
    if process.spares_detached && process.has_exited && !process.descendants.is_empty() {
        ran.leftovers = Some(Leftovers::detached(process, [stdout.reader, stderr.reader]));
        return ran;
    }

    // The verdict tells the reaper what to do with the descendants that still run.
    let verdict = if first_signal.is_some() { Verdict::Kill } else { Verdict::Keep };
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

    if keeps_leftovers {
        ran.leftovers = Leftovers::adopt(process.group, [stdout.reader, stderr.reader]);
    }
    ran
}

/// Returns when the time limit is over, with an explanation if the program had not even started by then.
async fn time_limit(spec: &Spec, begun: &CancellationToken) -> Option<String> {
    let program = spec.argv.first().map_or("", String::as_str);
    let awaited = match &spec.cwd {
        Some(cwd) => format!("the folder {cwd} or the program {program:?}"),
        None => format!("the program {program:?}"),
    };

    let blocked = begun.run_until_cancelled(blocked_start::overdue(&awaited, spec.timeout));
    let (why_not_started, ()) = tokio::join!(blocked, running_time(spec.timeout));
    why_not_started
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
    io::Read::read_to_end(&mut io::Read::take(std::fs::File::open(script).ok()?, 256), &mut start).ok()?;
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

/// Has the child print into these pipes, which must stay open until it has sent its id.
///
/// With `Command::stdout`, the worker would keep the pipes' write ends open until the start has succeeded or the reaper
/// has ended.
#[allow(unsafe_code)] // Nothing else runs code in a child before its program.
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
#[allow(unsafe_code)] // Nothing else runs code in a child before its program.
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
#[allow(unsafe_code)] // Nothing else runs code in a child before its program.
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
    /// Why its program could not be started. That is known only after [`Process::reap`].
    start_error: oneshot::Receiver<io::Error>,
    has_exited: bool,
    /// True until the child is reaped or its reaper is killed. After that, an unrelated process may reuse the group's
    /// id.
    may_signal_group: bool,
    /// Dropping this lets the waiting thread reap the reaper, which frees its number too.
    _holds_reaper: oneshot::Sender<()>,
}

impl Process {
    /// Forks the reaper and the child on a thread that then waits for the reaper. The child's program starts once the
    /// guard knows its group.
    async fn spawn<'a>(
        spec: &Spec,
        guard: &'a Guard,
    ) -> io::Result<(Process, [Capture; 2], GuardedGroup<'a>)> {
        let (stdout, stdout_writer) = io::pipe()?;
        let (stderr, stderr_writer) = io::pipe()?;
        let output = [Capture::start(stdout, spec)?, Capture::start(stderr, spec)?];

        // The child takes these steps in this order.
        let mut command = build_command(spec)?;
        let mut reaper = Reaper::insert(&mut command, spec.owns_descendants)?;
        let mut paused_child = tokio::net::UnixStream::from_std(pause_before_program(&mut command)?)?;
        redirect(&mut command, &stdout_writer, &stderr_writer);
        enter_folder(&mut command, spec)?;

        let begun = CancellationToken::new();
        let (failed, start_error) = oneshot::channel();
        let (holds_reaper, released) = oneshot::channel::<()>();
        let has_begun = begun.clone();
        std::thread::Builder::new().name("task".into()).stack_size(WAITER_STACK_BYTES).spawn(move || {
            let spawned = command.spawn();
            // Closes the other ends of our connections, so that a child that has ended is noticed.
            drop(command);
            match spawned {
                Ok(mut reaper) => {
                    has_begun.cancel();
                    drop(failed);
                    let _ = released.blocking_recv();
                    let _ = reaper.wait();
                }
                Err(error) => drop(failed.send(error)),
            }
        })?;

        let mut id = [0; 4];
        let ids = tokio::try_join!(paused_child.read_exact(&mut id), reaper.id());
        let (Ok((_, reaper_id)), Some(group)) = (ids, Pid::from_raw(i32::from_ne_bytes(id))) else {
            drop((paused_child, reaper));
            return Err(start_error.await.unwrap_or_else(|_| io::Error::other("it ended before it began")));
        };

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

        // The write fails if the child has ended meanwhile. Its exit status then says why.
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
