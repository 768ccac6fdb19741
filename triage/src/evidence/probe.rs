//! IO. Probes each node as a new client would use it: resolves its name, connects, does the TLS handshake,
//! authenticates, and sends a request of several packets along the path that a submission takes.
//!
//! A failing probe takes longer than a round, so probes run in the background, one at a time per node.

use crate::evidence::report::{Probe, ScrapeFailure, shorten};
use crate::evidence::roster::Target;
use crate::evidence::scrape::{ScraperError, classify_send_error};
use api::probe::{ECHO_PATH, PATH, Padded, Phase, ProbeAnswer, ProbeFailure};
use api::{ErrorCode, Problem};
use client::http::Access;
use client::member::Unconfirmed;
use reqwest::{RequestBuilder, StatusCode};
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// The shortest timeout of a probe. It leaves a node time to give up on the leader, after 1.5 s, and to say so.
const MIN_TIMEOUT: Duration = Duration::from_millis(2_200);
/// A probe is late after this time. Two simpler requests then find out whether the node itself answers.
const LATE_AFTER: Duration = Duration::from_millis(500);
/// How long a round waits for its probes.
const ROUND_WAIT: Duration = Duration::from_millis(250);
/// The least time between two probes of a node.
const MIN_INTERVAL: Duration = Duration::from_millis(450);
/// How often the HTTPS client is replaced. An old client resumes its TLS sessions, which checks no certificate.
const TLS_CLIENT_LIFETIME: Duration = Duration::from_secs(4);
/// Only this many nodes are probed, which is more than a cluster has voters.
const MAX_PROBED: usize = 16;

/// How a probe that did not fail has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reached {
    /// The probe passed all its phases.
    Passed,
    /// The node answered, but not with a full answer to the probe, as when it or its leader runs an earlier release.
    Inconclusive,
}

type Outcome = Result<Reached, ProbeFailure>;

/// The status and the body of the answer to one request, or why there is no answer.
type Answer = Result<(StatusCode, Vec<u8>), ProbeFailure>;

/// Probes nodes, and keeps the last result of each.
#[derive(Debug)]
pub(crate) struct Prober {
    caller: Caller,
    /// When the caller's HTTP client was created.
    client_created_at: Instant,
    /// The probed nodes, by address.
    nodes: HashMap<String, ProbedNode>,
}

/// Sends the requests of a probe.
#[derive(Debug, Clone)]
struct Caller {
    http: reqwest::Client,
    access: Access,
    /// Whether the nodes serve HTTPS.
    secure: bool,
    /// The timeout of a probe.
    timeout: Duration,
}

/// The running probe of one node, and the result of the last probe that has ended.
#[derive(Debug, Default)]
struct ProbedNode {
    /// When the newest probe began.
    began_at: Option<Instant>,
    /// The running probe, which returns its outcome and the time that it took.
    running: Option<JoinHandle<(Outcome, Duration)>>,
    /// When the first of the present series of failed probes began.
    failing_since: Option<Instant>,
    last_result: Option<Probe>,
}

impl Prober {
    pub(crate) fn new(access: Access, secure: bool, timeout: Duration) -> Result<Self, ScraperError> {
        let timeout = timeout.max(MIN_TIMEOUT);
        let caller = Caller { http: new_client(&access, secure, timeout)?, access, secure, timeout };
        Ok(Prober { caller, client_created_at: Instant::now(), nodes: HashMap::new() })
    }

    /// Starts a probe of each node that has none running.
    pub(crate) async fn begin(&mut self, targets: &[Target]) {
        let caller = &mut self.caller;
        if caller.secure && self.client_created_at.elapsed() >= TLS_CLIENT_LIFETIME {
            caller.http =
                new_client(&caller.access, true, caller.timeout).unwrap_or_else(|_| caller.http.clone());
            self.client_created_at = Instant::now();
        }

        let targets = &targets[..targets.len().min(MAX_PROBED)];
        self.nodes.retain(|address, _| targets.iter().any(|target| target.address == *address));
        for target in targets {
            let node = self.nodes.entry(target.address.clone()).or_default();
            // This deadline has already passed, so the call only collects a probe that has ended.
            node.await_result(Instant::now()).await;
            if node.running.is_none() && node.began_at.is_none_or(|at| at.elapsed() >= MIN_INTERVAL) {
                let caller = caller.clone();
                let target = target.clone();
                let began_at = Instant::now();
                node.began_at = Some(began_at);
                node.running =
                    Some(tokio::spawn(async move { (caller.probe(&target).await, began_at.elapsed()) }));
            }
        }
    }

