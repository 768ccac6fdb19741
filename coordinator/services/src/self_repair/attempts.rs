//! PURE. The retry schedule of a repair: a growing pause, and a limited number of attempts.

use std::time::Duration;

/// Attempts before a repair is given up.
pub const MAX_ATTEMPTS: u32 = 5;
/// The pause after the first attempt; each later one doubles it.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// Attempts are forgotten once the part is healthy this long after the last attempt.
const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// The attempts made so far. Times are those of any monotonic clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Attempts {
    made: u32,
    /// When the last attempt began.
    last_began_at: Option<Duration>,
}

impl Attempts {
    /// Whether another attempt may be made.
    pub fn due(&self, now: Duration) -> bool {
        let pause = FIRST_PAUSE * 2u32.pow(self.made.saturating_sub(1).min(16));
        self.made < MAX_ATTEMPTS && self.last_began_at.is_none_or(|last| now >= last + pause)
    }

    /// Records an attempt and returns its number, from 1.
    pub fn begin(&mut self, now: Duration) -> u32 {
        self.made += 1;
        self.last_began_at = Some(now);
        self.made
    }

    /// Records that the part is healthy. All attempts are forgotten if the last one is older than [`FORGET_AFTER`].
    pub fn record_healthy(&mut self, now: Duration) {
        if self.last_began_at.is_some_and(|last| now >= last + FORGET_AFTER) {
            *self = Attempts::default();
        }
    }

    /// Whether no further attempt will be made until the part is repaired by other means.
    pub fn given_up(&self) -> bool {
        self.made >= MAX_ATTEMPTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn each_pause_is_twice_the_last_and_there_is_an_end() {
        let (mut attempts, mut now, mut made) = (Attempts::default(), s(100), Vec::new());
        for _ in 0..100_000 {
            if attempts.due(now) {
                attempts.begin(now);
                made.push(now.as_secs() - 100);
            }
            now += s(1);
        }
        assert_eq!(made, [0, 10, 30, 70, 150]);
        assert!(attempts.given_up());
    }

    #[test]
    fn what_failed_is_forgotten_after_an_hour_without_a_fault_only() {
        let mut attempts = Attempts::default();
        for at in 0..MAX_ATTEMPTS {
            attempts.begin(s(at.into()));
        }
        attempts.record_healthy(s(60));
        assert!(attempts.given_up(), "sound for a minute: it may be the same fault again");
        assert!(!attempts.due(s(10_000)), "it was never sound");
        attempts.record_healthy(s(3700));
        assert!(attempts.due(s(3700)));
    }
}
