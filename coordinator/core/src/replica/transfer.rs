//! Leadership transfer: which members can take over, and when.
//!
//! raft-rs flags each peer that has sent a message, but clears all flags at every quorum check, so for a moment no
//! peer looks alive. The replica therefore keeps its own record of each member's last message.
//!
//! Invariant: once a member was told to take over, this leader's log does not grow until the longest election
//! timeout has passed. A member with a slow disk may campaign late, whereas raft-rs aborts the transfer after the
//! shortest timeout and accepts writes again. The late candidate would then depose the leader with its higher term
//! but lose with its shorter log, and there would be no leader until a timer expires.

use super::{OlderEntries, ProposeRefused, Replica};
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole};

/// A member can be chosen as the successor only if it is fewer entries behind than this. Raft lets it catch up
/// before telling it to campaign.
const LAG_ENTRIES: u64 = 1024;

impl<O: OlderEntries> Replica<O> {
    /// Records that a message from this member has arrived.
    pub(super) fn note_heard(&mut self, from: u64) {
        let progress = self.raw.raft.prs();
        if progress.get(from).is_none() {
            return;
        }
        // Former members are dropped, so that the map does not keep growing.
        if self.heard.len() > progress.iter().count() {
            self.heard.retain(|id, _| progress.get(*id).is_some());
        }
        self.heard.insert(from, self.ticks);
    }

    /// Whether the member was heard within the shortest election timeout.
    pub fn heard_lately(&self, raft_id: u64) -> bool {
        let limit = self.shortest_timeout_ticks() as u64;
        self.heard.get(&raft_id).is_some_and(|at| self.ticks - at <= limit)
    }

    /// Whether the leader knows this member's log to reach almost to its own end.
    pub(super) fn nearly_caught_up(&self, raft_id: u64) -> bool {
        let last = self.raw.raft.raft_log.last_index();
        self.raw.raft.prs().get(raft_id).is_some_and(|p| p.matched + LAG_ENTRIES > last)
    }

    /// Starts to transfer leadership to `raft_id`, which must be a responsive voter that is nearly caught up. The
    /// transfer is refused while a membership change is under way.
    pub fn transfer_to(&mut self, raft_id: u64) -> Result<(), ProposeRefused> {
        if self.raw.raft.state != StateRole::Leader {
            return Err(ProposeRefused::NotLeader);
        }
        if self.change_pending() {
            return Err(ProposeRefused::ChangePending);
        }
        if !self.conf_state().voters.contains(&raft_id) {
            return Err(ProposeRefused::Impossible("only a voter can lead".into()));
        }

        let refused = |why: String| Err(ProposeRefused::NoSuccessor(why));
        if !self.heard_lately(raft_id) {
            return refused("it has not responded for an election timeout".into());
        }
        let last = self.raw.raft.raft_log.last_index();
        match self.raw.raft.prs().get(raft_id) {
            Some(p) if p.state == ProgressState::Snapshot => {
                return refused("it is receiving a snapshot".into());
            }
            Some(p) if p.matched + LAG_ENTRIES <= last => {
                return refused(format!("it is {} entries behind", last - p.matched));
            }
            Some(_) => {}
            None => return refused("the end of its log is unknown".into()),
        }

        self.raw.transfer_leader(raft_id);
        Ok(())
    }

    /// Records the term and tick if one of the outgoing messages tells a member to campaign.
    pub(super) fn note_told_to_lead(&mut self, leaving: &[Message]) {
        if leaving.iter().any(|message| message.get_msg_type() == MessageType::MsgTimeoutNow) {
            self.told_to_lead = Some((self.raw.raft.term, self.ticks));
        }
    }

    /// True while a member that was told to lead may still campaign: nothing may be appended.
    pub(super) fn successor_may_come(&self) -> bool {
        let limit = self.longest_timeout_ticks() as u64;
        self.told_to_lead.is_some_and(|(term, at)| term == self.raw.raft.term && self.ticks - at <= limit)
    }

    /// Chooses a successor: the voter with the longest matching log, among the other voters that were heard lately
    /// and that the caller's `fit` accepts. A tie goes to the lowest id.
    pub fn best_transferee(&self, fit: impl Fn(u64) -> bool) -> Option<u64> {
        let voters = self.conf_state().voters;
        let may =
            |id: u64| id != self.config.raft_id && voters.contains(&id) && self.heard_lately(id) && fit(id);
        let progress = self.raw.raft.prs().iter().filter(|(id, _)| may(**id));
        progress.max_by_key(|(id, p)| (p.matched, std::cmp::Reverse(**id))).map(|(id, _)| *id)
    }
}
