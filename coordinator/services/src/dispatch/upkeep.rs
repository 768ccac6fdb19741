//! The leader's periodic work: deliveries, expiry, the end of runs, checkpoints, eviction.
//!
//! A *delivery* records that a lease has reached its worker. A *checkpoint* records the state's checksum at a log index.
//! *Eviction* removes finished tasks from memory. To *log* a command is to propose it to the Raft log.
//!
//! The *tracker* is the leader's unreplicated record of when each worker last contacted it. *Log time* (`log_ms`) is the
//! state machine's clock, which advances with the log's entries. `now_log_ms` adds the time since the last entry.
//!
//! Each job has its own loop, so a job that has much to do, or waits long for its log entry, does not delay the
//! others. In particular, leases always expire on time.

use super::Dispatch;
use api::worker::WorkerState;
use coordinator_core::command::{Command, Reply};
use coordinator_core::lease_tracker::Overdue;
use coordinator_core::machine::LeaseView;
use coordinator_core::machine::WorkerView;
use coordinator_node::AppliedCommand;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

/// How often deliveries are logged.
const DELIVERY_INTERVAL: Duration = Duration::from_millis(100);
/// How often leases and workers are checked for expiry.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);
/// How often a checkpoint is logged while the state changes.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
/// How often runs are checked for whether they are over.
const RUNS_INTERVAL: Duration = Duration::from_secs(1);
/// How often finished tasks are evicted from memory.
const EVICTION_INTERVAL: Duration = Duration::from_secs(1);
/// The most deliveries in one proposal.
const MAX_DELIVERIES: usize = 10_000;
/// The most tasks that one command evicts: it is applied in one step and blocks everything else.
const MAX_EVICTED: u32 = 5_000;
/// The most proposals of one kind in flight at once.
const MAX_IN_FLIGHT: usize = 32;

/// Everything in the state machine that can expire, read under one lock.
struct Expirable {
    /// Every live lease.
    leases: Vec<LeaseView>,
    /// The workers that are neither lost nor stopped, by worker id. Each has its *instance*, the id of its process.
    instances: BTreeMap<String, Option<String>>,
    /// The state machine's log time.
    log_ms: u64,
}

/// Runs `step` at once, and then once per `period`.
async fn every<F: Future<Output = ()>>(period: Duration, mut step: impl FnMut() -> F) {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        step().await;
    }
}

impl Dispatch {
    /// Runs the periodic loops for as long as this node leads.
    pub(super) async fn upkeep(&self) {
        let checkpointed_index = AtomicU64::new(0);
        tokio::join!(
            every(DELIVERY_INTERVAL, || self.log_deliveries()),
            every(EXPIRY_INTERVAL, || self.expire()),
            self.review_workers(),
            every(RUNS_INTERVAL, || self.end_runs()),
            every(RUNS_INTERVAL, || self.cancel_abandoned_errands()),
            every(RUNS_INTERVAL, || async { self.forget_departed_clients() }),
            every(EVICTION_INTERVAL, || self.evict()),
            every(CHECKPOINT_INTERVAL, || self.checkpoint(&checkpointed_index)),
        );
    }

    /// Logs a checkpoint if anything was logged since the last one.
    async fn checkpoint(&self, last_index: &AtomicU64) {
        if self.node().applied_index() > last_index.load(Ordering::Relaxed)
            && let Some(applied) = self.log(Command::Checkpoint).await
        {
            last_index.store(applied.index, Ordering::Relaxed);
        }
    }

    /// Logs which leases have arrived at their workers.
    async fn log_deliveries(&self) {
        let tokens =
            self.with_tracker(|tracker, _| tracker.take_undelivered(MAX_DELIVERIES)).unwrap_or_default();
        if tokens.is_empty() {
            return;
        }
        // Log only the leases that still exist and are not marked as delivered. Most short tasks have ended by now.
        let tokens: Vec<u64> = {
            let machine = self.node().machine();
            let is_undelivered = |token: &u64| machine.lease(*token).is_some_and(|lease| !lease.delivered);
            tokens.into_iter().filter(is_undelivered).collect()
        };
        if !tokens.is_empty() {
            self.log(Command::Delivered { tokens }).await;
        }
    }

