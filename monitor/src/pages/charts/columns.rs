//! PURE. The times at which history has values, which become the columns of all charts of a page.
//!
//! Samples may be further apart than the steps of an answer: the monitor may have a long interval, and old samples
//! are joined into minutes or hours. Such samples are still neighbours, and a line connects them. A line breaks
//! where its own series lacks a value, and where nothing was recorded for much longer than usual.

use crate::history::{Answer, Series};
use jiff::Timestamp;
use std::collections::BTreeSet;

/// The upper limit for the median distance between samples. History keeps even its oldest samples only an hour apart.
const MAX_USUAL_SECONDS: i64 = 3_600;

/// The times of the columns, in order. A column in which no series has a value stands for a gap.
#[derive(Debug)]
pub struct Columns {
    pub times: Vec<Timestamp>,
    /// The usual distance between two columns.
    pub usual_seconds: i64,
}

impl Columns {
    /// Makes a column for each time at which `answer` has a value, and one for each gap.
    pub fn of(answer: &Answer) -> Columns {
        let points = answer.series.iter().flat_map(|series| &series.points);
        let recorded: BTreeSet<Timestamp> =
            points.map(|point| point.at).filter(|at| (answer.from..=answer.to).contains(at)).collect();
        let mut times = Vec::from_iter(recorded);

        let distance = |pair: &[Timestamp]| pair[1].duration_since(pair[0]);
        let mut distances: Vec<i64> = times.windows(2).map(|pair| distance(pair).as_secs()).collect();
        distances.sort_unstable();
        let median = distances.get(distances.len().saturating_sub(1) / 2).copied().unwrap_or(0);
        let usual_seconds = median.min(MAX_USUAL_SECONDS).max(answer.step_seconds as i64);

        // Put an empty column into each gap, which breaks the lines there. A gap must be over twice the usual distance:
        // rounds are not aligned with the steps, so a single empty step is normal.
        let gaps = times.windows(2).filter(|pair| distance(pair).as_secs() > 2 * usual_seconds);
        let middles: Vec<Timestamp> = gaps.map(|pair| pair[0] + distance(pair) / 2).collect();
        times.extend(middles);
        times.sort_unstable();

        Columns { times, usual_seconds }
    }

    /// The mean of `series` in each column.
    pub fn values(&self, series: &Series) -> Vec<Option<f64>> {
        let mut values = vec![None; self.times.len()];
        for point in &series.points {
            if let Ok(nth) = self.times.binary_search(&point.at) {
                values[nth] = Some(point.mean);
            }
        }
        values
    }

    /// Whether the columns go on until `end`, apart from the samples that are still on their way into history.
    pub fn extend_to(&self, end: Timestamp) -> bool {
        const UNDER_WAY_SECONDS: i64 = 15;
        let allowed_seconds = 2 * self.usual_seconds + UNDER_WAY_SECONDS;
        self.times.last().is_some_and(|last| end.duration_since(*last).as_secs() <= allowed_seconds)
    }
}
