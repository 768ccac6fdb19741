//! Follows one [key](super::key) of an incident from round to round.
//!
//! A signal is present, absent or unknown. It is absent only on evidence: a node that does not answer says nothing about
//! its disk. Once it has been absent for its [`Cooling`], it releases its key, and a later fault is a new incident.

use super::key::Subject;
use super::life::{Cooling, Status};
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::report::seconds_between;
use crate::evidence::safeguards::deadlines;
use crate::fault::cause::{Cause, Property};
use crate::fault::family::Family;
use crate::fault::finding::{FaultKind, Finding, Severity};
use jiff::Timestamp;

/// How long the detectors may need to see a fault again after its node has restarted.
const REDETECTION_SECONDS: f64 = 20.0;

#[derive(Debug)]
pub(super) struct Signal {
    /// The cause under which a round showed it last.
    cause: Cause,
    /// `None` for the whole cluster.
    node: Option<String>,
    project: Option<String>,
    reason: Option<String>,
    /// The time of the last round that showed it.
    shown_at: Timestamp,
    pub(super) cooling: Cooling,
    /// When it had cooled. `None` while it holds its key.
    released_at: Option<Timestamp>,
}

impl Signal {
    /// One signal for each of the subject's keys.
    pub(super) fn all_of(subject: Subject<'_>, shown_at: Timestamp) -> Vec<Signal> {
        let signal = |node: Option<&String>| Signal {
            cause: subject.cause,
            node: node.cloned(),
            project: subject.project.map(str::to_owned),
            reason: subject.reason.map(str::to_owned),
            shown_at,
            cooling: Cooling::default(),
            released_at: None,
        };
        if subject.nodes.is_empty() {
            vec![signal(None)]
        } else {
            subject.nodes.iter().map(Some).map(signal).collect()
        }
    }

    pub(super) fn subject(&self) -> Subject<'_> {
        Subject {
            cause: self.cause,
            nodes: self.node.as_slice(),
            project: self.project.as_deref(),
            reason: self.reason.as_deref(),
        }
    }

    pub(super) fn has_key_of(&self, other: &Signal) -> bool {
        self.node == other.node && self.subject().shares_key(other.subject())
    }

    /// Whether the finding has this signal's key, and began before the signal released it.
    pub(super) fn holds(&self, finding: &Finding) -> bool {
        self.released_at.is_none_or(|at| finding.since < at) && self.subject().shares_key(finding.subject())
    }

    pub(super) fn is_released(&self) -> bool {
        self.released_at.is_some()
    }

    /// Adds a round. `may_flap` says whether the fault needs the longer cooling.
    pub(super) fn observe(&mut self, status: Status, may_flap: bool, at: Timestamp) {
        self.cooling.observe(status, at);
        self.released_at = self.cooling.is_over(may_flap).then(|| self.released_at.unwrap_or(at));
    }

    /// Whether the round at `at` has shown it.
    pub(super) fn is_shown_at(&self, at: Timestamp) -> bool {
        self.shown_at == at
    }

    pub(super) fn is_shown_since(&self, at: Timestamp) -> bool {
        self.shown_at >= at
    }

    /// What the round's `detected` findings and its view say of the signal. The diagnosis may have folded its finding
    /// into another incident, which is not its end.
    ///
    /// Another cause of the family counts only if the signal's incident `is_shown`. Otherwise that cause is not its own.
    pub(super) fn status(&self, view: &ClusterView, detected: &[Finding], is_shown: bool) -> Status {
        let is_its_fault = |found: &Finding| {
            let subject = found.subject();
            found.severity > Severity::Info
                && (is_shown || found.cause == self.cause)
                && (self.node.is_some() || found.nodes.is_empty())
                && self.reason.as_deref() == subject.reason
                && self.subject().shares_key(subject)
        };
        let has_left = self.node.as_ref().is_some_and(|node| view.non_members.contains(node));

        if self.is_released() || has_left {
            Status::Absent
        } else if detected.iter().any(is_its_fault) {
            Status::Present
        } else if self.lacks_evidence(view) {
            Status::Unknown
        } else {
            Status::Absent
        }
    }

    /// Whether this round could not have detected the fault.
    fn lacks_evidence(&self, view: &ClusterView) -> bool {
        let none_reports = view.reporting().next().is_none();

        // Every voter must report, because any voter may be the only one that knows of a backup or a credential.
        let lacks_a_voter = matches!(self.cause, Cause::RestoreAtRisk | Cause::Expiring)
            && view.quorum.voters.iter().any(|name| view.report_of(name).is_none());

        // The expiry warning also vanishes when the credential actually expires. That must not count as a renewal.
        let has_expired =
            self.cause == Cause::Expiring && deadlines::has_credential_expired(view, self.shown_at);

        // Most of what is known of the cluster as a whole comes from its leader. A new one needs time to miss the workers.
        let awaits_leader = (self.node.is_none() && view.leader.is_none())
            || (self.cause == Cause::NoWorkers && view.service.work_stalled);

        let node = self.node.as_ref().and_then(|name| view.node(name));
        none_reports
            || lacks_a_voter
            || has_expired
            || awaits_leader
            || node.is_some_and(|node| self.node_lacks_evidence(node, view))
    }

    /// Whether the signal's node can't show yet that the fault is over.
    fn node_lacks_evidence(&self, node: &NodeView, view: &ClusterView) -> bool {
        let Some(report) = &node.report else { return true };

        // A crash lasts until the new process has opened its data, although the process answers from its first moment.
        let is_starting_after_crash =
            self.cause.kind() == FaultKind::ProcessCrash && node.facts.start.is_some();

        // Some faults survive a restart, but the detectors need a while to see them again in the new process.
        let uptime_seconds = report.status.uptime_seconds;
        let has_restarted_since_shown = uptime_seconds < seconds_between(self.shown_at, view.at);
        let may_show_again = has_restarted_since_shown
            && uptime_seconds < REDETECTION_SECONDS
            && self.cause.is(Property::SurvivesRestart);

        // A damaged log or a full disk counts as repaired only once the node takes part in replication again.
        let may_be_kept_out =
            matches!(self.cause.family(), Family::Log | Family::DiskSpace) && !node.takes_part();

        is_starting_after_crash || may_show_again || may_be_kept_out
    }
}
