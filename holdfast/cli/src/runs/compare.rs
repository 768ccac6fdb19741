//! PURE. Compares two runs of the same tests, for `holdfast runs compare`.

use super::time::TimeComparison;
use api::run::RunTest;
use cli_base::print;
use cli_base::style::{Palette, Tone};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// A test counts as slower only if its time has grown by more than this factor. A smaller change is noise.
const SLOWER_FACTOR: f64 = 1.5;
/// A test counts as slower only if its time has also grown by more than this many seconds.
const SLOWER_SECONDS: f64 = 0.5;
/// The most tests that are printed for each kind of change.
const MAX_SHOWN: usize = 50;

/// The names of the tests that changed from the earlier run to the later one, by kind of change.
#[derive(Debug, Default, PartialEq, Serialize)]
pub struct Difference {
    /// Tests that fail in the later run, and did not fail or did not exist in the earlier one.
    pub fails_now: Vec<String>,
    /// Tests that failed in the earlier run, and pass or are skipped in the later one.
    pub passes_again: Vec<String>,
    /// Tests that only the later run has.
    pub new: Vec<String>,
    /// Tests that only the earlier run has.
    pub gone: Vec<String>,
    /// Each slower test with its seconds in the earlier and in the later run. The greatest slowdown comes first.
    pub slower: Vec<(String, f64, f64)>,
    /// What both runs spent their time on. `None` if the nodes have no timelines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<TimeComparison>,
}

/// Whether the test counts as a failure. A flaky test does not.
fn has_failed(test: &RunTest) -> bool {
    test.result.outcome.is_bad() && !test.flaky
}

/// Keeps one result for each test name: its first failure if it has one, or else its first result.
///
/// Several batches may report the same name, and the test has failed if it failed in any of them.
fn one_per_name(tests: &[RunTest]) -> Vec<&RunTest> {
    let failed_names: BTreeSet<&String> =
        tests.iter().filter(|test| has_failed(test)).map(|test| &test.result.test).collect();

    let mut kept_names = BTreeSet::new();
    let mut kept = Vec::new();
    for test in tests {
        let name = &test.result.test;
        let failed_only_elsewhere = !has_failed(test) && failed_names.contains(name);
        if !failed_only_elsewhere && kept_names.insert(name) {
            kept.push(test);
        }
    }
    kept
}

impl Difference {
    /// Compares the tests of an earlier run with those of a later one.
    pub fn between(before: &[RunTest], after: &[RunTest]) -> Difference {
        // Each test of the later run is removed from this map, so the tests that remain are gone.
        let mut unmatched: BTreeMap<&str, &RunTest> =
            one_per_name(before).into_iter().map(|test| (test.result.test.as_str(), test)).collect();

        let mut difference = Difference::default();
        for test in one_per_name(after) {
            let name = &test.result.test;
            let earlier = unmatched.remove(name.as_str());

            let failed_before = earlier.is_some_and(has_failed);
            if has_failed(test) && !failed_before {
                difference.fails_now.push(name.clone());
            } else if failed_before && !has_failed(test) {
                difference.passes_again.push(name.clone());
            }

            let Some(earlier) = earlier else {
                difference.new.push(name.clone());
                continue;
            };
            let seconds_before = earlier.result.seconds;
            let seconds_now = test.result.seconds;
            if seconds_now > seconds_before * SLOWER_FACTOR && seconds_now > seconds_before + SLOWER_SECONDS {
                difference.slower.push((name.clone(), seconds_before, seconds_now));
            }
        }
        difference.gone = unmatched.into_keys().map(str::to_owned).collect();

        let slowdown = |(_, seconds_before, seconds_now): &(String, f64, f64)| seconds_now - seconds_before;
        difference.slower.sort_by(|a, b| slowdown(b).total_cmp(&slowdown(a)));
        difference
    }

    /// Returns the lines to print: a heading and a list of tests for each kind of change.
    pub fn describe(&self, palette: Palette) -> Vec<String> {
        let slower: Vec<String> = self
            .slower
            .iter()
            .map(|(test, earlier, later)| format!("{test}   {earlier:.2} s, now {later:.2} s"))
            .collect();
        let kinds = [
            ("fail now", Tone::Bad, &self.fails_now),
            ("pass again", Tone::Good, &self.passes_again),
            ("new", Tone::Strong, &self.new),
            ("gone", Tone::Strong, &self.gone),
            ("slower", Tone::Warn, &slower),
        ];

        let mut lines = Vec::new();
        for (heading, tone, tests) in kinds {
            if tests.is_empty() {
                continue;
            }
            lines.push(palette.paint(tone, &format!("{heading}: {}", print::counted(tests.len(), "test"))));
            lines.extend(tests.iter().take(MAX_SHOWN).map(|test| format!("  {}", print::name(test))));
            if tests.len() > MAX_SHOWN {
                lines.push(format!("  and {} more", tests.len() - MAX_SHOWN));
            }
        }
        lines.extend(self.time.iter().flat_map(|time| time.describe(palette)));

        if lines.is_empty() {
            lines.push("no difference".to_owned());
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::run::{TestOutcome, TestResult};

    fn test(name: &str, outcome: TestOutcome, seconds: f64) -> RunTest {
        RunTest {
            run: 1,
            result: TestResult {
                test: name.into(),
                outcome,
                seconds,
                message: None,
                output: None,
                case: None,
            },
            flaky: false,
            worker_id: "w".into(),
            task_id: "t".into(),
            finished_at: jiff::Timestamp::UNIX_EPOCH,
        }
    }

    #[test]
    fn a_name_that_two_batches_report_is_one_test() {
        let twice = [test("a", TestOutcome::Failed, 0.1), test("a", TestOutcome::Passed, 0.1)];
        assert_eq!(Difference::between(&twice, &twice), Difference::default());
        assert_eq!(Difference::between(&twice[1..], &twice).fails_now, ["a"]);
    }

    #[test]
    fn each_change_is_named_once() {
        use TestOutcome::{Error, Failed, Passed, Skipped};
        let before = [
            test("breaks", Passed, 0.1),
            test("repaired", Error, 0.1),
            test("still bad", Failed, 0.1),
            test("gone", Failed, 0.1),
            test("slow", Passed, 1.0),
            test("a little slow", Passed, 0.01),
        ];
        let after = [
            test("breaks", Failed, 0.1),
            test("repaired", Skipped, 0.1),
            test("still bad", Failed, 0.1),
            test("new", Failed, 0.1),
            test("slow", Passed, 3.0),
            test("a little slow", Passed, 0.1),
        ];
        let found = Difference::between(&before, &after);
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(found.fails_now, names(&["breaks", "new"]));
        assert_eq!((found.passes_again, found.new), (names(&["repaired"]), names(&["new"])));
        assert_eq!((found.gone, found.slower), (names(&["gone"]), vec![("slow".to_owned(), 1.0, 3.0)]));
        assert_eq!(Difference::between(&before, &before).describe(Palette::Plain), ["no difference"]);
    }
}
