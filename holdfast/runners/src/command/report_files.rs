//! Finds the files that match `--report` after a batch has run, and parses them.

use super::options::{BATCH, Options};
use crate::View;
use crate::junit::{self, JunitReport};
use api::run::TestBatch;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// An empty file whose modification time marks the start of the batch.
const START_MARKER: &str = "began";
/// The size of the largest report that is read.
const MAX_REPORT_BYTES: u64 = 64 * 1024 * 1024;
/// The most reports that one batch may have.
pub(super) const MAX_REPORTS: usize = 10_000;

/// Records in the batch's `folder` that the batch begins, so that [`find`] can ignore older reports.
pub(super) fn mark_start(folder: &Path) -> io::Result<()> {
    std::fs::write(folder.join(START_MARKER), "")
}

/// Returns the reports that were written since the batch began. An older report belongs to an earlier run.
///
/// The search stops at one more than [`MAX_REPORTS`], so that the caller can tell that there are too many.
pub(super) fn find(batch: &TestBatch, folder: &Path, view: &View) -> BTreeSet<PathBuf> {
    let Ok(options) = Options::parse(&batch.arguments) else { return BTreeSet::new() };
    let modified = |file: &Path| file.metadata().and_then(|found| found.modified()).ok();
    let began = modified(&folder.join(START_MARKER));

    let patterns = options.reports.iter().map(|pattern| {
        let pattern = pattern.replace(BATCH, &glob::Pattern::escape(&folder.to_string_lossy()));
        view.locate(&Path::new(&batch.cwd).join(pattern)).display().to_string()
    });
    let files = patterns.flat_map(|pattern| glob::glob(&pattern).into_iter().flatten().flatten());
    files
        .filter(|file| file.starts_with(folder) || modified(file) >= began)
        .filter(|file| file.is_file())
        .take(MAX_REPORTS + 1)
        .collect()
}

/// Parses one report, unless it is too large.
pub(super) fn read(file: &Path) -> io::Result<JunitReport> {
    if file.metadata()?.len() > MAX_REPORT_BYTES {
        return Err(io::Error::other(format!("it has more than {MAX_REPORT_BYTES} bytes")));
    }
    Ok(junit::parse(&std::fs::read(file)?))
}
