//! Deletes the oldest history, a bounded part at a time.
//!
//! A row is *recent* while its time is within the [`AgeLimit`], and it has *expired* once it may be deleted for its age.
//!
//! A row's time comes from the clock of the node that was leader, and that clock may have been wrong. The row's log
//! index is always reliable. A *milestone* is a log index with a time by the clocks of a majority of the voters. It
//! proves that all later entries were written after that time, whatever their rows say.
//!
//! The milestones are in the [`Coverage`], a file beside the database that also records how far deletion has come.
//! A *verdict* is one row of the table `tests`, and a *piece* is one part of a row's long texts.
//!
//! Invariant: a row is deleted for its age only if no recent row or milestone precedes it in the log. Otherwise, the
//! rows that a leader records while its clock is behind would be deleted at once.

use super::coverage::{Coverage, CoverageFile};
use super::error::StoreContext;
use super::query::VALID;
use super::select::{all, number, numbers, one_of};
use super::table::{EVENTS, RUNS, TASK_TABLES, TESTS, WORKERS};
use super::transaction::Transaction;
use super::{Store, StoreError};
use duckdb::Connection;

/// The most tasks that one transaction deletes. The same limit applies to the batches whose verdicts it deletes, and to
/// its rows of each of the tables `events`, `runs` and `workers`.
const PRUNE_TASKS: u64 = 5_000;
/// The most rows and pieces of text that one transaction deletes, unless a single task has more.
const PRUNE_ROWS: u64 = 200_000;
/// A row that is further in the future than this was recorded by a wrong clock.
const FUTURE_SLACK_MS: i64 = 3_600_000;
/// The tables that show when the cluster was at work, each with its column of times.
const TIMED_TABLES: [(&str, &str); 2] = [("results", "finished_at"), ("events", "happened_at")];

/// How much history stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// The limit on age, or `None` if nothing is to be deleted for its age.
    pub age: Option<AgeLimit>,
    /// The most tasks to keep, the newest ones.
    pub keep_tasks: u64,
    /// The most test verdicts to keep, the newest ones. The verdicts of the latest run are always kept.
    pub keep_verdicts: u64,
}

impl Retention {
    /// Keeps everything.
    pub const UNLIMITED: Retention = Retention { age: None, keep_tasks: u64::MAX, keep_verdicts: u64::MAX };
}

/// How old history may get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AgeLimit {
    /// The current time, in Unix milliseconds. The caller must have checked that it is plausible.
    pub now_ms: i64,
    /// A row expires once it is this much older than both `now_ms` and the newest row.
    pub keep_ms: i64,
}

impl Store {
    /// The time of the newest task or event before `before_ms`, in Unix milliseconds.
    pub fn newest_history_before(&self, before_ms: i64) -> Result<Option<i64>, StoreError> {
        self.on_own_connection(|connection| newest_before(connection, before_ms))
    }

    /// How many tasks in the history ended before `before_ms`.
    pub fn tasks_ended_before(&self, before_ms: i64) -> Result<u64, StoreError> {
        let sql = format!(
            "SELECT count(*) FROM results r WHERE finished_at < {} AND {VALID}",
            sql_timestamp(before_ms)
        );
        self.on_own_connection(|connection| number(connection, &sql))
    }
}

/// The time and the log index that separate expired rows from recent ones, for one [`AgeLimit`].
struct Expiry {
    /// The time from which rows are recent, as an SQL expression.
    recent_from: String,
    /// The first log index that is known to be recent.
    first_recent_index: u64,
}

