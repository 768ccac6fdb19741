//! The tables of incidents, their timelines, their log lines and the service's states.
//!
//! The *service* is what the cluster offers its clients, and its state is, for example, "serving" or "not serving". A
//! *span* is a stretch of time in which the service was in one state.
//!
//! Each row holds its value as JSON, beside the columns that it is looked up by. A query that needs another field
//! searches the JSON text for it. The tables are added to a file that an older monitor created, and the older monitor
//! can still open the file afterwards.

use super::error::{HistoryContext, HistoryError};
use super::{History, MAX_ENTRIES, PastEvent, PastFinding, QUERY_TIMEOUT, reader};
use crate::incidents::availability::{DAY, ServiceSpan};
use crate::incidents::{
    Changes, DAEMON_LOG, EntryKind, IncidentOutcome, IncidentRecord, IncidentReport, MAX_RECENT, NodeLine,
    TimelineEntry,
};
use duckdb::{Connection, Params, params};
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use triage::evidence::released;
use triage::evidence::report::seconds_between;
use triage::{Cause, Detail, FaultKind, Finding, Severity};

const TABLES: &str = "
    CREATE TABLE incidents (id VARCHAR NOT NULL, repair_ids VARCHAR NOT NULL, started_ms BIGINT NOT NULL,
        ended_ms BIGINT, value VARCHAR NOT NULL);
    CREATE TABLE timeline (at_ms BIGINT NOT NULL, incident VARCHAR, value VARCHAR NOT NULL);
    CREATE TABLE log_lines (at_ms BIGINT NOT NULL, value VARCHAR NOT NULL);
    CREATE TABLE service (from_ms BIGINT NOT NULL, to_ms BIGINT NOT NULL, value VARCHAR NOT NULL);";
/// Each table, with the column that gives a row's age for retention. That column is null for an ongoing incident.
pub(super) const AGED_BY: [(&str, &str); 4] =
    [("incidents", "ended_ms"), ("timeline", "at_ms"), ("log_lines", "at_ms"), ("service", "to_ms")];
/// A report keeps this many first lines and this many last lines of its timeline. The same holds for its log.
const END_LINES: usize = 200;
/// Gives the lines about repairs, their triggers and operators a limit of their own, so that no other line displaces them.
const REPAIRS_APART: &str =
    r#"PARTITION BY regexp_matches(value, ',"kind":"(repair|self_repair|operator)",')"#;
/// An incident's timeline includes the cluster's events from this long before its start to this long after its end.
const TIMELINE_MARGIN: SignedDuration = SignedDuration::from_secs(3);

/// Adds the tables if they are missing. Each finding of an earlier release becomes an incident of unknown impact.
pub(super) fn prepare(connection: &Connection) -> Result<(), HistoryError> {
    let sql = "SELECT count(*) > 0 FROM duckdb_tables() WHERE table_name = 'incidents'";
    if connection.query_row(sql, [], |row| row.get(0)).tried("list the tables")? {
        return Ok(());
    }

    let findings = reader::findings(connection, Timestamp::MIN, Timestamp::MAX, u32::MAX as usize)?;
    let records: Vec<_> = findings.into_iter().filter_map(incident_of_finding).map(Arc::new).collect();

    let transaction = connection.unchecked_transaction().tried("begin a transaction")?;
    transaction
        .execute_batch(TABLES)
        .and_then(|()| append_records(&transaction, &records))
        .and_then(|()| transaction.commit())
        .tried("add the tables of incidents")
}

/// Converts a finding that an earlier release stored into a resolved incident. Returns none if the finding has not
/// ended, or if its kind is unknown.
fn incident_of_finding(past: PastFinding) -> Option<IncidentRecord> {
    let kind = FaultKind::parse(&past.kind)?;
    let ended_at = past.ended_at?;
    let severity = [Severity::Warning, Severity::Critical]
        .into_iter()
        .find(|known| known.as_str() == past.severity)
        .unwrap_or(Severity::Info);
    let detail =
        released::resembled_cause(&past.kind, &past.evidence).map_or(Detail::None, Detail::Resembles);
    let finding = Finding {
        kind,
        severity,
        detail,
        ..Finding::first_seen(Cause::Unknown, past.nodes, past.evidence, past.since)
    };

    let mut record = IncidentRecord::new(&finding, past.found_at);
    record.end(ended_at, IncidentOutcome::Resolved);
    // That release did not record the service's state, so all of the incident's time counts as unobserved.
    record.impact.unobserved_seconds = seconds_between(past.since, ended_at);
    record.alerts = None;
    Some(record)
}

