//! Replaces a damaged file with a new one that holds every row that can still be read. The new file is called the
//! *draft* until it is complete.
//!
//! Invariants:
//! - The damaged file is never deleted, and keeps its name until the draft is complete. After a kill, or a failure
//!   for lack of memory or space, the next attempt starts over.
//! - A sample is kept only if the rows of `series` and `names` that explain it are kept. The ids of lost rows are
//!   assigned again, so the sample would otherwise get a wrong meaning.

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
const PIECE_ROWS: u64 = 4_096;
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

/// The newest damaged predecessor of this file that an operator has not removed.
pub(super) fn last_set_aside(path: &Path) -> Option<SetAside> {
    let prefix = format!("{}.damaged-", path.file_name()?.to_str()?);
    let found = fs::read_dir(path.with_file_name(".")).ok()?.flatten().filter_map(|entry| {
        let path = path.with_file_name(entry.file_name().to_str().filter(|name| name.starts_with(&prefix))?);
        Some(SetAside { note: fs::read_to_string(with_suffix(&path, NOTE)).ok()?, path })
    });
    found.max_by(|a, b| a.path.cmp(&b.path))
}

/// Replaces the file, which must be closed. `why` is the evidence of its damage.
pub(super) fn replace(path: &Path, why: &str, memory_limit_mb: u64) -> Result<(), HistoryError> {
    let aside = with_suffix(path, &Timestamp::now().strftime(".damaged-%Y%m%dT%H%M%S%.3fZ").to_string());
    let attempt = || {
        let failed = |source| HistoryError::File { path: aside.clone(), source };
        finish_replacement(path).map_err(failed)?;
        let note = copy_readable_rows(path, memory_limit_mb)?;
        fs::write(with_suffix(&aside, NOTE), &note)
            .and_then(|()| fs::rename(path, &aside))
            .and_then(|()| ignore_not_found(fs::rename(with_suffix(path, WAL), with_suffix(&aside, WAL))))
            .and_then(|()| finish_replacement(path))
            .map_err(failed)?;
        program::passing!(error, aside = %aside.display(), why, note, "the damaged history was set aside");
        Ok(())
    };
    attempt().map_err(|error: HistoryError| {
        // The next attempt reports it if this fails too.
        let _ = finish_replacement(path);
        let why = format!("it is damaged ({why}), and its readable rows can't be copied yet: {error}");
        HistoryError::Unavailable { path: path.to_owned(), why }
    })
}

/// Renames the draft to `path` if the damaged file has been moved away. Then removes an attempt's temporary files.
pub(super) fn finish_replacement(path: &Path) -> io::Result<()> {
    let draft = with_suffix(path, DRAFT);
    if draft.exists() && !path.exists() {
        // This log belongs to the damaged file.
        ignore_not_found(fs::remove_file(with_suffix(path, WAL)))?;
        fs::rename(&draft, path)?;
    }
    let leftovers = [with_suffix(&draft, WAL), draft, with_suffix(path, WITHOUT_LOG)];
    leftovers.iter().filter(|file| file.exists()).try_for_each(fs::remove_file)
}

/// Writes the new file, and returns a note that says what was kept and what was lost.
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
        let (copied, rows) = copier.copy_table(table, &condition)?;
        kept += copied;
        match rows {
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
    let is_explained =
        format!("series IN (SELECT id FROM series WHERE metric NOT IN ({quoted}) OR EXISTS (FROM names))");
    let samples = (0..tier::COUNT).map(move |tier| (tier::table(tier), is_explained.clone()));

    let incident_tables = incidents::AGED_BY.map(|(table, _)| table);
    let others = ["series", "names", "events", "findings"].into_iter().chain(incident_tables);
    others.map(|table| (table, "true".to_owned())).chain(samples)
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
        Ok(self.read(|_| Ok(()))?.is_some())
    }

    /// Runs a statement that reads the source. Returns none if it meets damage.
    fn read<T>(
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

    /// Returns how many rows were copied, and how many the table has if that can be read.
    fn copy_table(&mut self, table: &str, condition: &str) -> Result<(u64, Option<u64>), HistoryError> {
        let size = self.read(|connection| {
            let sql =
                "SELECT count(*) > 0 FROM duckdb_tables() WHERE database_name = 'damaged' AND table_name = ?";
            // A file of an earlier release has fewer tables.
            if !connection.query_row(sql, [table], |row| row.get::<_, bool>(0))? {
                return Ok((0, 0));
            }
            let sql = format!("SELECT count(*), coalesce(max(rowid) + 1, 0) FROM damaged.{table}");
            connection.query_row(&sql, [], |row| Ok((row.get(0)?, row.get(1)?)))
        })?;
        let Some((rows, end)) = size else { return Ok((0, None)) };
        Ok((self.copy_rows(table, condition, 0..end, CHUNK_ROWS)?, Some(rows)))
    }

    /// Copies the rows with these `ids` that meet `condition`, `step` rows at a time. Returns how many were copied.
    fn copy_rows(
        &mut self,
        table: &str,
        condition: &str,
        ids: Range<u64>,
        step: u64,
    ) -> Result<u64, HistoryError> {
        // A damaged chunk is retried in smaller pieces, except in `series` and `names`, whose ids must have no gaps.
        // Each of those two tables fits in one chunk, so it is copied completely or not at all.
        let may_split = step > PIECE_ROWS && !["series", "names"].contains(&table);
        let mut copied = 0;
        for from in ids.clone().step_by(step as usize) {
            let to = ids.end.min(from + step);
            let sql = format!(
                "INSERT INTO {table} FROM damaged.{table} WHERE rowid >= {from} AND rowid < {to} AND {condition}"
            );
            copied += match self.read(|connection| connection.execute(&sql, []))? {
                Some(rows) => rows as u64,
                None if may_split => self.copy_rows(table, condition, from..to, PIECE_ROWS)?,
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
