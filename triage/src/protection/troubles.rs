//! Turns *troubles* into failed checks, so that no answer contradicts them. A trouble is a problem that is already
//! known: an incident, an error that would keep a node from starting, a condition, or a pause of repairs.

use crate::{Cause, ClusterView, Incident};
use api::condition::Program;
use api::protection::{Answer, Check, Safeguard};
use program::condition::Reason;

/// The conditions that defeat a safeguard, each with that safeguard.
const CONDITIONS: [(Reason, Safeguard); 4] = [
    (Reason::RepairHalted, Safeguard::Restart),
    (Reason::ConfigRefused, Safeguard::Files),
    (Reason::FileUnusable, Safeguard::Files),
    (Reason::AlertsUndelivered, Safeguard::Receivers),
];

/// Adds a `No` for each trouble whose safeguard has no `No` yet, and removes the `Yes` checks of that safeguard.
pub(super) fn add(checks: &mut Vec<Check>, view: &ClusterView, incidents: &[Incident]) {
    // If several sources have a trouble with one safeguard, only the first of them counts.
    let sources = [
        incidents.iter().filter_map(incident_check).collect(),
        start_fault_checks(view),
        condition_checks(view),
        Vec::from_iter(pause_check(view)),
    ];
    for mut troubles in sources {
        troubles.retain(|new| {
            !checks.iter().any(|old| (old.safeguard, old.answer) == (new.safeguard, Answer::No))
        });
        checks.retain(|old| {
            old.answer != Answer::Yes || troubles.iter().all(|new| new.safeguard != old.safeguard)
        });
        checks.extend(troubles);
    }
}

/// A failed check of the safeguard that the incident defeats, if it defeats one.
fn incident_check(incident: &Incident) -> Option<Check> {
    use Cause::*;
    let finding = &incident.finding;
    let safeguard = match finding.cause {
        RecoveryDown | Unguarded | CrashLoop | CannotStart => Safeguard::Restart,
        NoMetrics => Safeguard::Prometheus,
        Certificate | TokenExpiring => Safeguard::Expiry,
        DiskFull | DiskLow => Safeguard::Disk,
        AuthenticationOff | AccessDiffers | SecretDiffers | SettingsDiffer => Safeguard::Agreement,
        cause => super::safeguard_of(cause)?,
    };
    let evidence = finding.evidence.first().unwrap_or(&incident.summary);
    Some(safeguard.check("", Answer::No, evidence).remedy(&incident.instruction))
}

fn start_fault_checks(view: &ClusterView) -> Vec<Check> {
    let faults = view.nodes.iter().filter_map(|node| {
        let evidence = format!("{} would not start again: {}", node.name(), node.facts.start_fault.as_ref()?);
        Some(
            Safeguard::Files
                .check(node.name(), Answer::No, evidence)
                .remedy("Fix this before the node restarts."),
        )
    });
    faults.collect()
}

fn condition_checks(view: &ClusterView) -> Vec<Check> {
    let mut checks = Vec::new();
    for statement in view.statements().into_iter().filter(|statement| statement.program != Program::Worker) {
        for condition in &statement.conditions {
            if let Some((_, safeguard)) =
                CONDITIONS.iter().find(|(reason, _)| reason.as_str() == condition.reason)
            {
                let who = view.speaker(statement);
                let evidence = format!("{who}: {}", condition.message);
                checks.push(safeguard.check(who, Answer::No, evidence).remedy(&condition.remedy));
            }
        }
    }
    checks
}

fn pause_check(view: &ClusterView) -> Option<Check> {
    let evidence = format!("automatic repair is paused: {}", view.repair_pause.as_ref()?);
    let remedy = "When the work is done, run `holdfast repair resume` on a daemon's host.";
    Some(Safeguard::Restart.check("", Answer::No, evidence).remedy(remedy))
}
