//! Remembers the ids of a root's pieces from one run to the next, so that unchanged files are not read again.
//!
//! A *root* is a folder that a run needs. Its files are sent in *pieces*, and a piece's id is the hash of its content.
//!
//! This memory only saves time. If its file is lost, damaged or can't be written, the pieces are hashed again.

use pieces::PieceId;
use std::collections::HashMap;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

/// The memory of a root that has not changed for this long is deleted.
const KEPT_FOR: Duration = Duration::from_secs(30 * 86_400);
const EXTENSION: &str = "hashes";

/// The id of each piece, by a hash of the paths, inodes, sizes and times of its files.
pub(crate) type Ids = HashMap<u128, PieceId>;

/// The file with the remembered ids of one root. It holds the encoded [`Ids`], followed by their checksum.
#[derive(Debug)]
pub(crate) struct HashMemory {
    file: PathBuf,
}

impl HashMemory {
    /// Returns the memory of `root` in this cache. Its file need not exist.
    pub fn of(cache_folder: &Path, root: &Path) -> HashMemory {
        // The name is made with the same hash function as the ids. So a program that uses another function never
        // finds this file.
        let name = format!("{}.{EXTENSION}", PieceId::of(root.as_os_str().as_bytes()));
        HashMemory { file: cache_folder.join("hashes").join(name) }
    }

    /// Returns the remembered ids. There are none if the file is missing or damaged.
    pub fn load(&self) -> Ids {
        let bytes = std::fs::read(&self.file).unwrap_or_default();
        match bytes.split_last_chunk() {
            Some((ids, checksum)) if xxh3_128(ids).to_le_bytes() == *checksum => {
                postcard::from_bytes(ids).unwrap_or_default()
            }
            _ => Ids::new(),
        }
    }

    /// Deletes the file, so that the next run hashes every piece of the root again.
    pub fn forget(&self) {
        let _ = std::fs::remove_file(&self.file);
    }

    /// Replaces the file atomically. The first save for a root also deletes the expired files of other roots.
    pub fn save(&self, ids: &Ids) -> io::Result<()> {
        let folder = self.file.parent().unwrap_or(&self.file);
        std::fs::create_dir_all(folder)?;
        if !self.file.exists() {
            delete_expired(folder)?;
        }

        let mut bytes = postcard::to_vec(ids).map_err(io::Error::other)?;
        bytes.extend(xxh3_128(&bytes).to_le_bytes());

        let mut draft = tempfile::NamedTempFile::new_in(folder)?;
        draft.write_all(&bytes)?;
        draft.persist(&self.file)?;
        Ok(())
    }
}

/// Deletes the memories in `folder` that have not been written for [`KEPT_FOR`].
fn delete_expired(folder: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)?.flatten() {
        let Ok(modified) = entry.metadata().and_then(|metadata| metadata.modified()) else { continue };
        let is_expired = modified.elapsed().is_ok_and(|age| age > KEPT_FOR);
        let is_memory = entry.path().extension().is_some_and(|extension| extension == EXTENSION);
        if is_memory && is_expired {
            // Another process may have deleted the file first.
            let _ = std::fs::remove_file(entry.path());
        }
    }
    Ok(())
}
