//! PURE. One round: from an observation of the cluster to the records to write and the steps to take.
//!
//! The [`Tracker`] keeps what spans rounds and dies with the process: how often a fault was seen
//! in a row, and which repairs wait to be verified. What must survive a restart is in the [`IncidentHistory`].
//!
//! Terms:
//!
//! - A *fault* is one kind of failure on one set of nodes. An [`Incident`] value describes a fault as one observation
//!   shows it. Its [`Proof`] is what the node's host shows, such as that the process is dead.
//! - A fault is *confirmed* once enough rounds in a row have shown it. Only then does the tracker record it in the audit.
//! - A fault's *budget* is the number of repair attempts that it may use.
//! - The *lease* is the cluster-wide lock that lets one daemon repair at a time.
//! - The *ledger* runs after the tracker, and groups the plans into the incidents that operators see.
//!
//! Invariant: the tracker begins and ends plans. Only the ledger begins and ends the incidents that operators see.
//!
//! Invariant: a node has at most one repair under way, and the symptoms of that repair do not become new faults. The
//! whole cluster has at most one repair that replaces data or restarts a node.
//!
//! Invariant: a fault that was not seen for longer than `max_evidence_age_ms` must be confirmed anew.

mod circumstances;
mod containment;
pub mod deferral;
mod disputed_nodes;
mod endings;
mod escalation;
pub mod holds;
mod leadership;
pub mod pauses;
pub mod plan;
pub mod policy;
pub mod preconditions;
mod records;
pub mod remedy;
pub mod repair_steps;
mod repairs;
pub mod retries;
pub mod step;
pub mod timing;
pub mod verify;

use crate::audit::incident_history::{
    IncidentHistory, OpenIncident, START_WINDOW_MS, denial_text, parse_key,
};
use crate::audit::record::{DAEMON, Event, Phase, Record};
use crate::decide::disputed_nodes::DisputedNodes;
use crate::decide::escalation::Denial;
use crate::decide::plan::{Next, Plan, plan};
use crate::decide::policy::{Policy, PolicyDecision};
use crate::decide::records::{cause_record, fresh_budget};
use crate::decide::remedy::PlanInput;
use crate::decide::repairs::Repair;
use crate::decide::step::{Gate, Lease, Step};
use crate::observe::cluster_identity::{self, Comparison};
use crate::observe::incidents::{Incident, Proof, incidents_of};
use crate::observe::observation::{Observation, ProcessState};
use api::holds::TakeOver;
use api::repair::{Blocker, Explanation};
use jiff::Timestamp;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::Discriminant;
use triage::evidence::episode::Episode;
use triage::{Cause, FaultKind};

/// How long a node must be healthy before its count of attempts is reset. A longer cooldown in the rule takes precedence.
const MIN_HEALTHY_HOLD_MS: u64 = 10_000;

/// A live process that does not listen may just be starting or ending. Its plan is hidden from operators for this long.
const BINDING_MS: u64 = 5_000;

/// What a round works with.
#[derive(Debug)]
pub struct Round<'a> {
    pub observation: &'a Observation,
    pub policy: &'a Policy,
    pub history: &'a IncidentHistory,
    /// The time at which the round decides.
    pub at: Timestamp,
    /// Counts up with every round.
    pub generation: u64,
    /// How old evidence may be, ms.
    pub max_evidence_age_ms: u64,
    /// Observations closer together than this count as one round, ms.
    pub round_gap_ms: u64,
    /// The shorter gap that applies when the host proves that a process is dead, ms. A slow network can't
    /// fake that proof, so it may be confirmed sooner.
    pub proven_gap_ms: u64,
    /// True if the daemon only observes, and takes no step.
    pub dry_run: bool,
    /// The state of the cluster's lease for repairs.
    pub lease: Lease,
}

impl Round<'_> {
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.at.as_millisecond()).unwrap_or(0)
    }
}

/// How soon the next observation should follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckUrgency {
    /// Nothing is happening.
    Calm,
    /// Something is wrong, or suspected.
    Watching,
    /// A step is nearly due, and waits for one more observation or for the lease.
    Confirming,
    /// A repair waits to be verified.
    Verifying,
}

