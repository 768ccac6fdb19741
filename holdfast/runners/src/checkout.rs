//! What git knows of a project: its commit, its branch and its edits.
//!
//! Current releases compare all files before a worker tests its own folder (see the crate `trees`). Earlier releases
//! compare only the git state. So a client still sends the git state for older workers, and a worker still checks it
//! for older clients.
//!
//! The git state has two parts. A [`Checkout`] holds the commit and the hashes of the first changed files. The
//! [`fingerprints`] cover the remaining changed files and the submodules.
//!
//! In this file, a *tree* is one of git's work trees: the top folder of a checkout or of a submodule.

use api::run::Checkout;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use xxhash_rust::xxh3::xxh3_64;

/// How many changed files are compared one by one. Any further files share one fingerprint.
const MAX_CHANGES: usize = 64;
/// How many differing files a message names.
const SHOWN_FILES: usize = 3;
/// How many characters of a commit hash a message shows.
const SHOWN_COMMIT_CHARACTERS: usize = 10;

/// Runs git and returns its standard output. Returns `None` if git fails or is not installed.
///
/// Git is configured to trust every folder, because in CI a checkout often belongs to another user. That adds no risk, since
/// the checkout's tests are run anyway.
pub fn git(cwd: &Path, arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let config = trusting_config();
    if let Ok(folder) = &config {
        // Git before 2.32 ignores `GIT_CONFIG_GLOBAL`, and finds the same file through `XDG_CONFIG_HOME`.
        git.env("GIT_CONFIG_GLOBAL", folder.path().join("git/config")).env("XDG_CONFIG_HOME", folder.path());
    }

    // The project's git config can name programs for git to start. So turn off fsmonitor, and withhold our secrets.
    let overrides = ["-c", "safe.directory=*", "-c", "core.fsmonitor=false"];
    crate::secrets::withhold(&mut git).args(overrides).args(arguments).current_dir(cwd);
    let output = git.stdin(Stdio::null()).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Creates a temporary git config that includes the user's config and marks every folder as safe. Git before 2.38
/// ignores `safe.directory` on its command line.
fn trusting_config() -> std::io::Result<tempfile::TempDir> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let home = variable("HOME").unwrap_or_else(|| "/".into());
    let xdg = variable("XDG_CONFIG_HOME").unwrap_or_else(|| home.join(".config"));
    let usual = vec![xdg.join("git/config"), home.join(".gitconfig")];

    let mut text = String::new();
    for file in variable("GIT_CONFIG_GLOBAL").map_or(usual, |file| vec![file]) {
        if std::fs::File::open(&file).is_ok() {
            let path = file.display().to_string().replace('\\', r"\\").replace('"', "\\\"");
            text.push_str(&format!("[include]\npath = \"{path}\"\n"));
        }
    }

    let folder = tempfile::Builder::new().prefix("holdfast-git-").tempdir()?;
    std::fs::create_dir(folder.path().join("git"))?;
    std::fs::write(folder.path().join("git/config"), text + "[safe]\ndirectory = *\n")?;
    Ok(folder)
}

/// The top folder of the work tree that `cwd` is in.
pub fn work_tree(cwd: &Path) -> Option<&Path> {
    cwd.ancestors().find(|folder| folder.join(".git").exists())
}

/// The checkout that `cwd` is in, if it is in one.
pub fn of(cwd: &Path) -> Option<Checkout> {
    checkout_with_changes(cwd, &changed_files(work_tree(cwd).unwrap_or(cwd))?)
}

/// Returns the results of both [`of`] and [`fingerprints`], but asks git for the changed files only once.
pub fn with_fingerprints(cwd: &Path) -> (Option<Checkout>, Option<BTreeMap<String, String>>) {
    let Some(changes) = changed_files(work_tree(cwd).unwrap_or(cwd)) else { return (None, None) };
    (checkout_with_changes(cwd, &changes), fingerprints_of(cwd, &changes))
}

/// Describes the checkout around `cwd`, with the hashes of the first [`MAX_CHANGES`] files in `changes`.
fn checkout_with_changes(cwd: &Path, changes: &[String]) -> Option<Checkout> {
    let output = git(cwd, &["rev-parse", "--show-toplevel", "--absolute-git-dir", "HEAD"])?;
    let mut lines = output.lines();
    let tree = Path::new(lines.next()?);
    let git_folder = Path::new(lines.next()?);
    let commit = lines.next()?;

    let first_changes = &changes[..changes.len().min(MAX_CHANGES)];
    let changes = hashes(tree, first_changes)?;
    Some(Checkout { commit: commit.to_owned(), changes, place: folder_identity(git_folder)? })
}

/// What git knows of a project's branches.
#[derive(Debug, Clone, Default)]
pub struct Branches {
    /// `None` if HEAD is detached.
    pub checked_out: Option<String>,
    /// The default branch of the remote `origin`.
    pub default_of_remote: Option<String>,
}

