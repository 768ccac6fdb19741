//! PURE. What changed before an incident began.
//!
//! Nodes and recovery daemons report changes, and [`KnownChanges`] joins their lists. [`before`] picks those of one incident.
//!
//! A change's *place* is where it happened, such as the name of a node. The place is empty for a change to the whole cluster.
//!
//! Invariant: a change is evidence of timing only. No detector, diagnosis or repair step reads one.

mod known;
#[cfg(test)]
mod tests;

pub use known::{ChangeReport, KnownChanges, SAME_WITHIN};

use crate::detectors::finding::Finding;
use crate::evidence::cluster_view::ClusterView;
use api::change::{self, Change, ChangeKind};
use jiff::SignedDuration;
use std::cmp::Reverse;

/// How far back an incident lists changes.
pub const LOOK_BACK: SignedDuration = SignedDuration::from_hours(1);
/// The most changes that an incident lists.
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
        // An incident about workers or tasks names no node, so a change of worker labels counts as its own place.
        let is_of_workers = finding.nodes.is_empty() && change.kind == ChangeKind::WorkerLabels;
        if finding.names(&change.place) || is_of_workers {
            Nearness::OwnPlace
        } else if change.place.is_empty() {
            Nearness::WholeCluster
        } else {
            Nearness::Elsewhere
        }
    }
}

/// The changes of the hour before the finding began: those at its own place first, and the newest first.
///
/// A reboot, upgrade or restore of one of the finding's nodes also counts if it came shortly after the finding began.
/// The node has to stop first, and that stop is what begins the finding.
pub fn before(view: &ClusterView, finding: &Finding) -> Vec<Change> {
    let is_timely = |change: &&Change| {
        let needs_stop =
            matches!(change.kind, ChangeKind::Program | ChangeKind::Reboot | ChangeKind::Restore);
        let allowed_delay = if needs_stop && finding.names(&change.place) { WHILE_DOWN } else { DATED_LATE };
        (-LOOK_BACK..=allowed_delay).contains(&change.at.duration_since(finding.since))
    };
    keep_closest(view.changes.iter().filter(is_timely).cloned().collect(), finding)
}

/// Joins the changes that an incident has listed in earlier rounds with those that it lists in this round.
pub fn merge(earlier: &[Change], current: &[Change], finding: &Finding) -> Vec<Change> {
    let mut all = current.to_vec();
    all.extend(earlier.iter().filter(|old| !current.iter().any(|new| is_same(old, new))).cloned());
    all.sort_by_key(|change| change.at);
    keep_closest(all, finding)
}

/// Whether two records are of the same change. They may come from two observers, or from before and after a restart.
pub fn is_same(one: &Change, other: &Change) -> bool {
    one.says_the_same_as(other) && one.at.duration_since(other.at).abs() <= SAME_WITHIN
}

/// Keeps at most [`MAX_LISTED`] changes, and prefers those at the finding's own place. `changes` must be oldest first.
fn keep_closest(changes: Vec<Change>, finding: &Finding) -> Vec<Change> {
    let (mut at_own_place, mut others): (Vec<_>, Vec<_>) =
        changes.into_iter().partition(|change| Nearness::of(change, finding) == Nearness::OwnPlace);

    // Some room is kept for the others: relabelled workers must not hide a revoked token.
    let room_for_others = others.len().min(MAX_LISTED / 4);
    change::thin_out(&mut at_own_place, MAX_LISTED - room_for_others, |change| change.kind);
    change::thin_out(&mut others, MAX_LISTED - at_own_place.len(), |change| change.kind);

    at_own_place.append(&mut others);
    at_own_place.sort_by_key(|change| (Nearness::of(change, finding), Reverse(change.at)));
    at_own_place
}
