//! The owner thread's side of pulses: it composes this node's status, and acts on the status of each peer.
//!
//! A node is *suspect* if its log lost its last record in a crash. A pulse's `release` is a damaged node's request to
//! stop voting, or the answer to that request. A peer is *disputed* if its committed entries differ from this node's.

use super::driver::{Driver, DriverState};
use super::handover::is_healthy;
use super::pulse::Pulse;
use coordinator_core::replica::{LogPosition, OlderEntries, PeerCommit, PeerLogEnd};
use raft::eraftpb::{Message, MessageType};

impl<O: OlderEntries> Driver<O> {
    /// Updates the status that the transport sends to peers. Must run before the turn's messages are sent: a suspect
    /// peer must not be told a last index below the entries that this leader has already sent.
    pub(super) fn set_pulse(&self, waiting: &DriverState) {
        self.transport.set_pulse(Pulse {
            trouble: waiting.trouble,
            condition: waiting.condition,
            sets: waiting.sets.clone(),
            requires_token: Some(self.fitness.requires_token),
            ..Pulse::of(&self.replica)
        });
    }

    /// Passes what a peer's pulse says to the replica, and keeps the pulse.
    pub(super) fn handle_pulse(&mut self, raft_id: u64, pulse: Pulse, waiting: &mut DriverState) {
        waiting.silence = Some(std::time::Duration::ZERO);
        if pulse.leads {
            self.replica.meet_leader(raft_id, pulse.term, pulse.last_index);
        }
        let committed = LogPosition { index: pulse.commit_index, term: pulse.commit_term };
        let peer_commit = PeerCommit {
            committed,
            leads: pulse.leads.then_some(pulse.term),
            checkpoint: pulse.condition.checkpoint,
        };
        self.replica.compare_commit(raft_id, peer_commit, waiting.condition.checkpoint);
        self.replica.learn_commit(committed);
        if pulse.fetching {
            self.replica.on_peer_fetches(raft_id);
        }
        if pulse.suspect {
            self.replica.meet_suspect(raft_id, pulse.verified_index, pulse.last_index);
        }
        self.replica.hear_release(raft_id, pulse.release, is_healthy(Some(&pulse)));
        waiting.pulses.insert(raft_id, pulse);
        self.compare_log_ends(waiting);
    }

    /// Drops snapshots for peers whose log has forked from this one and that run an older version of the program.
    /// Such a peer would install the snapshot over its own committed entries. Older versions are recognized by their
    /// pulses, which lack `synced`.
    pub(super) fn drop_snapshots_for_old_forked_peers(
        &self,
        messages: &mut Vec<Message>,
        waiting: &DriverState,
    ) {
        let is_older = |peer: &u64| waiting.pulses.get(peer).is_some_and(|pulse| pulse.synced.term == 0);
        for peer in self.replica.disputed_peers().filter(is_older) {
            messages.retain(|message| message.to != peer || message.msg_type != MessageType::MsgSnapshot);
        }
    }

    /// If this node is suspect, gives the replica the end of each peer's log. A suspect without a leader must know
    /// where every voter's log ends before it can take part again.
    pub(super) fn compare_log_ends(&mut self, waiting: &DriverState) {
        let log_end_in = |pulse: &Pulse| PeerLogEnd {
            end: LogPosition { index: pulse.last_index, term: pulse.last_term },
            knows_leader: pulse.leads || pulse.knows_leader,
            sets: pulse.sets.clone(),
        };
        if self.replica.is_suspect() {
            let log_ends = waiting.pulses.iter().map(|(peer, pulse)| (*peer, log_end_in(pulse))).collect();
            self.replica.compare_log_ends(&log_ends);
        }
    }
}
