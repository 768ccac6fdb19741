//! PURE. Folds the programs' conditions into the incidents that explain them, so that one fault stays one incident.
//!
//! A *condition* is a lasting problem that a program reports about itself. It arrives here as a finding, and has:
//!
//! - a *reason*, which is the kind of problem;
//! - an *area*, which is where the problem lies: in the program's host, in the cluster or in its credentials;
//! - *subjects*, which are the files or peers concerned;
//! - *remedies*, which tell an operator what to do.
//!
//! A *refusal* is a node's condition that it keeps refusing a worker or a recovery daemon. The observer misses that
//! worker or daemon too, so a refusal is added to the incident about its absence.

use super::Explained;
use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::{Cause, Place, Property};
use crate::fault::detail::Detail;
use crate::fault::finding::{Finding, Severity, StatedCondition};
use api::condition::{Area, MAX_TEXT_BYTES};
use program::condition::Reason;

/// The most lines that conditions add to one incident.
const MAX_LINES: usize = 8;
/// The most incidents that conditions open.
const MAX_INCIDENTS: usize = 16;

/// What a refusal adds to the title and the evidence of an incident.
pub(crate) fn refusal_clause(reason: Reason) -> &'static str {
    match reason {
        Reason::WorkerRefused => "the nodes refuse a worker's token",
        Reason::HandshakeFails => "TLS handshakes with a worker's host fail",
        _ => "the nodes refuse a daemon's token",
    }
}

/// Whether `root` reports the absence of the kind of program that is refused for this reason.
fn misses_refused_program(root: &Finding, reason: Reason) -> bool {
    let is_about_worker = matches!(reason, Reason::WorkerRefused | Reason::HandshakeFails);
    match root.cause {
        Cause::RecoveryDown | Cause::Unguarded => reason == Reason::DaemonRefused,
        Cause::NoWorkers | Cause::CapacityLost => is_about_worker,
        // Without a detail, the workers are there, and the tasks ask for something else.
        Cause::UnplaceableTasks => is_about_worker && root.detail != Detail::None,
        _ => false,
    }
}

/// Adds each condition to an incident that explains it. The other conditions become one new incident for each reason.
pub(super) fn fold(mut conditions: Vec<Finding>, incidents: &mut Vec<Explained>, view: &ClusterView) {
    // The room for lines and incidents is limited, so the most severe conditions go first.
    conditions.sort_by_key(|finding| std::cmp::Reverse(finding.severity));

    let mut unexplained: Vec<Finding> = Vec::new();
    for finding in conditions {
        let was_added = add_refusal(&finding, incidents);
        if was_added {
            continue;
        }

        let explains_it = |root: &Finding| {
            finding.condition.as_ref().is_some_and(|condition| explains(root, condition, view))
        };
        if let Some((_, symptoms)) = incidents.iter_mut().find(|(root, _)| explains_it(root)) {
            symptoms.extend(finding.evidence.into_iter().take(MAX_LINES.saturating_sub(symptoms.len())));
        } else if let Some(known) = unexplained.iter_mut().find(|known| has_same_reason(known, &finding)) {
            merge(known, finding);
        } else if unexplained.len() < MAX_INCIDENTS {
            unexplained.push(finding);
        }
    }
    incidents.extend(unexplained.into_iter().map(|finding| (finding, Vec::new())));
}

/// If `finding` is a refusal, adds it to the incident about the missing workers or daemons. Returns whether it was added.
fn add_refusal(finding: &Finding, incidents: &mut [Explained]) -> bool {
    let Some(condition) = &finding.condition else { return false };
    let Some(reason) = Reason::parse(&condition.reason) else { return false };
    let Some((incident, _)) = incidents.iter_mut().find(|(root, _)| misses_refused_program(root, reason))
    else {
        return false;
    };

    // The refusal may be why the program is missing, so the clause goes into the first line of evidence, which alerts
    // quote. Several nodes may refuse the same token, but the clause is added only once.
    let has_clause = matches!(incident.detail, Detail::Refused { .. });
    if !has_clause {
        if let Some(first) = incident.evidence.first_mut() {
            first.push_str("; ");
            first.push_str(refusal_clause(reason));
        }
        incident.detail = Detail::Refused { reason };
    }
    incident.evidence.extend_from_slice(&finding.evidence);
    incident.evidence.truncate(MAX_LINES);
    true
}

/// Whether a program's condition follows from the finding `root`.
///
/// As a rule, `root` must be about a node on which the condition depends, and its cause must fit the condition's area.
fn explains(root: &Finding, condition: &StatedCondition, view: &ClusterView) -> bool {
    if root.severity == Severity::Info {
        return false;
    }

    // What a worker reports of itself belongs to the incident about that worker.
    let cause = root.cause;
    let is_released = |id| matches!(&root.detail, Detail::WorkersReleased(ids) if ids.contains(id));
    if let Some(worker_id) = &condition.worker_id
        && (view.workers_named_by(cause).contains(worker_id) || is_released(worker_id))
    {
        return true;
    }

    let names_dependency = condition.depends_on.iter().any(|node| root.names(node));
    let is_lockout = super::clock_lockout::is_lockout(root, view);
    match condition.area {
        // A lockout is a clock so wrong that its host rejects valid certificates. That looks like a fault of the network
        // or of the credentials. A lockout that names no node concerns them all.
        Area::Cluster | Area::Credentials if is_lockout => names_dependency || root.nodes.is_empty(),
        Area::Host => {
            let is_in_storage = matches!(cause.place(), Place::Disk | Place::Data);
            let is_shortage = matches!(cause, Cause::Descriptors | Cause::Memory);
            names_dependency && (is_in_storage || is_shortage)
        }
        // An outage affects every program, whichever nodes it depends on.
        Area::Cluster => cause.is(Property::Stops) && (names_dependency || view.service.is_out()),
        Area::Credentials => names_dependency && cause.place() == Place::Credentials,
        _ => false,
    }
}

fn has_same_reason(a: &Finding, b: &Finding) -> bool {
    a.condition.as_ref().zip(b.condition.as_ref()).is_some_and(|(a, b)| a.reason == b.reason)
}

/// Adds the remedies, nodes and evidence of `other` to `known`, which has the same reason.
fn merge(known: &mut Finding, other: Finding) {
    add_remedy(known, &other);
    known.nodes.extend(other.nodes);
    known.nodes.sort();
    known.nodes.dedup();
    known.evidence.extend(other.evidence);
    known.evidence.truncate(MAX_LINES);
}

/// Adds the subjects and remedies of `other` to `known`, as far as there is room. A remedy that both have is listed once.
pub(super) fn add_remedy(known: &mut Finding, other: &Finding) {
    let (Some(known), Some(other)) = (&mut known.condition, &other.condition) else { return };
    for subject in &other.subjects {
        if !known.subjects.contains(subject) && known.subjects.len() < MAX_LINES {
            known.subjects.push(subject.clone());
        }
    }

    if known.instruction().len() + other.instruction().len() >= MAX_TEXT_BYTES {
        return;
    }
    for (remedy, programs) in &other.remedies {
        match known.remedies.iter_mut().find(|(same, _)| same == remedy) {
            Some((_, known_programs)) => {
                // Append the programs, without listing one twice.
                known_programs.retain(|program| !programs.contains(program));
                known_programs.extend_from_slice(programs);
            }
            None => known.remedies.push((remedy.clone(), programs.clone())),
        }
    }
}
