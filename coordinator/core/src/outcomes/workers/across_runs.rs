//! Finds the smallest group of workers that explains a symptom of test runs, by comparing groups with their peers.

use super::Suspect;
use crate::command::WorkerSpec;
use crate::outcomes::grounds::{self, Ground, pool_labels, process_of, version_of};
use crate::outcomes::provenance::{is_private, runs_with_shared_failures};
use crate::outcomes::rule::{MANY_TESTS, MIN_RUNS, Tally, episode};
use crate::outcomes::symptoms::{self, Occasion, Symptom, quote_error, runs_of, tally};
use api::outcome::{Harm, Outcome, Scope, Setback};
use api::work::MAX_NAMED_WORKERS;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A comparison covers at most this many of a group's latest runs.
const COMPARED_RUNS: usize = 20;
/// The most labels, hosts and versions that are tried as groups.
const MAX_GROUPS: usize = 16;
/// Every flaky test is compared after every run, so a difference between workers must be this unlikely by chance.
const TESTS_DIFFER_BELOW: f64 = 1e-6;
/// A worker fails a large share of its tests if it fails one in this many.
const MIN_FAILED_ONE_IN: u64 = 4;
/// A dead worker answers nothing until it is declared lost, which takes less than this.
const UNANSWERED_MS: u64 = api::worker::WORKER_LOST_MS + 5_000;

