//! Tells a fault of the workers from a commit that breaks on them. The failures look alike, so only the past can,
//! or a peer of the same kind.

use super::provenance::Branch;
use super::rule::{MIN_RUNS, episode};
use super::runs::{Part, Run, Runs};
use super::symptoms::{Occasion, runs_of};
use crate::command::WorkerSpec;
use api::worker::ID_LABEL;
use std::collections::{BTreeMap, BTreeSet};

/// A pool seldom restarts if the remembered runs show at most this many processes for each of its workers.
const MAX_RARE_STARTS: usize = 2;
/// After a longer pause, such as a night, a new process and a new commit are both to be expected.
const MAX_ROLLOUT_MS: u64 = 10 * 60_000;

/// Evidence that no commit is to blame, the weaker first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ground {
    /// The work went well before, and has gone wrong on these workers ever since they started.
    WorkersChanged,
    /// The same work went well there before, on the same files.
    SameFiles,
    /// The other workers of their pool do well. A commit can't single out some of several equal workers.
    SingledOut,
}

impl Ground {
    pub(super) fn in_words(self) -> &'static str {
        match self {
            Ground::SameFiles => "The same files passed there before",
            Ground::WorkersChanged => "This began after a start or restart of each affected worker",
            Ground::SingledOut => "Other workers with the same labels and version do well",
        }
    }
}

/// Identifies a worker's process.
pub(super) fn process_of(worker: &WorkerSpec) -> (&str, Option<&str>) {
    (&worker.worker_id, worker.instance.as_deref())
}

/// Looks for a ground in the runs before the first of the `bad` occasions.
pub(super) fn find(bad: &[&Occasion], runs: &[Run]) -> Option<Ground> {
    let first = bad.first()?;
    let past = Vec::from_iter(runs[..first.index].iter().filter(|run| run.has_project_of(&first.run.origin)));

    if fails_on_same_files(bad, &past) {
        return Some(Ground::SameFiles);
    }

    // Workers that are replaced for every run are always new, so their start explains nothing.
    let processes = BTreeSet::from_iter(bad.iter().map(|occasion| process_of(&occasion.part.worker)));
    let outlasts_a_run = processes.len() < bad.len();
    let is_failing = |worker: &WorkerSpec| processes.contains(&process_of(worker));

    // A changed worker may have served a few runs before the affected tests came to it, but has never passed those.
    let served = past.iter().position(|run| run.parts.values().any(|part| is_failing(&part.worker)));
    let (before_start, since_start) = past.split_at(served.unwrap_or(past.len()));
    let went_well_before = before_start.iter().any(|run| !workers_that_did_well(run, first).is_empty());
    let went_well_since = || {
        let passed_in = |run: &&Run| bad.iter().flat_map(|it| workers_that_did_well(run, it)).any(is_failing);
        since_start.iter().any(passed_in)
    };
    if outlasts_a_run && went_well_before && since_start.len() < MIN_RUNS && !went_well_since() {
        return Some(Ground::WorkersChanged);
    }
    None
}

/// Whether the `first` bad occasion was the first time that its worker's process ran the project's tests.
///
/// A new process says nothing if its pool has run them before, because a commit may have broken the pool since. In that
/// case, one of the `peers` must be in the pool and do well.
pub(super) fn is_bad_from_start(first: &Occasion, peers: &[&Occasion], runs: &[Run]) -> bool {
    let worker = &first.part.worker;
    let past = runs[..first.index].iter().filter(|run| run.has_project_of(&first.run.origin));
    let served = Vec::from_iter(past.flat_map(|run| run.parts.values()).filter(|part| part.has_results));

    let has_served = served.iter().any(|part| process_of(&part.worker) == process_of(worker));
    let has_pool_served = served.iter().any(|part| are_equal(&part.worker, worker));
    !has_served && (!has_pool_served || has_equal_that_does_well(first, peers))
}

/// Whether the workers with the `bad` occasions stand alone in their pool, and that can't be a flaky session fixture.
///
/// Among workers that are all new, such a fixture always hits a new one. So a single run counts only beside a peer that
/// has run the project's tests before.
pub(super) fn is_singled_out(bad: &[&Occasion], peers: &[&Occasion], runs: &[Run]) -> bool {
    let Some(first) = bad.first() else { return false };
    let past = runs[..first.index].iter().filter(|run| run.has_project_of(&first.run.origin));
    let served = past.flat_map(|run| run.parts.values()).filter(|part| part.has_results);
    let established = BTreeSet::from_iter(served.map(|part| process_of(&part.worker)));

    let has_established_equal = peers.iter().any(|peer| {
        established.contains(&process_of(&peer.part.worker))
            && are_equal(&peer.part.worker, &first.part.worker)
    });
    stands_alone(bad, peers) && (runs_of(bad).len() > 1 || has_established_equal)
}

