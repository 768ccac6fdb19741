//! What the owner thread measures about its own node, once a tick. That is the thread of the `Driver`, which owns the
//! replica.
//!
//! A leader proves that it can commit without writing anything, by a *probe*, which is unrelated to the probes that
//! observers send. A probe notes the last index of the log. It is complete when that index is applied and a quorum of
//! nodes with working disks ([`super::disk_watch`]) answers heartbeats. Then the next probe begins. Health checks compute
//! the wait from the probe's start time, so the wait also grows while this thread is stuck.
//!
//! A *containment* is a temporary order to a node, for example to lengthen its election timeouts or to avoid
//! leadership. A *checkpoint* is the checksum of the state at one log index.

use super::driver::{Driver, DriverState, TICK};
use api::service::Containment;
use coordinator_core::machine::Checkpoint;
use coordinator_core::members::checks::quorum;
use coordinator_core::replica::OlderEntries;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Silence counts as isolation after two election timeouts, but not before three pulses are missing.
const MIN_ISOLATION: Duration = Duration::from_millis(300);

/// What the owner thread shares with health checks and admin calls.
#[derive(Debug, Clone, Default)]
pub struct SelfCheck {
    /// How often the thread stalled for longer than an election timeout.
    pub stalls: u64,
    /// How often the node lost contact with every peer.
    pub isolations: u64,
    /// Whether every peer has fallen silent. Never true on a sole voter.
    pub isolated: bool,
    /// The kernel's scheduler statistics of the thread.
    pub schedstat: Option<Arc<File>>,
    /// The peers whose logs hold other committed entries, by node id.
    pub disputed_peers: Vec<String>,
    /// Whether an integrity check found altered records in memory.
    pub(crate) altered: bool,
    /// The checkpoint at which a majority agrees on another state.
    pub(crate) outvoted_at: Option<u64>,
    /// The last containment, and when it began.
    pub(crate) contained: Option<(Containment, Instant)>,
    /// The index that the leader's probe waits for, and since when.
    pub(crate) probe: Option<(u64, Instant)>,
}

impl SelfCheck {
    /// The containment in force, with the time that is left.
    pub fn containment(&self) -> Option<Containment> {
        let (containment, since) = self.contained?;
        let ttl_ms = containment.ttl_ms.saturating_sub(since.elapsed().as_millis() as u64);
        (ttl_ms > 0).then_some(Containment { ttl_ms, ..containment })
    }

    /// How long the leader has waited for a commit. One tick is left out, because even a probe that completes at once is
    /// replaced only at the next tick.
    pub fn commit_wait(&self) -> Duration {
        self.probe.map_or(Duration::ZERO, |(_, since)| since.elapsed().saturating_sub(TICK))
    }

    /// How the node knows that its state is wrong. `None` if nothing says so.
    pub fn divergence(&self) -> Option<String> {
        if let Some(index) = self.outvoted_at {
            return Some(format!("its state differs from the majority's at index {index}"));
        }
        self.altered.then(|| "records in its memory were altered".into())
    }
}

impl<O: OlderEntries> Driver<O> {
    /// Applies the containment to the replica, and updates the shared [`SelfCheck`]. `due_ticks` is the number of ticks
    /// since the last call.
    pub(super) fn check_self(&mut self, due_ticks: usize, state: &mut DriverState) {
        let mut check = self.fitness.check.lock();

        // Without a containment, the timers have their normal length and the node may lead.
        let (timer_factor, avoid_leadership) =
            check.containment().map_or((1, false), |c| (c.timer_factor, c.avoid_leadership));
        self.replica.contain(timer_factor, avoid_leadership);

        self.update_disputed_peers(&mut check);
        let has_stalled = TICK * due_ticks as u32 > self.fitness.election_timeout;
        check.stalls += u64::from(has_stalled);
        self.update_isolation(&mut check, state);
        self.update_probe(&mut check, state);
        self.update_outvoted(&mut check, state);
    }

