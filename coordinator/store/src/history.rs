//! Exports and imports history, in two formats. Parquet is for backups, people and peers of earlier releases. *Packed*
//! rows, whose texts stay compressed, are for all other peers, which then need not compress the texts again.
//!
//! A table is exported in parts, so that a transfer needs little memory and can be resumed:
//! - A *slice* is one Parquet file. It has the rows of a range of log indexes.
//! - A *page* is one block of packed rows. It has the rows of a range of *keys*, which are the values of the column that
//!   [`Table::key`] names, such as task numbers.
//!
//! Every import adds only the rows that are missing, so it may be repeated.

use super::maintenance::Chore;
use super::parquet_file::{self, ParquetWriter};
use super::query::{self, Finished};
use super::row::{Cell, Frame, Row, steps};
use super::select::{last_that_fits, number, numbers};
use super::table::{Column, TABLES, Table, Type};
use super::{ResultFilter, Store, StoreError};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

/// The version of the Parquet columns.
const COLUMNS_VERSION: u32 = 2;
/// The most bytes of rows in one slice. A slice exceeds this only if a single log entry does.
const SLICE_BYTES: u64 = 32 << 20;
/// How many task numbers one query covers when finished tasks are listed.
const EXPORT_TASKS: usize = 8192;

/// The columns that [`Store::export_results`] writes. Each row joins a task's submission and its result.
#[rustfmt::skip]
const RESULT_COLUMNS: [Column; 18] = {
    use Type::*;
    [
        ("seq", U64), ("task_id", Name), ("type", Name), ("priority", U8), ("state", Name), ("config", Text),
        ("labels", Text), ("resources", Text), ("timeout_ms", U64), ("max_retries", U32), ("retry_backoff_ms", U64),
        ("attempt", U32), ("worker_id", Name), ("error", Text), ("result", Text), ("run", U64), ("created_at", Time),
        ("finished_at", Time),
    ]
};

/// Describes a slice that was exported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slice {
    /// The slice holds the rows up to and including this log index.
    pub upto: u64,
    /// Whether the table has rows for a further slice.
    pub more: bool,
    pub rows: u64,
}

