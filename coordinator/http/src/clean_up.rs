//! Frees the descriptors, disk space and memory that are the node's own.
//!
//! Deleting comes first. A snapshot and a checkpoint need space before they free any, so on a disk that takes no
//! writes the snapshot gets a few seconds at most, and the database is left alone.

use crate::App;
use crate::admin::{SNAPSHOT_LIMIT, blocking};
use crate::health::disk_is_short;
use crate::problem::ApiResult;
use api::admin::CleanedUp;
use api::service::Reason;
use axum::Json;
use coordinator_node::capacity::{DiskLevel, give_memory_back};
use coordinator_node::operations::Operation;
use coordinator_node::raft::data_dir::quarantines;
use coordinator_store::quarantine::{bytes_in, prune};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const FULL_DISK_LIMIT: Duration = Duration::from_secs(3);
/// With a log of up to this size, a snapshot is taken even if no entry can be purged.
const SMALL_LOG_BYTES: u64 = 8 << 20;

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
    let log = app.config.data_dir.join("raft");
    let log_bytes = async || {
        let log = log.clone();
        blocking(move || bytes_in(&log)).await
    };
    let log_before = log_bytes().await?;
    let (view, kept) = (app.node.view(), app.live.config().snapshot_threshold);
    let snapshot = match app.node.disk_obstacle() {
        _ if view.last_index.saturating_sub(view.first_index) < kept && log_before > SMALL_LOG_BYTES => {
            Err(format!(
                "it would only take space, as the log keeps its last {kept} entries (`snapshot_threshold`)"
            ))
        }
        None => app.node.snapshot_now(SNAPSHOT_LIMIT).await,
        Some(full)
            if full.reason == Reason::DiskFull && app.node.capacity().disk() == DiskLevel::ReadOnly =>
        {
            app.node.snapshot_now(FULL_DISK_LIMIT).await
        }
        Some(obstacle) => Err(obstacle.detail),
    };
    steps.push(match snapshot {
        Ok(name) => {
            let freed = log_before.saturating_sub(log_bytes().await?);
            format!(
                "took a snapshot at index {}; purging the log freed {freed} of its {log_before} bytes",
                name.index
            )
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
    if app.node.disk_obstacle().is_some() || app.store.health().blocked {
        return vec!["skipped the database: it can't be written now".into()];
    }
    let rows = app.integrity.prune(app.config.db_retention_rows, &CancellationToken::new());
    let checkpoint = match app.store.reopen(SNAPSHOT_LIMIT) {
        Ok(_) => "checkpointed the database and dropped its caches".into(),
        Err(error) => format!("can't checkpoint the database: {error}"),
    };
    vec![format!("deleted {rows} rows of history past their retention"), checkpoint]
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
