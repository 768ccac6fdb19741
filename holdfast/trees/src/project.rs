//! Finds the project that a folder belongs to, and lets a worker tell whether it sees that very folder.

use crate::ignores::{is_ignored, work_tree};
use crate::walk::{self, OWN_PREFIX};
use crate::{Role, Root, Rules, Selection};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Files that stand at the top of a project which is no git checkout.
const AT_THE_TOP: [&str; 10] = [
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

/// The top folder of the project that `cwd` is in.
pub fn top_of(cwd: &Path) -> PathBuf {
    // A repository in the home folder usually holds only its settings.
    let repository = work_tree(cwd).filter(|top| !is_ignored(top, cwd));
    if let Some(top) = repository.filter(|top| !is_home_or_above(top)) {
        return top.to_owned();
    }

    let may_be_top = |folder: &&Path| !is_home_or_above(folder) || Some(*folder) == repository;
    let has_mark = |folder: &&Path| AT_THE_TOP.iter().any(|name| folder.join(name).exists());
    cwd.ancestors().take_while(may_be_top).find(has_mark).unwrap_or(cwd).to_owned()
}

/// Whether the folder is this user's home, or contains it, as `/` does.
pub fn is_home_or_above(folder: &Path) -> bool {
    let home = std::env::var_os("HOME").map(PathBuf::from).unwrap_or_default();
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    folder.parent().is_none() || real(&home).starts_with(real(folder))
}

/// The `node_modules` folders of a project. A workspace has one in each of its packages.
pub fn node_modules_in(top: &Path, rules: &Rules) -> Vec<PathBuf> {
    if is_home_or_above(top) {
        return Vec::new();
    }
    walk::node_modules(&Root::new(top, Role::Project, Selection::Source), rules)
}

/// A file that is written for one run, and deleted when this is dropped.
///
/// A worker that sees it shares the client's folder. Inodes and times can't show that, because two machines that start
/// from one image have the same ones.
#[derive(Debug)]
pub struct Proof {
    file: PathBuf,
    stays: bool,
}

impl Proof {
    /// None if the project can't be written to. Workers then compare their files.
    pub fn write(top: &Path, run: &str) -> Option<Proof> {
        // Inside `.git`, it is out of sight for git, editors and tests.
        let git = top.join(".git");
        let folder = if git.is_dir() { git } else { top.to_owned() };
        delete_old_proofs(&folder);

        let file = folder.join(format!("{OWN_PREFIX}{run}"));
        std::fs::File::create_new(&file).ok()?;
        Some(Proof { file, stays: false })
    }

    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Leaves the file for a run that outlasts its client, if it is out of sight.
    pub fn outlast_client(&mut self) {
        self.stays = self.file.parent().is_some_and(|folder| folder.ends_with(".git"));
    }
}

impl Drop for Proof {
    fn drop(&mut self) {
        if !self.stays {
            let _ = std::fs::remove_file(&self.file);
        }
    }
}

/// Whether this is the name of a file that Holdfast has put into a project.
pub fn is_own_file(name: &str) -> bool {
    name.starts_with(OWN_PREFIX)
}

fn delete_old_proofs(folder: &Path) {
    let prefix = format!("{OWN_PREFIX}run-");
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if !entry.file_name().to_string_lossy().starts_with(&prefix) {
            continue;
        }
        let Ok(found) = entry.metadata() else { continue };
        let age = found.modified().ok().and_then(|at| at.elapsed().ok()).unwrap_or_default();
        if found.is_file() && found.len() == 0 && age > PROOF_KEPT_FOR {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}
