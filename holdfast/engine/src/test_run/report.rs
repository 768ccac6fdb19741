//! Collects the verdicts of a run, chooses the failed tests to rerun, and produces the lines that the user sees.
//!
//! - A *verdict* is the result of one test. A test keeps its first verdict, and a rerun that passes marks it as flaky.
//!   That rerun *clears* the failure.
//! - An *entry* is a name in the listing. It is usually a test, but the `command` runner may list files or packages.
//!   The tests in such an entry, its *cases*, are known only from their verdicts.
//! - The *cause* of a failure is the first line of its message. Failures with one cause are printed and rerun sparingly.
//! - A test is *given up* if no worker could run it. The client then gives it the verdict "error".
//! - The *runner's entry* is added to the entries if the runner fails outside of its tests. It has an error too.
//! - A run is *green* if it passes.
//! - A worker is *suspect* if several tests failed on it and then passed elsewhere. It is *faulty* if those tests came
//!   from more than one batch.
//! - A worker is *bad* if the cluster says so. All of its failures are rerun, and are *excused*: a test that passes its
//!   rerun counts as passed instead of flaky.
//! - A worker is an *outlier* if it failed many tests and most of its share, unlike the run's other workers, or if the
//!   cluster finds it worse than its equals. Its failures are excused too, but get no additional reruns, because it may be a
//!   pool on which the commit breaks.
//!
//! While at most [`MAX_RERUNS`] tests have failed, all of them are rerun. Of more failures, only the first of each cause
//! is rerun. If those reruns make a worker suspect, all of that worker's failures are rerun too.

mod junit;

use super::exit_code::Evidence;
use super::run::RunOutcome;
use super::undecided::Undecided;
use crate::submit::screen::Counts;
use api::run::{TestOutcome, TestResult};
use cli_base::print;
use cli_base::style::{Palette, Tone};
use runners::{
    BatchReport, CollectionError, Conclusion, ListedTest, Listing, Properties, Runner, RunnerFailure,
    Supplement, TestDetails,
};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

/// The most failures with one cause that are printed by name. Further ones are only counted.
const SHOWN_OF_ONE_CAUSE: usize = 3;
/// The most failed tests that are rerun, apart from those of a suspect or bad worker.
const MAX_RERUNS: usize = 20;
/// A worker is suspect if this many tests fail on it and then pass on other workers.
const SUSPECT_FAILURES: usize = 3;
/// An outlier has failed at least this many tests, at this many times the rate of the other workers.
const OUTLIER_FAILURES: usize = 10;
const OUTLIER_FACTOR: usize = 4;
/// The worker name shown for a test that no worker could run.
const NOBODY: &str = "no worker";
/// The most reasons for skips that are shown. The others are only counted.
const SHOWN_SKIP_REASONS: usize = 5;
/// The most failures that are printed with their output.
const DETAILED_FAILURES: usize = 50;

/// A test's first verdict, where it came from, and how its rerun ended.
#[derive(Debug)]
struct ReportedTest {
    result: TestResult,
    /// The worker that reported the verdict, or `None` if the client gave the verdict itself.
    worker: Option<String>,
    /// The test's batch, counted from 1 in the order in which the batches ended. It is 0 for a file that the listing
    /// skipped.
    batch_number: usize,
    /// The worker on which the rerun passed.
    rerun_passed_on: Option<String>,
    /// The worker on which the rerun failed.
    rerun_failed_on: Option<String>,
    /// Whether the failure is put down to its worker if the rerun passes.
    is_excused: bool,
}

impl ReportedTest {
    fn new(result: TestResult, worker: Option<&str>, batch_number: usize) -> ReportedTest {
        ReportedTest {
            result,
            worker: worker.map(str::to_owned),
            batch_number,
            rerun_passed_on: None,
            rerun_failed_on: None,
            is_excused: false,
        }
    }

    /// Whether the test failed or had an error, and no rerun has cleared that.
    fn is_failure(&self) -> bool {
        self.result.outcome.is_bad() && self.rerun_passed_on.is_none()
    }

    fn is_flaky(&self) -> bool {
        self.rerun_passed_on.is_some() && !self.is_excused
    }

    fn has_passed_elsewhere(&self) -> bool {
        self.rerun_passed_on.is_some() && self.rerun_passed_on != self.worker
    }

    /// Whether the test is a failure that a worker reported, as opposed to a test that could not be run at all.
    fn is_failure_on_worker(&self) -> bool {
        self.is_failure() && self.worker.is_some()
    }

    /// Whether the client itself gave this error: the test was given up, or this is the runner's entry.
    fn is_error_from_client(&self) -> bool {
        self.result.outcome.is_bad() && self.worker.is_none()
    }
}

/// Everything that is known about the results of a run.
#[derive(Debug)]
pub struct Report {
    /// The names of the entries, in the order of the listing.
    order: Vec<String>,
    /// The cases of each entry that is a file or a package, in the order in which they ran.
    cases: HashMap<String, Vec<String>>,
    collection_errors: Vec<CollectionError>,
    /// The tests that have a verdict, by name.
    reported: HashMap<String, ReportedTest>,
    /// How many tests failed with each cause.
    causes: BTreeMap<String, usize>,
    /// The first test that failed with each cause. Choosing reruns by cause empties this list.
    first_of_cause: Vec<String>,
    /// The tests that were chosen for a rerun.
    chosen_for_rerun: BTreeSet<String>,
    /// How many batches have ended.
    ended_batches: usize,
    /// Counts each verdict as it arrives, so that showing progress takes constant time.
    running_tally: Tally,
    /// The entries that have no verdict yet.
    unanswered: HashSet<String>,
    /// The tests that get no rerun even if they fail, for one of these reasons:
    ///
    /// - The runner has already rerun the test itself.
    /// - The runner says that a pass would prove nothing.
    /// - The worker merged the verdicts of the test's file into one, so the cluster has no verdict for the test itself.
    exempt_from_rerun: HashSet<String>,
    /// The tests that the runner itself has rerun.
    rerun_by_runner: HashSet<String>,
    /// What the runner reported about each test in addition to its verdict.
    pub details: HashMap<String, TestDetails>,
    /// The JUnit properties of each suite.
    suites: BTreeMap<String, Properties>,
    /// The bad workers on which something has failed in this run, each with the cluster's evidence.
    pub bad_workers: BTreeMap<String, String>,
    /// The workers that have been outliers at the start of any round.
    pub outliers: BTreeSet<String>,
    /// The run's undecided differences from this machine, if it has any.
    pub undecided: Option<Undecided>,
    /// Whether a flaky test fails the run (`--fail-on-flaky`).
    pub fails_on_flaky: bool,
    /// The colours of the lines that are printed during the run.
    pub progress_palette: Palette,
    /// The colours of the lines at the end of the run, which may go to another stream.
    pub result_palette: Palette,
    /// The name of the runner's entry, if the runner has failed.
    runner_entry: Option<String>,
    /// Remarks for the end of the run, such as why failures were not rerun, or not cleared by their rerun.
    pub notes: BTreeSet<String>,
    /// A check that fails the run although no test failed, such as a coverage minimum.
    pub gate: Option<CollectionError>,
    /// Why the run is not green even if its verdicts are.
    doubt: Option<CollectionError>,
    /// Whether a batch's supplement is lost, and with it the files that the batch has changed.
    has_lost_supplement: bool,
    /// The listed entries whose reports have no test.
    pub empty_entries: BTreeSet<String>,
    /// pytest's own account of the run.
    pub conclusion: Option<Conclusion>,
}

