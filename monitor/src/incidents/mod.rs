//! Incidents as lasting records: what happened, what it cost the clients, and what was done.
//!
//! The [`Recorder`] joins three sources into one [`IncidentRecord`] for each cause: the *ledger* (`triage::ledger`,
//! which follows incidents from round to round), the *audit* (a recovery daemon's log of what it saw and did), and the
//! nodes' log lines. The monitor's history stores the recorder's [`Changes`], and returns them after a restart.
//! An incident's *timeline* is the list of what happened during it, one [`TimelineEntry`] per line.
//!
//! Invariant: time that was not observed never counts as available. It counts as an outage only if the nodes' start
//! times prove one.
//!
//! Invariant: only the ledger's rules decide how ids are made and when records are reopened.

mod alerts;
pub mod availability;
mod blackout;
pub(crate) mod divergences;
mod ending;
mod impact;
pub(crate) mod listing;
mod log_capture;
mod naming;
pub mod outages;
mod recorder;
mod repairs;
#[cfg(test)]
mod tests;
pub mod told;

pub use alerts::{AlertingSetup, Coverage, IncidentAlerts};
pub use blackout::AbruptEnd;
pub use recorder::{Inputs, MAX_RECENT, Recorder};

use api::change::Change;
use api::cluster::LogLine;
use api::divergence::Divergence;
use availability::ServiceSpan;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use triage::account::Account;
use triage::changes;
use triage::evidence::alerting::Trigger;
use triage::evidence::cluster_view::ServiceState;
use triage::incident_log::Standing;
use triage::ledger::{Subject, new_id};
use triage::{Cause, ClusterView, FaultKind, Finding, Severity};

/// How much time before and after an incident is shown with it.
pub use triage::ledger::past::MARGIN;

/// The names that the log lines of the recovery daemon and of the monitor have instead of a node's name.
pub const DAEMON_LOG: &str = "recovery daemon";
pub const MONITOR_LOG: &str = "this monitor";

/// The most traces that a record keeps.
const MAX_TRACES: usize = 8;

/// An incident's state, or how it ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IncidentOutcome {
    /// It has not ended.
    Ongoing,
    /// The recovery daemon ended it.
    Repaired,
    /// The node ended it.
    SelfRepaired,
    /// Its cause went away, or an operator ended it.
    Resolved,
}

/// One cause, from its first sign to its end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct IncidentRecord {
    /// The incident's id, here and in the daemons' audits. The id never changes.
    pub id: String,
    /// The kind of the incident's cause.
    pub kind: FaultKind,
    /// Its cause. None if an earlier version of Holdfast found the incident.
    pub cause: Option<Cause>,
    /// What happened, and to which nodes.
    pub title: String,
    /// The last message to operators about this cause. None if no round has shown the cause, or if an earlier
    /// version of Holdfast found the incident.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<Account>,
    /// The nodes, sorted.
    pub nodes: Vec<String>,
    /// The highest severity that the incident has had.
    pub severity: Severity,
    /// When the first sign of the incident appeared.
    pub started_at: Timestamp,
    /// When the incident was confirmed.
    pub detected_at: Timestamp,
    /// When the incident ended. None while it is open.
    pub ended_at: Option<Timestamp>,
    pub outcome: IncidentOutcome,
    /// Whether its fault has gone away, but may still return. The ledger decides that, so a stored value is ignored.
    #[serde(skip_deserializing, skip_serializing_if = "std::ops::Not::not")]
    pub is_cooling: bool,
    #[serde(flatten)]
    pub impact: Impact,
    /// The evidence of the latest finding.
    pub evidence: Vec<String>,
    /// The line of `evidence` that says what a node's history lacks, if that keeps the incident from being repaired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_history: Option<String>,
    /// What changed shortly before the incident, with the changes on its own nodes first. They need not be its cause.
    #[serde(default)]
    pub changes: Vec<Change>,
    /// What an operator was told to do; none if no operator was needed.
    pub instruction: Option<String>,
    /// The incident's other ids in the daemons' audits: the ids of its repairs, and any id that a daemon gave the same
    /// incident independently.
    pub repair_ids: Vec<String>,
    /// The traces of its last repairs, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trace_ids: Vec<String>,
    /// The id of the drill that caused it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<String>,
    /// For a divergence, the data that differed. Each node saved its comparison before it was repaired.
    pub divergences: Vec<Divergence>,
    /// Who was told. None if an earlier version of Holdfast recorded the incident.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alerts: Option<IncidentAlerts>,
    /// The labels of the monitor's alerts about it, until their all-clear. A restarted monitor continues them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub escalations: Vec<api::page::Escalation>,
    /// What set off the last step of its repair. None if no daemon has taken a step, or if that daemon did not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Trigger>,
}

