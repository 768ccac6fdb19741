//! Starts processes with a log file, recognises them later, and stops them reliably.
//!
//! A pid alone does not identify a process: it is reused. [`ProcessRef`] also carries the start time from
//! `/proc`, and both are checked before every signal.

use crate::Error;
use procfs::net::TcpState;
use program::proc_files::{self, Stat, has_ended};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How long a process may take to end by itself after SIGTERM.
pub const TERM_GRACE: Duration = Duration::from_secs(10);
/// How long the system may take to clear away a process after SIGKILL.
const KILL_GRACE: Duration = Duration::from_secs(5);
/// Bytes from the end of a log that are searched for its last lines.
const TAIL_BYTES: u64 = 16 * 1024;

/// Identifies a process. The start time distinguishes it from a later process with the same pid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessRef {
    /// The name that messages use for the process, such as `node-1` or `monitor`.
    pub name: String,
    pub pid: u32,
    /// When it was started, in clock ticks since boot.
    pub start_ticks: u64,
}

impl ProcessRef {
    /// The process that has `pid` now; none if there is none, or only a zombie.
    pub fn of(name: &str, pid: u32) -> Option<ProcessRef> {
        let stat = proc_files::stat(pid)?;
        (!has_ended(&stat)).then(|| ProcessRef { name: name.to_owned(), pid, start_ticks: stat.starttime })
    }

    /// True while it runs. A zombie does not run.
    pub fn is_alive(&self) -> bool {
        proc_files::stat(self.pid).is_some_and(|stat| stat.starttime == self.start_ticks && !has_ended(&stat))
    }

    /// Sends a signal, unless the process has ended or its pid was reused. Returns whether the signal was sent.
    pub fn signal(&self, signal: Signal) -> bool {
        let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw) else { return false };
        self.is_alive() && kill_process(pid, signal).is_ok()
    }

    /// The program and the arguments that it was started with.
    pub fn command(&self) -> Vec<String> {
        arguments(self.pid)
    }

    /// Returns the children of the process, their children, and so on.
    fn descendants(&self) -> Vec<ProcessRef> {
        let all: Vec<(u32, Stat)> =
            pids().into_iter().filter_map(|pid| Some((pid, proc_files::stat(pid)?))).collect();

        let mut to_visit = VecDeque::from([self.pid]);
        let mut found = Vec::new();
        while let Some(parent) = to_visit.pop_front() {
            for (pid, stat) in all.iter().filter(|(_, stat)| u32::try_from(stat.ppid) == Ok(parent)) {
                to_visit.push_back(*pid);
                found.push(ProcessRef {
                    name: format!("child of {}", self.name),
                    pid: *pid,
                    start_ticks: stat.starttime,
                });
            }
        }
        found
    }
}

/// Returns the pids of all processes in `/proc`.
fn pids() -> Vec<u32> {
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    entries.filter_map(|e| e.ok()?.file_name().to_str()?.parse().ok()).collect()
}

/// Returns the command line of a process, beginning with its program.
fn arguments(pid: u32) -> Vec<String> {
    let bytes = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    bytes
        .split(|b| *b == 0)
        .filter(|part| !part.is_empty())
        .map(|part| String::from_utf8_lossy(part).into_owned())
        .collect()
}

/// The coordinators that were started with this config file, by whomever.
///
/// This also finds the coordinators that the recovery daemon has restarted, whose pids the stack never recorded.
pub fn coordinators_with_config(name: &str, config: &Path) -> Vec<ProcessRef> {
    pids()
        .into_iter()
        .filter(|pid| runs_coordinator(&arguments(*pid), config))
        .filter_map(|pid| ProcessRef::of(name, pid))
        .collect()
}

/// Whether the command line is that of a coordinator with this config file.
fn runs_coordinator(words: &[String], config: &Path) -> bool {
    let is_coordinator = |word: &String| Path::new(word).ends_with("coordinator");
    let is_config = |word: &String| Path::new(word) == config;

    match words {
        [program, arguments @ ..] if is_coordinator(program) => arguments.iter().any(is_config),
        // An emulator such as QEMU puts its own name first.
        [_, program, option, file] => is_coordinator(program) && option == "--config" && is_config(file),
        _ => false,
    }
}

/// Returns the name and pid of the process that listens on a TCP port of this machine, if `/proc` shows it to this
/// user.
pub fn listener_on(port: u16) -> Option<String> {
    let mut sockets = [procfs::net::tcp(), procfs::net::tcp6()].into_iter().flatten().flatten();
    let inode =
        sockets.find(|socket| socket.state == TcpState::Listen && socket.local_address.port() == port)?.inode;

    let wanted = PathBuf::from(format!("socket:[{inode}]"));
    let pid = pids().into_iter().find(|pid| {
        std::fs::read_dir(format!("/proc/{pid}/fd")).is_ok_and(|fds| {
            fds.flatten().any(|fd| std::fs::read_link(fd.path()).is_ok_and(|target| target == wanted))
        })
    })?;
    let program = arguments(pid).into_iter().next().unwrap_or_default();
    Some(format!("{} (pid {pid})", Path::new(&program).file_name().unwrap_or_default().to_string_lossy()))
}

