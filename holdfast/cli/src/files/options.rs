//! The options that choose which files are sent.

use super::Sources;
use crate::CliError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use trees::snapshot::Limits;
use trees::{Role, Root, Rules, Selection};

const DEFAULT_MAX_MB: u64 = 2048;
const DEFAULT_MAX_FILES: u64 = 500_000;

#[derive(Debug, Clone, PartialEq, clap::Args, Serialize, Deserialize)]
#[serde(default)]
pub struct FileOptions {
    /// Also send this file or folder, although git ignores it or it lies outside the project. It may be a pattern with * or **.
    #[arg(long, value_name = "PATH", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    include: Vec<String>,
    /// Neither send nor compare this file or folder. It may be a pattern with * or **.
    #[arg(long, value_name = "PATH", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    exclude: Vec<String>,
    /// Print the files that would be sent, and exit. This needs no cluster.
    #[arg(long)]
    #[serde(skip)]
    pub list_files: bool,
    /// Refuse to send more than this, in MiB before compression.
    #[arg(long, default_value_t = DEFAULT_MAX_MB, value_name = "MIB")]
    max_send_mb: u64,
    /// Refuse to send more files than this.
    #[arg(long, default_value_t = DEFAULT_MAX_FILES, value_name = "COUNT")]
    max_send_files: u64,
}

impl Default for FileOptions {
    fn default() -> FileOptions {
        FileOptions {
            include: Vec::new(),
            exclude: Vec::new(),
            list_files: false,
            max_send_mb: DEFAULT_MAX_MB,
            max_send_files: DEFAULT_MAX_FILES,
        }
    }
}

impl FileOptions {
    /// Returns the most bytes and files that a run may send.
    pub fn limits(&self) -> Limits {
        Limits { bytes: self.max_send_mb.saturating_mul(1 << 20), files: self.max_send_files }
    }

    /// Whether a path or pattern given to `--include` or `--exclude` matches a file or folder, relative to `cwd`.
    pub fn matches_something(cwd: &Path, given: &str) -> bool {
        glob::glob(&absolute_pattern(cwd, given)).is_ok_and(|mut found| found.next().is_some())
            || cwd.join(given).symlink_metadata().is_ok()
    }

    /// Adds the patterns to the rules, and a root for whatever is included from outside the project.
    pub(super) fn apply(&self, cwd: &Path, sources: &mut Sources) -> Result<(), CliError> {
        for given in &self.exclude {
            sources.rules.exclude.push(checked_pattern("--exclude", cwd, given)?);
        }

        // An included folder outside the project becomes a root. Single files are collected by their folder, which
        // becomes a root with only those files.
        let mut outside_files: BTreeMap<PathBuf, Vec<PathBuf>> = BTreeMap::new();
        for given in &self.include {
            let pattern = checked_pattern("--include", cwd, given)?;
            if !FileOptions::matches_something(cwd, given) {
                return Err(CliError::Usage(format!(
                    "--include {given:?}: there is no such file or folder in {}",
                    cwd.display()
                )));
            }

            let found = glob::glob(&pattern).into_iter().flatten().flatten();
            for path in found.filter(|path| !path.starts_with(&sources.project)) {
                if let Some(folder) = path.parent()
                    && let Some(name) = path.file_name()
                    && !path.is_dir()
                {
                    outside_files.entry(folder.to_owned()).or_default().push(name.into());
                } else {
                    sources.roots.push(Root::new(path, Role::Source, Selection::Source));
                }
            }
            sources.rules.include.push(pattern);
        }

        for (folder, names) in outside_files {
            if folder.parent().is_none() {
                return Err(CliError::Usage(
                    "--include: a file directly in / can't be sent; move it into a folder".into(),
                ));
            }
            sources.roots.push(Root::new(folder, Role::Source, Selection::Named(names)));
        }
        Ok(())
    }
}

/// Returns the absolute pattern for a value of `option`, or a usage error if the pattern is invalid.
fn checked_pattern(option: &str, cwd: &Path, given: &str) -> Result<String, CliError> {
    let pattern = absolute_pattern(cwd, given);
    match glob::Pattern::new(&pattern) {
        Ok(_) => Ok(pattern),
        Err(error) => {
            Err(CliError::Usage(format!("{option} {given:?} is not a valid pattern: {}", error.msg)))
        }
    }
}

/// Turns a path or pattern that is relative to `cwd` into an absolute pattern.
///
/// A path that exists is taken literally, so a file such as `pages/[id].js` needs no escaping.
fn absolute_pattern(cwd: &Path, given: &str) -> String {
    let is_literal = cwd.join(given).symlink_metadata().is_ok();
    let relative = if is_literal { Rules::literal(Path::new(given)) } else { given.to_owned() };
    let absolute = Path::new(&Rules::literal(cwd)).join(relative);
    without_dots(&absolute).to_string_lossy().into_owned()
}

/// Resolves `.` and `..` without looking at the file system.
pub(super) fn without_dots(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            plain.pop();
        } else {
            plain.push(part);
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_relative_to_the_working_folder_and_outside_ones_become_roots() {
        let folder = tempfile::tempdir().unwrap();
        let top = folder.path().join("shop[1]");
        for name in ["shop[1]/setup.py", "shop[1]/tests/[id].js", "shared/lib.py", "keys/a.pem"] {
            std::fs::create_dir_all(folder.path().join(name).parent().unwrap()).unwrap();
            std::fs::write(folder.path().join(name), "").unwrap();
        }
        let with = |include: &[&str]| {
            let include = include.iter().map(|path| path.to_string()).collect();
            Sources::of(&top.join("tests"), &FileOptions { include, ..FileOptions::default() })
        };

        let sources = with(&["./[id].js", "../../shared/", "../../keys/*.pem"]).unwrap();
        let paths: Vec<&Path> = sources.roots.iter().map(|root| root.path.as_path()).collect();
        assert_eq!(paths, [&top, &folder.path().join("shared"), &folder.path().join("keys")]);
        assert_eq!(sources.rules.include[0], Rules::literal(&top.join("tests/[id].js")));
        assert!(with(&["typo"]).unwrap_err().to_string().contains("no such file or folder"));
        assert!(with(&["a**b"]).unwrap_err().to_string().contains("not a valid pattern"));
    }
}
