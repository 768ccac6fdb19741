//! Records calls that keep failing as conditions, and sends all of this worker's conditions to a node.
//!
//! A *condition* is a lasting problem that a program reports about itself.

use super::registration::{CALL_LIMIT, Registration};
use api::ErrorCode;
use api::condition::{Area, LIFETIME, Program, Statement};
use client::{ClientError, Repeat};
use program::condition::{self, Reason};
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A call that failed is tried again within this time.
const RETRIED_WITHIN: Duration = Duration::from_secs(15);

/// Records the condition that a call has failed and will be retried.
pub fn call_failed(call: &str, error: &ClientError) {
    match error.code() {
        Some(ErrorCode::WorkerIdTaken) => Reason::WorkerIdTaken.about(call).recur(
            RETRIED_WITHIN,
            format!("waiting for the process that has this worker's id: {error}"),
            "Stop one of the two processes, or give each its own id.",
        ),
        Some(_) => call_refused(call, error),
        None => Reason::CallsFail.about(call).recur(
            RETRIED_WITHIN,
            format!("the cluster is unreachable; still retrying `{call}`: {error}"),
            "Check the network, and any proxy, between this worker and the nodes.",
        ),
    }
}

/// Records the condition that the cluster has refused a call that will be retried.
pub fn call_refused(call: &str, why: &dyn Display) {
    let message = format!("the cluster refuses the call; still retrying `{call}`: {why}");
    Reason::CallsFail.about(call).recur(RETRIED_WITHIN, message, "Fix what the refusal names.");
}

/// Ends the conditions of a call.
pub fn call_succeeded(call: &str) {
    Reason::CallsFail.about(call).clear();
    Reason::WorkerIdTaken.about(call).clear();
}

/// Sends this worker's conditions periodically, as long as there are any. Never returns.
pub async fn publish(registration: &Registration, worker_id: &str, is_connected: &AtomicBool) {
    let path = registration.path("conditions");
    let mut had_any = false;
    loop {
        tokio::time::sleep(LIFETIME / 5).await;
        let mut conditions = condition::current();
        // While heartbeats fail, leave out the conditions about reaching the cluster. They could only arrive once the
        // connection is back, and would be out of date by then.
        conditions.retain(|it| it.area != Area::Cluster || is_connected.load(Ordering::Relaxed));

        // An empty list is sent once, to withdraw the previous conditions.
        let has_any = !conditions.is_empty();
        let must_send = has_any || had_any;
        had_any = has_any;
        if must_send {
            let statement = Statement::new(Program::Worker, worker_id.to_owned(), conditions);
            let client = registration.client.with_deadline(CALL_LIMIT);
            // A failure is only logged, because older nodes lack this route.
            if let Err(error) = client.post::<_, Statement>(&path, &statement, Repeat::Idempotent).await {
                tracing::debug!(%error, "can't send this worker's conditions");
            }
        }
    }
}
