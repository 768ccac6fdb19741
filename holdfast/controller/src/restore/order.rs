//! PURE. An operator's order to restore a backup, and what it still needs of each pod.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The nodes derive the new cluster's id and their own incarnations from it.
    pub id: String,
    /// The uid of the StatefulSet for which the order was given.
    pub installation: String,
    /// The backup, in the controller's pod.
    pub file: PathBuf,
    /// Its SHA-256, in hexadecimal.
    pub checksum: String,
    /// The ordinals of the new cluster's members.
    pub nodes: BTreeSet<u32>,
    pub keeps_maintenance: bool,
    pub phase: Phase,
    /// What the controller waits for, for people to read.
    pub waits_for: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The controller has not begun. The nodes ignore the order.
    Ordered,
    /// The controller offers the backup, and every node restores it at its next start.
    Restoring { uses_tls: bool },
    /// The new cluster serves. The order stays, so that a repeated command does not restore twice.
    Finished { at: Timestamp },
}

impl Order {
    pub fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Finished { .. })
    }
}

/// How a restore has ended on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    pub order_id: String,
    /// Why the last attempt has failed. `None` if the node has the backup.
    pub failure: Option<String>,
}

/// What a pod is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodStage {
    Absent,
    /// Its init container has not ended, so it will see the order.
    Entering,
    Running,
    Stopping,
}

/// What the restore needs of one pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Need {
    Nothing,
    /// The pod must be replaced, because its node runs on the old data.
    Restart,
    /// The controller waits. The text follows the node's name.
    Wait(String),
}

/// `stage` must have been read before `report`. A pod that has just been restored would otherwise be restarted.
pub fn need(stage: PodStage, report: Option<&NodeReport>) -> Need {
    let failure = match report {
        Some(NodeReport { failure: None, .. }) => return Need::Nothing,
        Some(NodeReport { failure, .. }) => failure.as_deref(),
        None => None,
    };

    match (stage, failure) {
        (PodStage::Running, _) => Need::Restart,
        (PodStage::Stopping, _) => Need::Wait("is stopping".into()),
        (PodStage::Absent, _) => Need::Wait("has no pod".into()),
        (PodStage::Entering, Some(failure)) => Need::Wait(format!("can't restore the backup: {failure}")),
        (PodStage::Entering, None) => Need::Wait("has yet to restore the backup".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_runs_without_the_backup_is_restarted() {
        let restored = NodeReport { order_id: "1".into(), failure: None };
        let failed = NodeReport { order_id: "1".into(), failure: Some("the disk is full".into()) };

        assert_eq!(need(PodStage::Running, None), Need::Restart);
        assert_eq!(need(PodStage::Running, Some(&failed)), Need::Restart);
        assert_eq!(need(PodStage::Running, Some(&restored)), Need::Nothing);
        for stage in [PodStage::Absent, PodStage::Entering, PodStage::Stopping] {
            assert!(matches!(need(stage, None), Need::Wait(_)));
            assert!(matches!(need(stage, Some(&failed)), Need::Wait(_)));
        }
    }
}
