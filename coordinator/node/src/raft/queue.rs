//! What waits to be sent to one peer.
//!
//! Heartbeats, votes and their answers overtake entries. If they waited behind megabytes of entries, a follower would
//! take its leader for dead, or the leader would think that no node follows. Raft tolerates any order. All other
//! messages keep their order.

use raft::eraftpb::{Message, MessageType};
use tokio::sync::mpsc;

/// How many non-urgent messages may wait. Further ones are dropped. Each may hold a megabyte of entries, and a
/// slow peer is sent another message for every heartbeat that it answers.
const MAX_OTHERS: usize = 512;
/// Heartbeats, votes and their answers that may wait. Further ones are dropped.
const MAX_URGENT: usize = 1_024;

/// Where messages are put. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Sender {
    urgent: mpsc::Sender<Message>,
    others: mpsc::Sender<Message>,
}

/// The receiving end, from which the peer's connection takes messages.
#[derive(Debug)]
pub(super) struct Queue {
    urgent: mpsc::Receiver<Message>,
    others: mpsc::Receiver<Message>,
}

/// An empty queue.
pub(super) fn queue() -> (Sender, Queue) {
    let (urgent, urgent_out) = mpsc::channel(MAX_URGENT);
    let (others, others_out) = mpsc::channel(MAX_OTHERS);
    (Sender { urgent, others }, Queue { urgent: urgent_out, others: others_out })
}

impl Sender {
    /// Queues a message. Returns false, and drops the message, if the queue is full.
    pub(super) fn put(&self, message: Message) -> bool {
        let overtakes = matches!(
            message.get_msg_type(),
            MessageType::MsgHeartbeat
                | MessageType::MsgHeartbeatResponse
                | MessageType::MsgRequestVote
                | MessageType::MsgRequestVoteResponse
                | MessageType::MsgRequestPreVote
                | MessageType::MsgRequestPreVoteResponse
        );
        let queue = if overtakes { &self.urgent } else { &self.others };
        queue.try_send(message).is_ok()
    }
}

impl Queue {
    /// The next message; none once all senders are gone.
    pub(super) async fn next(&mut self) -> Option<Message> {
        tokio::select! {
            biased;
            Some(message) = self.urgent.recv() => Some(message),
            message = self.others.recv() => message,
        }
    }

    /// The next message, if one is waiting.
    pub(super) fn try_next(&mut self) -> Option<Message> {
        self.urgent.try_recv().or_else(|_| self.others.try_recv()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_heartbeat_overtakes_entries_and_nothing_else_is_reordered() {
        let (sender, mut queue) = queue();
        let message = |msg_type, index| Message { msg_type, index, ..Message::default() };
        for index in 1..=3 {
            assert!(sender.put(message(MessageType::MsgAppend, index)));
        }
        assert!(sender.put(message(MessageType::MsgHeartbeat, 4)));
        let mut order = vec![queue.next().await.unwrap().index];
        assert!(sender.put(message(MessageType::MsgRequestVote, 5)));
        order.extend(std::iter::from_fn(|| queue.try_next()).map(|message| message.index));
        assert_eq!(order, [4, 5, 1, 2, 3]);
        drop(sender);
        assert!(queue.next().await.is_none());
    }
}
