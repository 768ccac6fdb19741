//! Writes to the audit what has happened to alerts. The receivers' tasks only queue the records, so a disk that hangs
//! delays no alert.

use super::Driver;
use crate::audit::record::{Event, Record};
use parking_lot::Mutex;
use std::collections::VecDeque;
use tokio::sync::Notify;
use triage::evidence::alerting::AlertRecord;

/// The most records that wait while the audit can't be written. Beyond this number, the oldest are dropped.
const MAX_WAITING: usize = 500;

/// The records about alerts that are not in the audit yet.
#[derive(Debug, Default)]
pub struct AlertRecords {
    waiting: Mutex<VecDeque<AlertRecord>>,
    pub(super) added: Notify,
}

impl AlertRecords {
    pub fn extend(&self, records: Vec<AlertRecord>) {
        if records.is_empty() {
            return;
        }

        let mut waiting = self.waiting.lock();
        waiting.extend(records.into_iter().map(AlertRecord::bounded));
        let surplus = waiting.len().saturating_sub(MAX_WAITING);
        waiting.drain(..surplus);
        self.added.notify_one();
    }

    /// Takes the oldest record.
    pub fn pop(&self) -> Option<AlertRecord> {
        self.waiting.lock().pop_front()
    }
}

impl Driver {
    /// Writes the waiting records. If the audit can't be written, they wait for the next round.
    pub(super) fn write_alert_records(&mut self) {
        while let Some(alert) = self.shared.alert_records.pop() {
            // Released daemons take a new phase for damage. They and released monitors pass over a record of this phase
            // that names no fault and no operator.
            let record = Record {
                incident: alert.incident.clone(),
                alert: Some(Box::new(alert.clone())),
                ..self.event_record(Event::Alert, alert.to_string())
            };
            if self.write(record).is_err() {
                self.shared.alert_records.waiting.lock().push_front(alert);
                return;
            }
        }
    }
}
