//! Forks: two members hold different committed entries.
//!
//! Raft rules out a fork only as long as no disk loses data. A member that runs on an older copy of its disk has
//! lost entries. Together with members that never had these entries, it can elect a leader that lacks them. A
//! replica that still has the entries may have the only copy.
//!
//! A *dispute* is this replica's record that a peer's log contradicts its own. *The other side* is all such peers.
//!
//! A [`Landmark`] is the index, term and, if known, hash of one entry. One landmark *excludes* another if no log can
//! contain both.
//!
//! Invariants:
//! - A replica takes no entry, snapshot or vote from a peer whose log contradicts what is committed here.
//! - Raft never appends one leader's entries after those of another leader of the same term. A lost vote allows two
//!   such leaders, and Raft tells entries apart only by index and term, so the replica also compares hashes.
//! - A replica stops only if the other side keeps a leader without its vote. Until then it only reports the
//!   dispute, because the voters that are down may be on its side.

use super::landmarks::{Landmark, carried_by};
use super::{LogPosition, OlderEntries, Replica};
use crate::machine::Checkpoint;
use crate::members::admission::Synced;
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeMap;

/// A dispute is forgotten when its peer has been silent for this long. It may return on another disk.
const SILENT_TICKS: u64 = 100;
/// This replica stops after the other side has had a leader for this many election timeouts. That proves a quorum,
/// because a leader without one steps down within two timeouts.
const LED_TIMEOUTS: usize = 4;

/// This replica's log and that of `peer` hold different entries, at `index` or before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fork {
    pub peer: u64,
    pub index: u64,
}

/// What a peer reports about its committed entries.
#[derive(Debug, Clone, Copy)]
pub struct PeerCommit {
    pub committed: LogPosition,
    /// Its term, if it leads.
    pub leads: Option<u64>,
    /// Its newest checkpoint.
    pub checkpoint: Option<Checkpoint>,
}

#[derive(Debug, Clone, Copy)]
struct Dispute {
    /// The commit index of this replica when the contradiction was seen.
    index: u64,
    /// Limits the dispute to one term. It is set if the only contradiction is an uncommitted entry from the leader
    /// of that term, which may simply be a deposed leader. `None` means that the fork is proven.
    only_in_term: Option<u64>,
    /// The tick of the peer's last report, or else of the start of the dispute.
    heard_tick: u64,
    /// The peer leads, and has committed in its term.
    leads: bool,
}

/// The peers whose logs contradict this one.
#[derive(Debug, Default)]
pub(super) struct Disputes {
    peers: BTreeMap<u64, Dispute>,
    /// For how many ticks in a row only the other side has had a leader.
    other_side_led_ticks: usize,
}

impl Dispute {
    fn is_proven(&self) -> bool {
        self.only_in_term.is_none()
    }
}

impl Disputes {
    /// Whether there is a dispute with `peer` that applies to its messages of `term`.
    fn apply_to(&self, peer: u64, term: u64) -> bool {
        self.peers.get(&peer).is_some_and(|dispute| dispute.only_in_term.is_none_or(|only| only == term))
    }
}

impl<O: OlderEntries> Replica<O> {
    /// The term and the committed index that are durable on this replica's disk.
    pub fn synced(&self) -> Synced {
        let log = &self.raw.raft.raft_log;
        Synced { term: self.durable_term, index: log.persisted.min(log.committed) }
    }

    /// The fork for which this replica has to stop and keep its files.
    pub fn fork(&self) -> Option<Fork> {
        if self.disputes.other_side_led_ticks <= LED_TIMEOUTS * self.longest_timeout_ticks() {
            return None;
        }
        // Name the other side's leader if there is one, and otherwise any peer of that side.
        let (peer, dispute) = self.disputes.peers.iter().max_by_key(|(_, dispute)| dispute.leads)?;
        Some(Fork { peer: *peer, index: dispute.index })
    }

    /// The peers that are proven to hold other committed entries.
    pub fn disputed_peers(&self) -> impl Iterator<Item = u64> {
        self.disputes.peers.iter().filter(|(_, dispute)| dispute.is_proven()).map(|(peer, _)| *peer)
    }

    /// Whether a log in which this entry is committed has forked from this one.
    pub fn is_fork(&self, committed: LogPosition) -> bool {
        self.contradicts(committed.into())
    }

