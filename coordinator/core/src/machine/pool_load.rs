//! Measures each pool's use of slots, and sorts the waiting tasks by whether more slots would help them.
//!
//! The terms are those of [`super::backlog`] and [`api::pool`].
//!
//! Invariant: only references are copied under the machine's lock. Demands are compared with workers afterwards.

use super::Machine;
use super::fleet::Fleet;
use super::queue::Demand;
use super::workers::WorkerView;
use api::pool::{PoolLoad, Pools, WaitingTasks};
use api::worker::{WorkerState, wanted};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of different demands that are examined.
const MAX_DEMANDS: usize = 1_000;
/// For this long after a task has ended, its worker's free slots may only be waiting for their next assignment.
const TURNOVER_MS: u64 = 2_000;
/// A pool can be full although one in this many slots is idle, for example on a worker that is about to be declared lost.
const SLOTS_PER_IDLE_SLOT: u64 = 10;

/// The workers and the due tasks at one moment.
pub struct PoolSurvey {
    workers: Vec<WorkerView>,
    /// The ids of the lost workers that have a replacement.
    replaced: BTreeSet<String>,
    /// The ids of the workers that have ended a task within `TURNOVER_MS`.
    in_turnover: BTreeSet<Arc<str>>,
    due: Vec<DueTasks>,
    maintenance: bool,
}

/// The due tasks that have one demand.
struct DueTasks {
    demand: Arc<Demand>,
    tasks: u64,
    longest_ms: u64,
}

/// The workers of one pool, by whether they could start a task now.
struct Members<'a> {
    name: &'a str,
    with_free_slot: Fleet<'a>,
    full: Fleet<'a>,
    out_of_service: Fleet<'a>,
    /// The workers of `with_free_slot`, in its order.
    free_workers: Vec<&'a WorkerView>,
    free_slots: u64,
    /// Whether nearly all slots have a task, or are between two tasks.
    is_saturated: bool,
}

impl Machine {
    /// Returns the workers and the due tasks at the log time `now_log_ms`.
    pub fn pool_survey(&self, now_log_ms: u64) -> PoolSurvey {
        let now_log_ms = now_log_ms.max(self.log_ms);
        let with_wait = |(demand, tasks): (Arc<Demand>, u64)| {
            let oldest =
                self.queue.first_of_each_priority(&demand).into_iter().filter_map(|seq| self.tasks.get(seq));
            let since_ms = oldest.map(|task| task.ready_at_ms).min().unwrap_or(now_log_ms);
            DueTasks { demand, tasks, longest_ms: now_log_ms.saturating_sub(since_ms) }
        };
        let due = if self.maintenance {
            BTreeMap::new()
        } else {
            self.queue.due_by_demand(now_log_ms, MAX_DEMANDS)
        };

        let is_lost =
            |id: &&String| self.worker(id).is_some_and(|worker| worker.state() == WorkerState::Lost);
        let has_just_ended = |ended_ms: u64| ended_ms > 0 && now_log_ms < ended_ms + TURNOVER_MS;
        let in_turnover = self.workers.values().filter(|worker| has_just_ended(worker.form.last_ended_ms));
        PoolSurvey {
            in_turnover: in_turnover.map(|worker| Arc::clone(&worker.id)).collect(),
            workers: self.worker_views(),
            replaced: self.past.replacements.replaced().iter().filter(is_lost).cloned().collect(),
            due: due.into_iter().map(with_wait).collect(),
            maintenance: self.maintenance,
        }
    }
}

impl PoolSurvey {
    /// The load of each pool.
    pub fn pools(&self) -> Pools {
        let mut pools = Pools::default();
        pools.maintenance = self.maintenance;
        pools.replaced_workers.clone_from(&self.replaced);

        let names = api::pool::names(self.workers.iter().map(|worker| &worker.spec.labels));
        let mut by_pool: BTreeMap<&str, Vec<&WorkerView>> = BTreeMap::new();
        for (name, worker) in names.iter().zip(&self.workers) {
            by_pool.entry(name.as_str()).or_default().push(worker);
        }

        for (name, workers) in &by_pool {
            let load = pools.pools.entry((*name).to_owned()).or_default();
            for worker in workers {
                let is_replaced = self.replaced.contains(&worker.spec.worker_id);
                load.add_worker(worker.state, worker.spec.slots, worker.running, is_replaced);
                pools.total.add_worker(worker.state, worker.spec.slots, worker.running, is_replaced);
            }
        }

        let members = Vec::from_iter(
            by_pool.iter().map(|(name, workers)| Members::new(name, workers, &self.in_turnover)),
        );
        for due in &self.due {
            add_waiting_tasks(&mut pools, &members, due);
        }
        pools
    }
}

