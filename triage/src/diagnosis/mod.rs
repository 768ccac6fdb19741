//! PURE. Reduces findings to their causes, for every observer. The [`crate::ledger`] turns the causes into incidents.
//!
//! A full disk also stalls the log, leaves the database behind and makes the node lag. Repairing or reporting
//! those symptoms would be wrong, so each is folded into the cause that explains it. Findings that nothing
//! explains stay separate incidents.

pub mod cause;
mod clock_lockout;
pub mod command;
mod conditions;
pub mod host_facts;
pub(crate) mod instruction;
pub mod last_words;
pub(crate) mod start_errors;
#[cfg(test)]
mod tests;

use crate::detectors::finding::{Finding, Severity};
use crate::diagnosis::cause::Cause::{self, *};
use crate::diagnosis::cause::Property;
use crate::evidence::cluster_view::ClusterView;
use api::cluster::Report;

/// How long after its node the recovery daemon of a host that has booted may take to check in.
const DAEMON_START_SECONDS: f64 = 15.0;

/// A cause, and the evidence of what follows from it.
pub(crate) type Explained = (Finding, Vec<String>);

/// Returns the causes among the findings, sorted so that a cause comes before its possible symptoms. If several nodes
/// have the same cause, and that cause has `joining_property`, they share one entry. That property is
/// [`Property::ShownJoined`] for what people see, and [`Property::Joined`] for what a daemon repairs.
pub(crate) fn fold(
    view: &ClusterView,
    mut findings: Vec<Finding>,
    joining_property: Property,
) -> Vec<Explained> {
    findings.sort_by(|a, b| (a.cause as usize, &a.nodes).cmp(&(b.cause as usize, &b.nodes)));

    // The programs' own conditions, and a clock that locks its host out, have their own rules and are folded last.
    let mut condition_findings = findings.extract_if(.., |finding| finding.cause == Condition).collect();
    let lockout = findings.extract_if(.., |finding| clock_lockout::is_lockout(finding, view)).next();

    let mut causes: Vec<Explained> = Vec::new();
    for finding in findings {
        match causes.iter_mut().find(|(cause, _)| explains(cause, &finding, view)) {
            Some((same, _)) if same.cause == finding.cause => {
                same.detail.join(&finding.detail);
                same.evidence.extend(finding.evidence);
            }
            // The headline already reports an outage, so an unknown cause of it adds no evidence.
            Some(_) if finding.cause == Unknown && finding.nodes.is_empty() => {}
            Some((_, symptoms)) => symptoms.extend(finding.evidence.into_iter().take(1)),
            None => causes.push((finding, Vec::new())),
        }
    }

    // Failed starts with the same error are joined only for display. A daemon restarts each node separately.
    if joining_property == Property::ShownJoined {
        start_errors::join(&mut causes, &mut condition_findings);
    }
    join(&mut causes, view, joining_property);
    blame_missing_authentication(&mut causes, view);
    if let Some(lockout) = lockout {
        clock_lockout::fold(lockout, &mut causes, view);
    }
    conditions::fold(condition_findings, &mut causes, view);
    causes
}

/// Folds `SecretDiffers` into `AuthenticationOff` if the second covers the nodes of the first, unless the differing
/// secret stops the service. Where the token secret is also the cluster secret, a node without authentication lacks both.
///
/// The table of causes can't express this rule: the node's network faults follow from the missing authentication only if
/// its secret differs.
fn blame_missing_authentication(causes: &mut Vec<Explained>, view: &ClusterView) {
    let find = |cause| causes.iter().position(|(finding, _)| finding.cause == cause);
    let (Some(auth_index), Some(secret_index)) = (find(AuthenticationOff), find(SecretDiffers)) else {
        return;
    };
    let (secret_differs, secret_symptoms) = causes[secret_index].clone();
    let (auth_off, auth_symptoms) = &mut causes[auth_index];

    if secret_differs.nodes.iter().all(|node| auth_off.names(node)) && !stops_service(&secret_differs, view) {
        auth_symptoms.extend(secret_differs.evidence.into_iter().take(1).chain(secret_symptoms));
        causes.remove(secret_index);
    }
}

/// Makes one incident of a cause that several nodes have. `causes` is sorted by cause.
fn join(causes: &mut Vec<Explained>, view: &ClusterView, joining_property: Property) {
    // Memory shortages are joined only if every voter has one. All voters store the same tasks, so no restart helps then.
    let is_short =
        |voter: &String| causes.iter().any(|(finding, _)| finding.cause == Memory && finding.names(voter));
    let all_are_short = view.quorum.voters.iter().all(is_short);

    causes.dedup_by(|(next, next_symptoms), (all, symptoms)| {
        let is_joined = next.cause == all.cause
            && (next.cause.is(joining_property) || (next.cause == Memory && all_are_short))
            && next.severity.min(all.severity) > Severity::Info;
        if is_joined {
            absorb(all, next);
            symptoms.append(next_symptoms);
        }
        is_joined
    });
}

