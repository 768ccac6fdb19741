//! Explains why pending tasks wait.
//!
//! Terms:
//!
//! - A pending task is *due* unless it waits for its retry time.
//! - A *demand* is what a task requires of its worker. A worker *fits* a demand if it would take such a task when idle.
//! - A worker is *running* if it is active or busy, as opposed to lost or draining, for example.
//! - A *limited* worker takes only the tasks that ask for one of its labels.
//! - A demand is *unmet* if no running worker fits it.
//! - Due tasks are *unplaceable* in two cases. Either their demand is unmet, or all running workers that fit have
//!   failed to start them, and they wait for a lost worker.
//!
//! Invariant: only references are copied under the machine's lock. Demands are compared with workers after the lock is
//! released, so that reports and metrics delay neither the applying of entries nor heartbeats.

use super::Machine;
use super::fleet::Fleet;
use super::queue::{Demand, NotStarted};
use super::workers::WorkerView;
use api::cluster::Unplaceable;
use api::past::StoppedWorkers;
use api::task::TaskState;
use api::work::MAX_NAMED_WORKERS;
use api::worker::{WorkerRecord, WorkerState, is_within_limit, misfit, wanted};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of different demands that are examined.
const MAX_DEMANDS: usize = 1_000;
/// A task that is cancelled unassigned after this time has waited in vain.
const IN_VAIN_MS: u64 = 10_000;
/// How long such a task counts, and how many of the newest cancelled tasks are searched for them.
const GIVEN_UP_MEMORY_MS: u64 = 30 * 60_000;
const MAX_GIVEN_UP: usize = 1_000;
/// The maximum number of groups of unplaceable tasks that are explained.
const MAX_UNPLACEABLE: usize = 20;
/// An explanation names the worker that comes closest to a demand. At most this many workers are compared for that.
const MAX_COMPARED: usize = 16;
/// The maximum number of demands that [`Waiting`] lists. The other demands are counted together.
const MAX_NAMED_DEMANDS: usize = 5;
/// The key under which those other demands are counted.
const OTHER_DEMANDS: &str = "other";

/// Pending tasks by what they wait for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Waiting {
    /// The longest time for which any task has been due.
    pub longest_ms: u64,
    /// Tasks whose demand is unmet.
    pub no_worker: u64,
    /// The tasks in `no_worker`, counted by the description of their demand.
    pub asked_for: BTreeMap<String, u64>,
    /// Tasks that wait for a free slot on a worker that could take them.
    pub free_slot: u64,
    /// Tasks that wait for the time of their next attempt.
    pub retry_time: u64,
    /// Tasks that wait for the end of maintenance.
    pub maintenance: u64,
}

/// The queue and the workers at one moment.
pub struct Backlog {
    /// The number of due tasks for each demand.
    due: BTreeMap<Arc<Demand>, u64>,
    /// Groups of due tasks that a worker has tried and could not start.
    not_started: Vec<NotStarted>,
    /// All registered workers. Empty if no task is due.
    workers: Vec<WorkerView>,
    /// A worker of each pool that was scaled down long ago.
    forgotten_workers: Vec<WorkerView>,
    /// The ids of the workers that are gone and have a replacement. Empty if no task is due.
    replaced: BTreeSet<String>,
    /// The number of pending tasks, due or not, without errands.
    pending: u64,
    /// The number of tasks that wait for their retry time.
    not_due: u64,
    longest_ms: u64,
    maintenance: bool,
    now_log_ms: u64,
    /// When the tasks were submitted that their users have lately cancelled after waiting in vain.
    given_up_since_ms: Vec<u64>,
}

impl Machine {
    /// Returns the backlog at the log time `now_log_ms`. If the last applied entry has a later time, that time is used.
    pub fn backlog(&self, now_log_ms: u64) -> Backlog {
        let now_log_ms = now_log_ms.max(self.log_ms);
        let due = self.queue.due_by_demand(now_log_ms, MAX_DEMANDS);
        Backlog {
            workers: if due.is_empty() { Vec::new() } else { self.worker_views() },
            given_up_since_ms: if due.is_empty() { Vec::new() } else { self.given_up_waits(now_log_ms) },
            forgotten_workers: self.past.stopped_pools.workers(),
            replaced: if due.is_empty() {
                BTreeSet::new()
            } else {
                self.past.replacements.replaced().clone()
            },
            due,
            not_started: self.queue.not_started().take(MAX_UNPLACEABLE).collect(),
            pending: (self.tasks.in_state(TaskState::Pending).len() as u64)
                .saturating_sub(self.queue.errands_len()),
            not_due: self.queue.not_due(now_log_ms),
            longest_ms: self
                .queue
                .waits_since_ms(now_log_ms)
                .map_or(0, |since| now_log_ms.saturating_sub(since)),
            maintenance: self.maintenance,
            now_log_ms,
        }
    }

