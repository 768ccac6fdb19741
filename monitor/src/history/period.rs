//! Reads what happened in a range of time: incidents, the service's states, events and log lines.

use super::error::HistoryError;
use super::incidents::{between, json, timeline, values};
use super::{History, MAX_ENTRIES, PastEvent, QUERY_TIMEOUT, reader};
use crate::incidents::availability::ServiceSpan;
use crate::incidents::{IncidentRecord, IncidentReport, MONITOR_LOG, NodeLine};
use api::cluster::LogLine;
use duckdb::{Connection, params};
use jiff::Timestamp;
use triage::Cause;

/// The most changes of the service's state that are read for one period.
const MAX_SPANS: usize = 100_000;
/// The most incidents that a search returns.
const MAX_FOUND: usize = 20;

/// Everything that is stored of a range of time.
#[derive(Debug, Default)]
pub struct Period {
    /// The incidents, the newest first, at most [`MAX_ENTRIES`].
    pub records: Vec<IncidentRecord>,
    /// The newest of the `records` with their timelines, but without log lines.
    pub stories: Vec<IncidentReport>,
    /// The spans in which the service had one state, the oldest first.
    pub spans: Vec<ServiceSpan>,
    /// The cluster's events, the latest first.
    pub events: Vec<PastEvent>,
    /// Warnings and errors of the nodes and the recovery daemon, the latest first.
    pub lines: Vec<NodeLine>,
}

impl Period {
    /// True if a limit was reached, so that the range may have older incidents or spans than these.
    pub fn lacks_older_records(&self) -> bool {
        self.records.len() >= MAX_ENTRIES || self.spans.len() >= MAX_SPANS
    }
}

/// How much of a period is read.
#[derive(Debug, Clone, Copy)]
pub struct PeriodLimits {
    /// The most incidents that are read with their timeline.
    pub stories: usize,
    /// The most events that are read, and also the most log lines.
    pub rows: usize,
}

/// Which log lines are wanted.
#[derive(Debug, Clone)]
pub struct LineFilter {
    pub from: Timestamp,
    pub to: Timestamp,
    pub levels: &'static [&'static str],
    /// The name of a node, `DAEMON_LOG` or `MONITOR_LOG`. An empty name selects the lines of all of them.
    pub source: String,
    /// What the stored line must contain, ignoring upper and lower case.
    pub text: String,
    pub limit: usize,
}

