//! The log lines by which an operator follows a task through every node's log.
//!
//! Every node applies the same entries, so every node writes the same lines. Ids connect the lines: `task_id` for the
//! task's whole life, `worker_id` and `token` for one attempt, and `index` and `term` for the entry in Raft's log. The
//! node that received a request also logs which entry its `request_id` became.
//!
//! The steps of ordinary work are logged at DEBUG, because there are many. Unplanned events (an expired lease, a lost
//! worker, a task put back into the queue) and events that concern the whole cluster are logged at INFO.

use api::task::AttemptOutcome::{self, HandedBack, LeaseExpired, NotRun, TimedOut};
use coordinator_core::command::Command;
use coordinator_core::machine::Effect;
use tracing::{Level, debug, info};

/// Writes the lines of one applied entry.
pub fn applied(index: u64, term: u64, effects: &[Effect]) {
    for effect in effects {
        match effect {
            Effect::TaskSubmitted { spec } => {
                debug!(task_id = %spec.id, kind = %spec.demand.kind, priority = spec.priority, index, term, "task submitted");
            }
            Effect::Assigned { spec, worker_id, token, waited_ms } => {
                debug!(task_id = %spec.id, %worker_id, token, waited_ms, index, term, "task assigned");
            }
            Effect::AttemptEnded { spec, attempt, retried, run_ms, .. } => {
                let task_id = &spec.id;
                let worker_id = &attempt.worker_id;
                let token = attempt.token;
                let outcome = attempt.outcome.map_or("unknown", AttemptOutcome::as_str);
                let attempt_no = attempt.attempt;

                if matches!(attempt.outcome, Some(LeaseExpired | TimedOut | HandedBack | NotRun)) {
                    info!(%task_id, %worker_id, token, attempt = attempt_no, outcome, retried, run_ms, index, term, "attempt ended without a result");
                } else {
                    debug!(%task_id, %worker_id, token, attempt = attempt_no, outcome, retried, run_ms, index, term, "attempt ended");
                }
            }
            Effect::TaskFinished { spec, state, attempt, worker_id, .. } => {
                let worker_id = worker_id.as_deref().unwrap_or("none");
                debug!(task_id = %spec.id, state = state.as_str(), attempts = attempt, worker_id, index, term, "task finished");
            }
            Effect::TaskReopened { spec, .. } => {
                info!(task_id = %spec.id, index, term, "task put back into the queue");
            }
            Effect::Event { kind, subject, detail, .. } => {
                info!(kind = kind.as_str(), %subject, %detail, index, term, "cluster event");
            }
            // These need no line: an `Event` reports changes of workers and runs, and a task's lines cover its tests.
            Effect::WorkerChanged { .. } | Effect::RunChanged { .. } | Effect::TestsCounted { .. } => {}
        }
    }
}

/// Logs that the command which a request proposed was applied as the entry at `index`.
pub fn proposed(request_id: Option<&str>, command: &Ids, index: u64) {
    if !tracing::enabled!(Level::DEBUG) {
        return;
    }
    let request_id = request_id.unwrap_or("none");
    let name = command.name;
    let tasks = command.tasks;
    match (&command.task_id, &command.worker_id) {
        (Some(task_id), Some(worker_id)) => {
            debug!(request_id, command = name, %task_id, %worker_id, token = command.token, index, "command applied");
        }
        (Some(task_id), None) => {
            debug!(request_id, command = name, %task_id, tasks, index, "command applied");
        }
        (None, Some(worker_id)) => debug!(request_id, command = name, %worker_id, index, "command applied"),
        (None, None) => debug!(request_id, command = name, index, "command applied"),
    }
}

/// The name of a command, and the ids of the task and the worker that it concerns.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Ids {
    name: &'static str,
    task_id: Option<String>,
    /// How many tasks the command concerns. `task_id` names the first of them.
    tasks: usize,
    worker_id: Option<String>,
    /// The fencing token of a completed attempt, or 0 for any other command.
    token: u64,
}

impl Ids {
    /// Extracts the ids of a command. They are left empty if DEBUG lines are not logged.
    pub fn from_command(command: &Command) -> Ids {
        if !tracing::enabled!(Level::DEBUG) {
            return Ids::default();
        }
        let ids = Ids { name: command.name(), ..Ids::default() };
        match command {
            Command::Submit { tasks } => {
                Ids { task_id: tasks.first().map(|t| t.task_id.clone()), tasks: tasks.len(), ..ids }
            }
            Command::Cancel { task_id } | Command::Retry { task_id } => {
                Ids { task_id: Some(task_id.clone()), tasks: 1, ..ids }
            }
            Command::Complete { task_id, worker_id, token, .. } => Ids {
                task_id: Some(task_id.clone()),
                tasks: 1,
                worker_id: Some(worker_id.clone()),
                token: *token,
                ..ids
            },
            Command::RegisterWorker { worker } => Ids { worker_id: Some(worker.worker_id.clone()), ..ids },
            Command::DrainWorker { worker_id, .. } | Command::WorkerLost { worker_id, .. } => {
                Ids { worker_id: Some(worker_id.clone()), ..ids }
            }
            _ => ids,
        }
    }
}
