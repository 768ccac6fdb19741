//! Queries about finished tasks. A task's *number* (`seq`) is its position in the order of submission.
//!
//! A finished task can be *reopened*, which puts it back into the queue. Its row in `results` stays, but is then not
//! *valid*. A task counts as finished only if it has a valid result.

use super::error::StoreContext;
use super::row::{Cell, ROW_BYTES, Row, steps};
use super::select::{all, each_packed, one_of, unpacked_rows};
use super::table::{ATTEMPTS, RESULTS, TASKS};
use super::{Store, StoreError};
use api::history::ResultCounts;
use api::task::{Attempt, AttemptOutcome, PAGE_MAX, Requirements, TaskPage, TaskRecord, TaskState};
use coordinator_core::machine::wall;
use duckdb::{Connection, params_from_iter};
use jiff::Timestamp;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Which finished tasks are asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResultFilter {
    /// Only the tasks whose id begins with this.
    pub id_prefix: Option<String>,
    /// Only the tasks of this type.
    pub kind: Option<String>,
    /// Only the tasks that ended in this state.
    pub status: Option<TaskState>,
    /// Only the tasks that ended at this time or later.
    pub from: Option<Timestamp>,
    /// Only the tasks that ended before this time.
    pub to: Option<Timestamp>,
    /// The page size, between 1 and [`PAGE_MAX`].
    pub limit: usize,
    /// Only the tasks that follow this task number. Pass the `next` of the previous page.
    pub after: Option<u64>,
    /// Whether the task that was submitted last comes first.
    pub newest_first: bool,
}

/// An SQL condition that is true if the result `r` is valid: no reopening of its task comes later in the log.
pub(super) const VALID: &str = "NOT EXISTS (SELECT 1 FROM reopened o WHERE o.seq = r.seq
    AND (o.log_index, o.place) > (r.log_index, r.place))";

/// The rows of a finished task, with their texts.
pub(super) struct Finished {
    pub(super) task: Row<'static>,
    pub(super) result: Row<'static>,
}

impl Store {
    /// Finished tasks in order of submission or the other way round, with their results and without their attempts.
    pub fn results(&self, filter: &ResultFilter) -> Result<TaskPage, StoreError> {
        self.on_shared_connection(|connection| read_page(connection, filter))
    }

    /// How many finished tasks [`Store::results`] lists in each state.
    pub fn result_counts(&self) -> Result<ResultCounts, StoreError> {
        let sql = format!("SELECT r.state, count(*) FROM results r WHERE {VALID} GROUP BY r.state");
        let rows: Vec<(String, u64)> =
            self.on_own_connection(|connection| all(connection, &sql, |row| row.try_into()))?;

        let mut counts = ResultCounts::default();
        counts
            .tasks
            .extend(rows.iter().filter_map(|(state, count)| Some((TaskState::parse(state)?, *count))));
        Ok(counts)
    }

    /// A finished task with attempts and result; the newest if several share the id. Unfinished tasks come
    /// from the state machine.
    pub fn task(&self, id: &str) -> Result<Option<TaskRecord>, StoreError> {
        self.on_shared_connection(|connection| read_task(connection, id))
    }
}

/// The numbers of the first `limit` finished tasks that match `filter`, each with the size of its rows in bytes.
/// `bounds` is SQL with more conditions on the results `r`.
pub(super) fn sizes(
    connection: &Connection,
    filter: &ResultFilter,
    bounds: &str,
    limit: usize,
) -> Result<Vec<(u64, u64)>, StoreError> {
    let results = result_sizes(connection, filter, bounds, limit)?;

    // To the size of each result, add that of its task's row in `tasks`.
    let seqs: Vec<u64> = results.iter().map(|(seq, _)| *seq).collect();
    let select_size = select_number_and_size();
    let sql = format!("{select_size} FROM tasks WHERE {}", one_of("seq", &seqs));
    let task_bytes: BTreeMap<u64, u64> = all(connection, &sql, |row| row.try_into())?.into_iter().collect();
    Ok(results.into_iter().map(|(seq, bytes)| (seq, bytes + task_bytes.get(&seq).unwrap_or(&0))).collect())
}

/// A `SELECT` clause for a row's task number and its size in bytes. It works on both `tasks` and `results`.
fn select_number_and_size() -> String {
    format!("SELECT seq, {ROW_BYTES} + coalesce(text_bytes, 0)")
}

