//! One task's process, from spawn to the last byte of its output.
//!
//! The child leads its own process group. Whatever ends it (itself, the time limit, a cancellation, the
//! worker's end), the whole group is killed before the child is reaped, so nothing that a task started
//! outlives it, and a forgotten grandchild that holds the output pipe open can delay the result by
//! [`PIPE_GRACE`] at most. Only a child that ends by itself may leave `Leftovers`, if its [`Spec`] says so.
//!
//! Invariant: nothing of a task runs before the guard knows its group. The child says that it is there and
//! waits for a word before its program begins; a worker that is killed before it gave the word closes the
//! connection, and the child ends without having begun (`hold`).
//!
//! Invariant: there is no shell between the worker and the program. Shells drop variables whose names they
//! can't use, and set some of their own.
//!
//! Invariant: the group is only ever signalled while its leader is not yet reaped. A zombie keeps
//! its number, so the signal can't reach a stranger. That is why the wait is done in two steps,
//! `waitid` with `WNOWAIT` and later `wait4`, on a thread of the task's own.

use super::guard::{Guard, GuardedGroup};
use super::leftovers::Leftovers;
use super::output::HeadTail;
use super::secrets;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{ChildStderr, ChildStdout};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use trees::namespace::Namespace;

/// How long the output pipes may stay open after the child has ended.
pub const PIPE_GRACE: Duration = Duration::from_secs(1);
/// How long a child may take to end after SIGKILL; only one stuck in the kernel takes longer.
const KILL_LIMIT: Duration = Duration::from_secs(10);
/// The thread that waits for a child needs next to no stack.
const WAITER_STACK_BYTES: usize = 128 * 1024;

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
    /// A file that may name a process of its group which cleans up and exits on SIGURG. That one gets most of the grace
    /// period first, while its servers still run.
    pub pid_file: Option<std::path::PathBuf>,
    /// Whether the rest of its group lives on as [`ProcessOutcome::leftovers`].
    pub keeps_leftovers: bool,
}

/// How to stop it from outside.
#[derive(Debug, Clone, Default)]
pub struct Stop {
    /// SIGTERM, and SIGKILL after [`Spec::kill_grace`].
    pub cancel: CancellationToken,
    pub kill: CancellationToken,
}

/// What became of it.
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
    /// What is odd about its end.
    pub error: Option<String>,
    pub leftovers: Option<Leftovers>,
}

/// Runs `spec` to its end. Dropping the future kills the group.
pub async fn run(spec: &Spec, guard: &Guard, stop: &Stop) -> ProcessOutcome {
    let started = Instant::now();
    let (mut process, watched) = match Process::spawn(spec, guard).await {
        Ok(started) => started,
        Err(error) => {
            return ProcessOutcome {
                not_started: Some(cannot_start(spec, &error)),
                ..ProcessOutcome::default()
            };
        }
    };
    let stdout = Capture::start(process.stdout.take(), spec);
    let stderr = Capture::start(process.stderr.take(), spec);

    let mut ran = ProcessOutcome::default();
    let first_signal = tokio::select! {
        biased;
        () = process.exited() => None,
        () = stop.kill.cancelled() => { ran.stopped = true; Some(Signal::KILL) }
        () = stop.cancel.cancelled() => { ran.stopped = true; Some(Signal::TERM) }
        () = running_time(spec.timeout) => { ran.timed_out = true; Some(Signal::TERM) }
    };
    if let Some(signal) = first_signal {
        let asked_at = Instant::now();
        if let Some(file) = spec.pid_file.as_deref().filter(|_| signal == Signal::TERM) {
            process.interrupt(file, spec.kill_grace.mul_f64(0.9), stop).await;
        }
        ran.killed = process.end(signal, spec.kill_grace.saturating_sub(asked_at.elapsed()), stop).await;
    }
    ran.duration = started.elapsed();

    let both = async { tokio::join!(stdout.ended(), stderr.ended()) };
    if tokio::time::timeout(PIPE_GRACE, both).await.is_err() {
        tracing::debug!(group = ?process.group, "a process left behind holds the output open");
    }
    let keeps_leftovers = spec.keeps_leftovers && first_signal.is_none();
    if !keeps_leftovers {
        process.signal(Signal::KILL);
        let both = async { tokio::join!(stdout.ended(), stderr.ended()) };
        // A holder outside the group can't be killed; take what there is.
        let _ = tokio::time::timeout(Duration::from_millis(200), both).await;
    }

    drop(watched);
    match process.reap().await {
        Ok((status, cpu)) => {
            ran.exit_code = status.code().filter(|_| !ran.timed_out);
            ran.signal = status.signal();
            ran.cpu = Some(cpu);
        }
        Err(error) => ran.error = Some(format!("can't read the process's exit status: {error}")),
    }
    let (out, err) = (stdout.kept.lock().keep(), stderr.kept.lock().keep());
    ran.dropped_bytes = out.dropped_bytes + err.dropped_bytes;
    (ran.stdout, ran.stderr) = (out.text, err.text);
    if keeps_leftovers {
        ran.leftovers = Leftovers::adopt(process.group, [stdout.reader, stderr.reader]);
    }
    ran
}

