//! A roll call asks every node that can be found for its status, and so learns the nodes' names and addresses.
//!
//! It needs neither a quorum nor any particular node.

use crate::CliError;
use api::cluster::Status;
use client::{Client, ClientError};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a node may take to answer, unless the caller needs a shorter limit.
pub const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// The answers of the client's addresses, and of the members that those nodes list.
#[derive(Debug, Default)]
pub struct RollCall {
    /// The status that each address answered with. One node may answer at several addresses.
    pub answers: BTreeMap<String, Status>,
    /// The client's own addresses that did not answer, each with its error.
    pub failures: Vec<(String, ClientError)>,
}

impl RollCall {
    /// Asks the client's addresses, and then the peers that they list. `limit` applies to each request.
    pub async fn take(client: &Client, limit: Duration) -> RollCall {
        let mut roll_call = RollCall::default();
        let given = client.addresses();
        let answers = join_all(given.iter().map(|address| status_at(client, address, limit))).await;
        for (address, answer) in given.iter().cloned().zip(answers) {
            match answer {
                Ok(status) => {
                    roll_call.answers.insert(address, status);
                }
                Err(error) => roll_call.failures.push((address, error)),
            }
        }

        // No node lists its own address. The first round asks the peers of the given nodes, and the second asks the
        // addresses under which those peers know the given nodes.
        let mut asked = BTreeSet::from_iter(given.iter().cloned());
        for _ in 0..2 {
            let mut requests = Vec::new();
            for status in roll_call.answers.values() {
                for peer in &status.peers {
                    if asked.insert(peer.address.clone()) {
                        let cluster_id = status.cluster_id.clone();
                        requests.push(ask_peer(client, peer.address.clone(), cluster_id, limit));
                    }
                }
            }
            roll_call.answers.extend(join_all(requests).await.into_iter().flatten());
        }
        roll_call
    }

    /// Returns the name of every node that has answered, or that an answering node knows.
    pub fn names(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        for status in self.answers.values() {
            names.insert(status.node_id.as_str());
            names.extend(status.voters.iter().chain(&status.learners).map(String::as_str));
            names.extend(status.peers.iter().map(|peer| peer.node_id.as_str()));
        }
        names
    }

    /// Returns the names separated by commas, for a message.
    pub fn listed_names(&self) -> String {
        crate::print::name(&Vec::from_iter(self.names()).join(", "))
    }

    /// Returns the roll call if at least one node has answered, and an error otherwise.
    pub fn require_an_answer(mut self) -> Result<RollCall, CliError> {
        if !self.answers.is_empty() {
            return Ok(self);
        }

        // A node's refusal, such as of the token, tells the user more than a failure to connect.
        if let Some(index) = self.failures.iter().position(|(_, error)| error.code().is_some()) {
            let (_, refusal) = self.failures.swap_remove(index);
            return Err(refusal.into());
        }

        let reasons = Vec::from_iter(self.failures.iter().map(|(_, error)| crate::leader::reason(error)));
        Err(CliError::CouldNotTell(format!(
            "no node responds: {}. Name a node that is up with --coordinators",
            reasons.join("; ")
        )))
    }
}

/// Asks the node at `address` for its status, in a single attempt.
///
/// [`Client::get`] would keep trying a node that is down until the limit.
pub async fn status_at(client: &Client, address: &str, limit: Duration) -> Result<Status, ClientError> {
    let answer = client.at(address).download("/api/status", limit).await?;

    let unreadable = |why: String| ClientError::Malformed { address: address.to_owned(), why };
    match tokio::time::timeout(limit, client::body::json(answer)).await {
        Ok(Ok(status)) => Ok(status),
        Ok(Err(error)) => Err(unreadable(error.to_string())),
        Err(elapsed) => Err(unreadable(elapsed.to_string())),
    }
}

/// Asks for the status at an address that a node of the cluster `cluster_id` lists as a peer's.
///
/// Returns None if the address does not answer, or if it leads to another cluster or program, as it may from this host.
/// Without a `cluster_id`, that can't be checked, so the address is not asked.
pub async fn ask_peer(
    client: &Client,
    address: String,
    cluster_id: Option<String>,
    limit: Duration,
) -> Option<(String, Status)> {
    let cluster_id = cluster_id?;
    client.with_deadline(limit).confirm_peer(&address, &cluster_id).await.ok()?;

    let status = status_at(client, &address, limit).await.ok()?;
    let is_of_other_cluster =
        status.cluster_id.as_ref().is_some_and(|reported_id| *reported_id != cluster_id);
    if is_of_other_cluster {
        return None;
    }
    Some((address, status))
}

#[cfg(test)]
pub mod fixture {
    use super::*;
    use api::cluster::PeerStatus;
    use serde_json::json;
    use triage::fixture::reports;

    /// The answers of these nodes of a cluster of three without a leader. `node-N` is at `hN:1`, and reaches no peer.
    pub fn answers_of(numbers: &[u32]) -> RollCall {
        let mut call = RollCall::default();
        for number in numbers {
            let mut status = reports::healthy(1, 1, 1, 7, reports::after(0.0)).status;
            status.node_id = format!("node-{number}");
            status.boot_nonce = format!("boot-{number}");
            status.current_leader = None;
            status.voters = Vec::from_iter((1..=3).map(|voter| format!("node-{voter}")));
            status.peers = Vec::from_iter((1..=3).filter(|other| other != number).map(peer));
            call.answers.insert(format!("h{number}:1"), status);
        }
        call
    }

    fn peer(number: u32) -> PeerStatus {
        let peer = json!({"node_id": format!("node-{number}"), "address": format!("h{number}:1"), "reachable": false});
        serde_json::from_value(peer).unwrap()
    }
}
