//! Judges the symptoms that no group of workers explains. They have no peers, so they are compared with the past.

use super::grounds::{self, Ground};
use super::rule::{MIN_RUNS, Pace, Tally, episode};
use super::runs::{End, Run, Runs};
use super::symptoms::{self, Occasion, STALE_MS, Symptom, quote_error, runs_of, tally};
use api::outcome::{Outcome, Scope, Setback};
use api::work::MAX_NAMED_WORKERS;
use std::collections::{BTreeMap, BTreeSet};

/// The most runs, and tests of each, whose times are compared. After that many slow runs, their pace is the usual one.
const TIMED_RUNS: usize = 20;
const TIMED_TESTS: usize = 512;
/// Skips that a commit may have asked for are noted for this many runs.
const NOTED_RUNS: usize = 20;
pub(super) const MAX_PROJECT_CHARS: usize = 80;

/// Finds that the symptom's tests have begun to fail, or to be skipped, on every worker.
pub(super) fn everywhere(symptom: &Symptom) -> Option<Setback> {
    if symptom.outcome == Outcome::Skipped {
        skipped_everywhere(symptom)
    } else {
        failing_everywhere(symptom)
    }
}

/// Without a worker on which the same run goes well, a ground must also rule out one person's repeated mistake.
pub(super) fn ground_without_peers(bad: &[&Occasion], runs: &[Run]) -> Option<Ground> {
    let ground = grounds::find(bad, runs)?;
    let is_sound = match ground {
        Ground::SameFiles => {
            bad.iter().all(|occasion| !occasion.run.origin.has_unseen_inputs)
                && !repeats_untried_seed(bad, runs)
        }
        Ground::WorkersChanged => grounds::spans_several_commits(bad),
        Ground::SingledOut => false,
    };
    if is_sound { Some(ground) } else { None }
}

/// Whether all `bad` runs have one hash seed, with which no run has passed. Somebody is then reproducing a failure.
fn repeats_untried_seed(bad: &[&Occasion], runs: &[Run]) -> bool {
    let Some(seed) = bad.first().and_then(|first| first.run.origin.hash_seed) else { return false };
    let has_seed = |run: &Run| run.origin.hash_seed == Some(seed);

    let has_passed = runs.iter().any(|run| has_seed(run) && run.end == Some(End::Green));
    !has_passed && bad.iter().all(|occasion| has_seed(occasion.run))
}

/// The runs in which a symptom's tests have passed on no worker, far more often than in the past.
struct Decline<'a> {
    runs: Tally,
    bad: Vec<&'a Occasion<'a>>,
    tests: Vec<String>,
    /// Whether it concerns more than one test, and not just one client. A single test is a matter for its developers.
    is_widespread: bool,
}

fn decline_everywhere<'a>(symptom: &'a Symptom<'a>) -> Option<Decline<'a>> {
    let by_run = ended_runs_of_tests(symptom);
    let passes_nowhere = |occasions: &Vec<&Occasion>| {
        let run = occasions[0].run;
        let mut failures = occasions.iter().flat_map(|occasion| &occasion.failures).peekable();
        failures.peek().is_some() && failures.all(|failure| !run.passes.contains_key(&failure.test))
    };
    let current = episode(&by_run, passes_nowhere);
    let earlier = &by_run[..by_run.len() - current.len()];

    let own = Tally::count(current.iter().map(passes_nowhere));
    let past = Tally::count(earlier.iter().map(|occasions| tally(occasions).failed > 0));
    let occasions = current.concat();
    let is_disputed = occasions.iter().any(|occasion| occasion.is_disputed);
    if own.failed < MIN_RUNS || is_disputed || !own.is_far_worse_than(past) || !own.is_unusual_for(past) {
        return None;
    }

    let bad = Vec::from_iter(occasions.iter().copied().filter(|occasion| occasion.is_bad));
    let tests = failed_tests(&bad);
    let is_widespread = tests.len() > 1 && !grounds::is_one_clients_problem(&occasions);
    Some(Decline { runs: own, bad, tests, is_widespread })
}

/// Finds tests that fail on every worker, on evidence that no commit broke them. Any others only make a project red.
fn failing_everywhere(symptom: &Symptom) -> Option<Setback> {
    let Decline { runs, bad, tests, is_widespread } = decline_everywhere(symptom)?;
    if !is_widespread {
        return None;
    }
    let ground = ground_without_peers(&bad, symptom.runs)?;

    let mut setback = symptoms::setback(Scope::Fleet, Outcome::Failed, &bad, symptom.runs);
    setback.is_fault = true;
    setback.evidence = format!(
        "in {} of the last {} runs, tests such as {} failed on every worker that ran them{}. {}",
        runs.failed,
        runs.total,
        tests.first()?,
        quote_error(&bad),
        ground.in_words()
    );
    Some(setback)
}

