//! The quarantine: a directory that keeps damaged or replaced files.
//!
//! Each move into the quarantine creates a new *quarantine folder* in it, with a manifest that lists the files. The
//! oldest quarantine folders are deleted when the quarantine exceeds its limits. A move has these parameters:
//!
//! - `root` is the quarantine's directory. Its parent, the *base*, is normally the node's data directory.
//! - `label` becomes the end of the quarantine folder's name, as in `20250131T120000-restore`.
//! - `why` is the reason for the move, which goes into the manifest.
//!
//! A file can't be renamed to another file system. So a file that is not on the file system of `root` goes into a
//! further quarantine [`beside`] that file, and one move can have several quarantine folders.
//!
//! Invariant: files are moved by renaming. A copy could stop half-way, but a rename on one file system is atomic. The
//! newest folder is never deleted automatically.
//!
//! Invariant: a move takes all of its files or none. Before the first file moves, the new folder gets an undo record
//! (`unfinished.json`), which stays until [`QuarantinedFiles::keep`] is called. A move that fails is undone at once. A
//! move that a crash interrupts is undone by the next process that takes the data directory ([`put_back`]).

mod retention;

pub use retention::{database_in, last_copies, mark_superseded, precedes_restore, prune, prune_and_log};

use retention::new_folder;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Component, Path, PathBuf};
use xxhash_rust::xxh3::Xxh3;

/// The name of the quarantine that is created beside a file on another file system than the data directory's.
const BESIDE_FOLDER: &str = "quarantine";
pub(crate) const MANIFEST: &str = "manifest.json";
/// The name of the undo record, which holds a [`PendingMove`].
const UNFINISHED: &str = "unfinished.json";

/// A file in quarantine, as its manifest describes it.
#[derive(Debug, Serialize)]
pub struct ManifestFile {
    /// The file's path within the quarantine folder.
    name: String,
    /// The path that the file had before the move.
    from: String,
    bytes: u64,
    /// The hash of the file's content, or `None` if the file can't be read.
    xxh3_128: Option<String>,
}

#[derive(Serialize)]
struct Manifest<'a> {
    quarantined_at: jiff::Timestamp,
    why: &'a str,
    files: &'a [ManifestFile],
}

/// The undo record of a move. Its paths are relative to the base, because the next process may see the base under
/// another path, for example in a container.
#[derive(Debug, Default, Serialize, Deserialize)]
struct PendingMove {
    /// The paths that are being created to replace the old files. An undo deletes them first.
    new: Vec<PathBuf>,
    /// Existing directories that are being filled with replacements, each with the names that it held before. An undo
    /// deletes every other name in such a directory.
    filled: BTreeMap<PathBuf, Vec<OsString>>,
    /// The original path of each moved file or directory, by its name in the quarantine folder.
    old: BTreeMap<String, PathBuf>,
    /// The further quarantine folders of this move, for files on other file systems.
    others: Vec<PathBuf>,
}

impl PendingMove {
    /// Records that a replacement is about to be written at `path`, so that an undo deletes only what is written.
    fn add_replacement(&mut self, path: &Path, root: &Path) -> std::io::Result<()> {
        // A directory that was not moved may already be at this path. It has to stay, with its present content.
        if let Ok(entries) = path.read_dir() {
            let mut names_before = Vec::new();
            for entry in entries {
                names_before.push(entry?.file_name());
            }
            self.filled.insert(relative_to_base(path, root), names_before);
            return Ok(());
        }

        // A dangling symbolic link is part of the data directory's setup and not a replacement, so an undo leaves it.
        if !path.is_symlink() {
            self.new.push(relative_to_base(path, root));
        }
        Ok(())
    }
}

/// Renames files and directories into a new quarantine folder, skipping paths that do not exist. Returns the first of
/// the move's quarantine folders that holds files, or `None` if there was nothing to move.
pub fn quarantine(
    paths: &[PathBuf],
    root: &Path,
    label: &str,
    why: &str,
) -> std::io::Result<Option<PathBuf>> {
    quarantine_using(&|from, to| std::fs::rename(from, to), paths, root, label, why)
}

/// A function that renames a path. Tests pass their own, to simulate several file systems.
type Rename<'a> = &'a dyn Fn(&Path, &Path) -> std::io::Result<()>;

