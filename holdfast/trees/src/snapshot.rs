//! Takes a snapshot of a tree: lists its files at one moment, divides them into pieces, and hashes the pieces.
//!
//! A *tree* is all files of a run, and a *root* is one of its top folders. A *piece* holds some files of one root, and
//! its id is the hash of its content. A file's *stamp* is the metadata that changes whenever the file does.
//!
//! A snapshot holds hardly any content. When a piece has to be sent, its files are read again and checked against its id.
//!
//! The ids of the pieces are *remembered* in a file, with a key that is made from the stamps of their files. So the next
//! run reads only the pieces in which a stamp has changed.
//!
//! Invariant: a piece is sent as it was at the snapshot or not at all, so all workers test the same files.

mod omissions;
mod words;

use crate::files::{Contents, RootSummary};
use crate::format::{self, Body, Index, Item, PIECE_BYTES, Part};
use crate::hash_memory::{HashMemory, Ids};
use crate::rules::Exclusions;
use crate::walk::{self, Entry, Kind, Listing};
use crate::{Role, Root, Rules, parallel, project, times};
use pieces::PieceId;
use program::units;
use rustix::fs::{Mode, OFlags};
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;
use xxhash_rust::xxh3::xxh3_128;

/// A file that changed this recently could change again without getting a new stamp, so its hash is not remembered.
const SETTLED_AFTER_SECONDS: i64 = 2;
/// A file that changed this recently is probably being edited or logged to. Its piece is kept in memory, so
/// that it can be sent even if the file changes again.
const BUSY_FOR_SECONDS: i64 = 600;
/// The most content of one root that is kept in memory.
const MAX_KEPT_BYTES: u64 = 64 << 20;
const MAX_THREADS: usize = 8;
/// The number of folders that [`Refusal::TooLarge`] names.
const LARGEST_FOLDERS: usize = 5;
/// The number of files in [`Contents::newest`].
const NEWEST_FILES: usize = 8;

/// The listings and piece ids of all roots of a tree.
#[derive(Debug)]
pub struct Snapshot {
    /// Sorted by path.
    pub roots: Vec<RootSnapshot>,
    /// The id of the tree.
    pub tree: PieceId,
    /// The encoded [`Index`], whose hash is `tree`.
    index: Vec<u8>,
    /// The contents of the pieces with the files' times.
    time_pieces: HashMap<PieceId, Vec<u8>>,
    exclusions: Exclusions,
    locations: HashMap<PieceId, PieceLocation>,
    /// Whether the files were only listed, because they exceed the limits. Such a snapshot can't be sent or compared.
    pub is_unread: bool,
}

/// Where a piece is in a snapshot.
#[derive(Debug)]
struct PieceLocation {
    /// The position in [`Snapshot::roots`].
    root: usize,
    /// The position among the pieces of that root.
    piece: usize,
}

/// The listing and pieces of one root.
#[derive(Debug)]
pub struct RootSnapshot {
    pub root: Root,
    /// None for a home folder, which is not listed.
    pub contents: Option<Contents>,
    listing: Listing,
    pieces: Vec<Piece>,
    /// The file that remembers the ids of these pieces for the next run. None without a cache folder.
    hash_memory: Option<HashMemory>,
}

/// A piece, described by the parts of files that it consists of.
#[derive(Debug)]
struct Piece {
    id: PieceId,
    parts: Vec<Part>,
    /// The content, if it is kept in memory because one of its files changed recently.
    kept: Option<Vec<u8>>,
}

/// The most that may be sent.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub bytes: u64,
    pub files: u64,
}

impl Limits {
    pub const NONE: Limits = Limits { bytes: u64::MAX, files: u64::MAX };

    fn are_exceeded_by(self, files: u64, bytes: u64) -> bool {
        files > self.files || bytes > self.bytes
    }
}

