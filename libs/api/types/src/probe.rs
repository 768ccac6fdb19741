//! The probe: what a new client does at a node, without a write.
//!
//! Nodes of earlier releases answer it with 404.

use serde::{Deserialize, Serialize};

/// Takes a submission's way to the leader, and on to a quorum.
pub const PATH: &str = "/api/probe";
/// Is answered by the node that is asked.
pub const ECHO_PATH: &str = "/api/probe/echo";
/// Takes a [`Suspicion`], and answers when the node that it names has been replaced.
pub const FAILOVER_PATH: &str = "/api/probe/failover";
/// The longest that the answer to a [`Suspicion`] waits.
pub const FAILOVER_WAIT_MS: u64 = 25_000;
/// More than a few packets, so that a link that drops large ones fails the probe.
const PADDING_BYTES: usize = 6_000;

/// A body that is there for its size.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Padded {
    /// Any text.
    pub padding: String,
}

impl Padded {
    /// A body of several packets.
    pub fn large() -> Self {
        Padded { padding: ".".repeat(PADDING_BYTES) }
    }
}

/// A node that keeps a client waiting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Suspicion {
    /// Where the client sent its request, `host:port`.
    pub address: String,
    /// The client has had no answer yet, so an address that the cluster does not know may stand for any member.
    pub is_first_request: bool,
}

/// What another node knows of a suspected one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Failover {
    /// The suspected node is silent, and another one leads.
    pub is_replaced: bool,
}

/// The leader's answer to a probe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct ProbeAnswer {
    /// Why a submission would fail now; none if it would succeed. Maintenance is no failure.
    pub failure: Option<ProbeFailure>,
    /// Makes the answer several packets long.
    pub padding: String,
}

/// Where a probe failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ProbeFailure {
    /// The first phase that did not succeed.
    pub phase: Phase,
    /// What was seen.
    pub detail: String,
}

/// The phases of a probe, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Phase {
    /// The node's name is looked up.
    Resolve,
    /// A connection is opened.
    Connect,
    /// The node's certificate is checked.
    Handshake,
    /// The node answers a request of one packet.
    Answer,
    /// The node answers a request of several packets.
    LargeRequest,
    /// The node accepts the token.
    Authenticate,
    /// The node has room for the request, and the leader for a task.
    Admit,
    /// The node passes the request to the leader.
    Forward,
    /// The leader exchanges several packets with a quorum.
    Quorum,
    /// The leader's log commits.
    Commit,
    /// A phase of a later release.
    #[serde(other)]
    Other,
}

impl Phase {
    /// A failure in this phase.
    pub fn failed(self, detail: impl Into<String>) -> ProbeFailure {
        ProbeFailure { phase: self, detail: detail.into() }
    }
}
