//! PURE. The alerts that one receiver has accepted, and those still to be sent to it.
//!
//! The ledger decides when an incident fires and when it closes ([`triage::ledger::life`]). The outbox sends what is news
//! to its receiver, and an all-clear once the ledger no longer lists the incident. It also sends an update if the cause
//! becomes known. Undelivered alerts stay here, so a receiver that was down still gets them.
//!
//! The outbox has one *item* for each incident. An item holds two versions of the alert: the `latest` one, and the one
//! that the receiver has `accepted`. Comparing the two shows whether the alert must be sent again.

mod pages;
mod saved;
mod tries;

pub use tries::Attempt;

use super::sender::Turn;
use api::page::{Escalation, SentPage};
use serde::{Deserialize, Serialize};
use triage::account::Account;
use triage::fault::cause::Property;
use triage::incident_log::Standing;
use triage::ledger::life::{PENDING, escalate, is_news, severity_of};
use triage::ledger::{Subject, pair};
use triage::{Cause, Severity};

/// The kind of the alert about a daemon that repairs nothing.
pub const HALTED_KIND: &str = "recovery_halted";
/// The most times that one alert is sent again because more is known of its cause.
const MAX_EXPLANATIONS: u8 = 2;
/// The most alerts in one message. The others follow in the next message.
const MAX_ALERTS: usize = 50;
/// The most alerts that are kept. Beyond this number, the oldest alerts whose incidents have ended are dropped.
const MAX_KEPT: usize = 500;

/// An incident that has not closed, as receivers hear of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The id of a plan for the incident, if it has one.
    pub id: String,
    /// The incident's id.
    pub incident: Option<String>,
    /// The ids that the incident had before.
    #[serde(skip)]
    pub former_ids: Vec<String>,
    /// The kind of fault, as the API names it.
    pub kind: String,
    /// `None` if the alert is about the daemon itself.
    pub cause: Option<Cause>,
    /// Whether it is known why the cause has come about.
    #[serde(default)]
    pub is_explained: bool,
    /// Whether the incident is open only because of earlier rounds.
    #[serde(skip)]
    pub is_remembered: bool,
    /// How often the ledger has withdrawn escalations, because the incident had long been milder.
    #[serde(skip)]
    pub deescalations: u32,
    /// Whether the incident has ended, and only waits for its all-clear.
    #[serde(skip)]
    pub has_ended: bool,
    /// The cause in words.
    pub title: String,
    pub nodes: Vec<String>,
    /// The project, if the alert is about one whose runs stay red.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Why it is not repaired, and what to do.
    pub why: String,
    pub evidence: Vec<String>,
    /// The incident's severity. In an outbox, it is the highest that was sent or is due.
    pub severity: Severity,
    /// In an outbox, the severity with which the incident was last seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub present_severity: Option<Severity>,
    /// What the ledger has fired. In an outbox, it is what was sent or is due.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub escalations: Vec<Escalation>,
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
            former_ids: Vec::new(),
            kind: HALTED_KIND.into(),
            cause: None,
            is_explained: false,
            is_remembered: false,
            deescalations: 0,
            has_ended: false,
            title: "recovery halted".into(),
            nodes: Vec::new(),
            project: None,
            why,
            evidence: Vec::new(),
            severity: Severity::Critical,
            present_severity: None,
            escalations: Vec::new(),
            since_ms,
            asks_since_ms: Some(since_ms),
            account: None,
        }
    }

    pub fn subject(&self) -> Option<Subject<'_>> {
        Some(Subject { project: self.project.as_deref(), ..Subject::new(self.cause?, &self.nodes) })
    }

    /// What the log says of the incident. `None` if the alert is about the daemon itself.
    pub fn standing(&self) -> Option<Standing<'_>> {
        Some(Standing {
            id: self.incident.as_ref()?,
            former_ids: &self.former_ids,
            kind: &self.kind,
            title: &self.title,
            nodes: &self.nodes,
            severity: self.severity,
            alerts: self.escalations.len(),
            has_ended: self.has_ended,
        })
    }

    fn shares_key_with(&self, other: &Alert) -> bool {
        self.subject().zip(other.subject()).is_some_and(|(own, others)| own.shares_key(others))
    }

    /// Whether the incident has this id, or had it before.
    pub(super) fn has_had_id(&self, id: &String) -> bool {
        self.incident.as_ref() == Some(id) || self.former_ids.contains(id)
    }

    /// The escalation for the incident as it is now.
    pub fn escalation(&self) -> Escalation {
        let is_critical = self.severity == Severity::Critical;
        Escalation { kind: self.kind.clone(), nodes: self.nodes.clone(), is_critical }
    }

    /// Whether the incident asks for a person, and the ledger has fired for its present nodes and severity.
    pub fn is_due(&self) -> bool {
        self.asks_since_ms.is_some() && !is_news(&self.escalation(), &self.escalations)
    }

    /// Takes the incident's present id, and its description unless this round had none.
    pub(super) fn follow(&mut self, open: &Alert) {
        if open.account.is_some() {
            self.clone_from(open);
        }
        self.incident.clone_from(&open.incident);
    }

    /// The version of this alert for a receiver that knows it by this `id` and with these `escalations`.
    fn told_as(&self, id: &str, escalations: Vec<Escalation>) -> Alert {
        Alert {
            id: id.to_owned(),
            severity: escalations.iter().map(severity_of).max().unwrap_or(self.severity),
            present_severity: self.present_severity.or(Some(self.severity)),
            escalations,
            ..self.clone()
        }
    }

    /// Whether this alert says more about the cause than `earlier` did.
    fn explains_more_than(&self, earlier: &Alert) -> bool {
        is_narrower(self.cause, earlier.cause) || (self.is_explained && !earlier.is_explained)
    }

    /// How `open` continues this alert; `None` if it is about another incident.
    fn continuation(&self, open: &Alert) -> Option<Continuation> {
        match &self.incident {
            Some(id) if open.incident.as_ref() == Some(id) => Some(Continuation::SameId),
            Some(id) if open.has_had_id(id) => Some(Continuation::FormerId),
            _ => {
                // All conditions have one cause, and differ in their titles.
                let is_same_fault = self.cause == open.cause
                    && self.nodes == open.nodes
                    && self.project == open.project
                    && (self.cause != Some(Cause::Condition) || self.title == open.title);
                (self.id == open.id || is_same_fault).then_some(Continuation::SameFault)
            }
        }
    }
}