/// Why a tree can't be sent.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(
        "{} is a home folder or above one, and may hold much that is private: start from the project's own folder, or \
         use the workers' folders (`test --no-send`, or `submit` without --send)",
        .0.display()
    )]
    HomeFolder(PathBuf),
    #[error("{} can't be read ({cause}): make it readable, or leave it out with --exclude", .path.display())]
    Unreadable { path: PathBuf, cause: String },
    #[error(
        "there are {files} files ({}), and at most {} files or {} may be sent. Leave some out with --exclude, or \
         raise --max-send-mb or --max-send-files. The largest: {largest}",
        units::bytes(*.bytes), .limits.files, units::bytes(.limits.bytes)
    )]
    TooLarge { files: u64, bytes: u64, limits: Limits, largest: String },
    #[error("the files make more than {} pieces: leave some out with --exclude", api::tree::MAX_PIECES)]
    TooManyPieces,
}

/// A piece can't be rebuilt, because this file has changed since the snapshot was taken.
#[derive(Debug, thiserror::Error)]
#[error("{} has changed since the run began", .0.display())]
pub struct Changed(pub PathBuf);

/// The number and total size of the entries in a folder.
#[derive(Default)]
struct FolderSize {
    files: u64,
    bytes: u64,
}

/// The quantity by which folders are ranked.
#[derive(Clone, Copy)]
enum Measure {
    Files,
    Bytes,
}

/// The state that the threads which hash one root share.
struct Hashing<'a> {
    now_seconds: i64,
    /// The total size of the pieces with recently changed files. Up to [`MAX_KEPT_BYTES`] of them stay in memory.
    kept_bytes: AtomicU64,
    read_bytes: &'a AtomicU64,
}

/// A piece, and what was learned while hashing it.
struct Hashed {
    piece: Piece,
    /// The key under which the piece's id is remembered, or `None` if it must not be remembered.
    key: Option<u128>,
    /// The files of the piece that could not be read.
    unreadable: Vec<(PathBuf, io::Error)>,
}

/// A piece as it was read from the disk.
struct ReadPiece {
    content: Vec<u8>,
    /// The parts that `content` holds: all but those of deleted and unreadable files.
    found_parts: Vec<Part>,
    unreadable: Vec<(PathBuf, io::Error)>,
}

impl Snapshot {
    /// Lists and hashes the roots. If several roots have the same path, only the first is used.
    ///
    /// `read_bytes` counts the bytes that were read so far.
    pub fn take(
        roots: Vec<Root>,
        rules: &Rules,
        cache_folder: Option<&Path>,
        read_bytes: &AtomicU64,
    ) -> Snapshot {
        Snapshot::take_within(Limits::NONE, roots, rules, cache_folder, read_bytes)
    }

    /// Like [`Self::take`], but reads no file if the listings exceed `limits`. [`Self::refusal`] then says why.
    pub fn take_within(
        limits: Limits,
        mut roots: Vec<Root>,
        rules: &Rules,
        cache_folder: Option<&Path>,
        read_bytes: &AtomicU64,
    ) -> Snapshot {
        roots.sort_by(|a, b| a.path.cmp(&b.path));
        roots.dedup_by(|later, first| later.path == first.path);

        let list_root = |root: &Root| {
            let is_private = project::is_home_or_above(&root.path) && !root.names_its_files();
            if is_private { None } else { Some(walk::list(root, rules, &root.roots_inside(&roots))) }
        };
        let listings: Vec<Option<Listing>> = roots.iter().map(list_root).collect();
        let files = listings.iter().flatten().map(|listing| listing.entries.len() as u64).sum();
        let bytes = listings.iter().flatten().map(Listing::bytes).sum();
        let is_unread = limits.are_exceeded_by(files, bytes);

        let take_root = |(root, listing)| match listing {
            None => RootSnapshot::unlisted(root),
            Some(listing) if is_unread => RootSnapshot::unread(root, listing),
            Some(listing) => RootSnapshot::hash(root, listing, cache_folder, read_bytes),
        };
        let roots: Vec<RootSnapshot> = roots.iter().zip(listings).map(take_root).collect();

        let mut index = Index::default();
        let mut locations = HashMap::new();
        for (root_position, root) in roots.iter().enumerate() {
            index.counts.push(root.pieces.len());
            for (piece_position, piece) in root.pieces.iter().enumerate() {
                index.pieces.push(piece.id);
                locations.insert(piece.id, PieceLocation { root: root_position, piece: piece_position });
            }
        }

        let mut time_pieces = HashMap::new();
        for content in times::encode(roots.iter().flat_map(RootSnapshot::times).collect()) {
            let id = PieceId::of(&content);
            index.pieces.push(id);
            index.time_count += 1;
            time_pieces.insert(id, content);
        }

        let index = serde_json::json!(index).to_string().into_bytes();
        Snapshot {
            roots,
            tree: PieceId::of(&index),
            index,
            time_pieces,
            exclusions: Exclusions::of(rules),
            locations,
            is_unread,
        }
    }

