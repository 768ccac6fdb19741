//! PURE. Records which tests shared a process of their runner, and builds the reruns that repeat such a process.
//!
//! Invariant: a rerun is no easier than the first try. Running the failed test alone would be easier in two ways:
//!
//! - The test may fail only after certain other tests. So the rerun repeats the tests that ran before it.
//! - The process may have failed too, after its last test, and the failed test hid that in the exit status. So the rerun
//!   of a batch's last failure continues to the end of that batch.
//!
//! For example, if `F` fails in the batch `a F b`, the rerun executes all three tests, but asks for a verdict only on `F`.
//!
//! A pytest process may *wait* for another batch instead of exiting. Once no batches are left, the client *ends* such a
//! process with a batch that has no tests, and so learns how it exits.
//!
//! A failed test is *due* if it was chosen for a rerun that has not been built yet. A *group* is tests that the project
//! wants in one process.

use super::plan::{MAX_TESTS, fits_one_batch};
use super::report::Report;
use super::unfinished_batches::Batch;
use api::run::TestOutcome;
use runners::{ListedTest, Listing};
use std::collections::{HashMap, HashSet};
use std::ops::Range;

/// A rerun repeats other batches besides that of the failed test only as long as the total time stays within this.
const MAX_RERUN_SECONDS: f64 = 30.0;

/// The runner processes in which the tests had their first try.
#[derive(Debug, Default)]
pub struct Processes {
    all: Vec<Process>,
    /// The position in `all` of each process that has an id. Only a process that can run several batches has one.
    by_id: HashMap<u64, usize>,
}

/// One process of the runner, and the batches that it ran.
#[derive(Debug)]
struct Process {
    worker: String,
    /// For each batch of the process, the tests that got a verdict.
    batches: Vec<Vec<ListedTest>>,
    /// The id of the process if it was waiting after its last batch, until the client has sent the batch that ends it.
    id_to_end: Option<u64>,
}

/// A second try of failed tests.
#[derive(Debug)]
pub struct Rerun {
    pub batch: Batch,
    /// The worker on which the tests failed.
    pub worker: String,
    /// Whether the rerun leaves out earlier batches of the process.
    pub is_partial: bool,
}

/// A failed test, and where in its process it ran.
struct Failure {
    /// The position of the test's batch in the process.
    batch_index: usize,
    /// The position in that batch of the test, or of the listed file that contains it.
    entry_index: usize,
    test: ListedTest,
    outcome: TestOutcome,
}

impl Processes {
    /// Records the tests of a batch that got a verdict.
    ///
    /// The process has an `id` if it can run several batches, and `is_waiting` is true if it waits for another one.
    pub fn note(&mut self, worker: &str, tests: Vec<ListedTest>, id: Option<u64>, is_waiting: bool) {
        // A process that died without a verdict is left as it was recorded. If it ran earlier batches, nobody knows how it
        // would have exited after those. It keeps its `id_to_end`, so the client still tries to end it. That fails, and
        // the client then repeats the earlier batches.
        if tests.is_empty() && !is_waiting {
            return;
        }

        let at = self.find_or_add(worker, id);
        let process = &mut self.all[at];
        if !tests.is_empty() {
            process.batches.push(tests);
        }
        process.id_to_end = if is_waiting { id } else { None };
    }

