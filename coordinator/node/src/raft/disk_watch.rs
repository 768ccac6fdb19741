//! Finds out whether a write to the log would reach the disk, even while the node has nothing to write.
//!
//! A process keeps writing into a file that was deleted or moved, and every sync succeeds. So a thread checks that the
//! log's paths still lead to the files that the engine (the raft-engine library, which stores the log) has open. The
//! thread also *probes* the disk: it syncs one block of an unnamed file beside the log, which shows a used-up quota, a
//! read-only file system and a disk that hangs.
//!
//! As long as no log file is missing, the thread also rewrites an `identity.json` that was deleted or changed.

use super::bootstrap::Bootstrap;
use super::log::WriterProgress;
use super::{is_gone, log_end};
use api::service::{Obstacle, Reason};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How often the log's files are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often the disk is probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A write that takes longer has stalled.
const STALL_LIMIT: Duration = Duration::from_secs(2);
/// How long a sync counts as recent.
const RECENT: Duration = Duration::from_secs(2);

/// A write that the system has refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WriteFailure {
    /// The reason and the message that the node reports.
    pub(super) obstacle: Obstacle,
    exceeds_quota: bool,
}

impl WriteFailure {
    /// The failure behind this error of a write in `folder`.
    pub(super) fn new(folder: &Path, error: &std::io::Error) -> WriteFailure {
        let exceeds_quota = error.kind() == ErrorKind::QuotaExceeded;
        let is_full = exceeds_quota || error.kind() == ErrorKind::StorageFull;
        let reason = if is_full { Reason::DiskFull } else { Reason::DiskFailing };

        let obstacle = reason.because(format!("can't write in {}: {error}", folder.display()));
        WriteFailure { obstacle, exceeds_quota }
    }
}

/// What is known of the disk. Its lock is never held during IO.
#[derive(Debug, Default)]
pub struct DiskState {
    /// Describes a file of the node that was deleted, moved or replaced.
    pub removed: Option<String>,
    /// Describes the bytes of the log that fail their checksum.
    pub damage: Option<String>,
    /// Why the log writer is retrying.
    pub(super) write_failure: Option<WriteFailure>,
    /// Why the last probe failed.
    probe_failure: Option<WriteFailure>,
    /// When the running probe began.
    probing_since: Option<Instant>,
    /// When the slowest recent sync ended, and how long it took.
    slowest_sync: Option<(Instant, Duration)>,
}

impl DiskState {
    /// Why the system refuses writes, if it does.
    pub fn failure(&self) -> Option<Obstacle> {
        self.refused_write().map(|failure| failure.obstacle.clone())
    }

    /// Whether writes fail because a quota is used up.
    pub fn exceeds_quota(&self) -> bool {
        self.refused_write().is_some_and(|failure| failure.exceeds_quota)
    }

    fn refused_write(&self) -> Option<&WriteFailure> {
        self.write_failure.as_ref().or(self.probe_failure.as_ref())
    }

    /// Why the log would not survive a restart.
    pub fn loss(&self) -> Option<Obstacle> {
        let removed = self.removed.as_ref().map(|why| Reason::DataRemoved.because(why));
        removed.or_else(|| self.damage.as_ref().map(|why| Reason::LogDamaged.because(why)))
    }

    /// The slowest of the recent syncs.
    pub fn recent_sync(&self) -> Duration {
        self.slowest_sync.filter(|(at, _)| at.elapsed() < RECENT).map_or(Duration::ZERO, |(_, took)| took)
    }

    /// Records how long a sync took, if no recent sync was slower.
    pub(super) fn record_sync(&mut self, took: Duration) {
        if took >= self.recent_sync() {
            self.slowest_sync = Some((Instant::now(), took));
        }
    }
}

impl WriterProgress {
    /// Why writes fail or don't return.
    pub fn blockage(&self) -> Option<Obstacle> {
        let writing_since = *self.busy_since.lock();
        let disk = self.disk.lock();
        if let Some(failure) = disk.failure() {
            return Some(failure);
        }

        let oldest_write_began = writing_since.into_iter().chain(disk.probing_since).min()?;
        let took = oldest_write_began.elapsed();
        (took > STALL_LIMIT).then(|| {
            Reason::DiskStalled.because(format!("a write has not returned for {} ms", took.as_millis()))
        })
    }
}

/// The files of an open log.
#[derive(Debug)]
pub(super) struct LogFiles {
    folder: PathBuf,
    /// The device and inode that each file had when it was first found.
    known_files: Mutex<BTreeMap<PathBuf, (u64, u64)>>,
}

