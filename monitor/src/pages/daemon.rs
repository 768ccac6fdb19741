//! PURE. The recovery daemon as it is shown: what it did, what it would do, and how that answers a
//! finding.

use super::format::{capital, escape_path, moment};
use super::{Seen, words};
use crate::cluster_history::Case;
use jiff::{SignedDuration, Timestamp};
use monitor_observe::finding::title;
use monitor_observe::report::shorten;
use serde_json::Value;
use web::fragments::{ActionRow, Answer, Command, Fact, Mark, Moment, Recovery, Tone};

const PAUSED: &str = "Automatic repair is paused";
const NEEDS_YOU: &str = "Needs you: there is no automatic repair for this";
/// Evidence of one record or plan.
const SHOWN_EVIDENCE: usize = 8;
/// How much sooner than the monitor the daemon may see a fault and still mean the same one.
const SAME_FAULT_MARGIN: SignedDuration = SignedDuration::from_secs(60);

/// A record of the recovery daemon's audit, as far as it is shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditRecord {
    /// When, as it wrote it.
    pub at: String,
    /// The fault's id.
    pub id: String,
    /// The kind of fault.
    pub kind: String,
    /// The nodes it concerns.
    pub nodes: Vec<String>,
    /// Which phase of a repair.
    pub phase: String,
    /// How it ended.
    pub outcome: String,
    /// Whether the brake was put on (or taken off), where that is what it tells.
    pub on: Option<bool>,
    /// The gate that denied.
    pub gate: String,
    /// More about it.
    pub detail: String,
    /// What showed it.
    pub evidence: Vec<String>,
    /// Milliseconds from first sight to the end.
    pub took_ms: Option<u64>,
}

/// What the daemon would do about a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The fault's id.
    pub id: String,
    /// The kind of fault.
    pub kind: String,
    /// The nodes it concerns.
    pub nodes: Vec<String>,
    /// `allowed`, `denied` or `verifying`.
    pub standing: String,
    /// The gate that denies it.
    pub gate: String,
    /// Why it stands there.
    pub why: String,
    /// What it would do next; empty where that is nothing.
    pub next_step: String,
    /// True where it waits for an operator.
    pub needs_operator: bool,
    /// What shows the fault.
    pub evidence: Vec<String>,
    /// For how long it is known.
    pub age_ms: u64,
}

/// How the daemon stands.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standing {
    /// Why the brake is on.
    pub brake: Option<String>,
    /// Why nothing is repaired at all.
    pub halted: Option<String>,
    /// True where it sees nobody.
    pub blind: bool,
    /// Nodes that reported to it, of how many.
    pub nodes: (u64, u64),
    /// When its last round ended, as it wrote it.
    pub last_round_at: String,
    /// Its version.
    pub version: String,
}

/// All of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Daemon {
    /// Its last records, the latest first.
    pub records: Vec<AuditRecord>,
    /// What it would do now, or why that is not known.
    pub plans: Result<Vec<Plan>, String>,
    /// How it stands, or why that is not known.
    pub standing: Result<Standing, String>,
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
            gate: text(value, "gate", 40),
            detail: text(value, "detail", 300),
            evidence: texts(value, "evidence", SHOWN_EVIDENCE, 300),
            took_ms: value.get("took_ms").and_then(Value::as_u64),
        }
    }

    pub(super) fn time(&self) -> Option<Timestamp> {
        self.at.parse().ok()
    }
}

impl AuditRecord {
    /// False where it is about the daemon itself.
    pub(super) fn is_of_fault(&self) -> bool {
        !matches!(self.id.as_str(), "" | "daemon")
    }
}

impl Plan {
    /// Takes from a plan what is shown.
    pub fn read(value: &Value) -> Self {
        Plan {
            id: text(value, "id", 128),
            kind: text(value, "kind", 40),
            nodes: texts(value, "nodes", 16, 80),
            standing: text(value, "standing", 40),
            gate: text(value, "gate", 40),
            why: text(value, "why", 300),
            next_step: capital(&text(value, "next_step", 200)),
            needs_operator: value.get("needs_operator").and_then(Value::as_bool).unwrap_or(false),
            evidence: texts(value, "evidence", SHOWN_EVIDENCE, 300),
            age_ms: value.get("age_ms").and_then(Value::as_u64).unwrap_or(0),
        }
    }
}

impl Standing {
    /// Takes from the daemon's health what is shown.
    pub fn read(value: &Value) -> Self {
        let some = |key| Some(text(value, key, 200)).filter(|t| !t.is_empty());
        let number = |key: &str| value.get(key).and_then(Value::as_u64).unwrap_or(0);
        Standing {
            brake: some("brake"),
            halted: some("halted"),
            blind: value.get("blind").and_then(Value::as_bool).unwrap_or(false),
            nodes: (number("nodes_reporting"), number("nodes")),
            last_round_at: text(value, "last_round_at", 40),
            version: text(value, "version", 40),
        }
    }
}