    /// Compares a peer's report with this log, and with the newest checkpoint of this node's state machine.
    pub fn compare_commit(&mut self, peer: u64, report: PeerCommit, own_checkpoint: Option<Checkpoint>) {
        // A checkpoint's `log_chain` is a hash over the entries up to its index.
        let chains_differ = own_checkpoint
            .zip(report.checkpoint)
            .is_some_and(|(ours, theirs)| ours.index == theirs.index && ours.log_chain != theirs.log_chain);
        if chains_differ || self.is_fork(report.committed) {
            self.record_proven_fork(peer);
        }

        // The peer counts as the other side's leader only once it has committed an entry of its own term.
        let term = report.committed.term;
        let has_committed_as_leader = report.leads == Some(term);
        let leads = has_committed_as_leader && self.disputes.apply_to(peer, term);
        if let Some(dispute) = self.disputes.peers.get_mut(&peer) {
            dispute.heard_tick = self.ticks;
            dispute.leads = leads;
        }
    }

    /// Records a dispute if the message contradicts this log. Returns whether the message comes from the other side of
    /// a fork, and so must not reach Raft.
    pub(super) fn crosses_fork(&mut self, message: &Message) -> bool {
        match message.msg_type {
            MessageType::MsgAppend => self.compare_append(message),
            MessageType::MsgSnapshot => {
                let snapshot = message.get_snapshot();
                let end = snapshot.get_metadata();
                let end = Landmark { index: end.index, term: end.term, hash: None };
                if carried_by(snapshot).into_iter().chain([end]).any(|mark| self.contradicts(mark)) {
                    self.record_proven_fork(message.from);
                }
            }
            // Responses are let through. A peer that has not noticed the fork detects it in the leader's next
            // message.
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => return false,
            _ => {}
        }
        self.disputes.apply_to(message.from, message.term)
    }

    /// Puts the hash of the preceding entry into an append's context, so that the receiver can detect a fork. Raft and
    /// older software versions ignore an append's context.
    pub(super) fn add_previous_hash(&self, message: &mut Message) {
        if message.msg_type != MessageType::MsgAppend {
            return;
        }

        // The usual append needs no hash. Its peer has already matched this leader's log, and gets the preceding entry
        // from this leader too.
        let follows_own_entry = message.log_term >= message.term;
        let peer = self.raw.raft.prs().get(message.to);
        let is_replicating = peer.is_some_and(|peer| peer.state == ProgressState::Replicate);
        if follows_own_entry && is_replicating {
            return;
        }

        if let Some(hash) = self.hash_of(message.index, message.log_term) {
            message.context = hash.to_be_bytes().to_vec().into();
        }
    }

    /// Whether the append proves that one term had two leaders: it has an entry with the same index and term as an
    /// entry of this log, but a different hash. Uncommitted entries of this log count too, because they may have
    /// been acknowledged, and Raft would never replace them.
    fn shows_second_leader(&self, message: &Message) -> bool {
        // Compare the entry that precedes the append, if the sender has included its hash.
        if let Ok(bytes) = <[u8; 8]>::try_from(&message.context[..]) {
            let hash = Some(u64::from_be_bytes(bytes));
            if self.has_different_hash(Landmark { index: message.index, term: message.log_term, hash }) {
                return true;
            }
        }

        // Compare the last entry of the append that this log has too, but has not committed.
        let log = &self.raw.raft.raft_log;
        let uncommitted = message.entries.iter().skip_while(|entry| entry.index <= log.committed);
        let last_shared = uncommitted.take_while(|entry| log.match_term(entry.index, entry.term)).last();
        last_shared.is_some_and(|entry| self.has_different_hash(Landmark::of(entry)))
    }

    /// Whether this log has an entry with the index and term of `theirs`, but with a different hash.
    fn has_different_hash(&self, theirs: Landmark) -> bool {
        self.hash_of(theirs.index, theirs.term).is_some_and(|own| Some(own) != theirs.hash)
    }

