//! What the replicated records of runs tell [`crate::outcomes`]: how each run has ended, and whose work is open.

use crate::machine::{Machine, Run};
use crate::outcomes::{Provenance, RunProgress, RunVerdict, is_private};
use api::run::{MAX_FAILURES_LABEL, RunResult, RunState};
use api::task::TaskState;
use std::sync::Arc;

const OPEN_STATES: [TaskState; 3] = [TaskState::Pending, TaskState::Assigned, TaskState::Running];
/// How many of the newest tasks in each open state are searched.
const SEARCHED_TASKS: usize = 1_000;
/// How many of the newest runs are searched for verdicts.
const SEARCHED_RUNS: usize = 1_000;

impl Machine {
    pub fn progress_of_run(&self, run_id: &str) -> RunProgress {
        if let Some(run) = self.run_of_id(run_id).and_then(|number| self.run(number)) {
            return progress_of(run);
        }

        // A client asks the workers to get ready before it starts its run. Only their ids tie those tasks to it.
        let is_asking = self.newest_open_tasks().any(|task| task.id.starts_with(run_id));
        if is_asking { RunProgress::Open } else { RunProgress::NotStarted }
    }

    /// The latest test runs that ended green or red, in the order of their starts.
    pub fn run_verdicts(&self) -> Vec<RunVerdict> {
        let newest = self.runs.by_number.values().rev().take(SEARCHED_RUNS);
        let of_tests = newest.filter(|run| run.spec.project.is_some());

        let mut verdicts = Vec::new();
        for run in of_tests {
            let is_red = match progress_of(run) {
                RunProgress::Passed => false,
                RunProgress::Failed => true,
                _ => continue,
            };
            let spec = Arc::clone(&run.spec);
            verdicts.push(RunVerdict { number: run.number, spec, is_red, ended_ms: run.ended_log_ms });
        }
        verdicts.reverse();
        verdicts
    }

    /// Whether all tasks that wait or run belong to one side branch, or to one person.
    pub fn is_open_work_private(&self) -> bool {
        // A task for a chosen worker only serves other tasks, and may have no run yet.
        let tasks = self.newest_open_tasks().filter(|task| !task.demand.names_workers());
        let mut numbers = Vec::from_iter(tasks.map(|task| task.run));
        numbers.sort_unstable();
        numbers.dedup();

        let provenance =
            |number| self.run(number).map(|run| Provenance::of_run(&run.spec)).unwrap_or_default();
        is_private(&Vec::from_iter(numbers.into_iter().map(provenance)))
    }

    fn newest_open_tasks(&self) -> impl Iterator<Item = &crate::machine::Spec> {
        let newest = |state| self.tasks.in_state(state).iter().rev().take(SEARCHED_TASKS);
        OPEN_STATES.into_iter().flat_map(newest).filter_map(|seq| Some(&*self.tasks.get(*seq)?.spec))
    }
}

fn progress_of(run: &Run) -> RunProgress {
    let has_failed_tests = run.outcomes.failed > 0 || run.outcomes.errors > 0;
    let has_failures = has_failed_tests || !run.spec.not_collected.is_empty();

    match run.state {
        RunState::Running => RunProgress::Open,
        RunState::Finished if has_failures => RunProgress::Failed,
        RunState::Finished if run.is_complete() => RunProgress::Passed,
        RunState::Finished => match run.record(false).result() {
            Some(RunResult::Passed) => RunProgress::Passed,
            Some(RunResult::Failed) => RunProgress::Failed,
            _ => RunProgress::Incomplete,
        },
        RunState::Cancelled => {
            // A client also cancels its run at a limit of failures, and to store a remark about a complete run. In any
            // other cancelled run, a failed test may only have missed its rerun.
            let stops_at_failures = run.spec.labels.contains_key(MAX_FAILURES_LABEL);
            let has_run_everything = run.is_complete() && run.tasks.cancelled == 0;
            if has_failures && (stops_at_failures || has_run_everything) {
                return RunProgress::Failed;
            }

            // The cluster cancels a killed client's run only after a grace period, in which nobody waits for it.
            let given_up_ms = if run.closed { run.ended_log_ms } else { run.alive_log_ms };
            RunProgress::Cancelled { given_up_ms }
        }
    }
}
