//! Landmarks: a few entries of each term, by which two logs can be compared after they were compacted.
//!
//! Every snapshot carries its landmarks in an extra protobuf field of Raft's `Snapshot` message. Older software
//! versions store and forward that field without reading it.

use super::{LogPosition, OlderEntries, Replica};
use raft::eraftpb::{Entry, Snapshot};
use raft::{GetEntriesContext, Storage};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The protobuf field number, far from those that Raft uses.
const FIELD: u32 = 1_000;
/// A snapshot keeps this many of the newest landmarks. They cover 256 terms and take about 12 kB.
const MAX_LANDMARKS: usize = 768;

/// What is known of one entry of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Landmark {
    pub index: u64,
    pub term: u64,
    /// The hash of the entry's data. A lost vote allows two leaders in one term, and only the data tells their
    /// entries apart.
    pub hash: Option<u64>,
}

impl Landmark {
    pub fn of(entry: &Entry) -> Landmark {
        Landmark { index: entry.index, term: entry.term, hash: Some(xxh3_64(&entry.data)) }
    }

    /// Whether no log can contain both entries: either the term would decrease along the log, or they have the same
    /// index but different hashes. Term 0 stands for an unknown term.
    pub fn excludes(self, other: Landmark) -> bool {
        let term_decreases = |a: Landmark, b: Landmark| a.index <= b.index && a.term > b.term && b.term > 0;
        let hashes_differ =
            self.index == other.index && self.hash.zip(other.hash).is_some_and(|(a, b)| a != b);
        term_decreases(self, other) || term_decreases(other, self) || hashes_differ
    }
}

impl From<LogPosition> for Landmark {
    fn from(LogPosition { index, term }: LogPosition) -> Landmark {
        Landmark { index, term, hash: None }
    }
}

/// The landmarks of a snapshot, in the order of the log.
pub(super) fn carried_by(snapshot: &Snapshot) -> Vec<Landmark> {
    let bytes = snapshot.unknown_fields.get(FIELD).and_then(|field| field.length_delimited.last());
    bytes.and_then(|bytes| postcard::from_bytes(bytes).ok()).unwrap_or_default()
}

/// Appends `mark`, but keeps at most three landmarks for a term.
///
/// A term already has three if the previous snapshot was taken in that term. The third of them is the entry that was
/// the term's last at that time, so `mark` replaces it.
fn push_landmark(marks: &mut Vec<Landmark>, mark: Landmark) {
    let term_has_three = marks.iter().nth_back(2).is_some_and(|third_last| third_last.term == mark.term);
    if term_has_three {
        marks.pop();
    }
    marks.push(mark);
}

impl<O: OlderEntries> Replica<O> {
    /// The landmarks of this replica's newest snapshot.
    pub(super) fn landmarks(&self) -> Vec<Landmark> {
        self.raw.store().newest_snapshot().map(carried_by).unwrap_or_default()
    }

    /// The stored entry at this index, if it can be read.
    pub(super) fn landmark_at(&self, index: u64) -> Option<Landmark> {
        let entries = self.raw.store().entries(index, index + 1, None, GetEntriesContext::empty(false));
        entries.ok()?.first().map(Landmark::of)
    }

    /// The hash of the entry with this index and term. It is looked up among the entries that are not stored yet, or
    /// else in the stored log and then in the landmarks.
    pub(super) fn hash_of(&self, index: u64, term: u64) -> Option<u64> {
        let unstable = &self.raw.raft.raft_log.unstable;
        let found = if index >= unstable.offset {
            unstable.entries.get((index - unstable.offset) as usize).map(Landmark::of)
        } else {
            self.landmark_at(index).or_else(|| self.landmarks().into_iter().rfind(|mark| mark.index == index))
        };
        found.filter(|mark| mark.term == term)?.hash
    }

    /// Gives a new snapshot the first, second and last entry of each term. The second is needed because a term's
    /// first entry is always empty, so its hash can't tell two leaders apart.
    pub(super) fn add_landmarks(&self, snapshot: &mut Snapshot) {
        let mut marks = self.landmarks();
        let snapshot_index = snapshot.get_metadata().index;

        // Continue after the previous snapshot's landmarks. Each pass handles the entries of one term.
        let (first_stored, _) = self.raw.store().bounds();
        let mut first_index = marks.last().map_or(0, |mark| mark.index + 1).max(first_stored);
        while first_index <= snapshot_index
            && let Some(first) = self.landmark_at(first_index)
        {
            let last_index = self.end_of_term(first, snapshot_index);
            let second_index = last_index.min(first_index + 1);
            // The indexes coincide if there are fewer than three entries.
            let mut indexes = vec![first_index, second_index, last_index];
            indexes.dedup();
            for mark in indexes.into_iter().filter_map(|index| self.landmark_at(index)) {
                push_landmark(&mut marks, mark);
            }
            first_index = last_index + 1;
        }

        let newest = &marks[marks.len().saturating_sub(MAX_LANDMARKS)..];
        snapshot.unknown_fields.add_length_delimited(FIELD, postcard::to_vec(newest).unwrap_or_default());
    }

    /// Finds the last index up to `high` with the term of `first`, by binary search. The answer is usually `high`, so
    /// that index is tried first.
    fn end_of_term(&self, first: Landmark, mut high: u64) -> u64 {
        let mut low = first.index;
        let mut probe = high;
        while low < high {
            if self.landmark_at(probe).is_some_and(|mark| mark.term == first.term) {
                low = probe;
            } else {
                high = probe - 1;
            }
            probe = (low + high).div_ceil(2);
        }
        low
    }
}
