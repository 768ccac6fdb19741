//! What a snapshot lacks of the files on this machine, and why.

use super::Snapshot;
use crate::clutter::Clutter;
use crate::walk::{Kind, Omitted};
use std::path::{Path, PathBuf};

/// Folders that every worker has itself, so a link into one of them is not reported.
const SYSTEM_FOLDERS: [&str; 9] = ["/bin", "/dev", "/etc", "/lib", "/nix", "/proc", "/sbin", "/sys", "/usr"];

impl Snapshot {
    /// Whether an exclusion covers this path.
    pub fn excludes(&self, path: &Path) -> bool {
        self.exclusions.cover(path, path.is_dir())
    }

    /// Returns the files and folders that an exclusion has kept out.
    pub fn excluded(&self) -> impl Iterator<Item = &Omitted> {
        self.roots.iter().flat_map(|root| &root.listing.excluded)
    }

    /// Returns the files and folders that are left out although nobody has excluded them, and that a test may read.
    pub fn left_behind(&self) -> Vec<Omitted> {
        let mut found = Vec::new();
        for snapshot in self.roots.iter().filter(|snapshot| !snapshot.listing.ignored.is_empty()) {
            let clutter = Clutter::of(&snapshot.root.path);
            let may_matter = |omitted: &&Omitted| !clutter.has(&omitted.path, omitted.is_folder);
            found.extend(snapshot.listing.ignored.iter().filter(may_matter).cloned());
        }
        found.sort();
        found
    }

    /// Whether git could not say which files of a checkout it tracks, so that tracked files may count as ignored.
    pub fn lacks_git(&self) -> bool {
        self.roots.iter().any(|root| root.listing.lacks_git)
    }

    /// Returns each link with its target, if the target exists outside the tree and the system folders, and is not
    /// excluded.
    pub fn links_leading_out(&self) -> Vec<(PathBuf, PathBuf)> {
        let mut found = Vec::new();
        for snapshot in &self.roots {
            // If a link leads to the root itself, the tree has its files under another path than their real one.
            let root = &snapshot.root.path;
            let real_root = root.canonicalize().unwrap_or_else(|_| root.clone());

            for entry in snapshot.listing.entries.iter().filter(|entry| entry.kind == Kind::Link) {
                let link = root.join(&entry.path);
                let Ok(target) = link.canonicalize() else { continue };
                let is_sent =
                    self.has(&target) || target.strip_prefix(&real_root).is_ok_and(|rest| snapshot.has(rest));
                if !is_sent && !is_of_system(&target) && !self.excludes(&target) {
                    found.push((link, target));
                }
            }
        }
        found
    }
}

fn is_of_system(path: &Path) -> bool {
    // Container images keep projects in /usr/src.
    SYSTEM_FOLDERS.iter().any(|folder| path.starts_with(folder)) && !path.starts_with("/usr/src")
}
