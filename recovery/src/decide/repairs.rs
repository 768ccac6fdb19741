//! PURE. Follows each step from its start to its outcome.
//!
//! A step is carried out in the background ([`crate::driver`]); until it has ended, nothing is judged. Then
//! the daemon waits until the node is healthy and the fault has stayed away for a while. If the step's time
//! runs out first, it has failed, and the next step follows. If the node hits another failure meanwhile, the
//! step can't be verified: it ends at once, and the next round decides what to repair first.
//!
//! A step is *announced* once the audit has the intent to take it. If an earlier process of this daemon announced a
//! step and then ended, this process checks what became of the step before it repeats anything. If the step may have
//! worked, this process *adopts* it, and verifies it like one of its own.
//!
//! The *patient* is the node that a repair is meant to make healthy.

use crate::audit::incident_history::{OpenIncident, fault_key};
use crate::audit::record::{Phase, Record};
use crate::decide::plan::Plan;
use crate::decide::preconditions::Preconditions;
use crate::decide::records::fault_record;
use crate::decide::step::{Action, Gate, Outcome, Step};
use crate::decide::verify::{self, Judgement, Target};
use crate::decide::{Decision, PlanState, PlanView, Round, Tracker};
use crate::error::RecoveryError;
use crate::observe::observation::{NodeView, Observation, ProcessState};
use api::cluster::Role;
use jiff::Timestamp;
use triage::{Cause, FaultKind};

/// How long a fault has to stay away before a repair counts.
const STAY_AWAY_MS: u64 = 2_000;

/// A repair whose step was announced and whose outcome is awaited.
#[derive(Debug, Clone)]
pub(crate) struct Repair {
    /// The id of the repair's plan.
    pub(crate) id: String,
    pub(crate) kind: FaultKind,
    pub(crate) nodes: Vec<String>,
    pub(crate) step: Step,
    /// What the patient must reach for the repair to count as verified.
    target: Target,
    cause: Option<Cause>,
    /// When the fault was first seen.
    first_ms: u64,
    evidence: Vec<String>,
    /// The step is being carried out.
    is_running: bool,
    /// An earlier process of this daemon announced the step.
    adopted: bool,
    /// Whether the node has reported any role other than `Failed` or `Removed` since the step.
    has_taken_part: bool,
    /// Since when the node has been healthy and free of the fault, without interruption.
    well_since_ms: Option<u64>,
}

impl Repair {
    fn new(
        round: &Round<'_>,
        id: &str,
        kind: FaultKind,
        nodes: &[String],
        patient: &str,
        step: Step,
    ) -> Self {
        let votes = round.observation.voters().iter().any(|voter| voter == patient);
        let target = Target {
            node: patient.to_owned(),
            action: step.action,
            votes,
            commit_index: round.observation.commit_index(),
            by_cluster: round.observation.commit_indexes(),
            deadline_ms: round.now_ms() + verify::limit_ms(step.action),
        };
        Repair {
            id: id.to_owned(),
            kind,
            nodes: nodes.to_vec(),
            step,
            target,
            first_ms: round.now_ms(),
            evidence: Vec::new(),
            is_running: true,
            cause: None,
            adopted: false,
            has_taken_part: false,
            well_since_ms: None,
        }
    }

    /// Whether the step has been carried out, and the patient answers again.
    pub(crate) fn is_back(&self, observation: &Observation) -> bool {
        !self.is_running && observation.report_of(&self.target.node).is_some()
    }

    pub(crate) fn key(&self) -> String {
        fault_key(self.kind, &self.nodes)
    }

    /// Whether this repair keeps all other exclusive repairs from running, on any node.
    pub(crate) const fn is_exclusive(&self) -> bool {
        Preconditions::of(&self.step).alone
    }

