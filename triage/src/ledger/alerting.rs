//! Moves each incident through its [`Life`], and lists the incidents that have not had their all-clear.
//!
//! The monitor's metrics and the daemons' outboxes relay that list.

use super::entry::Entry;
use super::life::{self, Cooling, Life, Patience};
use super::{Assessment, Ledger, Role, Subject};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::Property;
use crate::fault::finding::{Finding, Severity};
use api::page::Escalation;
use jiff::Timestamp;

/// An incident that is pending, firing or cooling.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unclosed {
    pub id: String,
    /// The ids that it had before the observers agreed on one, and those of the incidents whose alerts it continues.
    pub former_ids: Vec<String>,
    /// The finding of the last round that showed the incident.
    pub finding: Finding,
    /// The alerts that have fired. Empty while the incident is pending.
    pub escalations: Vec<Escalation>,
    /// How often escalations were withdrawn, because the incident had long been milder.
    pub deescalations: u32,
    /// Whether the incident has ended, and only waits for its all-clear.
    pub has_ended: bool,
    /// Whether the incident is known only from before this program's start.
    pub is_restored: bool,
}

impl Ledger {
    /// The incidents that have not had their all-clear.
    pub fn unclosed(&self) -> Vec<Unclosed> {
        let entries = self.entries.iter().filter(|entry| entry.is_unclosed_incident());
        let describe = |entry: &Entry| Unclosed {
            id: entry.id.clone(),
            former_ids: entry.former_ids.clone(),
            finding: entry.finding.clone(),
            escalations: entry.life.escalations().to_vec(),
            deescalations: entry.life.deescalations(),
            has_ended: entry.end_unless_shown().is_some(),
            is_restored: entry.absent_rounds == u32::MAX,
        };
        entries.map(describe).collect()
    }

    /// Continues an incident that fired before this program started, so that it must cool before its all-clear.
    pub fn restore(&mut self, id: &str, subject: Subject<'_>, escalations: &[Escalation], at: Timestamp) {
        if self.is_unused_id(id) {
            let mut entry = Entry::new(id.to_owned(), subject, at);
            entry.life = Life::restored(escalations.to_vec());
            for signal in &mut entry.signals {
                signal.cooling = Cooling::restored(subject.cause.may_flap());
            }
            // If it was taken over, its alerts would have ended, unless they came after the take-over.
            entry.known_at_take_over = Some(Vec::new());
            self.entries.push(entry);
        }
    }

    /// Notes whether an operator has taken the incident over. Returns the escalations since then, of which that operator
    /// does not know.
    pub fn escalations_since_take_over(&mut self, id: &str, is_taken_over: bool) -> Vec<Escalation> {
        let Some(entry) =
            self.entries.iter_mut().find(|entry| entry.id == id && entry.is_unclosed_incident())
        else {
            return Vec::new();
        };
        if !is_taken_over {
            entry.known_at_take_over = None;
            return Vec::new();
        }

        let escalations = entry.life.escalations();
        let present = life::escalation_of(&entry.finding);
        let known = entry.known_at_take_over.get_or_insert_with(|| [escalations, &[present]].concat());
        escalations.iter().filter(|escalation| life::is_news(escalation, known)).cloned().collect()
    }

    /// Adds a round to the life of every incident. `shown` has the round's incidents, each with the index of its entry.
    pub(super) fn advance_lives(&mut self, view: &ClusterView, shown: &[(usize, Assessment)]) {
        let patience = if self.role == Role::Monitor { Patience::OF_MONITOR } else { Patience::OF_DAEMON };
        let is_outage_explained = self.entries.iter().any(Entry::may_explain_outage);

        for (index, entry) in self.entries.iter_mut().enumerate() {
            if !entry.is_note() {
                let incident = shown.iter().find(|(shown, _)| *shown == index).map(|(_, incident)| incident);
                // A probation is a pause. It neither adds to the wait for a person, nor starts it over.
                let incident = incident.filter(|incident| !incident.finding.is_probation());
                let escalation = incident.map(|incident| life::escalation_of(&incident.finding));
                entry.life.ask(escalation, incident.is_some_and(Assessment::needs_person), patience, view.at);
            }

            // A bare outage that had its own incident before its cause did gets its all-clear together with that cause.
            let awaits_cause =
                entry.is_bare_outage() && is_outage_explained && !entry.life.escalations().is_empty();
            if entry.end_unless_shown().is_none() {
                entry.life.open();
            } else if entry.has_cooled() && !awaits_cause {
                entry.life.close();
            }
        }

        if self.role == Role::Monitor && view.service.is_out() {
            self.fire_causes_of_outage_together(shown);
        }
    }

    /// Once one cause of an outage has fired, the others fire too. Alertmanager then sends them as one notification.
    fn fire_causes_of_outage_together(&mut self, shown: &[(usize, Assessment)]) {
        let critical = shown.iter().filter(|(_, incident)| incident.finding.severity == Severity::Critical);

        let has_fired = |(index, incident): &(usize, Assessment)| {
            let told = self.entries[*index].life.escalations();
            incident.needs_operator && !life::is_news(&life::escalation_of(&incident.finding), told)
        };
        if critical.clone().any(has_fired) {
            for (index, incident) in critical {
                self.entries[*index].life.fire(life::escalation_of(&incident.finding));
            }
        }
    }
}

impl Entry {
    pub(super) fn is_unclosed_incident(&self) -> bool {
        !self.is_note() && !self.life.is_closed()
    }

    /// Whether the incident is an outage that names neither a cause nor a node.
    fn is_bare_outage(&self) -> bool {
        self.finding.nodes.is_empty() && self.finding.cause.is(Property::Vague)
    }

    /// Whether the incident is critical for stopping the service, or has fired as such.
    fn may_explain_outage(&self) -> bool {
        let cause = self.finding.cause;
        let is_critical = (self.is_shown() && self.finding.severity == Severity::Critical)
            || self.life.escalations().iter().any(|escalation| escalation.is_critical);

        // A cause that is always critical says nothing about an outage.
        is_critical
            && cause.is(Property::BlocksElection)
            && !cause.is(Property::Critical)
            && !self.is_bare_outage()
    }
}
