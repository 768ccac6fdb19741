//! One round of completing the history: migrate, copy from peers, read what was set aside, count, and report what
//! is still missing.
//!
//! Terms:
//! - A task is *absent* if it is neither in memory nor in the database.
//! - An absent task is *waived* if its absence is known and accepted, and *missing* if it ought to be there.
//! - A history is *complete* (`is_whole`) if no task is missing. Its status is `Filling` while the node copies rows, and
//!   `Blocked` or `Lost` when it needs an operator.
//! - A database is *set aside* when the node moves it into quarantine. Its rows may still be readable.
//! - The store's *coverage* records which tasks are waived or deleted, and which sources are still to be read. It also
//!   records a *gap*: `gap_after` is the log index after which rows of any table may be lacking.
//! - The store's *generation* is a number that changes whenever a new gap may have arisen, as in a rebuild.

mod older_copies;

use super::fetch::{Fetch, Offer, wait};
use super::{HistoryError, HistoryKeeper, Summary, census, name_of};
use crate::integrity::Part;
use api::history::{HistoryState, HistoryStatus};
use coordinator_node::operations::Operation;
use coordinator_store::{Bookmark, Coverage, Ranges, Store, StoreError};
use program::condition::Reason;
use std::cmp::Reverse;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How long a copy may stand still before it counts as blocked.
const PATIENCE: Duration = Duration::from_secs(30);
/// The pause after an interrupted round. It doubles with each failed round in a row, up to [`PATIENCE`].
const SHORT_PAUSE: Duration = Duration::from_millis(500);
/// The pause between rounds while the history is incomplete.
const INCOMPLETE_PAUSE: Duration = Duration::from_secs(1);
/// The pause between rounds while peers may still supply waived tasks, or have yet to be upgraded.
const WATCHING_PAUSE: Duration = Duration::from_secs(5);
/// The pause between rounds while there is nothing to wait for.
const IDLE_PAUSE: Duration = Duration::from_secs(3600);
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
    /// The task number up to which this node's retention had deleted. It is read only while the history is incomplete,
    /// and is 0 otherwise. Retention may pass the missing tasks, which then stop counting as missing.
    pruned_through: u64,
}

/// What one round leaves for the next.
#[derive(Default)]
pub(super) struct RoundMemory {
    /// The inputs of the last comparison with the peers that left nothing to retry. While the inputs stay the same, later
    /// rounds don't compare again.
    compared_with: Option<Inputs>,
    /// When the incomplete history stopped gaining rows.
    stalled_since: Option<Instant>,
    /// Rounds in a row in which something failed.
    failures: u32,
}

impl RoundMemory {
    /// Makes the next round compare and count, even if no peer has changed.
    pub(super) fn force_comparison(&mut self) {
        self.compared_with = None;
    }
}

/// What one round has learned from the peers.
#[derive(Default)]
struct PeerResults {
    /// A peer with a complete history was copied to its end.
    has_copied_complete_peer: bool,
    /// The highest task number that a peer's retention has deleted. Only peers that keep at least as much history as
    /// this node count.
    pruned_through: u64,
    /// The tasks that any peer has waived.
    waived: Ranges,
    /// One reason for each peer that may have more rows, but could not supply them.
    unavailable: Vec<String>,
    /// Whether a transfer from any peer failed.
    has_failed: bool,
}

impl PeerResults {
    /// Records which tasks a peer has deleted or waived. `days` and `rows` are this node's retention limits. The peer's
    /// deletions count only if its limits are at least as high, because this node would then delete those tasks too.
    fn add_summary(&mut self, peer: &Summary, (days, rows): (u64, u64)) {
        let (peer_days, peer_rows) = peer.retention;
        if peer_days >= days && peer_rows >= rows {
            self.pruned_through = self.pruned_through.max(peer.pruned_through);
        }
        self.waived = self.waived.union(&peer.waived);
    }

    /// Whether the peers have no more rows to give: one of them had a complete history, or each has sent all that it has.
    fn has_all_rows(&self) -> bool {
        self.has_copied_complete_peer || self.unavailable.is_empty()
    }
}

