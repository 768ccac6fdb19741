//! IO: asks every node for its report, all at once, at most [`MAX_IN_FLIGHT`] in flight.
//!
//! Each node has its own time-out and its own pooled connection, so that a slow or silent node delays no
//! other. The body is read up to a bound. Proxies of the environment are not used and redirects are not
//! followed: the address asked is the address that answers, unless a [`Relay`] says otherwise.

mod goodbyes;
mod relayed;

pub use relayed::Relay;

use crate::evidence::probe::Prober;
use crate::evidence::released;
use crate::evidence::report::{self, AccessRules, NodeReport, ScrapeFailure};
use crate::evidence::roster::Target;
use api::access::TokenRefusal;
use api::report::FullReport;
use client::body::{self, BodyError};
use client::http::Access;
use client::member::{self, Unconfirmed};
use client::names::{self, Unresolved};
use futures_util::{StreamExt, stream};
use goodbyes::Goodbyes;
use jiff::Timestamp;
use otlp::SpanKind;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt;

/// The largest report that is read.
pub const MAX_BODY_BYTES: usize = body::MAX_BYTES;
/// The most nodes that are asked at once.
pub const MAX_IN_FLIGHT: usize = 256;
/// How many characters of an error's body are kept.
const ERROR_TEXT_CHARS: usize = 200;
/// How many of the hosts in a refused certificate are kept.
const MAX_CERTIFIED_HOSTS: usize = 16;

/// The largest answer about a node's access that is read.
const MAX_ACCESS_BYTES: usize = 4_096;

/// The cached authentication settings of one node process. Only a restart changes them.
#[derive(Debug)]
struct KnownAccess {
    /// The random value that identifies the process.
    boot_nonce: String,
    /// `None` if the node has no route that reports its settings.
    rules: Option<AccessRules>,
}

