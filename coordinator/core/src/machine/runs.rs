//! The life cycle of a run, which is the group of tasks that one client command starts.
//!
//! A run's record counts its tasks by state and its tests by outcome, so that listing runs reads no task. The record
//! stays in memory after its tasks are evicted. The results of the single tests are in DuckDB.
//!
//! A task is *open* until it has ended. These words describe a run:
//!
//! - *Unattended*: it needs no signs of life from a client.
//! - *Closed*: it takes no further tasks, although it may still be running.
//! - *Ended*: it is finished or cancelled. A cancelled run may still have open tasks.
//! - *Over*: it has ended and has no open task.
//!
//! A run ends in one of three ways:
//! - Its client closes it. If the client gives no reason, the run is finished once its open tasks have ended. If the
//!   client gives a reason, the run and its open tasks are cancelled, a bounded number of tasks per command.
//! - It is *abandoned*: its client is silent for longer than the run's grace period. The run is then cancelled, or
//!   finished if all its tests have an outcome.
//! - It is *idle*: it is unattended, and has had no open task for [`IDLE_MS`]. The run is then finished.
//!
//! The leader detects the last two cases ([`Machine::overdue_runs`]). Its command carries the time of the last sign of
//! life that it saw, so the command does nothing if a newer sign of life has arrived meanwhile.
//!
//! A run that ended without being closed resumes when its client starts it again, for example after a crash.
//! A run also resumes when a user requeues one of its tasks. A batch of tests can't be requeued, because its results
//! were already counted, and the tests that it left out may have run in another batch.
//!
//! Invariants:
//! - Each test counts once: only the result of a batch's final attempt changes the counts.
//! - A run number is never used twice.

use super::effect::{Effect, EventKind};
use super::run::{Run, counter_for};
use super::tasks::Task;
use super::{Machine, at_limit, event, refused, unknown_run};
use crate::command::{Command, Reply, RunSpec, Stamp, TaskSpec, TestTally};
use api::ErrorCode;
use api::run::{RunPage, RunRecord, RunState, TESTS};
use api::run_search::RunSearch;
use api::task::{PAGE_MAX, TaskState};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most open tasks that one command cancels: it is applied in one step and blocks everything else.
const MAX_CANCELLED: usize = 5_000;
/// An unattended run is finished once it has been idle this long: its next tasks may be on their way.
const IDLE_MS: u64 = 10_000;
/// The maximum number of commands that `overdue_runs` returns at once.
const MAX_OVERDUE: usize = 32;
/// The most ended runs that are dropped from memory in one step.
const MAX_EVICTED: usize = 64;

/// Whether the command that is being applied has created the run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RunAge {
    New,
    Existing,
}

impl Machine {
    /// Creates a run, or resumes the run that has the same `run_id`.
    pub(super) fn start_run(&mut self, spec: &RunSpec, at: Stamp, effects: &mut Vec<Effect>) -> Reply {
        // A known run id means that the client repeats its request, or has been restarted.
        if let Some(run) = self.runs.by_id.get(&spec.run_id).and_then(|run| self.runs.get(*run)) {
            let number = run.number;
            if let Some(field) = run.spec.difference(spec) {
                let detail = format!(
                    "run id `{}` is already used by run {number}, whose `{field}` is a different one: choose another run_id",
                    spec.run_id
                );
                return refused(ErrorCode::InvalidState, detail);
            }

            // A run that is over but was never closed was ended by the leader, so its client may resume it. For a run
            // that is still running, the request is a sign of life.
            if run.is_over() && !run.closed {
                let closed = false;
                self.reopen_run(number, closed, spec.grace_ms, at, effects);
            } else if run.state == RunState::Running {
                self.change_run(number, |run| {
                    run.grace_ms = spec.grace_ms;
                    run.note_sign_of_life(at);
                });
            }
            return self.run_reply(number);
        }
        self.create_run(spec, at, effects)
    }

    /// Creates a run with the next number, unless the cluster is in maintenance or has too many unfinished runs.
    fn create_run(&mut self, spec: &RunSpec, at: Stamp, effects: &mut Vec<Effect>) -> Reply {
        if self.maintenance {
            return refused(
                ErrorCode::Maintenance,
                "no new runs are accepted until `holdfast maintenance disable`",
            );
        }
        if self.runs.unfinished_len() >= self.limits.unfinished_runs {
            let detail = format!(
                "the limit of {} unfinished runs is reached (setting unfinished_runs); wait until one has finished",
                self.limits.unfinished_runs
            );
            return at_limit("unfinished_runs", self.limits.unfinished_runs, detail);
        }

        self.runs.last += 1;
        let run = Run::new(self.runs.last, spec, at);
        let number = run.number;
        self.records_hash = self.records_hash.wrapping_add(run.hash);
        self.runs.insert(run);

        effects.push(event(EventKind::RunStarted, &number.to_string(), spec.name.clone(), at));
        self.store_run(number, effects);
        self.run_reply_with(number, RunAge::New)
    }

