//! Lists the files of a *root*, which is a folder that a run needs.
//!
//! A client and a worker that have the same files get the same list.
//!
//! An entry is listed if `--exclude` does not match it, and one of three things holds:
//!
//! - It is *in scope*. Each folder has a [`Scope`], such as "every entry that no `.gitignore` ignores".
//! - It is *named*: git tracks it, or the root's [`Selection`] has its path.
//! - It is *included*: `--include` matches it.

use crate::ignores::{Ignores, tracked_in};
use crate::rules::Patterns;
use crate::{CACHE_TAG, Root, Rules, Selection};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The folder of Python's bytecode. Bytecode is valid only beside sources with the same modification time, so it is
/// not sent.
pub(crate) const BYTECODE: &str = "__pycache__";
/// The prefix of the names of the files that Holdfast itself puts into a project.
pub(crate) const OWN_PREFIX: &str = ".holdfast-";
/// Folders in which tools keep their own state. They are left out even if no `.gitignore` names them.
const TOOL_FOLDERS: [&str; 12] = [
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
const TOOL_FOLDER_MARKERS: [&str; 4] = [CACHE_TAG, "pyvenv.cfg", "conda-meta", crate::place::MARKER];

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

/// The metadata that shows whether a file has changed. A program can set a file's mtime back, but not its ctime.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub inode: u64,
    pub size: u64,
    /// The mtime, as seconds and nanoseconds.
    pub modified: (i64, i64),
    /// The ctime, as seconds and nanoseconds.
    pub changed: (i64, i64),
}

/// The result of listing one root.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// Sorted by path.
    pub entries: Vec<Entry>,
    /// The files and folders that could not be read, by their absolute path.
    pub unreadable: Vec<(PathBuf, io::Error)>,
    /// The `node_modules` folders that were left out, by their absolute path.
    pub node_modules: Vec<PathBuf>,
    /// The files that were left out only because they may hold secrets, by their absolute path.
    pub possible_secrets: Vec<PathBuf>,
}

