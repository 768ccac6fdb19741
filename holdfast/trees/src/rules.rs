//! PURE. The patterns of `--include` and `--exclude`.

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
}

impl Rules {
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
