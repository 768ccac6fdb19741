//! The `Storage` that raft-rs reads: the hard state, a cache of the log's tail, and access to older entries on
//! disk.
//!
//! Entries and hard state are stored here as soon as a `Ready` contains them, and the log writer makes them durable
//! later. Raft therefore always reads its own latest changes.
//!
//! Invariant: an entry leaves the cache only after it is durable *and* applied. So every entry that Raft may ask for
//! is either here or in the log on disk.
//!
//! An entry that has become unreadable on disk must not end the process, because a quorum may depend on this node.
//! An entry that has left the cache was already applied, so only lagging peers need it, and they can use a snapshot
//! instead. The exception is the replay of the log after a start, when Raft needs every entry. An unreadable entry
//! then ends the process, and the next start reports the damage.

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};
use std::cell::Cell;
use std::collections::VecDeque;

/// Reads entries that have left the cache. A node implements it with its log on disk, and the simulation with a
/// vector.
pub trait OlderEntries {
    /// Returns entries from the range `low..high`: as many as fit into `max_bytes`, but at least one if there is
    /// any.
    fn fetch(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Entry>, String>;
}

/// The index and term of one log entry, such as the last one that was compacted away, or the end of a log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogPosition {
    pub index: u64,
    pub term: u64,
}

/// The log as Raft reads it.
pub struct LogView<O> {
    hard_state: HardState,
    /// The voters and learners at the start, or of the last installed snapshot. Raft itself tracks the current
    /// ones.
    conf_state: ConfState,
    /// The last entry that was compacted away.
    truncated: LogPosition,
    snapshot: Option<Snapshot>,
    /// True once Raft has asked for a snapshot and the newest one was not good enough.
    snapshot_wanted: Cell<bool>,
    /// Entries up to this index are not sent, because one of them can't be read back. A peer that needs them gets
    /// a snapshot of this index or a later one.
    unsendable_up_to: Cell<u64>,
    /// Consecutive entries that end with the log's last one.
    cache: VecDeque<Entry>,
    cache_bytes: u64,
    /// Above this size, durable and applied entries leave the cache.
    cache_limit_bytes: u64,
    /// Last entry that is on disk.
    durable_index: u64,
    /// The index and term of the log's last entry.
    last: LogPosition,
    older: O,
}

/// What a restart finds on disk.
#[derive(Debug, Clone, Default)]
pub struct RecoveredLog {
    /// Term, vote and commit.
    pub hard_state: HardState,
    /// The voters and learners at the snapshot's index, or the founding members if there is no snapshot. Later
    /// membership changes are replayed from the log.
    pub conf_state: ConfState,
    /// Where the log begins.
    pub truncated: LogPosition,
    /// Index and term of the last entry; equal to `truncated` for an empty log.
    pub last: LogPosition,
    /// The newest snapshot.
    pub snapshot: Option<Snapshot>,
}

impl<O: OlderEntries> LogView<O> {
    /// A view on what the disk holds.
    pub fn new(recovered: RecoveredLog, older: O, cache_limit_bytes: u64) -> Self {
        LogView {
            hard_state: recovered.hard_state,
            conf_state: recovered.conf_state,
            truncated: recovered.truncated,
            snapshot: recovered.snapshot,
            snapshot_wanted: Cell::new(false),
            unsendable_up_to: Cell::new(0),
            cache: VecDeque::new(),
            cache_bytes: 0,
            cache_limit_bytes,
            durable_index: recovered.last.index,
            last: recovered.last,
            older,
        }
    }

