//! A worker's private copies of roots. A *root* is a folder of the client that a run needs, such as the project.
//!
//! A root's files arrive in *pieces*, each named by its hash. A file's *stamp* is the metadata that changes whenever the
//! file does. A mount *namespace* shows a copy to the tests at the root's path.
//!
//! A run *claims* a copy for each of its roots, and no other run uses those copies until it drops them. A copy that no run
//! uses is *spare*. A later run may claim a spare copy, or *evict* (delete) it to make room.
//!
//! Each copy has a folder under `copies`, which holds:
//!
//! - `lock`, which is locked while a run uses the copy.
//! - `facts.json`, with the root and the size of the copy.
//! - `record`, which lists the pieces and files that were unpacked.
//! - `covers`, with the mount points that a namespace needs and can't create at their real paths.
//! - `files`, with the files themselves, unless the copy is *in place*.
//!
//! A copy in place lies at the root's real path, for a worker that can't use namespaces. The module `place` decides
//! whether such a path may be used. Several workers of one user can share a cache.
//!
//! Invariant: no other user of the host can read the files that were sent.

use crate::files::RootSummary;
use crate::place::{self, Place};
use crate::times::DatedPiece;
use crate::unpack::{self, Fetch, Job, Record, UnpackError};
use crate::{Files, Root};
use cap_std::ambient_authority;
use cap_std::fs::Dir;
use program::units;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::time::{Duration, SystemTime};

const COPY_PREFIX: &str = "copy-";
/// The most spare copies that are kept of one root.
const MAX_SPARE_OF_ROOT: usize = 3;
/// The most spare copies that are kept of all roots together.
const MAX_SPARE: usize = 200;
/// The disk space that a file takes in addition to its content, on average.
const BYTES_PER_ENTRY: u64 = 2048;

/// The folder in which a worker keeps its copies, and the disk space that they may take.
#[derive(Debug, Clone)]
pub struct Cache {
    pub folder: PathBuf,
    pub limit_bytes: u64,
}

/// Where the files of a copy lie.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placement {
    /// In the cache's folder. A namespace shows the files at the root's path.
    InCache,
    /// At the root's real path.
    InPlace,
}

/// Why there is no copy for a run.
#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    #[error("the files take {}, and this worker's cache may hold {}: raise its --cache-mb", units::bytes(*.needed_bytes), units::bytes(*.limit_bytes))]
    TooSmall { needed_bytes: u64, limit_bytes: u64 },
    #[error("other runs are using this worker's cache of {}: raise its --cache-mb", units::bytes(*.limit_bytes))]
    InUse { limit_bytes: u64 },
    #[error("{} holds other files on this worker, which Holdfast won't replace", .0.display())]
    Occupied(PathBuf),
    #[error("another worker on this host is using {}", .0.display())]
    PlaceInUse(PathBuf),
    #[error("can't write {} on this worker: {source}", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// The content of a copy's `facts.json`: what a claim needs to know without reading the copy's record.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Facts {
    /// The path of the root on the client.
    root: PathBuf,
    placement: Placement,
    /// The estimated disk space of the copy.
    bytes: u64,
    /// Whether `bytes` includes what the tasks of the last run wrote. Otherwise it counts only the files that were sent.
    #[serde(default)]
    is_measured: bool,
    /// For a copy in place, the topmost folder that had to be created for it.
    created: Option<PathBuf>,
}

/// A copy that nobody else uses until this is dropped.
#[derive(Debug)]
pub struct Copy {
    folder: PathBuf,
    facts: Facts,
    last_used: SystemTime,
    /// Holds the real path while a copy in place is in use. A copy inside another copy of its run needs none.
    place: Option<Place>,
    _lock: Lock,
}

/// A lock on a file or folder, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Lock(pub File);

/// The copies that a cache holds.
struct Survey {
    /// The copies that no run uses, the most recently used first. Each is locked by this process.
    spare: Vec<Copy>,
    /// The facts of the copies that other runs use.
    in_use: Vec<Facts>,
}

