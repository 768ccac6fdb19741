//! Finds the tests that were skipped on a worker, and that are known to run on this machine.

use super::Difference;
use runners::{Listing, SkippedTests};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The tests that were skipped for one reason, which does not hold here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedThere {
    pub reason: String,
    pub tests: BTreeSet<String>,
    /// The first worker that has skipped any of them.
    pub worker: String,
    /// What this machine has and that worker lacks, if it is known.
    pub lacks: Option<String>,
}

/// Returns a difference for each reason that contains none of the `accepted` texts. `skips` come with their workers.
pub fn of(
    skips: &[(String, SkippedTests)],
    listing: &Listing,
    accepted: &[&String],
    cwd: &Path,
) -> Vec<Difference> {
    let mut by_reason: BTreeMap<&str, SkippedThere> = BTreeMap::new();
    for (worker, SkippedTests { reason, tests, is_declared, lacks }) in skips {
        let mut tests = tests.iter().filter(|test| !listing.declared_skips.contains(*test)).peekable();
        if tests.peek().is_none() || is_accepted(reason, accepted) {
            continue;
        }

        let lacks = lacks.first_on_this_machine(cwd);
        if *is_declared || lacks.is_some() {
            let first = || SkippedThere {
                reason: reason.clone(),
                tests: BTreeSet::new(),
                worker: worker.clone(),
                lacks,
            };
            by_reason.entry(reason).or_insert_with(first).tests.extend(tests.cloned());
        }
    }
    by_reason.into_values().map(Difference::Skip).collect()
}

/// Returns a difference for each of these entries without a test that is a file, unless its reason is `accepted`.
pub fn of_empty_entries(entries: &BTreeSet<String>, accepted: &[&String], cwd: &Path) -> Vec<Difference> {
    let files = entries.iter().filter(|entry| cwd.join(entry).is_file());
    files
        .filter(|file| !is_accepted(&reason_of_empty(file), accepted))
        .cloned()
        .map(Difference::EmptyFile)
        .collect()
}

pub(super) fn reason_of_empty(file: &str) -> String {
    format!("{file} holds no test")
}

fn is_accepted(reason: &str, accepted: &[&String]) -> bool {
    accepted.iter().any(|text| reason.contains(text.as_str()))
}
