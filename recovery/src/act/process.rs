//! The process actuator: starts a coordinator on this host, and never a second one.
//!
//! A live coordinator holds an exclusive `flock` on `{data_dir}/LOCK` and has written its pid into that file. A node
//! counts as dead only if three tests agree: the lock is free, the port refuses connections, and `/proc` has no live
//! process of the node. An error in a test makes the state unclear.
//!
//! A node that was stopped on purpose left a mark in its data directory ([`program::stop_mark`]), and is not started
//! from here. If the mark could not be written or can't be read, two other sources decide: the node's *goodbye* (its
//! message to its peers that it is stopping) and the service manager.
//!
//! A data directory without `LOCK` and `identity.json` has never been used, or is an empty mount point whose disk is
//! missing. An operator must start such a node, because nodes that have all lost their data would found a new, empty
//! cluster. The exception is a node that is known to have run on this same file system: it has lost its data, and may
//! join the others again.
//!
//! A stuck process is killed, not asked to stop. If asked, the node would write a stop mark. Should this daemon then
//! end before the restart, no other daemon would start the node.
//!
//! The lock is tested only if the API gave no report, in shared mode and for microseconds, so that the test does not
//! block a coordinator that starts at that moment.
//!
//! A node that a systemd unit runs is started only through its unit ([`super::service`]). Other processes run with the
//! identity that they had, and outlive the daemon: restarting the daemon must not take the cluster down. If the daemon
//! is itself a service, each such process gets its own unit. Otherwise the process is a child in its own process group,
//! and a thread reaps it so that no zombie remains.

mod background;
mod disk_probe;
mod exit_watch;
pub mod last_words;
mod learning;
mod program_trial;
mod readiness;

use super::launch::{self, Launch};
use super::launch_record::{self, file_system};
use super::service::{OwnUnit, Systemd};
use super::{processes, start_check, stop};
use crate::config::{ProcessSpec, is_this_host_within};
use crate::decide::holds::Relayed;
use crate::decide::preconditions::StartProof;
use crate::error::RecoveryError;
use crate::observe::observation::ProcessState;
use crate::paths;
use api::last_words::Exit;
use jiff::Timestamp;
use parking_lot::Mutex;
use program::rotating_file::{FileLimits, RotatingFile};
use program::secrets::Secrets;
use program::stop_mark::{self, StopMark};
use rustix::fs::OFlags;
use std::cell::Cell;
use std::fs::{File, TryLockError};
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How long a connection to the port is tried.
const CONNECT_LIMIT: Duration = Duration::from_millis(500);
/// How long a name server may delay the inspection of a process.
pub(super) const LOOKUP_LIMIT: Duration = Duration::from_millis(500);
/// How long a started process may take to lock its data directory.
const LOCK_LIMIT: Duration = Duration::from_secs(10);
/// How often the lock is tested during that time.
const LOCK_POLL: Duration = Duration::from_millis(10);
/// How often systemd is asked meanwhile whether the unit has ended.
const UNIT_POLL: Duration = Duration::from_millis(500);
/// Bytes of a node's log file before it is rotated at a start.
const MAX_LOG_BYTES: u64 = 16 * 1024 * 1024;
/// Rotated log files that are kept.
const MAX_OLD_LOGS: u32 = 3;
/// The most that is read of a node's stored holds.
const MAX_HOLDS_BYTES: u64 = 256 * 1024;

/// The result of a successful start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartOutcome {
    /// The pid of the new process; none if the launcher does not report it.
    pub pid: Option<u32>,
    /// How long the process took to lock its data directory. For an engine, how long the engine took to answer.
    pub took_ms: u64,
}

impl std::fmt::Display for StartOutcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.pid {
            Some(pid) => write!(f, "started as pid {pid} within {} ms", self.took_ms),
            None => write!(f, "its start was ordered within {} ms", self.took_ms),
        }
    }
}

