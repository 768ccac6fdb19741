//! PURE. The changes that an observer has heard of, each once, and dated by its own clock.
//!
//! Every node reports a change to the cluster, and a node and its recovery daemon both report a change on their host.
//! Their clocks may be hours apart, so only the reported ages count.
//!
//! Invariant: a change stays known when the program that reported it falls silent.

use crate::evidence::cluster_view::ClusterView;
use api::change::{self, Change, MAX_CHANGES, ReportedChange};
use jiff::{SignedDuration, Timestamp};
use std::sync::Arc;

/// How long a change is remembered.
const REMEMBERED_FOR: SignedDuration = SignedDuration::from_hours(24);
/// The most changes that are remembered.
const MAX_KNOWN: usize = 512;
/// The most reporters that are remembered for one change.
const MAX_ORIGINS: usize = 32;
/// If two programs report equal changes whose dates are this close, the two count as one change.
pub const SAME_WITHIN: SignedDuration = SignedDuration::from_secs(15);
/// A reporter's own date is kept if it is this close to the observer's, so that all observers show the same time.
const CLOCKS_AGREE_WITHIN: SignedDuration = SignedDuration::from_secs(3);

/// The changes that one program has reported.
#[derive(Debug, Clone, Copy)]
pub struct ChangeReport<'a> {
    /// The program's name or id.
    pub from: &'a str,
    /// The age of this report. It is added to the age of each change.
    pub age_ms: u64,
    pub changes: &'a [ReportedChange],
}

/// One change, and the programs that have reported it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct KnownChange {
    change: Change,
    /// Each program that has reported the change, with the date by that program's clock. The first program's report
    /// determines `change.at`.
    origins: Vec<(String, Timestamp)>,
}

/// The known changes. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownChanges(Arc<Vec<KnownChange>>);

impl KnownChanges {
    /// The changes, the oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Change> {
        self.0.iter().map(|known| &known.change)
    }

    /// Adds the changes that the nodes and the recovery daemons have reported in a round.
    pub fn add_round(&mut self, view: &ClusterView) {
        for node in &view.nodes {
            self.add_report(
                ChangeReport { from: node.name(), age_ms: 0, changes: &node.facts.changes },
                view.at,
            );
        }
        for daemon in &view.heard_daemons {
            self.add_report(
                ChangeReport { from: &daemon.id, age_ms: daemon.age_ms, changes: &daemon.facts.changes },
                view.at,
            );
        }
    }

    /// Adds the changes that one program has reported in the round at the time `at`, and forgets old changes.
    pub fn add_report(&mut self, report: ChangeReport<'_>, at: Timestamp) {
        for reported in report.changes.iter().take(MAX_CHANGES) {
            let age_ms = i64::try_from(reported.age_ms.saturating_add(report.age_ms)).unwrap_or(i64::MAX);
            let age = SignedDuration::from_millis(age_ms);
            if age < REMEMBERED_FOR {
                self.add_change(report.from, reported.change.bounded(), at.checked_sub(age).unwrap_or(at));
            }
        }

        let is_recent = |known: &KnownChange| at.duration_since(known.change.at) < REMEMBERED_FOR;
        if self.0.len() > MAX_KNOWN || !self.0.iter().all(is_recent) {
            let all = Arc::make_mut(&mut self.0);
            all.retain(is_recent);
            change::thin_out(all, MAX_KNOWN, |known| known.change.kind);
        }
    }

    /// Adds a change, unless it is known. `happened_at` is by the observer's clock, and `change.at` by the reporter's.
    fn add_change(&mut self, from: &str, mut change: Change, happened_at: Timestamp) {
        let origin = (from.to_owned(), change.at);
        let distance = |at: Timestamp| at.duration_since(happened_at).abs();

        let is_repeated =
            |known: &KnownChange| known.change.says_the_same_as(&change) && known.origins.contains(&origin);
        if let Some(index) = self.0.iter().position(is_repeated) {
            // Keep the date, unless the first reporter now implies a clearly different one. That happens when the
            // observer's own clock has been set.
            let known = &self.0[index];
            if known.origins[0] == origin && distance(known.change.at) > SAME_WITHIN {
                let all = Arc::make_mut(&mut self.0);
                all[index].change.at = happened_at;
                all.sort_by_key(|known| known.change.at);
            }
            return;
        }

        // Two programs may report one change, but what one program reports under two dates has happened twice.
        let is_known_from_another = |known: &KnownChange| {
            known.change.says_the_same_as(&change)
                && distance(known.change.at) <= SAME_WITHIN
                && known.origins.iter().all(|(reporter, _)| reporter != from)
        };
        if let Some(index) = self.0.iter().position(is_known_from_another) {
            if self.0[index].origins.len() < MAX_ORIGINS {
                Arc::make_mut(&mut self.0)[index].origins.push(origin);
            }
            return;
        }

        if distance(change.at) > CLOCKS_AGREE_WITHIN {
            change.at = happened_at;
        }
        let index = self.0.partition_point(|known| known.change.at <= change.at);
        Arc::make_mut(&mut self.0).insert(index, KnownChange { change, origins: vec![origin] });
    }
}
