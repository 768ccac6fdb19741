//! PURE. Nodes that had different data stay in doubt until they have been seen to agree.
//!
//! Nodes can be compared only at an index that both have applied and remember. One observation may show a difference,
//! and the next may have no common index. A difference that is no longer visible may therefore still exist.
//!
//! Invariant: doubt can block a repair, but never causes one. The daemon repairs only what the current observation shows.

use crate::audit::incident_history::IncidentHistory;
use crate::decide::verify::hashes_by_index;
use crate::observe::observation::Observation;
use std::collections::BTreeMap;
use triage::FaultKind;

/// The differences in data that were observed and have not been seen to end.
#[derive(Debug, Default)]
pub struct DisputedNodes {
    /// The nodes whose data may differ from the majority's. A node is cleared once it agrees at its index or a later one.
    nodes: BTreeMap<String, DisputeIndex>,
    /// A disagreement with no known culprit. It ends once a majority agrees at its index or a later one.
    undecided: Option<(FaultKind, DisputeIndex)>,
    /// The incidents that an earlier daemon left open. They count as findings of the first observation.
    inherited: Vec<(FaultKind, Vec<String>)>,
}

/// The commit index at which a difference was seen. It is kept per cluster, because two clusters' indexes are unrelated.
#[derive(Debug, Clone)]
struct DisputeIndex {
    by_cluster: BTreeMap<String, u64>,
    /// The index to use for a cluster that did not report at that time.
    highest: u64,
}

fn is_disagreement(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::StateDivergence | FaultKind::LogCorruption)
}

impl DisputedNodes {
    /// The doubts of a daemon that starts with what an earlier one left open.
    pub fn restore(history: &IncidentHistory) -> Self {
        DisputedNodes {
            inherited: history.open.values().map(|open| (open.kind, open.nodes.clone())).collect(),
            ..DisputedNodes::default()
        }
    }

    /// Clears the nodes that agree with the majority again, and adds those that differ in this observation.
    pub fn update(&mut self, observation: &Observation) {
        if observation.reports().next().is_none() {
            return;
        }

        // An agreement at an index before the one where the difference showed proves nothing.
        if !self.nodes.is_empty() {
            let agreed = agreements(observation);
            let agrees = |node: &str, dispute: &DisputeIndex| {
                let cluster =
                    observation.report_of(node).and_then(|report| report.status.cluster_id.as_ref());
                let from = cluster.and_then(|id| dispute.by_cluster.get(id)).unwrap_or(&dispute.highest);
                agreed.get(node).is_some_and(|index| index >= from)
            };
            self.nodes.retain(|node, dispute| observation.nodes.contains_key(node) && !agrees(node, dispute));
            self.undecided.take_if(|(_, dispute)| agreed.keys().any(|node| agrees(node, dispute)));
        }

        let inherited = std::mem::take(&mut self.inherited);
        let found = observation.findings.iter().map(|finding| (finding.kind, finding.nodes.clone()));
        for (kind, nodes) in found.chain(inherited).filter(|(kind, _)| is_disagreement(*kind)) {
            let dispute = DisputeIndex {
                by_cluster: observation.commit_indexes(),
                highest: observation.commit_index(),
            };
            // A disagreement that names no node puts every node in doubt.
            if nodes.is_empty() {
                self.undecided = Some((kind, dispute.clone()));
                self.nodes.extend(observation.nodes.keys().map(|node| (node.clone(), dispute.clone())));
            }
            self.nodes.extend(nodes.iter().map(|node| (node.clone(), dispute.clone())));
        }
    }

    /// Whether the node's data may differ from the majority's.
    pub fn contains(&self, node: &str) -> bool {
        self.nodes.contains_key(node)
    }

    /// The disagreement that has no known culprit.
    pub fn undecided(&self) -> Option<FaultKind> {
        self.undecided.as_ref().map(|(kind, _)| *kind)
    }
}

/// For each node, the highest index at which its checksum equals that of a majority of the voters.
fn agreements(observation: &Observation) -> BTreeMap<&str, u64> {
    let voters = observation.voters();
    let mut nodes_by_hashes: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (node, report) in observation.reports() {
        for (index, hashes) in hashes_by_index(&report.state_checksum) {
            nodes_by_hashes.entry((index, hashes)).or_default().push(node);
        }
    }

    let is_majority = |nodes: &[&str]| {
        voters.iter().filter(|voter| nodes.contains(&voter.as_str())).count() > voters.len() / 2
    };
    let agreed = nodes_by_hashes.into_iter().filter(|(_, nodes)| is_majority(nodes));
    // The indexes come in ascending order, so each node's highest index overwrites its lower ones.
    agreed.flat_map(|((index, _), nodes)| nodes.into_iter().map(move |node| (node, index))).collect()
}
