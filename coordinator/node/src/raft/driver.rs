//! The owner thread, which runs [`Driver`]. It is the only thread that touches the replica.
//!
//! The thread works in *turns*. In each turn, it does the following:
//!
//! 1. It reads its inbox: first the inputs from peers and other threads, then a bounded number of clients' requests.
//! 2. It runs the ticks that are due.
//! 3. It packs the clients' commands into one entry, and proposes that entry.
//! 4. It asks the replica what is to be done, and hands that work out: messages go to the transport, writes to the log
//!    writer, and committed entries to the applier.
//!
//! It is a dedicated thread, not a task, so that load on the HTTP side can't starve the ticks.
//!
//! A *tag* is a number that this thread gives to a proposal or a read, and by which the replica reports the outcome. A
//! *waiter* is the channel on which a client waits for that outcome. A proposal is *in flight* until that outcome is
//! reported. Further methods of [`Driver`] are in `damage`, `handover`, `peer_status` and `self_check`.

use crate::error::NodeError;
use crate::raft::applier::{ToApply, Work};
use crate::raft::bell::Kinds;
use crate::raft::handover::Fitness;
use crate::raft::inbox::{InboxReceiver, Input, OrderConditions, Waiter};
use crate::raft::limits::RaftLimits;
use crate::raft::publish::Publisher;
use crate::raft::pulse::{Condition, Pulse, Trouble};
use crate::raft::snapshots::SnapshotName;
use crate::raft::transport::Transport;
use coordinator_core::command::Command;
use coordinator_core::machine::members::MemberChange;
use coordinator_core::receipts::join_context;
use coordinator_core::replica::{
    Committed, Fork, LogWrite, OlderEntries, ProposeRefused, Replica, Tag, Turn, VoterSets,
};
use coordinator_telemetry::slow_writes::ProposedWrite;
use coordinator_telemetry::traces::entry::Places;
use coordinator_telemetry::traces::in_flight::InFlight;
use coordinator_telemetry::{ProposalOutcome, ReadOutcome, Telemetry};
use raft::eraftpb::{ConfState, Snapshot};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Length of a tick. The shortest sensible heartbeat interval in the operator guide is five ticks.
pub const TICK: Duration = Duration::from_millis(10);
/// The most inputs from peers and other threads that one turn handles.
const MAX_INPUTS_PER_TURN: usize = 4_096;
/// Bytes packed into one entry, unless one command alone is larger.
const ENTRY_BYTES: usize = 1024 * 1024;
/// How long requests are collected for the next entry while an earlier entry of this leader is uncommitted.
const GATHER_TIME: Duration = Duration::from_millis(10);
/// How long a new commit index waits for an entry that takes it to the followers, before it is sent alone. A client
/// that writes again at once then costs no follower a second message, turn and answer.
const COMMIT_RIDE_WAIT: Duration = Duration::from_millis(1);
/// How long commands are proposed again while the replica is busy, for example with a transfer of leadership.
const MAX_WAIT_FOR_TRANSFER: Duration = Duration::from_millis(1_000);

/// How often the driver checks whether more of the log can be compacted.
const COMPACT_INTERVAL: Duration = Duration::from_millis(500);

/// Everything the owner thread works with.
pub struct Driver<O: OlderEntries> {
    pub replica: Replica<O>,
    /// The receiving end of this thread's inbox.
    pub outbox: InboxReceiver,
    /// The log writer's queue.
    pub writer: Sender<LogWrite>,
    /// The queue of the thread that applies committed entries.
    pub applier: Sender<Work>,
    /// Returns the index up to which DuckDB is durable. Later entries must stay in the log.
    pub store_durable: Box<dyn Fn() -> u64 + Send>,
    /// Returns the index of the oldest snapshot that a peer is fetching. That peer will need the later entries.
    pub fetched_index: Box<dyn Fn() -> Option<u64> + Send>,
    pub transport: Arc<Transport>,
    /// Publishes the replica's status to the rest of the node.
    pub publisher: Publisher,
    /// How many commands go into an entry, and how many entries before a snapshot are kept so that a peer that lags
    /// a little needs no snapshot.
    pub limits: Arc<RaftLimits>,
    pub telemetry: Telemetry,
    /// The measurements that decide whether this node should lead.
    pub fitness: Fitness,
    /// Counts the turns, so that a health check can tell whether this thread is stuck.
    pub turns: Arc<AtomicU64>,
    /// Ends Raft on this node, with the reason that the node then reports.
    pub fail: Arc<dyn Fn(String) + Send + Sync>,
    /// Ends Raft on this node because its log has forked.
    pub forked: Box<dyn Fn(Fork) + Send>,
    pub raft_id: u64,
}

