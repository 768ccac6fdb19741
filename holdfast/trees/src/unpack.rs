//! Makes a folder hold exactly the files of one root, and writes only those that differ.
//!
//! A *root* is a folder of the client that a run needs. Its files arrive in *pieces*, and the folder is its *copy*. A
//! file's [`Stamp`] is the metadata that changes whenever the file does.
//!
//! The copy may hold the files of an earlier run, and whatever tests have done to them since. A [`Record`] says which
//! pieces were unpacked, and which stamps their files had then. A piece whose files all still have those stamps is kept.
//! Everything else is deleted, and the missing pieces are fetched. Each file gets the time that it has on the client.
//!
//! Invariant: a file that is written finds nothing in the copy that was built from its earlier version. Its time does not
//! protect it, since another version can have the same time, or a later one.
//!
//! Invariant: every read, write and deletion goes through a [`Dir`], which refuses to leave the folder.

use crate::files::{Contents, Role};
use crate::format::{self, Body, FormatError, Item};
use crate::parallel;
use crate::times::{self, DatedPiece};
use crate::walk::{BYTECODE, OWN_PREFIX, Stamp};
use cap_std::fs::{Dir, Metadata, MetadataExt, OpenOptions, OpenOptionsExt, Permissions, PermissionsExt};
use pieces::PieceId;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of folders that are scanned, or pieces that are fetched and written, at the same time.
const THREADS: usize = 4;
/// A write of at least this size waits until it is on the disk.
const LARGE_WRITE_BYTES: usize = 256 << 10;
const FOLDER_MODE: u32 = 0o755;

/// Returns the content of a piece, checked against its id.
pub type Fetch<'a> = &'a (dyn Fn(PieceId) -> io::Result<Vec<u8>> + Sync);

/// Why a copy is not complete.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    #[error(transparent)]
    Fetch(io::Error),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("the tree is larger than its task says")]
    LargerThanDeclared,
    #[error("can't write {} in the copy: {source}", .path.display())]
    Write { path: PathBuf, source: io::Error },
}

/// What a copy held after it was last brought up to date.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The relative paths in each piece. They are bytes, since a path need not be UTF-8.
    pieces: HashMap<PieceId, Vec<OsString>>,
    /// The stamp of each entry, by its relative path. Changes to a folder don't matter, so it gets the default stamp.
    stamps: HashMap<OsString, Stamp>,
    /// Whether the record was read from its file, and has not changed since.
    #[serde(skip)]
    pub is_saved: bool,
}

/// One root to unpack.
pub(crate) struct Job<'a> {
    pub pieces: &'a [DatedPiece],
    pub role: Role,
    /// The number and size of the files that the task declares. The pieces must not hold more.
    pub contents: &'a Contents,
    /// Other roots inside this one. Each gets a folder, whose content is left alone.
    pub inner_roots: &'a [PathBuf],
    /// The permission bits that no file may have, as in a umask.
    pub denied_mode: u32,
    pub fetch: Fetch<'a>,
    /// Counts the bytes of files that were written.
    pub written_bytes: &'a AtomicU64,
}

/// The entries that a copy holds before it is updated.
#[derive(Default)]
struct Found {
    /// A folder comes before its entries.
    entries: Vec<FoundEntry>,
    /// The folders in which a Python module is a link. Such a module changes with a file in another folder.
    folders_with_linked_modules: Vec<PathBuf>,
    /// The folders whose entries are still to be added.
    unscanned: Vec<PathBuf>,
}

struct FoundEntry {
    /// Relative to the copy.
    path: OsString,
    is_folder: bool,
    /// Whether the [`Record`] has the entry with its current stamp.
    is_unchanged: bool,
}

/// What one piece has added to a copy.
struct Written {
    id: PieceId,
    entries: Vec<WrittenEntry>,
    /// The piece's links, which are still to be made.
    links: Vec<Link>,
}

struct WrittenEntry {
    /// Relative to the copy.
    path: OsString,
    /// The stamp of a file that this piece holds completely. Other entries get theirs after all pieces are written.
    stamp: Option<Stamp>,
}

struct Link {
    path: PathBuf,
    target: PathBuf,
}

