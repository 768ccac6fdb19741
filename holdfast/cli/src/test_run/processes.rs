//! PURE. Which tests shared a process of their runner, and the batches that repeat such a process.
//!
//! Invariant: a rerun is no easier than the first try. A test that fails only after other tests would pass alone, and
//! so would one whose failure hid that the process failed too. So a rerun repeats the tests before the failed one, and
//! the rerun of a batch's last failure continues to the end of that batch.

use super::plan::{MAX_TESTS, fits_one_batch};
use super::report::Report;
use super::unfinished_batches::Batch;
use api::run::TestOutcome;
use runners::{ListedTest, Listing};
use std::collections::{HashMap, HashSet};
use std::ops::Range;

/// A rerun repeats further batches of its process only while all of them take no longer than this.
const MAX_RERUN_SECONDS: f64 = 30.0;

/// The processes that gave the first verdicts.
#[derive(Debug, Default)]
pub struct Processes {
    all: Vec<Process>,
    /// The position of each process that can run several batches, by its id.
    by_id: HashMap<u64, usize>,
}

#[derive(Debug)]
struct Process {
    worker: String,
    /// The tests of each batch that got a verdict.
    batches: Vec<Vec<ListedTest>>,
    /// Its id, while nobody has asked how it ended.
    open: Option<u64>,
}

/// A second try of failed tests.
#[derive(Debug)]
pub struct Rerun {
    pub batch: Batch,
    /// Where they failed.
    pub worker: String,
    /// Whether earlier batches of their process are left out.
    pub is_partial: bool,
}

/// A failed test, with the position of its batch in the process and of its entry in that batch.
struct Failure {
    at: (usize, usize),
    test: ListedTest,
    outcome: TestOutcome,
}

impl Processes {
    /// Notes the tests of a batch. `id` is set if the process can run several, and `stays` if it has not ended.
    pub fn note(&mut self, worker: &str, tests: Vec<ListedTest>, id: Option<u64>, stays: bool) {
        if tests.is_empty() && !stays {
            // A process that ended without a verdict stays open: nobody has seen the exit that its earlier tests cause.
            return;
        }
        let new = self.all.len();
        let at = id.map_or(new, |id| *self.by_id.entry(id).or_insert(new));
        if at == new {
            self.all.push(Process { worker: worker.to_owned(), batches: Vec::new(), open: None });
        }
        self.all[at].batches.extend((!tests.is_empty()).then_some(tests));
        self.all[at].open = id.filter(|_| stays);
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// A batch for each process that still waits, which ends it.
    pub fn take_endings(&mut self) -> Vec<Batch> {
        let ending = |process: &mut Process| {
            Some(Batch {
                ends: Some(process.open.take()?),
                only: vec![process.worker.clone()],
                ..Batch::default()
            })
        };
        self.all.iter_mut().filter_map(ending).collect()
    }

    /// The worker of a process, and its batches.
    pub fn find(&self, id: u64) -> Option<(&str, &[Vec<ListedTest>])> {
        let process = &self.all[*self.by_id.get(&id)?];
        Some((&process.worker, &process.batches))
    }

    /// Reruns that can run at once, so at most one for each process. Their tests are removed from `due`.
    pub fn take_reruns(&self, due: &mut HashSet<String>, report: &Report, listing: &Listing) -> Vec<Rerun> {
        let before = due.len();
        let reruns: Vec<Rerun> =
            self.all.iter().filter_map(|process| process.rerun(due, report, listing)).collect();
        if due.len() == before {
            due.clear();
        }
        reruns
    }
}

impl Process {
    fn failures(&self, report: &Report) -> Vec<Failure> {
        let mut failures = Vec::new();
        for (batch, tests) in self.batches.iter().enumerate() {
            for (entry, ListedTest { test, place }) in tests.iter().enumerate() {
                failures.extend(report.tests_of(test).filter_map(|test| {
                    let outcome = report.failure(test)?;
                    let test = ListedTest { test: test.to_owned(), place: place.clone() };
                    Some(Failure { at: (batch, entry), test, outcome })
                }));
            }
        }
        failures
    }

    /// The batches around this one that a rerun can afford, earlier ones first.
    fn around(&self, batch: usize, report: &Report) -> Range<usize> {
        let fits = |range: Range<usize>| {
            let tests: Vec<&str> =
                self.batches[range].iter().flatten().map(|listed| listed.test.as_str()).collect();
            fits_one_batch(tests.len(), tests.iter().map(|test| test.len()).sum())
                && tests.iter().map(|test| report.seconds(test)).sum::<f64>() <= MAX_RERUN_SECONDS
        };
        let start = (0..batch).rev().take_while(|start| fits(*start..batch + 1)).last().unwrap_or(batch);
        let ends = batch + 2..=self.batches.len();
        start..ends.take_while(|end| fits(start..*end)).last().unwrap_or(batch + 1)
    }

    fn rerun(&self, due: &mut HashSet<String>, report: &Report, listing: &Listing) -> Option<Rerun> {
        let failures = self.failures(report);
        let first = failures.iter().find(|failure| due.contains(&failure.test.test))?;
        let range = self.around(first.at.0, report);
        // The cluster takes one earlier outcome for all tests of a batch.
        let alike = failures
            .iter()
            .filter(|failure| range.contains(&failure.at.0) && failure.outcome == first.outcome);
        let asked: Vec<&Failure> =
            alike.filter(|failure| due.remove(&failure.test.test)).take(MAX_TESTS).collect();
        let (batch, entry) = asked.last()?.at;
        let is_last = !failures.iter().any(|failure| failure.at.0 == batch && failure.at.1 > entry);
        let own = if is_last { &self.batches[batch][..] } else { &self.batches[batch][..=entry] };
        let ran = self.batches[range.start..batch].iter().flatten().chain(own);
        let ran: HashSet<&String> = ran.map(|listed| &listed.test).collect();
        // A crash may have split a group, without which a pass would prove nothing.
        let groups: HashSet<&usize> =
            asked.iter().filter_map(|it| listing.groups.get(&it.test.test)).collect();
        let is_member = |test: &String| listing.groups.get(test).is_some_and(|group| groups.contains(group));
        let whole =
            listing.tests.iter().filter(|listed| ran.contains(&listed.test) || is_member(&listed.test));
        let whole_group: Vec<ListedTest> = whole.cloned().collect();
        if whole_group.len() - ran.len() > MAX_TESTS {
            return None;
        }
        let tests = whole_group.iter().flat_map(|listed| report.tests_of(&listed.test));
        let failed =
            tests.filter(|test| report.failure(test).is_some()).take(MAX_TESTS).map(str::to_owned).collect();
        let tests = asked.iter().map(|failure| failure.test.clone()).collect();
        let batch = Batch { tests, repeats: Some(first.outcome), whole_group, failed, ..Batch::default() };
        Some(Rerun { batch, worker: self.worker.clone(), is_partial: range.start > 0 })
    }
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
            report.take(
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
