//! PURE. One line of the audit log.
//!
//! A *fault* is one kind of failure on one set of nodes. A *gate* is a check that can refuse a plan to repair it.

use crate::audit::incident_history::IncidentHistory;
use crate::decide::step::{Gate, Outcome, Step};
use api::holds::TakeOver;
use api::repair::Explanation;
use api::repair_orders::{Pauses, Retry};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use triage::evidence::alerting::{AlertRecord, Trigger};
use triage::{Cause, FaultKind};

/// What a record tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// A fault was seen for the first time.
    Seen,
    /// A plan was made and every gate let it through.
    Planned,
    /// A gate denied the plan; written when the gate or its reason changes.
    Denied,
    /// A step is about to be taken. Durable before the step.
    Intent,
    /// The step was taken, and `detail` has the answer.
    Taken,
    /// How a step or a fault has ended.
    Outcome,
    /// An operator is needed; written when the reason changes.
    NeedsPerson,
    /// The fault is gone, or its count of repair attempts is reset.
    Cleared,
    /// Automatic repair was paused or resumed.
    Brake,
    /// An operator took the fault over.
    Acknowledged,
    /// An [`Event`]. Releases up to 0.3.0 take a line with a new phase for damage, so all new records have this one.
    Config,
    /// Which cluster the daemon looks after from now on; `nodes` are configured, but not its members.
    Cluster,
    /// What the daemon remembers, at the head of a file.
    State,
    /// A phase that a later release has added.
    #[serde(other)]
    Unknown,
}

/// An order, or anything else that is no phase of a repair.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Event {
    /// These operators' pauses have begun or ended.
    Pauses(Pauses),
    /// The take-over of an incident has begun or ended.
    TakeOver(TakeOver),
    /// A request for a retry was made or answered.
    Retry(Retry),
    /// Maintenance has begun or ended.
    Maintenance,
    /// The config was read again.
    ConfigReload,
    /// A drill has begun.
    Drill,
    /// Something has happened to an alert.
    Alert,
    /// A fault belongs to an incident with another id from now on.
    IncidentId,
    /// A line of the audit log can't be read.
    AuditDamage,
    /// An event that a later release has added.
    #[serde(other)]
    Unknown,
}

/// One line of the audit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// When, on the daemon's clock.
    pub at: Timestamp,
    /// The id of the fault's plan, which stays the same until the fault ends. It is [`DAEMON`] if no fault is concerned.
    pub id: String,
    /// The id of its incident, which the monitor and the other daemons share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<FaultKind>,
    /// The exact cause; records of earlier releases have none.
    #[serde(default, skip_serializing_if = "is_left_out")]
    pub cause: Option<Cause>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// What this record tells.
    pub phase: Phase,
    /// What has happened, unless the phase says it all. Releases up to 0.3.0 neither write nor read this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<Event>,
    /// The number of the round whose observation the record is based on.
    pub generation: u64,
    pub detail: String,
    /// The content of `detail` as separate fields, if an operator is needed. Releases up to 0.2.0 wrote none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub explanation: Option<Explanation>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<String>,
    /// The step that is about to be taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<Step>,
    /// What set that step off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Trigger>,
    /// What has happened to an alert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alert: Option<Box<AlertRecord>>,
    /// The lease's epoch, if the daemon held it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The gate that denied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gate: Option<Gate>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Outcome>,
    /// Milliseconds from first sight to the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// Who gave the order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The id of the drill that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<String>,
    /// Whether repairs are paused from now on. In a `Cleared` record, true means that the budget is renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<bool>,
    /// The version of this pause or resume. Among all daemons, the highest version wins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_version: Option<u64>,
    /// When the pause in this record ends by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The cluster that this one was restored from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<String>,
    /// A take-over, the pauses of one node or a request for a retry, in the form that every release relays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub take_over: Option<TakeOver>,
    /// Whether the cluster is in maintenance from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<bool>,
    /// A hash of the unreadable lines that this record reports, so that they pause repairs only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// The trace of the incident's repair, as 32 hex digits; none if traces are not exported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
    /// What the daemon remembers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<Box<IncidentHistory>>,
}

/// The id of records that are about no fault.
pub const DAEMON: &str = "daemon";

/// Whether to omit the cause from a stored record. Release 0.1.1 does not know `AddressMismatch`. After a downgrade, it
/// would treat a line with that cause as damage, and pause all repairs.
pub(super) fn is_left_out(cause: &Option<Cause>) -> bool {
    matches!(cause, None | Some(Cause::AddressMismatch))
}

impl Record {
    /// A record with nothing but the essentials.
    pub fn new(at: Timestamp, id: &str, phase: Phase, generation: u64, detail: impl Into<String>) -> Self {
        Record {
            at,
            id: id.to_owned(),
            incident: None,
            kind: None,
            nodes: Vec::new(),
            phase,
            event: None,
            generation,
            detail: detail.into(),
            explanation: None,
            evidence: Vec::new(),
            step: None,
            trigger: None,
            alert: None,
            epoch: None,
            gate: None,
            outcome: None,
            took_ms: None,
            on: None,
            cause: None,
            by: None,
            drill: None,
            pause_version: None,
            until: None,
            cluster_id: None,
            restored_from: None,
            take_over: None,
            maintenance: None,
            damage: None,
            trace_id: None,
            state: None,
        }
    }

    /// A record of something that is no phase of a repair.
    pub fn of_event(
        at: Timestamp,
        id: &str,
        generation: u64,
        event: Event,
        detail: impl Into<String>,
    ) -> Self {
        Record { event: Some(event), ..Record::new(at, id, Phase::Config, generation, detail) }
    }

    /// Whether the record changes a pause, a take-over or a request for a retry.
    pub fn changes_orders(&self) -> bool {
        self.phase == Phase::Brake || self.take_over.is_some() || matches!(self.event, Some(Event::Pauses(_)))
    }

    /// Its time, Unix milliseconds.
    pub fn at_ms(&self) -> u64 {
        u64::try_from(self.at.as_millisecond()).unwrap_or(0)
    }
}
