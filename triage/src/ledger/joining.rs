//! Decides which incident a finding or a claim belongs to.
//!
//! A finding belongs to the incident that holds one of its [keys](super::key). A finding with new keys *joins* the
//! incident that it follows from, or opens one. The incident then holds those keys too, so the question is not asked again.
//!
//! Invariant: an incident shows one cause in a round. Other forms of a flapping fault become its symptoms. Any other
//! second cause gets a new incident, so that a wrong join hides nothing.

use super::entry::{End, Entry};
use super::key::Subject;
use super::{Claim, Ledger};
use crate::diagnosis::{Explained, attribution, stops_service};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::{Cause, Place, Property};
use crate::fault::family::Family;
use crate::fault::finding::{Finding, Severity};
use jiff::Timestamp;
use std::cmp::Reverse;

/// Why a finding belongs to an incident, the weakest reason first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Bond {
    Joins,
    HeldKey,
    /// A start fails with the error that the incident has reported since this time. The oldest such incident wins,
    /// because its alert was sent first.
    SameError(Reverse<Timestamp>),
}

impl Subject<'_> {
    /// Whether both subjects are forms of one fault: the same one under any name, or a cause and its effect.
    pub fn is_form_of(self, other: Subject<'_>) -> bool {
        self.is_about(other) || self.is_cause_or_effect_of(other)
    }

    /// Whether one subject is a cause of the other in the same part of the system, as a slow disk is of a lagging node.
    fn is_cause_or_effect_of(self, other: Subject<'_>) -> bool {
        let own = self.cause;
        let others = other.cause;
        let is_same_part = own.place() == others.place() || own.kind() == others.kind();

        // A crash hides a fault that survives the restart, but does not cause it.
        let outlasts_crash = [own, others].iter().any(|cause| cause.family() == Family::Process)
            && (own.is(Property::SurvivesRestart) || others.is(Property::SurvivesRestart));

        is_same_part
            && !outlasts_crash
            && (own.explains(others) || others.explains(own))
            && self.overlaps(other)
    }
}

/// An incident as it was last seen.
#[derive(Debug, Clone, Copy)]
pub struct LastSeen<'a> {
    pub subject: Subject<'a>,
    pub at: Timestamp,
    pub end: Option<End>,
    pub has_stopped_service: bool,
    pub has_fired: bool,
}

impl LastSeen<'_> {
    /// Whether one of the two is a bare outage, and the other a flapping fault, given that the finding stops the service.
    /// The detectors confirm such a fault only now and then, and its other outages seem to have no cause.
    pub(super) fn shares_outages_with(self, finding: &Finding) -> bool {
        let causes = [self.subject.cause, finding.cause];
        self.has_stopped_service
            && causes.iter().any(|cause| cause.family() == Family::Outage)
            && causes.iter().all(|cause| cause.may_flap())
    }

    pub(super) fn was_open_for(self, finding: &Finding) -> bool {
        self.end.is_none_or(|end| finding.since <= end.at)
    }

    /// Whether a finding with new keys joins the incident.
    pub(super) fn is_joined_by(self, finding: &Finding, is_cooling: bool) -> bool {
        let known = self.subject;
        let new = finding.subject();

        // A fault that flaps may return in another form. Any other must have begun during the incident.
        let may_be_relapse = is_cooling && known.cause.may_flap() && new.cause.may_flap();
        if !(self.was_open_for(finding) || may_be_relapse) || known.project != new.project {
            return false;
        }

        // Each node's links are also its peers', so a fault between the nodes may show on any of them.
        let is_same_network = known.cause.is_between_nodes() && new.cause.is_between_nodes();
        let has_spread = is_same_network || (known.cause == new.cause && new.cause.is(Property::ShownJoined));
        // Alerts about the work name no node, so one of another kind would be no news to those who were paged.
        let is_same_harm_to_work = (known.cause.kind() == new.cause.kind() || !self.has_fired)
            && [known, new].iter().all(|subject| subject.cause.place() == Place::Work);
        let reveals_vague_cause = known.cause.is(Property::Vague)
            && new.cause.is(Property::Stops)
            && finding.since <= self.at
            && known.overlaps(new);
        // Elections are counted over a minute, so that symptom outlasts its cause, wherever the cause was.
        let is_its_symptom = new.cause == Cause::RepeatedElections
            && known.cause.is(Property::Unsettles)
            && known.cause.may_flap()
            && finding.since <= self.at
            && known.overlaps(new);

        has_spread || is_same_harm_to_work || reveals_vague_cause || is_its_symptom || known.is_form_of(new)
    }
}

impl Entry {
    /// Why the finding belongs to this incident, if it does. Notes and incidents never mix.
    pub(super) fn bond(&self, finding: &Finding, view: &ClusterView) -> Option<Bond> {
        if self.is_note() != (finding.severity == Severity::Info) {
            return None;
        }
        if self.shares_error_with(finding) {
            return Some(Bond::SameError(Reverse(self.finding.since)));
        }

        // After a verified repair, a new failure is a new incident.
        let last = LastSeen {
            subject: self.finding.subject(),
            at: self.shown_at,
            end: self.end_unless_shown(),
            has_stopped_service: self.flapping.has_stopped_service(),
            has_fired: self.life.has_fired(),
        };
        let is_repaired = last.end.is_some_and(|end| end.is_repaired);
        let is_held = !is_repaired && self.signals.iter().any(|signal| signal.holds(finding));
        if is_held || (last.was_open_for(finding) && last.subject.shares_key(finding.subject())) {
            return Some(Bond::HeldKey);
        }

        let is_cooling = !is_repaired && !self.life.is_closed();
        let joins = last.is_joined_by(finding, is_cooling)
            || (is_cooling && stops_service(finding, view) && last.shares_outages_with(finding));
        joins.then_some(Bond::Joins)
    }

