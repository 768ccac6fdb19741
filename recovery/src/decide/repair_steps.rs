//! PURE. The steps for each cause, with the least harmful step first. docs/recovery.md has them as a table.
//!
//! Only steps that fit the current observation are listed: a node that does not answer can't be asked to cancel
//! anything. What an operator should do once no step is left comes from the diagnosis.
//!
//! A *remedy* is a list of steps, or the reason why there are none. The two kinds of list differ in what follows the last
//! step: after `Remedy::repair` an operator is needed, and after `Remedy::contain` the incident counts as contained. With
//! an empty list, that follows at once.
//!
//! A *spare* is a learner that may take over the vote of a node that stays down.

use super::containment::{self, orderly_restart};
use super::leadership;
use super::remedy::{PlanInput, Remedy};
use super::step::{Action, Outcome, Restart, Step};
use crate::observe::incidents::{Incident, Proof};
use crate::observe::observation::{Observation, ProcessState, Route};
use api::cluster::{HealthStatus, Operation, Report, Role};
use api::repair::Explanation;
use jiff::Timestamp;
use std::collections::BTreeSet;
use triage::Cause::*;
use triage::fault::cause::Property;
use triage::{FaultKind, ScrapeFailure};

/// How long a process may stay paused after the daemon has noticed it.
const PAUSED_GRACE_MS: u64 = 1_000;
/// How long a process that is not paused may answer nothing.
const SILENT_GRACE_MS: u64 = 4_000;
/// How long a process may leave the daemon without an answer while its peers still hear it.
const BUSY_GRACE_MS: u64 = 30_000;
/// How long a live process may refuse connections before that is a finding: it may be starting.
pub const STARTING_GRACE_MS: u64 = 30_000;
/// How long a service manager may take to replace a process: it may have to move to another host.
pub const PENDING_GRACE_MS: u64 = 120_000;
/// How long a node may take to begin the repair of its own database. It needs a second, unless it is backing off.
const SELF_REPAIR_GRACE_MS: u64 = 1_800;
/// How long a node with a damaged log may take to agree with the others that it stops voting.
const STOP_VOTING_GRACE_MS: u64 = 15_000;
/// How long a node that lost the end of its log may take to catch up with a leader.
const CATCH_UP_GRACE_MS: u64 = 600_000;
/// A containment hides its own cause, so the cause may return when the containment ends. A containment therefore lasts
/// this much longer for each step of a recent incident of the same kind (up to four steps).
const RELAPSE_HOLD_MS: u64 = 60_000;
/// Operations whose duration grows with the amount of data. They are not cancelled merely for being slow.
const LONG_OPERATIONS: [&str; 12] = [
    "backup",
    "rebuild_db",
    "force_sync",
    "rejoin",
    "verify",
    "cleanup_resources",
    "founding",
    "snapshot",
    "mend_snapshot",
    "history",
    "migration",
    "import_history",
];

/// No step is possible. The plan adds the diagnosis's instruction to `why`.
fn needs_operator(why: impl Into<String>) -> Remedy {
    Remedy::Operator(why.into())
}

/// No step is possible, and the diagnosis's instruction would not fit. The operator gets only `why`.
fn blocked(why: impl Into<String>) -> Remedy {
    Remedy::Blocked(Explanation::new(why))
}

