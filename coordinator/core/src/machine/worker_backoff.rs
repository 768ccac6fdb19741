//! Throttling of workers that can't start tasks which other workers can.
//!
//! A host that lacks a program, a directory or disk space fails its tasks within milliseconds. Its worker asks for
//! more tasks sooner than all others, and would fail most of a run. So a worker reports "could not run the task"
//! separately from "the task failed", and four rules follow:
//!
//! - A task that a worker could not run is *passed on* to another worker at once, and uses up no retry. After
//!   [`MAX_TRIED`] workers, or when no other worker is left, the task is to blame and the attempt counts as an
//!   ordinary failure.
//! - A lost worker still counts as another worker, because a firewall may hide the only workers that have what the
//!   task needs. The task waits until the lost worker is forgotten (setting `lost_worker_ms`), or until the
//!   scheduler stops waiting for other workers.
//! - A retry goes to another worker first ([`Terms::tried`]).
//! - A worker is *throttled* once [`THROTTLED_AFTER`] of its attempts in a row were passed on, and another worker has
//!   run one of these tasks. A throttled worker has the status `Held`. It gets one task per [`PROBE_INTERVAL_MS`],
//!   and becomes active again as soon as it manages to run one.
//!
//! A *hold* (see `worker_holds`) also gives a worker the status `Held`, but follows other rules. A worker's status is
//! in its field `standing`. A task's *demand* is what it requires of a worker.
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

    /// Like [`Machine::another_could_run`], but leaves out the workers that are *limited* to other tasks. The
    /// worker of a CI job, for example, takes only the tasks that require one of its labels.
    ///
    /// Only the scheduler calls this. `apply` counts limited workers too, so it may pass a task on although no
    /// other worker will take it. The scheduler then gives the task at once to a worker that has already tried it.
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
    ///
    /// Nobody may if this worker has been unable to run the task before, or if [`MAX_TRIED`] workers have tried it.
    /// Neither limit applies if the worker's status is `Held`, because it got the task only as a trial.
    fn next_try(&self, task: &Task, worker_id: &Arc<str>) -> NextTry {
        let is_held = self.workers.get(worker_id).is_some_and(|worker| worker.standing == WorkerStatus::Held);
        let mut tried = task.not_run_on.clone();
        if !is_held && (tried.contains(worker_id) || tried.len() + 1 >= MAX_TRIED) {
            return NextTry::Nobody;
        }

        tried.push(Arc::clone(worker_id));
        if self.another_could_run(&task.spec.demand, &tried) {
            NextTry::ActiveWorker
        } else if self.lost_worker_would_take(&task.spec.demand, &tried) {
            NextTry::LostWorker
        } else {
            NextTry::Nobody
        }
    }

    /// Describes all active workers if none of them can start its tasks while other workers are lost. Otherwise the
    /// list is empty.
    ///
    /// These workers are reported but not throttled. Until another worker has run one of the tasks, the tasks may
    /// be to blame.
    pub fn failing_stand_ins(&self) -> Vec<BadWorker> {
        let active = || self.workers.values().filter(|worker| worker.standing == WorkerStatus::Active);
        let all_fail = active().all(|worker| worker.not_run.in_a_row >= THROTTLED_AFTER);
        if !all_fail || !self.workers.values().any(|worker| worker.standing == WorkerStatus::Lost) {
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
            // The trials of a worker with a hold are judged in `worker_holds`.
            AttemptOutcome::NotRun if self.hold_of(worker_id).is_some() => {}
            AttemptOutcome::NotRun => self.change_worker(worker_id, |worker| {
                if let Some(why) = passed_on_because {
                    worker.not_run.why = why[..why.floor_char_boundary(MAX_WHY_BYTES)].to_owned();
                    worker.not_run.in_a_row = worker.not_run.in_a_row.saturating_add(1);
                }
                // The wait for a throttled worker's next task starts again.
                if worker.standing == WorkerStatus::Held {
                    worker.changed_log_ms = at.log_ms;
                }
            }),
            AttemptOutcome::Completed | AttemptOutcome::Failed => {
                self.clear_not_run(worker_id, at, effects);

                // The task can be run, so the workers that could not run it are at fault.
                for other in unable_workers.iter().filter(|other| ***other != *worker_id) {
                    self.throttle_if_due(other, at, effects);
                }
            }
            _ => {}
        }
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
        let should_throttle = |worker: &&Worker| {
            !self.holds.automatic_off
                && worker.standing == WorkerStatus::Active
                && worker.not_run.in_a_row >= THROTTLED_AFTER
        };
        let Some(worker) = self.workers.get(worker_id).filter(should_throttle) else { return };
        let why = worker.not_run.why.clone();
        self.set_standing(worker_id, WorkerStatus::Held, at, effects);
        effects.push(event(EventKind::WorkerHeld, worker_id, why, at));
    }
}