/// A client's command that waits to be packed into an entry.
struct Proposal {
    command: Vec<u8>,
    waiter: Waiter,
    /// When this thread received the command.
    since: Instant,
    trace: Option<otlp::Context>,
    /// The term, expiry time and key, if the command belongs to an order.
    conditions: Option<OrderConditions>,
}

/// The contents of one entry, ready to be proposed.
struct PackedEntry {
    commands: Vec<Vec<u8>>,
    /// The trace context of each traced command.
    traced_commands: Places,
    /// The bytes for Raft's `context` field of the entry: `traced_commands` and the keys of orders.
    context: Vec<u8>,
}

/// A peer's snapshot that replaces the state machine, once the log write that records the snapshot is durable.
struct PendingInstall {
    write_number: u64,
    snapshot: SnapshotName,
}

/// What the owner thread remembers between turns.
pub(super) struct DriverState {
    /// When the thread began.
    pub(super) origin: Instant,
    next_tag: Tag,
    /// The proposals in flight, by tag. Each has its waiters and its times.
    pub(super) proposals: HashMap<Tag, (Vec<Waiter>, ProposedWrite)>,
    /// Entries of this leader that are traced.
    traced: InFlight,
    /// The clients that wait for a linearizable read, by tag.
    reads: HashMap<Tag, oneshot::Sender<Result<u64, NodeError>>>,
    /// The tags of confirmed reads, by the index that must be applied before they are answered.
    reads_by_index: BTreeMap<u64, Vec<Tag>>,
    /// Clients' commands that have not been proposed yet.
    unproposed: Vec<Proposal>,
    /// Until when requests gather while a proposal is in flight.
    gather_until: Instant,
    /// When this leader sends its commit index alone. `None` if the followers were sent the newest one.
    announce_at: Option<Instant>,
    /// The last index that the state machine has applied.
    pub(super) applied: u64,
    /// The last pulse of each peer, by Raft id.
    pub(super) pulses: HashMap<u64, Pulse>,
    /// The current voters, which are looked up once a tick.
    pub(super) sets: VoterSets,
    /// Whether this node is stalled or its disk is full, as of the last tick.
    pub(super) trouble: Trouble,
    /// This node's other health data that its pulse reports, such as a shortage of memory, as of the last tick.
    pub(super) condition: Condition,
    /// How long ago any peer last sent something. `None` before the first contact, and on a sole voter.
    pub(super) silence: Option<Duration>,
    /// What a check found damaged in the log.
    pub(super) damage: Option<String>,
    /// When the damage was found.
    pub(super) damaged_at: Option<Instant>,
    /// Why the node still votes with a damaged log, and what to do.
    pub(super) lost_log: Option<super::damage::LostLog>,
    /// Whether this leader has begun to transfer leadership because it is unfit to lead.
    pub(super) handing_over: bool,
    /// How many of the replica's elections the metrics have counted.
    elections: u64,
    /// When the driver last checked whether the log can be compacted.
    compaction_checked_at: Instant,
    install: Option<PendingInstall>,
    stop: bool,
}

