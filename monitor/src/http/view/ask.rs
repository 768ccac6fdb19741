//! IO: fetches a page's data from the coordinators, with limits on time, size and concurrency.
//!
//! A request waits at most [`TIMEOUT`] for its node, and reads at most as many bytes as the caller allows. At most
//! [`MAX_CONCURRENT_REQUESTS`] requests are under way at once, however many browsers there are.

use crate::pages::PageModel;
use crate::pages::cluster_lookup::{ClusterLookup, LookupAnswer, LookupFailure};
use api::{ErrorCode, Problem};
use client::body::{self, BodyError};
use client::http::Access;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::sync::Semaphore;
use triage::evidence::report::shorten;
use triage::evidence::scrape::ScraperError;
use triage::{NodeState, NodeView};

/// How long a node may take to answer.
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// The most requests to nodes that may be under way at once.
const MAX_CONCURRENT_REQUESTS: usize = 12;

/// Why a node gave no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// No answer in time.
    #[error("{node} did not answer in {} s", TIMEOUT.as_secs())]
    TimedOut { node: String },
    /// The connection could not be made, or it broke.
    #[error("{node} can't be reached: {why}")]
    Unreachable {
        node: String,
        /// The HTTP client's error message.
        why: String,
    },
    /// The node answered with an error status.
    #[error("{node} refused: {why}")]
    Refused {
        node: String,
        why: String,
        /// The error code, if the node sent one.
        code: Option<ErrorCode>,
    },
    /// The answer is longer than a page may read.
    #[error("{node} has an answer of more than {most_mib} MiB; ask for less")]
    TooLong { node: String, most_mib: usize },
    /// The answer can't be read.
    #[error("{node} gave an answer that can't be read: {why}")]
    Unreadable {
        node: String,
        /// The JSON parser's error message.
        why: String,
    },
    /// Too many pages ask at once.
    #[error("{node} was not asked: too many pages ask at once")]
    Busy { node: String },
}

impl AskError {
    /// Whether the node says that the thing asked for is not there.
    fn is_not_found(&self) -> bool {
        let AskError::Refused { code: Some(code), .. } = self else { return false };
        code.status() == 404 && *code != ErrorCode::UnknownEndpoint
    }

    /// Whether the node runs a version of Holdfast that does not have the route.
    fn is_unsupported(&self) -> bool {
        matches!(self, AskError::Refused { code: Some(ErrorCode::UnknownEndpoint), .. })
    }
}

/// The HTTP client with which pages fetch their data from the nodes.
#[derive(Debug)]
pub struct CoordinatorReader {
    http: reqwest::Client,
    access: Access,
    secure: bool,
    /// One permit for each request that may be under way.
    permits: Semaphore,
}

impl CoordinatorReader {
    /// Creates a reader that uses the token and CA in `access`, and https if `secure` is set.
    pub fn new(access: Access, secure: bool) -> Result<Self, ScraperError> {
        let http = access
            .builder(secure)?
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .timeout(TIMEOUT)
            .pool_max_idle_per_host(2)
            .tcp_nodelay(true)
            .user_agent(concat!("holdfast-monitor/", env!("CARGO_PKG_VERSION")))
            .build()?;
        Ok(CoordinatorReader { http, access, secure, permits: Semaphore::new(MAX_CONCURRENT_REQUESTS) })
    }

