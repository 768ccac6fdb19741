//! Finds the node that a command names.
//!
//! Invariant: a name leads only to a process that has just answered under that name. If the name could mean two
//! processes, the command stops, because the wrong one might lose its data.
//!
//! Processes are told apart by the boot nonce in their status, which differs for each start of a node.
//! A *roll call* asks every node for its status. In that status, each node lists its peers with their names and
//! addresses. An address in such a list is a *member address*. Any other address may be a tunnel or a load balancer.

use crate::roll_call::{ANSWER_LIMIT, RollCall, status_at};
use crate::{CliError, ClusterArgs, print};
use api::ErrorCode;
use api::cluster::Status;
use client::{Client, ClientError};
use std::collections::BTreeSet;

/// How many new connections must reach the same process to rule out that an address is a load balancer.
const BALANCER_PROBES: usize = 8;

/// Whether the word is `HOST:PORT` or a URL. Such a word counts as an address even if a node has it as its name.
pub fn is_address(word: &str) -> bool {
    word.contains('/') || word.trim().rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
}

/// A client of the one node with this name or address.
pub async fn find(cluster: &ClusterArgs, word: &str) -> Result<Client, CliError> {
    if is_address(word) {
        return cluster.node(word);
    }

    let client = cluster.client()?;
    let roll_call = RollCall::take(&client, ANSWER_LIMIT).await.require_an_answer()?;
    find_in(&roll_call, &client, word).await
}

/// A client of the node that has answered `roll_call` under this name.
pub async fn find_in(roll_call: &RollCall, client: &Client, name: &str) -> Result<Client, CliError> {
    let place = locate(roll_call, name)?;
    if !place.is_member_address {
        refuse_balancer(client, &place, name).await?;
    }
    Ok(client.at(place.address))
}

/// Converts the error. If it says that there is no such member, the names of the nodes are added to it.
pub async fn with_known_names(client: &Client, error: ClientError) -> CliError {
    match error {
        ClientError::Problem(mut problem) if problem.code == ErrorCode::UnknownMember => {
            let roll_call = RollCall::take(client, ANSWER_LIMIT).await;
            if !roll_call.answers.is_empty() {
                problem.detail += &format!("; the nodes are {}", roll_call.listed_names());
            }
            ClientError::Problem(problem).into()
        }
        other => other.into(),
    }
}

/// Where a node has answered.
#[derive(Debug)]
struct Place<'a> {
    address: &'a str,
    boot_nonce: &'a str,
    /// Whether other nodes know the node by this address.
    is_member_address: bool,
}

/// An entry in some node's list of peers.
struct PeerEntry<'a> {
    address: &'a str,
    /// The cluster of the node that has this entry in its list.
    cluster_id: Option<&'a str>,
}

impl PeerEntry<'_> {
    /// Whether the entry comes from another cluster than that of `node`. False if either cluster is unknown.
    fn is_of_other_cluster_than(&self, node: &Status) -> bool {
        match (self.cluster_id, node.cluster_id.as_deref()) {
            (Some(of_entry), Some(of_node)) => of_entry != of_node,
            _ => false,
        }
    }
}

/// Collects the entries for the peer called `name` from all nodes that have answered.
fn peer_entries<'a>(roll_call: &'a RollCall, name: &str) -> Vec<PeerEntry<'a>> {
    let mut entries = Vec::new();
    for status in roll_call.answers.values() {
        for peer in status.peers.iter().filter(|peer| peer.node_id == name) {
            entries.push(PeerEntry { address: &peer.address, cluster_id: status.cluster_id.as_deref() });
        }
    }
    entries
}

