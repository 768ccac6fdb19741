//! The threads of a node, one small step at a time.
//!
//! The owner takes its inbox, ticks and hands out what the replica says; the writer writes, syncs and
//! reports; the applier applies and answers; the snapshot thread writes a file. Each advances when the dice
//! say so, so that each may lag behind the others, and between any two steps the process may end.

use super::{ApplierInput, Input, PendingSnapshot, RunningNode};
use crate::disk::{ProcessEnd, Record};
use crate::faults::Boundary;
use crate::mutations::Mutation;
use crate::network::{Payload, Pulse};
use crate::world::World;
use coordinator_core::machine::{Machine, SnapshotEncoder};
use coordinator_core::replica::{LogWrite, PeerCommit, PeerLogEnd, Turn};
use raft::StateRole;
use raft::eraftpb::{Message, Snapshot};

/// Steps between two pulses.
const PULSE_STEPS: u64 = 10;
/// For this many steps commits are announced at once, then for as many only with the next entry or heartbeat.
const RIDES_STEPS: u64 = 64;
/// Tasks that the snapshot thread reads at once.
const TASKS_AT_ONCE: usize = 20;

impl World {
    /// The owner thread's turn.
    pub(super) fn own(&mut self, at: usize) {
        let inputs = match &mut self.nodes[at].running {
            Some(running) => std::mem::take(&mut running.inbox),
            None => return,
        };
        for input in inputs {
            if self.take(at, input) {
                return;
            }
        }
        if self.stops_for_damage(at) || self.stops_for_fork(at) {
            return;
        }
        let pulse_due = self.now.is_multiple_of(PULSE_STEPS);
        let node = &mut self.nodes[at];
        let Some(running) = &mut node.running else { return };
        let due = node.clock.mono / 1000 - node.clock.ticks.min(node.clock.mono / 1000);
        node.clock.ticks = node.clock.mono / 1000;
        // After a stall during which peers were heard, the silence was ours.
        let due = if due > 1 && running.heard_peer { 1 } else { due.min(100) };
        running.heard_peer &= due == 0;
        (0..due).for_each(|_| running.replica.tick());
        // As if clients were many, then few.
        if !(self.now / RIDES_STEPS).is_multiple_of(2) {
            running.replica.announce_commit();
        }
        let turn = running.replica.turn();
        running.turns += 1;
        self.check_turn(at, &turn);
        self.hand_out(at, turn);
        if pulse_due {
            self.pulse(at);
        }
    }

    /// Whether the process ended.
    fn take(&mut self, at: usize, input: Input) -> bool {
        let Some(running) = &mut self.nodes[at].running else { return true };
        match input {
            Input::Raft(message) => {
                running.heard_peer = true;
                running.replica.step(message);
            }
            Input::Refused(from) => running.replica.on_connection_refused(from, true),
            Input::Pulse(from, pulse) => {
                if pulse.leads {
                    running.replica.meet_leader(from, pulse.term, pulse.end.index);
                }
                let told = PeerCommit {
                    committed: pulse.committed,
                    leads: pulse.leads.then_some(pulse.term),
                    checkpoint: pulse.checkpoint,
                };
                running.replica.compare_commit(from, told, running.machine.checkpoints().last().copied());
                running.replica.learn_commit(pulse.committed);
                if pulse.fetching {
                    running.replica.on_peer_fetches(from);
                }
                if pulse.suspect {
                    running.replica.meet_suspect(from, pulse.verified, pulse.end.index);
                }
                let fit = !pulse.suspect && pulse.release.request.is_none();
                running.replica.hear_release(from, pulse.release, fit);
                running.ends.insert(from, pulse);
                self.compare_ends(at);
            }
            Input::Durable(number) => {
                running.replica.on_durable(number);
                if let Some((_, file)) = running.install.take_if(|(n, _)| *n <= number) {
                    running.work.push_back(ApplierInput::Install(file));
                }
            }
            Input::Applied(index) => {
                running.replica.on_applied(index);
                running.told_applied = index;
                // What held the log back has moved on.
                if let Some((begin, snapshot)) = running.replica.compactable() {
                    let upto = begin + self.random.below(snapshot - begin + 1);
                    if let Some(write) = running.replica.compact_behind_snapshot(upto) {
                        running.writes.push_back(write);
                        self.faults.count("log compacted again");
                    }
                }
                self.answer_reads(at);
            }
            Input::Installed(index, log_ms) => {
                running.replica.on_installed(index, log_ms);
                running.told_applied = index;
                self.answer_reads(at);
            }
            Input::SnapshotWritten { index, term, conf, file } => {
                let mut snapshot = Snapshot { data: file.into_bytes().into(), ..Default::default() };
                let metadata = snapshot.mut_metadata();
                (metadata.index, metadata.term) = (index, term);
                metadata.set_conf_state(conf);
                let kept = index.saturating_sub(self.random.below(12));
                if let Some(write) = running.replica.on_snapshot(snapshot, kept) {
                    running.writes.push_back(write);
                }
            }
        }
        false
    }

