//! The replica: one member of the Raft group, without threads, clocks or IO.
//!
//! The replica owns the `RawNode`. Its caller, a node or the simulation, feeds it ticks, messages, proposals and
//! reads. The caller then calls [`Replica::turn`], which returns the work to do: messages to send, writes to make
//! durable, entries to apply and reads to answer. The caller reports back what it has made durable or applied.
//!
//! Writes are asynchronous. A leader's messages may be sent at once, because the leader counts itself towards an
//! entry's quorum only when the entry is durable. A follower's messages are sent after the write that they
//! acknowledge ([`LogWrite::then_send`]).
//!
//! Invariants:
//! - No message that promises something (a vote, an acknowledgement) leaves before what it
//!   promises is durable.
//! - A *suspect* replica is one whose log lost its last entries. It neither votes nor campaigns until it has caught
//!   up with a leader, because a lost entry may have been committed with its help (`suspicion` has the exceptions).
//!   It still acknowledges entries that it has matched and written.
//! - A proposal's outcome is reported exactly once, even if its leader steps down. The proposal succeeds if its
//!   entry is applied here. It is *lost*, and had no effect, if an entry of a later term is committed at its index
//!   or before. Its outcome is *unknown* if a snapshot skips its index, or if this node leads again with a log that
//!   lacks the entry.

mod changes;
mod deferred;
mod failover;
#[cfg(test)]
mod fixture;
mod fork;
mod landmarks;
mod log_view;
mod proposals;
mod reads;
mod release;
mod snapshots;
mod suspicion;
mod timers;
mod transfer;

pub use changes::ConfOutcome;
pub use fork::{Fork, PeerCommit};
pub use log_view::{LogPosition, LogView, OlderEntries, RecoveredLog};
pub use release::{Release, ReleaseObstacle};
pub use suspicion::{PeerLogEnd, VoterSets};

use deferred::{DeferredCommit, UnsyncedWrite};
use failover::CampaignSlots;
use proposals::last_log_ms;
use raft::eraftpb::{Entry, HardState, Message, MessageType, Snapshot};
use raft::{Config, RawNode, ReadOnlyOption, Ready, StateRole};
use reads::PendingRead;
use release::Releases;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use suspicion::Suspicion;

/// Identifies a proposal or read to the caller that waits for it.
pub type Tag = u64;

/// The replica's timers and bounds.
#[derive(Debug, Clone)]
pub struct ReplicaConfig {
    /// Raft id of this member.
    pub raft_id: u64,
    /// Unique to this start of the process. Read requests carry it, so that an answer to an earlier process is ignored.
    pub boot_nonce: u64,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: usize,
    /// Shortest election timeout, in ticks.
    pub election_ticks_min: usize,
    /// Longest election timeout, in ticks.
    pub election_ticks_max: usize,
    /// Index up to which the machine is applied already.
    pub applied: u64,
    /// The machine's log time at that index.
    pub applied_log_ms: u64,
    /// Bytes of the log's tail kept in memory.
    pub cache_limit_bytes: u64,
    /// Bytes of proposals that may be in flight; beyond it they are dropped.
    pub max_uncommitted_bytes: u64,
    /// Whether the log lost its end at the last crash.
    pub suspect: bool,
    /// Seed of the election timeouts.
    pub seed: u64,
}

/// Something to be made durable, in the order of `number`.
#[derive(Debug, Clone, Default)]
pub struct LogWrite {
    /// Report this to [`Replica::on_durable`].
    pub number: u64,
    /// Term, vote and commit, if they changed.
    pub hard_state: Option<HardState>,
    /// Entries to append; they replace any at the same indexes.
    pub entries: Vec<Entry>,
    /// Messages that may leave once this, and all before it, is durable.
    pub then_send: Vec<Message>,
    /// A snapshot that replaces the whole log. `entries` follow it.
    pub install: Option<Snapshot>,
    /// A snapshot, and the point up to which entries may be deleted because the snapshot covers them.
    pub compact: Option<(Snapshot, LogPosition)>,
    /// False if losing the write is harmless: either only the commit index moved, or the write is empty and exists
    /// only so that its messages wait for earlier writes.
    pub must_sync: bool,
}

