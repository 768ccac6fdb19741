//! Begins and ends the migration of a database of schema 1 or 2.
//!
//! The old database file, called the *original*, moves into a folder beside its path. A new, empty database begins at
//! the same log index. The node then serves, while [`Store::copy_from`] adds the old rows. The original is kept, so
//! that an operator can go back to the earlier software version.
//!
//! Invariant: the database moves first, and its write-ahead logs after it. If the node crashes in between, its next
//! start finishes the move.

use super::coverage::{Coverage, CoverageFile};
use super::files::{self, WALS, link_target, original_folder, original_path, wanted_path, with_suffix};
use super::schema::{self, Access, SCHEMA_VERSION};
use super::source::Source;
use super::{Bookmark, Store, StoreError, StoreOptions};
use std::fs::File;
use std::path::{Path, PathBuf};

/// A marker file that is in the original's folder while its write-ahead logs may still be outside.
const MOVING: &str = ".moving";

/// If the database at `path` has an earlier schema, moves it aside and returns its applied index. Otherwise, returns
/// `None`. The caller holds the database's lock.
pub(super) fn begin(
    path: &Path,
    options: &StoreOptions,
    coverage: &CoverageFile,
) -> Result<Option<u64>, StoreError> {
    let Some(applied_index) = index_if_earlier_schema(path, options) else { return Ok(None) };

    tracing::info!(path = %path.display(), "migrating the database of an earlier release");
    let file = link_target(path);
    let folder = original_folder(path);
    let original = original_path(path);

    // An original is there already if an operator went back to the earlier release after a migration.
    if original.exists() {
        set_original_aside(path, options, "the original of an earlier migration, which was undone")?;
    }

    // If the old history was marked as incomplete, rows may be missing anywhere in it.
    let gap_after = wanted_path(path).exists().then_some(0);
    coverage.change(|coverage| *coverage = Coverage { gap_after, ..Coverage::default() })?;

    // The marker is durable before the rename, so that a start after a crash knows to finish the move.
    let moved = std::fs::create_dir_all(&folder)
        .and_then(|()| File::create(folder.join(MOVING)).map(drop))
        .and_then(|()| sync_with_parent(&folder))
        .and_then(|()| std::fs::rename(&file, &original));
    moved.map_err(|error| StoreError::Migration { path: path.to_owned(), why: error.to_string() })?;
    finish_move(path).map(|()| Some(applied_index))
}

/// Returns the applied index of the database at `path`, if that database is ours and has an earlier schema.
fn index_if_earlier_schema(path: &Path, options: &StoreOptions) -> Option<u64> {
    if !path.exists() {
        return None;
    }

    // The file is opened read-only if possible, so that it stays as the earlier release left it. `Access::Index` opens
    // it for writing. `is_ours` only decides how an error is reported.
    let is_ours = true;
    let meta = schema::connect(path, options, Access::Read, is_ours)
        .or_else(|_| schema::connect(path, options, Access::Index, is_ours))
        .and_then(|connection| schema::read_meta(&connection));

    // An error can be ignored here. The store opens the file next, meets the error again, and handles it.
    let Ok(Some((application, version, applied_index))) = meta else { return None };
    let needs_migration = application == files::APPLICATION && version < SCHEMA_VERSION;
    needs_migration.then_some(applied_index)
}

/// Moves the original's write-ahead logs into the original's folder. Does nothing unless a move is unfinished.
pub(super) fn finish_move(path: &Path) -> Result<(), StoreError> {
    let file = link_target(path);
    let folder = original_folder(path);
    let original = original_path(path);

    // While a database is at the old place, the write-ahead logs there belong to it.
    if file.exists() || !folder.join(MOVING).exists() {
        return Ok(());
    }

    let finish = || {
        // If `path` is a symbolic link, a write-ahead log may lie beside the link or beside its target.
        for (suffix, beside) in WALS.iter().flat_map(|suffix| [(suffix, path), (suffix, &file)]) {
            if with_suffix(beside, suffix).exists() {
                std::fs::rename(with_suffix(beside, suffix), with_suffix(&original, suffix))?;
            }
        }
        // Delete the temporary files that DuckDB leaves when it is killed.
        let _ = std::fs::remove_dir_all(with_suffix(&file, ".tmp"));
        sync_with_parent(&folder)?;
        std::fs::remove_file(folder.join(MOVING))?;
        sync_with_parent(&folder)
    };
    finish().map_err(|error| StoreError::Migration { path: path.to_owned(), why: error.to_string() })
}

/// Returns the log index at which a new database begins: the original's applied index, or 0 if there is no original or
/// it is damaged. If there is an original, this also records that its rows must be copied from the start.
///
/// `known` is the original's applied index, if the caller has it. That saves opening the original again, which would
/// replay its write-ahead log.
pub(super) fn first_index(
    path: &Path,
    options: &StoreOptions,
    coverage: &CoverageFile,
    known: Option<u64>,
) -> Result<u64, StoreError> {
    if !original_path(path).exists() {
        return Ok(0);
    }
    coverage.mark_incomplete(|coverage| coverage.migration = Some(Bookmark::default()))?;
    if let Some(index) = known {
        return Ok(index);
    }
    match Source::open(&original_path(path), options) {
        Err(error) if error.is_damage() => Ok(0),
        opened => Ok(opened?.applied_index),
    }
}

/// Syncs a folder and its parent.
fn sync_with_parent(folder: &Path) -> std::io::Result<()> {
    File::open(folder)?.sync_all()?;
    File::open(folder.join(".."))?.sync_all()
}

/// Moves the original's folder into quarantine.
fn set_original_aside(path: &Path, options: &StoreOptions, why: &str) -> Result<(), StoreError> {
    let folder = original_folder(path);
    let root = files::quarantine_root(path, options);
    let moved = super::quarantine::quarantine(std::slice::from_ref(&folder), &root, "original", why);
    moved.map(drop).map_err(|error| StoreError::io("move into quarantine", &folder, error))
}

impl Store {
    /// The database of the earlier release, as long as it is kept.
    pub fn original(&self) -> Option<PathBuf> {
        Some(original_path(self.path())).filter(|file| file.exists())
    }

    /// How long ago the original was moved aside.
    pub fn migration_age(&self) -> Option<std::time::Duration> {
        original_folder(self.path()).metadata().and_then(|found| found.modified()).ok()?.elapsed().ok()
    }

    /// Moves an original that could not be read completely into quarantine.
    pub fn quarantine_original(&self) -> Result<(), StoreError> {
        set_original_aside(self.path(), &self.shared.options, "the migration could not read all of its rows")
    }

    /// Deletes the original. The caller must have verified that its rows are in the new database.
    pub fn delete_original(&self) -> Result<(), StoreError> {
        let folder = original_folder(self.path());
        std::fs::remove_file(original_path(self.path()))
            .and_then(|()| std::fs::remove_dir_all(&folder))
            .map_err(|error| StoreError::io("delete", &folder, error))
    }
}