/// The remedy for the incident `id`, given the current observation.
pub fn remedy(id: &str, incident: &Incident, input: &PlanInput<'_>) -> Remedy {
    let observation = input.observation;
    if let Proof::Replaced { known, found } = &incident.proof {
        let why = format!(
            "cluster replaced: {known} is gone and {found} stands in its place; nothing is started or repaired"
        );
        let advice = format!(
            "{} To acknowledge it at this daemon: holdfast repair ack {id}",
            ClusterReplaced.instruction()
        );
        return Remedy::Blocked(Explanation::new(why).advise(&advice));
    }

    // If a node is not coming back, its replacement by a spare takes precedence over any other remedy.
    if let Some(step) = containment::replacement(incident, input)
        && stays_down(&step.node, incident, input)
    {
        return Remedy::repair(vec![step]);
    }
    if incident.proof == Proof::Over {
        return release_remedy(input);
    }

    // Some causes have a remedy of their own. The others share the remedy of their kind of fault.
    match (incident.cause, incident.nodes.first()) {
        (LogDiffers | StateDiffers, None) => {
            needs_operator("no majority agrees, so nobody can say which node is wrong")
        }
        (LogDiffers, Some(node)) => {
            needs_operator(format!("the log of {node} has forked, and only an operator may give up one side"))
        }
        (OperationOverdue, Some(node)) if observation.start_of(node).is_some() => needs_operator(format!(
            "{node} is stuck in its start, and a restart does not help if the disk is the cause"
        )),
        (CannotStart | CrashLoop, Some(node)) if observation.cluster.absent_pod(node).is_some() => {
            needs_operator(format!("Kubernetes can't run {node}"))
        }
        (Hung, Some(node)) => hang_remedy(node, input),
        (Cpu, Some(node)) => containment::slow_node(node, Cpu, input),
        (FaultyLink, _) => containment::faulty_link(incident, observation),
        (SlowDisks | SlowNetwork, _) => containment::stretch_timers(observation),
        (StrayCluster, Some(node)) => stray_cluster_remedy(node, input),
        (Unknown, _) => Remedy::repair(Vec::from_iter(leadership::transfer_for_outage(observation))),
        // These causes get no step, whatever the other causes of their kind get.
        (StrayCluster | ClusterReplaced | TaskLimit | NoLeader, _) => Remedy::repair(Vec::new()),
        (cause, _) if cause.is(Property::HasSteps) => remedy_of_kind(incident, input),
        _ => Remedy::repair(Vec::new()),
    }
}

/// Ends the containment of a cause that has stayed away. If it came back after an earlier release, that takes longer.
fn release_remedy(input: &PlanInput<'_>) -> Remedy {
    let keep_ms = input.earlier_steps.min(4) * RELAPSE_HOLD_MS;
    if !input.is_calm || input.age_ms < keep_ms {
        return Remedy::contain(Vec::new());
    }
    Remedy::contain(Vec::from_iter(containment::release(input.taken, input.observation)))
}

/// The remedy that the causes of one kind share.
fn remedy_of_kind(incident: &Incident, input: &PlanInput<'_>) -> Remedy {
    let observation = input.observation;
    match (incident.cause.kind(), incident.nodes.first()) {
        (FaultKind::ProcessCrash, Some(node)) => crash_remedy(node, incident, input),
        (FaultKind::DatabaseCorruption, Some(node)) => database_remedy(node, input),
        (FaultKind::LogCorruption, Some(_)) => log_remedy(incident, input),
        (FaultKind::StateDivergence, Some(node)) => replace_data(Action::ForceSync, node, observation),
        (FaultKind::Deadlock, Some(node)) => deadlock_remedy(node, incident, observation),
        (FaultKind::ResourceExhaustion, Some(node)) => exhaustion_remedy(node, incident, input),
        (FaultKind::SlowFollower, Some(node)) => containment::slow_node(node, incident.cause, input),
        (FaultKind::NetworkPartition, _) => containment::partition(incident, input),
        (FaultKind::TermDivergence, _) => containment::elections(incident, observation),
        (FaultKind::SplitBrain, _) => split_brain_remedy(incident, observation),
        _ => Remedy::repair(Vec::new()),
    }
}

/// Whether a restart can't bring a dead, hung or stuck node back, so that a spare may replace it. A node that was
/// stopped on purpose is never replaced, because it is expected back.
fn stays_down(node: &str, incident: &Incident, input: &PlanInput<'_>) -> bool {
    let is_startable = input.observation.nodes.get(node).is_some_and(|view| view.startable)
        && matches!(incident.proof, Proof::Dead | Proof::Emptied | Proof::Finding);
    let was_stopped = input.was_stopped
        || input.observation.cluster.node(node).is_some_and(|view| view.stopped_at.is_some());
    let cannot_start = !is_startable || input.observation.cluster.has_ended_on_failed_disk(node);

    let is_beyond_restart = match incident.cause {
        // Either this daemon can't start the node, or it has already tried a step.
        Crashed | CrashLoop | Hung => cannot_start || !input.taken.is_empty(),
        // A node that is stuck in its start is never restarted, so it stays down once it has made no progress for
        // `limit_ms`. A start that is slow but makes progress may still finish.
        OperationOverdue => {
            let operation_ms = (input.observation.limits.operation_seconds * 1e3) as u64;
            let limit_ms = operation_ms.max(input.dead_node_ms);
            input.observation.start_of(node).is_some_and(|start| start.still_ms >= limit_ms)
        }
        _ => false,
    };
    is_beyond_restart && !was_stopped
}

