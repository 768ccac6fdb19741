//! PURE. Builds the audit records for the daemon's decisions.

use super::Round;
use super::plan::Plan;
use super::step::{Gate, Outcome};
use crate::audit::incident_history::OpenIncident;
use crate::audit::record::{Phase, Record};
use api::name::one_line;
use api::repair::Explanation;
use jiff::Timestamp;
use triage::FaultKind;

/// The most incidents of the monitor that one record quotes.
const MAX_QUOTED_INCIDENTS: usize = 20;

/// A record that resets a fault's count of attempts.
pub(super) fn fresh_budget(
    at: Timestamp,
    id: &str,
    generation: u64,
    kind: FaultKind,
    nodes: Vec<String>,
    detail: impl Into<String>,
) -> Record {
    let mut record = Record::new(at, id, Phase::Cleared, generation, detail);
    record.kind = Some(kind);
    record.nodes = nodes;
    record.on = Some(true);
    record
}

/// A record about a plan's incident. In some phases it also quotes the evidence, and the monitor's incidents.
pub(super) fn cause_record(round: &Round<'_>, plan: &Plan, phase: Phase, detail: String) -> Record {
    let mut record = Record::new(round.at, &plan.id, phase, plan.generation, detail);
    record.kind = Some(plan.incident.kind);
    record.cause = Some(plan.incident.cause);
    record.nodes = plan.incident.nodes.clone();
    record.epoch = round.lease.epoch();

    if matches!(phase, Phase::Seen | Phase::Intent | Phase::NeedsPerson) {
        record.evidence = plan.incident.evidence.clone();
        let monitor_incidents = round
            .observation
            .monitor
            .iter()
            .flat_map(|verdict| &verdict.incidents)
            .take(MAX_QUOTED_INCIDENTS);
        record.evidence.extend(
            monitor_incidents
                .map(|incident| one_line(&format!("the monitor reports: {}", incident.summary), 300)),
        );
    }
    record
}

/// A record about an incident that is open in the audit, for callers that have no plan for it.
pub(super) fn fault_record(
    round: &Round<'_>,
    id: &str,
    open: &OpenIncident,
    phase: Phase,
    detail: &str,
) -> Record {
    let mut record = Record::new(round.at, id, phase, round.generation, detail);
    record.kind = Some(open.kind);
    record.nodes = open.nodes.clone();
    record.epoch = round.lease.epoch();
    record
}

/// The record for a plan that a gate has refused. `escalates` means that the refusal calls for an operator.
pub(super) fn denial(
    round: &Round<'_>,
    plan: &Plan,
    gate: Gate,
    why: &Explanation,
    escalates: bool,
) -> Record {
    let dry_run = gate == Gate::DryRun;
    let phase = if escalates { Phase::NeedsPerson } else { Phase::Denied };
    let would = plan.step().map(|step| format!("would {step}"));
    let detail = match would {
        Some(would) if dry_run => would,
        _ => why.to_string(),
    };

    let mut record = cause_record(round, plan, phase, detail);
    record.gate = Some(gate);
    record.explanation = escalates.then(|| why.clone());
    record.outcome = dry_run.then_some(Outcome::DryRun);
    record
}
