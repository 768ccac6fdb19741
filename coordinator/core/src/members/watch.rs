//! PURE. Has this leader watched long enough to call a member dead?
//!
//! The leader measures how long each member has been silent. If the leader's own process was stalled (paused,
//! swapped out, on a sleeping machine), it received nothing, and every member looks silent. So a leader removes no
//! member until it has run its periodic check (a *round*) without a break for [`LOOK_MS`]. Every live member sends
//! a message within that time.

/// A leader that has watched for less than this removes no member.
pub const LOOK_MS: u64 = 10_000;
/// A longer gap between two rounds starts the watch again.
const PAUSE_MS: u64 = 2_000;

/// The rounds that one leader has watched without a break.
#[derive(Debug, Default)]
pub struct Watch {
    /// The current unbroken series of rounds, or `None` if this node does not lead.
    rounds: Option<Rounds>,
}

/// The times of the first and the last round of a series, by any monotonic clock.
#[derive(Debug, Clone, Copy)]
struct Rounds {
    first_ms: u64,
    last_ms: u64,
}

impl Watch {
    /// Records a round as the leader. Returns true once it has watched long enough to trust a member's silence.
    pub fn record_round(&mut self, now_ms: u64) -> bool {
        let first_ms = match self.rounds {
            Some(rounds) if now_ms.saturating_sub(rounds.last_ms) <= PAUSE_MS => rounds.first_ms,
            _ => now_ms,
        };
        self.rounds = Some(Rounds { first_ms, last_ms: now_ms });
        now_ms - first_ms >= LOOK_MS
    }

    /// Ends the watch, because this node does not lead.
    pub fn reset(&mut self) {
        self.rounds = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(watch: &mut Watch, from_ms: u64, to_ms: u64) -> bool {
        (from_ms..=to_ms).step_by(250).map(|now| watch.record_round(now)).last().unwrap()
    }

    #[test]
    fn who_stood_still_begins_again() {
        let mut watch = Watch::default();
        assert!(!rounds(&mut watch, 5_000, 14_750), "not long enough");
        assert!(rounds(&mut watch, 15_000, 15_000));
        assert!(rounds(&mut watch, 17_000, 17_000), "a busy machine");
        assert!(!rounds(&mut watch, 19_250, 19_250), "it was away for longer than that");
        assert!(!rounds(&mut watch, 19_500, 29_000));
        assert!(rounds(&mut watch, 29_250, 29_250));
    }

    #[test]
    fn a_new_leader_begins_again() {
        let mut watch = Watch::default();
        assert!(rounds(&mut watch, 0, 20_000));
        watch.reset();
        assert!(!watch.record_round(20_250));
    }
}
