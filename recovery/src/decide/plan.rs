//! PURE. What a repair consists of, and which step comes next.
//!
//! A plan names one step, never more: after it the daemon looks again. Which steps exist for a fault,
//! and in which order, is in [`crate::decide::repair_steps`]; which of them were taken is in the audit. So a daemon that
//! was killed goes on where it was, from the audit alone.
//!
//! Invariant: a step that failed is not repeated for the same fault, except the start of a dead process,
//! which has a budget and a cooldown ([`crate::decide::policy`]). At the end of its ladder a fault waits for an operator.

use crate::audit::record::Outcome;
use crate::decide::repair_steps::{Remedy, way};
use crate::observe::incidents::Incident;
use crate::observe::observation::Observation;
use monitor_observe::FaultKind;
use serde::{Deserialize, Serialize};

/// Interruptions (the daemon or the lease ended in the middle) after which a step counts as failed.
const MAX_INTERRUPTIONS: usize = 2;

/// What can be done to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Start the process of a node that is proven dead.
    StartProcess,
    /// Save a verified backup of the cluster's state, before data of a node is replaced.
    Backup,
    /// Cancel an operation that takes too long.
    CancelOperation,
    /// Snapshot, purge the log, prune history, drop caches.
    CleanUpResources,
    /// Have the leader take a snapshot, which a node far behind gets in place of many entries.
    Snapshot,
    /// Move leadership to another voter.
    StepDown,
    /// Replace the node's database by one made from its state.
    RebuildDatabase,
    /// Replace the node's state by that of the majority.
    ForceSync,
    /// Have a node whose log is damaged come back as a new member.
    Rejoin,
    /// End a stuck process and start it again.
    RestartProcess,
}

impl Action {
    /// Every action.
    pub const ALL: [Action; 10] = [
        Action::StartProcess,
        Action::Backup,
        Action::CancelOperation,
        Action::CleanUpResources,
        Action::Snapshot,
        Action::StepDown,
        Action::RebuildDatabase,
        Action::ForceSync,
        Action::Rejoin,
        Action::RestartProcess,
    ];

    /// The name on the wire and in the config.
    pub const fn as_str(self) -> &'static str {
        match self {
            Action::StartProcess => "start_process",
            Action::Backup => "backup",
            Action::CancelOperation => "cancel_operation",
            Action::CleanUpResources => "clean_up_resources",
            Action::Snapshot => "snapshot",
            Action::StepDown => "step_down",
            Action::RebuildDatabase => "rebuild_database",
            Action::ForceSync => "force_sync",
            Action::Rejoin => "rejoin",
            Action::RestartProcess => "restart_process",
        }
    }

    /// True where data of the node is replaced.
    pub const fn is_destructive(self) -> bool {
        matches!(self, Action::RebuildDatabase | Action::ForceSync | Action::Rejoin)
    }

    /// True where all that is replaced is a file that is damaged, and goes into quarantine.
    const fn replaces_only_damage(self) -> bool {
        matches!(self, Action::RebuildDatabase | Action::Rejoin)
    }

    /// True where the step is over with its answer, and whether the fault ends is the next look's question.
    pub const fn ends_with_its_answer(self) -> bool {
        matches!(self, Action::Backup | Action::StepDown)
    }

    /// True where this host has to do it, and not the node by its API.
    pub const fn needs_actuator(self) -> bool {
        matches!(self, Action::StartProcess | Action::RestartProcess)
    }
}

/// One step of a repair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// What is done.
    #[serde(rename = "step")]
    pub action: Action,
    /// The node that does it, or to which it is done.
    pub node: String,
    /// The operation that is cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
}

impl Step {
    /// `action` at `node`.
    pub fn new(action: Action, node: &str) -> Self {
        Step { action, node: node.to_owned(), operation: None }
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let node = &self.node;
        match self.action {
            Action::StartProcess => write!(f, "start the process of {node}"),
            Action::Backup => write!(f, "back up the cluster's state before data of {node} is replaced"),
            Action::CancelOperation => {
                write!(f, "cancel {} on {node}", self.operation.as_deref().unwrap_or("what runs too long"))
            }
            Action::CleanUpResources => write!(f, "free disk space and memory of {node}"),
            Action::Snapshot => write!(f, "have {node} take a snapshot"),
            Action::StepDown => write!(f, "move leadership away from {node}"),
            Action::RebuildDatabase => write!(f, "rebuild the database of {node}"),
            Action::ForceSync => write!(f, "replace the state of {node} with the majority's"),
            Action::Rejoin => write!(f, "have {node} rejoin as a new member"),
            Action::RestartProcess => write!(f, "restart the process of {node}"),
        }
    }
}

/// A step that was announced for a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastStep {
    /// Which.
    pub step: Step,
    /// When, Unix milliseconds.
    pub at_ms: u64,
    /// How it ended; none while that is not known.
    pub outcome: Option<Outcome>,
}

