//! Whether a write is durable while a voter's log is lost.
//!
//! A voter with a lost log keeps acknowledging entries, because its repair needs a quorum for membership changes
//! and the lease `recovery`. Raft counts those acknowledgements, so "committed" no longer means "durable".
//!
//! Invariant: a client's write succeeds only once a majority of each set of voters has it in *sound* (intact) logs.
//! The write is refused if no such majority answers. If the majority is lost after the write was proposed, the
//! write's outcome is unknown.

use crate::error::NodeError;
use crate::raft::driver::{Driver, DriverState};
use coordinator_core::members::checks::quorum;
use coordinator_core::replica::{OlderEntries, VoterSets};
use raft::StateRole;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// What the driver thread tells requests about lost logs.
#[derive(Debug, Default)]
pub(crate) struct Durability {
    /// Whether any voter's log is lost. While this is false, requests skip `progress`.
    is_impaired: AtomicBool,
    progress: watch::Sender<SoundProgress>,
}

/// How far the intact logs have come.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct SoundProgress {
    /// The last entry known to be in a majority of intact logs.
    durable_index: u64,
    /// Whether `durable_index` can still grow. It can only on a leader that has a majority of intact logs.
    advances: bool,
    /// Why clients' writes are refused.
    refusal: Option<String>,
}

impl Durability {
    /// Why no client's write would be durable now.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.is_impaired.load(Ordering::Acquire).then(|| self.progress.borrow().refusal.clone())?
    }

    /// Waits until the committed entry at `index` is in a majority of intact logs.
    pub(crate) async fn confirm(&self, index: u64) -> Result<(), NodeError> {
        if !self.is_impaired.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut progress = self.progress.subscribe();
        let settled = progress.wait_for(|latest| latest.durable_index >= index || !latest.advances);
        match Box::pin(settled).await {
            Ok(latest) if latest.durable_index >= index => Ok(()),
            _ => Err(NodeError::NotDurable),
        }
    }

    /// Called when the driver thread ends. Wakes the waiting requests, and clears the refusal, because from then on the
    /// node's role explains why writes fail.
    pub(crate) fn end(&self) {
        self.progress.send_modify(|progress| {
            progress.advances = false;
            progress.refusal = None;
        });
    }
}

impl<O: OlderEntries> Driver<O> {
    /// Whether this member said in its last pulse, however old, that its log is damaged or removed.
    pub(super) fn has_lost_log(&self, raft_id: u64, waiting: &DriverState) -> bool {
        if raft_id == self.raft_id {
            waiting.damage.is_some()
        } else {
            waiting.pulses.get(&raft_id).is_some_and(|pulse| pulse.release.request.is_some())
        }
    }

    /// Whether the member is this node, or its pulses are arriving.
    pub(super) fn answers(&self, raft_id: u64) -> bool {
        raft_id == self.raft_id || self.replica.hears_pulses_of(raft_id)
    }

    /// Publishes the durable index. Must run before the turn's committed entries go to the applier, which
    /// answers their clients.
    pub(in crate::raft) fn publish_durability(&self, waiting: &DriverState) {
        let Durability { is_impaired, progress } = &self.fitness.settings.durability;
        let was_impaired = is_impaired.load(Ordering::Relaxed);
        let is_lost = |id: &u64| self.has_lost_log(*id, waiting);
        if !waiting.sets.voters.iter().chain(&waiting.sets.outgoing).any(is_lost) {
            if was_impaired {
                self.publish_progress(SoundProgress {
                    durable_index: u64::MAX,
                    advances: true,
                    refusal: None,
                });
                is_impaired.store(false, Ordering::Release);
            }
            return;
        }

        let sets = self.replica.voter_sets();
        let standing = self.replica.status();
        let matched = self.replica.progress();
        // A lost log counts as empty, whatever its node has acknowledged.
        let intact_end = |id: u64| {
            matched.iter().find(|(member, _)| *member == id && !is_lost(&id)).map_or(0, |(_, index)| *index)
        };

        let durable_before = if was_impaired { progress.borrow().durable_index } else { waiting.applied };
        let refusal = self.lack_of_majority(&sets, waiting);
        self.publish_progress(SoundProgress {
            durable_index: majority_index(&sets, intact_end).min(standing.commit).max(durable_before),
            advances: standing.role == StateRole::Leader && refusal.is_none(),
            refusal,
        });
        is_impaired.store(true, Ordering::Release);
    }

    /// Wakes the waiting requests if the progress has changed, and logs when a refusal begins or ends.
    fn publish_progress(&self, latest: SoundProgress) {
        let progress = &self.fitness.settings.durability.progress;
        if *progress.borrow() == latest {
            return;
        }
        let before = progress.send_replace(latest.clone());
        match (before.refusal, latest.refusal) {
            (None, Some(why)) => program::diagnosed!("log_damaged", error, why, "refusing clients' writes"),
            (Some(_), None) => tracing::info!("a majority has sound logs again; accepting clients' writes"),
            _ => {}
        }
    }

    /// Returns why writes must be refused, if a set of voters has no majority that answers, can write and has intact
    /// logs. The message names each voter of that set that falls short.
    fn lack_of_majority(&self, sets: &VoterSets, waiting: &DriverState) -> Option<String> {
        let fault = |id: u64| match id {
            _ if self.has_lost_log(id, waiting) => Some("has lost its log"),
            _ if !self.answers(id) => Some("does not answer"),
            _ if waiting.pulses.get(&id).is_some_and(|pulse| pulse.condition.disk_blocked) => {
                Some("can't write")
            }
            _ => None,
        };
        let is_short = |set: &&Vec<u64>| {
            !set.is_empty() && set.iter().filter(|id| fault(**id).is_none()).count() < quorum(set.len())
        };
        let short = [&sets.voters, &sets.outgoing].into_iter().find(is_short)?;
        let mut faults: Vec<_> = short
            .iter()
            .filter_map(|id| fault(*id).map(|fault| format!("{} {fault}", self.name(*id))))
            .collect();
        faults.sort();
        Some(format!("no write would be durable on a majority: {}", faults.join(", ")))
    }
}

/// The highest index that a majority of each set has, given where each voter's log ends.
fn majority_index(sets: &VoterSets, end_of: impl Fn(u64) -> u64) -> u64 {
    let of_set = |set: &Vec<u64>| {
        let mut ends: Vec<u64> = set.iter().copied().map(&end_of).collect();
        ends.sort_unstable();
        ends.into_iter().nth_back(quorum(set.len()) - 1)
    };
    [&sets.voters, &sets.outgoing].into_iter().filter_map(of_set).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_needs_a_majority_of_both_sets_of_a_joint_configuration() {
        let end_of = |id: u64| [9, 0, 4, 8][id as usize - 1];
        let mut sets = VoterSets { index: 0, voters: vec![1, 2, 4], outgoing: Vec::new() };
        assert_eq!(majority_index(&sets, end_of), 8);
        sets.outgoing = vec![1, 2, 3];
        assert_eq!(majority_index(&sets, end_of), 4);
    }
}
