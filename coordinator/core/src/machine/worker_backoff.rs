//! Throttling of workers that can't run tasks which other workers can.
//!
//! A host that lacks a program, a directory or disk space fails its tasks within milliseconds. Its worker asks for
//! more tasks sooner than all others, and would fail most of a run. So a worker reports "could not run the task"
//! separately from "the task failed". In this module, a worker *has run* a task if it could start it, whether the task
//! then passed or failed. The rules are:
//!
//! - A task that a worker could not run is *passed on* to another worker at once, and uses up no retry. After
//!   [`MAX_TRIED`] workers, or when no other worker is left, the task is to blame and the attempt counts as an
//!   ordinary failure.
//! - The task is passed on even if the only workers left are lost. A firewall may have cut off exactly the workers that
//!   have what the task needs, and they may come back. The task waits until they are forgotten (setting
//!   `lost_worker_ms`), or until the scheduler stops waiting for other workers.
//! - A retry goes to another worker first ([`super::queue::Terms::tried`]).
//! - A worker is *throttled* once [`THROTTLED_AFTER`] of its attempts in a row were passed on, and another worker has
//!   run one of these tasks. A throttled worker has the status `Held`. It gets one task, a *probe*, per
//!   [`PROBE_INTERVAL_MS`], and becomes active again as soon as it has run one.
//!
//! A *hold* (see `worker_holds`) also gives a worker the status `Held`, but follows other rules. A worker's status is
//! in its field `standing`.
//!
//! A task's *demand* is what it requires of a worker. In the names of functions, `could_run` means only that a worker
//! meets the demand. `would_take` means that it is also not *limited* to other tasks. The worker of a CI job, for
//! example, is limited to the tasks that require one of its labels.
//!
//! Invariant: a worker is throttled only after another worker has run a task that it could not. So a task that no
//! worker can run throttles no worker.

use super::Machine;
use super::effect::{Effect, EventKind};
use super::event;
use super::queue::Demand;
use super::tasks::Task;
use super::version::WAITS_FOR_LOST_SINCE;
use super::workers::{Worker, WorkerStatus};
use crate::command::Stamp;
use api::task::AttemptOutcome;
use api::work::BadWorker;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// This many workers may be unable to run a task before that counts as its failure.
pub(super) const MAX_TRIED: usize = 10;
/// A worker is throttled after this many attempts in a row that it could not run.
const THROTTLED_AFTER: u32 = 3;
/// A throttled worker gets one task per interval of this length.
pub(crate) const PROBE_INTERVAL_MS: u64 = 10_000;
/// Bytes of an error that are kept with its worker.
const MAX_WHY_BYTES: usize = 256;

/// Attempts in a row that a worker could not run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NotRun {
    pub(crate) in_a_row: u32,
    /// Why it could not run the last one.
    pub(crate) why: String,
}

/// Who is left to try a task that a worker could not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextTry {
    ActiveWorker,
    LostWorker,
    Nobody,
}

impl Machine {
    /// Whether an active worker that is not among `tried` could run a task with this demand.
    pub fn another_could_run(&self, demand: &Demand, tried: &[Arc<str>]) -> bool {
        let mut workers = self.workers.values();
        workers.any(|w| w.standing == WorkerStatus::Active && !tried.contains(&w.id) && w.could_run(demand))
    }

    /// Whether an active worker that is not among `tried` would take a task with this demand.
    ///
    /// Only the scheduler calls this. `apply` uses [`Machine::another_could_run`], which counts limited workers too. So
    /// `apply` may pass a task on although no other worker would take it. The scheduler then finds nobody to wait for,
    /// and gives the task at once to a worker that has already tried it.
    pub(crate) fn another_would_take(&self, demand: &Demand, tried: &[Arc<str>]) -> bool {
        self.has_untried_worker(WorkerStatus::Active, demand, tried)
    }

    /// Whether a lost worker that is not among `tried` would take the task if it came back.
    pub(crate) fn lost_worker_would_take(&self, demand: &Demand, tried: &[Arc<str>]) -> bool {
        self.has_untried_worker(WorkerStatus::Lost, demand, tried)
    }

    fn has_untried_worker(&self, standing: WorkerStatus, demand: &Demand, tried: &[Arc<str>]) -> bool {
        self.workers.values().any(|worker| {
            worker.standing == standing && !tried.contains(&worker.id) && worker.spec.would_take(demand)
        })
    }

    /// Whether the task is passed on to another worker, given that `worker_id` could not run it.
    pub(super) fn passes_on(&self, task: &Task, worker_id: &Arc<str>) -> bool {
        match self.next_try(task, worker_id) {
            NextTry::ActiveWorker => true,
            NextTry::LostWorker => self.version >= WAITS_FOR_LOST_SINCE,
            NextTry::Nobody => false,
        }
    }

    /// Whether only lost workers are left to try the task of this lease, if its worker can't run it.
    pub fn only_lost_workers_are_left(&self, token: u64) -> bool {
        let Some(task) = self.leases.get(&token).and_then(|seq| self.tasks.get(*seq)) else { return false };
        task.running_attempt()
            .is_some_and(|attempt| self.next_try(task, &attempt.worker_id) == NextTry::LostWorker)
    }

