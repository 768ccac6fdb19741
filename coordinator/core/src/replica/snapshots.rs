//! Log compaction after a snapshot, and the tracking of peers that were sent one.
//!
//! The log can be compacted up to the newest snapshot at most. DuckDB, and peers that are fetching an older
//! snapshot, may still need earlier entries. They catch up later, so the log may be compacted several times for one
//! snapshot.

use super::{LogPosition, LogWrite, OlderEntries, Replica};
use raft::eraftpb::Snapshot;
use raft::{StateRole, Storage};

/// A snapshot is sent again if for this many ticks the peer has neither answered nor reported that it is fetching
/// it. The message was probably lost, or the peer has restarted.
const SNAPSHOT_TICKS: u32 = 300;

impl<O: OlderEntries> Replica<O> {
    /// Reports that a snapshot of the state machine is on disk. Returns the write that records it and deletes the
    /// entries up to `upto`, or `None` if the snapshot's index is outdated or invalid.
    pub fn on_snapshot(&mut self, mut snapshot: Snapshot, upto: u64) -> Option<LogWrite> {
        let newest = self.raw.store().snapshot_index();
        let index = snapshot.get_metadata().index;
        // A snapshot at the same index replaces the newest one, whose file may be damaged.
        if index < newest || index == 0 || index > self.applied {
            return None;
        }

        self.add_landmarks(&mut snapshot);
        let view = self.raw.mut_store();
        let upto = upto.min(index);
        let (first_index, _) = view.bounds();
        // Compact nothing further if the entry at `upto` is already gone, or is unreadable and so has term 0.
        let truncated = match view.term(upto) {
            Ok(term) if term > 0 && upto >= first_index => LogPosition { index: upto, term },
            _ => view.truncated(),
        };
        view.set_snapshot(snapshot.clone());
        view.compact(truncated);
        Some(LogWrite { compact: Some((snapshot, truncated)), must_sync: true, ..Default::default() })
    }

    /// Returns the indexes of the last compacted entry and of the newest snapshot. The entries between them may be
    /// dropped once no peer needs them. Returns `None` if there are no such entries, or while a snapshot is being
    /// installed.
    pub fn compactable(&self) -> Option<(u64, u64)> {
        let view = self.raw.store();
        let compacted_index = view.truncated().index;
        let snapshot_index = view.snapshot_index();
        (compacted_index < snapshot_index && self.installing.is_none())
            .then_some((compacted_index, snapshot_index))
    }

    /// Drops the entries up to `upto`, but none beyond the newest snapshot. The caller must make sure that no peer needs
    /// them. Returns the write that deletes them from the disk, or `None` if nothing new can be dropped.
    pub fn compact_behind_snapshot(&mut self, upto: u64) -> Option<LogWrite> {
        let (compacted_index, snapshot_index) = self.compactable()?;
        let upto = upto.min(snapshot_index).min(self.applied);
        let view = self.raw.mut_store();
        if upto <= compacted_index {
            return None;
        }
        let term = view.term(upto).ok().filter(|term| *term > 0)?;
        let truncated = LogPosition { index: upto, term };
        let snapshot = view.newest_snapshot()?.clone();
        view.compact(truncated);
        Some(LogWrite { compact: Some((snapshot, truncated)), must_sync: true, ..Default::default() })
    }

    /// Reports that a peer is still fetching a snapshot, which postpones sending it another.
    pub fn on_peer_fetches(&mut self, raft_id: u64) {
        if let Some(age) = self.snapshots_sent.get_mut(&raft_id) {
            *age = 0;
        }
    }

    /// Sends the snapshot again to each peer that has not reacted to it for [`SNAPSHOT_TICKS`].
    pub(super) fn age_snapshots(&mut self) {
        if self.raw.raft.state != StateRole::Leader {
            self.snapshots_sent.clear();
            return;
        }
        let pending: Vec<u64> = self
            .raw
            .raft
            .prs()
            .iter()
            .filter(|(_, p)| p.state == raft::ProgressState::Snapshot)
            .map(|(id, _)| *id)
            .collect();
        self.snapshots_sent.retain(|id, _| pending.contains(id));
        for id in pending {
            let age = self.snapshots_sent.entry(id).or_insert(0);
            *age += 1;
            if *age > SNAPSHOT_TICKS {
                *age = 0;
                // Raft sends the snapshot again after a reported failure.
                self.raw.report_snapshot(id, raft::SnapshotStatus::Failure);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{self, Disk, config, entries, settle, voters};
    use super::super::{RecoveredLog, ReplicaConfig};
    use super::*;
    use raft::eraftpb::{HardState, MessageType};

    /// Ten entries, eight of them applied.
    fn replica() -> Replica<Disk> {
        let recovered = RecoveredLog {
            hard_state: HardState { term: 1, commit: 8, ..HardState::default() },
            conf_state: voters(&[1]),
            last: LogPosition { index: 10, term: 1 },
            ..RecoveredLog::default()
        };
        fixture::replica(ReplicaConfig { applied: 8, ..config(1) }, entries(10, 1), recovered)
    }

    #[test]
    fn what_was_held_back_goes_later_behind_the_same_snapshot() {
        let mut replica = replica();
        assert_eq!(replica.compactable(), None, "there is no snapshot");
        let mut snapshot = Snapshot::default();
        (snapshot.mut_metadata().index, snapshot.mut_metadata().term) = (8, 1);
        let (snapshot, _) = replica.on_snapshot(snapshot, 3).unwrap().compact.unwrap();
        assert_eq!(replica.compactable(), Some((3, 8)));
        assert!(replica.compact_behind_snapshot(3).is_none(), "nothing moved on");
        let write = replica.compact_behind_snapshot(5).unwrap();
        assert!(write.must_sync, "the log's beginning and its snapshot stay together on the disk");
        assert_eq!(write.compact, Some((snapshot, LogPosition { index: 5, term: 1 })));
        let write = replica.compact_behind_snapshot(u64::MAX).unwrap();
        let (_, truncated) = write.compact.unwrap();
        assert_eq!(truncated.index, 8, "what no snapshot holds stays");
        assert_eq!((replica.compactable(), replica.log_end().index), (None, 10));
    }

    /// The process must not end: the others may need its vote.
    #[test]
    fn a_peer_that_needs_an_entry_which_is_damaged_here_is_sent_a_snapshot() {
        let mut log = entries(10, 1);
        log[4].term = 0;
        let sets = || RecoveredLog { conf_state: voters(&[1, 2]), ..RecoveredLog::default() };
        let recovered = RecoveredLog {
            hard_state: HardState { term: 1, commit: 10, ..HardState::default() },
            last: LogPosition { index: 10, term: 1 },
            ..sets()
        };
        let mut leader = fixture::replica(ReplicaConfig { applied: 10, ..config(1) }, log, recovered);
        let mut peer = fixture::replica(config(2), Vec::new(), sets());
        let mut snapshot = Snapshot::default();
        (snapshot.mut_metadata().index, snapshot.mut_metadata().term) = (10, 1);
        snapshot.mut_metadata().set_conf_state(voters(&[1, 2]));
        leader.on_snapshot(snapshot, 0).unwrap();
        leader.campaign();
        let sent = (0..20).any(|_| {
            leader.tick();
            let to_peer = settle(&mut leader);
            let sent = to_peer.iter().any(|message| message.get_msg_type() == MessageType::MsgSnapshot);
            to_peer.into_iter().for_each(|message| peer.step(message));
            settle(&mut peer).into_iter().for_each(|message| leader.step(message));
            sent
        });
        assert!(sent && leader.status().role == StateRole::Leader);
    }
}
