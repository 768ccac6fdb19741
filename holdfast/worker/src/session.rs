//! The worker's side of the protocol: register, lease, heartbeat, drain.
//!
//! A shutdown has two stages. In a *drain*, the worker takes no new tasks and finishes those that are running. In a
//! *kill*, it ends the running tasks and hands their leases back.
//!
//! The outcome of each call goes to the module `conditions`, which reports lasting failures to the cluster.

use super::lease_set::Admission;
use super::registration::{CALL_LIMIT, Registration};
use super::state::WorkerState;
use super::{Shutdown, WorkerConfig, WorkerError, attempt, conditions, done, exits, metrics};
use api::ErrorCode;
use api::worker::{Heartbeat, HeartbeatAnswer, LeaseAnswer, LeaseRequest, LeasedTask, ONLY_LABEL, Welcome};
use client::{Client, ClientError, Repeat};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a lease call waits for a task. This also limits how long a leader that hangs can hold up the call. Usually a
/// heartbeat fails sooner, which interrupts the call.
const LEASE_WAIT: Duration = Duration::from_secs(10);
/// A lease call may take this much longer than its wait.
const LEASE_SLACK: Duration = Duration::from_secs(3);
/// The pause after a failed lease call or registration. It doubles up to the longest pause.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// How long a drain listens for leases that are on their way to us.
const LAST_LEASES_LIMIT: Duration = Duration::from_secs(1);
/// How often a drain checks whether it should give up on undelivered results.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How often a draining worker looks for runners that have paused.
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(1);
/// How long a killed worker waits for its processes to be gone.
const KILL_LIMIT: Duration = Duration::from_secs(5);

/// A worker's exchange with the cluster, from its registration until it exits.
#[derive(Debug)]
pub struct Session {
    registration: Registration,
    state: Arc<WorkerState>,
    /// False while heartbeats fail.
    is_connected: AtomicBool,
    /// Interrupts the open lease call when a heartbeat fails, because the leader may be gone.
    leader_lost: Notify,
    /// True while the coordinator wants this worker to take no new tasks.
    told_to_drain: AtomicBool,
    /// Held while runners' reports are sent, so that the worker does not exit in the middle of that.
    handing_over: tokio::sync::Mutex<()>,
    /// Cancelled when the session ends. It stops the heartbeats and the other background tasks.
    ended: CancellationToken,
}

impl Session {
    /// Creates a session without contacting the cluster.
    pub fn new(config: WorkerConfig, client: Client, shutdown: Shutdown) -> Arc<Session> {
        let session = Arc::new(Session {
            registration: Registration::new(config.clone(), client.clone(), shutdown.clone()),
            state: Arc::new(WorkerState::new(config, client, shutdown)),
            is_connected: AtomicBool::new(false),
            leader_lost: Notify::new(),
            told_to_drain: AtomicBool::new(false),
            handing_over: Default::default(),
            ended: CancellationToken::new(),
        });

        let weak = Arc::downgrade(&session);
        let config = &session.state.config;
        metrics::observe(&config.meter, config.slots, move || {
            let session = weak.upgrade()?;
            let busy_slots = session.state.leases.lock().len() as u64;
            Some(metrics::WorkerStatus {
                busy_slots,
                is_connected: session.is_connected.load(Ordering::Relaxed),
            })
        });
        session
    }

    /// Registers, runs tasks until the shutdown begins, and then drains.
    pub async fn run(self: Arc<Self>) -> Result<(), WorkerError> {
        let _ended = self.ended.clone().drop_guard();
        tokio::spawn(self.ended.clone().run_until_cancelled_owned(self.clone().publish_conditions()));
        self.register_at_start().await?;
        if let Some(first_task_limit) = self.state.config.exit_when_done {
            let state = Arc::clone(&self.state);
            let watching = async move { done::drain_when_done(&state, first_task_limit).await };
            tokio::spawn(self.ended.clone().run_until_cancelled_owned(watching));
        }

        tokio::spawn(self.ended.clone().run_until_cancelled_owned(self.clone().hand_over_while_draining()));
        let tracker = TaskTracker::new();
        let heartbeats = tokio::spawn(self.clone().send_heartbeats());
        let deliveries = tokio::spawn(self.clone().deliver_results());
        self.take_leases(&tracker).await;
        let outcome = self.finish(&tracker).await;

        self.ended.cancel();
        // Both tasks end at once. If one has panicked, that was already printed.
        let _ = heartbeats.await;
        let _ = deliveries.await;
        if let Some(message) = self.registration.replacement_message() {
            return Err(WorkerError::Replaced { by: message.clone() });
        }

        // Tell the cluster that this process has stopped, so that the next process can use the worker id at once. Skip
        // the call if results could not be delivered, because then no coordinator is reachable.
        if !matches!(outcome, Err(WorkerError::Undelivered { .. })) {
            self.registration.announce_exit().await;
        }
        outcome
    }

