//! What clients that follow a run, and autoscalers that follow the demand, read from the state.
//!
//! Cursors are log times. Several entries can share one, so a change at the cursor itself is listed again.

use super::queue::Demand;
use super::{Machine, WorkerView};
use crate::command::RunSpec;
use api::fleet::RunProgress;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most demands of waiting tasks that are counted.
const MAX_DEMANDS: usize = 10_000;

impl Machine {
    /// The workers that have registered or changed their status at or after this log time.
    pub fn workers_changed_since(&self, log_ms: u64) -> Vec<WorkerView> {
        let changed = self.workers.values().filter(|worker| worker.changed_log_ms >= log_ms);
        changed.map(|worker| worker.view()).collect()
    }

    /// The run's counts, and its tasks that have ended at or after the log time `since`.
    pub fn progress_of(&self, run: u64, since: Option<u64>) -> Option<RunProgress> {
        let mut progress = RunProgress::default();
        progress.tasks = self.runs.get(run)?.tasks;
        progress.cursor = self.log_ms;

        if let Some(since) = since {
            let ended = self.tasks.finished_since(since).filter(|task| task.spec.run == run);
            progress.ended = ended.map(|task| task.spec.id.to_string()).collect();
        }
        Some(progress)
    }

    /// The run that a leased task belongs to.
    pub fn run_of_lease(&self, token: u64) -> Option<Arc<RunSpec>> {
        let task = self.tasks.get(*self.leases.get(&token)?)?;
        Some(Arc::clone(&self.runs.get(task.spec.run)?.spec))
    }

    /// Counts the tasks that have a slot or wait for one, by their demand.
    pub fn wanted_slots(&self) -> BTreeMap<Arc<Demand>, u64> {
        let mut counts = self.queue.due_by_demand(self.log_ms, MAX_DEMANDS);
        for task in self.leases.values().filter_map(|seq| self.tasks.get(*seq)) {
            *counts.entry(Arc::clone(&task.spec.demand)).or_default() += 1;
        }
        counts
    }
}
