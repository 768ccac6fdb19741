//! The worker: it leases tasks, runs them as processes, and reports their results.
//!
//! A *lease* is the worker's right to one attempt at a task, and is identified by its fencing *token*. A lease is
//! *taken back* when the cluster revokes it. To *drain* is to take no new tasks and finish the running ones.
//!
//! One [`session`] speaks the protocol of `api::worker`. Three things run concurrently: a long poll
//! for new leases, a heartbeat that never waits for anything else, and one [`attempt`] for each
//! lease, which ends with the delivery of its result ([`report`]). All leases are kept in one
//! table ([`lease_set`]). The session owns the [`registration`] and the [`state`]; attempts get
//! only the state.
//!
//! Invariants:
//! - Every lease call and heartbeat lists a token until its result has been accepted or refused. Otherwise the
//!   coordinator would deliver the task again while the result is on its way.
//! - If the coordinator no longer knows a token, the worker stops that task and reports no result, because the task may
//!   already run elsewhere.
//! - A worker id belongs to one process at a time. A second process with the same id waits until the first has stopped,
//!   or has missed two heartbeats. A process that learns that it was replaced stops its tasks.
//! - Losing contact with the cluster stops no task. Results wait, and when the cluster is back, it says which leases
//!   are still valid. Few results can pile up, because no new leases arrive meanwhile.
//! - A task that describes its files runs on exactly those files, or not at all (`workspace`).
//! - No task is given a secret of the worker ([`secrets`]).
//! - When a task is stopped, its processes are stopped with it ([`process`]). If the worker is killed, the processes of
//!   its tasks are killed too ([`guard`]).
//! - A worker that shuts down in an orderly way hands its unfinished leases back to the cluster.

pub mod attempt;
mod batch;
mod blocked_start;
mod collections;
mod conditions;
mod descendants;
mod done;
mod exits;
pub mod first_process;
pub mod guard;
pub mod lease_set;
mod leftovers;
mod metrics;
pub mod output;
mod phases;
pub mod process;
mod reaper;
pub mod registration;
pub mod report;
mod returns;
mod run_remains;
mod runner_process;
pub mod secrets;
pub mod session;
pub mod signals;
mod slot_numbers;
pub mod state;
mod variables;
mod workspace;

pub use reaper::use_forks_as_reapers;

use client::ClientError;
use futures_util::stream::{self, Stream, StreamExt};
use std::collections::BTreeMap;
use std::task::Poll;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The settings of a worker.
#[derive(Debug, Clone)]
pub struct WorkerConfig {
    /// The worker's id. The cluster treats a later process with the same id as the same worker.
    pub worker_id: String,
    /// Labels that tasks may require.
    pub labels: BTreeMap<String, String>,
    /// Resources that tasks may take.
    pub resources: BTreeMap<String, u64>,
    /// How many tasks it runs at once.
    pub slots: u32,
    /// Task types it asks for.
    pub types: Vec<String>,
    /// How long undelivered results are kept after the last task of a drain has ended.
    pub drain_report_limit: Duration,
    /// Where it keeps its copies of projects. Without a cache, it can only use its own folders.
    pub cache: Option<trees::cache::Cache>,
    /// If set, the worker exits when its work is done, or when it has waited this long for its first task.
    pub exit_when_done: Option<Duration>,
    /// Records a span for each task whose submission is traced.
    pub tracer: otlp::Tracer,
    /// Records the worker's metrics.
    pub meter: instruments::Meter,
}

/// The task types this worker can run.
pub const KNOWN_TYPES: [&str; 3] = ["command", "noop", api::run::TESTS];

/// Why a worker ended without having drained.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// The coordinator refused the registration, and trying again would not help.
    #[error("the worker {worker_id:?} was refused: {source}")]
    Refused { worker_id: String, source: ClientError },
    /// The worker was stopped before it had registered.
    #[error("stopped before any coordinator accepted the registration (tried {addresses})")]
    NeverRegistered { addresses: String },
    /// The leader is too old to respect `--only-label`, and would give this worker tasks without that label.
    #[error(
        "--only-label needs nodes newer than 0.2.0, and the leader is not: upgrade the nodes, or use --labels"
    )]
    LimitIgnored,
    /// Another process has taken over this worker's id.
    #[error("another process has replaced this worker, so its tasks were stopped: {by}")]
    Replaced { by: String },
    /// A second signal, or its time limit, ended the drain.
    #[error(
        "stopped before {} tasks had ended; other workers run them {}: {}",
        .tasks.len(), if *.handed_back { "now" } else { "once their leases have expired" }, .tasks.join(", ")
    )]
    Killed {
        tasks: Vec<String>,
        /// True if the cluster was told that it can assign these tasks again.
        handed_back: bool,
    },
    /// The drain ended with results that no coordinator accepted.
    #[error("{} results were not delivered within {waited_seconds} s (--drain-report-seconds): {}", .tasks.len(), .tasks.join(", "))]
    Undelivered {
        tasks: Vec<String>,
        /// How long the worker tried to deliver the results.
        waited_seconds: u64,
    },
}

