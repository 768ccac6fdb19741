//! Dispatch: the leader's side of the worker protocol.
//!
//! Workers send heartbeats, and ask for tasks in *lease calls*, which are long polls. In both, a worker *lists* the
//! fencing tokens of the leases that it is working on. A lease reaches its worker in three steps:
//!
//! 1. The leader plans which pending task goes to which worker, and logs the plan as one `Assign`. Applying that entry
//!    creates the leases in the state machine.
//! 2. The leader wakes the worker's waiting call, which sends the leases in its answer.
//! 3. The worker lists the leases in a later call, which proves that the answer has arrived. The leader then logs them
//!    as *delivered*.
//!
//! The leader also ends leases that their workers stop listing, logs checkpoints, and evicts old tasks from memory (see
//! `upkeep`). What it knows beyond the log is in the *tracker* ([`LeaseTracker`]), which is in memory and lasts for one
//! term.
//!
//! Invariants:
//!
//! - A heartbeat or a lease call is answered only after this node has proved that it still leads. The proof is a
//!   read barrier, or an `Assign` of its own term that was applied after the call came. A deposed leader therefore
//!   extends nothing and cancels nothing.
//! - One `Assign` is in flight at most. Tasks that arrive meanwhile share the next one.
//! - A lease goes only to the process that has the worker's id (see `instances`).
//! - Nothing in the tracker is needed for safety. Losing it costs only a delay: leases live in the state
//!   machine, and only a logged command ends one.

mod attempts;
mod clients;
mod instances;
mod outcomes;
mod quotes;
mod review;
mod scheduling;
mod slot_numbers;
mod upkeep;

pub use coordinator_core::outcomes::RunTotals;
pub use review::HoldsUnavailable;

use api::cluster::Role;
use api::worker::{Heartbeat, HeartbeatAnswer, LeaseAnswer, LeaseRequest, LeasedTask, MAX_LEASE_WAIT_MS};
use coordinator_core::awake::Awake;
use coordinator_core::lease_tracker::{CallId, LeaseTracker, LogClock, Timing};
use coordinator_core::machine::{Backlog, LeaseView, Waiting, WorkerStatus};
use coordinator_node::{Node, NodeError, RaftView};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot};

/// The shortest time that a lease call waits. It gives the scheduler time to assign a task to the call.
const MIN_LEASE_WAIT_MS: u64 = 100;
/// With more waiting calls than this, the fleet counts as large.
const MANY_CALLS: usize = 100;
/// The time between two proofs of leadership for a large fleet's routine calls.
const SHARED_PROOF_MS: u64 = 100;
/// The loops read the clock several times a second, so a longer gap means that this process was paused.
const AWAKE_STEP_MS: u64 = 1_000;

/// Why a worker's call was not served.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DispatchError {
    /// The node could not serve the call.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The worker is not registered, or was declared lost.
    #[error("worker `{worker_id}` is not registered, or was declared lost: register again")]
    UnknownWorker { worker_id: String },
    /// Another process is this worker.
    #[error("worker id `{worker_id}` is in use by {holder}")]
    IdTaken {
        worker_id: String,
        /// A description of the process that has the id.
        holder: String,
    },
    /// Too many lease calls are waiting.
    #[error(
        "the limit of {} waiting lease calls is reached",
        coordinator_core::lease_tracker::MAX_WAITING_CALLS
    )]
    TooManyCalls,
}

/// Whether this node has proved that it still leads since a lease call came.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Leadership {
    Proven,
    Unproven,
}

/// The message that wakes a waiting lease call.
#[derive(Debug)]
struct PollWakeup {
    /// The fencing tokens of the leases to send in the answer.
    tokens: Vec<u64>,
    leadership: Leadership,
}

impl PollWakeup {
    /// A wake-up without leases.
    fn empty() -> PollWakeup {
        PollWakeup { tokens: Vec::new(), leadership: Leadership::Unproven }
    }
}

/// What the dispatcher keeps under one lock.
struct State {
    /// The tracker of the term that this node leads.
    tracker: Option<LeaseTracker>,
    /// The channel that wakes each waiting lease call.
    waiting: HashMap<CallId, oneshot::Sender<PollWakeup>>,
    /// Estimates the current *log time*, the time by which the state machine dates its entries.
    clock: LogClock,
    /// Measures the time for which this process has run without being paused.
    awake: Awake,
}

