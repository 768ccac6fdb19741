//! Fetches the files that batches return during a run, and tells the user where they are.
//!
//! Invariant: this module only adds lines and notes. A file that does not arrive changes no verdict and no exit code.

use super::run::{Run, RunOutcome};
use crate::returned_files::{Delivery, ReturnedBatch, one_line, shown_path};
use cli_base::{CliError, print};
use runners::{BatchReport, PreparedFiles};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use trees::returned::{FOLDER, Patterns, RunFolder};

/// The most that a run fetches by itself. `holdfast runs files` has no such limit.
const MAX_RUN_BYTES: u64 = 1 << 30;
/// How long the end of a run waits for files.
const END_LIMIT: Duration = Duration::from_secs(120);
/// The most batches whose folder is shown, and the most problems that are.
const MAX_SHOWN: usize = 10;

/// The returned files of one run.
pub struct Returns {
    run_number: u64,
    project: PathBuf,
    folder: RunFolder,
    patterns: Patterns,
    /// A background task fetches these batches one by one, and answers each in `deliveries`.
    to_fetch: UnboundedSender<ReturnedBatch>,
    deliveries: UnboundedReceiver<Delivery>,
    fetching: tokio::task::JoinHandle<()>,
    /// The first failed test of each batch in `to_fetch`, if it has one.
    failed_tests: Vec<Option<String>>,
    /// The changed files of the project that a receipt accounts for.
    covered: BTreeSet<PathBuf>,
    /// The workers of an earlier release that should have returned files.
    outdated_workers: BTreeSet<String>,
    /// Whether some worker has looked for files to return.
    has_searched: bool,
}

/// Compiles the values of `--bring-back`.
pub fn patterns(lines: &[String]) -> Result<Patterns, CliError> {
    if let Some(line) = lines.iter().find(|line| line.split('/').any(|part| part == "." || part == "..")) {
        return Err(CliError::Usage(format!(
            "--bring-back {line:?} can match nothing: write the path from the project's top, without . or .."
        )));
    }
    Patterns::new(lines).map_err(|error| CliError::Usage(format!("--bring-back: {error}")))
}

/// Whether a listed test is a file that an earlier run has returned, as a `--list` command with `find` may report.
pub fn is_returned_file(place: &str) -> bool {
    place.split('/').any(|part| part == FOLDER)
}

impl Returns {
    pub fn start(run: &Run<'_>, project: &Path, patterns: Patterns) -> Returns {
        let folder = RunFolder::new(project, run.number, &run.run_id);
        let (to_fetch, mut batches) = unbounded_channel::<ReturnedBatch>();
        let (delivered, deliveries) = unbounded_channel();

        let client = run.client.clone();
        let target = folder.clone();
        let fetching = tokio::spawn(async move {
            let mut room_bytes = MAX_RUN_BYTES;
            while let Some(batch) = batches.recv().await {
                let _ = delivered.send(batch.fetch(&client, &target, &mut room_bytes).await);
            }
        });

        Returns {
            run_number: run.number,
            project: project.to_owned(),
            folder,
            patterns,
            to_fetch,
            deliveries,
            fetching,
            failed_tests: Vec::new(),
            covered: BTreeSet::new(),
            outdated_workers: BTreeSet::new(),
            has_searched: false,
        }
    }

    /// Starts to fetch the files of a batch that has ended. Returns the line to show below the batch's failures.
    pub fn record(&mut self, task_id: &str, worker: &str, report: &BatchReport) -> Option<String> {
        let supplement = &report.supplement;
        let has_failed = report.has_any_failure();
        let is_elsewhere =
            supplement.preparation.as_ref().is_some_and(|it| it.files != PreparedFiles::Shared);
        if is_elsewhere && (has_failed || self.patterns.asks_for_files()) {
            if supplement.returns_files {
                self.has_searched = true;
            } else {
                self.outdated_workers.insert(worker.to_owned());
            }
        }

        let receipt = supplement.returned.clone()?;
        for file in &supplement.changed {
            let Ok(relative) = file.strip_prefix(&self.project) else { continue };
            if has_failed || self.patterns.decide(relative, false).is_some() {
                self.covered.insert(file.clone());
            }
        }

        let has_files = receipt.manifest.is_some();
        let failure = report.result.tests.iter().find(|test| test.outcome.is_bad());
        self.failed_tests.push(failure.map(|failure| failure.test.clone()));
        let _ = self.to_fetch.send(ReturnedBatch {
            task_id: task_id.to_owned(),
            worker: worker.to_owned(),
            receipt,
        });
        has_files.then(|| format!("       files: {}", shown_path(&self.folder.path_of(task_id))))
    }

    /// Whether this changed file comes back, or is named if it does not.
    pub fn covers(&self, file: &Path) -> bool {
        self.covered.contains(file)
    }

    /// Waits for the remaining files, unless the user stops that. Returns the notes for the end of the run.
    pub async fn finish(mut self, ended: &RunOutcome, stop: impl Future) -> Vec<String> {
        let mut deliveries = Vec::new();
        let receive_all = async {
            while deliveries.len() < self.failed_tests.len()
                && let Some(delivery) = self.deliveries.recv().await
            {
                deliveries.push(delivery);
            }
        };
        let give_up = async {
            // After a signal the user wants no more waiting, and an unknown end means that the cluster is silent.
            if !matches!(ended, RunOutcome::Signal(_) | RunOutcome::Unknown(_)) {
                let _ = tokio::time::timeout(END_LIMIT, stop).await;
            }
        };
        tokio::select! {
            biased;
            () = receive_all => {}
            () = give_up => {}
        }
        self.fetching.abort();

        [self.describe_arrivals(&deliveries), self.describe_problems(&deliveries)].concat()
    }

    /// Says where the files of each failed batch are, and counts the other files.
    fn describe_arrivals(&self, deliveries: &[Delivery]) -> Vec<String> {
        let mut notes = Vec::new();
        let mut other_files = 0;
        for (delivery, failed_test) in deliveries.iter().zip(&self.failed_tests) {
            match failed_test {
                Some(test) if delivery.arrived.count > 0 && notes.len() < MAX_SHOWN => {
                    notes.push(format!(
                        "files from the batch of {}: {}",
                        print::name(test),
                        delivery.describe()
                    ));
                }
                _ => other_files += delivery.arrived.count,
            }
        }

        if other_files > 0 {
            let files = print::counted(other_files, if notes.is_empty() { "file" } else { "more file" });
            notes.push(format!("the workers returned {files} to {}", shown_path(&self.folder.path())));
        }
        notes
    }

    fn describe_problems(&self, deliveries: &[Delivery]) -> Vec<String> {
        let problems: BTreeSet<&String> = deliveries.iter().flat_map(|delivery| &delivery.problems).collect();
        let mut notes: Vec<String> =
            problems.iter().take(MAX_SHOWN).map(|problem| one_line(problem)).collect();

        let is_incomplete =
            deliveries.len() < self.failed_tests.len() || deliveries.iter().any(|it| it.is_worth_retrying);
        if is_incomplete || problems.len() > MAX_SHOWN {
            notes.push(format!(
                "to fetch or list the files that are missing: holdfast runs files {}",
                self.run_number
            ));
        }
        for worker in self.outdated_workers.iter().take(MAX_SHOWN) {
            notes.push(format!("{worker} is of an earlier release, so files that tests write there don't come back: upgrade it"));
        }
        if self.patterns.asks_for_files() && self.has_searched && self.failed_tests.is_empty() {
            notes.push("--bring-back matched no file that the tests wrote".to_owned());
        }
        notes
    }
}
