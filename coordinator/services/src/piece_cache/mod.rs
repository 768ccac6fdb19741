//! The piece cache: the files of projects, on their way from a client to the workers (`api::tree`).
//!
//! It is a plain cache, outside the log, the database and backups. Any node may lose any piece at any time, because
//! the client keeps asking which pieces are missing and sends them again. A node copies each new piece to one peer,
//! and asks its peers when a worker wants one that it lacks. Nodes never repair each other's caches.
//!
//! Files that travel the other way have their own share of the cache (`returned`).
//!
//! A tree counts as *wanted* for a few seconds after a worker has asked in vain for one of its pieces. The client polls
//! for this mark. When it sees the mark, it sends the missing pieces at once instead of at its next regular check.
//!
//! Invariant: nothing is stored before its hash was checked. A file may still go bad, so whoever unpacks a piece checks
//! it again. A wrong piece is dropped and fetched again, and says nothing about the log or the database.
//!
//! A *slot* is a permit to transfer one piece, or one long list of piece ids from a client. The slots bound the cache's
//! memory and open files.
//!
//! Invariant: a request from a peer takes no slot. A request that holds a slot may wait for a peer, so two nodes could
//! otherwise wait for each other. The peers' own slots bound how much they ask of this node.

mod counters;
mod delivery;
mod folder;
mod index;
mod memo;
pub mod peers;
mod permission;
mod returned;
mod room;
mod slots;
mod trouble;

pub use delivery::{Outgoing, PieceRequest};
pub use slots::Slot;
pub use trouble::CacheError;

use api::metrics;
use api::tree::MissingPieces;
use bytes::Bytes;
use coordinator_config::access::outbound::Outbound;
use coordinator_config::live::Live;
use coordinator_node::Node;
use counters::{Counters, Direction, Refusal};
use delivery::LastMiss;
use folder::{Eviction, Folder};
use instruments::observed::{gauge, plain};
use memo::Memo;
use opentelemetry::metrics::Meter;
use parking_lot::Mutex;
use peers::{Peers, Survey, SurveyAnswer};
use permission::Permissions;
use pieces::PieceId;
use room::Room;
use slots::Slots;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use trouble::{FREE_DISK_SPACE, RAISE_THE_LIMIT, warn_of_small_cache};

/// How long a tree counts as wanted after a worker has asked in vain for one of its pieces.
const WANTED_FOR: Duration = Duration::from_secs(3);
/// The most trees whose last miss is remembered.
const MAX_WANTED_TREES: usize = 1024;
/// The time between two checks of the cache's bounds.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two comparisons of the index with the folder.
const RESCAN_INTERVAL: Duration = Duration::from_secs(60);

/// One node's cache. Its async methods hash and parse, so call them on `coordinator_node::threads::pieces`.
pub struct PieceCache {
    live: Live,
    threads: Handle,
    folder: Arc<Folder>,
    peers: Peers,
    /// The pieces of returned files.
    returned: Arc<Folder>,
    /// Kept apart from `peers`, so that a peer which lacks the routes for returned files is still asked for projects.
    returned_peers: Peers,
    permissions: Permissions,
    counters: Counters,
    slots: Slots,
    /// When a worker last missed a piece of each tree. A recent miss makes the tree count as wanted.
    wanted: Mutex<Memo<PieceId, Instant>>,
    /// One lock per value of a hash's first byte, so that workers which miss the same piece cause only one fetch.
    fetching: Vec<tokio::sync::Mutex<LastMiss>>,
}

impl PieceCache {
    /// Creates the cache and registers its metrics. The folder is read at its first use.
    pub fn new(node: Node, live: Live, outbound: Outbound, threads: Handle, meter: &Meter) -> PieceCache {
        let counters = Counters::new(meter);
        let folder = Arc::new(Folder::new(&live.config().data_dir, counters.clone()));
        let returned = Arc::new(folder.for_returned_files());

        // A strong reference would be a cycle: the folder's counters hold the meter.
        let measured = [&folder, &returned].map(Arc::downgrade);
        gauge(meter, &metrics::PIECE_CACHE_SIZE, move || {
            plain(measured.iter().filter_map(Weak::upgrade).map(|it| it.bytes()).sum::<u64>())
        });
        let configured = live.clone();
        gauge(meter, &metrics::PIECE_CACHE_LIMIT, move || plain(room::limit_bytes(&configured.config())));

        PieceCache {
            live,
            threads,
            folder,
            peers: Peers::new(node.clone(), outbound.clone(), peers::PIECE_PATH),
            returned,
            returned_peers: Peers::new(node.clone(), outbound, peers::RETURNED_PATH),
            permissions: Permissions::new(node),
            counters,
            slots: Slots::default(),
            wanted: Mutex::new(Memo::new(MAX_WANTED_TREES)),
            fetching: (0..=u8::MAX).map(|_| tokio::sync::Mutex::default()).collect(),
        }
    }

    /// The disk space that the pieces take.
    pub fn bytes(&self) -> u64 {
        self.folder.bytes() + self.returned.bytes()
    }

    /// Waits until a client's piece may be read into memory.
    pub async fn upload_slot(&self) -> Result<Slot, CacheError> {
        self.slots.uploads.take().await
    }

