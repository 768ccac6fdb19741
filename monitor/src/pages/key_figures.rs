//! PURE. The overview's key figures that come from the stored measurements.
//!
//! A *key figure* is a tile with a label, one large number, a note and a trend line. A *column* is one point in time
//! on the axis that all series of measurements share.

use super::charts::Columns;
use super::format::moment;
use super::{HistoryAnswer, PageModel};
use crate::history::metric::{self, Metric};
use crate::history::{Answer, Series};
use jiff::SignedDuration;
use triage::evidence::report::Span;
use web::charts::Unit;
use web::charts::scale::is_measurement;
use web::components::KeyFigure;
use web::trend::Trend;

/// A rate or a latency varies a lot from round to round, so the number shown is its average over this period.
const AVERAGING_PERIOD: SignedDuration = SignedDuration::from_secs(10);
/// The most points of a trend line.
const TREND_POINTS: usize = 60;

/// How one key figure is computed from metrics.
struct Definition {
    label: &'static str,
    unit: Unit,
    metrics: &'static [&'static Metric],
    /// Combines the values that two series have at the same time.
    join: fn(f64, f64) -> f64,
    /// The note if nodes report, but there is no present value.
    when_missing: &'static str,
}

const FIGURES: [Definition; 4] = [
    Definition {
        label: "Tasks finished",
        unit: Unit::PerSecond,
        metrics: &[&metric::COMPLETED, &metric::FAILED],
        join: |completed, failed| completed + failed,
        when_missing: NOT_KNOWN,
    },
    Definition {
        label: "Write latency, p99",
        unit: Unit::Milliseconds,
        metrics: &[&metric::COMMIT_P99],
        join: f64::max,
        when_missing: "no recent writes",
    },
    Definition {
        label: "Tasks waiting",
        unit: Unit::Count,
        metrics: &[&metric::PENDING],
        join: f64::max,
        when_missing: NOT_KNOWN,
    },
    Definition {
        label: "Workers",
        unit: Unit::Count,
        metrics: &[&metric::WORKERS],
        join: f64::max,
        when_missing: NOT_KNOWN,
    },
];

const NOT_KNOWN: &str = "not known";
const NO_VALUE: &str = "–";

/// Tasks finished, write latency, tasks waiting and workers, at the end of the range that `past` covers.
pub(super) fn key_figures(model: &PageModel, past: &HistoryAnswer) -> Vec<KeyFigure> {
    let Ok(answer) = past else {
        return FIGURES.iter().map(|figure| KeyFigure::new(figure.label, NO_VALUE).note(NOT_KNOWN)).collect();
    };
    let columns = Columns::of(answer);
    FIGURES.iter().map(|figure| figure.read(model, answer, &columns)).collect()
}

impl Definition {
    /// Computes the key figure from the measurements in `answer`.
    fn read(&self, model: &PageModel, answer: &Answer, columns: &Columns) -> KeyFigure {
        let now = model.view.at;
        let [first, last] =
            [columns.times.first(), columns.times.last()].map(|at| at.copied().unwrap_or(now));
        let covered = rounded(last.duration_since(first));

        let values = self.values(answer, columns);
        let trend = Trend::new(&thinned(&values), &format!("{}: the trend over {covered}", self.label));

        let Some(value) = self.last_value(answer, columns, &values) else {
            // A specific note, such as "no recent writes", is only true if measurements are still arriving.
            let is_observed = columns.extend_to(now) && model.view.reporting().next().is_some();
            let note = if is_observed { self.when_missing } else { NOT_KNOWN };
            return KeyFigure::new(self.label, NO_VALUE).note(note).trend(trend);
        };

        // If the measurements end before now, the note says when. The reader may have chosen a range in the past, or
        // recording may have stopped. Otherwise the note gives the average, if there is more than one column.
        let note = if !columns.extend_to(now) {
            format!("at {}", moment(last, now).text)
        } else if let Some(average) = mean(&values)
            && first < last
        {
            format!("{covered} average: {}", self.unit.format(average))
        } else {
            String::new()
        };

        let (number, unit) = self.unit.parts(value);
        KeyFigure::new(self.label, number).unit(unit).note(note).trend(trend)
    }

