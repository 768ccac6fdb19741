//! Frees file descriptors, disk space and memory that the node itself uses.
//!
//! Files are deleted first, because a snapshot and a compaction need space before they free any. On a disk that is
//! too full for new tasks, the snapshot gets a few seconds at most. On a disk that takes no writes at all, both the
//! snapshot and the compaction are skipped. A database with damaged content is left alone.

use crate::health::{Sampler, disk_is_short};
use crate::integrity::{Integrity, Present, PruneObstacle, Pruned};
use crate::piece_cache::PieceCache;
use api::admin::CleanedUp;
use api::service::Reason;
use coordinator_config::Config;
use coordinator_config::live::Live;
use coordinator_node::Node;
use coordinator_node::capacity::{CapacityLimits, DiskLevel, give_memory_back};
use coordinator_node::operations::Operation;
use coordinator_node::raft::data_dir::quarantines;
use coordinator_node::raft::log::FILE_BYTES;
use coordinator_node::raft::snapshots::SnapshotName;
use coordinator_store::quarantine::{bytes_in, prune};
use coordinator_store::{Store, StoreHealth};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, spawn_blocking};

/// How long a snapshot, or a checkpoint of the database, may take.
pub const SNAPSHOT_LIMIT: Duration = Duration::from_secs(300);
/// How long a snapshot may take on a disk that is too full for new tasks.
const FULL_DISK_LIMIT: Duration = Duration::from_secs(3);
/// How long a call waits for the log to be truncated up to the new snapshot.
const TRUNCATION_LIMIT: Duration = Duration::from_secs(5);
/// How long a compaction may go without progress in copying the database.
const COMPACTION_LIMIT: Duration = Duration::from_secs(3600);

/// Raises the soft limit of open files to the hard limit. Returns what was done, if anything.
pub fn raise_descriptor_limit() -> Option<String> {
    let limit = getrlimit(Resource::Nofile);
    let (soft, hard) = limit.current.zip(limit.maximum).filter(|(soft, hard)| soft < hard)?;
    Some(match setrlimit(Resource::Nofile, Rlimit { current: Some(hard), ..limit }) {
        Ok(()) => format!("raised the limit of open files from {soft} to {hard}"),
        Err(error) => format!("can't raise the limit of open files: {error}"),
    })
}

/// Frees a node's resources on request.
pub struct CleanUp {
    node: Node,
    store: Arc<Store>,
    integrity: Integrity,
    sampler: Sampler,
    piece_cache: Arc<PieceCache>,
    /// The config at the start, which names the files in use.
    config: Arc<Config>,
    /// The current config, which a reload may change.
    live: Live,
}

impl CleanUp {
    pub fn new(
        node: Node,
        store: Arc<Store>,
        integrity: Integrity,
        sampler: Sampler,
        piece_cache: Arc<PieceCache>,
        live: Live,
    ) -> CleanUp {
        CleanUp { node, store, integrity, sampler, piece_cache, config: live.config(), live }
    }

    /// Runs every step of the clean-up. `steps` lists what the caller has done already.
    ///
    /// `by_hand` says that an operator asked. Only then is a jump of the clock accepted as the right date, because
    /// a daemon can't know whether the date is right.
    pub async fn run(
        self: Arc<Self>,
        operation: Operation,
        mut steps: Vec<String>,
        by_hand: bool,
    ) -> Result<CleanedUp, JoinError> {
        let clean_up = Arc::clone(&self);
        let (bytes_before, deleted) =
            spawn_blocking(move || (bytes_in(&clean_up.config.data_dir), clean_up.delete_files())).await?;
        steps.extend(deleted);

        let log_bytes_before = self.bytes_under(&["raft"]).await;
        let snapshot = match self.node.disk_obstacle() {
            None => self.snapshot_and_truncate(SNAPSHOT_LIMIT).await,
            Some(_) if self.is_full_but_writable() => self.snapshot_and_truncate(FULL_DISK_LIMIT).await,
            Some(obstacle) => Err(obstacle.detail),
        };
        steps.push(match snapshot {
            Ok(name) => {
                let before = program::units::bytes(log_bytes_before);
                let after = program::units::bytes(self.bytes_under(&["raft"]).await);
                format!("took a snapshot at index {}; the log went from {before} to {after}", name.index)
            }
            Err(why) => format!("no snapshot: {why}"),
        });

        operation.set_detail("deleting old history and freeing memory");
        spawn_blocking(move || {
            steps.extend(self.shrink_database(&operation, by_hand));
            give_memory_back();
            steps.push("returned unused memory to the system".into());
            let bytes_after = bytes_in(&self.config.data_dir);
            tracing::info!(?steps, bytes_before, bytes_after, "cleaned up resources");
            CleanedUp { steps, bytes_before, bytes_after }
        })
        .await
    }

