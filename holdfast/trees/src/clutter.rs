//! Recognizes *clutter*: files that tools and editors leave in a project, and that no test reads.
//!
//! A run names the other files that it leaves behind. A wrong entry here hides a difference that can change a verdict,
//! while a missing one only costs a project one line in its settings.

use crate::GitPatterns;
use crate::walk::{TOOL_FOLDER_MARKERS, TOOL_FOLDERS};
use std::path::Path;

/// Patterns in the syntax of `.gitignore`, separated by white space.
const PATTERNS: [&str; 6] = [
    // Editors and desktops.
    ".idea .vscode .vs .zed .fleet .history .project .pydevproject .settings .ropeproject .spyproject *.iml *.sublime-* \
     *.code-workspace *~ .*.sw? \\#*# .#* *.orig *.rej .DS_Store ._* Thumbs.db .directory /tags /TAGS",
    // What chooses or installs an environment. The environment itself is sent.
    ".envrc .direnv .python-version .pdm-python .pdm-build .eggs *.egg-info pip-wheel-metadata Cargo.lock uv.lock \
     poetry.lock pdm.lock Pipfile.lock package-lock.json pnpm-lock.yaml yarn.lock .pnpm-store install-state.gz **/.husky/_",
    // Caches.
    "*.pyc *.pyo .ruff_cache .pytype .pyre .dmypy.json .ipynb_checkpoints .benchmarks .testmondata* .eslintcache \
     .stylelintcache .parcel-cache .turbo .nx .swc .vite .vitest *.tsbuildinfo .gitignore .holdfast-*",
    // Reports of earlier runs.
    ".coverage .coverage.* htmlcov .nyc_output coverage.xml coverage.json coverage.out lcov.info *.lcov \
     *.profraw /junit*.xml test-results/ playwright-report blob-report allure-results *.snap.new *.pending-snap",
    // Logs at the top. Deeper ones may be samples.
    "/*.log nohup.out",
    // Built packages and documentation.
    "**/dist/*.whl **/dist/*.tar.gz **/dist/*.egg **/doc*/_build /doc*/build",
];
/// Beginnings of names that mark their folder as a build of setuptools, or as a coverage report.
const OUTPUT_MARKERS: [&str; 4] = ["bdist.linux", "temp.linux", "lcov-report", "coverage-final.json"];
/// The most entries of a folder that are examined. A larger folder is not taken for clutter.
const MAX_EXAMINED: usize = 100;

/// The clutter of one root.
pub(crate) struct Clutter(GitPatterns);

impl Clutter {
    pub fn of(root: &Path) -> Clutter {
        let patterns = PATTERNS.into_iter().flat_map(str::split_whitespace).chain(TOOL_FOLDERS);
        Clutter(GitPatterns::new(root, patterns))
    }

    pub fn has(&self, path: &Path, is_folder: bool) -> bool {
        // A link to a tool's folder, such as `.venv`, counts like the folder.
        self.0.covers(path, is_folder) || is_tool_folder(path) || (is_folder && self.fills(path))
    }

    /// Whether a folder holds nothing but clutter. An empty folder does not count, because tests may write into it.
    fn fills(&self, folder: &Path) -> bool {
        let Ok(entries) = std::fs::read_dir(folder) else { return false };
        let entries: Vec<_> = entries.flatten().take(MAX_EXAMINED).collect();

        let is_marked = entries.iter().any(|entry| {
            let name = entry.file_name();
            OUTPUT_MARKERS.iter().any(|start| name.to_string_lossy().starts_with(start))
        });
        let is_clutter = |entry: &std::fs::DirEntry| {
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            self.0.matches(&entry.path(), is_folder) || is_tool_folder(&entry.path())
        };
        is_marked || ((1..MAX_EXAMINED).contains(&entries.len()) && entries.iter().all(is_clutter))
    }
}

/// Whether a folder is marked as a cache or an environment.
fn is_tool_folder(folder: &Path) -> bool {
    // Meson marks its build folder as a cache, but an editable install imports from there.
    TOOL_FOLDER_MARKERS.iter().any(|marker| folder.join(marker).exists())
        && !folder.join("meson-info").exists()
}
