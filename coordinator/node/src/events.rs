//! What happens in the cluster, as this node sees it, behind `GET /api/events`.
//!
//! Events have two sources:
//!
//! - Changes in the log (maintenance, workers, members, settings, named leases) come from the applier. They are the
//!   same [`Effect::Event`]s that DuckDB's table `events` records, so every node reports them with the same index.
//! - What a node notices by itself (who leads, its role, its disk, its peers, its database) comes from the service
//!   `event_watch`, which compares each reading with the previous one.
//!
//! All listeners share one ring buffer, and have no queues of their own. A listener remembers how far it has read,
//! and reads on when it is woken. A slow listener therefore costs nothing. If the ring has dropped events that a
//! listener has not read, the listener is told about the gap.
//!
//! Invariant: an event's id is `BOOT-SEQ`, where `BOOT` changes with each start of the process and `SEQ` grows by one
//! per event. So a listener that reconnects after a restart is told about a gap, and never mistakes the new process's
//! events for the ones that it expects.

use api::event::ClusterEvent;
use coordinator_core::machine::{Effect, EventKind};
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::watch as signal;
use tokio_util::sync::CancellationToken;

/// The most events that the ring keeps.
pub const MAX_EVENTS: usize = 1024;
/// The most listeners at one time.
pub const MAX_LISTENERS: usize = 64;
/// Bytes of an event's detail that are kept.
const MAX_DETAIL_BYTES: usize = 1024;

/// The node's events. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Events(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    node_id: String,
    /// Identifies this start of the process.
    boot: String,
    ring: Mutex<Ring>,
    /// The sequence number of the newest event. A change wakes the listeners.
    newest: signal::Sender<u64>,
    listeners: AtomicUsize,
    closed: CancellationToken,
}

#[derive(Debug, Default)]
struct Ring {
    /// The sequence number of the newest event, or 0 before the first.
    last_seq: u64,
    events: VecDeque<Arc<ClusterEvent>>,
}

/// An event that has no id or time yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewEvent {
    /// The name of the event's kind in the API.
    pub kind: &'static str,
    /// The node, worker or lease; empty for the cluster.
    pub subject: String,
    pub detail: String,
}

impl NewEvent {
    pub fn new(kind: &'static str, subject: &str, detail: impl Into<String>) -> NewEvent {
        NewEvent { kind, subject: subject.to_owned(), detail: detail.into() }
    }
}

/// A reader's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    /// Everything that is kept.
    Kept,
    /// Only what is to come.
    Now,
    /// After the event with this sequence number.
    After(u64),
    /// The reader's last event did not come from this process, for example because the node has restarted.
    OtherRun,
}

/// What a reader gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    /// The events, oldest first.
    pub events: Vec<Arc<ClusterEvent>>,
    /// The sequence number to pass to the next read, in [`Since::After`].
    pub next: u64,
    /// True if events between the reader's position and these are no longer kept.
    pub gap: bool,
}

/// One of the [`MAX_LISTENERS`] slots for listeners. Dropping it frees the slot.
#[derive(Debug)]
pub struct ListenerSlot(Events);

