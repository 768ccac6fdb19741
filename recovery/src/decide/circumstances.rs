//! PURE. What the gates need to know of the cluster around an incident.
//!
//! A *fault* is one kind of failure on one set of nodes. A plan's *patient* is the node under repair. An *exclusive*
//! repair must not run beside another exclusive one, anywhere in the cluster. A node is *disputed* if its data may differ
//! from the majority's. A step's [`Certainty`] says how much the daemon must know of the cluster before it takes the step.

use super::disputed_nodes::DisputedNodes;
use super::plan::Plan;
use super::policy::{Circumstances, PolicyDecision, QuorumView, judge};
use super::preconditions::{Certainty, Preconditions};
use super::repairs::Repair;
use super::step::{Action, Restart, Step};
use super::{Round, TrackedPlan, Tracker, holds};
use crate::audit::incident_history::{AttemptHistory, fault_key};
use crate::observe::incidents::Incident;
use crate::observe::observation::{NodeView, Observation};
use api::cluster::Role;
use triage::{FaultKind, ScrapeFailure};

/// How long every other voter has to be healthy before a working node is restarted.
const STEADY_MS: u64 = 30_000;
/// The minimum time between two restarts of a working node for the same kind of incident.
const ORDERLY_RESTART_EVERY_MS: u64 = 3_600_000;
/// A voter that is further behind is not caught up.
const CAUGHT_UP_ENTRIES: u64 = 1_000;

impl Tracker {
    /// Remembers the facts that a later observation may no longer show.
    pub(super) fn update_from(&mut self, observation: &Observation) {
        self.disputed.update(observation);
        self.moves.update(observation);

        // A state that still applies keeps its earlier start.
        let start_of_state = |applies: bool, earlier_start_ms: Option<u64>| {
            applies.then(|| earlier_start_ms.unwrap_or(observation.at_ms))
        };
        self.leaderless_since_ms = start_of_state(!observation.has_leader(), self.leaderless_since_ms);
        self.outage_since_ms = start_of_state(observation.cluster.service.is_out(), self.outage_since_ms);

        for (node, _) in observation.cluster.reporting() {
            if node.persists() {
                self.unhealthy_storage.remove(node.name());
            } else {
                self.unhealthy_storage.insert(node.name().to_owned());
            }
        }
    }

    /// Whether the node of this incident may be restarted although it works.
    ///
    /// The cluster must have at least three voters, and the last such restart must be long enough ago. Every other voter
    /// must be steady: healthy for [`STEADY_MS`], caught up, and in no incident except a degraded database.
    pub(super) fn may_restart(&self, round: &Round<'_>, incident: &Incident, all: &[Incident]) -> bool {
        let observation = round.observation;
        let is_older = |since_ms: u64, ms| observation.at_ms.saturating_sub(since_ms) >= ms;
        let is_steady = |voter: &String| {
            self.healthy_since_ms.get(voter).is_some_and(|since_ms| is_older(*since_ms, STEADY_MS))
                && observation.cluster.lag_entries(voter).is_some_and(|lag| lag <= CAUGHT_UP_ENTRIES)
                && all
                    .iter()
                    .all(|other| other.kind == FaultKind::DatabaseDegraded || !other.nodes.contains(voter))
        };

        let voters = observation.voters();
        let last_ms = round.history.attempts_for(&incident.key()).orderly_restart_ms;
        voters.len() > 2
            && last_ms.is_none_or(|at_ms| is_older(at_ms, ORDERLY_RESTART_EVERY_MS))
            && voters.iter().all(|voter| incident.nodes.contains(voter) || is_steady(voter))
    }

    /// Why the plan's step could permanently lose a voter or data. `first_ms` is when the fault was first seen.
    pub(super) fn hazard(&self, round: &Round<'_>, plan: &Plan, first_ms: u64) -> Option<String> {
        let step = plan.step()?;
        match Preconditions::of(step).certainty {
            Certainty::NoHarmYet => self.hazard_of_restart_without_quorum(round, plan, &step.node, first_ms),
            Certainty::HomeLeads => hazard_of_step_against_second_cluster(round),
            Certainty::Host | Certainty::Contact | Certainty::NoDispute | Certainty::Agreement => None,
        }
    }

