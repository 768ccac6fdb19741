//! What can go wrong with history.

use std::path::PathBuf;

/// Why history can't be kept or read.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The file can't be opened.
    #[error("history {path} can't be opened: {why}")]
    Open {
        path: PathBuf,
        /// Why, and what to do.
        why: String,
    },
    /// The file can't be used at the moment: another process has it open, or the disk is full.
    #[error("{path} is unavailable: {why}")]
    Unavailable { path: PathBuf, why: String },
    #[error("history: can't {tried}: {why}")]
    Database { tried: &'static str, why: String },
    /// What was read from the file is wrong.
    #[error("history: can't {tried}, because the file is damaged: {why}")]
    Damaged { tried: &'static str, why: String },
    /// A file beside it can't be written.
    #[error("history: can't write {path}: {source}")]
    File {
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// Too many ask at once.
    #[error("history is asked by too many at once; ask again in a moment")]
    Busy,
    /// A question took too long.
    #[error("history: no answer within {limit_seconds} s; ask for less time or a wider step")]
    Slow { limit_seconds: u64 },
    /// An answer would be too long.
    #[error("history: more than {most} points; ask for fewer metrics, one node, less time or a wider step")]
    TooLong {
        /// The most there may be.
        most: usize,
    },
    /// The server that keeps history can't be asked.
    #[error("history: {url} can't be asked: {why}")]
    Server { url: String, why: String },
    /// This source of history can't do that.
    #[error("history: {0}")]
    Unsupported(String),
    #[error("history has ended")]
    Ended,
}

/// Names what was tried.
pub(super) trait HistoryContext<T> {
    fn tried(self, what: &'static str) -> Result<T, HistoryError>;
}

impl<T> HistoryContext<T> for duckdb::Result<T> {
    fn tried(self, tried: &'static str) -> Result<T, HistoryError> {
        self.map_err(|error| {
            let why = error.to_string();
            if shows_damage(&why) {
                HistoryError::Damaged { tried, why }
            } else {
                HistoryError::Database { tried, why }
            }
        })
    }
}

/// Whether an error of DuckDB, which has only words for it, proves that the file is damaged.
pub(super) fn shows_damage(error: &str) -> bool {
    const DAMAGE: [&str; 8] = [
        "corrupt database file",
        "corrupt wal",
        "data corruption error",
        "not a valid duckdb database",
        "could not read enough bytes",
        "could not read all bytes",
        "serialization error",
        "failure while replaying wal",
    ];
    const OBSTACLES: [&str; 5] =
        ["no space", "quota exceeded", "could not write", "too many open", "permission denied"];
    let error = error.to_lowercase();
    let says = |words| error.contains(words);
    let is_bad_sector = says("could not read") && says("input/output error");
    let could_not_run = api::integrity::is_out_of_memory(&error) || OBSTACLES.into_iter().any(says);
    (is_bad_sector || DAMAGE.into_iter().any(says)) && !could_not_run
}
