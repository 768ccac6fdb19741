//! PURE. How a plan ends once its fault is no longer seen.
//!
//! A *fault* is one kind of failure on one set of nodes.
//! A node's *history* is its database of finished tasks and runs. (`round.history` is the daemon's own memory.)
//!
//! Invariant: "repaired" means that the node's history is complete. While the node copies history from its peers, the
//! incident stays open without a deadline. The waiting incident reserves neither the node nor the lease, so other
//! repairs go ahead. If the history is blocked or lost, the incident ends unrepaired, and a separate incident reports that.

use super::records::fault_record;
use super::step::{Action, Outcome, PastStep};
use super::{Decision, PlanState, PlanView, Round, TrackedPlan, Tracker, verify};
use crate::audit::incident_history::OpenIncident;
use crate::audit::record::{Phase, Record};
use crate::observe::observation::Observation;
use std::collections::BTreeSet;
use triage::FaultKind;
use triage::evidence::storage;

/// If a fault ends within this time after a step, the step gets the credit.
const EFFECT_MS: u64 = 60_000;

/// How long the nodes of a partition that has healed may take to catch up.
const HEALING_MS: u64 = 30_000;

impl Tracker {
    /// Ends the faults that this observation no longer shows, provided that it could have shown them.
    pub(super) fn end_vanished_faults(
        &mut self,
        round: &Round<'_>,
        present_keys: &BTreeSet<String>,
        decision: &mut Decision,
    ) {
        let repairing: BTreeSet<String> = self.under_way.values().map(|repair| repair.id.clone()).collect();
        let unfinished = &self.unfinished;
        let under_way = &self.under_way;
        let observation = round.observation;

        // The closure returns true for a fault that stays open.
        self.faults.retain(|key, tracked| {
            if present_keys.contains(key)
                || repairing.contains(&tracked.id)
                || unfinished.contains_key(&tracked.id)
            {
                return true;
            }
            let Some(open) = round.history.open.get(&tracked.id) else { return false };

            // A node has left the cluster if it is a known non-member, or is neither a voter nor observed any more.
            let is_removed = open.nodes.iter().any(|node| {
                let is_unlisted = observation.leader().is_some() && !observation.cluster.is_voter(node);
                round.history.non_members.contains(node)
                    || (is_unlisted && !observation.nodes.contains_key(node))
            });

            // Other findings about a node are ignored while it is being repaired, so their absence proves nothing.
            if matches!(open.kind, FaultKind::ResourceExhaustion | FaultKind::DatabaseDegraded)
                && open.nodes.iter().any(|n| under_way.contains_key(n))
            {
                return true;
            }

            // Keep the fault if this observation could not have shown it, or if its nodes are still catching up after a
            // partition. Neither matters once a node of the fault was removed from the cluster.
            if !is_removed
                && (!could_be_seen(observation, open) || is_healing(observation, open, tracked.last_ms))
            {
                return true;
            }

            // The fault is gone, but its plan stays open while a node still copies its history.
            let holders = history_holders(open);
            let (outcome, detail) = match observation.cluster.partial_history(holders) {
                Some((node, history)) if storage::is_copying(&history) => {
                    decision.plans.push(waiting_view(
                        round,
                        tracked,
                        open,
                        storage::describe(node, &history),
                    ));
                    decision.unsettled = true;
                    return true;
                }
                Some((node, history)) => (
                    Outcome::Gone,
                    format!("it is no longer seen, but {}", storage::describe(node, &history)),
                ),
                None if is_removed && open.awaits_history() => {
                    (Outcome::Gone, "the node was removed before its history was complete".to_owned())
                }
                // A step has worked, but the fault stays open until the nodes can say that their history is complete.
                None if has_worked(open) && holders.iter().any(|node| is_history_unknown(round, node)) => {
                    return true;
                }
                None => outcome_of_vanished_fault(round, open),
            };
            decision.records.push(end_record(round, tracked, open, outcome, &detail));
            false
        });
    }

    /// A fault that returns while its node copies history gets a new plan, for which every step is available again.
    pub(super) fn end_if_relapsed(&mut self, round: &Round<'_>, key: &str, decision: &mut Decision) {
        if let Some(tracked) = self.faults.get(key)
            && let Some(open) = round.history.open.get(&tracked.id).filter(|open| open.awaits_history())
        {
            let detail = "the incident returned before the history was complete";
            decision.records.push(end_record(round, tracked, open, Outcome::Gone, detail));
            self.faults.remove(key);
        }
    }
}

/// The last step, if it succeeded in replacing the node with a spare.
fn completed_replacement(open: &OpenIncident) -> Option<&PastStep> {
    open.taken
        .last()
        .filter(|last| last.step.action == Action::ReplaceMember && last.outcome == Some(Outcome::Done))
}

