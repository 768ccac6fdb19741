//! Whether a worker's own folder holds the files that the client has.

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
    /// The client's very own folder. It counts as right even if it is edited during the run.
    Shared,
    /// Another folder with the same files.
    Equal(Stamps),
    /// A folder that can't be compared, because the client has not listed its own.
    NotCompared,
    Different,
    /// Nothing that this worker can open, an empty folder, or only its copy from an earlier run.
    Absent,
}

/// The files of a folder as they were at one moment, for noticing later that one has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stamps(Vec<(PathBuf, Option<Stamp>)>);

impl Stamps {
    fn of(root: &Root, listing: &Listing) -> Stamps {
        let files = listing.entries.iter().filter(|entry| entry.kind != Kind::EmptyFolder);
        Stamps(files.map(|entry| (root.path.join(&entry.path), Some(entry.stamp))).collect())
    }

    pub fn extend(&mut self, other: Stamps) {
        self.0.extend(other.0);
    }

    /// Looks at the files again, and returns those that were written or deleted since the last look.
    pub fn take_changes(&mut self) -> Vec<PathBuf> {
        let mut changed = Vec::new();
        for (path, stamp) in &mut self.0 {
            let now = path.symlink_metadata().ok().as_ref().map(Stamp::of);
            if std::mem::replace(stamp, now) != now {
                changed.push(path.clone());
            }
        }
        changed
    }
}

/// Looks at the worker's folder for one root of `files`. `read_bytes` shows the progress.
pub fn own_folder(
    files: &Files,
    summary: &RootSummary,
    cache_folder: Option<&Path>,
    read_bytes: &AtomicU64,
) -> OwnFolder {
    let root = &summary.root;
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
    let listing = list(files, root);
    if listing.bytes() != contents.bytes {
        return OwnFolder::Different;
    }
    let stamps = Stamps::of(root, &listing);
    let own = RootSnapshot::hash(root, listing, cache_folder, read_bytes).contents;
    if own.is_some_and(|own| own.digest == contents.digest) {
        OwnFolder::Equal(stamps)
    } else {
        OwnFolder::Different
    }
}

/// Names a file in which the worker's own folder differs from its up-to-date copy of the root.
pub fn file_that_differs(files: &Files, root: &Root, copy: &Path) -> Option<PathBuf> {
    let whole_copy = Root::new(copy, root.role, Selection::Everything);
    let sent = walk::list(&whole_copy, &Default::default(), &files.roots_inside(root));
    let own = list(files, root);
    let sent = files_by_path(&sent);
    let own = files_by_path(&own);

    let looks_different = |path: &&&Path| match (own.get(**path), sent.get(**path)) {
        (Some(own), Some(sent)) => own.kind != sent.kind || own.stamp.size != sent.stamp.size,
        _ => true,
    };
    let has_other_content = |path: &&&Path| match sent[**path].kind {
        Kind::Link => root.path.join(path).read_link().ok() != copy.join(path).read_link().ok(),
        _ => !is_same_content(&root.path.join(path), &copy.join(path)).unwrap_or(false),
    };
    let found =
        sent.keys().chain(own.keys()).find(looks_different).or_else(|| sent.keys().find(has_other_content));
    found.map(|path| path.to_path_buf())
}

/// Names one of the client's newest files that is missing or different in the worker's own folder.
pub fn sample_that_differs<'a>(root: &Root, contents: &'a Contents) -> Option<&'a str> {
    let differs = |(path, hash): &(&String, &PieceId)| {
        let file = root.path.join(path);
        let is_small_file =
            file.metadata().is_ok_and(|found| found.is_file() && found.len() <= crate::format::PIECE_BYTES);
        !is_small_file || std::fs::read(file).ok().is_none_or(|content| PieceId::of(&content) != **hash)
    };
    contents.newest.iter().find(differs).map(|(path, _)| path.as_str())
}

/// The file in the worker's own folder that changed last.
pub fn newest_own_file(files: &Files, root: &Root) -> Option<PathBuf> {
    list(files, root).entries.into_iter().max_by_key(|entry| entry.stamp.changed).map(|entry| entry.path)
}

fn list(files: &Files, root: &Root) -> Listing {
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
        let length = first.len().min(second.len());
        if length == 0 || first[..length] != second[..length] {
            return Ok(first.is_empty() && second.is_empty());
        }
        one.consume(length);
        other.consume(length);
    }
}
