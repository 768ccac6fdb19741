//! Keeps the nodes supplied with the pieces of a run's tree.
//!
//! A *tree* is all files of a run, and a *piece* is the unit in which they are sent and cached. A tree is:
//!
//! - *offered* once the run has chosen it;
//! - *required* once the run asks for it to be sent;
//! - *wanted* while a node reports that a worker has asked for one of its pieces in vain.
//!
//! In a *check*, the client asks the nodes which pieces they lack, and sends those. There is no check until the tree is
//! required or wanted. From then on, checks are repeated at intervals, and whenever the tree is wanted. That one rule
//! covers the first transfer, workers that join late, and pieces that a cache has lost.

use super::{PROGRESS_EVERY, describe_root};
use crate::submit::screen::Screen;
use api::ErrorCode;
use api::tree::{MissingPieces, PieceList};
use cli_base::print;
use client::{Client, ClientError};
use futures_util::StreamExt;
use pieces::PieceId;
use program::units::{self, Span};
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use trees::Snapshot;
use trees::snapshot::{Changed, RootSnapshot};

/// The pause between two questions whether a worker wants the tree, right after the tree was offered.
const MIN_POLL_PAUSE: Duration = Duration::from_millis(20);
/// The pause between those questions grows to this length.
const MAX_POLL_PAUSE: Duration = Duration::from_secs(1);
/// The time between two checks. A check also keeps the pieces in the nodes' caches from expiring.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// While the nodes keep losing pieces, the time between checks doubles up to this limit, because sending the pieces again
/// pushes out those of other runs.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// A node reports a tree as wanted for three seconds after a worker has asked for a missing piece. If the tree is still
/// wanted after this time, a worker must have asked again.
const WANT_FORGOTTEN_AFTER: Duration = Duration::from_millis(3500);
/// The number of pieces that are compressed and sent at the same time.
const PIECES_AT_ONCE: usize = 4;
/// The time limit of a request's first try.
const FIRST_TRY_LIMIT: Duration = Duration::from_secs(10);
/// A request that has been failing for this long is not tried again.
const GIVE_UP_AFTER: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Why the nodes don't have all pieces of the tree.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SupplyError {
    #[error("the files can't be sent as they were, because {0}: start the run again")]
    Changed(String),
    #[error(
        "the files don't fit into the nodes' cache of {}: leave some out with --exclude, or raise piece_cache_mb",
        units::bytes(*.0)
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
    /// The tree could not be sent, but no worker is known to wait for it.
    Incomplete(SupplyError),
    /// A worker waits for a piece that will never come.
    Failed(SupplyError),
}

