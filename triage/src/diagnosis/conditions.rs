//! PURE. Folds the programs' conditions into the incidents that explain them, so that one fault stays one incident.

use super::Explained;
use super::cause::{Cause, Place, Property};
use crate::detectors::detail::Detail;
use crate::detectors::finding::{Finding, Severity, StatedCondition};
use crate::evidence::cluster_view::ClusterView;
use api::condition::{Area, MAX_TEXT_BYTES};
use program::condition::Reason;

/// The most lines that conditions add to one incident.
const MAX_LINES: usize = 8;
/// The most incidents that conditions open.
const MAX_INCIDENTS: usize = 16;
/// Each row has a condition about a refused caller, the causes that report that caller as missing, and the clause
/// that is added to their evidence.
const REFUSALS: [(Reason, &[Cause], &str); 2] = [
    (Reason::WorkerRefused, &[Cause::NoWorkers], "; the nodes refuse a worker's token"),
    (Reason::DaemonRefused, &[Cause::RecoveryDown, Cause::Unguarded], "; the nodes refuse a daemon's token"),
];

impl Finding {
    /// Whether the finding is a node's report that it refuses a token, which may explain a missing worker or daemon.
    pub fn is_refusal(&self) -> bool {
        REFUSALS.iter().any(|(reason, ..)| self.condition_reason() == Some(reason.as_str()))
    }
}

/// Adds each condition to a cause that explains it. The rest become one incident for each reason.
pub(super) fn fold(mut conditions: Vec<Finding>, causes: &mut Vec<Explained>, view: &ClusterView) {
    conditions.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    let mut unexplained: Vec<Finding> = Vec::new();
    for finding in conditions {
        if add_refusal(&finding, causes) {
            continue;
        }

        let is_cause =
            |cause: &Finding| finding.condition.as_ref().is_some_and(|it| explains(cause, it, view));
        if let Some((_, symptoms)) = causes.iter_mut().find(|(cause, _)| is_cause(cause)) {
            symptoms.extend(finding.evidence.into_iter().take(MAX_LINES.saturating_sub(symptoms.len())));
        } else if let Some(known) = unexplained.iter_mut().find(|known| has_same_reason(known, &finding)) {
            merge(known, finding);
        } else if unexplained.len() < MAX_INCIDENTS {
            unexplained.push(finding);
        }
    }
    causes.extend(unexplained.into_iter().map(|finding| (finding, Vec::new())));
}

/// If `finding` is about a refused token, adds it to the incident about the missing workers or daemons. Returns whether
/// it was added.
fn add_refusal(finding: &Finding, causes: &mut [Explained]) -> bool {
    let Some(stated) = &finding.condition else { return false };
    let Some((reason, absences, clause)) = REFUSALS.into_iter().find(|(it, ..)| it.as_str() == stated.reason)
    else {
        return false;
    };
    let Some((absence, _)) = causes.iter_mut().find(|(known, _)| absences.contains(&known.cause)) else {
        return false;
    };

    if !matches!(absence.detail, Detail::Refused { .. }) {
        // The refusal may be why the caller is missing, so it goes into the first line of evidence, which alerts quote.
        if let Some(first) = absence.evidence.first_mut() {
            first.push_str(clause);
        }
        absence.detail = Detail::Refused { reason };
    }
    absence.evidence.extend_from_slice(&finding.evidence);
    absence.evidence.truncate(MAX_LINES);
    true
}

/// Whether a program's condition follows from the finding.
///
/// The finding must be about a node on which the condition depends, and its cause must fit the condition's area. A fault
/// of the whole cluster needs no such node. A *lockout* is a clock so wrong that its host rejects valid certificates.
fn explains(finding: &Finding, condition: &StatedCondition, view: &ClusterView) -> bool {
    if finding.severity == Severity::Info {
        return false;
    }

    let cause = finding.cause;
    let names_dependency = condition.depends_on.iter().any(|node| finding.names(node));
    let is_lockout = super::clock_lockout::is_lockout(finding, view);
    match condition.area {
        Area::Cluster | Area::Credentials if is_lockout => names_dependency || finding.nodes.is_empty(),
        Area::Host => {
            let is_in_storage = matches!(cause.place(), Place::Disk | Place::Data);
            let is_shortage = matches!(cause, Cause::Descriptors | Cause::Memory);
            names_dependency && (is_in_storage || is_shortage)
        }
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
            Some((_, all)) => {
                all.retain(|program| !programs.contains(program));
                all.extend_from_slice(programs);
            }
            None => known.remedies.push((remedy.clone(), programs.clone())),
        }
    }
}