/// The state of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanState {
    /// Its steps are being taken.
    Allowed,
    /// A gate denies it.
    Denied,
    /// Its steps were taken; the outcome is awaited.
    Verifying,
    /// The cause lasts, and clients are served in spite of it.
    Contained,
}

/// A plan as people see it.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(into = "triage::evidence::daemon_api::Plan")]
pub struct PlanView {
    pub id: String,
    /// The id of its incident, which may span several plans.
    pub incident: String,
    /// The severity of that incident.
    pub severity: Option<triage::Severity>,
    pub kind: FaultKind,
    pub cause: Option<Cause>,
    pub nodes: Vec<String>,
    /// The next step. The list is empty if there is none.
    pub steps: Vec<Step>,
    /// The next step, described for operators.
    pub next_step: Option<String>,
    /// Whether the daemon has given the repair up. The ledger decides what that means for the incident.
    pub needs_operator: bool,
    /// Whether `holdfast repair retry` makes the daemon act.
    pub can_retry: bool,
    /// Whether the node must be left running, because it might not start again.
    pub must_not_restart: bool,
    /// Whether an operator has taken the fault over.
    pub acknowledged: bool,
    /// The operator who has taken the fault over.
    pub taken_over_by: Option<String>,
    /// The state of the plan.
    pub standing: PlanState,
    /// The gate that denies the plan.
    pub gate: Option<Gate>,
    /// What that gate means to other programs.
    pub blocker: Option<Blocker>,
    /// The text of `explanation`.
    pub why: String,
    /// Why the plan is in its state, and what an operator can do about that.
    pub explanation: Explanation,
    /// The diagnosis's general advice for this cause, whatever the state of the plan.
    pub instruction: String,
    /// Whether the cause is gone, and only its containment or the copy of a history is left.
    pub is_over: bool,
    /// What shows the fault.
    pub evidence: Vec<String>,
    /// The observation it rests on.
    pub generation: u64,
    /// How long ago the fault was first seen.
    pub age_ms: u64,
}

impl PlanView {
    /// Sets `explanation`, and `why` to its text.
    pub(crate) fn explain(&mut self, explanation: Explanation) {
        self.why = explanation.to_string();
        self.explanation = explanation;
    }

    /// Whether it is denied by a gate that will not open by waiting.
    pub(crate) fn is_left_alone(&self) -> bool {
        use Gate::{Acknowledged, Actuator, Brake, Budget, Maintenance, Policy};
        matches!(self.gate, Some(Acknowledged | Actuator | Brake | Budget | Maintenance | Policy))
    }
}

/// What a round decided.
#[derive(Debug)]
pub struct Decision {
    /// To be written, in order, before anything is done.
    pub records: Vec<Record>,
    /// The plans whose step begins once the records are written.
    pub start: Vec<Plan>,
    /// Every fault, with its plan.
    pub plans: Vec<PlanView>,
    /// How soon the next observation should follow.
    pub pace: CheckUrgency,
    /// True if a later round must settle something: a fault is unconfirmed, a plan awaits the lease, or a node copies history.
    pub unsettled: bool,
    /// No node answers, and the daemon can't say why.
    pub blind: bool,
}

impl Decision {
    /// Whether there is a step for which the cluster's lease is needed.
    pub fn wants_lease(&self) -> bool {
        // Ask for the lease only if a step is allowed or is about to be. Holding the lease for a step that stays denied
        // would block the other daemons' repairs.
        let is_due = |gate| matches!(gate, None | Some(Gate::Lease | Gate::Confirmation | Gate::Busy));
        self.plans.iter().any(|plan| !plan.steps.is_empty() && is_due(plan.gate)) && !self.blind
    }
}

/// A fault that has a plan, and how often it was seen.
#[derive(Debug, Clone)]
pub(crate) struct TrackedPlan {
    /// The plan's id in the audit. The ledger decides which incident the plan belongs to, and names that.
    id: String,
    /// When the fault was first seen.
    first_ms: u64,
    /// When the fault was last seen.
    last_ms: u64,
    /// When the last observation that counted towards `rounds` was made.
    counted_at_ms: Option<u64>,
    /// How many rounds in a row have shown the fault.
    rounds: u32,
    /// Whether the node was stopped on purpose, as of the last observation.
    stopped: bool,
    /// The process that hangs.
    pid: Option<i32>,
    /// What kind of proof the last observation had.
    proof_kind: Option<Discriminant<Proof>>,
    /// The rounds that showed the fault under any name. They only delay the end of a containment.
    signs: Episode,
    /// When the fault was last absent, while its containment kept the plan open.
    absent_ms: u64,
}

