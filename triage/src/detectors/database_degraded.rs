//! Database degraded: no damage is proven, but a node lacks history, or can't write or check its database.
//!
//! Replacing the file helps none of these, and may discard the last copy of the history. A copy that makes progress,
//! and a lag that the node makes up by itself, are no findings.

use super::measures::CATCH_UP_SECONDS;
use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::shorten;
use crate::evidence::storage;
use crate::fault::finding::Severity;
use api::history::HistoryState;

/// At most one finding for each node.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let undamaged = now.reporting().filter(|(_, report)| !storage::is_damaged(&report.db));
    let of_node = |name| {
        incomplete_history(name, now, window, limits)
            .or_else(|| unhealthy_database(name, now, window, limits))
    };
    undamaged.filter_map(|(node, _)| of_node(node.name())).collect()
}

/// Finds a node that lacks history, and can't complete it without an operator.
fn incomplete_history(name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let history = now.history_of(name).filter(storage::needs_operator)?;
    let cause = if history.state == HistoryState::Lost { Cause::HistoryLost } else { Cause::HistoryBlocked };
    let history_state =
        |view: &ClusterView| view.report_of(name).map(|report| storage::history(report).state);
    let state = history_state(now);
    let held = window.held(now, |view| history_state(view) == state);
    let evidence = vec![storage::describe(name, &history)];
    held.at_least(limits.confirmations, 0.0)
        .then(|| Finding::new(cause, Severity::Critical, held, vec![name.to_owned()], evidence))
}

/// Finds a node that can't check its database, or can't write it. A node that can't write gets a grace period in which
/// to catch up, unless it has given up on that.
fn unhealthy_database(name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let node = now.node(name)?;
    let report = node.report.as_ref().filter(|report| !report.db.healthy)?;

    let (cause, evidence, grace_seconds) = match storage::write_fault(&report.db) {
        None => (Cause::DatabaseUnchecked, storage::unfinished_checks(report, &node.facts).pop()?, 0.0),
        Some(fault) => {
            let has_given_up = report.db.details.get("mending_given_up").is_some_and(|value| value == true);
            let rebuild = storage::long_work(report).find(|work| work.kind == "rebuild_db");
            let grace_seconds = CATCH_UP_SECONDS + rebuild.map_or(0.0, |work| work.duration_seconds);
            let evidence = format!("{name} can't write its database: {}", shorten(fault, 300));
            (Cause::DatabaseUnavailable, evidence, if has_given_up { 0.0 } else { grace_seconds })
        }
    };
    // Count only rounds in which the node's disk accepts writes, so that the grace period starts once it can catch up.
    let held = window.held(now, |view| {
        view.node(name)
            .is_some_and(|node| node.persists() && node.report.as_ref().is_some_and(|r| !r.db.healthy))
    });
    held.at_least(limits.confirmations, grace_seconds)
        .then(|| Finding::new(cause, Severity::Warning, held, vec![name.to_owned()], vec![evidence]))
}
