//! PURE. How a plan ends once its fault is no longer seen.
//!
//! A *fault* is one kind of failure on one set of nodes.
//! A node's *history* is its database of finished tasks and runs. (`round.history` is the daemon's own memory.)
//!
//! Invariant: "repaired" means that the node's history is complete. While the node copies history from its peers, the
//! plan stays open without a deadline. The waiting plan reserves neither the node nor the lease for repairs, so other
//! repairs go ahead. If the history is blocked or lost, the plan ends unrepaired, and a separate incident reports that.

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

/// What becomes of a plan whose fault is gone.
enum Ending {
    /// The plan ends now. The text is the detail for the audit.
    Now(Outcome, String),
    /// The plan stays open while a node copies its history. The text describes the progress.
    AfterCopy(String),
    /// The plan stays open until the nodes can say whether their history is complete.
    HistoryUnknown,
}

impl Tracker {
    /// Ends the plans whose fault is gone. `present_keys` are the keys of the faults that this observation shows.
    pub(super) fn end_vanished_faults(
        &mut self,
        round: &Round<'_>,
        present_keys: &BTreeSet<String>,
        decision: &mut Decision,
    ) {
        let mut ended_keys = Vec::new();
        for (key, tracked) in &self.faults {
            if present_keys.contains(key) || self.has_step_without_outcome(&tracked.id) {
                continue;
            }

            // A fault that is not open in the audit, such as an unconfirmed one, ends without a record.
            let Some(open) = round.history.open.get(&tracked.id) else {
                ended_keys.push(key.clone());
                continue;
            };
            if !self.is_gone(round, open, tracked.last_ms) {
                continue;
            }

            match ending_of(round, open) {
                Ending::Now(outcome, detail) => {
                    decision.records.push(end_record(round, tracked, open, outcome, &detail));
                    ended_keys.push(key.clone());
                }
                Ending::AfterCopy(progress) => {
                    decision.plans.push(waiting_view(round, tracked, open, progress));
                    decision.unsettled = true;
                }
                Ending::HistoryUnknown => {}
            }
        }

        for key in ended_keys {
            self.faults.remove(&key);
        }
    }

    /// Whether a step of this plan has begun, at this daemon or before its restart, and has no outcome yet.
    fn has_step_without_outcome(&self, plan_id: &str) -> bool {
        self.under_way.values().any(|repair| repair.id == plan_id) || self.unfinished.contains_key(plan_id)
    }

    /// Whether a fault that this observation does not show is really gone. `last_ms` is when it was last seen.
    fn is_gone(&self, round: &Round<'_>, open: &OpenIncident, last_ms: u64) -> bool {
        // Faults of these kinds are ignored while their node is being repaired, so their absence proves nothing.
        if matches!(open.kind, FaultKind::ResourceExhaustion | FaultKind::DatabaseDegraded)
            && open.nodes.iter().any(|node| self.under_way.contains_key(node))
        {
            return false;
        }

        // A removed node may never answer or catch up, so there is nothing to wait for.
        if has_removed_node(round, open) {
            return true;
        }
        could_be_seen(round.observation, open) && !is_healing(round.observation, open, last_ms)
    }

