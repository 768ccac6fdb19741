//! Checks whether a peer has the same access rules as this node.
//!
//! This node sends the peer an ordinary client request, so the check works whichever version the peer runs.

use super::outbound::NodeClient;
use super::{Access, Caller, shared_rules, token};
use crate::Config;
use api::access::{NodeAccess, Role};
use reqwest::StatusCode;
use std::collections::BTreeMap;
use std::time::Duration;

/// The lifetime of the token that is sent to the peer. It is generous, because the peer's clock may be ahead.
const TOKEN_LIFE: Duration = Duration::from_secs(600);

/// How a peer's access rules differ from this node's. Each message continues a sentence that starts with the peer's
/// name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Difference {
    #[error(
        "has authentication off, so anyone who reaches it could run commands on the workers while it leads. Set `enable_auth` in its config, and restart it"
    )]
    PeerIsOpen,
    #[error(
        "requires a token, but this node has authentication off, so anyone who reaches this node could run commands on the workers while it leads. Set `enable_auth` here"
    )]
    ThisNodeIsOpen,
    #[error("demands no certificate from its peers. Set `ca_path` in its config, and restart it")]
    PeerTakesAnyPeer,
    #[error("demands a certificate from its peers, but this node does not. Set `ca_path` here")]
    ThisNodeTakesAnyPeer,
    #[error(
        "refuses a token that this node has signed. Give both the same token secret, and check their clocks"
    )]
    RefusesOurTokens,
    #[error("has other names or roles in `auth_users`, so a login may work on only one of the two")]
    OtherUsers,
}

impl Difference {
    /// Whether the peer lacks a protection that this node has.
    pub const fn is_weaker_peer(&self) -> bool {
        matches!(self, Difference::PeerIsOpen | Difference::PeerTakesAnyPeer)
    }
}

/// Compares this node with the peer at `address`. Returns `None` if there is no usable answer within `limit`.
///
/// This sends the peer a valid viewer's token. So call it only for a peer that has proved to be a node of this cluster.
pub async fn compare(
    access: &Access,
    config: &Config,
    address: &str,
    limit: Duration,
) -> Option<Vec<Difference>> {
    let http = NodeClient::new(access.tls().cloned(), |builder| builder).ok()?;
    let mut request = http.get().get(format!("{}://{address}/api/auth/whoami", http.scheme())).timeout(limit);
    if let Some(tokens) = access.tokens() {
        let caller = Caller { subject: config.node_id.clone(), role: Role::Viewer, worker_id: None };
        let (viewer_token, _) =
            tokens.issue(&caller, TOKEN_LIFE, token::now_s(), "comparison".into()).ok()?;
        request = request.bearer_auth(viewer_token);
    }

    let answer = request.send().await.ok()?;
    if answer.status() == StatusCode::UNAUTHORIZED {
        let difference =
            if access.requires_token() { Difference::RefusesOurTokens } else { Difference::ThisNodeIsOpen };
        return Some(vec![difference]);
    }

    let theirs: NodeAccess = client::body::json(answer.error_for_status().ok()?).await.ok()?;
    Some(differences(access.requires_token(), &shared_rules(config), &theirs))
}

/// Compares this node's rules (`own`, from [`shared_rules`]) with the peer's answer to `whoami`.
fn differences(requires_token: bool, own: &BTreeMap<String, String>, theirs: &NodeAccess) -> Vec<Difference> {
    // A rule is compared only if both nodes report it. A node omits a rule that does not apply to its config, or that
    // its version does not know.
    let differs =
        |key: &str| own.get(key).zip(theirs.rules.get(key)).is_some_and(|(own, theirs)| own != theirs);

    let mut found = Vec::new();
    if requires_token && !theirs.holder.verified {
        found.push(Difference::PeerIsOpen);
    }
    if differs("ca_path") {
        let is_set_here = own["ca_path"] == super::IS_SET;
        found.push(if is_set_here { Difference::PeerTakesAnyPeer } else { Difference::ThisNodeTakesAnyPeer });
    }
    if differs("auth_users") {
        found.push(Difference::OtherUsers);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_side_that_lacks_a_protection_is_named() {
        let rules = |ca_path: &str| BTreeMap::from([("ca_path".to_owned(), ca_path.to_owned())]);
        let peer = |verified: bool, ca_path: &str| -> NodeAccess {
            let answer =
                json!({"name": "n", "role": "viewer", "verified": verified, "rules": rules(ca_path)});
            serde_json::from_value(answer).unwrap()
        };

        assert_eq!(differences(true, &rules("set"), &peer(true, "set")), []);
        assert_eq!(differences(false, &BTreeMap::new(), &peer(false, "set")), []);
        assert_eq!(
            differences(true, &rules("set"), &peer(false, "not set")),
            [Difference::PeerIsOpen, Difference::PeerTakesAnyPeer]
        );
        assert_eq!(
            differences(true, &rules("not set"), &peer(true, "set")),
            [Difference::ThisNodeTakesAnyPeer]
        );
    }
}
