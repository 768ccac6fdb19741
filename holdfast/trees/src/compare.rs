//! Compares a worker's own folder with the client's files, and names a file that differs.
//!
//! The worker's *own folder* is whatever the worker already has at the path of a root, such as a checkout. If it holds
//! the same files as the client's folder, the worker needs no copy.
//!
//! A *root* is a folder of the client that a run needs. A file's *stamp* is the metadata that changes whenever it does.

use crate::files::{Contents, RootSummary};
use crate::snapshot::RootSnapshot;
use crate::walk::{self, Entry, Kind, Listing, Stamp};
use crate::{Files, Role, Root, Selection, place};
use pieces::PieceId;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

/// What a worker has at the path of a root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnFolder {
    /// The same folder that the client uses. It counts as correct even if it is edited during the run.
    Shared,
    /// Another folder with the same files.
    Equal(Stamps),
    /// A folder that can't be compared, because the client has not listed its own.
    NotCompared,
    /// Another folder with other files.
    Different,
    /// The folder can't be opened, is empty, or is only a copy from an earlier run.
    Absent,
}

/// The absolute path and last known stamp of each file of a folder, for noticing that a file has changed.
///
/// A deleted file has no stamp.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stamps(Vec<(PathBuf, Option<Stamp>)>);

impl Stamps {
    fn of_files(root: &Root, listing: &Listing) -> Stamps {
        let files = listing.entries.iter().filter(|entry| entry.kind != Kind::EmptyFolder);
        Stamps(files.map(|entry| (root.path.join(&entry.path), Some(entry.stamp))).collect())
    }

    pub fn extend(&mut self, other: Stamps) {
        self.0.extend(other.0);
    }

    /// Updates the stamps, and returns the files that were written or deleted since their stamps were last taken.
    pub fn take_changes(&mut self) -> Vec<PathBuf> {
        let mut changed = Vec::new();
        for (path, stamp) in &mut self.0 {
            let current = path.symlink_metadata().ok().as_ref().map(Stamp::of);
            if *stamp != current {
                *stamp = current;
                changed.push(path.clone());
            }
        }
        changed
    }
}

/// Compares the worker's own folder with one root of `files`. `read_bytes` counts the bytes that were read so far.
pub fn own_folder(
    files: &Files,
    summary: &RootSummary,
    cache_folder: Option<&Path>,
    read_bytes: &AtomicU64,
) -> OwnFolder {
    let root = &summary.root;

    // The proof is a file that the client has just written into its project, so only a shared folder has it.
    if root.role == Role::Project && files.proof.as_ref().is_some_and(|proof| proof.exists()) {
        return OwnFolder::Shared;
    }

    let Ok(mut children) = std::fs::read_dir(&root.path) else { return OwnFolder::Absent };
    if place::is_in_a_copy(&root.path) {
        return OwnFolder::Absent;
    }
    let Some(contents) = &summary.contents else { return OwnFolder::NotCompared };
    if children.next().is_none() && contents.entries > 0 {
        return OwnFolder::Absent;
    }

    // Most folders that differ do so in size, and then need not be read.
    let listing = list_own_folder(files, root);
    if listing.bytes() != contents.bytes {
        return OwnFolder::Different;
    }

    let stamps = Stamps::of_files(root, &listing);
    let own_contents = RootSnapshot::hash(root, listing, cache_folder, read_bytes).contents;
    if own_contents.is_some_and(|own| own.digest == contents.digest) {
        OwnFolder::Equal(stamps)
    } else {
        OwnFolder::Different
    }
}

/// Names a file in which the worker's own folder differs from its up-to-date copy of the root.
pub fn file_that_differs(files: &Files, root: &Root, copy: &Path) -> Option<PathBuf> {
    let copy_as_root = Root::new(copy, root.role, Selection::Everything);
    let sent_listing = walk::list(&copy_as_root, &Default::default(), &files.roots_inside(root));
    let own_listing = list_own_folder(files, root);
    let sent = files_by_path(&sent_listing);
    let own = files_by_path(&own_listing);

    // Compare the listings first, which reads no file.
    for &path in sent.keys().chain(own.keys()) {
        let differs = match (own.get(path), sent.get(path)) {
            (Some(own), Some(sent)) => own.kind != sent.kind || own.stamp.size != sent.stamp.size,
            _ => true,
        };
        if differs {
            return Some(path.to_path_buf());
        }
    }

    // Both sides have the same paths, kinds and sizes, so only the contents can differ.
    for (&path, entry) in &sent {
        let own_file = root.path.join(path);
        let sent_file = copy.join(path);
        let differs = match entry.kind {
            Kind::Link => own_file.read_link().ok() != sent_file.read_link().ok(),
            _ => !is_same_content(&own_file, &sent_file).unwrap_or(false),
        };
        if differs {
            return Some(path.to_path_buf());
        }
    }
    None
}

/// Names one of the client's newest files that is missing or different in the worker's own folder.
pub fn sample_that_differs<'a>(root: &Root, contents: &'a Contents) -> Option<&'a str> {
    for (path, hash) in &contents.newest {
        // `newest` has only files that are small on the client. If the worker's file is large, it differs without being read.
        let file = root.path.join(path);
        let is_small_file = file
            .metadata()
            .is_ok_and(|metadata| metadata.is_file() && metadata.len() <= crate::format::PIECE_BYTES);
        let is_equal =
            is_small_file && std::fs::read(file).is_ok_and(|content| PieceId::of(&content) == *hash);
        if !is_equal {
            return Some(path.as_str());
        }
    }
    None
}

/// Returns the file in the worker's own folder that changed last.
pub fn newest_own_file(files: &Files, root: &Root) -> Option<PathBuf> {
    list_own_folder(files, root)
        .entries
        .into_iter()
        .max_by_key(|entry| entry.stamp.changed)
        .map(|entry| entry.path)
}

/// Lists the worker's own folder by the same rules as the client listed the root.
fn list_own_folder(files: &Files, root: &Root) -> Listing {
    walk::list(root, &files.rules, &files.roots_inside(root))
}

fn files_by_path(listing: &Listing) -> BTreeMap<&Path, &Entry> {
    let files = listing.entries.iter().filter(|entry| entry.kind != Kind::EmptyFolder);
    files.map(|entry| (entry.path.as_path(), entry)).collect()
}

fn is_same_content(one: &Path, other: &Path) -> std::io::Result<bool> {
    let mut one = BufReader::new(std::fs::File::open(one)?);
    let mut other = BufReader::new(std::fs::File::open(other)?);
    loop {
        let first = one.fill_buf()?;
        let second = other.fill_buf()?;

        // The two buffers may hold different amounts, so only their common length is compared.
        let length = first.len().min(second.len());
        if length == 0 || first[..length] != second[..length] {
            return Ok(first.is_empty() && second.is_empty());
        }
        one.consume(length);
        other.consume(length);
    }
}
