//! What `holdfast runs retry` needs to start a run again: the options of the run, and a choice among its tests.
//!
//! The options are the run's [`Origin`], which the cluster keeps as JSON in the run's record.
//!
//! The retry has the runner list the tests again, and a [`Choice`] then narrows that listing. A choice has two forms:
//!
//! - If every test of the earlier run got a verdict, the cluster knows all names. The choice says which tests run.
//! - If the earlier run ended early, the cluster does not know the tests that never ran. The choice then says which
//!   tests are *done*, because they ended without a failure. All other tests run.
//!
//! A name does not always mean the same test in two runs. pytest numbers some parameters, as in `test_pay[card0]`, and
//! the numbers change if the values come in another order. Such a test also has an *identity*, which is derived from
//! its values.

use super::TestCommand;
use super::history::listed_name;
use super::undecided::Decisions;
use crate::files::FileOptions;
use crate::run_record::PagesArgs;
use crate::variables::{EnvOption, Passed, stored};
use api::run::MAX_ORIGIN_BYTES;
use cli_base::{CliError, ClusterArgs};
use runners::{ListedTest, Listing, Runner};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;

/// Says which of the listed tests run. The default is all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Choice {
    /// If this is set, only these tests run.
    only: Option<HashSet<String>>,
    /// The tests that ended without a failure in the earlier run. They don't run again, even if they are in `only`.
    done: HashSet<String>,
    /// The tests that failed in the earlier run. This matters only if the listing names files: a file with done tests
    /// is not run as a whole, so its failed tests have to be chosen by name.
    failed: HashSet<String>,
    /// The identities of the tests that failed. The tests with these identities run too, whatever their names are.
    pub identities: Vec<String>,
}

impl Choice {
    /// Chooses only these tests.
    pub fn only(tests: HashSet<String>) -> Choice {
        Choice { only: Some(tests), ..Choice::default() }
    }

    /// Removes the tests that are `done` from the choice, and notes the ones that have `failed`.
    pub fn skipping_done(mut self, done: HashSet<String>, failed: HashSet<String>) -> Choice {
        self.done.extend(done);
        self.failed = failed;
        self
    }

    /// Whether no test runs, whatever is listed.
    pub fn is_empty(&self) -> bool {
        self.only.as_ref().is_some_and(HashSet::is_empty)
    }

    /// Whether every listed test runs.
    pub fn is_all(&self) -> bool {
        *self == Choice::default()
    }

    /// Updates the names of the chosen tests, in case an earlier release of Holdfast has stored them under other names.
    pub fn with_current_names(mut self, listing: &Listing) -> Choice {
        let Some(only) = &mut self.only else { return self };
        let listed: HashSet<&String> = listing.tests.iter().map(|listed| &listed.test).collect();

        // A former name that is still listed belongs to a test that exists, so it is not replaced.
        let mut outdated = Vec::new();
        for (former, current) in &listing.renamed {
            if only.contains(former) && !listed.contains(former) {
                outdated.push((former, current));
            }
        }

        for (former, current) in outdated {
            only.remove(former);
            only.insert(current.clone());
        }
        self
    }

    /// Returns the chosen tests that are not listed any more, in sorted order.
    pub fn gone(&self, tests: &[ListedTest]) -> Vec<String> {
        let names: HashSet<&str> = tests.iter().map(|listed| listed.test.as_str()).collect();
        let mut gone: Vec<String> = self.only.iter().flatten().cloned().collect();
        gone.retain(|test| listed_name(test, &names).is_none());
        gone.sort_unstable();
        gone
    }

    /// Narrows a listing to the chosen tests and the rest of their groups. A group is tests that have to run together.
    ///
    /// `may_list_files` is true if the listing may name files or packages instead of tests.
    pub fn apply(&self, listing: &mut Listing, may_list_files: bool) {
        let Listing { tests, groups, identities, .. } = listing;
        let chosen = self.pick(tests.clone(), may_list_files);

        // In a listing that may name files, `pick` alone decides. Identities and groups don't apply.
        if may_list_files {
            *tests = chosen;
            return;
        }

        let mut names: HashSet<&String> = chosen.iter().map(|listed| &listed.test).collect();
        names.extend(self.find_by_identity(identities));

        let chosen_groups: HashSet<&usize> = names.iter().filter_map(|test| groups.get(*test)).collect();
        tests.retain(|ListedTest { test, .. }| {
            names.contains(test) || groups.get(test).is_some_and(|group| chosen_groups.contains(group))
        });
    }

