//! PURE. What the recovery daemon says of itself, and how that is shown.

use super::{PageModel, button};
use jiff::Timestamp;
use monitor_observe::daemon_api::{DaemonHealth, Plan};
use monitor_observe::report::shorten;
use serde_json::Value;
use web::fragments::{Command, Mark, Recovery, Tone};

const PAUSED: &str = "Automatic repair is paused";
/// Evidence of one record or plan.
const SHOWN_EVIDENCE: usize = 8;

/// A record of the recovery daemon's audit, as far as it is shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditRecord {
    /// When, as it wrote it.
    pub at: String,
    pub id: String,
    /// The kind of fault.
    pub kind: String,
    /// The nodes it concerns.
    pub nodes: Vec<String>,
    /// Which phase of a repair.
    pub phase: String,
    pub outcome: String,
    /// Whether the brake was put on or taken off, if the record is about the brake.
    pub on: Option<bool>,
    /// The cause; empty from an earlier release.
    pub cause: String,
    /// Who gave the order.
    pub by: String,
    pub detail: String,
    pub evidence: Vec<String>,
    /// Milliseconds from first sight to the end.
    pub took_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Daemon {
    /// Its last records, the latest first.
    pub records: Vec<AuditRecord>,
    /// What it would do now, or why that is not known.
    pub plans: Result<Vec<Plan>, String>,
    /// Its status, or why that is unknown.
    pub standing: Result<DaemonHealth, String>,
}

/// What the daemon said last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditFeed {
    /// Where the daemon is.
    pub url: String,
    /// What it said, or why it said nothing.
    pub outcome: Result<Daemon, String>,
}

fn text(value: &Value, key: &str, most: usize) -> String {
    match value.get(key) {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => shorten(text, most),
        Some(other) => shorten(&other.to_string(), most),
    }
}

fn texts(value: &Value, key: &str, most: usize, each: usize) -> Vec<String> {
    let list = value.get(key).and_then(Value::as_array).into_iter().flatten();
    list.filter_map(Value::as_str).take(most).map(|t| shorten(t, each)).collect()
}

impl AuditRecord {
    /// Takes from a record what is shown; what is missing is empty.
    pub fn read(value: &Value) -> Self {
        AuditRecord {
            at: text(value, "at", 40),
            id: text(value, "id", 128),
            kind: text(value, "kind", 40),
            nodes: texts(value, "nodes", 16, 80),
            phase: text(value, "phase", 40),
            outcome: text(value, "outcome", 40),
            on: value.get("on").and_then(Value::as_bool),
            cause: text(value, "cause", 40),
            by: text(value, "by", 128),
            detail: text(value, "detail", 1_000),
            evidence: texts(value, "evidence", SHOWN_EVIDENCE, 300),
            took_ms: value.get("took_ms").and_then(Value::as_u64),
        }
    }

    pub(crate) fn time(&self) -> Option<Timestamp> {
        self.at.parse().ok()
    }

    /// False if it is about the daemon itself.
    pub(crate) fn is_of_fault(&self) -> bool {
        !matches!(self.id.as_str(), "" | "daemon")
    }
}

/// The command that lets the daemon repair again.
pub(super) fn resume(seen: &PageModel) -> Option<Command> {
    let url = &seen.audit.as_ref()?.url;
    let address = url.split_once("://").map_or(url.as_str(), |(_, address)| address);
    let text =
        format!("holdfast repair resume --recovery {}", program::shell_word(address.trim_end_matches('/')));
    Some(Command { name: "To resume it".into(), text })
}

/// That an operator has paused automatic repair, and why.
pub(super) fn paused_repair(seen: &PageModel) -> Option<String> {
    let why = match seen.daemon().and_then(|daemon| daemon.standing.as_ref().ok()) {
        Some(standing) => standing.brake.as_ref(),
        None => seen.snapshot.live_daemons().into_iter().map(|daemon| &daemon.pause).max()?.why.as_ref(),
    };
    why.map(|why| format!("{PAUSED}: {}", shorten(why, 200)))
}

/// Whether anything repairs the cluster, and what an operator can do to the cluster as a whole.
pub(super) fn recovery(seen: &PageModel) -> Recovery {
    let standing = seen.daemon().and_then(|daemon| daemon.standing.as_ref().ok());
    let hosts: Vec<&str> =
        seen.snapshot.live_daemons().into_iter().map(|daemon| daemon.host.as_str()).collect();
    let is_paused = paused_repair(seen).is_some();
    let unguarded = seen.findings.iter().find(|finding| finding.cause == monitor_observe::Cause::Unguarded);
    let mark = match standing {
        Some(DaemonHealth { halted: Some(why), .. }) => {
            Mark::new(Tone::Bad, format!("The recovery daemon repairs nothing: {}", shorten(why, 200)))
        }
        Some(DaemonHealth { blind: true, .. }) => {
            Mark::new(Tone::Warn, "The recovery daemon reaches no node")
        }
        _ if is_paused => Mark::new(Tone::Warn, PAUSED),
        Some(DaemonHealth { nodes_startable: Some(0), .. }) => Mark::new(
            Tone::Warn,
            "The recovery daemon can restart no node (recovery --check-config says why)",
        ),
        _ if let Some(finding) = unguarded => {
            Mark::new(Tone::Warn, format!("No recovery daemon is watching {}", finding.nodes.join(", ")))
        }
        None if hosts.is_empty() => Mark::new(Tone::Warn, "No recovery daemon is in sight"),
        _ => Mark::new(Tone::Good, "The recovery daemon is watching"),
    };
    let detail = match (&seen.audit, standing) {
        (Some(AuditFeed { url, outcome: Err(why) }), _) => format!("{url} does not answer: {why}"),
        (_, Some(DaemonHealth { nodes_reporting: reporting, nodes: all, .. })) => {
            format!("it hears {reporting} of {all} nodes")
        }
        _ if seen.has_recovery => String::new(),
        _ => "no recovery daemon was named (--recovery), so its audit is not shown".into(),
    };
    let mut actions = Vec::from_iter(
        standing.map(|_| if is_paused { ("Resume repairs", "resume") } else { ("Pause repairs", "pause") }),
    );
    if let Some((_, leader)) = seen.snapshot.acting_leader() {
        actions.extend((leader.status.voters.len() > 1).then_some(("Transfer leadership", "transfer")));
        actions.push(("Verify", "verify"));
        actions.push(if leader.status.maintenance.enabled {
            ("End maintenance", "end-maintenance")
        } else {
            ("Start maintenance", "start-maintenance")
        });
    }
    Recovery {
        mark,
        detail,
        buttons: actions.into_iter().map(|(label, action)| button(label, action, "", "")).collect(),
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
