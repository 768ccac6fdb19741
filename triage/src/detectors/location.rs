//! Where the fault is when a client can't get through to a node: its name, its link, its host, the clients' path or the
//! credentials.
//!
//! The evidence has three sources:
//!
//! - The *probe* does what a new client would do, one phase after another, and notes the phase that fails.
//! - The request for the node's report may use an older connection. `node.failure` says why it gave no report.
//! - The node's peers say whether they have *heard* from it within the last second.
//!
//! A specific cause needs evidence that excludes the other causes; without that, the node is "unreachable". A dead or hung
//! process has its own detector.

use super::link_quality::has_lost_packets;
use super::{Cause, Finding, Limits, Streak, Window, measures};
use crate::evidence::cluster_view::{ClusterView, Hearing, NodeState, NodeView};
use crate::evidence::report::{ScrapeFailure, shorten};
use crate::fault::detail::Detail;
use crate::fault::finding::Severity;
use api::probe::{Phase, ProbeFailure};

/// How long to wait before blaming the clients' path. If the whole host has gone, its peers need a moment to notice.
const CLIENT_PATH_SECONDS: f64 = 2.0;

/// At most one finding for each node, or one for an observer that reaches none.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let blind = window.held(now, is_blind);
    if blind.at_least(limits.confirmations, 0.0) {
        return vec![blind_observer(now, blind)];
    }
    // The observer reaches no node, but that is not confirmed yet. The fault may be its own, so it blames no node.
    if blind.rounds > 0 {
        return Vec::new();
    }

    now.nodes.iter().filter_map(|node| of_node(node, now, window, limits)).collect()
}

/// The finding about an observer that reaches no node.
fn blind_observer(now: &ClusterView, held: Streak) -> Finding {
    let mut evidence =
        vec![format!("this observer reaches none of {} nodes, so their state is unknown", now.nodes.len())];
    for node in now.nodes.iter().take(7) {
        if let Some(failure) = &node.failure {
            evidence.push(format!("{}: {failure}", node.address));
        }
    }
    Finding::new(Cause::Unreachable, Severity::Warning, held, Vec::new(), evidence)
}

/// The finding for one node, once the same cause has been seen for long enough.
fn of_node(node: &NodeView, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let (cause, evidence) = locate(now, node)?;
    let held = window.held(now, |then| {
        then.node_at(&node.address)
            .and_then(|node| locate(then, node))
            .is_some_and(|(earlier_cause, _)| earlier_cause == cause)
    });

    // A node that restarts breaks the request in flight, so even an observer that acts on one round waits for two.
    let min_rounds = if matches!(node.failure, Some(ScrapeFailure::Unreachable { .. })) { 2 } else { 1 };
    if !held.at_least(limits.confirmations.max(min_rounds), 0.0) {
        return None;
    }

    let may_have_other_cause = match cause {
        // The node's whole host or network may be failing, and not only the path from the clients.
        Cause::ClientPath => {
            held.seconds < CLIENT_PATH_SECONDS
                || measures::has_doubtful_link(now, window, node.name(), limits)
        }
        // On a slow link, a large request times out even if no packet is lost.
        Cause::FaultyLink => measures::is_slow(now, node.name(), limits),
        _ => false,
    };
    if may_have_other_cause {
        return None;
    }

    // Under heavy loss a host is unreachable for only seconds at a time. The detail keeps its incident open in between.
    let finding = Finding::new(cause, Severity::Warning, held, vec![node.name().to_owned()], vec![evidence]);
    if cause == Cause::Unreachable && has_lost_packets(node.name(), now, window) {
        return Some(finding.with_detail(Detail::Interruptions));
    }
    Some(finding)
}

/// Whether the observer gets through to no node, in which case the fault may be on its own side. An observer that knows of
/// an outage is not blind.
fn is_blind(view: &ClusterView) -> bool {
    let is_unreachable =
        |node: &NodeView| locate(view, node).is_some_and(|(cause, _)| cause == Cause::Unreachable);
    let is_silent =
        |node: &NodeView| is_unreachable(node) || node.is_unresponsive() || node.stopped_at.is_some();
    view.nodes.iter().any(is_unreachable) && view.nodes.iter().all(is_silent) && !view.service.is_out()
}

