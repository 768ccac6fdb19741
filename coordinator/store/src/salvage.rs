//! Adds the rows of another database, or of an unpacked backup, while the store is in use.
//!
//! A database is copied table by table, one *window* of row ids at a time. A [`Bookmark`] records how many windows are
//! done, so that an interrupted copy can resume.

use super::effects::test_rows;
use super::row::Row;
use super::select::{all, cells, one_of};
use super::source::Source;
use super::table::{RESULTS, TABLES, TASKS, Table};
use super::{ResultFilter, Store, StoreError, parquet_file};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The number of row ids in a window. The bookmark advances after each window.
const WINDOW_ROWS: u64 = 8192;
/// How long adding one group of rows may wait for the writer.
const WRITER_TIMEOUT: Duration = Duration::from_secs(120);

/// How far the copy of a database has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bookmark {
    /// How many row ids have been copied, summed over all tables.
    pub done: u64,
    /// How many row ids all tables have together.
    pub total: u64,
    /// The approximate number of rows that were skipped because of damage.
    pub unreadable_rows: u64,
    /// How many missing results were added.
    pub added_results: u64,
    /// The highest task number so far.
    pub last_seq: u64,
}

/// A callback that gets the bookmark at which the copy could resume, and the number of rows read so far. If it returns
/// an error, the copy ends.
pub type Progress<'a> = &'a mut dyn FnMut(Bookmark, u64) -> Result<(), StoreError>;

impl Store {
    /// Adds the readable rows of another database of this cluster, beginning at `bookmark`.
    pub fn copy_from(
        &self,
        file: &Path,
        mut bookmark: Bookmark,
        progress: Progress,
    ) -> Result<Bookmark, StoreError> {
        let mut source = match Source::open(file, &self.shared.options) {
            Err(error) if error.is_damage() => {
                program::passing!(warn, %error, "nothing can be read from this database");
                return Ok(Bookmark { unreadable_rows: bookmark.unreadable_rows.max(1), ..bookmark });
            }
            opened => opened?,
        };
        source.unreadable_rows += bookmark.unreadable_rows;

        // `bookmark.done` counts row ids through all tables. `table_start` is its value where a table begins.
        let ends = TABLES.iter().map(|table| source.end_of(table)).collect::<Result<Vec<_>, _>>()?;
        bookmark.total = ends.iter().sum();
        let mut table_start = 0;
        for (table, end) in TABLES.into_iter().zip(ends) {
            while bookmark.done < table_start + end {
                // Until a window is complete, an interrupted copy resumes at its start.
                let window_start = bookmark;
                let mut rows_read = bookmark.done;
                let from = bookmark.done - table_start;
                let to = end.min(from + WINDOW_ROWS);
                source.read(table, from..to, &mut |rows| {
                    rows_read += rows.len() as u64;
                    if table == TASKS {
                        bookmark.last_seq =
                            rows.iter().map(|row| row.number("seq")).fold(bookmark.last_seq, u64::max);
                    }
                    bookmark.added_results += self.add_after_writer(rows)?;
                    progress(window_start, rows_read)
                })?;

                bookmark.done = table_start + to;
                bookmark.unreadable_rows = source.unreadable_rows;
                progress(bookmark, bookmark.done)?;
            }
            table_start += end;
        }

        bookmark.unreadable_rows = source.unreadable_rows;
        drop(source);

        // Some of the unreadable rows may be verdicts of tests, which can be derived from their batches' results.
        if bookmark.unreadable_rows > 0 {
            self.restore_verdicts(|rows| progress(bookmark, bookmark.done + rows))?;
        }
        Ok(bookmark)
    }