/// How many tests ended in which way. Each test counts once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    pub passed: usize,
    pub failed: usize,
    pub errors: usize,
    pub flaky: usize,
    pub skipped: usize,
    pub not_collected: usize,
    pub not_run: usize,
}

impl Tally {
    /// Returns the count to which a test with this outcome belongs.
    fn counter(&mut self, outcome: TestOutcome) -> &mut usize {
        match outcome {
            TestOutcome::Passed => &mut self.passed,
            TestOutcome::Failed => &mut self.failed,
            TestOutcome::Error => &mut self.errors,
            TestOutcome::Skipped => &mut self.skipped,
        }
    }

    /// Returns the counts that are not zero, such as `1,812 passed, 1 failed, 1 flaky`.
    pub fn describe(&self) -> String {
        self.painted(Palette::Plain)
    }

    fn painted(&self, palette: Palette) -> String {
        let counts = [
            (self.passed, Tone::Good, "passed"),
            (self.failed, Tone::Bad, "failed"),
            (self.errors, Tone::Bad, "with an error"),
            (self.flaky, Tone::Warn, "flaky"),
            (self.skipped, Tone::Plain, "skipped"),
            (self.not_collected, Tone::Bad, "not collected"),
            (self.not_run, Tone::Warn, "not run"),
        ];

        let mut parts: Vec<String> = Vec::new();
        for (count, tone, what) in counts {
            if count > 0 {
                parts.push(palette.paint(tone, &format!("{} {what}", print::grouped(count))));
            }
        }
        if parts.is_empty() { "no test ran".to_owned() } else { parts.join(", ") }
    }
}

/// The tests that failed on one worker and then passed on another.
#[derive(Default)]
struct ClearedElsewhere {
    tests: usize,
    /// The batches in which those tests failed.
    batches: BTreeSet<usize>,
}

/// How many tests had their first try on some workers, and how many of them failed it.
#[derive(Default)]
struct FirstTries {
    failed: usize,
    total: usize,
}

/// Recording verdicts.
impl Report {
    /// Creates the report of a suite that was just listed. Only the files that are skipped entirely have a verdict.
    pub fn new(listing: &Listing) -> Report {
        let mut order: Vec<String> = listing.tests.iter().map(|listed| listed.test.clone()).collect();
        let mut reported = HashMap::new();
        for (file, reason) in &listing.skipped {
            let result = verdict_without_run(file, TestOutcome::Skipped, reason);
            order.push(file.clone());
            reported.insert(file.clone(), ReportedTest::new(result, None, 0));
        }

        Report {
            order,
            cases: HashMap::new(),
            collection_errors: listing.broken.clone(),
            reported,
            causes: BTreeMap::new(),
            first_of_cause: Vec::new(),
            chosen_for_rerun: BTreeSet::new(),
            ended_batches: 0,
            running_tally: Tally { skipped: listing.skipped.len(), ..Tally::default() },
            unanswered: listing.tests.iter().map(|listed| listed.test.clone()).collect(),
            exempt_from_rerun: HashSet::new(),
            rerun_by_runner: HashSet::new(),
            details: HashMap::new(),
            suites: BTreeMap::new(),
            bad_workers: BTreeMap::new(),
            outliers: BTreeSet::new(),
            undecided: None,
            fails_on_flaky: false,
            progress_palette: Palette::Plain,
            result_palette: Palette::Plain,
            runner_entry: None,
            notes: BTreeSet::new(),
            gate: None,
            doubt: None,
            has_lost_supplement: false,
            empty_entries: BTreeSet::new(),
            conclusion: None,
        }
    }

    /// Returns false if the supplement of a batch is lost, and notes what follows from that.
    ///
    /// A worker of the first release has none. `is_expected` says that this one is known to send them.
    pub fn check_supplement(&mut self, batch: &BatchReport, worker: &str, is_expected: bool) -> bool {
        let is_lost =
            batch.supplement.is_unreadable || (is_expected && batch.supplement == Supplement::default());
        if !is_lost {
            return true;
        }

        self.has_lost_supplement = true;
        let what = format!("a part of a result from {worker} is lost");
        self.notes.insert(format!(
            "{what}, so no failed test was rerun: upgrade that worker if it is of an earlier release"
        ));
        if batch.has_any_failure() {
            self.note_doubt(format!("{what}, and its batch has failed"));
        }
        false
    }

    fn note_doubt(&mut self, message: String) {
        self.doubt.get_or_insert(CollectionError {
            place: "evidence".to_owned(),
            message,
            output: String::new(),
        });
    }

    /// Records the verdicts of a batch, and returns the lines to show to the user (see [`Self::record_verdict`]).
    ///
    /// The `supplement` is what the worker reports to the client in addition to the result that the cluster reads.
    pub fn record_batch(
        &mut self,
        mut verdicts: Vec<TestResult>,
        supplement: Supplement,
        worker: &str,
        is_rerun: bool,
    ) -> Vec<String> {
        self.ended_batches += 1;

        // The result that the cluster reads has a size limit. To meet it, the worker may have shortened the verdicts, or
        // merged all verdicts of a file into one. The supplement then has the original verdicts.
        if !supplement.verdicts.is_empty() {
            let were_merged = supplement.verdicts.len() > verdicts.len();
            if were_merged {
                self.exempt_from_rerun.extend(supplement.verdicts.iter().map(|verdict| verdict.test.clone()));
            }
            verdicts = supplement.verdicts;
        }

        if !is_rerun {
            self.details.extend(supplement.details);
            self.suites.extend(supplement.suites);
            self.exempt_from_rerun.extend(supplement.no_rerun);
            self.note_empty_entries(supplement.empty_entries);
            if !supplement.counterexamples.is_empty() {
                self.notes.insert(
                    "a test that has found a counterexample is not rerun, because it would try other inputs"
                        .into(),
                );
            }
        }

        let mut lines = Vec::new();
        for verdict in verdicts {
            let test = verdict.test.clone();
            let has_passed = verdict.outcome == TestOutcome::Passed;
            let was_rerun_by_runner = self.details.get(&test).is_some_and(|details| details.was_rerun);

            lines.extend(self.record_verdict(verdict, worker, is_rerun));
            if was_rerun_by_runner {
                lines.extend(self.record_rerun_by_runner(&test, has_passed, worker));
            }
        }
        lines
    }

