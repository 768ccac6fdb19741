//! PURE. The description of a run's files, which each task carries in the environment variable `HOLDFAST_FILES`.
//!
//! The description travels in a variable because earlier releases refuse unknown fields in a task. It holds only paths,
//! counts and hashes, because tasks are stored in the Raft log, which no file of a project may enter.
//!
//! All files of a run together are its *tree*. A tree consists of one or more [`Root`]s.

use crate::Rules;
use pieces::PieceId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// A folder of the client that a run needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Root {
    /// The absolute path, which is the same on the client and for the tests.
    pub path: PathBuf,
    pub role: Role,
    pub selection: Selection,
}

/// What a root is for. The role matters if a worker can't use a copy of the root, and its own folder at that path
/// has different files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The project in which the run was started. A worker must not use other files in its place.
    Project,
    /// More code under test, such as an editable install. A worker must not use other files in its place.
    Source,
    /// Installed packages or an interpreter. The worker's own installation may be good enough.
    Environment,
    /// Test programs that were built on the client.
    Programs,
}

/// Which files of a root belong to the tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Selection {
    /// What git tracks or would track, and ignored modules such as a generated `_version.py`.
    Source,
    /// Everything except Python's bytecode.
    Everything,
    /// These files and folders, relative to the root.
    Named(Vec<PathBuf>),
    /// The files and folders that this JSON file in the root lists. It serves lists that are too long for a task.
    NamedIn(PathBuf),
}

/// A root, and what the client found in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootSummary {
    #[serde(flatten)]
    pub root: Root,
    /// None for a home folder, which is never listed.
    pub contents: Option<Contents>,
}

/// The size and fingerprint of a root's files, with which a worker compares its own folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// The number of files, links and empty folders.
    pub entries: u64,
    pub bytes: u64,
    /// A hash of the names, contents and executable bits of the files and links. Empty folders are left out, because git
    /// leaves them behind in one checkout and not in another.
    pub digest: PieceId,
    /// The hashes of a few files that changed last. With them, a worker that can't fetch the tree can usually still
    /// name a file that differs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub newest: BTreeMap<String, PieceId>,
}

/// The files of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Files {
    /// The client's id of the run. On a worker, the tasks of one run share their copy of the files.
    pub run: String,
    /// The tree that a worker may fetch. None if nothing will be sent.
    pub tree: Option<PieceId>,
    /// The roots are sorted by path, so a root comes before those inside it.
    pub roots: Vec<RootSummary>,
    /// The patterns of `--include` and `--exclude`, with which the client listed the roots.
    pub rules: Rules,
    /// A file that the client wrote for this run. A worker that sees the file shares the client's project folder.
    pub proof: Option<PathBuf>,
    /// Whether a worker may use its own folder for a root whose files the client has not listed, such as a home folder.
    pub trusts_unlisted: bool,
}

/// Why a task's description of its files can't be used.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    #[error("HOLDFAST_FILES of this task can't be read: {0}; if its client is newer, upgrade this worker")]
    Unreadable(#[from] serde_json::Error),
    #[error(
        "HOLDFAST_FILES of this task names the folder {0:?} twice, out of order, or not by a plain absolute path"
    )]
    BadRoot(PathBuf),
}

impl Files {
    /// Reads the description from a task's variables, if it is there.
    pub fn from_env(env: &BTreeMap<String, String>) -> Result<Option<Files>, FilesError> {
        let Some(text) = env.get(api::tree::VARIABLE) else { return Ok(None) };
        let files: Files = serde_json::from_str(text)?;

        // A worker writes and mounts at these paths, so it checks them first.
        let mut previous: Option<&Path> = None;
        for summary in &files.roots {
            let path = summary.root.path.as_path();
            let is_plain = path.is_absolute() && !path.components().any(|part| part == Component::ParentDir);
            // A listed root may be replaced by a copy, which must never happen to `/`.
            let would_replace_everything = path.parent().is_none() && summary.contents.is_some();
            let is_out_of_order = previous.is_some_and(|previous| previous >= path);
            if !is_plain || would_replace_everything || is_out_of_order {
                return Err(FilesError::BadRoot(path.to_owned()));
            }
            previous = Some(path);
        }
        Ok(Some(files))
    }

    /// Returns the name and value of the variable that carries this description.
    pub fn variable(&self) -> (String, String) {
        (api::tree::VARIABLE.to_owned(), serde_json::json!(self).to_string())
    }

    /// Returns the paths of the roots that lie inside `outer`, relative to `outer`.
    pub fn roots_inside(&self, outer: &Root) -> Vec<PathBuf> {
        outer.roots_inside(self.roots.iter().map(|summary| &summary.root))
    }
}

impl Root {
    pub fn new(path: impl Into<PathBuf>, role: Role, selection: Selection) -> Root {
        Root { path: path.into(), role, selection }
    }

    /// Whether the root consists only of files and folders that were chosen by name.
    pub fn names_its_files(&self) -> bool {
        matches!(self.selection, Selection::Named(_) | Selection::NamedIn(_))
    }

    /// Returns the relative paths of the roots in `all` that lie inside this root. Their files don't belong to this root.
    pub(crate) fn roots_inside<'a>(&self, all: impl IntoIterator<Item = &'a Root>) -> Vec<PathBuf> {
        let relative = all.into_iter().filter_map(|other| other.path.strip_prefix(&self.path).ok());
        relative.filter(|path| !path.as_os_str().is_empty()).map(Path::to_owned).collect()
    }
}
