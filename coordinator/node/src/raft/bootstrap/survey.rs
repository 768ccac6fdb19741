//! Asks the configured peers who they are, and which cluster they are in.

use super::{IdentityCard, Stage, Waiting, card_at, wait};
use crate::raft::identity::Member;
use coordinator_config::Config;
use coordinator_config::access::outbound::{Outbound, PeerError};
use coordinator_core::members::checks::fault_of_member;
use std::collections::BTreeMap;

/// Asks every configured peer who it is. Returns each answer with its address, by node id, and the silent peers.
pub(super) async fn ask_all(
    config: &Config,
    own: &IdentityCard,
    outbound: &Outbound,
) -> Result<(BTreeMap<String, (String, IdentityCard)>, Vec<String>), Waiting> {
    let asked = config.peers.iter().map(|peer| async move {
        let address = peer.address();
        (peer, address.clone(), card_at(outbound, &address).await)
    });

    let mut cards = BTreeMap::new();
    let mut silent = Vec::new();
    let mut leading_here = Vec::new();
    for (peer, address, card) in futures_util::future::join_all(asked).await {
        let card = match card {
            Ok(card) => card,
            // This address is the node's own, so it is not counted as a silent peer. A node may be unable to resolve
            // the name under which the others reach it.
            Err(_) if address == own.address && peer.id.as_ref().is_none_or(|id| *id == own.node_id) => {
                continue;
            }
            Err(e) => {
                tracing::debug!(address, error = %e, "a peer did not identify itself");
                silent.push(describe_silence(address, e));
                continue;
            }
        };
        if let Some(why) = fault_of_member(&card.node_id, &card.incarnation, &card.address) {
            return Err(wait(format!("the peer at {address} sent an invalid identity: {why}")));
        }

        // The peer list may name this node too. The boot nonce tells this process from another with the same id.
        if card.node_id == own.node_id {
            if card.boot_nonce == own.boot_nonce {
                let may_mean_this_node = peer.id.as_ref().is_none_or(|id| *id == own.node_id);
                leading_here.push((address, may_mean_this_node));
                continue;
            }
            return Err(wait(format!(
                "the peer at {address} has the same node id as this node, `{}`: change node_id on one of them",
                own.node_id
            )));
        }

        if address == own.address {
            return Err(wait(format!(
                "node `{}` answers at {address}, the address that this node advertises: give each node its own `host`",
                card.node_id
            )));
        }
        if let Some(expected) = &peer.id
            && *expected != card.node_id
        {
            return Err(wait(format!(
                "the peer at {address} is node `{}`, but the config calls it `{expected}`",
                card.node_id
            )));
        }
        if let Some((other, other_card)) = cards.get(&card.node_id) as Option<&(String, IdentityCard)>
            && other_card.boot_nonce != card.boot_nonce
        {
            return Err(wait(format!(
                "the peers at {other} and {address} have the same node id, `{}`",
                card.node_id
            )));
        }
        cards.insert(card.node_id.clone(), (address, card));
    }

    match misled(own, leading_here, cards.is_empty() && silent.is_empty()) {
        Some(why) => Err(wait(why)),
        None => Ok((cards, silent)),
    }
}

/// Names a silent peer, and adds the cause if an operator has to fix it.
fn describe_silence(address: String, error: PeerError) -> String {
    match error {
        PeerError::Unproved { .. } => error.to_string(),
        PeerError::Untrusted(why) | PeerError::Unresolved(why) => {
            format!("{address} ({})", program::last_link(&why))
        }
        _ => address,
    }
}

/// Returns an error message if peers' addresses wrongly lead to this node. `leading_here` lists the addresses that led
/// here, each with whether its entry in the config may mean this node. `is_alone` says that the config has no others.
///
/// At most one address may lead here, and its entry must not name another node. If it is the only entry, it must also
/// be the address that this node advertises. Otherwise a wrong hosts file could make this node take its peers for
/// itself, and found a cluster without them.
pub(super) fn misled(
    own: &IdentityCard,
    leading_here: Vec<(String, bool)>,
    is_alone: bool,
) -> Option<String> {
    let is_valid = match &leading_here[..] {
        [] => true,
        [(address, may_mean_this_node)] => *may_mean_this_node && (!is_alone || *address == own.address),
        _ => false,
    };
    let addresses: Vec<String> = leading_here.into_iter().map(|(address, _)| address).collect();
    (!is_valid).then(|| {
        format!(
            "the addresses of peers lead to this node itself ({}): correct `peers`, /etc/hosts or DNS on this machine; for a cluster of one node, set enable_redundancy to false",
            addresses.join(", ")
        )
    })
}

/// The cluster that the peers are in without this node, and the address of a member of it.
///
/// None if there is none, or if this very incarnation is to be one of its founders.
pub(super) fn cluster_of_the_others(
    own: &IdentityCard,
    cards: &BTreeMap<String, (String, IdentityCard)>,
) -> Result<Option<(String, String)>, Waiting> {
    let mut found: Option<(String, String)> = None;
    for (address, card) in cards.values() {
        let Some(founding) = &card.founding else { continue };
        let is_this_node = |m: &Member| m.node_id == own.node_id && m.incarnation == own.incarnation;
        if founding.members.iter().any(is_this_node) {
            return Ok(None);
        }
        if card.stage != Stage::Founded {
            return Err(wait(format!(
                "waiting for node {} to finish bootstrapping cluster {}",
                card.node_id, founding.cluster_id
            )));
        }

        match &found {
            Some((cluster_id, _)) if *cluster_id == founding.cluster_id => {}
            None => found = Some((founding.cluster_id.clone(), address.clone())),
            Some((cluster_id, other)) => {
                return Err(Waiting {
                    joining: true,
                    why: format!(
                        "the peer at {other} is in cluster {cluster_id}, the one at {address} in cluster {}: this node can join only one; fix `peers` in its config",
                        founding.cluster_id
                    ),
                });
            }
        }
    }
    Ok(found)
}