/// Whether a step has ended the fault, however long ago.
fn has_worked(open: &OpenIncident) -> bool {
    open.awaits_history() || completed_replacement(open).is_some()
}

/// The nodes whose history has to be complete before the incident ends.
fn history_holders(open: &OpenIncident) -> &[String] {
    match completed_replacement(open) {
        Some(past) => &past.step.others,
        // A planned stop, as for an upgrade, is over when the node answers.
        None if open.awaits_history() || (open.kind.endangers_history() && !open.was_stopped) => &open.nodes,
        None => &[],
    }
}

/// Whether a member is silent, still starting, or has a database that can't vouch for its history.
fn is_history_unknown(round: &Round<'_>, node: &String) -> bool {
    if round.history.non_members.contains(node) {
        return false;
    }

    round.observation.cluster.node(node).is_some_and(|view| {
        !view.takes_part() || view.report.as_ref().is_some_and(|r| storage::is_damaged(&r.db))
    })
}

/// The outcome of a fault that is gone, and its description. The last step other than a backup gets the credit if it
/// succeeded, and is either recent or known to have worked. A containment or a move of leadership is no repair.
fn outcome_of_vanished_fault(round: &Round<'_>, open: &OpenIncident) -> (Outcome, String) {
    let last = open.taken.iter().rfind(|taken| taken.step.action != Action::Backup);
    let last =
        last.filter(|taken| has_worked(open) || round.now_ms().saturating_sub(taken.at_ms) < EFFECT_MS);
    match last.filter(|taken| taken.outcome == Some(Outcome::Done)) {
        Some(taken) if taken.step.action.is_repeatable() => {
            (Outcome::Gone, "it was contained until its cause ended".to_owned())
        }
        Some(taken) if open.awaits_history() => {
            (Outcome::Repaired, format!("the history is complete after this step: {}", taken.step))
        }
        Some(taken) => (Outcome::Repaired, format!("it is no longer seen after this step: {}", taken.step)),
        None => (Outcome::Gone, "it is no longer seen".to_owned()),
    }
}

/// The audit record that closes a plan.
fn end_record(
    round: &Round<'_>,
    tracked: &TrackedPlan,
    open: &OpenIncident,
    outcome: Outcome,
    detail: &str,
) -> Record {
    let took_ms = Some(round.now_ms().saturating_sub(tracked.first_ms));
    Record {
        outcome: Some(outcome),
        took_ms,
        ..fault_record(round, &tracked.id, open, Phase::Outcome, detail)
    }
}

/// The plan that operators see while a node copies its history.
fn waiting_view(round: &Round<'_>, tracked: &TrackedPlan, open: &OpenIncident, progress: String) -> PlanView {
    PlanView {
        id: tracked.id.clone(),
        incident: String::new(),
        severity: None,
        kind: open.kind,
        cause: open.cause,
        nodes: open.nodes.clone(),
        steps: Vec::new(),
        next_step: Some("wait until the history is complete".to_owned()),
        needs_operator: false,
        can_retry: false,
        must_not_restart: false,
        acknowledged: open.acknowledged,
        taken_over_by: None,
        standing: PlanState::Verifying,
        gate: None,
        evidence: vec![progress.clone()],
        blocker: None,
        explanation: api::repair::Explanation::new(&progress),
        why: progress,
        instruction: String::new(),
        is_over: true,
        generation: round.generation,
        age_ms: round.now_ms().saturating_sub(tracked.first_ms),
    }
}

/// Whether a partition, last seen at `last_ms`, has left a node that is not yet caught up with equal checksums.
fn is_healing(observation: &Observation, open: &OpenIncident, last_ms: u64) -> bool {
    let waits = |node: &String| {
        let commit_index = observation.report_of(node).map_or(0, |report| report.status.commit_index);
        let target = verify::Target {
            node: node.clone(),
            action: Action::Release,
            votes: false,
            commit_index,
            by_cluster: Default::default(),
            deadline_ms: last_ms + HEALING_MS,
        };
        matches!(verify::judge(&target, observation), verify::Judgement::Wait(_))
    };
    open.kind == FaultKind::NetworkPartition && open.nodes.iter().any(waits)
}

/// Could this observation have shown the fault, if it were still there?
fn could_be_seen(observation: &Observation, open: &OpenIncident) -> bool {
    match open.kind {
        FaultKind::SplitBrain | FaultKind::NetworkPartition => observation.reports().next().is_some(),
        _ if open.nodes.is_empty() => observation.reports().next().is_some(),
        _ => open.nodes.iter().all(|node| observation.nodes.get(node).is_none_or(|view| view.report.is_ok())),
    }
}