pub fn branches(cwd: &Path) -> Branches {
    let target_of = |reference: &str, prefix: &str| {
        let target = git(cwd, &["symbolic-ref", "--quiet", reference])?;
        target.trim_end().strip_prefix(prefix).map(str::to_owned)
    };
    Branches {
        checked_out: target_of("HEAD", "refs/heads/"),
        default_of_remote: target_of("refs/remotes/origin/HEAD", "refs/remotes/origin/"),
    }
}

/// The files that are edited, deleted or not yet known to git, as absolute paths. A new folder is one entry.
pub fn uncommitted(cwd: &Path) -> Vec<PathBuf> {
    let Some(top) = work_tree(cwd) else { return Vec::new() };
    let status = git(
        top,
        &["--no-optional-locks", "status", "--porcelain", "-z", "--no-renames", "--untracked-files=normal"],
    );
    let status = status.unwrap_or_default();
    // Each entry is two letters, a space and the path.
    status.split_terminator('\0').filter_map(|entry| entry.get(3..)).map(|path| top.join(path)).collect()
}

/// Identifies a checkout by the inode and modification time of its `HEAD` file. Equal values mean that the client and
/// the worker use the very same folder.
fn folder_identity(git_folder: &Path) -> Option<String> {
    let head = git_folder.join("HEAD").metadata().ok()?;
    Some(format!("{}-{}.{:09}", head.ino(), head.mtime(), head.mtime_nsec()))
}

/// Tracked files that are not as committed.
fn changed_files(tree: &Path) -> Option<Vec<String>> {
    let names = git(tree, &["diff", "--name-only", "--no-renames", "-z", "HEAD", "--"])?;
    Some(names.split_terminator('\0').map(str::to_owned).collect())
}

/// The hash of each file's content, or an empty one if the file is gone.
fn hashes(tree: &Path, names: &[String]) -> Option<BTreeMap<String, String>> {
    let mut all: BTreeMap<_, _> = names.iter().map(|name| (name.clone(), String::new())).collect();
    let existing: Vec<&str> =
        names.iter().map(String::as_str).filter(|name| tree.join(name).is_file()).collect();
    for names in existing.chunks(MAX_CHANGES) {
        let hashes = git(tree, &[&["hash-object", "--"], names].concat())?;
        all.extend(
            names.iter().zip(hashes.lines()).map(|(name, hash)| ((*name).to_owned(), hash.to_owned())),
        );
    }
    Some(all)
}

/// Fingerprints of what a [`Checkout`] leaves out: the commit and the edits of each fetched submodule (whatever its
/// `ignore` setting), and the changed files beyond the first 64. Each key is a description for messages, such as
/// "submodule vendor/x".
pub fn fingerprints(cwd: &Path) -> Option<BTreeMap<String, String>> {
    fingerprints_of(cwd, &changed_files(work_tree(cwd)?)?)
}

/// Computes the [`fingerprints`], given the changed files of the top work tree.
fn fingerprints_of(cwd: &Path, changes: &[String]) -> Option<BTreeMap<String, String>> {
    let top = work_tree(cwd)?;
    let mut all = BTreeMap::new();
    if let Some(rest) = changes.get(MAX_CHANGES..).filter(|rest| !rest.is_empty()) {
        all.insert(format!("a changed file after the first {MAX_CHANGES}"), fingerprint_of_files(top, rest)?);
    }

    // Visit every submodule that is checked out, nested ones too.
    let mut trees = vec![top.to_owned()];
    while let Some(tree) = trees.pop() {
        for module in checked_out_submodules(&tree)? {
            let name = format!("submodule {}", module.strip_prefix(top).ok()?.display());
            let edits = changed_files(&module)?;
            if !edits.is_empty() {
                all.insert(format!("a file in {name}"), fingerprint_of_files(&module, &edits)?);
            }
            all.insert(name, git(&module, &["rev-parse", "HEAD"])?.trim().to_owned());
            trees.push(module);
        }
    }
    Some(all)
}

/// Returns one hash over the names and the contents of these files.
fn fingerprint_of_files(tree: &Path, names: &[String]) -> Option<String> {
    let json = serde_json::to_vec(&hashes(tree, names)?).ok()?;
    Some(format!("{:x}", xxh3_64(&json)))
}

/// Returns the folders of the tree's direct submodules that are checked out. Returns `None` if git fails.
fn checked_out_submodules(tree: &Path) -> Option<Vec<PathBuf>> {
    if !tree.join(".gitmodules").exists() {
        return Some(Vec::new());
    }

    // An entry of git's index begins with its mode, which is 160000 for a submodule. The path follows a tab.
    let index = git(tree, &["ls-files", "--stage", "-z"])?;
    let entries = index.split('\0').filter_map(|entry| entry.strip_prefix("160000 ")?.split_once('\t'));
    Some(entries.map(|(_, path)| tree.join(path)).filter(|module| module.join(".git").exists()).collect())
}

