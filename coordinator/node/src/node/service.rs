//! Whether this node would accept a task, persist it and serve a read.
//!
//! Each question has its own method, which gives the reason if the answer is no:
//!
//! | question | method |
//! |---|---|
//! | May anything be written in the data directory? | `disk_obstacle` |
//! | Would a new log entry reach the disk, and survive a restart? | `cannot_persist` |
//! | May this command be proposed? | `admit` |
//! | Would a new task be accepted? | `refuses` |
//! | May a read rely on this node's state? | `unreadable` |
//! | Should clients use this node? | `not_ready` |
//!
//! A node's log is *lost* if it is damaged or its files were deleted, because it would not survive a restart.
//!
//! Invariant: nothing here waits for the disk, the state machine's lock or another node.

use super::Node;
use crate::capacity::grows_the_log;
use crate::error::NodeError;
use crate::raft::self_check::SelfCheck;
use api::cluster::Role;
use api::service::{Containment, Obstacle, Reason};
use coordinator_core::command::Command;
use coordinator_core::fence::LEASE;
use std::time::{Duration, Instant};

impl Node {
    /// The command line that runs a repair on this node.
    pub fn repair_command_line(&self, repair: &str) -> String {
        format!("holdfast node {repair} {}", self.address_word(&self.shared.address))
    }

    /// A member's address as the argument of a command.
    pub(crate) fn address_word(&self, address: &str) -> String {
        program::shell::address_word(address, self.shared.limits.uses_tls)
    }

    /// What the Raft thread has measured.
    pub fn self_check(&self) -> SelfCheck {
        self.shared.check.lock().clone()
    }

    /// Starts a containment: a temporary measure, such as longer election timeouts or sending reads to other nodes.
    pub fn contain(&self, containment: Containment) {
        self.shared.check.lock().contained = Some((containment, Instant::now()));
    }

    /// Records the result of an integrity check of the records in memory. `sound` is true if they are undamaged.
    pub fn state_checked(&self, sound: bool) {
        self.shared.check.lock().altered = !sound;
    }

    /// The slowest sync of the last seconds.
    pub fn recent_sync(&self) -> Duration {
        self.shared.writer.disk.lock().recent_sync()
    }

    /// Whether this node's cluster has ever accepted a client's write, or was restored from a backup.
    pub fn held_client_data(&self) -> bool {
        self.shared.settings.summary().held_client_data
            || self.shared.stray.has_noted_client_data()
            || self.restored_from().is_some()
    }

    /// Why an entry would not reach this node's disk, or not survive a restart: the log is lost, or there is a
    /// [`Node::disk_obstacle`].
    pub fn cannot_persist(&self) -> Option<Obstacle> {
        let lost_log = self.shared.writer.disk.lock().loss();
        lost_log.or_else(|| self.disk_obstacle())
    }

    /// Why nothing should be written in the data directory now: the data was deleted, the disk is full, or writes fail
    /// or hang.
    pub fn disk_obstacle(&self) -> Option<Obstacle> {
        self.data_removed()
            .or_else(|| self.capacity().disk_obstacle())
            .or_else(|| self.shared.writer.blockage())
    }

    /// Whether writes fail for a used-up quota, on a disk that has room.
    pub fn exceeds_quota(&self) -> bool {
        self.capacity().disk_obstacle().is_none() && self.shared.writer.disk.lock().exceeds_quota()
    }

    /// Returns an obstacle if the node's data was deleted from the disk.
    pub(super) fn data_removed(&self) -> Option<Obstacle> {
        self.shared.writer.disk.lock().loss().filter(|loss| loss.reason == Reason::DataRemoved)
    }

    /// How many tasks count toward the setting `unfinished_tasks`.
    pub fn unfinished_tasks(&self) -> u64 {
        self.shared.settings.summary().unfinished_tasks
    }

