//! PURE. What a daemon may report while the link of its own host is cut, or loses packets.
//!
//! Its requests to the other hosts then time out. Healthy peers seem unreachable or hung, and a serving cluster seems to
//! have no majority. So the daemon reports only the link.
//!
//! Invariant: it doubts an outage only while the rest of the cluster looks sound. Either the monitor says so, or every member
//! and a leader were heard within [`RELAPSE`], and nothing else may explain an outage, such as repeated elections.

use crate::observe::observation::Observation;
use triage::evidence::cluster_view::{NodeView, ServiceState};
use triage::evidence::episode::RELAPSE;
use triage::fault::cause::Property;
use triage::ledger::{Claim, Ledger, Source};
use triage::verdict::Verdict;
use triage::{Cause, ClusterView, Detail, Finding, Severity};

/// If the daemon looks through a broken link, removes the link's effects from `findings`, and returns the view to report.
pub(super) fn discount(
    observation: &Observation,
    ledger: &Ledger,
    findings: &mut Vec<Finding>,
) -> Option<ClusterView> {
    // A daemon that guards several nodes is not behind the link of any one of them.
    let guarded = Vec::from_iter(observation.nodes.iter().filter(|(_, node)| node.startable));
    let [(own_node, _)] = guarded[..] else { return None };

    discount_cut(observation, own_node, findings)
        .or_else(|| discount_loss(&observation.cluster, own_node, ledger, findings))
}

/// The daemon sees an outage, and the monitor blames the network. Each daemon would blame the far ends of its own links,
/// so the monitor's word says which nodes the fault is on.
fn discount_cut(
    observation: &Observation,
    own_node: &String,
    findings: &mut Vec<Finding>,
) -> Option<ClusterView> {
    let view = &*observation.cluster;
    let monitor = observation.monitor.as_ref()?;
    if !view.service.is_out() || monitor.service.state == ServiceState::Unknown {
        return None;
    }

    let is_served = monitor.service.state.accepts_tasks() && !monitor.service.intermittent;
    let claim = if is_served { claim_on_link_of(own_node, monitor) } else { claim_on_links_alone(monitor) }?;
    let effects = findings
        .extract_if(.., |finding| finding.cause.is_between_nodes() || may_be_packet_loss(finding, view));
    let since = effects.map(|finding| finding.since).min()?;

    findings.push(Finding::first_seen(claim.cause, claim.nodes, claim.evidence, since));
    Some(if is_served { view.with_outage_in_doubt() } else { view.clone() })
}

fn claim_on_link_of(node: &String, monitor: &Verdict) -> Option<Claim> {
    monitor.claims().into_iter().find(|claim| {
        matches!(claim.cause, Cause::Partition | Cause::Unreachable | Cause::FaultyLink)
            && claim.nodes.contains(node)
    })
}

/// The monitor's claim on the links between running nodes, unless it knows of anything else that can stop the service.
fn claim_on_links_alone(monitor: &Verdict) -> Option<Claim> {
    let mut claims = monitor.claims();
    claims.retain(|claim| claim.cause.is(Property::Stops));

    let [claim] = <[Claim; 1]>::try_from(claims).ok()?;
    claim.cause.is_between_nodes().then_some(claim)
}

fn discount_loss(
    view: &ClusterView,
    own_node: &String,
    ledger: &Ledger,
    findings: &mut Vec<Finding>,
) -> Option<ClusterView> {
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

/// Keeps the ledger from adopting the plans against the link's effects, which were made before those were discounted.
pub(super) fn discount_plans(claims: &mut [Claim]) {
    let is_effect = |claim: &&mut Claim| {
        claim.source == Source::Plan && (claim.cause.is(Property::Vague) || claim.cause == Cause::ClientPath)
    };
    claims.iter_mut().filter(is_effect).for_each(|claim| claim.instruction.clear());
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
