//! Process crash: nothing listens on the node's port, and its peers can't reach it either.
//!
//! [`NodeState::Down`] requires both. A timeout is not enough, because the network may cause it. Nor is a refused
//! connection while a peer still hears the node. If every node refuses connections, no peer can confirm a crash. The
//! nodes still count as down, since a refusal comes from a running host, and the evidence says that it is unconfirmed.
//!
//! A node that announced its stop has not crashed. It is reported as stopped once it has been away for longer than its
//! grace period ([`super::is_absence_excused`]). Its host need not answer for that, because the process is known to
//! have ended.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, Hearing, NodeState, NodeView};
use crate::evidence::report::{Span, seconds_between};
use crate::fault::finding::Severity;

/// Whether the node's process has ended: its port is closed, or it announced its stop and no peer hears it.
fn is_down(view: &ClusterView, address: &str) -> bool {
    let has_gone = |node: &NodeView| match node.state {
        NodeState::Reporting => false,
        NodeState::Down { .. } => true,
        NodeState::Unknown { .. } => node.stopped_at.is_some() && view.heard_by(node.name()).next().is_none(),
    };
    view.node_at(address).is_some_and(has_gone)
}

/// A finding for each node that was down in `confirmations` rounds.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in &now.nodes {
        let streak = window.held(now, |then| is_down(then, &node.address));
        if !streak.at_least(limits.confirmations, 0.0) {
            continue;
        }

        let severity = if now.quorum.is_met() { Severity::Warning } else { Severity::Critical };
        let nodes = vec![node.name().to_owned()];
        let cause = if node.stopped_at.is_some() { Cause::Stopped } else { Cause::Crashed };
        findings.push(Finding::new(cause, severity, streak, nodes, evidence(now, node)));
    }
    findings
}

/// Says what shows that the node is down, which peers confirm it, and when the node last reported.
fn evidence(now: &ClusterView, node: &NodeView) -> Vec<String> {
    let failure = node.failure.as_ref().map(ToString::to_string);
    let mut evidence = match node.stopped_at {
        Some(at) => vec![
            format!("it announced its shutdown {} ago and is not back", Span(seconds_between(at, now.at))),
            format!("{}: {}", node.address, failure.unwrap_or_default()),
        ],
        None => vec![format!("{} refuses connections", node.address)],
    };

    let silent: Vec<&str> = now
        .links
        .iter()
        .filter(|l| l.to == node.name() && l.hearing == Hearing::Silent)
        .map(|l| l.from.as_str())
        .collect();
    evidence.push(if silent.is_empty() {
        "no other node can confirm it".to_owned()
    } else {
        format!("{} can't reach {} either", silent.join(", "), node.name())
    });

    evidence.push(match node.last_report_at {
        Some(at) => format!("its last report is {} old", Span(seconds_between(at, now.at))),
        None => "it has not reported since this observer started".to_owned(),
    });
    evidence
}
