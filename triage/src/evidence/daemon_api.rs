//! PURE. The answers of the recovery daemon's API: its health, its plans and its audit records. The daemon writes these
//! types, and the monitor and the commands read them.
//!
//! A field that an earlier release does not send has its default.

use crate::Cause;
use crate::evidence::alerting::{AlertReceiver, AlertRecord, Trigger};
use crate::evidence::cluster_view::ServiceHealth;
use crate::evidence::released;
use crate::evidence::report::shorten;
use api::check_in::DaemonFacts;
use api::repair::Explanation;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The header in which a command names its user. The daemon records the name as unverified.
pub const OPERATOR_HEADER: &str = "holdfast-operator";

/// `GET /api/health`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DaemonHealth {
    /// `ok`, or `degraded` while `blind` is true, or `failing` while `halted` is set.
    #[serde(default)]
    pub status: String,
    /// The daemon's version.
    #[serde(default)]
    pub version: String,
    /// The number of the daemon's last round.
    #[serde(default)]
    pub generation: u64,
    /// The id under which the daemon checks in.
    #[serde(default)]
    pub id: String,
    /// Why repairs are paused.
    pub brake: Option<String>,
    /// The nodes whose repair is paused, each with the operator who paused it.
    #[serde(default)]
    pub paused_nodes: BTreeMap<String, String>,
    /// Each operator's pause that is in force. Releases up to 0.3.0 list none.
    #[serde(default)]
    pub pauses: Vec<api::repair_orders::Pause>,
    /// The ids of the nodes that the daemon watches. Releases up to 0.3.0 list none.
    #[serde(default)]
    pub node_ids: Vec<String>,
    /// Why nothing is repaired at all.
    pub halted: Option<String>,
    /// Whether the daemon's policy allows no repair, or the daemon is in a dry run.
    #[serde(default)]
    pub watches_only: bool,
    /// Why the daemon refused to reload its config. It would not start with that file either.
    pub config_fault: Option<String>,
    /// The daemon's conditions, and those of the nodes on its host that have no port.
    #[serde(default)]
    pub statements: Vec<api::condition::Statement>,
    /// Whether no node answers, and the daemon can't say why.
    #[serde(default)]
    pub blind: bool,
    /// Whether orders need a token.
    #[serde(default)]
    pub requires_token: bool,
    pub nodes: usize,
    pub nodes_reporting: usize,
    /// Nodes whose process the daemon can start; none before its first round.
    pub nodes_startable: Option<usize>,
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_round_at: Option<Timestamp>,
    /// The service that clients got in the daemon's last round.
    #[serde(default)]
    pub service: ServiceHealth,
    /// What is most likely to restore service; none if no operator is needed.
    pub next_step: Option<String>,
    pub cluster_id: Option<String>,
    /// Configured nodes that are not members.
    #[serde(default)]
    pub non_members: Vec<String>,
    /// Voters that are not in the daemon's config, and that no other daemon guards.
    #[serde(default)]
    pub unwatched: Vec<String>,
    /// The receivers of alerts that the daemon can't reach, each with the reason.
    #[serde(default)]
    pub unreached: BTreeMap<String, String>,
    /// The receivers of the daemon's alerts. None from an earlier release, which does not record its alerts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receivers: Option<Vec<AlertReceiver>>,
    /// The facts of its check-ins, which can be read here while no node answers. None from a dry run, a daemon that has
    /// stalled, or an earlier release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub facts: Option<DaemonFacts>,
}

/// `GET /api/plans`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Plans {
    pub plans: Vec<Plan>,
    /// The number of the daemon's last round.
    #[serde(default)]
    pub generation: u64,
}

/// What the daemon will do about an incident. Kinds, causes and states are strings, so that a reader can also show those
/// of a later release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Plan {
    pub id: String,
    /// The id of the incident. One incident may have several plans.
    pub incident: Option<String>,
    pub kind: String,
    pub cause: Option<String>,
    /// A guessed cause that supplies the plan's title if `cause` is missing or unknown.
    #[serde(skip)]
    pub resembles: Option<Cause>,
    pub nodes: Vec<String>,
    /// The incident's severity; an earlier release does not say.
    pub severity: Option<crate::Severity>,
    /// The steps of the repair. Each is an object with the step's name in `step`, and its target in `node`.
    pub steps: Vec<Value>,
    /// The state of the plan.
    pub standing: String,
    /// The gate that denies the plan's step; none while a step is under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gate: Option<String>,
    /// Why the plan is in the state `standing`: the text of `explanation`.
    pub why: String,
    /// The parts of `why`, as separate fields.
    pub explanation: Explanation,
    /// What an operator should do about the cause. In contrast, `why` and `explanation` describe what the daemon does.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub instruction: String,
    /// The next step of the plan, described for operators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_step: Option<String>,
    pub needs_operator: bool,
    pub can_retry: bool,
    /// Whether the node must be left running, because it might not start again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub must_not_restart: bool,
    /// Whether the cause is gone, and only its containment or the copy of a history is left.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_over: bool,
    /// Whether an operator has taken over the incident.
    pub acknowledged: bool,
    /// The operator who has taken over the incident; an earlier release does not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub taken_over_by: Option<String>,
    pub evidence: Vec<String>,
    /// The number of the round in which the plan was made.
    pub generation: u64,
    /// How long ago the daemon first saw the fault.
    pub age_ms: u64,
}