/// The filter as SQL conditions on the results `r`, each beginning with `AND`, and the values of their parameters.
fn filter_conditions(filter: &ResultFilter) -> (String, Vec<Cell<'_>>) {
    // Each condition applies only if the filter has a value for it.
    let time = |at: Timestamp| Cell::millis(at.as_millisecond());
    let optional_conditions = [
        (
            if filter.newest_first { " AND r.seq < ?" } else { " AND r.seq > ?" },
            filter.after.map(Cell::Number),
        ),
        (
            " AND r.seq IN (SELECT seq FROM tasks WHERE starts_with(task_id, ?))",
            filter.id_prefix.as_ref().map(|prefix| Cell::Text(prefix.into())),
        ),
        (" AND r.kind = ?", filter.kind.as_ref().map(|kind| Cell::Text(kind.into()))),
        (" AND r.state = ?", filter.status.map(|status| Cell::Text(status.as_str().into()))),
        (" AND r.finished_at >= ?", filter.from.map(time)),
        (" AND r.finished_at < ?", filter.to.map(time)),
    ];
    optional_conditions.into_iter().filter_map(|(sql, value)| Some((sql, value?))).unzip()
}

/// The first `limit` valid results that match `filter` and `bounds`: each one's task number, and its size in bytes.
fn result_sizes(
    connection: &Connection,
    filter: &ResultFilter,
    bounds: &str,
    limit: usize,
) -> Result<Vec<(u64, u64)>, StoreError> {
    let (conditions, values) = filter_conditions(filter);
    let select_size = select_number_and_size();
    let order = if filter.newest_first { "ORDER BY r.seq DESC" } else { "ORDER BY r.seq" };

    // Testing validity takes a join, and DuckDB reads the whole table if a join precedes the limit. So fetch more
    // candidates than are needed, and drop the invalid ones afterwards. If too few remain, try again with more.
    let mut candidates = 2 * limit;
    loop {
        let sql = format!(
            "{select_size}, {VALID} FROM (SELECT seq, text_bytes, log_index, place FROM results r
                 WHERE true{conditions} {bounds} {order} LIMIT {candidates}) r {order}"
        );
        let mut statement = connection.prepare(&sql).tried("prepare the query of results")?;
        let rows = statement.query_map(params_from_iter(&values), |row| row.try_into());
        let rows: Vec<(u64, u64, bool)> = rows.and_then(Iterator::collect).tried("query results")?;

        let valid = rows.iter().filter_map(|&(seq, bytes, is_valid)| is_valid.then_some((seq, bytes)));
        let found: Vec<(u64, u64)> = valid.take(limit).collect();
        let has_read_all_results = rows.len() < candidates;
        if found.len() == limit || has_read_all_results {
            return Ok(found);
        }
        candidates *= 4;
    }
}

/// Reads the tasks with these numbers, in the order of `seqs`. Unfinished tasks are left out.
pub(super) fn read_finished(connection: &Connection, seqs: &[u64]) -> Result<Vec<Finished>, StoreError> {
    let by_seq =
        |rows: Vec<Row<'static>>| BTreeMap::from_iter(rows.into_iter().map(|row| (row.number("seq"), row)));
    let wanted = one_of("seq", seqs);
    let mut tasks = by_seq(unpacked_rows(connection, TASKS, &wanted)?);

    // If a task has several valid results, the map keeps the one that is read last, which is the latest in the log.
    let valid_in_log_order = format!("{wanted} AND {VALID} ORDER BY log_index, place");
    let mut results = by_seq(unpacked_rows(connection, RESULTS, &valid_in_log_order)?);

    Ok(seqs
        .iter()
        .filter_map(|seq| Some(Finished { task: tasks.remove(seq)?, result: results.remove(seq)? }))
        .collect())
}

/// Reads one page of finished tasks. The page ends early if its rows would exceed [`super::row::STEP_BYTES`].
fn read_page(connection: &Connection, filter: &ResultFilter) -> Result<TaskPage, StoreError> {
    let limit = filter.limit.clamp(1, PAGE_MAX);
    // One task more than the limit shows whether another page follows.
    let found = sizes(connection, filter, "", limit + 1)?;
    let fitting = steps(&found, |(_, bytes)| *bytes).next().unwrap_or_default();
    let seqs: Vec<u64> = fitting.iter().take(limit).map(|(seq, _)| *seq).collect();

    let sql = format!(
        "SELECT seq, epoch_ms(max(assigned_at)) FROM attempts WHERE {} GROUP BY seq",
        one_of("seq", &seqs)
    );
    let mut last_assigned_ms: BTreeMap<u64, i64> =
        all(connection, &sql, |row| row.try_into())?.into_iter().collect();
    let tasks = read_finished(connection, &seqs)?.into_iter().map(|rows| {
        let assigned_at = last_assigned_ms.remove(&rows.task.number("seq")).map(wall);
        TaskRecord { assigned_at, ..task_record(rows) }
    });

    let has_more = found.len() > seqs.len();
    let next = if has_more { seqs.last().map(u64::to_string) } else { None };
    Ok(TaskPage { tasks: tasks.collect(), next })
}

