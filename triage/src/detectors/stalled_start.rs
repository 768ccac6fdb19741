//! Stalled start: a node that is starting has read and written nothing for too long.
//!
//! A start takes as long as the node's data and its disk make it. So its length is no incident, as long as the node
//! reports progress and stays below [`LONGEST_START_SECONDS`].
//! A process that does not answer at all is the matter of the `deadlock` detector.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::report::{Span, bytes};
use crate::fault::detail::Detail;
use crate::fault::finding::Severity;
use api::start::{STARTING, StartProgress};

/// A start that still reads after this time may be in a loop, or on a disk that is as good as dead.
pub const LONGEST_START_SECONDS: f64 = 1_800.0;

/// A finding for each node whose start has stood still for `operation_seconds`, or does not end.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    now.nodes.iter().filter_map(|node| of_node(node, now, window, limits)).collect()
}

fn of_node(node: &NodeView, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let name = node.name();
    let start = stalled_start(node, limits)?;
    let held = window.held(now, |then| then.node(name).and_then(|it| stalled_start(it, limits)).is_some());
    if !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    let activity = start.stage.activity();
    let evidence = if stands_still(start, limits) {
        let still = Span(start.still_ms as f64 / 1e3);
        format!("{name} is {activity}, and has read and written nothing for {still}")
    } else {
        let longest = Span(LONGEST_START_SECONDS);
        format!("{name} is still {activity} after {longest}, and has read and written {}", bytes(start.bytes))
    };

    let severity = if now.leader.is_some() { Severity::Warning } else { Severity::Critical };
    let finding =
        Finding::new(Cause::OperationOverdue, severity, held, vec![name.to_owned()], vec![evidence]);
    Some(finding.with_detail(Detail::StalledStart(start.stage)))
}

/// The progress of the node's start, if that start stands still or has taken longer than [`LONGEST_START_SECONDS`].
fn stalled_start(node: &NodeView, limits: &Limits) -> Option<StartProgress> {
    let start = node.facts.start?;
    let report = node.report.as_ref()?;

    // Uptime measures only a first start: a process that rejoins, or has waited for its peers, reads its log
    // long after it began.
    let is_first_start =
        report.progress.raft_turns == 0 && report.status.role_detail.as_deref() == Some(STARTING);
    let is_endless = is_first_start && report.status.uptime_seconds >= LONGEST_START_SECONDS;
    (stands_still(start, limits) || is_endless).then_some(start)
}

fn stands_still(start: StartProgress, limits: &Limits) -> bool {
    start.still_ms as f64 / 1e3 >= limits.operation_seconds
}
