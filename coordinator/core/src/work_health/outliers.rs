//! Finds the workers that do worse than their peers on similar tasks.
//!
//! Tasks are of the same *kind* if they have the same [`Likeness`]. A *peer* is another worker, and a *streak* is a
//! series of consecutive failures. A *charge* is the evidence against a worker.
//!
//! Failures alone prove nothing: a broken commit fails everywhere, and a flaky test can fail anywhere. So Fisher's
//! exact test compares a worker's results with its peers' results for the same kinds of task in the same period. Even
//! so, a series of broken tasks may land on the only free worker. A charge is therefore *confirmed* only if peers
//! passed tasks from the middle of that series. Any other charge is a *suspicion*, which trial tasks settle.

use super::records::{Charge, Likeness, Record, Records, Sample, likeness};
use crate::machine::Survey;
use crate::machine::survey::{Grade, SurveyedWorker};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The fewest failures that can lead to a charge.
const MIN_FAILURES: usize = 5;
/// Time-outs and crashes cost more and come slower, so fewer suffice.
const MIN_SLOW_FAILURES: usize = 3;
/// A worker must fail at least half of its tasks, and this many times as often as its peers.
const RATE_FACTOR: usize = 4;
/// A worker is suspected if the probability that it failed so often by chance is below this value.
const SUSPECT_BELOW: f64 = 1e-4;
/// A charge can be confirmed without trials if that probability is below this value.
const CONFIRM_BELOW: f64 = 1e-7;
/// To confirm a charge, peers must have passed this many tasks that lie between the worker's failed tasks.
const MIN_INTERLEAVED_PASSES: usize = 3;
/// A task is far longer than another if it takes this many times as long.
const FAR_LONGER: u64 = 20;
/// A worker with this many quick failures can be suspected before any peer has a result.
const MIN_QUICK_FAILURES: usize = 10;
/// The shortest time that a peer's task must have run to show that those failures were too quick.
const OUTLAST_MS: u64 = 1_000;
/// A worker's tasks may be hanging if the worker has shown no activity for this long.
const HANG_MS: u64 = 30_000;
/// To show a hang, peers must have passed this many tasks since the worker got its oldest running task.
const MIN_PASSES_BESIDE_HANG: usize = 10;
/// The peers that one comparison consults for each kind of task.
const MAX_PEERS: usize = 16;

/// A worker, or all workers of a host.
type Group<'a> = [&'a Arc<str>];

/// The results of all workers, with indexes for finding a worker's peers.
struct Comparison<'a> {
    records: &'a Records,
    survey: &'a Survey,
    /// The workers that have results for each kind of task. Built only if there is a suspect.
    finishers: OnceCell<BTreeMap<Likeness, Vec<&'a Arc<str>>>>,
    /// For each kind of task, the workers whose oldest running task is of that kind, and when that task was assigned.
    runners: OnceCell<BTreeMap<Likeness, Vec<(&'a str, u64)>>>,
}

/// Returns a charge for each worker that fails or hangs more than its peers, by worker id.
pub(super) fn find(records: &Records, survey: &Survey) -> BTreeMap<Arc<str>, Charge> {
    let comparison = Comparison { records, survey, finishers: OnceCell::new(), runners: OnceCell::new() };
    let mut charges = BTreeMap::new();
    let mut hosts: BTreeMap<&str, Vec<&Arc<str>>> = BTreeMap::new();
    for (id, worker) in &survey.workers {
        let failing = records.get(id).and_then(|record| comparison.failing_worker(id, record));
        charges.extend(
            failing.or_else(|| comparison.hanging(id, worker)).map(|charge| (Arc::clone(id), charge)),
        );
        if let Some(host) = &worker.spec.host {
            hosts.entry(host).or_default().push(id);
        }
    }

    // A host's charge applies to each of its workers, unless the worker passed its last task or has its own charge.
    for (host, workers) in hosts.iter().filter(|(_, workers)| workers.len() > 1) {
        let Some(charge) = comparison.failing_host(host, workers) else { continue };
        for id in workers {
            if records.get(*id).and_then(|record| record.samples.back()).is_none_or(Sample::failed) {
                charges.entry(Arc::clone(id)).or_insert_with(|| charge.clone());
            }
        }
    }
    charges
}