impl Cache {
    /// Claims a copy for each root, in their order, and deletes spare copies to make room.
    ///
    /// The caller still has to bring each copy up to date, with [`Copy::update`].
    pub fn claim(&self, roots: &[&RootSummary], placement: Placement) -> Result<Vec<Copy>, CacheError> {
        let limit_bytes = self.limit_bytes;
        let needed_bytes = roots.iter().fold(0, |sum: u64, root| sum.saturating_add(disk_bytes(root)));
        if needed_bytes > limit_bytes {
            return Err(CacheError::TooSmall { needed_bytes, limit_bytes });
        }

        // The copies that other runs use can't be deleted, so the new ones have to fit beside them.
        let _claim_lock = self.lock().map_err(failed_at(&self.folder))?;
        let Survey { mut spare, in_use } = self.survey().map_err(failed_at(&self.folder))?;
        let claimed_bytes = needed_bytes + in_use.iter().map(|facts| facts.bytes).sum::<u64>();
        if claimed_bytes > limit_bytes {
            return Err(CacheError::InUse { limit_bytes });
        }
        if let Some(facts) = in_use.iter().find(|facts| facts.is_in_the_way_of(roots, placement)) {
            return Err(CacheError::PlaceInUse(facts.root.clone()));
        }

        let mut claimed = Vec::new();
        for summary in roots {
            let mut copy = self
                .reuse_or_create(&mut spare, &summary.root, placement)
                .map_err(failed_at(&self.folder))?;
            copy.facts.bytes = disk_bytes(summary);
            copy.facts.is_measured = false;
            claimed.push(copy);
        }
        self.evict(spare, claimed_bytes, roots, placement);

        for copy in &mut claimed {
            // A copy inside another copy of this run is protected by the lock of the outer one.
            if copy.facts.placement == Placement::InPlace && !is_inside_another(copy.root(), roots) {
                copy.take_place()?;
            }
            copy.save_facts().map_err(failed_at(&copy.folder))?;
        }
        Ok(claimed)
    }

    /// Deletes the spare copies that no longer fit, now that tasks have written into them.
    pub fn trim(&self) -> io::Result<()> {
        if !self.copies_folder().exists() {
            return Ok(());
        }

        let _claim_lock = self.lock()?;
        let Survey { spare, in_use } = self.survey()?;
        let claimed_bytes = in_use.iter().map(|facts| facts.bytes).sum();
        self.evict(spare, claimed_bytes, &[], Placement::InCache);
        Ok(())
    }

    /// Takes a copy of `root` out of `spare`, because most of its files will still be right. Creates one if there is none.
    fn reuse_or_create(&self, spare: &mut Vec<Copy>, root: &Root, placement: Placement) -> io::Result<Copy> {
        let is_reusable = |copy: &Copy| copy.facts.root == root.path && copy.facts.placement == placement;
        match spare.iter().position(is_reusable) {
            Some(position) => Ok(spare.remove(position)),
            None => self.create(root, placement),
        }
    }

    /// Deletes the spare copies that don't fit, or that are in the way of the roots being claimed.
    ///
    /// `claimed_bytes` is the size of the copies of all runs, including the run that is claiming.
    fn evict(&self, spare: Vec<Copy>, claimed_bytes: u64, roots: &[&RootSummary], placement: Placement) {
        // The most recently used copies come first, and stay as long as they fit.
        let mut used_bytes = claimed_bytes;
        let mut kept_roots: Vec<PathBuf> = Vec::new();
        for mut copy in spare {
            if !copy.facts.is_measured {
                // If the size can't be saved, it is measured again next time.
                let _ = copy.measure();
            }

            let kept_of_root = kept_roots.iter().filter(|root| **root == copy.facts.root).count();
            let has_room = used_bytes + copy.facts.bytes <= self.limit_bytes;
            let is_within_counts = kept_of_root < MAX_SPARE_OF_ROOT && kept_roots.len() < MAX_SPARE;
            if has_room && is_within_counts && !copy.facts.is_in_the_way_of(roots, placement) {
                used_bytes += copy.facts.bytes;
                kept_roots.push(copy.facts.root.clone());
            } else {
                // If files can't be deleted, the next claim tries again.
                let _ = copy.delete();
            }
        }
    }