/// The remedy for a node whose process does not answer. It is started only if its host proves that the process is gone.
fn crash_remedy(node: &str, incident: &Incident, input: &PlanInput<'_>) -> Remedy {
    match &incident.proof {
        // A start would fail, or might lose the pod.
        Proof::Dead | Proof::Unclear(_) | Proof::NoActuator
            if input.observation.cluster.has_ended_on_failed_disk(node) =>
        {
            needs_operator(format!("{node} is not started while its disk can't be written"))
        }
        Proof::Dead if input.observation.cluster.is_pod_irreplaceable(node) => {
            let why =
                format!("{node} is left to Kubernetes to restart, because a new pod for it might not run");
            if input.age_ms < PENDING_GRACE_MS { Remedy::Wait(why) } else { needs_operator(why) }
        }

        // The process is gone.
        Proof::Dead => Remedy::one(Action::StartProcess, node),
        // A node that was stopped on purpose stays down. `was_stopped` comes from the audit, because the peers may have
        // forgotten that the node announced its shutdown.
        Proof::Emptied if input.was_stopped => blocked(format!(
            "{node} was stopped on purpose, and its data directory is empty now; it stays down until you start it"
        )),
        Proof::Emptied => emptied_remedy(node, input.observation),

        // The process may still run, or come back by itself.
        Proof::Alive { .. } if input.age_ms < STARTING_GRACE_MS => {
            Remedy::Wait("the process is alive and may be starting".into())
        }
        Proof::Alive { .. } => {
            blocked("the process is alive and does not answer; it is not started a second time")
        }
        Proof::Pending(why) if input.age_ms < PENDING_GRACE_MS => Remedy::Wait(why.clone()),
        Proof::Pending(why) => blocked(format!("{node} has not come back: {why}")),
        Proof::Unclear(why) => blocked(format!("it is not clear whether the process is dead: {why}")),

        // Only the operator starts the node.
        Proof::Stopped { at_ms } => {
            let at = at_ms.and_then(|ms| Timestamp::from_millisecond(i64::try_from(ms).ok()?).ok());
            let at = at.map(|at| at.strftime(" at %Y-%m-%d %H:%M UTC").to_string()).unwrap_or_default();
            blocked(format!("{node} was stopped on purpose{at}; it stays down until you start it"))
        }
        _ => blocked(format!("this daemon has no way to start {node}: start it on its host")),
    }
}

/// Starts a node whose data directory is empty, but only if a majority of the voters is healthy without it. The node
/// then joins them as a new member. Without that majority, it might found a new, empty cluster.
fn emptied_remedy(node: &str, observation: &Observation) -> Remedy {
    let voters = observation.voters();
    let healthy = observation.healthy_voters();
    let others = voters.iter().filter(|voter| *voter != node && healthy.contains(voter)).count();
    if others < voters.len() / 2 + 1 {
        return blocked(format!(
            "the data directory of {node} is empty, and the others are no majority that it could join: nothing is started; put its data back or restore a backup"
        ));
    }
    Remedy::one(Action::StartProcess, node)
}

/// The remedy for a damaged database. The node keeps serving and tries to rebuild the database by itself, so the daemon
/// waits briefly before it orders a rebuild. It does not wait if the node has given up, or a step was taken.
fn database_remedy(node: &str, input: &PlanInput<'_>) -> Remedy {
    let Some(report) = input.observation.report_of(node) else {
        return needs_operator(format!("{node} gives no report"));
    };
    let given_up = report.db.details.get("mending_given_up").and_then(serde_json::Value::as_bool);
    if given_up != Some(true) && input.age_ms < SELF_REPAIR_GRACE_MS && input.taken.is_empty() {
        return Remedy::Wait("the node rebuilds its database by itself".into());
    }
    replace_data(Action::RebuildDatabase, node, input.observation)
}

