//! Keeps one run, or the workers, from using up what all clients of a node need.
//!
//! These limits come from the leader's own config. So they are checked before a proposal, and not when it is applied.

use crate::App;
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use coordinator_core::command::TaskSpec;

/// The share of `max_memory_mb` that the configs of one run's unfinished tasks may take.
const RUN_MEMORY_PERCENT: u64 = 25;
/// The share of the client connections that workers may take.
const WORKER_CONNECTIONS_PERCENT: usize = 90;
/// One carries the long poll, and the other heartbeats and results.
const CONNECTIONS_PER_WORKER: usize = 2;

/// Refuses tasks that would make their run too large.
pub(crate) fn check_run_size(app: &App, tasks: &[TaskSpec]) -> ApiResult<()> {
    // Tasks without a run need not wait for the state machine's lock.
    if tasks.iter().all(|task| task.run == 0) {
        return Ok(());
    }

    let limit = app.live.config().memory_limit_bytes().saturating_mul(RUN_MEMORY_PERCENT) / 100;
    let Some(run) = app.node.machine().run_beyond(limit, tasks) else { return Ok(()) };
    let why = format!(
        "the unfinished tasks of run {run} would take more than {} MiB, which is {RUN_MEMORY_PERCENT} % of max_memory_mb: \
         submit fewer at a time, as `holdfast test` after 0.3.0 does without --detach",
        limit >> 20
    );
    Err(ApiError::new(ErrorCode::Validation, why))
}

/// Refuses a new worker if the workers would leave other clients too few connections.
pub(crate) fn check_room_for_worker(app: &App, worker_id: &str) -> ApiResult<()> {
    let connections = app.connections.most();
    let most_workers = connections.saturating_mul(WORKER_CONNECTIONS_PERCENT) / 100 / CONNECTIONS_PER_WORKER;
    if app.dispatch.waiting_calls() < most_workers || app.node.machine().worker(worker_id).is_some() {
        return Ok(());
    }

    let setting = match app.connections.binding_file_limit() {
        Some(_) => "their limit of open files (LimitNOFILE, ulimit -n)",
        None => "max_concurrent_connections",
    };
    let why = format!(
        "the leader's {connections} connections are enough for {most_workers} workers, and that many are connected: on \
         the nodes, raise {setting}"
    );
    Err(ApiError::new(ErrorCode::Overloaded, why))
}