impl LogFiles {
    pub(super) fn new(folder: &Path) -> LogFiles {
        let files = LogFiles { folder: folder.into(), known_files: Mutex::default() };
        files.find_missing();
        files
    }

    /// Returns the first known file that was deleted, moved or replaced. If there is none, records any new log files.
    fn find_missing(&self) -> Option<PathBuf> {
        let mut known_files = self.known_files.lock();
        for (path, id) in &*known_files {
            let is_missing = match file_id(path) {
                Ok(current_id) => current_id != *id,
                Err(error) => is_gone(&error),
            };
            if is_missing {
                return Some(path.clone());
            }
        }
        for path in log_end::files(&self.folder).unwrap_or_default() {
            if let Ok(id) = file_id(&path) {
                known_files.entry(path).or_insert(id);
            }
        }
        None
    }

    /// Calls `purge`, in which the engine deletes old files, and forgets the deleted files. Does nothing if a known
    /// file is missing, because the engine's paths may then lead to other files.
    pub(super) fn purge<T>(&self, purge: impl FnOnce() -> T) -> Option<T> {
        if self.find_missing().is_some() {
            return None;
        }
        let mut known_files = self.known_files.lock();
        let outcome = purge();

        // Forget the files that are gone, with one exception. The engine never deletes the file that it appends to. If
        // that file is gone, something else has deleted it, and `find_missing` must still report that.
        let newest_known =
            known_files.keys().rfind(|path| path.extension().is_some_and(|e| e == "raftlog")).cloned();
        known_files.retain(|path, _| {
            if path.exists() {
                return true;
            }
            // The engine appends to the newest known file, unless it has begun a newer one since the last check.
            Some(path) == newest_known.as_ref() && !self.has_file_newer_than(path)
        });
        Some(outcome)
    }

    /// Whether the folder holds a later log file than `path`. The files are numbered, so their names sort by age.
    fn has_file_newer_than(&self, path: &Path) -> bool {
        let files = log_end::files(&self.folder).unwrap_or_default();
        files.last().is_some_and(|newest| newest.as_path() > path)
    }

    /// Whether a file has become shorter since the last call. `lengths` carries the lengths from one call to the next.
    ///
    /// Returns false if a new file has appeared, because the engine itself trims a file when it begins the next one.
    fn shrank(&self, lengths: &mut BTreeMap<PathBuf, u64>) -> bool {
        let files = self.known_files.lock().keys().cloned().collect::<Vec<_>>();
        let mut current = BTreeMap::new();
        for path in files {
            if let Ok(metadata) = path.metadata() {
                current.insert(path, metadata.len());
            }
        }
        let before = std::mem::replace(lengths, current);

        let has_new_file = lengths.keys().any(|path| !before.contains_key(path));
        !has_new_file && lengths.iter().any(|(path, length)| *length < before[path])
    }

    /// The thread's loop: keeps `progress.disk` current until `end` is cancelled. If a file has shrunk, it sets
    /// `needs_check`, which asks for a check of every record of the log.
    pub(super) fn watch(
        &self,
        progress: &WriterProgress,
        bootstrap: &Bootstrap,
        needs_check: &AtomicBool,
        end: &CancellationToken,
    ) {
        let mut last_probe_at = Instant::now();
        let mut identity_differed = false;
        let mut lengths = BTreeMap::new();

        while !end.is_cancelled() {
            let removed = self.check_paths(bootstrap, &mut identity_differed);
            if self.shrank(&mut lengths) {
                needs_check.store(true, Ordering::Relaxed);
            }
            progress.disk.lock().removed = removed;

            if last_probe_at.elapsed() >= PROBE_INTERVAL {
                last_probe_at = Instant::now();
                self.probe_and_record(progress, last_probe_at);
            }

            std::thread::sleep(CHECK_INTERVAL);
        }

        // No later probe would clear a failure.
        progress.disk.lock().probe_failure = None;
        // The process may be about to end, and the next process needs `identity.json`.
        if self.find_missing().is_none()
            && let Err(error) = bootstrap.rewrite_identity()
        {
            program::passing!(error, %error, "identity.json was deleted or changed, and can't be rewritten");
        }
    }