/// Whether the `new` cause says more than the `old` one. A change to a vague cause does not count.
pub(super) fn is_narrower(new: Option<Cause>, old: Option<Cause>) -> bool {
    let Some((new, old)) = new.zip(old) else { return false };
    !new.is(Property::Vague) && (old.is(Property::Vague) || new.explains(old))
}

/// Why an unclosed incident continues an item of the outbox, the weakest reason first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Continuation {
    /// No ledger links the two. The alert is about the daemon itself, was saved without an incident's id, or its fault has
    /// returned before the all-clear got through.
    SameFault,
    FormerId,
    SameId,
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
    /// Incidents that need an operator, each with only those escalations that are to be sent.
    pub began: Vec<Alert>,
    /// Incidents that the receiver knows of, and that are over.
    pub ended: Vec<Alert>,
    /// Incidents that were over before their alert could be delivered.
    pub missed: Vec<Alert>,
    /// Incidents of `began` that have eased, each with the escalations that no longer hold. That is no all-clear.
    pub withdrawn: Vec<Alert>,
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
    /// When the first message was due. It tells apart two pages with the same id.
    #[serde(default)]
    opened_ms: u64,
    /// When this daemon last delivered a message on the page.
    #[serde(default)]
    sent_ms: u64,
    /// The escalations that the receiver has, and that are to end with the next message.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    withdrawn: Vec<Escalation>,
    /// In the outbox of release 0.4.0, a warning that fires beside the accepted alert.
    #[serde(default, skip_serializing)]
    warning: Option<Alert>,
    /// Whether this daemon sends the alert in place of a daemon that can't deliver it.
    is_stand_in: bool,
    /// How many times the alert was sent again because more was known of its cause.
    #[serde(default)]
    explanations: u8,
    #[serde(default)]
    tries: tries::Tries,
    /// How many of the ledger's de-escalations the item has taken in.
    #[serde(skip)]
    deescalations: u32,
    /// Whether the receiver's escalations no longer count, because a de-escalation or another daemon's all-clear has
    /// withdrawn them.
    #[serde(default)]
    must_start_over: bool,
    /// Whether the ledger has closed the incident, or an operator has taken it over.
    #[serde(skip)]
    is_over: bool,
    /// Since when `latest` has said more about the cause than `accepted`.
    #[serde(skip)]
    explained_since_ms: Option<u64>,
    /// Whether the item is in the message that is being sent.
    #[serde(skip)]
    is_in_flight: bool,
}

