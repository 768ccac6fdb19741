//! One trace for each repair, from the confirmed incident to its outcome. Repairs are rare, so none is sampled out.

use crate::audit::record::{DAEMON, Phase, Record};
use crate::decide::step::{Action, Outcome, Step};
use otlp::{Export, Parent, Span, SpanKind};
use std::collections::BTreeMap;

/// The root span of each open incident, by its id.
#[derive(Default)]
pub(crate) struct RepairTraces(BTreeMap<String, Span>);

impl std::fmt::Debug for RepairTraces {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

impl RepairTraces {
    /// Begins or ends a trace.
    pub(crate) fn take(&mut self, record: &Record) {
        let Some(kind) = record.kind.filter(|_| record.id != DAEMON) else { return };
        if !self.0.contains_key(&record.id)
            && let Some(root) =
                Export::installed().tracer().span("recovery.repair", SpanKind::Internal, Parent::None)
        {
            let root = root
                .with("holdfast.incident.id", record.id.clone())
                .with("holdfast.incident.kind", kind.as_str());
            self.0.insert(record.id.clone(), root.with("holdfast.node.id", record.nodes.join(",")));
        }
        if let Some(outcome @ (Outcome::Repaired | Outcome::Gone)) = record.outcome
            && let Some(mut root) = self.0.remove(&record.id)
        {
            root.put("holdfast.repair.outcome", outcome.as_str());
        } else if let (Phase::NeedsPerson, Some(root)) = (record.phase, self.0.get_mut(&record.id)) {
            root.fail(record.detail.clone());
        }
    }

    /// The span of a step of this incident's repair.
    pub(crate) fn step(&self, id: &str, step: &Step) -> Option<Span> {
        let name = match step.action {
            Action::StartProcess => "recovery.start_process",
            Action::RestartProcess => "recovery.restart_process",
            Action::Backup => "recovery.backup",
            _ => "recovery.repair_call",
        };
        let span =
            Export::installed().tracer().span(name, SpanKind::Internal, self.0.get(id)?.context().into())?;
        Some(
            span.with("holdfast.node.id", step.node.clone())
                .with("holdfast.repair.step", step.action.as_str()),
        )
    }
}
