//! Tracks each run's last *turn*, which is when one of its tasks was last started. Also detects *starved* runs, which
//! get no turn while other tasks do.

use crate::machine::{Machine, Spec, WorkerStatus};
use api::past::StarvedRun;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A run is starved after it has waited this long for a turn.
const STARVED_MS: u64 = 60_000;
const MAX_NAMED_RUNS: usize = 20;
/// The maximum number of the queue's classes that are examined. A class holds the tasks with the same requirements, in
/// one *lane* for each run.
const MAX_CLASSES: usize = 64;

#[derive(Debug, Clone, Copy, Default)]
struct Turn {
    /// The fencing token of the run's most recently started task. Tokens order the turns, because log times can be
    /// equal.
    token: u64,
    /// When one of its tasks last started or ended.
    active_ms: u64,
}

#[derive(Debug, Default)]
pub(in crate::machine) struct Turns {
    /// The last turn of each run in memory, by run number. The tasks without a run share the number 0.
    by_run: BTreeMap<u64, Turn>,
    /// When a task of any run was last started, and its priority.
    last_start_ms: u64,
    last_priority: u8,
}

impl Turns {
    pub(in crate::machine) fn note_start(&mut self, task: &Spec, token: u64, log_ms: u64) {
        self.by_run.insert(task.run, Turn { token, active_ms: log_ms });
        self.last_start_ms = log_ms;
        self.last_priority = task.priority;
    }

    pub(in crate::machine) fn note_end(&mut self, run: u64, log_ms: u64) {
        self.by_run.entry(run).or_default().active_ms = log_ms;
    }

    pub(in crate::machine) fn forget(&mut self, run: u64) {
        self.by_run.remove(&run);
    }

    fn last_turn(&self, run: u64) -> Turn {
        self.by_run.get(&run).copied().unwrap_or_default()
    }
}

impl Machine {
    /// A number that is higher for a run that was served later; 0 if it has not been served.
    pub(crate) fn last_turn_of(&self, run: u64) -> u64 {
        self.past.turns.last_turn(run).token
    }

    /// A number above every [`Machine::last_turn_of`].
    pub(crate) fn next_turn(&self) -> u64 {
        self.last_token + 1
    }

    /// Returns the starved runs, the longest wait first. A run is starved if an active worker could take its next task,
    /// none of its tasks has been running for `STARVED_MS`, and another task was started during that wait.
    pub(super) fn starved_runs(&self, now_ms: u64) -> Vec<StarvedRun> {
        let is_long_ago = |log_ms: u64| log_ms + STARVED_MS <= now_ms;
        if !self.queue.waits_since_ms(now_ms).is_some_and(is_long_ago) {
            return Vec::new();
        }

        let turns = &self.past.turns;
        let mut starved = BTreeMap::new();
        for class in self.queue.ready(now_ms).into_iter().take(MAX_CLASSES) {
            let mut active = self.workers.values().filter(|worker| worker.standing == WorkerStatus::Active);
            if !active.any(|worker| worker.spec.would_take(class.demand)) {
                continue;
            }
            for mut lane in class.lanes {
                let Some(run) = self.runs.get(lane.run) else { continue };
                let Some((priority, seq)) = lane.next() else { continue };
                let waits_since_ms = self.pending().ready_at_ms(seq).max(turns.last_turn(lane.run).active_ms);
                let was_passed_over = turns.last_start_ms > waits_since_ms;
                if run.tasks.running > 0 || !is_long_ago(waits_since_ms) || !was_passed_over {
                    continue;
                }

                let mut starved_run = StarvedRun::default();
                starved_run.run = run.number;
                starved_run.run_id = run.spec.run_id.clone();
                starved_run.started_by = run.spec.started_by.clone();
                starved_run.waited_ms = now_ms - waits_since_ms;
                starved_run.is_outranked = turns.last_priority > priority;
                starved.entry(run.number).or_insert(starved_run);
            }
        }

        let mut starved = Vec::from_iter(starved.into_values());
        starved.sort_by_key(|run| Reverse(run.waited_ms));
        starved.truncate(MAX_NAMED_RUNS);
        starved
    }
}
