//! Tells a fault of the workers from a commit that breaks on them. The failures look alike, so only the past can,
//! or a peer of the same kind.

use super::rule::MIN_RUNS;
use super::runs::{Part, Run, Runs};
use super::symptoms::{Occasion, runs_of};
use crate::command::WorkerSpec;
use api::worker::ID_LABEL;
use std::collections::BTreeSet;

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
    /// One worker has been broken from its start, while another of its pool does well.
    SingledOut,
}

impl Ground {
    pub(super) fn in_words(self) -> &'static str {
        match self {
            Ground::SameFiles => "The same files passed there before",
            Ground::WorkersChanged => "This began after a start or restart of each affected worker",
            Ground::SingledOut => "It has failed them since it started, and no other worker has",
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

/// Whether one of the `peers` is in the pool of the worker with the `bad` occasions, and does well. Any difference in
/// labels may be what a commit breaks on, such as the lack of a GPU.
///
/// Among workers that are all new, a flaky session fixture always hits a new one. So a single run counts only beside a
/// peer that has run the project's tests before.
pub(super) fn is_singled_out(bad: &[&Occasion], peers: &[&Occasion], runs: &[Run]) -> bool {
    let Some(first) = bad.first() else { return false };
    let past = runs[..first.index].iter().filter(|run| run.has_project_of(&first.run.origin));
    let served = past.flat_map(|run| run.parts.values()).filter(|part| part.has_results);
    let established = BTreeSet::from_iter(served.map(|part| process_of(&part.worker)));
    let has_failed_again = runs_of(bad).len() > 1;

    peers.iter().any(|peer| {
        let can_vouch = has_failed_again || established.contains(&process_of(&peer.part.worker));
        can_vouch && !peer.is_bad && are_equal(&peer.part.worker, &first.part.worker)
    })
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

pub(super) fn has_equal_that_does_well(bad: &Occasion, peers: &[&Occasion]) -> bool {
    peers.iter().any(|peer| !peer.is_bad && are_equal(&peer.part.worker, &bad.part.worker))
}

/// The workers that did well in `run` what went wrong on the `bad` occasion.
fn workers_that_did_well<'a>(run: &'a Run, bad: &Occasion) -> Vec<&'a WorkerSpec> {
    if bad.failures.is_empty() {
        return run.parts.values().filter(|part| part.has_results).map(|part| &*part.worker).collect();
    }
    bad.failures.iter().filter_map(|failure| Some(&*run.passes.get(&failure.test)?.worker)).collect()
}

/// Whether all bad `occasions` are one client's, while another client's went well.
pub(super) fn is_one_clients_problem(occasions: &[&Occasion]) -> bool {
    let Some(first) = occasions.iter().find(|occasion| occasion.is_bad) else { return false };
    let mut of_others = occasions.iter().filter(|it| !it.run.has_client_of(&first.run.origin)).peekable();
    of_others.peek().is_some() && of_others.all(|occasion| !occasion.is_bad)
}

/// Whether the worker is unchanged, fails on new files, and does no worse than the rest of its pool.
pub(super) fn may_be_the_commit(runs: &Runs, worker: &WorkerSpec) -> bool {
    let runs = runs.all();
    let has_failed = |part: &Part| !part.failures.is_empty() || part.trouble().is_some();
    let fails_in = |run: &Run| run.parts.get(&worker.worker_id).is_some_and(has_failed);
    let Some(index) = runs.iter().rposition(fails_in) else { return false };
    let latest = &runs[index];

    let is_own_clean_part =
        |part: &Part| part.has_results && !has_failed(part) && process_of(&part.worker) == process_of(worker);
    let clean_runs = Vec::from_iter(runs[..index].iter().filter(|run| {
        run.has_project_of(&latest.origin) && run.parts.get(&worker.worker_id).is_some_and(is_own_clean_part)
    }));
    if clean_runs.is_empty() || clean_runs.iter().any(|run| run.has_inputs_of(&latest.origin)) {
        return false;
    }

    // A commit can't single out one of several equal workers.
    let is_equal =
        |part: &&Part| part.worker.worker_id != worker.worker_id && are_equal(&part.worker, worker);
    let equals = Vec::from_iter(latest.parts.values().filter(is_equal));
    let own = &latest.parts[&worker.worker_id];
    let fails_alike = |part: &&Part| {
        let has_same_error =
            part.failures.iter().any(|failure| own.failures.iter().any(|it| it.shape == failure.shape));
        has_same_error || (part.trouble().is_some() && own.trouble().is_some())
    };
    !equals.iter().any(|part| part.has_results) || equals.iter().any(fails_alike)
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