    /// Records a sign of life from the run's client.
    pub(super) fn attend_run(&mut self, number: u64, at: Stamp) -> Reply {
        let Some(run) = self.runs.get(number) else { return unknown_run(number) };
        if run.state == RunState::Running && run.grace_ms.is_some() {
            self.change_run(number, |run| run.note_sign_of_life(at));
        }
        self.run_reply(number)
    }

    /// Applies [`Command::EndRun`], which has three uses:
    ///
    /// - The client closes its run. It gives no `silent_since_ms`.
    /// - The leader ends an abandoned or idle run. `silent_since_ms` is the last sign of life that the leader saw. This
    ///   does not close the run, so its client can resume it.
    /// - The leader repeats the command for a run that is cancelled already, to cancel more of its open tasks.
    ///
    /// In the first two cases, the run is cancelled if `cancelled_because` is given. Otherwise it is finished, provided
    /// that no task is open.
    pub(super) fn end_run(
        &mut self,
        number: u64,
        cancelled_because: Option<&str>,
        silent_since_ms: Option<u64>,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let Some(run) = self.runs.get(number) else { return unknown_run(number) };
        // A sign of life that arrived after the leader proposed this command keeps the run.
        if silent_since_ms.is_some_and(|since| since != run.alive_log_ms) {
            return self.run_reply(number);
        }

        if run.state == RunState::Running {
            let has_open_tasks = run.open_tasks() > 0;
            let is_from_client = silent_since_ms.is_none();
            if is_from_client {
                self.change_run(number, |run| run.closed = true);
            }
            if cancelled_because.is_some() {
                self.mark_run_ended(number, RunState::Cancelled, cancelled_because, at, effects);
            } else if !has_open_tasks {
                self.mark_run_ended(number, RunState::Finished, None, at, effects);
            }
        }

        // One command cancels a bounded number of tasks. `overdue_runs` repeats it until none is left.
        if self.runs.get(number).is_some_and(|run| run.state == RunState::Cancelled) {
            let open: Vec<u64> = self.runs.open_task_seqs(number).take(MAX_CANCELLED).collect();
            for seq in open {
                self.cancel_task(seq, at, effects);
            }
        }
        self.evict_surplus_runs();
        self.run_reply(number)
    }

    /// Returns the refusal if the run takes no further tasks, and `None` if it accepts tasks.
    pub(super) fn refusal_of_new_task(&self, number: u64) -> Option<Reply> {
        // Number 0 stands for a task without a run.
        if number == 0 {
            return None;
        }
        let Some(run) = self.runs.get(number) else { return Some(unknown_run(number)) };

        let why = match run.state {
            RunState::Running if !run.closed => return None,
            RunState::Running => "was ended by its client",
            RunState::Finished => "is finished",
            RunState::Cancelled => "is cancelled",
        };
        let detail = format!("run {number} {why} and takes no further tasks: start another one");
        Some(refused(ErrorCode::InvalidState, detail))
    }

    /// Returns the reason why the task's run forbids requeuing the task, or `None` if the run allows it.
    pub(super) fn why_run_forbids_requeue(&self, task: &Task) -> Option<String> {
        let id = &task.spec.id;
        let number = task.spec.run;
        if number == 0 {
            return None;
        }
        if task.spec.demand.kind == TESTS {
            return Some(format!(
                "task `{id}` is a batch of tests of run {number}, and their verdicts stand; to run them again: holdfast runs retry {number}"
            ));
        }

        match self.runs.get(number) {
            None => Some(format!("run {number} of task `{id}` has left memory: submit the task again")),
            Some(run) if run.state == RunState::Cancelled && !run.is_over() => {
                Some(format!("run {number} of task `{id}` is still being cancelled: try again"))
            }
            Some(_) => None,
        }
    }