/// A committed entry, and who waits for it.
#[derive(Debug, Clone)]
pub struct Committed {
    pub entry: Entry,
    /// Who waits for the entry's commands, if this replica proposed it.
    pub tag: Option<Tag>,
    /// The result, if the entry is a membership change. It is also `None` for a change that can't be decoded, at
    /// which the node must stop.
    pub conf: Option<ConfOutcome>,
}

/// The work that the caller of [`Replica::turn`] has to do.
#[derive(Debug, Default)]
pub struct Turn {
    /// Messages that may be sent at once.
    pub send: Vec<Message>,
    /// The writes to make durable, in this order. Each carries the messages that must wait for it.
    pub writes: Vec<LogWrite>,
    /// The number of a write, and a snapshot that must replace the state machine once that write is durable. The
    /// entries in `apply`, and those of later turns, must wait until the snapshot is installed.
    pub install: Option<(u64, Snapshot)>,
    /// Apply in this order.
    pub apply: Vec<Committed>,
    /// Reads that may be answered once this index is applied.
    pub reads: Vec<(u64, Vec<Tag>)>,
    /// Reads whose time ran out.
    pub expired_reads: Vec<Tag>,
    /// Proposals whose outcome this replica can no longer learn.
    pub unknown: Vec<Tag>,
    /// Proposals that were never committed and never will be: nothing was done.
    pub lost: Vec<Tag>,
    /// Membership changes that Raft replaced with an empty entry. They had no effect.
    pub refused: Vec<Tag>,
    /// Whether a peer needs a newer snapshot, for example because it joined after the last one. The caller must
    /// take a snapshot and report it with [`Replica::on_snapshot`].
    pub wants_snapshot: bool,
}

/// Why a proposal was not taken. Nothing was done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProposeRefused {
    /// This replica does not lead.
    NotLeader,
    /// Too much is in flight, or leadership is being handed over.
    Busy,
    /// A change of the membership is under way; only one at a time is taken.
    ChangePending,
    /// The change makes no sense with the present members.
    Impossible(String),
    /// No member is ready to take over leadership, for this reason.
    NoSuccessor(String),
}

/// Whether the replica is a voter, a learner or not a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// A voter, including an outgoing voter of a joint configuration.
    Voter,
    /// It follows without a vote.
    Learner,
    /// It is not a member by its own log: not yet, or no longer.
    None,
}

/// The replica's role, term and log positions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub role: StateRole,
    /// Whether it is a voter, a learner or not a member.
    pub place: Place,
    /// True until the entries that the log lost from its end have been recovered.
    pub suspect: bool,
    /// Raft id of the leader, 0 without one.
    pub leader: u64,
    /// True once this leader has applied an entry of its own term.
    pub leader_ready: bool,
    pub term: u64,
    pub commit: u64,
    /// First index of the log.
    pub first: u64,
    /// Last index of the log.
    pub last: u64,
    /// Index of the newest snapshot, 0 without one.
    pub snapshot: u64,
}

