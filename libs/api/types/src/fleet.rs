//! How a run's client follows its tasks and the workers without reading whole lists.
//!
//! Each answer has a `cursor`, which the next request passes as `since`. A cursor stays valid across a change of
//! leader. An answer may repeat the last changes of the one before.
//!
//! Releases up to 0.3.0 answer these routes with 404.

use crate::run::RunTasks;
use crate::task::Requirements;
use crate::worker::WorkerRecord;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The variable in a batch's `env` that holds its client's further instructions, as a JSON object.
pub const CONTEXT_VARIABLE: &str = "HOLDFAST_BATCH";

/// Body of `POST /api/runs/{run}/check_in`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RunCheckIn {
    /// The last answer's `cursor`. Without it, all workers are listed.
    pub since: Option<u64>,
    /// The project whose `warm_workers` are wanted.
    pub project: Option<String>,
    /// What the run's tasks require of a worker.
    pub requirements: Requirements,
    /// How many tasks the client has yet to submit. They count as demand for the next ten seconds.
    pub unsubmitted: u32,
}

/// Answer to `POST /api/runs/{run}/check_in`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct FleetChanges {
    /// The workers that have registered or changed their state, other than between `active` and `busy`.
    pub workers: Vec<WorkerRecord>,
    /// The ids of the workers that have lately run the project.
    pub warm_workers: Vec<String>,
    /// What draining workers have left for the run.
    pub exits: Vec<RunnerExit>,
    /// The next request's `since`.
    pub cursor: Option<u64>,
}

/// How a runner ended that had waited for another batch. A draining worker takes no task that could ask for this.
#[derive(Debug, Clone, Default, Serialize, Deserialize, utoipa::ToSchema)]
#[non_exhaustive]
pub struct RunnerExit {
    /// The id of the runner's run.
    pub run_id: String,
    /// The worker that had the runner. The leader fills this in.
    #[serde(default)]
    pub worker_id: String,
    /// The runner's final report, in the form of a batch's result.
    #[schema(value_type = Object)]
    pub result: Box<RawValue>,
}

/// Answer to `GET /api/runs/{run}/progress`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, utoipa::ToSchema)]
#[non_exhaustive]
pub struct RunProgress {
    /// The run's tasks by state.
    pub tasks: RunTasks,
    /// The ids of the tasks that have ended, as far as they are still in memory. Empty without `since`.
    pub ended: Vec<String>,
    /// The next request's `since`.
    pub cursor: u64,
}
