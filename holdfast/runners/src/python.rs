//! The Python environment of a pytest run: which folders make it up, and whether a worker may use its own environment
//! instead of the client's.
//!
//! pytest itself describes its environment, through our plugin. That way shims, wrappers and `.pth` files are all
//! taken into account, as in the real run.
//!
//! A *root* is a folder that the client offers to its workers.

use crate::needs::{Environment, Needs};
use crate::{ListRequest, Start, pytest};
use api::run::TestBatch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use trees::{Role, Root, Rules, Selection};

const DESCRIPTION_FILE: &str = "environment.json";
/// Packages that are not compared: every environment has its own versions of them, and tests hardly ever use them.
const INSTALLERS: [&str; 4] = ["pip", "setuptools", "uv", "wheel"];
/// The parts of an interpreter's folder that tests don't need. In conda's, `pkgs` and `envs` hold other environments.
const NOT_NEEDED: [&str; 7] =
    ["lib/python*/test", "lib/python*/config-*/*.a", "lib/*.a", "share/man", "share/doc", "pkgs", "envs"];
/// What belongs to a virtual environment itself.
const ENVIRONMENT_PARTS: [&str; 6] = ["bin", "include", "lib", "lib64", "pyvenv.cfg", "share"];
/// The most packages that one warning names.
const SHOWN_PACKAGES: usize = 3;

/// What two environments are compared by.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Python {
    /// The pytest script, behind any shim.
    pub program: PathBuf,
    /// Such as `3.12`.
    pub version: String,
    /// A file of the standard library, if the interpreter is the system's and so is not sent.
    pub system_library: Option<PathBuf>,
    /// The version of each installed package.
    pub packages: BTreeMap<String, String>,
    /// The file from which each of the project's top-level modules is imported.
    pub modules: BTreeMap<String, PathBuf>,
}

/// What the plugin writes.
#[derive(Deserialize)]
struct Description {
    python: Python,
    virtual_environment: Option<PathBuf>,
    /// The interpreter's folder under each of its names. Empty if it is the system's.
    interpreters: Vec<PathBuf>,
    /// Whether the packages in the interpreter's own `site-packages` are in use.
    uses_interpreters_packages: bool,
    /// Other folders with installed packages or their metadata.
    installed: Vec<PathBuf>,
    /// Editable installs, and the other folders of `sys.path`.
    sources: Vec<PathBuf>,
}

/// Why a worker's own environment would test other code than the client's. `own` is the worker's value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("it would import {name} from {}, and not from {}", .own.display(), .clients.display())]
    OtherInstall { name: String, own: PathBuf, clients: PathBuf },
    #[error("it has {name} {own}, and the run has {name} {clients}")]
    OtherVersion { name: String, own: String, clients: String },
}

/// The roots of the environment in which this request lists its tests. None if pytest does not get as far as loading
/// plugins; the listing then says why.
pub(crate) fn needs(request: &ListRequest, project: &Path) -> Option<Needs> {
    let folder = tempfile::Builder::new().prefix("holdfast-describe-").tempdir().ok()?;
    let start = pytest::describe_on_client(request, folder.path()).ok()?;
    let mut pytest = Command::new(&start.command[0]);
    pytest.args(&start.command[1..]).current_dir(&request.cwd);
    pytest.envs(request.variables.iter().cloned()).envs(start.env);
    pytest.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status().ok()?;
    read(folder.path()).map(|description| description.needs(project))
}

/// The process that describes a worker's environment, for [`described`] to read.
pub fn describe(batch: &TestBatch, program: &Path, clients: &Python, folder: &Path) -> io::Result<Start> {
    pytest::describe_on_worker(batch, program, clients.modules.keys().collect(), folder)
}

/// Reads the description that the process from [`describe`] has written into `folder`.
pub fn described(folder: &Path) -> Option<Python> {
    read(folder).map(|description| description.python)
}

fn read(folder: &Path) -> Option<Description> {
    serde_json::from_slice(&std::fs::read(folder.join(DESCRIPTION_FILE)).ok()?).ok()
}

