//! PURE. Finds the members that had the cluster's data, and then started on an empty data directory.
//!
//! A node measures its data directory before it talks to its peers, and reports that size for the next ten seconds. So an
//! observer sees the empty directory even if the node is refilled within one round.
//!
//! Invariant: a repair is never mistaken for an empty start, because every repair keeps the old files in quarantine,
//! within the data directory.

use super::{ClusterView, NodeView};
use crate::evidence::report::seconds_between;
use api::cluster::Report;
use api::service::Reason;
use jiff::Timestamp;
use std::collections::BTreeMap;

/// A new data directory holds about 17 KiB. One that was ever used holds a log and a ballast file, each larger than this.
const EMPTY_BYTES: u64 = 128 << 10;
/// For how long an empty start is remembered, unless the node is restarted before.
const REMEMBERED_SECONDS: f64 = 3_600.0;

/// By node name, the data that each node had when it last reported, and the empty starts that were seen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct EmptyStarts {
    last_data: BTreeMap<String, HeldData>,
    pub(super) starts: BTreeMap<String, EmptyStart>,
}

/// The data directory of a healthy member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldData {
    pub cluster_id: String,
    pub data_bytes: u64,
    /// The size of its file system.
    pub disk_bytes: u64,
    boot_nonce: String,
}

/// A process that found its data directory empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EmptyStart {
    pub before: HeldData,
    /// The size of the file system that it started on.
    pub disk_bytes: u64,
    seen_at: Timestamp,
    boot_nonce: String,
}

impl EmptyStart {
    /// Whether the data directory is on another file system now. The size of some, such as ZFS, varies a little.
    pub fn is_on_other_disk(&self) -> bool {
        let is_measured = self.disk_bytes > 0 && self.before.disk_bytes > 0;
        is_measured && self.disk_bytes.abs_diff(self.before.disk_bytes) > self.before.disk_bytes / 10
    }
}

impl EmptyStarts {
    /// What is known after this round.
    pub(super) fn after(&self, view: &ClusterView) -> EmptyStarts {
        let mut next = EmptyStarts::default();

        // Forget the nodes that were removed from the cluster. Such a node is a new member when it returns.
        for node in view.nodes.iter().filter(|node| !view.non_members.iter().any(|name| name == node.name()))
        {
            if let Some(data) = self.data_to_remember(node) {
                next.last_data.insert(node.name().to_owned(), data);
            }
            if let Some(start) = self.empty_start_of(node, view.at) {
                next.starts.insert(node.name().to_owned(), start);
            }
        }
        next
    }

    /// The data that the node has in this round. Without a measurement, the previous entry is kept.
    fn data_to_remember(&self, node: &NodeView) -> Option<HeldData> {
        let Some(report) = measured(node) else { return self.last_data.get(node.name()).cloned() };

        // If a running node loses its data, that data is forgotten here, so its next start is not reported. The loss is
        // already an incident, and an empty start is the remedy.
        let is_intact =
            node.takes_part() && report.log.healthy && node.obstacle(Reason::DataRemoved).is_none();
        if !is_intact || report.resources.data_dir_bytes < EMPTY_BYTES {
            return None;
        }

        Some(HeldData {
            cluster_id: report.status.cluster_id.clone()?,
            data_bytes: report.resources.data_dir_bytes,
            disk_bytes: report.resources.disk_total_bytes,
            boot_nonce: report.status.boot_nonce.clone(),
        })
    }

    /// The empty start of the node's present process. It is either remembered, or found in this round: a new process
    /// reports an empty directory where the previous process had data.
    fn empty_start_of(&self, node: &NodeView, now: Timestamp) -> Option<EmptyStart> {
        let known = self
            .starts
            .get(node.name())
            .filter(|start| seconds_between(start.seen_at, now) < REMEMBERED_SECONDS);
        let Some(report) = measured(node) else { return known.cloned() };

        let boot_nonce = &report.status.boot_nonce;
        if let Some(start) = known.filter(|start| start.boot_nonce == *boot_nonce) {
            return Some(start.clone());
        }

        let before = self.last_data.get(node.name())?;
        if before.boot_nonce == *boot_nonce || report.resources.data_dir_bytes >= EMPTY_BYTES {
            return None;
        }
        Some(EmptyStart {
            before: before.clone(),
            disk_bytes: report.resources.disk_total_bytes,
            seen_at: now,
            boot_nonce: boot_nonce.clone(),
        })
    }
}

/// The node's report, once it has measured its data directory. Early in a start, it reports a size of zero.
fn measured(node: &NodeView) -> Option<&Report> {
    node.report.as_ref().filter(|report| report.resources.data_dir_bytes > 0)
}