    /// Records a dispute if the append contradicts this log.
    fn compare_append(&mut self, message: &Message) {
        if self.shows_second_leader(message) {
            return self.record_proven_fork(message.from);
        }

        // Find the first of two entries that contradicts this log: the one that precedes the append, and the last
        // entry of the append whose index is committed here.
        let previous = Landmark { index: message.index, term: message.log_term, hash: None };
        let overlap = message.entries.iter().rfind(|entry| entry.index <= self.raw.raft.raft_log.committed);
        let mut compared = [previous].into_iter().chain(overlap.map(Landmark::of));
        match compared.find(|mark| self.contradicts(*mark)) {
            // The sender has committed the contradicting entry, so the fork is proven.
            Some(mark) if mark.index <= message.commit => self.record_proven_fork(message.from),
            // The entry is uncommitted, so only this term is disputed. Raft itself refuses older terms.
            Some(_) if message.term >= self.raw.raft.term => {
                self.record_dispute(message.from, Some(message.term))
            }
            _ => {}
        }
    }

    /// Whether a log with this entry can't hold all that is committed here.
    fn contradicts(&self, theirs: Landmark) -> bool {
        let own = Landmark::from(self.committed());

        // Nearly every call is decided by the last committed entry alone, without reading the log.
        if theirs.excludes(own) {
            return true;
        }
        let is_beyond_commit = theirs.index > own.index;
        let is_same_term_without_hash = theirs.term == own.term && theirs.hash.is_none();
        if is_beyond_commit || is_same_term_without_hash {
            return false;
        }

        // Compare with the stored entry at that index, or else with the snapshot's landmarks. A stored entry beyond
        // the synced index is not used, because Raft may have just replaced it.
        match self.landmark_at(theirs.index).filter(|stored| stored.index <= self.synced().index) {
            Some(stored) => theirs.excludes(stored),
            None => self.landmarks().into_iter().any(|mark| theirs.excludes(mark)),
        }
    }

    fn record_proven_fork(&mut self, peer: u64) {
        self.record_dispute(peer, None);
    }

    /// Records that the log of `peer` contradicts this one. See [`Dispute::only_in_term`].
    fn record_dispute(&mut self, peer: u64, only_in_term: Option<u64>) {
        let index = self.raw.raft.raft_log.committed;
        let new = Dispute { index, only_in_term, heard_tick: self.ticks, leads: false };
        let known = self.disputes.peers.entry(peer).or_insert(new);
        // A known dispute becomes a proven fork if this contradiction is proven itself, or is in a second term. A
        // leader that was merely deposed would not have been elected again.
        if known.only_in_term != only_in_term {
            known.only_in_term = None;
        }
    }

