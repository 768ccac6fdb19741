//! Charts over time: lines in SVG, each with a legend and a table of its values.
//!
//! The caller describes a chart as a [`Plot`], with a [`Series`] of values for each line. [`Chart::draw`] turns that
//! into what the template shows.
//!
//! - A *column* is a time at which the values were sampled. All charts of a page have the same columns.
//! - A *shape* is a small symbol, such as a circle or a square, that is drawn at one point of a line. It tells the
//!   lines apart without colour.
//! - A *mark* shows an event. Its icon is in a *lane* above each column of charts, and a chart has at most a thin line for it.
//!
//! Positions are percentages and text is never stretched, so one drawing is readable at every width. Nothing here
//! needs a script. A chart also carries its times and values as attributes, from which `charts.js` shows the
//! values under the pointer.

mod marks;
pub(crate) mod path;
pub mod scale;
mod swatch;

pub use marks::{Icon, MarkKind, MarkedEvent, Marks, Shade};
pub use scale::Unit;
pub use swatch::Swatch;

use crate::listings::Choice;
use crate::timeline::Tick;
use askama::Template;
use path::Vertex;
use scale::{Level, Scale, is_measurement};

/// The maximum number of rows in a chart's table.
const TABLE_ROWS: usize = 24;
/// A line's last value counts as current if it is at least this far to the right. An older one is shown with its time.
const PRESENT_PERCENT: f64 = 97.0;
/// Separates the items of a list in an attribute. No time and no value contains it.
const SEPARATOR: &str = "|";
const NO_VALUE: &str = "–";

/// A time at which all charts of a page have a value, or a gap.
#[derive(Debug, Clone, PartialEq)]
pub struct Column {
    /// The position, in percent of the width.
    pub at: f64,
    pub time: String,
}

/// The values of one line, one for each column.
#[derive(Debug, Clone, Default)]
pub struct Series {
    pub name: String,
    /// The line's colour and shape.
    pub swatch: Swatch,
    /// `None` is a gap in the data.
    pub values: Vec<Option<f64>>,
}

/// The data from which one chart is drawn.
#[derive(Debug, Clone, Default)]
pub struct Plot {
    /// The id of the chart on its page.
    pub id: &'static str,
    pub title: &'static str,
    pub unit: Unit,
    pub series: Vec<Series>,
    /// A value that the scale must hold, such as 100 percent.
    pub capacity: Option<f64>,
}

/// A line as it is drawn.
#[derive(Debug, Clone)]
pub struct Line {
    pub name: String,
    pub swatch: Swatch,
    /// The SVG path of the line.
    pub path: String,
    /// The SVG path of the values that have a gap on both sides.
    pub dots: String,
    /// The SVG path of the area below the line; empty unless the line is filled.
    pub area: String,
    /// The point at which the line's shape is drawn.
    shape: Option<Vertex>,
    /// The line's values as text, in one list for the script.
    pub values: String,
    /// The distance of each value from the top, in one list for the script.
    pub places: String,
    /// The line's last value, with its time if the value is not current.
    pub last: String,
    /// The line's greatest value, as text.
    pub greatest: String,
}

/// A row of the table.
#[derive(Debug, Clone)]
pub struct Row {
    pub at: String,
    /// A value for each line.
    pub values: Vec<String>,
}

/// A chart as it is drawn.
#[derive(Debug, Clone)]
pub struct Chart {
    /// The id of the chart on its page.
    pub id: &'static str,
    pub title: &'static str,
    pub lines: Vec<Line>,
    /// The ticks of the vertical axis.
    pub levels: Vec<Level>,
    /// The rows of the chart's table, the latest first.
    pub rows: Vec<Row>,
    /// Whether every value is zero.
    pub is_zero: bool,
}

/// The links and the form that choose a range of time.
#[derive(Debug, Clone, Template)]
#[template(path = "range_picker.html")]
pub struct RangePicker {
    pub ranges: Vec<Choice>,
    /// The start and the end, as values for the form's inputs; empty if the range reaches up to now.
    pub window: (String, String),
    /// The name and the value of each other field of the page's address that the form passes on.
    pub kept_fields: Vec<(&'static str, String)>,
}

/// What stands in the place of the charts when there is nothing to draw.
#[derive(Debug, Clone, PartialEq)]
pub struct NoCharts {
    pub title: &'static str,
    pub hint: String,
}

/// All charts of a page. They share their time axis and its marks.
#[derive(Debug, Clone, Default, Template)]
#[template(path = "charts.html")]
pub struct Charts {
    /// `None` if the page has a fixed range, or a picker of its own.
    pub picker: Option<RangePicker>,
    pub charts: Vec<Chart>,
    pub no_charts: Option<NoCharts>,
    /// The ends of the time axis, in Unix seconds.
    pub seconds: (i64, i64),
    pub columns: Vec<Column>,
    /// The ticks of the time axis.
    pub ticks: Vec<Tick>,
    /// The periods in which no task was accepted.
    pub outages: Vec<Shade>,
    /// The marks of each kind of event that occurs in the range.
    pub marks: Vec<Marks>,
    /// The newest of the marked events, the latest first.
    pub events: Vec<MarkedEvent>,
    /// Sentences on what is left out, and on what a point stands for.
    pub notes: Vec<String>,
}

impl Charts {
    /// One lane for each kind of mark, and one for the outages.
    fn lane_count(&self) -> usize {
        self.marks.len() + usize::from(!self.outages.is_empty())
    }

