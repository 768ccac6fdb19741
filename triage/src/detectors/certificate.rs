//! Certificate: a node's certificate has expired, or is not accepted for another reason. Or the observer's own
//! authority file is outdated.
//!
//! Connections outlive the certificate that they began with, so a node may still report while new clients refuse it.

use super::{Cause, Finding, Limits, Window};
use crate::ScrapeFailure;
use crate::evidence::cluster_view::{ClusterView, Hearing, NodeView};
use crate::fault::finding::Severity;

/// One finding for all such nodes: their certificates are usually issued together.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let held = window.held(now, |view| view.nodes.iter().any(|node| fault(view, node).is_some()));
    if !held.at_least(limits.confirmations, 0.0) {
        return Vec::new();
    }

    let name_and_evidence = |node: &NodeView| {
        Some((node.name().to_owned(), format!("the certificate of {} {}", node.name(), fault(now, node)?)))
    };
    let (nodes, evidence) = now.nodes.iter().filter_map(name_and_evidence).unzip();
    if is_own_file_outdated(now) {
        return vec![Finding::new(Cause::AuthorityOutdated, Severity::Warning, held, nodes, evidence)];
    }

    let severity = if now.quorum.is_met() { Severity::Warning } else { Severity::Critical };
    vec![Finding::new(Cause::Certificate, severity, held, nodes, evidence)]
}

/// Whether every node that answers has a certificate from a CA that the observer does not trust. The observer's CA file
/// is then the likely fault, since the nodes would hardly all get a wrong certificate at once.
fn is_own_file_outdated(view: &ClusterView) -> bool {
    let is_foreign = |node: &NodeView| matches!(node.failure, Some(ScrapeFailure::ForeignAuthority { .. }));
    let is_silent = |node: &NodeView| node.failure.as_ref().is_some_and(|failure| !failure.answered());

    view.nodes.iter().any(is_foreign) && view.nodes.iter().all(|node| is_foreign(node) || is_silent(node))
}

/// What is wrong with the node's certificate, according to the probe, the request for its report, or a peer. A peer
/// whose own clock makes it reject certificates does not count.
fn fault(view: &ClusterView, node: &NodeView) -> Option<String> {
    if node.probe_phase() == Some(api::probe::Phase::Handshake) {
        let probe_failure = node.probe.as_ref()?.failure.as_ref()?;
        return Some(probe_failure.detail.clone());
    }

    match &node.failure {
        Some(ScrapeFailure::Certificate { fault, .. } | ScrapeFailure::ForeignAuthority { fault }) => {
            Some(fault.clone())
        }
        Some(_) => None,
        // The node reports, but a peer that has lost its link to the node may have refused the certificate.
        None => node.report.as_ref()?.status.peers.iter().filter(|peer| !peer.reachable).find_map(|peer| {
            let link =
                view.link(&peer.node_id, node.name()).filter(|link| link.hearing == Hearing::Silent)?;
            let Some(api::report::LinkFault::Certificate { fault }) = &link.fault else { return None };
            if view.is_locked_out_by_clock(&peer.node_id) {
                return None;
            }
            Some(fault.clone())
        }),
    }
}