impl Item {
    fn new(latest: Alert, accepted: Option<Alert>, opened_ms: u64) -> Item {
        Item {
            latest,
            accepted,
            opened_ms,
            sent_ms: 0,
            withdrawn: Vec::new(),
            warning: None,
            is_stand_in: false,
            explanations: 0,
            tries: tries::Tries::default(),
            deescalations: 0,
            must_start_over: false,
            is_over: false,
            explained_since_ms: None,
            is_in_flight: false,
        }
    }

    /// Updates the item from its unclosed incident.
    fn update(&mut self, open: &Alert, turn: Turn, audience: Audience, now_ms: u64) {
        self.is_over = false;
        self.latest.incident.clone_from(&open.incident);
        if open.account.is_some() {
            for alert in self.accepted.iter_mut().chain([&mut self.latest]) {
                alert.present_severity = Some(open.severity);
            }
        }
        if !open.is_due() || turn == Turn::Others {
            self.explained_since_ms = None;
            return;
        }

        let mut escalations = std::mem::take(&mut self.latest.escalations);
        escalate(&mut escalations, &[open.escalation()]);
        self.latest = open.told_as(&self.latest.id, escalations);
        self.is_stand_in = turn == Turn::StandIn;

        let is_explained = self.explanations < MAX_EXPLANATIONS
            && self.accepted.as_ref().is_some_and(|accepted| open.explains_more_than(accepted));
        self.explained_since_ms = is_explained.then(|| self.explained_since_ms.unwrap_or(now_ms));

        // Alertmanager notifies nobody of new annotations, so its renewals carry the present ones.
        if audience == Audience::Mirror && !is_explained && self.new_escalations().is_empty() {
            self.accepted = Some(self.latest.clone());
        }
    }

    /// Takes in a de-escalation once, even while the alert is muted. What other daemons add later is not withdrawn.
    fn note_deescalation(&mut self, open: &Alert) {
        if open.deescalations > self.deescalations {
            self.must_start_over |=
                self.latest.escalations.iter().any(|told| is_news(told, &open.escalations));
        }
        self.deescalations = open.deescalations;
    }

    /// Begins a new page under the same id, for the incident as it is now.
    fn start_over(&mut self, open: &Alert, now_ms: u64) {
        self.withdrawn.append(&mut self.latest.escalations);
        if let Some(accepted) = &mut self.accepted {
            *accepted = open.told_as(&accepted.id, Vec::new());
        }
        self.opened_ms = now_ms;
        self.must_start_over = false;
    }

    /// The escalations that the receiver has not accepted yet.
    fn new_escalations(&self) -> Vec<Escalation> {
        let told = self.accepted.as_ref().map_or(&[][..], |accepted| &accepted.escalations);
        self.latest.escalations.iter().filter(|escalation| is_news(escalation, told)).cloned().collect()
    }

    /// The alert for the next message. An update about the cause repeats the last escalation.
    fn news(&self) -> Alert {
        let mut escalations = self.new_escalations();
        if escalations.is_empty() {
            escalations.extend(self.latest.escalations.last().cloned());
        }
        Alert { escalations, ..self.latest.clone() }
    }

    /// Whether the item belongs in the next message. A better cause must last as long as any other news.
    fn is_due(&self, now_ms: u64) -> bool {
        let has_lasted = |since_ms: u64| i128::from(now_ms.saturating_sub(since_ms)) >= PENDING.as_millis();
        self.is_over || !self.new_escalations().is_empty() || self.explained_since_ms.is_some_and(has_lasted)
    }
}

/// The alerts of one receiver.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outbox {
    items: Vec<Item>,
    /// The pages that were resolved last, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    resolved: Vec<SentPage>,
    /// When the last message was built.
    #[serde(skip)]
    message_ms: u64,
}

