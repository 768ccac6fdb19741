//! Absent pod: Kubernetes does not run a node, and that has lasted ([`ClusterView::faulty_pod`]).
//!
//! The recovery daemon has timed the absence, so one round is enough.

use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::{ClusterView, NodeView, SPREAD_SECONDS};
use crate::evidence::pods::describe;
use crate::evidence::report::seconds_between;
use crate::fault::detail::Detail;
use crate::fault::finding::Severity;
use api::pod::{Pod, PodState};
use std::time::Duration;

/// How long an observer may take to learn from the daemon what has become of a stopped node's pod.
const SURVEY_SECONDS: f64 = 10.0;

/// A finding for each such node.
pub fn detect(now: &ClusterView, _: &Window, _: &Limits) -> Vec<Finding> {
    now.nodes.iter().filter_map(|node| of_node(node, now)).collect()
}

fn of_node(node: &NodeView, now: &ClusterView) -> Option<Finding> {
    let pod = now.faulty_pod(node)?;
    let cause = match pod.state {
        PodState::MachineDown => Cause::Unreachable,
        PodState::Failing => Cause::CrashLoop,
        _ => Cause::CannotStart,
    };

    let since = now.at.checked_sub(Duration::from_millis(pod.state_ms)).unwrap_or(now.at);
    let severity = if now.has_majority() { Severity::Warning } else { Severity::Critical };
    let finding = Finding::first_seen(cause, vec![node.name().to_owned()], vec![describe(pod)], since);
    Some(Finding { severity, detail: Detail::Pod, ..finding })
}

/// Whether another detector's finding only shows that pods are absent, which may not be a fault yet.
pub(super) fn explains(finding: &Finding, now: &ClusterView, window: &Window) -> bool {
    let is_absent = |name: &str| now.absent_pod(name).is_some();
    let reaches_no_node = finding.cause == Cause::Unreachable && finding.nodes.is_empty();
    finding.follows_from_absence(is_absent)
        || (reaches_no_node && now.runs_no_pod())
        || is_transient(finding, now, window)
}

/// Whether the finding only shows the moment in which the pods of all its nodes leave or return.
fn is_transient(finding: &Finding, now: &ClusterView, window: &Window) -> bool {
    let is_in_transit = |name: &String| {
        let (Some(node), Some(pod)) = (now.node(name), now.pod(name)) else { return false };
        if finding.cause == Cause::Names {
            return may_be_missing_from_dns(pod);
        }
        if pod.state != PodState::Running || node.report.is_some() {
            return false;
        }

        let seconds_since = |at| seconds_between(at, now.at);
        match finding.cause {
            // A stopped node's pod does not run. Either these facts are out of date, or the pod has a new process.
            Cause::Stopped => {
                let is_recent = node.stopped_at.is_some_and(|at| seconds_since(at) < SURVEY_SECONDS);
                is_recent || may_be_missing_from_dns(pod)
            }
            // The facts may also be out of date if its goodbye could not have arrived.
            Cause::Crashed => {
                let is_recent = node.last_report_at.is_some_and(|at| seconds_since(at) < SURVEY_SECONDS);
                is_recent && !has_witness(name, now, window)
            }
            _ => false,
        }
    };
    !finding.nodes.is_empty() && finding.nodes.iter().all(is_in_transit)
}

/// Whether a node reports that would have got this one's goodbye. None does if all stop together. Nor does one at the
/// end of a rollout, if the last old pod still has its peers' old addresses.
fn has_witness(name: &str, now: &ClusterView, window: &Window) -> bool {
    let Some(last_seen) = window.back_from(now).find(|view| view.report_of(name).is_some()) else {
        return false;
    };
    now.reporting().any(|(peer, _)| last_seen.heard_by(peer.name()).any(|hearer| hearer == name))
}

/// Whether DNS caches may still hold that the pod's name does not exist. They expire one by one, so a name that has
/// resolved once can fail again.
fn may_be_missing_from_dns(pod: &Pod) -> bool {
    use PodState::*;

    // No container runs in these states, so a node that is alive has started since the daemon last looked. Other states
    // may be a sidecar's, and may last while the node runs.
    let had_no_container =
        matches!(pod.state, ScaledDown | Missing | Refused | Unschedulable | VolumeUnavailable);
    let state_seconds = pod.state_ms as f64 / 1e3;
    had_no_container || state_seconds < SPREAD_SECONDS
}
