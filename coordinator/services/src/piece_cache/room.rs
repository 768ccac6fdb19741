//! How much the cache may hold: its configured size, and what the disk can spare.
//!
//! Invariant: the cache stops growing well before any disk warning. A warning would start a cycle: the recovery daemon
//! cleans up, that empties the cache, and the clients fill the cache again.

use super::folder::Folder;
use api::cluster::DISK_PLENTY_BYTES;
use coordinator_config::Config;
use coordinator_node::capacity::CapacityLimits;
use std::path::Path;

// A disk counts as low when less than 15 % and less than `DISK_PLENTY_BYTES` are free. The monitor's warning ends only
// at 18 %, or at a fifth more than those bytes. So the cache leaves the smaller of these two amounts free, which is
// enough to stay clear of both thresholds.
const KEEP_FREE_PERCENT: u64 = 20;
const KEEP_FREE_BYTES: u64 = DISK_PLENTY_BYTES + DISK_PLENTY_BYTES / 4;
/// Returned files may take this much, in addition to `piece_cache_mb`.
const RETURNED_PERCENT: u64 = 25;

/// The limits on the cache's size at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    /// The configured size of the cache (`piece_cache_mb`).
    pub(super) limit_bytes: u64,
    /// The free space on the cache's disk.
    pub(super) free_bytes: u64,
    /// How much of the disk the cache must leave free.
    pub(super) keep_free_bytes: u64,
}

impl Room {
    /// The room for projects. The space of returned files counts as free, because the next trim drops those first.
    pub(super) fn for_projects(config: &Config, projects: &Folder, returned: &Folder) -> Room {
        let room = Room::measure(config, projects.path());
        Room { free_bytes: room.free_bytes.saturating_add(returned.bytes()), ..room }
    }

    /// The room for returned files.
    pub(super) fn for_returned(config: &Config, folder: &Path) -> Room {
        let room = Room::measure(config, folder);
        Room { limit_bytes: room.limit_bytes.saturating_mul(RETURNED_PERCENT) / 100, ..room }
    }

    /// Measures the disk of `folder`, which need not exist yet. Only the limit counts if the disk can't be measured.
    fn measure(config: &Config, folder: &Path) -> Room {
        let limit_bytes = limit_bytes(config);
        let place = if folder.exists() { folder } else { &config.data_dir };
        let Ok(disk) = rustix::fs::statvfs(place) else {
            return Room { limit_bytes, free_bytes: u64::MAX, keep_free_bytes: 0 };
        };

        let usable_bytes = (disk.f_blocks - disk.f_bfree + disk.f_bavail) * disk.f_frsize;
        let floor_bytes =
            CapacityLimits::of_disk(config).headroom(place).map_or(0, |(_, kept_bytes)| kept_bytes);
        Room {
            limit_bytes,
            free_bytes: disk.f_bavail * disk.f_frsize,
            keep_free_bytes: keep_free_bytes(usable_bytes, floor_bytes),
        }
    }

    /// The largest size that the disk allows for the cache, given that its current size is `held_bytes`.
    pub(super) fn disk_allows_bytes(&self, held_bytes: u64) -> u64 {
        self.free_bytes.saturating_add(held_bytes).saturating_sub(self.keep_free_bytes)
    }
}

pub(super) fn limit_bytes(config: &Config) -> u64 {
    config.piece_cache_mb.saturating_mul(1 << 20)
}

/// How much of the disk the cache must leave free. `floor_bytes` is the free space that the node needs to
/// keep accepting tasks.
fn keep_free_bytes(usable_bytes: u64, floor_bytes: u64) -> u64 {
    let clear_of_warnings = (usable_bytes / 100 * KEEP_FREE_PERCENT).min(KEEP_FREE_BYTES);
    let clear_of_floor = floor_bytes + floor_bytes / 4;
    clear_of_warnings.max(clear_of_floor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::cluster::Resources;

    #[test]
    fn a_full_cache_leaves_every_disk_clear_of_warnings_and_of_the_floor() {
        for usable_bytes in [64 << 20, 1 << 30, 20 << 30, 40 << 30, 4 << 40] {
            let free_bytes = keep_free_bytes(usable_bytes, 0);
            let resources = Resources {
                cpu_usage: 0.0,
                memory_usage: 0.0,
                disk_usage: 100.0 - free_bytes as f64 / usable_bytes as f64 * 100.0,
                memory_bytes: 0,
                memory_total_bytes: 0,
                disk_free_bytes: free_bytes,
                disk_total_bytes: usable_bytes,
                data_dir_bytes: 0,
                open_fds: 0,
                max_fds: 0,
                threads: 0,
            };
            assert!(!crate::health::disk_is_short(&resources), "{usable_bytes}");

            let high_floor_bytes = usable_bytes / 2;
            assert!(keep_free_bytes(usable_bytes, high_floor_bytes) > high_floor_bytes);
        }
    }
}
