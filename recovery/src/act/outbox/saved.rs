//! PURE. Reads an outbox that this release or an earlier one has saved.

use super::{Alert, Item, Outbox};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use triage::Severity;
use triage::ledger::life::escalate;

impl Outbox {
    /// An unreadable outbox counts as empty, so the open alerts are sent again.
    pub fn read(saved: &[u8]) -> Outbox {
        let mut outbox = serde_json::from_slice(saved).unwrap_or_else(|_| Outbox::read_map(saved));
        outbox
            .items
            .iter_mut()
            .filter(|item| item.latest.escalations.is_empty())
            .for_each(Item::add_escalations);
        outbox
    }

    /// Reads the format of releases up to 0.1.1, which is a map whose values are the accepted alerts.
    fn read_map(saved: &[u8]) -> Outbox {
        let saved_alerts: BTreeMap<String, Map<String, Value>> =
            serde_json::from_slice(saved).unwrap_or_default();
        let accepted = saved_alerts.into_values().filter_map(alert_in_map);
        Outbox {
            items: accepted.map(|alert| Item::new(alert.clone(), Some(alert), 0)).collect(),
            ..Outbox::default()
        }
    }
}

impl Item {
    /// Releases up to 0.4.0 saved no escalations. Their receivers know the accepted alert, and maybe an earlier warning.
    fn add_escalations(&mut self) {
        let mut escalations = Vec::from_iter(self.warning.take().map(|warning| warning.escalation()));
        if let Some(accepted) = &mut self.accepted {
            escalations.push(accepted.escalation());
            accepted.escalations.clone_from(&escalations);
        } else {
            escalate(&mut escalations, &[self.latest.escalation()]);
        }
        self.latest = self.latest.told_as(&self.latest.id, escalations);
    }
}

/// Such an alert has no cause, and a flag in place of its severity.
fn alert_in_map(mut fields: Map<String, Value>) -> Option<Alert> {
    let severity = if fields.get("can_wait")?.as_bool()? { Severity::Warning } else { Severity::Critical };
    fields.insert("severity".into(), severity.as_str().into());
    let alert: Alert = serde_json::from_value(fields.into()).ok()?;
    Some(Alert { cause: triage::evidence::released::cause_titled(&alert.title), ..alert })
}
