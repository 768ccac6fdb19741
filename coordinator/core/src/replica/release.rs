//! Releasing a replica whose log is damaged. A *release* is the leader's permission to stop voting. The leader
//! grants it only if the other voters form a quorum without the replica.
//!
//! As long as its process runs, the replica has its term, vote and entries in memory. After a restart it could not
//! read them, and it would drop out for good with everything that it had acknowledged. So it should stop as soon as
//! the damage is certain. But one cause may damage several logs, and the periodic check finds all of them within an
//! hour. If each node then stopped by itself, the check would take down the cluster.
//!
//! So the damaged replica asks first. The exchange uses *pulses*, the status messages that every node sends to its
//! peers ten times a second:
//!
//! - The damaged replica puts a [`Request`] into each of its pulses.
//! - The leader *examines* one request at a time, which means that it repeats the request in its own pulses.
//! - Each healthy voter *vouches* for that request by repeating it too.
//! - Once the leader and the vouching voters form a quorum without the damaged replica, the leader grants the
//!   request.
//!
//! A voter is *healthy* if its pulses report no trouble: its log is neither damaged nor suspect (see `suspicion`), and
//! its disk works. A leader whose own log is damaged transfers leadership to a healthy voter first.
//!
//! Invariant: the voters that were not released always form a quorum, even if leaders change and messages are late
//! or lost. The proof needs no record of earlier releases. Among the released replicas, take the one that learned
//! of its damage last. The voters that vouched for it were undamaged after that moment, so none of them has been
//! released, and they form a quorum. The set of voters is fixed meanwhile: a membership change waits while a
//! request is granted, and no request is granted during a change.
//!
//! Without a release, the replica keeps voting until it restarts. It refuses leadership transfers. It still
//! campaigns, though later than the others, because it may be the only live voter that has some committed entry.

use super::{OlderEntries, Replica};
use crate::members::checks::{may_stop_voting, quorum};
use raft::StateRole;
use raft::eraftpb::ConfState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A request is replaced by a new one after this many ticks. A release for the old request then has no effect.
const VALID_TICKS: u64 = 300;
/// What a peer reported counts for this many ticks.
const FRESH_TICKS: u64 = 100;
/// A damaged leader that has started a leadership transfer waits for this many election timeouts before it tries again.
const HAND_OVER_TIMEOUTS: u64 = 4;

/// A replica asks whether it may stop voting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The Raft id of the asking replica.
    member: u64,
    /// The boot nonce of the asking process, so that a release does not outlive that process.
    boot: u64,
    /// When it asked, by its own ticks.
    tick: u64,
}

/// The part of a pulse that carries the exchange about releases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The sender's log is damaged, and this is its request.
    pub request: Option<Request>,
    /// From a leader: the request that it examines. From a healthy voter: the one it vouches for.
    pub examined: Option<Request>,
    /// From a leader: the replica that made the request in `examined` may stop.
    pub granted: bool,
}

/// Why a replica with a damaged log still votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleaseObstacle {
    /// The leader has not answered yet.
    Asking,
    /// This voter is down or not healthy, and has to recover first.
    Missing(u64),
    /// Other logs are damaged too. This member, which may be the replica itself, must be restarted first. The
    /// others then still form a quorum, so the member can rejoin.
    Restart(u64),
    /// Every voter is needed, however healthy the others are.
    TooFewVoters,
}

/// What a peer's last pulse said, and when it arrived.
#[derive(Debug)]
struct Peer {
    at_tick: u64,
    healthy: bool,
    pulse: Release,
}

/// What a replica knows of damaged logs.
#[derive(Debug, Default)]
pub(super) struct Releases {
    /// This replica's request. It is set while its log is damaged.
    own_request: Option<Request>,
    /// Whether the leader has granted `own_request`.
    released: bool,
    /// The request that the leader examines, whether that is this replica or another.
    examined: Option<Request>,
    /// Whether this replica leads and grants `examined`.
    granted: bool,
    peers: BTreeMap<u64, Peer>,
    /// The tick until which a damaged leader waits for the successor that it chose.
    handing_over_until: u64,
}

impl<O: OlderEntries> Replica<O> {
    /// Records whether the last check found the log on disk damaged. Damage can also disappear, when the damaged
    /// part is purged.
    pub fn set_damaged(&mut self, damaged: bool) {
        if damaged != self.is_damaged() {
            self.releases.own_request = damaged.then(|| self.new_request());
            self.releases.released = false;
            // A damaged replica campaigns later. Overwrite the term of the last draw to force a new election timeout.
            self.drawn_for.0 = u64::MAX;
            self.draw_timeout();
        }
    }