impl<O: OlderEntries> Driver<O> {
    /// Runs turns until the node stops, or its log is damaged or forked. `applied` is the state machine's index at the
    /// start.
    pub fn run(mut self, applied: u64) {
        // A thread can open only its own scheduler statistics by this path, so this thread opens them for its checks.
        self.fitness.check.lock().schedstat =
            std::fs::File::open("/proc/thread-self/schedstat").ok().map(Arc::new);
        let mut state = DriverState {
            origin: Instant::now(),
            next_tag: 1,
            proposals: HashMap::new(),
            traced: InFlight::default(),
            reads: HashMap::new(),
            reads_by_index: BTreeMap::new(),
            unproposed: Vec::new(),
            gather_until: Instant::now(),
            announce_at: None,
            applied,
            pulses: HashMap::new(),
            sets: self.replica.voter_sets(),
            trouble: Trouble::default(),
            condition: Condition::default(),
            silence: None,
            damage: None,
            damaged_at: None,
            lost_log: None,
            handing_over: false,
            elections: 0,
            compaction_checked_at: Instant::now(),
            install: None,
            stop: false,
        };

        // A sole voter need not wait for an election timeout.
        if self.replica.conf_state().voters == [self.raft_id] {
            self.compare_log_ends(&state);
            self.replica.campaign();
        }

        let mut next_tick = Instant::now() + TICK;
        while !state.stop {
            self.receive(&mut state, next_tick);
            if self.stops_for_damage(&state) {
                break;
            }
            if let Some(fork) = self.replica.fork() {
                (self.forked)(fork);
                break;
            }

            coordinator_store::failpoint!("turn_before_tick");
            next_tick = self.tick(&mut state, next_tick);
            self.propose(&mut state);
            self.announce_commit_if_due(&mut state);

            // The pulse and the durable index must be current before messages and committed entries leave this thread.
            let mut turn = self.replica.turn();
            self.drop_snapshots_for_old_forked_peers(&mut turn.send, &state);
            self.set_pulse(&state);
            self.publish_durability(&state);
            let match_indexes = self.replica.progress();
            state.note_progress(&match_indexes);
            self.hand_out(turn, &mut state);

            self.publish(&match_indexes, &mut state);
            self.turns.fetch_add(1, Ordering::Relaxed);
        }

        self.shut_down(&mut state);
    }

    /// Hands out the last write, and answers every client that still waits.
    fn shut_down(&mut self, state: &mut DriverState) {
        self.fitness.check.lock().probe = None;
        self.fitness.settings.durability.end();
        if let Some(write) = self.replica.take_deferred_write() {
            let _ = self.writer.send(write);
        }

        // Other nodes may still commit the proposals in flight, so their outcome is unknown.
        for (_, (waiters, _)) in state.proposals.drain() {
            fail_waiters(waiters, &NodeError::UnknownOutcome);
        }
        for (_, reader) in state.reads.drain() {
            let _ = reader.send(Err(NodeError::NoLeader));
        }
    }

    /// Waits for the first input or the next tick, then handles the inputs that are queued.
    ///
    /// While one of this leader's entries is in flight, requests *gather*: the clients' queue is left unread for up to
    /// [`GATHER_TIME`], so that the requests share the next entry. An entry costs every node a turn, a write and a
    /// message, whatever is in it, and each request that wakes this thread costs a context switch. With nothing in
    /// flight, a request is taken at once.
    fn receive(&mut self, state: &mut DriverState, next_tick: Instant) {
        let was_gathering = state.is_gathering(Instant::now());
        let gathering_ends = was_gathering.then_some(state.gather_until);
        let deadline = gathering_ends.into_iter().chain(state.announce_at).fold(next_tick, Instant::min);

        // The bell does not know of the requests that earlier turns have left in their queue.
        if !self.outbox.clients.is_empty() {
            self.outbox.bell.ring(Kinds::REQUESTS);
        }
        self.outbox.bell.wait(self.awaited_inputs(state, was_gathering), deadline);

        self.update_damage(state);
        self.receive_from_threads(state);

        // The time for gathering may have run out since this turn began.
        let is_still_gathering = was_gathering && state.is_gathering(Instant::now());
        if !is_still_gathering {
            self.receive_from_clients(state);
        }
    }

    /// The kinds of inputs that would let the next turn do something new.
    fn awaited_inputs(&self, state: &DriverState, is_gathering: bool) -> Kinds {
        let awaits_durable = state.install.is_some() || self.replica.awaits_durable();

        let status = self.replica.status();
        let is_new_leader = status.role == raft::StateRole::Leader && !status.leader_ready;
        let has_waiting_clients = !state.reads_by_index.is_empty() || !state.unproposed.is_empty();
        let awaits_applied = is_new_leader || has_waiting_clients || self.replica.change_pending();

        Kinds::URGENT
            .and_if(!is_gathering, Kinds::REQUESTS)
            .and_if(awaits_durable, Kinds::DURABLE)
            .and_if(awaits_applied, Kinds::APPLIED)
    }

