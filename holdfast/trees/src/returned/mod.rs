//! Returned files: what a batch of tests wrote on a worker, on its way back to the client.
//!
//! The worker finds the files ([`Search`]), joins their contents, and cuts the result into pieces ([`pack`]). One more
//! piece, the [`Manifest`], lists the files and those pieces. The batch's result carries only a [`Receipt`], which
//! names the manifest. The client fetches the pieces from the nodes, and unpacks them into a [`RunFolder`].
//!
//! Invariant: the client trusts nothing that a worker has packed. Unpacking creates only regular files and folders,
//! below the batch's own folder, and never replaces a file.

mod find;
mod folder;
mod manifest;
mod packing;
#[cfg(test)]
mod tests;

pub use find::{Patterns, Search, Written};
pub use folder::{FOLDER, RunFolder, Unpacked};
pub use manifest::{Manifest, ManifestError};
pub use packing::{Packed, pack};

use pieces::PieceId;
use serde::{Deserialize, Serialize};

/// The largest file that comes back.
const MAX_FILE_BYTES: u64 = 32 << 20;
/// The most that comes back from one batch.
const MAX_BATCH_BYTES: u64 = 64 << 20;
/// The most files that come back from one batch.
const MAX_FILES: usize = 5000;
/// The longest path of a file. [`MAX_FILES`] such paths fit into one piece.
const MAX_PATH_BYTES: usize = 768;
/// The size of every piece but the last.
const PIECE_BYTES: usize = 1 << 20;
/// The most files that a list in a receipt names. A receipt enters the Raft log, so it has to stay small.
const MAX_NAMED: usize = 5;

/// What a batch's result says about the files that the batch wrote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Receipt {
    /// `None` if no file was packed, or the nodes did not take the manifest.
    pub manifest: Option<PieceId>,
    /// The packed files. With these names, the client can say what is lost if the manifest is.
    pub files: FileNames,
    /// The size of the packed files before compression.
    pub bytes: u64,
    /// The files that stay on the worker, each with its reason.
    pub left_out: FileNames,
    /// Why the nodes did not get all pieces.
    pub error: Option<String>,
}

/// Counts files, and names the first few.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileNames {
    pub first: Vec<String>,
    pub count: usize,
}

impl FileNames {
    fn add(&mut self, name: String) {
        self.count += 1;
        if self.first.len() < MAX_NAMED {
            self.first.push(name);
        }
    }
}

impl std::fmt::Display for FileNames {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = self.first.join(", ");
        match self.count.saturating_sub(self.first.len()) {
            0 => write!(f, "{names}"),
            more => write!(f, "{names} and {more} more"),
        }
    }
}