/// Finds tests that every worker has begun to skip. Their runs are green, so nobody else is likely to notice.
fn skipped_everywhere(symptom: &Symptom) -> Option<Setback> {
    let Decline { runs, bad, tests, is_widespread } = decline_everywhere(symptom)?;

    // A commit that skips tests is meant to stay. So a routine restart is no ground, and a note ends by itself.
    let ground = match ground_without_peers(&bad, symptom.runs) {
        Some(Ground::WorkersChanged) if grounds::may_be_coincidence(&bad, &[], symptom.runs) => None,
        ground => ground,
    };
    if !is_widespread || (ground.is_none() && runs.total > NOTED_RUNS) {
        return None;
    }

    let mut setback = symptoms::setback(Scope::Fleet, Outcome::Skipped, &bad, symptom.runs);
    setback.is_fault = ground.is_some();
    setback.evidence = format!(
        "in {} of the last {} runs, tests such as {} were skipped on every worker that got them{}. {}",
        runs.failed,
        runs.total,
        tests.first()?,
        quote_error(&bad),
        ground.map_or("A commit may have asked for that", Ground::in_words)
    );
    Some(setback)
}

/// Finds that the latest project's tests take far longer on every worker than in the last run before that began.
pub(super) fn slow_everywhere(runs: &Runs, now_ms: u64) -> Option<Setback> {
    let timed = runs.all().iter().rev().filter(|run| run.end.is_some() && !run.passes.is_empty());
    let latest = timed.clone().next().filter(|run| now_ms < run.last_ms + STALE_MS)?;
    let newest_first =
        Vec::from_iter(timed.filter(|run| run.has_project_of(&latest.origin)).take(TIMED_RUNS));

    let slow_runs = newest_first.iter().position(|earlier| slowdown(latest, earlier).is_some())?;
    let reference = newest_first[slow_runs];
    if slow_runs < MIN_RUNS || !newest_first[..slow_runs].iter().all(|run| slowdown(run, reference).is_some())
    {
        return None;
    }

    let mut setback = Setback::default();
    setback.scope = Scope::Fleet;
    setback.outcome = Outcome::Overdue;
    setback.evidence = format!(
        "for {slow_runs} runs, the tests of {} have been slow on every worker. They now take {} times as long as before",
        api::name::one_line(latest.origin.project.as_ref()?, MAX_PROJECT_CHARS),
        slowdown(latest, reference)?
    );
    Some(setback)
}

/// How many times as long the same tests took in `run` as in the `reference`, if they were overdue on each of its workers.
fn slowdown(run: &Run, reference: &Run) -> Option<u64> {
    let mut by_worker: BTreeMap<&str, Pace> = BTreeMap::new();
    let mut overall = Pace::default();
    // Tests are ordered by a hash, so the first ones are a fair sample.
    for (test, pass) in run.passes.iter().take(TIMED_TESTS) {
        let Some(earlier) = reference.passes.get(test) else { continue };
        by_worker.entry(&pass.worker.worker_id).or_default().add(pass.took_ms, earlier.took_ms);
        overall.add(pass.took_ms, earlier.took_ms);
    }

    if !overall.is_overdue() || !by_worker.values().all(|pace| pace.is_slow()) {
        return None;
    }
    Some(overall.took_ms / overall.usual_ms.max(1))
}

/// Finds tests that need a second try in at least half of the runs, on workers that also pass them.
pub(super) fn flaky(symptom: &Symptom) -> Option<Setback> {
    let by_run = ended_runs_of_tests(symptom);
    let is_disputed = |occasions: &Vec<&Occasion>| occasions.iter().any(|occasion| occasion.is_disputed);
    let current = episode(&by_run, is_disputed);
    let own = Tally::count(current.iter().map(is_disputed));

    let occasions = current.concat();
    let bad = Vec::from_iter(occasions.iter().copied().filter(|occasion| occasion.is_disputed));
    let failing = BTreeSet::from_iter(bad.iter().map(|occasion| occasion.worker_id()));
    let until_last_failure =
        occasions.iter().filter(|it| bad.last().is_some_and(|last| it.index <= last.index));
    let passing = BTreeSet::from_iter(until_last_failure.filter(|it| it.passes > 0).map(|it| it.worker_id()));
    if own.failed < MIN_RUNS || !own.fails_half() || failing.intersection(&passing).count() < 2 {
        return None;
    }

    let mut setback = symptoms::setback(Scope::Test, Outcome::Failed, &bad, symptom.runs);
    setback.names = failed_tests(&bad);
    setback.evidence = format!(
        "failed and then passed in {} of the last {} runs, on {} workers{}",
        runs_of(&bad).len(),
        own.total,
        failing.len(),
        quote_error(&bad)
    );
    Some(setback)
}

/// The occasions of each run that has ended. There are none unless the symptom is an error of tests.
fn ended_runs_of_tests<'a>(symptom: &'a Symptom<'a>) -> Vec<Vec<&'a Occasion<'a>>> {
    if !matches!(symptom.outcome, Outcome::Failed | Outcome::Skipped) {
        return Vec::new();
    }
    let by_run = symptom.occasions.chunk_by(|a, b| a.index == b.index);
    by_run.filter(|occasions| occasions[0].run.end.is_some()).map(Vec::from_iter).collect()
}

fn failed_tests(bad: &[&Occasion]) -> Vec<String> {
    let names =
        BTreeSet::from_iter(bad.iter().flat_map(|occasion| &occasion.failures).map(|failure| &failure.name));
    names.into_iter().take(MAX_NAMED_WORKERS).cloned().collect()
}
