//! A project's settings: its committed decisions about what a run sends, passes and brings back.
//!
//! They are in `holdfast.toml`, or under `[tool.holdfast]` in `pyproject.toml`. Options on the command line win.
//!
//! Invariant: the settings name no cluster and no token, so a checkout can't redirect a developer's login.

pub mod init;
mod misplaced;
mod parse;

use cli_base::{CliError, print};
use parse::Format;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use trees::ProjectPatterns;

pub const FILE_NAME: &str = "holdfast.toml";
/// What holds credentials in a home folder.
const CREDENTIALS: [&str; 11] = [
    ".aws",
    ".azure",
    ".config",
    ".docker",
    ".git-credentials",
    ".gnupg",
    ".kube",
    ".netrc",
    ".npmrc",
    ".pgpass",
    ".ssh",
];

/// The settings of a project. Each list has the meaning of the option with the same name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// The file that they were read from, or `None` if the project has none.
    pub file: Option<PathBuf>,
    /// The words that name the runner, such as `pytest` or `python -m pytest`.
    pub runner: Vec<String>,
    pub arguments: Vec<String>,
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    pub env: Vec<String>,
    pub leave_env: Vec<String>,
    pub any_version: Vec<String>,
    pub labels: Vec<(String, String)>,
    pub bring_back: Vec<String>,
    pub accept_skips: Vec<String>,
    pub strict: bool,
    pub reruns: Option<u8>,
    pub fail_on_flaky: bool,
    /// Patterns for the branches that should always be green, besides the remote's default.
    pub main_branches: Option<Vec<String>>,
    /// The exclusions of the settings in the folders above. They still apply, because the whole project is sent.
    pub excluded_above: Vec<ProjectPatterns>,
}

impl Settings {
    /// Reads the nearest settings between `cwd` and the top of its project.
    pub fn find(cwd: &Path) -> Result<Settings, CliError> {
        let top = trees::project::top_of(cwd);
        let mut nearest: Option<Settings> = None;
        for folder in cwd.ancestors().take_while(|folder| folder.starts_with(&top)) {
            if let Some(misplaced) = misplaced::find(folder) {
                return Err(CliError::Usage(print::name(&misplaced)));
            }

            let own = read(&folder.join(FILE_NAME), Format::Own)?;
            let in_pyproject = read(&folder.join("pyproject.toml"), Format::Pyproject)?;
            if own.is_some() && in_pyproject.is_some() {
                return Err(CliError::Usage(format!(
                    "{} has both {FILE_NAME} and [tool.holdfast] in pyproject.toml: keep one of them",
                    folder.display()
                )));
            }

            let Some(found) = own.or(in_pyproject) else { continue };
            match &mut nearest {
                Some(nearest) => {
                    nearest.excluded_above.push(ProjectPatterns::excluding(folder, found.exclude))
                }
                None => nearest = Some(found),
            }
        }
        Ok(nearest.unwrap_or_default())
    }

    /// The folder that the patterns and arguments are relative to.
    pub fn folder(&self) -> Option<&Path> {
        self.file.as_deref()?.parent()
    }
}

/// Whether a pattern leaves the settings' folder. `.gitignore` can't say that, so it has the syntax of `--include`.
pub fn leads_outside(pattern: &str) -> bool {
    pattern.starts_with("../") || pattern.starts_with("~/")
}

/// Whether a path or pattern that leads out of the project may match a developer's credentials.
pub fn may_match_credentials(pattern: &str) -> bool {
    let mut names = pattern.split('/').filter(|name| !["~", ".", "..", ""].contains(name));
    let first = names.next().and_then(|name| glob::Pattern::new(name).ok());
    leads_outside(pattern) && first.is_some_and(|first| CREDENTIALS.iter().any(|name| first.matches(name)))
}

/// Returns `None` if the file is missing, or has no settings of ours.
fn read(file: &Path, format: Format) -> Result<Option<Settings>, CliError> {
    let text = match program::input::read_text(file) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(_) if format == Format::Pyproject && !may_have_our_table(file) => return Ok(None),
        Err(source) => return Err(CliError::Io { what: format!("reading {}", file.display()), source }),
    };

    match parse::settings(&text, format) {
        Ok(settings) => Ok(settings.map(|settings| Settings { file: Some(file.to_owned()), ..settings })),
        Err(mistake) => Err(CliError::Usage(print::name(&format!("{}, {mistake}", file.display())))),
    }
}

/// Whether a `pyproject.toml` that can't be decoded concerns us. If not, it is for its own tools to complain.
fn may_have_our_table(file: &Path) -> bool {
    let Ok(bytes) = std::fs::read(file) else { return false };
    String::from_utf8_lossy(&bytes).replace('\0', "").contains(parse::PYPROJECT_TABLE)
}
