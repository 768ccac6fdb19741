//! A log line for every step of an election, on every node.
//!
//! Elections are rare, so these lines are always logged. Each line has the term, by which a reader can follow one
//! election through the logs of all nodes.

use coordinator_core::replica::ReplicaStatus;
use raft::StateRole;

/// Remembers what was logged last.
#[derive(Debug)]
pub struct ElectionLines {
    role: StateRole,
    /// The leader's Raft id, or 0 if no leader is known.
    leader: u64,
    term: u64,
}

impl Default for ElectionLines {
    fn default() -> Self {
        ElectionLines { role: StateRole::Follower, leader: 0, term: 0 }
    }
}

impl ElectionLines {
    /// Logs a line if the role, the leader or the term has changed. `leader_name` is the leader's node id.
    pub fn log_changes(&mut self, status: &ReplicaStatus, leader_name: Option<&str>) {
        if self.role == status.role && self.leader == status.leader && self.term == status.term {
            return;
        }
        let previous_role = self.role;
        *self = ElectionLines { role: status.role, leader: status.leader, term: status.term };

        let term = status.term;
        let last_index = status.last;
        let leader = leader_name.unwrap_or("none");
        match status.role {
            StateRole::PreCandidate if previous_role != status.role => {
                tracing::info!(term, last_index, "no leader responds; starting a pre-vote");
            }
            StateRole::Candidate if previous_role != status.role => {
                tracing::info!(term, last_index, "campaigning")
            }
            StateRole::Leader => tracing::info!(term, last_index, "this node is the leader"),
            StateRole::Follower if status.leader != 0 => {
                tracing::info!(term, leader, last_index, "following");
            }
            StateRole::Follower if previous_role == StateRole::Leader => {
                program::passing!(warn, term, last_index, "lost leadership");
            }
            _ => tracing::debug!(term, leader, last_index, "term or role has changed"),
        }
    }
}