/// What clients lost in an incident.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Impact {
    /// How long no task was accepted because of the incident.
    pub seconds_without_writes: f64,
    /// For how long during the incident the monitor did not know whether tasks were accepted.
    pub unobserved_seconds: f64,
    /// A pause of writes shorter than this may have gone unnoticed. 0 if an earlier version made the record.
    pub resolution_seconds: f64,
    /// Submissions that nodes refused, by reason. A client's retry counts again.
    pub refusals: BTreeMap<String, u64>,
    /// Runs that were under way while no task was accepted.
    pub runs_delayed: BTreeSet<u64>,
    /// The start times of the most recent outages that were charged to the incident.
    pub outages: BTreeSet<Timestamp>,
}

impl IncidentRecord {
    /// An ongoing incident that was confirmed at `detected_at`.
    pub fn new(finding: &Finding, detected_at: Timestamp) -> Self {
        let mut record = IncidentRecord {
            id: new_id(finding, None, |_| true),
            kind: finding.kind,
            cause: None,
            title: String::new(),
            account: None,
            nodes: Vec::new(),
            severity: finding.severity,
            started_at: finding.since,
            detected_at,
            ended_at: None,
            outcome: IncidentOutcome::Ongoing,
            is_cooling: false,
            impact: Impact::default(),
            evidence: Vec::new(),
            missing_history: None,
            changes: Vec::new(),
            instruction: None,
            repair_ids: Vec::new(),
            trace_ids: Vec::new(),
            drill: None,
            divergences: Vec::new(),
            alerts: Some(IncidentAlerts::default()),
            escalations: Vec::new(),
            trigger: None,
        };
        record.update_from_finding(finding);
        record
    }

    /// The cause and the nodes by which the ledger recognizes the incident.
    fn subject(&self) -> Subject<'_> {
        Subject { project: self.project(), ..Subject::of_kind(self.kind, self.cause, &self.nodes) }
    }

    /// The project, if the incident is about one whose runs stay red.
    pub fn project(&self) -> Option<&str> {
        self.account.as_ref()?.project.as_deref()
    }

    /// Ends the incident at `at`, or at `detected_at` if that is later.
    pub fn end(&mut self, at: Timestamp, outcome: IncidentOutcome) {
        self.ended_at = Some(at.max(self.detected_at));
        self.outcome = outcome;
    }

    /// What the log says of the incident.
    pub fn standing(&self) -> Standing<'_> {
        Standing {
            id: &self.id,
            former_ids: &[],
            kind: self.kind.as_str(),
            title: &self.title,
            nodes: &self.nodes,
            severity: self.severity,
            alerts: self.escalations.len(),
            has_ended: self.ended_at.is_some(),
        }
    }

    /// Whether `id` is the record's own id or one of its `repair_ids`.
    pub fn has_id(&self, id: &str) -> bool {
        self.id == id || self.repair_ids.iter().any(|repair_id| repair_id == id)
    }

    /// Adds an id that a daemon has given to the incident or its repair, so that the record can be found by that id.
    fn add_id(&mut self, id: &str) {
        if !id.is_empty() && !self.has_id(id) {
            self.repair_ids.push(id.to_owned());
        }
    }

    /// Adds the changes that preceded the incident. It is called repeatedly, because a node that was down reports its
    /// changes late.
    fn add_preceding_changes(&mut self, view: &ClusterView) {
        // The search for changes takes a finding, so build one with the record's cause, nodes and start time.
        let cause = self.cause.unwrap_or(Cause::Unknown);
        let finding = Finding::first_seen(cause, self.nodes.clone(), Vec::new(), self.started_at);
        self.changes = changes::merge(&self.changes, &changes::before(view, &finding), &finding);
    }

    /// Adds the id of a trace, and drops the oldest ids beyond [`MAX_TRACES`].
    fn add_trace(&mut self, id: &String) {
        if !id.is_empty() && !self.trace_ids.contains(id) {
            self.trace_ids.push(id.clone());
            self.trace_ids.drain(..self.trace_ids.len().saturating_sub(MAX_TRACES));
        }
    }

    /// The start and the end of the time that the incident's charts and log lines cover.
    pub fn window(&self, now: Timestamp) -> (Timestamp, Timestamp) {
        (
            self.started_at - MARGIN,
            self.ended_at.map_or(now, |end| now.min(end + MARGIN)).max(self.started_at),
        )
    }
}