    /// Takes a snapshot, and deletes the log entries and older snapshots that it replaces. If the log and the snapshots
    /// take little space, nothing is deleted, so that lagging peers can still catch up from the log.
    pub async fn snapshot_and_truncate(&self, limit: Duration) -> Result<SnapshotName, String> {
        let name = self.node.snapshot_now(limit).await?;
        if self.bytes_under(&["raft", "snapshots"]).await > FILE_BYTES {
            self.node.free_space_behind(&name, TRUNCATION_LIMIT).await;
        }
        Ok(name)
    }

    /// The size of these folders of the data directory.
    async fn bytes_under(&self, folders: &[&str]) -> u64 {
        let folders: Vec<_> = folders.iter().map(|name| self.config.data_dir.join(name)).collect();
        spawn_blocking(move || folders.iter().map(|folder| bytes_in(folder)).sum()).await.unwrap_or(0)
    }

    /// Whether the disk is too full for new tasks, but still takes the node's own writes.
    fn is_full_but_writable(&self) -> bool {
        self.node.disk_obstacle().is_some_and(|obstacle| obstacle.reason == Reason::DiskFull)
            && self.node.capacity().disk() == DiskLevel::ReadOnly
    }

    /// Prunes the quarantine. If the disk is short of space, also empties the piece cache and deletes rotated logs.
    /// Returns a sentence for each step.
    fn delete_files(&self) -> Vec<String> {
        let mut steps = Vec::new();
        let is_full = self.node.disk_obstacle().is_some_and(|obstacle| obstacle.reason == Reason::DiskFull);
        let needs_space = is_full || disk_is_short(&self.sampler.resources());

        // The cache goes first, because clients can send all of it again.
        if needs_space {
            let freed_bytes = self.piece_cache.empty_for(self.node.capacity().fullest_folder());
            if freed_bytes > 0 {
                steps.push(format!(
                    "emptied the cache of project files, which freed {}",
                    program::units::bytes(freed_bytes)
                ));
            }
        }

        for root in quarantines(&self.config) {
            match prune(&root) {
                Ok(0) => {}
                Ok(gone) => steps.push(format!(
                    "quarantine: deleted the {gone} oldest folders, which exceeded its limits"
                )),
                Err(error) => steps.push(format!("quarantine: {error}")),
            }
        }

        if let Some(log_file) = &self.config.log_file
            && needs_space
        {
            let gone = delete_rotated(
                log_file,
                self.live.config().log_backup_count,
                self.node.capacity().fullest_folder(),
            );
            steps.push(format!("deleted {gone} rotated log files"));
        }
        steps
    }

    /// Deletes old history and compacts the database. Returns a sentence for each step.
    fn shrink_database(&self, operation: &Operation, by_hand: bool) -> Vec<String> {
        let disk_takes_no_writes = self.node.disk_obstacle().is_some() && !self.is_full_but_writable();
        if let Some(why) = reason_to_skip_database(disk_takes_no_writes, &self.store.health()) {
            return vec![format!("skipped the database: {why}")];
        }

        let mut steps = Vec::new();
        if by_hand {
            if let Present::Jumped { wall_ms, .. } = self.integrity.check_clocks() {
                let date = coordinator_core::machine::wall(wall_ms).strftime("%Y-%m-%d");
                steps.push(format!("accepted {date} as today's date, although the clock had jumped"));
            }
            self.integrity.confirm_clock();
        }

        let current_time = self.integrity.check_clocks();
        let progress = |rows| operation.set_detail(format!("deleted {rows} rows of old history"));
        let pruned = self.integrity.prune(current_time, operation.token(), progress);

        steps.push(describe_pruning(pruned));
        match current_time {
            Present::Known(_) => {}
            Present::Jumped { .. } => steps.push(
                "kept history that looks too old: the clock has jumped, and no operator has confirmed it"
                    .into(),
            ),
            Present::Unknown => steps.push(
                "deleted nothing for its age: the clocks of a majority of the voters can't be read".into(),
            ),
        }

        steps.push(match self.checkpoint_and_compact(operation) {
            Ok(0) => "checkpointed the database and dropped its caches".into(),
            Ok(freed) => format!("compacted the database, which freed {}", program::units::bytes(freed)),
            Err(why) => why,
        });
        steps
    }

