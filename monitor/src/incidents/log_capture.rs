//! PURE. Which log lines are stored: those of the nodes and the recovery daemon, within a budget.
//!
//! The daemon's lines are made from its *audit*, the log of what it saw and did.

use super::{DAEMON_LOG, NodeLine};
use api::cluster::LogLine;
use api::name::one_line;
use jiff::{SignedDuration, Timestamp};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use triage::evidence::daemon_api::AuditRecord;

/// The most lines that are stored per period.
const BUDGET_LINES: usize = 1_000;
/// The part of the budget that only warnings, errors and the daemon's lines may use.
const RESERVED_LINES: usize = 400;
/// A period ends after this time, and whenever an incident begins or ends.
const PERIOD: SignedDuration = SignedDuration::from_mins(10);
/// The most characters that are stored of a line's message, and of each field's value.
const LINE_CHARS: usize = 500;
/// The most fields that are stored per line.
const LINE_FIELDS: usize = 12;

/// Selects the log lines to store, and counts them against the budget.
#[derive(Debug, Default)]
pub(super) struct LogCapture {
    /// How many lines were stored in the current period.
    stored_lines: usize,
    period_began_at: Timestamp,
    /// The daemon's last records as of the previous round.
    audit: Vec<AuditRecord>,
}

impl LogCapture {
    /// Begins a new period at `at`.
    pub(super) fn renew_budget(&mut self, at: Timestamp) {
        self.stored_lines = 0;
        self.period_began_at = at;
    }

    /// Returns the lines to store, out of the nodes' new `lines` and the new records in the daemon's `audit`.
    pub(super) fn select(
        &mut self,
        lines: Vec<NodeLine>,
        audit: Option<&[AuditRecord]>,
        at: Timestamp,
    ) -> Vec<NodeLine> {
        if at.duration_since(self.period_began_at).abs() >= PERIOD {
            self.renew_budget(at);
        }

        // The audit has its latest record first, so reverse it to get the new lines in order of time.
        let mut daemon_lines = Vec::new();
        if let Some(audit) = audit.filter(|audit| *audit != self.audit) {
            daemon_lines
                .extend(audit.iter().rev().filter(|record| !self.audit.contains(record)).filter_map(as_line));
            self.audit = audit.to_vec();
        }

        let mut selected = Vec::new();
        for node_line in daemon_lines.into_iter().chain(lines) {
            let is_routine = node_line.line.level == "INFO" && node_line.node != DAEMON_LOG;
            let reserved = if is_routine { RESERVED_LINES } else { 0 };
            if self.stored_lines + reserved < BUDGET_LINES {
                self.stored_lines += 1;
                selected.push(bounded(node_line));
            }
        }
        selected
    }
}

/// A record of the daemon's audit as a line of its log.
fn as_line(record: &AuditRecord) -> Option<NodeLine> {
    let level = match (record.phase.as_str(), record.outcome.as_str()) {
        ("needs_person", _) => "ERROR",
        ("outcome", "failed" | "interrupted") | ("seen" | "brake" | "acknowledged", _) => "WARN",
        _ => "INFO",
    };
    // The audit files alerts under the phase `config`, which earlier releases can read.
    let target = if record.alert.is_some() { "alert" } else { &record.phase };
    let fields = [
        ("nodes", &record.nodes.join(",")),
        ("cause", &record.cause),
        ("outcome", &record.outcome),
        ("by", &record.by),
        ("incident", &record.incident),
    ];
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let line = LogLine {
        // Several records can have the same time, so `seq` must tell them apart. A hash gives a record the same number
        // when it is read again after a restart.
        seq: BuildHasherDefault::<DefaultHasher>::default().hash_one((&record.id, &record.phase)) >> 40,
        at: record.time()?,
        level: level.into(),
        target: target.to_owned(),
        message: record.detail.clone(),
        fields: fields.map(|(name, value)| (name.to_owned(), value.clone())).collect(),
    };
    Some(NodeLine { node: DAEMON_LOG.into(), line })
}

/// Limits the length of a line's message and values, and the number of its fields.
fn bounded(mut node_line: NodeLine) -> NodeLine {
    let line = &mut node_line.line;
    line.message = one_line(&line.message, LINE_CHARS);
    line.fields = line
        .fields
        .iter()
        .take(LINE_FIELDS)
        .map(|(key, value)| (key.clone(), one_line(value, LINE_CHARS)))
        .collect();
    node_line
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_what_has_gone_wrong_is_a_warning_and_an_alert_is_called_one() {
        let level_and_label = |mut record: serde_json::Value| {
            record["at"] = json!(Timestamp::UNIX_EPOCH);
            let line = as_line(&AuditRecord::read(&record)).unwrap().line;
            format!("{} {}", line.level, line.target)
        };

        assert_eq!(level_and_label(json!({"phase": "seen"})), "WARN seen");
        assert_eq!(level_and_label(json!({"phase": "outcome", "outcome": "repaired"})), "INFO outcome");
        assert_eq!(level_and_label(json!({"phase": "outcome", "outcome": "failed"})), "WARN outcome");

        let alert = json!({"kind": "deadlock", "nodes": [], "event": "any"});
        assert_eq!(level_and_label(json!({"phase": "config", "alert": alert})), "INFO alert");
    }
}
