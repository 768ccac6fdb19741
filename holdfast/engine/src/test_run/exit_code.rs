//! PURE. Decides the exit code of a run.
//!
//! Invariant: 0 needs proof. Every listed test has a verdict, none of them is a failure, and nothing that could have shown
//! a failure was lost. Texts are no evidence, so shortening them changes nothing.

use super::report::Tally;
use super::run::RunOutcome;
use cli_base::{EXIT_NOT_SO, EXIT_UNKNOWN};

/// All that the exit code depends on, besides the way in which the run has ended.
#[derive(Debug, Clone, Copy)]
pub struct Evidence {
    pub tally: Tally,
    /// Whether a worker or the listing has reported a failure, as opposed to tests that could not be run.
    pub has_definite_failure: bool,
    /// Whether a check of the whole run has failed, such as a coverage minimum.
    pub has_failed_gate: bool,
    pub fails_on_flaky: bool,
    /// Whether the run has a difference that it may not have, as a strict run may have none.
    pub is_refused: bool,
    /// Whether the verdicts prove too little, because a part of a result is lost or no entry had a test.
    pub is_in_doubt: bool,
}

impl Evidence {
    pub fn exit_code(&self, ended: &RunOutcome) -> u8 {
        let Tally { failed, errors, not_collected, not_run, flaky, .. } = self.tally;
        let is_red = failed + errors + not_collected + not_run > 0
            || self.has_failed_gate
            || (self.fails_on_flaky && flaky > 0);

        match ended {
            _ if self.is_refused => EXIT_UNKNOWN,
            RunOutcome::StoppedByTest(_) if failed + errors > 0 => EXIT_NOT_SO,
            RunOutcome::NotRun(_) if self.has_definite_failure => EXIT_NOT_SO,
            RunOutcome::NotRun(_)
            | RunOutcome::Signal(_)
            | RunOutcome::Unknown(_)
            | RunOutcome::StoppedByTest(_)
            | RunOutcome::Cancelled(_) => EXIT_UNKNOWN,
            RunOutcome::EnoughFailures => EXIT_NOT_SO,
            RunOutcome::Complete if is_red => EXIT_NOT_SO,
            RunOutcome::Complete if self.is_in_doubt => EXIT_UNKNOWN,
            RunOutcome::Complete => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_run::report::Report;
    use api::run::{TestOutcome, TestResult};
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};
    use runners::{BatchReport, ListedTest, Listing, Runner};
    use serde_json::{Value, json};

    /// What is wrong with the code under test. A second try would hide each of them.
    #[derive(Debug, Clone, Copy)]
    enum Fault {
        Counterexample,
        RunnerFailure,
        /// The command has failed, and only the supplement says that a pass of each test alone proves nothing.
        JointFailure,
    }

    #[derive(Debug, Clone, Copy)]
    enum Damage {
        None,
        NoResult,
        CutResult,
        NoSupplement,
        CutSupplement,
        NoVerdicts,
        NoTexts,
    }

    fn verdict(test: &str, outcome: TestOutcome) -> TestResult {
        let text = Some("text".to_owned());
        TestResult {
            test: test.into(),
            outcome,
            seconds: 0.1,
            message: text.clone(),
            output: text,
            case: None,
        }
    }

    /// The result of a batch with one test, as the worker sends it.
    fn result_of(test: &str, fault: Option<Fault>) -> String {
        let mut report = BatchReport::default();
        report.supplement.repeats_batches = true;
        report.result.tests.push(verdict(test, TestOutcome::Passed));
        match fault {
            Some(Fault::Counterexample) => {
                report.result.tests[0].outcome = TestOutcome::Failed;
                report.supplement.no_rerun.push(test.into());
            }
            Some(Fault::RunnerFailure) => report.supplement.runner_failure = Some("a leak".into()),
            Some(Fault::JointFailure) => report.supplement.joint_failure = Some("exit code 1".into()),
            None => {}
        }
        report.result.error =
            report.supplement.runner_failure.clone().or(report.supplement.joint_failure.clone());
        report.encode().unwrap().get().to_owned()
    }

    fn damaged(result: &str, damage: Damage, cut: prop::sample::Index) -> String {
        let mut json: Value = serde_json::from_str(result).unwrap();
        let supplement = json["supplement"].as_str().unwrap().to_owned();
        match damage {
            Damage::None => {}
            Damage::NoResult => return String::new(),
            Damage::CutResult => return result[..cut.index(result.len())].to_owned(),
            Damage::NoSupplement => json["supplement"] = json!(""),
            Damage::CutSupplement => json["supplement"] = json!(supplement[..cut.index(supplement.len())]),
            Damage::NoVerdicts => json["tests"] = json!([]),
            Damage::NoTexts => json["tests"][0]["output"] = json!(""),
        }
        json.to_string()
    }

    /// The exit code for these results, if every rerun passes.
    fn exit_code_of(results: &[String]) -> u8 {
        let listed = |number: usize| ListedTest { test: number.to_string(), place: String::new() };
        let mut report =
            Report::new(&Listing { tests: (0..results.len()).map(listed).collect(), ..Listing::default() });

        for batch in results.iter().filter_map(|result| BatchReport::decode(result)) {
            report.check_supplement(&batch, "anna", true);
            let BatchReport { result, supplement } = batch;
            if let Some(why) = supplement.runner_failure.as_ref().or(supplement.joint_failure.as_ref()) {
                report.blame_runner(Runner::Command, why, "");
            }
            report.record_batch(result.tests, supplement, "anna", false);
        }
        for test in report.take_reruns() {
            report.record_verdict(verdict(&test, TestOutcome::Passed), "ben", true);
        }
        report.evidence().exit_code(&RunOutcome::Complete)
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), ..Config::with_cases(12) })]

        #[test]
        fn no_damage_to_its_evidence_turns_a_failing_run_green(
            count in 1..5_usize,
            faulty: prop::sample::Index,
            cut: prop::sample::Index,
        ) {
            use Damage::*;
            let with = |fault: Option<Fault>| {
                let fault_of = |number: usize| fault.filter(|_| number == faulty.index(count));
                Vec::from_iter((0..count).map(|number| result_of(&number.to_string(), fault_of(number))))
            };
            let shortened = Vec::from_iter(with(Option::None).iter().map(|result| damaged(result, NoTexts, cut)));
            prop_assert_eq!(exit_code_of(&shortened), 0);

            for fault in [Fault::Counterexample, Fault::RunnerFailure, Fault::JointFailure] {
                for damage in [None, NoResult, CutResult, NoSupplement, CutSupplement, NoVerdicts, NoTexts] {
                    for at in 0..count {
                        let mut results = with(Some(fault));
                        results[at] = damaged(&results[at], damage, cut);
                        prop_assert_ne!(exit_code_of(&results), 0, "{:?} with {:?} in batch {}", fault, damage, at);
                    }
                }
            }
        }
    }
}
