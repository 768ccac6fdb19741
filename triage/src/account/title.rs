//! An incident's title: the sentence that says what happened.
//!
//! Each cause has a default title, [`Cause::headline`]. For the causes here, the evidence allows a more exact one.

use super::words::{capitalized, time_of_day};
use crate::detectors::clock_offset;
use crate::detectors::finding::{Finding, StatedCondition};
use crate::diagnosis::cause::Cause;
use crate::evidence::cluster_view::ClusterView;
use api::change::{Change, ChangeKind};
use api::protection::Safeguard;
use program::condition::Reason;
use program::headline::{fill, in_words};

pub(super) fn of(finding: &Finding, view: &ClusterView, changes: &[Change]) -> String {
    let specific = match finding.cause {
        Cause::Condition => of_condition(finding),
        // Name the reason only for a single node. Several nodes share one incident, but each may have its own reason.
        Cause::CannotStart if finding.nodes.len() == 1 => blocked_start_title(finding),
        Cause::ClockOffset => Some(clock_title(finding, view)),
        Cause::TwoClusters => restore_title(view, changes),
        Cause::Unreachable if finding.nodes.is_empty() => Some("No node can be reached from here".to_owned()),
        _ => None,
    };
    specific.unwrap_or_else(|| finding.cause.headline(&finding.nodes))
}

/// A condition's title comes from its reason.
pub(crate) fn of_condition(finding: &Finding) -> Option<String> {
    let reason = finding.condition_reason()?;
    let stated = finding.condition.as_ref();

    // A finding that was adopted from the monitor has no `condition`. Its nodes then stand in for the programs.
    let programs = stated.map_or_else(|| finding.nodes.clone(), StatedCondition::programs);

    // The reason of a worker's condition has a prefix, so that it joins no other program's incident.
    let without_prefix = reason.strip_prefix("worker_").unwrap_or_default();
    let title = match Reason::parse(reason).or_else(|| Reason::parse(without_prefix)) {
        Some(reason @ (Reason::MonitoringBroken | Reason::AlertsUndelivered)) => stated
            .and_then(|stated| monitoring_title(stated, &programs))
            .unwrap_or_else(|| reason.headline(&programs)),
        Some(reason) => reason.headline(&programs),
        None => fill("PROGRAM [reports|report] an error", "PROGRAM", &programs, "a program"),
    };

    let begins_with_noun = ["the ", "worker "].iter().any(|noun| title.starts_with(noun));
    Some(if begins_with_noun { capitalized(&title, &[]) } else { title })
}

/// Names the part of the monitoring that fails, if all programs mean the same one.
fn monitoring_title(condition: &StatedCondition, programs: &[String]) -> Option<String> {
    let failing: Option<Vec<_>> =
        condition.subjects.iter().map(|subject| program::checks::safeguard_of(subject)).collect();
    let failing = failing?;

    let (safeguard, subject) = *failing.first()?;
    if failing.iter().any(|(other, _)| *other != safeguard) {
        return None;
    }

    let programs = in_words(programs);
    match safeguard {
        Safeguard::Prometheus => Some(format!("Prometheus does not collect the metrics of {programs}")),
        Safeguard::Alertmanager => Some(format!("Alerts from Alertmanager don't reach {programs}")),
        Safeguard::Monitor => Some(format!("The monitor can't be used by {programs}")),
        Safeguard::Receivers if failing.iter().all(|(_, other)| *other == subject) => {
            Some(format!("Alerts can't be delivered to the {subject}"))
        }
        _ => None,
    }
}

fn blocked_start_title(finding: &Finding) -> Option<String> {
    let reason = Reason::parse(&finding.condition.as_ref()?.reason)?;
    Some(reason.headline(&finding.nodes))
}

fn clock_title(finding: &Finding, view: &ClusterView) -> String {
    if view.are_all_certificates_postdated() {
        return "A clock is wrong: the nodes' certificates are dated in the future".to_owned();
    }

    if let [node] = &finding.nodes[..]
        && let Some(ahead_ms) = clock_offset::ahead_of_others_ms(view, node)
    {
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        return format!(
            "{node}'s clock is {} {direction} the others",
            clock_offset::rounded(ahead_ms.unsigned_abs())
        );
    }

    match clock_offset::widest_ms(view) {
        Some(widest_ms) => format!("The nodes' clocks differ by up to {}", clock_offset::rounded(widest_ms)),
        None => "The nodes' clocks differ".to_owned(),
    }
}

/// The title for two clusters, if one was restored from a backup of the other. A restored node reports the id of the
/// cluster that the backup came from.
fn restore_title(view: &ClusterView, changes: &[Change]) -> Option<String> {
    let is_still_running = |origin: &String| view.cluster_ids.contains(origin);
    let restored = view
        .reporting()
        .filter(|(_, report)| report.status.restored_from.as_ref().is_some_and(is_still_running));
    let mut nodes = Vec::from_iter(restored.map(|(node, _)| node.name().to_owned()));
    if nodes.is_empty() {
        return None;
    }
    nodes.sort();

    let restore =
        changes.iter().find(|change| change.kind == ChangeKind::Restore && nodes.contains(&change.place));
    let when = restore.map(|change| format!(" at {}", time_of_day(change.at))).unwrap_or_default();
    let title =
        fill("NODE [runs|run] a separate cluster: a backup was restored there", "NODE", &nodes, "a node");
    Some(title + &when)
}
