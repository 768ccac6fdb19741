//! This process's registration with the cluster: making it, renewing it, losing it to another process, and ending it.
//!
//! To *drain* is to take no new tasks, and to finish those that are running.

use super::{Shutdown, WorkerConfig, conditions, random_part};
use api::ErrorCode;
use api::worker::{ARCH_LABEL, Drain, HEARTBEAT_INTERVAL_MS, ID_LABEL, Register, VERSION_MARK, Welcome};
use client::{Client, ClientError, Repeat};
use program::percent_encode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The time limit of a call that is not a long poll.
pub const CALL_LIMIT: Duration = Duration::from_secs(5);
/// The time limit of a drain call that hands back no leases.
const DRAIN_LIMIT: Duration = Duration::from_secs(2);

/// What every call to the cluster needs.
#[derive(Debug)]
pub struct Registration {
    /// Identifies this process in calls to the cluster, because a worker id belongs to one process at a time.
    pub instance: String,
    pub client: Client,
    config: WorkerConfig,
    shutdown: Shutdown,
    /// Counts the registrations. If several calls learn at once that the cluster does not know this worker, the count
    /// lets only the first of them register again.
    generation: AtomicU64,
    /// Held while one caller registers again.
    registering: tokio::sync::Mutex<()>,
    /// The interval that the cluster asked for at the last registration.
    heartbeat_interval_ms: AtomicU64,
    drain_was_announced: AtomicBool,
    /// The cluster's error message, once another process has taken over this worker's id.
    replacement_message: OnceLock<String>,
}

impl Registration {
    /// Creates the registration without contacting the cluster.
    pub fn new(config: WorkerConfig, client: Client, shutdown: Shutdown) -> Registration {
        Registration {
            instance: format!("{}-{}{VERSION_MARK}{}", std::process::id(), random_part(), api::BUILD),
            client,
            config,
            shutdown,
            generation: AtomicU64::new(0),
            registering: tokio::sync::Mutex::new(()),
            heartbeat_interval_ms: AtomicU64::new(HEARTBEAT_INTERVAL_MS),
            drain_was_announced: AtomicBool::new(false),
            replacement_message: OnceLock::new(),
        }
    }

    /// The error message with which the cluster said that another process has taken over this worker's id.
    pub fn replacement_message(&self) -> Option<&String> {
        self.replacement_message.get()
    }

    /// Whether this process has tried to tell the cluster that it is draining.
    pub fn has_announced_drain(&self) -> bool {
        self.drain_was_announced.load(Ordering::Relaxed)
    }

    /// Registers this worker with the cluster, and adopts the heartbeat interval in the answer.
    pub async fn register(&self) -> Result<Welcome, ClientError> {
        let mut labels = self.config.labels.clone();
        labels.entry(ID_LABEL.to_owned()).or_insert_with(|| self.config.worker_id.clone());
        labels.entry(ARCH_LABEL.to_owned()).or_insert_with(|| std::env::consts::ARCH.to_owned());
        labels.insert(api::tree::LABEL.to_owned(), api::tree::LABEL_VALUE.to_owned());
        labels.insert(api::variables::LABEL.to_owned(), api::variables::LABEL_VALUE.to_owned());
        let body = Register {
            worker_id: self.config.worker_id.clone(),
            instance: Some(self.instance.clone()),
            labels,
            resources: self.config.resources.clone(),
            slots: self.config.slots,
            types: self.config.types.clone(),
            host: Some(program::machine::host_name()),
        };

        let client = self.client.with_deadline(CALL_LIMIT);
        let welcome: Welcome = client.post("/api/workers/register", &body, Repeat::Idempotent).await?;
        let interval_ms = welcome.registered.heartbeat_interval_ms.clamp(10, 60_000);
        self.heartbeat_interval_ms.store(interval_ms, Ordering::Relaxed);
        self.generation.fetch_add(1, Ordering::AcqRel);
        conditions::call_succeeded("register");
        tracing::info!(worker_id = %self.config.worker_id, slots = self.config.slots, "registered");
        Ok(welcome)
    }

    /// How many times this process has registered. Read it before a call, and pass it to [`Self::register_again`].
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Registers again after a call has failed with `UnknownWorker`. `generation` is the value from before that call.
    /// Does nothing if another caller has registered since. If registering fails, the next failed call tries again.
    pub async fn register_again(&self, generation: u64) {
        let _one_at_a_time = self.registering.lock().await;
        if self.generation() != generation {
            return;
        }

        program::passing!(warn, "the coordinator does not know this worker; registering again");
        if let Err(error) = self.register().await
            && !self.shut_down_if_replaced(&error)
        {
            conditions::call_failed("register", &error);
        }
        if self.shutdown.drain.is_cancelled() {
            self.announce_drain().await;
        }
    }

    /// If `error` says that another process now has this worker's id, shuts this worker down and returns true. The
    /// running tasks are killed, because the cluster has already ended their leases and runs them elsewhere.
    pub fn shut_down_if_replaced(&self, error: &ClientError) -> bool {
        let replaced = error.code() == Some(ErrorCode::WorkerIdTaken);
        if replaced && self.replacement_message.set(error.to_string()).is_ok() {
            program::passing!(error, %error, "another process has replaced this worker; stopping its tasks");
            self.shutdown.kill.cancel();
            self.shutdown.drain.cancel();
        }
        replaced
    }

    /// The API path of one of this worker's calls, such as `/api/workers/w1/lease` for `lease`.
    pub fn path(&self, call: &str) -> String {
        format!("/api/workers/{}/{call}", percent_encode(&self.config.worker_id))
    }

    pub fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.heartbeat_interval_ms.load(Ordering::Relaxed))
    }

    /// Tells the coordinator that this worker wants no new tasks.
    pub async fn announce_drain(&self) {
        self.send_drain(Drain {
            instance: Some(self.instance.clone()),
            hand_back: Vec::new(),
            stopped: false,
        })
        .await;
    }

    /// Tells the coordinator that this process is exiting.
    pub async fn announce_exit(&self) {
        self.send_drain(Drain {
            instance: Some(self.instance.clone()),
            hand_back: Vec::new(),
            stopped: true,
        })
        .await;
    }

    /// Announces the drain, and gives up the leases with these tokens, so that other workers may get their tasks at
    /// once. Returns whether the coordinator was told.
    pub async fn hand_back_leases(&self, tokens: Vec<u64>) -> bool {
        self.send_drain(Drain { instance: Some(self.instance.clone()), hand_back: tokens, stopped: false })
            .await
    }

    /// Makes the drain call, unless another process has taken over this worker's id.
    ///
    /// Returns false if the coordinator was not told. That only causes a delay, until the leases expire or the
    /// coordinator notices the missing heartbeats.
    async fn send_drain(&self, drain: Drain) -> bool {
        if self.replacement_message.get().is_some() {
            return false;
        }

        let client =
            self.client.with_deadline(if drain.hand_back.is_empty() { DRAIN_LIMIT } else { CALL_LIMIT });
        let path = self.path("drain");
        self.drain_was_announced.store(true, Ordering::Relaxed);
        let answer = client.post::<_, serde_json::Value>(&path, &drain, Repeat::Idempotent).await;
        answer
            .inspect_err(|error| program::passing!(warn, %error, "can't notify the coordinator of the drain"))
            .is_ok()
    }
}
