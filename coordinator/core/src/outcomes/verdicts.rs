//! Finds that runs keep ending without a verdict: three of them, and half of the recent ones of some group.

use super::fleet::ground_without_peers;
use super::grounds;
use super::hangs::Hangs;
use super::provenance::{Starter, is_private};
use super::rule::{MIN_RUNS, RECENT_RUNS, Tally, episode};
use super::runs::{End, Run, Runs};
use super::symptoms::{Occasion, STALE_MS, quote_error};
use api::outcome::{Harm, Outcome, Scope, Setback};

/// The groups of this many runs without a verdict are examined.
const MAX_EXAMINED_RUNS: usize = 16;

/// The runs that have something in common with a given run. Other runs that go well can hide a small group's trouble, so
/// each group is judged apart.
#[derive(Clone, Copy)]
enum Group {
    All,
    Project,
    Pool,
    /// The project's runs in CI, or one client's runs outside it.
    Client,
}

impl Group {
    fn has(self, run: &Run, given: &Run) -> bool {
        match self {
            Group::All => true,
            Group::Project => run.has_project_of(&given.origin),
            Group::Pool => run.origin.pool == given.origin.pool,
            Group::Client if is_in_ci(given) => is_in_ci(run) && run.has_project_of(&given.origin),
            Group::Client => run.has_client_of(&given.origin),
        }
    }
}

fn is_in_ci(run: &Run) -> bool {
    run.origin.provenance.starter == Starter::Ci
}

fn lacks_verdict(run: &Run) -> bool {
    run.end == Some(End::NoVerdict)
}

/// Returns the setback of the group that suffers most.
pub(super) fn setback(runs: &Runs, hangs: &Hangs, now_ms: u64) -> Option<Setback> {
    let runs = runs.all();
    let has_ended = |index: &usize| runs[*index].end.is_some_and(|end| end != End::Abandoned);
    let ended = Vec::from_iter((0..runs.len()).filter(has_ended));
    let has_none = |index: &usize| lacks_verdict(&runs[*index]);

    let mut episodes = Vec::new();
    let fresh = runs.iter().rev().filter(|run| lacks_verdict(run) && now_ms < run.last_ms + STALE_MS);
    for given in fresh.take(MAX_EXAMINED_RUNS) {
        for group in [Group::All, Group::Project, Group::Pool, Group::Client] {
            let members =
                Vec::from_iter(ended.iter().copied().filter(|index| group.has(&runs[*index], given)));
            let current = episode(&members, has_none).to_vec();

            let tally = Tally::count(current.iter().map(has_none));
            if tally.failed >= MIN_RUNS && tally.fails_half() && !episodes.contains(&current) {
                episodes.push(current);
            }
        }
    }

    // `max_by_key` takes the last of equals, and the first is the widest group of the newest run.
    let setbacks = episodes.iter().rev().filter_map(|current| describe(current, runs, hangs));
    setbacks.max_by_key(|setback| {
        (setback.harm == Harm::Blocking, setback.is_fault, setback.harm == Harm::Shared)
    })
}

/// The setback for a group's `current` episode, which holds positions in `runs`.
fn describe(current: &[usize], runs: &[Run], hangs: &Hangs) -> Option<Setback> {
    let members = Vec::from_iter(current.iter().map(|index| &runs[*index]));
    let spoiled = Vec::from_iter(members.iter().copied().filter(|run| lacks_verdict(run)));
    let latest = *spoiled.last()?;

    // Other clients' runs from the same period show whether the workers can still give verdicts. A run that only took too
    // long shows no fault of theirs.
    let mut occasions = Vec::new();
    for (index, run) in runs.iter().enumerate().skip(current[0]) {
        let is_bad = lacks_verdict(run) && run.waited_in_vain.is_none() && current.contains(&index);
        if is_bad || matches!(run.end, Some(End::Green | End::Red)) {
            occasions.extend(run.parts.values().map(|part| Occasion::new(index, run, part, is_bad)));
        }
    }
    let bad = Vec::from_iter(occasions.iter().filter(|occasion| occasion.is_bad));
    let ground = ground_without_peers(&bad, runs);

    let mut setback = Setback::default();
    setback.outcome = Outcome::NoResult;
    setback.harm = harm_of(&members);
    setback.is_fault = !grounds::is_one_clients_problem(&Vec::from_iter(&occasions))
        && (ground.is_some() || fails_before_its_code_runs(latest, runs));
    if setback.harm == Harm::Limited && !setback.is_fault {
        setback.scope = Scope::Client;
        setback.names.push(latest.origin.user.as_ref().unwrap_or(&latest.origin.folder).clone());
    }

    let recent = Tally::count(members.iter().rev().take(RECENT_RUNS).map(|run| lacks_verdict(run)));
    setback.spoiled_runs = recent.failed as u32;
    setback.recent_runs = recent.total as u32;

    setback.evidence =
        format!("{} of the last {} runs ended without a verdict", spoiled.len(), members.len());
    if let Some(pace) = latest.waited_in_vain {
        setback.outcome = Outcome::Cancelled;
        setback.evidence += &format!(
            ". The latest was cancelled after {} s, and such a run usually takes {} s",
            pace.took_ms / 1_000,
            pace.usual_ms.div_ceil(1_000)
        );
        let slow_test = hangs.last_slow_test(latest.last_ms.saturating_sub(pace.took_ms));
        setback.evidence.extend(slow_test.map(|name| format!(". Test {name} ran far beyond its usual time")));
    } else {
        setback.evidence += &quote_error(&bad);
        setback.evidence.extend(ground.map(|ground| format!(". {}", ground.in_words())));
    }
    Some(setback)
}

/// The worst harm of an episode. CI's first verdict does not ease it, because that would read as an all-clear.
fn harm_of(episode: &[&Run]) -> Harm {
    let is_shared = |runs: &[&Run]| {
        let spoiled = runs.iter().filter(|run| lacks_verdict(run));
        !is_private(spoiled.map(|run| &run.origin.provenance))
    };
    let blocks_ci_or_several = |runs: &[&Run]| {
        let hits_several = runs.iter().any(|run| !run.has_client_of(&runs[0].origin));
        let hits_ci = runs.iter().any(|run| is_in_ci(run));
        runs.iter().all(|run| lacks_verdict(run)) && (hits_ci || hits_several) && is_shared(runs)
    };

    // CI's verdicts may lie between the runs of people who get none.
    let gets_no_verdict = |run: &&Run| {
        let mut of_client = episode.iter().filter(|other| other.has_client_of(&run.origin));
        !is_in_ci(run) && of_client.all(|other| lacks_verdict(other))
    };
    let of_blocked_people = Vec::from_iter(episode.iter().copied().filter(gets_no_verdict));

    if episode.windows(MIN_RUNS).chain(of_blocked_people.windows(MIN_RUNS)).any(blocks_ci_or_several) {
        Harm::Blocking
    } else if is_shared(episode) {
        Harm::Shared
    } else {
        Harm::Limited
    }
}

/// Whether no worker got as far as the project's code, in an environment that has worked before.
fn fails_before_its_code_runs(run: &Run, runs: &[Run]) -> bool {
    let has_worked = runs.iter().any(|other| {
        matches!(other.end, Some(End::Green | End::Red)) && other.origin.environment == run.origin.environment
    });
    let has_not_started = run.parts.values().all(|part| {
        part.trouble()
            .is_some_and(|trouble| matches!(trouble.outcome, Outcome::NotStarted | Outcome::Unanswered))
    });
    has_worked && has_not_started && run.waited_in_vain.is_none()
}
