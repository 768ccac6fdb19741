//! The records of a snapshot of format 1 (snapshot version 2). Frozen: the order of variants and fields is the format.
//!
//! This program only reads the format. Each type with the suffix `V1` is converted to the current type of the same
//! name, which documents the fields.

use super::{
    Attempt, Checkpoint, Demand, DoneRequest, EvictedTotals, Head, Item, Limits, Membership, NamedLease,
    NotRun, TaskBody, WorkerBody, WorkerStatus,
};
use crate::command::format1::WorkerSpecV1;
use api::task::TaskState;
use postcard::{DeserializerError, UnexpectedEnd};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) const SNAPSHOT_VERSION: u16 = 2;

/// Reads one record and converts it to the current format. Also returns the bytes after the record.
pub(crate) fn take_item(bytes: &[u8]) -> Result<(Item, &[u8]), DeserializerError<UnexpectedEnd, !>> {
    let (old, rest) = postcard::take_from_bytes(bytes)?;
    let item = match old {
        ItemV1::Head(head) => Item::Head(Box::new(head.into())),
        ItemV1::Worker(spec, standing, registered_wall_ms, changed_log_ms) => Item::Worker(WorkerBody {
            spec: spec.into(),
            standing,
            registered_wall_ms,
            changed_log_ms,
            not_run: NotRun::default(),
        }),
        ItemV1::Demand(demand) => Item::Demand(demand),
        ItemV1::Task(task) => Item::Task(task.into()),
        ItemV1::End(tasks) => Item::End { tasks },
    };
    Ok((item, rest))
}

/// One record of a snapshot.
#[derive(Deserialize)]
enum ItemV1 {
    Head(HeadV1),
    /// The spec, the status, the wall time of the registration, and the log time of the last change of status.
    Worker(WorkerSpecV1, WorkerStatus, i64, u64),
    Demand(Demand),
    Task(TaskV1),
    /// The last record, with the number of tasks.
    End(u64),
}

#[derive(Deserialize)]
struct HeadV1 {
    checksum: u128,
    limits: LimitsV1,
    applied_index: u64,
    applied_term: u64,
    log_ms: u64,
    log_chain: u128,
    _checkpoints: Vec<Checkpoint>,
    checkpoint_wanted: bool,
    last_seq: u64,
    last_token: u64,
    maintenance: bool,
    maintenance_since: Option<i64>,
    maintenance_by: Option<String>,
    evicted: EvictedTotals,
    named: BTreeMap<String, NamedLease>,
    keys: BTreeMap<String, DoneRequest>,
    version: u32,
    members: Membership,
}

#[derive(Deserialize)]
struct LimitsV1 {
    finished_tasks: u64,
    unfinished_tasks: u64,
    attempts_per_task: u32,
    superseded_error_bytes: u32,
    workers: u32,
    named_leases: u32,
    backoff_cap_ms: u64,
    lost_worker_ms: u64,
    checkpoints: u32,
    checkpoint_interval: u64,
    finished_retention_ms: u64,
    lease_ttl_ms: u64,
    heartbeat_interval_ms: u64,
    worker_lost_ms: u64,
    timeout_grace_ms: u64,
    default_priority: u64,
    default_timeout_ms: u64,
    default_max_retries: u64,
    default_retry_backoff_ms: u64,
    batch_tasks: u64,
    request_keys: u64,
    request_key_ttl_ms: u64,
}

#[derive(Deserialize)]
struct TaskV1 {
    seq: u64,
    id: String,
    demand: u32,
    priority: u8,
    config: String,
    timeout_ms: u64,
    max_retries: u32,
    retry_backoff_ms: u64,
    created_log_ms: u64,
    created_wall_ms: i64,
    state: TaskState,
    attempt: u32,
    /// The number of attempts that don't count against `max_retries`.
    budget_base: u32,
    ready_at_ms: u64,
    attempts: Vec<Attempt>,
    result: Option<String>,
    ended_log_ms: u64,
    ended_wall_ms: Option<i64>,
}

impl From<HeadV1> for Head {
    fn from(old: HeadV1) -> Head {
        Head {
            checksum: old.checksum,
            applied_index: old.applied_index,
            applied_term: old.applied_term,
            log_ms: old.log_ms,
            log_chain: old.log_chain,
            checkpoint_wanted: old.checkpoint_wanted,
            last_seq: old.last_seq,
            last_token: old.last_token,
            maintenance: old.maintenance,
            maintenance_since: old.maintenance_since,
            maintenance_by: old.maintenance_by,
            evicted: old.evicted,
            named: old.named,
            keys: old.keys,
            version: old.version,
            members: old.members,
            limits: old.limits.into(),
            // Drop the checkpoints, because they have checksums of format 1. A node that replays the same entries
            // computes checksums of the current format, and the two nodes would seem to have diverged.
            checkpoints: Vec::new(),
            last_run: 0,
            cluster_state_hash: 0,
        }
    }
}

impl From<LimitsV1> for Limits {
    fn from(old: LimitsV1) -> Limits {
        Limits {
            finished_tasks: old.finished_tasks,
            unfinished_tasks: old.unfinished_tasks,
            attempts_per_task: old.attempts_per_task,
            superseded_error_bytes: old.superseded_error_bytes,
            workers: old.workers,
            named_leases: old.named_leases,
            backoff_cap_ms: old.backoff_cap_ms,
            lost_worker_ms: old.lost_worker_ms,
            checkpoints: old.checkpoints,
            checkpoint_interval: old.checkpoint_interval,
            finished_retention_ms: old.finished_retention_ms,
            lease_ttl_ms: old.lease_ttl_ms,
            heartbeat_interval_ms: old.heartbeat_interval_ms,
            worker_lost_ms: old.worker_lost_ms,
            timeout_grace_ms: old.timeout_grace_ms,
            default_priority: old.default_priority,
            default_timeout_ms: old.default_timeout_ms,
            default_max_retries: old.default_max_retries,
            default_retry_backoff_ms: old.default_retry_backoff_ms,
            batch_tasks: old.batch_tasks,
            request_keys: old.request_keys,
            request_key_ttl_ms: old.request_key_ttl_ms,
            ..Limits::default()
        }
    }
}

impl From<TaskV1> for TaskBody {
    fn from(old: TaskV1) -> TaskBody {
        TaskBody {
            seq: old.seq,
            id: old.id,
            demand: old.demand,
            priority: old.priority,
            config: old.config,
            timeout_ms: old.timeout_ms,
            max_retries: old.max_retries,
            retry_backoff_ms: old.retry_backoff_ms,
            created_log_ms: old.created_log_ms,
            created_wall_ms: old.created_wall_ms,
            state: old.state,
            attempt: old.attempt,
            ready_at_ms: old.ready_at_ms,
            attempts: old.attempts,
            ended_log_ms: old.ended_log_ms,
            ended_wall_ms: old.ended_wall_ms,
            uncounted: old.budget_base,
            result: old.result.map(Arc::from),
            default_timeout: false,
            run: 0,
            lost_workers: Vec::new(),
            not_run_on: Vec::new(),
        }
    }
}