    /// Checks that the log's files are in place, and rewrites `identity.json` if necessary. Returns a description of
    /// the file that is lost, if one is. `identity_differed` carries the identity's result from one call to the next.
    fn check_paths(&self, bootstrap: &Bootstrap, identity_differed: &mut bool) -> Option<String> {
        if let Some(path) = self.find_missing() {
            *identity_differed = false;
            return Some(describe_removal(&path));
        }

        // The identity is rewritten only if it differs twice in a row, because it may be the first file to go from a
        // directory that is being deleted.
        let identity = self.folder.with_file_name("identity.json");
        let differs = bootstrap.identity_differs(&identity);
        let differs_again = differs && *identity_differed;
        *identity_differed = differs;
        if differs_again && let Err(error) = bootstrap.rewrite_identity() {
            return Some(format!("{}, and can't be rewritten: {error}", describe_removal(&identity)));
        }
        None
    }

    /// Runs a probe that begins at `started`, and records its result and its duration.
    fn probe_and_record(&self, progress: &WriterProgress, started: Instant) {
        // The start is published first, so that other threads can see a probe that never returns.
        progress.disk.lock().probing_since = Some(started);
        let failure = self.probe();

        let mut disk = progress.disk.lock();
        let has_recovered = disk.probe_failure.is_some() && failure.is_none();
        if has_recovered {
            program::condition::forget_failures_in(api::condition::Area::Host);
        }
        disk.probing_since = None;
        disk.probe_failure = failure;
        disk.record_sync(started.elapsed());
    }

    /// Writes and syncs one block beside the log. Returns the failure, if the disk is at fault.
    fn probe(&self) -> Option<WriteFailure> {
        let write = |file: std::fs::File| file.write_all_at(&[1; 4096], 0).and_then(|()| file.sync_data());
        let error = tempfile::tempfile_in(&self.folder).and_then(write).err()?;

        // The disk is not at fault if the process has no free descriptor, or if the folder was deleted.
        let no_descriptor = matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE));
        // `error` does not always show a deleted folder, because some kernels return EPERM for that.
        let folder_is_gone = file_id(&self.folder).is_err_and(|error| is_gone(&error));
        if no_descriptor || folder_is_gone {
            return None;
        }
        Some(WriteFailure::new(&self.folder, &error))
    }
}

fn describe_removal(path: &Path) -> String {
    format!("{} was deleted, moved or replaced while the node ran", path.display())
}

/// The device and inode of a file.
fn file_id(path: &Path) -> std::io::Result<(u64, u64)> {
    path.metadata().map(|found| (found.dev(), found.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moved_or_replaced_file_is_missing_and_a_purged_one_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let [old, active, away] = ["1.raftlog", "2.raftlog", "away"].map(|name| folder.path().join(name));
        for path in [&old, &active] {
            std::fs::write(path, "entries").unwrap();
        }
        let files = LogFiles::new(folder.path());
        files.purge(|| std::fs::remove_file(&old).unwrap()).unwrap();
        assert_eq!((files.find_missing(), files.probe()), (None, None));

        std::fs::rename(&active, &away).unwrap();
        assert_eq!(files.find_missing().as_ref(), Some(&active));
        std::fs::copy(&away, &active).unwrap();
        assert_eq!((files.purge(|| ()), files.find_missing().as_ref()), (None, Some(&active)));
        std::fs::rename(&away, &active).unwrap();
        assert_eq!(files.find_missing(), None);

        files.purge(|| std::fs::remove_file(&active).unwrap()).unwrap();
        assert_eq!(files.find_missing(), Some(active));
    }

    #[test]
    fn a_used_up_quota_is_a_full_disk() {
        let reasons = [Errno::DQUOT, Errno::NOSPC, Errno::ROFS]
            .map(|errno| WriteFailure::new(Path::new("raft"), &errno.into()).obstacle.reason);
        assert_eq!(reasons, [Reason::DiskFull, Reason::DiskFull, Reason::DiskFailing]);
    }

    #[test]
    fn a_truncated_file_is_noticed_and_a_rotation_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, length| std::fs::write(folder.path().join(name), vec![1; length]).unwrap();
        let (files, mut lengths) = (LogFiles::new(folder.path()), BTreeMap::new());
        let mut shrank = || files.find_missing().is_none() && files.shrank(&mut lengths);
        write("1.raftlog", 100);
        assert!(!shrank());
        write("1.raftlog", 90);
        write("2.raftlog", 100);
        assert!(!shrank());
        write("1.raftlog", 50);
        assert!(shrank() && !shrank());
    }

    #[test]
    fn a_quota_is_told_from_a_full_disk_by_its_errno() {
        let exceeds =
            |errno: Errno| WriteFailure::new(Path::new("quota exceeded"), &errno.into()).exceeds_quota;
        assert_eq!([Errno::DQUOT, Errno::NOSPC].map(exceeds), [true, false]);
    }
}
