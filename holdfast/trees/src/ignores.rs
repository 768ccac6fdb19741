//! What git ignores and what it tracks.
//!
//! The `.gitignore` files are read here, so they count without git and outside of a repository too. Git is asked
//! for its index, because a file that it tracks belongs to the project even if a pattern matches it.

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;

/// The patterns that apply in one folder, the weakest first.
#[derive(Clone, Default)]
pub struct Ignores(Vec<Rc<Gitignore>>);

impl Ignores {
    /// The patterns that apply to `folder` from above. They are empty if they would ignore the folder itself, as for a
    /// project inside the ignored folder of another one.
    pub fn above(folder: &Path) -> Ignores {
        let Some(top) = work_tree(folder) else { return Ignores::default() };
        Ignores::on_the_way(top, folder, true).unwrap_or_default()
    }

    /// The patterns of the folders from `top` down to the parent of `path`. None if they ignore it.
    fn on_the_way(top: &Path, path: &Path, is_folder: bool) -> Option<Ignores> {
        let mut ignores = Ignores::default();
        let mut at = top.to_owned();
        for name in path.strip_prefix(top).ok()? {
            ignores = ignores.within(&at);
            at.push(name);
            if ignores.covers(&at, is_folder || at != path) {
                return None;
            }
        }
        Some(ignores)
    }

    /// The patterns for the entries of `folder`, given those of its parent.
    pub fn within(&self, folder: &Path) -> Ignores {
        let mut patterns = self.0.clone();
        // The patterns of an outer repository end where a submodule begins.
        if let Some(git_folder) = common_git_folder(folder) {
            let of_user = match excludes_file(folder) {
                Some(file) => read(folder, &file),
                None => Some(Rc::new(GitignoreBuilder::new(folder).build_global().0)),
            };
            patterns = Vec::from_iter(of_user);
            patterns.extend(read(folder, &git_folder.join("info/exclude")));
        }
        patterns.extend(read(folder, &folder.join(".gitignore")));
        Ignores(patterns)
    }

    /// Whether they ignore this entry of the folder.
    pub fn covers(&self, path: &Path, is_folder: bool) -> bool {
        let mut answers = self.0.iter().rev().map(|patterns| patterns.matched(path, is_folder));
        answers.find(|answer| !answer.is_none()).is_some_and(|answer| answer.is_ignore())
    }
}

/// Whether the patterns of the project at `top` ignore this path, or a folder above it.
pub fn is_ignored(top: &Path, path: &Path) -> bool {
    path.starts_with(top) && Ignores::on_the_way(top, path, path.is_dir()).is_none()
}

fn read(folder: &Path, file: &Path) -> Option<Rc<Gitignore>> {
    if !file.is_file() {
        return None;
    }
    // Git takes patterns as bytes, so a comment in another encoding must not end the file.
    let bytes = std::fs::read(file).ok()?;
    let mut builder = GitignoreBuilder::new(folder);
    for line in String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').lines() {
        // Like git, skip a pattern that makes no sense.
        let _ = builder.add_line(None, line);
    }
    builder.build().ok().map(Rc::new)
}

/// The top folder of the git work tree that `folder` is in.
pub(crate) fn work_tree(folder: &Path) -> Option<&Path> {
    folder.ancestors().find(|above| above.join(".git").exists())
}

/// Where the repository of this work tree keeps `info/exclude`. None if the folder is not the top of a work tree.
fn common_git_folder(folder: &Path) -> Option<PathBuf> {
    let git = folder.join(".git");
    if git.metadata().ok()?.is_dir() {
        return Some(git);
    }

    // A submodule or a linked work tree has a file that points to its repository.
    let pointer = std::fs::read_to_string(&git).ok()?;
    let own = folder.join(pointer.strip_prefix("gitdir:")?.trim());
    let common = std::fs::read_to_string(own.join("commondir")).unwrap_or_default();
    Some(own.join(common.trim()))
}

/// The files below `folder` that git tracks, relative to it. Empty if there is no git or no repository.
pub(crate) fn tracked_in(folder: &Path) -> Vec<PathBuf> {
    let Some(top) = work_tree(folder) else { return Vec::new() };

    let listed = ask_git(top, folder, &["ls-files", "-z"]);
    let names = listed.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    names.map(|name| PathBuf::from(OsStr::from_bytes(name))).collect()
}

/// The user's file of patterns, if one is set. Only git knows all the places where that can be done.
fn excludes_file(top: &Path) -> Option<PathBuf> {
    let answer = ask_git(top, top, &["config", "-z", "--path", "core.excludesFile"]);
    Some(top.join(OsStr::from_bytes(answer.strip_suffix(b"\0")?)))
}

/// What git prints in `folder` of the work tree at `top`.
fn ask_git(top: &Path, folder: &Path, arguments: &[&str]) -> Vec<u8> {
    let kept = ["PATH", "HOME", "XDG_CONFIG_HOME", "GIT_CONFIG_GLOBAL"];
    let mut git = Command::new("git");
    git.env_clear().envs(kept.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));

    // Naming the repository skips git's check of its owner, which in CI is often another user. That is safe here,
    // because our commands start no program of the repository's choosing.
    git.env("GIT_DIR", top.join(".git")).env("GIT_WORK_TREE", top).current_dir(folder);
    git.args(["-c", "core.fsmonitor=false"]).args(arguments).stdin(Stdio::null()).stderr(Stdio::null());
    git.output().map(|output| output.stdout).unwrap_or_default()
}
