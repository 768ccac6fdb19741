//! PURE. The ladder of each kind of fault: which steps there are, the harmless first.
//!
//! | fault | steps | otherwise |
//! |---|---|---|
//! | process crash | start it | an operator, where the host does not prove that it is dead |
//! | database corruption | the node repairs itself; rebuild the database | operator |
//! | log corruption | once the node has stopped voting: rejoin. A log that is not the majority's: force sync | operator |
//! | state divergence | force sync of the minority, one node at a time | without a majority: operator |
//! | deadlock | cancel the operation, move leadership away, restart | operator |
//! | resource exhaustion | disk, memory: clean up; all: move leadership away; memory, descriptors: restart, where the node can be spared | operator |
//! | slow follower | snapshot on the leader; with five voters and more: restart | operator |
//! | split brain | a leader that others have replaced: step down, restart | anything else: touch nothing, operator |
//! | partition, term divergence, all others | | operator, with the measured figures |
//!
//! Only steps that make sense on the present look are on the ladder: a node that does not answer can't be
//! asked to cancel anything.

use crate::decide::plan::{Action, PlanInput, Step};
use crate::observe::incidents::{Incident, Proof};
use crate::observe::observation::Observation;
use api::cluster::{HealthStatus, Operation, Report, Role};
use jiff::Timestamp;
use monitor_observe::FaultKind;
use monitor_observe::detectors::{Limits, Resource, short_of};
use monitor_observe::finding::{OPERATION_OVERDUE, title};
use std::collections::BTreeSet;

/// How long a live process may refuse connections before that is a finding: it may be starting.
pub const STARTING_GRACE_MS: u64 = 30_000;
/// How long a service manager may take to replace a process: it may have to move to another host.
pub const PENDING_GRACE_MS: u64 = 120_000;
/// How long a node may take to begin the repair of its own database.
const SELF_REPAIR_GRACE_MS: u64 = 20_000;
/// How long a node with a damaged log may take to agree with the others that it stops voting.
const RELEASE_GRACE_MS: u64 = 15_000;
/// How long a node that lost the end of its log may take to catch up with a leader.
const CATCH_UP_GRACE_MS: u64 = 600_000;
/// Operations that move data, and take as long as there is much of it.
const LONG_OPERATIONS: [&str; 10] = [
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
];
/// A follower that is fewer entries behind gains nothing from a snapshot.
const SNAPSHOT_LAG_ENTRIES: u64 = 1_000;
/// Voters from which on a working one can be spared for a restart.
const SPARE_VOTERS: usize = 5;

/// The way to repair a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remedy {
    /// These steps, each where the one before did not help.
    Ladder {
        /// In order.
        steps: Vec<Step>,
        /// What an operator is told when none helped.
        end: String,
    },
    /// It may end by itself.
    Wait(String),
    /// Nothing that this daemon may do.
    Operator(String),
}

fn operator(why: impl Into<String>) -> Remedy {
    Remedy::Operator(why.into())
}

/// The way for one cause on one look. `id` is the fault's.
pub fn way(id: &str, incident: &Incident, case: &PlanInput<'_>) -> Remedy {
    let look = case.look;
    if let Proof::Replaced { known, found } = &incident.proof {
        return operator(format!(
            "cluster replaced: {known} is gone and {found} stands in its place; nothing is started or repaired; if the data of {known} still exists (a disk that is not mounted, a moved folder), stop the nodes, put it back and start them, otherwise restore a backup; to keep {found}: holdfast repair ack {id}"
        ));
    }
    let Some(node) = incident.nodes.first() else { return of_nobody(incident) };
    match incident.kind {
        FaultKind::ProcessCrash => crash(node, incident, case),
        FaultKind::DatabaseCorruption => database(node, case),
        FaultKind::LogCorruption => log(incident, case),
        FaultKind::StateDivergence => Remedy::Ladder {
            steps: vec![Step::new(Action::ForceSync, node)],
            end: "its state still differs from the majority's: keep its data directory and look at its log"
                .into(),
        },
        FaultKind::Deadlock => deadlock(node, incident, look),
        FaultKind::ResourceExhaustion => exhaustion(node, look),
        FaultKind::SlowFollower => slow_follower(node, look),
        FaultKind::SplitBrain => split_brain(incident, look),
        FaultKind::NetworkPartition => operator(
            "nothing is restarted for a broken network: repair the link that the evidence names; the side without a majority takes no writes and catches up by itself",
        ),
        FaultKind::TermDivergence => unrest(incident),
        FaultKind::ForgottenVoter => operator(format!(
            "{node} still counts toward the quorum, though no config names it; if it is not coming back: coordinator members remove {node}"
        )),
        FaultKind::BadReport
        | FaultKind::ClockOffset
        | FaultKind::WorkerHeld
        | FaultKind::UnplaceableTasks => {
            operator(format!("{} is nothing that a repair of the node ends", incident.kind))
        }
    }
}

