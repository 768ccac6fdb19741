//! Finds the files that a batch has written in its project, and that should come back.
//!
//! A file counts as written if it has changed since the batch began. So batches that run in one folder at the same
//! time may find each other's files.

use super::MAX_FILES;
use crate::project::is_own_file;
use crate::{CACHE_TAG, GitPatterns};
use cap_std::fs::{Dir, OpenOptions, OpenOptionsExt};
use std::collections::BinaryHeap;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The most files that a search keeps. Those beyond [`MAX_FILES`] serve to name what is left out.
const MAX_FOUND: usize = MAX_FILES + super::MAX_NAMED;
/// Folders in which tools keep their own state.
const TOOL_FOLDERS: [&str; 9] =
    [".hg", ".jj", ".svn", ".holdfast", ".hypothesis", ".nox", ".nyc_output", ".tox", "node_modules"];
/// Entries that mark their folder as a cache or an environment.
const TOOL_FOLDER_MARKERS: [&str; 3] = [CACHE_TAG, "pyvenv.cfg", "conda-meta"];

/// The patterns of `--bring-back`, which mean what they would in a `.gitignore` at the project's top.
#[derive(Debug, Clone)]
pub struct Patterns {
    lines: Vec<String>,
    matcher: GitPatterns,
}

impl Patterns {
    pub fn new(lines: &[String]) -> Result<Patterns, String> {
        lines.iter().try_for_each(|line| GitPatterns::check(line))?;
        Ok(Patterns { lines: lines.to_vec(), matcher: GitPatterns::new(Path::new(""), lines) })
    }

    /// Whether some pattern asks for files, as opposed to keeping them out with `!`.
    pub fn asks_for_files(&self) -> bool {
        self.lines.iter().any(|line| !line.starts_with('!'))
    }

    /// Whether the patterns ask for this relative path or keep it out. `None` if they say nothing about it.
    pub fn decide(&self, path: &Path, is_folder: bool) -> Option<bool> {
        path.ancestors().find_map(|above| self.matcher.decide(above, is_folder || above != path))
    }

    /// Whether a pattern spells out this name, as `target/*.log` does with `target`.
    fn mentions(&self, name: &str) -> bool {
        self.lines.iter().any(|line| line.split('/').any(|part| part == name))
    }
}

/// What to look for.
pub struct Search<'a> {
    /// The project's top folder, as the tests see it.
    pub project: &'a Path,
    /// For each copied root, the path that the tests see and the path of the copy. Outer roots come first.
    pub copies: &'a [(PathBuf, PathBuf)],
    /// When the batch began, on the clock that stamps files.
    pub since: SystemTime,
    pub patterns: &'a Patterns,
    /// Whether files that no pattern names come back too.
    pub has_failed: bool,
}

/// The result of a search.
#[derive(Debug, Clone, Default)]
pub struct Written {
    /// In the order in which they get the room of a batch.
    pub(super) files: Vec<WrittenFile>,
    /// How many more files were found.
    pub(super) surplus: usize,
    /// Whether a file is read only if it has not changed since the search.
    pub must_be_unchanged: bool,
    /// Whether the batch had secrets. No mask reaches into a compressed file, so one then needs a pattern to come back.
    pub may_hold_secrets: bool,
}

/// The order of the fields ranks the files: those that a pattern names come first, and then the smallest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WrittenFile {
    pub is_unnamed: bool,
    bytes: u64,
    /// Relative to the project.
    pub path: PathBuf,
    location: Location,
    changed_at: SystemTime,
}

/// Where the worker keeps a path of the project.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Location {
    /// A copy, or the worker's own folder.
    top: PathBuf,
    below: PathBuf,
}

