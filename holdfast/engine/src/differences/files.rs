//! Finds the files that stay on this machine, and groups them so that one pattern decides on many.

use super::{Difference, relative_to};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use trees::{Rules, Snapshot};

/// Files or folders that one pattern matches.
///
/// Invariant: the pattern matches nothing else. So including it sends no other secret, and excluding it drops no source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    pub paths: Vec<PathBuf>,
    /// An absolute pattern, whose wildcards mean the same to `--include` and in the project's settings.
    pattern: PathBuf,
}

impl Group {
    pub fn single(path: PathBuf) -> Group {
        Group { pattern: Rules::literal(&path).into(), paths: vec![path] }
    }

    /// Joins paths of the same depth and ending, with a `*` wherever they differ. Returns `None` if that matches more,
    /// or would hide the name of a secret.
    fn joined(paths: &[PathBuf]) -> Option<Group> {
        if paths.iter().any(|path| looks_secret(path)) {
            return None;
        }
        let first = paths.first()?;
        let depth = first.iter().count();

        let mut pattern = PathBuf::new();
        for (at, name) in first.iter().enumerate() {
            if paths.iter().all(|path| path.iter().nth(at) == Some(name)) {
                pattern.push(Rules::literal(name.as_ref()));
            } else if at + 1 == depth {
                pattern.push(format!("*.{}", Rules::literal(first.extension()?.as_ref())));
            } else {
                pattern.push("*");
            }
        }

        let matches = glob::glob(pattern.to_str()?).ok()?.flatten().take(paths.len() + 1);
        (matches.count() == paths.len()).then(|| Group { paths: paths.to_vec(), pattern })
    }

    /// Returns the pattern, relative to a folder.
    pub fn pattern_in(&self, folder: &Path) -> String {
        relative_to(Rules::literal(folder).as_ref(), &self.pattern).to_string_lossy().into_owned()
    }

    /// Returns the value for `--include` or `--exclude`, which take an existing path literally.
    pub fn argument(&self, cwd: &Path) -> String {
        match &self.paths[..] {
            [only] => relative_to(cwd, only).to_string_lossy().into_owned(),
            _ => self.pattern_in(cwd),
        }
    }
}

/// Returns the differences that the files alone show.
///
/// `more` are further paths that are not sent. `mentioned` are those that failures name, which come first.
pub fn of(snapshot: &Snapshot, more: &[PathBuf], mentioned: &[PathBuf]) -> Vec<Difference> {
    let mut links = snapshot.links_leading_out();
    links.sort_by(|(_, a), (_, b)| a.cmp(b));
    links.dedup_by(|(_, later), (_, first)| later.starts_with(first));

    let mut paths: BTreeSet<PathBuf> =
        snapshot.left_behind().into_iter().map(|omitted| omitted.path).collect();
    let may_lack_tracked_files = snapshot.lacks_git() && !paths.is_empty();

    // A path needs no line of its own if a folder above it has one.
    links.retain(|(_, target)| !target.ancestors().any(|above| paths.contains(above)));
    for path in more.iter().chain(mentioned) {
        let is_named = path.ancestors().any(|above| paths.contains(above))
            || links.iter().any(|(_, target)| path.starts_with(target));
        if !is_named && !snapshot.has(path) && !snapshot.excludes(path) {
            paths.insert(path.clone());
        }
    }

    let mut groups = grouped(paths);
    let is_mentioned = |path: &PathBuf| mentioned.iter().any(|named| named.starts_with(path));
    groups.sort_by_cached_key(|group| (!group.paths.iter().any(is_mentioned), group.paths[0].clone()));

    let mut differences = Vec::from_iter(groups.into_iter().map(Difference::Files));
    differences.extend(links.into_iter().map(|(link, target)| Difference::Link { link, target }));
    if may_lack_tracked_files {
        differences.push(Difference::NoGit);
    }
    differences
}

/// Whether a file may hold credentials, or a folder of the user's own may: a tool's cache often has its token.
pub fn may_hold_secrets(path: &Path) -> bool {
    let home = std::env::home_dir().unwrap_or_default();
    let is_hidden_in_home =
        path.strip_prefix(home).is_ok_and(|below| below.to_string_lossy().starts_with('.'));
    let mut entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    looks_secret(path)
        || (is_hidden_in_home && (path.is_file() || entries.any(|entry| looks_secret(&entry.path()))))
}

/// Whether a file's name suggests that it holds credentials.
fn looks_secret(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let mut words = name.split(|c: char| !c.is_alphanumeric()).map(|word| word.trim_end_matches('s'));
    words.any(|word| {
        ["credential", "env", "key", "npmrc", "p12", "password", "pem", "rsa", "secret", "token"]
            .contains(&word)
    })
}

fn grouped(paths: BTreeSet<PathBuf>) -> Vec<Group> {
    let mut by_depth_and_ending: BTreeMap<(usize, OsString), Vec<PathBuf>> = BTreeMap::new();
    for path in paths {
        let ending = path.extension().or(path.file_name()).unwrap_or_default().to_owned();
        by_depth_and_ending.entry((path.iter().count(), ending)).or_default().push(path);
    }

    // Try all alike paths together, then those of each folder, and then each alone.
    let mut groups = Vec::new();
    for alike in by_depth_and_ending.into_values() {
        if let Some(group) = Group::joined(&alike) {
            groups.push(group);
            continue;
        }
        for siblings in alike.chunk_by(|a, b| a.parent() == b.parent()) {
            match Group::joined(siblings) {
                Some(group) => groups.push(group),
                None => groups.extend(siblings.iter().cloned().map(Group::single)),
            }
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_groups_pattern_matches_nothing_but_the_group() {
        let folder = tempfile::Builder::new().prefix("shop[1]").tempdir().unwrap();
        let ignored = [
            "l/de/a.mo",
            "l/fr/b.mo",
            "p/a/dist",
            "p/b/dist",
            "c/key.json",
            "k/a.pem",
            "k/b.pem",
            "c/[id].json",
        ];
        for name in ignored.iter().chain(&["c/tracked.json"]) {
            let file = folder.path().join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        }

        let groups = grouped(ignored.map(|name| folder.path().join(name)).into());
        let arguments = Vec::from_iter(groups.iter().map(|group| group.argument(&folder.path().join("c"))));
        assert_eq!(
            arguments,
            ["[id].json", "key.json", "../k/a.pem", "../k/b.pem", "../p/*/dist", "../l/*/*.mo"]
        );
    }
}