impl State {
    /// Reads the clock that measures a worker's silence. This clock stands still while this process is paused, so that
    /// workers are not blamed for the leader's pause. A pause shows as a long gap between two readings.
    fn now_ms(&mut self, started: Instant) -> u64 {
        let (now_ms, was_stopped) = self.awake.advance(started.elapsed().as_millis() as u64);
        if was_stopped && let Some(tracker) = self.tracker.as_mut() {
            tracker.resume(now_ms);
        }
        now_ms
    }
}

/// The leader's dispatcher; on a follower it only watches the outcomes. Cheap to clone.
#[derive(Clone)]
pub struct Dispatch {
    inner: Arc<Dispatcher>,
}

struct Dispatcher {
    node: Node,
    election_timeout_max_ms: u64,
    started: Instant,
    state: Mutex<State>,
    /// Wakes the scheduling loop.
    wake: Notify,
    /// Locked for writing from a plan until its `Assign` is applied.
    assigning: tokio::sync::RwLock<()>,
    /// The node's store, which knows whether the previous release's database is still kept.
    store: std::sync::OnceLock<std::sync::Weak<coordinator_store::Store>>,
    /// What the last review of the workers in this term found.
    reviewed: Mutex<api::work::Work>,
    /// The ids of the workers whose trials must be batches of tests, by that review.
    tried_with_tests: Mutex<BTreeSet<String>>,
    /// By worker: the log time at which it last reported progress in preparing a project's files.
    preparing: Mutex<HashMap<String, u64>>,
    outcomes: outcomes::OutcomeWatch,
    clients: Mutex<clients::Clients>,
}

impl Dispatch {
    /// Creates an idle dispatcher; [`Dispatch::spawn`] starts it.
    pub fn new(node: Node, election_timeout_max_ms: u64) -> Self {
        let inner = Dispatcher {
            node,
            election_timeout_max_ms,
            started: Instant::now(),
            state: Mutex::new(State {
                tracker: None,
                waiting: HashMap::new(),
                clock: LogClock::default(),
                awake: Awake::new(AWAKE_STEP_MS),
            }),
            wake: Notify::new(),
            assigning: Default::default(),
            store: Default::default(),
            reviewed: Mutex::default(),
            tried_with_tests: Mutex::default(),
            preparing: Mutex::default(),
            outcomes: Default::default(),
            clients: Mutex::default(),
        };
        Dispatch { inner: Arc::new(inner) }
    }

