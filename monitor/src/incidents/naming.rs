//! PURE. The cause, the nodes and the title of a record.
//!
//! An incident shows what is wrong now, and its record says what happened. On its way back a node passes through
//! stages that look like other causes: its host is up before it is started, and it is started before it answers. So a
//! record keeps a proven cause, and the widest extent that the cause has had.
//!
//! A record's *name* is its cause together with its nodes. An *account* is the message to operators about an incident.

use super::recorder::TrackedIncident;
use super::{IncidentRecord, MARGIN};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use triage::diagnosis::cause::Place;
use triage::ledger::identity::FLICKER;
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
    /// Since when the rounds have described a network fault differently than its record does.
    contradicted_since: Option<Timestamp>,
    /// When the record last took another cause or other nodes.
    renamed_at: Option<Timestamp>,
}

impl IncidentRecord {
    /// Whether the finding names the record's nodes, or those of them that are still affected.
    pub(super) fn covers(&self, finding: &Finding) -> bool {
        self.nodes.is_empty() == finding.nodes.is_empty()
            && finding.nodes.iter().all(|node| self.nodes.contains(node))
    }

    /// Gives the record the finding's cause, evidence and title. If the cause is unchanged, the record also keeps its
    /// earlier nodes, unless the fault is in a network link.
    pub(super) fn update_from_finding(&mut self, finding: &Finding) {
        let is_same_cause = self.cause == Some(finding.cause);
        // The first rounds of a broken link may blame the wrong end, so there the latest nodes are the best known.
        let is_located_later = finding.cause.place() == Place::Network && finding.cause != Cause::Unreachable;
        let mut nodes = BTreeSet::from_iter(finding.nodes.iter().cloned());
        if is_same_cause && !is_located_later {
            nodes.extend(self.nodes.drain(..));
        }
        if !is_same_cause {
            self.account = None;
        }

        self.nodes = Vec::from_iter(nodes);
        self.kind = finding.kind;
        self.cause = Some(finding.cause).filter(|cause| cause.kind() == finding.kind);
        self.severity = self.severity.max(finding.severity);
        self.evidence.clone_from(&finding.evidence);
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
        let earlier_name = (self.cause, self.nodes.clone());
        let earlier_title = self.account.as_ref().map(|account| account.title.clone());
        self.update_from_finding(&incident.finding);
        self.account = Some(incident.account.clone());

        // The account's title names only the nodes that are still affected, so it may lack some of the record's nodes.
        let names_all_nodes = self.nodes.len() == incident.finding.nodes.len();
        let title = if names_all_nodes {
            incident.account.title.clone()
        } else if let Some(title) = earlier_title
            && earlier_name == (self.cause, self.nodes.clone())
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
        if self.delays_network_rename(incident, view.at) {
            self.record.severity = self.record.severity.max(finding.severity);
        } else if !self.keeps_name(finding) {
            let earlier_name = (self.record.cause, self.record.nodes.clone());
            self.record.update_from_incident(incident);
            if earlier_name != (self.record.cause, self.record.nodes.clone()) {
                self.naming.renamed_at = Some(view.at);
                self.naming.contradicted_since = None;
            }
        }

        if finding.cause == Cause::Unreachable {
            // An observer that reaches no node names none.
            let names = view.nodes.iter().map(|node| node.name());
            let unreached = names.filter(|name| finding.nodes.is_empty() || finding.names(name));
            self.naming.unreached_at.extend(unreached.map(|name| (name.to_owned(), view.at)));
        }
    }