    /// Returns the id of the tree, followed by the ids of the other pieces in the order in which a worker needs them.
    pub fn piece_ids(&self) -> Vec<PieceId> {
        let of_roots = self.roots.iter().flat_map(RootSnapshot::piece_ids);
        std::iter::once(self.tree).chain(self.time_pieces.keys().copied()).chain(of_roots).collect()
    }

    /// Returns the content of one of [`Self::piece_ids`]. Fails if its files have changed since the snapshot.
    pub fn content(&self, id: PieceId) -> Result<Vec<u8>, Changed> {
        // Only the times and the index belong to no root.
        let Some(location) = self.locations.get(&id) else {
            return Ok(self.time_pieces.get(&id).unwrap_or(&self.index).clone());
        };
        let root = &self.roots[location.root];
        let piece = &root.pieces[location.piece];
        if let Some(kept) = &piece.kept {
            return Ok(kept.clone());
        }

        let ReadPiece { content, .. } = read_piece(&root.root.path, &root.listing.entries, &piece.parts);
        if PieceId::of(&content) == id {
            return Ok(content);
        }
        if let Some(file) = root.changed_file(piece) {
            return Err(Changed(file));
        }

        // The content differs although no stamp has changed. The next run would therefore take the same wrong id
        // from the remembered ids, so they are deleted.
        if let Some(hash_memory) = &root.hash_memory {
            hash_memory.forget();
        }
        let first = piece.parts.first().map_or(Path::new(""), |part| &root.listing.entries[part.entry].path);
        Err(Changed(root.root.path.join(first)))
    }

    /// Returns how many bytes of files a piece holds.
    pub fn bytes_of(&self, id: PieceId) -> u64 {
        let Some(location) = self.locations.get(&id) else { return 0 };
        let piece = &self.roots[location.root].pieces[location.piece];
        piece.parts.iter().map(|part| part.bytes.end - part.bytes.start).sum()
    }

    /// Returns the roots as a task describes them. Unread roots are described as if they were not listed.
    ///
    /// `with_samples` fills in [`Contents::newest`], which helps only a worker that can't fetch the tree.
    pub fn summaries(&self, with_samples: bool) -> Vec<RootSummary> {
        let mut summaries = Vec::new();
        for snapshot in &self.roots {
            let mut contents = if self.is_unread { None } else { snapshot.contents.clone() };
            if let Some(contents) = &mut contents
                && with_samples
                && snapshot.holds_sources()
            {
                contents.newest = snapshot.newest_files();
            }
            summaries.push(RootSummary { root: snapshot.root.clone(), contents });
        }
        summaries
    }

    /// Returns the number of entries in all roots, and their size in bytes.
    pub fn totals(&self) -> (u64, u64) {
        let mut entries = 0;
        let mut bytes = 0;
        for contents in self.roots.iter().filter_map(|root| root.contents.as_ref()) {
            entries += contents.entries;
            bytes += contents.bytes;
        }
        (entries, bytes)
    }