    /// The folder that holds all copies. A namespace hides it from the tests.
    pub fn copies_folder(&self) -> PathBuf {
        self.folder.join("copies")
    }

    /// Creates the cache if necessary, and locks it. This waits until no other worker is claiming copies.
    fn lock(&self) -> io::Result<Lock> {
        crate::create_cache_folder(&self.folder)?;
        crate::create_cache_folder(&self.copies_folder())?;
        // The operator may have created the cache's folder and left it open to all users.
        fs::set_permissions(self.copies_folder(), fs::Permissions::from_mode(0o700))?;

        let lock = File::create(self.copies_folder().join("lock"))?;
        lock.lock()?;
        Ok(Lock(lock))
    }

    /// Finds all copies in the cache, and locks the spare ones.
    fn survey(&self) -> io::Result<Survey> {
        let mut spare = Vec::new();
        let mut in_use = Vec::new();
        for entry in fs::read_dir(self.copies_folder())? {
            let folder = entry?.path();
            let is_copy =
                folder.file_name().is_some_and(|name| name.to_string_lossy().starts_with(COPY_PREFIX));
            let Ok(lock) = File::open(folder.join("lock")) else { continue };
            if !is_copy {
                continue;
            }

            let facts_file = folder.join("facts.json");
            let facts =
                fs::read(&facts_file).ok().and_then(|text| serde_json::from_slice::<Facts>(&text).ok());
            if lock.try_lock().is_err() {
                in_use.extend(facts);
            } else if let Some(facts) = facts {
                let last_used = facts_file.metadata()?.modified()?;
                spare.push(Copy { folder, facts, last_used, place: None, _lock: Lock(lock) });
            } else {
                // A claim has failed, or its worker was killed, before the facts were written.
                let _ = delete_folder(&folder);
            }
        }

        spare.sort_by_key(|copy| std::cmp::Reverse(copy.last_used));
        Ok(Survey { spare, in_use })
    }

    /// Creates and locks the folder of a new, empty copy.
    fn create(&self, root: &Root, placement: Placement) -> io::Result<Copy> {
        let folder = tempfile::Builder::new().prefix(COPY_PREFIX).tempdir_in(self.copies_folder())?.keep();
        let lock = File::create(folder.join("lock"))?;
        lock.lock()?;
        let facts = Facts { root: root.path.clone(), placement, bytes: 0, is_measured: false, created: None };
        Ok(Copy { folder, facts, last_used: SystemTime::now(), place: None, _lock: Lock(lock) })
    }
}

impl Facts {
    /// Whether this copy and a new copy of one of `roots` would both lie in place, at overlapping paths.
    fn is_in_the_way_of(&self, roots: &[&RootSummary], placement: Placement) -> bool {
        let both_in_place = placement == Placement::InPlace && self.placement == Placement::InPlace;
        let overlaps = |other: &Path| other.starts_with(&self.root) || self.root.starts_with(other);
        both_in_place && roots.iter().any(|summary| overlaps(&summary.root.path))
    }
}

impl Copy {
    /// The path at which the tests see the copy's files.
    pub fn root(&self) -> &Path {
        &self.facts.root
    }

    /// The path at which the worker sees the copy's files.
    pub fn files(&self) -> PathBuf {
        match self.facts.placement {
            Placement::InCache => self.folder.join("files"),
            Placement::InPlace => self.facts.root.clone(),
        }
    }

    /// Returns an empty folder for the mount points of a namespace, after deleting what the last run has left there.
    pub fn fresh_covers(&self) -> io::Result<PathBuf> {
        let covers = self.folder.join("covers");
        delete_folder(&covers)?;
        fs::create_dir(&covers)?;
        Ok(covers)
    }

    /// Whether the copy still exists. Somebody may have deleted it, or the entire cache.
    ///
    /// A copy in place lies outside the cache, so it still works if its `record` was deleted with the cache.
    pub fn is_there(&self) -> bool {
        let has_files = self.files().exists();
        has_files && (self.facts.placement == Placement::InPlace || self.folder.join("record").exists())
    }