impl Search<'_> {
    /// Walks through the project, without following links.
    pub fn run(&self) -> Written {
        let mut found = BinaryHeap::new();
        let mut surplus = 0;

        // Each folder comes with whether its files are wanted without a pattern.
        let mut to_visit = vec![(PathBuf::new(), self.has_failed)];
        while let Some((folder, takes_unnamed)) = to_visit.pop() {
            for entry in std::fs::read_dir(self.locate(&folder).path()).into_iter().flatten().flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                if name == ".git" || is_own_file(&name) {
                    continue;
                }

                let path = folder.join(entry.file_name());
                let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
                let decision = self.patterns.decide(&path, is_folder);
                if is_folder {
                    if !is_tool_folder(&name, &self.locate(&path).path()) {
                        to_visit.push((path, takes_unnamed));
                    } else if decision == Some(true) || self.patterns.mentions(&name) {
                        to_visit.push((path, false));
                    }
                } else if decision.unwrap_or(takes_unnamed && !stays_by_default(&name))
                    && let Ok(metadata) = entry.metadata()
                    && self.was_written(&metadata)
                {
                    found.push(WrittenFile {
                        is_unnamed: decision.is_none(),
                        bytes: metadata.len(),
                        location: self.locate(&path),
                        changed_at: changed_at(&metadata),
                        path,
                    });
                }

                if found.len() > MAX_FOUND {
                    found.pop();
                    surplus += 1;
                }
            }
        }
        Written { files: found.into_sorted_vec(), surplus, ..Written::default() }
    }

    fn was_written(&self, metadata: &Metadata) -> bool {
        // The ctime also shows a file that was moved here. But the clock is coarse, and the worker may have finished its
        // copy in the tick in which the batch began. In that tick, the content has to be new too.
        let changed_at = changed_at(metadata);
        let is_from_first_tick = changed_at == self.since && metadata.modified().ok() == Some(self.since);
        metadata.is_file() && (changed_at > self.since || is_from_first_tick)
    }

    fn locate(&self, relative: &Path) -> Location {
        let seen_by_tests = self.project.join(relative);
        for (root, copy) in self.copies.iter().rev() {
            if let Ok(below) = seen_by_tests.strip_prefix(root) {
                return Location { top: copy.clone(), below: below.to_owned() };
            }
        }
        Location { top: self.project.to_owned(), below: relative.to_owned() }
    }
}

impl Location {
    fn path(&self) -> PathBuf {
        self.top.join(&self.below)
    }
}

impl Written {
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Keeps only the files whose relative path passes the check.
    pub fn retain(&mut self, keeps: impl Fn(&Path) -> bool) {
        self.files.retain(|file| keeps(&file.path));
    }

    /// Opens one of the files. Tests may still be running, and may have put a link or a pipe in its place.
    pub(super) fn open(&self, file: &WrittenFile) -> io::Result<File> {
        let top = Dir::open_ambient_dir(&file.location.top, cap_std::ambient_authority())?;
        let mut options = OpenOptions::new();
        options.read(true).custom_flags(libc::O_NONBLOCK);
        let opened = top.open_with(&file.location.below, &options)?.into_std();

        let metadata = opened.metadata()?;
        if !metadata.is_file() || (self.must_be_unchanged && changed_at(&metadata) != file.changed_at) {
            return Err(io::Error::other("it was replaced after its batch"));
        }
        Ok(opened)
    }
}

fn changed_at(metadata: &Metadata) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::new(metadata.ctime().max(0) as u64, metadata.ctime_nsec() as u32)
}

fn is_tool_folder(name: &str, path: &Path) -> bool {
    let is_cache = name.starts_with(['.', '_']) && name.contains("cache");
    is_cache
        || TOOL_FOLDERS.contains(&name)
        || TOOL_FOLDER_MARKERS.iter().any(|marker| path.join(marker).exists())
}

/// Whether a file of this name may hold secrets, or is a by-product that explains no failure.
fn stays_by_default(name: &str) -> bool {
    let is_by_product =
        [".pyc", ".profraw", ".gcda", ".tsbuildinfo"].iter().any(|ending| name.ends_with(ending));
    name.starts_with(".env") || name.starts_with(".coverage") || is_by_product
}