    async fn publish_conditions(self: Arc<Self>) {
        conditions::publish(&self.registration, &self.state.config.worker_id, &self.is_connected).await;
    }

    async fn deliver_results(self: Arc<Self>) {
        self.state.reporter.deliver_all(&self.registration, &self.ended).await;
    }

    /// Reports on paused runners without waiting for the end of a drain, which another run's task may hold up.
    async fn hand_over_while_draining(self: Arc<Self>) {
        loop {
            tokio::time::sleep(HAND_OVER_INTERVAL).await;
            if self.told_to_drain.load(Ordering::Relaxed) || self.state.shutdown.drain.is_cancelled() {
                self.hand_over_exits().await;
            }
        }
    }

    /// A kill ends this at once. A teardown that the worker has killed must not be reported as the suite's failure.
    async fn hand_over_exits(&self) {
        let _one_at_a_time = self.handing_over.lock().await;
        tokio::select! {
            biased;
            () = self.state.shutdown.kill.cancelled() => {}
            () = exits::hand_over(&self.state.remains, &self.registration) => {}
        }
    }

    /// Registers, and retries until that succeeds, the cluster refuses this worker for good, or the shutdown begins.
    async fn register_at_start(&self) -> Result<(), WorkerError> {
        let mut pause = FIRST_PAUSE;
        loop {
            let error = tokio::select! {
                answer = self.registration.register() => match answer {
                    Ok(welcome) => return self.check_only_label_is_respected(&welcome).await,
                    Err(error) => error,
                },
                () = self.state.shutdown.drain.cancelled() => {
                    return Err(WorkerError::NeverRegistered { addresses: self.registration.client.addresses().join(", ") });
                }
            };

            if is_permanent_refusal(&error) {
                return Err(WorkerError::Refused {
                    worker_id: self.state.config.worker_id.clone(),
                    source: error,
                });
            }
            conditions::call_failed("register", &error);
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Fails if this worker has `--only-label` and the leader is too old to respect it. Such a leader would give the
    /// worker anybody's tasks.
    async fn check_only_label_is_respected(&self, welcome: &Welcome) -> Result<(), WorkerError> {
        if welcome.respects_only_label || !self.state.config.labels.contains_key(ONLY_LABEL) {
            return Ok(());
        }
        self.registration.announce_exit().await;
        Err(WorkerError::LimitIgnored)
    }

    /// Tells the cluster at every interval that this worker is alive, and which leases it holds.
    async fn send_heartbeats(self: Arc<Self>) {
        loop {
            let interval = self.registration.heartbeat_interval();
            tokio::select! {
                () = tokio::time::sleep(interval) => {}
                () = self.ended.cancelled() => return,
            }

            let generation = self.registration.generation();
            let tests = self.state.task_activities();
            let body = {
                let leases = self.state.leases.lock();
                let tokens = leases.running_tokens().into_iter().chain(leases.reporting()).collect();
                Heartbeat { instance: Some(self.registration.instance.clone()), tokens, tests }
            };

            let client =
                self.registration.client.with_deadline(interval.clamp(Duration::from_secs(1), CALL_LIMIT));
            // The flag is a query parameter, because older nodes refuse an unknown field in the body.
            let call =
                if self.state.take_preparation_progress() { "heartbeat?preparing=true" } else { "heartbeat" };
            let path = self.registration.path(call);
            let answer = tokio::select! {
                answer = client.post::<_, HeartbeatAnswer>(&path, &body, Repeat::Idempotent) => answer,
                () = self.ended.cancelled() => return,
            };

            let was_connected = self.is_connected.swap(answer.is_ok(), Ordering::Relaxed);
            match answer {
                Ok(answer) => {
                    conditions::call_succeeded("heartbeat");
                    if !was_connected {
                        // Clear the conditions of the other calls too. They failed because of the same outage, and a
                        // long poll would take a while to succeed and clear its own condition.
                        ["lease", "results"].into_iter().for_each(conditions::call_succeeded);
                    }
                    self.apply_cancellations_and_drain(&answer.cancel, answer.draining);
                }
                Err(error) if error.code() == Some(ErrorCode::UnknownWorker) => {
                    self.registration.register_again(generation).await;
                }
                Err(error) if self.registration.shut_down_if_replaced(&error) => return,
                Err(error) => {
                    conditions::call_failed("heartbeat", &error);
                    self.leader_lost.notify_waiters();
                }
            }
        }
    }

    /// Stops the tasks whose leases the coordinator has cancelled, and notes whether it wants this worker to drain.
    fn apply_cancellations_and_drain(&self, cancel: &[u64], draining: bool) {
        let mut leases = self.state.leases.lock();
        for token in cancel {
            if let Some(task_id) = leases.take_back(*token) {
                tracing::info!(task_id, token, "the lease was revoked; stopping its task");
            }
        }

        let was_draining = self.told_to_drain.swap(draining, Ordering::Relaxed);
        if was_draining != draining && !self.state.shutdown.drain.is_cancelled() {
            tracing::info!(draining, "the coordinator changed what this worker may take");
        }
    }

    /// Takes leases until the worker drains. A long poll is always open, even while every slot is busy, so that
    /// cancellations arrive at once, and a task arrives as soon as a result has freed a slot.
    async fn take_leases(&self, tracker: &TaskTracker) {
        let mut pause = FIRST_PAUSE;
        while self.wait_until_leasing_is_allowed().await {
            let generation = self.registration.generation();
            let poll = self.request_leases(LEASE_WAIT);
            tokio::pin!(poll);
            // `answer` is `None` if the poll was abandoned.
            let answer = tokio::select! {
                answer = &mut poll => Some(answer),
                () = self.leader_lost.notified() => None,
                () = self.state.slot_freed.notified() => None,
                () = self.state.shutdown.drain.cancelled() => {
                    self.registration.announce_drain().await;
                    // The coordinator may have granted leases before it learned of the drain. This worker must run
                    // those tasks, so wait briefly for the open poll.
                    tokio::time::timeout(LAST_LEASES_LIMIT, poll).await.ok()
                }
            };

            match answer {
                None => {}
                Some(Ok(answer)) => {
                    conditions::call_succeeded("lease");
                    pause = FIRST_PAUSE;
                    self.accept_leases(answer, tracker);
                }
                Some(Err(error)) => {
                    if error.code() == Some(ErrorCode::UnknownWorker) {
                        self.registration.register_again(generation).await;
                    } else if !self.registration.shut_down_if_replaced(&error) {
                        conditions::call_failed("lease", &error);
                    }
                    tokio::select! {
                        () = tokio::time::sleep(pause) => {}
                        () = self.state.shutdown.drain.cancelled() => {}
                    }
                    pause = (pause * 2).min(LONGEST_PAUSE);
                }
            }
        }
    }

    /// Waits while the coordinator forbids this worker to take tasks. Returns true once the worker may ask for leases,
    /// or false if its own shutdown has begun.
    async fn wait_until_leasing_is_allowed(&self) -> bool {
        loop {
            if self.state.shutdown.drain.is_cancelled() {
                return false;
            }
            if !self.told_to_drain.load(Ordering::Relaxed) {
                return true;
            }
            tokio::select! {
                // A heartbeat's answer resets `told_to_drain`, so check again after one interval.
                () = tokio::time::sleep(self.registration.heartbeat_interval()) => {}
                () = self.state.shutdown.drain.cancelled() => {}
            }
        }
    }

    /// Makes one lease call, which waits up to `wait` for a task.
    async fn request_leases(&self, wait: Duration) -> Result<LeaseAnswer, ClientError> {
        let body = {
            let leases = self.state.leases.lock();
            LeaseRequest {
                instance: Some(self.registration.instance.clone()),
                slots: u32::try_from(leases.free_slots()).unwrap_or(u32::MAX),
                wait_ms: u64::try_from(wait.as_millis()).unwrap_or(0),
                tokens: leases.running_tokens(),
                reporting: leases.reporting(),
            }
        };
        // The call may be repeated, because the coordinator delivers the leases of a lost answer again.
        self.registration
            .client
            .with_deadline(wait + LEASE_SLACK)
            .post(&self.registration.path("lease"), &body, Repeat::Idempotent)
            .await
    }

    fn accept_leases(&self, answer: LeaseAnswer, tracker: &TaskTracker) {
        self.apply_cancellations_and_drain(&answer.cancel, answer.draining);
        for task in answer.tasks {
            self.start_task(task, tracker);
        }
    }

    /// Starts a leased task, unless this worker already has it or has no free slot.
    fn start_task(&self, task: LeasedTask, tracker: &TaskTracker) {
        let admission = self.state.leases.lock().admit(task.token, &task.task_id);
        match admission {
            Admission::Run(taken_back) => {
                self.state.count_task_start();
                tracker.spawn(attempt::carry_out(self.state.clone(), task, taken_back));
            }
            Admission::Known => {
                tracing::debug!(task_id = %task.task_id, token = task.token, "delivered again")
            }
            Admission::Full => {
                program::passing!(error, task_id = %task.task_id, token = task.token, "received more tasks than there are free slots; not running this one");
            }
        }
    }

    /// Waits until the running tasks have ended and their results are delivered. Gives up if the worker is killed, or if
    /// results are still undelivered `drain_report_limit` after the last task process has ended.
    async fn finish(&self, tracker: &TaskTracker) -> Result<(), WorkerError> {
        tracker.close();
        if !self.registration.has_announced_drain() {
            self.registration.announce_drain().await;
        }
        tracing::info!(worker_id = %self.state.config.worker_id, tasks = self.state.leases.lock().len(), "draining");

        // `idle` is the time since the last task process ended. It sums the sleeps instead of reading the clock, so that
        // time during which the worker is paused, and can't deliver results, does not count.
        let mut idle = Duration::ZERO;
        loop {
            let is_killed = tokio::select! {
                () = tracker.wait() => {
                    self.hand_over_exits().await;
                    self.state.remains.release_all().await;
                    return self.hand_back_killed_tasks().await;
                }
                () = self.state.shutdown.kill.cancelled() => true,
                () = tokio::time::sleep(DRAIN_CHECK_INTERVAL) => false,
            };
            if is_killed {
                // Each attempt sees the kill too, and kills its own processes. Wait for that before the guard kills the
                // remaining process groups. Once a task's group is gone, its attempt can't find the descendants that
                // have left the group.
                let _ = tokio::time::timeout(KILL_LIMIT, tracker.wait()).await;
                self.state.guard.kill_all();
                return self.hand_back_killed_tasks().await;
            }

            idle = if self.state.guard.is_idle() { idle + DRAIN_CHECK_INTERVAL } else { Duration::ZERO };
            if idle > self.state.config.drain_report_limit {
                let (tokens, tasks) = self.state.undelivered_leases();
                self.registration.hand_back_leases(tokens).await;
                return Err(WorkerError::Undelivered { tasks, waited_seconds: idle.as_secs() });
            }
        }
    }

    /// Hands back the leases of the tasks that a kill has ended, so that other workers can run them. Returns `Ok` only if
    /// there are no such tasks, as after an ordinary drain.
    async fn hand_back_killed_tasks(&self) -> Result<(), WorkerError> {
        let (tokens, tasks) = self.state.undelivered_leases();
        if tasks.is_empty() {
            return Ok(());
        }
        let handed_back = self.registration.hand_back_leases(tokens).await;
        Err(WorkerError::Killed { tasks, handed_back })
    }
}

/// Whether the cluster has refused a call for a reason that a retry will not change.
pub(crate) fn is_permanent_refusal(error: &ClientError) -> bool {
    use ErrorCode::*;
    matches!(
        error.code(),
        Some(
            Validation
                | MalformedJson
                | UnsupportedMediaType
                | BodyTooLarge
                | UnknownEndpoint
                | MethodNotAllowed
                | Forbidden
        )
    )
}
