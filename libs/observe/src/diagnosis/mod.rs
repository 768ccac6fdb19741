//! PURE. The one diagnosis: findings in, incidents out. Monitor, recovery daemon and `doctor` all use it.
//!
//! A full disk also stalls the log, leaves the database behind and makes the node lag. Repairing or reporting
//! those symptoms would be wrong, so each is folded into the cause that explains it. Findings that nothing
//! explains stay separate incidents.

mod instruction;
#[cfg(test)]
mod tests;

use crate::cause::Cause::{self, *};
use crate::cluster_view::{ClusterView, ServiceState};
use crate::finding::{Finding, Severity};
use crate::report::seconds_between;
use api::service::IncidentNote;
use serde::Serialize;

/// How long after the first sign a running daemon may take to pick an incident up.
const PICK_UP_SECONDS: f64 = 20.0;
/// How long a node that has started may take to hear from a running daemon.
const CHECK_IN_SECONDS: f64 = 3.0;
/// How long a node may be down for a repair before that is a crash.
const RESTART_SECONDS: f64 = 5.0;

/// One cause, with what follows from it and what to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Incident {
    /// The finding that is the cause.
    #[serde(flatten)]
    pub finding: Finding,
    /// The cause and its nodes, in a few words.
    pub summary: String,
    /// What else was found and follows from the cause.
    pub symptoms: Vec<String>,
    /// What it means for clients.
    pub impact: String,
    /// Whether it is why no task is accepted.
    pub stops_service: bool,
    /// What an operator should do, including the command.
    pub instruction: String,
    /// The command to run once the manual part of the instruction is done.
    pub command: Option<String>,
    /// Whether no recovery daemon has it in hand.
    pub needs_operator: bool,
    /// What a recovery daemon does about it, or why it does nothing.
    pub repair: Option<String>,
}

/// The incidents behind these findings, causes before what may follow from them.
pub fn diagnose(snapshot: &ClusterView, mut findings: Vec<Finding>) -> Vec<Incident> {
    findings.iter_mut().for_each(|finding| add_host_evidence(finding, snapshot));
    [Memory, DiskFull, DiskLow].into_iter().for_each(|cause| join_shared(cause, &mut findings, snapshot));
    findings.sort_by(|a, b| (a.cause, &a.nodes).cmp(&(b.cause, &b.nodes)));
    let mut causes: Vec<(Finding, Vec<String>)> = Vec::new();
    for finding in findings {
        match causes.iter_mut().find(|(cause, _)| explains(cause, &finding, snapshot)) {
            Some((same, _)) if same.cause == finding.cause => same.evidence.extend(finding.evidence),
            // The headline says this already.
            Some(_) if finding.cause == Unknown && finding.nodes.is_empty() => {}
            Some((_, symptoms)) => symptoms.extend(finding.evidence.into_iter().take(1)),
            None => causes.push((finding, Vec::new())),
        }
    }
    causes.into_iter().map(|(cause, symptoms)| incident(cause, symptoms, snapshot)).collect()
}

/// What the running daemons say of this finding's nodes, or of its kind if it has none.
fn notes<'a>(finding: &Finding, snapshot: &'a ClusterView) -> Vec<&'a IncidentNote> {
    let is_silent = |node: &String| snapshot.report_of(node).is_none();
    let is_about = |note: &&IncidentNote| {
        let same_kind = Cause::parse(&note.cause).is_some_and(|cause| cause.kind() == finding.kind);
        let shares_node = note.nodes.iter().any(|node| finding.names(node) && (same_kind || is_silent(node)));
        shares_node || (same_kind && (note.nodes.is_empty() || finding.nodes.is_empty()))
    };
    snapshot.live_daemons().into_iter().flat_map(|daemon| &daemon.notes).filter(is_about).collect()
}

