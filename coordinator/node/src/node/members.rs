//! The cluster's members: who they are, their status, and how they change.
//!
//! A member's *standing* is its [`MemberStatus`]: its role, and how reachable and up to date it is.

use super::Node;
use crate::error::NodeError;
use crate::raft::handshake::PeerHealth;
use crate::raft::identity::{Founding, KnownMembers, Member};
use crate::raft::inbox::AppliedCommand;
use crate::raft::inbox::Input;
use crate::raft::transport::{Listener, RefusalEffect, Transport};
use coordinator_core::machine::members::{MemberChange, MemberRecord, MemberStep, Membership};
use coordinator_core::machine::version::{MACHINE_VERSION, MEMBERS_SINCE};
use coordinator_core::members::MemberStatus;
use coordinator_core::members::checks::MAX_SILENCE_MS;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How long a change waits for the one before it.
const OTHER_CHANGE_LIMIT: Duration = Duration::from_secs(5);

/// How often a waiting change checks whether the one before it is done.
const OTHER_CHANGE_STEP: Duration = Duration::from_millis(20);

/// How long a check of the quorum waits for the members to answer a new leader.
const FIRST_ANSWER_LIMIT: Duration = Duration::from_millis(500);

/// The pause before the members are asked about their histories again.
const HISTORY_STEP: Duration = Duration::from_millis(250);

/// Why the membership was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The proposal did not go through.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The node's id, incarnation or address is invalid; nothing was done.
    #[error("{0}")]
    Invalid(String),
    /// A check forbids it; nothing was done.
    #[error("{0}")]
    Refused(String),
    /// The same request may be retried later; nothing was done.
    #[error("{0}")]
    NotYet(String),
    /// No remaining member has the whole history; nothing was done.
    #[error("{0}")]
    LastHistory(String),
    /// No member has this node id.
    #[error("`{0}` is not a member of this cluster")]
    Unknown(String),
}

impl Node {
    /// The node ids of the voters and of the learners. A node is in both lists while its old incarnation is a voter
    /// and its new incarnation is a learner.
    pub fn members(&self) -> (Vec<String>, Vec<String>) {
        let members = self.membership();
        let voters = sorted_node_ids(&members, members.voters.iter());
        // `learners_next` are the voters that become learners when the current joint configuration ends.
        let learners = sorted_node_ids(&members, members.learners.iter().chain(&members.learners_next));
        (voters, learners)
    }

    /// The members of the log, as far as this node has applied it.
    pub fn membership(&self) -> Membership {
        self.shared.directory.membership()
    }

    /// Every member's standing, sorted by node id. Of two incarnations of one node, the voter comes first.
    pub fn member_standings(&self) -> Vec<MemberStatus> {
        let members = self.membership();
        let peers = self.transport().map(|t| t.health()).unwrap_or_default();
        let own_id = self.raft_id();
        let last_index = self.view().last_index;
        let member_ids = members.all();

        let mut standings = Vec::new();
        for (raft_id, record) in &members.records {
            if !member_ids.contains(raft_id) {
                continue;
            }
            let recorded = self.recorded_standing(&members, *raft_id, record);
            let standing = if *raft_id == own_id {
                self.own_standing(recorded, record, last_index)
            } else if let Some(peer) = peers.iter().find(|peer| peer.raft_id == *raft_id) {
                peer_standing(recorded, peer, last_index)
            } else {
                recorded
            };
            standings.push(standing);
        }

        standings.sort_by(|a, b| a.node_id.cmp(&b.node_id).then(b.voter.cmp(&a.voter)));
        standings
    }

    /// What the log and the member directory say about a member. The fields about its health describe a member that
    /// this node has no contact with. `own_standing` and `peer_standing` replace them.
    fn recorded_standing(&self, members: &Membership, raft_id: u64, record: &MemberRecord) -> MemberStatus {
        let directory = &self.shared.directory;
        MemberStatus {
            raft_id,
            node_id: record.node_id.clone(),
            address: directory.address_of(raft_id).unwrap_or_else(|| record.address.clone()),
            voter: members.voters.contains(&raft_id) || members.outgoing.contains(&raft_id),
            replaces: record.replaces,
            wants_vote: record.wants_vote,
            moved_to: directory.advertised_by(raft_id).filter(|address| *address != record.address),

            own: false,
            reachable: false,
            damaged: false,
            cannot_persist: false,
            silent_ms: u64::MAX,
            lag_entries: None,
            machine_version: None,
        }
    }

    /// Adds what this node knows about itself to its `recorded` standing.
    fn own_standing(&self, recorded: MemberStatus, record: &MemberRecord, last_index: u64) -> MemberStatus {
        let has_moved = self.shared.address != record.address;
        MemberStatus {
            own: true,
            reachable: true,
            cannot_persist: self.cannot_persist().is_some(),
            silent_ms: 0,
            lag_entries: (last_index > 0).then_some(0),
            machine_version: Some(MACHINE_VERSION),
            moved_to: has_moved.then(|| self.shared.address.clone()),
            ..recorded
        }
    }

