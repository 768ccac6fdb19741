//! PURE. Decides which cause, nodes and title an incident's record has.
//!
//! Each round's [`Incident`] and its [`Finding`] say what is wrong at present. The [`IncidentRecord`] says what happened,
//! so it must not follow every round. A node that recovers passes through stages that look like other causes. For
//! example, an unreachable node looks crashed once its host is up, and looks hung while it starts. So a record keeps its
//! cause through those stages, and keeps the nodes that have recovered already.
//!
//! A record's *name* is its cause together with its nodes, and to *rename* a record is to change either of them. An
//! *account* is the message to operators about an incident.

use super::recorder::TrackedIncident;
use super::{IncidentRecord, MARGIN};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use triage::fault::cause::Place;
use triage::fault::family::Family;
use triage::ledger::LastSeen;
use triage::ledger::past::Recorded;
use triage::{Cause, ClusterView, FaultKind, Finding, Incident};

/// Ends the title of an incident that a drill caused.
const DRILL_MARK: &str = " (drill)";

/// What decides whether a record may be renamed, beyond the record itself. This state is not stored.
#[derive(Debug, Default)]
pub(super) struct NamingState {
    /// Whether a daemon has taken a step against the cause.
    pub(super) daemon_has_acted: bool,
    /// Whether the nodes' start times have shown which nodes were down, after a time in which no node was seen.
    is_blackout: bool,
    /// When each node's host was last known to be unreachable.
    unreached_at: BTreeMap<String, Timestamp>,
    /// Since when the rounds have shown a network fault with another cause or other nodes than the record has.
    contradicted_since: Option<Timestamp>,
    /// When the record was last renamed.
    renamed_at: Option<Timestamp>,
}

/// A copy of a record's name, with which to tell whether an update has renamed the record.
#[derive(PartialEq)]
struct RecordName {
    cause: Option<Cause>,
    nodes: Vec<String>,
}

impl RecordName {
    fn of(record: &IncidentRecord) -> RecordName {
        RecordName { cause: record.cause, nodes: record.nodes.clone() }
    }
}

impl IncidentRecord {
    /// Whether the finding names the record's nodes, or those of them that are still affected.
    pub(super) fn covers(&self, finding: &Finding) -> bool {
        self.nodes.is_empty() == finding.nodes.is_empty()
            && finding.nodes.iter().all(|node| self.nodes.contains(node))
    }

    /// Gives the record the finding's cause, evidence and title. The record also keeps its earlier nodes if they have had
    /// that cause too, unless the fault is in a network link.
    pub(super) fn update_from_finding(&mut self, finding: &Finding) {
        let is_same_cause = self.cause == Some(finding.cause);
        // The first rounds after a link breaks may blame the wrong end of it. So the latest finding replaces the nodes.
        let is_link_fault = finding.cause.place() == Place::Network && finding.cause != Cause::Unreachable;
        let mut nodes = BTreeSet::from_iter(finding.nodes.iter().cloned());
        // A disk that has stalled, or was too slow for an election, was also slow.
        let were_disks_slow =
            matches!(self.cause, Some(Cause::DiskStalled | Cause::SlowDisks | Cause::SlowDisk));
        let are_disks_slow = matches!(finding.cause, Cause::SlowDisks | Cause::SlowDisk);
        if (is_same_cause && !is_link_fault) || (were_disks_slow && are_disks_slow) {
            nodes.extend(self.nodes.drain(..));
        }
        if !is_same_cause {
            self.account = None;
        }

        self.nodes = Vec::from_iter(nodes);
        self.kind = finding.kind;
        // A finding whose cause does not fit its kind has no known cause. Its `cause` is only a placeholder.
        self.cause = Some(finding.cause).filter(|cause| cause.kind() == finding.kind);
        self.severity = self.severity.max(finding.severity);
        self.evidence.clone_from(&finding.evidence);
        // The record also names the nodes that have recovered since.
        if self.nodes != finding.nodes {
            triage::diagnosis::attribution::name_node(&mut self.evidence, &finding.nodes);
        }
        self.missing_history = None;
        // A drill affects exactly one node, so any other incident is a real failure.
        if self.nodes.len() != 1 {
            self.drill = None;
        }

        self.set_title(self.title_for(finding));
    }

    /// The title for the record's cause and nodes, without the mark of a drill.
    fn title_for(&self, finding: &Finding) -> String {
        match self.cause {
            Some(cause) => cause.headline(&self.nodes),
            None if self.nodes.is_empty() => program::capital(&finding.title()),
            None => format!("{} on {}", program::capital(&finding.title()), self.nodes.join(", ")),
        }
    }

