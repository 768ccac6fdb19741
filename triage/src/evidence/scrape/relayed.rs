//! IO. Asks a node for its report through a load balancer, or through another node. See [`api::relay`].
//!
//! Invariant: a failure on the way to the relaying node never counts as a sign that the wanted node is down or hung.

use super::{ERROR_TEXT_CHARS, Scraper, classify_send_error};
use crate::evidence::report::{ScrapeFailure, shorten};
use api::relay::{FAILURE, FOR_NODE, LIMIT, RelayFailure};
use api::report::FullReport;
use reqwest::{RequestBuilder, Response};
use std::time::Instant;

/// How many connections are tried, because a balancer may send some of them to a node that is down.
const MAX_ATTEMPTS: u32 = 5;

/// How to reach a node other than at an address of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relay {
    /// An address that the operator gave, and that leads to any member.
    pub via: String,
    /// The member that is to answer.
    pub node_id: String,
}

/// What one attempt has shown.
enum Attempt {
    /// The wanted node's report, or why that node gives none.
    Reached(Result<Box<FullReport>, ScrapeFailure>),
    /// Why the request did not get as far as the wanted node.
    Missed(String),
}

impl Scraper {
    /// Begins a GET request that the relay's node is to answer.
    pub(super) fn relayed_request(&self, relay: &Relay, path: &str) -> RequestBuilder {
        let url = format!("{}://{}{path}", client::http::scheme(self.secure), relay.via);
        // A balancer chooses a node for each connection, so a reused connection would repeat a bad choice.
        self.http
            .get(url)
            .header(FOR_NODE, program::percent_encode(&relay.node_id))
            .header("connection", "close")
    }

    pub(super) async fn fetch_relayed_report(&self, relay: &Relay) -> Result<FullReport, ScrapeFailure> {
        let limit = LIMIT + self.timeout;
        let began = Instant::now();
        let mut attempts = 0;
        loop {
            let why = match tokio::time::timeout(limit, self.try_relay(relay)).await {
                Ok(Attempt::Reached(outcome)) => return outcome.map(|report| *report),
                Ok(Attempt::Missed(why)) => why,
                Err(_) => format!("no answer within {} ms", limit.as_millis()),
            };

            attempts += 1;
            if attempts == MAX_ATTEMPTS || began.elapsed() >= 2 * limit {
                return Err(ScrapeFailure::unreachable(&format!("asked through {}: {why}", relay.via)));
            }
        }
    }

    async fn try_relay(&self, relay: &Relay) -> Attempt {
        let response = match self.access.authorize(self.relayed_request(relay, "/api/report")).send().await {
            Ok(response) => response,
            Err(error) => {
                return Attempt::Missed(classify_send_error(&error, self.timeout, None).await.to_string());
            }
        };
        if let Some(failure) = response.headers().get(FAILURE) {
            let failure = RelayFailure::of_header(failure.as_bytes());
            return Attempt::Reached(Err(scrape_failure(failure, response).await));
        }

        match self.read_report(response).await {
            Ok(report) if report.status.node_id == relay.node_id => Attempt::Reached(Ok(Box::new(report))),
            // A node that is starting, or that runs an earlier release, answers for itself.
            Ok(report) => Attempt::Missed(format!("{} answers in its place", report.status.node_id)),
            Err(refusal @ ScrapeFailure::HttpStatus { status: 401 | 403, .. }) => {
                Attempt::Reached(Err(refusal))
            }
            Err(failure) => Attempt::Missed(failure.to_string()),
        }
    }
}

/// The failure that an observer would have seen in the place of the relaying node, which has sent `response`.
async fn scrape_failure(failure: RelayFailure, response: Response) -> ScrapeFailure {
    let problem = serde_json::from_slice::<api::Problem>(&client::body::excerpt(response).await);
    let why = problem.map(|problem| shorten(&problem.detail, ERROR_TEXT_CHARS)).unwrap_or_default();
    let waited_ms = LIMIT.as_millis() as u64;

    match failure {
        RelayFailure::Unresolved => ScrapeFailure::unresolved(&why),
        RelayFailure::Refused => ScrapeFailure::Refused,
        RelayFailure::NoConnection => ScrapeFailure::TimedOut { connected: false, waited_ms },
        RelayFailure::NoAnswer => ScrapeFailure::TimedOut { connected: true, waited_ms },
        _ => ScrapeFailure::unreachable(&why),
    }
}
