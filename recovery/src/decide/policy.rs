//! PURE. Decides whether a plan may be carried out. The gates are checked in a fixed order, and the first denial decides.
//!
//! The gates stand between a diagnosis that may be wrong and an action that can't be taken back.
//! [`judge`] is asked again right before each step, with fresh circumstances.
//!
//! A *fault* is one kind of failure on one set of nodes, and its *budget* is the number of repair attempts that it may use.

use crate::audit::incident_history::{AttemptHistory, START_WINDOW_MS};
use crate::decide::plan::{Next, Plan, Risk, risk};
use crate::decide::preconditions::{Certainty, Preconditions};
use crate::decide::step::{Action, Gate, Lease, Step};
use api::repair::Explanation;
use std::collections::{BTreeMap, BTreeSet};
use triage::FaultKind;

/// The maximum number of starts of one node within [`START_WINDOW_MS`]. A node that needs more is in a crash loop, even
/// if each start succeeded.
pub const MAX_STARTS_IN_WINDOW: usize = 20;
/// The maximum number of other repair steps for one fault in the same window. More would mean that the steps do not help.
pub const MAX_STEPS_IN_WINDOW: usize = 8;
/// A back-off is doubled up to this many times.
const MAX_DOUBLINGS: u32 = 4;

/// The rule for one failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// Whether this kind of failure may be repaired.
    pub enabled: bool,
    /// How many rounds in a row must show the failure before it is repaired.
    pub confirmations_rounds: u32,
    /// Milliseconds after a failed repair before the next, doubled for each further one.
    pub cooldown_ms: u64,
    /// The allowed actions; all of them if unset.
    pub actions: Option<BTreeSet<Action>>,
    /// Alert an operator if it is not repaired.
    pub escalate: bool,
}

impl Default for Rule {
    fn default() -> Self {
        Rule { enabled: false, confirmations_rounds: 2, cooldown_ms: 60_000, actions: None, escalate: true }
    }
}

impl Rule {
    /// Whether the rule allows the action. `Backup` and `Release` are always allowed, because they only prepare or undo
    /// another step.
    fn allows(&self, action: Action) -> bool {
        matches!(action, Action::Backup | Action::Release)
            || self.actions.as_ref().is_none_or(|actions| actions.contains(&action))
    }
}

/// The rules of all failures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    rules: BTreeMap<FaultKind, Rule>,
    /// The rule for a kind of failure that `rules` lacks.
    fallback: Rule,
    /// Failed repairs in a row before the daemon stops and pages.
    pub max_attempts: u32,
    /// How long a node that was stopped on purpose may stay down before an operator is alerted.
    pub stop_grace_ms: u64,
    /// Take a verified backup before data of a node is replaced.
    pub backup: bool,
    /// Learners that may take the place of a voter that stays unreachable.
    pub spares: Vec<String>,
    /// How long a voter must be unreachable before a spare replaces it.
    pub dead_node_ms: u64,
}

impl Policy {
    /// A policy that repairs nothing. Every kind of failure gets a disabled clone of `rule`.
    pub fn observe_only(rule: Rule, max_attempts: u32) -> Self {
        let fallback = Rule { enabled: false, ..rule };
        let rules = FaultKind::ALL.into_iter().map(|kind| (kind, fallback.clone())).collect();
        Policy {
            rules,
            fallback,
            max_attempts,
            stop_grace_ms: 0,
            backup: true,
            spares: Vec::new(),
            dead_node_ms: u64::MAX,
        }
    }

    /// Whether it allows no repair at all.
    pub fn only_watches(&self) -> bool {
        self.rules.values().all(|rule| !rule.enabled)
    }

    /// A kind of failure that needs a restart, and would not get one.
    pub fn forbidden_restart(&self) -> Option<FaultKind> {
        let needs =
            [(FaultKind::ProcessCrash, Action::StartProcess), (FaultKind::Deadlock, Action::RestartProcess)];
        needs.into_iter().find_map(|(kind, action)| {
            let rule = self.rule(kind);
            (!rule.enabled || !rule.allows(action)).then_some(kind)
        })
    }

    /// The rule for `kind`.
    pub fn rule(&self, kind: FaultKind) -> &Rule {
        self.rules.get(&kind).unwrap_or(&self.fallback)
    }

    /// The rule for `kind`, for changing it.
    pub fn rule_mut(&mut self, kind: FaultKind) -> &mut Rule {
        self.rules.entry(kind).or_insert_with(|| self.fallback.clone())
    }
}

/// Whether a plan's step may be taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PolicyDecision {
    Allow,
    /// Not now.
    Deny {
        gate: Gate,
        /// The reason, for people. Its text must be stable from round to round, because every change is recorded.
        why: Explanation,
    },
}

