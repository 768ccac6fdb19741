//! PURE. What has set each repair off: the daemon's own detection, a call from Alertmanager, or an operator.
//!
//! A fault is credited to whatever made the daemon look when it first saw the fault. A call that comes later, or while
//! the daemon is already looking because of a sign of its own, has triggered nothing.

use super::FAST_ROUNDS_AFTER_SIGNAL;
use crate::audit::incident_history::IncidentHistory;
use crate::audit::record::{Event, Phase, Record};
use crate::decide::Decision;
use crate::decide::step::Gate;
use api::holds::TakeOverState;
use api::repair_orders::Pause;
use jiff::SignedDuration;
use std::collections::BTreeMap;
use std::time::Instant;
use triage::evidence::alerting::Trigger;

/// A pause that ends this close to its time may have expired, by a clock that differs from this daemon's.
const EXPIRY_MARGIN: SignedDuration = SignedDuration::from_mins(1);

/// The latest reasons that other tasks have given the loop to look for a fault.
#[derive(Debug, Default)]
pub struct Signals {
    own_sign_at: Option<Instant>,
    /// Alertmanager's last call that had news, with the name of its alert.
    call: Option<(Instant, String)>,
}

impl Signals {
    /// Notes a sign of trouble that the daemon has noticed itself, such as the exit of a node's process.
    pub fn note_own_sign(&mut self, now: Instant) {
        self.own_sign_at = Some(now);
    }

    pub fn note_call(&mut self, alert: &str, now: Instant) {
        self.call = Some((now, alert.to_owned()));
    }

    /// The trigger of a fault that the round which begins at `now` is the first to see.
    pub(super) fn reason_to_look(&self, now: Instant) -> Trigger {
        let is_recent = |at: Instant| now.saturating_duration_since(at) <= FAST_ROUNDS_AFTER_SIGNAL;
        match &self.call {
            Some((at, alert)) if is_recent(*at) && !self.own_sign_at.is_some_and(is_recent) => {
                Trigger::Alertmanager { alert: alert.clone() }.bounded()
            }
            _ => Trigger::Detection,
        }
    }
}

/// What the last round knew of one plan.
#[derive(Debug)]
struct KnownPlan {
    trigger: Trigger,
    /// Whether an operator's order held the plan back.
    was_held: bool,
    retried_ms: Option<u64>,
}

/// The trigger of each plan.
#[derive(Debug, Default)]
pub(super) struct Triggers {
    /// By the plan's id.
    plans: BTreeMap<String, KnownPlan>,
    /// The operator who has given the latest order since the last round.
    ordered_by: Option<String>,
}

impl Triggers {
    /// Notes a record that was written to the audit.
    pub(super) fn note_record(&mut self, record: &Record) {
        if let Some(by) = record.by.clone().or_else(|| operator_at_another_daemon(record)) {
            self.ordered_by = Some(by);
        }
    }

    /// Follows a round's plans, and gives each record of a step its trigger, unless the record has one.
    pub(super) fn assign(
        &mut self,
        decision: &mut Decision,
        history: &IncidentHistory,
        looked_for: &Trigger,
    ) {
        let ordered_by = self.ordered_by.take();
        let mut earlier = std::mem::take(&mut self.plans);

        for plan in &decision.plans {
            let was_held = matches!(plan.gate, Some(Gate::Brake | Gate::Acknowledged));
            let retried_ms = history.open.get(&plan.id).and_then(|open| open.retried_ms);

            let trigger = match earlier.remove(&plan.id) {
                None => looked_for.clone(),
                Some(known) => {
                    let is_released = (known.was_held && !was_held) || known.retried_ms != retried_ms;
                    match &ordered_by {
                        Some(by) if is_released => Trigger::Operator { by: by.clone() }.bounded(),
                        _ => known.trigger,
                    }
                }
            };
            self.plans.insert(plan.id.clone(), KnownPlan { trigger, was_held, retried_ms });
        }

        for record in decision.records.iter_mut().filter(|record| record.phase == Phase::Intent) {
            if let Some(known) = self.plans.get_mut(&record.id) {
                // A trigger that the record has already also holds for the plan's later steps.
                known.trigger = record.trigger.get_or_insert_with(|| known.trigger.clone()).clone();
            }
        }
    }
}

/// The operator who has ended a pause or a take-over, if the record relays such an order.
fn operator_at_another_daemon(record: &Record) -> Option<String> {
    let is_resumed = |pause: &Pause| pause.has_ended && !pause.has_expired(record.at + EXPIRY_MARGIN);
    match record.event.as_ref()? {
        Event::TakeOver(ended) if ended.state == TakeOverState::Withdrawn => Some(ended.by.clone()),
        // The record of a pause names its owner, who need not be the one who has ended it.
        Event::Pauses(pauses) if pauses.records.iter().any(is_resumed) => {
            Some("an operator at another daemon".to_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_call_counts_only_while_it_is_why_the_daemon_looks() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let called = Trigger::Alertmanager { alert: "HoldfastWakeUp".into() };
        let mut signals = Signals::default();
        assert_eq!(signals.reason_to_look(at(0)), Trigger::Detection);

        signals.note_call("HoldfastWakeUp", at(1));
        assert_eq!(signals.reason_to_look(at(2)), called);
        assert_eq!(signals.reason_to_look(at(30)), Trigger::Detection, "the call is over");

        signals.note_own_sign(at(40));
        signals.note_call("HoldfastWakeUp", at(41));
        assert_eq!(signals.reason_to_look(at(42)), Trigger::Detection, "the daemon knew first");
    }

    #[test]
    fn a_relayed_resume_is_an_order_and_an_expiry_is_not() {
        let is_order = |until: Option<&str>| {
            let record = serde_json::json!({"at": "2027-01-01T12:00:00Z", "id": "daemon", "phase": "brake",
                "generation": 1, "detail": "",
                "event": {"type": "pauses", "records": [{"has_ended": true, "by": "ann", "until": until}]}});
            operator_at_another_daemon(&serde_json::from_value(record).unwrap()).is_some()
        };

        assert!(is_order(None) && is_order(Some("2027-01-01T13:00:00Z")));
        assert!(!is_order(Some("2027-01-01T12:00:01Z")));
    }
}
