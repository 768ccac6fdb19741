//! PURE. What a daemon may report while the link of its own host loses packets.
//!
//! Its requests to the other hosts then time out at random. Healthy peers seem unreachable or hung, and a serving
//! cluster seems to have no majority. So the daemon reports only its link, and calls the service unknown.
//!
//! Invariant: this holds only while the rest of the cluster looks sound. Every member and a leader must have been heard
//! within [`RELAPSE`], and nothing else may explain an outage, such as repeated elections.

use crate::observe::observation::Observation;
use triage::evidence::cluster_view::NodeView;
use triage::evidence::episode::RELAPSE;
use triage::fault::cause::Property;
use triage::ledger::Ledger;
use triage::{Cause, ClusterView, Detail, Finding, Severity};

/// If the daemon looks through a lossy link, removes the link's effects from `findings`, and returns the view to report.
pub(super) fn discount(
    observation: &Observation,
    ledger: &Ledger,
    findings: &mut Vec<Finding>,
) -> Option<ClusterView> {
    let view = &*observation.cluster;

    // A daemon that guards several nodes is not behind the link of any one of them.
    let guarded = Vec::from_iter(observation.nodes.iter().filter(|(_, node)| node.startable));
    let [(own_node, _)] = guarded[..] else { return None };
    let is_own_link =
        |finding: &Finding| finding.cause == Cause::FaultyLink && finding.nodes == [own_node.as_str()];
    // Heavy loss can keep the detectors from ever confirming the link, so the node's own count is enough.
    let is_often_isolated = view.often_isolated.as_ref() == Some(own_node);
    let is_link_lossy = is_often_isolated
        || findings.iter().any(is_own_link)
        || ledger.recent_findings().iter().any(is_own_link);
    if !is_link_lossy || view.report_of(own_node).is_none() {
        return None;
    }

    // A leader on this host reports an outage first-hand.
    if view.acting_leader().is_some_and(|(leader, _)| leader.name() == own_node) {
        return None;
    }

    let mut members =
        view.nodes.iter().filter(|node| !view.non_members.iter().any(|name| name == node.name()));
    let was_led_recently = view.at.duration_since(view.known_at) < RELAPSE;
    if !was_led_recently || !members.all(|node| was_alive_recently(node, view)) {
        return None;
    }

    let may_explain_outage = |finding: &Finding| {
        let can_stop_service = finding.severity > Severity::Info && finding.cause.is(Property::Stops);
        can_stop_service && !is_own_link(finding) && !may_be_packet_loss(finding, view)
    };
    if findings.iter().any(may_explain_outage) {
        return None;
    }

    findings.retain(|finding| is_own_link(finding) || !may_be_packet_loss(finding, view));

    // If every host loses packets, every daemon gets here. Each must still report its link, or nobody would be told.
    if is_often_isolated && !findings.iter().any(is_own_link) {
        let evidence = vec![format!("{own_node} keeps losing all its peers while it runs")];
        findings.push(Finding::first_seen(Cause::FaultyLink, vec![own_node.clone()], evidence, view.at));
    }
    Some(view.with_outage_in_doubt())
}

/// Whether packet loss on this host alone can lead to the finding.
fn may_be_packet_loss(finding: &Finding, view: &ClusterView) -> bool {
    match finding.cause {
        Cause::Unreachable | Cause::Partition | Cause::ClientPath | Cause::SlowLink => true,
        Cause::NoLeader | Cause::Unknown => true,
        Cause::Hung => finding.nodes.iter().all(|node| view.report_of(node).is_none()),
        // The nodes count interruptions among themselves, whereas a probe goes through this host's link.
        Cause::FaultyLink => finding.detail != Detail::Interruptions,
        _ => false,
    }
}

/// Whether the node has answered this daemon, or a node that reports, within [`RELAPSE`].
fn was_alive_recently(node: &NodeView, view: &ClusterView) -> bool {
    let has_reported = node.last_report_at.is_some_and(|at| view.at.duration_since(at) < RELAPSE);
    let links = view.links.iter().filter(|link| link.to == node.name());
    let silent_ms = links.filter_map(|link| link.last_contact_ms).min();

    has_reported || silent_ms.is_some_and(|ms| i128::from(ms) < RELAPSE.as_millis())
}