impl Expiry {
    /// Finds the boundary. The first recent index is the lower of two: the index after the first recent milestone, and
    /// the index of the first recent row.
    fn find(connection: &Connection, limit: AgeLimit, coverage: &Coverage) -> Result<Expiry, StoreError> {
        // Age is measured from the newest row if that is earlier than the present. So the history of an idle cluster
        // does not expire.
        let newest_ms = newest_before(connection, i64::MAX)?.unwrap_or(limit.now_ms);
        let recent_from_ms = limit.now_ms.min(newest_ms).saturating_sub(limit.keep_ms);
        let future_from_ms = limit.now_ms.saturating_add(FUTURE_SLACK_MS);

        // A recent milestone proves that the entries after its index are recent.
        let is_recent = |at_ms: i64| (recent_from_ms..=future_from_ms).contains(&at_ms);
        let milestones = coverage.milestones.iter().filter(|milestone| is_recent(milestone.at_ms));
        let mut first_recent_index =
            milestones.map(|milestone| milestone.index + 1).min().unwrap_or(u64::MAX);

        // Find the first recent row. A row from a clock that was ahead must not count, because it would keep every
        // later row from expiring. Suppose that a row is dated a year too late:
        // - During that year, its time is after `future_from`, so the row is ignored and later tasks expire.
        // - After that year, the row looks recent. But `aged_through`, the highest log index of an expired task, has
        //   passed the row's index by then, so the row is still ignored.
        let recent_from = sql_timestamp(recent_from_ms);
        let future_from = sql_timestamp(future_from_ms);
        let aged_through = coverage.aged_through;
        for (table, time_column) in TIMED_TABLES {
            let sql = format!(
                "SELECT coalesce(min(log_index), {first_recent_index}) FROM {table}
                 WHERE {time_column} BETWEEN {recent_from} AND {future_from} AND log_index > {aged_through}"
            );
            first_recent_index = first_recent_index.min(number(connection, &sql)?);
        }

        Ok(Expiry { recent_from, first_recent_index })
    }

    /// An SQL condition that is true for an expired row. `time_column` names the column with the row's time.
    fn condition(&self, time_column: &str) -> String {
        format!("({time_column} < {} AND log_index < {})", self.recent_from, self.first_recent_index)
    }
}

/// Unix milliseconds as SQL.
fn sql_timestamp(wall_ms: i64) -> String {
    format!("make_timestamp({})", coordinator_core::machine::wall(wall_ms).as_microsecond())
}

fn newest_before(connection: &Connection, before_ms: i64) -> Result<Option<i64>, StoreError> {
    let mut newest_ms = None;
    for (table, time_column) in TIMED_TABLES {
        let sql = format!(
            "SELECT epoch_ms(max({time_column})) FROM {table} WHERE {time_column} < {}",
            sql_timestamp(before_ms)
        );
        let found: Option<i64> =
            connection.query_row(&sql, [], |row| row.get(0)).tried("find the newest history")?;
        newest_ms = newest_ms.max(found);
    }
    Ok(newest_ms)
}

/// Deletes one transaction's worth of history, and returns the number of deleted rows. Expired rows go first, then the
/// tasks beyond `keep_tasks`, then the verdicts beyond `keep_verdicts`.
pub(super) fn prune(
    transaction: &mut Transaction,
    coverage: &CoverageFile,
    retention: Retention,
) -> Result<u64, StoreError> {
    let connection = transaction.connection;

    if let Some(limit) = retention.age {
        let expiry = Expiry::find(connection, limit, &coverage.get())?;
        let deleted = delete_expired(transaction, coverage, &expiry)?;
        if deleted > 0 {
            return Ok(deleted);
        }
    }

    // Count the finished tasks. A task that is put back into the queue leaves one row in `reopened`, and one in
    // `results` that is not valid any more.
    let finished = count_rows(connection, "results")?.saturating_sub(count_rows(connection, "reopened")?);
    let surplus_tasks = finished.saturating_sub(retention.keep_tasks);
    if surplus_tasks > 0 {
        let of_any_age = "true";
        let seqs = oldest_tasks(connection, of_any_age, surplus_tasks)?;
        let deleted = delete_tasks(transaction, coverage, &seqs)?;
        if deleted > 0 {
            return Ok(deleted);
        }
    }

    let surplus_verdicts = count_rows(connection, "tests")?.saturating_sub(retention.keep_verdicts);
    if surplus_verdicts == 0 {
        return Ok(0);
    }
    let batches = oldest_batches(connection, surplus_verdicts)?;
    transaction.delete(TESTS, &one_of("seq", &batches))
}

fn count_rows(connection: &Connection, table: &str) -> Result<u64, StoreError> {
    number(connection, &format!("SELECT count(*) FROM {table}"))
}

