//! The current members: their Raft ids, node ids and addresses.
//!
//! The state machine holds the membership. The applier copies it here after each change, so that the owner thread, the
//! transport and the HTTP side can read it without waiting for the machine. Until the log is replayed, the directory
//! also uses the *known* members: those that this node saved in `identity.json`, or was given when it joined. Through
//! them the node reaches peers that have newer entries.
//!
//! A member can have several addresses. This node uses the first of these that exists:
//!
//! 1. The *detour*: an address at which the member was found after its usual address had failed.
//! 2. The *configured* address, which this node's config gives together with the member's node id.
//! 3. The *advertised* address, which the member sent in its newest handshake.
//! 4. The *recorded* address, which is in the membership, or else among the known members.
//!
//! The member's *usual* address is the first that exists apart from the detour.

use crate::raft::identity::{Founding, KnownMembers, Member};
use coordinator_core::machine::members::{MemberRecord, Membership};
use parking_lot::RwLock;
use std::collections::BTreeMap;

/// The members as this node knows them.
#[derive(Debug, Default)]
pub struct MemberDirectory {
    inner: RwLock<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// The members according to the applied log.
    membership: Membership,
    /// The members that this node saved in `identity.json`, or was given when it joined.
    known: KnownMembers,
    /// Addresses from this node's config, by node id. They take precedence over `advertised`.
    configured: Vec<(String, String)>,
    /// The address that each member advertised in its newest handshake, by Raft id.
    advertised: BTreeMap<u64, String>,
    /// Every address in this node's config, with or without a node id. They are tried in the search for a detour.
    listed: Vec<String>,
    /// By Raft id, the address at which a member was found while its usual address did not lead to it.
    detours: BTreeMap<u64, String>,
    /// This node's last connection to each member, by Raft id.
    last_connections: BTreeMap<u64, Connection>,
}

impl Inner {
    /// A member as the membership records it, or else as it is among the known members.
    fn recorded_member(&self, raft_id: u64) -> Option<Member> {
        match self.membership.records.get(&raft_id) {
            Some(record) => Some(member(record)),
            None => self.known.members.iter().find(|m| m.raft_id() == raft_id).cloned(),
        }
    }
}

/// The addresses of one connection to a member.
#[derive(Debug)]
struct Connection {
    /// The address that this node called.
    address: String,
    /// The address that the member advertised in its answer.
    advertised: String,
}

impl MemberDirectory {
    /// Resets the directory to the founding members and those that were known at the last stop.
    pub fn begin(&self, founding: &Founding, known: KnownMembers, configured: Vec<(String, String)>) {
        let mut inner = self.inner.write();
        inner.membership = founding.membership();
        inner.known = known;
        inner.configured = configured;
        inner.advertised.clear();
        inner.detours.clear();
        inner.last_connections.clear();
    }

    /// Sets the members' addresses from this node's config, by node id.
    pub fn configure(&self, addresses: Vec<(String, String)>) {
        self.inner.write().configured = addresses;
    }

    /// Replaces the directory's copy of the membership, after the log has changed the membership.
    pub fn set(&self, membership: &Membership) {
        self.inner.write().membership = membership.clone();
    }

    /// Records the address that a member advertised in a handshake.
    pub fn record_advertised(&self, raft_id: u64, address: &str) {
        self.inner.write().advertised.insert(raft_id, address.to_owned());
    }

    /// The address that a member last advertised.
    pub fn advertised_by(&self, raft_id: u64) -> Option<String> {
        self.inner.read().advertised.get(&raft_id).cloned()
    }

    /// The members according to the applied log.
    pub fn membership(&self) -> Membership {
        self.inner.read().membership.clone()
    }

    /// The members to connect to: those of the applied log, and the known ones if that list is newer.
    pub fn members_to_connect(&self) -> Vec<Member> {
        let inner = self.inner.read();
        let mut all: BTreeMap<u64, Member> = BTreeMap::new();
        if inner.known.index > inner.membership.changed_index {
            all.extend(inner.known.members.iter().map(|m| (m.raft_id(), m.clone())));
        }
        all.extend(inner.membership.records.iter().map(|(id, record)| (*id, member(record))));
        all.into_values().collect()
    }

    /// The node id behind a Raft id.
    pub fn name_of(&self, raft_id: u64) -> Option<String> {
        Some(self.inner.read().recorded_member(raft_id)?.node_id)
    }

    /// The Raft id under which a node votes or follows.
    pub fn id_of(&self, node_id: &str) -> Option<u64> {
        self.inner.read().membership.id_of(node_id)
    }

    /// Sets the list of all addresses in this node's config.
    pub fn set_listed_addresses(&self, addresses: Vec<String>) {
        self.inner.write().listed = addresses;
    }

    /// The addresses to try in the search for a detour, without duplicates: the member's advertised address, its
    /// recorded ones, and all addresses in this node's config.
    pub fn candidates(&self, member: &Member) -> Vec<String> {
        let inner = self.inner.read();
        let raft_id = member.raft_id();
        let known = inner.known.members.iter().filter(|m| m.raft_id() == raft_id).map(|m| &m.address);
        let advertised = inner.advertised.get(&raft_id);
        let addresses = advertised.into_iter().chain(known).chain([&member.address]).chain(&inner.listed);

        let mut all = Vec::new();
        for address in addresses {
            if !all.contains(address) {
                all.push(address.clone());
            }
        }
        all
    }

