//! Translates the verdict of a monitor up to release 0.2.0, by the rules of [`crate::evidence::released`].

use super::{IncidentSummary, Verdict};
use crate::Cause;
use crate::evidence::released::{explanation, watchdog};
use api::condition::{Condition, Statement};
use api::repair::{Blocker, Repair};
use jiff::Timestamp;

/// Fills in the incidents' facts that an old monitor leaves out of its verdict. `statements` has the conditions that
/// the reader knows of, and `now` is about when the verdict was read.
pub fn verdict(mut verdict: Verdict, statements: &[&Statement], now: Timestamp) -> Verdict {
    for incident in &mut verdict.incidents {
        if incident.facts.repair.is_none() {
            incident.facts.repair = repair_from_text(incident, now);
        }
        if incident.facts.watchdog.is_none() {
            incident.facts.watchdog = watchdog(&incident.instruction, now);
        }
        if incident.facts.condition.is_none() && incident.cause == Cause::Condition.as_str() {
            incident.facts.condition = Some(condition_reason(incident, statements));
        }
    }
    verdict
}

/// Translates the incident's sentence about its repair, if it has one.
fn repair_from_text(incident: &IncidentSummary, now: Timestamp) -> Option<Repair> {
    let mut repair = Repair::default();
    repair.explanation = explanation(incident.repair.as_ref()?, now);
    repair.incident.clone_from(&incident.id);
    repair.cause.clone_from(&incident.cause);
    repair.nodes.clone_from(&incident.nodes);
    repair.in_hand = !incident.needs_operator;
    repair.blocker = incident.needs_operator.then_some(Blocker::Other);
    Some(repair)
}

/// The reason of the condition that an incident quotes. If the observer knows no such condition, returns the incident's
/// instruction, which at least distinguishes this incident from others.
fn condition_reason(incident: &IncidentSummary, statements: &[&Statement]) -> String {
    // An incident may quote a condition's remedy, its message, or both. The condition with the most quoted parts wins.
    let quoted_parts = |condition: &&Condition| {
        let has_remedy = !condition.remedy.is_empty() && incident.instruction.contains(&condition.remedy);
        let has_message = !condition.message.is_empty()
            && incident.evidence.iter().any(|line| line.contains(&condition.message));
        usize::from(has_remedy) + usize::from(has_message)
    };

    let conditions = statements.iter().flat_map(|statement| &statement.conditions);
    let quoted = conditions.filter(|condition| quoted_parts(condition) > 0).max_by_key(quoted_parts);
    quoted.map_or(&incident.instruction, |condition| &condition.reason).clone()
}
