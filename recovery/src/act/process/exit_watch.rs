//! IO. Finds out how a process has ended, even if it is not this daemon's child.
//!
//! The watch opens its handles while the process still runs, because `/proc` forgets a process that has ended.

use crate::act::launch::last_line;
use api::last_words::Exit;
use procfs::process::Process;
use program::fatal_error;
use rustix::ioctl::{Opcode, Updater, opcode};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

/// The kernel's `struct pidfd_info`, in its first and smallest version.
#[repr(C)]
#[derive(Default)]
struct PidfdInfo {
    mask: u64,
    cgroup_id: u64,
    ids: [u32; 11],
    wait_status: i32,
}

const PIDFD_GET_INFO: Opcode = opcode::read_write::<PidfdInfo>(0xFF, 11);
const PIDFD_INFO_EXIT: u64 = 1 << 3;

/// A watch on one process of a node.
#[derive(Debug)]
pub(super) struct ExitWatch {
    pub(super) pid: i32,
    process: Process,
    /// A pidfd, through which the exit status can be read after the process is reaped.
    handle: Option<OwnedFd>,
    /// Reads the error that the node records when it gives up.
    fatal_error: Option<fatal_error::Reader>,
    /// The file that gets its standard error, and that file's length when the process last answered. The file is not kept
    /// open, which would keep an operator from unmounting its disk.
    error_log: Option<(PathBuf, u64)>,
    /// The last line of `error_log` when the process was first found gone. Later lines come from other processes.
    last_line: Option<String>,
    /// The file that counts the out-of-memory (OOM) kills in the process's control group.
    oom_counter: PathBuf,
    /// The number of OOM kills when the process last answered.
    oom_kills_before: Option<u64>,
    /// The number of OOM kills when the process was first found gone. Later kills hit other processes.
    oom_kills_after: Option<u64>,
}

impl ExitWatch {
    pub(super) fn open(pid: i32) -> Option<ExitWatch> {
        let oom_counter = oom_counter(pid);
        Some(ExitWatch {
            pid,
            process: Process::new(pid).ok()?,
            handle: pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok(),
            fatal_error: fatal_error::Reader::open(pid),
            error_log: error_log(pid),
            last_line: None,
            oom_kills_before: oom_kills(&oom_counter),
            oom_kills_after: None,
            oom_counter,
        })
    }

    /// Notes that the process is alive, so that the error lines and OOM kills up to here are not blamed for its end.
    pub(super) fn note_alive(&mut self) {
        self.error_log = error_log(self.pid);
        self.oom_kills_before = oom_kills(&self.oom_counter);
        self.oom_kills_after = None;
    }

    /// How the process has ended. `seen_by_parent` is the exit that its parent has reported, if any. Older kernels give
    /// the status of a reaped process to nobody else.
    pub(super) fn exit(&mut self, seen_by_parent: Option<Exit>) -> Exit {
        let status = self.wait_status().map(ExitStatus::from_raw);
        let mut exit = seen_by_parent.or(status.map(exit_of)).unwrap_or_default();

        // The OOM counter does not say which process was killed. The kernel uses SIGKILL for that, so a process that is
        // known to have ended in another way was not the victim.
        self.oom_kills_after = self.oom_kills_after.or_else(|| oom_kills(&self.oom_counter));
        let counts = self.oom_kills_before.zip(self.oom_kills_after);
        let may_be_killed =
            exit.status.is_none() && exit.signal.is_none_or(|signal| signal == Signal::KILL.as_raw());
        exit.out_of_memory |= may_be_killed && counts.is_some_and(|(before, after)| after > before);

        // A library that aborts the process records no fatal error, so quote the last line of standard error.
        if exit.is_own_failure() && exit.last_error.is_none() {
            let line = self
                .last_line
                .get_or_insert_with(|| new_last_line(self.error_log.as_ref()).unwrap_or_default());
            exit.quote(line);
        }
        if let Some(fatal_error) = &self.fatal_error {
            exit.quote(&fatal_error.read());
        }
        exit
    }