    /// Records that a connection to `address` led to this member, which advertises `advertised`.
    pub fn reached(&self, raft_id: u64, address: &str, advertised: &str) {
        let connection = Connection { address: address.into(), advertised: advertised.into() };
        self.inner.write().last_connections.insert(raft_id, connection);
    }

    /// Whether the last connection to the member used `address`, and the member advertised `advertised` then.
    pub fn was_reached(&self, raft_id: u64, address: &str, advertised: &str) -> bool {
        self.inner
            .read()
            .last_connections
            .get(&raft_id)
            .is_some_and(|last| last.address == address && last.advertised == advertised)
    }

    /// The member's detour, if it has one.
    pub fn detour(&self, raft_id: u64) -> Option<String> {
        self.inner.read().detours.get(&raft_id).cloned()
    }

    /// Sets a member's detour. With `None`, the member's usual address applies again.
    pub fn set_detour(&self, raft_id: u64, address: Option<String>) {
        let detours = &mut self.inner.write().detours;
        match address {
            Some(address) => detours.insert(raft_id, address),
            None => detours.remove(&raft_id),
        };
    }

    /// The address at which this node calls a member: its detour, or else its usual address.
    pub fn address_of(&self, raft_id: u64) -> Option<String> {
        self.detour(raft_id).or_else(|| self.usual_address(raft_id))
    }

    /// A member's configured address, or else its advertised one, or else its recorded one.
    pub fn usual_address(&self, raft_id: u64) -> Option<String> {
        let inner = self.inner.read();
        let recorded = inner.recorded_member(raft_id)?;

        if let Some((_, configured)) = inner.configured.iter().find(|(id, _)| *id == recorded.node_id) {
            return Some(configured.clone());
        }
        if let Some(advertised) = inner.advertised.get(&raft_id) {
            return Some(advertised.clone());
        }
        Some(recorded.address)
    }

    /// Why a Raft id was removed from the members, if that is still known.
    pub fn removal_reason(&self, raft_id: u64) -> Option<String> {
        let inner = self.inner.read();
        let gone = inner.membership.removed.iter().rev().find(|r| r.raft_id == raft_id)?;
        let replaced = inner.membership.id_of(&gone.node_id).is_some();
        Some(if replaced {
            format!("at index {} another incarnation of node {} replaced it", gone.index, gone.node_id)
        } else {
            format!("node {} was removed from the cluster at index {}", gone.node_id, gone.index)
        })
    }
}

fn member(record: &MemberRecord) -> Member {
    Member {
        node_id: record.node_id.clone(),
        incarnation: record.incarnation.clone(),
        address: record.address.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bootstrap(name: &str) -> Member {
        Member { node_id: name.into(), incarnation: "i".into(), address: format!("{name}:1") }
    }

    #[test]
    fn leader_is_found_by_id_not_substring() {
        let directory = MemberDirectory::default();
        let members = vec![bootstrap("node-10"), bootstrap("node-1"), bootstrap("node-11")];
        let founding = Founding { cluster_id: "c".into(), members, machine_version: 1, restored_from: None };
        directory.begin(&founding, KnownMembers::default(), Vec::new());
        let id = directory.id_of("node-1").unwrap();
        assert_eq!(directory.name_of(id).as_deref(), Some("node-1"));
        assert_eq!(directory.address_of(id).as_deref(), Some("node-1:1"));
        assert_eq!(directory.id_of("node-"), None);
        assert_eq!(directory.name_of(id ^ 1), None);
    }

    #[test]
    fn an_address_is_looked_up_where_it_is_newest() {
        let directory = MemberDirectory::default();
        let founding = Founding {
            cluster_id: "c".into(),
            members: vec![bootstrap("n1"), bootstrap("n2")],
            machine_version: 1,
            restored_from: None,
        };
        let known = KnownMembers { index: 9, members: vec![bootstrap("n1"), bootstrap("n9")] };
        directory.begin(&founding, known, vec![("n2".into(), "config:1".into())]);
        let (n1, n2, n9) = (bootstrap("n1").raft_id(), bootstrap("n2").raft_id(), bootstrap("n9").raft_id());
        assert_eq!(directory.address_of(n1).as_deref(), Some("n1:1"));
        assert_eq!(directory.address_of(n9).as_deref(), Some("n9:1"), "known from before");
        assert_eq!(directory.members_to_connect().len(), 3);
        directory.record_advertised(n1, "moved:1");
        directory.record_advertised(n2, "moved:2");
        assert_eq!(directory.address_of(n1).as_deref(), Some("moved:1"));
        assert_eq!(directory.address_of(n2).as_deref(), Some("config:1"));
        let mut membership = founding.membership();
        membership.changed_index = 9;
        directory.set(&membership);
        assert_eq!(directory.members_to_connect().len(), 2, "the log has caught up with what was known");
        assert_eq!(directory.name_of(n2).as_deref(), Some("n2"));
    }
}
