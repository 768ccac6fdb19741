//! One trace for each repair, from the confirmed incident to its outcome. Repairs are rare, so every one is traced.
//!
//! Every span carries the incident's id, so that a collector can decide to keep a span without seeing the rest of its
//! trace. The root span is exported only when the incident ends, which may take days. Short child spans make the trace
//! visible before that.
//!
//! A *plan id* is the `id` of an audit record. It differs from the incident's id, on which all observers agree.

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
}

impl Drop for RepairTrace {
    fn drop(&mut self) {
        self.root.put(INCIDENT_ID, std::mem::take(&mut self.incident));
    }
}

impl std::fmt::Debug for RepairTraces {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

impl RepairTraces {
    /// The trace id for an audit record that is about to be written. The first record of an open incident begins a
    /// trace.
    pub(crate) fn trace_id(&mut self, record: &Record, history: &IncidentHistory) -> Option<String> {
        if !self.0.contains_key(&record.id) {
            let kind = match history.open.get(&record.id) {
                Some(open) => open.kind,
                None if record.phase == Phase::Seen => record.kind?,
                None => return None,
            };
            let root = Export::installed().tracer().begin_rare("recovery.repair")?;
            let root = root
                .with("holdfast.repair.id", record.id.clone())
                .with("holdfast.incident.kind", kind.as_str())
                .with("holdfast.node.id", record.nodes.join(","));
            self.0.insert(record.id.clone(), RepairTrace { root, incident: String::new() });
        }

        let trace = self.0.get_mut(&record.id)?;
        record.incident.as_ref().unwrap_or(&record.id).clone_into(&mut trace.incident);
        Some(trace.root.context().trace.to_string())
    }

    /// Calls `log` so that the lines that it logs carry the ids of the record's incident and trace.
    pub(crate) fn log(&self, record: &Record, log: impl FnOnce()) {
        match record.id.as_str() {
            DAEMON => log(),
            id => {
                let root = self.0.get(id).map(|trace| &trace.root);
                IncidentScope::new(record.incident.as_deref().unwrap_or(id), root).call(log)
            }
        }
    }

    /// Adds a written record to its trace, and ends the traces of incidents that are no longer open.
    pub(crate) fn add_record(&mut self, record: &Record, history: &IncidentHistory) {
        let event = match record.phase {
            Phase::Seen => self.child_span(&record.id, "recovery.detected"),
            Phase::NeedsPerson => self.child_span(&record.id, "recovery.needs_operator"),
            _ => None,
        };
        // Dropping the span ends it.
        drop(event.map(|span| span.with("holdfast.incident.detail", record.detail.clone())));

        if let Some(RepairTrace { root, .. }) = self.0.get_mut(&record.id) {
            if let Some(outcome @ (Outcome::Repaired | Outcome::Gone)) = record.outcome {
                root.put("holdfast.repair.outcome", outcome.as_str());
            } else if record.phase == Phase::NeedsPerson {
                root.fail(record.detail.clone());
            }
        }
        self.0.retain(|id, _| history.open.contains_key(id));
    }

    /// Begins a span below the root span of the plan `id`.
    fn child_span(&self, id: &str, name: &'static str) -> Option<Span> {
        let RepairTrace { root, incident } = self.0.get(id)?;
        let span = Export::installed().tracer().span(name, SpanKind::Internal, root.context().into())?;
        Some(span.with(INCIDENT_ID, incident.clone()))
    }

    /// The span of a step of this incident's repair.
    pub(crate) fn step(&self, id: &str, step: &Step) -> Option<Span> {
        let name = match step.action {
            Action::StartProcess => "recovery.start_process",
            Action::RestartProcess => "recovery.restart_process",
            Action::Backup => "recovery.backup",
            _ => "recovery.repair_call",
        };
        let span = self.child_span(id, name)?;
        Some(
            span.with("holdfast.node.id", step.node.clone())
                .with("holdfast.repair.step", step.action.as_str()),
        )
    }
}
