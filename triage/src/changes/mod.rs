//! PURE. What changed before an incident began.
//!
//! Nodes and recovery daemons report changes, and [`KnownChanges`] joins their lists. [`before`] picks those of one incident.
//!
//! A change's *place* is where it happened, such as the name of a node. The place is empty for a change to the whole cluster.
//!
//! Invariant: a change is evidence of timing only. No detector, diagnosis or repair step reads one.

mod groups;
#[cfg(test)]
mod tests;
mod undone;

pub use crate::evidence::known_changes::{ChangeReport, KnownChanges, SAME_WITHIN};
pub use groups::{Group, grouped};

use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::{Cause, Place};
use crate::fault::finding::Finding;
use api::change::{self, Change, ChangeKind};
use jiff::SignedDuration;
use std::cmp::Reverse;

/// How far back an incident lists changes.
pub const LOOK_BACK: SignedDuration = SignedDuration::from_hours(1);
/// The most changes that an incident lists. A [`Group`] counts as one.
pub const MAX_LISTED: usize = 8;
/// Programs look for changes every second or so, and so may date one a little after its first effect.
const DATED_LATE: SignedDuration = SignedDuration::from_secs(3);
/// A node first stops, and then its host boots or its new program starts. This is how long that may take.
const WHILE_DOWN: SignedDuration = SignedDuration::from_mins(2);

/// How close a change is to an incident, the closest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Nearness {
    OwnPlace,
    WholeCluster,
    Elsewhere,
}

impl Nearness {
    fn of(change: &Change, finding: &Finding) -> Nearness {
        let is_of_worker = matches!(
            change.kind,
            ChangeKind::WorkerLabels | ChangeKind::WorkerProcess | ChangeKind::WorkerVersion
        );
        if finding.names(&change.place) || (is_of_worker && is_about_work(finding)) {
            Nearness::OwnPlace
        } else if change.place.is_empty() {
            Nearness::WholeCluster
        } else {
            Nearness::Elsewhere
        }
    }
}

/// Whether the finding is about workers or tasks. A worker's own condition names no node.
fn is_about_work(finding: &Finding) -> bool {
    finding.cause.place() == Place::Work || (finding.cause == Cause::Condition && finding.nodes.is_empty())
}

/// Whether changes like this one happen all day in a fleet that scales. Only incidents about workers and tasks show them.
pub fn is_routine(change: &Change) -> bool {
    change.kind == ChangeKind::WorkerProcess
}

/// The lasting changes of the hour before the finding began: those at its own place first, and the newest first.
pub fn before(view: &ClusterView, finding: &Finding) -> Vec<Change> {
    let relevant = timely(view, finding).filter(|change| !is_routine(change) || is_about_work(finding));
    keep_closest(&undone::lasting(relevant, finding.since), finding)
}

/// All changes of the hour before the finding began, the oldest first.
///
/// A reboot, upgrade or restore of one of the finding's nodes also counts if it came shortly after the finding began.
/// The node has to stop first, and that stop is what begins the finding.
pub(crate) fn timely<'a>(view: &'a ClusterView, finding: &Finding) -> impl Iterator<Item = &'a Change> {
    let is_timely = |change: &&Change| {
        let needs_stop =
            matches!(change.kind, ChangeKind::Program | ChangeKind::Reboot | ChangeKind::Restore);
        let allowed_delay = if needs_stop && finding.names(&change.place) { WHILE_DOWN } else { DATED_LATE };
        (-LOOK_BACK..=allowed_delay).contains(&change.at.duration_since(finding.since))
    };
    view.changes.iter().filter(is_timely)
}

/// Joins the changes that an incident has listed in earlier rounds with those that it lists in this round.
pub fn merge(earlier: &[Change], current: &[Change], finding: &Finding) -> Vec<Change> {
    let mut all = current.to_vec();
    all.extend(earlier.iter().filter(|old| !current.iter().any(|new| is_same(old, new))).cloned());
    all.sort_by_key(|change| change.at);
    keep_closest(&undone::lasting(all.iter(), finding.since), finding)
}

/// Whether two records are of the same change. They may come from two observers, or from before and after a restart.
pub fn is_same(one: &Change, other: &Change) -> bool {
    one.says_the_same_as(other) && one.at.duration_since(other.at).abs() <= SAME_WITHIN
}

/// Keeps at most [`MAX_LISTED`] groups of changes, and prefers those at the finding's own place.
fn keep_closest(changes: &[Change], finding: &Finding) -> Vec<Change> {
    // A full group keeps its first changes, so the closest and newest go first. The place breaks a tie, so that every
    // round keeps the same ones.
    let rank = |change: &Change| (Nearness::of(change, finding), Reverse(change.at));
    let mut ranked = Vec::from_iter(changes);
    ranked.sort_by_key(|&change| (rank(change), &change.place));

    let mut groups = grouped(ranked);
    groups.sort_by_key(Group::last_at);
    let (mut at_own_place, mut others): (Vec<_>, Vec<_>) =
        groups.into_iter().partition(|group| Nearness::of(group.0[0], finding) == Nearness::OwnPlace);

    // Some room is kept for the others: relabelled workers must not hide a revoked token.
    let room_for_others = others.len().min(MAX_LISTED / 4);
    change::thin_out(&mut at_own_place, MAX_LISTED - room_for_others, Group::kind);
    change::thin_out(&mut others, MAX_LISTED - at_own_place.len(), Group::kind);

    let mut kept = Vec::from_iter(at_own_place.into_iter().chain(others).flat_map(|group| group.0).cloned());
    kept.sort_by_key(rank);
    kept
}
