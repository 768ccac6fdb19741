//! Remembers the pools that were scaled to zero, after their workers' records have left memory.
//!
//! A task for such a pool waits for a machine to boot. Without this memory it would look like one with a mistyped label.

use crate::machine::{Worker, WorkerStatus, WorkerView};
use std::collections::VecDeque;

const MAX_POOLS: usize = 64;

/// One stopped worker of each kind, the one that was forgotten last first.
#[derive(Debug, Default)]
pub(in crate::machine) struct StoppedPools(VecDeque<WorkerView>);

impl StoppedPools {
    pub(in crate::machine) fn note_forgotten(&mut self, worker: &Worker) {
        // A pool whose last worker was lost has not been scaled down.
        let kind = worker.spec.kind();
        self.0.retain(|known| known.spec.kind() != kind);

        if worker.standing == WorkerStatus::Stopped && !worker.spec.is_limited() {
            self.0.push_front(worker.view());
            self.0.truncate(MAX_POOLS);
        }
    }

    pub(in crate::machine) fn workers(&self) -> Vec<WorkerView> {
        self.0.iter().cloned().collect()
    }
}