    /// Handles queued inputs of peers and other threads, up to the limit of one turn.
    fn receive_from_threads(&mut self, state: &mut DriverState) {
        for _ in 0..MAX_INPUTS_PER_TURN {
            let Ok(input) = self.outbox.threads.try_recv() else { return };
            self.handle_input(input, state);
        }
        // The next turn must not sleep over the rest.
        self.outbox.bell.ring(Kinds::URGENT);
    }

    /// Handles queued requests of clients, until their commands fill one entry.
    ///
    /// It takes one request even if refused commands fill the entry already. Otherwise reads would wait behind those
    /// commands, and this thread would spin on a queue that it never empties.
    fn receive_from_clients(&mut self, state: &mut DriverState) {
        let mut bytes: usize = state.unproposed.iter().map(|p| p.command.len()).sum();
        while let Ok(input) = self.outbox.clients.try_recv() {
            if let Input::Propose(command, ..) = &input {
                bytes += command.len();
            }
            self.handle_input(input, state);

            if state.unproposed.len() >= self.limits.batch_commands() || bytes >= ENTRY_BYTES {
                break;
            }
        }
    }

    /// Passes one input to the replica, or records it for later in the turn.
    fn handle_input(&mut self, input: Input, state: &mut DriverState) {
        match input {
            Input::Peer(mut messages) => {
                self.fitness.drop_unwritable(&mut messages);
                self.withhold_acknowledgements(&mut messages, state);
                state.silence = Some(Duration::ZERO);
                self.outbox.peers_waiting.fetch_sub(1, Ordering::Relaxed);
                messages.into_iter().for_each(|m| self.replica.step(m));
            }
            Input::Durable(number) => {
                self.replica.on_durable(number);
                if let Some(install) = state.install.take_if(|install| install.write_number <= number) {
                    let _ = self.applier.send(Work::Install(install.snapshot));
                }
            }
            Input::SnapshotWritten(name, conf) => self.compact(&name, conf),
            Input::Applied(index) => {
                self.replica.on_applied(index);
                state.record_applied(index);
            }
            Input::Installed(index, log_ms) => {
                self.replica.on_installed(index, log_ms);
                state.record_applied(index);
            }
            Input::Unreachable(raft_id) => self.replica.on_unreachable(raft_id),
            Input::Refused(raft_id) => {
                // If that member was the leader, an early election follows. Only a fit node campaigns early.
                let fit_to_lead = state.trouble == Trouble::default() && !state.condition.diverged;
                self.replica.on_connection_refused(raft_id, fit_to_lead);
            }
            Input::Compare(raft_id, entry) => {
                self.transport.set_compared(raft_id, entry, self.replica.is_fork(entry))
            }
            Input::Pulse(raft_id, pulse) => self.handle_pulse(raft_id, pulse, state),
            Input::Propose(command, waiter, trace, conditions) => {
                state.unproposed.push(Proposal { command, waiter, since: Instant::now(), trace, conditions });
            }
            Input::ChangeMembers { change, looked_at, conditions, waiter } => {
                match self.check_order(conditions) {
                    Ok(()) => self.change_members(&change, looked_at, waiter, state),
                    Err(late) => drop(waiter.send(Err(late))),
                }
            }
            Input::Read(reader) => {
                let tag = state.new_tag();
                state.reads.insert(tag, reader);
                self.replica.read(tag);
            }
            Input::Transfer(to, reply) => {
                let _ = reply.send(self.transfer(to, state));
            }
            Input::Stop => state.stop = true,
        }
    }

    /// Runs the ticks that fell due since the last turn, and the periodic checks. Returns when the next tick is due.
    fn tick(&mut self, state: &mut DriverState, mut next_tick: Instant) -> Instant {
        let now = Instant::now();
        let mut due = 0;
        while next_tick <= now {
            next_tick += TICK;
            due += 1;
        }

        if due > 0 {
            // The transport's clock leaves out pauses of this process, which it detects as a long gap between two
            // readings. So it must be read regularly, although the value is not needed here.
            self.transport.now_ms();
            self.replica.catch_up(due);
            state.sets = self.replica.voter_sets();
            self.compare_log_ends(state);
            self.explain_damage(state);
            self.check_fitness(state);
            self.check_self(due, state);
            self.compact_released_entries(state);
        }
        next_tick
    }

