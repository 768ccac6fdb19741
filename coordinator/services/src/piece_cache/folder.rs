//! The cache's files: one packed piece each, named by its hash. Most methods block.
//!
//! The folder may be deleted at any time, so the index only says what should be there. A piece counts as present when
//! its file was seen, and a file that has vanished causes a new scan.
//!
//! Ages are measured on the monotonic clock. A file's modification time is used only to recover its age after a
//! restart, so a wrong wall clock can at worst empty the cache.
//!
//! A [`Room`] says how much space the cache may use: its configured limit, and what the disk can spare.
//!
//! Invariant: only files that are named like a piece, and [`INCOMING`], are ever deleted.

use super::counters::{Counters, Removal};
use super::index::{Entry, Index};
use super::room::Room;
use super::trouble::{CacheError, FREE_DISK_SPACE, RAISE_THE_LIMIT, warn_of_small_cache};
use coordinator_node::raft::data_dir::PIECES;
use parking_lot::{Mutex, MutexGuard};
use pieces::{MAX_PACKED_BYTES, PieceId};
use program::condition::Reason;
use std::collections::HashSet;
use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::{Duration, Instant, SystemTime};

/// How long a piece is kept after its last use.
const EXPIRY: Duration = Duration::from_secs(24 * 3600);
/// A piece that was used this recently belongs to a run in progress, whose client renews it every few seconds.
const IN_USE_FOR: Duration = Duration::from_secs(60);
/// A use of a piece updates its file's modification time only if that time is older than this.
const FILE_TIME_LAG: Duration = Duration::from_secs(600);
/// Bounds the index, which takes about 200 bytes of memory for each piece.
const MAX_FILES: usize = 200_000;
/// A file takes whole blocks of the disk.
const BLOCK_BYTES: u64 = 4096;
/// The file that is being written.
const INCOMING: &str = "incoming.tmp";
/// The subfolder for returned files. Earlier releases ignore it, as its name is not that of a piece.
const RETURNED: &str = "returned";

/// Which pieces may be dropped to make room.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Eviction {
    Any,
    /// Only those that no run in progress needs.
    IdleOnly,
}

/// The folder of cached pieces, with its index.
pub(super) struct Folder {
    path: PathBuf,
    /// Whether this is the subfolder for returned files. No run depends on those, so dropping one needs no warning.
    holds_returned_files: bool,
    counters: Counters,
    opened_at: Instant,
    first_scan: Once,
    /// Held while files are added or removed. Readers don't need it.
    changing: Mutex<()>,
    /// Never held during a file operation, so that a stalled disk can't stall a scrape.
    index: Mutex<Index>,
}

impl Folder {
    pub(super) fn new(data_dir: &Path, counters: Counters) -> Folder {
        Folder::at(data_dir.join(PIECES), counters)
    }

    pub(super) fn for_returned_files(&self) -> Folder {
        Folder { holds_returned_files: true, ..Folder::at(self.path.join(RETURNED), self.counters.clone()) }
    }