/// Describes how the worker's files at `cwd` differ from the client's files, or why they can't be compared. Returns
/// `None` if they match.
///
/// `is_first_check` says that none of the run's tests has run on this worker yet. An edit that only the worker has is then
/// a difference. Later it is not, because a test may have made that edit.
pub fn difference(
    cwd: &Path,
    client: &Checkout,
    client_fingerprints: Option<&BTreeMap<String, String>>,
    is_first_check: bool,
) -> Option<String> {
    // The client's own folder needs no comparison, and so no git. A checkout's `place` is its `folder_identity`.
    if work_tree(cwd).and_then(|tree| folder_identity(&tree.join(".git"))).as_ref() == Some(&client.place) {
        return None;
    }

    let unknown = format!(
        "git can't tell which commit {} has on this worker: install git there, and make `git status` work in that folder",
        cwd.display()
    );
    let Some(worker) = of(cwd) else { return Some(unknown) };
    // The check above misses the client's own folder if `.git` is a file that points to the git folder.
    if worker.place == client.place {
        return None;
    }
    if let Some(difference) = checkout_difference(cwd, &worker, client, is_first_check) {
        return Some(difference);
    }

    // A client that sends no fingerprints leaves nothing more to compare.
    let client_fingerprints = client_fingerprints?;
    let Some(worker_fingerprints) = fingerprints(cwd) else { return Some(unknown) };
    fingerprint_difference(&worker_fingerprints, client_fingerprints, is_first_check)
}

/// Describes one of the [`fingerprints`] that differs between the worker and the client.
fn fingerprint_difference(
    worker: &BTreeMap<String, String>,
    client: &BTreeMap<String, String>,
    is_first_check: bool,
) -> Option<String> {
    // The key "submodule x" holds the commit of a submodule. All other keys hold a hash of edited files.
    let is_submodule = |key: &str| key.starts_with("submodule ");

    // All of the client's keys are compared. In reverse order, "submodule x" comes before "a file in submodule x". So a
    // wrong commit is reported rather than an edit.
    let mut keys: Vec<&String> = client.keys().rev().collect();
    // The first check also looks for edits that only the worker has.
    if is_first_check {
        keys.extend(worker.keys().filter(|key| !is_submodule(key)));
    }
    let what = keys.into_iter().find(|key| worker.get(*key) != client.get(*key))?;

    if is_submodule(what) && !worker.contains_key(what) {
        Some(format!("{what} is empty: run `git submodule update --init --recursive` on this worker"))
    } else {
        Some(format!("{what} is not as where the run was started"))
    }
}

