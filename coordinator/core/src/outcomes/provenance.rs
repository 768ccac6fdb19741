//! Whose run it is, and so whether its failure concerns anybody else.
//!
//! Harm is *private* only if it is known to be confined to one side branch, or to one person's runs outside CI. Those
//! runs already tell the people concerned. All other harm is *shared*, also where nobody can tell.

use super::runs::{Failure, Run, TestId};
use crate::command::RunSpec;
use api::run::{
    BRANCH_LABEL, BRANCH_ROLE_LABEL, BY_CI, BY_PERSON, MAIN_BRANCHES, MAIN_ROLE, SIDE_ROLE, STARTER_LABEL,
    UNCOMMITTED_LABEL,
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Provenance {
    pub starter: Starter,
    pub branch: Branch,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Starter {
    /// A CI job, or any other service.
    Ci,
    Person(String),
    #[default]
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Branch {
    Main(String),
    /// Any other branch, a pull request, or a merge queue's candidate.
    Side(String),
    #[default]
    Unknown,
}

impl Provenance {
    /// Reads a run's labels. `has_ci_variable` says that the run passes `CI` to its tests, which is the only sign of CI
    /// that a client up to 0.4.0 gives.
    pub fn of(user: Option<&str>, labels: &BTreeMap<String, String>, has_ci_variable: bool) -> Provenance {
        let label = |key| labels.get(key).map(String::as_str);
        let person = || Starter::Person(user.unwrap_or_default().to_owned());

        let starter = match label(STARTER_LABEL) {
            Some(BY_CI) => Starter::Ci,
            Some(BY_PERSON) => person(),
            _ if has_ci_variable => Starter::Ci,
            _ if user.is_some() && labels.contains_key(UNCOMMITTED_LABEL) => person(),
            _ => Starter::Unknown,
        };

        let branch = match (label(BRANCH_LABEL), label(BRANCH_ROLE_LABEL)) {
            (Some(name), Some(MAIN_ROLE)) => Branch::Main(name.to_owned()),
            (Some(name), None) if is_main_by_default(name) => Branch::Main(name.to_owned()),
            (Some(name), Some(SIDE_ROLE) | None) => Branch::Side(name.to_owned()),
            _ => Branch::Unknown,
        };
        Provenance { starter, branch }
    }

    /// The provenance as far as the run's record shows it.
    pub fn of_run(run: &RunSpec) -> Provenance {
        let has_ci_variable = false;
        Provenance::of(run.started_by.as_deref(), &run.labels, has_ci_variable)
    }
}

fn is_main_by_default(branch: &str) -> bool {
    MAIN_BRANCHES.iter().any(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => branch.starts_with(prefix),
        None => branch == *pattern,
    })
}

/// Whether harm to all these runs is private.
pub fn is_private<'a>(runs: impl IntoIterator<Item = &'a Provenance>) -> bool {
    let mut runs = runs.into_iter();
    let Some(first) = runs.next() else { return false };

    let mut is_one_branch = matches!(first.branch, Branch::Side(_));
    let mut is_one_person = matches!(first.starter, Starter::Person(_));
    for run in runs {
        is_one_branch &= run.branch == first.branch;
        is_one_person &= run.starter == first.starter;
    }
    is_one_branch || is_one_person
}

/// Whether all these runs may test one change. Besides private runs, that is so for one person's runs together with one
/// side branch: people also edit on their own main or on a detached checkout, and then push to a branch.
fn may_test_one_change(runs: &[&Provenance]) -> bool {
    let is_on_one_branch_but_for = |author: &Starter| {
        let others = || runs.iter().copied().filter(|run| run.starter != *author);
        others().all(|run| run.starter == Starter::Ci) && is_private(others())
    };

    let author = runs.iter().map(|run| &run.starter).find(|starter| matches!(starter, Starter::Person(_)));
    is_private(runs.iter().copied()) || author.is_some_and(is_on_one_branch_but_for)
}

/// The runs in which a test has failed for more than one change, as positions in `runs`.
///
/// Unrelated mistakes often end in the same words, such as "assert False". So the `failures` of one error, each with the
/// position of its run, stay private until somebody else has the same test fail in that way.
pub(super) fn runs_with_shared_failures<'a>(
    failures: impl Iterator<Item = (usize, &'a Failure)>,
    runs: impl Fn(usize) -> &'a Run,
) -> BTreeSet<usize> {
    let mut by_test: BTreeMap<TestId, BTreeSet<usize>> = BTreeMap::new();
    for (index, failure) in failures {
        by_test.entry(failure.test).or_default().insert(index);
    }

    by_test.retain(|_, indexes| {
        let provenances = Vec::from_iter(indexes.iter().map(|index| &runs(*index).origin.provenance));
        !may_test_one_change(&provenances)
    });
    by_test.into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a run that is described as in `ann starter=person branch=fix`. A user `-` is none, and `CI` is the variable.
    fn read(run: &str) -> Provenance {
        let user = run.split(' ').next().filter(|user| *user != "-");
        let pairs = run.split(' ').filter_map(|word| word.split_once('='));
        let labels = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Provenance::of(user, &labels, run.ends_with(" CI"))
    }

    #[test]
    fn harm_is_private_only_on_one_side_branch_or_for_one_person() {
        let anns_branch = "ann starter=person branch=fix branch_role=side";
        let its_ci_job = "runner starter=ci branch=fix branch_role=side";
        let ann_on_main = "ann starter=person branch=main branch_role=main";

        for (runs, expected) in [
            (&[anns_branch, its_ci_job][..], true),
            (&[anns_branch, ann_on_main], true),
            (&[its_ci_job, "runner starter=ci branch=other branch_role=side"], false),
            (&[ann_on_main, "bob starter=person branch=main branch_role=main"], false),
            (&["runner starter=ci branch=trunk branch_role=main uncommitted=version.py"], false),
            (&["runner starter=ci"], false),
            (&["-"], false),
            (&[], false),
        ] {
            let read_runs = Vec::from_iter(runs.iter().map(|run| read(run)));
            assert_eq!(is_private(&read_runs), expected, "{runs:?}");
        }
    }

    #[test]
    fn a_run_of_an_earlier_client_is_private_only_on_a_side_branch_or_with_edits_outside_ci() {
        for (run, expected) in [
            ("runner branch=fix CI", true),
            ("ann branch=main uncommitted=cart.py", true),
            ("runner branch=main uncommitted=version.py CI", false),
            ("runner branch=release-2 CI", false),
            ("ann branch=main", false),
            ("runner CI", false),
        ] {
            assert_eq!(is_private([&read(run)]), expected, "{run}");
        }
    }
}
