//! Proposals: commands that become entries, who waits for them, and the log's time.
//!
//! A [`Tag`] identifies the caller that waits for a proposal. *Log time* is the clock in the entries: the leader
//! advances it, and it never runs backwards.

use super::landmarks::Landmark;
use super::{OlderEntries, ProposeRefused, Replica, Tag};
use crate::command::{Batch, Stamp};
use raft::StateRole;
use raft::eraftpb::{Entry, EntryType};

impl<O: OlderEntries> Replica<O> {
    /// Packs commands into one entry and proposes it. `mono_ms` is any monotonic clock.
    pub fn propose(
        &mut self,
        commands: &[Vec<u8>],
        mono_ms: u64,
        wall_ms: i64,
        tag: Tag,
    ) -> Result<(), ProposeRefused> {
        self.propose_with(commands, Vec::new(), mono_ms, wall_ms, tag)
    }

    /// Like [`Replica::propose`], with a context that is replicated with the entry but that the state machine
    /// ignores.
    pub fn propose_with(
        &mut self,
        commands: &[Vec<u8>],
        context: Vec<u8>,
        mono_ms: u64,
        wall_ms: i64,
        tag: Tag,
    ) -> Result<(), ProposeRefused> {
        if self.raw.raft.state != StateRole::Leader {
            return Err(ProposeRefused::NotLeader);
        }
        // A leadership transfer may still complete.
        if self.successor_may_come() {
            return Err(ProposeRefused::Busy);
        }

        let log_ms = self.next_log_ms(mono_ms);
        let data = Batch::pack(Stamp { log_ms, wall_ms }, commands);

        let last_index_before = self.raw.raft.raft_log.last_index();
        // raft-rs drops the proposal during a leadership transfer, and when too many bytes are in flight.
        if self.raw.propose(context, data).is_err()
            || self.raw.raft.raft_log.last_index() != last_index_before + 1
        {
            return Err(ProposeRefused::Busy);
        }
        self.last_log_ms = log_ms;
        self.announced_commit = self.raw.raft.raft_log.committed;

        self.give_up_proposals_after(last_index_before);
        self.await_last_entry(tag);
        Ok(())
    }

    /// The log time for an entry that is proposed at `mono_ms`. A leader continues from the newest log time that it
    /// knew at its first proposal, and adds the time that has passed since by its monotonic clock.
    fn next_log_ms(&mut self, mono_ms: u64) -> u64 {
        let (start_log_ms, start_mono_ms) = *self.lead_since.get_or_insert((self.last_log_ms, mono_ms));
        let elapsed_ms = mono_ms.saturating_sub(start_mono_ms);
        (start_log_ms + elapsed_ms).max(self.last_log_ms)
    }

    /// Gives up the proposals beyond `index`, where the log ended before the newest proposal.
    ///
    /// This replica made them in an earlier term, and they have since been cut from its log. Their outcome is unknown,
    /// because another node may still have them, become leader and commit them.
    fn give_up_proposals_after(&mut self, index: u64) {
        while let Some((_, tag)) = self.proposals.pop_back_if(|(entry, _)| entry.index > index) {
            self.changes.remove(&tag);
            self.unknown.push(tag);
        }
    }

    /// Lets `tag` wait for the entry that was just proposed.
    pub(super) fn await_last_entry(&mut self, tag: Tag) {
        let proposed = self.raw.raft.raft_log.unstable_entries().last();
        self.proposals.extend(proposed.map(|entry| (Landmark::of(entry), tag)));
    }

    /// Whether this replica leads, and has committed entries since it last sent an append to its peers. They learn of
    /// that with the next entry or heartbeat, or by [`Replica::announce_commit`].
    pub fn has_unannounced_commit(&self) -> bool {
        let raft = &self.raw.raft;
        let has_peers = raft.prs().iter().len() > 1;
        raft.state == StateRole::Leader && has_peers && raft.raft_log.committed > self.announced_commit
    }

    /// Sends the commit index to every peer, if that is news.
    pub fn announce_commit(&mut self) {
        if self.has_unannounced_commit() {
            self.raw.raft.bcast_append();
            self.announced_commit = self.raw.raft.raft_log.committed;
        }
    }

