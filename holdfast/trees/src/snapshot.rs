//! The files of a tree at one moment, as pieces with their ids.
//!
//! A snapshot holds hardly any content. A piece is read again when it has to be sent, and checked against its id.
//!
//! Invariant: a piece is sent as it was at the snapshot or not at all, so all workers test the same files.

use crate::files::{Contents, RootSummary};
use crate::format::{self, Body, Index, Item, PIECE_BYTES, Part};
use crate::hash_memory::{HashMemory, Ids};
use crate::rules::Patterns;
use crate::walk::{self, Entry, Kind, Listing};
use crate::{Role, Root, Rules, parallel, project, size};
use pieces::PieceId;
use rustix::fs::{Mode, OFlags};
use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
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
const MAX_KEPT_BYTES: u64 = 64 << 20;
const MAX_THREADS: usize = 8;
/// Folders that a refusal names.
const LARGEST_FOLDERS: usize = 5;
/// Files in [`Contents::newest`].
const NEWEST_FILES: usize = 8;
/// What every worker has its own of.
const SYSTEM_FOLDERS: [&str; 8] = ["/bin", "/dev", "/etc", "/lib", "/nix", "/proc", "/sys", "/usr"];

#[derive(Debug)]
pub struct Snapshot {
    /// Sorted by path.
    pub roots: Vec<RootSnapshot>,
    /// The id of the tree.
    pub tree: PieceId,
    index: Vec<u8>,
    excluded: Patterns,
    /// The root of each piece, and its position there.
    places: HashMap<PieceId, (usize, usize)>,
}

#[derive(Debug)]
pub struct RootSnapshot {
    pub root: Root,
    /// None for a home folder, which is not listed.
    pub contents: Option<Contents>,
    listing: Listing,
    pieces: Vec<Piece>,
    memory: Option<HashMemory>,
}

#[derive(Debug)]
struct Piece {
    id: PieceId,
    parts: Vec<Part>,
    kept: Option<Vec<u8>>,
}

/// The most that may be sent.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub bytes: u64,
    pub files: u64,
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
        size(*.bytes), .limits.files, size(.limits.bytes)
    )]
    TooLarge { files: u64, bytes: u64, limits: Limits, largest: String },
    #[error("the files make more than {} pieces: leave some out with --exclude", api::tree::MAX_PIECES)]
    TooManyPieces,
}

/// A piece can't be made again.
#[derive(Debug, thiserror::Error)]
#[error("{} has changed since the run began", .0.display())]
pub struct Changed(pub PathBuf);

/// What the threads that hash one root share.
struct Hashing<'a> {
    now_seconds: i64,
    kept_bytes: AtomicU64,
    read_bytes: &'a AtomicU64,
}

/// A piece, and what was learned while hashing it.
struct Hashed {
    piece: Piece,
    /// The key under which its id may be remembered.
    key: Option<u128>,
    unreadable: Vec<(PathBuf, io::Error)>,
}

impl Snapshot {
    /// Lists and hashes the roots. Of several with one path, the first counts. `read_bytes` shows the progress.
    pub fn take(
        mut roots: Vec<Root>,
        rules: &Rules,
        cache_folder: Option<&Path>,
        read_bytes: &AtomicU64,
    ) -> Snapshot {
        roots.sort_by(|a, b| a.path.cmp(&b.path));
        roots.dedup_by(|later, first| later.path == first.path);

        let take_root = |root: &Root| {
            if project::is_home_or_above(&root.path) && !root.names_its_files() {
                return RootSnapshot {
                    root: root.clone(),
                    contents: None,
                    listing: Listing::default(),
                    pieces: Vec::new(),
                    memory: None,
                };
            }
            let listing = walk::list(root, rules, &root.roots_inside(&roots));
            RootSnapshot::hash(root, listing, cache_folder, read_bytes)
        };
        let roots: Vec<RootSnapshot> = roots.iter().map(take_root).collect();

        let mut index = Index::default();
        let mut places = HashMap::new();
        for (number, root) in roots.iter().enumerate() {
            index.counts.push(root.pieces.len());
            for (position, piece) in root.pieces.iter().enumerate() {
                index.pieces.push(piece.id);
                places.insert(piece.id, (number, position));
            }
        }
        let index = serde_json::json!(index).to_string().into_bytes();
        Snapshot { roots, tree: PieceId::of(&index), index, excluded: Patterns::new(&rules.exclude), places }
    }

