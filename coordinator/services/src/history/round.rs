//! One round of completing the history: migrate, copy from peers, read what was set aside, count, and report what
//! is still missing.
//!
//! Terms:
//! - A task is *absent* if it is neither in memory nor in the database.
//! - An absent task is *waived* if its absence is known and accepted, and *missing* if it ought to be there.
//! - A history is *whole* if no task is missing, and *wanted* while tasks may be missing.
//! - A database is *set aside* when the node moves it into quarantine. Its rows may still be readable.
//! - The store's *coverage* records which tasks are waived or deleted, and which sources are still to be read. Its
//!   `gap_after` is the log index after which rows may be lacking.

mod older_copies;

use super::fetch::{Fetch, Offer, wait};
use super::{HistoryError, HistoryKeeper, Summary, census, name_of};
use crate::integrity::Part;
use api::history::{HistoryState, HistoryStatus};
use coordinator_node::operations::Operation;
use coordinator_store::{Bookmark, Coverage, Ranges, Store, StoreError};
use program::condition::Reason;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How long a copy may stand still before it counts as blocked.
const PATIENCE: Duration = Duration::from_secs(30);
/// The pause while the history is incomplete. After failures it doubles, up to [`PATIENCE`].
const SHORT_PAUSE: Duration = Duration::from_millis(500);
/// The pause between rounds while peers may still supply waived tasks, or have yet to be upgraded.
const WATCHING_PAUSE: Duration = Duration::from_secs(5);
/// The pause between rounds while there is nothing to wait for.
const SETTLED_PAUSE: Duration = Duration::from_secs(3600);
/// After this many failed rounds in a row, a round skips a database file that it can't read.
const MAX_READS: u32 = 4;

/// Another member, and what it can send.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Peer {
    node_id: String,
    address: String,
    offer: Offer,
}

/// What the outcome of a round depends on.
#[derive(Clone, PartialEq, Eq)]
struct Inputs {
    peers: Vec<Peer>,
    /// Whether this node had caught up with a leader.
    is_caught_up: bool,
    /// The task number up to which retention had deleted; 0 if the history was complete.
    pruned_through: u64,
}

/// What one round leaves for the next.
#[derive(Default)]
pub(super) struct RoundMemory {
    /// The inputs of the last round that finished its work. While the inputs stay the same, later rounds don't compare
    /// the history with the peers again.
    settled_with: Option<Inputs>,
    /// When the incomplete history stopped gaining rows.
    stalled_since: Option<Instant>,
    /// Rounds in a row in which something failed.
    failures: u32,
}

impl RoundMemory {
    /// Makes the next round compare and count, even if no peer has changed.
    pub(super) fn force_comparison(&mut self) {
        self.settled_with = None;
    }
}

/// What one round has learned from the peers.
#[derive(Default)]
struct PeerResults {
    /// A peer with a complete history was copied to its end.
    has_whole_copy: bool,
    /// The highest task number that a peer's retention has deleted. Only peers that keep at least as much history as
    /// this node count.
    pruned_through: u64,
    /// The tasks that any peer has waived.
    waived: Ranges,
    /// One reason for each peer that may have more rows, but could not supply them.
    obstacles: Vec<String>,
    /// Whether a transfer from any peer failed.
    has_failed: bool,
}

impl PeerResults {
    /// Records which tasks a peer has deleted or given up. Its deletions count only if it retains at least as many
    /// days and rows as this node.
    fn note(&mut self, peer: &Summary, (days, rows): (u64, u64)) {
        let (peer_days, peer_rows) = peer.retention;
        if peer_days >= days && peer_rows >= rows {
            self.pruned_through = self.pruned_through.max(peer.pruned_through);
        }
        self.waived = self.waived.union(&peer.waived);
    }
}

/// One round while it runs.
pub(super) struct Round<'a> {
    keeper: &'a HistoryKeeper,
    store: &'a Store,
    memory: &'a mut RoundMemory,
    stop: CancellationToken,
    /// The store's generation at the start of the round. If it changes, the round's work is void.
    generation: u64,
    /// Shows the round's progress to operators. It begins when the first rows are copied.
    operation: Option<Operation>,
    /// The tasks that are absent, the waived ones included.
    absent: Ranges,
}