/// How long a process is to live.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// The process gets its own session, so terminal signals don't reach it, and it outlives its parent.
    OwnSession,
    /// The kernel kills the process when the thread that started it ends, even if the parent's other threads continue.
    /// So start it only from a thread that lives as long as the process should.
    WithParent,
    /// Like `WithParent`, but with SIGTERM instead of SIGKILL. This is for a process that must stop its own children
    /// first.
    TerminatedWithParent,
}

/// A process that we started.
#[derive(Debug)]
pub struct ChildProcess {
    pub process: ProcessRef,
    /// Where its output goes.
    pub log_file: PathBuf,
    child: Child,
}

impl ChildProcess {
    /// Starts `program`; its output is appended to `log_file`.
    pub fn spawn(
        name: &str,
        program: &Path,
        arguments: &[String],
        log_file: &Path,
        lifetime: Lifetime,
    ) -> Result<ChildProcess, Error> {
        ChildProcess::spawn_with(name, program, arguments, &[], log_file, lifetime)
    }

    /// Starts `program` with these variables added to its environment. Its output is appended to `log_file`.
    pub fn spawn_with(
        name: &str,
        program: &Path,
        arguments: &[String],
        environment: &[(String, String)],
        log_file: &Path,
        lifetime: Lifetime,
    ) -> Result<ChildProcess, Error> {
        let mut command = Command::new(program);
        // Don't pass on the `HOLDFAST_` variables, except for three harmless ones. They override config files: an
        // inherited HOLDFAST_DATA_DIR would make a node use the data of another cluster.
        for (variable, _) in std::env::vars_os() {
            let key = variable.to_str().and_then(|variable| variable.strip_prefix("HOLDFAST_"));
            if key.is_some_and(|key| !["LOG_LEVEL", "LOG_FORMAT", "BIN_DIR"].contains(&key)) {
                command.env_remove(variable);
            }
        }

        // The user's profile may name another cluster, so the process must not read it.
        command.env("HOLDFAST_PROFILE", "none");
        command.args(arguments).envs(environment.iter().map(|(name, value)| (name, value)));
        ChildProcess::spawn_command(name, command, log_file, lifetime)
    }

    /// Starts `command` with the environment that it has. Its output is appended to `log_file`.
    pub(crate) fn spawn_command(
        name: &str,
        mut command: Command,
        log_file: &Path,
        lifetime: Lifetime,
    ) -> Result<ChildProcess, Error> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(log_file)
            .map_err(Error::io(format!("open {}", log_file.display())))?;
        let errors = log.try_clone().map_err(Error::io("share a log file"))?;
        command.stdin(Stdio::null()).stdout(log).stderr(errors);
        set_lifetime(&mut command, lifetime);

        let child =
            command.spawn().map_err(Error::io(format!("start {}", command.get_program().display())))?;
        let pid = child.id();
        // Even a child that has exited already has a start time in `/proc`, because it is a zombie until it is reaped.
        let start_ticks = proc_files::stat(pid).map(|stat| stat.starttime).unwrap_or_default();
        let process = ProcessRef { name: name.to_owned(), pid, start_ticks };
        Ok(ChildProcess { process, log_file: log_file.to_owned(), child })
    }

    /// True while the process runs. If it has ended, this reaps it.
    pub fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Fails with the end of its log if the process has ended.
    pub fn check_alive(&mut self) -> Result<(), Error> {
        if self.is_alive() {
            return Ok(());
        }
        Err(Error::Ended {
            name: self.process.name.clone(),
            pid: self.process.pid,
            tail: last_lines(&self.log_file, 15),
        })
    }

    /// Lets it run on, and reaps it when it exits, as init would.
    pub fn detach(mut self) {
        std::thread::spawn(move || self.child.wait());
    }

    /// Kills it at once and waits until it is gone.
    pub fn kill9(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) -> bool {
        self.process.signal(signal)
    }
}

/// Gives the process of `command` this lifetime. The hook runs between fork and exec, where only async-signal-safe
/// calls are allowed.
#[allow(unsafe_code)]
pub fn set_lifetime(command: &mut Command, lifetime: Lifetime) {
    let prepare = move || {
        match lifetime {
            Lifetime::OwnSession => {
                rustix::process::setsid()?;
            }
            Lifetime::WithParent => {
                rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
            }
            Lifetime::TerminatedWithParent => {
                rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?;
            }
        }
        Ok(())
    };
    // SAFETY: the closure makes one system call (setsid or prctl), neither of which allocates,
    // locks or touches memory that another thread may hold.
    unsafe {
        command.pre_exec(prepare);
    }
}