    /// Whether the record keeps its name for now, although the incident describes the network fault differently. This
    /// also updates `contradicted_since`.
    ///
    /// Links heal one by one. A host that returns answers the monitor before its peers hear it, which looks like a
    /// partition. So the new description has to last as long as the recorded one did, up to [`MARGIN`].
    fn delays_network_rename(&mut self, incident: &Incident, at: Timestamp) -> bool {
        let finding = &incident.finding;
        let record = &self.record;
        let is_network = |cause: Cause| cause.place() == Place::Network;
        let stays_on_network = record.cause.is_some_and(is_network) && is_network(finding.cause);
        // Hosts that become unreachable one after another only add to the record.
        let agrees = record.cause == Some(finding.cause)
            && (record.nodes == finding.nodes || finding.cause == Cause::Unreachable);
        if !stays_on_network || agrees {
            self.naming.contradicted_since = None;
            return false;
        }

        // After a relapse, the ledger repeats the last description for a while. That time does not count.
        if !incident.is_detected {
            self.naming.contradicted_since = None;
            return true;
        }

        let contradicted_since = *self.naming.contradicted_since.get_or_insert(at);
        let named_at = self.naming.renamed_at.unwrap_or(record.detected_at);
        let name_lasted = contradicted_since.duration_since(named_at);
        at.duration_since(contradicted_since) < name_lasted.min(MARGIN)
    }

    /// Whether the record keeps its cause, because the finding's other cause is only a later stage of it.
    fn keeps_name(&self, finding: &Finding) -> bool {
        let record = &self.record;
        let Some(recorded_cause) = record.cause.filter(|recorded_cause| *recorded_cause != finding.cause)
        else {
            return false;
        };

        // On its way out, a crash loop looks like a crash and a full disk like a low one.
        let is_milder_stage = record.kind == finding.kind
            && recorded_cause.explains(finding.cause)
            && recorded_cause.place() != Place::Network;
        let is_starting = matches!(recorded_cause, Cause::Crashed | Cause::CrashLoop)
            && matches!(finding.cause, Cause::Hung | Cause::Partition | Cause::Unknown);
        // Once its disk works again, the node is still down until it is started.
        let awaits_start =
            recorded_cause == Cause::DiskFailing && matches!(finding.cause, Cause::Crashed | Cause::Stopped);
        // Operators often reboot the host of a node that keeps failing.
        let is_rebooting = recorded_cause == Cause::CrashLoop && finding.cause == Cause::Unreachable;
        let was_killed_to_repair = record.kind == FaultKind::Deadlock
            && self.naming.daemon_has_acted
            && finding.cause == Cause::Crashed;
        // If it is proven which nodes failed, a finding about fewer nodes shows only those that are not back yet.
        let has_proven_extent =
            self.naming.is_blackout || matches!(recorded_cause, Cause::CrashLoop | Cause::CannotStart);
        let is_remainder = has_proven_extent && finding.nodes.len() < record.nodes.len();
        is_milder_stage
            || is_starting
            || is_rebooting
            || awaits_start
            || was_killed_to_repair
            || is_remainder
            || self.is_host_back(finding)
    }

    /// Whether the finding only says that a host of this record is back, and has yet to start its node.
    pub(super) fn is_host_back(&self, finding: &Finding) -> bool {
        let has_just_returned = |node: &String| {
            self.naming.unreached_at.get(node).is_some_and(|at| finding.since <= *at + MARGIN)
        };
        // The crash must be newer than the record. Otherwise the crash is why the node seemed unreachable: a container
        // that has ended does not even refuse connections.
        self.record.cause == Some(Cause::Unreachable)
            && finding.cause == Cause::Crashed
            && finding.since > self.record.started_at + FLICKER
            && finding.nodes.iter().all(has_just_returned)
    }

    /// Whether a daemon's finding shows that the silence in this record was the start after a crash.
    pub(super) fn was_slow_start(&self, finding: &Finding) -> bool {
        let record = &self.record;
        record.cause == Some(Cause::Hung)
            && !self.naming.daemon_has_acted
            && finding.cause == Cause::Crashed
            && record.nodes == finding.nodes
            && (record.started_at - MARGIN..=record.detected_at).contains(&finding.since)
    }

    /// Gives the record the extent that the nodes' start times have shown.
    pub(super) fn extend_to_blackout(&mut self, finding: &Finding, starts: &BTreeMap<String, Timestamp>) {
        self.record.update_from_finding(finding);
        self.record.started_at = self.record.started_at.min(finding.since);

        self.naming.is_blackout = true;
        for (node, started_at) in starts {
            self.naming.unreached_at.entry(node.clone()).or_insert(*started_at);
        }
    }
}
