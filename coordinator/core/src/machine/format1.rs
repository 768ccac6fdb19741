//! The rules and hashes of format 1 (release f4b3bc8). Frozen: `tests/machine/format1.rs` replays a log of that
//! release, and compares the checksum after every entry.
//!
//! The log is never rewritten, because the hash chain covers its bytes and nodes hold different parts of it. An entry
//! is applied by the rules of the format that it was written in. The rules of format 1 differ from the current rules:
//!
//! - A lost lease costs a retry and waits for the backoff, like any failure.
//! - A worker that registers again keeps its leases. A draining worker that falls silent counts as lost, not stopped.
//! - Finished tasks are evicted by count and age, not by size, and enter the eviction hash with their old hash.
//!
//! Invariant: reading an old snapshot gives the same state as replaying the old entries before it. Otherwise nodes
//! whose snapshots are at different indexes would diverge.

use super::attempts::AttemptEnd;
use super::checksum::Canon;
use super::tasks::{Task, seconds, state_index};
use super::{Effect, EventKind, Limits, Machine, Worker, WorkerStatus, event, refused, unknown_worker};
use crate::command::{Batch, Command, ExpireReason, Reply, Stamp, format1::VERSION};
use api::ErrorCode;
use api::task::AttemptOutcome;

/// The settings that format 1 knew. A command of format 1 that names another setting is refused.
const SETTINGS: [&str; 19] = [
    "attempts_per_task",
    "batch_tasks",
    "default_max_retries",
    "default_priority",
    "default_retry_backoff_ms",
    "default_timeout_ms",
    "finished_retention_ms",
    "finished_tasks",
    "heartbeat_interval_ms",
    "lease_ttl_ms",
    "lost_worker_ms",
    "named_leases",
    "request_key_ttl_ms",
    "request_keys",
    "retry_backoff_cap_ms",
    "timeout_grace_ms",
    "unfinished_tasks",
    "worker_lost_ms",
    "workers",
];

impl Machine {
    /// Applies a command of `batch` by the rules of the batch's format; see [`Machine::apply`].
    pub fn apply_logged(
        &mut self,
        index: u64,
        term: u64,
        batch: &Batch,
        command: &Command,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        self.format1_rules = batch.format == VERSION;
        self.migrating |= self.format1_rules;
        let reply = self.apply(index, term, batch.stamp, command, effects);
        self.format1_rules = false;
        reply
    }

    /// Notes that the state is saved in a verified snapshot of the current format.
    pub fn finish_migration(&mut self) {
        self.migrating = false;
    }