    /// Waits until a client's long list may be read into memory.
    pub async fn list_slot(&self) -> Result<Slot, CacheError> {
        self.slots.lists.take().await
    }

    /// Stores a client's piece, and copies it to one peer if any takes it.
    pub async fn put(&self, piece: PieceId, packed: Bytes) -> Result<(), CacheError> {
        self.check_and_store(piece, packed.clone()).await?;
        self.counters.moved(Direction::FromClient, packed.len() as u64);

        if self.peers.copy(piece, &packed).await {
            self.counters.moved(Direction::ToPeer, packed.len() as u64);
        }
        Ok(())
    }

    /// Stores a peer's copy of a piece.
    pub async fn put_copy(&self, piece: PieceId, packed: Bytes) -> Result<(), CacheError> {
        // The peer turns to another node, so this refusal harms no run and deserves no warning.
        if self.live.config().piece_cache_mb == 0 {
            return Err(CacheError::TurnedOff);
        }

        let bytes = packed.len() as u64;
        self.check_and_store(piece, packed).await?;
        self.counters.moved(Direction::FromPeer, bytes);
        Ok(())
    }

    /// Checks a piece against its hash and stores it. Warns the operator if the piece can't be stored.
    async fn check_and_store(&self, piece: PieceId, packed: Bytes) -> Result<(), CacheError> {
        let config = self.live.config();
        let returned = Arc::clone(&self.returned);
        let storing = self.in_folder(move |folder| {
            pieces::unpack(piece, &packed)?;
            folder.store(piece, &packed, Room::for_projects(&config, folder, &returned), Eviction::Any)
        });
        let stored = storing.await?;

        match &stored {
            Ok(()) => {}
            Err(CacheError::BadPiece(_)) => self.counters.refused(Refusal::Damaged),
            Err(refusal) => {
                self.counters.refused(Refusal::NoRoom);
                let remedy = match refusal {
                    CacheError::DiskLow { .. } => FREE_DISK_SPACE,
                    CacheError::CannotWrite { .. } => "Fix what the error names.",
                    _ => RAISE_THE_LIMIT,
                };
                warn_of_small_cache(refusal, remedy);
            }
        }
        stored
    }

    /// Marks these pieces as just used on every node, and returns the pieces that no node has.
    pub async fn missing(&self, tree: PieceId, pieces: Vec<PieceId>) -> Result<MissingPieces, CacheError> {
        let survey = Arc::new(Survey { tree, pieces });
        let (local_answer, peer_answers) =
            tokio::join!(self.answer_survey(Arc::clone(&survey)), self.peers.survey(&survey));
        let SurveyAnswer { mut absent, mut is_wanted } = local_answer?;

        // A piece is missing only if every node that answered lacks it.
        for answer in peer_answers {
            absent.retain(|position| answer.absent.binary_search(position).is_ok());
            is_wanted |= answer.is_wanted;
        }

        Ok(MissingPieces {
            missing: absent.into_iter().map(|position| survey.pieces[position].to_string()).collect(),
            is_wanted,
            cache_bytes: room::limit_bytes(&self.live.config()),
        })
    }

    /// This node's part of [`PieceCache::missing`].
    pub async fn answer_survey(&self, survey: Arc<Survey>) -> Result<SurveyAnswer, CacheError> {
        let last_miss = self.wanted.lock().get(&survey.tree);
        let is_wanted = last_miss.is_some_and(|at| at.elapsed() < WANTED_FOR);
        if survey.pieces.is_empty() {
            return Ok(SurveyAnswer { absent: Vec::new(), is_wanted });
        }

        let absent = self.in_folder(move |folder| folder.renew_and_list_absent(&survey.pieces)).await?;
        Ok(SurveyAnswer { absent, is_wanted })
    }

    /// Keeps the cache within its bounds as time passes, the config changes and others fill the disk.
    pub async fn run(self: Arc<Self>) {
        let mut scanned_at = Instant::now();
        loop {
            let is_rescan_due = scanned_at.elapsed() >= RESCAN_INTERVAL;
            if is_rescan_due {
                scanned_at = Instant::now();
            }

            let config = self.live.config();
            let returned = Arc::clone(&self.returned);
            let upkeep = self.in_folder(move |folder| {
                if is_rescan_due {
                    folder.rescan();
                    returned.rescan();
                }
                returned.trim(Room::for_returned(&config, returned.path()));
                folder.trim(Room::for_projects(&config, folder, &returned));
            });
            if upkeep.await.is_err() {
                return;
            }
            tokio::time::sleep(TRIM_INTERVAL).await;
        }
    }

    /// Deletes every piece, if that frees space on the file system of `full_folder`. Returns the bytes freed. Blocks.
    pub fn empty_for(&self, full_folder: &Path) -> u64 {
        if self.folder.shares_disk_with(full_folder) {
            self.returned.empty() + self.folder.empty()
        } else {
            0
        }
    }

    /// Runs file work on a thread that may block.
    async fn in_folder<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Folder) -> T + Send + 'static,
    ) -> Result<T, CacheError> {
        let folder = Arc::clone(&self.folder);
        Ok(self.threads.spawn_blocking(move || work(&folder)).await?)
    }
}
