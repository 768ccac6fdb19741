//! PURE. Decides which time a node believes when it deletes history for its age.
//!
//! A clock that is a year ahead makes all history look old, and deleting can't be undone. So a reading has to pass two
//! checks. First, a majority of the voters' clocks must have reached that time. Second, the time must not have jumped
//! ahead. The second check is the only protection of a single node, and it also catches a time server that misleads
//! every node at once.
//!
//! To see a jump, the node subtracts its uptime from each reading. The result is the time at which the process started,
//! which changes only if the clocks jump. Throughout, `keep_ms` is the retention period.

use std::time::Duration;

/// The largest jump that is believed.
const MAX_JUMP_MS: i64 = 86_400_000;
/// A jump is also not believed if it exceeds the retention period divided by this number.
const RETENTION_DIVISOR: i64 = 10;

/// The latest time that a majority of `voters` clocks have reached. None if too few of them could be read.
pub(super) fn time_of_majority(mut readings_ms: Vec<i64>, voters: usize) -> Option<i64> {
    readings_ms.sort_unstable_by(|a, b| b.cmp(a));
    readings_ms.get(voters / 2).copied()
}

/// The time by which access tokens expire. `None` if too few of the `voters` clocks could be read.
///
/// This is `own_ms`, unless a majority of the clocks are later than that, or a majority are earlier. Then it is the
/// nearest time that no majority contradicts. For example, clocks of 10, 11 and 900 correct an own time of 900 to 11.
///
/// A slow clock is corrected too, because it would admit expired tokens.
pub(super) fn corrected_time(own_ms: i64, mut readings_ms: Vec<i64>, voters: usize) -> Option<i64> {
    readings_ms.sort_unstable();
    let latest_ms = *readings_ms.get(voters / 2)?;
    let earliest_ms = time_of_majority(readings_ms, voters)?;
    Some(own_ms.max(earliest_ms).min(latest_ms))
}

/// What the clocks say.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    /// The time of the majority, Unix milliseconds.
    pub(super) wall_ms: i64,
    /// How long this process has run, by the monotonic clock.
    pub(super) uptime: Duration,
    /// Whether the cluster has only one voter, so that no other clock confirms the time.
    pub(super) has_single_voter: bool,
}

impl Reading {
    /// When this process began, if the reading is right. It stays the same for as long as the clock runs evenly.
    fn process_start_ms(&self) -> i64 {
        self.wall_ms.saturating_sub(i64::try_from(self.uptime.as_millis()).unwrap_or(i64::MAX))
    }
}

/// Notices when the time jumps ahead.
#[derive(Debug)]
pub(super) struct JumpWatch {
    /// When this process began, by the time that is believed.
    process_start_ms: i64,
}

impl JumpWatch {
    /// Starts watching at a process's first reading. `last_known_ms` is the last time that an earlier process believed.
    /// If it is given, a first reading that is too far ahead of it counts as a jump.
    pub(super) fn begin(first: Reading, last_known_ms: Option<i64>, keep_ms: i64) -> JumpWatch {
        if let Some(last_known_ms) = last_known_ms {
            let watch = JumpWatch::believing(Reading { wall_ms: last_known_ms, ..first });
            if watch.lead_ms(first) > tolerance_ms(keep_ms) {
                return watch;
            }
        }
        JumpWatch::believing(first)
    }

    /// Accepts a reading as correct, however far it has jumped.
    pub(super) fn believing(reading: Reading) -> JumpWatch {
        JumpWatch { process_start_ms: reading.process_start_ms() }
    }

    /// By how much the reading is ahead, if that is too much to believe.
    pub(super) fn jump_ms(&mut self, reading: Reading, keep_ms: i64) -> Option<i64> {
        // If a single voter's clock is set back, measure later jumps from the new, earlier time. The time before
        // may have been wrong, so a return to it must count as a jump.
        if reading.has_single_voter {
            self.process_start_ms = self.process_start_ms.min(reading.process_start_ms());
        }

        let lead_ms = self.lead_ms(reading);
        (lead_ms > tolerance_ms(keep_ms)).then_some(lead_ms)
    }

