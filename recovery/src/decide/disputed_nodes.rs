//! PURE. Remembers which nodes had different data, until they have been seen to agree.
//!
//! Nodes can be compared only at a log index that both have applied and still have a checksum for. One observation may
//! show a difference, and the next may have no common index. A difference that is no longer visible may therefore still
//! exist. So a node that differed stays *disputed* until its checksum equals the majority's.
//!
//! A difference is *unattributed* if its finding names no node, so that it is unknown which nodes are wrong. Every node
//! is then disputed.
//!
//! Invariant: a dispute can block a repair, but never causes one. The daemon repairs only what the current observation
//! shows.

use crate::audit::incident_history::IncidentHistory;
use crate::decide::verify::hashes_by_index;
use crate::observe::observation::Observation;
use std::collections::BTreeMap;
use triage::FaultKind;

/// The differences in data that were observed and have not been seen to end.
#[derive(Debug, Default)]
pub struct DisputedNodes {
    /// The disputed nodes, each with the index at which its difference was last seen.
    nodes: BTreeMap<String, DifferenceIndex>,
    /// The kind of the last unattributed difference, and the index at which it was seen.
    unattributed: Option<(FaultKind, DifferenceIndex)>,
    /// The kind and the nodes of each fault that was open when this daemon started. These faults count as findings of
    /// the first observation.
    inherited: Vec<(FaultKind, Vec<String>)>,
}

/// The commit index at which a difference was seen. It is kept per cluster, because two clusters' indexes are unrelated.
#[derive(Debug, Clone)]
struct DifferenceIndex {
    by_cluster: BTreeMap<String, u64>,
    /// The index to use for a cluster that did not report at that time.
    highest: u64,
}

impl DifferenceIndex {
    /// The index that applies to the cluster that `node` is in.
    fn for_node(&self, node: &str, observation: &Observation) -> u64 {
        let cluster_id = observation.report_of(node).and_then(|report| report.status.cluster_id.as_ref());
        *cluster_id.and_then(|id| self.by_cluster.get(id)).unwrap_or(&self.highest)
    }
}

fn is_difference_in_data(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::StateDivergence | FaultKind::LogCorruption)
}

impl DisputedNodes {
    /// The state of a daemon that has just started. It inherits the faults that are open in the audit.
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

        if !self.nodes.is_empty() {
            self.clear_ended_differences(observation);
        }
        self.add_differences(observation);
    }

    /// Clears each node that agrees with the majority again, or is no longer observed. An unattributed difference ends as
    /// soon as any majority agrees.
    fn clear_ended_differences(&mut self, observation: &Observation) {
        let agreed_indexes = agreements(observation);
        // An agreement at an index before the one where the difference showed proves nothing.
        let agrees_again = |node: &str, seen_at: &DifferenceIndex| {
            agreed_indexes.get(node).is_some_and(|index| *index >= seen_at.for_node(node, observation))
        };

        self.nodes
            .retain(|node, seen_at| observation.nodes.contains_key(node) && !agrees_again(node, seen_at));
        if let Some((_, seen_at)) = &self.unattributed
            && agreed_indexes.keys().any(|node| agrees_again(node, seen_at))
        {
            self.unattributed = None;
        }
    }

    /// Marks the nodes of each difference in this observation as disputed.
    fn add_differences(&mut self, observation: &Observation) {
        let inherited = std::mem::take(&mut self.inherited);
        let found = observation.findings.iter().map(|finding| (finding.kind, finding.nodes.clone()));
        for (kind, nodes) in found.chain(inherited).filter(|(kind, _)| is_difference_in_data(*kind)) {
            let seen_at = DifferenceIndex {
                by_cluster: observation.commit_indexes(),
                highest: observation.commit_index(),
            };
            if nodes.is_empty() {
                self.unattributed = Some((kind, seen_at.clone()));
                self.nodes.extend(observation.nodes.keys().map(|node| (node.clone(), seen_at.clone())));
            } else {
                self.nodes.extend(nodes.iter().map(|node| (node.clone(), seen_at.clone())));
            }
        }
    }

    /// Whether the node's data may differ from the majority's.
    pub fn contains(&self, node: &str) -> bool {
        self.nodes.contains_key(node)
    }

    /// The kind of the unattributed difference, if there is one.
    pub fn unattributed_difference(&self) -> Option<FaultKind> {
        self.unattributed.as_ref().map(|(kind, _)| *kind)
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