/// Adds the nodes and the evidence of `next` to the incident that it becomes part of.
fn absorb(all: &mut Finding, next: &mut Finding) {
    conditions::add_remedy(all, next);
    all.nodes.append(&mut next.nodes);
    all.nodes.sort();
    all.nodes.dedup();

    all.detail.join(&next.detail);
    all.evidence.append(&mut next.evidence);
    all.look_at.append(&mut next.look_at);
    all.severity = all.severity.max(next.severity);
    all.since = all.since.min(next.since);
}

/// Whether `symptom` follows from `cause`, which sorts before it.
fn explains(cause: &Finding, symptom: &Finding, view: &ClusterView) -> bool {
    if cause.cause == symptom.cause {
        return cause.nodes == symptom.nodes && cause.severity == symptom.severity;
    }
    if cause.severity == Severity::Info && cause.cause != NotMember {
        return false;
    }
    if symptom.nodes.is_empty() {
        return explains_cluster_symptom(cause, symptom.cause, view);
    }

    // A node that has ended on its disk also shows all that a crashed one does.
    let has_ended =
        cause.cause == DiskFailing && cause.nodes.iter().all(|node| view.has_ended_on_failed_disk(node));
    let follows = cause.cause.explains(symptom.cause) || (has_ended && Crashed.explains(symptom.cause));
    (covers_nodes(cause, symptom, view) || cause.cause == SlowNetwork) && follows
}

/// Whether a symptom that names no node follows from `cause`.
fn explains_cluster_symptom(cause: &Finding, symptom: Cause, view: &ClusterView) -> bool {
    let is_new = |(_, report): (_, &Report)| report.status.uptime_seconds < DAEMON_START_SECONDS;
    match symptom {
        Unknown => stops_service(cause, view),
        // A nearly full disk can still store a vote, so full disks are blamed only if no majority can store writes.
        NoLeader if cause.cause == DiskFull => view.quorum.copies.len() < view.quorum.majority,
        NoLeader => cause.cause.is(Property::BlocksElection),
        RepeatedElections => cause.cause.is(Property::Unsettles),
        SlowNetwork => cause.cause == FaultyLink,
        // The daemons run on the hosts that this observer can't reach, or that have only just come back.
        RecoveryDown => cause.cause == Unreachable && view.reporting().all(is_new),
        LogDiffers | StateDiffers => cause.cause == TwoLeaders,
        CapacityLost => cause.cause == NoWorkers,
        LongQueue | RunStarved => cause.cause == CapacityLost,
        BadWorker => cause.cause == WorkerKeepsCrashing && view.crashes_explain_bad_workers(),
        _ => false,
    }
}

/// Whether `cause` is on the nodes where it would have to be to produce `symptom`.
fn covers_nodes(cause: &Finding, symptom: &Finding, view: &ClusterView) -> bool {
    match (symptom.cause, &symptom.nodes[..]) {
        (Partition, ends)
            if matches!(cause.cause, AddressMismatch | Certificate | SecretDiffers | Names | FaultyLink) =>
        {
            ends.iter().any(|node| cause.names(node))
        }
        // A daemon checks in at the node on its own host, so a bad link can't explain its absence while that node runs.
        (Unguarded, [node])
            if matches!(cause.cause, Partition | FaultyLink | SlowLink) && view.report_of(node).is_some() =>
        {
            false
        }
        // A single broken link names both of its ends.
        (Partition | FaultyLink, [a, b]) => cause.names(a) || cause.names(b),
        _ => symptom.nodes.iter().all(|node| cause.names(node)),
    }
}

/// Whether the cluster takes no tasks, and this finding has a part in that.
///
/// While there is a leader, a finding about followers has a part only if too few voters can store a write.
pub(crate) fn stops_service(finding: &Finding, view: &ClusterView) -> bool {
    let is_in_the_way = view.acting_leader().is_none_or(|(leader, _)| {
        let lacks_copies = view.quorum.copies.len() < view.quorum.majority;
        finding.nodes.is_empty() || finding.names(leader.name()) || lacks_copies
    });
    view.service.is_out()
        && finding.severity > Severity::Info
        && finding.cause.is(Property::Stops)
        && is_in_the_way
}

/// The cause and its nodes, in a few words.
pub(crate) fn summary(finding: &Finding, view: &ClusterView) -> String {
    match &finding.nodes[..] {
        // The title of a condition names its programs.
        _ if finding.cause == Condition && finding.condition_reason().is_some() => finding.title(),
        [] => finding.title(),
        [_, _, ..] if finding.nodes.len() == view.nodes.len() => {
            format!("{} on all nodes", finding.title())
        }
        nodes => format!("{} on {}", finding.title(), nodes.join(", ")),
    }
}