    /// Whether the incident holds every one of the finding's keys. Those of the whole cluster are its voters'.
    fn holds_all_keys(&self, finding: &Finding, view: &ClusterView) -> bool {
        let nodes = if finding.nodes.is_empty() { &view.quorum.voters } else { &finding.nodes };
        let is_held = |node| {
            let key = Subject { nodes: std::slice::from_ref(node), ..finding.subject() };
            self.signals.iter().any(|signal| !signal.is_released() && signal.subject().shares_key(key))
        };
        !self.is_note() && !nodes.is_empty() && nodes.iter().all(is_held)
    }
}

impl Ledger {
    /// Keeps a flapping incident from splitting. If a round has two of its forms, or a form and the outage, the later one in
    /// the table of causes becomes a symptom of the earlier.
    pub(super) fn keep_together(&self, causes: &mut Vec<Explained>, view: &ClusterView) {
        let belong_together = |first: &Finding, second: &Finding| {
            let is_its_outage = second.cause.family() == Family::Outage && stops_service(first, view);
            let is_other_form = first.cause != second.cause && first.cause.family() == second.cause.family();
            let may_flap = |finding: &Finding| finding.severity > Severity::Info && finding.cause.may_flap();
            let holds_both =
                |entry: &Entry| entry.holds_all_keys(first, view) && entry.holds_all_keys(second, view);

            (is_its_outage || is_other_form)
                && may_flap(first)
                && may_flap(second)
                && self.entries.iter().any(holds_both)
        };

        for (mut cause, symptoms) in std::mem::take(causes) {
            let Some((first, its_symptoms)) =
                causes.iter_mut().find(|(first, _)| belong_together(first, &cause))
            else {
                causes.push((cause, symptoms));
                continue;
            };
            first.severity = first.severity.max(cause.severity);
            // Other links may have failed for a reason of their own, and only a new node is news to people.
            if first.cause.is_between_nodes() && cause.cause.is_between_nodes() {
                first.add_nodes(&cause.nodes);
            }
            attribution::name_node(&mut cause.evidence, &cause.nodes);
            its_symptoms.extend(cause.evidence.into_iter().take(1).chain(symptoms));
        }
    }

    /// For each of a round's causes, the index of the entry that it continues.
    pub(super) fn assign(&self, causes: &[&Finding], view: &ClusterView) -> Vec<Option<usize>> {
        pair(&self.entries, causes, |entry, finding| {
            let is_open = entry.end_unless_shown().is_none();
            let is_unchanged = (entry.finding.cause == finding.cause, entry.finding.nodes == finding.nodes);
            Some((entry.bond(finding, view)?, is_open, is_unchanged, entry.shown_at))
        })
    }

    /// The index of the ended incident that had one of the finding's keys, and that none of this round's causes continues.
    pub(super) fn predecessor(&self, finding: &Finding, continued: &[Option<usize>]) -> Option<usize> {
        (0..self.entries.len()).rfind(|index| {
            let entry = &self.entries[*index];
            let had_key = entry.signals.iter().any(|signal| signal.subject().shares_key(finding.subject()));
            had_key && entry.end.is_some() && !entry.is_note() && !continued.contains(&Some(*index))
        })
    }

    /// The index of the open incident that has the claim's key, or else its id, or that the claim would join.
    pub(super) fn claimed_entry(&self, claim: &Claim) -> Option<usize> {
        let best = |is_named: &dyn Fn(&Entry) -> bool| {
            let named = self
                .entries
                .iter()
                .enumerate()
                .filter(|(_, entry)| entry.is_open_incident() && is_named(entry));
            // The diagnosis may have joined two incidents' causes, so that only one of them is still shown.
            named
                .max_by_key(|(_, entry)| (entry.is_shown(), entry.finding.cause == claim.cause))
                .map(|(index, _)| index)
        };

        best(&|entry| entry.finding.subject().is_about(claim.subject()))
            .or_else(|| best(&|entry| claim.id.as_ref() == Some(&entry.id)))
            .or_else(|| best(&|entry| entry.finding.subject().is_cause_or_effect_of(claim.subject())))
    }
}

/// Pairs items of `new` with items of `known`. `fit` rates a pair, or returns `None` if the two can't be paired. The
/// best pairs are chosen first, and no item is in two pairs.
///
/// Returns, for each item of `new`, the index of its partner in `known`.
pub fn pair<K, N, F: Ord>(known: &[K], new: &[N], fit: impl Fn(&K, &N) -> Option<F>) -> Vec<Option<usize>> {
    let mut fits = Vec::new();
    for (known_index, known_item) in known.iter().enumerate() {
        for (new_index, new_item) in new.iter().enumerate() {
            if let Some(quality) = fit(known_item, new_item) {
                fits.push((Reverse(quality), known_index, new_index));
            }
        }
    }
    fits.sort();

    let mut partners = vec![None; new.len()];
    for (_, known_index, new_index) in fits {
        if partners[new_index].is_none() && !partners.contains(&Some(known_index)) {
            partners[new_index] = Some(known_index);
        }
    }
    partners
}