/// Does what [`quarantine`] does, but moves each path with `rename`.
fn quarantine_using(
    rename: Rename<'_>,
    paths: &[PathBuf],
    root: &Path,
    label: &str,
    why: &str,
) -> std::io::Result<Option<PathBuf>> {
    if !paths.iter().any(|path| path.symlink_metadata().is_ok()) {
        return Ok(None);
    }
    QuarantinedFiles::move_in(rename, paths, root, label, why)?.keep()
}

/// Files that were moved into quarantine provisionally. Dropping this value without calling [`Self::keep`] moves them
/// back.
#[derive(Debug)]
pub struct QuarantinedFiles {
    /// The quarantine folders of this move. The first is in `root`, and the others are on other file systems.
    folders: Vec<PathBuf>,
}

impl QuarantinedFiles {
    /// Moves `paths` into quarantine, as [`quarantine`] does, so that the caller can write their replacements at the
    /// paths `new`. If the move is undone, whatever the caller has written there is deleted first.
    pub fn until_replaced(
        paths: &[PathBuf],
        new: &[PathBuf],
        root: &Path,
        label: &str,
        why: &str,
    ) -> std::io::Result<QuarantinedFiles> {
        let moved =
            QuarantinedFiles::move_in(&|from, to| std::fs::rename(from, to), paths, root, label, why)?;

        // Record the new paths only after the move. Before it, some of these paths held old files, which an undo would
        // have deleted.
        let mut record = read_record(&moved.folders[0])?.unwrap_or_default();
        for path in new {
            record.add_replacement(path, root)?;
        }
        write_record(&moved.folders[0], &record)?;
        Ok(moved)
    }

    /// Moves `paths` into quarantine: first those that `root` can take, and then those on other file systems.
    fn move_in(
        rename: Rename<'_>,
        paths: &[PathBuf],
        root: &Path,
        label: &str,
        why: &str,
    ) -> std::io::Result<QuarantinedFiles> {
        let mut moved = QuarantinedFiles { folders: vec![new_folder(root, label)?] };
        let on_other_file_systems = moved.fill_last_folder(rename, paths, root, why)?;

        // The first folder's undo record lists each further folder, so that an undo finds all of them.
        for (other_root, other_paths) in on_other_file_systems {
            let folder = new_folder(&other_root, label)?;
            let mut record = read_record(&moved.folders[0])?.unwrap_or_default();
            record.others.push(relative_to_base(&folder, root));
            write_record(&moved.folders[0], &record)?;

            moved.folders.push(folder);
            moved.fill_last_folder(rename, &other_paths, &other_root, why)?;
        }
        Ok(moved)
    }

    /// Moves `paths` into the last of `self.folders`, which is in the quarantine `root`. The paths on other file systems
    /// stay where they are. They are returned, grouped by the quarantine that can take them.
    fn fill_last_folder(
        &self,
        rename: Rename<'_>,
        paths: &[PathBuf],
        root: &Path,
        why: &str,
    ) -> std::io::Result<BTreeMap<PathBuf, Vec<PathBuf>>> {
        let folder = &self.folders[self.folders.len() - 1];
        let named = with_unique_names(paths, root);

        // The record is durable before the first file moves, so that the move can be undone after a crash.
        let old = named.iter().map(|(name, from)| (name.clone(), relative_to_base(from, root))).collect();
        write_record(folder, &PendingMove { old, ..PendingMove::default() })?;

        let mut files = Vec::new();
        let mut has_moved_any = false;
        let mut on_other_file_systems = BTreeMap::<PathBuf, Vec<PathBuf>>::new();
        for (name, from) in named {
            let to = folder.join(&name);
            std::fs::create_dir_all(parent_of(&to))?;
            if let Err(e) = rename(from, &to) {
                // A file on another file system is left for the quarantine beside it. If `root` already is that
                // quarantine, no other one can take the file, and the move fails.
                let fits_other_quarantine = e.kind() == ErrorKind::CrossesDevices && root != beside(from);
                if !fits_other_quarantine {
                    return Err(std::io::Error::new(e.kind(), format!("can't move {}: {e}", from.display())));
                }
                on_other_file_systems.entry(beside(from)).or_default().push(from.clone());
                remove_empty_parents(folder, &name);
                continue;
            }

            has_moved_any = true;
            add_to_manifest(&to, &name, &from.display().to_string(), &mut files)?;
            // The rename is durable once both of its directories are synced.
            File::open(parent_of(&to))?.sync_all()?;
            File::open(parent_of(from))?.sync_all()?;
        }

        failpoint!("quarantine_before_manifest");
        if has_moved_any {
            write_manifest(folder, why, &files)?;
        }
        Ok(on_other_file_systems)
    }