    /// The raw wait status of the ended process. `/proc` has the status until the parent reaps the process. After that,
    /// Linux 6.15 and later return it through a pidfd.
    fn wait_status(&self) -> Option<i32> {
        if let Ok(stat) = self.process.stat() {
            // A status of 0 counts as unknown, because a user who may not inspect the process always reads 0.
            return stat.exit_code.filter(|status| stat.state == 'Z' && *status != 0);
        }

        let handle = self.handle.as_ref()?;
        let mut info = PidfdInfo { mask: PIDFD_INFO_EXIT, ..PidfdInfo::default() };
        // SAFETY: the opcode carries the size of `info`, and the kernel reads and writes no more than that. Every
        // pattern of bits is valid for its integers.
        #[allow(unsafe_code)]
        let asked =
            unsafe { rustix::ioctl::ioctl(handle, Updater::<PIDFD_GET_INFO, PidfdInfo>::new(&mut info)) };
        (asked.is_ok() && info.mask & PIDFD_INFO_EXIT != 0).then_some(info.wait_status)
    }
}

/// The file that gets the process's standard error, and its present length. `None` if that is no regular file.
fn error_log(pid: i32) -> Option<(PathBuf, u64)> {
    let path = std::fs::read_link(format!("/proc/{pid}/fd/2")).ok()?;
    let found = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
    Some((path, found.len()))
}

/// The last line of a log file, if the file has grown beyond the given length.
fn new_last_line(log: Option<&(PathBuf, u64)>) -> Option<String> {
    let (path, length) = log?;
    if path.metadata().ok()?.len() <= *length {
        return None;
    }
    last_line(path)
}

pub(super) fn exit_of(status: ExitStatus) -> Exit {
    Exit::new(status.code(), status.signal())
}

/// The file that counts OOM kills in the process's control group (cgroup v2 or v1). If there is no such file, this
/// returns the counter of the whole host.
fn oom_counter(pid: i32) -> PathBuf {
    let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let counters = program::proc_files::control_groups(&groups).filter_map(|group| match group.controllers {
        "" => Some(format!("/sys/fs/cgroup{}/memory.events", group.path)),
        "memory" => Some(format!("/sys/fs/cgroup/memory{}/memory.oom_control", group.path)),
        _ => None,
    });
    counters.map(PathBuf::from).find(|file| file.exists()).unwrap_or_else(|| "/proc/vmstat".into())
}

fn oom_kills(counter: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(counter).ok()?;
    text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{WaitId, WaitIdOptions, kill_process, waitid};

    /// The exit of a process that gets this signal while the kernel's count of kills for memory grows by `oom_kills`.
    fn exit_after(signal: Signal, oom_kills: u64) -> Exit {
        let counter = tempfile::NamedTempFile::new().unwrap();
        let count =
            |kills: u64| std::fs::write(counter.path(), format!("oom 9\noom_kill {kills}\n")).unwrap();
        let mut child = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
        let mut watch = ExitWatch::open(child.id() as i32).unwrap();
        watch.oom_counter = counter.path().to_owned();
        count(4);
        watch.note_alive();

        count(4 + oom_kills);
        let pid = Pid::from_child(&child);
        kill_process(pid, signal).unwrap();
        waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).unwrap();
        let exit = watch.exit(None);

        child.wait().unwrap();
        count(100);
        assert_eq!(watch.exit(None).out_of_memory, exit.out_of_memory, "later kills don't count");
        exit
    }

    #[test]
    fn only_a_kill_that_the_kernel_has_counted_is_one_for_memory() {
        assert_eq!(exit_after(Signal::KILL, 0), Exit::new(None, Some(9)));
        assert!(exit_after(Signal::KILL, 1).out_of_memory);
    }

    #[test]
    fn a_process_that_gives_up_is_quoted_from_its_standard_error() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut command = std::process::Command::new("sh");
        command.args(["-c", "read line; echo no disk >&2; exit 3"]);
        let mut child =
            command.stdin(std::process::Stdio::piped()).stderr(log.reopen().unwrap()).spawn().unwrap();
        let mut watch = ExitWatch::open(child.id() as i32).unwrap();

        // Waiting closes its input, which lets it continue.
        let waited = exit_of(child.wait().unwrap());
        assert_eq!(watch.exit(Some(waited)).last_error.as_deref(), Some("no disk"));
    }

    #[test]
    fn a_kill_of_a_neighbour_is_not_blamed_for_another_end() {
        let mut watch = ExitWatch::open(std::process::id() as i32).unwrap();
        watch.oom_kills_before = Some(0);
        watch.oom_kills_after = Some(1);
        assert!(!watch.exit(Some(Exit::new(Some(1), None))).out_of_memory);
    }
}