    /// Packs the clients' unproposed commands into one entry, and proposes it.
    fn propose(&mut self, state: &mut DriverState) {
        let mut proposals = self.take_valid_proposals(state);
        let Some(since) = proposals.first().map(|first| first.since) else { return };
        let PackedEntry { commands, traced_commands, context } = self.pack_entry(&mut proposals);
        let tag = state.new_tag();

        // Named leases and time limits run by the entries' `mono_ms`. The transport's clock stops while this process is
        // frozen, so that they don't run out for clients that could not reach this node.
        let mono_ms = self.transport.now_ms();
        let wall_ms = self.wall_ms_for_entry(&commands);

        match self.replica.propose_with(&commands, context, mono_ms, wall_ms, tag) {
            Ok(()) => {
                let waiters: Vec<Waiter> = proposals.into_iter().map(|p| p.waiter).collect();
                self.telemetry.entry_commands(waiters.len() as u64);

                let index = self.replica.status().last;
                let now = Instant::now();
                let write = ProposedWrite::new(index, since, now, traced_commands.firsts().next());
                state.proposals.insert(tag, (waiters, write));
                if !traced_commands.is_empty() {
                    state.traced.proposed(index, traced_commands, since);
                }
                state.gather_until = now + GATHER_TIME;
            }
            // Leadership is being transferred, or too much is in flight. Each command goes back into its proposal, and
            // is proposed again in the next turn.
            Err(ProposeRefused::Busy) if since.elapsed() < MAX_WAIT_FOR_TRANSFER => {
                let again = commands.into_iter().zip(proposals);
                state.unproposed.extend(again.map(|(command, proposal)| Proposal { command, ..proposal }));
            }
            Err(refused) => {
                let error = NodeError::from(refused);
                self.telemetry.proposals_ended(ProposalOutcome::Dropped, proposals.len());
                proposals.into_iter().for_each(|p| drop(p.waiter.send(Err(error.clone()))));
            }
        }
    }

    /// Sends a new commit index to the followers, once no entry has taken it along for [`COMMIT_RIDE_WAIT`].
    fn announce_commit_if_due(&mut self, state: &mut DriverState) {
        if !self.replica.has_unannounced_commit() {
            state.announce_at = None;
            return;
        }

        let now = Instant::now();
        if *state.announce_at.get_or_insert(now + COMMIT_RIDE_WAIT) <= now {
            self.replica.announce_commit();
            state.announce_at = None;
        }
    }

    /// Takes all unproposed commands. Those whose order has expired, or is for another term, get an error instead.
    fn take_valid_proposals(&self, state: &mut DriverState) -> Vec<Proposal> {
        let mut proposals = Vec::with_capacity(state.unproposed.len());
        for proposal in state.unproposed.drain(..) {
            match self.check_order(proposal.conditions) {
                Ok(()) => proposals.push(proposal),
                Err(late) => drop(proposal.waiter.send(Err(late))),
            }
        }
        proposals
    }

    /// Moves the commands out of `proposals` into one entry. The entry's context refers to a command by its position.
    fn pack_entry(&self, proposals: &mut [Proposal]) -> PackedEntry {
        let mut commands = Vec::with_capacity(proposals.len());
        let mut traced_commands = Places::default();
        let mut order_keys = Vec::new();
        for (position, proposal) in proposals.iter_mut().enumerate() {
            if let Some(trace) = proposal.trace {
                traced_commands.push(position, trace);
            }
            if let Some(conditions) = proposal.conditions {
                order_keys.push((position as u32, conditions.key));
            }
            commands.push(std::mem::take(&mut proposal.command));
        }

        let context = join_context(&order_keys, traced_commands.encode(self.raft_id));
        PackedEntry { commands, traced_commands, context }
    }

    /// The wall-clock time for an entry with these commands. It is this node's time, unless a command revokes a token.
    ///
    /// Such a command also removes earlier revocations whose tokens have expired, judged by the entry's time. If only
    /// this node's clock were ahead, it would remove them too early, and the tokens would be valid again. So the time
    /// of such an entry is capped at the median of the nodes' clocks.
    fn wall_ms_for_entry(&self, commands: &[Vec<u8>]) -> i64 {
        let own_ms = jiff::Timestamp::now().as_millisecond();
        if !commands.iter().any(|command| Command::is_revocation(command)) {
            return own_ms;
        }

        let mut clocks_ms = Vec::from_iter(self.transport.peer_clocks_ms().into_values().chain([own_ms]));
        clocks_ms.sort_unstable();
        let median_ms = clocks_ms[(clocks_ms.len() - 1) / 2];
        own_ms.min(median_ms)
    }

