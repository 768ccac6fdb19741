//! Whether the workers get the tasks done: bad and held workers, stalled pools, and what fills the queue.
//!
//! A *bad* worker does worse than other workers on the same kind of task. A *held* worker has been taken out of
//! service, by an operator or by the cluster. A *pool* is the set of workers that meet the requirements of some tasks.
//!
//! Nodes of earlier releases report none of this, and answer these routes with 404.

use serde::{Deserialize, Serialize};

/// The most workers that one list in a report, or one metric, names.
pub const MAX_NAMED_WORKERS: usize = 20;
/// The most characters of any text in a report's [`Work`].
const MAX_TEXT_CHARS: usize = 512;

/// Whether the workers get the tasks done (`GET /api/work`, and `stated.work` in a node's report). A node that is not
/// the leader knows only which workers are held.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Work {
    /// True if an operator has stopped the cluster from holding bad workers by itself.
    pub automatic_hold_off: bool,
    /// The workers that do worse than other workers, the confirmed ones first. At most 20 are listed.
    pub bad_workers: Vec<BadWorker>,
    /// The ids of the workers that an operator holds, whether they are registered or not. A node's report lists at most
    /// 20.
    pub held_by_operator: Vec<String>,
    /// Set while tasks wait for busy workers that finish nothing. If several pools of workers are stalled, this is the
    /// pool that has been stalled longest.
    pub stall: Option<Stall>,
    /// Set while tasks wait for a long time, although the workers do finish tasks.
    pub backlog: Option<Backlog>,
    /// Set while the workers are idle, but can take none of the tasks that arrive.
    pub mismatch: Option<Mismatch>,
    /// Set while the queue stays near its limit and submissions are refused.
    pub flood: Option<Flood>,
}

impl Work {
    /// Explains why the worker is held or counts as bad. Returns `None` if neither is the case.
    pub fn remark_on(&self, worker: &crate::worker::WorkerRecord) -> Option<String> {
        if let Some(bad) = self.bad_workers.iter().find(|bad| bad.worker_id == worker.worker_id) {
            let evidence = &bad.evidence;
            if let Some(why) = &bad.not_held_because {
                return Some(format!("{evidence}. Not held: {why}"));
            }
            if !bad.confirmed {
                return Some(format!("suspected: {evidence}"));
            }
        }

        if let Some(why) = &worker.held_because {
            return Some(why.clone());
        }
        // An operator can also hold a worker that is not running, and whose record therefore shows no hold.
        self.held_by_operator.contains(&worker.worker_id).then(|| "held by an operator".to_owned())
    }

    /// Cuts lists and texts to the size that a report may have.
    pub fn bound(&mut self) {
        cut_list(&mut self.held_by_operator);
        self.held_by_operator.iter_mut().for_each(cut_text);

        cut_list(&mut self.bad_workers);
        for bad in &mut self.bad_workers {
            cut_text(&mut bad.worker_id);
            cut_text(&mut bad.evidence);
            cut_optional_text(&mut bad.not_held_because);
        }

        if let Some(stall) = &mut self.stall {
            cut_optional_text(&mut stall.requirement);
            cut_list(&mut stall.oldest);
            for task in &mut stall.oldest {
                cut_text(&mut task.task_id);
                cut_text(&mut task.worker_id);
            }
        }
        if let Some(backlog) = &mut self.backlog {
            cut_optional_text(&mut backlog.owner);
        }
        if let Some(Mismatch { requirement, formerly_met_by }) = &mut self.mismatch {
            cut_text(requirement);
            cut_optional_text(formerly_met_by);
        }
        if let Some(Flood { limit, largest_group, submitter }) = &mut self.flood {
            cut_text(limit);
            cut_optional_text(largest_group);
            cut_optional_text(submitter);
        }
    }
}

/// Keeps the first [`MAX_NAMED_WORKERS`] entries of a list.
fn cut_list<T>(list: &mut Vec<T>) {
    list.truncate(MAX_NAMED_WORKERS);
    list.shrink_to_fit();
}

/// Shortens a text to one line of at most [`MAX_TEXT_CHARS`] characters.
fn cut_text(text: &mut String) {
    *text = crate::name::one_line(text, MAX_TEXT_CHARS);
}

fn cut_optional_text(text: &mut Option<String>) {
    if let Some(text) = text {
        cut_text(text);
    }
}

/// A worker that fails, or does not finish, the kind of task that other workers complete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct BadWorker {
    /// The worker's id.
    pub worker_id: String,
    /// How the worker compares with the other workers, for people to read.
    pub evidence: String,
    /// How many failed tasks count against the worker.
    pub failures: u32,
    /// False while the failures may still be the fault of the tasks instead of the worker.
    pub confirmed: bool,
    /// Why the worker still gets tasks. Null if it is held.
    pub not_held_because: Option<String>,
}

/// A stall, in which tasks wait for workers that are all busy and finish nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Stall {
    /// What the waiting tasks require. Null if the stall affects all workers.
    pub requirement: Option<String>,
    /// For how long the stalled workers have neither started nor finished a task.
    pub quiet_ms: u64,
    /// How many tasks are waiting for the stalled workers.
    pub waiting: u64,
    /// The tasks that have run longest on the stalled workers.
    pub oldest: Vec<LongTask>,
}

/// A backlog, in which more tasks have arrived than the workers can start soon.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Backlog {
    /// How many tasks are waiting.
    pub waiting: u64,
    /// For how long the oldest task has waited.
    pub waited_ms: u64,
    /// Whose runs have the most waiting tasks, for people to read.
    pub owner: Option<String>,
}

/// A task that has run for a long time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct LongTask {
    /// The task's id.
    pub task_id: String,
    /// The worker that runs the task.
    pub worker_id: String,
    /// For how long the task has run.
    pub running_ms: u64,
    /// The task's time limit.
    pub timeout_ms: u64,
}

/// A mismatch, in which nothing runs because no worker meets the requirements of the newest tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Mismatch {
    /// What the tasks require.
    pub requirement: String,
    /// A worker that met the requirement until it left or registered again.
    pub formerly_met_by: Option<String>,
}

/// A flood, in which submissions keep the queue at its limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Flood {
    /// How full the queue is, in the same words as the error that a refused submission gets.
    pub limit: String,
    /// The largest group of waiting tasks, for people to read.
    pub largest_group: Option<String>,
    /// The client that sent most of the refused submissions, named by its token's subject and its program.
    pub submitter: Option<String>,
}

/// The optional body of `POST /api/workers/{id}/hold` and `POST /api/workers/{id}/release`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HoldWorker {
    /// Who holds or releases the worker. If the node requires tokens, it uses the token's subject instead.
    pub by: Option<String>,
    /// The reason, for other operators to read.
    pub why: Option<String>,
}

/// Turns the automatic holding of bad workers on or off (`POST /api/work/automatic_hold`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AutomaticHold {
    /// Whether the cluster holds bad workers by itself.
    pub enabled: bool,
}
