//! What can go wrong with the store, and what to do about it.

use program::duckdb_errors::{is_refusal, proves_damage};
use rustix::io::Errno;
use std::path::{Path, PathBuf};

/// The errors with which the system refuses an operation on a file that may be intact.
const REFUSALS: [Errno; 7] =
    [Errno::NOSPC, Errno::DQUOT, Errno::FBIG, Errno::ROFS, Errno::PERM, Errno::MFILE, Errno::NFILE];

/// An operation of the store that failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process, or another store of this one, has the file open.
    #[error("database {path} is in use by another process ({detail}): stop it, or set another `db_path`")]
    Locked {
        path: PathBuf,
        /// Who has the file open, as far as is known.
        detail: String,
    },
    /// The file was made by another program.
    #[error("{path} is not a database of this program ({why}): it was not changed; set another `db_path`")]
    Foreign { path: PathBuf, why: String },
    /// Another version of this program made the file.
    #[error(
        "database {path} has schema version {found}, this program supports {known}: use the program that wrote it, or move the file away and let it be rebuilt"
    )]
    SchemaVersion { path: PathBuf, found: u32, known: u32 },
    /// The file has an older schema, and its migration failed.
    #[error(
        "database {path} of an earlier release can't be moved aside for its migration ({why}); it keeps its rows. Fix that, and restart the node"
    )]
    Migration { path: PathBuf, why: String },
    /// A compaction failed. The file keeps its rows and its size.
    #[error("database {path} was not compacted: {why}")]
    Compaction { path: PathBuf, why: String },
    /// The file is ours and can't be read.
    #[error("database {path} is damaged ({why}): it must be quarantined and rebuilt")]
    Corrupt { path: PathBuf, why: String },
    /// DuckDB can read the file, but a table is missing. This does not count as damage, because a release that wrongly
    /// expects a table would then find damage on every node.
    #[error(
        "database {path} lacks the table `{table}`, and was not changed. If the other nodes' databases work, run `holdfast node rebuild-db HOST:PORT` for this node, from any host"
    )]
    MissingTable { path: PathBuf, table: &'static str },
    /// DuckDB did not open the file, and not because it is damaged.
    #[error("database {path} can't be opened: {why}")]
    Open { path: PathBuf, why: String },
    /// A file operation failed.
    #[error("can't {tried} {path}: {source}")]
    Io {
        tried: &'static str,
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// A transaction or query failed.
    #[error("database: can't {tried}: {source}")]
    DuckDb {
        tried: &'static str,
        /// The underlying error.
        source: duckdb::Error,
    },
    /// The store is closed, stale or otherwise unavailable.
    #[error("the database is not available: {why}")]
    Absent { why: String },
    /// The writer has other work, or gets no processor time. This says nothing about the file.
    #[error("the database's writer was busy for {seconds} s")]
    Busy {
        /// How long the caller waited.
        seconds: u64,
    },
    /// Imported rows unpack to more than this program ever writes.
    #[error("rows of `{table}` unpack to {bytes} bytes at once: more than this program writes")]
    TooLarge { table: &'static str, bytes: u64 },
    /// A long text does not match its checksum, or is incomplete.
    #[error("a text in the database is damaged: {why}")]
    BadText { why: String },
    /// A Parquet file can't be decoded.
    #[error("{path} is damaged, or is no file of history: {why}")]
    BadFile { path: PathBuf, why: String },
    /// What a peer sent can't be decoded.
    #[error("the peer's rows of `{table}` can't be read: run the same version of the program on both nodes")]
    BadRows { table: &'static str },
    /// A folder has no history of this cluster.
    #[error("nothing was imported from {path}: {why}")]
    NotImported { path: PathBuf, why: String },
    /// A copy would leave too little disk space for the Raft log.
    #[error("the disk of {path} is too small: the copy needs {needed_mb} MiB free, and {free_mb} MiB are")]
    NoSpace { path: PathBuf, needed_mb: u64, free_mb: u64 },
    /// Long work was cancelled, or a rebuild has made its result outdated.
    #[error("it was interrupted")]
    Interrupted,
    /// The effects up to a log index were not written in time.
    #[error("the database is at index {applied_index}; it did not reach {index} in time")]
    Behind {
        /// The log index that the caller waited for.
        index: u64,
        applied_index: u64,
    },
}

impl StoreError {
    /// Whether the file is another program's or another version's, or has other tables than this version writes.
    pub(super) fn is_not_ours(&self) -> bool {
        matches!(
            self,
            StoreError::Foreign { .. }
                | StoreError::SchemaVersion { .. }
                | StoreError::Migration { .. }
                | StoreError::MissingTable { .. }
        )
    }

    /// Whether this error proves that the data is damaged. Every other error says nothing about the data.
    pub fn is_damage(&self) -> bool {
        match self {
            StoreError::Corrupt { .. }
            | StoreError::BadText { .. }
            | StoreError::BadFile { .. }
            | StoreError::TooLarge { .. } => true,
            StoreError::DuckDb { source, .. } => proves_damage(&source.to_string()),
            _ => false,
        }
    }

    pub(super) fn is_out_of_memory(&self) -> bool {
        self.errno() == Some(Errno::NOMEM)
            || self.quoted_error().is_some_and(|error| api::integrity::is_out_of_memory(&error))
    }

    /// Whether the system refused a write, which says nothing about the file's content.
    pub fn is_blocked(&self) -> bool {
        match self.errno() {
            Some(errno) => REFUSALS.contains(&errno),
            None => self.quoted_error().is_some_and(|error| is_refusal(&error)),
        }
    }

    fn errno(&self) -> Option<Errno> {
        let StoreError::Io { source, .. } = self else { return None };
        Errno::from_io_error(source)
    }

    /// The text of the underlying error, if there is one. DuckDB's errors can be told apart only by their text.
    fn quoted_error(&self) -> Option<String> {
        match self {
            StoreError::DuckDb { source, .. } => Some(source.to_string()),
            StoreError::Io { source, .. } => Some(source.to_string()),
            StoreError::Open { why, .. }
            | StoreError::Corrupt { why, .. }
            | StoreError::Foreign { why, .. }
            | StoreError::Migration { why, .. }
            | StoreError::Compaction { why, .. }
            | StoreError::Absent { why }
            | StoreError::BadText { why }
            | StoreError::BadFile { why, .. }
            | StoreError::NotImported { why, .. } => Some(why.clone()),
            _ => None,
        }
    }

    pub(super) fn io(tried: &'static str, path: &Path, source: std::io::Error) -> Self {
        StoreError::Io { tried, path: path.to_owned(), source }
    }
}

/// Names what was tried when DuckDB fails.
pub(super) trait StoreContext<T> {
    fn tried(self, tried: &'static str) -> Result<T, StoreError>;
}

impl<T> StoreContext<T> for Result<T, duckdb::Error> {
    fn tried(self, tried: &'static str) -> Result<T, StoreError> {
        self.map_err(|source| StoreError::DuckDb { tried, source })
    }
}
