//! PURE. The ledger of incidents. The monitor, each recovery daemon and the command have their own ledger.
//!
//! The ledger takes a round's view, findings and [`Accounts`]. Each question about an incident has one owner:
//!
//! | Question | Module |
//! |---|---|
//! | Is it the same incident? | `joining`, by the keys of `key`. [`past`] applies it to faults that no round has shown. |
//! | How severe is it, and who must act? | `grading` |
//! | Is anybody paged now? | [`life`] |
//! | Is it over? | `signal` |
//!
//! Stored records, web pages and alerts only pass these decisions on.
//!
//! Terms:
//! - A [`Claim`] is what another observer, or a repair plan, says about an incident.
//! - A round *shows* an incident if the incident is in that round's [`Update`].
//! - A *note* is a finding of severity `Info`. It is shown, but is not stored and alerts nobody.
//! - An incident is *remembered* if it is shown only because of earlier rounds, and *adopted* if it is shown only
//!   because of a claim.
//!
//! Invariant: a remembered or adopted incident is never evidence for a repair step. A daemon makes its plans from
//! [`crate::diagnose_on_host`], which has no memory.

mod accounts;
mod alerting;
mod entry;
mod flapping;
mod grading;
mod ids;
mod joining;
mod key;
pub mod life;
pub mod past;
mod remembered;
mod signal;
#[cfg(test)]
mod tests;

pub use accounts::{Accounts, Claim, RepairState, Source, Stored};
pub use alerting::Unclosed;
pub use entry::End;
pub use ids::new_id;
pub use joining::{LastSeen, pair};
pub use key::Subject;

use crate::diagnosis::{self, Explained, host_facts, last_words, pods};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::host_facts::HostFact;
use crate::evidence::report::seconds_between;
use crate::fault::cause::{Cause, Property};
use crate::fault::detail::Detail;
use crate::fault::finding::{Finding, Severity};
use api::repair::{Repair, Watchdog};
use entry::Entry;
use flapping::UnexplainedOutages;
use grading::Grader;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How long an entry is kept after its incident's end. Other observers may go on claiming the ended incident's id for a
/// while. The entry marks that id as used, so that the next incident does not take it from such a claim.
pub const REMEMBERED_SECONDS: f64 = 120.0;
/// How much later than another an observer may learn of a change.
pub const OBSERVER_LAG: SignedDuration = SignedDuration::from_secs(5);
/// The number of entries above which absent ones are dropped. Entries that the last round showed are always kept.
const MAX_ENTRIES: usize = 256;

/// What the ledger has decided about one incident in one round. [`crate::account`] puts it into words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assessment {
    /// The incident's id. `None` for a note, and for an incident that only a command has seen.
    pub id: Option<String>,
    /// The finding that is the cause.
    pub finding: Finding,
    /// The evidence of the other findings that follow from the cause.
    pub symptoms: Vec<String>,
    /// The program that has assessed the incident.
    pub role: Role,
    /// Whether this incident is the reason why no task is accepted.
    pub stops_service: bool,
    /// Whether an operator must act, because no recovery daemon will end the incident.
    pub needs_operator: bool,
    /// Whether only an operator can end the incident, whatever the recovery daemons say.
    pub is_beyond_daemons: bool,
    /// Whether the fault has come and gone for too long, although the daemons may be at work on each appearance.
    pub is_overdue: bool,
    /// For how long the incident has needed a person.
    pub waited_ms: u64,
    /// Whether this round's detectors have found the incident. If not, it is remembered or adopted.
    pub is_detected: bool,
    pub facts: IncidentFacts,
    /// The daemons' reports on their repairs that the incident's description may quote.
    pub quotable_repairs: Vec<Repair>,
    /// The monitor's title for the incident, if it names the same cause and nodes.
    pub monitors_title: Option<String>,
}

impl Assessment {
    pub fn needs_person(&self) -> bool {
        self.finding.needs_person(self.needs_operator)
    }
}

/// What an incident's sentences say, as fields for other programs. A monitor up to 0.2.0 sends none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct IncidentFacts {
    /// The repair that has got furthest, among those of all running daemons.
    pub repair: Option<Repair>,
    /// When systemd's watchdog will kill the incident's node.
    pub watchdog: Option<Watchdog>,
    /// For an incident about conditions that programs have reported, the conditions' `reason`.
    pub condition: Option<String>,
    /// Whether the fault is absent at present, and is shown only because it flaps.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_cooling: bool,
}

