//! PURE. Decides what the command's exit adds to the verdicts in its reports.
//!
//! A test that is in no report gets no verdict, unless it ran alone: then the exit code is its verdict.
//!
//! A failure is *unexplained* if no failed test accounts for it, as when all tests pass but the command exits with 1.
//!
//! Invariant: after an unexplained failure, the batch's result never consists only of passed tests. Each variant of
//! [`ExitMeaning`] says how it keeps that invariant.

use super::is_rerun;
use super::names::relative_name;
use super::options::Options;
use super::reports::Findings;
use crate::{RunnerExit, RunnerFailure, Supplement};
use api::run::{TestBatch, TestOutcome, TestResult};

/// Exit codes that say nothing about the tests: a wrong command line, as when the command takes only one test, or a
/// missing program.
const MISUSE_CODES: [i32; 3] = [2, 126, 127];

/// What the command's exit means for the batch's result.
pub(super) enum ExitMeaning {
    /// The reports' verdicts stand. Either no failure is unexplained, or there is no verdict that could be a pass.
    NothingToAdd,
    /// The runner itself has failed, for this reason. The batch gets an error, and a rerun also loses its passes.
    RunnerFailed(String),
    /// The batch's only test is in no report, and gets this verdict. It is no pass after an unexplained failure.
    VerdictOnOnlyTest(TestResult),
    /// The report of the batch's only entry has no test, so the entry gets this skip.
    OnlyEntryIsEmpty(TestResult),
    /// The batch's only entry gets this error for an unexplained failure. The tests inside it keep their verdicts.
    OnlyEntryFailed(TestResult),
    /// Any of several entries may have caused this unexplained failure. Their verdicts are dropped, so that each entry
    /// runs again alone.
    JointFailureDespiteVerdicts(String),
    /// Several entries ran without any verdict, and the exit code may mean that one of them has failed. Each entry runs
    /// again alone.
    JointFailureWithoutVerdicts(String),
}

impl ExitMeaning {
    /// Returns how the runner itself has failed, if it has.
    pub(super) fn runner_failure(&self) -> Option<String> {
        match self {
            ExitMeaning::RunnerFailed(why) => Some(why.clone()),
            _ => None,
        }
    }

    /// Takes the reports' `verdicts`, and returns those that count. Tells the client of a joint failure in `supplement`.
    pub(super) fn apply(self, mut verdicts: Vec<TestResult>, supplement: &mut Supplement) -> Vec<TestResult> {
        match self {
            ExitMeaning::NothingToAdd | ExitMeaning::RunnerFailed(_) => verdicts,
            ExitMeaning::VerdictOnOnlyTest(verdict) => vec![verdict],
            ExitMeaning::OnlyEntryIsEmpty(skip) => {
                supplement.empty_entries.push(skip.test.clone());
                vec![skip]
            }
            ExitMeaning::OnlyEntryFailed(error) => {
                // If the verdicts had to be merged, the supplement holds the separate ones. It then needs the error too.
                if !supplement.verdicts.is_empty() {
                    replace_verdict(&mut supplement.verdicts, error.clone());
                }
                replace_verdict(&mut verdicts, error);
                verdicts
            }
            ExitMeaning::JointFailureDespiteVerdicts(why) | ExitMeaning::JointFailureWithoutVerdicts(why) => {
                supplement.joint_failure = Some(why);
                Vec::new()
            }
        }
    }
}

/// Appends `verdict`, and removes any earlier verdict with the same name.
fn replace_verdict(verdicts: &mut Vec<TestResult>, verdict: TestResult) {
    verdicts.retain(|earlier| earlier.test != verdict.test);
    verdicts.push(verdict);
}

/// Decides what the command's exit means, given what the reports say.
pub(super) fn interpret(batch: &TestBatch, ended: &RunnerExit, findings: &Findings) -> ExitMeaning {
    let how = describe_exit(ended);

    // A batch that asks for no verdicts only checks the exit code of tests that have passed one by one.
    if batch.tests.is_empty() {
        if ended.code == Some(0) {
            return ExitMeaning::NothingToAdd;
        }
        return ExitMeaning::RunnerFailed(format!(
            "tests that pass one by one fail together: the command {how}"
        ));
    }

    // A failed test explains a bad exit code, but not a signal.
    if findings.has_failed_test && is_signalled(ended) {
        return ExitMeaning::RunnerFailed(RunnerFailure::BesideTests.describe(&format!("the command {how}")));
    }

    if let [only_test] = &batch.tests[..]
        && findings.verdicts.is_empty()
    {
        return match verdict_from_exit(batch, only_test, ended, findings) {
            Some(skip) if skip.outcome == TestOutcome::Skipped && !findings.has_unmatched_case => {
                ExitMeaning::OnlyEntryIsEmpty(skip)
            }
            Some(verdict) => ExitMeaning::VerdictOnOnlyTest(verdict),
            None => ExitMeaning::NothingToAdd,
        };
    }

    // A command can fail although its tests pass, for instance while it cleans up. The rest decides what is to blame.
    let Some(unexplained) = unexplained_failure(ended, findings) else { return ExitMeaning::NothingToAdd };
    if is_rerun(batch) {
        ExitMeaning::RunnerFailed(unexplained)
    } else if let [only_entry] = &batch.tests[..] {
        ExitMeaning::OnlyEntryFailed(ended.error(only_entry, unexplained))
    } else if !findings.verdicts.is_empty() {
        ExitMeaning::JointFailureDespiteVerdicts(unexplained)
    } else if ended.code.is_some_and(|code| code != 0 && !MISUSE_CODES.contains(&code)) {
        ExitMeaning::JointFailureWithoutVerdicts(unexplained)
    } else {
        ExitMeaning::NothingToAdd
    }
}