    /// Why `node` might not come back from a restart while the cluster has no quorum. Either its own storage was unhealthy,
    /// or a restart during this fault has gone wrong already, and the same cause may affect this node.
    fn hazard_of_restart_without_quorum(
        &self,
        round: &Round<'_>,
        plan: &Plan,
        node: &str,
        first_ms: u64,
    ) -> Option<String> {
        if self.unhealthy_storage.contains(node) {
            return Some(format!(
                "{node} was not restarted, because its log or disk was not healthy when it last answered, and it would not vote again"
            ));
        }

        let since_ms = restarts_count_since_ms(round, plan, first_ms);
        let other = node_started_as_failed(round.observation, since_ms)
            .or_else(|| self.node_killed_and_still_down(round, since_ms))?;
        Some(format!("{node} was not restarted, because {other} did not recover from its restart"))
    }

    /// Finds a node that this daemon has killed for a restart since `since_ms`, and that has not come back.
    fn node_killed_and_still_down<'a>(&self, round: &Round<'a>, since_ms: u64) -> Option<&'a String> {
        let history = round.history;
        let steps = history.open.values().flat_map(|open| &open.taken);
        let restarts =
            steps.filter(|past| past.step.action == Action::RestartProcess && past.at_ms >= since_ms);
        restarts.map(|past| &past.step.node).find(|node| self.is_down_after_restart(round, node))
    }

    /// Whether an attempt to start the node has failed, or the node refuses connections although its restart is over.
    fn is_down_after_restart(&self, round: &Round<'_>, node: &str) -> bool {
        let crash_key = fault_key(FaultKind::ProcessCrash, &[node.to_owned()]);
        let has_start_failed = round.history.attempts_for(&crash_key).unrepaired_failures > 0;

        let is_restarting = self.under_way.get(node).is_some_and(Repair::is_exclusive);
        let refuses_connections = |view: &NodeView| matches!(view.report, Err(ScrapeFailure::Refused));
        has_start_failed
            || (!is_restarting && round.observation.nodes.get(node).is_some_and(refuses_connections))
    }

    /// Collects the circumstances of a plan, and lets the policy judge it.
    pub(super) fn ask_policy(
        &self,
        round: &Round<'_>,
        plan: &Plan,
        tracked: &TrackedPlan,
        incidents: &[Incident],
    ) -> PolicyDecision {
        let hazard = self.hazard(round, plan, tracked.first_ms);
        let voters = round.observation.voters();
        let healthy = self.dependable_voters(round, incidents, plan.patient());
        let history: AttemptHistory = round.history.attempts_for(&plan.incident.key());
        let open = round.history.open.get(&tracked.id);
        let startable =
            |step: &Step| round.observation.nodes.get(&step.node).is_some_and(|view| view.startable);
        let busy_with = self.busy_with(plan, round.observation);
        let ambiguity = ambiguity(plan, incidents, round.observation, &self.disputed);
        let has_taken_step = open.is_some_and(|open| !open.taken.is_empty());
        let paused = holds::why_paused(round.history, plan);

        let circumstances = Circumstances {
            now_ms: round.now_ms(),
            brake: paused.as_deref(),
            maintenance: round.history.maintenance,
            acknowledged: open.is_some_and(|open| open.acknowledged)
                || holds::taken_over(round.history, &plan.incident).is_some(),
            observed_at_ms: round.observation.at_ms,
            max_evidence_age_ms: round.max_evidence_age_ms,
            blind: round.observation.reports().next().is_none(),
            rounds_seen: tracked.rounds,
            busy_with: busy_with.as_deref(),
            hazard: hazard.as_deref(),
            ambiguity: ambiguity.as_deref(),
            lease: round.lease,
            has_quorum: round.observation.has_leader() && !round.observation.lacks_quorum(),
            continues_repair: has_taken_step
                && plan.step().is_some_and(|step| step.action != Action::StartProcess),
            quorum: QuorumView { voters: &voters, healthy: &healthy },
            history: &history,
            has_needed_actuator: plan
                .step()
                .is_none_or(|step| !step.action.needs_actuator() || startable(step)),
            dry_run: round.dry_run,
        };
        judge(plan, round.policy, &circumstances)
    }

    /// Whether the node's data may differ from the majority's.
    pub fn is_disputed(&self, node: &str) -> bool {
        self.disputed.contains(node)
    }

    /// The healthy voters, except those that are damaged, disputed, under an exclusive repair, or in another cluster.
    ///
    /// The `patient` stays in the list even if it is disputed. The quorum gate needs fewer other voters to take down a
    /// broken node than a working one. Leaving the patient out would make it count as broken on a mere suspicion.
    pub(super) fn dependable_voters(
        &self,
        round: &Round<'_>,
        incidents: &[Incident],
        patient: &str,
    ) -> Vec<String> {
        use FaultKind::{Deadlock, LogCorruption, StateDivergence};
        let is_undependable = |node: &String| {
            let named = |incident: &&Incident| incident.nodes.contains(node);
            let damaged =
                |incident: &Incident| matches!(incident.kind, Deadlock | LogCorruption | StateDivergence);
            incidents.iter().filter(named).any(damaged)
                || (node != patient && self.disputed.contains(node))
                || self.under_way.get(node).is_some_and(Repair::is_exclusive)
        };
        let is_foreign = |node: &String| {
            let cluster =
                round.observation.report_of(node).and_then(|report| report.status.cluster_id.as_ref());
            cluster.zip(round.history.cluster_id.as_ref()).is_some_and(|(its, ours)| its != ours)
        };

        round
            .observation
            .healthy_voters()
            .into_iter()
            .filter(|node| !is_undependable(node) && !is_foreign(node))
            .collect()
    }

    /// Describes the repair that must end before this plan's step may begin.
    ///
    /// Any repair of the same node blocks the step. An exclusive step also waits for the other exclusive repairs.
    fn busy_with(&self, plan: &Plan, observation: &Observation) -> Option<String> {
        let step = plan.step()?;
        let is_exclusive = Preconditions::of(step).alone;

        for (node, repair) in &self.under_way {
            if node == plan.patient() || (is_exclusive && blocks_exclusive_step(repair, step, observation)) {
                return Some(repair.step.to_string());
            }
        }

        // The reports may show a repair that this daemon did not begin. A restart without a quorum does not wait for that.
        if is_exclusive && step.restart != Some(Restart::WithoutQuorum) {
            return replacing_data(observation, plan.patient());
        }
        None
    }
}

