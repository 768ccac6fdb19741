//! Checks whether a state fetched from other nodes fits this node's log, and makes the log begin with that state.

use super::log::{GROUP, HARD_STATE_KEY, RaftLog, SNAPSHOT_KEY, TRUNCATED_KEY};
use coordinator_core::machine::checksum::chain;
use coordinator_core::replica::{OlderEntries, RecoveredLog};
use raft::eraftpb::{ConfState, Snapshot};
use raft_engine::{Command, LogBatch};

/// Bytes of entries read at once.
const PAGE_BYTES: u64 = 4 * 1024 * 1024;

impl RaftLog {
    /// Compares this log with `points`, which are ascending indexes, each with the *log chain* at that index: a running
    /// hash of all entries up to it. Returns where the log differs, if it does.
    ///
    /// Comparing terms would not be enough, because a damaged or rewritten entry keeps its term. Only entries that this
    /// node has committed are compared, because uncommitted entries of a deposed leader may rightly differ. A log that
    /// still has entry 1 is compared from there, and a compacted log from the first of the points that it contains.
    pub fn departs_from(&self, points: &[(u64, u128)]) -> Result<Option<String>, String> {
        // The members don't matter here, so no founding members are passed.
        let RecoveredLog { hard_state, truncated, last, .. } = self.recovered(ConfState::default())?;
        let committed = hard_state.commit.min(last.index);

        // Each stretch between two neighbouring points is compared. The first stretch begins before entry 1, where every
        // log's chain is 0.
        let before_first_entry = (0, 0);
        let points: Vec<_> = std::iter::once(before_first_entry).chain(points.iter().copied()).collect();
        for pair in points.windows(2) {
            let (from, chain_at_from) = pair[0];
            let (to, chain_at_to) = pair[1];
            if from < truncated.index || to > committed {
                continue;
            }

            if self.extend_chain(chain_at_from, from, to)? != chain_at_to {
                return Ok(Some(format!(
                    "entries {} to {to} differ from the majority's: their log chain does not match",
                    from + 1
                )));
            }
        }
        Ok(None)
    }

    /// Computes the log chain at index `to`, from the chain at index `from` and this log's entries in between.
    fn extend_chain(&self, chain_at_from: u128, from: u64, to: u64) -> Result<u128, String> {
        let mut index = from;
        let mut hash = chain_at_from;
        while index < to {
            let page = self.fetch(index + 1, to + 1, PAGE_BYTES)?;
            if page.first().is_none_or(|entry| entry.index != index + 1) {
                return Err(format!("entry {} of the log is missing", index + 1));
            }
            for entry in page {
                hash = chain(hash, entry.index, entry.term, &entry.data);
                index = entry.index;
            }
        }
        Ok(hash)
    }

    fn term_of(&self, index: u64) -> Result<u64, String> {
        self.entry(index)?.map(|entry| entry.term).ok_or_else(|| format!("entry {index} is missing"))
    }

    /// Makes the log begin with `snapshot`, in one synced batch.
    ///
    /// Entries up to the snapshot are dropped. [`RaftLog::departs_from`] can verify only some of them, and this node would
    /// otherwise send them to peers that lack them. Later entries stay, unless they follow an uncommitted entry of a
    /// deposed leader. The term and vote stay, unless the snapshot has a higher term.
    pub fn replace_state(&self, snapshot: &Snapshot) -> Result<(), String> {
        let index = snapshot.get_metadata().index;
        let term = snapshot.get_metadata().term;
        // The members don't matter here, so no founding members are passed.
        let stored = self.recovered(ConfState::default())?;
        if stored.snapshot.as_ref().is_some_and(|current| current.data == snapshot.data) {
            // An earlier attempt has already recorded this snapshot.
            return Ok(());
        }
        if index < stored.truncated.index {
            return Err(format!(
                "the state is at index {index}, but the log begins after {}",
                stored.truncated.index
            ));
        }

        let mut batch = LogBatch::default();
        let failed = |e: raft_engine::Error| format!("recording the new state: {e}");
        if let Some(last_dropped) = self.last_entry_to_drop(&stored, index, term)? {
            batch.add_command(GROUP, Command::Compact { index: last_dropped + 1 });
        }
        let truncation_point = [index.to_be_bytes(), term.to_be_bytes()].concat();
        batch.put(GROUP, TRUNCATED_KEY.to_vec(), truncation_point).map_err(failed)?;

        let mut hard_state = stored.hard_state;
        if hard_state.term < term {
            // The snapshot's term is new to this node, so the node has not voted in it.
            hard_state.term = term;
            hard_state.vote = 0;
        }
        hard_state.commit = hard_state.commit.max(index);
        batch.put_message(GROUP, HARD_STATE_KEY.to_vec(), &hard_state).map_err(failed)?;
        batch.put_message(GROUP, SNAPSHOT_KEY.to_vec(), snapshot).map_err(failed)?;
        self.engine.write(&mut batch, true).map_err(failed).map(drop)
    }

