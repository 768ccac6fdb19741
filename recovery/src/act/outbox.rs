//! PURE. The alerts that one receiver has accepted, and those still to be sent to it.
//!
//! An alert is sent when an incident has needed an operator for [`HOLD_MS`]. It is sent again, under the same id, if
//! the incident turns critical or changes its kind, or if its cause becomes known. It is sent once more when the
//! incident ends. Undelivered alerts stay here, so a receiver that was down still gets them.
//!
//! The outbox has one *item* for each incident. An item holds two versions of the alert: the `latest` one, and the one
//! that the receiver has `accepted`. Comparing the two shows whether the alert must be sent again.

mod tries;

pub use tries::Attempt;

use super::sender::Turn;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use triage::account::Account;
use triage::diagnosis::cause::Property;
use triage::ledger::identity::{Likeness, Subject, pair};
use triage::{Cause, Severity};

/// How long a beginning, a change or an end must last before it is sent. So an incident that comes and goes does not
/// cause a message each time.
pub const HOLD_MS: u64 = 10_000;
/// The kind of the alert about a daemon that repairs nothing.
pub const HALTED_KIND: &str = "recovery_halted";
/// The most times that one alert is sent again because more is known of its cause.
const MAX_EXPLANATIONS: u8 = 2;
/// The most alerts in one message. The others follow in the next message.
const MAX_ALERTS: usize = 50;
/// The most alerts that are kept. Beyond this number, the oldest alerts whose incidents have ended are dropped.
const MAX_KEPT: usize = 500;

/// An open incident, as receivers hear of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The id of a plan for the incident, if it has one.
    pub id: String,
    /// The incident's id.
    pub incident: Option<String>,
    /// The kind of fault, as the API names it.
    pub kind: String,
    /// `None` if the alert is about the daemon itself.
    pub cause: Option<Cause>,
    /// Whether it is known why the cause has come about.
    #[serde(default)]
    pub is_explained: bool,
    /// Whether the incident is open although this daemon's detectors don't find it now.
    #[serde(skip)]
    pub is_remembered: bool,
    /// The cause in words.
    pub title: String,
    pub nodes: Vec<String>,
    /// The project, if the alert is about one whose runs stay red.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Why it is not repaired, and what to do.
    pub why: String,
    pub evidence: Vec<String>,
    pub severity: Severity,
    /// When the incident was first seen, in Unix milliseconds.
    pub since_ms: u64,
    /// Since when the incident has needed an operator; `None` while it does not.
    pub asks_since_ms: Option<u64>,
    /// The description for people. `None` if the alert is about the daemon itself, or was saved by an earlier release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<Account>,
}

impl Alert {
    /// The alert of a daemon that repairs nothing.
    pub fn halted(why: String, since_ms: u64) -> Alert {
        Alert {
            id: "audit".into(),
            incident: None,
            kind: HALTED_KIND.into(),
            cause: None,
            is_explained: false,
            is_remembered: false,
            title: "recovery halted".into(),
            nodes: Vec::new(),
            project: None,
            why,
            evidence: Vec::new(),
            severity: Severity::Critical,
            since_ms,
            asks_since_ms: Some(since_ms),
            account: None,
        }
    }

    pub fn subject(&self) -> Option<Subject<'_>> {
        Some(Subject { cause: self.cause?, nodes: &self.nodes, project: self.project.as_deref() })
    }

    /// Whether this alert says more about the cause than `earlier` did. A change to a vaguer cause does not count.
    fn explains_more_than(&self, earlier: &Alert) -> bool {
        let is_narrower = self.cause.zip(earlier.cause).is_some_and(|(new, old)| {
            !new.is(Property::Vague) && (old.is(Property::Vague) || new.explains(old))
        });
        is_narrower || (self.is_explained && !earlier.is_explained)
    }

    /// How closely `open` matches this alert; `None` if it is about another incident. Comparing ids is not enough,
    /// because a restarted daemon may have made a new id.
    fn match_quality(&self, open: &Alert) -> Option<MatchQuality> {
        let has_same_id = self.id == open.id || (self.incident.is_some() && self.incident == open.incident);
        let likeness = self.subject().zip(open.subject()).and_then(|(known, open)| known.likeness(open));
        let is_same_incident = has_same_id || likeness >= Some(Likeness::Renamed);
        is_same_incident.then_some(MatchQuality { has_same_id, likeness })
    }
}