impl TrackedPlan {
    /// A fault that no round has counted yet.
    fn new(id: String, first_ms: u64, last_ms: u64) -> Self {
        TrackedPlan {
            id,
            first_ms,
            last_ms,
            counted_at_ms: None,
            rounds: 0,
            stopped: false,
            pid: None,
            proof_kind: None,
            signs: Episode::default(),
            absent_ms: 0,
        }
    }

    /// How long before this round the fault was first seen.
    fn age_ms(&self, round: &Round<'_>) -> u64 {
        round.now_ms().saturating_sub(self.first_ms)
    }

    /// Makes the fault unconfirmed again.
    fn reset_count(&mut self) {
        self.rounds = 0;
        self.counted_at_ms = None;
    }

    /// Notes which process hangs. A new process inherits neither the age nor the confirmation of the last one's hang.
    fn note_hung_process(&mut self, pid: i32, seen_ms: u64) {
        if self.pid.is_some_and(|earlier| earlier != pid) {
            self.first_ms = seen_ms;
            // This makes `note_proof` reset the count.
            self.proof_kind = None;
        }
        self.pid = Some(pid);
    }

    /// Notes the proof of the latest observation. If that proof shows a new situation, the fault's age or count restarts.
    fn note_proof(&mut self, proof: &Proof, seen_ms: u64) {
        // The age restarts when a stop on purpose begins or ends. For example, a node that crashes after an hour's stop
        // has not been crashed for an hour.
        let stopped = matches!(proof, Proof::Stopped { .. });
        if self.stopped != stopped {
            self.stopped = stopped;
            self.first_ms = seen_ms;
        }

        // The count restarts when the kind of proof changes. For example, a process that was starting in one round and is
        // dead in the next has been seen dead only once.
        let proof_kind = Some(std::mem::discriminant(proof));
        if self.proof_kind != proof_kind {
            self.proof_kind = proof_kind;
            self.reset_count();
        }
    }

    /// Counts this round's observation towards the fault's confirmation, unless the last counted one is too recent.
    fn count_round(&mut self, round: &Round<'_>, proof: &Proof) {
        let seen_ms = round.observation.at_ms;
        if seen_ms.saturating_sub(self.last_ms) > round.max_evidence_age_ms {
            self.reset_count();
        }
        self.last_ms = seen_ms;

        let uses_short_gap = *proof == Proof::Dead || has_taken_step(round, &self.id);
        let gap_ms = if uses_short_gap { round.proven_gap_ms } else { round.round_gap_ms };
        if self.counted_at_ms.is_none_or(|at| seen_ms.saturating_sub(at) >= gap_ms) {
            self.counted_at_ms = Some(seen_ms);
            self.rounds = self.rounds.saturating_add(1);
        }
    }
}

/// What a round has established about a fault, whatever the gates say about its plan.
struct FaultStatus {
    /// When the fault was first seen.
    first_ms: u64,
    /// How long ago that was.
    age_ms: u64,
    is_confirmed: bool,
    /// Whether an operator has taken the fault over.
    acknowledged: bool,
}

/// The daemon's memory between rounds: the faults that it sees, and the repairs under way.
#[derive(Debug, Default)]
pub struct Tracker {
    /// The faults that have a plan, by [`Incident::key`].
    pub(crate) faults: BTreeMap<String, TrackedPlan>,
    /// The repairs that have begun and have no outcome yet, by the node under repair.
    pub(crate) under_way: BTreeMap<String, Repair>,
    /// By plan id, the faults for which an earlier daemon began a step and recorded no outcome.
    pub(crate) unfinished: BTreeMap<String, OpenIncident>,
    /// Since when each healthy node has been healthy.
    healthy_since_ms: BTreeMap<String, u64>,
    /// Since when the cluster has had no leader. `None` while it has one.
    leaderless_since_ms: Option<u64>,
    /// Since when clients have not been served. `None` while they are.
    outage_since_ms: Option<u64>,
    /// For each take-over, since when this daemon has waited in vain to see its incident. The value is `holds::WAS_SEEN`
    /// if the daemon has seen the incident.
    unseen_since_ms: BTreeMap<TakeOver, u64>,
    /// Nodes whose last report said that their log or disk is unhealthy. They might lose entries in a restart.
    unhealthy_storage: BTreeSet<String>,
    /// The nodes whose data may differ from the majority's.
    disputed: DisputedNodes,
    /// Decides whether leadership may be moved again.
    moves: leadership::MoveBudget,
    /// Records of outcomes that could not be written to the audit yet.
    unwritten: Vec<Record>,
    /// Holds one repair back during a drill.
    deferral: Option<deferral::Deferral>,
    /// Whether an alert about the drill's node has arrived since the last round.
    has_drill_alert: bool,
}

