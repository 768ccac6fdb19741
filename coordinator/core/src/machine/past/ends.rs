//! The latest ends of attempts, each with its [`Outcome`]. They are the input of [`crate::outcomes`].
//!
//! Only references are kept here. Errors and results are looked up later, and read outside the machine's lock.

use crate::command::{RunSpec, TestTally, WorkerSpec};
use crate::machine::survey::TaskKind;
use crate::machine::workers::Worker;
use crate::machine::{Demand, Machine, Spec, WorkerStatus};
use crate::outcomes::{Attempt, SampledTask};
use api::outcome::Outcome;
use api::task::{AttemptOutcome, TaskState};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// If more attempts end between two readings, the reader sees only the newest.
const MAX_ENDS: usize = 2_048;
/// A worker that asks for work picks up a task well within this time.
const PICK_UP_MS: u64 = 1_500;

#[derive(Debug)]
struct End {
    seq: u64,
    /// The number of the attempt, or 0 if the task was never assigned.
    attempt: u32,
    worker: Arc<WorkerSpec>,
    outcome: Outcome,
    took_ms: u64,
    ended_ms: u64,
}

#[derive(Debug, Default)]
pub(in crate::machine) struct Ends {
    recent: VecDeque<End>,
    total: u64,
}

impl Ends {
    fn push(&mut self, end: End) {
        if self.recent.len() == MAX_ENDS {
            self.recent.pop_front();
        }
        self.recent.push_back(end);
        self.total += 1;
    }
}

/// An attempt that has ended, with what its worker reported.
pub struct EndedAttempt {
    pub task: Arc<Spec>,
    pub run: Option<Arc<RunSpec>>,
    /// The worker as it was registered at that time.
    pub worker: Arc<WorkerSpec>,
    /// The outcome as far as it shows without `result`. It is `Other` if the task was taken back from the worker.
    pub outcome: Outcome,
    pub error: Option<Arc<str>>,
    /// The worker's JSON. Only the last attempt of a task has any.
    pub result: Option<Arc<str>>,
    kind: TaskKind,
    took_ms: u64,
    ended_ms: u64,
    has_task_failed: bool,
}

impl EndedAttempt {
    /// The attempt as far as it is known without the task's config and result. Its error may still hold secrets.
    pub fn to_attempt(&self) -> Attempt {
        let error = self.error.as_deref().map(str::to_owned);

        // A task for a chosen worker, such as the rerun of a failed test, is no fair sample.
        let sample = (!self.task.demand.names_workers()).then(|| SampledTask {
            id: Arc::clone(&self.task.id),
            seq: self.task.seq,
            demand: Arc::clone(&self.task.demand),
            kind: self.kind,
            run: self.run.clone(),
            ending: error.clone(),
            has_failed: self.has_task_failed,
        });

        Attempt {
            worker: Arc::clone(&self.worker),
            outcome: self.outcome,
            error,
            submitted_ms: self.task.created_log_ms,
            took_ms: self.took_ms,
            ended_ms: self.ended_ms,
            sample,
            batch: None,
        }
    }
}

impl Machine {
    /// Returns the attempts that have ended since the previous call with this `cursor`, which starts at 0.
    pub fn ended_attempts(&self, cursor: &mut u64) -> Vec<EndedAttempt> {
        let Ends { recent, total } = &self.past.ends;
        let unread = total.saturating_sub(*cursor) as usize;
        *cursor = *total;

        let first_unread = recent.len().saturating_sub(unread);
        recent.range(first_unread..).filter_map(|end| self.look_up(end)).collect()
    }

    /// The ids of the workers that are in service, throttled or under an automatic hold.
    pub fn present_workers(&self) -> BTreeSet<String> {
        let present = self.workers.values().filter(|worker| match worker.standing {
            WorkerStatus::Active => true,
            WorkerStatus::Held => self.hold_of(worker.id()).is_none_or(|hold| hold.trials.is_some()),
            _ => false,
        });
        present.map(|worker| worker.id().to_owned()).collect()
    }

    /// Whether this worker is lost, stopped or forgotten. Without an id, whether any is lost, or none is registered.
    pub fn misses_worker(&self, worker_id: Option<&str>) -> bool {
        match worker_id {
            Some(id) => self.workers.get(id).is_none_or(|worker| worker.standing.is_gone()),
            None => {
                self.workers.is_empty()
                    || self.workers.values().any(|worker| worker.standing == WorkerStatus::Lost)
            }
        }
    }