/// A step that replaces the node's database, unless that database may hold the last copy of the history.
fn replace_data(action: Action, node: &str, observation: &Observation) -> Remedy {
    if observation.cluster.repair_would_lose_history(node) {
        return needs_operator(format!("{node} may hold the last copy of the history"));
    }
    Remedy::one(action, node)
}

/// The remedy for a damaged log. Only a node that has stopped taking part (`Role::Failed`) is made to rejoin. Any other
/// node gets time to catch up or to give up its vote, and then needs an operator.
fn log_remedy(incident: &Incident, input: &PlanInput<'_>) -> Remedy {
    let reports =
        || incident.nodes.iter().filter_map(|node| Some((node, input.observation.report_of(node)?)));
    if let Some((node, _)) = reports().find(|(_, report)| report.status.role == Role::Failed) {
        return Remedy::one(Action::Rejoin, node);
    }

    if let Some((node, report)) = reports().find(|(_, report)| report.status.role == Role::Suspect) {
        let grace_ms =
            if report.status.current_leader.is_some() { CATCH_UP_GRACE_MS } else { STOP_VOTING_GRACE_MS };
        if input.age_ms < grace_ms {
            return Remedy::Wait("the node lost the end of its log in a crash, and catches up".into());
        }
        return needs_operator(format!(
            "{node} lost the end of its log in a crash, and neither votes nor leads before it has caught up"
        ));
    }

    match reports().find(|(_, report)| !report.log.healthy || incident.cause == DataRemoved) {
        Some(_) if input.age_ms < STOP_VOTING_GRACE_MS => {
            Remedy::Wait("the node asks the leader whether it may stop voting".into())
        }
        Some((node, _)) => needs_operator(format!(
            "{node} still votes with a damaged log, because the others can't do without it"
        )),
        None => needs_operator("the node with the damaged log does not report that damage now"),
    }
}

/// The node's operation that has gone longest without progress, if that is at least `limit` seconds.
fn most_overdue_operation<'a>(node: &str, observation: &'a Observation, limit: f64) -> Option<&'a Operation> {
    let stalled_seconds =
        |operation: &Operation| observation.cluster.seconds_without_progress(node, operation);
    let overdue =
        observation.report_of(node)?.operations.operations.iter().filter(|o| stalled_seconds(o) >= limit);
    overdue.max_by(|a, b| stalled_seconds(a).total_cmp(&stalled_seconds(b)))
}

/// The remedy for a stuck node: cancel the overdue operation, move leadership away, and restart the process. If the
/// only finding is an overdue operation, the node otherwise works, and at most that operation is cancelled.
fn deadlock_remedy(node: &str, incident: &Incident, observation: &Observation) -> Remedy {
    let otherwise_works = incident.cause == OperationOverdue;
    let mut steps = Vec::new();

    // For the cause `OperationOverdue`, the detector has already applied the time limit, so none is needed here.
    let limit_seconds = if otherwise_works { 0.0 } else { observation.limits.operation_seconds };
    if let Some(operation) = most_overdue_operation(node, observation, limit_seconds) {
        if otherwise_works && LONG_OPERATIONS.contains(&operation.kind.as_str()) {
            return needs_operator(format!(
                "{node} is taking long over {}, but otherwise works",
                operation.kind
            ));
        }
        let operation = Some(operation.id.clone());
        steps.push(Step { operation, ..Step::new(Action::CancelOperation, node) });
    }

    if !otherwise_works {
        // Only the real leader is asked. A deposed one may still claim to lead, but has nothing to hand over.
        if observation.leader() == Some(node) {
            steps.push(Step::new(Action::StepDown, node));
        }
        steps.push(Step::new(Action::RestartProcess, node));
    }
    Remedy::repair(steps)
}