impl Tracker {
    /// A tracker that knows what an earlier daemon left open: faults to confirm again, and steps with no
    /// recorded outcome.
    pub fn restore(history: &IncidentHistory) -> Self {
        let mut tracker = Tracker { disputed: DisputedNodes::restore(history), ..Tracker::default() };
        for (id, open) in &history.open {
            // This process has never seen the fault, so it has no time of last sight.
            let tracked = TrackedPlan::new(id.clone(), open.seen_ms, 0);
            tracker.faults.insert(open.key(), tracked);
            if open.intent_ms.is_some() {
                tracker.unfinished.insert(id.clone(), open.clone());
            }
        }
        tracker
    }

    /// Takes the records that could not be written to the audit, and keeps those that report a taken step or an outcome.
    ///
    /// Those records report what has already happened, so the next round applies them and writes them first. The other
    /// records are dropped, because the next round decides again. Few records pile up, because no step starts while the
    /// audit can't be written.
    pub fn keep_outcomes(&mut self, unwritten: &[Record]) {
        let has_happened = |record: &&Record| matches!(record.phase, Phase::Outcome | Phase::Taken);
        self.unwritten.extend(unwritten.iter().filter(has_happened).cloned());
    }

    /// Resets the fault's count of rounds, so that it must be confirmed again before the next step.
    pub(crate) fn restart_confirmation(&mut self, id: &str) {
        if let Some(tracked) = self.faults.values_mut().find(|tracked| tracked.id == id) {
            tracked.reset_count();
        }
    }

    /// Decides one round. `new_plan_id` gives ids to the plans for faults that were not there before.
    pub fn round(&mut self, round: &Round<'_>, new_plan_id: &mut dyn FnMut() -> String) -> Decision {
        let blind = round.observation.is_blind();
        let mut decision = Decision {
            records: std::mem::take(&mut self.unwritten),
            start: Vec::new(),
            plans: Vec::new(),
            pace: CheckUrgency::Calm,
            unsettled: false,
            blind,
        };

        decision.records.extend(pauses::expire(round.history, round.at, round.observation.clock_skew));
        self.examine_unfinished(round, &mut decision);
        self.judge_repairs(round, &mut decision);
        decision.records.extend(non_members_record(round));
        decision.records.extend(maintenance_record(round));

        // Apply this round's records to a clone of the history, so that an outcome counts at once for cooldown and budget.
        let mut history = round.history.clone();
        decision.records.iter().for_each(|record| history.apply(record));
        let round = &Round { history: &history, ..*round };

        let incidents = self.find_incidents(round, &mut decision);
        self.update_from(round.observation);
        self.update_deferral(round, &incidents);

        let mut present_keys = BTreeSet::new();
        // A symptom of a repair under way gets no plan. It stays in `incidents`, because it shows which node may be wrong.
        let to_plan: Vec<&Incident> =
            incidents.iter().filter(|incident| !self.is_covered_by_repair(incident)).collect();
        for incident in to_plan {
            present_keys.insert(incident.key());
            self.end_if_relapsed(round, &incident.key(), &mut decision);
            self.track(round, incident, new_plan_id);
            self.decide(round, incident, &incidents, &mut decision);
        }

        self.end_vanished_faults(round, &present_keys, &mut decision);
        self.end_take_overs(round, &mut decision);
        self.update_healthy_since(round.observation);
        self.renew_budgets(round, &mut decision);

        if self.is_repairing() || !self.unfinished.is_empty() {
            decision.pace = CheckUrgency::Verifying;
        } else if !self.faults.is_empty() {
            decision.pace = decision.pace.max(CheckUrgency::Watching);
        }
        decision
    }