    /// Whether the tree has this file, or something in this folder.
    pub fn has(&self, path: &Path) -> bool {
        self.roots.iter().any(|snapshot| match path.strip_prefix(&snapshot.root.path) {
            Ok(relative) => snapshot.has(relative),
            Err(_) => snapshot.root.path.starts_with(path),
        })
    }

    /// Returns why the tree must not be sent, or `None` if it may be sent.
    pub fn refusal(&self, limits: Limits) -> Option<Refusal> {
        if let Some(home) = self.roots.iter().find(|root| root.contents.is_none()) {
            return Some(Refusal::HomeFolder(home.root.path.clone()));
        }
        if let Some((path, error)) = self.roots.iter().flat_map(|root| &root.listing.unreadable).next() {
            return Some(Refusal::Unreadable { path: path.clone(), cause: error.to_string() });
        }

        let (files, bytes) = self.totals();
        if limits.are_exceeded_by(files, bytes) {
            let exceeded = if bytes > limits.bytes { Measure::Bytes } else { Measure::Files };
            let largest = self.largest_folders(exceeded);
            return Some(Refusal::TooLarge { files, bytes, limits, largest });
        }

        (self.piece_ids().len() > api::tree::MAX_PIECES).then_some(Refusal::TooManyPieces)
    }

    /// Names the largest entries at the top of the roots.
    fn largest_folders(&self, measure: Measure) -> String {
        let mut totals: BTreeMap<PathBuf, FolderSize> = BTreeMap::new();
        for snapshot in &self.roots {
            for entry in &snapshot.listing.entries {
                let top = snapshot.root.path.join(entry.path.iter().next().unwrap_or_default());
                let total = totals.entry(top).or_default();
                total.files += 1;
                total.bytes += entry.stamp.size;
            }
        }

        let mut totals = Vec::from_iter(totals);
        totals.sort_by_key(|(_, total)| match measure {
            Measure::Files => std::cmp::Reverse(total.files),
            Measure::Bytes => std::cmp::Reverse(total.bytes),
        });

        let mut descriptions = Vec::new();
        for (path, FolderSize { files, bytes }) in totals.into_iter().take(LARGEST_FOLDERS) {
            descriptions.push(match files {
                1 => format!("{} ({})", path.display(), units::bytes(bytes)),
                _ => format!("{} ({files} files, {})", path.display(), units::bytes(bytes)),
            });
        }
        descriptions.join(", ")
    }
}

impl RootSnapshot {
    /// Creates the snapshot of a root that is not listed, such as a home folder.
    fn unlisted(root: &Root) -> RootSnapshot {
        RootSnapshot {
            root: root.clone(),
            contents: None,
            listing: Listing::default(),
            pieces: Vec::new(),
            hash_memory: None,
        }
    }

    /// Creates the snapshot of a root that is listed but not read. It has no pieces, and its digest means nothing.
    fn unread(root: &Root, listing: Listing) -> RootSnapshot {
        let contents = Contents {
            entries: listing.entries.len() as u64,
            bytes: listing.bytes(),
            digest: PieceId::of(&[]),
            newest: BTreeMap::new(),
        };
        RootSnapshot { contents: Some(contents), listing, ..RootSnapshot::unlisted(root) }
    }

