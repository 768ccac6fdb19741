//! A leader that can't serve transfers leadership: its disk is full or failing, a thread is stalled, it is over its
//! memory limit, or its state is wrong. So does an *exposed* leader: one that is *open* (its clients need no token)
//! while most voters require a token.
//!
//! The checks run once a tick. Their result also goes into the pulse, so that no leader transfers leadership to a
//! node in the same trouble.
//!
//! A node is *suspect* if its log lost its last record in a crash. A node whose log is damaged asks to stop voting,
//! which its pulse shows as `release.request`. A *containment* is a temporary order to a node, for example to avoid
//! leadership.

use crate::capacity::{Capacity, DiskLevel};
use crate::error::NodeError;
use crate::raft::applier::ApplierProgress;
use crate::raft::driver::{Driver, DriverState};
use crate::raft::log::WriterProgress;
use crate::raft::pulse::{Condition, Pulse, Trouble};
use crate::raft::self_check::SelfCheck;
use crate::raft::settings::Settings;
use api::service::Reason;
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
    /// What counts as a stall.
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
        let trouble = Trouble {
            stalled: self
                .stall
                .stalled(busy_for(&self.writer.busy_since), busy_for(&self.applier.busy_since))
                || blockage.is_some_and(|reason| reason != Reason::DiskFull),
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
    /// Checks this node's disk, threads, memory and state. A leader that is unfit or exposed transfers leadership.
    pub(super) fn check_fitness(&mut self, waiting: &mut DriverState) {
        let previous_trouble = waiting.trouble;
        (waiting.trouble, waiting.condition) = self.fitness.assess();
        let trouble = waiting.trouble;

        if self.replica.status().role != StateRole::Leader {
            self.fitness.capacity.set_cluster_full(false);
            if std::mem::take(&mut waiting.handing_over) {
                self.fitness.stall.handed_over(waiting.origin.elapsed());
            }
            if trouble.stalled && !waiting.proposals.is_empty() {
                // A stalled former leader stops waiting for its proposals, because the other nodes may commit them long
                // before this node can apply them.
                self.replica.give_up_proposals();
            }
            return;
        }

        let full = self.full_disks_prevent_quorum(waiting);
        self.fitness.capacity.set_cluster_full(full);

        let diverged = waiting.condition.diverged;
        let memory_over = self.fitness.capacity.memory_needs_relief();
        let impaired = trouble != Trouble::default() || diverged;
        let is_exposed = self.is_exposed(waiting);
        if !impaired && !memory_over && !is_exposed {
            return;
        }
        let now = waiting.origin.elapsed();
        if !self.fitness.stall.may_hand_over(now) {
            return;
        }

        let target = self.choose_target(waiting, impaired, memory_over);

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
            waiting.handing_over = true;
        }
    }

    /// Chooses the voter to which an unfit or exposed leader transfers leadership. The leader is `impaired` if it is
    /// stalled, its disk is full or its state is wrong. `memory_over` says that it is over its memory limit.
    fn choose_target(&self, waiting: &DriverState, impaired: bool, memory_over: bool) -> Option<u64> {
        // If no voter is healthy and this leader can't write at all, any voter that still writes its log will do. Such
        // a voter may refuse new tasks, but it can commit leases and cancellations.
        let still_writes = |pulse: &Pulse| {
            accepts_leadership(Some(pulse))
                && !(pulse.trouble.stalled || pulse.condition.disk_blocked || pulse.condition.diverged)
        };
        let last_resort =
            |id| waiting.condition.disk_blocked && waiting.pulses.get(&id).is_some_and(still_writes);
        let target =
            self.successor(waiting, impaired).or_else(|| self.replica.best_transferee(last_resort))?;

        // An open successor lets anyone send commands. It is acceptable only if this leader is impaired, or if this
        // leader is over its memory limit and is open itself.
        let accepts_open_target = impaired || (memory_over && !self.fitness.requires_token);
        let target_is_open = waiting.pulses.get(&target).is_some_and(is_open);
        (accepts_open_target || !target_is_open).then_some(target)
    }

    /// Whether this node takes commands from anyone, though a majority of the voters would not.
    fn is_exposed(&self, waiting: &DriverState) -> bool {
        if self.fitness.requires_token {
            return false;
        }

        let voters = self.replica.conf_state().voters;
        let is_closed =
            |id: &&u64| waiting.pulses.get(*id).is_some_and(|pulse| pulse.requires_token == Some(true));
        voters.iter().filter(is_closed).count() > voters.len() / 2
    }

    /// Picks the best successor among the voters that are healthy (`is_healthy`) and whose state has not diverged.
    ///
    /// Open voters are considered only if no other voter qualifies. Within each of the two groups, the order is:
    ///
    /// 1. voters with enough memory and no containment that avoids leadership;
    /// 2. voters with enough memory;
    /// 3. any voter, but only if `accept_short_memory` is set.
    fn successor(&self, waiting: &DriverState, accept_short_memory: bool) -> Option<u64> {
        let best_in_group = |may_be_open: bool| {
            let best = |suits: &dyn Fn(Condition) -> bool| {
                self.replica.best_transferee(|id| {
                    waiting.pulses.get(&id).is_some_and(|pulse| {
                        is_healthy(Some(pulse))
                            && !pulse.condition.diverged
                            && (may_be_open || !is_open(pulse))
                            && suits(pulse.condition)
                    })
                })
            };
            best(&|peer| !peer.memory_short && !peer.avoids_leadership)
                .or_else(|| best(&|peer| !peer.memory_short))
                .or_else(|| best(&|_| accept_short_memory))
        };

        // The first pass leaves out the open voters, and the second includes them.
        [false, true].into_iter().find_map(best_in_group)
    }

    /// Transfers leadership to `to`, or to the best member if `to` is `None`. Healthy members are preferred. A
    /// member whose log is suspect or damaged is never asked, because it would not accept.
    pub(super) fn transfer(&mut self, to: Option<u64>, waiting: &DriverState) -> Result<(), NodeError> {
        let pulse = |id: u64| waiting.pulses.get(&id);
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
        match to.or_else(|| self.successor(waiting, accept_short_memory)).or_else(any_willing_member) {
            Some(target) => self.replica.transfer_to(target).map_err(NodeError::from),
            None if self.replica.status().role != StateRole::Leader => Err(NodeError::NotLeader),
            None => Err(NodeError::NoSuccessor("no other voter has responded recently".into())),
        }
    }

    /// Whether so many voters have a full disk that the others make no quorum.
    fn full_disks_prevent_quorum(&self, waiting: &DriverState) -> bool {
        let voters = self.replica.conf_state().voters;
        let is_full = |id: &&u64| {
            if **id == self.raft_id {
                waiting.trouble.full
            } else {
                waiting.pulses.get(*id).is_some_and(|pulse| pulse.trouble.full)
            }
        };
        let full = voters.iter().filter(is_full).count();
        full > 0 && voters.len() - full < voters.len() / 2 + 1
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
