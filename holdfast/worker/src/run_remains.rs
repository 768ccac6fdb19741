//! The *remains* of a run: the processes that it has on this worker between its batches. These are runners that have
//! paused until the next batch, and processes that tests left running. To *release* a run is to end these processes and
//! forget the run. The remains *linger* for a time that the client chooses. If no batch comes in that time, the worker
//! releases the run by itself.
//!
//! Invariant: a slot has at most one runner, because projects name databases and ports after the slot. A batch that
//! can't use the runner in its slot ends it first.
//!
//! Invariant: a runner's final report is kept until the run is released, no matter why the runner ended. The client
//! must learn of a failed teardown.

use super::leftovers::Leftovers;
use super::returns::Outgoing;
use super::runner_process::RunnerProcess;
use futures_util::future::join_all;
use parking_lot::Mutex;
use runners::BatchReport;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long a paused runner waits for a batch. The limit is short, because the runner's fixtures may hold a lock that
/// the tests in another slot are waiting for.
const IDLE_LIMIT: Duration = Duration::from_secs(10);
/// How often the worker checks whether a batch of the run is running.
const CHECK_INTERVAL_SECONDS: u64 = 5;
/// The longest time for which a run's remains are kept without a batch, whatever the client asks for.
const MAX_LINGER_SECONDS: u64 = 3600;
/// The most process groups that are kept for one run. Later ones end with their batch.
const MAX_LEFTOVERS: usize = 64;

/// The remains of all runs on this worker.
#[derive(Debug, Default)]
pub struct Remains {
    /// The key is the run's name, as in `TestBatch::session`.
    runs: Mutex<BTreeMap<String, Arc<RunRemains>>>,
}

/// The remains of one run. A batch holds a reference while it runs.
#[derive(Debug, Default)]
pub struct RunRemains {
    /// The runners that have paused, by runner id. A runner that has ended stays here with its report.
    paused: Mutex<BTreeMap<u64, Arc<PausedRunner>>>,
    /// The processes that tests left running.
    leftovers: Mutex<Vec<Leftovers>>,
}

/// A runner that has paused after a batch. A background task ends it, unless the next batch takes it first.
#[derive(Debug)]
struct PausedRunner {
    slot: usize,
    /// `None` once the next batch has taken the runner, or the runner is being ended.
    process: Mutex<Option<RunnerProcess>>,
    /// Tells the background task to end the runner without waiting for [`IDLE_LIMIT`].
    stop_waiting: CancellationToken,
    /// Cancelled when the background task has finished.
    ended: CancellationToken,
    /// The runner's final report and the files of its teardown, once the runner has ended.
    report: Mutex<Option<(BatchReport, Outgoing)>>,
    /// Whether that report has left this worker.
    is_reported: AtomicBool,
}

/// A paused runner that occupies a slot.
struct SlotOccupant {
    /// The run to which the runner belongs.
    owner: Arc<RunRemains>,
    runner_id: u64,
    paused: Arc<PausedRunner>,
}

impl PausedRunner {
    /// Makes the background task finish, and waits for that. The task ends the runner unless a batch has taken it.
    async fn finish_background_task(&self) {
        self.stop_waiting.cancel();
        self.ended.cancelled().await;
    }
}

impl Remains {
    /// The remains of a run. They are released when no batch of it has been here for `linger_seconds`.
    pub fn find_or_create(self: &Arc<Self>, name: &str, linger_seconds: u64) -> Arc<RunRemains> {
        let mut runs = self.runs.lock();
        if let Some(run) = runs.get(name) {
            return Arc::clone(run);
        }

        let run = Arc::<RunRemains>::default();
        runs.insert(name.to_owned(), Arc::clone(&run));

        tokio::spawn(Arc::clone(self).release_when_unused(
            name.to_owned(),
            Arc::downgrade(&run),
            linger_seconds,
        ));
        run
    }

    /// Releases a run once it has been unused for `linger_seconds`, unless somebody else releases it first.
    ///
    /// The run's reference count shows its state. [`Self::runs`] holds one reference until the run is released. Each
    /// running batch holds another, and so does the background task of each paused runner.
    async fn release_when_unused(self: Arc<Self>, name: String, run: Weak<RunRemains>, linger_seconds: u64) {
        let is_released = || run.strong_count() == 0;
        let is_in_use = || run.strong_count() > 1;

        let mut unused_seconds = 0;
        while !is_released() && unused_seconds <= linger_seconds.min(MAX_LINGER_SECONDS) {
            tokio::time::sleep(Duration::from_secs(CHECK_INTERVAL_SECONDS)).await;
            unused_seconds = if is_in_use() { 0 } else { unused_seconds + CHECK_INTERVAL_SECONDS };
        }
        if !is_released() {
            self.release(&name).await;
        }
    }

    /// The runners that wait in a slot or are still ending there.
    fn occupants_of(&self, slot: usize) -> Vec<SlotOccupant> {
        let mut occupants = Vec::new();
        for run in self.runs.lock().values() {
            let runners = run.paused.lock();
            for (id, paused) in runners.iter() {
                if paused.slot == slot && !paused.ended.is_cancelled() {
                    occupants.push(SlotOccupant {
                        owner: Arc::clone(run),
                        runner_id: *id,
                        paused: Arc::clone(paused),
                    });
                }
            }
        }
        occupants
    }