/// Brings the copy up to date. Even after an error, `record` describes what is there, so the next attempt resumes.
pub(crate) fn update(copy: &Dir, record: &mut Record, job: &Job<'_>) -> Result<(), UnpackError> {
    let found = Found::scan(copy, record, job)?;

    record.keep_intact(job.pieces, &found);
    let kept_bytecode = delete_unrecorded(copy, record, &found, job.inner_roots)?;
    for inner in job.inner_roots {
        copy.create_dir_all(inner).map_err(failed_at(inner))?;
    }

    let missing = record.missing_pieces(job.pieces);
    let writer = Writer {
        copy,
        job,
        entries: AtomicU64::new(0),
        bytes: AtomicU64::new(0),
        large_write: Mutex::new(()),
    };
    let results = parallel::try_map(&missing, THREADS, |piece| writer.write_piece(piece));

    // Links come last, so that no file is written through one. Every written piece is recorded, even after an error,
    // and the first error is returned.
    let mut outcome = Ok(());
    for result in results {
        let recorded = result.and_then(|written| record.make_links_and_add(copy, written));
        outcome = outcome.and(recorded);
    }

    // If bytecode stays that may be outdated, the next update must not trust the files beside it.
    if let Err(error) = delete_bytecode_beside(&missing, copy, record, &kept_bytecode) {
        *record = Record::default();
        return Err(error);
    }
    outcome?;
    record.correct_times(copy, job, &missing)
}

impl Found {
    /// Finds all entries of the copy, without following links. The folders of one depth are scanned in parallel.
    fn scan(copy: &Dir, record: &Record, job: &Job<'_>) -> Result<Found, UnpackError> {
        let recorded_folders = folders_above(record.paths_by_piece());
        let scan_folder = |relative: &PathBuf| {
            Found::in_folder(copy, relative, record, job, &recorded_folders)
                .map_err(failed_at(Path::new(".")))
        };

        let mut found = scan_folder(&PathBuf::new())?;
        while !found.unscanned.is_empty() {
            let folders = std::mem::take(&mut found.unscanned);
            for result in parallel::try_map(&folders, THREADS, scan_folder) {
                let inner = result?;
                found.entries.extend(inner.entries);
                found.folders_with_linked_modules.extend(inner.folders_with_linked_modules);
                found.unscanned.extend(inner.unscanned);
            }
        }
        Ok(found)
    }

    /// Finds the entries that lie directly in one folder.
    fn in_folder(
        copy: &Dir,
        relative: &Path,
        record: &Record,
        job: &Job<'_>,
        recorded_folders: &HashSet<&OsStr>,
    ) -> io::Result<Found> {
        let folder = copy.open_dir(Path::new(".").join(relative))?;

        let mut found = Found::default();
        for entry in folder.entries()? {
            let entry = entry?;
            let name = entry.file_name();
            let path = relative.join(&name);
            let metadata = entry.metadata()?;
            // An earlier release may have left the file open to others. Once it is missing, it is written again.
            let is_too_open = metadata.is_file() && metadata.mode() & job.denied_mode != 0;
            if is_too_open && !name.as_bytes().starts_with(OWN_PREFIX.as_bytes()) {
                folder.remove_file(&name)?;
                continue;
            }

            if metadata.is_symlink() && is_python_module(&name) {
                found.folders_with_linked_modules.push(relative.to_owned());
            }
            let is_unchanged = record.stamps.get(path.as_os_str()) == Some(&stamp_of(&metadata));
            if !metadata.is_dir() {
                found.entries.push(FoundEntry { path: path.into(), is_folder: false, is_unchanged });
                continue;
            }

            // A test may have taken away the owner's access to the folder.
            if metadata.mode() & 0o700 != 0o700 {
                folder.set_permissions(&name, Permissions::from_mode(FOLDER_MODE))?;
            }
            found.entries.push(FoundEntry { path: path.clone().into(), is_folder: true, is_unchanged });

            // A `__pycache__` without recorded files is kept or deleted entirely, so its entries don't matter.
            let is_only_bytecode = name == BYTECODE && !recorded_folders.contains(path.as_os_str());
            if !is_only_bytecode && !job.inner_roots.contains(&path) {
                found.unscanned.push(path);
            }
        }
        Ok(found)
    }
}

