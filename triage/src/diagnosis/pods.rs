//! PURE. Adds what Kubernetes says about a node's pod to the findings on that node.

use crate::evidence::cluster_view::ClusterView;
use crate::evidence::pods::{describe, limit_clause, place};
use crate::fault::finding::Finding;
use api::pod::PodState;

/// Adds the pod and the machine of the finding's node to its evidence.
pub(crate) fn locate(finding: &mut Finding, view: &ClusterView) {
    let [node] = &finding.nodes[..] else { return };
    let Some(pod) = view.pod(node) else { return };

    let line = match view.memory_kill(finding.cause, node) {
        Some(kill) if pod.state == PodState::Running => {
            format!("{} was restarted; Kubernetes reports \"OOMKilled\"{}", place(pod), limit_clause(kill))
        }
        _ => describe(pod),
    };
    if !finding.evidence.contains(&line) {
        // An alert shows only the first lines.
        let position = finding.evidence.len().min(2);
        finding.evidence.insert(position, line);
    }
}
