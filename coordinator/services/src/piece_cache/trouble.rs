//! What the cache tells a caller when it refuses, and an operator when it is too small.

use pieces::{PieceError, PieceId};
use program::condition::Reason;
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::JoinError;

/// How long the warning about a cache that is too small outlasts its last cause.
const WARNING_LASTS: Duration = Duration::from_secs(300);

/// Why the cache did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    #[error(transparent)]
    BadPiece(#[from] PieceError),
    #[error("this node keeps no project files, because its `piece_cache_mb` is 0")]
    TurnedOff,
    #[error("a piece of {bytes} bytes does not fit into this node's cache (`piece_cache_mb` is {limit_mb})")]
    CacheFull { bytes: u64, limit_mb: u64 },
    #[error(
        "this node's disk has no room for project files: {free_mb} MiB are free, and the cache leaves {keep_free_mb} MiB free"
    )]
    DiskLow { free_mb: u64, keep_free_mb: u64 },
    #[error("this node can't write project files to its disk, in {}: {error}", folder.display())]
    CannotWrite { folder: PathBuf, error: std::io::Error },
    #[error("this node is moving too many pieces at once; nothing was done, try again")]
    Busy,
    #[error("worker `{worker_id}` holds no lease with the token {token}")]
    NoLease { worker_id: String, token: u64 },
    #[error("piece {0} does not belong to the files of the leased task")]
    NotInTree(PieceId),
    #[error("no node that answered has piece {0}; the client of the run may still send it")]
    Missing(PieceId),
    #[error("no node that answered has returned piece {0}; it may have expired")]
    NotReturned(PieceId),
    #[error(
        "this node's cache has no room for more returned files; raise its `piece_cache_mb`, which is {limit_mb}"
    )]
    ShareFull { limit_mb: u64 },
    #[error("the work on a piece was aborted: {0}")]
    Aborted(#[from] JoinError),
}

pub(super) const RAISE_THE_LIMIT: &str =
    "Raise `piece_cache_mb` in the node's config, or send less with `--exclude`.";
pub(super) const FREE_DISK_SPACE: &str =
    "Free space on the node's disk, or enlarge it. A higher `piece_cache_mb` does not help.";

/// Raises the warning that the cache is too small, or extends it by [`WARNING_LASTS`].
pub(super) fn warn_of_small_cache(message: impl std::fmt::Display, remedy: &str) {
    Reason::CacheTooSmall.about("piece cache").recur(WARNING_LASTS, message, remedy);
}