/// Only a node's host can tell why it is silent.
fn add_host_evidence(finding: &mut Finding, snapshot: &ClusterView) {
    let notes = notes(finding, snapshot);
    let repairs_another_cause = |note: &&IncidentNote| {
        note.repairing && Cause::parse(&note.cause).is_some_and(|cause| cause.kind() != finding.kind)
    };
    if finding.cause == Crashed
        && !notes.is_empty()
        && notes.iter().all(repairs_another_cause)
        && seconds_between(finding.since, snapshot.at) < RESTART_SECONDS
    {
        finding.severity = Severity::Info;
        finding.evidence.insert(0, "it is being restarted for a repair".into());
    }
    for note in notes {
        let (Some(cause), Some(evidence)) = (Cause::parse(&note.cause), &note.host_evidence) else {
            continue;
        };
        if matches!((finding.cause, cause), (Crashed, CrashLoop | Stopped) | (Hung, Cpu)) {
            (finding.cause, finding.kind) = (cause, cause.kind());
            finding.evidence.insert(0, evidence.clone());
        }
    }
}

/// Every voter holds the same tasks, so a shortage that all of them have is one incident.
fn join_shared(cause: Cause, findings: &mut Vec<Finding>, snapshot: &ClusterView) {
    let voters = &snapshot.quorum.voters;
    if voters.len() < 2
        || !voters.iter().all(|voter| findings.iter().any(|f| f.cause == cause && f.names(voter)))
    {
        return;
    }
    let joined = findings.extract_if(.., |finding| finding.cause == cause).reduce(|mut all, next| {
        all.nodes.extend(next.nodes);
        all.nodes.sort();
        all.evidence.extend(next.evidence);
        all
    });
    findings.extend(joined);
}

/// Whether `symptom` follows from `cause`, which sorts before it.
fn explains(cause: &Finding, symptom: &Finding, snapshot: &ClusterView) -> bool {
    if cause.cause == symptom.cause {
        return cause.nodes == symptom.nodes && cause.severity == symptom.severity;
    }
    if cause.severity == Severity::Info && cause.cause != NotMember {
        return false;
    }
    if symptom.nodes.is_empty() {
        return match symptom.cause {
            Unknown => stops_service(cause, snapshot),
            // A disk that is nearly full can still take a vote.
            NoLeader if cause.cause == DiskFull => snapshot.quorum.copies.len() < snapshot.quorum.majority,
            NoLeader => matches!(
                cause.cause,
                ClusterReplaced
                    | TwoClusters
                    | Certificate
                    | TwoLeaders
                    | Partition
                    | DiskFailing
                    | DiskStalled
                    | RepeatedElections
            ),
            RepeatedElections => matches!(
                cause.cause,
                TwoLeaders
                    | StaleLeader
                    | CrashLoop
                    | DiskFull
                    | DiskFailing
                    | Cpu
                    | DiskStalled
                    | ThreadStuck
                    | Memory
                    | Partition
                    | SlowDisk
                    | SlowLink
            ),
            LogDiffers | StateDiffers => cause.cause == TwoLeaders,
            _ => false,
        };
    }
    let shares_nodes = match (symptom.cause, &symptom.nodes[..]) {
        (Partition, ends) if cause.cause == Certificate => ends.iter().any(|node| cause.names(node)),
        // A single broken link names both of its ends.
        (Partition, [a, b]) => cause.names(a) || cause.names(b),
        _ => symptom.nodes.iter().all(|node| cause.names(node)),
    };
    shares_nodes && follows_on_the_same_node(cause.cause, symptom.cause)
}

fn follows_on_the_same_node(cause: Cause, symptom: Cause) -> bool {
    let is_slowness = matches!(symptom, Lagging | RepeatedElections | OperationOverdue | Unknown);
    let is_of_disk = matches!(symptom, DiskFailing | DiskStalled | SlowDisk | DatabaseDamaged);
    match cause {
        NotMember => true,
        CrashLoop | Crashed | Stopped => symptom != ForgottenVoter,
        ClusterReplaced | StrayCluster | TwoClusters | TwoLeaders | StaleLeader => {
            is_slowness
                || matches!(symptom, StrayCluster | TwoClusters | StaleLeader | Partition | StateDiffers)
        }
        DataRemoved | LogDamaged | LogDiffers => {
            is_slowness || is_of_disk || matches!(symptom, StateDiffers | ThreadStuck)
        }
        DiskFull | DiskFailing | DiskStalled => is_slowness || is_of_disk || symptom == ThreadStuck,
        Cpu => {
            is_slowness
                || matches!(
                    symptom,
                    Hung | DiskStalled | ThreadStuck | Partition | SlowDisk | SlowLink | ClockOffset
                )
        }
        Descriptors => is_slowness || is_of_disk || matches!(symptom, Connections | ThreadStuck | Partition),
        Certificate | Connections | Hung => is_slowness || matches!(symptom, Hung | Partition | BadReport),
        ThreadStuck => is_slowness || symptom == StaleLeader,
        Memory | SlowDisk => is_slowness,
        Partition | SlowLink => is_slowness || matches!(symptom, SlowLink | ClockOffset),
        StateDiffers => matches!(symptom, DatabaseDamaged | Unknown),
        DatabaseDamaged => matches!(symptom, OperationOverdue | Lagging),
        RepeatedElections | Lagging => matches!(symptom, Lagging | Unknown),
        _ => false,
    }
}