/// Nobody is to blame, or nobody knows who.
fn of_nobody(incident: &Incident) -> Remedy {
    match incident.kind {
        FaultKind::StateDivergence | FaultKind::LogCorruption => operator(
            "no majority agrees, so nobody can say which node is wrong: nothing is replaced; keep every data directory",
        ),
        FaultKind::TermDivergence => unrest(incident),
        kind => operator(format!("no node is to blame for {kind}, so none is repaired")),
    }
}

fn unrest(incident: &Incident) -> Remedy {
    if incident.is_leaderless() {
        return operator(
            "enough voters for a leader are up and elect none: start every node that is down, since an unfinished change of the members needs the old ones too; if all are up, run `coordinator --config FILE --check-peers` on each",
        );
    }
    operator(
        "nothing is restarted for repeated elections: the evidence has each node's elections, round trips and sync times; relieve or stop the node that disturbs, or raise the election timeouts above what was measured",
    )
}

fn crash(node: &str, incident: &Incident, case: &PlanInput<'_>) -> Remedy {
    match &incident.proof {
        Proof::Dead => {
            Remedy::Ladder { steps: vec![Step::new(Action::StartProcess, node)], end: String::new() }
        }
        // Who heard its goodbye may have forgotten it since.
        Proof::Emptied if case.was_stopped => operator(format!(
            "{node} was stopped on purpose, and its data directory is empty now; it stays down until you start it"
        )),
        Proof::Emptied => emptied(node, case.look),
        Proof::Alive { .. } if case.age_ms < STARTING_GRACE_MS => {
            Remedy::Wait("the process is alive and may be starting".into())
        }
        Proof::Alive { .. } => {
            operator("the process is alive and does not answer; it is not started a second time")
        }
        Proof::Pending(why) if case.age_ms < PENDING_GRACE_MS => Remedy::Wait(why.clone()),
        Proof::Pending(why) => operator(format!("{node} has not come back: {why}")),
        Proof::Unclear(why) => operator(format!("it is not clear whether the process is dead: {why}")),
        Proof::Stopped { at_ms } => {
            let at = at_ms.and_then(|ms| Timestamp::from_millisecond(i64::try_from(ms).ok()?).ok());
            let at = at.map(|at| at.strftime(" at %Y-%m-%d %H:%M UTC").to_string()).unwrap_or_default();
            operator(format!("{node} was stopped on purpose{at}; it stays down until you start it"))
        }
        _ => operator("no actuator: start it on its host"),
    }
}

/// A node without data joins its cluster as a new member, where there is one. Where there is none, a new
/// and empty one would take its place.
fn emptied(node: &str, look: &Observation) -> Remedy {
    let (voters, healthy) = (look.voters(), look.healthy_voters());
    let others = voters.iter().filter(|voter| *voter != node && healthy.contains(voter)).count();
    if others < voters.len() / 2 + 1 {
        return operator(format!(
            "the data directory of {node} is empty, and the others are no majority that it could join: nothing is started; put its data back or restore a backup"
        ));
    }
    Remedy::Ladder { steps: vec![Step::new(Action::StartProcess, node)], end: String::new() }
}

