//! PURE. The *tiers* of history: tables that store the samples at different resolutions. A finer tier is kept for a
//! shorter time.
//!
//! The first tier holds the raw samples. Each further tier aggregates the one before into wider buckets: minimum,
//! maximum, sum, count and last. A query is answered from the coarsest tier that is fine enough. Times that this tier
//! has already dropped come from a coarser tier, and times that it has not aggregated yet come from a finer tier.

/// Seconds of each tier's buckets; the first holds samples as they were taken.
pub const SECONDS: [u64; 4] = [1, 10, 60, 3_600];
/// How many tiers there are.
pub const COUNT: usize = SECONDS.len();

/// The table of a tier.
pub const fn table(tier: usize) -> &'static str {
    ["samples_1s", "samples_10s", "samples_1m", "samples_1h"][tier]
}

/// What a tier holds: buckets that begin at `from_ms` or later and before `to_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierRange {
    /// The start of its first bucket.
    pub from_ms: i64,
    /// The exclusive end. The first tier has no end.
    pub to_ms: i64,
}

impl TierRange {
    /// The range that contains every time.
    pub const ALL_TIME: TierRange = TierRange { from_ms: i64::MIN, to_ms: i64::MAX };
    /// An empty range that lies before every time.
    pub const NO_TIME: TierRange = TierRange { from_ms: i64::MIN, to_ms: i64::MIN };
}

/// A part of an answer: which tier gives which time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    pub tier: usize,
    pub from_ms: i64,
    /// The exclusive end.
    pub to_ms: i64,
}

/// The coarsest tier whose buckets are no wider than `step_seconds`.
pub fn fitting(step_seconds: u64) -> usize {
    SECONDS.iter().rposition(|seconds| *seconds <= step_seconds).unwrap_or(0)
}

/// Splits the time from `from_ms` to `to_ms` among the tiers, preferring `tier`. `ranges` has the range that each tier
/// covers. The parts are in order of time and don't overlap.
pub fn parts(ranges: &[TierRange; COUNT], tier: usize, from_ms: i64, to_ms: i64) -> Vec<Part> {
    let mut parts = Vec::new();
    add_older_parts(ranges, tier, from_ms, to_ms.min(ranges[tier].from_ms), &mut parts);
    add_unless_empty(&mut parts, tier, from_ms.max(ranges[tier].from_ms), to_ms.min(ranges[tier].to_ms));
    add_newer_parts(ranges, tier, from_ms.max(ranges[tier].to_ms), to_ms, &mut parts);
    parts
}

fn add_unless_empty(parts: &mut Vec<Part>, tier: usize, from_ms: i64, to_ms: i64) {
    if from_ms < to_ms {
        parts.push(Part { tier, from_ms, to_ms });
    }
}

/// Adds the parts for the time that `tier` has already dropped. They come from coarser tiers, which are kept longer.
fn add_older_parts(
    ranges: &[TierRange; COUNT],
    tier: usize,
    from_ms: i64,
    to_ms: i64,
    parts: &mut Vec<Part>,
) {
    let coarser = tier + 1;
    if from_ms >= to_ms || coarser >= COUNT {
        return;
    }
    add_older_parts(ranges, coarser, from_ms, to_ms.min(ranges[coarser].from_ms), parts);
    // Skip the coarser tier unless it has a complete bucket from before this tier's start. For example, if the first
    // sample was taken at 12:40, its hourly bucket begins at 12:00. A chart that used this bucket would draw a point at
    // 12:00, when nothing was observed.
    if ranges[coarser].from_ms + SECONDS[coarser] as i64 * 1_000 > ranges[tier].from_ms {
        return;
    }
    add_unless_empty(parts, coarser, from_ms.max(ranges[coarser].from_ms), to_ms.min(ranges[coarser].to_ms));
}

/// Adds the parts for the time that `tier` has not aggregated yet. They come from finer tiers.
fn add_newer_parts(
    ranges: &[TierRange; COUNT],
    tier: usize,
    from_ms: i64,
    to_ms: i64,
    parts: &mut Vec<Part>,
) {
    if from_ms >= to_ms || tier == 0 {
        return;
    }
    let finer = tier - 1;
    add_unless_empty(parts, finer, from_ms.max(ranges[finer].from_ms), to_ms.min(ranges[finer].to_ms));
    add_newer_parts(ranges, finer, from_ms.max(ranges[finer].to_ms), to_ms, parts);
}

