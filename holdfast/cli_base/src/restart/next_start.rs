//! Checks before a restart that the node would come back as a working member.
//!
//! A node's *keys* are its secrets and certificates. Each node reports the ids of the keys that it uses now, and of those
//! that it would load at its *next start*. A restart is refused in three cases:
//!
//! - The node would not start.
//! - Its peers or this command could not talk to it afterwards.
//! - It would lose a *protection* that a peer keeps. The protections are the settings `enable_auth` and `ca_path`.

use super::REQUEST_LIMIT;
use crate::{CliError, print};
use api::ErrorCode;
use api::access::{KeyIds, NodeKeys};
use api::cluster::Status;
use client::Client;
use futures_util::future::join_all;

const KEYS_PATH: &str = "/api/auth/keys";
/// The advice that ends the messages about a secret that does not match.
const ROTATE: &str = "Undo the change. To replace a secret, add the new one to every node's keyring before any node uses it; see \"Rotate keys\" in the manual";

/// A reason why a node must not be restarted. Each message speaks of that node as "it".
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Blocker {
    #[error("it would not come back: {0}. Correct that first")]
    Fault(String),
    #[error("its next cluster secret does not match that of {0}. {ROTATE}")]
    ClusterSecret(String),
    #[error("its next token secret does not match that of {0}. {ROTATE}")]
    TokenSecret(String),
    #[error("`enable_tls` would differ from that of {0}. Undo the change, or restart all nodes together")]
    Tls(String),
    #[error(
        "it and {0} would not trust each other's certificates. Put both authorities into `ca_path` on every node first"
    )]
    Authority(String),
    #[error(
        "it would refuse this command afterwards. Use a token that its next token secret has signed, and no login of a user who is removed or gets a new password"
    )]
    Caller,
    #[error(
        "it would start without `{setting}`, which {peer} keeps, and a cluster is as open as its most open member. Undo the change, or make it in every node's config first"
    )]
    Weaker { setting: &'static str, peer: String },
}

/// A peer that the node is connected to.
struct Peer {
    name: String,
    /// None if the peer has not reported its keys.
    keys: Option<NodeKeys>,
}

/// Fails if the node at `address`, whose status is `node`, must not be restarted.
pub async fn check(client: &Client, address: &str, node: &Status) -> Result<(), CliError> {
    let name = &node.node_id;
    let node_keys: NodeKeys = match client.at(address).get(KEYS_PATH).await {
        Ok(keys) => keys,
        // A node of an earlier release can't tell, and its upgrade needs this restart.
        Err(error) if error.code() == Some(ErrorCode::UnknownEndpoint) => return Ok(()),
        Err(error) if error.code() == Some(ErrorCode::Forbidden) => {
            print::say(&format!("warning: can't check that {name} would come back: {error}"));
            return Ok(());
        }
        Err(error) => {
            return Err(CliError::CouldNotTell(format!(
                "{name} was not restarted, because it does not report its keys: {error}"
            )));
        }
    };

    let requests = node.peers.iter().filter(|peer| peer.reachable).map(|peer| async {
        let keys = client.at(&peer.address).with_deadline(REQUEST_LIMIT).get::<NodeKeys>(KEYS_PATH).await;
        Peer { name: peer.node_id.clone(), keys: keys.ok() }
    });
    let peers = join_all(requests).await;

    match failure_to_come_back(&node_keys, &peers).or_else(|| lost_protection(&node_keys, &peers)) {
        Some(why) => Err(CliError::NotSo(format!("{name} was not restarted: {why}"))),
        None => Ok(()),
    }
}

/// Returns the reason why the node would not start, or could not talk to a peer or to this command afterwards.
fn failure_to_come_back(node_keys: &NodeKeys, peers: &[Peer]) -> Option<Blocker> {
    if let Some(fault) = &node_keys.next_start.fault {
        return Some(Blocker::Fault(fault.clone()));
    }
    let next_keys = node_keys.next_start.keys.as_ref()?;

    let no_peer_reported = peers.iter().all(|peer| peer.keys.is_none());
    for peer in peers {
        let peer_keys = match &peer.keys {
            // The peer is not restarted with the node, so its current keys apply.
            Some(keys) => &keys.current,
            // If no peer has reported its keys, the node's own current keys stand in for theirs. Those are the only
            // keys that are known to work with the peers.
            None if no_peer_reported => &node_keys.current,
            None => continue,
        };

        // Each of the two nodes must accept a connection from the other.
        let blocker =
            refusal(next_keys, peer_keys, &peer.name).or_else(|| refusal(peer_keys, next_keys, &peer.name));
        if blocker.is_some() {
            return blocker;
        }
    }

    node_keys.next_start.refuses_caller.then_some(Blocker::Caller)
}

