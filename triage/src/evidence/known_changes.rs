//! PURE. The changes that an observer has heard of, each once, and dated by its own clock.
//!
//! A *change* is something that was installed, edited or ordered, such as a new config. A *reporter* is a program that
//! tells of one. One change often has several reporters: every node reports a change to the cluster, and a node and its
//! recovery daemon both report a change on their host.
//!
//! The reporters' clocks may be hours apart. So a change has two dates:
//!
//! - The *reported date* is by the reporter's clock. It is the same in every report, so it identifies a repeat.
//! - The *observed date* is the observer's present time minus the change's age. It can be compared between reporters.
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
const MAX_REPORTERS: usize = 32;
/// If two programs report equal changes whose dates are this close, the two count as one change.
pub const SAME_WITHIN: SignedDuration = SignedDuration::from_secs(15);
/// The reported date is kept if it is this close to the observed one, so that all observers show the same time.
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
    /// The programs that have reported the change. The first one's report determines `change.at`.
    reporters: Vec<Reporter>,
}

/// A program that has reported a change, with the change's date by that program's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Reporter {
    name: String,
    reported_at: Timestamp,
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
                let observed_at = at.checked_sub(age).unwrap_or(at);
                self.add_change(report.from, reported.change.bounded(), observed_at);
            }
        }

        // `make_mut` may copy the whole list, so call it only if there is something to forget.
        let is_recent = |known: &KnownChange| at.duration_since(known.change.at) < REMEMBERED_FOR;
        if self.0.len() > MAX_KNOWN || !self.0.iter().all(is_recent) {
            let all = Arc::make_mut(&mut self.0);
            all.retain(is_recent);
            change::thin_out(all, MAX_KNOWN, |known| known.change.kind);
        }
    }

    /// Adds a change, unless it is known. `change.at` is the reported date.
    fn add_change(&mut self, from: &str, mut change: Change, observed_at: Timestamp) {
        let reporter = Reporter { name: from.to_owned(), reported_at: change.at };

        if let Some(index) = self.find_repeat(&change, &reporter) {
            self.correct_date(index, &reporter, observed_at);
            return;
        }

        if let Some(index) = self.find_from_other_reporters(&change, from, observed_at) {
            if self.0[index].reporters.len() < MAX_REPORTERS {
                Arc::make_mut(&mut self.0)[index].reporters.push(reporter);
            }
            return;
        }

        // The change is new.
        if distance(change.at, observed_at) > CLOCKS_AGREE_WITHIN {
            change.at = observed_at;
        }
        let index = self.0.partition_point(|known| known.change.at <= change.at);
        Arc::make_mut(&mut self.0).insert(index, KnownChange { change, reporters: vec![reporter] });
    }

    /// The index of the change, if the same program has already reported it under the same date.
    fn find_repeat(&self, change: &Change, reporter: &Reporter) -> Option<usize> {
        self.0
            .iter()
            .position(|known| known.change.says_the_same_as(change) && known.reporters.contains(reporter))
    }

    /// The index of an equal change that only other programs have reported, for about the same time.
    ///
    /// A change that `from` has reported before does not count. If one program reports a change under two dates, the
    /// change has happened twice.
    fn find_from_other_reporters(
        &self,
        change: &Change,
        from: &str,
        observed_at: Timestamp,
    ) -> Option<usize> {
        self.0.iter().position(|known| {
            known.change.says_the_same_as(change)
                && distance(known.change.at, observed_at) <= SAME_WITHIN
                && known.reporters.iter().all(|reporter| reporter.name != from)
        })
    }

    /// Moves a known change to `observed_at`, if a repeat from its first reporter gives a clearly different date.
    ///
    /// Every repeat normally gives about the same observed date. A different one means that the observer's own clock has
    /// been set, so that the stored date no longer fits that clock.
    fn correct_date(&mut self, index: usize, reporter: &Reporter, observed_at: Timestamp) {
        let known = &self.0[index];
        if known.reporters[0] == *reporter && distance(known.change.at, observed_at) > SAME_WITHIN {
            let all = Arc::make_mut(&mut self.0);
            all[index].change.at = observed_at;
            all.sort_by_key(|known| known.change.at);
        }
    }
}

/// How far two dates are apart.
fn distance(a: Timestamp, b: Timestamp) -> SignedDuration {
    a.duration_since(b).abs()
}
