//! Finds the workers whose latest attempts went worse than their peers' on similar tasks, be they shell tasks or batches.
//!
//! Only tasks of the same *kind* are compared (see [`TaskKind`]). A *streak* is a series of consecutive failures, and a
//! *charge* is the evidence against a worker.
//!
//! Failures alone prove nothing: a broken commit fails everywhere, and a flaky test can fail anywhere. So Fisher's
//! exact test compares a worker's results with its peers' results for the same kinds of task in the same period. Even
//! so, a series of broken tasks may land on the only free worker. A charge is therefore *confirmed* only if peers
//! passed tasks from the middle of that series. Any other charge is a *suspicion*, which the trials settle.

use super::records::{Record, Records, Sample};
use super::{Evidence, Suspect};
use crate::machine::Survey;
use crate::machine::survey::{Grade, SurveyedWorker, TaskKind};
use crate::outcomes::grounds;
use crate::outcomes::hangs::Hangs;
use crate::outcomes::recent::Recent;
use crate::outcomes::rule::{Tally, UNUSUAL_BELOW};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The fewest failures that can lead to a charge.
const MIN_FAILURES: usize = 5;
/// Time-outs and crashes cost more and come slower, so fewer suffice.
const MIN_SLOW_FAILURES: usize = 3;
/// A charge can be confirmed without trials if the probability of its failures by chance is below this value.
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

/// The ids of the workers that are judged together: one worker, or all workers of a host.
type Group<'a> = [&'a Arc<str>];

/// The results of all workers, with two indexes for finding a worker's peers. Most reviews find no worker with enough
/// failures to compare, so each index is built only by the first call of the method of the same name.
struct Comparison<'a> {
    records: &'a Records,
    survey: &'a Survey,
    recent: &'a Recent,
    hangs: &'a Hangs,
    workers_with_results: OnceCell<BTreeMap<TaskKind, Vec<&'a Arc<str>>>>,
    running_tasks: OnceCell<BTreeMap<TaskKind, Vec<RunningTask<'a>>>>,
}

/// The oldest task that a worker is running.
struct RunningTask<'a> {
    worker_id: &'a str,
    assigned_ms: u64,
}

fn tally(results: &[&Sample]) -> Tally {
    Tally::count(results.iter().map(|sample| sample.failed()))
}

