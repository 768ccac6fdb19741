//! Log commands of format 1, as release f4b3bc8 wrote them. Frozen: the order of variants and fields is the format.
//!
//! They are converted to current commands, but applied by the rules of format 1 (`machine::format1`).

use super::{Command, ExpireReason, KeyedWrite, RequestKey, RetryFilter, TaskSpec, WorkerSpec};
use api::task::{ReportedStatus, TaskState};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The first byte of such an entry.
pub(crate) const VERSION: u8 = 1;

/// A command of format 1. The conversion to [`Command`] below names the fields of each variant.
#[derive(Deserialize)]
pub(super) enum CommandV1 {
    Submit(Vec<TaskSpecV1>),
    Cancel(String),
    Retry(String),
    RegisterWorker(WorkerSpecV1),
    DrainWorker(String),
    Assign(Vec<(String, String)>),
    Delivered(Vec<u64>),
    Complete(ResultV1),
    Expire(Vec<(String, u64, ExpireReason)>),
    WorkerLost(String),
    Maintenance(bool, Option<String>),
    Checkpoint,
    Evict(u64, u32),
    NamedLease(String, String, u64),
    RaiseVersion(u32),
    ChangeSettings(BTreeMap<String, u64>),
    RetryMany(RetryFilterV1),
    Keyed(RequestKey, KeyedWriteV1),
}

#[derive(Deserialize)]
pub(super) enum KeyedWriteV1 {
    Submit(Vec<TaskSpecV1>),
    Retry(String),
    RetryMany(RetryFilterV1),
}

#[derive(Deserialize)]
pub(super) struct TaskSpecV1 {
    task_id: String,
    kind: String,
    priority: u8,
    config: String,
    labels: BTreeMap<String, String>,
    resources: BTreeMap<String, u64>,
    timeout_ms: u64,
    max_retries: u32,
    retry_backoff_ms: u64,
    any_of: Vec<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
pub(crate) struct WorkerSpecV1 {
    worker_id: String,
    labels: BTreeMap<String, String>,
    resources: BTreeMap<String, u64>,
    slots: u32,
    types: Vec<String>,
    host: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct ResultV1 {
    task_id: String,
    worker_id: String,
    token: u64,
    success: bool,
    result: Option<String>,
    error: Option<String>,
    started_ms: i64,
    finished_ms: i64,
    resources: BTreeMap<String, u64>,
}

#[derive(Deserialize)]
pub(super) struct RetryFilterV1 {
    state: TaskState,
    kind: Option<String>,
    worker: Option<String>,
    limit: u32,
}

impl From<CommandV1> for Command {
    fn from(old: CommandV1) -> Command {
        let specs = |tasks: Vec<TaskSpecV1>| tasks.into_iter().map(TaskSpec::from).collect();
        match old {
            CommandV1::Submit(tasks) => Command::Submit { tasks: specs(tasks) },
            CommandV1::Cancel(task_id) => Command::Cancel { task_id },
            CommandV1::Retry(task_id) => Command::Retry { task_id },
            CommandV1::RegisterWorker(worker) => Command::RegisterWorker { worker: worker.into() },
            CommandV1::DrainWorker(worker_id) => Command::DrainWorker { worker_id, hand_back: Vec::new() },
            CommandV1::Assign(pairs) => Command::Assign { pairs },
            CommandV1::Delivered(tokens) => Command::Delivered { tokens },
            CommandV1::Complete(old) => Command::Complete {
                task_id: old.task_id,
                worker_id: old.worker_id,
                token: old.token,
                status: if old.success { ReportedStatus::Completed } else { ReportedStatus::Failed },
                result: old.result,
                error: old.error,
                started_ms: old.started_ms,
                finished_ms: old.finished_ms,
                resources: old.resources,
                tests: None,
            },
            CommandV1::Expire(leases) => Command::Expire { leases },
            CommandV1::WorkerLost(worker_id) => Command::WorkerLost { worker_id, instance: None },
            CommandV1::Maintenance(enabled, by) => Command::Maintenance { enabled, by },
            CommandV1::Checkpoint => Command::Checkpoint,
            CommandV1::Evict(before_log_ms, limit) => Command::Evict { before_log_ms, limit },
            CommandV1::NamedLease(name, holder, ttl_ms) => Command::NamedLease { name, holder, ttl_ms },
            CommandV1::RaiseVersion(to) => Command::RaiseVersion { to },
            CommandV1::ChangeSettings(changes) => Command::ChangeSettings { changes },
            CommandV1::RetryMany(filter) => Command::RetryMany { filter: filter.into() },
            CommandV1::Keyed(key, write) => {
                let write = match write {
                    KeyedWriteV1::Submit(tasks) => KeyedWrite::Submit { tasks: specs(tasks) },
                    KeyedWriteV1::Retry(task_id) => KeyedWrite::Retry { task_id },
                    KeyedWriteV1::RetryMany(filter) => KeyedWrite::RetryMany { filter: filter.into() },
                };
                Command::Keyed { key, write }
            }
        }
    }
}

impl From<TaskSpecV1> for TaskSpec {
    fn from(old: TaskSpecV1) -> TaskSpec {
        TaskSpec {
            task_id: old.task_id,
            kind: old.kind,
            priority: old.priority,
            config: old.config,
            labels: old.labels,
            resources: old.resources,
            timeout_ms: old.timeout_ms,
            default_timeout: false,
            max_retries: old.max_retries,
            retry_backoff_ms: old.retry_backoff_ms,
            any_of: old.any_of,
            run: 0,
        }
    }
}

impl From<WorkerSpecV1> for WorkerSpec {
    fn from(old: WorkerSpecV1) -> WorkerSpec {
        let WorkerSpecV1 { worker_id, labels, resources, slots, types, host } = old;
        WorkerSpec { worker_id, labels, resources, slots, types, host, instance: None }
    }
}

impl From<RetryFilterV1> for RetryFilter {
    fn from(RetryFilterV1 { state, kind, worker, limit }: RetryFilterV1) -> RetryFilter {
        RetryFilter { state, kind, worker, limit, run: None }
    }
}
