//! Attempts: assignment, delivery, result, expiry, and what follows.
//!
//! Each attempt has a lease with a new fencing token. A result is accepted only with that token, and only from the
//! worker that got the lease. If a worker was declared lost and reports after all, its result is refused. A task may
//! therefore run twice, but only one result counts.
//!
//! Terms:
//!
//! - A task's *running attempt* is the attempt that holds its live lease.
//! - A task that a worker could not run is *passed on* if another worker is left to try it (see `worker_backoff`).
//! - An attempt has no *verdict* if it says nothing about the task: the task was passed on, or the lease was lost or
//!   handed back. Such an attempt uses up no retry.
//! - An attempt's *grade* is what it says about its worker, such as passed or failed (see `survey`).
//!
//! `seq` is a task's sequence number, and `at` is the time of the log entry that is being applied.

use super::effect::Effect;
use super::survey::{Ending, Grade};
use super::tasks::{Attempt, Task, backoff_ms, seconds};
use super::worker_backoff::MAX_TRIED;
use super::{Machine, refused, unknown_task};
use crate::command::{Command, ExpireReason, Reply, Stamp, TestTally};
use api::ErrorCode;
use api::task::{AttemptOutcome, ReportedStatus, TaskState, timeout_source};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How an attempt ends.
pub(super) struct AttemptEnd {
    outcome: AttemptOutcome,
    error: Option<Arc<str>>,
    result: Option<Arc<str>>,
    started_wall_ms: Option<i64>,
    finished_wall_ms: i64,
    /// The resources that the attempt used, as its worker reported them.
    used: BTreeMap<String, u64>,
    tests: Option<TestTally>,
}

impl AttemptEnd {
    /// Describes an end that no worker reported, such as an expiry or a cancellation.
    pub(super) fn unreported(outcome: AttemptOutcome, error: Option<String>, at: Stamp) -> Self {
        AttemptEnd {
            outcome,
            error: error.map(Arc::from),
            result: None,
            started_wall_ms: None,
            finished_wall_ms: at.wall_ms,
            used: BTreeMap::new(),
            tests: None,
        }
    }
}

/// What follows for a task when its running attempt ends.
struct NextStep {
    /// The task's new state, which is `Pending` if the task gets another attempt.
    state: TaskState,
    is_passed_on: bool,
    has_verdict: bool,
    /// The log time from which the next attempt may begin, if there is one.
    ready_at_ms: u64,
}

impl Machine {
    /// Leases each task to its worker, and counts the pairs that took effect. Assigns nothing in maintenance.
    pub(super) fn assign(
        &mut self,
        pairs: &[(String, String)],
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        if self.maintenance {
            return Reply::Count(0);
        }

        let mut count = 0;
        for (task_id, worker_id) in pairs {
            if self.lease_out(task_id, worker_id, at, effects) {
                count += 1;
            }
        }
        Reply::Count(count)
    }

