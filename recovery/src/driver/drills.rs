//! The daemon's part in drills. A drill's fault causes the same repairs and alerts as a real fault, and is marked in the
//! audit. Only the drill of Alertmanager changes a decision; see [`crate::decide::deferral`].

use super::Driver;
use crate::act::alert_path::WAKE_UP;
use crate::audit::record::{Event, Phase, Record};
use crate::decide::deferral::{DeferralEnd, DeferralState};
use crate::decide::step::Outcome;
use api::drill::Drill;
use triage::evidence::alerting::Trigger;
use triage::{Cause, ClusterView};

impl Driver {
    /// Records a drill that has begun, and starts or ends its test alert. Passes an awaited alert on to the tracker.
    pub(super) fn follow_drill(&mut self, cluster: &ClusterView) {
        if self.shared.alert_path.take_alert() {
            self.tracker.note_drill_alert();
        }

        if cluster.drill() == self.drill.as_ref() || cluster.reporting().next().is_none() {
            return;
        }
        self.drill = cluster.drill().cloned();
        self.shared.test_alert.replace(self.drill.clone().filter(Drill::is_page));
        let Some(drill) = &self.drill else { return };

        let record =
            Record { drill: Some(drill.id.clone()), ..self.event_record(Event::Drill, drill.to_string()) };
        if let Err(error) = self.write(record) {
            program::passing!(error, %error, "the audit can't be written");
        }
    }

    /// Tells the drill's command whether the repair waits for Alertmanager, and how far the alert has got.
    pub(super) fn publish_deferral(&self) {
        let alertmanagers = self.shared.test_alert.alertmanagers();
        self.shared.alert_path.follow(self.tracker.deferral(), self.cluster_label.as_ref(), alertmanagers);
    }

    /// Names Alertmanager as the trigger of the steps that have waited for its alert.
    pub(super) fn credit_awaited_alert(&self, records: &mut [Record]) {
        let Some(deferral) = self.tracker.deferral() else { return };
        if !matches!(deferral.state, DeferralState::Ended(DeferralEnd::Alert { .. })) {
            return;
        }

        for record in records.iter_mut().filter(|record| record.phase == Phase::Intent) {
            if record.cause == Some(Cause::Hung) && record.nodes == [deferral.drill.node.as_str()] {
                record.trigger = Some(Trigger::Alertmanager { alert: WAKE_UP.to_owned() });
            }
        }
    }

    /// Tells the drill's command if this record reports the verified repair of its fault.
    pub(super) fn note_drill_repair(&self, record: &Record) {
        if let Some(id) = &record.drill
            && record.outcome == Some(Outcome::Repaired)
        {
            self.shared.alert_path.on_repaired(id);
        }
    }

    /// The id of the drill that caused this record's fault.
    ///
    /// A repair may be verified after its drill has ended. A record therefore inherits the drill of the previous record
    /// about its fault, unless that record had an outcome or the fault is seen anew.
    pub(super) fn drill_of(&self, record: &Record) -> Option<String> {
        let kind = record.kind?.as_str();
        if let Some(drill) = self.drill.as_ref().filter(|drill| drill.explains(kind, &record.nodes)) {
            return Some(drill.id.clone());
        }

        let published = self.shared.published.read();
        let previous = published.records.iter().rfind(|earlier| earlier.id == record.id)?;
        let is_over = previous.outcome.is_some() || record.phase == Phase::Seen;
        if is_over { None } else { previous.drill.clone() }
    }
}