    fn note_empty_entries(&mut self, entries: Vec<String>) {
        self.empty_entries.extend(entries);
        if let Some(first) =
            self.empty_entries.first().filter(|_| self.empty_entries.len() == self.order.len())
        {
            self.note_doubt(format!(
                "--run found no test in anything that --list printed, such as {first:?}: make --list print what --run takes"
            ));
        }
    }

    /// Records that the runner itself has rerun a test, which therefore gets no further try.
    ///
    /// If the test passed in the end, it is flaky, and this returns the line that says so.
    fn record_rerun_by_runner(&mut self, test: &str, has_passed: bool, worker: &str) -> Option<String> {
        // A test may be reported twice, but must count as flaky only once.
        let is_first_report = self.rerun_by_runner.insert(test.to_owned());
        if !is_first_report {
            return None;
        }

        self.exempt_from_rerun.insert(test.to_owned());
        if has_passed { self.clear_failure(test, worker) } else { None }
    }

    /// Records one verdict.
    ///
    /// Returns a line for the user if the test is one of the first failures with its cause, or has turned out flaky.
    pub fn record_verdict(&mut self, result: TestResult, worker: &str, is_rerun: bool) -> Option<String> {
        let Some(first_try) = self.reported.get_mut(&result.test) else {
            return self.record_first_verdict(result, Some(worker));
        };
        if !is_rerun || !first_try.is_failure() {
            return None;
        }

        match result.outcome {
            TestOutcome::Passed => self.clear_failure(&result.test, worker),
            // Only a pass clears a failure.
            TestOutcome::Skipped => None,
            TestOutcome::Failed | TestOutcome::Error => {
                first_try.rerun_failed_on = Some(worker.to_owned());
                None
            }
        }
    }

    /// Records a verdict that no worker has reported, unless the test has a verdict already.
    fn record_without_worker(&mut self, result: TestResult) -> Option<String> {
        if self.reported.contains_key(&result.test) {
            return None;
        }
        self.record_first_verdict(result, None)
    }

    /// Records the verdict of a test that had none. Returns the line to show for a failure, if it gets one.
    fn record_first_verdict(&mut self, result: TestResult, worker: Option<&str>) -> Option<String> {
        *self.running_tally.counter(result.outcome) += 1;
        let line = if result.outcome.is_bad() { self.count_cause(&result, worker) } else { None };

        // A test that is not an entry may be a case of the file or package `case.of`. That entry then stops waiting for a
        // verdict, because its cases count in its place.
        let is_entry = self.unanswered.remove(&result.test);
        if !is_entry
            && let Some(case) = &result.case
            && case.of != result.test
        {
            self.unanswered.remove(&case.of);
            self.cases.entry(case.of.clone()).or_default().push(result.test.clone());
        }

        let test = result.test.clone();
        self.reported.insert(test, ReportedTest::new(result, worker, self.ended_batches));
        line
    }

    /// Counts a failure under its cause. Returns a line for the user, unless enough failures with that cause were shown.
    fn count_cause(&mut self, result: &TestResult, worker: Option<&str>) -> Option<String> {
        let cause = cause_of(result);
        let count = self.causes.entry(cause.clone()).or_default();
        *count += 1;
        if *count == 1 {
            self.first_of_cause.push(result.test.clone());
        }
        if *count > SHOWN_OF_ONE_CAUSE {
            return None;
        }

        let label = if result.outcome == TestOutcome::Error { "ERROR " } else { "FAILED" };
        let label = self.progress_palette.paint(Tone::Bad, label);
        let test = print::name(&result.test);
        let worker = print::name(worker.unwrap_or(NOBODY));
        Some(format!("{label} {test}   {cause}   {worker}, {:.2} s", result.seconds))
    }

    /// Counts a test that has now passed on `worker` as flaky or, if it is excused, as passed.
    ///
    /// Returns the line that says so.
    fn clear_failure(&mut self, test: &str, worker: &str) -> Option<String> {
        let reported = self.reported.get_mut(test)?;
        reported.rerun_passed_on = Some(worker.to_owned());
        *self.running_tally.counter(reported.result.outcome) -= 1;
        let label = if reported.is_excused {
            self.running_tally.passed += 1;
            self.progress_palette.paint(Tone::Good, "PASSED")
        } else {
            self.running_tally.flaky += 1;
            self.progress_palette.paint(Tone::Warn, "FLAKY") + " "
        };

        let failed_on = match reported.worker.as_deref() {
            Some(first) if first == worker => "the same worker",
            Some(first) => first,
            None => NOBODY,
        };
        let details = print::name(&format!("{test}   passed on {worker} after failing on {failed_on}"));
        Some(format!("{label} {details}"))
    }

    /// Adds the runner's entry, for a runner that failed outside of its tests and printed `output`.
    ///
    /// Only the first such failure of a run counts. Returns the line to show to the user.
    pub fn blame_runner(&mut self, runner: Runner, why: &str, output: &str) -> Option<String> {
        if self.runner_entry.is_some() {
            return None;
        }

        // The entry is named after the runner, but a test may have that name already.
        let mut name = runner.name().to_owned();
        while self.unanswered.contains(&name) || self.reported.contains_key(&name) {
            name.push_str(" (runner)");
        }
        self.order.push(name.clone());
        self.runner_entry = Some(name.clone());

        let mut result = verdict_without_run(&name, TestOutcome::Error, why);
        if !output.is_empty() {
            result.output = Some(output.to_owned());
        }
        self.record_without_worker(result)
    }

    /// Records an error for each of these tests, which got no verdict in any attempt. Returns the lines to show.
    pub fn give_up(&mut self, missing: &[ListedTest], why: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for listed in missing {
            let result = verdict_without_run(&listed.test, TestOutcome::Error, why);
            lines.extend(self.record_without_worker(result));
        }
        lines
    }
}

/// Choosing reruns.
impl Report {
    /// Chooses the failed tests to rerun next. The list is empty if no further test gets a rerun.
    pub fn take_reruns(&mut self) -> Vec<String> {
        if self.has_lost_supplement {
            return Vec::new();
        }
        let tests = self.choose_all_if_few_or_on_suspect();
        if tests.is_empty() { self.choose_one_of_each_cause() } else { tests }
    }