/// One member of the Raft group.
pub struct Replica<O: OlderEntries> {
    /// The raft-rs node.
    raw: RawNode<LogView<O>>,
    config: ReplicaConfig,
    /// The last index that the state machine has applied.
    applied: u64,
    /// This replica's unresolved proposals in log order: each entry's index, term and hash, and who waits for it.
    proposals: VecDeque<(landmarks::Landmark, Tag)>,
    /// The proposals that change the membership.
    changes: BTreeSet<Tag>,
    /// The index of the membership change or snapshot from which the current voters and learners come.
    sets_index: u64,
    /// Collected for [`Turn::refused`].
    refused: Vec<Tag>,
    /// Reads that have not been sent to Raft yet.
    new_reads: Vec<Tag>,
    /// For each peer that was sent a snapshot and has not answered: the ticks since then, or since the peer last
    /// reported that it is fetching the snapshot.
    snapshots_sent: BTreeMap<u64, u32>,
    /// Read requests that Raft has not answered yet, by the counter in their context.
    reads: BTreeMap<u64, PendingRead>,
    /// The counter for the next read request.
    next_read: u64,
    /// The newest log time seen in any entry.
    last_log_ms: u64,
    /// The (log time, monotonic ms) at this leader's first proposal. Later log times are measured from there.
    lead_since: Option<(u64, u64)>,
    /// The progress of the recovery, while this replica is suspect.
    suspect: Option<Suspicion>,
    /// While this replica is suspect: the voters that have not yet reported where their logs end.
    awaited: Vec<u64>,
    /// The index of a snapshot that has replaced the log but not yet the state machine. The replica must not
    /// campaign meanwhile, because raft-rs would look for entries that are gone, and panic.
    installing: Option<u64>,
    /// Ticks since a leader was heard, while this replica's own timer is paused.
    silent_ticks: usize,
    /// Collected for [`Turn::unknown`].
    unknown: Vec<Tag>,
    /// Collected for [`Turn::lost`].
    lost: Vec<Tag>,
    /// Collected for [`Turn::expired_reads`].
    expired: Vec<Tag>,
    /// Writes handed out and not reported durable.
    unsynced: VecDeque<UnsyncedWrite>,
    /// The term that the disk has.
    durable_term: u64,
    /// A commit index that the disk does not have yet.
    deferred: Option<DeferredCommit>,
    /// The commit index that this replica last sent to all peers, as their leader.
    announced_commit: u64,
    /// The number of elections that this replica has started.
    elections: u64,
    /// Ticks since the start.
    ticks: u64,
    /// The tick of each member's last message.
    heard: BTreeMap<u64, u64>,
    /// The term and tick at which this leader last told a member to take over (`MsgTimeoutNow`).
    told_to_lead: Option<(u64, u64)>,
    /// What is known of damaged logs.
    releases: Releases,
    /// The peers whose logs contradict this one.
    disputes: fork::Disputes,
    /// The state of the random generator for election timeouts.
    random: u64,
    /// The term and role for which the current election timeout was drawn.
    drawn_for: (u64, StateRole),
    /// The election timeout that was drawn at random, before `timers` stretches it by a factor.
    drawn_ticks: usize,
    /// The factor by which the election timeouts are stretched.
    timer_factor: usize,
    /// Terms that this replica has entered since it last knew a leader.
    leaderless_terms: u32,
    /// Whether this replica campaigns later than the others.
    avoids_leadership: bool,
    /// When this replica campaigns, during a failover after the leader's process has exited.
    campaign_slots: Option<CampaignSlots>,
}

impl<O: OlderEntries> Replica<O> {
    /// Starts a replica from the state that was recovered from disk.
    ///
    /// The hard state's commit index is raised to `config.applied`: what was applied was
    /// committed, but the commit index may not have been durable when the process ended.
    pub fn new(config: ReplicaConfig, recovered: RecoveredLog, older: O) -> Result<Self, String> {
        Replica::with_logger(config, recovered, older, &slog::Logger::root(slog::Discard, slog::o!()))
    }