    /// Ranks a slot for a batch of `run`, where lower is better: 0 if a runner of this run waits there and can be
    /// reused, 1 if the slot is empty, and 2 if another run's runner would have to be ended.
    pub fn cost_of_slot(&self, slot: usize, run: &Arc<RunRemains>) -> u8 {
        match self.occupants_of(slot).first() {
            Some(occupant) if Arc::ptr_eq(&occupant.owner, run) => 0,
            None => 1,
            Some(_) => 2,
        }
    }

    /// Returns the runner that waits in the slot, if it belongs to `run` and has not exited. Ends any other runner
    /// there.
    pub async fn take_slot(&self, slot: usize, run: Option<&Arc<RunRemains>>) -> Option<RunnerProcess> {
        for SlotOccupant { owner, runner_id, paused } in self.occupants_of(slot) {
            let belongs_to_run = run.is_some_and(|run| Arc::ptr_eq(&owner, run));
            // Take a reusable runner out first. The background task then finds no runner, and so ends nothing.
            let process = paused.process.lock().take_if(|process| belongs_to_run && !process.has_exited());
            paused.finish_background_task().await;
            if process.is_some() {
                owner.paused.lock().remove(&runner_id);
                return process;
            }
        }
        None
    }

    /// Ends a runner if it still waits, and returns its final report. Returns `None` if the runner is unknown or has
    /// left no report.
    pub async fn end_runner(&self, id: u64) -> Option<(BatchReport, Outgoing)> {
        let paused = self.runs.lock().values().find_map(|run| run.paused.lock().get(&id).cloned())?;
        paused.finish_background_task().await;
        paused.report.lock().clone()
    }

    pub fn mark_reported(&self, runner_id: u64) {
        for run in self.runs.lock().values() {
            if let Some(paused) = run.paused.lock().get(&runner_id) {
                paused.is_reported.store(true, Ordering::Relaxed);
            }
        }
    }

    /// The run's name and the id of each runner whose final report is still to be sent.
    pub fn unreported_runners(&self) -> Vec<(String, u64)> {
        let mut unreported = Vec::new();
        for (name, run) in self.runs.lock().iter() {
            for (id, paused) in run.paused.lock().iter() {
                if !paused.is_reported.load(Ordering::Relaxed) {
                    unreported.push((name.clone(), *id));
                }
            }
        }
        unreported
    }

    /// Ends a run's runners, and then its leftover processes, which the runners may need for their teardown. Keeps the
    /// runners' reports.
    pub async fn end_processes(&self, name: &str) {
        let Some(run) = self.runs.lock().get(name).cloned() else { return };
        let paused: Vec<Arc<PausedRunner>> = run.paused.lock().values().cloned().collect();
        join_all(paused.iter().map(|paused| paused.finish_background_task())).await;

        let leftovers = std::mem::take(&mut *run.leftovers.lock());
        join_all(leftovers.into_iter().map(Leftovers::end)).await;
    }

    /// Whether some run has a runner here, or the report of one, or processes that its tests have left.
    pub fn has_processes(&self) -> bool {
        self.runs.lock().values().any(|run| !run.paused.lock().is_empty() || !run.leftovers.lock().is_empty())
    }

    /// Ends the processes of a run, and forgets it.
    pub async fn release(&self, name: &str) {
        self.end_processes(name).await;
        self.runs.lock().remove(name);
    }

    pub async fn release_all(&self) {
        let names: Vec<String> = self.runs.lock().keys().cloned().collect();
        join_all(names.iter().map(|name| self.release(name))).await;
    }
}

impl RunRemains {
    /// Keeps `leftovers` until the run is released, or kills them if the run already has [`MAX_LEFTOVERS`]. Returns
    /// whether the run has any leftovers.
    pub fn keep_leftovers(&self, leftovers: Option<Leftovers>) -> bool {
        let mut kept = self.leftovers.lock();
        if kept.len() < MAX_LEFTOVERS {
            kept.extend(leftovers);
        } else {
            drop(leftovers);
        }
        !kept.is_empty()
    }

    /// Lets a runner wait in its slot for the next batch. Starts the background task that ends the runner after
    /// [`IDLE_LIMIT`].
    pub fn pause(self: &Arc<Self>, process: RunnerProcess, slot: usize) {
        let Some(id) = process.id else { return };
        let paused = Arc::new(PausedRunner {
            slot,
            process: Mutex::new(Some(process)),
            stop_waiting: CancellationToken::new(),
            ended: CancellationToken::new(),
            report: Mutex::default(),
            is_reported: AtomicBool::new(false),
        });
        self.paused.lock().insert(id, Arc::clone(&paused));

        let run = Arc::clone(self);
        tokio::spawn(async move {
            let _ended = paused.ended.clone().drop_guard();
            let _ = tokio::time::timeout(IDLE_LIMIT, paused.stop_waiting.cancelled()).await;

            // The runner is gone if the next batch has taken it.
            let Some(process) = paused.process.lock().take() else { return };
            if let Some(teardown) = process.end().await {
                run.keep_leftovers(teardown.leftovers);
                *paused.report.lock() = Some((teardown.report, teardown.written));
            }
        });
    }
}