    /// The incidents of this round. If another cluster has replaced the known one, that is the only incident.
    fn find_incidents(&mut self, round: &Round<'_>, decision: &mut Decision) -> Vec<Incident> {
        let comparison = cluster_identity::compare(round.observation, round.history);
        if let Comparison::Replaced(incident) = comparison {
            return vec![incident];
        }

        if let Comparison::Adopt { id, why } = comparison {
            // The disputes refer to log indexes, and those of another cluster say nothing about this one.
            self.disputed = DisputedNodes::default();

            // A `Cluster` record replaces the list of non-members, so repeat that list if the cluster stays the same.
            let mut record = Record::new(round.at, DAEMON, Phase::Cluster, round.generation, why);
            if round.history.cluster_id.as_ref() == Some(&id) {
                record.nodes.clone_from(&round.history.non_members);
            }
            record.restored_from = cluster_identity::origin(round.observation, &id).cloned();
            record.cluster_id = Some(id);
            decision.records.push(record);
        }

        let mut incidents = incidents_of(round.observation, round.history);
        // A fault whose cause is gone keeps its plan until its containment is undone.
        incidents.extend(containment::lingering(round.observation, round.history, &incidents));
        incidents
    }

    /// Whether the incident is already being repaired, or is a symptom of a repair under way.
    fn is_covered_by_repair(&self, incident: &Incident) -> bool {
        let key = incident.key();
        let is_being_repaired = self.under_way.values().any(|repair| repair.key() == key)
            || self.unfinished.values().any(|open| open.key() == key);
        if is_being_repaired {
            return true;
        }

        let is_under_repair = |node: &String| {
            self.under_way.contains_key(node)
                || self.unfinished.values().any(|open| open.nodes.contains(node))
        };
        match incident.kind {
            // These never count as symptoms of a repair.
            FaultKind::SplitBrain | FaultKind::StateDivergence | FaultKind::LogCorruption => false,
            // These concern the whole cluster, so any repair that awaits verification explains them.
            FaultKind::TermDivergence | FaultKind::ServiceOutage => {
                self.under_way.values().any(|repair| !repair.step.action.ends_with_its_answer())
            }
            FaultKind::NetworkPartition => incident.nodes.iter().any(is_under_repair),
            _ => !incident.nodes.is_empty() && incident.nodes.iter().all(is_under_repair),
        }
    }

    /// Counts this observation towards the confirmation of the incident's fault.
    fn track(&mut self, round: &Round<'_>, incident: &Incident, new_plan_id: &mut dyn FnMut() -> String) {
        let seen_ms = round.observation.at_ms;
        let tracked = self
            .faults
            .entry(incident.key())
            .or_insert_with(|| TrackedPlan::new(new_plan_id(), seen_ms, seen_ms));

        tracked.signs.record(containment::shows_fault(incident, round.observation), round.at);
        if incident.proof == Proof::Over {
            tracked.absent_ms = round.now_ms();
        }

        if let Some(pid) = hung_process(round.observation, incident) {
            tracked.note_hung_process(pid, seen_ms);
        }
        tracked.note_proof(&incident.proof, seen_ms);
        tracked.count_round(round, &incident.proof);
    }

    /// Plans for one incident and asks the policy. Then it begins the step, or reports why the step is denied.
    fn decide(
        &mut self,
        round: &Round<'_>,
        incident: &Incident,
        incidents: &[Incident],
        decision: &mut Decision,
    ) {
        let Some(tracked) = self.faults.get(&incident.key()).cloned() else { return };

        let input = self.plan_input(round, incident, incidents, &tracked);
        let mut plan = plan(&tracked.id, incident, input, round.generation);
        let mut policy_decision = match &plan.next {
            // The daemon leaves a node alone that was stopped on purpose. The gate only decides about an alert.
            Next::Operator(why) if matches!(incident.proof, Proof::Stopped { .. }) => PolicyDecision::Deny {
                gate: gate_of_stop(round, incident, tracked.first_ms),
                why: why.clone(),
            },
            _ => self.ask_policy(round, &plan, &tracked, incidents),
        };

        let status = record_fault(round, &plan, &tracked, decision);

        if let Some(denial) = self.deferral().and_then(|deferral| deferral.denial(incident, &policy_decision))
        {
            // A plan without a step does not ask for the lease, which other daemons may need for their repairs.
            plan.next = Next::Wait(String::new());
            policy_decision = denial;
        }

        match policy_decision {
            PolicyDecision::Allow => self.start_next_step(round, plan, &status, decision),
            PolicyDecision::Deny { gate, why } => {
                let denial = self.assess_denial(round, &plan, gate, why, status.first_ms);
                self.report_denial(round, &plan, denial, &status, decision);
            }
        }
    }

