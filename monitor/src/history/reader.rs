//! Queries of the embedded history, on their own connection.
//!
//! A *series* is the samples of one metric, for one node and peer if the metric has them. A query divides its period
//! into *steps* of equal length, and its answer has one point for each series and step.
//!
//! Samples are stored at several resolutions, called *tiers* ([`tier`]). One answer may combine several tiers.

use super::error::{HistoryContext, HistoryError};
use super::metric::{Kind, Metric};
use super::query::{Answer, MAX_ANSWER_POINTS, Point, Query, Series};
use super::tier::{self, Part};
use super::{PastEvent, PastFinding, Shared};
use duckdb::{Connection, Row};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::path::Path;
use triage::evidence::released;

/// A series that was asked for.
struct RequestedSeries {
    id: u32,
    metric: &'static Metric,
    node: Option<String>,
    peer: Option<String>,
}

/// The aggregates of one series in one step. It is a row of the result of [`aggregation_sql`].
struct StepRow {
    /// The series' id.
    series: u32,
    /// The number of the step, counted from the Unix epoch.
    step_number: i64,
    min: f64,
    max: f64,
    mean: f64,
    last: f64,
    samples: f64,
}

/// Answers a query with one point for each series and step that has a sample.
pub(super) fn answer_query(
    connection: &Connection,
    shared: &Shared,
    query: &Query,
) -> Result<Answer, HistoryError> {
    let wanted = requested_series(shared, query);
    let answer = |series| Answer {
        from: query.from,
        to: query.to,
        step_seconds: query.step_seconds,
        source: "embedded".into(),
        series,
    };
    if wanted.is_empty() {
        return Ok(answer(Vec::new()));
    }

    let tier_ranges = shared.tier_ranges();
    let tier = tier::fitting(query.step_seconds);
    let parts = tier::parts(&tier_ranges, tier, query.from.as_millisecond(), query.to.as_millisecond());
    if parts.is_empty() {
        return Ok(answer(Vec::new()));
    }

    let sql = aggregation_sql(&wanted, &parts, query.step_seconds);
    let mut statement = connection.prepare(&sql).tried("ask for samples")?;
    let read_row = |row: &Row| {
        Ok(StepRow {
            series: row.get(0)?,
            step_number: row.get(1)?,
            min: row.get(2)?,
            max: row.get(3)?,
            mean: row.get(4)?,
            last: row.get(5)?,
            samples: row.get(6)?,
        })
    };
    let rows: Vec<StepRow> =
        statement.query_map([], read_row).and_then(Iterator::collect).tried("read samples")?;
    if rows.len() > MAX_ANSWER_POINTS {
        return Err(HistoryError::TooLong { most: MAX_ANSWER_POINTS });
    }
    Ok(answer(group_by_series(&wanted, &rows, query.step_seconds, shared)))
}

/// The stored series of the query's metrics. If the query names a node, the series of other nodes are left out, but
/// those that belong to no node are kept.
fn requested_series(shared: &Shared, query: &Query) -> Vec<RequestedSeries> {
    let known = shared.series();
    let mut wanted = Vec::new();
    for metric in &query.metrics {
        let of_metric = known.iter().filter(|((name, _, _), _)| name == metric.name);
        for ((_, node, peer), id) in of_metric {
            let is_asked_for = match (&query.node, node) {
                (Some(only), Some(node)) => only == node,
                _ => true,
            };
            if is_asked_for {
                wanted.push(RequestedSeries { id: *id, metric, node: node.clone(), peer: peer.clone() });
            }
        }
    }
    wanted
}

/// The query that aggregates the wanted series into steps. It needs no escaping, because only numbers are inserted.
fn aggregation_sql(wanted: &[RequestedSeries], parts: &[Part], step_seconds: u64) -> String {
    let ids: Vec<String> = wanted.iter().map(|requested| requested.id.to_string()).collect();
    let ids = ids.join(", ");
    let parts: Vec<String> = parts
        .iter()
        .map(|part| {
            let columns = match part.tier {
                0 => "value AS min, value AS max, value AS sum, 1 AS count, value AS last",
                _ => "min, max, sum, count, last",
            };
            let table = tier::table(part.tier);
            let Part { from_ms: from, to_ms: to, .. } = part;
            format!(
                "SELECT at_ms, series, {columns} FROM {table} WHERE at_ms >= {from} AND at_ms < {to} AND series IN ({ids})"
            )
        })
        .collect();

    let step_ms = step_seconds * 1_000;
    format!(
        "SELECT series, at_ms // {step_ms} AS bucket, min(min), max(max), sum(sum) / sum(count), arg_max(last, at_ms),
             sum(count)::DOUBLE
         FROM ({}) GROUP BY series, bucket ORDER BY series, bucket LIMIT {}",
        parts.join(" UNION ALL "),
        MAX_ANSWER_POINTS + 1
    )
}