    /// Returns the current names of the tests with the chosen identities.
    ///
    /// An identity is a list of keys, separated by spaces, with the best key first. The keys of a chosen identity are
    /// tried in that order, until one of them is also a key of a listed test.
    fn find_by_identity<'a>(&self, identity_by_test: &'a HashMap<String, String>) -> Vec<&'a String> {
        let mut test_by_key: HashMap<&str, &'a String> = HashMap::new();
        for (test, identity) in identity_by_test {
            for key in identity.split(' ') {
                test_by_key.insert(key, test);
            }
        }

        let mut found = Vec::new();
        for identity in &self.identities {
            found.extend(identity.split(' ').find_map(|key| test_by_key.get(key).copied()));
        }
        found
    }

    /// Returns the chosen tests of a list.
    fn pick(&self, tests: Vec<ListedTest>, may_list_files: bool) -> Vec<ListedTest> {
        if may_list_files {
            self.pick_from_files(&tests)
        } else {
            tests.into_iter().filter(|listed| self.includes(&listed.test)).collect()
        }
    }

    /// Whether the test with exactly this name is chosen.
    fn includes(&self, test: &str) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(test)) && !self.done.contains(test)
    }

    /// Returns the chosen tests of a list of files.
    ///
    /// If only some tests of a file are chosen, they take the file's place, so that only their verdicts are asked for.
    fn pick_from_files(&self, files: &[ListedTest]) -> Vec<ListedTest> {
        let to_run_by_file = self.to_run_by_file(files);

        let mut chosen = Vec::new();
        for file in files {
            match to_run_by_file.get(file.test.as_str()) {
                // The file itself is chosen, so all of its tests run.
                Some(to_run) if to_run.contains(file.test.as_str()) => chosen.push(file.clone()),
                // Only these tests of the file run, which may be none.
                Some(to_run) => {
                    for test in to_run {
                        chosen.push(ListedTest { test: (*test).to_owned(), place: file.place.clone() });
                    }
                }
                // The choice mentions nothing of this file.
                None if self.includes(&file.test) => chosen.push(file.clone()),
                None => {}
            }
        }
        chosen
    }

    /// Returns the names that have to run, for each file of which the choice mentions anything.
    ///
    /// If all that is mentioned of a file is done, the file has an empty set, and none of its tests run. That differs
    /// from a file that is missing from the map, about which the choice knows nothing.
    fn to_run_by_file(&self, files: &[ListedTest]) -> HashMap<&str, BTreeSet<&str>> {
        let names: HashSet<&str> = files.iter().map(|listed| listed.test.as_str()).collect();
        let mentioned = self.only.iter().flatten().chain(&self.failed).chain(&self.done);

        let mut to_run_by_file: HashMap<&str, BTreeSet<&str>> = HashMap::new();
        for test in mentioned {
            let Some(file) = listed_name(test, &names) else { continue };
            let to_run = to_run_by_file.entry(file).or_default();
            if !self.done.contains(test) {
                to_run.insert(test.as_str());
            }
        }
        to_run_by_file
    }
}

/// Says which tests of an earlier run a run repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RerunSelection {
    /// The number of the earlier run.
    pub run: u64,
    /// If true, only the tests that failed or did not run are repeated. Otherwise all tests are.
    pub failed: bool,
}

/// The folder and the options with which the user started a run. Most fields mirror those of [`TestCommand`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Origin {
    runner: String,
    arguments: Vec<String>,
    pub cwd: String,
    labels: Vec<(String, String)>,
    env: Vec<(String, String)>,
    /// The variables that were passed by name. A retry takes their values from its own shell.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    passed: Vec<String>,
    stuck_after_seconds: f64,
    project: Option<String>,
    priority: Option<u8>,
    #[serde(default)]
    fail_on_flaky: bool,
    #[serde(default)]
    no_fail_on_flaky: bool,
    /// `None` if neither an option nor a setting has given it.
    #[serde(default)]
    reruns: Option<u8>,
    /// The run's `PYTHONHASHSEED`. With the same seed, sets have the same order, so pytest numbers their values as before.
    #[serde(default)]
    hash_seed: Option<u32>,
    #[serde(default)]
    files: FileOptions,
    #[serde(default)]
    no_send: bool,
    #[serde(default)]
    bring_back: Vec<String>,
    #[serde(default)]
    workers_environment: bool,
    #[serde(default)]
    decisions: Decisions,
    #[serde(default)]
    python: Option<String>,
    /// Set if the run itself repeats tests of an earlier run.
    pub repeats: Option<RerunSelection>,
    /// The numbers of each worker's slots, if the batches don't carry them. Only the leader reads this.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    slots: BTreeMap<String, Range<u64>>,
}

