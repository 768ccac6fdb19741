//! Translates the texts that a monitor up to release 0.2.0 stores.

use crate::evidence::cluster_view::ServiceState;
use crate::evidence::events::LeaderChange;

/// How each headline begins. The first match counts, so "Serving" comes after the longer one that starts with it.
const HEADLINES: [(&str, ServiceState); 5] = [
    ("Serving without a spare", ServiceState::ServingWithoutSpare),
    ("Serving", ServiceState::Serving),
    ("Not accepting tasks", ServiceState::NotServing),
    ("In maintenance", ServiceState::Maintenance),
    ("Unknown", ServiceState::Unknown),
];

/// Parses the state of the service from a stored line of an incident's timeline.
pub fn service_state(line: &str) -> Option<ServiceState> {
    HEADLINES.into_iter().find(|(words, _)| line.starts_with(words)).map(|(_, state)| state)
}

/// Whether a stored line of a timeline says that a repair succeeded.
pub fn is_repaired(line: &str) -> bool {
    line.starts_with("Repaired")
}

/// The line of a stored incident's evidence that says what the history of its node lacks.
pub fn missing_history(evidence: &[String]) -> Option<String> {
    evidence.iter().find(|line| line.starts_with("not repaired: ")).cloned()
}

/// Parses a stored event about a new leader, including one that the current monitor wrote. The table of events can't gain
/// a column for these fields, because an older monitor could then not write to the table after a downgrade.
pub fn leader_change(text: &str) -> Option<LeaderChange> {
    let (_, rest) = text.split_once(" leads term ")?;
    let term = rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?;
    Some(LeaderChange { term, is_first_sight: !rest.contains(';') })
}
