//! The cluster's members as a node's identity records them: the founders, and the latest that the node has seen.

use coordinator_core::machine::members::{MemberRecord, Membership};
use serde::{Deserialize, Serialize};

/// A member of the cluster as the founding record names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub node_id: String,
    pub incarnation: String,
    /// The `host:port` that the member advertised.
    pub address: String,
}

impl Member {
    /// The Raft id: derived from node id and incarnation, never 0.
    pub fn raft_id(&self) -> u64 {
        coordinator_core::members::raft_id(&self.node_id, &self.incarnation)
    }
}

/// The cluster as it was founded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    pub cluster_id: String,
    /// The first voters, by node id.
    pub members: Vec<Member>,
    /// The machine version that every founder knew.
    #[serde(default = "first_version", skip_serializing_if = "is_first_version")]
    pub machine_version: u32,
    /// The cluster whose tasks were restored into the new one; none if the new one began empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<String>,
}

const fn first_version() -> u32 {
    1
}

const fn is_first_version(version: &u32) -> bool {
    *version <= 1
}

impl Founding {
    /// The state machine's first membership: all founders, as voters.
    pub fn membership(&self) -> Membership {
        let record = |m: &Member| MemberRecord {
            node_id: m.node_id.clone(),
            incarnation: m.incarnation.clone(),
            address: m.address.clone(),
            replaces: None,
            wants_vote: true,
        };
        Membership::founded(self.members.iter().map(|m| (m.raft_id(), record(m))).collect())
    }
}

/// The latest members that this node has seen. It contacts them after a restart, before the log is
/// replayed. They may be out of date.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownMembers {
    /// The log index of the change that produced `members`.
    pub index: u64,
    pub members: Vec<Member>,
}