/// The node goes on serving; it rebuilds the file by itself, with a growing pause and an end.
fn database(node: &str, case: &PlanInput<'_>) -> Remedy {
    let Some(report) = case.look.report_of(node) else { return operator(format!("{node} gives no report")) };
    let given_up = report.db.details.get("mending_given_up").and_then(serde_json::Value::as_bool);
    if given_up != Some(true) && case.age_ms < SELF_REPAIR_GRACE_MS && case.taken.is_empty() {
        return Remedy::Wait("the node rebuilds its database by itself".into());
    }
    Remedy::Ladder {
        steps: vec![Step::new(Action::RebuildDatabase, node)],
        end: "its database stays damaged: look at its disk, and at `details` in /api/health/db".into(),
    }
}

fn log(incident: &Incident, case: &PlanInput<'_>) -> Remedy {
    let reports = || incident.nodes.iter().filter_map(|node| Some((node, case.look.report_of(node)?)));
    if let Some((node, _)) = reports().find(|(_, report)| report.status.role == Role::Failed) {
        return Remedy::Ladder {
            steps: vec![Step::new(Action::Rejoin, node)],
            end: "it did not become a member again: `role_detail` in its /api/status says what it waits for"
                .into(),
        };
    }
    if let Some((node, report)) = reports().find(|(_, report)| report.status.role == Role::Suspect) {
        let grace_ms =
            if report.status.current_leader.is_some() { CATCH_UP_GRACE_MS } else { RELEASE_GRACE_MS };
        return match case.age_ms < grace_ms {
            true => Remedy::Wait("the node lost the end of its log in a crash, and catches up".into()),
            false => operator(format!(
                "{node} lost the end of its log in a crash, and neither votes nor leads before it has caught up: keep its data directory, and bring back the nodes that `role_detail` in its /api/status names"
            )),
        };
    }
    match reports().find(|(_, report)| !report.log.healthy) {
        Some(_) if case.age_ms < RELEASE_GRACE_MS => {
            Remedy::Wait("the node asks the leader whether it may stop voting".into())
        }
        Some((node, _)) => operator(format!(
            "{node} still votes with a damaged log, because the others can't do without it: do not restart it, and do first what `role_detail` in its /api/status says"
        )),
        None => match reports().next() {
            Some((node, _)) => Remedy::Ladder {
                steps: vec![Step::new(Action::ForceSync, node)],
                end: "its log still differs from the majority's: keep its data directory".into(),
            },
            None => operator("the node with the damaged log gives no report"),
        },
    }
}

/// The operation that runs longest beyond its limit.
fn overdue(report: &Report) -> Option<&Operation> {
    let limit = Limits::default().operation_seconds;
    let over = report.operations.operations.iter().filter(|o| o.duration_seconds > limit);
    over.max_by(|a, b| a.duration_seconds.total_cmp(&b.duration_seconds))
}

fn deadlock(node: &str, incident: &Incident, look: &Observation) -> Remedy {
    let report = look.report_of(node);
    let only_slow = title(incident.kind.as_str(), &incident.evidence) == OPERATION_OVERDUE;
    let mut steps = Vec::new();
    if let Some(operation) = report.and_then(overdue) {
        if only_slow && LONG_OPERATIONS.contains(&operation.kind.as_str()) {
            return operator(format!(
                "{node} works on {} for long, and everything else on it goes on; if it hangs, cancel it: POST /api/admin/cancel_operations",
                operation.kind
            ));
        }
        let operation = Some(operation.id.clone());
        steps.push(Step { operation, ..Step::new(Action::CancelOperation, node) });
    }
    if !only_slow {
        if report.is_some_and(|report| report.status.role == Role::Leader) {
            steps.push(Step::new(Action::StepDown, node));
        }
        steps.push(Step::new(Action::RestartProcess, node));
    }
    Remedy::Ladder { steps, end: "look at the node's disk and host, then restart it".into() }
}

