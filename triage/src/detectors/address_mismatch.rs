//! Address mismatch: another node, or another program, answers at a member's address.
//!
//! Hosts swap addresses, and a container gets the address of one that has ended. The network is not at fault then. Only an
//! address that is still in use counts: a member that everyone has found elsewhere has simply moved.

use super::{Cause, Finding, Limits, Window};
use crate::ScrapeFailure;
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::fault::finding::Severity;
use api::cluster::PeerStatus;
use api::report::LinkFault;
use std::collections::BTreeMap;

/// One finding for all members whose addresses lead elsewhere.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let held = window.held(now, |then| !mismatches(then).is_empty());
    if !held.at_least(limits.confirmations, 0.0) {
        return Vec::new();
    }
    let (nodes, evidence) = mismatches(now).into_iter().map(|(name, fact)| (name.to_owned(), fact)).unzip();
    vec![Finding::new(Cause::AddressMismatch, Severity::Warning, held, nodes, evidence)]
}

/// A line of evidence for each member at whose address this observer or a peer finds something else.
fn mismatches(view: &ClusterView) -> BTreeMap<&str, String> {
    let mut found = BTreeMap::new();
    let evidence = |name: &str, address: &str, who: &str| {
        format!("{address} is the address of {name}, but {who} answers there")
    };

    for node in &view.nodes {
        if let Some(who) = stranger_seen_by_observer(view, node) {
            found.insert(node.name(), evidence(node.name(), &node.address, &who));
        }
    }

    for (node, report) in view.reporting().filter(|(node, _)| node.takes_part()) {
        for peer in report.status.peers.iter().filter(|peer| !peer.reachable) {
            if let Some(who) = stranger_seen_by_node(view, node, peer) {
                found.insert(peer.node_id.as_str(), evidence(&peer.node_id, &peer.address, who));
            }
        }
    }
    found
}

/// The name of the node that answers at the address that `from` has for `peer`, if that node is not `peer`.
fn stranger_seen_by_node<'a>(
    view: &'a ClusterView,
    from: &'a NodeView,
    peer: &PeerStatus,
) -> Option<&'a str> {
    let who = match from.facts.link_faults.get(&peer.node_id) {
        Some(LinkFault::OtherNode { node }) => node.as_str(),
        _ => view.node_at(&peer.address).filter(|node| node.report.is_some())?.name(),
    };
    (who != peer.node_id).then_some(who)
}

/// What answers this observer instead of the node.
fn stranger_seen_by_observer(view: &ClusterView, node: &NodeView) -> Option<String> {
    match node.failure.as_ref()? {
        ScrapeFailure::Stranger { who } => Some(who.clone()),
        // The certificate is for another node's host. Assume that this other node has moved here only if it gives no report
        // at its own address. If it does report there, its certificate file was more likely copied.
        ScrapeFailure::Certificate { hosts, .. } => {
            let mut silent =
                view.nodes.iter().filter(|other| other.report.is_none() && other.address != node.address);
            let owner = silent
                .find(|other| hosts.iter().any(|host| host == other.host().trim_matches(['[', ']'])))?;
            Some(format!("a node with the certificate of {}", owner.name()))
        }
        _ => None,
    }
}