    /// Applies the commands that format 1 handled differently; `None` for all others.
    pub(super) fn apply_format1(
        &mut self,
        command: &Command,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Option<Reply> {
        match command {
            Command::Expire { leases } => {
                let mut count = 0;
                for (task_id, token, reason) in leases {
                    // Skip a lease that has ended since the leader found it overdue.
                    if let Some(seq) = self.tasks.seq_of(task_id)
                        && self.leases.get(token) == Some(&seq)
                    {
                        self.expire_format1(seq, *reason, at, effects);
                        count += 1;
                    }
                }
                Some(Reply::Count(count))
            }
            Command::WorkerLost { worker_id, .. } => {
                let Some(worker) = self.workers.get(worker_id.as_str()) else {
                    return Some(unknown_worker(worker_id));
                };
                if !worker.standing.is_gone() {
                    let leases = worker.leases.clone();
                    self.set_standing(worker_id, WorkerStatus::Lost, at, effects);
                    let detail = format!("held {} leases", leases.len());
                    effects.push(event(EventKind::WorkerLost, worker_id, detail, at));
                    for (_, seq) in leases {
                        self.expire_format1(seq, ExpireReason::Silent, at, effects);
                    }
                }
                Some(Reply::Done)
            }
            Command::ChangeSettings { changes } => {
                // If format 1 knew all of the settings, this returns `None`, and the current rules apply.
                let unknown = changes.keys().find(|name| !SETTINGS.contains(&name.as_str()))?;
                Some(refused(ErrorCode::Validation, format!("there is no setting `{unknown}`")))
            }
            _ => None,
        }
    }

    /// Ends a lease as format 1 did. The error texts must not change, because they count in the checksum.
    fn expire_format1(&mut self, seq: u64, reason: ExpireReason, at: Stamp, effects: &mut Vec<Effect>) {
        let Some(task) = self.tasks.get(seq) else { return };
        let Some(attempt) = task.running_attempt() else { return };
        let (outcome, error) = match reason {
            ExpireReason::Silent => {
                (AttemptOutcome::LeaseExpired, format!("worker `{}` fell silent", attempt.worker_id))
            }
            ExpireReason::TimedOut => (
                AttemptOutcome::TimedOut,
                format!("ran beyond its limit of {} s", seconds(task.spec.timeout_ms)),
            ),
        };
        self.end_attempt(seq, AttemptEnd::unreported(outcome, Some(error), at), at, effects);
    }

    /// The checksum that format 1 gives this state, as its snapshots and backups record it. Reads every record.
    pub fn format1_checksum(&self) -> u128 {
        let mut counters = Canon::new(4);
        counters.u64(self.log_ms).u64(self.last_seq).u64(self.last_token);
        counters.u8(u8::from(self.maintenance)).maybe_i64(self.maintenance_since);
        if let Some(by) = &self.maintenance_by {
            counters.text(by);
        }
        counters.u64(self.evicted.tasks).u128(self.evicted.hash);
        self.limits.write_format1(&mut counters);

        (self.tasks.all().map(task_hash))
            .chain(self.workers.values().map(worker_hash))
            .chain(self.named.iter().map(|(name, lease)| lease.compute_hash(name)))
            .chain([self.keys.sum(), counters.hash(), self.cluster_state_hash()])
            .fold(0, u128::wrapping_add)
    }
}

/// A task's hash as format 1 computed it.
pub(super) fn task_hash(task: &Task) -> u128 {
    let spec = &task.spec;
    let demand = &spec.demand;

    let mut submitted = Canon::new(0);
    submitted
        .u64(spec.seq)
        .text(&spec.id)
        .text(&demand.kind)
        .texts(&demand.labels)
        .amounts(&demand.resources);
    submitted.u8(spec.priority).text(&spec.config).u64(spec.timeout_ms);
    submitted.u64(u64::from(spec.max_retries)).u64(spec.retry_backoff_ms);
    submitted.u64(spec.created_log_ms).i64(spec.created_wall_ms).u64(demand.any_of.len() as u64);
    for labels in &demand.any_of {
        submitted.texts(labels);
    }

    let mut canon = Canon::new(1);
    canon.u128(submitted.hash()).u8(state_index(task.state) as u8);
    canon.u64(u64::from(task.attempt)).u64(u64::from(task.uncounted)).u64(task.ready_at_ms);
    canon.u8(u8::from(task.result.is_some())).u128(task.result_hash);
    canon.u64(task.ended_log_ms).maybe_i64(task.ended_wall_ms).u64(task.attempts.len() as u64);
    task.attempts.iter().for_each(|attempt| attempt.write(&mut canon));
    canon.hash()
}

/// A worker's hash as format 1 computed it.
fn worker_hash(worker: &Worker) -> u128 {
    let spec = &worker.spec;
    let mut canon = Canon::new(2);
    canon.text(&worker.id).texts(&spec.labels).amounts(&spec.resources);
    canon.u64(u64::from(spec.slots)).u64(spec.types.len() as u64);
    for kind in &spec.types {
        canon.text(kind);
    }
    canon.maybe_text(spec.host.as_deref()).u8(worker.standing as u8);
    canon.i64(worker.registered_wall_ms).u64(worker.changed_log_ms).hash()
}

impl Limits {
    /// Hashes the limits that format 1 had.
    pub(super) fn write_format1(&self, canon: &mut Canon) {
        canon.u64(self.finished_tasks).u64(self.unfinished_tasks);
        canon.u64(u64::from(self.attempts_per_task)).u64(u64::from(self.superseded_error_bytes));
        canon.u64(u64::from(self.workers)).u64(u64::from(self.named_leases));
        canon.u64(self.backoff_cap_ms).u64(self.lost_worker_ms);
        canon.u64(u64::from(self.checkpoints)).u64(self.checkpoint_interval);
        canon.u64(self.finished_retention_ms).u64(self.lease_ttl_ms);
        canon.u64(self.heartbeat_interval_ms).u64(self.worker_lost_ms).u64(self.timeout_grace_ms);
        canon.u64(self.default_priority).u64(self.default_timeout_ms);
        canon.u64(self.default_max_retries).u64(self.default_retry_backoff_ms);
        canon.u64(self.batch_tasks).u64(self.request_keys).u64(self.request_key_ttl_ms);
    }
}
