//! PURE. What the daemon remembers, computed by applying the records of its audit log in order.
//!
//! Attempt counts, back-offs, pauses, acknowledgements and unfinished plans are never stored
//! on their own; they follow from the records. A daemon therefore knows the same after a crash as before it.
//!
//! Terms:
//!
//! - A *fault* is one kind of failure on one set of nodes ([`fault_key`]). Each time that a fault occurs, it gets a plan
//!   with a new id. The fault is *open* from its `Seen` record until it ends ([`OpenIncident`]).
//! - A fault's *budget* is the number of repair attempts that it may use ([`AttemptHistory`]). The budget is renewed when
//!   the nodes have stayed healthy for a while, or when an operator asks for a retry.
//! - A *take-over* is an operator's order to leave an incident alone. A fault that is taken over is *acknowledged*.
//! - The *brake* is the stored name for the pause of all nodes.
//! - A *node's history* is its database of finished tasks. It has nothing to do with [`IncidentHistory`].

use crate::audit::record::{Event, Phase, Record};
use crate::decide::step::{Action, Gate, Outcome, PastStep, Restart};
use api::holds::{Holds, TakeOver, TakeOverState, max_version};
use api::repair::{Explanation, MAX_TAKEN_STEPS, TakenStep};
use api::repair_orders::released_form::{Entry, Translation, paused_nodes, read_entry};
use api::repair_orders::{Pause, Pauses, Retry};
use api::service::RepairPause;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use triage::evidence::lineage::Predecessors;
use triage::evidence::released;
use triage::{Cause, FaultKind};

/// The window in which starts of one node are counted.
pub const START_WINDOW_MS: u64 = 10 * 60 * 1000;
/// The maximum length of [`AttemptHistory::starts_ms`].
const MAX_STARTS: usize = 64;
/// The maximum number of steps that are remembered per open fault.
const MAX_TAKEN: usize = 32;
/// The maximum number of open faults that are remembered.
const MAX_OPEN: usize = 1_000;

/// The repair attempts for one fault. They outlast the plan, so a fault that keeps returning uses up its budget.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptHistory {
    /// Failed attempts since the budget was last renewed. The budget limits this number.
    pub failures: u32,
    /// Failed attempts since the last verified repair. The back-off grows with this number.
    pub unrepaired_failures: u32,
    /// When the last attempt failed.
    pub last_failed_ms: Option<u64>,
    /// When each step began, oldest first. Despite the name, every action counts except `Action::Release`.
    pub starts_ms: Vec<u64>,
    /// Whether the daemon has given up, because the budget is used up.
    pub gave_up: bool,
    /// Why the last attempt failed, until a repair succeeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// When the daemon last restarted the node although it still worked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub orderly_restart_ms: Option<u64>,
}

impl AttemptHistory {
    /// Why starting the process does not help. Returns `None` if no attempt shows that.
    pub fn start_error(&self) -> Option<String> {
        self.last_error
            .clone()
            .or_else(|| self.gave_up.then(|| "it crashed again after every start".to_owned()))
    }

    /// The number of starts and other steps that were attempted since `since_ms`.
    pub fn steps_since(&self, since_ms: u64) -> usize {
        self.starts_ms.iter().filter(|at| **at >= since_ms).count()
    }

    /// Whether the budget is unused: no attempt has failed, and the daemon has not given up.
    pub fn is_fresh(&self) -> bool {
        self.failures == 0 && !self.gave_up
    }
}

