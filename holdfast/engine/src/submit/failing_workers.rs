//! PURE. Counts a run's failed attempts by worker.
//!
//! If most of a run's failures come from one machine, they point to that machine, not to the tests.

use api::task::AttemptOutcome;
use std::collections::BTreeMap;

/// The most workers that the summary names.
const SHOWN_WORKERS: usize = 5;

/// The number of one worker's failed attempts, by the name of their outcome.
type CountByOutcome = BTreeMap<&'static str, u64>;

/// The failed attempts of a run, by worker id.
#[derive(Debug, Default)]
pub struct FailingWorkers {
    by_worker: BTreeMap<String, CountByOutcome>,
}

impl FailingWorkers {
    /// Counts the failed attempts of one task, each given by its worker and outcome.
    pub fn add(&mut self, failed_attempts: &[(String, AttemptOutcome)]) {
        for (worker_id, outcome) in failed_attempts {
            let counts = self.by_worker.entry(worker_id.clone()).or_default();
            *counts.entry(outcome.as_str()).or_default() += 1;
        }
    }

    /// Returns the counts of every worker on which an attempt failed.
    pub fn by_worker(&self) -> &BTreeMap<String, CountByOutcome> {
        &self.by_worker
    }

    /// Returns a line for each of the workers with the most failed attempts, the worst first.
    pub fn describe(&self) -> Vec<String> {
        let mut workers: Vec<_> = self.by_worker.iter().collect();
        workers.sort_by_key(|(_, counts)| std::cmp::Reverse(counts.values().sum::<u64>()));

        let mut lines = Vec::new();
        for (worker_id, counts) in workers.iter().take(SHOWN_WORKERS) {
            let parts: Vec<String> =
                counts.iter().map(|(outcome, count)| describe_count(outcome, *count)).collect();
            lines.push(format!("  on {worker_id}: {}", parts.join(", ")));
        }
        if workers.len() > SHOWN_WORKERS {
            lines.push(format!("  on {} more workers: fewer each", workers.len() - SHOWN_WORKERS));
        }
        lines
    }
}

fn describe_count(outcome: &str, count: u64) -> String {
    match outcome {
        "not_run" => format!("{count} could not run there"),
        "timed_out" => format!("{count} timed out"),
        "lease_expired" => format!("{count} lost with the worker"),
        _ => format!("{count} {outcome}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worker_with_most_failures_is_named_first() {
        let mut workers = FailingWorkers::default();
        assert!(workers.describe().is_empty());
        let a = "worker-a".to_owned();
        let b = "worker-b".to_owned();
        workers.add(&[(a.clone(), AttemptOutcome::Failed)]);
        for _ in 0..97 {
            workers.add(&[(b.clone(), AttemptOutcome::NotRun)]);
        }
        workers.add(&[(b, AttemptOutcome::Failed), (a, AttemptOutcome::TimedOut)]);
        let lines =
            ["  on worker-b: 1 failed, 97 could not run there", "  on worker-a: 1 failed, 1 timed out"];
        assert_eq!(workers.describe(), lines);
    }
}
