//! PURE. The alerts of an incident, gathered from the audits of all daemons.
//!
//! The audits are read again in every round, and after a restart. So adding an event twice changes nothing.
//!
//! Invariant: alerts are stored only inside the incident's record, where an earlier release ignores them. Their lines of
//! the timeline are made when it is read.
//!
//! Invariant: a missing record is no evidence that nobody was told. [`Coverage`] says how much the monitor could see.

use super::{IncidentRecord, MARGIN, Recorder};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use triage::evidence::alerting::{AlertEvent, AlertReceiver, AlertRecord, Delivery, Routing};

/// The most deliveries of one incident, and the most routings. News of another sort may exceed it up to twice.
const MAX_EVENTS: usize = 30;
/// The most receivers that an incident lists.
const MAX_RECEIVERS: usize = 16;

/// How much the monitor could see of the daemons' alerts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Coverage {
    /// Every known daemon answered.
    Complete,
    /// Some daemon did not answer, or could not write its audit.
    Partial,
    /// A program of an earlier release, which records no alerts, took part.
    EarlierRelease,
    /// No daemon answered.
    #[default]
    #[serde(other)]
    NoDaemon,
}

/// What the daemons say of their alerting in one round.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AlertingSetup {
    pub coverage: Coverage,
    pub receivers: BTreeSet<AlertReceiver>,
}

/// Who was told about an incident.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IncidentAlerts {
    pub coverage: Coverage,
    /// The receivers that the daemons had at the time.
    pub receivers: BTreeSet<AlertReceiver>,
    /// The latest state of each message from each daemon.
    pub deliveries: Vec<Delivery>,
    /// Each change in how an Alertmanager treated an alert, the oldest first.
    pub routings: Vec<Routing>,
    /// Whether some deliveries or routings are left out.
    pub truncated: bool,
}

impl IncidentAlerts {
    /// Notes what the monitor sees of the daemons during the incident.
    pub(super) fn observe(&mut self, setup: &AlertingSetup) {
        // A daemon that answers again shows its whole audit, so its silence leaves no gap. An upgrade fills none.
        self.coverage = match (self.coverage, setup.coverage) {
            (Coverage::EarlierRelease, _) => Coverage::EarlierRelease,
            (Coverage::Complete | Coverage::Partial, Coverage::NoDaemon) => Coverage::Partial,
            (_, present) => present,
        };

        let room = MAX_RECEIVERS.saturating_sub(self.receivers.len());
        let new = Vec::from_iter(setup.receivers.difference(&self.receivers).take(room).cloned());
        self.receivers.extend(new);
    }

    fn add_delivery(&mut self, new: &Delivery) {
        let is_same_sort = |known: &Delivery| known.receiver == new.receiver && known.message == new.message;
        let is_same_message = |known: &Delivery| {
            is_same_sort(known) && known.sender == new.sender && known.first_tried_at == new.first_tried_at
        };
        if let Some(known) = self.deliveries.iter_mut().find(|known| is_same_message(known)) {
            if new.tries > known.tries {
                *known = new.clone();
            }
            return;
        }

        let is_news =
            new.is_accepted() && !self.deliveries.iter().any(|it| is_same_sort(it) && it.is_accepted());
        if has_room(self.deliveries.len(), is_news) {
            self.deliveries.push(new.clone());
        } else {
            self.truncated = true;
        }
    }

    /// Adds a routing unless it repeats the state before it. Every daemon reports each change, at its own time.
    fn add_routing(&mut self, new: &Routing) {
        let is_same_alert = |known: &&Routing| {
            known.alertmanager == new.alertmanager
                && known.alert == new.alert
                && known.severity == new.severity
        };
        let is_same_state = |known: &Routing| known.state == new.state && known.receivers == new.receivers;

        let place = self.routings.partition_point(|known| known.at <= new.at);
        let (before, after) = self.routings.split_at(place);
        let is_repeated = before.iter().rfind(is_same_alert).is_some_and(is_same_state)
            || after.iter().find(is_same_alert).is_some_and(is_same_state);
        if is_repeated {
            return;
        }

        let is_news = !self.routings.iter().any(is_same_state);
        if has_room(self.routings.len(), is_news) {
            self.routings.insert(place, new.clone());
        } else {
            self.truncated = true;
        }
    }
}

/// Whether a list of this length takes another event. One that changes who was told gets in even if the list is full.
fn has_room(length: usize, is_news: bool) -> bool {
    length < if is_news { 2 * MAX_EVENTS } else { MAX_EVENTS }
}

impl IncidentRecord {
    /// Whether the incident was open at about this time.
    fn was_open_around(&self, at: Timestamp) -> bool {
        self.started_at - MARGIN <= at && self.ended_at.is_none_or(|end| at <= end + MARGIN)
    }

    /// Whether the alert is about the same kind of fault, and about one of the incident's nodes if it names any.
    fn resembles(&self, alert: &AlertRecord) -> bool {
        let shares_node = alert.nodes.is_empty() || alert.nodes.iter().any(|node| self.nodes.contains(node));
        self.kind.as_str() == alert.kind && shares_node
    }
}

impl Recorder {
    /// Adds an alert to the record of its incident. An alert opens no record.
    pub(super) fn record_alert(&mut self, alert: &AlertRecord) {
        let Some(index) = self.index_for_alert(alert) else { return };

        // A record without alerts was opened by an earlier release, and may have missed some.
        let begun_earlier =
            || IncidentAlerts { coverage: Coverage::EarlierRelease, ..IncidentAlerts::default() };
        let alerts = self.tracked[index].record.alerts.get_or_insert_with(begun_earlier);
        match &alert.event {
            AlertEvent::Delivery(delivery) => alerts.add_delivery(delivery),
            AlertEvent::Routing(routing) => alerts.add_routing(routing),
            AlertEvent::Unknown => {}
        }
    }

    fn index_for_alert(&self, alert: &AlertRecord) -> Option<usize> {
        let (at, is_last) = match &alert.event {
            AlertEvent::Delivery(delivery) => (delivery.first_tried_at, delivery.message.is_last()),
            AlertEvent::Routing(routing) => (routing.at, false),
            AlertEvent::Unknown => return None,
        };
        let records = || self.tracked.iter().map(|tracked| &tracked.record);
        let with_id =
            records().rposition(|record| alert.incident.as_ref().is_some_and(|id| record.has_id(id)));

        // A daemon may have an id of its own for the incident, or may still use the id of one that has ended. An
        // all-clear comes after its incident, when the next one may have begun, so there the id decides.
        let is_certain = |index: &usize| is_last || self.tracked[*index].record.was_open_around(at);
        let resembling =
            || records().rposition(|record| record.resembles(alert) && record.was_open_around(at));
        with_id.filter(is_certain).or_else(resembling).or(with_id)
    }

    /// Notes what the daemons say of their alerting in the records that are open, or have just ended.
    pub(super) fn record_alerting_setup(&mut self, setup: &AlertingSetup, at: Timestamp) {
        let records = self.tracked.iter_mut().map(|tracked| &mut tracked.record);
        for record in records.filter(|record| record.was_open_around(at)) {
            if let Some(alerts) = &mut record.alerts {
                alerts.observe(setup);
            }
        }
    }
}
