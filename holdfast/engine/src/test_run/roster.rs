//! PURE. A run's view of the workers, kept current from the changes that the cluster reports.

use api::run::TESTS;
use api::task::Requirements;
use api::worker::{WorkerRecord, WorkerState, satisfies};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

#[derive(Debug, Default)]
pub struct Roster {
    /// The workers that take tasks and meet the run's requirements, by id.
    present: BTreeMap<String, WorkerRecord>,
    /// The workers that have answered that they can't run the tests. The others that are present are *usable*.
    unable: HashSet<String>,
    /// The workers whose process has exited in good order.
    stopped: HashSet<String>,
    /// The workers that had lately run the project when the run began.
    pub warm: HashSet<String>,
}

/// Whether the worker takes batches of tests, once it has a free slot.
pub fn takes_tests(worker: &WorkerRecord) -> bool {
    matches!(worker.state, WorkerState::Active | WorkerState::Busy)
        && worker.types.iter().any(|kind| kind == TESTS)
}

impl Roster {
    /// Applies the records of workers that have changed. If the list `is_complete`, the workers that it lacks are gone.
    pub fn update(&mut self, changed: Vec<WorkerRecord>, is_complete: bool, requirements: &Requirements) {
        if is_complete {
            self.present.clear();
        }
        for worker in changed {
            if worker.state == WorkerState::Stopped {
                self.stopped.insert(worker.worker_id.clone());
            } else {
                self.stopped.remove(&worker.worker_id);
            }

            if takes_tests(&worker) && satisfies(requirements, &worker.labels, &worker.resources) {
                self.present.insert(worker.worker_id.clone(), worker);
            } else {
                self.present.remove(&worker.worker_id);
            }
        }
    }

    pub fn exclude(&mut self, worker_id: &str) {
        self.unable.insert(worker_id.to_owned());
    }

    pub fn has_stopped(&self, worker_id: &str) -> bool {
        self.stopped.contains(worker_id)
    }

    pub fn present(&self) -> &BTreeMap<String, WorkerRecord> {
        &self.present
    }

    pub fn usable(&self) -> impl Iterator<Item = &WorkerRecord> {
        self.present.values().filter(|worker| !self.unable.contains(&worker.worker_id))
    }

    pub fn ids(&self) -> Vec<String> {
        self.usable().map(|worker| worker.worker_id.clone()).collect()
    }

    pub fn slots(&self) -> usize {
        self.usable().map(|worker| worker.slots as usize).sum()
    }

    /// The ids of the usable workers, in the order in which the cluster's scheduler would give them a batch.
    pub fn ids_by_likelihood(&self) -> Vec<String> {
        let mut workers = Vec::from_iter(self.usable());
        workers.sort_by_cached_key(|worker| {
            let free_slots = worker.slots.saturating_sub(worker.running);
            Reverse((free_slots, self.warm.contains(&worker.worker_id)))
        });
        workers.into_iter().map(|worker| worker.worker_id.clone()).collect()
    }
}
