//! PURE. What a repair consists of, and which step comes next.
//!
//! A plan names one step, never more: then the daemon observes again. Which steps exist for a fault, and in
//! which order, is in [`crate::decide::repair_steps`]; which of them were taken is in the audit. So a daemon
//! that was killed resumes where it stopped, from the audit alone.
//!
//! A *fault* is one kind of failure on one set of nodes. A step is *spent* if it may not be taken for the fault at present.
//!
//! Invariant: a step that failed is not repeated for the same fault. The exceptions are the start of a dead process, a
//! containment and a transfer of leadership, whose repetitions [`crate::decide::policy`] limits. When every step is
//! spent, the fault waits for an operator.

use crate::decide::preconditions::{BackupNeed, Preconditions, QuorumNeed};
use crate::decide::remedy::{PlanInput, Remedy};
use crate::decide::repair_steps::remedy;
use crate::decide::step::{Action, Outcome, PastStep, Step};
use crate::observe::incidents::Incident;
use api::repair::Explanation;
use triage::FaultKind;

/// A step is spent once it has been interrupted this many times, for example because the daemon ended or lost the lease.
const MAX_INTERRUPTIONS: usize = 2;
/// The minimum time before a repeatable step is repeated. The reports take a moment to show a step's effect.
const REPEAT_AFTER_MS: u64 = 5_000;

/// What a plan does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    Take(Step),
    /// Take no step yet, for this reason. The fault may end by itself.
    Wait(String),
    /// No step is left. The daemon can't remove the cause, but clients are served in spite of it.
    Contained(Explanation),
    /// An operator is needed, for this reason.
    Operator(Explanation),
}

/// What would be done about a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub id: String,
    pub incident: Incident,
    pub next: Next,
    /// The number of the round that made the plan.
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

    /// The node under repair. That is the step's node if the incident names it, and otherwise the incident's first node.
    /// For example, a transfer of leadership names the new leader, but the patient is the faulty node.
    ///
    /// If the incident names no node, this is the step's node, or empty if there is no step either.
    pub fn patient(&self) -> &str {
        let step_node = self.step().map_or("", |step| step.node.as_str());
        if self.incident.nodes.iter().any(|node| node == step_node) {
            step_node
        } else {
            self.incident.nodes.first().map_or(step_node, String::as_str)
        }
    }
}

/// Makes the plan for one incident. Its step is the first one of the remedy that is not spent.
pub fn plan(id: &str, incident: &Incident, input: PlanInput<'_>, generation: u64) -> Plan {
    let instruct = |why: String| Explanation::new(why).advise(&incident.instruction);
    let next = match remedy(id, incident, &input) {
        Remedy::Wait(why) => Next::Wait(why),
        Remedy::Operator(why) => Next::Operator(instruct(why)),
        Remedy::Blocked(why) => Next::Operator(why),
        Remedy::Steps { steps, contained } => match steps.into_iter().find(|step| !is_spent(step, &input)) {
            Some(step) => with_backup(step, &input),
            None if contained => Next::Contained(instruct("the daemon can't fix the cause".into())),
            None => Next::Operator(instruct(describe_attempts(input.taken))),
        },
    };
    Plan { id: id.to_owned(), incident: incident.clone(), next, generation }
}

/// Whether the step may not be taken for this fault at present.
pub(super) fn is_spent(step: &Step, input: &PlanInput<'_>) -> bool {
    let is_same_step = |past: &&PastStep| past.step.action == step.action && past.step.node == step.node;
    let attempts: Vec<&PastStep> = input.taken.iter().filter(is_same_step).collect();

    // Leadership may move only so often in the whole cluster.
    if step.action.moves_leadership() && !input.may_move_leadership {
        return true;
    }

    // A repeatable step is spent only for a moment. A containment, for example, must be renewed when it expires.
    if step.action.is_repeatable() {
        return attempts
            .last()
            .is_some_and(|last| input.observation.at_ms.saturating_sub(last.at_ms) < REPEAT_AFTER_MS);
    }

    // The start of a dead process is never spent. The policy limits it instead.
    if step.action == Action::StartProcess {
        return false;
    }

    // Any other step is taken once, and gets another chance only if it was interrupted.
    let has_run_to_its_end =
        attempts.iter().any(|past| !matches!(past.outcome, None | Some(Outcome::Interrupted)));
    has_run_to_its_end || attempts.len() >= MAX_INTERRUPTIONS
}

/// Puts a backup before a step that replaces data. If the backup has failed, the step goes ahead only if the data that
/// it replaces is damaged anyway (`BackupNeed::Attempted`).
fn with_backup(step: Step, input: &PlanInput<'_>) -> Next {
    let has_backup = input
        .taken
        .iter()
        .any(|past| past.step.action == Action::Backup && past.outcome == Some(Outcome::Done));
    let need = Preconditions::of(&step).backup;
    if !input.backup || need == BackupNeed::None || has_backup {
        return Next::Take(step);
    }

    let backup = Step::new(Action::Backup, &step.node);
    if !is_spent(&backup, input) {
        Next::Take(backup)
    } else if need == BackupNeed::Attempted {
        Next::Take(step)
    } else {
        Next::Operator(Explanation::new(format!(
            "would {step}, but no backup could be taken before; see the audit for why, or set `backup_before_recovery` to false"
        )))
    }
}

/// Tells an operator which steps were tried, each of them once. Backups are left out.
fn describe_attempts(taken: &[PastStep]) -> String {
    let mut tried: Vec<String> = Vec::new();
    for past in taken.iter().filter(|past| past.step.action != Action::Backup) {
        let text = past.step.to_string();
        if !tried.contains(&text) {
            tried.push(text);
        }
    }

    if tried.is_empty() {
        "no automatic repair would be safe".to_owned()
    } else {
        format!("tried without success: {}", tried.join(", "))
    }
}

/// What a step does to the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Risk {
    /// It takes no voter out of service.
    None,
    /// It repairs a node that is already not working properly.
    RepairsBroken,
    /// It takes a working node out of service for a while.
    TakesWorking,
    /// It restarts a working node while every other voter is healthy, as a rolling restart does.
    Orderly,
}

/// What a step does to the quorum, when it is taken for this fault. `serves` says whether the node under repair is healthy.
///
/// A slow node counts as working. A node that is short of resources counts as working while it serves. Any other node,
/// such as a damaged, diverged or stuck one, does not.
pub const fn risk(step: &Step, kind: FaultKind, serves: bool) -> Risk {
    let works = match kind {
        FaultKind::SlowFollower => true,
        FaultKind::ResourceExhaustion => serves,
        _ => false,
    };
    match Preconditions::of(step).quorum {
        QuorumNeed::None => Risk::None,
        QuorumNeed::AllOthers => Risk::Orderly,
        QuorumNeed::Majority if works => Risk::TakesWorking,
        // A rebuild of the database takes no voter away.
        QuorumNeed::OfNextStep if matches!(kind, FaultKind::DatabaseCorruption) => Risk::None,
        QuorumNeed::Majority | QuorumNeed::OfNextStep => Risk::RepairsBroken,
    }
}
