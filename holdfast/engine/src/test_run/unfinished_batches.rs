//! PURE. A [`Batch`] of tests, and how its tests are sent again if it ends without a verdict for all of them.
//!
//! An attempt is *fruitless* if it gives no verdict at all. What is sent next depends on the way the batch failed:
//!
//! - If the runner died in a test, the tests after that one never ran. They run again without it.
//! - If the runner never began, it will probably fail in the same way next time, so it gets few attempts.
//! - If the worker was lost, one of the tests may have caused that. Halving the batch repeatedly finds that test.
//!
//! A *follow-up* is a new batch for tests that got no verdict.

use api::run::TestOutcome;
use runners::{ListedTest, Listing, Runner};
use std::collections::HashMap;

/// Tests are given up after this many fruitless attempts in a row, unless their batch can still be divided.
const MAX_FRUITLESS_ATTEMPTS: u32 = 3;
/// Fewer tests than this are not worth another start of the runner.
const MIN_TESTS: usize = 10;

/// Tests that are sent to a worker as one task.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Batch {
    /// The tests whose verdicts the batch asks for.
    pub tests: Vec<ListedTest>,
    /// In a rerun, the outcome that the tests had at their first try.
    pub first_outcome: Option<TestOutcome>,
    /// Whether this is a rerun of tests that failed on a bad worker, so that a pass does not make them flaky.
    pub is_after_bad_worker: bool,
    /// The workers that may run the batch. If this is empty, any worker may.
    pub allowed_workers: Vec<String>,
    /// How often in a row these tests were sent without getting any verdict.
    pub fruitless_attempts: u32,
    /// In a rerun, all tests to execute: the failed ones, and those that shared a process with them. Only the ones in
    /// `tests` get a verdict. If this is empty, just `tests` are executed.
    ///
    /// Despite its name, this is not one of the [`Listing::groups`].
    pub whole_group: Vec<ListedTest>,
    /// The tests in `whole_group` that are known to fail.
    pub failed: Vec<String>,
    /// The id of the waiting runner process that this batch ends. Such a batch has no tests.
    pub ends_process: Option<u64>,
}

impl Batch {
    /// Creates a batch of tests that were never sent.
    pub fn of(tests: Vec<ListedTest>) -> Batch {
        Batch { tests, ..Batch::default() }
    }

    /// Whether the batch is a second try of tests that have failed.
    pub fn is_rerun(&self) -> bool {
        self.first_outcome.is_some()
    }

    /// Every test that the runner runs for this batch, including those that get no verdict.
    pub fn executed_tests(&self) -> &[ListedTest] {
        if self.whole_group.is_empty() { &self.tests } else { &self.whole_group }
    }

    /// Returns new batches for the `missing` tests, which got no verdict, or `None` if they should be given up.
    ///
    /// `is_lost` is true if no runner reported, because the task's lease expired or its time ran out.
    pub fn follow_ups(
        &self,
        missing: Vec<ListedTest>,
        is_lost: bool,
        runner: Runner,
        slots: usize,
        listing: &Listing,
    ) -> Option<Vec<Batch>> {
        if missing.is_empty() {
            return Some(Vec::new());
        }

        let has_verdicts = missing.len() < self.tests.len();
        let fruitless_attempts = if has_verdicts { 0 } else { self.fruitless_attempts + 1 };
        let max_size = self.follow_up_size(missing.len(), fruitless_attempts, is_lost, runner, slots);

        // If a worker lacks one test program, cargo and nextest run none of them. So in the last attempt, each
        // program (the `place` of its tests) gets a batch of its own.
        let is_next_attempt_last = fruitless_attempts + 1 == MAX_FRUITLESS_ATTEMPTS;
        let separates_places = is_next_attempt_last
            && !is_lost
            && !self.is_rerun()
            && matches!(runner, Runner::Cargo | Runner::Nextest);
        let division = Division { max_size, separates_places, keeps_groups: runner != Runner::Command };
        let parts = division.apply(missing, listing);

        // Once the attempts are used up, the tests are sent again only if they were divided into smaller batches.
        if fruitless_attempts >= MAX_FRUITLESS_ATTEMPTS && parts.len() == 1 {
            return None;
        }

        // A follow-up differs from this batch only in its tests and its count of attempts.
        let template = Batch { tests: Vec::new(), fruitless_attempts, ..self.clone() };
        Some(parts.into_iter().map(|tests| Batch { tests, ..template.clone() }).collect())
    }

    /// Returns the most tests that one follow-up may have. `fruitless_attempts` includes the attempt that has just ended.
    fn follow_up_size(
        &self,
        missing_count: usize,
        fruitless_attempts: u32,
        is_lost: bool,
        runner: Runner,
        slots: usize,
    ) -> usize {
        // A rerun is never divided, because its tests have to run together.
        if self.is_rerun() {
            return missing_count;
        }

        // The command did not report on these tests. So each runs alone, and the command's exit code is its verdict.
        if runner == Runner::Command && self.tests.len() > 1 {
            return 1;
        }

        // The batch was lost, and not in its first fruitless attempt. Halving finds the test that takes its worker down.
        if is_lost && missing_count > 1 && fruitless_attempts > 1 {
            return missing_count.div_ceil(2);
        }

        // The runner died part of the way through, so the slots share the remaining tests.
        let has_verdicts = missing_count < self.tests.len();
        if has_verdicts {
            return missing_count.div_ceil(slots.max(1)).max(MIN_TESTS);
        }

        // Nothing ran, so the batch is repeated as it is.
        missing_count
    }
}

