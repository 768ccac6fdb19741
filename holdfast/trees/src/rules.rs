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
    /// Files that the run itself writes, such as its report. They stay at home unless git tracks them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<String>,
}

impl Rules {
    /// The pattern that matches exactly this path.
    pub fn literal(path: &Path) -> String {
        Pattern::escape(&path.to_string_lossy())
    }
}

/// A list of patterns, ready for matching.
#[derive(Debug)]
pub(crate) struct Patterns(Vec<Pattern>);

impl Patterns {
    /// The client has refused patterns that can't be read, so they are skipped here.
    pub fn new(patterns: &[String]) -> Patterns {
        Patterns(patterns.iter().filter_map(|pattern| Pattern::new(pattern).ok()).collect())
    }

    pub fn matches(&self, path: &Path) -> bool {
        self.0.iter().any(|pattern| pattern.matches_with(&path.to_string_lossy(), OPTIONS))
    }

    /// Whether something inside this folder could match.
    pub fn reach_into(&self, folder: &Path) -> bool {
        let depth = folder.components().count();
        self.0.iter().any(|pattern| {
            let parts: Vec<_> = Path::new(pattern.as_str()).components().collect();
            let any_depth_at = parts.iter().position(|part| part.as_os_str() == "**");
            let compared = any_depth_at.map_or(depth, |at| at.min(depth));
            if any_depth_at.is_none() && parts.len() <= depth {
                return false;
            }

            let pattern_start: PathBuf = parts[..compared].iter().collect();
            let folder_start: PathBuf = folder.components().take(compared).collect();
            Pattern::new(&pattern_start.to_string_lossy())
                .is_ok_and(|start| start.matches_with(&folder_start.to_string_lossy(), OPTIONS))
        })
    }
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
                Patterns::new(&[pattern.into()]).reach_into(Path::new(folder)),
                expected,
                "{pattern} {folder}"
            );
        }
    }
}
