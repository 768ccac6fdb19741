//! Sorts the bad outcomes into *symptoms*, and lists where each has shown and where it has not.
//!
//! A symptom is one bad [`Outcome`], or one error of a project's tests. So a new error stands out even in a suite that
//! has other flaky tests. The reason for a new skip counts as such an error.
//!
//! An *occasion* is a part of a run in which the symptom could have shown.

use super::rule::{MANY_TESTS, MIN_RUNS, OVERDUE_FACTOR, Pace, RECENT_RUNS, Tally};
use super::runs::{End, Failure, Part, Run, Runs, TestId};
use super::{Origin, hash_of};
use api::outcome::{Outcome, Scope, Setback};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A symptom that has not shown for this long is over.
pub(super) const STALE_MS: u64 = 30 * 60_000;
/// The most errors of tests that are judged, and the most tests that are followed for each.
const MAX_ERRORS: usize = 32;
const MAX_TESTS: usize = 32;
/// The time that a part is allowed for starting its runner.
const START_MS: u64 = 1_000;

pub(super) struct Occasion<'a> {
    /// The run's position in [`Symptom::runs`].
    pub(super) index: usize,
    pub(super) run: &'a Run,
    pub(super) part: &'a Part,
    pub(super) is_bad: bool,
    /// Whether it is bad, although another worker did the same work well in the same run.
    pub(super) is_disputed: bool,
    /// The tests that failed here with the symptom's error. For slowness, those that passed on another worker.
    pub(super) failures: Vec<&'a Failure>,
    /// How many of the symptom's tests passed here, and whether any did so at its first try.
    pub(super) passes: usize,
    pub(super) passed_first_try: bool,
}

impl<'a> Occasion<'a> {
    pub(super) fn new(index: usize, run: &'a Run, part: &'a Part, is_bad: bool) -> Self {
        Occasion {
            index,
            run,
            part,
            is_bad,
            is_disputed: false,
            failures: Vec::new(),
            passes: 0,
            passed_first_try: false,
        }
    }

    pub(super) fn worker_id(&self) -> &'a str {
        &self.part.worker.worker_id
    }

    fn error(&self) -> Option<&'a str> {
        match self.failures.first() {
            Some(failure) => Some(&failure.error),
            None => self.part.trouble()?.error.as_deref(),
        }
    }
}

pub(super) struct Symptom<'a> {
    /// Identifies the symptom from one judgement to the next.
    pub(super) key: u64,
    pub(super) outcome: Outcome,
    pub(super) runs: &'a [Run],
    /// In the order of their runs.
    pub(super) occasions: Vec<Occasion<'a>>,
}

/// Returns the symptoms that have shown lately.
pub(super) fn collect(runs: &Runs, now_ms: u64) -> impl Iterator<Item = Symptom<'_>> {
    let runs = runs.all();
    let troubles = [Outcome::NotStarted, Outcome::Unanswered, Outcome::NoResult, Outcome::Declined];
    let without_results = troubles.into_iter().map(|outcome| of_trouble(runs, outcome));
    let errors = [Outcome::Failed, Outcome::Skipped].map(|outcome| repeated_errors(runs, outcome, now_ms));
    let of_tests = errors.into_iter().flatten().filter_map(|error| of_error(runs, &error));

    let is_fresh = move |occasion: &Occasion| occasion.is_bad && now_ms < occasion.part.ended_ms + STALE_MS;
    let symptoms = without_results.chain(of_tests).chain([of_slowness(runs)]);
    symptoms.filter(move |symptom| symptom.occasions.iter().any(is_fresh))
}

fn of_trouble(runs: &[Run], outcome: Outcome) -> Symptom<'_> {
    let mut occasions = Vec::new();
    for (index, run) in runs.iter().enumerate() {
        // A worker that has only got ready has not shown that it can give results.
        let does_well =
            |part: &Part| if outcome == Outcome::NoResult { part.has_results } else { part.is_useful() };
        // A run that no worker serves says nothing about any one of them.
        if !run.parts.values().any(does_well) {
            continue;
        }

        for (worker_id, part) in &run.parts {
            let is_bad = part.trouble().is_some_and(|trouble| trouble.outcome == outcome);
            // A mixed fleet has workers that never suit some projects.
            let has_served = |earlier: &Run| {
                earlier.has_project_of(&run.origin)
                    && earlier.parts.get(worker_id).is_some_and(Part::is_useful)
            };
            let is_unsuited = is_bad && outcome == Outcome::Declined && !runs[..index].iter().any(has_served);
            if does_well(part) || (is_bad && !is_unsuited) {
                occasions.push(Occasion { is_disputed: is_bad, ..Occasion::new(index, run, part, is_bad) });
            }
        }
    }
    Symptom { key: hash_of(outcome), outcome, runs, occasions }
}