impl Plan {
    /// The operator who has taken over the incident.
    pub fn operator(&self) -> Option<&str> {
        let is_taken_over = self.acknowledged || self.gate.as_deref() == Some("acknowledged");
        is_taken_over.then(|| self.taken_over_by.as_deref().unwrap_or("an operator"))
    }

    /// What is wrong, in words.
    pub fn title(&self) -> String {
        let cause = self.cause.as_deref().and_then(Cause::parse).or(self.resembles);
        cause.map_or_else(|| self.kind.replace('_', " "), |cause| cause.title().to_owned())
    }
}

/// The most lines of evidence that are kept per record.
const SHOWN_EVIDENCE: usize = 8;

/// A record of `GET /api/audit`, as far as it is shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditRecord {
    /// The time, as the daemon wrote it.
    pub at: String,
    pub id: String,
    /// The incident's id; empty from an earlier release.
    pub incident: String,
    /// The trace of the repair; empty if none was exported.
    pub trace_id: String,
    /// The kind of fault.
    pub kind: String,
    /// The nodes it concerns.
    pub nodes: Vec<String>,
    /// Which phase of a repair.
    pub phase: String,
    pub outcome: String,
    /// For a record about a pause: true if repairs were paused, and false if they were resumed.
    pub on: Option<bool>,
    /// For an order to pause or resume: the new record of that operator's own pause. None from an earlier release.
    pub own_pause: Option<api::repair_orders::Pause>,
    /// The cause; empty from an earlier release.
    pub cause: String,
    /// A cause guessed from the kind and the evidence if `cause` is not a known one. It is used only for the title.
    pub resembles: Option<Cause>,
    /// Who gave the order.
    pub by: String,
    /// The id of the drill that caused the fault; empty for a real one.
    pub drill: String,
    pub detail: String,
    pub evidence: Vec<String>,
    /// Milliseconds from first sight to the end.
    pub took_ms: Option<u64>,
    /// What set off the step that the record announces; none from an earlier release.
    pub trigger: Option<Trigger>,
    /// What has happened to an alert, if the record is about one.
    pub alert: Option<AlertRecord>,
}

/// The field `key` as shortened text; empty if the field is missing.
fn text(value: &Value, key: &str, max_length: usize) -> String {
    match value.get(key) {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => shorten(text, max_length),
        Some(other) => shorten(&other.to_string(), max_length),
    }
}

/// The first strings of the list in the field `key`, each shortened.
fn texts(value: &Value, key: &str, max_items: usize, max_length: usize) -> Vec<String> {
    let list = value.get(key).and_then(Value::as_array).into_iter().flatten();
    list.filter_map(Value::as_str).take(max_items).map(|item| shorten(item, max_length)).collect()
}

/// The pause that an audit record stores for the operator who gave its order.
fn own_pause(record: &Value) -> Option<api::repair_orders::Pause> {
    let operator = record.get("by")?;
    let pauses = record.get("event")?.get("records")?.as_array()?;
    let own = pauses.iter().find(|pause| pause.get("by") == Some(operator))?;

    let mut pause = api::repair_orders::Pause::deserialize(own).ok()?;
    pause.why = shorten(&pause.why, 1_000);
    Some(pause)
}

impl AuditRecord {
    /// Reads the fields that are shown from a record's JSON. A missing field is left empty.
    pub fn read(value: &Value) -> Self {
        let mut record = AuditRecord {
            at: text(value, "at", 40),
            id: text(value, "id", 128),
            incident: text(value, "incident", 1_000),
            trace_id: text(value, "trace_id", 32),
            kind: text(value, "kind", 40),
            nodes: texts(value, "nodes", 16, 80),
            phase: text(value, "phase", 40),
            outcome: text(value, "outcome", 40),
            on: value.get("on").and_then(Value::as_bool),
            own_pause: own_pause(value),
            cause: text(value, "cause", 40),
            resembles: None,
            by: text(value, "by", 128),
            drill: text(value, "drill", 32),
            detail: text(value, "detail", 1_000),
            evidence: texts(value, "evidence", SHOWN_EVIDENCE, 300),
            took_ms: value.get("took_ms").and_then(Value::as_u64),
            trigger: Trigger::deserialize(&value["trigger"]).ok().map(Trigger::bounded),
            alert: AlertRecord::deserialize(&value["alert"]).ok().map(AlertRecord::bounded),
        };

        if Cause::parse(&record.cause).is_none() {
            record.resembles = released::resembled_cause(&record.kind, &record.evidence);
        }
        record
    }

    /// Reads the records of an answer, the oldest first.
    pub fn all(answer: &Value) -> Vec<Self> {
        answer["records"].as_array().into_iter().flatten().map(AuditRecord::read).collect()
    }

    pub fn time(&self) -> Option<Timestamp> {
        self.at.parse().ok()
    }

    /// Whether the record is about a fault, and not about the daemon itself.
    pub fn is_of_fault(&self) -> bool {
        !matches!(self.id.as_str(), "" | "daemon")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_is_missing_in_a_record_is_empty() {
        let record = AuditRecord::read(&json!({"at": "yesterday", "nodes": [1, "a"], "phase": "outcome"}));
        assert_eq!(record.nodes, ["a"]);
        assert!(record.time().is_none());
        assert_eq!(AuditRecord::read(&json!(7)).phase, "");
    }
}
