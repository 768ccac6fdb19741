//! Remembers each worker's crashes, to detect workers that keep crashing.
//!
//! The cluster sees only that a worker has fallen silent, and records that as a crash. If the same process registers
//! again, it had only lost its connection, and the recorded crash is removed.

use crate::command::WorkerSpec;
use crate::machine::worker_holds::lineage;
use api::past::{CrashingWorker, MAX_CRASHES, RepeatedCrashes};
use api::work::MAX_NAMED_WORKERS;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Workers of one host that are declared lost within this time count as one crash. Their heartbeats are not
/// synchronized, so they are declared lost at slightly different times.
const TOGETHER_MS: u64 = 4_000;

/// What stays the same when a worker restarts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    Id(String),
    /// A hash of the worker's host and of what it offers. A worker without `--id` needs it, because its id changes at
    /// each start.
    Lineage(u128),
}

impl Identity {
    fn of(spec: &WorkerSpec) -> Identity {
        lineage(spec).map_or_else(|| Identity::Id(spec.worker_id.clone()), Identity::Lineage)
    }
}

#[derive(Debug)]
struct CrashHistory {
    /// The registration of the process that crashed last.
    spec: Arc<WorkerSpec>,
    /// The log times of the crashes, the oldest first.
    times_ms: VecDeque<u64>,
}

#[derive(Debug, Default)]
pub(in crate::machine) struct Crashes(BTreeMap<Identity, CrashHistory>);

impl Crashes {
    /// Records a crash of this worker at `log_ms`. Remembers as many workers as the cluster may have, because with
    /// fewer, a whole fleet that crashes in turn would go unnoticed.
    pub(super) fn note(&mut self, spec: &Arc<WorkerSpec>, log_ms: u64, max_workers: usize) {
        let new = || CrashHistory { spec: Arc::clone(spec), times_ms: VecDeque::new() };
        let record = self.0.entry(Identity::of(spec)).or_insert_with(new);

        // Several workers of one host can share an identity. If they go down together, that is one crash.
        let is_recent = record.times_ms.back().is_some_and(|last_ms| log_ms < last_ms + TOGETHER_MS);
        if is_recent && record.spec.worker_id != spec.worker_id {
            return;
        }
        if record.times_ms.len() == MAX_CRASHES {
            record.times_ms.pop_front();
        }
        record.times_ms.push_back(log_ms);
        record.spec = Arc::clone(spec);

        if self.0.len() > max_workers {
            let least_recent = self.0.iter().min_by_key(|(_, record)| record.times_ms.back().copied());
            if let Some(identity) = least_recent.map(|(identity, _)| identity.clone()) {
                self.0.remove(&identity);
            }
        }
    }

    /// Removes the last recorded crash if the same process registers again.
    pub(super) fn note_return(&mut self, spec: &WorkerSpec) {
        if spec.instance.is_some()
            && let Some(record) = self.0.get_mut(&Identity::of(spec))
            && record.spec.instance == spec.instance
        {
            record.times_ms.pop_back();
            // Clear the instance, so that a second registration of this process does not remove an earlier crash too.
            record.spec = Arc::new(WorkerSpec { instance: None, ..spec.clone() });
        }
    }

    /// The workers that keep crashing, the worst first.
    pub(super) fn repeated(&self, now_ms: u64) -> Vec<CrashingWorker> {
        let crashing = |record: &CrashHistory| {
            let ages_ms = record.times_ms.iter().map(|at_ms| now_ms.saturating_sub(*at_ms));
            let crashes = RepeatedCrashes::among(ages_ms)?;

            let mut worker = CrashingWorker::default();
            worker.worker_id = record.spec.worker_id.clone();
            worker.host = record.spec.host.clone();
            worker.crashes = crashes;
            Some(worker)
        };
        let mut workers = Vec::from_iter(self.0.values().filter_map(crashing));
        workers.sort_by_key(|worker| Reverse(worker.crashes.count));
        workers.truncate(MAX_NAMED_WORKERS);
        workers
    }
}
