//! Decides which writes go to the log writer, and defers those that only move the commit index.
//!
//! A node learns about every entry twice: when the entry is appended, and when it is committed. The second event
//! only moves the commit index. Raft does not require that index to be durable, because any leader sends it again.
//! So its write is *deferred*: it goes to disk with the next entries, or alone if none come for a while. For each
//! entry, that saves every node a write and two thread wake-ups.
//!
//! Invariants:
//! - A term, a vote and entries are never deferred. They are written with the newest commit index, so the disk ends
//!   up as if nothing had been deferred.
//! - Messages that are attached to a deferred write promise nothing new, but they still wait until every older
//!   write is durable.
//! - A heartbeat response depends only on the term, so it does not wait for writes once the term is durable.
//!   Otherwise one slow sync on shared storage would make the leader step down. If the disk is stalled, heartbeat
//!   responses wait like all other messages.

use super::{LogWrite, OlderEntries, Replica, Turn};
use crate::stall::STALL_TIMEOUTS;
use raft::StateRole;
use raft::eraftpb::{HardState, Message, MessageType};

/// A commit index that has been deferred for this many ticks is written alone.
const MAX_DEFERRED_TICKS: u64 = 100;

/// A write that was handed out and is not reported durable.
#[derive(Debug, Clone, Copy)]
pub(super) struct UnsyncedWrite {
    /// The [`LogWrite::number`] of the write.
    pub(super) number: u64,
    /// The last index of its entries, 0 without any.
    pub(super) last: u64,
    /// True if there was nothing to write or send. The write counts as durable as soon as all earlier writes are.
    pub(super) is_empty: bool,
    /// The term that is durable once this write is.
    pub(super) term: u64,
    /// When it was handed out, or when the disk finished the write before it, whichever is later.
    pub(super) since_tick: u64,
}

/// A hard state whose commit index is not on disk yet. Its term and vote already are.
#[derive(Debug, Clone)]
pub(super) struct DeferredCommit {
    state: HardState,
    /// The tick at which the oldest unwritten commit index was deferred.
    since_tick: u64,
}

impl<O: OlderEntries> Replica<O> {
    /// Adds a write to `turn`, or skips the write if nothing in it has to be durable.
    pub(super) fn hand_out(&mut self, mut write: LogWrite, turn: &mut Turn) {
        let number = write.number;
        let must_persist = !write.entries.is_empty() || write.install.is_some() || write.must_sync;
        // A write that goes to disk takes the deferred commit index along. Any other write defers its own.
        if must_persist {
            let deferred = self.deferred.take().map(|deferred| deferred.state);
            write.hard_state = write.hard_state.or(deferred);
        } else if let Some(state) = write.hard_state.take() {
            let since_tick = self.deferred.as_ref().map_or(self.ticks, |deferred| deferred.since_tick);
            self.deferred = Some(DeferredCommit { state, since_tick });
        }

        if self.disk_keeps_up() {
            let promises_nothing = |message: &mut Message| {
                message.msg_type == MessageType::MsgHeartbeatResponse && message.term == self.durable_term
            };
            turn.send.extend(write.then_send.extract_if(.., promises_nothing));
        }

        let is_empty = !must_persist && write.then_send.is_empty();
        let last = write.entries.last().map_or(0, |entry| entry.index);
        self.unsynced.push_back(UnsyncedWrite {
            number,
            last,
            is_empty,
            term: self.raw.raft.term,
            since_tick: self.ticks,
        });

        if must_persist {
            turn.writes.push(write);
        } else if self.unsynced.len() == 1 {
            // There is nothing to write and no older write to wait for, so the messages may leave now.
            turn.send.append(&mut write.then_send);
            self.on_durable(number);
        } else if !is_empty {
            // The write only makes its messages wait for the older writes.
            turn.writes.push(write);
        }
    }