/// Describes a sign of failure that no failed test accounts for, if there is one.
fn unexplained_failure(ended: &RunnerExit, findings: &Findings) -> Option<String> {
    if findings.has_failed_test {
        return None;
    }
    if let Some(failure) = &findings.unmatched_failure {
        return Some(format!("the report has a failure that belongs to no listed test: {failure}"));
    }
    if ended.code != Some(0) {
        return Some(RunnerFailure::DespitePasses.describe(&format!("the command {}", describe_exit(ended))));
    }
    if findings.may_hide_failure { findings.read_error.clone() } else { None }
}

/// Returns the verdict on a test that ran alone and has no verdict from a report, if the exit allows one.
fn verdict_from_exit(
    batch: &TestBatch,
    test: &str,
    ended: &RunnerExit,
    findings: &Findings,
) -> Option<TestResult> {
    if ended.code != Some(0) {
        let output = match &findings.read_error {
            Some(error) => format!("{}\n{error}", ended.output),
            None => ended.output.clone(),
        };
        return RunnerExit { output, ..ended.clone() }.verdict(test);
    }

    // Exit code 0 is no pass if something is wrong with the reports.
    if let Some(error) = findings.read_error.clone().or_else(|| unexplained_failure(ended, findings)) {
        return Some(ended.error(test, error));
    }

    // The exit code shows only that the entry passed. It does not show that this test inside the entry ran at all.
    if is_inside_entry(batch, test) {
        return None;
    }

    // A test that calls `exit(0)` ends its runner before the report, and hides every failure in the process.
    if !findings.has_own_report
        && Options::parse(&batch.arguments).is_ok_and(|options| options.asks_for_report())
    {
        return Some(
            ended.error(test, "the command ended with exit code 0, but wrote no JUnit report".to_owned()),
        );
    }

    // The test passes if the command wrote no report, or if the report has a pass that may be this test's, under a name
    // that differs from the listed one.
    if !findings.has_own_report || findings.has_unmatched_pass {
        return ended.verdict(test);
    }

    // According to the report, the test did not run. In a rerun, it gets no verdict, and so keeps its failure.
    if is_rerun(batch) {
        return None;
    }
    Some(TestResult {
        outcome: TestOutcome::Skipped,
        output: None,
        ..ended.error(test, "its report has no test that ran".to_owned())
    })
}

/// Returns the reason that the batch's error gives if some tests have no verdict.
pub(super) fn why_verdicts_are_missing(
    meaning: &ExitMeaning,
    ended: &RunnerExit,
    findings: &Findings,
) -> String {
    let why = match meaning {
        ExitMeaning::JointFailureDespiteVerdicts(why) => why.clone(),
        _ => why_in_no_report(ended),
    };
    match &findings.read_error {
        Some(read_error) => format!("{why}; {read_error}"),
        None => why,
    }
}

/// Says why a test that is in no report has no verdict.
fn why_in_no_report(ended: &RunnerExit) -> String {
    let why = format!("no report speaks of it, and the command {}", describe_exit(ended));

    // If the worker lacks a program, the shell names that program in its last line.
    if ended.code.is_some_and(|code| RunnerExit::NOT_THERE.contains(&code))
        && let Some(last_line) = ended.output.lines().rfind(|line| !line.trim().is_empty())
    {
        return format!("{why}: {}", api::name::one_line(last_line, 200));
    }
    why
}

/// Says how the command ended, in words that can follow "the command".
fn describe_exit(ended: &RunnerExit) -> String {
    let verb = if ended.code.is_some() { "ended with" } else { "did not finish:" };
    format!("{verb} {}", ended.text)
}

/// Whether a signal ended the command. A shell says so with 128 and the signal's number.
fn is_signalled(ended: &RunnerExit) -> bool {
    ended.code.map_or(ended.signal.is_some(), |code| (129..160).contains(&code))
}

/// Whether `test` names a test inside one of the batch's entries, as `a.test.js::adds` does.
fn is_inside_entry(batch: &TestBatch, test: &str) -> bool {
    batch.places.iter().any(|entry| {
        test.strip_prefix(relative_name(entry, &batch.cwd)).is_some_and(|rest| rest.starts_with("::"))
    })
}