    /// Adds the outliers to [`Self::outliers`].
    ///
    /// Only first tries count, because a rerun must tell the cluster in advance whether its pass excuses the failure.
    pub fn find_outliers(&mut self) {
        let mut by_worker: BTreeMap<&str, FirstTries> = BTreeMap::new();
        for reported in self.reported.values() {
            if let Some(worker) = reported.worker.as_deref()
                && reported.result.outcome != TestOutcome::Skipped
            {
                let tries = by_worker.entry(worker).or_default();
                tries.failed += usize::from(reported.result.outcome.is_bad());
                tries.total += 1;
            }
        }

        let all_failed: usize = by_worker.values().map(|tries| tries.failed).sum();
        let all_total: usize = by_worker.values().map(|tries| tries.total).sum();
        for (worker, own) in by_worker {
            let others = FirstTries { failed: all_failed - own.failed, total: all_total - own.total };
            let fails_most = own.failed >= OUTLIER_FAILURES && 2 * own.failed >= own.total;
            // This compares the two rates, without the divisions. It is false if no other worker has run a test.
            let is_far_worse = own.failed * others.total > OUTLIER_FACTOR * others.failed * own.total;
            if fails_most && is_far_worse {
                self.outliers.insert(worker.to_owned());
            }
        }
    }

    /// Whether an outlier's failure has passed elsewhere, while its other failures get a rerun only if it is bad.
    pub fn has_outlier_in_doubt(&self) -> bool {
        let is_left_out = |reported: &ReportedTest| {
            reported.is_failure() && !self.chosen_for_rerun.contains(&reported.result.test)
        };
        self.outliers.iter().any(|worker| {
            !self.bad_workers.contains_key(worker)
                && self.first_tried_on(worker).any(ReportedTest::has_passed_elsewhere)
                && self.first_tried_on(worker).any(is_left_out)
        })
    }

    fn first_tried_on<'a>(&'a self, worker: &'a str) -> impl Iterator<Item = &'a ReportedTest> {
        self.reported.values().filter(move |reported| reported.worker.as_deref() == Some(worker))
    }

    /// Excuses the failures of these tests if `worker` is bad or an outlier, and returns whether it did.
    ///
    /// With `--fail-on-flaky`, the user wants every test that needed a second try to fail the run.
    pub fn excuse_if_on_bad_worker(&mut self, tests: &[ListedTest], worker: &str) -> bool {
        let is_suspected = self.bad_workers.contains_key(worker) || self.outliers.contains(worker);
        if self.fails_on_flaky || !is_suspected {
            return false;
        }

        for listed in tests {
            if let Some(reported) = self.reported.get_mut(&listed.test) {
                reported.is_excused = true;
            }
        }
        true
    }

    fn is_on_bad_worker(&self, reported: &ReportedTest) -> bool {
        reported.worker.as_ref().is_some_and(|worker| self.bad_workers.contains_key(worker))
    }

    /// Chooses all failed tests if they are few, and otherwise those that failed on a suspect or bad worker. No test is
    /// chosen twice.
    fn choose_all_if_few_or_on_suspect(&mut self) -> Vec<String> {
        let suspects = self.suspect_workers();
        // Failures that a rerun has cleared also count toward the limit.
        let failures: Vec<&ReportedTest> = self
            .reported
            .values()
            .filter(|reported| reported.result.outcome.is_bad() && reported.worker.is_some())
            .collect();
        let are_few = failures.iter().filter(|failure| !self.is_on_bad_worker(failure)).count() <= MAX_RERUNS;

        let mut candidates = Vec::new();
        for failure in failures {
            let is_on_suspect = failure.worker.as_deref().is_some_and(|worker| suspects.contains_key(worker));
            let is_eligible = are_few || is_on_suspect || self.is_on_bad_worker(failure);
            if is_eligible && !self.chosen_for_rerun.contains(&failure.result.test) {
                candidates.push(failure.result.test.clone());
            }
        }
        self.choose_for_rerun(candidates)
    }

    /// Chooses the first failed test of each new cause, as far as the limit of reruns allows.
    fn choose_one_of_each_cause(&mut self) -> Vec<String> {
        let is_candidate = |test: &&String| {
            self.reported.get(*test).is_some_and(ReportedTest::is_failure_on_worker)
                && !self.chosen_for_rerun.contains(*test)
        };
        let reruns_left = MAX_RERUNS.saturating_sub(self.chosen_for_rerun.len());
        let candidates: Vec<String> =
            self.first_of_cause.iter().filter(is_candidate).take(reruns_left).cloned().collect();

        self.first_of_cause.clear();
        self.choose_for_rerun(candidates)
    }

    /// Drops the candidates that are exempt from reruns. Marks the others as chosen, and returns them in sorted order.
    fn choose_for_rerun(&mut self, mut candidates: Vec<String>) -> Vec<String> {
        candidates.retain(|test| !self.exempt_from_rerun.contains(test));
        self.chosen_for_rerun.extend(candidates.iter().cloned());
        candidates.sort_unstable();
        candidates
    }

    /// Returns the suspect workers: several of their failures were rerun, and every one passed on another worker.
    fn suspect_workers(&self) -> BTreeMap<&str, ClearedElsewhere> {
        let mut suspects: BTreeMap<&str, ClearedElsewhere> = BTreeMap::new();
        // A rerun that passes on the same worker, or fails again, shows that the test is to blame. One such rerun is
        // enough for the worker of the first try not to be suspect.
        let mut not_to_blame: HashSet<&str> = HashSet::new();
        for reported in self.reported.values() {
            let Some(worker) = reported.worker.as_deref() else { continue };
            if reported.has_passed_elsewhere() {
                let cleared = suspects.entry(worker).or_default();
                cleared.tests += 1;
                cleared.batches.insert(reported.batch_number);
            } else if reported.rerun_passed_on.is_some() || reported.rerun_failed_on.is_some() {
                not_to_blame.insert(worker);
            }
        }

        suspects
            .retain(|worker, cleared| cleared.tests >= SUSPECT_FAILURES && !not_to_blame.contains(worker));
        suspects
    }

    /// Returns the suspect workers whose failures came from several batches.
    ///
    /// Failures in a single batch prove nothing, because an earlier test of that batch may have caused them.
    fn faulty_workers(&self) -> BTreeSet<String> {
        let faulty = self.suspect_workers().into_iter().filter(|(_, cleared)| cleared.batches.len() > 1);
        faulty.map(|(worker, _)| worker.to_owned()).collect()
    }
}

