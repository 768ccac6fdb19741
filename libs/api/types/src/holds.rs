//! PURE. Holds, with which operators keep the recovery daemons from repairing.
//!
//! A hold is either a *pause* of automatic repair, or a *take-over*, with which an operator claims one incident. A
//! pause for a single node is stored among the take-overs (see [`NODE_PAUSE`]). Every release knows these forms. Each
//! operator's own pause is in [`crate::repair_orders`].
//!
//! Daemons and nodes each keep a copy of the holds, and merge it with every copy that they receive. So a hold spreads
//! without a quorum. Each hold has a version, and the higher version wins. An operator lifts a hold by publishing a
//! higher version of it, such as a resume after a pause.
//!
//! Invariant: every hold can be lifted. A hold with the highest possible version could never be lifted, so the highest
//! accepted version is not fixed but grows with time (see [`max_version`]).

use crate::service::{CheckIn, CheckedIn, RepairPause};
use crate::witness::DaemonState;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Reverse;
use utoipa::openapi::{RefOr, schema::Schema};
use utoipa::{PartialSchema, ToSchema};

/// The file in a node's data directory that keeps its [`Holds`].
pub const FILE: &str = "repair_pause.json";
/// The most take-overs that are kept, including those that have ended. The oldest are dropped first.
pub const MAX_TAKE_OVERS: usize = 32;
/// The `kind` of a [`TakeOver`] that names no incident, but pauses all repairs of one node. Nodes relay it like any
/// other take-over.
pub const NODE_PAUSE: &str = "pause";

/// Returns the highest version that is accepted at the Unix time `now_ms`. The limit grows with time, so every version
/// can be superseded.
pub const fn max_version(now_ms: u64) -> u64 {
    (1_u64 << 62).saturating_add(now_ms)
}

/// Whether a take-over still binds the daemons.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TakeOverState {
    /// The incident has ended.
    Over,
    /// The operator has handed the incident back.
    Withdrawn,
    /// The operator is working on the incident.
    Held,
}

/// An incident that an operator has taken over. Its kind and its nodes identify the incident, because each daemon has
/// its own id for it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct TakeOver {
    /// A number that grows with every change. Of two take-overs of one incident, the one with the higher version
    /// counts.
    pub version: u64,
    /// Whether the take-over still binds the daemons.
    pub state: TakeOverState,
    /// The kind of failure, such as `deadlock`.
    pub kind: String,
    /// The ids of the nodes that the incident concerns.
    pub nodes: Vec<String>,
    /// The operator who took the incident over.
    pub by: String,
}

/// The pause and the take-overs. Earlier releases read only the pause from the same JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holds {
    /// The newest pause or resume.
    #[serde(flatten)]
    pub pause: RepairPause,
    /// One take-over for each incident, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub take_overs: Vec<TakeOver>,
}

impl Holds {
    /// Adds whatever is newer in `other`. The order of merges does not affect the result.
    pub fn merge(&mut self, other: &Holds) {
        // Pauses and take-overs compare by their first field, `version`, so the greater one is the newer one. The other
        // fields break a tie in the same way on every host.
        if other.pause > self.pause {
            self.pause.clone_from(&other.pause);
        }

        self.take_overs.extend(other.take_overs.iter().cloned());
        self.keep_newest_take_over_of_each_incident();
        self.drop_oldest_take_overs();
    }

    fn keep_newest_take_over_of_each_incident(&mut self) {
        // The sort groups the take-overs by incident, with the newest first. `dedup_by` keeps the first of each group.
        self.take_overs.sort_by(|a, b| (&a.kind, &a.nodes, Reverse(a)).cmp(&(&b.kind, &b.nodes, Reverse(b))));
        self.take_overs.dedup_by(|a, b| (&a.kind, &a.nodes) == (&b.kind, &b.nodes));
    }

    /// Drops the oldest take-overs that exceed [`MAX_TAKE_OVERS`], and sorts the rest with the newest first.
    ///
    /// Up to half of the room is reserved for the pauses of single nodes, because a pause lasts while many incidents
    /// come and go.
    fn drop_oldest_take_overs(&mut self) {
        let take_overs = &mut self.take_overs;
        sort_newest_first(take_overs);

        // Set the newest pauses aside. Any further pauses stay in the list, and compete with the other take-overs.
        let node_pauses: Vec<_> = take_overs
            .extract_if(.., |take_over| take_over.kind == NODE_PAUSE)
            .take(MAX_TAKE_OVERS / 2)
            .collect();

        take_overs.truncate(MAX_TAKE_OVERS - node_pauses.len());
        take_overs.extend(node_pauses);
        sort_newest_first(take_overs);
    }

    /// Whether `other` has nothing that is newer than these holds.
    pub fn includes(&self, other: &Holds) -> bool {
        let mut merged = self.clone();
        merged.merge(other);
        merged == *self
    }