/// How a worker is stopped.
#[derive(Debug, Clone, Default)]
pub struct Shutdown {
    /// Take nothing new, finish what runs, then end.
    pub drain: CancellationToken,
    /// Kill what runs, hand it back and end at once.
    pub kill: CancellationToken,
}

impl Shutdown {
    /// Fires `drain` at the first SIGTERM, SIGINT or SIGHUP and `kill` at the second, or when the drain has
    /// taken as long as it may.
    pub fn from_signals(drain_limit: Option<Duration>) -> std::io::Result<Shutdown> {
        use tokio::signal::unix::{SignalKind, signal};
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut hangup = (!program::ignores_hangup()).then(|| signal(SignalKind::hangup())).transpose()?;
        let shutdown = Shutdown::default();

        let signals = stream::poll_fn(move |context| {
            let hung_up = hangup.as_mut().is_some_and(|hangup| hangup.poll_recv(context).is_ready());
            if hung_up {
                program::passing!(warn, "SIGHUP stops a worker; it does not reload, so start it again");
            }
            // `|` polls both streams, so that each of them can wake this task.
            let has_signal =
                terminate.poll_recv(context).is_ready() | interrupt.poll_recv(context).is_ready() | hung_up;
            if !has_signal {
                return Poll::Pending;
            }
            // Stop listening for SIGHUP. A closing terminal may send it several times, which must not count as a second
            // signal.
            hangup = None;
            Poll::Ready(Some(()))
        });

        tokio::spawn(shutdown.clone().drain_then_kill(signals, drain_limit));
        Ok(shutdown)
    }

    /// Starts the drain at the first signal. Kills the tasks at the second signal, or after `drain_limit`.
    async fn drain_then_kill(
        self,
        mut signals: impl Stream<Item = ()> + Unpin,
        drain_limit: Option<Duration>,
    ) {
        signals.next().await;
        tracing::info!(
            "received a signal: draining; a second signal returns the running tasks to the cluster"
        );
        self.drain.cancel();

        let why = tokio::select! {
            _ = signals.next() => "a second signal came",
            () = tokio::time::sleep(drain_limit.unwrap_or_default()), if drain_limit.is_some() => {
                "the time of --drain-seconds is over"
            }
        };
        tracing::info!("{why}: stopping the running tasks and returning them to the cluster");
        self.kill.cancel();
    }
}

/// Runs a worker until it is stopped.
pub async fn run(
    config: WorkerConfig,
    client: client::Client,
    shutdown: Shutdown,
) -> Result<(), WorkerError> {
    program::descriptors::raise_limit();
    if config.types.iter().any(|kind| kind == api::run::TESTS) {
        let found = runners::Runner::installed(std::env::var_os("PATH").as_deref());
        let found: Vec<String> = found
            .iter()
            .map(|(runner, program)| format!("{} ({})", runner.name(), program.display()))
            .collect();
        let runners = if found.is_empty() { "none in PATH".to_owned() } else { found.join(", ") };
        tracing::info!(%runners, "found test runners; a project's own environment has precedence");
    }
    session::Session::new(config, client, shutdown).run().await
}

/// Returns a default worker id: the host's name and a random part. So two workers on one host have different ids, and a
/// restarted worker counts as a new one.
pub fn default_id() -> String {
    format!("{}-{}", program::machine::host_name(), random_part())
}

/// A few characters that no other process has.
fn random_part() -> String {
    let random = ulid::Ulid::generate().to_string().to_lowercase();
    random[random.len() - 8..].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_terminal_that_closes_drains_the_worker() {
        // Under `nohup` it is ignored.
        if !program::ignores_hangup() {
            let shutdown = Shutdown::from_signals(None).unwrap();
            rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::HUP).unwrap();
            shutdown.drain.cancelled().await;
        }
    }

    #[tokio::test]
    async fn a_drain_is_over_when_its_time_is_up() {
        let only_one = stream::iter([()]).chain(stream::pending());
        let shutdown = Shutdown::default();
        shutdown.clone().drain_then_kill(only_one, Some(Duration::ZERO)).await;
        assert!(shutdown.drain.is_cancelled() && shutdown.kill.is_cancelled());
    }
}