/// A fault that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenIncident {
    /// The id of the incident that the fault belongs to, which the monitor and the other daemons share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
    pub kind: FaultKind,
    /// The exact cause; none if an earlier release opened it.
    #[serde(default, skip_serializing_if = "super::record::is_left_out")]
    pub cause: Option<Cause>,
    pub nodes: Vec<String>,
    /// When the `Seen` record was written, Unix milliseconds.
    pub seen_ms: u64,
    /// When a step's `Intent` record was written, as long as the step's outcome is not known.
    pub intent_ms: Option<u64>,
    /// The steps that have an `Intent` record, oldest first.
    #[serde(default)]
    pub taken: Vec<PastStep>,
    /// Whether one of the nodes was stopped on purpose, and has not been seen since.
    #[serde(default)]
    pub was_stopped: bool,
    /// The [`denial_text`] of the last recorded denial, so that the same denial is not written twice.
    #[serde(rename = "said")]
    pub last_denial: Option<String>,
    /// Why and since when the fault needs an operator; `None` if it needs none.
    #[serde(default)]
    pub asks: Option<OperatorRequest>,
    /// Whether an operator has taken the fault over.
    pub acknowledged: bool,
    /// Why the last step did not restart the node, if a check found that the node would not start again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// When an operator last asked for another attempt, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retried_ms: Option<u64>,
}

/// What an operator is needed for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredRequest")]
pub struct OperatorRequest {
    /// Since when, Unix milliseconds.
    pub since_ms: u64,
    /// The text of `explanation`, which an earlier version of the daemon needs after a downgrade.
    why: String,
    pub explanation: Explanation,
}

/// An [`OperatorRequest`] as any release has written it. Releases up to 0.2.0 stored no `explanation`, only its text.
#[derive(Deserialize)]
struct StoredRequest {
    since_ms: u64,
    why: String,
    explanation: Option<Explanation>,
}

impl From<StoredRequest> for OperatorRequest {
    fn from(StoredRequest { since_ms, why, explanation }: StoredRequest) -> OperatorRequest {
        let since = Timestamp::from_millisecond(since_ms as i64).unwrap_or_default();
        let explanation = explanation.unwrap_or_else(|| released::explanation(&why, since));
        OperatorRequest { since_ms, why, explanation }
    }
}

impl OpenIncident {
    /// Whether the last step has repaired the node, but the node's history is still incomplete.
    pub fn awaits_history(&self) -> bool {
        let Some(last) = self.taken.last() else { return false };
        // A step that needs verification normally succeeds with `Repaired`, which closes the fault. Such a step gets
        // `Done` only if it was verified while history was still missing.
        let needs_verification = !last.step.action.ends_with_its_answer();
        needs_verification && last.outcome == Some(Outcome::Done)
    }

    /// The latest steps that have run to their end, for other programs. Of a repeated step, only the last try is listed.
    pub fn ended_steps(&self) -> Vec<TakenStep> {
        // A restart that was refused has an outcome too, but the daemon has not touched the node.
        let refused_count = usize::from(self.refusal.is_some());

        let mut steps: Vec<TakenStep> = Vec::new();
        for past in self.taken.iter().rev().skip(refused_count) {
            let mut step = TakenStep::default();
            step.description = past.step.to_string();
            step.has_failed = past.outcome == Some(Outcome::Failed);

            let has_ended = step.has_failed || past.outcome == Some(Outcome::Done);
            if has_ended && steps.iter().all(|later| later.description != step.description) {
                steps.push(step);
            }
        }

        steps.truncate(MAX_TAKEN_STEPS);
        steps.reverse();
        steps
    }

    /// The fault's key, which stays the same from round to round.
    pub fn key(&self) -> String {
        fault_key(self.kind, &self.nodes)
    }
}

/// The key of a fault, such as `process_crash/n1,n2`.
pub fn fault_key(kind: FaultKind, nodes: &[String]) -> String {
    format!("{}/{}", kind.as_str(), nodes.join(","))
}

/// The failure and the nodes that a [`fault_key`] names.
pub fn parse_key(key: &str) -> Option<(FaultKind, Vec<String>)> {
    let (kind, nodes) = key.split_once('/')?;
    Some((FaultKind::parse(kind)?, nodes.split(',').filter(|n| !n.is_empty()).map(str::to_owned).collect()))
}