    /// Resumes an ended run because one of its tasks was requeued. No client is waiting for the run, so it becomes
    /// unattended. It is also closed, so that it finishes as soon as its open tasks have ended.
    pub(super) fn resume_run(&mut self, number: u64, at: Stamp, effects: &mut Vec<Effect>) {
        if self.runs.get(number).is_some_and(|run| run.state != RunState::Running) {
            let closed = true;
            let grace_ms = None;
            self.reopen_run(number, closed, grace_ms, at, effects);
        }
    }

    /// Updates the run's counts for a task that has changed from state `was` to state `is`. `was` is `None` for a new
    /// task.
    pub(super) fn count_task(&mut self, number: u64, seq: u64, was: Option<TaskState>, is: TaskState) {
        if self.runs.get(number).is_none() {
            return;
        }

        if is.is_final() {
            self.runs.open.remove(&(number, seq));
        } else {
            self.runs.open.insert((number, seq));
        }

        self.change_run(number, |run| {
            if let Some(was) = was {
                let count = counter_for(&mut run.tasks, was);
                *count = count.saturating_sub(1);
            }
            let count = counter_for(&mut run.tasks, is);
            *count = count.saturating_add(1);
        });
    }

    /// Adds the test outcomes of a batch that has ended.
    pub(super) fn count_tests(&mut self, number: u64, tally: TestTally, effects: &mut Vec<Effect>) {
        if self.runs.get(number).is_none() {
            return;
        }
        self.change_run(number, |run| {
            let counts = &mut run.outcomes;
            for (count, change) in [
                (&mut counts.passed, tally.passed),
                (&mut counts.failed, tally.failed),
                (&mut counts.errors, tally.errors),
                (&mut counts.skipped, tally.skipped),
                (&mut counts.flaky, tally.flaky),
            ] {
                *count = count.saturating_add_signed(change);
            }
            run.more_tests = run.more_tests.saturating_add(tally.more);
        });
        effects.push(Effect::TestsCounted { run: number, tally });
    }

    /// Updates a run after one of its tasks was submitted or has ended:
    ///
    /// - A cancelled run may have lost its last open task. It is then over, and [`Machine::store_run`] stores it.
    /// - A closed run is finished once it has no open task.
    /// - For any other run that is unattended, the change is a sign of life.
    pub(super) fn update_run_after_task_change(&mut self, number: u64, at: Stamp, effects: &mut Vec<Effect>) {
        let Some(run) = self.runs.get(number) else { return };
        if run.state != RunState::Running {
            self.store_run(number, effects);
            self.evict_surplus_runs();
        } else if run.closed && run.open_tasks() == 0 {
            self.mark_run_ended(number, RunState::Finished, None, at, effects);
            self.evict_surplus_runs();
        } else if run.grace_ms.is_none() {
            self.change_run(number, |run| run.note_sign_of_life(at));
        }
    }

    /// Sets the run to `state`, which is `Finished` or `Cancelled`, and emits the event.
    fn mark_run_ended(
        &mut self,
        number: u64,
        state: RunState,
        reason: Option<&str>,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) {
        self.change_run(number, |run| {
            // The leader finishes an abandoned or idle run only after a wait. That wait is not part of the run, so the
            // end that users see is the run's last sign of life.
            let is_finished_by_leader = !run.closed && state == RunState::Finished;
            run.state = state;
            run.reason = reason.map(str::to_owned);
            run.ended_log_ms = at.log_ms;
            run.ended_wall_ms = Some(if is_finished_by_leader { run.alive_wall_ms } else { at.wall_ms });
        });
        let detail = reason.map_or_else(|| self.summary_of_run(number), str::to_owned);
        let kind =
            if state == RunState::Cancelled { EventKind::RunCancelled } else { EventKind::RunFinished };
        self.store_run(number, effects);
        effects.push(event(kind, &number.to_string(), detail, at));
    }

    /// Puts a run that has ended back into the running state.
    fn reopen_run(
        &mut self,
        number: u64,
        closed: bool,
        grace_ms: Option<u64>,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) {
        self.change_run(number, |run| {
            run.state = RunState::Running;
            run.reason = None;
            run.closed = closed;
            run.grace_ms = grace_ms;
            run.note_sign_of_life(at);
            run.ended_log_ms = 0;
            run.ended_wall_ms = None;
        });

        let name = self.runs.get(number).map_or("", |run| &run.spec.name);
        effects.push(event(EventKind::RunStarted, &number.to_string(), format!("{name} (resumed)"), at));
        self.store_run(number, effects);
    }