    /// Starts the dispatcher's loops. Ends with the node, or when aborted.
    pub fn spawn(&self) -> tokio::task::JoinHandle<()> {
        let dispatch = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = dispatch.run() => {}
                () = dispatch.watch_outcomes() => {}
            }
        })
    }

    /// Records a worker's heartbeat, and tells the worker which of its leases have ended.
    pub async fn heartbeat(
        &self,
        worker_id: &str,
        heartbeat: &Heartbeat,
    ) -> Result<HeartbeatAnswer, DispatchError> {
        self.must_own(worker_id, heartbeat.instance.as_deref()).await?;
        self.with_tracker(|tracker, now_ms| {
            tracker.note_contact(worker_id, &heartbeat.tokens, now_ms);
            tracker.note_running_tests(&heartbeat.tests);
        })?;

        // A deposed leader must not answer, so prove leadership first.
        self.prove_leadership().await?;
        let comparison = self.compare_leases(worker_id, &heartbeat.tokens);
        self.queue_as_delivered(comparison.newly_delivered)?;
        Ok(HeartbeatAnswer { cancel: comparison.cancel, draining: comparison.draining })
    }

    /// Serves a worker's long poll for tasks.
    pub async fn lease(&self, worker_id: &str, request: &LeaseRequest) -> Result<LeaseAnswer, DispatchError> {
        let instance = request.instance.as_deref();
        self.must_own(worker_id, instance).await?;
        let comparison = self.compare_leases_for_lease_call(worker_id, &request.tokens);

        // Register the call. Give it any leases that the worker has not received yet, and let the scheduler look for
        // more tasks.
        let (mut call, mut receiver) = self.begin_call(worker_id, request)?;
        self.send_leases(&BTreeSet::from([worker_id.to_owned()]), Leadership::Unproven);
        self.inner.wake.notify_one();

        // A call does not wait if the worker must learn that it is draining, or that a lease has ended.
        let has_news = comparison.draining || !comparison.cancel.is_empty();
        let wait_ms = if has_news { 0 } else { request.wait_ms.clamp(MIN_LEASE_WAIT_MS, MAX_LEASE_WAIT_MS) };
        let wakeup = wait_for_wakeup(&mut receiver, Duration::from_millis(wait_ms)).await?;

        // A deposed leader must not answer, so prove leadership unless an `Assign` has just done that.
        if wakeup.leadership == Leadership::Unproven {
            self.prove_leadership().await?;
        }

        // Compare again, because leases may have ended while the call waited.
        let comparison = self.compare_leases_for_lease_call(worker_id, &request.tokens);
        let Some(tasks) = self.tasks_to_send(worker_id, instance, &wakeup.tokens) else {
            return Err(self.refusal(worker_id, instance));
        };
        self.queue_as_delivered(comparison.newly_delivered)?;
        call.answered = true;
        Ok(LeaseAnswer { tasks, cancel: comparison.cancel, draining: comparison.draining })
    }

    /// Proves that this node still leads. Each proof is a round trip to the followers, which calls share if they ask at
    /// the same moment. So in a large fleet, they wait for the next tick of a common clock.
    async fn prove_leadership(&self) -> Result<(), NodeError> {
        if self.waiting_calls() > MANY_CALLS {
            let started = self.inner.started;
            let tick_ms = (started.elapsed().as_millis() as u64).next_multiple_of(SHARED_PROOF_MS);
            tokio::time::sleep_until((started + Duration::from_millis(tick_ms)).into()).await;
        }
        self.node().read_barrier().await.map(drop)
    }

    /// The tasks of the leases with these tokens, for the answer to a lease call.
    ///
    /// Returns `None` if the calling process, `instance`, has lost the worker's id while its call waited. The leases may
    /// then belong to another process.
    fn tasks_to_send(
        &self,
        worker_id: &str,
        instance: Option<&str>,
        tokens: &[u64],
    ) -> Option<Vec<LeasedTask>> {
        let machine = self.node().machine();
        let ttl = SignedDuration::from_millis(machine.limits().lease_ttl_ms as i64);
        let expires_at = Timestamp::now() + ttl;

        if !instances::owns(&machine, worker_id, instance) {
            return None;
        }
        let mut tasks =
            Vec::from_iter(tokens.iter().filter_map(|token| machine.leased_task(*token, expires_at)));
        drop(machine);

        for task in tasks.iter_mut().filter(|task| task.kind == api::run::TESTS) {
            let Some(run) = self.node().machine().run_of_lease(task.token) else { continue };
            if let Some(origin) = &run.origin
                && let Some(config) = slot_numbers::add_to(&task.config, origin, worker_id)
            {
                task.config = config;
            }
        }
        Some(tasks)
    }

    /// Queues the leases with these tokens, so that `upkeep` logs them as delivered. Fails unless this node leads.
    fn queue_as_delivered(&self, tokens: Vec<u64>) -> Result<(), NodeError> {
        self.with_tracker(|tracker, _| tracker.confirm(tokens))
    }

    /// Records that the results of these leases were accepted, which frees their slots for the worker's waiting calls.
    pub fn note_accepted_results(&self, worker_id: &str, tokens: &[u64]) {
        let note = |tracker: &mut LeaseTracker, now_ms| {
            if !tokens.is_empty() {
                tracker.note_contact(worker_id, &[], now_ms);
            }
            tracker.note_accepted_results(worker_id, tokens, now_ms);
        };
        // A node that does not lead has no tracker, and nothing to record.
        if self.with_tracker(note).is_ok() {
            self.inner.wake.notify_one();
        }
    }

    /// Wakes the waiting call of the worker that runs a cancelled task.
    pub fn task_cancelled(&self, task_id: &str) {
        let worker = self.node().machine().last_worker(task_id);
        if let Some(worker) = worker {
            self.wake_cancelled(|id| id == worker);
        }
    }

    /// Wakes the waiting calls of the workers that run a cancelled run's tasks.
    pub fn run_cancelled(&self) {
        self.wake_cancelled(|_| true);
    }

    /// The test that runs now in the batch with this token, as its worker last reported.
    pub fn running_test(&self, token: u64) -> Option<String> {
        self.with_tracker(|tracker, _| tracker.running_test(token).map(str::to_owned)).ok().flatten()
    }

    /// Wakes the waiting calls of the selected workers that still work on leases which have ended.
    fn wake_cancelled(&self, is_selected: impl Fn(&str) -> bool) {
        let mut state = self.inner.state.lock();
        let State { tracker: Some(tracker), waiting, .. } = &mut *state else { return };
        let machine = self.node().machine();

        // A lease that has ended with the worker's own result leaves the worker nothing to cancel.
        let must_cancel = |token: &u64| machine.lease(*token).is_none() && !tracker.was_reported(*token);
        let mut calls: Vec<CallId> = Vec::new();
        for (call, worker, running_tokens) in tracker.waiting_holds() {
            if is_selected(worker) && running_tokens.iter().any(must_cancel) {
                calls.push(call);
            }
        }
        drop(machine);

        for call in calls {
            if let Some(sender) = waiting.remove(&call) {
                // Sending fails if the worker has disconnected. Dropping its `OpenCall` then ends the call.
                let _ = sender.send(PollWakeup::empty());
            }
        }
    }

    /// Answers a worker's waiting calls with the current state, after it was drained or registered again.
    pub fn worker_changed(&self, worker_id: &str) {
        self.send_leases(&BTreeSet::from([worker_id.to_owned()]), Leadership::Unproven);
        let mut state = self.inner.state.lock();
        let State { tracker: Some(tracker), waiting, .. } = &mut *state else { return };
        for call in tracker.waiting_calls_of(worker_id) {
            if let Some(sender) = waiting.remove(&call) {
                // Sending fails if the worker has disconnected. Dropping its `OpenCall` then ends the call.
                let _ = sender.send(PollWakeup::empty());
            }
        }
    }

    /// Milliseconds since the worker's last call; none on a node that does not lead.
    pub fn contact_age_ms(&self, worker_id: &str) -> Option<u64> {
        self.with_tracker(|tracker, now_ms| tracker.contact_age_ms(worker_id, now_ms)).ok().flatten()
    }

    /// How long no worker at all has called this leader. `None` until that exceeds two heartbeat intervals.
    pub fn workers_silent_ms(&self) -> Option<u64> {
        let silent_ms = self.with_tracker(|tracker, now_ms| tracker.all_silent_ms(now_ms)).ok()?;
        (silent_ms > 2 * self.node().settings().heartbeat_interval_ms).then_some(silent_ms)
    }

    /// Why pending tasks wait, and for how long.
    pub fn waiting_tasks(&self) -> Waiting {
        self.backlog().waiting()
    }

    /// The queue and the workers at this moment.
    pub fn backlog(&self) -> Backlog {
        let log_ms = self.node().machine().log_ms();
        let now_log_ms = self.now_log_ms(log_ms);
        self.node().machine().backlog(now_log_ms)
    }

    /// The use of slots and the waiting tasks of each pool.
    pub fn pools(&self) -> api::pool::Pools {
        let log_ms = self.node().machine().log_ms();
        let now_log_ms = self.now_log_ms(log_ms);
        let survey = self.node().machine().pool_survey(now_log_ms);
        survey.pools()
    }

    /// The load of each pool. Empty unless this node leads.
    pub fn pools_if_leading(&self) -> BTreeMap<String, api::pool::PoolLoad> {
        if leads(&self.node().view()) { self.pools().pools } else { BTreeMap::new() }
    }

    /// The number of waiting lease calls.
    pub fn waiting_calls(&self) -> usize {
        self.inner.state.lock().waiting.len()
    }

    fn node(&self) -> &Node {
        &self.inner.node
    }

    /// The timeouts that follow from the current settings.
    fn timing(&self) -> Timing {
        Timing::new(self.node().machine().limits(), self.inner.election_timeout_max_ms)
    }

    /// Estimates the current log time from `machine_log_ms`, the log time of the last applied entry.
    fn now_log_ms(&self, machine_log_ms: u64) -> u64 {
        let mut state = self.inner.state.lock();
        let now_ms = state.now_ms(self.inner.started);
        state.clock.now(machine_log_ms, now_ms)
    }

    /// Calls `work` with this term's tracker and [`State::now_ms`]. The tracker is created at its first use. Fails
    /// unless this node leads.
    fn with_tracker<T>(&self, work: impl FnOnce(&mut LeaseTracker, u64) -> T) -> Result<T, NodeError> {
        let view = self.node().view();
        if !leads(&view) {
            return Err(if view.leader.is_some() { NodeError::NotLeader } else { NodeError::NoLeader });
        }
        let mut state = self.inner.state.lock();
        let now_ms = state.now_ms(self.inner.started);

        // A new term gets a new tracker. Dropping the senders ends the calls that still wait from the previous term.
        if state.tracker.as_ref().is_none_or(|tracker| tracker.term() < view.term) {
            state.waiting.clear();
            state.tracker = Some(LeaseTracker::open(view.term, now_ms, self.timing()));
        }
        match state.tracker.as_mut() {
            Some(tracker) if tracker.term() == view.term => Ok(work(tracker, now_ms)),
            _ => Err(NodeError::NotLeader),
        }
    }

    /// Drops what the dispatcher kept for `term`, once this node no longer leads it.
    fn end_term(&self, term: u64) {
        *self.inner.reviewed.lock() = api::work::Work::default();
        self.inner.tried_with_tests.lock().clear();
        self.inner.preparing.lock().clear();
        *self.inner.clients.lock() = clients::Clients::default();
        let mut state = self.inner.state.lock();
        if state.tracker.as_ref().is_some_and(|tracker| tracker.term() <= term) {
            state.tracker = None;
            // Dropping a sender ends its waiting call.
            state.waiting.clear();
        }
    }

    /// Like [`Dispatch::compare_leases`], but does not cancel a lease that has just ended with a result. The worker may
    /// still list such a lease, because it sent its lease call before the result.
    fn compare_leases_for_lease_call(&self, worker_id: &str, tokens: &[u64]) -> LeaseComparison {
        let mut comparison = self.compare_leases(worker_id, tokens);
        if !comparison.cancel.is_empty() {
            // This fails only if the node has stopped leading. The lease call then fails at a later step.
            let _ = self
                .with_tracker(|tracker, _| comparison.cancel.retain(|token| !tracker.was_reported(*token)));
        }
        comparison
    }

    /// Compares the fencing tokens that a worker listed in its call with its leases in the state machine.
    fn compare_leases(&self, worker_id: &str, tokens: &[u64]) -> LeaseComparison {
        let machine = self.node().machine();
        let draining =
            machine.worker(worker_id).is_none_or(|worker| worker.standing() == WorkerStatus::Draining);

        let mut comparison = LeaseComparison { cancel: Vec::new(), newly_delivered: Vec::new(), draining };
        for token in tokens {
            match machine.lease(*token) {
                Some(lease) if lease.worker_id == worker_id => {
                    if !lease.delivered {
                        comparison.newly_delivered.push(*token);
                    }
                }
                _ => comparison.cancel.push(*token),
            }
        }
        comparison
    }

    /// Registers a lease call as waiting. Returns its guard, and the receiver that wakes it.
    fn begin_call(
        &self,
        worker_id: &str,
        request: &LeaseRequest,
    ) -> Result<(OpenCall, oneshot::Receiver<PollWakeup>), DispatchError> {
        let (sender, wakeup) = oneshot::channel();
        let id_and_term = self.with_tracker(|tracker, now_ms| {
            // Renew the leases of the running tasks, and of those whose results the worker is still sending.
            tracker.note_contact(worker_id, &request.tokens, now_ms);
            tracker.note_contact(worker_id, &request.reporting, now_ms);
            let id = tracker.begin_call(worker_id, request.slots, &request.tokens, &request.reporting)?;
            Some((id, tracker.term()))
        })?;

        let Some((id, term)) = id_and_term else { return Err(DispatchError::TooManyCalls) };
        let mut state = self.inner.state.lock();
        // The term may have ended while the lock was released. Nothing would then wake this call.
        if state.tracker.as_ref().is_none_or(|tracker| tracker.term() != term) {
            return Err(NodeError::NoLeader.into());
        }
        state.waiting.insert(id, sender);
        drop(state);
        Ok((OpenCall { dispatch: self.clone(), id, term, answered: false }, wakeup))
    }

    /// Wakes these workers' waiting calls with the leases that the workers have not received yet.
    fn send_leases(&self, workers: &BTreeSet<String>, leadership: Leadership) {
        let leases: Vec<(&String, Vec<LeaseView>)> = {
            let machine = self.node().machine();
            workers.iter().map(|worker| (worker, machine.leases_of(worker))).collect()
        };
        let mut state = self.inner.state.lock();
        let now_ms = state.now_ms(self.inner.started);
        let State { tracker: Some(tracker), waiting, .. } = &mut *state else { return };
        for (worker, leases) in leases {
            for (call, tokens) in tracker.distribute_leases(worker, &leases, now_ms) {
                let is_woken = match waiting.remove(&call) {
                    Some(sender) => sender.send(PollWakeup { tokens, leadership }).is_ok(),
                    None => false,
                };
                // If the call has stopped waiting, end it as unanswered. Its leases then go to the worker's next call.
                if !is_woken {
                    tracker.end_call(call, false);
                }
            }
        }
    }

    /// Schedules and does the periodic work during each term that this node leads.
    async fn run(&self) {
        let mut view = self.node().watch();
        loop {
            let current_view = view.borrow_and_update().clone();
            if leads(&current_view) {
                // The first use creates this term's tracker. It fails only if this node has stopped leading again.
                let _ = self.with_tracker(|_, _| ());
                tracing::info!(term = current_view.term, "dispatching tasks to workers");
                tokio::select! {
                    () = self.schedule() => {}
                    () = self.upkeep() => {}
                    () = deposed(&mut view, current_view.term) => {}
                }
                self.end_term(current_view.term);
            } else if view.changed().await.is_err() {
                return;
            }
        }
    }
}

