//! The Python environment of a pytest run: which folders make it up, and whether a worker may use its own environment
//! instead of the client's.
//!
//! To learn about an environment, we start pytest in it, and our plugin writes a *description* of the environment to a
//! file. That way shims, wrappers and `.pth` files are all taken into account, as in the real run.
//!
//! A *root* is a folder that the client offers to its workers.

use crate::needs::{Environment, Needs};
use crate::{ListRequest, Start, pytest};
use api::run::TestBatch;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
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

/// The facts about an environment that the client sends to the workers, which compare them with their own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Python {
    /// The pytest script, behind any shim.
    pub program: PathBuf,
    /// Such as `3.12`.
    pub version: String,
    /// A file of the standard library. Set only for the system's interpreter, which the client does not send. A worker
    /// checks that it has this file.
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
    /// The paths of the interpreter's folder. There are several if symbolic links lead to that folder, and none for
    /// the system's interpreter.
    interpreters: Vec<PathBuf>,
    /// Whether the packages in the interpreter's own `site-packages` are in use.
    uses_interpreters_packages: bool,
    /// Other folders with installed packages or their metadata.
    installed: Vec<PathBuf>,
    /// Editable installs, and the other folders of `sys.path`.
    sources: Vec<PathBuf>,
    /// What Holdfast's own wheels have installed into this environment.
    holdfast_files: Vec<PathBuf>,
}

/// Why a worker's own environment would test other code than the client's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("it would import {name} from {}, and not from {}", .on_worker.display(), .on_client.display())]
    OtherInstall { name: String, on_worker: PathBuf, on_client: PathBuf },
    #[error("it has {name} {on_worker}, and the run has {name} {on_client}")]
    OtherVersion { name: String, on_worker: String, on_client: String },
}

/// Runs pytest on the client to describe its environment, and returns what the workers need of that environment.
///
/// Returns `None` if pytest fails before it loads its plugins. Listing the tests then fails too, and reports why.
pub(crate) fn needs(request: &ListRequest, project: &Path) -> Option<Needs> {
    let folder = tempfile::Builder::new().prefix("holdfast-describe-").tempdir().ok()?;
    let start = pytest::describe_on_client(request, folder.path()).ok()?;
    let mut pytest = Command::new(&start.command[0]);
    pytest.args(&start.command[1..]).current_dir(&request.cwd);
    pytest.envs(request.variables.iter().cloned()).envs(start.env);
    pytest.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status().ok()?;
    read_description(folder.path()).map(|description| description.into_needs(project))
}

/// Returns how to start the process that writes the description of a worker's environment into `folder`. Once that
/// process has ended, [`described`] reads the result. `client` is the client's environment.
pub fn describe(batch: &TestBatch, program: &Path, client: &Python, folder: &Path) -> io::Result<Start> {
    pytest::describe_on_worker(batch, program, client.modules.keys().collect(), folder)
}

/// Reads the description that the process from [`describe`] has written into `folder`.
pub fn described(folder: &Path) -> Option<Python> {
    read_description(folder).map(|description| description.python)
}

fn read_description(folder: &Path) -> Option<Description> {
    serde_json::from_slice(&std::fs::read(folder.join(DESCRIPTION_FILE)).ok()?).ok()
}

/// Returns the files and folders at the top of `folder` that an installer has recorded as its own.
fn packages_in(folder: &Path) -> BTreeSet<PathBuf> {
    let records = glob::glob(&format!("{}/*.dist-info/RECORD", Rules::literal(folder)));
    let mut packages = BTreeSet::new();
    for record in records.into_iter().flatten().flatten() {
        let text = std::fs::read_to_string(record).unwrap_or_default();
        let names = text.lines().filter_map(|line| line.split(['/', ',']).next());
        packages.extend(
            names.filter(|name| !["", ".", "..", "__pycache__"].contains(name)).map(|name| folder.join(name)),
        );
    }
    packages
}

/// Returns the `pytest` script that belongs to this interpreter, and so behaves like `python -m pytest`.
pub fn pytest_of(python: &Path, cwd: &Path) -> Option<PathBuf> {
    // Prints the real interpreter, and then its folders of scripts.
    // Debian's own packages put their scripts beside the interpreter, where pip does not.
    const SCRIPT_FOLDERS: &str = "import os, site, sys, sysconfig
print(os.path.realpath(sys.executable))
if site.ENABLE_USER_SITE: print(os.path.join(site.USER_BASE, 'bin'))
print(sysconfig.get_path('scripts'), os.path.dirname(sys.executable), sep='\\n')";
    let answer =
        Command::new(python).args(["-c", SCRIPT_FOLDERS]).current_dir(cwd).stdin(Stdio::null()).output();
    let answer = String::from_utf8(answer.ok()?.stdout).ok()?;
    let mut lines = answer.lines();
    let real_python = Path::new(lines.next()?);

    // Several interpreters can share a folder of scripts, such as ~/.local/bin. The first line names a script's own.
    let is_of_this_python = |script: &PathBuf| {
        let Ok(text) = std::fs::read_to_string(script) else { return false };
        let named =
            text.strip_prefix("#!").and_then(|rest| rest.split_whitespace().next()).unwrap_or_default();
        !named.contains("python") || Path::new(named).canonicalize().is_ok_and(|named| named == real_python)
    };
    lines.map(|folder| Path::new(folder).join("pytest")).find(is_of_this_python)
}