    /// Makes the move final, and enforces the quarantine's limits. Returns the first folder that holds files.
    pub fn keep(mut self) -> std::io::Result<Option<PathBuf>> {
        // Taking the folders stops `drop` from undoing the move. After an error below, some undo records may be gone,
        // so `drop` could undo only a part of the move.
        let folders = std::mem::take(&mut self.folders);
        for folder in &folders {
            std::fs::remove_file(folder.join(UNFINISHED))?;
            File::open(folder)?.sync_all()?;
        }

        // Delete the folders that got no file. `remove_dir` fails on the others.
        let mut with_files = Vec::new();
        for folder in folders {
            if std::fs::remove_dir(&folder).is_err() {
                with_files.push(folder);
            }
        }

        for folder in &with_files {
            let root = parent_of(folder);
            prune_and_log(root);
        }
        Ok(with_files.into_iter().next())
    }
}

impl Drop for QuarantinedFiles {
    fn drop(&mut self) {
        if let Some(folder) = self.folders.first()
            && let Err(error) = undo(folder)
        {
            program::passing!(error, %error, folder = %folder.display(), "files that were set aside can't be put back; they are in this folder");
        }
    }
}

/// Undoes the moves that a crash interrupted, and returns their number.
pub fn put_back(root: &Path) -> std::io::Result<usize> {
    let interrupted = unfinished(root);
    interrupted.iter().try_for_each(|folder| undo(folder))?;
    Ok(interrupted.len())
}

/// The quarantine folders of moves that are under way or were interrupted.
pub fn unfinished(root: &Path) -> Vec<PathBuf> {
    let folders = std::fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    folders.filter(|folder| folder.join(UNFINISHED).exists()).collect()
}

/// Puts the files of a quarantine folder back where they were. After a crash at any step, another call finishes the
/// work.
fn undo(folder: &Path) -> std::io::Result<()> {
    let Some(mut record) = read_record(folder)? else { return Ok(()) };
    let root = parent_of(folder);
    let base = parent_of(root);

    // Delete the replacements first, so that the old files can return to their places.
    if !record.new.is_empty() || !record.filled.is_empty() {
        delete_replacements(&record, base)?;
        record.new.clear();
        record.filled.clear();
        // Save the record without the replacements, so that a repeated undo does not delete old files that are back.
        write_record(folder, &record)?;
    }

    record.others.iter().try_for_each(|other| undo(&base.join(other)))?;

    // Move each file back if it is in quarantine and its original path is free.
    for (name, from) in &record.old {
        let quarantined = folder.join(name);
        let original = base.join(from);
        if quarantined.symlink_metadata().is_ok() && original.symlink_metadata().is_err() {
            std::fs::create_dir_all(parent_of(&original))?;
            std::fs::rename(quarantined, &original)?;
            File::open(parent_of(&original))?.sync_all()?;
        }
        remove_empty_parents(folder, name);
    }

    // The record is deleted last, because a repeated undo needs it.
    File::open(base)?.sync_all()?;
    ignore_not_found(std::fs::remove_file(folder.join(MANIFEST)))?;
    ignore_not_found(std::fs::remove_file(folder.join(UNFINISHED)))?;
    // This fails if a file could not return because its original path is occupied. That file stays in the folder.
    let _ = std::fs::remove_dir(folder);
    Ok(())
}

/// Deletes what was written to replace the files of this move. The record's paths are relative to `base`.
fn delete_replacements(record: &PendingMove, base: &Path) -> std::io::Result<()> {
    let mut replacements: Vec<PathBuf> = record.new.iter().map(|path| base.join(path)).collect();
    for (directory, names_before) in &record.filled {
        let entries = base.join(directory).read_dir().into_iter().flatten().flatten();
        let added = entries.filter(|entry| !names_before.contains(&entry.file_name()));
        replacements.extend(added.map(|entry| entry.path()));
    }

    for path in replacements {
        let deletion =
            if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
        ignore_not_found(deletion)?;
    }
    Ok(())
}