/// Whether each worker with a `bad` occasion has equals among the `peers`, all of which do well. Any difference in labels
/// may be what a commit breaks on, such as the lack of a GPU.
fn stands_alone(bad: &[&Occasion], peers: &[&Occasion]) -> bool {
    let workers =
        BTreeMap::from_iter(bad.iter().map(|occasion| (occasion.worker_id(), &occasion.part.worker)));
    workers.values().all(|worker| {
        let mut equals = peers.iter().filter(|peer| are_equal(&peer.part.worker, worker)).peekable();
        equals.peek().is_some() && equals.all(|peer| !peer.is_bad)
    })
}

/// Why this ground is too weak to hold the workers with the `bad` occasions, if it is.
pub(super) fn remaining_doubt(
    ground: Ground,
    may_be_coincidence: bool,
    bad: &[&Occasion],
    peers: &[&Occasion],
) -> Option<&'static str> {
    let may_be_a_variable = bad.iter().all(|occasion| occasion.run.origin.has_unseen_inputs)
        && !bad.first().is_some_and(|first| has_equal_that_does_well(first, peers));

    match ground {
        Ground::WorkersChanged if may_be_coincidence => {
            Some("its whole pool fails, which a commit could cause too")
        }
        Ground::SameFiles if may_be_a_variable => {
            Some("its whole pool fails, which the value of a passed variable could cause too")
        }
        _ => None,
    }
}

/// One flaky failure in a retry proves nothing. It takes several such runs, or a test that fails in another run too.
fn fails_on_same_files(bad: &[&Occasion], past: &[&Run]) -> bool {
    let failing_ids = BTreeSet::from_iter(bad.iter().map(|occasion| occasion.worker_id()));
    let passed_before = |occasion: &&Occasion| {
        let same_files = past.iter().filter(|run| run.has_inputs_of(&occasion.run.origin));
        let mut workers = same_files.flat_map(|run| workers_that_did_well(run, occasion));
        workers.any(|worker| failing_ids.contains(worker.worker_id.as_str()))
    };
    let on_same_files = Vec::from_iter(bad.iter().copied().filter(passed_before));

    let is_repeated = |occasion: &&Occasion| {
        let tests = BTreeSet::from_iter(occasion.failures.iter().map(|failure| failure.test));
        let mut in_other_runs =
            bad.iter().filter(|other| other.index != occasion.index).flat_map(|other| &other.failures);
        tests.is_empty() || in_other_runs.any(|failure| tests.contains(&failure.test))
    };
    runs_of(&on_same_files).len() >= MIN_RUNS || on_same_files.iter().any(is_repeated)
}

/// Whether a commit that breaks on one pool may merely have coincided with a restart of that pool.
///
/// That is ruled out if the pool has new labels or a new version, or if one of the `peers` is in it and does well. It is
/// unlikely if the pool seldom restarts, was in use minutes before, and the `bad` occasions are those of several commits.
pub(super) fn may_be_coincidence(bad: &[&Occasion], peers: &[&Occasion], runs: &[Run]) -> bool {
    let Some(first) = bad.first() else { return false };
    let earlier_parts = runs[..first.index].iter().flat_map(|run| run.parts.values());
    let of_pool = earlier_parts.filter(|part| are_equal(&part.worker, &first.part.worker));
    let earlier_processes = BTreeSet::from_iter(of_pool.clone().map(|part| process_of(&part.worker)));
    if earlier_processes.is_empty() || has_equal_that_does_well(first, peers) {
        return false;
    }

    let pool_size = BTreeSet::from_iter(bad.iter().map(|occasion| occasion.worker_id())).len();
    let restarts_often = earlier_processes.len() > MAX_RARE_STARTS * pool_size;

    // The new processes may have served a run before the affected tests came to them.
    let failing = BTreeSet::from_iter(bad.iter().map(|occasion| process_of(&occasion.part.worker)));
    let before_restart = of_pool.filter(|part| !failing.contains(&process_of(&part.worker)));
    let Some(last_used_ms) = before_restart.map(|part| part.ended_ms).max() else { return false };
    let was_idle = first.part.ended_ms > last_used_ms + MAX_ROLLOUT_MS;
    restarts_often || was_idle || !spans_several_commits(bad)
}

