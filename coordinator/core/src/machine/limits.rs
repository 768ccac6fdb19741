//! The state machine's limits and timeouts.
//!
//! They decide what `apply` does, or what a leader does for the whole cluster. So they are part of the replicated
//! state: they are stored in snapshots and count in the checksum. A node's own config never changes them.
//! [`super::settings`] says which of them can be changed, and within which range.

use super::checksum::Canon;
use serde::{Deserialize, Serialize};

/// The limits and timeouts, which are the same on every replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// The maximum number of finished tasks in memory. Beyond it, the oldest one is evicted.
    pub finished_tasks: u64,
    /// The maximum number of tasks that have not ended. Beyond it, a submission is refused as overloaded.
    pub unfinished_tasks: u64,
    /// How many attempts are kept with a task. Older attempts are only in DuckDB.
    pub attempts_per_task: u32,
    /// Bytes of an attempt's error that are kept once another attempt has followed it.
    pub superseded_error_bytes: u32,
    /// The maximum number of workers' records. Those of workers that are gone make room for new ones.
    pub workers: u32,
    /// The maximum number of named leases.
    pub named_leases: u32,
    /// The longest back-off before a retry.
    pub backoff_cap_ms: u64,
    /// How long a worker's record is kept after the worker is gone. `worker_lost_ms` decides when a worker is lost.
    pub lost_worker_ms: u64,
    /// How many checkpoints are remembered.
    pub checkpoints: u32,
    /// A checkpoint is recorded at every log index that is a multiple of this number.
    pub checkpoint_interval: u64,
    /// How long a finished task stays in memory.
    pub finished_retention_ms: u64,
    /// A lease expires if its worker does not renew it for this long.
    pub lease_ttl_ms: u64,
    /// The time between a worker's heartbeats.
    pub heartbeat_interval_ms: u64,
    /// A worker is lost after this silence.
    pub worker_lost_ms: u64,
    /// The extra time after an attempt's time limit, in which its result can still arrive.
    pub timeout_grace_ms: u64,
    /// The time that a task's processes get between SIGTERM and SIGKILL.
    pub kill_grace_ms: u64,
    /// The priority of a task that sets none.
    pub default_priority: u64,
    /// The time limit per attempt for a task that sets none.
    pub default_timeout_ms: u64,
    /// The default for tasks that set no `max_retries`.
    pub default_max_retries: u64,
    /// A task ends as an error once it has lost this many workers.
    pub max_lost_leases: u64,
    /// The delay before the first retry, for a task that sets none.
    pub default_retry_backoff_ms: u64,
    /// The maximum number of tasks in one submission.
    pub batch_tasks: u64,
    /// The maximum number of idempotency keys that are remembered.
    pub request_keys: u64,
    /// How long an idempotency key is remembered.
    pub request_key_ttl_ms: u64,
    /// The maximum number of ended runs in memory. Beyond it, the run that ended first is evicted.
    pub finished_runs: u64,
    /// The maximum number of runs that have not ended. Beyond it, a new run is refused as overloaded.
    pub unfinished_runs: u64,
    /// The maximum total size of the configs, results and errors of the finished tasks in memory. Beyond it, the oldest
    /// finished task is evicted.
    pub finished_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            finished_tasks: 100_000,
            unfinished_tasks: 1_000_000,
            attempts_per_task: 20,
            superseded_error_bytes: 4096,
            workers: 10_000,
            named_leases: 10_000,
            backoff_cap_ms: 300_000,
            lost_worker_ms: 600_000,
            checkpoints: 64,
            checkpoint_interval: 256,
            finished_retention_ms: 600_000,
            lease_ttl_ms: api::worker::LEASE_TTL_MS,
            heartbeat_interval_ms: api::worker::HEARTBEAT_INTERVAL_MS,
            worker_lost_ms: api::worker::WORKER_LOST_MS,
            timeout_grace_ms: 5_000,
            kill_grace_ms: 10_000,
            default_priority: api::task::DEFAULT_PRIORITY as u64,
            default_timeout_ms: (api::task::DEFAULT_TIMEOUT_SECONDS * 1000.0) as u64,
            default_max_retries: api::task::DEFAULT_MAX_RETRIES as u64,
            max_lost_leases: 3,
            default_retry_backoff_ms: (api::task::DEFAULT_RETRY_BACKOFF_SECONDS * 1000.0) as u64,
            batch_tasks: api::task::MAX_BATCH_TASKS as u64,
            request_keys: 100_000,
            request_key_ttl_ms: 86_400_000,
            finished_runs: 1_000,
            unfinished_runs: 1_000,
            finished_bytes: 256 << 20,
        }
    }
}

impl Limits {
    /// Writes all limits to `canon`, for the state's checksum.
    pub(super) fn write(&self, canon: &mut Canon) {
        self.write_format1(canon);
        canon.u64(self.max_lost_leases).u64(self.kill_grace_ms);
        canon.u64(self.finished_runs).u64(self.unfinished_runs).u64(self.finished_bytes);
    }
}