/// Returns a charge for each worker that fails or hangs more than its peers, by worker id.
pub(super) fn find(records: &Records, evidence: Evidence) -> BTreeMap<Arc<str>, Suspect> {
    let Evidence { survey, runs, recent, hangs } = evidence;
    let comparison = Comparison {
        records,
        survey,
        recent,
        hangs,
        workers_with_results: OnceCell::new(),
        running_tasks: OnceCell::new(),
    };
    let mut charges = BTreeMap::new();
    let mut hosts: BTreeMap<&str, Vec<&Arc<str>>> = BTreeMap::new();
    for (id, worker) in &survey.workers {
        let failing = records.get(id).and_then(|record| comparison.failing_worker(id, record));
        if let Some(charge) = failing.or_else(|| comparison.hanging(id, worker)) {
            charges.insert(Arc::clone(id), charge);
        }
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

    // Holding the pool on which a commit fails would turn its runs green.
    charges.retain(|id, charge| {
        let fails_tests =
            charge.failures > 0 && records.get(id).is_some_and(|record| record.last_failed_in_tests);
        !fails_tests || grounds::allows_hold(runs, id)
    });
    charges
}

impl<'a> Comparison<'a> {
    /// Returns the first charge that one of three checks finds. The first two judge the worker's current streak.
    fn failing_worker(&self, id: &Arc<str>, record: &Record) -> Option<Suspect> {
        if record.has_recovered() {
            return None;
        }
        let streak: Vec<_> = record.samples.iter().rev().take_while(|sample| sample.failed()).collect();
        let charge = self
            .compare_with_peers(&[id], &streak)
            .or_else(|| self.failing_at_once(id, &streak))
            .or_else(|| self.failing_some_kinds(id, record))?;

        let mut evidence = format!("it {}; see task {}", charge.evidence, record.last_failed_task.as_ref()?);
        if let Some(error) = self.recent.last_error(id) {
            evidence += &format!(". Its last error was \"{error}\"");
        }
        Some(Suspect { evidence, ..charge })
    }

    /// Judges a worker's results since its first failure, for the kinds of task that it has failed.
    fn failing_some_kinds(&self, id: &Arc<str>, record: &Record) -> Option<Suspect> {
        let failures = record.samples.iter().filter(|sample| sample.failed());
        let failed_kinds: BTreeSet<_> = failures.map(|sample| sample.kind).collect();
        let since_first = record.samples.iter().skip_while(|sample| !sample.failed());
        let results: Vec<_> = since_first.filter(|sample| failed_kinds.contains(&sample.kind)).collect();
        self.compare_with_peers(&[id], &results)
    }

    /// Judges the past and present workers of a host together, because each may have too few results of its own. At
    /// least two of them must have failed their last task.
    fn failing_host(&self, host: &str, workers: &Group) -> Option<Suspect> {
        let records = || workers.iter().filter_map(|id| self.records.get(*id));
        let failing_workers = records().filter(|record| record.samples.back().is_some_and(Sample::failed));
        if failing_workers.count() < 2 {
            return None;
        }

        // A failure counts only if it came after the last pass on the host, and after the last hold there ended.
        let samples = || records().flat_map(|record| &record.samples);
        let pass_times = samples().filter(|sample| !sample.failed()).map(|sample| sample.ended_ms);
        let last_good_ms = pass_times.chain(records().map(|record| record.released_ms)).max()?;
        let mut streak: Vec<_> = samples().filter(|sample| sample.ended_ms > last_good_ms).collect();
        streak.sort_by_key(|sample| sample.ended_ms);
        streak.dedup_by(|later, earlier| later.was_lost_with(earlier));

        let charge = self.compare_with_peers(workers, &streak)?;
        let evidence = format!("the workers on host {host} {}", charge.evidence);
        Some(Suspect { evidence, is_confirmed: false, ..charge })
    }

    /// Compares a group's `results` with those of its peers, and returns a charge if they are clearly worse.
    fn compare_with_peers(&self, group: &Group, results: &[&Sample]) -> Option<Suspect> {
        let min_failures = failures_needed(results);
        if tally(results).failed < min_failures {
            return None;
        }

        // Only the kinds of task that some peer has passed can count against the group.
        let peer_results = self.comparable_results(group, results)?;
        let peer_passes = peer_results.iter().filter(|sample| !sample.failed());
        let passed_kinds: BTreeSet<_> = peer_passes.map(|sample| sample.kind).collect();
        let own_results: Vec<&Sample> =
            results.iter().copied().filter(|sample| passed_kinds.contains(&sample.kind)).collect();

        let own = tally(&own_results);
        let peers = tally(&peer_results);
        if own.failed < min_failures || !own.is_far_worse_than(peers) {
            return None;
        }
        let chance = own.chance_beside(peers);
        if chance >= UNUSUAL_BELOW {
            return None;
        }

        // Reboots make a worker lose tasks too. So the failures are conclusive only if there are twice as many as a
        // suspicion needs.
        let is_conclusive = chance < CONFIRM_BELOW && own.failed >= 2 * min_failures;
        let is_confirmed =
            tasks_are_not_to_blame(&own_results, &peer_results) && (is_conclusive || self.is_relapse(group));

        let verb = failure_verb(&own_results);
        let failed = own.failed;
        let passed = peers.passed();
        Some(Suspect {
            evidence: format!(
                "{verb} {failed} of {} recent tasks, while other workers passed {passed} of {} like them",
                own.total, peers.total
            ),
            failures: failed as u32,
            is_confirmed,
            ..Suspect::default()
        })
    }

    /// Returns the peers' results for the same kinds of task and the same period as the group's `results`. Returns
    /// `None` if the group has no results.
    fn comparable_results(&self, group: &Group, results: &[&Sample]) -> Option<Vec<&'a Sample>> {
        let since_ms = results.iter().map(|sample| sample.assigned_ms).min()?;
        let kinds: BTreeSet<_> = results.iter().map(|sample| sample.kind).collect();
        let mut by_peer = self.results_of_peers(group, &kinds, since_ms);

        // A peer that has stopped passing anything may be bad too, and must not cover for this group.
        by_peer.retain(|samples| {
            let streak = samples.iter().rev().take_while(|sample| sample.failed());
            streak.count() < MIN_FAILURES
        });
        Some(by_peer.concat())
    }

    /// Whether every worker of the group has recently been released from two holds.
    ///
    /// A worker that is broken for only some tasks passes its trials, is released, and is then suspected again. Further
    /// trials would settle nothing.
    fn is_relapse(&self, group: &Group) -> bool {
        let was_released_twice = |record: &Record| record.recent_releases(self.survey.now_ms) >= 2;
        group.iter().all(|id| self.records.get(*id).is_some_and(was_released_twice))
    }

    /// Catches a worker that would empty the queue before its peers finish their first task. Only the kind of task
    /// that the worker failed last is examined. `streak` has the newest failure first.
    fn failing_at_once(&self, id: &Arc<str>, streak: &[&Sample]) -> Option<Suspect> {
        let kind = streak.first()?.kind;
        let mut failures: Vec<_> = streak.iter().filter(|sample| sample.kind == kind).collect();
        if failures.len() < MIN_QUICK_FAILURES {
            return None;
        }

        // If a peer has failed such a task in the same period, the tasks may be to blame.
        let since_ms = failures.iter().map(|sample| sample.assigned_ms).min()?.saturating_sub(OUTLAST_MS);
        let peer_results = self.results_of_peers(&[id], &[kind].into(), since_ms).concat();
        if tally(&peer_results).failed > 0 {
            return None;
        }

        // Some peer must have been running such a task for far longer than the worker takes to fail one.
        failures.sort_by_key(|sample| sample.took_ms());
        let median_ms = failures[failures.len() / 2].took_ms();
        let far_longer_ms = median_ms.saturating_mul(FAR_LONGER).max(OUTLAST_MS);
        let outlasts = |started_ms: u64| started_ms >= since_ms && self.age_ms(started_ms) >= far_longer_ms;
        if !self.starts_of_peers(id, kind).any(outlasts) {
            return None;
        }

        Some(Suspect {
            evidence: format!(
                "failed {} tasks at once, while tasks like them keep running on other workers",
                failures.len()
            ),
            failures: failures.len() as u32,
            ..Suspect::default()
        })
    }

    /// Catches a busy worker that finishes nothing while its peers quickly pass tasks of the same kind. Long tasks look
    /// the same until they end, so this is never more than a suspicion.
    fn hanging(&self, id: &Arc<str>, worker: &SurveyedWorker) -> Option<Suspect> {
        let oldest = worker.oldest.as_ref()?;
        let newest = worker.newest.as_ref()?;
        let quiet_ms = self.age_ms(worker.last_activity_ms()?);
        let was_released = self.records.get(id).is_some_and(|record| record.released_ms > oldest.assigned_ms);
        // The worker must have been quiet for long, with all slots in use and at least two tasks running. Tasks that it
        // got before its last hold ended don't count against it.
        if quiet_ms < HANG_MS || was_released || worker.running < worker.spec.slots.max(2) {
            return None;
        }

        let kind = newest.kind;
        let peer_results = self.results_of_peers(&[id], &[kind].into(), oldest.assigned_ms).concat();
        let passed = tally(&peer_results).passed();
        let slowest_ms = peer_results.iter().map(|sample| sample.took_ms()).max()?;
        let peers_are_quick = passed >= MIN_PASSES_BESIDE_HANG && quiet_ms / FAR_LONGER > slowest_ms;

        let running = self.running_tasks().get(&kind)?;
        let can_be_long = running.iter().take(MAX_PEERS).any(|task| self.is_merely_long(task, quiet_ms / 2));
        if !peers_are_quick || can_be_long || self.hangs.is_shared(id, self.survey.now_ms) {
            return None;
        }

        Some(Suspect {
            evidence: format!(
                "it finished none of its {} tasks in {} s, while other workers passed {passed} like them within {} s each; see task {}",
                worker.running,
                quiet_ms / 1_000,
                slowest_ms.div_ceil(1_000),
                oldest.task.id
            ),
            failures: 0,
            ..Suspect::default()
        })
    }

    /// Whether `task` has run for more than `period_ms`, although its worker has finished another task within that
    /// period. That worker does not hang, so tasks of this kind can simply be long.
    fn is_merely_long(&self, task: &RunningTask, period_ms: u64) -> bool {
        let worker = self.survey.workers.get(task.worker_id);
        let last_ended_ms = worker.map_or(0, |worker| worker.form.last_ended_ms);
        self.age_ms(task.assigned_ms) > period_ms && self.age_ms(last_ended_ms) < period_ms
    }

    fn age_ms(&self, log_ms: u64) -> u64 {
        self.survey.now_ms.saturating_sub(log_ms)
    }

    /// Returns each peer's results for the tasks of these kinds that were assigned at `since_ms` or later. Leaves out
    /// peers under an automatic hold, and peers whose record has dropped a streak from that period.
    fn results_of_peers(
        &self,
        group: &Group,
        kinds: &BTreeSet<TaskKind>,
        since_ms: u64,
    ) -> Vec<Vec<&'a Sample>> {
        let workers_with_results = self.workers_with_results();
        let by_kind = kinds.iter().filter_map(|kind| workers_with_results.get(kind));
        let peers: BTreeSet<_> =
            by_kind.flat_map(|ids| ids.iter().filter(|id| !group.contains(id)).take(MAX_PEERS)).collect();

        let counts = |sample: &&Sample| sample.assigned_ms >= since_ms && kinds.contains(&sample.kind);
        let peer_records = peers.into_iter().filter_map(|id| self.records.get(*id));
        peer_records
            .filter(|record| record.forgot_failures_ms.is_none_or(|forgot_ms| forgot_ms < since_ms))
            .map(|record| record.samples.iter().filter(counts).collect())
            .collect()
    }

    /// For each kind of task, the workers that have results for it and are not under an automatic hold.
    ///
    /// The worker with the most recent pass comes first, because only `MAX_PEERS` peers are consulted. Otherwise a
    /// worker on a large, bad host might be compared only with the other workers of that host.
    fn workers_with_results(&self) -> &BTreeMap<TaskKind, Vec<&'a Arc<str>>> {
        self.workers_with_results.get_or_init(|| {
            let is_held =
                |id: &str| self.survey.workers.get(id).is_some_and(|worker| worker.trials.is_some());
            let mut records: Vec<_> = self.records.iter().filter(|(id, _)| !is_held(id)).collect();
            records.sort_by_cached_key(|(_, record)| {
                let last_pass = record.samples.iter().rfind(|sample| !sample.failed());
                last_pass.map(|sample| sample.ended_ms)
            });

            let mut by_kind: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (id, record) in records.into_iter().rev() {
                for kind in BTreeSet::from_iter(record.samples.iter().map(|sample| sample.kind)) {
                    by_kind.entry(kind).or_default().push(id);
                }
            }
            by_kind
        })
    }

    /// The oldest running task of each worker, grouped by kind.
    fn running_tasks(&self) -> &BTreeMap<TaskKind, Vec<RunningTask<'a>>> {
        self.running_tasks.get_or_init(|| {
            let mut by_kind: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (id, worker) in &self.survey.workers {
                if let Some(oldest) = &worker.oldest {
                    let task = RunningTask { worker_id: id, assigned_ms: oldest.assigned_ms };
                    by_kind.entry(oldest.kind).or_default().push(task);
                }
            }
            by_kind
        })
    }

    /// When the peers started the tasks of this kind that they still run. A peer that had to fetch files for its task is
    /// left out, because the task's age then says nothing about how long it runs.
    fn starts_of_peers(&self, id: &str, kind: TaskKind) -> impl Iterator<Item = u64> {
        let has_prepared_since = |peer: &str, started_ms: u64| {
            self.survey.workers.get(peer).is_some_and(|worker| worker.preparing_ms > started_ms)
        };
        let running = self.running_tasks().get(&kind).into_iter().flatten();
        let of_peers = running.filter(move |task| {
            task.worker_id != id && !has_prepared_since(task.worker_id, task.assigned_ms)
        });
        of_peers.take(MAX_PEERS).map(|task| task.assigned_ms)
    }
}

