//! PURE. History as charts.
//!
//! The time axis fits what was recorded, whatever range was asked for, so a new cluster fills the width. A chart
//! without a value is not drawn, and a note names it.
//!
//! The history answers a query in *steps* of equal length, with at most one value per step. A *column* is a point in
//! time that all charts of a page share, and lies at the start of its step. Columns are further apart than one step if
//! the samples are sparse; `usual_seconds` is their usual distance. A *swatch* is the colour and shape of a line.

mod axis;
mod catalogue;
mod columns;
mod marks;
mod range;

pub(super) use axis::Axis;
pub use catalogue::{Subject, metrics};
pub(super) use columns::Columns;
pub use range::Range;

use super::format::moment;
use super::{HistoryAnswer, PageModel, node_colours};
use crate::history::metric::Scope;
use crate::history::query::fitting_step;
use crate::history::{Answer, Query};
use crate::incidents::IncidentRecord;
use crate::incidents::availability::DAY;
use catalogue::{ChartDefinition, ChartMetric};
use jiff::{SignedDuration, Timestamp};
use marks::Events;
use std::sync::Arc;
use triage::evidence::report::{Span, seconds_between};
use web::charts::{Chart, Charts, Column, NoCharts, Plot, Series, Swatch};

/// The most points of a line.
pub const POINTS: u64 = 180;
/// The most lines of one metric. A cluster has seven nodes at most, but a long range also has removed ones.
const MAX_LINES: usize = 14;

/// The most points of a line on a page about `subject`.
///
/// A report and an incident have many charts with a line for each node. With more than three nodes their lines get
/// fewer points, so that the page does not grow.
pub fn points(subject: Subject<'_>, node_count: usize) -> u64 {
    match subject {
        Subject::Incident | Subject::Report => POINTS * 3 / node_count.clamp(3, MAX_LINES) as u64,
        _ => POINTS,
    }
}

/// If the values in `answer` cover at most half of the queried time, returns a query for just that part, in finer
/// steps.
///
/// With the step size of a 24-hour range, the first two minutes of a new cluster would be a single point.
pub fn finer_query(query: &Query, answer: &Answer, points: u64) -> Option<Query> {
    let times = Columns::of(answer).times;
    let from = *times.first()?;
    let end_of_last_step = *times.last()? + SignedDuration::from_secs(answer.step_seconds as i64);
    let to = end_of_last_step.min(query.to);

    let recorded_seconds = seconds_between(from, to);
    let step_seconds = fitting_step(recorded_seconds.ceil() as u64, points);
    if 2.0 * recorded_seconds > seconds_between(query.from, query.to) || step_seconds >= query.step_seconds {
        return None;
    }
    Query::new(query.metrics.clone(), query.node.clone(), from, to, step_seconds).ok()
}

/// The charts of a page, from what history answered.
pub fn charts(model: &PageModel, subject: Subject<'_>, range: Range, answer: &HistoryAnswer) -> Charts {
    let charts = match answer {
        Ok(answer) => draw(model, subject, range, answer),
        Err(why) => no_charts("No charts", format!("The history can't be read: {why}.")),
    };
    Charts { picker: subject.path().map(|path| range.picker(&path)), ..charts }
}

/// The charts of an incident's page. They mark the incident also if it is too old to be in the model.
pub fn of_incident(
    model: &PageModel,
    record: &IncidentRecord,
    range: Range,
    answer: &HistoryAnswer,
) -> Charts {
    let mut model = model.clone();
    model.records.retain(|other| other.id != record.id);
    model.records.push(Arc::new(record.clone()));
    charts(&model, Subject::Incident, range, answer)
}

fn no_charts(title: &'static str, hint: String) -> Charts {
    Charts { no_charts: Some(NoCharts { title, hint }), ..Charts::default() }
}

/// Draws all charts of `subject` on one time axis, with their marks and notes.
fn draw(model: &PageModel, subject: Subject<'_>, range: Range, answer: &Answer) -> Charts {
    let columns = Columns::of(answer);
    let [first, .., last] = columns.times[..] else { return nothing_recorded(model, range, answer) };

    // If recording has stopped, a live chart extends its axis to the present, so that nobody takes the last values for
    // current ones.
    let end_of_range = range.end(model.view.at).min(model.view.at);
    let values_reach_end = columns.extend_to(end_of_range);
    let has_stopped = range.is_live() && !values_reach_end;
    let axis = Axis { from: first, until: if has_stopped { end_of_range } else { last } };
    let positions = column_positions(&columns, axis, answer.step_seconds);

    // Events are marked up to the end of the range. But if the values of a past range end early, the axis ends early
    // too. Then only the events up to the end of the last column's step are marked.
    let end_of_last_step = last + SignedDuration::from_secs(columns.usual_seconds);
    let end_of_marks = if values_reach_end || has_stopped { end_of_range } else { end_of_last_step };

    // An incident's page and a report leave out the charts that stayed at zero. The other pages keep such charts, so
    // that the layout does not shift when they update.
    let omits_zero_charts = matches!(subject, Subject::Incident | Subject::Report);
    let mut charts = Vec::new();
    let mut unmeasured = Vec::new();
    let mut zero = Vec::new();
    for definition in subject.definitions() {
        match Chart::draw(plot(model, definition, subject.node(), answer, &columns), &positions) {
            None => unmeasured.push(definition.title),
            Some(chart) if chart.is_zero && omits_zero_charts => zero.push(definition.title),
            Some(chart) => charts.push(chart),
        }
    }
    if charts.is_empty() && zero.is_empty() {
        return nothing_recorded(model, range, answer);
    }

    let mut notes = Vec::new();
    notes.extend(left_out_note("Zero throughout", &zero));
    notes.extend(left_out_note("Not measured in this time", &unmeasured));
    notes.extend(coverage_notes(model, subject, range, axis, columns.usual_seconds));
    notes.push(format!("Each point is the average of {}.", Span(columns.usual_seconds as f64)));
    notes.extend(source_note(answer));

    let events = Events::within(model, axis, end_of_marks);
    Charts {
        picker: None,
        charts,
        no_charts: None,
        seconds: (axis.from.as_second(), axis.until.as_second()),
        columns: positions,
        ticks: axis.ticks(),
        outages: marks::outages(model, axis, end_of_marks),
        marks: events.marks(),
        events: events.listed(),
        notes,
    }
}

