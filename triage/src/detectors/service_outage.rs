//! Service outage: clients are not served, whatever the cause.
//!
//! The diagnosis folds this into the cause if a detector knows one. What is left is "cause unknown", with the
//! errors that clients get. The headline does not wait for this finding.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, LASTING_OUTAGE, NodeState, NodeView};
use crate::evidence::report::shorten;
use crate::fault::finding::Severity;

/// How long clients must fail before that is a finding. This gives the other detectors time to name a cause.
const OUTAGE_SECONDS: f64 = LASTING_OUTAGE.as_secs() as f64;
/// How long a voter may take to start or to rejoin.
const RETURN_SECONDS: f64 = 50.0;
/// For how long an outage may go on after the leader has stopped refusing tasks. Submissions count as failing until the
/// first one succeeds.
const AFTER_REFUSAL_SECONDS: f64 = OUTAGE_SECONDS / 4.0;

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
    let seconds = if has_served { OUTAGE_SECONDS } else { RETURN_SECONDS };
    if !held.at_least(limits.confirmations, seconds) || now.quorum.voters.is_empty() {
        return None;
    }

    if may_be_ending(now, window) || has_unconfirmed_crash(now, window, limits) {
        return None;
    }

    let errors = now.nodes.iter().filter_map(error_of).take(8);
    let evidence = std::iter::once(now.service.headline.clone()).chain(errors).collect();
    Some(Finding::new(Cause::Unknown, Severity::Critical, held, Vec::new(), evidence))
}

/// Whether the outage may be about to end by itself.
fn may_be_ending(now: &ClusterView, window: &Window) -> bool {
    let is_voter_returning = window.recent(now, OUTAGE_SECONDS).any(|then| has_improved(then, now));
    let has_just_stopped_refusing =
        !leader_refuses_tasks(now) && window.recent(now, AFTER_REFUSAL_SECONDS).any(leader_refuses_tasks);
    let waits_for_starting_node = !now.quorum.is_met() && now.nodes.iter().any(has_just_started);
    is_voter_returning || has_just_stopped_refusing || waits_for_starting_node
}

/// Whether a voter went down so recently that its crash is not a finding yet.
///
/// Suppose that a hung voter causes the outage, and is then killed. The finding about the hang ends at once, but the
/// finding about the crash needs `limits.confirmations` rounds. In between, the cause only seems to be unknown.
fn has_unconfirmed_crash(now: &ClusterView, window: &Window, limits: &Limits) -> bool {
    let unconfirmed_rounds = limits.confirmations.saturating_sub(1) as usize;
    window.back_from(now).take(unconfirmed_rounds).any(|then| has_lost_voter(then, now))
}

/// A voter that fails its own clients while the cluster has no outage.
fn of_node(node: &NodeView, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    // Skip a node that is starting. A start may take long while it makes progress, and `stalled_start` reports the rest.
    if node.facts.start.is_some() {
        return None;
    }

    let name = node.name();
    let held = window.held(now, |then| {
        let Some(node_then) = then.node(name) else { return false };
        let fails_clients = error_of(node_then).is_some() && node_then.facts.start.is_none();
        fails_clients && !has_changed_role(node_then, node) && then.is_voter(name) && !then.service.is_out()
    });

    // A voter that takes no part in the cluster may be on its way back, so it gets more time. That is not so for the
    // role `removed`, in which the process runs on the data of a removed member.
    let is_returning = !node.takes_part() && node.role() != Some(api::cluster::Role::Removed);
    let seconds = if is_returning { RETURN_SECONDS } else { OUTAGE_SECONDS };
    held.at_least(limits.confirmations, seconds).then(|| {
        let evidence = Vec::from_iter(error_of(node));
        Finding::new(Cause::Unknown, Severity::Warning, held, vec![name.to_owned()], evidence)
    })
}

/// Whether the node's role has changed so much that its earlier failures don't count toward the present streak: it has
/// left the role `failed`, or it has begun or ceased to take part in the cluster.
fn has_changed_role(then: &NodeView, now: &NodeView) -> bool {
    let is_failed = |node: &NodeView| node.role() == Some(api::cluster::Role::Failed);
    (is_failed(then) && !is_failed(now)) || then.takes_part() != now.takes_part()
}

/// Whether the node's process is new, and still within its time to start.
fn has_just_started(node: &NodeView) -> bool {
    let is_young = node.report.as_ref().is_some_and(|report| report.status.uptime_seconds < RETURN_SECONDS);
    node.starting_since.is_some() || (node.facts.start.is_some() && is_young)
}

/// Whether the leader reports a reason to refuse tasks.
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
