//! Finds the files that tests have changed in their project.
//!
//! A snapshot test that finds no snapshot file writes the file and fails, and passes from then on. So a rerun proves
//! nothing once the project differs from what the first try saw. Caches, logs and whatever git ignores don't count.

use crate::View;
use crate::checkout::git;
use program::proc_files;
use std::collections::HashSet;
use std::fs::{DirEntry, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use trees::Ignores;

/// The most changed paths that are returned.
pub const MAX_CHANGES: usize = 200;
/// The most entries that are looked at. A larger project counts as changed.
const MAX_ENTRIES: usize = 1_000_000;
/// Folders in which tools keep their own state.
const TOOL_FOLDERS: [&str; 9] = [
    ".git",
    ".holdfast",
    ".hypothesis",
    ".benchmarks",
    ".tox",
    ".nox",
    ".nyc_output",
    "node_modules",
    "cache",
];
/// Files that mark their folder as a cache or a virtual environment.
const MARKER_FILES: [&str; 2] = ["CACHEDIR.TAG", "pyvenv.cfg"];
const OUTPUT_ENDINGS: [&str; 5] = [".log", ".pyc", ".profraw", ".gcda", ".tsbuildinfo"];

/// Returns the timestamp that a file would get if it were written now. File timestamps lag behind the system clock by
/// some milliseconds.
pub fn file_clock_now() -> SystemTime {
    let stamped = tempfile::tempfile().and_then(|file| file.metadata()?.modified());
    stamped.unwrap_or_else(|_| SystemTime::now())
}

/// Returns the paths that were created or written since `since` in the project around `cwd`, and the files that git
/// tracks and that were deleted since then.
pub fn changed_since(cwd: &Path, since: SystemTime) -> Vec<PathBuf> {
    changed_below(&trees::project::top_of(cwd), since)
}

/// Finds the files changed since `since` on a worker that may test a copy. The paths are those that the tests see.
pub fn changed_in_view(cwd: &Path, view: &View, since: SystemTime) -> Vec<PathBuf> {
    // The worker stores the files in the folder `copy`, but the tests see them at `root`, their path on the client.
    let Some((root, copy)) = view.copy_with(cwd) else { return changed_since(cwd, since) };
    let changed = changed_below(copy, since);
    changed.iter().map(|file| root.join(file.strip_prefix(copy).unwrap_or(file))).collect()
}

/// Returns up to [`MAX_CHANGES`] paths below `root` that changed since `since`, sorted.
fn changed_below(root: &Path, since: SystemTime) -> Vec<PathBuf> {
    // In a repository, git says which files are ignored, because it also knows which files it tracks in spite of a
    // pattern. Elsewhere, the walk below applies the ignore patterns itself.
    let is_repository = root.join(".git").exists();
    let mut ignored_by_git = ignored_in(root);
    let mut changed = if is_repository { deleted_since(root, since) } else { Vec::new() };

    // Each folder that is still to be read comes with the ignore patterns of the folders above it.
    let mut to_visit = vec![(root.to_owned(), Ignores::default())];
    let mut entry_count = 0;
    while changed.len() < MAX_CHANGES
        && let Some((folder, outer_patterns)) = to_visit.pop()
    {
        let entries: Vec<_> = entries_of(&folder).collect();
        entry_count += entries.len();
        if entry_count > MAX_ENTRIES {
            // The project is too large to search, so all of it counts as changed.
            return vec![root.to_owned()];
        }

        if folder != root {
            let contains = |name: &str| entries.iter().any(|entry| entry.file_name() == name);
            // Skip a cache or a virtual environment.
            if MARKER_FILES.into_iter().any(contains) {
                continue;
            }
            // A nested repository has its own ignored files.
            if contains(".git") {
                ignored_by_git.extend(ignored_in(&folder));
            }
        }

        // A new empty folder is a change itself, because it has no file that would show it.
        if entries.is_empty() && folder.metadata().is_ok_and(|found| created_at(&found) >= since) {
            changed.push(folder.clone());
        }

        let patterns = if is_repository { outer_patterns } else { outer_patterns.within(&folder) };
        for entry in entries {
            let path = entry.path();
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            let is_ignored = ignored_by_git.contains(&path) || patterns.covers(&path, is_folder);
            if is_ignored || is_by_product(&entry.file_name().to_string_lossy(), is_folder) {
                continue;
            }
            if is_folder {
                to_visit.push((path, patterns.clone()));
            } else if has_changed_since(&path, since) {
                changed.push(path);
            }
        }
    }

    changed.truncate(MAX_CHANGES);
    changed.sort();
    changed
}

/// Returns the files that git tracks in the repository at `root`, and that were deleted since `since`.
///
/// A deleted file has no timestamp, so it counts if the nearest folder above it that still exists has changed.
fn deleted_since(root: &Path, since: SystemTime) -> Vec<PathBuf> {
    let mut deleted = paths_from_git(root, &["ls-files", "-z", "--deleted"]);
    deleted.retain(|file| {
        let nearest_folder = file.ancestors().find(|folder| folder.exists());
        nearest_folder.is_some_and(|folder| has_changed_since(folder, since))
    });
    deleted
}

fn has_changed_since(path: &Path, since: SystemTime) -> bool {
    path.symlink_metadata().is_ok_and(|found| changed_at(&found) >= since)
}

/// Returns the entries of `folder` that can be read.
fn entries_of(folder: &Path) -> impl Iterator<Item = DirEntry> {
    std::fs::read_dir(folder).into_iter().flatten().flatten()
}

/// Whether any of the `outputs` covers `file`. An output is the path of a file, the path of a folder, or a glob pattern.
pub fn is_among(file: &Path, outputs: &[PathBuf]) -> bool {
    let matches =
        |output: &Path| glob::Pattern::new(&output.to_string_lossy()).is_ok_and(|it| it.matches_path(file));
    outputs.iter().any(|output| file.starts_with(output) || matches(output))
}

/// The files that this process and the rest of its pipeline have open for writing, such as the file of `| tee`.
///
/// A shell puts all processes of a pipeline into one process group, so this searches the group of this process.
pub fn written_by_pipeline() -> Vec<PathBuf> {
    let Some(own) = proc_files::stat("self") else { return Vec::new() };

    let mut files = Vec::new();
    for entry in entries_of(Path::new("/proc")) {
        let process = proc_files::stat(entry.file_name().display());
        if process.is_some_and(|process| process.pgrp == own.pgrp) {
            files.extend(open_for_writing(&entry.path()));
        }
    }
    files
}

/// Returns the regular files that a process has open for writing. `process` is its folder in `/proc`.
fn open_for_writing(process: &Path) -> Vec<PathBuf> {
    let descriptors = process.join("fd");
    let links = entries_of(&descriptors).map(|entry| entry.path());
    // A link in `/proc/PID/fd` has the write bit if the file was opened for writing.
    let written = links.filter(|link| link.symlink_metadata().is_ok_and(|found| found.mode() & 0o200 != 0));
    written.filter_map(|link| link.read_link().ok()).filter(|file| file.is_file()).collect()
}

/// Whether an entry with this name is a tool's cache, state or output, and so does not count as a change.
fn is_by_product(name: &str, is_folder: bool) -> bool {
    let is_cache = name.starts_with(['.', '_']) && name.to_lowercase().contains("cache");
    if is_cache || trees::project::is_own_file(name) {
        return true;
    }

    if is_folder {
        TOOL_FOLDERS.contains(&name)
    } else {
        name.starts_with(".coverage") || OUTPUT_ENDINGS.iter().any(|ending| name.ends_with(ending))
    }
}

/// The files and folders below `root` that git ignores, if it is a repository.
fn ignored_in(root: &Path) -> HashSet<PathBuf> {
    if !root.join(".git").exists() {
        return HashSet::new();
    }
    paths_from_git(root, &["ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory"])
        .into_iter()
        .collect()
}

fn paths_from_git(root: &Path, arguments: &[&str]) -> Vec<PathBuf> {
    git(root, arguments).unwrap_or_default().split_terminator('\0').map(|name| root.join(name)).collect()
}

/// Returns the file's ctime. Unlike the modification time, it is also recent for a file that was moved, or copied with
/// its timestamps.
fn changed_at(file: &Metadata) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::new(file.ctime().unsigned_abs(), file.ctime_nsec() as u32)
}