    fn at(path: PathBuf, counters: Counters) -> Folder {
        Folder {
            path,
            holds_returned_files: false,
            counters,
            opened_at: Instant::now(),
            first_scan: Once::new(),
            changing: Mutex::new(()),
            index: Mutex::default(),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The disk space that the pieces take. Does not block.
    pub(super) fn bytes(&self) -> u64 {
        self.index.lock().bytes()
    }

    /// Whether the index has the piece. Does not block.
    pub(super) fn lists(&self, piece: PieceId) -> bool {
        self.index.lock().get(piece).is_some()
    }

    pub(super) fn shares_disk_with(&self, other: &Path) -> bool {
        let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
        device(&self.path) == device(other)
    }

    /// Stores a piece that the caller has checked. It replaces an earlier copy, which may be damaged.
    pub(super) fn store(
        &self,
        piece: PieceId,
        packed: &[u8],
        room: Room,
        eviction: Eviction,
    ) -> Result<(), CacheError> {
        let _changing = self.begin_change();
        let bytes = disk_bytes(packed.len() as u64);
        let cache_full = || CacheError::CacheFull { bytes, limit_mb: room.limit_bytes >> 20 };

        // Nothing is dropped for a piece that would not even fit into the empty cache.
        if room.limit_bytes == 0 {
            return Err(CacheError::TurnedOff);
        }
        if bytes > room.limit_bytes {
            return Err(cache_full());
        }
        if bytes > room.disk_allows_bytes(self.bytes()) {
            return Err(CacheError::DiskLow {
                free_mb: room.free_bytes >> 20,
                keep_free_mb: room.keep_free_bytes >> 20,
            });
        }

        let is_new = !self.lists(piece);
        if is_new && !self.make_room(bytes, room, eviction) {
            return Err(cache_full());
        }

        if let Err(error) = self.write(piece, packed) {
            let _ = fs::remove_file(self.path.join(INCOMING));
            return Err(CacheError::CannotWrite { folder: self.path.clone(), error });
        }
        self.index.lock().insert(Entry { piece, bytes, used_at: self.now() });
        Ok(())
    }

    fn write(&self, piece: PieceId, packed: &[u8]) -> io::Result<()> {
        // Create only the cache's own folders, because a node whose data directory was deleted must notice that.
        let outer = if self.holds_returned_files { self.path.parent() } else { None };
        for folder in outer.into_iter().chain([self.path()]) {
            match DirBuilder::new().mode(0o700).create(folder) {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
        }

        let incoming = self.path.join(INCOMING);
        let _ = fs::remove_file(&incoming);
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&incoming)?;
        file.write_all(packed)?;

        // This starts the write to the disk without waiting for it. Left alone, the kernel would gather a whole project
        // and write it at once, and the log's next sync would have to wait behind that.
        let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
        fs::rename(incoming, self.file_of(piece))
    }

    /// Opens a piece's file and returns it with its length. This counts as a use.
    pub(super) fn open(&self, piece: PieceId) -> Option<(File, u64)> {
        let metadata = self.find_and_renew(piece)?;
        match File::open(self.file_of(piece)) {
            Ok(file) if metadata.len() <= MAX_PACKED_BYTES as u64 => {
                // Read the length again from the open file, because a good file may have just replaced a truncated one.
                let bytes = file.metadata().ok()?.len();
                Some((file, bytes))
            }
            _ => {
                self.drop_damaged(piece);
                None
            }
        }
    }

    /// Reads and unpacks a piece. One with the wrong hash is dropped.
    pub(super) fn content(&self, piece: PieceId) -> Option<Vec<u8>> {
        let (mut file, _) = self.open(piece)?;
        let mut packed = Vec::new();
        let content = file.read_to_end(&mut packed).ok().and_then(|_| pieces::unpack(piece, &packed).ok());
        if content.is_none() {
            self.drop_damaged(piece);
        }
        content
    }

    /// Notes a use of each piece, and returns the positions of those that are not here.
    pub(super) fn renew_and_list_absent(&self, pieces: &[PieceId]) -> Vec<usize> {
        (0..pieces.len()).filter(|position| self.find_and_renew(pieces[*position]).is_none()).collect()
    }

    /// Records a use of the piece, and returns its file's metadata. `None` if the piece is not here.
    fn find_and_renew(&self, piece: PieceId) -> Option<Metadata> {
        self.scan_once();
        if !self.index.lock().renew(piece, self.now()) {
            return None;
        }

        let path = self.file_of(piece);
        let Ok(metadata) = path.metadata() else {
            self.forget_vanished(piece);
            return None;
        };
        if file_age(&metadata).is_none_or(|age| age > FILE_TIME_LAG) {
            let _ = File::open(&path).and_then(|file| file.set_modified(SystemTime::now()));
        }
        Some(metadata)
    }

    /// Drops what has expired, and what exceeds the room.
    pub(super) fn trim(&self, room: Room) {
        let _changing = self.begin_change();
        while let Some(oldest) = self.least_recently_used()
            && self.idle_time(oldest) >= EXPIRY
        {
            self.remove(oldest.piece, Removal::Expired);
        }
        self.make_room(0, room, Eviction::Any);
    }

    /// Drops every piece for the sake of the disk, and returns the bytes freed.
    pub(super) fn empty(&self) -> u64 {
        let _changing = self.begin_change();
        self.scan();

        let held_bytes = self.bytes();
        // With no room at all, every piece is dropped.
        let no_disk = Room { limit_bytes: u64::MAX, free_bytes: 0, keep_free_bytes: u64::MAX };
        self.make_room(0, no_disk, Eviction::Any);
        held_bytes
    }

    /// Drops the least recently used pieces until `bytes` more fit. Returns false if `eviction` forbids that.
    fn make_room(&self, bytes: u64, room: Room, eviction: Eviction) -> bool {
        let disk_allows_bytes = room.disk_allows_bytes(self.bytes());
        let allowed_bytes = room.limit_bytes.min(disk_allows_bytes);
        let is_disk_low = disk_allows_bytes < room.limit_bytes;

        while let Some(oldest) = self.least_recently_used() {
            let has_too_many_files = self.index.lock().count() > MAX_FILES;
            if self.bytes() + bytes <= allowed_bytes && !has_too_many_files {
                break;
            }

            let is_in_use = self.idle_time(oldest) < IN_USE_FOR;
            if is_in_use && eviction == Eviction::IdleOnly {
                return false;
            }
            let harms_a_run = is_in_use && !self.holds_returned_files;
            if harms_a_run {
                warn_of_dropped_piece(room, is_disk_low);
            }

            let reason = if is_disk_low {
                Removal::DiskLow
            } else if harms_a_run {
                Removal::FullInUse
            } else {
                Removal::Full
            };
            self.remove(oldest.piece, reason);
        }
        true
    }

    fn drop_damaged(&self, piece: PieceId) {
        let _changing = self.begin_change();
        if self.lists(piece) {
            tracing::info!(%piece, "dropped a damaged piece from the cache; it will be fetched again");
            self.remove(piece, Removal::Damaged);
        }
    }

    fn remove(&self, piece: PieceId, reason: Removal) {
        self.index.lock().remove(piece);
        match fs::remove_file(self.file_of(piece)) {
            Ok(()) => self.counters.dropped(reason),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                let message = format!("can't delete a piece in {}: {error}", self.path.display());
                let until_next_attempt = 2 * super::RESCAN_INTERVAL;
                Reason::CannotTidy.about("piece cache").recur(
                    until_next_attempt,
                    message,
                    "Fix what the error names.",
                );
            }
        }
    }

    /// Handles a listed piece whose file can't be found. If somebody has deleted it, others are probably gone too.
    fn forget_vanished(&self, piece: PieceId) {
        let _changing = self.begin_change();
        if self.lists(piece) {
            self.index.lock().remove(piece);
            self.scan();
        }
    }

    /// Makes the index agree with the folder.
    pub(super) fn rescan(&self) {
        let _changing = self.begin_change();
        self.scan();
    }

    fn scan_once(&self) {
        self.first_scan.call_once(|| self.scan());
    }

    /// Adds unlisted files to the index, and removes the entries whose file is gone. The caller must keep others from
    /// changing the folder meanwhile.
    fn scan(&self) {
        let _ = fs::remove_file(self.path.join(INCOMING));
        let mut vanished: HashSet<PieceId> = self.index.lock().pieces().collect();

        for file in fs::read_dir(&self.path).into_iter().flatten().flatten() {
            let Some(piece) = file.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            if vanished.remove(&piece) {
                continue;
            }
            if let Ok(metadata) = file.metadata()
                && metadata.is_file()
            {
                let age = file_age(&metadata).unwrap_or_default();
                let used_at = self.now().saturating_sub(age);
                self.index.lock().insert(Entry { piece, bytes: disk_bytes(metadata.len()), used_at });
            }
        }

        for piece in vanished {
            self.index.lock().remove(piece);
        }
    }

    /// Takes the lock for adding or removing files, after making sure that the folder has been scanned.
    fn begin_change(&self) -> MutexGuard<'_, ()> {
        self.scan_once();
        self.changing.lock()
    }

