//! PURE. Finds the *symptoms* in a round of reports: signs that a node is unhealthy, which no finding explains.

use api::cluster::HealthStatus;
use triage::evidence::cluster_view::Standing;
use triage::observer::Round;
use triage::{Cause, ClusterView, NodeView};

/// The health checks of a node that are not treated as symptoms of that node. They concern the whole cluster, or compare
/// the node with its peers.
const IGNORED_HEALTH_CHECKS: [&str; 3] = ["leader", "maintenance", "clock"];

/// Returns true if an incident with this cause can explain why a node is unhealthy.
///
/// An incident about a condition, a setting or the protection may stay open for weeks, and must not hide symptoms.
pub fn can_explain_symptoms(cause: Cause) -> bool {
    !matches!(cause, Cause::Condition | Cause::SettingsDiffer) && !cause.is_about_protection()
}

/// Returns true if the round shows trouble that no finding explains, so that watching for longer may find its cause.
/// Nodes that were stopped on purpose don't count.
pub fn is_unexplained(round: &Round) -> bool {
    let explaining_findings =
        Vec::from_iter(round.findings.iter().filter(|finding| can_explain_symptoms(finding.cause)));

    // General trouble counts as explained if there is any explaining finding, whichever node it names.
    if has_general_trouble(&round.view) && explaining_findings.is_empty() {
        return true;
    }

    // A node's symptom is explained only by a finding that names this node.
    let is_explained = |name: &str| explaining_findings.iter().any(|finding| finding.names(name));
    symptoms(round, is_explained).iter().any(|symptom| symptom.node.stopped_at.is_none())
}

/// Returns true if the cluster does not serve, its work has stalled, a recovery daemon is silent, or a node has not
/// passed its probe. A probe is a test that does what a new client would do.
fn has_general_trouble(view: &ClusterView) -> bool {
    let misses_daemon = view.live_daemons().len() < view.daemons().len();
    let fails_probe = |node: &NodeView| node.probe.as_ref().is_none_or(|probe| probe.failure.is_some());
    let has_failed_probe = view.nodes.iter().any(|node| node.stopped_at.is_none() && fails_probe(node));
    view.service.is_out() || view.service.work_stalled || misses_daemon || has_failed_probe
}

/// A sign that a node is unhealthy.
pub struct Symptom<'a> {
    pub node: &'a NodeView,
    pub description: String,
}

/// Returns a symptom for each unhealthy node, except the nodes for whose name `is_explained` is true.
pub fn symptoms(round: &Round, is_explained: impl Fn(&str) -> bool + Copy) -> Vec<Symptom<'_>> {
    let mut symptoms = Vec::new();
    for node in &round.view.nodes {
        if !is_explained(node.name())
            && let Some(description) = first_symptom(node, round, is_explained)
        {
            symptoms.push(Symptom { node, description });
        }
    }
    symptoms
}

/// Describes the first symptom that is found on a node. Returns `None` if the node looks healthy.
fn first_symptom(node: &NodeView, round: &Round, is_explained: impl Fn(&str) -> bool) -> Option<String> {
    let Round { view, limits, .. } = round;
    let report = match &node.report {
        Some(report) if node.takes_part() => report,
        _ => return Some(describe_absence(node, view)),
    };

    for check in &report.health.checks {
        let is_ignored = IGNORED_HEALTH_CHECKS.contains(&check.name.as_str());
        if check.status != HealthStatus::Ok && !is_ignored {
            return Some(format!("{}: {}", check.name, check.detail));
        }
    }

    // A bad link counts against this node only if the peer reports, and has no incident that explains the link.
    for peer in &report.status.peers {
        let is_peer_well = !is_explained(&peer.node_id) && view.report_of(&peer.node_id).is_some();
        // The limit for acknowledging an entry is also the limit for a link's round trip.
        let is_link_slow = peer.rtt_ms.is_some_and(|rtt_ms| rtt_ms > limits.ack_p99_ms);
        let is_link_bad = !peer.reachable || is_link_slow;
        if is_peer_well && is_link_bad {
            return Some(format!("its link to {} is down or slow", peer.node_id));
        }
    }

    if let Some(lag) = view.lag_entries(node.name())
        && lag > limits.lag_entries
    {
        return Some(format!("is {lag} entries behind"));
    }

    let repair = view.repairs().find(|repair| repair.nodes.iter().any(|name| name == node.name()))?;
    Some(format!("a recovery daemon reports {}: {}", repair.cause, repair.explanation))
}

/// Describes a node that gave no report, or whose role takes no part in replication.
fn describe_absence(node: &NodeView, view: &ClusterView) -> String {
    let role_detail = node.report.as_ref().and_then(|report| report.status.role_detail.as_ref());
    let detail = role_detail.map(|why| format!(": {why}")).unwrap_or_default();

    match (view.standing(node), &node.failure) {
        (Standing::Unknown, Some(failure)) => format!("gave no report: {failure}"),
        (standing, _) => format!("is {}{detail}", standing.as_str()),
    }
}