    /// Ends overdue leases, and declares silent workers lost.
    async fn expire(&self) {
        // While the cluster refuses writes, a worker's silence is not the worker's fault. So nothing expires, and the
        // tracker measures silence from this moment.
        if self.node().no_durable_majority().is_some() {
            // A node that no longer leads has no tracker.
            let _ = self.with_tracker(|tracker, now_ms| tracker.listen_anew(now_ms));
            return;
        }

        let Expirable { leases, instances, log_ms } = self.read_expirable();
        let worker_ids: Vec<String> = instances.keys().cloned().collect();
        let now_log_ms = self.now_log_ms(log_ms);
        let timing = self.timing();
        let Overdue { leases: overdue_leases, workers: silent_workers } = self
            .with_tracker(|tracker, now_ms| {
                tracker.set_timing(timing);
                tracker.overdue(&leases, &worker_ids, now_ms, now_log_ms)
            })
            .unwrap_or_default();

        if !overdue_leases.is_empty() {
            tracing::info!(leases = overdue_leases.len(), "leases have expired");
            self.log(Command::Expire { leases: overdue_leases }).await;
        }
        self.declare_lost(&silent_workers, instances).await;
    }

    fn read_expirable(&self) -> Expirable {
        let machine = self.node().machine();
        let gone = [WorkerState::Lost, WorkerState::Stopped];
        let is_active = |worker: &WorkerView| !gone.contains(&worker.state);
        let instances = machine
            .worker_views()
            .into_iter()
            .filter(is_active)
            .map(|worker| (worker.spec.worker_id.clone(), worker.spec.instance.clone()))
            .collect();
        Expirable { leases: machine.all_leases(), instances, log_ms: machine.log_ms() }
    }

    /// Logs that these workers are lost. Each command names the worker's instance, so that it does nothing if a new
    /// process has registered under the same worker id meanwhile.
    async fn declare_lost(&self, worker_ids: &[String], mut instances: BTreeMap<String, Option<String>>) {
        for chunk in worker_ids.chunks(MAX_IN_FLIGHT) {
            let proposals = chunk.iter().map(|worker_id| {
                program::passing!(warn, %worker_id, "the worker stopped responding and is declared lost");
                let instance = instances.remove(worker_id).flatten();
                self.log(Command::WorkerLost { worker_id: worker_id.clone(), instance })
            });
            futures_util::future::join_all(proposals).await;
        }
    }

    /// Ends the runs whose clients are gone, or that have nothing left to do.
    async fn end_runs(&self) {
        loop {
            let log_ms = self.node().machine().log_ms();
            let now_log_ms = self.now_log_ms(log_ms);
            // A client's silence counts only for as long as this leader has been able to hear the client.
            let listening_ms = self.with_tracker(|tracker, now_ms| tracker.listening_ms(now_ms));
            let end_commands = self.node().machine().overdue_runs(now_log_ms, listening_ms.unwrap_or(0));
            if end_commands.is_empty() {
                return;
            }

            let proposals = end_commands.into_iter().map(|command| self.log(command));
            let all_ended = futures_util::future::join_all(proposals).await.iter().all(Option::is_some);
            // Wake the workers that still run tasks of these runs, so that they learn of the cancellation.
            self.run_cancelled();
            if !all_ended {
                return;
            }
        }
    }

    /// Cancels some of the tasks that were to prepare or clean up a worker that is gone.
    async fn cancel_abandoned_errands(&self) {
        let task_ids =
            Vec::from_iter(self.node().machine().abandoned_errands().take(MAX_IN_FLIGHT).map(str::to_owned));
        let proposals = task_ids.into_iter().map(|task_id| self.log(Command::Cancel { task_id }));
        futures_util::future::join_all(proposals).await;
    }

    /// Removes the finished tasks whose retention in memory has passed, a batch at a time.
    async fn evict(&self) {
        loop {
            let (log_ms, retention_ms) = {
                let machine = self.node().machine();
                (machine.log_ms(), machine.limits().finished_retention_ms)
            };
            let now_log_ms = self.now_log_ms(log_ms);
            let before_log_ms = now_log_ms.saturating_sub(retention_ms);
            if !self.node().machine().evictable(before_log_ms, now_log_ms) {
                return;
            }
            let evict = Command::Evict { before_log_ms, limit: MAX_EVICTED };
            match self.log(evict).await {
                // Stop if the proposal failed or evicted nothing. Repeating it at once would not help.
                None | Some(AppliedCommand { reply: Reply::Count(0), .. }) => return,
                Some(_) => {}
            }
        }
    }

    /// Proposes one of the leader's own commands. Returns `None` if that fails. There is no retry here, because the
    /// periodic job that made the command runs again.
    pub(super) async fn log(&self, command: Command) -> Option<AppliedCommand> {
        let name = command.name();
        match self.node().propose(command).await {
            Ok(applied) => {
                tracing::debug!(
                    command = name,
                    index = applied.index,
                    "the leader logged a command of its own"
                );
                Some(applied)
            }
            Err(error) => {
                tracing::debug!(command = name, %error, "a command of the dispatcher was not logged");
                None
            }
        }
    }
}