/// How closely two alerts match. The fields are compared in order, and the greater value is the closer match.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MatchQuality {
    has_same_id: bool,
    /// How alike the causes and the nodes are.
    likeness: Option<Likeness>,
}

/// What a receiver does with alerts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// People read every message.
    People,
    /// A pager tracks each incident separately, so each message has only one alert.
    Pager,
    /// Alertmanager mirrors what is open, by labels.
    Mirror,
}

/// The content of one message to the receiver.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AlertChanges {
    /// Incidents that need an operator.
    pub began: Vec<Alert>,
    /// Incidents that the receiver knows of, and that are over.
    pub ended: Vec<Alert>,
    /// Incidents that were over before their alert could be delivered.
    pub missed: Vec<Alert>,
    /// The earlier versions of the alerts in `began` and `ended`, which the receiver has accepted.
    pub outdated: Vec<Alert>,
    /// Warnings that keep firing at Alertmanager, although their incidents have turned critical.
    pub continued: Vec<Alert>,
}

impl AlertChanges {
    pub fn is_empty(&self) -> bool {
        self.began.is_empty() && self.ended.is_empty() && self.missed.is_empty()
    }
}

/// One incident in the outbox.
#[derive(Debug, Serialize, Deserialize)]
struct Item {
    /// The alert as it last was while the incident needed an operator.
    latest: Alert,
    /// The version of the alert that the receiver has accepted.
    #[serde(rename = "told")]
    accepted: Option<Alert>,
    /// The warning that Alertmanager had accepted before the incident turned critical. Resolving it would tell people
    /// that the incident is over, so it fires for as long as its nodes are affected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    warning: Option<Alert>,
    /// Whether this daemon sends the alert in place of a daemon that can't deliver it.
    is_stand_in: bool,
    /// How many times the alert was sent again because more was known of its cause.
    #[serde(default)]
    explanations: u8,
    #[serde(default)]
    tries: tries::Tries,
    /// Since when the incident has been missing from the open ones.
    #[serde(skip)]
    ended_since_ms: Option<u64>,
    /// Since when `latest` has differed from `accepted` in a way that the receiver must hear of.
    #[serde(skip)]
    changed_since_ms: Option<u64>,
    /// Whether the item is in the message that is being sent.
    #[serde(skip)]
    is_in_flight: bool,
}

impl Item {
    fn new(latest: Alert, accepted: Option<Alert>) -> Item {
        Item {
            latest,
            accepted,
            warning: None,
            is_stand_in: false,
            explanations: 0,
            tries: tries::Tries::default(),
            ended_since_ms: None,
            changed_since_ms: None,
            is_in_flight: false,
        }
    }

    /// Updates the item from its open incident, and notes whether the receiver must get the alert again.
    fn update(&mut self, open: &Alert, turn: Turn, audience: Audience, now_ms: u64) {
        let should_alert = open.asks_since_ms.is_some() && turn != Turn::Others;
        if should_alert {
            self.latest = Alert { id: self.latest.id.clone(), ..open.clone() };
            self.is_stand_in = turn == Turn::StandIn;
        }

        if should_alert && self.is_outdated_by(open, audience) {
            self.changed_since_ms.get_or_insert(now_ms);
            let has_worsened =
                self.accepted.as_ref().is_some_and(|accepted| open.severity > accepted.severity);
            if audience == Audience::Mirror && has_worsened {
                self.warning.clone_from(&self.accepted);
            }
        } else {
            self.changed_since_ms = None;
        }
        self.ended_since_ms = None;
    }

    /// Whether `open` differs so much from the accepted alert that the receiver must get the alert again.
    fn is_outdated_by(&self, open: &Alert, audience: Audience) -> bool {
        let Some(accepted) = &self.accepted else { return false };
        // Alertmanager identifies an alert by its labels, so it must also hear of a lower severity or of other nodes.
        let has_other_labels = accepted.severity != open.severity || accepted.nodes != open.nodes;
        // Lost data is critical from the first node on, but each further node changes what is safe to do.
        let has_lost_more_data = open.cause == Some(Cause::DataRemoved)
            && open.nodes.iter().any(|node| !accepted.nodes.contains(node));

        accepted.kind != open.kind
            || has_lost_more_data
            || open.severity > accepted.severity
            || (open.explains_more_than(accepted) && self.explanations < MAX_EXPLANATIONS)
            || (audience == Audience::Mirror && has_other_labels)
    }