    /// The result of the node's latest probe, after a short wait for the running one.
    ///
    /// A failure is always returned. Any other result is withheld once the running probe has taken twice as long as the
    /// probe that gave the result. The running probe may be stuck, and the old result would then hide a new fault.
    pub(crate) async fn result(&mut self, address: &str) -> Option<Probe> {
        let node = self.nodes.get_mut(address)?;
        let began_at = node.began_at?;
        node.await_result(began_at + ROUND_WAIT).await;

        let result = node.last_result.clone()?;
        let is_outdated =
            node.running.is_some() && began_at.elapsed().as_millis() as u64 > 2 * result.took_ms;
        (result.failure.is_some() || !is_outdated).then_some(result)
    }
}

impl ProbedNode {
    /// Records the result of the running probe, if the probe ends by `deadline`.
    async fn await_result(&mut self, deadline: Instant) {
        let (Some(running), Some(began_at)) = (&mut self.running, self.began_at) else { return };
        let Ok(ended) = tokio::time::timeout_at(deadline.into(), running).await else { return };
        self.running = None;
        let Ok((outcome, took)) = ended else { return };

        self.failing_since = outcome.is_err().then(|| self.failing_since.unwrap_or(began_at));
        let phase = outcome.as_ref().err().map(|failure| failure.phase);
        self.last_result = Some(Probe {
            passed: outcome == Ok(Reached::Passed),
            took_ms: took.as_millis() as u64,
            failing_ms: self.failing_since.map_or(0, |since| (began_at + took - since).as_millis() as u64),
            is_repeated: phase.is_some() && self.last_result.as_ref().and_then(Probe::phase) == phase,
            failure: outcome.err(),
        });
    }
}

impl Caller {
    /// Probes one node. If there is a token to send, the node must first confirm its cluster.
    async fn probe(&self, target: &Target) -> Outcome {
        let address = target.address.as_str();
        if self.access.token().is_some() {
            match target.confirm(&self.http, self.secure, self.timeout).await {
                Ok(()) => {}
                Err(Unconfirmed::Silent(error)) => {
                    return Err(failure_by_phase(
                        &error,
                        classify_send_error(&error, self.timeout, self.secure.then_some(address)).await,
                    ));
                }
                Err(refusal) => return Err(Phase::Admit.failed(refusal.to_string())),
            }
        }

        let (status, body) = self.send_probe(address).await?;
        interpret_answer(status, &body)
    }

    /// Sends the probe's request. If its answer is late, two simpler requests find out where it is stuck.
    async fn send_probe(&self, address: &str) -> Answer {
        let url = |path: &str| format!("{}://{address}{path}", client::http::scheme(self.secure));
        let padded = |path: &str| self.access.authorize(self.http.post(url(path))).json(&Padded::large());
        let probe = self.send(address, padded(PATH), self.timeout);
        tokio::pin!(probe);
        if let Ok(answer) = tokio::time::timeout(LATE_AFTER, &mut probe).await {
            return answer;
        }

        // While the probe goes on, send a small and a large request that the node answers without the leader.
        let time_left = self.timeout - LATE_AFTER;
        let small_request = async {
            let began_at = Instant::now();
            let answer = self.send(address, self.http.head(url("/api/health/live")), time_left).await;
            answer.ok().map(|_| began_at.elapsed())
        };
        let large_request = self.send(address, padded(ECHO_PATH), time_left);
        let (probe_answer, small_took, large_answer) = tokio::join!(probe, small_request, large_request);

        probe_answer.map_err(|failure| explain_late_failure(failure, small_took, large_answer, time_left))
    }

    /// Sends a request, and returns the status and the body of the answer.
    async fn send(&self, address: &str, request: RequestBuilder, timeout: Duration) -> Answer {
        let response = match request.timeout(timeout).send().await {
            Ok(response) => response,
            Err(error) => {
                return Err(failure_by_phase(
                    &error,
                    classify_send_error(&error, timeout, self.secure.then_some(address)).await,
                ));
            }
        };
        let status = response.status();
        let body = client::body::read(response, client::body::MAX_BYTES).await;
        Ok((status, body.map_err(|error| Phase::Answer.failed(error.to_string()))?))
    }
}

