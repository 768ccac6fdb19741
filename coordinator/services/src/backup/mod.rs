//! Backups: a consistent archive of the serving cluster, and its way back.
//!
//! An archive is a tar of `manifest.json`, `machine.snapshot` and the history as Parquet, all of
//! one log index. The manifest names every file with its length and hash, and the cluster that it
//! is a backup of. There are neither secrets nor identities in it: no config, no incarnation, no
//! vote. What is restored from it is another cluster that happens to have the same tasks.

mod archive;
pub mod last;
mod restore;

pub use archive::{Stage, VerifiedArchive, stream, verify};
pub use restore::{RestoreOptions, RestoreSummary, restore};

use serde::{Deserialize, Serialize};

/// What the manifest begins with.
const FORMAT: &str = "holdfast-backup";
/// The version this program writes, and the only one it reads.
pub const BACKUP_VERSION: u32 = 1;
const MANIFEST: &str = "manifest.json";
const MACHINE: &str = "machine.snapshot";

/// What an archive holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    format: String,
    version: u32,
    /// The program that wrote it.
    pub program: String,
    pub created_at: jiff::Timestamp,
    /// The cluster it is of.
    #[serde(default = "unknown_cluster")]
    pub cluster_id: String,
    /// The log index of everything in it.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// The machine's checksum there.
    pub checksum: String,
    /// The node whose own state this is, if no majority confirmed that it was current.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_copy_of: Option<String>,
    /// Version of the columns of the history.
    schema_version: u32,
    /// Every other file, in the archive's order.
    pub files: Vec<ManifestFile>,
}

/// A file of an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestFile {
    /// Its path in the archive.
    pub name: String,
    pub bytes: u64,
    /// Its hash, hex.
    pub xxh3_128: String,
}

/// Why a backup can't be made, or is none.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A file can't be read or written.
    #[error("{path}: {source}")]
    Io {
        path: std::path::PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// The archive is not what its manifest says.
    #[error("the backup is damaged or was not made by this program: {0}; nothing was changed")]
    Damaged(String),
    /// The archive was compressed afterwards.
    #[error(
        "{path} is compressed with {program}, but only a plain tar can be read: unpack it with `{program} -dc '{path}' > '{path}.unpacked'` and give that file; nothing was changed"
    )]
    Compressed {
        path: std::path::PathBuf,
        /// The program that unpacks it.
        program: &'static str,
    },
    /// Another version of the program wrote it.
    #[error(
        "{part} has version {found}, this program reads version {known}: use the program that wrote it; nothing was changed"
    )]
    Version {
        part: &'static str,
        found: u32,
        /// The one that this program reads.
        known: u32,
    },
    /// Its machine can't be read by this program.
    #[error("the state in the backup: {0}; nothing was changed")]
    Machine(coordinator_core::machine::SnapshotError),
    /// It can't be made now.
    #[error("can't make a backup: {0}")]
    NotNow(String),
    /// It can't be restored there.
    #[error("{0}")]
    Refused(String),
}

pub(crate) fn io(path: &std::path::Path) -> impl FnOnce(std::io::Error) -> BackupError + '_ {
    |source| BackupError::Io { path: path.to_owned(), source: program::owner::explained(path, source) }
}

/// Backups of format 1 do not name their cluster.
fn unknown_cluster() -> String {
    "(unknown)".into()
}
