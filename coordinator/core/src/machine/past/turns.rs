//! Tracks each run's last turn. A run has a *turn* whenever one of its tasks is started. Also detects *starved* runs,
//! which get no turn while other tasks do.
//!
//! The queue groups its tasks into *classes* with the same requirements. A class has one *lane* of tasks for each run.

use crate::machine::queue::Lane;
use crate::machine::{Machine, Spec, WorkerStatus};
use api::past::StarvedRun;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A run is starved after it has waited this long for a turn.
const STARVED_MS: u64 = 60_000;
const MAX_NAMED_RUNS: usize = 20;
/// The maximum number of the queue's classes that are examined.
const MAX_CLASSES: usize = 64;

#[derive(Debug, Clone, Copy, Default)]
struct RunActivity {
    /// The fencing token of the run's most recently started task. Tokens order the turns, because log times can be
    /// equal.
    last_token: u64,
    /// When one of the run's tasks last started or ended.
    active_ms: u64,
}

#[derive(Debug, Default)]
pub(in crate::machine) struct Turns {
    /// The activity of each run in memory, by run number. The tasks without a run share the number 0.
    by_run: BTreeMap<u64, RunActivity>,
    /// When a task of any run was last started, and its priority.
    last_start_ms: u64,
    last_priority: u8,
}

impl Turns {
    pub(in crate::machine) fn note_start(&mut self, task: &Spec, token: u64, log_ms: u64) {
        self.by_run.insert(task.run, RunActivity { last_token: token, active_ms: log_ms });
        self.last_start_ms = log_ms;
        self.last_priority = task.priority;
    }

    pub(in crate::machine) fn note_end(&mut self, run: u64, log_ms: u64) {
        self.by_run.entry(run).or_default().active_ms = log_ms;
    }

    pub(in crate::machine) fn forget(&mut self, run: u64) {
        self.by_run.remove(&run);
    }

    fn activity_of(&self, run: u64) -> RunActivity {
        self.by_run.get(&run).copied().unwrap_or_default()
    }
}

impl Machine {
    /// A number that is higher the later the run's last turn was; 0 if the run has had no turn.
    pub(crate) fn last_turn_of(&self, run: u64) -> u64 {
        self.past.turns.activity_of(run).last_token
    }

    /// A number above every [`Machine::last_turn_of`].
    pub(crate) fn next_turn(&self) -> u64 {
        self.last_token + 1
    }

    /// Returns the starved runs, the longest wait first.
    pub(super) fn starved_runs(&self, now_ms: u64) -> Vec<StarvedRun> {
        // A shortcut: no run can be starved unless some task has waited long enough.
        let oldest_wait_since_ms = self.queue.waits_since_ms(now_ms);
        if !oldest_wait_since_ms.is_some_and(|since_ms| is_long_wait(since_ms, now_ms)) {
            return Vec::new();
        }

        let mut starved = BTreeMap::new();
        for class in self.queue.ready(now_ms).into_iter().take(MAX_CLASSES) {
            // Tasks that no active worker would take lack a worker, not a turn.
            let mut active = self.workers.values().filter(|worker| worker.standing == WorkerStatus::Active);
            if !active.any(|worker| worker.spec.would_take(class.demand)) {
                continue;
            }
            for lane in class.lanes {
                // A run can have lanes in several classes, but is reported only once.
                if let Some(starved_run) = self.describe_if_starved(lane, now_ms) {
                    starved.entry(starved_run.run).or_insert(starved_run);
                }
            }
        }

        let mut starved = Vec::from_iter(starved.into_values());
        starved.sort_by_key(|run| Reverse(run.waited_ms));
        starved.truncate(MAX_NAMED_RUNS);
        starved
    }

    /// Describes the lane's run if it is starved. That is the case if the run has no running task, the lane's next task
    /// has waited for [`STARVED_MS`], and some other task was started during that wait.
    fn describe_if_starved(&self, mut lane: Lane<'_>, now_ms: u64) -> Option<StarvedRun> {
        let turns = &self.past.turns;
        let run = self.runs.get(lane.run)?;
        let (priority, seq) = lane.next()?;

        // The wait begins anew whenever one of the run's tasks starts or ends.
        let waits_since_ms = self.pending().ready_at_ms(seq).max(turns.activity_of(lane.run).active_ms);
        let was_passed_over = turns.last_start_ms > waits_since_ms;
        let is_starved = run.tasks.running == 0 && is_long_wait(waits_since_ms, now_ms) && was_passed_over;
        if !is_starved {
            return None;
        }

        let mut starved_run = StarvedRun::default();
        starved_run.run = run.number;
        starved_run.run_id = run.spec.run_id.clone();
        starved_run.started_by = run.spec.started_by.clone();
        starved_run.waited_ms = now_ms - waits_since_ms;
        starved_run.is_outranked = turns.last_priority > priority;
        Some(starved_run)
    }
}

fn is_long_wait(since_ms: u64, now_ms: u64) -> bool {
    since_ms + STARVED_MS <= now_ms
}
