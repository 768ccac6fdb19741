//! PURE. Turns holds into audit records. A *hold* is an operator's order that stops repairs: a pause, or the take-over of
//! one incident. An operator gives the order to one daemon, and the nodes relay it to the other daemons.
//!
//! Every change of a hold has a version, and the highest version wins. A take-over is `Held` while the operator works on
//! the incident. It is `Withdrawn` once the operator *hands the incident back* to the daemons, and `Over` once the
//! incident has ended.
//!
//! Invariant: a take-over ends with its incident, whichever daemons are running by then.

use super::pauses::{self, PauseOrder};
use super::records::{cause_record, fresh_budget};
use super::{Decision, Round, Tracker, retries};
use crate::audit::incident_history::{IncidentHistory, covers, parse_key};
use crate::audit::record::{DAEMON, Event, Phase, Record};
use crate::decide::plan::Plan;
use crate::observe::incidents::Incident;
use api::holds::{Holds, TakeOver, TakeOverState};
use api::name::{MAX_NODE_ID_BYTES, one_line};
use api::repair_orders::Pauses;
use api::repair_orders::released_form::{Entry, read_entry};
use jiff::Timestamp;
use serde::Deserialize;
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

/// The orders that a node relays, in its answer to a check-in or in its file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Relayed {
    #[serde(flatten)]
    pub holds: Holds,
    /// Empty if the node runs an earlier release.
    #[serde(default)]
    pub pauses: Pauses,
}

impl From<Holds> for Relayed {
    fn from(holds: Holds) -> Relayed {
        Relayed { holds, pauses: Pauses::default() }
    }
}

impl Relayed {
    /// Adds whatever is newer in `other`, except for versions so high that no later order could outrank them.
    pub fn merge(&mut self, other: Relayed, now_ms: u64) {
        self.holds.merge(&other.holds.liftable(now_ms));
        if self.pauses != other.pauses {
            self.pauses.merge(&other.pauses.sanitized(now_ms));
        }
    }
}

/// The records that bring the daemon up to date with the orders that the nodes relay.
pub fn adopt(history: &IncidentHistory, relayed: &Relayed, at: Timestamp) -> Vec<Record> {
    let now_ms = u64::try_from(at.as_millisecond()).unwrap_or(0);
    let mut newest = Relayed::from(history.holds());
    newest.merge(relayed.clone(), now_ms);

    let mut records = pauses::adopt(history, &newest.holds, &newest.pauses, at);
    for entry in newest.holds.take_overs.iter().filter(|entry| !history.take_overs.contains(entry)) {
        match read_entry(entry) {
            Entry::TakeOver(take_over) => records.push(take_over_record(history, at, take_over.clone())),
            // Store the entry unchanged, or it would be new again in the next round.
            Entry::Retry(retry) => {
                records
                    .push(Record { take_over: Some(entry.clone()), ..retries::record(history, at, retry) });
            }
            Entry::NodePause(_) => {}
        }
    }
    records
}

/// The record of a take-over's new state.
fn take_over_record(history: &IncidentHistory, at: Timestamp, take_over: TakeOver) -> Record {
    let detail = describe_take_over(&take_over);
    let event = Event::TakeOver(take_over.clone());
    Record { take_over: Some(take_over), ..Record::of_event(at, DAEMON, history.generation, event, detail) }
}

fn describe_take_over(take_over: &TakeOver) -> String {
    let TakeOver { kind, by, .. } = take_over;
    let nodes = take_over.nodes.join(", ");
    match take_over.state {
        TakeOverState::Held => format!("{by} has taken over: {kind} {nodes}"),
        TakeOverState::Withdrawn => format!("{by} has handed back: {kind} {nodes}"),
        TakeOverState::Over => format!("the take-over has ended with its incident: {kind} {nodes}"),
    }
}

/// The entry in `holds` that has the same kind and nodes as `take_over`, whatever its version.
fn present_version<'a>(holds: &'a Holds, take_over: &TakeOver) -> Option<&'a TakeOver> {
    holds.take_overs.iter().find(|entry| entry.kind == take_over.kind && entry.nodes == take_over.nodes)
}

/// Given a take-over or a hand-back that this daemon has `written`, returns the entry in `holds` that contradicts it.
/// Such an entry comes from another operator's order.
pub fn overruled_by<'a>(holds: &'a Holds, written: &TakeOver) -> Option<&'a TakeOver> {
    let present = present_version(holds, written)?;
    let agrees = match present.state {
        // The end of the incident contradicts no order.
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
        let node = history.paused_nodes().find(|node| is_named(node))?;
        Some(format!(
            "for {node}, by {}",
            pauses::describe(&history.pauses_of(Some(node.as_str())).in_force())
        ))
    })
}

/// The record that pauses (`on`) or resumes the repairs of all nodes, without a time limit.
pub fn pause(history: &IncidentHistory, at: Timestamp, on: bool, why: String, by: Option<String>) -> Record {
    PauseOrder { on, why, by, ..PauseOrder::default() }.record(history, at)
}