/// Returns when this process has run for `limit`. If the worker is paused, its tests usually are too (a
/// paused container or virtual machine), and that time is not held against them.
pub(super) async fn running_time(limit: Duration) {
    let mut left = limit;
    while !left.is_zero() {
        let step = left.min(Duration::from_secs(1));
        tokio::time::sleep(step).await;
        left -= step;
    }
}

/// Names what is wrong: the system's "No such file" does not say whether it means the program or
/// the directory.
fn cannot_start(spec: &Spec, error: &io::Error) -> String {
    // What the worker sees says nothing about a namespace.
    let own_cwd = if spec.namespace.is_none() { spec.cwd.as_deref() } else { None };
    let missing = own_cwd.map(Path::new).filter(|cwd| !cwd.join(".").is_dir());
    missing.and_then(closed).unwrap_or_else(|| {
        let program = spec.argv.first().map_or("", String::as_str);
        let cause = match error.kind() {
            io::ErrorKind::NotFound => {
                missing_interpreter(&Path::new(spec.cwd.as_deref().unwrap_or(".")).join(program))
            }
            io::ErrorKind::ArgumentListTooLong => Some(too_long(spec)),
            _ => None,
        };
        format!("{program:?} can't be started: {}", cause.unwrap_or_else(|| error.to_string()))
    })
}

/// For a script that exists, "No such file" means its interpreter.
fn missing_interpreter(script: &Path) -> Option<String> {
    let mut start = Vec::new();
    io::Read::read_to_end(&mut io::Read::take(std::fs::File::open(script).ok()?, 256), &mut start).ok()?;
    let start = String::from_utf8_lossy(&start);
    let line = start.strip_prefix("#!")?.split('\n').next()?;
    Some(match line.ends_with('\r') {
        true => "the script has Windows line endings; convert it with dos2unix".to_owned(),
        false => format!("its interpreter {:?} does not exist on this worker", line.trim()),
    })
}

fn too_long(spec: &Spec) -> String {
    const MAX_BYTES: usize = 128 * 1024;
    let what = match spec.env.iter().find(|(name, value)| name.len() + value.len() + 2 > MAX_BYTES) {
        Some((name, _)) => format!("the variable {name:?} is"),
        None => "its arguments are".to_owned(),
    };
    format!("{what} too long (Linux allows 128 KiB for each, and `getconf ARG_MAX` in all); use a file")
}

/// Why nothing can run in `folder` here; none if it can.
pub(super) fn closed(folder: &Path) -> Option<String> {
    let at = folder.display();
    // `.` has to be entered for it.
    let Err(error) = std::fs::metadata(folder.join(".")) else {
        let is_stale = trees::is_in_a_copy(folder);
        return is_stale
            .then(|| format!("{at} on this worker only holds the files that another run has sent"));
    };

    // The folder in the way is often somebody's home. Advice to open it, or to run as its owner, would do harm.
    Some(match error.kind() {
        io::ErrorKind::NotFound => format!("the folder {at} does not exist on this worker"),
        io::ErrorKind::NotADirectory => format!("{at} is not a folder on this worker"),
        _ => format!("the worker's user can't open the folder {at}: {error}"),
    })
}

