//! PURE. The ledger of incidents. The monitor, each recovery daemon and the command have their own ledger.
//!
//! The ledger takes a round's view, findings and [`Accounts`]. It decides which incident each finding belongs to and
//! which id the incident has ([`identity`]), when the incident pauses (`flicker`) and ends (`entry`), how severe it is and
//! who must act (`grading`), and when people are notified and get the all-clear ([`life`]). Stored records, web pages and
//! alerts only pass these decisions on.
//!
//! Terms:
//! - A [`Claim`] is what another observer, or a repair plan, says about an incident.
//! - A round *shows* an incident if the incident is in that round's [`Update`].
//! - A [`Subject`] is a cause and its nodes. A [`Likeness`] says why two subjects are one incident.
//! - A *fact* is a finding of severity `Info`. It is shown, but is not stored and alerts nobody. [`IncidentFacts`]
//!   and [`HostFact`] are unrelated to this term.
//! - An incident is *remembered* if it is shown only because of earlier rounds, and *adopted* if it is shown only
//!   because of a claim.
//!
//! Invariant: a remembered or adopted incident is never evidence for a repair step. A daemon makes its plans from
//! [`crate::diagnose_on_host`], which has no memory.

mod accounts;
mod alerting;
mod entry;
mod flicker;
mod grading;
pub mod identity;
pub mod life;
#[cfg(test)]
mod tests;

pub use accounts::{Accounts, Claim, RepairState, Source, Stored};
pub use alerting::Unclosed;

use crate::diagnosis::host_facts;
use crate::diagnosis::{last_words, pods};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::host_facts::HostFact;
use crate::evidence::report::seconds_between;
use crate::fault::cause::{Cause, Property};
use crate::fault::detail::Detail;
use crate::fault::finding::{Finding, Severity};
use alerting::Readings;
use api::page::Escalation;
use api::repair::{Repair, Watchdog};
use entry::Entry;
use flicker::UnexplainedOutages;
use grading::Grader;
use identity::{End, Likeness, Subject};
use jiff::Timestamp;
use life::Life;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How long an entry is kept after its incident's end. Other observers may go on claiming the ended incident's id for a
/// while. The entry marks that id as used, so that the next incident does not take it from such a claim.
pub const REMEMBERED_SECONDS: f64 = 120.0;
/// How long the monitor waits before it adopts a claim. The claimant may learn of an incident's end a few rounds later
/// than the monitor does.
const ADOPTION_SECONDS: f64 = 5.0;
/// The number of entries above which absent ones are dropped. Entries that the last round showed are always kept.
const MAX_ENTRIES: usize = 256;

/// What the ledger has decided about one incident in one round. [`crate::account`] puts it into words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assessment {
    /// The incident's id. `None` for a fact, and for an incident that only a command has seen.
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
    /// What people are to be told of the incident. Empty while it is pending.
    pub escalations: Vec<Escalation>,
    /// Whether this round's detectors have found the incident. If not, it is remembered or adopted.
    pub is_detected: bool,
    pub facts: IncidentFacts,
    /// The daemons' reports on their repairs that the incident's description may quote.
    pub quotable_repairs: Vec<Repair>,
    /// The monitor's title for the incident, if it names the same cause and nodes.
    pub monitors_title: Option<String>,
}

impl Assessment {
    /// Whether somebody must be told. A red project is for its developers, and so needs no operator.
    pub fn needs_person(&self) -> bool {
        self.needs_operator || self.finding.project().is_some()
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
    /// One entry for each open or recently ended incident or fact.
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

        // Add the remembered and the adopted findings: a fault may outlast its evidence, or be visible only to another
        // observer.
        let mut findings = detected.to_vec();
        let mut remembered = Vec::new();
        for (index, entry) in self.entries.iter().enumerate() {
            if let Some(finding) = entry.remembered(view, detected) {
                findings.push(finding);
                remembered.push(index);
            }
        }
        self.adopt(view, &claims, &mut findings);
        self.lower_outdated_warnings(&mut findings, view.at);

        let grader = Grader {
            role: self.role,
            view,
            claims: &claims,
            entries: &self.entries,
            detected,
            is_for_plan: false,
        };
        let mut incidents = assess(grader, findings, &accounts.host_facts, Property::ShownJoined);
        incidents.sort_by_key(|incident| Reverse((incident.stops_service, incident.finding.severity)));

        // `record_shown` erases an entry's end, so the entries that may reopen are listed before it is called.
        let mut reopened = self.ids_that_may_reopen(view.at);
        let entry_indexes = self.record_shown(&mut incidents, detected, &claims, view.at);
        reopened.retain(|id| entry_indexes.iter().any(|index| self.entries[*index].id == *id));

        self.unexplained_outages.forget_if_explained(view, &incidents);
        for entry in &mut self.entries {
            entry.record_flicker(view, detected);
        }

        if self.role != Role::Monitor {
            self.add_entries_for_plans(&claims, view.at);
            self.agree_on_ids(&claims);
        }
        for (incident, index) in incidents.iter_mut().zip(&entry_indexes) {
            incident.id = self.shown_id(&self.entries[*index], incident.finding.subject(), &claims);
        }

        let closed = self.close_absent(view, &claims);
        self.advance_lives(&Readings {
            view,
            detected,
            remembered: &remembered,
            incidents: &incidents,
            entry_indexes: &entry_indexes,
        });
        for (incident, index) in incidents.iter_mut().zip(entry_indexes) {
            incident.escalations = self.entries[index].life.escalations().to_vec();
        }

        self.prune(view.at);
        Update { incidents, closed, reopened }
    }