/// The next version of the take-over of the fault that `record` is about. Returns `None` if it is about no fault.
fn next_for_incident(history: &IncidentHistory, record: &Record, state: TakeOverState) -> Option<TakeOver> {
    Some(TakeOver {
        version: next_version(history, record.at),
        state,
        kind: record.kind?.as_str().to_owned(),
        nodes: record.nodes.clone(),
        by: one_line(record.by.as_deref().unwrap_or("an operator"), MAX_NODE_ID_BYTES),
    })
}

/// A version for a take-over or a retry that is higher than every known one, so that it wins when daemons merge them.
pub(super) fn next_version(history: &IncidentHistory, at: Timestamp) -> u64 {
    let newest = history.take_overs.iter().map(|known| known.version).max().unwrap_or(0);
    newest.saturating_add(1).max(u64::try_from(at.as_millisecond()).unwrap_or(0))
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

    let mut records = Vec::new();
    if !history.open.contains_key(id) {
        records.push(Record { phase: Phase::Seen, cause, ..record.clone() });
    }

    // Taking over a replaced cluster accepts the new one. An operator must do that at each daemon, so the order
    // is not passed on to the others.
    let take_over = if cause == Some(Cause::ClusterReplaced) {
        None
    } else {
        next_for_incident(history, &record, TakeOverState::Held)
    };
    let event = take_over.clone().map(Event::TakeOver);
    records.push(Record { take_over, event, ..record });
    records
}

/// The records for an operator who asks for another attempt at the plan `id`. They hand the incident back, and reset its
/// count of attempts. Returns `None` if the plan is not open.
pub fn retry(history: &IncidentHistory, at: Timestamp, id: &str, by: &str) -> Option<Vec<Record>> {
    let open = history.open.get(id)?;
    let detail = "an operator asked for another attempt: the count starts again";
    let mut reset = fresh_budget(at, DAEMON, history.generation, open.kind, open.nodes.clone(), detail);
    reset.by = Some(by.to_owned());

    // A take-over that covers this fault may name another kind, or more nodes. Its hand-back must name the same ones
    // to replace it. So the template supplies only the version, the state and the operator.
    let template = next_for_incident(history, &reset, TakeOverState::Withdrawn)?;
    let mut records = Vec::new();
    for held in history.active_take_overs().filter(|held| covers(held, open.kind, &open.nodes)) {
        let hand_back = TakeOver { kind: held.kind.clone(), nodes: held.nodes.clone(), ..template.clone() };
        records.push(take_over_record(history, at, hand_back));
    }
    records.push(reset);
    Some(records)
}

/// The take-over, at any daemon, that this incident falls under.
pub(super) fn taken_over<'a>(history: &'a IncidentHistory, incident: &Incident) -> Option<&'a TakeOver> {
    // A replaced cluster must be accepted at each daemon, so a relayed take-over does not count for it.
    if incident.cause == Cause::ClusterReplaced {
        return None;
    }
    history.active_take_overs().find(|held| covers(held, incident.kind, &incident.nodes))
}

/// The record that marks the plan as taken over, if an operator gave that order to another daemon.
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
    ///
    /// If this daemon has seen the incident, the take-over ends as soon as the incident does. If it has not, the incident
    /// may be one that only another daemon has found so far. The daemon then waits for `UNSEEN_GRACE_MS`.
    pub(super) fn end_take_overs(&mut self, round: &Round<'_>, decision: &mut Decision) {
        let history = round.history;
        let now_ms = round.observation.at_ms;
        // The loop fills the map anew. A take-over that gets no entry begins its wait again in the next round.
        let earlier_waits = std::mem::take(&mut self.unseen_since_ms);

        for held in history.active_take_overs() {
            if self.tracks_fault_covered_by(held) {
                self.unseen_since_ms.insert(held.clone(), WAS_SEEN);
                continue;
            }

            let was_open = history.open.values().any(|open| covers(held, open.kind, &open.nodes));
            let unseen_since_ms =
                if was_open { WAS_SEEN } else { earlier_waits.get(held).copied().unwrap_or(now_ms) };
            let was_seen = unseen_since_ms == WAS_SEEN;

            if !are_nodes_back(round, held) {
                // The incident may still last. Drop the wait, but remember whether the incident was seen.
                if was_seen {
                    self.unseen_since_ms.insert(held.clone(), WAS_SEEN);
                }
                continue;
            }

            if was_seen || now_ms.saturating_sub(unseen_since_ms) >= UNSEEN_GRACE_MS {
                let over = TakeOver { version: held.version + 1, state: TakeOverState::Over, ..held.clone() };
                decision.records.push(take_over_record(history, round.at, over));
            } else {
                self.unseen_since_ms.insert(held.clone(), unseen_since_ms);
            }
        }
    }

    fn tracks_fault_covered_by(&self, take_over: &TakeOver) -> bool {
        let mut faults = self.faults.keys().filter_map(|key| parse_key(key));
        faults.any(|(kind, nodes)| covers(take_over, kind, &nodes))
    }
}

/// Whether the cluster answers, and each node of the take-over either reports or no longer belongs to the cluster.
fn are_nodes_back(round: &Round<'_>, take_over: &TakeOver) -> bool {
    let observation = round.observation;
    let reports_or_has_left = |node: &String| {
        observation.report_of(node).is_some()
            || !observation.nodes.contains_key(node)
            || round.history.non_members.contains(node)
    };
    take_over.nodes.iter().all(reports_or_has_left) && observation.reports().next().is_some()
}