impl Stamp {
    pub fn of(metadata: &std::fs::Metadata) -> Stamp {
        Stamp {
            inode: metadata.ino(),
            size: metadata.size(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

impl Listing {
    pub fn bytes(&self) -> u64 {
        self.entries.iter().map(|entry| entry.stamp.size).sum()
    }
}

/// Which entries of a folder are listed, in addition to those that are named or included.
#[derive(Clone)]
enum Scope {
    /// The entries that these patterns don't ignore, with the exceptions in [`Walk::is_in_scope`].
    Unignored(Ignores),
    /// All entries except Python's bytecode.
    All,
    /// No entries but the named and included ones.
    OnlyNamed,
}

/// Which of the three reasons for listing an entry hold. The module comment explains them.
#[derive(Clone, Copy)]
struct Reasons {
    is_in_scope: bool,
    is_named: bool,
    is_included: bool,
}

/// Whether a walk examines regular files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RegularFiles {
    List,
    Skip,
}

/// The state of a walk through one root.
struct Walk<'a> {
    root: &'a Path,
    /// The relative paths of other roots inside this one. The walk does not enter them.
    inner_roots: &'a [PathBuf],
    include: Patterns,
    exclude: Patterns,
    /// The files that the run itself writes, such as a report. [`Scope::Unignored`] leaves them out.
    outputs: Patterns,
    /// Whether the root's selection is [`Selection::Source`].
    is_source: bool,
    regular_files: RegularFiles,
    /// The relative paths that git tracks or the selection names. They are strings, which hash faster than paths.
    named: HashSet<OsString>,
    /// The folders above the named paths. The walk enters them even if they are ignored.
    above_named: HashSet<OsString>,
    listing: Listing,
}

/// Lists a root, leaving out the roots inside it. The paths in `inner_roots` are relative to `root`.
pub(crate) fn list(root: &Root, rules: &Rules, inner_roots: &[PathBuf]) -> Listing {
    walk(root, rules, inner_roots, RegularFiles::List)
}

/// Returns the `node_modules` folders that [`list`] leaves out. This examines no file, and so is much faster.
pub(crate) fn node_modules(root: &Root, rules: &Rules) -> Vec<PathBuf> {
    walk(root, rules, &[], RegularFiles::Skip).node_modules
}

/// Walks through a root. The root's [`Selection`] decides the named paths and the scope of its top folder.
fn walk(root: &Root, rules: &Rules, inner_roots: &[PathBuf], regular_files: RegularFiles) -> Listing {
    let mut walk = Walk {
        root: &root.path,
        inner_roots,
        include: Patterns::new(&rules.include),
        exclude: Patterns::new(&rules.exclude),
        outputs: Patterns::new(&rules.outputs),
        is_source: root.selection == Selection::Source,
        regular_files,
        named: HashSet::new(),
        above_named: HashSet::new(),
        listing: Listing::default(),
    };

    let scope = match &root.selection {
        Selection::Everything => Scope::All,
        Selection::Source => {
            walk.add_named(tracked_in(&root.path));
            Scope::Unignored(Ignores::above(&root.path))
        }
        Selection::Named(paths) => {
            walk.add_named(paths.iter().cloned());
            Scope::OnlyNamed
        }
        Selection::NamedIn(list) => {
            let text = std::fs::read(root.path.join(list)).unwrap_or_default();
            walk.add_named(serde_json::from_slice::<Vec<PathBuf>>(&text).unwrap_or_default());
            // The file with the list belongs to the root too, because a worker needs it to list its own folder.
            walk.add_named([list.clone()]);
            Scope::OnlyNamed
        }
    };

    walk.visit_folder(Path::new(""), scope);
    walk.listing.entries.sort_unstable_by(|a, b| a.path.as_os_str().cmp(b.path.as_os_str()));
    walk.listing
}

impl Walk<'_> {
    /// Records relative paths that are listed even if they are not in scope.
    fn add_named(&mut self, paths: impl IntoIterator<Item = PathBuf>) {
        for path in paths {
            for folder in path.ancestors().skip(1) {
                // If a folder is known already, so are all folders above it.
                if self.above_named.contains(folder.as_os_str()) {
                    break;
                }
                self.above_named.insert(folder.into());
            }
            self.named.insert(path.into());
        }
    }

    /// Lists a folder, given by its relative path. The folder's own `.gitignore` is added to `inherited_scope` here.
    fn visit_folder(&mut self, relative: &Path, inherited_scope: Scope) {
        let absolute = self.root.join(relative);
        let is_root = relative.as_os_str().is_empty();
        let children: Vec<std::fs::DirEntry> = match std::fs::read_dir(&absolute).and_then(Iterator::collect)
        {
            Ok(children) => children,
            Err(error) if error.kind() == io::ErrorKind::NotFound && !is_root => return,
            Err(error) => {
                self.listing.unreadable.push((absolute, error));
                return;
            }
        };
        let names: Vec<OsString> = children.iter().map(std::fs::DirEntry::file_name).collect();
        let has_child = |wanted: &str| names.iter().any(|name| name == wanted);

        // A submodule or a nested repository tracks its own files.
        if self.is_source && !is_root && has_child(".git") {
            self.add_named(tracked_in(&absolute).into_iter().map(|path| relative.join(path)));
        }

        // A folder that belongs to a tool, such as a virtual environment, is left out even if no `.gitignore` names it.
        let scope = match inherited_scope {
            Scope::Unignored(above) => {
                let is_tool_folder = !is_root && TOOL_FOLDER_MARKERS.into_iter().any(has_child);
                if is_tool_folder { Scope::OnlyNamed } else { Scope::Unignored(above.within(&absolute)) }
            }
            Scope::All | Scope::OnlyNamed => inherited_scope,
        };

        let entries_before = self.listing.entries.len();
        for (child, name) in children.iter().zip(&names) {
            let is_skipped = self.regular_files == RegularFiles::Skip
                && child.file_type().is_ok_and(|kind| kind.is_file());
            if !is_skipped {
                self.visit_child(child, relative.join(name), &scope);
            }
        }

        // A folder needs an entry of its own only if no listed path leads through it.
        let is_empty = self.listing.entries.len() == entries_before;
        if is_empty && !is_root && !matches!(scope, Scope::OnlyNamed) {
            let path = relative.to_owned();
            self.listing.entries.push(Entry { path, kind: Kind::EmptyFolder, stamp: Stamp::default() });
        }
    }

    /// Lists one entry of a folder, if it belongs to the root. `scope` is the scope of that folder.
    fn visit_child(&mut self, child: &std::fs::DirEntry, relative: PathBuf, scope: &Scope) {
        let absolute = child.path();
        let name = child.file_name();
        let name = name.to_string_lossy();
        if name.starts_with(OWN_PREFIX)
            || self.inner_roots.contains(&relative)
            || self.exclude.matches(&absolute)
        {
            return;
        }

        if name == "node_modules" && matches!(scope, Scope::Unignored(_)) && absolute.is_dir() {
            self.listing.node_modules.push(absolute.clone());
        }

        let is_folder = child.file_type().is_ok_and(|kind| kind.is_dir());
        let reasons = Reasons {
            is_in_scope: self.is_in_scope(scope, &absolute, &name, is_folder),
            is_named: self.named.contains(relative.as_os_str()),
            is_included: self.include.matches(&absolute),
        };

        if is_folder {
            if let Some(inner_scope) = self.scope_of_subfolder(&relative, &absolute, scope, reasons) {
                self.visit_folder(&relative, inner_scope);
            }
        } else if reasons.is_in_scope || reasons.is_named || reasons.is_included {
            self.add_file(child, relative);
        } else if is_left_out_as_secret(scope, &absolute, &name) {
            self.listing.possible_secrets.push(absolute);
        }
    }

    /// Whether an entry is in `scope`, which is the scope of its folder.
    fn is_in_scope(&self, scope: &Scope, absolute: &Path, name: &str, is_folder: bool) -> bool {
        match scope {
            Scope::All => name != BYTECODE,
            Scope::OnlyNamed => false,
            Scope::Unignored(ignores) => {
                // Some entries are left out although git does not ignore them. Modules are listed although it does.
                if is_local_only(name, is_folder) || self.outputs.matches(absolute) {
                    return false;
                }
                (!is_folder && is_module(name)) || !ignores.covers(absolute, is_folder)
            }
        }
    }

    /// Returns the scope with which the walk enters a subfolder, or `None` if the walk skips it.
    fn scope_of_subfolder(
        &self,
        relative: &Path,
        absolute: &Path,
        parent_scope: &Scope,
        reasons: Reasons,
    ) -> Option<Scope> {
        // In a root of sources, the named paths come from git. In any other root, they come from its `Selection`.
        let is_named_by_git = reasons.is_named && self.is_source;
        let is_named_by_selection = reasons.is_named && !self.is_source;

        if reasons.is_included || is_named_by_selection {
            // A folder that was asked for is listed completely.
            Some(Scope::All)
        } else if reasons.is_in_scope {
            Some(parent_scope.clone())
        } else if is_named_by_git {
            // The only folder that git tracks is a submodule, which has its own ignore patterns.
            Some(Scope::Unignored(Ignores::default()))
        } else if self.above_named.contains(relative.as_os_str()) || self.include.could_match_inside(absolute)
        {
            // The folder itself is left out, but a named or included path may lie inside it.
            Some(Scope::OnlyNamed)
        } else {
            None
        }
    }

    /// Adds a file or link to the listing, under its relative `path`.
    fn add_file(&mut self, child: &std::fs::DirEntry, path: PathBuf) {
        let metadata = match child.metadata() {
            Ok(metadata) => metadata,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Err(error) => {
                self.listing.unreadable.push((child.path(), error));
                return;
            }
        };

        let kind = if metadata.is_file() {
            Kind::File { is_executable: metadata.mode() & 0o100 != 0 }
        } else if metadata.is_symlink() {
            Kind::Link
        } else {
            // Sockets, pipes and devices mean nothing on another machine.
            return;
        };
        self.listing.entries.push(Entry { path, kind, stamp: Stamp::of(&metadata) });
    }
}

/// Whether an untracked entry of this name is left out, because it is a tool's state or may hold secrets.
fn is_local_only(name: &str, is_folder: bool) -> bool {
    let is_coverage = name == ".coverage" || name.starts_with(".coverage.");
    may_hold_secrets(name) || TOOL_FOLDERS.contains(&name) || (is_coverage && !is_folder)
}

/// Whether a file that is not listed was left out because it may hold secrets, although git does not ignore it.
fn is_left_out_as_secret(scope: &Scope, absolute: &Path, name: &str) -> bool {
    let Scope::Unignored(ignores) = scope else { return false };
    let is_folder = false;
    may_hold_secrets(name) && !ignores.covers(absolute, is_folder)
}

fn may_hold_secrets(name: &str) -> bool {
    name.starts_with(".env")
}

/// Whether this is a Python module or a shared library, which is listed even if git ignores it.
///
/// Builds write such files into the source folders, and the code can't run without them.
fn is_module(name: &str) -> bool {
    name.ends_with(".py") || name.ends_with(".so") || name.contains(".so.")
}
