//! PURE. Turns holds into audit records. A *hold* is an operator's order that stops repairs: a pause, or the take-over of
//! one incident. An operator gives the order to one daemon, and the nodes relay it to the other daemons.
//!
//! Invariant: a take-over ends with its incident, whichever daemons are running by then.

use super::records::{cause_record, fresh_budget};
use super::retries::requested_kind;
use super::{Decision, Round, Tracker};
use crate::audit::incident_history::{IncidentHistory, NODE_PAUSE, covers, parse_key};
use crate::audit::record::{DAEMON, Phase, Record};
use crate::decide::plan::Plan;
use crate::observe::incidents::Incident;
use api::holds::{Holds, TakeOver, TakeOverState};
use api::name::{MAX_NODE_ID_BYTES, one_line};
use jiff::Timestamp;
use triage::{Cause, FaultKind};

/// How long a daemon waits before it ends the take-over of an incident that it never saw. Its detectors may still find it.
const UNSEEN_GRACE_MS: u64 = 120_000;

/// The audit's text for a take-over.
const TAKEN_OVER: &str = "an operator has taken over this fault";

/// An audit record that concerns the daemon as a whole, and no single plan.
pub(super) fn daemon_record(
    history: &IncidentHistory,
    at: Timestamp,
    phase: Phase,
    detail: impl Into<String>,
) -> Record {
    Record::new(at, DAEMON, phase, history.generation, detail)
}

/// The records that bring the daemon up to date with what the nodes relay.
pub fn adopt(history: &IncidentHistory, relayed: &Holds, at: Timestamp) -> Vec<Record> {
    let own = history.holds();
    let mut newest = own.clone();
    let now_ms = daemon_record(history, at, Phase::Config, "").at_ms();
    newest.merge(&relayed.clone().liftable(now_ms));

    let pause = (newest.pause != own.pause).then(|| {
        let detail = newest.pause.why.clone().unwrap_or_else(|| "resumed at another daemon".into());
        let on = Some(newest.pause.why.is_some());
        let pause_version = Some(newest.pause.version);
        Record { on, pause_version, ..daemon_record(history, at, Phase::Brake, detail) }
    });
    let changed = newest.take_overs.into_iter().filter(|take_over| !own.take_overs.contains(take_over));
    pause.into_iter().chain(changed.map(|take_over| take_over_record(history, at, take_over))).collect()
}

/// The record of a take-over's new state. Node pauses and requests for a retry are stored as take-overs too.
pub(super) fn take_over_record(history: &IncidentHistory, at: Timestamp, take_over: TakeOver) -> Record {
    let TakeOver { kind, nodes, by, state, .. } = &take_over;
    let nodes = nodes.join(", ");
    let is_retry = requested_kind(&take_over).is_some();
    let is_node_pause = kind == NODE_PAUSE;
    let detail = match state {
        TakeOverState::Withdrawn if is_retry => {
            format!("{by} asks the daemon of {nodes} for another attempt")
        }
        _ if is_retry && by.is_empty() => format!("the daemon of {nodes} is trying again"),
        _ if is_retry => format!("the daemon of {nodes} does not try again: {by}"),
        TakeOverState::Held if is_node_pause => format!("automatic repair of {nodes} is paused by {by}"),
        TakeOverState::Withdrawn if is_node_pause => format!("{by} has resumed automatic repair of {nodes}"),
        TakeOverState::Over if is_node_pause => format!("the pause of {nodes} has expired"),
        TakeOverState::Held => format!("{by} has taken over: {kind} {nodes}"),
        TakeOverState::Withdrawn => format!("{by} has handed back: {kind} {nodes}"),
        TakeOverState::Over => format!("the take-over has ended with its incident: {kind} {nodes}"),
    };
    Record { take_over: Some(take_over), ..daemon_record(history, at, Phase::Config, detail) }
}

/// The current entry in `holds` for the same kind and nodes as `written`.
pub(super) fn present_version<'a>(holds: &'a Holds, written: &TakeOver) -> Option<&'a TakeOver> {
    holds.take_overs.iter().find(|entry| entry.kind == written.kind && entry.nodes == written.nodes)
}

/// The order of another operator that has undone a take-over or a hand-back.
pub fn overruled_by<'a>(holds: &'a Holds, written: &TakeOver) -> Option<&'a TakeOver> {
    let present = present_version(holds, written)?;
    let agrees = match present.state {
        TakeOverState::Over => true,
        TakeOverState::Withdrawn => written.state == TakeOverState::Withdrawn,
        TakeOverState::Held => written.state == TakeOverState::Held && written.by == present.by,
    };
    (!agrees).then_some(present)
}

/// Why this plan is paused: for all nodes, or for a node that its incident or its step names.
pub(super) fn why_paused(history: &IncidentHistory, plan: &Plan) -> Option<String> {
    let is_named = |node: &String| {
        plan.incident.nodes.contains(node) || plan.step().is_some_and(|step| step.nodes().contains(&&**node))
    };
    history.brake.clone().or_else(|| {
        let (node, pause) = history.paused_nodes().find(|(node, _)| is_named(node))?;
        Some(format!("for {node}, by {}", pause.by))
    })
}

/// A pause or resume that outranks every earlier one.
pub fn pause(history: &IncidentHistory, at: Timestamp, on: bool, why: String, by: Option<String>) -> Record {
    let record = daemon_record(history, at, Phase::Brake, why);
    let pause_version = Some(history.pause_version.saturating_add(1).max(record.at_ms()));
    Record { on: Some(on), pause_version, by, ..record }
}