    /// Leases the task to the worker. Returns false if the task is not ready, or the worker can't take it.
    fn lease_out(&mut self, task_id: &str, worker_id: &str, at: Stamp, effects: &mut Vec<Effect>) -> bool {
        let Some(task) = self.tasks.by_id(task_id) else { return false };
        let Some(worker) = self.workers.get(worker_id) else { return false };
        let ready = task.state == TaskState::Pending && task.ready_at_ms <= at.log_ms;
        if !ready || !worker.can_take(&task.spec.demand, task.must_run_alone()) {
            return false;
        }

        self.queue.remove(task);
        let spec = Arc::clone(&task.spec);
        let ready_at_ms = task.ready_at_ms;
        let worker_id = Arc::clone(&worker.id);
        let token = self.next_token();
        let max_kept_attempts = self.limits.attempts_per_task.max(1) as usize;
        let error_bytes = self.limits.superseded_error_bytes as usize;

        self.leases.insert(token, spec.seq);
        self.past.turns.note_start(&spec, token, at.log_ms);
        if let (Some(worker), Some(task)) = (self.workers.get_mut(&worker_id), self.tasks.get(spec.seq)) {
            worker.add_lease(token, task);
        }

        let attempt_worker = Arc::clone(&worker_id);
        self.change_task(spec.seq, |task| {
            task.state = TaskState::Assigned;
            task.attempt += 1;

            // Make room for the new attempt: shorten the previous error, and drop the oldest attempts.
            if let Some(last) = task.attempts.last_mut() {
                last.error = last.error.take().map(|error| shortened(error, error_bytes));
            }
            if task.attempts.len() >= max_kept_attempts {
                task.attempts.drain(..=task.attempts.len() - max_kept_attempts);
            }

            task.attempts.push(Attempt {
                attempt: task.attempt,
                worker_id: attempt_worker,
                token,
                assigned_log_ms: at.log_ms,
                assigned_wall_ms: at.wall_ms,
                delivered: false,
                started_wall_ms: None,
                finished_wall_ms: None,
                outcome: None,
                led_to: None,
                error: None,
                used: BTreeMap::new(),
            });
        });

        let waited_ms = at.log_ms.saturating_sub(ready_at_ms);
        effects.push(Effect::Assigned { spec, worker_id, token, waited_ms });
        true
    }

    /// Marks the assigned tasks with these tokens as running, because their workers have received the leases.
    pub(super) fn delivered(&mut self, tokens: &[u64]) -> Reply {
        let mut count = 0;
        for token in tokens {
            let Some(&seq) = self.leases.get(token) else { continue };
            if self.tasks.get(seq).is_some_and(|task| task.state == TaskState::Assigned) {
                self.change_task(seq, |task| {
                    task.state = TaskState::Running;
                    if let Some(attempt) = task.attempts.last_mut() {
                        attempt.delivered = true;
                    }
                });
                count += 1;
            }
        }
        Reply::Count(count)
    }

    /// Ends an attempt with its worker's result. `report` must be a [`Command::Complete`].
    pub(super) fn complete(&mut self, report: &Command, at: Stamp, effects: &mut Vec<Effect>) -> Reply {
        let Command::Complete {
            task_id,
            worker_id,
            token,
            status,
            result,
            error,
            started_ms,
            finished_ms,
            resources,
            tests,
        } = report
        else {
            return refused(ErrorCode::Internal, "not a result");
        };

        let Some(task) = self.tasks.by_id(task_id) else { return unknown_task(task_id) };
        let outcome = match status {
            ReportedStatus::Completed => AttemptOutcome::Completed,
            ReportedStatus::Failed => AttemptOutcome::Failed,
            ReportedStatus::NotRun => AttemptOutcome::NotRun,
        };

        let holds_lease =
            task.running_attempt().is_some_and(|attempt| lease_matches(attempt, worker_id, *token));
        if !holds_lease {
            return reply_to_result_without_lease(task, task_id, worker_id, *token, outcome);
        }

        let end = AttemptEnd {
            outcome,
            error: error.as_deref().map(Arc::from),
            result: result.as_deref().map(Arc::from),
            started_wall_ms: Some(*started_ms),
            finished_wall_ms: *finished_ms,
            used: resources.clone(),
            tests: *tests,
        };
        let state = self.end_attempt(task.spec.seq, end, at, effects);
        Reply::Task { state }
    }

    /// Ends the leases that the leader found overdue. Skips a lease that has ended since.
    pub(super) fn expire(
        &mut self,
        leases: &[(String, u64, ExpireReason)],
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let mut count = 0;
        for (task_id, token, reason) in leases {
            let Some(task) = self.tasks.by_id(task_id) else { continue };
            if task.running_attempt().is_none_or(|attempt| attempt.token != *token) {
                continue;
            }

            count += 1;
            let seq = task.spec.seq;
            match reason {
                ExpireReason::Silent => {
                    self.lose_lease(seq, "stopped renewing its lease (setting lease_ttl_ms)", at, effects);
                }
                ExpireReason::TimedOut => {
                    let error = format!(
                        "exceeded its time limit of {} s ({}); its worker reported no end within kill_grace_ms and timeout_grace_ms",
                        seconds(task.spec.timeout_ms),
                        timeout_source(task.spec.default_timeout)
                    );
                    let end = AttemptEnd::unreported(AttemptOutcome::TimedOut, Some(error), at);
                    self.end_attempt(seq, end, at, effects);
                }
            }
        }
        Reply::Count(count)
    }

