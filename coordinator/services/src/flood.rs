//! PURE. Tracks a *flood*: an episode in which the queue of unfinished tasks is at its limit.
//!
//! Each task that finishes makes room for one more, and the next submission uses that room. If only the present
//! moment counted, such a cluster would change between serving and refusing many times a minute.

use std::collections::BTreeMap;

/// Refusals must span this long to be an episode.
const LASTING_MS: u64 = 1_000;
/// The queue counts as full for this long after a refusal.
const REFUSING_MS: u64 = 10_000;
/// The episode outlasts a pause of this length, such as a submitter's back-off.
pub(crate) const GAP_MS: u64 = 30_000;
/// The most submitters whose refused bytes are counted separately.
const MAX_SUBMITTERS: usize = 32;
/// A flood needs a queue that is at least this full.
const FLOODED_PERCENT: u64 = 50;
/// A queue that is less full than this has room for many small submissions.
const NEARLY_FULL_PERCENT: u64 = 85;

/// The queue at one moment of a monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Level {
    pub(crate) at_ms: u64,
    pub(crate) unfinished: u64,
    pub(crate) limit: u64,
}

impl Level {
    fn is_filled_to(self, percent: u64) -> bool {
        self.unfinished * 100 >= self.limit * percent
    }
}

/// The refusals of the latest flood. Each method gets the queue's present `level`.
#[derive(Debug, Default)]
pub(crate) struct Episode {
    /// The time of the first refusal, and the queue at the last one.
    refusals: Option<(u64, Level)>,
    /// Whether a batch was refused while there was room for many smaller submissions.
    leaves_room: bool,
    refused_bytes: u64,
    bytes_by_submitter: BTreeMap<String, u64>,
}

impl Episode {
    /// Records a refused submission of `bytes`. The refusal is ignored if the queue is less than half full.
    pub(crate) fn refused(&mut self, level: Level, submitter: String, bytes: u64) {
        if !level.is_filled_to(FLOODED_PERCENT) {
            return;
        }
        if !self.continues(level, GAP_MS) {
            *self = Episode::default();
        }

        let first_ms = self.refusals.map_or(level.at_ms, |(first_ms, _)| first_ms);
        self.refusals = Some((first_ms, level));
        self.leaves_room |= !level.is_filled_to(NEARLY_FULL_PERCENT);
        self.refused_bytes += bytes;
        if self.bytes_by_submitter.len() < MAX_SUBMITTERS || self.bytes_by_submitter.contains_key(&submitter)
        {
            *self.bytes_by_submitter.entry(submitter).or_default() += bytes;
        }
    }

    /// Whether the last refusal was less than `gap_ms` ago, and the limit has not changed since.
    fn continues(&self, level: Level, gap_ms: u64) -> bool {
        self.refusals.is_some_and(|(_, last)| last.limit == level.limit && level.at_ms < last.at_ms + gap_ms)
    }

    /// Whether the episode is under way. A new limit or a half-empty queue ends it at once.
    pub(crate) fn is_open(&self, level: Level) -> bool {
        let lasts = self.refusals.is_some_and(|(first_ms, last)| last.at_ms >= first_ms + LASTING_MS);
        lasts && self.continues(level, GAP_MS) && level.is_filled_to(FLOODED_PERCENT)
    }

    /// Whether a client must expect a refusal, even if the queue has room at this moment. That is so shortly after
    /// a refusal, unless the queue is less than half full or still has room for smaller submissions.
    pub(crate) fn is_refusing(&self, level: Level) -> bool {
        // Before the episode is open, a refusal counts for `LASTING_MS`, until it is known whether more follow. The
        // node would otherwise report refusing, serving, and refusing again.
        let lasts_ms = if self.is_open(level) { REFUSING_MS } else { LASTING_MS };
        !self.leaves_room && level.is_filled_to(FLOODED_PERCENT) && self.continues(level, lasts_ms)
    }

    /// The submitter that sent more than half of what was refused.
    pub(crate) fn main_submitter(&self) -> Option<&String> {
        self.bytes_by_submitter
            .iter()
            .find(|(_, bytes)| **bytes * 2 > self.refused_bytes)
            .map(|(name, _)| name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_sways_at_its_limit_is_one_episode() {
        let level = |seconds: u64, unfinished| Level { at_ms: seconds * 1_000, unfinished, limit: 100 };
        let mut episode = Episode::default();
        episode.refused(level(0, 100), "victim".into(), 50);
        assert!(!episode.is_open(level(1, 99)), "one refusal is no flood");
        assert!(episode.is_refusing(level(0, 99)) && !episode.is_refusing(level(1, 99)));
        for second in 1..60 {
            episode.refused(level(second, 98), "script".into(), 50);
            assert!(episode.is_refusing(level(second + 1, 95)));
        }
        assert_eq!(episode.main_submitter().unwrap(), "script");
        assert!(!episode.is_open(level(60, 10)), "the tasks were cancelled");
        assert!(!episode.is_open(Level { limit: 150, ..level(60, 100) }), "the limit was raised");
        assert!(episode.is_open(level(75, 95)) && !episode.is_refusing(level(75, 95)));
        assert!(!episode.is_open(level(95, 95)));
        episode.refused(level(60, 70), "script".into(), 5_000);
        assert!(
            episode.is_open(level(61, 95)) && !episode.is_refusing(level(61, 95)),
            "only large batches are refused"
        );
    }
}
