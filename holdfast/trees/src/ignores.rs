//! Finds out which files git ignores and which it tracks.
//!
//! This module reads the `.gitignore` files itself, so they also apply without git and outside of a repository. It asks
//! git for the tracked files, because a tracked file belongs to the project even if a pattern matches it.

use crate::GitPatterns;
use ignore::gitignore::gitconfig_excludes_path;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;

/// The ignore patterns that apply in one folder, grouped by their file. Later groups override earlier ones.
#[derive(Clone, Default)]
pub struct Ignores(Vec<Rc<GitPatterns>>);

impl Ignores {
    /// Returns the patterns that `folder` inherits from the folders above it.
    ///
    /// Returns no patterns if they would ignore `folder` itself, as for a project in an ignored folder of another project.
    pub fn above(folder: &Path) -> Ignores {
        let Some(top) = work_tree(folder) else { return Ignores::default() };
        let is_folder = true;
        Ignores::collect_unless_ignored(top, folder, is_folder).unwrap_or_default()
    }

    /// Collects the patterns of the folders from `top` down to the parent of `path`.
    ///
    /// Returns `None` if they ignore `path` or a folder on the way to it.
    fn collect_unless_ignored(top: &Path, path: &Path, is_folder: bool) -> Option<Ignores> {
        let mut ignores = Ignores::default();
        let mut current = top.to_owned();
        for name in path.strip_prefix(top).ok()? {
            ignores = ignores.within(&current);
            current.push(name);

            let current_is_folder = is_folder || current != path;
            if ignores.covers(&current, current_is_folder) {
                return None;
            }
        }
        Some(ignores)
    }

    /// Returns the patterns for the entries of `folder`. `self` must hold the patterns of its parent.
    pub fn within(&self, folder: &Path) -> Ignores {
        let mut patterns = self.0.clone();

        // The top of a work tree starts afresh, so the patterns of an outer repository end where a submodule begins.
        if let Some(git_folder) = common_git_folder(folder) {
            let users_file = excludes_file(folder).or_else(gitconfig_excludes_path);
            patterns = Vec::from_iter(users_file.and_then(|file| read_patterns(folder, &file)));
            patterns.extend(read_patterns(folder, &git_folder.join("info/exclude")));
        }

        patterns.extend(read_patterns(folder, &folder.join(".gitignore")));
        Ignores(patterns)
    }

    /// Whether the patterns ignore this entry of their folder. The last group that matches the entry decides.
    pub fn covers(&self, path: &Path, is_folder: bool) -> bool {
        self.0.iter().rev().find_map(|patterns| patterns.decide(path, is_folder)).unwrap_or(false)
    }
}

/// Whether the patterns of the project at `top` ignore this path, or a folder above it.
pub fn is_ignored(top: &Path, path: &Path) -> bool {
    path.starts_with(top) && Ignores::collect_unless_ignored(top, path, path.is_dir()).is_none()
}

/// Reads a file of patterns that are relative to `folder`. Returns `None` if the file can't be read.
fn read_patterns(folder: &Path, file: &Path) -> Option<Rc<GitPatterns>> {
    if !file.is_file() {
        return None;
    }

    // Git takes patterns as bytes, so a comment in another encoding must not end the file.
    let bytes = std::fs::read(file).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    Some(Rc::new(GitPatterns::new(folder, text.trim_start_matches('\u{feff}').lines())))
}

/// Returns the top folder of the git work tree that `folder` is in.
pub(crate) fn work_tree(folder: &Path) -> Option<&Path> {
    folder.ancestors().find(|above| above.join(".git").exists())
}

/// Returns the git folder that holds `info/exclude`, or `None` if `folder` is not the top of a work tree.
pub fn common_git_folder(folder: &Path) -> Option<PathBuf> {
    let git = folder.join(".git");
    if git.metadata().ok()?.is_dir() {
        return Some(git);
    }

    // A submodule or a linked work tree has a file that points to its repository.
    let pointer = std::fs::read_to_string(&git).ok()?;
    let git_folder = folder.join(pointer.strip_prefix("gitdir:")?.trim());
    let common = std::fs::read_to_string(git_folder.join("commondir")).unwrap_or_default();
    Some(git_folder.join(common.trim()))
}

/// Returns the relative paths of the files below `folder` that git tracks. Without a repository, there are none.
///
/// Returns `None` if git is missing or fails.
pub(crate) fn tracked_in(folder: &Path) -> Option<Vec<PathBuf>> {
    let Some(top) = work_tree(folder) else { return Some(Vec::new()) };

    let listed = ask_git(top, folder, &["ls-files", "-z"])?;
    let names = listed.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    Some(names.map(|name| PathBuf::from(OsStr::from_bytes(name))).collect())
}

/// Returns the file that `core.excludesFile` names, if any. Only git knows all the places where it can be set.
fn excludes_file(top: &Path) -> Option<PathBuf> {
    let answer = ask_git(top, top, &["config", "-z", "--path", "core.excludesFile"])?;
    Some(top.join(OsStr::from_bytes(answer.strip_suffix(b"\0")?)))
}

/// Runs git in `folder` of the work tree at `top`, and returns its output, or `None` if it fails.
fn ask_git(top: &Path, folder: &Path, arguments: &[&str]) -> Option<Vec<u8>> {
    let mut git = Command::new("git");
    git.env_clear();
    for name in ["PATH", "HOME", "XDG_CONFIG_HOME", "GIT_CONFIG_GLOBAL"] {
        if let Some(value) = std::env::var_os(name) {
            git.env(name, value);
        }
    }

    // Naming the repository skips git's check of its owner, which in CI is often another user. That is safe here,
    // because our commands start no program of the repository's choosing.
    git.env("GIT_DIR", top.join(".git")).env("GIT_WORK_TREE", top).current_dir(folder);
    git.args(["-c", "core.fsmonitor=false"]).args(arguments).stdin(Stdio::null()).stderr(Stdio::null());
    git.output().ok().filter(|output| output.status.success()).map(|output| output.stdout)
}