    /// Every member with its status, for a check of the quorum. Fails unless this node leads, because only a
    /// leader knows the others' logs.
    pub fn standings_as_leader(&self) -> Result<Vec<MemberStatus>, NodeError> {
        if !self.leads() {
            return Err(NodeError::NotLeader);
        }

        let standings = self.member_standings();
        // Check again, because the node may have lost leadership while it read the members.
        if self.leads() { Ok(standings) } else { Err(NodeError::NotLeader) }
    }

    /// Waits briefly until the connected members have answered this node, if it has just become the leader. Until a
    /// member answers, its match index is 0, so its log would seem to be empty.
    ///
    /// Call this before you check that this node leads, or that a caller holds a named lease. Either may change during
    /// the wait.
    pub async fn await_first_answers(&self) {
        let is_awaited = |peer: &PeerHealth| {
            peer.match_index == Some(0) && peer.reachable && !peer.damaged && peer.silent_ms <= MAX_SILENCE_MS
        };
        let deadline = Instant::now() + FIRST_ANSWER_LIMIT;
        while self.transport().is_some_and(|t| t.health().iter().any(is_awaited)) && Instant::now() < deadline
        {
            tokio::time::sleep(OTHER_CHANGE_STEP).await;
        }
    }

    /// The members that are not known to support this machine version.
    pub fn members_before(&self, version: u32) -> Vec<String> {
        let members = self.member_standings().into_iter();
        members
            .filter(|member| member.machine_version.is_none_or(|known| known < version))
            .map(|member| member.node_id)
            .collect()
    }

    /// The members that a joining node talks to until it has the log.
    pub fn known_members(&self) -> KnownMembers {
        to_known_members(&self.membership())
    }

    /// Why this Raft id is no longer a member, if that is still known.
    pub fn removed_member(&self, raft_id: u64) -> Option<String> {
        self.shared.directory.removal_reason(raft_id)
    }

    /// The record the cluster began with.
    pub fn founding(&self) -> Option<Founding> {
        self.shared.founding.read().clone()
    }

    /// Removes a node, and returns a log index at which the node is no longer a member. Works only on the leader.
    ///
    /// A leader that is asked to remove itself transfers leadership and fails with [`NodeError::NotLeader`]. The
    /// caller must then ask the new leader.
    pub async fn remove_member(&self, node_id: &str) -> Result<u64, MembershipError> {
        if self.membership().id_of(node_id).is_none() {
            return Err(MembershipError::Unknown(node_id.to_owned()));
        }
        self.after_other_changes(|| self.try_remove_member(node_id)).await
    }

    /// Like [`Node::remove_member`], but fails instead of waiting if another membership change is under way.
    pub(crate) async fn try_remove_member(&self, node_id: &str) -> Result<u64, MembershipError> {
        let members_read_at_index = self.applied_index();
        let members = self.standings_as_leader()?;
        let membership = self.membership();
        if membership.joint() {
            return Err(NodeError::ChangePending.into());
        }
        if !members.iter().any(|m| m.node_id == node_id) {
            // Another change has removed the node meanwhile.
            return Ok(membership.changed_index);
        }

        let ids = coordinator_core::members::checks::may_remove(&members, node_id)
            .map_err(MembershipError::Refused)?;
        self.check_history_stays(node_id).await.map_err(MembershipError::LastHistory)?;
        if ids.contains(&self.raft_id()) {
            tracing::info!("this node leads and is being removed: transferring leadership first");
            self.transfer(None).await?;
            return Err(NodeError::NotLeader.into());
        }

        tracing::info!(node = node_id, "removing a member");
        let steps = ids.into_iter().map(MemberStep::Remove).collect();
        // `change_members` fills in `wall_ms`.
        let change = MemberChange { steps, records: Vec::new(), wall_ms: 0 };
        Ok(self.change_members(change, members_read_at_index).await?.index)
    }

