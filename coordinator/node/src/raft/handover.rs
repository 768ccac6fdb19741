//! Decides when a leader transfers leadership by itself, and to whom. It does so in three cases:
//!
//! - It is *impaired*: its disk is full or failing, a thread is stalled, or its state has *diverged* (is known to be
//!   wrong).
//! - It is over its memory limit.
//! - It is *exposed*: it is *open*, which means that its clients need no token, while most voters require a token.
//!
//! The checks run once a tick. Their result also goes into the pulse, so that no leader transfers leadership to a
//! node in the same trouble.
//!
//! Two kinds of node do not accept leadership. One is a *suspect* node, whose log lost its last record in a crash. The
//! other is a node whose log is damaged. It asks to stop voting, which its pulse shows as `release.request`.
//!
//! A *containment* is a temporary order to a node, for example to avoid leadership.

use crate::capacity::{Capacity, DiskLevel};
use crate::error::NodeError;
use crate::raft::applier::ApplierProgress;
use crate::raft::driver::{Driver, DriverState};
use crate::raft::log::WriterProgress;
use crate::raft::pulse::{Condition, Pulse, Trouble};
use crate::raft::self_check::SelfCheck;
use crate::raft::settings::Settings;
use api::service::Reason;
use coordinator_core::members::checks::quorum;
use coordinator_core::replica::OlderEntries;
use coordinator_core::stall::Stall;
use parking_lot::Mutex;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// What a leader looks at to know whether it should lead.
pub struct Fitness {
    pub capacity: Arc<Capacity>,
    pub writer: Arc<WriterProgress>,
    pub applier: Arc<ApplierProgress>,
    /// Decides what counts as a stall, and how long to pause between transfers of leadership.
    pub stall: Stall,
    /// The shortest election timeout of the config.
    pub election_timeout: Duration,
    /// Receives the owner thread's measurements, and holds the containment that is in force.
    pub check: Arc<Mutex<SelfCheck>>,
    /// Supplies the state machine's newest checkpoint.
    pub settings: Arc<Settings>,
    /// Whether this node's clients need a token.
    pub requires_token: bool,
}

impl Fitness {
    /// Measures this node's disk, threads, memory and state, in the form in which its pulse reports them.
    fn assess(&self) -> (Trouble, Condition) {
        let busy_for =
            |since: &Mutex<Option<Instant>>| since.lock().map_or(Duration::ZERO, |at| at.elapsed());
        let blockage = self.writer.blockage().map(|obstacle| obstacle.reason);
        let thread_is_stalled =
            self.stall.stalled(busy_for(&self.writer.busy_since), busy_for(&self.applier.busy_since));
        let disk_is_failing = blockage.is_some_and(|reason| reason != Reason::DiskFull);
        let trouble = Trouble {
            stalled: thread_is_stalled || disk_is_failing,
            full: self.capacity.disk() != DiskLevel::Open || blockage == Some(Reason::DiskFull),
        };

        let check = self.check.lock();
        let condition = Condition {
            disk_blocked: blockage.is_some() || self.capacity.disk() == DiskLevel::Closed,
            memory_short: self.capacity.memory_short(),
            diverged: check.divergence().is_some(),
            avoids_leadership: check.containment().is_some_and(|c| c.avoid_leadership),
            checkpoint: self.settings.summary().checkpoint,
        };
        (trouble, condition)
    }

    /// Drops a leader's entries and snapshots while the disk can't take them. The leader sends them again.
    pub fn drop_unwritable(&self, messages: &mut Vec<Message>) {
        if self.capacity.disk() == DiskLevel::Closed || self.writer.disk.lock().write_failure.is_some() {
            messages.retain(|message| match message.get_msg_type() {
                MessageType::MsgAppend => message.get_entries().is_empty(),
                MessageType::MsgSnapshot => false,
                _ => true,
            });
        }
    }
}

impl<O: OlderEntries> Driver<O> {
    /// Checks this node's disk, threads, memory and state. A leader transfers leadership if the result calls for it.
    pub(super) fn check_fitness(&mut self, state: &mut DriverState) {
        let previous_trouble = state.trouble;
        (state.trouble, state.condition) = self.fitness.assess();

        if self.replica.status().role == StateRole::Leader {
            let full = self.full_disks_prevent_quorum(state);
            self.fitness.capacity.set_cluster_full(full);
            self.hand_over_if_needed(state, previous_trouble);
        } else {
            self.fitness.capacity.set_cluster_full(false);
            self.wind_up_leadership(state);
        }
    }