/// Why a step against an accidental second cluster could hit the wrong one: the leader does not belong to the cluster that
/// this daemon remembers.
fn hazard_of_step_against_second_cluster(round: &Round<'_>) -> Option<String> {
    let leader = round.observation.cluster.acting_leader();
    let leaders_cluster_id = leader.map(|(_, leader)| &leader.status.cluster_id);
    if leaders_cluster_id == Some(&round.history.cluster_id) {
        return None;
    }
    Some("the cluster that this daemon remembers does not have the majority: nothing is touched".into())
}

/// The time from which a restart that went wrong forbids further restarts. That is the beginning of the plan's fault. If
/// an operator has asked for a retry, it is the time of that order, which excuses the restarts before it.
fn restarts_count_since_ms(round: &Round<'_>, plan: &Plan, first_ms: u64) -> u64 {
    let Some(open) = round.history.open.get(&plan.id) else { return first_ms };
    let fault_began_ms = open.seen_ms.min(first_ms);
    open.retried_ms.unwrap_or(fault_began_ms)
}

/// Finds a node that has started since `since_ms` and is in the role `Failed`, no matter who restarted it.
fn node_started_as_failed(observation: &Observation, since_ms: u64) -> Option<&String> {
    let elapsed_seconds = observation.at_ms.saturating_sub(since_ms) as f64 / 1000.0;
    let (node, _) = observation.reports().find(|(_, report)| {
        report.status.role == Role::Failed && report.status.uptime_seconds <= elapsed_seconds
    })?;
    Some(node)
}

