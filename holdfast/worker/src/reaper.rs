//! The reaper: a small process between the worker and a task, which adopts the task's orphans.
//!
//! A process can leave its group and its session, clear its environment and lose its parent. But it always stays a
//! descendant of a subreaper (`PR_SET_CHILD_SUBREAPER`), so the reaper's descendants are exactly the task's processes.
//! The task's own program can't be the subreaper, because it would not reap children that it never started. The worker
//! can't be the subreaper either, because it could not tell which task an orphan came from.
//!
//! The module `start` creates the reaper. It talks to the worker over a socket:
//!
//! 1. The reaper sends its own pid.
//! 2. When the task's first process has exited, the reaper sends one byte.
//! 3. The worker sends a [`Verdict`], which says whether to kill the task's other processes. If the connection ends
//!    instead, the worker is gone, and the reaper kills them all.
//! 4. The reaper sends the first process's exit status and processor time, and exits.
//!
//! Invariant: the task's first process is not reaped before the verdict. A zombie keeps its pid, so until then a signal
//! to its group can't reach an unrelated process. Likewise, the reaper kills only its own children, whose pids can't be
//! reused before it reaps them.
//!
//! Invariant: code that runs in the reaper makes system calls only. It allocates nothing and takes no lock, because it
//! runs before `main`, or in a fork at which another thread of the worker may have held that lock.

#![allow(unsafe_code)] // The standard library can't fork, or wait for a child without reaping it.

mod start;

pub use start::{Image, use_forks_as_reapers};

use libc::{c_int, pid_t};
use rustix::fs::{Mode, OFlags, RawDir};
use std::io;
use std::mem::{MaybeUninit, zeroed};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::ptr::null_mut;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The reaper's end of the connection, after it has closed all other descriptors.
const CONNECTION: c_int = 0;
/// Without a descriptor for signals, the reaper checks its children this often.
const POLL_MS: c_int = 50;
/// The timeout with which `poll` waits for ever.
const NO_TIMEOUT: c_int = -1;
/// The reaper kills its children this many times, [`KILL_PAUSE_MS`] apart. What is left then is stuck in the kernel.
const KILL_ROUNDS: u32 = 500;
const KILL_PAUSE_MS: c_int = 10;
/// The pid with which `wait4` accepts any child.
const ANY_CHILD: pid_t = -1;

/// What becomes of the processes that are still below the reaper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Verdict {
    Kill = 0,
    Keep = 1,
}

/// The worker's end of the connection. Dropping it kills every process below the reaper.
#[derive(Debug)]
pub struct Reaper(tokio::net::UnixStream);

impl Reaper {
    /// Makes the command's child the reaper, and its grandchild the program, which leads a new process group. Steps that
    /// are added to the command afterwards run in the grandchild.
    ///
    /// Without `adopts_orphans`, the reaper is an ordinary parent and no subreaper, so the task's orphans escape it.
    pub fn insert(command: &mut Command, adopts_orphans: bool, image: Image) -> io::Result<Reaper> {
        let start = start::Start::prepare(adopts_orphans, image)?;
        let (ours, reapers) = UnixStream::pair()?;
        let inherited = ours.as_raw_fd();
        let split = move || {
            // SAFETY: nothing else in the child uses its copy of our end, which would keep the connection open.
            unsafe { libc::close(inherited) };
            start.fork_task(reapers.as_raw_fd())
        };

        // SAFETY: see the module's second invariant.
        unsafe { command.process_group(0).pre_exec(split) };
        ours.set_nonblocking(true)?;
        Ok(Reaper(tokio::net::UnixStream::from_std(ours)?))
    }

    /// The reaper's process id, which is the first thing that it sends.
    pub async fn id(&mut self) -> io::Result<i32> {
        Ok(i32::try_from(self.0.read_i64().await?).unwrap_or_default())
    }

    /// Waits until the task's first process has exited. An error means that somebody has killed the reaper.
    pub async fn exited(&mut self) -> io::Result<()> {
        self.0.read_u8().await.map(drop)
    }

