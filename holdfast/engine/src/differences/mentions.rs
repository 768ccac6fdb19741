//! Finds files that failed or skipped tests mention, and that exist on this machine but were not sent.
//!
//! This is the only evidence about files outside the project, which are too many to list.

use super::{Difference, relative_to};
use crate::files::without_dots;
use cli_base::print;
use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use trees::Snapshot;

/// The most excluded files that get a note.
const MAX_NOTES: usize = 3;
/// The most words that are looked up on the disk.
const MAX_WORDS: usize = 2000;
/// Parts of paths that runners and backtraces mention, and that no test needs from this machine.
const NEVER_NEEDED: [&str; 9] = [
    "__pycache__",
    ".pytest_cache",
    "/target/nextest",
    "/.cargo/",
    "/.rustup/",
    "/go/pkg/mod/",
    "/lib/python",
    "/.npm/",
    "/.holdfast-",
];
/// Folders in which many programs keep their files. A test needs at most one program's.
const SHARED_BY_PROGRAMS: [&str; 4] = [".cache", ".local", ".local/share", ".local/state"];

/// What the texts of a run mention.
pub struct Mentions<'a> {
    snapshot: &'a Snapshot,
    cwd: &'a Path,
    project: &'a Path,
    user_folders: Vec<PathBuf>,
    checked_words: HashSet<String>,
    /// The workers' home folders. A path in one of them stands for the same path in the user's.
    pub other_homes: BTreeSet<PathBuf>,
    /// The mentioned paths that were not sent, including the excluded ones.
    pub unsent: Vec<PathBuf>,
    /// A [`Difference::InHome`] for each mentioned path in one of the `other_homes`.
    pub in_home: Vec<Difference>,
}

impl<'a> Mentions<'a> {
    pub fn new(snapshot: &'a Snapshot, cwd: &'a Path, project: &'a Path) -> Mentions<'a> {
        Mentions {
            snapshot,
            cwd,
            project,
            user_folders: user_folders(project),
            checked_words: HashSet::new(),
            other_homes: BTreeSet::new(),
            unsent: Vec::new(),
            in_home: Vec::new(),
        }
    }

    /// Reads the message and the output of one test or task.
    pub fn read(&mut self, message: &str, output: &str) {
        let names_git =
            message.split(|c: char| !c.is_alphanumeric()).any(|word| word.eq_ignore_ascii_case("git"));
        let is_about_module = message.contains("could not import");
        if (names_git && !is_about_module) || output.contains("not a git repository") {
            self.check_path(self.project.join(".git"));
        }

        for word in possible_paths_in(message).chain(possible_paths_in(output)) {
            if self.checked_words.len() == MAX_WORDS {
                break;
            }
            if !self.checked_words.insert(word.to_owned()) {
                continue;
            }

            if let Some(difference) = self.in_own_home(Path::new(word)) {
                self.in_home.extend(Some(difference).filter(|new| !self.in_home.contains(new)));
            } else {
                let candidates = [self.cwd, self.project].map(|folder| without_dots(&folder.join(word)));
                if let Some(path) = candidates.into_iter().find(|path| path.exists()) {
                    self.check_path(path);
                }
            }
        }
    }

    fn check_path(&mut self, path: PathBuf) {
        // A link that was sent may still lead to something that was not, and that is what the tests need.
        let was_sent_itself = !path.is_symlink() && self.snapshot.has(&path);
        let Ok(target) = path.canonicalize() else { return };
        if was_sent_itself || self.snapshot.has(&target) || !may_be_needed(&target, &self.user_folders) {
            return;
        }

        let needed = whole_download(target);
        if !self.unsent.contains(&needed) {
            self.unsent.push(needed);
        }
    }

    /// Translates a path in a worker's home folder, if the user's has something at that place.
    fn in_own_home(&self, on_worker: &Path) -> Option<Difference> {
        let home = PathBuf::from(std::env::var_os("HOME")?);
        let mut homes = self.other_homes.iter().filter(|other| **other != home);
        let relative = homes.find_map(|other| on_worker.strip_prefix(other).ok())?;
        let path = without_dots(&home.join(relative));

        let is_needed = path.exists() && may_be_needed(&path, &self.user_folders);
        let is_decided = self.snapshot.has(on_worker) || self.snapshot.excludes(&path);
        if !is_needed || is_decided {
            return None;
        }
        Some(Difference::InHome { path: whole_download(path), home })
    }

    /// Returns a note for each mentioned path that was excluded. `--include` may not help there.
    pub fn notes_on_excluded(&self) -> Vec<String> {
        let note = |path: &PathBuf| {
            let shown = print::name(&relative_to(self.cwd, path).to_string_lossy());
            format!("{shown} exists here, but was excluded: if the tests need it, change the exclusion")
        };
        self.unsent.iter().filter(|path| self.snapshot.excludes(path)).take(MAX_NOTES).map(note).collect()
    }
}

/// Widens a path below `.cache/TOOL` to that folder, because a browser or a model has many files, and an error names one.
fn whole_download(path: PathBuf) -> PathBuf {
    let is_tools_folder = |folder: &&Path| folder.parent().is_some_and(|parent| parent.ends_with(".cache"));
    path.ancestors().find(is_tools_folder).unwrap_or(&path).to_owned()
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
    let is_cache = NEVER_NEEDED.iter().any(|cache| path.to_string_lossy().contains(cache));
    let is_too_wide = user_folders.iter().any(|folder| {
        folder.starts_with(path) || SHARED_BY_PROGRAMS.iter().any(|shared| folder.join(shared) == path)
    });
    !is_cache && !is_too_wide && user_folders.iter().any(|folder| path.starts_with(folder))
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
        let snapshot = Snapshot::take(vec![root], &Rules::default(), None, &AtomicU64::new(0));
        let unsent = |text: &str| {
            let mut mentions = Mentions::new(&snapshot, &project, &project);
            mentions.read("", text);
            mentions.unsent
        };

        assert!(unsent("shop.py:3: the data are wrong in /usr/bin/env and gone.txt").is_empty());
        assert_eq!(
            unsent("No such file or directory: 'data/big file.bin'"),
            [project.join("data/big file.bin")]
        );
        assert_eq!(unsent(&format!("can't open {}/.env.", project.display())), [project.join(".env")]);
    }
}
