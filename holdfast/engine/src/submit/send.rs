//! Submits tasks to the cluster, in batches that are safe to send again.
//!
//! Every task has its id before the first one is sent, and the cluster accepts a task with a given id only once. So if
//! an answer is lost, the batch is simply sent again, until the cluster takes or refuses it, or the time is up.

use super::screen::Screen;
use crate::run_record::StartedRun;
use api::ErrorCode;
use api::task::{BatchSubmitted, NewTask};
use cli_base::error::{SendError, SendOutcome};
use client::{Client, ClientError, Repeat};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::{Duration, Instant};

const BATCH_PATH: &str = "/api/tasks/batch";
/// The most tasks of one batch.
const MAX_BATCH_TASKS: usize = 500;
/// The size at which a batch ends, well below the largest request that a node accepts.
const MAX_BATCH_BYTES: usize = 2 * 1024 * 1024;
/// An estimate of what a task adds to a batch besides its config and id.
const TASK_OVERHEAD_BYTES: usize = 512;
/// The time limit of one try.
const TRY_LIMIT: Duration = Duration::from_secs(10);
/// The pause between two tries.
pub const PAUSE: Duration = Duration::from_millis(500);

/// A task that is ready to be submitted.
#[derive(Debug, Clone)]
pub struct OutgoingTask {
    pub task_id: String,
    /// The line of the input from which the task was made.
    pub line: String,
    pub body: NewTask,
}

/// The body of one request.
#[derive(Serialize)]
struct Batch<'a> {
    tasks: Vec<&'a NewTask>,
}

impl<'a> Batch<'a> {
    fn of(tasks: &'a [OutgoingTask]) -> Self {
        Batch { tasks: tasks.iter().map(|task| &task.body).collect() }
    }
}

/// Submits all tasks. Each batch is retried for up to `give_up_after`.
///
/// If no client follows a run, the cluster finishes that run once it is idle. That can happen between two batches. If
/// the tasks belong to such a run, pass it as `run_to_keep_open`.
pub async fn send(
    client: &Client,
    tasks: &[OutgoingTask],
    run_to_keep_open: Option<&StartedRun>,
    give_up_after: Duration,
    screen: &Screen,
) -> Result<SendOutcome, SendError> {
    let mut sent = SendOutcome::default();
    for part in batches(tasks) {
        screen.set_activity(format!("{} of {} tasks submitted", sent.taken, tasks.len()));
        let batch = Batch::of(part);
        let answer = send_batch(client, &batch, run_to_keep_open, give_up_after, screen).await;
        let answer = answer.map_err(|source| SendError { sent, total: tasks.len(), source })?;

        sent.taken += part.len();
        sent.known_before += part.len().saturating_sub(answer.accepted);
    }
    Ok(sent)
}

/// Tries once to submit as many of the first tasks as fit into one request. Returns their number.
pub async fn try_first_batch(client: &Client, tasks: &[OutgoingTask]) -> Result<usize, ClientError> {
    let Some(&part) = batches(tasks).first() else { return Ok(0) };
    post_once::<_, BatchSubmitted>(client, BATCH_PATH, &Batch::of(part), TRY_LIMIT).await?;
    Ok(part.len())
}

/// Submits one batch, and keeps `run_to_keep_open` from being finished in the meantime.
async fn send_batch(
    client: &Client,
    batch: &Batch<'_>,
    run_to_keep_open: Option<&StartedRun>,
    give_up_after: Duration,
    screen: &Screen,
) -> Result<BatchSubmitted, ClientError> {
    let started = Instant::now();
    let time_left = || give_up_after.saturating_sub(started.elapsed());
    loop {
        let sending = post_until_answered(client, BATCH_PATH, batch, time_left(), screen);
        let Some(run) = run_to_keep_open else { return sending.await };
        let answer = tokio::select! {
            answer = sending => answer,
            never = run.keep_open() => match never {},
        };

        let run_is_over = answer.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::InvalidState));
        if !run_is_over || time_left().is_zero() {
            return answer;
        }

        // If the cluster has finished the run only for being idle, resume the run and send the batch again.
        let was_resumed = run.resume(time_left(), screen).await?;
        if !was_resumed {
            return answer;
        }
    }
}

