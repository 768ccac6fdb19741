//! The calls that upload and download a run's files. The files form a *tree*, which is sent in *pieces* (`api::tree`).
//!
//! Any node serves these calls, and none of them needs a leader. So unlike other calls they are spread over the *given*
//! addresses, with which the client was created. That keeps large transfers from all passing through the leader.
//!
//! A given host name may stand for several nodes. So once such an address has failed, the client looks up its DNS
//! records, and later calls also try each of those IP addresses.
//!
//! Each call tries every address once, and its caller decides how long to keep trying.

use crate::candidates::Candidate;
use crate::{Client, ClientError, FailuresByAddress, body, error_chain};
use api::tree::{CONTENT_TYPE, MissingPieces, PieceList};
use api::{ErrorCode, Problem};
use reqwest::{Method, RequestBuilder};
use std::time::Instant;

/// Why one node did not serve a call.
enum Failure {
    /// The node answered with this error.
    Refused(Problem),
    /// No answer from a coordinator arrived, for this reason.
    NoAnswer(String),
}

impl Client {
    /// Stores a compressed piece under its hash `piece`. The client's deadline applies to each address.
    pub async fn put_piece(&self, piece: &str, packed: &[u8]) -> Result<(), ClientError> {
        let with_piece =
            |request: RequestBuilder| request.header("content-type", CONTENT_TYPE).body(packed.to_vec());
        self.ask_any_node(Method::PUT, &format!("/api/pieces/{piece}"), piece, with_piece).await.map(drop)
    }

    /// Asks which of these pieces of a tree have to be sent.
    pub async fn missing_pieces(&self, tree: &str, list: &PieceList) -> Result<MissingPieces, ClientError> {
        let path = format!("/api/trees/{tree}/missing");
        let answer = self.ask_any_node(Method::POST, &path, tree, |request| request.json(list)).await?;
        serde_json::from_slice(&answer)
            .map_err(|error| ClientError::Malformed { address: path, why: error.to_string() })
    }

    /// Fetches a compressed piece for the worker whose lease has the fencing token `token`. If `was_damaged` is true,
    /// the node checks its copy of the piece.
    pub async fn get_piece(
        &self,
        worker_id: &str,
        token: u64,
        piece: &str,
        was_damaged: bool,
    ) -> Result<Vec<u8>, ClientError> {
        let worker = program::percent_encode(worker_id);
        let path = format!("/api/workers/{worker}/pieces?token={token}&piece={piece}&damaged={was_damaged}");
        self.ask_any_node(Method::GET, &path, piece, |request| request).await
    }

    /// Stores a compressed piece of the files that a task wrote, for the worker whose lease has the fencing token `token`.
    pub async fn put_returned_piece(
        &self,
        worker_id: &str,
        token: u64,
        piece: &str,
        packed: &[u8],
    ) -> Result<(), ClientError> {
        let worker = program::percent_encode(worker_id);
        let path = format!("/api/pieces/returned/{piece}?worker={worker}&token={token}");
        let with_piece =
            |request: RequestBuilder| request.header("content-type", CONTENT_TYPE).body(packed.to_vec());
        self.ask_any_node(Method::PUT, &path, piece, with_piece).await.map(drop)
    }

    /// Fetches a compressed piece of the files that a task wrote.
    pub async fn get_returned_piece(&self, piece: &str) -> Result<Vec<u8>, ClientError> {
        self.ask_any_node(Method::GET, &format!("/api/pieces/returned/{piece}"), piece, |request| request)
            .await
    }

    /// Returns the body of the first success. `hash` chooses the node that is asked first.
    ///
    /// The error is [`ErrorCode::UnknownEndpoint`] only if every node runs an earlier version, which lacks these
    /// routes.
    async fn ask_any_node(
        &self,
        method: Method,
        path: &str,
        hash: &str,
        add_body: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> Result<Vec<u8>, ClientError> {
        let started = Instant::now();
        let mut failures = FailuresByAddress::default();
        let mut refusal = None;
        let mut missing_route = None;

        for node in self.nodes_in_turn(hash) {
            let url = self.url_of(&node.address, path);
            // A DNS record has its own HTTP client, which connects only to that record's IP address.
            let http = match &node.record {
                Some((_ip, http_of_record)) => http_of_record,
                None => &self.http,
            };
            let request = add_body(self.access.authorize(http.request(method.clone(), url)));
            match read_answer(request.timeout(self.deadline)).await {
                Ok(body) => return Ok(body),
                Err(Failure::Refused(problem)) => match problem.code {
                    // Both codes mean that the node lacks the route: an earlier version checks the content type before
                    // it looks for the route.
                    ErrorCode::UnknownEndpoint | ErrorCode::UnsupportedMediaType => {
                        missing_route = Some(Problem::new(ErrorCode::UnknownEndpoint, problem.detail));
                    }
                    // The node has asked its peers, so another one would answer the same.
                    ErrorCode::UnknownPiece => return Err(ClientError::Problem(problem)),
                    _ => refusal = Some(problem),
                },
                Err(Failure::NoAnswer(why)) => {
                    let is_unusable = true;
                    self.shared.candidates.failed(&node, Instant::now(), is_unusable);
                    let out_of_time = false;
                    failures.note(&node.address, &why, out_of_time);

                    // Look up the address's DNS records, for later calls.
                    self.resolve(&node.address).await;
                }
            }
        }

        if let Some(problem) = refusal {
            return Err(ClientError::Problem(problem));
        }
        // Report the missing route only if every node has answered. A node that has not answered may have the route.
        let all_have_answered = failures.reasons.is_empty();
        if all_have_answered && let Some(problem) = missing_route {
            return Err(ClientError::Problem(problem));
        }
        Err(self.unreachable(&failures, started))
    }

    /// The nodes to ask, in order: the given addresses, starting at the one that `hash` chooses, and then their DNS
    /// records. Nodes that have failed recently come last.
    fn nodes_in_turn(&self, hash: &str) -> Vec<Candidate> {
        let [mut nodes, records, _members] = self.shared.candidates.lists();
        let first = hash.bytes().map(usize::from).sum::<usize>() % nodes.len();
        nodes.rotate_left(first);
        nodes.extend(records);
        nodes.sort_by_key(|node| self.shared.candidates.avoids(node));
        nodes
    }
}

/// Sends the request, and returns the body of a successful response.
async fn read_answer(request: RequestBuilder) -> Result<Vec<u8>, Failure> {
    let response =
        request.send().await.map_err(|error| Failure::NoAnswer(error_chain(&error.without_url())))?;
    let status = response.status();
    let body = body::read(response, body::MAX_BYTES).await;
    let body = body.map_err(|error| Failure::NoAnswer(error.to_string()))?;
    if status.is_success() {
        return Ok(body);
    }

    match serde_json::from_slice(&body) {
        Ok(problem) => Err(Failure::Refused(problem)),
        Err(_) => Err(Failure::NoAnswer(format!(
            "status {status}, not from a coordinator: a proxy in front of it must pass on bodies of 5 MiB"
        ))),
    }
}
