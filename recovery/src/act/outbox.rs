//! PURE. The alerts that one receiver has accepted, and those still to be sent to it.
//!
//! An alert is sent when an incident has needed an operator for [`HOLD_MS`]. It is sent again, under the same id, if
//! the incident turns critical or changes its kind, or if its cause becomes known. It is sent once more when the
//! incident ends. Undelivered alerts stay here, so a receiver that was down still gets them.
//!
//! In this module, `told` is the version of an alert that the receiver has accepted.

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
    /// The id of a plan for it, if it has one.
    pub id: String,
    /// The incident's id.
    pub incident: Option<String>,
    /// The kind of fault, as the API names it.
    pub kind: String,
    /// None if it is about the daemon itself.
    pub cause: Option<Cause>,
    /// Whether it is known why the cause has come about.
    #[serde(default)]
    pub is_explained: bool,
    /// The cause in words.
    pub title: String,
    pub nodes: Vec<String>,
    /// Why it is not repaired, and what to do.
    pub why: String,
    pub evidence: Vec<String>,
    pub severity: Severity,
    /// First sight, Unix milliseconds.
    pub since_ms: u64,
    /// Since when it needs an operator; none while it does not.
    pub asks_since_ms: Option<u64>,
    /// What people are told. None if it is about the daemon itself, or was saved by an earlier release.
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
            title: "recovery halted".into(),
            nodes: Vec::new(),
            why,
            evidence: Vec::new(),
            severity: Severity::Critical,
            since_ms,
            asks_since_ms: Some(since_ms),
            account: None,
        }
    }

    pub fn subject(&self) -> Option<Subject<'_>> {
        Some(Subject { cause: self.cause?, nodes: &self.nodes })
    }

    /// Whether this alert says more about the cause than `told` did. A change to a vaguer cause does not count.
    fn explains(&self, told: &Alert) -> bool {
        let is_narrower = self.cause.zip(told.cause).is_some_and(|(new, old)| {
            !new.is(Property::Vague) && (old.is(Property::Vague) || new.explains(old))
        });
        is_narrower || (self.is_explained && !told.is_explained)
    }

    /// How closely `open` matches this alert, as (same id, likeness); `None` if it is another incident. Comparing ids
    /// is not enough, because a restarted daemon may have made a new id.
    fn match_quality(&self, open: &Alert) -> Option<(bool, Option<Likeness>)> {
        let has_id = self.id == open.id || (self.incident.is_some() && self.incident == open.incident);
        let likeness = self.subject().zip(open.subject()).and_then(|(told, open)| told.likeness(open));
        (has_id || likeness >= Some(Likeness::Renamed)).then_some((has_id, likeness))
    }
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

/// One message.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AlertChanges {
    /// Incidents that need an operator.
    pub began: Vec<Alert>,
    /// Incidents that the receiver knows of, and that are over.
    pub ended: Vec<Alert>,
    /// Incidents that were over before their alert could be delivered.
    pub missed: Vec<Alert>,
    /// The earlier versions of the alerts in `began`, which the receiver has accepted.
    pub outdated: Vec<Alert>,
}

impl AlertChanges {
    pub fn is_empty(&self) -> bool {
        self.began.is_empty() && self.ended.is_empty() && self.missed.is_empty()
    }
}

/// One incident in the outbox.
#[derive(Debug, Serialize, Deserialize)]
struct Item {
    /// The incident as it last asked for an operator.
    latest: Alert,
    /// What the receiver has accepted.
    told: Option<Alert>,
    /// Whether it is sent in place of a daemon that can't deliver it.
    is_stand_in: bool,
    /// How many times the alert was sent again because more was known of its cause.
    #[serde(default)]
    explanations: u8,
    /// Since when the incident has been missing from the open ones.
    #[serde(skip)]
    ended_since_ms: Option<u64>,
    /// Since when `latest` has differed from `told` in a way that the receiver must hear of.
    #[serde(skip)]
    changed_since_ms: Option<u64>,
    /// Whether it is in the message that is being sent.
    #[serde(skip)]
    is_in_flight: bool,
}