    /// Makes every running run unattended. A cluster that took over another one's tasks needs this, because
    /// the clients still talk to the other cluster.
    pub(super) fn leave_runs_unattended(&mut self) {
        let log_ms = self.log_ms;
        let running = |run: &&Run| run.state == RunState::Running;
        let numbers: Vec<u64> = self.runs.all().filter(running).map(|run| run.number).collect();
        for number in numbers {
            self.change_run(number, |run| {
                run.grace_ms = None;
                run.alive_log_ms = log_ms;
            });
        }
    }

    /// Emits the effect that stores the run's record. A cancelled run is not stored until its last open task has ended.
    fn store_run(&self, number: u64, effects: &mut Vec<Effect>) {
        if let Some(run) = self.runs.get(number)
            && (run.state == RunState::Running || run.is_over())
        {
            effects.push(Effect::RunChanged { run: Box::new(run.clone()) });
        }
    }

    fn summary_of_run(&self, number: u64) -> String {
        let Some(run) = self.runs.get(number) else { return String::new() };
        let tests = run.outcomes;
        let tasks = run.tasks;
        match run.spec.tests {
            0 => format!("{} tasks completed, {} failed", tasks.completed, tasks.failed),
            _ => format!(
                "{} tests passed, {} failed, {} errors, {} flaky, {} skipped",
                tests.passed, tests.failed, tests.errors, tests.flaky, tests.skipped
            ),
        }
    }

    /// Changes a run, and updates the machine's checksum.
    fn change_run(&mut self, number: u64, change: impl FnOnce(&mut Run)) {
        if let Some((old, new)) = self.runs.change(number, change) {
            self.replace_hash(old, new);
        }
    }

    /// Evicts the oldest runs that are over, beyond the limit `finished_runs`. They stay in DuckDB.
    fn evict_surplus_runs(&mut self) {
        for _ in 0..MAX_EVICTED {
            if self.runs.over.len() as u64 <= self.limits.finished_runs {
                return;
            }
            if let Some(run) = self.runs.remove_first_over() {
                self.records_hash = self.records_hash.wrapping_sub(run.hash);
                self.past.turns.forget(run.number);
            }
        }
    }

    /// Builds the reply that tells the client the current state of a run that existed before this command.
    fn run_reply(&self, number: u64) -> Reply {
        self.run_reply_with(number, RunAge::Existing)
    }

    fn run_reply_with(&self, number: u64, age: RunAge) -> Reply {
        let is_new = age == RunAge::New;
        match self.runs.get(number) {
            Some(run) => Reply::Run { run: number, state: run.state, is_new, open_tasks: run.open_tasks() },
            // The run was evicted when this command cancelled its last task.
            None => Reply::Run { run: number, state: RunState::Cancelled, is_new, open_tasks: 0 },
        }
    }
}

/// Which runs a list shows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunFilter {
    /// Only runs with a lower number than this.
    pub before: Option<u64>,
    /// Only runs in this state.
    pub state: Option<RunState>,
    /// Only runs whose name contains this text, ignoring case.
    pub name: Option<String>,
    /// Only runs of this project.
    pub project: Option<String>,
    /// Only runs that meet these further conditions.
    pub search: RunSearch,
    /// The page size, between 1 and [`PAGE_MAX`].
    pub limit: usize,
}

impl RunFilter {
    fn matches(&self, run: &Run) -> bool {
        self.state.is_none_or(|state| state == run.state)
            && self.project.as_ref().is_none_or(|project| run.spec.project.as_ref() == Some(project))
            && self
                .name
                .as_ref()
                .is_none_or(|name| run.spec.name.to_lowercase().contains(&name.to_lowercase()))
            && (self.search.is_empty() || self.search.matches(&run.record(false)))
    }
}

/// A task of a run that is with a worker.
#[derive(Debug, Clone)]
pub struct RunningTask {
    pub spec: Arc<super::Spec>,
    pub worker_id: Arc<str>,
    pub token: u64,
    /// When the task was assigned, in Unix milliseconds.
    pub since_wall_ms: i64,
}

impl Machine {
    /// A run by its number.
    pub fn run(&self, number: u64) -> Option<&Run> {
        self.runs.get(number)
    }

    /// The number of the run with this id.
    pub fn run_of_id(&self, run_id: &str) -> Option<u64> {
        self.runs.by_id.get(run_id).copied()
    }