/// The most telling failure for a late probe that ended with `probe_failure`. The other arguments describe the two
/// simpler requests, as for [`narrow_down_failure`].
fn explain_late_failure(
    probe_failure: ProbeFailure,
    small_took: Option<Duration>,
    large_answer: Answer,
    timeout: Duration,
) -> ProbeFailure {
    // A failed name lookup takes precedence. If the name server answers only some lookups, the comparison of the two
    // requests says nothing about their sizes, or about the node.
    if probe_failure.phase == Phase::Resolve {
        return probe_failure;
    }
    match large_answer {
        Err(failure) if failure.phase == Phase::Resolve => failure,
        answer => narrow_down_failure(small_took, answer.is_ok(), timeout).unwrap_or(probe_failure),
    }
}

/// Why a late probe failed, judged by the two simpler requests, which each had this `timeout`. `small_took` is `None` if
/// the small request failed. Returns `None` if both requests failed.
fn narrow_down_failure(
    small_took: Option<Duration>,
    has_large_passed: bool,
    timeout: Duration,
) -> Option<ProbeFailure> {
    if !has_large_passed {
        // The size is blamed only if the small request was fast. A node that is short of CPU may barely answer one
        // request and miss the next, whatever their sizes.
        let small_took = small_took?;
        if small_took <= timeout / 3 {
            return Some(
                Phase::LargeRequest.failed("a request of one packet is answered, but one of several is not"),
            );
        }
    }
    Some(Phase::Forward.failed("the node answers, but the probe did not return"))
}

/// Assigns a failed request to the phase of the probe in which it failed.
fn failure_by_phase(error: &reqwest::Error, failure: ScrapeFailure) -> ProbeFailure {
    match failure {
        ScrapeFailure::Certificate { fault, .. } | ScrapeFailure::ForeignAuthority { fault } => {
            Phase::Handshake.failed(fault)
        }
        ScrapeFailure::Unreachable { why, is_unresolved: true } => Phase::Resolve.failed(why),
        ScrapeFailure::Unreachable { why, .. } if error.is_connect() => {
            Phase::Connect.failed(program::last_link(&why))
        }
        failure @ ScrapeFailure::TimedOut { connected: true, .. } => {
            Phase::Answer.failed(failure.to_string())
        }
        failure if error.is_connect() => Phase::Connect.failed(failure.to_string()),
        failure => Phase::Answer.failed(failure.to_string()),
    }
}

/// Interprets a node's answer to the probe.
fn interpret_answer(status: StatusCode, body: &[u8]) -> Outcome {
    if status.is_success() {
        let Ok(answer) = serde_json::from_slice::<ProbeAnswer>(body) else {
            return Ok(Reached::Inconclusive);
        };
        if let Some(failure) = answer.failure {
            return Err(failure.phase.failed(shorten(&failure.detail, 300)));
        }
        // Only a padded answer proves that several packets also get through on the way back.
        return Ok(if answer.padding.is_empty() { Reached::Inconclusive } else { Reached::Passed });
    }

    let Ok(problem) = serde_json::from_slice::<Problem>(body) else { return Ok(Reached::Inconclusive) };
    let phase = match problem.code {
        ErrorCode::Unauthorized | ErrorCode::Forbidden => Phase::Authenticate,
        ErrorCode::NoLeader | ErrorCode::UnknownOutcome => Phase::Forward,
        _ if status.is_server_error() || problem.code == ErrorCode::Overloaded => Phase::Admit,
        _ => return Ok(Reached::Inconclusive),
    };
    Err(phase.failed(shorten(&problem.detail, 300)))
}

/// Creates a client that keeps no connection, so that every probe connects anew.
fn new_client(access: &Access, secure: bool, timeout: Duration) -> Result<reqwest::Client, ScraperError> {
    Ok(crate::evidence::scrape::direct_client_builder(access, secure)?
        .connect_timeout(timeout * 2 / 3)
        .dns_resolver(client::names::resolver(timeout * 3 / 5))
        .pool_max_idle_per_host(0)
        .build()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_is_blamed_only_if_the_small_request_was_quick() {
        let phase = |ms: Option<u64>| {
            Some(narrow_down_failure(ms.map(Duration::from_millis), false, MIN_TIMEOUT)?.phase)
        };
        assert_eq!(
            [Some(20), Some(1_500), None].map(phase),
            [Some(Phase::LargeRequest), Some(Phase::Forward), None]
        );
    }
}
