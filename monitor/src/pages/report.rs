//! PURE. The report on a range of time, as a page and as a self-contained file.
//!
//! The *range* is the time that the reader chose. A [`Period`] holds the records that the history has stored for it.
//!
//! An incident's *story* is its full section in the report, with its timeline. Only the newest incidents have one.
//! A *key figure* is a tile with one number.

use super::format::{grouped, moment};
use super::{HistoryAnswer, PageModel, Range, Subject, charts, findings, incident, incidents, logs, table};
use crate::change_log::ChangeLog;
use crate::history::{MAX_ENTRIES, PastEvent, Period, PeriodLimits};
use crate::incidents::availability::{
    TARGET_DAYS, TARGET_PERCENT, allowed_downtime_seconds, resolution_seconds,
};
use crate::incidents::{IncidentOutcome, TimelineEntry};
use askama::Template;
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;
use triage::evidence::events::EventKind;
use web::components::KeyFigure;
use web::fragments::{Mark, Tone};
use web::incidents::{Day, ReportControls, ReportPage, Story, TimelineRow};
use web::pages::{Frame, NavSection};

/// The page has few stories, because each costs two queries. The remaining incidents link to their own pages.
pub const PAGE_LIMITS: PeriodLimits = PeriodLimits { stories: 5, rows: 40 };
pub const FILE_LIMITS: PeriodLimits = PeriodLimits { stories: 200, rows: MAX_ENTRIES };

/// Of a story's timeline, the page shows this many entries from each end. The file has them all.
const TIMELINE_END_ENTRIES: usize = 10;
/// The most HTML that the log lines take on the page.
const PAGE_LOG_BYTES: usize = 30_000;
/// The incidents that are listed above the charts. The others are folded away.
const FIRST_INCIDENTS: usize = 8;
/// If the records begin within this time after the start of the range, the report treats the range as fully recorded.
const NEGLIGIBLE: Duration = Duration::from_secs(5);

/// The stored data from which a report is made.
#[derive(Debug)]
pub struct Sources {
    pub range: Range,
    pub limits: PeriodLimits,
    /// The incidents, availability, events and log lines that are stored for the range.
    pub period: Period,
    /// What operators did during the range.
    pub actions: Vec<TimelineEntry>,
    pub changes: Vec<TimelineEntry>,
    pub measurements: HistoryAnswer,
    /// Why the history could not be read. `period` then has only what the monitor holds in memory.
    pub failure: Option<String>,
}

/// The report as a page of the monitor. It links to the incidents' pages and to the logs, so it shortens both.
pub fn page(model: &PageModel, sources: &Sources) -> ReportPage {
    let mut page = whole_report(model, sources);
    page.logs = logs::rows_within(page.logs.into_iter(), PAGE_LOG_BYTES);

    for (_, story) in &mut page.stories {
        let entries = story.timeline.len();
        if entries > 2 * TIMELINE_END_ENTRIES {
            story.timeline.drain(TIMELINE_END_ENTRIES..entries - TIMELINE_END_ENTRIES);
            story.truncated = true;
        }
    }
    page
}

