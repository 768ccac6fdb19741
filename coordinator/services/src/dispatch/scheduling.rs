//! The leader's scheduling loop: plans which task goes to which waiting worker, and logs the plan.
//!
//! Invariant: an idle worker's call costs the same whatever the fleet's size. While the state is unchanged, only the
//! new calls are tried against the tasks that no earlier call could take.

use super::{Dispatch, Leadership, MANY_CALLS};
use api::task::TaskState;
use coordinator_core::command::{Command, Reply};
use coordinator_core::scheduler::{self, Offer};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The most pairs of task and worker in one `Assign`.
const MAX_PAIRS: usize = 1000;
/// The time between two *sweeps*. A sweep looks for leases to send or to cancel, and for tasks that time has made ready.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest pause between two plans that find nothing to assign.
const IDLE_SPACING: Duration = Duration::from_millis(2);
/// The pause after a failed proposal.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(20);

/// How a round of the scheduler went.
enum Round {
    /// Leases were granted; more tasks may be ready.
    Assigned,
    /// The proposal failed, or none of its pairs was still valid.
    Failed,
    /// No waiting call has a free slot.
    NoWaitingCall,
    /// No task is ready for the calls that wait.
    NothingReady,
}

impl Dispatch {
    /// Plans and assigns for as long as this node leads.
    pub(super) async fn schedule(&self) {
        let mut applied = self.node().watch_applied();
        let mut swept_at = Instant::now();
        loop {
            if swept_at.elapsed() >= SWEEP_INTERVAL {
                swept_at = Instant::now();
                self.sweep();
            }

            // Mark the entries applied so far as seen, so that only a later entry ends the sleep below.
            applied.borrow_and_update();
            let until_task_retry = self.until_task_retry();
            let may_have_offers = match self.assign().await {
                Round::Assigned => continue,
                Round::Failed => {
                    tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
                    continue;
                }
                Round::NoWaitingCall => false,
                Round::NothingReady => self.waiting_calls() > 0,
            };

            // Sleep until the next sweep or the next retry of a task. A newly applied entry may have made a task
            // ready, and a new call may fit a task, so these end the sleep too.
            let until_sweep = SWEEP_INTERVAL.saturating_sub(swept_at.elapsed());
            let longest_sleep = until_sweep.min(until_task_retry.unwrap_or(until_sweep)).max(IDLE_SPACING);
            tokio::select! {
                () = self.inner.wake.notified(), if !may_have_offers => {}
                () = self.wait_for_fitting_offer(), if may_have_offers => {}
                () = tokio::time::sleep(longest_sleep) => {}
                changed = applied.changed(), if may_have_offers => match changed {
                    Ok(()) => tokio::time::sleep(IDLE_SPACING).await,
                    Err(_) => return,
                }
            }
        }
    }

    /// Waits until a new call offers a slot that some task could take.
    async fn wait_for_fitting_offer(&self) {
        loop {
            self.inner.wake.notified().await;
            let offers = self.with_tracker(|tracker, _| tracker.take_new_offers()).unwrap_or_default();
            if !self.plan(offers, 1).is_empty() {
                return;
            }
        }
    }

    /// The time until the next retry of a task is due. `None` if no retry lies in the future.
    fn until_task_retry(&self) -> Option<Duration> {
        let ready_at_ms = self.node().machine().next_ready_at_ms()?;
        let log_ms = self.node().machine().log_ms();
        ready_at_ms.checked_sub(self.now_log_ms(log_ms)).map(Duration::from_millis)
    }

    /// Wakes every waiting call whose worker has a lease to receive or to cancel.
    fn sweep(&self) {
        let leases = self.node().machine().all_leases();
        let busy_workers = leases.into_iter().map(|lease| lease.worker_id).collect();
        self.send_leases(&busy_workers, Leadership::Unproven);
        self.wake_cancelled(|_| true);
    }

    fn plan(&self, mut offers: Vec<Offer>, limit: usize) -> Vec<(String, String)> {
        self.mark_workers_that_spoil_runs(&mut offers);
        let log_ms = self.node().machine().log_ms();
        let now_log_ms = self.now_log_ms(log_ms);
        scheduler::plan(&self.node().machine(), now_log_ms, &offers, limit)
    }

    fn is_worth_planning(&self) -> bool {
        let has_pending = self.node().machine().has_pending();
        if !has_pending || self.waiting_calls() <= MANY_CALLS {
            return has_pending;
        }

        let log_ms = self.node().machine().log_ms();
        let now_log_ms = self.now_log_ms(log_ms);
        self.node().machine().has_task_for_free_slot(now_log_ms)
    }

    /// Plans once, logs the plan as an `Assign`, and answers the waiting calls.
    async fn assign(&self) -> Round {
        if !self.is_worth_planning() {
            return Round::NothingReady;
        }

        let _assigning = self.inner.assigning.write().await;
        let offers = self.with_tracker(|tracker, _| tracker.offers()).unwrap_or_default();
        if offers.is_empty() {
            return Round::NoWaitingCall;
        }
        let pairs = self.plan(offers, MAX_PAIRS);
        if pairs.is_empty() {
            return Round::NothingReady;
        }

        let workers: BTreeSet<String> = pairs.iter().map(|(_, worker)| worker.clone()).collect();
        match self.node().propose(Command::Assign { pairs }).await {
            Ok(applied) if applied.reply == Reply::Count(0) => Round::Failed,
            Ok(_) => {
                self.send_leases(&workers, Leadership::Proven);
                Round::Assigned
            }
            Err(error) => {
                tracing::debug!(%error, "an assignment was not logged");
                Round::Failed
            }
        }
    }

    /// Awaits `change` only if the task is pending or unknown, and assigns nothing meanwhile. Otherwise returns the
    /// task's state.
    pub async fn while_pending<T>(
        &self,
        task_id: &str,
        change: impl Future<Output = T>,
    ) -> Result<T, TaskState> {
        let _not_assigning = self.inner.assigning.read().await;
        let state = self.node().machine().task(task_id).map(|task| task.state);
        match state {
            None | Some(TaskState::Pending) => Ok(change.await),
            Some(state) => Err(state),
        }
    }
}