impl<'a> Comparison<'a> {
    /// Returns the first charge that one of three checks finds. The first two judge the worker's current streak.
    fn failing_worker(&self, id: &Arc<str>, record: &Record) -> Option<Charge> {
        if record.has_recovered() {
            return None;
        }
        let streak: Vec<_> = record.samples.iter().rev().take_while(|sample| sample.failed()).collect();
        let charge = self
            .compare_with_peers(&[id], &streak)
            .or_else(|| self.failing_at_once(id, &streak))
            .or_else(|| self.failing_some_kinds(id, record))?;
        let evidence = format!("it {}; see task {}", charge.evidence, record.last_failed_task.as_ref()?);
        Some(Charge { evidence, ..charge })
    }

    /// Judges a worker's results since its first failure, for the kinds of task that it has failed.
    fn failing_some_kinds(&self, id: &Arc<str>, record: &Record) -> Option<Charge> {
        let failures = record.samples.iter().filter(|sample| sample.failed());
        let failed_kinds: BTreeSet<_> = failures.map(|sample| sample.like).collect();
        let since_first = record.samples.iter().skip_while(|sample| !sample.failed());
        let results: Vec<_> = since_first.filter(|sample| failed_kinds.contains(&sample.like)).collect();
        self.compare_with_peers(&[id], &results)
    }

    /// Judges the past and present workers of a host together, because each may have too few results of its own.
    /// A failure counts only if it came after the last pass on the host, and after the last hold there ended.
    fn failing_host(&self, host: &str, workers: &Group) -> Option<Charge> {
        let records = || workers.iter().filter_map(|id| self.records.get(*id));
        // At least two workers must have failed their last task.
        records().filter(|record| record.samples.back().is_some_and(Sample::failed)).nth(1)?;
        let samples = || records().flat_map(|record| &record.samples);
        let passes = samples().filter(|sample| !sample.failed()).map(|sample| sample.ended_ms);
        let last_good_ms = passes.chain(records().map(|record| record.released_ms)).max()?;
        let mut streak: Vec<_> = samples().filter(|sample| sample.ended_ms > last_good_ms).collect();
        streak.sort_by_key(|sample| sample.ended_ms);
        streak.dedup_by(|later, earlier| later.was_lost_with(earlier));
        let charge = self.compare_with_peers(workers, &streak)?;
        let evidence = format!("the workers on host {host} {}", charge.evidence);
        Some(Charge { evidence, confirmed: false, ..charge })
    }

    /// Compares the results `own` of a group with those of its peers, and returns a charge if they are clearly worse.
    fn compare_with_peers(&self, group: &Group, own: &[&Sample]) -> Option<Charge> {
        let are_slow = own.iter().all(|sample| sample.grade != Grade::Failed);
        let min_failures = if are_slow { MIN_SLOW_FAILURES } else { MIN_FAILURES };
        // Return early if there are fewer than `min_failures` failures.
        own.iter().filter(|sample| sample.failed()).nth(min_failures - 1)?;

        let since_ms = own.iter().map(|sample| sample.assigned_ms).min()?;
        let mut peers =
            self.results_of_peers(group, &own.iter().map(|sample| sample.like).collect(), since_ms);
        // A peer that has stopped passing anything may be bad too, and must not cover for this worker.
        peers.retain(|results| {
            results.iter().rev().take_while(|sample| sample.failed()).count() < MIN_FAILURES
        });
        let peers = peers.concat();

        // Only the kinds of task that some peer has passed can count against the group.
        let passes = || peers.iter().filter(|sample| !sample.failed());
        let passable: BTreeSet<_> = passes().map(|sample| sample.like).collect();
        let own: Vec<_> = own.iter().filter(|sample| passable.contains(&sample.like)).collect();
        let failures = || own.iter().filter(|sample| sample.failed());
        let failed = failures().count();
        let passed = passes().count();
        let peers_failed = peers.len() - passed;

        // The failure rates of the group and its peers are compared by cross-multiplying.
        let has_few_failures = failed < min_failures || 2 * failed < own.len();
        if has_few_failures || failed * peers.len() < RATE_FACTOR * peers_failed * own.len() {
            return None;
        }

        let chance = chance_of(failed, own.len(), peers_failed, peers.len());
        // Count the tasks that peers passed between the first and the last task that the group failed.
        let failed_seqs =
            failures().map(|sample| sample.seq).min()?..=failures().map(|sample| sample.seq).max()?;
        let interleaved = passes().filter(|sample| failed_seqs.contains(&sample.seq)).count();
        let verb = [(Grade::TimedOut, "timed out on"), (Grade::Lost, "went down during")]
            .into_iter()
            .find(|(grade, _)| failures().all(|sample| sample.grade == *grade))
            .map_or("failed", |(_, verb)| verb);

        // A worker that is broken for only some tasks passes its trials, and is then suspected again. So a charge needs
        // no further trials once two holds of the worker have ended recently.
        let is_relapse = group
            .iter()
            .all(|id| self.records.get(*id).is_some_and(|it| it.recent_releases(self.survey.now_ms) >= 2));
        // Reboots make a worker lose tasks too, so only a long series of losses needs no trial.
        let is_certain =
            chance < CONFIRM_BELOW && failed >= 2 * min_failures && interleaved >= MIN_INTERLEAVED_PASSES;
        // Tasks are assigned in turn, so if every fourth task is broken, all of those can land on the same worker. A
        // charge therefore needs trials unless the worker fails at least three quarters of its tasks.
        let fails_nearly_all = 4 * failed >= 3 * own.len();

        (chance < SUSPECT_BELOW).then(|| Charge {
            evidence: format!(
                "{verb} {failed} of {} recent tasks, while other workers passed {passed} of {} like them",
                own.len(),
                peers.len()
            ),
            failures: failed as u32,
            confirmed: fails_nearly_all
                && (is_certain || is_relapse && interleaved >= MIN_INTERLEAVED_PASSES),
        })
    }

