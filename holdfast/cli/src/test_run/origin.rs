//! What it takes to start a run again, kept with its record.

use super::TestCommand;
use super::history::listed_name;
use crate::files::FileOptions;
use crate::run_record::PagesArgs;
use crate::{CliError, ClusterArgs};
use api::run::MAX_ORIGIN_BYTES;
use runners::{ListedTest, Listing, Runner};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::collections::{BTreeSet, HashMap, HashSet};

/// Which of the listed tests run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Choice {
    /// Only these; all, if there is none.
    only: Option<HashSet<String>>,
    /// Not these.
    done: HashSet<String>,
    /// These in any case: they failed beside others of their file that are done.
    failed: HashSet<String>,
    /// Also the tests with these identities: a numbered parameter that failed may have another number now.
    pub identities: Vec<String>,
}

impl Choice {
    /// Only these.
    pub fn only(tests: HashSet<String>) -> Choice {
        Choice { only: Some(tests), ..Choice::default() }
    }

    /// The same without those that are done.
    pub fn without(mut self, done: HashSet<String>, failed: HashSet<String>) -> Choice {
        self.done.extend(done);
        self.failed = failed;
        self
    }

    /// Whether no test runs, whatever is listed.
    pub fn is_empty(&self) -> bool {
        self.only.as_ref().is_some_and(HashSet::is_empty)
    }

    /// Whether everything runs that is listed.
    pub fn is_all(&self) -> bool {
        *self == Choice::default()
    }

    /// Replaces the names that an earlier release gave the chosen tests.
    pub fn with_current_names(mut self, listing: &Listing) -> Choice {
        let Some(only) = &mut self.only else { return self };
        let listed: HashSet<&String> = listing.tests.iter().map(|listed| &listed.test).collect();
        let is_outdated = |(former, _): &&(String, String)| only.contains(former) && !listed.contains(former);
        let outdated: Vec<_> = listing.renamed.iter().filter(is_outdated).collect();
        for (former, current) in outdated {
            only.remove(former);
            only.insert(current.clone());
        }
        self
    }

    /// Chosen tests that are not listed any more.
    pub fn gone(&self, tests: &[ListedTest]) -> Vec<String> {
        let names: HashSet<&str> = tests.iter().map(|listed| listed.test.as_str()).collect();
        let mut gone: Vec<String> = self.only.iter().flatten().cloned().collect();
        gone.retain(|test| listed_name(test, &names).is_none());
        gone.sort_unstable();
        gone
    }

    /// Narrows a listing to the chosen tests and the rest of their groups.
    pub fn apply(&self, listing: &mut Listing, has_files: bool) {
        let Listing { tests, groups, identities, .. } = listing;
        let chosen = self.pick(tests.clone(), has_files);
        if has_files {
            *tests = chosen;
            return;
        }
        let by_key: HashMap<&str, &String> =
            identities.iter().flat_map(|(test, keys)| keys.split(' ').map(move |key| (key, test))).collect();
        let renumbered = self
            .identities
            .iter()
            .filter_map(|keys| keys.split(' ').find_map(|key| by_key.get(key).copied()));
        let names: HashSet<&String> = chosen.iter().map(|listed| &listed.test).chain(renumbered).collect();
        let wanted: HashSet<&usize> = names.iter().filter_map(|test| groups.get(*test)).collect();
        tests.retain(|ListedTest { test, .. }| {
            names.contains(test) || groups.get(test).is_some_and(|group| wanted.contains(group))
        });
    }

    /// The selected tests of a list. If it names files, single tests of a file may be selected: then only
    /// their verdicts are wanted.
    fn pick(&self, tests: Vec<ListedTest>, has_files: bool) -> Vec<ListedTest> {
        let is_wanted = |test: &String| {
            self.only.as_ref().is_none_or(|only| only.contains(test)) && !self.done.contains(test)
        };
        if !has_files {
            return tests.into_iter().filter(|listed| is_wanted(&listed.test)).collect();
        }
        let names: HashSet<&str> = tests.iter().map(|listed| listed.test.as_str()).collect();
        // Of each file that is known, what runs again.
        let mut known: HashMap<&str, BTreeSet<&str>> = HashMap::new();
        for test in self.only.iter().flatten().chain(&self.failed).chain(&self.done) {
            if let Some(file) = listed_name(test, &names) {
                let again = known.entry(file).or_default();
                again.extend(Some(test.as_str()).filter(|_| !self.done.contains(test)));
            }
        }
        let mut chosen = Vec::new();
        for listed in &tests {
            match known.get(listed.test.as_str()) {
                Some(again) if !again.contains(listed.test.as_str()) => {
                    let part =
                        |test: &&str| ListedTest { test: (*test).to_owned(), place: listed.place.clone() };
                    chosen.extend(again.iter().map(part));
                }
                None if !is_wanted(&listed.test) => {}
                _ => chosen.push(listed.clone()),
            }
        }
        chosen
    }
}

