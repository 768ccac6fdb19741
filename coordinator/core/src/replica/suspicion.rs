//! The rules for a *suspect* replica, which is one whose log lost its last record in a crash. A *record* is one write
//! to the log's file, and may hold several entries.
//!
//! The suspect may have acknowledged a lost entry, and so helped to commit it. Its vote could then elect a node that
//! lacks that entry. So the suspect neither votes nor campaigns until it has caught up. It notes where a leader's log
//! ends when it first hears from that leader, and has caught up once its own log reaches that index.
//!
//! That is enough, because every leader has all committed entries. A leader was elected either without the suspect's
//! vote, or with a vote from before the loss. (The vote and the term can't be lost, because the node's log writes them
//! twice.)
//!
//! The lost record may have overwritten entries of an earlier leader, which are then back at the log's end. So the
//! end of the log is not trusted until it is *verified*, which means that an append from the leader has matched it.
//! Unverified entries do not count as caught up. A heartbeat does not commit them either, because its commit index
//! may rest on acknowledgements from before the loss. The suspect's new acknowledgements are safe, because each
//! follows a match.
//!
//! A suspect may vote in two cases. The first is that there is no leader, as after a power loss on all nodes. All
//! voters then report where their logs end. The most up-to-date of these ends is the *floor*, and the suspect votes
//! only for a candidate whose log reaches the floor. In a joint configuration, reports from all incoming or from
//! all outgoing voters are enough, because every committed entry is on a majority of both sets.
//!
//! The second case is a candidate whose last entry is from a later term than the suspect had reached before the
//! crash. The leader of that term was elected without the suspect, so it had every entry that the suspect helped to
//! commit. A log that has an entry of that leader also has all of that leader's earlier entries.
//!
//! The lost record may have contained a membership change. So the suspect uses the newest sets of voters that any
//! node reports. It does not wait for a node that these sets leave out, which may be gone for good. It does wait
//! for a node that they add, which may have the only other copy of the lost entries. It also adopts a peer's commit
//! index if its own log has the same entry at that index.

use super::{LogPosition, OlderEntries, Replica};
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A suspect replica's progress towards being trusted again.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Suspicion {
    /// The replica's term before the crash. No lost entry is from a later term.
    term_at_crash: u64,
    /// What the suspect must copy from its leader in order to be trusted again.
    target: Option<CatchUpTarget>,
    /// How far this log is known to match a leader's.
    verified: Option<Verified>,
    /// The most up-to-date log end among the voters, once all of them have reported theirs.
    pub(super) floor: Option<Floor>,
}

/// This log is verified up to `index` against the log of the leader of `term`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Verified {
    term: u64,
    index: u64,
}

/// The end of a leader's log when the suspect first heard from that leader in `term`.
#[derive(Debug, Clone, Copy)]
struct CatchUpTarget {
    leader: u64,
    term: u64,
    index: u64,
}

impl Suspicion {
    /// The initial state for a replica that lost the end of its log in term `term_at_crash`.
    pub(super) fn in_term(term_at_crash: u64) -> Self {
        Suspicion { term_at_crash, ..Suspicion::default() }
    }

    /// The index up to which the log is verified against the leader of `term`, or 0 if it is not verified at all.
    fn verified_in(&self, term: u64) -> u64 {
        match self.verified {
            Some(verified) if verified.term == term => verified.index,
            _ => 0,
        }
    }

    /// Whether a candidate whose log ends at `end` certainly has every committed entry that the suspect lost.
    pub(super) fn may_elect(&self, end: LogPosition) -> bool {
        end.term > self.term_at_crash || self.floor.is_some_and(|floor| !behind(end, floor.end))
    }
}

/// What a candidate's log must reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Floor {
    pub(super) end: LogPosition,
    /// The [`VoterSets::index`] of the voters whose log ends were compared.
    sets_index: u64,
}

