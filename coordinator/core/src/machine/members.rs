//! The cluster's members, according to the applied log.
//!
//! Raft identifies members by numbers (Raft ids). A member's record maps a Raft id to a node id, an incarnation and an
//! address. A change of members is a Raft configuration change that carries the new records in its context, so that
//! every replica learns both from one entry. A node that lost its disk has a new incarnation, and so a new Raft id. The
//! same node id can then appear under two Raft ids, until the new member replaces the old member in one change.
//!
//! A change with several steps passes through a *joint configuration*, in which a decision needs a majority of both the
//! old and the new voters.
//!
//! Invariants:
//! - The sets of voters and learners are copied from what Raft computed for the entry. This module never computes them.
//! - A Raft id that is in none of the sets has no record. It is listed among the removed members, so that a node that
//!   comes back can be told that it was removed.

use super::checksum::Canon;
use super::effect::{Effect, EventKind};
use super::{Machine, event};
use crate::command::{Reply, Stamp};
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Version byte of a change's context.
const CONTEXT_VERSION: u8 = 1;
/// Removed members that are remembered.
const MAX_REMOVED: usize = 64;

/// A member: who it is and where it is reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    pub node_id: String,
    pub incarnation: String,
    /// The `host:port` that the node has advertised.
    pub address: String,
    /// The Raft id of the voter that this member replaces once it has caught up.
    pub replaces: Option<u64>,
    /// Whether the member is to become a voter. If not, it stays a learner.
    pub wants_vote: bool,
}

/// One step of a change. Several in one change are taken at once, by joint consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberStep {
    /// Give this member a vote.
    Voter(u64),
    /// Let this member follow without a vote.
    Learner(u64),
    /// Take this member out.
    Remove(u64),
}

/// A change of the membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberChange {
    /// The steps. An empty list tells Raft to leave the joint configuration.
    pub steps: Vec<MemberStep>,
    /// Records that are new or differ.
    pub records: Vec<(u64, MemberRecord)>,
    /// The leader's wall clock, for people.
    pub wall_ms: i64,
}

/// A member that was taken out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedMember {
    pub raft_id: u64,
    pub node_id: String,
    /// The index of the entry that took it out.
    pub index: u64,
}

/// The members at one index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The index of the last entry that changed the members; 0 if they are still the founders.
    pub changed_index: u64,
    /// Raft ids that vote.
    pub voters: BTreeSet<u64>,
    /// Raft ids that follow without a vote.
    pub learners: BTreeSet<u64>,
    /// In a joint configuration: the voters before it. Both majorities count.
    pub outgoing: BTreeSet<u64>,
    /// In a joint configuration: voters that become learners when it ends.
    pub learners_next: BTreeSet<u64>,
    /// Whether the joint configuration ends by itself.
    pub auto_leave: bool,
    /// Each member's record, by Raft id.
    pub records: BTreeMap<u64, MemberRecord>,
    /// The last members that were taken out, oldest first.
    pub removed: VecDeque<RemovedMember>,
}

impl MemberChange {
    /// Converts the change to Raft's form. Raft applies a single step directly. For several steps it enters a joint
    /// configuration, which it leaves automatically.
    pub fn to_raft(&self) -> ConfChangeV2 {
        let mut change = ConfChangeV2::default();
        let steps = self.steps.iter().map(|step| {
            let (kind, raft_id) = match *step {
                MemberStep::Voter(id) => (ConfChangeType::AddNode, id),
                MemberStep::Learner(id) => (ConfChangeType::AddLearnerNode, id),
                MemberStep::Remove(id) => (ConfChangeType::RemoveNode, id),
            };
            let mut single = ConfChangeSingle::default();
            single.set_change_type(kind);
            single.node_id = raft_id;
            single
        });
        change.set_changes(steps.collect::<Vec<_>>().into());

        let mut context = vec![CONTEXT_VERSION];
        // Serialising plain structs into memory has no failure.
        context.extend(postcard::to_vec(&(self.wall_ms, &self.records)).unwrap_or_default());
        change.context = context.into();
        change
    }

