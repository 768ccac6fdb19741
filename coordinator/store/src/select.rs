//! Reads rows with bounded memory: first their short columns, then their long texts, one step at a time. See
//! [`super::row`] for the terms *step*, *packed* and *frame*. A table's *key* is the numeric column by which its rows
//! are divided into steps.

use super::error::StoreContext;
use super::row::{Cell, ROW_BYTES, Row, STEP_BYTES, steps};
use super::table::{TEXT_COLUMNS, Table};
use super::texts::{self, TextPlace};
use super::{Store, StoreError, schema};
use duckdb::Connection;
use std::ops::Range;

/// After measuring this many log indexes, [`last_that_fits`] stops widening its range.
const ENOUGH_LOG_INDEXES: u64 = 1 << 20;

impl Store {
    /// Runs a short query on the shared connection.
    pub(super) fn on_shared_connection<T>(
        &self,
        work: impl FnOnce(&Connection) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let reader = self.shared.reader.lock();
        in_read_transaction(reader.as_ref().ok_or_else(|| self.absent())?, work)
            .inspect_err(|error| self.note_damage(error))
    }

    /// Runs one step of longer work on a connection of its own. The file can't be reopened meanwhile.
    pub(super) fn on_own_connection<T>(
        &self,
        work: impl FnOnce(&Connection) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        // The writer has to write-lock `exports` before it closes the file.
        let _keeps_file_open = self.shared.exports.read();
        let connection =
            schema::another_connection(self.shared.reader.lock().as_ref().ok_or_else(|| self.absent())?)?;
        in_read_transaction(&connection, work).inspect_err(|error| self.note_damage(error))
    }

    /// If `error` looks like damage, sets the flag `doubted`, which asks for a check of the database.
    fn note_damage(&self, error: &StoreError) {
        self.shared.status.lock().doubted |= error.is_damage();
    }

    /// Whether a read has met what looks like damage since the last call of this function. Clears that flag.
    pub fn take_check_request(&self) -> bool {
        std::mem::take(&mut self.shared.status.lock().doubted)
    }

    /// The error for a query while the file is not open.
    fn absent(&self) -> StoreError {
        let fault = self.shared.status.lock().fault.clone();
        StoreError::Absent { why: fault.unwrap_or_else(|| "it is closed".into()) }
    }

    /// Reads one step of the rows that meet `condition` and whose key is above `after`. Returns the packed rows and
    /// their highest key, or `None` if no such row is left.
    pub(super) fn next_rows(
        &self,
        table: &'static Table,
        condition: &str,
        after: u64,
    ) -> Result<Option<(Vec<Row<'static>>, u64)>, StoreError> {
        let key = table.key;
        let condition = format!("{condition} AND {key} > {after}");
        self.on_own_connection(|connection| {
            let Some(last) = last_that_fits(connection, table, key, &condition, STEP_BYTES)? else {
                return Ok(None);
            };
            let mut rows = Vec::new();
            each_packed(connection, table, &format!("{condition} AND {key} <= {last}"), |row| {
                rows.push(row);
                Ok(())
            })?;
            Ok(Some((rows, last)))
        })
    }
}

/// Runs `work` in one transaction, so that all of its queries see the same state. A row and its long texts are read by
/// separate queries, and the texts must still be visible if the writer deletes the row in between.
fn in_read_transaction<T>(
    connection: &Connection,
    work: impl FnOnce(&Connection) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    connection.execute_batch("BEGIN").tried("begin to read")?;
    let outcome = work(connection);
    let _ = connection.execute_batch("ROLLBACK");
    outcome
}