/// Everything a gate looks at.
#[derive(Debug, Clone)]
pub struct Circumstances<'a> {
    /// Now, Unix milliseconds on the daemon's steady clock.
    pub now_ms: u64,
    /// Why automatic repair is paused; none if it is not.
    pub brake: Option<&'a str>,
    pub maintenance: bool,
    /// An operator acknowledged this fault.
    pub acknowledged: bool,
    /// When the evidence was taken.
    pub observed_at_ms: u64,
    /// How old evidence may be.
    pub max_evidence_age_ms: u64,
    /// The daemon reaches no node.
    pub blind: bool,
    /// Rounds in a row that showed the fault.
    pub rounds_seen: u32,
    /// A repair that is under way and has to end first.
    pub busy_with: Option<&'a str>,
    /// Why the step could cost a vote or data for good.
    pub hazard: Option<&'a str>,
    /// Another fault that makes it unclear which nodes have the correct data.
    pub ambiguity: Option<&'a str>,
    /// The cluster's lease for repairs.
    pub lease: Lease,
    /// Whether a majority of the voters follows a leader, and can store a write.
    pub has_quorum: bool,
    /// True if the plan's step is a further step of a repair that has already begun, and so skips the cooldown. Never
    /// true for the start of a process.
    pub continues_repair: bool,
    /// Voters and which of them serve.
    pub quorum: QuorumView<'a>,
    /// What was done about this fault before.
    pub history: &'a AttemptHistory,
    /// True if the step needs no actuator, or if this daemon has one for the node.
    pub has_needed_actuator: bool,
    /// `--dry-run`.
    pub dry_run: bool,
}

/// The voters, and those of them that serve now.
#[derive(Debug, Clone, Copy)]
pub struct QuorumView<'a> {
    pub voters: &'a [String],
    pub healthy: &'a [String],
}

/// Checks that enough healthy voters other than `node` remain during a step. The number depends on the risk:
///
/// - `None`, such as the start of a dead process, needs no voters.
/// - `RepairsBroken` must leave a quorum.
/// - `TakesWorking` must leave a quorum plus one.
/// - `Orderly` must leave all other voters, and at least a quorum.
pub fn check_quorum(view: QuorumView<'_>, node: &str, risk: Risk) -> Result<(), String> {
    if risk == Risk::None {
        return Ok(());
    }
    let quorum = view.voters.len() / 2 + 1;
    let remaining =
        view.voters.iter().filter(|voter| voter.as_str() != node && view.healthy.contains(voter)).count();
    let needed = match risk {
        Risk::TakesWorking => quorum + 1,
        Risk::Orderly => quorum.max(view.voters.len().saturating_sub(1)),
        _ => quorum,
    };
    if remaining >= needed {
        return Ok(());
    }
    Err(format!(
        "without {node} {remaining} of {} voters would serve; {needed} are needed",
        view.voters.len()
    ))
}

/// The back-off after `failures` failed attempts.
pub fn backoff_ms(cooldown_ms: u64, failures: u32) -> u64 {
    match failures {
        0 => 0,
        n => cooldown_ms.saturating_mul(1 << (n - 1).min(MAX_DOUBLINGS)),
    }
}

fn deny(gate: Gate, reason: String) -> PolicyDecision {
    PolicyDecision::Deny { gate, why: Explanation::new(reason) }
}

/// Asks every gate in order.
pub fn judge(plan: &Plan, policy: &Policy, circumstances: &Circumstances<'_>) -> PolicyDecision {
    let rule = policy.rule(plan.incident.kind);
    if let Some(why) = circumstances.brake {
        return deny(Gate::Brake, format!("automatic repair is paused: {why}"));
    }

    let step = match &plan.next {
        Next::Take(step) => step,
        Next::Wait(why) => return deny(Gate::Confirmation, why.clone()),
        Next::Contained(why) if rule.enabled => {
            return PolicyDecision::Deny { gate: Gate::Contained, why: why.clone() };
        }
        Next::Contained(why) | Next::Operator(why) => {
            return PolicyDecision::Deny { gate: Gate::Policy, why: why.clone() };
        }
    };

    if !rule.enabled {
        return deny(Gate::Policy, format!("the policy does not repair {}", plan.incident.kind.as_str()));
    }
    if !rule.allows(step.action) {
        let why = format!("the policy of {} does not allow it to {step}", plan.incident.kind.as_str());
        return deny(Gate::Policy, why);
    }

    if let Some((gate, why)) = denial_by_cluster_state(step, circumstances) {
        return deny(gate, why);
    }
    let serves = circumstances.quorum.healthy.iter().any(|node| node == plan.patient());
    if let Err(why) =
        check_quorum(circumstances.quorum, plan.patient(), risk(step, plan.incident.kind, serves))
    {
        return deny(Gate::Quorum, why);
    }
    if let Some(denial) = denial_by_past_attempts(step, policy, rule, circumstances) {
        return denial;
    }
    if !circumstances.has_needed_actuator {
        return deny(
            Gate::Actuator,
            "this daemon can't start or stop the node's process: `recovery --check-config` says which key is missing"
                .into(),
        );
    }

    if circumstances.rounds_seen < rule.confirmations_rounds {
        let why = format!("seen in {} of {} rounds", circumstances.rounds_seen, rule.confirmations_rounds);
        return deny(Gate::Confirmation, why);
    }
    if !circumstances.dry_run
        && let Some(why) = Preconditions::of(step).lease.unmet(circumstances.lease, circumstances.has_quorum)
    {
        return deny(Gate::Lease, why.into());
    }
    if circumstances.dry_run {
        return deny(Gate::DryRun, "this is a dry run (--dry-run)".into());
    }
    PolicyDecision::Allow
}