impl Description {
    /// Returns the roots that make up this environment, and the patterns of files in them that are left out.
    fn needs(self, project: &Path) -> Needs {
        let environment_root = |path: &PathBuf| {
            // After `python -m venv ~/work`, the environment's folder also holds the user's other projects.
            let parts = Selection::Named(ENVIRONMENT_PARTS.map(PathBuf::from).into());
            let selection = if project.starts_with(path) { parts } else { Selection::Everything };
            Root::new(path, Role::Environment, selection)
        };
        let environments = self.virtual_environment.iter().chain(&self.interpreters).chain(&self.installed);
        let mut roots: Vec<Root> = environments.map(environment_root).collect();

        // A source folder needs its own root if it lies outside the project and outside every earlier source folder. A
        // folder inside one of those is sent with it, and needs its own root only if git ignores it there.
        let mut sources = self.sources;
        sources.sort();
        let mut tops = vec![project.to_owned()];
        for source in sources {
            let top = tops.iter().rfind(|top| source.starts_with(top));
            if top.is_none() {
                roots.push(Root::new(&source, Role::Source, Selection::Source));
                tops.push(source);
            } else if top.is_some_and(|top| trees::is_ignored(top, &source)) {
                roots.push(Root::new(source, Role::Source, Selection::Everything));
            }
        }

        let unused_packages = (!self.uses_interpreters_packages).then_some("lib/python*/site-packages");
        // Leave out the `.git` folders of pip's checkouts in `src`, because a repository's URL may contain a token.
        let checkouts =
            self.virtual_environment.iter().map(|path| format!("{}/src/*/.git", Rules::literal(path)));
        let mut exclude: Vec<String> = checkouts.collect();
        for interpreter in &self.interpreters {
            let parts = NOT_NEEDED.into_iter().chain(unused_packages);
            exclude.extend(parts.map(|part| format!("{}/{part}", Rules::literal(interpreter))));
        }
        Needs {
            roots,
            exclude,
            environment: Environment { python: Some(self.python), ..Environment::default() },
        }
    }
}

impl Python {
    /// Compares a worker's environment with this one, the client's. Returns warnings about smaller differences.
    pub fn compare(&self, worker: &Python) -> Result<Vec<String>, Conflict> {
        for (name, clients) in &self.modules {
            if let Some(own) = worker.modules.get(name).filter(|own| *own != clients) {
                return Err(Conflict::OtherInstall {
                    name: name.clone(),
                    own: own.clone(),
                    clients: clients.clone(),
                });
            }
        }
        for (name, clients) in self.compared_packages() {
            if let Some(own) = worker.packages.get(name).filter(|own| *own != clients) {
                return Err(Conflict::OtherVersion {
                    name: name.clone(),
                    own: own.clone(),
                    clients: clients.clone(),
                });
            }
        }

        let mut warnings = Vec::new();
        if worker.version != self.version {
            warnings.push(format!("has Python {}, and the run has {}", worker.version, self.version));
        }
        warnings.extend(
            self.packages_lacking_in(worker).map(|names| format!("lacks the Python packages {names}")),
        );
        warnings.extend(
            worker.packages_lacking_in(self).map(|names| format!("also has the Python packages {names}")),
        );
        Ok(warnings)
    }

    fn compared_packages(&self) -> impl Iterator<Item = (&String, &String)> {
        self.packages.iter().filter(|(name, _)| !INSTALLERS.contains(&name.as_str()))
    }

    /// Names, for a warning, the packages that this environment has and `other` lacks.
    fn packages_lacking_in(&self, other: &Python) -> Option<String> {
        let names = self.compared_packages().map(|(name, _)| name.as_str());
        let lacking: Vec<&str> = names.filter(|name| !other.packages.contains_key(*name)).collect();
        match lacking.len() {
            0 => None,
            1..=SHOWN_PACKAGES => Some(lacking.join(", ")),
            count => {
                Some(format!("{} and {} more", lacking[..SHOWN_PACKAGES].join(", "), count - SHOWN_PACKAGES))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn python(packages: &str, shop: &str) -> Python {
        let pairs = packages.split(' ').filter_map(|pair| pair.split_once('='));
        Python {
            packages: pairs.map(|(name, version)| (name.into(), version.into())).collect(),
            modules: [("shop".into(), shop.into())].into(),
            ..Python::default()
        }
    }

    #[test]
    fn other_code_is_a_conflict_and_other_packages_are_a_warning() {
        let client = python("pip=25 rates=2 six=1", "/p/src/shop.py");
        let compare = |packages, shop| client.compare(&python(packages, shop)).map_err(|it| it.to_string());
        assert_eq!(compare("pip=23 rates=2 six=1", "/p/src/shop.py"), Ok(Vec::new()));
        assert_eq!(
            compare("rates=2 toml=1", "/p/src/shop.py").unwrap(),
            ["lacks the Python packages six", "also has the Python packages toml"]
        );
        assert_eq!(
            compare("rates=1", "/p/src/shop.py").unwrap_err(),
            "it has rates 1, and the run has rates 2"
        );
        assert!(
            compare("rates=2", "/venv/shop.py")
                .unwrap_err()
                .starts_with("it would import shop from /venv/shop.py")
        );
    }
}
