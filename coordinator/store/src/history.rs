//! History as Parquet files: for a peer that lost its own, for a backup, for people.
//!
//! A table is read in slices by log index, each bounded in rows and bytes, so that neither side ever holds
//! much of it, and an interrupted transfer resumes at the next slice. Files are made on a separate
//! connection, so no query waits for them.

use super::error::StoreContext;
use super::maintenance::table_named;
use super::query::{self, RECORD, VALID};
use super::{ResultFilter, Store, StoreError};
use api::history::{HistoryState, HistoryStatus};
use duckdb::{Connection, params};
use std::path::Path;

/// Rows of one slice, unless one entry alone has more.
const SLICE_ROWS: u64 = 50_000;
/// Bytes of text in one slice, unless one entry alone has more.
const SLICE_BYTES: u64 = 64 << 20;

/// A single entry may exceed the bound by this factor.
const ONE_ENTRY: u64 = 8;

/// A part of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slice {
    /// It holds the rows up to and with this log index.
    pub upto: u64,
    /// Whether more follow.
    pub more: bool,
    pub rows: u64,
}

impl Store {
    /// Writes the next rows of a table behind log index `after`, none beyond `until`, to a Parquet
    /// file.
    pub fn export_slice(&self, table: &str, after: u64, until: u64, to: &Path) -> Result<Slice, StoreError> {
        let table = table_named(table)?;
        self.apart(|connection| export_slice(connection, table, after, until, to))
    }

    /// Writes the finished tasks that fit to a Parquet file, all of them. Returns how many.
    pub fn export_results(&self, filter: &ResultFilter, to: &Path) -> Result<u64, StoreError> {
        self.apart(|connection| export_results(connection, filter, to))
    }

    /// Whether rows that have left memory may be missing: after a rebuild, until a peer's history was
    /// imported.
    pub fn history_wanted(&self) -> bool {
        super::schema::wanted_path(&self.shared.path).exists()
    }

    /// How complete the history is.
    pub fn history(&self) -> HistoryStatus {
        if self.history_wanted() {
            HistoryStatus::new(HistoryState::Filling, "copying finished tasks from another node")
        } else {
            HistoryStatus::default()
        }
    }

    /// The history is as whole as it can be had.
    pub fn history_complete(&self) -> Result<(), StoreError> {
        let note = super::schema::wanted_path(&self.shared.path);
        match std::fs::remove_file(&note) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(StoreError::io("remove", &note, e)),
            _ => Ok(()),
        }
    }

    /// Works on a separate connection; the file stays open meanwhile.
    pub(super) fn apart<T>(
        &self,
        work: impl FnOnce(&Connection) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let _open = self.shared.exports.read();
        let own = match &*self.shared.reader.lock() {
            Some(reader) => reader.try_clone().tried("open another connection")?,
            None => return Err(self.absent()),
        };
        work(&own)
    }
}

fn export_results(connection: &Connection, filter: &ResultFilter, to: &Path) -> Result<u64, StoreError> {
    const COLUMNS: &str = "seq, task_id, type, priority, state, config, labels, resources, timeout_ms,
        max_retries, retry_backoff_ms, created_ms, finished_ms, attempt, worker_id, error, result, run";
    let (condition, values) = query::condition(filter);
    // COPY takes no parameters, so what fits is chosen first.
    let sql = format!(
        "CREATE OR REPLACE TEMP TABLE chosen AS SELECT * FROM ({RECORD} FROM results r JOIN tasks t ON t.seq = r.seq
         WHERE {condition} AND {VALID}) AS chosen_rows({COLUMNS})"
    );
    let values: Vec<&dyn duckdb::ToSql> = values.iter().map(|value| &**value).collect();
    connection.execute(&sql, values.as_slice()).tried("select results")?;
    let sql = format!(
        "COPY (SELECT * EXCLUDE (created_ms, finished_ms), make_timestamp(created_ms * 1000) AS created_at,
             make_timestamp(finished_ms * 1000) AS finished_at FROM chosen ORDER BY seq)
         TO {} (FORMAT parquet, COMPRESSION zstd)",
        quoted(to)
    );
    connection.execute_batch(&sql).tried("write the Parquet file")?;
    let count = connection.query_row("SELECT count(*) FROM chosen", [], |row| row.get(0));
    connection.execute_batch("DROP TABLE chosen").tried("drop the selection")?;
    count.tried("count the results")
}

/// The bytes of all texts in a row of the table, as SQL.
fn text_bytes(connection: &Connection, table: &str) -> Result<String, StoreError> {
    let sql = "SELECT string_agg('coalesce(strlen(' || column_name || '), 0)', ' + ') FROM duckdb_columns()
         WHERE table_name = ? AND data_type = 'VARCHAR'";
    connection.query_row(sql, [table], |row| row.get(0)).tried("read a table's columns")
}

/// Refuses a file that unpacks to more than any slice: a few kilobytes can expand to gigabytes.
pub(super) fn must_be_a_slice(connection: &Connection, table: &str, file: &Path) -> Result<(), StoreError> {
    let sql = format!(
        "SELECT count(*), coalesce(sum({}), 0)::UBIGINT FROM read_parquet({})",
        text_bytes(connection, table)?,
        quoted(file)
    );
    let row = connection.query_row(&sql, [], |row| Ok((row.get::<_, u64>(0)?, row.get::<_, u64>(1)?)));
    let (rows, bytes) = row.tried("inspect a slice of history")?;
    match rows <= SLICE_ROWS * ONE_ENTRY && bytes <= SLICE_BYTES * ONE_ENTRY {
        true => Ok(()),
        false => Err(StoreError::TooLarge { path: file.to_owned(), rows, bytes }),
    }
}

fn export_slice(
    connection: &Connection,
    table: &str,
    after: u64,
    until: u64,
    to: &Path,
) -> Result<Slice, StoreError> {
    let bytes = text_bytes(connection, table)?;
    // Whole entries only, so that the next slice begins behind one.
    let sql = format!(
        "SELECT coalesce(max(log_index) FILTER (bytes <= {SLICE_BYTES}), min(log_index)) FROM (
             SELECT log_index, sum({bytes}) OVER (ORDER BY log_index, place) AS bytes
             FROM (SELECT * FROM {table} WHERE log_index > ? AND log_index <= {until} ORDER BY log_index, place LIMIT {SLICE_ROWS}))"
    );
    let upto: Option<u64> = connection.query_row(&sql, [after], |row| row.get(0)).tried("find a slice")?;
    let upto = upto.unwrap_or(after);
    let sql = format!(
        "COPY (SELECT * FROM {table} WHERE log_index > {after} AND log_index <= {upto} ORDER BY log_index, place) TO {} (FORMAT parquet, COMPRESSION zstd)",
        quoted(to)
    );
    connection.execute_batch(&sql).tried("write a slice")?;
    let sql = format!(
        "SELECT count(*) FILTER (log_index <= $2), count(*) FILTER (log_index > $2) > 0 FROM {table}
         WHERE log_index > $1 AND log_index <= {until}"
    );
    let row = connection.query_row(&sql, params![after, upto], |row| Ok((row.get(0)?, row.get(1)?)));
    let (rows, more) = row.tried("count a slice")?;
    Ok(Slice { upto, more, rows })
}

/// A path as SQL text.
pub(super) fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', "''"))
}
