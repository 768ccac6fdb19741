//! Two checks of the database's content.
//!
//! [`Store::prints`] lets a caller compare the database with the state machine. A task's *fingerprint* (or *print*) is
//! a hash of its submission and, once the task has ended, a hash of its result. Attempts are not compared, because the
//! state machine keeps only the latest attempts.
//!
//! [`Store::verify`] reads the whole database, to find damage. It works in *passes*, each of which reads some rows of one
//! table in one transaction. A row's long texts are stored apart from the row, compressed. A pass unpacks them in
//! *steps*, each of which is small enough to be kept in memory.

use super::effects::{self, Placed};
use super::query::VALID;
use super::row::{Row, steps};
use super::select::{KeyBounds, all, each_packed, number, one_of};
use super::table::{RESULTS, TABLES, TASKS, TEXT_COLUMNS, Table};
use super::texts::{self, TextPlace};
use super::{Store, StoreError};
use coordinator_core::machine::Effect;
use duckdb::Connection;
use std::collections::BTreeMap;

/// The most rows that one pass of [`Store::verify`] reads.
const ROWS_PER_PASS: u64 = 32_768;
/// The most steps in one pass. If the texts of its rows need more, the pass reads fewer rows.
const STEPS_PER_PASS: usize = 8;

/// The hashes of a task's submission and of its result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TaskFingerprint {
    /// The hash of the task's submission.
    pub spec: u128,
    /// The hash of the task's result, if the task has ended.
    pub result: Option<u128>,
}

/// The fingerprints of the tasks that these effects describe, by task number.
pub fn prints_of(effects: &[Effect]) -> BTreeMap<u64, TaskFingerprint> {
    // A row needs a log index and a place in that entry. Neither is hashed, so zeros will do.
    let placed: Vec<Placed> = effects.iter().map(|effect| (0, 0, effect)).collect();

    let mut prints = BTreeMap::new();
    for row in effects::rows(TASKS, &placed).chain(effects::rows(RESULTS, &placed)) {
        add_row(&mut prints, &row);
    }
    prints
}

/// Hashes a row of `tasks` or `results` into the fingerprint of its task.
fn add_row(prints: &mut BTreeMap<u64, TaskFingerprint>, row: &Row) {
    // Skip the columns before `seq`. They hold the row's position in the log, which the state machine does not keep.
    let content = postcard::to_vec(&row.cells[row.table.position("seq")..]).unwrap_or_default();
    let hash = xxhash_rust::xxh3::xxh3_128(&content);
    let print = prints.entry(row.number("seq")).or_default();
    if row.table == TASKS { print.spec = hash } else { print.result = Some(hash) }
}

impl Store {
    /// The fingerprints of the tasks with these numbers, computed from the database's rows.
    pub fn prints(
        &self,
        seqs: impl IntoIterator<Item = u64>,
    ) -> Result<BTreeMap<u64, TaskFingerprint>, StoreError> {
        let wanted = one_of("seq", &Vec::from_iter(seqs));
        let mut prints = BTreeMap::new();
        let mut take = |row: Row| row.unpacked().map(|row| add_row(&mut prints, &row));
        self.on_own_connection(|connection| {
            each_packed(connection, TASKS, &wanted, &mut take)?;
            each_packed(connection, RESULTS, &format!("{wanted} AND {VALID} ORDER BY log_index, place"), take)
        })?;
        Ok(prints)
    }

    /// Reads every row and unpacks every text, which verifies their checksums. Returns the number of rows.
    ///
    /// After each pass, `progress` gets the number of rows so far. It may end the work by returning an error.
    pub fn verify(&self, mut progress: impl FnMut(u64) -> Result<(), StoreError>) -> Result<u64, StoreError> {
        let mut rows_read = 0;
        for table in TABLES {
            let name = table.name;
            let end_rowid = self.on_own_connection(|connection| {
                number(connection, &format!("SELECT max(rowid) + 1 FROM {name}"))
            })?;

            let mut next_rowid = 0;
            let mut bounds = KeyBounds::default();
            while next_rowid < end_rowid {
                let pass = self.on_own_connection(|connection| {
                    verify_pass(connection, table, &mut bounds, next_rowid)
                })?;
                next_rowid = pass.next_rowid;
                rows_read += pass.rows_read;
                progress(rows_read)?;
            }
        }
        Ok(rows_read)
    }
}

/// What one pass of [`Store::verify`] has done.
struct Pass {
    rows_read: u64,
    /// The row id at which the next pass begins.
    next_rowid: u64,
}

/// Reads the rows of one pass, which begins at the row id `from`, and unpacks their texts.
///
/// `bounds` only speeds up the queries. The passes over one table share it, so that it is rarely computed again.
fn verify_pass(
    connection: &Connection,
    table: &Table,
    bounds: &mut KeyBounds,
    from: u64,
) -> Result<Pass, StoreError> {
    let name = table.name;
    let full_pass_end = from + ROWS_PER_PASS;
    bounds.cover(connection, table, &(from..full_pass_end))?;
    let from_clause = |to: u64| format!("FROM {name} t WHERE {}", bounds.within(&(from..to)));

    // Find the rows that have long texts, and where those texts are stored.
    let sql = format!(
        "SELECT rowid, {TEXT_COLUMNS} {} AND text_first IS NOT NULL ORDER BY rowid",
        from_clause(full_pass_end)
    );
    let rows_with_texts = all(connection, &sql, |row| Ok((row.get::<_, u64>(0)?, TextPlace::read(row, 1)?)))?;
    let places: Vec<TextPlace> = rows_with_texts.iter().filter_map(|(_, place)| *place).collect();

    // If some texts are left over, the pass ends before the first row that has them.
    let unpacked_rows = unpack_first_texts(connection, &places)?;
    let next_rowid = rows_with_texts.get(unpacked_rows).map_or(full_pass_end, |(rowid, _)| *rowid);

    // The hash is not used. It only makes DuckDB read every column.
    let sql = format!("SELECT count(*), bit_xor(hash(t)) {}", from_clause(next_rowid));
    let rows_read = number(connection, &sql)?;
    Ok(Pass { rows_read, next_rowid })
}

/// Unpacks and discards the texts at the first `places`, for at most [`STEPS_PER_PASS`] steps. Returns how many places
/// it has handled.
fn unpack_first_texts(connection: &Connection, places: &[TextPlace]) -> Result<usize, StoreError> {
    let mut handled = 0;
    for step in steps(places, |place| place.unpacked_bytes.into()).take(STEPS_PER_PASS) {
        texts::frames(connection, step)?.iter().try_for_each(|frame| frame.unpack().map(drop))?;
        handled += step.len();
    }
    Ok(handled)
}
