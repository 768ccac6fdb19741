//! What a node tells its peers about itself.
//!
//! Invariant: the serialized fields of [`Pulse`] never change, because every release reads them by position. A new
//! field is marked `#[serde(skip)]`, and `encode` appends it after the others, where older releases ignore it.

use coordinator_core::machine::Checkpoint;
use coordinator_core::members::admission::Synced;
use coordinator_core::replica::{OlderEntries, Release, Replica, VoterSets};
use postcard::{DeserializerError, SerializerError, UnexpectedEnd};
use serde::{Deserialize, Serialize};

/// A node's status, sent to every peer ten times a second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pulse {
    /// True on the leader.
    pub leads: bool,
    /// Whether the sender knows a leader.
    pub knows_leader: bool,
    /// Whether the sender's log lost its last record in a crash.
    pub suspect: bool,
    pub term: u64,
    /// The last index of the sender's log.
    pub last_index: u64,
    /// The term of the entry at `last_index`.
    pub last_term: u64,
    /// If the sender is suspect, the index up to which its log is known to match the leader's.
    pub verified_index: u64,
    pub commit_index: u64,
    /// Term of the entry at `commit_index`.
    pub commit_term: u64,
    /// True while the sender fetches a snapshot.
    pub fetching: bool,
    /// Whether the sender is stalled or its disk is full.
    pub trouble: Trouble,
    /// The voters, as far as the sender knows.
    pub sets: VoterSets,
    /// The sender's request to stop voting because its log is damaged, or its answer to such a request.
    pub release: Release,
    /// The rest of the sender's health. It has the default values if the sender's version does not send it.
    #[serde(skip)]
    pub condition: Condition,
    /// The term and index that the sender has synced to disk. Both are zero if its version does not send them.
    #[serde(skip)]
    pub synced: Synced,
    /// Whether the sender's clients need a token. `None` if its version does not say.
    #[serde(skip)]
    pub requires_token: Option<bool>,
}

/// Why a node can't be counted on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// The node's disk, log writer or applier makes no progress.
    pub stalled: bool,
    /// The node's disk or quota is full.
    pub full: bool,
}

/// The parts of a node's health, besides [`Trouble`], that decide whether it should lead, commit or serve reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The node can't write any entry to its disk.
    pub disk_blocked: bool,
    /// The node is over or near its memory limit.
    pub memory_short: bool,
    /// The node's state is known to be wrong.
    pub diverged: bool,
    /// The node was told to avoid leadership, so it is the last choice as a successor.
    pub avoids_leadership: bool,
    /// The node's newest checkpoint: the checksum of its state at one index.
    pub checkpoint: Option<Checkpoint>,
}

impl Pulse {
    /// The part of a pulse that the replica knows.
    pub(crate) fn of<O: OlderEntries>(replica: &Replica<O>) -> Pulse {
        let status = replica.status();
        let end = replica.log_end();
        let committed = replica.committed();

        Pulse {
            leads: status.role == raft::StateRole::Leader,
            knows_leader: status.leader != 0,
            suspect: status.suspect,
            term: status.term,
            last_index: end.index,
            last_term: end.term,
            verified_index: replica.verified_index(),
            commit_index: committed.index,
            commit_term: committed.term,
            release: replica.release(),
            synced: replica.synced(),
            ..Pulse::default()
        }
    }

    /// Encodes the payload of a pulse frame. `sent` is the sender's timestamp, which the peer returns in its echo.
    pub(super) fn encode(&self, sent: u64) -> Result<Vec<u8>, SerializerError<!, !>> {
        postcard::to_vec(&(sent, self, self.condition, self.synced, self.requires_token))
    }

    /// Decodes a pulse frame into the sender's timestamp and its pulse. An older sender omits the last fields.
    pub(super) fn decode(payload: &[u8]) -> Result<(u64, Pulse), DeserializerError<UnexpectedEnd, !>> {
        let ((sent, mut pulse), mut rest) = postcard::take_from_bytes::<(u64, Pulse)>(payload)?;
        if !rest.is_empty() {
            (pulse.condition, rest) = postcard::take_from_bytes(rest)?;
        }
        if !rest.is_empty() {
            (pulse.synced, rest) = postcard::take_from_bytes(rest)?;
        }
        if !rest.is_empty() {
            pulse.requires_token = postcard::from_bytes(rest)?;
        }
        Ok((sent, pulse))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_with_and_without_the_condition_read_each_other() {
        let without = Pulse { term: 3, ..Pulse::default() };
        let with =
            Pulse { condition: Condition { diverged: true, ..Condition::default() }, ..without.clone() };
        let released = postcard::to_vec(&(7_u64, &with, with.condition)).unwrap();
        assert_eq!(Pulse::decode(&released), Ok((7, with.clone())));
        let with = Pulse { synced: Synced { term: 3, index: 9 }, ..with };
        let released = postcard::to_vec(&(7_u64, &with, with.condition, with.synced)).unwrap();
        assert_eq!(Pulse::decode(&released), Ok((7, with.clone())));
        let with = Pulse { requires_token: Some(false), ..with };
        let payload = with.encode(7).unwrap();
        assert!(payload.starts_with(&released));
        assert_eq!(Pulse::decode(&payload), Ok((7, with)));
        assert_eq!(postcard::from_bytes(&payload), Ok((7_u64, without.clone())));
        assert_eq!(Pulse::decode(&postcard::to_vec(&(7_u64, &without)).unwrap()), Ok((7, without)));
    }
}