/// The next version of the take-over of an incident.
fn next_for_incident(history: &IncidentHistory, record: &Record, state: TakeOverState) -> Option<TakeOver> {
    Some(next_version(history, record, state, record.kind?.as_str(), record.nodes.clone()))
}

/// A take-over whose version is higher than every known one, so that it wins when daemons merge their holds.
/// The operator and the time come from `record`.
pub(super) fn next_version(
    history: &IncidentHistory,
    record: &Record,
    state: TakeOverState,
    kind: &str,
    nodes: Vec<String>,
) -> TakeOver {
    let newest = history.take_overs.iter().map(|known| known.version).max().unwrap_or(0);
    TakeOver {
        version: newest.saturating_add(1).max(record.at_ms()),
        state,
        kind: kind.to_owned(),
        nodes,
        by: one_line(record.by.as_deref().unwrap_or("an operator"), MAX_NODE_ID_BYTES),
    }
}

/// The records for an operator's take-over of the incident `id`. If the incident is not yet confirmed, they also open it.
pub fn take_over(
    history: &IncidentHistory,
    at: Timestamp,
    id: &str,
    (kind, cause, nodes): (FaultKind, Option<Cause>, Vec<String>),
    by: &str,
) -> Vec<Record> {
    let record = Record {
        kind: Some(kind),
        nodes,
        by: Some(by.to_owned()),
        id: id.to_owned(),
        ..daemon_record(history, at, Phase::Acknowledged, TAKEN_OVER)
    };
    let opening =
        (!history.open.contains_key(id)).then(|| Record { phase: Phase::Seen, cause, ..record.clone() });

    // Taking over a replaced cluster accepts the new one. An operator must do that at each daemon, so the order
    // is not passed on to the others.
    let take_over = if cause == Some(Cause::ClusterReplaced) {
        None
    } else {
        next_for_incident(history, &record, TakeOverState::Held)
    };
    opening.into_iter().chain([Record { take_over, ..record }]).collect()
}

/// The records of an operator who asks for another attempt, and so hands the incident back. None if it is not open.
pub fn retry(history: &IncidentHistory, at: Timestamp, id: &str, by: &str) -> Option<Vec<Record>> {
    let open = history.open.get(id)?;
    let detail = "an operator asked for another attempt: the count starts again";
    let fresh = fresh_budget(at, DAEMON, history.generation, open.kind, open.nodes.clone(), detail);
    let fresh = Record { by: Some(by.to_owned()), ..fresh };

    let withdrawn = next_for_incident(history, &fresh, TakeOverState::Withdrawn)?;
    let held = history.active_take_overs().filter(|held| covers(held, open.kind, &open.nodes));
    let handed_back =
        held.map(|held| TakeOver { kind: held.kind.clone(), nodes: held.nodes.clone(), ..withdrawn.clone() });
    Some(handed_back.map(|take_over| take_over_record(history, at, take_over)).chain([fresh]).collect())
}

/// The take-over, at any daemon, that this incident falls under.
pub(super) fn taken_over<'a>(history: &'a IncidentHistory, incident: &Incident) -> Option<&'a TakeOver> {
    if incident.cause == Cause::ClusterReplaced {
        return None;
    }
    history.active_take_overs().find(|held| covers(held, incident.kind, &incident.nodes))
}

/// The record that marks an incident of this daemon as taken over at another one.
pub(super) fn follow_take_over(round: &Round<'_>, plan: &Plan) -> Option<Record> {
    let is_marked = round.history.open.get(&plan.id).is_some_and(|open| open.acknowledged);
    if is_marked {
        return None;
    }

    let by = Some(taken_over(round.history, &plan.incident)?.by.clone());
    Some(Record { by, ..cause_record(round, plan, Phase::Acknowledged, TAKEN_OVER.into()) })
}

/// The value in `Tracker::unseen_since_ms` for an incident that this daemon has seen. Its take-over ends without a wait.
const WAS_SEEN: u64 = 0;

impl Tracker {
    /// Ends the take-overs whose incident is over.
    pub(super) fn end_take_overs(&mut self, round: &Round<'_>, decision: &mut Decision) {
        let observation = round.observation;
        let history = round.history;
        let before = std::mem::take(&mut self.unseen_since_ms);

        for held in history.active_take_overs() {
            let mut tracked = self.faults.keys().filter_map(|key| parse_key(key));
            let is_back = |node: &String| {
                observation.report_of(node).is_some()
                    || !observation.nodes.contains_key(node)
                    || history.non_members.contains(node)
            };
            if tracked.any(|(kind, nodes)| covers(held, kind, &nodes)) {
                self.unseen_since_ms.insert(held.clone(), WAS_SEEN);
                continue;
            }

            let was_open = history.open.values().any(|open| covers(held, open.kind, &open.nodes));
            let since_ms =
                if was_open { WAS_SEEN } else { before.get(held).copied().unwrap_or(observation.at_ms) };
            // While a node is still down, or no node reports, keep the take-over and restart the wait. Otherwise end the
            // take-over: at once if this daemon saw the incident, and after `UNSEEN_GRACE_MS` if it did not.
            if !held.nodes.iter().all(is_back) || observation.reports().next().is_none() {
                self.unseen_since_ms.extend((since_ms == WAS_SEEN).then(|| (held.clone(), WAS_SEEN)));
            } else if since_ms == WAS_SEEN || observation.at_ms.saturating_sub(since_ms) >= UNSEEN_GRACE_MS {
                let over = TakeOver { version: held.version + 1, state: TakeOverState::Over, ..held.clone() };
                decision.records.push(take_over_record(history, round.at, over));
            } else {
                self.unseen_since_ms.insert(held.clone(), since_ms);
            }
        }
    }
}