/// The gate and the reason, if an operator, weak evidence or another repair stands in the way of the step.
fn denial_by_cluster_state(step: &Step, circumstances: &Circumstances<'_>) -> Option<(Gate, String)> {
    let needs = Preconditions::of(step);
    if circumstances.maintenance && needs.yields_to_operator {
        return Some((Gate::Maintenance, "the cluster is in maintenance mode".into()));
    }
    if circumstances.acknowledged && needs.yields_to_operator {
        return Some((Gate::Acknowledged, "an operator has taken over this fault".into()));
    }
    if circumstances.now_ms.saturating_sub(circumstances.observed_at_ms) > circumstances.max_evidence_age_ms {
        return Some((
            Gate::Evidence,
            format!("the evidence is older than {} ms", circumstances.max_evidence_age_ms),
        ));
    }
    if circumstances.blind && !matches!(needs.certainty, Certainty::Host | Certainty::NoHarmYet) {
        return Some((Gate::Evidence, "no node answers; the daemon itself may be cut off".into()));
    }
    if let Some(why) = circumstances.hazard {
        return Some((Gate::Evidence, why.to_owned()));
    }
    if let Some(other) = circumstances.ambiguity {
        let why = format!(
            "while there is {other}, it is not safe to choose a good copy: nothing is replaced or restarted"
        );
        return Some((Gate::Evidence, why));
    }
    circumstances.busy_with.map(|repair| (Gate::Busy, format!("another repair is under way: {repair}")))
}

/// The denial of a step whose fault has spent its budget of attempts, or is still in its cooldown.
fn denial_by_past_attempts(
    step: &Step,
    policy: &Policy,
    rule: &Rule,
    circumstances: &Circumstances<'_>,
) -> Option<PolicyDecision> {
    // Replacing a voter and ending a containment are still needed after every other attempt has failed.
    if matches!(step.action, Action::ReplaceMember | Action::Release) {
        return None;
    }

    let history = circumstances.history;
    // A spent budget outweighs a cooldown: waiting would not help.
    if let Some(why) = spent_budget(step, policy, history, circumstances.now_ms) {
        return Some(deny(Gate::Budget, format!("{why}; the daemon has given up")));
    }

    // The back-off counts only the failures since the last verified repair. The budget counts `failures`, which a
    // verified repair does not reset: the nodes must also stay healthy for a while.
    let wait_ms = backoff_ms(rule.cooldown_ms, history.unrepaired_failures);
    match history.last_failed_ms {
        Some(at) if !circumstances.continues_repair && circumstances.now_ms < at.saturating_add(wait_ms) => {
            Some(deny(
                Gate::Cooldown,
                format!(
                    "attempt {} failed; the next one follows after {} s",
                    history.failures,
                    wait_ms / 1000
                ),
            ))
        }
        _ => None,
    }
}

/// Why the fault's budget of attempts is spent. `None` if it allows another step.
fn spent_budget(step: &Step, policy: &Policy, history: &AttemptHistory, now_ms: u64) -> Option<String> {
    if history.failures >= policy.max_attempts {
        return Some(format!(
            "{} attempts in a row failed (at most {})",
            history.failures, policy.max_attempts
        ));
    }

    // The fault's recent steps of all kinds count together. The kind of the next step only selects the limit.
    let recent_steps = history.steps_since(now_ms.saturating_sub(START_WINDOW_MS));
    let (most, what) = match step.action {
        Action::StartProcess => (MAX_STARTS_IN_WINDOW, "starts within 10 minutes: a crash loop"),
        _ => (MAX_STEPS_IN_WINDOW, "steps within 10 minutes: the fault keeps coming back"),
    };
    // Once the daemon has given up, the budget stays spent even after those steps have left the window.
    (history.gave_up || recent_steps >= most).then(|| format!("{most} {what}"))
}