/// Whether a take-over applies to the fault of this kind on these nodes.
pub fn covers(take_over: &TakeOver, kind: FaultKind, nodes: &[String]) -> bool {
    let Some(taken_over_kind) = FaultKind::parse(&take_over.kind) else { return false };

    if taken_over_kind != kind {
        return may_be_same_fault(taken_over_kind, kind) && take_over.nodes == nodes;
    }
    if nodes.is_empty() {
        return take_over.nodes.is_empty();
    }
    nodes.iter().all(|node| take_over.nodes.contains(node))
}

/// Whether two daemons may mean the same fault by these kinds. Daemons on different hosts may diagnose one silent node
/// differently.
pub fn may_be_same_fault(kind: FaultKind, other: FaultKind) -> bool {
    kind == other || (is_silence(kind) && is_silence(other))
}

/// Whether this kind of fault shows as a node that does not answer.
fn is_silence(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::ProcessCrash | FaultKind::Deadlock | FaultKind::NetworkPartition)
}

/// Everything the daemon remembers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentHistory {
    /// Each operator's own pause.
    #[serde(default, skip_serializing_if = "Pauses::is_empty")]
    pub pauses: Pauses,
    /// Why automatic repair is paused for all nodes, as the one text that every release relays; none if it is not.
    pub brake: Option<String>,
    /// The version of the last pause or resume.
    #[serde(default)]
    pub pause_version: u64,
    /// The operator who began the pause. It is known only if the operator gave the order to this daemon, and is cleared
    /// when a change of the pause arrives from another daemon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_by: Option<String>,
    /// Take-overs, pauses of single nodes and requests for a retry, in the form that every release relays.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub take_overs: Vec<TakeOver>,
    /// Whether the cluster was in maintenance when a node last answered.
    #[serde(default)]
    pub maintenance: bool,
    /// Configured nodes that the cluster does not list. They are never started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub non_members: Vec<String>,
    /// The cluster that the daemon looks after; none before it has seen one.
    pub cluster_id: Option<String>,
    /// The clusters that the present one has replaced, or was restored from.
    #[serde(default, skip_serializing_if = "Predecessors::is_empty")]
    pub predecessors: Predecessors,
    /// The highest round number in the audit log.
    pub generation: u64,
    /// When a step was last taken, Unix milliseconds.
    pub last_action_ms: u64,
    /// When leadership was last moved, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_leadership_ms: Option<u64>,
    /// The repair attempts for each fault, by [`fault_key`].
    pub faults: BTreeMap<String, AttemptHistory>,
    /// The open faults, by the id of their plan.
    pub open: BTreeMap<String, OpenIncident>,
}

impl IncidentHistory {
    /// The pause and the take-overs, as other daemons hear of them.
    pub fn holds(&self) -> Holds {
        let pause = RepairPause { version: self.pause_version, why: self.brake.clone() };
        Holds { pause, take_overs: self.take_overs.clone() }
    }

    /// The take-overs that are in force.
    pub fn active_take_overs(&self) -> impl Iterator<Item = &TakeOver> {
        let held = self.take_overs.iter().filter(|entry| entry.state == TakeOverState::Held);
        held.filter(|entry| matches!(read_entry(entry), Entry::TakeOver(_)))
    }

    /// The requests for a retry, whether open or answered.
    pub fn retries(&self) -> impl Iterator<Item = Retry> {
        self.take_overs.iter().filter_map(|entry| match read_entry(entry) {
            Entry::Retry(retry) => Some(retry),
            Entry::TakeOver(_) | Entry::NodePause(_) => None,
        })
    }

    /// The nodes whose repair is paused singly.
    pub fn paused_nodes(&self) -> impl Iterator<Item = &String> {
        paused_nodes(&self.take_overs)
    }

    /// Whatever is paused: `None` for all nodes, and then the single nodes.
    pub fn paused_scopes(&self) -> impl Iterator<Item = Option<&str>> {
        let all_nodes = self.brake.is_some().then_some(None);
        all_nodes.into_iter().chain(self.paused_nodes().map(|node| Some(node.as_str())))
    }

