//! Membership changes. They are proposed one at a time, and take effect in Raft when they are committed. *The sets*
//! are Raft's sets of voters and learners (`ConfState`).
//!
//! raft-rs accepts a second change while one is under way, but commits an empty entry instead of it. So the replica
//! refuses a second change at once. If raft-rs still replaces a change with an empty entry, the caller is told
//! through [`super::Turn::refused`].
//!
//! A committed change takes effect in Raft as soon as [`Replica::turn`] returns its entry, even if the state machine
//! has not applied the earlier entries yet. That is safe because the sets affect only votes and quorums, not tasks.
//! [`super::Committed::conf`] carries the resulting sets to the state machine, so that a snapshot contains the sets
//! as of its own index, never later ones.
//!
//! After a restart, Raft begins with the snapshot's sets and replays the later changes from the log, so its sets are
//! outdated for a while. An election is safe only if the candidate's sets are at most one change behind its log,
//! because then the old and the new quorums overlap. Two facts ensure this:
//!
//! 1. A leader proposes a change only after it has applied the previous one. So a change always reaches a disk with a
//!    commit index that covers the previous change. A restarted replica therefore knows that all changes in its log,
//!    except perhaps the last, are committed.
//! 2. raft-rs does not campaign while a committed change is unapplied. So a candidate has applied all of those changes.

use super::{OlderEntries, Place, ProposeRefused, Replica, Tag};
use protobuf::Message as _;
use raft::StateRole;
use raft::eraftpb::{ConfChangeV2, ConfState, Entry, EntryType};

/// The result of a committed membership change.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfOutcome {
    /// The sets after the entry, each sorted.
    pub state: ConfState,
    /// Why Raft refused the change, in which case the sets are unchanged. It is the same on every replica.
    pub refused: Option<String>,
}

impl<O: OlderEntries> Replica<O> {
    /// Proposes a change of the membership (see `machine::members::MemberChange::to_raft`).
    ///
    /// `checked_at_index` is the log index at which the caller checked that the change is safe. If the membership has
    /// changed since then, that check is out of date and the change is refused.
    pub fn change_members(
        &mut self,
        change: &ConfChangeV2,
        checked_at_index: u64,
        tag: Tag,
    ) -> Result<(), ProposeRefused> {
        if self.raw.raft.state != StateRole::Leader {
            return Err(ProposeRefused::NotLeader);
        }
        if self.change_pending() {
            return Err(ProposeRefused::ChangePending);
        }
        // This leader is allowing a voter with a damaged log to stop, because the other voters form a quorum without
        // it (see `release`). With different voters, that might not be true.
        if self.has_granted_release() {
            return Err(ProposeRefused::ChangePending);
        }
        // The membership has changed since the caller's check.
        if checked_at_index < self.sets_index {
            return Err(ProposeRefused::ChangePending);
        }
        // A leadership transfer may still complete.
        if self.successor_may_come() {
            return Err(ProposeRefused::Busy);
        }
        if let Err(e) = self.check_change(change) {
            return Err(ProposeRefused::Impossible(e));
        }

        let before = self.raw.raft.raft_log.last_index();
        let proposed = self.raw.propose_conf_change(Vec::new(), change.clone());
        if proposed.is_err() || self.raw.raft.raft_log.last_index() != before + 1 {
            return Err(ProposeRefused::Busy);
        }
        self.await_last_entry(tag);
        self.changes.insert(tag);
        Ok(())
    }

    /// True while a change is proposed and not applied, or a joint configuration has not ended.
    pub fn change_pending(&self) -> bool {
        self.raw.raft.has_pending_conf() || self.joint()
    }

    /// Whether the configuration is joint: both the old and the new voters have to agree.
    pub(super) fn joint(&self) -> bool {
        !self.raw.raft.prs().conf().to_conf_state().voters_outgoing.is_empty()
    }

    /// Checks that Raft would accept the change, without making it.
    fn check_change(&self, change: &ConfChangeV2) -> Result<(), String> {
        let mut changer = raft::Changer::new(self.raw.raft.prs());
        let tried = if change.leave_joint() {
            changer.leave_joint()
        } else if let Some(auto_leave) = change.enter_joint() {
            changer.enter_joint(auto_leave, &change.changes)
        } else {
            changer.simple(&change.changes)
        };
        tried.map(drop).map_err(|e| e.to_string())
    }

    /// The current sets, each sorted: voters, learners and, in a joint configuration, the outgoing voters.
    pub fn conf_state(&self) -> ConfState {
        sorted(self.raw.raft.prs().conf().to_conf_state())
    }

    /// Whether this replica is a voter, a learner or not a member.
    pub(super) fn place(&self) -> Place {
        let id = self.config.raft_id;
        let sets = self.raw.raft.prs().conf();
        if sets.voters().contains(id) {
            Place::Voter
        } else if sets.learners().contains(&id) {
            Place::Learner
        } else {
            Place::None
        }
    }

    /// Applies a committed membership change to Raft. Returns `None` for any other entry, and for a change that
    /// can't be decoded, which the node must not apply.
    pub(super) fn apply_if_membership_change(&mut self, entry: &Entry) -> Option<ConfOutcome> {
        let change = match entry.get_entry_type() {
            // Holdfast never writes the older entry type `EntryConfChange`.
            EntryType::EntryNormal | EntryType::EntryConfChange => return None,
            EntryType::EntryConfChangeV2 => ConfChangeV2::parse_from_bytes(&entry.data).ok()?,
        };
        let outcome = match self.raw.apply_conf_change(&change) {
            Ok(state) => ConfOutcome { state: sorted(state), refused: None },
            Err(e) => ConfOutcome { state: self.conf_state(), refused: Some(e.to_string()) },
        };
        self.sets_index = entry.index;
        self.step_down_if_no_voter();
        Some(outcome)
    }