    /// Judges from this round's observation whether the step has helped.
    fn judge(&mut self, round: &Round<'_>) -> Judgement {
        if self.is_running {
            return Judgement::Wait(format!("in progress: {}", self.step));
        }
        if let Some(why) = self.watch_for_other_failure(round.observation) {
            return Judgement::Interrupted(why);
        }

        verify::extend_for_progress(&mut self.target, round.observation);
        let judgement = verify::judge(&self.target, round.observation);
        let Judgement::Repaired(why) = judgement else {
            self.well_since_ms = None;
            return judgement;
        };
        if self.kind == FaultKind::ProcessCrash {
            return Judgement::Repaired(why);
        }

        // The node is healthy. The fault must also be gone, and stay away for `STAY_AWAY_MS`.
        if round.observation.shows(self.kind, &self.target.node) {
            self.well_since_ms = None;
            let still_seen = format!("{} is still seen", self.kind);
            let is_overdue = round.observation.at_ms >= self.target.deadline_ms;
            return if is_overdue { Judgement::Failed(still_seen) } else { Judgement::Wait(still_seen) };
        }
        let since_ms = *self.well_since_ms.get_or_insert(round.observation.at_ms);
        if round.observation.at_ms.saturating_sub(since_ms) >= STAY_AWAY_MS {
            Judgement::Repaired(why)
        } else {
            Judgement::Wait("the node is healthy; waiting to see if it stays so".into())
        }
    }

    /// Whether this kind of fault can lose history, and one of the nodes still lacks a part of its history.
    fn lacks_history(&self, observation: &Observation) -> bool {
        self.kind.endangers_history() && observation.cluster.partial_history(&self.nodes).is_some()
    }

    /// Describes a new failure of the node since the step, if waiting would not end it.
    fn watch_for_other_failure(&mut self, observation: &Observation) -> Option<String> {
        let view = observation.nodes.get(&self.target.node)?;
        let Ok(report) = &view.report else {
            return match &view.process {
                // After a crash, a process that ends again is a failed start rather than a new failure.
                ProcessState::Dead { .. } | ProcessState::Emptied { .. }
                    if self.kind != FaultKind::ProcessCrash =>
                {
                    Some("its process ended meanwhile".into())
                }
                ProcessState::Paused { pid } => Some(format!("its process (pid {pid}) was paused meanwhile")),
                _ => None,
            };
        };

        let has_dropped_out = matches!(report.status.role, Role::Failed | Role::Removed);
        self.has_taken_part |= !has_dropped_out;

        // The roles `Failed` and `Removed` are a new failure, unless the step explains them. A node that is set aside
        // may have them at any time. A node that rejoins has such a role to begin with, so the role is a new failure
        // only after the node has reported another one.
        let is_expected = match self.step.action {
            Action::SetAside => true,
            Action::Rejoin => !self.has_taken_part,
            _ => false,
        };
        let detail = report.status.role_detail.as_deref().map(|why| format!(" ({why})")).unwrap_or_default();
        (has_dropped_out && !is_expected).then(|| format!("its role is {} now{detail}", report.status.role))
    }

    fn view(&self, round: &Round<'_>, why: String) -> PlanView {
        PlanView {
            id: self.id.clone(),
            incident: String::new(),
            severity: None,
            cause: self.cause,
            kind: self.kind,
            nodes: self.nodes.clone(),
            steps: vec![self.step.clone()],
            next_step: Some(self.step.to_string()),
            needs_operator: false,
            acknowledged: false,
            taken_over_by: None,
            can_retry: false,
            must_not_restart: false,
            standing: PlanState::Verifying,
            gate: None,
            blocker: None,
            explanation: api::repair::Explanation::new(&why),
            why,
            instruction: String::new(),
            is_over: false,
            evidence: self.evidence.clone(),
            generation: round.generation,
            age_ms: round.now_ms().saturating_sub(self.first_ms),
        }
    }

    fn outcome_record(&self, round: &Round<'_>, outcome: Outcome, why: String) -> Record {
        let mut record = Record::new(round.at, &self.id, Phase::Outcome, round.generation, why);
        record.kind = Some(self.kind);
        record.nodes = self.nodes.clone();
        record.outcome = Some(outcome);
        record.epoch = round.lease.epoch();
        record.took_ms = Some(round.now_ms().saturating_sub(self.first_ms));
        record
    }
}

impl Tracker {
    /// True while a repair waits for its outcome.
    pub fn is_repairing(&self) -> bool {
        !self.under_way.is_empty()
    }

    /// Notes that the step for this fault was carried out, and starts the time limit for verifying it.
    pub fn start_verifying(&mut self, id: &str, now_ms: u64) {
        for repair in self.under_way.values_mut().filter(|repair| repair.id == id) {
            repair.is_running = false;
            repair.target.deadline_ms = now_ms + verify::limit_ms(repair.step.action);
        }
    }