    /// As [`Replica::new`]; the Raft library writes its lines to `logger`.
    pub fn with_logger(
        config: ReplicaConfig,
        mut recovered: RecoveredLog,
        older: O,
        logger: &slog::Logger,
    ) -> Result<Self, String> {
        let config = timers::spread(config);
        if config.applied > recovered.last.index {
            return Err(format!(
                "the machine has applied index {}, but the log ends at {}: entries are missing",
                config.applied, recovered.last.index
            ));
        }

        if recovered.hard_state.commit > recovered.last.index {
            // This happens only if the log lost its last entries. They were committed, so a leader will send them
            // again.
            recovered.hard_state.commit = recovered.last.index;
        }
        recovered.hard_state.commit = recovered.hard_state.commit.max(config.applied);

        let last_log_ms = last_log_ms(&older, recovered.last.index).max(config.applied_log_ms);
        let view = LogView::new(recovered, older, config.cache_limit_bytes);
        let raw = RawNode::new(&raft_config(&config), view, logger)
            .map_err(|e| format!("can't start Raft: {e}"))?;
        let suspect = config.suspect.then(|| Suspicion::in_term(raw.raft.term));

        let mut replica = Replica {
            durable_term: raw.raft.term,
            raw,
            applied: config.applied,
            proposals: VecDeque::new(),
            changes: BTreeSet::new(),
            sets_index: config.applied,
            refused: Vec::new(),
            new_reads: Vec::new(),
            snapshots_sent: BTreeMap::new(),
            reads: BTreeMap::new(),
            next_read: 0,
            last_log_ms,
            lead_since: None,
            suspect,
            awaited: Vec::new(),
            installing: None,
            silent_ticks: 0,
            unknown: Vec::new(),
            lost: Vec::new(),
            expired: Vec::new(),
            unsynced: VecDeque::new(),
            deferred: None,
            announced_commit: 0,
            elections: 0,
            ticks: 0,
            heard: BTreeMap::new(),
            told_to_lead: None,
            releases: Releases::default(),
            disputes: fork::Disputes::default(),
            random: config.seed,
            // No real term has this number, so the call of `draw_timeout` below draws the first timeout.
            drawn_for: (u64::MAX, StateRole::Follower),
            drawn_ticks: 0,
            timer_factor: 1,
            leaderless_terms: 0,
            avoids_leadership: false,
            campaign_slots: None,
            config,
        };
        replica.draw_timeout();
        Ok(replica)
    }

    /// One tick of the timers.
    pub fn tick(&mut self) {
        self.ticks += 1;
        let term_before = self.raw.raft.term;
        // A follower's Raft tick only drives its election timer, so a replica that may not campaign skips it.
        if self.may_campaign() {
            self.tick_raft();
        } else {
            self.forget_silent_leader();
        }
        self.draw_timeout();
        self.count_election(term_before);
        self.campaign_in_turn();
        self.age_reads();
        self.age_snapshots();
        self.leave_joint_if_due();
        self.tick_release();
        self.age_disputes();
    }

    /// Runs the `due` ticks that have passed since the last turn, but at most one heartbeat interval of them. After
    /// its own stall, a replica can't tell how long the others were silent. With this limit, a leader sends a
    /// heartbeat at once, and a follower gives its leader time to reach it.
    pub fn catch_up(&mut self, due: usize) {
        (0..due.min(self.config.heartbeat_ticks)).for_each(|_| self.tick());
    }

    /// Starts an election at once; a cluster of one need not wait.
    pub fn campaign(&mut self) {
        if self.may_campaign() {
            let term_before = self.raw.raft.term;
            let _ = self.raw.campaign();
            self.draw_timeout();
            self.count_election(term_before);
        }
    }

    /// Counts an election if this replica has entered a term after `term_before` as a candidate. It may be the
    /// leader already, if it is the only voter.
    fn count_election(&mut self, term_before: u64) {
        let is_candidate_or_leader = matches!(self.raw.raft.state, StateRole::Candidate | StateRole::Leader);
        if is_candidate_or_leader && self.raw.raft.term != term_before {
            self.elections += 1;
        }
    }