impl Description {
    /// Returns the roots that make up this environment, and the patterns of files in them that are left out.
    fn into_needs(mut self, project: &Path) -> Needs {
        // After `pip install -t api`, packages lie beside the project's own code and secrets. Such a folder stays a part
        // of the project, and only the packages are added to what git would track.
        let mut include = Vec::new();
        self.installed.retain(|folder| {
            let is_of_project = folder.starts_with(project) && !trees::is_ignored(project, folder);
            let packages = if is_of_project { packages_in(folder) } else { BTreeSet::new() };
            include.extend(packages.iter().map(|package| Rules::literal(package)));
            packages.is_empty()
        });

        let mut roots = self.environment_roots(project);
        roots.extend(self.source_roots(project));
        let exclude = self.excluded_patterns();

        let environment = Environment { python: Some(self.python), ..Environment::default() };
        Needs { roots, exclude, include, environment, ..Needs::default() }
    }

    /// Returns the roots for the virtual environment, the interpreter and the other folders with installed packages.
    fn environment_roots(&self, project: &Path) -> Vec<Root> {
        let mut roots = Vec::new();
        for folder in self.virtual_environment.iter().chain(&self.interpreters).chain(&self.installed) {
            // A folder that contains the project, as after `python -m venv ~/work`, may also hold the user's other
            // projects. So only the environment's own parts are sent from it.
            let selection = if project.starts_with(folder) {
                Selection::Named(ENVIRONMENT_PARTS.map(PathBuf::from).into())
            } else {
                Selection::Everything
            };
            roots.push(Root::new(folder, Role::Environment, selection));
        }
        roots
    }

    /// Returns a root for each source folder that would not be sent as a part of the project or of another source
    /// folder.
    fn source_roots(&self, project: &Path) -> Vec<Root> {
        // Sorting puts each folder before the folders inside it.
        let mut sources = self.sources.clone();
        sources.sort();

        let mut roots = Vec::new();
        let mut sent_folders = vec![project.to_owned()];
        for source in sources {
            if let Some(outer) = sent_folders.iter().rfind(|sent| source.starts_with(sent)) {
                // The source is sent with the outer folder, unless git ignores it there.
                if trees::is_ignored(outer, &source) {
                    roots.push(Root::new(source, Role::Source, Selection::Everything));
                }
            } else {
                roots.push(Root::new(&source, Role::Source, Selection::Source));
                sent_folders.push(source);
            }
        }
        roots
    }

    /// Returns the patterns of the files in the environment that are not sent.
    fn excluded_patterns(&self) -> Vec<String> {
        let mut patterns: Vec<String> = self.holdfast_files.iter().map(|file| Rules::literal(file)).collect();

        // Leave out the `.git` folders of pip's checkouts in `src`, because a repository's URL may contain a token.
        if let Some(folder) = &self.virtual_environment {
            patterns.push(format!("{}/src/*/.git", Rules::literal(folder)));
        }

        let mut unused_parts = NOT_NEEDED.to_vec();
        if !self.uses_interpreters_packages {
            unused_parts.push("lib/python*/site-packages");
        }
        for interpreter in &self.interpreters {
            for part in &unused_parts {
                patterns.push(format!("{}/{part}", Rules::literal(interpreter)));
            }
        }
        patterns
    }
}

impl Python {
    /// Compares a worker's environment with this one, the client's. Fails if the worker would test other code.
    /// Otherwise returns a warning for each smaller difference.
    pub fn compare(&self, worker: &Python) -> Result<Vec<String>, Conflict> {
        for (name, on_client) in &self.modules {
            if let Some(on_worker) = worker.modules.get(name)
                && on_worker != on_client
            {
                return Err(Conflict::OtherInstall {
                    name: name.clone(),
                    on_worker: on_worker.clone(),
                    on_client: on_client.clone(),
                });
            }
        }
        for (name, on_client) in self.compared_packages() {
            if let Some(on_worker) = worker.packages.get(name)
                && on_worker != on_client
            {
                return Err(Conflict::OtherVersion {
                    name: name.clone(),
                    on_worker: on_worker.clone(),
                    on_client: on_client.clone(),
                });
            }
        }

        let mut warnings = Vec::new();
        if worker.version != self.version {
            warnings.push(format!("has Python {}, and the run has {}", worker.version, self.version));
        }
        if let Some(names) = self.packages_lacking_in(worker) {
            warnings.push(format!("lacks the Python packages {names}"));
        }
        if let Some(names) = worker.packages_lacking_in(self) {
            warnings.push(format!("also has the Python packages {names}"));
        }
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