/// What comes next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// This step.
    Take(Step),
    /// Nothing yet: it may end by itself.
    Wait(String),
    /// An operator is needed, for this reason.
    Operator(String),
}

/// What a plan rests on, beside the cause.
#[derive(Debug, Clone, Copy)]
pub struct PlanInput<'a> {
    /// The look.
    pub look: &'a Observation,
    /// The steps that were taken for this fault, oldest first.
    pub taken: &'a [PastStep],
    /// The node was stopped on purpose, and has not been seen since.
    pub was_stopped: bool,
    /// Milliseconds since first sight.
    pub age_ms: u64,
    /// A backup is wanted before data is replaced.
    pub backup: bool,
}

/// What would be done about a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The fault's id.
    pub id: String,
    /// What is wrong.
    pub incident: Incident,
    /// What comes next.
    pub next: Next,
    /// The observation it was made on.
    pub generation: u64,
}

impl Plan {
    /// The next step, if there is one.
    pub fn step(&self) -> Option<&Step> {
        match &self.next {
            Next::Take(step) => Some(step),
            _ => None,
        }
    }

    /// The node that is repaired: for some steps another one than the one that acts.
    pub fn patient(&self) -> &str {
        let acting = self.step().map_or("", |step| step.node.as_str());
        match self.incident.nodes.iter().any(|node| node == acting) {
            true => acting,
            false => self.incident.nodes.first().map_or(acting, String::as_str),
        }
    }
}

/// The plan for one cause.
pub fn plan(id: &str, incident: &Incident, case: PlanInput<'_>, generation: u64) -> Plan {
    let next = match way(id, incident, &case) {
        Remedy::Wait(why) => Next::Wait(why),
        Remedy::Operator(why) => Next::Operator(why),
        Remedy::Ladder { steps, end } => match steps.into_iter().find(|step| !is_spent(step, case.taken)) {
            Some(step) => with_backup(step, &case),
            None => Next::Operator(at_the_end(end, case.taken)),
        },
    };
    Plan { id: id.to_owned(), incident: incident.clone(), next, generation }
}

/// A step is not taken twice for one fault. One that was interrupted gets another chance.
fn is_spent(step: &Step, taken: &[PastStep]) -> bool {
    let same = |past: &&PastStep| past.step.action == step.action && past.step.node == step.node;
    let interrupted = |past: &&PastStep| matches!(past.outcome, None | Some(Outcome::Interrupted));
    let past: Vec<&PastStep> = taken.iter().filter(same).collect();
    step.action != Action::StartProcess
        && (past.iter().any(|past| !interrupted(past)) || past.len() >= MAX_INTERRUPTIONS)
}

/// Before data is replaced, a copy of the cluster's state is saved. Without one only damage is replaced.
fn with_backup(step: Step, case: &PlanInput<'_>) -> Next {
    let has_backup = case
        .taken
        .iter()
        .any(|past| past.step.action == Action::Backup && past.outcome == Some(Outcome::Done));
    if !case.backup || !step.action.is_destructive() || has_backup {
        return Next::Take(step);
    }
    let backup = Step::new(Action::Backup, &step.node);
    match is_spent(&backup, case.taken) {
        false => Next::Take(backup),
        true if step.action.replaces_only_damage() => Next::Take(step),
        true => Next::Operator(format!(
            "would {step}, but no backup could be taken before; see the audit for why, or set `backup_before_recovery` to false"
        )),
    }
}

fn at_the_end(end: String, taken: &[PastStep]) -> String {
    let mut tried: Vec<String> = Vec::new();
    for past in taken.iter().filter(|past| past.step.action != Action::Backup) {
        let text = past.step.to_string();
        if !tried.contains(&text) {
            tried.push(text);
        }
    }
    match tried.is_empty() {
        true => end,
        false => format!("tried without success: {}; {end}", tried.join(", ")),
    }
}

/// What a step does to the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Risk {
    /// Nothing: no voter is away for it.
    None,
    /// It works on a node that does not serve as it should anyway.
    RepairsBroken,
    /// It takes a working node out for a while.
    TakesWorking,
}

/// What a step does to the quorum, when it is taken for this fault. `serves` says whether the node does.
///
/// A damaged, diverged or stuck node counts as not working. A slow one works, and so does a full one, as long as
/// it serves.
pub const fn risk(action: Action, kind: FaultKind, serves: bool) -> Risk {
    let works = match kind {
        FaultKind::SlowFollower => true,
        FaultKind::ResourceExhaustion => serves,
        _ => false,
    };
    match (action, kind) {
        (Action::RestartProcess | Action::ForceSync | Action::Rejoin, _) if works => Risk::TakesWorking,
        (Action::RestartProcess | Action::ForceSync | Action::Rejoin, _) => Risk::RepairsBroken,
        // It is for nothing where the step that it precedes may not be taken.
        (Action::Backup, FaultKind::StateDivergence | FaultKind::LogCorruption) => Risk::RepairsBroken,
        _ => Risk::None,
    }
}
