//! Finds and signals the processes of a task that is being stopped, even if they have left its process group.
//!
//! A task's processes are the members of its process group, the children of its [reaper](super::reaper), and all their
//! descendants. The group matters for a pytest batch that was forked from a shared [collection](super::collections),
//! because that fork is not a descendant of the reaper.
//!
//! Invariant: a process is identified by its pid and its start time, so a signal never reaches an unrelated process
//! that has reused the pid. Names, environments and open files prove nothing, and are ignored.

use program::proc_files;
use rustix::io::Errno;
use rustix::process::{
    Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal, test_kill_process,
};
use std::time::Duration;

/// The time limit for reading `/proc`. A read blocks while the process loads a program from a file system that hangs.
const READ_LIMIT: Duration = Duration::from_secs(5);

/// What `/proc` says about a process.
#[derive(Debug, Clone, Copy)]
struct Stat {
    pid: Pid,
    parent: i32,
    group: i32,
    /// When the process started, in clock ticks since the boot.
    start_ticks: u64,
    is_running: bool,
}

impl Stat {
    fn read(pid: Pid) -> Option<Stat> {
        let stat = proc_files::stat(pid.as_raw_nonzero())?;
        Some(Stat {
            pid,
            parent: stat.ppid,
            group: stat.pgrp,
            start_ticks: stat.starttime,
            is_running: !proc_files::has_ended(&stat),
        })
    }

    fn is_same(&self, other: &Stat) -> bool {
        self.pid == other.pid && self.start_ticks == other.start_ticks
    }

    fn is_child_of(&self, parent: &Stat) -> bool {
        self.parent == parent.pid.as_raw_nonzero().get() && self.start_ticks >= parent.start_ticks
    }

    /// Signals the process, unless it has ended meanwhile.
    fn signal(&self, signal: Signal) {
        // A pidfd stays with its process even if the pid is reused. It is opened first, so if the pid still belongs to our
        // process at the check below, the pidfd does too.
        let descriptor = pidfd_open(self.pid, PidfdFlags::empty());
        if !Stat::read(self.pid).is_some_and(|current| current.is_same(self)) {
            return;
        }

        match descriptor.and_then(|descriptor| pidfd_send_signal(descriptor, signal)) {
            Ok(()) | Err(Errno::SRCH) => {}
            // Old kernels and some sandboxes lack these calls.
            Err(_) => drop(kill_process(self.pid, signal)),
        }
    }
}

/// The running processes of one task, as of the last search.
#[derive(Debug)]
pub struct Descendants {
    /// `None` if searching is turned off.
    roots: Option<Roots>,
    /// The processes that the last search found.
    known: Vec<Stat>,
}

/// Where the search starts. Neither id may be reused by another process while searches continue.
#[derive(Debug, Clone, Copy)]
pub struct Roots {
    /// The pid of the task's reaper.
    pub reaper: i32,
    /// The id of the task's process group.
    pub group: i32,
}

impl Descendants {
    /// Creates an empty list, which [`Descendants::search`] fills. Without `roots`, the list stays empty.
    pub fn of(roots: Option<Roots>) -> Descendants {
        Descendants { roots, known: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Whether the last search found a process in the task's group.
    pub fn any_in_group(&self) -> bool {
        self.roots.is_some_and(|roots| self.known.iter().any(|it| it.group == roots.group))
    }

    /// Searches again. A process that was found once stays the task's, even if it has lost its parent since.
    pub async fn search(&mut self) {
        let Some(roots) = self.roots else { return };
        let known = self.known.clone();
        match within_read_limit(move || processes_of_task(all_processes(), roots, &known)).await {
            Some(found) => self.known = found,
            // `/proc` blocks, so stop searching. The reaper still kills its own descendants.
            None => *self = Descendants::of(None),
        }
    }

    /// Signals the processes outside the task's group, which a signal to the group does not reach.
    pub async fn signal_outside_group(&self, signal: Signal) {
        let Some(roots) = self.roots else { return };
        let outside: Vec<Stat> = self.known.iter().filter(|it| it.group != roots.group).copied().collect();
        within_read_limit(move || outside.iter().for_each(|process| process.signal(signal))).await;
    }
}

/// Runs `work` on a blocking thread. Returns `None` if it takes longer than [`READ_LIMIT`].
async fn within_read_limit<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    tokio::time::timeout(READ_LIMIT, tokio::task::spawn_blocking(work)).await.ok()?.ok()
}

fn all_processes() -> Vec<Stat> {
    // Find nothing if `/proc` belongs to another PID namespace, because its pids would mean other processes here.
    let own_id = std::process::id().to_string();
    if !std::fs::read_link("/proc/self").is_ok_and(|link| link.as_os_str() == own_id.as_str()) {
        return Vec::new();
    }

    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    ids.filter_map(Stat::read).collect()
}

/// Picks the task's running processes out of `all`.
fn processes_of_task(all: Vec<Stat>, roots: Roots, known: &[Stat]) -> Vec<Stat> {
    let is_starting_point = |process: &Stat| {
        process.parent == roots.reaper
            || process.group == roots.group
            || known.iter().any(|it| it.is_same(process))
    };
    let (mut found, mut others): (Vec<Stat>, Vec<Stat>) = all.into_iter().partition(is_starting_point);

    // Add the children of each process found, and then their children.
    let mut next = 0;
    while let Some(&parent) = found.get(next) {
        found.extend(others.extract_if(.., |process| process.is_child_of(&parent)));
        next += 1;
    }

    // Leave out processes that we may not signal, such as those started with sudo. Waiting for them would be useless.
    found.retain(|process| process.is_running && test_kill_process(process.pid).is_ok());
    found
}