    fn given_up_waits(&self, now_log_ms: u64) -> Vec<u64> {
        let cancelled = self.tasks.in_state(TaskState::Cancelled).iter().rev().take(MAX_GIVEN_UP);
        let given_up = cancelled.filter_map(|seq| self.tasks.get(*seq)).filter(|task| {
            let has_waited = task.attempt == 0 && task.ended_log_ms >= task.spec.created_log_ms + IN_VAIN_MS;
            has_waited && now_log_ms < task.ended_log_ms + GIVEN_UP_MEMORY_MS
        });
        given_up.map(|task| task.spec.created_log_ms).collect()
    }
}

impl Backlog {
    /// The unmet demands, each with its number of due tasks.
    fn unmet_demands(&self) -> impl Iterator<Item = (&Demand, u64)> {
        let running = Fleet::new(self.workers.iter().filter(is_running).map(|worker| &*worker.spec));
        self.due
            .iter()
            .map(|(demand, tasks)| (&**demand, *tasks))
            .filter(move |(demand, _)| running.find(demand).is_none())
    }

    /// Returns the groups of unplaceable tasks, each with an explanation.
    pub fn unplaceable(&self) -> Vec<Unplaceable> {
        let mut unplaceable = self.explain_unmet_demands();
        unplaceable
            .extend(self.not_started.iter().filter_map(|group| self.explain_wait_for_lost_worker(group)));
        unplaceable.truncate(MAX_UNPLACEABLE);
        unplaceable
    }

    /// Whether tasks are due, no worker is running, and no other registered worker fits a due task either.
    pub fn lacks_any_worker(&self) -> bool {
        if self.due.is_empty() || self.workers.iter().any(|worker| is_running(&worker)) {
            return false;
        }
        let known = Fleet::new(self.workers.iter().map(|worker| &*worker.spec));
        self.due.keys().all(|demand| known.find(demand).is_none())
    }

    /// The workers that are expected back. Limited workers come and go with their CI jobs, so nobody expects those, nor
    /// the ones that were replaced.
    fn absent_workers(&self) -> Vec<&WorkerView> {
        let is_replaced = |worker: &WorkerView| {
            worker.state == WorkerState::Lost && self.replaced.contains(&worker.spec.worker_id)
        };
        let is_absent =
            |worker: &&WorkerView| !is_running(worker) && !worker.spec.is_limited() && !is_replaced(worker);
        self.workers.iter().chain(&self.forgotten_workers).filter(is_absent).collect()
    }

    /// The ids of the lost workers that could run tasks which no running worker can.
    pub fn missed_workers(&self) -> Vec<String> {
        let mut lost = self.absent_workers();
        lost.retain(|worker| worker.state == WorkerState::Lost);
        if lost.is_empty() {
            return Vec::new();
        }

        let unmet = Vec::from_iter(self.unmet_demands().take(MAX_UNPLACEABLE));
        let missed =
            lost.iter().filter(|worker| unmet.iter().any(|(demand, _)| worker.spec.would_take(demand)));
        missed.take(MAX_NAMED_WORKERS).map(|worker| worker.spec.worker_id.clone()).collect()
    }

    /// Describes the tasks whose workers were all stopped in good order, if there are any.
    pub fn stopped_workers(&self) -> Option<StoppedWorkers> {
        let absent = self.absent_workers();
        if absent.is_empty() {
            return None;
        }

        let mut stopped = StoppedWorkers::default();
        let mut last_stop_ms = None;
        for (demand, tasks) in self.unmet_demands().take(MAX_UNPLACEABLE) {
            let mut fitting = absent.iter().filter(|worker| worker.spec.would_take(demand));
            let changed_ms = fitting.clone().map(|worker| worker.changed_log_ms).max();
            let are_all_stopped =
                fitting.all(|worker| matches!(worker.state, WorkerState::Stopped | WorkerState::Draining));
            if changed_ms.is_some() && are_all_stopped {
                stopped.waiting += tasks;
                last_stop_ms = last_stop_ms.max(changed_ms);
            }
        }

        // Users who give up and try again must not restart the wait.
        let last_stop_ms = last_stop_ms?;
        let first_given_up_ms = self.given_up_since_ms.iter().filter(|at_ms| **at_ms >= last_stop_ms).min();
        let needed_ms = first_given_up_ms.map_or(0, |at_ms| self.now_log_ms.saturating_sub(*at_ms));

        let since_stop_ms = self.now_log_ms.saturating_sub(last_stop_ms);
        stopped.waited_ms = self.longest_ms.max(needed_ms).min(since_stop_ms);
        stopped.idle_ms = since_stop_ms - stopped.waited_ms;
        Some(stopped)
    }