    /// Makes the copy hold exactly these pieces of its root. A copy must be updated before the copies inside it.
    ///
    /// `description` is the client's description of all roots of the run, and `summary` is its entry for this root.
    pub fn update(
        &self,
        description: &Files,
        summary: &RootSummary,
        pieces: &[DatedPiece],
        fetch: Fetch<'_>,
        written_bytes: &AtomicU64,
    ) -> Result<(), UnpackError> {
        let folder = self.files();
        let failed = |source| UnpackError::Write { path: folder.clone(), source };
        // A root that the client has not listed declares no size, so even one file would be more than it declares.
        let contents = summary.contents.as_ref().ok_or(UnpackError::LargerThanDeclared)?;

        fs::create_dir_all(&folder).map_err(failed)?;
        restore_owner_access(&folder).map_err(failed)?;
        let opened_folder = Dir::open_ambient_dir(&folder, ambient_authority()).map_err(failed)?;

        // A lost or outdated record is safe, because a file is written again unless the record has its current stamp.
        let mut record = self.read_record();
        let inner_roots = description.roots_inside(&summary.root);
        let denied_mode = if others_can_enter(&folder) { 0o077 } else { 0 };
        let job = Job {
            pieces,
            role: summary.root.role,
            contents,
            inner_roots: &inner_roots,
            denied_mode,
            fetch,
            written_bytes,
        };
        let outcome = unpack::update(&opened_folder, &mut record, &job);

        // The record is saved after an error too, so that the next update can resume.
        let finished = self.finish_update(&record).map_err(failed);
        outcome.and(finished)
    }

    /// Saves the record, marks a copy in place, and waits until a write would change a file's stamp.
    fn finish_update(&self, record: &Record) -> io::Result<()> {
        if !record.is_saved {
            let encoded = postcard::to_vec(record).map_err(io::Error::other)?;
            fs::write(self.folder.join("record"), encoded)?;
        }
        if self.facts.placement == Placement::InPlace {
            place::mark(&self.facts.root)?;
        }
        self.await_next_tick()
    }

    /// Returns the files that were deleted since the last update, at the paths that the tests see.
    pub fn deleted_files(&self) -> Vec<PathBuf> {
        let folder = self.files();
        let record = self.read_record();
        let deleted = record.paths().filter(|path| folder.join(path).symlink_metadata().is_err());
        deleted.map(|path| self.root().join(path)).collect()
    }

    /// Reads the copy's record. A record that is missing or can't be decoded counts as empty.
    fn read_record(&self) -> Record {
        let stored = fs::read(self.folder.join("record")).unwrap_or_default();
        let Ok(mut record) = postcard::from_bytes::<Record>(&stored) else { return Record::default() };
        record.is_saved = true;
        record
    }

