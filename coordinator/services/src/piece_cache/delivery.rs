//! Hands out pieces. A worker gets them from the folder or from a peer; a peer only from the folder.
//!
//! The *folder* holds this node's cached pieces. A *slot* is a permit for one transfer, and limits how many run at once.

use super::counters::Direction;
use super::folder::{Eviction, Folder};
use super::room::Room;
use super::{CacheError, PieceCache, Slot, permission, slots};
use bytes::Bytes;
use pieces::PieceId;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the peers are not asked again for a piece that none of them had. Many workers poll for the same piece.
const MISS_REMEMBERED_FOR: Duration = Duration::from_millis(50);

/// A packed piece on its way out. Its slot is free again when it is dropped.
pub enum Outgoing {
    /// The piece is in a file of the folder. A transfer to a peer has no slot.
    Stored { file: File, bytes: u64, slot: Option<Slot> },
    /// It came from a peer, and this node has no room for it.
    Relayed { packed: Bytes, slot: Slot },
}

/// What a worker asks for.
pub struct PieceRequest<'a> {
    pub worker_id: &'a str,
    /// The token of the lease whose task needs the piece.
    pub token: u64,
    pub piece: PieceId,
    /// Whether the worker's last copy had the wrong hash.
    pub was_damaged: bool,
}

/// The last piece that no peer could supply, and when. Each lock in `PieceCache::fetching` guards one such value.
pub(super) type LastMiss = Option<(PieceId, Instant)>;

/// A piece from a peer that is only in memory, with the slot that accounts for that memory.
struct Relayed {
    packed: Bytes,
    slot: Slot,
}

impl PieceCache {
    /// Gives a worker a piece of the tree that its task names. The lease is looked up in this node's own state, without
    /// asking the leader.
    pub async fn get(&self, request: &PieceRequest<'_>) -> Result<Outgoing, CacheError> {
        let tree = self.permissions.tree_of_lease(request.worker_id, request.token)?;
        let tree = tree.ok_or(CacheError::NotInTree(request.piece))?;

        let found = self.get_from_tree(tree, request).await;
        match &found {
            Ok(Outgoing::Stored { bytes, .. }) => self.counters.moved(Direction::ToWorker, *bytes),
            Ok(Outgoing::Relayed { packed, .. }) => {
                self.counters.moved(Direction::ToWorker, packed.len() as u64)
            }
            // Note that the tree lacks pieces, so that its client sends them.
            Err(CacheError::Missing(_)) => self.wanted.lock().insert(tree, Instant::now(), 1),
            Err(_) => {}
        }
        found
    }

    async fn get_from_tree(&self, tree: PieceId, request: &PieceRequest<'_>) -> Result<Outgoing, CacheError> {
        let piece = request.piece;
        if piece != tree && self.pieces_of(tree).await?.binary_search(&piece).is_err() {
            return Err(CacheError::NotInTree(piece));
        }

        let slot = self.slots.downloads.take().await?;
        if let Some((file, bytes)) = self.open(piece, request.was_damaged).await? {
            return Ok(Outgoing::Stored { file, bytes, slot: Some(slot) });
        }
        if let Some(relayed) = self.fetch(piece).await? {
            return Ok(Outgoing::Relayed { packed: relayed.packed, slot: relayed.slot });
        }

        // The piece is in the folder now, and its hash was checked when it was stored.
        let is_suspect = false;
        let (file, bytes) = self.open(piece, is_suspect).await?.ok_or(CacheError::Missing(piece))?;
        Ok(Outgoing::Stored { file, bytes, slot: Some(slot) })
    }

    /// Gives a peer this node's own copy of a piece.
    pub async fn get_for_peer(&self, piece: PieceId, was_damaged: bool) -> Result<Outgoing, CacheError> {
        let (file, bytes) = self.open(piece, was_damaged).await?.ok_or(CacheError::Missing(piece))?;
        self.counters.moved(Direction::ToPeer, bytes);
        Ok(Outgoing::Stored { file, bytes, slot: None })
    }

    /// Opens this node's copy and returns it with its length. A suspect copy is checked first.
    async fn open(&self, piece: PieceId, is_suspect: bool) -> Result<Option<(File, u64)>, CacheError> {
        self.in_folder(move |folder| {
            if is_suspect {
                // Reading the content checks its hash, and drops the copy if the hash is wrong.
                folder.content(piece)?;
            }
            folder.open(piece)
        })
        .await
    }

    /// The pieces that a tree lists, sorted. A piece that is no tree lists none.
    async fn pieces_of(&self, tree: PieceId) -> Result<Arc<[PieceId]>, CacheError> {
        if let Some(listed) = self.permissions.pieces_of(tree) {
            return Ok(listed);
        }

        let read = move |folder: &Folder| Some(permission::sorted_pieces(tree, &folder.content(tree)?));
        let mut listed = self.in_folder(read).await?;
        if listed.is_none() {
            listed = match self.fetch(tree).await? {
                Some(relayed) => {
                    Some(permission::sorted_pieces(tree, &pieces::unpack(tree, &relayed.packed)?))
                }
                None => self.in_folder(read).await?,
            };
        }

        let listed = listed.ok_or(CacheError::Missing(tree))?;
        self.permissions.remember(tree, Arc::clone(&listed));
        Ok(listed)
    }

    /// Fetches a piece from a peer into the folder. Returns the piece only if the folder has no room for it.
    async fn fetch(&self, piece: PieceId) -> Result<Option<Relayed>, CacheError> {
        // The first byte of the hash selects a lock, so that only one request at a time fetches this piece.
        let lock_index = usize::from(piece.0[0]);
        let mut last_miss = slots::wait_for(self.fetching[lock_index].lock()).await?;
        if self.folder.lists(piece) {
            return Ok(None);
        }
        if last_miss.is_some_and(|(missed, at)| missed == piece && at.elapsed() < MISS_REMEMBERED_FOR) {
            return Err(CacheError::Missing(piece));
        }

        let slot = self.slots.fetches.take().await?;
        let Some(packed) = self.peers.fetch(piece, &self.counters).await else {
            *last_miss = Some((piece, Instant::now()));
            return Err(CacheError::Missing(piece));
        };
        self.counters.moved(Direction::FromPeer, packed.len() as u64);

        // Evict only idle pieces. The peer has this piece too, whereas a piece in use may exist on no other node.
        let config = self.live.config();
        let copy = packed.clone();
        let returned = Arc::clone(&self.returned);
        let stored = self.in_folder(move |folder| {
            folder.store(piece, &copy, Room::for_projects(&config, folder, &returned), Eviction::IdleOnly)
        });
        if stored.await?.is_ok() { Ok(None) } else { Ok(Some(Relayed { packed, slot })) }
    }
}
