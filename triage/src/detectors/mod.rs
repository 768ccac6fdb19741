//! PURE. The detectors, which find what is wrong. Each has its own file, and is a function of the present cluster view
//! (`now`), the views of earlier rounds (`window`) and the limits.
//!
//! Most detectors ask [`Window::held`] for how many rounds in a row their condition has been true. The answer is a
//! [`Streak`], and is usually stored in a variable called `held`. That name is unrelated to held workers.
//! `held.at_least(rounds, seconds)` tests its length, and `0.0` seconds means that only the rounds count.
//!
//! Invariants:
//! - One round proves nothing. A finding's condition must be true in `confirmations` rounds in a row, the present one
//!   included. A detector skips this only for proof, such as two leaders of one term, or for trouble that has
//!   already lasted when a program reports it.
//! - Every finding carries what was seen, in words an operator can check against the nodes.
//! - The observer itself may be at fault. If it gets nothing from any node, not even a refused connection, there is one
//!   finding about the observer, and none about the nodes.
//! - A finding that begins above a limit ends only below a lower value, the low-water mark. So a measurement that
//!   hovers around the limit makes one finding, not ten.
//! - A node that is stopped on purpose announces it to its peers. It is not reported during a grace period,
//!   as long as the others form a quorum; a crash has no announcement and is reported at once.
//! - A detector reports only its own condition. [`crate::diagnosis`] decides which finding explains which, for example
//!   that a partition explains a slow follower. No detector calls another; they share only `measures`.

mod absent_pod;
mod access;
mod address_mismatch;
mod bad_report;
pub(crate) mod bad_worker;
mod capacity_lost;
mod certificate;
mod client_address;
pub(crate) mod clock_offset;
mod cluster_replaced;
mod conditions;
mod database_corruption;
mod database_degraded;
mod deadlock;
mod forgotten_voter;
mod limits;
mod link_quality;
mod location;
mod log_corruption;
mod log_growth;
mod long_queue;
mod measures;
mod network_partition;
mod not_member;
mod process_crash;
mod protection;
mod recovery_down;
mod repeated_crashes;
mod resource_exhaustion;
mod run_starved;
mod service_outage;
mod setbacks;
mod settings;
mod slow_follower;
mod slow_writes;
mod split_brain;
pub mod stalled_start;
mod started_empty;
mod state_divergence;
mod tasks_failing;
mod term_divergence;
mod unplaceable_tasks;
mod window;
mod work_causes;
mod work_stalled;
pub(crate) mod worker_held;

pub use limits::Limits;
pub(crate) use link_quality::often_isolated_voter;

pub use window::{Streak, Window};

use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::report::seconds_between;
use crate::fault::finding::Severity;
use crate::{Cause, Finding};

impl Finding {
    /// A finding whose start time and number of rounds come from the streak `held`.
    fn new(
        cause: Cause,
        severity: Severity,
        held: Streak,
        nodes: Vec<String>,
        evidence: Vec<String>,
    ) -> Self {
        Finding { severity, rounds: held.rounds, ..Finding::first_seen(cause, nodes, evidence, held.since) }
    }
}

/// Everything that is wrong now, the worst first.
///
/// `window` has the views of earlier rounds. A view in it that is not older than `now` is ignored. The whole window is
/// ignored if it is of another cluster than `now`.
pub fn detect_all(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let empty_window = Window::default();
    let window = if window.is_of_another_cluster(now) { &empty_window } else { window };

    let detectors = [
        process_crash::detect,
        absent_pod::detect,
        network_partition::detect,
        location::detect,
        client_address::detect,
        link_quality::detect,
        database_corruption::detect,
        database_degraded::detect,
        log_corruption::detect,
        split_brain::detect,
        term_divergence::detect,
        state_divergence::detect,
        deadlock::detect,
        stalled_start::detect,
        resource_exhaustion::detect,
        log_growth::detect,
        // If both find the same cause, the evidence begins with the harm to writes.
        slow_writes::detect,
        slow_follower::detect,
        access::detect,
        address_mismatch::detect,
        bad_report::detect,
        certificate::detect,
        clock_offset::detect,
        cluster_replaced::detect,
        worker_held::detect,
        bad_worker::detect,
        setbacks::detect,
        work_stalled::detect,
        long_queue::detect,
        capacity_lost::detect,
        tasks_failing::detect,
        run_starved::detect,
        repeated_crashes::detect,
        started_empty::detect,
        unplaceable_tasks::detect,
        forgotten_voter::detect,
        service_outage::detect,
        not_member::detect,
        recovery_down::detect,
        conditions::detect,
        settings::detect,
        protection::detect,
    ];
    let mut findings: Vec<Finding> =
        detectors.iter().flat_map(|detect| detect(now, window, limits)).collect();

    // Kubernetes knows better than the network why a node without a running pod is silent.
    findings.retain(|finding| !absent_pod::explains(finding, now, window));
    findings.retain(|finding| !now.is_explained_by_new_pod(finding));

    // Of a voter that is being removed, it matters only that it still counts.
    findings.retain(|finding| !finding.follows_from_absence(|name| now.is_being_removed(name)));

    // Drop a finding if all its nodes were stopped on purpose. Always keep the findings that name no node, and those
    // that are about a node's membership, or say that it can't start or has no running pod.
    let is_excused =
        |name: &String| now.node(name).is_some_and(|node| is_absence_excused(node, now, window, limits));
    findings.retain(|finding| {
        matches!(finding.cause, Cause::NotMember | Cause::ForgottenVoter | Cause::CannotStart)
            || finding.detail == crate::Detail::Pod
            || finding.nodes.is_empty()
            || !finding.nodes.iter().all(is_excused)
    });

    for finding in &mut findings {
        finding.look_at = look_at(finding, now);
    }
    findings.sort_by(|a, b| {
        b.severity.cmp(&a.severity).then_with(|| (a.kind, &a.nodes).cmp(&(b.kind, &b.nodes)))
    });
    findings
}

/// Whether the node was stopped on purpose, so that its absence is not a fault. That is so in two cases:
///
/// - It was stopped during maintenance, and is not overdue.
/// - It announced its stop less than `stop_grace_seconds` ago, and the other nodes still form a quorum.
pub fn is_absence_excused(node: &NodeView, now: &ClusterView, window: &Window, limits: &Limits) -> bool {
    let away_seconds = node.stopped_at.map(|at| seconds_between(at, now.at));
    // The loss of the quorum must be confirmed, because another node may miss a single round.
    let lost_quorum = || window.held(now, |view| !view.quorum.is_met()).at_least(limits.confirmations, 0.0);
    now.is_planned_stop(node)
        || (away_seconds.is_some_and(|seconds| seconds < limits.stop_grace_seconds) && !lost_quorum())
}

/// The most addresses in a finding's `look_at`.
const MAX_PLACES: usize = 8;

/// The API addresses at which an operator can check the finding: those of its nodes, or of all nodes if it names no
/// watched node.
fn look_at(finding: &Finding, now: &ClusterView) -> Vec<String> {
    let path = finding.kind.shown_at();
    let of_finding = now.nodes.iter().filter(|node| finding.nodes.iter().any(|name| name == node.name()));
    let places: Vec<String> =
        of_finding.take(MAX_PLACES).map(|node| format!("{}{path}", node.address)).collect();
    if places.is_empty() {
        now.nodes.iter().take(MAX_PLACES).map(|node| format!("{}{path}", node.address)).collect()
    } else {
        places
    }
}

#[cfg(test)]
mod healthy_tests;
#[cfg(test)]
mod tests;