/// Reading the results.
impl Report {
    /// Returns the name of every entry and case in the order of the listing, each with its verdict if it has one.
    fn entries_and_cases(&self) -> impl Iterator<Item = (&str, Option<&ReportedTest>)> {
        self.order.iter().flat_map(|name| {
            let cases = self.cases.get(name).map_or(&[][..], Vec::as_slice);
            let verdict = self.reported.get(name);

            // A file or package appears beside its cases only if it has a verdict of its own.
            let is_shown = verdict.is_some() || cases.is_empty();
            let entry = is_shown.then_some((name.as_str(), verdict));
            let cases = cases.iter().map(|case| (case.as_str(), self.reported.get(case)));
            entry.into_iter().chain(cases)
        })
    }

    /// Returns the tests that have a verdict, in the order of the listing.
    fn in_order(&self) -> impl Iterator<Item = &ReportedTest> {
        self.entries_and_cases().filter_map(|(_, reported)| reported)
    }

    /// Returns the name of an entry, followed by its cases if it is a file or a package.
    pub fn tests_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let cases = self.cases.get(name).into_iter().flatten().map(String::as_str);
        std::iter::once(name).chain(cases)
    }

    /// Returns how the test failed, or `None` if it has not failed or a rerun has cleared the failure.
    pub fn failure(&self, test: &str) -> Option<TestOutcome> {
        let reported = self.reported.get(test)?;
        reported.is_failure().then_some(reported.result.outcome)
    }

    /// Returns how long the test took at its first try, or 0 if it has no verdict.
    pub fn seconds(&self, test: &str) -> f64 {
        self.reported.get(test).map_or(0.0, |reported| reported.result.seconds)
    }

    /// Returns the failures and errors that no rerun has cleared, in the order of the listing.
    pub fn failures(&self) -> impl Iterator<Item = &TestResult> {
        self.in_order().filter(|reported| reported.is_failure()).map(|reported| &reported.result)
    }

    /// Returns the tests that were skipped on a worker.
    pub fn skips(&self) -> impl Iterator<Item = &TestResult> {
        let on_workers = self.in_order().filter(|reported| reported.worker.is_some());
        on_workers.map(|reported| &reported.result).filter(|result| result.outcome == TestOutcome::Skipped)
    }

    /// Returns the error of a strict run that has undecided differences.
    pub fn refusal(&self) -> Option<&CollectionError> {
        self.undecided.as_ref()?.refusal.as_ref()
    }

    /// Returns the checks that fail the run, whatever its tests say.
    pub fn gates(&self) -> impl Iterator<Item = &CollectionError> {
        self.gate.iter().chain(self.refusal()).chain(&self.doubt)
    }

    /// Returns the number of [`Self::failures`].
    pub fn failed(&self) -> usize {
        self.running_tally.failed + self.running_tally.errors
    }

    /// Returns the tests that failed first and then passed.
    pub fn flaky(&self) -> impl Iterator<Item = &str> {
        let flaky = self.in_order().filter(|reported| reported.is_flaky());
        flaky.map(|reported| reported.result.test.as_str())
    }

    /// Returns the places, such as files, from which the runner could not collect tests.
    pub fn not_collected(&self) -> impl Iterator<Item = &str> {
        self.collection_errors.iter().map(|error| error.place.as_str())
    }

    /// Returns the numbers for the progress display.
    pub fn counts(&self) -> Counts {
        let tally = self.running_tally;
        Counts {
            total: (self.reported.len() + self.unanswered.len()) as u64,
            passed: tally.passed as u64,
            failed: (tally.failed + tally.errors) as u64,
            flaky: tally.flaky as u64,
            skipped: tally.skipped as u64,
            ..Counts::default()
        }
    }

    /// Returns how many tests ended in which way.
    pub fn tally(&self) -> Tally {
        // A test that failed only because of a faulty worker was counted as flaky when its rerun passed. It counts as
        // passed instead, unless the user wants every test that needed a second try to fail the run.
        let not_flaky = if self.fails_on_flaky { 0 } else { self.count_cleared_failures_of_faulty_workers() };

        Tally {
            passed: self.running_tally.passed + not_flaky,
            flaky: self.running_tally.flaky - not_flaky,
            not_collected: self.collection_errors.len(),
            not_run: self.unanswered.len(),
            ..self.running_tally
        }
    }

    /// Counts the tests that failed on a faulty worker and then passed. Such a failure says nothing about the test.
    fn count_cleared_failures_of_faulty_workers(&self) -> usize {
        let faulty = self.faulty_workers();
        let is_workers_fault = |reported: &&ReportedTest| {
            reported.is_flaky() && reported.worker.as_ref().is_some_and(|worker| faulty.contains(worker))
        };
        self.reported.values().filter(is_workers_fault).count()
    }

    /// Whether every test has a verdict, and nothing fails the run.
    pub fn is_green(&self) -> bool {
        self.evidence().exit_code(&RunOutcome::Complete) == 0
    }

    pub fn evidence(&self) -> Evidence {
        Evidence {
            tally: self.tally(),
            has_definite_failure: self.has_definite_failure(),
            has_failed_gate: self.gate.is_some(),
            fails_on_flaky: self.fails_on_flaky,
            is_refused: self.refusal().is_some(),
            is_in_doubt: self.doubt.is_some(),
        }
    }

    /// Whether any worker has reported a verdict or a failure of the runner.
    pub fn has_verdicts(&self) -> bool {
        // Files that the listing skipped have the batch number 0, and tests that were given up have no worker.
        let is_from_worker = |reported: &ReportedTest| reported.batch_number > 0 && reported.worker.is_some();
        self.runner_entry.is_some() || self.in_order().any(is_from_worker)
    }

    /// Whether the run fails regardless of the tests that could not be run.
    fn has_definite_failure(&self) -> bool {
        self.in_order().any(ReportedTest::is_failure_on_worker)
            || self.runner_entry.is_some()
            || !self.collection_errors.is_empty()
    }

    /// Returns the reason to store with a complete run. A retry learns from it whether the runner has failed.
    pub fn stored_reason(&self) -> Option<String> {
        let why_not_run = self.why_not_run()?;
        let Some(entry) = &self.runner_entry else { return Some(why_not_run) };

        let message = first_line(self.reported[entry].result.message.as_deref());
        let reason = RunnerFailure::stored_reason(message);
        let has_given_up =
            self.in_order().any(|reported| reported.is_error_from_client() && reported.result.test != *entry);
        Some(if has_given_up { format!("{reason}; {why_not_run}") } else { reason })
    }

    /// Says how many tests were given up, and why the first of them was. If none were, says why the runner failed.
    ///
    /// Returns `None` if neither happened.
    pub fn why_not_run(&self) -> Option<String> {
        let mut errors = self.in_order().filter(|reported| reported.is_error_from_client());
        let first = &errors.next()?.result;
        let why = first_line(first.message.as_deref());

        // The runner's entry is the last entry. So it is the first of these errors only if no test was given up.
        if self.runner_entry.as_ref() == Some(&first.test) {
            return Some(why.to_owned());
        }

        // The runner's entry is no test, so it is not counted.
        let other_tests = errors.filter(|error| self.runner_entry.as_ref() != Some(&error.result.test));
        Some(format!("{} could not run: {why}", print::counted(1 + other_tests.count(), "test")))
    }
}

