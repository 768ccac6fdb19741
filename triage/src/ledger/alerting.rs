//! Moves each incident through its [`Life`], and lists the incidents that have not had their all-clear.
//!
//! The monitor's metrics and the daemons' outboxes relay that list.

use super::entry::Entry;
use super::identity::{Likeness, Subject};
use super::life::{self, Life, Patience, Signal};
use super::{Assessment, Ledger, Role};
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
    /// What people are to be told. Empty while the incident is pending.
    pub escalations: Vec<Escalation>,
    /// Whether earlier escalations were withdrawn, because the incident has long been milder.
    pub has_eased: bool,
    /// Whether the incident has ended, and only waits for its all-clear.
    pub has_ended: bool,
    /// Whether the incident is known only from before this program's start.
    pub is_restored: bool,
}

/// What a round says about the entries.
pub(super) struct Readings<'a> {
    pub(super) view: &'a ClusterView,
    /// The detectors' findings, before symptoms were folded into their causes.
    pub(super) detected: &'a [Finding],
    /// The indexes of the entries that were added to the round's findings from memory.
    pub(super) remembered: &'a [usize],
    pub(super) incidents: &'a [Assessment],
    /// For each incident, the index of its entry.
    pub(super) entry_indexes: &'a [usize],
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
            has_eased: entry.life.has_eased(),
            has_ended: entry.end.is_some() && entry.absent_rounds > 0,
            is_restored: entry.absent_rounds == u32::MAX,
        };
        entries.map(describe).collect()
    }

    /// Continues an incident that fired before this program started, so that it must cool before its all-clear.
    pub fn restore(&mut self, id: &str, subject: Subject<'_>, escalations: &[Escalation], at: Timestamp) {
        if self.is_unused_id(id) {
            let mut entry = Entry::new(id.to_owned(), subject, at);
            entry.life = Life::restored(escalations.to_vec(), subject.cause.may_flicker());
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

    /// Adds a round to the life of every incident.
    pub(super) fn advance_lives(&mut self, readings: &Readings<'_>) {
        let at = readings.view.at;
        let patience = if self.role == Role::Monitor { Patience::OF_MONITOR } else { Patience::OF_DAEMON };
        let signals = Vec::from_iter((0..self.entries.len()).map(|index| self.signal(index, readings)));

        for (index, (entry, signal)) in self.entries.iter_mut().zip(signals).enumerate() {
            if entry.is_fact() {
                continue;
            }
            let position = readings.entry_indexes.iter().position(|shown| *shown == index);
            let incident = position.map(|position| &readings.incidents[position]);
            let shown = incident.map(|incident| life::escalation_of(&incident.finding));

            // A stored record may have ended although the round still shows its incident, and the reverse.
            let is_open = incident.is_some() || entry.end.is_none();
            if is_open && entry.life.is_closed() {
                entry.life.observe(Signal::Present, at);
            }
            entry.life.observe(signal, at);
            entry.life.ask(shown, incident.is_some_and(Assessment::needs_person), patience, at);

            if !is_open {
                let is_repaired = entry.end.is_some_and(|end| end.is_repaired);
                entry.life.close_if_cool(entry.finding.cause.may_flicker() && !is_repaired);
            }
        }

        if self.role == Role::Monitor && readings.view.service.is_out() {
            self.fire_causes_of_outage_together(readings);
        }
    }

    /// Whether the fault of the entry at `index` is present.
    fn signal(&self, index: usize, readings: &Readings<'_>) -> Signal {
        let entry = &self.entries[index];
        let view = readings.view;
        let subject = entry.finding.subject();
        let is_shown = entry.absent_rounds == 0;
        if is_shown && !readings.remembered.contains(&index) {
            return Signal::Present;
        }

        // The diagnosis may have folded the fault into another incident. That is not its end.
        let is_its_fault = |found: &Finding| {
            let is_same = subject.likeness(found.subject()) == Some(Likeness::Same)
                && found.condition_reason() == entry.finding.condition_reason();
            found.severity > Severity::Info
                && (is_same || (is_shown && subject.flickers_with(found.subject())))
        };
        if !entry.life.is_closed() && readings.detected.iter().any(is_its_fault) {
            return Signal::Present;
        }

        // Most of what is known of the cluster as a whole comes from its leader.
        let lacks_leader = subject.nodes.is_empty() && view.leader.is_none();
        let is_part_of_other = entry.is_bare_outage() && self.entries.iter().any(Entry::may_explain_outage);
        if entry.lacks_evidence(view) || lacks_leader || is_part_of_other {
            Signal::Unknown
        } else {
            Signal::Absent
        }
    }

    /// Once one cause of an outage has fired, the others fire too. Alertmanager then sends them as one notification.
    fn fire_causes_of_outage_together(&mut self, readings: &Readings<'_>) {
        let shown = readings.incidents.iter().zip(readings.entry_indexes);
        let critical =
            Vec::from_iter(shown.filter(|(incident, _)| incident.finding.severity == Severity::Critical));

        let has_fired = |(incident, index): &(&Assessment, &usize)| {
            let told = self.entries[**index].life.escalations();
            incident.needs_operator && !life::is_news(&life::escalation_of(&incident.finding), told)
        };
        if critical.iter().any(has_fired) {
            for (incident, index) in critical {
                self.entries[*index].life.fire(life::escalation_of(&incident.finding));
            }
        }
    }
}

impl Entry {
    pub(super) fn is_unclosed_incident(&self) -> bool {
        !self.is_fact() && !self.life.is_closed()
    }

    /// Whether the incident is an outage that names neither a cause nor a node.
    fn is_bare_outage(&self) -> bool {
        self.finding.nodes.is_empty() && self.finding.cause.is(Property::Vague)
    }

    /// Whether the incident is critical for stopping the service, or has fired as such.
    fn may_explain_outage(&self) -> bool {
        let cause = self.finding.cause;
        let is_critical = (self.absent_rounds == 0 && self.finding.severity == Severity::Critical)
            || self.life.escalations().iter().any(|escalation| escalation.is_critical);

        // A cause that is always critical says nothing about an outage.
        is_critical
            && cause.is(Property::BlocksElection)
            && !cause.is(Property::Critical)
            && !self.is_bare_outage()
    }

    /// Why `finding` is a return of this incident's fault, on the same node and in the same place.
    pub(super) fn relapse(&self, finding: &Finding) -> Option<Likeness> {
        let is_same_problem = self.finding.cause.place() == finding.cause.place()
            && self.finding.condition_reason() == finding.condition_reason();
        let likeness = self.finding.subject().likeness(finding.subject());
        likeness.filter(|likeness| is_same_problem && *likeness >= Likeness::Renamed)
    }
}
