//! The options that choose which files are sent.

use super::Sources;
use super::exclusions::Exclusion;
use crate::project::{Settings, leads_outside};
use cli_base::CliError;
use serde::{Deserialize, Serialize};
use std::path::{Component, Path, PathBuf};
use trees::snapshot::Limits;
use trees::{GitPatterns, Role, Root, Rules, Selection};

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

    /// Makes the paths independent of `cwd`, for a run that starts in another folder.
    pub fn make_absolute(&mut self, cwd: &Path) {
        for given in self.include.iter_mut().chain(&mut self.exclude) {
            *given = absolute_pattern(cwd, given);
        }
    }

    /// Adds these options and the settings to the rules, and a root for whatever is included from outside the project.
    pub(super) fn apply(
        &self,
        cwd: &Path,
        settings: &Settings,
        sources: &mut Sources,
    ) -> Result<(), CliError> {
        for given in &self.exclude {
            let pattern = checked_pattern("--exclude", cwd, given)?;
            sources.exclusions.push(Exclusion::of_path(given, None, cwd, pattern.clone()));
            sources.rules.exclude.push(pattern);
        }
        for given in &self.include {
            sources.rules.include.push(checked_pattern("--include", cwd, given)?);
            if !FileOptions::matches_something(cwd, given) {
                return Err(CliError::Usage(format!(
                    "--include {given:?}: there is no such file or folder in {}",
                    cwd.display()
                )));
            }
        }
        apply_settings(settings, sources);
        sources.users_rules.clone_from(&sources.rules);

        let patterns = sources.rules.include.iter();
        let mut included =
            Vec::from_iter(patterns.flat_map(|pattern| glob::glob(pattern)).flatten().flatten());
        included.sort();
        add_repository(&included, sources);
        for path in included {
            if !path.starts_with(&sources.project) {
                add_outside(path, sources)?;
            }
        }
        Ok(())
    }
}

/// Adds the patterns of the project's settings to the rules.
fn apply_settings(settings: &Settings, sources: &mut Sources) {
    let Some((file, folder)) = settings.file.as_deref().zip(settings.folder()) else { return };
    let outside = |given: &str| match (given.strip_prefix("~/"), std::env::var_os("HOME")) {
        (Some(rest), Some(home)) => absolute_pattern(Path::new(&home), rest),
        _ => absolute_pattern(folder, given),
    };
    let rules = &mut sources.rules;
    rules.project.folder = folder.to_owned();
    rules.also_excluded.clone_from(&settings.excluded_above);

    // The exclusions come first, so that only `--include` overrides them.
    for given in &settings.exclude {
        if !leads_outside(given) {
            rules.project.exclude.push(given.clone());
            if !given.starts_with('!') {
                sources.exclusions.push(Exclusion::of_settings(given, file, folder));
            }
        } else if !rules.include.contains(&outside(given)) {
            rules.exclude.push(outside(given));
            sources.exclusions.push(Exclusion::of_path(given, Some(file), folder, outside(given)));
        }
    }

    // A pattern may match nothing. A plain run in this checkout then lacks the files too.
    for given in &settings.include {
        if leads_outside(given) {
            rules.include.push(outside(given));
        } else {
            rules.project.include.push(given.clone());
        }
    }
}

/// In a linked work tree or a submodule, `.git` only points to the repository. Including it then adds the repository.
fn add_repository(included: &[PathBuf], sources: &mut Sources) {
    let pointer = sources.project.join(".git");
    let settings = &sources.rules.project;
    let is_included = included.contains(&pointer)
        || GitPatterns::new(&settings.folder, &settings.include).matches(&pointer, true);

    if is_included
        && pointer.is_file()
        && !trees::Exclusions::of(&sources.rules).cover(&pointer, false)
        && let Some(repository) = trees::common_git_folder(&sources.project)
    {
        sources.rules.include.push(Rules::literal(&pointer));
        sources.add_root(Root::new(without_dots(&repository), Role::Source, Selection::Everything));
    }
}

/// Adds an included file or folder that lies outside the project.
fn add_outside(path: PathBuf, sources: &mut Sources) -> Result<(), CliError> {
    if !path.is_dir() {
        return sources.add_file(&path);
    }

    if runners::versions::is_installation(&path) {
        sources.add_root(Root::new(path, Role::Environment, Selection::Everything));
    } else {
        sources.add_root(Root::new(path, Role::Source, Selection::Source));
    }
    Ok(())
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
pub fn without_dots(path: &Path) -> PathBuf {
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
            Sources::of(
                &top.join("tests"),
                &FileOptions { include, ..FileOptions::default() },
                &Settings::default(),
            )
        };

        let sources = with(&["./[id].js", "../../shared/", "../../keys/*.pem"]).unwrap();
        let paths: Vec<&Path> = sources.roots.iter().map(|root| root.path.as_path()).collect();
        assert_eq!(paths, [&top, &folder.path().join("keys"), &folder.path().join("shared")]);
        assert_eq!(sources.rules.include[0], Rules::literal(&top.join("tests/[id].js")));
        assert!(with(&["typo"]).unwrap_err().to_string().contains("no such file or folder"));
        assert!(with(&["a**b"]).unwrap_err().to_string().contains("not a valid pattern"));
    }
}
