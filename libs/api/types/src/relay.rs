//! Asking one member through another, for a client that reaches the cluster only through a load balancer or a tunnel.
//!
//! A GET request with the header [`FOR_NODE`] is answered by the member that the header names. Any other member passes
//! the request on, over one hop and with the caller's token. Only routes that every node answers for itself, and that
//! need a role, are passed on.
//!
//! Releases up to 0.3.0 ignore the header. [`crate::report::NodeFacts::relays`] tells them apart.

use std::time::Duration;

/// The request header that names the member which is to answer. Its value is the node id, percent-encoded.
pub const FOR_NODE: &str = "x-holdfast-for-node";

/// The response header that says why the member did not answer the relaying node. Its value is a [`RelayFailure`].
pub const FAILURE: &str = "x-holdfast-relay-failure";

/// How long a node waits for the member to begin its answer.
pub const LIMIT: Duration = Duration::from_millis(1_200);

/// Why a member gave the relaying node no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RelayFailure {
    /// The member's name has no address.
    Unresolved,
    /// Nothing listens on the member's port.
    Refused,
    /// The member's host accepted no connection in time.
    NoConnection,
    /// The member's host accepted the connection, but no answer came.
    NoAnswer,
    /// Anything else, which the response's body describes.
    Other,
}

impl RelayFailure {
    /// The value of the header [`FAILURE`].
    pub const fn as_str(self) -> &'static str {
        match self {
            RelayFailure::Unresolved => "unresolved",
            RelayFailure::Refused => "refused",
            RelayFailure::NoConnection => "no_connection",
            RelayFailure::NoAnswer => "no_answer",
            RelayFailure::Other => "other",
        }
    }

    /// Reads the header [`FAILURE`]. A value of a later release is [`RelayFailure::Other`].
    pub fn of_header(value: &[u8]) -> RelayFailure {
        use RelayFailure::*;
        let known = [Unresolved, Refused, NoConnection, NoAnswer];
        known.into_iter().find(|failure| failure.as_str().as_bytes() == value).unwrap_or(Other)
    }
}
