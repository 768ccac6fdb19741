//! Delivers results to the cluster, several per call, and resends each result until it is settled.
//!
//! A result is *settled* once the coordinator has accepted it (now or earlier), or has said that the lease is no longer
//! ours. In every other case (no node reachable, no leader, an unknown outcome), the result is sent again. That is
//! safe, because the coordinator recognizes a repeated result by its token.
//!
//! While one call is in flight, new results queue up for the next call. So a worker with many short tasks makes few
//! calls, and a single result is sent without delay.

use super::conditions;
use super::registration::Registration;
use api::ErrorCode;
use api::task::ReportedStatus;
use api::worker::{FinishedAttempt, ResultBatch, ResultVerdict, ResultVerdicts};
use client::{ClientError, Repeat};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

/// The time limit of one call. It is short, because a leader that hangs uses all of it.
const DELIVERY_CALL_LIMIT: Duration = Duration::from_secs(5);
/// The pause before results are sent again. It doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// The most results in one call.
const MAX_RESULTS: usize = 256;
/// The most bytes of results per call, unless a single result is larger. A coordinator accepts 8 MiB.
const MAX_BYTES: usize = 2 * 1024 * 1024;

/// A result that waits to be delivered.
#[derive(Debug)]
struct PendingResult {
    report: FinishedAttempt,
    /// Tells the attempt whether its result was accepted. The channel closes if the attempt stops waiting.
    settled: oneshot::Sender<bool>,
    /// True if a call with several results was refused, so that this one must be sent by itself.
    must_be_sent_alone: bool,
}

impl PendingResult {
    /// Replaces a result that the cluster will never accept with a failure that says so.
    fn replace_with_failure(&mut self, error: &dyn std::fmt::Display) {
        program::passing!(error, task_id = %self.report.task_id, %error, "the result was refused; reporting without its output");
        self.report.result = None;
        self.report.status = ReportedStatus::Failed;
        self.report.error = Some(format!("the coordinator refused the result: {error}"));
    }

    /// Estimates the result's size in a call, with 256 bytes for its small fields.
    fn bytes(&self) -> usize {
        256 + self.report.result.as_ref().map_or(0, |json| json.get().len())
            + self.report.error.as_ref().map_or(0, String::len)
    }
}

/// The queue of results that wait to be delivered.
#[derive(Debug, Default)]
pub struct Reporter {
    queue: parking_lot::Mutex<VecDeque<PendingResult>>,
    result_queued: Notify,
}

impl Reporter {
    /// Queues a result. The returned channel says whether the result was accepted.
    fn push(&self, report: FinishedAttempt) -> oneshot::Receiver<bool> {
        let (settled, outcome) = oneshot::channel();
        self.queue.lock().push_back(PendingResult { report, settled, must_be_sent_alone: false });
        self.result_queued.notify_one();
        outcome
    }

    /// Takes the results for the next call from the queue. Drops the results for which no attempt waits any more.
    fn take_batch(&self) -> Vec<PendingResult> {
        let mut queue = self.queue.lock();
        let mut bytes = 0;
        let mut batch = Vec::new();
        while let Some(first) = queue.front() {
            bytes += first.bytes();
            // A call ends at either limit, and before a result that must be sent alone. But it always takes one result.
            let needs_new_call = batch.len() >= MAX_RESULTS || bytes > MAX_BYTES || first.must_be_sent_alone;
            if needs_new_call && !batch.is_empty() {
                break;
            }

            let Some(pending) = queue.pop_front() else { break };
            if pending.settled.is_closed() {
                continue;
            }
            let is_sent_alone = pending.must_be_sent_alone;
            batch.push(pending);
            if is_sent_alone {
                break;
            }
        }
        batch
    }

    /// Returns results to the front of the queue, in their original order.
    fn put_back(&self, batch: Vec<PendingResult>) {
        let mut queue = self.queue.lock();
        for pending in batch.into_iter().rev() {
            queue.push_front(pending);
        }
    }

    /// Queues `report`, and waits until it is settled, the lease is taken back or the worker is killed. Returns whether
    /// the coordinator has accepted the result.
    pub async fn deliver(
        &self,
        task_id: &str,
        report: FinishedAttempt,
        taken_back: &CancellationToken,
        kill: &CancellationToken,
    ) -> bool {
        let outcome = self.push(report);
        tokio::select! {
            accepted = outcome => accepted.unwrap_or(false),
            () = taken_back.cancelled() => {
                tracing::debug!(task_id, "the lease is over; nothing more to deliver");
                false
            }
            () = kill.cancelled() => false,
        }
    }

