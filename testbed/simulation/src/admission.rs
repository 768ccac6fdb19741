//! The handshake between nodes, and the two reasons for which a node with a sound log stays out.

use crate::disk::ProcessEnd;
use crate::mutations::Mutation;
use crate::network::{Packet, Payload};
use crate::site::host::Process;
use crate::world::World;
use coordinator_core::members::admission::{Arrival, PeerRecord, shows_participation};

/// Why a node has stopped taking part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exclusion {
    OlderCopy,
    Forked,
}

impl World {
    /// Whether the node at `to` takes this packet. The first packet of a process stands for its handshake.
    pub fn admits(&mut self, to: usize, packet: &Packet) -> bool {
        let Some(from) = self.nodes.iter().position(|node| node.id == packet.from) else { return true };
        let sender = &self.nodes[from];
        let Some(running) = sender.running.as_ref().filter(|_| sender.boots == packet.from_boot) else {
            return !sender.is_copy;
        };
        let (standing, end) = (running.replica.status(), running.replica.log_end());
        let boot = (sender.boots - sender.forgotten_boots, sender.boots);
        let arrival = Arrival {
            boot,
            suspect: standing.suspect,
            term: Some(standing.term),
            last_index: Some(end.index),
            last_term: Some(end.term),
        };
        let node = &mut self.nodes[to];
        let Some(receiver) = &mut node.running else { return false };
        let stored = node.peer_boots.get(&packet.from).map(|(counter, nonce)| (*counter, Some(*nonce)));
        let (met, record) = receiver.peers.entry(packet.from).or_insert((0, PeerRecord::of(stored)));
        if *met != packet.from_boot {
            let matched = receiver.replica.progress().into_iter().find(|(id, _)| *id == packet.from);
            let acknowledged = matched.map_or(0, |(_, index)| index);
            if let Err(evidence) = record.admit(&arrival, acknowledged, receiver.replica.log_end().term) {
                assert!(self.nodes[from].is_copy, "sound node {} is refused: it {evidence}", packet.from);
                self.faults.count("older copy refused");
                self.exclude(from, Exclusion::OlderCopy);
                return false;
            }
            *met = packet.from_boot;
        }
        let takes_part = match &packet.payload {
            Payload::Raft(message) => shows_participation(message),
            Payload::Pulse(pulse) => pulse.knows_leader || self.mutation == Mutation::RememberedClone,
            Payload::Refused => false,
        };
        if takes_part && record.record_participant(boot) {
            node.peer_boots.insert(packet.from, boot);
        }
        if let Payload::Pulse(pulse) = &packet.payload
            && self.mutation != Mutation::ForgottenSyncs
        {
            record.record_synced(boot, pulse.synced);
        }
        true
    }

    /// Whether the node has found that its log has forked, and has stopped.
    pub fn stops_for_fork(&mut self, at: usize) -> bool {
        let fork = self.nodes[at].running.as_ref().and_then(|running| running.replica.fork());
        let Some(fork) = fork.filter(|_| self.mutation != Mutation::UnreportedFork) else { return false };
        assert!(self.truth.may_fork, "node {} reports {fork:?}, but no disk was reverted", self.nodes[at].id);
        self.faults.count("fork kept and reported");
        self.exclude(at, Exclusion::Forked);
        true
    }

    fn exclude(&mut self, at: usize, why: Exclusion) {
        self.trace.tell(self.now, || format!("node {} stays out: {why:?}", self.nodes[at].id));
        self.crash(at, ProcessEnd::Kill);
        self.nodes[at].excluded = Some(why);
        if let Some(host) = self.site.hosts.get_mut(at) {
            host.process = Process::Failed;
        }
    }
}
