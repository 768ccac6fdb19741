//! Kills a stuck process, so that it can be started again.
//!
//! The state of its threads is saved first, because it can't be read once the process is gone. A process that
//! a debugger holds is being worked on, and is left alone.

use crate::paths;
use procfs::process::Process;
use rustix::fs::OFlags;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use std::fmt::Write;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a process may take to end after SIGKILL.
const KILL_LIMIT: Duration = Duration::from_secs(10);
/// How often the daemon checks whether the killed process has ended.
const POLL: Duration = Duration::from_millis(20);
/// The maximum number of threads in one report of [`save_threads`].
const MAX_THREADS: usize = 512;
/// How many thread reports are kept.
const MAX_REPORTS: usize = 16;

/// Kills the process `pid` and waits for its end. `holds_lock` must confirm that the process still holds the lock on the
/// node's data directory, or nothing is killed.
pub fn kill(pid: i32, holds_lock: impl Fn() -> bool) -> Result<(), String> {
    let raw = Pid::from_raw(pid).ok_or("its pid is not known")?;
    // From here on the handle refers to this process, even if its pid is reused.
    let process =
        pidfd_open(raw, PidfdFlags::empty()).map_err(|e| format!("pid {pid} can't be opened: {e}"))?;
    if !holds_lock() {
        return Err(format!("pid {pid} does not hold its data directory any more"));
    }

    pidfd_send_signal(&process, Signal::KILL).map_err(|e| format!("pid {pid} can't be killed: {e}"))?;
    if wait_for_end(pid) {
        Ok(())
    } else {
        Err(format!("pid {pid} does not end on SIGKILL: it waits for its disk, or for the system"))
    }
}

/// Waits up to `KILL_LIMIT` for the process to end, and returns whether it has.
fn wait_for_end(pid: i32) -> bool {
    let began = Instant::now();
    while super::processes::pid_is_alive(pid) {
        if began.elapsed() > KILL_LIMIT {
            return false;
        }
        std::thread::sleep(POLL);
    }
    true
}

/// Writes what `/proc` says of each thread: name, state, where in the system it waits. Returns the file.
pub fn save_threads(pid: i32, node: &str, folder: &Path) -> Result<PathBuf, String> {
    if let Ok(status) = Process::new(pid).and_then(|process| process.status())
        && status.tracerpid != 0
    {
        return Err(format!("a debugger (pid {}) holds its process (pid {pid})", status.tracerpid));
    }

    let mut text = format!("pid {pid}, {node}\n");
    let threads = Process::new(pid).and_then(|process| process.tasks());
    for thread in threads.map_err(|e| format!("its threads can't be read: {e}"))?.flatten().take(MAX_THREADS)
    {
        let read = |file: &str| {
            std::fs::read_to_string(format!("/proc/{pid}/task/{}/{file}", thread.tid)).unwrap_or_default()
        };
        let state = thread.stat().map(|stat| stat.state).unwrap_or('?');
        let name = read("comm");
        let waits_in = read("wchan");
        let call = read("syscall");
        let call = call.split_whitespace().next().unwrap_or("-");
        let _ = writeln!(
            text,
            "thread {} {} state {state} waits in {waits_in} system call {call}",
            thread.tid,
            name.trim()
        );
        // Only root can read the kernel stack.
        for line in read("stack").lines().take(16) {
            let _ = writeln!(text, "    {line}");
        }
    }

    let failed = |e: std::io::Error| format!("{}: {e}", folder.display());
    paths::folder(folder).map_err(failed)?;
    let time_in = |name: &str| paths::number_of(name.strip_suffix(".txt")?.split_once('-')?.0, 13);
    let reports = paths::Series { folder, time_in };
    let at = reports.next_time(jiff::Timestamp::now().as_millisecond());
    let path = folder.join(format!("{at:013}-{node}.txt"));
    let file = paths::open(&path, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL);
    file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(failed)?;
    reports.keep_newest(MAX_REPORTS);
    Ok(path)
}