    /// Calls `attempt`, and retries for a few seconds while another membership change is pending or no remaining
    /// member has the whole history. Each attempt must read the members again.
    ///
    /// Nodes join and get their votes by themselves, and a caller should not have to know of those changes. A leader
    /// that was just elected also assumes a pending change until its first entry is applied.
    pub(crate) async fn after_other_changes<T, F>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, MembershipError>
    where
        F: Future<Output = Result<T, MembershipError>>,
    {
        let deadline = Instant::now() + OTHER_CHANGE_LIMIT;
        loop {
            match attempt().await {
                Err(MembershipError::Node(NodeError::ChangePending)) if Instant::now() < deadline => {
                    tokio::time::sleep(OTHER_CHANGE_STEP).await;
                }
                // Waiting may help: a node that has just joined needs only a moment to copy a short history.
                Err(MembershipError::LastHistory(_)) if Instant::now() < deadline => {
                    tokio::time::sleep(HISTORY_STEP).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// This node's Raft id.
    pub fn raft_id(&self) -> u64 {
        // Prefer the transport. The identity is locked while it is being saved, and status requests must be answered
        // even on a stalled disk.
        if let Some(transport) = self.transport() {
            return transport.raft_id();
        }
        let card = self.identity_card();
        coordinator_core::members::raft_id(&card.node_id, &card.incarnation)
    }

    /// Proposes a change of the membership on this node, which must lead, and waits until it is applied here.
    ///
    /// `members_read_at_index` is the value of [`Node::applied_index`] from just before the caller read the members.
    /// If the members have changed since that index, nothing is done. This method sets `change.wall_ms`.
    pub async fn change_members(
        &self,
        mut change: MemberChange,
        members_read_at_index: u64,
    ) -> Result<AppliedCommand, NodeError> {
        if self.machine().version() < MEMBERS_SINCE {
            return Err(NodeError::Impossible(format!(
                "membership changes need machine version {MEMBERS_SINCE}, but the cluster is at {}: update the program on every node first",
                self.machine().version()
            )));
        }

        change.wall_ms = jiff::Timestamp::now().as_millisecond();
        let (waiter, outcome) = oneshot::channel();
        let conditions = super::orders::for_members();
        self.tell_driver(Input::ChangeMembers {
            change,
            looked_at: members_read_at_index,
            conditions,
            waiter,
        })?;

        let applied = match tokio::time::timeout(super::requests::PROPOSAL_LIMIT, outcome).await {
            Ok(Ok(answer)) => answer?,
            Ok(Err(_)) | Err(_) => return Err(NodeError::UnknownOutcome),
        };
        match applied.reply {
            coordinator_core::command::Reply::Refused { detail, .. } => Err(NodeError::Impossible(detail)),
            _ => Ok(applied),
        }
    }

    /// Follows a membership change in the log: updates the connections, saves the members for the next start, and
    /// stops Raft if this node was removed.
    pub(super) fn members_changed(
        &self,
        members: &Membership,
        transport: &Arc<Transport>,
        local_raft_id: u64,
    ) {
        self.shared.directory.set(members);
        transport.follow_roster();

        // While the log is replayed, the saved members may be newer than these.
        let known = to_known_members(members);
        if known.index > self.shared.bootstrap.known().index {
            self.shared.bootstrap.set_known(known);
        }

        // A missing record alone does not prove a removal, because a new node has no record until it has applied the
        // entry that added it.
        let is_listed_as_removed = members.removed.iter().any(|removed| removed.raft_id == local_raft_id);
        if is_listed_as_removed && !members.records.contains_key(&local_raft_id) {
            self.hear_verdict(
                RefusalEffect::Removed,
                "the log says that this node was removed from the cluster".into(),
            );
        }
    }
}

impl Listener for Node {
    fn on_refusal(&self, verdict: RefusalEffect, why: String) {
        self.hear_verdict(verdict, why);
    }

    fn record_boot(&self, raft_id: u64, boot: (u64, u64)) {
        self.shared.bootstrap.note_boot(raft_id, boot);
    }

    fn recorded_boot(&self, raft_id: u64) -> Option<(u64, Option<u64>)> {
        self.shared.bootstrap.boot_of(raft_id)
    }
}

/// Adds what the transport knows about a peer to its `recorded` standing. `last_index` is the end of this node's log.
fn peer_standing(recorded: MemberStatus, peer: &PeerHealth, last_index: u64) -> MemberStatus {
    let lag_entries = match peer.match_index {
        None => None,
        // A leader uses 0 for every follower that has not answered yet, so this says nothing about the peer's log.
        Some(0) if !peer.reachable => None,
        Some(match_index) => Some(last_index.saturating_sub(match_index)),
    };
    MemberStatus {
        reachable: peer.reachable,
        damaged: peer.damaged,
        cannot_persist: peer.cannot_persist,
        silent_ms: peer.silent_ms,
        lag_entries,
        machine_version: peer.machine_version,
        ..recorded
    }
}

/// The node ids of these members, sorted and without duplicates.
fn sorted_node_ids<'a>(members: &Membership, raft_ids: impl Iterator<Item = &'a u64>) -> Vec<String> {
    let records = raft_ids.filter_map(|id| members.records.get(id));
    let mut node_ids: Vec<String> = records.map(|record| record.node_id.clone()).collect();
    node_ids.sort();
    node_ids.dedup();
    node_ids
}

fn to_known_members(members: &Membership) -> KnownMembers {
    let member = |r: &MemberRecord| Member {
        node_id: r.node_id.clone(),
        incarnation: r.incarnation.clone(),
        address: r.address.clone(),
    };
    KnownMembers { index: members.changed_index, members: members.records.values().map(member).collect() }
}
