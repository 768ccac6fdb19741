//! Finds the projects whose runs stay red for more than their authors, whoever is to blame.
//!
//! A project is red if a main branch has been red for three commits, or if half of its recent runs, over three commits,
//! fail with one error. The first is read from the runs' replicated records, so that it outlasts the restart of a node.

use super::fleet::MAX_PROJECT_CHARS;
use super::hash_of;
use super::provenance::{Branch, Provenance, Starter, runs_with_shared_failures};
use super::rule::{MIN_RUNS, RECENT_RUNS, RUNS_TO_RECOVER, Tally, episode};
use super::runs::{End, Failure, Run, Runs};
use super::symptoms::key_of_error;
use crate::command::RunSpec;
use api::name::one_line;
use api::outcome::{Outcome, RedProject};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const MAX_PROJECTS: usize = 8;
/// A project is forgotten after this long without a red run. That outlasts a weekend.
const STALE_MS: u64 = 3 * 24 * 3_600_000;
/// How many commits in a row may lack the suite that was red.
const MAX_UNDECIDED_COMMITS: usize = 3;
const SHOWN_COMMIT_CHARS: usize = 10;

/// A test run that ended green or red.
#[derive(Debug, Clone)]
pub struct RunVerdict {
    pub number: u64,
    pub spec: Arc<RunSpec>,
    pub is_red: bool,
    pub ended_ms: u64,
}

/// One commit of a main branch. CI may test it with several suites, and may retry each.
struct Commit<'a> {
    hash: &'a str,
    /// The latest verdict of each suite, by the run's name.
    suites: BTreeMap<&'a str, &'a RunVerdict>,
}

impl<'a> Commit<'a> {
    fn red_runs(&self) -> impl Iterator<Item = &'a RunVerdict> {
        self.suites.values().copied().filter(|verdict| verdict.is_red)
    }

    fn is_red(&self) -> bool {
        self.red_runs().next().is_some()
    }
}

/// Returns the red projects, and adds the keys of their errors to `reported`. A project is left out if its errors were
/// in there already, because somebody hears of those as a fault of the workers.
///
/// If there are too many, the `earlier` ones keep their places. One that dropped out would seem to have turned green.
pub(super) fn find(
    runs: &Runs,
    verdicts: &[RunVerdict],
    earlier: &[RedProject],
    reported: &mut BTreeSet<u64>,
    now_ms: u64,
) -> Vec<RedProject> {
    let by_id = BTreeMap::from_iter(runs.all().iter().map(|run| (run.id.as_str(), run)));
    let mut found = Vec::new();

    let errors_of = |verdict: &RunVerdict| {
        by_id.get(verdict.spec.run_id.as_str()).copied().map(error_keys).unwrap_or_default()
    };
    let is_unreported = |errors: &BTreeSet<u64>| errors.is_empty() || !errors.is_subset(reported);

    let mut fixed_commits = BTreeSet::new();
    for ((project, branch), commits) in main_branches(verdicts, &by_id) {
        let streak = red_streak(&commits);
        if streak.is_empty() {
            fixed_commits.extend(since_last_streak(&commits).map(|commit| commit.hash));
        }

        let Some(latest) = streak.last().and_then(|commit| commit.red_runs().next()) else { continue };

        // A commit that only faulty workers have turned red must not make a streak of the next one's own mistake.
        let is_own_red = |commit: &&&Commit| commit.red_runs().any(|run| is_unreported(&errors_of(run)));
        let has_own_streak = streak.iter().rev().filter(is_own_red).take(MIN_RUNS).count() == MIN_RUNS;

        // Once people know of the streak, blaming workers for its beginning must not look like a green commit.
        let first_red_commit = Some(short(streak[0].hash));
        let is_known =
            earlier.iter().any(|known| known.branch.is_some() && known.first_red_commit == first_red_commit);
        let is_long = has_own_streak || (is_known && streak.len() >= MIN_RUNS);

        if is_long && now_ms < latest.ended_ms + STALE_MS {
            let run = by_id.get(latest.spec.run_id.as_str()).copied();
            found.push((describe_branch(project, &branch, &streak, run), errors_of(latest)));
        }
    }

    let mut by_project: BTreeMap<&str, Vec<&Run>> = BTreeMap::new();
    for run in runs.all().iter().filter(|run| matches!(run.end, Some(End::Green | End::Red))) {
        if let Some(project) = &run.origin.project {
            by_project.entry(project).or_default().push(run);
        }
    }
    for (project, runs) in by_project {
        let latest_failures = runs.iter().rev().take(RUNS_TO_RECOVER).flat_map(|run| run.lasting_failures());
        for shape in BTreeSet::from_iter(latest_failures.map(|failure| failure.shape)) {
            let key = key_of_error(Outcome::Failed, shape, &runs[0].origin);
            let red = common_error(project, &runs, shape, &fixed_commits, now_ms);
            found.extend(red.map(|red| (red, BTreeSet::from([key]))));
        }
    }

    found.retain(|(_, errors)| is_unreported(errors));
    found.sort_by_key(|(red, _)| earlier.iter().all(|known| known.project != red.project));

    let mut projects: Vec<RedProject> = Vec::new();
    for (red, errors) in found {
        reported.extend(errors);
        if projects.len() < MAX_PROJECTS && projects.iter().all(|known| known.project != red.project) {
            projects.push(red);
        }
    }
    projects
}

