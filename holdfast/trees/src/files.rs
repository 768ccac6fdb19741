//! PURE. What a task says about its files, in the variable `HOLDFAST_FILES`.
//!
//! It is a variable because earlier releases refuse unknown fields in a task. It is part of the log, so it holds
//! only paths, counts and hashes.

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

/// What a root is for. This decides what a worker does if it has other files there and can't use a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The project in which the run was started. Nothing can take its place.
    Project,
    /// More code under test, such as an editable install. Nothing can take its place either.
    Source,
    /// Installed packages or an interpreter. The worker's own may do.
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
    /// The same, for a list that is too long for a task: this file in the root has it, as JSON.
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

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// The number of files, links and empty folders.
    pub entries: u64,
    pub bytes: u64,
    /// Covers the names, contents and executable bits of the files and links. Empty folders are left out, because git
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
    /// The client's id of the run. Tasks with the same description share one copy.
    pub run: String,
    /// The tree that a worker may fetch. None if nothing will be sent.
    pub tree: Option<PieceId>,
    /// Sorted by path, so a root comes before those inside it.
    pub roots: Vec<RootSummary>,
    pub rules: Rules,
    /// A file that the client wrote for this run. A worker that sees it has the client's very own project folder.
    pub proof: Option<PathBuf>,
    /// Whether a worker may use its own folder for a root that was not listed.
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
    pub fn of(env: &BTreeMap<String, String>) -> Result<Option<Files>, FilesError> {
        let Some(text) = env.get(api::tree::VARIABLE) else { return Ok(None) };
        let files: Files = serde_json::from_str(text)?;

        let mut previous: Option<&Path> = None;
        for summary in &files.roots {
            let path = summary.root.path.as_path();
            let is_plain = path.is_absolute() && !path.components().any(|part| part == Component::ParentDir);
            let would_replace_everything = path.parent().is_none() && summary.contents.is_some();
            if !is_plain || would_replace_everything || previous.is_some_and(|previous| previous >= path) {
                return Err(FilesError::BadRoot(path.to_owned()));
            }
            previous = Some(path);
        }
        Ok(Some(files))
    }

    /// The variable that carries it.
    pub fn variable(&self) -> (String, String) {
        (api::tree::VARIABLE.to_owned(), serde_json::json!(self).to_string())
    }

    /// The roots that lie inside this one, relative to it.
    pub fn roots_inside(&self, outer: &Root) -> Vec<PathBuf> {
        outer.roots_inside(self.roots.iter().map(|summary| &summary.root))
    }
}

impl Root {
    pub fn new(path: impl Into<PathBuf>, role: Role, selection: Selection) -> Root {
        Root { path: path.into(), role, selection }
    }

    /// Whether only files that were chosen one by one belong to it.
    pub fn names_its_files(&self) -> bool {
        matches!(self.selection, Selection::Named(_) | Selection::NamedIn(_))
    }

    /// Those of `all` that lie inside this root, relative to it. Their files are not this root's.
    pub(crate) fn roots_inside<'a>(&self, all: impl IntoIterator<Item = &'a Root>) -> Vec<PathBuf> {
        let relative = all.into_iter().filter_map(|other| other.path.strip_prefix(&self.path).ok());
        relative.filter(|path| !path.as_os_str().is_empty()).map(Path::to_owned).collect()
    }
}
