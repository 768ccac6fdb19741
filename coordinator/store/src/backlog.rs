//! The queue between the applier and the writer, which is bounded in effects and in bytes.
//!
//! The *applier* applies log entries to the state machine. An entry's *effects* are the changes that it caused, which
//! the *writer* thread stores. The entries that it writes in one transaction are a *batch*.
//!
//! Effects that don't fit into the queue are dropped. The store is then *stale*, and needs a *rebuild*, which fills the
//! database from the state machine instead of from the queue.

use super::RebuildJob;
use super::effects::{Entry, text_bytes};
use super::maintenance::ChoreRequest;
use super::row::STEP_BYTES;
use coordinator_core::machine::Effect;
use std::collections::VecDeque;
use std::time::Instant;

/// The most bytes of text that may wait to be written.
pub(super) const BACKLOG_BYTES: u64 = 160 << 20;
/// If more bytes than this are waiting, clients are slowed down. The rest of `BACKLOG_BYTES` is left for entries that
/// are already in the log.
const CROWDED_BYTES: u64 = 32 << 20;
/// The approximate number of effects in a full batch.
const BATCH_EFFECTS: usize = 20_000;

/// The bytes of text that these effects keep in memory.
pub(super) fn bytes_of(effects: &[Effect]) -> u64 {
    effects.iter().map(text_bytes).sum()
}

/// What waits for the writer.
#[derive(Default)]
pub(super) struct Backlog {
    pub(super) entries: VecDeque<Entry>,
    /// The number of effects in `entries`.
    pub(super) effects: usize,
    /// The bytes of text in `entries`.
    pub(super) bytes: u64,
    /// When the applier began to wait for room. It is cleared whenever the writer takes a batch.
    pub(super) full_since: Option<Instant>,
    /// Whether the writer is running a rebuild.
    pub(super) rebuilding: bool,
    /// A rebuild that the writer has not begun yet.
    pub(super) rebuild: Option<RebuildJob>,
    /// The chores, such as a compaction, that wait for the writer.
    pub(super) chores: VecDeque<ChoreRequest>,
    /// Whether the writer must leave the entries in the queue, because a caller is preparing a rebuild.
    pub(super) held: bool,
    /// The highest log index that the store has been given.
    pub(super) appended_index: u64,
    /// The highest log index whose effects were dropped, or 0 if none were.
    pub(super) dropped_through: u64,
    /// The number of effects that were dropped since the last rebuild.
    pub(super) dropped_effects: u64,
    /// The number of callers that wait for an index. While any caller waits, the writer writes without delay.
    pub(super) waiting_callers: usize,
    /// Whether a caller waits for the file to record the applied index.
    pub(super) flush_wanted: bool,
    /// Whether the writer has been asked to finish its work and end.
    pub(super) closing: bool,
}

impl Backlog {
    /// Whether effects were dropped, so that the database needs a rebuild.
    pub(super) fn stale(&self) -> bool {
        self.dropped_through > 0
    }

    pub(super) fn is_rebuilding(&self) -> bool {
        self.rebuilding || self.rebuild.is_some()
    }

    pub(super) fn has_full_batch(&self) -> bool {
        self.effects >= BATCH_EFFECTS || self.bytes >= STEP_BYTES
    }

    /// Whether the queue is so long that clients should be slowed down. `most_effects` is the queue's capacity.
    pub(super) fn is_crowded(&self, most_effects: usize) -> bool {
        self.bytes > CROWDED_BYTES || self.effects > most_effects / 2
    }

    /// Whether a few more large entries would overflow the queue, whose capacity is `most_effects`.
    pub(super) fn is_nearly_full(&self, most_effects: usize) -> bool {
        self.bytes > BACKLOG_BYTES / 2 || self.effects > most_effects / 4 * 3
    }

    /// Takes the next batch out of the queue. An entry is never split.
    pub(super) fn take_batch(&mut self) -> Vec<Entry> {
        // During a hold, a stale store queues entries that follow the dropped ones, because a rebuild will fill the gap.
        // If the store closes before that rebuild, writing those entries would hide the gap.
        if self.closing && self.held && self.stale() {
            self.drop_all();
        }

        let mut batch = Vec::new();
        let mut effects = 0;
        let mut bytes = 0;
        while effects < BATCH_EFFECTS
            && bytes < STEP_BYTES
            && let Some((index, entry_effects)) = self.entries.pop_front()
        {
            effects += entry_effects.len();
            bytes += bytes_of(&entry_effects);
            batch.push((index, entry_effects));
        }

        self.effects -= effects;
        self.bytes -= bytes;
        self.full_since = None;
        batch
    }

    /// Puts back a batch that could not be written, and divides all entries between the waiting rebuild and the queue.
    ///
    /// The rebuild gets the entries up to its index. It needs them because it reads the state machine, which may have
    /// dropped their tasks already. Later entries stay in the queue.
    ///
    /// If no rebuild is waiting, the store is closing, and the batch is dropped together with all later entries. Writing
    /// those would record an index beyond the batch, and the next start would not apply the batch again.
    pub(super) fn give_back(&mut self, batch: Vec<Entry>) {
        let Some(job) = &mut self.rebuild else {
            self.drop_all();
            return;
        };

        let all = batch.into_iter().chain(job.unwritten.drain(..)).chain(self.entries.drain(..));
        let (for_rebuild, later): (Vec<_>, Vec<_>) = all.partition(|(index, _)| *index <= job.index);

        self.effects = later.iter().map(|(_, effects)| effects.len()).sum();
        self.bytes = later.iter().map(|(_, effects)| bytes_of(effects)).sum();
        job.unwritten = for_rebuild;
        self.entries = later.into();
    }

    /// Drops every entry, which makes the store stale.
    pub(super) fn drop_all(&mut self) {
        // The index is at least 1, because 0 would mean that the store is not stale.
        self.dropped_through = self.dropped_through.max(self.appended_index).max(1);
        self.dropped_effects += self.effects as u64;
        self.entries.clear();
        self.effects = 0;
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_entry_is_written_after_a_batch_that_was_given_up() {
        let mut backlog = Backlog { appended_index: 1, closing: true, ..Backlog::default() };
        backlog.entries.push_back((1, Vec::new()));
        let failed = backlog.take_batch();
        backlog.entries.push_back((2, Vec::new()));
        backlog.appended_index = 2;

        backlog.give_back(failed);

        assert!(backlog.take_batch().is_empty());
        assert!(backlog.stale(), "a stale store takes no later entries");
    }

    #[test]
    fn closing_during_a_hold_writes_no_entry_behind_dropped_ones() {
        for (dropped_through, written) in [(0, 1), (1, 0)] {
            let mut backlog = Backlog { dropped_through, held: true, closing: true, ..Backlog::default() };
            backlog.entries.push_back((2, Vec::new()));
            backlog.appended_index = 2;

            assert_eq!(backlog.take_batch().len(), written, "dropped through {dropped_through}");
        }
    }
}
