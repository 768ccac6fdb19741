//! What the leader keeps in memory for the clients of runs: the tasks that they have yet to submit, and the reports that
//! draining workers have left for them.
//!
//! Invariant: losing this changes no verdict. Clients check in every second, and one that misses a runner's report
//! repeats that runner's tests.

use super::{Dispatch, leads};
use api::fleet::{FleetChanges, RunCheckIn, RunnerExit};
use api::run::RunState;
use api::worker::ID_LABEL;
use coordinator_core::machine::WorkerView;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::{Duration, Instant};

/// How long the tasks of one check-in count as demand.
const CHECK_IN_LIFE: Duration = Duration::from_secs(10);
/// The most bytes of runners' reports. Beyond it, the oldest are dropped.
const MAX_EXIT_BYTES: usize = 32 << 20;
/// What a report takes besides its result, at most.
const EXIT_OVERHEAD_BYTES: usize = 1024;
const MAX_NAMED_POOLS: usize = 50;
const MAX_POOL_CHARS: usize = 200;
/// The pool of the tasks that require no label.
const ANY_POOL: &str = "any";
const OTHER_POOLS: &str = "other";

#[derive(Default)]
pub(super) struct Clients {
    /// By run id.
    unsubmitted: HashMap<String, Unsubmitted>,
    /// Each report with the log time of its arrival, the oldest first.
    exits: VecDeque<(u64, RunnerExit)>,
}

struct Unsubmitted {
    pool: String,
    tasks: u32,
    reported_at: Instant,
}

impl Dispatch {
    /// Records a client's unsubmitted tasks, and returns what has changed since its last check-in.
    pub fn check_in(&self, run_id: &str, request: &RunCheckIn) -> FleetChanges {
        let since = request.since.unwrap_or(0);
        let mut changes = FleetChanges::default();
        let workers = {
            let machine = self.node().machine();
            changes.cursor = Some(machine.log_ms());
            if let Some(project) = &request.project {
                changes.warm_workers = machine.warm_workers(project);
            }
            machine.workers_changed_since(since)
        };
        changes.workers = workers.iter().map(WorkerView::record).collect();

        let mut clients = self.inner.clients.lock();
        if self.is_running(run_id) {
            let pool = pool_of(&request.requirements.labels);
            let unsubmitted = Unsubmitted { pool, tasks: request.unsubmitted, reported_at: Instant::now() };
            clients.unsubmitted.insert(run_id.to_owned(), unsubmitted);
        }

        // The client's cursor shows which reports have reached it.
        clients.exits.retain(|(at_ms, exit)| exit.run_id != run_id || *at_ms >= since);
        let exits = clients.exits.iter().map(|(_, exit)| exit);
        changes.exits = exits.filter(|exit| exit.run_id == run_id).cloned().collect();
        changes
    }

    /// Keeps a runner's report for the client of its run.
    pub fn keep_exit(&self, exit: RunnerExit) {
        if !self.is_running(&exit.run_id) {
            return;
        }

        // The time is read under the lock, so that no cursor that was given out without this report is later.
        let exits = &mut self.inner.clients.lock().exits;
        exits.push_back((self.node().machine().log_ms(), exit));

        let size = |exit: &RunnerExit| exit.result.get().len() + EXIT_OVERHEAD_BYTES;
        let mut bytes: usize = exits.iter().map(|(_, exit)| size(exit)).sum();
        while bytes > MAX_EXIT_BYTES
            && let Some((_, oldest)) = exits.pop_front()
        {
            bytes -= size(&oldest);
        }
    }

    /// Forgets what belongs to runs that are over, and the demand of silent clients.
    pub(super) fn forget_departed_clients(&self) {
        let mut clients = self.inner.clients.lock();
        clients
            .unsubmitted
            .retain(|run_id, last| last.reported_at.elapsed() < CHECK_IN_LIFE && self.is_running(run_id));
        clients.exits.retain(|(_, exit)| self.is_running(&exit.run_id));
    }

    fn is_running(&self, run_id: &str) -> bool {
        let machine = self.node().machine();
        let run = machine.run_of_id(run_id).and_then(|number| machine.run(number));
        run.is_some_and(|run| run.state() == RunState::Running)
    }

    /// The slots that each pool's tasks could use. Empty unless this node leads.
    pub fn demand_by_pool(&self) -> Vec<(String, u64)> {
        if !leads(&self.node().view()) {
            return Vec::new();
        }

        let submitted = self.node().machine().wanted_slots();
        let mut by_pool = BTreeMap::from([(ANY_POOL.to_owned(), 0)]);
        for (demand, tasks) in submitted {
            *by_pool.entry(pool_of(&demand.labels)).or_default() += tasks;
        }
        for unsubmitted in self.inner.clients.lock().unsubmitted.values() {
            *by_pool.entry(unsubmitted.pool.clone()).or_default() += u64::from(unsubmitted.tasks);
        }

        let mut pools = Vec::from_iter(by_pool);
        if pools.len() > MAX_NAMED_POOLS {
            pools.sort_by_key(|(pool, slots)| (pool != ANY_POOL, Reverse(*slots)));
            let rest = pools.drain(MAX_NAMED_POOLS..).map(|(_, slots)| slots).sum();
            pools.push((OTHER_POOLS.to_owned(), rest));
        }
        pools
    }
}

/// Names a pool after the labels that its users require, such as `gpu=a100,os=linux`.
fn pool_of(labels: &BTreeMap<String, String>) -> String {
    let of_user = labels.iter().filter(|(key, _)| is_users_label(key));
    let pairs = Vec::from_iter(of_user.map(|(key, value)| format!("{key}={value}")));
    if pairs.is_empty() { ANY_POOL.to_owned() } else { api::name::one_line(&pairs.join(","), MAX_POOL_CHARS) }
}

/// Whether a user has asked for this label, rather than the client by itself.
pub(super) fn is_users_label(key: &str) -> bool {
    key != ID_LABEL && !key.starts_with("holdfast/")
}