/// Reads the newest task with this id, with its attempts. Returns `None` if that task has not finished.
fn read_task(connection: &Connection, id: &str) -> Result<Option<TaskRecord>, StoreError> {
    let sql = "SELECT max(seq) FROM tasks WHERE task_id = ?";
    let seq: Option<u64> = connection.query_row(sql, [id], |row| row.get(0)).tried("find a task")?;
    let Some(seq) = seq else { return Ok(None) };
    let Some(rows) = read_finished(connection, &[seq])?.pop() else { return Ok(None) };

    let mut attempts = Vec::new();
    each_packed(connection, ATTEMPTS, &format!("seq = {seq} ORDER BY token"), |row| {
        attempts.push(attempt_from_row(row.unpacked()?));
        Ok(())
    })?;
    let assigned_at = attempts.last().map(|attempt| attempt.assigned_at);
    Ok(Some(TaskRecord { attempts, assigned_at, ..task_record(rows) }))
}

fn attempt_from_row(mut row: Row) -> Attempt {
    Attempt {
        attempt: row.number("attempt") as u32,
        worker_id: row.text("worker_id").to_owned(),
        token: row.number("token"),
        assigned_at: row.time("assigned_at").unwrap_or_default(),
        started_at: row.time("started_at"),
        finished_at: row.time("finished_at"),
        outcome: parse_outcome(row.text("outcome")),
        error: row.take_text("error"),
    }
}

fn parse_outcome(name: &str) -> Option<AttemptOutcome> {
    use AttemptOutcome::*;
    [Completed, Failed, TimedOut, LeaseExpired, Cancelled, HandedBack, NotRun]
        .into_iter()
        .find(|o| o.as_str() == name)
}

/// Parses a task's stored requirements. `labels` is either a JSON object with the required labels, or a JSON list that
/// begins with that object and continues with the label sets of `any_of`.
fn parse_requirements(labels: &str, resources: &str) -> Requirements {
    let sets: Vec<_> = if labels.starts_with('[') {
        serde_json::from_str(labels).unwrap_or_default()
    } else {
        // One set, or none if the text can't be parsed.
        serde_json::from_str(labels).into_iter().collect()
    };

    let mut sets = sets.into_iter();
    let required = sets.next().unwrap_or_default();
    let any_of = sets.collect();
    Requirements { labels: required, resources: serde_json::from_str(resources).unwrap_or_default(), any_of }
}

/// Converts a task's rows to the API's type, without `attempts` and `assigned_at`. A stored run of 0 means no run.
fn task_record(Finished { mut task, mut result }: Finished) -> TaskRecord {
    let json = |text: String| RawValue::from_string(text).unwrap_or_else(|_| RawValue::NULL.to_owned());
    let seconds = |ms: u64| ms as f64 / 1000.0;
    TaskRecord {
        task_id: task.text("task_id").to_owned(),
        kind: task.text("kind").to_owned(),
        run: Some(task.number("run")).filter(|run| *run != 0),
        priority: task.number("priority") as u8,
        state: TaskState::parse(result.text("state")).unwrap_or(TaskState::Failed),
        config: json(task.take_text("config").unwrap_or_default()),
        requirements: parse_requirements(task.text("labels"), task.text("resources")),
        timeout_seconds: seconds(task.number("timeout_ms")),
        max_retries: task.number("max_retries") as u32,
        retry_backoff_seconds: seconds(task.number("retry_backoff_ms")),
        created_at: task.time("created_at").unwrap_or_default(),
        finished_at: result.time("finished_at"),
        assigned_at: None,
        attempt: result.number("attempt") as u32,
        worker_id: result.take_text("worker_id"),
        token: None,
        error: result.take_text("error"),
        attempts: Vec::new(),
        result: result.take_text("result").map(json),
    }
}