/// A packed row on the wire. After its cells come its compressed texts and their unpacked size, if it has long texts.
type WireRow<'a> = (Vec<Cell<'static>>, Option<(&'a [u8], u32)>);

impl Store {
    /// The tables that hold history, and the version of their Parquet columns.
    pub fn tables() -> (&'static [&'static str], u32) {
        static NAMES: LazyLock<[&str; 8]> = LazyLock::new(|| TABLES.map(|table| table.name));
        (&*NAMES, COLUMNS_VERSION)
    }

    /// Writes the next slice of a table to the Parquet file `to`.
    ///
    /// The slice begins after the log index `after`. It ends when it is full, and at the log index `until` at the latest.
    /// It never splits a log entry, so the next slice can begin after [`Slice::upto`].
    pub fn export_slice(&self, table: &str, after: u64, until: u64, to: &Path) -> Result<Slice, StoreError> {
        let table = Table::named(table)?;
        let between = |after: u64, upto: u64| format!("log_index > {after} AND log_index <= {upto}");

        // Find the log index at which the slice ends, and whether any row follows it.
        let (slice_end, more) = self.on_own_connection(|connection| {
            let last = last_that_fits(connection, table, "log_index", &between(after, until), SLICE_BYTES)?;
            let slice_end = last.unwrap_or(after);
            let sql =
                format!("SELECT log_index FROM {} WHERE {} LIMIT 1", table.name, between(slice_end, until));
            Ok((slice_end, !numbers(connection, &sql)?.is_empty()))
        })?;

        // Copy the slice's rows one page at a time, so that they are never all in memory.
        let is_in_slice = between(after, slice_end);
        let mut file = ParquetWriter::create(to, table.columns)?;
        let mut copied_through_key = 0;
        while let Some((rows, last_key)) = self.next_rows(table, &is_in_slice, copied_through_key)? {
            rows.into_iter().try_for_each(|row| file.push(row.unpacked()?.cells))?;
            copied_through_key = last_key;
        }
        Ok(Slice { upto: slice_end, more, rows: file.finish()? })
    }

    /// Adds the rows of a Parquet file that the table lacks, and returns their number.
    ///
    /// The rows go to the writer thread in several groups. `limit` is how long the writer may take for each group.
    pub fn import(&self, table: &str, file: &Path, limit: Duration) -> Result<u64, StoreError> {
        let mut added = 0;
        parquet_file::read(file, Table::named(table)?, |rows| {
            self.add(rows, limit).map(|count| added += count)
        })?;
        Ok(added)
    }

    /// Encodes the first page of the rows that have these keys and a log index up to `until`. Returns the bytes and the
    /// page's last key, or `None` if there are no such rows.
    pub fn export_packed(
        &self,
        table: &str,
        keys: RangeInclusive<u64>,
        until: u64,
    ) -> Result<Option<(Vec<u8>, u64)>, StoreError> {
        let table = Table::named(table)?;
        let condition = format!("{} <= {} AND log_index <= {until}", table.key, keys.end());
        let Some((rows, last)) = self.next_rows(table, &condition, keys.start().saturating_sub(1))? else {
            return Ok(None);
        };

        let to_wire = |frame: Frame| (RawBytes(frame.bytes), frame.unpacked_bytes);
        let rows: Vec<_> = rows.into_iter().map(|row| (row.cells, row.frame.map(to_wire))).collect();
        let bytes = postcard::to_vec(&rows).map_err(|error| StoreError::Absent { why: error.to_string() })?;
        Ok(Some((bytes, last)))
    }

    /// Adds the rows of [`Store::export_packed`] that the table lacks, and returns their number.
    pub fn import_packed(&self, table: &str, bytes: &[u8], limit: Duration) -> Result<u64, StoreError> {
        let table = Table::named(table)?;
        let decoded = postcard::from_bytes::<Vec<WireRow>>(bytes);
        let wire_rows = decoded.map_err(|_| StoreError::BadRows { table: table.name })?;
        if wire_rows.iter().any(|(cells, _)| cells.len() != table.columns.len()) {
            return Err(StoreError::BadRows { table: table.name });
        }

        let from_wire =
            |(bytes, unpacked_bytes): (&[u8], u32)| Frame { bytes: bytes.to_vec(), unpacked_bytes };
        let rows =
            wire_rows.into_iter().map(|(cells, packed)| Row { table, cells, frame: packed.map(from_wire) });
        self.add(rows.collect(), limit)
    }

    /// Adds the `rows` that the database lacks; all must belong to one table. The texts are compressed on the calling
    /// thread, to keep the writer free.
    pub(super) fn add(&self, mut rows: Vec<Row<'static>>, limit: Duration) -> Result<u64, StoreError> {
        let Some(table) = rows.first().map(|row| row.table) else { return Ok(0) };
        rows.iter_mut().try_for_each(Row::pack)?;
        self.run_chore(Chore::Add { table, rows }, limit)
    }

    /// Writes every finished task that matches the filter to a Parquet file. Returns how many.
    pub fn export_results(&self, filter: &ResultFilter, to: &Path) -> Result<u64, StoreError> {
        let mut file = ParquetWriter::create(to, &RESULT_COLUMNS)?;
        self.each_finished(filter, |Finished { mut task, mut result }| {
            let cell = |(name, _): Column| match name {
                "type" => task.take("kind"),
                "state" | "attempt" | "worker_id" | "error" | "result" | "finished_at" => result.take(name),
                _ => task.take(name),
            };
            file.push(RESULT_COLUMNS.map(cell).into())
        })?;
        file.finish()
    }

    /// Passes on every finished task that matches the filter, in the order of submission.
    pub(super) fn each_finished(
        &self,
        filter: &ResultFilter,
        mut take: impl FnMut(Finished) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let query_seq = |aggregate: &str| {
            self.on_own_connection(|connection| {
                number(connection, &format!("SELECT {aggregate}(seq) FROM results"))
            })
        };
        let lowest_seq = query_seq("min")?;
        let highest_seq = query_seq("max")?;

        for first in (lowest_seq..=highest_seq).step_by(EXPORT_TASKS) {
            // List the matching tasks of this range with their sizes. The range is small, so the list needs no limit.
            let bounds = format!("AND r.seq >= {first} AND r.seq < {}", first + EXPORT_TASKS as u64);
            let no_limit = u32::MAX as usize;
            let sizes =
                self.on_own_connection(|connection| query::sizes(connection, filter, &bounds, no_limit))?;

            // Read the tasks themselves in steps that are small enough to be kept in memory.
            for step in steps(&sizes, |(_, bytes)| *bytes) {
                let seqs: Vec<u64> = step.iter().map(|(seq, _)| *seq).collect();
                let tasks = self.on_own_connection(|connection| query::read_finished(connection, &seqs))?;
                tasks.into_iter().try_for_each(&mut take)?;
            }
        }
        Ok(())
    }
}

/// Serializes as one block; a plain vector would go byte by byte.
struct RawBytes(Vec<u8>);

impl serde::Serialize for RawBytes {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}