    /// Returns the holds in a form that a higher version can supersede.
    ///
    /// Earlier releases accepted versions above [`max_version`]. A pause with such a version gets version 0, and a
    /// take-over with such a version is dropped.
    #[must_use]
    pub fn liftable(mut self, now_ms: u64) -> Holds {
        if self.pause.version > max_version(now_ms) {
            self.pause.version = 0;
        }
        self.take_overs.retain(|take_over| take_over.version <= max_version(now_ms));
        self
    }
}

fn sort_newest_first(take_overs: &mut [TakeOver]) {
    take_overs.sort_by(|a, b| b.cmp(a));
}

/// The body of `POST /api/admin/check_in` as releases up to 0.2.0 know it. [`crate::check_in::FullCheckIn`] has all of
/// its fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DaemonCheckIn {
    /// The fields that every release sends.
    #[serde(flatten)]
    pub check_in: CheckIn,
    /// The take-overs that the daemon knows.
    #[serde(default)]
    pub take_overs: Vec<TakeOver>,
    /// The nodes that the daemon guards, and the incidents that it has found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<DaemonState>,
}

/// The schema is one flat object under the released name `CheckIn`, so that the type does not change in generated
/// clients.
impl PartialSchema for DaemonCheckIn {
    fn schema() -> RefOr<Schema> {
        let mut schema = CheckIn::schema();
        if let RefOr::T(Schema::Object(object)) = &mut schema {
            let list = utoipa::openapi::Ref::from_schema_name(TakeOver::name()).to_array_builder();
            let list = list.description(Some("The take-overs that it knows."));
            object.properties.insert("take_overs".into(), list.into());
            let state = utoipa::openapi::Ref::from_schema_name(DaemonState::name());
            object.properties.insert("state".into(), state.into());
        }
        schema
    }
}

impl ToSchema for DaemonCheckIn {
    fn name() -> Cow<'static, str> {
        CheckIn::name()
    }

    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        CheckIn::schemas(schemas);
        schemas.push((TakeOver::name().into(), TakeOver::schema()));
        TakeOver::schemas(schemas);
        schemas.push((DaemonState::name().into(), DaemonState::schema()));
        DaemonState::schemas(schemas);
    }
}

/// A node's answer to a check-in as releases up to 0.2.0 know it. [`crate::check_in::CheckInAnswer`] has all of its
/// fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DaemonCheckedIn {
    /// The fields that every release sends.
    #[serde(flatten)]
    pub checked_in: CheckedIn,
    /// The take-overs that the daemons have sent to this node, merged into one list.
    pub take_overs: Vec<TakeOver>,
    /// The ids of the daemons whose last check-in had all of `take_overs`.
    pub informed: Vec<String>,
    /// Whether the node refuses tasks because of maintenance.
    pub maintenance: bool,
}

impl DaemonCheckedIn {
    /// Returns the pause and the take-overs that the node relays.
    pub fn holds(&self) -> Holds {
        Holds { pause: self.checked_in.pause.clone(), take_overs: self.take_overs.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(node: u64, version: u64, state: TakeOverState) -> Holds {
        let (kind, nodes) =
            (if node.is_multiple_of(2) { NODE_PAUSE } else { "deadlock" }.into(), vec![format!("n{node}")]);
        Holds {
            take_overs: vec![TakeOver { version, state, kind, nodes, by: "ada".into() }],
            ..Holds::default()
        }
    }

    #[test]
    fn merges_in_any_order_agree_and_stay_bounded() {
        let states = [TakeOverState::Held, TakeOverState::Over, TakeOverState::Withdrawn];
        let all: Vec<Holds> = (0..200).map(|i| taken(i % 50, i * 37 % 90, states[i as usize % 3])).collect();
        let merged = |stride: usize| {
            let mut holds = Holds::default();
            (0..all.len()).for_each(|i| holds.merge(&all[i * stride % all.len()]));
            holds
        };
        assert_eq!(merged(1).take_overs.len(), MAX_TAKE_OVERS);
        assert!([3, 7, 199].into_iter().all(|stride| merged(stride) == merged(1)));
        assert!(all.iter().all(|one| merged(1).includes(one)));
    }

    #[test]
    fn later_take_overs_do_not_end_the_pause_of_a_node() {
        let pause = taken(0, 1, TakeOverState::Held);
        let mut holds = pause.clone();
        (1..100).for_each(|i| holds.merge(&taken(2 * i + 1, i + 1, TakeOverState::Over)));
        assert_eq!(holds.take_overs.last(), pause.take_overs.last());
    }

    #[test]
    fn a_stored_pause_at_the_end_of_the_range_holds_until_any_resume() {
        let stored: Holds =
            serde_json::from_str(r#"{"version": 9223372036854775807, "why": "test"}"#).unwrap();
        let mut holds = stored.liftable(1_000);
        assert!(holds.pause > RepairPause::default());
        holds.merge(&Holds { pause: RepairPause { version: 1_000, why: None }, ..Holds::default() });
        assert_eq!(holds.pause.why, None);
    }
}