/// Finds where a step ends: a value of `column` such that the rows that meet `condition`, up to that value, fit into
/// about `bytes`. Returns `None` if no row meets `condition`.
///
/// The rows with the lowest value are included even if they don't fit. If the values lie far apart, the step may end
/// before it is full.
pub(super) fn last_that_fits(
    connection: &Connection,
    table: &Table,
    column: &str,
    condition: &str,
    bytes: u64,
) -> Result<Option<u64>, StoreError> {
    let name = table.name;
    // The lowest value is found first, so that DuckDB can skip the row groups that lie far above it.
    let sql = format!("SELECT {column} FROM {name} WHERE {condition} ORDER BY {column} LIMIT 1");
    let Some(first) = numbers(connection, &sql)?.pop() else { return Ok(None) };

    // If every value has a row, `bytes / ROW_BYTES` values fill the step. But many log entries have no row in a given
    // table, so log indexes need a wider range.
    let enough_values = if column == "log_index" { ENOUGH_LOG_INDEXES } else { bytes / ROW_BYTES };

    // One value of `column` may have thousands of rows, or thousands of values may have only one row between them. So
    // measure a small range of values first, and widen it until its rows exceed `bytes`. The last range that is
    // measured is the first one that has at least `enough_values` values.
    const GROWTH: u64 = 16;
    let mut range_width = 64;
    let mut last = first;
    while range_width < enough_values * GROWTH {
        // The inner query gives each value the total size of the rows up to that value.
        let sql = format!(
            "SELECT max({column}) FILTER (bytes <= {bytes}), max(bytes) > {bytes} FROM (
                 SELECT {column}, sum(sum({ROW_BYTES} + coalesce(text_bytes, 0))) OVER (ORDER BY {column}) AS bytes
                 FROM {name} WHERE {condition} AND {column} < {} GROUP BY {column})",
            first.saturating_add(range_width)
        );
        let (last_fitting, is_full): (Option<u64>, bool) =
            connection.query_row(&sql, [], |row| row.try_into()).tried("measure rows")?;
        last = last_fitting.unwrap_or(first);
        if is_full {
            break;
        }
        range_width *= GROWTH;
    }
    Ok(Some(last))
}

/// Speeds up reading a table by row id, by adding the range of keys in those rows to the query. DuckDB can skip row
/// groups by a column's values but not by row ids, so without these bounds each step would scan the whole table.
#[derive(Default)]
pub(super) struct KeyBounds {
    /// The name of the table that the bounds were computed for.
    table: &'static str,
    /// The row ids that the bounds cover.
    ids: Range<u64>,
    /// The bounds as an SQL condition that begins with `AND`. It is empty if the bounds are unknown.
    sql: String,
}

impl KeyBounds {
    /// How many row ids beyond the requested ones the bounds cover.
    const EXTRA_ROWS: u64 = 1 << 19;

    /// Computes the bounds for `ids` and the ids that follow, unless the current bounds cover `ids`. After an error,
    /// these rows are read without bounds.
    pub(super) fn cover(
        &mut self,
        connection: &Connection,
        table: &Table,
        ids: &Range<u64>,
    ) -> Result<(), StoreError> {
        let Table { name, key, .. } = *table;
        if self.table == name && self.ids.start <= ids.start && ids.end <= self.ids.end {
            return Ok(());
        }

        *self = KeyBounds { table: name, ids: ids.start..ids.end + Self::EXTRA_ROWS, sql: String::new() };
        let sql = format!("SELECT min({key}), max({key}) FROM {name} WHERE {}", self.within(&self.ids));
        let key_range: Vec<(Option<u64>, Option<u64>)> = all(connection, &sql, |row| row.try_into())?;
        if let [(Some(low), Some(high))] = key_range[..] {
            self.sql = format!(" AND {key} BETWEEN {low} AND {high}");
        }
        Ok(())
    }

    /// An SQL condition that selects `ids`, which must be within the range given to the last [`Self::cover`].
    pub(super) fn within(&self, ids: &Range<u64>) -> String {
        format!("rowid >= {} AND rowid < {}{}", ids.start, ids.end, self.sql)
    }
}

