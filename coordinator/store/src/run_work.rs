//! Reads when and where the tasks of a run ran, for the run's timeline. All times are Unix milliseconds.
//!
//! No config or result is read, so the cost grows with the number of tasks and not with their size.

use super::select::{all, number};
use super::{Store, StoreError};
use api::run::{RunRecord, TESTS};
use api::task::AttemptOutcome;
use duckdb::Connection;
use std::collections::BTreeMap;

/// The most attempts of a run that are read.
pub const MAX_RUN_ATTEMPTS: u64 = 50_000;
/// A result that reaches the cluster this much later than its task could have ended was held up by an outage.
pub const LATE_MS: i64 = 1_000;
/// The most late results that are read, and the most pauses. The longest come first.
const MAX_PERIODS: usize = 10_000;
/// How much of a test's name is read.
const NAME_CHARS: usize = 200;

/// What the history has about the tasks of one run.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RunWork {
    /// How many of the run's tasks the history has.
    pub tasks: u64,
    /// Whether the run has more than [`MAX_RUN_ATTEMPTS`] attempts. None are read then.
    pub is_too_large: bool,
    /// The attempts that have ended.
    pub attempts: Vec<RunAttempt>,
    /// When the first of the tasks was submitted that have no such attempt.
    pub unstarted_since_ms: Option<i64>,
    /// When the last worker registered between the run's start and its first task.
    pub worker_joined_ms: Option<i64>,
    /// The results of any task that were late while the run lasted.
    pub late_results: Vec<LateResult>,
    /// The maintenance and the holds that overlap the run.
    pub pauses: Vec<Pause>,
}

/// A period in which a worker was held, or the cluster was in maintenance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pause {
    /// `None` for maintenance.
    pub worker_id: Option<String>,
    pub from_ms: i64,
    /// `i64::MAX` while it lasts.
    pub to_ms: i64,
}

/// One attempt at a task of a run.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RunAttempt {
    /// The task's number.
    pub seq: u64,
    pub task_id: String,
    /// Whether the task is a batch of tests.
    pub is_batch: bool,
    pub worker_id: String,
    /// When the task was submitted, by the leader's clock.
    pub created_ms: i64,
    /// When the attempt was assigned, by the leader's clock.
    pub assigned_ms: i64,
    /// When the worker began, by its own clock. `None` if it reported no result.
    pub started_ms: Option<i64>,
    /// When the attempt ended: by the worker's clock if it reported a result, and otherwise by the leader's.
    pub finished_ms: i64,
    /// When the task ended, by the leader's clock. `None` if another attempt followed.
    pub accepted_ms: Option<i64>,
    /// `None` while the attempt is running.
    pub outcome: Option<AttemptOutcome>,
    /// The `resources` of its result.
    pub used: BTreeMap<String, u64>,
    pub verdicts: BatchVerdicts,
}

/// A summary of the verdicts that an attempt gave.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct BatchVerdicts {
    pub count: u64,
    /// The sum of the tests' durations.
    pub seconds: f64,
    pub is_rerun: bool,
    /// Whether a test ended with an error and without a duration, as when it hung or its runner died.
    pub has_untimed_error: bool,
    pub longest_test: String,
    pub longest_seconds: f64,
}

/// A period in which a worker's slot was taken by a task that the worker could not fetch or report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LateResult {
    pub worker_id: String,
    pub from_ms: i64,
    pub to_ms: i64,
}

/// Where the rows of a run's tasks are. The bounds let DuckDB skip the rest of each table.
struct Extent {
    tasks: u64,
    first_seq: u64,
    last_seq: u64,
    first_log_index: u64,
    first_created_ms: i64,
}

