//! The network: packets under way, links that are cut or slow.
//!
//! A connection ends with the process that receives on it: what was under way to it is lost. What
//! a process sent before it ended may still arrive.

use crate::faults::Faults;
use crate::random::Random;
use coordinator_core::machine::Checkpoint;
use coordinator_core::members::admission::Synced;
use coordinator_core::replica::{LogPosition, Release, VoterSets};
use raft::eraftpb::Message;
use std::collections::{BTreeMap, BTreeSet};

/// A sender's status; the node's transport sends it ten times a second.
#[derive(Clone)]
pub struct Pulse {
    pub leads: bool,
    pub knows_leader: bool,
    pub suspect: bool,
    pub term: u64,
    pub end: LogPosition,
    pub verified: u64,
    pub committed: LogPosition,
    pub fetching: bool,
    pub sets: VoterSets,
    pub release: Release,
    pub synced: Synced,
    pub checkpoint: Option<Checkpoint>,
}

/// What a packet carries.
#[derive(Clone)]
pub enum Payload {
    Raft(Message),
    Pulse(Pulse),
    /// The sender's host closed its connections and refused a new one.
    Refused,
}

#[derive(Clone)]
pub struct Packet {
    pub from: u64,
    /// Which start of the sender sent it.
    pub from_boot: u64,
    pub to: u64,
    /// Which start of the receiver the connection was made to.
    pub to_boot: u64,
    sent: u64,
    pub payload: Payload,
}

#[derive(Default)]
pub struct Network {
    under_way: BTreeMap<(u64, u64), Packet>,
    sent: u64,
    /// Links (from, to) that carry nothing.
    pub cut: BTreeSet<(u64, u64)>,
    /// Links that carry nothing before this step.
    pub down_until: BTreeMap<(u64, u64), u64>,
    /// Slow links, and how many extra steps each takes.
    pub slow: BTreeMap<(u64, u64), u64>,
    /// The newest packet that arrived on each link.
    newest: BTreeMap<(u64, u64), u64>,
}

/// How unruly the network is, per mille of the packets.
#[derive(Clone, Copy, Default)]
pub struct PacketFaults {
    pub lost: u64,
    pub doubled: u64,
    pub delayed: u64,
}

impl Network {
    pub fn send(
        &mut self,
        (from, from_boot, to, to_boot): (u64, u64, u64, u64),
        payload: Payload,
        now: u64,
        unruly: PacketFaults,
        random: &mut Random,
        faults: &mut Faults,
    ) {
        if self.is_down((from, to), now) {
            faults.count("message cut off");
            return;
        }
        if random.chance(unruly.lost) {
            faults.count("message lost");
            return;
        }
        let copies = 1 + u64::from(random.chance(unruly.doubled));
        if copies > 1 {
            faults.count("message doubled");
        }
        for _ in 0..copies {
            self.sent += 1;
            let mut delay = 1 + random.below(2) + self.slow.get(&(from, to)).copied().unwrap_or(0);
            if random.chance(unruly.delayed) {
                faults.count("message delayed");
                delay += random.below(40);
            }
            let packet = Packet { from, from_boot, to, to_boot, sent: self.sent, payload: payload.clone() };
            self.under_way.insert((now + delay, self.sent), packet);
        }
    }

    /// Packets that arrive by now; those on a link that was cut meanwhile do not.
    pub fn arrived(&mut self, now: u64, faults: &mut Faults) -> Vec<Packet> {
        let later = self.under_way.split_off(&(now + 1, 0));
        let due = std::mem::replace(&mut self.under_way, later);
        let mut out = Vec::with_capacity(due.len());
        for packet in due.into_values() {
            let link = (packet.from, packet.to);
            if self.is_down(link, now) {
                faults.count("message cut off");
                continue;
            }
            let newest = self.newest.entry(link).or_insert(0);
            if packet.sent < *newest {
                faults.count("message overtaken");
            }
            *newest = packet.sent.max(*newest);
            out.push(packet);
        }
        out
    }

    fn is_down(&self, link: (u64, u64), now: u64) -> bool {
        self.cut.contains(&link) || self.down_until.get(&link).is_some_and(|until| now < *until)
    }

    /// Whether both ways are open.
    pub fn open(&self, a: u64, b: u64) -> bool {
        !self.cut.contains(&(a, b)) && !self.cut.contains(&(b, a))
    }

    /// How many packets were sent.
    pub fn sent(&self) -> u64 {
        self.sent
    }
}