impl<'a> Round<'a> {
    pub(super) fn new(
        keeper: &'a HistoryKeeper,
        memory: &'a mut RoundMemory,
        stop: CancellationToken,
    ) -> Self {
        let store = &*keeper.store;
        let absent = Ranges::default();
        Round { keeper, store, memory, stop, generation: store.generation(), operation: None, absent }
    }

    /// Blocks the calling thread. Returns the pause before the next round.
    pub(super) fn run(mut self) -> Duration {
        let failing = Reason::CannotTidy.about("history");
        let error = match self.migrate().and_then(|()| self.complete()) {
            Ok(pause) => {
                failing.clear();
                return pause;
            }
            Err(StoreError::Interrupted) => return SHORT_PAUSE,
            Err(error) => error,
        };

        failing.recur(
            4 * PATIENCE,
            format!("can't complete or compare the history; retrying: {error}"),
            "Fix what the error names.",
        );
        if self.store.history_may_be_incomplete() {
            let lacks_space = matches!(error, StoreError::NoSpace { .. }) || error.is_blocked();
            let remedy = if lacks_space {
                "Free space on that file system, or enlarge it"
            } else {
                "Fix what the error names"
            };
            let instruction = format!("{remedy}; the copy then continues by itself.");
            let _ = self.stall(error.to_string(), instruction, lacks_space);
        }
        self.back_off()
    }

    /// Counts a failed round, and returns the pause before the next.
    fn back_off(&mut self) -> Duration {
        self.memory.failures += 1;
        PATIENCE.min(SHORT_PAUSE * 2_u32.pow(self.memory.failures.min(8)))
    }

    /// Whether reading a file has failed so often that the round continues without it. The file stays in quarantine.
    fn should_skip_file(&self, error: &StoreError) -> bool {
        use StoreError::{Behind, Busy, Interrupted, NoSpace};
        let is_temporary =
            matches!(error, Behind { .. } | Busy { .. } | Interrupted | NoSpace { .. }) || error.is_blocked();
        !is_temporary && self.memory.failures >= MAX_READS
    }

    /// Adds the missing rows, and records the history's status. Returns the pause before the next round.
    fn complete(&mut self) -> Result<Duration, StoreError> {
        let node = &self.keeper.node;
        let store = self.store;
        if node.check_own_state().is_err() || !census::can_count(node, store) {
            if store.history_may_be_incomplete() {
                let text = format!(
                    "waiting for the node to catch up with the log; it is at index {}",
                    node.applied_index()
                );
                store.update_history(
                    self.generation,
                    HistoryStatus::new(HistoryState::Filling, text),
                    |_| (),
                )?;
            }
            return Ok(Duration::ZERO);
        }

        let is_caught_up = node.view().leader.is_some() && wait(&self.stop, node.read_barrier())?.is_ok();
        // Missing tasks stop counting once retention has passed them, so its progress calls for a new comparison.
        let pruned_through =
            if store.history_may_be_incomplete() { store.coverage().pruned_through } else { 0 };
        let peers = wait(&self.stop, self.ask_peers())?;
        let inputs = Inputs { peers, is_caught_up, pruned_through };

        if self.memory.settled_with.as_ref() != Some(&inputs) {
            self.memory.force_comparison();
            let results = self.gather(&inputs.peers)?;
            self.conclude(&results, is_caught_up)?;
            if results.has_failed
                && (store.history_may_be_incomplete() || store.coverage().gap_after.is_some())
            {
                return Ok(self.back_off());
            }
            self.memory.failures = 0;
            let is_waiting = store.history().state == HistoryState::Filling;
            self.memory.settled_with = (!is_waiting).then(|| inputs.clone());
        }

        if store.history_may_be_incomplete() {
            return Ok(2 * SHORT_PAUSE);
        }
        if is_caught_up {
            self.release_older_copies(&inputs.peers)?;
        }

        let Coverage { waived, gap_after, .. } = store.coverage();
        let is_settled =
            is_caught_up && waived.is_empty() && gap_after.is_none() && store.original().is_none();
        Ok(if is_settled { SETTLED_PAUSE } else { WATCHING_PAUSE })
    }

