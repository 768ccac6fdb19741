//! Backups: consistent archives of a running cluster, and how they are restored.
//!
//! An archive is a tar of `manifest.json`, `machine.snapshot` and the history as Parquet, all taken at the same log
//! index. The manifest names the cluster, and lists every file with its length and hash. An archive contains no
//! secrets and no identities: no config, no incarnation, no vote. So a restore creates a new cluster that has the
//! same tasks. In this module, *the machine* is the replicated state machine.
//!
//! Invariant: an archive holds the whole history, or its manifest says what it lacks.

mod archive;
pub mod last;
mod restore;
mod restore_id;
mod verification;

pub use archive::{Contents, Stage, stream};
pub use restore::{RestoreOptions, RestorePreview, RestoreSummary, occupied_directories, preview, restore};
pub use verification::{VerifiedArchive, read_manifest, verify};

use api::integrity::CheckOutcome;
use coordinator_store::StoreError;
use serde::{Deserialize, Serialize};

/// The value of the manifest's `format`.
const FORMAT: &str = "holdfast-backup";
/// The version this program writes, and the only one it reads.
pub const BACKUP_VERSION: u32 = 1;
/// The manifest's name in an archive.
const MANIFEST: &str = "manifest.json";
/// The name of the state machine's snapshot in an archive.
const MACHINE: &str = "machine.snapshot";

/// Receives a new text whenever long work makes progress.
pub type OnProgress<'a> = &'a dyn Fn(String);

/// What an archive holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    format: String,
    version: u32,
    /// The version of the program that wrote the archive.
    pub program: String,
    pub created_at: jiff::Timestamp,
    /// The cluster that was backed up.
    #[serde(default = "unknown_cluster")]
    pub cluster_id: String,
    /// The log index at which the archive was taken.
    pub index: u64,
    /// The term of the entry at `index`.
    pub term: u64,
    /// The state machine's checksum at `index`.
    pub checksum: String,
    /// The node that the archive was taken from. It is set only if no majority confirmed that the node was up to
    /// date.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_copy_of: Option<String>,
    /// The finished tasks in the archive's history. Releases up to 0.1.1 don't count them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_tasks: Option<u64>,
    /// What the archive lacks, and why. `None` if its history is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partial: Option<String>,
    /// Version of the columns of the history.
    schema_version: u32,
    /// Every other file, in the archive's order.
    pub files: Vec<ManifestFile>,
}

impl Manifest {
    /// Whether both archives name a cluster, and it is the same.
    pub fn is_of_same_cluster(&self, other: &Manifest) -> bool {
        let is_named = !self.cluster_id.is_empty() && self.cluster_id != unknown_cluster();
        is_named && self.cluster_id == other.cluster_id
    }
}

/// A file of an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestFile {
    /// The file's path in the archive.
    pub name: String,
    pub bytes: u64,
    /// The file's hash, in hexadecimal.
    pub xxh3_128: String,
}

/// Why a backup can't be made, read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A file can't be read or written.
    #[error("{path}: {source}")]
    Io {
        path: std::path::PathBuf,
        /// The operating system's error.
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
        /// The program that decompresses the file.
        program: &'static str,
    },
    /// Another version of the program wrote the archive.
    #[error(
        "{part} has version {found}, this program reads version {known}: use the program that wrote it; nothing was changed"
    )]
    Version {
        part: &'static str,
        found: u32,
        /// The version that this program reads.
        known: u32,
    },
    /// The archive's state machine has a version that this program does not read.
    #[error("the state in the backup: {0}; nothing was changed")]
    Machine(coordinator_core::machine::SnapshotError),
    /// The archive's history can't be written to a new database.
    #[error("{path}: {source}; nothing was changed")]
    Database { path: std::path::PathBuf, source: Box<StoreError> },
    /// The history can't be exported from the node's database.
    #[error("can't make a backup: {0}. Ask another node, or add `--state-only` to save the state alone")]
    Export(Box<StoreError>),
    /// The database was replaced during the export, so the exported files may not belong together.
    #[error("can't make a backup: the database was rebuilt or failed while it was being read; try again")]
    Rebuilt,
    /// The backup can't be made now.
    #[error("can't make a backup: {0}")]
    NotNow(String),
    /// The backup can't be restored into these directories.
    #[error("{0}")]
    Refused(String),
}

impl BackupError {
    /// What this error says about the archive that was being checked.
    pub fn outcome(&self) -> CheckOutcome {
        match self {
            BackupError::Damaged(_) => CheckOutcome::Damaged,
            BackupError::Database { source, .. }
                if matches!(**source, StoreError::TooLarge { .. } | StoreError::BadFile { .. }) =>
            {
                CheckOutcome::Damaged
            }
            _ => CheckOutcome::CouldNotRun,
        }
    }
}

/// Returns a function that turns an I/O error on `path` into a [`BackupError`].
pub(crate) fn io(path: &std::path::Path) -> impl FnOnce(std::io::Error) -> BackupError + '_ {
    |source| BackupError::Io { path: path.to_owned(), source: program::owner::explained(path, source) }
}

/// The cluster id for a manifest that has none, as in the oldest backups.
fn unknown_cluster() -> String {
    "(unknown)".into()
}