/// The voters, according to the last membership change that a replica has applied to Raft.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterSets {
    /// The index of that change, or of the snapshot that the voters come from.
    pub index: u64,
    pub voters: Vec<u64>,
    /// In a joint configuration, the voters before it.
    pub outgoing: Vec<u64>,
}

/// What a peer last reported about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerLogEnd {
    /// Its log's durable end.
    pub end: LogPosition,
    /// It leads, or knows who does.
    pub knows_leader: bool,
    /// Who votes, as far as it knows.
    pub sets: VoterSets,
}

/// Whether log end `a` is behind `b`, as Raft compares logs.
pub(super) fn behind(a: LogPosition, b: LogPosition) -> bool {
    (a.term, a.index) < (b.term, b.index)
}

impl<O: OlderEntries> Replica<O> {
    /// True until the entries that the log lost from its end have been recovered.
    pub fn is_suspect(&self) -> bool {
        self.suspect.is_some()
    }

    /// Whether the replica may campaign. It may not while it installs a snapshot, or if it would win with entries
    /// that are not durable. A suspect may only if its own log reaches the floor.
    pub(super) fn may_campaign(&self) -> bool {
        if self.installing.is_some() || self.would_win_unpersisted() {
            return false;
        }
        match self.suspect {
            None => true,
            Some(s) => s.floor.is_some_and(|floor| !behind(self.raw.store().last(), floor.end)),
        }
    }

    /// Whether a campaign would make this replica the leader while part of its log is not durable, at which raft-rs
    /// panics. Only a sole voter is at risk, because it wins the moment it campaigns.
    pub(super) fn would_win_unpersisted(&self) -> bool {
        let raft = &self.raw.raft;
        raft.state != raft::StateRole::Leader
            && raft.raft_log.persisted < raft.raft_log.last_index()
            && raft.prs().has_quorum(&[raft.id].into_iter().collect())
    }

    /// Forgets the leader once it has been silent for the longest election timeout.
    ///
    /// A replica that may not campaign does not tick raft-rs, so raft-rs would never forget the leader by itself. The
    /// voters determine a floor only while none of them knows a leader. So a suspect that still believed in a dead
    /// leader would never get a floor, and would refuse every vote.
    pub(super) fn forget_silent_leader(&mut self) {
        self.silent_ticks += 1;
        if self.silent_ticks > self.longest_timeout_ticks() {
            self.silent_ticks = 0;
            self.raw.raft.leader_id = raft::INVALID_ID;
        }
    }

    /// Reports that the log of `leader`, which leads in `term`, ends at `last_index`.
    ///
    /// Only the first report per leader and term sets the index to reach. It covers everything that this replica
    /// may have acknowledged to that leader before the crash.
    pub fn meet_leader(&mut self, leader: u64, term: u64, last_index: u64) {
        if let Some(suspicion) = &mut self.suspect
            && suspicion.target.is_none_or(|target| target.leader != leader || target.term != term)
        {
            suspicion.target = Some(CatchUpTarget { leader, term, index: last_index });
        }
        self.clear_suspicion();
    }

    /// Returns how far this log will be verified once Raft has accepted this append. Returns `None` if Raft will not
    /// accept it: the append is from an old term, starts before the commit index, or follows an entry that this log
    /// lacks.
    pub(super) fn verified_by(&self, message: &Message) -> Option<Verified> {
        let raft = &self.raw.raft;
        let matches = message.get_msg_type() == MessageType::MsgAppend
            && message.term >= raft.term
            && message.index >= raft.raft_log.committed
            && raft.raft_log.match_term(message.index, message.log_term);
        if !matches {
            return None;
        }
        Some(Verified { term: message.term, index: message.index + message.entries.len() as u64 })
    }

    /// Records how far the log is verified. Within one term, the index only grows.
    pub(super) fn note_verified(&mut self, verified: Verified) {
        if let Some(suspicion) = &mut self.suspect {
            let index = verified.index.max(suspicion.verified_in(verified.term));
            suspicion.verified = Some(Verified { term: verified.term, index });
        }
    }

