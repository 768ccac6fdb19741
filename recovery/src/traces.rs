//! One trace for each repair, from the confirmed incident to its outcome. Repairs are rare, so every one is traced.
//!
//! Every span carries the incident's id, so that a collector can decide to keep a span without seeing the rest of its
//! trace. The root span is exported only when the incident ends, which may take days. Short child spans make the trace
//! visible before that.
//!
//! A *plan* is the daemon's repair of one fault, and each plan has its own trace. The plan's id is the `id` of its audit
//! records. It differs from the incident's id, on which all observers agree.

use crate::audit::incident_history::IncidentHistory;
use crate::audit::record::{DAEMON, Phase, Record};
use crate::decide::step::{Action, Outcome, Step};
use otlp::context::IncidentScope;
use otlp::{Export, Span, SpanKind};
use std::collections::BTreeMap;

const INCIDENT_ID: &str = "holdfast.incident.id";

/// The trace of each open plan, by the plan's id.
#[derive(Default)]
pub(crate) struct RepairTraces(BTreeMap<String, RepairTrace>);

/// The trace of one plan. Dropping it ends the root span.
struct RepairTrace {
    root: Span,
    /// The incident's id. The id may change if another observer opened the same incident at the same time, so the root
    /// span gets the id only when the trace ends.
    incident: String,
    /// Why the plan needs an operator. It makes the root span an error, unless the daemon goes on to repair the fault.
    failure: Option<String>,
}

impl Drop for RepairTrace {
    fn drop(&mut self) {
        self.root.put(INCIDENT_ID, std::mem::take(&mut self.incident));
        if let Some(why) = self.failure.take() {
            self.root.fail(why);
        }
    }
}

impl std::fmt::Debug for RepairTraces {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

impl RepairTraces {
    /// The trace id for an audit record that is about to be written. The first record of an open plan begins a trace.
    pub(crate) fn trace_id(&mut self, record: &Record, history: &IncidentHistory) -> Option<String> {
        if !self.0.contains_key(&record.id) {
            let root = begin_root_span(record, history)?;
            // The incident's id is set below.
            self.0.insert(record.id.clone(), RepairTrace { root, incident: String::new(), failure: None });
        }

        // Keep the incident's id current. The plan's id stands in if the record names no incident.
        let trace = self.0.get_mut(&record.id)?;
        trace.incident.clone_from(record.incident.as_ref().unwrap_or(&record.id));
        Some(trace.root.context().trace.to_string())
    }

    /// Calls `log` so that the lines that it logs carry the ids of the record's incident and trace.
    pub(crate) fn log(&self, record: &Record, log: impl FnOnce()) {
        // A record about the daemon itself belongs to no incident.
        if record.id == DAEMON {
            log();
            return;
        }

        let incident_id = record.incident.as_deref().unwrap_or(&record.id);
        let root = self.0.get(&record.id).map(|trace| &trace.root);
        IncidentScope::new(incident_id, root).call(log)
    }

    /// Adds a written record to its trace, and ends the traces of the plans that are no longer open.
    pub(crate) fn add_record(&mut self, record: &Record, history: &IncidentHistory) {
        match record.phase {
            Phase::Seen => self.add_event(record, "recovery.detected"),
            Phase::NeedsPerson => self.add_event(record, "recovery.needs_operator"),
            _ => {}
        }

        if let Some(RepairTrace { root, failure, .. }) = self.0.get_mut(&record.id) {
            if let Some(outcome @ (Outcome::Repaired | Outcome::Gone)) = record.outcome {
                root.put("holdfast.repair.outcome", outcome.as_str());
            }
            if record.outcome == Some(Outcome::Repaired) {
                *failure = None;
            } else if record.phase == Phase::NeedsPerson {
                *failure = Some(record.detail.clone());
            }
        }
        self.0.retain(|id, _| history.open.contains_key(id));
    }

    /// Marks a moment in the record's trace, with a child span that ends at once.
    fn add_event(&self, record: &Record, name: &'static str) {
        if let Some(mut span) = self.child_span(&record.id, name) {
            span.put("holdfast.incident.detail", record.detail.clone());
        }
    }

    /// Begins a span below the root span of a plan.
    fn child_span(&self, plan_id: &str, name: &'static str) -> Option<Span> {
        let RepairTrace { root, incident, .. } = self.0.get(plan_id)?;
        let span = Export::installed().tracer().span(name, SpanKind::Internal, root.context().into())?;
        Some(span.with(INCIDENT_ID, incident.clone()))
    }

    /// Begins the span for one step of a plan.
    pub(crate) fn step(&self, plan_id: &str, step: &Step) -> Option<Span> {
        let name = match step.action {
            Action::StartProcess => "recovery.start_process",
            Action::RestartProcess => "recovery.restart_process",
            Action::Backup => "recovery.backup",
            _ => "recovery.repair_call",
        };
        let span = self.child_span(plan_id, name)?;
        Some(
            span.with("holdfast.node.id", step.node.clone())
                .with("holdfast.repair.step", step.action.as_str()),
        )
    }
}

/// Begins the root span for the record's plan. Returns `None` if the plan is not open, or if nothing is traced.
fn begin_root_span(record: &Record, history: &IncidentHistory) -> Option<Span> {
    let kind = match history.open.get(&record.id) {
        Some(open) => open.kind,
        // A `Seen` record opens its plan. The record is not written yet, so the history does not list the plan.
        None if record.phase == Phase::Seen => record.kind?,
        None => return None,
    };

    let root = Export::installed().tracer().begin_rare("recovery.repair")?;
    Some(
        root.with("holdfast.repair.id", record.id.clone())
            .with("holdfast.incident.kind", kind.as_str())
            .with("holdfast.node.id", record.nodes.join(",")),
    )
}
