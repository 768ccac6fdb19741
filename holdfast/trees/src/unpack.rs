//! Makes a folder hold exactly the files of one root, and writes only those that differ.
//!
//! The folder may hold an earlier tree, and whatever tests have done to it since. A [`Record`] says which pieces were
//! unpacked, and with which stamps. A piece whose files all still have their stamps is kept. Everything else is
//! deleted, and the missing pieces are fetched.
//!
//! Invariant: every read, write and deletion goes through a [`Dir`], which refuses to leave the folder.

use crate::files::Contents;
use crate::format::{self, Body, FormatError, Item};
use crate::parallel;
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

/// Pieces that are fetched and written at the same time.
const THREADS: usize = 4;
/// A write of this size waits until it is on the disk.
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
    /// A folder has the default stamp.
    stamps: HashMap<OsString, Stamp>,
}

/// One root to unpack.
pub(crate) struct Job<'a> {
    pub pieces: &'a [PieceId],
    pub contents: &'a Contents,
    /// Other roots inside this one. Each gets a folder, whose content is left alone.
    pub inner_roots: &'a [PathBuf],
    pub fetch: Fetch<'a>,
    /// Counts the bytes of files that were written.
    pub written_bytes: &'a AtomicU64,
}

/// What was found in a copy.
#[derive(Default)]
struct Found {
    /// A folder comes before its entries.
    entries: Vec<(OsString, Option<Stamp>)>,
}

/// What one piece has added to a copy. Its links are still to be made.
struct Written {
    id: PieceId,
    /// Each path, with its stamp if that is final already.
    entries: Vec<(OsString, Option<Stamp>)>,
    links: Vec<(PathBuf, PathBuf)>,
}

/// Brings the copy up to date. Even after an error, `record` describes what is there, so the next attempt resumes.
pub(crate) fn update(copy: &Dir, record: &mut Record, job: &Job<'_>) -> Result<(), UnpackError> {
    let mut found = Found::default();
    let recorded_folders = folders_above(record.stamps.keys().map(OsString::as_os_str));
    found.add(copy, Path::new(""), job.inner_roots, &recorded_folders).map_err(failed_at(Path::new(".")))?;

    record.keep_intact(job.pieces, &found);
    sweep(copy, record, &found, job.inner_roots)?;
    for inner in job.inner_roots {
        copy.create_dir_all(inner).map_err(failed_at(inner))?;
    }

    let mut seen = HashSet::new();
    let is_missing = |id: &PieceId| !record.pieces.contains_key(id) && seen.insert(*id);
    let missing: Vec<PieceId> = job.pieces.iter().copied().filter(is_missing).collect();
    let writer = Writer {
        copy,
        job,
        entries: AtomicU64::new(0),
        bytes: AtomicU64::new(0),
        large_write: Mutex::new(()),
    };
    let results = parallel::try_map(&missing, THREADS, |id| writer.piece(*id));

    // Links come last, so that no file is written through one.
    let mut outcome = Ok(());
    for result in results {
        outcome = outcome.and(result.and_then(|written| record.add(copy, written)));
    }
    outcome
}

impl Found {
    /// Adds what is in a folder, without following links.
    fn add(
        &mut self,
        folder: &Dir,
        relative: &Path,
        inner_roots: &[PathBuf],
        recorded_folders: &HashSet<&OsStr>,
    ) -> io::Result<()> {
        for entry in folder.entries()? {
            let entry = entry?;
            let name = entry.file_name();
            let path = relative.join(&name);
            let metadata = entry.metadata()?;
            if !metadata.is_dir() {
                self.entries.push((path.into(), Some(stamp_of(&metadata))));
                continue;
            }

            // A test may have closed the folder.
            if metadata.mode() & 0o700 != 0o700 {
                folder.set_permissions(&name, Permissions::from_mode(FOLDER_MODE))?;
            }
            self.entries.push((path.clone().into(), None));
            let is_only_bytecode = name == BYTECODE && !recorded_folders.contains(path.as_os_str());
            if !is_only_bytecode && !inner_roots.contains(&path) {
                self.add(&entry.open_dir()?, &path, inner_roots, recorded_folders)?;
            }
        }
        Ok(())
    }
}