    /// The index up to which this suspect's log is known to be its leader's. Until that leader's first
    /// append has matched, this is the commit index.
    pub fn verified_index(&self) -> u64 {
        let raft = &self.raw.raft;
        let verified_index = self.suspect.map_or(0, |suspicion| suspicion.verified_in(raft.term));
        verified_index.max(raft.raft_log.committed)
    }

    /// Reports that a suspect peer has verified its log up to `verified`, and that its log ends at `last_index`.
    /// The leader then disregards the peer's acknowledgements beyond `verified`, because those entries may be lost.
    pub fn meet_suspect(&mut self, raft_id: u64, verified: u64, last_index: u64) {
        if self.raw.raft.state != StateRole::Leader {
            return;
        }
        let own_last = self.raw.raft.raft_log.last_index();
        if let Some(progress) = self.raw.raft.mut_prs().get_mut(raft_id)
            && progress.matched > verified
        {
            progress.matched = verified;
            progress.become_probe();
            // Search for the last matching entry downwards from the end of the peer's log. Start at this log's end
            // if that is lower, because any entries beyond it are from another leader.
            progress.next_idx = progress.next_idx.max(last_index + 1).min(own_last + 1);
        }
    }

    /// Reports that a peer knows `entry` to be committed. A suspect whose log has the same entry commits up to it,
    /// because the two logs then agree on all earlier entries too.
    pub fn learn_commit(&mut self, entry: LogPosition) {
        let log = &mut self.raw.raft.raft_log;
        if self.suspect.is_some() && entry.index > log.committed && log.match_term(entry.index, entry.term) {
            log.commit_to(entry.index);
        }
    }

    /// Who votes, for peers that lost a part of their logs.
    pub fn voter_sets(&self) -> VoterSets {
        let sets = self.conf_state();
        VoterSets { index: self.sets_index, voters: sets.voters, outgoing: sets.voters_outgoing }
    }

    /// Determines the floor for a suspect that knows no leader. `reports` has the last report of each peer.
    ///
    /// There is a floor once every voter has reported and none of them knows a leader. Until then,
    /// [`Replica::awaited()`] lists the voters that have not reported.
    pub fn compare_log_ends(&mut self, reports: &BTreeMap<u64, PeerLogEnd>) {
        self.awaited.clear();
        if self.suspect.is_none() || self.raw.raft.leader_id != raft::INVALID_ID {
            return;
        }

        // In a joint configuration, the reports of either set of voters are enough.
        let sets = self.newest_voter_sets(reports);
        let best = self.best_end(&sets.voters, reports).or_else(|| self.best_end(&sets.outgoing, reports));
        let Some(suspicion) = &mut self.suspect else { return };
        if let Some(end) = best {
            suspicion.floor = Some(Floor { end, sets_index: sets.index });
            return;
        }

        // An earlier floor stays, unless it comes from older sets. It then ignores the voters that were added since.
        if suspicion.floor.is_some_and(|floor| floor.sets_index < sets.index) {
            suspicion.floor = None;
        }
        let own_id = self.config.raft_id;
        let is_silent = |voter: &u64| *voter != own_id && !reports.contains_key(voter);
        self.awaited = sets.voters.into_iter().filter(is_silent).collect();
    }

    /// The newest sets of voters that this replica or any peer knows. A peer's may be newer, because the lost entries
    /// may have changed the membership.
    fn newest_voter_sets(&self, reports: &BTreeMap<u64, PeerLogEnd>) -> VoterSets {
        let newest_reported = reports.values().map(|report| &report.sets).max_by_key(|sets| sets.index);
        match newest_reported {
            Some(sets) if sets.index > self.sets_index => sets.clone(),
            _ => self.voter_sets(),
        }
    }

    /// The voters whose log ends a suspect without a leader is still waiting for.
    pub fn awaited(&self) -> &[u64] {
        &self.awaited
    }

