//! Sends the files that a batch wrote to the nodes, from which the client fetches them (`trees::returned`).
//!
//! The files go before the batch's result, because the nodes take them only while the worker holds the lease.
//!
//! Invariant: nothing here changes a verdict. A failure only shows in the receipt, and sending ends well before the
//! task's time limit.

use crate::attempt::{self, MAX_ERROR_BYTES};
use crate::output;
use crate::state::WorkerState;
use api::run::TestBatch;
use api::worker::LeasedTask;
use client::Client;
use parking_lot::Mutex;
use runners::{BatchContext, Mask, View};
use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use trees::returned::{self, Patterns, Receipt, Search, Written};
use trees::{Files, Role};

/// How long the files of one batch may delay its result.
const SEND_LIMIT: Duration = Duration::from_secs(60);
/// How long one node may take for one piece.
const PIECE_LIMIT: Duration = Duration::from_secs(15);
/// The most batches whose files are packed at once.
const MAX_CONCURRENT_BATCHES: usize = 2;
const MAX_REMEMBERED_MASKS: usize = 16;

/// What the transfers of a worker share.
#[derive(Debug)]
pub struct Returns {
    client: Client,
    turns: Semaphore,
    /// The masks of the last runs in this worker's own checkouts. Unlike a copy, those show one run's files to the next.
    masks_of_own_folders: Mutex<VecDeque<Mask>>,
}

impl Returns {
    pub fn new(client: &Client) -> Returns {
        Returns {
            client: client.with_deadline(PIECE_LIMIT),
            turns: Semaphore::new(MAX_CONCURRENT_BATCHES),
            masks_of_own_folders: Mutex::default(),
        }
    }

    /// Notes that a batch with this mask is about to run in one of the worker's own checkouts.
    pub fn remember(&self, mask: Mask) {
        if mask.is_empty() {
            return;
        }

        let mut masks = self.masks_of_own_folders.lock();
        masks.retain(|known| *known != mask);
        masks.push_front(mask);
        masks.truncate(MAX_REMEMBERED_MASKS);
    }
}

/// The files that a batch wrote, with the mask for its variables. The task that sends them may not have those variables.
#[derive(Debug, Clone, Default)]
pub struct Outgoing {
    pub files: Written,
    mask: Mask,
    is_from_own_folder: bool,
}

/// Finds the files that a batch has written since `since`, if the client wants any. Blocks.
pub fn find(batch: &TestBatch, view: &View, since: SystemTime, has_failed: bool) -> Option<Outgoing> {
    let patterns = Patterns::new(&BatchContext::of(batch).ok()?.bring_back?).ok()?;
    if !has_failed && !patterns.asks_for_files() {
        return None;
    }

    // In the client's own folder, the files are in their place already. A home folder is never searched.
    let files = Files::from_env(&batch.env).ok()??;
    let summary = files.roots.iter().find(|summary| summary.root.role == Role::Project)?;
    let project = &summary.root.path;
    let is_shared =
        view.copy_with(project).is_none() && files.proof.as_ref().is_some_and(|proof| proof.exists());
    if is_shared || summary.contents.is_none() {
        return None;
    }

    let mask = Mask::of(&batch.env);
    let files = Search { project, copies: &view.copies, since, patterns: &patterns, has_failed }.run();
    Some(Outgoing { files, mask, is_from_own_folder: view.copy_with(project).is_none() })
}

/// Drops the files whose path has the id of another task of the run. With `$HOLDFAST_TASK_ID` in their paths, batches
/// that share a folder thus return only their own files.
pub fn drop_files_of_other_tasks(written: &mut Written, run_id: &str, task_id: &str) {
    let any_task = format!("{run_id}-");
    written.retain(|path| {
        let path = path.to_string_lossy();
        path.contains(task_id) || !path.contains(&any_task)
    });
}

/// Sends files under the lease of one task.
pub struct Transfer<'a> {
    pub worker: &'a WorkerState,
    pub task: &'a LeasedTask,
    /// When the worker began the task.
    pub began: Instant,
    pub taken_back: &'a CancellationToken,
}

impl Transfer<'_> {
    /// Returns the receipt for the task's result. `None` if there are no files, or the task was stopped.
    pub async fn send(&self, written: Outgoing) -> Option<Receipt> {
        if written.files.is_empty() {
            return None;
        }

        let time_left = attempt::timeout_of(self.task).saturating_sub(self.began.elapsed());
        let limit = SEND_LIMIT.min(time_left / 2);
        let mut receipt = Receipt::default();
        let sent = tokio::select! {
            sent = self.pack_and_store(written, &mut receipt) => sent,
            () = tokio::time::sleep(limit) => Err(format!("sending took more than {} s", limit.as_secs())),
            () = self.taken_back.cancelled() => return None,
            () = self.worker.shutdown.kill.cancelled() => return None,
        };

        receipt.error = sent.err().map(|why| output::shorten(&why, MAX_ERROR_BYTES).text);
        Some(receipt)
    }

    /// Keeps `receipt` true at each step, because the time limit may end this function at any of them.
    async fn pack_and_store(&self, written: Outgoing, receipt: &mut Receipt) -> Result<(), String> {
        let Returns { client, turns, masks_of_own_folders } = &self.worker.returns;
        let _turn = turns.acquire().await;

        let Outgoing { mut files, mut mask, is_from_own_folder } = written;
        if is_from_own_folder {
            masks_of_own_folders.lock().iter().for_each(|earlier| mask.extend(earlier));
        }
        files.may_hold_secrets = !mask.is_empty();

        let mut packed = blocking(move || returned::pack(&files, &|from, to| mask.copy(from, to))).await?;
        let manifest = packed.receipt.manifest;
        *receipt = Receipt { manifest: None, ..packed.receipt.clone() };

        let worker_id = &self.worker.config.worker_id;
        loop {
            let next;
            (next, packed) = blocking(move || Ok((packed.next().transpose()?, packed))).await?;
            let Some((id, piece)) = next else { return Ok(()) };

            match client.put_returned_piece(worker_id, self.task.token, &id.to_string(), &piece).await {
                // The manifest is the first piece.
                Ok(()) => receipt.manifest = manifest,
                Err(error) if error.code() == Some(api::ErrorCode::UnknownEndpoint) => {
                    return Err("the nodes are of an earlier release, so upgrade them".to_owned());
                }
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let done = tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?;
    done.map_err(|error| error.to_string())
}
