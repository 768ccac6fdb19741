//! PURE. Workers on which everything fails while others have success: a missing service, a wrong variable, an old package.
//!
//! The machine holds a worker back that could not *run* what others ran. Here the tasks run, and fail.
//! Whether the worker or the code is to blame, only the others can say: so a worker is named once its last
//! [`FAILURES`] tasks have failed and others have had as many successes meanwhile. If everything fails
//! everywhere, no worker is named.
//!
//! How long tasks take on each worker is kept as well: a slow host holds up every run, and fails nothing.

use std::collections::BTreeMap;

/// Failures in a row, and successes of others meanwhile.
const FAILURES: u64 = 5;
/// Workers that are named at most.
const MAX_NAMED: usize = 20;
/// How many of the slowest workers are named.
const SLOWEST: usize = 10;
/// A worker's mean time covers about this many tasks, and is meaningful once it has run as many.
const TASKS: u32 = 10;

/// What workers have done lately.
#[derive(Debug, Default)]
pub(crate) struct WorkerResults {
    successes: u64,
    /// Only workers whose last task failed.
    failing: BTreeMap<String, Streak>,
    times: BTreeMap<String, MeanTime>,
}

#[derive(Debug, Default)]
struct MeanTime {
    /// At most [`TASKS`].
    tasks: u32,
    seconds: f64,
}

#[derive(Debug)]
struct Streak {
    failures: u64,
    /// Successes of all workers when it began. Its own would have ended it.
    successes_before: u64,
}

impl WorkerResults {
    /// A task, or one test of a batch at least, had success there.
    pub(crate) fn had_success(&mut self, worker: &str) {
        self.successes += 1;
        self.failing.remove(worker);
    }

    /// A task, or every test of a batch, failed there.
    pub(crate) fn failed(&mut self, worker: &str) {
        let begin = || Streak { failures: 0, successes_before: self.successes };
        self.failing.entry(worker.to_owned()).or_insert_with(begin).failures += 1;
    }

    /// A task ran to its end there.
    pub(crate) fn took(&mut self, worker: &str, seconds: f64) {
        let mean = self.times.entry(worker.to_owned()).or_default();
        mean.tasks = (mean.tasks + 1).min(TASKS);
        mean.seconds += (seconds - mean.seconds) / f64::from(mean.tasks);
    }

    /// It takes no more tasks.
    pub(crate) fn left(&mut self, worker: &str) {
        self.failing.remove(worker);
        self.times.remove(worker);
    }

    /// The slowest workers, each with the mean time of its last tasks in seconds.
    pub(crate) fn slowest(&self) -> Vec<(String, f64)> {
        let known = self.times.iter().filter(|(_, mean)| mean.tasks == TASKS);
        let mut slowest: Vec<_> = known.map(|(worker, mean)| (worker.clone(), mean.seconds)).collect();
        slowest.sort_by(|a, b| b.1.total_cmp(&a.1));
        slowest.truncate(SLOWEST);
        slowest
    }

    /// The workers on which everything fails, each with its failures in a row.
    pub(crate) fn named(&self) -> Vec<(String, u64)> {
        let is_alone = |streak: &Streak| {
            streak.failures >= FAILURES && self.successes - streak.successes_before >= FAILURES
        };
        let named = self.failing.iter().filter(|(_, streak)| is_alone(streak));
        named.take(MAX_NAMED).map(|(worker, streak)| (worker.clone(), streak.failures)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_others_can_do_speaks_against_a_worker() {
        let mut results = WorkerResults::default();
        (0..50).for_each(|_| ["anna", "bert"].into_iter().for_each(|worker| results.failed(worker)));
        assert!(results.named().is_empty(), "the code is broken, not the workers");
        (0..5).for_each(|_| results.had_success("bert"));
        assert_eq!(results.named(), [("anna".to_owned(), 50)]);
        results.had_success("anna");
        (0..4).for_each(|_| results.failed("anna"));
        (0..9).for_each(|_| results.had_success("bert"));
        assert!(results.named().is_empty(), "four in a row are bad luck");
        results.failed("anna");
        assert_eq!(results.named().len(), 1);
        results.left("anna");
        assert!(results.named().is_empty());
    }

    #[test]
    fn the_slowest_workers_are_named_by_their_last_tasks() {
        let mut results = WorkerResults::default();
        for number in 0..12_u32 {
            (0..10).for_each(|_| results.took(&format!("w-{number:02}"), f64::from(number)));
        }
        results.took("new", 60.0);
        let slowest = results.slowest();
        assert_eq!((slowest.len(), &slowest[0]), (10, &("w-11".to_owned(), 11.0)));
        (0..50).for_each(|_| results.took("w-11", 1.0));
        results.left("w-10");
        assert_eq!(results.slowest()[0], ("w-09".to_owned(), 9.0));
    }
}
