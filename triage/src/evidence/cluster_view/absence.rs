//! PURE. Builds the view of one node, and works out what it means if the node gives no report.
//!
//! Such a node may be dead, unreachable, busy, or stopped on purpose. Its peers' reports show whether they still hear
//! it, and whether it sent them a *goodbye*, which announces an orderly stop. A goodbye counts only for the process that
//! sent it, so that a crash after a restart is not mistaken for the earlier stop.

use super::{Memory, NodeState, NodeView};
use crate::evidence::released;
use crate::evidence::report::{NodeReport, ScrapeFailure, seconds_between};
use api::cluster::{PeerStatus, Report};
use api::report::NodeFacts;
use jiff::{SignedDuration, Timestamp};

/// How long a new process may take to give its first report, seconds; after that it is not
/// responding.
const START_SECONDS: f64 = 60.0;
/// A peer counts as hearing a node if it has had contact within this time. Nodes signal each other ten times as often.
const HEARD_MS: u64 = 1_000;

/// One reporting node's view of a peer: the id of the reporting node, and the status that it gives the peer.
type PeerReport<'a> = (&'a str, &'a PeerStatus);

/// Builds the view of the node whose answer is `asked`. `all` has the answers of all nodes in this round.
pub(super) fn view(asked: &NodeReport, all: &[NodeReport], memory: &Memory) -> NodeView {
    // A known id is used for a silent address only if no node reports under that id at another address.
    let is_silent =
        |id: &String| asked.outcome.is_err() && reporting(all).all(|report| report.status.node_id != *id);
    let remembered = memory.nodes.get(&asked.address).filter(|known| is_silent(&known.node_id));
    let (node_id, last_report_at, mut report, failure) = match &asked.outcome {
        Ok(report) => (Some(report.status.node_id.clone()), Some(asked.at), Some(report.clone()), None),
        Err(failure) => {
            let node_id = remembered
                .map(|r| r.node_id.clone())
                .or_else(|| named_by_peers(&asked.address, all).map(str::to_owned))
                .or_else(|| asked.expected.clone().filter(is_silent));
            (node_id, remembered.map(|r| r.last_report_at), None, Some(failure.clone()))
        }
    };
    let facts = report.as_mut().map(|report| own_facts(asked, report)).unwrap_or_default();

    let peer_reports = reports_about(node_id.as_deref(), &asked.address, all);
    // A node that answers is not stopped, unless the answer is a server error: that may come from a proxy in front of it.
    let may_be_stopped = |failure: &&ScrapeFailure| {
        !failure.answered() || matches!(failure, ScrapeFailure::HttpStatus { status: 500.., .. })
    };
    let stopped_at = failure.as_ref().filter(may_be_stopped).and_then(|_| {
        let boot_nonce = remembered.map(|r| r.boot_nonce.as_str());
        let before = remembered.and_then(|r| r.stopped_at);
        last_goodbye_at(&peer_reports, boot_nonce, before, asked.at)
    });

    // A new process that accepts connections but does not answer counts as starting for `START_SECONDS`.
    let starting_since = match (&failure, memory.starting.get(&asked.address)) {
        (Some(ScrapeFailure::TimedOut { connected: true, .. }), Some(since)) => {
            let since = since.unwrap_or(asked.at);
            (seconds_between(since, asked.at) < START_SECONDS).then_some(since)
        }
        _ => None,
    };

    let state = match &failure {
        None => NodeState::Reporting,
        Some(failure) => state_without_report(failure, &peer_reports, stopped_at.is_some()),
    };
    let queue_is_full = matches!(failure, Some(ScrapeFailure::TimedOut { connected: false, .. }))
        && memory.has_long_been_unresponsive(&asked.address);

    let has_contact =
        peer_reports.iter().any(|(_, peer)| peer.last_contact_ms.map_or(peer.reachable, |ms| ms < HEARD_MS));
    let is_heard = has_contact && !matches!(state, NodeState::Down { .. }) && stopped_at.is_none();

    // The other parts of an answer count only together with its report.
    let answer = report.is_some().then_some(asked);
    NodeView {
        queue_is_full,
        node_id,
        address: asked.address.clone(),
        took_ms: asked.took_ms,
        last_report_at,
        failure,
        stopped_at,
        starting_since,
        service: answer.and_then(|answer| answer.service.clone()),
        stated: answer.and_then(|answer| answer.stated.clone()),
        access: answer.and_then(|answer| answer.access.clone()),
        witness: answer.and_then(|answer| answer.witness.clone()),
        facts,
        probe: asked.probe.clone(),
        is_heard,
        state,
        report,
    }
}

/// The facts of the node that gave this answer, without those of the daemons. `report` is the view's copy.
fn own_facts(asked: &NodeReport, report: &mut Report) -> NodeFacts {
    let Some(mut facts) = asked.facts.clone() else {
        return released::node_facts(report, asked.service.as_ref(), asked.stated.as_ref());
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
/// `before` is the result of the previous round, and is kept if no peer reports the goodbye any more. It is dropped if a
/// peer hears the node without having had a goodbye, because that shows a new process.
fn last_goodbye_at(
    peer_reports: &[PeerReport],
    boot_nonce: Option<&str>,
    before: Option<Timestamp>,
    at: Timestamp,
) -> Option<Timestamp> {
    let same_process = |nonce: &str| boot_nonce.is_none_or(|known| known.is_empty() || known == nonce);
    let reported_at = peer_reports
        .iter()
        .filter_map(|(_, peer)| peer.goodbye.as_ref())
        .filter(|goodbye| same_process(&goodbye.boot_nonce))
        .map(|goodbye| at - SignedDuration::from_millis(i64::try_from(goodbye.ago_ms).unwrap_or(0)))
        .max();
    let is_back = peer_reports.iter().any(|(_, peer)| peer.reachable && peer.goodbye.is_none());

    // The computed time varies with how long the answers took, so the known time is kept unless the new one is at least
    // a second later.
    match (reported_at, before) {
        (Some(reported_at), Some(before)) if seconds_between(before, reported_at) < 1.0 => Some(before),
        (Some(reported_at), _) => Some(reported_at),
        (None, _) if is_back => None,
        (None, before) => before,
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