    /// Reads what [`MemberChange::to_raft`] wrote, from an entry's data.
    pub fn decode(data: &[u8]) -> Result<MemberChange, String> {
        let change = ConfChangeV2::parse_from_bytes(data).map_err(|e| e.to_string())?;
        let steps = change.get_changes().iter().map(|single| match single.get_change_type() {
            ConfChangeType::AddNode => MemberStep::Voter(single.node_id),
            ConfChangeType::AddLearnerNode => MemberStep::Learner(single.node_id),
            ConfChangeType::RemoveNode => MemberStep::Remove(single.node_id),
        });
        let steps = steps.collect();
        let (wall_ms, records) = match change.context.split_first() {
            None => (0, Vec::new()),
            Some((&CONTEXT_VERSION, rest)) => postcard::from_bytes(rest).map_err(|e| e.to_string())?,
            Some((version, _)) => {
                return Err(format!(
                    "its records have version {version}, this program supports {CONTEXT_VERSION}: update the program"
                ));
            }
        };
        Ok(MemberChange { steps, records, wall_ms })
    }
}

impl Membership {
    /// The founders, all of them voters.
    pub fn founded(records: BTreeMap<u64, MemberRecord>) -> Membership {
        Membership { voters: records.keys().copied().collect(), records, ..Membership::default() }
    }

    /// Whether the members are in a joint configuration.
    pub fn joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The Raft ids of all voters and learners, including those of a joint configuration.
    pub fn all(&self) -> BTreeSet<u64> {
        [&self.voters, &self.learners, &self.outgoing, &self.learners_next]
            .into_iter()
            .flatten()
            .copied()
            .collect()
    }

    /// The sets as Raft takes them, for a snapshot at this index.
    pub fn conf_state(&self) -> ConfState {
        let list = |set: &BTreeSet<u64>| set.iter().copied().collect::<Vec<_>>();
        ConfState {
            voters: list(&self.voters),
            learners: list(&self.learners),
            voters_outgoing: list(&self.outgoing),
            learners_next: list(&self.learners_next),
            auto_leave: self.auto_leave,
            ..ConfState::default()
        }
    }

    /// Returns the Raft id of a node. If the node has two Raft ids, a voter's id is preferred to a learner's.
    pub fn id_of(&self, node_id: &str) -> Option<u64> {
        let is_of_node = |id: &&u64| self.records.get(id).is_some_and(|r| r.node_id == node_id);
        let mut voters_first = self.voters.iter().chain(&self.outgoing).chain(&self.learners);
        voters_first.find(is_of_node).copied()
    }

    /// True for a node that was taken out, as far back as that is remembered.
    pub fn has_removed(&self, node_id: &str) -> bool {
        self.removed.iter().any(|r| r.node_id == node_id)
    }

    /// Takes over the change's records, and the sets of voters and learners that Raft computed (`conf`).
    fn apply_change(&mut self, index: u64, change: &MemberChange, conf: &ConfState) {
        self.changed_index = index;
        self.records.extend(change.records.iter().cloned());
        self.voters = conf.voters.iter().copied().collect();
        self.learners = conf.learners.iter().copied().collect();
        self.outgoing = conf.voters_outgoing.iter().copied().collect();
        self.learners_next = conf.learners_next.iter().copied().collect();
        self.auto_leave = conf.auto_leave;

        // A member that is in no set any more loses its record, and is remembered among the removed.
        let all = self.all();
        let gone: Vec<u64> = self.records.keys().filter(|id| !all.contains(id)).copied().collect();
        for raft_id in gone {
            if let Some(record) = self.records.remove(&raft_id) {
                self.removed.push_back(RemovedMember { raft_id, node_id: record.node_id, index });
            }
        }
        while self.removed.len() > MAX_REMOVED {
            self.removed.pop_front();
        }
    }

    /// The hash that goes into the state's checksum; 0 if there never was a member.
    pub(super) fn hash(&self) -> u128 {
        if *self == Membership::default() {
            return 0;
        }
        let mut canon = Canon::new(5);
        canon.u64(self.changed_index).u8(u8::from(self.auto_leave));
        for set in [&self.voters, &self.learners, &self.outgoing, &self.learners_next] {
            canon.u64(set.len() as u64);
            for id in set {
                canon.u64(*id);
            }
        }
        canon.u64(self.records.len() as u64);
        for (id, record) in &self.records {
            canon.u64(*id).text(&record.node_id).text(&record.incarnation).text(&record.address);
            canon.u64(record.replaces.unwrap_or(0)).u8(u8::from(record.wants_vote));
        }
        canon.u64(self.removed.len() as u64);
        for removed in &self.removed {
            canon.u64(removed.raft_id).text(&removed.node_id).u64(removed.index);
        }
        canon.hash()
    }
}