impl Item {
    fn new(latest: Alert, told: Option<Alert>) -> Item {
        Item {
            latest,
            told,
            is_stand_in: false,
            explanations: 0,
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
        let is_news = |told: &Alert| {
            let has_other_labels = (told.severity, &told.nodes) != (open.severity, &open.nodes);
            told.kind != open.kind
                || open.severity > told.severity
                || (open.explains(told) && self.explanations < MAX_EXPLANATIONS)
                || (audience == Audience::Mirror && has_other_labels)
        };
        let has_changed = should_alert && self.told.as_ref().is_some_and(is_news);
        self.changed_since_ms = has_changed.then(|| self.changed_since_ms.unwrap_or(now_ms));
        self.ended_since_ms = None;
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
        serde_json::from_slice(saved).unwrap_or_else(|_| {
            let told: BTreeMap<String, serde_json::Map<String, Value>> =
                serde_json::from_slice(saved).unwrap_or_default();
            let told = told.into_values().filter_map(of_earlier_release);
            Outbox { items: told.map(|alert| Item::new(alert.clone(), Some(alert))).collect() }
        })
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
        let partners = pair(&self.items, open, |item, open| item.latest.match_quality(open));

        for (at, mut item) in std::mem::take(&mut self.items).into_iter().enumerate() {
            let is_responsible = match partners.iter().position(|partner| *partner == Some(at)) {
                Some(index) => {
                    let turn = turn(&open[index]);
                    item.update(&open[index], turn, audience, now_ms);
                    turn != Turn::Others || open[index].asks_since_ms.is_none()
                }
                None => {
                    item.ended_since_ms.get_or_insert(now_ms);
                    !item.is_stand_in
                }
            };

            // Keep an item that this daemon is responsible for. Also keep an item that the receiver has accepted,
            // because the receiver must hear of its end.
            if is_responsible || item.told.is_some() {
                self.items.push(item);
            }
        }

        // Add the incidents that have no item yet, once they have needed an operator for long enough.
        for (alert, _) in open.iter().zip(partners).filter(|(_, partner)| partner.is_none()) {
            let turn = turn(alert);
            if has_lasted(alert.asks_since_ms, now_ms) && turn != Turn::Others {
                self.items
                    .push(Item { is_stand_in: turn == Turn::StandIn, ..Item::new(alert.clone(), None) });
            }
        }

        while self.items.len() > MAX_KEPT
            && let Some(at) = self.items.iter().position(|item| item.ended_since_ms.is_some())
        {
            self.items.remove(at);
        }

        let max_alerts = if audience == Audience::Pager { 1 } else { MAX_ALERTS };
        self.next_message(max_alerts, now_ms)
    }

    /// Builds a message from the items that are due, and marks them as in flight.
    fn next_message(&mut self, max_alerts: usize, now_ms: u64) -> AlertChanges {
        let mut news = AlertChanges::default();
        self.items.iter_mut().for_each(|item| item.is_in_flight = false);
        let is_due = |item: &&mut Item| match item.ended_since_ms {
            Some(_) => has_lasted(item.ended_since_ms, now_ms),
            None => item.told.is_none() || has_lasted(item.changed_since_ms, now_ms),
        };
        for item in self.items.iter_mut().filter(is_due).take(max_alerts) {
            item.is_in_flight = true;
            match (item.ended_since_ms, item.told.clone()) {
                (Some(_), Some(told)) => news.ended.push(told),
                (Some(_), None) => news.missed.push(item.latest.clone()),
                (None, told) => {
                    news.began.push(item.latest.clone());
                    news.outdated.extend(told);
                }
            }
        }
        news
    }

    /// Notes that the receiver has accepted the last message.
    pub fn delivered(&mut self) {
        self.items.retain(|item| !item.is_in_flight || item.ended_since_ms.is_none());
        for item in self.items.iter_mut().filter(|item| item.is_in_flight) {
            if item.told.as_ref().is_some_and(|told| item.latest.explains(told)) {
                item.explanations = item.explanations.saturating_add(1);
            }
            item.told = Some(item.latest.clone());
            item.changed_since_ms = None;
            item.is_in_flight = false;
        }
    }

    /// What the receiver believes to be open.
    pub fn accepted_alerts(&self) -> Vec<Alert> {
        self.items.iter().filter_map(|item| item.told.clone()).collect()
    }

    /// Whether the receiver has yet to hear of an incident.
    pub fn has_undelivered(&self) -> bool {
        self.items.iter().any(|item| item.told.is_none())
    }

    /// Whether the last message has only what another daemon failed to deliver.
    pub fn is_standing_in(&self) -> bool {
        let mut sent = self.items.iter().filter(|item| item.is_in_flight).peekable();
        sent.peek().is_some() && sent.all(|item| item.is_stand_in && item.told.is_none())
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