impl Record {
    /// Returns the relative paths of the recorded entries.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.stamps.keys().map(Path::new)
    }

    /// Like [`Self::paths`], but the files of one folder mostly follow each other, and a large file is repeated.
    fn paths_by_piece(&self) -> impl Iterator<Item = &OsStr> {
        self.pieces.values().flatten().map(OsString::as_os_str)
    }

    /// Returns the `wanted` pieces that the record lacks. A piece that is wanted twice is returned once.
    fn missing_pieces<'a>(&self, wanted: &'a [DatedPiece]) -> Vec<&'a DatedPiece> {
        let mut seen = HashSet::new();
        let mut missing = Vec::new();
        for piece in wanted {
            if !self.pieces.contains_key(&piece.id) && seen.insert(piece.id) {
                missing.push(piece);
            }
        }
        missing
    }

    /// Keeps only the pieces that are wanted and whose files all still have their recorded stamps.
    fn keep_intact(&mut self, wanted: &[DatedPiece], found: &Found) {
        let wanted: HashSet<&PieceId> = wanted.iter().map(|piece| &piece.id).collect();
        let changed = self.changed_paths(found);

        let mut stale: HashSet<OsString> = HashSet::new();
        for (id, paths) in &self.pieces {
            if !wanted.contains(id) || paths.iter().any(|path| changed.contains(path)) {
                stale.extend(paths.iter().cloned());
            }
        }

        self.is_saved &= stale.is_empty();

        // A large file has several pieces. If one of them is stale, the file is deleted, and the others are lost too.
        self.pieces.retain(|id, paths| wanted.contains(id) && !paths.iter().any(|path| stale.contains(path)));
        self.stamps.retain(|path, _| !stale.contains(path));
    }

    /// Returns the recorded paths that are gone, or have another stamp now.
    fn changed_paths(&self, found: &Found) -> HashSet<&OsString> {
        let unchanged = found.entries.iter().filter(|entry| entry.is_unchanged);
        if unchanged.clone().count() == self.stamps.len() {
            return HashSet::new();
        }

        let mut changed: HashSet<&OsString> = self.stamps.keys().collect();
        for entry in unchanged {
            changed.remove(&entry.path);
        }
        changed
    }

    /// Dates the files that don't have their time yet: those that were kept, and those that were written in parts.
    fn correct_times(
        &mut self,
        copy: &Dir,
        job: &Job<'_>,
        written: &[&DatedPiece],
    ) -> Result<(), UnpackError> {
        let written: HashSet<PieceId> = written.iter().map(|piece| piece.id).collect();
        for piece in job.pieces {
            // A CI job reinstalls the same packages for each run. New times would invalidate all their bytecode.
            let spares_modules = job.role == Role::Environment && !written.contains(&piece.id);

            let paths = self.pieces.get(&piece.id).into_iter().flatten();
            for (path, time) in paths.zip(&piece.times) {
                let Some(time_ns) = *time else { continue };
                let Some(stamp) = self.stamps.get_mut(path) else { continue };
                let is_spared = spares_modules && is_python_module(path);
                if !is_spared && times::modified_ns(stamp) != time_ns {
                    let dated = copy.open(path).and_then(|file| date(&file.into_std(), *time));
                    *stamp = dated.map_err(failed_at(Path::new(path)))?;
                    self.is_saved = false;
                }
            }
        }
        Ok(())
    }

    /// Makes the links of a piece, and records the stamps of all its entries.
    fn make_links_and_add(&mut self, copy: &Dir, written: Written) -> Result<(), UnpackError> {
        for Link { path, target } in &written.links {
            copy.symlink_contents(target, path).map_err(failed_at(path))?;
        }

        let mut stamps = Vec::new();
        for WrittenEntry { path, stamp } in written.entries {
            let stamp = match stamp {
                Some(stamp) => stamp,
                None => stamp_of(&copy.symlink_metadata(&path).map_err(failed_at(Path::new(&path)))?),
            };
            stamps.push((path, stamp));
        }

        self.pieces.insert(written.id, stamps.iter().map(|(path, _)| path.clone()).collect());
        self.stamps.extend(stamps);
        self.is_saved = false;
        Ok(())
    }
}

