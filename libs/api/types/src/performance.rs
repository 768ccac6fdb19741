//! How fast a node works, as totals since its process started.
//!
//! A node reports totals instead of rates, because only the reader knows which interval it wants. The reader subtracts
//! the totals of two reports. That also works for a [`Latency`], which is a histogram with the boundaries of
//! [`crate::metrics::LATENCY`]. The difference gives the quantiles of the interval between the two reports.

use crate::metrics::LATENCY;
use serde::{Deserialize, Serialize};

/// The work that a node has done since its process started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Performance {
    /// How many writes this node proposed to Raft and saw applied.
    pub writes: u64,
    /// How many writes this node proposed that were dropped, or whose outcome is unknown.
    pub writes_failed: u64,
    /// How many linearizable reads the node has served.
    pub reads: u64,
    /// How many HTTP requests the node has answered, including those from peers and from the monitor.
    pub requests: u64,
    /// How many HTTP requests the node has answered with a status of 500 or higher.
    pub requests_failed: u64,
    /// The time from proposing a write to its commit.
    pub commit: Latency,
    /// The time that one write to the Raft log takes, including the sync to disk.
    pub log_sync: Latency,
}

/// A histogram of durations.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Latency {
    /// The sum of all durations.
    pub sum_seconds: f64,
    /// How many durations fell into each bucket. The first bucket has those up to 50 microseconds, and the last has
    /// those over 10 seconds. Empty if the distribution is unknown.
    pub buckets: Vec<u64>,
}

impl Latency {
    /// Returns how many durations were recorded.
    pub fn count(&self) -> u64 {
        self.buckets.iter().fold(0, |sum, n| sum.saturating_add(*n))
    }

    /// Returns the durations that were recorded after `earlier`, which must come from the same process. Returns `None`
    /// if the counts show that it does not.
    pub fn since(&self, earlier: &Latency) -> Option<Latency> {
        if self.buckets.len() != earlier.buckets.len() {
            return None;
        }
        let pairs = self.buckets.iter().zip(&earlier.buckets);
        let buckets = pairs
            .map(|(count, earlier_count)| count.checked_sub(*earlier_count))
            .collect::<Option<Vec<u64>>>()?;
        Some(Latency { sum_seconds: (self.sum_seconds - earlier.sum_seconds).max(0.0), buckets })
    }

    /// Returns the duration in seconds below which the share `q` (0 to 1) of all durations stayed, or `None` if there
    /// are no durations.
    ///
    /// The durations within a bucket are assumed to be spread evenly. A quantile beyond the last boundary is reported
    /// as that boundary.
    pub fn quantile(&self, q: f64) -> Option<f64> {
        let count = self.count();
        if count == 0 || self.buckets.len() != LATENCY.len() + 1 {
            return None;
        }

        // Find the bucket in which the running count reaches the wanted rank, and interpolate within that bucket.
        let rank = q.clamp(0.0, 1.0) * count as f64;
        let mut in_lower_buckets = 0.0;
        for (bucket, in_bucket) in self.buckets.iter().enumerate().filter(|(_, n)| **n > 0) {
            let in_bucket = *in_bucket as f64;
            if in_lower_buckets + in_bucket >= rank {
                let lower = if bucket == 0 { 0.0 } else { LATENCY[bucket - 1] };
                let Some(upper) = LATENCY.get(bucket) else { return Some(lower) };
                let share_of_bucket = ((rank - in_lower_buckets) / in_bucket).clamp(0.0, 1.0);
                return Some(lower + (upper - lower) * share_of_bucket);
            }
            in_lower_buckets += in_bucket;
        }
        LATENCY.last().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(counts: &[(usize, u64)]) -> Latency {
        let mut buckets = vec![0; LATENCY.len() + 1];
        for (i, n) in counts {
            buckets[*i] += n;
        }
        Latency { sum_seconds: 1.0, buckets }
    }

    #[test]
    fn quantiles_lie_in_their_bucket() {
        // Bucket 4 is 0.5 to 1 ms, bucket 10 is 50 to 100 ms.
        let latency = of(&[(4, 99), (10, 1)]);
        let half = latency.quantile(0.5).unwrap();
        assert!((0.0005..=0.001).contains(&half), "{half}");
        assert!(latency.quantile(0.995).unwrap() > 0.025);
        assert_eq!(of(&[(LATENCY.len(), 3)]).quantile(0.5), Some(10.0));
        assert_eq!(of(&[]).quantile(0.5), None);
        assert_eq!(Latency::default().quantile(0.5), None);
    }

    #[test]
    fn what_happened_in_between_is_the_difference() {
        let (earlier, later) = (of(&[(4, 10)]), of(&[(4, 10), (10, 5)]));
        let between = later.since(&earlier).unwrap();
        assert_eq!((between.count(), between.buckets[10]), (5, 5));
        assert_eq!(earlier.since(&later), None, "a process that began anew counts from nothing");
        assert_eq!(later.since(&Latency::default()), None);
    }
}
