//! Replaces a damaged file with a new one that holds every row that can still be read. The new file is called the
//! *draft* until it is complete.
//!
//! Invariants:
//! - The damaged file is never deleted, and keeps its name until the draft is complete. After a kill, or a failure
//!   for lack of memory or space, the next attempt starts over.
//! - A sample is kept only if the tables `series` and `names`, whose ids it uses, are kept. The ids of lost rows are
//!   assigned again, so the sample would otherwise be taken for one of another series or name.

use super::error::{HistoryContext, HistoryError};
use super::metric::{self, Kind};
use super::{incidents, schema, tier};
use duckdb::Connection;
use jiff::Timestamp;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Rows that are copied at once: one of DuckDB's row groups.
const CHUNK_ROWS: u64 = 122_880;
/// Rows that are copied at once within a chunk that has damage.
const SMALL_CHUNK_ROWS: u64 = 4_096;
/// The suffix of the draft's name.
const DRAFT: &str = ".salvaged";
/// The suffix of a second name for the damaged file, under which DuckDB finds no write-ahead log.
const WITHOUT_LOG: &str = ".without-log";
/// The suffix of a file's write-ahead log.
const WAL: &str = ".wal";
/// The suffix of the note that lies beside a damaged file.
const NOTE: &str = ".txt";