/// Why clients can't get through to the node, with the fact that shows it.
fn locate(view: &ClusterView, node: &NodeView) -> Option<(Cause, String)> {
    let name = node.name();
    if node.stopped_at.is_some() || view.is_planned_stop(node) || matches!(node.state, NodeState::Down { .. })
    {
        return None;
    }

    if let Some(evidence) = differing_secret(view, node) {
        return Some((Cause::SecretDiffers, evidence));
    }
    if let Some(found) = specific_cause(node) {
        return Some(found);
    }

    // Requests don't get through, for no known reason. If the node is known to run, the clients' path is at fault.
    let symptom = symptom(node)?;
    if node.report.is_some() || node.is_heard {
        Some((Cause::ClientPath, format!("{symptom}, though {name} runs and its peers reach it")))
    } else {
        Some((Cause::Unreachable, format!("{symptom}, and no other node is connected to {name}")))
    }
}

/// Evidence that a node without a report has another cluster secret. It comes from a peer that can't connect to the node.
fn differing_secret(view: &ClusterView, node: &NodeView) -> Option<String> {
    if node.report.is_some() {
        return None;
    }

    let name = node.name();
    let mut links = view.links.iter().filter(|link| link.to == name && link.hearing == Hearing::Silent);
    let (link, error) = links.find_map(|link| Some((link, link.error.as_ref()?)))?;
    if link.cause() != Some(Cause::SecretDiffers) {
        return None;
    }
    Some(format!("{} can't connect to {name}: {}", link.from, shorten(error, 120)))
}

/// How the node's probe has failed, if a second failure confirms that. Either the previous probe failed in the same phase,
/// or the node has accepted the request for its report and not answered it.
fn confirmed_probe_failure(node: &NodeView) -> Option<&ProbeFailure> {
    let probe = node.probe.as_ref()?;
    if probe.is_repeated || node.accepts_silently() { probe.failure.as_ref() } else { None }
}

/// The cause and its evidence, if the way in which the requests fail proves one.
fn specific_cause(node: &NodeView) -> Option<(Cause, String)> {
    let name = node.name();
    let address = &node.address;
    match (node.probe_phase(), confirmed_probe_failure(node), &node.failure) {
        (_, _, Some(ScrapeFailure::HttpStatus { status: 401 | 403, text, .. })) => {
            Some((Cause::TokenRefused, format!("{address} refuses this program's token: {text}")))
        }
        (Some(Phase::Resolve), Some(probe), _) => {
            Some((Cause::Names, format!("the name in {address} does not resolve: {}", probe.detail)))
        }
        // A name server that fails only at times may have answered for the probe, but not for the report.
        (_, _, Some(ScrapeFailure::Unreachable { why, is_unresolved: true })) => {
            Some((Cause::Names, format!("the name in {address} does not resolve: {why}")))
        }
        (Some(Phase::LargeRequest), Some(probe), _) => {
            Some((Cause::FaultyLink, format!("large packets don't get to or from {name}: {}", probe.detail)))
        }
        _ => None,
    }
}

/// The fact that shows that requests don't get through to the node, for a failure that proves no specific cause.
fn symptom(node: &NodeView) -> Option<String> {
    let address = &node.address;
    match (node.probe_phase(), confirmed_probe_failure(node), &node.failure) {
        // These phases point to a specific cause, which is not confirmed yet. Wait for the next probe.
        (Some(Phase::Resolve | Phase::LargeRequest), ..) => None,
        // The report arrives, but the probe can't connect. A firewall may block only new connections.
        (Some(Phase::Connect), Some(probe), None) => {
            Some(format!("no new connection to {address}: {}", probe.detail))
        }
        // The request for the report got no answer, and not because the process hangs.
        (_, _, Some(failure)) if !failure.answered() && !node.accepts_silently() => {
            Some(format!("{address}: {failure}"))
        }
        // The node answers this observer nothing. Its peers hear from it, so its process does not hang.
        (Some(Phase::Answer), Some(probe), _) if node.is_heard && node.answers_nothing() => {
            Some(format!("{address} {}", probe.detail))
        }
        _ => None,
    }
}
