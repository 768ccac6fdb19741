//! PURE. Durations and sizes as people read them, in messages and on pages alike.
//!
//! These texts are rounded, so they suit neither a script nor the value of a flag.

use std::fmt;
use std::time::Duration;

/// A number of seconds as people say it: `40 ms`, `1.4 s`, `12 s`, `1m 33s`, `12m`, `2h 5m`, `3h`, `3d 4h`.
#[derive(Debug, Clone, Copy)]
pub struct Span(pub f64);

impl Span {
    /// The span of so many milliseconds.
    pub fn from_millis(milliseconds: u64) -> Span {
        Span(milliseconds as f64 / 1e3)
    }
}

impl From<Duration> for Span {
    fn from(duration: Duration) -> Span {
        Span(duration.as_secs_f64())
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.max(0.0);
        if seconds > 0.0 && seconds < 0.95 {
            return write!(f, "{:.0} ms", (seconds * 1e3).ceil());
        }

        // Round to tenths before the unit is chosen, so that 59.99 seconds are a minute.
        let tenths = (seconds * 10.0).round() as u64;
        let whole = tenths / 10;
        match whole {
            0..=9 if !tenths.is_multiple_of(10) => write!(f, "{whole}.{} s", tenths % 10),
            0..=59 => write!(f, "{whole} s"),
            60..=599 => write_units(f, (whole / 60, 'm'), (whole % 60, 's')),
            600..=3_599 => write!(f, "{}m", whole / 60),
            3_600..=86_399 => write_units(f, (whole / 3_600, 'h'), (whole % 3_600 / 60, 'm')),
            _ => write_units(f, (whole / 86_400, 'd'), (whole % 86_400 / 3_600, 'h')),
        }
    }
}

/// Writes two counts with their units, or only the larger unit if there is none of the smaller one.
fn write_units(f: &mut fmt::Formatter<'_>, larger: (u64, char), smaller: (u64, char)) -> fmt::Result {
    write!(f, "{}{}", larger.0, larger.1)?;
    match smaller {
        (0, _) => Ok(()),
        (count, unit) => write!(f, " {count}{unit}"),
    }
}

/// Formats a size, such as `512 B` or `4.2 MiB`.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if count < 1_024 {
        return format!("{count} B");
    }

    let mut value = count as f64 / 1_024.0;
    let mut unit = 0;
    while value >= 1_023.95 && unit + 1 < UNITS.len() {
        value /= 1_024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_has_at_most_two_units() {
        let shown =
            [0.0, 0.42, 1.4, 3.0, 12.4, 119.0, 610.0, 7_500.0, 200_000.0].map(|s| Span(s).to_string());
        assert_eq!(shown, ["0 s", "420 ms", "1.4 s", "3 s", "12 s", "1m 59s", "10m", "2h 5m", "2d 7h"]);
    }

    #[test]
    fn a_span_that_is_nearly_round_ends_without_a_zero() {
        let shown = [0.97, 6.99, 59.99, 10_799.99, 400.0 * 86_400.0].map(|s| Span(s).to_string());
        assert_eq!(shown, ["1 s", "7 s", "1m", "3h", "400d"]);
    }

    #[test]
    fn what_is_no_duration_counts_as_zero() {
        assert_eq!([-1.0, f64::NAN].map(|s| Span(s).to_string()), ["0 s", "0 s"]);
    }

    #[test]
    fn a_size_is_below_1024_of_its_unit() {
        assert_eq!([0, 1_024, 1_048_575, 5 << 30].map(bytes), ["0 B", "1.0 KiB", "1.0 MiB", "5.0 GiB"]);
    }
}
