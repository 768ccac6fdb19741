//! Times the stages of each write that this node leads, and logs a line that explains a slow one.
//!
//! ```text
//! arrived ─ queue ─ proposed ─┬─ sync (this node) ─────────┬─ committed ─ apply ─ answered
//!                             └─ replication (a majority) ─┘
//! ```

use otlp::Context;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The latency objective for submissions. A write that takes this long is slow.
pub const LATENCY_OBJECTIVE: Duration = Duration::from_millis(250);
/// The shortest time between two lines.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// An entry that this node has proposed, and that is not committed yet.
#[derive(Debug)]
pub struct ProposedWrite {
    index: u64,
    /// When its first command arrived.
    arrived_at: Instant,
    proposed_at: Instant,
    /// The Raft id of each member that has it on its disk, with the time since the proposal. The quickest comes first.
    synced_by: Vec<(u64, Duration)>,
    /// The `raft.propose` span of its first traced command.
    trace: Option<Context>,
}

/// A committed entry, with the time that each stage took.
#[derive(Debug, Clone, Copy)]
pub struct CommittedWrite {
    pub(crate) index: u64,
    pub(crate) arrived_at: Instant,
    pub(crate) committed_at: Instant,
    queue: Duration,
    /// `None` if the peers had committed the entry before this node synced it.
    sync: Option<Duration>,
    /// Until enough peers had the entry to make a majority with this node. `None` on a sole voter.
    replication: Option<Duration>,
    /// The Raft id of a voter that lacked the entry at its commit, or else of the last one to acknowledge it.
    slowest_peer: Option<u64>,
    pub(crate) trace: Option<Context>,
}

impl ProposedWrite {
    pub fn new(index: u64, arrived_at: Instant, proposed_at: Instant, trace: Option<Context>) -> Self {
        ProposedWrite { index, arrived_at, proposed_at, synced_by: Vec::new(), trace }
    }

    /// Notes the members that have the entry by `now`. `match_indexes` has each member's Raft id and match index.
    pub fn note_progress(&mut self, match_indexes: &[(u64, u64)], now: Instant) {
        for &(member, match_index) in match_indexes {
            if match_index >= self.index && self.sync_time_of(member).is_none() {
                self.synced_by.push((member, now - self.proposed_at));
            }
        }
    }

    pub fn commit(self, own_id: u64, voters: &[u64], now: Instant) -> CommittedWrite {
        let is_peer = |member: &u64| *member != own_id && voters.contains(member);
        let acknowledged = || self.synced_by.iter().filter(|(member, _)| is_peer(member));

        let needed_peers = voters.len() / 2;
        let last_needed = needed_peers.checked_sub(1).and_then(|position| acknowledged().nth(position));
        let awaited = voters.iter().find(|voter| is_peer(voter) && self.sync_time_of(**voter).is_none());

        CommittedWrite {
            index: self.index,
            arrived_at: self.arrived_at,
            committed_at: now,
            queue: self.proposed_at - self.arrived_at,
            sync: self.sync_time_of(own_id),
            replication: last_needed.map(|(_, took)| *took),
            slowest_peer: awaited.or(acknowledged().next_back().map(|(peer, _)| peer)).copied(),
            trace: self.trace,
        }
    }

    fn sync_time_of(&self, member: u64) -> Option<Duration> {
        self.synced_by.iter().find(|(synced, _)| *synced == member).map(|(_, took)| *took)
    }
}

/// Limits the rate of the lines about slow writes.
#[derive(Debug, Default)]
pub(crate) struct SlowWriteLog(Mutex<SinceLastLine>);

#[derive(Debug, Default)]
struct SinceLastLine {
    at: Option<Instant>,
    slow_writes: u64,
}

impl SlowWriteLog {
    /// Counts a write that was answered at `now`, if it was slow. If it is due a line, returns how many slow writes got none
    /// since the last line.
    pub(crate) fn admit(&self, write: &CommittedWrite, now: Instant) -> Option<u64> {
        if now - write.arrived_at < LATENCY_OBJECTIVE {
            return None;
        }

        let mut last = self.0.lock();
        if last.at.is_some_and(|at| now - at < LINE_INTERVAL) {
            last.slow_writes += 1;
            return None;
        }
        Some(std::mem::replace(&mut *last, SinceLastLine { at: Some(now), slow_writes: 0 }).slow_writes)
    }
}

impl CommittedWrite {
    /// Logs the write, which was answered at `now`. `name_of` gives the node id for a Raft id.
    pub(crate) fn log(&self, now: Instant, not_logged: u64, name_of: impl FnOnce(u64) -> Option<String>) {
        let ms = |duration: Duration| duration.as_millis() as u64;
        program::passing!(
            warn,
            index = self.index,
            took_ms = ms(now - self.arrived_at),
            queue_ms = ms(self.queue),
            sync_ms = self.sync.map(ms),
            replication_ms = self.replication.map(ms),
            apply_ms = ms(now - self.committed_at),
            slowest_peer = self.slowest_peer.and_then(name_of),
            not_logged,
            "a write was slow"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A write of the member 1 that waits 5 ms for its proposal. Each member has it so many milliseconds later.
    fn write(start: Instant, voters: &[u64], synced: &[(u64, u64)]) -> CommittedWrite {
        let at = |ms| start + Duration::from_millis(5 + ms);
        let mut write = ProposedWrite::new(9, start, at(0), None);
        for &(_, now_ms) in synced {
            let progress = synced.iter().map(|&(member, ms)| (member, if ms <= now_ms { 9 } else { 8 }));
            write.note_progress(&Vec::from_iter(progress), at(now_ms));
        }
        write.commit(1, voters, at(synced.last().unwrap().1))
    }

    fn stages(voters: &[u64], synced: &[(u64, u64)]) -> (Option<u128>, Option<u128>, Option<u64>) {
        let write = write(Instant::now(), voters, synced);
        assert_eq!(write.queue.as_millis(), 5);
        (write.sync.map(|it| it.as_millis()), write.replication.map(|it| it.as_millis()), write.slowest_peer)
    }

    #[test]
    fn the_stages_tell_a_slow_leader_from_slow_peers() {
        let three = [1, 2, 3];
        assert_eq!(stages(&three, &[(3, 2), (2, 4), (1, 300)]), (Some(300), Some(2), Some(2)));
        assert_eq!(stages(&three, &[(1, 2), (2, 300)]), (Some(2), Some(300), Some(3)));
        assert_eq!(
            stages(&three, &[(7, 1), (1, 2), (3, 300)]),
            (Some(2), Some(300), Some(2)),
            "7 is a learner"
        );
        assert_eq!(stages(&[1, 2, 3, 4, 5], &[(1, 1), (2, 2), (3, 300)]), (Some(1), Some(300), Some(4)));
        assert_eq!(stages(&[1], &[(1, 300)]), (Some(300), None, None));
    }

    #[test]
    fn slow_writes_between_two_lines_are_counted_in_the_second() {
        let start = Instant::now();
        let log = SlowWriteLog::default();
        let admit = |second, ms| {
            let write = write(start + Duration::from_secs(second), &[1], &[(1, ms)]);
            log.admit(&write, write.committed_at)
        };

        assert_eq!([admit(0, 10), admit(1, 300), admit(2, 300), admit(3, 10)], [None, Some(0), None, None]);
        assert_eq!(admit(11, 300), Some(1));
    }
}
