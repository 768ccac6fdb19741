//! PURE. Which pieces the folder holds, how large they are, and when each was last used.

use pieces::PieceId;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) piece: PieceId,
    /// The disk space that its file takes.
    pub(super) bytes: u64,
    /// The time of its last use, on the folder's clock.
    pub(super) used_at: Duration,
}

#[derive(Default)]
pub(super) struct Index {
    entries: HashMap<PieceId, Entry>,
    /// The pieces by the time of their last use, the oldest first.
    by_use: BTreeSet<(Duration, PieceId)>,
    /// The disk space that all pieces take.
    bytes: u64,
}

impl Index {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn count(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, piece: PieceId) -> Option<Entry> {
        self.entries.get(&piece).copied()
    }

    pub(super) fn pieces(&self) -> impl Iterator<Item = PieceId> {
        self.entries.keys().copied()
    }

    pub(super) fn least_recently_used(&self) -> Option<Entry> {
        let (_, piece) = self.by_use.first()?;
        self.get(*piece)
    }

    pub(super) fn insert(&mut self, entry: Entry) {
        self.remove(entry.piece);
        self.entries.insert(entry.piece, entry);
        self.by_use.insert((entry.used_at, entry.piece));
        self.bytes += entry.bytes;
    }

    pub(super) fn remove(&mut self, piece: PieceId) {
        if let Some(entry) = self.entries.remove(&piece) {
            self.by_use.remove(&(entry.used_at, piece));
            self.bytes -= entry.bytes;
        }
    }

    /// Notes a use of the piece. Returns false if it is not listed.
    pub(super) fn renew(&mut self, piece: PieceId, now: Duration) -> bool {
        let Some(entry) = self.get(piece) else { return false };
        self.insert(Entry { used_at: now, ..entry });
        true
    }
}
