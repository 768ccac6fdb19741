//! IO. Collects the last words of a node on this host: how it ended, and whether its disk and its program work.
//!
//! The exit has three possible sources: the node's systemd unit, this daemon as the parent of the process, and the
//! `ExitWatch` that the daemon opens on every running node. "The lock" is the lock on the node's data directory.

use super::background::Background;
use super::exit_watch::ExitWatch;
use super::program_trial::ProgramTrial;
use super::{ChildEndSlot, Lock, ProcessActuator, disk_probe};
use crate::act::launch::Launch;
use crate::act::launch_record;
use crate::act::service::UnitExit;
use crate::observe::observation::ProcessState;
use api::condition::Condition;
use api::last_words::{BrokenProgram, DiskFault, DiskState, Exit, LastWords};
use program::condition::Reason;
use program::stop_mark::{self, StopMark};
use std::time::Duration;
use triage::diagnosis::last_words::describe_program;
use triage::evidence::exits::describe_exit;

/// How long the result of a test write to the disk stays valid.
const DISK_MAX_AGE: Duration = Duration::from_secs(1);
/// How long a round waits for the test write. A disk that refuses does so at once, and a slow disk must not delay a restart.
const DISK_WAIT: Duration = Duration::from_millis(100);

/// What the daemon keeps from round to round, in order to explain the end of one node's process.
#[derive(Debug, Default)]
pub(super) struct Inquiry {
    /// The boot nonce (a random id of one start) of the process that last answered, and the watch on that process.
    watched: Option<(String, ExitWatch)>,
    /// The last exit that systemd reported, so that the journal is read once for each.
    unit_exit: Option<UnitExit>,
    /// The test write to the disk, and the fault that it last found.
    disk: Background<Option<DiskFault>>,
    /// The test of whether the node's program can start.
    program: ProgramTrial,
}

impl Inquiry {
    /// Forgets the last process, because another one is being started.
    pub(super) fn forget_process(&mut self) {
        self.watched = None;
    }
}

/// The exit of a process, as its parent has seen it. The parent is systemd or this daemon.
struct ExitSeenByParent {
    pid: i32,
    exit: Exit,
}

impl ProcessActuator {
    /// Watches the process that has just answered, so that its end can be explained.
    pub fn watch(&self, reported_pid: u32, boot_nonce: &str) {
        let mut inquiry = self.inquiry.lock();
        // The node is up, so forget what was found out while it was down. Only the watch is kept, if it is on this same
        // start of the node. The nonce shows that, because a node that restarts itself keeps its pid.
        let current_watch = inquiry.watched.take().filter(|(nonce, _)| nonce == boot_nonce);
        *inquiry = Inquiry::default();
        if let Some((nonce, mut watch)) = current_watch {
            watch.note_alive();
            inquiry.watched = Some((nonce, watch));
            return;
        }

        // This is a new process. Forget the exit of an earlier child, which must not be taken for this process's exit.
        *self.child_end_slot().lock() = None;
        let node_pid = i32::try_from(reported_pid).ok().filter(|pid| self.is_process_of_node(*pid));
        inquiry.watched = node_pid.and_then(ExitWatch::open).map(|watch| (boot_nonce.to_owned(), watch));
    }

    /// The slot that gets the exit of this daemon's most recent child process.
    fn child_end_slot(&self) -> ChildEndSlot {
        self.last_child_end.lock().clone()
    }

    /// Whether `pid` is the node's process on this host. A node in a container reports a pid that means another process here.
    fn is_process_of_node(&self, pid: i32) -> bool {
        self.spec.run_by_other.is_none()
            && matches!(self.test_lock(), Lock::Held(Some(holder)) if holder == pid)
    }

    /// What this host knows of a node that does not answer, and whose process is in this state.
    pub fn last_words(&self, state: &ProcessState) -> LastWords {
        let mut inquiry = self.inquiry.lock();
        let mut words = LastWords::new(&self.spec.node, Exit::default());
        match state {
            ProcessState::Dead { .. } => {
                words.exit = self.last_exit(&mut inquiry);
                words.disk = self.disk_fault(&mut inquiry);
                words.program = self.broken_program(&mut inquiry);
            }
            // systemd is about to restart the node, so this is the last chance to learn how it ended.
            ProcessState::Pending { .. } => words.exit = self.last_exit(&mut inquiry),
            ProcessState::Stopped { .. } => {
                words.program = self.broken_program(&mut inquiry);
                // Skip the disk if the node wrote its stop mark: the disk worked then, and an operator may have made it
                // read-only on purpose since.
                if !self.spec.data_dir.join(stop_mark::FILE).exists() {
                    words.disk = self.disk_fault(&mut inquiry);
                }
            }
            // The state may be unclear because the disk has failed and the lock can't be read. Report only that fault.
            ProcessState::Unclear { .. } => {
                words.disk = self.disk_fault(&mut inquiry).filter(|disk| disk.state == DiskState::Failing);
            }
            // A process that runs without the lock may be a program that hangs at its start, so test the program.
            ProcessState::Running { .. } if matches!(self.test_lock(), Lock::Free(_)) => {
                words.program = self.broken_program(&mut inquiry);
            }
            _ => {}
        }
        words
    }