impl Machine {
    /// Sets the founding members and the machine version of a new cluster, before its first entry.
    pub fn found(&mut self, members: Membership, version: u32) {
        self.members = members;
        self.version = version.max(1);
    }

    pub fn members(&self) -> &Membership {
        &self.members
    }

    /// Applies the configuration change of the entry at `index`. `conf` is the configuration that Raft computed from
    /// it.
    ///
    /// The caller must call [`Machine::finish_entry`] afterwards.
    pub fn change_members(
        &mut self,
        index: u64,
        change: &MemberChange,
        conf: &ConfState,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        self.members.apply_change(index, change, conf);
        let name = |id: &u64| {
            let known = self.members.records.get(id).map(|r| r.node_id.clone());
            let gone = || self.members.removed.iter().find(|r| r.raft_id == *id).map(|r| r.node_id.clone());
            known.or_else(gone).unwrap_or_else(|| format!("{id:x}"))
        };

        let at = Stamp { log_ms: self.log_ms, wall_ms: change.wall_ms };
        for step in &change.steps {
            let (id, what) = match step {
                MemberStep::Voter(id) => (id, "voter"),
                MemberStep::Learner(id) => (id, "learner"),
                MemberStep::Remove(id) => (id, "removed"),
            };
            effects.push(event(EventKind::MembersChanged, &name(id), what.to_owned(), at));
        }
        Reply::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(node_id: &str) -> MemberRecord {
        MemberRecord {
            node_id: node_id.into(),
            incarnation: "i".into(),
            address: format!("{node_id}:8080"),
            replaces: None,
            wants_vote: true,
        }
    }

    #[test]
    fn a_change_comes_back_as_it_was_written() {
        let change = MemberChange {
            steps: vec![MemberStep::Voter(4), MemberStep::Remove(3), MemberStep::Learner(u64::MAX)],
            records: vec![(4, MemberRecord { replaces: Some(3), ..record("n3") })],
            wall_ms: -5,
        };
        let bytes = change.to_raft().write_to_bytes().unwrap();
        assert_eq!(MemberChange::decode(&bytes), Ok(change));
        assert_eq!(
            MemberChange::decode(&[]),
            Ok(MemberChange::default()),
            "the end of a joint configuration"
        );
    }

    #[test]
    fn a_context_of_a_newer_program_is_named() {
        let mut change = MemberChange::default().to_raft();
        change.context = vec![9, 1, 2].into();
        let error = MemberChange::decode(&change.write_to_bytes().unwrap()).unwrap_err();
        assert!(error.contains("version 9") && error.contains("update"), "{error}");
    }

    #[test]
    fn who_has_no_place_left_is_remembered_as_removed() {
        let mut machine = Machine::new();
        assert_eq!(machine.members().hash(), 0);
        let founders = [(1, record("n1")), (2, record("n2")), (3, record("n3"))];
        machine.found(Membership::founded(founders.into()), 1);
        let (before, mut effects) = (machine.checksum(), Vec::new());
        let joint = ConfState {
            voters: vec![1, 2, 4],
            voters_outgoing: vec![1, 2, 3],
            auto_leave: true,
            ..ConfState::default()
        };
        let swap = MemberChange {
            steps: vec![MemberStep::Voter(4), MemberStep::Remove(3)],
            records: vec![(4, record("n3"))],
            wall_ms: 1,
        };
        machine.change_members(9, &swap, &joint, &mut effects);
        assert!(machine.members().joint() && machine.members().records.contains_key(&3));
        assert_eq!(machine.members().id_of("n3"), Some(4), "the one that votes from now on");
        let after = ConfState { voters: vec![1, 2, 4], ..ConfState::default() };
        machine.change_members(10, &MemberChange::default(), &after, &mut effects);
        let members = machine.members();
        assert_eq!(members.removed, [RemovedMember { raft_id: 3, node_id: "n3".into(), index: 10 }]);
        assert_eq!((members.all().len(), members.joint(), effects.len()), (3, false, 2));
        assert_ne!(machine.checksum(), before);
        assert_eq!(machine.checksum(), machine.recompute_checksum());
        let bytes = machine.encode_snapshot();
        assert_eq!(Machine::decode_snapshot(&bytes).unwrap().members(), machine.members());
    }
}
