//! Limits how much a quarantine keeps. An *entry* is one folder of the quarantine, and is named `TIME-LABEL`.
//!
//! Invariant: a new folder's name sorts after every existing one, whatever the clock says. Otherwise a clock
//! that was set back would make the newest folder the first to be deleted.
//!
//! Invariant: a database in quarantine may be the last copy of some history, so its entry is not deleted until the
//! entry is marked as superseded.

use super::{UNFINISHED, bytes_in, name_of};
use jiff::{SignedDuration, Timestamp, civil::DateTime, tz::TimeZone};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

/// The most entries that stay.
const KEEP_ENTRIES: usize = 10;
/// The most bytes to keep, not counting the newest entry.
const KEEP_BYTES: u64 = 4 << 30;
/// The older entries may take at most the file system's size divided by this number. That matters on a small disk.
const DISK_SHARE_DIVISOR: u64 = 4;
/// The format of the time in an entry's name.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%S";
/// The file that marks an entry whose database holds nothing that the node lacks.
const SUPERSEDED: &str = "superseded";

/// Finds the database in an entry. Subfolders are searched last, because a subfolder may hold the old database from
/// before a schema migration. That one is returned only if there is no other.
pub fn database_in(folder: &Path) -> Option<PathBuf> {
    let entries = std::fs::read_dir(folder).ok()?.flatten();
    let mut paths: Vec<PathBuf> =
        entries.map(|entry| entry.path()).filter(|path| !path.is_symlink()).collect();
    paths.sort();

    if let Some(database) = paths.iter().find(|path| is_database(path)) {
        return Some(database.clone());
    }
    paths.iter().find_map(|path| database_in(path))
}

/// Whether `path` is a file with the name or the first bytes of a DuckDB database.
fn is_database(path: &Path) -> bool {
    let mut header = [0; 12];
    let read = std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut header));
    let has_duckdb_header = read.is_ok() && header.ends_with(b"DUCK");
    path.is_file() && (name_of(path).ends_with(".duckdb") || has_duckdb_header)
}

/// Whether the entry holds a database and is not marked as superseded.
fn may_be_last_copy(entry: &Path) -> bool {
    !entry.join(SUPERSEDED).exists() && database_in(entry).is_some()
}

/// The entries whose database may be the last copy of some history, the newest first.
///
/// Restoring a backup moves the node's files into an entry with the label `restore`. The newest such entry and all
/// older entries are left out. They are from the cluster that was replaced, so this node's history never supersedes
/// them.
pub fn last_copies(root: &Path) -> Vec<PathBuf> {
    let entries = newest_first(root).unwrap_or_default().into_iter().map(|(_, path)| path);
    entries
        .take_while(|path| !name_of(path).ends_with("-restore"))
        .filter(|path| may_be_last_copy(path))
        .collect()
}

/// Whether an entry is from the cluster that a restore has replaced.
pub fn precedes_restore(entry: &Path) -> bool {
    let entries = entry.parent().and_then(|root| newest_first(root).ok()).unwrap_or_default();
    entries.iter().skip_while(|(_, path)| !name_of(path).ends_with("-restore")).any(|(_, path)| path == entry)
}

/// Lets the limits apply to an entry that holds a database.
pub fn mark_superseded(entry: &Path) -> std::io::Result<()> {
    std::fs::write(
        entry.join(SUPERSEDED),
        "The node's own database has all history that this one had to keep.\n",
    )
}

/// Creates the folder for the next entry.
pub(super) fn new_folder(root: &Path, label: &str) -> std::io::Result<PathBuf> {
    std::fs::create_dir_all(root)?;
    let one_second_after =
        |time: Timestamp| time.checked_add(SignedDuration::from_secs(1)).map_err(std::io::Error::other);
    let mut time = Timestamp::now();
    if let Some((newest, _)) = newest_first(root)?.first() {
        time = time.max(one_second_after(*newest)?);
    }
    loop {
        let folder = root.join(format!("{}-{label}", time.strftime(TIME_FORMAT)));
        match std::fs::create_dir(&folder) {
            Err(e) if e.kind() == ErrorKind::AlreadyExists => time = one_second_after(time)?,
            created => return created.map(|()| folder),
        }
    }
}

/// Deletes the oldest entries beyond the limits. Returns how many it deleted.
pub fn prune(root: &Path) -> std::io::Result<usize> {
    if !root.exists() {
        return Ok(0);
    }
    let disk = rustix::fs::statvfs(root)?;
    let share_bytes = disk.f_blocks.saturating_mul(disk.f_frsize) / DISK_SHARE_DIVISOR;
    // Some file systems report no size.
    let keep_bytes = if share_bytes == 0 { KEEP_BYTES } else { share_bytes.min(KEEP_BYTES) };
    prune_to(root, keep_bytes)
}

/// Calls [`prune`] and only logs a failure, for callers whose own work has succeeded either way.
pub fn prune_and_log(root: &Path) {
    match prune(root) {
        Ok(0) => {}
        Ok(deleted) => {
            tracing::info!(deleted, folder = %root.display(), "the quarantine exceeded its limits; deleted its oldest entries")
        }
        Err(error) => {
            program::passing!(warn, %error, folder = %root.display(), "can't delete the oldest entries of the quarantine")
        }
    }
}

