//! Saves a database whose file was deleted or replaced while it was open.
//!
//! The open file keeps working, and may be the last copy of the history, because the command that deleted it may have
//! run on every host. So the writer copies the file before closing it. The copy goes into quarantine, and the rebuild
//! reads its rows back from there. A file that was only moved needs no copy.
//!
//! Invariant: the chore that reopens the database to check it closes a deleted file only after the copy has succeeded.

use super::compaction::free_bytes;
use super::coverage::CoverageFile;
use super::files::{link_target, set_files_aside, with_suffix};
use super::writer::Writer;
use super::{Store, StoreError, StoreOptions};
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// How much disk space must still be free after the copy. A smaller database needs only its own size as a reserve.
const RESERVE_BYTES: u64 = 1 << 30;
/// The copy is synced in steps of this size, because one large sync would delay the syncs of the Raft log.
const STEP_BYTES: u64 = 8 << 20;

fn is_unlinked(file: &File) -> bool {
    file.metadata().is_ok_and(|found| found.nlink() == 0)
}

fn copy_path(database: &Path) -> PathBuf {
    with_suffix(&link_target(database), ".unlinked")
}

impl Store {
    /// Whether the open database no longer has a name.
    pub fn is_unlinked(&self) -> bool {
        // The lock keeps the file from being closed meanwhile.
        let reader = self.shared.reader.lock();
        reader.is_some() && self.shared.file.lock().upgrade().is_some_and(|file| is_unlinked(&file))
    }
}

impl Writer {
    /// Copies the open file if it was deleted and has no copy yet. A failure is only logged, because after a fatal
    /// DuckDB error the file has to be closed in any case.
    pub(super) fn save_before_close(&self) {
        if !copy_path(&self.shared.path).is_file()
            && let Err(error) = self.save_if_unlinked()
        {
            program::passing!(error, %error, "closing the deleted database without a copy; its history must come from a peer or a backup");
        }
    }

    /// Copies the open file if it no longer has a name.
    pub(super) fn save_if_unlinked(&self) -> Result<(), StoreError> {
        let Some(open) = self.open.as_ref().filter(|open| is_unlinked(&open.file)) else { return Ok(()) };
        let path = copy_path(&self.shared.path);
        let failed = |error| StoreError::io("save the deleted database as", &path, error);
        let copy = File::create_new(&path).map_err(failed)?;

        let save = || {
            let bytes = open.file.metadata()?.len();
            if free_bytes(&path) < bytes + bytes.min(RESERVE_BYTES) {
                return Err(ErrorKind::StorageFull.into());
            }
            {
                // These locks keep all queries out during the checkpoint.
                let _no_queries = (self.shared.exports.write(), self.shared.reader.lock());
                // If this fails, the file still has all rows but the newest.
                let _ = open.checkpoint();
            }
            copy_file(&open.file, &copy)
        };
        save().inspect_err(|_| drop(std::fs::remove_file(&path))).map_err(failed)
    }
}

/// Moves the saved copy into quarantine, if there is one.
pub(super) fn set_copy_aside(
    path: &Path,
    options: &StoreOptions,
    coverage: &CoverageFile,
) -> Result<(), StoreError> {
    let copy = copy_path(path);
    let why = "a copy of the database that was deleted while it was open";
    if copy.exists() {
        set_files_aside(&[copy], path, options, coverage, why)?;
    }
    Ok(())
}

fn copy_file(mut from: &File, mut to: &File) -> io::Result<()> {
    from.rewind()?;
    while io::copy(&mut from.take(STEP_BYTES), &mut to)? > 0 {
        to.sync_data()?;
    }
    Ok(())
}