    /// Records the intent to take the plan's step, and adds the plan to those that start once the records are written.
    fn start_next_step(
        &mut self,
        round: &Round<'_>,
        plan: Plan,
        status: &FaultStatus,
        decision: &mut Decision,
    ) {
        let Some(step) = plan.step() else { return };

        let mut intent = cause_record(round, &plan, Phase::Intent, step.to_string());
        intent.step = Some(step.clone());
        decision.records.push(cause_record(round, &plan, Phase::Planned, step.to_string()));
        decision.records.push(intent);

        let doing = Explanation::new(step.to_string());
        decision.plans.push(plan_view(&plan, PlanState::Allowed, None, doing, status.age_ms));
        self.begin(round, &plan, step, status.first_ms);
        decision.start.push(plan);
    }

    /// Shows a denied plan to operators, and records the denial if it is new and likely to last.
    fn report_denial(
        &self,
        round: &Round<'_>,
        plan: &Plan,
        denial: Denial,
        status: &FaultStatus,
        decision: &mut Decision,
    ) {
        let incident = &plan.incident;
        let open = round.history.open.get(&plan.id);
        let gate = denial.gate;
        let alerts_operator = round.policy.rule(incident.kind).escalate && denial.needs_operator;
        let record = records::denial(round, plan, gate, &denial.why, alerts_operator);

        // Hide the plan of a process that may still be starting, unless its fault is already in the audit.
        let may_be_starting = matches!(incident.proof, Proof::Alive { .. }) && status.age_ms < BINDING_MS;
        if !may_be_starting || open.is_some() {
            let mut view = self.denied_plan_view(round, plan, denial, status);
            view.needs_operator = status.is_confirmed && alerts_operator;
            decision.plans.push(view);
        }

        // Do not record the denial while the fault is unconfirmed or the lease is awaited: the next round may lift it.
        let awaits_lease = gate == Gate::Lease && round.lease == Lease::Asked;
        if !status.is_confirmed || awaits_lease {
            decision.unsettled = true;
            // Observe again soon if the node is down, if only the lease is missing, or if the repair has begun.
            let is_down = incident.proof == Proof::Dead || incident.cause == Cause::Hung;
            if is_down || awaits_lease || has_taken_step(round, &plan.id) {
                decision.pace = decision.pace.max(CheckUrgency::Confirming);
            }
            return;
        }

        // Record the denial only if it differs from the last one.
        let last_denial = open.and_then(|open| open.last_denial.as_deref());
        if last_denial != Some(denial_text(record.phase, &record.detail).as_str()) {
            decision.records.push(record);
        }
    }

    /// A denied plan as operators see it. The caller fills in the need for an operator.
    fn denied_plan_view(
        &self,
        round: &Round<'_>,
        plan: &Plan,
        denial: Denial,
        status: &FaultStatus,
    ) -> PlanView {
        // A fault counts as contained only while clients are served.
        let is_contained = denial.gate == Gate::Contained && self.outage_since_ms.is_none();
        let state = if is_contained { PlanState::Contained } else { PlanState::Denied };

        let mut view = plan_view(plan, state, Some(denial.gate), denial.why, status.age_ms);
        view.acknowledged = status.acknowledged;
        view.taken_over_by = holds::taken_over(round.history, &plan.incident).map(|held| held.by.clone());
        if denial.must_not_restart {
            view.must_not_restart = true;
            view.blocker = Some(Blocker::MightNotStart);
            view.can_retry = true;
        }
        view
    }