    /// Whether [`Replica::on_durable`] could let this replica commit or apply something. If not, the caller may put off
    /// that call until its next turn.
    pub fn awaits_durable(&self) -> bool {
        let raft = &self.raw.raft;
        let durable = raft.raft_log.persisted;
        match raft.state {
            StateRole::Leader => {
                raft.prs().is_singleton() || raft.prs().iter().any(|(_, peer)| peer.matched > durable)
            }
            StateRole::Follower => raft.raft_log.committed > durable,
            StateRole::Candidate | StateRole::PreCandidate => true,
        }
    }

    /// True unless the oldest unfinished write has taken so long that the disk counts as stalled.
    fn disk_keeps_up(&self) -> bool {
        let limit = u64::from(STALL_TIMEOUTS) * self.longest_timeout_ticks() as u64;
        self.unsynced.front().is_none_or(|oldest| self.ticks < oldest.since_tick + limit)
    }

    /// Returns a write of the deferred commit index once it has waited for [`MAX_DEFERRED_TICKS`].
    pub(super) fn deferred_write_if_due(&mut self) -> Option<LogWrite> {
        let due = self
            .deferred
            .as_ref()
            .is_some_and(|deferred| self.ticks >= deferred.since_tick + MAX_DEFERRED_TICKS);
        if due { self.take_deferred_write() } else { None }
    }

