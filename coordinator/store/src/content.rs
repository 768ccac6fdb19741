//! Checks of the database's content: reading all of it, and comparing it with memory.
//!
//! A task's *fingerprint* (or *print*) is a hash of its submission and, once the task has ended, a hash of its result.
//! Attempts are not compared, because memory keeps only the latest attempts.

use super::effects::{self, Placed};
use super::query::VALID;
use super::row::{Row, steps};
use super::select::{KeyBounds, all, each_packed, number, one_of};
use super::table::{RESULTS, TABLES, TASKS, TEXT_COLUMNS};
use super::texts::{self, TextPlace};
use super::{Store, StoreError};
use coordinator_core::machine::Effect;
use std::collections::BTreeMap;

/// The most rows that one pass of [`Store::verify`] reads.
const ROWS_PER_PASS: u64 = 32_768;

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
    let placed: Vec<Placed> = effects.iter().map(|effect| (0, 0, effect)).collect();
    let mut prints = BTreeMap::new();
    effects::rows(TASKS, &placed)
        .chain(effects::rows(RESULTS, &placed))
        .for_each(|row| add_row(&mut prints, &row));
    prints
}

/// Hashes a row of `tasks` or `results` into the fingerprint of its task.
fn add_row(prints: &mut BTreeMap<u64, TaskFingerprint>, row: &Row) {
    // Skip the columns before `seq`. They hold the row's position in the log, which memory does not know.
    let content = postcard::to_stdvec(&row.cells[row.table.position("seq")..]).unwrap_or_default();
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

    /// Reads every row and unpacks every text, which verifies their checksums. Returns the number of rows. `progress`
    /// gets that number after each step, and may end the work with an error.
    pub fn verify(&self, mut progress: impl FnMut(u64) -> Result<(), StoreError>) -> Result<u64, StoreError> {
        let mut rows_read = 0;
        for table in TABLES {
            let name = table.name;
            let end = self.on_own_connection(|connection| {
                number(connection, &format!("SELECT max(rowid) + 1 FROM {name}"))
            })?;

            let mut from = 0;
            let mut bounds = KeyBounds::default();
            while from < end {
                (from, rows_read) = self.on_own_connection(|connection| {
                    bounds.cover(connection, table, &(from..from + ROWS_PER_PASS))?;
                    let from_clause = |to: u64| format!("FROM {name} t WHERE {}", bounds.within(&(from..to)));

                    // Find where the texts of these rows are stored.
                    let sql = format!(
                        "SELECT rowid, {TEXT_COLUMNS} {} AND text_first IS NOT NULL ORDER BY rowid",
                        from_clause(from + ROWS_PER_PASS)
                    );
                    let found =
                        all(connection, &sql, |row| Ok((row.get::<_, u64>(0)?, TextPlace::read(row, 1)?)))?;
                    let places: Vec<TextPlace> = found.iter().filter_map(|(_, place)| *place).collect();

                    // Unpack the texts in steps of bounded size. One pass takes at most eight steps.
                    let mut unpacked = 0;
                    for step in steps(&places, |place| place.unpacked_bytes.into()).take(8) {
                        texts::frames(connection, step)?
                            .iter()
                            .try_for_each(|frame| frame.unpack().map(drop))?;
                        unpacked += step.len();
                    }

                    // This pass ends before the first row whose text was not unpacked. The hash is not used: it only
                    // makes DuckDB read every column.
                    let to = found.get(unpacked).map_or(from + ROWS_PER_PASS, |(next, _)| *next);
                    let count = number(
                        connection,
                        &format!("SELECT count(*), bit_xor(hash(t)) {}", from_clause(to)),
                    )?;
                    Ok((to, rows_read + count))
                })?;
                progress(rows_read)?;
            }
        }
        Ok(rows_read)
    }
}