    /// Forgets the repair of this fault, because its step has ended or was not taken after all.
    pub fn drop_repair(&mut self, id: &str) {
        self.under_way.retain(|_, repair| repair.id != id);
        self.restart_confirmation(id);
    }

    /// Handles the result of a step, and returns its audit record. Later rounds show whether the step helped.
    pub fn handle_step_result(
        &mut self,
        plan: &Plan,
        step: &Step,
        result: Result<String, RecoveryError>,
        at: Timestamp,
    ) -> Option<Record> {
        let has_failed_start_check = matches!(result, Err(RecoveryError::WouldNotStart { .. }));
        let (outcome, detail) = match result {
            Ok(answer) if step.action.ends_with_its_answer() => (Some(Outcome::Done), answer),
            Ok(answer) => (None, answer),
            Err(e @ RecoveryError::NotStarted { .. }) => (Some(Outcome::Gone), e.to_string()),
            Err(e @ (RecoveryError::LeaseLost { .. } | RecoveryError::CalledOff { .. })) => {
                (Some(Outcome::Interrupted), e.to_string())
            }
            Err(e) => (Some(Outcome::Failed), e.to_string()),
        };

        // A step without an outcome has yet to be verified.
        match outcome {
            Some(_) => self.drop_repair(&plan.id),
            None => self.start_verifying(&plan.id, u64::try_from(at.as_millisecond()).unwrap_or(0)),
        }

        // The start of a process gets no `Taken` record. The audit has its intent, and gets its outcome later.
        if outcome.is_none() && step.action == Action::StartProcess {
            return None;
        }

        let phase = if outcome.is_some() { Phase::Outcome } else { Phase::Taken };
        let mut record = Record::new(at, &plan.id, phase, plan.generation, detail);
        record.kind = Some(plan.incident.kind);
        record.nodes = plan.incident.nodes.clone();
        record.outcome = outcome;
        // This gate makes the history remember that the node was left running because it would not start again.
        record.gate = has_failed_start_check.then_some(Gate::Evidence);
        Some(record)
    }

    /// Registers the plan's step as a repair under way.
    pub(crate) fn begin(&mut self, round: &Round<'_>, plan: &Plan, step: &Step, first_ms: u64) {
        let incident = &plan.incident;
        let patient = plan.patient();
        let mut repair = Repair::new(round, &plan.id, incident.kind, &incident.nodes, patient, step.clone());
        repair.evidence = incident.evidence.clone();
        repair.first_ms = first_ms;
        repair.cause = Some(incident.cause);
        self.under_way.insert(patient.to_owned(), repair);
    }

    /// Judges every repair under way, and records the outcome of each one that has ended.
    pub(crate) fn judge_repairs(&mut self, round: &Round<'_>, decision: &mut Decision) {
        for (node, mut repair) in std::mem::take(&mut self.under_way) {
            let (outcome, why) = match repair.judge(round) {
                Judgement::Wait(why) => {
                    decision.plans.push(repair.view(round, why));
                    self.under_way.insert(node, repair);
                    continue;
                }
                Judgement::Repaired(why) if repair.lacks_history(round.observation) => {
                    (Outcome::Done, format!("{why}; its history is not complete yet"))
                }
                Judgement::Repaired(why) => (Outcome::Repaired, why),
                // The earlier daemon may have ended before it carried the step out, so an adopted step gets another
                // chance. The start of a crashed node needs none, because it is repeated after a failure too.
                Judgement::Failed(why) if repair.adopted && repair.kind != FaultKind::ProcessCrash => {
                    (Outcome::Interrupted, why)
                }
                Judgement::Interrupted(why) => (Outcome::Interrupted, why),
                Judgement::Failed(why) => (Outcome::Failed, why),
                Judgement::Stopped(why) => (Outcome::Gone, why),
            };

            decision.records.push(repair.outcome_record(round, outcome, why));
            match outcome {
                Outcome::Repaired | Outcome::Gone => {
                    self.faults.remove(&repair.key());
                }
                _ => self.restart_confirmation(&repair.id),
            }
        }
    }