/// How a child process of this daemon has ended.
#[derive(Debug, Clone)]
struct ChildEnd {
    pid: i32,
    exit: Exit,
    /// The exit, described for the error of a failed start.
    error: String,
}

impl ChildEnd {
    fn wait_for(mut child: std::process::Child, log_file: &Path, secrets: &Secrets) -> ChildEnd {
        let pid = child.id().cast_signed();
        let (mut exit, status) = match child.wait() {
            Ok(status) => (exit_watch::exit_of(status), status.to_string()),
            Err(error) => (Exit::default(), error.to_string()),
        };
        launch::quote_log(&mut exit, log_file, secrets);
        ChildEnd { pid, exit, error: launch::after_last_line(&status, log_file, secrets) }
    }
}

/// The place in which the thread that waits for a child process leaves its exit.
type ChildEndSlot = Arc<Mutex<Option<ChildEnd>>>;

/// Probes, starts and restarts the process of one node.
#[derive(Debug)]
pub struct ProcessActuator {
    spec: ProcessSpec,
    /// The file whose lock keeps two daemons from starting the node at once.
    start_lock: PathBuf,
    recovery_dir: PathBuf,
    systemd: Systemd,
    /// When systemd was told to stop the node's unit, as last seen while the process was alive.
    stopping_since: Mutex<Option<Timestamp>>,
    /// The slot of the most recent child process. The outer lock is for replacing the slot at each start.
    last_child_end: Mutex<ChildEndSlot>,
    /// What the daemon has collected to explain the end of the node's process.
    inquiry: Arc<Mutex<last_words::Inquiry>>,
    /// Whether the last call of `is_on_other_host` found the node on this host.
    was_on_this_host: AtomicBool,
}

/// The state of the `LOCK` file in the node's data directory.
enum Lock {
    /// A process holds the lock. The pid is given if this daemon can confirm that the process has the file open.
    Held(Option<i32>),
    /// Nobody holds the lock. The pid is that of the last holder.
    Free(Option<i32>),
    /// `LOCK` does not exist, or it is free and `identity.json` does not exist.
    Missing,
    Unclear(String),
}

impl ProcessActuator {
    /// An actuator for one node.
    pub fn new(spec: ProcessSpec, recovery_dir: &Path) -> Self {
        let start_lock = recovery_dir.join(format!("{}.start.lock", spec.node));
        ProcessActuator {
            spec,
            start_lock,
            recovery_dir: recovery_dir.to_owned(),
            systemd: Systemd::default(),
            stopping_since: Mutex::default(),
            last_child_end: Mutex::default(),
            inquiry: Arc::default(),
            was_on_this_host: AtomicBool::new(false),
        }
    }

    /// Replaces the service manager that this actuator asks.
    pub fn with_systemd(self, systemd: Systemd) -> Self {
        ProcessActuator { systemd, ..self }
    }

    /// How the process is started.
    pub fn spec(&self) -> &ProcessSpec {
        &self.spec
    }

    /// Checks whether the node is on another host, and remembers the result for `was_on_this_host`.
    pub fn is_on_other_host(&self) -> bool {
        let is_here = self.is_on_this_host();
        self.was_on_this_host.store(is_here, Ordering::Relaxed);
        !is_here
    }

    fn is_on_this_host(&self) -> bool {
        let spec = &self.spec;
        if !spec.may_be_on_other_host {
            return true;
        }
        if spec.config.is_none() && !spec.data_dir.exists() {
            return false;
        }
        match is_this_host_within(&spec.address, LOOKUP_LIMIT) {
            Ok(is_here) => is_here,
            // The node's name does not resolve. The node counts as local if it was local at the last check, or if it has
            // run here. `file_system` shows that, because it is read from a running process.
            Err(_) => self.was_on_this_host() || spec.file_system.is_some(),
        }
    }

    /// Whether the node was on this host when that was last checked.
    pub fn was_on_this_host(&self) -> bool {
        self.was_on_this_host.load(Ordering::Relaxed)
    }