    /// Whether its log is known to be damaged.
    pub fn is_damaged(&self) -> bool {
        self.releases.own_request.is_some()
    }

    /// True once the replica is released. It must then stop, and send no further messages.
    pub fn is_released(&self) -> bool {
        self.releases.released
    }

    fn new_request(&self) -> Request {
        Request { member: self.config.raft_id, boot: self.config.boot_nonce, tick: self.ticks }
    }

    /// What this replica's next pulse says about damaged logs.
    pub fn release(&self) -> Release {
        let Releases { own_request, examined, granted, .. } = self.releases;
        if own_request.is_some() || self.suspect.is_some() {
            // A damaged or suspect replica neither vouches nor grants.
            return Release { request: own_request, examined: None, granted: false };
        }
        Release { request: None, examined, granted }
    }

    /// Records what a peer's pulse says about releases, and whether that peer is healthy.
    pub fn hear_release(&mut self, from: u64, pulse: Release, healthy: bool) {
        if from == self.raw.raft.leader_id {
            self.releases.examined = pulse.examined;

            let grants_own_request =
                pulse.granted && self.is_damaged() && pulse.examined == self.releases.own_request;
            // The replica does not stop before its own proposals have their outcomes.
            if grants_own_request && self.proposals.is_empty() {
                self.releases.released = true;
            }
        }
        self.releases.peers.insert(from, Peer { at_tick: self.ticks, healthy, pulse });
    }

    /// Expires old reports and requests. A leader then hands over if it is damaged, or else examines a request.
    pub(super) fn tick_release(&mut self) {
        let now = self.ticks;
        self.releases.peers.retain(|_, peer| now - peer.at_tick <= FRESH_TICKS);
        if self.releases.own_request.is_some_and(|own| now - own.tick >= VALID_TICKS) {
            self.releases.own_request = Some(self.new_request());
        }

        self.releases.granted = false;
        if self.raw.raft.state == StateRole::Leader {
            if self.is_damaged() { self.hand_over_damaged() } else { self.examine() }
        }
    }

    /// Transfers leadership to a healthy voter, which then decides whether this one may stop.
    fn hand_over_damaged(&mut self) {
        let is_healthy = |id| self.healthy_peer(id).is_some();
        if self.ticks >= self.releases.handing_over_until
            && let Some(to) = self.best_transferee(is_healthy)
            && self.transfer_to(to).is_ok()
        {
            let wait_ticks = HAND_OVER_TIMEOUTS * self.longest_timeout_ticks() as u64;
            self.releases.handing_over_until = self.ticks + wait_ticks;
        }
    }

    /// What this peer last reported, if the peer is healthy and its report is recent.
    fn healthy_peer(&self, raft_id: u64) -> Option<&Peer> {
        self.releases.peers.get(&raft_id).filter(|peer| peer.healthy)
    }

    /// Chooses the request to examine, and decides whether it is granted.
    fn examine(&mut self) {
        let request = self.request_to_examine();
        self.releases.examined = request;
        self.releases.granted = request.is_some_and(|request| self.may_grant(request));
    }

    /// The leader stays with the examined request as long as its sender repeats it, and then takes the next one.
    fn request_to_examine(&self) -> Option<Request> {
        let requests = || self.releases.peers.values().filter_map(|peer| peer.pulse.request);
        let repeated = requests().find(|request| Some(*request) == self.releases.examined);
        repeated.or_else(|| requests().next())
    }

    /// Whether this leader and the voters that vouch for `request` form a quorum without the request's sender.
    fn may_grant(&self, request: Request) -> bool {
        let counts = |id: u64| {
            let vouches = self.healthy_peer(id).is_some_and(|peer| peer.pulse.examined == Some(request));
            id == self.config.raft_id || (vouches && self.nearly_caught_up(id))
        };
        !self.change_pending() && may_stop_voting(&self.conf_state().voters, request.member, counts)
    }

    /// True while a leader is releasing a member: the voters must not change meanwhile.
    pub(super) fn has_granted_release(&self) -> bool {
        self.releases.granted
    }

    /// Whether this peer's last pulse is recent enough to count.
    pub fn hears_pulses_of(&self, raft_id: u64) -> bool {
        self.releases.peers.contains_key(&raft_id)
    }