/// Restarts a process that answers nothing, after a grace period.
///
/// A restart normally needs the lease, which a cluster without a quorum can't grant. In that case the daemon restarts
/// the node without the lease, but only if the node's own host proves the hang.
fn hang_remedy(node: &str, input: &PlanInput<'_>) -> Remedy {
    let observation = input.observation;
    if input.age_ms < hang_grace_ms(node, observation) {
        return Remedy::Wait("it may answer again in a moment".into());
    }

    // A leader that can't commit is not enough to skip the lease. It alone may be cut off, and the other voters may be
    // about to elect a new leader, which would grant the lease. So the daemon must also see no healthy majority.
    let has_healthy_majority = observation.healthy_voters().len() > observation.voters().len() / 2;
    let cannot_grant_lease = observation.lacks_quorum() && !has_healthy_majority;
    let skips_lease = cannot_grant_lease && host_proves_hang(node, observation);

    let restart = skips_lease.then_some(Restart::WithoutQuorum);
    Remedy::repair(vec![Step { restart, ..Step::new(Action::RestartProcess, node) }])
}

/// How long a node may leave the daemon without an answer before it is restarted.
fn hang_grace_ms(node: &str, observation: &Observation) -> u64 {
    let process = observation.nodes.get(node).map(|view| &view.process);
    if matches!(process, Some(ProcessState::Paused { .. })) {
        PAUSED_GRACE_MS
    } else if is_heard_by_a_peer(node, observation) {
        BUSY_GRACE_MS
    } else {
        SILENT_GRACE_MS
    }
}

/// Whether the node's own host proves that its process hangs. It does if the process is paused. It also does if no peer
/// hears the node, and the running process accepts the daemon's connection without answering.
fn host_proves_hang(node: &str, observation: &Observation) -> bool {
    let Some(view) = observation.nodes.get(node) else { return false };
    match view.process {
        ProcessState::Paused { .. } => true,
        ProcessState::Running { pid: Some(_) } => {
            // Behind a proxy, it is the proxy that accepts the connection, which says nothing about the process.
            let accepts_without_answering = observation.host_of(node).route != Route::Proxied
                && matches!(view.report, Err(ScrapeFailure::TimedOut { connected: true, .. }));
            accepts_without_answering && !is_heard_by_a_peer(node, observation)
        }
        _ => false,
    }
}

fn is_heard_by_a_peer(node: &str, observation: &Observation) -> bool {
    observation.cluster.heard_by(node).next().is_some()
}

/// How many times leadership may move for one shortage. The next leader may be short of the same resource.
const MAX_STEP_DOWNS: usize = 2;

/// The remedy for a node that is short of a resource.
///
/// Leadership moves first, because that ends the outage. Then the node cleans up. A restart comes last, and only for
/// memory and descriptors: a new process frees those, but its disk is as full as before.
fn exhaustion_remedy(node: &str, incident: &Incident, input: &PlanInput<'_>) -> Remedy {
    if incident.cause == Connections {
        return connection_limit_remedy(node, incident, input);
    }

    let mut steps = Vec::from_iter(step_down_for_shortage(incident, input));
    if incident.cause != DiskFailing {
        steps.extend(incident.nodes.iter().map(|node| Step::new(Action::CleanUpResources, node)));
    }

    // No node is restarted if several have the same shortage.
    let restart_frees_it = matches!(incident.cause, Memory | Descriptors);
    if !restart_frees_it || incident.nodes.len() > 1 {
        return Remedy::repair(steps);
    }
    steps.extend(restart_for_shortage(node, incident, input));
    Remedy::contain(steps)
}

/// The remedy for a node that has too many connections: leadership and reads are kept away from it.
fn connection_limit_remedy(node: &str, incident: &Incident, input: &PlanInput<'_>) -> Remedy {
    // If several nodes have too many connections, take no step: the clients would overload any new leader too.
    if incident.nodes.len() > 1 {
        return Remedy::contain(Vec::new());
    }

    let mut steps = Vec::from_iter(step_down_for_shortage(incident, input));
    // `sideline` may also list a transfer of leadership, which is dropped. A node at its connection limit accepts only
    // admin calls, and a transfer is not one.
    let sidelining = containment::sideline(node, input.observation);
    steps.extend(sidelining.into_iter().filter(|step| step.action == Action::Contain));
    Remedy::contain(steps)
}

