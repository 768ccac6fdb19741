//! PURE. Recognizes the failure of a property test that has found a counterexample.
//!
//! Invariant: such a failure gets no rerun. The library saves the input only where it was found, so a rerun elsewhere
//! would try other inputs, and its pass would prove nothing.

use crate::{BatchReport, RunnerFailure};

/// What each library prints before the input that has failed.
const ANNOUNCEMENTS: [&str; 11] = [
    // Hypothesis, before and after it has changed its words.
    "Falsifying example: ",
    "Falsifying example:\n",
    "Failing test case: ",
    "Failing test case:\n",
    // proptest and quickcheck.
    "minimal failing input: ",
    "[quickcheck] TEST FAILED",
    // fast-check.
    "Counterexample: ",
    // rapid, testing/quick and gopter.
    "[rapid] failed after",
    ": failed on input ",
    "Falsified after ",
    // jqwik.
    "Original Sample",
];
/// Hypothesis shows an input that was only slow in the same way. That is a matter of the machine's load.
const ONLY_SLOW: &str = "DeadlineExceeded";

fn has_counterexample(text: &str) -> bool {
    ANNOUNCEMENTS.iter().any(|words| text.contains(words))
}

impl BatchReport {
    /// Rules out the rerun of each test that has found a counterexample. A worker does so before it shortens any text,
    /// and the client for workers of earlier releases.
    pub fn keep_counterexamples(&mut self) {
        let BatchReport { result, supplement } = self;
        for verdict in result.tests.iter().chain(&supplement.verdicts).filter(|it| it.outcome.is_bad()) {
            let was_only_slow = verdict.message.as_deref().is_some_and(|message| message.contains(ONLY_SLOW));
            if !was_only_slow
                && verdict.message.iter().chain(&verdict.output).any(|text| has_counterexample(text))
            {
                supplement.no_rerun.push(verdict.test.clone());
                supplement.counterexamples.push(verdict.test.clone());
            }
        }

        // Without a report, each test of the command runs again alone, and may then pass.
        if supplement.joint_failure.is_some() && has_counterexample(&result.output) {
            let failure = RunnerFailure::BesideTests.describe("the command has reported a counterexample");
            supplement.runner_failure.get_or_insert(failure);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RunnerExit;

    #[test]
    fn only_a_counterexample_rules_out_a_rerun() {
        for (message, output, is_kept) in [
            ("assert 7 < 5", "Falsifying example: test_fee(cents=7)", true),
            ("panicked", "Test failed: too large.\nminimal failing input: cents = 7", true),
            ("Property failed after 3 tests\nCounterexample: [7]", "", true),
            (
                "hypothesis.errors.DeadlineExceeded: it took 300 ms",
                "Falsifying example: test_fee(cents=7)",
                false,
            ),
            ("assert 7 < 5", "an example", false),
        ] {
            let mut report = BatchReport::default();
            let exit = RunnerExit { output: output.into(), ..RunnerExit::default() };
            report.result.tests.push(exit.error("a", message.into()));

            report.keep_counterexamples();

            assert_eq!(report.supplement.no_rerun == ["a"], is_kept, "{message}");
        }
    }
}
