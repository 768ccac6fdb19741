//! Election timeouts, and how they are *stretched* (multiplied by a factor). They are stretched after a series of
//! failed elections, or by a containment, which is a recovery daemon's temporary measure against a faulty node.
//!
//! Stretching delays a replica's own campaigns and a leader's quorum check. Heartbeats keep their pace, and so
//! does the lease during which a follower ignores candidates: a contained voter votes as promptly as any other.
//!
//! An election waits for two disk syncs in sequence, the candidate's and the voter's. If these take longer than the
//! timeout, each election interrupts the previous one. A recovery daemon would then stretch the timers, but a
//! cluster may have no daemon. So the timeout also doubles with every further term without a leader.
//!
//! Invariant: only timing changes, never the rules of a vote. So if only one replica can win an election, it still
//! wins. raft-rs' election priorities are not used, because they let two voters refuse each other for ever.

use super::{OlderEntries, Replica, ReplicaConfig};
use api::service::MAX_TIMER_FACTOR;
use raft::StateRole;

/// Failed elections double the timeout at most this many times.
const MAX_DOUBLINGS: u32 = 4;
const _: () = assert!(1 << MAX_DOUBLINGS >= MAX_TIMER_FACTOR);
/// Every election timeout is below this multiple of the configured maximum.
pub(super) const MAX_STRETCH: usize = 2 << MAX_DOUBLINGS;

/// No timer is longer, so that a stretched one can't overflow. At 10 ms a tick, this is almost two days.
const MAX_TICKS: usize = 1 << 24;

/// Moves apart the timers that rounding to ticks has made equal.
///
/// raft-rs requires heartbeat < shortest election timeout < longest election timeout, or it refuses the config or
/// panics. Candidates also need at least two timeouts to draw from, or they could split the vote for ever.
pub(super) fn spread(config: ReplicaConfig) -> ReplicaConfig {
    let heartbeat_ticks = config.heartbeat_ticks.clamp(1, MAX_TICKS / 4);
    let election_ticks_min = config.election_ticks_min.clamp(heartbeat_ticks + 1, MAX_TICKS / 2);
    let election_ticks_max = config.election_ticks_max.clamp(election_ticks_min + 2, MAX_TICKS);
    ReplicaConfig { heartbeat_ticks, election_ticks_min, election_ticks_max, ..config }
}

impl<O: OlderEntries> Replica<O> {
    /// Stretches the timers by `timer_factor`. With `avoid_leadership`, the replica campaigns later than every
    /// voter with the same factor or a lower one. `contain(1, false)` undoes both.
    pub fn contain(&mut self, timer_factor: u32, avoid_leadership: bool) {
        self.timer_factor = timer_factor.clamp(1, MAX_TIMER_FACTOR) as usize;
        self.avoids_leadership = avoid_leadership;
    }

    pub(super) fn shortest_timeout_ticks(&self) -> usize {
        self.config.election_ticks_min * self.timer_factor
    }

    pub(super) fn longest_timeout_ticks(&self) -> usize {
        self.config.election_ticks_max * self.timer_factor
    }

    /// One tick of raft-rs' timers.
    pub(super) fn tick_raft(&mut self) {
        let longest = self.longest_timeout_ticks();
        // The larger stretch applies: that of a containment, or that of the failed elections.
        let doublings = self.leaderless_terms.saturating_sub(1).min(MAX_DOUBLINGS);
        let factor = self.timer_factor.max(1 << doublings);
        let delay_ticks = if self.avoids_leadership { self.config.election_ticks_max } else { 0 };
        let raft = &mut self.raw.raft;
        raft.set_randomized_election_timeout((delay_ticks + self.drawn_ticks) * factor);

        match raft.state {
            // On a leader, `election_elapsed` times the quorum check and the end of a transfer. To stretch both,
            // let it advance only once per `timer_factor` ticks, by cancelling the other ticks.
            StateRole::Leader if !self.ticks.is_multiple_of(self.timer_factor as u64) => {
                raft.election_elapsed = raft.election_elapsed.saturating_sub(1);
            }
            // Forget a leader that has been silent for the longest timeout. raft-rs does so only when it campaigns,
            // which a learner never does.
            StateRole::Follower if raft.election_elapsed >= longest => raft.leader_id = raft::INVALID_ID,
            _ => {}
        }
        self.raw.tick();
    }

    /// Draws a new election timeout if the term or role has changed, and counts the terms without a leader. raft-rs
    /// would draw from the thread's random generator. The replica's own seeded generator makes a simulation
    /// repeatable.
    pub(super) fn draw_timeout(&mut self) {
        let term = self.raw.raft.term;
        let role = self.raw.raft.state;
        let (term_of_last_draw, _) = self.drawn_for;
        self.leaderless_terms = match self.raw.raft.leader_id {
            raft::INVALID_ID => self.leaderless_terms.saturating_add(u32::from(term > term_of_last_draw)),
            _ => 0,
        };
        if (term, role) == self.drawn_for {
            return;
        }
        self.drawn_for = (term, role);

        // One step of the SplitMix64 generator.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;

        let span = self.config.election_ticks_max - self.config.election_ticks_min;
        // A replica with a damaged log draws from the later half, so it tends to campaign last. It still draws, so
        // that two such replicas don't split the vote every time.
        let earliest = if self.is_damaged() { span / 2 } else { 0 };
        let drawn = earliest + (mixed % (span - earliest) as u64) as usize;
        self.drawn_ticks = self.config.election_ticks_min + drawn;
    }
}

