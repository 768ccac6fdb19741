//! Failover without waiting for the election timeout, when the leader's process has exited.
//!
//! The kernel closes a dead process's connections and refuses new ones. A follower that sees both forgets its
//! leader at once, so that it can answer candidates. The remaining voters then campaign one after another, in the
//! order of their ids, because random timeouts this short would split the vote. Each voter has a *slot*, the
//! time in which only it campaigns. After one election timeout, the usual timers take over.
//!
//! Invariant: a replica acts only on what it saw itself, and starts with a pre-vote. Voters that still hear from
//! the leader ignore the pre-vote, so a leader that reaches a majority keeps its term.

use super::{OlderEntries, Replica};
use raft::StateRole;
use raft::eraftpb::Message;

/// Slots that fit into the shortest election timeout. Operators size that timeout for their round trips.
const SLOTS_PER_TIMEOUT: usize = 6;

/// When this replica campaigns, after the leader of `term` exited.
#[derive(Debug, Clone, Copy)]
pub(super) struct CampaignSlots {
    term: u64,
    /// The tick at which this replica's next slot begins.
    next_tick: u64,
    /// The length of one slot.
    slot_ticks: u64,
    /// The time in which every remaining voter has one slot.
    period_ticks: u64,
    /// The tick after which the usual timers take over.
    last_tick: u64,
}

impl<O: OlderEntries> Replica<O> {
    /// Reports that the connections to member `raft_id` are closed and that its address refused a new one. If that
    /// member is the leader, the fast failover begins. If this replica is not `fit` to lead, it votes at once, but
    /// waits for its election timeout before it campaigns.
    pub fn on_connection_refused(&mut self, raft_id: u64, fit: bool) {
        let raft = &mut self.raw.raft;
        if raft.state != StateRole::Follower || raft.leader_id != raft_id {
            return;
        }
        raft.leader_id = raft::INVALID_ID;
        let term = raft.term;

        // Every follower sorts the remaining voters in the same way, so each gets a slot of its own.
        let mut voters = self.conf_state().voters;
        voters.retain(|voter| *voter != raft_id);
        voters.sort_unstable();
        let rank = voters.iter().position(|voter| *voter == self.config.raft_id);
        let timeout_ticks = self.shortest_timeout_ticks();
        let slot_ticks = (timeout_ticks / SLOTS_PER_TIMEOUT).max(1);
        let eager = fit && !self.avoids_leadership && !self.is_damaged();
        if !eager {
            self.campaign_slots = None;
            return;
        }
        self.campaign_slots = rank.map(|rank| CampaignSlots {
            term,
            next_tick: self.ticks + 1 + (rank * slot_ticks) as u64,
            slot_ticks: slot_ticks as u64,
            period_ticks: (voters.len() * slot_ticks) as u64,
            last_tick: self.ticks + timeout_ticks as u64,
        });
    }

    /// Delays this replica's campaign by one slot if the candidate in `request` may get its vote. The candidate
    /// needs that time to sync its own vote, and a second candidate could split the vote.
    pub(super) fn give_way_to(&mut self, request: &Message) {
        let may_win = self.raw.raft.raft_log.is_up_to_date(request.index, request.log_term);
        if may_win && let Some(slots) = &mut self.campaign_slots {
            slots.next_tick += slots.slot_ticks;
        }
    }

    /// Campaigns if this replica's slot has come and there is still no leader. Slots repeat, because the other
    /// voters may have noticed the exit later, or may have a shorter log.
    pub(super) fn campaign_in_turn(&mut self) {
        let raft = &self.raw.raft;
        let undecided = |slots: &CampaignSlots| {
            raft.term == slots.term && raft.leader_id == raft::INVALID_ID && self.ticks <= slots.last_tick
        };
        self.campaign_slots = self.campaign_slots.filter(undecided);
        if let Some(slots) = self.campaign_slots.as_mut().filter(|slots| slots.next_tick <= self.ticks) {
            slots.next_tick += slots.period_ticks;
            self.campaign();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::Group;

    #[test]
    fn a_leader_that_exited_is_replaced_before_any_timeout() {
        let mut group = Group::led_by_1();
        group.cut_off = 1;
        group.replicas[1..].iter_mut().for_each(|replica| replica.on_connection_refused(1, true));
        assert_eq!(group.leaders_after(6), [1, 2, 2, 2]);
    }

    #[test]
    fn the_voter_with_the_longer_log_wins_in_its_turn() {
        let mut group = Group::led_by_1();
        group.cut_off = 2;
        group.replicas[0].propose(&[], 0, 0, 1).unwrap();
        group.leaders_after(3);
        group.cut_off = 1;
        group.replicas[1..].iter_mut().for_each(|replica| replica.on_connection_refused(1, true));
        assert_eq!(group.leaders_after(8), [1, 3, 3, 3]);
    }

    #[test]
    fn no_second_candidate_appears_while_the_first_asks_for_votes() {
        let mut group = Group::led_by_1();
        (group.cut_off, group.delay) = (1, 2);
        for replica in &mut group.replicas[1..] {
            replica.contain(3, false);
            replica.on_connection_refused(1, true);
        }
        for _ in 0..20 {
            group.leaders_after(1);
            assert_eq!(group.replicas[2].raw.raft.state, raft::StateRole::Follower);
        }
        assert_eq!(group.leaders_after(1)[1..], [2; 3]);
    }

    #[test]
    fn a_voter_that_should_not_lead_votes_and_does_not_campaign() {
        for contained in [false, true] {
            let mut group = Group::led_by_1();
            group.cut_off = 1;
            group.replicas[1].contain(1, contained);
            group.replicas[1].on_connection_refused(1, contained);
            group.replicas[2].on_connection_refused(1, true);
            assert_eq!(group.leaders_after(8), [1, 3, 3, 3]);
        }
    }

    #[test]
    fn a_follower_that_alone_is_refused_deposes_no_leader() {
        let mut group = Group::led_by_1();
        let term = group.replicas[0].status().term;
        for _ in 0..100 {
            group.replicas[1].on_connection_refused(1, true);
            group.replicas[2].on_connection_refused(2, true);
            group.leaders_after(1);
        }
        assert_eq!(group.leaders_after(10), [1; 4]);
        assert!(group.replicas.iter().all(|replica| replica.status().term == term));
    }
}
