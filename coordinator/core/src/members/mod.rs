//! Cluster membership: which nodes may join or be removed, and when a learner becomes a voter.
//!
//! - `admission`: whether a member has returned on an older copy of its disk.
//! - `checks`: every rule about members, as functions of the members' status.
//! - `watch`: whether a leader has watched long enough to call a member dead.
//!
//! Invariants:
//! - A node that lost its disk replaces its old incarnation in one joint change, and only after the old incarnation
//!   was silent for [`checks::OLD_VOTER_SILENCE_MS`]. Otherwise two processes of one node might both be alive.
//! - No member is removed or promoted unless the healthy voters (see `checks`) form a quorum of the resulting
//!   configuration.

pub mod admission;
pub mod checks;
pub mod watch;

/// A member, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    pub raft_id: u64,
    pub node_id: String,
    /// The address at which the member is reached.
    pub address: String,
    /// True for a voter, including an outgoing voter of a joint configuration.
    pub voter: bool,
    /// For a learner, the Raft id of the voter that it is to replace.
    pub replaces: Option<u64>,
    /// True for a learner that is to get a vote.
    pub wants_vote: bool,
    /// True if the member is this node.
    pub own: bool,
    /// True while the member answers this node.
    pub reachable: bool,
    /// Whether it says that its log is damaged.
    pub damaged: bool,
    /// Whether its disk is full, failing or stalled.
    pub cannot_persist: bool,
    /// Milliseconds since the member's last message. If it never sent one, since this node first expected it.
    pub silent_ms: u64,
    /// How many entries its log is behind the leader's. `None` if this node does not lead.
    pub lag_entries: Option<u64>,
    /// The newest machine version that its program supports, once the member has reported it.
    pub machine_version: Option<u32>,
    /// The address that the member announces, if that differs from the address in the log.
    pub moved_to: Option<String>,
}

/// The Raft id of a node's incarnation.
pub fn raft_id(node_id: &str, incarnation: &str) -> u64 {
    let hash = xxhash_rust::xxh3::xxh3_64(format!("{node_id}\0{incarnation}").as_bytes());
    hash.max(1)
}
