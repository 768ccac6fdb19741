//! Fetches the values of the variables that a run passes by name ([`api::variables`]), and keeps them off the disk.
//!
//! The values are added to the task's `env`, which is only in memory. [`runners::Mask::of`] finds them there.

use super::registration::CALL_LIMIT;
use super::state::WorkerState;
use api::ErrorCode;
use api::variables::{PassedNames, VARIABLE, Variables};
use api::worker::LeasedTask;
use client::Repeat;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long a task waits for a client to offer the values to a new leader. Time without a leader does not count.
const OFFER_LIMIT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The type that `statfs` gives for a file system in memory.
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// Adds the values of the variables that `env` names to it. Returns `None` if the task was stopped meanwhile.
///
/// An error is no fault of this worker, and another one would fare no better.
pub async fn add_values(
    worker: &WorkerState,
    task: &LeasedTask,
    env: &mut BTreeMap<String, String>,
    taken_back: &CancellationToken,
) -> Option<Result<(), String>> {
    let passed = match PassedNames::from_env(env) {
        Ok(Some(passed)) => passed,
        Ok(None) => return Some(Ok(())),
        Err(error) => return Some(Err(format!("{VARIABLE} of this task can't be read: {error}"))),
    };

    tokio::select! {
        () = taken_back.cancelled() => None,
        () = worker.shutdown.kill.cancelled() => None,
        fetched = fetch(worker, task, &passed.names) => Some(fetched.map(|values| env.extend(values))),
    }
}

/// Asks the leader until it has a value for each name.
async fn fetch(
    worker: &WorkerState,
    task: &LeasedTask,
    names: &[String],
) -> Result<BTreeMap<String, String>, String> {
    let client = worker.client.with_deadline(CALL_LIMIT);
    let path = format!("/api/workers/{}/variables", program::percent_encode(&worker.config.worker_id));
    let request = serde_json::json!({ "token": task.token });

    let mut waited = Duration::ZERO;
    loop {
        let why_missing = match client.post::<_, Variables>(&path, &request, Repeat::Idempotent).await {
            Ok(Variables { mut values, .. }) if names.iter().all(|name| values.contains_key(name)) => {
                values.retain(|name, _| names.contains(name));
                return Ok(values);
            }
            Ok(_) => Some("the command that passed them has ended; run it again".to_owned()),
            Err(error) => match error.code() {
                Some(ErrorCode::UnknownEndpoint) => {
                    Some("a node is of an earlier release; upgrade it".to_owned())
                }
                Some(ErrorCode::Forbidden | ErrorCode::Unauthorized) => Some(error.to_string()),
                // The cluster is out of reach, or is about to take the lease back.
                _ => None,
            },
        };

        if let Some(why) = why_missing {
            waited += RETRY_PAUSE;
            if waited > OFFER_LIMIT {
                return Err(format!("can't get the values of {}: {why}", names.join(", ")));
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Returns a folder in memory, for the files to which a runner writes its unmasked output. `usual` is preferred.
pub fn folder_in_memory(usual: PathBuf) -> Result<PathBuf, String> {
    let is_in_memory =
        |folder: &PathBuf| rustix::fs::statfs(folder).is_ok_and(|found| found.f_type == TMPFS_MAGIC);
    [usual, PathBuf::from("/dev/shm")].into_iter().find(is_in_memory).ok_or_else(|| {
        "this worker can't keep the passed variables off its disk: mount a tmpfs at /dev/shm or at its TMPDIR".to_owned()
    })
}