/// How long one worker has taken for a project's tests.
#[derive(Default)]
struct PastSpeed {
    took_ms: u64,
    tests: u64,
}

impl PastSpeed {
    fn is_exceeded_by(&self, part: &Part) -> bool {
        let Some(for_tests_ms) = (self.took_ms * part.timed_tests).checked_div(self.tests) else {
            return false;
        };
        Pace { took_ms: part.took_ms, usual_ms: for_tests_ms.max(START_MS) }.is_overdue()
    }
}

/// A part is overdue only against both its worker's past and its peers. So a machine that was always slow is not.
fn of_slowness(runs: &[Run]) -> Symptom<'_> {
    let pace_of = |part: &Part| (part.took_ms + START_MS) as f64 / (part.usual_ms + START_MS) as f64;
    let mut pasts: BTreeMap<_, PastSpeed> = BTreeMap::new();
    let mut occasions = Vec::new();

    for (index, run) in runs.iter().enumerate() {
        let mut paces = Vec::from_iter(run.parts.values().filter(|part| part.has_results).map(pace_of));
        paces.sort_by(f64::total_cmp);
        let Some(peers_pace) = paces.get(paces.len().saturating_sub(1) / 2) else { continue };

        for (worker_id, part) in run.parts.iter().filter(|(_, part)| part.trouble().is_none()) {
            let past = pasts.entry((worker_id, &run.origin.project)).or_default();
            let is_bad = pace_of(part) >= OVERDUE_FACTOR as f64 * peers_pace && past.is_exceeded_by(part);

            // Overdue parts stay out of the past, or a lasting slowness would come to look usual.
            if part.has_results && !is_bad {
                past.took_ms += part.took_ms;
                past.tests += part.timed_tests;
            }
            if is_bad || part.has_results {
                // Slowness fails the tests that have a deadline.
                let is_its_own = |failure: &&Failure| {
                    run.passes.get(&failure.test).is_some_and(|pass| pass.worker.worker_id != *worker_id)
                };
                let failures = part.failures.iter().filter(|failure| is_bad && is_its_own(failure)).collect();
                occasions.push(Occasion {
                    is_disputed: is_bad,
                    failures,
                    ..Occasion::new(index, run, part, is_bad)
                });
            }
        }
    }
    Symptom { key: hash_of(Outcome::Overdue), outcome: Outcome::Overdue, runs, occasions }
}

/// An error with which a project's tests have failed, or a reason for which they were skipped.
struct TestError<'a> {
    outcome: Outcome,
    shape: u64,
    newest_run: &'a Run,
    tests: BTreeSet<TestId>,
    run_indexes: BTreeSet<usize>,
    fresh_failures: usize,
}

/// Returns the errors that have shown in enough runs or tests, with the commonest first.
fn repeated_errors(runs: &[Run], outcome: Outcome, now_ms: u64) -> Vec<TestError<'_>> {
    let mut errors = BTreeMap::new();
    for (index, run) in runs.iter().enumerate().rev() {
        for failure in run.parts.values().flat_map(|part| part.tests_with(outcome)) {
            let error = errors.entry((failure.shape, &run.origin.project)).or_insert_with(|| TestError {
                outcome,
                shape: failure.shape,
                newest_run: run,
                tests: BTreeSet::new(),
                run_indexes: BTreeSet::new(),
                fresh_failures: 0,
            });

            error.run_indexes.insert(index);
            error.fresh_failures += usize::from(now_ms < run.last_ms + STALE_MS);
            if error.tests.len() < MAX_TESTS {
                error.tests.insert(failure.test);
            }
        }
    }

    let mut errors = Vec::from_iter(errors.into_values());
    errors.retain(|error| {
        let has_failed_many = outcome == Outcome::Failed && error.tests.len() >= MANY_TESTS;
        error.fresh_failures > 0 && (error.run_indexes.len() >= MIN_RUNS || has_failed_many)
    });
    errors.sort_by_key(|error| Reverse(error.fresh_failures));
    errors.truncate(MAX_ERRORS);
    errors
}

/// Returns `None` if the error's tests are no longer run.
fn of_error<'a>(runs: &'a [Run], error: &TestError) -> Option<Symptom<'a>> {
    let origin = &error.newest_run.origin;
    let mut occasions = Vec::new();
    let mut runs_without_the_tests = 0;

    for (index, run) in runs.iter().enumerate().filter(|(_, run)| run.has_project_of(origin)) {
        let of_run = occasions_of_error(index, run, error);
        if !of_run.is_empty() {
            runs_without_the_tests = 0;
        } else if matches!(run.end, Some(End::Green | End::Red)) {
            runs_without_the_tests += 1;
        }
        occasions.extend(of_run);
    }

    if runs_without_the_tests >= MIN_RUNS {
        return None;
    }
    let key = key_of_error(error.outcome, error.shape, origin);
    Some(Symptom { key, outcome: error.outcome, runs, occasions })
}