    /// Returns the tag that waits for this committed entry. Proposals that the entry rules out are reported as lost
    /// or unknown.
    pub(super) fn resolve_proposals(&mut self, entry: &Entry) -> Option<Tag> {
        while let Some((proposed, tag)) = self.proposals.front().copied() {
            // Terms never decrease along a log. So once an entry of a later term is committed at or before the
            // proposal's index, the proposal can never be committed.
            let is_lost = proposed.index >= entry.index && proposed.term < entry.term;
            let may_commit_later = proposed.index > entry.index && !is_lost;
            if may_commit_later {
                return None;
            }

            self.proposals.pop_front();
            let is_membership_change = self.changes.remove(&tag);
            if is_lost {
                self.lost.push(tag);
            } else if proposed != Landmark::of(entry) {
                // The log is committed up to the proposal's index, but this replica never saw the proposal's entry
                // committed. For example, a snapshot has skipped that index.
                self.unknown.push(tag);
            } else if is_membership_change && entry.get_entry_type() == EntryType::EntryNormal {
                // Raft refuses a membership change by replacing it with an empty normal entry.
                self.refused.push(tag);
            } else {
                return Some(tag);
            }
        }
        None
    }

    /// Reports the outcome of all pending proposals as unknown. It is for a node that can't learn the outcomes in
    /// time.
    pub fn give_up_proposals(&mut self) {
        self.unknown.extend(self.proposals.drain(..).map(|(_, tag)| tag));
        self.changes.clear();
    }

    /// Advances the newest known log time to that of `entries`.
    pub(super) fn note_log_time(&mut self, entries: &[Entry]) {
        if let Some(stamp) = entries.iter().rev().find_map(stamp_of) {
            self.last_log_ms = self.last_log_ms.max(stamp.log_ms);
        }
    }
}

/// The times in an entry. Only entries with commands have them.
fn stamp_of(entry: &Entry) -> Option<Stamp> {
    if entry.get_entry_type() != EntryType::EntryNormal || entry.data.is_empty() {
        return None;
    }
    Batch::stamp(&entry.data)
}

/// The log time of the newest entry up to index `last` that has one. Returns 0 if there is none among the last entries,
/// or if they are unreadable.
pub(super) fn last_log_ms(older: &impl OlderEntries, last: u64) -> u64 {
    const LOOK_BACK: u64 = 1024;
    let from = last.saturating_sub(LOOK_BACK).max(1);
    for index in (from..=last).rev() {
        let Ok(entries) = older.fetch(index, index + 1, 0) else { return 0 };
        let Some(entry) = entries.first() else { return 0 };
        if let Some(stamp) = stamp_of(entry) {
            return stamp.log_ms;
        }
    }
    0
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Disk, Group, settle};
    use super::*;
    use raft::eraftpb::Message;

    /// Delivers `messages`, and all that follow from them. No time passes.
    fn deliver(replicas: &mut [Replica<Disk>], mut messages: Vec<Message>) {
        while !messages.is_empty() {
            for message in messages {
                replicas[message.to as usize - 1].step(message);
            }
            messages = replicas.iter_mut().flat_map(settle).collect();
        }
    }

    /// A group that the first replica leads. No answer to a heartbeat is pending, as one can bring on an append.
    fn quiet_group() -> Vec<Replica<Disk>> {
        let mut replicas = Group::led_by_1().replicas;
        let pending = replicas.iter_mut().flat_map(settle).collect();
        deliver(&mut replicas, pending);
        replicas
    }

    /// Lets the first replica commit one more entry, and returns the commit index of each.
    fn write(replicas: &mut [Replica<Disk>]) -> Vec<u64> {
        replicas[0].propose_with(&[], Vec::new(), 0, 0, 1).unwrap();
        commits_after_exchange(replicas)
    }

    fn commits_after_exchange(replicas: &mut [Replica<Disk>]) -> Vec<u64> {
        let sent = settle(&mut replicas[0]);
        deliver(replicas, sent);
        replicas.iter().map(|replica| replica.status().commit).collect()
    }

    #[test]
    fn a_commit_index_goes_with_the_next_entry_or_is_announced_once() {
        let replicas = &mut quiet_group();
        assert_eq!(write(replicas), [2, 1, 1, 1]);
        assert_eq!(write(replicas), [3, 2, 2, 2]);
        assert!(replicas[0].has_unannounced_commit());

        replicas[0].announce_commit();
        assert_eq!(commits_after_exchange(replicas), [3; 4]);

        replicas[0].announce_commit();
        assert_eq!(settle(&mut replicas[0]), []);
    }

    #[test]
    fn a_leader_awaits_its_own_disk_only_once_a_peer_is_ahead_of_it() {
        let replicas = &mut quiet_group();
        replicas[0].propose_with(&[], Vec::new(), 0, 0, 1).unwrap();
        let turn = replicas[0].turn();
        assert!(!replicas[0].awaits_durable());

        let append = turn.send.into_iter().find(|message| message.to == 2).unwrap();
        replicas[1].step(append);
        for acknowledgement in settle(&mut replicas[1]) {
            replicas[0].step(acknowledgement);
        }
        assert!(replicas[0].awaits_durable());

        replicas[0].on_durable(turn.writes[0].number);
        assert_eq!(replicas[0].status().commit, 2);
        assert!(!replicas[0].awaits_durable());
    }
}
