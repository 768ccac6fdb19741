//! Visits the members of a cluster that the user did not name, but that the named nodes list as their peers.
//!
//! A named address may be an *entry*: a load balancer that leads to another node each time, or a tunnel beyond which the
//! members' own addresses can't be reached. Each question then names the node that is to answer it ([`api::relay`]).

use api::cluster::{PeerStatus, Role, Status};
use cli_base::roll_call::ask_peer;
use client::Client;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use program::headline::fill;
use std::collections::BTreeMap;
use std::time::Duration;
use triage::evidence::scrape::Relay;

/// How long a peer may take to show that it can be reached at its own address.
const DIRECT_LIMIT: Duration = Duration::from_secs(1);

/// A node that has answered at an address that the user gave.
#[derive(Clone, Copy)]
pub struct Answered<'a> {
    pub address: &'a str,
    pub status: &'a Status,
    /// Whether the node passes questions on to other members.
    pub relays: bool,
}

/// What a command learns by asking one node.
pub trait Answer {
    /// The node's status, if it has sent one.
    fn status(&self) -> Option<&Status>;

    /// Stands in for the answer of a peer that was not asked, or in whose place another member has answered.
    fn failed(address: String, why: String) -> Self;
}

/// A member as one of the answering nodes lists it.
struct ListedPeer<'a> {
    peer: &'a PeerStatus,
    /// The cluster of the node that lists the member.
    cluster_id: Option<&'a str>,
}

/// How this host reaches the nodes.
#[derive(Debug, Default)]
pub struct Routes {
    /// The nodes that are asked through an entry, by the address under which they are shown.
    pub relays: BTreeMap<String, Relay>,
    /// What could not be checked from this host, for the user.
    pub remark: Option<String>,
}

impl Routes {
    /// Finds out whether the `answered` nodes were reached through entries, and whether their peers must be too.
    pub async fn find(client: &Client, answered: &[Answered<'_>]) -> Routes {
        let mut routes = Routes::default();
        let entries = possible_entries(client.addresses().len(), answered);
        let Some(entry) = entries.iter().max_by_key(|entry| entry.relays) else { return routes };

        // A balancer may lead elsewhere next time, so each entry stands for the node that it has led to first.
        for entry in entries.iter().filter(|entry| entry.relays) {
            routes.add(entry.address, entry, &entry.status.node_id);
        }

        // If one peer can be reached, this host is on the members' network, and a peer that can't is a real fault.
        let peers = unasked_peers(client, answered);
        if is_any_reached_directly(client, &peers).await {
            return routes;
        }

        if entry.relays {
            for ListedPeer { peer, .. } in &peers {
                routes.add(&peer.address, entry, &peer.node_id);
            }
        }
        routes.remark = remark(entry, &peers);
        routes
    }

    fn add(&mut self, address: &str, entry: &Answered<'_>, node_id: &str) {
        let relay = Relay { via: entry.address.to_owned(), node_id: node_id.to_owned() };
        self.relays.insert(address.to_owned(), relay);
    }

    /// Whether the node at `address` is asked at another address.
    pub fn is_relayed(&self, address: &str) -> bool {
        self.relays.get(address).is_some_and(|relay| relay.via != address)
    }

    /// Fails if another member than the wanted one has answered for `address`. A node that is still starting, or of an
    /// earlier release, passes no question on.
    fn check_answer(&self, address: &str, status: Option<&Status>) -> Result<(), String> {
        match (self.relays.get(address), status) {
            (Some(relay), Some(status)) if self.is_relayed(address) && relay.node_id != status.node_id => {
                Err(format!("{} has answered at {} in place of {}", status.node_id, relay.via, relay.node_id))
            }
            _ => Ok(()),
        }
    }

    /// A client of the node that is shown under `address`.
    fn client(&self, client: &Client, address: &str) -> Client {
        match self.relays.get(address) {
            Some(relay) => client.at(&relay.via).for_node(&relay.node_id),
            None => client.at(address),
        }
    }
}

/// The answers whose addresses may be entries. There are none if the user gave an address for each member, or an address
/// by which the members know one of them.
fn possible_entries<'a>(given_count: usize, answered: &[Answered<'a>]) -> Vec<Answered<'a>> {
    let mut peers = answered.iter().flat_map(|node| &node.status.peers);
    if peers.any(|peer| answered.iter().any(|node| node.address == peer.address)) {
        return Vec::new();
    }

    let may_be_entry = |node: &Answered<'_>| {
        let is_member =
            matches!(node.status.role, Role::Leader | Role::Follower | Role::Candidate | Role::Learner);
        is_member && given_count <= node.status.peers.len()
    };
    answered.iter().copied().filter(may_be_entry).collect()
}