/// Whether this daemon's `repair` of another node keeps the exclusive `step` from beginning.
fn blocks_exclusive_step(repair: &Repair, step: &Step, observation: &Observation) -> bool {
    // Without a quorum, no restart can be verified, so the next restart would wait in vain. For that next restart, an
    // earlier one counts as over as soon as its node answers.
    let counts_as_over = step.restart == Some(Restart::WithoutQuorum)
        && repair.step.action == Action::RestartProcess
        && repair.is_back(observation);
    repair.is_exclusive() && !counts_as_over
}

/// Another node that is replacing its data, on the order of an operator or of a daemon that held the lease before.
fn replacing_data(observation: &Observation, patient: &str) -> Option<String> {
    let replaces =
        |kind: &str| [Action::Rejoin, Action::ForceSync].iter().any(|action| action.as_str() == kind);
    observation.reports().filter(|(node, _)| *node != patient).find_map(|(node, report)| {
        let operation = report.operations.operations.iter().find(|operation| replaces(&operation.kind))?;
        Some(format!("{} on {node}", operation.kind))
    })
}

/// Describes another fault that makes it unclear which nodes have the correct data.
///
/// A step that replaces data must know which copy is correct. A restart must know which other nodes are
/// healthy, and if the nodes disagree without a majority, any of them may be wrong.
fn ambiguity(
    plan: &Plan,
    incidents: &[Incident],
    observation: &Observation,
    disputed: &DisputedNodes,
) -> Option<String> {
    let replaces_data = match Preconditions::of(plan.step()?).certainty {
        Certainty::Agreement => true,
        Certainty::NoDispute | Certainty::NoHarmYet => false,
        Certainty::Host | Certainty::Contact | Certainty::HomeLeads => return None,
    };

    let voters = observation.voters();
    let answering = voters.iter().filter(|voter| observation.report_of(voter).is_some()).count();
    if replaces_data && answering < voters.len() / 2 + 1 {
        return Some("no majority that answers".to_owned());
    }

    // A split brain, a partition or a clock offset blocks only a step that replaces data. A difference in data blocks a
    // restart too, if its incident names no node: it is then unknown which nodes are wrong.
    let blocks_step = |incident: &&Incident| match incident.kind {
        FaultKind::SplitBrain | FaultKind::NetworkPartition | FaultKind::ClockOffset => replaces_data,
        FaultKind::StateDivergence | FaultKind::LogCorruption => incident.nodes.is_empty(),
        _ => false,
    };
    let mut others = incidents.iter().filter(|incident| incident.key() != plan.incident.key());
    if let Some(other) = others.find(blocks_step) {
        if other.nodes.is_empty() {
            return Some(describe_without_nodes(other.kind));
        }
        return Some(format!("{} on {}", other.cause.title(), other.nodes.join(", ")));
    }

    // Check the raw findings too: a real clock offset gets no incident of its own if a slow link seems to explain it.
    if replaces_data && observation.findings.iter().any(|finding| finding.kind == FaultKind::ClockOffset) {
        return Some(FaultKind::ClockOffset.to_string());
    }

    // An earlier observation may have shown a difference in data that this one does not show.
    disputed.unattributed_difference().map(describe_without_nodes)
}

/// Describes a fault of which it is unknown which nodes are wrong.
fn describe_without_nodes(kind: FaultKind) -> String {
    format!("{kind} and no majority that agrees")
}