impl Record {
    /// The relative paths of what the copy held.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.stamps.keys().map(Path::new)
    }

    /// Forgets the pieces that are no longer wanted, or of which a file has changed.
    fn keep_intact(&mut self, wanted: &[PieceId], found: &Found) {
        let wanted: HashSet<&PieceId> = wanted.iter().collect();
        let stamps_now: HashMap<&OsString, Stamp> =
            found.entries.iter().map(|(path, stamp)| (path, stamp.unwrap_or_default())).collect();
        let is_unchanged =
            |path: &OsString| self.stamps.get(path).is_some_and(|was| stamps_now.get(path) == Some(was));

        let mut stale: HashSet<OsString> = HashSet::new();
        for (id, paths) in &self.pieces {
            if !wanted.contains(id) || !paths.iter().all(is_unchanged) {
                stale.extend(paths.iter().cloned());
            }
        }

        // A large file has several pieces. If one of them is stale, the file is deleted, and the others are lost too.
        self.pieces.retain(|id, paths| wanted.contains(id) && !paths.iter().any(|path| stale.contains(path)));
        self.stamps.retain(|path, _| !stale.contains(path));
    }

    /// Makes the links of a piece, and notes the stamps of all its entries.
    fn add(&mut self, copy: &Dir, written: Written) -> Result<(), UnpackError> {
        for (path, target) in &written.links {
            copy.symlink_contents(target, path).map_err(failed_at(path))?;
        }

        let mut stamps = Vec::new();
        for (path, stamp) in written.entries {
            let stamp = match stamp {
                Some(stamp) => stamp,
                None => {
                    let metadata = copy.symlink_metadata(&path).map_err(failed_at(Path::new(&path)))?;
                    if metadata.is_dir() { Stamp::default() } else { stamp_of(&metadata) }
                }
            };
            stamps.push((path, stamp));
        }

        self.pieces.insert(written.id, stamps.iter().map(|(path, _)| path.clone()).collect());
        self.stamps.extend(stamps);
        Ok(())
    }
}

/// Deletes everything that the record does not have.
///
/// Python's bytecode stays unless a file beside it is deleted, since compiling an environment again takes seconds.
fn sweep(copy: &Dir, record: &Record, found: &Found, inner_roots: &[PathBuf]) -> Result<(), UnpackError> {
    let inner_roots: HashSet<&OsStr> = inner_roots.iter().map(|path| path.as_os_str()).collect();
    let kept_paths = record.stamps.keys().map(OsString::as_os_str);
    let needed_folders = folders_above(kept_paths.chain(inner_roots.iter().copied()));

    let mut changed_folders: HashSet<&Path> = HashSet::new();
    let mut bytecode = Vec::new();
    // In reverse order, a folder is empty by the time it is reached.
    for (name, stamp) in found.entries.iter().rev() {
        let path = Path::new(name);
        let is_folder = stamp.is_none();
        let is_needed_folder =
            needed_folders.contains(name.as_os_str()) || inner_roots.contains(name.as_os_str());
        let is_marker = name.as_bytes().starts_with(OWN_PREFIX.as_bytes());
        if record.stamps.contains_key(name) || (is_folder && is_needed_folder) || is_marker {
            continue;
        }

        let parent = path.parent().unwrap_or(path);
        if !is_folder {
            copy.remove_file(path).map_err(failed_at(path))?;
            changed_folders.insert(parent);
        } else if path.ends_with(BYTECODE) && needed_folders.contains(parent.as_os_str()) {
            bytecode.push(path);
        } else {
            copy.remove_dir_all(path).map_err(failed_at(path))?;
        }
    }

    for path in bytecode {
        if path.parent().is_some_and(|parent| changed_folders.contains(parent)) {
            copy.remove_dir_all(path).map_err(failed_at(path))?;
        }
    }
    Ok(())
}