/// A damaged file that was replaced.
#[derive(Debug, Clone)]
pub(super) struct SetAside {
    pub(super) path: PathBuf,
    /// What was kept and what was lost, for an operator.
    pub(super) note: String,
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn ignore_not_found(done: io::Result<()>) -> io::Result<()> {
    done.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// The newest damaged file that was set aside from `path`, and that an operator has not removed.
pub(super) fn last_set_aside(path: &Path) -> Option<SetAside> {
    let prefix = format!("{}.damaged-", path.file_name()?.to_str()?);
    let folder = path.with_file_name(".");

    let mut found = Vec::new();
    for entry in fs::read_dir(folder).ok()?.flatten() {
        let file_name = entry.file_name();
        let Some(name) = file_name.to_str().filter(|name| name.starts_with(&prefix)) else { continue };
        // The notes and the write-ahead logs have the prefix too, but only a damaged file has a note beside it.
        let damaged = path.with_file_name(name);
        if let Ok(note) = fs::read_to_string(with_suffix(&damaged, NOTE)) {
            found.push(SetAside { path: damaged, note });
        }
    }

    // Each name ends with a timestamp, so the newest sorts last.
    found.into_iter().max_by(|a, b| a.path.cmp(&b.path))
}

/// Replaces the file, which must be closed. `why` is the evidence of its damage.
pub(super) fn replace(path: &Path, why: &str, memory_limit_mb: u64) -> Result<(), HistoryError> {
    try_replace(path, why, memory_limit_mb).map_err(|error| {
        // Clean up after the failed attempt. If that fails too, the next attempt reports it.
        let _ = finish_replacement(path);
        let why = format!("it is damaged ({why}), and its readable rows can't be copied yet: {error}");
        HistoryError::Unavailable { path: path.to_owned(), why }
    })
}

/// Writes the draft, sets the damaged file aside, and puts the draft in its place.
fn try_replace(path: &Path, why: &str, memory_limit_mb: u64) -> Result<(), HistoryError> {
    let aside = with_suffix(path, &Timestamp::now().strftime(".damaged-%Y%m%dT%H%M%S%.3fZ").to_string());
    let failed = |source| HistoryError::File { path: aside.clone(), source };

    // An interrupted attempt may have left files behind.
    finish_replacement(path).map_err(failed)?;

    let note = copy_readable_rows(path, memory_limit_mb)?;
    move_aside(path, &aside, &note).map_err(failed)?;
    finish_replacement(path).map_err(failed)?;

    program::passing!(error, aside = %aside.display(), why, note, "the damaged history was set aside");
    Ok(())
}

/// Moves the damaged file and its write-ahead log to `aside`. The note is written first, because [`last_set_aside`]
/// ignores a file that has none.
fn move_aside(path: &Path, aside: &Path, note: &str) -> io::Result<()> {
    fs::write(with_suffix(aside, NOTE), note)?;
    fs::rename(path, aside)?;
    ignore_not_found(fs::rename(with_suffix(path, WAL), with_suffix(aside, WAL)))
}

/// Completes a replacement or abandons it, depending on how far it got.
///
/// If the damaged file has been moved away, the draft is complete, and is renamed to `path`. Otherwise the draft is
/// deleted. The other temporary files are deleted in both cases.
pub(super) fn finish_replacement(path: &Path) -> io::Result<()> {
    let draft = with_suffix(path, DRAFT);
    if draft.exists() && !path.exists() {
        // A write-ahead log that is still here belongs to the damaged file, and must not be replayed into the draft.
        ignore_not_found(fs::remove_file(with_suffix(path, WAL)))?;
        fs::rename(&draft, path)?;
    }
    let leftovers = [with_suffix(&draft, WAL), draft, with_suffix(path, WITHOUT_LOG)];
    leftovers.iter().filter(|file| file.exists()).try_for_each(fs::remove_file)
}

/// Writes the draft, and returns a note that says what was kept and what was lost.
fn copy_readable_rows(path: &Path, memory_limit_mb: u64) -> Result<String, HistoryError> {
    let mut copier = Copier {
        source: path.to_owned(),
        draft: with_suffix(path, DRAFT),
        memory_limit_mb,
        connection: None,
    };
    let mut losses = Vec::new();

    // If the file can't be attached, the damage may be in its write-ahead log. Under a second name, DuckDB opens
    // the file without that log.
    if !copier.can_attach_source()? {
        copier.source = with_suffix(path, WITHOUT_LOG);
        fs::hard_link(path, &copier.source)
            .or_else(|_| fs::copy(path, &copier.source).map(drop))
            .map_err(|source| HistoryError::File { path: copier.source.clone(), source })?;
        if !copier.can_attach_source()? {
            return copier.finish().map(|()| "nothing could be read from it".into());
        }
        losses.push("the newest rounds, which were in its write-ahead log".to_owned());
    }

    let mut kept = 0;
    for (table, condition) in tables() {
        let CopiedTable { copied, source_rows } = copier.copy_table(table, &condition)?;
        kept += copied;
        match source_rows {
            Some(rows) if rows == copied => {}
            Some(rows) => losses.push(format!("{} of {rows} rows of {table}", rows - copied)),
            None => losses.push(format!("all rows of {table}")),
        }
    }
    copier.finish()?;

    let lost = if losses.is_empty() { "nothing".into() } else { losses.join(", ") };
    Ok(format!("kept {kept} rows, and lost {lost}"))
}

/// The tables in the order of copying, each with the SQL condition for a row to be kept. The table `tiers` is not
/// copied, because it is recomputed from the samples.
fn tables() -> impl Iterator<Item = (&'static str, String)> {
    // The values of these metrics are ids in the table `names`.
    let metrics_with_names =
        metric::ALL.iter().filter(|metric| metric.kind == Kind::State && metric.states.is_empty());
    let quoted = metrics_with_names.map(|metric| format!("'{}'", metric.name)).collect::<Vec<_>>().join(", ");

    // A sample is kept if its series was copied and, where it needs the table `names`, that table was copied too.
    let has_known_ids =
        format!("series IN (SELECT id FROM series WHERE metric NOT IN ({quoted}) OR EXISTS (FROM names))");
    let samples = (0..tier::COUNT).map(move |tier| (tier::table(tier), has_known_ids.clone()));

    let incident_tables = incidents::AGED_BY.map(|(table, _)| table);
    let others = ["series", "names", "events", "findings"].into_iter().chain(incident_tables);
    others.map(|table| (table, "true".to_owned())).chain(samples)
}

/// How much of one table was copied.
struct CopiedTable {
    /// The number of rows that the draft got.
    copied: u64,
    /// The number of rows in the damaged file. None if not even that can be read.
    source_rows: Option<u64>,
}

/// Copies the readable rows of the damaged file, the *source*, into the draft.
struct Copier {
    source: PathBuf,
    draft: PathBuf,
    memory_limit_mb: u64,
    /// The draft, with the source attached as `damaged`.
    connection: Option<Connection>,
}

impl Copier {
    fn open_draft(&self) -> Result<Connection, HistoryError> {
        let config = schema::config(self.memory_limit_mb)?;
        let connection = Connection::open_with_flags(&self.draft, config).tried("create a new file")?;
        Ok(schema::prepare(connection)?.connection)
    }

    /// Whether DuckDB can attach the source without meeting damage.
    fn can_attach_source(&mut self) -> Result<bool, HistoryError> {
        // `with_source` does the attaching, so the closure has nothing left to do.
        Ok(self.with_source(|_| Ok(()))?.is_some())
    }

    /// Calls `run` with a connection to the draft, to which the source is attached. Returns none if DuckDB meets damage.
    fn with_source<T>(
        &mut self,
        run: impl FnOnce(&Connection) -> duckdb::Result<T>,
    ) -> Result<Option<T>, HistoryError> {
        let connection = self.connection.take().map_or_else(|| self.open_draft(), Ok)?;
        let source = self.source.display().to_string().replace('\'', "''");
        let attach = format!("ATTACH IF NOT EXISTS '{source}' AS damaged (TYPE duckdb, READ_ONLY)");
        let outcome = connection.execute_batch(&attach).and_then(|()| run(&connection));

        // Keep the connection only if it still works. After some errors, DuckDB refuses everything until it is
        // reopened.
        let probe = "SELECT count(*) FROM damaged.meta";
        let still_works = outcome.is_ok() || connection.execute_batch(probe).is_ok();
        self.connection = still_works.then_some(connection);
        match outcome.tried("copy rows") {
            Err(HistoryError::Damaged { .. }) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Copies the table's readable rows that meet `condition`.
    fn copy_table(&mut self, table: &str, condition: &str) -> Result<CopiedTable, HistoryError> {
        let Some(size) = self.with_source(|connection| size_in_source(connection, table))? else {
            return Ok(CopiedTable { copied: 0, source_rows: None });
        };
        let copied = self.copy_rows(table, condition, 0..size.rowid_end, CHUNK_ROWS)?;
        Ok(CopiedTable { copied, source_rows: Some(size.rows) })
    }

    /// Copies the rows with these `ids` that meet `condition`, `step` rows at a time. Returns how many were copied.
    fn copy_rows(
        &mut self,
        table: &str,
        condition: &str,
        ids: Range<u64>,
        step: u64,
    ) -> Result<u64, HistoryError> {
        // A damaged chunk is retried in small chunks, except in `series` and `names`, whose ids must have no gaps.
        // Each of those two tables fits in one chunk, so it is copied completely or not at all.
        let may_split = step > SMALL_CHUNK_ROWS && !["series", "names"].contains(&table);
        let mut copied = 0;
        for from in ids.clone().step_by(step as usize) {
            let to = ids.end.min(from + step);
            let sql = format!(
                "INSERT INTO {table} FROM damaged.{table} WHERE rowid >= {from} AND rowid < {to} AND {condition}"
            );
            copied += match self.with_source(|connection| connection.execute(&sql, []))? {
                Some(rows) => rows as u64,
                None if may_split => self.copy_rows(table, condition, from..to, SMALL_CHUNK_ROWS)?,
                None => 0,
            };
        }
        Ok(copied)
    }

    /// Checkpoints the draft, so that it is a single file that one rename can put in place.
    fn finish(mut self) -> Result<(), HistoryError> {
        let connection = self.connection.take().map_or_else(|| self.open_draft(), Ok)?;
        connection.execute_batch("CHECKPOINT").tried("complete the new file")
    }
}

struct TableSize {
    rows: u64,
    /// One more than the highest `rowid`. It exceeds `rows` if deleted rows have left gaps.
    rowid_end: u64,
}

/// The size of a table of the attached source. A table that the source lacks counts as empty, because a file of an
/// earlier release has fewer tables.
fn size_in_source(connection: &Connection, table: &str) -> duckdb::Result<TableSize> {
    let sql = "SELECT count(*) > 0 FROM duckdb_tables() WHERE database_name = 'damaged' AND table_name = ?";
    let exists: bool = connection.query_row(sql, [table], |row| row.get(0))?;
    if !exists {
        return Ok(TableSize { rows: 0, rowid_end: 0 });
    }

    let sql = format!("SELECT count(*), coalesce(max(rowid) + 1, 0) FROM damaged.{table}");
    connection.query_row(&sql, [], |row| Ok(TableSize { rows: row.get(0)?, rowid_end: row.get(1)? }))
}