    fn compare_ends(&mut self, at: usize) {
        let Some(RunningNode { replica, ends, .. }) = &mut self.nodes[at].running else { return };
        let told = |pulse: &Pulse| PeerLogEnd {
            end: pulse.end,
            knows_leader: pulse.leads || pulse.knows_leader,
            sets: pulse.sets.clone(),
        };
        if replica.is_suspect() {
            replica.compare_log_ends(&ends.iter().map(|(peer, pulse)| (*peer, told(pulse))).collect());
        }
    }

    fn hand_out(&mut self, at: usize, turn: Turn) {
        let id = self.nodes[at].id;
        let Some(running) = &mut self.nodes[at].running else { return };
        if let Some((number, snapshot)) = &turn.install {
            let file = String::from_utf8_lossy(&snapshot.data).into_owned();
            running.install = Some((*number, file));
        }
        running.writes.extend(turn.writes);
        running.work.extend(turn.apply.into_iter().map(ApplierInput::Apply));
        let ready = turn.reads.into_iter();
        running.reads_ready.extend(ready.flat_map(|(index, tags)| tags.into_iter().map(move |t| (index, t))));
        running.snapshot_wanted |= turn.wants_snapshot;
        turn.refused.iter().for_each(|tag| self.clients.unknown(id, *tag));
        turn.unknown.iter().for_each(|tag| self.clients.unknown(id, *tag));
        for tag in &turn.lost {
            for task in self.clients.lost(id, *tag) {
                assert!(
                    self.truth.may_fork || !self.truth.submitted.contains(&task),
                    "{task} was told lost, and is in the log"
                );
            }
        }
        turn.expired_reads.iter().for_each(|tag| self.clients.expired(id, *tag));
        self.send(at, turn.send);
        self.answer_reads(at);
    }

    fn send(&mut self, at: usize, messages: Vec<Message>) {
        for message in messages {
            let mark = message.term ^ (message.index << 8) ^ (message.to << 40) ^ message.msg_type as u64;
            self.trace.mark(mark);
            self.post(at, message.to, Payload::Raft(message));
        }
    }

    pub fn post(&mut self, at: usize, to: u64, payload: Payload) {
        let Some(to_boot) = self.nodes.iter().find(|n| n.id == to).map(|n| n.boots) else { return };
        let (link, unruly) = ((self.nodes[at].id, self.nodes[at].boots, to, to_boot), self.unruly());
        self.network.send(link, payload, self.now, unruly, &mut self.random, &mut self.faults);
    }

    fn pulse(&mut self, at: usize) {
        let Some(running) = &self.nodes[at].running else { return };
        let standing = running.replica.status();
        let pulse = Pulse {
            leads: standing.role == StateRole::Leader,
            knows_leader: standing.leader != 0,
            suspect: standing.suspect,
            term: standing.term,
            end: running.replica.log_end(),
            verified: running.replica.verified_index(),
            committed: running.replica.committed(),
            fetching: running.fetching.is_some() || running.install.is_some(),
            sets: running.replica.voter_sets(),
            release: running.replica.release(),
            synced: running.replica.synced(),
            checkpoint: running.machine.checkpoints().last().copied(),
        };
        let own = self.nodes[at].id;
        let others: Vec<u64> = self.nodes.iter().map(|n| n.id).filter(|id| *id != own).collect();
        others.into_iter().for_each(|to| self.post(at, to, Payload::Pulse(pulse.clone())));
    }

