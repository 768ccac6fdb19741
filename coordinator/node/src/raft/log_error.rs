//! Tells a damaged log from one that could not be read.

use raft_engine::Error;
use rustix::io::Errno;

/// Why entries of the log could not be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogReadError {
    /// The disk does not give back what was written.
    #[error("{0}")]
    Damaged(String),
    /// The failure says nothing about the files.
    #[error("{0}")]
    Unavailable(String),
}

impl From<Error> for LogReadError {
    fn from(error: Error) -> Self {
        match error {
            Error::Io(error) => match Errno::from_io_error(&error) {
                Some(
                    Errno::NOMEM | Errno::MFILE | Errno::NFILE | Errno::AGAIN | Errno::INTR | Errno::TIMEDOUT,
                ) => LogReadError::Unavailable(error.to_string()),
                _ => LogReadError::Damaged(error.to_string()),
            },
            Error::EntryCompacted | Error::EntryNotFound => LogReadError::Unavailable(error.to_string()),
            _ => LogReadError::Damaged(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_or_a_compaction_is_no_damage() {
        let is_damage = |error| matches!(LogReadError::from(error), LogReadError::Damaged(_));
        assert!(is_damage(Error::Io(Errno::IO.into())) && is_damage(Error::Corruption("checksum".into())));
        assert!(!is_damage(Error::Io(Errno::NOMEM.into())) && !is_damage(Error::EntryCompacted));
    }
}