/// Output for the user.
impl Report {
    /// Returns a message for each place that could not be collected. The tests of those places are missing from the run.
    pub fn collection_error_lines(&self) -> impl Iterator<Item = String> {
        self.collection_errors.iter().map(|error| {
            format!(
                "{}  {}   can't be collected: {}\n{}",
                self.progress_palette.paint(Tone::Bad, "ERROR"),
                print::name(&error.place),
                print::visible(&error.message),
                print::visible(&error.output)
            )
        })
    }

    /// Returns a line for each bad worker on which something has failed, and for each outlier or faulty worker whose
    /// failures have passed elsewhere.
    pub fn suspicions(&self) -> impl Iterator<Item = String> {
        let mut evidence = self.bad_workers.clone();
        for worker in self.faulty_workers().union(&self.outliers) {
            let failed =
                self.first_tried_on(worker).filter(|reported| reported.result.outcome.is_bad()).count();
            let cleared =
                self.first_tried_on(worker).filter(|reported| reported.has_passed_elsewhere()).count();
            if cleared > 0 && !evidence.contains_key(worker) {
                let tests = print::counted(failed, "test");
                let why = format!(
                    "it failed {tests}, of which {cleared} then passed on other workers. Check its host"
                );
                evidence.insert(worker.clone(), why);
            }
        }
        evidence.into_iter().map(|(worker, evidence)| format!("worker {worker} is suspected: {evidence}"))
    }

    /// Returns a line for each of the most frequent reasons for which tests were skipped.
    pub fn skip_lines(&self) -> Vec<String> {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for skipped in
            self.reported.values().filter(|reported| reported.result.outcome == TestOutcome::Skipped)
        {
            let reason = runners::skip_reason(skipped.result.message.as_deref().unwrap_or_default());
            *counts.entry(reason).or_default() += 1;
        }
        counts.remove("");

        let mut reasons = Vec::from_iter(counts);
        reasons.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let (shown, others) = reasons.split_at(reasons.len().min(SHOWN_SKIP_REASONS));
        let line = |(reason, count): &(String, usize)| {
            format!("skipped {}: {reason}", print::counted(*count, "test"))
        };
        let mut lines = Vec::from_iter(shown.iter().map(line));
        if !others.is_empty() {
            let tests = print::counted(others.iter().map(|(_, count)| count).sum(), "test");
            lines.push(format!(
                "skipped {tests} for {}, which --junit has",
                print::counted(others.len(), "other reason")
            ));
        }
        lines
    }

    /// Returns the command that runs the failed tests again.
    ///
    /// In two cases, the command runs all tests instead. If the runner has failed, any test may have caused that. And if
    /// only a gate or a flaky test has failed the run, there are no failed tests to choose.
    pub fn retry_command(&self, run: u64) -> String {
        let has_failures = self.failed() + self.collection_errors.len() + self.unanswered.len() > 0;
        let option = if has_failures && self.runner_entry.is_none() { " --failed" } else { "" };
        format!("holdfast runs retry {run}{option}")
    }

    /// Prints the results with `out` and the remarks to standard error. Returns the command's exit code.
    pub fn conclude(&self, took: Duration, ended: &RunOutcome, out: fn(&str)) -> u8 {
        self.print_results(took, out);
        self.print_remarks();
        print_early_end(ended);
        self.evidence().exit_code(ended)
    }

    fn print_results(&self, took: Duration, out: fn(&str)) {
        if let Some(conclusion) = &self.conclusion {
            super::replay::show(conclusion, out);
        }
        self.print_outputs(out);
        for (message, count) in self.frequent_causes() {
            out(&format!("{} failed with: {message}", print::counted(count, "test")));
        }

        out(&format!("{} in {}", self.tally().painted(self.result_palette), print::result_time(took)));
        for line in self.suspicions() {
            out(&print::visible(&line));
        }
    }

    /// Prints the output of the first failure of each cause, unless pytest has shown it.
    fn print_outputs(&self, out: fn(&str)) {
        let has_pytest_reported = self.conclusion.as_ref().is_some_and(|conclusion| conclusion.is_complete);
        let mut shown_causes: HashSet<&str> = HashSet::new();
        for failure in self.failures() {
            // pytest's report lacks the runner's entry.
            let is_runner_entry = self.runner_entry.as_ref() == Some(&failure.test);
            if has_pytest_reported && !is_runner_entry {
                continue;
            }
            if shown_causes.len() == DETAILED_FAILURES {
                break;
            }

            let is_new_cause = shown_causes.insert(first_line(failure.message.as_deref()));
            if is_new_cause && let Some(output) = &failure.output {
                let heading = format!("____ {} ____", print::name(&failure.test));
                out(&format!(
                    "\n{}\n{}",
                    self.result_palette.paint(Tone::Bad, &heading),
                    print::visible(output)
                ));
            }
        }
    }

    /// Returns the causes with too many failures to name them all, each with the number of its uncleared failures.
    fn frequent_causes(&self) -> impl Iterator<Item = (&str, usize)> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for failure in self.failures() {
            if let Some((cause, count)) = self.causes.get_key_value(&cause_of(failure))
                && *count > SHOWN_OF_ONE_CAUSE
            {
                *counts.entry(cause.as_str()).or_default() += 1;
            }
        }
        counts.into_iter()
    }

    fn print_remarks(&self) {
        for line in self.skip_lines() {
            print::say(&print::visible(&line));
        }
        if self.fails_on_flaky && self.running_tally.flaky > 0 {
            print::say("flaky tests fail this run (--fail-on-flaky)");
        }
        for note in &self.notes {
            print::say(&print::visible(note));
        }
        if let Some(undecided) = &self.undecided {
            print::say(&print::visible(&undecided.paragraph));
        }
        for gate in self.gates() {
            print::say(&print::visible(&gate.message));
        }
    }
}

