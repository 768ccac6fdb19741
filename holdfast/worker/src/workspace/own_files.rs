//! Notices when the worker's own files, which were equal to the client's, change during a run.
//!
//! If a file changes between two tasks, somebody else must have changed it, so the folder is compared with the client's
//! again. If a file changes during a task, the tests may have written it, and the run must continue as it would on the
//! client. So during a task, only a changed code file or a different commit invalidates the result.

use parking_lot::Mutex;
use runners::checkout;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use trees::compare::{self, OwnFolder, Stamps};
use trees::{Files, Role, Root};

/// The extensions of the files that count as code.
const CODE_EXTENSIONS: [&str; 18] = [
    "c", "cjs", "cpp", "go", "h", "java", "js", "jsx", "mjs", "php", "py", "rb", "rs", "sh", "so", "ts",
    "tsx", "vue",
];

/// Watches the files that a run uses in the worker's own folders.
#[derive(Debug)]
pub struct OwnFiles {
    /// The client's description of the run's files.
    files: Arc<Files>,
    /// The last known metadata of each watched file, which shows whether the file was written since.
    stamps: Mutex<Stamps>,
    /// The project's folder and its commit, if the run uses a git checkout of the worker.
    commit: Option<(PathBuf, String)>,
    /// Says what has changed, once the files are known to be no longer the client's.
    known_difference: OnceLock<String>,
}

impl OwnFiles {
    /// Creates a watcher without any roots.
    pub fn new(files: Arc<Files>) -> OwnFiles {
        OwnFiles { files, stamps: Mutex::default(), commit: None, known_difference: OnceLock::new() }
    }

    /// Watches a root whose files had these stamps when they were compared.
    pub fn watch(&mut self, root: &Root, stamps: Stamps) {
        self.stamps.get_mut().extend(stamps);
        if root.role == Role::Project {
            self.commit = commit_of(&root.path).map(|commit| (root.path.clone(), commit));
        }
    }

    /// Whether the next task may use the files without a new comparison with the client's. `is_between_tasks` says that
    /// no task of the run is running, so that a change can't come from the tests.
    pub fn are_usable_for_next_task(&self, is_between_tasks: bool) -> bool {
        let was_changed = is_between_tasks && !self.stamps.lock().take_changes().is_empty();
        !was_changed && self.known_difference.get().is_none()
    }

    /// Fails if the task that has just ended may have tested other code than the client's.
    pub fn check_after_task(&self) -> Result<(), String> {
        // The lock is held until the end, so that a task which ends at the same time gets the same answer.
        let mut stamps = self.stamps.lock();
        if let Some(why) = self.why_code_differs(&stamps.take_changes()) {
            let _ = self.known_difference.set(why);
        }
        self.known_difference.get().cloned().map_or(Ok(()), Err)
    }

    /// Returns why the `changed` files mean that the worker has other code than the client, or `None` if they don't.
    fn why_code_differs(&self, changed: &[PathBuf]) -> Option<String> {
        if !changed.is_empty()
            && let Some((folder, commit)) = &self.commit
            && commit_of(folder).as_ref() != Some(commit)
        {
            return Some(format!(
                "another commit was checked out in {} while the task ran",
                folder.display()
            ));
        }

        // If a code file was written, compare its root with the client's again before failing. A generator may have
        // written the same content.
        for summary in &self.files.roots {
            let is_code_of_root =
                |file: &&PathBuf| is_code(file) && self.root_of(file) == Some(&summary.root);
            let Some(file) = changed.iter().find(is_code_of_root) else { continue };
            // The comparison counts the bytes that it reads, but nobody shows its progress here.
            let read_bytes = AtomicU64::new(0);
            let comparison = compare::own_folder(&self.files, summary, None, &read_bytes);
            if !matches!(comparison, OwnFolder::Equal(_)) {
                return Some(format!("{} was changed on this worker while the task ran", file.display()));
            }
        }
        None
    }

    /// The innermost of the run's folders that contains `file`.
    fn root_of(&self, file: &Path) -> Option<&Root> {
        self.files.roots.iter().map(|summary| &summary.root).rfind(|root| file.starts_with(&root.path))
    }
}

fn is_code(file: &Path) -> bool {
    file.extension().is_some_and(|extension| CODE_EXTENSIONS.iter().any(|code| extension == *code))
}

fn commit_of(folder: &Path) -> Option<String> {
    checkout::git(folder, &["rev-parse", "HEAD"])
}
