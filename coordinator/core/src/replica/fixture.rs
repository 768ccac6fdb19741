//! What the unit tests of a replica begin with: a config, and a log in memory.

use super::{OlderEntries, RecoveredLog, Replica, ReplicaConfig};
use raft::eraftpb::MessageType::{MsgRequestVote, MsgRequestVoteResponse};
use raft::eraftpb::{ConfState, Entry, Message};

/// The entries of a log on disk. An entry with term 0 stands for a damaged one, which can't be read.
pub(super) struct Disk(pub(super) Vec<Entry>);

impl OlderEntries for Disk {
    fn fetch(&self, low: u64, high: u64, _max_bytes: u64) -> Result<Vec<Entry>, String> {
        let found: Vec<_> = self.0.iter().filter(|e| (low..high).contains(&e.index)).cloned().collect();
        match found.iter().find(|entry| entry.term == 0) {
            Some(entry) => Err(format!("entry {} is damaged", entry.index)),
            None => Ok(found),
        }
    }
}

/// Entries without content, from index 1, of one term.
pub(super) fn entries(count: u64, term: u64) -> Vec<Entry> {
    (1..=count).map(|index| Entry { index, term, ..Entry::default() }).collect()
}

/// Makes everything durable and applied; returns what is to be sent.
pub(super) fn settle(replica: &mut Replica<Disk>) -> Vec<Message> {
    let mut sent = Vec::new();
    loop {
        let mut turn = replica.turn();
        sent.append(&mut turn.send);
        for write in &mut turn.writes {
            sent.append(&mut write.then_send);
            replica.on_durable(write.number);
        }
        if let Some(last) = turn.apply.last() {
            replica.on_applied(last.entry.index);
        } else if turn.writes.is_empty() {
            return sent;
        }
    }
}

/// A configuration of these voters and no other members.
pub(super) fn voters(voters: &[u64]) -> ConfState {
    ConfState { voters: voters.to_vec(), ..ConfState::default() }
}

/// The config of a replica that has applied nothing and whose log is intact.
pub(super) fn config(raft_id: u64) -> ReplicaConfig {
    ReplicaConfig {
        raft_id,
        boot_nonce: 1,
        heartbeat_ticks: 2,
        election_ticks_min: 10,
        election_ticks_max: 20,
        applied: 0,
        applied_log_ms: 0,
        cache_limit_bytes: 1 << 20,
        max_uncommitted_bytes: 1 << 20,
        suspect: false,
        seed: 1,
    }
}

/// Starts a replica with `entries` on its disk and the rest of its state in `recovered`.
pub(super) fn replica(config: ReplicaConfig, entries: Vec<Entry>, recovered: RecoveredLog) -> Replica<Disk> {
    Replica::new(config, recovered, Disk(entries)).unwrap()
}

/// Voters 1 to 3 and learner 4; messages take `delay` ticks.
pub struct Group {
    pub replicas: Vec<Replica<Disk>>,
    /// The undelivered messages, each with the tick at which it arrives.
    in_flight: Vec<(u64, Message)>,
    /// The Raft id of a member that can neither send nor receive, or 0 if all are connected.
    pub cut_off: u64,
    pub delay: u64,
    /// Extra ticks of delay for vote requests and responses, because each of them waits for a sync.
    pub vote_delay: u64,
    /// The current tick.
    now: u64,
}

impl Group {
    pub fn led_by_1() -> Group {
        let member = |id| {
            let conf_state = ConfState { learners: vec![4], ..voters(&[1, 2, 3]) };
            replica(
                ReplicaConfig { seed: id, ..config(id) },
                Vec::new(),
                RecoveredLog { conf_state, ..RecoveredLog::default() },
            )
        };
        let mut group = Group {
            replicas: (1..=4).map(member).collect(),
            in_flight: Vec::new(),
            cut_off: 0,
            delay: 0,
            vote_delay: 0,
            now: 0,
        };
        group.replicas[0].campaign();
        assert_eq!(group.leaders_after(20), [1; 4]);
        group
    }

    /// Runs the group for `ticks`, and returns the leader that each replica then knows (0 for none).
    pub fn leaders_after(&mut self, ticks: u64) -> Vec<u64> {
        for _ in 0..ticks {
            self.now += 1;
            for replica in &mut self.replicas {
                replica.tick();
                for message in settle(replica) {
                    let is_vote = matches!(message.get_msg_type(), MsgRequestVote | MsgRequestVoteResponse);
                    let extra_delay = if is_vote { self.vote_delay } else { 0 };
                    self.in_flight.push((self.now + self.delay + extra_delay, message));
                }
            }
            for (_, message) in self.in_flight.extract_if(.., |(due, _)| *due <= self.now) {
                if ![message.from, message.to].contains(&self.cut_off) {
                    self.replicas[message.to as usize - 1].step(message);
                }
            }
        }
        self.replicas.iter().map(|replica| replica.status().leader).collect()
    }
}
