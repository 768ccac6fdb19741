//! The HTTP client that follows the leader.
//!
//! A call sends its request to one address after another until it has an answer or its deadline passes:
//!
//! - `candidates`: where the next attempt goes. `failover`: when to leave a node that is frozen.
//! - [`order`]: the ticket and the key that make a change take effect once, and not late.
//! - `exchange`: one request to one address.
//! - `call`: the loop, and what each failure means for it.
//!
//! A request is repeated only if it certainly did nothing, or if the caller declares it idempotent. Everything else
//! comes back as [`ClientError::UnknownOutcome`].

#![warn(missing_docs)]

pub mod body;
mod call;
mod candidates;
mod exchange;
mod failover;
pub mod files;
pub mod http;
pub mod member;
pub mod names;
pub mod order;
mod pieces;
mod proxy;

pub use program::{error_chain, last_link};

use crate::call::Call;
use crate::candidates::Candidates;
use crate::exchange::Request;
use crate::http::{Access, AccessError};
use api::{ErrorCode, Problem};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The client closes a connection whose packets are not acknowledged for this long. A node that is merely busy is not
/// affected, because its kernel still acknowledges them.
const ACK_TIMEOUT: Duration = Duration::from_secs(4);

/// May the client send the request again when it does not know what became of it?
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repeat {
    /// Sending the request twice in a row does no harm. Its [`order`] keeps a delayed duplicate from undoing a newer
    /// change.
    Idempotent,
    /// A second request would have an effect of its own.
    Never,
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The cluster answered with a problem.
    #[error("{0}")]
    Problem(Problem),
    /// No address answered before the deadline; nothing was done.
    #[error("no coordinator did this within {waited_ms} ms (tried {addresses}): {last}")]
    Unreachable {
        /// How long the client tried.
        waited_ms: u128,
        /// The client's addresses, separated by commas.
        addresses: String,
        /// The last failure of each address that was tried.
        last: String,
    },
    /// The connection broke after the request was sent: it may have happened.
    #[error("{address}: the connection failed after the request was sent; it may have happened: {why}")]
    UnknownOutcome {
        /// The address to which the request was sent.
        address: String,
        /// What failed.
        why: String,
    },
    /// The answer is not what was expected.
    #[error("{address}: the answer can't be read: {why}")]
    Malformed {
        /// The address that answered.
        address: String,
        /// What is wrong with the answer.
        why: String,
    },
    /// No usable address was given.
    #[error("no coordinator address: give --coordinators host:port,… or set HOLDFAST_COORDINATORS")]
    NoAddress,
    /// The token or the certificates can't be used.
    #[error("{0}")]
    Access(#[from] AccessError),
}

impl ClientError {
    /// The problem's code, if the cluster answered with one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Problem(p) => Some(p.code),
            _ => None,
        }
    }

    /// True if the client can't tell whether the request has taken effect.
    pub fn is_unknown_outcome(&self) -> bool {
        matches!(self, ClientError::UnknownOutcome { .. }) || self.code() == Some(ErrorCode::UnknownOutcome)
    }
}

/// A client of one cluster. Cheap to clone; clones share what they find out about the leader and the other nodes.
#[derive(Debug, Clone)]
pub struct Client {
    http: reqwest::Client,
    access: Access,
    /// Whether the client uses HTTPS.
    secure: bool,
    shared: Arc<Shared>,
    /// The time limit of each call, including its retries.
    deadline: Duration,
    /// Whether a call keeps trying until its deadline while the cluster has no quorum.
    waits_for_quorum: bool,
    /// Goes with every request as the header `traceparent`.
    traceparent: Option<Arc<str>>,
    /// Goes with every request that has a `traceparent`, as the header `tracestate`.
    tracestate: Option<Arc<str>>,
    /// The value of the header [`api::relay::FOR_NODE`], if a certain member is to answer.
    for_node: Option<Arc<str>>,
}

/// The state that a client shares with its clones.
#[derive(Debug)]
struct Shared {
    /// The addresses to try, and which of them have failed.
    candidates: Candidates,
    /// The nodes that keep requests waiting, and may be frozen.
    suspects: failover::Suspects,
    /// The last answer to a request for the leader's ticket, and the address to which that request was sent. Later
    /// changes reuse the ticket, which saves them a round trip.
    ticket: Mutex<Option<(order::HeldTicket, String)>>,
    contact: Mutex<Contact>,
}

/// How recently a client and its clones have reached the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contact {
    /// When a call last got its result or a final refusal.
    pub last_answer: Option<Instant>,
    /// Whether the latest attempt failed without any response, as when its connection was refused.
    pub is_unreachable: bool,
}