/// The commits of each project's main branches, in the order of their first runs.
///
/// A person's runs are left out. They may test edits, or commits that were never pushed.
fn main_branches<'a>(
    verdicts: &'a [RunVerdict],
    remembered: &BTreeMap<&str, &Run>,
) -> BTreeMap<(&'a str, String), Vec<Commit<'a>>> {
    let mut branches: BTreeMap<_, Vec<Commit>> = BTreeMap::new();
    let mut positions = BTreeMap::new();

    for verdict in verdicts {
        let spec = &*verdict.spec;
        let Some((project, hash)) = spec.project.as_deref().zip(spec.commit.as_deref()) else { continue };

        // The batches of an earlier client show more than its run's record does.
        let is_in_ci =
            remembered.get(&*spec.run_id).is_some_and(|run| run.origin.provenance.starter == Starter::Ci);
        let Provenance { starter, branch } =
            Provenance::of(spec.started_by.as_deref(), &spec.labels, is_in_ci);
        let Branch::Main(branch) = branch else { continue };
        if matches!(starter, Starter::Person(_)) {
            continue;
        }

        let position = positions.entry((project, branch.clone(), hash));
        let commits = branches.entry((project, branch)).or_default();
        let position = *position.or_insert(commits.len());
        if position == commits.len() {
            commits.push(Commit { hash, suites: BTreeMap::new() });
        }
        commits[position].suites.insert(&spec.name, verdict);
    }
    branches
}

/// The red commits at the end of a branch.
///
/// A quick suite's green run does not turn the branch green while the suite that was red has yet to report, or was cancelled.
/// That holds only for a suite that tests most commits, and only for a few commits, since it may have been renamed.
fn red_streak<'a, 'b>(commits: &'a [Commit<'b>]) -> Vec<&'a Commit<'b>> {
    let mut commits_by_suite: BTreeMap<&str, usize> = BTreeMap::new();
    for suite in commits.iter().flat_map(|commit| commit.suites.keys()) {
        *commits_by_suite.entry(suite).or_default() += 1;
    }
    let is_regular = |suite: &str| 2 * commits_by_suite[suite] > commits.len();

    let mut streak: Vec<&Commit> = Vec::new();
    let mut undecided_commits = 0;
    for commit in commits {
        if commit.is_red() {
            streak.push(commit);
            undecided_commits = 0;
            continue;
        }

        let mut red_suites =
            streak.last().into_iter().flat_map(|last| last.red_runs()).map(|red| &*red.spec.name);
        let awaits_suite = red_suites.any(|suite| is_regular(suite) && !commit.suites.contains_key(suite));
        undecided_commits += 1;
        if !awaits_suite || undecided_commits > MAX_UNDECIDED_COMMITS {
            streak.clear();
        }
    }
    streak
}

/// The commits from the beginning of the branch's last red streak on.
fn since_last_streak<'a, 'b>(commits: &'a [Commit<'b>]) -> impl Iterator<Item = &'a Commit<'b>> {
    let end = commits.iter().rposition(Commit::is_red).map_or(0, |last_red| last_red + 1);
    let first_red = red_streak(&commits[..end]).first().map(|commit| commit.hash);
    commits.iter().skip_while(move |commit| Some(commit.hash) != first_red)
}

