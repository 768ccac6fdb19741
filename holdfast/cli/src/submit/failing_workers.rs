//! PURE. On which workers a run's attempts failed.
//!
//! If most of a run's failures come from one machine, they point to that machine, not to the tests.

use api::task::AttemptOutcome;
use std::collections::BTreeMap;

/// Workers that the summary names.
const SHOWN_WORKERS: usize = 5;

/// Attempts by worker and how they ended.
#[derive(Debug, Default)]
pub struct Blame(BTreeMap<String, BTreeMap<&'static str, u64>>);

impl Blame {
    /// Notes what a task's attempts came to.
    pub fn note(&mut self, in_vain: &[(String, AttemptOutcome)]) {
        for (worker_id, outcome) in in_vain {
            *self.0.entry(worker_id.clone()).or_default().entry(outcome.as_str()).or_default() += 1;
        }
    }

    /// Every worker with its attempts.
    pub fn by_worker(&self) -> &BTreeMap<String, BTreeMap<&'static str, u64>> {
        &self.0
    }

    /// A line for each worker, the worst first.
    pub fn describe(&self) -> Vec<String> {
        let mut workers: Vec<_> = self.0.iter().collect();
        workers.sort_by_key(|(_, ends)| std::cmp::Reverse(ends.values().sum::<u64>()));
        let words = |(end, count): (&&str, &u64)| match *end {
            "not_run" => format!("{count} could not run there"),
            "timed_out" => format!("{count} timed out"),
            "lease_expired" => format!("{count} lost with the worker"),
            end => format!("{count} {end}"),
        };
        let line = |(worker_id, ends): &(&String, &BTreeMap<&str, u64>)| {
            format!("  on {worker_id}: {}", ends.iter().map(words).collect::<Vec<_>>().join(", "))
        };
        let mut lines: Vec<String> = workers.iter().take(SHOWN_WORKERS).map(line).collect();
        if workers.len() > SHOWN_WORKERS {
            lines.push(format!("  on {} more workers: fewer each", workers.len() - SHOWN_WORKERS));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worker_with_most_failures_is_named_first() {
        let mut blame = Blame::default();
        assert!(blame.describe().is_empty());
        let (a, b) = ("worker-a".to_owned(), "worker-b".to_owned());
        blame.note(&[(a.clone(), AttemptOutcome::Failed)]);
        for _ in 0..97 {
            blame.note(&[(b.clone(), AttemptOutcome::NotRun)]);
        }
        blame.note(&[(b, AttemptOutcome::Failed), (a, AttemptOutcome::TimedOut)]);
        let lines =
            ["  on worker-b: 1 failed, 97 could not run there", "  on worker-a: 1 failed, 1 timed out"];
        assert_eq!(blame.describe(), lines);
    }
}
