//! The title of a finding about a program's condition, which is also its name in lists.

use super::finding::{Finding, StatedCondition};
use super::words::capitalized;
use api::protection::Safeguard;
use program::condition::Reason;
use program::headline::{fill, in_words};

/// A condition's title comes from its reason.
pub(crate) fn of_condition(finding: &Finding) -> Option<String> {
    let reason = finding.condition_reason()?;
    let stated = finding.condition.as_ref();

    // A finding that was adopted from the monitor has no `condition`. Its nodes then stand in for the programs.
    let programs = stated.map_or_else(|| finding.nodes.clone(), StatedCondition::programs);

    // The reason of a worker's condition has a prefix, so that it joins no other program's incident.
    let without_prefix = reason.strip_prefix("worker_").unwrap_or_default();
    let title = match Reason::parse(reason).or_else(|| Reason::parse(without_prefix)) {
        Some(reason @ (Reason::MonitoringBroken | Reason::AlertsUndelivered)) => stated
            .and_then(|stated| monitoring_title(stated, &programs))
            .unwrap_or_else(|| reason.headline(&programs)),
        Some(reason) => reason.headline(&programs),
        None => fill("PROGRAM [reports|report] an error", "PROGRAM", &programs, "a program"),
    };

    let begins_with_noun = ["the ", "worker "].iter().any(|noun| title.starts_with(noun));
    Some(if begins_with_noun { capitalized(&title, &[]) } else { title })
}

/// Names the part of the monitoring that fails, if all programs mean the same one.
fn monitoring_title(condition: &StatedCondition, programs: &[String]) -> Option<String> {
    let failing: Option<Vec<_>> =
        condition.subjects.iter().map(|subject| program::checks::safeguard_of(subject)).collect();
    let failing = failing?;

    let (safeguard, subject) = *failing.first()?;
    if failing.iter().any(|(other, _)| *other != safeguard) {
        return None;
    }

    let programs = in_words(programs);
    match safeguard {
        Safeguard::Prometheus => Some(format!("Prometheus does not collect the metrics of {programs}")),
        Safeguard::Alertmanager => Some(format!("Alerts from Alertmanager don't reach {programs}")),
        Safeguard::Monitor => Some(format!("The monitor can't be used by {programs}")),
        Safeguard::Receivers if failing.iter().all(|(_, other)| *other == subject) => {
            Some(format!("Alerts can't be delivered to the {subject}"))
        }
        _ => None,
    }
}
