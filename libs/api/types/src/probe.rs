//! The probe, which tests a node by doing what a new client would do, but writes nothing.
//!
//! This module also has the call with which a client asks whether a node that does not answer has been replaced. Nodes
//! of earlier releases answer all of these paths with 404.

use serde::{Deserialize, Serialize};

/// The path of the probe. Like a submission, the request goes to the leader, which then contacts a quorum.
pub const PATH: &str = "/api/probe";
/// The path of a request that the receiving node answers by itself, with a [`Padded`] body.
pub const ECHO_PATH: &str = "/api/probe/echo";
/// The path that takes a [`Suspicion`], and answers as soon as the suspected node has been replaced.
pub const FAILOVER_PATH: &str = "/api/probe/failover";
/// The longest time that a node waits before it answers a [`Suspicion`].
pub const FAILOVER_WAIT_MS: u64 = 25_000;
/// The padding fills several packets, so that the probe fails on a link that drops large packets.
const PADDING_BYTES: usize = 6_000;

/// A body whose only purpose is its size. It reveals a network link that drops large packets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Padded {
    /// Any text.
    pub padding: String,
}

impl Padded {
    /// Returns a body that fills several packets.
    pub fn large() -> Self {
        Padded { padding: ".".repeat(PADDING_BYTES) }
    }
}

/// Names a node that has not answered a client's request. The client sends this to another node
/// (`POST /api/probe/failover`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Suspicion {
    /// The address (`host:port`) to which the client sent its request.
    pub address: String,
    /// True if the client has had no answer from the cluster yet. If the answering node does not know `address`, it may
    /// then assume that the address is an alias of a member that is silent.
    pub is_first_request: bool,
}

/// What the answering node knows about the suspected node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Failover {
    /// True if the suspected node is silent, and another node is the leader.
    pub is_replaced: bool,
}

/// The leader's answer to a probe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct ProbeAnswer {
    /// Why a submission would fail now. Null if it would succeed. Maintenance does not count as a failure.
    pub failure: Option<ProbeFailure>,
    /// Text that makes the answer several packets long.
    pub padding: String,
}

/// Where a probe failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ProbeFailure {
    /// The first phase that did not succeed.
    pub phase: Phase,
    /// What went wrong, for people to read.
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
    /// A phase that a later release has added.
    #[serde(other)]
    Other,
}

impl Phase {
    /// Creates a failure in this phase.
    pub fn failed(self, detail: impl Into<String>) -> ProbeFailure {
        ProbeFailure { phase: self, detail: detail.into() }
    }
}