/// Groups the rows by series, in the order of `wanted`. A series without rows is left out.
fn group_by_series(
    wanted: &[RequestedSeries],
    rows: &[StepRow],
    step_seconds: u64,
    shared: &Shared,
) -> Vec<Series> {
    let stored_names = shared.names();
    let mut rows_by_series: BTreeMap<u32, Vec<&StepRow>> = BTreeMap::new();
    for row in rows {
        rows_by_series.entry(row.series).or_default().push(row);
    }

    let mut all_series = Vec::new();
    for requested in wanted {
        let Some(own_rows) = rows_by_series.get(&requested.id) else { continue };
        let metric = requested.metric;
        let points: Vec<Point> =
            own_rows.iter().filter_map(|row| to_point(row, metric, step_seconds)).collect();
        let states = state_names(metric, &points, &stored_names);
        all_series.push(Series {
            metric,
            node: requested.node.clone(),
            peer: requested.peer.clone(),
            points,
            states,
        });
    }
    all_series
}

/// Converts a row into the point at the start of its step. None if that time is out of range.
fn to_point(row: &StepRow, metric: &Metric, step_seconds: u64) -> Option<Point> {
    let at = Timestamp::from_millisecond(row.step_number * step_seconds as i64 * 1_000).ok()?;
    // The values of a state stand for names, such as roles. Their mean has no meaning, so the last value replaces it.
    let mean = if metric.kind == Kind::State { row.last } else { row.mean };
    Some(Point { at, mean, min: row.min, max: row.max, last: row.last, weight: row.samples })
}

/// The name of each value that occurs in `points`. It is empty unless the metric is a state.
///
/// A name comes from the metric's declaration, or else from `stored_names`. A value without a name is shown as a number.
fn state_names(
    metric: &Metric,
    points: &[Point],
    stored_names: &BTreeMap<u64, String>,
) -> BTreeMap<u64, String> {
    let mut states = BTreeMap::new();
    if metric.kind != Kind::State {
        return states;
    }

    for value in points.iter().map(|point| point.last as u64) {
        let declared_name = metric.states.get(value as usize).map(|name| (*name).to_owned());
        let name = declared_name.or_else(|| stored_names.get(&value).cloned());
        states.entry(value).or_insert_with(|| name.unwrap_or_else(|| value.to_string()));
    }
    states
}

/// Parses a column that holds a JSON array of strings.
fn parse_string_list(text: String) -> Vec<String> {
    serde_json::from_str(&text).unwrap_or_default()
}