    /// Ends all leases of a worker as lost. The error of each attempt is the worker's name followed by `why`.
    pub(super) fn lose_leases(&mut self, worker_id: &str, why: &str, at: Stamp, effects: &mut Vec<Effect>) {
        let leases = self.workers.get(worker_id).map(|worker| worker.leases.clone()).unwrap_or_default();
        for (_, seq) in leases {
            self.lose_lease(seq, why, at, effects);
        }
    }

    /// Ends the live lease of a task as lost: the attempt's outcome is unknown.
    fn lose_lease(&mut self, seq: u64, why: &str, at: Stamp, effects: &mut Vec<Effect>) {
        let Some(worker_id) =
            self.tasks.get(seq).and_then(Task::running_attempt).map(|a| Arc::clone(&a.worker_id))
        else {
            return;
        };
        let mut error = format!("worker `{worker_id}` {why}");
        self.change_task(seq, |task| task.lost_workers.push(worker_id));

        // If the task has lost too many workers, the error lists all of them.
        let lost = self.tasks.get(seq).map_or(&[][..], |task| &task.lost_workers);
        if lost.len() > 1 && lost.len() as u64 >= self.limits.max_lost_leases {
            error = format!("lost {} workers: {} (setting max_lost_leases)", lost.len(), lost.join(", "));
        }
        let end = AttemptEnd::unreported(AttemptOutcome::LeaseExpired, Some(error), at);
        self.end_attempt(seq, end, at, effects);
    }