    /// The tree, and then the other pieces in the order in which a worker needs them.
    pub fn piece_ids(&self) -> Vec<PieceId> {
        std::iter::once(self.tree).chain(self.roots.iter().flat_map(RootSnapshot::piece_ids)).collect()
    }

    /// The content of one of [`Self::piece_ids`].
    pub fn content(&self, id: PieceId) -> Result<Vec<u8>, Changed> {
        let Some(&(number, position)) = self.places.get(&id) else { return Ok(self.index.clone()) };
        let root = &self.roots[number];
        let piece = &root.pieces[position];
        if let Some(kept) = &piece.kept {
            return Ok(kept.clone());
        }

        let (content, _) = read_piece(&root.root.path, &root.listing.entries, &piece.parts);
        if PieceId::of(&content) == id {
            return Ok(content);
        }
        if let Some(file) = root.changed_file(piece) {
            return Err(Changed(file));
        }

        // The stamps are as they were, so the next run would take the same wrong id from the memory.
        if let Some(memory) = &root.memory {
            memory.forget();
        }
        let first = piece.parts.first().map_or(Path::new(""), |part| &root.listing.entries[part.entry].path);
        Err(Changed(root.root.path.join(first)))
    }

    /// The bytes of files in a piece.
    pub fn bytes_of(&self, id: PieceId) -> u64 {
        let Some(&(number, position)) = self.places.get(&id) else { return 0 };
        self.roots[number].pieces[position].parts.iter().map(|part| part.bytes.end - part.bytes.start).sum()
    }

    /// The roots as a task describes them. Samples help only a worker that can't fetch the tree.
    pub fn summaries(&self, with_samples: bool) -> Vec<RootSummary> {
        let summary = |snapshot: &RootSnapshot| {
            let mut contents = snapshot.contents.clone();
            if let Some(contents) = &mut contents
                && with_samples
                && matches!(snapshot.root.role, Role::Project | Role::Source)
            {
                contents.newest = snapshot.newest_files();
            }
            RootSummary { root: snapshot.root.clone(), contents }
        };
        self.roots.iter().map(summary).collect()
    }

    /// The number of entries, and their bytes.
    pub fn totals(&self) -> (u64, u64) {
        let contents = || self.roots.iter().filter_map(|root| root.contents.as_ref());
        (contents().map(|it| it.entries).sum(), contents().map(|it| it.bytes).sum())
    }

    /// Whether the tree has this file, or something in this folder.
    pub fn has(&self, path: &Path) -> bool {
        self.roots.iter().any(|snapshot| match path.strip_prefix(&snapshot.root.path) {
            Ok(relative) => snapshot.has(relative),
            Err(_) => snapshot.root.path.starts_with(path),
        })
    }

    /// Whether a pattern of [`Rules::exclude`] covers this path.
    pub fn excludes(&self, path: &Path) -> bool {
        path.ancestors().any(|path| self.excluded.matches(path))
    }

    /// The files that nothing ignores, and that stay at home only because they may hold secrets.
    pub fn possible_secrets(&self) -> impl Iterator<Item = &PathBuf> {
        self.roots.iter().flat_map(|root| &root.listing.possible_secrets)
    }

