//! Finds files that the tests may need, and that exist on this machine but were not sent.
//!
//! A [`Snapshot`] here is the list of a run's files, and has nothing to do with Raft.

use super::options::without_dots;
use crate::print;
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use trees::Snapshot;

/// The most hints of one kind that are shown.
const MAX_HINTS: usize = 3;
/// The most words that are looked up on the disk.
const MAX_WORDS: usize = 2000;
/// Parts of paths that every run mentions, and that no test needs from this machine.
const CACHES: [&str; 3] = ["__pycache__", ".pytest_cache", "/target/nextest"];

/// Returns hints about unsent files that may explain the failures with these `texts`.
pub fn unsent_files<'a>(
    texts: impl Iterator<Item = &'a str>,
    snapshot: &Snapshot,
    cwd: &Path,
    project: &Path,
) -> Vec<String> {
    let mut unsent = unsent_files_mentioned_in(texts, snapshot, cwd, project);

    // Programs look for a `.env` by themselves, so no failure names it.
    for path in snapshot.possible_secrets() {
        if !unsent.contains(path) {
            unsent.push(path.clone());
        }
    }

    unsent.iter().take(MAX_HINTS).map(|path| hint_for_unsent_file(path, snapshot, cwd)).collect()
}

/// Returns the files that `texts` mention, and that exist here but are not in the snapshot.
fn unsent_files_mentioned_in<'a>(
    texts: impl Iterator<Item = &'a str>,
    snapshot: &Snapshot,
    cwd: &Path,
    project: &Path,
) -> Vec<PathBuf> {
    let user_folders = user_folders(project);

    let mut checked_words = HashSet::new();
    let mut unsent: Vec<PathBuf> = Vec::new();
    for word in texts.flat_map(possible_paths_in) {
        if checked_words.len() == MAX_WORDS {
            break;
        }
        if !checked_words.insert(word) {
            continue;
        }

        // A relative path may start at the current folder or at the top of the project.
        let mut candidates = [cwd, project].into_iter().map(|base| without_dots(&base.join(word)));
        let Some(path) = candidates.find(|path| path.exists()) else { continue };

        // A file or folder that was sent needs no hint. A link that was sent may still lead to something that was not.
        let was_sent_itself =
            may_be_needed(&path, &user_folders) && !path.is_symlink() && snapshot.has(&path);
        if was_sent_itself {
            continue;
        }

        // The tests need what the path leads to, so its links are followed.
        let target = path.canonicalize().unwrap_or(path);
        if may_be_needed(&target, &user_folders) && !snapshot.has(&target) && !unsent.contains(&target) {
            unsent.push(target);
        }
    }
    unsent
}

/// Returns the folders that hold the user's own files: the project, its parent folder, and the home folder.
fn user_folders(project: &Path) -> Vec<PathBuf> {
    let mut folders = vec![project.to_owned()];

    // The parent does not count if it is `/` or a folder directly below it, such as `/srv`.
    if let Some(parent) = project.parent()
        && parent.components().count() > 2
    {
        folders.push(parent.to_owned());
    }
    // The home folder does not count if it is `/`.
    if let Some(home) = std::env::var_os("HOME").map(PathBuf::from)
        && home.parent().is_some()
    {
        folders.push(home);
    }
    folders
}

/// Whether the tests may need `path` from this machine. They need no cache, and nothing outside the `user_folders`,
/// because a worker has its own system files.
fn may_be_needed(path: &Path, user_folders: &[PathBuf]) -> bool {
    let is_cache = CACHES.iter().any(|cache| path.to_string_lossy().contains(cache));
    !is_cache && user_folders.iter().any(|folder| path.starts_with(folder))
}

fn hint_for_unsent_file(path: &Path, snapshot: &Snapshot, cwd: &Path) -> String {
    let shown = path.strip_prefix(cwd).unwrap_or(path).to_string_lossy();
    let argument = print::visible(&program::shell_word(&shown));
    if snapshot.excludes(path) {
        // `--include` would not help, because `--exclude` wins.
        return format!("{argument} exists here, but was excluded: if the tests need it, change --exclude");
    }
    format!("{argument} exists here, but was not sent: if the tests need it, pass --include {argument}")
}

/// Returns hints about links whose targets are neither sent nor compared. A worker may have something else there.
pub fn links_leading_out(snapshot: &Snapshot, cwd: &Path) -> Vec<String> {
    let hint = |(link, target): &(PathBuf, PathBuf)| {
        let link = print::name(&link.strip_prefix(cwd).unwrap_or(link).to_string_lossy());
        let target = print::visible(&program::shell_word(&target.to_string_lossy()));
        format!(
            "the link {link} leads to {target}, which is neither sent nor compared, so the tests see what the worker has \
             there: to test yours, pass --include {target}"
        )
    };
    snapshot.links_leading_out().iter().take(MAX_HINTS).map(hint).collect()
}

/// Returns the parts of `text` that could be paths: anything between quotes, and words with a slash or a dot.
fn possible_paths_in(text: &str) -> impl Iterator<Item = &str> {
    // The apostrophe of "can't" looks like a quote, so it is not known which quotes open and which close. Therefore
    // the text after every quote counts.
    let quoted =
        text.lines().flat_map(|line| ['\'', '"'].into_iter().flat_map(|quote| line.split(quote).skip(1)));

    let words = text.split(|c: char| c.is_whitespace() || "'\"`:,;()<>=".contains(c));
    let words = words.map(|word| word.trim_end_matches('.')).filter(|word| word.contains(['/', '.']));

    quoted.chain(words).filter(|word| word.len() < 1024 && word.contains(char::is_alphanumeric))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicU64;
    use trees::{Role, Root, Rules, Selection};

    #[test]
    fn only_a_file_that_exists_and_was_not_sent_is_suggested() {
        let folder = tempfile::tempdir().unwrap();
        let project = folder.path().canonicalize().unwrap();
        std::fs::create_dir(project.join("data")).unwrap();
        for name in [".gitignore", "shop.py", ".env", "data/big file.bin"] {
            std::fs::write(project.join(name), "data/\n/.env\n").unwrap();
        }
        let root = Root::new(&project, Role::Project, Selection::Source);
        let snapshot = Snapshot::take(vec![root.clone()], &Rules::default(), None, &AtomicU64::new(0));
        let hints = |text: &str| unsent_files([text].into_iter(), &snapshot, &project, &project);

        assert_eq!(hints("shop.py:3: the data are wrong in /usr/bin/env and gone.txt"), [""; 0]);
        assert!(
            hints("No such file or directory: 'data/big file.bin'")[0]
                .contains("--include 'data/big file.bin'")
        );
        assert!(hints(&format!("can't open {}/.env.", project.display()))[0].contains("--include .env"));

        let without_data = Rules { exclude: vec![Rules::literal(&project.join("data"))], ..Rules::default() };
        let excluding = Snapshot::take(vec![root.clone()], &without_data, None, &AtomicU64::new(0));
        assert_eq!(
            unsent_files(["can't open 'data/big file.bin'"].into_iter(), &excluding, &project, &project),
            ["'data/big file.bin' exists here, but was excluded: if the tests need it, change --exclude"]
        );

        // Without git, nothing tells a fixture from a secret.
        std::fs::write(project.join(".env.test"), "").unwrap();
        let snapshot = Snapshot::take(vec![root], &Rules::default(), None, &AtomicU64::new(0));
        let hints = unsent_files(["assert 1 == 2"].into_iter(), &snapshot, &project, &project);
        assert!(hints.len() == 1 && hints[0].contains("--include .env.test"), "{hints:?}");
    }
}