/// Why a scraper can't be created.
#[derive(Debug, thiserror::Error)]
pub enum ScraperError {
    /// The HTTP client can't be set up.
    #[error("the HTTP client can't be set up")]
    Client(#[from] reqwest::Error),
    /// The token or the certificates can't be used.
    #[error(transparent)]
    Access(#[from] client::http::AccessError),
}

/// Asks the nodes for their reports, round after round, and keeps its connections open in between.
#[derive(Debug, Clone)]
pub struct Scraper {
    http: reqwest::Client,
    prober: Arc<tokio::sync::Mutex<Prober>>,
    /// `None` unless the scraper listens for goodbyes.
    goodbyes: Option<Arc<tokio::sync::Mutex<Goodbyes>>>,
    /// The nodes' authentication settings, by address.
    known_access: Arc<tokio::sync::Mutex<HashMap<String, KnownAccess>>>,
    /// The scraper's own token and CA.
    access: Access,
    /// Whether the nodes serve HTTPS.
    secure: bool,
    nodes: Vec<Target>,
    /// How the nodes are reached that are not simply asked at their addresses, by address.
    relays: BTreeMap<String, Relay>,
    /// How long each node may take to answer.
    timeout: Duration,
}

impl Scraper {
    /// A scraper of `nodes` (`host:port`; a repeated address is asked once), each of which may take
    /// `timeout` to answer.
    pub fn new(nodes: Vec<String>, timeout: Duration) -> Result<Self, ScraperError> {
        Scraper::with_access(nodes, timeout, Access::default(), false)
    }

    /// Creates a scraper that uses the token and CA in `access`, and HTTPS if `secure` is set.
    pub fn with_access(
        nodes: Vec<String>,
        timeout: Duration,
        access: Access,
        secure: bool,
    ) -> Result<Self, ScraperError> {
        let http = direct_client_builder(&access, secure)?
            // These are shorter than the request's timeout, so that "no address", "no connection" and "no answer" can be told apart.
            .connect_timeout(timeout * 3 / 4)
            .dns_resolver(names::resolver(timeout * 7 / 10))
            .pool_max_idle_per_host(1)
            .pool_idle_timeout(Duration::from_secs(90))
            .build()?;

        let prober = Arc::new(Prober::new(access.clone(), secure, timeout)?.into());
        let mut scraper = Scraper {
            http,
            prober,
            goodbyes: None,
            known_access: Arc::default(),
            access,
            secure,
            nodes: Vec::new(),
            relays: BTreeMap::new(),
            timeout,
        };
        scraper.watch(nodes.into_iter().map(Target::seed).collect());
        Ok(scraper)
    }

    /// Also listens between the rounds, for a node to announce its stop. That is of use to an observer that keeps running.
    pub fn listening_for_goodbyes(self) -> Result<Self, ScraperError> {
        let goodbyes = Goodbyes::new(self.access.clone(), self.secure)?;
        Ok(Scraper { goodbyes: Some(Arc::new(goodbyes.into())), ..self })
    }

    /// Asks these nodes from the next round on; a repeated address is asked once.
    pub fn watch(&mut self, nodes: Vec<Target>) {
        let mut known = std::collections::HashSet::new();
        self.nodes = nodes.into_iter().filter(|node| known.insert(node.address.clone())).collect();
    }

    /// Asks the nodes at these addresses through relays from the next round on.
    pub fn set_relays(&mut self, relays: BTreeMap<String, Relay>) {
        self.relays = relays;
    }

    /// Sets the timeout for answers from the next round on. The connect timeout does not change.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// When the scraper's token expires.
    pub fn token_expires_at(&self) -> Option<Timestamp> {
        Timestamp::from_second(self.access.token_expiry()?).ok()
    }

    /// The addresses it asks.
    pub fn nodes(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.address.clone()).collect()
    }

    /// One round: every node is asked at once; the answers come in the order of the addresses.
    pub async fn round(&self) -> Vec<NodeReport> {
        match otlp::Export::installed().tracer().begin("scrape.round", SpanKind::Internal) {
            None => self.ask_all().await,
            Some(span) => otlp::context::within(&span, self.ask_all()).await,
        }
    }

    /// Asks and probes all nodes. The answers are in the order of `self.nodes`.
    async fn ask_all(&self) -> Vec<NodeReport> {
        // A probe goes where a client on this host would go.
        let probed = |target: &Target| match self.relays.get(&target.address) {
            Some(relay) => Target::seed(relay.via.clone()),
            None => target.clone(),
        };
        let probed = Vec::from_iter(self.nodes.iter().map(probed));
        let mut prober = self.prober.lock().await;
        prober.begin(&probed).await;
        self.known_access
            .lock()
            .await
            .retain(|address, _| self.nodes.iter().any(|node| node.address == *address));

        let ask = |(position, target): (usize, Target)| async move {
            (position, NodeReport { expected: target.node_id.clone(), ..self.ask(&target).await })
        };
        let numbered_targets: Vec<(usize, Target)> = self.nodes.iter().cloned().enumerate().collect();
        let mut answers: Vec<(usize, NodeReport)> =
            stream::iter(numbered_targets).map(ask).buffer_unordered(MAX_IN_FLIGHT).collect().await;
        answers.sort_unstable_by_key(|(position, _)| *position);

        for (_, answer) in &mut answers {
            answer.probe = match self.relays.get(&answer.address) {
                None => prober.result(&answer.address).await,
                Some(relay) if answer.outcome.is_ok() => prober.result(&relay.via).await,
                // Another node has answered that probe, so it must not make this one look alive.
                Some(_) => None,
            };
        }

        let mut answers = Vec::from_iter(answers.into_iter().map(|(_, answer)| answer));
        if let Some(goodbyes) = &self.goodbyes {
            goodbyes.lock().await.add_to(&mut answers);
        }
        answers
    }

    /// Asks one node for its report, and then for its authentication settings.
    async fn ask(&self, target: &Target) -> NodeReport {
        let address = target.address.as_str();
        let started = Instant::now();
        let waited_ms = self.timeout.as_millis() as u64;
        let mut span = otlp::context::child("scrape", SpanKind::Client);
        let traceparent = span.as_ref().map(|span| span.context().traceparent());

        let asking = async {
            self.confirm_cluster(target).await?;
            let answer = self.fetch_report(address, traceparent).await?;
            match target.failure_if_stranger(&answer.status) {
                Some(failure) => Err(failure),
                None => Ok(answer),
            }
        };
        let outcome = if let Some(relay) = self.relays.get(address) {
            Box::pin(self.fetch_relayed_report(relay)).await
        } else {
            let answer = tokio::time::timeout(self.timeout, asking).await;
            answer.unwrap_or(Err(ScrapeFailure::TimedOut { connected: true, waited_ms }))
        };
        if let Some(span) = &mut span {
            span.put("server.address", address.to_owned());
            if let Err(failure) = &outcome {
                span.fail(failure.to_string());
            }
        }

        let took_ms = started.elapsed().as_secs_f64() * 1_000.0;
        let at = Timestamp::now();
        let report = match outcome {
            Ok(report) => report,
            Err(failure) => return NodeReport::new(address.to_owned(), at, took_ms, Err(failure)),
        };
        let access =
            self.fetch_access_rules(address, &report.status.boot_nonce, started + self.timeout).await;
        NodeReport { access, ..NodeReport::from_full_report(address.to_owned(), at, took_ms, report) }
    }

    /// Fails if the scraper has a token that must not be sent to this address. See [`Target::confirm`].
    async fn confirm_cluster(&self, target: &Target) -> Result<(), ScrapeFailure> {
        if self.access.token().is_none() {
            return Ok(());
        }
        Err(match target.confirm(&self.http, self.secure, self.timeout).await {
            Ok(()) => return Ok(()),
            Err(Unconfirmed::Silent(error)) => {
                classify_send_error(&error, self.timeout, self.secure.then_some(target.address.as_str()))
                    .await
            }
            Err(Unconfirmed::Refused(status, text)) => refusal(status, text, None),
            Err(Unconfirmed::Stranger(who)) => ScrapeFailure::Stranger { who: who.to_owned() },
            Err(other) => ScrapeFailure::Malformed { why: other.to_string() },
        })
    }

    /// The authentication settings of the process that has just reported. The first answer of each process is cached.
    async fn fetch_access_rules(
        &self,
        address: &str,
        boot_nonce: &str,
        deadline: Instant,
    ) -> Option<AccessRules> {
        // A node that has reported without a token and without TLS requires neither.
        if !self.secure && self.access.token().is_none() {
            return Some(AccessRules::default());
        }
        if let Some(known) =
            self.known_access.lock().await.get(address).filter(|known| known.boot_nonce == boot_nonce)
        {
            return known.rules.clone();
        }

        let path = "/api/auth/whoami";
        let request = match self.relays.get(address) {
            Some(relay) => self.relayed_request(relay, path),
            None => self.http.get(format!("{}://{address}{path}", client::http::scheme(self.secure))),
        };
        let request = request.timeout(deadline.checked_duration_since(Instant::now())?);
        let response = self.access.authorize(request).send().await.ok()?;
        let rules = if response.status() == reqwest::StatusCode::NOT_FOUND {
            None
        } else {
            let body = body::read(response, MAX_ACCESS_BYTES).await.ok()?;
            let reported: api::access::NodeAccess = serde_json::from_slice(&body).ok()?;
            Some(AccessRules { requires_token: reported.holder.verified, settings: reported.rules })
        };
        self.known_access.lock().await.insert(
            address.to_owned(),
            KnownAccess { boot_nonce: boot_nonce.to_owned(), rules: rules.clone() },
        );
        rules
    }

    async fn fetch_report(
        &self,
        address: &str,
        traceparent: Option<String>,
    ) -> Result<FullReport, ScrapeFailure> {
        let url = format!("{}://{address}/api/report", client::http::scheme(self.secure));
        let mut request = self.access.authorize(self.http.get(url));
        if let Some(traceparent) = traceparent {
            request = request.header(otlp::context::TRACEPARENT, traceparent);
        }
        match request.send().await {
            Ok(response) => self.read_report(response).await,
            Err(error) => {
                Err(classify_send_error(&error, self.timeout, self.secure.then_some(address)).await)
            }
        }
    }

    async fn read_report(&self, response: reqwest::Response) -> Result<FullReport, ScrapeFailure> {
        let status = response.status();
        if !status.is_success() {
            let token =
                response.headers().get(api::TOKEN_REFUSAL).map(|it| TokenRefusal::of_header(it.as_bytes()));
            let body = body::excerpt(response).await;
            let text = match serde_json::from_slice::<api::Problem>(&body) {
                Ok(problem) => problem.to_string(),
                // Another program's error page may repeat the request's headers.
                Err(_) => self.access.secrets().hide(&String::from_utf8_lossy(&body)),
            };
            let text = report::shorten(&text, ERROR_TEXT_CHARS);
            return Err(refusal(status.as_u16(), text, token));
        }

        let body = body::read(response, MAX_BODY_BYTES).await.map_err(|error| match error {
            BodyError::Broken(error) => classify(&error, self.timeout),
            other => ScrapeFailure::Malformed { why: other.to_string() },
        })?;
        report::parse(&report::with_short_texts(&body))
    }
}

/// The failure for an answer with an error status. `token` is the reason for refusing the token, if the answer's header
/// gives one. Earlier releases give that reason only in `text`.
fn refusal(status: u16, text: String, token: Option<TokenRefusal>) -> ScrapeFailure {
    if status != reqwest::StatusCode::UNAUTHORIZED {
        return ScrapeFailure::http_status(status, text);
    }
    ScrapeFailure::HttpStatus { status, token: token.or_else(|| released::token_refusal(&text)), text }
}

impl Target {
    /// Returns a failure if the report has both another cluster id and another node id than expected.
    ///
    /// Clusters often use the same node ids, so the report of such a stranger could pass for that of another member. If
    /// only the cluster id differs, the report is accepted, so that the view shows the expected node in the wrong cluster.
    fn failure_if_stranger(&self, status: &api::cluster::Status) -> Option<ScrapeFailure> {
        let is_other_cluster = status.cluster_id.as_ref()? != self.member_of.as_ref()?;
        let is_other_node = status.node_id != *self.node_id.as_ref()?;
        (is_other_cluster && is_other_node)
            .then(|| ScrapeFailure::Stranger { who: "a node of another cluster".into() })
    }