    /// Checks an order at the last moment: it may have waited in the inbox while this process was frozen.
    fn check_order(&self, conditions: Option<OrderConditions>) -> Result<(), NodeError> {
        conditions.map_or(Ok(()), |conditions| conditions.check(self.replica.status().term))
    }

    /// Proposes a change of the membership. `looked_at` is the applied index at which the caller read the members.
    fn change_members(
        &mut self,
        change: &MemberChange,
        looked_at: u64,
        waiter: Waiter,
        state: &mut DriverState,
    ) {
        let tag = state.new_tag();
        match self.replica.change_members(&change.to_raft(), looked_at, tag) {
            Ok(()) => {
                let now = Instant::now();
                let write = ProposedWrite::new(self.replica.status().last, now, now, None);
                state.proposals.insert(tag, (vec![waiter], write));
            }
            Err(refused) => drop(waiter.send(Err(refused.into()))),
        }
    }

    /// Carries out a turn: passes its messages, writes and entries to their threads, and answers the waiting clients.
    fn hand_out(&mut self, turn: Turn, state: &mut DriverState) {
        if let Some((number, snapshot)) = &turn.install {
            match serde_json::from_slice(snapshot.get_data()) {
                Ok(name) => state.install = Some(PendingInstall { write_number: *number, snapshot: name }),
                // This should not happen: the transport passes a snapshot on only after parsing this name.
                Err(e) => program::passing!(error, error = %e, "a snapshot's name can't be read"),
            }
        }

        self.transport.send(turn.send);
        for write in turn.writes {
            // The writer ends only after this thread.
            let _ = self.writer.send(write);
        }

        if !turn.apply.is_empty() {
            let entries =
                turn.apply.into_iter().map(|committed| self.attach_waiters(committed, state)).collect();
            let _ = self.applier.send(Work::Apply(entries));
        }
        if turn.wants_snapshot {
            let _ = self.applier.send(Work::Snapshot(None));
        }

        // Raft replaced these membership changes with empty entries, so they had no effect.
        for tag in turn.refused {
            if let Some((waiters, _)) = state.proposals.remove(&tag) {
                fail_waiters(waiters, &NodeError::ChangePending);
            }
        }

        for (index, tags) in turn.reads {
            self.answer_reads_once_applied(index, tags, state);
        }
        turn.expired_reads.iter().for_each(|_| self.telemetry.read(ReadOutcome::Expired));
        state.answer_reads(&turn.expired_reads, Err(NodeError::NoLeader));

        // These proposals will never be committed.
        for tag in turn.lost {
            if let Some((waiters, _)) = state.proposals.remove(&tag) {
                self.telemetry.proposals_ended(ProposalOutcome::Dropped, waiters.len());
                fail_waiters(waiters, &NodeError::NotLeader);
            }
        }

        // These proposals may be committed, but this node can't find out.
        for tag in turn.unknown {
            if let Some((waiters, _)) = state.proposals.remove(&tag) {
                self.telemetry.proposals_ended(ProposalOutcome::Unknown, waiters.len());
                fail_waiters(waiters, &NodeError::UnknownOutcome);
            }
        }
    }

    /// Prepares a committed entry for the applier. If this node proposed the entry, the proposal ends here: its waiters
    /// go with the entry, and the time to commit is recorded.
    fn attach_waiters(&self, committed: Committed, state: &mut DriverState) -> ToApply {
        let Committed { entry, tag, conf } = committed;
        let Some((waiters, proposed)) = tag.and_then(|tag| state.proposals.remove(&tag)) else {
            return ToApply { entry, waiters: Vec::new(), write: None, conf };
        };

        let write = proposed.commit(self.raft_id, &state.sets.voters, Instant::now());
        self.telemetry.committed(&write);
        state.traced.committed(self.telemetry.traces(), entry.index);
        ToApply { entry, waiters, write: Some(write), conf }
    }