    /// Takes a peer's message.
    pub fn step(&mut self, mut message: Message) {
        if self.crosses_fork(&message) {
            return;
        }
        if message.get_msg_type() == MessageType::MsgHeartbeat {
            message.commit = self.safe_commit_index(&message);
        }
        if self.must_drop(&message) {
            return;
        }

        // Only these messages show that the leader still leads. One that stepped down may send vote requests.
        let leads = matches!(
            message.get_msg_type(),
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
        );
        if leads && message.from == self.raw.raft.leader_id {
            self.silent_ticks = 0;
        }
        self.note_heard(message.from);
        if message.get_msg_type() == MessageType::MsgRequestPreVote {
            self.give_way_to(&message);
        }

        // Whether an append matches a suspect's log must be checked before Raft changes that log.
        let verified = if self.is_suspect() { self.verified_by(&message) } else { None };
        let asked_to_lead = message.get_msg_type() == MessageType::MsgTimeoutNow;
        let term_before = self.raw.raft.term;
        // Refusals (an unknown sender, a stale term) are Raft's own business.
        let _ = self.raw.step(message);
        if let Some(verified) = verified {
            self.note_verified(verified);
        }
        self.draw_timeout();

        // The message may have completed a pre-vote and so begun an election. A leadership transfer is not counted.
        if !asked_to_lead {
            self.count_election(term_before);
        }
    }

    /// Returns the heartbeat's commit index, lowered to what this replica can safely commit. The leader may not know
    /// yet that this log lost its end.
    fn safe_commit_index(&self, heartbeat: &Message) -> u64 {
        // An index beyond the log would make raft-rs panic.
        let log = &self.raw.raft.raft_log;
        let within_log = heartbeat.commit.min(log.last_index());
        if !self.is_suspect() {
            return within_log;
        }

        // A suspect's log may end with entries that the leader does not have. So a suspect commits only *verified*
        // entries, which an append from this leader has matched. The leader of a new term has matched none yet.
        let is_new_term = heartbeat.term > self.raw.raft.term;
        let verified_index = if is_new_term { log.committed } else { self.verified_index() };
        within_log.min(verified_index)
    }

