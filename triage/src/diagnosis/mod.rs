//! PURE. Reduces findings to their causes, for every observer. The [`crate::ledger`] turns the causes into incidents.
//!
//! A full disk also stalls the log, leaves the database behind and makes the node lag. Repairing or reporting those
//! *symptoms* would be wrong. So the findings are reduced in two ways:
//!
//! - A symptom is *folded* into the finding that explains it, which is its *root*. Only evidence remains of the symptom.
//! - Roots that have the same cause on several nodes may be *joined* into one finding that names all those nodes.
//!
//! A finding that nothing explains is a root itself. Each root becomes one incident.

pub mod attribution;
mod clock_lockout;
mod conditions;
pub mod host_facts;
pub mod last_words;
pub(crate) mod pods;
pub(crate) mod start_errors;
#[cfg(test)]
mod tests;

pub(crate) use conditions::refusal_clause;

use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::Cause::{self, *};
use crate::fault::cause::{Place, Property};
use crate::fault::finding::{Finding, Severity};
use api::cluster::{Report, Role};
use api::outcome::Outcome;

/// How long after its node the recovery daemon of a host that has booted may take to check in.
const DAEMON_START_SECONDS: f64 = 15.0;

/// A root, and the lines of evidence from its symptoms.
pub(crate) type Explained = (Finding, Vec<String>);

/// Returns the roots among the findings, sorted so that a cause comes before the causes that it may explain.
///
/// Roots are joined if their cause has `joining_property`. That property is [`Property::ShownJoined`] for what people
/// see, and [`Property::Joined`] for what a daemon repairs.
pub(crate) fn fold(
    view: &ClusterView,
    mut findings: Vec<Finding>,
    joining_property: Property,
) -> Vec<Explained> {
    // In the table of causes, a cause stands above all that it explains. So this puts each root before its symptoms.
    findings.sort_by(|a, b| (a.cause as usize, &a.nodes).cmp(&(b.cause as usize, &b.nodes)));

    // The programs' own conditions, and a clock that locks its host out, have their own rules and are folded last.
    let mut condition_findings = findings.extract_if(.., |finding| finding.cause == Condition).collect();
    let lockout = findings.extract_if(.., |finding| clock_lockout::is_lockout(finding, view)).next();

    let red_projects = Vec::from_iter(findings.extract_if(.., |finding| finding.project().is_some()));

    let mut roots = fold_symptoms(findings, view);

    // Failed starts with the same error are joined only for display. A daemon restarts each node separately.
    if joining_property == Property::ShownJoined {
        start_errors::join(&mut roots, &mut condition_findings);
    }
    join(&mut roots, view, joining_property);
    blame_missing_authentication(&mut roots, view);
    if let Some(lockout) = lockout {
        clock_lockout::fold(lockout, &mut roots, view);
    }
    conditions::fold(condition_findings, &mut roots, view);

    // A red project may stay so for days, so it neither explains nor hides anything else.
    roots.extend(red_projects.into_iter().map(|finding| (finding, Vec::new())));
    roots
}

/// Folds each finding into the first root that it repeats or follows from. `findings` is sorted by cause.
fn fold_symptoms(findings: Vec<Finding>, view: &ClusterView) -> Vec<Explained> {
    let mut roots: Vec<Explained> = Vec::new();
    for mut finding in findings {
        match roots
            .iter_mut()
            .find(|(root, _)| is_duplicate(root, &finding) || explains(root, &finding, view))
        {
            Some((root, _)) if is_duplicate(root, &finding) => {
                root.detail.join(&finding.detail);
                root.evidence.extend(finding.evidence);
            }
            // The headline already reports an outage, so an unknown cause of it adds no evidence.
            Some(_) if finding.cause == Unknown && finding.nodes.is_empty() => {}
            Some((root, symptoms)) => {
                // Finding the cause of harm to the work must not make it milder.
                if finding.cause.place() == Place::Work {
                    root.severity = root.severity.max(finding.severity);
                }
                if root.nodes != finding.nodes {
                    attribution::name_node(&mut finding.evidence, &finding.nodes);
                }
                symptoms.extend(finding.evidence.into_iter().take(1));
            }
            None => roots.push((finding, Vec::new())),
        }
    }
    roots
}