/// Whether the cluster takes no tasks, and this finding has a part in that.
fn stops_service(finding: &Finding, snapshot: &ClusterView) -> bool {
    let can_stop =
        finding.cause == Unknown || (finding.cause <= NoLeader && finding.cause != DatabaseDamaged);
    let is_in_the_way = snapshot.acting_leader().is_none_or(|(leader, _)| {
        let lacks_copies = snapshot.quorum.copies.len() < snapshot.quorum.majority;
        finding.nodes.is_empty() || finding.names(leader.name()) || lacks_copies
    });
    snapshot.service.is_out() && finding.severity > Severity::Info && can_stop && is_in_the_way
}

fn incident(mut finding: Finding, symptoms: Vec<String>, snapshot: &ClusterView) -> Incident {
    let stops = stops_service(&finding, snapshot);
    // One round that catches an election makes nothing critical.
    let is_election =
        snapshot.quorum.is_met() && snapshot.leaderless_seconds.is_some_and(|seconds| seconds < 3.0);
    if stops && !is_election {
        finding.severity = Severity::Critical;
    }
    let impact = match snapshot.service.state {
        ServiceState::NotServing if stops => "No task is accepted.",
        ServiceState::NotServing => "This is not why tasks are refused.",
        _ if finding.cause == TaskLimit => "Some submissions are refused.",
        ServiceState::ServingWithoutSpare => "Tasks are accepted, but the next failure stops that.",
        ServiceState::Serving => "Tasks are accepted.",
        ServiceState::Maintenance => "The cluster is in maintenance.",
        ServiceState::Unknown => "It is not known whether tasks are accepted.",
    };
    let notes = notes(&finding, snapshot);
    let note =
        notes.iter().max_by_key(|note| (note.repairing, note.retry.is_some(), note.host_evidence.is_some()));
    // The daemon waits out a planned stop, so only an operator ends an outage that one causes.
    let is_planned_outage = finding.cause == Stopped && stops && !is_election;
    // While every voter still votes, a daemon has no step that frees one with a lost log.
    let awaits_operator = instruction::from_nodes(&finding, snapshot).is_some()
        && snapshot.quorum.reporting.len() == snapshot.quorum.voters.len();
    let is_in_hand = !is_planned_outage
        && !awaits_operator
        && note.map_or_else(|| will_be_picked_up(&finding, snapshot), |note| note.repairing);
    let (instruction, command) = instruction::after_refused_restart(&finding, snapshot, &notes)
        .unwrap_or_else(|| instruction::of(&finding, snapshot, note.and_then(|note| note.retry.clone())));
    Incident {
        summary: match finding.nodes.is_empty() {
            true => finding.title(),
            false => format!("{} on {}", finding.title(), finding.nodes.join(", ")),
        },
        symptoms,
        impact: impact.to_owned(),
        stops_service: stops,
        instruction,
        command,
        needs_operator: finding.severity > Severity::Info && !is_in_hand,
        repair: note.map(|note| note.status.clone()),
        finding,
    }
}

fn will_be_picked_up(finding: &Finding, snapshot: &ClusterView) -> bool {
    let has_steps = finding.cause <= DiskLow && finding.cause != Certificate;
    // Daemons are heard of through the nodes. If none has been up for long, one may be starting them.
    let is_watched = snapshot.reporting().all(|(_, report)| report.status.uptime_seconds < CHECK_IN_SECONDS)
        || snapshot.live_daemons().iter().any(|daemon| daemon.pause.why.is_none());
    has_steps && is_watched && seconds_between(finding.since, snapshot.at) < PICK_UP_SECONDS
}