    /// Ends the running attempt of a task, and then requeues or finishes the task. Returns the task's new state.
    pub(super) fn end_attempt(
        &mut self,
        seq: u64,
        mut end: AttemptEnd,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> TaskState {
        self.grade_attempt(seq, &end, at, effects);
        self.remember_outcome(seq, end.outcome, end.tests, at.log_ms);

        let Some(task) = self.tasks.get(seq) else { return TaskState::Cancelled };
        let Some(running) = task.running_attempt() else { return task.state };
        let spec = Arc::clone(&task.spec);
        let token = running.token;
        let worker_id = Arc::clone(&running.worker_id);
        let run_ms = at.log_ms.saturating_sub(running.assigned_log_ms);
        let earlier_not_run_on = task.not_run_on.clone();

        let next = self.decide_next_step(task, &worker_id, end.outcome, at);
        self.past.turns.note_end(spec.run, at.log_ms);

        // Take the lease from the worker.
        let project = self.project_of_run(spec.run);
        self.leases.remove(&token);
        if let Some(worker) = self.workers.get_mut(&worker_id) {
            worker.remove_lease(token, seq, &spec.demand);
            if end.outcome != AttemptOutcome::NotRun
                && let Some(project) = project
            {
                worker.form.projects.note(project);
            }
        }

        // The error counts against this worker only if the task is passed on. With no other worker to try the task,
        // nothing shows that this worker is at fault.
        let error_against_worker = next.is_passed_on.then(|| end.error.as_deref().unwrap_or_default());
        self.judge_workers(&worker_id, end.outcome, error_against_worker, &earlier_not_run_on, at, effects);

        // The result of the last attempt becomes the task's result. Any other result is only in the attempt's effect.
        let retried = next.state == TaskState::Pending;
        let result = end.result.take();
        let (task_result, attempt_result) = if retried { (None, result) } else { (result, None) };
        let tests = end.tests;

        if let Some(attempt) = self.write_end_to_task(seq, worker_id, end, &next) {
            let spec = Arc::clone(&spec);
            effects.push(Effect::AttemptEnded { spec, attempt, retried, run_ms, result: attempt_result });
        }

        // The tests of an attempt that is retried are not counted, because the next attempt runs them again.
        if !retried && let Some(tally) = tests {
            self.count_tests(spec.run, tally, effects);
        }

        match self.tasks.get(seq) {
            Some(task) if retried => self.queue.push(task, at.log_ms),
            _ => self.finish(seq, next.state, task_result, at, effects),
        }
        next.state
    }

    /// Decides what follows when the task's running attempt, which is on `worker_id`, ends with this outcome.
    fn decide_next_step(
        &self,
        task: &Task,
        worker_id: &Arc<str>,
        outcome: AttemptOutcome,
        at: Stamp,
    ) -> NextStep {
        let is_passed_on = outcome == AttemptOutcome::NotRun && self.passes_on(task, worker_id);

        // In log entries of format 1, a lost lease is a failure like any other (see `format1`).
        let counts_as = match outcome {
            AttemptOutcome::LeaseExpired if self.format1_rules => AttemptOutcome::Failed,
            other => other,
        };
        let state = if is_passed_on { TaskState::Pending } else { self.state_after(task, counts_as) };
        let has_verdict =
            !is_passed_on && !matches!(counts_as, AttemptOutcome::LeaseExpired | AttemptOutcome::HandedBack);

        // An attempt without a verdict says nothing against the task, so the next one need not wait.
        let delay_ms = if has_verdict { self.retry_delay_ms(task) } else { 0 };
        NextStep { state, is_passed_on, has_verdict, ready_at_ms: at.log_ms.saturating_add(delay_ms) }
    }

    /// How long the task must wait for a retry if its running attempt fails.
    fn retry_delay_ms(&self, task: &Task) -> u64 {
        let spec = &task.spec;
        let counted_attempts = task.attempt - task.uncounted;
        backoff_ms(
            spec.retry_backoff_ms,
            counted_attempts,
            self.limits.backoff_cap_ms,
            &spec.id,
            task.attempt,
        )
    }

    /// Writes the end of the running attempt into the task's record, and returns a copy of the ended attempt.
    ///
    /// A task that gets another attempt becomes pending here. A final state is left for `finish` to set.
    fn write_end_to_task(
        &mut self,
        seq: u64,
        worker_id: Arc<str>,
        end: AttemptEnd,
        next: &NextStep,
    ) -> Option<Box<Attempt>> {
        let was_not_run = end.outcome == AttemptOutcome::NotRun;
        let mut ended = None;
        self.change_task(seq, |task| {
            if let Some(attempt) = task.attempts.last_mut() {
                attempt.started_wall_ms = end.started_wall_ms;
                attempt.finished_wall_ms = Some(end.finished_wall_ms);
                attempt.outcome = Some(end.outcome);
                attempt.led_to = Some(next.state);
                attempt.error = end.error;
                attempt.used = end.used;
                ended = Some(Box::new(attempt.clone()));
            }

            if !next.has_verdict {
                task.uncounted += 1;
            }
            if was_not_run && !task.not_run_on.contains(&worker_id) && task.not_run_on.len() < MAX_TRIED {
                task.not_run_on.push(worker_id);
            }
            if next.state == TaskState::Pending {
                task.state = TaskState::Pending;
                task.ready_at_ms = next.ready_at_ms;
            }
        });
        ended
    }

    /// Records what the end of a task's running attempt says about its worker.
    fn grade_attempt(&mut self, seq: u64, end: &AttemptEnd, at: Stamp, effects: &mut Vec<Effect>) {
        let Some(task) = self.tasks.get(seq) else { return };
        let Some(attempt) = task.running_attempt() else { return };
        let worker_id = Arc::clone(&attempt.worker_id);
        let assigned_ms = attempt.assigned_log_ms;

        let is_overdue = at.log_ms.saturating_sub(assigned_ms) >= task.spec.timeout_ms;
        let mut grade = Grade::of(end.outcome, end.tests, is_overdue);

        // An attempt that could not be run usually has no grade. But a worker under an automatic hold gets each task as
        // a trial, to show that it works again (see `worker_holds`). If it can't run the task, it has failed the trial.
        if end.outcome == AttemptOutcome::NotRun && self.holds.trials(&worker_id).is_some() {
            grade = Some(Grade::Failed);
        }

        if let Some(grade) = grade {
            let ending = Ending { worker_id, seq, grade, assigned_ms, ended_ms: at.log_ms };
            self.judge_trial(&ending, at, effects);
            self.record_ending(&ending);
        }
    }

    /// A task's state once its running attempt has ended with this outcome.
    ///
    /// An attempt that failed, timed out or could not run counts against `max_retries`. A lost lease counts against the
    /// separate limit `max_lost_leases`. A lease that was handed back counts against no limit. The caller deals with a
    /// task that is passed on to another worker.
    fn state_after(&self, task: &Task, outcome: AttemptOutcome) -> TaskState {
        let gets_another_attempt = match outcome {
            AttemptOutcome::Completed => return TaskState::Completed,
            AttemptOutcome::Cancelled => return TaskState::Cancelled,
            AttemptOutcome::HandedBack => true,
            AttemptOutcome::LeaseExpired => (task.lost_workers.len() as u64) < self.limits.max_lost_leases,
            AttemptOutcome::Failed | AttemptOutcome::NotRun | AttemptOutcome::TimedOut => {
                task.attempt - task.uncounted <= task.spec.max_retries
            }
        };
        if gets_another_attempt { TaskState::Pending } else { TaskState::Failed }
    }

    /// Brings a task that has no lease to its final state.
    pub(super) fn finish(
        &mut self,
        seq: u64,
        state: TaskState,
        result: Option<Arc<str>>,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) {
        self.remember_if_unanswered(seq, state, at.log_ms);

        let mut finished = None;
        let mut run = 0;
        self.change_task(seq, |task| {
            run = task.spec.run;
            task.state = state;
            task.ended_log_ms = at.log_ms;
            task.ended_wall_ms = Some(at.wall_ms);
            task.set_result(result);
            finished = Some(Effect::TaskFinished {
                spec: Arc::clone(&task.spec),
                state,
                attempt: task.attempt,
                worker_id: task.attempts.last().map(|a| Arc::clone(&a.worker_id)),
                finished_wall_ms: at.wall_ms,
                error: task.error().cloned(),
                result: task.result.clone(),
            });
        });

        effects.extend(finished);
        if run != 0 {
            self.update_run_after_task_change(run, at, effects);
        }
        self.evict_surplus();
    }
}

/// Whether the attempt's lease has this token, and was given to this worker.
fn lease_matches(attempt: &Attempt, worker_id: &str, token: u64) -> bool {
    attempt.token == token && *attempt.worker_id == *worker_id
}

/// Answers a worker that reports a result, but does not hold the task's live lease.
fn reply_to_result_without_lease(
    task: &Task,
    task_id: &str,
    worker_id: &str,
    token: u64,
    outcome: AttemptOutcome,
) -> Reply {
    // A worker that missed the reply sends its result again, and gets the same answer as the first time.
    let has_this_result =
        |attempt: &&Attempt| lease_matches(attempt, worker_id, token) && attempt.outcome == Some(outcome);
    if let Some(state) = task.attempts.iter().find(has_this_result).and_then(|attempt| attempt.led_to) {
        return Reply::Task { state };
    }

    let lease_status = match task.running_attempt() {
        Some(running) => {
            format!("its lease has token {} and is held by `{}`", running.token, running.worker_id)
        }
        None => format!("it is {} and has no lease", task.state),
    };
    let detail =
        format!("token {token} of `{worker_id}` does not hold the lease of task `{task_id}`: {lease_status}");
    refused(ErrorCode::StaleToken, detail)
}

/// Truncates `error` to at most `limit` bytes, at a character boundary.
fn shortened(error: Arc<str>, limit: usize) -> Arc<str> {
    if error.len() <= limit {
        return error;
    }
    let end = (0..=limit).rev().find(|at| error.is_char_boundary(*at)).unwrap_or(0);
    Arc::from(&error[..end])
}