/// A value as the JSON text that the tables store.
pub(super) fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

fn append_records(connection: &Connection, records: &[Arc<IncidentRecord>]) -> duckdb::Result<()> {
    let mut table = connection.appender("incidents")?;
    for record in records {
        let ended_ms = record.ended_at.map(Timestamp::as_millisecond);
        table.append_row(params![
            record.id,
            json(&record.repair_ids),
            record.started_at.as_millisecond(),
            ended_ms,
            json(&**record)
        ])?;
    }
    table.flush()
}

/// Writes what one round changed: incident records, spans of the service's state, timeline entries and log lines.
pub(super) fn store(connection: &Connection, changes: &Changes) -> duckdb::Result<()> {
    for record in &changes.records {
        store_record(connection, record)?;
    }
    for span in &changes.spans {
        store_span(connection, span)?;
    }
    append_entries_and_lines(connection, changes)
}

/// Replaces the stored record with the same id, or adds the record if there is none.
fn store_record(connection: &Connection, record: &Arc<IncidentRecord>) -> duckdb::Result<()> {
    let sql = "UPDATE incidents SET repair_ids = ?, started_ms = ?, ended_ms = ?, value = ? WHERE id = ?";
    let started_ms = record.started_at.as_millisecond();
    let ended_ms = record.ended_at.map(Timestamp::as_millisecond);
    let updated = connection
        .execute(sql, params![json(&record.repair_ids), started_ms, ended_ms, json(&**record), record.id])?;
    if updated == 0 {
        append_records(connection, std::slice::from_ref(record))?;
    }
    Ok(())
}

/// Replaces the stored span with the same start, or adds the span if there is none.
fn store_span(connection: &Connection, span: &ServiceSpan) -> duckdb::Result<()> {
    // The monitor may learn only afterwards that a stretch of time was one outage. That time is stored already, as
    // shorter spans. So delete the spans that begin inside this one.
    let bounds = params![span.from.as_millisecond(), span.to.as_millisecond()];
    connection.execute("DELETE FROM service WHERE from_ms > ? AND from_ms < ?", bounds)?;

    let row = params![span.from.as_millisecond(), span.to.as_millisecond(), json(span)];
    let updated = connection.execute("UPDATE service SET to_ms = $2, value = $3 WHERE from_ms = $1", row)?;
    if updated == 0 {
        connection.execute("INSERT INTO service VALUES (?, ?, ?)", row)?;
    }
    Ok(())
}

/// Appends a round's new timeline entries and log lines.
fn append_entries_and_lines(connection: &Connection, changes: &Changes) -> duckdb::Result<()> {
    if changes.entries.is_empty() && changes.lines.is_empty() {
        return Ok(());
    }

    let mut timeline = connection.appender("timeline")?;
    let mut lines = connection.appender("log_lines")?;
    for entry in &changes.entries {
        timeline.append_row(params![entry.at.as_millisecond(), entry.incident, json(entry)])?;
    }
    for kept in &changes.lines {
        lines.append_row(params![kept.line.at.as_millisecond(), json(kept)])?;
    }
    timeline.flush().and_then(|()| lines.flush())
}

/// Runs `SELECT value FROM {rows}`, where `rows` is a table's name with any SQL clauses, and parses each value as JSON.
/// A value that can't be parsed is skipped, because a newer monitor may have written it.
pub(super) fn values<T: DeserializeOwned>(
    connection: &Connection,
    rows: &str,
    params: impl Params,
) -> Result<Vec<T>, HistoryError> {
    let mut statement =
        connection.prepare(&format!("SELECT value FROM {rows}")).tried("ask for incidents")?;
    let texts: Vec<String> =
        statement.query_map(params, |row| row.get(0)).and_then(Iterator::collect).tried("read incidents")?;
    Ok(texts.iter().filter_map(|text| serde_json::from_str(text).ok()).collect())
}

/// The incidents that were open at any moment between `from` and `to`, the newest first.
pub(super) fn between(
    connection: &Connection,
    from: Timestamp,
    to: Timestamp,
    limit: usize,
) -> Result<Vec<IncidentRecord>, HistoryError> {
    let rows = format!(
        "incidents WHERE (ended_ms IS NULL OR ended_ms >= ?) AND started_ms < ? ORDER BY started_ms DESC LIMIT {limit}"
    );
    let records = values(connection, &rows, [from.as_millisecond(), to.as_millisecond()])?;
    Ok(records.into_iter().map(upgrade_record).collect())
}

