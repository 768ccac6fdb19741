//! The tables of history. The Parquet files in backups have the same columns, so the columns must never change.
//!
//! Every row comes from an effect. `log_index` is the index of that effect's log entry, and `place` is the effect's
//! position within the entry. `seq` is the task's number, in the order of submission.

use super::StoreError;
use Type::*;

/// The type of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    U8,
    U32,
    U64,
    Double,
    Bool,
    Time,
    /// A text that the API limits to a few hundred bytes.
    Name,
    /// A text of any length. A long one is stored in the table `texts`.
    Text,
}

/// A column's name and type.
pub(super) type Column = (&'static str, Type);

/// The definition of one table.
#[derive(Debug)]
pub(super) struct Table {
    pub(super) name: &'static str,
    pub(super) columns: &'static [Column],
    /// The columns that may be null.
    optional: &'static [&'static str],
    /// The numeric column by which the table is divided, to read a part at a time. Few rows share one of its values.
    pub(super) key: &'static str,
    /// The columns that identify a row on every node. `log_index` and `place` are usually not among them, because a row
    /// that was rebuilt from memory has the log index of the rebuild. The first column must be a number or a time.
    pub(super) identity: &'static [&'static str],
}

/// One row for each submitted task.
#[rustfmt::skip]
pub(super) const TASKS: &Table = &Table {
    name: "tasks",
    columns: &[
        ("log_index", U64), ("place", U32), ("seq", U64), ("task_id", Name), ("kind", Name), ("priority", U8),
        ("config", Text), ("labels", Text), ("resources", Text), ("timeout_ms", U64), ("max_retries", U32),
        ("retry_backoff_ms", U64), ("created_at", Time), ("run", U64),
    ],
    optional: &[],
    key: "seq",
    identity: &["seq"],
};

/// The attempts of tasks. `token` is the attempt's fencing token.
#[rustfmt::skip]
pub(super) const ATTEMPTS: &Table = &Table {
    name: "attempts",
    columns: &[
        ("log_index", U64), ("place", U32), ("seq", U64), ("task_id", Name), ("attempt", U32), ("worker_id", Name),
        ("token", U64), ("assigned_at", Time), ("started_at", Time), ("finished_at", Time), ("outcome", Name),
        ("error", Text), ("result", Text), ("used", Text),
    ],
    optional: &["started_at", "finished_at", "outcome", "error", "result"],
    key: "seq",
    identity: &["seq", "token"],
};

/// One row for each time that a task has finished.
#[rustfmt::skip]
pub(super) const RESULTS: &Table = &Table {
    name: "results",
    columns: &[
        ("log_index", U64), ("place", U32), ("seq", U64), ("task_id", Name), ("kind", Name), ("state", Name),
        ("attempt", U32), ("worker_id", Name), ("finished_at", Time), ("error", Text), ("result", Text),
    ],
    optional: &["worker_id", "error", "result"],
    key: "seq",
    identity: &["seq", "state", "attempt", "finished_at"],
};

/// One row for each time that a finished task was put back into the queue, which voids its earlier result.
pub(super) const REOPENED: &Table = &Table {
    name: "reopened",
    columns: &[("log_index", U64), ("place", U32), ("seq", U64), ("task_id", Name), ("reopened_at", Time)],
    optional: &[],
    key: "seq",
    identity: &["seq", "reopened_at"],
};

/// One row for each execution of a test. `seq` is the number of the batch's task, and `again` marks a rerun.
#[rustfmt::skip]
pub(super) const TESTS: &Table = &Table {
    name: "tests",
    columns: &[
        ("log_index", U64), ("place", U32), ("seq", U64), ("number", U32), ("run", U64), ("task_id", Name),
        ("test", Text), ("outcome", Name), ("again", Bool), ("seconds", Double), ("worker_id", Name),
        ("finished_at", Time), ("message", Text), ("output", Text),
    ],
    optional: &["message", "output"],
    key: "seq",
    identity: &["seq", "number", "finished_at"],
};

/// The recorded changes of runs. `record` is the whole run as JSON.
#[rustfmt::skip]
pub(super) const RUNS: &Table = &Table {
    name: "runs",
    columns: &[
        ("log_index", U64), ("place", U32), ("run", U64), ("run_id", Name), ("project", Name), ("state", Name),
        ("record", Text), ("changed_at", Time),
    ],
    optional: &["project"],
    key: "run",
    identity: &["run", "state", "changed_at"],
};

/// The recorded changes of workers.
#[rustfmt::skip]
pub(super) const WORKERS: &Table = &Table {
    name: "workers",
    columns: &[
        ("log_index", U64), ("place", U32), ("worker_id", Name), ("state", Name), ("slots", U32), ("labels", Text),
        ("resources", Text), ("types", Text), ("host", Name), ("registered_at", Time), ("changed_at", Time),
    ],
    optional: &["host"],
    key: "log_index",
    identity: &["changed_at", "worker_id", "state"],
};

/// The events of the cluster.
#[rustfmt::skip]
pub(super) const EVENTS: &Table = &Table {
    name: "events",
    columns: &[
        ("log_index", U64), ("place", U32), ("happened_at", Time), ("kind", Name), ("subject", Name), ("detail", Text),
    ],
    optional: &[],
    key: "log_index",
    identity: &["log_index", "place"],
};

/// Every table, in the order in which they are copied: `reopened` needs `tasks` and `results`.
pub(super) const TABLES: [&Table; 8] = [TASKS, ATTEMPTS, RESULTS, REOPENED, TESTS, RUNS, WORKERS, EVENTS];
/// The tables whose rows belong to one task.
pub(super) const TASK_TABLES: [&Table; 5] = [TASKS, ATTEMPTS, RESULTS, REOPENED, TESTS];

/// The columns after a table's own, which say where a row's long texts are. Null if it has none.
pub(super) const TEXT_COLUMNS: &str = "text_first, text_pieces, text_bytes";

impl PartialEq for Table {
    fn eq(&self, other: &Table) -> bool {
        self.name == other.name
    }
}

impl Table {
    pub(super) fn named(name: &str) -> Result<&'static Table, StoreError> {
        TABLES.into_iter().find(|table| table.name == name).ok_or_else(|| StoreError::Absent {
            why: format!("it has no table `{name}`; it has {}", TABLES.map(|table| table.name).join(", ")),
        })
    }

    /// The position of a column. Panics if there is none, since the names are constants.
    pub(super) fn position(&self, column: &str) -> usize {
        let found = self.columns.iter().position(|(name, _)| *name == column);
        found.unwrap_or_else(|| panic!("table {} has no column {column}", self.name))
    }

    /// The names of the table's own columns, as SQL.
    pub(super) fn column_list(&self) -> String {
        self.columns.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
    }

    pub(super) fn create_sql(&self) -> String {
        let declare = |(name, kind): &Column| {
            let kind = match kind {
                U8 => "UTINYINT",
                U32 => "UINTEGER",
                U64 => "UBIGINT",
                Double => "DOUBLE",
                Bool => "BOOLEAN",
                Time => "TIMESTAMP",
                Name | Text => "VARCHAR",
            };
            format!("{name} {kind}{}, ", if self.optional.contains(name) { "" } else { " NOT NULL" })
        };
        let columns: String = self.columns.iter().map(declare).collect();
        format!(
            "CREATE TABLE {} ({columns}text_first UBIGINT, text_pieces UINTEGER, text_bytes UINTEGER);",
            self.name
        )
    }
}
