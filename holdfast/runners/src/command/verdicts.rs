//! PURE. Makes verdicts from the `<testcase>` elements of reports, and merges several verdicts into one.

use crate::junit::ReportedCase;
use crate::outcomes::shortened_name;
use crate::result::MAX_TEXT_BYTES;
use api::run::{Case, TestOutcome, TestResult};
use std::collections::HashMap;

/// Turns a reported case into the verdict on `test`, which belongs to `entry`.
pub(super) fn verdict_of_case(case: &ReportedCase, test: String, entry: &str) -> TestResult {
    let has_failed = case.is_bad() || case.details.was_rerun;
    // Despite its name, the wire type `Case` is not a `<testcase>`. It only holds a test's entry and class.
    let entry_and_class = Case { of: entry.to_owned(), class: case.class.clone() };
    TestResult {
        test,
        outcome: case.outcome.unwrap_or(TestOutcome::Passed),
        seconds: case.seconds,
        message: (has_failed || !case.has_passed()).then(|| case.reason()),
        output: (has_failed && !case.text.is_empty()).then(|| case.text.clone()),
        case: Some(entry_and_class),
    }
}

/// Returns the entry that contains the verdict's test, or `None` if the test is an entry itself.
pub(super) fn entry_around(verdict: &TestResult) -> Option<String> {
    let entry = &verdict.case.as_ref()?.of;
    if *entry == verdict.test { None } else { Some(entry.clone()) }
}

/// Turns a test's verdict into one on its `entry`. The test's own name moves into the message.
pub(super) fn as_verdict_on_entry(verdict: TestResult, entry: &str) -> TestResult {
    let name = verdict.test.strip_prefix(entry).map_or("", |name| name.trim_start_matches("::"));
    let message = verdict.message.map(|message| format!("{}: {message}", shortened_name(name)));
    TestResult { test: entry.to_owned(), message, case: None, ..verdict }
}

/// A list with one verdict for each name. A second verdict with the same name is merged into the first.
#[derive(Default)]
pub(super) struct MergedVerdicts {
    verdicts: Vec<TestResult>,
    /// The index in `verdicts` of each name.
    positions: HashMap<String, usize>,
}

impl MergedVerdicts {
    pub(super) fn add(&mut self, verdict: TestResult) {
        match self.positions.get(&verdict.test) {
            Some(at) => merge(&mut self.verdicts[*at], verdict),
            None => {
                self.positions.insert(verdict.test.clone(), self.verdicts.len());
                self.verdicts.push(verdict);
            }
        }
    }

    pub(super) fn into_vec(self) -> Vec<TestResult> {
        self.verdicts
    }
}

/// Merges `other` into `verdict`. The worse outcome wins, and a pass wins over a skip.
fn merge(verdict: &mut TestResult, other: TestResult) {
    let weight = |outcome| match outcome {
        TestOutcome::Skipped => 0,
        TestOutcome::Passed => 1,
        TestOutcome::Failed => 2,
        TestOutcome::Error => 3,
    };

    let seconds = verdict.seconds + other.seconds;
    if let (Some(text), Some(more)) = (&mut verdict.output, &other.output)
        && text.len() < MAX_TEXT_BYTES
    {
        text.push('\n');
        text.push_str(more);
    }
    if weight(other.outcome) > weight(verdict.outcome) {
        *verdict = other;
    }
    verdict.seconds = seconds;
}