/// The rules by which tests are divided into new batches.
struct Division {
    /// The most tests in one part. A group that is kept together may exceed this.
    max_size: usize,
    /// Whether a new part begins wherever the `place` of the tests changes.
    separates_places: bool,
    /// Whether the tests of a group or lane all join the part of the first of them.
    keeps_groups: bool,
}

impl Division {
    /// Divides the tests into parts, each of which becomes a batch.
    fn apply(&self, tests: Vec<ListedTest>, listing: &Listing) -> Vec<Vec<ListedTest>> {
        let mut parts: Vec<Vec<ListedTest>> = Vec::new();
        let mut part_of_group: HashMap<usize, usize> = HashMap::new();
        for test in tests {
            let fits_last_part = parts.last().is_some_and(|part| self.has_room(part, &test));
            let next_free = if fits_last_part { parts.len() - 1 } else { parts.len() };

            // The first test of a group goes where there is room. The later ones follow it, even if that part is full.
            let group = if self.keeps_groups { listing.lane_or_group_of(&test.test) } else { None };
            let at = match group {
                Some(group) => *part_of_group.entry(group).or_insert(next_free),
                None => next_free,
            };

            if at == parts.len() {
                parts.push(Vec::new());
            }
            parts[at].push(test);
        }
        parts
    }

    fn has_room(&self, part: &[ListedTest], test: &ListedTest) -> bool {
        part.len() < self.max_size && (!self.separates_places || part[0].place == test.place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(tests: usize) -> Batch {
        let listed = |n: usize| ListedTest { test: n.to_string(), place: String::new() };
        Batch::of((0..tests).map(listed).collect())
    }

    fn sizes(batches: Option<Vec<Batch>>) -> Vec<usize> {
        batches.unwrap().iter().map(|batch| batch.tests.len()).collect()
    }

    #[test]
    fn what_stood_behind_a_culprit_runs_again_on_all_slots() {
        let batch = batch(100);
        let again = batch
            .follow_ups(batch.tests[20..].to_vec(), false, Runner::Pytest, 4, &Listing::default())
            .unwrap();
        assert!(again.iter().all(|batch| batch.fruitless_attempts == 0));
        assert_eq!(sizes(Some(again)), [20, 20, 20, 20]);
        assert_eq!(
            batch.follow_ups(Vec::new(), false, Runner::Pytest, 4, &Listing::default()),
            Some(Vec::new())
        );
    }

    #[test]
    fn a_test_program_that_can_not_start_takes_no_other_along() {
        let mut batch = Batch { fruitless_attempts: 1, ..batch(10) };
        batch.tests[9].place = "new".into();
        let again = batch.follow_ups(batch.tests.clone(), false, Runner::Nextest, 4, &Listing::default());
        assert_eq!(sizes(again), [9, 1]);
    }

    #[test]
    fn a_runner_that_never_begins_is_given_up_soon() {
        let (mut batch, mut starts) = (batch(100), 0);
        while let Some(again) =
            batch.follow_ups(batch.tests.clone(), false, Runner::Pytest, 4, &Listing::default())
        {
            (starts, batch) = (starts + again.len(), again[0].clone());
        }
        assert_eq!(starts, 2);
    }

    #[test]
    fn a_test_that_takes_its_worker_along_is_found_by_halves() {
        let mut sent = 0;
        let (mut open, mut given_up) = (vec![batch(64)], Vec::new());
        while let Some(batch) = open.pop() {
            sent += 1;
            // Test 37 kills.
            if !batch.tests.iter().any(|test| test.test == "37") {
                continue;
            }
            match batch.follow_ups(batch.tests.clone(), true, Runner::Cargo, 2, &Listing::default()) {
                Some(again) => open.extend(again),
                None => given_up.extend(batch.tests),
            }
        }
        assert_eq!(given_up.iter().map(|test| test.test.as_str()).collect::<Vec<_>>(), ["37"]);
        assert!(sent < 20, "{sent}");
    }

    #[test]
    fn a_group_stays_whole_even_if_it_loses_its_workers() {
        let mut batch = batch(60);
        let groups = batch.tests.iter().map(|listed| (listed.test.clone(), 0)).collect();
        let listing = Listing { groups, ..Listing::default() };
        assert_eq!(
            sizes(batch.follow_ups(batch.tests[1..].to_vec(), false, Runner::Pytest, 4, &listing)),
            [59]
        );
        batch.fruitless_attempts = MAX_FRUITLESS_ATTEMPTS - 1;
        assert_eq!(batch.follow_ups(batch.tests.clone(), true, Runner::Pytest, 4, &listing), None);
    }

    #[test]
    fn what_no_report_speaks_of_runs_alone() {
        let batch = batch(5);
        assert_eq!(
            sizes(batch.follow_ups(
                batch.tests[2..].to_vec(),
                false,
                Runner::Command,
                9,
                &Listing::default()
            )),
            [1, 1, 1]
        );
        assert_eq!(
            sizes(batch.follow_ups(batch.tests.clone(), false, Runner::Command, 9, &Listing::default())),
            [1; 5]
        );
    }
}
