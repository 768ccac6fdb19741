//! Finds the exclusions that have no effect. Whoever wrote one believes that a file stays on this machine.

use super::Sources;
use crate::differences::relative_to;
use cli_base::print;
use std::path::{Path, PathBuf};
use trees::{Exclusions, GitPatterns, Omitted, ProjectPatterns, Role, Rules, Snapshot};

/// One exclusion, as the user wrote it.
#[derive(Debug, Clone)]
pub struct Exclusion {
    given: String,
    /// The settings that have it, or `None` if it is an option.
    file: Option<PathBuf>,
    /// The folder that `given` is relative to.
    folder: PathBuf,
    /// Rules with this exclusion alone.
    rules: Rules,
}

impl Exclusion {
    /// An exclusion in the syntax of `--exclude`, which has become this absolute `pattern`.
    pub fn of_path(given: &str, file: Option<&Path>, folder: &Path, pattern: String) -> Exclusion {
        let rules = Rules { exclude: vec![pattern], ..Rules::default() };
        Exclusion {
            given: given.to_owned(),
            file: file.map(Path::to_owned),
            folder: folder.to_owned(),
            rules,
        }
    }

    /// An exclusion in the syntax of `.gitignore`.
    pub fn of_settings(given: &str, file: &Path, folder: &Path) -> Exclusion {
        let project = ProjectPatterns::excluding(folder, vec![given.to_owned()]);
        let rules = Rules { project, ..Rules::default() };
        Exclusion { given: given.to_owned(), file: Some(file.to_owned()), folder: folder.to_owned(), rules }
    }

    /// Returns why this exclusion has no effect, or `None` if there is nothing to warn of.
    fn why_idle(&self, sources: &Sources, snapshot: &Snapshot) -> Option<String> {
        let alone = Exclusions::of(&self.rules);
        let mut needed =
            sources.roots.iter().filter(|root| matches!(root.role, Role::Project | Role::Programs));
        if let Some(root) = needed.find(|root| alone.cover(&root.path, true)) {
            return Some(format!(
                "does not keep back the tests in {}, which the workers need",
                root.path.display()
            ));
        }

        let anywhere = GitPatterns::new(Path::new("/"), &self.rules.project.exclude);
        let has_matched = snapshot.excluded().any(|Omitted { path, is_folder }| {
            alone.cover(path, *is_folder) || anywhere.matches(path, *is_folder)
        }) || sources.excluded_roots.iter().any(|root| alone.cover(root, true));
        if has_matched {
            return None;
        }

        // An exclusion also records that a file which stays here anyway is not needed. The committed settings do so for
        // every checkout, and most checkouts lack such a file.
        let path = match self.rules.exclude.first() {
            Some(pattern) => PathBuf::from(pattern),
            None => self.folder.join(self.given.trim_matches('/')),
        };
        let stays_anyway = (path.exists() && !snapshot.has(&path))
            || (self.file.is_some() && trees::stays_by_default(&sources.project, &path));

        // An ignored module is the one kind of file that is sent although its owner expects the opposite.
        let namesake = self.sent_namesake(sources, snapshot);
        match namesake.filter(|file| !stays_anyway || trees::is_ignored(&sources.project, file)) {
            Some(file) => Some(format!(
                "matches nothing, so {} is sent: exclude that path, or begin the pattern with **/",
                relative_to(&self.folder, &file).display()
            )),
            None if stays_anyway => None,
            None => Some("matches nothing that would be sent".to_owned()),
        }
    }

    /// Returns a sent file of the project that the exclusion would match if it applied at any depth.
    fn sent_namesake(&self, sources: &Sources, snapshot: &Snapshot) -> Option<PathBuf> {
        let at_any_depth =
            GitPatterns::new(&sources.project, [format!("**/{}", self.given.trim_start_matches('/'))]);
        let project = snapshot.roots.iter().find(|snapshot| snapshot.root.role == Role::Project)?;
        project.paths().find(|path| at_any_depth.matches(path, false))
    }
}

/// Returns a warning for each exclusion that has no effect.
pub fn warnings(sources: &Sources, snapshot: &Snapshot) -> Vec<String> {
    let mut warnings = Vec::new();
    for exclusion in &sources.exclusions {
        let Some(why) = exclusion.why_idle(sources, snapshot) else { continue };
        let source = match &exclusion.file {
            Some(file) => format!("the exclusion {:?} in {}", exclusion.given, file.display()),
            None => format!("--exclude {}", program::shell_word(&exclusion.given)),
        };
        warnings.push(print::name(&format!("warning: {source} {why}")));
    }
    warnings
}
