//! A row of any table, with its long texts either in their cells or packed into one zstd frame.
//!
//! DuckDB limits its work by rows, not by bytes, and can't spill a long string to disk. So a row is *packed* before it
//! is stored: its long texts move into a compressed *frame*, and their cells keep only a short stand-in. A *step* is
//! the group of rows that is in memory at one time.

use super::StoreError;
use super::table::{Table, Type};
use coordinator_core::machine::wall;
use duckdb::ToSql;
use duckdb::types::{TimeUnit, ToSqlOutput, ValueRef};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cell::RefCell;
use zstd::zstd_safe::{CCtx, CParameter, DCtx, compress_bound, get_error_name};

/// The longest text that stays in its cell.
const INLINE_BYTES: usize = 512;
/// The longest test name that stays in its cell. The limit is higher, because queries search and group by names.
pub(super) const INLINE_TEST_BYTES: usize = 2048;
/// The most bytes of text in one row, which is several times what the API accepts.
pub(super) const MAX_ROW_BYTES: usize = 32 << 20;
/// What a row is assumed to take in memory without its long texts.
pub(super) const ROW_BYTES: u64 = 640;
/// The bytes of rows that one step of a read, a copy or a write holds in memory.
pub(super) const STEP_BYTES: u64 = 8 << 20;

thread_local! {
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// The value of one column in one row.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Cell<'a> {
    #[default]
    Null,
    Number(u64),
    Double(f64),
    Bool(bool),
    /// Unix microseconds.
    Time(i64),
    Text(Cow<'a, str>),
}

impl Cell<'_> {
    /// Unix milliseconds, clamped to the years that both DuckDB and the API can represent.
    pub(super) fn millis(ms: i64) -> Self {
        Cell::Time(wall(ms).as_millisecond() * 1000)
    }

    /// Reads the column at position `at` of a query's row.
    pub(super) fn read(row: &duckdb::Row, at: usize) -> duckdb::Result<Cell<'static>> {
        Ok(match row.get_ref(at)? {
            ValueRef::Null => Cell::Null,
            ValueRef::UBigInt(number) => Cell::Number(number),
            ValueRef::UInt(number) => Cell::Number(number.into()),
            ValueRef::Double(value) => Cell::Double(value),
            ValueRef::Boolean(value) => Cell::Bool(value),
            ValueRef::Timestamp(unit, time) => Cell::Time(unit.to_micros(time)),
            text @ ValueRef::Text(_) => Cell::Text(text.as_str()?.to_owned().into()),
            _ => Cell::Number(row.get(at)?),
        })
    }

    /// The number, or 0 for null.
    pub(super) fn number(&self) -> u64 {
        if let Cell::Number(number) = self { *number } else { 0 }
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let Cell::Text(text) = self { Some(text) } else { None }
    }
}

impl ToSql for Cell<'_> {
    fn to_sql(&self) -> duckdb::Result<ToSqlOutput<'_>> {
        Ok(ToSqlOutput::Borrowed(match self {
            Cell::Null => ValueRef::Null,
            Cell::Number(number) => ValueRef::UBigInt(*number),
            Cell::Double(value) => ValueRef::Double(*value),
            Cell::Bool(value) => ValueRef::Boolean(*value),
            Cell::Time(micros) => ValueRef::Timestamp(TimeUnit::Microsecond, *micros),
            Cell::Text(text) => ValueRef::Text(text.as_bytes()),
        }))
    }
}

/// A row's long texts, compressed: a list of column positions, each with its text.
#[derive(Debug, Clone)]
pub(super) struct Frame {
    pub(super) bytes: Vec<u8>,
    pub(super) unpacked_bytes: u32,
}

impl Frame {
    /// Decompresses the frame, which verifies its checksum.
    pub(super) fn unpack(&self) -> Result<Vec<u8>, StoreError> {
        let mut plain = Vec::with_capacity(MAX_ROW_BYTES.min(self.unpacked_bytes as usize));
        let unpacked = DECOMPRESSOR.with_borrow_mut(|context| context.decompress(&mut plain, &self.bytes));
        unpacked.map_err(|code| StoreError::BadText { why: get_error_name(code).into() })?;
        Ok(plain)
    }
}

/// One row of `table`, packed or not.
#[derive(Debug, Clone)]
pub(super) struct Row<'a> {
    pub(super) table: &'static Table,
    /// One cell for each of the table's columns, in their order.
    pub(super) cells: Vec<Cell<'a>>,
    /// The long texts of a packed row. `None` if all texts are in their cells.
    pub(super) frame: Option<Frame>,
}

impl<'a> Row<'a> {
    pub(super) fn new(table: &'static Table, cells: Vec<Cell<'a>>) -> Self {
        Row { table, cells, frame: None }
    }

