//! Submitting, cancelling and retrying tasks.
//!
//! A submission is all or nothing. A known task id with the same body creates no new task, so a client that never
//! got the response may submit again. A known task id with a different body is refused.
//!
//! A task's *body* is everything that was submitted except its id. Its `seq` is its number in the order of submission.
//! Run number 0 means that the task belongs to no run.
//!
//! Here, a *retry* is a user's request to put a failed or cancelled task back into the queue. That is also called
//! requeuing or reopening the task.

use super::attempts::AttemptEnd;
use super::effect::{Effect, EventKind};
use super::queue::Demand;
use super::tasks::{Spec, Task, same_json};
use super::{Machine, at_limit, event, refused, unknown_task};
use crate::command::{Reply, RetryFilter, Stamp, TaskSpec};
use api::ErrorCode;
use api::report::ReachedLimit;
use api::task::{AttemptOutcome, TaskState};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Machine {
    pub(super) fn submit(&mut self, tasks: &[TaskSpec], at: Stamp, effects: &mut Vec<Effect>) -> Reply {
        let new_tasks = match self.new_tasks_in(tasks) {
            Ok(new_tasks) => new_tasks,
            Err(refusal) => return refusal,
        };

        // A submission that only repeats known tasks succeeds even in maintenance or at the limit.
        if !new_tasks.is_empty() && self.maintenance {
            return refused(
                ErrorCode::Maintenance,
                "no new tasks are accepted until `holdfast maintenance disable`",
            );
        }
        let capacity = self.limits.unfinished_tasks.saturating_sub(self.tasks.unfinished_len());
        if new_tasks.len() as u64 > capacity {
            return at_limit(
                ReachedLimit::UNFINISHED_TASKS,
                self.limits.unfinished_tasks,
                format!(
                    "{} tasks are unfinished, and {} more would exceed the limit of {} (setting unfinished_tasks); wait until some have finished",
                    self.tasks.unfinished_len(),
                    new_tasks.len(),
                    self.limits.unfinished_tasks
                ),
            );
        }

        let created = new_tasks.len();
        for task in new_tasks {
            self.create_task(task, at, effects);
        }
        Reply::Submitted { created }
    }

    /// Returns the new tasks of a submission, without duplicates, or the reply that refuses the whole submission.
    fn new_tasks_in<'a>(&self, tasks: &'a [TaskSpec]) -> Result<Vec<&'a TaskSpec>, Reply> {
        let mut earlier_by_id: BTreeMap<&str, &TaskSpec> = BTreeMap::new();
        let mut new_tasks = Vec::new();
        for task in tasks {
            // The id may be in use by a stored task, or by an earlier task of this submission.
            let stored = self.tasks.by_id(&task.task_id);
            let earlier = earlier_by_id.get(task.task_id.as_str()).copied();
            if stored.is_some_and(|stored| !stored.spec.same_body(task)) {
                let detail =
                    format!("task id `{}` is already used by a task with a different body", task.task_id);
                return Err(refused(ErrorCode::TaskIdTaken, detail));
            }
            if earlier.is_some_and(|earlier| !same_task(earlier, task)) {
                let detail =
                    format!("task id `{}` appears twice in the batch, with different bodies", task.task_id);
                return Err(refused(ErrorCode::TaskIdTaken, detail));
            }
            if stored.is_some() || earlier.is_some() {
                continue;
            }

            if let Some(refusal) = self.refusal_of_new_task(task.run) {
                return Err(refusal);
            }
            // A single task can't have a duplicate, so it needs no entry.
            if tasks.len() > 1 {
                earlier_by_id.insert(&task.task_id, task);
            }
            new_tasks.push(task);
        }
        Ok(new_tasks)
    }

    /// Creates the task and queues it.
    fn create_task(&mut self, task: &TaskSpec, at: Stamp, effects: &mut Vec<Effect>) {
        self.last_seq += 1;
        let demand = self.queue.intern(Demand {
            kind: task.kind.clone(),
            labels: task.labels.clone(),
            resources: task.resources.clone(),
            any_of: task.any_of.clone(),
        });
        let task = Task::new(Spec {
            seq: self.last_seq,
            id: Arc::from(task.task_id.as_str()),
            demand,
            priority: task.priority,
            config: Box::from(task.config.as_str()),
            timeout_ms: task.timeout_ms,
            default_timeout: task.default_timeout,
            max_retries: task.max_retries,
            retry_backoff_ms: task.retry_backoff_ms,
            created_log_ms: at.log_ms,
            created_wall_ms: at.wall_ms,
            run: task.run,
        });

        self.queue.push(&task, at.log_ms);
        self.records_hash = self.records_hash.wrapping_add(task.hash);
        effects.push(Effect::TaskSubmitted { spec: Arc::clone(&task.spec) });
        let run = task.spec.run;
        let seq = task.spec.seq;
        self.tasks.insert(task);

        if run != 0 {
            self.count_task(run, seq, None, TaskState::Pending);
            self.update_run_after_task_change(run, at, effects);
        }
    }

    pub(super) fn cancel(&mut self, id: &str, at: Stamp, effects: &mut Vec<Effect>) -> Reply {
        let Some(task) = self.tasks.by_id(id) else { return unknown_task(id) };
        if task.state.is_final() {
            return refused(ErrorCode::InvalidState, format!("task `{id}` is already {}", task.state));
        }
        self.cancel_task(task.spec.seq, at, effects);
        Reply::Task { state: TaskState::Cancelled }
    }

    /// Cancels a task unless it has ended.
    pub(super) fn cancel_task(&mut self, seq: u64, at: Stamp, effects: &mut Vec<Effect>) {
        let Some(task) = self.tasks.get(seq).filter(|task| !task.state.is_final()) else { return };
        if task.state == TaskState::Pending {
            self.queue.remove(task);
            self.finish(seq, TaskState::Cancelled, None, at, effects);
        } else {
            self.end_attempt(seq, AttemptEnd::unreported(AttemptOutcome::Cancelled, None, at), at, effects);
        }
    }

    pub(super) fn retry(&mut self, id: &str, at: Stamp, effects: &mut Vec<Effect>) -> Reply {
        let Some(task) = self.tasks.by_id(id) else { return unknown_task(id) };
        if !matches!(task.state, TaskState::Failed | TaskState::Cancelled) {
            let detail =
                format!("task `{id}` is {}; only failed or cancelled tasks can be retried", task.state);
            return refused(ErrorCode::InvalidState, detail);
        }
        if let Some(why) = self.why_run_forbids_requeue(task) {
            return refused(ErrorCode::InvalidState, why);
        }
        if self.tasks.unfinished_len() >= self.limits.unfinished_tasks {
            let detail = format!(
                "the limit of {} unfinished tasks is reached (setting unfinished_tasks)",
                self.limits.unfinished_tasks
            );
            return at_limit(ReachedLimit::UNFINISHED_TASKS, self.limits.unfinished_tasks, detail);
        }
        self.reopen(task.spec.seq, at, effects);
        Reply::Task { state: TaskState::Pending }
    }

    /// Puts the finished tasks that match the filter back into the queue, in order of submission.
    pub(super) fn retry_many(&mut self, filter: &RetryFilter, at: Stamp, effects: &mut Vec<Effect>) -> Reply {
        if !matches!(filter.state, TaskState::Failed | TaskState::Cancelled) {
            let detail =
                format!("{} tasks can't be retried; only failed or cancelled tasks can", filter.state);
            return refused(ErrorCode::InvalidState, detail);
        }

        let capacity = self.limits.unfinished_tasks.saturating_sub(self.tasks.unfinished_len());
        let limit = (filter.limit as usize).min(usize::try_from(capacity).unwrap_or(usize::MAX));
        let fits = |task: &&Task| {
            let last = task.attempts.last();
            filter.kind.as_ref().is_none_or(|kind| *kind == task.spec.demand.kind)
                && filter.worker.as_ref().is_none_or(|id| last.is_some_and(|a| *a.worker_id == **id))
                && filter.run.is_none_or(|run| run == task.spec.run)
                && self.why_run_forbids_requeue(task).is_none()
        };
        let in_state = self.tasks.in_state(filter.state).iter();
        let mut fitting = in_state.filter_map(|seq| self.tasks.get(*seq)).filter(fits).map(|t| t.spec.seq);
        let seqs: Vec<u64> = fitting.by_ref().take(limit).collect();
        let more = fitting.next().is_some();

        // Tasks match the filter, and the caller asked for at least one. If none was taken, the queue has no room.
        if seqs.is_empty() && more && filter.limit > 0 {
            let detail = format!(
                "the limit of {} unfinished tasks is reached (setting unfinished_tasks)",
                self.limits.unfinished_tasks
            );
            return at_limit(ReachedLimit::UNFINISHED_TASKS, self.limits.unfinished_tasks, detail);
        }

        for seq in &seqs {
            self.reopen(*seq, at, effects);
        }
        Reply::Retried { count: seqs.len(), more }
    }

    /// Puts a failed or cancelled task back into the queue, and resumes its run.
    fn reopen(&mut self, seq: u64, at: Stamp, effects: &mut Vec<Effect>) {
        let Some(task) = self.tasks.get(seq) else { return };
        let spec = Arc::clone(&task.spec);
        let was = task.state;

        // Earlier attempts stop counting against `max_retries`, so the task has all its retries again.
        self.change_task(seq, |task| {
            task.state = TaskState::Pending;
            task.uncounted = task.attempt;
            task.lost_workers = Vec::new();
            task.not_run_on = Vec::new();
            task.ready_at_ms = at.log_ms;
            task.ended_log_ms = 0;
            task.ended_wall_ms = None;
            task.set_result(None);
        });
        if let Some(task) = self.tasks.get(seq) {
            self.queue.push(task, at.log_ms);
        }
        if spec.run != 0 {
            self.resume_run(spec.run, at, effects);
        }

        let id = Arc::clone(&spec.id);
        effects.push(Effect::TaskReopened { spec, wall_ms: at.wall_ms });
        effects.push(event(EventKind::TaskReopened, &id, format!("was {was}"), at));
    }
}

/// Whether two submitted tasks have the same body.
fn same_task(a: &TaskSpec, b: &TaskSpec) -> bool {
    a.kind == b.kind
        && a.priority == b.priority
        && a.labels == b.labels
        && a.resources == b.resources
        && a.any_of == b.any_of
        && a.timeout_ms == b.timeout_ms
        && a.max_retries == b.max_retries
        && a.retry_backoff_ms == b.retry_backoff_ms
        && a.run == b.run
        && same_json(&a.config, &b.config)
}