    /// Collects what the choice of the incident's next step depends on.
    fn plan_input<'a>(
        &self,
        round: &Round<'a>,
        incident: &Incident,
        incidents: &[Incident],
        tracked: &TrackedPlan,
    ) -> PlanInput<'a> {
        let open = round.history.open.get(&tracked.id);
        let age_ms = tracked.age_ms(round);

        // Count the steps for earlier occurrences of this fault, in the window that ends when this occurrence began.
        let attempts = round.history.attempts_for(&incident.key());
        let window_start_ms = tracked.first_ms.saturating_sub(START_WINDOW_MS);
        let earlier_steps = attempts.steps_since(window_start_ms) - attempts.steps_since(tracked.first_ms);

        // A spare replaces only a voter that has been gone without a pause.
        let unbroken_ms = age_ms.min(round.now_ms().saturating_sub(tracked.absent_ms));

        PlanInput {
            observation: round.observation,
            taken: open.map_or(&[], |open| &open.taken),
            was_stopped: open.is_some_and(|open| open.was_stopped),
            age_ms,
            backup: round.policy.backup,
            may_restart: self.may_restart(round, incident, incidents),
            may_move_leadership: self.moves.allows(round, incident),
            spares: if unbroken_ms >= round.policy.dead_node_ms { &round.policy.spares } else { &[] },
            dead_node_ms: round.policy.dead_node_ms,
            earlier_steps: earlier_steps as u64,
            is_calm: containment::is_calm(&tracked.signs, round.observation, round.at),
        }
    }

    fn update_healthy_since(&mut self, observation: &Observation) {
        for (node, view) in &observation.nodes {
            if view.is_healthy() {
                self.healthy_since_ms.entry(node.clone()).or_insert(observation.at_ms);
            } else {
                self.healthy_since_ms.remove(node);
            }
        }
    }

    /// Resets the count of attempts of each fault that has ended, and whose nodes have been healthy long enough.
    fn renew_budgets(&self, round: &Round<'_>, decision: &mut Decision) {
        for (key, _) in round.history.faults.iter().filter(|(_, attempts)| !attempts.is_fresh()) {
            if self.faults.contains_key(key) {
                continue;
            }
            let Some((kind, nodes)) = parse_key(key) else { continue };

            let hold_ms = round.policy.rule(kind).cooldown_ms.max(MIN_HEALTHY_HOLD_MS);
            let has_stayed_healthy = |node: &String| {
                self.healthy_since_ms
                    .get(node)
                    .is_some_and(|since| round.observation.at_ms.saturating_sub(*since) >= hold_ms)
            };
            if nodes.iter().all(has_stayed_healthy) {
                let detail = format!("healthy for {} s: the count of attempts is reset", hold_ms / 1000);
                decision.records.push(fresh_budget(round.at, DAEMON, round.generation, kind, nodes, detail));
            }
        }
    }
}

/// Adds the records that open a newly confirmed fault in the audit, and that mark it as taken over. Returns the fault's
/// status after those records.
fn record_fault(
    round: &Round<'_>,
    plan: &Plan,
    tracked: &TrackedPlan,
    decision: &mut Decision,
) -> FaultStatus {
    let age_ms = tracked.age_ms(round);
    let open = round.history.open.get(&tracked.id);

    // A plan waits if its fault may still end by itself. Such a fault stays unconfirmed, however often it is seen.
    let needed_rounds = round.policy.rule(plan.incident.kind).confirmations_rounds;
    let is_confirmed = !matches!(plan.next, Next::Wait(_)) && tracked.rounds >= needed_rounds;
    if is_confirmed && open.is_none() {
        let detail = format!("first seen {:.1} s ago, in {} rounds", age_ms as f64 / 1000.0, tracked.rounds);
        decision.records.push(cause_record(round, plan, Phase::Seen, detail));
    }

    // An operator may have taken the fault over at another daemon. Note that, once the fault is in the audit.
    let is_in_audit = is_confirmed || open.is_some();
    let take_over_record = if is_in_audit { holds::follow_take_over(round, plan) } else { None };
    let acknowledged = take_over_record.is_some() || open.is_some_and(|open| open.acknowledged);
    decision.records.extend(take_over_record);

    FaultStatus { first_ms: tracked.first_ms, age_ms, is_confirmed, acknowledged }
}