    /// Whether the receiver knows this item as an outage without a cause, and `open` is a cause of outages. The item's
    /// incident has then merged into that one, and its end would be a false all-clear.
    fn is_explained_by(&self, open: &Alert) -> bool {
        let told_cause = self.accepted.as_ref().and_then(|accepted| accepted.cause);
        let is_bare_outage =
            self.latest.nodes.is_empty() && told_cause.is_some_and(|cause| cause.is(Property::Vague));

        // Most causes are critical only while they stop the service. The others say nothing about this outage.
        let is_critical_by_outage = open.severity == Severity::Critical
            && open
                .cause
                .is_some_and(|cause| cause.is(Property::BlocksElection) && !cause.is(Property::Critical));
        is_bare_outage && is_critical_by_outage
    }

    /// What still holds of the earlier warning once the next message is delivered, with the incident's present text.
    fn continued_warning(&self) -> Option<Alert> {
        let warning = self.warning.as_ref()?;
        let present = if self.is_in_flight { &self.latest } else { self.accepted.as_ref()? };
        let nodes = Vec::from_iter(warning.nodes.iter().filter(|node| present.nodes.contains(node)).cloned());

        let is_ending = self.is_in_flight && self.ended_since_ms.is_some();
        let have_nodes_recovered = nodes.is_empty() && !warning.nodes.is_empty();
        if is_ending || have_nodes_recovered || present.kind != warning.kind {
            return None;
        }
        Some(Alert { severity: warning.severity, nodes, ..present.clone() })
    }

    /// Whether the item belongs in the next message. An end or a change must first last for [`HOLD_MS`]. A new alert has
    /// already waited that long before it got its item.
    fn is_due(&self, now_ms: u64) -> bool {
        if self.ended_since_ms.is_some() {
            return has_lasted(self.ended_since_ms, now_ms);
        }
        self.accepted.is_none() || has_lasted(self.changed_since_ms, now_ms)
    }
}

/// The alerts of one receiver.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outbox {
    items: Vec<Item>,
}

impl Outbox {
    /// Reads a saved outbox, in this release's format or an earlier one. An unreadable outbox counts as empty, so the
    /// open alerts are sent again.
    pub fn read(saved: &[u8]) -> Outbox {
        serde_json::from_slice(saved).unwrap_or_else(|_| Outbox::read_earlier_format(saved))
    }

    /// Reads the format of earlier releases, which is a map whose values are the accepted alerts.
    fn read_earlier_format(saved: &[u8]) -> Outbox {
        let saved_alerts: BTreeMap<String, serde_json::Map<String, Value>> =
            serde_json::from_slice(saved).unwrap_or_default();
        let accepted = saved_alerts.into_values().filter_map(of_earlier_release);
        Outbox { items: accepted.map(|alert| Item::new(alert.clone(), Some(alert))).collect() }
    }

    /// Updates the outbox from the open incidents, and returns the message that is due. `turn` says which daemon sends an alert.
    pub fn update(
        &mut self,
        open: &[Alert],
        audience: Audience,
        turn: impl Fn(&Alert) -> Turn,
        now_ms: u64,
    ) -> AlertChanges {
        // For each open incident, find the index of the item that is about it, if there is one.
        let item_indexes = pair(&self.items, open, |item, open| item.latest.match_quality(open));

        for (index, item) in std::mem::take(&mut self.items).into_iter().enumerate() {
            match item_indexes.iter().position(|item_index| *item_index == Some(index)) {
                Some(open_index) => {
                    let alert = &open[open_index];
                    self.keep_open_item(item, alert, turn(alert), audience, now_ms);
                }
                None if open.iter().any(|alert| item.is_explained_by(alert)) => {
                    self.items.push(Item { ended_since_ms: None, ..item });
                }
                None => self.keep_ended_item(item, now_ms),
            }
        }
        for (alert, item_index) in open.iter().zip(item_indexes) {
            if item_index.is_none() {
                self.add_if_due(alert, turn(alert), now_ms);
            }
        }
        self.drop_excess_items();

        let max_alerts = if audience == Audience::Pager { 1 } else { MAX_ALERTS };
        self.next_message(max_alerts, now_ms)
    }

    /// Updates an item whose incident is open, and puts it back unless another daemon is to send its alert. An item that
    /// the receiver has accepted always stays, because the receiver must hear of its end.
    fn keep_open_item(&mut self, mut item: Item, open: &Alert, turn: Turn, audience: Audience, now_ms: u64) {
        item.update(open, turn, audience, now_ms);
        let other_daemon_sends = turn == Turn::Others && open.asks_since_ms.is_some();
        if item.accepted.is_some() || !other_daemon_sends {
            self.items.push(item);
        }
    }