/// The workers that explain a symptom.
pub(super) struct Finding {
    pub(super) setback: Setback,
    /// Empty unless the setback is a fault.
    pub(super) suspects: BTreeMap<String, Suspect>,
    members: BTreeSet<String>,
    /// These two are kept for as long as the finding lasts, because the runs that show them are forgotten in time.
    ground: Option<Ground>,
    may_be_coincidence: bool,
    /// Whether it rests on too few runs to be kept. It then ends as soon as another worker has the error too.
    is_provisional: bool,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Group<'a> {
    Label(&'a str, &'a str),
    Host(&'a str),
    Version(&'a str),
    Named(BTreeSet<&'a str>),
}

impl Group<'_> {
    fn has(&self, worker: &WorkerSpec) -> bool {
        match self {
            Group::Label(key, value) => worker.labels.get(*key).is_some_and(|own| own == value),
            Group::Host(host) => worker.host.as_deref() == Some(host),
            Group::Version(version) => version_of(worker) == Some(version),
            Group::Named(ids) => ids.contains(worker.worker_id.as_str()),
        }
    }
}

/// The current episode of each present worker that has one, by worker id.
type Episodes<'a> = BTreeMap<&'a str, Vec<&'a Occasion<'a>>>;

/// A group's occasions and those of its peers, in the latest runs of the group's episode.
struct Comparison<'a> {
    group: Group<'a>,
    own: Vec<&'a Occasion<'a>>,
    peers: Vec<&'a Occasion<'a>>,
}

/// `earlier` is what the previous judgement found for this symptom.
pub(super) fn find(
    symptom: &Symptom,
    present: &BTreeSet<String>,
    earlier: Option<&Finding>,
) -> Option<Finding> {
    let earlier = earlier.filter(|finding| !finding.is_provisional);
    let episodes = episodes(symptom, present);
    let comparisons = candidates(symptom, &episodes).into_iter().filter_map(|group| compare(symptom, group));
    let best = comparisons.filter(|comparison| comparison.meets_rule(symptom)).min_by_key(|comparison| {
        let own = tally(&comparison.own);
        (Reverse(own.failed), own.total)
    });

    // A finding ends when its workers recover or leave, and not when the comparison gets less clear.
    let comparison = best.or_else(|| {
        let members = &earlier?.members;
        compare(symptom, Group::Named(episodes.keys().copied().filter(|id| members.contains(*id)).collect()))
    })?;

    let mut members = episodes;
    members.retain(|_, episode| episode.last().is_some_and(|last| comparison.group.has(&last.part.worker)));
    conclude(symptom, &comparison, &members, earlier)
}

fn episodes<'a>(symptom: &'a Symptom<'a>, present: &BTreeSet<String>) -> Episodes<'a> {
    let mut by_worker = Episodes::new();
    for occasion in symptom.occasions.iter().filter(|occasion| present.contains(occasion.worker_id())) {
        let series = by_worker.entry(occasion.worker_id()).or_default();
        // A restart may be the repair, so one good run after it is enough.
        let is_restarted = series
            .last()
            .is_some_and(|last| process_of(&last.part.worker) != process_of(&occasion.part.worker));
        if is_restarted && !occasion.is_bad {
            series.clear();
        }
        series.push(occasion);
    }

    by_worker.retain(|_, series| {
        *series = episode(series, |occasion| occasion.is_bad).to_vec();
        !series.is_empty()
    });
    by_worker
}

/// The groups that are worth comparing. "All workers that have failed" is none: it would look bad for any flaky test.
fn candidates<'a>(symptom: &'a Symptom<'a>, episodes: &Episodes<'a>) -> Vec<Group<'a>> {
    let mut sizes: BTreeMap<Group, usize> = BTreeMap::new();
    for last in episodes.values().filter_map(|episode| episode.last()) {
        let worker = &last.part.worker;
        let labels = pool_labels(worker).map(|(key, value)| Group::Label(key, value));
        let host = worker.host.as_deref().map(Group::Host);
        let version = version_of(worker).map(Group::Version);
        for group in labels.chain(host).chain(version) {
            *sizes.entry(group).or_default() += 1;
        }
    }
    let mut shared = Vec::from_iter(sizes.into_iter().filter(|(_, size)| *size > 1));
    shared.sort_by_key(|(_, size)| Reverse(*size));
    let mut groups = Vec::from_iter(shared.into_iter().take(MAX_GROUPS).map(|(group, _)| group));

    let repeats = |episode: &[&Occasion]| tally(episode).failed >= MIN_RUNS && tally(episode).fails_half();
    let repeating = episodes.iter().filter(|(_, episode)| repeats(episode));
    groups.push(Group::Named(repeating.map(|(id, _)| *id).collect()));

    // If only one worker has failed, a single run may be enough.
    if episodes.len() == 1 {
        groups.push(Group::Named(episodes.keys().copied().collect()));
    }

    // The workers that have started since the symptom began may share an image, even without a label for it.
    if let Some(onset) = episodes.values().map(|episode| episode[0].index).min() {
        let earlier_parts = symptom.runs[..onset].iter().flat_map(|run| run.parts.values());
        let old = BTreeSet::from_iter(earlier_parts.map(|part| process_of(&part.worker)));
        let new =
            symptom.occasions.iter().filter(|occasion| !old.contains(&process_of(&occasion.part.worker)));
        groups.push(Group::Named(new.map(Occasion::worker_id).collect()));
    }
    groups
}

/// Returns `None` if the group has no current episode.
fn compare<'a>(symptom: &'a Symptom<'a>, group: Group<'a>) -> Option<Comparison<'a>> {
    let of_group =
        Vec::from_iter(symptom.occasions.iter().filter(|occasion| group.has(&occasion.part.worker)));
    let by_run = Vec::from_iter(of_group.chunk_by(|a, b| a.index == b.index));
    let current = episode(&by_run, |occasions| tally(occasions).failed > 0);
    let own = current[current.len().saturating_sub(COMPARED_RUNS)..].concat();

    let since = own.first()?.index;
    let is_peers = |occasion: &&Occasion| occasion.index >= since && !group.has(&occasion.part.worker);
    let peers = symptom.occasions.iter().filter(is_peers).collect();
    Some(Comparison { group, own, peers })
}

