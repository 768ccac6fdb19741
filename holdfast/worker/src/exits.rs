//! Hands the final reports of paused runners to the leader while the worker drains.
//!
//! A client normally asks for such a report with an errand, but a draining worker gets no tasks. Without the report,
//! the client would repeat all of the runner's tests to learn whether its teardown works.

use crate::registration::{CALL_LIMIT, Registration};
use crate::run_remains::Remains;
use crate::session::is_permanent_refusal;
use api::fleet::RunnerExit;
use client::Repeat;
use futures_util::future::join_all;

/// Ends the paused runners, and sends each report that no client has asked for yet.
pub async fn hand_over(remains: &Remains, registration: &Registration) {
    let runners = remains.unreported_runners().into_iter();
    join_all(runners.map(|(run_id, runner_id)| end_and_send(run_id, runner_id, remains, registration))).await;
}

async fn end_and_send(run_id: String, runner_id: u64, remains: &Remains, registration: &Registration) {
    let Some((report, written)) = remains.end_runner(runner_id).await else { return };
    // Files can be sent only under a lease, so the client has to repeat this teardown to get them.
    if !written.files.is_empty() {
        return;
    }
    let Ok(result) = report.encode() else { return };

    let mut exit = RunnerExit::default();
    exit.run_id = run_id;
    exit.result = result;

    let client = registration.client.with_deadline(CALL_LIMIT);
    let path = registration.path("exits");
    match client.post::<_, serde_json::Value>(&path, &exit, Repeat::Idempotent).await {
        Ok(_) => remains.mark_reported(runner_id),
        Err(error) => {
            tracing::info!(%error, run_id = exit.run_id, "can't report how a runner ended, so its tests may run again");
            if is_permanent_refusal(&error) {
                remains.mark_reported(runner_id);
            }
        }
    }
}