    /// Records the peers whose logs hold other committed entries, and logs each one that is new.
    fn update_disputed_peers(&self, check: &mut SelfCheck) {
        let disputed: Vec<_> =
            self.replica.disputed_peers().filter_map(|id| self.publisher.name_of(id)).collect();
        for peer in disputed.iter().filter(|peer| !check.disputed_peers.contains(peer)) {
            program::diagnosed!(
                "log_differs",
                error,
                peer,
                "a peer's log holds other committed entries than this node's"
            );
        }
        check.disputed_peers = disputed;
    }

    /// Records whether this node is *isolated*: it has had contact with a peer, but all peers have been silent for long.
    ///
    /// `state.silence` is `None` until the first contact. The driver sets it to zero whenever a peer sends something.
    fn update_isolation(&self, check: &mut SelfCheck, state: &mut DriverState) {
        if state.sets.voters == [self.raft_id] {
            // A sole voter needs no peer, so it is never isolated.
            state.silence = None;
        } else if let Some(silence) = &mut state.silence {
            // Add one tick, however many were due, because a thread that stalled has not listened.
            *silence += TICK;
        }

        let limit = MIN_ISOLATION.max(2 * self.fitness.election_timeout);
        let isolated = state.silence.is_some_and(|silence| silence > limit);
        check.isolations += u64::from(isolated && !check.isolated);
        check.isolated = isolated;
    }

    /// Begins a probe if this node leads and has none, or if its last one is complete. Only a leader has a probe.
    fn update_probe(&self, check: &mut SelfCheck, state: &DriverState) {
        let status = self.replica.status();
        if status.role != raft::StateRole::Leader {
            check.probe = None;
            return;
        }

        let is_complete = |index: u64| index <= state.applied && self.quorum_can_write(state);
        if check.probe.is_none_or(|(index, _)| is_complete(index)) {
            check.probe = Some((status.last, Instant::now()));
        }
    }

    /// Records whether this node is *outvoted*: a majority has another checksum at this node's newest checkpoint. The
    /// first such index is kept until a majority agrees with this node again.
    fn update_outvoted(&self, check: &mut SelfCheck, state: &DriverState) {
        let Some(own_checkpoint) = state.condition.checkpoint else { return };
        let checkpoint_of = |id: &u64| {
            if *id == self.raft_id {
                Some(own_checkpoint)
            } else {
                state.pulses.get(id)?.condition.checkpoint
            }
        };
        let checkpoints: Vec<_> = state.sets.voters.iter().map(checkpoint_of).collect();
        let Some(agreed) = majority_checksum(own_checkpoint.index, &checkpoints) else { return };

        if agreed == own_checkpoint.checksum {
            check.outvoted_at = None;
        } else if check.outvoted_at.is_none() {
            check.outvoted_at = Some(own_checkpoint.index);
        }
    }

    /// Whether a quorum answers and can write to disk. This leader must be able to write too, because it applies
    /// only what it has written itself.
    fn quorum_can_write(&self, state: &DriverState) -> bool {
        let answers_and_writes = |id: &&u64| {
            let blocked = state.pulses.get(id).is_some_and(|pulse| pulse.condition.disk_blocked);
            **id == self.raft_id || (self.replica.heard_lately(**id) && !blocked)
        };
        let has_quorum = |set: &[u64]| {
            set.is_empty() || set.iter().filter(answers_and_writes).count() >= quorum(set.len())
        };
        !state.condition.disk_blocked && has_quorum(&state.sets.voters) && has_quorum(&state.sets.outgoing)
    }
}

/// The checksum at `index` that a majority has, given each voter's newest checkpoint.
fn majority_checksum(index: u64, voters: &[Option<Checkpoint>]) -> Option<u128> {
    let checksums =
        || voters.iter().flatten().filter(|point| point.index == index).map(|point| point.checksum);
    checksums().find(|one| checksums().filter(|other| other == one).count() >= quorum(voters.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_at_the_same_index_outvotes_a_node() {
        let at = |index, checksum| Some(Checkpoint { index, checksum, log_chain: 0 });
        assert_eq!(majority_checksum(9, &[at(9, 1), at(9, 2), at(9, 2)]), Some(2));
        for third in [None, at(8, 2), at(9, 3)] {
            assert_eq!(majority_checksum(9, &[at(9, 1), at(9, 2), third]), None);
        }
    }
}