fn created_at(folder: &Metadata) -> SystemTime {
    folder.created().unwrap_or_else(|_| changed_at(folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, names: &str) {
        for file in names.split(' ').map(|name| root.join(name)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "out/\n*.tmp\n").unwrap();
        }
    }

    /// A time after that of every file so far.
    fn next_tick() -> SystemTime {
        let before = SystemTime::now();
        std::iter::repeat_with(file_clock_now).find(|now| *now > before).unwrap()
    }

    fn changes(cwd: &Path, since: SystemTime) -> Vec<String> {
        let changed = changed_since(cwd, since);
        changed.iter().map(|file| file.strip_prefix(cwd).unwrap().display().to_string()).collect()
    }

    #[test]
    fn caches_logs_and_ignored_files_are_no_change() {
        for is_repository in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let root = folder.path();
            write(root, ".gitignore same.py edited.py gone/stale");
            if is_repository {
                git(root, &["init", "--quiet"]).and(git(root, &["add", "."])).unwrap();
            }
            let since = next_tick();
            write(root, "__pycache__/a .pytest_cache/v target/CACHEDIR.TAG target/a run.log out/a new/a.tmp");
            assert_eq!(changes(root, since), [""; 0]);
            write(root, "edited.py test_cache/baseline.yml");
            std::fs::create_dir(root.join("marker")).unwrap();
            std::fs::remove_dir_all(root.join("gone")).unwrap();
            let mut expected = vec!["edited.py", "gone/stale", "marker", "test_cache/baseline.yml"];
            expected.retain(|name| is_repository || *name != "gone/stale");
            assert_eq!(changes(root, since), expected);
        }
    }

    #[test]
    fn a_project_in_an_ignored_folder_has_changes_too() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), ".gitignore out/shop/test.py");
        git(folder.path(), &["init", "--quiet"]).unwrap();
        let since = next_tick();
        write(folder.path(), "other out/shop/baseline");
        assert_eq!(changes(&folder.path().join("out/shop"), since), ["baseline"]);
    }
}
