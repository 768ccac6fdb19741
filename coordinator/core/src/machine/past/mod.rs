//! The recent history of workers, results and runs' turns on the workers. It serves to detect trends, such as workers
//! that keep crashing.
//!
//! Every node records this history as it applies the log, so a new leader knows what the old leader knew. A node that
//! starts from a snapshot knows only the entries after that snapshot.
//!
//! Invariants:
//! - The history is in no checksum or snapshot, so it can differ between nodes. It may influence what the leader
//!   proposes and what a node reports, but must never influence what `apply` does.
//! - Each part has a size limit that does not depend on how long the node has run.

mod capacity;
mod crashes;
mod ends;
mod pools;
mod replacements;
mod runs;
mod turns;

pub use ends::EndedAttempt;

use super::{Machine, WorkerStatus};
use api::past::WorkTrends;

/// The recent history, in independent parts.
#[derive(Debug, Default)]
pub(super) struct Past {
    pub(super) crashes: crashes::Crashes,
    pub(super) ends: ends::Ends,
    pub(super) losses: capacity::Losses,
    pub(super) replacements: replacements::Replacements,
    pub(super) stopped_pools: pools::StoppedPools,
    pub(super) turns: turns::Turns,
}

impl Past {
    /// Notes that a worker's record has left the machine.
    pub(super) fn note_forgotten(&mut self, worker: &super::Worker) {
        // What became of the pool is told by the worker's replacement.
        if !self.replacements.replaced().contains(worker.id()) {
            self.stopped_pools.note_forgotten(worker);
        }
        self.replacements.forget(worker);
    }
}

impl Machine {
    /// Returns the trends at the log time `now_ms`, except those that [`crate::outcomes`] finds.
    pub fn trends(&self, now_ms: u64) -> WorkTrends {
        let mut trends = WorkTrends::default();
        trends.crashing_workers = self.past.crashes.repeated(now_ms);

        let replaced =
            self.past.replacements.replaced().iter().filter_map(|id| self.workers.get(id.as_str()));
        trends.replaced_workers =
            replaced.filter(|worker| worker.standing == WorkerStatus::Lost).count() as u64;

        // In maintenance, every task waits on purpose.
        if !self.maintenance {
            trends.lost_capacity = self.lost_capacity(now_ms);
            trends.starved_runs = self.starved_runs(now_ms);
        }
        trends
    }

    /// Notes that a worker has stopped responding. To be called before the worker is marked as lost.
    pub(super) fn remember_loss(&mut self, worker_id: &str, log_ms: u64) {
        let Some(worker) = self.workers.get(worker_id) else { return };

        // A worker is declared lost only after `worker_lost_ms` of silence, so it failed that much earlier.
        let failed_ms = log_ms.saturating_sub(self.limits.worker_lost_ms);
        let was_replaced_before = self.past.replacements.note_departure(worker, failed_ms);
        if !worker.is_expected_to_stay() {
            return;
        }

        self.past.crashes.note(&worker.spec, log_ms, self.limits.workers as usize);
        if !was_replaced_before {
            self.past.losses.note(worker, self.queue.waiting_len(), log_ms, self.limits.workers as usize);
        }
    }

    /// Notes that a worker has drained and exited.
    pub(super) fn remember_stop(&mut self, worker_id: &str, log_ms: u64) {
        if let Some(worker) = self.workers.get(worker_id) {
            self.past.replacements.note_departure(worker, log_ms);
        }
    }

    /// Notes a registration that will be accepted. To be called before the worker's record changes.
    pub(super) fn remember_registration(&mut self, spec: &crate::command::WorkerSpec, log_ms: u64) {
        self.past.losses.note_return(&spec.worker_id);
        self.past.crashes.note_return(spec);

        // Without an instance id, a restart can't be recognised directly. So count a crash if such a worker registers
        // while it should still be running tasks.
        if spec.instance.is_none()
            && let Some(known) = self.workers.get(spec.worker_id.as_str())
            && known.is_expected_to_stay()
            && known.running() > 0
        {
            self.past.crashes.note(&known.spec, log_ms, self.limits.workers as usize);
        }
    }
}

impl super::Worker {
    /// False for a draining worker, and for a limited worker, such as that of a CI job, which ends with the job.
    fn is_expected_to_stay(&self) -> bool {
        self.standing != WorkerStatus::Draining && !self.spec.is_limited()
    }
}
