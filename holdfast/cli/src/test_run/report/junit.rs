//! The verdicts of a run as JUnit cases.

use super::{Report, ReportedTest, RunOutcome};
use crate::submit::junit::{Junit, Outcome, Test};
use api::run::TestOutcome;
use runners::{Listing, Runner, TestDetails};

impl Report {
    /// Writes every test into a JUnit report, under the runner's own names.
    pub fn write_into(&self, junit: &mut Junit, runner: Runner, listing: &Listing, ended: &RunOutcome) {
        // It may have run: the verdicts of a batch come when all of it has ended.
        let no_result = match ended {
            RunOutcome::Complete => "no result".to_owned(),
            RunOutcome::Enough => "no result: enough other tests had failed".to_owned(),
            RunOutcome::Signal(what) => format!("no result: the run was {what}"),
            RunOutcome::Cancelled(why) => format!("no result: the run was cancelled: {why}"),
            RunOutcome::ByTest(why) | RunOutcome::NotRun(why) | RunOutcome::Unknown(why) => {
                format!("no result: {why}")
            }
        };
        junit.suites.clone_from(&self.suites);
        for property in self.conclusion.iter().flat_map(|conclusion| &conclusion.properties) {
            junit.suites.entry(listing.suite.clone()).or_default().push(property.clone());
        }
        let mut count = 0;
        for (test, seen) in self.entries() {
            let result = seen.map(|seen| &seen.result);
            let (class, name) = runner.junit_names(test, result.and_then(|result| result.case.as_ref()));
            let mut details = self.details.get(test).cloned().unwrap_or_default();
            if runner == Runner::Nextest {
                details.suite.clone_from(&class);
            } else if details.suite.is_empty() {
                details.suite.clone_from(&listing.suite);
            }
            let test = Test {
                class: listing.class_prefix.iter().fold(class, |class, prefix| format!("{prefix}.{class}")),
                name: &name,
                seconds: result.map_or(0.0, |result| result.seconds),
                outcome: seen.map_or(Outcome::Error("not_run"), |seen| self.junit_outcome(seen)),
                message: result.map_or(&no_result, |result| result.message.as_deref().unwrap_or_default()),
                text: result.and_then(|result| result.output.as_deref()).unwrap_or_default(),
                out: &details.out,
                err: &details.err,
                details: Some(&details),
            };
            junit.add_test(count, &test);
            count += 1;
        }
        let others = self.broken.iter().map(|broken| (broken, "not_collected"));
        let others = others.chain(self.gate.iter().map(|gate| (gate, "gate")));
        let details = TestDetails { suite: listing.suite.clone(), ..TestDetails::default() };
        for (number, (broken, kind)) in others.enumerate() {
            let test = Test {
                class: runner.name().to_owned(),
                name: &broken.place,
                seconds: 0.0,
                outcome: Outcome::Error(kind),
                message: &broken.message,
                text: &broken.output,
                out: "",
                err: "",
                details: Some(&details),
            };
            junit.add_test(count + number, &test);
        }
    }

    fn junit_outcome(&self, seen: &ReportedTest) -> Outcome {
        match seen.result.outcome {
            _ if seen.passed_on.is_some() && self.fails_on_flaky => Outcome::Failed("flaky"),
            _ if seen.passed_on.is_some() => Outcome::Flaky,
            TestOutcome::Passed => Outcome::Passed,
            TestOutcome::Failed => Outcome::Failed("failed"),
            TestOutcome::Error => Outcome::Error("error"),
            TestOutcome::Skipped => Outcome::Skipped,
        }
    }
}
