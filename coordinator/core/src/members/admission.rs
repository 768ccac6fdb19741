//! Recognises a member that returns on an older copy of its disk: a reverted machine, or a clone.
//!
//! Such a process has forgotten votes and acknowledgements, so it could elect a leader that lacks committed
//! entries. Every peer therefore compares the process's term and log with what the member had reported as synced. A
//! commit index alone would not do: a healthy node may know that an entry is committed before its own disk has it.
//!
//! A process is identified by its *boot*: a counter on its disk that grows with each start, and a random nonce.
//!
//! Invariant: only a process that has taken part in Raft is remembered. A clone that the leader refuses has promised
//! nothing, and must not make the original look old.

use raft::eraftpb::{Message, MessageType};
use serde::{Deserialize, Serialize};

/// What is durable on a member's disk. Neither number decreases in a crash or a power loss.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Synced {
    pub term: u64,
    /// The last entry that is synced and also committed, so that no leader will replace it.
    pub index: u64,
}

/// What a process reports about itself when it connects. Older software versions leave out the optional fields.
#[derive(Debug, Clone, Copy)]
pub struct Arrival {
    /// Its boot counter and nonce.
    pub boot: (u64, u64),
    /// Whether the process knows that its log lost its last entries. Such a process does not vote.
    pub suspect: bool,
    pub term: Option<u64>,
    pub last_index: Option<u64>,
    pub last_term: Option<u64>,
}

/// The evidence that a process runs on an older copy of its disk. Each message is worded to follow the node's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OlderCopy {
    #[error("took part with boot counter {seen} in another process, and this one has boot counter {found}")]
    Boot { seen: u64, found: u64 },
    #[error("had synced its log up to index {seen}, but now it ends at {found}")]
    Log { seen: u64, found: u64 },
    #[error("had synced term {seen}, but now it is in term {found}")]
    Term { seen: u64, found: u64 },
}

/// What one node remembers of another.
#[derive(Debug, Clone, Copy, Default)]
pub struct PeerRecord {
    /// Boot counter and nonce of the last process that took part. An old identity file has no nonce.
    process: Option<(u64, Option<u64>)>,
    /// What the member last reported as synced.
    synced: Synced,
}

impl PeerRecord {
    /// A record that begins with the process that this node's disk remembers.
    pub fn of(process: Option<(u64, Option<u64>)>) -> PeerRecord {
        PeerRecord { process, synced: Synced::default() }
    }

    /// Records that this process takes part in Raft. Returns true if the record named another process, or none.
    pub fn record_participant(&mut self, (counter, nonce): (u64, u64)) -> bool {
        let previous = self.process;
        self.process = Some((counter, Some(nonce)));
        previous != self.process
    }

    /// Records what the process with this boot has synced, unless the record names another process.
    pub fn record_synced(&mut self, (counter, nonce): (u64, u64), synced: Synced) {
        if self.process == Some((counter, Some(nonce))) {
            self.synced = synced;
        }
    }

    /// Fails if the arriving process runs on an older disk than this record shows. `acknowledged` is the index that
    /// the member has acknowledged, which only a leader knows.
    pub fn admit(&self, arrival: &Arrival, acknowledged: u64, own_last_term: u64) -> Result<(), OlderCopy> {
        // Admit a process whose last entry is from a later term than this node knows of. Either the process has
        // caught up, or it belongs to a group of members whose log has already forked from this one. In the second
        // case, a refusal would only cost that group its quorum.
        let newest_known_term = own_last_term.max(self.synced.term);
        if arrival.last_term.is_some_and(|last_term| last_term > newest_known_term) {
            return Ok(());
        }

        // A lower boot counter, or the same counter with another nonce, shows that the disk missed a start.
        let (counter, nonce) = arrival.boot;
        if let Some((recorded_counter, recorded_nonce)) = self.process {
            let has_other_nonce = recorded_nonce.is_some_and(|recorded| recorded != nonce);
            if counter < recorded_counter || (counter == recorded_counter && has_other_nonce) {
                return Err(OlderCopy::Boot { seen: recorded_counter, found: counter });
            }
        }

        // Admit a suspect process even with a short log. It knows that it lost entries, and votes only for a
        // candidate that has them.
        if arrival.suspect {
            return Ok(());
        }
        let index = self.synced.index.max(acknowledged);
        let term = self.synced.term;
        match (arrival.last_index, arrival.term) {
            (Some(found), _) if found < index => Err(OlderCopy::Log { seen: index, found }),
            (_, Some(found)) if found < term => Err(OlderCopy::Term { seen: term, found }),
            _ => Ok(()),
        }
    }
}

/// Whether the sender of this message takes part in Raft. A pre-vote promises nothing.
pub fn shows_participation(message: &Message) -> bool {
    !matches!(message.msg_type, MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESTARTED: Arrival =
        Arrival { boot: (2, 20), suspect: false, term: Some(3), last_index: Some(50), last_term: Some(2) };

    fn record() -> PeerRecord {
        let mut record = PeerRecord::default();
        assert!(record.record_participant((1, 10)) && !record.record_participant((1, 10)));
        record.record_synced((1, 10), Synced { term: 3, index: 50 });
        record
    }

    #[test]
    fn a_follower_refuses_a_process_that_lacks_what_was_synced() {
        let admit = |arrival| record().admit(&arrival, 0, 3);
        let short = Arrival { last_index: Some(49), ..RESTARTED };
        assert_eq!(admit(RESTARTED), Ok(()));
        assert_eq!(admit(short), Err(OlderCopy::Log { seen: 50, found: 49 }));
        assert!(admit(Arrival { boot: (1, 10), ..short }).is_err(), "reverted with its memory");
        assert_eq!(admit(Arrival { term: Some(2), ..RESTARTED }), Err(OlderCopy::Term { seen: 3, found: 2 }));
        assert_eq!(admit(Arrival { suspect: true, ..short }), Ok(()));
        assert_eq!(admit(Arrival { term: Some(4), last_term: Some(4), ..short }), Ok(()), "too late");
    }

    #[test]
    fn only_a_clone_that_took_part_outdates_the_original() {
        let mut record = record();
        record.record_synced((2, 99), Synced { term: 4, index: 7 });
        assert_eq!(record.admit(&RESTARTED, 0, 3), Ok(()));
        record.record_participant((2, 99));
        assert_eq!(record.admit(&RESTARTED, 0, 3), Err(OlderCopy::Boot { seen: 2, found: 2 }));
    }
}