    /// Finds out what became of the steps that an earlier daemon announced and did not finish.
    pub(crate) fn examine_unfinished(&mut self, round: &Round<'_>, decision: &mut Decision) {
        for (id, open) in std::mem::take(&mut self.unfinished) {
            let Some((step, patient)) = last_step_and_patient(&open) else { continue };

            match what_became_of(&step, round.observation.nodes.get(&patient)) {
                Aftermath::NotKnownYet => {
                    // The next round checks again.
                    self.unfinished.insert(id, open);
                }
                Aftermath::MayHaveWorked => self.adopt(round, &id, &open, &patient, step, decision),
                Aftermath::Ended(outcome, detail) => {
                    let mut record = fault_record(round, &id, &open, Phase::Outcome, detail);
                    record.outcome = Some(outcome);
                    decision.records.push(record);
                    self.restart_confirmation(&id);
                }
            }
        }
    }

    /// Takes over the verification of a step that an earlier daemon announced.
    fn adopt(
        &mut self,
        round: &Round<'_>,
        id: &str,
        open: &OpenIncident,
        patient: &str,
        step: Step,
        decision: &mut Decision,
    ) {
        let detail = "the daemon ended in the middle of this; the process runs, and is verified now";
        decision.records.push(fault_record(round, id, open, Phase::Planned, detail));

        let mut repair = Repair::new(round, id, open.kind, &open.nodes, patient, step);
        repair.first_ms = open.seen_ms;
        repair.cause = open.cause;
        repair.evidence = vec![detail.to_owned()];
        repair.is_running = false;
        repair.adopted = true;
        self.under_way.insert(patient.to_owned(), repair);
    }
}

/// What became of a step that an earlier daemon announced and did not finish.
enum Aftermath {
    /// The host can't tell yet whether the patient's process runs.
    NotKnownYet,
    /// The patient's process is alive, so the step has to be verified.
    MayHaveWorked,
    /// The step has this outcome, with this text for the audit.
    Ended(Outcome, &'static str),
}

/// The last step that was announced for an open fault, and its patient. `None` if the fault has neither steps nor nodes.
fn last_step_and_patient(open: &OpenIncident) -> Option<(Step, String)> {
    let step = match open.taken.last() {
        Some(taken) => taken.step.clone(),
        // The audit has an intent, but does not say for which step. Assume the start of the fault's first node.
        None => Step::new(Action::StartProcess, open.nodes.first()?),
    };

    // The rule is that of `Plan::patient`: the step's node if the fault names it, and otherwise the fault's first node.
    let patient = match open.nodes.first() {
        Some(first) if !open.nodes.contains(&step.node) => first.clone(),
        _ => step.node.clone(),
    };
    Some((step, patient))
}

/// Judges an unfinished step by the present state of its patient.
fn what_became_of(step: &Step, patient: Option<&NodeView>) -> Aftermath {
    let answers = patient.is_some_and(|view| view.report.is_ok());
    let process = patient.map(|view| &view.process);
    if !answers && matches!(process, Some(ProcessState::Unclear { .. } | ProcessState::Pending { .. })) {
        return Aftermath::NotKnownYet;
    }

    // Such a step is never verified, and its answer was lost with the earlier daemon.
    if step.action.ends_with_its_answer() {
        return Aftermath::Ended(Outcome::Interrupted, "the daemon ended in the middle of this");
    }
    if answers {
        return Aftermath::MayHaveWorked;
    }

    match process {
        // A node that was stopped on purpose has not failed.
        Some(ProcessState::Stopped { .. }) => Aftermath::Ended(
            Outcome::Gone,
            "the daemon ended in the middle of this; the node was stopped on purpose",
        ),
        Some(ProcessState::Paused { .. }) if step.action == Action::RestartProcess => Aftermath::Ended(
            Outcome::Interrupted,
            "the daemon ended in the middle of this; the process is still paused",
        ),
        Some(ProcessState::Running { .. } | ProcessState::Paused { .. }) => Aftermath::MayHaveWorked,
        // In the remaining cases, the process is not known to run. Only a start has failed by that.
        _ if step.action == Action::StartProcess => Aftermath::Ended(
            Outcome::Failed,
            "the daemon ended in the middle of this; the process does not run",
        ),
        _ => Aftermath::Ended(
            Outcome::Interrupted,
            "the daemon ended in the middle of this; the node does not run",
        ),
    }
}