/// The step that moves leadership away from a leader that has the shortage, if some healthy voter has none.
fn step_down_for_shortage(incident: &Incident, input: &PlanInput<'_>) -> Option<Step> {
    let observation = input.observation;
    let leader = observation.leader().filter(|leader| incident.nodes.iter().any(|node| node == leader))?;

    let has_no_shortage = |voter: &String| !observation.shows(FaultKind::ResourceExhaustion, voter);
    let has_successor = observation.healthy_voters().iter().any(has_no_shortage);
    let step_downs = input.taken.iter().filter(|past| past.step.action == Action::StepDown).count();
    (has_successor && step_downs < MAX_STEP_DOWNS).then(|| Step::new(Action::StepDown, leader))
}

/// The steps that restart a node that is short of memory or descriptors.
///
/// A node that fails for lack of descriptors gets an ordinary restart. Any other node gets at most an orderly one, which
/// needs all other voters to be healthy.
fn restart_for_shortage(node: &str, incident: &Incident, input: &PlanInput<'_>) -> Vec<Step> {
    // A node that knows no leader does not count as failing, because an election ends by itself.
    let is_failing = |report: &Report| {
        report.status.current_leader.is_some() && report.health.status == HealthStatus::Failing
    };
    if incident.cause == Descriptors && input.observation.report_of(node).is_some_and(is_failing) {
        return vec![Step::new(Action::RestartProcess, node)];
    }
    Vec::from_iter(orderly_restart(node, input))
}

/// Fences a node of an accidental second cluster, then sets its data aside. Once fenced, the node checks again that its
/// cluster never stored anything.
fn stray_cluster_remedy(node: &str, input: &PlanInput<'_>) -> Remedy {
    let is_fenced = input
        .taken
        .iter()
        .any(|past| past.step == Step::new(Action::FenceWrites, node) && past.outcome == Some(Outcome::Done));
    Remedy::one(if is_fenced { Action::SetAside } else { Action::FenceWrites }, node)
}

/// Repairs the only clear case: a single cluster with a leader that should have stepped down. In any other case,
/// a repair could destroy acknowledged writes.
fn split_brain_remedy(incident: &Incident, observation: &Observation) -> Remedy {
    if let [node] = &incident.nodes[..]
        && is_one_consistent_cluster(observation)
        && is_stale_leader(node, observation)
    {
        return Remedy::repair(vec![
            Step::new(Action::StepDown, node),
            Step::new(Action::RestartProcess, node),
        ]);
    }
    needs_operator("nothing is touched and nothing merged")
}

/// Whether the reporting nodes form one cluster, no two of them share an id, and no two lead in the same term.
fn is_one_consistent_cluster(observation: &Observation) -> bool {
    let statuses: Vec<_> = observation.reports().map(|(_, report)| &report.status).collect();
    let cluster_ids: BTreeSet<_> =
        statuses.iter().filter_map(|status| status.cluster_id.as_deref()).collect();
    let node_ids: BTreeSet<_> = statuses.iter().map(|status| status.node_id.as_str()).collect();
    let terms = leaders_terms(observation);
    let distinct_terms: BTreeSet<u64> = terms.iter().copied().collect();

    cluster_ids.len() == 1 && node_ids.len() == statuses.len() && distinct_terms.len() == terms.len()
}

/// Whether the node claims to lead although another node leads in a later term, or although it reaches no majority.
fn is_stale_leader(node: &str, observation: &Observation) -> bool {
    let Some(report) = observation.report_of(node) else { return false };
    let status = &report.status;
    let has_successor = leaders_terms(observation).into_iter().any(|term| term > status.term);

    let reachable_voters =
        status.peers.iter().filter(|peer| peer.reachable && status.voters.contains(&peer.node_id)).count();
    // The leader's own vote counts too.
    let votes = reachable_voters + 1;
    let majority = status.voters.len() / 2 + 1;

    status.role == Role::Leader && (has_successor || votes < majority)
}

/// The term of each node that claims to lead.
fn leaders_terms(observation: &Observation) -> Vec<u64> {
    let leaders = observation.reports().filter(|(_, report)| report.status.role == Role::Leader);
    leaders.map(|(_, report)| report.status.term).collect()
}