/// Sends the pieces of one tree at a time. It works only while [`Supply::run`] is polled.
pub struct Supply<'a> {
    client: &'a Client,
    screen: &'a Screen,
    /// The tree that is currently offered.
    offered: RefCell<Option<Arc<Snapshot>>>,
    /// Wakes [`Supply::run`] when another tree is offered.
    replaced: Notify,
    /// Ends the pause in [`Supply::keep_supplied`] when the tree becomes required.
    required: Notify,
    /// Whether the tree is sent without waiting for a worker to want it.
    is_required: Cell<bool>,
    /// Set while the missing pieces are being looked up or sent.
    sending_since: Cell<Option<Instant>>,
    /// How long the earlier checks took.
    time_sent: Cell<Duration>,
    /// What has become of the offered tree. [`Supply::deliver`] and [`Supply::failure`] wait for it to change.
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
            sending_since: Cell::new(None),
            time_sent: Cell::default(),
            state: watch::Sender::default(),
        }
    }

    /// Makes this the tree that is sent when a worker wants it. With `None`, nothing is sent.
    pub fn offer(&self, snapshot: Option<Arc<Snapshot>>) {
        self.offered.replace(snapshot);
        self.stop_sending();
        self.state.send_replace(State::Unsent);
        self.replaced.notify_one();
    }

    /// Has the tree sent without waiting for a worker to want it. Later the user may edit a file, and the file's piece
    /// could then not be sent any more.
    pub fn require(&self) {
        self.is_required.set(true);
        self.required.notify_one();
    }

    pub fn is_sending(&self) -> bool {
        self.sending_since.get().is_some()
    }

    /// How long this has been sending, in all.
    pub fn time_sending(&self) -> Duration {
        self.time_sent.get() + self.sending_since.get().map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn stop_sending(&self) {
        self.time_sent.set(self.time_sending());
        self.sending_since.set(None);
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

    /// Keeps the nodes supplied with whichever tree is offered. Poll it together with the code that waits for the tree.
    pub async fn run(&self) -> ! {
        loop {
            let offered = self.offered.borrow().clone();
            // When another tree is offered, the work on this one is dropped, and the loop starts over.
            tokio::select! {
                biased;
                () = self.replaced.notified() => {}
                never = self.keep_supplied(offered) => return never,
            }
        }
    }

    /// Sends the missing pieces of one tree whenever a check is due or a worker wants the tree.
    async fn keep_supplied(&self, offered: Option<Arc<Snapshot>>) -> ! {
        // Without a tree there is nothing to do, until `run` drops this future.
        let Some(snapshot) = offered else { std::future::pending::<!>().await };
        let offered_at = Instant::now();
        let mut checked_at: Option<Instant> = None;
        let mut check_interval = CHECK_INTERVAL;

        loop {
            let is_due = match checked_at {
                Some(last_check) => last_check.elapsed() >= check_interval,
                None => self.is_required.get(),
            };
            if is_due || self.is_wanted(&snapshot).await {
                let was_complete = self.check_and_send(&snapshot).await;
                // Pieces that are missing at the first check were never sent. At a later check, they count as lost.
                let has_lost_pieces = checked_at.is_some() && !was_complete;
                check_interval = if has_lost_pieces {
                    (check_interval * 2).min(MAX_CHECK_INTERVAL)
                } else {
                    CHECK_INTERVAL
                };
                checked_at = Some(Instant::now());
            }

            let pause =
                if checked_at.is_some() { MAX_POLL_PAUSE } else { pause_before_first_check(offered_at) };
            let _ = tokio::time::timeout(pause, self.required.notified()).await;
        }
    }

    /// Whether a worker has just asked a node for a piece of this tree that the node does not have.
    async fn is_wanted(&self, snapshot: &Snapshot) -> bool {
        // The list of pieces is empty, because only `is_wanted` in the answer is of interest.
        let answer = self.client.missing_pieces(&snapshot.tree.to_string(), &PieceList::default()).await;
        answer.is_ok_and(|answer| answer.is_wanted)
    }

    /// Makes one check, and updates the state. Returns true if the nodes already had every piece.
    ///
    /// A failure to send ends the run only if a worker keeps waiting for the tree. In that case this never returns, and
    /// the run learns of the failure from [`Supply::failure`].
    async fn check_and_send(&self, snapshot: &Arc<Snapshot>) -> bool {
        self.sending_since.set(Some(Instant::now()));
        let outcome = self.send_missing(snapshot).await;
        self.stop_sending();

        let error = match outcome {
            Ok(sent_pieces) => {
                self.state.send_replace(State::Sent);
                return sent_pieces == 0;
            }
            Err(error) => error,
        };

        self.state.send_replace(State::Incomplete(error.clone()));

        // The nodes still remember the requests that workers made before this check. Once those are forgotten, the tree
        // is wanted only if a worker is still waiting.
        tokio::time::sleep(WANT_FORGOTTEN_AFTER).await;
        if self.is_wanted(snapshot).await {
            self.state.send_replace(State::Failed(error));
            return std::future::pending().await;
        }
        false
    }

    /// Asks the nodes which pieces they lack, and sends those. Returns the number of pieces that were sent.
    async fn send_missing(&self, snapshot: &Arc<Snapshot>) -> Result<usize, SupplyError> {
        let tree = snapshot.tree.to_string();
        let list = PieceList { pieces: snapshot.piece_ids().iter().map(PieceId::to_string).collect() };
        let MissingPieces { missing, cache_bytes, .. } =
            self.with_retries(async |client| client.missing_pieces(&tree, &list).await).await?;
        let missing: Vec<PieceId> = missing.iter().filter_map(|name| name.parse().ok()).collect();

        let began = Instant::now();
        let mut shown_at = began;
        let total_bytes: u64 = missing.iter().map(|id| snapshot.bytes_of(*id)).sum();
        let mut done_bytes = 0;
        let mut packed_bytes = 0;
        let mut changed_file_error = None;

        let sending = missing.iter().map(async |id| (*id, self.send_piece(snapshot, *id).await));
        let mut outcomes = futures_util::stream::iter(sending).buffer_unordered(PIECES_AT_ONCE);
        while let Some((id, outcome)) = outcomes.next().await {
            match outcome {
                Ok(bytes) => packed_bytes += bytes,
                // The workers may already have this piece, and need only the others.
                Err(error @ SupplyError::Changed(_)) => changed_file_error = Some(error),
                Err(error) => return Err(error),
            }
            if packed_bytes > cache_bytes {
                return Err(SupplyError::CacheTooSmall(cache_bytes));
            }

            done_bytes += snapshot.bytes_of(id);
            if shown_at.elapsed() >= PROGRESS_EVERY {
                shown_at = Instant::now();
                let done = units::bytes(done_bytes);
                let total = units::bytes(total_bytes);
                self.screen.remark(&format!("sending the files: {done} of {total}"));
            }
        }

        if let Some(error) = changed_file_error {
            return Err(error);
        }
        if !missing.is_empty() {
            self.screen.remark(&what_was_sent(snapshot, &missing, packed_bytes, began.elapsed()));
        }
        Ok(missing.len())
    }

    /// Reads, compresses and sends one piece. Returns its compressed size.
    async fn send_piece(&self, snapshot: &Arc<Snapshot>, id: PieceId) -> Result<u64, SupplyError> {
        let snapshot = Arc::clone(snapshot);
        let pack = move || {
            let as_error = |changed: Changed| SupplyError::Changed(print::visible(&changed.to_string()));
            let content = snapshot.content(id).map_err(as_error)?;
            pieces::pack(&content).map_err(|error| SupplyError::NotTaken(error.to_string()))
        };
        let packed = tokio::task::spawn_blocking(pack)
            .await
            .map_err(|error| SupplyError::NotTaken(error.to_string()))??;

        let name = id.to_string();
        self.with_retries(async |client| client.put_piece(&name, &packed).await).await?;
        Ok(packed.len() as u64)
    }

    /// Repeats a call while no node answers or all are busy. Repeating is safe, since a piece is named by its content.
    async fn with_retries<T>(
        &self,
        call: impl AsyncFn(&Client) -> Result<T, ClientError>,
    ) -> Result<T, SupplyError> {
        let began = Instant::now();
        loop {
            // Each try gets more time than the one before, in case the link is slow.
            let error = match call(&self.client.with_deadline(FIRST_TRY_LIMIT + began.elapsed())).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };

            let is_temporary = matches!(
                error.code(),
                None | Some(ErrorCode::Overloaded | ErrorCode::Unavailable | ErrorCode::RequestTimeout)
            );
            if !is_temporary || began.elapsed() > GIVE_UP_AFTER {
                return Err(SupplyError::NotTaken(print::visible(&error.to_string())));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Returns the pause between two questions whether a worker wants the tree, as long as there has been no check.
///
/// A worker that needs the tree asks for it soon after it gets its task, and the run should not keep it waiting. So the
/// pause is short at first. The more time passes, the less likely such a request is, so the pause grows.
fn pause_before_first_check(offered_at: Instant) -> Duration {
    (offered_at.elapsed() / 20).clamp(MIN_POLL_PAUSE, MAX_POLL_PAUSE)
}

/// Names the roots that were new to the nodes, so that the user sees what has left this machine.
fn what_was_sent(snapshot: &Snapshot, sent: &[PieceId], packed_bytes: u64, took: Duration) -> String {
    let sent: HashSet<&PieceId> = sent.iter().collect();
    let sent_count = |root: &RootSnapshot| root.piece_ids().filter(|id| sent.contains(id)).count();
    let cost = format!("{} compressed, in {}", units::bytes(packed_bytes), Span::from(took));

    // A root counts as new if more than half of its pieces had to be sent. If one is new, the message lists every root
    // of which a piece was sent.
    let has_new_root = snapshot.roots.iter().any(|root| 2 * sent_count(root) > root.piece_ids().count());
    if !has_new_root {
        return format!("sent the files that were new to the cluster: {cost}");
    }

    let sent_roots: Vec<String> =
        snapshot.roots.iter().filter(|root| sent_count(root) > 0).filter_map(describe_root).collect();
    format!("sent {cost} (--list-files shows each file):\n  {}", sent_roots.join("\n  "))
}