pub(super) fn spans_several_commits(occasions: &[&Occasion]) -> bool {
    BTreeSet::from_iter(occasions.iter().map(|occasion| occasion.run.origin.inputs)).len() >= MIN_RUNS
}

fn has_equal_that_does_well(bad: &Occasion, peers: &[&Occasion]) -> bool {
    peers.iter().any(|peer| !peer.is_bad && are_equal(&peer.part.worker, &bad.part.worker))
}

/// The workers that did well in `run` what went wrong on the `bad` occasion.
fn workers_that_did_well<'a>(run: &'a Run, bad: &Occasion) -> Vec<&'a WorkerSpec> {
    if bad.failures.is_empty() {
        return run.parts.values().filter(|part| part.has_results).map(|part| &*part.worker).collect();
    }
    bad.failures.iter().filter_map(|failure| Some(&*run.passes.get(&failure.test)?.worker)).collect()
}

/// Whether all bad `occasions` are one client's or one side branch's, while others went well.
pub(super) fn is_one_clients_problem(occasions: &[&Occasion]) -> bool {
    let Some(first) = occasions.iter().find(|occasion| occasion.is_bad) else { return false };
    let origin = &first.run.origin;
    let only_others_do_well = |is_own: &dyn Fn(&Run) -> bool| {
        let mut of_others = occasions.iter().filter(|occasion| !is_own(occasion.run)).peekable();
        of_others.peek().is_some() && of_others.all(|occasion| !occasion.is_bad)
    };

    let branch = &origin.provenance.branch;
    let is_of_its_branch = |run: &Run| run.origin.provenance.branch == *branch;
    only_others_do_well(&|run| run.has_client_of(origin))
        || (matches!(branch, Branch::Side(_)) && only_others_do_well(&is_of_its_branch))
}

/// Whether the worker's latest failed batches give a ground to hold it, even in a run that is still going on.
pub(super) fn allows_hold(runs: &Runs, worker_id: &str) -> bool {
    let runs = runs.all();
    let has_failed = |part: &Part| !part.failures.is_empty() || part.trouble().is_some();
    let Some(latest) = runs.iter().rposition(|run| run.parts.get(worker_id).is_some_and(has_failed)) else {
        return true;
    };

    let mut own = Vec::new();
    for (index, run) in
        runs[..=latest].iter().enumerate().filter(|(_, run)| run.has_project_of(&runs[latest].origin))
    {
        let Some(part) = run.parts.get(worker_id).filter(|part| part.has_results || has_failed(part)) else {
            continue;
        };
        let failures = Vec::from_iter(&part.failures);
        own.push(Occasion { failures, ..Occasion::new(index, run, part, has_failed(part)) });
    }
    let bad =
        Vec::from_iter(episode(&own, |occasion| occasion.is_bad).iter().filter(|occasion| occasion.is_bad));

    let own_part = &runs[latest].parts[worker_id];
    let fails_alike = |part: &Part| {
        let has_same_error =
            part.failures.iter().any(|failure| own_part.failures.iter().any(|it| it.shape == failure.shape));
        has_same_error || (part.trouble().is_some() && own_part.trouble().is_some())
    };

    // A new process that fails at once would empty the queue before its peers have a result. So they need none.
    let has_done_well =
        own.iter().any(|it| !it.is_bad && process_of(&it.part.worker) == process_of(&own_part.worker));
    let others = runs[latest].parts.values().filter(|part| part.worker.worker_id != worker_id);
    let compared =
        others.filter(|part| part.has_results || fails_alike(part) || (!has_done_well && part.is_useful()));
    let peers =
        Vec::from_iter(compared.map(|part| Occasion::new(latest, &runs[latest], part, fails_alike(part))));
    let peers = Vec::from_iter(&peers);

    let is_beyond_doubt =
        |ground| remaining_doubt(ground, may_be_coincidence(&bad, &peers, runs), &bad, &peers).is_none();
    stands_alone(&bad, &peers) || find(&bad, runs).is_some_and(is_beyond_doubt)
}

pub(super) fn are_equal(one: &WorkerSpec, other: &WorkerSpec) -> bool {
    pool_labels(one).eq(pool_labels(other)) && version_of(one) == version_of(other)
}

pub(super) fn version_of(worker: &WorkerSpec) -> Option<&str> {
    api::worker::version_of(worker.instance.as_deref()?)
}

/// The labels that a worker can have in common with others.
pub(super) fn pool_labels(worker: &WorkerSpec) -> impl Iterator<Item = (&String, &String)> {
    worker.labels.iter().filter(|(key, _)| *key != ID_LABEL)
}
