//! The cache's share for returned files: what tests wrote, on its way from the workers to a client.
//!
//! Invariant: returned pieces have their own folder and their own routes, also between peers. So whoever may fetch
//! them gets no piece of a project, and a worker can't put a piece into a project.
//!
//! Invariant: they never evict a project. Their share comes on top of `piece_cache_mb`, and they go first when the disk
//! is short of space.

use super::folder::{Eviction, Folder};
use super::room::Room;
use super::{CacheError, Outgoing, PieceCache};
use bytes::Bytes;
use pieces::PieceId;
use std::fs::File;
use std::sync::Arc;

impl PieceCache {
    /// Fails unless this node knows that the worker holds a lease with this token.
    pub fn check_lease(&self, worker_id: &str, token: u64) -> Result<(), CacheError> {
        self.permissions.tree_of_lease(worker_id, token).map(drop)
    }

    /// Stores a worker's piece, and copies it to one peer if any takes it.
    pub async fn put_returned(&self, piece: PieceId, packed: Bytes) -> Result<(), CacheError> {
        self.store_returned(piece, packed.clone()).await?;
        self.returned_peers.copy(piece, &packed).await;
        Ok(())
    }

    /// Checks a piece against its hash, and stores it on this node.
    pub async fn store_returned(&self, piece: PieceId, packed: Bytes) -> Result<(), CacheError> {
        let config = self.live.config();
        let storing = self.in_returned_folder(move |folder| {
            pieces::unpack(piece, &packed)?;

            // A recent piece is not evicted, because its client is about to fetch it, and nobody could send it again.
            match folder.store(piece, &packed, Room::for_returned(&config, folder.path()), Eviction::IdleOnly)
            {
                Err(CacheError::CacheFull { .. }) => {
                    Err(CacheError::ShareFull { limit_mb: config.piece_cache_mb })
                }
                stored => stored,
            }
        });
        storing.await?
    }

    /// Gives a client a returned piece, from this node or from a peer.
    pub async fn get_returned(&self, piece: PieceId) -> Result<Outgoing, CacheError> {
        // Either way the piece is in memory for a while, to check its hash.
        let slot = self.slots.returned_downloads.take().await?;
        if let Some((file, bytes)) = self.open_returned(piece).await? {
            return Ok(Outgoing::Stored { file, bytes, slot: Some(slot) });
        }

        let packed = self.returned_peers.fetch(piece, &self.counters).await;
        Ok(Outgoing::Relayed { packed: packed.ok_or(CacheError::NotReturned(piece))?, slot })
    }

    /// Gives a peer this node's own copy of a returned piece.
    pub async fn get_returned_for_peer(&self, piece: PieceId) -> Result<Outgoing, CacheError> {
        let (file, bytes) = self.open_returned(piece).await?.ok_or(CacheError::NotReturned(piece))?;
        Ok(Outgoing::Stored { file, bytes, slot: None })
    }

    /// Opens this node's copy, unless its hash is wrong.
    async fn open_returned(&self, piece: PieceId) -> Result<Option<(File, u64)>, CacheError> {
        self.in_returned_folder(move |folder| folder.content(piece).and_then(|_| folder.open(piece))).await
    }

    /// Waits until a worker's piece may be read into memory.
    pub async fn returned_upload_slot(&self) -> Result<super::Slot, CacheError> {
        self.slots.returned_uploads.take().await
    }

    async fn in_returned_folder<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Folder) -> T + Send + 'static,
    ) -> Result<T, CacheError> {
        let folder = Arc::clone(&self.returned);
        Ok(self.threads.spawn_blocking(move || work(&folder)).await?)
    }
}
