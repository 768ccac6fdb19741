//! Whether a write is durable while a voter's log is lost.
//!
//! A log is *lost* if it is damaged or removed, and *intact* otherwise. A voter with a lost log keeps acknowledging
//! entries, because repairing it takes a quorum: the repair changes the membership and holds the lease `recovery`. Raft
//! counts those acknowledgements, so a committed entry is not always durable.
//!
//! During a change of the membership there can be two *sets* of voters, the new and the outgoing one (Raft's joint
//! consensus). A majority then means a majority of each set.
//!
//! Invariant: a client's write succeeds only once a majority of the voters has it in intact logs. The write is refused
//! if no such majority answers. If the majority is lost after the write was proposed, the write's outcome is unknown.

use crate::error::NodeError;
use crate::raft::driver::{Driver, DriverState};
use coordinator_core::members::checks::quorum;
use coordinator_core::replica::{OlderEntries, VoterSets};
use raft::StateRole;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// What the owner thread tells requests about lost logs.
#[derive(Debug, Default)]
pub(crate) struct Durability {
    /// Whether any voter's log is lost. While this is false, requests skip `progress`.
    is_impaired: AtomicBool,
    progress: watch::Sender<DurableProgress>,
}

/// How far the intact logs have come.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct DurableProgress {
    /// The last entry known to be in a majority of intact logs.
    durable_index: u64,
    /// Whether `durable_index` can still grow. It can only on a leader that has a majority of intact logs.
    advances: bool,
    /// Why clients' writes are refused.
    refusal: Option<String>,
}

impl Durability {
    /// Returns the reason if clients' writes must be refused, because none would be durable.
    pub(crate) fn refusal(&self) -> Option<String> {
        if !self.is_impaired.load(Ordering::Acquire) {
            return None;
        }
        self.progress.borrow().refusal.clone()
    }

    /// Waits until the committed entry at `index` is in a majority of intact logs.
    /// Fails if this node can't get it there.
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

    /// Called when the owner thread ends. Wakes the waiting requests, and clears the refusal, because from then on the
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
    pub(super) fn has_lost_log(&self, raft_id: u64, state: &DriverState) -> bool {
        if raft_id == self.raft_id {
            state.damage.is_some()
        } else {
            state.pulses.get(&raft_id).is_some_and(|pulse| pulse.release.request.is_some())
        }
    }

    /// Whether the member is this node, or its pulses are arriving.
    pub(super) fn answers(&self, raft_id: u64) -> bool {
        raft_id == self.raft_id || self.replica.hears_pulses_of(raft_id)
    }

    /// Publishes the durable index. Must run before the turn's committed entries go to the applier, which
    /// answers their clients.
    pub(in crate::raft) fn publish_durability(&self, state: &DriverState) {
        let Durability { is_impaired, progress } = &self.fitness.settings.durability;
        let was_impaired = is_impaired.load(Ordering::Relaxed);
        let mut all_voters = state.sets.voters.iter().chain(&state.sets.outgoing);
        let any_log_is_lost = all_voters.any(|id| self.has_lost_log(*id, state));
        if !any_log_is_lost {
            if was_impaired {
                // Every committed entry counts as durable again. The highest index releases all waiting requests.
                self.publish_progress(DurableProgress {
                    durable_index: u64::MAX,
                    advances: true,
                    refusal: None,
                });
                is_impaired.store(false, Ordering::Release);
            }
            return;
        }

        let sets = self.replica.voter_sets();
        let status = self.replica.status();
        let committed_in_intact_logs = self.index_in_intact_majority(&sets, state).min(status.commit);

        // The durable index never goes back. When the first log is lost, it starts at the applied index, because the
        // clients of the applied entries have had their answers.
        let durable_before = if was_impaired { progress.borrow().durable_index } else { state.applied };
        let refusal = self.lack_of_majority(&sets, state);
        self.publish_progress(DurableProgress {
            durable_index: committed_in_intact_logs.max(durable_before),
            advances: status.role == StateRole::Leader && refusal.is_none(),
            refusal,
        });
        is_impaired.store(true, Ordering::Release);
    }

    /// The highest index that a majority of the voters has in intact logs. Only a leader knows it; others return 0.
    fn index_in_intact_majority(&self, sets: &VoterSets, state: &DriverState) -> u64 {
        let matched = self.replica.progress();
        majority_index(sets, |id| {
            // A lost log counts as empty, whatever its node has acknowledged.
            if self.has_lost_log(id, state) {
                return 0;
            }
            matched.iter().find(|(member, _)| *member == id).map_or(0, |(_, index)| *index)
        })
    }

    /// Wakes the waiting requests if the progress has changed, and logs when a refusal begins or ends.
    fn publish_progress(&self, latest: DurableProgress) {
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

    /// Returns why writes must be refused, if a set of voters has no majority that can store an entry durably. The
    /// message names each voter of that set that can't.
    fn lack_of_majority(&self, sets: &VoterSets, state: &DriverState) -> Option<String> {
        for set in [&sets.voters, &sets.outgoing] {
            let able_voters = set.iter().filter(|id| self.why_cannot_store(**id, state).is_none()).count();
            if set.is_empty() || able_voters >= quorum(set.len()) {
                continue;
            }

            let mut faults = Vec::new();
            for &id in set {
                if let Some(fault) = self.why_cannot_store(id, state) {
                    faults.push(format!("{} {fault}", self.name(id)));
                }
            }
            faults.sort();
            return Some(format!("no write would be durable on a majority: {}", faults.join(", ")));
        }
        None
    }

    /// Why this voter can't store an entry durably, in words that follow its name. `None` if it can.
    fn why_cannot_store(&self, raft_id: u64, state: &DriverState) -> Option<&'static str> {
        if self.has_lost_log(raft_id, state) {
            Some("has lost its log")
        } else if !self.answers(raft_id) {
            Some("does not answer")
        } else if state.pulses.get(&raft_id).is_some_and(|pulse| pulse.condition.disk_blocked) {
            Some("can't write")
        } else {
            None
        }
    }
}

/// The highest index that a majority of each set has, given where each voter's log ends. For example, if three logs end
/// at 4, 8 and 9, a majority has 8. An empty set is ignored.
fn majority_index(sets: &VoterSets, end_of: impl Fn(u64) -> u64) -> u64 {
    let majority_index_of = |set: &Vec<u64>| {
        let mut ends: Vec<u64> = set.iter().copied().map(&end_of).collect();
        ends.sort_unstable();
        ends.into_iter().nth_back(quorum(set.len()) - 1)
    };
    [&sets.voters, &sets.outgoing].into_iter().filter_map(majority_index_of).min().unwrap_or(0)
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
