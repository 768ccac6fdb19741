//! What the attempts of a worker share with each other and with its session.
//!
//! An *attempt* is one execution of a task on this worker. The maps here identify it by its lease's fencing *token*.
//! The *lease call* is the long poll in which the session offers its free slots to the coordinator.

use super::collections::Collections;
use super::guard::Guard;
use super::lease_set::LeaseSet;
use super::metrics::TaskMetrics;
use super::report::Reporter;
use super::returns::Returns;
use super::run_remains::Remains;
use super::slot_numbers::SlotNumbers;
use super::workspace::{Progress, Workspaces};
use super::{Shutdown, WorkerConfig};
use api::run::TestBatch;
use parking_lot::Mutex;
use runners::Runner;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// The leases of a worker, and what runs them. An attempt only queues its result, and the session delivers it.
#[derive(Debug)]
pub struct WorkerState {
    pub config: WorkerConfig,
    pub client: client::Client,
    pub shutdown: Shutdown,
    /// Ends the tasks' processes should the worker be killed.
    pub guard: Arc<Guard>,
    /// The runner processes that have loaded a test suite, and fork for each batch.
    pub collections: Arc<Collections>,
    /// The processes that runs keep on this worker between their batches.
    pub remains: Arc<Remains>,
    /// The folders in which the runs' tasks work.
    pub workspaces: Arc<Workspaces>,
    /// Sends the files that tests wrote to the nodes.
    pub(crate) returns: Returns,
    /// The numbers behind pytest's worker ids, such as `gw0`.
    pub slot_numbers: SlotNumbers,
    pub metrics: TaskMetrics,
    pub leases: Mutex<LeaseSet>,
    /// Restarts the lease call when a slot has become free without the coordinator's knowledge (see [`Self::release`]).
    pub slot_freed: Notify,
    /// The queue of results that wait to be delivered.
    pub reporter: Reporter,
    /// The ids of the tasks that [`Shutdown::kill`] interrupted, by token. They are no longer in `leases`, but must
    /// still be handed back to the cluster.
    unfinished: Mutex<BTreeMap<u64, String>>,
    /// Batches of tests whose runners are at work, by token.
    batches: Mutex<BTreeMap<u64, RunningBatch>>,
    /// Tasks that wait for their files, by token.
    preparing: Mutex<BTreeMap<u64, Arc<Progress>>>,
    /// How many tasks this process has started.
    tasks_begun: AtomicU64,
}

/// Keeps a task among those that are reported as preparing.
pub struct Preparing<'a> {
    worker: &'a WorkerState,
    token: u64,
}

impl Drop for Preparing<'_> {
    fn drop(&mut self) {
        self.worker.preparing.lock().remove(&self.token);
    }
}

/// A batch of tests whose runner is at work.
#[derive(Debug)]
pub struct RunningBatch {
    pub runner: Runner,
    pub batch: Arc<TestBatch>,
    /// The folder in which the runner records its progress.
    pub folder: PathBuf,
}

impl WorkerState {
    pub fn new(config: WorkerConfig, client: client::Client, shutdown: Shutdown) -> WorkerState {
        let slots = usize::try_from(config.slots).unwrap_or(usize::MAX / 2);
        let guard = Arc::new(Guard::default());
        let collections = Arc::new(Collections::new(guard.clone(), shutdown.kill.clone()));
        let remains = Arc::<Remains>::default();
        let returns = Returns::new(&client);
        let workspaces =
            Workspaces::new(client.clone(), config.cache.clone(), collections.clone(), remains.clone());

        WorkerState {
            collections,
            remains,
            returns,
            workspaces: Arc::new(workspaces),
            preparing: Mutex::default(),
            tasks_begun: AtomicU64::new(0),
            slot_numbers: SlotNumbers::default(),
            metrics: TaskMetrics::new(&config.meter),
            leases: Mutex::new(LeaseSet::new(slots)),
            slot_freed: Notify::new(),
            reporter: Reporter::default(),
            unfinished: Mutex::default(),
            batches: Mutex::default(),
            config,
            client,
            shutdown,
            guard,
        }
    }

    /// Removes a lease that has ended. If its result was accepted, the coordinator knows that the slot is free.
    /// Otherwise the coordinator does not know, because the open lease call was sent while the slot was still busy. So
    /// that call is restarted, and then offers the slot.
    pub fn release(&self, token: u64, accepted: bool) {
        self.leases.lock().release(token);
        if !accepted {
            self.slot_freed.notify_waiters();
        }
    }

    /// Records that [`Shutdown::kill`] interrupted a task, or the delivery of its result.
    pub fn record_unfinished(&self, token: u64, task_id: &str) {
        self.unfinished.lock().insert(token, task_id.to_owned());
    }

    /// Marks a lease as reporting: its task has ended, and its result is on its way.
    pub fn mark_reporting(&self, token: u64) {
        self.leases.lock().mark_reporting(token);
    }

    /// Records that a batch is running, until [`Self::batch_ended`] is called.
    pub fn record_running_batch(&self, token: u64, batch: RunningBatch) {
        self.batches.lock().insert(token, batch);
    }

    /// Records that a batch is no longer running.
    pub fn batch_ended(&self, token: u64) {
        self.batches.lock().remove(&token);
    }

    /// Records that a task is waiting for its files, until the returned value is dropped.
    pub fn mark_as_preparing(&self, token: u64, progress: Arc<Progress>) -> Preparing<'_> {
        self.preparing.lock().insert(token, progress);
        Preparing { worker: self, token }
    }

    /// Returns whether any task has made progress with its files since the last call of this function.
    pub fn take_preparation_progress(&self) -> bool {
        // `take_progress` also updates a counter, so it must be called on every entry. `any` would stop early.
        self.preparing.lock().values().filter(|progress| progress.take_progress()).count() > 0
    }

    pub fn count_task_start(&self) {
        self.tasks_begun.fetch_add(1, Ordering::Relaxed);
    }

    pub fn tasks_begun(&self) -> u64 {
        self.tasks_begun.load(Ordering::Relaxed)
    }

    /// What each task is doing, by token: the activity of its runner, or the progress of preparing its files.
    pub fn task_activities(&self) -> BTreeMap<u64, String> {
        let batches = self.batches.lock();
        let activity = |(token, running): (&u64, &RunningBatch)| {
            (*token, running.runner.activity(&running.batch, &running.folder))
        };
        let preparing = self.preparing.lock();
        let progress = preparing.iter().map(|(token, progress)| (*token, progress.describe()));
        batches.iter().map(activity).chain(progress).collect()
    }

    /// The tokens and task ids of all leases without a delivered result. They include the attempts that a kill has
    /// already ended, as well as the leases that are still held.
    pub fn undelivered_leases(&self) -> (Vec<u64>, Vec<String>) {
        let mut tasks = self.unfinished.lock().clone();
        tasks.extend(self.leases.lock().tasks());
        tasks.into_iter().unzip()
    }
}