/// Deletes everything that the record does not have, except for Holdfast's own files and most of Python's bytecode.
///
/// Bytecode is never sent, but compiling an environment again takes seconds. So a `__pycache__` stays, unless a file beside
/// it is deleted. That file may be a source, and its bytecode would then be outdated. Returns those that stay.
fn delete_unrecorded<'a>(
    copy: &Dir,
    record: &Record,
    found: &'a Found,
    inner_roots: &[PathBuf],
) -> Result<Vec<&'a Path>, UnpackError> {
    let inner_roots: HashSet<&OsStr> = inner_roots.iter().map(|path| path.as_os_str()).collect();
    let needed_folders = folders_above(record.paths_by_piece().chain(inner_roots.iter().copied()));

    let is_kept = |entry: &FoundEntry| {
        let path = entry.path.as_os_str();
        let is_needed_folder =
            entry.is_folder && (needed_folders.contains(path) || inner_roots.contains(path));
        let is_holdfast_file = path.as_bytes().starts_with(OWN_PREFIX.as_bytes());
        record.stamps.contains_key(path) || is_needed_folder || is_holdfast_file
    };

    // In reverse order, a folder is empty by the time it is reached.
    let mut changed_folders: HashSet<&Path> =
        found.folders_with_linked_modules.iter().map(PathBuf::as_path).collect();
    let mut bytecode_folders = Vec::new();
    for entry in found.entries.iter().rev() {
        if is_kept(entry) {
            continue;
        }

        let path = Path::new(&entry.path);
        let parent = path.parent().unwrap_or(path);
        if !entry.is_folder {
            copy.remove_file(path).map_err(failed_at(path))?;
            changed_folders.insert(parent);
        } else if path.ends_with(BYTECODE) && needed_folders.contains(parent.as_os_str()) {
            bytecode_folders.push(path);
        } else {
            copy.remove_dir_all(path).map_err(failed_at(path))?;
        }
    }

    // The bytecode comes last, because it depends on which of the other files were deleted.
    let is_outdated = |path: &mut &Path| path.parent().is_some_and(|parent| changed_folders.contains(parent));
    for path in bytecode_folders.extract_if(.., is_outdated) {
        copy.remove_dir_all(path).map_err(failed_at(path))?;
    }
    Ok(bytecode_folders)
}

/// Empties those of the `bytecode_folders` that lie beside a file of the `written` pieces.
///
/// A task may have imported another version of that file and then deleted it, which [`delete_unrecorded`] can't see.
fn delete_bytecode_beside(
    written: &[&DatedPiece],
    copy: &Dir,
    record: &Record,
    bytecode_folders: &[&Path],
) -> Result<(), UnpackError> {
    if bytecode_folders.is_empty() {
        return Ok(());
    }
    let written_paths = written.iter().filter_map(|piece| record.pieces.get(&piece.id)).flatten();
    let changed_folders: HashSet<Option<&Path>> =
        written_paths.map(|path| Path::new(path).parent()).collect();

    for folder in bytecode_folders.iter().filter(|folder| changed_folders.contains(&folder.parent())) {
        for entry in copy.read_dir(folder).map_err(failed_at(folder))? {
            let entry = entry.map_err(failed_at(folder))?;
            let path = folder.join(entry.file_name());
            let was_sent = record.stamps.contains_key(path.as_os_str());
            if !was_sent && !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                entry.remove_file().map_err(failed_at(&path))?;
            }
        }
    }
    Ok(())
}

/// Writes pieces into a copy, from several threads.
struct Writer<'a> {
    copy: &'a Dir,
    job: &'a Job<'a>,
    /// The numbers of entries and bytes that were written so far. They must stay within what the task declares.
    entries: AtomicU64,
    bytes: AtomicU64,
    /// Held during a large write.
    large_write: Mutex<()>,
}

