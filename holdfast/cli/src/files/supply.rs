//! Keeps the nodes supplied with the pieces of a run's tree.
//!
//! Nothing is sent until the run asks for it, or a worker asks a node for a piece that is not there. From then on the
//! client keeps asking which pieces are missing, and sends those. That one rule covers the first transfer, workers that
//! join late, and pieces that a cache has lost.

use super::{PROGRESS_EVERY, describe_root};
use crate::print;
use crate::submit::screen::Screen;
use api::ErrorCode;
use api::tree::{MissingPieces, PieceList};
use client::{Client, ClientError};
use futures_util::StreamExt;
use pieces::PieceId;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use trees::Snapshot;
use trees::snapshot::{Changed, RootSnapshot};

/// Between two questions whether a worker waits: right after the workers were asked, and later.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LATER_PAUSE: Duration = Duration::from_secs(1);
/// Between two checks of all pieces, which also keep them from expiring.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// The pause doubles up to this while the nodes keep losing pieces, since each check then pushes out those of other runs.
const CHECK_AT_LEAST_EVERY: Duration = Duration::from_secs(600);
/// A node says for three seconds that a worker has asked in vain. After this long, the worker must have asked again.
const WANT_FORGOTTEN_AFTER: Duration = Duration::from_millis(3500);
/// Pieces that are compressed and sent at the same time.
const PIECES_AT_ONCE: usize = 4;
/// How long one node may take for a request at first, and how long the nodes may fail altogether.
const FIRST_LIMIT: Duration = Duration::from_secs(10);
const GIVE_UP: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Why the nodes don't have the whole tree.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SupplyError {
    #[error("the files can't be sent as they were, because {0}: start the run again")]
    Changed(String),
    #[error(
        "the files don't fit into the nodes' cache of {}: leave some out with --exclude, or raise piece_cache_mb",
        trees::size(*.0)
    )]
    CacheTooSmall(u64),
    #[error("the files can't be sent: {0}")]
    NotTaken(String),
}

/// What has become of the current tree.
#[derive(Debug, Clone, Default)]
enum State {
    #[default]
    Unsent,
    Sent,
    /// It could not be sent, but no worker is known to wait for it.
    Incomplete(SupplyError),
    /// A worker waits for a piece that will never come.
    Failed(SupplyError),
}

pub struct Supply<'a> {
    client: &'a Client,
    screen: &'a Screen,
    offered: RefCell<Option<Arc<Snapshot>>>,
    /// Wakes the loop when the tree is replaced, and when it becomes required.
    replaced: Notify,
    required: Notify,
    is_required: Cell<bool>,
    is_sending: Cell<bool>,
    state: watch::Sender<State>,
}