/// Which step helps depends on what runs out. Cleaning up frees disk space and memory, and not one descriptor;
/// a new process begins with few descriptors and little memory, on a disk that is as full as before.
fn exhaustion(node: &str, look: &Observation) -> Remedy {
    let report = look.report_of(node);
    let short = report.map(|report| short_of(&report.resources, &Limits::default())).unwrap_or_default();
    let only_descriptors = short.iter().eq([&Resource::Descriptors]);
    let mut steps = Vec::new();
    if !only_descriptors {
        steps.push(Step::new(Action::CleanUpResources, node));
    }
    // Nodes that are all short gain nothing from another leader.
    let has_room = |other: &String| other != node && !look.shows(FaultKind::ResourceExhaustion, other);
    if look.leader() == Some(node) && look.healthy_voters().iter().any(has_room) {
        steps.push(Step::new(Action::StepDown, node));
    }
    // One that serves works, however full it is. That it knows no leader is no sign: an election ends by itself.
    let is_failing = |report: &Report| {
        report.status.current_leader.is_some() && report.health.status == HealthStatus::Failing
    };
    let can_be_spared = look.voters().len() >= SPARE_VOTERS || report.is_some_and(is_failing);
    let begins_anew =
        [Resource::Memory, Resource::Descriptors].iter().any(|resource| short.contains(resource));
    if begins_anew && can_be_spared {
        steps.push(Step::new(Action::RestartProcess, node));
    }
    let end = match only_descriptors {
        true => {
            "restart it while the other nodes are healthy; a higher limit of open files (`LimitNOFILE` of its unit, `ulimit -n`) keeps it from coming back"
        }
        false => "make room on its host: the evidence names what runs out",
    };
    Remedy::Ladder { steps, end: end.into() }
}

fn slow_follower(node: &str, look: &Observation) -> Remedy {
    let lag = look.report_of(node).map_or(0, |r| look.commit_index().saturating_sub(r.status.applied_index));
    let mut steps = Vec::new();
    if let Some(leader) = look.leader().filter(|leader| *leader != node && lag >= SNAPSHOT_LAG_ENTRIES) {
        steps.push(Step::new(Action::Snapshot, leader));
    }
    if look.voters().len() >= SPARE_VOTERS {
        steps.push(Step::new(Action::RestartProcess, node));
    }
    let end = "it works, so it stays; look at its disk, its processor and its network";
    Remedy::Ladder { steps, end: end.into() }
}

/// One case is clear: one cluster, and a leader that should have stepped down. In every other, whatever is
/// done may destroy what was acknowledged.
fn split_brain(incident: &Incident, look: &Observation) -> Remedy {
    let nothing = || operator("nothing is touched and nothing merged; keep every data directory");
    let clusters: BTreeSet<_> = look.reports().filter_map(|(_, r)| r.status.cluster_id.as_deref()).collect();
    let ids: BTreeSet<_> = look.reports().map(|(_, report)| report.status.node_id.as_str()).collect();
    let terms: Vec<u64> = look
        .reports()
        .filter(|(_, report)| report.status.role == Role::Leader)
        .map(|(_, report)| report.status.term)
        .collect();
    let distinct: BTreeSet<u64> = terms.iter().copied().collect();
    let [node] = &incident.nodes[..] else { return nothing() };
    let Some(report) = look.report_of(node) else { return nothing() };
    let replaced = terms.iter().any(|term| *term > report.status.term);
    let heard = report.status.peers.iter().filter(|peer| peer.reachable).map(|peer| &peer.node_id);
    let heard = heard.filter(|peer| report.status.voters.contains(peer)).count() + 1;
    let alone = heard < report.status.voters.len() / 2 + 1;
    let sound = clusters.len() == 1 && ids.len() == look.reports().count() && distinct.len() == terms.len();
    if !sound || report.status.role != Role::Leader || !(replaced || alone) {
        return nothing();
    }
    Remedy::Ladder {
        steps: vec![Step::new(Action::StepDown, node), Step::new(Action::RestartProcess, node)],
        end: "stop it, and keep its data directory".into(),
    }
}