    /// Checks that the token may be sent to this address. Another program can take over an address at any time, so this
    /// check precedes every request.
    pub async fn confirm(
        &self,
        http: &reqwest::Client,
        secure: bool,
        limit: Duration,
    ) -> Result<(), Unconfirmed> {
        let Some(cluster_id) = &self.member_of else { return Ok(()) };
        member::confirm(
            http,
            &format!("{}://{}", client::http::scheme(secure), self.address),
            cluster_id,
            limit,
        )
        .await
    }
}

/// Classifies an error that came before any answer.
///
/// With TLS, a frozen process accepts the connection but never completes the handshake, which the client reports as a
/// failure to connect. A plain TCP connection to `tls_address` tells the two cases apart.
pub(crate) async fn classify_send_error(
    error: &reqwest::Error,
    waited: Duration,
    tls_address: Option<&str>,
) -> ScrapeFailure {
    if program::error_chain(error).contains(program::UNASKED_ANSWER) {
        let greeting = tokio::time::timeout(waited / 2, read_greeting(error.url())).await.ok().flatten();
        return classify_greeting(&greeting.unwrap_or_default());
    }
    match (classify(error, waited), tls_address) {
        (ScrapeFailure::TimedOut { connected: false, waited_ms }, Some(address)) => {
            let plain = tokio::time::timeout(waited / 8, tokio::net::TcpStream::connect(address)).await;
            ScrapeFailure::TimedOut { connected: plain.is_ok_and(|stream| stream.is_ok()), waited_ms }
        }
        (failure, _) => failure,
    }
}

/// What a server sends on a new connection before it is asked. The HTTP client discards that.
async fn read_greeting(url: Option<&reqwest::Url>) -> Option<String> {
    let address = format!("{}:{}", url?.host_str()?, url?.port_or_known_default()?);
    let mut bytes = [0; 256];
    let length = tokio::net::TcpStream::connect(address).await.ok()?.read(&mut bytes).await.ok()?;
    Some(String::from_utf8_lossy(&bytes[..length]).into_owned())
}

/// The failure for a server that sent `greeting` before it was asked. SSH does that, and so does a proxy that has no
/// node to pass the connection to.
fn classify_greeting(greeting: &str) -> ScrapeFailure {
    let status = greeting.strip_prefix("HTTP/").and_then(|rest| rest.split_whitespace().nth(1)?.parse().ok());
    if let Some(status) = status {
        return ScrapeFailure::http_status(status, "a proxy turned the connection away");
    }

    let why = if greeting.is_empty() {
        "it answered before it was asked: a proxy turns connections away, or another program has the port"
    } else {
        "it does not speak plain HTTP; check the port"
    };
    ScrapeFailure::Malformed { why: why.into() }
}

/// Turns an error of the HTTP client into a failure. The operating system's error is the last in its chain of causes.
fn classify(error: &reqwest::Error, waited: Duration) -> ScrapeFailure {
    if let Some(unresolved) = Unresolved::behind(error) {
        return ScrapeFailure::unresolved(&unresolved.to_string());
    }

    let waited_ms = waited.as_millis() as u64;
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(inner) = cause {
        if let Some(io) = inner.downcast_ref::<std::io::Error>() {
            match io.kind() {
                std::io::ErrorKind::ConnectionRefused => return ScrapeFailure::Refused,
                std::io::ErrorKind::TimedOut => {
                    return ScrapeFailure::TimedOut { connected: !error.is_connect(), waited_ms };
                }
                _ => {}
            }
        }
        cause = inner.source();
    }
    if error.is_timeout() {
        return ScrapeFailure::TimedOut { connected: !error.is_connect(), waited_ms };
    }

    let why = program::error_chain(error);
    match program::certificate_fault(&why) {
        Some(fault) if client::http::is_foreign_authority(error) => {
            ScrapeFailure::ForeignAuthority { fault: report::shorten(&fault, 300) }
        }
        Some(fault) => {
            let hosts = client::http::certified_hosts(error);
            let hosts =
                hosts.iter().take(MAX_CERTIFIED_HOSTS).map(|host| report::shorten(host, 300)).collect();
            let is_postdated = client::http::is_not_valid_yet(error);
            ScrapeFailure::Certificate { fault: report::shorten(&fault, 300), hosts, is_postdated }
        }
        None if program::is_other_protocol(&why) => {
            ScrapeFailure::Malformed { why: report::shorten(program::last_link(&why), 300) }
        }
        None => ScrapeFailure::unreachable(&why),
    }
}

/// Begins a client that talks to the address that it is given, and to no other.
pub(crate) fn direct_client_builder(
    access: &Access,
    secure: bool,
) -> Result<reqwest::ClientBuilder, ScraperError> {
    let direct = access.builder(secure)?.no_proxy().redirect(reqwest::redirect::Policy::none());
    Ok(direct.tcp_nodelay(true).user_agent(concat!("holdfast-monitor/", env!("CARGO_PKG_VERSION"))))
}
