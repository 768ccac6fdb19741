//! Migrates the database of an earlier release, and discards older copies of the history once they are not needed.
//!
//! The *original* is the database that the earlier release wrote. The other older copies are databases in quarantine.

use super::{PATIENCE, Peer, Round};
use crate::history::{census, fetch::Offer};
use api::history::HistoryState;
use coordinator_store::{Bookmark, StoreError, quarantine};
use std::path::Path;
use std::time::Duration;

/// How long a node without peers keeps the original.
const KEEP_ORIGINAL_WITHOUT_PEERS: Duration = Duration::from_secs(86_400);
/// The new database is expected to be this many times smaller than the original. A migration starts only if the disk has
/// that much room. For comparison, build logs shrink to a sixth of their size.
const EXPECTED_SHRINKAGE: u64 = 4;
/// The value of `gap_after` which says that any row may be lacking: the gap begins after log index 0.
const GAP_ANYWHERE: Option<u64> = Some(0);

impl Round<'_> {
    /// Copies the database of an earlier release, which needs neither Raft nor a peer.
    pub(super) fn migrate(&mut self) -> Result<(), StoreError> {
        let store = self.store;
        // The bookmark says how far the migration has come, so that it continues after a restart.
        let Some(mut bookmark) = store.coverage().migration else { return Ok(()) };

        if let Some(original) = store.original() {
            bookmark = self.copy_original(&original, bookmark)?;
        } else {
            // The original is gone. Count one unreadable row, which marks the copy as incomplete.
            bookmark.unreadable_rows += 1;
        }

        if bookmark.unreadable_rows > 0 {
            store.quarantine_original()?;
        }
        self.operation = None;
        self.record_end_of_migration(bookmark)
    }

    /// Copies the original's rows from `start` on, and returns the bookmark at which the copy has ended.
    fn copy_original(&mut self, original: &Path, start: Bookmark) -> Result<Bookmark, StoreError> {
        let store = self.store;
        // Only a new migration needs room for all rows. One that resumes has already used a part of that room.
        let is_new = start.done == 0;
        let original_bytes = if is_new { original.metadata().map_or(0, |found| found.len()) } else { 0 };
        self.keeper.check_room(original_bytes / EXPECTED_SHRINKAGE)?;

        let copied = store.copy_from(original, start, &mut |bookmark, rows| {
            self.report_progress(
                HistoryState::Migrating,
                format!("copied {} of {} rows", rows.min(bookmark.total), bookmark.total),
            )?;
            self.update_coverage(|coverage| coverage.migration = Some(bookmark))
        });
        let end = match copied {
            Ok(end) => end,
            // Give up on the rest of the file; peers may have its rows. Count one unreadable row, which marks the copy as
            // incomplete.
            Err(error) if self.should_skip_file(&error) => {
                program::passing!(error, %error, "can't read the rest of the earlier release's database");
                Bookmark { unreadable_rows: start.unreadable_rows + 1, ..start }
            }
            Err(error) => return Err(error),
        };
        tracing::info!(rows = end.done, unreadable = end.unreadable_rows, "the migration has ended");
        Ok(end)
    }

    /// Records that the migration is over, and what the tasks that the original lacked count as.
    ///
    /// If the original was complete and readable, retention must have deleted those tasks, so they are waived. Otherwise
    /// they may be lost, so the node records a gap and looks for them.
    fn record_end_of_migration(&self, end: Bookmark) -> Result<(), StoreError> {
        let store = self.store;
        let was_complete = end.unreadable_rows == 0 && store.coverage().gap_after != GAP_ANYWHERE;
        // Tasks are numbered from 1, so a limit of 0 waives none.
        let waive_through = if was_complete { end.last_seq } else { 0 };
        let deleted = census::deleted_by_retention(store, waive_through)?;

        let had_no_tasks = end.last_seq == 0;
        self.update_coverage(|coverage| {
            coverage.migration = None;
            coverage.waived = coverage.waived.union(&deleted);
            if !was_complete {
                coverage.gap_after = GAP_ANYWHERE;
            } else if had_no_tasks && coverage.gap_after.is_none() {
                // The earlier release's retention had deleted every task, so the original does not show their numbers.
                // Let the next count waive every task that is absent.
                coverage.inherited_through = u64::MAX;
            }
        })
    }

    /// Discards the older copies that are not needed. The history must be complete.
    pub(super) fn release_older_copies(&self, peers: &[Peer]) -> Result<(), StoreError> {
        self.release_quarantined_databases()?;
        self.delete_original_if_safe(peers)
    }

    /// Marks the quarantined databases that are not needed as superseded, and prunes the quarantine.
    fn release_quarantined_databases(&self) -> Result<(), StoreError> {
        let quarantined = self.keeper.quarantined_databases();
        // A rebuild may have begun during this round, and still needs the database that it has set aside. A rebuild
        // interrupts the round before it moves that database. So if the round is not interrupted after the listing, that
        // database is not in the list.
        self.check_interrupted()?;

        let coverage = self.store.coverage();
        for entry in quarantined.iter().filter(|entry| coverage.supersedes(entry)) {
            if let Err(error) = quarantine::mark_superseded(entry) {
                program::passing!(warn, %error, entry = %entry.display(), "can't mark a quarantined database as superseded");
            }
        }

        let mut roots: Vec<_> = quarantined.iter().filter_map(|entry| entry.parent()).collect();
        roots.dedup();
        roots.into_iter().for_each(quarantine::prune_and_log);
        Ok(())
    }

    /// Deletes the original once every peer is upgraded and has a complete history. A node without peers waits for
    /// [`KEEP_ORIGINAL_WITHOUT_PEERS`] instead. In both cases, the new database must first pass a full read.
    fn delete_original_if_safe(&self, peers: &[Peer]) -> Result<(), StoreError> {
        let Some(original) = self.store.original() else { return Ok(()) };
        let age = self.store.migration_age().unwrap_or_default();
        let is_safe = if peers.is_empty() {
            age >= KEEP_ORIGINAL_WITHOUT_PEERS
        } else {
            peers.iter().all(|peer| matches!(peer.offer, Offer::Rows(_)) && peer.offer.is_whole())
        };
        if !is_safe {
            return Ok(());
        }

        self.store.reopen(PATIENCE)?;
        self.store.verify(|_| self.check_interrupted())?;
        self.check_interrupted()?;
        self.store.delete_original()?;
        tracing::info!(path = %original.display(), "every member is upgraded; deleted the database of the earlier release");
        Ok(())
    }
}