    /// Delivers the queued results until `end` is cancelled.
    pub async fn deliver_all(&self, registration: &Registration, end: &CancellationToken) {
        let mut pause = FIRST_PAUSE;
        loop {
            let batch = self.take_batch();
            if batch.is_empty() {
                tokio::select! {
                    () = self.result_queued.notified() => continue,
                    () = end.cancelled() => return,
                }
            }

            let unsettled = tokio::select! {
                unsettled = send(registration, batch) => unsettled,
                () = end.cancelled() => return,
            };
            if unsettled.is_empty() {
                pause = FIRST_PAUSE;
                continue;
            }

            self.put_back(unsettled);
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = end.cancelled() => return,
            }
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }
}

/// Sends a batch of results in one call. Returns those that must be sent again.
async fn send(registration: &Registration, batch: Vec<PendingResult>) -> Vec<PendingResult> {
    let path = registration.path("results");
    let client = registration.client.with_deadline(DELIVERY_CALL_LIMIT);
    let generation = registration.generation();
    let body = ResultBatch {
        instance: Some(registration.instance.clone()),
        results: batch.iter().map(|pending| pending.report.clone()).collect(),
    };
    let answer = client.post::<_, ResultVerdicts>(&path, &body, Repeat::Idempotent).await;
    drop(body);

    let verdicts = match answer {
        Ok(answer) if answer.results.len() == batch.len() => answer.results,
        Ok(answer) => {
            let why = format!("its answer covers {} of {} results", answer.results.len(), batch.len());
            conditions::call_refused("results", &why);
            return batch;
        }
        Err(error) => return handle_failed_call(registration, generation, batch, &error).await,
    };

    let mut unsettled = Vec::new();
    for (mut pending, verdict) in batch.into_iter().zip(verdicts) {
        match apply_verdict(&mut pending, verdict) {
            Some(accepted) => drop(pending.settled.send(accepted)),
            None => unsettled.push(pending),
        }
    }
    if unsettled.is_empty() {
        conditions::call_succeeded("results");
    }
    unsettled
}

/// Handles the coordinator's verdict on one result. Returns `Some(true)` if the result was accepted, `Some(false)` if it
/// is not needed any more, and `None` if it must be sent again. An invalid result is first replaced with a failure.
fn apply_verdict(pending: &mut PendingResult, verdict: ResultVerdict) -> Option<bool> {
    let Some(problem) = verdict.problem else { return Some(true) };
    let task_id = &pending.report.task_id;
    let token = pending.report.token;
    match problem.code {
        ErrorCode::Validation if pending.report.result.is_some() => {
            pending.replace_with_failure(&problem);
            None
        }
        ErrorCode::StaleToken | ErrorCode::UnknownTask => {
            program::passing!(warn, task_id, token, %problem, "the result is no longer needed");
            Some(false)
        }
        _ => {
            conditions::call_refused("results", &problem);
            None
        }
    }
}

/// Handles a call that was refused or lost as a whole. Returns the results to send again.
async fn handle_failed_call(
    registration: &Registration,
    generation: u64,
    mut batch: Vec<PendingResult>,
    error: &ClientError,
) -> Vec<PendingResult> {
    if registration.shut_down_if_replaced(error) {
        return batch;
    }

    match error.code() {
        Some(ErrorCode::UnknownWorker) => registration.register_again(generation).await,
        Some(ErrorCode::Validation | ErrorCode::MalformedJson | ErrorCode::BodyTooLarge)
            if batch.len() > 1 =>
        {
            // One result may be to blame. Send each result alone to find out which.
            batch.iter_mut().for_each(|pending| pending.must_be_sent_alone = true);
            return batch;
        }
        Some(ErrorCode::Validation | ErrorCode::MalformedJson | ErrorCode::BodyTooLarge) => {
            for pending in batch.iter_mut().filter(|pending| pending.report.result.is_some()) {
                pending.replace_with_failure(error);
            }
        }
        _ => {}
    }
    conditions::call_failed("results", error);
    batch
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_result_that_the_cluster_finds_invalid_fails_its_task() {
        let at = "2026-01-02T03:04:05Z";
        let report = json!({"task_id": "t", "token": 1, "status": "completed", "result": 1, "started_at": at, "finished_at": at});
        let report = serde_json::from_str(&report.to_string()).unwrap();
        let mut pending = PendingResult { report, settled: oneshot::channel().0, must_be_sent_alone: false };
        let problem = Some(api::Problem::new(ErrorCode::Validation, "not a batch"));
        assert_eq!(
            apply_verdict(
                &mut pending,
                ResultVerdict { task_id: "t".into(), token: 1, state: None, problem }
            ),
            None
        );
        assert_eq!((pending.report.status, pending.report.result.is_none()), (ReportedStatus::Failed, true));
    }
}
