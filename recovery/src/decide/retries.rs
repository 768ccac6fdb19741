//! PURE. An operator's order to try again: whether it leads to an attempt, and its way to the daemon of another host.
//!
//! Only the daemon that guards a node can start it, and only that daemon has given up on it. Any other daemon passes
//! the order on as a take-over of a kind such as `retry:deadlock`, which the nodes of every release relay. The guard
//! answers with the next version of that entry. A daemon of an earlier release never answers, so it is not taken to
//! have acted.
//!
//! Invariant: a request concerns one fault, and ends no take-over. The daemon that asks has handed back the one that
//! its operator meant, so any that is still held belongs to someone who is at work.
//!
//! Invariant: every request is closed, by its answer or by the daemon that asked. One that stayed open would let a
//! later incident skip the checks that only an operator may override.

use super::PlanView;
use super::holds::{self, change, next_version, note};
use super::step::Gate;
use crate::audit::incident_history::{IncidentHistory, covers};
use crate::audit::record::{Phase, Record};
use api::holds::{Holds, TakeOver, TakeOverState};
use api::name::{MAX_NODE_ID_BYTES, one_line};
use jiff::Timestamp;
use triage::{Cause, FaultKind};

/// How the `kind` of a take-over that stands for a request begins; the kind of the fault follows. While it is
/// `Withdrawn`, it is open and `by` is the operator. Once it is `Over`, `by` says why nothing is tried, or is empty.
const RETRY: &str = "retry:";

const NO_SUCH_FAULT: &str = "it sees no fault of that kind on that node; give the order at that daemon";

/// The kind of fault that a request is about. None if the entry is no request.
pub(super) fn requested_kind(entry: &TakeOver) -> Option<&str> {
    entry.kind.strip_prefix(RETRY)
}

/// Why this daemon takes no step for the plan, even with a fresh count of attempts.
pub fn obstacle(history: &IncidentHistory, plan: &PlanView) -> Option<String> {
    // The plan is from the last round, and a pause may have begun or ended since.
    if let Some(why) = &history.brake {
        return Some(format!("automatic repair is paused: {why}"));
    }
    if let Some((node, pause)) = history.paused_nodes().find(|(node, _)| plan.nodes.contains(node)) {
        return Some(format!("automatic repair of {node} is paused by {}", pause.by));
    }

    let has_taken_steps = history.open.get(&plan.id).is_some_and(|open| !open.taken.is_empty());
    let is_blocked = match plan.gate {
        _ if plan.can_retry => false,
        Some(Gate::Stopped | Gate::DryRun | Gate::Actuator | Gate::Maintenance) => true,
        // This gate also closes when the steps have run out, and a retry takes those again.
        Some(Gate::Policy) => plan.cause == Some(Cause::Stopped) || !has_taken_steps,
        _ => false,
    };
    is_blocked.then(|| plan.why.clone())
}

/// The record that asks the daemon which guards `node` for another attempt at its fault of this kind.
pub fn request(history: &IncidentHistory, at: Timestamp, kind: FaultKind, node: &str, by: &str) -> Record {
    let order = Record { by: Some(by.to_owned()), ..note(history, at, Phase::Config, "") };
    let kind = format!("{RETRY}{kind}");
    let request = next_version(history, &order, TakeOverState::Withdrawn, &kind, vec![node.to_owned()]);
    change(history, at, request)
}

/// The record that closes a request. `obstacle` is why nothing is tried.
pub fn close(history: &IncidentHistory, at: Timestamp, request: &TakeOver, obstacle: Option<&str>) -> Record {
    let answer = TakeOver {
        version: request.version + 1,
        state: TakeOverState::Over,
        by: one_line(obstacle.unwrap_or_default(), MAX_NODE_ID_BYTES),
        ..request.clone()
    };
    change(history, at, answer)
}

/// The records with which a daemon carries out and answers the open requests for the nodes that it `guards`.
pub fn serve(history: &IncidentHistory, at: Timestamp, guards: &[String], plans: &[PlanView]) -> Vec<Record> {
    let is_open = |entry: &&TakeOver| entry.state == TakeOverState::Withdrawn;
    let is_ours = |request: &&TakeOver| request.nodes.iter().all(|node| guards.contains(node));

    let mut records = Vec::new();
    for request in history.take_overs.iter().filter(is_open).filter(is_ours) {
        let Some(kind) = requested_kind(request) else { continue };
        // Two daemons may name a silent node differently, so the fault is matched as that of a take-over is.
        let fault = TakeOver { kind: kind.to_owned(), ..request.clone() };
        let is_meant = |plan: &&PlanView| plan.nodes == fault.nodes && covers(&fault, plan.kind, &plan.nodes);

        let mut obstacles = Vec::new();
        for plan in plans.iter().filter(is_meant) {
            if let Some(operator) = operator_at_work(history, plan) {
                obstacles.push(Some(format!("{operator} has taken this fault over")));
                continue;
            }
            records.extend(holds::retry(history, at, &plan.id, &request.by).into_iter().flatten());
            obstacles.push(obstacle(history, plan));
        }

        let why_not = if obstacles.contains(&None) {
            None
        } else {
            Some(obstacles.pop().flatten().unwrap_or_else(|| NO_SUCH_FAULT.to_owned()))
        };
        records.push(close(history, at, request, why_not.as_deref()));
    }
    records
}

/// Who has taken the plan's fault over, at any daemon or at this one alone.
fn operator_at_work<'a>(history: &'a IncidentHistory, plan: &PlanView) -> Option<&'a str> {
    let held = history.held().find(|held| covers(held, plan.kind, &plan.nodes));
    let is_acknowledged = history.open.get(&plan.id).is_some_and(|open| open.acknowledged);
    held.map(|held| held.by.as_str()).or(is_acknowledged.then_some("an operator"))
}

/// What the guard of a node has answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Trying,
    /// It does not try, for this reason.
    Blocked(String),
}

/// The answer to a request, if `holds` have it.
pub fn answer(holds: &Holds, request: &TakeOver) -> Option<Answer> {
    let entry = holds::present_version(holds, request)?;
    if entry.state != TakeOverState::Over {
        return None;
    }
    Some(if entry.by.is_empty() { Answer::Trying } else { Answer::Blocked(entry.by.clone()) })
}