/// Runs a program to its end. Returns its standard output, or a message that says how it failed.
pub fn run(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output().map_err(|e| format!("can't run {program}: {e}"))?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        return Ok(stdout.into_owned());
    }

    let lines: Vec<&str> = errors.lines().collect();
    let last = &lines[lines.len().saturating_sub(10)..];
    Err(format!("{program}: {}: {stdout}{}", output.status, last.join("\n")))
}

/// Sends SIGTERM to all processes. Those that still run after `grace` get SIGKILL, and so do their descendants.
///
/// Returns the processes that were alive at the start. Fails if a process survives SIGKILL.
pub fn end(processes: &[ProcessRef], grace: Duration) -> Result<Vec<ProcessRef>, Error> {
    let alive: Vec<ProcessRef> = processes.iter().filter(|p| p.signal(Signal::TERM)).cloned().collect();
    for process in &alive {
        // A process that was frozen with SIGSTOP handles SIGTERM only after SIGCONT.
        process.signal(Signal::CONT);
    }
    wait_until_gone(&alive, grace);

    let mut survivors: Vec<ProcessRef> = Vec::new();
    for process in alive.iter().filter(|p| p.is_alive()) {
        survivors.extend(process.descendants());
        survivors.push(process.clone());
    }
    for process in survivors.iter().rev() {
        process.signal(Signal::KILL);
    }

    wait_until_gone(&survivors, KILL_GRACE);
    match survivors.iter().find(|p| p.is_alive()) {
        Some(process) => Err(Error::WontEnd { name: process.name.clone(), pid: process.pid }),
        None => Ok(alive),
    }
}

fn wait_until_gone(processes: &[ProcessRef], limit: Duration) {
    let began = Instant::now();
    while began.elapsed() < limit && processes.iter().any(ProcessRef::is_alive) {
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The last lines of a log file, at most `count`.
pub fn last_lines(file: &Path, count: usize) -> Vec<String> {
    let Ok(mut file) = File::open(file) else { return Vec::new() };
    let length = file.metadata().map(|m| m.len()).unwrap_or(0);
    let mut bytes = Vec::new();
    if file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES))).is_err()
        || file.read_to_end(&mut bytes).is_err()
    {
        return Vec::new();
    }
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<String> = text.lines().map(str::to_owned).collect();
    lines[lines.len().saturating_sub(count)..].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(script: &str, lifetime: Lifetime) -> (ChildProcess, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let arguments = ["-c".to_owned(), script.to_owned()];
        let started = ChildProcess::spawn("it", Path::new("/bin/sh"), &arguments, &log, lifetime).unwrap();
        (started, folder)
    }

    fn until(what: &str, mut condition: impl FnMut() -> bool) {
        let began = Instant::now();
        while !condition() {
            assert!(began.elapsed() < Duration::from_secs(10), "waited 10 s for {what}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    #[test]
    fn a_reused_pid_is_not_taken_for_the_old_process() {
        let (started, _folder) = start("sleep 60", Lifetime::WithParent);
        let other = ProcessRef { start_ticks: started.process.start_ticks + 1, ..started.process.clone() };
        assert!(started.process.is_alive());
        assert!(!other.is_alive());
        assert_eq!(end(&[other], TERM_GRACE).unwrap(), []);
        assert!(started.process.is_alive(), "another process was killed in its place");
        let mut started = started;
        started.kill9();
        assert!(!started.process.is_alive());
    }

    #[test]
    fn what_ignores_sigterm_is_killed_with_its_children() {
        let (started, folder) =
            start("trap '' TERM; sleep 60 & echo $! ; while true; do wait; done", Lifetime::OwnSession);
        let log = folder.path().join("log");
        until("the child's pid in the log", || !last_lines(&log, 1).is_empty());
        let child: u32 = last_lines(&log, 1)[0].parse().unwrap();
        let child = ProcessRef::of("child", child).unwrap();
        // The grandchild inherits the ignored SIGTERM, so only SIGKILL ends both.
        let ended = end(std::slice::from_ref(&started.process), Duration::from_millis(200)).unwrap();
        assert_eq!(ended, std::slice::from_ref(&started.process));
        until("both to be gone", || !started.process.is_alive() && !child.is_alive());
    }

    #[test]
    fn a_coordinator_is_recognized_under_an_emulator_but_not_as_another_programs_argument() {
        let runs = |line: &str| {
            runs_coordinator(&Vec::from_iter(line.split(' ').map(String::from)), Path::new("/s/node-1.json"))
        };

        assert!(runs("/bin/coordinator --config /s/node-1.json"));
        assert!(runs("/bin/qemu-aarch64 /bin/coordinator --config /s/node-1.json"));
        assert!(!runs("/bin/qemu-aarch64 /bin/coordinator --config /s/node-2.json"));
        assert!(!runs("grep coordinator /s/node-1.json"));
        assert!(!runs("vim coordinator -O /s/node-1.json"));
    }

    #[test]
    fn the_holder_of_a_port_is_named() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let holder = listener_on(listener.local_addr().unwrap().port()).unwrap();
        assert!(holder.contains(&format!("pid {}", std::process::id())), "{holder}");
    }
}
