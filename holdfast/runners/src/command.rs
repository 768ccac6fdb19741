//! The runner for any other test framework. One command lists the tests (`--list`), another runs a set of them
//! (`--run`), and JUnit reports say how they ended (`--report`).
//!
//! A line that `--list` prints is an *entry*. An entry may be a single test. It may also be a file or a package, whose
//! tests appear only in the report. Each such test gets its own verdict, under a name that begins with the entry, such
//! as `a.test.js::adds`. To rerun one of these tests, the whole entry runs again.
//!
//! A batch *asks* for a verdict on each name in its field `tests`. A rerun also repeats entries for which it asks for no
//! verdict, and [`BatchContext::widen`] returns the batch with all of them.
//!
//! The client calls [`list`]. For each batch, a worker calls [`start`], and then [`read`] when the command has ended.

mod exit;
mod listing;
mod names;
mod options;
mod report_files;
mod reports;
mod size_limit;
mod verdicts;

pub use listing::{list, needs};
pub use names::junit_names;

use crate::outcomes::{account_for_exit, settle};
use crate::{BatchContext, RunnerExit, Start, Supplement, View, environment};
use api::run::{BatchResult, TestBatch};
use options::{BATCH, Options, TESTS};
use std::collections::HashSet;
use std::io;
use std::path::Path;

/// Builds the shell command for a batch. The tests are passed as arguments, so that none of them is read as code.
pub fn start(batch: &TestBatch, shell: &Path, folder: &Path) -> io::Result<Start> {
    let options = Options::parse(&batch.arguments).map_err(io::Error::other)?;
    let line =
        ::program::shell::fill(&options.run.replace(TESTS, "\"$@\""), BATCH, &folder.to_string_lossy());
    report_files::mark_start(folder)?;

    let mut command = vec![shell.display().to_string(), "-c".into(), line, "holdfast".into()];
    command.extend(entries_of(&BatchContext::widen(batch)).into_iter().map(str::to_owned));
    Ok(Start { command, env: environment(batch) })
}

/// Builds the batch's result from its reports and from the way in which the command ended.
///
/// The cluster reads the result. What only the client needs, such as each test's output, goes into the `supplement`.
pub fn read(
    batch: &TestBatch,
    folder: &Path,
    ended: &RunnerExit,
    view: &View,
    supplement: &mut Supplement,
) -> BatchResult {
    let findings = reports::read(batch, folder, view, supplement);
    let meaning = exit::interpret(batch, ended, &findings);

    let why_missing = exit::why_verdicts_are_missing(&meaning, ended, &findings);
    let runner_failure = meaning.runner_failure();
    let verdicts = meaning.apply(findings.verdicts, supplement);

    let mut result = settle(batch, verdicts, &why_missing);
    account_for_exit(batch, &mut result, findings.new_failure, runner_failure, supplement);
    result
}

/// Returns the entries that this batch runs, each once. A test inside an entry is represented by that entry.
fn entries_of(batch: &TestBatch) -> Vec<&str> {
    // With this runner, a test's place is its entry, spelled as `--list` printed it.
    let entries = if batch.places.len() == batch.tests.len() { &batch.places } else { &batch.tests };
    let mut seen = HashSet::new();
    entries.iter().map(String::as_str).filter(|entry| seen.insert(*entry)).collect()
}

/// Whether the batch is a second try of tests that have failed in this run.
fn is_rerun(batch: &TestBatch) -> bool {
    batch.again.is_some()
}

#[cfg(test)]
#[path = "command_tests.rs"]
mod tests;
