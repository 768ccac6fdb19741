//! Service outage: clients are not served, whatever the cause.
//!
//! The diagnosis folds this into the cause if a detector knows one. What is left is "cause unknown", with the
//! errors that clients get. The headline does not wait for this finding.

use super::{Cause, Finding, Limits, Window};
use crate::detectors::finding::Severity;
use crate::evidence::cluster_view::{ClusterView, NodeState, NodeView};
use crate::evidence::report::shorten;

/// The time that the other detectors get to name a cause.
const HOLD_SECONDS: f64 = 8.0;
/// How long a voter may take to start or to rejoin.
const RETURN_SECONDS: f64 = 50.0;

/// One finding for the cluster, or one for each node that fails its own clients.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    if let Some(finding) = of_cluster(now, window, limits) {
        return vec![finding];
    }
    now.nodes.iter().filter_map(|node| of_node(node, now, window, limits)).collect()
}

/// An outage of the whole cluster that has lasted, and that is neither ending nor about to get a cause.
fn of_cluster(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    // Leave out rounds in which a quorum is up but elects no leader: `term_divergence` reports those.
    let held = window.held(now, |then| {
        let elects_nobody = then.quorum.is_met() && then.leaders.is_empty() && then.leader.is_none();
        then.service.is_out() && !elects_nobody
    });

    // A cluster that has had no leader lately may be starting, so its outage must last longer.
    let has_served = window.recent(now, RETURN_SECONDS).any(|s| s.leader.is_some());
    let seconds = if has_served { HOLD_SECONDS } else { RETURN_SECONDS };

    // Report nothing while the outage may be about to end: a voter has come back, the leader has just stopped refusing
    // tasks, or the missing quorum waits for a node that is starting.
    if window.recent(now, HOLD_SECONDS).any(|then| has_improved(then, now)) {
        return None;
    }
    if !leader_refuses_tasks(now) && window.recent(now, HOLD_SECONDS / 4.0).any(leader_refuses_tasks) {
        return None;
    }
    if !now.quorum.is_met() && now.nodes.iter().any(has_just_started) {
        return None;
    }

    // Report nothing either if a voter has only just gone down. The findings about that voter have ended, and its crash
    // is not confirmed yet, so the cause is unknown only for a moment.
    let mut unconfirmed = window.back_from(now).take(limits.confirmations.saturating_sub(1) as usize);
    if unconfirmed.any(|then| has_lost_voter(then, now)) {
        return None;
    }

    if !held.at_least(limits.confirmations, seconds) || now.quorum.voters.is_empty() {
        return None;
    }

    let errors = now.nodes.iter().filter_map(error_of).take(8);
    let evidence = std::iter::once(now.service.headline.clone()).chain(errors).collect();
    Some(Finding::new(Cause::Unknown, Severity::Critical, held, Vec::new(), evidence))
}

/// A voter that fails its own clients while the cluster has no outage.
fn of_node(node: &NodeView, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    // Skip a node that is starting. A start may take long while it makes progress, and `stalled_start` reports the rest.
    if node.facts.start.is_some() {
        return None;
    }

    let name = node.name();
    let has_failed = |node: &NodeView| node.role() == Some(api::cluster::Role::Failed);
    let held = window.held(now, |then| {
        let Some(node_then) = then.node(name) else { return false };

        // The streak starts again when the node leaves the role `failed`, or begins or ceases to take part in the cluster.
        let has_left_failed = has_failed(node_then) && !has_failed(node);
        let is_same_phase = !has_left_failed && node_then.takes_part() == node.takes_part();
        let fails_clients = error_of(node_then).is_some() && node_then.facts.start.is_none();
        is_same_phase && fails_clients && then.is_voter(name) && !then.service.is_out()
    });

    // A voter's process that runs on the data of a removed member is not on its way back.
    let is_returning = !node.takes_part() && node.role() != Some(api::cluster::Role::Removed);
    let seconds = if is_returning { RETURN_SECONDS } else { HOLD_SECONDS };
    held.at_least(limits.confirmations, seconds).then(|| {
        let evidence = Vec::from_iter(error_of(node));
        Finding::new(Cause::Unknown, Severity::Warning, held, vec![name.to_owned()], evidence)
    })
}

/// True while a new process is within its time to start. An outage that waits for it is no incident yet.
fn has_just_started(node: &NodeView) -> bool {
    let is_young = node.report.as_ref().is_some_and(|report| report.status.uptime_seconds < RETURN_SECONDS);
    node.starting_since.is_some() || (node.facts.start.is_some() && is_young)
}

/// Whether the leader reports a reason to refuse tasks. An outage outlasts that reason by a moment, because submissions
/// count as failing until the first one succeeds.
fn leader_refuses_tasks(view: &ClusterView) -> bool {
    view.acting_leader()
        .and_then(|(leader, _)| leader.service.as_ref())
        .is_some_and(|service| service.refuses.is_some())
}

/// Whether a voter has gone down since `then`.
fn has_lost_voter(then: &ClusterView, now: &ClusterView) -> bool {
    let is_down = |view: &ClusterView, voter: &str| {
        view.node(voter).is_some_and(|node| matches!(node.state, NodeState::Down { .. }))
    };
    now.quorum.voters.iter().any(|voter| is_down(now, voter) && !is_down(then, voter))
}

/// Whether a voter has come back since `then`, or one that the quorum lacked is on its way.
fn has_improved(then: &ClusterView, now: &ClusterView) -> bool {
    let nodes_down = |view: &ClusterView| {
        view.nodes.iter().filter(|node| matches!(node.state, NodeState::Down { .. })).count()
    };
    let is_node_returning =
        nodes_down(now) < nodes_down(then) || now.reporting().count() > then.reporting().count();
    let more_voters_store_writes = now.quorum.copies.len() > then.quorum.copies.len();
    more_voters_store_writes || (!then.quorum.is_met() && is_node_returning)
}

/// What clients of this node are told, if it fails them.
fn error_of(node: &NodeView) -> Option<String> {
    let status = &node.report.as_ref()?.status;
    let error = if node.takes_part() {
        let service = node.service.as_ref()?;
        if status.maintenance.enabled || service.failing_ms == 0 {
            return None;
        }
        format!("clients of {} get: {}", node.name(), service.last_error.as_ref()?)
    } else if let Some(start) = node.facts.start {
        format!("{} is starting, and is still {}", node.name(), start.stage.activity())
    } else {
        format!(
            "{} is {}: {}",
            node.name(),
            status.role,
            status.role_detail.as_deref().unwrap_or("no reason given")
        )
    };
    Some(shorten(&error, 400))
}