    /// Lets the reaper end, once [`Reaper::exited`] has returned. Gives the first process's status and processor time.
    pub async fn finish(&mut self, verdict: Verdict) -> io::Result<(ExitStatus, Duration)> {
        self.0.write_u8(verdict as u8).await?;
        let status = c_int::try_from(self.0.read_i64().await?).map_err(io::Error::other)?;
        let cpu_micros = u64::try_from(self.0.read_i64().await?).unwrap_or_default();
        Ok((ExitStatus::from_raw(status), Duration::from_micros(cpu_micros)))
    }
}

/// The reaper's side of the protocol that the module comment describes.
fn serve(first_process: pid_t) {
    send(&i64::from(std::process::id()).to_be_bytes());
    let verdict = reap_until_verdict(first_process);

    // The worker sends a verdict only after the first process has exited. So if that process still runs, the connection
    // has ended, and nobody reads the zeros that stand in for its status.
    let (status, cpu_micros) = reap(first_process).unwrap_or_default();
    if verdict == Verdict::Kill {
        kill_children();
    }

    // Reap all remaining zombies. Otherwise the worker would take them for leftover processes in the task's group.
    while reap(ANY_CHILD).is_some() {}
    send(&i64::from(status).to_be_bytes());
    send(&cpu_micros.to_be_bytes());
}

/// Reaps the orphans as they exit, and reports the exit of the first process. Returns when the worker sends its verdict.
fn reap_until_verdict(first_process: pid_t) -> Verdict {
    let exit_signals = open_exit_signals();
    let mut first_has_exited = false;
    loop {
        if first_has_exited {
            reap_all_but(first_process);
        } else if reap_until_zombie_is(first_process) {
            first_has_exited = true;
            send(b"!");
        }

        if let Some(verdict) = wait_for_exit_or_verdict(exit_signals) {
            return verdict;
        }
    }
}

/// Opens a descriptor that becomes readable when a child exits. The result is negative if that fails.
fn open_exit_signals() -> c_int {
    // SAFETY: the pointers are to a live local.
    unsafe {
        let mut signals = zeroed();
        libc::sigemptyset(&mut signals);
        libc::sigaddset(&mut signals, libc::SIGCHLD);
        libc::signalfd(-1, &signals, libc::SFD_NONBLOCK)
    }
}

/// Reaps zombies one by one. Returns true when it meets `first_process` among them, which it leaves unreaped. Returns
/// false if no zombie is left.
fn reap_until_zombie_is(first_process: pid_t) -> bool {
    while let Children::Zombie(zombie) = inspect_children(libc::P_ALL, 0) {
        if zombie == first_process {
            return true;
        }
        reap(zombie);
    }
    false
}

/// Reaps every zombie except `first_process`. Asking the kernel for any zombie would find that one again and again, so
/// each of the other children is tried by its pid.
fn reap_all_but(first_process: pid_t) {
    for_each_child(|child| {
        if child != first_process {
            reap(child);
        }
    });
}

/// Sleeps until a child exits or the worker sends its verdict. Returns the verdict if it has come. A closed connection
/// counts as [`Verdict::Kill`].
fn wait_for_exit_or_verdict(exit_signals: c_int) -> Option<Verdict> {
    let mut awaited =
        [CONNECTION, exit_signals].map(|fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 });
    let timeout_ms = if exit_signals < 0 { POLL_MS } else { NO_TIMEOUT };
    let mut signal = [0_u8; size_of::<libc::signalfd_siginfo>()];
    // SAFETY: the pointers are to live locals of the given lengths.
    unsafe {
        libc::poll(awaited.as_mut_ptr(), 2, timeout_ms);
        // Consume the signal, if there is one, so that the next `poll` sleeps again.
        libc::read(exit_signals, signal.as_mut_ptr().cast(), signal.len());
    }

    let connection_is_ready = awaited[0].revents != 0;
    if !connection_is_ready {
        return None;
    }

    // If the connection has closed, `read` leaves this byte as it is.
    let mut verdict_byte = Verdict::Kill as u8;
    // SAFETY: the pointer is to a live local of one byte.
    unsafe { libc::read(CONNECTION, (&raw mut verdict_byte).cast(), 1) };
    Some(if verdict_byte == Verdict::Keep as u8 { Verdict::Keep } else { Verdict::Kill })
}