    /// Moves the long texts into a frame, unless the row has one.
    pub(super) fn pack(&mut self) -> Result<(), StoreError> {
        if self.frame.is_some() {
            return Ok(());
        }

        let mut long_texts = Vec::new();
        for (at, (cell, (name, kind))) in self.cells.iter_mut().zip(self.table.columns).enumerate() {
            let (Cell::Text(text), Type::Text) = (cell, kind) else { continue };
            let inline_bytes = if *name == "test" { INLINE_TEST_BYTES } else { INLINE_BYTES };
            if text.len() > inline_bytes {
                let short_text = stand_in(name, text);
                let long_text = std::mem::replace(text, short_text.into());
                long_texts.push((at, long_text));
            }
        }
        if long_texts.is_empty() {
            return Ok(());
        }

        let failed = |why: &str| StoreError::Absent { why: format!("a text can't be compressed: {why}") };
        let plain = postcard::to_vec(&long_texts).map_err(|error| failed(&error.to_string()))?;
        if plain.len() > MAX_ROW_BYTES {
            return Err(StoreError::TooLarge { table: self.table.name, bytes: plain.len() as u64 });
        }

        let mut bytes = Vec::with_capacity(compress_bound(plain.len()));
        let packed = COMPRESSOR.with_borrow_mut(|context| {
            context.set_parameter(CParameter::CompressionLevel(1))?;
            context.set_parameter(CParameter::ChecksumFlag(true))?;
            context.compress2(&mut bytes, &plain)
        });
        packed.map_err(|code| failed(get_error_name(code)))?;
        self.frame = Some(Frame { bytes, unpacked_bytes: plain.len() as u32 });
        Ok(())
    }

    /// Puts the long texts back into their cells.
    pub(super) fn unpacked(mut self) -> Result<Self, StoreError> {
        let Some(frame) = self.frame.take() else { return Ok(self) };
        let bad = |why: String| StoreError::BadText { why };
        let long_texts: Vec<(usize, String)> =
            postcard::from_bytes(&frame.unpack()?).map_err(|error| bad(error.to_string()))?;
        for (at, text) in long_texts {
            let cell = self.cells.get_mut(at).ok_or_else(|| bad(format!("there is no column {at}")))?;
            *cell = Cell::Text(text.into());
        }
        Ok(self)
    }

    pub(super) fn cell(&self, column: &str) -> &Cell<'a> {
        &self.cells[self.table.position(column)]
    }

    /// Takes a cell out, and leaves null.
    pub(super) fn take(&mut self, column: &str) -> Cell<'a> {
        std::mem::take(&mut self.cells[self.table.position(column)])
    }

    pub(super) fn take_text(&mut self, column: &str) -> Option<String> {
        if let Cell::Text(text) = self.take(column) { Some(text.into_owned()) } else { None }
    }

    pub(super) fn number(&self, column: &str) -> u64 {
        self.cell(column).number()
    }

    /// The text, which is empty for null.
    pub(super) fn text(&self, column: &str) -> &str {
        self.cell(column).text().unwrap_or_default()
    }

    pub(super) fn time(&self, column: &str) -> Option<Timestamp> {
        if let Cell::Time(micros) = self.cell(column) { Some(wall(micros / 1000)) } else { None }
    }
}

/// Roughly the memory that these cells of one row take.
pub(super) fn bytes_of(cells: &[Cell]) -> u64 {
    ROW_BYTES + cells.iter().filter_map(Cell::text).map(|text| text.len() as u64).sum::<u64>()
}

/// The short text that replaces a long text in its cell. It keeps only what queries search: the beginning of a test's
/// name, or the name in a run's record.
fn stand_in(column: &str, text: &str) -> String {
    #[derive(Serialize, Deserialize)]
    struct Named {
        name: String,
    }
    #[derive(Serialize, Deserialize)]
    struct Record {
        spec: Named,
    }

    match column {
        "test" => stored_test_name(text),
        // Parsing into `Record` drops every field but the run's name.
        "record" => serde_json::from_str::<Record>(text)
            .and_then(|run| serde_json::to_string(&run))
            .unwrap_or_default(),
        _ => String::new(),
    }
}

/// A test's name as it is stored in its cell. A long name is truncated, and a hash of the full name is appended, so
/// that different tests keep different names.
pub(super) fn stored_test_name(name: &str) -> String {
    if name.len() <= INLINE_TEST_BYTES {
        return name.to_owned();
    }

    // The hash's 32 hex digits become the control characters 0x10 to 0x1f, so that no search by name matches them.
    let hash = xxhash_rust::xxh3::xxh3_128(name.as_bytes());
    let digits = (0..32).map(|at| char::from(0x10 | ((hash >> (4 * at)) as u8 & 0xf)));
    name[..name.ceil_char_boundary(INLINE_TEST_BYTES)].chars().chain(digits).collect()
}

/// Splits items into steps of at most [`STEP_BYTES`]. An item that is larger is a step by itself.
pub(super) fn steps<T>(mut items: &[T], bytes: impl Fn(&T) -> u64) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let mut sum = 0;
        let fitting = items.iter().take_while(|item| {
            sum += bytes(item);
            sum <= STEP_BYTES
        });
        items.split_off(..fitting.count().max(1))
    })
}
