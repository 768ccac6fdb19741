//! A node: a disk that lasts, and a process round the real replica and the real machine that starts and ends.

mod threads;

use crate::admission::Exclusion;
use crate::disk::{ProcessEnd, SharedDisk};
use crate::faults::Boundary;
use crate::members::founders;
use crate::mutations::Mutation;
use crate::network::Pulse;
use crate::site::host::StartFiles;
use crate::world::World;
use coordinator_core::machine::{Cut, Machine, SnapshotEncoder};
use coordinator_core::members::admission::PeerRecord;
use coordinator_core::replica::{
    Committed, LogPosition, LogWrite, RecoveredLog, Replica, ReplicaConfig, Tag,
};
use raft::eraftpb::{ConfState, Message, MessageType};
use std::collections::{BTreeMap, VecDeque};

/// Steps that fetching a snapshot takes.
const FETCH_STEPS: u64 = 6;

/// What the owner thread is told.
pub enum Input {
    Raft(Message),
    Pulse(u64, Pulse),
    Refused(u64),
    Durable(u64),
    Applied(u64),
    Installed(u64, u64),
    SnapshotWritten { index: u64, term: u64, conf: ConfState, file: String },
}

/// A snapshot under way: the cut it is read from while the machine keeps changing, and what was read.
struct PendingSnapshot {
    cut: Cut,
    encoder: SnapshotEncoder,
    bytes: Vec<u8>,
}

/// What the applier is given, in order.
pub enum ApplierInput {
    Apply(Committed),
    Install(String),
}

pub struct RunningNode {
    pub replica: Replica<SharedDisk>,
    pub machine: Machine,
    pub inbox: VecDeque<Input>,
    pub writes: VecDeque<LogWrite>,
    pub work: VecDeque<ApplierInput>,
    /// A snapshot that replaces the machine once the write of this number is durable.
    install: Option<(u64, String)>,
    /// The snapshot thread's work.
    snapshot: Option<PendingSnapshot>,
    /// A new member needs a snapshot that names it, or one was requested.
    pub snapshot_wanted: bool,
    snapshot_index: u64,
    /// A peer's snapshot under way: the message, and when its file is here.
    fetching: Option<(Message, u64)>,
    pub reads_ready: Vec<(u64, Tag)>,
    /// What peers said of themselves last.
    ends: BTreeMap<u64, Pulse>,
    /// Which start of each peer was admitted last, and what is remembered of that peer.
    pub peers: BTreeMap<u64, (u64, PeerRecord)>,
    told_applied: u64,
    heard_peer: bool,
    was_leader: u64,
    /// Turns of the owner, and syncs of the log, since the start.
    pub turns: u64,
    pub syncs: u64,
}

/// A clock that may run wrong, and a wall clock that may jump.
#[derive(Default)]
pub struct Clock {
    pub rate_per_mille: u64,
    /// Monotonic time, in thousandths of a step.
    mono: u64,
    ticks: u64,
    pub wall_offset_ms: i64,
}

pub struct SimNode {
    pub id: u64,
    pub disk: SharedDisk,
    pub running: Option<RunningNode>,
    pub boots: u64,
    /// Whether its disk was replaced with a copy, and how many starts that copy does not know.
    pub is_copy: bool,
    pub forgotten_boots: u64,
    /// Boot counter and nonce of each peer's last process that took part; they survive a restart.
    pub peer_boots: BTreeMap<u64, (u64, u64)>,
    pub excluded: Option<Exclusion>,
    pub down_until: u64,
    /// The log's end has to be cut at the next start.
    pub torn: bool,
    /// A check found a bad record in the middle of the log.
    pub damaged: bool,
    pub armed: Option<Boundary>,
    pub paused_until: u64,
    pub slow_until: u64,
    pub full_until: u64,
    pub clock: Clock,
}

impl SimNode {
    pub fn new(id: u64) -> SimNode {
        SimNode {
            id,
            disk: SharedDisk::default(),
            running: None,
            boots: 0,
            is_copy: false,
            forgotten_boots: 0,
            peer_boots: BTreeMap::new(),
            excluded: None,
            down_until: 0,
            torn: false,
            damaged: false,
            armed: None,
            paused_until: 0,
            slow_until: 0,
            full_until: 0,
            clock: Clock { rate_per_mille: 1000, ..Clock::default() },
        }
    }

    pub fn suspect(&self) -> bool {
        self.torn || self.running.as_ref().is_some_and(|r| r.replica.status().suspect)
    }

