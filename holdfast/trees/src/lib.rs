//! Trees: the files that a run needs, and how they get from the developer's machine to a worker.
//!
//! A tree has several [`Root`]s: the project, and for example its virtual environment. The worker shows each root to
//! the tests at the path that it has on the client, so nothing in the files has to be rewritten.
//!
//! The files travel in *pieces* of about a mebibyte at most, each named by the hash of its content. A worker unpacks
//! the pieces of a root into a *copy*, a folder that one run uses at a time.
//!
//! | On | Step | Module |
//! |---|---|---|
//! | the client | find the project and list the files of each root | [`project`], `walk` |
//! | the client | cut the list into pieces and hash them | [`snapshot`], `format` |
//! | the wire | describe the result in a variable of each task | [`files`] |
//! | the wire | carry the files' times apart from their contents | [`times`] |
//! | a worker | compare its own folders with that description | [`compare`] |
//! | a worker | claim a private copy, and bring it up to date | [`cache`], `unpack` |
//! | a worker | show the copies at the client's paths | [`namespace`] |
//! | both | bring back the files that tests wrote | [`returned`] |
//!
//! This crate uses no network. Its callers move the pieces.
//!
//! Invariant: no link is followed, except to reach a root itself. So a link can't make the client send a file from
//! outside the tree, and no path or link in a tree can make a worker write outside its copy.

pub mod cache;
mod clutter;
pub mod compare;
pub mod files;
mod format;
mod git_patterns;
mod hash_memory;
mod ignores;
pub mod namespace;
mod parallel;
mod place;
pub mod project;
pub mod returned;
mod rules;
pub mod snapshot;
pub mod times;
mod unpack;
mod walk;

#[cfg(test)]
mod tests;

pub use files::{Files, Role, Root, Selection};
pub use format::{FormatError, Index};
pub use git_patterns::GitPatterns;
pub use ignores::{Ignores, common_git_folder, is_ignored};
pub use place::is_in_a_copy;
pub use rules::{Exclusions, ProjectPatterns, Rules};
pub use snapshot::Snapshot;
pub use unpack::UnpackError;
pub use walk::{Omitted, stays_by_default};

use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

/// The file that marks a folder as a cache. Backup programs skip such a folder, and so does `walk`.
const CACHE_TAG: &str = "CACHEDIR.TAG";

/// Creates and returns the default folder for this user's copies and remembered hashes.
///
/// Returns `None` if none of the usual locations is usable.
pub fn default_cache_folder() -> Option<PathBuf> {
    let path_in = |variable| std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    let user = rustix::process::geteuid().as_raw();
    let candidates = [
        path_in("XDG_CACHE_HOME").map(|cache| cache.join("holdfast")),
        path_in("HOME").map(|home| home.join(".cache/holdfast")),
        Some(std::env::temp_dir().join(format!("holdfast-cache-{user}"))),
    ];

    // The owner has to be checked, because anybody can create a folder in /tmp, and `sudo` may keep another
    // user's HOME.
    let is_ours = |folder: &Path| folder.symlink_metadata().is_ok_and(|metadata| metadata.uid() == user);
    for folder in candidates.into_iter().flatten() {
        let Some(nearest_existing) = folder.ancestors().find(|above| above.exists()) else { continue };
        let may_create = is_ours(nearest_existing) || nearest_existing == std::env::temp_dir();
        if may_create && create_cache_folder(&folder).is_ok() && is_ours(&folder) {
            return Some(folder);
        }
    }
    None
}

/// Creates a folder that only this user can enter, and tags it as a cache if it is empty.
fn create_cache_folder(folder: &Path) -> std::io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;

    // Backups skip a tagged folder, so a folder that already holds other files must not get the tag.
    if std::fs::read_dir(folder)?.next().is_some() {
        return Ok(());
    }
    std::fs::write(folder.join(CACHE_TAG), "Signature: 8a477f597d28d172789f06886806bc55\n")
}