    /// Waits for the next tick of the clock that gives files their times.
    ///
    /// If a test rewrote a file in the tick in which we wrote it, the file could keep its stamp. The next update would then
    /// miss the change. A tick takes a few milliseconds, or two seconds on the oldest file systems.
    fn await_next_tick(&self) -> io::Result<()> {
        let file_clock = || tempfile::tempfile_in(&self.folder)?.metadata()?.modified();
        let began = file_clock()?;
        for _ in 0..1000 {
            if file_clock()? != began {
                break;
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    }

    /// Takes the real path for a copy in place, and remembers the topmost folder that had to be created for it.
    fn take_place(&mut self) -> Result<(), CacheError> {
        let root = &self.facts.root;
        let missing = root.ancestors().take_while(|folder| !folder.exists());
        let topmost_missing = missing.last().map(Path::to_owned);

        self.place = Some(Place::take(root)?);
        if topmost_missing.is_some() {
            self.facts.created = topmost_missing;
        }

        // A folder that was there before, such as a mounted volume, is not ours to close. Its files are closed instead.
        if self.facts.created.is_some() {
            fs::set_permissions(root, fs::Permissions::from_mode(0o700)).map_err(failed_at(root))?;
        }
        Ok(())
    }

    /// Finds and saves the size of a spare copy, with all that tasks have written. This does not count as a use.
    fn measure(&mut self) -> io::Result<()> {
        let files = self.files();
        let is_ours = self.facts.placement == Placement::InCache || place::is_marked(&files);
        let file_bytes = if is_ours { measure_folder(&files) } else { 0 };

        // What a task writes beside its project can end up in a cover.
        self.facts.bytes = file_bytes + measure_folder(&self.folder.join("covers"));
        self.facts.is_measured = true;
        self.save_facts()?;
        File::open(self.folder.join("facts.json"))?.set_modified(self.last_used)
    }

    /// Writes `facts.json`. The file's modification time says when the copy was last used.
    fn save_facts(&self) -> io::Result<()> {
        fs::write(self.folder.join("facts.json"), serde_json::to_vec(&self.facts)?)
    }

    /// Deletes the copy's files, wherever they lie, and its folder in the cache.
    fn delete(self) -> io::Result<()> {
        if self.facts.placement == Placement::InPlace {
            place::vacate(&self.facts.root, self.facts.created.as_deref())?;
        }
        delete_folder(&self.folder.join("files"))?;
        delete_folder(&self.folder)
    }
}

impl Drop for Lock {
    /// Unlocks explicitly. Closing the file is not enough, because a child between fork and exec holds it open too.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// Estimates the disk space that a copy of this root takes.
fn disk_bytes(summary: &RootSummary) -> u64 {
    let Some(contents) = &summary.contents else { return 0 };
    contents.bytes.saturating_add(contents.entries.saturating_mul(BYTES_PER_ENTRY))
}

/// Adds up the files below `top` as [`disk_bytes`] does. Leaves out the copies in place inside it, which count separately.
fn measure_folder(top: &Path) -> u64 {
    let mut bytes = 0;
    let mut to_visit = vec![top.to_owned()];
    while let Some(folder) = to_visit.pop() {
        let Ok(entries) = restore_owner_access(&folder).and_then(|()| fs::read_dir(&folder)) else {
            continue;
        };
        for entry in entries.flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            if !metadata.is_dir() {
                // A sparse file takes less than its length, and hard links share their content.
                let content_bytes = metadata.len().min(metadata.blocks() * 512);
                bytes += content_bytes / metadata.nlink().max(1) + BYTES_PER_ENTRY;
            } else if !place::is_marked(&entry.path()) {
                to_visit.push(entry.path());
            }
        }
    }
    bytes
}

/// Whether neither this folder nor one above it is closed to all users but its owner.
fn others_can_enter(folder: &Path) -> bool {
    let is_closed =
        |above: &Path| above.metadata().is_ok_and(|found| found.permissions().mode() & 0o011 == 0);
    !folder.ancestors().any(is_closed)
}

/// Whether the root at `path` lies inside another of the `roots`.
fn is_inside_another(path: &Path, roots: &[&RootSummary]) -> bool {
    roots.iter().any(|outer| path != outer.root.path && path.starts_with(&outer.root.path))
}

/// Deletes a folder of ours, even if a test has taken away our access to parts of it. Links are not followed.
pub(crate) fn delete_folder(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            restore_owner_access_recursively(folder)?;
            fs::remove_dir_all(folder)
        }
        outcome => outcome,
    }
}

fn restore_owner_access_recursively(top: &Path) -> io::Result<()> {
    let mut to_visit = vec![top.to_owned()];
    while let Some(folder) = to_visit.pop() {
        restore_owner_access(&folder)?;
        for entry in fs::read_dir(&folder)?.flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                to_visit.push(entry.path());
            }
        }
    }
    Ok(())
}

/// Gives the owner back the rights to a folder, if a test has taken them away.
pub(crate) fn restore_owner_access(folder: &Path) -> io::Result<()> {
    let mode = folder.metadata()?.permissions().mode();
    if mode & 0o700 == 0o700 {
        return Ok(());
    }
    fs::set_permissions(folder, fs::Permissions::from_mode(mode | 0o700))
}

/// Returns a function that adds `path` to an I/O error.
pub(crate) fn failed_at(path: &Path) -> impl FnOnce(io::Error) -> CacheError {
    move |source| CacheError::Io { path: path.to_owned(), source }
}