    /// The id and the last finding of each incident that has not ended, whether or not the last round showed it.
    pub fn open(&self) -> impl Iterator<Item = (&String, &Finding)> {
        let open = self.entries.iter().filter(|entry| entry.is_open_incident());
        open.map(|entry| (&entry.id, &entry.finding))
    }

    /// Whether a fault may return at any moment: it comes and goes, or its alert is cooling.
    pub fn expects_relapse(&self, view: &ClusterView) -> bool {
        self.entries.iter().any(|entry| {
            let is_flickering = entry.is_open_incident() && entry.active_flicker(view).is_some();
            is_flickering || (entry.end.is_some() && !entry.life.escalations().is_empty())
        })
    }

    /// The id of the open incident that a claim is about.
    pub fn id_of(&self, claim: &Claim) -> Option<&String> {
        self.open_entry_index(claim).map(|index| &self.entries[index].id)
    }

    /// The findings of the last few rounds. A finding that comes and goes quickly stays in this list throughout.
    pub fn recent_findings(&self) -> Vec<Finding> {
        let recent = self.entries.iter().filter(|entry| entry.absent_rounds < self.max_gap_rounds);
        recent.map(|entry| entry.finding.clone()).collect()
    }

    /// The id under which this observer shows the incident of `entry`.
    fn shown_id(&self, entry: &Entry, subject: Subject<'_>, claims: &[Claim]) -> Option<String> {
        if self.role == Role::Command {
            identity::oldest(accounts::claimed_ids(claims, subject)).cloned()
        } else if entry.is_fact() {
            // A fact borrows the id of an open incident on the same subject. For example, a fault becomes a fact while
            // its node repairs it, but the fault's record is still open.
            self.open()
                .find(|(_, open)| open.subject().likeness(subject) == Some(Likeness::Same))
                .map(|(id, _)| id.clone())
        } else {
            Some(entry.id.clone())
        }
    }

    /// The index of the open entry that fits a claim best. Among equal fits, the newest entry wins.
    fn open_entry_index(&self, claim: &Claim) -> Option<usize> {
        let open = self.entries.iter().enumerate().filter(|(_, entry)| entry.is_open_incident());
        let fits = open.filter_map(|(index, entry)| Some((ClaimFit::between(entry, claim)?, index)));
        fits.max().map(|(_, index)| index)
    }

