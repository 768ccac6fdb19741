//! Whether a restart would strand a node: it would not start, or its peers or this command could not talk to it.
//! Or whether it would come back more open than its peers.

use super::LOOK_LIMIT;
use crate::{CliError, print};
use api::ErrorCode;
use api::access::{KeyIds, NodeKeys};
use api::cluster::Status;
use client::Client;
use futures_util::future::join_all;

const PATH: &str = "/api/auth/keys";
const ROTATE: &str = "Undo the change. To replace a secret, add the new one to every node's keyring before any node uses it; see \"Rotate keys\" in the manual";

/// Why a node must keep running.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Obstacle {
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
        "it would start without `{key}`, which {peer} keeps, and a cluster is as open as its most open member. Undo the change, or make it in every node's config first"
    )]
    Weaker { key: &'static str, peer: String },
}

/// Refuses if the node at `address`, whose status is `node`, would be stranded.
pub(super) async fn check(client: &Client, address: &str, node: &Status) -> Result<(), CliError> {
    let name = &node.node_id;
    let own: NodeKeys = match client.at(address).get(PATH).await {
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
    let asked = node.peers.iter().filter(|peer| peer.reachable).map(|peer| async {
        let keys = client.at(&peer.address).with_deadline(LOOK_LIMIT).get::<NodeKeys>(PATH).await;
        (peer.node_id.clone(), keys.ok())
    });
    let peers = join_all(asked).await;

    let in_force =
        |(peer, keys): &(String, Option<NodeKeys>)| (peer.clone(), keys.clone().map(|keys| keys.current));
    match obstacle(&own, &Vec::from_iter(peers.iter().map(in_force))).or_else(|| weakening(&own, &peers)) {
        Some(why) => Err(CliError::NotSo(format!("{name} was not restarted: {why}"))),
        None => Ok(()),
    }
}

/// Compares the node's next start with the keys of its connected peers.
fn obstacle(own: &NodeKeys, peers: &[(String, Option<KeyIds>)]) -> Option<Obstacle> {
    if let Some(fault) = &own.next_start.fault {
        return Some(Obstacle::Fault(fault.clone()));
    }
    let next = own.next_start.keys.as_ref()?;
    // If no peer tells its keys, the node's present ones are the only ones known to work with them.
    let stand_in = peers.iter().all(|(_, keys)| keys.is_none()).then_some(&own.current);
    let of_peers = peers.iter().find_map(|(peer, keys)| {
        let keys = keys.as_ref().or(stand_in)?;
        refusal(next, keys, peer).or_else(|| refusal(keys, next, peer))
    });
    of_peers.or(own.next_start.refuses_caller.then_some(Obstacle::Caller))
}

/// A protection that the node would lose, though a peer would keep it through its own restart.
fn weakening(own: &NodeKeys, peers: &[(String, Option<NodeKeys>)]) -> Option<Obstacle> {
    let mut lost = protections(&own.current);
    let kept = protections(own.next_start.keys.as_ref()?);
    lost.retain(|key| !kept.contains(key));

    peers.iter().find_map(|(peer, keys)| {
        let keys = keys.as_ref()?;
        let theirs = protections(keys.next_start.keys.as_ref().unwrap_or(&keys.current));
        let key = theirs.into_iter().find(|key| lost.contains(key))?;
        Some(Obstacle::Weaker { key, peer: peer.clone() })
    })
}

/// The config keys that are set on a node with these keys, of those that peers can do without and still work together.
fn protections(keys: &KeyIds) -> Vec<&'static str> {
    let all = [("enable_auth", &keys.token), ("ca_path", &keys.authorities)];
    all.into_iter().filter(|(_, ids)| !ids.is_empty()).map(|(key, _)| key).collect()
}

/// Why a node with the keys `called` refuses one with the keys `caller`.
fn refusal(caller: &KeyIds, called: &KeyIds, peer: &str) -> Option<Obstacle> {
    let is_unknown =
        |used: &[String], accepted: &[String]| used.first().is_some_and(|id| !accepted.contains(id));
    // Without `ca_path` the system's authorities decide, which the ids don't show.
    let is_untrusted = !caller.issuer_keys.is_empty()
        && !called.authority_keys.is_empty()
        && !caller.issuer_keys.iter().any(|id| called.authority_keys.contains(id));
    // Authentication may be turned on or off one node at a time.
    let obstacle = if !called.token.is_empty() && is_unknown(&caller.token, &called.token) {
        Obstacle::TokenSecret
    } else if is_unknown(&caller.cluster, &called.cluster) {
        Obstacle::ClusterSecret
    } else if caller.certificate.is_some() != called.certificate.is_some() {
        Obstacle::Tls
    } else if is_untrusted {
        Obstacle::Authority
    } else {
        return None;
    };
    Some(obstacle(peer.to_owned()))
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
            ("ba/a/a", Some("a/a/a"), Some(Obstacle::TokenSecret(peer()))),
            ("a/b/a", Some("a/ab/a"), Some(Obstacle::ClusterSecret(peer()))),
            ("a//a", Some("a/a/a"), Some(Obstacle::ClusterSecret(peer()))),
            ("a/b/a", None, Some(Obstacle::ClusterSecret(peer()))),
            ("a/a/", Some("a/a/a"), Some(Obstacle::Tls(peer()))),
            ("a/a/ba", Some("a/a/a"), Some(Obstacle::Authority(peer()))),
        ] {
            let next_start = NextStart { keys: Some(keys(next)), ..NextStart::default() };
            let own = NodeKeys { current: keys("a/a/a"), next_start };
            assert_eq!(obstacle(&own, &[(peer(), running.map(keys))]), expected, "{next} beside {running:?}");
        }
    }
}
