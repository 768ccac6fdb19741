//! PURE. Builds the view of one node, and works out what it means if the node gives no report.
//!
//! Such a node may be dead, unreachable, busy, or stopped on purpose. Its peers' reports show whether they still hear
//! it, and whether it sent them a *goodbye*, which announces an orderly stop. The observer may also have heard the
//! goodbye itself. It counts only for the process that sent it, so that a crash after a restart is not mistaken for the
//! earlier stop.
//!
//! An *answer* ([`NodeReport`]) is the result of asking one address. It holds either a report or a failure.

use super::memory::LastKnownNode;
use super::{Memory, NodeState, NodeView};
use crate::evidence::released;
use crate::evidence::report::{NodeReport, ScrapeFailure, seconds_between};
use api::cluster::{PeerStatus, Report};
use api::report::NodeFacts;
use jiff::{SignedDuration, Timestamp};

/// How long a new process may take to give its first report. After that, it counts as not responding.
const START_SECONDS: f64 = 60.0;
/// A peer counts as hearing a node if it has had contact within this time. Nodes signal each other ten times as often.
pub(super) const HEARD_MS: u64 = 1_000;

/// One reporting node's view of a peer: the id of the reporting node, and the status that it gives the peer.
type PeerReport<'a> = (&'a str, &'a PeerStatus);

/// Builds the view of the node that `answer` is from. `all` has the answers of all nodes in this round.
pub(super) fn view(answer: &NodeReport, all: &[NodeReport], memory: &Memory) -> NodeView {
    let mut report = answer.outcome.as_ref().ok().cloned();
    let failure = answer.outcome.as_ref().err().cloned();
    let facts = report.as_mut().map(|report| own_facts(answer, report)).unwrap_or_default();

    let remembered = remembered_node(answer, all, memory);
    let node_id = node_id_at(answer, all, remembered);
    let last_report_at =
        if report.is_some() { Some(answer.at) } else { remembered.map(|known| known.last_report_at) };

    let peer_reports = reports_about(node_id.as_deref(), &answer.address, all);
    let stopped_at = if failure.as_ref().is_some_and(may_be_stopped) {
        last_goodbye_at(answer, &peer_reports, remembered)
    } else {
        None
    };
    let state = match &failure {
        None => NodeState::Reporting,
        Some(failure) => state_without_report(failure, &peer_reports, stopped_at.is_some()),
    };

    let has_contact =
        peer_reports.iter().any(|(_, peer)| peer.last_contact_ms.map_or(peer.reachable, |ms| ms < HEARD_MS));
    let is_heard = has_contact && !matches!(state, NodeState::Down { .. }) && stopped_at.is_none();

    // A process that has long accepted connections without answering, and now accepts none, has a full listen queue.
    let queue_is_full = matches!(failure, Some(ScrapeFailure::TimedOut { connected: false, .. }))
        && memory.has_long_been_unresponsive(&answer.address);
    let has_connected_late = matches!(failure, Some(ScrapeFailure::TimedOut { connected: true, .. }))
        && memory.unconnected.contains(&answer.address);

    // The other parts of an answer count only together with its report.
    let answer_with_report = report.is_some().then_some(answer);
    NodeView {
        queue_is_full,
        has_connected_late,
        node_id,
        address: answer.address.clone(),
        took_ms: answer.took_ms,
        last_report_at,
        failure,
        stopped_at,
        starting_since: starting_since(answer, memory),
        service: answer_with_report.and_then(|answer| answer.service.clone()),
        stated: answer_with_report.and_then(|answer| answer.stated.clone()),
        access: answer_with_report.and_then(|answer| answer.access.clone()),
        witness: answer_with_report.and_then(|answer| answer.witness.clone()),
        facts,
        probe: answer.probe.clone(),
        is_heard,
        state,
        report,
    }
}

/// The node that last reported at this address, if the address gives no report now. `None` if that node has moved, and
/// reports at another address.
fn remembered_node<'a>(
    answer: &NodeReport,
    all: &[NodeReport],
    memory: &'a Memory,
) -> Option<&'a LastKnownNode> {
    if answer.outcome.is_ok() {
        return None;
    }
    memory.nodes.get(&answer.address).filter(|known| !is_reporting(&known.node_id, all))
}

/// The id of the node at this answer's address. Without a report, it is the remembered id, or else the id that peers
/// give to the address, or else the id that the observer expects there.
fn node_id_at(answer: &NodeReport, all: &[NodeReport], remembered: Option<&LastKnownNode>) -> Option<String> {
    if let Ok(report) = &answer.outcome {
        return Some(report.status.node_id.clone());
    }
    remembered
        .map(|known| known.node_id.clone())
        .or_else(|| named_by_peers(&answer.address, all).map(str::to_owned))
        .or_else(|| answer.expected.clone().filter(|id| !is_reporting(id, all)))
}

/// Whether a node with this id reports at any address.
fn is_reporting(node_id: &str, all: &[NodeReport]) -> bool {
    reporting(all).any(|report| report.status.node_id == node_id)
}