    /// Takes the entries of a `Ready`; they replace any at the same indexes.
    pub fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        while self.cache.back().is_some_and(|e| e.index >= first.index) {
            if let Some(gone) = self.cache.pop_back() {
                self.cache_bytes -= entry_bytes(&gone);
            }
        }
        self.durable_index = self.durable_index.min(first.index - 1);
        for entry in entries {
            self.cache_bytes += entry_bytes(entry);
            self.cache.push_back(entry.clone());
        }
        if let Some(entry) = entries.last() {
            self.last = LogPosition { index: entry.index, term: entry.term };
        }
    }

    /// Stores the hard state of a `Ready`.
    pub fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// The present hard state.
    pub fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    /// Takes the snapshot that may be sent to a peer which is too far behind.
    pub fn set_snapshot(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
    }

    /// Whether a peer has needed a newer snapshot since the last call.
    pub fn take_snapshot_wanted(&self) -> bool {
        self.snapshot_wanted.take()
    }

    /// The index of the newest snapshot, or 0 if there is none.
    pub fn snapshot_index(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |s| s.get_metadata().index)
    }

    pub fn newest_snapshot(&self) -> Option<&Snapshot> {
        self.snapshot.as_ref()
    }

    /// Where the log begins.
    pub fn truncated(&self) -> LogPosition {
        self.truncated
    }

    /// Drops the entries up to and including `truncated`.
    pub fn compact(&mut self, truncated: LogPosition) {
        if truncated.index <= self.truncated.index {
            return;
        }
        self.truncated = truncated;
        while self.cache.front().is_some_and(|e| e.index <= truncated.index) {
            if let Some(gone) = self.cache.pop_front() {
                self.cache_bytes -= entry_bytes(&gone);
            }
        }
    }

    /// Replaces the whole log with a snapshot.
    pub fn install(&mut self, snapshot: &Snapshot) {
        let metadata = snapshot.get_metadata();
        self.cache.clear();
        self.cache_bytes = 0;
        self.truncated = LogPosition { index: metadata.index, term: metadata.term };
        self.last = self.truncated;
        self.durable_index = metadata.index;
        self.unsendable_up_to.set(0);
        self.conf_state = metadata.get_conf_state().clone();
        self.snapshot = Some(snapshot.clone());
        if self.hard_state.commit < metadata.index {
            self.hard_state.commit = metadata.index;
        }
    }

    /// The log is durable up to `index`.
    pub fn set_durable(&mut self, index: u64) {
        self.durable_index = self.durable_index.max(index.min(self.last.index));
    }

    /// Last entry that is on disk.
    pub fn durable_index(&self) -> u64 {
        self.durable_index
    }

    /// Evicts durable and applied entries while the cache is above its limit.
    pub fn trim(&mut self, applied: u64) {
        let safe = applied.min(self.durable_index);
        while self.cache_bytes > self.cache_limit_bytes && self.cache.front().is_some_and(|e| e.index <= safe)
        {
            if let Some(gone) = self.cache.pop_front() {
                self.cache_bytes -= entry_bytes(&gone);
            }
        }
    }

    /// The indexes of the log's first and last entry.
    pub fn bounds(&self) -> (u64, u64) {
        (self.truncated.index + 1, self.last.index)
    }

    /// Index and term of the last entry.
    pub fn last(&self) -> LogPosition {
        self.last
    }

    /// Notes that the entry at `index` can't be read back. The next one can't be sent either, because an append
    /// names the term of the entry before it.
    fn note_unreadable(&self, index: u64) {
        self.unsendable_up_to.set(self.unsendable_up_to.get().max(index + 1));
    }

    fn cached(&self, index: u64) -> Option<&Entry> {
        let first = self.cache.front()?.index;
        index.checked_sub(first).and_then(|at| self.cache.get(at as usize))
    }
}

/// An entry's approximate size in memory.
fn entry_bytes(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len() + 48) as u64
}

fn storage_error(why: String) -> Error {
    Error::Store(StorageError::Other(why.into()))
}

impl<O: OlderEntries> Storage for LogView<O> {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState { hard_state: self.hard_state.clone(), conf_state: self.conf_state.clone() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        // raft-rs allows an asynchronous fetch only for entries that it is going to send to a peer.
        let for_peer = context.can_async();
        if low <= self.truncated.index || (for_peer && low <= self.unsendable_up_to.get()) {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.last.index + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }

        let limit = max_size.into().unwrap_or(u64::MAX);
        let mut out = Vec::new();
        let mut bytes = 0;
        let mut next = low;

        // Entries that have left the cache come from the disk. If a peer needs one that can't be read, the
        // answer is `Compacted`, so that Raft sends it a snapshot instead.
        let cached_from = self.cache.front().map_or(self.last.index + 1, |e| e.index);
        if next < cached_from {
            let older = self.older.fetch(next, high.min(cached_from), limit).map_err(|why| {
                if !for_peer {
                    return storage_error(why);
                }
                self.note_unreadable(next);
                Error::Store(StorageError::Compacted)
            });
            for entry in older? {
                bytes += entry_bytes(&entry);
                if !out.is_empty() && bytes > limit {
                    return Ok(out);
                }
                next = entry.index + 1;
                out.push(entry);
            }
            if next < high.min(cached_from) {
                return if out.is_empty() { Err(Error::Store(StorageError::Unavailable)) } else { Ok(out) };
            }
        }

        while next < high {
            let entry = self.cached(next).ok_or(Error::Store(StorageError::Unavailable))?;
            bytes += entry_bytes(entry);
            if !out.is_empty() && bytes > limit {
                break;
            }
            out.push(entry.clone());
            next += 1;
        }
        Ok(out)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.truncated.index {
            return Ok(self.truncated.term);
        }
        if index < self.truncated.index {
            return Err(Error::Store(StorageError::Compacted));
        }
        if index == self.last.index {
            return Ok(self.last.term);
        }
        if index > self.last.index {
            return Err(Error::Store(StorageError::Unavailable));
        }
        if let Some(entry) = self.cached(index) {
            return Ok(entry.term);
        }
        match self.older.fetch(index, index + 1, 0) {
            Ok(found) => found.first().map(|e| e.term).ok_or(Error::Store(StorageError::Unavailable)),
            // An unreadable committed entry gets term 0, because an error would end the process. No real entry has
            // that term, and `Replica::step` on a peer drops an append that follows such an entry.
            Err(_) if index < self.hard_state.commit => {
                self.note_unreadable(index);
                Ok(0)
            }
            Err(why) => Err(storage_error(why)),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.truncated.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last.index)
    }

