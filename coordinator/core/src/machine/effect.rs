//! Effects: how the state machine tells the store, the metrics and the dispatcher what a command has changed.
//!
//! Effects are listed in the order in which they happened. Their large parts are shared with the machine through `Arc`,
//! so that creating an effect is cheap.

use super::run::Run;
use super::tasks::{Attempt, Spec};
use super::workers::Worker;
use crate::command::TestTally;
use api::task::TaskState;
use std::sync::Arc;

/// One consequence of a command.
#[derive(Debug, Clone)]
pub enum Effect {
    /// A task was accepted.
    TaskSubmitted { spec: Arc<Spec> },
    /// A task was leased to a worker. Only the dispatcher and the metrics use this effect; the store ignores it.
    Assigned {
        spec: Arc<Spec>,
        worker_id: Arc<str>,
        token: u64,
        /// How long the task waited since its submission or its retry time, in log time.
        waited_ms: u64,
    },
    /// An attempt is over.
    AttemptEnded {
        spec: Arc<Spec>,
        /// The attempt, with its outcome.
        attempt: Box<Attempt>,
        /// True if the task was queued for another attempt.
        retried: bool,
        /// How long the attempt lasted since its assignment, in log time.
        run_ms: u64,
        /// The attempt's result, if the task is retried. The result of the final attempt is in `TaskFinished`.
        result: Option<Arc<str>>,
    },
    /// A task reached a final state.
    TaskFinished {
        spec: Arc<Spec>,
        state: TaskState,
        /// How many attempts were made.
        attempt: u32,
        /// The worker of the task's last attempt, if there was one.
        worker_id: Option<Arc<str>>,
        /// The time of this change, in Unix milliseconds.
        finished_wall_ms: i64,
        error: Option<Arc<str>>,
        result: Option<Arc<str>>,
    },
    /// A finished task was put back into the queue by hand: its last result is void.
    TaskReopened {
        spec: Arc<Spec>,
        /// The time of this change, in Unix milliseconds.
        wall_ms: i64,
    },
    /// A worker was registered, drained, lost or forgotten.
    WorkerChanged {
        /// The worker as it is now.
        worker: Box<Worker>,
        /// The time of this change, in Unix milliseconds.
        wall_ms: i64,
    },
    /// A run started, ended or resumed.
    RunChanged {
        /// The run as it is now.
        run: Box<Run>,
    },
    /// The results of a batch of tests were counted. Only the metrics use this effect; the store ignores it.
    TestsCounted {
        run: u64,
        /// The change to the run's test counts.
        tally: TestTally,
    },
    /// An event that is stored in the history, for people to look up later.
    Event {
        kind: EventKind,
        /// The task, run, worker or lease it is about; empty if it is about the cluster.
        subject: Arc<str>,
        detail: String,
        /// The time of this change, in Unix milliseconds.
        wall_ms: i64,
    },
}

/// What an [`Effect::Event`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    MaintenanceEnabled,
    MaintenanceDisabled,
    /// A worker has registered, for the first time or again.
    WorkerRegistered,
    /// A worker takes nothing new.
    WorkerDraining,
    /// A worker stopped responding.
    WorkerLost,
    /// A worker has drained and ended.
    WorkerStopped,
    /// A worker was throttled, or was taken out of service by a hold.
    WorkerHeld,
    /// A worker's throttling or hold has ended.
    WorkerReleased,
    /// A worker that was gone was forgotten.
    WorkerForgotten,
    /// A user put a finished task back into the queue.
    TaskReopened,
    /// A named lease changed its holder.
    NamedLeaseTaken,
    /// A named lease was given back.
    NamedLeaseReleased,
    /// A member was added or removed, or gained or lost its vote.
    MembersChanged,
    /// A replicated setting has a new value.
    SettingChanged,
    /// A run started or resumed.
    RunStarted,
    /// A run has ended.
    RunFinished,
    /// A run was ended early.
    RunCancelled,
    /// An admin revoked an access token.
    TokenRevoked,
}

impl EventKind {
    /// The name in DuckDB and on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            EventKind::MaintenanceEnabled => "maintenance_enabled",
            EventKind::MaintenanceDisabled => "maintenance_disabled",
            EventKind::WorkerRegistered => "worker_registered",
            EventKind::WorkerDraining => "worker_draining",
            EventKind::WorkerLost => "worker_lost",
            EventKind::WorkerStopped => "worker_stopped",
            EventKind::WorkerHeld => "worker_held",
            EventKind::WorkerReleased => "worker_released",
            EventKind::WorkerForgotten => "worker_forgotten",
            EventKind::TaskReopened => "task_reopened",
            EventKind::NamedLeaseTaken => "named_lease_taken",
            EventKind::NamedLeaseReleased => "named_lease_released",
            EventKind::MembersChanged => "members_changed",
            EventKind::SettingChanged => "setting_changed",
            EventKind::RunStarted => "run_started",
            EventKind::RunFinished => "run_finished",
            EventKind::RunCancelled => "run_cancelled",
            EventKind::TokenRevoked => "token_revoked",
        }
    }
}
