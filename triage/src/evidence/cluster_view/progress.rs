//! PURE. When each node's long work last made progress, and how complete its history is.
//!
//! *Long work* is an operation that takes longer the more data there is, such as a backup or copying the history. It has
//! a status text, and any change of that text counts as progress. An observer that sees a text for the first time can't
//! know its age, and counts from that moment.

use super::{ClusterView, NodeView, reporting};
use crate::evidence::report::{Span, seconds_between};
use crate::evidence::storage;
use api::cluster::Operation;
use api::history::{HistoryState, HistoryStatus};
use jiff::Timestamp;
use std::collections::BTreeMap;

/// The operation id under which the copying of the history is tracked.
const HISTORY: &str = "history";
/// Copying that makes no progress for this long is blocked. Releases up to 0.1.1 never report that themselves.
const BLOCKED_SECONDS: f64 = 600.0;

/// The text of each piece of work and when it was first seen, by node and operation id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkProgress(BTreeMap<(String, String), (String, Timestamp)>);

impl WorkProgress {
    /// The progress after one more round. A node that misses a round keeps its entries.
    pub(super) fn after(&self, nodes: &[NodeView], at: Timestamp) -> Self {
        let mut next = self.0.clone();
        next.retain(|(name, _), _| nodes.iter().any(|node| node.name() == name && node.report.is_none()));
        for (node, report) in reporting(nodes) {
            let history = storage::history(report);
            let copy = storage::is_copying(&history).then_some((HISTORY, &history.detail));
            for (id, detail) in storage::long_work(report).map(|work| (&*work.id, &work.detail)).chain(copy) {
                let key = (node.name().to_owned(), id.to_owned());
                // A new process reuses the ids, so the boot nonce is part of the text and a restart counts as progress.
                let text = format!("{} {detail}", report.status.boot_nonce);
                let since =
                    self.0.get(&key).filter(|(known, _)| *known == text).map_or(at, |(_, since)| *since);
                next.insert(key, (text, since));
            }
        }
        WorkProgress(next)
    }
}

impl ClusterView {
    fn seconds_unchanged(&self, node: &str, id: &str) -> Option<f64> {
        let (_, since) = self.progress.0.get(&(node.to_owned(), id.to_owned()))?;
        Some(seconds_between(*since, self.at))
    }

    /// For how long an operation has made no progress. If it reports no progress at all, this is its whole duration.
    pub fn seconds_without_progress(&self, node: &str, operation: &Operation) -> f64 {
        self.seconds_unchanged(node, &operation.id).unwrap_or(operation.duration_seconds)
    }

    /// The history of a node that reports.
    pub fn history_of(&self, node: &str) -> Option<HistoryStatus> {
        let history = storage::history(self.report_of(node)?);
        if self.seconds_unchanged(node, HISTORY).is_some_and(|seconds| seconds >= BLOCKED_SECONDS) {
            let detail = format!("no progress was seen for {} ({})", Span(BLOCKED_SECONDS), history.detail);
            return Some(HistoryStatus::new(HistoryState::Blocked, detail));
        }
        Some(history)
    }

    /// One of these nodes whose history is incomplete, preferably one that needs an operator.
    pub fn partial_history<'a>(&self, nodes: &'a [String]) -> Option<(&'a str, HistoryStatus)> {
        let members = nodes.iter().filter(|node| !self.non_members.contains(node));
        let known = members.filter_map(|node| Some((node.as_str(), self.history_of(node)?)));
        known
            .filter(|(_, history)| !history.is_whole())
            .max_by_key(|(_, history)| storage::needs_operator(history))
    }

    /// Whether a rebuild or force-sync would make the node discard a history that no peer is known to hold in full.
    pub fn repair_would_lose_history(&self, node: &str) -> bool {
        // Only an earlier release, which does not track its history, would discard it.
        let Some(target) = self.report_of(node) else { return false };
        if storage::tracks_history(target) {
            return false;
        }

        let peer_has_full_history = self.reporting().any(|(peer, report)| {
            peer.name() != node
                && peer.takes_part()
                && report.status.cluster_id == target.status.cluster_id
                && report.db.healthy
                && storage::history(report).is_whole()
        });
        !peer_has_full_history
    }
}