    /// Returns the newest snapshot if its index is high enough and it lists `to` as a member. Otherwise a new
    /// snapshot is needed: raft-rs on the receiver discards a snapshot that was taken before the receiver joined.
    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let lists_receiver = |snapshot: &Snapshot| {
            let sets = snapshot.get_metadata().get_conf_state();
            let mut named = sets.voters.iter().chain(&sets.learners).chain(&sets.voters_outgoing);
            named.any(|id| *id == to)
        };
        let min_index = request_index.max(self.unsendable_up_to.get());
        match &self.snapshot {
            Some(snapshot) if snapshot.get_metadata().index >= min_index && lists_receiver(snapshot) => {
                Ok(snapshot.clone())
            }
            _ => {
                // A new snapshot can reach `min_index` only once that index is committed.
                self.snapshot_wanted.set(self.snapshot_wanted.get() || min_index <= self.hard_state.commit);
                Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::Disk;
    use super::*;

    fn entry(index: u64, term: u64) -> Entry {
        Entry { index, term, data: vec![7; 100].into(), ..Default::default() }
    }

    fn view(cache_limit_bytes: u64) -> LogView<Disk> {
        let entries: Vec<_> = (1..=10).map(|i| entry(i, 1)).collect();
        let mut view = LogView::new(RecoveredLog::default(), Disk(entries.clone()), cache_limit_bytes);
        view.append(&entries);
        view
    }

    #[test]
    fn entries_come_from_cache_and_disk_without_a_gap() {
        let mut view = view(300);
        view.set_durable(10);
        view.trim(8);
        assert!(view.cached(8).is_none() && view.cached(9).is_some());
        let read = view.entries(5, 11, None, GetEntriesContext::empty(false)).unwrap();
        assert_eq!(read.iter().map(|e| e.index).collect::<Vec<_>>(), [5, 6, 7, 8, 9, 10]);
        assert_eq!(view.term(3), Ok(1));
        let one = view.entries(5, 11, 0, GetEntriesContext::empty(false)).unwrap();
        assert_eq!(one.len(), 1);
    }

    #[test]
    fn what_is_not_durable_stays_in_the_cache() {
        let mut view = view(0);
        view.set_durable(4);
        view.trim(10);
        assert!(view.cached(4).is_none() && view.cached(5).is_some());
    }

    #[test]
    fn an_overlap_replaces_the_tail() {
        let mut view = view(u64::MAX);
        view.set_durable(10);
        view.append(&[entry(6, 2)]);
        assert_eq!(view.bounds(), (1, 6));
        assert_eq!((view.term(6), view.durable_index()), (Ok(2), 5));
        assert_eq!(view.term(7), Err(Error::Store(StorageError::Unavailable)));
    }

    #[test]
    fn what_was_compacted_says_so() {
        let mut view = view(u64::MAX);
        view.compact(LogPosition { index: 4, term: 1 });
        assert_eq!(view.term(4), Ok(1));
        assert_eq!(view.term(3), Err(Error::Store(StorageError::Compacted)));
        assert_eq!(
            view.entries(4, 6, None, GetEntriesContext::empty(false)),
            Err(Error::Store(StorageError::Compacted))
        );
        assert_eq!(view.first_index(), Ok(5));
    }

    #[test]
    fn what_can_not_be_read_back_is_replaced_by_a_snapshot_behind_it() {
        let mut entries: Vec<_> = (1..=10).map(|i| entry(i, 1)).collect();
        entries[4].term = 0;
        let hard_state = HardState { term: 1, commit: 9, ..HardState::default() };
        let last = LogPosition { index: 10, term: 1 };
        let mut view =
            LogView::new(RecoveredLog { hard_state, last, ..RecoveredLog::default() }, Disk(entries), 300);
        let snapshot = |index| {
            let mut snapshot = Snapshot::default();
            snapshot.mut_metadata().index = index;
            snapshot.mut_metadata().set_conf_state(ConfState { voters: vec![2], ..ConfState::default() });
            snapshot
        };
        view.set_snapshot(snapshot(5));
        assert!(view.snapshot(0, 2).is_ok());
        let for_peer = || GetEntriesContext::empty(true);
        assert_eq!(view.entries(5, 11, None, for_peer()), Err(Error::Store(StorageError::Compacted)));
        assert_eq!(view.entries(6, 11, None, for_peer()), Err(Error::Store(StorageError::Compacted)));
        assert_eq!(view.entries(7, 11, None, for_peer()).unwrap().len(), 4);
        assert_eq!(view.term(5), Ok(0));
        assert!(
            view.snapshot(0, 2).is_err() && view.take_snapshot_wanted(),
            "the entry may be needed behind it"
        );
        view.set_snapshot(snapshot(6));
        assert!(view.snapshot(0, 2).is_ok());
    }
}