impl Contact {
    fn answered_now() -> Contact {
        Contact { last_answer: Some(Instant::now()), is_unreachable: false }
    }
}

impl Shared {
    fn new(candidates: Candidates) -> Arc<Shared> {
        Arc::new(Shared {
            candidates,
            suspects: Default::default(),
            ticket: Mutex::default(),
            contact: Mutex::default(),
        })
    }
}

/// Locks a value that stays consistent even if a holder panics.
fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Starts building an HTTP client with the timeouts for connections to a coordinator.
fn connector(access: &Access, secure: bool) -> Result<reqwest::ClientBuilder, AccessError> {
    Ok(access
        .builder(secure)?
        .connect_timeout(Duration::from_secs(1))
        .pool_idle_timeout(Duration::from_secs(30))
        .tcp_nodelay(true)
        .tcp_keepalive(ACK_TIMEOUT / 2)
        .tcp_keepalive_interval(ACK_TIMEOUT / 4)
        .tcp_user_timeout(ACK_TIMEOUT))
}

impl Client {
    /// Creates a client without a token for the coordinators at `addresses` (`host:port`, at least one).
    pub fn new(addresses: impl IntoIterator<Item = String>) -> Result<Self, ClientError> {
        Client::with_access(addresses, Access::default())
    }

    /// Creates a client for the coordinators at `addresses` (`host:port` or `https://host:port`). It uses the
    /// credentials and the CA in `access`.
    pub fn with_access(
        addresses: impl IntoIterator<Item = String>,
        access: Access,
    ) -> Result<Self, ClientError> {
        let given = Vec::from_iter(addresses);
        let access = access.with_logins_of(&given);
        let (addresses, secure) = crate::http::addresses(given)?;
        if addresses.is_empty() {
            return Err(ClientError::NoAddress);
        }
        for address in &addresses {
            // Only the check is needed here, not the URL.
            http::base_url(address).map_err(AccessError::Client)?;
        }

        let http = connector(&access, secure)?.build().map_err(|e| AccessError::Client(error_chain(&e)))?;
        let shared = Shared::new(Candidates::of_cluster(addresses));
        let deadline = Duration::from_secs(10);
        Ok(Client {
            http,
            access,
            secure,
            shared,
            deadline,
            waits_for_quorum: true,
            traceparent: None,
            tracestate: None,
            for_node: None,
        })
    }

    /// Returns a clone whose changes fail without waiting for their deadline if the cluster has lost its quorum.
    pub fn without_waiting_for_quorum(&self) -> Self {
        Client { waits_for_quorum: false, ..self.clone() }
    }

