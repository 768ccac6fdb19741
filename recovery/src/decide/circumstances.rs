//! PURE. What the gates need to know of the cluster around an incident.
//!
//! A *fault* is one kind of failure on one set of nodes. A plan's *patient* is the node under repair. An *exclusive*
//! repair must not run beside another exclusive one, anywhere in the cluster.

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

        let start_of_state = |applies: bool, earlier_start_ms: Option<u64>| {
            applies.then(|| earlier_start_ms.unwrap_or(observation.at_ms))
        };
        self.leaderless_since_ms = start_of_state(!observation.has_leader(), self.leaderless_since_ms);
        self.outage_since_ms = start_of_state(observation.cluster.service.is_out(), self.outage_since_ms);

        for (node, _) in observation.cluster.reporting() {
            if node.persists() {
                self.fragile.remove(node.name());
            } else {
                self.fragile.insert(node.name().to_owned());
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
    ///
    /// Two steps have such a risk: a restart without a quorum (`NoHarmYet`), and a step against a second cluster
    /// (`HomeLeads`), which could hit the wrong one.
    pub(super) fn hazard(&self, round: &Round<'_>, plan: &Plan, first_ms: u64) -> Option<String> {
        let cluster = &round.observation.cluster;
        let step = plan.step()?;
        let node = &step.node;
        match Preconditions::of(step).certainty {
            Certainty::NoHarmYet if self.fragile.contains(node) => Some(format!(
                "{node} was not restarted, because its log or disk was not healthy when it last answered, and it would not vote again"
            )),
            Certainty::NoHarmYet => {
                // Only restarts during this fault count. An operator's retry excuses the restarts before it.
                let open = round.history.open.get(&plan.id);
                let since_ms =
                    open.map_or(first_ms, |open| open.retried_ms.unwrap_or(open.seen_ms.min(first_ms)));
                let other = self.node_harmed_by_restart(round, since_ms)?;
                Some(format!("{node} was not restarted, because {other} did not recover from its restart"))
            }
            Certainty::HomeLeads => {
                let leaders_cluster_id = cluster.acting_leader().map(|(_, leader)| &leader.status.cluster_id);
                (leaders_cluster_id != Some(&round.history.cluster_id)).then(|| {
                    "the cluster that this daemon remembers does not have the majority: nothing is touched".into()
                })
            }
            Certainty::Host | Certainty::Contact | Certainty::NoDispute | Certainty::Agreement => None,
        }
    }

    /// Finds a node that a restart after `since_ms` has left worse off. Either the node came back in the role `Failed`,
    /// whoever restarted it, or this daemon killed the node and it did not come back.
    fn node_harmed_by_restart<'a>(&self, round: &Round<'a>, since_ms: u64) -> Option<&'a String> {
        let observation = round.observation;
        let history = round.history;

        let since_seconds = observation.at_ms.saturating_sub(since_ms) as f64 / 1000.0;
        let failed = observation.reports().find(|(_, report)| {
            report.status.role == Role::Failed && report.status.uptime_seconds <= since_seconds
        });

        // A killed node has not come back if a start of it failed, or if it refuses connections after its restart.
        let is_down = |node: &&String| {
            let is_refused = |view: &NodeView| matches!(view.report, Err(ScrapeFailure::Refused));
            let starts =
                history.attempts_for(&fault_key(FaultKind::ProcessCrash, std::slice::from_ref(node)));
            let is_restarting = self.under_way.get(*node).is_some_and(Repair::is_exclusive);
            starts.unrepaired_failures > 0
                || (!is_restarting && observation.nodes.get(*node).is_some_and(is_refused))
        };
        let steps = history.open.values().flat_map(|open| &open.taken);
        let killed =
            steps.filter(|past| past.step.action == Action::RestartProcess && past.at_ms >= since_ms);
        failed.map(|(node, _)| node).or_else(|| killed.map(|past| &past.step.node).find(is_down))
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

    /// The healthy voters, except those that are damaged, under an exclusive repair, or in another cluster.
    ///
    /// A node whose data is disputed is left out too, unless it is the node under repair (`patient`): a mere
    /// suspicion must not make that node easier to take out of service.
    fn dependable_voters(&self, round: &Round<'_>, incidents: &[Incident], patient: &str) -> Vec<String> {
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
    /// Any repair of the same node blocks the step. A step that must run alone also waits for this daemon's other
    /// exclusive repairs and, unless it is a restart without a quorum, for any other node that is replacing its data.
    fn busy_with(&self, plan: &Plan, observation: &Observation) -> Option<String> {
        // Without a quorum no restart can be verified, so a restart counts as over as soon as its node answers.
        let is_restart_without_quorum = plan.step()?.restart == Some(Restart::WithoutQuorum);
        let is_over = |repair: &Repair| {
            is_restart_without_quorum
                && repair.step.action == Action::RestartProcess
                && repair.is_back(observation)
        };
        let alone = Preconditions::of(plan.step()?).alone;
        let in_the_way = |(node, repair): &(&String, &Repair)| {
            *node == plan.patient() || (alone && repair.is_exclusive() && !is_over(repair))
        };
        let local_repair = self.under_way.iter().find(in_the_way).map(|(_, repair)| repair.step.to_string());

        if alone && !is_restart_without_quorum {
            local_repair.or_else(|| replacing_data(observation, plan.patient()))
        } else {
            local_repair
        }
    }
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

    // A split brain, a partition or a clock offset blocks only a step that replaces data. A difference in data that
    // names no culprit blocks a restart too.
    let blocks_step = |incident: &&Incident| match incident.kind {
        FaultKind::SplitBrain | FaultKind::NetworkPartition | FaultKind::ClockOffset => replaces_data,
        FaultKind::StateDivergence | FaultKind::LogCorruption => incident.nodes.is_empty(),
        _ => false,
    };
    let without_culprit = |kind| format!("{kind} and no majority that agrees");
    match incidents.iter().filter(|incident| incident.key() != plan.incident.key()).find(blocks_step) {
        Some(other) if other.nodes.is_empty() => Some(without_culprit(other.kind)),
        Some(other) => Some(format!("{} on {}", other.cause.title(), other.nodes.join(", "))),
        // Check the raw findings too: a real clock offset gets no incident of its own if a slow link seems to explain it.
        None if replaces_data
            && observation.findings.iter().any(|finding| finding.kind == FaultKind::ClockOffset) =>
        {
            Some(FaultKind::ClockOffset.to_string())
        }
        None => disputed.undecided().map(without_culprit),
    }
}
