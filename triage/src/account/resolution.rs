//! The sentence that says how things stand once an incident has ended.
//!
//! An incident also ends when its node is removed, or when another incident takes its place. So a node is said to be
//! well again only if it takes part in the cluster now.

use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::bytes;
use crate::fault::cause::Cause::{self, *};
use program::headline::{fill, in_words};
use std::collections::BTreeMap;

/// What a resolution needs to know of the cluster as it is now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Present {
    /// The nodes that take part in the cluster, each with the free bytes on its disk.
    free_bytes_by_node: BTreeMap<String, u64>,
    node_count: usize,
    accepts_tasks: bool,
}

impl Present {
    pub fn of(view: &ClusterView) -> Present {
        let working = view.reporting().filter(|(node, _)| node.takes_part());
        let free_bytes =
            working.map(|(node, report)| (node.name().to_owned(), report.resources.disk_free_bytes));
        Present {
            free_bytes_by_node: free_bytes.collect(),
            node_count: view.nodes.len(),
            accepts_tasks: view.service.state.accepts_tasks(),
        }
    }

    /// The sentence for an incident that has ended, such as "node-3 is running again". `None` if the observer knows only
    /// that it no longer sees the incident.
    pub fn resolution(&self, cause: Cause, nodes: &[String]) -> Option<String> {
        if nodes.is_empty() {
            return if self.accepts_tasks { sentence_for_cluster(cause).map(str::to_owned) } else { None };
        }

        // Nothing is said unless every node of the incident takes part in the cluster again.
        let free_bytes: Option<Vec<u64>> =
            nodes.iter().map(|node| self.free_bytes_by_node.get(node).copied()).collect();
        let least_free = bytes(free_bytes?.into_iter().min()?);

        // The template chooses its verbs by the number of nodes, however they are named afterwards.
        let sentence = fill(template_for_nodes(cause)?, "NODE", nodes, "");
        let sentence = if nodes.len() > 2 && nodes.len() == self.node_count {
            sentence.replace(&in_words(nodes), &format!("all {} nodes", nodes.len()))
        } else {
            sentence
        };

        Some(match cause {
            DiskFull | DiskLow if nodes.len() > 1 => format!("{sentence} (at least {least_free} free)"),
            DiskFull | DiskLow => format!("{sentence} ({least_free} free)"),
            _ => sentence,
        })
    }
}

fn template_for_nodes(cause: Cause) -> Option<&'static str> {
    Some(match cause {
        CannotStart | CrashLoop | Crashed | Stopped => "NODE [is|are] running again",
        KeepsCrashing => "NODE [has|have] run for several minutes without a crash",
        Hung | ThreadStuck | BadReport => "NODE [answers|answer] again",
        DiskFull | DiskLow => "NODE [has|have] space again",
        DiskFailing | DiskStalled => "NODE can write to [its disk|their disks] again",
        Cpu => "NODE [gets|get] enough CPU time again",
        Memory => "NODE [has|have] enough memory again",
        Descriptors | Connections => "NODE [accepts|accept] new connections again",
        Unreachable | Names | AddressMismatch | ClientPath => "NODE can be reached again",
        Certificate => "NODE [has a valid certificate|have valid certificates] again",
        Partition | FaultyLink | SecretDiffers => "NODE [is|are] connected to the cluster again",
        DataRemoved | LogDamaged | LogDiffers | StateDiffers => "NODE [has|have] the cluster's data again",
        DatabaseDamaged | DatabaseUnavailable => "NODE [has|have] a working history database again",
        StrayCluster | TwoClusters => "NODE [is|are] in one cluster with the others again",
        Lagging => "NODE [has|have] caught up with the leader",
        ClockOffset => "NODE [has|have] the same time as the others again",
        Unguarded => "NODE [has|have] a recovery daemon again",
        _ => return None,
    })
}

fn sentence_for_cluster(cause: Cause) -> Option<&'static str> {
    Some(match cause {
        NoLeader | RepeatedElections | SlowNetwork => "the cluster has a leader again, and accepts tasks",
        Unknown | Unreachable | TaskLimit => "the cluster accepts tasks again",
        ClientPath => "clients can reach the cluster again",
        ClockOffset => "the nodes' clocks agree again",
        RecoveryDown => "a recovery daemon is running again",
        _ => return None,
    })
}