fn whole_report(model: &PageModel, sources: &Sources) -> ReportPage {
    let Sources { range, limits, period, .. } = sources;
    let now = model.view.at;
    let start = range.start(now);
    // The report does not reach into the future, but it always covers at least one second.
    let end = range.end(now).min(now).max(start + Duration::from_secs(1));
    let period_model = model_of_period(model, sources);

    // If the records begin later than the range, the statistics start at the first record, and a note says so.
    // Otherwise the report of a new cluster would mostly describe the time before the cluster existed.
    let late_start = late_start_of_records(&period_model, start, end);
    let recorded_from = late_start.unwrap_or(start);
    let mut notes = notes(sources);
    if let Some(first) = late_start {
        notes.push(late_start_note(period, first, now));
    }

    // The rows and the stories are both sorted newest first, so the first rows are those that have a story. Such a row
    // links to its story, and not to the incident's own page.
    let mut summary = incidents::summary(&period_model, recorded_from, end, limits.rows);
    for (position, row) in summary.rows.iter_mut().take(period.stories.len()).enumerate() {
        row.href = format!("#{}", story_anchor(period, position));
    }
    let earlier_incidents = summary.rows.split_off(FIRST_INCIDENTS.min(summary.rows.len()));

    let mut figures = service_figures(&period_model, &summary, recorded_from, end);
    figures.push(incidents_figure(period));

    let changes = period_model.cluster_history.changes.between(start, end).rev().take(limits.rows);
    let mut frame = super::still_frame(model, "Report");
    frame.here = NavSection::Report;
    ReportPage {
        frame,
        period: range_text(start, end),
        controls: Some(ReportControls {
            picker: range.picker("/report"),
            file: range.href("/report.html"),
            logs: range.href("/logs"),
        }),
        notes,
        figures,
        summary,
        earlier_incidents,
        stories: stories(&period_model, period),
        charts: charts::charts(&period_model, Subject::Report, *range, &sources.measurements),
        connections: super::connections(model, *range),
        actions: sources.actions.iter().map(|entry| incident::timeline_row(entry, now)).collect(),
        changes: changes.map(|entry| incident::timeline_row(entry, now)).collect(),
        events: period.events.iter().map(|event| event_row(event, now)).collect(),
        logs: logs::rows(model, period.lines.iter().map(|kept| (kept.node.as_str(), &kept.line))),
        now: None,
    }
}

/// The HTML id of the story at `position` in `period.stories`.
///
/// Positions count from the newest incident, while the ids count from the oldest, which is `incident-1`.
fn story_anchor(period: &Period, position: usize) -> String {
    format!("incident-{}", period.records.len() - position)
}

/// The stories, the oldest first, each with its HTML id.
fn stories(model: &PageModel, period: &Period) -> Vec<(String, Story)> {
    let oldest_first = period.stories.iter().enumerate().rev();
    oldest_first
        .map(|(position, report)| (story_anchor(period, position), incident::story(model, report)))
        .collect()
}

/// A copy of `model` that has the incidents, changes and availability of the report's range.
///
/// The other pages' functions read these from the model, where they cover only the last day. With the copy, the report
/// can use the same functions.
fn model_of_period(model: &PageModel, sources: &Sources) -> PageModel {
    let period = &sources.period;

    let mut cluster_history = model.cluster_history.clone();
    cluster_history.changes = ChangeLog::default();
    cluster_history.changes.add_stored(changes_of(model, sources));

    PageModel {
        cluster_history,
        records: period.records.iter().cloned().map(Arc::new).collect(),
        availability: model.availability.with_older(&period.spans),
        ..model.clone()
    }
}

/// The time of the first round or of the first incident, whichever is earlier. A daemon may know of incidents from
/// before the monitor ran.
fn first_recorded_at(model: &PageModel) -> Option<Timestamp> {
    let first_round = model.availability.spans().first().map(|span| span.from);
    model.records.iter().map(|record| record.started_at).chain(first_round).min()
}

/// The time of the first record, if it is inside the range and more than [`NEGLIGIBLE`] after the range's start.
fn late_start_of_records(model: &PageModel, start: Timestamp, end: Timestamp) -> Option<Timestamp> {
    let first = first_recorded_at(model)?;
    (first > start + NEGLIGIBLE && first < end).then_some(first)
}

/// The note that says why the figures begin only at `first`: older records were not loaded, or there are none.
fn late_start_note(period: &Period, first: Timestamp, now: Timestamp) -> String {
    let time = moment(first, now).text;
    if period.lacks_older_records() {
        format!("This range has more records than a report holds, so its figures begin at {time} UTC.")
    } else {
        format!("In this range, the monitor's records begin at {time} UTC.")
    }
}

/// The range in words. The end has a date only if it is on another day than the start.
fn range_text(start: Timestamp, end: Timestamp) -> String {
    let day = |at: Timestamp| at.strftime("%Y-%m-%d").to_string();
    let end_form = if day(start) == day(end) { "%H:%M" } else { "%Y-%m-%d %H:%M" };
    format!("{} to {} UTC", start.strftime("%Y-%m-%d %H:%M"), end.strftime(end_form))
}