    /// Why this replica still votes with a damaged log; none if its log is intact.
    pub fn release_obstacle(&self) -> Option<ReleaseObstacle> {
        if !self.is_damaged() {
            return None;
        }

        // Each voter is damaged, healthy or missing. The voters are sorted, so every replica names the same one.
        let ConfState { voters, voters_outgoing, .. } = self.conf_state();
        let mut damaged = Vec::new();
        let mut healthy_count = 0;
        let mut missing = Vec::new();
        for &id in &voters {
            let has_request = self.releases.peers.get(&id).is_some_and(|peer| peer.pulse.request.is_some());
            if id == self.config.raft_id || has_request {
                damaged.push(id);
            } else if self.healthy_peer(id).is_some() {
                healthy_count += 1;
            } else {
                missing.push(id);
            }
        }

        let needed = quorum(voters.len());
        if healthy_count >= needed {
            return Some(ReleaseObstacle::Asking);
        }
        if voters.len() <= needed {
            return Some(ReleaseObstacle::TooFewVoters);
        }
        if let Some(&id) = missing.first() {
            return Some(ReleaseObstacle::Missing(id));
        }
        // Advise no restart in a joint configuration, because it could cost the outgoing voters their quorum.
        if !voters_outgoing.is_empty() {
            return Some(ReleaseObstacle::Asking);
        }
        Some(damaged.first().copied().map_or(ReleaseObstacle::Asking, ReleaseObstacle::Restart))
    }
}

#[cfg(test)]
mod tests {
    use super::super::RecoveredLog;
    use super::super::fixture::{Disk, config, replica, settle, voters};
    use super::*;
    use raft::eraftpb::{Message, MessageType};

    fn member(id: u64) -> Replica<Disk> {
        replica(
            config(id),
            Vec::new(),
            RecoveredLog { conf_state: voters(&[1, 2, 3]), ..RecoveredLog::default() },
        )
    }

    /// Delivers messages until there are none, to and from those that are up.
    fn deliver(all: &mut [Replica<Disk>], up: &[u64]) {
        loop {
            let from = |id: &u64| up.contains(id);
            let sent: Vec<Message> =
                all.iter_mut().zip(1u64..).filter(|(_, id)| from(id)).flat_map(|(r, _)| settle(r)).collect();
            if sent.is_empty() {
                return;
            }
            for message in sent.into_iter().filter(|m| up.contains(&m.to)) {
                all[message.to as usize - 1].step(message);
            }
        }
    }

    /// A tick, and a pulse from every node to every other.
    fn round(all: &mut [Replica<Disk>], up: &[u64]) {
        up.iter().for_each(|id| all[*id as usize - 1].tick());
        deliver(all, up);
        let peer_status: Vec<_> = up.iter().map(|id| (*id, all[*id as usize - 1].release())).collect();
        for to in up {
            for (from, told) in peer_status.iter().filter(|(from, _)| from != to) {
                all[*to as usize - 1].hear_release(*from, *told, told.request.is_none());
            }
        }
    }

    /// Three members; 1 leads.
    fn cluster() -> Vec<Replica<Disk>> {
        let mut all: Vec<_> = (1..=3).map(member).collect();
        all[0].campaign();
        (0..5).for_each(|_| round(&mut all, &[1, 2, 3]));
        assert!(all[0].status().leader_ready);
        all
    }

    #[test]
    fn a_damaged_follower_stops_once_the_others_vouch_for_it() {
        let mut all = cluster();
        all[2].set_damaged(true);
        assert_eq!(all[2].release_obstacle(), Some(ReleaseObstacle::Asking));
        assert!(!all[2].is_released(), "not before it was allowed to");
        (0..5).for_each(|_| round(&mut all, &[1, 2, 3]));
        assert!(all[2].is_released());
        assert!(!all[0].is_released() && !all[1].is_released());
    }

    #[test]
    fn with_another_one_down_it_votes_on_and_says_who_is_missing() {
        let mut all = cluster();
        all[2].set_damaged(true);
        (0..2 * FRESH_TICKS).for_each(|_| round(&mut all, &[1, 3]));
        assert!(!all[2].is_released());
        assert_eq!(all[2].release_obstacle(), Some(ReleaseObstacle::Missing(2)));
        (0..5).for_each(|_| round(&mut all, &[1, 2, 3]));
        assert!(all[2].is_released(), "2 is back");
    }

