//! PURE. How long each incident has needed an operator.
//!
//! The monitor counts this time itself, because it sees every round. Prometheus may scrape only once a minute,
//! and would then count a problem of a few seconds as a whole minute.

use jiff::Timestamp;
use std::collections::BTreeMap;
use triage::Severity;
use triage::evidence::report::seconds_between;

/// An incident that returns within this time keeps its count, so that an intermittent fault raises an alert too.
const GAP_SECONDS: f64 = 60.0;

/// The labels `kind` and `node` of an incident's alert.
pub type Subject = (&'static str, String);

#[derive(Debug, Default)]
pub struct Unattended {
    last_round: Option<Timestamp>,
    /// When each subject last needed an operator, and for how many seconds in all. Each severity has its own count,
    /// so that a brief outage does not turn the count of an old warning into a critical alert.
    counts: BTreeMap<(Severity, Subject), (Timestamp, f64)>,
}

impl Unattended {
    /// Counts a round, and returns the whole seconds of every subject that needs an operator in it.
    ///
    /// The subjects of one group get the same count, so that their alerts fire together.
    pub fn count(&mut self, groups: &[(Severity, Vec<Subject>)], now: Timestamp) -> BTreeMap<Subject, u64> {
        let last_round = self.last_round.replace(now);
        // Keep a count that was running in the previous round, however long ago that round was.
        self.counts.retain(|_, (needed_at, _)| {
            Some(*needed_at) == last_round || seconds_between(*needed_at, now) < GAP_SECONDS
        });

        let mut seconds_by_subject = BTreeMap::new();
        for (severity, group) in groups {
            let mut longest_seconds = 0.0_f64;
            for subject in group {
                let (needed_at, seconds) =
                    self.counts.entry((*severity, subject.clone())).or_insert((now, 0.0));
                // Only the time between two consecutive rounds counts, not a gap.
                if Some(*needed_at) == last_round {
                    *seconds += seconds_between(*needed_at, now).max(0.0);
                }
                *needed_at = now;
                longest_seconds = longest_seconds.max(*seconds);
            }
            for subject in group {
                let seconds = seconds_by_subject.entry(subject.clone()).or_default();
                *seconds = (longest_seconds as u64).max(*seconds);
            }
        }
        seconds_by_subject
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Severity::{Critical, Warning};
    use triage::fixture::reports::after;

    fn crash(node: &str) -> Subject {
        ("process_crash", node.to_owned())
    }

    #[test]
    fn an_incident_that_comes_and_goes_adds_up_until_it_stays_away() {
        let mut unattended = Unattended::default();
        let mut round = |second: u32, is_open: bool| {
            let groups = if is_open { vec![(Warning, vec![crash("a")])] } else { Vec::new() };
            unattended.count(&groups, after(second.into())).get(&crash("a")).copied()
        };
        let counts = [true, true, true, false, true, true, false].into_iter().zip(0..);
        let counts: Vec<_> = counts.map(|(is_open, second)| round(second, is_open)).collect();
        assert_eq!(counts, [Some(0), Some(1), Some(2), None, Some(2), Some(3), None]);
        assert_eq!(round(70, true), Some(0));
    }

    #[test]
    fn a_node_that_joins_an_incident_has_its_count_and_another_incident_has_its_own() {
        let mut unattended = Unattended::default();
        unattended.count(&[(Warning, vec![crash("a")])], after(0.0));
        let shown = unattended
            .count(&[(Warning, vec![crash("a"), crash("b")]), (Warning, vec![crash("c")])], after(12.0));
        assert_eq!(shown.into_values().collect::<Vec<_>>(), [12, 12, 0]);
    }

    #[test]
    fn a_warning_that_turns_critical_counts_from_zero() {
        let mut unattended = Unattended::default();
        let rounds = [(Warning, 0.0), (Warning, 30.0), (Critical, 31.0), (Warning, 33.0)];
        let counts = rounds
            .map(|(severity, at)| unattended.count(&[(severity, vec![crash("a")])], after(at))[&crash("a")]);
        assert_eq!(counts, [0, 30, 0, 30]);
    }
}
