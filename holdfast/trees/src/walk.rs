//! Lists the files of a *root*, which is a folder that a run needs.
//!
//! A client and a worker that have the same files get the same list.
//!
//! An entry is listed if no exclusion matches it, and one of three things holds:
//!
//! - It is *in scope*. Each folder has a [`Scope`], such as "every entry that no `.gitignore` ignores".
//! - It is *named*: git tracks it, or the root's [`Selection`] has its path.
//! - It is *included*: `--include` or the project's settings match it.

use crate::ignores::{Ignores, tracked_in};
use crate::rules::{Patterns, ProjectList};
use crate::{CACHE_TAG, Role, Root, Rules, Selection};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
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
pub(crate) const TOOL_FOLDERS: [&str; 12] = [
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
pub(crate) const TOOL_FOLDER_MARKERS: [&str; 4] =
    [CACHE_TAG, "pyvenv.cfg", "conda-meta", crate::place::MARKER];
/// Folders that hold nothing but installed packages.
const PACKAGE_FOLDERS: [&str; 2] = ["node_modules", "site-packages"];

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
    /// What was left out by default, such as ignored files and those that may hold secrets.
    pub ignored: Vec<Omitted>,
    /// What an exclusion has left out.
    pub excluded: Vec<Omitted>,
    /// Whether git failed to list the tracked files.
    pub lacks_git: bool,
}