    #[test]
    fn of_two_that_are_damaged_at_once_none_stops_and_both_name_the_same_one() {
        let mut all = cluster();
        all[1].set_damaged(true);
        all[2].set_damaged(true);
        (0..2 * VALID_TICKS).for_each(|_| round(&mut all, &[1, 2, 3]));
        assert!(!all[1].is_released() && !all[2].is_released());
        assert_eq!(
            (all[1].release_obstacle(), all[2].release_obstacle()),
            (Some(ReleaseObstacle::Restart(2)), Some(ReleaseObstacle::Restart(2)))
        );
        // The damaged part of 2 was purged: its log is sound again, and 3 can go.
        all[1].set_damaged(false);
        (0..5).for_each(|_| round(&mut all, &[1, 2, 3]));
        assert!(all[2].is_released() && !all[1].is_released());
    }

    #[test]
    fn no_restart_is_advised_in_a_joint_configuration() {
        let conf_state = ConfState { voters_outgoing: vec![1, 2, 4], ..voters(&[1, 2, 3]) };
        let mut first =
            replica(config(1), Vec::new(), RecoveredLog { conf_state, ..RecoveredLog::default() });
        first.set_damaged(true);
        first.hear_release(2, first.release(), false);
        first.hear_release(3, Release::default(), true);
        assert_eq!(first.release_obstacle(), Some(ReleaseObstacle::Asking));
    }

    #[test]
    fn a_damaged_leader_hands_over_and_stops_as_a_follower() {
        let mut all = cluster();
        all[0].set_damaged(true);
        (0..20).for_each(|_| round(&mut all, &[1, 2, 3]));
        assert_ne!(all[0].status().role, StateRole::Leader);
        assert!(all[1].status().role == StateRole::Leader || all[2].status().role == StateRole::Leader);
        assert!(all[0].is_released());
    }

    #[test]
    fn a_permission_counts_for_its_request_only() {
        let mut all = cluster();
        all[2].set_damaged(true);
        let late = Release { request: None, examined: all[2].release().request, granted: true };
        all[2].set_damaged(false);
        all[2].hear_release(1, late, true);
        assert!(!all[2].is_released(), "its log is sound");
        all[2].tick();
        all[2].set_damaged(true);
        all[2].hear_release(1, late, true);
        assert!(!all[2].is_released(), "that was for the damage before");
        let now = Release { examined: all[2].release().request, ..late };
        all[2].hear_release(2, now, true);
        assert!(!all[2].is_released(), "2 does not lead");
        (0..VALID_TICKS).for_each(|_| round(&mut all, &[3]));
        all[2].hear_release(1, now, true);
        assert!(!all[2].is_released(), "it came too late");
    }

    #[test]
    fn leadership_that_is_handed_to_a_damaged_member_is_not_taken() {
        let mut all = cluster();
        all[2].set_damaged(true);
        let term = all[2].status().term;
        let msg_type = MessageType::MsgTimeoutNow;
        all[2].step(Message { msg_type, from: 1, to: 3, term, ..Message::default() });
        assert_eq!(all[2].status().role, StateRole::Follower);
    }

    #[test]
    fn a_small_cluster_needs_every_voter() {
        let mut alone = replica(
            config(1),
            Vec::new(),
            RecoveredLog { conf_state: voters(&[1]), ..RecoveredLog::default() },
        );
        alone.campaign();
        settle(&mut alone);
        alone.set_damaged(true);
        (0..VALID_TICKS).for_each(|_| alone.tick());
        settle(&mut alone);
        assert!(!alone.is_released() && alone.status().role == StateRole::Leader);
        assert_eq!(alone.release_obstacle(), Some(ReleaseObstacle::TooFewVoters));
    }

    #[test]
    fn a_sole_voter_campaigns_only_once_its_log_is_durable() {
        let mut alone = replica(
            config(1),
            Vec::new(),
            RecoveredLog { conf_state: voters(&[1]), ..RecoveredLog::default() },
        );
        alone.campaign();
        let unwritten = alone.turn().writes;
        for msg_type in [MessageType::MsgHeartbeat, MessageType::MsgTimeoutNow] {
            alone.step(Message { msg_type, from: 2, to: 1, term: 5, ..Message::default() });
        }
        (0..100).for_each(|_| alone.tick());
        assert_eq!(alone.status().role, StateRole::Follower);
        unwritten.iter().for_each(|write| alone.on_durable(write.number));
        settle(&mut alone);
        (0..100).for_each(|_| alone.tick());
        assert_eq!(alone.status().role, StateRole::Leader);
    }
}