/// All rows of a query that the caller has bounded.
pub(super) fn all<T>(
    connection: &Connection,
    sql: &str,
    read: impl FnMut(&duckdb::Row) -> duckdb::Result<T>,
) -> Result<Vec<T>, StoreError> {
    let mut statement = connection.prepare(sql).tried("prepare a query")?;
    statement.query_map([], read).and_then(Iterator::collect).tried("read rows")
}

/// The first column of a query.
pub(super) fn numbers(connection: &Connection, sql: &str) -> Result<Vec<u64>, StoreError> {
    all(connection, sql, |row| row.get(0))
}

/// The one value of a query, or 0 for null.
pub(super) fn number(connection: &Connection, sql: &str) -> Result<u64, StoreError> {
    let found: Option<u64> = connection.query_row(sql, [], |row| row.get(0)).tried("count rows")?;
    Ok(found.unwrap_or(0))
}

/// The first `count` cells of a row.
pub(super) fn cells(row: &duckdb::Row, count: usize) -> duckdb::Result<Vec<Cell<'static>>> {
    let mut cells = Vec::with_capacity(count);
    for at in 0..count {
        cells.push(Cell::read(row, at)?);
    }
    Ok(cells)
}

/// Passes each row that meets `condition` to `take`, still packed. In `condition`, the table is named `r`.
pub(super) fn each_packed(
    connection: &Connection,
    table: &'static Table,
    condition: &str,
    mut take: impl FnMut(Row<'static>) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let sql =
        format!("SELECT {}, {TEXT_COLUMNS} FROM {} r WHERE {condition}", table.column_list(), table.name);
    let width = table.columns.len();
    let found = all(connection, &sql, |row| Ok((cells(row, width)?, TextPlace::read(row, width)?)))?;

    let (rows, text_places): (Vec<_>, Vec<_>) = found.into_iter().unzip();
    let mut rows = rows.into_iter();

    // A row's text place says where its frame is. It is `None` for a row without long texts, which has no frame. Read
    // one step of frames at a time. They come in the order of their rows.
    for step in steps(&text_places, |place| place.map_or(0, |place| place.unpacked_bytes.into())) {
        let wanted: Vec<TextPlace> = step.iter().flatten().copied().collect();
        let mut frames = texts::frames(connection, &wanted)?.into_iter();
        for (text_place, cells) in step.iter().zip(&mut rows) {
            let frame = if text_place.is_some() { frames.next() } else { None };
            take(Row { table, cells, frame })?;
        }
    }
    Ok(())
}

/// The rows that meet `condition`, with their texts. The caller has bounded their size.
pub(super) fn unpacked_rows(
    connection: &Connection,
    table: &'static Table,
    condition: &str,
) -> Result<Vec<Row<'static>>, StoreError> {
    let mut rows = Vec::new();
    each_packed(connection, table, condition, |row| row.unpacked().map(|row| rows.push(row)))?;
    Ok(rows)
}

/// SQL that is true if `column` has one of these values.
pub(super) fn one_of(column: &str, values: &[u64]) -> String {
    let mut values = values.to_vec();
    values.sort_unstable();
    values.dedup();
    let (Some(first), Some(last)) = (values.first(), values.last()) else { return "false".into() };
    let range = format!("{column} BETWEEN {first} AND {last}");
    // If the values have no gaps, the range alone is exact.
    if last - first < values.len() as u64 {
        return range;
    }
    let list: Vec<String> = values.iter().map(u64::to_string).collect();
    // One string is parsed much faster than thousands of literals.
    format!("{range} AND {column} IN (SELECT unnest('[{}]'::UBIGINT[]))", list.join(","))
}

/// A faster but less exact [`one_of`], for sorted values. If they fill at least half of their range, the SQL tests only
/// that range, and so is also true for the values in between.
pub(super) fn among(column: &str, sorted: &[u64]) -> String {
    match sorted {
        [first, .., last] if last - first < 2 * sorted.len() as u64 => {
            format!("{column} BETWEEN {first} AND {last}")
        }
        _ => one_of(column, sorted),
    }
}