#[cfg(test)]
mod tests {
    use super::super::RecoveredLog;
    use super::super::fixture::{self, Group};
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    /// Ticks a voter with these timers under every containment and after any number of failed elections.
    fn tick_at_every_stretch([heartbeat_ms, min_ms, max_ms]: [usize; 3], seed: u64) {
        let config = ReplicaConfig {
            heartbeat_ticks: heartbeat_ms.div_ceil(10),
            election_ticks_min: min_ms.div_ceil(10),
            election_ticks_max: max_ms.div_ceil(10),
            seed,
            ..fixture::config(1)
        };
        let recovered = RecoveredLog { conf_state: fixture::voters(&[1, 2, 3]), ..RecoveredLog::default() };
        let mut replica = fixture::replica(config, Vec::new(), recovered);
        for term in 1..=u64::from(MAX_DOUBLINGS) + 3 {
            replica.raw.raft.become_follower(term, raft::INVALID_ID);
            for factor in 0..=MAX_TIMER_FACTOR + 1 {
                for avoids_leadership in [false, true] {
                    replica.contain(factor, avoids_leadership);
                    replica.tick();
                }
            }
        }
        assert!(replica.leaderless_terms > MAX_DOUBLINGS, "the longest back-off was reached");
    }

    #[test]
    fn timers_that_round_to_the_same_tick_work() {
        tick_at_every_stretch([50, 151, 160], 1);
        tick_at_every_stretch([1, 2, 3], 1);
    }

    #[allow(clippy::disallowed_methods)] // Only the test reads the environment.
    fn seeded() -> ProptestConfig {
        let seed = std::env::var("HOLDFAST_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
        println!("HOLDFAST_SEED={seed}");
        ProptestConfig {
            rng_seed: RngSeed::Fixed(seed),
            failure_persistence: None,
            ..ProptestConfig::default()
        }
    }

    fn milliseconds() -> impl Strategy<Value = usize> {
        prop_oneof![3 => 0..12_usize, 2 => 0..2_000_usize, 1 => 0..1_usize << 50]
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn all_timers_that_the_config_accepts_work(
            (beat, above_two_beats, span) in (milliseconds(), milliseconds(), milliseconds()),
            seed: u64,
        ) {
            let min_ms = 2 * (beat + 1) + above_two_beats;
            tick_at_every_stretch([beat + 1, min_ms, min_ms + 1 + span], seed);
        }
    }

    #[test]
    fn a_contained_voter_votes_promptly() {
        for (contained, other) in [(2, 3), (3, 2)] {
            let mut group = Group::led_by_1();
            group.replicas[contained - 1].contain(MAX_TIMER_FACTOR, true);
            group.cut_off = 1;
            assert_eq!(group.leaders_after(30), [0, other, other, other]);
        }
    }

    #[test]
    fn a_voter_that_avoids_leadership_wins_if_it_alone_can() {
        let mut group = Group::led_by_1();
        group.replicas[1].contain(u32::MAX, true);
        group.cut_off = 3;
        group.replicas[0].propose(&[], 0, 0, 1).unwrap();
        group.leaders_after(5);
        group.cut_off = 1;
        assert_eq!(group.leaders_after(340), [0, 2, 2, 2]);
    }

    #[test]
    fn stretched_timers_keep_and_transfer_leadership_on_slow_links() {
        let slowed = |factor| {
            let mut group = Group::led_by_1();
            group.replicas.iter_mut().for_each(|replica| replica.contain(factor, false));
            group.delay = 25;
            group
        };
        assert_eq!(slowed(1).leaders_after(60)[0], 0);
        let mut group = slowed(8);
        assert_eq!(group.leaders_after(400), [1; 4]);
        group.replicas[0].propose(&[], 0, 0, 1).unwrap();
        group.replicas[0].transfer_to(3).unwrap();
        assert_eq!(group.leaders_after(400), [3; 4]);
    }

    #[test]
    fn an_election_ends_even_if_votes_outlast_the_timeout() {
        let mut group = Group::led_by_1();
        (group.cut_off, group.vote_delay) = (1, 50);
        let leaders = group.leaders_after(1_500);
        assert!(leaders[1] > 1 && leaders[1..] == [leaders[1]; 3], "{leaders:?}");

        (group.cut_off, group.vote_delay) = (0, 0);
        assert_eq!(group.leaders_after(10), [leaders[1]; 4]);
        group.cut_off = leaders[1];
        let next = group.leaders_after(45)[3];
        assert!(next != 0 && next != leaders[1], "the next election is as prompt as ever");
    }

    #[test]
    fn a_learner_forgets_a_leader_that_it_does_not_hear() {
        let mut group = Group::led_by_1();
        group.cut_off = 4;
        assert_eq!(group.leaders_after(22), [1, 1, 1, 0]);
        group.cut_off = 0;
        assert_eq!(group.leaders_after(3), [1; 4]);
    }
}