    /// On a node that does not lead, ends what is left from a time when it led.
    fn wind_up_leadership(&mut self, state: &mut DriverState) {
        if state.handing_over {
            state.handing_over = false;
            self.fitness.stall.handed_over(state.origin.elapsed());
        }

        // A stalled former leader stops waiting for its proposals, because the other nodes may commit them long before
        // this node can apply them.
        if state.trouble.stalled && !state.proposals.is_empty() {
            self.replica.give_up_proposals();
        }
    }

    /// Transfers leadership if this leader is impaired, over its memory limit or exposed. Does nothing during the pause
    /// that follows an earlier attempt.
    fn hand_over_if_needed(&mut self, state: &mut DriverState, previous_trouble: Trouble) {
        let trouble = state.trouble;
        let diverged = state.condition.diverged;
        let impaired = trouble != Trouble::default() || diverged;
        let memory_over = self.fitness.capacity.memory_needs_relief();
        let is_exposed = self.is_exposed(state);
        if !impaired && !memory_over && !is_exposed {
            return;
        }
        let now = state.origin.elapsed();
        if !self.fitness.stall.may_hand_over(now) {
            return;
        }

        let target = self.choose_target(state, impaired, memory_over);

        if trouble != previous_trouble && trouble != Trouble::default() {
            program::passing!(
                warn,
                ?trouble,
                target,
                "this leader's disk is full, or one of its threads is stalled"
            );
        }
        if let Some(target) = target
            && self.replica.transfer_to(target).is_ok()
        {
            program::passing!(
                warn,
                ?trouble,
                diverged,
                memory_over,
                is_exposed,
                target,
                "transferring leadership"
            );
            self.fitness.stall.tried(now);
            self.telemetry.forced_handover();
            state.handing_over = true;
        }
    }

    /// Chooses the voter to which this leader transfers leadership by itself. `memory_over` says that this leader is
    /// over its memory limit.
    fn choose_target(&self, state: &DriverState, impaired: bool, memory_over: bool) -> Option<u64> {
        // A voter that is short of memory is better than this leader only if this leader is impaired.
        let accept_short_memory = impaired;
        let target = self.successor(state, accept_short_memory).or_else(|| self.last_resort(state))?;

        // An open successor lets anyone send commands. It is acceptable only if this leader is impaired, or if this
        // leader is over its memory limit and is open itself.
        let accepts_open_target = impaired || (memory_over && !self.fitness.requires_token);
        let target_is_open = state.pulses.get(&target).is_some_and(is_open);
        (accepts_open_target || !target_is_open).then_some(target)
    }

    /// If this leader can't write at all, picks a voter that still writes its log, although its disk counts as full.
    /// Such a voter may refuse new tasks, but it can commit leases and cancellations.
    fn last_resort(&self, state: &DriverState) -> Option<u64> {
        if !state.condition.disk_blocked {
            return None;
        }
        let still_writes = |pulse: &Pulse| {
            accepts_leadership(Some(pulse))
                && !(pulse.trouble.stalled || pulse.condition.disk_blocked || pulse.condition.diverged)
        };
        self.replica.best_transferee(|id| state.pulses.get(&id).is_some_and(still_writes))
    }

    /// Whether this node is open, although a majority of the voters requires a token.
    fn is_exposed(&self, state: &DriverState) -> bool {
        if self.fitness.requires_token {
            return false;
        }

        let voters = self.replica.conf_state().voters;
        let requires_token =
            |id: &&u64| state.pulses.get(*id).is_some_and(|pulse| pulse.requires_token == Some(true));
        voters.iter().filter(requires_token).count() >= quorum(voters.len())
    }

    /// Picks the best successor among the healthy voters. An open voter is picked only if no other voter qualifies.
    fn successor(&self, state: &DriverState, accept_short_memory: bool) -> Option<u64> {
        self.successor_among(state, accept_short_memory, |pulse| !is_open(pulse))
            .or_else(|| self.successor_among(state, accept_short_memory, |_| true))
    }