/// Whether two findings report the same fault.
fn is_duplicate(a: &Finding, b: &Finding) -> bool {
    a.cause == b.cause && a.nodes == b.nodes && a.severity == b.severity
}

/// Folds `SecretDiffers` into `AuthenticationOff`, if every node with a differing secret has its authentication off.
///
/// A cluster may use its token secret as its cluster secret too. A node without authentication has no token secret, so
/// it also lacks the cluster secret. The differing secret stays a root if it stops the service.
///
/// The table of causes can't express this rule: the node's network faults follow from the missing authentication only if
/// its secret differs.
fn blame_missing_authentication(roots: &mut Vec<Explained>, view: &ClusterView) {
    let find = |cause| roots.iter().position(|(finding, _)| finding.cause == cause);
    let (Some(auth_index), Some(secret_index)) = (find(AuthenticationOff), find(SecretDiffers)) else {
        return;
    };
    let (secret_differs, secret_symptoms) = roots[secret_index].clone();
    let (auth_off, auth_symptoms) = &mut roots[auth_index];

    if secret_differs.nodes.iter().all(|node| auth_off.names(node)) && !stops_service(&secret_differs, view) {
        auth_symptoms.extend(secret_differs.evidence.into_iter().take(1).chain(secret_symptoms));
        roots.remove(secret_index);
    }
}

/// Joins the roots that have the same cause, if that cause has `joining_property`. `roots` is sorted by cause.
fn join(roots: &mut Vec<Explained>, view: &ClusterView, joining_property: Property) {
    // Memory shortages are also joined if every voter has one. All voters store the same tasks, so no restart helps then.
    let lacks_memory =
        |voter: &String| roots.iter().any(|(root, _)| root.cause == Memory && root.names(voter));
    let all_lack_memory = view.quorum.voters.iter().all(lacks_memory);

    // `dedup_by` passes each root together with the last one that was kept, and removes it if the closure returns true.
    roots.dedup_by(|(next, next_symptoms), (kept, kept_symptoms)| {
        let is_joined = next.cause == kept.cause
            && (next.cause != DataRemoved
                || (runs_without_data(next, view) && runs_without_data(kept, view)))
            && (next.cause.is(joining_property) || (next.cause == Memory && all_lack_memory))
            && next.severity.min(kept.severity) > Severity::Info;
        if is_joined {
            absorb(kept, next);
            kept_symptoms.append(next_symptoms);
        }
        is_joined
    });
}

/// Whether the nodes whose data was removed still run on what they have in memory. They need a backup first, so the
/// advice for a node that has restarted must not stand for them.
fn runs_without_data(finding: &Finding, view: &ClusterView) -> bool {
    let has_failed = |name: &String| view.node(name).is_some_and(|node| node.role() == Some(Role::Failed));
    finding.condition.is_none() && !finding.nodes.iter().any(has_failed)
}

/// Moves the nodes and the evidence of `next` into `joined`.
fn absorb(joined: &mut Finding, next: &mut Finding) {
    conditions::add_remedy(joined, next);
    if joined.nodes != next.nodes {
        attribution::name_node(&mut joined.evidence, &joined.nodes);
        attribution::name_node(&mut next.evidence, &next.nodes);
    }

    joined.add_nodes(&next.nodes);
    joined.detail.join(&next.detail);
    joined.evidence.append(&mut next.evidence);
    joined.look_at.append(&mut next.look_at);
    joined.severity = joined.severity.max(next.severity);
    joined.since = joined.since.min(next.since);
}

