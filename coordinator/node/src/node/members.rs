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
        let names = |ids: &mut dyn Iterator<Item = &u64>| {
            let mut names: Vec<String> =
                ids.filter_map(|id| members.records.get(id).map(|r| r.node_id.clone())).collect();
            names.sort();
            names.dedup();
            names
        };
        (names(&mut members.voters.iter()), names(&mut members.learners.iter().chain(&members.learners_next)))
    }

    /// The members of the log, as far as this node has applied it.
    pub fn membership(&self) -> Membership {
        self.shared.directory.membership()
    }

    /// Every member with its status, by node id.
    pub fn member_standings(&self) -> Vec<MemberStatus> {
        let members = self.membership();
        let peers = self.transport().map(|t| t.health()).unwrap_or_default();
        let own_id = self.raft_id();
        let last_index = self.view().last_index;
        let all = members.all();

        let status_of = |(raft_id, record): (&u64, &MemberRecord)| {
            let own = *raft_id == own_id;
            let peer: Option<&PeerHealth> = peers.iter().find(|p| p.raft_id == *raft_id);
            let match_index = if own { Some(last_index) } else { peer.and_then(|p| p.match_index) };
            let advertised_address = || {
                if own {
                    Some(self.shared.address.clone())
                } else {
                    self.shared.directory.advertised_by(*raft_id)
                }
            };

            MemberStatus {
                raft_id: *raft_id,
                node_id: record.node_id.clone(),
                address: self.shared.directory.address_of(*raft_id).unwrap_or_else(|| record.address.clone()),
                voter: members.voters.contains(raft_id) || members.outgoing.contains(raft_id),
                replaces: record.replaces,
                wants_vote: record.wants_vote,
                own,
                reachable: own || peer.is_some_and(|p| p.reachable),
                damaged: peer.is_some_and(|p| p.damaged),
                cannot_persist: if own {
                    self.cannot_persist().is_some()
                } else {
                    peer.is_some_and(|p| p.cannot_persist)
                },
                silent_ms: if own { 0 } else { peer.map_or(u64::MAX, |p| p.silent_ms) },
                // The lag is unknown for an unreachable peer whose match index is 0, because a leader uses 0 for
                // every follower that has not answered yet.
                lag_entries: match_index
                    .filter(|at| *at > 0 || peer.is_some_and(|peer| peer.reachable))
                    .map(|at| last_index.saturating_sub(at)),
                machine_version: if own {
                    Some(MACHINE_VERSION)
                } else {
                    peer.and_then(|p| p.machine_version)
                },
                moved_to: advertised_address().filter(|address| *address != record.address),
            }
        };

        let mut standings: Vec<_> =
            members.records.iter().filter(|(id, _)| all.contains(id)).map(status_of).collect();
        standings.sort_by(|a, b| (&a.node_id, !a.voter).cmp(&(&b.node_id, !b.voter)));
        standings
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

    /// Waits briefly until the connected members have answered a new leader. A member that has not answered yet seems
    /// to lack the whole log.
    ///
    /// Call this before checking leadership or an epoch, because the result of such a check could go stale during the
    /// wait.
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
        members.filter(|it| it.machine_version < Some(version)).map(|it| it.node_id).collect()
    }

    /// Whether a member has said that it does not support this machine version.
    pub fn has_member_before(&self, version: u32) -> bool {
        self.member_standings().iter().any(|it| it.machine_version.is_some_and(|known| known < version))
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
        let looked_at = self.applied_index();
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
        let change = MemberChange { steps, records: Vec::new(), wall_ms: 0 };
        Ok(self.change_members(change, looked_at).await?.index)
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
    /// `looked_at` is the value of [`Node::applied_index`] from just before the caller read the members. If the
    /// members have changed since that index, nothing is done.
    pub async fn change_members(
        &self,
        mut change: MemberChange,
        looked_at: u64,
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
        self.tell_driver(Input::ChangeMembers { change, looked_at, conditions, waiter })?;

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
        let known = to_known_members(members);
        if known.index > self.shared.bootstrap.known().index {
            self.shared.bootstrap.set_known(known);
        }
        if members.removed.iter().any(|r| r.raft_id == local_raft_id)
            && !members.records.contains_key(&local_raft_id)
        {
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

fn to_known_members(members: &Membership) -> KnownMembers {
    let member = |r: &MemberRecord| Member {
        node_id: r.node_id.clone(),
        incarnation: r.incarnation.clone(),
        address: r.address.clone(),
    };
    KnownMembers { index: members.changed_index, members: members.records.values().map(member).collect() }
}