    /// Asks the other members what they offer, and returns the best source first. A complete history ranks highest,
    /// then a peer that can send packed rows, and then a peer that is not the leader.
    async fn ask_peers(&self) -> Vec<Peer> {
        let node = &self.keeper.node;
        let mut members = node.member_standings();
        // A node that rejoins is listed twice. Keep one entry per node, and prefer the reachable entry.
        members.sort_by_key(|member| (member.node_id.clone(), !member.reachable));
        members.dedup_by_key(|member| member.node_id.clone());

        let mut peers = Vec::<Peer>::new();
        for member in members.into_iter().filter(|member| member.node_id != node.node_id()) {
            let offer = match node.transport() {
                Some(transport) if member.reachable => {
                    Offer::ask_peer(transport.http(), &member.address).await
                }
                _ => Offer::Nothing("it is not reachable".into()),
            };
            peers.push(Peer { node_id: member.node_id, address: member.address, offer });
        }

        let leader = node.view().leader;
        peers.sort_by_key(|peer| {
            (
                !peer.offer.is_whole(),
                !matches!(peer.offer, Offer::Rows(_)),
                leader.as_ref() == Some(&peer.node_id),
            )
        });
        peers
    }

    /// Adds rows from every source that may have some, and leaves the count in `absent`.
    fn gather(&mut self, peers: &[Peer]) -> Result<PeerResults, StoreError> {
        let store = self.store;
        self.recount_absent()?;
        // If the history counted as complete but tasks are missing, mark it as incomplete and start a new round.
        if !store.history_may_be_incomplete() && !store.coverage().missing(&self.absent).is_empty() {
            store.doubt_history()?;
            return Err(StoreError::Interrupted);
        }
        if store.history_may_be_incomplete() && !self.absent.is_empty() {
            self.keeper.check_room(0)?;
        }

        let mut results = PeerResults::default();
        for peer in peers {
            // Skip the remaining peers once a gap is filled. A history that had no gap is compared with every peer.
            if results.has_whole_copy && self.absent.is_empty() && store.history_may_be_incomplete() {
                break;
            }
            match self.copy_from_peer(peer, &mut results) {
                Ok(()) => {}
                Err(HistoryError::Store(error)) => return Err(error),
                Err(why) => {
                    results.has_failed = true;
                    results.obstacles.push(format!("{}: {why}", peer.node_id));
                    self.recount_absent()?;
                }
            }
        }

        // The databases that were set aside come last, because a damaged file is the least trusted source.
        for path in store.coverage().set_aside {
            if let Some(file) = store.set_aside_file(&path)
                && !(results.has_whole_copy && self.absent.is_empty())
            {
                let read = store.copy_from(&file, Bookmark::default(), &mut |mark, rows| {
                    let text = format!(
                        "read {rows} of {} rows of the database that was set aside",
                        mark.total.max(rows)
                    );
                    self.report_progress(HistoryState::Filling, text)
                });
                match read {
                    Err(error) if self.should_skip_file(&error) => {
                        program::passing!(warn, %error, "can't read the database that was set aside");
                    }
                    read => tracing::info!(
                        unreadable = read?.unreadable_rows,
                        "read the database that was set aside"
                    ),
                }
                self.recount_absent()?;
            }
            self.update_coverage(|coverage| coverage.set_aside.retain(|other| *other != path))?;
        }
        Ok(results)
    }

