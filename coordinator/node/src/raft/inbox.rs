//! The owner thread's inbox: what peers, clients and the node's other threads send to it.

use crate::error::NodeError;
use crate::raft::bell::{Bell, Kinds};
use crate::raft::pulse::Pulse;
use crate::raft::snapshots::SnapshotName;
use coordinator_core::command::Reply;
use coordinator_core::machine::members::MemberChange;
use coordinator_core::replica::LogPosition;
use crossbeam_channel::{Receiver, Sender, TrySendError};
use raft::eraftpb::{ConfState, Message};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;
use tokio::sync::oneshot;

/// How many requests of clients may wait for the owner thread.
const CLIENT_QUEUE: usize = 16_384;
/// How many batches of peer messages may wait for the owner thread. Further ones are dropped, which Raft tolerates.
const PEER_QUEUE: usize = 8_192;

/// A command that was applied.
#[derive(Debug, Clone)]
pub struct AppliedCommand {
    /// Log index of its entry.
    pub index: u64,
    pub reply: Reply,
}

/// The caller that waits for a command.
pub type Waiter = oneshot::Sender<Result<AppliedCommand, NodeError>>;

/// The conditions under which a command of an order may enter the log.
#[derive(Debug, Clone, Copy)]
pub struct OrderConditions {
    /// The key of the command's receipt.
    pub key: u64,
    /// The only term in which the command may be proposed.
    pub term: u64,
    /// When the order expires. `None` once the order has begun, because it is then carried out to its end.
    pub expires: Option<Instant>,
}

impl OrderConditions {
    /// Fails unless the command may enter the log now, in this term.
    pub fn check(&self, term: u64) -> Result<(), NodeError> {
        if term != self.term {
            return Err(NodeError::NotLeader);
        }
        if self.expires.is_some_and(|at| at <= Instant::now()) { Err(NodeError::Expired) } else { Ok(()) }
    }
}

/// Inputs of the owner thread. A member is named by its Raft id.
pub enum Input {
    /// Messages of a peer.
    Peer(Vec<Message>),
    /// The log is durable up to the write with this number.
    Durable(u64),
    /// The machine has applied up to this index.
    Applied(u64),
    /// The state machine was replaced by a peer's snapshot. The fields are the snapshot's index, and the log's clock at
    /// that index in milliseconds.
    Installed(u64, u64),
    /// A snapshot of this node's machine is on disk, with the voters and learners at its index.
    SnapshotWritten(SnapshotName, ConfState),
    /// A message to this member could not be sent.
    Unreachable(u64),
    /// No connection to or from this member is open, and its address refused a new one.
    Refused(u64),
    /// The transport has refused a process of this member, whose last committed entry is given. It asks whether that
    /// entry shows a fork, when compared with this node's log.
    Compare(u64, LogPosition),
    /// A member reported its status.
    Pulse(u64, Pulse),
    /// A client's command, its waiter, its trace context if the request is sampled, and the conditions of its order.
    Propose(Vec<u8>, Waiter, Option<otlp::Context>, Option<OrderConditions>),
    /// A change of the membership.
    ChangeMembers {
        /// What is to change.
        change: MemberChange,
        /// The applied index at which the caller read the members.
        looked_at: u64,
        conditions: Option<OrderConditions>,
        waiter: Waiter,
    },
    /// A client's linearizable read.
    Read(oneshot::Sender<Result<u64, NodeError>>),
    /// Hand leadership to this member, or to the best one.
    Transfer(Option<u64>, oneshot::Sender<Result<(), NodeError>>),
    Stop,
}

impl Input {
    /// The kind under which an input from a peer or a thread rings the bell.
    fn kind(&self) -> Kinds {
        match self {
            Input::Durable(_) => Kinds::DURABLE,
            Input::Applied(_) => Kinds::APPLIED,
            // Pulses are ten ticks apart, so one can wait for the next tick.
            Input::Pulse(..) => Kinds::NONE,
            _ => Kinds::URGENT,
        }
    }
}

/// Where inputs go. Cheap to clone.
#[derive(Clone)]
pub struct Inbox {
    /// The unbounded queue for peers and for the node's other threads.
    threads: Sender<Input>,
    /// The bounded queue for clients' requests.
    clients: Sender<Input>,
    /// How many batches of peer messages are in `threads`.
    peers_waiting: Arc<AtomicUsize>,
    bell: Arc<Bell>,
}

/// The receiving end of an [`Inbox`], which the owner thread reads.
pub struct InboxReceiver {
    pub(super) threads: Receiver<Input>,
    pub(super) clients: Receiver<Input>,
    pub(super) peers_waiting: Arc<AtomicUsize>,
    pub(super) bell: Arc<Bell>,
}

/// An inbox and its other end.
pub fn inbox() -> (Inbox, InboxReceiver) {
    let (threads, threads_out) = crossbeam_channel::unbounded();
    let (clients, clients_out) = crossbeam_channel::bounded(CLIENT_QUEUE);
    let waiting = Arc::new(AtomicUsize::new(0));
    let bell = Arc::new(Bell::default());
    (
        Inbox { threads, clients, peers_waiting: waiting.clone(), bell: bell.clone() },
        InboxReceiver { threads: threads_out, clients: clients_out, peers_waiting: waiting, bell },
    )
}

impl Inbox {
    /// Queues an input that must not be dropped. Returns false if the owner thread has ended.
    pub fn send(&self, input: Input) -> bool {
        let kind = input.kind();
        let is_queued = self.threads.send(input).is_ok();
        self.bell.ring(kind);
        is_queued
    }

    /// Queues a peer's messages; drops them if too many are waiting.
    pub fn peer(&self, messages: Vec<Message>) {
        if self.peers_waiting.fetch_add(1, Ordering::Relaxed) >= PEER_QUEUE {
            self.peers_waiting.fetch_sub(1, Ordering::Relaxed);
            return;
        }
        self.send(Input::Peer(messages));
    }

    /// Queues a client's request; refuses it if the queue is full.
    pub fn client(&self, input: Input) -> Result<(), NodeError> {
        self.clients.try_send(input).map_err(|e| match e {
            TrySendError::Full(_) => NodeError::Overloaded,
            TrySendError::Disconnected(_) => NodeError::NoLeader,
        })?;
        self.bell.ring(Kinds::REQUESTS);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_inbox_refuses_a_request_and_says_so() {
        let (inbox, outbox) = inbox();
        let ask = || Input::Propose(Vec::new(), oneshot::channel().0, None, None);
        for _ in 0..CLIENT_QUEUE {
            assert_eq!(inbox.client(ask()), Ok(()));
        }
        assert_eq!(inbox.client(ask()), Err(NodeError::Overloaded));
        // What peers and threads tell is not held up by clients.
        assert!(inbox.send(Input::Applied(1)));
        drop(outbox);
        assert_eq!(inbox.client(ask()), Err(NodeError::NoLeader), "the owner has ended");
    }
}
