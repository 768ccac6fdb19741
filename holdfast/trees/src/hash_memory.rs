//! Remembers the ids of a root's pieces from one run to the next, so that unchanged files are not read again.
//!
//! It only saves time. If a file of it is lost, damaged or can't be written, the pieces are hashed again.

use pieces::PieceId;
use std::collections::HashMap;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

/// The memory of a root that has not changed for this long is deleted.
const KEPT_FOR: Duration = Duration::from_secs(30 * 86_400);
const ENDING: &str = "hashes";

/// The id of each piece, by a hash of the paths and stamps of its entries.
pub(crate) type Ids = HashMap<u128, PieceId>;

#[derive(Debug)]
pub(crate) struct HashMemory {
    file: PathBuf,
}

impl HashMemory {
    pub fn of(cache_folder: &Path, root: &Path) -> HashMemory {
        // The name has the pieces' own hash, so that a program with another one never finds these ids.
        let name = format!("{}.{ENDING}", PieceId::of(root.as_os_str().as_bytes()));
        HashMemory { file: cache_folder.join("hashes").join(name) }
    }

    pub fn load(&self) -> Ids {
        let bytes = std::fs::read(&self.file).unwrap_or_default();
        match bytes.split_last_chunk() {
            Some((ids, checksum)) if xxh3_128(ids).to_le_bytes() == *checksum => {
                postcard::from_bytes(ids).unwrap_or_default()
            }
            _ => Ids::new(),
        }
    }

    /// Has the next run hash every piece of the root again.
    pub fn forget(&self) {
        let _ = std::fs::remove_file(&self.file);
    }

    pub fn save(&self, ids: &Ids) -> io::Result<()> {
        let folder = self.file.parent().unwrap_or(&self.file);
        std::fs::create_dir_all(folder)?;
        if !self.file.exists() {
            forget_old(folder)?;
        }

        let mut bytes = postcard::to_stdvec(ids).map_err(io::Error::other)?;
        bytes.extend(xxh3_128(&bytes).to_le_bytes());
        let mut draft = tempfile::NamedTempFile::new_in(folder)?;
        draft.write_all(&bytes)?;
        draft.persist(&self.file)?;
        Ok(())
    }
}

fn forget_old(folder: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)?.flatten() {
        let age = entry.metadata().and_then(|found| found.modified()).ok().and_then(|at| at.elapsed().ok());
        let is_ours = entry.path().extension().is_some_and(|ending| ending == ENDING);
        if is_ours && age.is_some_and(|age| age > KEPT_FOR) {
            // Another process may have been quicker.
            let _ = std::fs::remove_file(entry.path());
        }
    }
    Ok(())
}
