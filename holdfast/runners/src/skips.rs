//! What a worker knows about the tests that skipped themselves.
//!
//! The usual guard of an integration test skips it if there is no Docker or no database. On a worker that lacks them, the
//! run would be green without the test. So the worker reports which of the [`Prerequisites`] that a skip names it lacks,
//! and the client checks whether it has them. Both only look, and neither starts a program or opens a connection.

mod prerequisites;

pub use prerequisites::Prerequisites;

use crate::{Mask, View};
use api::run::{TestBatch, TestOutcome, TestResult};
use prerequisites::{Machine, local_port_in};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::path::Path;

/// The most reasons of a batch whose prerequisites are looked for.
const MAX_REASONS: usize = 200;

/// The tests of a batch that were skipped for one reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SkippedTests {
    pub reason: String,
    pub tests: Vec<String>,
    /// Whether a mark or a decorator has skipped them, which the client can evaluate too. Only pytest reports that.
    pub is_declared: bool,
    /// What the skip names and the worker lacks.
    pub lacks: Prerequisites,
}

/// What pytest's plugin has seen of a skip besides its reason.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct SkipClues {
    pub test: String,
    is_expected_failure: bool,
    is_declared: bool,
    /// The programs that the guard may have looked for.
    programs: Vec<String>,
    /// Whether the guard has caught an error.
    has_caught: bool,
    /// The guard's source, and the error that it has caught. It may have secrets, so none of its words leaves the worker.
    context: String,
}

/// Groups the skipped tests of a batch by their reason, and finds out what this worker lacks for each group.
pub(crate) fn of_batch(
    batch: &TestBatch,
    verdicts: &[TestResult],
    clues: &[SkipClues],
    view: &View,
) -> Vec<SkippedTests> {
    let clues: HashMap<&str, &SkipClues> = clues.iter().map(|clues| (clues.test.as_str(), clues)).collect();
    let no_clues = SkipClues::default();
    let mut groups: BTreeMap<(&str, bool), (&SkipClues, Vec<String>)> = BTreeMap::new();
    for verdict in verdicts.iter().filter(|verdict| verdict.outcome == TestOutcome::Skipped) {
        let clues = clues.get(verdict.test.as_str()).copied().unwrap_or(&no_clues);
        if !clues.is_expected_failure {
            let key = (verdict.message.as_deref().unwrap_or_default(), clues.is_declared);
            groups.entry(key).or_insert((clues, Vec::new())).1.push(verdict.test.clone());
        }
    }
    if groups.is_empty() {
        return Vec::new();
    }

    let env = crate::environment(batch);
    let path = env.get("PATH").map(OsStr::new);
    let machine = Machine::this(Path::new(&batch.cwd), path, view);
    let mask = Mask::of(&batch.env);
    let mut skips = Vec::new();
    for ((reason, is_declared), (clues, tests)) in groups {
        // The words come from the masked reason, because a word of a secret is too short to be masked later.
        let reason = skip_reason(&mask.text(reason));
        let mut named = Prerequisites::default();
        if skips.len() < MAX_REASONS {
            named = Prerequisites::named_in(&reason, clues);
            if clues.has_caught || !named.ports.is_empty() {
                named.ports.extend(batch.env.values().flat_map(|value| local_port_in(value)));
            }
            named.programs.retain(|name| mask.text(name) == *name);
            named.sockets.retain(|path| mask.text(path) == *path);
        }
        skips.push(SkippedTests { reason, tests, is_declared, lacks: machine.lacking(named) });
    }
    skips
}

/// Returns the reason in a skipped test's message, in one line.
pub fn skip_reason(message: &str) -> String {
    api::name::one_line(message.trim().trim_start_matches("Skipped: "), 300)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_reports_only_what_it_lacks_and_no_word_of_a_secret() {
        let mut batch = TestBatch { cwd: "/".into(), ..TestBatch::default() };
        let mut values = api::variables::Variables::default();
        values.values.insert("KEY".into(), "open sesame now".into());
        batch.env.extend([api::variables::PassedNames::new("run", &values).variable()]);
        batch.env.extend(values.values);
        let message = "Skipped: no sh shopdb open sesame now".to_owned();
        let skipped =
            TestResult { outcome: TestOutcome::Skipped, ..crate::RunnerExit::default().error("a", message) };

        let skips = of_batch(&batch, &[skipped], &[], &View::default());

        assert_eq!(skips[0].reason, "no sh shopdb ***");
        assert_eq!(skips[0].lacks.programs, ["no".to_owned(), "shopdb".to_owned()].into());
    }
}