    /// Whether it would be unsafe to pass this message to Raft.
    fn must_drop(&self, message: &Message) -> bool {
        // `MsgTimeoutNow` tells this replica to take over leadership.
        let may_lead = || self.installing.is_none() && !self.is_damaged() && !self.would_win_unpersisted();
        if message.get_msg_type() == MessageType::MsgTimeoutNow && !may_lead() {
            return true;
        }
        // Only a leader accepts a peer's read request. raft-rs would forward it under the original sender's id, and
        // the leader would then close the connection. Dropping it is safe, because the sender repeats it.
        if message.get_msg_type() == MessageType::MsgReadIndex && self.raw.raft.state != StateRole::Leader {
            return true;
        }
        // Drop an append whose preceding entry has term 0, which means that the sender could not read that entry.
        // raft-rs reports term 0 for every index beyond the log's end, so the append would wrongly match there.
        if message.get_msg_type() == MessageType::MsgAppend && message.index > 0 && message.log_term == 0 {
            return true;
        }

        // A suspect never takes over, and votes only for a candidate that has the entries which it lost.
        if let Some(suspicion) = self.suspect {
            match message.get_msg_type() {
                MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                    let candidate = LogPosition { index: message.index, term: message.log_term };
                    if !suspicion.may_elect(candidate) {
                        return true;
                    }
                }
                MessageType::MsgTimeoutNow => return true,
                _ => {}
            }
        }
        false
    }

    /// The write of this number, and all before it, are durable.
    pub fn on_durable(&mut self, number: u64) {
        let mut durable_number = number;
        let mut durable_index = None;
        // An empty write is durable as soon as the writes before it are.
        while let Some(write) = self.unsynced.pop_front_if(|w| w.number <= durable_number || w.is_empty) {
            durable_number = durable_number.max(write.number);
            self.durable_term = write.term;
            // The disk turns to the next write, so the time after which that write counts as stalled starts here.
            if let Some(next) = self.unsynced.front_mut() {
                next.since_tick = self.ticks;
            }
            let has_entries = write.last > 0;
            if has_entries {
                durable_index = Some(write.last);
            }
        }
        if let Some(index) = durable_index {
            self.raw.mut_store().set_durable(index);
        }
        self.raw.on_persist_ready(durable_number);
        self.clear_suspicion();
    }

    /// Reports that a snapshot with the log time `log_ms` has replaced the machine. Its entries are not in this
    /// log, so this is the only way for a future leader to learn from which time to continue.
    pub fn on_installed(&mut self, index: u64, log_ms: u64) {
        self.last_log_ms = self.last_log_ms.max(log_ms);
        self.on_applied(index);
    }

    /// The machine has applied up to `index`.
    pub fn on_applied(&mut self, index: u64) {
        self.installing.take_if(|snapshot| *snapshot <= index);
        if index > self.applied {
            self.applied = index;
            self.raw.advance_apply_to(index);
        }
        self.raw.mut_store().trim(index);
    }

    /// A message to this member could not be sent.
    pub fn on_unreachable(&mut self, raft_id: u64) {
        self.raw.report_unreachable(raft_id);
    }

    /// (member, matched index) of every member, as the leader knows them; empty elsewhere.
    pub fn progress(&self) -> Vec<(u64, u64)> {
        if self.raw.raft.state != StateRole::Leader {
            return Vec::new();
        }
        self.raw.raft.prs().iter().map(|(id, p)| (*id, p.matched)).collect()
    }

    /// Role, term and indexes.
    pub fn status(&self) -> ReplicaStatus {
        let raft = &self.raw.raft;
        let (first, _) = self.raw.store().bounds();
        let leading = raft.state == StateRole::Leader;
        let applied_term = if leading { raft.raft_log.term(self.applied).unwrap_or(0) } else { 0 };
        ReplicaStatus {
            role: raft.state,
            place: self.place(),
            suspect: self.suspect.is_some(),
            leader: raft.leader_id,
            leader_ready: leading && applied_term == raft.term,
            term: raft.term,
            commit: raft.raft_log.committed,
            first,
            last: raft.raft_log.last_index(),
            snapshot: self.raw.store().snapshot_index(),
        }
    }

    /// Index and term of the last entry known to be committed, for peers. It may read the log on disk, so it is
    /// kept out of [`Replica::status`], which is called several times per turn.
    pub fn committed(&self) -> LogPosition {
        let log = &self.raw.raft.raft_log;
        LogPosition { index: log.committed, term: log.term(log.committed).unwrap_or(0) }
    }

    /// Index and term of the log's durable end, for handshakes and comparison.
    pub fn log_end(&self) -> LogPosition {
        self.raw.store().last()
    }

    /// The number of elections that this replica has started, not counting leadership transfers.
    pub fn elections(&self) -> u64 {
        self.elections
    }

    /// Everything that is to be done now.
    pub fn turn(&mut self) -> Turn {
        self.issue_reads();
        let mut turn = Turn::default();
        while self.raw.has_ready() {
            self.handle_next_ready(&mut turn);
        }
        turn.writes.extend(self.deferred_write_if_due());
        turn.unknown.append(&mut self.unknown);
        turn.lost.append(&mut self.lost);
        turn.expired_reads.append(&mut self.expired);
        turn.refused.append(&mut self.refused);
        turn.wants_snapshot = self.raw.store().take_snapshot_wanted();
        turn
    }

    /// Takes one `Ready` from raft-rs, and adds its messages, reads, writes and committed entries to `turn`.
    fn handle_next_ready(&mut self, turn: &mut Turn) {
        let mut ready = self.raw.ready();

        // A leader's messages wait for no write.
        let mut messages = ready.take_messages();
        messages.iter_mut().for_each(|message| self.add_previous_hash(message));
        self.note_told_to_lead(&messages);
        turn.send.extend(messages);

        // A replica that has stopped leading must measure log time afresh when it leads again.
        if ready.ss().is_some_and(|soft_state| soft_state.raft_state != StateRole::Leader) {
            self.lead_since = None;
        }

        for read in ready.take_read_states() {
            if let Some(counter) = self.counter_of(&read.request_ctx)
                && let Some(pending) = self.reads.remove(&counter)
            {
                turn.reads.push((read.index, pending.tags));
            }
        }

        let write = self.stage_write(&mut ready);
        if let Some(snapshot) = &write.install {
            turn.install = Some((write.number, snapshot.clone()));
        }

        let committed = ready.take_committed_entries();
        self.raw.advance_append_async(ready);
        for entry in committed {
            let tag = self.resolve_proposals(&entry);
            let conf = self.apply_if_membership_change(&entry);
            turn.apply.push(Committed { entry, tag, conf });
        }

        if let Some(first) = write.entries.first() {
            // These entries may replace those of older writes, whose completion must not mark them as durable.
            self.unsynced.iter_mut().for_each(|older| older.last = older.last.min(first.index - 1));
        }
        self.hand_out(write, turn);
    }

    /// Puts the snapshot, hard state and entries of `ready` into the [`LogView`], where Raft can read them at once.
    /// Returns the write that makes them durable.
    fn stage_write(&mut self, ready: &mut Ready) -> LogWrite {
        let mut install = None;
        let snapshot = ready.snapshot();
        if !snapshot.is_empty() {
            let index = snapshot.get_metadata().index;
            self.installing = Some(index);
            self.sets_index = index;
            self.raw.mut_store().install(snapshot);
            install = Some(snapshot.clone());
        }

        let hard_state = ready.hs().cloned();
        if let Some(hard_state) = &hard_state {
            self.raw.mut_store().set_hard_state(hard_state.clone());
        }

        let entries = ready.take_entries();
        self.raw.mut_store().append(&entries);
        // A leader has already noted the log time of its own entries, when it proposed them.
        if self.raw.raft.state != StateRole::Leader {
            self.note_log_time(&entries);
        }

        LogWrite {
            number: ready.number(),
            hard_state,
            entries,
            then_send: ready.take_persisted_messages(),
            install,
            compact: None,
            must_sync: ready.must_sync(),
        }
    }
}