    /// The holds that the node has on its disk.
    pub fn stored_holds(&self) -> Option<Relayed> {
        let file = self.spec.data_dir.join(api::holds::FILE);
        serde_json::from_slice(&paths::read(&file, MAX_HOLDS_BYTES).ok()?).ok()
    }

    /// Returns "is empty" or "was deleted" if the node's data directory has lost its data.
    fn lost_data(&self) -> Option<&'static str> {
        let folder = self.spec.data_dir.as_path();
        match std::fs::read_dir(folder) {
            Ok(mut entries) => {
                // A new file system has `lost+found` in its root, and still counts as empty.
                let has_content =
                    entries.any(|entry| entry.is_ok_and(|entry| entry.file_name() != "lost+found"));
                (!has_content && self.is_on_data_file_system(folder)).then_some("is empty")
            }
            Err(e) if e.kind() == ErrorKind::NotFound => {
                self.is_on_data_file_system(folder.parent()?).then_some("was deleted")
            }
            Err(_) => None,
        }
    }

    /// Whether the path is on the file system that held the node's data. That rules out a disk that is merely not mounted.
    fn is_on_data_file_system(&self, path: &Path) -> bool {
        let Some(known) = self.spec.file_system else { return false };
        file_system(path).is_ok_and(|found| found == known)
    }

    /// When the node last started. Each start writes the `LOCK` file.
    fn started_at(&self) -> Option<Timestamp> {
        let lock = std::fs::metadata(self.spec.data_dir.join("LOCK")).and_then(|lock| lock.modified());
        lock.ok().and_then(|at| Timestamp::try_from(at).ok())
    }

    /// What the host knows of the process.
    pub fn probe(&self) -> ProcessState {
        if self.is_on_other_host() {
            return ProcessState::NoActuator;
        }

        let lock = self.test_lock();
        // The mark is read after the lock is tested, because a node leaves its mark before it releases the lock.
        let mark = StopMark::read(&self.spec.data_dir);
        let last_holder = match lock {
            Lock::Held(pid) => return state_of_lock_holder(pid, mark.ok().flatten()),
            Lock::Unclear(why) => return ProcessState::Unclear { why },
            Lock::Missing => return self.state_without_data(),
            Lock::Free(pid) => pid,
        };

        // The lock is free. Each further test either adds to the proof that the node is dead, or ends the probe.
        let holder_note = last_holder.map(|pid| format!(" (last held by pid {pid})")).unwrap_or_default();
        let mut proof = vec![format!("the lock of {} is free{holder_note}", self.spec.data_dir.display())];

        match processes::find(&self.spec) {
            Ok(None) => proof.push("no process of it is alive".into()),
            Ok(Some(found)) => {
                tracing::debug!(node = %self.spec.node, pid = found.pid, why = %found.why, "alive without its lock");
                return ProcessState::Running { pid: Some(found.pid) };
            }
            Err(why) => return ProcessState::Unclear { why },
        }

        let file = self.spec.data_dir.join(stop_mark::FILE);
        match mark {
            Ok(None) => {}
            Ok(Some(mark)) => {
                proof.push(format!("{} marks the stop", file.display()));
                return ProcessState::Stopped { at_ms: Some(unix_ms(mark.at)), proof };
            }
            Err(e) => {
                let why = format!("it may have been stopped on purpose: can't read {}: {e}", file.display());
                return ProcessState::Unclear { why };
            }
        }

        // Skip the test of the port if the address does not resolve. The other tests are proof enough, and the lock
        // keeps a second process out.
        if let Ok(addresses) = self.addresses() {
            match self.port_refuses(&addresses) {
                Ok(()) => proof.push(format!("{} refuses connections", self.spec.address)),
                Err(why) => return ProcessState::Unclear { why },
            }
        }
        ProcessState::Dead { proof }
    }

    /// The state of a node whose data directory holds no data. It is unclear, unless the node's process is found, or the
    /// data is known to be lost and nothing listens on the port.
    fn state_without_data(&self) -> ProcessState {
        let folder = self.spec.data_dir.display();
        let is_port_closed = || self.addresses().is_ok_and(|all| self.port_refuses(&all).is_ok());
        match (processes::find(&self.spec), self.lost_data()) {
            (Ok(Some(found)), _) => ProcessState::Running { pid: Some(found.pid) },
            (Ok(None), Some(what)) if is_port_closed() => {
                let loss = format!("{folder} {what}, on the file system that held the node's data");
                ProcessState::Emptied { proof: vec![loss, "no process of it is alive".into()] }
            }
            _ => {
                let why = format!(
                    "{folder} holds no data of a node: it was never started here, or its disk is not mounted; mount the disk, and start the node by hand once (if its data is gone for good, it rejoins once the others have a leader)"
                );
                ProcessState::Unclear { why }
            }
        }
    }

    /// Like `probe`, but also recognizes a stop on purpose that left no mark, from the node's goodbye or from systemd.
    pub fn probe_with_goodbye(&self, goodbye: Option<Timestamp>) -> ProcessState {
        use ProcessState::{Dead, Emptied, Paused, Running, Unclear};
        let state = self.probe();
        let is_alive = match state {
            Running { .. } | Paused { .. } => true,
            Dead { .. } | Emptied { .. } | Unclear { .. } => false,
            // The stop is already known, or the node is on another host.
            _ => return state,
        };

        // A goodbye from before the last start came from an earlier process. A goodbye from before the last boot does
        // not count either, because a node that was stopped for a reboot should run again.
        let started_at = self.started_at();
        let booted_at = procfs::boot_time_secs().ok().and_then(|at| Timestamp::from_second(at as i64).ok());
        if !is_alive
            && let Some(at) = goodbye
            && is_since(at, booted_at)
            && is_since(at, started_at)
        {
            return announced_stop(at);
        }

        let Some(unit) = self.spec.unit.as_deref() else { return state };
        let Some(at) = self.track_stop_request(unit, is_alive, started_at) else { return state };
        let proof = vec![format!("systemd: {unit} was told to stop at {at}")];
        ProcessState::Stopped { at_ms: Some(unix_ms(at)), proof }
    }

    /// When systemd was told to stop the node's unit, if that was after the node's last start.
    ///
    /// The answer is remembered while the process lives. A stuck node neither writes its mark nor exits, so systemd may
    /// kill it, and that must not look like a crash afterwards.
    fn track_stop_request(
        &self,
        unit: &str,
        is_alive: bool,
        started_at: Option<Timestamp>,
    ) -> Option<Timestamp> {
        let was_marked = self.spec.data_dir.join(stop_mark::FILE).exists();
        let reported = self.systemd.stopped_at(unit, was_marked).filter(|at| is_since(*at, started_at));

        let mut stopping_since = self.stopping_since.lock();
        if is_alive {
            *stopping_since = reported;
        }
        let remembered = stopping_since.filter(|at| is_since(*at, started_at));
        reported.or(remembered)
    }

    /// Starts the process. Its state is checked again under a lock that only one starter holds.
    pub fn start(&self) -> Result<StartOutcome, RecoveryError> {
        let guard = self.take_start_lock()?;
        match self.probe_with_goodbye(None) {
            ProcessState::Dead { .. } | ProcessState::Emptied { .. } => {}
            ProcessState::Running { pid } => {
                let pid = pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
                return Err(self.not_started(format!("it runs{pid}")));
            }
            ProcessState::Starved { pid } | ProcessState::Paused { pid } => {
                return Err(self.not_started(format!("it is there, and paused (pid {pid})")));
            }
            ProcessState::Stopped { .. } => {
                return Err(self.not_started("it was stopped on purpose".into()));
            }
            ProcessState::Unclear { why } | ProcessState::Pending { why } => {
                return Err(self.not_started(why));
            }
            ProcessState::NoActuator | ProcessState::NotAsked => {
                return Err(self.not_started("its data directory was not checked".into()));
            }
        }
        let started = self.spawn_and_wait()?;
        drop(guard);
        Ok(started)
    }

    /// Ends a stuck process and starts it again. The process is left running unless checks show that the node can start
    /// again. `required_proof` selects those checks.
    pub fn restart(
        &self,
        required_proof: StartProof,
        called_off: &CancellationToken,
    ) -> Result<StartOutcome, RecoveryError> {
        let guard = self.take_start_lock()?;
        let pid = self.pid_to_restart()?;
        self.check_before_kill(pid, required_proof, called_off)?;
        self.kill_stuck_process(pid)?;
        let started = self.start_after_kill(pid)?;
        drop(guard);
        Ok(started)
    }

    /// The pid of the node's process. Fails if that process is not this daemon's to restart.
    fn pid_to_restart(&self) -> Result<i32, RecoveryError> {
        if let ProcessState::Stopped { .. } = self.probe_with_goodbye(None) {
            return Err(self.not_started("it is being stopped on purpose".into()));
        }
        if let Some(why) = &self.spec.run_by_other {
            return Err(self.not_started(format!("it can't be started again from here: {why}")));
        }
        let Lock::Held(Some(pid)) = self.test_lock() else {
            let folder = self.spec.data_dir.display();
            return Err(self.would_not_start(format!("no process that this daemon can see holds {folder}")));
        };
        Ok(pid)
    }

    /// Checks that the node would start again, and that the restart is still wanted.
    fn check_before_kill(
        &self,
        pid: i32,
        required_proof: StartProof,
        called_off: &CancellationToken,
    ) -> Result<(), RecoveryError> {
        let node = &self.spec.node;
        let was_paused = processes::pid_is_paused(pid);
        let can_launch = match self.starting_unit() {
            Some(unit) => self.systemd.unloadable(unit).map_or(Ok(()), Err),
            // The new process will need its log file.
            None => self.open_log().map(drop).map_err(|e| e.to_string()),
        };
        let checked = can_launch.and_then(|()| start_check::check(&self.spec, pid, required_proof));

        // The checks take time, in which the process may have resumed or an operator may have stepped in. The restart is
        // then called off, whatever the checks have found.
        let has_resumed = was_paused && !processes::pid_is_paused(pid);
        if has_resumed || called_off.is_cancelled() {
            let why = if has_resumed { "it is no longer paused" } else { "an operator stepped in" };
            return Err(RecoveryError::CalledOff { step: format!("restart {node}"), why: why.into() });
        }
        checked.map_err(|why| self.would_not_start(why))?;
        Ok(())
    }

    /// Saves a report on the process's threads, and kills the process.
    fn kill_stuck_process(&self, pid: i32) -> Result<(), RecoveryError> {
        let node = &self.spec.node;
        let failed = |why| self.restart_failed(why);
        let report = stop::save_threads(pid, node, &self.recovery_dir.join("threads")).map_err(failed)?;
        program::passing!(warn, %node, pid, threads = %report.display(), "killing the stuck process");

        let still_holds_lock = || matches!(self.test_lock(), Lock::Held(Some(holder)) if holder == pid);
        stop::kill(pid, still_holds_lock).map_err(failed)?;
        Ok(())
    }

    /// Starts the node after its process was killed, and waits until a new process holds the lock.
    fn start_after_kill(&self, killed_pid: i32) -> Result<StartOutcome, RecoveryError> {
        let is_new = |holder: i32| holder != killed_pid;
        if let Lock::Held(_) = self.test_lock() {
            // The node's unit, or another daemon, has already started it.
            return self.wait_for_lock(Instant::now(), is_new, || None);
        }
        let Some(unit) = self.starting_unit() else { return self.spawn_and_wait() };

        // Restart the unit rather than start it, because its other processes may keep it active.
        self.systemd.restart(unit).map_err(|why| self.restart_failed(why))?;
        self.wait_for_lock(Instant::now(), is_new, self.unit_end_check(unit))
    }

    /// The node's unit, if this daemon starts the node through it.
    fn starting_unit(&self) -> Option<&str> {
        if self.spec.by_unit { self.spec.unit.as_deref() } else { None }
    }

    fn would_not_start(&self, why: String) -> RecoveryError {
        RecoveryError::WouldNotStart { node: self.spec.node.clone(), why }
    }

    fn restart_failed(&self, why: String) -> RecoveryError {
        RecoveryError::StepFailed { step: format!("restart the process of {}", self.spec.node), why }
    }

    /// Starts the node through its unit, in a new unit or as a child, and waits until it has locked its data directory.
    fn spawn_and_wait(&self) -> Result<StartOutcome, RecoveryError> {
        if let Some(why) = &self.spec.run_by_other {
            return Err(self.not_started(format!("it can't be started from here: {why}")));
        }
        self.inquiry.lock().forget_process();
        let last_holder = match self.test_lock() {
            Lock::Free(pid) => pid,
            _ => None,
        };

        if let Some(unit) = self.starting_unit() {
            let began = Instant::now();
            self.systemd.start(unit).map_err(|why| self.start_failed(why))?;
            return self.wait_for_lock(
                began,
                |holder| Some(holder) != last_holder,
                self.unit_end_check(unit),
            );
        }

        let launch =
            Launch::of(&self.spec).map_err(|why| self.start_failed(format!("can't be run: {why}")))?;
        let log = self.open_log()?;
        if launch_record::is_a_system_service() {
            return self.run_in_own_unit(&launch, last_holder);
        }
        self.run_as_child(&launch, log, last_holder)
    }

    /// Starts the node as a child of this daemon. `last_holder` is the pid that last held the data directory.
    fn run_as_child(
        &self,
        launch: &Launch,
        log: File,
        last_holder: Option<i32>,
    ) -> Result<StartOutcome, RecoveryError> {
        let errors = log.try_clone().map_err(|e| RecoveryError::file("can't use", &self.spec.log_file, e))?;
        let mut command = launch.command(Path::new(&launch.words[0]));
        command.args(&launch.words[1..]).stdout(log).stderr(errors).process_group(0);

        // Each child gets its own slot: the previous child's exit may still be on its way.
        let slot = Arc::new(Mutex::new(None));
        *self.last_child_end.lock() = slot.clone();
        let began = Instant::now();
        let child = command.spawn().map_err(|e| self.start_failed(format!("can't be run: {e}")))?;
        let pid = child.id();

        let waiter_slot = slot.clone();
        let log_file = self.spec.log_file.clone();
        let secrets = launch.secrets();
        let waiter =
            std::thread::Builder::new().name(format!("wait-{}", self.spec.node)).stack_size(256 * 1024);
        let waiting = waiter.spawn(move || {
            let ended = ChildEnd::wait_for(child, &log_file, &secrets);
            *waiter_slot.lock() = Some(ended);
        });
        waiting.map_err(|e| {
            self.start_failed(format!("runs as pid {pid}, but this daemon can't wait for it: {e}"))
        })?;

        // Accept any new holder of the lock, because the command may be a script that starts the node as its child.
        let is_new = |holder: i32| u32::try_from(holder) == Ok(pid) || Some(holder) != last_holder;
        self.wait_for_lock(began, is_new, || slot.lock().as_ref().map(|end| end.error.clone()))
    }

    /// Waits until a new process holds the lock and has written its pid into the file. `why_ended` returns the reason once
    /// the started process has ended, and the wait then fails.
    fn wait_for_lock(
        &self,
        began: Instant,
        is_new: impl Fn(i32) -> bool,
        why_ended: impl Fn() -> Option<String>,
    ) -> Result<StartOutcome, RecoveryError> {
        loop {
            let end_reason = why_ended();
            // A new holder counts as success even if the started process has ended: another daemon may have been
            // faster.
            if let Lock::Held(Some(pid)) = self.test_lock()
                && is_new(pid)
            {
                let pid = u32::try_from(pid).unwrap_or_default();
                return Ok(StartOutcome { pid: Some(pid), took_ms: began.elapsed().as_millis() as u64 });
            }
            if let Some(why) = end_reason {
                return Err(RecoveryError::EndedAtStart { node: self.spec.node.clone(), why });
            }
            if began.elapsed() > LOCK_LIMIT {
                return Err(self.start_failed(format!(
                    "was run, but nothing locked {} within {} s",
                    self.spec.data_dir.display(),
                    LOCK_LIMIT.as_secs()
                )));
            }
            std::thread::sleep(LOCK_POLL);
        }
    }

    /// Returns a function that says why the unit has ended, if it has. It asks systemd at most once per `UNIT_POLL`.
    fn unit_end_check(&self, unit: &str) -> impl Fn() -> Option<String> {
        let asked = Cell::new(Instant::now());
        let unit = unit.to_owned();
        move || {
            if asked.get().elapsed() < UNIT_POLL {
                return None;
            }
            let ended = self.systemd.ended(&unit);
            asked.set(Instant::now());
            ended
        }
    }

    /// Starts the node in a transient systemd unit. `last_holder` is the pid that last held the data directory.
    fn run_in_own_unit(
        &self,
        launch: &Launch,
        last_holder: Option<i32>,
    ) -> Result<StartOutcome, RecoveryError> {
        let began = Instant::now();
        // Pass the log file only if no untrusted user can change its path: systemd opens it as root, and follows
        // symlinks.
        let log_file = Some(&*self.spec.log_file);
        let log_file = log_file.filter(|file| launch::foreign_writer(file, &self.spec.trusted).is_none());
        let process = OwnUnit { node: &self.spec.node, launch, log_file };
        let secrets = launch.secrets();
        let unit = self.systemd.run(&process).map_err(|why| self.start_failed(secrets.hide(&why)))?;
        let unit_ended = self.unit_end_check(&unit);
        let why_ended = || {
            let ending = secrets.hide(&unit_ended()?);
            Some(launch::after_last_line(&ending, &self.spec.log_file, &secrets))
        };
        self.wait_for_lock(began, |holder| Some(holder) != last_holder, why_ended)
    }

    /// Tests the lock that a live coordinator holds.
    fn test_lock(&self) -> Lock {
        let path = self.spec.data_dir.join("LOCK");
        let identity = self.spec.data_dir.join("identity.json");
        let mut file = match paths::open(&path, OFlags::RDONLY) {
            Ok(file) => file,
            Err(e) if e.kind() == ErrorKind::NotFound => return Lock::Missing,
            Err(e) => return Lock::Unclear(format!("can't open {}: {e}", path.display())),
        };
        let found = match file.metadata() {
            Ok(found) if found.is_file() => found,
            Ok(_) => return Lock::Unclear(format!("{} is no file", path.display())),
            Err(e) => return Lock::Unclear(format!("can't look at {}: {e}", path.display())),
        };

        let mut text = String::new();
        let pid = match Read::by_ref(&mut file).take(64).read_to_string(&mut text) {
            Ok(_) => text.split_whitespace().next().and_then(|word| word.parse().ok()),
            Err(_) => None,
        };

        match file.try_lock_shared() {
            // The lock is released when the file is closed, on return.
            Ok(()) => match identity.try_exists() {
                Ok(true) => Lock::Free(pid),
                Ok(false) => Lock::Missing,
                Err(e) => Lock::Unclear(format!("can't look at {}: {e}", identity.display())),
            },
            Err(TryLockError::WouldBlock) => Lock::Held(pid.filter(|pid| processes::has_open(*pid, &found))),
            Err(TryLockError::Error(e)) => Lock::Unclear(format!("can't test {}: {e}", path.display())),
        }
    }

    fn addresses(&self) -> std::io::Result<Vec<SocketAddr>> {
        client::names::lookup_blocking(&self.spec.address, LOOKUP_LIMIT)
    }

    /// Succeeds if every address refuses connections. Only a refusal proves that nothing listens.
    fn port_refuses(&self, addresses: &[SocketAddr]) -> Result<(), String> {
        let address = &self.spec.address;
        for target in addresses {
            match TcpStream::connect_timeout(target, CONNECT_LIMIT) {
                Ok(_) => return Err(format!("its lock is free, but something listens on {target}")),
                Err(e) if e.kind() == ErrorKind::ConnectionRefused => {}
                Err(e) => return Err(format!("its lock is free, but {target} does not refuse: {e}")),
            }
        }
        if addresses.is_empty() { Err(format!("{address} has no address")) } else { Ok(()) }
    }

    /// Takes the lock that keeps two daemons from starting the node at once. The pid in the file is only for people.
    fn take_start_lock(&self) -> Result<File, RecoveryError> {
        let path = &self.start_lock;
        let mut file = paths::open(path, OFlags::WRONLY | OFlags::CREATE)
            .map_err(|e| RecoveryError::file("can't open", path, e))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(self.not_started("another start is under way".into()));
            }
            Err(TryLockError::Error(e)) => return Err(RecoveryError::file("can't lock", path, e)),
        }
        // Ignore a failed write, as on a full disk: the lock works without the pid.
        let _ = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
        Ok(file)
    }

    /// The node's log file, rotated if it has grown.
    fn open_log(&self) -> Result<File, RecoveryError> {
        let path = &self.spec.log_file;
        let open = || paths::open(path, OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE);
        let rotated = || {
            if let Some(folder) = path.parent().filter(|folder| !folder.exists()) {
                paths::folder(folder)?;
            }
            if open()?.metadata()?.len() > MAX_LOG_BYTES {
                // `into_file` rotates a full file. Its handle is dropped, because `open` must check the path.
                RotatingFile::new(path, FileLimits::new(MAX_LOG_BYTES, MAX_OLD_LOGS)).into_file()?;
            }
            open()
        };
        rotated().map_err(|e| RecoveryError::file("can't open", path, e))
    }

    fn not_started(&self, why: String) -> RecoveryError {
        RecoveryError::NotStarted { node: self.spec.node.clone(), why }
    }

    fn start_failed(&self, why: String) -> RecoveryError {
        let command = self.spec.shown();
        RecoveryError::StartFailed { node: self.spec.node.clone(), command, why }
    }
}

/// The state of a node whose process holds the lock. With a stop mark, the process is ending on purpose.
fn state_of_lock_holder(pid: Option<i32>, mark: Option<StopMark>) -> ProcessState {
    if let Some(mark) = mark {
        let pid_note = pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
        let proof = vec![format!("its process{pid_note} was asked to stop and is ending")];
        return ProcessState::Stopped { at_ms: Some(unix_ms(mark.at)), proof };
    }
    match pid {
        Some(pid) if processes::pid_is_paused(pid) => ProcessState::Paused { pid },
        _ => ProcessState::Running { pid },
    }
}

/// The state of a node that told its peers that it stops.
pub fn announced_stop(at: Timestamp) -> ProcessState {
    let proof = vec!["it told its peers that it was stopping".to_owned()];
    ProcessState::Stopped { at_ms: Some(unix_ms(at)), proof }
}

/// Whether `at` is no earlier than `moment`. True if the moment is unknown.
fn is_since(at: Timestamp, moment: Option<Timestamp>) -> bool {
    moment.is_none_or(|moment| moment <= at)
}

fn unix_ms(at: Timestamp) -> u64 {
    u64::try_from(at.as_millisecond()).unwrap_or(0)
}
