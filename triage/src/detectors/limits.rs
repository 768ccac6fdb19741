//! PURE. The thresholds at which the detectors report a finding.
//!
//! A limit with `low` in its name is a *low-water mark*: a finding that began above the main limit ends only below it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The limits of all detectors. Every one may be set in the config file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// In how many rounds in a row a detector must see a problem before it reports a finding.
    pub confirmations: u32,
    /// How many log entries a voter may be behind.
    pub lag_entries: u64,
    /// The low-water mark of `lag_entries`.
    pub lag_low_entries: u64,
    /// For how long a voter may exceed `lag_entries` or `ack_p99_ms` before that is reported.
    pub lag_hold_seconds: f64,
    /// How long a voter may take to acknowledge an entry. That time is its round trip from the leader, plus the 99th
    /// percentile of its log's syncs. This is also the limit for the round trip of a link.
    pub ack_p99_ms: f64,
    /// The low-water mark of `ack_p99_ms`.
    pub ack_low_ms: f64,
    /// The latency objective: how long the leader may take to commit a write. It is reported if most writes take longer
    /// for `lag_hold_seconds`.
    pub commit_ms: f64,
    /// How long one of a node's operations, such as rebuilding its database, may go without progress.
    pub operation_seconds: f64,
    /// How long the applier or the Raft thread may stall while there is work.
    pub stall_seconds: f64,
    /// How long one synced log write may take. Disks stall for a while without being stuck.
    pub log_stall_seconds: f64,
    /// The used share of a disk at which a warning begins.
    pub disk_warn_percent: f64,
    /// The low-water mark of `disk_warn_percent`.
    pub disk_low_percent: f64,
    /// The used share of a disk at which the disk counts as full, and the finding becomes critical.
    pub disk_floor_percent: f64,
    /// A disk with this many free MiB is not reported, however large its used share is.
    pub disk_plenty_mb: u64,
    /// How much memory a node may use, as a share of its machine's memory or of its `max_memory_mb`.
    pub memory_percent: f64,
    /// The low-water mark of `memory_percent`.
    pub memory_low_percent: f64,
    /// How many file descriptors a node may have open, as a share of its limit.
    pub fds_percent: f64,
    /// The low-water mark of `fds_percent`.
    pub fds_low_percent: f64,
    /// The share of the time in which a node may wait for a CPU. Its low-water mark is half of this value.
    pub cpu_wait_percent: f64,
    /// By how much the clocks of two nodes may differ.
    pub clock_offset_ms: u64,
    /// The low-water mark of `clock_offset_ms`.
    pub clock_offset_low_ms: u64,
    /// How often the leader may change within a minute.
    pub leader_changes_per_minute: u64,
    /// How long a node's term may run ahead of the leader's.
    pub term_ahead_seconds: f64,
    /// How long a leader without a quorum, or of an old term, may keep claiming to lead. A healthy leader steps down
    /// within an election timeout. While syncs are slow, it also gets the time for two of them.
    pub stale_leader_seconds: f64,
    /// How long a new process may take to connect to its peers.
    pub settle_seconds: f64,
    /// How long a node that has announced its stop may stay away, as long as the others are a quorum.
    pub stop_grace_seconds: f64,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            confirmations: 2,
            lag_entries: 1_000,
            lag_low_entries: 500,
            lag_hold_seconds: 10.0,
            ack_p99_ms: 500.0,
            ack_low_ms: 400.0,
            commit_ms: 250.0,
            operation_seconds: 60.0,
            stall_seconds: 2.0,
            log_stall_seconds: 5.0,
            disk_warn_percent: 85.0,
            disk_low_percent: 82.0,
            disk_floor_percent: 95.0,
            disk_plenty_mb: api::cluster::DISK_PLENTY_BYTES >> 20,
            memory_percent: 90.0,
            memory_low_percent: 85.0,
            fds_percent: 90.0,
            fds_low_percent: 80.0,
            cpu_wait_percent: 60.0,
            clock_offset_ms: 250,
            clock_offset_low_ms: 200,
            leader_changes_per_minute: 3,
            term_ahead_seconds: 5.0,
            stale_leader_seconds: 2.0,
            settle_seconds: 5.0,
            stop_grace_seconds: 120.0,
        }
    }
}

