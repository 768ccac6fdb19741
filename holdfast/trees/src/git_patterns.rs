//! PURE. Patterns in the syntax of `.gitignore`, which a project's settings use too.

use ignore::Match;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use std::path::{Path, PathBuf};

/// A list of patterns that are relative to one folder. The last pattern that matches decides.
#[derive(Debug, Clone)]
pub struct GitPatterns {
    folder: PathBuf,
    matcher: Gitignore,
}

impl GitPatterns {
    /// Compiles the patterns. Like git, this skips an invalid one.
    pub fn new(folder: &Path, patterns: impl IntoIterator<Item = impl AsRef<str>>) -> GitPatterns {
        let mut builder = GitignoreBuilder::new(".");
        for pattern in patterns {
            let _ = builder.add_line(None, &with_literal_braces(pattern.as_ref()));
        }
        GitPatterns {
            folder: folder.to_owned(),
            matcher: builder.build().unwrap_or_else(|_| Gitignore::empty()),
        }
    }

    /// Fails if [`GitPatterns::new`] would skip this pattern.
    pub fn check(pattern: &str) -> Result<(), String> {
        let mut builder = GitignoreBuilder::new(".");
        builder.add_line(None, &with_literal_braces(pattern)).map(drop).map_err(|error| error.to_string())
    }

    /// Returns true if a pattern matches the entry itself, false if a pattern with `!` does, and otherwise `None`.
    pub fn decide(&self, path: &Path, is_folder: bool) -> Option<bool> {
        if self.matcher.is_empty() {
            return None;
        }

        let relative = path.strip_prefix(&self.folder).ok().filter(|rest| !rest.as_os_str().is_empty())?;
        match self.matcher.matched(relative, is_folder) {
            Match::None => None,
            Match::Ignore(_) => Some(true),
            Match::Whitelist(_) => Some(false),
        }
    }

    /// Whether the patterns match the entry itself.
    pub fn matches(&self, path: &Path, is_folder: bool) -> bool {
        self.decide(path, is_folder) == Some(true)
    }

    /// Whether the patterns match the entry, or a folder above it.
    pub fn covers(&self, path: &Path, is_folder: bool) -> bool {
        self.matches(path, is_folder) || path.ancestors().skip(1).any(|above| self.matches(above, true))
    }

    /// Rewrites a pattern of the list in `subfolder` so that it means the same in the list of the folder above that path.
    pub fn move_up(pattern: &str, subfolder: &Path) -> String {
        if subfolder.as_os_str().is_empty() {
            return pattern.to_owned();
        }

        let (negation, rest) = pattern.split_at(usize::from(pattern.starts_with('!')));
        let depth = if GitPatterns::is_anchored(rest) { "" } else { "**/" };
        format!("{negation}/{}/{depth}{}", crate::Rules::literal(subfolder), rest.trim_start_matches('/'))
    }

    /// Whether a pattern begins at its list's folder, as `/dist` and `docs/*.mp4` do. The others match at any depth.
    pub fn is_anchored(pattern: &str) -> bool {
        let pattern = pattern.strip_prefix('!').unwrap_or(pattern);
        pattern.trim_end_matches('/').contains('/') && !pattern.starts_with("**/")
    }
}

/// Escapes the braces in a pattern. Git takes them literally, but the `ignore` crate reads `{a,b}` as alternatives.
fn with_literal_braces(pattern: &str) -> String {
    let mut escaped = String::with_capacity(pattern.len());
    let mut follows_backslash = false;
    for character in pattern.chars() {
        if matches!(character, '{' | '}') && !follows_backslash {
            escaped.push('\\');
        }
        escaped.push(character);
        follows_backslash = character == '\\' && !follows_backslash;
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_to_git() {
        for (pattern, file, is_covered) in [
            ("{{name}}/keys.json", "/p/{{name}}/keys.json", true),
            (r"\{a\}", "/p/{a}", true),
            ("*.{tmp,bak}", "/p/a.tmp", false),
            ("local.py", "/p/site/local.py", true),
            ("/local.py", "/p/site/local.py", false),
            ("dist/", "/p/a/dist/index.js", true),
            ("dist/", "/p/a/dist", false),
            ("*", "/elsewhere/a", false),
        ] {
            let patterns = GitPatterns::new(Path::new("/p"), [pattern]);
            assert_eq!(patterns.covers(Path::new(file), false), is_covered, "{pattern} {file}");

            let from_above =
                GitPatterns::new(Path::new("/"), [GitPatterns::move_up(pattern, Path::new("p"))]);
            assert_eq!(from_above.covers(Path::new(file), false), is_covered, "{pattern} {file}");
        }
    }
}