impl Comparison<'_> {
    fn meets_rule(&self, symptom: &Symptom) -> bool {
        if self.is_broken_from_start(symptom) {
            return true;
        }

        let disputed = Vec::from_iter(self.own.iter().copied().filter(|occasion| occasion.is_disputed));
        let good_on_peers = BTreeSet::from_iter(self.peers.iter().filter(|it| !it.is_bad).map(|it| it.index));
        let bad_here = BTreeSet::from_iter(self.own.iter().filter(|it| it.is_bad).map(|it| it.index));
        let differs_in_enough_runs = bad_here.intersection(&good_on_peers).count() >= MIN_RUNS;
        if disputed.is_empty()
            || !differs_in_enough_runs
            || !tally(&self.own).is_far_worse_than(tally(&self.peers))
        {
            return false;
        }

        match symptom.outcome {
            Outcome::Failed | Outcome::Skipped => self.rules_out_flakiness(symptom),
            Outcome::Unanswered => {
                disputed.iter().any(|later| later.part.ended_ms >= disputed[0].part.ended_ms + UNANSWERED_MS)
            }
            _ => true,
        }
    }

    /// Whether the group is the one worker that has ever had this error, has had it since its start, and stands out
    /// within a single run. A worker with a good past needs several runs, because a flaky fixture looks the same.
    fn is_broken_from_start(&self, symptom: &Symptom) -> bool {
        let Some(first) = self.own.first() else { return false };
        let mut of_group_or_bad =
            self.own.iter().copied().chain(symptom.occasions.iter().filter(|it| it.is_bad));

        symptom.outcome == Outcome::Failed
            && of_group_or_bad.all(|occasion| occasion.worker_id() == first.worker_id())
            && tally(&self.own).fails_half()
            && grounds::is_bad_from_start(first, &self.peers, symptom.runs)
            && self.own.iter().copied().any(stands_out_in_its_run)
    }

    fn rules_out_flakiness(&self, symptom: &Symptom) -> bool {
        // Reruns avoid the first worker. A test that always needs a second try would make that worker look bad.
        let fails_reruns =
            self.own.iter().flat_map(|occasion| &occasion.failures).any(|failure| failure.is_rerun);
        let peers_pass_at_once = self.peers.iter().any(|occasion| occasion.passed_first_try);

        // Tests that share a flaky fixture fail together, so the runs must differ as well as the single results.
        let outside = symptom.occasions.iter().filter(|occasion| !self.group.has(&occasion.part.worker));
        (fails_reruns || peers_pass_at_once)
            && tally(&self.own).is_unusual_for(tally(&Vec::from_iter(outside)))
            && test_results(&self.own).chance_beside(test_results(&self.peers)) < TESTS_DIFFER_BELOW
    }
}

/// Whether the worker failed many tests and most of its share, unlike the run's other workers, and a rerun passed on one
/// of those. One such rerun is enough, because a run with many failures reruns only the first of each error.
fn stands_out_in_its_run(occasion: &Occasion) -> bool {
    let Occasion { run, part, .. } = *occasion;
    let failed = occasion.failures.iter().filter(|failure| !failure.is_rerun).count();
    if !occasion.is_disputed || failed < MANY_TESTS {
        return false;
    }

    let is_own = |worker: &WorkerSpec| worker.worker_id == part.worker.worker_id;
    let peers = run.parts.values().filter(|other| !is_own(&other.worker));
    let peers_failures = Vec::from_iter(peers.flat_map(|other| &other.failures));
    let has_cleared_a_peers_failure = peers_failures
        .iter()
        .any(|failure| run.passes.get(&failure.test).is_some_and(|pass| is_own(&pass.worker)));

    // Only first tries are compared, or tests that always need a second try would speak against their first worker.
    let first_passes = run.passes.values().filter(|pass| !pass.is_rerun);
    let passed_here = first_passes.clone().filter(|pass| is_own(&pass.worker)).count();
    let passed_elsewhere = first_passes.count() - passed_here;
    let failed_elsewhere = peers_failures.iter().filter(|failure| !failure.is_rerun).count();

    let own = Tally { failed, total: failed + passed_here };
    let others = Tally { failed: failed_elsewhere, total: failed_elsewhere + passed_elsewhere };
    !has_cleared_a_peers_failure
        && own.is_far_worse_than(others)
        && own.chance_beside(others) < TESTS_DIFFER_BELOW
}