    /// Checkpoints the database and compacts it. Returns the number of bytes that the compaction freed.
    fn checkpoint_and_compact(&self, operation: &Operation) -> Result<u64, String> {
        self.store
            .reopen(SNAPSHOT_LIMIT)
            .map_err(|error| format!("can't checkpoint the database: {error}"))?;
        // Compacting copies the database, which takes memory. Skip it if memory is short, unless the disk is short
        // too.
        if self.node.capacity().memory_short() && !disk_is_short(&self.sampler.resources()) {
            return Ok(0);
        }
        let reserve_bytes = CapacityLimits::of(&self.live.config()).reserve_bytes;
        let progress = |bytes| {
            operation.set_detail(format!("compacting the database: copied {}", program::units::bytes(bytes)))
        };
        self.store.compact(reserve_bytes, COMPACTION_LIMIT, progress).map_err(|error| error.to_string())
    }
}

/// Says how much old history was deleted, and why not all of it.
fn describe_pruning(Pruned { rows, obstacle }: Pruned) -> String {
    let deleted = format!("deleted {rows} rows of history past their retention");
    let why = match obstacle {
        None => return deleted,
        Some(PruneObstacle::CopyingHistory) => {
            "the node is still copying its history; clean up again afterwards".into()
        }
        Some(PruneObstacle::Unhealthy(detail)) => format!("the database is unhealthy: {detail}"),
        Some(PruneObstacle::Failed(error)) => error,
        Some(PruneObstacle::Cancelled) => "the clean-up was cancelled".into(),
    };
    if rows == 0 {
        format!("can't delete old history: {why}")
    } else {
        format!("{deleted}, and then stopped: {why}")
    }
}

/// Deletes the node's rotated log files (`LOG.1`, `LOG.2`, ...) that are on the same file system as `folder`.
/// Returns how many were deleted.
fn delete_rotated(log_file: &Path, backup_count: u32, folder: &Path) -> usize {
    let device = folder.metadata().ok().map(|found| found.dev());
    (1..=backup_count)
        .map(|number| format!("{}.{number}", log_file.display()))
        .filter(|path| {
            std::fs::symlink_metadata(path).is_ok_and(|found| found.is_file() && Some(found.dev()) == device)
        })
        .filter(|path| std::fs::remove_file(path).is_ok())
        .count()
}

/// Says why no history can be deleted from the database now, and what to do. Returns `None` if some can.
fn reason_to_skip_database(disk_takes_no_writes: bool, store: &StoreHealth) -> Option<&'static str> {
    if disk_takes_no_writes || store.blocked {
        Some("it can't be written now; free some space by hand, and clean up again")
    } else if store.unusable {
        Some("it is damaged, and must be rebuilt first; if the disk is nearly full, free some space by hand")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_that_is_blocked_or_damaged_is_skipped_with_the_reason() {
        let healthy = StoreHealth { healthy: true, ..StoreHealth::default() };
        assert_eq!(reason_to_skip_database(false, &healthy), None);
        assert!(reason_to_skip_database(true, &healthy).unwrap().contains("can't be written"));

        let blocked = StoreHealth { blocked: true, ..StoreHealth::default() };
        assert!(reason_to_skip_database(false, &blocked).unwrap().contains("can't be written"));

        let damaged = StoreHealth { damaged: true, unusable: true, ..StoreHealth::default() };
        assert!(reason_to_skip_database(false, &damaged).unwrap().contains("must be rebuilt"));
    }

    #[test]
    fn a_deletion_that_could_not_run_gives_the_reason_instead_of_a_count() {
        let unhealthy = |rows| Pruned { rows, obstacle: Some(PruneObstacle::Unhealthy("rebuilding".into())) };

        assert_eq!(
            describe_pruning(unhealthy(0)),
            "can't delete old history: the database is unhealthy: rebuilding"
        );
        let partial = describe_pruning(unhealthy(7));
        assert!(partial.starts_with("deleted 7 rows") && partial.ends_with("rebuilding"), "{partial}");
    }

    #[test]
    fn only_its_own_rotated_logs_are_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let files = ["n.log", "n.log.1.gz", "n.log.2026", "other.log.1", "n.log.1", "n.log.3"]
            .map(|name| folder.path().join(name));
        files.iter().for_each(|file| std::fs::write(file, "lines").unwrap());
        assert_eq!(delete_rotated(&files[0], 3, Path::new("/proc")), 0, "another file system");
        assert_eq!(delete_rotated(&files[0], 3, folder.path()), 2);
        assert_eq!(files.map(|file| file.exists()), [true, true, true, true, false, false]);
    }
}