/// Which program runs a ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The monitor never changes an id, because its records are stored under the ids.
    Monitor,
    /// A daemon replaces its id for an incident with the monitor's id, or else with an older id from another daemon.
    Daemon,
    /// A command runs only briefly, so it adopts the daemons' claims at once and shows no id of its own.
    Command,
}

/// The incidents after one round.
#[derive(Debug, Clone, Default)]
pub struct Update {
    /// The incidents to show, the gravest first. One cause on several nodes is one incident.
    pub incidents: Vec<Assessment>,
    /// The ids of the incidents that ended in this round.
    pub closed: Vec<String>,
    /// The ids of the incidents that had ended, and are back.
    pub reopened: Vec<String>,
}

/// One observer's open and recent incidents.
#[derive(Debug)]
pub struct Ledger {
    role: Role,
    /// For how many rounds a finding may be missing and keep its beginning.
    max_gap_rounds: u32,
    /// One entry for each open or recently ended incident or note.
    entries: Vec<Entry>,
    /// For each cause and its nodes, since when others have claimed it without a matching finding of this observer.
    /// A claim is adopted once it has been here for long enough.
    unconfirmed_since: BTreeMap<(&'static str, Vec<String>), Timestamp>,
    unexplained_outages: UnexplainedOutages,
}

impl Ledger {
    /// An empty ledger, for detectors that report a problem once they have seen it in `confirmations` rounds.
    pub fn new(role: Role, confirmations: u32) -> Self {
        let max_gap_rounds = confirmations.max(1).saturating_add(1);
        Ledger {
            role,
            max_gap_rounds,
            entries: Vec::new(),
            unconfirmed_since: BTreeMap::new(),
            unexplained_outages: UnexplainedOutages::default(),
        }
    }

    pub fn role(&self) -> Role {
        self.role
    }

    /// Turns a round's findings into incidents, gives each its id, and ends those that are gone.
    pub fn update(&mut self, view: &ClusterView, detected: &[Finding], accounts: &Accounts) -> Update {
        let claims = [accounts.claims.clone(), Claim::of_check_ins(view)].concat();
        self.apply_stored(&accounts.stored, view.at);

        // Short outages are added up here and not by a detector, so that their sum starts no repair step.
        let repeated_outages = self.unexplained_outages.record(view);
        let is_news = |found: &&Finding| !self.entries.iter().any(|entry| entry.covers_link(found, view));
        let detected = &Vec::from_iter(detected.iter().filter(is_news).cloned().chain(repeated_outages));

        let (findings, mut remembered) = self.gather_findings(view, detected, &claims);

        let grader = Grader { role: self.role, view, claims: &claims, detected, is_for_plan: false };
        let mut causes = find_causes(grader, findings, &accounts.host_facts, Property::ShownJoined);
        self.keep_together(&mut causes, view);
        let continued = self.assign(&Vec::from_iter(causes.iter().map(|(cause, _)| cause)), view);

        let mut graded = Vec::new();
        for ((mut finding, symptoms), index) in causes.into_iter().zip(&continued) {
            let entry = index.map(|index| &self.entries[index]);
            if let Some(entry) = entry {
                entry.keep_nodes_of_outage(&mut finding, view);
            }
            graded.push((grader.grade((finding, symptoms), entry), *index));
        }

        // Every entry counts as absent from this round until it is shown below.
        for entry in &mut self.entries {
            entry.absent_rounds = entry.absent_rounds.saturating_add(1);
        }

        let mut shown = Vec::new();
        let mut reopened = Vec::new();
        for (mut incident, index) in graded {
            let index =
                index.unwrap_or_else(|| self.add_entry(&incident.finding, &claims, &continued, view.at));
            let entry = &mut self.entries[index];
            if entry.is_reopened_at(view.at) {
                reopened.push(entry.id.clone());
            }
            if claims.iter().any(|claim| claim.is_cooling && claim.is_source_of(&incident.finding)) {
                remembered.push(index);
            }
            entry.show(&mut incident, detected, self.max_gap_rounds, view);
            shown.push((index, incident));
        }

        if self.role != Role::Monitor {
            self.add_entries_for_plans(&claims, view.at);
            self.agree_on_ids(&claims);
        }
        let closed = self.observe_signals(view, detected, &remembered, &claims);
        for (index, incident) in &mut shown {
            let entry = &self.entries[*index];
            incident.id = self.shown_id(entry, incident.finding.subject(), &claims);
            incident.facts.is_cooling = entry.is_absent();
        }
        self.advance_lives(view, &shown);
        self.prune(view.at);

        let mut incidents = Vec::from_iter(shown.into_iter().map(|(_, incident)| incident));
        incidents.sort_by_key(|incident| Reverse((incident.stops_service, incident.finding.severity)));
        self.unexplained_outages.forget_if_explained(view, &incidents);
        Update { incidents, closed, reopened }
    }

