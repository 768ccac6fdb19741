//! Units, and the vertical scale of a chart.
//!
//! Invariant: a scale starts at zero, holds every value, and has four to six round ticks that share one unit.
//! No label is longer than eight characters, which is the room beside a chart on a phone.

/// The greatest value that a chart shows. No counter of 64 bits gets this far.
const MAX_MEASUREMENT: f64 = 1e20;
/// The maximum number of intervals between the ticks of a scale.
const MAX_INTERVALS: f64 = 5.0;

/// Whether a chart can show this value. Everything that is charted is an amount, so none is negative.
pub fn is_measurement(value: f64) -> bool {
    (0.0..=MAX_MEASUREMENT).contains(&value)
}

/// What a chart's values measure.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Unit {
    /// Things that the chart's title names.
    #[default]
    Count,
    PerSecond,
    Milliseconds,
    Bytes,
    Percent,
}

/// The multiple of a unit in which a value is written, such as MiB.
#[derive(Debug, Clone)]
struct Multiple {
    /// How many base units make one of this multiple, such as 1,024 for KiB.
    size: f64,
    /// What follows the number, with its space if it takes one.
    suffix: String,
}

impl Unit {
    /// Returns the multiple in which `value` is below 1,000.
    fn multiple(self, value: f64) -> Multiple {
        match self {
            Unit::Count => prefixed(value, ""),
            Unit::PerSecond => prefixed(value, "/s"),
            Unit::Percent if value < 1e3 => Multiple { size: 1.0, suffix: " %".into() },
            Unit::Percent => prefixed(value, "%"),
            Unit::Milliseconds if value < 1e3 => Multiple { size: 1.0, suffix: " ms".into() },
            Unit::Milliseconds if value < 1e6 => Multiple { size: 1e3, suffix: " s".into() },
            Unit::Milliseconds => {
                let seconds = prefixed(value / 1e3, " s");
                Multiple { size: seconds.size * 1e3, ..seconds }
            }
            Unit::Bytes => {
                let names = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
                let power = prefix_index(value, 1_024.0);
                Multiple { size: 1_024_f64.powi(power as i32), suffix: format!(" {}", names[power]) }
            }
        }
    }

    /// Formats the number and the unit of a value separately, as in `("1.5", "GiB")`.
    pub fn parts(self, value: f64) -> (String, String) {
        let multiple = self.multiple(value);
        (format_number(value / multiple.size), multiple.suffix.trim_start().to_owned())
    }

    /// Formats a value as people read it: `0.42/s`, `18 ms`, `1.5 GiB`, `12.3k`.
    pub fn format(self, value: f64) -> String {
        let multiple = self.multiple(value);
        format_number(value / multiple.size) + &multiple.suffix
    }
}

/// Returns how often `value` has to be divided by `base` to get below 1,000; six times at most.
fn prefix_index(value: f64, base: f64) -> usize {
    (0..6).find(|power| value < 1e3 * base.powi(*power as i32)).unwrap_or(6)
}

/// Returns the multiple of `unit` with the SI prefix that suits `value`.
fn prefixed(value: f64, unit: &str) -> Multiple {
    let prefixes = ["", "k", "M", "G", "T", "P", "E"];
    let power = prefix_index(value, 1e3);
    Multiple { size: 1e3_f64.powi(power as i32), suffix: format!("{}{unit}", prefixes[power]) }
}

/// Formats a number with up to three digits. A number that is not zero is never shown as zero.
fn format_number(value: f64) -> String {
    if value > 0.0 && value < 0.005 {
        return "<0.01".to_owned();
    }

    let decimals = match value {
        ..10.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    // Negative zero would get a sign.
    let text = format!("{:.decimals$}", value.abs());
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

/// A tick of the vertical axis.
#[derive(Debug, Clone, PartialEq)]
pub struct Level {
    /// The tick's distance from the top, in percent.
    pub at: String,
    pub text: String,
}

/// The vertical axis.
#[derive(Debug, Clone)]
pub struct Scale {
    multiple: Multiple,
    /// The distance between two ticks, in that multiple.
    step: f64,
    /// How many steps lie between zero and the top of the scale.
    intervals: u32,
}

impl Scale {
    /// Returns the lowest round scale that holds `greatest`.
    pub fn holding(greatest: f64, unit: Unit) -> Scale {
        // A scale has a least height. With 3, the ticks of counts and bytes are whole numbers. With 0.03, the ticks of
        // other units fit into two decimals. A line of those units that stays at zero gets a scale from 0 to 1.
        let least = match unit {
            Unit::Count | Unit::Bytes => 3.0,
            _ if greatest > 0.0 => 0.03,
            _ => 1.0,
        };
        let greatest = greatest.max(least);

        let multiple = unit.multiple(greatest);
        let height = greatest / multiple.size;
        let step = round_step(height / MAX_INTERVALS);
        Scale { multiple, step, intervals: (height / step).ceil().min(MAX_INTERVALS) as u32 }
    }

    /// Returns the distance of `value` from the top, in percent.
    pub fn place(&self, value: f64) -> f64 {
        let top = self.multiple.size * self.step * f64::from(self.intervals);
        (100.0 * (1.0 - value / top)).clamp(0.0, 100.0)
    }

    /// Returns the ticks, from zero upwards.
    pub fn levels(&self) -> Vec<Level> {
        let level = |nth: u32| {
            let suffix = if nth == 0 { "" } else { self.multiple.suffix.as_str() };
            let at = 100.0 * f64::from(self.intervals - nth) / f64::from(self.intervals);
            Level { at: format!("{at:.1}"), text: format_number(self.step * f64::from(nth)) + suffix }
        };
        (0..=self.intervals).map(level).collect()
    }
}

/// Rounds `least` up to 1, 2 or 5 times a power of ten.
fn round_step(least: f64) -> f64 {
    let power = 10_f64.powf(least.log10().floor());
    let steps = [1.0, 2.0, 5.0].map(|factor| factor * power);
    steps.into_iter().find(|step| *step >= least).unwrap_or(10.0 * power)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_read_well() {
        let counts = [0.0, 0.001, 0.417, 8.0, 18.44, 100.0, 1_240.4, 54_321.0, 3_100_000.0];
        assert_eq!(
            counts.map(|value| Unit::Count.format(value)),
            ["0", "<0.01", "0.42", "8", "18.4", "100", "1.24k", "54.3k", "3.1M"]
        );
        assert_eq!(Unit::Bytes.format(3.0 * 1_048_576.0), "3 MiB");
        assert_eq!([12.0, 1_500.0].map(|value| Unit::Milliseconds.format(value)), ["12 ms", "1.5 s"]);
        assert_eq!(Unit::PerSecond.parts(2_500.0), ("2.5".into(), "k/s".into()));
    }

    #[test]
    fn ticks_are_round_and_share_a_unit() {
        for (greatest, unit, expected) in [
            (0.0, Unit::Count, "0, 1, 2, 3"),
            (17.0, Unit::PerSecond, "0, 5/s, 10/s, 15/s, 20/s"),
            (1_200.0, Unit::Milliseconds, "0, 0.5 s, 1 s, 1.5 s"),
            (70.0 * 1_048_576.0, Unit::Bytes, "0, 20 MiB, 40 MiB, 60 MiB, 80 MiB"),
            (100.0, Unit::Percent, "0, 20 %, 40 %, 60 %, 80 %, 100 %"),
        ] {
            let labels = Scale::holding(greatest, unit).levels().into_iter().map(|level| level.text);
            assert_eq!(Vec::from_iter(labels).join(", "), expected);
        }
    }
}