impl Origin {
    /// Records the options of a command that runs in this folder.
    pub fn of(command: &TestCommand, cwd: &str, repeats: Option<RerunSelection>) -> Origin {
        Origin {
            runner: command.runner.name().to_owned(),
            arguments: command.arguments.clone(),
            cwd: cwd.to_owned(),
            labels: command.labels.clone(),
            env: stored(&command.env),
            passed: command.passed.names(),
            stuck_after_seconds: command.stuck_after_seconds,
            project: command.project.clone(),
            priority: command.priority,
            fail_on_flaky: command.fail_on_flaky,
            no_fail_on_flaky: command.no_fail_on_flaky,
            reruns: command.reruns,
            hash_seed: command.hash_seed,
            files: command.files.clone(),
            no_send: command.no_send,
            bring_back: command.bring_back.clone(),
            workers_environment: command.workers_environment,
            decisions: command.decisions.clone(),
            python: command.python.clone(),
            repeats,
            slots: BTreeMap::new(),
        }
    }

    /// Adds the slot numbers of as many workers as the run's record has room for.
    pub fn with_slots(mut self, slots: BTreeMap<String, Range<u64>>) -> Origin {
        self.slots = slots;
        while !self.slots.is_empty() && self.encode().is_none() {
            self.slots.pop_last();
        }
        self
    }

    /// Returns the JSON for the run's record, or `None` if it is too long to be kept there.
    pub fn encode(&self) -> Option<Box<RawValue>> {
        to_raw_value(self).ok().filter(|text| text.get().len() <= MAX_ORIGIN_BYTES)
    }

    /// Builds the command that starts a new run with these options and this name.
    pub fn command(
        self,
        cluster: ClusterArgs,
        pages: PagesArgs,
        name: &str,
    ) -> Result<TestCommand, CliError> {
        let runner = Runner::parse(&self.runner).ok_or_else(|| {
            CliError::Usage(format!("this version does not know the runner {:?}", self.runner))
        })?;

        let with_values = self.env.into_iter().map(|(name, value)| EnvOption::Stored(name, value));
        Ok(TestCommand {
            cluster,
            pages,
            name: Some(name.to_owned()),
            project: self.project,
            labels: self.labels,
            priority: self.priority,
            env: with_values.chain(self.passed.into_iter().map(EnvOption::ByName)).collect(),
            passed: Passed::default(),
            detach: false,
            fail_on_flaky: self.fail_on_flaky,
            no_fail_on_flaky: self.no_fail_on_flaky,
            reruns: self.reruns,
            hash_seed: self.hash_seed,
            fail_if_unplaceable: false,
            wait_for_workers: None,
            files: self.files,
            no_send: self.no_send,
            bring_back: self.bring_back,
            workers_environment: self.workers_environment,
            stuck_after_seconds: self.stuck_after_seconds,
            junit: None,
            summary: None,
            decisions: self.decisions,
            settings: Default::default(),
            python: self.python,
            runner_name: Some(self.runner),
            runner,
            arguments: self.arguments,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &str) -> HashSet<String> {
        names.split(' ').map(str::to_owned).collect()
    }

    fn picked(choice: &Choice, listed: &str, has_files: bool) -> String {
        let listed = listed.split(' ').map(|test| ListedTest { test: test.into(), place: String::new() });
        let picked = choice.pick(listed.collect(), has_files);
        picked.into_iter().map(|listed| listed.test).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn what_was_done_is_left_out_of_every_choice() {
        let left =
            |choice: Choice| picked(&choice.skipping_done(names("a b"), HashSet::new()), "a b c d", false);
        assert_eq!(left(Choice::default()), "c d");
        assert_eq!(left(Choice::only(names("b c"))), "c");
        assert_eq!(left(Choice::default().skipping_done(names("d"), HashSet::new())), "c");
    }

    #[test]
    fn of_a_listed_file_only_the_tests_that_failed_run_again() {
        let listed = "a.js b.js c.js d.js";
        let failed = Choice::only(names("b.js::x b.js::B::y d.js gone.js::z"));
        assert_eq!(picked(&failed, listed, true), "b.js::B::y b.js::x d.js");
        let files = listed.split(' ').map(|test| ListedTest { test: test.into(), place: String::new() });
        assert_eq!(failed.gone(&files.collect::<Vec<_>>()), ["gone.js::z"]);
        // The run was cancelled: c.js has never run, and d.js failed beside its tests.
        let rest = Choice::default().skipping_done(names("a.js::x b.js::z d.js::x"), names("b.js::x d.js"));
        assert_eq!(picked(&rest, listed, true), "b.js::x c.js d.js");
    }

    #[test]
    fn a_failure_is_found_under_its_former_name() {
        let tests =
            ["shop::it a", "shop::it b"].map(|test| ListedTest { test: test.into(), place: String::new() });
        let renamed = tests.iter().map(|it| (it.test.replace("shop", "api"), it.test.clone())).collect();
        let listing = Listing { tests: tests.into(), renamed, ..Listing::default() };
        let only = |test: &str| Choice::only([test.to_owned()].into());
        assert_eq!(only("api::it a").with_current_names(&listing), only("shop::it a"));
    }
}