    /// Adds the remembered and the adopted findings to the `detected` ones: a fault may outlast its evidence, or be visible
    /// only to another observer. Also returns the indexes of the remembered entries.
    fn gather_findings(
        &mut self,
        view: &ClusterView,
        detected: &[Finding],
        claims: &[Claim],
    ) -> (Vec<Finding>, Vec<usize>) {
        let mut findings = detected.to_vec();
        let mut remembered = Vec::new();
        for (index, entry) in self.entries.iter().enumerate() {
            if let Some(finding) = entry.remembered(view, detected) {
                findings.push(finding);
                remembered.push(index);
            }
        }
        self.adopt(view, claims, &mut findings);
        self.lower_outdated_warnings(&mut findings, view.at);
        (findings, remembered)
    }

    /// The id and the last finding of each incident that has not ended, whether or not the last round showed it.
    pub fn open(&self) -> impl Iterator<Item = (&String, &Finding)> {
        let open = self.entries.iter().filter(|entry| entry.is_open_incident());
        open.map(|entry| (&entry.id, &entry.finding))
    }

    /// Whether a fault may return at any moment: it comes and goes, or its alert is cooling.
    pub fn expects_relapse(&self, view: &ClusterView) -> bool {
        self.entries.iter().any(|entry| {
            let is_flapping = entry.is_open_incident() && entry.is_flapping(view);
            is_flapping || (entry.end.is_some() && !entry.life.escalations().is_empty())
        })
    }

    /// The id of the open incident that a claim is about.
    pub fn id_of(&self, claim: &Claim) -> Option<&String> {
        self.claimed_entry(claim).map(|index| &self.entries[index].id)
    }

    /// The findings of the last few rounds. A finding that comes and goes quickly stays in this list throughout.
    pub fn recent_findings(&self) -> Vec<Finding> {
        let recent = self.entries.iter().filter(|entry| entry.absent_rounds < self.max_gap_rounds);
        recent.map(|entry| entry.finding.clone()).collect()
    }

    /// The id under which this observer shows the incident of `entry`.
    fn shown_id(&self, entry: &Entry, subject: Subject<'_>, claims: &[Claim]) -> Option<String> {
        if self.role == Role::Command {
            ids::oldest(accounts::claimed_ids(claims, subject)).cloned()
        } else if entry.is_note() {
            // A note borrows the id of an open incident on the same subject. For example, a fault becomes a note while
            // its node repairs it, but the fault's record is still open.
            self.open()
                .find(|(_, open)| open.cause == subject.cause && open.subject().shares_key(subject))
                .map(|(id, _)| id.clone())
        } else {
            Some(entry.id.clone())
        }
    }

    /// Makes sure that each stored incident has an entry. The storage decides whether the incident has ended.
    fn apply_stored(&mut self, stored: &[Stored], at: Timestamp) {
        for Stored { id, cause, nodes, project, end, escalations } in stored {
            let subject = Subject { project: project.as_deref(), ..Subject::new(*cause, nodes) };
            if !escalations.is_empty() {
                self.restore(id, subject, escalations, at);
            }
            if self.is_unused_id(id) {
                let shown_at = end.map_or(at, |end| end.at);
                let mut entry = Entry::new(id.clone(), subject, shown_at);
                if end.is_some() {
                    entry.cool_since(shown_at, at);
                }
                self.entries.push(entry);
            }
            for entry in self.entries.iter_mut().filter(|entry| entry.id == *id) {
                entry.end = *end;
            }
        }
    }