    /// Explains that the tasks wait for a lost worker. That is the case if every running worker that fits has tried
    /// them, and a lost worker that fits has not. Otherwise returns `None`.
    fn explain_wait_for_lost_worker(&self, group: &NotStarted) -> Option<Unplaceable> {
        let fitting = || self.workers.iter().filter(|worker| worker.spec.would_take(&group.demand));
        let has_tried = |worker: &WorkerView| group.tried.iter().any(|id| **id == *worker.spec.worker_id);

        // If no running worker fits, the demand is unmet, and `explain_unmet_demands` covers these tasks.
        let running = fitting().find(is_running)?;
        if !fitting().filter(is_running).all(has_tried) {
            return None;
        }

        let lost = fitting().find(|worker| worker.state == WorkerState::Lost && !has_tried(worker))?;
        let why = format!(
            "worker {} could not run them, so they wait for worker {}, which is lost",
            running.spec.worker_id, lost.spec.worker_id
        );
        Some(Unplaceable { tasks: group.tasks, why })
    }

    /// Explains, for each unmet demand, why no running worker fits it.
    fn explain_unmet_demands(&self) -> Vec<Unplaceable> {
        let unmet: Vec<_> = self.unmet_demands().take(MAX_UNPLACEABLE).collect();
        if unmet.is_empty() {
            return Vec::new();
        }

        let mut not_running: Vec<_> = self.workers.iter().filter(|worker| !is_running(worker)).collect();
        not_running.sort_by_key(|worker| std::cmp::Reverse(worker.registered_wall_ms));
        let not_running_fleet = Fleet::new(not_running.iter().map(|worker| &*worker.spec));
        let compared = self.workers_to_compare();

        let mut explained = Vec::new();
        for (demand, tasks) in unmet {
            // A worker that fits but is not running is the best explanation, so `misfit` is given only that worker. It
            // then returns a sentence such as "no running worker has X; w1 has, but is lost".
            let why = match not_running_fleet.find(demand) {
                Some(position) => {
                    misfit(&demand.kind, &demand.requirements(), &[not_running[position].record()])
                }
                None => why_none_fits(demand, &compared),
            };
            if let Some(why) = why {
                explained.push(Unplaceable { tasks, why });
            }
        }
        explained
    }

    /// Returns up to `MAX_COMPARED` running workers, among which an explanation looks for the closest to a demand.
    fn workers_to_compare(&self) -> Vec<WorkerRecord> {
        // Limited workers come last, so that they are the first to be left out.
        let mut running: Vec<_> = self.workers.iter().filter(is_running).collect();
        running.sort_by_key(|worker| worker.spec.is_limited());
        if self.workers.len() <= MAX_COMPARED {
            return running.into_iter().map(WorkerView::record).collect();
        }

        // There are too many workers. Of those that differ only in id and host, take just the first.
        let mut kinds_seen = BTreeSet::new();
        let mut compared = Vec::new();
        for worker in running {
            let is_new_kind = kinds_seen.insert(worker.spec.kind());
            if is_new_kind {
                compared.push(worker.record());
            }
            if compared.len() == MAX_COMPARED {
                break;
            }
        }
        compared
    }

    /// Why pending tasks wait, and for how long.
    pub fn waiting(&self) -> Waiting {
        let mut waiting = Waiting { longest_ms: self.longest_ms, ..Waiting::default() };
        if self.maintenance {
            return Waiting { maintenance: self.pending, ..waiting };
        }

        for (demand, tasks) in self.unmet_demands() {
            let description = wanted(&demand.kind, &demand.requirements());
            let is_named =
                waiting.asked_for.len() < MAX_NAMED_DEMANDS || waiting.asked_for.contains_key(&description);
            let key = if is_named { description } else { OTHER_DEMANDS.to_owned() };
            *waiting.asked_for.entry(key).or_default() += tasks;
            waiting.no_worker += tasks;
        }

        // Every other due task waits for a free slot.
        let free_slot = self.pending.saturating_sub(self.not_due + waiting.no_worker);
        Waiting { retry_time: self.not_due, free_slot, ..waiting }
    }
}

/// Explains why no running worker fits the demand. Workers that are limited to other tasks are not compared: such a
/// worker may have all that the demand asks for, so naming it as the closest would explain nothing.
fn why_none_fits(demand: &Demand, running: &[WorkerRecord]) -> Option<String> {
    let requirements = demand.requirements();
    let within_limit = running.iter().filter(|worker| is_within_limit(&demand.labels, &worker.labels));
    let candidates: Vec<WorkerRecord> = within_limit.cloned().collect();

    if candidates.is_empty() && !running.is_empty() {
        let asked_for = wanted(&demand.kind, &requirements);
        return Some(format!("no worker takes {asked_for}: every running worker is limited to other tasks"));
    }
    misfit(&demand.kind, &requirements, &candidates)
}

fn is_running(worker: &&WorkerView) -> bool {
    matches!(worker.state, WorkerState::Active | WorkerState::Busy)
}