    /// Answers reads that Raft has confirmed at `index`. They are linearizable only once the state machine has applied
    /// that index, so until then they wait in `reads_by_index`.
    fn answer_reads_once_applied(&self, index: u64, tags: Vec<Tag>, state: &mut DriverState) {
        tags.iter().for_each(|_| self.telemetry.read(ReadOutcome::Served));
        if index <= state.applied {
            state.answer_reads(&tags, Ok(index));
        } else {
            state.reads_by_index.entry(index).or_default().extend(tags);
        }
    }

    /// Records a new snapshot in the log, and drops the entries before it that nobody needs any more.
    fn compact(&mut self, name: &SnapshotName, conf: ConfState) {
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = name.index;
        metadata.term = name.term;
        metadata.set_conf_state(conf);
        snapshot.data = serde_json::to_vec(name).unwrap_or_default().into();

        let upto = self.last_unneeded_index(name.index);
        if let Some(write) = self.replica.on_snapshot(snapshot, upto) {
            let _ = self.writer.send(write);
        }
    }

    /// Drops entries that DuckDB or a peer still needed when the snapshot was taken, and no longer needs.
    fn compact_released_entries(&mut self, state: &mut DriverState) {
        if state.compaction_checked_at.elapsed() < COMPACT_INTERVAL {
            return;
        }
        state.compaction_checked_at = Instant::now();

        let Some((compacted_index, snapshot_index)) = self.replica.compactable() else { return };
        // Some entries before the snapshot are always kept for peers that lag. There is nothing to do if only those
        // are left.
        if self.limits.last_unkept(snapshot_index) <= compacted_index {
            return;
        }

        let upto = self.last_unneeded_index(snapshot_index);
        if let Some(write) = self.replica.compact_behind_snapshot(upto) {
            let _ = self.writer.send(write);
        }
    }

    /// The last entry before a snapshot that neither DuckDB nor a peer needs.
    fn last_unneeded_index(&self, snapshot_index: u64) -> u64 {
        let fetched = (self.fetched_index)().unwrap_or(u64::MAX);
        self.limits.last_unkept(snapshot_index).min((self.store_durable)()).min(fetched)
    }

    /// Publishes the replica's status to the metrics, the traces and the rest of the node.
    fn publish(&mut self, matched: &[(u64, u64)], state: &mut DriverState) {
        let status = self.replica.status();
        for _ in state.elections..self.replica.elections() {
            self.telemetry.election();
        }
        state.elections = self.replica.elections();
        self.publisher.publish(&status, matched, self.replica.awaited(), state.lost_log.clone());
        if !state.traced.is_empty() {
            let name_of = |peer| self.publisher.name_of(peer);
            state.traced.record_acknowledgements(self.telemetry.traces(), self.raft_id, matched, name_of);
        }
    }
}

/// Answers every waiter with `error`.
fn fail_waiters(waiters: Vec<Waiter>, error: &NodeError) {
    for waiter in waiters {
        let _ = waiter.send(Err(error.clone()));
    }
}

impl DriverState {
    /// Whether clients' requests should stay in their queue at `now`, so that they share the next entry.
    fn is_gathering(&self, now: Instant) -> bool {
        !self.proposals.is_empty() && now < self.gather_until
    }

    /// Tells the proposals in flight which members have them now.
    fn note_progress(&mut self, match_indexes: &[(u64, u64)]) {
        for (_, write) in self.proposals.values_mut() {
            write.note_progress(match_indexes, Instant::now());
        }
    }

    fn new_tag(&mut self) -> Tag {
        self.next_tag += 1;
        self.next_tag
    }

    /// Records that the state machine has applied `index`, and answers the reads that waited for it.
    fn record_applied(&mut self, index: u64) {
        self.applied = index;
        while let Some(entry) = self.reads_by_index.first_entry() {
            if *entry.key() > index {
                break;
            }
            let (at, tags) = entry.remove_entry();
            self.answer_reads(&tags, Ok(at));
        }
    }

    fn answer_reads(&mut self, tags: &[Tag], answer: Result<u64, NodeError>) {
        for tag in tags {
            if let Some(reader) = self.reads.remove(tag) {
                let _ = reader.send(answer.clone());
            }
        }
    }
}
