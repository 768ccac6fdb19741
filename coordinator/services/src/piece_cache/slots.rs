//! Bounds on how many pieces are in memory or in flight at once.

use super::CacheError;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long a request waits for its turn.
const WAIT_LIMIT: Duration = Duration::from_secs(20);

/// The right to move one piece or one long list.
pub struct Slot {
    _permit: OwnedSemaphorePermit,
}

/// A fixed number of slots.
pub(super) struct Pool(Arc<Semaphore>);

impl Pool {
    fn new(slots: usize) -> Pool {
        Pool(Arc::new(Semaphore::new(slots)))
    }

    pub(super) async fn take(&self) -> Result<Slot, CacheError> {
        let permit = wait_for(Arc::clone(&self.0).acquire_owned()).await?;
        Ok(Slot { _permit: permit.map_err(|_| CacheError::Busy)? })
    }
}

/// One pool for each kind of transfer.
pub(super) struct Slots {
    /// Pieces from clients, each whole in memory.
    pub(super) uploads: Pool,
    /// Pieces from peers, each whole in memory.
    pub(super) fetches: Pool,
    /// Pieces for workers, each with an open file and a buffer.
    pub(super) downloads: Pool,
    /// Long lists of pieces, each with some megabytes of JSON.
    pub(super) lists: Pool,
    /// Returned pieces from workers, each whole in memory.
    pub(super) returned_uploads: Pool,
    /// Returned pieces for clients, each whole in memory.
    pub(super) returned_downloads: Pool,
}

impl Default for Slots {
    fn default() -> Slots {
        Slots {
            uploads: Pool::new(6),
            fetches: Pool::new(4),
            downloads: Pool::new(48),
            lists: Pool::new(2),
            returned_uploads: Pool::new(4),
            returned_downloads: Pool::new(4),
        }
    }
}

/// Waits for a turn, but not for ever.
pub(super) async fn wait_for<T>(turn: impl Future<Output = T>) -> Result<T, CacheError> {
    tokio::time::timeout(WAIT_LIMIT, turn).await.map_err(|_| CacheError::Busy)
}