impl Writer<'_> {
    /// Fetches a piece, and writes its files and folders.
    fn write_piece(&self, piece: &DatedPiece) -> Result<Written, UnpackError> {
        let id = piece.id;
        let content = (self.job.fetch)(id).map_err(UnpackError::Fetch)?;
        let items = format::decode(&content)?;

        let mut written = Written { id, entries: Vec::new(), links: Vec::new() };
        let mut last_parent = Path::new("");
        for (position, item) in items.iter().enumerate() {
            let path = item.path();
            self.count_against_limits(item)?;

            // A path inside another root belongs to that root's copy, which this root's pieces must not change.
            if self.job.inner_roots.iter().any(|inner| path.starts_with(inner)) {
                return Err(FormatError::BadPath(path.display().to_string()).into());
            }

            // Neighbouring items usually share their folder, which then has to be created only once.
            let parent = path.parent().unwrap_or(last_parent);
            if parent != last_parent && !parent.as_os_str().is_empty() {
                self.copy.create_dir_all(parent).map_err(failed_at(parent))?;
                last_parent = parent;
            }

            let mut stamp = None;
            match item.body {
                Body::EmptyFolder => self.copy.create_dir_all(path).map_err(failed_at(path))?,
                Body::Link => {
                    let target = PathBuf::from(OsStr::from_bytes(item.content));
                    written.links.push(Link { path: path.to_owned(), target });
                }
                Body::File { is_executable, offset, size } => {
                    let file = self
                        .write_file(path, is_executable, offset, item.content)
                        .map_err(failed_at(path))?;
                    let is_complete = item.content.len() as u64 == size;
                    if is_complete {
                        let time_ns = piece.times.get(position).copied().flatten();
                        stamp = Some(date(&file, time_ns).map_err(failed_at(path))?);
                    }
                }
            }
            written.entries.push(WrittenEntry { path: path.into(), stamp });
        }
        Ok(written)
    }

    /// Adds an item to the totals, and fails if they exceed what the task declares.
    fn count_against_limits(&self, item: &Item<'_>) -> Result<(), UnpackError> {
        // A large file has several items, and only its first counts as an entry.
        let (new_entries, file_size) = match item.body {
            Body::File { offset, size, .. } => (u64::from(offset == 0), size),
            Body::Link | Body::EmptyFolder => (1, 0),
        };
        let length = item.content.len() as u64;
        let entries = self.entries.fetch_add(new_entries, Ordering::Relaxed) + new_entries;
        let bytes = self.bytes.fetch_add(length, Ordering::Relaxed) + length;
        self.job.written_bytes.fetch_add(length, Ordering::Relaxed);

        let declared = self.job.contents;
        if entries > declared.entries || bytes.max(file_size) > declared.bytes {
            return Err(UnpackError::LargerThanDeclared);
        }
        Ok(())
    }

    /// Writes `content` at `offset` of a file, which is created if necessary.
    fn write_file(&self, path: &Path, is_executable: bool, offset: u64, content: &[u8]) -> io::Result<File> {
        // Other threads may be writing other parts of a large file, so it is not truncated. `delete_unrecorded` has
        // deleted the earlier version.
        let mut options = OpenOptions::new();
        let mode = if is_executable { 0o755 } else { 0o644 };
        options.write(true).create(true).mode(mode & !self.job.denied_mode);
        options.custom_flags(libc::O_NOFOLLOW);
        let file = self.copy.open_with(path, &options)?.into_std();

        if content.len() < LARGE_WRITE_BYTES {
            file.write_all_at(content, offset)?;
            return Ok(file);
        }

        // Left alone, the kernel gathers gigabytes and writes them at once. A node on the same disk would then wait so
        // long for its log that the cluster elects another leader. One synced write at a time keeps the disk's queue short.
        let _turn = self.large_write.lock();
        file.write_all_at(content, offset)?;
        file.sync_data()?;
        Ok(file)
    }
}

/// Gives a file its modification time, if the client has sent one, and returns the file's stamp.
fn date(file: &File, time_ns: Option<i64>) -> io::Result<Stamp> {
    if let Some(time_ns) = time_ns {
        file.set_modified(times::system_time(time_ns))?;
    }
    Ok(Stamp::of(&file.metadata()?))
}

fn is_python_module(path: &OsStr) -> bool {
    path.as_bytes().ends_with(b".py")
}

/// Returns every folder that contains one of these paths. The copy itself is the empty path.
fn folders_above<'a>(paths: impl Iterator<Item = &'a OsStr>) -> HashSet<&'a OsStr> {
    let mut folders = HashSet::new();
    let mut last_parent = None;
    for path in paths {
        // Comparing bytes is much faster than parsing and hashing a path.
        let parent = path.as_bytes().rsplitn(2, |byte| *byte == b'/').nth(1).unwrap_or_default();
        if last_parent == Some(parent) {
            continue;
        }
        last_parent = Some(parent);

        for folder in Path::new(path).ancestors().skip(1) {
            // If a folder is known already, so are all folders above it.
            if !folders.insert(folder.as_os_str()) {
                break;
            }
        }
    }
    folders
}

/// Like [`Stamp::of`], for the metadata type of `cap_std`. A folder gets the default stamp.
fn stamp_of(metadata: &Metadata) -> Stamp {
    if metadata.is_dir() {
        return Stamp::default();
    }
    Stamp {
        inode: metadata.ino(),
        size: metadata.size(),
        modified: (metadata.mtime(), metadata.mtime_nsec()),
        changed: (metadata.ctime(), metadata.ctime_nsec()),
    }
}

fn failed_at(path: &Path) -> impl FnOnce(io::Error) -> UnpackError {
    move |source| UnpackError::Write { path: path.to_owned(), source }
}
