//! Writes and reads Parquet files row by row, with memory that does not depend on their size.
//!
//! Parquet stores rows in *row groups*, and each group column by column. A column holds only the values that are not
//! null. Beside them it has a *definition level* for each row, which is 1 for a value and 0 for null.

use super::StoreError;
use super::row::{Cell, Row, STEP_BYTES, bytes_of};
use super::table::{Column, TASKS, Table, Type};
use parquet::basic::{Compression, ZstdLevel};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{ByteArray, DataType};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The bytes of rows in one row group.
const GROUP_BYTES: u64 = 2 * STEP_BYTES;
/// The largest uncompressed size of a row group that [`read()`] accepts. Version 0.1.1 wrote groups of up to half this
/// size.
const MAX_GROUP_BYTES: u64 = 1 << 30;

/// Collects rows in memory, and writes them to a file one row group at a time.
pub(super) struct ParquetWriter {
    path: PathBuf,
    file: SerializedFileWriter<File>,
    /// The cells of the next row group, by column.
    columns: Vec<Vec<Cell<'static>>>,
    /// The approximate size of the cells in `columns`.
    buffered_bytes: u64,
    /// How many rows were pushed since the file was created.
    rows: u64,
}

impl ParquetWriter {
    pub(super) fn create(path: &Path, columns: &[Column]) -> Result<Self, StoreError> {
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_dictionary_enabled(false)
            .set_statistics_enabled(EnabledStatistics::None)
            .set_offset_index_disabled(true);

        let mut fields = String::new();
        for (name, kind) in columns {
            let (physical, logical) = match kind {
                Type::U8 => ("INT32", "(INTEGER(8,false))"),
                Type::U32 => ("INT32", "(INTEGER(32,false))"),
                Type::U64 => ("INT64", "(INTEGER(64,false))"),
                Type::Double => ("DOUBLE", ""),
                Type::Bool => ("BOOLEAN", ""),
                Type::Time => ("INT64", "(TIMESTAMP(MICROS,false))"),
                Type::Name | Type::Text => ("BYTE_ARRAY", "(STRING)"),
            };
            fields += &format!("OPTIONAL {physical} {name} {logical}; ");
            if *kind == Type::Time {
                properties =
                    properties.set_column_statistics_enabled((*name).into(), EnabledStatistics::Chunk);
            }
        }

        let file = File::create(path).map_err(|error| StoreError::io("create", path, error))?;
        let file = parse_message_type(&format!("message history {{ {fields} }}"))
            .and_then(|schema| {
                SerializedFileWriter::new(file, Arc::new(schema), Arc::new(properties.build()))
            })
            .map_err(|error| store_error("write", path, error))?;
        Ok(ParquetWriter {
            path: path.to_owned(),
            file,
            columns: vec![Vec::new(); columns.len()],
            buffered_bytes: 0,
            rows: 0,
        })
    }

    /// Adds one row, and writes the row group if it is full.
    pub(super) fn push(&mut self, cells: Vec<Cell<'static>>) -> Result<(), StoreError> {
        self.buffered_bytes += bytes_of(&cells);
        self.rows += 1;
        self.columns.iter_mut().zip(cells).for_each(|(column, cell)| column.push(cell));
        if self.buffered_bytes < GROUP_BYTES {
            return Ok(());
        }
        self.write_group().map_err(|error| store_error("write", &self.path, error))
    }

    /// Completes the file, and returns the number of its rows.
    pub(super) fn finish(mut self) -> Result<u64, StoreError> {
        let finished = self.write_group().and_then(|()| self.file.finish());
        finished.map(|_| self.rows).map_err(|error| store_error("write", &self.path, error))
    }

    /// Writes the buffered rows as one row group, if there are any.
    fn write_group(&mut self) -> Result<(), ParquetError> {
        if self.buffered_bytes == 0 {
            return Ok(());
        }
        self.buffered_bytes = 0;

        let mut group = self.file.next_row_group()?;
        for cells in &mut self.columns {
            let Some(mut column) = group.next_column()? else { break };
            write_column(column.untyped(), cells)?;
            column.close()?;
        }
        group.close().map(drop)
    }
}

/// Writes the cells, and leaves the vector empty.
fn write_column(writer: &mut ColumnWriter, cells: &mut Vec<Cell>) -> Result<usize, ParquetError> {
    let levels: Vec<i16> = cells.iter().map(|cell| i16::from(!matches!(cell, Cell::Null))).collect();
    // A cell of another type is left out, and the writer then refuses the column.
    macro_rules! write {
        ($writer:ident, $($cell:pat => $value:expr),+) => {{
            let values = cells.drain(..).filter_map(|cell| match cell { $($cell => Some($value),)+ _ => None });
            $writer.write_batch(&values.collect::<Vec<_>>(), Some(&levels), None)
        }};
    }
    match writer {
        ColumnWriter::BoolColumnWriter(writer) => write!(writer, Cell::Bool(value) => value),
        ColumnWriter::Int32ColumnWriter(writer) => write!(writer, Cell::Number(number) => number as i32),
        ColumnWriter::Int64ColumnWriter(writer) => {
            write!(writer, Cell::Number(number) => number as i64, Cell::Time(micros) => micros)
        }
        ColumnWriter::DoubleColumnWriter(writer) => write!(writer, Cell::Double(value) => value),
        ColumnWriter::ByteArrayColumnWriter(writer) => {
            write!(writer, Cell::Text(text) => ByteArray::from(text.into_owned().into_bytes()))
        }
        _ => Err(ParquetError::General("a column has an unexpected type".into())),
    }
}