/// Whether a stopped node could cause this failure. A stopped node does not respond, but a proxy in front of it may
/// respond with a server error.
fn may_be_stopped(failure: &ScrapeFailure) -> bool {
    !failure.answered() || matches!(failure, ScrapeFailure::HttpStatus { status: 500.., .. })
}

/// Since when a new process at this address has been starting. A new process counts as starting while it accepts
/// connections without responding, for at most [`START_SECONDS`].
fn starting_since(answer: &NodeReport, memory: &Memory) -> Option<Timestamp> {
    if !matches!(answer.outcome, Err(ScrapeFailure::TimedOut { connected: true, .. })) {
        return None;
    }

    // Without an entry, the process is not new. An entry without a time means that this round is the first to see it.
    let entry = memory.starting.get(&answer.address)?;
    let since = entry.unwrap_or(answer.at);
    (seconds_between(since, answer.at) < START_SECONDS).then_some(since)
}

/// The facts of the node that gave this answer, without those of the daemons.
///
/// A node of an earlier release sends no facts, so they are derived from its report. That also completes `report`,
/// which is the view's own copy.
fn own_facts(answer: &NodeReport, report: &mut Report) -> NodeFacts {
    let Some(mut facts) = answer.facts.clone() else {
        return released::node_facts(report, answer.service.as_ref(), answer.stated.as_ref());
    };
    facts.daemons.clear();
    facts
}

/// The state of a node that gave no report. It is down only if it refused the connection and no peer reaches it.
fn state_without_report(
    failure: &ScrapeFailure,
    peer_reports: &[PeerReport],
    said_goodbye: bool,
) -> NodeState {
    let hearers: Vec<&str> =
        peer_reports.iter().filter(|(_, p)| p.reachable).map(|(from, _)| *from).collect();
    let goodbye = if said_goodbye { "; it had announced its shutdown" } else { "" };
    match (failure, &hearers[..]) {
        (ScrapeFailure::Refused, []) => NodeState::Down {
            why: format!("connection refused, and no other node is connected to it{goodbye}"),
        },
        (failure, []) => NodeState::Unknown { why: format!("{failure}{goodbye}") },
        (failure, hearers) => {
            let verb = if hearers.len() == 1 { "is" } else { "are" };
            NodeState::Unknown {
                why: format!("{failure}; {} {verb} still connected to it{goodbye}", hearers.join(", ")),
            }
        }
    }
}

/// When the node's last known process sent its goodbye.
///
/// The time from the previous round is kept if no peer reports the goodbye any more. It is dropped if a peer hears the
/// node without having had a goodbye, because that shows a new process.
fn last_goodbye_at(
    answer: &NodeReport,
    peer_reports: &[PeerReport],
    remembered: Option<&LastKnownNode>,
) -> Option<Timestamp> {
    let is_back = peer_reports.iter().any(|(_, peer)| peer.reachable && peer.goodbye.is_none());
    let heard_by_observer = answer.goodbye.as_ref().filter(|_| !is_back);

    // If the last process is unknown, any goodbye counts.
    let is_last_process =
        |nonce: &str| remembered.is_none_or(|known| known.boot_nonce.is_empty() || known.boot_nonce == nonce);
    let reported_at = peer_reports
        .iter()
        .filter_map(|(_, peer)| peer.goodbye.as_ref())
        .chain(heard_by_observer)
        .filter(|goodbye| is_last_process(&goodbye.boot_nonce))
        .map(|goodbye| answer.at - SignedDuration::from_millis(i64::try_from(goodbye.ago_ms).unwrap_or(0)))
        .max();
    let known_at = remembered.and_then(|known| known.stopped_at);

    // The computed time varies with how long the answers took, so the known time is kept unless the new one is at least
    // a second later.
    match (reported_at, known_at) {
        (Some(reported_at), Some(known_at)) if seconds_between(known_at, reported_at) < 1.0 => Some(known_at),
        (Some(reported_at), _) => Some(reported_at),
        (None, _) if is_back => None,
        (None, _) => known_at,
    }
}

fn reporting(all: &[NodeReport]) -> impl Iterator<Item = &Report> {
    all.iter().filter_map(|n| n.outcome.as_ref().ok())
}

/// The id that reporting nodes give to the peer at `address`.
fn named_by_peers<'a>(address: &str, all: &'a [NodeReport]) -> Option<&'a str> {
    reporting(all).flat_map(|r| &r.status.peers).find(|p| p.address == address).map(|p| p.node_id.as_str())
}

/// What the reporting nodes say about the node with this id. If its id is unknown, the node is matched by its address.
fn reports_about<'a>(node_id: Option<&str>, address: &str, all: &'a [NodeReport]) -> Vec<PeerReport<'a>> {
    let is_the_node =
        |p: &&PeerStatus| node_id == Some(p.node_id.as_str()) || (node_id.is_none() && p.address == address);
    reporting(all)
        .filter_map(|r| Some((r.status.node_id.as_str(), r.status.peers.iter().find(is_the_node)?)))
        .collect()
}