/// Fills in the fields of a stored record that releases up to 0.2.0 kept only in its text.
fn upgrade_record(mut record: IncidentRecord) -> IncidentRecord {
    if record.missing_history.is_none() {
        record.missing_history = released::missing_history(&record.evidence);
    }
    record
}

/// Fills in the fields of a stored timeline entry that earlier releases kept only in its text.
fn upgrade_entry(mut entry: TimelineEntry) -> TimelineEntry {
    match entry.kind {
        EntryKind::Service if entry.service.is_none() => entry.service = released::service_state(&entry.text),
        EntryKind::Repair if !entry.is_repaired => entry.is_repaired = released::is_repaired(&entry.text),
        _ => {}
    }
    entry
}

/// Adds to an incident's record its timeline, and the stored log lines of its time except those of the recovery daemon.
fn report(
    connection: &Connection,
    record: IncidentRecord,
    now: Timestamp,
) -> Result<IncidentReport, HistoryError> {
    let (from, to) = record.window(now);
    let mut logs = values(
        connection,
        &format!(
            "log_lines WHERE at_ms BETWEEN ? AND ? AND NOT starts_with(value, ?) {}",
            first_and_last_rows_sql("")
        ),
        params![from.as_millisecond(), to.as_millisecond(), super::period::line_prefix_of(DAEMON_LOG)],
    )?;

    let timeline = timeline(connection, &record, now)?;
    let truncated = timeline.is_truncated || logs.len() == 2 * END_LINES;
    // Remove duplicates, which arise because a monitor that restarts reads the nodes' last lines again.
    logs.sort_by_key(|kept: &NodeLine| kept.line.at);
    logs.dedup();
    Ok(IncidentReport {
        record,
        timeline: timeline.entries,
        logs,
        truncated,
        is_timeline_cut: timeline.is_truncated,
    })
}

/// The SQL clauses that keep only the first and the last `END_LINES` rows of a query, or of each `partition` of it.
fn first_and_last_rows_sql(partition: &str) -> String {
    format!(
        "QUALIFY row_number() OVER ({partition} ORDER BY at_ms, rowid) NOT BETWEEN {END_LINES} + 1 AND count(*) OVER ({partition}) - {END_LINES} ORDER BY at_ms, rowid"
    )
}

/// An incident's timeline.
pub(super) struct Timeline {
    /// The oldest entry first.
    pub(super) entries: Vec<TimelineEntry>,
    /// Whether a limit was reached, so that entries may be missing.
    pub(super) is_truncated: bool,
}

/// Builds an incident's timeline. It has the incident's own entries, the entries of that time that belong to no
/// incident, the cluster's events of that time, and the alerts and changes that the record lists.
pub(super) fn timeline(
    connection: &Connection,
    record: &IncidentRecord,
    now: Timestamp,
) -> Result<Timeline, HistoryError> {
    let from = record.started_at - TIMELINE_MARGIN;
    let to = record.ended_at.unwrap_or(now) + TIMELINE_MARGIN;
    let rows = format!(
        "timeline WHERE incident = ? OR (incident IS NULL AND at_ms BETWEEN ? AND ?) {}",
        first_and_last_rows_sql(REPAIRS_APART)
    );
    let stored = values(connection, &rows, params![record.id, from.as_millisecond(), to.as_millisecond()])?;
    let mut timeline = Vec::from_iter(stored.into_iter().map(upgrade_entry));

    let kinds =
        ["leader_changed", "leader_lost", "node_down", "node_unknown", "node_returned", "node_restarted"];
    let events = reader::events(connection, from, to, 2 * END_LINES, &kinds)?;
    let is_apart = |entry: &&TimelineEntry| {
        matches!(entry.kind, EntryKind::Repair | EntryKind::SelfRepair | EntryKind::Operator)
    };
    let apart = timeline.iter().filter(is_apart).count();
    let is_truncated = [apart, timeline.len() - apart, events.len()].contains(&(2 * END_LINES));
    timeline.extend(events.into_iter().rev().map(entry_of_event));

    timeline.extend(crate::incidents::told::timeline_entries(record));
    crate::change_log::add_to_timeline(&mut timeline, &record.changes);
    crate::change_log::drop_repeated_orders(&mut timeline);
    // Within one millisecond, a change of the service's state comes after the other entries.
    timeline.sort_by_key(|entry| (entry.at.as_millisecond(), entry.kind == EntryKind::Service));
    Ok(Timeline { entries: timeline, is_truncated })
}