    /// Returns a clone with another time limit for each call, retries included. The default is 10 s.
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Client { deadline, ..self.clone() }
    }

    /// Returns a clone that sends this value as the W3C header `traceparent` of its requests.
    pub fn with_traceparent(&self, traceparent: &str) -> Self {
        Client { traceparent: Some(traceparent.into()), ..self.clone() }
    }

    /// Returns a clone that sends this value as the W3C header `tracestate`, beside its `traceparent`.
    pub fn with_tracestate(&self, tracestate: &str) -> Self {
        Client { tracestate: Some(tracestate.into()), ..self.clone() }
    }

    /// Returns a client for the single node at `address` (`host:port`), with the same token and certificate
    /// authorities.
    pub fn at(&self, address: &str) -> Self {
        let bare = address.trim().trim_start_matches("https://").trim_start_matches("http://");
        let candidates = Candidates::of_node(bare.trim_end_matches('/'));
        Client { shared: Shared::new(candidates), for_node: None, ..self.clone() }
    }

    /// Returns a clone whose questions about a node, such as `/api/status`, are answered by the member `node_id`,
    /// whichever node receives them. This applies to [`Client::get`]; see [`api::relay`].
    pub fn for_node(&self, node_id: &str) -> Self {
        Client { for_node: Some(program::percent_encode(node_id).into()), ..self.clone() }
    }

    /// The client's credentials, and the authorities that it trusts.
    pub fn access(&self) -> &Access {
        &self.access
    }

    /// Whether the client uses HTTPS.
    pub fn is_secure(&self) -> bool {
        self.secure
    }

    /// The addresses with which the client was created, each as `host:port`.
    pub fn addresses(&self) -> &[String] {
        self.shared.candidates.given()
    }

    /// How recently this client has reached the cluster. A client made by [`Client::at`] keeps its own record.
    pub fn contact(&self) -> Contact {
        *lock(&self.shared.contact)
    }

    /// GET `path` (with its query) and read the answer as `T`.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.call(reqwest::Method::GET, path, None::<&()>, Repeat::Idempotent).await
    }

    /// POST `body` to `path` and read the answer as `T`.
    pub async fn post<B: Serialize + ?Sized, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
        repeat: Repeat,
    ) -> Result<T, ClientError> {
        self.call(reqwest::Method::POST, path, Some(body), repeat).await
    }

    /// POST `body` to `path` with an idempotency key. The request is repeated until it is answered, and takes effect
    /// once.
    pub async fn post_keyed<B: Serialize + ?Sized, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
        key: &str,
    ) -> Result<T, ClientError> {
        self.call_with_key(reqwest::Method::POST, path, Some(body), Repeat::Idempotent, Some(key)).await
    }

    /// Sends a request with any method, and reads the answer as `T`.
    pub async fn call<B: Serialize + ?Sized, T: DeserializeOwned>(
        &self,
        method: reqwest::Method,
        path: &str,
        body: Option<&B>,
        repeat: Repeat,
    ) -> Result<T, ClientError> {
        self.call_with_key(method, path, body, repeat, None).await
    }

    async fn call_with_key<B: Serialize + ?Sized, T: DeserializeOwned>(
        &self,
        method: reqwest::Method,
        path: &str,
        body: Option<&B>,
        repeat: Repeat,
        key: Option<&str>,
    ) -> Result<T, ClientError> {
        let body = body
            .map(serde_json::to_vec)
            .transpose()
            .map_err(|e| ClientError::Malformed { address: "request".into(), why: e.to_string() })?;
        let request = Request { body: body.as_deref(), idempotency_key: key, ..Request::new(&method, path) };
        Call::new(self, request, repeat).run().await
    }

    /// Creates the error for a call that no address has served.
    fn unreachable(&self, failures: &FailuresByAddress, started: Instant) -> ClientError {
        ClientError::Unreachable {
            waited_ms: started.elapsed().as_millis(),
            addresses: self.addresses().join(", "),
            last: failures.to_string(),
        }
    }

    /// Requests `path` from each address in turn, and returns the first successful response with its body unread.
    /// `start_limit` is how long each address may take to start its response. If all addresses fail, the first refusal
    /// by a coordinator is reported in preference to other errors.
    pub async fn download(
        &self,
        path: &str,
        start_limit: Duration,
    ) -> Result<reqwest::Response, ClientError> {
        let started = Instant::now();
        let mut failures = FailuresByAddress::default();
        let mut refusal = None;

        for address in self.addresses() {
            let why = match self.start_download(address, path, start_limit).await {
                Ok(response) if response.status().is_success() => return Ok(response),
                Ok(response) => {
                    // A coordinator refuses with a `Problem`. Any other body comes from something else, such as a proxy.
                    let status = response.status();
                    let excerpt = body::excerpt(response).await;
                    if let Ok(problem) = serde_json::from_slice::<Problem>(&excerpt) {
                        refusal = refusal.or(Some(problem));
                        continue;
                    }
                    format!("status {status}")
                }
                Err(why) => why,
            };

            let proxy_note = self.access.proxy_note(&self.url_of(address, path));
            let out_of_time = false;
            failures.note(address, &format!("{why}{proxy_note}"), out_of_time);
        }

        match refusal {
            Some(problem) => Err(ClientError::Problem(problem)),
            None => Err(self.unreachable(&failures, started)),
        }
    }

    /// Requests `path` from one address, if the node there is alive. The error says why no response has arrived.
    async fn start_download(
        &self,
        address: &str,
        path: &str,
        start_limit: Duration,
    ) -> Result<reqwest::Response, String> {
        // Ask for liveness first, with a shorter limit, so that a frozen node does not cost all of `start_limit`. Any
        // response shows that the node is alive, whatever its status.
        let liveness_limit = self.deadline.min(start_limit);
        let _liveness = self.get_within(address, "/api/health/live", liveness_limit).await?;
        self.get_within(address, path, start_limit).await
    }

    /// Sends one GET, and waits for at most `limit` until the response starts. Reading the body has no time limit.
    async fn get_within(
        &self,
        address: &str,
        path: &str,
        limit: Duration,
    ) -> Result<reqwest::Response, String> {
        let request = self.access.authorize(self.http.get(self.url_of(address, path)));
        match tokio::time::timeout(limit, request.send()).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(error_chain(&error.without_url())),
            Err(_) => Err(format!("no answer within {} s", limit.as_secs())),
        }
    }

    /// The URL of `path` at `address` (`host:port`).
    fn url_of(&self, address: &str, path: &str) -> String {
        format!("{}://{address}{path}", crate::http::scheme(self.secure))
    }
}

