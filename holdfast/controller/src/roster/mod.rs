//! PURE. Which pods may be members, and which members must leave.
//!
//! The *count* is the number of members that the operator wants. The roster remembers the last count, and has a *seat*
//! for each ordinal.
//!
//! Invariants:
//! - A member is removed only after the count was seen to fall. A count that is merely lower than the members proves
//!   nothing: the roster may be new, and the installation older than the annotation.
//! - A removed node's data is set aside only after the count was seen to rise.
//! - If the count rises again, a removal is called off only once the node's pod runs and is not stopping, because several
//!   voters that stop at once could cost the quorum. A node that was removed meanwhile rejoins.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What is to become of one pod's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Seat {
    /// It is within the count, and may join with an empty volume. Whether it was once removed is unknown.
    Open,
    /// The count was raised, so it joins even if it was removed before.
    Invited,
    Member,
    /// An operator has removed it, or the leader has because it was dead.
    Removed,
    /// The count has fallen below it, and it may still be a member.
    Leaving,
    /// The count has fallen below it, and it is no member.
    Retired,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The uid of the StatefulSet, which changes when the chart is installed again.
    installation: String,
    pub count: u32,
    /// The cluster whose members were last seen.
    cluster_id: Option<String>,
    /// The seats by ordinal.
    seats: BTreeMap<u32, Seat>,
}

impl Roster {
    /// The roster of an installation about whose past nothing is known.
    pub fn new(installation: &str, count: u32) -> Roster {
        let seats = (0..count).map(|ordinal| (ordinal, Seat::Open)).collect();
        Roster { installation: installation.to_owned(), count, cluster_id: None, seats }
    }

    pub fn seat(&self, ordinal: u32) -> Option<Seat> {
        self.seats.get(&ordinal).copied()
    }

    /// The ordinals that have this seat, in ascending order.
    pub fn ordinals(&self, wanted: Seat) -> Vec<u32> {
        self.seats.iter().filter(|(_, seat)| **seat == wanted).map(|(ordinal, _)| *ordinal).collect()
    }

    pub fn is_shrinking(&self) -> bool {
        self.seats.values().any(|seat| *seat == Seat::Leaving)
    }

    /// How many pods must run, so that the count is reached and every member has one.
    pub fn pods_needed(&self) -> u32 {
        let members = self.seats.iter().filter(|(_, seat)| matches!(seat, Seat::Member | Seat::Leaving));
        members.map(|(ordinal, _)| ordinal + 1).fold(self.count, u32::max)
    }

    /// Notes the cluster's current members. Call it before [`Roster::follow_count`], so that a rise includes a node that
    /// was removed just before.
    pub fn follow_members(&mut self, cluster_id: &str, members: &BTreeSet<u32>) {
        let is_same_cluster = self.cluster_id.as_deref() == Some(cluster_id);
        self.cluster_id = Some(cluster_id.to_owned());
        for ordinal in members {
            self.seats.entry(*ordinal).or_insert(Seat::Member);
        }

        for (ordinal, seat) in &mut self.seats {
            let is_member = members.contains(ordinal);
            let is_within_count = *ordinal < self.count;
            *seat = match *seat {
                // A retired node may have been on its way in when the count fell.
                Seat::Leaving | Seat::Retired if is_member => Seat::Leaving,
                _ if is_member => Seat::Member,
                Seat::Leaving if is_within_count => Seat::Invited,
                Seat::Leaving => Seat::Retired,
                // Nobody has removed it from a cluster that it never was in.
                Seat::Member if is_within_count && !is_same_cluster => Seat::Open,
                Seat::Member => Seat::Removed,
                unchanged => unchanged,
            };
        }
    }

    /// Notes the StatefulSet's current uid and count.
    pub fn follow_count(&mut self, installation: &str, count: u32) {
        // A new installation may have new volumes, and can't create its cluster without each of the first nodes.
        if self.installation != installation {
            installation.clone_into(&mut self.installation);
            for ordinal in self.ordinals(Seat::Removed).into_iter().filter(|ordinal| *ordinal < self.count) {
                self.seats.insert(ordinal, Seat::Open);
            }
        }

        if count < self.count {
            for (_, seat) in self.seats.range_mut(count..).filter(|(_, seat)| **seat != Seat::Retired) {
                *seat = Seat::Leaving;
            }
        }
        if count > self.count {
            for ordinal in 0..count {
                if !matches!(self.seat(ordinal), Some(Seat::Member | Seat::Leaving)) {
                    self.seats.insert(ordinal, Seat::Invited);
                }
            }
        }
        self.count = count;
    }

    /// Calls off the removal of a node whose pod runs and is not stopping, if the count includes it again.
    pub fn follow_running_pod(&mut self, ordinal: u32) {
        // It may have been removed since the members were last seen. If not, `follow_members` makes it a member.
        if ordinal < self.count && self.seat(ordinal) == Some(Seat::Leaving) {
            self.seats.insert(ordinal, Seat::Invited);
        }
    }

    /// The ordinals of a restored cluster's members, while the StatefulSet runs `replicas` pods.
    pub fn to_restore(&self, replicas: u32) -> BTreeSet<u32> {
        let belongs = |ordinal: u32, seat: Seat| match seat {
            Seat::Removed | Seat::Retired => false,
            Seat::Member => ordinal < self.count.max(replicas),
            Seat::Open | Seat::Invited | Seat::Leaving => ordinal < self.count,
        };
        self.seats.iter().filter(|(ordinal, seat)| belongs(**ordinal, **seat)).map(|(at, _)| *at).collect()
    }
}

/// A pod whose node is about to start.
#[derive(Debug, Clone, Copy)]
pub struct Entrant {
    pub ordinal: u32,
    /// Whether a node has run on its volume.
    pub has_data: bool,
    /// Whether `PEERS` lists it, so that a new cluster needs it.
    pub is_seed: bool,
}

impl Entrant {
    /// Whether the node may start. `roster` is `None` if there is none, or if it can't be read.
    ///
    /// An empty node would join by itself, so it needs a seat. A node with data is a member, or learns from its peers
    /// that it is none.
    pub fn may_start(self, roster: Option<&Roster>) -> bool {
        let Some(roster) = roster else { return self.has_data || self.is_seed };
        match roster.seat(self.ordinal) {
            Some(Seat::Open | Seat::Invited | Seat::Member) => true,
            Some(Seat::Leaving | Seat::Removed) | None => self.has_data,
            Some(Seat::Retired) => false,
        }
    }
}

#[cfg(test)]
mod tests;