/// Whether `symptom` follows from `root`, which sorts before it.
fn explains(root: &Finding, symptom: &Finding, view: &ClusterView) -> bool {
    if root.cause == symptom.cause {
        return false;
    }
    // A mere notice explains nothing, except that a node is not a member: the faults of such a node don't matter. A
    // test that hangs explains why other work waits.
    if root.severity == Severity::Info && !matches!(root.cause, NotMember | TestHangs) {
        return false;
    }
    // Whatever can stop the service can also slow it down.
    if symptom.cause == Unknown && symptom.detail == crate::Detail::SlowWrites {
        return root.cause.is(Property::Stops);
    }
    if symptom.nodes.is_empty() {
        return explains_cluster_symptom(root, symptom.cause, view);
    }

    // A node that has ended because its disk failed also has all the symptoms of a crash.
    let has_ended =
        root.cause == DiskFailing && root.nodes.iter().all(|node| view.has_ended_on_failed_disk(node));
    let may_follow = root.cause.explains(symptom.cause) || (has_ended && Crashed.explains(symptom.cause));

    // A slow network names no node, and concerns them all. Slow disks name only the slowest nodes.
    let concerns_all = root.cause == SlowNetwork || (root.cause == SlowDisks && symptom.cause == SlowDisk);
    may_follow && (concerns_all || covers_nodes(root, symptom, view))
}

/// Whether a symptom that names no node follows from `root`.
fn explains_cluster_symptom(root: &Finding, symptom: Cause, view: &ClusterView) -> bool {
    let is_new = |(_, report): (_, &Report)| report.status.uptime_seconds < DAEMON_START_SECONDS;
    let are_runs_given_up =
        view.setbacks(RunsFailing).next().is_some_and(|worst| worst.outcome == Outcome::Cancelled);
    let ends_waiting_runs = root.cause == RunsFailing && are_runs_given_up;

    match symptom {
        Unknown => stops_service(root, view),
        // A nearly full disk can still store a vote, so full disks are blamed only if no majority can store writes.
        NoLeader if root.cause == DiskFull => view.quorum.copies.len() < view.quorum.majority,
        NoLeader => root.cause.is(Property::BlocksElection),
        RepeatedElections => root.cause.is(Property::Unsettles),
        SlowNetwork => root.cause == FaultyLink,
        // The daemons run on the hosts that this observer can't reach, or that have only just come back.
        RecoveryDown => root.cause == Unreachable && view.reporting().all(is_new),
        LogDiffers | StateDiffers => root.cause == TwoLeaders,
        CapacityLost => root.cause == NoWorkers,
        LongQueue | RunStarved => matches!(root.cause, CapacityLost | TestHangs) || ends_waiting_runs,
        WorkStalled => matches!(root.cause, NoWorkers | TestHangs) || ends_waiting_runs,
        TestHangs => ends_waiting_runs,
        RunsFailing => matches!(root.cause, NoWorkers | CapacityLost | UnplaceableTasks) && are_runs_given_up,
        TasksFailing => root.cause == RunsFailing,
        BadWorker | WorkersDiffer => {
            matches!(root.cause, WorkerHeld | WorkerKeepsCrashing)
                && view.workers_named_by(symptom).is_subset(&view.workers_named_by(root.cause))
        }
        _ => false,
    }
}

/// Whether `root` is on the nodes where it would have to be to produce `symptom`.
fn covers_nodes(root: &Finding, symptom: &Finding, view: &ClusterView) -> bool {
    match (symptom.cause, &symptom.nodes[..]) {
        // These faults break a link from either of its ends, so one of the partition's nodes is enough.
        (Partition, ends)
            if matches!(root.cause, AddressMismatch | Certificate | SecretDiffers | Names | FaultyLink) =>
        {
            ends.iter().any(|node| root.names(node))
        }
        // A daemon checks in at the node on its own host, so a bad link can't explain its absence while that node runs.
        (Unguarded, [node])
            if matches!(root.cause, Partition | FaultyLink | SlowLink) && view.report_of(node).is_some() =>
        {
            false
        }
        // A finding about a single link names both of its ends, although only one of them may be at fault.
        (Partition | FaultyLink, [a, b]) => root.names(a) || root.names(b),
        _ => symptom.nodes.iter().all(|node| root.names(node)),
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

/// The advice that the nodes give if the cluster needs the vote of the finding's node, which has lost its log.
pub(crate) fn advice_on_lost_log<'a>(finding: &Finding, view: &'a ClusterView) -> Option<&'a String> {
    if !matches!(finding.cause, DataRemoved | LogDamaged) {
        return None;
    }
    let mut names = finding.nodes.iter().chain(&view.quorum.voters);
    names.find_map(|name| view.node(name)?.facts.lost_log_instruction.as_ref())
}
