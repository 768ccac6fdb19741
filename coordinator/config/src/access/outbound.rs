//! Sends HTTP requests to other nodes, with this node's certificate and a proof that it knows the cluster secret.
//!
//! [`super::peers`] describes the exchange of challenge and proof.

use super::peers::{ANSWER_PROOF, CHALLENGE, PROOF, PeerSecret};
use super::tls::Tls;
use parking_lot::Mutex;
use program::condition::Reason;
use reqwest::{Method, StatusCode};
use std::sync::Arc;
use std::time::Duration;

/// Why a request to a peer gave no trustworthy answer.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The request failed for a reason that no other variant covers, such as a timeout.
    #[error("{0}")]
    Unreachable(String),
    /// The peer's host answers, but nothing listens on the port.
    #[error("{0}")]
    Refused(String),
    /// The peer's host name has no address.
    #[error("{0}")]
    Unresolved(String),
    /// TLS failed: this node does not trust the peer's certificate, or the peer does not accept this node's.
    #[error("{0}")]
    Untrusted(String),
    /// The peer did not prove that it knows the cluster secret.
    #[error("{address} did not prove that it knows the cluster secret: {why}")]
    Unproved {
        /// Who was asked.
        address: String,
        /// What was missing.
        why: &'static str,
    },
    /// This node could not prepare the request's body or proof.
    #[error("{0}")]
    Own(String),
}

impl From<client::body::BodyError> for PeerError {
    fn from(error: client::body::BodyError) -> Self {
        PeerError::Unreachable(error.to_string())
    }
}

impl From<reqwest::Error> for PeerError {
    fn from(error: reqwest::Error) -> Self {
        let why = program::error_chain(&error);
        let mut cause: Option<&dyn std::error::Error> = Some(&error);
        while let Some(inner) = cause {
            if let Some(io) = inner.downcast_ref::<std::io::Error>() {
                // rustls wraps its errors in an `io::Error`.
                let tls = io.get_ref().is_some_and(|source| source.is::<rustls::Error>());
                match io.kind() {
                    std::io::ErrorKind::ConnectionRefused => return PeerError::Refused(why),
                    _ if tls => return PeerError::Untrusted(why),
                    _ => {}
                }
            }
            cause = inner.source();
        }
        match client::names::Unresolved::behind(&error) {
            Some(_) => PeerError::Unresolved(why),
            None => PeerError::Unreachable(why),
        }
    }
}

/// An HTTP client to other nodes that switches to this node's new certificate after a renewal.
pub struct NodeClient {
    tls: Option<Arc<Tls>>,
    /// Sets the timeouts and other options of each client that is built.
    tune: fn(reqwest::ClientBuilder) -> reqwest::ClientBuilder,
    built: Mutex<BuiltClient>,
}

/// An HTTP client that was built for one version of the node's certificate.
struct BuiltClient {
    /// The value of [`Tls::generation`] when the client was built.
    generation: u64,
    client: reqwest::Client,
}

impl NodeClient {
    /// Creates a client. `tune` sets its timeouts and other options.
    pub fn new(
        tls: Option<Arc<Tls>>,
        tune: fn(reqwest::ClientBuilder) -> reqwest::ClientBuilder,
    ) -> reqwest::Result<NodeClient> {
        let generation = tls.as_ref().map_or(0, |tls| tls.generation());
        let first = build(tls.as_deref(), tune)?;
        Ok(NodeClient { tls, tune, built: Mutex::new(BuiltClient { generation, client: first }) })
    }

    /// The client, built again if the certificate was renewed since.
    pub fn get(&self) -> reqwest::Client {
        let mut built = self.built.lock();
        if let Some(tls) = &self.tls
            && tls.generation() != built.generation
        {
            let generation = tls.generation();
            let message = match build(Some(tls), self.tune) {
                Ok(fresh) => {
                    *built = BuiltClient { generation, client: fresh };
                    None
                }
                Err(error) => Some(format!("can't call peers with the new certificate: {error}")),
            };
            Reason::FileUnusable.about("client certificate").set(message, super::tls::REPLACE);
        }
        built.client.clone()
    }

    /// `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        client::http::scheme(self.tls.is_some())
    }
}

/// Builds a client that uses no proxy and follows no redirect.
fn build(
    tls: Option<&Tls>,
    tune: fn(reqwest::ClientBuilder) -> reqwest::ClientBuilder,
) -> reqwest::Result<reqwest::Client> {
    let builder = tune(client::http::marked().no_proxy().redirect(reqwest::redirect::Policy::none()));
    match tls {
        Some(tls) => builder.tls_backend_preconfigured(tls.client().as_ref().clone()).build(),
        None => builder.build(),
    }
}

/// The body of a request.
#[derive(Clone, Copy)]
struct Payload<'a> {
    content_type: &'static str,
    bytes: &'a [u8],
}

/// What one node needs to speak to another. Cheap to clone.
#[derive(Clone)]
pub struct Outbound {
    client: Arc<NodeClient>,
    tls: Option<Arc<Tls>>,
    secret: Option<Arc<PeerSecret>>,
}

impl std::fmt::Debug for Outbound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let tls = self.tls.is_some();
        let secret = self.secret.is_some();
        f.debug_struct("Outbound").field("tls", &tls).field("secret", &secret).finish_non_exhaustive()
    }
}