impl<'a> Supply<'a> {
    pub fn new(client: &'a Client, screen: &'a Screen) -> Supply<'a> {
        Supply {
            client,
            screen,
            offered: RefCell::default(),
            replaced: Notify::new(),
            required: Notify::new(),
            is_required: Cell::new(false),
            is_sending: Cell::new(false),
            state: watch::Sender::default(),
        }
    }

    /// Makes this the tree that is sent when a worker wants it. With none, nothing is sent.
    pub fn offer(&self, snapshot: Option<Arc<Snapshot>>) {
        self.offered.replace(snapshot);
        self.is_sending.set(false);
        self.state.send_replace(State::Unsent);
        self.replaced.notify_one();
    }

    /// Sends the tree without waiting for a worker to want it, while the files are still unchanged.
    pub fn require(&self) {
        self.is_required.set(true);
        self.required.notify_one();
    }

    pub fn is_sending(&self) -> bool {
        self.is_sending.get()
    }

    /// Requires the tree, and waits until the nodes have it.
    pub async fn deliver(&self) -> Result<(), SupplyError> {
        self.require();
        let mut states = self.state.subscribe();
        match states.wait_for(|state| !matches!(state, State::Unsent)).await.as_deref() {
            Ok(State::Incomplete(error) | State::Failed(error)) => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Returns when a worker waits for something that can't be sent.
    pub async fn failure(&self) -> SupplyError {
        let mut states = self.state.subscribe();
        loop {
            if let State::Failed(error) = &*states.borrow_and_update() {
                return error.clone();
            }
            // The sender lives as long as `self`.
            let _ = states.changed().await;
        }
    }

    /// Does the work. It has to be polled beside whatever waits for the tree.
    pub async fn run(&self) -> Infallible {
        loop {
            let offered = self.offered.borrow().clone();
            tokio::select! {
                biased;
                () = self.replaced.notified() => {}
                never = self.keep_supplied(offered) => return never,
            }
        }
    }

    async fn keep_supplied(&self, offered: Option<Arc<Snapshot>>) -> Infallible {
        let Some(snapshot) = offered else { return std::future::pending().await };
        let offered_at = Instant::now();
        let mut checked_at: Option<Instant> = None;
        let mut check_every = CHECK_EVERY;

        loop {
            let is_due = checked_at.map_or(self.is_required.get(), |at| at.elapsed() >= check_every);
            if is_due || self.is_wanted(&snapshot).await {
                let was_complete = self.check(&snapshot).await;
                let has_lost_pieces = checked_at.is_some() && !was_complete;
                check_every =
                    if has_lost_pieces { (check_every * 2).min(CHECK_AT_LEAST_EVERY) } else { CHECK_EVERY };
                checked_at = Some(Instant::now());
            }

            // A worker that wants the tree says so within moments of being asked, so the pause grows with time.
            let pause = if checked_at.is_some() {
                LATER_PAUSE
            } else {
                (offered_at.elapsed() / 20).clamp(FIRST_PAUSE, LATER_PAUSE)
            };
            let _ = tokio::time::timeout(pause, self.required.notified()).await;
        }
    }

    async fn is_wanted(&self, snapshot: &Snapshot) -> bool {
        let answer = self.client.missing_pieces(&snapshot.tree.to_string(), &PieceList::default()).await;
        answer.is_ok_and(|answer| answer.is_wanted)
    }

    /// Sends what is missing, and returns true if nothing was. A failure ends the run only if a worker keeps waiting.
    async fn check(&self, snapshot: &Arc<Snapshot>) -> bool {
        self.is_sending.set(true);
        let outcome = self.send_missing(snapshot).await;
        self.is_sending.set(false);

        let error = match outcome {
            Ok(sent_pieces) => {
                self.state.send_replace(State::Sent);
                return sent_pieces == 0;
            }
            Err(error) => error,
        };

        self.state.send_replace(State::Incomplete(error.clone()));
        tokio::time::sleep(WANT_FORGOTTEN_AFTER).await;
        if self.is_wanted(snapshot).await {
            self.state.send_replace(State::Failed(error));
            return std::future::pending().await;
        }
        false
    }

    /// Returns the number of pieces that were sent.
    async fn send_missing(&self, snapshot: &Arc<Snapshot>) -> Result<usize, SupplyError> {
        let tree = snapshot.tree.to_string();
        let list = PieceList { pieces: snapshot.piece_ids().iter().map(PieceId::to_string).collect() };
        let MissingPieces { missing, cache_bytes, .. } =
            self.patiently(async |client| client.missing_pieces(&tree, &list).await).await?;
        let missing: Vec<PieceId> = missing.iter().filter_map(|name| name.parse().ok()).collect();

        let began = Instant::now();
        let mut shown_at = began;
        let total_bytes: u64 = missing.iter().map(|id| snapshot.bytes_of(*id)).sum();
        let mut done_bytes = 0;
        let mut packed_bytes = 0;
        let mut changed = None;

        let sending = missing.iter().map(async |id| (*id, self.send_piece(snapshot, *id).await));
        let mut sent = futures_util::stream::iter(sending).buffer_unordered(PIECES_AT_ONCE);
        while let Some((id, outcome)) = sent.next().await {
            match outcome {
                Ok(bytes) => packed_bytes += bytes,
                // The workers may already have this piece, and need only the others.
                Err(error @ SupplyError::Changed(_)) => changed = Some(error),
                Err(error) => return Err(error),
            }
            if packed_bytes > cache_bytes {
                return Err(SupplyError::CacheTooSmall(cache_bytes));
            }

            done_bytes += snapshot.bytes_of(id);
            if shown_at.elapsed() >= PROGRESS_EVERY {
                shown_at = Instant::now();
                self.screen.remark(&format!(
                    "sending the files: {} of {}",
                    trees::size(done_bytes),
                    trees::size(total_bytes)
                ));
            }
        }

        if let Some(error) = changed {
            return Err(error);
        }
        if !missing.is_empty() {
            self.screen.remark(&what_was_sent(snapshot, &missing, packed_bytes, began.elapsed()));
        }
        Ok(missing.len())
    }

    /// Returns the piece's size on the wire.
    async fn send_piece(&self, snapshot: &Arc<Snapshot>, id: PieceId) -> Result<u64, SupplyError> {
        let snapshot = Arc::clone(snapshot);
        let pack = move || {
            let as_error = |changed: Changed| SupplyError::Changed(print::visible(&changed.to_string()));
            pieces::pack(&snapshot.content(id).map_err(as_error)?)
                .map_err(|error| SupplyError::NotTaken(error.to_string()))
        };
        let packed = tokio::task::spawn_blocking(pack)
            .await
            .map_err(|error| SupplyError::NotTaken(error.to_string()))??;

        let name = id.to_string();
        self.patiently(async |client| client.put_piece(&name, &packed).await).await?;
        Ok(packed.len() as u64)
    }

    /// Repeats a call while no node answers or all are busy. Repeating is safe, since a piece is named by its content.
    async fn patiently<T>(
        &self,
        call: impl AsyncFn(&Client) -> Result<T, ClientError>,
    ) -> Result<T, SupplyError> {
        let began = Instant::now();
        loop {
            // A slow link gets longer with each try.
            let error = match call(&self.client.with_deadline(FIRST_LIMIT + began.elapsed())).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let may_pass = matches!(
                error.code(),
                None | Some(ErrorCode::Overloaded | ErrorCode::Unavailable | ErrorCode::RequestTimeout)
            );
            if !may_pass || began.elapsed() > GIVE_UP {
                return Err(SupplyError::NotTaken(print::visible(&error.to_string())));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Names the roots that were new to the nodes, so that the user sees what has left this machine.
fn what_was_sent(snapshot: &Snapshot, sent: &[PieceId], packed_bytes: u64, took: Duration) -> String {
    let sent: HashSet<&PieceId> = sent.iter().collect();
    let sent_of = |root: &RootSnapshot| root.piece_ids().filter(|id| sent.contains(id)).count();
    let cost = format!("{} compressed, in {}", trees::size(packed_bytes), print::duration(took));
    let has_new_root = snapshot.roots.iter().any(|root| 2 * sent_of(root) > root.piece_ids().count());
    if !has_new_root {
        return format!("sent the files that were new to the cluster: {cost}");
    }

    let new_roots: Vec<String> =
        snapshot.roots.iter().filter(|root| sent_of(root) > 0).filter_map(describe_root).collect();
    format!("sent {cost} (--list-files shows each file):\n  {}", new_roots.join("\n  "))
}