    /// How far the reading is ahead of the believed time.
    fn lead_ms(&self, reading: Reading) -> i64 {
        reading.process_start_ms().saturating_sub(self.process_start_ms)
    }
}

/// The largest jump that is believed with this retention period.
fn tolerance_ms(keep_ms: i64) -> i64 {
    MAX_JUMP_MS.min(keep_ms / RETENTION_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;
    const KEEP_MS: i64 = 30 * 24 * HOUR_MS;

    fn sole(wall_hours: i64, uptime_hours: u64) -> Reading {
        Reading {
            wall_ms: wall_hours * HOUR_MS,
            uptime: Duration::from_secs(uptime_hours * 3600),
            has_single_voter: true,
        }
    }

    #[test]
    fn a_minority_of_clocks_decides_nothing() {
        assert_eq!(time_of_majority(vec![900, 10, 11], 3), Some(11));
        assert_eq!(time_of_majority(vec![-900, 10, 11], 3), Some(10));
        assert_eq!(time_of_majority(vec![900, 10], 3), Some(10));
        assert_eq!(time_of_majority(vec![900, 900, 10, 11], 4), Some(11));
        assert_eq!(time_of_majority(vec![900], 3), None);
        assert_eq!(time_of_majority(vec![900], 1), Some(900));
    }

    #[test]
    fn only_a_majority_corrects_the_own_clock() {
        assert_eq!(corrected_time(900, vec![900, 10, 11], 3), Some(11));
        assert_eq!(corrected_time(-900, vec![-900, 10, 11], 3), Some(10));
        assert_eq!(corrected_time(10, vec![10, -900], 3), Some(10), "one voter is down, and one is behind");
        assert_eq!(corrected_time(10, vec![10, 900], 3), Some(10));
        assert_eq!(corrected_time(10, vec![10, -900], 2), Some(10));
        assert_eq!(corrected_time(10, vec![10, 11, -900, -900], 4), Some(10));
        assert_eq!(corrected_time(900, vec![10, 11], 3), Some(11), "a learner");
        assert_eq!(corrected_time(10, vec![10], 3), None);
    }

    #[test]
    fn a_start_long_after_the_last_known_time_is_a_jump() {
        let jump_ms = |first, keep_ms| JumpWatch::begin(first, Some(0), keep_ms).jump_ms(first, keep_ms);

        assert_eq!(jump_ms(sole(20, 0), KEEP_MS), None);
        assert_eq!(jump_ms(sole(20, 0), 24 * HOUR_MS), Some(20 * HOUR_MS), "most of a short retention");
        assert_eq!(jump_ms(sole(1000, 0), KEEP_MS), Some(1000 * HOUR_MS));
        assert_eq!(
            jump_ms(Reading { has_single_voter: false, ..sole(1000, 0) }, KEEP_MS),
            Some(1000 * HOUR_MS)
        );
    }

    #[test]
    fn a_jump_lasts_until_the_clock_is_set_back() {
        let mut watch = JumpWatch::believing(sole(0, 0));

        assert_eq!(watch.jump_ms(sole(5000, 5000), KEEP_MS), None);
        assert_eq!(watch.jump_ms(sole(5020, 5000), KEEP_MS), None);
        assert_eq!(watch.jump_ms(sole(5040, 5000), KEEP_MS), Some(40 * HOUR_MS), "small steps add up");
        assert_eq!(watch.jump_ms(sole(6040, 6000), KEEP_MS), Some(40 * HOUR_MS));
        assert_eq!(watch.jump_ms(sole(6000, 6000), KEEP_MS), None);
    }

    #[test]
    fn a_clock_that_began_ahead_is_not_believed_when_it_returns_there() {
        let mut watch = JumpWatch::begin(sole(9000, 0), None, KEEP_MS);

        assert_eq!(watch.jump_ms(sole(1, 1), KEEP_MS), None);
        assert_eq!(watch.jump_ms(sole(9002, 2), KEEP_MS), Some(9000 * HOUR_MS));
    }
}