fn test_results(occasions: &[&Occasion]) -> Tally {
    let failed = occasions.iter().map(|occasion| occasion.failures.len()).sum();
    let passed: usize = occasions.iter().map(|occasion| occasion.passes).sum();
    Tally { failed, total: failed + passed }
}

/// Decides whether the `members` of the compared group are at fault. Returns `None` if there are none.
fn conclude(
    symptom: &Symptom,
    comparison: &Comparison,
    members: &Episodes,
    earlier: Option<&Finding>,
) -> Option<Finding> {
    let mut bad = Vec::from_iter(members.values().flatten().copied().filter(|occasion| occasion.is_bad));
    bad.sort_by_key(|occasion| occasion.index);
    if bad.is_empty() {
        return None;
    }

    let outcome = symptom.outcome;
    let has_same_members = |earlier: &&Finding| members.keys().all(|id| earlier.members.contains(*id));
    let earlier_ground = earlier.filter(has_same_members).and_then(|earlier| earlier.ground);
    let is_broken_from_start = comparison.is_broken_from_start(symptom);
    let is_singled_out = (is_broken_from_start || fails_much_of_its_work(&bad))
        && grounds::is_singled_out(&bad, &comparison.peers, symptom.runs);
    let ground = earlier_ground
        .max(grounds::find(&bad, symptom.runs))
        .or(is_singled_out.then_some(Ground::SingledOut));
    let may_be_coincidence = earlier.is_some_and(|earlier| earlier.may_be_coincidence)
        || grounds::may_be_coincidence(&bad, &comparison.peers, symptom.runs);

    let is_fault = match outcome {
        Outcome::Overdue => false,
        Outcome::Skipped if ground == Some(Ground::WorkersChanged) && may_be_coincidence => false,
        _ if grounds::is_one_clients_problem(&comparison.own) => false,
        // The project's code has not run yet.
        Outcome::NotStarted | Outcome::Unanswered => true,
        _ => ground.is_some(),
    };

    let mut setback = symptoms::setback(Scope::Workers, outcome, &bad, symptom.runs);
    setback.is_fault = is_fault;
    setback.harm = harm_of(symptom, &bad);
    setback.names = members.keys().take(MAX_NAMED_WORKERS).map(|id| (*id).to_owned()).collect();
    setback.evidence = describe(outcome, &comparison.own, comparison, ground);
    if members.len() > MAX_NAMED_WORKERS {
        setback.evidence.insert_str(0, &format!("({} in all) ", members.len()));
    }

    let why_not_held = match outcome {
        // Such a worker spoils no verdict, and each run's question shows at no cost whether it has recovered.
        Outcome::NotStarted | Outcome::Declined => {
            Some("each run asks it first, and leaves it out if it fails")
        }
        Outcome::Skipped => Some("a commit could have asked for the skips"),
        Outcome::Unanswered => None,
        _ => ground
            .and_then(|ground| grounds::remaining_doubt(ground, may_be_coincidence, &bad, &comparison.peers)),
    };

    let mut suspects = BTreeMap::new();
    if is_fault {
        for (worker_id, episode) in members {
            let failure_times =
                episode.iter().filter(|occasion| occasion.is_bad).map(|it| it.part.last_bad_ms);
            let suspect = Suspect {
                why_not_held,
                is_confirmed: why_not_held.is_none() || outcome == Outcome::NotStarted,
                evidence: format!("it {}", describe(outcome, episode, comparison, ground)),
                failures: tally(episode).failed as u32,
                spoiled_run_ms: failure_times.max(),
                // A batch would only be lost on a worker that picks up no tasks.
                is_tried_with_tests: outcome != Outcome::Unanswered,
            };
            suspects.insert((*worker_id).to_owned(), suspect);
        }
    }
    Some(Finding {
        setback,
        suspects,
        members: members.keys().map(|id| (*id).to_owned()).collect(),
        ground,
        may_be_coincidence,
        is_provisional: is_broken_from_start && runs_of(&bad).len() < MIN_RUNS,
    })
}