    /// Cuts a listing into pieces, and reads those whose ids are not remembered.
    pub(crate) fn hash(
        root: &Root,
        mut listing: Listing,
        cache_folder: Option<&Path>,
        read_bytes: &AtomicU64,
    ) -> RootSnapshot {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let hashing =
            Hashing { now_seconds: now.as_secs() as i64, kept_bytes: AtomicU64::new(0), read_bytes };
        let hash_memory = cache_folder.map(|folder| HashMemory::of(folder, &root.path));
        let remembered = hash_memory.as_ref().map(HashMemory::load).unwrap_or_default();

        // Empty folders get the last pieces, so that the digest can leave them out.
        let mut parts_by_piece = format::cut(&listing.entries, |entry| entry.kind != Kind::EmptyFolder);
        let digest_piece_count = parts_by_piece.len();
        parts_by_piece.extend(format::cut(&listing.entries, |entry| entry.kind == Kind::EmptyFolder));

        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
        let results = parallel::try_map(&parts_by_piece, threads, |parts| {
            Ok::<_, !>(hashing.hash_piece(&root.path, &listing.entries, parts, &remembered))
        });

        let mut pieces = Vec::new();
        let mut ids = Ids::new();
        for Hashed { piece, key, unreadable } in results.into_iter().flatten() {
            if let Some(key) = key {
                ids.insert(key, piece.id);
            }
            listing.unreadable.extend(unreadable);
            pieces.push(piece);
        }
        if let Some(hash_memory) = &hash_memory
            && ids != remembered
        {
            // If saving fails, the next run only takes longer.
            let _ = hash_memory.save(&ids);
        }

        let digest_input: Vec<u8> =
            pieces[..digest_piece_count].iter().flat_map(|piece| piece.id.0).collect();
        let contents = Contents {
            entries: listing.entries.len() as u64,
            bytes: listing.bytes(),
            digest: PieceId::of(&digest_input),
            newest: BTreeMap::new(),
        };
        RootSnapshot { root: root.clone(), contents: Some(contents), listing, pieces, hash_memory }
    }

    pub fn piece_ids(&self) -> impl Iterator<Item = PieceId> {
        self.pieces.iter().map(|piece| piece.id)
    }

    /// Returns the modification times of each piece's items.
    fn times(&self) -> impl Iterator<Item = times::Row> {
        let time_of = |part: &Part| {
            let entry = &self.listing.entries[part.entry];
            matches!(entry.kind, Kind::File { .. }).then(|| times::modified_ns(&entry.stamp))
        };
        self.pieces.iter().map(move |piece| piece.parts.iter().map(time_of).collect())
    }

    /// Whether the root holds code under test, as opposed to an environment or built programs.
    fn holds_sources(&self) -> bool {
        matches!(self.root.role, Role::Project | Role::Source)
    }

    /// Whether the listing has this file, or something in this folder.
    fn has(&self, relative: &Path) -> bool {
        let entries = &self.listing.entries;
        let first_entry_at_or_after = |path: &Path| {
            entries.get(entries.partition_point(|entry| entry.path.as_os_str() < path.as_os_str()))
        };

        // Two searches are needed, because names such as `a.txt` sort between the entry `a` and those in the folder `a/`.
        let candidates = [first_entry_at_or_after(relative), first_entry_at_or_after(&relative.join(""))];
        candidates.into_iter().flatten().any(|entry| entry.path.starts_with(relative))
    }

    /// Returns the absolute paths of the root's files, links and empty folders.
    pub fn paths(&self) -> impl Iterator<Item = PathBuf> {
        self.listing.entries.iter().map(|entry| self.root.path.join(&entry.path))
    }

    /// Returns the hashes of the small files that changed last, by their relative path.
    fn newest_files(&self) -> BTreeMap<String, PieceId> {
        let is_small_file =
            |entry: &&Entry| matches!(entry.kind, Kind::File { .. }) && entry.stamp.size <= PIECE_BYTES;
        let mut files: Vec<&Entry> = self.listing.entries.iter().filter(is_small_file).collect();
        files.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.stamp.changed));

        let mut samples = BTreeMap::new();
        for entry in files.into_iter().take(NEWEST_FILES) {
            let Ok(content) = std::fs::read(self.root.path.join(&entry.path)) else { continue };
            let Some(path) = entry.path.to_str() else { continue };
            samples.insert(path.to_owned(), PieceId::of(&content));
        }
        samples
    }

    /// Returns the first file of a piece that was deleted, or whose stamp differs from the listing.
    fn changed_file(&self, piece: &Piece) -> Option<PathBuf> {
        for part in &piece.parts {
            let entry = &self.listing.entries[part.entry];
            let file = self.root.path.join(&entry.path);
            let is_unchanged =
                file.symlink_metadata().is_ok_and(|metadata| walk::Stamp::of(&metadata) == entry.stamp);
            if !is_unchanged {
                return Some(file);
            }
        }
        None
    }
}