    /// If the node was stopped on purpose and a later start has failed, the reason for that failure.
    pub fn start_refusal(&self) -> Option<Condition> {
        let mark = StopMark::read(&self.spec.data_dir).ok()??;
        if mark.refusal.is_some() {
            return mark.refusal;
        }

        // Ask systemd about a start after the stop. A process that ends before it has read its config can't add its
        // error to the stop mark.
        let unit_exit = self.unit_exit(&mut self.inquiry.lock()).filter(|unit| unit.began > mark.at)?;
        let message = format!("its last start failed: {}", describe_exit(&unit_exit.exit)?);
        let remedy = "Fix what the error names, in its config or on its host, and start it again.";
        Some(Reason::StartRefused.about("").describe(&message, &remedy))
    }

    /// How the node's latest process has ended. systemd's report is preferred to this daemon's own, and the watch adds
    /// details.
    fn last_exit(&self, inquiry: &mut Inquiry) -> Exit {
        let of_unit = self.unit_exit(inquiry).map(|unit| ExitSeenByParent { pid: unit.pid, exit: unit.exit });
        let child_end = self.child_end_slot().lock().clone();
        let of_child = child_end.map(|child| ExitSeenByParent { pid: child.pid, exit: child.exit });
        let unit_pid = of_unit.as_ref().map(|seen| seen.pid);
        let seen_by_parent = of_unit.or(of_child);

        if let Some((_, watch)) = &mut inquiry.watched
            && self.was_latest_process(watch.pid, unit_pid)
        {
            let of_watched_process = seen_by_parent.filter(|seen| seen.pid == watch.pid);
            return watch.exit(of_watched_process.map(|seen| seen.exit));
        }
        seen_by_parent.map(|seen| seen.exit).unwrap_or_default()
    }

    /// Whether `pid` was the node's latest process. It was not if another process has taken the lock since, or if the
    /// unit has started another process. `unit_pid` is the unit's last process, if that has failed.
    fn was_latest_process(&self, pid: i32, unit_pid: Option<i32>) -> bool {
        let was_last_holder = matches!(self.test_lock(), Lock::Free(Some(holder)) if holder == pid);
        was_last_holder && unit_pid.is_none_or(|unit_pid| unit_pid == pid)
    }

    /// Asks systemd how the unit's last process failed, and caches the answer in `inquiry`.
    fn unit_exit(&self, inquiry: &mut Inquiry) -> Option<UnitExit> {
        let unit = self.starting_unit()?;
        inquiry.unit_exit = self.systemd.failure(unit, inquiry.unit_exit.take());
        inquiry.unit_exit.clone()
    }

    fn disk_fault(&self, inquiry: &mut Inquiry) -> Option<DiskFault> {
        let data_dir = self.spec.data_dir.clone();
        let starts_as_child =
            self.spec.is_startable() && !self.spec.by_unit && !launch_record::is_a_system_service();
        let probe = move || disk_probe::probe(&data_dir, starts_as_child);
        inquiry.disk.refresh(DISK_MAX_AGE, DISK_WAIT, probe)?.clone()
    }

    fn broken_program(&self, inquiry: &mut Inquiry) -> Option<BrokenProgram> {
        // Test the program only if the daemon knows how the node is started. It does not know that for a node that
        // something else runs, nor for a unit whose program and variables it has not learned from a process.
        if self.spec.run_by_other.is_some() || (self.spec.by_unit && !self.spec.learns_command()) {
            return None;
        }
        inquiry.program.failure(Launch::of(&self.spec).ok()?, self.started_at())
    }
}

/// The condition of a node whose program can't start. Monitors and daemons of earlier releases understand it too.
pub fn refusal_of(program: &BrokenProgram) -> Condition {
    let remedy = format!(
        "On its host, install a working program as {}, or put the previous version back. Then start the node.",
        program.path
    );
    Reason::StartRefused.about("").describe(&describe_program(program), &remedy)
}