    /// Returns a write of the deferred commit index. A node that stops calls this so that its next start has it.
    pub fn take_deferred_write(&mut self) -> Option<LogWrite> {
        let deferred = self.deferred.take()?;
        // The write has number 0, because Raft does not wait for it.
        Some(LogWrite { hard_state: Some(deferred.state), ..Default::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Disk, config, replica, settle, voters};
    use super::super::*;
    use super::MAX_DEFERRED_TICKS;
    use raft::eraftpb::EntryType;

    /// A follower of a cluster of three, without a log, that starts no election here.
    fn follower() -> Replica<Disk> {
        let config = ReplicaConfig {
            election_ticks_min: 10 * MAX_DEFERRED_TICKS as usize,
            election_ticks_max: 20 * MAX_DEFERRED_TICKS as usize,
            ..config(2)
        };
        replica(
            config,
            Vec::new(),
            RecoveredLog { conf_state: voters(&[1, 2, 3]), ..RecoveredLog::default() },
        )
    }

    fn append(index: u64, commit: u64, entries: usize) -> Message {
        let entry = |at: usize| Entry {
            entry_type: EntryType::EntryNormal,
            term: 1,
            index: index + at as u64,
            data: vec![1; 8].into(),
            ..Entry::default()
        };
        let entries = (0..entries).map(entry).collect::<Vec<_>>().into();
        let log_term = u64::from(index > 1);
        Message {
            msg_type: MessageType::MsgAppend,
            from: 1,
            to: 2,
            term: 1,
            index: index - 1,
            log_term,
            commit,
            entries,
            ..Message::default()
        }
    }

    #[test]
    fn a_commit_index_goes_with_the_next_entries() {
        let mut replica = follower();
        replica.step(append(1, 0, 1));
        let first = replica.turn().writes.pop().expect("an entry is written");
        assert!(first.must_sync && !first.then_send.is_empty());
        replica.on_durable(first.number);
        replica.turn();

        replica.step(append(2, 1, 0));
        let turn = replica.turn();
        assert!(turn.writes.is_empty(), "the commit index is not worth a write: {:?}", turn.writes);
        assert_eq!(turn.send.len(), 1, "the leader is answered at once");
        assert_eq!(turn.apply.len(), 1, "and the entry is applied");

        replica.step(append(2, 1, 1));
        let second = replica.turn().writes.pop().expect("the next entry is written");
        assert_eq!(second.hard_state.map(|state| state.commit), Some(1), "the commit index with it");
    }

    #[test]
    fn what_is_answered_behind_entries_waits_for_them() {
        let mut replica = follower();
        replica.step(append(1, 0, 1));
        let mut writes = replica.turn().writes;
        replica.step(append(2, 0, 0));
        let turn = replica.turn();
        assert!(turn.send.is_empty(), "the entry before it is not durable: {:?}", turn.send);
        writes.extend(turn.writes);
        let answers: usize = writes.iter().map(|write| write.then_send.len()).sum();
        assert!(answers >= 2, "{writes:?}");
    }

    #[test]
    fn a_follower_awaits_its_disk_only_for_a_committed_entry() {
        let mut replica = follower();
        replica.step(append(1, 0, 1));
        let write = replica.turn().writes.pop().unwrap();
        assert!(!replica.awaits_durable());

        replica.step(append(2, 1, 0));
        assert!(replica.turn().apply.is_empty());
        assert!(replica.awaits_durable());

        replica.on_durable(write.number);
        assert_eq!(replica.turn().apply.len(), 1);
        assert!(!replica.awaits_durable());
    }

    fn answers_heartbeat(replica: &mut Replica<Disk>, term: u64) -> bool {
        let msg_type = MessageType::MsgHeartbeat;
        replica.step(Message { msg_type, from: 1, to: 2, term, ..Message::default() });
        let sent = replica.turn().send;
        assert!(sent.iter().all(|m| m.msg_type == MessageType::MsgHeartbeatResponse), "{sent:?}");
        !sent.is_empty()
    }

    /// A follower in term 1 whose disk is busy with its second entry.
    fn syncing_follower() -> Replica<Disk> {
        let mut replica = follower();
        replica.step(append(1, 0, 1));
        settle(&mut replica);
        replica.step(append(2, 0, 1));
        replica
    }

    #[test]
    fn a_heartbeat_is_answered_during_a_slow_sync_but_not_on_a_stalled_disk() {
        let mut replica = syncing_follower();
        for _ in 0..3 * replica.config.election_ticks_max {
            assert!(answers_heartbeat(&mut replica, 1));
            replica.tick();
        }
        assert!(!answers_heartbeat(&mut replica, 1));
    }

    #[test]
    fn the_wait_behind_another_slow_sync_is_no_stall() {
        let mut replica = syncing_follower();
        let syncing = replica.turn().writes.pop().unwrap().number;
        replica.step(append(3, 0, 1));
        let queued = replica.turn().writes.pop().unwrap().number;
        for number in [syncing, queued] {
            for _ in 0..2 * replica.config.election_ticks_max {
                assert!(answers_heartbeat(&mut replica, 1));
                replica.tick();
            }
            replica.on_durable(number);
        }
    }

    #[test]
    fn a_heartbeat_of_a_new_term_is_answered_when_the_term_is_durable() {
        let mut replica = syncing_follower();
        let older = replica.turn().writes.pop().unwrap().number;
        assert!(!answers_heartbeat(&mut replica, 2));
        replica.on_durable(older);
        assert!(!answers_heartbeat(&mut replica, 2));
        replica.on_durable(older + 1);
        assert!(answers_heartbeat(&mut replica, 2));
    }

    #[test]
    fn what_is_owed_is_written_when_nothing_comes_and_at_the_end() {
        let mut replica = follower();
        replica.step(append(1, 0, 1));
        let first = replica.turn().writes.pop().unwrap();
        replica.on_durable(first.number);
        replica.step(append(2, 1, 0));
        assert!(replica.turn().writes.is_empty());
        (1..MAX_DEFERRED_TICKS).for_each(|_| replica.tick());
        assert!(replica.turn().writes.is_empty(), "something may still come");
        replica.tick();
        let settled = replica.turn().writes.pop().expect("nothing came");
        assert_eq!(settled.hard_state.map(|state| (state.term, state.commit)), Some((1, 1)));
        assert!(!settled.must_sync && settled.entries.is_empty());
        assert!(replica.take_deferred_write().is_none(), "nothing is owed twice");

        replica.step(append(2, 1, 1));
        let second = replica.turn().writes.pop().unwrap();
        replica.on_durable(second.number);
        replica.step(append(3, 2, 0));
        assert!(replica.turn().writes.is_empty());
        let settled = replica.take_deferred_write().expect("it ends");
        assert_eq!(settled.hard_state.map(|state| state.commit), Some(2));
    }
}