/// Reads a file that has the columns of `table`, and passes its rows to `take`, about [`STEP_BYTES`] at a time.
pub(super) fn read(
    path: &Path,
    table: &'static Table,
    mut take: impl FnMut(Vec<Row<'static>>) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let failed = |error| store_error("read", path, error);
    let file = File::open(path).map_err(|error| StoreError::io("open", path, error))?;
    let file = SerializedFileReader::new(file).map_err(failed)?;

    let found = file.metadata().file_metadata().schema_descr().columns();
    // In a backup of schema 1, tasks lack their last column, `run`.
    let lacks_run = table == TASKS && found.len() + 1 == table.columns.len();
    let expected = &table.columns[..table.columns.len() - usize::from(lacks_run)];
    if !found.iter().map(|column| column.name()).eq(expected.iter().map(|(name, _)| *name)) {
        return Err(failed(ParquetError::General(format!("its columns are not those of `{}`", table.name))));
    }

    let mut rows = Vec::new();
    let mut bytes = 0;
    for number in 0..file.num_row_groups() {
        let group = file.get_row_group(number).map_err(failed)?;
        let group_bytes = group.metadata().total_byte_size().unsigned_abs();
        if group_bytes > MAX_GROUP_BYTES {
            return Err(StoreError::TooLarge { table: table.name, bytes: group_bytes });
        }

        // A text that was read ahead keeps its whole Parquet page in memory. A large group may have large pages, so
        // read only a few cells ahead there.
        let read_ahead = if group_bytes > 2 * GROUP_BYTES { 4 } else { 1024 };
        let columns = expected
            .iter()
            .enumerate()
            .map(|(at, (_, kind))| cell_reader(group.get_column_reader(at)?, *kind, read_ahead));
        let mut columns: Vec<CellReader> = columns.collect::<Result<_, _>>().map_err(failed)?;

        for _ in 0..group.metadata().num_rows() {
            let mut cells = Vec::with_capacity(table.columns.len());
            for next_cell in &mut columns {
                cells.push(next_cell().map_err(failed)?);
            }
            if lacks_run {
                cells.push(Cell::Number(0));
            }

            bytes += bytes_of(&cells);
            rows.push(Row::new(table, cells));
            if bytes >= STEP_BYTES {
                take(std::mem::take(&mut rows))?;
                bytes = 0;
            }
        }
    }
    take(rows)
}

/// Gives the next cell of a column.
type CellReader = Box<dyn FnMut() -> Result<Cell<'static>, ParquetError>>;

/// Creates the reader of a column's cells. Fails if the column's type in the file does not match `kind`.
fn cell_reader(reader: ColumnReader, kind: Type, read_ahead: usize) -> Result<CellReader, ParquetError> {
    use ColumnReader::*;
    Ok(match (reader, kind) {
        (BoolColumnReader(reader), Type::Bool) => buffered(reader, read_ahead, |value| Ok(Cell::Bool(value))),
        (Int32ColumnReader(reader), Type::U8 | Type::U32) => {
            buffered(reader, read_ahead, |number| Ok(Cell::Number((number as u32).into())))
        }
        (Int64ColumnReader(reader), Type::U64) => {
            buffered(reader, read_ahead, |number| Ok(Cell::Number(number as u64)))
        }
        (Int64ColumnReader(reader), Type::Time) => {
            buffered(reader, read_ahead, |micros| Ok(Cell::Time(micros)))
        }
        (DoubleColumnReader(reader), Type::Double) => {
            buffered(reader, read_ahead, |value| Ok(Cell::Double(value)))
        }
        (ByteArrayColumnReader(reader), Type::Name | Type::Text) => {
            buffered(reader, read_ahead, |text| Ok(Cell::Text(text.as_utf8()?.to_owned().into())))
        }
        _ => return Err(ParquetError::General("a column has an unexpected type".into())),
    })
}

/// Returns the column's cells one at a time, while reading `read_ahead` of them at once from the file.
fn buffered<T: DataType>(
    mut reader: ColumnReaderImpl<T>,
    read_ahead: usize,
    convert: fn(T::T) -> Result<Cell<'static>, ParquetError>,
) -> CellReader {
    // Both buffers are kept in reverse, so that `pop` gives the next cell. A null has no entry in `values`.
    let mut levels = Vec::new();
    let mut values = Vec::new();
    Box::new(move || {
        if levels.is_empty() {
            let (records, ..) = reader.read_records(read_ahead, Some(&mut levels), None, &mut values)?;
            // If the file declares that a column has no nulls, it stores no levels for it. Every row then has a value.
            levels.resize(records, 1);
            levels.reverse();
            values.reverse();
        }
        if levels.pop() == Some(0) {
            return Ok(Cell::Null);
        }
        convert(values.pop().ok_or_else(|| ParquetError::EOF("a column ends early".into()))?)
    })
}

/// Converts a Parquet error. An error of the operating system, and any error while writing, becomes an I/O error. Any
/// other error means that the file's content is bad.
fn store_error(tried: &'static str, path: &Path, error: ParquetError) -> StoreError {
    if let ParquetError::External(cause) = &error
        && let Some(code) = cause.downcast_ref::<std::io::Error>().and_then(std::io::Error::raw_os_error)
    {
        return StoreError::io(tried, path, std::io::Error::from_raw_os_error(code));
    }
    if tried == "write" {
        return StoreError::io(tried, path, std::io::Error::other(error));
    }
    StoreError::BadFile { path: path.to_owned(), why: error.to_string() }
}
