//! PURE. Verifies a repair: the node must be ready and caught up, and its data must match the other nodes'.

use crate::decide::step::Action;
use crate::observe::observation::{Observation, ProcessState, not_ready};
use api::cluster::{Report, Role, StateChecksum};
use std::collections::BTreeMap;
use triage::FaultKind;
use triage::detectors::stalled_start::LONGEST_START_SECONDS;
use triage::evidence::exits::describe_exit;

/// The extra time for a node that reports that it is still working on the repair.
const WORK_LIMIT_MS: u64 = 600_000;
/// The names under which a node reports the operations that repair steps start.
const REPAIR_OPERATIONS: [&str; 5] = ["force_sync", "rejoin", "rebuild_db", "cleanup_resources", "snapshot"];

/// How long the outcome of a step is waited for.
pub const fn limit_ms(action: Action) -> u64 {
    match action {
        Action::Backup | Action::StepDown | Action::CleanUpResources => 5_000,
        Action::CancelOperation => 10_000,
        Action::ForceSync | Action::Rejoin | Action::Snapshot | Action::SetAside => 60_000,
        _ => 30_000,
    }
}

/// What a node must reach for its repair to count as verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub node: String,
    /// The step that was taken.
    pub action: Action,
    /// Whether the node was a voter at the time of the step.
    pub votes: bool,
    /// The highest commit index of any node at the time of the step.
    pub commit_index: u64,
    /// The commit index of each cluster at that time, by cluster id. If the node's own cluster is listed, the node must
    /// reach that index instead of `commit_index`.
    pub by_cluster: BTreeMap<String, u64>,
    /// When waiting ends, Unix milliseconds on the daemon's steady clock.
    pub deadline_ms: u64,
}

/// What one observation says about a repair. Each variant has a reason for the audit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Judgement {
    /// The node has not reached its target yet.
    Wait(String),
    Repaired(String),
    /// The node did not reach its target.
    Failed(String),
    /// Another failure of the node came in between.
    Interrupted(String),
    /// The node was stopped on purpose meanwhile.
    Stopped(String),
}

/// Judges from one observation whether the node has reached its target.
///
/// After the start of a process, checksums that differ are a failure at once. After other steps the daemon waits,
/// because data differs until it has been replaced. It also waits for checksums that can't be compared yet, but at
/// the deadline it is enough that the node has caught up.
pub fn judge(target: &Target, observation: &Observation) -> Judgement {
    let Some(view) = observation.nodes.get(&target.node) else {
        return Judgement::Failed("it is no longer in the config".into());
    };
    let is_repair_running = view.reported().is_some_and(|report| is_still_repairing(target, report));
    let extra_ms = if is_repair_running { WORK_LIMIT_MS } else { 0 };
    let expired = observation.at_ms >= target.deadline_ms + extra_ms;
    let wait_or_fail = |why: String| {
        if expired { Judgement::Failed(format!("not verified in time: {why}")) } else { Judgement::Wait(why) }
    };

    let report = match (&view.report, &view.process) {
        (Ok(report), _) => report,
        (Err(_), ProcessState::Dead { proof }) => {
            let last_words = observation.cluster.last_words(&target.node);
            let exit = last_words.and_then(|words| describe_exit(&words.exit));
            let how = exit.unwrap_or_else(|| proof.join("; "));
            return Judgement::Failed(format!("the process ended again: {how}"));
        }
        (Err(_), ProcessState::Stopped { .. }) => {
            return Judgement::Stopped("it was stopped on purpose while it was being repaired".into());
        }
        (Err(failure), _) => return wait_or_fail(format!("no report: {failure}")),
    };

    if let Some(why) = not_ready(report).or_else(|| not_restored(target, report)) {
        return wait_or_fail(why);
    }

    let applied = report.status.applied_index;
    let committed = index_to_reach(target, report);
    if applied < committed {
        return wait_or_fail(format!("applied {applied} of {committed}"));
    }

    match compare(&target.node, report, observation) {
        Comparison::Equal { with } => {
            Judgement::Repaired(format!("caught up, and its data matches {with}'s"))
        }
        Comparison::Alone => {
            Judgement::Repaired("caught up, with no other node to compare its data with".to_owned())
        }
        Comparison::Differs { index, with, what } => {
            let why = format!("its {what} differs from {with}'s at {index}");
            if target.action == Action::StartProcess { Judgement::Failed(why) } else { wait_or_fail(why) }
        }
        Comparison::NotYet if expired => {
            Judgement::Repaired("caught up, but its data could not be compared yet".to_owned())
        }
        Comparison::NotYet => Judgement::Wait("its data can't be compared with another node's yet".into()),
    }
}

/// The log index that the node must have applied to count as caught up.
fn index_to_reach(target: &Target, report: &Report) -> u64 {
    // A node that is set aside may still report its own separate cluster, but must catch up with the real one.
    if target.action == Action::SetAside {
        return target.commit_index;
    }
    let of_own_cluster = report.status.cluster_id.as_ref().and_then(|id| target.by_cluster.get(id));
    of_own_cluster.copied().unwrap_or(target.commit_index)
}

