//! Translates the texts of a recovery daemon up to release 0.2.0. Nodes of those releases relay only these texts, even
//! for a newer daemon.
//!
//! A *note* is what a daemon's check-in says about the repair of one incident. A daemon *guards* the nodes that it can
//! restart.

use super::titles::resembled_cause;
use crate::Cause;
use crate::evidence::daemon_api::Plan;
use api::check_in::DaemonFacts;
use api::repair::{Blocker, Explanation, HostCommand, Repair, Watchdog};
use api::service::{CheckIn, IncidentNote};
use api::witness::DaemonState;
use jiff::Timestamp;
use jiff::civil::Time;

const DAY_SECONDS: i64 = 86_400;

/// Derives a daemon's facts from a check-in that a node has relayed without facts, at about the time `now`.
pub(in crate::evidence) fn daemon_facts(
    check_in: &CheckIn,
    state: Option<&DaemonState>,
    now: Timestamp,
) -> DaemonFacts {
    let mut facts = DaemonFacts::default();
    facts.host.clone_from(&check_in.host);
    facts.repairs = check_in.notes.iter().map(|note| repair_from_note(note, &check_in.host, now)).collect();

    let Some(state) = state else { return facts };
    facts.guards.clone_from(&state.guards);

    // A note has no incident id, so the id comes from the daemon's incident with the same cause and nodes.
    for repair in &mut facts.repairs {
        let mut with_id =
            state.incidents.iter().chain(&state.suspected).filter(|incident| !incident.id.is_empty());
        let matching =
            with_id.find(|incident| incident.cause == repair.cause && incident.nodes == repair.nodes);
        repair.incident = matching.map(|incident| incident.id.clone());
    }

    // A start command is taken only from the daemon that guards the node. Other daemons repeat the command, but it does
    // not belong on their hosts.
    for incident in &state.incidents {
        if let [node] = &incident.nodes[..]
            && state.guards.contains(node)
            && let Some(command) = start_command(&incident.instruction)
        {
            facts.start_commands.insert(node.clone(), command.to_owned());
        }
    }
    facts
}

/// The command that an instruction gives for starting a node.
fn start_command(instruction: &str) -> Option<&str> {
    let (_, rest) = instruction.split_once(" with its old data, where it is deployed: `")?;
    Some(rest.split_once('`')?.0)
}

/// Translates a note of the daemon on `host`.
fn repair_from_note(note: &IncidentNote, host: &str, now: Timestamp) -> Repair {
    let mut repair = Repair::default();
    repair.cause.clone_from(&note.cause);
    repair.nodes.clone_from(&note.nodes);
    repair.in_hand = note.repairing;
    repair.blocker = (!note.repairing).then_some(Blocker::Other);

    repair.explanation = explanation(&note.status, now);
    repair.explanation.retry = note.retry.as_ref().map(|line| HostCommand::new(host, line));

    // `host_evidence` has two meanings. For these causes and unknown ones, it describes the process. For any other
    // cause, it is the daemon's refusal to restart the node.
    if matches!(Cause::parse(&note.cause), Some(Cause::CrashLoop | Cause::Cpu | Cause::Stopped) | None) {
        repair.host_evidence.clone_from(&note.host_evidence);
    } else if note.host_evidence.is_some() {
        repair.blocker = Some(Blocker::MightNotStart);
    }
    repair
}

/// Fills in the fields that an old daemon leaves out of a plan in `GET /api/plans`. `now` is about when the plan was
/// read.
pub fn plan(mut plan: Plan, now: Timestamp) -> Plan {
    if plan.cause.as_deref().and_then(Cause::parse).is_none() {
        plan.resembles = resembled_cause(&plan.kind, &plan.evidence);
    }
    if plan.explanation != Explanation::default() {
        return plan;
    }

    plan.explanation = explanation(&plan.why, now);
    // A reason may have several sentences. If the instruction is known, the reason is all the text before it.
    if let Some((reason, _)) = plan.why.split_once(&plan.instruction)
        && !reason.is_empty()
    {
        plan.explanation.reason = reason.trim_end_matches(['.', ' ']).to_owned();
        plan.explanation.advice = Some(without_watchdog(&plan.instruction));
    }
    plan
}

/// Splits the text with which a daemon has explained a repair into its parts. `now` is about when the text was written.
pub fn explanation(text: &str, now: Timestamp) -> Explanation {
    let mut parts = Explanation::default();
    parts.watchdog = watchdog(text, now);
    let text = without_watchdog(text);
    let mut rest = text.as_str();

    // The text is "reason. advice. last error. retry", and its optional parts are cut off from the end.
    if let Some((before, retry)) = rest.rsplit_once(". Once that is fixed, run on ")
        && let Some((host, line)) = retry.strip_suffix('`').and_then(|retry| retry.split_once(": `"))
    {
        parts.retry = Some(HostCommand::new(host, line));
        rest = before;
    }
    if let Some((before, error)) = rest.split_once(". Last error: ") {
        parts.last_error = Some(error.to_owned());
        rest = before;
    }

    let (reason, advice) = rest.split_once(". ").unwrap_or((rest, ""));
    parts.reason = reason.to_owned();
    parts.advise(advice)
}

/// The text before a warning of systemd's watchdog, the middle of that warning, and the text after it.
fn split_at_watchdog(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.rsplit_once("Beware: systemd's watchdog kills ")?;
    let (middle, after) = rest.split_once(
        " UTC. To prevent that, run `sudo systemctl service-watchdogs no` on its host, and later the same with `yes`",
    )?;
    Some((before, middle, after))
}

/// The text without its warning of systemd's watchdog.
fn without_watchdog(text: &str) -> String {
    let Some((before, _, after)) = split_at_watchdog(text) else { return text.to_owned() };
    let before = before.trim_end_matches(['.', ' ']);
    match after.trim_start_matches(['.', ' ']) {
        "" => before.to_owned(),
        after => format!("{before}. {after}"),
    }
}

/// Parses the warning that systemd's watchdog will kill a hung node, if the text has one.
pub(crate) fn watchdog(text: &str, now: Timestamp) -> Option<Watchdog> {
    let (_, middle, _) = split_at_watchdog(text)?;
    let (node, rest) = middle.rsplit_once(" once it has hung for ")?;
    let (limit_seconds, time) = rest.split_once(" s, by ")?;

    // The warning has no date, so the deadline is the nearest moment with its time of day.
    let second_of_day = time.parse::<Time>().ok()?.duration_since(Time::midnight()).as_secs();
    // The result is between 12 hours before and 12 hours after `now`.
    let ahead_seconds =
        (second_of_day - now.as_second() + DAY_SECONDS / 2).rem_euclid(DAY_SECONDS) - DAY_SECONDS / 2;
    let deadline = Timestamp::from_second(now.as_second() + ahead_seconds).ok()?;

    Some(Watchdog::new(node, limit_seconds.parse().ok()?, deadline))
}