    /// Marks an item as ended, and puts it back so that the receiver hears of the end. The exception is an alert that
    /// this daemon has failed to deliver as a stand-in: the daemon whose turn it was reports it as missed.
    fn keep_ended_item(&mut self, mut item: Item, now_ms: u64) {
        item.ended_since_ms.get_or_insert(now_ms);
        if item.accepted.is_some() || !item.is_stand_in {
            self.items.push(item);
        }
    }

    /// Adds an item for a new incident, if it has needed an operator for long enough and this daemon is to send it.
    fn add_if_due(&mut self, alert: &Alert, turn: Turn, now_ms: u64) {
        if has_lasted(alert.asks_since_ms, now_ms) && turn != Turn::Others {
            self.items.push(Item { is_stand_in: turn == Turn::StandIn, ..Item::new(alert.clone(), None) });
        }
    }

    /// Drops the oldest items whose incidents have ended, while there are more than [`MAX_KEPT`] items.
    fn drop_excess_items(&mut self) {
        while self.items.len() > MAX_KEPT
            && let Some(index) = self.items.iter().position(|item| item.ended_since_ms.is_some())
        {
            self.items.remove(index);
        }
    }

    /// Builds a message from the items that are due, and marks them as in flight.
    fn next_message(&mut self, max_alerts: usize, now_ms: u64) -> AlertChanges {
        self.items.iter_mut().for_each(|item| item.is_in_flight = false);

        let mut changes = AlertChanges::default();
        for item in self.items.iter_mut().filter(|item| item.is_due(now_ms)).take(max_alerts) {
            item.is_in_flight = true;
            match (item.ended_since_ms, item.accepted.clone()) {
                (Some(_), Some(accepted)) => changes.ended.push(accepted),
                (Some(_), None) => changes.missed.push(item.latest.clone()),
                (None, accepted) => {
                    changes.began.push(item.latest.clone());
                    changes.outdated.extend(accepted);
                }
            }
            changes.outdated.extend(item.warning.clone());
        }
        changes.continued = self.items.iter().filter_map(Item::continued_warning).collect();
        changes
    }

    /// Notes that the receiver has accepted the last message.
    pub fn delivered(&mut self) {
        let has_delivered_end = |item: &Item| item.is_in_flight && item.ended_since_ms.is_some();
        self.items.retain(|item| !has_delivered_end(item));

        for item in self.items.iter_mut().filter(|item| item.is_in_flight) {
            if item.accepted.as_ref().is_some_and(|accepted| item.latest.explains_more_than(accepted)) {
                item.explanations = item.explanations.saturating_add(1);
            }
            item.warning = item.continued_warning();
            item.accepted = Some(item.latest.clone());
            item.changed_since_ms = None;
            item.is_in_flight = false;
        }
    }

    /// What the receiver believes to be open.
    pub fn accepted_alerts(&self) -> Vec<Alert> {
        self.items.iter().filter_map(|item| item.accepted.clone()).collect()
    }

    /// Whether the receiver has yet to hear of an incident.
    pub fn has_undelivered(&self) -> bool {
        self.items.iter().any(|item| item.accepted.is_none())
    }

    /// Whether the last message has only what another daemon failed to deliver.
    pub fn is_standing_in(&self) -> bool {
        let mut sent = self.items.iter().filter(|item| item.is_in_flight).peekable();
        sent.peek().is_some() && sent.all(|item| item.is_stand_in && item.accepted.is_none())
    }
}

/// Whether `since_ms` is set and lies at least [`HOLD_MS`] in the past.
fn has_lasted(since_ms: Option<u64>, now_ms: u64) -> bool {
    since_ms.is_some_and(|at| now_ms.saturating_sub(at) >= HOLD_MS)
}

/// Releases up to 0.1.1 saved an alert without its cause, and with a flag in place of its severity.
fn of_earlier_release(mut fields: serde_json::Map<String, Value>) -> Option<Alert> {
    let severity = if fields.get("can_wait")?.as_bool()? { Severity::Warning } else { Severity::Critical };
    fields.insert("severity".into(), severity.as_str().into());
    let alert: Alert = serde_json::from_value(fields.into()).ok()?;
    Some(Alert { cause: triage::evidence::released::cause_titled(&alert.title), ..alert })
}

#[cfg(test)]
pub(super) mod tests;
