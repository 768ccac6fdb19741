//! PURE. The patterns of `--include` and `--exclude`, and those of a project's settings.

use crate::GitPatterns;
use glob::{MatchOptions, Pattern};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// As in a shell, `*` stays within one folder.
const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

/// Patterns of absolute paths. A pattern that matches a folder covers everything in it, and `exclude` wins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rules {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// Files that the run itself writes, such as its report. They are not sent unless git tracks them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<String>,
    /// The patterns of the project's settings. If `include` or `exclude` matches an entry too, that wins.
    #[serde(skip_serializing_if = "ProjectPatterns::is_empty")]
    pub project: ProjectPatterns,
    /// Further lists of which only `exclude` counts, such as those of the settings in the folders above.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub also_excluded: Vec<ProjectPatterns>,
}

/// Patterns in the syntax of `.gitignore`, relative to `folder`. `exclude` wins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProjectPatterns {
    pub folder: PathBuf,
    pub include: Vec<String>,
    pub exclude: Vec<String>,
}

impl ProjectPatterns {
    pub fn excluding(folder: &Path, exclude: Vec<String>) -> ProjectPatterns {
        ProjectPatterns { folder: folder.to_owned(), include: Vec::new(), exclude }
    }

    fn is_empty(&self) -> bool {
        self.include.is_empty() && self.exclude.is_empty()
    }
}

/// One list of [`ProjectPatterns`], ready for a walk.
///
/// Only its anchored patterns reach into environments and tools' folders. Otherwise excluding `dist/` would break most
/// packages in `node_modules`, and including `*.mo` would pick files out of `.tox`.
pub(crate) struct ProjectList {
    pub all: GitPatterns,
    pub anchored: GitPatterns,
    /// The anchored patterns in the syntax of the options, which can tell whether a folder leads to a match.
    pub anchored_paths: Patterns,
    pub has_unanchored: bool,
}

impl ProjectList {
    pub fn new(folder: &Path, patterns: &[String]) -> ProjectList {
        let anchored: Vec<&String> =
            patterns.iter().filter(|pattern| GitPatterns::is_anchored(pattern)).collect();
        let as_path =
            |pattern: &&String| format!("{}/{}", Rules::literal(folder), as_option_pattern(pattern));
        ProjectList {
            all: GitPatterns::new(folder, patterns),
            anchored: GitPatterns::new(folder, &anchored),
            anchored_paths: Patterns::new(&Vec::from_iter(anchored.iter().map(as_path))),
            has_unanchored: anchored.len() < patterns.len(),
        }
    }
}

/// Rewrites an anchored pattern of `.gitignore`, which escapes with backslashes, into a relative one of `--include`.
fn as_option_pattern(pattern: &str) -> String {
    let mut rewritten = String::new();
    let mut characters = pattern.trim_matches('/').chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => rewritten.push_str(&Pattern::escape(&String::from_iter(characters.next()))),
            _ => rewritten.push(character),
        }
    }
    rewritten
}

/// The exclusions of both the options and the project's settings, for questions about single paths.
#[derive(Debug)]
pub struct Exclusions {
    by_option: Patterns,
    by_project: Vec<GitPatterns>,
    included_by_option: Patterns,
}

impl Exclusions {
    pub fn of(rules: &Rules) -> Exclusions {
        Exclusions {
            by_option: Patterns::new(&rules.exclude),
            by_project: rules.lists().map(|list| GitPatterns::new(&list.folder, &list.exclude)).collect(),
            included_by_option: Patterns::new(&rules.include),
        }
    }

    /// Whether this entry is excluded, itself or with a folder above it.
    pub fn cover(&self, path: &Path, is_folder: bool) -> bool {
        path.ancestors().any(|path| self.by_option.matches(path))
            || (self.by_project.iter().any(|list| list.covers(path, is_folder))
                && !self.included_by_option.matches(path))
    }
}

impl Rules {
    /// Returns every list whose exclusions apply.
    pub(crate) fn lists(&self) -> impl Iterator<Item = &ProjectPatterns> {
        std::iter::once(&self.project).chain(&self.also_excluded)
    }

    /// Returns the pattern that matches exactly this path.
    pub fn literal(path: &Path) -> String {
        Pattern::escape(&path.to_string_lossy())
    }
}

/// A list of patterns, ready for matching.
#[derive(Debug)]
pub(crate) struct Patterns(Vec<Pattern>);

impl Patterns {
    /// Compiles the patterns. Invalid ones are skipped, because the client has already refused them.
    pub fn new(patterns: &[String]) -> Patterns {
        Patterns(patterns.iter().filter_map(|pattern| Pattern::new(pattern).ok()).collect())
    }

    pub fn matches(&self, path: &Path) -> bool {
        self.0.iter().any(|pattern| pattern.matches_with(&path.to_string_lossy(), OPTIONS))
    }

    /// Whether something inside this folder could match.
    pub fn could_match_inside(&self, folder: &Path) -> bool {
        self.0.iter().any(|pattern| could_match_inside(pattern, folder))
    }
}

/// Whether `pattern` could match something inside `folder`, judged by the leading components of both.
fn could_match_inside(pattern: &Pattern, folder: &Path) -> bool {
    let depth = folder.components().count();
    let parts: Vec<_> = Path::new(pattern.as_str()).components().collect();

    // `**` matches at any depth, so only the components before it can rule the folder out.
    // A pattern without `**` must have more components than the folder, or it can't reach inside.
    let compared_depth = match parts.iter().position(|part| part.as_os_str() == "**") {
        Some(position) => position.min(depth),
        None if parts.len() <= depth => return false,
        None => depth,
    };

    let pattern_start: PathBuf = parts[..compared_depth].iter().collect();
    let folder_start: PathBuf = folder.components().take(compared_depth).collect();
    let Ok(start) = Pattern::new(&pattern_start.to_string_lossy()) else { return false };
    start.matches_with(&folder_start.to_string_lossy(), OPTIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_folders_on_the_way_to_a_match_are_entered() {
        for (pattern, folder, expected) in [
            ("/p/data/*.bin", "/p/data", true),
            ("/p/data/*.bin", "/p/data/old", false),
            ("/p/data/*.bin", "/p/build", false),
            ("/p/*/x", "/p/build", true),
            ("/p/data/**/*.bin", "/p/data/a/b", true),
            ("/p/data/**/*.bin", "/p/build/a", false),
        ] {
            assert_eq!(
                Patterns::new(&[pattern.into()]).could_match_inside(Path::new(folder)),
                expected,
                "{pattern} {folder}"
            );
        }
    }
}