    /// The links among the sources whose targets exist, but are neither in the tree nor the system's. Each with its target.
    pub fn links_leading_out(&self) -> Vec<(PathBuf, PathBuf)> {
        let mut found = Vec::new();
        for snapshot in self.roots.iter().filter(|it| matches!(it.root.role, Role::Project | Role::Source)) {
            for entry in snapshot.listing.entries.iter().filter(|entry| entry.kind == Kind::Link) {
                let link = snapshot.root.path.join(&entry.path);
                let Ok(target) = link.canonicalize() else { continue };
                if !self.has(&target) && !SYSTEM_FOLDERS.iter().any(|folder| target.starts_with(folder)) {
                    found.push((link, target));
                }
            }
        }
        found
    }

    /// Why the tree must not be sent, if there is a reason.
    pub fn refusal(&self, limits: Limits) -> Option<Refusal> {
        if let Some(home) = self.roots.iter().find(|root| root.contents.is_none()) {
            return Some(Refusal::HomeFolder(home.root.path.clone()));
        }
        if let Some((path, error)) = self.roots.iter().flat_map(|root| &root.listing.unreadable).next() {
            return Some(Refusal::Unreadable { path: path.clone(), cause: error.to_string() });
        }

        let (files, bytes) = self.totals();
        if files > limits.files || bytes > limits.bytes {
            let largest = self.largest_folders(bytes <= limits.bytes);
            return Some(Refusal::TooLarge { files, bytes, limits, largest });
        }
        let pieces: usize = self.roots.iter().map(|root| root.pieces.len()).sum();
        (pieces >= api::tree::MAX_PIECES).then_some(Refusal::TooManyPieces)
    }

    /// Names the largest entries at the top of the roots.
    fn largest_folders(&self, by_count: bool) -> String {
        let mut totals: BTreeMap<PathBuf, (u64, u64)> = BTreeMap::new();
        for snapshot in &self.roots {
            for entry in &snapshot.listing.entries {
                let top = snapshot.root.path.join(entry.path.iter().next().unwrap_or_default());
                let (files, bytes) = totals.entry(top).or_default();
                *files += 1;
                *bytes += entry.stamp.size;
            }
        }

        let mut totals = Vec::from_iter(totals);
        totals.sort_by_key(|(_, (files, bytes))| std::cmp::Reverse(if by_count { *files } else { *bytes }));
        let describe = |(path, (files, bytes)): &(PathBuf, (u64, u64))| match files {
            1 => format!("{} ({})", path.display(), size(*bytes)),
            _ => format!("{} ({files} files, {})", path.display(), size(*bytes)),
        };
        totals.iter().take(LARGEST_FOLDERS).map(describe).collect::<Vec<_>>().join(", ")
    }
}

impl RootSnapshot {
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
        let memory = cache_folder.map(|folder| HashMemory::of(folder, &root.path));
        let remembered = memory.as_ref().map(HashMemory::load).unwrap_or_default();

        // Empty folders get the last pieces, so that the digest can leave them out.
        let mut cuts = format::cut(&listing.entries, |entry| entry.kind != Kind::EmptyFolder);
        let compared_pieces = cuts.len();
        cuts.extend(format::cut(&listing.entries, |entry| entry.kind == Kind::EmptyFolder));

        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
        let results = parallel::try_map(&cuts, threads, |parts| {
            Ok::<_, Infallible>(hashing.piece(&root.path, &listing.entries, parts, &remembered))
        });
        let mut pieces = Vec::new();
        let mut ids = Ids::new();
        for Hashed { piece, key, unreadable } in results.into_iter().flatten() {
            ids.extend(key.map(|key| (key, piece.id)));
            listing.unreadable.extend(unreadable);
            pieces.push(piece);
        }
        if let Some(memory) = &memory
            && ids != remembered
        {
            // Without it, the next run only takes longer.
            let _ = memory.save(&ids);
        }

