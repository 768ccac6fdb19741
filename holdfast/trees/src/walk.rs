//! Lists the files of a root. A client and a worker that have the same files get the same list.

use crate::ignores::{Ignores, tracked_in};
use crate::rules::Patterns;
use crate::{CACHE_TAG, Root, Rules, Selection};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Python's bytecode. It is valid only beside sources with the same modification time, so it never travels.
pub(crate) const BYTECODE: &str = "__pycache__";
/// Begins the names of the files that Holdfast itself puts into a project.
pub(crate) const OWN_PREFIX: &str = ".holdfast-";
/// Folders in which tools keep their own state. They stay at home even if no `.gitignore` names them.
const OF_TOOLS: [&str; 12] = [
    BYTECODE,
    ".git",
    ".hg",
    ".jj",
    ".svn",
    ".holdfast",
    ".hypothesis",
    ".pytest_cache",
    ".mypy_cache",
    ".tox",
    ".nox",
    "node_modules",
];
/// Entries that mark their folder as a cache, an environment, or a worker's copy of another root.
const MARKS: [&str; 4] = [CACHE_TAG, "pyvenv.cfg", "conda-meta", crate::place::MARKER];

/// A file, link or empty folder.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// Relative to the root.
    pub path: PathBuf,
    pub kind: Kind,
    pub stamp: Stamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) enum Kind {
    File { is_executable: bool },
    Link,
    EmptyFolder,
}

/// What changes whenever a file does. A program can set the time of modification back, but not the time of change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub inode: u64,
    pub size: u64,
    pub modified: (i64, i64),
    pub changed: (i64, i64),
}

#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// Sorted by path.
    pub entries: Vec<Entry>,
    /// Folders that could not be read, by their absolute path.
    pub unreadable: Vec<(PathBuf, io::Error)>,
    /// The `node_modules` folders that were left out, by their absolute path.
    pub node_modules: Vec<PathBuf>,
    /// The files that were left out only because they may hold secrets, by their absolute path.
    pub possible_secrets: Vec<PathBuf>,
}

impl Stamp {
    pub fn of(found: &std::fs::Metadata) -> Stamp {
        Stamp {
            inode: found.ino(),
            size: found.size(),
            modified: (found.mtime(), found.mtime_nsec()),
            changed: (found.ctime(), found.ctime_nsec()),
        }
    }
}

impl Listing {
    pub fn bytes(&self) -> u64 {
        self.entries.iter().map(|entry| entry.stamp.size).sum()
    }
}

/// Which entries of a folder are taken.
#[derive(Clone)]
enum Scope {
    /// Those that these patterns don't ignore.
    Unignored(Ignores),
    All,
    /// Only those that are tracked, named or included.
    OnlyAsked,
}

struct Walk<'a> {
    root: &'a Path,
    inner_roots: &'a [PathBuf],
    include: Patterns,
    exclude: Patterns,
    outputs: Patterns,
    is_source: bool,
    lists_files: bool,
    /// The paths that git tracks or the selection names, and the folders above them. Bytes hash faster than paths.
    asked: HashSet<OsString>,
    above_asked: HashSet<OsString>,
    listing: Listing,
}

/// Lists a root without the roots inside it, whose paths are relative to it.
pub(crate) fn list(root: &Root, rules: &Rules, inner_roots: &[PathBuf]) -> Listing {
    walk(root, rules, inner_roots, true)
}

/// The `node_modules` folders that [`list`] leaves out. It looks at no file, and so takes a fraction of the time.
pub(crate) fn node_modules(root: &Root, rules: &Rules) -> Vec<PathBuf> {
    walk(root, rules, &[], false).node_modules
}

fn walk(root: &Root, rules: &Rules, inner_roots: &[PathBuf], lists_files: bool) -> Listing {
    let mut walk = Walk {
        root: &root.path,
        inner_roots,
        include: Patterns::new(&rules.include),
        exclude: Patterns::new(&rules.exclude),
        outputs: Patterns::new(&rules.outputs),
        is_source: root.selection == Selection::Source,
        lists_files,
        asked: HashSet::new(),
        above_asked: HashSet::new(),
        listing: Listing::default(),
    };

    let scope = match &root.selection {
        Selection::Everything => Scope::All,
        Selection::Source => {
            walk.ask_for(tracked_in(&root.path));
            Scope::Unignored(Ignores::above(&root.path))
        }
        Selection::Named(paths) => {
            walk.ask_for(paths.iter().cloned());
            Scope::OnlyAsked
        }
        Selection::NamedIn(list) => {
            let text = std::fs::read(root.path.join(list)).unwrap_or_default();
            walk.ask_for(serde_json::from_slice::<Vec<PathBuf>>(&text).unwrap_or_default());
            walk.ask_for([list.clone()]);
            Scope::OnlyAsked
        }
    };

    walk.folder(Path::new(""), scope);
    walk.listing.entries.sort_unstable_by(|a, b| a.path.as_os_str().cmp(b.path.as_os_str()));
    walk.listing
}