    /// Adds the history from the database or the unpacked backup in `folder`, unless it belongs to another cluster.
    ///
    /// `is_ours` says that the folder is known to be from this cluster. Without it, a database must share a task with
    /// this store, and a backup is refused. A database whose tasks contradict this store's is always refused.
    pub fn import_folder(
        &self,
        folder: &Path,
        is_ours: bool,
        progress: Progress,
    ) -> Result<Bookmark, StoreError> {
        let mut rows_read = 0;
        let mut report_progress = |rows: &[Row]| {
            rows_read += rows.len() as u64;
            progress(Bookmark::default(), rows_read)
        };

        if let Some(file) = super::quarantine::database_in(folder) {
            let mut source = Source::open(&file, &self.shared.options)?;
            let mut is_from_this_cluster = is_ours;
            for from in (0..source.end_of(TASKS)?).step_by(WINDOW_ROWS as usize) {
                source.read(TASKS, from..from + WINDOW_ROWS, &mut |rows| {
                    is_from_this_cluster |= self.shares_tasks(folder, &rows)?;
                    report_progress(&rows)
                })?;
            }
            drop(source);

            if !is_from_this_cluster {
                let why =
                    "it shares no task with this node's database, so it may be from another cluster".into();
                return Err(StoreError::NotImported { path: folder.to_owned(), why });
            }
            return self.copy_from(&file, Bookmark::default(), progress);
        }

        if !is_ours || parquet_files(folder, TASKS).is_empty() {
            let why = "it holds neither a database nor an unpacked backup".into();
            return Err(StoreError::NotImported { path: folder.to_owned(), why });
        }
        let mut bookmark = Bookmark::default();
        for table in TABLES {
            for file in parquet_files(folder, table) {
                parquet_file::read(&file, table, |rows| {
                    report_progress(&rows)?;
                    self.add_after_writer(rows).map(|added| bookmark.added_results += added)
                })?;
            }
        }
        Ok(bookmark)
    }

    /// Waits until the writer has written the log entries that these rows come from, and then adds the missing rows.
    /// Without the wait, the writer would add the same rows again. Returns the number of results that were added.
    fn add_after_writer(&self, rows: Vec<Row<'static>>) -> Result<u64, StoreError> {
        self.wait_for(rows.iter().map(|row| row.number("log_index")).max().unwrap_or(0), WRITER_TIMEOUT)?;
        let are_results = rows.first().is_some_and(|row| row.table == RESULTS);
        self.add(rows, WRITER_TIMEOUT).map(|added| if are_results { added } else { 0 })
    }

    /// Whether this store has any of `tasks`, which were read from `folder`.
    ///
    /// Fails if one of `tasks` must be from another cluster:
    ///
    /// - this store has a task with the same number, but with another id or creation time; or
    /// - this store has no task with that number, and the task's log index is beyond the last one appended here.
    fn shares_tasks(&self, folder: &Path, tasks: &[Row]) -> Result<bool, StoreError> {
        let seqs: Vec<u64> = tasks.iter().map(|task| task.number("seq")).collect();
        let sql = format!("SELECT task_id, created_at, seq FROM tasks WHERE {}", one_of("seq", &seqs));
        // The id and the creation time of each stored task, by the task's number.
        let stored = self.on_own_connection(|connection| {
            all(connection, &sql, |row| Ok((row.get::<_, u64>(2)?, cells(row, 2)?)))
        })?;
        let stored = BTreeMap::from_iter(stored);

        let appended_index = self.health_in_memory().appended_index;
        let is_foreign = |task: &&Row| match stored.get(&task.number("seq")) {
            Some(id_and_time) => !id_and_time.iter().eq([task.cell("task_id"), task.cell("created_at")]),
            None => task.number("log_index") > appended_index,
        };
        let Some(foreign) = tasks.iter().find(is_foreign) else { return Ok(!stored.is_empty()) };

        let why = format!(
            "its task number {} is not this cluster's, so it is from another one",
            foreign.number("seq")
        );
        Err(StoreError::NotImported { path: folder.to_owned(), why })
    }

    /// Derives the tests' verdicts again from the results of their batches, and adds those that are missing.
    fn restore_verdicts(
        &self,
        mut progress: impl FnMut(u64) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut derived = 0;
        let batches = ResultFilter { kind: Some(api::run::TESTS.into()), ..ResultFilter::default() };
        self.each_finished(&batches, |batch| {
            let run = batch.task.number("run");
            let belongs_to_run = run != 0;
            if belongs_to_run {
                let verdicts = test_rows(batch.task.text("config"), run, &batch.result);
                bytes += verdicts.iter().map(|row| super::row::bytes_of(&row.cells)).sum::<u64>();
                rows.extend(verdicts);
            }
            if bytes >= super::row::STEP_BYTES {
                derived += rows.len() as u64;
                bytes = 0;
                self.add(std::mem::take(&mut rows), WRITER_TIMEOUT)?;
                progress(derived)?;
            }
            Ok(())
        })?;
        self.add(rows, WRITER_TIMEOUT).map(drop)
    }
}

/// The files of one table in an unpacked backup.
fn parquet_files(folder: &Path, table: &Table) -> Vec<PathBuf> {
    let named = |number: u32| folder.join(format!("history/{}-{number:06}.parquet", table.name));
    (0..).map(named).take_while(|file| file.exists()).collect()
}
