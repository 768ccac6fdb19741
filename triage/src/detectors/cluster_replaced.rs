//! Cluster replaced: the nodes of one cluster belong to another one now, or hold nothing.
//!
//! Nodes whose data directories vanished do what nodes do at their first start: they found a cluster, and it
//! is healthy. Only the memory of an observer tells that from a new installation
//! ([`crate::evidence::cluster_view::Memory`]). The finding stays until the known cluster is back, a restored backup of it
//! answers, or an operator accepts the new one. Its kind is `SplitBrain`, as for two clusters at once.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::fault::finding::Severity;

/// One finding for all nodes, whichever of them report: it is one fault.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    replaced(now, window, limits).into_iter().collect()
}

fn replaced(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let lost = now.lost_cluster.as_ref()?;
    let held = window.held(now, |view| view.lost_cluster.as_ref() == Some(lost));
    // Another cluster's id proves the loss at once. A node that names no cluster may name one in a moment.
    if now.cluster_ids.is_empty() && !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    let found = match &now.cluster_ids[..] {
        [] => "its nodes hold no data".to_owned(),
        ids => ids.iter().map(|id| describe_contents(now, id)).collect::<Vec<_>>().join(", "),
    };
    let mut evidence = vec![format!("cluster replaced: {lost} is gone, {found}")];
    let silent: Vec<&str> =
        now.nodes.iter().filter(|node| node.report.is_none()).map(NodeView::name).collect();
    if !silent.is_empty() {
        evidence.push(format!("{} may still hold the data of {lost}", silent.join(", ")));
    }

    let nodes = now.nodes.iter().map(|node| node.name().to_owned()).collect();
    Some(Finding::new(Cause::ClusterReplaced, Severity::Critical, held, nodes, evidence))
}

/// Says how many tasks the cluster `id` holds.
fn describe_contents(now: &ClusterView, id: &str) -> String {
    let members = now.reporting().filter(|(_, report)| report.status.cluster_id.as_deref() == Some(id));
    match members.map(|(_, report)| report.status.tasks.values().sum::<u64>()).max() {
        Some(0) | None => format!("{id} is empty"),
        Some(tasks) => format!("{id} holds {tasks} tasks"),
    }
}