/// How the leases that a worker listed in its call differ from its leases in the state machine.
struct LeaseComparison {
    /// The listed tokens whose leases have ended or belong to another worker. The worker must stop these tasks.
    cancel: Vec<u64>,
    /// The listed tokens whose leases are not yet logged as delivered.
    newly_delivered: Vec<u64>,
    /// Whether the worker is draining or unknown, and so gets no new tasks.
    draining: bool,
}

/// A lease call in progress; dropping it ends the call in the tracker.
struct OpenCall {
    dispatch: Dispatch,
    id: CallId,
    term: u64,
    /// Whether the call has returned an answer. If not, its leases go to the worker's next call.
    answered: bool,
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let mut state = self.dispatch.inner.state.lock();
        state.waiting.remove(&self.id);
        if let Some(tracker) = state.tracker.as_mut().filter(|tracker| tracker.term() == self.term) {
            tracker.end_call(self.id, self.answered);
        }
    }
}

/// Waits until a lease call is woken. Returns an empty wake-up if `limit` passes first.
async fn wait_for_wakeup(
    receiver: &mut oneshot::Receiver<PollWakeup>,
    limit: Duration,
) -> Result<PollWakeup, NodeError> {
    match tokio::time::timeout(limit, &mut *receiver).await {
        Ok(Ok(wakeup)) => Ok(wakeup),
        // The sender is dropped when the term ends.
        Ok(Err(_closed)) => Err(NodeError::NoLeader),
        Err(_elapsed) => {
            // Leases may be sent at this very moment. Close the channel before the last read, so that they are either
            // received here or their sender learns that they were not.
            receiver.close();
            Ok(receiver.try_recv().unwrap_or(PollWakeup::empty()))
        }
    }
}

fn leads(view: &RaftView) -> bool {
    view.role == Role::Leader && view.leader_ready
}

/// Returns when this node no longer leads the term.
async fn deposed(view: &mut tokio::sync::watch::Receiver<RaftView>, term: u64) {
    let gone = |view: &RaftView| !leads(view) || view.term != term;
    // An error means that the node has ended, which deposes it too.
    let _ = view.wait_for(gone).await;
}