/// A file or a whole folder that is not listed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Omitted {
    /// The absolute path.
    pub path: PathBuf,
    pub is_folder: bool,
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
    /// Like [`Scope::All`], but without the files that may hold secrets. Nobody has asked for this folder by name.
    AllButSecrets,
    /// No entries but the named and included ones, because git ignores the folder.
    Ignored,
    /// No entries but the named and included ones, because the folder is a tool's, or its root names its files.
    OnlyNamed,
    /// No entries but those of `--include`, because the project's settings exclude the folder.
    Excluded,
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
    project_include: ProjectList,
    project_excludes: Vec<ProjectList>,
    role: Role,
    /// The files that the run itself writes, such as a report. [`Scope::Unignored`] leaves them out.
    outputs: Patterns,
    /// Whether the root's selection is [`Selection::Source`].
    is_source: bool,
    regular_files: RegularFiles,
    /// The relative paths that git tracks or the selection names. They are strings, which compare faster than paths.
    named: BTreeSet<OsString>,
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
        project_include: ProjectList::new(&rules.project.folder, &rules.project.include),
        project_excludes: rules.lists().map(|list| ProjectList::new(&list.folder, &list.exclude)).collect(),
        role: root.role,
        outputs: Patterns::new(&rules.outputs),
        is_source: root.selection == Selection::Source,
        regular_files,
        named: BTreeSet::new(),
        listing: Listing::default(),
    };

    let scope = match &root.selection {
        Selection::Everything => Scope::AllButSecrets,
        Selection::Source => {
            walk.add_tracked(Path::new(""));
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
        let paths = paths.into_iter().map(OsString::from);
        if self.named.is_empty() {
            // Git sorts its paths, and building a set from sorted items needs no searches.
            self.named = paths.collect();
        } else {
            self.named.extend(paths);
        }
    }

    /// Whether a named path lies inside this folder. The walk then enters the folder even if it is ignored.
    fn has_named_inside(&self, folder: &Path) -> bool {
        let with_slash = folder.join("").into_os_string();
        self.named.range(with_slash..).next().is_some_and(|path| Path::new(path).starts_with(folder))
    }

    /// Names the files that git tracks in a folder, given by its relative path.
    fn add_tracked(&mut self, folder: &Path) {
        match tracked_in(&self.root.join(folder)) {
            Some(tracked) if folder.as_os_str().is_empty() => self.add_named(tracked),
            Some(tracked) => self.add_named(tracked.into_iter().map(|path| folder.join(path))),
            // A nested `.git` may be a submodule's pointer that leads nowhere, as in a source archive.
            None => self.listing.lacks_git |= folder.as_os_str().is_empty(),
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

        // A submodule or a nested repository tracks its own files. But if the walk is only searching an ignored folder
        // for included files, a repository in there is no part of the project.
        let is_searched = matches!(inherited_scope, Scope::Ignored | Scope::OnlyNamed | Scope::Excluded);
        if self.is_source && !is_root && !is_searched && has_child(".git") {
            self.add_tracked(relative);
        }

        // A folder that belongs to a tool, such as a virtual environment, is left out even if no `.gitignore` names it.
        let is_tool_folder = !is_root && TOOL_FOLDER_MARKERS.into_iter().any(has_child);
        let is_among_sources = matches!(inherited_scope, Scope::Unignored(_) | Scope::Ignored);
        let has_own_patterns = has_child(".gitignore") || has_child(".git");
        let scope = match inherited_scope {
            _ if is_among_sources && is_tool_folder => Scope::OnlyNamed,
            Scope::Unignored(above) if has_own_patterns => Scope::Unignored(above.within(&absolute)),
            // A package's `.env` is a part of the package.
            Scope::AllButSecrets if PACKAGE_FOLDERS.iter().any(|name| absolute.ends_with(name)) => Scope::All,
            _ => inherited_scope,
        };
        if matches!(scope, Scope::AllButSecrets)
            && names.iter().any(|name| may_hold_secrets(&name.to_string_lossy()))
        {
            self.add_tracked(relative);
        }

        let entries_before = self.listing.entries.len();
        let ignored_before = self.listing.ignored.len();
        for (child, name) in children.iter().zip(&names) {
            let is_skipped = self.regular_files == RegularFiles::Skip
                && child.file_type().is_ok_and(|kind| kind.is_file());
            if !is_skipped {
                self.visit_child(child, relative.join(name), &scope);
            }
        }
        if is_root || self.listing.entries.len() > entries_before {
            return;
        }

        // Nothing in the folder is listed. If that is because of the folder itself, it counts as one omission. A build
        // folder often has a `.gitignore` that ignores everything.
        let is_listed = matches!(scope, Scope::Unignored(_) | Scope::All | Scope::AllButSecrets);
        if is_among_sources && (!is_listed || has_child(".gitignore")) {
            self.listing.ignored.truncate(ignored_before);
            self.note_ignored(relative, Omitted { path: absolute, is_folder: true });
        }

        // A folder needs an entry of its own only if no listed path leads through it.
        if is_listed {
            let path = relative.to_owned();
            self.listing.entries.push(Entry { path, kind: Kind::EmptyFolder, stamp: Stamp::default() });
        }
    }

    /// Lists one entry of a folder, if it belongs to the root. `scope` is the scope of that folder.
    fn visit_child(&mut self, child: &std::fs::DirEntry, relative: PathBuf, scope: &Scope) {
        let absolute = child.path();
        let name = child.file_name();
        let name = name.to_string_lossy();
        if name.starts_with(OWN_PREFIX) || self.inner_roots.contains(&relative) {
            return;
        }

        let is_folder = child.file_type().is_ok_and(|kind| kind.is_dir());
        if self.exclude.matches(&absolute) {
            self.listing.excluded.push(Omitted { path: absolute, is_folder });
            return;
        }
        if self.is_excluded_by_project(scope, &absolute, is_folder) {
            self.listing.excluded.push(Omitted { path: absolute.clone(), is_folder });

            // `--include` overrides the project's settings, also for a path inside an excluded folder.
            if !self.include.matches(&absolute) {
                if is_folder && self.include.could_match_inside(&absolute) {
                    self.visit_folder(&relative, Scope::Excluded);
                }
                return;
            }
        }

        if name == "node_modules" && matches!(scope, Scope::Unignored(_)) && absolute.is_dir() {
            self.listing.node_modules.push(absolute.clone());
        }

        // Most entries are files in scope, which need no other reason.
        let is_in_scope = self.is_in_scope(scope, &absolute, &name, is_folder);
        if is_in_scope && !is_folder {
            self.add_file(child, relative);
            return;
        }

        let reasons = Reasons {
            is_in_scope,
            is_named: self.named.contains(relative.as_os_str()),
            is_included: self.is_included(scope, &absolute, is_folder),
        };

        if is_folder && let Some(inner_scope) = self.scope_of_subfolder(&relative, &absolute, scope, reasons)
        {
            self.visit_folder(&relative, inner_scope);
        } else if reasons.is_named || reasons.is_included {
            self.add_file(child, relative);
        } else if name != BYTECODE
            && matches!(scope, Scope::Unignored(_) | Scope::Ignored | Scope::AllButSecrets)
        {
            self.note_ignored(&relative, Omitted { path: absolute, is_folder });
        }
    }

    /// Records an omission, unless it is the run's own output, or a folder whose needed part is a root of its own.
    fn note_ignored(&mut self, relative: &Path, omitted: Omitted) {
        let holds_root = self.inner_roots.iter().any(|root| root.starts_with(relative));
        if !holds_root && !self.outputs.matches(&omitted.path) {
            self.listing.ignored.push(omitted);
        }
    }

    fn is_excluded_by_project(&self, scope: &Scope, absolute: &Path, is_folder: bool) -> bool {
        let excludes = |list: &ProjectList| match self.role {
            Role::Project | Role::Source => list.all.matches(absolute, is_folder),
            Role::Environment | Role::Programs => list.anchored.matches(absolute, is_folder),
        };
        matches!(scope, Scope::Excluded) || self.project_excludes.iter().any(excludes)
    }

    fn is_included(&self, scope: &Scope, absolute: &Path, is_folder: bool) -> bool {
        let patterns = match scope {
            Scope::OnlyNamed => &self.project_include.anchored,
            _ => &self.project_include.all,
        };
        let is_taken_back = |folder: &Path| self.project_include.all.decide(folder, true) == Some(false);
        self.include.matches(absolute)
            || (patterns.matches(absolute, is_folder) && !absolute.ancestors().skip(1).any(is_taken_back))
    }

    /// Whether an entry is in `scope`, which is the scope of its folder.
    fn is_in_scope(&self, scope: &Scope, absolute: &Path, name: &str, is_folder: bool) -> bool {
        match scope {
            Scope::All => {
                // Git would disregard `!data/keys` after `data/`. Here, that would send what the project meant to keep.
                let is_taken_back =
                    self.is_source && self.project_include.all.decide(absolute, is_folder) == Some(false);
                name != BYTECODE && !is_taken_back
            }
            Scope::AllButSecrets => name != BYTECODE && (is_folder || !may_hold_secrets(name)),
            Scope::Ignored | Scope::OnlyNamed | Scope::Excluded => false,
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
            return Some(Scope::All);
        }
        if reasons.is_in_scope {
            return Some(parent_scope.clone());
        }
        if is_named_by_git {
            // The only folder that git tracks is a submodule, which has its own ignore patterns.
            return Some(Scope::Unignored(Ignores::default()));
        }

        // The folder itself is left out, but a named or included path may lie inside it.
        let leads_to_path = self.has_named_inside(relative)
            || self.include.could_match_inside(absolute)
            || self.project_include.anchored_paths.could_match_inside(absolute);
        let is_tool_folder = TOOL_FOLDERS.iter().any(|name| relative.ends_with(name));
        if matches!(parent_scope, Scope::Unignored(_) | Scope::Ignored) && !is_tool_folder {
            // A search at any depth must not fail the run over a folder such as a database container's volume.
            let is_searched = self.project_include.has_unanchored && std::fs::read_dir(absolute).is_ok();
            (leads_to_path || is_searched).then_some(Scope::Ignored)
        } else {
            leads_to_path.then_some(Scope::OnlyNamed)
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

/// Whether an untracked file or folder at this path, which need not exist, is ignored or otherwise no part of the project.
pub fn stays_by_default(project: &Path, path: &Path) -> bool {
    let Ok(relative) = path.strip_prefix(project) else { return true };
    // Asking about an entry inside the path makes the patterns for folders apply too.
    relative.iter().any(|name| is_local_only(&name.to_string_lossy(), false))
        || crate::is_ignored(project, &path.join("_"))
}

/// Whether an untracked entry of this name is left out, because it is a tool's state or may hold secrets.
fn is_local_only(name: &str, is_folder: bool) -> bool {
    let is_coverage = name == ".coverage" || name.starts_with(".coverage.");
    may_hold_secrets(name) || TOOL_FOLDERS.contains(&name) || (is_coverage && !is_folder)
}

fn may_hold_secrets(name: &str) -> bool {
    name.starts_with(".env")
}

/// Whether this is a Python module or a shared library, which is listed even if git ignores it.
///
/// Builds write such files into the source folders, and the code can't run without them.
fn is_module(name: &str) -> bool {
    let is_version = |text: &str| text.split('.').all(|part| part.starts_with(|c: char| c.is_ascii_digit()));
    let is_versioned_library = name.rsplit_once(".so.").is_some_and(|(_, suffix)| is_version(suffix));
    name.ends_with(".py") || name.ends_with(".so") || is_versioned_library
}
