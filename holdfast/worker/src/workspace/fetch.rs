//! Fetches a run's files from the nodes. Files are sent in units called *pieces*.
//!
//! A node may lack a piece because the client is still sending it, or because a cache has lost it. In both cases the
//! worker's request makes the client send the piece, so the worker keeps asking for a while.

use super::prepare::Request;
use api::ErrorCode;
use client::Client;
use instruments::Counter;
use pieces::PieceId;
use std::io;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long one piece may take to arrive, while the client sends it over a slow link for example.
const PIECE_WAIT_LIMIT: Duration = Duration::from_secs(120);
/// The time limit of the first request for a piece. Later requests get more time.
const FIRST_CALL_LIMIT: Duration = Duration::from_secs(10);
/// The pause between two requests for a piece. It grows up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// How many times a piece that arrives damaged is fetched again.
const MAX_REFETCHES: u32 = 5;

/// Fetches pieces for one task, on behalf of a blocking thread.
pub struct Fetcher {
    client: Client,
    worker_id: String,
    /// The token of the lease that entitles this worker to the pieces.
    token: u64,
    fetched_bytes: Counter<u64>,
    runtime: Handle,
    stop: CancellationToken,
}

impl Fetcher {
    pub fn new(client: Client, request: &Request<'_>) -> Fetcher {
        Fetcher {
            client,
            worker_id: request.worker.config.worker_id.clone(),
            token: request.task.token,
            fetched_bytes: request.worker.metrics.fetched_bytes.clone(),
            runtime: Handle::current(),
            stop: CancellationToken::new(),
        }
    }

    /// Returns a guard that makes all fetching fail once it is dropped.
    pub fn stop_on_drop(&self) -> DropGuard {
        self.stop.clone().drop_guard()
    }

    /// The content of a piece, checked against its id. This blocks, so it must not be called on the runtime's threads.
    pub fn content(&self, id: PieceId) -> io::Result<Vec<u8>> {
        let mut damaged_count = 0;
        loop {
            let was_damaged = damaged_count > 0;
            let fetching = self.stop.run_until_cancelled(self.fetch_packed(id, was_damaged));
            let packed =
                self.runtime.block_on(fetching).ok_or_else(|| io::Error::other("the task was stopped"))??;
            self.fetched_bytes.add(packed.len() as u64, &[]);

            match pieces::unpack(id, &packed) {
                Ok(content) => return Ok(content),
                Err(error) if damaged_count == MAX_REFETCHES => return Err(io::Error::other(error)),
                Err(error) => {
                    program::passing!(warn, %error, "a piece arrived damaged, and is fetched again")
                }
            }
            damaged_count += 1;
        }
    }

    /// Fetches a piece in its compressed form. Retries for up to [`PIECE_WAIT_LIMIT`], unless a retry can't help.
    async fn fetch_packed(&self, id: PieceId, was_damaged: bool) -> io::Result<Vec<u8>> {
        let began = Instant::now();
        let mut pause = FIRST_PAUSE;
        loop {
            // Each request gets more time than the last, in case the link is slow.
            let client = self.client.with_deadline(FIRST_CALL_LIMIT + began.elapsed());
            let error =
                match client.get_piece(&self.worker_id, self.token, &id.to_string(), was_damaged).await {
                    Ok(packed) => return Ok(packed),
                    Err(error) => error,
                };

            let is_overdue = began.elapsed() > PIECE_WAIT_LIMIT;
            let why = match error.code() {
                Some(ErrorCode::UnknownEndpoint) => {
                    "the nodes that this worker knows are of an earlier release, and keep no files".to_owned()
                }
                Some(ErrorCode::UnknownPiece) if is_overdue => format!(
                    "the nodes lack some of them, and no client has sent those within {} s: start the run again",
                    PIECE_WAIT_LIMIT.as_secs()
                ),
                Some(ErrorCode::Forbidden | ErrorCode::Unauthorized | ErrorCode::Validation) => {
                    error.to_string()
                }
                _ if is_overdue => error.to_string(),
                _ => {
                    tokio::time::sleep(pause).await;
                    pause = (pause * 3 / 2).min(LONGEST_PAUSE);
                    continue;
                }
            };
            return Err(io::Error::other(why));
        }
    }
}
