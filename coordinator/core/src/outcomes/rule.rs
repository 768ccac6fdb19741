//! The rule: a place has a setback if at least half of its work goes wrong, far more than in a reference, and not by
//! chance. The reference is its peers or its past.

/// A symptom must show in this many runs. The failures within one run often have one cause, such as a flaky fixture.
pub(super) const MIN_RUNS: usize = 3;
/// One run is enough if a worker has been broken from its start, and has failed this many tests with one error.
pub(super) const MANY_TESTS: usize = 10;
/// This many good runs in a row end a setback.
pub(super) const RUNS_TO_RECOVER: usize = 3;
/// A project's or a place's *recent* runs are this many of its latest.
pub(super) const RECENT_RUNS: usize = 10;
/// A place must fail this many times as often as the reference.
const RATE_FACTOR: usize = 4;
/// A difference is unusual if its probability by chance is below this value.
pub(super) const UNUSUAL_BELOW: f64 = 1e-4;
/// Larger tallies are scaled down to this total, because the cost of the test grows with the square of the total.
const MAX_TESTED_TOTAL: usize = 512;
/// Work is overdue if it takes this many times as long as usual, and this much longer.
pub(super) const OVERDUE_FACTOR: u64 = 3;
const OVERDUE_MS: u64 = 5_000;

/// How many results there are, and how many of them are failures.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tally {
    pub(super) failed: usize,
    pub(super) total: usize,
}

impl Tally {
    /// Counts results, each of which is true if it is a failure.
    pub(super) fn count(failures: impl IntoIterator<Item = bool>) -> Tally {
        let mut tally = Tally::default();
        for has_failed in failures {
            tally.failed += usize::from(has_failed);
            tally.total += 1;
        }
        tally
    }

    pub(super) fn passed(self) -> usize {
        self.total - self.failed
    }

    pub(super) fn fails_half(self) -> bool {
        self.failed > 0 && 2 * self.failed >= self.total
    }

    pub(super) fn is_far_worse_than(self, reference: Tally) -> bool {
        // This compares the two rates, without the divisions.
        self.fails_half() && self.failed * reference.total >= RATE_FACTOR * reference.failed * self.total
    }

    /// Whether the symptom is new to the reference, or too frequent here to be its usual noise.
    pub(super) fn is_unusual_for(self, reference: Tally) -> bool {
        reference.failed == 0 || self.chance_beside(reference) < UNUSUAL_BELOW
    }

    /// Fisher's exact test: the chance that at least this many of all failures fall on this side, if the side makes no
    /// difference.
    pub(super) fn chance_beside(self, reference: Tally) -> f64 {
        let own = self.scaled_down();
        let other = reference.scaled_down();
        // The logarithm of "n choose k". The number itself could overflow.
        let ln_choose =
            |n: usize, k: usize| (0..k).map(|i| ((n - i) as f64 / (k - i) as f64).ln()).sum::<f64>();

        let failures = own.failed + other.failed;
        let ln_all_ways = ln_choose(own.total + other.total, failures);
        let chance_of_exactly =
            |k: usize| (ln_choose(own.total, k) + ln_choose(other.total, failures - k) - ln_all_ways).exp();
        (own.failed..=own.total.min(failures)).map(chance_of_exactly).sum()
    }

    fn scaled_down(self) -> Tally {
        if self.total <= MAX_TESTED_TOTAL {
            return self;
        }
        Tally { failed: (self.failed * MAX_TESTED_TOTAL).div_ceil(self.total), total: MAX_TESTED_TOTAL }
    }
}

/// How long some work took, and how long it usually takes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pace {
    pub(super) took_ms: u64,
    pub(super) usual_ms: u64,
}

impl Pace {
    pub(super) fn add(&mut self, took_ms: u32, usual_ms: u32) {
        self.took_ms += u64::from(took_ms);
        self.usual_ms += u64::from(usual_ms);
    }

    pub(super) fn is_slow(self) -> bool {
        self.took_ms > OVERDUE_FACTOR * self.usual_ms
    }

    pub(super) fn is_overdue(self) -> bool {
        self.is_slow() && self.took_ms >= self.usual_ms + OVERDUE_MS
    }
}

/// Returns the current *episode* of a series: all from its first failure since it last recovered. A symptom that comes
/// and goes therefore stays one episode. The result is empty if the series has recovered.
pub(super) fn episode<T>(series: &[T], has_failed: impl Fn(&T) -> bool) -> &[T] {
    let mut start = series.len();
    for (index, item) in series.iter().enumerate().rev() {
        if has_failed(item) {
            start = index;
        } else if start - index >= RUNS_TO_RECOVER {
            break;
        }
    }
    &series[start..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_episode_lasts_through_short_recoveries() {
        for (series, expected) in [("", ""), ("x...", ""), ("..x..x.", "x..x."), ("x...xx", "xx")] {
            assert_eq!(episode(series.as_bytes(), |run| *run == b'x'), expected.as_bytes());
        }
    }

    #[test]
    fn the_chance_is_that_of_fishers_test() {
        // There are 70 ways to choose four of eight.
        let chance = Tally { failed: 4, total: 4 }.chance_beside(Tally { failed: 0, total: 4 });
        assert!((chance - 1.0 / 70.0).abs() < 1e-9, "{chance}");
    }
}