/// Whether one of the peers answers this host at its own address.
async fn is_any_reached_directly(client: &Client, peers: &[ListedPeer<'_>]) -> bool {
    let questions = FuturesUnordered::new();
    for ListedPeer { peer, cluster_id } in peers {
        questions.push(async move {
            let answer =
                ask_peer(client, peer.address.clone(), cluster_id.map(str::to_owned), DIRECT_LIMIT).await;
            answer.is_some_and(|(_, status)| status.node_id == peer.node_id)
        });
    }
    questions.any(std::future::ready).await
}

/// Says what was not checked about those of the `peers` that only `entry` reaches.
fn remark(entry: &Answered<'_>, peers: &[ListedPeer<'_>]) -> Option<String> {
    let hidden = peers.iter().filter(|listed| listed.peer.reachable);
    let names = Vec::from_iter(hidden.map(|listed| listed.peer.node_id.clone()));
    if names.is_empty() {
        return None;
    }

    let remark = if entry.relays {
        let subject = fill("NAMES [was|were]", "NAMES", &names, "");
        format!(
            "{subject} asked through {}, because this host can't reach the members' own addresses. Whether other \
             clients can was not checked",
            entry.address
        )
    } else {
        format!(
            "{} reaches {}, but runs a release that can't pass questions on. If this host has no route to the \
             members' own addresses, ignore what is said about them",
            entry.status.node_id,
            program::headline::in_words(&names)
        )
    };
    Some(remark)
}

/// Calls `ask` concurrently for each peer of the `answered` nodes that has not been asked yet.
///
/// `ask` gets a client of the peer, and the address under which the peer is shown.
pub async fn visit<T: Answer, F: Future<Output = T>>(
    client: &Client,
    answered: &[Answered<'_>],
    routes: &Routes,
    ask: impl Fn(Client, String) -> F,
) -> Vec<T> {
    let ask = &ask;
    let mut visits = Vec::new();
    for ListedPeer { peer, cluster_id } in unasked_peers(client, answered) {
        visits.push(async move {
            // From this host, a peer's address may lead to some other program, which must not get the token.
            let address = &peer.address;
            let confirmed = match cluster_id {
                // The token goes only to the entry, which the user has named.
                _ if routes.is_relayed(address) => Ok(()),
                Some(cluster_id) => client.confirm_peer(address, cluster_id).await,
                // A node without a cluster names the peers in its config.
                None => Ok(()),
            };
            if let Err(why) = confirmed {
                return T::failed(address.clone(), why.to_string());
            }

            let answer = ask(routes.client(client, address), address.clone()).await;
            match routes.check_answer(address, answer.status()) {
                Ok(()) => answer,
                Err(why) => T::failed(address.clone(), why),
            }
        });
    }

    futures_util::future::join_all(visits).await
}

/// Returns one entry for each member that has not answered and whose address the client does not have.
/// The entries are in order of node id.
fn unasked_peers<'a>(client: &Client, answered: &[Answered<'a>]) -> Vec<ListedPeer<'a>> {
    let mut listed = Vec::new();
    for &Answered { status, .. } in answered {
        for peer in &status.peers {
            let has_answered = answered.iter().any(|other| other.status.node_id == peer.node_id);
            if !has_answered && !client.addresses().contains(&peer.address) {
                listed.push(ListedPeer { peer, cluster_id: status.cluster_id.as_deref() });
            }
        }
    }

    // Nodes may list one member at different addresses. The map keeps the last entry, so the addresses at which a node
    // reaches the member are sorted to the end.
    listed.sort_by_key(|entry| entry.peer.reachable);
    let mut by_node_id = BTreeMap::new();
    for entry in listed {
        by_node_id.insert(entry.peer.node_id.clone(), entry);
    }
    by_node_id.into_values().collect()
}