    /// Returns the position in `all` of the process with this id. Adds a process if the id is new, or if there is no id.
    fn find_or_add(&mut self, worker: &str, id: Option<u64>) -> usize {
        if let Some(id) = id {
            if let Some(at) = self.by_id.get(&id) {
                return *at;
            }
            self.by_id.insert(id, self.all.len());
        }
        self.all.push(Process { worker: worker.to_owned(), batches: Vec::new(), id_to_end: None });
        self.all.len() - 1
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// Returns the batches that end the processes that still wait. Each process is ended only once.
    pub fn take_endings(&mut self) -> Vec<Batch> {
        let mut endings = Vec::new();
        for process in &mut self.all {
            if let Some(id) = process.id_to_end.take() {
                let allowed_workers = vec![process.worker.clone()];
                endings.push(Batch { ends_process: Some(id), allowed_workers, ..Batch::default() });
            }
        }
        endings
    }

    /// Returns the worker and the batches of the process with this id.
    pub fn find(&self, id: u64) -> Option<(&str, &[Vec<ListedTest>])> {
        let process = &self.all[*self.by_id.get(&id)?];
        Some((&process.worker, &process.batches))
    }

    /// Returns reruns that can run at the same time, so at most one for each process. Removes their tests from `due`.
    pub fn take_reruns(&self, due: &mut HashSet<String>, report: &Report, listing: &Listing) -> Vec<Rerun> {
        let due_before = due.len();
        let reruns: Vec<Rerun> =
            self.all.iter().filter_map(|process| process.take_rerun(due, report, listing)).collect();

        // If no process took a test from `due`, none of them has those tests as failures. They can never be rerun, so
        // they are dropped. Otherwise the caller would ask for their reruns for ever.
        let was_none_taken = due.len() == due_before;
        if was_none_taken {
            due.clear();
        }
        reruns
    }
}

impl Process {
    /// Builds the rerun for the first failure of this process that is `due`. Other due failures share that rerun if they
    /// have the same outcome, and are in the batches that it can repeat.
    ///
    /// Removes those tests from `due`, even if their groups turn out to be too large for a rerun.
    fn take_rerun(&self, due: &mut HashSet<String>, report: &Report, listing: &Listing) -> Option<Rerun> {
        let failures = self.failures(report);
        let first = failures.iter().find(|failure| due.contains(&failure.test.test))?;
        let repeatable = self.repeatable_batches(first.batch_index, report);
        let chosen = take_due_failures(due, &failures, &repeatable, first.outcome);

        // The rerun executes more tests than it asks verdicts for: those that ran before, and the rest of the groups.
        let last = *chosen.last()?;
        let repeated = self.tests_to_repeat(repeatable.start, last, &failures);
        let executed = with_groups_of(&chosen, &repeated, listing);
        let added_for_groups = executed.len() - repeated.len();
        if added_for_groups > MAX_TESTS {
            return None;
        }

        let batch = Batch {
            tests: chosen.iter().map(|failure| failure.test.clone()).collect(),
            first_outcome: Some(first.outcome),
            failed: failed_among(&executed, report),
            whole_group: executed,
            ..Batch::default()
        };
        Some(Rerun { batch, worker: self.worker.clone(), is_partial: repeatable.start > 0 })
    }

    /// Returns the failed tests of this process in the order of its batches, without those that passed in a rerun.
    fn failures(&self, report: &Report) -> Vec<Failure> {
        let mut failures = Vec::new();
        for (batch_index, tests) in self.batches.iter().enumerate() {
            for (entry_index, listed) in tests.iter().enumerate() {
                for name in report.tests_of(&listed.test) {
                    let Some(outcome) = report.failure(name) else { continue };
                    let test = ListedTest { test: name.to_owned(), place: listed.place.clone() };
                    failures.push(Failure { batch_index, entry_index, test, outcome });
                }
            }
        }
        failures
    }

    /// Returns `batch` and as many of its neighbours as one rerun can repeat. Earlier batches take precedence.
    fn repeatable_batches(&self, batch: usize, report: &Report) -> Range<usize> {
        let mut start = batch;
        let mut end = batch + 1;
        while start > 0 && self.fits_one_rerun(start - 1..end, report) {
            start -= 1;
        }
        while end < self.batches.len() && self.fits_one_rerun(start..end + 1, report) {
            end += 1;
        }
        start..end
    }

    /// Whether these batches together stay within the size of one batch, and within [`MAX_RERUN_SECONDS`].
    fn fits_one_rerun(&self, batches: Range<usize>, report: &Report) -> bool {
        let tests: Vec<&str> =
            self.batches[batches].iter().flatten().map(|listed| listed.test.as_str()).collect();
        let name_bytes: usize = tests.iter().map(|test| test.len()).sum();
        let seconds: f64 = tests.iter().map(|test| report.seconds(test)).sum();
        fits_one_batch(tests.len(), name_bytes) && seconds <= MAX_RERUN_SECONDS
    }