impl Walk<'_> {
    fn ask_for(&mut self, paths: impl IntoIterator<Item = PathBuf>) {
        for path in paths {
            for folder in path.ancestors().skip(1) {
                if self.above_asked.contains(folder.as_os_str()) {
                    break;
                }
                self.above_asked.insert(folder.into());
            }
            self.asked.insert(path.into());
        }
    }

    /// Lists a folder, given by its relative path.
    fn folder(&mut self, relative: &Path, mut scope: Scope) {
        let absolute = self.root.join(relative);
        let is_root = relative.as_os_str().is_empty();
        let children: Vec<std::fs::DirEntry> = match std::fs::read_dir(&absolute).and_then(Iterator::collect)
        {
            Ok(children) => children,
            Err(error) if error.kind() == io::ErrorKind::NotFound && !is_root => return,
            Err(error) => return self.listing.unreadable.push((absolute, error)),
        };

        let names: Vec<OsString> = children.iter().map(std::fs::DirEntry::file_name).collect();
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        if self.is_source && !is_root && has(".git") {
            self.ask_for(tracked_in(&absolute).into_iter().map(|path| relative.join(path)));
        }
        if let Scope::Unignored(above) = &scope {
            let is_of_a_tool = !is_root && MARKS.into_iter().any(has);
            scope = if is_of_a_tool { Scope::OnlyAsked } else { Scope::Unignored(above.within(&absolute)) };
        }

        let before = self.listing.entries.len();
        for (child, name) in children.iter().zip(&names) {
            if self.lists_files || !child.file_type().is_ok_and(|kind| kind.is_file()) {
                self.child(child, relative.join(name), &scope);
            }
        }

        let is_empty = self.listing.entries.len() == before;
        if is_empty && !is_root && !matches!(scope, Scope::OnlyAsked) {
            let path = relative.to_owned();
            self.listing.entries.push(Entry { path, kind: Kind::EmptyFolder, stamp: Stamp::default() });
        }
    }

    fn child(&mut self, child: &std::fs::DirEntry, relative: PathBuf, scope: &Scope) {
        let absolute = child.path();
        let name = child.file_name();
        let name = name.to_string_lossy();
        if name.starts_with(OWN_PREFIX)
            || self.inner_roots.contains(&relative)
            || self.exclude.matches(&absolute)
        {
            return;
        }

        let is_folder = child.file_type().is_ok_and(|kind| kind.is_dir());
        let is_included = self.include.matches(&absolute);
        let is_asked = self.asked.contains(relative.as_os_str());
        if name == "node_modules" && matches!(scope, Scope::Unignored(_)) && absolute.is_dir() {
            self.listing.node_modules.push(absolute.clone());
        }

        let is_taken = match scope {
            Scope::All => name != BYTECODE,
            Scope::OnlyAsked => false,
            Scope::Unignored(_) if stays_at_home(&name, is_folder) || self.outputs.matches(&absolute) => {
                false
            }
            Scope::Unignored(ignores) => {
                (!is_folder && is_module(&name)) || !ignores.covers(&absolute, is_folder)
            }
        };

        if !is_folder {
            if is_taken || is_included || is_asked {
                self.file(child, relative);
            } else if let Scope::Unignored(ignores) = scope
                && may_hold_secrets(&name)
                && !ignores.covers(&absolute, false)
            {
                self.listing.possible_secrets.push(absolute);
            }
        } else if is_included || (is_asked && !self.is_source) {
            self.folder(&relative, Scope::All);
        } else if is_taken {
            self.folder(&relative, scope.clone());
        } else if is_asked {
            // A submodule, which git tracks as one entry.
            self.folder(&relative, Scope::Unignored(Ignores::default()));
        } else if self.above_asked.contains(relative.as_os_str()) || self.include.reach_into(&absolute) {
            self.folder(&relative, Scope::OnlyAsked);
        }
    }

    fn file(&mut self, child: &std::fs::DirEntry, path: PathBuf) {
        let found = match child.metadata() {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Err(error) => return self.listing.unreadable.push((child.path(), error)),
        };
        let kind = if found.is_file() {
            Kind::File { is_executable: found.mode() & 0o100 != 0 }
        } else if found.is_symlink() {
            Kind::Link
        } else {
            // Sockets, pipes and devices mean nothing on another machine.
            return;
        };

        self.listing.entries.push(Entry { path, kind, stamp: Stamp::of(&found) });
    }
}

/// Whether an untracked entry of this name is a tool's state, or may hold secrets.
fn stays_at_home(name: &str, is_folder: bool) -> bool {
    let is_coverage = name == ".coverage" || name.starts_with(".coverage.");
    may_hold_secrets(name) || OF_TOOLS.contains(&name) || (is_coverage && !is_folder)
}

fn may_hold_secrets(name: &str) -> bool {
    name.starts_with(".env")
}

/// Builds write such files into the source folders, and git ignores them, but the code can't run without them.
fn is_module(name: &str) -> bool {
    name.ends_with(".py") || name.ends_with(".so") || name.contains(".so.")
}