    /// Updates the record from the incident's finding, and copies the incident's account.
    fn update_from_incident(&mut self, incident: &Incident) {
        let earlier_name = RecordName::of(self);
        let earlier_title = self.account.as_ref().map(|account| account.title.clone());
        self.update_from_finding(&incident.finding);
        let account = self.account.insert(incident.account.clone());
        if self.nodes != incident.finding.nodes {
            triage::diagnosis::attribution::name_node(&mut account.evidence, &incident.finding.nodes);
        }

        // The account's title mentions only the nodes that are still affected. If the record has more nodes than that,
        // keep the earlier title. If the record was renamed too, the earlier title is outdated, so make a new one.
        let names_all_nodes = self.nodes.len() == incident.finding.nodes.len();
        let title = if names_all_nodes {
            incident.account.title.clone()
        } else if let Some(title) = earlier_title
            && earlier_name == RecordName::of(self)
        {
            title
        } else {
            self.title_for(&incident.finding)
        };
        self.set_title(title);
    }

    /// Sets the title of the record and of its account. Only the record's title gets the mark of a drill.
    fn set_title(&mut self, title: String) {
        if let Some(account) = &mut self.account {
            account.title.clone_from(&title);
            account.place.clone_from(&self.nodes);
        }
        self.title = title;
        if self.drill.is_some() {
            self.title.push_str(DRILL_MARK);
        }
    }

    /// Attributes the incident to the drill `id`, if the incident has exactly one node and no drill yet.
    pub(super) fn mark_as_drill(&mut self, id: &str) {
        if self.drill.is_none() && !id.is_empty() && self.nodes.len() == 1 {
            self.drill = Some(id.to_owned());
            self.title.push_str(DRILL_MARK);
        }
    }

    /// Adds the nodes on which a daemon has found the same cause.
    pub(super) fn add_nodes(&mut self, finding: &Finding) {
        if self.cause == Some(finding.cause)
            && finding.cause.place() == Place::Process
            && !self.covers(finding)
        {
            self.update_from_finding(finding);
        }
    }
}

impl TrackedIncident {
    /// Updates the record from this round's incident, unless the record already has the better name.
    pub(super) fn update_name(&mut self, incident: &Incident, view: &ClusterView) {
        let finding = &incident.finding;

        // Measure how long the record has been contradicted. Only rounds whose detectors found the fault count: after a
        // fault has returned, the ledger repeats its last finding for a while without detecting it.
        let is_contradicted = self.is_network_fault_contradicted(finding);
        if is_contradicted && incident.is_detected {
            self.naming.contradicted_since.get_or_insert(view.at);
        } else {
            self.naming.contradicted_since = None;
        }

        if is_contradicted && !self.has_contradiction_lasted(view.at) {
            // The record keeps its name for the time being, and only its severity may rise.
            self.record.severity = self.record.severity.max(finding.severity);
        } else if !self.keeps_cause(finding) && !finding.is_probation() {
            let earlier_name = RecordName::of(&self.record);
            self.record.update_from_incident(incident);
            if earlier_name != RecordName::of(&self.record) {
                self.naming.renamed_at = Some(view.at);
                self.naming.contradicted_since = None;
            }
        }

        if finding.cause == Cause::Unreachable {
            self.note_unreachable_hosts(finding, view);
        }
    }

    /// Notes that the finding's nodes are unreachable in this round. If the monitor reaches no node at all, the finding
    /// lists none, and applies to all of them.
    fn note_unreachable_hosts(&mut self, finding: &Finding, view: &ClusterView) {
        let all_nodes = view.nodes.iter().map(|node| node.name());
        let unreached = all_nodes.filter(|node| finding.nodes.is_empty() || finding.names(node));
        self.naming.unreached_at.extend(unreached.map(|node| (node.to_owned(), view.at)));
    }

    /// Whether the record and the finding are both about a network fault, but differ in its cause or its nodes.
    fn is_network_fault_contradicted(&self, finding: &Finding) -> bool {
        let record = &self.record;
        let is_network = |cause: Cause| cause.place() == Place::Network;
        let both_are_network = record.cause.is_some_and(is_network) && is_network(finding.cause);

        // Hosts may become unreachable one after another. Such a finding adds nodes, and contradicts nothing.
        let agrees = record.cause == Some(finding.cause)
            && (record.nodes == finding.nodes || finding.cause == Cause::Unreachable);
        both_are_network && !agrees
    }