    /// The pauses of `node`, or of all nodes if it is `None`.
    pub fn pauses_of(&self, node: Option<&str>) -> Translation {
        Translation::new(&self.pauses, &self.holds(), node)
    }

    /// Every operator's pause that is in force.
    pub fn pauses_in_force(&self) -> Vec<Pause> {
        self.paused_scopes().flat_map(|node| self.pauses_of(node).in_force()).collect()
    }

    /// Stores the new state of a take-over, unless a newer one is known. If the operator has withdrawn the take-over, its
    /// faults are no longer acknowledged.
    fn apply_take_over(&mut self, take_over: &TakeOver) {
        let mut holds = self.holds();
        holds.merge(&Holds { take_overs: vec![take_over.clone()], ..Holds::default() });
        self.take_overs = holds.take_overs;

        if take_over.state == TakeOverState::Withdrawn {
            for open in self.open.values_mut().filter(|open| covers(take_over, open.kind, &open.nodes)) {
                open.acknowledged = false;
            }
        }
    }

    /// The id of the incident that the open fault with this plan id belongs to.
    pub fn incident_of(&self, id: &str) -> Option<&String> {
        self.open.get(id)?.incident.as_ref()
    }

    /// What was done about this fault before.
    pub fn attempts_for(&self, key: &str) -> AttemptHistory {
        self.faults.get(key).cloned().unwrap_or_default()
    }

    /// Limits every stored time to `now_ms`. A clock that ran ahead leaves times in the future, and cooldowns and alerts
    /// would wait until then.
    pub fn rewind_to(&mut self, now_ms: u64) {
        let mut times = vec![&mut self.last_action_ms];
        times.extend(&mut self.moved_leadership_ms);
        for fault in self.faults.values_mut() {
            times.extend(&mut fault.last_failed_ms);
            times.extend(&mut fault.orderly_restart_ms);
            times.extend(&mut fault.starts_ms);
        }
        for open in self.open.values_mut() {
            times.push(&mut open.seen_ms);
            times.extend(&mut open.intent_ms);
            times.extend(&mut open.retried_ms);
            times.extend(open.asks.as_mut().map(|asks| &mut asks.since_ms));
            times.extend(open.taken.iter_mut().map(|past| &mut past.at_ms));
        }

        for at_ms in times {
            *at_ms = now_ms.min(*at_ms);
        }
    }

    /// Applies the next record of the audit log.
    pub fn apply(&mut self, record: &Record) {
        self.generation = self.generation.max(record.generation);
        self.maintenance = record.maintenance.unwrap_or(self.maintenance);
        if let Some(take_over) = &record.take_over {
            self.apply_take_over(take_over);
        }
        if let Some(Event::Pauses(changes)) = &record.event {
            self.pauses.merge(changes);
        }

        match record.phase {
            Phase::State => {
                if let Some(state) = &record.state {
                    *self = (**state).clone();
                }
            }
            Phase::Brake => self.apply_pause(record),
            Phase::Acknowledged => {
                if let Some(open) = self.open.get_mut(&record.id) {
                    open.acknowledged = true;
                }
            }
            Phase::Config | Phase::Unknown => {}
            Phase::Cluster => self.apply_cluster(record),
            _ => self.apply_fault(record),
        }

        if record.incident.is_some()
            && let Some(open) = self.open.get_mut(&record.id)
        {
            open.incident.clone_from(&record.incident);
        }

        // Earlier releases accepted a pause version so high that no resume could exceed it. Lower such a version, so that
        // the pause can be lifted.
        if matches!(record.phase, Phase::Brake | Phase::State)
            && self.pause_version > max_version(record.at_ms())
        {
            self.pause_version = record.at_ms();
        }
    }

    /// Pauses or resumes repairs for all nodes.
    fn apply_pause(&mut self, record: &Record) {
        self.pause_version = record.pause_version.unwrap_or(record.at_ms());

        // A second order during a pause does not change who began the pause. But a record without an operator, such as a
        // change from another daemon, clears the name.
        if self.brake.is_none() || record.by.is_none() {
            self.paused_by.clone_from(&record.by);
        }

        let is_paused = record.on == Some(true);
        self.brake = is_paused.then(|| record.detail.clone());
    }