    fn column_times(&self) -> String {
        joined(self.columns.iter().map(|column| column.time.clone()))
    }

    fn column_places(&self) -> String {
        joined(self.columns.iter().map(|column| format!("{:.2}", column.at)))
    }
}

/// Joins items into one list for an attribute that the script reads.
fn joined(items: impl Iterator<Item = String>) -> String {
    Vec::from_iter(items).join(SEPARATOR)
}

impl Chart {
    /// Draws the series of `plot` that have a value. Returns `None` if no series has one.
    pub fn draw(mut plot: Plot, columns: &[Column]) -> Option<Chart> {
        // Every series gets one value for each column, and a value that can't be charted becomes a gap.
        for series in &mut plot.series {
            series.values.resize(columns.len(), None);
            for value in &mut series.values {
                *value = value.filter(|value| is_measurement(*value));
            }
        }
        plot.series.retain(|series| series.greatest().is_some());

        let greatest = plot.series.iter().filter_map(Series::greatest).reduce(f64::max)?;
        let scale = Scale::holding(greatest.max(plot.capacity.unwrap_or(0.0)), plot.unit);
        let lines = (0..plot.series.len()).filter_map(|nth| plot.line(nth, &scale, columns));

        Some(Chart {
            id: plot.id,
            title: plot.title,
            lines: lines.collect(),
            levels: scale.levels(),
            rows: plot.rows(columns),
            is_zero: greatest == 0.0,
        })
    }
}

impl Series {
    fn greatest(&self) -> Option<f64> {
        self.values.iter().flatten().copied().reduce(f64::max)
    }
}

impl Plot {
    /// Formats a value in the plot's unit, or a gap as a dash.
    fn format_value(&self, value: Option<f64>) -> String {
        value.map_or(NO_VALUE.to_owned(), |value| self.unit.format(value))
    }

    /// Draws the `nth` series. Returns `None` if it has no value.
    fn line(&self, nth: usize, scale: &Scale, columns: &[Column]) -> Option<Line> {
        let series = &self.series[nth];
        let vertex = |(value, column): (&Option<f64>, &Column)| {
            value.map(|value| Vertex { x: column.at, y: scale.place(value) })
        };
        let vertices: Vec<Option<Vertex>> = series.values.iter().zip(columns).map(vertex).collect();

        let last_column = series.values.iter().rposition(Option::is_some)?;
        let mut last = self.format_value(series.values[last_column]);
        if columns[last_column].at < PRESENT_PERCENT {
            last = format!("{last} at {}", columns[last_column].time);
        }

        // At most the first line has the area below it filled, because several filled areas would mix their colours.
        let is_filled = nth == 0 && (self.series.len() == 1 || series.swatch == Swatch::MAIN);

        // Two kinds of line get no shapes. A filled line is recognised by its area. And on a line of failures that stays
        // at zero, the red shapes along the axis would look like failures.
        let counts_zero_failures = series.swatch == Swatch::FAILED && series.greatest() == Some(0.0);
        let shows_shape = !is_filled && !counts_zero_failures;

        let y_as_text =
            |vertex: &Option<Vertex>| vertex.map_or(String::new(), |vertex| format!("{:.1}", vertex.y));
        Some(Line {
            name: series.name.clone(),
            swatch: series.swatch,
            path: path::line(&vertices),
            dots: path::dots(&vertices),
            area: if is_filled { path::area(&vertices) } else { String::new() },
            shape: if shows_shape { shape_point(&vertices, nth, self.series.len()) } else { None },
            values: joined(series.values.iter().map(|value| self.format_value(*value))),
            places: joined(vertices.iter().map(y_as_text)),
            last,
            greatest: self.format_value(series.greatest()),
        })
    }

    /// Returns the rows of the table, the latest first. They are evenly spaced among the columns that have a value.
    fn rows(&self, columns: &[Column]) -> Vec<Row> {
        let has_value = |nth: &usize| self.series.iter().any(|series| series.values[*nth].is_some());
        let measured: Vec<usize> = (0..columns.len()).filter(has_value).collect();

        let row = |nth: &usize| Row {
            at: columns[*nth].time.clone(),
            values: self.series.iter().map(|series| self.format_value(series.values[*nth])).collect(),
        };
        let step = measured.len().div_ceil(TABLE_ROWS).max(1);
        measured.iter().rev().step_by(step).map(row).collect()
    }
}

/// Returns the point at which the shape of the `nth` of `line_count` lines is drawn.
///
/// Lines may lie on top of each other, and their shapes must not hide each other. So the vertices are divided into one
/// section for each line, and each line draws its shape in the middle of its own section.
fn shape_point(vertices: &[Option<Vertex>], nth: usize, line_count: usize) -> Option<Vertex> {
    let drawn: Vec<Vertex> = vertices.iter().flatten().copied().collect();
    // This is `(nth + 0.5) / line_count` of the way along the line, computed in integers.
    let index = (2 * nth + 1) * drawn.len() / (2 * line_count);
    drawn.get(index).copied()
}

#[cfg(test)]
mod tests;