/// Deletes some of the expired rows of each table.
fn delete_expired(
    transaction: &mut Transaction,
    coverage: &CoverageFile,
    expiry: &Expiry,
) -> Result<u64, StoreError> {
    let connection = transaction.connection;

    let seqs = oldest_tasks(connection, &expiry.condition("finished_at"), PRUNE_TASKS)?;

    // Record how far in the log tasks have expired. `Expiry::find` needs that to ignore rows that are dated too late.
    let sql = format!("SELECT max(log_index) FROM results WHERE {}", one_of("seq", &seqs));
    let last_index = number(connection, &sql)?;
    coverage.change(|coverage| coverage.aged_through = coverage.aged_through.max(last_index))?;

    let mut deleted = delete_tasks(transaction, coverage, &seqs)?;

    // The rows of a run are deleted only when all of them have expired and its tasks are gone. Otherwise an ended run
    // could look as if it were still running. The newest row of each worker is never deleted.
    let is_expired = expiry.condition("changed_at");
    let is_whole_run_expired = format!("run NOT IN (SELECT run FROM runs WHERE NOT {is_expired})");
    let has_no_tasks = "NOT EXISTS (SELECT 1 FROM tasks t WHERE t.run = r.run)";
    let is_superseded =
        "EXISTS (SELECT 1 FROM workers n WHERE n.worker_id = r.worker_id AND n.changed_at > r.changed_at)";
    for (table, condition) in [
        (EVENTS, expiry.condition("happened_at")),
        (RUNS, format!("{is_expired} AND {is_whole_run_expired} AND {has_no_tasks}")),
        (WORKERS, format!("{is_expired} AND {is_superseded}")),
    ] {
        let sql = format!("SELECT rowid FROM {} r WHERE {condition} LIMIT {PRUNE_TASKS}", table.name);
        deleted += transaction.delete(table, &one_of("rowid", &numbers(connection, &sql)?))?;
    }
    Ok(deleted)
}

/// Deletes all rows of the tasks with these numbers. `seqs` must be in ascending order.
fn delete_tasks(
    transaction: &mut Transaction,
    coverage: &CoverageFile,
    seqs: &[u64],
) -> Result<u64, StoreError> {
    let Some(last) = seqs.last() else { return Ok(0) };

    // The deletion is recorded first. Otherwise a crash would make these tasks look lost.
    coverage.change(|coverage| coverage.pruned_through = coverage.pruned_through.max(*last))?;

    let mut deleted = 0;
    for table in TASK_TABLES {
        deleted += transaction.delete(table, &one_of("seq", seqs))?;
    }
    Ok(deleted)
}

/// The numbers of the first finished tasks that meet `condition`: at most `limit`, and no more than fit a transaction.
fn oldest_tasks(connection: &Connection, condition: &str, limit: u64) -> Result<Vec<u64>, StoreError> {
    let limit = limit.min(PRUNE_TASKS);
    let sql = format!("SELECT seq FROM results r WHERE {condition} AND {VALID} ORDER BY seq LIMIT {limit}");
    let mut seqs = numbers(connection, &sql)?;

    while seqs.len() > 1 && rows_and_pieces(connection, &seqs)? > PRUNE_ROWS {
        seqs.truncate(seqs.len() / 2);
    }
    Ok(seqs)
}

/// How many rows and pieces of text these tasks have.
fn rows_and_pieces(connection: &Connection, seqs: &[u64]) -> Result<u64, StoreError> {
    let seqs = one_of("seq", seqs);
    let mut sum = 0;
    for table in TASK_TABLES {
        let sql =
            format!("SELECT sum(1 + coalesce(text_pieces, 0))::UBIGINT FROM {} WHERE {seqs}", table.name);
        sum += number(connection, &sql)?;
    }
    Ok(sum)
}

/// The task numbers of the oldest batches that together have at least `verdicts` verdicts, or of fewer batches if more
/// would not fit into one transaction. The batches of the run that reported last are left out.
fn oldest_batches(connection: &Connection, verdicts: u64) -> Result<Vec<u64>, StoreError> {
    let latest_run = number(connection, "SELECT arg_max(run, (log_index, seq)) FROM tests")?;
    let sql = format!(
        "SELECT seq, count(*), sum(1 + coalesce(text_pieces, 0))::UBIGINT FROM tests WHERE run <> {latest_run}
         GROUP BY seq ORDER BY seq LIMIT {PRUNE_TASKS}"
    );
    let batches: Vec<(u64, u64, u64)> = all(connection, &sql, |row| row.try_into())?;

    let mut seqs = Vec::new();
    let mut chosen_verdicts = 0;
    let mut chosen_rows = 0;
    for (seq, batch_verdicts, batch_rows) in batches {
        chosen_rows += batch_rows;
        // The first batch is taken however large it is, so that deletion always makes progress.
        let is_transaction_full = chosen_rows > PRUNE_ROWS && !seqs.is_empty();
        if chosen_verdicts >= verdicts || is_transaction_full {
            break;
        }
        chosen_verdicts += batch_verdicts;
        seqs.push(seq);
    }
    Ok(seqs)
}