/// One round while it runs.
pub(super) struct Round<'a> {
    keeper: &'a HistoryKeeper,
    store: &'a Store,
    memory: &'a mut RoundMemory,
    stop: CancellationToken,
    /// The store's generation at the start of the round. If it changes, the round is interrupted and records nothing more.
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
        let error = match self.migrate().and_then(|()| self.complete_history()) {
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
    fn complete_history(&mut self) -> Result<Duration, StoreError> {
        let node = &self.keeper.node;
        let store = self.store;
        // Tasks can be counted only against a state machine that is valid and has caught up with the database. Until then,
        // try again at the keeper's next poll.
        if node.check_own_state().is_err() || !census::can_count(node, store) {
            self.report_catching_up()?;
            return Ok(Duration::ZERO);
        }

        let inputs = self.read_inputs()?;
        if self.memory.compared_with.as_ref() != Some(&inputs) {
            // If this comparison fails, the next round must repeat it, whatever its inputs are.
            self.memory.compared_with = None;
            let results = self.copy_from_all_sources(&inputs.peers)?;
            self.record_results(&results, inputs.is_caught_up)?;
            if results.has_failed && self.may_lack_rows() {
                return Ok(self.back_off());
            }

            self.memory.failures = 0;
            // A history that is still `Filling` is compared again in every round, until it is complete or needs an operator.
            if store.history().state != HistoryState::Filling {
                self.memory.compared_with = Some(inputs.clone());
            }
        }

        if store.history_may_be_incomplete() {
            return Ok(INCOMPLETE_PAUSE);
        }
        if inputs.is_caught_up {
            self.release_older_copies(&inputs.peers)?;
        }
        Ok(self.pause_while_complete(inputs.is_caught_up))
    }

    /// Whether tasks may be missing, or a gap is recorded.
    fn may_lack_rows(&self) -> bool {
        self.store.history_may_be_incomplete() || self.store.coverage().gap_after.is_some()
    }

    /// The pause after a round that has left the history complete.
    fn pause_while_complete(&self, is_caught_up: bool) -> Duration {
        let Coverage { waived, gap_after, .. } = self.store.coverage();
        let has_nothing_to_wait_for =
            is_caught_up && waived.is_empty() && gap_after.is_none() && self.store.original().is_none();
        if has_nothing_to_wait_for { IDLE_PAUSE } else { WATCHING_PAUSE }
    }

    /// If the history is incomplete, shows in its status that the copy waits for this node to apply the log.
    fn report_catching_up(&self) -> Result<(), StoreError> {
        if !self.store.history_may_be_incomplete() {
            return Ok(());
        }
        let text = format!(
            "waiting for the node to catch up with the log; it is at index {}",
            self.keeper.node.applied_index()
        );
        self.store.update_history(self.generation, HistoryStatus::new(HistoryState::Filling, text), |_| ())
    }

    /// Catches up with the leader if there is one, and asks the peers what they offer.
    fn read_inputs(&self) -> Result<Inputs, StoreError> {
        let node = &self.keeper.node;
        let store = self.store;
        let is_caught_up = node.view().leader.is_some() && wait(&self.stop, node.read_barrier())?.is_ok();
        let pruned_through =
            if store.history_may_be_incomplete() { store.coverage().pruned_through } else { 0 };
        let peers = wait(&self.stop, self.ask_peers())?;
        Ok(Inputs { peers, is_caught_up, pruned_through })
    }

    /// Asks the other members what they offer, and returns the best source first. A complete history ranks highest,
    /// then a peer that can send rows by task number, and then a peer that is not the leader.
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
            let is_complete = peer.offer.is_whole();
            let sends_rows = matches!(peer.offer, Offer::Rows(_));
            let is_follower = leader.as_ref() != Some(&peer.node_id);
            Reverse((is_complete, sends_rows, is_follower))
        });
        peers
    }

    /// Adds rows from every source that may have some, and keeps `self.absent` up to date.
    fn copy_from_all_sources(&mut self, peers: &[Peer]) -> Result<PeerResults, StoreError> {
        let store = self.store;
        self.recount_absent()?;
        // If the history counted as complete but tasks are missing, mark it as incomplete. That changes the generation, so
        // this round ends as interrupted, and the next one copies the tasks.
        if !store.history_may_be_incomplete() && !store.coverage().missing(&self.absent).is_empty() {
            store.doubt_history()?;
            return Err(StoreError::Interrupted);
        }
        if store.history_may_be_incomplete() && !self.absent.is_empty() {
            self.keeper.check_reserve()?;
        }

        let results = self.copy_from_peers(peers)?;

        // The databases that were set aside come last, because a damaged file is the least trusted source. Each is taken
        // off the list once it has been read, is not needed, or is gone.
        for path in store.coverage().set_aside {
            if let Some(file) = store.set_aside_file(&path)
                && !self.has_everything(&results)
            {
                self.copy_from_set_aside(&file)?;
                self.recount_absent()?;
            }
            self.update_coverage(|coverage| coverage.set_aside.retain(|other| *other != path))?;
        }
        Ok(results)
    }

    /// Whether no other source is needed: a peer's complete history was copied, and no task is absent.
    fn has_everything(&self, results: &PeerResults) -> bool {
        results.has_copied_complete_peer && self.absent.is_empty()
    }

    /// Copies from one peer after the other. A peer's failure is noted in the results, whereas a failure of this node's
    /// database ends the round.
    fn copy_from_peers(&mut self, peers: &[Peer]) -> Result<PeerResults, StoreError> {
        let mut results = PeerResults::default();
        for peer in peers {
            // A round that fills an incomplete history stops as soon as it has everything. A round that only checks a
            // complete history compares it with every peer.
            if self.has_everything(&results) && self.store.history_may_be_incomplete() {
                break;
            }
            match self.copy_from_peer(peer, &mut results) {
                Ok(()) => {}
                Err(HistoryError::Store(error)) => return Err(error),
                Err(why) => {
                    results.has_failed = true;
                    results.unavailable.push(format!("{}: {why}", peer.node_id));
                    self.recount_absent()?;
                }
            }
        }
        Ok(results)
    }

    /// Copies the readable rows of a database that was set aside.
    fn copy_from_set_aside(&mut self, file: &Path) -> Result<(), StoreError> {
        let store = self.store;
        let read = store.copy_from(file, Bookmark::default(), &mut |bookmark, rows| {
            let text = format!(
                "read {rows} of {} rows of the database that was set aside",
                bookmark.total.max(rows)
            );
            self.report_progress(HistoryState::Filling, text)
        });
        match read {
            Err(error) if self.should_skip_file(&error) => {
                program::passing!(warn, %error, "can't read the database that was set aside");
            }
            Err(error) => return Err(error),
            Ok(read) => {
                tracing::info!(unreadable = read.unreadable_rows, "read the database that was set aside");
            }
        }
        Ok(())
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
        match &peer.offer {
            Offer::Nothing(why) => {
                results.unavailable.push(format!("{}: {why}", peer.node_id));
                return Ok(());
            }
            Offer::Rows(summary) => {
                let last_seq = keeper.node.machine().last_seq();
                copy_by_task_number(&mut fetch, &coverage, last_seq, absent_count)?;
                // Ask for the summary again, because the peer's retention may have deleted more during the copy.
                let summary_after_copy = wait(&stop, fetch.summary())?.map_err(HistoryError::Peer)?;
                results.add_summary(&summary_after_copy, keeper.integrity.retention());
                if summary.has_more_to_read {
                    results
                        .unavailable
                        .push(format!("{}: it is still copying its own history", peer.node_id));
                }
            }
            Offer::Parquet { is_whole } => {
                // Such a peer can't compare histories. So it is asked only for the rows of a gap that has cost tasks.
                let Some(gap_after) = coverage.gap_after else { return Ok(()) };
                if absent_count == 0 {
                    return Ok(());
                }
                fetch.copy_parquet(gap_after, &keeper.scratch_folder()).map_err(advise_upgrade)?;
                // The peer does not report what its retention has deleted. If it calls its history complete, the tasks
                // that are still absent are taken as deleted, and waived. A node whose history was once complete does
                // not assume that, because it knows which tasks it ought to have.
                if *is_whole && !coverage.was_whole {
                    results.waived = Ranges::between(1, u64::MAX);
                }
            }
        }

        results.has_copied_complete_peer |= peer.offer.is_whole();
        if rows > 0 {
            tracing::info!(peer = peer.node_id, rows, "copied history that this node lacked");
            self.recount_absent()?;
        }
        Ok(())
    }

    fn recount_absent(&mut self) -> Result<(), StoreError> {
        self.absent = census::absent(&self.keeper.node, self.store, |seq| {
            if let Some(operation) = &self.operation {
                operation.set_detail(format!("counted the tasks up to number {seq}"));
            }
            self.check_interrupted()
        })?;
        Ok(())
    }

    /// Waives the absent tasks that are not expected to return. Then records that the history is complete, or what is
    /// missing and why.
    fn record_results(&mut self, results: &PeerResults, is_caught_up: bool) -> Result<(), StoreError> {
        let coverage = self.store.coverage();
        let missing = self.missing_tasks(&coverage, results);

        let waived = self.absent.without(&missing);
        let newly_waived = waived.without(&coverage.waived);
        if !newly_waived.is_empty() {
            tracing::info!(count = newly_waived.count(), numbers = %newly_waived, "the source of this history no longer had these tasks");
        }
        self.update_coverage(|coverage| {
            coverage.waived = waived;
            // This field excuses the tasks that a backup or an earlier release lacked, until a count finds their
            // numbers. They are in `waived` from here on.
            coverage.inherited_through = 0;
        })?;

        // The count finds only missing tasks, but a gap may also have cost rows of other tables, such as events. So an
        // incomplete history stays incomplete if the copy of its gap broke off. That is the case if the peers may have
        // more rows, and either a transfer failed or this node has not caught up with a leader.
        let has_unfilled_gap = coverage.gap_after.is_some() && !results.has_all_rows();
        let broke_off = has_unfilled_gap && (results.has_failed || !is_caught_up);
        if !missing.is_empty() || (broke_off && self.store.history_may_be_incomplete()) {
            return self.report_missing(&missing, results, is_caught_up);
        }
        self.mark_complete(results)
    }

    /// The absent tasks that neither this node's coverage nor a peer accounts for.
    fn missing_tasks(&self, coverage: &Coverage, results: &PeerResults) -> Ranges {
        let deleted_by_peers = Ranges::between(1, results.pruned_through);
        let missing = coverage.missing(&self.absent).without(&deleted_by_peers);
        // Adopt the peers' waivers only if every peer has supplied all that it has. Otherwise a task that one peer
        // has waived may still come from another peer.
        if results.unavailable.is_empty() { missing.without(&results.waived) } else { missing }
    }

    /// Records that the history is complete. A gap stays recorded while a peer may have more of its rows.
    fn mark_complete(&mut self, results: &PeerResults) -> Result<(), StoreError> {
        let was_incomplete = self.store.history_may_be_incomplete();
        self.store.update_history(self.generation, HistoryStatus::default(), |coverage| {
            coverage.was_whole = true;
            if results.has_all_rows() {
                coverage.gap_after = None;
            }
        })?;
        self.memory.stalled_since = None;

        if was_incomplete {
            self.keeper.integrity.forget_unfinished(Part::Db);
            tracing::info!("the history that is no longer in memory is complete again");
        }
        Ok(())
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

        if !results.unavailable.is_empty() || !is_caught_up {
            let why = if results.unavailable.is_empty() {
                "there is no leader".into()
            } else {
                results.unavailable.join("; ")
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
            self.keeper.quarantined_databases().iter().take(3).map(|entry| name_of(entry)).collect();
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
        self.check_interrupted()?;
        self.keeper.check_reserve()?;

        let kind = if state == HistoryState::Migrating { "migration" } else { "history" };
        let book = self.keeper.node.operation_book();
        let operation = self.operation.get_or_insert_with(|| book.begin_cancellable(kind, ""));
        operation.set_detail(&text);

        // Reset the stall timer only if the last round succeeded. A transfer may fail at the same row in every round. It
        // then calls this function each time, although it gets no further.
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

/// Copies the rows that this node lacks from a peer that can compare by task number. `last_seq` is the number of the
/// newest task, and `absent_count` says how many tasks are absent.
fn copy_by_task_number(
    fetch: &mut Fetch<'_>,
    coverage: &Coverage,
    last_seq: u64,
    absent_count: u64,
) -> Result<(), HistoryError> {
    // Normally, skip the numbers that retention has passed. After a gap, compare all numbers, because a task that ran
    // for long may still be retained although the tasks around it are deleted.
    let has_gap = coverage.gap_after.is_some();
    let first_seq = if has_gap { 1 } else { coverage.pruned_through + 1 };
    fetch.copy_tasks(first_seq, last_seq)?;

    if has_gap || absent_count > 0 {
        fetch.copy_other_tables()?;
    }
    Ok(())
}

/// Adds advice to the failure of a peer that runs an earlier release.
fn advise_upgrade(error: HistoryError) -> HistoryError {
    match error {
        HistoryError::Peer(why) => {
            HistoryError::Peer(format!("{why} (its release can't send a large history; upgrade it)"))
        }
        other => other,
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
            results.add_summary(&peer, (30, 100));
            assert_eq!(results.pruned_through, excused, "{retention:?}");
        }
    }
}
