//! Reads a *source*: a database of this program other than the store's own. It is either from an earlier software
//! version, or was moved into quarantine and may be damaged.
//!
//! A *step* is a group of rows that fits into memory at one time; see [`super::row`].
//!
//! Invariant: the source's rows are never changed. Only the rows close to damage are skipped, and they are counted.

use super::error::StoreContext;
use super::files::{wal_path, with_suffix};
use super::row::{ROW_BYTES, Row, STEP_BYTES, bytes_of, steps};
use super::schema::{self, Access, SCHEMA_VERSION};
use super::select::{KeyBounds, all, cells, each_packed, number, numbers};
use super::table::{RUNS, TASKS, TESTS, Table, Type};
use super::{StoreError, StoreOptions};
use duckdb::Connection;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// If a range of at most this many rows can't be read, it is skipped instead of being split further.
const SMALLEST_READ: u64 = 16;

/// Takes one step of rows.
pub(super) type Sink<'a> = &'a mut dyn FnMut(Vec<Row<'static>>) -> Result<(), StoreError>;

/// An open source, with the count of the rows that could not be read so far.
pub(super) struct Source {
    path: PathBuf,
    options: StoreOptions,
    /// A connection whose open transaction has an index on this table's key; see [`Source::read_by_key`].
    indexed: Option<(&'static Table, Connection)>,
    connection: Connection,
    /// The access with which `connection` was opened.
    access: Access,
    /// The source's schema version.
    version: u32,
    /// The range of keys in the rows that are being read, which speeds up the queries.
    bounds: KeyBounds,
    /// The index of the last log entry that the source holds, or 0 if that is unknown.
    pub(super) applied_index: u64,
    /// Rows that were skipped because of damage.
    pub(super) unreadable_rows: u64,
}

impl Source {
    pub(super) fn open(path: &Path, options: &StoreOptions) -> Result<Source, StoreError> {
        // DuckDB reports a missing file like a damaged one.
        std::fs::File::open(path).map_err(|error| StoreError::io("open", path, error))?;
        let (connection, unreadable_rows) = connect(path, options, Access::Read)?;

        // Without a readable table `meta`, the version is inferred: only the current schema has `texts`. A database
        // without that table is read as schema 2.
        let (version, applied_index) = match schema::read_meta(&connection) {
            Ok(Some((_, version, applied_index))) => (version, applied_index),
            Err(error) if !error.is_damage() => return Err(error),
            Ok(None) | Err(_) => {
                let has_texts = connection.prepare("FROM texts LIMIT 0").is_ok();
                (if has_texts { SCHEMA_VERSION } else { 2 }, 0)
            }
        };
        if version > SCHEMA_VERSION {
            return Err(StoreError::SchemaVersion {
                path: path.to_owned(),
                found: version,
                known: SCHEMA_VERSION,
            });
        }

        Ok(Source {
            path: path.to_owned(),
            options: options.clone(),
            indexed: None,
            connection,
            access: Access::Read,
            version,
            bounds: KeyBounds::default(),
            applied_index,
            unreadable_rows,
        })
    }

    /// The row id after the table's last row. For a missing or damaged table, returns 0 and counts one unreadable row.
    /// Schema 1 never had the tables `tests` and `runs`, so their absence there is not counted.
    pub(super) fn end_of(&mut self, table: &Table) -> Result<u64, StoreError> {
        if self.version == 1 && [TESTS, RUNS].contains(&table) {
            return Ok(0);
        }
        if !schema::has_table(&self.connection, table.name)? {
            self.unreadable_rows += 1;
            return Ok(0);
        }

        number(&self.connection, &format!("SELECT max(rowid) + 1 FROM {}", table.name)).or_else(|error| {
            self.recover_from_damage(error)?;
            self.unreadable_rows += 1;
            Ok(0)
        })
    }

    /// Passes on the rows with these ids, as far as they can be read.
    pub(super) fn read(
        &mut self,
        table: &'static Table,
        ids: Range<u64>,
        sink: Sink,
    ) -> Result<(), StoreError> {
        self.bounds.cover(&self.connection, table, &ids).or_else(|error| self.recover_from_damage(error))?;
        match self.split_into_steps(table, &ids) {
            Ok(id_ranges) => id_ranges.into_iter().try_for_each(|step| match self.scan(table, &step) {
                Ok(rows) => sink(rows),
                Err(error) => self.read_after_failure(error, table, step, sink),
            }),
            Err(error) => self.read_after_failure(error, table, ids, sink),
        }
    }

    /// Reads the rows `ids` in another way, after scanning them has failed with `error`.
    fn read_after_failure(
        &mut self,
        error: StoreError,
        table: &'static Table,
        ids: Range<u64>,
        sink: Sink,
    ) -> Result<(), StoreError> {
        // The old schemas keep long texts in their cells, so a scan may not fit into memory. Lookups by key need less.
        if error.is_out_of_memory() && self.version < SCHEMA_VERSION {
            return self.read_by_key(table, &ids, sink);
        }

        // Halve the range until the damage is confined to a few rows, and give up only those.
        self.recover_from_damage(error)?;
        if ids.end - ids.start <= SMALLEST_READ {
            self.unreadable_rows += ids.end - ids.start;
            return Ok(());
        }
        let middle = ids.start.midpoint(ids.end);
        self.read(table, ids.start..middle, sink)?;
        self.read(table, middle..ids.end, sink)
    }

    /// Returns `error` unless it reports damage. After damage, prepares to read on: some damage makes DuckDB's instance
    /// unusable, and the file is then opened again.
    fn recover_from_damage(&mut self, error: StoreError) -> Result<(), StoreError> {
        if !error.is_damage() {
            return Err(error);
        }
        if self.connection.execute_batch("FROM meta LIMIT 0").is_err() {
            self.reconnect(Access::Read)?;
        }
        Ok(())
    }

    fn reconnect(&mut self, access: Access) -> Result<(), StoreError> {
        self.indexed = None;
        self.access = access;
        // Replacing the connection closes the file, before it is opened again.
        self.connection = Connection::open_in_memory().tried("close a database")?;
        let (connection, _) = connect(&self.path, &self.options, access)?;
        self.connection = connection;
        Ok(())
    }

    /// Splits row ids into steps by the size of their rows.
    fn split_into_steps(&self, table: &Table, ids: &Range<u64>) -> Result<Vec<Range<u64>>, StoreError> {
        let texts = table.columns.iter().filter(|(_, kind)| *kind == Type::Text);
        let mut text_sizes: String =
            texts.map(|(name, _)| format!(" + coalesce(strlen({name}), 0)")).collect();
        if self.version == SCHEMA_VERSION {
            text_sizes += " + coalesce(text_bytes, 0)";
        }
        let sql = format!(
            "SELECT rowid, {ROW_BYTES}{text_sizes} FROM {} WHERE {} ORDER BY rowid",
            table.name,
            self.bounds.within(ids)
        );
        let sizes: Vec<(u64, u64)> = all(&self.connection, &sql, |row| row.try_into())?;

        let mut id_ranges = Vec::new();
        for step in steps(&sizes, |(_, bytes)| *bytes) {
            let (first_id, _) = step[0];
            let (last_id, _) = step[step.len() - 1];
            id_ranges.push(first_id..last_id + 1);
        }
        Ok(id_ranges)
    }

    /// Reads the rows `ids` with one scan of the table.
    fn scan(&self, table: &'static Table, ids: &Range<u64>) -> Result<Vec<Row<'static>>, StoreError> {
        if self.version < SCHEMA_VERSION {
            return self.old_schema_rows(&self.connection, table, &self.bounds.within(ids));
        }
        let mut rows = Vec::new();
        each_packed(&self.connection, table, &self.bounds.within(ids), |row| {
            // A damaged text must not get into the new file.
            row.frame.iter().try_for_each(|frame| frame.unpack().map(drop))?;
            rows.push(row);
            Ok(())
        })?;
        Ok(rows)
    }

    /// Rows of schema 1 or 2, which have their texts in their cells.
    fn old_schema_rows(
        &self,
        connection: &Connection,
        table: &'static Table,
        condition: &str,
    ) -> Result<Vec<Row<'static>>, StoreError> {
        // In schema 1, tasks lack their last column, `run`, which is read as 0.
        let columns = if self.version == 1 && table == TASKS { "*, 0".into() } else { table.column_list() };
        let sql = format!("SELECT {columns} FROM {} WHERE {condition}", table.name);
        all(connection, &sql, |row| Ok(Row::new(table, cells(row, table.columns.len())?)))
    }

    /// Reads rows of schema 1 or 2 one key at a time, to save memory. A scan loads the texts of 2,048 rows whatever its
    /// filter is, and only a lookup in an index loads a single row. The index is made in a transaction that is never
    /// committed.
    fn read_by_key(&mut self, table: &'static Table, ids: &Range<u64>, sink: Sink) -> Result<(), StoreError> {
        let Table { name, key, .. } = *table;
        let sql =
            format!("SELECT DISTINCT {key} FROM {name} WHERE {} ORDER BY {key}", self.bounds.within(ids));

        let mut rows = Vec::new();
        let mut bytes = 0;
        for value in numbers(&self.connection, &sql)? {
            let indexed = self.take_indexed_connection(table)?;
            match self.old_schema_rows(&indexed, table, &format!("{key} = {value}")) {
                Ok(found) => {
                    self.indexed = Some((table, indexed));
                    bytes += found.iter().map(|row| bytes_of(&row.cells)).sum::<u64>();
                    rows.extend(found);
                }
                Err(error) => {
                    drop(indexed);
                    self.recover_from_damage(error)?;
                    self.unreadable_rows += 1;
                }
            }

            if bytes >= STEP_BYTES {
                sink(std::mem::take(&mut rows))?;
                bytes = 0;
            }
        }
        sink(rows)
    }

    /// Takes the connection out of `self.indexed` if its index is on `table`. Otherwise opens a connection, and creates
    /// an index on the table's key in it.
    fn take_indexed_connection(&mut self, table: &'static Table) -> Result<Connection, StoreError> {
        let reusable = self.indexed.take().filter(|(indexed_table, _)| *indexed_table == table);
        if let Some((_, connection)) = reusable {
            return Ok(connection);
        }

        if self.access != Access::Index {
            self.reconnect(Access::Index)?;
        }
        let connection = schema::another_connection(&self.connection)?;
        let Table { name, key, .. } = *table;
        let sql = format!("SET index_scan_max_count = 1000000; BEGIN; CREATE INDEX by_key ON {name} ({key})");
        connection.execute_batch(&sql).tried("index the rows")?;
        Ok(connection)
    }
}

/// Opens the file, and returns the connection and the number of unreadable rows. If the write-ahead log is damaged, the
/// file is opened through a hard link with another name, so that DuckDB does not find the log. The skipped log counts
/// as one unreadable row.
fn connect(path: &Path, options: &StoreOptions, access: Access) -> Result<(Connection, u64), StoreError> {
    // A source is this program's database, so damage is reported as corruption and not as a foreign file.
    let is_ours = true;
    match schema::connect(path, options, access, is_ours) {
        Err(error) if error.is_damage() && wal_path(path).exists() => {}
        opened => return Ok((opened?, 0)),
    }

    let link = with_suffix(path, ".alone");
    let _ = std::fs::remove_file(&link);
    std::fs::hard_link(path, &link).map_err(|error| StoreError::io("create", &link, error))?;
    let opened = schema::connect(&link, options, access, is_ours);
    let _ = std::fs::remove_file(&link);
    Ok((opened?, 1))
}