    /// Whether its log may not tell what was acknowledged.
    pub fn doubtful(&self) -> bool {
        self.damaged || self.suspect()
    }
}

impl RunningNode {
    /// A snapshot's file is fetched first, one at a time.
    pub fn take_message(&mut self, message: Message, now: u64) {
        if message.get_msg_type() != MessageType::MsgSnapshot {
            self.inbox.push_back(Input::Raft(message));
        } else if self.fetching.is_none() {
            self.fetching = Some((message, now + FETCH_STEPS));
        }
    }

    pub fn is_idle(&self) -> bool {
        self.writes.is_empty() && self.work.is_empty() && self.install.is_none() && self.snapshot.is_none()
    }
}

impl World {
    /// Starts a node on what its disk holds.
    pub fn start(&mut self, at: usize) {
        let founders = founders(&self.founders);
        let (seed, origin) = (self.random.next(), self.random.below(1_000_000));
        let node = &mut self.nodes[at];
        node.boots += 1;
        // A monotonic clock begins anywhere.
        node.clock.mono = origin * 1000;
        let suspect = std::mem::take(&mut node.torn) && self.mutation != Mutation::TrustedTornLog;
        node.disk.keep_named_file();
        let disk = node.disk.0.borrow();
        self.truth.recovered(&disk.synced.entries);
        let recovered = RecoveredLog {
            hard_state: disk.synced.hard_state.clone(),
            conf_state: match &disk.synced.snapshot {
                Some(snapshot) => snapshot.get_metadata().get_conf_state().clone(),
                None => founders.conf_state(),
            },
            truncated: disk.synced.truncated,
            last: disk.synced.last(),
            snapshot: disk.synced.snapshot.clone(),
        };
        let machine = match disk.synced.named_file() {
            Some(file) => {
                let bytes = disk.files.get(&file);
                let bytes =
                    bytes.unwrap_or_else(|| panic!("node {}: named file {file} is not there", node.id));
                Machine::decode_snapshot(bytes).expect("a sound snapshot")
            }
            None => {
                let mut machine = Machine::new();
                machine.found(founders, 1);
                machine
            }
        };
        drop(disk);
        let config = ReplicaConfig {
            raft_id: node.id,
            boot_nonce: node.boots,
            heartbeat_ticks: 5,
            election_ticks_min: 15,
            election_ticks_max: 30,
            applied: machine.applied_index(),
            applied_log_ms: machine.log_ms(),
            cache_limit_bytes: 2_000,
            max_uncommitted_bytes: 1 << 20,
            suspect,
            seed,
        };
        self.trace.tell(self.now, || {
            format!(
                "node {} starts: log {:?}, applied {}, suspect {suspect}",
                node.id, recovered.last, config.applied
            )
        });
        let replica = Replica::new(config, recovered, node.disk.clone()).expect("the disk's state is sound");
        node.running = Some(RunningNode {
            snapshot_index: machine.applied_index(),
            told_applied: machine.applied_index(),
            replica,
            machine,
            inbox: VecDeque::new(),
            writes: VecDeque::new(),
            work: VecDeque::new(),
            install: None,
            snapshot: None,
            snapshot_wanted: false,
            fetching: None,
            reads_ready: Vec::new(),
            ends: BTreeMap::new(),
            peers: BTreeMap::new(),
            heard_peer: false,
            was_leader: 0,
            turns: 0,
            syncs: 0,
        });
        self.check_state(at);
        self.reached(at, Boundary::Started);
    }