impl Store {
    /// Reads the attempts of `run`, and what else its timeline needs.
    pub fn run_work(&self, run: &RunRecord) -> Result<RunWork, StoreError> {
        self.on_own_connection(|connection| {
            let extent = read_extent(connection, run.run)?;
            let mut work =
                RunWork { tasks: extent.tasks, pauses: read_pauses(connection, run)?, ..RunWork::default() };
            if extent.tasks == 0 {
                return Ok(work);
            }

            let tasks = format!("(SELECT seq, task_id, kind, created_at FROM tasks WHERE run = {})", run.run);
            let nearby = format!("seq BETWEEN {} AND {}", extent.first_seq, extent.last_seq);
            let attempts = format!("(SELECT * FROM attempts WHERE {nearby})");
            let count_sql = format!("SELECT count(*) FROM {tasks} t JOIN {attempts} a USING (seq)");
            work.is_too_large = number(connection, &count_sql)? > MAX_RUN_ATTEMPTS;
            if work.is_too_large {
                return Ok(work);
            }

            work.attempts = all(connection, &attempts_sql(run.run, &tasks, &nearby), parse_attempt)?;

            let unstarted_sql =
                format!("SELECT epoch_ms(min(created_at)) FROM {tasks} t ANTI JOIN {attempts} a USING (seq)");
            work.unstarted_since_ms = optional_time(connection, &unstarted_sql)?;

            let joined_sql = format!(
                "SELECT epoch_ms(max(happened_at)) FROM events WHERE kind = 'worker_registered'
                     AND happened_at BETWEEN epoch_ms({}::BIGINT) AND epoch_ms({}::BIGINT)",
                run.started_at.as_millisecond(),
                extent.first_created_ms
            );
            work.worker_joined_ms = optional_time(connection, &joined_sql)?;

            work.late_results = read_late_results(connection, run, &extent)?;
            Ok(work)
        })
    }
}

fn read_extent(connection: &Connection, run: u64) -> Result<Extent, StoreError> {
    let sql = format!(
        "SELECT count(*), coalesce(min(seq), 0), coalesce(max(seq), 0), coalesce(min(log_index), 0),
             coalesce(epoch_ms(min(created_at)), 0) FROM tasks WHERE run = {run}"
    );
    let mut rows = all(connection, &sql, |row| {
        Ok(Extent {
            tasks: row.get(0)?,
            first_seq: row.get(1)?,
            last_seq: row.get(2)?,
            first_log_index: row.get(3)?,
            first_created_ms: row.get(4)?,
        })
    })?;
    // An aggregate without groups has exactly one row.
    Ok(rows.swap_remove(0))
}

fn optional_time(connection: &Connection, sql: &str) -> Result<Option<i64>, StoreError> {
    Ok(all(connection, sql, |row| row.get::<_, Option<i64>>(0))?.pop().flatten())
}

/// The query whose rows [`parse_attempt`] reads.
///
/// A task's result and its verdicts are written by the log entry that ends its last attempt, so the log index joins them.
fn attempts_sql(run: u64, tasks: &str, nearby: &str) -> String {
    format!(
        "SELECT t.seq, t.task_id, t.kind = '{TESTS}', a.worker_id, epoch_ms(t.created_at), epoch_ms(a.assigned_at),
             epoch_ms(a.started_at), epoch_ms(coalesce(a.finished_at, a.assigned_at)), epoch_ms(r.finished_at),
             a.outcome, a.used, coalesce(v.verdicts, 0), coalesce(v.total, 0), coalesce(v.again, false),
             coalesce(v.untimed, false), coalesce(v.longest_test, ''), coalesce(v.longest, 0)
         FROM {tasks} t
         JOIN (SELECT * FROM attempts WHERE {nearby}) a ON a.seq = t.seq
         LEFT JOIN (SELECT seq, log_index, finished_at FROM results WHERE {nearby}) r
             ON r.seq = a.seq AND r.log_index = a.log_index
         LEFT JOIN (
             SELECT seq, log_index, count(*) AS verdicts, sum(seconds) AS total, bool_or(again) AS again,
                 bool_or(outcome = 'error' AND seconds = 0) AS untimed,
                 left(arg_max(test, seconds), {NAME_CHARS}) AS longest_test, max(seconds) AS longest
             FROM tests WHERE run = {run} GROUP BY seq, log_index
         ) v ON v.seq = a.seq AND v.log_index = a.log_index"
    )
}

