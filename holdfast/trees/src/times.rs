//! PURE. The modification times of a tree's files, by which tools such as `make` decide what to build.
//!
//! The times travel apart from the contents, so that a fresh checkout of the same commit has the same pieces. They form
//! one *table*, with a row for each piece and a cell for each of its items. The table is stored in further pieces at the
//! end of the [`Index`], where nodes serve them like any other, and workers of earlier releases overlook them.
//!
//! Invariant: no file of a copy is dated in the worker's future. What a task writes is thus newer than what was sent.

use crate::Files;
use crate::format::{FormatError, Index, PIECE_BYTES};
use crate::unpack::{Fetch, UnpackError};
use crate::walk::Stamp;
use pieces::PieceId;
use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const SECOND_NS: i64 = 1_000_000_000;
/// The clock that dates files lags behind the system's clock by less than this.
const FILE_CLOCK_LAG: Duration = Duration::from_millis(20);
/// An encoded cell, together with the length of its row, takes less than this.
const MAX_CELL_BYTES: u64 = 16;

/// The time of each item of a piece, in nanoseconds since 1970. Links and folders have none.
pub(crate) type Row = Vec<Option<i64>>;

/// A piece, with the times that its files get in a copy.
#[derive(Debug, Clone)]
pub struct DatedPiece {
    pub(crate) id: PieceId,
    /// Empty if the client is of an earlier release.
    pub(crate) times: Row,
}

/// Fetches the index and the times of a tree, and returns the pieces of each root. `now` is the worker's time.
pub fn dated_pieces(
    tree: PieceId,
    files: &Files,
    fetch: Fetch<'_>,
    now: SystemTime,
) -> Result<Vec<Vec<DatedPiece>>, UnpackError> {
    let index = fetch(tree).map_err(UnpackError::Fetch)?;
    let (pieces_by_root, table_pieces) = Index::split(&index, files.roots.len())?;

    // A large file has a cell in each of its pieces.
    let piece_count: usize = pieces_by_root.iter().map(Vec::len).sum();
    let declared = files.roots.iter().filter_map(|root| root.contents.as_ref());
    let max_cells = declared.map(|contents| contents.entries).fold(piece_count as u64, u64::saturating_add);
    let mut encoded = Vec::new();
    for id in table_pieces {
        encoded.extend(fetch(id).map_err(UnpackError::Fetch)?);
        if encoded.len() as u64 / MAX_CELL_BYTES > max_cells {
            return Err(UnpackError::LargerThanDeclared);
        }
    }

    let mut table = decode(&encoded)?;
    let latest = now.duration_since(UNIX_EPOCH + FILE_CLOCK_LAG).unwrap_or_default();
    move_out_of_future(&mut table, i64::try_from(latest.as_nanos()).unwrap_or(i64::MAX));

    let mut rows = table.into_iter();
    let mut with_times = |id| DatedPiece { id, times: rows.next().unwrap_or_default() };
    Ok(pieces_by_root.into_iter().map(|ids| ids.into_iter().map(&mut with_times).collect()).collect())
}

/// Returns the contents of the pieces that hold a table.
pub(crate) fn encode(mut table: Vec<Row>) -> Vec<Vec<u8>> {
    // Neighbouring files were mostly written together, so their differences are short and compress well.
    let mut previous = 0;
    for cell in table.iter_mut().flatten().flatten() {
        let time = *cell;
        *cell = time.wrapping_sub(previous);
        previous = time;
    }

    let encoded = postcard::to_vec(&table).expect("a vector takes every write");
    encoded.chunks(PIECE_BYTES as usize).map(<[u8]>::to_vec).collect()
}

fn decode(encoded: &[u8]) -> Result<Vec<Row>, FormatError> {
    if encoded.is_empty() {
        return Ok(Vec::new());
    }

    let mut table: Vec<Row> = postcard::from_bytes(encoded).map_err(|_| FormatError::Malformed)?;
    let mut previous = 0;
    for cell in table.iter_mut().flatten().flatten() {
        *cell = cell.wrapping_add(previous);
        previous = *cell;
    }
    Ok(table)
}

/// Moves the times after `latest` back, and as many earlier ones as it takes to keep the order of all.
fn move_out_of_future(table: &mut [Row], latest: i64) {
    let times = || table.iter().flatten().flatten().copied();
    let Some(newest) = times().max().filter(|newest| *newest > latest) else { return };

    // From the newest time down, gaps shrink until the times fit. A second remains, because some tools see no less.
    let mut moved = HashMap::new();
    let mut previous = newest;
    let mut ceiling = latest;
    for time in BTreeSet::from_iter(times()).into_iter().rev() {
        ceiling -= previous.saturating_sub(time).min(SECOND_NS);
        if time <= ceiling {
            break;
        }
        moved.insert(time, ceiling);
        previous = time;
    }

    for time in table.iter_mut().flatten().flatten() {
        *time = moved.get(time).copied().unwrap_or(*time);
    }
}

/// Returns a file's modification time as a table holds it.
pub(crate) fn modified_ns(stamp: &Stamp) -> i64 {
    let (seconds, nanoseconds) = stamp.modified;
    seconds.saturating_mul(SECOND_NS).saturating_add(nanoseconds)
}

pub(crate) fn system_time(time_ns: i64) -> SystemTime {
    let distance = Duration::from_nanos(time_ns.unsigned_abs());
    if time_ns < 0 { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn any_table() -> impl Strategy<Value = Vec<Row>> {
        let time = prop_oneof![any::<i64>(), -3..3_i64, -3 * SECOND_NS..3 * SECOND_NS];
        prop::collection::vec(prop::collection::vec(prop::option::of(time), 0..6), 0..4)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_table_is_decoded_whole_or_not_at_all(table in any_table(), noise: Vec<u8>) {
            let encoded = encode(table.clone()).concat();
            prop_assert_eq!(decode(&encoded), Ok(table));
            prop_assert!((1..encoded.len()).all(|length| decode(&encoded[..length]).is_err()));
            let _ = decode(&noise);
        }

        #[test]
        fn times_leave_the_future_in_their_order(mut table in any_table()) {
            let before = table.concat();
            move_out_of_future(&mut table, 0);
            let after = table.concat();

            for (old, new) in before.iter().zip(&after) {
                prop_assert!(*new <= Some(0));
                prop_assert!(*old > Some(-60 * SECOND_NS) || old == new);
                for (other_old, other_new) in before.iter().zip(&after) {
                    prop_assert_eq!(old.cmp(other_old), new.cmp(other_new));
                }
            }
        }
    }
}