impl Hashing<'_> {
    /// Finds the id of the piece that consists of `parts`: in `remembered` if possible, or else by reading its files.
    fn hash_piece(&self, root: &Path, entries: &[Entry], parts: &[Part], remembered: &Ids) -> Hashed {
        // The key covers the path and stamp of every part, so it changes whenever one of the files does.
        // The age of the piece is that of its youngest file.
        let mut description = Vec::new();
        let mut age_seconds = i64::MAX;
        for part in parts {
            let entry = &entries[part.entry];
            description.extend(entry.path.as_os_str().as_bytes());
            // The zero byte marks the end of the path.
            let _ = postcard::to_extend(&(0_u8, entry.kind, entry.stamp, part.bytes.start), &mut description);
            let (changed_at_seconds, _nanoseconds) = entry.stamp.changed;
            age_seconds = age_seconds.min(self.now_seconds.saturating_sub(changed_at_seconds));
        }
        let key = xxh3_128(&description);

        if let Some(id) = remembered.get(&key) {
            let piece = Piece { id: *id, parts: parts.to_vec(), kept: None };
            return Hashed { piece, key: Some(key), unreadable: Vec::new() };
        }

        let ReadPiece { content, found_parts, unreadable } = read_piece(root, entries, parts);
        let bytes = content.len() as u64;
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);

        // Keep the content if a file is likely to change again, as long as there is room.
        let is_busy = age_seconds < BUSY_FOR_SECONDS;
        let is_kept =
            is_busy && self.kept_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= MAX_KEPT_BYTES;
        let may_remember = age_seconds > SETTLED_AFTER_SECONDS && found_parts.len() == parts.len();
        let piece = Piece { id: PieceId::of(&content), parts: found_parts, kept: is_kept.then_some(content) };
        Hashed { piece, key: may_remember.then_some(key), unreadable }
    }
}

/// Builds the content of a piece from the files on disk.
fn read_piece(root: &Path, entries: &[Entry], parts: &[Part]) -> ReadPiece {
    let mut found_parts = Vec::new();
    let mut piece = Vec::new();
    let mut unreadable = Vec::new();
    for part in parts {
        let entry = &entries[part.entry];
        let absolute = root.join(&entry.path);
        let (body, content) = match entry.kind {
            Kind::EmptyFolder => (Body::EmptyFolder, Ok(Vec::new())),
            Kind::Link => (Body::Link, absolute.read_link().map(|target| target.into_os_string().into_vec())),
            Kind::File { is_executable } => {
                let body = Body::File { is_executable, size: entry.stamp.size, offset: part.bytes.start };
                (body, read_part(&absolute, part))
            }
        };

        let path = entry.path.as_os_str().as_bytes();
        match content {
            Ok(content) => {
                format::append(&mut piece, &Item { path, body, content: &content });
                found_parts.push(part.clone());
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => unreadable.push((absolute, error)),
        }
    }
    ReadPiece { content: piece, found_parts, unreadable }
}

fn read_part(file: &Path, part: &Part) -> io::Result<Vec<u8>> {
    // The file may have been replaced by a link or a pipe since it was listed.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(file, flags, Mode::empty())?);
    if part.bytes.start > 0 {
        file.seek(SeekFrom::Start(part.bytes.start))?;
    }

    let length = part.bytes.end - part.bytes.start;
    let mut content = Vec::with_capacity(length as usize);
    file.take(length).read_to_end(&mut content)?;
    Ok(content)
}
