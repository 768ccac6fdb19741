//! The folder of `coordinator backup --folder`: how its backups are named, and which of them are deleted.
//!
//! The folder may be a share that also has other clusters' backups, and backups that somebody took by hand.
//!
//! A *part* is the file of a download that has not been verified yet. A *partial* backup is verified, but lacks some of
//! the history. A *complete* backup lacks nothing.
//!
//! Invariants:
//! - A backup is deleted only after a new, complete backup of the same cluster has been stored. The cluster is read from
//!   the *manifest*, which is the description inside each backup. The new backup is never deleted.
//! - A backup is deleted only if it is named as this command names its backups. So one that was named by hand stays.
//! - The log index says which backup is older. Names and file times come from clocks, which may have been wrong.

use coordinator_services::backup::{Manifest, read_manifest};
use jiff::{SignedDuration, Timestamp, civil::DateTime, tz::TimeZone};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// A complete backup is named by the time at which it began, as in `20260131T023000Z.tar`.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const COMPLETE_SUFFIX: &str = ".tar";
const PART_SUFFIX: &str = ".tar.part";
/// The usual name of the newest partial backup.
const LAST_PARTIAL: &str = "last.partial";
/// No backup takes this long, so a part of this age has no writer any more.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_hours(12);

/// The folder into which one run of the command stores a new backup.
pub struct BackupFolder {
    path: PathBuf,
    /// When the new backup began, by this host's clock.
    began: Timestamp,
    /// How the names of this host's parts end.
    own_part_suffix: String,
}

/// An earlier backup that the new one supersedes. Sorting puts first the backups that should be deleted first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EarlierBackup {
    index: u64,
    /// Backups with the same index have the same state. Of those, any that are dated in the future are deleted first,
    /// since `false` sorts before `true`.
    is_in_the_past: bool,
    began: Timestamp,
    path: PathBuf,
}

impl BackupFolder {
    pub fn new(path: PathBuf, host: &str, began: Timestamp) -> BackupFolder {
        let own_part_suffix = format!(".{}{PART_SUFFIX}", program::percent_encode(host));
        BackupFolder { path, began, own_part_suffix }
    }

    /// Creates the file for a download. It stays locked until it is stored or dropped.
    pub fn create_part(&self) -> io::Result<NamedTempFile> {
        let prefix = format!("{}-", self.began.strftime(TIME_FORMAT));
        let part =
            tempfile::Builder::new().prefix(&prefix).suffix(&self.own_part_suffix).tempfile_in(&self.path)?;

        // On a file system without locks, no other run can lock the part either, and so none deletes it.
        let _ = part.as_file().try_lock();
        Ok(part)
    }

    /// Returns the parts that interrupted runs on this host have left.
    ///
    /// Other hosts' parts are left out, because their locks may not be visible here.
    pub fn interrupted_parts(&self) -> io::Result<Vec<PathBuf>> {
        let mut parts = Vec::new();
        for (name, path) in self.files()? {
            if self.is_own_part(&name) && is_unlocked(&path) {
                parts.push(path);
            }
        }
        Ok(parts)
    }

    /// Whether `name` is the name of a part from this host. `create_part` names those `TIME-RANDOM.HOST.tar.part`.
    fn is_own_part(&self, name: &str) -> bool {
        let Some(stem) = name.strip_suffix(&self.own_part_suffix) else { return false };
        let Some((time, random)) = stem.split_once('-') else { return false };

        // Another host's name may end like this host's. If this host is `db`, a part from `eu.db` has the same suffix,
        // but leaves `.eu` at the end of `random`.
        parse_time(time).is_some() && !random.contains('.')
    }

    /// Gives a verified download its final name, and returns its path.
    pub fn store(&self, part: NamedTempFile, manifest: &Manifest) -> io::Result<PathBuf> {
        part.as_file().sync_all()?;

        let stored = if manifest.partial.is_some() {
            let path = self.path_for_partial(&manifest.cluster_id);
            part.persist(&path)?;
            path
        } else {
            self.store_complete(part)?
        };

        File::open(&self.path)?.sync_all()?;
        Ok(stored)
    }

    /// Names a complete backup after the time at which it began, or after the first later second whose name is free.
    ///
    /// The name may be taken by another cluster's backup, or because the clock was set back.
    fn store_complete(&self, mut part: NamedTempFile) -> io::Result<PathBuf> {
        let mut time = self.began;
        loop {
            let path = self.path.join(format!("{}{COMPLETE_SUFFIX}", time.strftime(TIME_FORMAT)));
            match part.persist_noclobber(&path) {
                Ok(_) => return Ok(path),
                // The name is taken. Take the file back, and try the next second.
                Err(refused) if path.symlink_metadata().is_ok() => part = refused.file,
                Err(refused) => {
                    // The name is free. Some shares refuse `persist_noclobber`, and support only a plain rename.
                    refused.file.persist(&path)?;
                    return Ok(path);
                }
            }
            time += SignedDuration::from_secs(1);
        }
    }

