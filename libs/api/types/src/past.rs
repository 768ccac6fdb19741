//! Problems that a node finds by comparing the present with the past: repeated crashes, lost workers, tasks that have
//! begun to fail, and runs that get no turn.
//!
//! A program *keeps crashing* if its latest four crashes happened within half an hour. That ends once the program has
//! stayed up for long enough (see [`RepeatedCrashes::among`]).
//!
//! Releases up to 0.2.0 report none of these.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The most crashes of one program that are remembered.
pub const MAX_CRASHES: usize = 32;
/// A crash is forgotten after this time.
pub const CRASH_MEMORY_MS: u64 = 3_600_000;
/// A program keeps crashing if it has crashed this often within [`REPEAT_WITHIN_MS`].
const REPEATS: usize = 4;
/// The time within which [`REPEATS`] crashes must happen to count as repeated.
const REPEAT_WITHIN_MS: u64 = 30 * 60_000;
/// A program that keeps crashing must stay up for at least this long before it counts as stable again.
const MIN_QUIET_MS: u64 = 5 * 60_000;

/// Tasks wait, and every worker that could run them was stopped in good order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct StoppedWorkers {
    /// How many tasks wait for these workers.
    pub waiting: u64,
    /// For how long after the last worker's stop none of the waiting tasks was there yet.
    pub idle_ms: u64,
    /// For how long tasks have waited since then.
    pub waited_ms: u64,
}

/// The crashes of a program that keeps crashing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RepeatedCrashes {
    /// How many crashes there were in the last hour. At most 32 are remembered.
    pub count: u32,
    /// How long ago the first of these crashes was.
    pub first_ago_ms: u64,
    /// How long ago the last crash was.
    pub last_ago_ms: u64,
}

impl RepeatedCrashes {
    /// Summarizes a program's crashes, given how long ago each one was, in any order. Returns `None` unless the program
    /// keeps crashing.
    pub fn among(ages_ms: impl IntoIterator<Item = u64>) -> Option<RepeatedCrashes> {
        let mut ages_ms = Vec::from_iter(ages_ms.into_iter().filter(|age_ms| *age_ms <= CRASH_MEMORY_MS));
        if ages_ms.len() < REPEATS {
            return None;
        }
        // The latest crash comes first.
        ages_ms.sort_unstable();

        // The latest `REPEATS` crashes are the series. They must be close together.
        let last_ago_ms = ages_ms[0];
        let series_ms = ages_ms[REPEATS - 1] - last_ago_ms;
        if series_ms > REPEAT_WITHIN_MS {
            return None;
        }

        // The program is stable again once it has stayed up for longer than the series lasted. `MIN_QUIET_MS` alone
        // would not do: a program that crashes every ten minutes would count as stable between any two crashes.
        let is_stable_again = last_ago_ms > series_ms.max(MIN_QUIET_MS);
        if is_stable_again {
            return None;
        }
        Some(RepeatedCrashes { count: ages_ms.len() as u32, first_ago_ms: *ages_ms.last()?, last_ago_ms })
    }
}

/// The ways in which the workers and their tasks do worse than before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct WorkTrends {
    /// The workers that keep crashing, the worst first. At most 20 are listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub crashing_workers: Vec<CrashingWorker>,
    /// Set while tasks wait for the remaining workers after other workers were lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_capacity: Option<LostCapacity>,
    /// How many of the lost workers were replaced by workers with other ids.
    pub replaced_workers: u64,
    /// Set while most shell tasks fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing_tasks: Option<FailingTasks>,
    /// The runs that get no worker while other runs do, the longest wait first. At most 20 are listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub starved_runs: Vec<StarvedRun>,
    /// Where test runs go wrong, the worst first. At most 8 places are listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub setbacks: Vec<crate::outcome::Setback>,
    /// The projects whose runs stay red. At most 8 are listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub red_projects: Vec<crate::outcome::RedProject>,
    /// Whether busy workers have finished nothing for far longer than any task has lately taken, and the waiting work is
    /// not just one person's or one side branch's. Only the leader says so.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stall_overdue: bool,
}

/// A worker whose process keeps ending without a clean shutdown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct CrashingWorker {
    /// The worker's latest id. A worker without `--id` gets a new id at each start.
    pub worker_id: String,
    /// The name of the worker's host.
    pub host: Option<String>,
    /// How often and when the worker has crashed.
    pub crashes: RepeatedCrashes,
}

/// Workers that stopped responding and were not replaced, and the waiting tasks that they could have run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LostCapacity {
    /// The ids of the first 20 lost workers.
    pub worker_ids: Vec<String>,
    /// How many workers were lost.
    pub lost_workers: u64,
    /// How many slots could run these tasks before the workers were lost.
    pub slots_before: u64,
    /// How many slots can run these tasks now.
    pub slots_left: u64,
    /// How many tasks were waiting when the first of these workers was declared lost.
    pub waiting_before: u64,
    /// How many tasks are waiting now.
    pub waiting: u64,
    /// For how long the next task in line for these slots has waited.
    pub waited_ms: u64,
}

/// Most of the recent tasks have failed, and the failures are spread over the workers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct FailingTasks {
    /// How many recent tasks were examined.
    pub tasks: u32,
    /// How many of the recent tasks have failed.
    pub failed: u32,
    /// On how many different workers the tasks have failed.
    pub workers: u32,
    /// The percentage of the earlier tasks that passed.
    pub passed_before_percent: u32,
    /// The error that at least half of the failures share, with credentials removed. Null if there is no such error.
    pub common_error: Option<String>,
    /// `shared` once the tasks keep failing with that error, unless they are all one person's or one side branch's.
    pub harm: crate::outcome::Harm,
}

/// A run whose tasks have waited for a long time, while other tasks were started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct StarvedRun {
    /// The run's number.
    pub run: u64,
    /// The id that the client gave the run.
    pub run_id: String,
    /// Who started the run.
    pub started_by: Option<String>,
    /// For how long the run has waited without a task on any worker.
    pub waited_ms: u64,
    /// Whether the task that the cluster started last had a higher priority than this run's next task.
    pub is_outranked: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(minutes_ago: &[u64]) -> Option<u32> {
        RepeatedCrashes::among(minutes_ago.iter().map(|minutes| minutes * 60_000))
            .map(|crashes| crashes.count)
    }

    #[test]
    fn four_crashes_in_half_an_hour_are_repeated() {
        assert_eq!(count(&[2, 1, 0]), None);
        assert_eq!(count(&[90, 3, 2, 1, 0]), Some(4));
        assert_eq!(count(&[45, 30, 15, 0]), None);
    }

    #[test]
    fn slower_crashes_need_a_longer_quiet() {
        assert_eq!(count(&[8, 7, 6, 5]), Some(4));
        assert_eq!(count(&[9, 8, 7, 6]), None);
        assert_eq!(count(&[42, 32, 22, 12]), Some(4));
    }
}