/// How the time between `start` and `end` was spent.
fn service_figures(model: &PageModel, summary: &Day, start: Timestamp, end: Timestamp) -> Vec<KeyFigure> {
    let spent = model.availability.seconds(start, end);
    let mut figures = Vec::new();

    if let Some((share, observed)) = &summary.available {
        let is_on_target = spent.meets_target() == Some(true);
        let standing = if is_on_target { "meets" } else { "misses" };
        figures.push(
            KeyFigure::new("Available", share)
                .note(format!("of {observed} observed, which {standing} the target of {TARGET_PERCENT} %"))
                .tone(if is_on_target { Tone::Good } else { Tone::Bad }),
        );

        // Downtime is red only beside a missed target.
        let downtime = if spent.not_serving > 0.0 {
            incidents::seconds(spent.not_serving.max(1.0))
        } else {
            "none seen".to_owned()
        };
        let allowed = incidents::seconds(allowed_downtime_seconds());
        let resolution = incidents::seconds(resolution_seconds(model.interval.as_secs_f64()));
        figures.push(
            KeyFigure::new("Write downtime", downtime)
                .note(format!(
                    "the target allows {allowed} in {TARGET_DAYS} days; pauses under {resolution} are not measured"
                ))
                .tone(if is_on_target { Tone::Idle } else { Tone::Bad }),
        );
    }

    // These two figures are left out if they round to zero seconds.
    for (label, seconds) in [("In maintenance", spent.maintenance), ("Not observed", spent.unknown)] {
        if seconds >= 0.5 {
            figures.push(KeyFigure::new(label, incidents::seconds(seconds)));
        }
    }
    figures
}

fn incidents_figure(period: &Period) -> KeyFigure {
    let count = |outcomes: &[IncidentOutcome]| {
        period.records.iter().filter(|record| outcomes.contains(&record.outcome)).count()
    };
    let repaired = count(&[IncidentOutcome::Repaired, IncidentOutcome::SelfRepaired]);
    let open = count(&[IncidentOutcome::Ongoing]);

    let all = period.records.len();
    KeyFigure::new("Incidents", grouped(all as u64))
        .unit(if all >= MAX_ENTRIES { "or more" } else { "" })
        .note(if all > 0 { format!("{repaired} repaired, {open} open") } else { String::new() })
        .tone(if open > 0 { Tone::Warn } else { Tone::Idle })
}

/// The stored changes, and those that are too new to be stored.
fn changes_of(model: &PageModel, Sources { range, changes, .. }: &Sources) -> Vec<TimelineEntry> {
    let now = model.view.at;
    let in_memory = model.cluster_history.changes.between(range.start(now), range.end(now));
    changes.iter().chain(in_memory).cloned().collect()
}

/// The notes that say what the report lacks, because the history can't be read or because lists reached their limits.
fn notes(Sources { limits, period, actions, changes, failure, .. }: &Sources) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(why) = failure {
        notes.push(format!("The history can't be read, so this report is incomplete: {why}."));
    }

    let mut cut_lists = Vec::new();
    if period.records.len() > limits.stories {
        cut_lists.push(format!("{} incidents with their timelines", limits.stories));
    }
    // A list that has reached its limit may have been cut.
    for (length, limit, what) in [
        (period.records.len(), limits.rows, "incidents in the list"),
        (period.records.len(), MAX_ENTRIES, "incidents in the charts"),
        (actions.len(), limits.rows, "actions"),
        (changes.len(), limits.rows, "changes"),
        (period.events.len(), limits.rows, "events"),
        (period.lines.len(), limits.rows, "log lines"),
    ] {
        if length >= limit {
            cut_lists.push(format!("{limit} {what}"));
        }
    }
    if !cut_lists.is_empty() {
        notes.push(format!(
            "This report has only the newest {}. A shorter range has the rest.",
            cut_lists.join(", ")
        ));
    }
    notes
}