fn nothing_recorded(model: &PageModel, range: Range, answer: &Answer) -> Charts {
    let is_about_now = range.end(model.view.at) >= model.view.at;
    let hint = if is_about_now {
        "Charts appear a few seconds after the monitor first reaches a node."
    } else {
        "The monitor was not running then, could not reach a node, or no longer keeps that time."
    };
    let sentences = Vec::from_iter([hint.to_owned()].into_iter().chain(source_note(answer)));
    no_charts("Nothing was recorded in this time", sentences.join(" "))
}

/// Where the values come from, if that is not the monitor's own history.
fn source_note(answer: &Answer) -> Option<String> {
    (answer.source != "embedded").then(|| format!("The values come from {}.", answer.source))
}

/// A note that lists the charts that are left out for the reason `why`. None if there are no such charts.
fn left_out_note(why: &str, titles: &[&str]) -> Option<String> {
    (!titles.is_empty()).then(|| format!("{why}: {}.", titles.join("; ")))
}

/// Notes that tell the reader what is missing from the charts of the requested range.
fn coverage_notes(
    model: &PageModel,
    subject: Subject<'_>,
    range: Range,
    axis: Axis,
    usual_seconds: i64,
) -> Vec<String> {
    let now = model.view.at;
    let mut sentences = Vec::new();

    if axis.from.duration_since(range.start(now)).as_secs() > 2 * usual_seconds {
        sentences
            .push(format!("The charts begin with the first values, at {}.", moment(axis.from, now).text));
    }

    // Warn if the axis reaches back more than a day, because only the report marks older incidents. One extra step is
    // allowed, because the start of the axis is rounded to a step.
    let is_older = now.duration_since(axis.from).as_secs() > DAY.as_secs() + usual_seconds;
    if is_older && subject != Subject::Report {
        sentences.push(
            "Incidents and outages that are over 24 hours old may be missing here. The report marks them."
                .into(),
        );
    }
    sentences
}

/// The position and the time label of each column. If the axis extends beyond the last column, an empty column is added
/// at its end.
fn column_positions(columns: &Columns, axis: Axis, step_seconds: u64) -> Vec<Column> {
    let needs_date = axis.until.duration_since(axis.from) > DAY / 2;
    let form = if needs_date {
        "%b %-d %H:%M"
    } else if step_seconds >= 60 {
        "%H:%M"
    } else {
        "%H:%M:%S"
    };

    let mut times: Vec<Timestamp> = columns.times.clone();
    if times.last() != Some(&axis.until) {
        times.push(axis.until);
    }
    times.into_iter().map(|at| Column { at: axis.percent(at), time: at.strftime(form).to_string() }).collect()
}

/// Collects the lines of one chart. With `only_node`, the other nodes' lines are left out.
fn plot(
    model: &PageModel,
    definition: &ChartDefinition,
    only_node: Option<&str>,
    answer: &Answer,
    columns: &Columns,
) -> Plot {
    let mut series = Vec::new();
    for drawn in definition.metrics {
        // Only a metric that is recorded per node can be limited to one node.
        let shows_all_lines = only_node.is_none() || drawn.metric.scope != Scope::Node;
        let mut found: Vec<_> = answer
            .series
            .iter()
            .filter(|series| series.metric.name == drawn.metric.name)
            .filter(|series| shows_all_lines || series.node.as_deref() == only_node)
            .collect();

        // If there are too many lines, drop the lines of nodes that are no longer watched first.
        found.sort_by_key(|series| series.node.as_deref().and_then(|name| model.view.node(name)).is_none());
        found.truncate(MAX_LINES);
        found.sort_by_key(|series| series.node.clone());

        for recorded in found {
            let node = recorded.node.as_deref();
            let name = if only_node.is_some() { drawn.name } else { node.unwrap_or(drawn.name) };
            let swatch = swatch(model, drawn, node, only_node.is_some());
            series.push(Series { name: name.to_owned(), swatch, values: columns.values(recorded) });
        }
    }
    Plot {
        id: definition.id,
        title: definition.title,
        unit: definition.unit,
        series,
        capacity: definition.capacity,
    }
}

/// A node's line has the node's colour. On the node's own page, that applies only to the main line of each chart.
fn swatch(model: &PageModel, drawn: &ChartMetric, node: Option<&str>, is_node_page: bool) -> Swatch {
    match node {
        Some(node) if !is_node_page || drawn.swatch == Swatch::MAIN => node_colours::swatch(model, node),
        _ => drawn.swatch,
    }
}

#[cfg(test)]
pub(super) mod tests;