/// The last failure of each address that a call has tried, as pairs of address and reason, for the error message.
///
/// The last attempt of a call often fails only because the call has run out of time. That says nothing about the
/// address, so it does not replace an earlier reason.
#[derive(Debug, Default)]
struct FailuresByAddress {
    reasons: Vec<(String, String)>,
}

impl FailuresByAddress {
    /// Records why `address` has failed. `out_of_time` is true if the attempt ended at the call's time limit.
    fn note(&mut self, address: &str, why: &str, out_of_time: bool) {
        match self.reasons.iter_mut().find(|(known, _)| known == address) {
            Some(_) if out_of_time => {}
            Some((_, before)) => *before = why.to_owned(),
            None => self.reasons.push((address.to_owned(), why.to_owned())),
        }
    }
}

impl std::fmt::Display for FailuresByAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Addresses with the same reason are listed together: `a:1, b:1: refused; c:1: timed out`.
        let mut by_reason: Vec<(&str, Vec<&str>)> = Vec::new();
        for (address, why) in &self.reasons {
            match by_reason.iter_mut().find(|(known, _)| known == why) {
                Some((_, addresses)) => addresses.push(address),
                None => by_reason.push((why, vec![address])),
            }
        }
        let groups = by_reason.iter().map(|(why, addresses)| format!("{}: {why}", addresses.join(", ")));
        f.write_str(&groups.collect::<Vec<_>>().join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn the_wrong_one_of_http_and_https_is_named() {
        for (scheme, answer, hint) in [
            ("http", &b"\x15\x03\x03\x00\x02\x02\x46"[..], "give https://host:port"),
            ("https", &b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], "without https://"),
        ] {
            let (listener, address) = listener().await;
            let server = tokio::spawn(async move {
                loop {
                    let (mut stream, _) = listener.accept().await.unwrap();
                    let mut buffer = [0; 1024];
                    let _ = stream.read(&mut buffer).await;
                    let _ = stream.write_all(answer).await;
                    let _ = stream.shutdown().await;
                }
            });
            let client = Client::new([format!("{scheme}://{address}")]).unwrap();
            let client = client.with_deadline(Duration::from_secs(5));
            let error = client.get::<serde_json::Value>("/api/status").await.unwrap_err().to_string();
            assert!(error.contains(hint), "{error}");
            server.abort();
        }
    }

    #[tokio::test]
    async fn only_its_own_attempts_show_that_a_client_reaches_nobody() {
        let (_, closed) = listener().await;
        let client = client([&closed, &closed], 100);

        client.at(&closed).get::<serde_json::Value>("/api/status").await.unwrap_err();
        assert_eq!(client.contact(), Contact::default());

        client.get::<serde_json::Value>("/api/status").await.unwrap_err();
        assert_eq!(client.contact(), Contact { last_answer: None, is_unreachable: true });
    }

    async fn listener() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
    }

    fn client(addresses: [&String; 2], deadline_ms: u64) -> Client {
        let addresses = addresses.map(String::clone);
        Client::new(addresses).unwrap().with_deadline(Duration::from_millis(deadline_ms))
    }

    #[test]
    fn an_attempt_that_the_end_of_the_call_cut_off_does_not_cover_what_was_learnt() {
        let mut failures = FailuresByAddress::default();
        failures.note("a:1", "Connection refused", false);
        failures.note("a:1", "operation timed out", true);
        failures.note("b:1", "operation timed out", true);
        assert_eq!(failures.to_string(), "a:1: Connection refused; b:1: operation timed out");
        failures.note("b:1", "Connection refused", false);
        assert_eq!(failures.to_string(), "a:1, b:1: Connection refused");
    }

    #[tokio::test]
    async fn what_can_not_be_read_is_told_with_the_cause_of_each_address() {
        // One port is closed; the other takes connections and says nothing.
        let (_, closed) = listener().await;
        let (silent, open) = listener().await;
        let error = client([&closed, &open], 500).get::<serde_json::Value>("/api/status").await.unwrap_err();
        let ClientError::Unreachable { last, .. } = &error else { panic!("{error}") };
        let (first, second) = last.split_once("; ").expect(last);
        assert!(first.starts_with(&closed) && first.contains("onnection refused"), "{last}");
        assert!(second.starts_with(&open) && second.contains("timed out"), "{last}");
        drop(silent);
    }
}