fn error_keys(run: &Run) -> BTreeSet<u64> {
    run.lasting_failures().map(|failure| key_of_error(Outcome::Failed, failure.shape, &run.origin)).collect()
}

/// `latest` is the newest red run of the `streak`, if this node remembers its tests.
fn describe_branch(project: &str, branch: &str, streak: &[&Commit], latest: Option<&Run>) -> RedProject {
    let branch = one_line(branch, MAX_PROJECT_CHARS);
    let first_run = streak[0].red_runs().next().map_or(0, |verdict| verdict.number);
    let commit = short(streak[0].hash);

    let mut red = RedProject::default();
    red.project = one_line(project, MAX_PROJECT_CHARS);
    red.evidence = format!(
        "branch {branch} has been red for {} commits, since {commit} (run {first_run})",
        streak.len()
    );
    if let Some(failure) = latest.and_then(commonest_failure) {
        red.evidence += &format!(". In the latest run, {}", describe_failure(failure));
    }
    red.branch = Some(branch);
    red.first_red_commit = Some(commit);
    red
}

/// Finds that half of the project's recent `runs`, over three commits, fail with the error of this `shape`.
///
/// That lasts until the error has stayed away for a few runs, so that a share close to one half is reported once. It ends
/// at once if the error has hit only `fixed_commits`, those of a main branch that was red and has turned green.
fn common_error(
    project: &str,
    runs: &[&Run],
    shape: u64,
    fixed_commits: &BTreeSet<&str>,
    now_ms: u64,
) -> Option<RedProject> {
    let failures_of =
        |index: usize| runs[index].lasting_failures().filter(move |failure| failure.shape == shape);

    let all = Vec::from_iter(0..runs.len());
    let with_error = episode(&all, |index| failures_of(*index).next().is_some());
    let failures = with_error.iter().flat_map(|index| failures_of(*index).map(|failure| (*index, failure)));
    let shared = runs_with_shared_failures(failures, |index| runs[index]);
    let current = episode(&all, |index| shared.contains(index));
    let spoiled = Vec::from_iter(current.iter().copied().filter(|index| shared.contains(index)));

    let fills_half_until = |last: &usize| {
        let first = (last + 1).saturating_sub(RECENT_RUNS);
        let recent = Vec::from_iter(spoiled.iter().filter(|index| (first..=*last).contains(index)));
        let versions = BTreeSet::from_iter(recent.iter().map(|index| version_of(runs[**index])));
        versions.len() >= MIN_RUNS && Tally { failed: recent.len(), total: last + 1 - first }.fails_half()
    };
    let is_fixed = |index: &usize| {
        runs[*index].origin.commit.as_deref().is_some_and(|hash| fixed_commits.contains(hash))
    };
    let latest = *spoiled.last()?;
    let is_over = now_ms >= runs[latest].last_ms + STALE_MS || spoiled.iter().all(is_fixed);
    if is_over || !spoiled.iter().any(fills_half_until) {
        return None;
    }

    let mut red = RedProject::default();
    red.project = one_line(project, MAX_PROJECT_CHARS);
    red.first_red_commit = runs[spoiled[0]].origin.commit.as_deref().map(short);
    red.evidence = format!(
        "in {} of the last {} runs, {}",
        spoiled.len(),
        current.len(),
        describe_failure(failures_of(latest).next()?)
    );
    Some(red)
}

/// Identifies what a run has tested: its commit, or else its files.
fn version_of(run: &Run) -> u64 {
    match &run.origin.commit {
        Some(commit) => hash_of(commit),
        None => run.origin.inputs.unwrap_or_else(|| hash_of(&run.id)),
    }
}

fn commonest_failure(run: &Run) -> Option<&Failure> {
    let mut by_shape: BTreeMap<u64, Vec<&Failure>> = BTreeMap::new();
    for failure in run.lasting_failures() {
        by_shape.entry(failure.shape).or_default().push(failure);
    }
    by_shape.into_values().max_by_key(Vec::len)?.first().copied()
}

fn describe_failure(failure: &Failure) -> String {
    if failure.error.is_empty() {
        return format!("tests such as {} failed", failure.name);
    }
    format!("tests such as {} failed with the error \"{}\"", failure.name, failure.error)
}

fn short(commit: &str) -> String {
    one_line(&String::from_iter(commit.chars().take(SHOWN_COMMIT_CHARS)), MAX_PROJECT_CHARS)
}