    /// Picks a healthy voter for which `is_candidate` holds. The order of preference is:
    ///
    /// 1. voters with enough memory and no containment that avoids leadership;
    /// 2. voters with enough memory;
    /// 3. any voter, but only if `accept_short_memory` is set.
    fn successor_among(
        &self,
        state: &DriverState,
        accept_short_memory: bool,
        is_candidate: impl Fn(&Pulse) -> bool,
    ) -> Option<u64> {
        let first_choice = |pulse: &Pulse| {
            is_candidate(pulse) && !pulse.condition.memory_short && !pulse.condition.avoids_leadership
        };
        let second_choice = |pulse: &Pulse| is_candidate(pulse) && !pulse.condition.memory_short;
        let third_choice = |pulse: &Pulse| is_candidate(pulse) && accept_short_memory;

        self.best_healthy_voter(state, first_choice)
            .or_else(|| self.best_healthy_voter(state, second_choice))
            .or_else(|| self.best_healthy_voter(state, third_choice))
    }

    /// The voter that is furthest along among those that are healthy, have not diverged, and for which `suits` holds.
    fn best_healthy_voter(&self, state: &DriverState, suits: impl Fn(&Pulse) -> bool) -> Option<u64> {
        self.replica.best_transferee(|id| {
            let Some(pulse) = state.pulses.get(&id) else { return false };
            is_healthy(Some(pulse)) && !pulse.condition.diverged && suits(pulse)
        })
    }

    /// Transfers leadership to `to`, or to the best member if `to` is `None`. Healthy members are preferred. A
    /// member whose log is suspect or damaged is never asked, because it would not accept.
    pub(super) fn transfer(&mut self, to: Option<u64>, state: &DriverState) -> Result<(), NodeError> {
        let pulse = |id: u64| state.pulses.get(&id);
        let refused = |why: &str| Err(NodeError::NoSuccessor(why.into()));
        match to.and_then(pulse) {
            Some(pulse) if pulse.suspect => {
                return refused(
                    "the log of that node lost its last record in a crash; the node can lead once it has caught up",
                );
            }
            Some(pulse) if pulse.release.request.is_some() => {
                return refused("the log of that node is damaged; repair the node first, or name another");
            }
            _ => {}
        }

        let accept_short_memory = true;
        let any_willing_member = || self.replica.best_transferee(|id| accepts_leadership(pulse(id)));
        match to.or_else(|| self.successor(state, accept_short_memory)).or_else(any_willing_member) {
            Some(target) => self.replica.transfer_to(target).map_err(NodeError::from),
            None if self.replica.status().role != StateRole::Leader => Err(NodeError::NotLeader),
            None => Err(NodeError::NoSuccessor("no other voter has responded recently".into())),
        }
    }

    /// Whether so many voters have a full disk that the others make no quorum.
    fn full_disks_prevent_quorum(&self, state: &DriverState) -> bool {
        let voters = self.replica.conf_state().voters;
        let is_full = |id: &&u64| {
            if **id == self.raft_id {
                state.trouble.full
            } else {
                state.pulses.get(*id).is_some_and(|pulse| pulse.trouble.full)
            }
        };
        let full = voters.iter().filter(is_full).count();
        full > 0 && voters.len() - full < quorum(voters.len())
    }
}

/// Whether the member with this pulse would accept leadership. It would not if its log is suspect or damaged.
fn accepts_leadership(pulse: Option<&Pulse>) -> bool {
    pulse.is_none_or(|pulse| !pulse.suspect && pulse.release.request.is_none())
}

/// Whether the member reports that its clients need no token.
fn is_open(pulse: &Pulse) -> bool {
    pulse.requires_token == Some(false)
}

/// Whether the member can lead, and reports neither a stall nor a full disk.
pub(super) fn is_healthy(pulse: Option<&Pulse>) -> bool {
    accepts_leadership(pulse) && pulse.is_some_and(|pulse| pulse.trouble == Trouble::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_goes_to_members_that_are_well_and_never_to_a_suspect() {
        let well = Pulse::default();
        let full = Pulse { trouble: Trouble { full: true, stalled: false }, ..Pulse::default() };
        let suspect = Pulse { suspect: true, ..Pulse::default() };
        let told = [None, Some(&well), Some(&full), Some(&suspect)];
        assert_eq!(told.map(is_healthy), [false, true, false, false]);
        assert_eq!(told.map(accepts_leadership), [true, true, true, false]);
    }
}