    /// Adds a finding for each incident that another observer holds open, and that none of `findings` explains.
    fn adopt(&mut self, view: &ClusterView, claims: &[Claim], findings: &mut Vec<Finding>) {
        // The map is rebuilt in each round, so a claim that lapses has to wait again.
        let previous = std::mem::take(&mut self.unconfirmed_since);

        // A claim without an instruction would give the operator nothing to act on.
        for claim in claims.iter().filter(|claim| !claim.instruction.is_empty()) {
            let Some(wait_seconds) = self.adoption_wait_seconds(claim) else { continue };

            // Observers cool at slightly different times. The slowest must not reopen what this one has closed.
            let has_closed = |entry: &Entry| entry.life.is_closed() && claim.id.as_ref() == Some(&entry.id);
            let is_stale = claim.is_cooling && self.entries.iter().any(has_closed);
            if is_stale || !claim.adds_to_evidence(view, findings) {
                continue;
            }

            let key = (claim.cause.as_str(), claim.nodes.clone());
            let since = previous.get(&key).copied().unwrap_or(view.at);
            self.unconfirmed_since.insert(key, since);

            if seconds_between(since, view.at) >= wait_seconds {
                findings.push(adopted_finding(claim, since));
            }
        }
    }

    /// How long a claim must persist before this observer adopts it; `None` if the observer never adopts it.
    ///
    /// A command adopts every claim at once. The monitor and the daemons adopt only incidents whose repair was given
    /// up.
    fn adoption_wait_seconds(&self, claim: &Claim) -> Option<f64> {
        let is_given_up = claim.state == RepairState::GivenUp;
        match self.role {
            Role::Command => Some(0.0),
            Role::Monitor => is_given_up.then_some(OBSERVER_LAG.as_secs_f64()),
            Role::Daemon => {
                // Another daemon sends its own alerts, so adopting its claim would only repeat them. `RecoveryDown`
                // says that no daemon runs, which a running daemon must not report.
                let is_from_other_daemon = matches!(claim.source, Source::CheckIn { .. });
                let is_ignored = is_from_other_daemon || claim.cause == Cause::RecoveryDown;
                (is_given_up && !is_ignored).then_some(0.0)
            }
        }
    }

    /// Lowers a warning to a note if it is about an error that has just kept a node from starting.
    ///
    /// For example, a broken config file keeps one node from starting, and an operator corrects the file. That node is
    /// back at once. The running nodes still warn of the file until they read it again, but that is no new incident.
    fn lower_outdated_warnings(&self, findings: &mut [Finding], at: Timestamp) {
        for finding in findings {
            if self.entries.iter().any(|entry| entry.is_warning_of_recent_start_error(finding, at)) {
                finding.severity = Severity::Info;
            }
        }
    }

    /// Opens an entry for a finding that continues none, and returns its index. `continued` has the indexes of the entries
    /// that other findings continue.
    fn add_entry(
        &mut self,
        finding: &Finding,
        claims: &[Claim],
        continued: &[Option<usize>],
        at: Timestamp,
    ) -> usize {
        let is_note = finding.severity == Severity::Info;
        let id = if is_note { String::new() } else { self.new_id(claims, finding) };
        let mut entry = Entry::new(id, finding.subject(), at);

        // A failure after a repair is a new incident, but people who have had no all-clear need no new page for it.
        if !is_note && let Some(index) = self.predecessor(finding, continued) {
            entry.succeed(&mut self.entries[index]);
        }

        self.entries.push(entry);
        self.entries.len() - 1
    }

    /// Opens an entry for each plan that has none, so that every plan belongs to an incident with an id.
    fn add_entries_for_plans(&mut self, claims: &[Claim], at: Timestamp) {
        for plan in claims.iter().filter(|claim| claim.source == Source::Plan) {
            if self.claimed_entry(plan).is_none() {
                // A new id is made from a finding. This finding serves no other purpose.
                let finding = Finding::first_seen(plan.cause, plan.nodes.clone(), Vec::new(), at);
                let id = plan.id.clone().unwrap_or_else(|| self.new_id(claims, &finding));
                self.entries.push(Entry::new(id, plan.subject(), at));
            }
        }
    }