/// Kills the tree from the top: the children of each killed process become ours.
fn kill_children() {
    for _ in 0..KILL_ROUNDS {
        let mut found_any = false;
        for_each_child(|child| {
            // SAFETY: it takes no pointer. It fails for a process that has become another user's.
            found_any |= unsafe { libc::kill(child, libc::SIGKILL) } == 0;
        });
        if !found_any {
            return;
        }

        // SAFETY: without descriptors, it only sleeps.
        unsafe { libc::poll(null_mut(), 0, KILL_PAUSE_MS) };
        while reap(ANY_CHILD).is_some() {}
    }
}

/// Calls `visit` for each child of the reaper. It takes candidate pids from `/proc`, and asks the kernel which of them
/// are children.
fn for_each_child(mut visit: impl FnMut(pid_t)) {
    let has_children = inspect_children(libc::P_ALL, 0) != Children::Absent;
    if !has_children {
        return;
    }
    let Ok(folder) = rustix::fs::open(c"/proc", OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty()) else {
        return;
    };

    let mut buffer = [MaybeUninit::uninit(); 4096];
    let mut entries = RawDir::new(folder, &mut buffer);
    while let Some(Ok(entry)) = entries.next() {
        let number = entry.file_name().to_str().ok().and_then(|name| name.parse::<pid_t>().ok());
        if let Some(pid) = number
            && is_child(pid)
        {
            visit(pid);
        }
    }
}

fn is_child(pid: pid_t) -> bool {
    inspect_children(libc::P_PID, pid.unsigned_abs()) != Children::Absent
}

/// The state of the children that [`inspect_children`] selects.
#[derive(PartialEq, Eq)]
enum Children {
    /// The reaper has no such child.
    Absent,
    /// All of them still run.
    Running,
    /// The child with this pid has exited, and is not reaped yet.
    Zombie(pid_t),
}

/// Asks the kernel about all children (`P_ALL`), or about the child with the pid `id` (`P_PID`). It reaps nothing.
fn inspect_children(kind: libc::idtype_t, id: libc::id_t) -> Children {
    // SAFETY: all zeros are a valid value of this C struct, and the pointer is to a live local.
    unsafe {
        let mut found: libc::siginfo_t = zeroed();
        let outcome = libc::waitid(kind, id, &mut found, libc::WEXITED | libc::WNOHANG | libc::WNOWAIT);
        if outcome != 0 {
            return Children::Absent;
        }
        match found.si_pid() {
            zombie @ 1.. => Children::Zombie(zombie),
            _ => Children::Running,
        }
    }
}

/// Reaps a child that has exited, or any such child for [`ANY_CHILD`]. Gives its status, and its processor time in microseconds.
fn reap(child: pid_t) -> Option<(c_int, i64)> {
    let mut status = 0;
    // SAFETY: all zeros are a valid value of this C struct.
    let mut usage: libc::rusage = unsafe { zeroed() };
    // SAFETY: the pointers are to live locals.
    let reaped = unsafe { libc::wait4(child, &mut status, libc::WNOHANG, &mut usage) };

    let micros = |time: libc::timeval| time.tv_sec * 1_000_000 + time.tv_usec;
    (reaped > 0).then(|| (status, micros(usage.ru_utime) + micros(usage.ru_stime)))
}

fn send(bytes: &[u8]) {
    // SAFETY: the pointer is to a live slice of this length. If the worker is gone, the next read says so.
    unsafe { libc::send(CONNECTION, bytes.as_ptr().cast(), bytes.len(), libc::MSG_NOSIGNAL) };
}