    /// Requests `path` from one node, and parses the JSON answer.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        node: &NodeView,
        path: &str,
        most_bytes: usize,
    ) -> Result<T, AskError> {
        parse(node, &self.fetch_in_time(node, path, most_bytes).await?)
    }

    /// Requests `path` from one node. If the node marks its answer as partial, the result also says what is missing.
    async fn look_up<T: DeserializeOwned>(
        &self,
        node: &NodeView,
        path: &str,
        most_bytes: usize,
    ) -> Result<LookupAnswer<T>, AskError> {
        #[derive(serde::Deserialize)]
        struct PartialNote {
            partial: String,
        }

        let body = self.fetch_in_time(node, path, most_bytes).await?;
        let partial = parse(node, &body).ok().map(|PartialNote { partial }| shorten(&partial, 300));
        Ok(LookupAnswer { node: node.name().to_owned(), value: parse(node, &body)?, partial })
    }

    /// Waits for a permit, and then fetches `path`. Each of the two steps may take up to [`TIMEOUT`].
    async fn fetch_in_time(
        &self,
        node: &NodeView,
        path: &str,
        most_bytes: usize,
    ) -> Result<Vec<u8>, AskError> {
        let name = || node.name().to_owned();
        let permit = tokio::time::timeout(TIMEOUT, self.permits.acquire()).await;
        let Ok(Ok(_permit)) = permit else { return Err(AskError::Busy { node: name() }) };
        let fetched = tokio::time::timeout(TIMEOUT, self.fetch(node, path, most_bytes)).await;
        fetched.unwrap_or_else(|_| Err(AskError::TimedOut { node: name() }))
    }

    async fn fetch(&self, node: &NodeView, path: &str, most_bytes: usize) -> Result<Vec<u8>, AskError> {
        let name = || node.name().to_owned();
        let failed = |error: reqwest::Error| {
            if error.is_timeout() {
                AskError::TimedOut { node: name() }
            } else {
                AskError::Unreachable { node: name(), why: program::root_cause(&error) }
            }
        };
        // Send nothing to an address at which the last round found that something other than the node answers.
        if let Some(failure @ triage::ScrapeFailure::Stranger { .. }) = &node.failure {
            return Err(AskError::Unreachable { node: name(), why: failure.to_string() });
        }

        let url = format!("{}://{}{path}", client::http::scheme(self.secure), node.address);
        let response = self.access.authorize(self.http.get(url)).send().await.map_err(failed)?;
        let status = response.status();
        if status.is_success() {
            return body::read(response, most_bytes).await.map_err(|error| match error {
                BodyError::Broken(error) => failed(error),
                _ => AskError::TooLong { node: name(), most_mib: most_bytes >> 20 },
            });
        }

        let body = body::excerpt(response).await;
        let (why, code) = match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) => (problem.to_string(), Some(problem.code)),
            Err(_) => (format!("status {}", status.as_u16()), None),
        };
        Err(AskError::Refused { node: name(), why: shorten(&why, 240), code })
    }

    /// Requests `path` from one node after another until one answers. The leader is asked first, then the other nodes,
    /// the highest applied index first. Nodes that sent no report in the last round are not asked.
    pub async fn ask_any<T: DeserializeOwned>(
        &self,
        model: &PageModel,
        path: &str,
        most_bytes: usize,
    ) -> ClusterLookup<T> {
        // One sentence for each node that gave no answer.
        let mut missing = Vec::new();
        let mut is_not_found = false;
        let mut unsupported_count = 0;
        for node in by_freshness(model) {
            match self.look_up(node, path, most_bytes).await {
                Ok(answered) => return ClusterLookup { outcome: Ok(answered), missing },
                Err(error) if error.is_not_found() => is_not_found = true,
                Err(error) => {
                    unsupported_count += usize::from(error.is_unsupported());
                    missing.push(error.to_string());
                }
            }
        }

        // No node has sent the data. If any node said "not found", the data counts as unknown to the cluster. The route
        // counts as unsupported only if every node that was asked lacks it.
        let failure = if is_not_found {
            LookupFailure::Unknown
        } else if unsupported_count > 0 && unsupported_count == missing.len() {
            LookupFailure::Unsupported
        } else {
            LookupFailure::Nobody
        };
        missing.extend(silent_node_notes(model));
        ClusterLookup { outcome: Err(failure), missing }
    }
}

fn parse<T: DeserializeOwned>(node: &NodeView, body: &[u8]) -> Result<T, AskError> {
    serde_json::from_slice(body).map_err(|error| AskError::Unreadable {
        node: node.name().to_owned(),
        why: shorten(&error.to_string(), 200),
    })
}

/// The nodes that report: the leader first, then the others by descending applied index.
fn by_freshness(model: &PageModel) -> Vec<&NodeView> {
    let leader = model.view.leader.as_deref();
    let mut nodes: Vec<&NodeView> = model.view.nodes.iter().filter(|n| n.report.is_some()).collect();
    nodes.sort_by_key(|node| {
        let applied = node.report.as_ref().map_or(0, |r| r.status.applied_index);
        (leader != Some(node.name()), std::cmp::Reverse(applied))
    });
    nodes
}

/// A sentence for each node that does not report and so is not asked.
pub(super) fn silent_node_notes(model: &PageModel) -> impl Iterator<Item = String> {
    model.view.nodes.iter().filter_map(|node| match &node.state {
        NodeState::Reporting => None,
        NodeState::Unknown { why } => Some(format!("{} does not report: {why}", node.name())),
        NodeState::Down { why } => Some(format!("{} is down: {why}", node.name())),
    })
}