fn timestamp_from_ms(ms: i64) -> Timestamp {
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// The events between `from` and `to`, the latest first. If `kinds` is not empty, only events of those kinds are listed.
pub(super) fn events(
    connection: &Connection,
    from: Timestamp,
    to: Timestamp,
    limit: usize,
    kinds: &[&str],
) -> Result<Vec<PastEvent>, HistoryError> {
    // The kinds need no escaping, because they come from the monitor's code and never from a request.
    let quoted: Vec<String> = kinds.iter().map(|kind| format!("'{kind}'")).collect();
    let only = if quoted.is_empty() { String::new() } else { format!("AND kind IN ({})", quoted.join(", ")) };
    let sql = format!(
        "SELECT at_ms, kind, severity, nodes, text, fault FROM events WHERE at_ms >= ? AND at_ms < ? {only}
         ORDER BY at_ms DESC, rowid DESC LIMIT {limit}"
    );

    let mut statement = connection.prepare(&sql).tried("ask for events")?;
    let row = |row: &Row| {
        let kind: String = row.get(1)?;
        let text: String = row.get(4)?;
        let leader_change = if kind == "leader_changed" { released::leader_change(&text) } else { None };
        Ok(PastEvent {
            at: timestamp_from_ms(row.get(0)?),
            kind,
            severity: row.get(2)?,
            nodes: parse_string_list(row.get(3)?),
            text,
            fault: row.get(5)?,
            leader_change,
        })
    };
    let span = [from.as_millisecond(), to.as_millisecond()];
    statement.query_map(span, row).and_then(Iterator::collect).tried("read events")
}

/// The time of the newest sample before `before`, from the finest tier that has one.
pub(super) fn last_round(
    connection: &Connection,
    before: Option<Timestamp>,
) -> Result<Option<Timestamp>, HistoryError> {
    let before_ms = before.map_or(i64::MAX, Timestamp::as_millisecond);
    for tier in 0..tier::COUNT {
        let sql = format!("SELECT max(at_ms) FROM {} WHERE at_ms < ?", tier::table(tier));
        let found: Option<i64> =
            connection.query_row(&sql, [before_ms], |row| row.get(0)).tried("look for the last round")?;
        if let Some(at_ms) = found {
            return Ok(Some(timestamp_from_ms(at_ms)));
        }
    }
    Ok(None)
}

/// The findings that were open at any moment between `from` and `to`, the newest first.
pub(super) fn findings(
    connection: &Connection,
    from: Timestamp,
    to: Timestamp,
    limit: usize,
) -> Result<Vec<PastFinding>, HistoryError> {
    // A finding that is still open has no `ended_at`, and counts as ending at `i64::MAX`.
    let sql = format!(
        "SELECT kind, nodes, severity, since, found_at, ended_at, evidence FROM findings
         WHERE since < ? AND coalesce(ended_at, 9223372036854775807) >= ?
         ORDER BY since DESC, rowid DESC LIMIT {limit}"
    );
    let mut statement = connection.prepare(&sql).tried("ask for findings")?;
    let row = |row: &Row| {
        Ok(PastFinding {
            kind: row.get(0)?,
            nodes: parse_string_list(row.get(1)?),
            severity: row.get(2)?,
            since: timestamp_from_ms(row.get(3)?),
            found_at: timestamp_from_ms(row.get(4)?),
            ended_at: row.get::<_, Option<i64>>(5)?.map(timestamp_from_ms),
            evidence: parse_string_list(row.get(6)?),
        })
    };
    // A finding overlaps the period if it began before `to`, and did not end before `from`.
    let bounds = [to.as_millisecond(), from.as_millisecond()];
    statement.query_map(bounds, row).and_then(Iterator::collect).tried("read findings")
}

/// What can be exported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Export {
    /// Samples, each from the finest tier that still covers its time.
    Samples,
    Events,
    Findings,
}

/// Writes the rows between `from` and `to` to a Parquet file at `path`. Returns their number.
pub(super) fn export(
    connection: &Connection,
    shared: &Shared,
    what: Export,
    from: Timestamp,
    to: Timestamp,
    path: &Path,
) -> Result<u64, HistoryError> {
    let from_ms = from.as_millisecond();
    let to_ms = to.as_millisecond();
    let select = match what {
        Export::Samples => {
            let parts = tier::parts(&shared.tier_ranges(), 0, from_ms, to_ms);
            let mut selects: Vec<String> = parts.iter().map(export_samples_sql).collect();
            if selects.is_empty() {
                // An empty range still gives the file its columns.
                selects.push(export_samples_sql(&Part { tier: 0, from_ms, to_ms: from_ms }));
            }
            selects.join(" UNION ALL ")
        }
        Export::Events => format!(
            "SELECT make_timestamp_ms(at_ms) AS time, kind, severity, nodes, text, fault FROM events
             WHERE at_ms >= {from_ms} AND at_ms < {to_ms} ORDER BY time"
        ),
        Export::Findings => format!(
            "SELECT kind, nodes, severity, make_timestamp_ms(since) AS since,
             make_timestamp_ms(found_at) AS found_at, make_timestamp_ms(ended_at) AS ended_at, evidence
             FROM findings WHERE since < {to_ms} AND coalesce(ended_at, {to_ms}) >= {from_ms} ORDER BY since"
        ),
    };

    let quoted = path.display().to_string().replace('\'', "''");
    let sql = format!("COPY ({select}) TO '{quoted}' (FORMAT parquet, COMPRESSION zstd)");
    connection.execute(&sql, []).map(|rows| rows as u64).tried("write a Parquet file")
}

/// The query that selects one tier's share of an export.
fn export_samples_sql(part: &Part) -> String {
    let columns = match part.tier {
        0 => "value AS min, value AS max, value AS mean, 1::UINTEGER AS count, value AS last",
        _ => "min, max, sum / count AS mean, count, last",
    };
    let seconds = tier::SECONDS[part.tier];
    let table = tier::table(part.tier);
    let Part { from_ms: from, to_ms: to, .. } = part;
    format!(
        "SELECT make_timestamp_ms(at_ms) AS time, {seconds} AS step_seconds, metric, node, peer, {columns}
         FROM {table} JOIN series ON series.id = {table}.series WHERE at_ms >= {from} AND at_ms < {to}"
    )
}