    /// The most up-to-date log end among `voters` and this replica. Returns `None` if `voters` is empty, or if one
    /// of them has not reported yet or knows a leader.
    fn best_end(&self, voters: &[u64], reports: &BTreeMap<u64, PeerLogEnd>) -> Option<LogPosition> {
        if voters.is_empty() {
            return None;
        }
        let mut best = self.log_end();
        for voter in voters.iter().filter(|voter| **voter != self.config.raft_id) {
            let report = reports.get(voter).filter(|report| !report.knows_leader)?;
            if behind(best, report.end) {
                best = report.end;
            }
        }
        Some(best)
    }

    /// Ends the suspicion if this replica leads, or if its log is durable and verified up to the index to reach.
    pub(super) fn clear_suspicion(&mut self) {
        let Some(suspicion) = self.suspect else { return };
        let raft = &self.raw.raft;
        if raft.state == StateRole::Leader {
            // The replica could campaign only because its log reached the floor, and a quorum has elected it.
            self.suspect = None;
        } else if let Some(target) = suspicion.target
            && raft.leader_id == target.leader
            && raft.term == target.term
            && self.raw.store().durable_index().min(self.verified_index()) >= target.index
        {
            self.suspect = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{self, Disk, config, entries, voters};
    use super::super::{RecoveredLog, ReplicaConfig};
    use super::*;
    use raft::eraftpb::{ConfState, Entry, HardState};

    fn entry(index: u64, term: u64) -> Entry {
        Entry { index, term, ..Entry::default() }
    }

    /// Member 2 of three. Its last record, which replaced entries 3 and 4 by those of term 2, is lost, so
    /// that those of term 1 reappear; two entries are committed.
    fn suspect() -> Replica<Disk> {
        suspect_with(voters(&[1, 2, 3]))
    }

    fn suspect_with(conf_state: ConfState) -> Replica<Disk> {
        let recovered = RecoveredLog {
            hard_state: HardState { term: 2, vote: 1, commit: 2, ..HardState::default() },
            conf_state,
            last: LogPosition { index: 4, term: 1 },
            ..RecoveredLog::default()
        };
        fixture::replica(ReplicaConfig { suspect: true, ..config(2) }, entries(4, 1), recovered)
    }

    fn from_leader(msg_type: MessageType, commit: u64) -> Message {
        Message { msg_type, from: 1, to: 2, term: 2, commit, ..Message::default() }
    }

    /// The leader's entries 3 and 4, all that it has.
    fn append() -> Message {
        let entries = vec![entry(3, 2), entry(4, 2)].into();
        Message { index: 2, log_term: 1, entries, ..from_leader(MessageType::MsgAppend, 4) }
    }

    /// (index, term) of what is to be applied now; all writes are made durable.
    fn applied(replica: &mut Replica<Disk>) -> Vec<(u64, u64)> {
        let mut all = Vec::new();
        loop {
            let turn = replica.turn();
            all.extend(turn.apply.iter().map(|c| (c.entry.index, c.entry.term)));
            let Some(last) = turn.writes.last() else { return all };
            replica.on_durable(last.number);
        }
    }

    #[test]
    fn a_commit_index_counts_only_where_the_log_was_matched() {
        let mut replica = suspect();
        replica.step(from_leader(MessageType::MsgHeartbeat, 4));
        assert_eq!(applied(&mut replica), [(1, 1), (2, 1)], "3 and 4 are another history's");
        assert_eq!(replica.verified_index(), 2);
        replica.step(append());
        replica.step(from_leader(MessageType::MsgHeartbeat, 4));
        assert_eq!(applied(&mut replica), [(3, 2), (4, 2)]);
        assert_eq!(replica.verified_index(), 4);
    }

    #[test]
    fn an_append_from_before_the_commit_index_verifies_nothing() {
        let mut replica = suspect();
        // Raft answers it with its commit index and takes none of its entries.
        let entries = vec![entry(2, 1), entry(3, 2), entry(4, 2)].into();
        replica.step(Message { index: 1, log_term: 1, entries, ..from_leader(MessageType::MsgAppend, 4) });
        assert_eq!(replica.verified_index(), 2);
        replica.step(from_leader(MessageType::MsgHeartbeat, 4));
        assert_eq!(applied(&mut replica), [(1, 1), (2, 1)], "3 and 4 are another history's");
    }

    #[test]
    fn nothing_goes_on_behind_an_entry_of_no_term() {
        let mut replica = suspect();
        // Beyond a log's end Raft finds term 0, which would fit.
        replica.step(Message { index: 9, log_term: 0, ..from_leader(MessageType::MsgAppend, 9) });
        assert_eq!(replica.verified_index(), 2);
        assert_eq!(applied(&mut replica), [(1, 1), (2, 1)]);
    }

    #[test]
    fn a_suspect_whose_log_is_longer_is_asked_from_the_leaders_end() {
        let mut leader = suspect();
        leader.suspect = None;
        leader.campaign();
        for (answer, term) in
            [(MessageType::MsgRequestPreVoteResponse, 3), (MessageType::MsgRequestVoteResponse, 3)]
        {
            applied(&mut leader);
            leader.step(Message { msg_type: answer, from: 1, to: 2, term, ..Message::default() });
        }
        let took = Message {
            msg_type: MessageType::MsgAppendResponse,
            from: 3,
            to: 2,
            term: 3,
            index: 5,
            ..Message::default()
        };
        leader.step(took);
        assert_eq!(leader.status().role, StateRole::Leader);
        assert_eq!(leader.progress().iter().find(|(id, _)| *id == 3), Some(&(3, 5)));
        leader.meet_suspect(3, 4, 9);
        let progress = leader.raw.raft.prs().get(3).unwrap();
        assert_eq!((progress.matched, progress.next_idx), (4, 6));
    }

    #[test]
    fn in_a_joint_configuration_all_of_one_set_are_enough() {
        // 1 is gone for good; 4 takes its place.
        let both = || {
            suspect_with(ConfState {
                voters: vec![2, 3, 4],
                voters_outgoing: vec![1, 2, 3],
                ..ConfState::default()
            })
        };
        let without = |gone: u64| all_but(gone, [1, 3, 4]);
        for (gone, floor) in [(1, 8), (4, 7)] {
            let mut replica = both();
            replica.compare_log_ends(&without(gone));
            assert_eq!(floor_of(&replica), Some(floor));
        }
        let mut replica = both();
        replica.compare_log_ends(&without(3));
        assert_eq!(floor_of(&replica), None, "3 is in both");
        let mut told = without(0);
        told.get_mut(&3).unwrap().knows_leader = true;
        replica.compare_log_ends(&told);
        assert_eq!(floor_of(&replica), None, "3 knows a leader");
        let mut simple = suspect();
        simple.compare_log_ends(&without(1));
        assert_eq!(floor_of(&simple), None, "1 may have what nobody else has");
    }

    /// What these peers tell; the log of each ends at 4 and its own number.
    fn all_but(gone: u64, peers: [u64; 3]) -> BTreeMap<u64, PeerLogEnd> {
        let told = |peer: u64| PeerLogEnd {
            end: LogPosition { index: 4 + peer, term: 1 },
            knows_leader: false,
            sets: VoterSets::default(),
        };
        peers.into_iter().filter(|peer| *peer != gone).map(|peer| (peer, told(peer))).collect()
    }

    fn floor_of(replica: &Replica<Disk>) -> Option<u64> {
        replica.suspect.unwrap().floor.map(|floor| floor.end.index)
    }

    fn sets(index: u64, voters: &[u64]) -> VoterSets {
        VoterSets { index, voters: voters.to_vec(), outgoing: Vec::new() }
    }

    #[test]
    fn who_was_taken_out_meanwhile_is_not_waited_for() {
        // This log lost the removal of 1, which 3 has taken over.
        let mut replica = suspect();
        let mut told = all_but(1, [1, 3, 4]);
        replica.compare_log_ends(&told);
        assert_eq!(floor_of(&replica), None);
        told.get_mut(&3).unwrap().sets = sets(6, &[2, 3, 4]);
        replica.compare_log_ends(&told);
        assert_eq!(floor_of(&replica), Some(8));
    }

    #[test]
    fn who_was_added_meanwhile_is_waited_for() {
        // 4 and this replica may be the only ones that had what was lost here.
        let mut replica = suspect();
        let mut told = all_but(4, [1, 3, 4]);
        replica.compare_log_ends(&told);
        assert_eq!(floor_of(&replica), Some(7), "nobody knows of 4");
        told.get_mut(&1).unwrap().sets = sets(5, &[1, 2, 3, 4]);
        replica.compare_log_ends(&told);
        assert_eq!(floor_of(&replica), None, "1 knows of 4");
        assert_eq!(replica.awaited(), [4]);
        told.extend(all_but(0, [1, 3, 4]).split_off(&4));
        replica.compare_log_ends(&told);
        assert_eq!(floor_of(&replica), Some(8));
        assert!(replica.awaited().is_empty());
        // An older view of the members changes nothing.
        told.get_mut(&3).unwrap().sets = sets(3, &[2, 3, 9]);
        replica.compare_log_ends(&told);
        assert_eq!(floor_of(&replica), Some(8));
    }

    #[test]
    fn a_candidate_of_a_later_term_than_was_lost_needs_no_comparison() {
        // 2 came back in term 2. The leader of term 3 had what was committed with its help.
        let asks = |log_term: u64, index: u64| {
            let mut replica = suspect();
            let msg_type = MessageType::MsgRequestVote;
            replica.step(Message {
                msg_type,
                from: 3,
                to: 2,
                term: 5,
                log_term,
                index,
                ..Message::default()
            });
            let sent = fixture::settle(&mut replica);
            sent.iter().any(|m| m.msg_type == MessageType::MsgRequestVoteResponse && !m.reject)
        };
        assert!(asks(3, 3));
        assert!(!asks(2, 9), "it may lack what was committed in term 2 with the lost record");
    }

    #[test]
    fn what_a_peer_knows_to_be_committed_counts_where_the_same_entry_stands() {
        let mut replica = suspect();
        replica.learn_commit(LogPosition { index: 4, term: 2 });
        replica.learn_commit(LogPosition { index: 9, term: 2 });
        assert_eq!(applied(&mut replica), [(1, 1), (2, 1)], "this log has another entry 4, and no 9");
        replica.learn_commit(LogPosition { index: 3, term: 1 });
        assert_eq!(applied(&mut replica), [(3, 1)]);
    }

    #[test]
    fn a_log_that_is_long_enough_is_not_caught_up_before_it_was_matched() {
        let mut replica = suspect();
        replica.step(from_leader(MessageType::MsgHeartbeat, 2));
        replica.meet_leader(1, 2, 4);
        applied(&mut replica);
        assert!(replica.status().suspect, "its end is as far, and not the leader's");
        replica.step(append());
        assert!(replica.status().suspect, "the entries are not durable");
        applied(&mut replica);
        assert!(!replica.status().suspect);
    }

    #[test]
    fn a_write_that_was_overtaken_makes_nothing_durable_that_replaced_it() {
        let mut replica = suspect();
        let mut older = append();
        older.set_commit(2);
        let mut newer = older.clone();
        replica.step(older);
        let older = replica.turn().writes.last().unwrap().number;
        newer.set_term(3);
        newer.set_from(3);
        newer.mut_entries().iter_mut().for_each(|e| e.set_term(3));
        replica.step(newer);
        let number = replica.turn().writes.last().unwrap().number;
        replica.on_durable(older);
        assert_eq!(replica.raw.store().durable_index(), 2, "3 and 4 of term 3 are on their way");
        replica.on_durable(number);
        assert_eq!(replica.raw.store().durable_index(), 4);
    }
}