/// Describes how the commit or the changed files differ between the worker and the client.
fn checkout_difference(
    cwd: &Path,
    worker: &Checkout,
    client: &Checkout,
    is_first_check: bool,
) -> Option<String> {
    if worker.commit != client.commit {
        let short = |commit: &str| commit.chars().take(SHOWN_COMMIT_CHARACTERS).collect::<String>();
        return Some(format!(
            "{} is at commit {} on this worker, and at {} where the run was started",
            cwd.display(),
            short(&worker.commit),
            short(&client.commit)
        ));
    }

    let mut files: BTreeSet<&String> = client.changes.keys().collect();
    if is_first_check {
        files.extend(worker.changes.keys());
    }
    let differ = files.into_iter().filter(|file| worker.changes.get(*file) != client.changes.get(*file));
    let mut differ: Vec<&str> = differ.map(String::as_str).collect();
    if differ.is_empty() {
        return None;
    }

    let not_shown = differ.len().saturating_sub(SHOWN_FILES);
    differ.truncate(SHOWN_FILES);
    let more = if not_shown > 0 { format!(" and {not_shown} more") } else { String::new() };
    Some(format!(
        "these files in {} are not as where the run was started: {}{more}",
        cwd.display(),
        differ.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::write;

    fn run(cwd: &Path, line: &str) {
        let arguments: Vec<&str> = line.split(' ').collect();
        let who = ["-c", "user.name=a", "-c", "user.email=a@example", "-c", "commit.gpgsign=false"];
        git(cwd, &[&who, &arguments[..]].concat()).expect(line);
    }

    #[test]
    fn only_the_same_files_are_tested_on_another_machine() {
        let folder = tempfile::tempdir().unwrap();
        let (client, worker) = (folder.path().join("client"), folder.path().join("worker"));
        std::fs::create_dir(&client).unwrap();
        run(&client, "init -q");
        for name in ["a.py", "b ü.py"] {
            write(client.join(name), "1").unwrap();
        }
        run(&client, "add .");
        run(&client, "commit -qm one");
        run(folder.path(), "clone -q client worker");
        let difference = |first| difference(&worker, &of(&client).unwrap(), None, first).unwrap_or_default();
        assert_eq!(difference(true), "");

        // Untracked files, such as reports, don't count.
        write(client.join("results.xml"), "").unwrap();
        assert_eq!(difference(true), "");
        write(client.join("b ü.py"), "2").unwrap();
        assert!(
            difference(false).ends_with("not as where the run was started: b ü.py"),
            "{}",
            difference(false)
        );
        write(worker.join("b ü.py"), "2").unwrap();
        assert_eq!(difference(true), "");
        std::fs::remove_file(worker.join("a.py")).unwrap();
        assert!(difference(true).ends_with(": a.py"), "{}", difference(true));
        assert_eq!(difference(false), "", "a test may have removed it");

        run(&client, "commit -qam two");
        assert!(difference(false).contains("is at commit"), "{}", difference(false));
        assert_eq!(super::difference(&client, &of(&client).unwrap(), None, true), None);
        let no_clone = super::difference(folder.path(), &of(&client).unwrap(), None, true);
        assert!(no_clone.unwrap().starts_with("git can't tell which commit"));
    }

    fn repository(parent: &Path, name: &str, files: usize) -> PathBuf {
        run(parent, &format!("init -q {name}"));
        let tree = parent.join(name);
        (0..files).for_each(|n| write(tree.join(format!("{n:02}")), "1").unwrap());
        run(&tree, "add .");
        run(&tree, "commit -qm one");
        tree
    }

    fn compare(client: &Path, worker: &Path) -> String {
        difference(worker, &of(client).unwrap(), fingerprints(client).as_ref(), true).unwrap_or_default()
    }

    #[test]
    fn an_empty_edited_or_stale_submodule_is_noticed_even_if_git_ignores_it() {
        let folder = tempfile::tempdir().unwrap();
        let [_, client] = ["lib", "client"].map(|name| repository(folder.path(), name, 1));
        run(&client, "-c protocol.file.allow=always submodule add ../lib lib");
        run(&client, "commit -qm two");
        run(&client, "config -f .gitmodules submodule.lib.ignore all");
        run(&client, "commit -qam three");
        run(folder.path(), "clone -q client worker");
        let worker = folder.path().join("worker");
        assert!(compare(&client, &worker).starts_with("submodule lib is empty"));
        run(&worker, "-c protocol.file.allow=always submodule update --init --recursive");
        assert_eq!(compare(&client, &worker), "");
        write(worker.join("lib/00"), "2").unwrap();
        assert!(compare(&client, &worker).starts_with("a file in submodule lib is not as"));
        run(&worker.join("lib"), "commit -qam other");
        assert!(compare(&client, &worker).starts_with("submodule lib is not as"));
    }

    #[test]
    fn the_last_of_many_changed_files_is_compared() {
        let folder = tempfile::tempdir().unwrap();
        let (client, worker) = (repository(folder.path(), "client", 70), folder.path().join("worker"));
        run(folder.path(), "clone -q client worker");
        for tree in [&client, &worker] {
            (0..70).for_each(|n| write(tree.join(format!("{n:02}")), "22").unwrap());
        }
        assert_eq!(compare(&client, &worker), "");
        write(client.join("69"), "333").unwrap();
        assert!(compare(&client, &worker).starts_with("a changed file after the first 64"));
    }

    #[test]
    fn every_folder_is_safe_in_the_configuration_that_old_git_reads() {
        let global = git(Path::new("/"), &["config", "--global", "--get", "safe.directory"]);
        assert_eq!(global.as_deref(), Some("*\n"));
    }

    #[test]
    fn programs_that_a_project_has_git_start_see_no_secret() {
        let folder = tempfile::tempdir().unwrap();
        run(folder.path(), "init -q");
        write(folder.path().join(".gitattributes"), "*.py filter=x").unwrap();
        run(folder.path(), "config filter.x.clean env>>seen;cat");
        write(folder.path().join("a.py"), "1").unwrap();
        run(folder.path(), "add .");
        let seen = std::fs::read_to_string(folder.path().join("seen")).unwrap();
        assert!(seen.contains("PATH=") && !seen.contains("HOLDFAST_TOKEN="), "{seen}");
    }

    #[test]
    fn the_clients_own_folder_may_change_while_tests_run() {
        let folder = tempfile::tempdir().unwrap();
        run(folder.path(), "init -q");
        write(folder.path().join("a.py"), "1").unwrap();
        run(folder.path(), "add .");
        run(folder.path(), "commit -qm one");
        let client = of(folder.path()).unwrap();
        write(folder.path().join("a.py"), "2").unwrap();
        run(folder.path(), "commit -qam two");
        assert_eq!(difference(folder.path(), &client, None, true), None);
    }
}