    /// The writer thread: some of its queue as one record, written, synced, reported.
    pub(super) fn write(&mut self, at: usize) {
        let most = 1 + self.random.below(6) as usize;
        let Some(running) = &mut self.nodes[at].running else { return };
        let mut record: Record = Vec::new();
        while record.len() < most
            && let Some(next) = running.writes.front()
            && fits(&record, next)
        {
            record.extend(running.writes.pop_front());
        }
        if record.is_empty() {
            return;
        }
        if self.reached(at, Boundary::BeforeWrite) {
            return;
        }
        if self.nodes[at].full_until > self.now {
            // The engine's write fails, and the process ends.
            self.faults.count("write refused by a full disk");
            self.crash(at, ProcessEnd::Kill);
            return;
        }
        let (unsynced, synced) = match record.first() {
            Some(w) if w.install.is_some() => (Boundary::InstallUnsynced, Boundary::InstallSynced),
            Some(w) if w.compact.is_some() => (Boundary::NamedUnsynced, Boundary::Named),
            _ => (Boundary::WrittenUnsynced, Boundary::SyncedUntold),
        };
        if synced == Boundary::Named {
            self.faults.count("log compacted");
        }
        let must_sync = record.iter().any(|w| w.must_sync) && self.mutation != Mutation::SkippedSync;
        let forget = self.mutation == Mutation::ForgottenTruncation;
        let number = record.iter().map(|w| w.number).max().unwrap_or_default();
        let send: Vec<_> = record.iter_mut().flat_map(|w| std::mem::take(&mut w.then_send)).collect();
        if self.mutation == Mutation::VoteNotPersisted {
            let states = record.iter_mut().filter_map(|w| w.hard_state.as_mut());
            states.for_each(|state| state.vote = 0);
        }
        let end = record.iter().rev().find_map(|w| w.entries.last()).map(|entry| entry.index);
        let shortens = end.is_some_and(|end| end < self.nodes[at].disk.0.borrow().written.last().index);
        if self.plan.truncations && shortens && !self.healed {
            self.faults.count("crash: log just truncated");
            self.nodes[at].armed = Some(synced);
        }
        self.truth.written(&record, &self.nodes[at]);
        self.nodes[at].disk.write(record, forget);
        if self.reached(at, unsynced) {
            return;
        }
        if must_sync {
            self.nodes[at].disk.sync(forget);
            self.nodes[at].running.iter_mut().for_each(|running| running.syncs += 1);
        }
        if self.reached(at, synced) {
            return;
        }
        if let Some(running) = &mut self.nodes[at].running {
            running.inbox.push_back(Input::Durable(number));
        }
        if !send.is_empty() {
            self.send(at, send);
            self.reached(at, Boundary::MessagesLeft);
        }
    }

    /// A peer's snapshot comes in whole or not at all, and is durable before Raft sees it.
    pub(super) fn fetch(&mut self, at: usize) {
        let (now, to) = (self.now, self.nodes[at].id);
        let Some(running) = &mut self.nodes[at].running else { return };
        let Some((message, _)) = running.fetching.take_if(|(_, ready)| *ready <= now) else { return };
        let file = String::from_utf8_lossy(&message.get_snapshot().data).into_owned();
        let open = self.network.open(message.from, to);
        let sender = self.nodes.iter().find(|n| n.id == message.from && n.running.is_some());
        let bytes = sender.filter(|_| open).and_then(|n| n.disk.0.borrow().files.get(&file).cloned());
        let Some(bytes) = bytes else {
            self.faults.count("snapshot could not be fetched");
            return;
        };
        self.nodes[at].disk.0.borrow_mut().files.insert(file, bytes);
        if self.reached(at, Boundary::Fetched) {
            return;
        }
        if let Some(running) = &mut self.nodes[at].running {
            running.inbox.push_back(Input::Raft(message));
        }
    }