    /// Copies what one peer has and this node lacks, and records the outcome in `results`.
    fn copy_from_peer(&mut self, peer: &Peer, results: &mut PeerResults) -> Result<(), HistoryError> {
        let keeper = self.keeper;
        let store = self.store;
        let stop = self.stop.clone();
        let coverage = store.coverage();
        let absent_count = self.absent.count();
        let http = keeper.node.transport().ok_or(StoreError::Interrupted)?.http().clone();

        let mut tasks = 0;
        let mut rows = 0;
        let mut progress = |table: &str, added: u64| {
            if added == 0 {
                return self.check_interrupted();
            }
            if table == "results" {
                tasks += added;
            }
            rows += added;
            let text = format!(
                "copied {tasks} of {} tasks ({rows} rows) from {}",
                absent_count.max(tasks),
                peer.node_id
            );
            self.report_progress(HistoryState::Filling, text)
        };

        let mut fetch = Fetch { store, http, address: &peer.address, stop: &stop, progress: &mut progress };
        match (&peer.offer, coverage.gap_after) {
            (Offer::Nothing(why), _) => results.obstacles.push(format!("{}: {why}", peer.node_id)),
            (Offer::Rows(summary), gap_after) => {
                let last_seq = keeper.node.machine().last_seq();
                // Normally, skip the numbers that retention has passed. After a gap, compare all numbers, because a
                // task that ran for long may still be retained although the tasks around it are deleted.
                let deleted = if gap_after.is_some() { 0 } else { coverage.pruned_through };
                fetch.copy_tasks(deleted + 1, last_seq)?;
                if gap_after.is_some() || absent_count > 0 {
                    fetch.copy_other_tables()?;
                }
                // Ask for the summary again, because the peer's retention may have deleted more during the copy.
                let later = wait(&stop, fetch.summary())?.map_err(HistoryError::Peer)?;
                results.note(&later, keeper.integrity.retention());
                if summary.has_more_to_read {
                    results.obstacles.push(format!("{}: it is still copying its own history", peer.node_id));
                }
            }
            (Offer::Parquet { is_whole }, Some(after)) if absent_count > 0 => {
                let failed = |why| {
                    HistoryError::Peer(format!("{why} (its release can't send a large history; upgrade it)"))
                };
                fetch.copy_parquet(after, &keeper.scratch_folder()).map_err(|error| match error {
                    HistoryError::Peer(why) => failed(why),
                    other => other,
                })?;
                // That release does not report what its retention has deleted. So if the peer calls its history
                // complete, a node that never had a complete history waives every task that is still absent.
                if *is_whole && !coverage.was_whole {
                    results.waived = Ranges::between(1, u64::MAX);
                }
            }
            (Offer::Parquet { .. }, _) => return Ok(()),
        }

        results.has_whole_copy |= peer.offer.is_whole();
        if rows > 0 {
            tracing::info!(peer = peer.node_id, rows, "copied history that this node lacked");
            self.recount_absent()?;
        }
        Ok(())
    }

    fn recount_absent(&mut self) -> Result<(), StoreError> {
        self.absent = census::absent(&self.keeper.node, self.store, |seq| {
            self.operation
                .iter()
                .for_each(|operation| operation.set_detail(format!("counted the tasks up to number {seq}")));
            self.check_interrupted()
        })?;
        Ok(())
    }

    /// Records what is still missing, and why.
    fn conclude(&mut self, results: &PeerResults, is_caught_up: bool) -> Result<(), StoreError> {
        let store = self.store;
        let coverage = store.coverage();
        let mut missing = coverage.missing(&self.absent).without(&Ranges::between(1, results.pruned_through));
        // Adopt the peers' waivers only if every peer has supplied all that it has. Otherwise a task that one peer
        // has waived may still come from another peer.
        if results.obstacles.is_empty() {
            missing = missing.without(&results.waived);
        }

        // The count does not cover every table. So even if no task is missing, the history stays incomplete while
        // a gap is recorded and the transfer broke off: a peer failed, or this node has not caught up with a leader.
        let has_ended = results.has_whole_copy || results.obstacles.is_empty();
        let broke_off = !has_ended && coverage.gap_after.is_some() && (results.has_failed || !is_caught_up);

        let waived = self.absent.without(&missing);
        let newly_waived = waived.without(&coverage.waived);
        if !newly_waived.is_empty() {
            tracing::info!(count = newly_waived.count(), numbers = %newly_waived, "the source of this history no longer had these tasks");
        }
        self.update_coverage(|coverage| {
            coverage.waived = waived;
            coverage.inherited_through = 0;
        })?;

        if missing.is_empty() && !(broke_off && store.history_may_be_incomplete()) {
            let was_wanted = store.history_may_be_incomplete();
            store.update_history(self.generation, HistoryStatus::default(), |coverage| {
                coverage.was_whole = true;
                if has_ended {
                    coverage.gap_after = None;
                }
            })?;
            self.memory.stalled_since = None;
            if was_wanted {
                self.keeper.integrity.forget_unfinished(Part::Db);
                tracing::info!("the history that is no longer in memory is complete again");
            }
            return Ok(());
        }
        self.report_missing(&missing, results, is_caught_up)
    }