/// Counts a deletion as successful if the path was already gone.
fn ignore_not_found(deletion: std::io::Result<()>) -> std::io::Result<()> {
    match deletion {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

/// Reads the folder's undo record, if it has one.
fn read_record(folder: &Path) -> std::io::Result<Option<PendingMove>> {
    match std::fs::read(folder.join(UNFINISHED)) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

fn write_record(folder: &Path, record: &PendingMove) -> std::io::Result<()> {
    program::durable::replace(&folder.join(UNFINISHED), &serde_json::to_vec_pretty(record)?)
}

/// Makes `path` relative to the base, which is the parent of `root`. A path outside the base is made absolute.
fn relative_to_base(path: &Path, root: &Path) -> PathBuf {
    let inside = path.strip_prefix(parent_of(root)).map(Path::to_owned);
    inside.or_else(|_| std::path::absolute(path)).unwrap_or_else(|_| path.to_owned())
}

/// The directory that `path` is in. For a bare file name, that is `.`.
fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn name_of(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

/// Pairs each path that exists with its name in the quarantine folder. `~` is appended to a name until it is unique.
fn with_unique_names<'a>(paths: &'a [PathBuf], root: &Path) -> Vec<(String, &'a PathBuf)> {
    let mut named = Vec::<(String, &PathBuf)>::new();
    for path in paths.iter().filter(|path| path.symlink_metadata().is_ok()) {
        let mut name = name_in_folder(path, root);
        while named.iter().any(|(taken, _)| *taken == name) {
            name.push('~');
        }
        named.push((name, path));
    }
    named
}

/// The name that `path` gets in a quarantine folder. For a file below the base, this is its relative path, as in
/// `raft/LOCK`. For any other file, it is the file name alone.
fn name_in_folder(path: &Path, root: &Path) -> String {
    let inside = relative_to_base(path, root);
    let is_inside = inside.components().all(|part| matches!(part, Component::Normal(_)));
    if is_inside { inside.to_string_lossy().into_owned() } else { name_of(path) }
}

/// Deletes the subfolders of `folder` that lead to `name`, as far as they are empty.
fn remove_empty_parents(folder: &Path, name: &str) {
    for parent in Path::new(name).ancestors().skip(1).filter(|parent| !parent.as_os_str().is_empty()) {
        let _ = std::fs::remove_dir(folder.join(parent));
    }
}

/// The quarantine that takes `file` if it is on a different file system from the data directory.
pub fn beside(file: &Path) -> PathBuf {
    parent_of(file).join(BESIDE_FOLDER)
}

/// Saves `bytes`, which the caller is about to remove from the file `from`, as the file `name` in a new quarantine
/// folder. Returns that folder.
pub fn keep_copy(
    bytes: &[u8],
    from: &Path,
    name: &str,
    root: &Path,
    label: &str,
    why: &str,
) -> std::io::Result<PathBuf> {
    let folder = new_folder(root, label)?;
    let mut files = Vec::new();
    let written = program::durable::replace(&folder.join(name), bytes)
        .and_then(|()| add_to_manifest(&folder.join(name), name, &from.display().to_string(), &mut files))
        .and_then(|()| write_manifest(&folder, why, &files));
    if let Err(error) = written {
        let _ = std::fs::remove_dir_all(&folder);
        return Err(error);
    }

    prune_and_log(root);
    Ok(folder)
}

fn write_manifest(folder: &Path, why: &str, files: &[ManifestFile]) -> std::io::Result<()> {
    let manifest = Manifest { quarantined_at: jiff::Timestamp::now(), why, files };
    program::durable::replace(&folder.join(MANIFEST), &serde_json::to_vec_pretty(&manifest)?)?;
    File::open(parent_of(folder))?.sync_all()
}

/// Adds the file at `path`, or every file below it, to the manifest's list `files`. `name` is its path within the
/// quarantine folder, and `from` is its original path.
fn add_to_manifest(
    path: &Path,
    name: &str,
    from: &str,
    files: &mut Vec<ManifestFile>,
) -> std::io::Result<()> {
    if path.is_dir() {
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            let below = entry.file_name().to_string_lossy().into_owned();
            add_to_manifest(&entry.path(), &format!("{name}/{below}"), &format!("{from}/{below}"), files)?;
        }
        return Ok(());
    }
    // A file that can't be read is listed without a hash, because that may be the very reason for its quarantine.
    let bytes = path.symlink_metadata()?.len();
    let xxh3_128 = hash_of(path).ok().map(|(_, hash)| format!("{hash:032x}"));
    files.push(ManifestFile { name: name.to_owned(), from: from.to_owned(), bytes, xxh3_128 });
    Ok(())
}

/// Length and xxh3-128 of a file.
pub fn hash_of(path: &Path) -> std::io::Result<(u64, u128)> {
    let mut file = File::open(path)?;
    let mut hasher = Xxh3::new();
    let mut bytes = 0;
    let mut chunk = vec![0; 1 << 20];
    loop {
        let count = file.read(&mut chunk)?;
        if count == 0 {
            return Ok((bytes, hasher.digest128()));
        }
        bytes += count as u64;
        hasher.update(&chunk[..count]);
    }
}

/// The total size of the files below a folder, without those that can't be inspected.
pub fn bytes_in(folder: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(folder) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.file_type() {
            Ok(kind) if kind.is_dir() => bytes_in(&entry.path()),
            Ok(kind) if kind.is_file() => entry.metadata().map_or(0, |found| found.len()),
            _ => 0,
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_folders_move_with_a_manifest() {
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir(data.path().join("raft")).unwrap();
        std::fs::write(data.path().join("raft/1.log"), b"entries").unwrap();
        std::fs::write(data.path().join("identity.json"), b"{}").unwrap();
        let root = data.path().join("quarantine");
        let paths = ["raft", "identity.json", "not there"].map(|name| data.path().join(name));
        let folder = quarantine(&paths, &root, "log", "bits").unwrap().unwrap();
        assert!(!data.path().join("raft").exists());
        let manifest: serde_json::Value =
            serde_json::from_slice(&std::fs::read(folder.join("manifest.json")).unwrap()).unwrap();
        assert_eq!(manifest["why"], "bits");
        assert_eq!(manifest["files"][0]["name"], "raft/1.log");
        assert_eq!(manifest["files"][0]["bytes"], 7);
        let hash = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(b"{}"));
        assert_eq!(manifest["files"][1]["xxh3_128"], hash);
        assert_eq!(quarantine(&paths, &root, "log", "bits").unwrap(), None);
    }

    #[test]
    fn what_lies_on_another_file_system_stays_on_it() {
        let (data, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (inside, outside) = (data.path().join("a.snapshot"), disk.path().join("b.duckdb"));
        std::fs::write(&inside, b"inside").unwrap();
        std::fs::write(&outside, b"outside").unwrap();
        let rename =
            |from: &Path, to: &Path| match from.starts_with(data.path()) == to.starts_with(data.path()) {
                true => std::fs::rename(from, to),
                false => Err(std::io::ErrorKind::CrossesDevices.into()),
            };
        let root = data.path().join("quarantine");
        let moved = |paths: &[PathBuf]| quarantine_using(&rename, paths, &root, "test", "why").unwrap();
        let folder = moved(&[outside.clone(), inside]).unwrap();
        assert_eq!(std::fs::read(folder.join("a.snapshot")).unwrap(), b"inside");
        let beside = |number: usize| {
            let mut all: Vec<_> =
                disk.path().join("quarantine").read_dir().unwrap().map(|e| e.unwrap().path()).collect();
            all.sort();
            assert_eq!(all.len(), number);
            all.pop().unwrap()
        };
        assert_eq!(std::fs::read(beside(1).join("b.duckdb")).unwrap(), b"outside");
        assert!(std::fs::read_to_string(beside(1).join("manifest.json")).unwrap().contains("b.duckdb"));
        // Alone, too; and no empty folder is left behind.
        std::fs::write(&outside, b"again").unwrap();
        assert_eq!(moved(&[outside]), Some(beside(2)));
        assert_eq!(root.read_dir().unwrap().count(), 1);
    }

    fn listing(folder: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            folder.read_dir().unwrap().map(|entry| name_of(&entry.unwrap().path())).collect();
        names.sort();
        names
    }

    #[test]
    fn all_goes_aside_or_nothing() {
        let (data, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let paths = [data.path().join("a"), disk.path().join("b"), data.path().join("stuck")];
        paths.iter().for_each(|path| std::fs::write(path, b"old").unwrap());
        let rename = |from: &Path, to: &Path| match name_of(from).as_str() {
            "stuck" => Err(ErrorKind::ResourceBusy.into()),
            "b" if to.starts_with(data.path()) => Err(ErrorKind::CrossesDevices.into()),
            _ => std::fs::rename(from, to),
        };
        let root = data.path().join("quarantine");
        for paths in [&paths[..], &[paths[1].clone(), paths[0].clone(), paths[2].clone()]] {
            let error = quarantine_using(&rename, paths, &root, "test", "why").unwrap_err().to_string();
            assert!(error.contains(&paths[2].display().to_string()), "{error}");
            assert!(paths.iter().all(|path| std::fs::read(path).unwrap() == b"old"));
            assert_eq!(root.read_dir().unwrap().count(), 0);
        }
    }

    #[test]
    fn what_was_replaced_comes_back_unless_the_new_is_kept() {
        let data = tempfile::tempdir().unwrap();
        let root = data.path().join("quarantine");
        let at = |name: &str| data.path().join(name);
        std::fs::write(at("foreign"), b"").unwrap();
        std::fs::create_dir_all(at("volume/lost+found")).unwrap();
        std::fs::write(at("state"), b"old").unwrap();
        let new = [at("state"), at("log"), at("volume")];
        let replace = || {
            let aside = QuarantinedFiles::until_replaced(&[at("state")], &new, &root, "test", "why").unwrap();
            std::fs::write(at("state"), b"new").unwrap();
            std::fs::create_dir(at("log")).unwrap();
            std::fs::write(at("log/1"), b"new").unwrap();
            std::fs::write(at("volume/1"), b"new").unwrap();
            aside
        };
        drop(replace());
        assert_eq!(listing(data.path()), ["foreign", "quarantine", "state", "volume"]);
        assert_eq!(std::fs::read(at("state")).unwrap(), b"old");
        assert_eq!(listing(&at("volume")), ["lost+found"]);
        // A crash runs no destructors, and the next process may know the directory by another name.
        std::mem::forget(replace());
        let moved = tempfile::tempdir().unwrap();
        let there = moved.path().join("data");
        std::fs::rename(data.path(), &there).unwrap();
        assert_eq!(put_back(&there.join("quarantine")).unwrap(), 1);
        assert_eq!(listing(&there), ["foreign", "quarantine", "state", "volume"]);
        assert_eq!(std::fs::read(there.join("state")).unwrap(), b"old");
        assert_eq!(put_back(&there.join("quarantine")).unwrap(), 0);
        std::fs::rename(&there, data.path()).unwrap();
        let kept = replace().keep().unwrap().unwrap();
        assert_eq!(std::fs::read(kept.join("state")).unwrap(), b"old");
        assert_eq!(put_back(&root).unwrap(), 0);
        assert_eq!(std::fs::read(at("state")).unwrap(), b"new");
    }

    #[test]
    fn files_of_a_volume_go_back_after_a_crash() {
        let data = tempfile::tempdir().unwrap();
        let (root, volume) = (data.path().join("quarantine"), data.path().join("raft"));
        let paths = ["raft/1.raftlog", "snapshots/1.snapshot"].map(|name| data.path().join(name));
        for path in &paths {
            std::fs::create_dir(parent_of(path)).unwrap();
            std::fs::write(path, b"old").unwrap();
        }
        let rename = |from: &Path, to: &Path| match from.starts_with(&volume) == to.starts_with(&volume) {
            true => std::fs::rename(from, to),
            false => Err(ErrorKind::CrossesDevices.into()),
        };
        std::mem::forget(QuarantinedFiles::move_in(&rename, &paths, &root, "test", "why").unwrap());
        assert!(paths.iter().all(|path| !path.exists()));
        assert_eq!(put_back(&root).unwrap(), 1);
        assert!(paths.iter().all(|path| path.exists()));
        assert!(listing(&root).is_empty() && listing(&volume.join("quarantine")).is_empty());
    }
}