    /// Ends the plan of a fault that has returned while its node copies history. The fault then gets a new plan, for which
    /// every step is available again.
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

/// Whether a node of the fault has left the cluster.
fn has_removed_node(round: &Round<'_>, open: &OpenIncident) -> bool {
    let observation = round.observation;
    open.nodes.iter().any(|node| {
        let is_known_non_member = round.history.non_members.contains(node);
        // The list of voters counts only while the cluster has a leader.
        let has_no_vote = observation.leader().is_some() && !observation.cluster.is_voter(node);
        let is_observed = observation.nodes.contains_key(node);
        is_known_non_member || (has_no_vote && !is_observed)
    })
}

/// Decides what becomes of the plan of a fault that is gone. That depends on the nodes' history.
fn ending_of(round: &Round<'_>, open: &OpenIncident) -> Ending {
    let nodes = nodes_that_need_history(open);
    if let Some((node, history)) = round.observation.cluster.partial_history(nodes) {
        let description = storage::describe(node, &history);
        if storage::is_copying(&history) {
            return Ending::AfterCopy(description);
        }
        return Ending::Now(Outcome::Gone, format!("it is no longer seen, but {description}"));
    }

    // No node reports a gap in its history. That proves nothing about a node that was removed or can't tell.
    if has_removed_node(round, open) && open.awaits_history() {
        return Ending::Now(Outcome::Gone, "the node was removed before its history was complete".to_owned());
    }
    if has_step_ended_fault(open) && nodes.iter().any(|node| is_history_unknown(round, node)) {
        return Ending::HistoryUnknown;
    }

    let (outcome, detail) = outcome_of_vanished_fault(round, open);
    Ending::Now(outcome, detail)
}

/// The last step, if it succeeded in replacing the node with a spare.
fn completed_replacement(open: &OpenIncident) -> Option<&PastStep> {
    open.taken
        .last()
        .filter(|last| last.step.action == Action::ReplaceMember && last.outcome == Some(Outcome::Done))
}

/// Whether the last step is known to have ended the fault: its result was verified, or a spare has replaced the node.
fn has_step_ended_fault(open: &OpenIncident) -> bool {
    open.awaits_history() || completed_replacement(open).is_some()
}

/// The nodes whose history has to be complete before the plan ends.
fn nodes_that_need_history(open: &OpenIncident) -> &[String] {
    // After a replacement, it is the spare that needs the history. The step names the spare in `others`.
    if let Some(replacement) = completed_replacement(open) {
        return &replacement.step.others;
    }

    // A planned stop, as for an upgrade, loses no history. It is over when the node answers.
    let may_have_lost_history = open.kind.endangers_history() && !open.was_stopped;
    if open.awaits_history() || may_have_lost_history { &open.nodes } else { &[] }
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

/// The step that gets the credit for ending the fault. It is the last step other than a backup. That step must have
/// succeeded, and must be either recent or known to have ended the fault.
fn credited_step<'a>(round: &Round<'_>, open: &'a OpenIncident) -> Option<&'a PastStep> {
    let last = open.taken.iter().rfind(|taken| taken.step.action != Action::Backup)?;
    let has_succeeded = last.outcome == Some(Outcome::Done);
    let is_recent = round.now_ms().saturating_sub(last.at_ms) < EFFECT_MS;
    (has_succeeded && (is_recent || has_step_ended_fault(open))).then_some(last)
}

/// The outcome of a fault that is gone, and its description.
fn outcome_of_vanished_fault(round: &Round<'_>, open: &OpenIncident) -> (Outcome, String) {
    let Some(taken) = credited_step(round, open) else {
        return (Outcome::Gone, "it is no longer seen".to_owned());
    };

    // The repeatable steps are containments and transfers of leadership. They ease a fault, but don't repair it.
    if taken.step.action.is_repeatable() {
        (Outcome::Gone, "it was contained until its cause ended".to_owned())
    } else if open.awaits_history() {
        (Outcome::Repaired, format!("the history is complete after this step: {}", taken.step))
    } else {
        (Outcome::Repaired, format!("it is no longer seen after this step: {}", taken.step))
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

/// Whether the fault is a partition that has ended, but one of its nodes is not yet ready or has not been seen with the
/// same data as the others. The wait for that ends `HEALING_MS` after `last_ms`, when the partition was last seen.
fn is_healing(observation: &Observation, open: &OpenIncident, last_ms: u64) -> bool {
    let is_catching_up = |node: &String| {
        let commit_index = observation.report_of(node).map_or(0, |report| report.status.commit_index);
        // The verification of a repair makes the same checks, so reuse it with a made-up target. No step was taken:
        // `Release` only stands for an action that adds no checks of its own.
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
    open.kind == FaultKind::NetworkPartition && open.nodes.iter().any(is_catching_up)
}

/// Whether this observation could have shown the fault, if it were still there. For a fault of the cluster, any report
/// is enough. For a fault of particular nodes, each of them that is still observed must report.
fn could_be_seen(observation: &Observation, open: &OpenIncident) -> bool {
    match open.kind {
        FaultKind::SplitBrain | FaultKind::NetworkPartition => observation.reports().next().is_some(),
        _ if open.nodes.is_empty() => observation.reports().next().is_some(),
        _ => open.nodes.iter().all(|node| observation.nodes.get(node).is_none_or(|view| view.report.is_ok())),
    }
}