    /// Catches a worker that would empty the queue before its peers finish their first task.
    fn failing_at_once(&self, id: &Arc<str>, streak: &[&Sample]) -> Option<Charge> {
        let like = streak.first()?.like;
        let mut own: Vec<_> = streak.iter().filter(|sample| sample.like == like).collect();
        if own.len() < MIN_QUICK_FAILURES {
            return None;
        }

        own.sort_by_key(|sample| sample.took_ms());
        let long_ms = own[own.len() / 2].took_ms().saturating_mul(FAR_LONGER).max(OUTLAST_MS);
        let since_ms = own.iter().map(|sample| sample.assigned_ms).min()?.saturating_sub(OUTLAST_MS);
        let outlasts = |started_ms: u64| started_ms >= since_ms && self.age_ms(started_ms) >= long_ms;
        // The worker is suspected only if no peer has failed such a task, and a peer's task has run far longer.
        let no_peer_failed =
            !self.results_of_peers(&[id], &[like].into(), since_ms).concat().into_iter().any(Sample::failed);
        (no_peer_failed && self.starts_of_peers(id, like).any(outlasts)).then(|| Charge {
            evidence: format!(
                "failed {} tasks at once, while tasks like them keep running on other workers",
                own.len()
            ),
            failures: own.len() as u32,
            confirmed: false,
        })
    }

    /// Catches a busy worker that finishes nothing while its peers pass like tasks quickly. Long jobs look the same
    /// until they end, so this is never more than a suspicion.
    fn hanging(&self, id: &Arc<str>, worker: &SurveyedWorker) -> Option<Charge> {
        let oldest = worker.oldest.as_ref()?;
        let newest = worker.newest.as_ref()?;
        let quiet_ms = self.age_ms(worker.last_activity_ms()?);
        let was_released = self.records.get(id).is_some_and(|record| record.released_ms > oldest.assigned_ms);
        // The worker must have been quiet for long, with all slots in use and at least two tasks running. Tasks that it
        // got before its last hold ended don't count against it.
        if quiet_ms < HANG_MS || was_released || worker.running < worker.spec.slots.max(2) {
            return None;
        }

        let like = likeness(&newest.task);
        let peers = self.results_of_peers(&[id], &[like].into(), oldest.assigned_ms).concat();
        let passed = peers.iter().filter(|sample| !sample.failed()).count();
        let slowest_ms = peers.iter().map(|sample| sample.took_ms()).max()?;
        // There is no charge if a peer has run such a task for long while it still finishes other tasks. That peer
        // works, so tasks of this kind can simply be long.
        let is_long_elsewhere =
            self.runners().get(&like)?.iter().take(MAX_PEERS).any(|(peer, started_ms)| {
                let ended_ms = self.survey.workers.get(*peer).map_or(0, |peer| peer.form.last_ended_ms);
                self.age_ms(*started_ms) > quiet_ms / 2 && self.age_ms(ended_ms) < quiet_ms / 2
            });

        (passed >= MIN_PASSES_BESIDE_HANG && quiet_ms / FAR_LONGER > slowest_ms && !is_long_elsewhere).then(|| Charge {
            evidence: format!(
                "it finished none of its {} tasks in {} s, while other workers passed {passed} like them within {} s each; see task {}",
                worker.running,
                quiet_ms / 1_000,
                slowest_ms.div_ceil(1_000),
                oldest.task.spec.id
            ),
            failures: 0,
            confirmed: false,
        })
    }

