//! Finds the leader, and asks single nodes for their status.

use crate::CliError;
use api::cluster::{Members, Role, Status};
use client::{Client, ClientError};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long one node may take to send its status.
pub const STATUS_LIMIT: Duration = Duration::from_secs(2);

/// Asks the node at `address` for its status.
pub async fn status_of(client: &Client, address: &str) -> Result<Status, ClientError> {
    client.at(address).with_deadline(STATUS_LIMIT).get("/api/status").await
}

/// The text of an error. If no node was reached, it is only the last failure, without the client's summary before it.
pub fn reason(error: &ClientError) -> String {
    match error {
        ClientError::Unreachable { last, .. } => last.clone(),
        other => other.to_string(),
    }
}

/// The leader's status or, if no leader can be reached, that of a node that answers.
///
/// Every address is tried: a node that was removed or has failed answers, but knows no leader.
pub async fn leader_status(client: &Client) -> Result<Status, CliError> {
    let GivenNodes { answered, silent, last_error } = ask_given_nodes(client).await;

    // If several nodes claim to be the leader, the one with the highest term is right.
    let leaders = answered.iter().filter(|status| status.role == Role::Leader);
    if let Some(leader) = leaders.max_by_key(|status| status.term) {
        return Ok(leader.clone());
    }

    // The leader need not be among the given addresses, but its followers name it.
    if let Some(leader) = leader_named_by_followers(client, &answered, &silent).await {
        return Ok(leader);
    }

    // The nodes that answered may be cut off from a majority that was not asked.
    if let Some(leader) = leader_among_peers(client, &answered).await {
        return Ok(leader);
    }

    // No leader was found, so fall back on the node with the highest term.
    if let Some(status) = answered.into_iter().max_by_key(|status| status.term) {
        return Ok(status);
    }

    // If there is neither an answer nor an error, there was no address to ask.
    let Some(error) = last_error else { return Err(ClientError::NoAddress.into()) };
    Err(CliError::CouldNotTell(format!(
        "no coordinator responds (tried {}): {}",
        client.addresses().join(", "),
        reason(&error)
    )))
}

/// How the nodes at the addresses that the user gave have answered a request for their status.
struct GivenNodes<'a> {
    answered: Vec<Status>,
    /// The addresses that sent no status.
    silent: Vec<&'a String>,
    /// Why the last of those addresses sent none.
    last_error: Option<ClientError>,
}

/// Asks every address that the user gave for its status.
///
/// A silent node may be a frozen leader. While the request to it waits for its deadline, the other nodes elect a new
/// leader, and the answers that they have already sent become outdated. So if any node is silent, the nodes that
/// answered are asked a second time.
async fn ask_given_nodes(client: &Client) -> GivenNodes<'_> {
    let mut answered = Vec::new();
    let mut silent = Vec::new();
    let mut last_error = None;
    for _ in 0..2 {
        let asked: Vec<_> = client.addresses().iter().filter(|address| !silent.contains(address)).collect();
        let answers = join_all(asked.iter().map(|address| status_of(client, address))).await;
        answered.clear();
        for (address, answer) in asked.into_iter().zip(answers) {
            match answer {
                Ok(status) => answered.push(status),
                Err(error) => {
                    silent.push(address);
                    last_error = Some(error);
                }
            }
        }
        if silent.is_empty() {
            break;
        }
    }
    GivenNodes { answered, silent, last_error }
}

/// Asks each node that one of the `answered` nodes names as its leader, and returns the first that does lead.
/// The `silent` addresses are not asked again.
async fn leader_named_by_followers(
    client: &Client,
    answered: &[Status],
    silent: &[&String],
) -> Option<Status> {
    for address in answered.iter().filter_map(|status| status.leader_address.as_ref()) {
        if !silent.contains(&address)
            && let Ok(status) = status_of(client, address).await
            && status.role == Role::Leader
        {
            return Some(status);
        }
    }
    None
}

/// Asks those peers of the `answered` nodes that the user did not name, and returns one that leads the same cluster.
async fn leader_among_peers(client: &Client, answered: &[Status]) -> Option<Status> {
    let peers = answered.iter().flat_map(|status| &status.peers).map(|peer| &peer.address);
    let unasked: BTreeSet<_> = peers.filter(|peer| !client.addresses().contains(peer)).collect();
    let answers = join_all(unasked.into_iter().map(|peer| status_of(client, peer))).await;

    let leads_same_cluster = |peer: &Status| {
        peer.role == Role::Leader && answered.iter().any(|status| status.cluster_id == peer.cluster_id)
    };
    answers.into_iter().flatten().find(leads_same_cluster)
}

/// Fetches the members from the leader, because only the leader knows how far behind the others are.
///
/// If the leader can't be asked, the list comes from any node.
pub async fn fetch_from_leader(client: &Client) -> Result<Members, CliError> {
    let status = leader_status(client).await?;
    let address = status.leader_address.unwrap_or_default();

    let leader = client.at(&address).with_deadline(Duration::from_secs(3));
    match leader.get::<Members>("/api/cluster/members?consistency=local").await {
        Ok(members) => Ok(members),
        Err(_) => Ok(client.get("/api/cluster/members?consistency=local").await?),
    }
}