/// The JSON prefix that all stored lines of one node or program share, such as `{"node":"n1",`.
pub(super) fn line_prefix_of(source: &str) -> String {
    format!(r#"{{"node":{},"#, json(&source))
}

/// The text in lower case, escaped as it would be inside a stored JSON string.
fn as_stored(text: &str) -> String {
    let quoted = json(&text.to_lowercase());
    quoted[1..quoted.len() - 1].to_owned()
}

/// The stored lines of the nodes and the recovery daemon that match the filter, the latest first.
fn stored_lines(connection: &Connection, filter: &LineFilter) -> Result<Vec<NodeLine>, HistoryError> {
    // Only our own names of levels go into the SQL text.
    let of_level = filter.levels.iter().map(|level| format!(r#"contains(value, '"level":"{level}"')"#));
    let matching = format!(
        "log_lines WHERE at_ms BETWEEN $1 AND $2 AND starts_with(value, $3) AND ({})
         AND ($4 = '' OR contains(lower(value), $4) OR ($5 <> $4 AND contains(lower(value), $5)))
         ORDER BY at_ms DESC, value",
        of_level.collect::<Vec<_>>().join(" OR "),
    );
    let source = if filter.source.is_empty() { String::new() } else { line_prefix_of(&filter.source) };
    let from = filter.from.as_millisecond();
    let to = filter.to.as_millisecond();
    let text = as_stored(&filter.text);
    // Pages show a field as `name=value`, so also search for its stored form, `name":"value`.
    let as_field = text.replacen('=', r#"":""#, 1);

    // A monitor that restarts stores the last lines again, so some rows are duplicates. If too few lines are left
    // without them, ask again for twice as many rows.
    let mut row_limit = filter.limit;
    loop {
        let rows = format!("{matching} LIMIT {row_limit}");
        let mut lines: Vec<NodeLine> = values(connection, &rows, params![from, to, source, text, as_field])?;
        let has_read_all = lines.len() < row_limit;
        lines.dedup();
        if has_read_all || lines.len() >= filter.limit {
            lines.truncate(filter.limit);
            return Ok(lines);
        }
        row_limit *= 2;
    }
}

/// The monitor's events as log lines. They stand in for the monitor's own log.
fn monitor_lines(connection: &Connection, filter: &LineFilter) -> Result<Vec<NodeLine>, HistoryError> {
    let line = |(seq, event): (usize, PastEvent)| {
        let level = match event.severity.as_str() {
            "critical" => "ERROR",
            "warning" => "WARN",
            _ => "INFO",
        };
        let line = LogLine {
            seq: seq as u64,
            at: event.at,
            level: level.into(),
            target: event.kind,
            message: event.text,
            fields: Default::default(),
        };
        filter.levels.contains(&level).then(|| NodeLine { node: MONITOR_LOG.into(), line })
    };
    let events = reader::events(connection, filter.from, filter.to, MAX_ENTRIES, &[])?;
    Ok(events.into_iter().rev().enumerate().filter_map(line).collect())
}

/// The newest spans of the service's states between two times, the oldest first.
fn service_spans(
    connection: &Connection,
    from: Timestamp,
    to: Timestamp,
) -> Result<Vec<ServiceSpan>, HistoryError> {
    let rows = format!("service WHERE to_ms > ? AND from_ms < ? ORDER BY from_ms DESC LIMIT {MAX_SPANS}");
    let mut spans: Vec<ServiceSpan> =
        values(connection, &rows, [from.as_millisecond(), to.as_millisecond()])?;
    spans.reverse();
    Ok(spans)
}

impl History {
    /// The spans in which the service had one state between two times, the oldest first.
    pub async fn service_spans(
        &self,
        from: Timestamp,
        to: Timestamp,
    ) -> Result<Vec<ServiceSpan>, HistoryError> {
        self.with_reader(QUERY_TIMEOUT, move |connection| service_spans(connection, from, to)).await
    }

    /// Stored log lines, in no order. The caller must filter them by `filter.text` again: the search also matches
    /// parts of the JSON that no page shows, and it is not applied to the monitor's own lines.
    pub async fn log_lines(&self, filter: LineFilter) -> Result<Vec<NodeLine>, HistoryError> {
        self.with_reader(QUERY_TIMEOUT, move |connection| {
            let mut lines = stored_lines(connection, &filter)?;
            if filter.source.is_empty() || filter.source == MONITOR_LOG {
                lines.extend(monitor_lines(connection, &filter)?);
            }
            Ok(lines)
        })
        .await
    }

    /// The newest incidents with this text in their title, in the short name of their cause, or in one of their ids.
    pub async fn find_incidents(&self, text: String) -> Result<Vec<IncidentRecord>, HistoryError> {
        // A record stores its cause's wire name, but not the short name. So match the short names here, and give the
        // query the wire names of the matching causes in one string, such as `<crashed><hung>`.
        let wanted = text.to_lowercase();
        let causes = Cause::ALL.iter().filter(|cause| cause.title().to_lowercase().contains(&wanted));
        let causes = Vec::from_iter(causes.map(|cause| format!("<{}>", cause.as_str()))).concat();

        self.wait_for_timelines().await;
        self.with_reader(QUERY_TIMEOUT, move |connection| {
            let rows = format!(
                r#"incidents WHERE contains(lower(id), $1) OR contains(lower(repair_ids), $2)
                   OR contains(lower(split_part(split_part(value, '"title":"', 2), '","', 1)), $2)
                   OR contains(CAST($3 AS VARCHAR), '<' || split_part(split_part(value, '"cause":"', 2), '"', 1) || '>')
                   ORDER BY started_ms DESC LIMIT {MAX_FOUND}"#
            );
            values(connection, &rows, [wanted, as_stored(&text), causes])
        })
        .await
    }

    /// What happened between two times. `recent` has the records in memory, which replace their stored versions.
    pub async fn period(
        &self,
        (from, to): (Timestamp, Timestamp),
        recent: Vec<IncidentRecord>,
        limits: PeriodLimits,
    ) -> Result<Period, HistoryError> {
        self.wait_for_timelines().await;
        self.with_reader(QUERY_TIMEOUT, move |connection| {
            let mut records = between(connection, from, to, MAX_ENTRIES)?;
            let ids: std::collections::BTreeSet<&String> = recent.iter().map(|record| &record.id).collect();
            records.retain(|stored| !ids.contains(&stored.id));
            let is_within = |record: &IncidentRecord| {
                record.started_at < to && record.ended_at.is_none_or(|end| end >= from)
            };
            records.extend(recent.into_iter().filter(is_within));
            records.sort_by_key(|record| std::cmp::Reverse(record.started_at));
            records.truncate(MAX_ENTRIES);

            let story = |record: &IncidentRecord| {
                let timeline = timeline(connection, record, Timestamp::now())?;
                Ok(IncidentReport {
                    record: record.clone(),
                    timeline: timeline.entries,
                    logs: Vec::new(),
                    truncated: timeline.is_truncated,
                    is_timeline_cut: timeline.is_truncated,
                })
            };
            let stories =
                records.iter().take(limits.stories).map(story).collect::<Result<_, HistoryError>>()?;

            let warnings_and_errors = LineFilter {
                from,
                to,
                levels: &["ERROR", "WARN"],
                source: String::new(),
                text: String::new(),
                limit: limits.rows,
            };
            let events = reader::events(connection, from, to, limits.rows, &[])?;
            Ok(Period {
                records,
                stories,
                spans: service_spans(connection, from, to)?,
                events,
                lines: stored_lines(connection, &warnings_and_errors)?,
            })
        })
        .await
    }
}
