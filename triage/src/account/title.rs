//! An incident's title: the sentence that says what happened.
//!
//! Each cause has a default title, [`Cause::headline`]. For the causes here, the evidence allows a more exact one.

use crate::detectors::clock_offset;
use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::Cause;
use crate::fault::condition_title::of_condition;
use crate::fault::finding::Finding;
use crate::fault::words::time_of_day;
use api::change::{Change, ChangeKind};
use program::condition::Reason;
use program::headline::fill;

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
