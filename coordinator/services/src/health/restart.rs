//! PURE. When a supervisor may kill a stuck node: systemd's watchdog, or whatever probes `/api/health/live`.
//!
//! Invariant: a node asks to be killed only if the cluster can do without it, by the same rule that the recovery
//! daemon uses. A running node may have the only good copy of the state, and a supervisor does not check the files
//! before it kills.

use crate::daemons::KeptHolds;
use api::holds::TakeOverState;
use api::repair_orders::released_form::{Entry, read_entry};
use coordinator_core::members::MemberStatus;
use coordinator_core::members::checks::{may_stop_voting, why_unhealthy};
use jiff::Timestamp;

/// Why the cluster needs this node's process. `None` if the node is not a voter, or if the other voters are a
/// healthy majority without it.
pub fn why_cluster_needs_node(members: &[MemberStatus]) -> Option<String> {
    let this_node = members.iter().find(|member| member.own && member.voter)?;
    let voters: Vec<u64> =
        members.iter().filter(|member| member.voter).map(|member| member.raft_id).collect();

    // The members' lag is ignored, because only a leader knows it.
    let is_sound = |member: &MemberStatus| {
        why_unhealthy(&MemberStatus { lag_entries: Some(0), ..member.clone() }).is_none()
    };
    let is_sound_member = |id| members.iter().any(|member| member.raft_id == id && is_sound(member));
    (!may_stop_voting(&voters, this_node.raft_id, is_sound_member))
        .then(|| "the other voters are no healthy majority".into())
}

/// Describes the operator's pause or take-over that forbids killing this node, if there is one.
pub fn blocking_hold(kept: &KeptHolds, node: &str, now: Timestamp) -> Option<String> {
    let is_in_force = |end: Option<&Timestamp>| end.is_none_or(|end| now < *end);
    if kept.holds.pause.why.is_some() && is_in_force(kept.pause_ends.all.as_ref()) {
        return Some("automatic repair is paused".into());
    }

    // A hold on this node counts while it is in force. Only a pause has an end time; a take-over has none.
    let is_held = kept.holds.take_overs.iter().any(|held| {
        held.state == TakeOverState::Held
            && held.nodes.iter().any(|named| named == node)
            && (read_entry(held) != Entry::NodePause(node) || is_in_force(kept.pause_ends.nodes.get(node)))
    });
    is_held.then(|| "an operator has paused or taken over its repair".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pause_spares_a_node_only_until_its_end() {
        let of_node =
            |by| json!([{"version": 1, "state": "held", "kind": "pause", "nodes": ["n1"], "by": by}]);
        let end = "1970-01-01T00:01:00Z";
        let released = "ada: disk swap (until 1970-01-01 00:01:00 UTC)";

        for file in [
            json!({"why": "disk swap", "pause_ends": {"all": end}}),
            json!({"take_overs": of_node("ada: disk swap"), "pause_ends": {"nodes": {"n1": end}}}),
            json!({"why": released}),
            json!({"take_overs": of_node(released)}),
        ] {
            let kept = KeptHolds::read(file.to_string().as_bytes());
            let is_held =
                |second| blocking_hold(&kept, "n1", Timestamp::from_second(second).unwrap()).is_some();
            assert_eq!([59, 60].map(is_held), [true, false], "{file}");
        }
    }
}
