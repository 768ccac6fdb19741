//! IO: asks a node whose state has diverged which of its data differ from another node's. The node keeps the result of
//! that comparison, so it can still answer after its repair.

use super::{IncidentRecord, MARGIN};
use crate::shared::Shared;
use api::divergence::DivergenceReport;
use std::sync::Arc;
use std::time::Duration;
use triage::{Cause, FaultKind};

/// The shortest time between two requests to a node.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// The size limit of a node's answer.
const ANSWER_BYTES: usize = 1 << 20;

/// Whether the incident is a divergence that concerns `node` and still lacks that node's comparison. An incident that
/// names no node concerns every node.
pub(super) fn lacks_comparison(record: &IncidentRecord, node: &str) -> bool {
    (record.kind == FaultKind::StateDivergence || record.cause == Some(Cause::LogDiffers))
        && (record.nodes.is_empty() || record.nodes.iter().any(|name| name == node))
        && record.divergences.iter().all(|comparison| comparison.node != node)
}

/// Periodically fetches the comparisons that recent incidents lack, until the monitor stops.
pub(crate) async fn follow(shared: Arc<Shared>) {
    while shared.end.run_until_cancelled(tokio::time::sleep(ASK_EVERY.max(shared.interval))).await.is_some() {
        let Some(model) = shared.latest_model() else { continue };
        // An incident is recent if it is open, has just ended, or was partly missed by the monitor.
        let is_recent = |record: &IncidentRecord| {
            record
                .ended_at
                .is_none_or(|end| model.view.at <= end + MARGIN * 4 || record.impact.unobserved_seconds > 0.0)
        };
        for (node, _) in model.view.reporting() {
            let Some(record) = model
                .records
                .iter()
                .find(|record| is_recent(record) && lacks_comparison(record, node.name()))
            else {
                continue;
            };
            let path = format!("/api/health/divergence?compare={}", record.ended_at.is_none());
            if let Ok(DivergenceReport { last }) = shared.reader.ask(node, &path, ANSWER_BYTES).await {
                shared.divergences.lock().extend(last);
            }
        }
    }
}
