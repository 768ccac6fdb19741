//! The folder of `coordinator backup --folder`: how its backups are named, and which of them are deleted.
//!
//! The folder may be a share that also has other clusters' backups, and backups that somebody took by hand.
//!
//! Invariants:
//! - A backup is deleted only if it has the name of a nightly one, and its manifest names the cluster of which a whole
//!   backup has just been stored. That new backup is never deleted.
//! - The log index says which backup is older. Names and file times come from clocks, which may have been wrong.

use coordinator_services::backup::{Manifest, read_manifest};
use jiff::{SignedDuration, Timestamp, civil::DateTime, tz::TimeZone};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// A nightly backup is named by the time at which it began, as in `20260131T023000Z.tar`.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const WHOLE_SUFFIX: &str = ".tar";
const PART_SUFFIX: &str = ".tar.part";
const LAST_PARTIAL: &str = "last.partial";
/// No backup takes this long, so a part of this age has no writer any more.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_hours(12);

pub struct BackupFolder {
    path: PathBuf,
    /// When the new backup began, by this host's clock.
    began: Timestamp,
    /// How the names of this host's parts end.
    own_part_suffix: String,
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

    /// The parts that interrupted runs on this host have left. Other hosts' locks may not be visible here.
    pub fn interrupted_parts(&self) -> io::Result<Vec<PathBuf>> {
        let mut parts = Vec::new();
        for (name, path) in self.files()? {
            let stem = name.strip_suffix(&self.own_part_suffix).and_then(|stem| stem.split_once('-'));
            let is_own =
                stem.is_some_and(|(time, random)| parse_time(time).is_some() && !random.contains('.'));
            if is_own && is_unlocked(&path) {
                parts.push(path);
            }
        }
        Ok(parts)
    }

    /// Gives a verified download its final name, and returns that.
    pub fn store(&self, part: NamedTempFile, manifest: &Manifest) -> io::Result<PathBuf> {
        part.as_file().sync_all()?;

        let stored = if manifest.partial.is_some() {
            let path = self.path_for_partial(&manifest.cluster_id);
            part.persist(&path)?;
            path
        } else {
            self.store_whole(part)?
        };

        File::open(&self.path)?.sync_all()?;
        Ok(stored)
    }

    /// Takes the first second whose name is free: another cluster, or a clock that was set back, may have used ours.
    fn store_whole(&self, mut part: NamedTempFile) -> io::Result<PathBuf> {
        let mut time = self.began;
        loop {
            let path = self.path.join(format!("{}{WHOLE_SUFFIX}", time.strftime(TIME_FORMAT)));
            match part.persist_noclobber(&path) {
                Ok(_) => return Ok(path),
                Err(refused) if path.symlink_metadata().is_ok() => part = refused.file,
                Err(refused) => {
                    // Some shares have only the plain rename.
                    refused.file.persist(&path)?;
                    return Ok(path);
                }
            }
            time += SignedDuration::from_secs(1);
        }
    }

    /// A partial backup replaces only the same cluster's last partial one, so that it never pushes out a whole one.
    fn path_for_partial(&self, cluster_id: &str) -> PathBuf {
        let usual = self.path.join(LAST_PARTIAL);
        let of_cluster = self.path.join(format!("last.{}.partial", program::percent_encode(cluster_id)));

        let is_taken = usual.exists() && manifest_of(&usual).is_none_or(|it| it.cluster_id != cluster_id);
        if is_taken || of_cluster.exists() { of_cluster } else { usual }
    }

    /// The files to delete now that the whole backup `new` is stored at `stored`. It is one of the `keep` that stay.
    pub fn outdated(&self, stored: &Path, new: &Manifest, keep: usize) -> io::Result<Vec<PathBuf>> {
        let mut outdated = Vec::new();
        let mut earlier = Vec::new();
        for (name, path) in self.files()? {
            if let Some(began) = name.strip_suffix(PART_SUFFIX).and_then(parse_time) {
                if self.is_abandoned(&path, began, new) {
                    outdated.push(path);
                }
            } else if let Some(began) = name.strip_suffix(WHOLE_SUFFIX).and_then(parse_time)
                && path != stored
                && let Some(index) = index_if_superseded(&path, new)
            {
                // Backups of one index have the same state. Of those, any that are dated in the future go first.
                let is_in_the_past = began <= self.began;
                earlier.push(((index, is_in_the_past, began), path));
            }
        }

        earlier.sort();
        let surplus = (earlier.len() + 1).saturating_sub(keep);
        outdated.extend(earlier.into_iter().take(surplus).map(|(_, path)| path));
        Ok(outdated)
    }

    /// Judges a part from the unit of releases up to 0.2.0, which neither locked it nor named its host.
    fn is_abandoned(&self, part: &Path, began: Timestamp, new: &Manifest) -> bool {
        // A job may still be writing it. Both this host's clock and the node's must rule that out.
        let now = self.began.min(new.created_at);
        if now.duration_since(began) < ABANDONED_AFTER {
            return false;
        }

        // Content without a manifest could be anybody's.
        let is_empty = part.metadata().is_ok_and(|found| found.len() == 0);
        is_empty || manifest_of(part).is_some_and(|manifest| manifest.is_of_same_cluster(new))
    }

    /// The names and paths of the plain files. Links are somebody else's work.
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

/// The log index of the backup at `path`, if it is a whole one of the same cluster as `new`, and not ahead of it.
///
/// One that is ahead has writes that the cluster has lost since, as when all data directories were put back.
fn index_if_superseded(path: &Path, new: &Manifest) -> Option<u64> {
    let manifest = manifest_of(path)?;
    let content_bytes = manifest.files.iter().map(|file| file.bytes).fold(0, u64::saturating_add);
    let is_cut_short = path.metadata().ok()?.len() < content_bytes;

    let is_whole = manifest.partial.is_none() && manifest.unconfirmed_copy_of.is_none() && !is_cut_short;
    (is_whole && manifest.is_of_same_cluster(new) && manifest.index <= new.index).then_some(manifest.index)
}

fn manifest_of(path: &Path) -> Option<Manifest> {
    read_manifest(File::open(path).ok()?).ok()
}

fn is_unlocked(path: &Path) -> bool {
    // NFS grants an exclusive lock only on a file that is open for writing.
    File::options().write(true).open(path).is_ok_and(|file| file.try_lock().is_ok())
}

fn parse_time(text: &str) -> Option<Timestamp> {
    let time = TimeZone::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, text).ok()?).ok()?;
    (time.strftime(TIME_FORMAT).to_string() == text).then_some(time)
}

#[cfg(test)]
mod tests;