    /// Steps down if this leader is not a voter any more.
    ///
    /// A member that was elected with its own removal or demotion in its log may commit that change itself. raft-rs
    /// would let it keep leading, and then panic at its next write. Stepping down loses nothing: the other members
    /// have the change, and the message that announces its commit is already on its way.
    fn step_down_if_no_voter(&mut self) {
        let raft = &mut self.raw.raft;
        if raft.state == StateRole::Leader && !raft.promotable() {
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
    }

    /// Proposes to leave a joint configuration that should have ended by itself. raft-rs does so only on the leader
    /// that entered the configuration. If that leader is gone, the next leader has to do it here.
    pub(super) fn leave_joint_if_due(&mut self) {
        let raft = &self.raw.raft;
        let should_leave =
            raft.state == StateRole::Leader && self.joint() && raft.prs().conf().to_conf_state().auto_leave;
        if !should_leave {
            return;
        }

        // The log may already have the entry that leaves. A new leader waits until it has committed an entry of its
        // own term, and has applied every change in its log.
        let may_change = !raft.has_pending_conf() && raft.commit_to_current_term();
        if may_change && !self.successor_may_come() {
            // An empty change means "leave". If Raft refuses it, because a leadership transfer is under way, the next
            // tick tries again.
            let _ = self.raw.propose_conf_change(Vec::new(), ConfChangeV2::default());
        }
    }
}

/// raft-rs keeps its sets in hash maps, whose order differs between processes.
fn sorted(mut state: ConfState) -> ConfState {
    for list in [&mut state.voters, &mut state.learners, &mut state.voters_outgoing, &mut state.learners_next]
    {
        list.sort_unstable();
    }
    state
}

#[cfg(test)]
mod tests {
    use super::super::RecoveredLog;
    use super::super::fixture::{self, Disk, config, voters};
    use super::*;
    use crate::machine::members::{MemberChange, MemberStep};
    use raft::eraftpb::{Message, MessageType};

    fn answer(msg_type: MessageType, from: u64, index: u64) -> Message {
        Message { msg_type, from, to: 2, term: 1, index, ..Message::default() }
    }

    /// Member 2 of three leads; its first entry is committed and applied.
    fn leader() -> Replica<Disk> {
        let recovered = RecoveredLog { conf_state: voters(&[1, 2, 3]), ..RecoveredLog::default() };
        let mut replica = fixture::replica(config(2), Vec::new(), recovered);
        replica.campaign();
        for granted in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
            persist(&mut replica);
            replica.step(answer(granted, 1, 0));
        }
        persist(&mut replica);
        replica.step(answer(MessageType::MsgAppendResponse, 1, 1));
        persist(&mut replica);
        replica.on_applied(1);
        replica
    }

    fn persist(replica: &mut Replica<Disk>) {
        while let Some(write) = replica.turn().writes.last() {
            replica.on_durable(write.number);
        }
    }

    #[test]
    fn a_leader_that_commits_its_own_removal_steps_down() {
        let mut replica = leader();
        assert_eq!(replica.status().role, StateRole::Leader);
        let change = MemberChange { steps: vec![MemberStep::Remove(2)], ..MemberChange::default() };
        replica.change_members(&change.to_raft(), 1, 7).unwrap();
        let removal = replica.turn().writes.last().unwrap().number;
        // What comes after it is on its way to the disk when it is committed.
        replica.raw.propose(Vec::new(), Vec::new()).unwrap();
        let later = replica.turn().writes.last().unwrap().number;
        replica.on_durable(removal);
        for peer in [1, 3] {
            replica.step(answer(MessageType::MsgAppendResponse, peer, 2));
        }
        let turn = replica.turn();
        let told = turn.send.iter().filter(|m| m.get_msg_type() == MessageType::MsgAppend && m.commit == 2);
        assert_eq!(told.count(), 2, "the others are told");
        assert_eq!(turn.apply.last().unwrap().conf.as_ref().unwrap().state.voters, [1, 3]);
        assert_eq!(replica.status().role, StateRole::Follower);
        replica.on_durable(later);
        persist(&mut replica);
        assert_eq!(replica.status().place, Place::None);
    }

    #[test]
    fn a_change_whose_members_were_looked_at_before_the_last_change_is_refused() {
        let mut replica = leader();
        let remove = |id| MemberChange { steps: vec![MemberStep::Remove(id)], ..MemberChange::default() };
        let learner = MemberChange { steps: vec![MemberStep::Learner(4)], ..MemberChange::default() };
        replica.change_members(&learner.to_raft(), 1, 7).unwrap();
        assert_eq!(
            replica.change_members(&remove(3).to_raft(), 1, 8),
            Err(ProposeRefused::ChangePending),
            "one at a time"
        );
        persist(&mut replica);
        replica.step(answer(MessageType::MsgAppendResponse, 1, 2));
        persist(&mut replica);
        replica.on_applied(2);
        assert!(!replica.change_pending());
        assert_eq!(
            replica.change_members(&remove(3).to_raft(), 1, 9),
            Err(ProposeRefused::ChangePending),
            "who asked did not know of the learner"
        );
        replica.change_members(&remove(3).to_raft(), 2, 10).unwrap();
    }
}