    /// The index up to which entries must be dropped for a snapshot at `index` and `term`. `None` if there is nothing to
    /// drop. Fails if the snapshot contradicts a committed entry.
    fn last_entry_to_drop(
        &self,
        stored: &RecoveredLog,
        index: u64,
        term: u64,
    ) -> Result<Option<u64>, String> {
        let last_index = stored.last.index;
        if index > last_index {
            // The snapshot covers the whole log.
            let has_entries = last_index > stored.truncated.index;
            return Ok(has_entries.then_some(last_index));
        }
        if index == stored.truncated.index {
            // The log already begins right after the snapshot.
            return Ok(None);
        }

        // The log has an entry at the snapshot's index.
        let own_term = self.term_of(index)?;
        if own_term == term {
            Ok(Some(index))
        } else if index > stored.hard_state.commit {
            // That entry is uncommitted, and comes from a deposed leader. The majority has replaced it, so the entries
            // after it must go too.
            Ok(Some(last_index))
        } else {
            Err(format!("entry {index} of the log has term {own_term}, but term {term} in the new state"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::log::Entries;
    use coordinator_core::replica::LogPosition;
    use raft::eraftpb::{Entry, HardState};
    use std::path::Path;

    /// A log of the entries 1 to `last`, committed up to `commit`; `other` has other bytes there.
    fn log(folder: &Path, last: u64, commit: u64, other: Option<u64>) -> RaftLog {
        let log = RaftLog::open(folder).unwrap();
        let mut batch = LogBatch::default();
        let entries: Vec<Entry> = (1..=last).map(|index| entry(index, other == Some(index))).collect();
        batch.add_entries::<Entries>(GROUP, &entries).unwrap();
        let state = HardState { term: 3, vote: 1, commit, ..HardState::default() };
        batch.put_message(GROUP, HARD_STATE_KEY.to_vec(), &state).unwrap();
        log.engine.write(&mut batch, true).unwrap();
        log
    }

    fn entry(index: u64, other: bool) -> Entry {
        let text = if other { "other" } else { "entry" };
        Entry { index, term: 3, data: format!("{text} {index}").into_bytes().into(), ..Entry::default() }
    }

    /// What the majority remembers: the chain at these indexes.
    fn points(at: &[u64]) -> Vec<(u64, u128)> {
        let (mut hash, mut points) = (0, Vec::new());
        for index in 1..=at.last().copied().unwrap_or_default() {
            hash = chain(hash, index, 3, &entry(index, false).data);
            if at.contains(&index) {
                points.push((index, hash));
            }
        }
        points
    }

    fn departs(last: u64, commit: u64, other: Option<u64>, at: &[u64]) -> Option<String> {
        let folder = tempfile::tempdir().unwrap();
        log(folder.path(), last, commit, other).departs_from(&points(at)).unwrap()
    }

    #[test]
    fn a_log_of_the_same_terms_and_other_entries_is_not_the_majoritys() {
        assert_eq!(departs(1200, 1200, None, &[256, 512, 1024]), None);
        let why = departs(1200, 1200, Some(700), &[256, 512, 1024]).unwrap();
        assert!(why.contains("513 to 1024"), "{why}");
        assert!(departs(1200, 1200, Some(512), &[256, 512, 1024]).unwrap().contains("257 to 512"));
    }

    #[test]
    fn what_was_never_committed_here_may_be_another() {
        assert_eq!(departs(1200, 600, Some(700), &[256, 512, 1024]), None);
        assert_eq!(departs(1200, 1200, Some(1100), &[256, 512, 1024]), None, "behind what they remember");
        let why = departs(1200, 1200, Some(5), &[256, 512]).unwrap();
        assert!(why.contains("1 to 256"), "a whole log is compared from its first entry: {why}");
        assert_eq!(departs(100, 100, None, &[256, 512]), None, "the log ends before");
    }

    #[test]
    fn a_void_end_of_the_log_gives_way_and_a_committed_one_does_not() {
        let named = |term| {
            let mut snapshot = Snapshot { data: vec![7].into(), ..Snapshot::default() };
            (snapshot.mut_metadata().index, snapshot.mut_metadata().term) = (80, term);
            snapshot
        };
        let folder = tempfile::tempdir().unwrap();
        let void = log(folder.path(), 100, 70, None);
        void.replace_state(&named(5)).unwrap();
        let after = void.recovered(ConfState::default()).unwrap();
        assert_eq!((after.truncated, after.last), (LogPosition { index: 80, term: 5 }, after.truncated));
        assert_eq!((after.hard_state.term, after.hard_state.vote, after.hard_state.commit), (5, 0, 80));
        let folder = tempfile::tempdir().unwrap();
        let committed = log(folder.path(), 100, 90, None);
        assert!(committed.replace_state(&named(5)).unwrap_err().contains("has term 3"));
        committed.replace_state(&named(3)).unwrap();
        let after = committed.recovered(ConfState::default()).unwrap();
        assert_eq!((after.truncated.index, after.last.index), (80, 100), "what lies behind the state stays");
        assert_eq!((after.hard_state.vote, after.hard_state.commit), (1, 90));
    }

    #[test]
    fn nothing_stays_before_a_state_of_others() {
        let mut snapshot = Snapshot { data: vec![7].into(), ..Snapshot::default() };
        (snapshot.mut_metadata().index, snapshot.mut_metadata().term) = (80, 3);
        let folder = tempfile::tempdir().unwrap();
        let log = log(folder.path(), 100, 90, Some(5));
        log.replace_state(&snapshot).unwrap();
        assert_eq!(log.bounds(), (81, 100));
        assert!(log.page(1, 200).unwrap().iter().all(|entry| entry.index > 80));
        // At its very end, too.
        (snapshot.mut_metadata().index, snapshot.data) = (100, vec![8].into());
        log.replace_state(&snapshot).unwrap();
        let after = log.recovered(ConfState::default()).unwrap();
        assert_eq!((after.truncated, after.last), (LogPosition { index: 100, term: 3 }, after.truncated));
    }
}