fn raft_config(config: &ReplicaConfig) -> Config {
    Config {
        id: config.raft_id,
        election_tick: config.election_ticks_min,
        min_election_tick: config.election_ticks_min,
        max_election_tick: config.election_ticks_max * timers::MAX_STRETCH,
        heartbeat_tick: config.heartbeat_ticks,
        applied: config.applied,
        max_size_per_msg: 1024 * 1024,
        max_inflight_msgs: 256,
        check_quorum: true,
        pre_vote: true,
        read_only_option: ReadOnlyOption::Safe,
        // With batching, raft-rs 0.7 adds entries to an unsent empty append that has a different index, and the
        // peer then stores them at that wrong index. Each entry already packs many commands, so batching would gain
        // little.
        batch_append: false,
        // The caller decides when a commit index is worth a message of its own (`Replica::announce_commit`).
        skip_bcast_commit: true,
        max_uncommitted_size: config.max_uncommitted_bytes,
        max_committed_size_per_ready: 8 * 1024 * 1024,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::fixture::{config, replica, voters};
    use super::*;

    #[test]
    fn a_follower_that_was_stopped_itself_gives_its_leader_time_to_be_heard() {
        let recovered = RecoveredLog { conf_state: voters(&[1, 2, 3]), ..RecoveredLog::default() };
        let mut replica = replica(config(2), Vec::new(), recovered);
        replica.catch_up(2_500);
        assert!(replica.turn().send.is_empty(), "it asks for no votes");
        (0..20).for_each(|_| replica.catch_up(1));
        assert!(!replica.turn().send.is_empty(), "now the leader was silent");
    }
}
