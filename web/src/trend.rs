//! A trend line: a small chart without axes, which stands beside a figure.

use crate::charts::path::{self, Vertex};
use crate::charts::scale::is_measurement;
use askama::Template;

/// A line that fills the width of its parent, in the parent's text colour.
#[derive(Debug, Clone, PartialEq, Template)]
#[template(path = "trend.html")]
pub struct Trend {
    /// The text for screen readers.
    label: String,
    /// The SVG path of the line.
    line: String,
    /// The SVG path of the area below the line.
    area: String,
}

impl Trend {
    /// Draws `values`, the oldest first, on a scale from zero. A missing value leaves a gap.
    ///
    /// Returns `None` for fewer than two values, which show no trend.
    pub fn new(values: &[Option<f64>], label: &str) -> Option<Trend> {
        // The top of the scale is above zero even if all values are zero, because each value is divided by it.
        Trend::up_to(f64::MIN_POSITIVE, values, label)
    }

    /// Like [`Trend::new`], but the scale reaches at least `least_top`, so that small values look small.
    pub fn up_to(least_top: f64, values: &[Option<f64>], label: &str) -> Option<Trend> {
        let values: Vec<Option<f64>> =
            values.iter().map(|value| value.filter(|value| is_measurement(*value))).collect();
        if values.iter().flatten().count() < 2 {
            return None;
        }

        let top = values.iter().flatten().copied().fold(least_top, f64::max);
        let last = (values.len() - 1) as f64;
        let vertex = |(nth, value): (usize, &Option<f64>)| {
            value.map(|value| Vertex { x: 100.0 * nth as f64 / last, y: 100.0 * (1.0 - value / top) })
        };
        let vertices: Vec<Option<Vertex>> = values.iter().enumerate().map(vertex).collect();

        Some(Trend { label: label.to_owned(), line: path::line(&vertices), area: path::area(&vertices) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trend_needs_two_values_and_starts_at_zero() {
        assert_eq!(Trend::new(&[None, Some(1.0), Some(f64::NAN)], ""), None);
        assert_eq!(Trend::new(&[Some(0.0), Some(0.0)], "").unwrap().line, "M0.0 100.0L100.0 100.0");

        let trend = Trend::new(&[Some(5.0), Some(10.0)], "<b>").unwrap();
        assert_eq!(trend.line, "M0.0 50.0L100.0 0.0");
        assert!(!trend.render().unwrap().contains("<b>"));
    }
}