    /// Runs in memory, the newest first.
    pub fn runs(&self, filter: &RunFilter) -> RunPage {
        let limit = filter.limit.clamp(1, PAGE_MAX);
        let older = self.runs.by_number.range(..filter.before.unwrap_or(u64::MAX)).rev();
        let mut fitting = older.map(|(_, run)| run).filter(|run| filter.matches(run));
        let runs: Vec<RunRecord> = fitting.by_ref().take(limit).map(|run| run.record(false)).collect();
        let has_more = fitting.next().is_some();
        let next = if has_more { runs.last().map(|record| record.run) } else { None };
        RunPage { runs, next }
    }

    /// How many runs are not over.
    pub fn running_runs(&self) -> u64 {
        self.runs.unfinished_len()
    }

    /// Counts the run's tasks that are leased to workers. All tasks without a run are counted together, as if they were
    /// one run.
    pub fn running_tasks_of(&self, run: u64) -> u64 {
        match self.runs.get(run) {
            Some(run) => u64::from(run.tasks.running),
            None => (self.leases.len() as u64).saturating_sub(self.runs.running_tasks),
        }
    }

    /// Returns a run whose unfinished tasks would have more than `limit` bytes of configs once `tasks` are submitted.
    pub fn run_beyond(&self, limit: u64, tasks: &[TaskSpec]) -> Option<u64> {
        let mut bytes_by_run = BTreeMap::new();
        for task in tasks.iter().filter(|task| task.run != 0 && self.tasks.by_id(&task.task_id).is_none()) {
            let bytes = bytes_by_run.entry(task.run).or_insert_with(|| self.tasks.open_bytes_of(task.run));
            *bytes += task.config.len() as u64;
            if *bytes > limit {
                return Some(task.run);
            }
        }
        None
    }

    /// A task as it was submitted.
    pub fn spec(&self, task_id: &str) -> Option<Arc<super::Spec>> {
        self.tasks.by_id(task_id).map(|task| Arc::clone(&task.spec))
    }

    /// The tasks of a run that are with workers, the longest running first.
    pub fn running_of(&self, run: u64) -> Vec<RunningTask> {
        let tasks = self.leases.values().filter_map(|seq| self.tasks.get(*seq));
        let running = tasks.filter(|task| task.spec.run == run).filter_map(|task| {
            let attempt = task.running_attempt()?;
            Some(RunningTask {
                spec: Arc::clone(&task.spec),
                worker_id: Arc::clone(&attempt.worker_id),
                token: attempt.token,
                since_wall_ms: attempt.assigned_wall_ms,
            })
        });
        running.collect()
    }

    /// Returns the commands that end abandoned, idle and partly cancelled runs. `listening_ms` is how long this
    /// leader has been able to hear their clients.
    pub fn overdue_runs(&self, now_log_ms: u64, listening_ms: u64) -> Vec<Command> {
        let unfinished = self.runs.all().filter(|run| !run.is_over());
        unfinished.filter_map(|run| end_if_overdue(run, now_log_ms, listening_ms)).take(MAX_OVERDUE).collect()
    }
}

/// Returns the command that ends `run` if it is partly cancelled, abandoned by its client, or idle. The run must not
/// be over.
fn end_if_overdue(run: &Run, now_log_ms: u64, listening_ms: u64) -> Option<Command> {
    // Some of the run's tasks are still to be cancelled. The run has its reason already, so the command needs none.
    if run.state == RunState::Cancelled {
        return Some(Command::EndRun { run: run.number, cancelled_because: None, silent_since_ms: None });
    }

    let silent_ms = now_log_ms.saturating_sub(run.alive_log_ms);
    // A client that has closed its run need not respond any more.
    let grace_ms = if run.closed { None } else { run.grace_ms };
    let silent_since_ms = Some(run.alive_log_ms);

    // No client is expected, so the run is finished once it is idle.
    let Some(grace_ms) = grace_ms else {
        let is_idle = silent_ms >= IDLE_MS && run.open_tasks() == 0;
        return is_idle.then_some(Command::EndRun {
            run: run.number,
            cancelled_because: None,
            silent_since_ms,
        });
    };

    // The client must have been silent for the whole grace period while this leader was listening.
    let is_abandoned = silent_ms > grace_ms && listening_ms > grace_ms;
    if !is_abandoned {
        return None;
    }

    // An abandoned run is finished if all its tests have an outcome, and cancelled otherwise.
    let cancelled_because = if run.is_complete() {
        None
    } else {
        let why = "its client did not respond for";
        let seconds = grace_ms.div_ceil(1000);
        Some(format!("{why} {seconds} s (grace_seconds of the run)"))
    };
    Some(Command::EndRun { run: run.number, cancelled_because, silent_since_ms })
}
