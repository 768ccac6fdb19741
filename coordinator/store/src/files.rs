//! The files that belong to a database.
//!
//! Beside the database is a marker file (`coordinator.duckdb.owner`), which has two purposes:
//! - It is locked while a store has the database open. DuckDB's own lock does not separate two stores of one process.
//! - It shows that the database is ours even if its first page is destroyed. That distinguishes a damaged database,
//!   which is quarantined, from another program's file, which is left alone.
//!
//! Three functions list a database's files:
//! - [`contents_of`] lists the files that hold its rows.
//! - [`files_of`] lists what has to move into quarantine when a node gives up its database.
//! - [`paths_of`] lists everything, including the marker file and the coverage file.

use super::coverage::CoverageFile;
use super::quarantine::{database_in, quarantine};
use super::{StoreError, StoreOptions};
use std::fs::File;
use std::path::{Path, PathBuf};

/// The program's name, as it is stored in the marker file and in `meta.application`.
pub(super) const APPLICATION: &str = "holdfast";
/// The suffixes of DuckDB's write-ahead logs.
pub(super) const WALS: [&str; 3] = [".wal", ".wal.checkpoint", ".wal.recovery"];

/// The folder into which a damaged database at `path` is moved.
pub(super) fn quarantine_root(path: &Path, options: &StoreOptions) -> PathBuf {
    options.quarantine.clone().unwrap_or_else(|| super::quarantine::beside(path))
}

/// Moves the database at `path` and its write-ahead logs into quarantine, and returns their new folder.
///
/// It also notes the move in `coverage`, so that the node later copies the rows that are still readable.
pub(super) fn set_aside(
    path: &Path,
    options: &StoreOptions,
    coverage: &CoverageFile,
    why: &str,
) -> Result<PathBuf, StoreError> {
    set_files_aside(&contents_of(path), path, options, coverage, why)
}

/// Works like [`set_aside`] for only these `files` of the database at `path`.
pub(super) fn set_files_aside(
    files: &[PathBuf],
    path: &Path,
    options: &StoreOptions,
    coverage: &CoverageFile,
    why: &str,
) -> Result<PathBuf, StoreError> {
    let root = quarantine_root(path, options);
    let label = path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();

    // The files' new folder is not known before the move. So the quarantine's root is noted as a placeholder. After a
    // crash, the next start searches that root for the files.
    coverage.mark_incomplete(|coverage| coverage.set_aside.push(root.clone()))?;
    failpoint!("database_before_move");
    let moved = quarantine(files, &root, &label, why);
    let folder = moved.map_err(|e| StoreError::io("move into quarantine", path, e))?;
    failpoint!("database_after_move");

    // Replace the placeholder with the database's new path, if a database was among the files.
    coverage.change(|coverage| {
        coverage.set_aside.pop();
        coverage.set_aside.extend(folder.as_deref().and_then(database_in));
    })?;

    // There is no new folder if none of the files existed.
    Ok(folder.unwrap_or(root))
}

/// Returns the paths that a caller must move in order to set the database aside while no store is open.
///
/// Returns no paths if the database is another program's or is in use, because it must then stay where it is.
pub fn files_of(path: &Path) -> Result<Vec<PathBuf>, StoreError> {
    match owned_and_free(path) {
        Ok(()) => Ok([contents_of(path), vec![wanted_path(path), original_folder(path)]].concat()),
        Err(StoreError::Foreign { .. } | StoreError::Locked { .. }) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Every path that belongs to a database, beginning with the database file itself.
pub fn paths_of(path: &Path) -> Vec<PathBuf> {
    [contents_of(path), vec![mark_path(path), wanted_path(path), coverage_path(path), original_folder(path)]]
        .concat()
}

/// Returns the database file, and the files that DuckDB, a migration and a compaction write beside it.
///
/// If `path` is a symlink, such files may be beside the link or beside its target. The link itself is left out. It has
/// to stay, so that the next database is created on the same disk.
pub(super) fn contents_of(path: &Path) -> Vec<PathBuf> {
    let others = [".tmp", ".migrating", ".migrating.wal", ".compacting", ".compacting.wal", ".unlinked"];
    let sidecars = || WALS.into_iter().chain(others);
    let file = link_target(path);
    let mut all = vec![file.clone()];
    all.extend(sidecars().map(|suffix| with_suffix(&file, suffix)));
    if file != path {
        all.extend(sidecars().map(|suffix| with_suffix(path, suffix)));
    }
    all
}

/// Returns the path that symlinks lead to from `path`. Unlike `canonicalize`, this works if the target does not exist.
pub(super) fn link_target(path: &Path) -> PathBuf {
    const MAX_LINKS: usize = 40;
    let follow = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    std::iter::successors(Some(path.to_owned()), follow).take(MAX_LINKS).last().unwrap_or_default()
}

/// Opens and locks the marker file. The lock lasts until the returned file is dropped.
pub(super) fn lock_marker_file(path: &Path, mark_path: &Path) -> Result<File, StoreError> {
    let file = File::options().read(true).append(true).create(true).open(mark_path);
    let file = file.map_err(|e| StoreError::io("open", mark_path, e))?;
    file.try_lock().map_err(|e| match e {
        std::fs::TryLockError::WouldBlock => {
            StoreError::Locked { path: path.to_owned(), detail: format!("{} is locked", mark_path.display()) }
        }
        std::fs::TryLockError::Error(e) => StoreError::io("lock", mark_path, e),
    })?;
    Ok(file)
}

/// DuckDB's write-ahead log beside the file.
pub(super) fn wal_path(path: &Path) -> PathBuf {
    with_suffix(path, ".wal")
}

/// The folder that keeps the database of an earlier release.
pub(super) fn original_folder(path: &Path) -> PathBuf {
    with_suffix(&link_target(path), ".original")
}

/// The database file of an earlier release, within [`original_folder`].
pub(super) fn original_path(path: &Path) -> PathBuf {
    original_folder(path).join(link_target(path).file_name().unwrap_or_default())
}

/// The file that records which tasks the history may lack; see [`super::Coverage`].
pub(super) fn coverage_path(path: &Path) -> PathBuf {
    with_suffix(path, ".coverage")
}

/// The empty file that marks a history as incomplete. Earlier releases use this file too.
pub(super) fn wanted_path(path: &Path) -> PathBuf {
    with_suffix(path, ".history-wanted")
}

/// The marker file, which is locked while a store has the database open.
pub(super) fn mark_path(path: &Path) -> PathBuf {
    with_suffix(path, ".owner")
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

/// Whether the marker file names this program as the owner. Fails if it can't be read, which proves nothing.
pub(super) fn names_this_program(mark_path: &Path) -> Result<bool, StoreError> {
    Ok(read_or_empty(mark_path)?.starts_with(APPLICATION.as_bytes()))
}

/// Reads a small file beside the database. A missing one counts as empty.
pub(super) fn read_or_empty(file: &Path) -> Result<Vec<u8>, StoreError> {
    use std::io::ErrorKind::{NotADirectory, NotFound};
    match std::fs::read(file) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(Vec::new()),
        read => read.map_err(|error| StoreError::io("read", file, error)),
    }
}

/// Fails if the file is open elsewhere or is another program's.
pub(super) fn owned_and_free(path: &Path) -> Result<(), StoreError> {
    let mark_path = mark_path(path);
    if !names_this_program(&mark_path)? {
        let why = format!("{} does not name this program as its owner", mark_path.display());
        return Err(StoreError::Foreign { path: path.to_owned(), why });
    }
    lock_marker_file(path, &mark_path).map(drop)
}
