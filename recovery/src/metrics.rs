//! The daemon's metrics. The counts of attempts, outcomes and denials are derived from the audit's records.

use crate::audit::incident_history::IncidentHistory;
use crate::audit::record::{Phase, Record};
use crate::decide::step::{Gate, Outcome};
use crate::error::RecoveryError;
use api::metrics as declared;
use instruments::{Counter, Gauge, Histogram, KeyValue, Registry, counter, gauge, gauge_f64, histogram};
use triage::FaultKind;

/// The instruments and the registry they show in.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    attempts: Counter<u64>,
    outcomes: Counter<u64>,
    duration: Histogram<f64>,
    denials: Counter<u64>,
    alerts: Counter<u64>,
    brake: Gauge<u64>,
    node_paused: Gauge<u64>,
    last_action: Gauge<f64>,
    halted: Gauge<u64>,
    start_blocked: Gauge<u64>,
    faults: Gauge<u64>,
    round: Histogram<f64>,
}

impl Metrics {
    /// Creates the instruments in their own registry.
    pub fn new() -> Result<Self, RecoveryError> {
        let registry = Registry::new("holdfast.recovery")
            .map_err(|why| RecoveryError::Setup { what: "metrics", why })?;
        let meter = &registry.meter;
        let mut metrics = Metrics {
            attempts: counter(meter, &declared::RECOVERY_ATTEMPTS),
            outcomes: counter(meter, &declared::RECOVERY_OUTCOMES),
            duration: histogram(meter, &declared::RECOVERY_DURATION),
            round: histogram(meter, &declared::RECOVERY_ROUND_DURATION),
            halted: gauge(meter, &declared::RECOVERY_HALTED),
            start_blocked: gauge(meter, &declared::RECOVERY_START_BLOCKED),
            faults: gauge(meter, &declared::RECOVERY_FAULTS),
            denials: counter(meter, &declared::RECOVERY_DENIALS),
            alerts: counter(meter, &declared::RECOVERY_ALERTS),
            brake: gauge(meter, &declared::RECOVERY_BRAKE),
            node_paused: gauge(meter, &declared::RECOVERY_NODE_PAUSED),
            last_action: gauge_f64(meter, &declared::RECOVERY_LAST_ACTION),
            registry,
        };
        metrics.show_brake(false);
        metrics.show_start_blocked(false);
        metrics.show_last_action(0);
        metrics.start_at_zero();
        Ok(metrics)
    }

    /// Exports every series before its first event, which `rate()` would otherwise miss.
    fn start_at_zero(&mut self) {
        self.registry.empty.add(&declared::RECOVERY_ROUND_DURATION, &[]);
        for kind in FaultKind::ALL.map(FaultKind::as_str) {
            self.registry.empty.add(&declared::RECOVERY_DURATION, &[("kind", kind)]);
            self.attempts.add(0, &[KeyValue::new("kind", kind)]);
            for outcome in Outcome::ALL.map(Outcome::as_str) {
                self.outcomes.add(0, &[KeyValue::new("kind", kind), KeyValue::new("outcome", outcome)]);
            }
        }
        for gate in Gate::ALL {
            self.denials.add(0, &[KeyValue::new("gate", gate.as_str())]);
        }
        for receiver in ["webhook", "alertmanager"] {
            for outcome in ["sent", "failed"] {
                self.alerts.add(0, &[KeyValue::new("receiver", receiver), KeyValue::new("outcome", outcome)]);
            }
        }
    }

    /// Sets the gauge that says whether automatic repair is paused for all nodes.
    pub fn show_brake(&self, on: bool) {
        self.brake.record(u64::from(on), &[]);
    }

    /// Sets the gauges that say which of these nodes have a pause of their own.
    pub fn show_node_pauses<'a>(&self, nodes: impl Iterator<Item = &'a String>, history: &IncidentHistory) {
        for node in nodes {
            let is_paused = history.paused_nodes().any(|paused| paused == node);
            self.node_paused.record(u64::from(is_paused), &[KeyValue::new("node", node.clone())]);
        }
    }

    /// Sets the gauge that says whether the daemon's own failure keeps it from repairing.
    pub fn show_halted(&self, is_halted: bool) {
        self.halted.record(u64::from(is_halted), &[]);
    }

    /// Sets the gauge that says whether the last reload refused the config, so that the daemon would not start again.
    pub fn show_start_blocked(&self, is_blocked: bool) {
        self.start_blocked.record(u64::from(is_blocked), &[]);
    }

    /// Sets the gauge for the time of the last step. `at_ms` is in Unix milliseconds, and is 0 before any step.
    pub fn show_last_action(&self, at_ms: u64) {
        self.last_action.record(at_ms as f64 / 1000.0, &[]);
    }

    /// Records how long a round took, the kinds of the faults that are still open, and whether repairs are halted.
    pub fn round_ended(&self, took: std::time::Duration, open: &[FaultKind], halted: bool) {
        self.round.record(took.as_secs_f64(), &[]);
        self.show_halted(halted);
        for kind in FaultKind::ALL {
            let count = open.iter().filter(|open| **open == kind).count();
            self.faults.record(count as u64, &[KeyValue::new("kind", kind.as_str())]);
        }
    }

    /// Counts one attempt to deliver an alert.
    pub fn alerted(&self, receiver: &'static str, sent: bool) {
        let outcome = if sent { "sent" } else { "failed" };
        self.alerts.add(1, &[KeyValue::new("receiver", receiver), KeyValue::new("outcome", outcome)]);
    }

    /// Updates the metrics from one audit record.
    pub fn count_record(&self, record: &Record) {
        let kind = record.kind.map_or("none", |kind| kind.as_str());
        match record.phase {
            Phase::Intent => {
                self.attempts.add(1, &[KeyValue::new("kind", kind)]);
                self.show_last_action(record.at_ms());
            }
            Phase::Brake => self.show_brake(record.on == Some(true)),
            _ => {}
        }
        if let Some(gate) = record.gate {
            self.denials.add(1, &[KeyValue::new("gate", gate.as_str())]);
        }
        if let Some(outcome) = record.outcome {
            let labels = [KeyValue::new("kind", kind), KeyValue::new("outcome", outcome.as_str())];
            self.outcomes.add(1, &labels);
            if let Some(took_ms) = record.took_ms {
                self.duration.record(took_ms as f64 / 1000.0, &[KeyValue::new("kind", kind)]);
            }
        }
    }

    /// Everything as Prometheus text.
    pub fn text(&self) -> Result<String, RecoveryError> {
        self.registry.text().map_err(|why| RecoveryError::Setup { what: "metrics text", why })
    }
}