/// The timeline entry for an event about the leader or about a node.
fn entry_of_event(event: PastEvent) -> TimelineEntry {
    let kind = if event.kind.starts_with("leader") { EntryKind::Election } else { EntryKind::Node };
    TimelineEntry::new(event.at, kind, event.text)
}

/// The stored record of the incident with this id, which may also be the id of one of its repairs.
fn find_record(connection: &Connection, id: &str) -> Result<Option<IncidentRecord>, HistoryError> {
    // `repair_ids` is a JSON array. The id is searched with its quotes, so that it can't match a part of a longer id.
    let quoted_id = json(&id);
    let rows = "incidents WHERE id = ? OR contains(repair_ids, ?) LIMIT 1";
    let mut found: Vec<IncidentRecord> = values(connection, rows, params![id, quoted_id])?;
    Ok(found.pop().map(upgrade_record))
}

impl History {
    /// The stored state from which the incident recorder continues after a restart.
    pub async fn load_recorder_state(&self, now: Timestamp) -> Result<Changes, HistoryError> {
        self.with_reader(QUERY_TIMEOUT, move |connection| {
            let sql = format!("SELECT incident, value FROM timeline ORDER BY at_ms DESC LIMIT {MAX_ENTRIES}");
            let rows: Vec<(Option<String>, String)> = connection
                .prepare(&sql)
                .and_then(|mut rows| rows.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?.collect())
                .tried("read timelines")?;
            let entries = rows.into_iter().filter_map(|(incident, value)| {
                Some(upgrade_entry(TimelineEntry { incident, ..serde_json::from_str(&value).ok()? }))
            });

            let since = now - DAY;
            let records = between(connection, since, Timestamp::MAX, MAX_RECENT)?;
            let spans =
                values(connection, "service WHERE to_ms > ? ORDER BY from_ms", [since.as_millisecond()])?;
            Ok(Changes {
                records: records.into_iter().map(Arc::new).collect(),
                spans,
                entries: entries.collect(),
                lines: Vec::new(),
            })
        })
        .await
    }

    /// Incidents that were open at any moment of that time, the newest first.
    pub async fn incidents(
        &self,
        from: Timestamp,
        to: Timestamp,
        limit: usize,
    ) -> Result<Vec<IncidentRecord>, HistoryError> {
        self.with_reader(QUERY_TIMEOUT, move |connection| {
            between(connection, from, to, limit.min(MAX_ENTRIES))
        })
        .await
    }

    /// The incident with this id, which may also be the id of one of its repairs. `recent` is the incident's record in
    /// memory, if there is one. It is used instead of the stored record, which may be older.
    pub async fn incident(
        &self,
        id: String,
        recent: Option<IncidentRecord>,
    ) -> Result<Option<IncidentReport>, HistoryError> {
        self.wait_for_timelines().await;
        self.with_reader(QUERY_TIMEOUT, move |connection| {
            let record = match recent {
                Some(record) => Some(record),
                None => find_record(connection, &id)?,
            };
            record.map(|record| report(connection, record, Timestamp::now())).transpose()
        })
        .await
    }

    /// The timeline entries of that time about something that was installed, edited or ordered, the newest first.
    pub async fn changes(
        &self,
        from: Timestamp,
        to: Timestamp,
        limit: usize,
    ) -> Result<Vec<TimelineEntry>, HistoryError> {
        let rows = format!(
            r#"timeline WHERE at_ms BETWEEN ? AND ? AND contains(value, ',"kind":"change",') ORDER BY at_ms DESC LIMIT {limit}"#
        );
        self.with_reader(QUERY_TIMEOUT, move |connection| {
            values(connection, &rows, [from.as_millisecond(), to.as_millisecond()])
        })
        .await
    }

    /// What operators did in that time, the newest first. These are the timeline entries that have the field `by`.
    pub async fn actions(
        &self,
        from: Timestamp,
        to: Timestamp,
        limit: usize,
    ) -> Result<Vec<TimelineEntry>, HistoryError> {
        let rows = format!(
            r#"timeline WHERE at_ms BETWEEN ? AND ? AND contains(value, ',"by":') ORDER BY at_ms DESC LIMIT {limit}"#
        );
        self.wait_for_timelines().await;
        self.with_reader(QUERY_TIMEOUT, move |connection| {
            values(connection, &rows, [from.as_millisecond(), to.as_millisecond()])
        })
        .await
    }
}
