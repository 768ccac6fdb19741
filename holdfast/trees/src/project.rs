//! Finds the project that a folder belongs to, and writes the [`Proof`] by which a worker recognises that it shares the
//! client's project folder.

use crate::ignores::{is_ignored, work_tree};
use crate::walk::{self, OWN_PREFIX};
use crate::{Role, Root, Rules, Selection};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Entries that mark the top folder of a project that is not a git checkout.
const PROJECT_MARKERS: [&str; 11] = [
    "holdfast.toml",
    "pyproject.toml",
    "setup.py",
    "setup.cfg",
    "tox.ini",
    "pytest.ini",
    "Cargo.lock",
    "package.json",
    "go.mod",
    ".hg",
    ".jj",
];
/// A proof that a killed or detached client has left is deleted after this time.
const PROOF_KEPT_FOR: Duration = Duration::from_secs(7 * 86_400);

/// Returns the top folder of the project that `cwd` is in.
///
/// That is the top of the git work tree, or else the nearest folder with a file such as `pyproject.toml`, or else `cwd`.
pub fn top_of(cwd: &Path) -> PathBuf {
    // A repository in the home folder usually holds only the user's settings, so it is not taken for the project.
    let repository = work_tree(cwd).filter(|top| !is_ignored(top, cwd));
    if let Some(top) = repository
        && !is_home_or_above(top)
    {
        return top.to_owned();
    }

    // Search upwards for a file such as `pyproject.toml`, and stop before the home folder. The exception is a home folder
    // that is a repository: with such a file, it is a project after all.
    for folder in cwd.ancestors() {
        if is_home_or_above(folder) && Some(folder) != repository {
            break;
        }
        if PROJECT_MARKERS.iter().any(|name| folder.join(name).exists()) {
            return folder.to_owned();
        }
    }
    cwd.to_owned()
}

/// Whether the folder is this user's home, or contains it, as `/` does.
pub fn is_home_or_above(folder: &Path) -> bool {
    let home = std::env::var_os("HOME").map(PathBuf::from).unwrap_or_default();
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    folder.parent().is_none() || real(&home).starts_with(real(folder))
}

/// Returns the `node_modules` folders of a project. A workspace has one in each of its packages.
pub fn node_modules_in(top: &Path, rules: &Rules) -> Vec<PathBuf> {
    if is_home_or_above(top) {
        return Vec::new();
    }
    walk::node_modules(&Root::new(top, Role::Project, Selection::Source), rules)
}

/// An empty file that the client writes into the project for one run. Dropping this value deletes the file.
///
/// A worker that sees it shares the client's folder. Inodes and times can't show that, because two machines that start
/// from one image have the same ones.
#[derive(Debug)]
pub struct Proof {
    file: PathBuf,
    /// If true, dropping this value leaves the file in place.
    outlasts_client: bool,
}

impl Proof {
    /// Writes the proof for a run. Returns `None` if the project can't be written to; workers then compare their files.
    pub fn write(top: &Path, run: &str) -> Option<Proof> {
        // Inside `.git`, the file is out of sight for git, editors and tests.
        let git = top.join(".git");
        let folder = if git.is_dir() { git } else { top.to_owned() };
        delete_old_proofs(&folder);

        let file = folder.join(format!("{OWN_PREFIX}{run}"));
        std::fs::File::create_new(&file).ok()?;
        Some(Proof { file, outlasts_client: false })
    }

    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Keeps the file for a run that outlasts its client, but only if the file is out of sight in `.git`.
    pub fn outlast_client(&mut self) {
        self.outlasts_client = self.file.parent().is_some_and(|folder| folder.ends_with(".git"));
    }
}

impl Drop for Proof {
    fn drop(&mut self) {
        if !self.outlasts_client {
            let _ = std::fs::remove_file(&self.file);
        }
    }
}

/// Whether this is the name of a file that Holdfast has put into a project.
pub fn is_own_file(name: &str) -> bool {
    name.starts_with(OWN_PREFIX)
}

/// Deletes the proofs in `folder` that are older than [`PROOF_KEPT_FOR`].
fn delete_old_proofs(folder: &Path) {
    let prefix = format!("{OWN_PREFIX}run-");
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        if !entry.file_name().to_string_lossy().starts_with(&prefix) {
            continue;
        }

        let Ok(metadata) = entry.metadata() else { continue };
        let Ok(modified) = metadata.modified() else { continue };
        let is_expired = modified.elapsed().is_ok_and(|age| age > PROOF_KEPT_FOR);
        if metadata.is_file() && metadata.len() == 0 && is_expired {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}
