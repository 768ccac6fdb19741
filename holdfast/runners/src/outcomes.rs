//! PURE. From what a runner reported to the result of a batch.
//!
//! Runners report tests twice, report unrequested ones, and omit requested ones. Only requested tests count,
//! each once, and missing ones are reported.

use api::name::without_escapes;
use api::run::{BatchResult, TestBatch, TestResult};
use std::collections::{HashMap, HashSet};

/// Stands between the name of the first test that did not run, and the reason.
const FIRST: &str = " first: ";
/// Characters of a test's name in a message.
const SHOWN_CHARACTERS: usize = 200;

/// The result of a batch: of several verdicts on one test, the last counts. `why` says what became of the others.
pub fn settle(batch: &TestBatch, reported: Vec<TestResult>, why: &str) -> BatchResult {
    let asked: HashSet<&str> = batch.tests.iter().map(String::as_str).collect();
    let mut places: HashMap<String, usize> = HashMap::new();
    let (mut tests, mut others): (Vec<TestResult>, Vec<String>) = (Vec::new(), Vec::new());
    let mut answered: HashSet<&str> = HashSet::new();
    for result in reported {
        let Some(name) = result.asked_as(|name| asked.contains(name)) else {
            others.push(result.test);
            continue;
        };
        answered.extend(asked.get(name));
        if let Some(at) = places.get(&result.test) {
            tests[*at] = result;
        } else {
            places.insert(result.test.clone(), tests.len());
            tests.push(result);
        }
    }
    let mut missing = batch.tests.iter().filter(|test| !answered.contains(test.as_str()));
    let error = missing.next().map(|first| {
        let (count, of, first) = (missing.count() + 1, batch.tests.len(), shown(first));
        let other = others.first().map(|other| {
            format!(
                "; instead it reported {}, for instance: names that change with each start can't be distributed",
                shown(other)
            )
        });
        format!("{count} of {of} tests did not run, {first}{FIRST}{why}{}", other.unwrap_or_default())
    });
    for test in &mut tests {
        // People read this in reports and on pages.
        for text in [&mut test.message, &mut test.output].into_iter().flatten() {
            *text = without_escapes(text);
        }
    }

    BatchResult { tests, error, ..BatchResult::default() }
}

/// Why tests of a batch did not run, as it concerns each of them.
pub fn cause(error: &str) -> &str {
    error.split_once(FIRST).map_or(error, |(_, why)| why)
}

/// A name that fits into a message.
pub fn shown(name: &str) -> String {
    match name.char_indices().nth(SHOWN_CHARACTERS) {
        Some((end, _)) => format!("{}…", &name[..end]),
        None => name.to_owned(),
    }
}

/// Makes it an error that a runner failed although none of its tests did, for instance in a search for leaks.
pub fn blame_runner(result: &mut BatchResult, how: &str) {
    if result.error.is_none() && !result.tests.iter().any(|test| test.outcome.is_bad()) {
        result.error = Some(format!("no test failed, but {how}"));
    }
}

/// Makes duplicate test names distinct: `a`, `a #2`, `a #3`.
#[derive(Default)]
pub struct Numbering(HashMap<String, usize>);

impl Numbering {
    pub fn unique(&mut self, name: &str) -> String {
        let mut unique = name.to_owned();
        while self.0.contains_key(&unique) {
            let count = self.0.entry(name.to_owned()).or_default();
            *count += 1;
            unique = format!("{name} #{count}");
        }
        self.0.insert(unique.clone(), 1);
        unique
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::run::TestOutcome::{self, Failed, Passed};

    fn result(test: &str, outcome: TestOutcome) -> TestResult {
        TestResult { test: test.into(), outcome, seconds: 0.0, message: None, output: None, case: None }
    }

    fn batch(tests: &[&str]) -> TestBatch {
        TestBatch { tests: tests.iter().map(|test| (*test).to_owned()).collect(), ..TestBatch::default() }
    }

    #[test]
    fn only_what_was_asked_for_counts_and_each_test_once() {
        let reported =
            vec![result("a", Failed), result("x", Failed), result("b", Passed), result("a", Passed)];
        let settled = settle(&batch(&["a", "b"]), reported, "");
        assert_eq!(settled.tests, [result("a", Passed), result("b", Passed)]);
        assert_eq!(settled.error, None);
    }

    #[test]
    fn what_is_missing_is_said_with_a_name_that_came_instead() {
        let settled =
            settle(&batch(&["a", "t[0x1]", "t[0x2]"]), vec![result("t[0x3]", Passed)], "exit code 0");
        assert_eq!(settled.tests, []);
        let error = settled.error.unwrap();
        assert!(
            error.starts_with("3 of 3 tests did not run, a first: exit code 0; instead it reported t[0x3]"),
            "{error}"
        );
    }
}
