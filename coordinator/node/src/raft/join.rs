//! How a node asks to join a cluster that exists.
//!
//! A node without a cluster asks the peers of its config, one after another and again and again, until the
//! leader has added it ([`crate::members::join`]).

use crate::raft::bootstrap::IdentityCard;
use crate::raft::identity::{Founding, KnownMembers};
use coordinator_config::access::outbound::Outbound;
use coordinator_core::machine::version::MACHINE_VERSION;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The path of a request to join.
pub const JOIN_PATH: &str = "/raft/join";
/// How long a member may take to answer; the change has to be committed meanwhile.
const ANSWER_LIMIT: Duration = Duration::from_secs(12);

/// What a node that wants to join says about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub node_id: String,
    pub incarnation: String,
    /// The `host:port` at which members reach the node.
    pub address: String,
    /// The newest machine version that the node's program supports.
    pub machine_version: u32,
}

impl JoinRequest {
    /// Builds the request for the node that `card` describes. A card is how a node introduces itself to its peers.
    pub fn of(card: &IdentityCard) -> JoinRequest {
        JoinRequest {
            node_id: card.node_id.clone(),
            incarnation: card.incarnation.clone(),
            address: card.address.clone(),
            machine_version: card.machine_version,
        }
    }
}

/// What a new member begins with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The state before the first entry.
    pub founding: Founding,
    /// The current members, which the new member contacts until it has replayed the log.
    pub known: KnownMembers,
}

/// Asks the member at `first_address` to add this node. If that member names another node as the leader, asks the
/// leader too.
pub async fn ask(peers: &Outbound, first_address: &str, request: &JoinRequest) -> Result<Welcome, String> {
    let mut address = first_address.to_owned();
    for hop in 0..2 {
        let sent = peers.post(&address, JOIN_PATH, request, Some(ANSWER_LIMIT)).await;
        let answer = sent.map_err(|e| format!("{address}: {e}"))?;
        if answer.status().is_success() {
            return client::body::json(answer)
                .await
                .map_err(|e| format!("{address}: can't read the response: {e}"));
        }
        let status = answer.status();
        let problem =
            client::body::json::<api::Problem>(answer).await.map_err(|_| format!("{address}: {status}"))?;
        match problem.leader {
            Some(leader) if hop == 0 && leader != address => address = leader,
            _ => return Err(problem.detail),
        }
    }
    Err("no leader is known at the moment".into())
}

/// This node's own request to join, with the machine version of the running program.
pub fn own_request(card: &IdentityCard) -> JoinRequest {
    JoinRequest { machine_version: MACHINE_VERSION, ..JoinRequest::of(card) }
}
