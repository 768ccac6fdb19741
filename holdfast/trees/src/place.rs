//! Guards the folders of copies *in place*.
//!
//! A worker that can't use namespaces puts a copy at the root's real path, outside its cache. That folder is the
//! copy's *place*. A marker file in the folder tells it apart from somebody's own files.
//!
//! A *root* is a folder of the client that a run needs, and a *tree* is all files of a run.
//!
//! Invariant: a folder outside the cache is written or deleted only if it was missing or empty when we took it, still
//! has the marker that we put there, and holds no checkout that somebody has made since its last run.
//!
//! Invariant: a place serves one run at a time, also among workers with different caches. So the lock is on the folder.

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
            // An earlier tree may have left a link on the way, which would lead us into somebody else's folder.
            let below_marker = root.ancestors().take_while(|folder| !is_marked(folder));
            let topmost_link = below_marker.filter(|folder| folder.is_symlink()).last();
            if let Some(link) = topmost_link {
                fs::remove_file(link).map_err(failed_at(root))?;
            }
        } else if !is_missing_or_empty(root) {
            return Err(CacheError::Occupied(root.to_owned()));
        }

        fs::create_dir_all(root).map_err(failed_at(root))?;
        restore_owner_access(root).map_err(failed_at(root))?;
        locks.push(lock(root, File::try_lock)?);

        if has_new_checkout(root) {
            return Err(CacheError::Occupied(root.to_owned()));
        }
        mark(root).map_err(failed_at(root))?;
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

/// Deletes a copy in place, if it is still ours. `created` is the topmost folder that had to be created for it.
pub(crate) fn vacate(root: &Path, created: Option<&Path>) -> io::Result<()> {
    if !is_marked(root) {
        return Ok(());
    }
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

/// Writes the marker into `root`.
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
fn is_marked(folder: &Path) -> bool {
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
    let markers = root.ancestors().filter_map(|folder| folder.join(MARKER).symlink_metadata().ok());
    // Without a marker this is `None`, which is less than every time.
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
    let copies = root.ancestors().skip(1).filter(|folder| is_marked(folder));
    copies.map(|folder| lock(folder, File::try_lock_shared)).collect()
}

/// Locks a folder without waiting. `try_lock` chooses between an exclusive and a shared lock.
fn lock(folder: &Path, try_lock: fn(&File) -> Result<(), TryLockError>) -> Result<Lock, CacheError> {
    let file = File::open(folder).map_err(failed_at(folder))?;
    match try_lock(&file) {
        Err(TryLockError::WouldBlock) => Err(CacheError::PlaceInUse(folder.to_owned())),
        // NFS can't lock a folder. Runs that share a cache still take turns.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(Lock(file)),
    }
}