    /// Like [`Machine::misses_worker`], but another worker on this one's host counts too, since they share an address.
    pub fn misses_worker_beside(&self, worker_id: Option<&str>) -> bool {
        let host = worker_id.and_then(|id| self.workers.get(id)?.spec.host.as_deref());
        let is_gone_from_host = |worker: &Worker| {
            worker.standing.is_gone() && !worker.spec.is_limited() && worker.spec.host.as_deref() == host
        };
        self.misses_worker(worker_id) || (host.is_some() && self.workers.values().any(is_gone_from_host))
    }

    /// Counts the active and held workers that would take a task with one of these demands.
    pub fn count_workers_for(&self, demands: &BTreeSet<&Demand>) -> usize {
        let pool = self.workers.values().filter(|worker| {
            matches!(worker.standing, WorkerStatus::Active | WorkerStatus::Held)
                && demands.iter().any(|demand| worker.spec.would_take(demand))
        });
        pool.count()
    }

    fn look_up(&self, end: &End) -> Option<EndedAttempt> {
        let task = self.tasks.get(end.seq)?;
        let attempt = task.attempts.iter().find(|attempt| attempt.attempt == end.attempt);

        Some(EndedAttempt {
            task: Arc::clone(&task.spec),
            run: self.runs.get(task.spec.run).map(|run| Arc::clone(&run.spec)),
            worker: Arc::clone(&end.worker),
            outcome: end.outcome,
            error: attempt.and_then(|attempt| attempt.error.clone()),
            result: if task.attempt == end.attempt { task.result.clone() } else { None },
            kind: self.kind_of(&task.spec),
            took_ms: end.took_ms,
            ended_ms: end.ended_ms,
            has_task_failed: task.state == TaskState::Failed && task.attempt == end.attempt,
        })
    }

    /// Records how the task's running attempt ends. To be called before the attempt changes.
    pub(in crate::machine) fn remember_outcome(
        &mut self,
        seq: u64,
        reported: AttemptOutcome,
        tests: Option<TestTally>,
        ended_ms: u64,
    ) {
        let Some(task) = self.tasks.get(seq) else { return };
        let Some(attempt) = task.running_attempt() else { return };
        let Some(worker) = self.workers.get(&attempt.worker_id) else { return };

        let took_ms = ended_ms.saturating_sub(attempt.assigned_log_ms);
        let never_arrived = !attempt.delivered && took_ms >= PICK_UP_MS;
        let has_failed_tests = tests.is_some_and(|tests| tests.failed > 0 || tests.errors > 0);
        let outcome = match reported {
            AttemptOutcome::Completed if has_failed_tests => Outcome::Failed,
            AttemptOutcome::Completed => Outcome::Passed,
            AttemptOutcome::Failed if took_ms < task.spec.timeout_ms => Outcome::Failed,
            AttemptOutcome::Failed | AttemptOutcome::TimedOut => Outcome::Overdue,
            AttemptOutcome::NotRun => Outcome::NotStarted,
            AttemptOutcome::LeaseExpired | AttemptOutcome::Cancelled if never_arrived => Outcome::Unanswered,
            AttemptOutcome::LeaseExpired => Outcome::Lost,
            AttemptOutcome::Cancelled | AttemptOutcome::HandedBack => Outcome::Other,
        };

        let worker = Arc::clone(&worker.spec);
        self.past.ends.push(End { seq, attempt: attempt.attempt, worker, outcome, took_ms, ended_ms });
    }

    /// Records a cancelled task that has waited for one particular worker. If that worker was idle, the task is
    /// unanswered. Otherwise it says nothing about the worker, but may be all that shows of a run that never got a slot.
    pub(in crate::machine) fn remember_if_unanswered(&mut self, seq: u64, state: TaskState, ended_ms: u64) {
        if state != TaskState::Cancelled || self.maintenance {
            return;
        }
        let Some(task) = self.tasks.get(seq).filter(|task| task.attempt == 0) else { return };
        let Some(worker_id) = task.spec.demand.labels.get(api::worker::ID_LABEL) else { return };
        let Some(worker) = self.workers.get(worker_id.as_str()) else { return };

        let idle_since_ms =
            task.spec.created_log_ms.max(worker.form.last_ended_ms).max(worker.changed_log_ms);
        let idle_ms = ended_ms.saturating_sub(idle_since_ms);
        let is_idle = worker.standing == WorkerStatus::Active && worker.running() == 0;
        let is_unanswered = is_idle && idle_ms >= PICK_UP_MS && worker.spec.would_take(&task.spec.demand);

        let outcome = if is_unanswered { Outcome::Unanswered } else { Outcome::Other };
        let took_ms = if is_unanswered { idle_ms } else { 0 };
        let worker = Arc::clone(&worker.spec);
        self.past.ends.push(End { seq, attempt: 0, worker, outcome, took_ms, ended_ms });
    }
}