/// Says why the run ended before every test was tried. Prints nothing for a complete run.
fn print_early_end(ended: &RunOutcome) {
    match ended {
        RunOutcome::Complete => {}
        RunOutcome::StoppedByTest(why) => print::say(&format!("ended early: {}", print::name(why))),
        RunOutcome::Cancelled(why) => print::say(&format!("the run was cancelled: {}", print::visible(why))),
        RunOutcome::EnoughFailures => print::say("ended early: enough tests have failed"),
        RunOutcome::Signal(what) => print::say(&format!("{what}; what had not ended was cancelled")),
        RunOutcome::NotRun(why) => print::say_verbatim(&print::visible(why)),
        RunOutcome::Unknown(why) => {
            print::say(&format!("the end of the run is unknown: {}", print::visible(why)))
        }
    }
}

/// Returns a verdict that the client gives itself, without a result from a worker.
fn verdict_without_run(test: &str, outcome: TestOutcome, message: &str) -> TestResult {
    let message = Some(message.to_owned());
    TestResult { test: test.to_owned(), outcome, seconds: 0.0, message, output: None, case: None }
}

/// Returns the cause of a failure, in a form that is safe to print.
fn cause_of(failure: &TestResult) -> String {
    print::visible(first_line(failure.message.as_deref()))
}

