//! PURE. An operator's order to retry a repair: whether it leads to a new attempt, and how it reaches the right daemon.
//!
//! A daemon *guards* the nodes that it can start. Only the guarding daemon can have given up on starting a node, so any
//! other daemon passes the order on in a *request*.
//!
//! The nodes relay the request, which is a [`Retry`]. The guarding daemon answers by writing its next version. A daemon
//! that is too old never answers, so the order counts as not carried out.
//!
//! Invariant: a request concerns one fault, and ends no take-over. The requesting daemon has already ended the
//! take-over that its operator meant, so any remaining take-over belongs to another operator who is still at work.
//!
//! Invariant: every request is closed, by its answer or by the requesting daemon. A request that stayed open could be
//! carried out for a later incident. That incident would then skip the checks that only an operator may override.
//!
//! An *obstacle* is a reason why a daemon takes no step even after such an order.

use super::step::Gate;
use super::{PlanView, holds, pauses};
use crate::audit::incident_history::{IncidentHistory, covers, may_be_same_fault};
use crate::audit::record::{DAEMON, Event, Record};
use api::name::{MAX_NODE_ID_BYTES, one_line};
use api::repair_orders::{Retry, RetryState, released_form};
use jiff::Timestamp;
use triage::{Cause, FaultKind};

const NO_SUCH_FAULT: &str = "it sees no fault of that kind on that node; give the order at that daemon";

/// Why this daemon takes no step for the plan, even with a fresh count of attempts.
pub fn obstacle(history: &IncidentHistory, plan: &PlanView) -> Option<String> {
    // The plan is from the last round, and a pause may have begun or ended since.
    if let Some(why) = &history.brake {
        return Some(format!("automatic repair is paused: {why}"));
    }
    if let Some(node) = history.paused_nodes().find(|node| plan.nodes.contains(node)) {
        let operators = pauses::describe(&history.pauses_of(Some(node.as_str())).in_force());
        return Some(format!("automatic repair of {node} is paused by {operators}"));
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

/// The request that the daemon which guards `node` makes another attempt at its fault of this kind.
pub fn request(history: &IncidentHistory, at: Timestamp, kind: FaultKind, node: &str, by: &str) -> Retry {
    Retry {
        version: holds::next_version(history, at),
        kind: kind.as_str().to_owned(),
        node: node.to_owned(),
        state: RetryState::Asked { by: one_line(by, MAX_NODE_ID_BYTES) },
    }
}

/// The record of a request's new state.
pub fn record(history: &IncidentHistory, at: Timestamp, retry: Retry) -> Record {
    let node = &retry.node;
    let detail = match &retry.state {
        RetryState::Asked { by } => format!("{by} asks the daemon of {node} for another attempt"),
        RetryState::Trying => format!("the daemon of {node} is trying again"),
        RetryState::Refused { why } => format!("the daemon of {node} does not try again: {why}"),
    };
    let take_over = Some(released_form::retry_entry(&retry));
    Record { take_over, ..Record::of_event(at, DAEMON, history.generation, Event::Retry(retry), detail) }
}

/// The record that closes a request with the answer `state`.
pub fn close(history: &IncidentHistory, at: Timestamp, request: &Retry, state: RetryState) -> Record {
    record(history, at, Retry { version: request.version + 1, state, ..request.clone() })
}

/// The records with which a daemon carries out and answers the open requests for the nodes that it guards.
pub fn serve(
    history: &IncidentHistory,
    at: Timestamp,
    guarded_nodes: &[String],
    plans: &[PlanView],
) -> Vec<Record> {
    let mut records = Vec::new();
    for request in history.retries().filter(|request| guarded_nodes.contains(&request.node)) {
        if let RetryState::Asked { by } = &request.state {
            records.extend(serve_request(history, at, &request, by, plans));
        }
    }
    records
}

/// The records that retry the plans which the operator `by` means with a request, and then close the request.
///
/// The request succeeds if any of those plans has no obstacle. Otherwise the answer is the last plan's obstacle, or that
/// there is no such plan.
fn serve_request(
    history: &IncidentHistory,
    at: Timestamp,
    request: &Retry,
    by: &str,
    plans: &[PlanView],
) -> Vec<Record> {
    let kind = FaultKind::parse(&request.kind);
    let is_meant = |plan: &&PlanView| {
        plan.nodes == [request.node.as_str()] && kind.is_some_and(|kind| may_be_same_fault(kind, plan.kind))
    };

    let mut records = Vec::new();
    let mut is_trying = false;
    let mut last_obstacle = NO_SUCH_FAULT.to_owned();
    for plan in plans.iter().filter(is_meant) {
        if let Some(operator) = operator_at_work(history, plan) {
            last_obstacle = format!("{operator} has taken this fault over");
            continue;
        }

        records.extend(holds::retry(history, at, &plan.id, by).into_iter().flatten());
        match obstacle(history, plan) {
            Some(why) => last_obstacle = why,
            None => is_trying = true,
        }
    }

    let state = if is_trying { RetryState::Trying } else { RetryState::Refused { why: last_obstacle } };
    records.push(close(history, at, request, state));
    records
}

/// Who has taken the plan's fault over, at any daemon or at this one alone.
fn operator_at_work<'a>(history: &'a IncidentHistory, plan: &PlanView) -> Option<&'a str> {
    let held = history.active_take_overs().find(|held| covers(held, plan.kind, &plan.nodes));
    let is_acknowledged = history.open.get(&plan.id).is_some_and(|open| open.acknowledged);
    held.map(|held| held.by.as_str()).or(is_acknowledged.then_some("an operator"))
}

/// The present state of a request, among the `known` ones.
pub fn state_of<'a>(known: &'a [Retry], request: &Retry) -> Option<&'a RetryState> {
    let present = known.iter().find(|retry| retry.kind == request.kind && retry.node == request.node)?;
    Some(&present.state)
}
