//! PURE. Notices when wall clocks are set, by comparing them with the monitor's uptime.
//!
//! History deletes measurements by their age, so a clock that jumps ahead could delete all of them. Retention therefore
//! uses the *believed* time: the nodes' time, limited so that it advances hardly faster than the monitor's uptime.

use jiff::{SignedDuration, Timestamp};
use std::time::Duration;

/// The smallest step of the monitor's clock that is reported. A smaller step does not mislead the detectors.
const MIN_REPORTED_STEP: SignedDuration = SignedDuration::from_secs(5);
/// How far the nodes' time may run ahead of the monitor's uptime, and still count for retention.
const BELIEVED_LEAD: SignedDuration = SignedDuration::from_mins(5);
/// The drift that is allowed in addition to `BELIEVED_LEAD`: one second per this many seconds of uptime.
const DRIFT_ONE_IN: u32 = 1_000;
/// A longer jump of the nodes' time is reported to the operator, because it delays the deletion of many measurements.
const REPORTED_JUMP: SignedDuration = SignedDuration::from_hours(24);

/// The whole days by which the nodes' time is ahead of the believed one, if that is worth reporting.
pub(crate) fn days_of_jump(nodes_time: Timestamp, believed: Timestamp) -> Option<i64> {
    let jump = nodes_time.duration_since(believed);
    (jump > REPORTED_JUMP).then(|| jump.as_hours() / 24)
}

/// Remembers when the monitor started, according to two clocks. If a clock is set, the start that is computed from it
/// moves, because the uptime is not affected.
#[derive(Debug, Default)]
pub(crate) struct ClockWatch {
    /// When the monitor started, computed in the last round as its wall clock minus its uptime.
    start_by_own_clock: Option<Timestamp>,
    /// When the monitor started, computed once as the first time that the nodes reported minus the monitor's uptime.
    start_by_nodes_clock: Option<Timestamp>,
}

impl ClockWatch {
    /// By how much the monitor's clock was set since the last call, if by at least `MIN_REPORTED_STEP`.
    pub(crate) fn detect_step(&mut self, now: Timestamp, uptime: Duration) -> Option<SignedDuration> {
        let start = now.checked_sub(uptime).ok()?;
        let previous_start = self.start_by_own_clock.replace(start)?;
        let step = start.duration_since(previous_start);
        (step.abs() >= MIN_REPORTED_STEP).then_some(step)
    }

    /// The believed time. Its limit comes from the uptime and not from the monitor's wall clock, because a wrong time
    /// server may mislead the nodes and the monitor alike.
    pub(crate) fn believed_time(&mut self, nodes_time: Timestamp, uptime: Duration) -> Option<Timestamp> {
        let start = *self.start_by_nodes_clock.get_or_insert(nodes_time.checked_sub(uptime).ok()?);
        let uptime_with_drift = uptime + uptime / DRIFT_ONE_IN;
        let latest_plausible = start.checked_add(uptime_with_drift).ok()?.checked_add(BELIEVED_LEAD).ok()?;
        Some(nodes_time.min(latest_plausible))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: i64 = 365 * 86_400;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + seconds).unwrap()
    }

    #[test]
    fn a_step_of_the_clock_is_noticed_once() {
        let mut watch = ClockWatch::default();
        let mut step =
            |wall, uptime| watch.detect_step(at(wall), Duration::from_secs(uptime)).map(|it| it.as_secs());

        assert_eq!(step(0, 0), None);
        assert_eq!(step(61, 60), None, "a late round");
        assert_eq!(step(662, 61), Some(600));
        assert_eq!(step(663, 62), None);
        assert_eq!(step(64, 63), Some(-600));
    }

    #[test]
    fn a_jump_of_more_than_a_day_is_reported() {
        assert_eq!(days_of_jump(at(86_400), at(0)), None);
        assert_eq!(days_of_jump(at(YEAR), at(0)), Some(365));
    }

    #[test]
    fn a_jump_of_all_clocks_makes_no_measurement_old() {
        let mut watch = ClockWatch::default();
        let mut believed = |wall, uptime| watch.believed_time(at(wall), Duration::from_secs(uptime));

        assert_eq!(believed(0, 0), Some(at(0)));
        assert_eq!(believed(YEAR + 1_000, 1_000), Some(at(1_301)));
        assert_eq!(believed(YEAR + 9_000, 9_000), Some(at(9_309)), "the time still passes");
        assert_eq!(believed(10_000, 10_000), Some(at(10_000)));
    }
}