    pub(super) fn apply(&mut self, at: usize) {
        if self.site.hosts.get(at).is_some_and(|host| host.stuck) || self.reached(at, Boundary::BeforeApply) {
            return;
        }
        let mut applied = None;
        for _ in 0..1 + self.random.below(8) {
            let Some(running) = &mut self.nodes[at].running else { return };
            match running.work.pop_front() {
                None => break,
                Some(ApplierInput::Apply(committed)) => {
                    applied = Some(committed.entry.index);
                    self.apply_entry(at, committed);
                }
                Some(ApplierInput::Install(file)) => {
                    let bytes = self.nodes[at].disk.0.borrow().files.get(&file).cloned();
                    let bytes = bytes.expect("a snapshot's file is durable before its message is stepped");
                    let machine = Machine::decode_snapshot(&bytes).expect("a sound snapshot");
                    let before = applied.take().map(Input::Applied);
                    let told = Input::Installed(machine.applied_index(), machine.log_ms());
                    self.faults.count("snapshot installed");
                    if let Some(running) = &mut self.nodes[at].running {
                        running.snapshot_index = machine.applied_index();
                        running.machine = machine;
                    }
                    if let Some(host) = self.site.hosts.get_mut(at) {
                        host.diverged = false;
                    }
                    self.check_state(at);
                    if self.reached(at, Boundary::Swapped) {
                        return;
                    }
                    if let Some(running) = &mut self.nodes[at].running {
                        running.inbox.extend(before.into_iter().chain([told]));
                    }
                }
            }
        }
        if let Some(index) = applied {
            if self.reached(at, Boundary::Answered) {
                return;
            }
            if let Some(running) = &mut self.nodes[at].running {
                running.inbox.push_back(Input::Applied(index));
            }
        }
    }

    /// Takes a snapshot now and then, and carries on with one that is being written.
    pub(super) fn snapshot(&mut self, at: usize) {
        let (due, goes_on) = (self.random.chance(15) && !self.quiet, self.random.chance(500));
        if self.is_diverged(at) {
            return;
        }
        let Some(running) = &mut self.nodes[at].running else { return };
        let Some(mut taken) = running.snapshot.take() else {
            let index = running.machine.applied_index();
            if (due || running.snapshot_wanted) && index > running.snapshot_index {
                running.snapshot_wanted = false;
                running.snapshot_index = index;
                let cut = running.machine.begin_cut();
                let encoder = SnapshotEncoder::new(&cut);
                running.snapshot = Some(PendingSnapshot { cut, encoder, bytes: Vec::new() });
            }
            return;
        };
        if !goes_on {
            running.snapshot = Some(taken);
            return;
        }
        // None: the machine was replaced meanwhile, and its cut with it.
        let Some(tasks) = running.machine.read_cut(&taken.cut, TASKS_AT_ONCE) else { return };
        if !tasks.is_empty() {
            taken.encoder.add(&tasks);
            taken.bytes.extend(taken.encoder.take());
            running.snapshot = Some(taken);
            self.reached(at, Boundary::SnapshotHalf);
            return;
        }
        running.machine.end_cut(&taken.cut);
        let PendingSnapshot { cut, encoder, mut bytes } = taken;
        bytes.extend(encoder.finish().expect("the records add up to the checksum of the cut"));
        let (index, term, conf) = (cut.index(), cut.term(), cut.conf_state());
        let file = format!("{index}-{term}");
        self.nodes[at].disk.0.borrow_mut().files.insert(file.clone(), bytes);
        if self.reached(at, Boundary::SnapshotFile) {
            return;
        }
        if let Some(running) = &mut self.nodes[at].running {
            running.inbox.push_back(Input::SnapshotWritten { index, term, conf, file });
        }
    }

    pub fn answer_reads(&mut self, at: usize) {
        let id = self.nodes[at].id;
        let Some(running) = &mut self.nodes[at].running else { return };
        let applied = running.told_applied;
        for (index, tag) in std::mem::take(&mut running.reads_ready) {
            if index > applied {
                running.reads_ready.push((index, tag));
            } else if !self.truth.may_fork {
                self.clients.read_answered(id, tag, index);
            }
        }
    }
}

/// What may join a record: as in the node's log writer, consecutive entries, and an install alone.
fn fits(record: &Record, write: &LogWrite) -> bool {
    if record.is_empty() {
        return true;
    }
    if write.install.is_some() || record.iter().any(|w| w.install.is_some()) {
        return false;
    }
    let last = record.iter().rev().find_map(|w| w.entries.last()).map(|e| e.index);
    match (last, write.entries.first()) {
        (Some(last), Some(first)) => first.index == last + 1,
        _ => true,
    }
}