    /// Notes which cluster the daemon looks after, and which clusters came before it.
    fn apply_cluster(&mut self, record: &Record) {
        if self.cluster_id != record.cluster_id
            && let Some(replaced) = &self.cluster_id
        {
            self.predecessors.add(replaced);
        }
        if let Some(origin) = &record.restored_from {
            self.predecessors.add(origin);
        }
        self.cluster_id.clone_from(&record.cluster_id);
        self.non_members.clone_from(&record.nodes);
    }

    fn apply_fault(&mut self, record: &Record) {
        let Some(kind) = record.kind else { return };
        let key = fault_key(kind, &record.nodes);
        let at_ms = record.at_ms();
        match record.phase {
            Phase::Seen => self.apply_seen(record, kind, at_ms),
            Phase::Denied | Phase::NeedsPerson => self.apply_denial(record, key, at_ms),
            Phase::Intent => self.apply_intent(record, key, at_ms),
            Phase::Outcome => self.apply_outcome(record, key, at_ms),
            Phase::Cleared => self.apply_cleared(record, &key, at_ms),
            _ => {}
        }
    }

    fn apply_seen(&mut self, record: &Record, kind: FaultKind, at_ms: u64) {
        let open = OpenIncident {
            incident: None,
            kind,
            cause: record.cause,
            nodes: record.nodes.clone(),
            seen_ms: at_ms,
            intent_ms: None,
            taken: Vec::new(),
            was_stopped: false,
            last_denial: None,
            asks: None,
            acknowledged: false,
            refusal: None,
            retried_ms: None,
        };
        self.open.insert(record.id.clone(), open);

        while self.open.len() > MAX_OPEN {
            self.open.pop_first();
        }
    }

    fn apply_denial(&mut self, record: &Record, key: String, at_ms: u64) {
        if let Some(open) = self.open.get_mut(&record.id) {
            // Drop the acknowledgement when the cause becomes a replaced cluster. An operator who took over a split
            // brain has not thereby accepted the new cluster.
            if record.cause == Some(Cause::ClusterReplaced) && open.cause != record.cause {
                open.cause = record.cause;
                open.acknowledged = false;
            }

            open.last_denial = Some(denial_text(record.phase, &record.detail));
            open.asks = if record.phase == Phase::NeedsPerson {
                // If an operator was needed already, only the reason changes, and the time stays.
                let since_ms = open.asks.as_ref().map_or(at_ms, |asks| asks.since_ms);
                // The conversion from `StoredRequest` supplies the explanation if an earlier release wrote the record.
                let explanation = record.explanation.clone();
                Some(StoredRequest { since_ms, why: record.detail.clone(), explanation }.into())
            } else {
                None
            };
            open.was_stopped |= record.gate == Some(Gate::Stopped);
        }

        if record.gate == Some(Gate::Budget) {
            self.faults.entry(key).or_default().gave_up = true;
        }
    }

    fn apply_cleared(&mut self, record: &Record, key: &str, at_ms: u64) {
        self.open.remove(&record.id);
        let renews_budget = record.on == Some(true);
        if !renews_budget {
            return;
        }

        // Keep the time of the last orderly restart, because the limit on such restarts is separate from the budget.
        if let Some(fault) = self.faults.get_mut(key) {
            *fault =
                AttemptHistory { orderly_restart_ms: fault.orderly_restart_ms, ..AttemptHistory::default() };
        }

        // Only the record of an operator's retry names a person. A retry also hands the fault back to the daemon.
        let is_operators_retry = record.by.is_some();

        // Forget the steps that were taken, so that they may be tried again.
        for open in self.open.values_mut().filter(|open| open.key() == key) {
            // Keep the containment steps, because they must still be undone.
            open.taken.retain(|past| past.step.action.is_containment());
            open.last_denial = None;
            open.asks = None;
            open.refusal = None;
            if is_operators_retry {
                open.acknowledged = false;
                open.retried_ms = Some(at_ms);
            }
        }
    }

