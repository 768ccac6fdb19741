//! A node's lifecycle. Each state owns the threads and handles that exist only in that state.
//!
//! ```text
//! Uninitialised ──> Starting ──> Member ──> Stopped
//!       ^               └──────────────────>   │
//!       └────────── as a new incarnation ──────┘
//! ```
//!
//! - *Uninitialised*: the node founds or joins its cluster. `Bootstrap` tracks the progress.
//! - *Starting*: the node reads its log and state machine, and starts Raft's threads.
//! - *Member*: Raft runs. The node serves no reads while its state machine is being repaired.
//! - *Stopped*: the node is not participating, because it failed, was removed, or its process ends. Its threads may
//!   still be running, so wait for them before moving any of their files.
//!
//! Invariant: a node that is stopped while it is starting does not go on to become a member. Such a stop can happen
//! because a peer may refuse the node as soon as they are connected, which is before Raft's threads have started.

use crate::raft::applier::Work;
use crate::raft::inbox::{Inbox, Input};
use crate::raft::log::RaftLog;
use crate::raft::transport::Transport;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio_util::sync::CancellationToken;

/// What a member's requests and repairs need of Raft.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) inbox: Inbox,
    pub(super) applier: std::sync::mpsc::Sender<Work>,
    pub(super) transport: Arc<Transport>,
    pub(super) log: RaftLog,
    /// Cancelling this token closes the connections to the peers.
    pub(super) end: CancellationToken,
}

impl Member {
    fn stop(&self) {
        self.end.cancel();
        self.inbox.send(Input::Stop);
    }
}

/// The states in the module's diagram.
enum State {
    Uninitialised,
    Starting {
        end: CancellationToken,
    },
    Member {
        member: Member,
        threads: Vec<JoinHandle<()>>,
        /// Why the state machine is being repaired. No reads are served while this is set.
        under_repair: Option<String>,
    },
    Stopped {
        threads: Vec<JoinHandle<()>>,
        /// Why the node can't read its saved state. Set only if its log alone can't rebuild that state.
        lost_state: Option<String>,
    },
}

/// The node's current state, and the transitions between states.
pub(super) struct Life {
    state: RwLock<State>,
    /// Locked while Raft is being started. During that time, threads may exist that `state` does not list yet.
    starting: Mutex<()>,
}

impl Life {
    pub(super) fn begin() -> Life {
        Life { state: RwLock::new(State::Uninitialised), starting: Mutex::default() }
    }

    /// Raft is starting for as long as the guard lives. `end` is cancelled if the start fails.
    pub(super) fn start(&self, end: CancellationToken) -> MutexGuard<'_, ()> {
        let starting = self.starting.lock();
        *self.state.write() = State::Starting { end };
        starting
    }

    /// Starts Raft's threads with `spawn` and makes the node a member, both under one lock, so that no caller sees a
    /// member without threads. If the node was stopped during its start, the new threads are told to stop instead.
    pub(super) fn join(
        &self,
        member: Member,
        spawn: impl FnOnce() -> std::io::Result<Vec<JoinHandle<()>>>,
    ) -> std::io::Result<()> {
        let mut state = self.state.write();
        let threads = spawn()?;
        *state = if member.end.is_cancelled() {
            member.stop();
            State::Stopped { threads, lost_state: None }
        } else {
            State::Member { member, threads, under_repair: None }
        };
        Ok(())
    }

    /// Calls `ask` with the member's handles. Returns `None` if Raft is not running.
    pub(super) fn member<T>(&self, ask: impl FnOnce(&Member) -> T) -> Option<T> {
        match &*self.state.read() {
            State::Member { member, .. } => Some(ask(member)),
            _ => None,
        }
    }

    /// Stops Raft, even if it is still starting. Its threads end by themselves.
    pub(super) fn stop(&self) {
        self.stop_with(None);
    }

    /// As [`Life::stop`], for a node that can't read its own state.
    pub(super) fn stop_without_state(&self, why: String) {
        self.stop_with(Some(why));
    }

    /// Moves to `Stopped` from any state. `new_lost_state`, if given, says why the node can't read its own state.
    fn stop_with(&self, new_lost_state: Option<String>) {
        let mut state = self.state.write();
        let (threads, lost_state) = match std::mem::replace(&mut *state, State::Uninitialised) {
            State::Uninitialised => (Vec::new(), None),
            State::Starting { end } => {
                end.cancel();
                (Vec::new(), None)
            }
            State::Member { member, threads, .. } => {
                member.stop();
                (threads, None)
            }
            State::Stopped { threads, lost_state } => (threads, lost_state),
        };
        *state = State::Stopped { threads, lost_state: new_lost_state.or(lost_state) };
    }

    /// Waits until Raft's threads have ended, after a stop.
    pub(super) fn await_threads(&self) {
        // Wait for a start that is still under way, because its threads are not in `state` yet.
        drop(self.starting.lock());
        let threads = match &mut *self.state.write() {
            State::Stopped { threads, .. } => std::mem::take(threads),
            _ => Vec::new(),
        };
        threads.into_iter().for_each(|thread| drop(thread.join()));
    }

    /// The node looks for its cluster again, as a new incarnation.
    pub(super) fn begin_again(&self) {
        *self.state.write() = State::Uninitialised;
    }

    /// Sets why no read may rely on the member's state. `None` allows reads again.
    pub(super) fn repair_state(&self, why: Option<String>) {
        if let State::Member { under_repair, .. } = &mut *self.state.write() {
            *under_repair = why;
        }
    }

    /// Why no read may rely on the member's state, if so.
    pub(super) fn under_repair(&self) -> Option<String> {
        match &*self.state.read() {
            State::Member { under_repair, .. } => under_repair.clone(),
            _ => None,
        }
    }

    /// Why the node can't read its saved state. `None` if it can, or if its log alone can rebuild that state.
    pub(super) fn lost_state(&self) -> Option<String> {
        match &*self.state.read() {
            State::Stopped { lost_state, .. } => lost_state.clone(),
            _ => None,
        }
    }
}
