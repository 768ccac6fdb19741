//! Deletes the oldest history, a bounded part at a time.

use super::StoreError;
use super::coverage::CoverageFile;
use super::error::StoreContext;
use super::query::VALID;
use super::select::{number, numbers, one_of};
use super::table::{EVENTS, RUNS, TASK_TABLES, WORKERS};
use super::transaction::Transaction;
use duckdb::Connection;

/// The most tasks that one transaction deletes.
const PRUNE_TASKS: u64 = 5_000;
/// The most rows and pieces of text that it deletes with them, unless one task has more.
const PRUNE_ROWS: u64 = 200_000;
/// The fewest tasks that it deletes while there are too many verdicts.
const PRUNE_BATCHES: u64 = 100;

/// How long finished tasks stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Those that ended before this time (Unix milliseconds) go.
    pub before_wall_ms: i64,
    /// It must also be this many milliseconds older than the newest record: a clock that is ahead must delete
    /// nothing.
    pub age_ms: Option<i64>,
    /// The most tasks to keep, the newest ones; also the most test verdicts.
    pub keep_tasks: u64,
}

/// Returns the number of rows that were deleted.
pub(super) fn prune(
    transaction: &mut Transaction,
    coverage: &CoverageFile,
    retention: Retention,
) -> Result<u64, StoreError> {
    let connection = transaction.connection;
    let newest = "SELECT epoch_ms(greatest((SELECT max(finished_at) FROM results), (SELECT max(happened_at) FROM events)))";
    let newest: Option<i64> =
        connection.query_row(newest, [], |row| row.get(0)).tried("find the newest history")?;
    let beyond =
        retention.age_ms.zip(newest).map_or(i64::MAX, |(age_ms, newest)| newest.saturating_sub(age_ms));
    let before = coordinator_core::machine::wall(retention.before_wall_ms.min(beyond)).as_microsecond();
    let before = format!("make_timestamp({before})");
    // If a leader's clock was behind for a while, rows that look old may follow rows that are not.
    let is_old = |table: &str, key: &str, time: &str| {
        let first_fresh =
            format!("SELECT coalesce(min({key}), {}) FROM {table} WHERE {time} >= {before}", u64::MAX);
        format!("{time} < {before} AND {key} < ({first_fresh})")
    };
    let mut deleted = 0;
    let leaving = leaving_tasks(connection, &is_old("results", "seq", "finished_at"), retention.keep_tasks)?;
    if let Some(last) = leaving.last() {
        // First, or a crash would make these tasks look lost.
        coverage.change(|coverage| coverage.pruned_through = coverage.pruned_through.max(*last))?;
        for table in TASK_TABLES {
            deleted += transaction.delete(table, &one_of("seq", &leaving))?;
        }
    }
    let has_no_tasks = "NOT EXISTS (SELECT 1 FROM tasks t WHERE t.run = r.run)";
    let is_superseded =
        "EXISTS (SELECT 1 FROM workers n WHERE n.worker_id = r.worker_id AND n.changed_at > r.changed_at)";
    for (table, condition) in [
        (EVENTS, is_old("events", "log_index", "happened_at")),
        (RUNS, format!("{} AND {has_no_tasks}", is_old("runs", "run", "changed_at"))),
        (WORKERS, format!("changed_at < {before} AND {is_superseded}")),
    ] {
        let sql = format!("SELECT rowid FROM {} r WHERE {condition} LIMIT {PRUNE_TASKS}", table.name);
        deleted += transaction.delete(table, &one_of("rowid", &numbers(connection, &sql)?))?;
    }
    Ok(deleted)
}

/// The numbers of the next tasks to delete, in order: the old ones, or else those beyond `keep_tasks`.
fn leaving_tasks(connection: &Connection, is_old: &str, keep_tasks: u64) -> Result<Vec<u64>, StoreError> {
    let count = |table: &str| number(connection, &format!("SELECT count(*) FROM {table}"));
    let oldest = |condition: &str, limit: u64| {
        numbers(
            connection,
            &format!("SELECT seq FROM results r WHERE {condition} AND {VALID} ORDER BY seq LIMIT {limit}"),
        )
    };
    let mut leaving = oldest(is_old, PRUNE_TASKS)?;
    if leaving.is_empty() {
        // Every reopening voids one result.
        let finished = count("results")?.saturating_sub(count("reopened")?);
        let least = if count("tests")? > keep_tasks { PRUNE_BATCHES } else { 0 };
        leaving = oldest("true", finished.saturating_sub(keep_tasks).clamp(least, PRUNE_TASKS))?;
    }
    while leaving.len() > 1 {
        let seqs = one_of("seq", &leaving);
        let rows = TASK_TABLES.iter().map(|table| {
            number(
                connection,
                &format!(
                    "SELECT sum(1 + coalesce(text_pieces, 0))::UBIGINT FROM {} WHERE {seqs}",
                    table.name
                ),
            )
        });
        if rows.sum::<Result<u64, _>>()? <= PRUNE_ROWS {
            break;
        }
        leaving.truncate(leaving.len() / 2);
    }
    Ok(leaving)
}