/// Returns the first line of a message that is not blank.
fn first_line(message: Option<&str>) -> &str {
    let mut lines = message.unwrap_or_default().lines().map(str::trim);
    lines.find(|line| !line.is_empty()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::run::Case;
    use cli_base::EXIT_NOT_SO;

    fn result(test: &str, outcome: TestOutcome, message: &str) -> TestResult {
        TestResult {
            test: test.into(),
            outcome,
            seconds: 0.1,
            message: Some(message.into()),
            output: None,
            case: None,
        }
    }

    fn report(tests: usize) -> Report {
        let tests = (0..tests).map(|n| ListedTest { test: n.to_string(), place: String::new() }).collect();
        Report::new(&Listing { tests, ..Listing::default() })
    }

    #[test]
    fn a_test_that_passes_the_second_time_is_flaky_and_the_run_green() {
        let mut report = report(2);
        let failed = report.record_verdict(result("0", TestOutcome::Failed, "x"), "anna", false);
        assert_eq!(failed.as_deref(), Some("FAILED 0   x   anna, 0.10 s"));
        assert_eq!(report.record_verdict(result("1", TestOutcome::Passed, ""), "anna", false), None);
        assert_eq!(report.failed(), 1);
        let flaky = report.record_verdict(result("0", TestOutcome::Passed, ""), "ben", true);
        assert_eq!(flaky.as_deref(), Some("FLAKY  0   passed on ben after failing on anna"));
        assert_eq!((report.failed(), report.reported["0"].rerun_passed_on.as_deref()), (0, Some("ben")));
        let code = report.conclude(Duration::ZERO, &RunOutcome::Complete, |_| {});
        assert_eq!(code, 0);
    }

    #[test]
    fn a_test_that_its_runner_reran_is_flaky_even_if_it_is_exempt_from_reruns() {
        let passed = |test: &str| TestResult {
            case: Some(Case { of: "0".into(), class: String::new() }),
            ..result(test, TestOutcome::Passed, "")
        };
        let verdicts = vec![passed("0::a"), passed("0::b")];
        let details = TestDetails { was_rerun: true, ..TestDetails::default() };
        let plain =
            Supplement { details: BTreeMap::from([("0::a".to_owned(), details)]), ..Supplement::default() };

        // The worker merged the file's verdicts into one, or the runner ruled out a rerun.
        let merged = Supplement { verdicts: verdicts.clone(), ..plain.clone() };
        let no_rerun = Supplement { no_rerun: vec!["0::a".to_owned()], ..plain };
        for (verdicts, supplement) in [(vec![passed("0")], merged), (verdicts, no_rerun)] {
            let mut report = report(1);
            report.record_batch(verdicts.clone(), supplement.clone(), "anna", false);
            assert_eq!(report.flaky().collect::<Vec<_>>(), ["0::a"]);

            report.record_batch(verdicts, supplement, "anna", false);
            assert_eq!(report.tally().describe(), "1 passed, 1 flaky", "a second report changes nothing");
        }
    }

    #[test]
    fn a_file_that_is_skipped_as_a_whole_is_skipped() {
        let skipped = vec![("test_x.py".to_owned(), "no display".to_owned())];
        let report = Report::new(&Listing { skipped, ..Listing::default() });
        assert_eq!((report.tally().describe().as_str(), report.is_green()), ("1 skipped", true));
    }

    #[test]
    fn what_has_no_verdict_is_never_green() {
        let mut report = report(2);
        report.record_verdict(result("0", TestOutcome::Passed, ""), "anna", false);
        assert_eq!(report.conclude(Duration::ZERO, &RunOutcome::Complete, |_| {}), EXIT_NOT_SO);
        report.collection_errors.push(CollectionError {
            place: "f".into(),
            message: String::new(),
            output: String::new(),
        });
        report.record_verdict(result("1", TestOutcome::Passed, ""), "anna", false);
        assert_eq!(report.conclude(Duration::ZERO, &RunOutcome::Complete, |_| {}), EXIT_NOT_SO);
    }

    #[test]
    fn the_run_says_why_tests_could_not_run() {
        let mut report = report(3);
        report.record_verdict(result("0", TestOutcome::Failed, "x"), "anna", false);
        assert_eq!(report.why_not_run(), None);
        let listed = |test: &str| ListedTest { test: test.into(), place: String::new() };
        report.give_up(&[listed("1"), listed("2")], "pytest: exit code 3");
        assert_eq!(report.why_not_run().as_deref(), Some("2 tests could not run: pytest: exit code 3"));
    }

    #[test]
    fn a_failure_of_the_runner_is_not_a_test_that_could_not_run() {
        let mut report = report(2);
        report.blame_runner(Runner::Pytest, "a leak", "");
        assert_eq!(report.why_not_run().as_deref(), Some("a leak"));
        let listed = |test: &str| ListedTest { test: test.into(), place: String::new() };
        report.give_up(&[listed("0"), listed("1")], "exit code 3");
        assert_eq!(report.why_not_run().as_deref(), Some("2 tests could not run: exit code 3"));

        let stored = RunnerFailure::from_stored(&report.stored_reason().unwrap());
        assert_eq!(stored, Some(RunnerFailure::BesideTests), "a retry has to repeat every test");
    }

    #[test]
    fn a_listed_file_counts_by_its_tests() {
        let mut report = report(2);
        let case = |name: &str, outcome| TestResult {
            case: Some(Case { of: "0".into(), class: String::new() }),
            ..result(name, outcome, "x")
        };
        for found in [case("0::a", TestOutcome::Passed), case("0::b", TestOutcome::Failed)] {
            report.record_verdict(found, "anna", false);
        }
        let tally = report.tally();
        assert_eq!((tally.passed, tally.failed, tally.not_run, report.counts().total), (1, 1, 1, 3));
        assert_eq!(report.failures().map(|failed| failed.test.as_str()).collect::<Vec<_>>(), ["0::b"]);
    }

    #[test]
    fn of_many_failures_one_for_each_message_runs_again() {
        let (mut many, mut few) = (report(30), report(30));
        for n in 0..30 {
            let message = format!("reason {}\nand more {n}", n % 3);
            let failed = result(&n.to_string(), TestOutcome::Failed, &message);
            many.record_verdict(failed.clone(), "anna", false);
            if n < 5 {
                few.record_verdict(failed, "anna", false);
            }
        }
        assert_eq!(many.take_reruns(), ["0", "1", "2"]);
        assert_eq!(few.take_reruns(), ["0", "1", "2", "3", "4"]);
        assert_eq!((many.take_reruns(), few.take_reruns()), (vec![], vec![]));
        many.record_verdict(result("0", TestOutcome::Passed, ""), "ben", true);
        let causes: Vec<_> = many.frequent_causes().collect();
        assert_eq!(causes, [("reason 0", 9), ("reason 1", 10), ("reason 2", 10)], "a flaky one did not fail");
    }

    #[test]
    fn what_fails_on_one_worker_only_is_the_workers_fault() {
        let mut report = report(60);
        for n in 0..60 {
            if n % 20 == 0 {
                report.ended_batches += 1;
            }
            let message = format!("reason {}", n.min(5));
            report.record_verdict(result(&n.to_string(), TestOutcome::Failed, &message), "ben", false);
        }
        for test in report.take_reruns() {
            report.record_verdict(result(&test, TestOutcome::Passed, ""), "anna", true);
        }
        let rest = report.take_reruns();
        assert_eq!(rest.len(), 54, "all others, however many");
        for test in rest {
            report.record_verdict(result(&test, TestOutcome::Passed, ""), "anna", true);
        }
        assert_eq!(report.conclude(Duration::ZERO, &RunOutcome::Complete, |_| {}), 0);
        assert_eq!(report.faulty_workers(), BTreeSet::from(["ben".to_owned()]));
        assert_eq!((report.tally().passed, report.tally().flaky), (60, 0));
        report.reported.values_mut().for_each(|reported| reported.batch_number = 1);
        assert_eq!(report.tally().flaky, 60, "of one batch: perhaps it was a test before them");
    }

    #[test]
    fn every_failure_on_a_bad_worker_is_rerun_and_only_a_pass_clears_it() {
        let mut report = report(31);
        let on_ben: Vec<_> =
            (0..30).map(|n| ListedTest { test: n.to_string(), place: String::new() }).collect();
        for listed in &on_ben {
            report.record_verdict(result(&listed.test, TestOutcome::Failed, "x"), "ben", false);
        }
        report.record_verdict(result("30", TestOutcome::Failed, "x"), "anna", false);

        report.bad_workers.insert("ben".into(), "it fails".into());
        assert_eq!(report.take_reruns().len(), 31);
        assert!(report.excuse_if_on_bad_worker(&on_ben, "ben"));

        // Test 0 gets no second verdict.
        report.record_verdict(result("1", TestOutcome::Failed, "x"), "anna", true);
        report.record_verdict(result("2", TestOutcome::Skipped, ""), "anna", true);
        for n in 3..=30 {
            report.record_verdict(result(&n.to_string(), TestOutcome::Passed, ""), "anna", true);
        }
        assert_eq!(report.tally().describe(), "27 passed, 3 failed, 1 flaky");
        assert_eq!(report.flaky().collect::<Vec<_>>(), ["30"]);
    }

    /// A run of 70 tests, of which `ben` gets and fails the first ones, in one batch. Returns those too.
    fn with_failures_on_ben(failures: usize, outcome_on_anna: TestOutcome) -> (Report, Vec<ListedTest>) {
        let mut report = report(70);
        for n in 0..70 {
            let (worker, outcome) =
                if n < failures { ("ben", TestOutcome::Failed) } else { ("anna", outcome_on_anna) };
            report.record_verdict(result(&n.to_string(), outcome, "x"), worker, false);
        }
        report.find_outliers();
        (report, (0..failures).map(|n| ListedTest { test: n.to_string(), place: String::new() }).collect())
    }

    #[test]
    fn an_outlier_makes_no_test_flaky_and_is_named_once_a_rerun_passes() {
        let (mut report, on_ben) = with_failures_on_ben(20, TestOutcome::Passed);
        assert!(report.excuse_if_on_bad_worker(&on_ben, "ben"));
        assert_eq!(report.suspicions().count(), 0, "the tests may fail everywhere");

        for test in report.take_reruns() {
            report.record_verdict(result(&test, TestOutcome::Passed, ""), "anna", true);
        }

        assert_eq!(report.tally().describe(), "70 passed");
        assert_eq!(report.flaky().count(), 0);
        assert!(
            report.suspicions().next().unwrap().starts_with("worker ben is suspected: it failed 20 tests")
        );
    }

    #[test]
    fn an_outlier_gets_more_reruns_only_if_the_cluster_blames_it() {
        let (mut report, _) = with_failures_on_ben(30, TestOutcome::Passed);
        assert_eq!(report.take_reruns(), ["0"]);
        report.record_verdict(result("0", TestOutcome::Passed, ""), "anna", true);
        assert!(report.has_outlier_in_doubt() && report.take_reruns().is_empty() && !report.is_green());

        report.bad_workers.insert("ben".into(), "it fails".into());

        assert!(!report.has_outlier_in_doubt());
        assert_eq!(report.take_reruns().len(), 29);
    }

    #[test]
    fn a_few_failures_or_failures_on_every_worker_make_no_outlier() {
        for (failures, on_anna) in
            [(9, TestOutcome::Passed), (20, TestOutcome::Failed), (70, TestOutcome::Passed)]
        {
            assert!(with_failures_on_ben(failures, on_anna).0.outliers.is_empty(), "{failures} failures");
        }
    }

    /// At this size, a pass over all tests for each verdict or cause would take minutes.
    #[test]
    fn a_large_run_with_many_causes_is_counted() {
        let mut report = report(50_000);
        for n in 0..50_000 {
            let outcome = if n % 10 == 0 { TestOutcome::Failed } else { TestOutcome::Passed };
            report.record_verdict(result(&n.to_string(), outcome, &(n / 50).to_string()), "w", false);
            assert_eq!(report.counts().failed, n / 10 + 1);
        }
        assert_eq!(report.tally().describe(), "45,000 passed, 5,000 failed");
        assert_eq!(report.frequent_causes().map(|(_, count)| count).collect::<Vec<_>>(), [5; 1_000]);
    }
}