/// Writes pieces into a copy, from several threads.
struct Writer<'a> {
    copy: &'a Dir,
    job: &'a Job<'a>,
    /// What was written so far, which must stay within what the task declares.
    entries: AtomicU64,
    bytes: AtomicU64,
    /// Held during a large write.
    large_write: Mutex<()>,
}

impl Writer<'_> {
    fn piece(&self, id: PieceId) -> Result<Written, UnpackError> {
        let content = (self.job.fetch)(id).map_err(UnpackError::Fetch)?;
        let items = format::decode(&content)?;

        let mut written = Written { id, entries: Vec::new(), links: Vec::new() };
        let mut last_parent = Path::new("");
        for item in &items {
            let path = item.path();
            self.count(item)?;
            if self.job.inner_roots.iter().any(|inner| path.starts_with(inner)) {
                return Err(FormatError::BadPath(path.display().to_string()).into());
            }

            let parent = path.parent().unwrap_or(last_parent);
            if parent != last_parent && !parent.as_os_str().is_empty() {
                self.copy.create_dir_all(parent).map_err(failed_at(parent))?;
                last_parent = parent;
            }

            let mut stamp = None;
            match item.body {
                Body::EmptyFolder => self.copy.create_dir_all(path).map_err(failed_at(path))?,
                Body::Link => written.links.push((path.to_owned(), OsStr::from_bytes(item.content).into())),
                Body::File { is_executable, offset, size } => {
                    let file =
                        self.file(path, is_executable, offset, item.content).map_err(failed_at(path))?;
                    let is_whole = item.content.len() as u64 == size;
                    if is_whole {
                        stamp = Some(Stamp::of(&file.metadata().map_err(failed_at(path))?));
                    }
                }
            }
            written.entries.push((path.into(), stamp));
        }
        Ok(written)
    }

    fn count(&self, item: &Item<'_>) -> Result<(), UnpackError> {
        let (is_new_entry, size) = match item.body {
            Body::File { offset, size, .. } => (offset == 0, size),
            Body::Link | Body::EmptyFolder => (true, 0),
        };
        let length = item.content.len() as u64;
        let entries =
            self.entries.fetch_add(u64::from(is_new_entry), Ordering::Relaxed) + u64::from(is_new_entry);
        let bytes = self.bytes.fetch_add(length, Ordering::Relaxed) + length;
        self.job.written_bytes.fetch_add(length, Ordering::Relaxed);

        let declared = self.job.contents;
        if entries > declared.entries || bytes.max(size) > declared.bytes {
            return Err(UnpackError::LargerThanDeclared);
        }
        Ok(())
    }

    fn file(&self, path: &Path, is_executable: bool, offset: u64, content: &[u8]) -> io::Result<File> {
        // Other threads may be writing other parts of a large file, so it is not truncated. The sweep has deleted the
        // earlier version.
        let mut options = OpenOptions::new();
        options.write(true).create(true).mode(if is_executable { 0o755 } else { 0o644 });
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

/// Every folder that contains one of these paths. The copy itself is the empty path.
fn folders_above<'a>(paths: impl Iterator<Item = &'a OsStr>) -> HashSet<&'a OsStr> {
    let mut folders = HashSet::new();
    for path in paths {
        for folder in Path::new(path).ancestors().skip(1) {
            if !folders.insert(folder.as_os_str()) {
                break;
            }
        }
    }
    folders
}

fn stamp_of(found: &Metadata) -> Stamp {
    Stamp {
        inode: found.ino(),
        size: found.size(),
        modified: (found.mtime(), found.mtime_nsec()),
        changed: (found.ctime(), found.ctime_nsec()),
    }
}

fn failed_at(path: &Path) -> impl FnOnce(io::Error) -> UnpackError {
    move |source| UnpackError::Write { path: path.to_owned(), source }
}