        let compared: Vec<u8> = pieces[..compared_pieces].iter().flat_map(|piece| piece.id.0).collect();
        let contents = Contents {
            entries: listing.entries.len() as u64,
            bytes: listing.bytes(),
            digest: PieceId::of(&compared),
            newest: BTreeMap::new(),
        };
        RootSnapshot { root: root.clone(), contents: Some(contents), listing, pieces, memory }
    }

    pub fn piece_ids(&self) -> impl Iterator<Item = PieceId> {
        self.pieces.iter().map(|piece| piece.id)
    }

    fn has(&self, relative: &Path) -> bool {
        let entries = &self.listing.entries;
        let first_from = |path: &Path| {
            entries.get(entries.partition_point(|entry| entry.path.as_os_str() < path.as_os_str()))
        };
        // Names such as `a.txt` lie between the entry `a` and those in the folder `a/`.
        let candidates = [first_from(relative), first_from(&relative.join(""))];
        candidates.into_iter().flatten().any(|entry| entry.path.starts_with(relative))
    }

    /// The absolute paths of its files, links and empty folders.
    pub fn paths(&self) -> impl Iterator<Item = PathBuf> {
        self.listing.entries.iter().map(|entry| self.root.path.join(&entry.path))
    }

    fn newest_files(&self) -> BTreeMap<String, PieceId> {
        let is_small_file =
            |entry: &&Entry| matches!(entry.kind, Kind::File { .. }) && entry.stamp.size <= PIECE_BYTES;
        let mut files: Vec<&Entry> = self.listing.entries.iter().filter(is_small_file).collect();
        files.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.stamp.changed));

        let sample = |entry: &&Entry| {
            let content = std::fs::read(self.root.path.join(&entry.path)).ok()?;
            Some((entry.path.to_str()?.to_owned(), PieceId::of(&content)))
        };
        files.iter().take(NEWEST_FILES).filter_map(sample).collect()
    }

    /// The file of a piece that is no longer as it was listed.
    fn changed_file(&self, piece: &Piece) -> Option<PathBuf> {
        let mut entries = piece.parts.iter().map(|part| &self.listing.entries[part.entry]);
        let has_changed = |entry: &&Entry| {
            let now = self.root.path.join(&entry.path).symlink_metadata();
            now.ok().is_none_or(|found| walk::Stamp::of(&found) != entry.stamp)
        };
        entries.find(has_changed).map(|entry| self.root.path.join(&entry.path))
    }
}

impl Hashing<'_> {
    fn piece(&self, root: &Path, entries: &[Entry], parts: &[Part], remembered: &Ids) -> Hashed {
        let mut description = Vec::new();
        let mut age_seconds = i64::MAX;
        for part in parts {
            let entry = &entries[part.entry];
            description.extend(entry.path.as_os_str().as_bytes());
            let _ = postcard::to_io(&(0_u8, entry.kind, entry.stamp, part.bytes.start), &mut description);
            age_seconds = age_seconds.min(self.now_seconds.saturating_sub(entry.stamp.changed.0));
        }
        let key = xxh3_128(&description);

        if let Some(id) = remembered.get(&key) {
            let piece = Piece { id: *id, parts: parts.to_vec(), kept: None };
            return Hashed { piece, key: Some(key), unreadable: Vec::new() };
        }

        let (content, unreadable) = read_piece(root, entries, parts);
        let bytes = content.len() as u64;
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);

        let is_kept = age_seconds < BUSY_FOR_SECONDS
            && self.kept_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= MAX_KEPT_BYTES;
        let may_remember = age_seconds > SETTLED_AFTER_SECONDS && unreadable.is_empty();
        let piece =
            Piece { id: PieceId::of(&content), parts: parts.to_vec(), kept: is_kept.then_some(content) };
        Hashed { piece, key: may_remember.then_some(key), unreadable }
    }
}

/// The content of a piece as the files are now, and the files that could not be read. Deleted files are left out.
fn read_piece(root: &Path, entries: &[Entry], parts: &[Part]) -> (Vec<u8>, Vec<(PathBuf, io::Error)>) {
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
            Ok(content) => format::append(&mut piece, &Item { path, body, content: &content }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => unreadable.push((absolute, error)),
        }
    }
    (piece, unreadable)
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