    /// Reports the missing tasks: as a stall if a peer may still supply them, and otherwise as lost.
    fn report_missing(
        &mut self,
        missing: &Ranges,
        results: &PeerResults,
        is_caught_up: bool,
    ) -> Result<(), StoreError> {
        let node = &self.keeper.node;
        let lack = match missing.count() {
            0 => "verdicts of tests and events may be missing".to_owned(),
            count => format!("{count} finished tasks are missing or incomplete (numbers {missing})"),
        };
        let give_up = format!("To go on without these tasks: `{}`.", node.repair_command_line("accept-loss"));

        if !results.obstacles.is_empty() || !is_caught_up {
            let why = if results.obstacles.is_empty() {
                "there is no leader".into()
            } else {
                results.obstacles.join("; ")
            };
            let instruction =
                format!("Start or repair the other nodes; the copy then continues by itself. {give_up}");
            let is_lasting = false;
            return self.stall(format!("{lack}, and can't be copied now: {why}"), instruction, is_lasting);
        }

        let mut instruction = format!(
            "If a backup has them, unpack it into a new folder in {} and run `{} --from FOLDER`.",
            self.keeper.live.config().data_dir.join("quarantine").display(),
            node.repair_command_line("import-history")
        );
        let kept: Vec<String> =
            self.keeper.last_copies().iter().take(3).map(|entry| name_of(entry)).collect();
        if !kept.is_empty() {
            instruction +=
                &format!(" That command also reads a database that is kept there: {}.", kept.join(", "));
        }
        self.report_to_operator(
            HistoryState::Lost,
            format!("{lack}, and no member has them"),
            format!("{instruction} {give_up}"),
        )
    }

    /// Records that the copy makes no progress. It counts as blocked if the cause is lasting, the history was
    /// reported lost, or [`PATIENCE`] has passed.
    fn stall(&mut self, detail: String, instruction: String, is_lasting: bool) -> Result<(), StoreError> {
        let since = *self.memory.stalled_since.get_or_insert_with(Instant::now);
        let was_lost = self.store.history().state == HistoryState::Lost;
        if is_lasting || was_lost || since.elapsed() >= PATIENCE {
            return self.report_to_operator(HistoryState::Blocked, detail, instruction);
        }
        self.store.update_history(self.generation, HistoryStatus::new(HistoryState::Filling, detail), |_| ())
    }

    /// Sets a state that needs an operator.
    fn report_to_operator(
        &self,
        state: HistoryState,
        detail: String,
        instruction: String,
    ) -> Result<(), StoreError> {
        if self.store.history().state != state {
            program::diagnosed!("history_blocked", error, detail, instruction, "the history is incomplete");
        }
        let mut status = HistoryStatus::new(state, detail);
        status.missing_tasks =
            Some(self.store.coverage().missing(&self.absent).count()).filter(|count| *count > 0);
        status.instruction = Some(instruction);
        self.store.update_history(self.generation, status, |_| ())
    }

    /// Shows the progress of a copy, and fails if the copy must stop.
    fn report_progress(&mut self, state: HistoryState, text: String) -> Result<(), StoreError> {
        self.check_interrupted().and_then(|()| self.keeper.check_room(0))?;
        let kind = if state == HistoryState::Migrating { "migration" } else { "history" };
        let book = self.keeper.node.operation_book();
        self.operation.get_or_insert_with(|| book.begin_cancellable(kind, "")).set_detail(&text);
        // Reset the stall timer only if the last round succeeded. A transfer that fails at the same row in every
        // round reports steps, but makes no progress.
        if self.memory.failures == 0 {
            self.memory.stalled_since = None;
        }
        if !self.store.history_may_be_incomplete() {
            return Ok(());
        }
        self.store.update_history(self.generation, HistoryStatus::new(state, text), |_| ())
    }

    /// Fails if the round was cancelled, or the database was rebuilt since the round began.
    fn check_interrupted(&self) -> Result<(), StoreError> {
        let is_cancelled = self.operation.as_ref().is_some_and(|operation| operation.token().is_cancelled());
        if is_cancelled || self.stop.is_cancelled() || self.store.generation() != self.generation {
            return Err(StoreError::Interrupted);
        }
        Ok(())
    }

    /// Changes the coverage, and keeps the history's status.
    fn update_coverage(&self, change: impl FnOnce(&mut Coverage)) -> Result<(), StoreError> {
        self.store.update_history(self.generation, self.store.history(), change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_retention_as_long_as_the_own_excuses_tasks() {
        for (retention, excused) in [((30, 100), 7), ((60, 200), 7), ((29, 100), 0), ((30, 99), 0)] {
            let peer = Summary {
                is_whole: true,
                has_more_to_read: false,
                missing_tasks: None,
                pruned_through: 7,
                retention,
                waived: Ranges::default(),
            };
            let mut results = PeerResults::default();
            results.note(&peer, (30, 100));
            assert_eq!(results.pruned_through, excused, "{retention:?}");
        }
    }
}
