//! Decides which peers may connect. Builds this node's handshake, checks a peer's handshake, and records what the
//! peer said in it.
//!
//! This node keeps a *record* of each peer: which of its processes last took part in Raft, and how far that process had
//! synced its log. A handshake that falls behind the record shows that the peer's data directory was *rolled back* to
//! an older copy. A refusal may carry a *verdict*, which tells the peer what it must conclude about itself. Two logs
//! have *forked* if their committed entries differ.

use super::{Peer, Transport};
use crate::raft::handshake::{HANDSHAKE, Handshake, Refusal, RefusalEffect};
use crate::raft::inbox::Input;
use axum::http::HeaderMap;
use coordinator_core::machine::version::MACHINE_VERSION;
use coordinator_core::replica::LogPosition;
use std::sync::Arc;

/// Which side opened a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Peer,
    ThisNode,
}

impl Transport {
    /// This node's handshake, encoded as a header value.
    pub(super) fn handshake(&self) -> String {
        let pulse = self.pulse.read();
        let handshake = Handshake {
            cluster_id: self.local.cluster_id.clone(),
            node_id: self.local.member.node_id.clone(),
            incarnation: self.local.member.incarnation.clone(),
            boot_counter: self.local.boot_counter,
            boot_nonce: self.local.boot_nonce,
            now_ms: jiff::Timestamp::now().as_millisecond(),
            address: self.local.member.address.clone(),
            machine_version: MACHINE_VERSION,
            suspect: pulse.suspect,
            last_index: Some(pulse.last_index),
            last_term: Some(pulse.last_term),
            term: Some(pulse.term),
            committed: Some((pulse.commit_index, pulse.commit_term)),
        };
        handshake.header_value()
    }

    /// Checks the handshake of the peer at the other end of a connection. Returns the peer's Raft id and its
    /// handshake.
    pub(super) fn admit(&self, headers: &HeaderMap, caller: Caller) -> Result<(u64, Handshake), Refusal> {
        let value = headers.get(HANDSHAKE).ok_or_else(|| Refusal::from("no handshake".to_owned()))?;
        let handshake: Handshake =
            serde_json::from_slice(value.as_bytes()).map_err(|e| format!("can't read the handshake: {e}"))?;
        if handshake.cluster_id != self.local.cluster_id {
            return Err(format!(
                "node {} belongs to cluster {}, but this node belongs to cluster {}",
                handshake.node_id, handshake.cluster_id, self.local.cluster_id
            )
            .into());
        }

        let raft_id = coordinator_core::members::raft_id(&handshake.node_id, &handshake.incarnation);
        let Some(peer) = self.peer(raft_id) else {
            return Err(match self.directory.removal_reason(raft_id) {
                Some(why) => Refusal { verdict: Some(RefusalEffect::Removed), ..Refusal::from(why) },
                None => Refusal::from(format!(
                    "node {} with incarnation {} is not a member of this cluster",
                    handshake.node_id, handshake.incarnation
                )),
            });
        };
        if let Some(why) = api::name::fault_of_address(&handshake.address) {
            return Err(format!(
                "node {} advertises an address that can't be reached: {why}",
                handshake.node_id
            )
            .into());
        }

        // The peer's answer to this node's call can be overtaken by the pulses on the peer's own connection. Those pulses
        // advance the record, so the answer would look rolled back. Such an answer is therefore not checked against the
        // record, if it comes from a process that was admitted before.
        let is_answer_of_known_process =
            caller == Caller::ThisNode && peer.state.lock().boot == Some(handshake.boot());
        if !is_answer_of_known_process {
            let own_last_term = self.pulse.read().last_term;
            let admitted = peer.state.lock().admit(&handshake, own_last_term, self.now_ms());
            admitted.map_err(|refusal| self.check_for_fork(&peer, &handshake, refusal))?;
        }

        self.directory.record_advertised(raft_id, &handshake.address);
        Ok((raft_id, handshake))
    }

    /// Returns `refusal`, with the verdict changed to `Forked` if the peer only seems rolled back.
    ///
    /// For example, a node's data directory is copied, and the node commits more entries. Then the copy takes the node's
    /// place, and the cluster commits other entries at those indexes. When the original returns, it looks outdated, but
    /// it may be the only holder of its last entries.
    ///
    /// Only the owner thread (the `Driver`) can tell, by comparing the peer's last committed entry with this node's log.
    /// So the verdict takes two calls from the peer. The first call starts the comparison, and is refused without a
    /// verdict. The next call with the same entry gets the verdict.
    ///
    /// Operators are not told of a refusal with `may_be_late`, because the handshake may merely have been delayed. Only
    /// the refusal of the first call keeps that mark. A second call with the same entry rules out a delay.
    fn check_for_fork(&self, peer: &Peer, handshake: &Handshake, refusal: Refusal) -> Refusal {
        let is_rolled_back = refusal.verdict == Some(RefusalEffect::RolledBack);
        let entry = match handshake.committed {
            Some((index, term)) if is_rolled_back => LogPosition { index, term },
            // The refusal has another reason, or the peer's release does not send its last committed entry.
            _ => return Refusal { may_be_late: false, ..refusal },
        };

        let last_comparison = peer.state.lock().compared;
        let is_fork = match last_comparison {
            Some((compared_entry, is_fork)) if compared_entry == entry => is_fork,
            // The owner thread has not compared this entry yet.
            _ => {
                self.inbox.send(Input::Compare(peer.raft_id, entry));
                return Refusal { verdict: None, ..refusal };
            }
        };
        if !is_fork {
            return Refusal { may_be_late: false, ..refusal };
        }

        Refusal {
            why: format!(
                "a copy of {} has taken its place, and the committed entries up to index {} differ",
                handshake.node_id, entry.index
            ),
            verdict: Some(RefusalEffect::Forked),
            is_twin: false,
            may_be_late: false,
        }
    }

    /// Records whether `entry`, the last committed entry of a refused peer, shows a fork from this node's log. The
    /// `Driver` calls this in answer to [`Input::Compare`].
    pub fn set_compared(&self, raft_id: u64, entry: LogPosition, is_fork: bool) {
        if let Some(peer) = self.peer(raft_id) {
            peer.state.lock().compared = Some((entry, is_fork));
        }
    }

    /// Records on disk that the peer's process `boot` (its boot counter and nonce) takes part in Raft.
    pub(super) fn note_participation(&self, peer: &Peer, boot: (u64, u64)) {
        if peer.state.lock().record.record_participant(boot) {
            let listener = Arc::clone(&self.listener);
            let raft_id = peer.raft_id;
            self.runtime.spawn_blocking(move || listener.record_boot(raft_id, boot));
        }
    }
}
