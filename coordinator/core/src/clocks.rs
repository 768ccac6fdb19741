//! PURE. How far a peer's clock is from ours.
//!
//! Nodes send each other *pulses*, small periodic messages that the peer answers with an *echo*. A pulse carries our
//! time, and its echo carries the peer's time. The offset is the peer's time minus the midpoint between sending and
//! receiving, and its error is at most half the round trip. So, as in NTP, the recent sample with the shortest round
//! trip is used. Old samples are dropped, because either clock may be stepped.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of recent samples that are kept, which covers a few seconds.
const SAMPLES: usize = 32;

/// The measurement from one pulse and its echo.
#[derive(Debug, Clone, Copy)]
struct Sample {
    rtt: Duration,
    /// The peer's clock minus ours.
    offset_us: i64,
}

/// The last samples of one peer's clock.
#[derive(Debug, Default)]
pub struct PeerClock {
    samples: VecDeque<Sample>,
    /// A moving average of the round-trip time, in which the newest sample weighs one eighth.
    rtt: Option<Duration>,
}

impl PeerClock {
    /// Records a sample. `sent_us` is our wall clock when we sent the pulse, `theirs_us` is the peer's wall clock when
    /// it sent the echo, and `rtt` is the round-trip time.
    pub fn sample(&mut self, sent_us: i64, theirs_us: i64, rtt: Duration) {
        let half_us = i64::try_from(rtt.as_micros() / 2).unwrap_or(i64::MAX);
        let middle_us = sent_us.saturating_add(half_us);
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { rtt, offset_us: theirs_us.saturating_sub(middle_us) });
        self.rtt = Some(self.rtt.map_or(rtt, |old| (old * 7 + rtt) / 8));
    }

    /// The peer's clock minus ours; none before the first sample.
    pub fn offset_us(&self) -> Option<i64> {
        self.samples.iter().min_by_key(|sample| sample.rtt).map(|sample| sample.offset_us)
    }

    /// The round trip, smoothed.
    pub fn rtt(&self) -> Option<Duration> {
        self.rtt
    }

    /// The shortest round trip among the last samples.
    pub fn shortest_rtt(&self) -> Option<Duration> {
        self.samples.iter().map(|sample| sample.rtt).min()
    }

    /// Drops all samples. To be called for a new connection, for which the old measurements are not valid.
    pub fn forget(&mut self) {
        *self = PeerClock::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn us(us: u64) -> Duration {
        Duration::from_micros(us)
    }

    #[test]
    fn the_shortest_round_trip_is_believed() {
        let mut clock = PeerClock::default();
        assert_eq!((clock.offset_us(), clock.rtt()), (None, None));
        // The peer is 250 ms ahead. A slow way back makes it look 40 ms less.
        clock.sample(1_000_000, 1_000_000 + 250_000 + 10_000, us(100_000));
        assert_eq!(clock.offset_us(), Some(210_000));
        clock.sample(2_000_000, 2_000_000 + 250_000 + 100, us(200));
        clock.sample(3_000_000, 3_000_000 + 250_000 + 40_000, us(50_000));
        assert_eq!(clock.offset_us(), Some(250_000));
    }

    #[test]
    fn a_step_of_either_clock_shows_within_the_samples() {
        let mut clock = PeerClock::default();
        (0..SAMPLES).for_each(|_| clock.sample(0, 50, us(100)));
        assert_eq!(clock.offset_us(), Some(0));
        (0..SAMPLES).for_each(|_| clock.sample(0, 3_600_000_100, us(200)));
        assert_eq!(clock.offset_us(), Some(3_600_000_000));
    }

    #[test]
    fn the_round_trip_is_smoothed() {
        let mut clock = PeerClock::default();
        clock.sample(0, 0, us(800));
        clock.sample(0, 0, us(1600));
        assert_eq!(clock.rtt(), Some(us(900)));
        clock.forget();
        assert_eq!(clock.rtt(), None);
    }
}