impl<'a> Members<'a> {
    fn new(name: &'a str, workers: &[&'a WorkerView], in_turnover: &BTreeSet<Arc<str>>) -> Self {
        let fleet = |states: &[WorkerState]| {
            let chosen = workers.iter().copied().filter(|worker| states.contains(&worker.state));
            Fleet::new(chosen.map(|worker| &*worker.spec))
        };
        let absent = [WorkerState::Held, WorkerState::Lost, WorkerState::Draining, WorkerState::Stopped];

        let mut free_workers = Vec::new();
        let mut slots = 0;
        let mut free_slots = 0;
        let mut idle_slots = 0;
        for worker in workers.iter().copied().filter(|worker| !absent.contains(&worker.state)) {
            slots += u64::from(worker.spec.slots);
            if worker.state == WorkerState::Active {
                let free = u64::from(worker.spec.slots.saturating_sub(worker.running));
                free_workers.push(worker);
                free_slots += free;
                if !in_turnover.contains(worker.spec.worker_id.as_str()) {
                    idle_slots += free;
                }
            }
        }

        Members {
            name,
            with_free_slot: fleet(&[WorkerState::Active]),
            full: fleet(&[WorkerState::Busy]),
            out_of_service: fleet(&absent),
            free_workers,
            free_slots,
            is_saturated: idle_slots * SLOTS_PER_IDLE_SLOT <= slots,
        }
    }

    /// Whether a free slot is of use to these tasks, or something other than slots holds them back.
    ///
    /// A full pool of short tasks always has a few slots between two tasks. Those don't count if more tasks wait.
    fn has_room_for(&self, due: &'a DueTasks) -> bool {
        let Some(position) = self.with_free_slot.find(&due.demand) else { return false };
        let worker = &self.free_workers[position].spec;

        let runs_out_before_slots = |(name, amount): (&String, &u64)| {
            let offered = worker.resources.get(name).copied().unwrap_or(0);
            offered < amount.saturating_mul(u64::from(worker.slots))
        };
        !self.is_saturated
            || due.tasks <= self.free_slots
            || due.demand.resources.iter().any(runs_out_before_slots)
    }
}

/// Counts the tasks in the pools that they wait for.
fn add_waiting_tasks<'a>(pools: &mut Pools, members: &[Members<'a>], due: &'a DueTasks) {
    let demand = &*due.demand;

    // A pool without a fitting worker in service is to blame only if no other pool has one.
    let mut awaited = Vec::from_iter(members.iter().filter(|pool| pool.has_room_for(due)));
    let fits_free_slot = !awaited.is_empty();
    if awaited.is_empty() {
        let fits = |pool: &&Members<'a>| {
            pool.full.find(demand).is_some() || pool.with_free_slot.find(demand).is_some()
        };
        awaited.extend(members.iter().filter(fits));
    }
    if awaited.is_empty() {
        awaited.extend(members.iter().filter(|pool| pool.out_of_service.find(demand).is_some()));
    }
    if awaited.is_empty() {
        due.add_to(&mut pools.unmet);
        return;
    }

    // A new worker would not take a task that asks for others by their ids.
    let spurns_free_slot = demand.names_workers() && awaited.iter().any(|pool| !pool.is_saturated);
    let add_to_load = |load: &mut PoolLoad| {
        if fits_free_slot || spurns_free_slot {
            due.add_to(&mut load.waiting_otherwise);
        } else {
            due.add_to(&mut load.waiting_for_slot);
        }
    };
    add_to_load(&mut pools.total);
    for pool in awaited {
        add_to_load(pools.pools.entry(pool.name.to_owned()).or_default());
    }
}

impl DueTasks {
    fn add_to(&self, waiting: &mut WaitingTasks) {
        if waiting.tasks == 0 || self.longest_ms > waiting.longest_ms {
            waiting.longest_ms = self.longest_ms;
            waiting.requirement = Some(wanted(&self.demand.kind, &self.demand.requirements()));
        }
        waiting.tasks += self.tasks;
    }
}