/// Deletes the entries beyond the newest [`KEEP_ENTRIES`] or beyond `keep_bytes`, and returns their number. After a
/// failed deletion it continues, and returns the last error.
fn prune_to(root: &Path, keep_bytes: u64) -> std::io::Result<usize> {
    let mut entries = newest_first(root)?;
    // An unfinished move may still have to be undone.
    entries.retain(|(_, path)| !path.join(UNFINISHED).exists());

    // The newest entry always stays, and so does a possible last copy. Neither counts towards `keep_bytes`.
    let mut older_bytes = 0;
    let mut deleted = 0;
    let mut failure = None;
    for (position, (_, path)) in entries.iter().enumerate().skip(1) {
        if may_be_last_copy(path) {
            continue;
        }

        let is_folder = path.is_dir();
        older_bytes +=
            if is_folder { bytes_in(path) } else { path.metadata().map_or(0, |found| found.len()) };
        if position >= KEEP_ENTRIES || older_bytes > keep_bytes {
            let removed = if is_folder { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
            match removed {
                Ok(()) => deleted += 1,
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                Err(e) => failure = Some(std::io::Error::new(e.kind(), format!("{}: {e}", path.display()))),
            }
        }
    }
    failure.map_or(Ok(deleted), Err)
}

/// The entries in `root` with the times in their names, the newest first. Earlier versions gave several folders the
/// same second, so the modification time breaks ties.
fn newest_first(root: &Path) -> std::io::Result<Vec<(Timestamp, PathBuf)>> {
    let paths = std::fs::read_dir(root)?.flatten().map(|entry| entry.path());
    let mut entries: Vec<_> = paths.filter_map(|path| Some((time_of(&path)?, path))).collect();
    entries
        .sort_by_cached_key(|(time, path)| (*time, path.metadata().and_then(|found| found.modified()).ok()));
    entries.reverse();
    Ok(entries)
}

/// The time in an entry's name. `None` for a file or folder that no node has created.
fn time_of(path: &Path) -> Option<Timestamp> {
    let name = name_of(path);
    let (stamp, _) = name.split_once('-')?;
    if path.is_dir() {
        return TimeZone::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, stamp).ok()?).ok();
    }
    // Earlier releases kept the torn end of a log as a single file.
    if !name.ends_with(".torn") {
        return None;
    }
    Timestamp::from_millisecond(stamp.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::super::keep_copy;
    use super::*;

    fn add(root: &Path, label: &str) -> PathBuf {
        keep_copy(&[1; 1000], Path::new("file"), "file", root, label, "a test").unwrap()
    }

    #[test]
    fn each_addition_deletes_the_oldest_and_nothing_foreign() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        let (foreign, torn) = (["lost+found", "2024-keep-this"], at("1700000000000-1.raftlog.torn"));
        foreign.iter().for_each(|name| std::fs::create_dir(at(name)).unwrap());
        std::fs::write(&torn, "of an earlier release").unwrap();
        std::fs::create_dir(at("29990101T000000-from-a-wrong-clock")).unwrap();
        let added: Vec<_> = (0..KEEP_ENTRIES + 3).map(|n| add(root.path(), ["z", "a"][n % 2])).collect();
        assert!(added.iter().enumerate().all(|(n, folder)| folder.exists() == (n >= 3)), "{added:?}");
        assert!(foreign.iter().all(|name| at(name).exists()) && !torn.exists());
        assert_eq!(root.path().read_dir().unwrap().count(), KEEP_ENTRIES + foreign.len());
    }

    #[test]
    fn a_database_stays_until_it_is_superseded() {
        let root = tempfile::tempdir().unwrap();
        let added = ["restore", "db", "db", "log"].map(|label| add(root.path(), label));
        std::fs::write(added[0].join("coordinator.duckdb"), "of the cluster before").unwrap();
        std::fs::write(added[1].join("coordinator.duckdb"), "its header is damaged").unwrap();
        std::fs::write(added[2].join("any-name"), "checksumDUCK").unwrap();
        assert_eq!(prune_to(root.path(), 0).unwrap(), 0);
        last_copies(root.path()).iter().for_each(|entry| mark_superseded(entry).unwrap());
        prune_to(root.path(), 0).unwrap();
        assert_eq!(added.map(|folder| folder.exists()), [true, false, false, true]);
    }

    #[test]
    fn the_limit_of_bytes_spares_the_newest_and_an_unfinished_move() {
        let root = tempfile::tempdir().unwrap();
        let added = [(); 4].map(|()| add(root.path(), "test"));
        std::fs::write(added[0].join(UNFINISHED), "{}").unwrap();
        assert_eq!(prune_to(root.path(), 1500).unwrap(), 1);
        assert_eq!(prune_to(root.path(), 0).unwrap(), 1);
        assert_eq!(added.map(|folder| folder.exists()), [true, false, false, true]);
    }
}