    fn apply_intent(&mut self, record: &Record, key: String, at_ms: u64) {
        if let Some(open) = self.open.get_mut(&record.id) {
            open.intent_ms = Some(at_ms);
            open.asks = None;
            open.last_denial = None;
            open.refusal = None;
            if let Some(step) = &record.step {
                open.taken.push(PastStep { step: step.clone(), at_ms, outcome: None });
            }
            let surplus = open.taken.len().saturating_sub(MAX_TAKEN);
            open.taken.drain(..surplus);
        }

        self.last_action_ms = at_ms;
        if record.step.as_ref().is_some_and(|step| step.action.moves_leadership()) {
            self.moved_leadership_ms = Some(at_ms);
        }

        let fault = self.faults.entry(key).or_default();
        if record.step.as_ref().is_none_or(|step| step.action != Action::Release) {
            fault.starts_ms.push(at_ms);
        }
        if record.step.as_ref().is_some_and(|step| step.restart == Some(Restart::Orderly)) {
            fault.orderly_restart_ms = Some(at_ms);
        }
        let surplus = fault.starts_ms.len().saturating_sub(MAX_STARTS);
        fault.starts_ms.drain(..surplus);
    }

    fn apply_outcome(&mut self, record: &Record, key: String, at_ms: u64) {
        if let Some(open) = self.open.get_mut(&record.id)
            && record.outcome != Some(Outcome::DryRun)
        {
            open.intent_ms = None;
            // An outcome has this gate if a check found that the node would not start again.
            let was_restart_refused = record.gate == Some(Gate::Evidence);
            open.refusal = was_restart_refused.then(|| record.detail.clone());
            if let Some(last) = open.taken.last_mut() {
                last.outcome = record.outcome;
            }
        }

        // A verified repair ends the back-off. It leaves `failures` alone, because the fault may soon return.
        let has_worked = record.outcome == Some(Outcome::Repaired)
            || self.open.get(&record.id).is_some_and(OpenIncident::awaits_history);
        if has_worked && let Some(fault) = self.faults.get_mut(&key) {
            fault.unrepaired_failures = 0;
            fault.last_failed_ms = None;
            fault.last_error = None;
        }

        match record.outcome {
            Some(Outcome::Repaired) => {
                self.open.remove(&record.id);
            }
            Some(Outcome::Failed) => {
                let fault = self.faults.entry(key).or_default();
                fault.failures = fault.failures.saturating_add(1);
                fault.unrepaired_failures = fault.unrepaired_failures.saturating_add(1);
                fault.last_failed_ms = Some(at_ms);
                fault.last_error = Some(record.detail.clone());
            }
            Some(Outcome::Gone) => {
                self.open.remove(&record.id);
                self.faults.entry(key).and_modify(|fault| fault.last_error = None);
            }
            Some(Outcome::Done | Outcome::Interrupted | Outcome::DryRun) | None => {}
        }
    }
}

/// A denial's phase and detail as one string, for comparison with [`OpenIncident::last_denial`].
pub fn denial_text(phase: Phase, detail: &str) -> String {
    format!("{phase:?}: {detail}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_steps_that_were_really_taken_are_listed() {
        let past =
            |action, outcome| json!({"step": {"step": action, "node": "n1"}, "at_ms": 0, "outcome": outcome});
        let taken = [
            past("step_down", "failed"),
            past("snapshot", "interrupted"),
            past("step_down", "done"),
            past("restart_process", "failed"),
        ];
        let open = json!({"kind": "deadlock", "nodes": ["n1"], "seen_ms": 0, "acknowledged": false,
            "taken": taken, "refusal": "its log is damaged"});
        let open: OpenIncident = serde_json::from_value(open).unwrap();

        let expected = json!([{"description": "move leadership away from n1", "has_failed": false}]);
        assert_eq!(json!(open.ended_steps()), expected);
    }
}