impl Outbound {
    /// Creates a client that uses this node's certificate and cluster secret, if the node has them.
    pub fn new(tls: Option<Arc<Tls>>, secret: Option<Arc<PeerSecret>>) -> reqwest::Result<Outbound> {
        let client = NodeClient::new(tls.clone(), |builder| {
            // The name lookup times out first, so that a name server that hangs is not mistaken for a firewall.
            let resolver = client::names::resolver(Duration::from_millis(1_900));
            builder.dns_resolver(resolver).connect_timeout(Duration::from_secs(2)).tcp_nodelay(true)
        })?;
        Ok(Outbound { client: Arc::new(client), tls, secret })
    }

    /// The certificate.
    pub fn tls(&self) -> Option<&Arc<Tls>> {
        self.tls.as_ref()
    }

    /// The secret.
    pub fn secret(&self) -> Option<&Arc<PeerSecret>> {
        self.secret.as_ref()
    }

    /// GET of a peer's path.
    pub async fn get(
        &self,
        address: &str,
        path: &str,
        limit: Option<Duration>,
    ) -> Result<reqwest::Response, PeerError> {
        self.send_with_proof(Method::GET, address, path, None, limit).await
    }

    /// POST of JSON to a peer's path.
    pub async fn post(
        &self,
        address: &str,
        path: &str,
        body: &impl serde::Serialize,
        limit: Option<Duration>,
    ) -> Result<reqwest::Response, PeerError> {
        let body = serde_json::to_vec(body).map_err(|e| PeerError::Own(e.to_string()))?;
        let payload = Payload { content_type: "application/json", bytes: &body };
        self.send_with_proof(Method::POST, address, path, Some(payload), limit).await
    }

    /// PUT of bytes to a peer's path.
    pub async fn put(
        &self,
        address: &str,
        path: &str,
        bytes: &[u8],
        limit: Option<Duration>,
    ) -> Result<reqwest::Response, PeerError> {
        let payload = Payload { content_type: "application/octet-stream", bytes };
        self.send_with_proof(Method::PUT, address, path, Some(payload), limit).await
    }

    /// Sends a request. If the peer answers with a challenge, sends the request again with a proof, and requires a
    /// proof in the answer.
    ///
    /// `limit` applies to each of the two requests, up to the end of the response body. Without a limit, the caller
    /// must bound the wait.
    async fn send_with_proof(
        &self,
        method: Method,
        address: &str,
        path: &str,
        body: Option<Payload<'_>>,
        limit: Option<Duration>,
    ) -> Result<reqwest::Response, PeerError> {
        let url = format!("{}://{address}{path}", self.client.scheme());
        let build_request = |body: Option<Payload<'_>>| {
            let mut request = self.client.get().request(method.clone(), &url);
            if let Some(limit) = limit {
                request = request.timeout(limit);
            }
            match body {
                Some(body) => request.header("content-type", body.content_type).body(body.bytes.to_vec()),
                None => request,
            }
        };

        let is_raft_route = path.starts_with("/raft/");
        let Some(secret) = &self.secret else {
            // Without a cluster secret, only the TLS certificate can identify this node as a peer. Outside `/raft/`,
            // where clients call too, a header asks the receiver to treat the certificate as that proof.
            let by_certificate = !is_raft_route && self.tls.is_some();
            let request = build_request(body);
            let request = if by_certificate { request.header(PROOF, "certificate") } else { request };
            return Ok(request.send().await?);
        };

        // A `/raft/` route always needs a proof, so the first request only fetches the challenge and has an empty body.
        // Any other route gets the full request at once, and needs a proof only if it answers 401.
        let first_body = if is_raft_route { body.map(|body| Payload { bytes: &[], ..body }) } else { body };
        let first = build_request(first_body).send().await?;
        if !is_raft_route && first.status() != StatusCode::UNAUTHORIZED {
            return Ok(first);
        }

        let challenge = first.headers().get(CHALLENGE).and_then(|v| v.to_str().ok()).map(str::to_owned);
        let unproved = |why| PeerError::Unproved { address: address.to_owned(), why };
        let challenge = match challenge {
            Some(challenge) if first.status() == StatusCode::UNAUTHORIZED => challenge,
            _ => return Err(unproved("it asked for no proof, so it has no cluster secret")),
        };
        // Read to its end, so that the connection can be used again.
        client::body::excerpt(first).await;

        // A proof covers the body and the handshake header of a Raft connection. This request has no such header.
        let (proof, nonce) = secret
            .prove(&challenge, method.as_str(), path, &[body.map(|body| body.bytes).unwrap_or_default(), b""])
            .map_err(|e| PeerError::Own(e.to_string()))?;
        let answer = build_request(body).header(PROOF, proof).send().await?;

        // The answer counts only if the peer proves in turn that it knows the secret.
        let answer_proof = answer.headers().get(ANSWER_PROOF).and_then(|v| v.to_str().ok());
        match answer_proof {
            Some(proof) if secret.is_valid_answer_proof(&challenge, &nonce, proof) => Ok(answer),
            Some(_) => Err(unproved("its proof is wrong: the cluster secrets differ")),
            None if answer.status() == StatusCode::UNAUTHORIZED => {
                Err(unproved("it rejected our proof: the cluster secrets differ"))
            }
            None => Err(unproved("its response has no proof")),
        }
    }
}