/// How many failures a charge needs. Fewer suffice if all failures among `results` are time-outs or crashes.
fn failures_needed(results: &[&Sample]) -> usize {
    let has_plain_failure = results.iter().any(|sample| sample.grade == Grade::Failed);
    if has_plain_failure { MIN_FAILURES } else { MIN_SLOW_FAILURES }
}

/// Whether the results rule out that the group merely happened to get the broken tasks.
fn tasks_are_not_to_blame(own_results: &[&Sample], peer_results: &[&Sample]) -> bool {
    // Tasks are assigned in turn, so if every fourth task is broken, all of those can land on the same worker. The
    // group must therefore fail at least three quarters of its tasks.
    let own = tally(own_results);
    let fails_nearly_all = 4 * own.failed >= 3 * own.total;

    // A series of broken tasks can land on the only free worker. So peers must have passed tasks whose numbers lie
    // between the first and the last task that the group failed.
    let failed_seqs = || own_results.iter().filter(|sample| sample.failed()).map(|sample| sample.seq);
    let Some(first) = failed_seqs().min() else { return false };
    let Some(last) = failed_seqs().max() else { return false };
    let peer_passes = peer_results.iter().filter(|sample| !sample.failed());
    let interleaved_passes = peer_passes.filter(|sample| (first..=last).contains(&sample.seq)).count();

    fails_nearly_all && interleaved_passes >= MIN_INTERLEAVED_PASSES
}

/// The verb that describes all failures among `results` in a charge's evidence.
fn failure_verb(results: &[&Sample]) -> &'static str {
    let failures = || results.iter().filter(|sample| sample.failed());
    if failures().all(|sample| sample.grade == Grade::TimedOut) {
        "timed out on"
    } else if failures().all(|sample| sample.grade == Grade::Lost) {
        "went down during"
    } else {
        "failed"
    }
}
