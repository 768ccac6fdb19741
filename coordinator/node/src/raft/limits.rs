//! Limits of the Raft side that a reload of the config may change while the threads run.

use coordinator_config::Config;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// This many bytes of log count as much as `snapshot_threshold` entries, so that large entries can't fill the disk.
pub const THRESHOLD_BYTES: u64 = 128 << 20;

/// The current limits. The threads read them at each use, so a reload takes effect at once.
#[derive(Debug)]
pub struct RaftLimits {
    batch_commands: AtomicUsize,
    snapshot_threshold_entries: AtomicU64,
    max_log_entries: AtomicU64,
    /// The average size of the entries before the newest snapshot.
    average_entry_bytes: AtomicU64,
    /// Entries up to this index are not kept for peers, because a repair has asked for their disk space.
    released_index: AtomicU64,
    /// Whether addresses in commands need `https://`. No reload changes it.
    pub(crate) uses_tls: bool,
}

impl RaftLimits {
    /// Takes the initial limits from the config.
    pub fn new(config: &Config) -> RaftLimits {
        RaftLimits {
            batch_commands: AtomicUsize::new(config.max_batch_size),
            snapshot_threshold_entries: AtomicU64::new(config.snapshot_threshold),
            max_log_entries: AtomicU64::new(config.max_log_size),
            average_entry_bytes: AtomicU64::new(0),
            released_index: AtomicU64::new(0),
            uses_tls: config.enable_tls,
        }
    }

    /// Takes the limits from a reloaded config.
    pub fn set(&self, config: &Config) {
        self.batch_commands.store(config.max_batch_size, Ordering::Relaxed);
        self.snapshot_threshold_entries.store(config.snapshot_threshold, Ordering::Relaxed);
        self.max_log_entries.store(config.max_log_size, Ordering::Relaxed);
    }

    /// The most commands that are packed into one entry.
    pub fn batch_commands(&self) -> usize {
        self.batch_commands.load(Ordering::Relaxed)
    }

    /// The node wants a new snapshot once the log has grown by this many entries.
    pub fn snapshot_threshold_entries(&self) -> u64 {
        self.snapshot_threshold_entries.load(Ordering::Relaxed)
    }

    /// Notes how much the log grew between the last two snapshots.
    pub fn note_growth(&self, entries: u64, bytes: u64) {
        if let Some(average) = bytes.checked_div(entries) {
            self.average_entry_bytes.store(average, Ordering::Relaxed);
        }
    }

    /// How many entries before a snapshot are kept, so that a peer that lags a little needs no snapshot.
    fn kept_entries(&self) -> u64 {
        let entries_within_byte_limit =
            THRESHOLD_BYTES / self.average_entry_bytes.load(Ordering::Relaxed).max(1);
        self.snapshot_threshold_entries().min(entries_within_byte_limit)
    }

    /// Keeps no entry up to `index` for peers. A peer that lacks such entries gets a snapshot.
    pub fn release(&self, index: u64) {
        self.released_index.store(index, Ordering::Relaxed);
    }

    /// The last entry that need not be kept for peers, given a snapshot at `snapshot_index`. For example, with a
    /// snapshot at 5,000 and 1,000 kept entries, this is 4,000, unless `release` has freed more.
    pub fn last_unkept(&self, snapshot_index: u64) -> u64 {
        let released = self.released_index.load(Ordering::Relaxed);
        snapshot_index.saturating_sub(self.kept_entries()).max(released.min(snapshot_index))
    }

    /// The node takes a new snapshot in any case once the log has grown by this many entries.
    pub fn max_log_entries(&self) -> u64 {
        self.max_log_entries.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_entries_stay_behind_a_snapshot_if_they_are_large() {
        let config = serde_json::json!({"node_id": "n1", "data_dir": "d", "host": "127.0.0.1",
            "enable_redundancy": false, "snapshot_threshold": 1000});
        let limits = RaftLimits::new(&serde_json::from_value(config).unwrap());
        for (entries, bytes, kept) in
            [(0, 0, 1_000), (100, 400 << 20, 32), (0, 0, 32), (2_000, 1 << 20, 1_000)]
        {
            limits.note_growth(entries, bytes);
            assert_eq!(limits.kept_entries(), kept);
        }
    }
}
