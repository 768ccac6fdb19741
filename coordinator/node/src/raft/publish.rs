//! Turns the replica's status into the [`RaftView`] that the rest of the program reads.

use crate::raft::election_lines::ElectionLines;
use crate::raft::member_directory::MemberDirectory;
use crate::raft::transport::Transport;
use api::cluster::Role;
use coordinator_core::replica::{Place, ReplicaStatus};
use raft::StateRole;
use std::sync::Arc;
use tokio::sync::watch;

/// Why a *suspect* node, whose log lost its last record in a crash, does not vote.
const LOST_END: &str = "the log lost its last record in a crash; the node votes again once it has caught up";
/// Why a node that joined is not a member in its own log yet.
const CATCHING_UP: &str = "catching up with the cluster it joined";

/// What Raft says of itself. The `Driver` publishes it after every pass of its loop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftView {
    pub role: Role,
    /// The reason, if the role is not one that serves.
    pub role_detail: Option<String>,
    /// What an operator should do while the node votes with a lost log.
    pub lost_log_instruction: Option<String>,
    /// Node id of the leader.
    pub leader: Option<String>,
    /// True once this leader has applied an entry of its own term.
    pub leader_ready: bool,
    pub term: u64,
    pub commit_index: u64,
    /// First index of the log.
    pub first_index: u64,
    /// Last index of the log.
    pub last_index: u64,
    /// Index of the newest snapshot.
    pub snapshot_index: u64,
    pub leader_changes: u64,
}

impl RaftView {
    /// The view before Raft runs.
    pub fn begin() -> RaftView {
        RaftView {
            role: Role::Uninitialised,
            role_detail: Some(api::start::STARTING.into()),
            lost_log_instruction: None,
            leader: None,
            leader_ready: false,
            term: 0,
            commit_index: 0,
            first_index: 1,
            last_index: 0,
            snapshot_index: 0,
            leader_changes: 0,
        }
    }
}

/// Publishes the view of one replica.
pub struct Publisher {
    view: Arc<watch::Sender<RaftView>>,
    transport: Arc<Transport>,
    directory: Arc<MemberDirectory>,
    /// The Raft id of the last known leader, or 0 before the first one.
    last_leader: u64,
    election_lines: ElectionLines,
    /// Each peer's Raft id and match index, as they were last passed to the transport.
    matched: Vec<(u64, u64)>,
}

impl Publisher {
    /// A publisher of one replica.
    pub fn new(
        view: Arc<watch::Sender<RaftView>>,
        transport: Arc<Transport>,
        directory: Arc<MemberDirectory>,
    ) -> Publisher {
        Publisher {
            view,
            transport,
            directory,
            last_leader: 0,
            election_lines: ElectionLines::default(),
            matched: Vec::new(),
        }
    }

    /// Node id of a member.
    pub fn name_of(&self, raft_id: u64) -> Option<String> {
        self.directory.name_of(raft_id)
    }

    /// Where a member is reached.
    pub fn address_of(&self, raft_id: u64) -> String {
        self.directory.address_of(raft_id).unwrap_or_default()
    }

    /// Says why this suspect node does not vote. `awaited` lists the voters that have yet to say where their logs end.
    fn explain_suspect_role(&self, awaited: &[u64]) -> String {
        if awaited.is_empty() {
            return LOST_END.to_owned();
        }
        let name = |id: &u64| self.directory.name_of(*id).unwrap_or_else(|| format!("member {id}"));
        let names: Vec<String> = awaited.iter().map(name).collect();
        format!(
            "the log lost its last record in a crash, there is no leader, and the end of the log of {} is unknown: \
             start it, or if it is gone for good, see `coordinator recover-quorum`",
            names.join(", ")
        )
    }

    /// Publishes the replica's status. Watchers wake only if the role, the leader, its readiness or the term changed.
    ///
    /// `matched` has each peer's Raft id and match index, if this node leads. `awaited` lists the voters that a suspect
    /// node waits for, to learn where their logs end. `lost_log` says why a node with a damaged log still votes.
    pub fn publish(
        &mut self,
        status: &ReplicaStatus,
        matched: &[(u64, u64)],
        awaited: &[u64],
        lost_log: Option<super::damage::LostLog>,
    ) {
        // The peers' match indexes must be available whenever the view says that this node leads. So a leader publishes
        // them before the view, and a former leader clears them only after the view, at the end of this function.
        if status.role == StateRole::Leader {
            self.publish_matched(matched);
        }

        let changed_leader = status.leader != 0 && status.leader != self.last_leader;
        if changed_leader {
            self.last_leader = status.leader;
        }

        // `Place` says whether this node is a voter, a learner or not yet a member in its own log.
        let role = match status.role {
            _ if status.suspect => Role::Suspect,
            StateRole::Leader => Role::Leader,
            _ if status.place == Place::Learner => Role::Learner,
            _ if status.place == Place::None => Role::Joining,
            StateRole::Follower => Role::Follower,
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
        };
        let leader = match status.leader {
            0 => None,
            id => self.directory.name_of(id),
        };
        self.election_lines.log_changes(status, leader.as_deref());

        self.view.send_if_modified(|view| {
            // The node may have been halted meanwhile. The replica's role must not overwrite that.
            if matches!(view.role, Role::Failed | Role::Removed) {
                return false;
            }

            let (detail, instruction) = match (role, lost_log) {
                (Role::Suspect, _) => (Some(self.explain_suspect_role(awaited)), None),
                (Role::Joining, _) => (Some(CATCHING_UP.to_owned()), None),
                (_, Some(lost)) => (Some(lost.detail), lost.instruction),
                (_, None) => (None, None),
            };
            let wakes_watchers = (&view.role, &view.leader, view.term, view.leader_ready)
                != (&role, &leader, status.term, status.leader_ready);

            view.role = role;
            view.role_detail = detail;
            view.lost_log_instruction = instruction;
            view.leader = leader;
            view.leader_ready = status.leader_ready;
            view.term = status.term;
            view.commit_index = status.commit;
            view.first_index = status.first;
            view.last_index = status.last;
            view.snapshot_index = status.snapshot;
            view.leader_changes += u64::from(changed_leader);
            wakes_watchers
        });

        self.publish_matched(matched);
    }

    fn publish_matched(&mut self, matched: &[(u64, u64)]) {
        if self.matched != matched {
            self.matched = matched.to_vec();
            self.transport.set_matched(matched);
        }
    }
}