/// The [`Symptom::key`] of an error in the project of `origin`.
pub(super) fn key_of_error(outcome: Outcome, shape: u64, origin: &Origin) -> u64 {
    hash_of((outcome, shape, &origin.project))
}

fn occasions_of_error<'a>(index: usize, run: &'a Run, error: &TestError) -> Vec<Occasion<'a>> {
    let mut by_worker = BTreeMap::new();
    for (worker_id, part) in &run.parts {
        for failure in part.tests_with(error.outcome).iter().filter(|failure| failure.shape == error.shape) {
            let occasion =
                by_worker.entry(worker_id).or_insert_with(|| Occasion::new(index, run, part, true));
            let pass = run.passes.get(&failure.test);
            occasion.is_disputed |= pass.is_some_and(|pass| pass.worker.worker_id != *worker_id);
            occasion.failures.push(failure);
        }
    }

    for pass in error.tests.iter().filter_map(|test| run.passes.get(test)) {
        let Some((worker_id, part)) = run.parts.get_key_value(&pass.worker.worker_id) else { continue };
        let occasion = by_worker.entry(worker_id).or_insert_with(|| Occasion::new(index, run, part, false));
        occasion.passes += 1;
        occasion.passed_first_try |= !pass.is_rerun;
    }

    // No other worker reruns a skipped test, so a skip is disputed by a pass of any test with that reason.
    if error.outcome == Outcome::Skipped && by_worker.values().any(|occasion| !occasion.is_bad) {
        for occasion in by_worker.values_mut() {
            occasion.is_disputed = occasion.is_bad;
        }
    }
    by_worker.into_values().collect()
}

/// What stays the same when an error repeats. Words with a digit are left out, so that ports, times and ids may differ.
pub(super) fn shape_of(error: &str) -> String {
    let words = error.split_whitespace().filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    Vec::from_iter(words).join(" ")
}

pub(super) fn tally(occasions: &[&Occasion]) -> Tally {
    Tally::count(occasions.iter().map(|occasion| occasion.is_bad))
}

/// The positions of the runs that these occasions belong to.
pub(super) fn runs_of(occasions: &[&Occasion]) -> BTreeSet<usize> {
    occasions.iter().map(|occasion| occasion.index).collect()
}

/// Returns a clause that quotes the commonest error of the `bad` occasions. It is empty if they have none.
pub(super) fn quote_error(bad: &[&Occasion]) -> String {
    let commonest = commonest_errors(bad.iter().filter_map(|occasion| occasion.error()));
    commonest.last().map(|error| format!(", with the error \"{error}\"")).unwrap_or_default()
}

/// The errors that have the commonest shape.
pub(super) fn commonest_errors<'a>(errors: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut by_shape: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for error in errors.filter(|error| !error.is_empty()) {
        by_shape.entry(shape_of(error)).or_default().push(error);
    }
    by_shape.into_values().max_by_key(Vec::len).unwrap_or_default()
}

/// Begins the setback for the `bad` occasions of a place, by counting the runs that they have spoiled.
pub(super) fn setback(scope: Scope, outcome: Outcome, bad: &[&Occasion], runs: &[Run]) -> Setback {
    let mut setback = Setback::default();
    setback.scope = scope;
    setback.outcome = outcome;

    let spoils = |occasion: &&Occasion| {
        let stays_red =
            occasion.failures.iter().any(|failure| !occasion.run.passes.contains_key(&failure.test));
        stays_red || occasion.run.end == Some(End::NoVerdict)
    };
    let spoiled = runs_of(&Vec::from_iter(bad.iter().copied().filter(spoils)));
    let onset = bad.first().map_or(runs.len(), |occasion| occasion.index);
    let ended = (onset..runs.len()).filter(|index| runs[*index].end.is_some_and(|end| end != End::Abandoned));

    let recent = Tally::count(ended.rev().take(RECENT_RUNS).map(|index| spoiled.contains(&index)));
    setback.spoiled_runs = recent.failed as u32;
    setback.recent_runs = recent.total as u32;
    setback
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_differ_only_in_numbers_are_one_error() {
        let errors = ["10:01 connection refused", "10:02 connection refused", "wrong total"];

        assert_eq!(commonest_errors(errors.into_iter()), errors[..2]);
    }
}