pub(super) fn case_href(id: &str) -> String {
    match id {
        "" | "daemon" => String::new(),
        id => format!("/recovery/{}", escape_path(id)),
    }
}

pub(super) fn phase(record: &AuditRecord) -> Mark {
    let tone = match (record.phase.as_str(), record.outcome.as_str()) {
        ("outcome", "repaired" | "gone") | ("cleared", _) => Tone::Good,
        ("outcome", "failed") | ("needs_person", _) => Tone::Bad,
        ("brake", _) if record.on == Some(false) => Tone::Good,
        ("denied" | "brake", _) => Tone::Warn,
        _ => Tone::Idle,
    };
    let text = match (record.phase.as_str(), record.on) {
        ("brake", Some(false)) => "Automatic repair resumed".to_owned(),
        ("brake", _) => PAUSED.to_owned(),
        ("denied", _) => held_back(&record.gate),
        ("needs_person", _) if matches!(record.gate.as_str(), "" | "policy") => NEEDS_YOU.to_owned(),
        ("needs_person", _) => format!("Needs you ({})", words(&record.gate)),
        (phase, _) => words(if record.outcome.is_empty() { phase } else { &record.outcome }),
    };
    Mark::new(tone, text)
}

/// When a record was written, as far as it says so.
pub(super) fn written(record: &AuditRecord, now: Timestamp) -> Moment {
    match record.time() {
        Some(at) => moment(at, now),
        None => Moment { iso: String::new(), text: record.at.clone() },
    }
}

pub(super) fn action(record: &AuditRecord, now: Timestamp) -> ActionRow {
    ActionRow {
        at: written(record, now),
        kind: match record.kind.as_str() {
            "" => "the daemon itself".into(),
            kind => title(kind, &record.evidence),
        },
        nodes: record.nodes.join(", "),
        phase: phase(record),
        detail: reason(&record.detail).to_owned(),
        evidence: record.evidence.clone(),
    }
}

/// Why nothing is repaired, by the gate of the daemon's policy.
pub(super) fn held_back(gate: &str) -> String {
    match gate {
        "" => "waiting".to_owned(),
        "brake" => PAUSED.to_owned(),
        "policy" => NEEDS_YOU.to_owned(),
        gate => format!("waiting ({})", words(gate)),
    }
}

/// The reason as an operator gave it: that repair is paused, the words beside it say.
pub(super) fn reason(why: &str) -> &str {
    why.strip_prefix("automatic repair is paused: ").unwrap_or(why)
}

pub(super) fn plan_mark(plan: &Plan) -> Mark {
    match plan.standing.as_str() {
        _ if plan.needs_operator && plan.gate != "brake" => Mark::new(Tone::Bad, "needs you"),
        "allowed" => Mark::new(Tone::Good, "under way"),
        "verifying" => Mark::new(Tone::Good, "done, being verified"),
        "denied" => Mark::new(Tone::Warn, held_back(&plan.gate)),
        other => Mark::new(Tone::Idle, words(other)),
    }
}

/// The daemon itself; what it did about faults is told by incidents.
pub(super) fn recovery(seen: &Seen) -> Recovery {
    let now = seen.snapshot.at;
    let unheard = |url, mark| Recovery { url, mark, brake: None, facts: vec![], rows: vec![] };
    let (url, daemon) = match &seen.audit {
        None if seen.has_recovery => return unheard(None, Mark::new(Tone::Idle, "not asked yet")),
        None => return unheard(None, Mark::new(Tone::Idle, "no recovery daemon was named (--recovery)")),
        Some(AuditFeed { url, outcome: Err(why) }) => {
            let text = format!("does not answer, so what it does is not known: {why}");
            return unheard(Some(url.clone()), Mark::new(Tone::Warn, text));
        }
        Some(AuditFeed { url, outcome: Ok(daemon) }) => (url, daemon),
    };
    let (mark, brake, facts) = standing(daemon, now);
    let of_itself = daemon.records.iter().filter(|record| !record.is_of_fault());
    let rows = of_itself.map(|record| action(record, now)).collect();
    Recovery { url: Some(url.clone()), mark, brake, facts, rows }
}

/// That an operator has paused automatic repair, and why.
pub(super) fn paused_repair(seen: &Seen) -> Option<String> {
    let daemon = seen.audit.as_ref()?.outcome.as_ref().ok()?;
    let why = daemon.standing.as_ref().ok()?.brake.as_ref()?;
    Some(format!("{PAUSED}: {why}"))
}

/// The command that lets the daemon repair again.
pub(super) fn resume(seen: &Seen) -> Option<Command> {
    let url = &seen.audit.as_ref()?.url;
    let address = url.split_once("://").map_or(url.as_str(), |(_, address)| address);
    let text = format!("holdfast repair resume --recovery {}", address.trim_end_matches('/'));
    Some(Command { name: "To resume it".into(), text })
}