    /// Whether the rounds have contradicted the record's network fault for long enough to rename the record.
    ///
    /// Links recover one by one. For example, a host that returns answers the monitor before it reaches its peers, which
    /// briefly looks like a partition. So the contradiction must last as long as the record's name had lasted before it,
    /// but no longer than [`MARGIN`].
    fn has_contradiction_lasted(&self, now: Timestamp) -> bool {
        let Some(contradicted_since) = self.naming.contradicted_since else { return false };
        let named_at = self.naming.renamed_at.unwrap_or(self.record.detected_at);
        let name_lasted = contradicted_since.duration_since(named_at);
        now.duration_since(contradicted_since) >= name_lasted.min(MARGIN)
    }

    /// Whether the record keeps its cause although the finding has another one, because the finding shows only a later
    /// stage of the same failure.
    fn keeps_cause(&self, finding: &Finding) -> bool {
        let Some(recorded_cause) = self.record.cause else { return false };
        if recorded_cause == finding.cause {
            return false;
        }

        self.is_milder_form(recorded_cause, finding)
            || self.is_stage_of_recovery(recorded_cause, finding.cause)
            || self.lists_only_remaining_nodes(recorded_cause, finding)
            || self.recorded().has_host_back(finding)
            || is_bare_outage_of(recorded_cause, finding.cause)
    }

    /// Whether the finding shows a milder form of the recorded cause. As a failure subsides, a crash loop looks like a
    /// single crash, and a full disk like one that is low on space. Network faults have their own rule, in
    /// `has_contradiction_lasted`.
    fn is_milder_form(&self, recorded_cause: Cause, finding: &Finding) -> bool {
        self.record.kind == finding.kind
            && recorded_cause.explains(finding.cause)
            && recorded_cause.place() != Place::Network
    }

    /// Whether `found_cause` is how a node looks while it recovers from `recorded_cause`.
    fn is_stage_of_recovery(&self, recorded_cause: Cause, found_cause: Cause) -> bool {
        // A node that starts again after a crash does not answer the monitor or its peers at once.
        let is_starting = matches!(recorded_cause, Cause::Crashed | Cause::CrashLoop)
            && matches!(found_cause, Cause::Hung | Cause::Partition | Cause::Unknown);

        // Once its disk works again, the node is still down until it is started.
        let awaits_start =
            recorded_cause == Cause::DiskFailing && matches!(found_cause, Cause::Crashed | Cause::Stopped);

        // Operators often reboot the host of a node that keeps failing.
        let is_rebooting = recorded_cause == Cause::CrashLoop && found_cause == Cause::Unreachable;

        // A daemon repairs a deadlock by ending the node's process, which looks like a crash.
        let was_killed_to_repair = self.record.kind == FaultKind::Deadlock
            && self.naming.daemon_has_acted
            && found_cause == Cause::Crashed;

        is_starting || awaits_start || is_rebooting || was_killed_to_repair
    }

    /// Whether the finding only lists those of the failed nodes that are not back yet. That is assumed if the finding has
    /// fewer nodes than the record, and it is certain which nodes failed: their start times or their failed starts show it.
    fn lists_only_remaining_nodes(&self, recorded_cause: Cause, finding: &Finding) -> bool {
        let are_nodes_certain =
            self.naming.is_blackout || matches!(recorded_cause, Cause::CrashLoop | Cause::CannotStart);
        are_nodes_certain && finding.nodes.len() < self.record.nodes.len()
    }

    /// The incident as the ledger's rules for past faults need it.
    pub(super) fn recorded(&self) -> Recorded<'_> {
        let record = &self.record;
        let last = LastSeen {
            subject: record.subject(),
            at: self.seen_at,
            end: self.end(),
            has_stopped_service: !record.impact.outages.is_empty(),
            has_fired: !record.escalations.is_empty(),
        };
        Recorded {
            last,
            started_at: record.started_at,
            detected_at: record.detected_at,
            has_daemon_acted: self.naming.daemon_has_acted,
            unreached_at: &self.naming.unreached_at,
        }
    }

    /// Adds a blackout ([`super::blackout`]) to the record. `finding` has the nodes that were down and the time when the
    /// outage began. `starts` has the time at which each node started again.
    pub(super) fn extend_to_blackout(&mut self, finding: &Finding, starts: &BTreeMap<String, Timestamp>) {
        self.record.update_from_finding(finding);
        self.record.started_at = self.record.started_at.min(finding.since);

        self.naming.is_blackout = true;
        for (node, started_at) in starts {
            self.naming.unreached_at.entry(node.clone()).or_insert(*started_at);
        }
    }
}

/// Whether `found_cause` is only an outage, which the ledger has put down to `recorded_cause`.
fn is_bare_outage_of(recorded_cause: Cause, found_cause: Cause) -> bool {
    found_cause.family() == Family::Outage && recorded_cause.family() != Family::Outage
}
