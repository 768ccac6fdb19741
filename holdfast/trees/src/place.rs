//! Guards the folders of copies *in place*.
//!
//! A *root* is a folder of the client that a run needs. A worker that can't use namespaces puts its copy of a root at the
//! root's real path, outside its cache. That folder is the copy's *place*. A run *takes* the place: it creates the folder,
//! writes a *marker* file into it, and locks that. The marker tells a copy apart from somebody's own files.
//!
//! Invariant: a folder outside the cache is written or deleted only if all of this holds:
//!
//! - It was missing or empty when a run first took it.
//! - It still has its marker.
//! - Nobody has made a git checkout in it since its last run ended.
//!
//! Invariant: a place serves one run at a time, even among workers with different caches. So the lock is on the marker,
//! and not on a file in the cache.
//!
//! Invariant: the folder itself is not locked while tasks run. They may lock it themselves, as the pytest plugin does.

use crate::cache::{CacheError, Lock, delete_folder, failed_at, restore_owner_access};
use cap_std::ambient_authority;
use cap_std::fs::Dir;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The file that marks a folder as a copy in place. It was last written when the copy's last run ended.
pub(crate) const MARKER: &str = ".holdfast-copy";

/// The content of a marker file.
#[derive(Debug, Serialize, Deserialize)]
struct Marker {
    /// The folder that was marked. A marker that was copied elsewhere with its folder does not count there.
    folder: PathBuf,
    /// Whether the folder had a `.git` when it was marked. One that appears later shows that somebody has made a checkout here.
    has_git: bool,
}

/// A marked folder that no other run uses until this is dropped.
#[derive(Debug)]
pub(crate) struct Place {
    root: PathBuf,
    _locks: Vec<Lock>,
}

impl Place {
    /// Creates, locks and marks the folder `root`. Fails if it holds somebody else's files, or another run uses it.
    pub fn take(root: &Path) -> Result<Place, CacheError> {
        let mut locks = lock_copies_above(root)?;
        if is_in_a_copy(root) {
            remove_link_on_path_to(root).map_err(failed_at(root))?;
        } else if !is_missing_or_empty(root) {
            return Err(CacheError::Occupied(root.to_owned()));
        }

        fs::create_dir_all(root).map_err(failed_at(root))?;
        restore_owner_access(root).map_err(failed_at(root))?;

        // The folder's lock keeps other workers out until there is a marker to lock. It also finds a worker of an
        // earlier release, which holds that lock throughout its run.
        let _folder_lock = lock(root, root, File::try_lock)?;
        let marker = root.join(MARKER);
        let had_marker = marker.is_file();
        if had_marker {
            locks.push(lock(root, &marker, File::try_lock)?);
        }

        if has_new_checkout(root) {
            return Err(CacheError::Occupied(root.to_owned()));
        }
        mark(root).map_err(failed_at(root))?;
        if !had_marker {
            locks.push(lock(root, &marker, File::try_lock)?);
        }
        Ok(Place { root: root.to_owned(), _locks: locks })
    }
}

impl Drop for Place {
    /// Writes the marker again. Repositories that the run's tests have made are then older than the marker, so a later
    /// run may delete them.
    fn drop(&mut self) {
        if is_marked(&self.root) {
            let _ = mark(&self.root);
        }
    }
}

/// Removes the topmost symbolic link on the path to `root`, below the copy that contains `root`.
///
/// For example, an earlier run's copy at `/src` may have the link `/src/lib`, which leads to somebody else's folder. A copy
/// at `/src/lib/app` would then be written into that folder.
fn remove_link_on_path_to(root: &Path) -> io::Result<()> {
    let inside_copy = root.ancestors().take_while(|folder| !is_marked(folder));
    let topmost_link = inside_copy.filter(|folder| folder.is_symlink()).last();
    match topmost_link {
        Some(link) => fs::remove_file(link),
        None => Ok(()),
    }
}

