//! Migrates the database of an earlier release, and discards older copies of the history once they are not needed.
//!
//! The *original* is the database that the earlier release wrote. The other older copies are databases in quarantine.

use super::{PATIENCE, Peer, Round};
use crate::history::{census, fetch::Offer};
use api::history::HistoryState;
use coordinator_store::{StoreError, quarantine};
use std::time::Duration;

/// How long a node without peers keeps the original.
const SOLE_ORIGINAL: Duration = Duration::from_secs(86_400);
/// A migration starts only if the disk has room for the original's size divided by this number. For comparison,
/// build logs shrink to a sixth of their size.
const EXPECTED_SHRINKAGE: u64 = 4;

impl Round<'_> {
    /// Copies the database of an earlier release, which needs neither Raft nor a peer.
    pub(super) fn migrate(&mut self) -> Result<(), StoreError> {
        let store = self.store;
        // The bookmark says how far the migration has come, so that it continues after a restart.
        let Some(mut bookmark) = store.coverage().migration else { return Ok(()) };

        if let Some(original) = store.original() {
            let bytes =
                if bookmark.done == 0 { original.metadata().map_or(0, |found| found.len()) } else { 0 };
            self.keeper.check_room(bytes / EXPECTED_SHRINKAGE)?;
            let copied = store.copy_from(&original, bookmark, &mut |bookmark, rows| {
                self.report_progress(
                    HistoryState::Migrating,
                    format!("copied {} of {} rows", rows.min(bookmark.total), bookmark.total),
                )?;
                self.update_coverage(|coverage| coverage.migration = Some(bookmark))
            });
            match copied {
                Ok(end) => bookmark = end,
                // Give up on the rest of the file. Peers may have the rows that can't be read here.
                Err(error) if self.should_skip_file(&error) => {
                    program::passing!(error, %error, "can't read the rest of the earlier release's database");
                    bookmark.unreadable_rows += 1;
                }
                Err(error) => return Err(error),
            }
            tracing::info!(
                rows = bookmark.done,
                unreadable = bookmark.unreadable_rows,
                "the migration has ended"
            );
        } else {
            // The original is gone, so the rest of it counts as unreadable.
            bookmark.unreadable_rows += 1;
        }

        if bookmark.unreadable_rows > 0 {
            store.quarantine_original()?;
        }
        self.operation = None;

        // Waive absent tasks only if the original was complete and readable, because then retention must have deleted
        // them. Otherwise they may be lost, and the node has to look for them.
        // A gap after index 0 means that any row may be lacking.
        let was_whole = bookmark.unreadable_rows == 0 && store.coverage().gap_after != Some(0);
        let deleted = census::deleted_by_retention(store, if was_whole { bookmark.last_seq } else { 0 })?;
        self.update_coverage(|coverage| {
            coverage.migration = None;
            coverage.waived = coverage.waived.union(&deleted);
            if !was_whole {
                coverage.gap_after = Some(0);
            } else if bookmark.last_seq == 0 && coverage.gap_after.is_none() {
                // The earlier release's retention had deleted every task, so the next count waives all absent tasks.
                coverage.inherited_through = u64::MAX;
            }
        })
    }

    /// Marks the quarantined databases that are not needed, so that they can be pruned, and deletes the original when
    /// that is safe. The history must be complete.
    pub(super) fn release_older_copies(&self, peers: &[Peer]) -> Result<(), StoreError> {
        let quarantined = self.keeper.last_copies();
        // This check must follow the listing. A rebuild changes the generation before it sets a database aside, so
        // the list then holds no database that a new rebuild still needs.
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

        // Delete the original once every peer is upgraded and has a complete history. A node without peers waits for
        // `SOLE_ORIGINAL` instead. In both cases, the new database must first pass a full read.
        let Some(original) = self.store.original() else { return Ok(()) };
        let age = self.store.migration_age().unwrap_or_default();
        let are_upgraded =
            peers.iter().all(|peer| matches!(peer.offer, Offer::Rows(_)) && peer.offer.is_whole());
        if are_upgraded && (!peers.is_empty() || age >= SOLE_ORIGINAL) {
            self.store.reopen(PATIENCE)?;
            self.store.verify(|_| self.check_interrupted())?;
            self.check_interrupted().and_then(|()| self.store.delete_original())?;
            tracing::info!(path = %original.display(), "every member is upgraded; deleted the database of the earlier release");
        }
        Ok(())
    }
}