/// Finds a protection that the node would lose in the restart, although a peer would keep it through its own restart.
fn lost_protection(node_keys: &NodeKeys, peers: &[Peer]) -> Option<Blocker> {
    let before_restart = protections(&node_keys.current);
    let after_restart = protections(node_keys.next_start.keys.as_ref()?);
    let lost = Vec::from_iter(before_restart.into_iter().filter(|setting| !after_restart.contains(setting)));

    for peer in peers {
        let Some(keys) = &peer.keys else { continue };
        let kept_by_peer = protections(keys.next_start.keys.as_ref().unwrap_or(&keys.current));
        if let Some(setting) = kept_by_peer.into_iter().find(|setting| lost.contains(setting)) {
            return Some(Blocker::Weaker { setting, peer: peer.name.clone() });
        }
    }
    None
}

/// Returns the names of the protections that a node with these keys has turned on.
///
/// A node can turn off these settings alone and still work with its peers, so [`refusal`] would not notice their loss.
fn protections(keys: &KeyIds) -> Vec<&'static str> {
    let mut settings = Vec::new();
    if !keys.token.is_empty() {
        settings.push("enable_auth");
    }
    if !keys.authorities.is_empty() {
        settings.push("ca_path");
    }
    settings
}

/// Returns the reason why a node with the keys `receiver` refuses a connection from one with the keys `caller`.
///
/// `peer` is the name that the message gives to the node that is not being restarted.
fn refusal(caller: &KeyIds, receiver: &KeyIds, peer: &str) -> Option<Blocker> {
    // A node uses the first secret of its keyring, and accepts all of them.
    let is_unknown =
        |used: &[String], accepted: &[String]| used.first().is_some_and(|id| !accepted.contains(id));

    // A node without token secrets accepts any caller, so authentication may be turned on or off one node at a time.
    if !receiver.token.is_empty() && is_unknown(&caller.token, &receiver.token) {
        return Some(Blocker::TokenSecret(peer.to_owned()));
    }
    if is_unknown(&caller.cluster, &receiver.cluster) {
        return Some(Blocker::ClusterSecret(peer.to_owned()));
    }
    if caller.certificate.is_some() != receiver.certificate.is_some() {
        return Some(Blocker::Tls(peer.to_owned()));
    }

    // One of the receiver's authorities must have issued the caller's certificate. A node without `ca_path` trusts the
    // system's authorities, and reports no ids for them. So an empty list on either side proves nothing.
    let is_untrusted = !caller.issuer_keys.is_empty()
        && !receiver.authority_keys.is_empty()
        && !caller.issuer_keys.iter().any(|id| receiver.authority_keys.contains(id));
    if is_untrusted {
        return Some(Blocker::Authority(peer.to_owned()));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::access::NextStart;

    /// Token secrets, cluster secrets and authorities, with a letter for each key. The first authority is the issuer.
    fn keys(text: &str) -> KeyIds {
        let [token, cluster, authority_keys] =
            [0, 1, 2].map(|at| Vec::from_iter(text.split('/').nth(at).unwrap().chars().map(String::from)));
        let certificate = authority_keys.first().cloned();
        KeyIds {
            token,
            cluster,
            authority_keys,
            issuer_keys: Vec::from_iter(certificate.clone()),
            certificate,
            ..KeyIds::default()
        }
    }

    #[test]
    fn a_node_and_its_peers_must_accept_what_the_other_uses() {
        let peer = || "n2".to_owned();
        for (next, running, expected) in [
            ("ab/ab/ab", Some("a/a/a"), None),
            ("ba/ba/ba", Some("ab/ab/ab"), None),
            ("a/a/a", Some("/a/a"), None),
            ("ab/ab/ab", None, None),
            ("ba/a/a", Some("a/a/a"), Some(Blocker::TokenSecret(peer()))),
            ("a/b/a", Some("a/ab/a"), Some(Blocker::ClusterSecret(peer()))),
            ("a//a", Some("a/a/a"), Some(Blocker::ClusterSecret(peer()))),
            ("a/b/a", None, Some(Blocker::ClusterSecret(peer()))),
            ("a/a/", Some("a/a/a"), Some(Blocker::Tls(peer()))),
            ("a/a/ba", Some("a/a/a"), Some(Blocker::Authority(peer()))),
        ] {
            let next_start = NextStart { keys: Some(keys(next)), ..NextStart::default() };
            let own = NodeKeys { current: keys("a/a/a"), next_start };
            let peer_keys = running.map(|text| NodeKeys { current: keys(text), ..NodeKeys::default() });
            let found = failure_to_come_back(&own, &[Peer { name: peer(), keys: peer_keys }]);
            assert_eq!(found, expected, "{next} beside {running:?}");
        }
    }
}