impl Drop for ListenerSlot {
    fn drop(&mut self) {
        let ListenerSlot(Events(shared)) = self;
        shared.listeners.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Events {
    /// Creates an empty ring. `boot` identifies this start of the process, and becomes the first part of each id.
    pub fn new(node_id: &str, boot: &str) -> Events {
        Events(Arc::new(Shared {
            node_id: node_id.to_owned(),
            boot: boot.to_owned(),
            ring: Mutex::default(),
            newest: signal::Sender::new(0),
            listeners: AtomicUsize::new(0),
            closed: CancellationToken::new(),
        }))
    }

    /// The id of the node that reports the events.
    pub fn node_id(&self) -> &str {
        &self.0.node_id
    }

    /// Publishes an event that this node has just noticed by itself.
    pub fn noticed(&self, term: u64, event: NewEvent) {
        self.push(Timestamp::now(), term, None, event);
    }

    /// Publishes the events of an applied entry. Reopened tasks are left out: one request can reopen ten thousand
    /// tasks, whose events would push all others out of the ring.
    pub fn applied(&self, index: u64, term: u64, effects: &[Effect]) {
        for effect in effects {
            let Effect::Event { kind, subject, detail, wall_ms } = effect else { continue };
            if *kind == EventKind::TaskReopened {
                continue;
            }
            let at = Timestamp::from_millisecond(*wall_ms).unwrap_or(Timestamp::UNIX_EPOCH);
            self.push(at, term, Some(index), NewEvent::new(kind.as_str(), subject, detail.clone()));
        }
    }

    /// Adds an event to the ring and wakes the listeners. `index` is the log entry that caused the event, if any.
    fn push(&self, at: Timestamp, term: u64, index: Option<u64>, event: NewEvent) {
        let seq = {
            let mut ring = self.0.ring.lock();
            ring.last_seq += 1;
            let seq = ring.last_seq;
            if ring.events.len() == MAX_EVENTS {
                ring.events.pop_front();
            }
            ring.events.push_back(Arc::new(ClusterEvent {
                id: self.id(seq),
                at,
                node_id: self.0.node_id.clone(),
                kind: event.kind.to_owned(),
                subject: event.subject,
                detail: truncated(event.detail),
                index,
                term,
            }));
            seq
        };
        // Two threads may get here in either order, so never lower the number.
        self.0.newest.send_if_modified(|newest| {
            let newer = seq > *newest;
            *newest = seq.max(*newest);
            newer
        });
    }

    /// The id of this process's event number `seq`. The first event has the number 1.
    pub fn id(&self, seq: u64) -> String {
        format!("{}-{seq}", self.0.boot)
    }

    /// The position of a listener that sends this id; none if it is not a valid id.
    pub fn since(&self, id: &str) -> Option<Since> {
        let (boot, seq) = id.rsplit_once('-')?;
        let digits = |text: &str, radix| !text.is_empty() && text.chars().all(|c| c.is_digit(radix));
        if !digits(boot, 16) || !digits(seq, 10) {
            return None;
        }
        let seq: u64 = seq.parse().ok()?;
        let is_from_this_process = boot == self.0.boot && seq <= self.0.ring.lock().last_seq;
        Some(if is_from_this_process { Since::After(seq) } else { Since::OtherRun })
    }

    /// Reads at most `limit` events from the position `since`.
    pub fn read(&self, since: Since, limit: usize) -> Read {
        let ring = self.0.ring.lock();
        let first_seq = ring.last_seq + 1 - ring.events.len() as u64;
        let (after, gap) = match since {
            Since::Kept => (first_seq - 1, false),
            Since::Now => (ring.last_seq, false),
            Since::After(seq) => (seq.max(first_seq - 1), seq + 1 < first_seq),
            Since::OtherRun => (first_seq - 1, true),
        };
        let skipped = (after + 1 - first_seq) as usize;
        let events: Vec<_> = ring.events.iter().skip(skipped).take(limit).cloned().collect();
        Read { next: after + events.len() as u64, events, gap }
    }

    /// Wakes when an event comes.
    pub fn subscribe(&self) -> signal::Receiver<u64> {
        self.0.newest.subscribe()
    }

    /// Takes a slot for one more listener, if a slot is free.
    pub fn take_listener_slot(&self) -> Option<ListenerSlot> {
        let taken = self.0.listeners.try_update(Ordering::Relaxed, Ordering::Relaxed, |open| {
            (open < MAX_LISTENERS).then_some(open + 1)
        });
        taken.ok().map(|_| ListenerSlot(self.clone()))
    }

    /// Ends every stream: the node stops.
    pub fn close(&self) {
        self.0.closed.cancel();
    }

    /// Cancelled when the node stops.
    pub fn closed(&self) -> &CancellationToken {
        &self.0.closed
    }
}

fn truncated(mut detail: String) -> String {
    if detail.len() > MAX_DETAIL_BYTES {
        detail.truncate(detail.floor_char_boundary(MAX_DETAIL_BYTES));
        detail.push('…');
    }
    detail
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(count: usize) -> Events {
        let events = Events::new("n1", "00ff");
        for n in 0..count {
            events.noticed(3, NewEvent::new("leader_changed", "n2", format!("number {n}")));
        }
        events
    }

    fn ids(read: &Read) -> Vec<&str> {
        read.events.iter().map(|event| event.id.as_str()).collect()
    }

    #[test]
    fn whoever_reads_on_misses_nothing_and_gets_nothing_twice() {
        let events = with(5);
        let first = events.read(Since::Kept, 2);
        assert_eq!(ids(&first), ["00ff-1", "00ff-2"]);
        let since = events.since(first.events[1].id.as_str()).unwrap();
        assert_eq!(since, Since::After(2));
        let rest = events.read(since, 10);
        assert_eq!((ids(&rest), rest.next, rest.gap), (vec!["00ff-3", "00ff-4", "00ff-5"], 5, false));
        let none = events.read(Since::After(rest.next), 10);
        assert_eq!((ids(&none), none.next, none.gap), (vec![], 5, false));
    }

    #[test]
    fn only_what_is_to_come() {
        let events = with(3);
        let now = events.read(Since::Now, 10);
        assert_eq!((ids(&now), now.next), (vec![], 3));
        events.noticed(3, NewEvent::new("leader_lost", "n2", ""));
        assert_eq!(ids(&events.read(Since::After(now.next), 10)), ["00ff-4"]);
    }

    #[test]
    fn what_fell_out_of_the_ring_is_a_gap() {
        let events = with(MAX_EVENTS + 5);
        let read = events.read(Since::After(2), MAX_EVENTS * 2);
        assert_eq!((read.events.len(), read.events[0].id.as_str(), read.gap), (MAX_EVENTS, "00ff-6", true));
        assert!(!events.read(Since::After(5), 1).gap);
        assert!(!events.read(Since::Kept, 1).gap, "who asks for nothing older misses nothing");
    }

    #[test]
    fn the_id_of_another_run_is_a_gap_and_everything_kept_follows() {
        let events = with(2);
        assert_eq!(events.since("00fe-1"), Some(Since::OtherRun));
        assert_eq!(events.since("00ff-9"), Some(Since::OtherRun), "what this run has not told yet");
        let read = events.read(Since::OtherRun, 10);
        assert_eq!((ids(&read), read.gap), (vec!["00ff-1", "00ff-2"], true));
        for none in ["", "7", "-", "00ff-", "-7", "zz-1", "00ff-1x", "00ff-99999999999999999999999", "é-1"] {
            assert_eq!(events.since(none), None, "{none}");
        }
        assert_eq!(events.since(&events.id(0)), Some(Since::After(0)));
    }

    #[test]
    fn of_the_log_only_events_are_told_and_no_single_tasks() {
        let events = with(0);
        let event = |kind, subject: &str| Effect::Event {
            kind,
            subject: subject.into(),
            detail: String::new(),
            wall_ms: 1_000,
        };
        events.applied(9, 2, &[event(EventKind::WorkerLost, "w1"), event(EventKind::TaskReopened, "t")]);
        let read = events.read(Since::Kept, 10);
        assert_eq!(read.events.len(), 1);
        let told = &read.events[0];
        assert_eq!((told.kind.as_str(), told.subject.as_str(), told.index), ("worker_lost", "w1", Some(9)));
        assert_eq!((told.at.as_millisecond(), told.term, told.node_id.as_str()), (1_000, 2, "n1"));
    }

    #[test]
    fn listeners_and_details_are_bounded() {
        let events = with(0);
        let places: Vec<ListenerSlot> = std::iter::from_fn(|| events.take_listener_slot()).collect();
        assert_eq!(places.len(), MAX_LISTENERS);
        drop(places);
        assert!(events.take_listener_slot().is_some());
        events.noticed(1, NewEvent::new("node_failed", "n1", "é".repeat(MAX_DETAIL_BYTES)));
        assert!(events.read(Since::Kept, 1).events[0].detail.len() <= MAX_DETAIL_BYTES + 3);
    }
}