/// The program with its arguments, directory and environment.
fn command(spec: &Spec) -> io::Result<Command> {
    let (program, arguments) =
        spec.argv.split_first().ok_or_else(|| io::Error::other("the command is empty"))?;
    let mut command = Command::new(program);
    secrets::withhold(&mut command).args(arguments);
    if let Some(cwd) = &spec.cwd {
        match &spec.namespace {
            Some(namespace) => namespace.enter_with(&mut command, Path::new(cwd))?,
            None => {
                command.current_dir(cwd);
            }
        }
        // Programs trust it if it names the present directory; the worker's own does not.
        if Path::new(cwd).is_absolute() {
            command.env("PWD", cwd)
        } else {
            command.env_remove("PWD")
        };
    }
    command.envs(&spec.env).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.process_group(0);
    Ok(command)
}

/// Has the child wait for a word before its program begins. Its process id comes through the other end first.
#[allow(unsafe_code)] // Nothing else runs code in a child before its program.
fn hold(command: &mut Command) -> io::Result<UnixStream> {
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

/// A child on its way from the thread that started it to its [`Process`].
struct SpawnedChild {
    group: Pid,
    stdout: Option<std::process::ChildStdout>,
    stderr: Option<std::process::ChildStderr>,
    /// Taken when it has arrived.
    reap: Option<oneshot::Sender<()>>,
}

impl Drop for SpawnedChild {
    fn drop(&mut self) {
        if self.reap.is_some() {
            let _ = kill_process_group(self.group, Signal::KILL);
        }
    }
}

/// A child that was started and not yet reaped.
struct Process {
    group: Pid,
    stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
    exited: Option<oneshot::Receiver<()>>,
    /// Tells the waiter to reap; dropping it does the same.
    reap: Option<oneshot::Sender<()>>,
    status: oneshot::Receiver<io::Result<(ExitStatus, Duration)>>,
}

impl Process {
    /// Starts the child on a thread that then waits for it. It begins once the guard knows it.
    async fn spawn<'a>(spec: &Spec, guard: &'a Guard) -> io::Result<(Process, GuardedGroup<'a>)> {
        let mut command = command(spec)?;
        let mut held = tokio::net::UnixStream::from_std(hold(&mut command)?)?;
        let (started_tx, started) = oneshot::channel();
        let (exited_tx, exited) = oneshot::channel();
        let (status_tx, status) = oneshot::channel();
        std::thread::Builder::new().name("task".into()).stack_size(WAITER_STACK_BYTES).spawn(move || {
            let child = command.spawn();
            // Closes the child's end here, so that a child that ended is noticed.
            drop(command);
            let mut child = match child {
                Ok(child) => child,
                Err(error) => {
                    let _ = started_tx.send(Err(error));
                    return;
                }
            };
            let pid = Pid::from_child(&child);
            let (reap, reap_rx) = oneshot::channel::<()>();
            let spawned = SpawnedChild {
                group: pid,
                stdout: child.stdout.take(),
                stderr: child.stderr.take(),
                reap: Some(reap),
            };
            // The caller may be gone: the refused or unread value kills the group as it is dropped.
            let _ = started_tx.send(Ok(spawned));
            wait_without_reaping(pid);
            let _ = exited_tx.send(());
            let _ = reap_rx.blocking_recv();
            let _ = status_tx.send(wait4(pid));
        })?;
        let mut id = [0; 4];
        let watched = match held.read_exact(&mut id).await {
            Ok(_) => Pid::from_raw(i32::from_ne_bytes(id)).map(|group| {
                if let Err(error) = program::descriptors::give_back(group) {
                    program::passing!(warn, %error, "a task gets the worker's raised limit of open files");
                }
                guard.watch(group)
            }),
            Err(_) => None,
        };
        // A child that has ended meanwhile needs no word, and says below why it did.
        let _ = held.write_all(b"!").await;
        let mut spawned = started.await.map_err(|_| io::Error::other("the spawning thread ended"))??;
        let watched = watched.ok_or_else(|| io::Error::other("it ended before it began"))?;
        let (stdout, stderr) = (spawned.stdout.take(), spawned.stderr.take());
        let mut process = Process {
            group: spawned.group,
            stdout: None,
            stderr: None,
            exited: Some(exited),
            reap: spawned.reap.take(),
            status,
        };
        process.stdout = stdout.map(ChildStdout::from_std).transpose()?;
        process.stderr = stderr.map(ChildStderr::from_std).transpose()?;
        Ok((process, watched))
    }

    /// Waits until the child has ended; it stays a zombie.
    async fn exited(&mut self) {
        if let Some(exited) = &mut self.exited {
            // A waiter that is gone has nothing more to tell.
            let _ = exited.await;
            self.exited = None;
        }
    }

    /// Sends SIGURG to the process that the file names, and again after half of `limit`, until the child has exited.
    async fn interrupt(&mut self, pid_file: &Path, limit: Duration, stop: &Stop) {
        let named = std::fs::read_to_string(pid_file).ok().and_then(|text| text.parse::<i32>().ok());
        let Some(pid) = named.and_then(|number| Pid::from_raw(number.max(0))) else { return };
        for _ in 0..2 {
            // The number may be from another PID namespace.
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

    /// Ends the child: `first`, then SIGKILL when that did not do within `grace`, which is reported by true.
    async fn end(&mut self, first: Signal, grace: Duration, stop: &Stop) -> bool {
        self.signal(first);
        let mut overdue = false;
        if first != Signal::KILL {
            tokio::select! {
                () = self.exited() => return false,
                () = stop.kill.cancelled() => {}
                () = tokio::time::sleep(grace) => overdue = true,
            }
            self.signal(Signal::KILL);
        }
        if tokio::time::timeout(KILL_LIMIT, self.exited()).await.is_err() {
            program::passing!(error, group = ?self.group, "a process did not end after SIGKILL");
        }
        overdue
    }

    /// Signals the whole group. A group that has ended is no fault.
    fn signal(&self, signal: Signal) {
        if self.reap.is_some() {
            let _ = kill_process_group(self.group, signal);
        }
    }

    /// Reaps the child: its status and processor time.
    async fn reap(&mut self) -> io::Result<(ExitStatus, Duration)> {
        if self.exited.is_some() {
            return Err(io::Error::other("it did not end after SIGKILL"));
        }
        if let Some(reap) = self.reap.take() {
            let _ = reap.send(());
        }
        (&mut self.status).await.map_err(|_| io::Error::other("the waiting thread ended"))?
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

fn wait_without_reaping(pid: Pid) {
    loop {
        match waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT) {
            Err(rustix::io::Errno::INTR) => {}
            _ => return,
        }
    }
}

/// Reaps `pid` and gives the processor time it used.
#[allow(unsafe_code)] // The standard library reaps without resource usage; there is no safe wait4.
fn wait4(pid: Pid) -> io::Result<(ExitStatus, Duration)> {
    let mut status: libc::c_int = 0;
    // SAFETY: an all-zero rusage is a valid value of that plain C struct.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    loop {
        // SAFETY: both pointers are to live locals of the types wait4 writes.
        let got = unsafe { libc::wait4(pid.as_raw_nonzero().get(), &mut status, 0, &mut usage) };
        if got >= 0 {
            let time = |t: libc::timeval| {
                Duration::from_secs(u64::try_from(t.tv_sec).unwrap_or(0))
                    + Duration::from_micros(u64::try_from(t.tv_usec).unwrap_or(0))
            };
            return Ok((ExitStatus::from_raw(status), time(usage.ru_utime) + time(usage.ru_stime)));
        }
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
}

/// One stream being read.
struct Capture {
    kept: Arc<Mutex<HeadTail>>,
    ended: CancellationToken,
    reader: AbortOnDropHandle<()>,
}

impl Capture {
    fn start<R: AsyncRead + Unpin + Send + 'static>(stream: Option<R>, spec: &Spec) -> Capture {
        let kept = Arc::new(Mutex::new(HeadTail::new(spec.output_limit_bytes)));
        let printed_bytes = spec.printed_bytes.clone();
        let ended = CancellationToken::new();
        let reader = tokio::spawn({
            let (kept, ended) = (kept.clone(), ended.clone().drop_guard());
            async move {
                let _ended = ended;
                let Some(mut stream) = stream else { return };
                let mut chunk = vec![0; 16 * 1024];
                while let Ok(n @ 1..) = stream.read(&mut chunk).await {
                    kept.lock().push(&chunk[..n]);
                    printed_bytes.fetch_add(n as u64, Ordering::Relaxed);
                }
            }
        });
        Capture { kept, ended, reader: AbortOnDropHandle::new(reader) }
    }

    async fn ended(&self) {
        self.ended.cancelled().await;
    }
}

#[cfg(test)]
#[path = "process_tests.rs"]
mod tests;
