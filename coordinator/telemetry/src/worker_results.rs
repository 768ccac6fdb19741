//! PURE. Tracks how long tasks take on each worker. A slow host delays every run but fails no task, so only these times
//! reveal it.

use std::collections::BTreeMap;

/// How many of the slowest workers are named.
const MAX_NAMED_WORKERS: usize = 10;
/// A worker's moving average covers about this many tasks. It is reported only after the worker has completed this
/// many.
const AVERAGED_TASKS: u32 = 10;

/// The mean time of each worker's recent tasks, by the worker's id.
#[derive(Debug, Default)]
pub(crate) struct WorkerResults {
    times: BTreeMap<String, MeanTime>,
}

/// A moving average of the durations of one worker's tasks.
#[derive(Debug, Default)]
struct MeanTime {
    /// How many tasks the worker has completed, counted only up to [`AVERAGED_TASKS`].
    tasks: u32,
    seconds: f64,
}

impl WorkerResults {
    /// Records that a task completed on `worker` in this time.
    pub(crate) fn record(&mut self, worker: &str, seconds: f64) {
        let mean = self.times.entry(worker.to_owned()).or_default();
        mean.tasks = (mean.tasks + 1).min(AVERAGED_TASKS);
        mean.seconds += (seconds - mean.seconds) / f64::from(mean.tasks);
    }

    /// Forgets a worker that takes no more tasks.
    pub(crate) fn forget(&mut self, worker: &str) {
        self.times.remove(worker);
    }

    /// The slowest workers, each with the mean time of its last tasks in seconds.
    pub(crate) fn slowest(&self) -> Vec<(String, f64)> {
        let known = self.times.iter().filter(|(_, mean)| mean.tasks == AVERAGED_TASKS);
        let mut slowest: Vec<_> = known.map(|(worker, mean)| (worker.clone(), mean.seconds)).collect();
        slowest.sort_by(|(_, seconds), (_, other_seconds)| other_seconds.total_cmp(seconds));
        slowest.truncate(MAX_NAMED_WORKERS);
        slowest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_workers_are_named_by_their_last_tasks() {
        let mut results = WorkerResults::default();
        for number in 0..12_u32 {
            (0..10).for_each(|_| results.record(&format!("w-{number:02}"), f64::from(number)));
        }
        results.record("new", 60.0);
        let slowest = results.slowest();
        assert_eq!((slowest.len(), &slowest[0]), (10, &("w-11".to_owned(), 11.0)));
        (0..50).for_each(|_| results.record("w-11", 1.0));
        results.forget("w-10");
        assert_eq!(results.slowest()[0], ("w-09".to_owned(), 9.0));
    }
}