    /// The process at `at` ends.
    pub fn crash(&mut self, at: usize, end: ProcessEnd) {
        // A node that lost its disk counts as damaged until it votes again: no other log may lose its end
        // meanwhile, since a suspect waits for what every voter has.
        let settled = self.members_settled() && self.nodes.iter().all(|n| !n.damaged);
        let others_sound = settled && self.nodes.iter().all(|n| !n.suspect());
        let end = match end {
            ProcessEnd::Power { kept, .. } if !settled => ProcessEnd::Power { kept, torn: false },
            end => end,
        };
        let forget = self.mutation == Mutation::ForgottenTruncation;
        let Some(running) = self.nodes[at].running.take() else { return };
        if self.plan.resets && matches!(end, ProcessEnd::Kill) {
            self.refuse_connections(at);
        }
        // A node that can't load its state is out, as one with a damaged log is.
        let files = self.site.hosts.get_mut(at).map(|host| std::mem::take(&mut host.files));
        let is_changing = |n: &SimNode| n.running.as_ref().is_some_and(|r| r.replica.change_pending());
        let is_lost = files.is_some_and(|files| files != StartFiles::Sound);
        self.nodes[at].damaged |= is_lost && others_sound && !self.nodes.iter().any(is_changing);
        self.spare_the_last(at);
        let damage = self.plan.damage && others_sound && self.random.chance(250);
        let amnesia = self.mutation == Mutation::AmnesiacVoter && self.random.chance(300);
        let down = 3 + self.random.below(80);
        let node = &mut self.nodes[at];
        let left = node.disk.end(end, forget);
        (0..left.lost).for_each(|_| self.faults.count("unsynced record lost"));
        node.torn = running.replica.status().suspect || left.torn;
        if left.torn {
            self.faults.count("unsynced record torn");
        } else if damage && node.disk.damage_last_record() {
            // Acknowledged and gone; on one node at a time: with more, the outcome would be unknowable.
            self.faults.count("acknowledged record damaged");
            node.torn = true;
        }
        if amnesia {
            *node.disk.0.borrow_mut() = Default::default();
            node.torn = false;
        }
        node.down_until = self.now + down;
        node.armed = None;
        let id = node.id;
        self.trace.tell(self.now, || format!("node {id} ends: {end:?}, torn {}", self.nodes[at].torn));
        self.trace.mark(id << 32 | self.now);
        self.clients.forget(id);
        self.process_ended(at);
    }

    /// A step that lasts is done or about to be; true if the process ends here.
    fn reached(&mut self, at: usize, boundary: Boundary) -> bool {
        if self.healed || self.nodes[at].armed != Some(boundary) {
            return false;
        }
        self.faults.count(boundary.kind());
        let end = self.draw_end(at);
        self.crash(at, end);
        true
    }

    pub fn step_node(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.excluded.is_some() {
            return;
        }
        if node.running.is_none() && self.site.is_attended() {
            self.mind_host(at);
            return;
        }
        if node.running.is_none() {
            // A full disk takes no identity file, so the process does not come up.
            if (node.down_until <= self.now && node.full_until <= self.now) || self.healed {
                // Nothing starts on a damaged log: the node rejoins.
                if node.damaged { self.wipe(at) } else { self.start(at) }
            }
            return;
        }
        node.clock.mono += node.clock.rate_per_mille;
        if node.paused_until > self.now {
            return;
        }
        self.fetch(at);
        self.own(at);
        if self.nodes[at].slow_until <= self.now && self.random.chance(700) {
            self.write(at);
        }
        if self.random.chance(800) {
            self.apply(at);
        }
        self.snapshot(at);
    }

    /// The node's clocks: monotonic and wall, in milliseconds.
    pub fn clocks(&self, at: usize) -> (u64, i64) {
        let clock = &self.nodes[at].clock;
        (clock.mono * self.step_ms / 1000, (self.now * self.step_ms) as i64 + clock.wall_offset_ms)
    }

    /// Notes that a node leads; true if it did not in this term before.
    pub fn leads_anew(&mut self, at: usize, term: u64) -> bool {
        let Some(running) = &mut self.nodes[at].running else { return false };
        std::mem::replace(&mut running.was_leader, term) != term
    }
}

/// Term of the entry at `index` as the replica sees its log: what it queued, then the disk. None if the log
/// has no such entry; `Some(None)` if it begins after it.
pub fn log_term(node: &SimNode, index: u64) -> Option<Option<u64>> {
    let running = node.running.as_ref()?;
    for write in running.writes.iter().rev() {
        if let (Some(first), Some(last)) = (write.entries.first(), write.entries.last()) {
            if index > last.index {
                return None;
            }
            if index >= first.index {
                return Some(Some(write.entries[(index - first.index) as usize].term));
            }
        }
        if let Some(snapshot) = &write.install {
            return (index <= snapshot.get_metadata().index).then_some(None);
        }
    }
    written_term(node, index)
}

/// The same as the disk has it, synced or not: what the next record is written behind.
pub fn written_term(node: &SimNode, index: u64) -> Option<Option<u64>> {
    let disk = node.disk.0.borrow();
    let LogPosition { index: gone, .. } = disk.written.truncated;
    if index <= gone {
        return Some(None);
    }
    let at = disk.written.entries.partition_point(|e| e.index < index);
    disk.written.entries.get(at).filter(|e| e.index == index).map(|e| Some(e.term))
}
