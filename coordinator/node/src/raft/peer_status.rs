//! What the owner thread tells peers of this node ten times a second, and hears of them.

use super::driver::{Driver, Waiting};
use super::handover::is_well;
use super::pulse::Pulse;
use coordinator_core::replica::{OlderEntries, PeerCommit, PeerLogEnd, TruncationPoint};
use raft::eraftpb::{Message, MessageType};

impl<O: OlderEntries> Driver<O> {
    /// Goes before the turn's messages: a suspect peer must not be told a last index below what
    /// this leader has sent already.
    pub(super) fn set_pulse(&self, waiting: &Waiting) {
        self.transport.set_pulse(Pulse {
            trouble: waiting.trouble,
            condition: waiting.condition,
            sets: waiting.sets.clone(),
            requires_token: Some(self.fitness.requires_token),
            ..Pulse::of(&self.replica)
        });
    }

    /// Takes a peer's status.
    pub(super) fn take_pulse(&mut self, raft_id: u64, pulse: Pulse, waiting: &mut Waiting) {
        waiting.silence = Some(std::time::Duration::ZERO);
        if pulse.leads {
            self.replica.meet_leader(raft_id, pulse.term, pulse.last_index);
        }
        let committed = TruncationPoint { index: pulse.commit_index, term: pulse.commit_term };
        let told = PeerCommit {
            committed,
            leads: pulse.leads.then_some(pulse.term),
            checkpoint: pulse.condition.checkpoint,
        };
        self.replica.compare_commit(raft_id, told, waiting.condition.checkpoint);
        self.replica.learn_commit(committed);
        if pulse.fetching {
            self.replica.on_peer_fetches(raft_id);
        }
        if pulse.suspect {
            self.replica.meet_suspect(raft_id, pulse.verified_index, pulse.last_index);
        }
        self.replica.hear_release(raft_id, pulse.release, is_well(Some(&pulse)));
        waiting.ends.insert(raft_id, pulse);
        self.compare_ends(waiting);
    }

    /// Sends no snapshot across a fork to a release that would install it. Such a release reports nothing as synced.
    pub(super) fn spare_older_releases(&self, messages: &mut Vec<Message>, waiting: &Waiting) {
        let is_older = |peer: &u64| waiting.ends.get(peer).is_some_and(|pulse| pulse.synced.term == 0);
        for peer in self.replica.disputed_peers().filter(is_older) {
            messages.retain(|message| message.to != peer || message.msg_type != MessageType::MsgSnapshot);
        }
    }

    /// A suspect without a leader waits until every voter has told its log end.
    pub(super) fn compare_ends(&mut self, waiting: &Waiting) {
        let told = |pulse: &Pulse| PeerLogEnd {
            end: TruncationPoint { index: pulse.last_index, term: pulse.last_term },
            knows_leader: pulse.leads || pulse.knows_leader,
            sets: pulse.sets.clone(),
        };
        if self.replica.is_suspect() {
            let told = waiting.ends.iter().map(|(peer, pulse)| (*peer, told(pulse))).collect();
            self.replica.compare_log_ends(&told);
        }
    }
}