/// Workers with equal labels may still differ, and a commit can break a few tests on one of them. So being singled out
/// counts against a worker with a good past only if many tests fail, and a large share.
fn fails_much_of_its_work(bad: &[&Occasion]) -> bool {
    let failures = || bad.iter().flat_map(|occasion| &occasion.failures).filter(|failure| !failure.is_rerun);
    let tests = BTreeSet::from_iter(failures().map(|failure| failure.test));
    let all_results: u64 = bad.iter().map(|occasion| occasion.part.timed_tests).sum();

    let gives_no_results = all_results == 0;
    gives_no_results
        || (tests.len() >= MANY_TESTS && MIN_FAILED_ONE_IN * failures().count() as u64 >= all_results)
}

/// Workers that have been of no use in three runs are shared harm, whoever is to blame.
fn harm_of(symptom: &Symptom, bad: &[&Occasion]) -> Harm {
    let spoiled = if symptom.outcome == Outcome::Failed {
        let failures = bad.iter().flat_map(|it| it.failures.iter().map(|failure| (it.index, *failure)));
        runs_with_shared_failures(failures, |index| &symptom.runs[index])
    } else {
        // A worker that skips tests or is slow is still of use, as long as it gives results that hold.
        let is_useless = |occasion: &&&Occasion| {
            let is_slow = symptom.outcome == Outcome::Overdue;
            let misses_deadlines = is_slow && !occasion.failures.is_empty();
            let may_still_deliver = is_slow && occasion.run.end.is_none();
            misses_deadlines || (!occasion.part.has_results && !may_still_deliver)
        };
        bad.iter().filter(is_useless).map(|occasion| occasion.index).collect()
    };

    let is_shared = !is_private(spoiled.iter().map(|index| &symptom.runs[*index].origin.provenance));
    if is_shared && spoiled.len() >= MIN_RUNS { Harm::Shared } else { Harm::Limited }
}

/// Words the `occasions` of one or more workers, as a text that follows their names.
fn describe(
    outcome: Outcome,
    occasions: &[&Occasion],
    comparison: &Comparison,
    ground: Option<Ground>,
) -> String {
    let bad = Vec::from_iter(occasions.iter().copied().filter(|occasion| occasion.is_bad));
    let what = match outcome {
        Outcome::Failed => "failed tests that pass on other workers",
        Outcome::Skipped => "skipped tests that pass on other workers",
        Outcome::NotStarted => "could not prepare or start what other workers ran",
        Outcome::Declined => "declined a project that ran there before",
        Outcome::Unanswered => "sent heartbeats but did not pick up tasks",
        Outcome::Overdue => "took at least three times as long as before, and as other workers,",
        _ => "gave no result for tests that other workers ran",
    };
    let mut text = format!(
        "{what} in {} of {} runs{}",
        runs_of(&bad).len(),
        runs_of(occasions).len(),
        quote_error(&bad)
    );

    match comparison.group {
        Group::Label(key, value) => text += &format!(". The affected workers have the label {key}={value}"),
        Group::Host(host) => text += &format!(". The affected workers are on the host {host}"),
        Group::Version(version) => text += &format!(". The affected workers run version {version}"),
        Group::Named(_) => {}
    }
    if let Some(ground) = ground {
        text += &format!(". {}", ground.in_words());
    }
    if let Some(first) = bad.first() {
        text += &format!(". See run {}", first.run.id);
    }
    text
}