    /// Chooses the path for a partial backup of this cluster.
    ///
    /// A partial backup replaces only the same cluster's last partial one, so that it never pushes out a complete one.
    /// If the usual name is taken by a file that is not this cluster's, the cluster's id is put into the name. The
    /// cluster then keeps to that name, so that it has only one partial backup.
    fn path_for_partial(&self, cluster_id: &str) -> PathBuf {
        let usual = self.path.join(LAST_PARTIAL);
        let of_cluster = self.path.join(format!("last.{}.partial", program::percent_encode(cluster_id)));

        let is_taken = usual.exists() && manifest_of(&usual).is_none_or(|it| it.cluster_id != cluster_id);
        if is_taken || of_cluster.exists() { of_cluster } else { usual }
    }

    /// Returns the files to delete after the complete backup `new` has been stored at `stored`.
    ///
    /// `keep` backups stay, and the new one counts as one of them.
    pub fn outdated(&self, stored: &Path, new: &Manifest, keep: usize) -> io::Result<Vec<PathBuf>> {
        let mut outdated = Vec::new();
        let mut earlier = Vec::new();
        for (name, path) in self.files()? {
            // Only an old part is named `TIME.tar.part`. The parts that `create_part` makes don't match here.
            if let Some(began) = name.strip_suffix(PART_SUFFIX).and_then(parse_time) {
                if self.is_abandoned(&path, began, new) {
                    outdated.push(path);
                }
                continue;
            }

            let Some(began) = name.strip_suffix(COMPLETE_SUFFIX).and_then(parse_time) else { continue };
            if path != stored
                && let Some(index) = index_if_superseded(&path, new)
            {
                earlier.push(EarlierBackup { index, is_in_the_past: began <= self.began, began, path });
            }
        }

        earlier.sort();
        let surplus = (earlier.len() + 1).saturating_sub(keep);
        outdated.extend(earlier.into_iter().take(surplus).map(|backup| backup.path));
        Ok(outdated)
    }

    /// Returns whether an *old part* may be deleted, which is one that the systemd unit of a release up to 0.2.0 left.
    ///
    /// That unit neither locked its parts nor put the host's name into theirs. So only their age shows that nobody is
    /// writing them.
    fn is_abandoned(&self, part: &Path, began: Timestamp, new: &Manifest) -> bool {
        // A job may still be writing the part. Both this host's clock and the node's must rule that out.
        let now = self.began.min(new.created_at);
        if now.duration_since(began) < ABANDONED_AFTER {
            return false;
        }

        // A file that has content but no manifest could belong to anybody, so it stays.
        let is_empty = part.metadata().is_ok_and(|found| found.len() == 0);
        is_empty || manifest_of(part).is_some_and(|manifest| manifest.is_of_same_cluster(new))
    }

    /// Returns the name and path of each regular file. Symbolic links are left out, because this command makes none.
    fn files(&self) -> io::Result<Vec<(String, PathBuf)>> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_type().is_ok_and(|kind| kind.is_file())
                && let Ok(name) = entry.file_name().into_string()
            {
                files.push((name, entry.path()));
            }
        }
        Ok(files)
    }
}

/// Deletes a file, unless another run has just done so.
pub fn delete(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        deleted => deleted,
    }
}

/// Returns the log index of the backup at `path`, if it is complete, of the same cluster as `new`, and not ahead of it.
///
/// A backup with a higher index than `new` has writes that the cluster has lost since. That happens if all data
/// directories were replaced with older copies.
fn index_if_superseded(path: &Path, new: &Manifest) -> Option<u64> {
    let manifest = manifest_of(path)?;
    let content_bytes = manifest.files.iter().map(|file| file.bytes).fold(0, u64::saturating_add);
    let is_cut_short = path.metadata().ok()?.len() < content_bytes;

    let is_complete = manifest.partial.is_none() && manifest.unconfirmed_copy_of.is_none() && !is_cut_short;
    let is_superseded = is_complete && manifest.is_of_same_cluster(new) && manifest.index <= new.index;
    is_superseded.then_some(manifest.index)
}

fn manifest_of(path: &Path) -> Option<Manifest> {
    read_manifest(File::open(path).ok()?).ok()
}

fn is_unlocked(path: &Path) -> bool {
    // NFS grants an exclusive lock only on a file that is open for writing.
    File::options().write(true).open(path).is_ok_and(|file| file.try_lock().is_ok())
}

/// Parses the time in a file name. Only the exact spelling that [`TIME_FORMAT`] produces is accepted.
fn parse_time(text: &str) -> Option<Timestamp> {
    let time = TimeZone::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, text).ok()?).ok()?;
    (time.strftime(TIME_FORMAT).to_string() == text).then_some(time)
}

#[cfg(test)]
mod tests;