/// Rounds `newest_ms` down to the start of its bucket in `tier`. If the newest sample has that time, all buckets before
/// the result are complete.
pub const fn complete_to(tier: usize, newest_ms: i64) -> i64 {
    let width = SECONDS[tier] as i64 * 1_000;
    newest_ms.div_euclid(width) * width
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: i64 = i64::MAX;

    fn held(ranges: [(i64, i64); COUNT]) -> [TierRange; COUNT] {
        ranges.map(|(from_ms, to_ms)| TierRange { from_ms, to_ms })
    }

    fn of(parts: Vec<Part>) -> Vec<(usize, i64, i64)> {
        parts.into_iter().map(|p| (p.tier, p.from_ms, p.to_ms)).collect()
    }

    #[test]
    fn the_step_chooses_the_tier() {
        assert_eq!([1, 9, 10, 59, 60, 3_599, 3_600, 86_400].map(fitting), [0, 0, 1, 1, 2, 2, 3, 3]);
    }

    #[test]
    fn what_is_not_joined_yet_comes_from_finer_tiers() {
        let held = held([(900_000, OPEN), (800_000, 990_000), (600_000, 960_000), (0, 0)]);
        assert_eq!(
            of(parts(&held, 2, 700_000, 1_000_000)),
            [(2, 700_000, 960_000), (1, 960_000, 990_000), (0, 990_000, 1_000_000)]
        );
    }

    #[test]
    fn what_a_tier_has_lost_comes_from_coarser_ones() {
        let held = held([(900_000, OPEN), (800_000, 990_000), (600_000, 960_000), (-3_600_000, 3_600_000)]);
        assert_eq!(
            of(parts(&held, 0, 100_000, 1_000_000)),
            [(3, 100_000, 600_000), (2, 600_000, 800_000), (1, 800_000, 900_000), (0, 900_000, 1_000_000)]
        );
        assert_eq!(of(parts(&held, 1, 0, 100_000)), [(3, 0, 100_000)]);
    }

    #[test]
    fn nothing_is_told_of_the_time_before_the_first_sample() {
        // All tiers begin with the sample of 115 s; their buckets begin before it.
        let held = held([(115_000, OPEN), (110_000, 190_000), (60_000, 180_000), (0, 0)]);
        assert_eq!(of(parts(&held, 0, 0, 200_000)), [(0, 115_000, 200_000)]);
        assert_eq!(of(parts(&held, 1, 0, 200_000)), [(1, 110_000, 190_000), (0, 190_000, 200_000)]);
    }

    #[test]
    fn parts_never_overlap_and_lie_within_what_was_asked() {
        let mut seed = 7_u64;
        let mut next = |below: i64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) as i64 % below
        };
        for _ in 0..20_000 {
            // Finer tiers begin later and reach further.
            let mut from = [next(100), next(100), next(100), next(100)];
            from.sort_unstable_by(|a, b| b.cmp(a));
            let mut to = [0, next(100), next(100), next(100)];
            to[1..].sort_unstable_by(|a, b| b.cmp(a));
            to[0] = OPEN;
            let held = held([0, 1, 2, 3].map(|i| (from[i], to[i].max(from[i]))));
            let (a, b) = (next(120), next(120));
            let found = parts(&held, next(4) as usize, a, b);
            assert!(found.windows(2).all(|w| w[0].to_ms <= w[1].from_ms), "{held:?} {found:?}");
            assert!(found.iter().all(|p| a <= p.from_ms && p.to_ms <= b && p.from_ms < p.to_ms), "{found:?}");
        }
    }

    #[test]
    fn a_bucket_is_complete_when_a_later_sample_came() {
        assert_eq!(complete_to(1, 12_345), 10_000);
        assert_eq!(complete_to(2, 60_000), 60_000);
        assert_eq!(complete_to(2, -1), -60_000);
    }
}