/// Finds where the node called `name` has answered. Fails if the name is unknown or ambiguous, or if the node is silent.
fn locate<'a>(roll_call: &'a RollCall, name: &str) -> Result<Place<'a>, CliError> {
    let shown = print::name(name);
    if !roll_call.names().contains(name) {
        return Err(CliError::Usage(format!(
            "there is no node named {shown}; the nodes are {}. For any other node, give its HOST:PORT",
            roll_call.listed_names()
        )));
    }

    let entries = peer_entries(roll_call, name);
    let member_addresses = BTreeSet::from_iter(entries.iter().map(|entry| entry.address));
    let answers = Vec::from_iter(roll_call.answers.iter().filter(|(_, status)| status.node_id == name));
    let answering_addresses = BTreeSet::from_iter(answers.iter().map(|(address, _)| address.as_str()));

    // Prefer an answer from a member address, because any other address may be a load balancer.
    let at_member_address = answers.iter().find(|(address, _)| member_addresses.contains(address.as_str()));
    let Some(&(address, status)) = at_member_address.or(answers.first()) else {
        let at = if member_addresses.is_empty() {
            String::new()
        } else {
            format!(" at {}", joined(&member_addresses))
        };
        return Err(CliError::CouldNotTell(format!(
            "{shown} does not respond{at}, so nothing was done. See `holdfast status`. If it runs at \
             another address or in another cluster, give its HOST:PORT"
        )));
    };

    // The name is ambiguous if two processes have answered under it. It is also ambiguous if another cluster has a node
    // of this name at an address that has not answered, because the user may mean that silent node.
    let has_second_process = answers.iter().any(|(_, other)| other.boot_nonce != status.boot_nonce);
    let has_silent_namesake = entries
        .iter()
        .any(|entry| entry.is_of_other_cluster_than(status) && !answering_addresses.contains(entry.address));
    if has_second_process || has_silent_namesake {
        let all_addresses = BTreeSet::from_iter(member_addresses.union(&answering_addresses).copied());
        return Err(CliError::Usage(format!(
            "more than one node is named {shown} ({}), so nothing was done. Give the HOST:PORT of the one that you mean",
            joined(&all_addresses)
        )));
    }

    Ok(Place { address, boot_nonce: &status.boot_nonce, is_member_address: at_member_address.is_some() })
}

fn joined(addresses: &BTreeSet<&str>) -> String {
    print::name(&Vec::from_iter(addresses.iter().copied()).join(", "))
}

/// Fails if the address leads to several processes. A load balancer could pass the repair to the wrong node.
async fn refuse_balancer(client: &Client, place: &Place<'_>, name: &str) -> Result<(), CliError> {
    let url = format!("{}://{}", client::http::scheme(client.is_secure()), place.address);
    for _ in 0..BALANCER_PROBES {
        // Each probe needs a new client, because a connection that is reused always reaches the same process.
        let unconnected = Client::with_access([url.clone()], client.access().clone())?;
        let status = status_at(&unconnected, place.address, ANSWER_LIMIT).await?;
        if status.boot_nonce != place.boot_nonce {
            return Err(CliError::Usage(print::name(&format!(
                "{} leads to several nodes, so nothing was done. Give the HOST:PORT of {name} itself",
                place.address
            ))));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roll_call::fixture::answers_of;

    fn refusal(call: &RollCall, name: &str) -> String {
        locate(call, name).unwrap_err().to_string()
    }

    #[test]
    fn a_name_is_told_from_an_address() {
        assert!(["h:1", "[::1]:80", "https://h:1/"].into_iter().all(is_address));
        assert!(!["node-1", "rack:a", "7"].into_iter().any(is_address));
    }

    #[test]
    fn an_unknown_name_lists_the_nodes_and_a_silent_node_is_named_with_its_address() {
        let call = answers_of(&[1]);
        assert!(refusal(&call, "node").contains("the nodes are node-1, node-2, node-3"));
        assert!(refusal(&call, "node-2").contains("node-2 does not respond at h2:1"));
    }

    #[test]
    fn a_member_address_goes_before_one_that_may_be_a_balancer() {
        let mut call = answers_of(&[1, 2]);
        call.answers.insert("balancer:1".into(), call.answers["h2:1"].clone());
        assert_eq!(locate(&call, "node-2").unwrap().address, "h2:1");

        call.answers.remove("h2:1");
        assert!(!locate(&call, "node-2").unwrap().is_member_address);
    }

    #[test]
    fn a_name_never_leads_to_another_node() {
        let mut moved = answers_of(&[1, 3]);
        moved.answers.insert("h2:1".into(), moved.answers["h3:1"].clone());
        assert!(refusal(&moved, "node-2").contains("does not respond"));

        let mut cloned = answers_of(&[1, 2]);
        let mut twin = cloned.answers["h2:1"].clone();
        twin.boot_nonce = "another".into();
        cloned.answers.insert("copy:1".into(), twin.clone());
        assert!(refusal(&cloned, "node-2").contains("more than one node"));

        let mut mixed = answers_of(&[1]);
        twin.cluster_id = Some("another".into());
        mixed.answers.insert("staging:1".into(), twin);
        assert!(refusal(&mixed, "node-2").contains("more than one node"));
    }
}
