//! How the leader adds a node to the cluster.
//!
//! The leader adds the node as a learner and answers with what the node needs to begin: the cluster's founding record
//! (the state before the first entry) and the current members. The node then follows the log like every member, from
//! the first entry or from a snapshot, and [`super::member_reconciler`] makes it a voter when it has caught up.
//!
//! A *spare* is a member that stays a learner, so that it can replace a voter later.
//!
//! Asking twice is harmless: a member gets the same answer again. But a node usually joins by itself, so an operator's
//! request for it may come second. The [`JoinOptions`] of such a request still take effect.

use crate::error::NodeError;
use crate::node::{MembershipError, Node};
use crate::raft::join::{JoinRequest, Welcome};
use api::cluster::Role;
use coordinator_core::machine::members::{MemberChange, MemberRecord, MemberStep, Membership};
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

/// The member that [`JoinOptions::replaces`] names.
#[derive(Clone, Copy)]
struct OldMember<'a> {
    node_id: &'a str,
    raft_id: u64,
}

/// What the leader does before it welcomes a node.
enum JoinAction<'a> {
    /// The log already says all that the request asks for.
    Nothing,
    /// Remove the old member with this node id. The node that replaces it is already a voter.
    RemoveOldMember(&'a str),
    /// Write the node into the log as a learner.
    RecordLearner {
        /// The Raft id of a member that is removed when the learner gets its vote.
        replaces: Option<u64>,
        /// The Raft id of a member that is removed at once. It is a learner from an earlier incarnation of the node.
        drops: Option<u64>,
    },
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
        options: &JoinOptions,
    ) -> Result<Welcome, MembershipError> {
        self.after_other_changes(|| self.try_add_member(request, options)).await
    }

    /// Like [`Node::add_member`], but fails instead of waiting if another membership change is under way.
    async fn try_add_member(
        &self,
        request: &JoinRequest,
        options: &JoinOptions,
    ) -> Result<Welcome, MembershipError> {
        let id = self.check_request(request)?;
        let members_read_at_index = self.applied_index();
        let members = self.standings_as_leader()?;
        let old_member = find_old_member(&self.membership(), options)?;

        let action = match may_join(&members, &request.node_id, id) {
            Ok(Join::Learner { replaces: earlier_incarnation, drops }) => {
                let replaces = old_member.map(|old| old.raft_id).or(earlier_incarnation);
                JoinAction::RecordLearner { replaces, drops }
            }
            Ok(Join::Member) => action_for_existing_member(id, request, options, old_member, &members)?,
            Err(refusal) if refusal.later => return Err(MembershipError::NotYet(refusal.why)),
            Err(refusal) => return Err(MembershipError::Refused(refusal.why)),
        };

        match action {
            JoinAction::Nothing => {}
            JoinAction::RemoveOldMember(node_id) => {
                self.try_remove_member(node_id).await?;
            }
            JoinAction::RecordLearner { replaces, drops } => {
                let record = MemberRecord {
                    node_id: request.node_id.clone(),
                    incarnation: request.incarnation.clone(),
                    address: request.address.clone(),
                    replaces,
                    wants_vote: !options.learner,
                };
                let mut steps = vec![MemberStep::Learner(id)];
                steps.extend(drops.map(MemberStep::Remove));

                tracing::info!(node = %request.node_id, address = %request.address, "adding a node as a learner");
                // `change_members` fills in `wall_ms`.
                let change = MemberChange { steps, records: vec![(id, record)], wall_ms: 0 };
                self.change_members(change, members_read_at_index).await?;
            }
        }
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

/// Looks up the member that the options name for replacement. Returns `None` if they name none, or if that member is
/// already gone.
fn find_old_member<'a>(
    membership: &Membership,
    options: &'a JoinOptions,
) -> Result<Option<OldMember<'a>>, MembershipError> {
    let Some(node_id) = options.replaces.as_deref() else { return Ok(None) };
    match membership.id_of(node_id) {
        Some(raft_id) => Ok(Some(OldMember { node_id, raft_id })),
        // This request is a repetition, or another caller has removed the old member.
        None if membership.has_removed(node_id) => Ok(None),
        None => Err(MembershipError::Unknown(node_id.to_owned())),
    }
}

/// Decides what to do if the requesting node, whose Raft id is `id`, is a member already. The log changes only if the
/// options ask for something new: that the node replaces another member, or that it becomes a spare.
fn action_for_existing_member<'a>(
    id: u64,
    request: &JoinRequest,
    options: &JoinOptions,
    old_member: Option<OldMember<'a>>,
    members: &[MemberStatus],
) -> Result<JoinAction<'a>, MembershipError> {
    let Some(member) = members.iter().find(|m| m.raft_id == id) else { return Ok(JoinAction::Nothing) };

    if let Some(old) = old_member {
        if old.raft_id == id {
            return Err(MembershipError::Refused(format!(
                "node {} at {} is already a member and can't replace itself; name another member to replace",
                request.node_id, request.address
            )));
        }
        return Ok(action_for_replacement(member, old, options));
    }

    let asks_for_spare = options.learner && options.replaces.is_none();
    if asks_for_spare && may_become_spare(member, members) {
        // A spare does not vote, so the cluster must be able to do without this member.
        may_remove(members, &member.node_id).map_err(MembershipError::Refused)?;
        return Ok(JoinAction::RecordLearner { replaces: None, drops: None });
    }
    Ok(JoinAction::Nothing)
}

/// Decides how `member` replaces `old`. A voter does so at once. A learner does so when it gets its vote, so the
/// replacement goes into the learner's record.
fn action_for_replacement<'a>(
    member: &MemberStatus,
    old: OldMember<'a>,
    options: &JoinOptions,
) -> JoinAction<'a> {
    if member.voter {
        return JoinAction::RemoveOldMember(old.node_id);
    }

    let wants_vote = !options.learner;
    let is_recorded = member.replaces == Some(old.raft_id) && member.wants_vote == wants_vote;
    if is_recorded {
        JoinAction::Nothing
    } else {
        JoinAction::RecordLearner { replaces: Some(old.raft_id), drops: None }
    }
}

/// Whether a member may give up its vote to become a spare. It may if it is not a spare yet, is not the leader, and
/// leaves at least three voters.
///
/// This is needed because a node joins by itself and gets its vote before an operator can declare it a spare.
fn may_become_spare(member: &MemberStatus, members: &[MemberStatus]) -> bool {
    let other_voters = members.iter().filter(|m| m.voter && m.node_id != member.node_id).count();
    member.wants_vote && !member.own && other_voters >= 3
}
