//! The node's side of the probe, which tests whether a submission would succeed.
//!
//! The probe checks that the node would admit a submission, that commits are not stuck, and that a *round* succeeds.
//! In a round, the node sends a request of several packets to every other voter, and waits for a quorum of answers.
//!
//! Invariant: a probe appends nothing to the log, and counts as no submission. The round has its own connections, so
//! a link that drops large packets fails the probe without breaking the connection that carries the heartbeats.

use crate::admission::Admission;
use api::probe::{Padded, Phase, ProbeFailure};
use api::service::Reason;
use coordinator_config::access::outbound::{Outbound, PeerError};
use coordinator_core::members::checks::quorum;
use coordinator_node::Node;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// The peers' path for the round.
pub const ROUND_PATH: &str = "/raft/echo";
/// A write that waits this long counts as failed.
pub const WAIT_LIMIT: Duration = Duration::from_millis(1_500);
/// Probes that arrive within this time share one round.
const ROUND_LIFETIME: Duration = Duration::from_millis(900);
/// How long [`Probes::is_troubled`] stays true after a request failed to get through in time.
const TROUBLE_LIFETIME: Duration = Duration::from_secs(3);

/// When a round ended, and how it failed, if it did.
struct RoundResult {
    ended_at: Instant,
    failure: Option<ProbeFailure>,
}

/// Answers probes, and remembers recent failures.
pub struct Probes {
    node: Node,
    admission: Arc<Admission>,
    /// The result of the last round. The mutex stays locked during a round.
    last_round: tokio::sync::Mutex<Option<RoundResult>>,
    /// When a probe or a submission last failed to get through in time.
    troubled_at: Mutex<Option<Instant>>,
}

impl Probes {
    pub fn new(node: Node, admission: Arc<Admission>) -> Probes {
        Probes { node, admission, last_round: Default::default(), troubled_at: Mutex::default() }
    }

    /// Records that a probe or a submission did not get through in time.
    pub fn note_trouble(&self) {
        *self.troubled_at.lock() = Some(Instant::now());
    }

    /// Whether a probe or a submission has recently failed to get through in time. The node reports this as a sign of
    /// trouble.
    pub(crate) fn is_troubled(&self) -> bool {
        self.troubled_at.lock().is_some_and(|at| at.elapsed() < TROUBLE_LIFETIME)
    }

    /// The first phase in which a submission would fail now, or `None` if it would succeed.
    pub async fn first_failure(self: Arc<Self>) -> Option<ProbeFailure> {
        // Maintenance does not fail a probe. Nor does the connection limit, because this probe has got past it.
        let is_failure = |reason| !matches!(reason, Reason::Maintenance | Reason::Connections);
        if let Some(obstacle) = self.admission.obstacle().filter(|obstacle| is_failure(obstacle.reason)) {
            return Some(Phase::Admit.failed(obstacle.detail));
        }
        let wait = self.node.self_check().commit_wait();
        if wait >= WAIT_LIMIT {
            return Some(
                Phase::Commit.failed(format!("the leader has committed nothing for {} ms", wait.as_millis())),
            );
        }
        // Spawned, so that the round finishes for the next probe even if this caller disconnects.
        tokio::spawn(self.shared_round()).await.ok().flatten()
    }

    /// Returns the failure of the last round. Runs a new round first if the last one is too old.
    async fn shared_round(self: Arc<Self>) -> Option<ProbeFailure> {
        let mut last = self.last_round.lock().await;
        if last.as_ref().is_none_or(|result| result.ended_at.elapsed() >= ROUND_LIFETIME) {
            let failure = run_round(&self.node).await;
            if failure.is_some() {
                self.note_trouble();
            }
            *last = Some(RoundResult { ended_at: Instant::now(), failure });
        }
        last.as_ref()?.failure.clone()
    }
}

/// Sends a large request to every other voter, and waits for a quorum of answers. Returns the failure if too few
/// voters answer within [`WAIT_LIMIT`].
async fn run_round(node: &Node) -> Option<ProbeFailure> {
    let (voters, _learners) = node.members();
    // For example, a quorum of five voters is three, so two may stay silent.
    let max_silent = voters.len().saturating_sub(quorum(voters.len()));

    // The voters that have not answered yet. This node counts as having answered.
    let mut silent = voters;
    silent.retain(|voter| voter != node.node_id());

    // Without an HTTP client nothing can be tested, so no failure is reported.
    let outbound = node.outbound().ok()?;
    let mut requests: FuturesUnordered<_> =
        silent.iter().map(|voter| spawn_request(node, &outbound, voter)).collect();

    let deadline = tokio::time::Instant::now() + WAIT_LIMIT;
    while silent.len() > max_silent
        && let Ok(Some(finished)) = tokio::time::timeout_at(deadline, requests.next()).await
    {
        if let Ok(Some(answered)) = finished {
            silent.retain(|voter| *voter != answered);
        }
    }

    if silent.len() <= max_silent {
        return None;
    }
    let why = format!("a request of several packets did not get from the leader to {}", silent.join(", "));
    Some(Phase::Quorum.failed(why))
}

/// Sends the large request to one voter. The task returns the voter's node id if the voter answers.
///
/// The request has its own task so that it finishes even after a quorum has answered. A connection whose request is
/// abandoned can't be used again.
fn spawn_request(node: &Node, outbound: &Outbound, voter: &str) -> JoinHandle<Option<String>> {
    let address = node.address_of(voter);
    let voter = voter.to_owned();
    let outbound = outbound.clone();
    tokio::spawn(async move {
        let address = address?;
        answers_large_request(&outbound, &address).await.then_some(voter)
    })
}

/// Whether the node at `address` answers the large request. Any answer shows that the bytes got through, even a failed
/// authentication or an earlier release's 404.
async fn answers_large_request(outbound: &Outbound, address: &str) -> bool {
    let answer = outbound.post(address, ROUND_PATH, &Padded::large(), Some(WAIT_LIMIT)).await;
    match answer {
        Ok(response) => client::body::read(response, client::body::MAX_BYTES).await.is_ok(),
        Err(PeerError::Unproved { .. }) => true,
        Err(_) => false,
    }
}