impl Outbox {
    /// Updates the outbox from the unclosed incidents, and returns the message that is due. `turn` says which daemon sends
    /// an alert.
    pub fn update(
        &mut self,
        open: &[Alert],
        audience: Audience,
        turn: impl Fn(&Alert) -> Turn,
        now_ms: u64,
    ) -> AlertChanges {
        // For each open incident, find the index of the item that is about it, if there is one. Two incidents have one id
        // while the monitor takes them for one, and each must then keep its own page.
        let item_indexes = pair(&self.items, open, |item, open| {
            Some((item.latest.continuation(open)?, item.latest.shares_key_with(open)))
        });
        let known_ids = Vec::from_iter(self.items.iter().map(|item| item.latest.incident.clone()));

        for (index, mut item) in std::mem::take(&mut self.items).into_iter().enumerate() {
            let own = item_indexes.iter().position(|paired| *paired == Some(index));
            // Daemons that could not hear each other may each have sent a page. Both last as long as their incident.
            let is_twin =
                |paired: usize| known_ids[paired].is_some() && known_ids[paired] == known_ids[index];
            let of_twin = item_indexes.iter().position(|paired| paired.is_some_and(is_twin));

            if let Some(alert) = own.map(|own| &open[own]) {
                self.keep_open_item(item, alert, turn(alert), audience, now_ms);
            } else if let Some(alert) = of_twin.map(|of_twin| &open[of_twin]) {
                item.update(alert, Turn::Others, audience, now_ms);
                self.items.push(item);
            } else {
                self.keep_ended_item(item);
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
        item.note_deescalation(open);
        if item.must_start_over && open.is_due() && turn != Turn::Others {
            // The other daemons must not count the old escalations as told.
            if let Some(page) = item.page("") {
                self.note_resolved(&page, now_ms);
            }
            item.start_over(open, now_ms);
        }

        item.update(open, turn, audience, now_ms);
        let other_daemon_sends = turn == Turn::Others && open.asks_since_ms.is_some();
        if item.accepted.is_some() || !other_daemon_sends {
            self.items.push(item);
        }
    }

    /// Marks an item as ended, and puts it back so that the receiver hears of the end. The exception is an alert that
    /// this daemon has failed to deliver as a stand-in: the daemon whose turn it was reports it as missed.
    fn keep_ended_item(&mut self, mut item: Item) {
        item.is_over = true;
        if item.accepted.is_some() || !item.is_stand_in {
            self.items.push(item);
        }
    }

    /// Adds an item for a new incident, if it is due and this daemon is to send it.
    fn add_if_due(&mut self, alert: &Alert, turn: Turn, now_ms: u64) {
        if alert.is_due() && turn != Turn::Others {
            let latest = alert.told_as(&alert.id, vec![alert.escalation()]);
            self.items.push(Item { is_stand_in: turn == Turn::StandIn, ..Item::new(latest, None, now_ms) });
        }
    }

    /// Drops the oldest items whose incidents have ended, while there are more than [`MAX_KEPT`] items.
    fn drop_excess_items(&mut self) {
        while self.items.len() > MAX_KEPT
            && let Some(index) = self.items.iter().position(|item| item.is_over)
        {
            self.items.remove(index);
        }
    }

    /// Builds a message from the items that are due, and marks them as in flight.
    fn next_message(&mut self, max_alerts: usize, now_ms: u64) -> AlertChanges {
        self.message_ms = now_ms;
        self.items.iter_mut().for_each(|item| item.is_in_flight = false);

        let mut changes = AlertChanges::default();
        for item in self.items.iter_mut().filter(|item| item.is_due(now_ms)).take(max_alerts) {
            item.is_in_flight = true;
            match &item.accepted {
                // A message that seemed to fail may have arrived, so the all-clear covers its escalations too.
                Some(accepted) if item.is_over => {
                    let escalations = [&item.withdrawn[..], &item.latest.escalations].concat();
                    changes.ended.push(Alert { escalations, ..accepted.clone() });
                }
                None if item.is_over => changes.missed.push(item.latest.clone()),
                _ => changes.began.push(item.news()),
            }
            if !item.is_over && !item.withdrawn.is_empty() {
                changes.withdrawn.push(Alert { escalations: item.withdrawn.clone(), ..item.latest.clone() });
            }
        }
        changes
    }

    /// Notes that the receiver has accepted the last message.
    pub fn delivered(&mut self) {
        let ended = Vec::from_iter(self.items.extract_if(.., |item| item.is_in_flight && item.is_over));
        for page in ended.iter().filter_map(|item| item.page("")) {
            self.note_resolved(&page, self.message_ms);
        }

        for item in self.items.iter_mut().filter(|item| item.is_in_flight) {
            if item.accepted.as_ref().is_some_and(|accepted| item.latest.explains_more_than(accepted)) {
                item.explanations = item.explanations.saturating_add(1);
            }
            item.accepted = Some(item.latest.clone());
            item.sent_ms = self.message_ms;
            item.withdrawn.clear();
            item.explained_since_ms = None;
            item.is_in_flight = false;
        }
    }

    /// Every alert that the receiver has or is yet to get, in its latest version.
    pub fn alerts(&self) -> impl Iterator<Item = &Alert> {
        self.items.iter().map(|item| &item.latest)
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

#[cfg(test)]
pub(super) mod tests;
