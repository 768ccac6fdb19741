//! The writer's transactions: rows are added and deleted together with their texts.

use super::StoreError;
use super::error::StoreContext;
use super::row::{Cell, Row};
use super::schema::OpenDatabase;
use super::select::{all, among, cells, number, one_of};
use super::table::{ATTEMPTS, REOPENED, Table};
use super::texts;
use duckdb::{Connection, appender_params_from_iter};
use std::collections::{BTreeMap, HashSet};

/// An open transaction of the writer.
pub(super) struct Transaction<'a> {
    pub(super) connection: &'a Connection,
    /// The number that the next piece of a long text gets in the table `texts`.
    next_piece: &'a mut u64,
    /// The number of rows in each table, as it will be after the commit.
    row_counts: BTreeMap<String, u64>,
}

impl OpenDatabase {
    /// Runs `work` in a transaction.
    pub(super) fn transaction<T>(
        &mut self,
        work: impl FnOnce(&mut Transaction) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        failpoint!("store_before_begin");
        let connection = &self.connection;
        connection.execute_batch("BEGIN").tried("begin a transaction")?;
        let mut transaction =
            Transaction { connection, next_piece: &mut self.next_piece, row_counts: self.rows.clone() };
        let outcome = work(&mut transaction).and_then(|value| {
            failpoint!("store_before_commit");
            connection.execute_batch("COMMIT").tried("commit")?;
            failpoint!("store_after_commit");
            Ok(value)
        });

        if outcome.is_ok() {
            self.rows = transaction.row_counts;
        } else {
            // Nothing to roll back if the commit itself ended the transaction.
            let _ = connection.execute_batch("ROLLBACK");
        }
        outcome
    }
}

/// Sets an index in the table `meta`.
pub(super) fn set_meta(connection: &Connection, column: &str, index: u64) -> Result<(), StoreError> {
    connection.execute(&format!("UPDATE meta SET {column} = ?"), [index]).tried("write the applied index")?;
    Ok(())
}

