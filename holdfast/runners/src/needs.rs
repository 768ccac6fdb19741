//! What a suite needs on a worker besides its project, and where a worker keeps all that.
//!
//! The *tree* of a run is the set of files that the client offers to its workers. It consists of *roots*: folders such
//! as the project or a virtual environment.

use crate::python::Python;
use crate::versions::Versions;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use trees::Root;

/// What a runner adds to the tree of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Needs {
    pub roots: Vec<Root>,
    /// Patterns of files in those roots that no test needs.
    pub exclude: Vec<String>,
    /// Patterns of ignored files in the project that belong to the environment.
    pub include: Vec<String>,
    /// Single files that the runner has read, and that may lie outside the project.
    pub files: Vec<PathBuf>,
    /// Files that are not sent although a test may need them, and that only the runner knows of.
    pub left_behind: Vec<PathBuf>,
    /// Variables that the tests need on a worker.
    pub variables: BTreeMap<String, String>,
    pub environment: Environment,
}

/// What a worker checks before it runs tests in the client's environment or in its own. Every batch carries this.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Environment {
    /// The client's processor, such as `x86_64`. Its programs and packages run on no other.
    pub architecture: String,
    /// Whether the user wants the workers' own environments, whatever they hold.
    pub is_workers_own: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub python: Option<Python>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prebuilt: Option<Prebuilt>,
    /// The client's versions of the programs that run the tests, and that are not sent.
    #[serde(skip_serializing_if = "Versions::is_empty")]
    pub versions: Versions,
}

/// What nextest needs to run the client's test programs without cargo.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prebuilt {
    pub nextest: PathBuf,
    pub binaries_metadata: PathBuf,
    pub cargo_metadata: PathBuf,
    /// The version of glibc that the programs were linked with. They may not start with an older one.
    pub glibc: Option<(u32, u32)>,
}

/// Where a worker finds the files of a run. The tests see each root at the path that it has on the client, but the
/// worker may keep the files in a private folder, called a copy. The default value is for a worker without copies.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// For each copied root, the path that the tests see and the path of the copy. A root comes before the roots inside
    /// it.
    pub copies: Vec<(PathBuf, PathBuf)>,
    /// Set if nextest runs the client's programs, instead of building its own.
    pub prebuilt: Option<Prebuilt>,
}

impl View {
    /// Returns the entry of `copies` for the innermost root that contains `path`, which is a path as the tests see it.
    pub fn copy_with(&self, path: &Path) -> Option<&(PathBuf, PathBuf)> {
        self.copies.iter().rfind(|(root, _)| path.starts_with(root))
    }

    /// Where the worker finds what the tests see at this path.
    pub fn locate(&self, path: &Path) -> PathBuf {
        match self.copy_with(path) {
            Some((root, copy)) => copy.join(path.strip_prefix(root).unwrap_or(path)),
            None => path.to_owned(),
        }
    }
}

/// The version of this machine's glibc; none if it has another C library.
pub fn glibc_version() -> Option<(u32, u32)> {
    let output = std::process::Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let mut numbers = text.trim().strip_prefix("glibc ")?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}