fn parse_attempt(row: &duckdb::Row) -> duckdb::Result<RunAttempt> {
    let outcome: Option<String> = row.get(9)?;
    let used: String = row.get(10)?;
    Ok(RunAttempt {
        seq: row.get(0)?,
        task_id: row.get(1)?,
        is_batch: row.get(2)?,
        worker_id: row.get(3)?,
        created_ms: row.get(4)?,
        assigned_ms: row.get(5)?,
        started_ms: row.get(6)?,
        finished_ms: row.get(7)?,
        accepted_ms: row.get(8)?,
        outcome: outcome.and_then(|name| serde_json::from_value(name.into()).ok()),
        // The cell of a long text is empty. Our workers' resources are short.
        used: serde_json::from_str(&used).unwrap_or_default(),
        verdicts: BatchVerdicts {
            count: row.get(11)?,
            seconds: row.get(12)?,
            is_rerun: row.get(13)?,
            has_untimed_error: row.get(14)?,
            longest_test: row.get(15)?,
            longest_seconds: row.get(16)?,
        },
    })
}

/// Each pause lasts until the next of these events about its worker. Those of maintenance are about none.
fn read_pauses(connection: &Connection, run: &RunRecord) -> Result<Vec<Pause>, StoreError> {
    const BEGINNINGS: &str = "'maintenance_enabled', 'worker_held'";
    const ENDS: &str =
        "'maintenance_disabled', 'worker_released', 'worker_stopped', 'worker_lost', 'worker_forgotten'";
    let started_ms = run.started_at.as_millisecond();
    let ended_ms = run.finished_at.map_or(i64::MAX, |at| at.as_millisecond());

    let sql = format!(
        "SELECT nullif(subject, ''), from_ms, to_ms FROM (
             SELECT subject, kind, epoch_ms(happened_at) AS from_ms,
                 lead(epoch_ms(happened_at), 1, {}) OVER (PARTITION BY subject ORDER BY log_index, place) AS to_ms
             FROM events WHERE kind IN ({BEGINNINGS}, {ENDS})
                 AND subject IN (SELECT subject FROM events WHERE kind IN ({BEGINNINGS}))
         ) WHERE kind IN ({BEGINNINGS}) AND to_ms > {started_ms} AND from_ms < {ended_ms}
         ORDER BY to_ms - from_ms DESC LIMIT {MAX_PERIODS}",
        i64::MAX
    );
    all(connection, &sql, |row| {
        Ok(Pause { worker_id: row.get(0)?, from_ms: row.get(1)?, to_ms: row.get(2)? })
    })
}

/// Finds the results that arrived late. Each clock is compared only with itself: the leader's says how long the task was
/// out, and the worker's how long it ran.
fn read_late_results(
    connection: &Connection,
    run: &RunRecord,
    extent: &Extent,
) -> Result<Vec<LateResult>, StoreError> {
    let since_start = format!("log_index >= {}", extent.first_log_index);
    let until_end = match run.finished_at {
        Some(end) => format!(" AND finished_at <= epoch_ms({}::BIGINT)", end.as_millisecond()),
        None => String::new(),
    };

    let sql = format!(
        "SELECT a.worker_id, epoch_ms(a.assigned_at) + epoch_ms(a.finished_at) - epoch_ms(a.started_at) AS due,
             epoch_ms(r.finished_at) AS accepted
         FROM (SELECT seq, log_index, finished_at FROM results WHERE {since_start}{until_end}) r
         JOIN (SELECT * FROM attempts WHERE {since_start} AND started_at IS NOT NULL) a
             ON a.seq = r.seq AND a.log_index = r.log_index
         WHERE accepted - due >= {LATE_MS} ORDER BY accepted - due DESC LIMIT {MAX_PERIODS}"
    );
    all(connection, &sql, |row| {
        Ok(LateResult { worker_id: row.get(0)?, from_ms: row.get(1)?, to_ms: row.get(2)? })
    })
}