impl Transaction<'_> {
    /// Appends rows, and returns their number.
    pub(super) fn append<'a>(
        &mut self,
        table: &Table,
        rows: impl IntoIterator<Item = Row<'a>>,
    ) -> Result<u64, StoreError> {
        let mut rows = rows.into_iter().peekable();
        if rows.peek().is_none() {
            return Ok(0);
        }

        let open_appender = |name| self.connection.appender(name).tried("open an appender");
        let mut row_appender = open_appender(table.name)?;
        let mut text_appender = open_appender("texts")?;
        let mut count = 0;
        for mut row in rows {
            row.pack()?;
            // The row's last three cells say where its long texts are.
            let mut place_cells = [Cell::Null, Cell::Null, Cell::Null];
            if let Some(frame) = &row.frame {
                let place =
                    texts::append(&mut text_appender, *self.next_piece, frame).tried("append a text")?;
                *self.next_piece += u64::from(place.pieces);
                place_cells =
                    [place.first, place.pieces.into(), place.unpacked_bytes.into()].map(Cell::Number);
            }
            row_appender
                .append_row(appender_params_from_iter(row.cells.iter().chain(&place_cells)))
                .tried("append a row")?;
            count += 1;
        }

        row_appender.flush().and_then(|()| text_appender.flush()).tried("write the rows")?;
        *self.row_counts.entry(table.name.to_owned()).or_default() += count;
        Ok(count)
    }

    /// Appends the rows that the table lacks, and returns their number.
    pub(super) fn add_missing(&mut self, table: &Table, rows: Vec<Row>) -> Result<u64, StoreError> {
        if table == ATTEMPTS {
            self.delete_attempts_without_output(&rows)?;
        }
        let mut rows = self.missing(table, rows)?;
        if table == REOPENED {
            self.backdate_late_reopenings(&mut rows)?;
        }
        self.append(table, rows)
    }

    /// Returns `rows` without the rows that the table already has, judged by [`Table::identity`].
    pub(super) fn missing<'a>(
        &self,
        table: &Table,
        mut rows: Vec<Row<'a>>,
    ) -> Result<Vec<Row<'a>>, StoreError> {
        if rows.is_empty() {
            return Ok(rows);
        }

        // Read the identities of the stored rows that could match, judged by the first column of the identity.
        let positions: Vec<usize> = table.identity.iter().map(|column| table.position(column)).collect();
        let could_match =
            covering_condition(table.identity[0], rows.iter().map(|row| &row.cells[positions[0]]));
        let sql = format!("SELECT {} FROM {} WHERE {could_match}", table.identity.join(", "), table.name);
        let stored =
            all(self.connection, &sql, |row| Ok(identity_bytes(cells(row, positions.len())?.iter())))?;
        if !stored.is_empty() {
            let stored: HashSet<Vec<u8>> = stored.into_iter().collect();
            rows.retain(|row| !stored.contains(&identity_bytes(positions.iter().map(|at| &row.cells[*at]))));
        }
        Ok(rows)
    }

    /// Makes room for more complete attempts. A row that was rebuilt from the state machine lacks the output if its
    /// attempt was retried. If `rows` has the same attempt with its output, this deletes the stored row.
    fn delete_attempts_without_output(&mut self, rows: &[Row]) -> Result<(), StoreError> {
        let output_column = ATTEMPTS.position("result");
        let with_output = rows.iter().filter(|row| row.cells[output_column] != Cell::Null);
        let tokens: Vec<u64> = with_output.map(|row| row.number("token")).collect();
        if !tokens.is_empty() {
            self.delete(ATTEMPTS, &format!("{} AND result IS NULL", one_of("token", &tokens)))?;
        }
        Ok(())
    }

    /// Lowers the log index of each reopening in `rows` that was recorded late, to at most that of its task's last
    /// result.
    ///
    /// A node that missed a reopening records it during its rebuild, with the rebuild's log index, and with the task's
    /// creation time as `reopened_at`. In this database, the task may have ended a second time before that index. The
    /// reopening would then seem to follow the second result, and would make it invalid. Such a late reopening is
    /// recognized by its `reopened_at`.
    fn backdate_late_reopenings(&self, rows: &mut [Row]) -> Result<(), StoreError> {
        let seqs = one_of("seq", &rows.iter().map(|row| row.number("seq")).collect::<Vec<_>>());
        let sql = format!(
            "SELECT seq, created_at, last FROM tasks JOIN (
                 SELECT seq, max(log_index) AS last FROM results WHERE {seqs} GROUP BY seq HAVING count(*) > 1) USING (seq)"
        );
        // For each task that has ended more than once: its creation time, and the log index of its last result.
        let read = |row: &duckdb::Row| Ok((row.get(0)?, (Cell::read(row, 1)?, row.get(2)?)));
        let ended_again: BTreeMap<u64, (Cell, u64)> = all(self.connection, &sql, read)?.into_iter().collect();
        for row in rows {
            if let Some((created_at, last_result_index)) = ended_again.get(&row.number("seq"))
                && row.cell("reopened_at") == created_at
            {
                row.cells[REOPENED.position("log_index")] =
                    Cell::Number(row.number("log_index").min(*last_result_index));
            }
        }
        Ok(())
    }

    /// Deletes the rows that meet `condition`, and returns their number.
    pub(super) fn delete(&mut self, table: &Table, condition: &str) -> Result<u64, StoreError> {
        let from_where = format!("FROM {} WHERE {condition}", table.name);
        if number(self.connection, &format!("SELECT count(text_first) {from_where}"))? > 0 {
            let sql = format!(
                "DELETE FROM texts WHERE piece IN (SELECT text_first + unnest(range(text_pieces))::UBIGINT {from_where})"
            );
            self.connection.execute(&sql, []).tried("delete texts")?;
        }
        let deleted =
            self.connection.execute(&format!("DELETE {from_where}"), []).tried("delete rows")? as u64;
        self.row_counts
            .entry(table.name.to_owned())
            .and_modify(|count| *count = count.saturating_sub(deleted));
        Ok(deleted)
    }
}

/// Serializes a row's identity cells, so that they can be hashed and compared.
fn identity_bytes<'a>(cells: impl Iterator<Item = &'a Cell<'a>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for cell in cells {
        // Writing to a vector can't fail.
        let _ = postcard::to_extend(cell, &mut bytes);
    }
    bytes
}

/// An SQL condition that is true where `column` has one of these numbers or times. It may be true for other values too.
fn covering_condition<'a>(column: &str, values: impl Iterator<Item = &'a Cell<'a>> + Clone) -> String {
    let times = values.clone().filter_map(|cell| if let Cell::Time(time) = cell { Some(time) } else { None });
    if let Some((first, last)) = times.clone().min().zip(times.max()) {
        return format!("{column} BETWEEN make_timestamp({first}) AND make_timestamp({last})");
    }
    let mut numbers: Vec<u64> = values.map(Cell::number).collect();
    numbers.sort_unstable();
    numbers.dedup();
    among(column, &numbers)
}