fn standing(daemon: &Daemon, now: Timestamp) -> (Mark, Option<Mark>, Vec<Fact>) {
    let standing = match &daemon.standing {
        Ok(standing) => standing,
        Err(why) => {
            return (Mark::new(Tone::Warn, format!("answers, but not its health: {why}")), None, vec![]);
        }
    };
    let mark = match (&standing.halted, standing.blind) {
        (Some(why), _) => Mark::new(Tone::Bad, format!("repairs nothing: {why}")),
        (None, true) => Mark::new(Tone::Warn, "sees too little to act"),
        (None, false) if daemon.records.is_empty() => {
            Mark::new(Tone::Good, "the daemon answers, nothing in its audit")
        }
        (None, false) => Mark::new(Tone::Good, "the daemon answers"),
    };
    let brake = match &standing.brake {
        Some(why) => Mark::new(Tone::Warn, format!("{PAUSED}: {why}")),
        None => Mark::new(Tone::Good, "automatic repair is on"),
    };
    let fact = |name: &str, value: String| Fact { name: name.into(), value };
    let mut facts = vec![fact("It sees", format!("{} of {} nodes", standing.nodes.0, standing.nodes.1))];
    if let Ok(at) = standing.last_round_at.parse() {
        facts.push(fact("Last round", moment(at, now).text));
    }
    facts.push(fact("Version", standing.version.clone()));
    (mark, Some(brake), facts)
}

/// The same fault in the daemon's words: its kind, on one of its nodes (none of them named: any).
pub(super) fn concerns(kind: &str, nodes: &[String], case: &Case) -> bool {
    let own = &case.finding.nodes;
    kind == case.finding.kind.as_str()
        && (own.is_empty() || nodes.is_empty() || nodes.iter().any(|node| own.contains(node)))
}

/// True where a record was written about that finding.
pub(super) fn is_on(record: &AuditRecord, case: &Case) -> bool {
    let from = case.finding.since.checked_sub(SAME_FAULT_MARGIN).unwrap_or(case.finding.since);
    let until = case.until.and_then(|at| at.checked_add(SAME_FAULT_MARGIN).ok());
    let in_time = |at: Timestamp| at >= from && until.is_none_or(|until| at <= until);
    concerns(&record.kind, &record.nodes, case) && record.time().is_some_and(in_time)
}

/// In a line or two: what the daemon would do about a finding, and what it did last.
pub(super) fn answers(seen: &Seen, case: &Case) -> Vec<Answer> {
    let Some(AuditFeed { outcome: Ok(daemon), .. }) = &seen.audit else { return vec![] };
    let plans = daemon.plans.iter().flatten().filter(|p| concerns(&p.kind, &p.nodes, case));
    let plans: Vec<&Plan> = plans.filter(|_| case.until.is_none()).take(3).collect();
    let mut answers: Vec<Answer> = plans.iter().map(|plan| answer(plan)).collect();
    let is_told = |r: &&AuditRecord| !matches!(r.phase.as_str(), "seen" | "planned") && is_on(r, case);
    // That the same gate still holds it back, the plan says.
    let is_new = |last: &&AuditRecord| {
        !matches!(last.phase.as_str(), "denied" | "needs_person") || plans.iter().all(|p| p.gate != last.gate)
    };
    if let Some(last) = daemon.records.iter().find(is_told).filter(is_new) {
        let mark = phase(last);
        let mark = Mark::new(mark.tone, format!("Last: {}", mark.text));
        answers.push(Answer { mark, text: reason(&last.detail).to_owned(), href: case_href(&last.id) });
    }
    answers
}

fn answer(plan: &Plan) -> Answer {
    let why = if plan.gate == "brake" { "" } else { reason(&plan.why) };
    let text = match (plan.next_step.as_str(), why) {
        ("", why) => why.to_owned(),
        (step, why) if why.is_empty() || why.eq_ignore_ascii_case(step) => format!("Next step: {step}"),
        (step, why) => format!("Next step: {step} ({why})"),
    };
    let mark = plan_mark(plan);
    let mark = Mark::new(mark.tone, capital(&mark.text));
    Answer { mark, text, href: case_href(&plan.id) }
}

/// Why there is nothing from the daemon on a finding.
pub(super) fn silence(seen: &Seen) -> String {
    match &seen.audit {
        None if !seen.has_recovery => {
            "This monitor was started without the address of a recovery daemon (--recovery).".into()
        }
        None => "The recovery daemon was not asked yet.".into(),
        Some(AuditFeed { outcome: Err(why), .. }) => format!("The recovery daemon does not answer: {why}."),
        Some(_) => "The recovery daemon wrote nothing about it.".into(),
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
        assert_eq!(action(&record, Timestamp::UNIX_EPOCH).at.text, "yesterday");
        assert_eq!(AuditRecord::read(&json!(7)).phase, "");
    }
}
