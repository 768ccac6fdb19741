//! Replicated settings: which of the [`Limits`] can be changed, under which name, and within which range.
//!
//! A change is a logged command, so that all nodes have the same settings at the same index. The state machine
//! validates the change again when it applies it. So if a leader of another version accepted an invalid change,
//! every node refuses it in the same way. The name of a setting must never be reused for something else.

use super::effect::{Effect, EventKind};
use super::{Limits, Machine, event, refused};
use crate::command::{Reply, Stamp};
use api::ErrorCode;
use std::collections::BTreeMap;

/// A field of [`Limits`] that an operator can change.
pub struct Setting {
    /// The setting's name in the API.
    pub name: &'static str,
    /// The description that users see.
    pub help: &'static str,
    /// The lowest valid value.
    pub min: u64,
    /// The highest valid value.
    pub max: u64,
    get: fn(&Limits) -> u64,
    set: fn(&mut Limits, u64),
}

impl Setting {
    /// The setting's value in `limits`.
    pub fn value(&self, limits: &Limits) -> u64 {
        (self.get)(limits)
    }
}

// Defines `SETTINGS`. Each row is `name = field of Limits: type of that field, valid range, help text;`.
macro_rules! settings {
    ($( $name:ident = $field:ident : $type:ty, $min:literal ..= $max:literal, $help:literal; )*) => {
        /// Every setting, by name.
        pub const SETTINGS: &[Setting] = &[$(
            Setting {
                name: stringify!($name),
                help: $help,
                min: $min,
                max: $max,
                get: |limits| limits.$field as u64,
                set: |limits, value| limits.$field = value as $type,
            },
        )*];
    };
}

const DAY_MS: u64 = 86_400_000;

settings! {
    attempts_per_task = attempts_per_task: u32, 1 ..= 1000, "Attempts kept with a task in memory; older ones are in DuckDB only.";
    batch_tasks = batch_tasks: u64, 1 ..= 10000, "Tasks in one batch.";
    default_max_retries = default_max_retries: u64, 0 ..= 1000, "Retries of a task that does not specify a number.";
    default_priority = default_priority: u64, 0 ..= 9, "Priority of a task that does not specify one, 0 to 9; higher runs first.";
    default_retry_backoff_ms = default_retry_backoff_ms: u64, 0 ..= 86400000, "Delay before the first retry of a task that does not specify one; doubled for each further retry.";
    default_timeout_ms = default_timeout_ms: u64, 1 ..= 604800000, "Time limit of an attempt, where the task does not specify one.";
    finished_bytes = finished_bytes: u64, 1048576 ..= 68719476736, "Bytes of the configs, results and errors of finished tasks in memory; beyond this limit, the oldest task is evicted. DuckDB keeps it longer.";
    finished_retention_ms = finished_retention_ms: u64, 1000 ..= 86400000, "How long a finished task stays in memory; DuckDB keeps it longer.";
    finished_runs = finished_runs: u64, 1 ..= 100000, "Finished runs kept in memory; beyond this limit, the oldest is evicted. DuckDB keeps it longer.";
    finished_tasks = finished_tasks: u64, 100 ..= 10000000, "Finished tasks kept in memory; beyond this limit, the oldest is evicted.";
    heartbeat_interval_ms = heartbeat_interval_ms: u64, 100 ..= 60000, "Interval between a worker's heartbeats; workers receive it when they register.";
    kill_grace_ms = kill_grace_ms: u64, 0 ..= 3600000, "How long the processes of a task that exceeds its time limit or is cancelled may take to end after SIGTERM, before SIGKILL.";
    lease_ttl_ms = lease_ttl_ms: u64, 1000 ..= 3600000, "A task's lease expires after this time unless its worker renews it.";
    lost_worker_ms = lost_worker_ms: u64, 1000 ..= 86400000, "How long a lost worker is remembered.";
    max_lost_leases = max_lost_leases: u64, 1 ..= 100, "A task fails when this many workers were lost while running it. After two, it runs alone on its worker.";
    named_leases = named_leases: u32, 1 ..= 1000000, "Named leases that may exist at the same time.";
    request_key_ttl_ms = request_key_ttl_ms: u64, 60000 ..= 604800000, "How long an Idempotency-Key is remembered.";
    request_keys = request_keys: u64, 1 ..= 1000000, "Idempotency keys remembered at the same time; beyond this limit, requests with a new key are refused.";
    retry_backoff_cap_ms = backoff_cap_ms: u64, 1 ..= 86400000, "Longest delay before a retry.";
    timeout_grace_ms = timeout_grace_ms: u64, 0 ..= 3600000, "Grace period after an attempt's time limit and kill_grace_ms before the leader ends the attempt.";
    unfinished_runs = unfinished_runs: u64, 1 ..= 100000, "Unfinished runs; beyond this limit, new ones are refused.";
    unfinished_tasks = unfinished_tasks: u64, 1 ..= 100000000, "Unfinished tasks; beyond this limit, submissions are refused.";
    worker_lost_ms = worker_lost_ms: u64, 1000 ..= 3600000, "A worker counts as lost after this time without a heartbeat.";
    workers = workers: u32, 1 ..= 1000000, "Registered workers, including lost ones.";
}

impl Limits {
    /// Returns these limits with the changes applied, or a list of everything that is wrong with the changes.
    pub fn with_changes(&self, changes: &BTreeMap<String, u64>) -> Result<Limits, Vec<String>> {
        let mut faults = Vec::new();
        let mut changed = self.clone();
        if changes.is_empty() {
            faults.push("no setting was given".to_owned());
        }

        for (name, value) in changes {
            match SETTINGS.iter().find(|setting| setting.name == name) {
                None => faults.push(format!("there is no setting `{name}`")),
                Some(setting) if (setting.min..=setting.max).contains(value) => {
                    (setting.set)(&mut changed, *value);
                }
                Some(Setting { min, max, .. }) => {
                    faults.push(format!("`{name}` is {value}; must be {min} to {max}"));
                }
            }
        }

        let two_heartbeats_ms = changed.heartbeat_interval_ms.saturating_mul(2);
        for (name, value) in
            [("lease_ttl_ms", changed.lease_ttl_ms), ("worker_lost_ms", changed.worker_lost_ms)]
        {
            if value < two_heartbeats_ms {
                faults.push(format!(
                    "`{name}` would be {value}, less than two heartbeats of {} ms: a single late heartbeat would end leases",
                    changed.heartbeat_interval_ms
                ));
            }
        }

        debug_assert!(changed.finished_retention_ms <= DAY_MS);
        if faults.is_empty() { Ok(changed) } else { Err(faults) }
    }
}

impl Machine {
    pub(super) fn change_settings(
        &mut self,
        changes: &BTreeMap<String, u64>,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let changed = match self.limits.with_changes(changes) {
            Ok(changed) => changed,
            Err(faults) => return refused(ErrorCode::Validation, faults.join("; ")),
        };

        for setting in SETTINGS {
            let old = setting.value(&self.limits);
            let new = setting.value(&changed);
            if old != new {
                let detail = format!("{new}, was {old}");
                effects.push(event(EventKind::SettingChanged, setting.name, detail, at));
            }
        }
        self.limits = changed;
        Reply::Done
    }
}