    /// Why this node refuses a new task, or would if it led. Of several reasons, the first one below is returned. So
    /// maintenance mode never hides a fault.
    pub fn refuses(&self) -> Option<Obstacle> {
        let view = self.view();
        if matches!(view.role, Role::Uninitialised | Role::Joining | Role::Failed | Role::Removed) {
            return Some(Reason::NotMember.because(self.not_participating().to_string()));
        }

        let summary = self.shared.settings.summary();
        let unfinished = summary.unfinished_tasks;
        let limit = self.settings().unfinished_tasks;
        let at_limit = || format!("{unfinished} of {limit} unfinished tasks (setting unfinished_tasks)");
        self.fenced()
            .or_else(|| self.disk_obstacle())
            .or_else(|| self.capacity().majority_obstacle())
            .or_else(|| self.capacity().memory_obstacle())
            .or_else(|| view.leader.is_none().then(|| Reason::NoLeader.because("no leader is known")))
            .or_else(|| self.no_durable_majority().map(|why| Reason::Other.because(why)))
            .or_else(|| summary.maintenance.then(|| Reason::Maintenance.because("maintenance mode is on")))
            .or_else(|| (unfinished >= limit).then(|| Reason::TaskLimit.because(at_limit())))
    }

    /// Why clients' writes are refused, if so many voters have lost their logs that no majority of intact logs
    /// remains.
    pub fn no_durable_majority(&self) -> Option<String> {
        self.shared.settings.durability.refusal()
    }

    /// Refuses a command in these cases:
    ///
    /// - Too few voters have an intact log, unless the repair of a log needs the command.
    /// - There is too little disk space or memory for the command.
    /// - The command grows the log, and the data directory was removed or the disk has failed.
    ///
    /// A write that is merely stalled is no reason to refuse, because it may still finish.
    pub(super) fn admit(&self, command: &Command) -> Result<(), NodeError> {
        if let Some(why) = self.no_durable_majority()
            && !serves_repair(command)
        {
            return Err(NodeError::NoDurableMajority(why));
        }
        self.capacity().admit(command)?;

        let obstacle = {
            let disk = self.shared.writer.disk.lock();
            let data_removed = disk.loss().filter(|loss| loss.reason == Reason::DataRemoved);
            data_removed.or_else(|| disk.failure())
        };
        if !grows_the_log(command) {
            return Ok(());
        }
        match obstacle {
            Some(Obstacle { reason: Reason::DiskFull, detail }) => Err(NodeError::DiskFull { why: detail }),
            Some(obstacle) => Err(NodeError::Refusing(obstacle)),
            None => Ok(()),
        }
    }

    /// Why no read may rely on this node's state.
    pub(super) fn unreadable(&self) -> Option<String> {
        let divergence = self.shared.check.lock().divergence();
        if let Some(why) = self.shared.life.under_repair() {
            return Some(why);
        }
        divergence
            .map(|why| format!("{why} (to replace the state: {})", self.repair_command_line("force-sync")))
    }

    /// Why clients should use another node, whatever this one's role is.
    pub fn not_ready(&self) -> Option<String> {
        let check = self.self_check();
        let leader = self.view().leader;
        let leader_is_unreachable =
            self.peers().iter().any(|peer| Some(&peer.node_id) == leader.as_ref() && !peer.reachable);
        let sheds_reads = check.containment().is_some_and(|containment| containment.shed_reads);

        if let Some(why) = self.unreadable() {
            Some(why)
        } else if let Some(fence) = self.fenced() {
            Some(fence.detail)
        } else if check.isolated || leader_is_unreachable {
            Some("it is cut off from its cluster".into())
        } else if self.transport().is_some_and(|transport| transport.awaits_dns()) {
            Some("it has just started, and is not yet connected both ways with every running peer".into())
        } else if sheds_reads {
            Some("a containment sends reads to other nodes".into())
        } else {
            None
        }
    }
}

/// Commands that the repair of a lost log needs, and that therefore must not wait for a majority of intact logs.
pub(super) fn serves_repair(command: &Command) -> bool {
    match command {
        // The repair takes this lease, and no other.
        Command::NamedLease { name, .. } => name == LEASE,
        _ => matches!(command, Command::Checkpoint | Command::RaiseVersion { .. }),
    }
}