impl Limits {
    /// These limits, with each resource's limit replaced by its low-water mark: the value at which a shortage ends.
    pub fn low_water(&self) -> Limits {
        Limits {
            disk_warn_percent: self.disk_low_percent,
            // This limit is on free space, so a shortage ends at a higher value.
            disk_plenty_mb: self.disk_plenty_mb.saturating_add(self.disk_plenty_mb / 5),
            memory_percent: self.memory_low_percent,
            fds_percent: self.fds_low_percent,
            cpu_wait_percent: self.cpu_wait_percent / 2.0,
            ..self.clone()
        }
    }

    /// The limits that differ from the defaults. `confirmations` and `stop_grace_seconds` are left out, because a daemon
    /// has its own config keys for them.
    pub fn changed(&self) -> BTreeMap<String, f64> {
        let defaults = serde_json::json!(Limits::default());
        let serde_json::Value::Object(fields) = serde_json::json!(self) else { return BTreeMap::new() };

        let mut changed = BTreeMap::new();
        for (key, value) in fields {
            let has_own_config_key = ["confirmations", "stop_grace_seconds"].contains(&key.as_str());
            if !has_own_config_key
                && defaults[&key] != value
                && let Some(number) = value.as_f64()
            {
                changed.insert(key, number);
            }
        }
        changed
    }

    /// The defaults with what another program has [changed](Self::changed). Unknown keys are left out.
    pub fn with_changes(changed: &BTreeMap<String, f64>) -> Limits {
        let mut fields = serde_json::json!(Limits::default());
        for (key, value) in changed {
            if let Some(field) = fields.get_mut(key) {
                // Every value arrives as a float, which serde would not accept for an integer field.
                *field = if field.is_u64() { (*value as u64).into() } else { (*value).into() };
            }
        }
        serde_json::from_value(fields).unwrap_or_default()
    }

    /// The invalid limits, each as its key and the reason.
    pub fn faults(&self) -> Vec<(&'static str, String)> {
        let mut faults = Vec::new();
        if self.confirmations == 0 {
            faults.push(("confirmations", "must be at least 1".to_owned()));
        }
        if !(1.0..).contains(&self.commit_ms) {
            faults.push(("commit_ms", "must be at least 1".to_owned()));
        }

        let seconds = [
            ("lag_hold_seconds", self.lag_hold_seconds),
            ("operation_seconds", self.operation_seconds),
            ("stall_seconds", self.stall_seconds),
            ("log_stall_seconds", self.log_stall_seconds),
            ("term_ahead_seconds", self.term_ahead_seconds),
            ("stale_leader_seconds", self.stale_leader_seconds),
            ("settle_seconds", self.settle_seconds),
            ("stop_grace_seconds", self.stop_grace_seconds),
        ];
        for (key, value) in seconds.into_iter().filter(|(_, value)| !(0.0..=3_600.0).contains(value)) {
            faults.push((key, format!("{value} is not between 0 and 3600 s")));
        }

        // In each row, the first value must not exceed the second.
        let ordered_pairs = [
            ("lag_low_entries", self.lag_low_entries as f64, self.lag_entries as f64),
            ("ack_low_ms", self.ack_low_ms, self.ack_p99_ms),
            ("disk_low_percent", self.disk_low_percent, self.disk_warn_percent),
            ("disk_warn_percent", self.disk_warn_percent, self.disk_floor_percent),
            ("memory_low_percent", self.memory_low_percent, self.memory_percent),
            ("fds_low_percent", self.fds_low_percent, self.fds_percent),
            ("clock_offset_low_ms", self.clock_offset_low_ms as f64, self.clock_offset_ms as f64),
        ];
        for (key, low, high) in ordered_pairs {
            let is_valid = (0.0..=high).contains(&low);
            if !is_valid {
                faults.push((key, format!("{low} must not be above its limit, which is {high}")));
            }
        }
        faults
    }
}

#[cfg(test)]
mod tests {
    use super::Limits;

    #[test]
    fn the_defaults_hold_together_and_nonsense_is_named() {
        assert!(Limits::default().faults().is_empty());
        let limits = Limits {
            confirmations: 0,
            disk_low_percent: 99.0,
            ack_p99_ms: f64::NAN,
            stall_seconds: -1.0,
            ..Limits::default()
        };
        let keys: Vec<&str> = limits.faults().into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["confirmations", "stall_seconds", "ack_low_ms", "disk_low_percent"]);
    }
}
