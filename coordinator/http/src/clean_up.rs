//! Frees the descriptors, disk space and memory that are the node's own.
//!
//! Deleting comes first. A snapshot and a compaction need space before they free any. So on a disk that is too full
//! for new tasks the snapshot gets a few seconds at most, and a disk that takes no writes at all gets neither.

use crate::App;
use crate::problem::ApiResult;
use crate::routes::admin::{SNAPSHOT_LIMIT, blocking};
use api::admin::CleanedUp;
use api::service::Reason;
use axum::Json;
use coordinator_node::capacity::{CapacityLimits, DiskLevel, give_memory_back};
use coordinator_node::operations::Operation;
use coordinator_node::raft::data_dir::quarantines;
use coordinator_node::raft::log::FILE_BYTES;
use coordinator_node::raft::snapshots::SnapshotName;
use coordinator_services::health::disk_is_short;
use coordinator_store::quarantine::{bytes_in, prune};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const FULL_DISK_LIMIT: Duration = Duration::from_secs(3);
/// How long a call waits for the log to be truncated behind its snapshot.
const TRUNCATION_LIMIT: Duration = Duration::from_secs(5);
/// How long copying the database may take.
const COMPACTION_LIMIT: Duration = Duration::from_secs(3600);

/// Raises the soft limit to the hard one. Returns what was done, if anything.
pub(crate) fn raise_descriptor_limit() -> Option<String> {
    let limit = getrlimit(Resource::Nofile);
    let (soft, hard) = limit.current.zip(limit.maximum).filter(|(soft, hard)| soft < hard)?;
    Some(match setrlimit(Resource::Nofile, Rlimit { current: Some(hard), ..limit }) {
        Ok(()) => format!("raised the limit of open files from {soft} to {hard}"),
        Err(error) => format!("can't raise the limit of open files: {error}"),
    })
}

pub(crate) async fn clean_up(
    app: App,
    operation: Operation,
    mut steps: Vec<String>,
) -> ApiResult<Json<CleanedUp>> {
    let worker = app.clone();
    let (bytes_before, deleted) =
        blocking(move || (bytes_in(&worker.config.data_dir), delete_files(&worker))).await?;
    steps.extend(deleted);
    let log_before = bytes_under(&app, &["raft"]).await;
    let snapshot = match app.node.disk_obstacle() {
        None => snapshot_and_truncate(&app, SNAPSHOT_LIMIT).await,
        Some(_) if is_at_floor(&app) => snapshot_and_truncate(&app, FULL_DISK_LIMIT).await,
        Some(obstacle) => Err(obstacle.detail),
    };
    steps.push(match snapshot {
        Ok(name) => {
            let (before, after) = (mebibytes(log_before), mebibytes(bytes_under(&app, &["raft"]).await));
            format!("took a snapshot at index {}; the log went from {before} to {after}", name.index)
        }
        Err(why) => format!("no snapshot: {why}"),
    });
    operation.says("deleting old history and freeing memory");
    blocking(move || {
        steps.extend(shrink_database(&app));
        give_memory_back();
        steps.push("returned unused memory to the system".into());
        let bytes_after = bytes_in(&app.config.data_dir);
        tracing::info!(?steps, bytes_before, bytes_after, "cleaned up resources");
        Json(CleanedUp { steps, bytes_before, bytes_after })
    })
    .await
}

/// Takes a snapshot, and frees the space of what it replaces. A small log stays for the peers that lag.
pub(crate) async fn snapshot_and_truncate(app: &App, limit: Duration) -> Result<SnapshotName, String> {
    let name = app.node.snapshot_now(limit).await?;
    if bytes_under(app, &["raft", "snapshots"]).await > FILE_BYTES {
        app.node.free_space_behind(&name, TRUNCATION_LIMIT).await;
    }
    Ok(name)
}

/// The size of these folders of the data directory.
async fn bytes_under(app: &App, folders: &[&str]) -> u64 {
    let folders: Vec<_> = folders.iter().map(|name| app.config.data_dir.join(name)).collect();
    blocking(move || folders.iter().map(|folder| bytes_in(folder)).sum()).await.unwrap_or(0)
}

/// Whether the disk is too full for new tasks, but still takes the node's own writes.
fn is_at_floor(app: &App) -> bool {
    app.node.disk_obstacle().is_some_and(|obstacle| obstacle.reason == Reason::DiskFull)
        && app.node.capacity().disk() == DiskLevel::ReadOnly
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

fn delete_files(app: &App) -> Vec<String> {
    let mut steps = Vec::new();
    for root in quarantines(&app.config) {
        match prune(&root) {
            Ok(0) => {}
            Ok(gone) => steps
                .push(format!("quarantine: deleted the {gone} oldest folders, which exceeded its limits")),
            Err(error) => steps.push(format!("quarantine: {error}")),
        }
    }
    let full = app.node.disk_obstacle().is_some_and(|obstacle| obstacle.reason == Reason::DiskFull);
    if let Some(log_file) = &app.config.log_file
        && (full || disk_is_short(&app.sampler.resources()))
    {
        let gone = delete_rotated(
            log_file,
            app.live.config().log_backup_count,
            app.node.capacity().fullest_folder(),
        );
        steps.push(format!("deleted {gone} rotated log files"));
    }
    steps
}

/// Deletes the backups that the node's own rotation makes, if that frees space for `folder`.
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

fn shrink_database(app: &App) -> Vec<String> {
    if (app.node.disk_obstacle().is_some() && !is_at_floor(app)) || app.store.health().blocked {
        return vec![
            "skipped the database: it can't be written now; free some space by hand, and clean up again"
                .into(),
        ];
    }
    let rows = app.integrity.prune(&CancellationToken::new());
    let outcome = match checkpoint_and_compact(app) {
        Ok(0) => "checkpointed the database and dropped its caches".into(),
        Ok(freed) => format!("compacted the database, which freed {}", mebibytes(freed)),
        Err(why) => why,
    };
    vec![format!("deleted {rows} rows of history past their retention"), outcome]
}

/// Returns the bytes that were freed.
fn checkpoint_and_compact(app: &App) -> Result<u64, String> {
    app.store.reopen(SNAPSHOT_LIMIT).map_err(|error| format!("can't checkpoint the database: {error}"))?;
    // A copy takes memory, which is the greater need unless the disk is short too.
    if app.node.capacity().memory_short() && !disk_is_short(&app.sampler.resources()) {
        return Ok(0);
    }
    let reserve_bytes = CapacityLimits::of(&app.live.config()).reserve_bytes;
    app.store.compact(reserve_bytes, COMPACTION_LIMIT).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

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