    fn least_recently_used(&self) -> Option<Entry> {
        self.index.lock().least_recently_used()
    }

    fn idle_time(&self, entry: Entry) -> Duration {
        self.now().saturating_sub(entry.used_at)
    }

    /// The folder's clock. It starts at [`EXPIRY`] instead of zero, so that it can express times before this process began.
    fn now(&self) -> Duration {
        EXPIRY + self.opened_at.elapsed()
    }

    fn file_of(&self, piece: PieceId) -> PathBuf {
        self.path.join(piece.to_string())
    }
}

/// The space that a file of this length takes on the disk.
fn disk_bytes(file_bytes: u64) -> u64 {
    file_bytes.max(1).next_multiple_of(BLOCK_BYTES)
}

/// The time since the file was modified. `None` if the file's time is in the future.
fn file_age(metadata: &Metadata) -> Option<Duration> {
    metadata.modified().ok()?.elapsed().ok()
}

fn warn_of_dropped_piece(room: Room, is_disk_low: bool) {
    let dropped = "the cache dropped project files that a run still needs";
    if is_disk_low {
        warn_of_small_cache(format_args!("{dropped}, because the disk is low on space"), FREE_DISK_SPACE);
    } else {
        let limit_mb = room.limit_bytes >> 20;
        let message = format!("{dropped}, because it is full (`piece_cache_mb` is {limit_mb})");
        warn_of_small_cache(message, RAISE_THE_LIMIT);
    }
}

#[cfg(test)]
mod tests;