/// Deletes a copy in place, if it is still ours. `created` is the topmost folder that had to be created for it.
pub(crate) fn vacate(root: &Path, created: Option<&Path>) -> io::Result<()> {
    if !is_marked(root) {
        return Ok(());
    }

    // Taking the place keeps other runs out, and checks that nobody has made a checkout there. A checkout is left alone.
    let _place = match Place::take(root) {
        Ok(place) => place,
        Err(CacheError::Occupied(_)) => return Ok(()),
        Err(error) => return Err(io::Error::other(error)),
    };

    // The marker goes last, so that a deletion which is interrupted can be finished.
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            delete_folder(&entry.path())?;
        } else if entry.file_name() != MARKER {
            fs::remove_file(entry.path())?;
        }
    }
    fs::remove_file(root.join(MARKER))?;

    // Remove the folders that we created, from the inside out, and stop at the first that is not empty.
    let is_created = |folder: &&Path| created.is_some_and(|top| folder.starts_with(top));
    let _ = root.ancestors().take_while(is_created).try_for_each(fs::remove_dir);
    Ok(())
}

/// Writes the marker into `root`. An existing marker keeps its inode, and so its lock.
pub(crate) fn mark(root: &Path) -> io::Result<()> {
    let marker = Marker { folder: root.to_owned(), has_git: root.join(".git").exists() };
    Dir::open_ambient_dir(root, ambient_authority())?.write(MARKER, serde_json::to_vec(&marker)?)
}

/// Whether this path lies in a copy in place, which holds the files of whichever run came last.
pub fn is_in_a_copy(path: &Path) -> bool {
    for folder in path.ancestors() {
        if is_marked(folder) {
            return true;
        }
        // A checkout belongs to whoever made it, even if it lies inside a copy.
        if folder.join(".git").exists() {
            return false;
        }
    }
    false
}

/// Whether the folder has a marker that was written for it, and has not gained a `.git` since.
pub(crate) fn is_marked(folder: &Path) -> bool {
    let file = folder.join(MARKER);
    if !file.is_file() {
        return false;
    }

    let Ok(text) = fs::read(file) else { return false };
    let Ok(marker) = serde_json::from_slice::<Marker>(&text) else { return false };
    marker.folder == folder && (marker.has_git || !folder.join(".git").exists())
}

/// Whether the path is missing, or an empty folder.
fn is_missing_or_empty(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.next().is_none(),
        Err(_) => path.symlink_metadata().is_err(),
    }
}

/// Whether a `.git` anywhere in the folder has changed since the last run ended. Without a last run, any `.git` counts.
fn has_new_checkout(root: &Path) -> bool {
    let changed_at = |metadata: fs::Metadata| (metadata.ctime(), metadata.ctime_nsec());

    // A run writes its marker again when it ends. `root` may lie inside another copy, so the markers above it count too.
    // Without a marker, `last_run_ended` is `None`, which is less than every time.
    let markers = root.ancestors().filter_map(|folder| folder.join(MARKER).symlink_metadata().ok());
    let last_run_ended = markers.map(changed_at).max();

    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = fs::read_dir(folder) else { continue };
        for entry in entries.flatten() {
            if entry.file_name() == ".git" {
                if entry.metadata().ok().map(changed_at) > last_run_ended {
                    return true;
                }
            } else if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push(entry.path());
            }
        }
    }
    false
}

/// Keeps other workers from taking a copy that contains `root`.
fn lock_copies_above(root: &Path) -> Result<Vec<Lock>, CacheError> {
    let mut locks = Vec::new();
    for folder in root.ancestors().skip(1).filter(|folder| is_marked(folder)) {
        let _folder_lock = lock(folder, folder, File::try_lock_shared)?;
        locks.push(lock(folder, &folder.join(MARKER), File::try_lock_shared)?);
    }
    Ok(locks)
}

/// Locks `path`, which is `folder` or its marker, without waiting. `try_lock` chooses an exclusive or a shared lock.
fn lock(
    folder: &Path,
    path: &Path,
    try_lock: fn(&File) -> Result<(), TryLockError>,
) -> Result<Lock, CacheError> {
    let file = File::open(path).map_err(failed_at(folder))?;
    match try_lock(&file) {
        Err(TryLockError::WouldBlock) => Err(CacheError::PlaceInUse(folder.to_owned())),
        // NFS refuses these locks, so continue without one. The cache's own locks still keep apart the runs that share it.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(Lock(file)),
    }
}
