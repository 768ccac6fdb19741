//! How the leader adds a node to the cluster.
//!
//! The leader adds the node as a learner and answers with what the node needs to begin: the cluster's founding record
//! (the state before the first entry) and the current members. The node then follows the log like every member, from
//! the first entry or from a snapshot, and [`super::member_reconciler`] makes it a voter when it has caught up.
//!
//! Asking twice is harmless: a member gets the same answer again.

use crate::error::NodeError;
use crate::node::{MembershipError, Node};
use crate::raft::join::{JoinRequest, Welcome};
use api::cluster::Role;
use coordinator_core::machine::members::{MemberChange, MemberRecord, MemberStep};
use coordinator_core::members::checks::{Join, fault_of_member, may_join, may_remove};
use coordinator_core::members::{MemberStatus, raft_id};

/// An operator's options for a node that is being added.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JoinOptions {
    /// The node id of the voter that the new member replaces.
    pub replaces: Option<String>,
    /// True if the new member is to stay a learner.
    pub learner: bool,
}

impl Node {
    /// Adds a node as a learner. Works only on the leader.
    ///
    /// The node may have joined by itself before an operator named an old member for it to replace. The old member is
    /// still replaced: at once if the new node is already a voter, and otherwise when the new node gets its vote. If
    /// the old member is the leader, leadership moves first, as in [`Node::remove_member`].
    pub async fn add_member(
        &self,
        request: &JoinRequest,
        terms: &JoinOptions,
    ) -> Result<Welcome, MembershipError> {
        self.after_other_changes(|| self.try_add_member(request, terms)).await
    }

    /// Like [`Node::add_member`], but fails instead of waiting if another membership change is under way.
    async fn try_add_member(
        &self,
        request: &JoinRequest,
        terms: &JoinOptions,
    ) -> Result<Welcome, MembershipError> {
        let id = self.check_request(request)?;
        let looked_at = self.applied_index();
        let members = self.standings_as_leader()?;
        let membership = self.membership();

        let existing = members.iter().find(|m| m.raft_id == id);
        let named_old_id = match &terms.replaces {
            None => None,
            Some(old_name) => match membership.id_of(old_name) {
                Some(old_id) => Some(old_id),
                // The old member is already gone: this request is a repetition, or another caller removed that
                // member.
                None if membership.has_removed(old_name) => None,
                None => return Err(MembershipError::Unknown(old_name.clone())),
            },
        };

        // `replaces` is the member that goes once this learner votes; `drops` is a member that is removed at once.
        // For a node that is a member already, the log changes only if the terms are new.
        let (replaces, drops) = match may_join(&members, &request.node_id, id) {
            Ok(Join::Learner { replaces, drops }) => (named_old_id.or(replaces), drops),
            Ok(Join::Member) => match (existing, &terms.replaces, named_old_id) {
                // The member is to replace another one. A voter does so at once. For a learner, the replacement is
                // recorded, unless its record already says the same.
                (Some(member), Some(old_name), Some(old)) if old != id => {
                    if member.voter {
                        self.try_remove_member(old_name).await?;
                        return self.welcome();
                    }
                    if member.replaces == Some(old) && member.wants_vote != terms.learner {
                        return self.welcome();
                    }
                    (Some(old), None)
                }
                (Some(_), Some(_), Some(_)) => {
                    return Err(MembershipError::Refused(format!(
                        "node {} at {} is already a member and can't replace itself; name another member to replace",
                        request.node_id, request.address
                    )));
                }
                // The member is to become a spare, which is allowed only if the cluster could do without it.
                (Some(member), None, _) if terms.learner && becomes_spare(member, &members) => {
                    may_remove(&members, &member.node_id).map_err(MembershipError::Refused)?;
                    (None, None)
                }
                _ => return self.welcome(),
            },
            Err(refusal) if refusal.later => return Err(MembershipError::NotYet(refusal.why)),
            Err(refusal) => return Err(MembershipError::Refused(refusal.why)),
        };

        let record = MemberRecord {
            node_id: request.node_id.clone(),
            incarnation: request.incarnation.clone(),
            address: request.address.clone(),
            replaces,
            wants_vote: !terms.learner,
        };
        let mut steps = vec![MemberStep::Learner(id)];
        steps.extend(drops.map(MemberStep::Remove));
        tracing::info!(node = %request.node_id, address = %request.address, "adding a node as a learner");
        let change = MemberChange { steps, records: vec![(id, record)], wall_ms: 0 };
        self.change_members(change, looked_at).await?;
        self.welcome()
    }

    /// Checks that this node may add the requesting node, and returns the requesting node's Raft id.
    fn check_request(&self, request: &JoinRequest) -> Result<u64, MembershipError> {
        if self.view().role != Role::Leader {
            return Err(NodeError::NotLeader.into());
        }
        if let Some(fence) = self.fenced() {
            return Err(NodeError::Refusing(fence).into());
        }
        if let Some(why) = fault_of_member(&request.node_id, &request.incarnation, &request.address) {
            return Err(MembershipError::Invalid(why));
        }

        let version = self.machine().version();
        if request.machine_version < version {
            return Err(MembershipError::Refused(format!(
                "node {} supports machine version {}, but the cluster is at {version}: update the program on that node",
                request.node_id, request.machine_version
            )));
        }

        let id = raft_id(&request.node_id, &request.incarnation);
        if let Some(why) = self.removed_member(id) {
            return Err(MembershipError::Refused(format!(
                "{why}; it can rejoin only as a new incarnation: start it with an empty data directory, or run: holdfast node rejoin {}",
                self.address_word(&request.address)
            )));
        }
        Ok(id)
    }

    /// The answer to a node that has been added.
    fn welcome(&self) -> Result<Welcome, MembershipError> {
        let founding = self.founding().ok_or(NodeError::NoLeader)?;
        Ok(Welcome { founding, known: self.known_members() })
    }
}

/// Whether a member may give up its vote to become a spare (a standby learner). It may if it is not a spare yet, is
/// not the leader, and leaves at least three voters.
///
/// This is needed because a node joins by itself and gets its vote before an operator can declare it a spare.
fn becomes_spare(member: &MemberStatus, members: &[MemberStatus]) -> bool {
    let other_voters = members.iter().filter(|m| m.voter && m.node_id != member.node_id).count();
    member.wants_vote && !member.own && other_voters >= 3
}