/// Moves the deadline of a step, so that its time limit counts from the node's last progress.
pub fn extend_for_progress(target: &mut Target, observation: &Observation) {
    // While the node loads its data, it also gets the time after which a detector reports a stalled start. If the start
    // does stall, that detector fires before the deadline. The incident then names the start, and not a failed repair.
    let uptime_seconds =
        observation.report_of(&target.node).map_or(0.0, |report| report.status.uptime_seconds);
    if let Some(start) = observation.start_of(&target.node)
        && uptime_seconds < LONGEST_START_SECONDS
    {
        let last_progress_ms = observation.at_ms.saturating_sub(start.still_ms);
        let detector_limit_ms = (observation.limits.operation_seconds * 1e3) as u64;
        target.deadline_ms =
            target.deadline_ms.max(last_progress_ms + detector_limit_ms + limit_ms(target.action));
    }

    // An operation that a repair step has started may take any time, as long as it makes progress.
    let operations =
        observation.report_of(&target.node).into_iter().flat_map(triage::evidence::storage::long_work);
    for operation in operations.filter(|operation| REPAIR_OPERATIONS.contains(&operation.kind.as_str())) {
        let stalled_ms = (observation.cluster.seconds_without_progress(&target.node, operation) * 1e3) as u64;
        let last_progress_ms = observation.at_ms.saturating_sub(stalled_ms);
        target.deadline_ms = target.deadline_ms.max(last_progress_ms + limit_ms(target.action));
    }
}

/// Whether the node reports that it is on its way back into the cluster, or is still carrying out the step.
fn is_still_repairing(target: &Target, report: &Report) -> bool {
    if matches!(report.status.role, Role::Joining | Role::Learner | Role::Suspect) {
        return true;
    }
    // The start of a process orders no operation, so any that runs is not part of this repair.
    if target.action == Action::StartProcess {
        return false;
    }
    report.operations.operations.iter().any(|operation| REPAIR_OPERATIONS.contains(&operation.kind.as_str()))
}

/// What the step has yet to restore on a node that already serves: its database, its log or its vote.
fn not_restored(target: &Target, report: &Report) -> Option<String> {
    let name = &report.status.node_id;
    match target.action {
        Action::RebuildDatabase if !report.db.healthy => Some("its database is not healthy yet".into()),
        Action::Rejoin | Action::ForceSync if !report.log.healthy => {
            Some("its log is not healthy yet".into())
        }
        Action::Rejoin | Action::ForceSync | Action::SetAside | Action::StartProcess
            if target.votes && report.status.learners.contains(name) =>
        {
            Some("it has no vote yet".into())
        }
        _ => None,
    }
}

/// How the repaired node's data compares with the other nodes' data.
enum Comparison {
    Equal {
        with: String,
    },
    Differs {
        index: u64,
        with: String,
        what: &'static str,
    },
    /// No other node reports an index that the repaired node reports too.
    NotYet,
    /// There is no ready, undamaged node to compare with.
    Alone,
}

/// Compares the node's data with that of each other ready node of its cluster, at the newest index that both report.
fn compare(node: &str, report: &Report, observation: &Observation) -> Comparison {
    let own_hashes = hashes_by_index(&report.state_checksum);
    let mut result = Comparison::Alone;

    // A node that is damaged itself can't vouch for another.
    let is_damaged = |id: &String| {
        [FaultKind::StateDivergence, FaultKind::LogCorruption].iter().any(|kind| observation.shows(*kind, id))
    };
    let others = observation.reports().filter(|(id, other)| {
        *id != node
            && !is_damaged(id)
            && not_ready(other).is_none()
            && other.status.cluster_id == report.status.cluster_id
    });

    // One node that differs decides at once. Otherwise one node that agrees is enough.
    for (id, other) in others {
        let their_hashes = hashes_by_index(&other.state_checksum);
        let Some(&index) = own_hashes.keys().rev().find(|index| their_hashes.contains_key(*index)) else {
            if matches!(result, Comparison::Alone) {
                result = Comparison::NotYet;
            }
            continue;
        };

        let (own_checksum, own_chain) = own_hashes[&index];
        let (their_checksum, their_chain) = their_hashes[&index];
        if own_chain != their_chain {
            return Comparison::Differs { index, with: id.clone(), what: "log chain" };
        }
        if own_checksum != their_checksum {
            return Comparison::Differs { index, with: id.clone(), what: "checksum" };
        }
        result = Comparison::Equal { with: id.clone() };
    }
    result
}

/// The state's checksum and the log's chained hash, by log index: at each checkpoint, and at the applied index.
pub(crate) fn hashes_by_index(state: &StateChecksum) -> BTreeMap<u64, (&str, &str)> {
    state
        .checkpoints
        .iter()
        .map(|c| (c.index, (c.checksum.as_str(), c.log_chain.as_str())))
        .chain([(state.applied_index, (state.checksum.as_str(), state.log_chain.as_str()))])
        .collect()
}