/// What a line of a timeline is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntryKind {
    /// The monitor or the daemon named the cause.
    Detection,
    /// A consequence of the cause was seen.
    Symptom,
    /// Writes stopped or resumed.
    Service,
    Election,
    /// A node went or came.
    Node,
    /// The daemon took a step, or held one back.
    Repair,
    /// A node repaired itself.
    SelfRepair,
    /// An operator was called for, or acted.
    Operator,
    /// Something was installed, edited or ordered.
    Change,
    /// An alert was sent or routed. Such a line is never stored, because earlier releases don't know this kind.
    Alert,
}

/// A line of a timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineEntry {
    pub at: Timestamp,
    /// The id of the line's incident. None if the line belongs to every incident that was open at that time.
    #[serde(skip)]
    pub incident: Option<String>,
    pub kind: EntryKind,
    pub text: String,
    /// The operator who did it, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The state that the service entered at this time, if the line reports a change of state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceState>,
    /// Whether the line reports that tasks are accepted but no worker fetches them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub work_stalled: bool,
    /// Whether the line reports a successful repair.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_repaired: bool,
    /// Whether the line reports the start or the end of a lasting order, such as a pause.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_order: bool,
}

impl TimelineEntry {
    /// A line for every incident of that time.
    pub fn new(at: Timestamp, kind: EntryKind, text: impl Into<String>) -> Self {
        TimelineEntry {
            at,
            incident: None,
            kind,
            text: text.into(),
            by: None,
            service: None,
            work_stalled: false,
            is_repaired: false,
            is_order: false,
        }
    }

    /// Assigns the line to this incident's timeline alone.
    fn for_incident(self, record: &IncidentRecord) -> Self {
        TimelineEntry { incident: Some(record.id.clone()), ..self }
    }
}

/// A line of a node's log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeLine {
    pub node: String,
    #[serde(flatten)]
    pub line: LogLine,
}

/// What the history must store after a round. At a start, the history returns its stored data in the same form.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// Each record replaces the stored record with the same id.
    pub records: Vec<Arc<IncidentRecord>>,
    /// Each span replaces the stored span with the same start time.
    pub spans: Vec<ServiceSpan>,
    /// New lines of timelines.
    pub entries: Vec<TimelineEntry>,
    /// New log lines.
    pub lines: Vec<NodeLine>,
}

/// An incident with everything that happened around it.
#[derive(Debug, Clone, Serialize)]
pub struct IncidentReport {
    #[serde(flatten)]
    pub record: IncidentRecord,
    /// The lines of the timeline, the oldest first.
    pub timeline: Vec<TimelineEntry>,
    /// The log lines from the time of the incident, the oldest first.
    pub logs: Vec<NodeLine>,
    /// Whether the middle of the timeline or of the log lines is left out.
    pub truncated: bool,
    /// Whether that applies to the timeline.
    #[serde(skip)]
    pub is_timeline_cut: bool,
}
