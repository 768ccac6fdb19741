//! A stalled thread, like one that waits for a lock or a disk for ever.
//!
//! It is held from outside, as a debugger holds it, while all others of its process run on. The system lets those do
//! that who may trace the process: its ancestors and the superuser.

use crate::Error;
use crate::process::ProcessRef;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Between two looks at the thread.
const POLL: Duration = Duration::from_millis(20);
/// The same while it runs from one system call to the next.
const POLL_RUNNING: Duration = Duration::from_millis(1);

/// A thread that is held until this is dropped, or its process ends.
#[derive(Debug)]
pub struct HeldThread {
    let_go: Arc<AtomicBool>,
    holder: Option<JoinHandle<()>>,
}

impl HeldThread {
    /// Stops the thread of this name.
    pub fn of(process: &ProcessRef, name: &str) -> Result<HeldThread, Error> {
        HeldThread::trace(process, name, None)
    }

    /// Holds the thread of this name for `delay` in each `fsync` and `fdatasync`, as a slow disk does.
    pub fn in_syncs(process: &ProcessRef, name: &str, delay: Duration) -> Result<HeldThread, Error> {
        HeldThread::trace(process, name, Some(delay))
    }

    fn trace(process: &ProcessRef, name: &str, sync_delay: Option<Duration>) -> Result<HeldThread, Error> {
        let folder = format!("/proc/{}/task", process.pid);
        let threads = std::fs::read_dir(&folder).map_err(Error::io(format!("read {folder}")))?.flatten();
        let is_meant = |tid: &i32| {
            std::fs::read_to_string(format!("{folder}/{tid}/comm")).is_ok_and(|comm| comm.trim() == name)
        };
        let mut tids = threads.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let tid = tids.find(is_meant);
        let tid = tid.ok_or_else(|| Error::Setting(format!("{} has no thread `{name}`", process.name)))?;
        let let_go = Arc::new(AtomicBool::new(false));
        let (told, answer) = channel();
        let flag = let_go.clone();
        // To the system the holder is a thread, too: when it ends, the other one resumes.
        let holder = std::thread::spawn(move || hold(tid, sync_delay, &flag, &told));
        let began = answer.recv().unwrap_or_else(|e| Err(std::io::Error::other(e)));
        began.map_err(Error::io(format!("stop thread `{name}` of {}", process.name)))?;
        Ok(HeldThread { let_go, holder: Some(holder) })
    }
}

impl Drop for HeldThread {
    fn drop(&mut self) {
        self.let_go.store(true, Ordering::Relaxed);
        let _ = self.holder.take().map(JoinHandle::join);
    }
}

#[allow(unsafe_code)] // There are no safe calls for it.
fn hold(tid: i32, sync_delay: Option<Duration>, let_go: &AtomicBool, told: &Sender<std::io::Result<()>>) {
    let ask = |request, number: i32| {
        // SAFETY: these requests read and write no memory; they change what the thread does.
        match unsafe { libc::ptrace(request, tid, 0_usize, number as usize) } {
            -1 => Err(std::io::Error::last_os_error()),
            _ => Ok(()),
        }
    };
    let began =
        ask(libc::PTRACE_SEIZE, libc::PTRACE_O_TRACESYSGOOD).and_then(|()| ask(libc::PTRACE_INTERRUPT, 0));
    let mut holds = began.is_ok();
    let _ = told.send(began);
    // When the thread resumes, and with which signal.
    let mut resume: Option<(Instant, i32)> = None;
    while holds && !let_go.load(Ordering::Relaxed) {
        std::thread::sleep(if sync_delay.is_some() && resume.is_none() { POLL_RUNNING } else { POLL });
        let mut status = 0;
        // SAFETY: it writes one number. Without this look, a killed process would stay as a zombie.
        let found = unsafe { libc::waitpid(tid, &raw mut status, libc::__WALL | libc::WNOHANG) };
        let stopped = found == tid && libc::WIFSTOPPED(status);
        holds = found == 0 || stopped;
        if stopped && let Some(delay) = sync_delay {
            // It stops twice for each call: on the way in and on the way out.
            let delay = if is_in_sync(tid) { delay / 2 } else { Duration::ZERO };
            let is_signal = status >> 8 < 0x80;
            resume = Some((Instant::now() + delay, if is_signal { libc::WSTOPSIG(status) } else { 0 }));
        }
        if let Some((_, signal)) = resume.take_if(|(at, _)| *at <= Instant::now()) {
            let _ = ask(libc::PTRACE_SYSCALL, signal);
        }
    }
    if holds {
        let _ = ask(libc::PTRACE_DETACH, 0);
    }
}

fn is_in_sync(tid: i32) -> bool {
    let call = std::fs::read_to_string(format!("/proc/{tid}/syscall")).unwrap_or_default();
    let number = call.split(' ').next().and_then(|number| number.parse().ok());
    matches!(number, Some(libc::SYS_fdatasync | libc::SYS_fsync))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_thread_stands_still_and_the_process_can_be_killed() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let process = ProcessRef::of("sleep", child.id()).unwrap();
        let state = || {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).unwrap();
            stat.rsplit_once(") ").unwrap().1.chars().next().unwrap()
        };
        let waits_for = |wanted: char| {
            let deadline = std::time::Instant::now() + Duration::from_secs(20);
            while state() != wanted {
                assert!(std::time::Instant::now() < deadline, "{} is not {wanted}", state());
                std::thread::yield_now();
            }
        };
        let hold = || {
            let deadline = std::time::Instant::now() + Duration::from_secs(20);
            loop {
                // It gets its name when it becomes another program.
                match HeldThread::of(&process, "sleep") {
                    Err(error) => assert!(std::time::Instant::now() < deadline, "{error}"),
                    Ok(held) => return held,
                }
            }
        };
        let held = hold();
        waits_for('t');
        drop(held);
        waits_for('S');
        let _held = hold();
        waits_for('t');
        child.kill().unwrap();
        // Its holder may have been notified of its end first.
        let _ = child.wait();
        assert!(!process.is_alive());
    }
}
