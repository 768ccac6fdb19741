//! Values that request handlers read without locking the state machine, which the applier locks for a whole batch: the
//! replicated settings, a summary of the state, the revoked tokens, the receipts of orders, and whether a write would
//! be durable.

use super::damage::Durability;
use coordinator_core::machine::{Limits, Machine, Revocations, StateSummary};
use coordinator_core::receipts::Receipts;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use tokio::sync::watch;

/// What the machine's settings and summary were after the last batch.
#[derive(Debug, Default)]
pub struct Settings {
    limits: RwLock<Arc<Limits>>,
    summary: RwLock<StateSummary>,
    pub(crate) revocations: watch::Sender<Arc<Revocations>>,
    pub(crate) durability: Durability,
    pub(crate) receipts: Mutex<Receipts>,
}

impl Settings {
    /// The replicated settings.
    pub fn current(&self) -> Arc<Limits> {
        self.limits.read().clone()
    }

    /// The summary of the state.
    pub fn summary(&self) -> StateSummary {
        *self.summary.read()
    }

    /// Copies the machine's summary, and its revocations and limits if they have changed.
    pub fn publish(&self, machine: &Machine) {
        *self.summary.write() = machine.summary();
        if !Arc::ptr_eq(&self.revocations.borrow(), machine.revocations()) {
            self.revocations.send_replace(Arc::clone(machine.revocations()));
        }
        let limits = machine.limits();
        if **self.limits.read() != *limits {
            *self.limits.write() = Arc::new(limits.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_seen_and_no_change_copies_nothing() {
        let settings = Settings::default();
        let before = settings.current();
        settings.publish(&Machine::with_limits(Limits::default()));
        assert!(Arc::ptr_eq(&before, &settings.current()));
        settings.publish(&Machine::with_limits(Limits { batch_tasks: 7, ..Limits::default() }));
        assert_eq!(settings.current().batch_tasks, 7);
    }
}