    /// Adds the round to every signal. Ends each incident whose fault is known to be absent, unless a plan still works on
    /// it, and returns the ids of those. `remembered` has the indexes of the entries that were shown from memory.
    fn observe_signals(
        &mut self,
        view: &ClusterView,
        detected: &[Finding],
        remembered: &[usize],
        claims: &[Claim],
    ) -> Vec<String> {
        let plans = claims.iter().filter(|claim| claim.source == Source::Plan);
        let planned: Vec<usize> = plans.filter_map(|plan| self.claimed_entry(plan)).collect();

        let shown = self.entries.iter().filter(|entry| entry.is_shown() && !entry.is_note());
        let shown_nodes = Vec::from_iter(shown.flat_map(|entry| entry.finding.nodes.clone()));

        let mut ended = Vec::new();
        for (index, entry) in self.entries.iter_mut().enumerate() {
            entry.observe(view, detected, remembered.contains(&index), &shown_nodes);

            if entry.end.is_none() && !entry.is_shown() && entry.is_absent() && !planned.contains(&index) {
                entry.end = Some(End { at: view.at, is_repaired: false });
                if !entry.is_note() {
                    ended.push(entry.id.clone());
                }
            }
        }
        ended
    }

    /// Forgets the incidents that ended long ago. If too many remain, the oldest absent ones go too.
    fn prune(&mut self, at: Timestamp) {
        self.entries.retain(|entry| {
            let is_recent = entry.end.is_none_or(|end| seconds_between(end.at, at) < REMEMBERED_SECONDS);
            is_recent || !entry.life.escalations().is_empty()
        });

        let mut surplus = self.entries.len().saturating_sub(MAX_ENTRIES);
        self.entries.retain(|entry| {
            let is_dropped = surplus > 0 && entry.absent_rounds > 0;
            if is_dropped {
                surplus -= 1;
            }
            !is_dropped
        });
    }
}

/// The finding that stands for another observer's claim, which has gone unconfirmed since `since`.
fn adopted_finding(claim: &Claim, since: Timestamp) -> Finding {
    Finding {
        daemon_instruction: Some(claim.instruction.clone()),
        detail: claim.condition.clone().map_or(Detail::None, |reason| Detail::AdoptedCondition { reason }),
        ..Finding::first_seen(claim.cause, claim.nodes.clone(), claim.evidence.clone(), since)
    }
}

/// Assesses a single round, without any memory. The result has each cause before its possible effects, and a node that
/// needs its own repair has its own incident.
///
/// A daemon that makes its plans from the result passes what it has found out about the processes on its host.
pub(crate) fn assess_round(
    view: &ClusterView,
    findings: Vec<Finding>,
    facts_for_plans: Option<&[HostFact]>,
) -> Vec<Assessment> {
    let claims = Claim::of_check_ins(view);
    let is_for_plan = facts_for_plans.is_some();
    let grader = Grader { role: Role::Daemon, view, claims: &claims, detected: &[], is_for_plan };
    let causes = find_causes(grader, findings, facts_for_plans.unwrap_or_default(), Property::Joined);
    causes.into_iter().map(|cause| grader.grade(cause, None)).collect()
}

/// Refines each finding with what its host knows, and folds symptoms into their causes.
///
/// If a cause has `joining_property`, its findings on several nodes become one incident. [`Property::ShownJoined`] joins
/// what people should see as one incident. [`Property::Joined`] joins fewer causes, because a daemon repairs most
/// causes node by node.
fn find_causes(
    grader: Grader<'_>,
    mut findings: Vec<Finding>,
    facts: &[HostFact],
    joining_property: Property,
) -> Vec<Explained> {
    for finding in &mut findings {
        host_facts::refine(finding, grader.view, facts);
        // People are shown a failing disk in place of the exit that it caused. A daemon still plans for the exit.
        if !grader.is_for_plan {
            last_words::blame_disk(finding, grader.view);
        }
        // A node's last words are the error with which its process ended.
        last_words::quote(finding, grader.view);
        pods::locate(finding, grader.view);
        grader.lower_if_down_on_purpose(finding);
    }

    diagnosis::fold(grader.view, findings, joining_property)
}
