//! PURE. The *skew* is the nodes' time minus this daemon's time. Each daemon corrects its clock by its skew, so that
//! all daemons agree on when a pause ends.
//!
//! Invariant: a running daemon never ends a pause early, even if a minority of the clocks is wrong or all clocks jump.

use jiff::SignedDuration;

/// Clocks that differ by less than this count as equal, because the difference may be only the delay of an answer.
const TOLERANCE: SignedDuration = SignedDuration::from_secs(5);

/// What the daemon remembers about its skew from round to round.
#[derive(Debug, Default)]
pub struct ClockSkew {
    /// The skew that a majority of the nodes last agreed on.
    pub agreed: Option<SignedDuration>,
    /// Whether a pause is in force. The skew then stays as it is, so that the daemon's steady clock times the pause.
    pub is_pinned: bool,
}

impl ClockSkew {
    /// Updates the agreed skew from the `skews` of the nodes that answered, and returns the skew to use.
    /// Until a majority has agreed, the slowest clock counts.
    pub fn update(&mut self, mut skews: Vec<SignedDuration>, node_count: usize) -> SignedDuration {
        skews.iter_mut().filter(|skew| skew.abs() < TOLERANCE).for_each(|skew| *skew = SignedDuration::ZERO);
        skews.sort();

        // The skews are sorted, so a majority agrees if its first and last skew are close.
        if !self.is_pinned || self.agreed.is_none() {
            let majority = node_count / 2 + 1;
            let agreeing = skews.windows(majority).find(|group| group[majority - 1] - group[0] < TOLERANCE);
            self.agreed = agreeing.map(|group| group[0]).or(self.agreed);
        }
        self.agreed.unwrap_or_else(|| skews.into_iter().fold(SignedDuration::ZERO, Ord::min))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_sets_the_time_and_not_during_a_pause() {
        let mut skew = ClockSkew::default();
        for (is_pinned, seconds, expected) in [
            (true, &[3_600][..], 0),
            (true, &[-600, 3_600], -600),
            (true, &[60, 3_600, 61], 60),
            (true, &[3_600; 3], 60),
            (false, &[3_600], 60),
            (false, &[1, -1], 0),
        ] {
            skew.is_pinned = is_pinned;
            let skews = seconds.iter().copied().map(SignedDuration::from_secs).collect();
            assert_eq!(skew.update(skews, 3).as_secs(), expected, "{seconds:?}");
        }
    }
}
