//! PURE. Forecasts when the history will fill the disk, at its present rate of growth.

use std::collections::VecDeque;

/// The time between two samples.
const STEP_SECONDS: u64 = 600;
/// A forecast needs an hour of samples.
const MIN_SAMPLES: usize = 7;
/// Two days of samples, so that each half of the samples covers a full day and night.
const MAX_SAMPLES: usize = 289;

/// The database's size at one time.
#[derive(Clone, Copy)]
struct Sample {
    second: u64,
    bytes: u64,
}

/// How the database's size has developed.
#[derive(Default)]
pub(crate) struct Growth {
    /// The oldest sample comes first.
    samples: VecDeque<Sample>,
}

impl Growth {
    /// Keeps a sample, unless the previous one is less than [`STEP_SECONDS`] old.
    pub(crate) fn observe(&mut self, second: u64, bytes: u64) {
        if self.samples.back().is_none_or(|last| second >= last.second + STEP_SECONDS) {
            self.samples.push_back(Sample { second, bytes });
        }
        if self.samples.len() > MAX_SAMPLES {
            self.samples.pop_front();
        }
    }

    pub(crate) fn can_forecast(&self) -> bool {
        self.samples.len() >= MIN_SAMPLES
    }

    /// The seconds until the disk is full. `None` if there are too few samples, if the history does not grow, or if
    /// retention ends its growth before the disk is full.
    pub(crate) fn seconds_left(&self, free_bytes: u64, retention_days: u64) -> Option<u64> {
        if !self.can_forecast() {
            return None;
        }

        let last = self.samples.len() - 1;
        let seconds_left_at_rate = |from: Sample, to: Sample| {
            let grown_bytes = to.bytes.saturating_sub(from.bytes);
            free_bytes.saturating_mul(to.second - from.second).checked_div(grown_bytes)
        };
        // Forecast from each half of the samples, and use the slower growth. A single import or a single large test
        // run then does not count as a trend.
        let middle = self.samples[last / 2];
        let left = seconds_left_at_rate(self.samples[0], middle)?
            .max(seconds_left_at_rate(middle, self.samples[last])?);
        (left / 86_400 < retention_days).then_some(left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_steady_growth_that_outruns_retention_fills_the_disk() {
        let days_left = |hours: u64, retention_days, size: fn(u64) -> u64| {
            let mut growth = Growth::default();
            (0..=hours * 3_600).step_by(60).for_each(|second| growth.observe(second, size(second)));
            growth.seconds_left(10 * 86_400, retention_days).map(|seconds| seconds / 86_400)
        };
        assert_eq!(
            [0, 1, 100].map(|hours| days_left(hours, 30, |second| second)),
            [None, Some(10), Some(10)]
        );
        assert_eq!(days_left(5, 7, |second| second), None);
        assert_eq!(days_left(5, 30, |second| second.min(900) << 20), None);
    }
}
