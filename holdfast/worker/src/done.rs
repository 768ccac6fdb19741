//! Ends a worker that was started for one run, such as a CI job, when its work is done.

use super::state::WorkerState;
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a worker waits for a further task once no run is open. Shell tasks don't say when their run is over.
const QUIET: Duration = Duration::from_secs(5);

/// Starts the worker's drain once it has run a task and has then been idle for [`QUIET`], or if no task arrives within
/// `first_task_limit`. The worker is not idle while a run still has files or processes here.
pub async fn drain_when_done(worker: &WorkerState, first_task_limit: Duration) {
    let mut last_busy_at = Instant::now();
    let mut tasks_at_last_check = 0;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let tasks = worker.tasks_begun();
        let is_working = tasks != tasks_at_last_check || !worker.leases.lock().is_empty();
        tasks_at_last_check = tasks;
        if is_working || worker.workspaces.has_open_run() || worker.remains.has_processes() {
            last_busy_at = Instant::now();
        }

        if tasks > 0 && last_busy_at.elapsed() >= QUIET {
            tracing::info!(tasks, "the work is done; exiting");
            break;
        }
        if tasks == 0 && last_busy_at.elapsed() >= first_task_limit {
            tracing::info!("no task came within --wait-seconds; exiting");
            break;
        }
    }
    worker.shutdown.drain.cancel();
}
