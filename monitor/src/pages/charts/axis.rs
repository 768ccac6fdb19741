//! PURE. The time axis of a chart or of the leadership strip.

use jiff::Timestamp;
use triage::evidence::report::seconds_between;
use web::charts::Shade;
use web::timeline::Tick;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const WEEK: i64 = 7 * DAY;

/// The round distances between ticks. None is more than twice the one before, so every axis gets several ticks.
const STEPS_SECONDS: [i64; 24] = [
    1,
    2,
    3,
    5,
    10,
    15,
    30,
    MINUTE,
    2 * MINUTE,
    3 * MINUTE,
    5 * MINUTE,
    10 * MINUTE,
    15 * MINUTE,
    30 * MINUTE,
    HOUR,
    2 * HOUR,
    3 * HOUR,
    6 * HOUR,
    12 * HOUR,
    DAY,
    2 * DAY,
    3 * DAY,
    5 * DAY,
    WEEK,
];
/// With more intervals, the labels would touch each other on a phone.
const MAX_INTERVALS: i64 = 5;
/// Labels with seconds are wider.
const MAX_INTERVALS_WITH_SECONDS: i64 = 4;
/// The narrowest stretch that can still be seen.
const LEAST_PERCENT: f64 = 0.4;

/// A stretch of time, drawn from left to right.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Axis {
    pub from: Timestamp,
    pub until: Timestamp,
}

impl Axis {
    /// The position of `at`, from 0 to 100. A time outside the axis is moved to the nearer end.
    pub fn percent(&self, at: Timestamp) -> f64 {
        let length = seconds_between(self.from, self.until).max(1.0);
        (at.duration_since(self.from).as_secs_f64() / length * 100.0).clamp(0.0, 100.0)
    }

    /// The part of the axis between `from` and `to`, widened if it would be too narrow to see.
    pub fn shade(&self, from: Timestamp, to: Timestamp) -> Shade {
        let from = self.percent(from).min(100.0 - LEAST_PERCENT);
        Shade { from, to: self.percent(to).max(from + LEAST_PERCENT) }
    }

    /// Up to six ticks, at round times such as full minutes.
    pub fn ticks(&self) -> Vec<Tick> {
        let length_seconds = self.until.as_second() - self.from.as_second();

        // Use the smallest round step with few enough intervals. A very long axis gets a step of several weeks.
        let max_intervals = |step| if step < MINUTE { MAX_INTERVALS_WITH_SECONDS } else { MAX_INTERVALS };
        let round_step = STEPS_SECONDS.into_iter().find(|step| length_seconds <= step * max_intervals(*step));
        let step = round_step.unwrap_or((length_seconds / MAX_INTERVALS / WEEK + 1) * WEEK);

        let tick = |second: i64| {
            let at = Timestamp::from_second(second).ok()?;
            let form = match step {
                ..MINUTE => "%H:%M:%S",
                _ if length_seconds > 365 * DAY => "%Y-%m",
                // Midnight shows the date, which tells the days of a longer axis apart.
                _ if second % DAY == 0 => "%b %-d",
                _ => "%H:%M",
            };
            Some(Tick { at: format!("{:.2}", self.percent(at)), text: at.strftime(form).to_string() })
        };

        // The first tick is at the first multiple of the step on the axis.
        let first = (self.from.as_second() + step - 1).div_euclid(step) * step;
        (first..=self.until.as_second()).step_by(step as usize).filter_map(tick).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::SignedDuration;

    fn until(end: &str, seconds: i64) -> Axis {
        let until: Timestamp = end.parse().unwrap();
        Axis { from: until - SignedDuration::from_secs(seconds), until }
    }

    #[test]
    fn ticks_are_round_times_and_midnight_has_the_date() {
        for (seconds, expected) in [
            (2 * MINUTE, "09:05:30, 09:06:00, 09:06:30, 09:07:00"),
            (15 * MINUTE, "08:54, 08:57, 09:00, 09:03, 09:06"),
            (DAY, "12:00, 18:00, Mar 2, 06:00"),
        ] {
            let ticks = until("2027-03-02T09:07:10Z", seconds).ticks();
            assert_eq!(Vec::from_iter(ticks.into_iter().map(|tick| tick.text)).join(", "), expected);
        }
    }

    #[test]
    fn an_axis_of_any_length_has_ticks_that_fit_on_a_phone() {
        let lengths = std::iter::successors(Some(1), |seconds| Some(seconds + seconds / 20 + 1));
        for seconds in lengths.take_while(|seconds| *seconds < 50 * 365 * DAY) {
            let ticks = until("2027-03-02T09:07:10Z", seconds).ticks();

            assert!((2..=6).contains(&ticks.len()), "{seconds} s: {ticks:?}");
            for pair in ticks.windows(2) {
                let apart = pair[1].at.parse::<f64>().unwrap() - pair[0].at.parse::<f64>().unwrap();
                assert!(apart > 19.9 && pair[0].text != pair[1].text, "{seconds} s: {ticks:?}");
            }
        }
    }
}
