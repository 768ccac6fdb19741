//! Decides which peers may connect. Builds this node's handshake, checks a peer's handshake, and records what the
//! peer said in it.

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

        // The handshake is checked against the peer's record if the peer called, or if its process is new to this
        // node. It is not checked if a known process answered this node's call: that answer may be older than the
        // status messages (pulses) that the process has sent on its own connection.
        if caller == Caller::Peer || peer.state.lock().boot != Some(handshake.boot()) {
            let own_last_term = self.pulse.read().last_term;
            let admitted = peer.state.lock().admit(&handshake, own_last_term, self.now_ms());
            admitted.map_err(|refusal| self.check_for_fork(&peer, &handshake, refusal))?;
        }

        self.directory.record_advertised(raft_id, &handshake.address);
        Ok((raft_id, handshake))
    }

    /// Decides whether a peer that was refused as rolled back is on the other side of a fork.
    ///
    /// A process that looks outdated may be the original node, which was replaced by a copy of its data directory
    /// that lacks its last writes. To find out, the owner thread compares the peer's last committed entry with this
    /// node's log. The peer's first call only starts that comparison, and gets a refusal without a verdict. Its
    /// next call with the same entry gets the verdict.
    ///
    /// A handshake that was merely delayed is not followed by a call with the same entry. So `may_be_late`, which
    /// keeps the refusal from the operator, stays as it is in the first refusal and is cleared in all others.
    fn check_for_fork(&self, peer: &Peer, handshake: &Handshake, refusal: Refusal) -> Refusal {
        let committed = if refusal.verdict.is_some() { handshake.committed } else { None };
        let Some((index, term)) = committed else {
            return Refusal { may_be_late: false, ..refusal };
        };

        let entry = LogPosition { index, term };
        let is_fork = match peer.state.lock().compared {
            Some((compared_entry, is_fork)) if compared_entry == entry => Some(is_fork),
            _ => None,
        };
        match is_fork {
            Some(false) => Refusal { may_be_late: false, ..refusal },
            Some(true) => Refusal {
                why: format!(
                    "a copy of {} has taken its place, and the committed entries up to index {index} differ",
                    handshake.node_id
                ),
                verdict: Some(RefusalEffect::Forked),
                is_twin: false,
                may_be_late: false,
            },
            // The owner thread has not compared this entry yet.
            None => {
                self.inbox.send(Input::Compare(peer.raft_id, entry));
                Refusal { verdict: None, ..refusal }
            }
        }
    }

    /// Records the owner thread's answer to [`Input::Compare`].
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
