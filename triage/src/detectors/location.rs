//! Where the fault is when a client can't get through to a node: its name, its link, its host, the clients' path or the
//! credentials.
//!
//! The evidence comes from the probe, from the request for the report, and from the node's peers. A specific cause needs
//! evidence that excludes the other causes; without that, the node is "unreachable". A dead or hung process has its own
//! detector.

use super::{Cause, Finding, Limits, Window, measures};
use crate::detectors::finding::Severity;
use crate::evidence::cluster_view::{ClusterView, Hearing, NodeState, NodeView};
use crate::evidence::report::{Probe, ScrapeFailure, shorten};
use api::probe::Phase;

/// How long to wait before blaming the clients' path. If the whole host has gone, its peers need a moment to notice.
const CLIENT_PATH_SECONDS: f64 = 2.0;

/// At most one finding for each node, or one for an observer that reaches none.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let blind = window.held(now, is_blind);
    if blind.at_least(limits.confirmations, 0.0) {
        let failures = now
            .nodes
            .iter()
            .take(7)
            .filter_map(|node| Some(format!("{}: {}", node.address, node.failure.as_ref()?)));
        let what =
            format!("this observer reaches none of {} nodes, so their state is unknown", now.nodes.len());
        let evidence = std::iter::once(what).chain(failures).collect();
        return vec![Finding::new(Cause::Unreachable, Severity::Warning, blind, Vec::new(), evidence)];
    }

    let of_node = |node: &NodeView| {
        // While the observer reaches no node, the fault may be its own.
        if blind.rounds > 0 {
            return None;
        }
        let (cause, evidence) = locate(now, node)?;
        let held = window.held(now, |then| {
            then.node_at(&node.address)
                .and_then(|node| locate(then, node))
                .is_some_and(|(earlier_cause, _)| earlier_cause == cause)
        });

        // A node that restarts breaks the request in flight, so even an observer that acts on one round waits for two.
        let min_rounds = if matches!(node.failure, Some(ScrapeFailure::Unreachable { .. })) { 2 } else { 1 };
        let is_confirmed = match cause {
            Cause::ClientPath => {
                held.seconds >= CLIENT_PATH_SECONDS
                    && !measures::has_doubtful_link(now, window, node.name(), limits)
            }
            // A failed large request shows packet loss only if the link is not slow, where it would simply time out.
            Cause::FaultyLink => !measures::is_slow(now, node.name(), limits),
            _ => true,
        };
        (is_confirmed && held.at_least(limits.confirmations.max(min_rounds), 0.0)).then(|| {
            Finding::new(cause, Severity::Warning, held, vec![node.name().to_owned()], vec![evidence])
        })
    };
    now.nodes.iter().filter_map(of_node).collect()
}

/// Whether the observer gets through to no node, in which case the fault may be on its own side.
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
    let address = &node.address;
    if node.stopped_at.is_some() || view.is_planned_stop(node) || matches!(node.state, NodeState::Down { .. })
    {
        return None;
    }

    // A peer that can't connect may know that the cluster secrets differ.
    let mut links = view.links.iter().filter(|link| link.to == name && link.hearing == Hearing::Silent);
    if node.report.is_none()
        && let Some((link, error)) = links.find_map(|link| Some((link, link.error.as_ref()?)))
        && link.cause() == Some(Cause::SecretDiffers)
    {
        return Some((
            Cause::SecretDiffers,
            format!("{} can't connect to {name}: {}", link.from, shorten(error, 120)),
        ));
    }

    // One failed probe is enough if the request for the report has failed too.
    let is_confirmed = |probe: &&Probe| probe.is_repeated || node.accepts_silently();
    let probe_failure = node.probe.as_ref().filter(is_confirmed).and_then(|probe| probe.failure.as_ref());

    // The first arms prove a specific cause, and return it. The later arms show only that requests don't get through.
    // `probe_phase` is the phase in which the probe failed, and `node.failure` is why the node gave no report.
    let symptom = match (node.probe_phase(), probe_failure, &node.failure) {
        (_, _, Some(ScrapeFailure::HttpStatus { status: 401 | 403, text, .. })) => {
            return Some((Cause::TokenRefused, format!("{address} refuses this program's token: {text}")));
        }
        (Some(Phase::Resolve), Some(probe), _) => {
            return Some((Cause::Names, format!("the name in {address} does not resolve: {}", probe.detail)));
        }
        // A name server that half works may have answered the probe.
        (_, _, Some(ScrapeFailure::Unreachable { why, is_unresolved: true })) => {
            return Some((Cause::Names, format!("the name in {address} does not resolve: {why}")));
        }
        (Some(Phase::LargeRequest), Some(probe), _) => {
            return Some((
                Cause::FaultyLink,
                format!("large packets don't get to or from {name}: {}", probe.detail),
            ));
        }
        (Some(Phase::Resolve | Phase::LargeRequest), ..) => return None,
        // The report arrives, but the probe can't connect. A firewall may block only new connections.
        (Some(Phase::Connect), Some(probe), None) => {
            format!("no new connection to {address}: {}", probe.detail)
        }
        (_, _, Some(failure)) if !failure.answered() && !node.accepts_silently() => {
            format!("{address}: {failure}")
        }
        (Some(Phase::Answer), Some(probe), _) if node.is_heard && node.answers_nothing() => {
            format!("{address} {}", probe.detail)
        }
        _ => return None,
    };

    if node.report.is_some() || node.is_heard {
        Some((Cause::ClientPath, format!("{symptom}, though {name} runs and its peers reach it")))
    } else {
        Some((Cause::Unreachable, format!("{symptom}, and no other node is connected to {name}")))
    }
}