    /// Drops disputes that are settled or whose peer is silent, and counts for how long only the other side has had
    /// a leader.
    pub(super) fn age_disputes(&mut self) {
        let raft = &self.raw.raft;
        let disputes = &mut self.disputes;
        disputes.peers.retain(|_, dispute| {
            // A dispute that is not proven is settled once this replica commits further entries.
            let is_settled = !dispute.is_proven() && raft.raft_log.committed > dispute.index;
            !is_settled && self.ticks < dispute.heard_tick + SILENT_TICKS
        });

        let own_side_has_no_leader =
            raft.leader_id == raft::INVALID_ID || disputes.apply_to(raft.leader_id, raft.term);
        let other_side_has_leader = disputes.peers.values().any(|dispute| dispute.leads);
        disputes.other_side_led_ticks = if own_side_has_no_leader && other_side_has_leader {
            disputes.other_side_led_ticks + 1
        } else {
            0
        };
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{self, Disk, Group, config, settle, voters};
    use super::super::{RecoveredLog, ReplicaConfig};
    use super::*;
    use raft::eraftpb::{Entry, HardState, Snapshot};

    /// A replica that has applied entries of these terms. Those after term 1 hold `data`.
    fn with_terms(id: u64, terms: &[u64], data: u8) -> Replica<Disk> {
        let entry = |(index, &term)| Entry {
            index,
            term,
            data: vec![data; term as usize - 1].into(),
            ..Entry::default()
        };
        let last = LogPosition { index: terms.len() as u64, term: terms[terms.len() - 1] };
        let hard_state = HardState { term: last.term, commit: last.index, ..HardState::default() };
        let recovered =
            RecoveredLog { hard_state, last, conf_state: voters(&[1, 2, 3]), ..RecoveredLog::default() };
        let config = ReplicaConfig { applied: last.index, ..config(id) };
        fixture::replica(config, (1..).zip(terms).map(entry).collect(), recovered)
    }

    fn compact(replica: &mut Replica<Disk>, index: u64) -> Snapshot {
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (index, replica.landmark_at(index).unwrap().term);
        metadata.set_conf_state(voters(&[1, 2, 3]));
        replica.on_snapshot(snapshot, index).unwrap().compact.unwrap().0
    }

    /// An append from node 1 to node 2, with empty entries of these terms.
    fn append(term: u64, (index, log_term): (u64, u64), terms: &[u64]) -> Message {
        let entries = (index + 1..)
            .zip(terms)
            .map(|(index, &term)| Entry { index, term, ..Entry::default() })
            .collect();
        Message {
            msg_type: MessageType::MsgAppend,
            from: 1,
            to: 2,
            term,
            index,
            log_term,
            entries,
            ..Message::default()
        }
    }

    fn hear_for(ticks: usize, replica: &mut Replica<Disk>, told: PeerCommit) -> Option<Fork> {
        for _ in 0..ticks {
            replica.compare_commit(1, told, None);
            replica.tick();
            settle(replica);
        }
        replica.fork()
    }

    #[test]
    fn a_snapshot_replaces_only_a_log_that_it_continues() {
        let mut leader = with_terms(1, &[1, 1, 1, 2, 2, 2, 2, 2, 3, 3], 0);
        compact(&mut leader, 7);
        let snapshot = Some(compact(&mut leader, 10)).into();
        let message = Message {
            msg_type: MessageType::MsgSnapshot,
            from: 1,
            to: 2,
            term: 3,
            snapshot,
            ..Message::default()
        };
        let told = PeerCommit { committed: leader.committed(), leads: Some(3), checkpoint: None };
        for (terms, data, forks) in
            [([1, 1, 1, 2, 2, 2], 0, false), ([1; 6], 0, true), ([1, 1, 1, 2, 2, 2], 9, true)]
        {
            let mut replica = with_terms(2, &terms, data);
            compact(&mut replica, 6);
            replica.step(message.clone());
            assert_eq!(hear_for(100, &mut replica, told), forks.then_some(Fork { peer: 1, index: 6 }));
            assert_eq!(replica.log_end().index, if forks { 6 } else { 10 });
        }
    }

    #[test]
    fn entries_of_two_leaders_of_one_term_are_never_joined() {
        for (data, last, disputed) in [(0, 5, 0), (9, 4, 1)] {
            let mut replica = with_terms(2, &[1, 1, 2, 2], data);
            let mut message = append(3, (4, 2), &[3]);
            with_terms(1, &[1, 1, 2, 2], 0).add_previous_hash(&mut message);
            replica.step(message);
            assert_eq!((replica.status().last, replica.disputed_peers().count()), (last, disputed));
        }
    }

    #[test]
    fn a_proposal_is_not_answered_with_the_entry_of_a_second_leader() {
        let mut replica = with_terms(2, &[1], 0);
        replica.raw.raft.become_candidate();
        replica.raw.raft.become_leader();
        replica.propose(&[vec![1]], 0, 0, 7).unwrap();
        settle(&mut replica);
        replica.step(Message { commit: 4, ..append(3, (1, 1), &[1, 2, 3]) });
        let written = replica.turn().writes.pop().unwrap();
        replica.on_durable(written.number);
        let turn = replica.turn();
        assert_eq!(Vec::from_iter(turn.apply.iter().map(|entry| entry.tag)), [None; 3]);
        assert_eq!(turn.unknown, [7]);
    }

    #[test]
    fn a_fork_without_any_leader_is_reported_and_stops_nobody() {
        let mut replica = with_terms(2, &[1; 6], 0);
        let told = PeerCommit { committed: LogPosition { index: 4, term: 2 }, leads: None, checkpoint: None };
        assert_eq!(hear_for(5_000, &mut replica, told), None);
        assert_eq!(Vec::from_iter(replica.disputed_peers()), [1]);
    }

    #[test]
    fn the_side_with_a_leader_keeps_serving() {
        let mut group = Group::led_by_1();
        let told =
            PeerCommit { committed: LogPosition { index: 1, term: 5 }, leads: Some(5), checkpoint: None };
        for _ in 0..1_100 {
            group.replicas[..2].iter_mut().for_each(|replica| replica.compare_commit(3, told, None));
            assert_eq!(group.leaders_after(1)[..2], [1, 1]);
        }
        assert!(group.replicas.iter().all(|replica| replica.fork().is_none()));
    }
}
