//! The table `texts`, which stores the rows' frames (their compressed long texts). Each frame is split into *pieces*,
//! which are numbered in the order in which they are written.

use super::StoreError;
use super::error::StoreContext;
use super::row::Frame;
use super::select::among;
use duckdb::{Appender, Connection, params};

pub(super) const CREATE_SQL: &str =
    "CREATE TABLE texts (piece UBIGINT NOT NULL, bytes BLOB NOT NULL USING COMPRESSION uncompressed);";

/// The size of a piece. It must be below 4,096 bytes, so that DuckDB stores the piece inside a block that it can evict
/// from memory. It is only half of that, because DuckDB reads 2,048 pieces to get one, and damage loses all of them.
const PIECE_BYTES: usize = 2000;
/// Pieces whose numbers differ by at most this are read by one query, since DuckDB scans this many rows at a time.
const VECTOR_ROWS: u64 = 2048;

/// Where a row's frame is.
#[derive(Debug, Clone, Copy)]
pub(super) struct TextPlace {
    /// The number of the frame's first piece.
    pub(super) first: u64,
    /// How many pieces the frame has.
    pub(super) pieces: u32,
    pub(super) unpacked_bytes: u32,
}

impl TextPlace {
    /// Reads the three columns that begin at position `at`.
    pub(super) fn read(row: &duckdb::Row, at: usize) -> duckdb::Result<Option<TextPlace>> {
        let Some(first) = row.get(at)? else { return Ok(None) };
        Ok(Some(TextPlace { first, pieces: row.get(at + 1)?, unpacked_bytes: row.get(at + 2)? }))
    }

    fn piece_numbers(&self) -> std::ops::Range<u64> {
        self.first..self.first + u64::from(self.pieces)
    }
}

/// Appends a frame, beginning with the piece number `first`.
pub(super) fn append(out: &mut Appender, first: u64, frame: &Frame) -> duckdb::Result<TextPlace> {
    let pieces = frame.bytes.chunks(PIECE_BYTES);
    let place = TextPlace { first, pieces: pieces.len() as u32, unpacked_bytes: frame.unpacked_bytes };
    (first..).zip(pieces).try_for_each(|(number, piece)| out.append_row(params![number, piece]))?;
    Ok(place)
}

/// The frames at these places, in the same order.
pub(super) fn frames(connection: &Connection, places: &[TextPlace]) -> Result<Vec<Frame>, StoreError> {
    let mut wanted: Vec<u64> = places.iter().flat_map(TextPlace::piece_numbers).collect();
    wanted.sort_unstable();

    // `pieces[i]` gets the bytes of the piece with the number `wanted[i]`. A query may also return pieces in between.
    let mut pieces: Vec<Vec<u8>> = vec![Vec::new(); wanted.len()];
    for nearby_numbers in wanted.chunk_by(|a, b| b - a <= VECTOR_ROWS) {
        let mut read = || {
            let sql = format!("SELECT piece, bytes FROM texts WHERE {}", among("piece", nearby_numbers));
            let mut statement = connection.prepare(&sql)?;
            let mut rows = statement.query([])?;
            while let Some(row) = rows.next()? {
                if let Ok(at) = wanted.binary_search(&row.get(0)?) {
                    pieces[at] = row.get(1)?;
                }
            }
            Ok(())
        };
        read().tried("read texts")?;
    }

    // A frame's pieces have consecutive numbers, so they are adjacent in `pieces`. A piece that is still empty was not
    // found in the table.
    let join = |place: &TextPlace| {
        let at = wanted.partition_point(|piece| *piece < place.first);
        let bytes = match &mut pieces[at..at + place.pieces as usize] {
            of_frame if of_frame.iter().any(Vec::is_empty) => {
                return Err(StoreError::BadText {
                    why: format!("a piece from {} on is missing", place.first),
                });
            }
            [only] => std::mem::take(only),
            several => several.concat(),
        };
        Ok(Frame { bytes, unpacked_bytes: place.unpacked_bytes })
    };
    places.iter().map(join).collect()
}