    /// Finds who could try the task after `worker_id` could not run it.
    fn next_try(&self, task: &Task, worker_id: &Arc<str>) -> NextTry {
        let mut tried = task.not_run_on.clone();
        let is_repeat = tried.contains(worker_id);
        tried.push(Arc::clone(worker_id));

        // The task is to blame if it has come back to a worker that could not run it, or if too many have tried it.
        // But a worker with the status `Held` got the task only as a test of the worker, so it can't put the blame on
        // the task in these ways.
        let is_held = self.workers.get(worker_id).is_some_and(|worker| worker.standing == WorkerStatus::Held);
        if !is_held && (is_repeat || tried.len() >= MAX_TRIED) {
            return NextTry::Nobody;
        }

        if self.another_could_run(&task.spec.demand, &tried) {
            NextTry::ActiveWorker
        } else if self.lost_worker_would_take(&task.spec.demand, &tried) {
            NextTry::LostWorker
        } else {
            NextTry::Nobody
        }
    }

    /// Detects that the capable workers seem to be lost, and that the *stand-ins*, the workers that are still active,
    /// can't run the tasks. Describes the active workers if some worker is lost and every active one keeps being unable
    /// to run its tasks. Otherwise the list is empty.
    ///
    /// The stand-ins are reported but not throttled. Until another worker has run one of the tasks, the tasks may
    /// be to blame.
    pub fn failing_stand_ins(&self) -> Vec<BadWorker> {
        let active = || self.workers.values().filter(|worker| worker.standing == WorkerStatus::Active);
        let all_active_fail = active().all(|worker| worker.not_run.in_a_row >= THROTTLED_AFTER);
        let any_is_lost = || self.workers.values().any(|worker| worker.standing == WorkerStatus::Lost);
        if !all_active_fail || !any_is_lost() {
            return Vec::new();
        }

        let describe = |worker: &Worker| {
            let NotRun { in_a_row, why } = &worker.not_run;
            BadWorker {
                worker_id: worker.id().to_owned(),
                evidence: format!("it could not start its last {in_a_row} tasks: {why}"),
                failures: *in_a_row,
                confirmed: false,
                not_held_because: Some("the workers that could do better are lost".to_owned()),
            }
        };
        active().map(describe).collect()
    }

    /// Starts or ends the throttling of workers after an attempt on `worker_id` has ended. `unable_workers` lists the
    /// workers that could not run the task before. `passed_on_because` is the attempt's error, and is given only if
    /// the task is passed on to another worker.
    pub(super) fn judge_workers(
        &mut self,
        worker_id: &str,
        outcome: AttemptOutcome,
        passed_on_because: Option<&str>,
        unable_workers: &[Arc<str>],
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) {
        match outcome {
            AttemptOutcome::NotRun => self.note_not_run(worker_id, passed_on_because, at),
            AttemptOutcome::Completed | AttemptOutcome::Failed => {
                self.clear_not_run(worker_id, at, effects);

                // This worker has run the task, so the workers that could not run it are at fault.
                for other in unable_workers {
                    let other_id: &str = other;
                    if other_id != worker_id {
                        self.throttle_if_due(other_id, at, effects);
                    }
                }
            }
            _ => {}
        }
    }

    /// Records that the worker could not run a task. That counts against the worker only if the task is passed on.
    fn note_not_run(&mut self, worker_id: &str, passed_on_because: Option<&str>, at: Stamp) {
        // A worker with a hold is judged in `worker_holds`.
        if self.hold_of(worker_id).is_some() {
            return;
        }

        self.change_worker(worker_id, |worker| {
            if let Some(why) = passed_on_because {
                worker.not_run.why = why[..why.floor_char_boundary(MAX_WHY_BYTES)].to_owned();
                worker.not_run.in_a_row = worker.not_run.in_a_row.saturating_add(1);
            }
            // The wait for a throttled worker's next probe starts again.
            if worker.standing == WorkerStatus::Held {
                worker.changed_log_ms = at.log_ms;
            }
        });
    }

    /// Resets the worker's count of attempts that it could not run, and ends its throttling.
    fn clear_not_run(&mut self, worker_id: &str, at: Stamp, effects: &mut Vec<Effect>) {
        let Some(worker) = self.workers.get(worker_id).filter(|worker| worker.not_run.in_a_row > 0) else {
            return;
        };
        let was_throttled = worker.standing == WorkerStatus::Held;
        self.change_worker(worker_id, |worker| worker.not_run = NotRun::default());
        if was_throttled {
            self.set_standing(worker_id, WorkerStatus::Active, at, effects);
            effects.push(event(EventKind::WorkerReleased, worker_id, String::new(), at));
        }
    }

    /// Throttles an active worker that could not run [`THROTTLED_AFTER`] attempts in a row, unless automatic holds are
    /// off.
    fn throttle_if_due(&mut self, worker_id: &str, at: Stamp, effects: &mut Vec<Effect>) {
        let Some(worker) = self.workers.get(worker_id) else { return };
        let should_throttle = !self.holds.automatic_off
            && worker.standing == WorkerStatus::Active
            && worker.not_run.in_a_row >= THROTTLED_AFTER;
        if !should_throttle {
            return;
        }

        let why = worker.not_run.why.clone();
        self.set_standing(worker_id, WorkerStatus::Held, at, effects);
        effects.push(event(EventKind::WorkerHeld, worker_id, why, at));
    }
}