    fn series<'a>(&self, answer: &'a Answer) -> impl Iterator<Item = &'a Series> {
        answer.series.iter().filter(|series| self.metrics.contains(&series.metric))
    }

    /// One value for each column.
    fn values(&self, answer: &Answer, columns: &Columns) -> Vec<Option<f64>> {
        let lines: Vec<Vec<Option<f64>>> = self.series(answer).map(|series| columns.values(series)).collect();
        let joined = |nth: usize| {
            lines.iter().filter_map(|line| line[nth]).filter(|value| is_measurement(*value)).reduce(self.join)
        };
        (0..columns.times.len()).map(joined).collect()
    }

    /// The number to show: the latest sample of a count, or the recent average of a rate or a latency.
    fn last_value(&self, answer: &Answer, columns: &Columns, values: &[Option<f64>]) -> Option<f64> {
        let since = *columns.times.last()? - AVERAGING_PERIOD;
        if self.unit != Unit::Count {
            let recent = columns.times.partition_point(|at| *at <= since);
            return mean(&values[recent..]);
        }

        // A count is not averaged, because that could show half a worker.
        let point = self.series(answer).next()?.points.last()?;
        (point.at > since && is_measurement(point.last)).then_some(point.last)
    }
}

/// A period in one unit, so that the note of a figure fits on one line.
fn rounded(period: SignedDuration) -> String {
    let seconds = period.as_secs_f64();
    match period.as_mins() {
        ..=0 => Span(seconds).to_string(),
        1..=58 => format!("{:.0}m", seconds / 60.0),
        59..=2_879 => format!("{:.0}h", seconds / 3_600.0),
        _ => format!("{:.0}d", seconds / 86_400.0),
    }
}

fn mean(values: &[Option<f64>]) -> Option<f64> {
    let count = values.iter().flatten().count();
    (count > 0).then(|| values.iter().flatten().sum::<f64>() / count as f64)
}

/// Averages neighbours, so that a small line shows the trend and not the noise.
fn thinned(values: &[Option<f64>]) -> Vec<Option<f64>> {
    values.chunks(values.len().div_ceil(TREND_POINTS).max(1)).map(mean).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::charts::tests::{answer, seen_at, series};

    fn read(now: i64, past: &HistoryAnswer) -> Vec<String> {
        let text = |figure: KeyFigure| format!("{} {} ({})", figure.value, figure.unit, figure.note);
        key_figures(&seen_at(now), past).into_iter().map(text).collect()
    }

    #[test]
    fn a_period_is_rounded_to_one_unit() {
        let periods = [20, 66, 895, 3_580, 86_000, 604_000].map(SignedDuration::from_secs);
        assert_eq!(periods.map(rounded), ["20 s", "1m", "15m", "1h", "24h", "7d"]);
    }

    #[test]
    fn a_figure_is_the_present_value_or_says_why_it_is_not() {
        let past = Ok(answer(vec![
            series(&metric::COMPLETED, None, &[(40, 2.0), (50, 4.0), (60, 8.0)]),
            series(&metric::FAILED, None, &[(60, 1.0)]),
            series(&metric::COMMIT_P99, Some("node-1"), &[(40, 5.0)]),
            series(&metric::PENDING, None, &[(50, 1.0), (60, 3.0)]),
        ]));

        let expected =
            ["9 /s (20 s average: 5/s)", "–  (no recent writes)", "3  (20 s average: 2)", "–  (not known)"];
        assert_eq!(read(60, &past), expected);
        assert_eq!(read(3_600, &past)[..2], ["9 /s (at 12:01:00)", "–  (not known)"]);
        assert_eq!(read(60, &Err("it is busy".into())), ["–  (not known)"; 4]);
    }
}
