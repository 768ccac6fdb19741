//! Three routes with which a caller tests the cluster without changing it:
//!
//! - `probe` says whether a submission would succeed.
//! - `echo` exchanges a padded message, which tests the network path to this node.
//! - `failover` tells a client whether the node that keeps it waiting is silent, while another node leads.

use crate::App;
use crate::extract::JsonBody;
use api::cluster::PeerStatus;
use api::probe::{FAILOVER_WAIT_MS, Failover, Padded, ProbeAnswer, Suspicion};
use axum::Json;
use axum::extract::State;
use std::sync::Arc;
use std::time::Duration;

/// The shortest time without contact after which a peer counts as silent. It spans three of the transport's keep-alive
/// messages, which are all that one follower sends to another.
const MIN_SILENCE_MS: u64 = 300;

pub(crate) async fn echo(JsonBody(_): JsonBody<Padded>) -> Json<Padded> {
    Json(Padded::large())
}

pub(crate) async fn probe(State(app): State<App>, JsonBody(_): JsonBody<Padded>) -> Json<ProbeAnswer> {
    let failure = Arc::clone(&app.probes).first_failure().await;
    Json(ProbeAnswer { failure, padding: Padded::large().padding })
}

pub(crate) async fn failover(
    State(app): State<App>,
    JsonBody(suspicion): JsonBody<Suspicion>,
) -> Json<Failover> {
    let wait =
        tokio::time::timeout(Duration::from_millis(FAILOVER_WAIT_MS), wait_until_replaced(&app, &suspicion));
    // The wait also ends when the node stops. That and a timeout both count as "not replaced".
    let outcome = app.node.events().closed().run_until_cancelled(wait).await;
    Json(Failover { is_replaced: outcome == Some(Ok(true)) })
}

/// Returns true once the suspected node is silent and another node leads. Checks at once, and whenever this node's view
/// of Raft changes.
///
/// An address that no peer has may be an alias of any member, so any silent peer then counts as the suspect.
async fn wait_until_replaced(app: &App, Suspicion { address, is_first_request }: &Suspicion) -> bool {
    let limit_ms = app.config.election_timeout_min.max(MIN_SILENCE_MS);
    let is_member = app.node.peers().iter().any(|peer| peer.address == *address);
    let is_suspect_silent = || {
        let is_suspect = |peer: &PeerStatus| !is_member || peer.address == *address;
        let is_silent = |peer: &PeerStatus| peer.last_contact_ms.is_none_or(|ms| ms >= limit_ms);
        app.node.peers().iter().any(|peer| is_suspect(peer) && is_silent(peer))
    };
    if !is_member {
        // An unknown address may stand for a peer only on the client's first request, and only if a peer is
        // already silent. This node's own address never stands for a peer.
        let may_be_alias = *is_first_request && app.own_address != *address;
        if !may_be_alias || !is_suspect_silent() {
            return false;
        }
    }

    let mut views = app.node.watch();
    loop {
        let leader = app.leader_address_of(&views.borrow_and_update().clone());
        if leader.is_some_and(|leader| leader != *address) {
            // An election may end before the suspect has been silent for `limit_ms`, so wait once and check again.
            if !is_suspect_silent() {
                tokio::time::sleep(Duration::from_millis(limit_ms)).await;
            }
            if is_suspect_silent() {
                return true;
            }
        }
        if views.changed().await.is_err() {
            return false;
        }
    }
}