    /// Makes sure that each stored incident has an entry. The storage decides whether the incident has ended.
    fn apply_stored(&mut self, stored: &[Stored], at: Timestamp) {
        for Stored { id, cause, nodes, project, end, escalations } in stored {
            let subject = Subject { cause: *cause, nodes, project: project.as_deref() };
            if !escalations.is_empty() {
                self.restore(id, subject, escalations, at);
            }
            if self.is_unused_id(id) {
                let shown_at = end.map_or(at, |end| end.at);
                self.entries.push(Entry::new(id.clone(), subject, shown_at));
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
            if !claim.adds_to_evidence(view, findings) {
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
            Role::Monitor => is_given_up.then_some(ADOPTION_SECONDS),
            Role::Daemon => {
                // Another daemon sends its own alerts, so adopting its claim would only repeat them. `RecoveryDown`
                // says that no daemon runs, which a running daemon must not report.
                let is_from_other_daemon = matches!(claim.source, Source::CheckIn { .. });
                let is_ignored = is_from_other_daemon || claim.cause == Cause::RecoveryDown;
                (is_given_up && !is_ignored).then_some(0.0)
            }
        }
    }

    /// Lowers a warning to a fact if it is about an error that has just kept a node from starting.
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

    /// The ids of the ended incidents that count as reopened if the round at `at` shows them.
    fn ids_that_may_reopen(&self, at: Timestamp) -> Vec<String> {
        let ended = self.entries.iter().filter(|entry| !entry.is_fact() && entry.is_reopened_at(at));
        ended.map(|entry| entry.id.clone()).collect()
    }

    /// Continues or opens an entry for each incident, and returns the entries' indexes.
    fn record_shown(
        &mut self,
        incidents: &mut [Assessment],
        detected: &[Finding],
        claims: &[Claim],
        at: Timestamp,
    ) -> Vec<usize> {
        let partners = identity::pair(&self.entries, incidents, |entry, incident| {
            FindingFit::between(entry, &incident.finding)
        });

        // Every entry counts as absent from this round until it is shown below.
        for entry in &mut self.entries {
            entry.absent_rounds = entry.absent_rounds.saturating_add(1);
        }

        let mut entry_indexes = Vec::new();
        for (incident, partner) in incidents.iter_mut().zip(&partners) {
            let finding = &incident.finding;
            let index = partner.unwrap_or_else(|| self.add_entry(finding, claims, &partners, at));
            let is_detected = detected
                .iter()
                .any(|found| found.subject().likeness(finding.subject()) == Some(Likeness::Same));

            self.entries[index].show(incident, is_detected, self.max_gap_rounds, at);
            entry_indexes.push(index);
        }
        entry_indexes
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
        let is_fact = finding.severity == Severity::Info;
        let id = if is_fact { String::new() } else { self.new_id(claims, finding) };
        let mut entry = Entry::new(id, finding.subject(), at);

        // A failure after a repair is a new incident, but people who have had no all-clear need no new page for it.
        let mut ended = self.entries.iter_mut().enumerate().filter(|(index, earlier)| {
            earlier.end.is_some() && !earlier.is_fact() && !continued.contains(&Some(*index))
        });
        if !is_fact && let Some((_, earlier)) = ended.rfind(|(_, earlier)| earlier.relapse(finding).is_some())
        {
            entry.life = std::mem::replace(&mut earlier.life, Life::closed());
            entry.former_ids = std::mem::take(&mut earlier.former_ids);
            entry.add_former_id(earlier.id.clone());
        }

        self.entries.push(entry);
        self.entries.len() - 1
    }

    fn is_unused_id(&self, id: &str) -> bool {
        self.entries.iter().all(|entry| entry.id != id)
    }

    /// The id for a new incident. If other observers have already named it, the oldest of their ids is used.
    fn new_id(&self, claims: &[Claim], finding: &Finding) -> String {
        let claimed = identity::oldest(
            accounts::claimed_ids(claims, finding.subject()).filter(|id| self.is_unused_id(id)),
        );
        identity::new_id(finding, claimed, |id| self.is_unused_id(id))
    }

    /// Opens an entry for each plan that has none, so that every plan belongs to an incident with an id.
    fn add_entries_for_plans(&mut self, claims: &[Claim], at: Timestamp) {
        for plan in claims.iter().filter(|claim| claim.source == Source::Plan) {
            if self.open_entry_index(plan).is_none() {
                // A new id is made from a finding. This finding serves no other purpose.
                let finding = Finding::first_seen(plan.cause, plan.nodes.clone(), Vec::new(), at);
                let id = plan.id.clone().unwrap_or_else(|| self.new_id(claims, &finding));
                self.entries.push(Entry::new(id, plan.subject(), at));
            }
        }
    }

    /// Gives every open incident the id that all observers will agree on.
    fn agree_on_ids(&mut self, claims: &[Claim]) {
        for index in 0..self.entries.len() {
            let entry = &self.entries[index];
            if !entry.is_open_incident() {
                continue;
            }

            // The monitor never changes an id, so its id wins. Without one, every daemon picks the oldest.
            let subject = entry.finding.subject();
            let daemon_ids =
                accounts::claimed_ids(claims, subject).filter(|id| self.is_unused_id(id)).chain([&entry.id]);
            let monitor_id =
                accounts::monitor_claim_on(claims, &entry.finding).and_then(|claim| claim.id.as_ref());
            let agreed = monitor_id.or(identity::oldest(daemon_ids)).cloned();
            if let Some(id) = agreed {
                let entry = &mut self.entries[index];
                let former_id = std::mem::replace(&mut entry.id, id);
                entry.add_former_id(former_id);
            }
        }
    }

    /// Ends each incident that this round could have detected but did not, unless a plan still works on it. Returns the
    /// ids of the ended incidents.
    fn close_absent(&mut self, view: &ClusterView, claims: &[Claim]) -> Vec<String> {
        let plans = claims.iter().filter(|claim| claim.source == Source::Plan);
        let planned: Vec<usize> = plans.filter_map(|plan| self.open_entry_index(plan)).collect();

        let mut closed = Vec::new();
        for (index, entry) in self.entries.iter_mut().enumerate() {
            let is_missing = entry.end.is_none() && entry.absent_rounds > 0;
            if is_missing && !planned.contains(&index) && !entry.lacks_evidence(view) {
                entry.end = Some(End { at: view.at, is_repaired: false });
                if !entry.is_fact() {
                    closed.push(entry.id.clone());
                }
            }
        }
        closed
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

/// How well a claim fits an entry. The greater fit wins, and the fields are compared in the order written.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ClaimFit {
    /// Whether the last round showed the entry, and on the claim's node. This ranks first because two entries may have
    /// merged into one incident, of which only one is still shown. A plan that stayed with the other entry would keep
    /// an outdated id.
    is_shown_on_node: bool,
    likeness: Option<Likeness>,
    is_shown: bool,
    has_same_id: bool,
}

impl ClaimFit {
    /// How well `claim` fits `entry`. Returns `None` if they have neither a like subject nor the same id.
    fn between(entry: &Entry, claim: &Claim) -> Option<ClaimFit> {
        let likeness = entry.finding.subject().likeness(claim.subject());
        let has_same_id = claim.id.as_ref() == Some(&entry.id);
        if likeness.is_none() && !has_same_id {
            return None;
        }

        let is_shown = entry.absent_rounds == 0;
        let is_shown_on_node = is_shown && matches!(likeness, Some(Likeness::Renamed | Likeness::Same));
        Some(ClaimFit { is_shown_on_node, likeness, is_shown, has_same_id })
    }
}

/// How well a finding continues an entry. The greater fit wins, and the fields are compared in the order written.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FindingFit {
    /// The entry's beginning, if the entry and the finding are about the same error at a node's start. Among several
    /// such entries the oldest continues, because its alert was sent first.
    same_error_since: Option<Reverse<Timestamp>>,
    /// Whether the entry is open, and the finding is another spell of its fault. The cause and the nodes of such a
    /// fault keep changing. They may happen to be those of an ended incident, and the open one must still continue.
    is_spell_of_open_fault: bool,
    likeness: Option<Likeness>,
    has_same_nodes: bool,
    has_same_condition: bool,
    shown_at: Timestamp,
}

impl FindingFit {
    /// How well `finding` continues `entry`. Returns `None` if it can't continue the entry.
    fn between(entry: &Entry, finding: &Finding) -> Option<FindingFit> {
        // A fact continues only a fact, and an incident only an incident.
        let is_fact = finding.severity == Severity::Info;
        if entry.is_fact() != is_fact {
            return None;
        }

        // Ignore the end of an entry that the last round still showed: the repair of one node does not end an incident
        // that another node still has.
        let end = if entry.absent_rounds > 0 { entry.end } else { None };
        let is_cooling = end.is_some_and(|end| !end.is_repaired) && !entry.life.escalations().is_empty();
        let relapse = if is_cooling { entry.relapse(finding) } else { None };
        let likeness = entry.finding.subject().continuation(entry.shown_at, end, finding).or(relapse);
        let same_error_since = entry.shares_error_with(finding).then_some(Reverse(entry.finding.since));
        if likeness.is_none() && same_error_since.is_none() {
            return None;
        }

        Some(FindingFit {
            same_error_since,
            likeness,
            is_spell_of_open_fault: end.is_none() && entry.finding.subject().flickers_with(finding.subject()),
            has_same_nodes: entry.finding.nodes == finding.nodes,
            has_same_condition: entry.finding.condition == finding.condition,
            shown_at: entry.shown_at,
        })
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
    let grader =
        Grader { role: Role::Daemon, view, claims: &claims, entries: &[], detected: &[], is_for_plan };
    assess(grader, findings, facts_for_plans.unwrap_or_default(), Property::Joined)
}

/// Refines each finding with what its host knows, folds symptoms into their causes, and grades each cause.
///
/// If a cause has `joining_property`, its findings on several nodes become one incident. [`Property::ShownJoined`] joins
/// what people should see as one incident. [`Property::Joined`] joins fewer causes, because a daemon repairs most
/// causes node by node.
fn assess(
    grader: Grader<'_>,
    mut findings: Vec<Finding>,
    facts: &[HostFact],
    joining_property: Property,
) -> Vec<Assessment> {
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

    crate::diagnosis::fold(grader.view, findings, joining_property)
        .into_iter()
        .map(|cause| grader.grade(cause))
        .collect()
}
