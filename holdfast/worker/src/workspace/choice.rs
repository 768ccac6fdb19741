//! Decides for each root of a run whether the worker uses its own folder or a copy, and explains differences.
//!
//! A *root* is one of the client's folders, such as the project or its virtual environment. The worker's *own folder*
//! is whatever it has at the root's path. A *copy* is a private folder with the files that the client sends.

use super::ParsedBatch;
use crate::process;
use runners::{Runner, checkout};
use std::path::Path;
use trees::compare::{self, OwnFolder};
use trees::files::RootSummary;
use trees::{Files, Role, Root};

/// Where the files of a root come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The worker's own folder, which has the client's files.
    Own,
    /// A private folder that the worker fills with the client's files.
    Copy,
    /// Whatever environment the worker has in place of the client's.
    Substitute,
}

/// Chooses the source of each root. `own_folders` says how the worker's own folder for each root compares with the client's.
/// `cannot_copy_environment` means that the client's environment is known not to work here.
pub fn sources(
    files: &Files,
    own_folders: &[OwnFolder],
    parsed: Option<&ParsedBatch>,
    cannot_copy_environment: bool,
) -> Vec<Source> {
    let wants_workers_environment = parsed.is_some_and(|parsed| parsed.context.environment.is_workers_own);
    // A folder can't be compared if the client has not listed its files. Such a folder is used only if the client allows
    // that, or if the worker shares another folder with the client.
    let trusts_unlisted = files.trusts_unlisted || own_folders.contains(&OwnFolder::Shared);

    let mut sources = Vec::new();
    for (summary, own_folder) in files.roots.iter().zip(own_folders) {
        let root = &summary.root;
        let own_folder_is_usable = match own_folder {
            OwnFolder::Shared | OwnFolder::Equal(_) => true,
            OwnFolder::NotCompared => trusts_unlisted,
            OwnFolder::Different | OwnFolder::Absent => false,
        };
        // A copy of an outer root hides the worker's own folders inside it. Outer roots come first, so their sources
        // are already chosen.
        let mut earlier_roots = files.roots.iter().zip(&sources);
        let is_hidden = earlier_roots
            .any(|(outer, source)| *source == Source::Copy && root.path.starts_with(&outer.root.path));
        // A root that has a substitute uses it if a copy would not work, or if the client sends no files.
        let must_substitute =
            has_substitute(root, parsed) && (cannot_copy_environment || files.tree.is_none());

        sources.push(if wants_workers_environment && root.role == Role::Environment {
            Source::Substitute
        } else if own_folder_is_usable && !is_hidden {
            Source::Own
        } else if must_substitute {
            Source::Substitute
        } else {
            Source::Copy
        });
    }
    sources
}

/// Whether the worker may use its own environment for this root even without `--workers-environment`.
pub fn has_substitute(root: &Root, parsed: Option<&ParsedBatch>) -> bool {
    let Some(parsed) = parsed else { return false };
    match (parsed.runner, root.role) {
        // For pytest, the worker's packages are compared with the client's later. Nextest can build the programs again
        // from the client's sources.
        (Runner::Pytest, Role::Environment) | (Runner::Nextest, Role::Programs) => true,
        // Node.js packages can't be compared, so substitute them only if the client's packages are for another
        // processor, and could not run here.
        (Runner::Command, Role::Environment) => {
            parsed.context.environment.architecture != std::env::consts::ARCH
        }
        _ => false,
    }
}

/// Says how the worker's own folder differs from the client's.
pub fn difference(
    files: &Files,
    summary: &RootSummary,
    own_folder: &OwnFolder,
    parsed: Option<&ParsedBatch>,
) -> String {
    let root = &summary.root;
    let path = root.path.display();
    let hint = match root.role {
        Role::Environment => "; to use the workers' packages anyway, pass --workers-environment",
        Role::Programs => "; it needs the programs that were built where the run was started",
        Role::Project | Role::Source => "",
    };
    let contents = match (own_folder, &summary.contents) {
        (OwnFolder::Different, Some(contents)) => contents,
        (OwnFolder::NotCompared, _) => return format!("its {path} can't be compared with yours"),
        _ => {
            return process::why_folder_is_unusable(&root.path)
                .unwrap_or_else(|| format!("it lacks the files of {path}"))
                + hint;
        }
    };

    // Give the most precise explanation that is available: git's, a file that differs, or the newest file.
    if root.role == Role::Project
        && let Some(parsed) = parsed
        && checkout::of(&root.path).is_some()
        && let Some(seen_by_git) = difference_in_git(parsed)
    {
        return seen_by_git;
    }
    if let Some(file) = compare::sample_that_differs(root, contents) {
        return format!("its {path} has other files than yours, such as {file}{hint}");
    }
    let newest = compare::newest_own_file(files, root)
        .map(|file| format!(" (the newest there is {})", file.display()));
    format!("its {path} has other files than yours{}{hint}", newest.unwrap_or_default())
}

/// The difference in commit, submodules or edits, if the client's project is a checkout.
pub fn difference_in_git(parsed: &ParsedBatch) -> Option<String> {
    let fingerprints = parsed.context.fingerprints.as_ref();
    // Count an edit that only the worker has as a difference. A later check would put it down to the run's tests.
    let is_first_check_of_run = true;
    checkout::difference(
        Path::new(&parsed.batch.cwd),
        parsed.batch.checkout.as_ref()?,
        fingerprints,
        is_first_check_of_run,
    )
}