/// Whether the audit has a step for this plan.
fn has_taken_step(round: &Round<'_>, plan_id: &str) -> bool {
    round.history.open.get(plan_id).is_some_and(|open| !open.taken.is_empty())
}

/// The id of the process that hangs, if the incident is a hang and the host shows the process.
fn hung_process(observation: &Observation, incident: &Incident) -> Option<i32> {
    if incident.cause != Cause::Hung {
        return None;
    }
    let view = observation.nodes.get(incident.nodes.first()?)?;
    match &view.process {
        ProcessState::Paused { pid } | ProcessState::Running { pid: Some(pid) } => Some(*pid),
        _ => None,
    }
}

/// The record to write if the set of configured nodes that are not members has changed.
fn non_members_record(round: &Round<'_>) -> Option<Record> {
    let nodes = cluster_identity::changed_non_members(round.observation, round.history)?;
    let detail = match nodes {
        [] => "every configured node is a member".to_owned(),
        _ => format!("not a member, so never started: {}", nodes.join(", ")),
    };

    let record = Record::new(round.at, DAEMON, Phase::Cluster, round.generation, detail);
    Some(Record { cluster_id: round.history.cluster_id.clone(), nodes: nodes.to_vec(), ..record })
}

/// The record to write if maintenance has begun or ended. A round without any report can't tell.
fn maintenance_record(round: &Round<'_>) -> Option<Record> {
    round.observation.reports().next()?;
    let enabled = round.observation.maintenance();
    if enabled == round.history.maintenance {
        return None;
    }

    let detail = if enabled { "the cluster is in maintenance" } else { "maintenance has ended" };
    let record = Record::of_event(round.at, DAEMON, round.generation, Event::Maintenance, detail);
    Some(Record { maintenance: Some(enabled), ..record })
}

/// The gate for a node that was stopped on purpose. The daemon never starts such a node, but `Gate::Policy` alerts an
/// operator and `Gate::Stopped` does not.
///
/// An operator is alerted when the grace period is over, unless the stop is a planned one, as in maintenance. An operator
/// is alerted at once if service is out and the nodes that still report are only a minority.
fn gate_of_stop(round: &Round<'_>, incident: &Incident, first_ms: u64) -> Gate {
    // The grace period begins with the stop. If the host does not know that time, it begins when the daemon saw the stop.
    let stopped_since_ms = match incident.proof {
        Proof::Stopped { at_ms: Some(at_ms) } => at_ms.min(first_ms),
        _ => first_ms,
    };
    let is_overdue = round.now_ms().saturating_sub(stopped_since_ms) >= round.policy.stop_grace_ms;

    let cluster = &round.observation.cluster;
    let is_planned =
        incident.nodes.iter().filter_map(|id| cluster.node(id)).any(|node| cluster.is_planned_stop(node));

    let reporting = cluster.quorum.reporting.len();
    let only_minority_reports = reporting > 0 && reporting < cluster.quorum.majority;
    let stops_service = cluster.service.is_out() && only_minority_reports;

    if (is_overdue && !is_planned) || stops_service { Gate::Policy } else { Gate::Stopped }
}

/// The plan as operators see it. The caller fills in take-overs and the need for an operator.
fn plan_view(
    plan: &Plan,
    standing: PlanState,
    gate: Option<Gate>,
    why: Explanation,
    age_ms: u64,
) -> PlanView {
    PlanView {
        id: plan.id.clone(),
        incident: String::new(),
        severity: None,
        kind: plan.incident.kind,
        nodes: plan.incident.nodes.clone(),
        steps: plan.step().into_iter().cloned().collect(),
        next_step: plan.step().map(Step::to_string),
        needs_operator: false,
        acknowledged: false,
        taken_over_by: None,
        must_not_restart: false,
        can_retry: matches!(gate, Some(Gate::Budget | Gate::Cooldown)),
        cause: Some(plan.incident.cause),
        standing,
        gate,
        blocker: gate.map(|gate| escalation::blocker(plan, gate)),
        why: why.to_string(),
        explanation: why,
        instruction: plan.incident.instruction.clone(),
        is_over: plan.incident.proof == Proof::Over,
        evidence: plan.incident.evidence.clone(),
        generation: plan.generation,
        age_ms,
    }
}
