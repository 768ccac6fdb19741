//! PURE. Which of the daemons that hear each other sends an incident to the webhook that they share.

use super::alert_changes::Alert;
use api::witness::{DaemonState, HeldIncident};
use monitor_observe::Cause;
use std::collections::BTreeMap;

/// Whether another daemon sends this alert. The daemon on the node's host knows most, so it goes first; then one that
/// has sent the alert already, and then the one with the lowest id.
pub fn is_left_to_another(
    alert: &Alert,
    (own_id, own): (&str, &DaemonState),
    others: &BTreeMap<String, DaemonState>,
) -> bool {
    let guards = |state: &DaemonState| alert.nodes.iter().any(|node| state.guards.contains(node));
    others.iter().filter(|(_, other)| other.webhook.is_some() && other.webhook == own.webhook).any(
        |(id, other)| {
            let is_same = |held: &&HeldIncident| {
                let shares_nodes =
                    held.nodes == alert.nodes || held.nodes.iter().any(|node| alert.nodes.contains(node));
                let is_same_kind =
                    Cause::parse(&held.cause).is_some_and(|cause| cause.kind().as_str() == alert.kind);
                shares_nodes && (is_same_kind || (guards(other) && !guards(own)))
            };
            other.incidents.iter().filter(is_same).any(|held| match (guards(own), guards(other)) {
                (true, false) => false,
                (false, true) => true,
                _ => held.alerted || (held.needs_operator && id.as_str() < own_id),
            })
        },
    )
}
