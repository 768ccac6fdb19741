//! PURE. An operator's order to retry a repair: whether it leads to a new attempt, and how it reaches the right daemon.
//!
//! A daemon *guards* the nodes that it can start. Only the guarding daemon can have given up on starting a node, so any
//! other daemon passes the order on in a *request*.
//!
//! A *take-over* is an operator's order to leave a fault alone. Nodes of every Holdfast version relay the list of
//! take-overs between the daemons. So a request travels as an *entry* of that list, with a kind such as `retry:deadlock`.
//! The guarding daemon answers by writing the next version of that entry. An older daemon never answers, so the order
//! counts as not carried out.
//!
//! Invariant: a request concerns one fault, and ends no take-over. The requesting daemon has already ended the
//! take-over that its operator meant, so any remaining take-over belongs to another operator who is still at work.
//!
//! Invariant: every request is closed, by its answer or by the requesting daemon. A request that stayed open could be
//! carried out for a later incident. That incident would then skip the checks that only an operator may override.
//!
//! An *obstacle* is a reason why a daemon takes no step even after such an order.

use super::PlanView;
use super::holds::{self, daemon_record, next_version, take_over_record};
use super::step::Gate;
use crate::audit::incident_history::{IncidentHistory, covers};
use crate::audit::record::{Phase, Record};
use api::holds::{Holds, TakeOver, TakeOverState};
use api::name::{MAX_NODE_ID_BYTES, one_line};
use jiff::Timestamp;
use triage::{Cause, FaultKind};

/// The prefix of a request's `kind`. The kind of the fault follows it. The request's `state` and `by` mean:
///
/// - `Withdrawn`: the request is open, and `by` names the operator.
/// - `Over`: the request is closed, and `by` says why nothing is tried. An empty `by` means that the daemon tries
///   again.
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

    // The plan waits for nothing but this order.
    if plan.can_retry {
        return None;
    }

    let has_taken_steps = history.open.get(&plan.id).is_some_and(|open| !open.taken.is_empty());
    let is_blocked = match plan.gate {
        Some(Gate::Stopped | Gate::DryRun | Gate::Actuator | Gate::Maintenance) => true,
        // `Gate::Policy` also refuses a plan whose steps have all been taken. That does not block a retry, which takes
        // the steps again. It does block if no step was ever taken, or the node was stopped on purpose.
        Some(Gate::Policy) => plan.cause == Some(Cause::Stopped) || !has_taken_steps,
        _ => false,
    };
    is_blocked.then(|| plan.why.clone())
}

/// The record that asks the daemon which guards `node` for another attempt at its fault of this kind.
pub fn request(history: &IncidentHistory, at: Timestamp, kind: FaultKind, node: &str, by: &str) -> Record {
    // This record is never written. It only passes the operator and the time to `next_version`.
    let order = Record { by: Some(by.to_owned()), ..daemon_record(history, at, Phase::Config, "") };
    let kind = format!("{RETRY}{kind}");
    let request = next_version(history, &order, TakeOverState::Withdrawn, &kind, vec![node.to_owned()]);
    take_over_record(history, at, request)
}

/// The record that closes a request. `obstacle` is why nothing is tried.
pub fn close(history: &IncidentHistory, at: Timestamp, request: &TakeOver, obstacle: Option<&str>) -> Record {
    let answer = TakeOver {
        version: request.version + 1,
        state: TakeOverState::Over,
        by: one_line(obstacle.unwrap_or_default(), MAX_NODE_ID_BYTES),
        ..request.clone()
    };
    take_over_record(history, at, answer)
}

/// The records with which a daemon carries out and answers the open requests for the nodes that it guards.
pub fn serve(
    history: &IncidentHistory,
    at: Timestamp,
    guarded_nodes: &[String],
    plans: &[PlanView],
) -> Vec<Record> {
    let is_open = |entry: &&TakeOver| entry.state == TakeOverState::Withdrawn;
    let is_ours = |request: &&TakeOver| request.nodes.iter().all(|node| guarded_nodes.contains(node));

    let mut records = Vec::new();
    for request in history.take_overs.iter().filter(is_open).filter(is_ours) {
        if let Some(kind) = requested_kind(request) {
            records.extend(serve_request(history, at, request, kind, plans));
        }
    }
    records
}

/// The records that retry the plans which one request means, and then close the request. `kind` is the kind of fault
/// that the request names.
///
/// The request succeeds if any of those plans has no obstacle. Otherwise the answer is the last plan's obstacle, or that
/// there is no such plan.
fn serve_request(
    history: &IncidentHistory,
    at: Timestamp,
    request: &TakeOver,
    kind: &str,
    plans: &[PlanView],
) -> Vec<Record> {
    // Two daemons may diagnose one silent node differently (a crash or a partition, say). `covers` allows for that,
    // so the request is matched with the plans as if it were a take-over.
    let fault = TakeOver { kind: kind.to_owned(), ..request.clone() };
    let is_meant = |plan: &&PlanView| plan.nodes == fault.nodes && covers(&fault, plan.kind, &plan.nodes);

    let mut records = Vec::new();
    let mut is_trying = false;
    let mut last_obstacle = NO_SUCH_FAULT.to_owned();
    for plan in plans.iter().filter(is_meant) {
        if let Some(operator) = operator_at_work(history, plan) {
            last_obstacle = format!("{operator} has taken this fault over");
            continue;
        }

        records.extend(holds::retry(history, at, &plan.id, &request.by).into_iter().flatten());
        match obstacle(history, plan) {
            Some(why) => last_obstacle = why,
            None => is_trying = true,
        }
    }

    let why_not = if is_trying { None } else { Some(last_obstacle.as_str()) };
    records.push(close(history, at, request, why_not));
    records
}

/// Who has taken the plan's fault over, at any daemon or at this one alone.
fn operator_at_work<'a>(history: &'a IncidentHistory, plan: &PlanView) -> Option<&'a str> {
    let held = history.active_take_overs().find(|held| covers(held, plan.kind, &plan.nodes));
    let is_acknowledged = history.open.get(&plan.id).is_some_and(|open| open.acknowledged);
    held.map(|held| held.by.as_str()).or(is_acknowledged.then_some("an operator"))
}

/// The answer of the daemon that guards the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Trying,
    /// It does not try, for this reason.
    Blocked(String),
}

/// The answer to a request. Returns `None` until `holds` contain the closed request.
pub fn answer(holds: &Holds, request: &TakeOver) -> Option<Answer> {
    let entry = holds::present_version(holds, request)?;
    if entry.state != TakeOverState::Over {
        return None;
    }
    Some(if entry.by.is_empty() { Answer::Trying } else { Answer::Blocked(entry.by.clone()) })
}
