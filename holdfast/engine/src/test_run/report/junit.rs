//! Writes the verdicts of a run as JUnit test cases.

use super::{Report, ReportedTest, RunOutcome};
use crate::submit::junit::{Junit, Outcome, Test};
use api::run::TestOutcome;
use runners::{Listing, Runner, TestDetails};

impl Report {
    /// Writes every test into a JUnit report, under the runner's own names.
    pub fn write_into(&self, junit: &mut Junit, runner: Runner, listing: &Listing, ended: &RunOutcome) {
        junit.suites.clone_from(&self.suites);
        if let Some(conclusion) = &self.conclusion {
            for property in &conclusion.properties {
                junit.suites.entry(listing.suite.clone()).or_default().push(property.clone());
            }
        }

        let test_count = self.write_tests(junit, runner, listing, &no_result_message(ended));
        self.write_run_errors(junit, runner, listing, test_count);
    }

    /// Writes a case for each test, and returns their number. A test without a verdict gets the message `no_result`.
    fn write_tests(&self, junit: &mut Junit, runner: Runner, listing: &Listing, no_result: &str) -> usize {
        let mut count = 0;
        for (test, reported) in self.entries_and_cases() {
            let result = reported.map(|reported| &reported.result);
            let (class, name) = runner.junit_names(test, result.and_then(|result| result.case.as_ref()));

            let mut details = self.details.get(test).cloned().unwrap_or_default();
            if runner == Runner::Nextest {
                details.suite.clone_from(&class);
            } else if details.suite.is_empty() {
                details.suite.clone_from(&listing.suite);
            }

            let class = match &listing.class_prefix {
                Some(prefix) => format!("{prefix}.{class}"),
                None => class,
            };
            let case = Test {
                class,
                name: &name,
                seconds: result.map_or(0.0, |result| result.seconds),
                outcome: reported.map_or(Outcome::Error("not_run"), |reported| self.junit_outcome(reported)),
                message: result.map_or(no_result, |result| result.message.as_deref().unwrap_or_default()),
                text: result.and_then(|result| result.output.as_deref()).unwrap_or_default(),
                out: &details.out,
                err: &details.err,
                details: Some(&details),
            };
            junit.add_test(count, &case);
            count += 1;
        }
        count
    }

    /// Writes a case for each collection error and for a failed gate, such as a coverage minimum.
    ///
    /// The cases are numbered from `first_number`.
    fn write_run_errors(&self, junit: &mut Junit, runner: Runner, listing: &Listing, first_number: usize) {
        let not_collected = self.collection_errors.iter().map(|error| (error, "not_collected"));
        let gate = self.gates().map(|error| (error, "gate"));
        let details = TestDetails { suite: listing.suite.clone(), ..TestDetails::default() };

        for (at, (error, kind)) in not_collected.chain(gate).enumerate() {
            let test = Test {
                class: runner.name().to_owned(),
                name: &error.place,
                seconds: 0.0,
                outcome: Outcome::Error(kind),
                message: &error.message,
                text: &error.output,
                out: "",
                err: "",
                details: Some(&details),
            };
            junit.add_test(first_number + at, &test);
        }
    }

    fn junit_outcome(&self, reported: &ReportedTest) -> Outcome {
        if reported.is_flaky() {
            return if self.fails_on_flaky { Outcome::Failed("flaky") } else { Outcome::Flaky };
        }
        if reported.rerun_passed_on.is_some() {
            return Outcome::Passed;
        }
        match reported.result.outcome {
            TestOutcome::Passed => Outcome::Passed,
            TestOutcome::Failed => Outcome::Failed("failed"),
            TestOutcome::Error => Outcome::Error("error"),
            TestOutcome::Skipped => Outcome::Skipped,
        }
    }
}

/// Returns the message for a test without a verdict.
///
/// Such a test may have run all the same, because verdicts arrive only when their entire batch has ended.
fn no_result_message(ended: &RunOutcome) -> String {
    match ended {
        RunOutcome::Complete => "no result".to_owned(),
        RunOutcome::EnoughFailures => "no result: enough other tests had failed".to_owned(),
        RunOutcome::Signal(what) => format!("no result: the run was {what}"),
        RunOutcome::Cancelled(why) => format!("no result: the run was cancelled: {why}"),
        RunOutcome::StoppedByTest(why) | RunOutcome::NotRun(why) | RunOutcome::Unknown(why) => {
            format!("no result: {why}")
        }
    }
}
