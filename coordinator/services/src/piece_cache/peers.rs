//! What the cache asks of other nodes.
//!
//! No call fails because of a peer. A peer that is dead, frozen or of an earlier release counts as having no pieces.
//! It is not asked again for a while, so that only the first calls wait for it.

use super::counters::{Counters, Refusal};
use api::{ErrorCode, Problem};
use bytes::Bytes;
use coordinator_config::access::outbound::{Outbound, PeerError};
use coordinator_node::Node;
use futures_util::future::join_all;
use parking_lot::Mutex;
use pieces::{MAX_PACKED_BYTES, PieceId};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The route under which peers store and fetch a piece.
pub const PIECE_PATH: &str = "/raft/pieces/{id}";
/// The same for a piece of returned files.
pub const RETURNED_PATH: &str = "/raft/pieces/returned/{id}";
/// The route under which peers send a [`Survey`].
pub const SURVEY_PATH: &str = "/raft/pieces";

/// How long a peer may take for one piece.
const PIECE_LIMIT: Duration = Duration::from_secs(15);
/// How long a peer may take to answer a survey.
const SURVEY_LIMIT: Duration = Duration::from_secs(5);
/// How long a peer is left alone after a failure.
const AVOID_FOR: Duration = Duration::from_secs(10);
/// How often a waiting call checks that Raft still considers the peer reachable.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// Asks a node to mark pieces of a tree as just used, and to say which of those pieces it lacks.
#[derive(Debug, Serialize, Deserialize)]
pub struct Survey {
    pub tree: PieceId,
    pub pieces: Vec<PieceId>,
}

/// One node's answer to a [`Survey`].
#[derive(Debug, Serialize, Deserialize)]
pub struct SurveyAnswer {
    /// The positions in the survey's list of the pieces that the node lacks, in ascending order.
    pub absent: Vec<usize>,
    /// Whether a worker has just asked this node in vain for a piece of the tree.
    pub is_wanted: bool,
}

/// Sends the cache's requests to the other nodes.
pub(super) struct Peers {
    node: Node,
    outbound: Outbound,
    /// [`PIECE_PATH`] or [`RETURNED_PATH`].
    route: &'static str,
    /// When each avoided peer failed, by address.
    failed_at: Mutex<HashMap<String, Instant>>,
}

impl Peers {
    pub(super) fn new(node: Node, outbound: Outbound, route: &'static str) -> Peers {
        Peers { node, outbound, route, failed_at: Mutex::default() }
    }

    fn path_of(&self, piece: PieceId) -> String {
        self.route.replace("{id}", &piece.to_string())
    }

    /// Copies a piece to one peer. Returns whether any took it.
    pub(super) async fn copy(&self, piece: PieceId, packed: &[u8]) -> bool {
        let path = self.path_of(piece);
        for address in self.addresses_to_try(piece) {
            let request = self.outbound.put(&address, &path, packed, None);
            if self.call(&address, PIECE_LIMIT, request).await.is_some() {
                return true;
            }
        }
        false
    }

    /// Returns the packed piece from the first peer that has an intact copy.
    pub(super) async fn fetch(&self, piece: PieceId, counters: &Counters) -> Option<Bytes> {
        for address in self.addresses_to_try(piece) {
            // If the piece arrives damaged, ask again with `damaged=true`, which makes the peer check its file. The
            // peer would otherwise keep telling the client that it has the piece, so the client would never resend it.
            for was_damaged in [false, true] {
                let path = format!("{}?damaged={was_damaged}", self.path_of(piece));
                let request = self.outbound.get(&address, &path, None);
                let Some(packed) = self.call(&address, PIECE_LIMIT, request).await else { break };

                let check = move || pieces::unpack(piece, &packed).map(|_| packed);
                match tokio::task::spawn_blocking(check).await.ok()? {
                    Ok(packed) => return Some(packed.into()),
                    Err(_) => counters.refused(Refusal::Damaged),
                }
            }
        }
        None
    }

    /// Asks all peers at once, and returns the answers that came.
    pub(super) async fn survey(&self, survey: &Survey) -> Vec<SurveyAnswer> {
        let ask = async |address: String| {
            let request = self.outbound.post(&address, SURVEY_PATH, survey, None);
            let answer = self.call(&address, SURVEY_LIMIT, request).await?;
            serde_json::from_slice::<SurveyAnswer>(&answer).ok()
        };
        join_all(self.usable_addresses().into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Returns the body of a successful answer. A peer that fails is avoided from now on.
    async fn call(
        &self,
        address: &str,
        limit: Duration,
        request: impl Future<Output = Result<reqwest::Response, PeerError>>,
    ) -> Option<Vec<u8>> {
        let answer = tokio::select! {
            answer = read_answer(request) => answer,
            () = self.until_unreachable(address) => Err(PeerError::Unreachable("Raft no longer hears it".into())),
            () = tokio::time::sleep(limit) => Err(PeerError::Unreachable("it did not answer in time".into())),
        };

        answer.unwrap_or_else(|error| {
            tracing::debug!(address, %error, "a peer is not asked for pieces for a while");
            self.failed_at.lock().insert(address.to_owned(), Instant::now());
            None
        })
    }

    /// Returns once Raft considers the peer unreachable. That detects a frozen peer sooner than the call's time limit,
    /// which must be long enough for a slow link.
    async fn until_unreachable(&self, address: &str) {
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            if !self.reachable_addresses().iter().any(|reachable| reachable == address) {
                return;
            }
        }
    }

    /// The usable peers, beginning with one that the piece's hash chooses.
    fn addresses_to_try(&self, piece: PieceId) -> Vec<String> {
        let mut addresses = self.usable_addresses();
        let first = usize::from(piece.0[1]).checked_rem(addresses.len()).unwrap_or(0);
        addresses.rotate_left(first);
        addresses
    }

    /// The addresses of the reachable peers that have not failed within [`AVOID_FOR`].
    fn usable_addresses(&self) -> Vec<String> {
        let mut addresses = self.reachable_addresses();
        let mut failed_at = self.failed_at.lock();
        failed_at.retain(|_, at| at.elapsed() < AVOID_FOR);
        addresses.retain(|address| !failed_at.contains_key(address));
        addresses
    }

    fn reachable_addresses(&self) -> Vec<String> {
        let members = self.node.member_standings().into_iter();
        members.filter(|member| member.reachable && !member.own).map(|member| member.address).collect()
    }
}

/// Returns the body of a successful answer. Returns `Ok(None)` if the peer works, but lacks the piece or has no room
/// for it. Any other answer is an error.
async fn read_answer(
    request: impl Future<Output = Result<reqwest::Response, PeerError>>,
) -> Result<Option<Vec<u8>>, PeerError> {
    let response = request.await?;
    let status = response.status();
    let body = client::body::read(response, MAX_PACKED_BYTES).await?;
    if status.is_success() {
        return Ok(Some(body));
    }

    match serde_json::from_slice::<Problem>(&body).map(|problem| problem.code) {
        Ok(ErrorCode::UnknownPiece | ErrorCode::DiskFull) => Ok(None),
        _ => Err(PeerError::Unreachable(format!("it answered with status {status}"))),
    }
}