    /// Returns the names of the tests that ran from the start of `first_batch` up to and including the failure `last`.
    ///
    /// If no other failure follows in the batch of `last`, the rest of that batch is included too. The rerun then shows
    /// how the process exits.
    fn tests_to_repeat(&self, first_batch: usize, last: &Failure, failures: &[Failure]) -> HashSet<&String> {
        let has_later_failure = failures
            .iter()
            .any(|failure| failure.batch_index == last.batch_index && failure.entry_index > last.entry_index);
        let last_batch = self.batches[last.batch_index].as_slice();
        let tests_of_last_batch =
            if has_later_failure { &last_batch[..=last.entry_index] } else { last_batch };

        let earlier_tests = self.batches[first_batch..last.batch_index].iter().flatten();
        earlier_tests.chain(tests_of_last_batch).map(|listed| &listed.test).collect()
    }
}

/// Returns the due failures in these `batches` that have this `outcome`, and removes them from `due`. Takes at most
/// [`MAX_TESTS`].
///
/// A rerun can't mix failures and errors, because its task tells the cluster one earlier outcome for all of its tests.
fn take_due_failures<'a>(
    due: &mut HashSet<String>,
    failures: &'a [Failure],
    batches: &Range<usize>,
    outcome: TestOutcome,
) -> Vec<&'a Failure> {
    let mut taken = Vec::new();
    for failure in failures {
        let can_share_rerun = batches.contains(&failure.batch_index) && failure.outcome == outcome;
        if !can_share_rerun || taken.len() >= MAX_TESTS {
            continue;
        }
        let was_due = due.remove(&failure.test.test);
        if was_due {
            taken.push(failure);
        }
    }
    taken
}

/// Returns the `repeated` tests and all members of the groups of `failures`, in the order of the listing.
///
/// A crash may have split a group over several processes, and a pass without the rest of the group would prove nothing.
fn with_groups_of(failures: &[&Failure], repeated: &HashSet<&String>, listing: &Listing) -> Vec<ListedTest> {
    let groups: HashSet<&usize> =
        failures.iter().filter_map(|failure| listing.groups.get(&failure.test.test)).collect();
    let is_member = |test: &String| listing.groups.get(test).is_some_and(|group| groups.contains(group));

    let tests =
        listing.tests.iter().filter(|listed| repeated.contains(&listed.test) || is_member(&listed.test));
    tests.cloned().collect()
}

/// Returns the names of the failed tests among `tests`, but no more than fit into a batch.
fn failed_among(tests: &[ListedTest], report: &Report) -> Vec<String> {
    let names = tests.iter().flat_map(|listed| report.tests_of(&listed.test));
    names.filter(|test| report.failure(test).is_some()).take(MAX_TESTS).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::run::TestResult;

    fn listed(names: &str) -> Vec<ListedTest> {
        names.chars().map(|name| ListedTest { test: name.into(), place: String::new() }).collect()
    }

    /// The reruns of each round, as `asked/whole`, if one process ran these batches. `F` fails, and `E` is an error.
    fn rounds(batches: &[&str], seconds: f64) -> Vec<String> {
        let listing = Listing { tests: listed(&batches.concat()), ..Listing::default() };
        let (mut report, mut processes) = (Report::new(&listing), Processes::default());
        batches.iter().for_each(|batch| processes.note("anna", listed(batch), Some(1), true));
        for ListedTest { test, .. } in listing.tests.clone() {
            let outcome = match test.as_str() {
                "F" => TestOutcome::Failed,
                "E" => TestOutcome::Error,
                _ => TestOutcome::Passed,
            };
            report.record_verdict(
                TestResult { test, outcome, seconds, message: None, output: None, case: None },
                "anna",
                false,
            );
        }
        let mut due = report.take_reruns().into_iter().collect();
        let names =
            |tests: &[ListedTest]| tests.iter().map(|listed| listed.test.as_str()).collect::<String>();
        let reruns = std::iter::from_fn(|| processes.take_reruns(&mut due, &report, &listing).pop());
        reruns
            .map(|Rerun { batch, .. }| format!("{}/{}", names(&batch.tests), names(&batch.whole_group)))
            .collect()
    }

    #[test]
    fn a_rerun_repeats_what_came_before_and_the_last_one_sees_the_exit() {
        assert_eq!(rounds(&["aFb"], 1.0), ["F/aFb"]);
        assert_eq!(rounds(&["aFbEc"], 1.0), ["F/aF", "E/aFbEc"]);
        assert_eq!(rounds(&["a", "b", "Fc", "d"], 1.0), ["F/abFc"]);
    }

    #[test]
    fn only_a_tests_own_batch_is_repeated_however_long_it_takes() {
        assert_eq!(rounds(&["a", "b", "Fc"], 10.0), ["F/bFc"]);
        assert_eq!(rounds(&["a", "bFc"], 100.0), ["F/bFc"]);
    }
}