/// Which tests of another run a run repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RerunSelection {
    pub run: u64,
    /// Those that failed or did not run; else all.
    pub failed: bool,
}

/// A suite as its user asked for it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Origin {
    runner: String,
    arguments: Vec<String>,
    pub cwd: String,
    labels: Vec<(String, String)>,
    env: Vec<(String, String)>,
    stuck_after_seconds: f64,
    project: Option<String>,
    priority: Option<u8>,
    #[serde(default)]
    fail_on_flaky: bool,
    /// None if an older client has started the run.
    #[serde(default)]
    reruns: Option<u8>,
    /// Keeps numbered parameters on the same values when tests run again.
    #[serde(default)]
    hash_seed: Option<u32>,
    #[serde(default)]
    files: FileOptions,
    #[serde(default)]
    no_send: bool,
    #[serde(default)]
    workers_environment: bool,
    /// Set if it was started to run tests again.
    pub repeats: Option<RerunSelection>,
}

impl Origin {
    /// Of this command in this folder.
    pub fn of(command: &TestCommand, cwd: &str, repeats: Option<RerunSelection>) -> Origin {
        Origin {
            runner: command.runner.name().to_owned(),
            arguments: command.arguments.clone(),
            cwd: cwd.to_owned(),
            labels: command.labels.clone(),
            env: command.env.clone(),
            stuck_after_seconds: command.stuck_after_seconds,
            project: command.project.clone(),
            priority: command.priority,
            fail_on_flaky: command.fail_on_flaky,
            reruns: Some(command.reruns),
            hash_seed: command.hash_seed,
            files: command.files.clone(),
            no_send: command.no_send,
            workers_environment: command.workers_environment,
            repeats,
        }
    }

    /// As the record keeps it; none if it is too long for that.
    pub fn encode(&self) -> Option<Box<RawValue>> {
        to_raw_value(self).ok().filter(|text| text.get().len() <= MAX_ORIGIN_BYTES)
    }

    /// The command that does the same in another run of this name.
    pub fn command(
        self,
        cluster: ClusterArgs,
        pages: PagesArgs,
        name: &str,
    ) -> Result<TestCommand, CliError> {
        let runner = Runner::parse(&self.runner).ok_or_else(|| {
            CliError::Usage(format!("this version does not know the runner {:?}", self.runner))
        })?;
        Ok(TestCommand {
            cluster,
            pages,
            name: Some(name.to_owned()),
            project: self.project,
            labels: self.labels,
            priority: self.priority,
            env: self.env,
            detach: false,
            fail_on_flaky: self.fail_on_flaky,
            reruns: self.reruns.unwrap_or(1),
            hash_seed: self.hash_seed,
            fail_if_unplaceable: false,
            wait_for_workers: None,
            files: self.files,
            no_send: self.no_send,
            workers_environment: self.workers_environment,
            stuck_after_seconds: self.stuck_after_seconds,
            junit: None,
            summary: None,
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
        let left = |choice: Choice| picked(&choice.without(names("a b"), HashSet::new()), "a b c d", false);
        assert_eq!(left(Choice::default()), "c d");
        assert_eq!(left(Choice::only(names("b c"))), "c");
        assert_eq!(left(Choice::default().without(names("d"), HashSet::new())), "c");
    }

    #[test]
    fn of_a_listed_file_only_the_tests_that_failed_run_again() {
        let listed = "a.js b.js c.js d.js";
        let failed = Choice::only(names("b.js::x b.js::B::y d.js gone.js::z"));
        assert_eq!(picked(&failed, listed, true), "b.js::B::y b.js::x d.js");
        let files = listed.split(' ').map(|test| ListedTest { test: test.into(), place: String::new() });
        assert_eq!(failed.gone(&files.collect::<Vec<_>>()), ["gone.js::z"]);
        // The run was cancelled: c.js has never run, and d.js failed beside its tests.
        let rest = Choice::default().without(names("a.js::x b.js::z d.js::x"), names("b.js::x d.js"));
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