    fn age_ms(&self, log_ms: u64) -> u64 {
        self.survey.now_ms.saturating_sub(log_ms)
    }

    /// Returns each peer's results for the tasks of these kinds that were assigned at `since_ms` or later. Leaves out
    /// peers under an automatic hold, and peers whose record has dropped a streak from that period.
    fn results_of_peers(
        &self,
        group: &Group,
        kinds: &BTreeSet<Likeness>,
        since_ms: u64,
    ) -> Vec<Vec<&'a Sample>> {
        let finishers = self.finishers.get_or_init(|| {
            let is_held =
                |id: &str| self.survey.workers.get(id).is_some_and(|worker| worker.trials.is_some());
            let mut records: Vec<_> = self.records.iter().filter(|(id, _)| !is_held(id)).collect();
            // Only `MAX_PEERS` peers are consulted, so the workers with the most recent pass come first. Otherwise a
            // worker on a large, bad host might be compared only with the other workers of that host.
            records.sort_by_cached_key(|(_, record)| {
                record.samples.iter().rfind(|it| !it.failed()).map(|it| it.ended_ms)
            });
            let mut finishers: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (id, record) in records.into_iter().rev() {
                for like in BTreeSet::from_iter(record.samples.iter().map(|sample| sample.like)) {
                    finishers.entry(like).or_default().push(id);
                }
            }
            finishers
        });

        let of_kinds = kinds.iter().filter_map(|like| finishers.get(like));
        let peers: BTreeSet<_> =
            of_kinds.flat_map(|ids| ids.iter().filter(|id| !group.contains(id)).take(MAX_PEERS)).collect();
        let counts = |sample: &&Sample| sample.assigned_ms >= since_ms && kinds.contains(&sample.like);
        (peers.into_iter().filter_map(|id| self.records.get(*id)))
            .filter(|record| record.forgot_failures_ms < Some(since_ms))
            .map(|record| record.samples.iter().filter(counts).collect())
            .collect()
    }

    /// Returns the field `runners`, which the first call builds.
    fn runners(&self) -> &BTreeMap<Likeness, Vec<(&'a str, u64)>> {
        self.runners.get_or_init(|| {
            let mut runners: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (id, worker) in &self.survey.workers {
                if let Some(oldest) = &worker.oldest {
                    runners.entry(likeness(&oldest.task)).or_default().push((&**id, oldest.assigned_ms));
                }
            }
            runners
        })
    }

    /// When the peers started the tasks of this kind that they still run. A peer that had to fetch files for its task is
    /// left out, because the task's age then says nothing about how long it runs.
    fn starts_of_peers(&self, id: &str, like: Likeness) -> impl Iterator<Item = u64> {
        let has_prepared_since = |peer: &str, started_ms: u64| {
            self.survey.workers.get(peer).is_some_and(|worker| worker.preparing_ms > started_ms)
        };
        let runners = self.runners().get(&like).into_iter().flatten();
        let peers =
            runners.filter(move |(peer, started_ms)| *peer != id && !has_prepared_since(peer, *started_ms));
        peers.take(MAX_PEERS).map(|(_, started_ms)| *started_ms)
    }
}

/// The chance that at least `failed` of all failures fall on a worker's `own` tasks, if workers make no difference.
fn chance_of(failed: usize, own: usize, peers_failed: usize, peers: usize) -> f64 {
    let ln_choose = |n: usize, k: usize| (0..k).map(|i| ((n - i) as f64 / (k - i) as f64).ln()).sum::<f64>();
    let failures = failed + peers_failed;
    let all = ln_choose(own + peers, failures);
    (failed..=own.min(failures))
        .map(|k| (ln_choose(own, k) + ln_choose(peers, failures - k) - all).exp())
        .sum()
}