/// Makes one try of an idempotent request, which may take up to `limit`.
async fn post_once<B: Serialize, T: DeserializeOwned>(
    client: &Client,
    path: &str,
    body: &B,
    limit: Duration,
) -> Result<T, ClientError> {
    let client = client.with_deadline(limit);
    client.post(path, body, Repeat::Idempotent).await
}

/// Repeats an idempotent request until the cluster takes or refuses it, or until `give_up_after` has passed.
pub async fn post_until_answered<B: Serialize, T: DeserializeOwned>(
    client: &Client,
    path: &str,
    body: &B,
    give_up_after: Duration,
    screen: &Screen,
) -> Result<T, ClientError> {
    let try_limit = TRY_LIMIT.min(give_up_after.max(Duration::from_millis(100)));
    let started = Instant::now();
    let mut has_warned = false;
    loop {
        let error = match post_once(client, path, body, try_limit).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };

        if !is_worth_retrying(&error) || started.elapsed() + PAUSE >= give_up_after {
            return Err(error);
        }

        // The first failure is printed at once, and later ones only after a long silence.
        let left = give_up_after.saturating_sub(started.elapsed()).as_secs();
        let status = format!("not submitted yet, retrying for {left} s: {error}");
        if !has_warned {
            screen.remark(&status);
            has_warned = true;
        }
        screen.set_activity(status);
        tokio::time::sleep(PAUSE).await;
    }
}

/// Whether an idempotent request that failed with this error may succeed later.
pub fn is_worth_retrying(error: &ClientError) -> bool {
    match error.code() {
        Some(code) => code.retryable() || matches!(code, ErrorCode::UnknownOutcome | ErrorCode::Internal),
        None => !matches!(error, ClientError::NoAddress),
    }
}

/// Divides the tasks into batches of bounded count and size. A task above the size limit gets a batch of its own.
fn batches(tasks: &[OutgoingTask]) -> Vec<&[OutgoingTask]> {
    let mut batches = Vec::new();
    let mut start = 0;
    let mut batch_bytes = 0;

    for (position, task) in tasks.iter().enumerate() {
        let config_bytes = task.body.config.as_ref().map_or(0, |config| config.get().len());
        let task_bytes = config_bytes + task.task_id.len() + TASK_OVERHEAD_BYTES;
        let is_full = position - start >= MAX_BATCH_TASKS || batch_bytes + task_bytes > MAX_BATCH_BYTES;
        if is_full && position > start {
            batches.push(&tasks[start..position]);
            start = position;
            batch_bytes = 0;
        }
        batch_bytes += task_bytes;
    }

    if start < tasks.len() {
        batches.push(&tasks[start..]);
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::value::RawValue;

    fn job(number: usize, bytes: usize) -> OutgoingTask {
        let config = RawValue::from_string(format!("{:?}", "x".repeat(bytes))).unwrap();
        let body: NewTask =
            serde_json::from_value(serde_json::json!({ "type": "command", "config": config })).unwrap();
        OutgoingTask { task_id: format!("r-{number}"), line: String::new(), body }
    }

    #[test]
    fn batches_hold_every_job_once_within_both_bounds() {
        let many: Vec<OutgoingTask> = (0..1201).map(|n| job(n, 10)).collect();
        assert_eq!(batches(&many).iter().map(|b| b.len()).collect::<Vec<_>>(), [500, 500, 201]);
        let large: Vec<OutgoingTask> = (0..5).map(|n| job(n, 900_000)).collect();
        assert_eq!(batches(&large).iter().map(|b| b.len()).collect::<Vec<_>>(), [2, 2, 1]);
        assert!(batches(&[]).is_empty());
    }
}