fn event_row(event: &PastEvent, now: Timestamp) -> TimelineRow {
    let kind: Option<EventKind> = serde_json::from_value(event.kind.as_str().into()).ok();
    let tone = match (kind, event.severity.as_str()) {
        (Some(EventKind::NodeReturned | EventKind::FindingEnded), _) => Tone::Good,
        (Some(EventKind::NodeDown), _) | (_, "critical") => Tone::Bad,
        (_, "warning") => Tone::Warn,
        _ => Tone::Idle,
    };
    let mark = Mark::new(tone, kind.map_or(event.kind.as_str(), |kind| kind.title()));
    TimelineRow { at: moment(event.at, now), mark, text: event.text.clone(), by: None }
}

/// Turns off the updates of a page, and embeds its style sheet.
fn make_self_contained(frame: &mut Frame) {
    frame.stream = String::new();
    frame.poll_seconds = 0;
    frame.inline_style = web::asset("style.css").map(|asset| asset.text);
}

/// The report as a file that needs neither the monitor nor a script.
pub fn file(model: &PageModel, sources: &Sources) -> askama::Result<String> {
    let current_state = Some((findings::current(model), table::nodes(model)));
    let mut page = ReportPage { controls: None, now: current_state, ..whole_report(model, sources) };
    make_self_contained(&mut page.frame);
    // Disable the links to the monitor's pages. Quotation marks in text are escaped, so only real links match.
    Ok(page.render()?.replace(" href=\"/", " data-path=\"/"))
}

/// The report file of a monitor that stopped before it finished its first round.
pub fn of_nothing(interval: Duration) -> askama::Result<String> {
    let text = "The monitor was stopped before its first round was over.";
    let mut page = super::message_page(None, interval, "Nothing was seen", text);
    make_self_contained(&mut page.frame);
    page.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::incidents::IncidentRecord;
    use crate::incidents::availability::{Availability, ServiceSpan};
    use crate::pages::charts::tests::{answer, at, seen_at};
    use triage::evidence::cluster_view::ServiceState;
    use triage::{Cause, Finding};

    /// The report on the last day, of a monitor that has run for two minutes.
    fn report(records: Vec<IncidentRecord>) -> ReportPage {
        let mut model = seen_at(120);
        let span = ServiceSpan { from: at(0), to: at(120), state: ServiceState::Serving };
        model.availability = Availability::from_spans(vec![span]);

        let sources = Sources {
            range: Range::DAY,
            limits: PAGE_LIMITS,
            period: Period { records, ..Period::default() },
            actions: Vec::new(),
            changes: Vec::new(),
            measurements: Ok(answer(Vec::new())),
            failure: None,
        };
        page(&model, &sources)
    }

    #[test]
    fn the_report_of_a_new_cluster_covers_its_own_minutes() {
        let report = report(Vec::new());

        let figures = report.figures.iter().map(|figure| format!("{}: {}", figure.label, figure.value));
        assert_eq!(
            Vec::from_iter(figures),
            ["Available: 100 %", "Write downtime: none seen", "Incidents: 0"]
        );
        assert!(report.figures[0].note.ends_with("meets the target of 99.9 %"));
        assert_eq!(report.notes, ["In this range, the monitor's records begin at 12:00:00 UTC."]);
        assert!(report.summary.slots.iter().all(|slot| slot.height == 20));
    }

    fn crash_at(second: i64) -> IncidentRecord {
        let finding = Finding::first_seen(Cause::Crashed, vec!["node-3".into()], Vec::new(), at(second));
        IncidentRecord::new(&finding, at(second))
    }

    #[test]
    fn a_report_that_is_full_does_not_say_that_nothing_older_was_recorded() {
        let report = report(vec![crash_at(0); MAX_ENTRIES]);

        let note = "This range has more records than a report holds, so its figures begin at 12:00:00 UTC.";
        assert_eq!(report.notes.last().unwrap(), note);
    }

    #[test]
    fn many_incidents_do_not_push_the_charts_down() {
        let report = report((0..30).rev().map(crash_at).collect());

        assert_eq!((report.summary.rows.len(), report.earlier_incidents.len()), (FIRST_INCIDENTS, 22));
        assert!(report.render().unwrap().contains("Earlier incidents (22)"));
    }
}
