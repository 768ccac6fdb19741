//! Adds the rows of another database, or of an unpacked backup, while the store is in use.
//!
//! A database is copied table by table, one *window* of row ids at a time. A [`Bookmark`] records how many windows are
//! done, so that an interrupted copy can resume.
//!
//! A *verdict* is one row of the table `tests`: the outcome of running one test once.

use super::effects::test_rows;
use super::row::{Cell, Row};
use super::select::{all, one_of};
use super::source::Source;
use super::table::{RESULTS, TABLES, TASKS, Table};
use super::{ResultFilter, Store, StoreError, parquet_file};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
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

/// The id and the creation time of tasks, by their numbers.
type TaskIdentities = BTreeMap<u64, (Cell<'static>, Cell<'static>)>;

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
                // The number of lost rows is unknown. Count at least one, so that the copy does not look complete.
                return Ok(Bookmark { unreadable_rows: bookmark.unreadable_rows.max(1), ..bookmark });
            }
            opened => opened?,
        };
        source.unreadable_rows += bookmark.unreadable_rows;

        let id_counts = TABLES.iter().map(|table| source.end_of(table)).collect::<Result<Vec<_>, _>>()?;
        bookmark.total = id_counts.iter().sum();

        // `bookmark.done` counts row ids through all tables. For example, if the first table has 100 ids, then 130
        // means that the copy continues at id 30 of the second table.
        let mut ids_in_earlier_tables = 0;
        for (table, id_count) in TABLES.into_iter().zip(id_counts) {
            while bookmark.done < ids_in_earlier_tables + id_count {
                let window_start = bookmark.done - ids_in_earlier_tables;
                let window_end = id_count.min(window_start + WINDOW_ROWS);
                self.copy_window(&mut source, table, window_start..window_end, &mut bookmark, progress)?;

                bookmark.done = ids_in_earlier_tables + window_end;
                bookmark.unreadable_rows = source.unreadable_rows;
                progress(bookmark, bookmark.done)?;
            }
            ids_in_earlier_tables += id_count;
        }

        bookmark.unreadable_rows = source.unreadable_rows;
        drop(source);

        // Some of the unreadable rows may be verdicts of tests, which can be derived from their batches' results.
        if bookmark.unreadable_rows > 0 {
            self.restore_verdicts(|rows| progress(bookmark, bookmark.done + rows))?;
        }
        Ok(bookmark)
    }

    /// Adds the rows of one window, and updates the bookmark's `last_seq` and `added_results`.
    fn copy_window(
        &self,
        source: &mut Source,
        table: &'static Table,
        ids: Range<u64>,
        bookmark: &mut Bookmark,
        progress: Progress,
    ) -> Result<(), StoreError> {
        // Until the window is complete, an interrupted copy resumes at its start.
        let resume_at = *bookmark;
        let mut rows_read = bookmark.done;
        source.read(table, ids, &mut |rows| {
            rows_read += rows.len() as u64;
            if table == TASKS {
                bookmark.last_seq =
                    rows.iter().map(|row| row.number("seq")).fold(bookmark.last_seq, u64::max);
            }
            bookmark.added_results += self.add_after_writer(rows)?;
            progress(resume_at, rows_read)
        })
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
        if let Some(file) = super::quarantine::database_in(folder) {
            self.check_same_cluster(folder, &file, is_ours, progress)?;
            return self.copy_from(&file, Bookmark::default(), progress);
        }

        if !is_ours || parquet_files(folder, TASKS).is_empty() {
            let why = "it holds neither a database nor an unpacked backup".into();
            return Err(StoreError::NotImported { path: folder.to_owned(), why });
        }
        self.import_backup(folder, progress)
    }

    /// Reads all tasks of the database `file` in `folder`, and fails unless the database is from this cluster. See
    /// [`Self::import_folder`] for the rules.
    fn check_same_cluster(
        &self,
        folder: &Path,
        file: &Path,
        is_ours: bool,
        progress: Progress,
    ) -> Result<(), StoreError> {
        let mut source = Source::open(file, &self.shared.options)?;
        let mut shares_a_task = false;
        let mut rows_read = 0;
        for window_start in (0..source.end_of(TASKS)?).step_by(WINDOW_ROWS as usize) {
            source.read(TASKS, window_start..window_start + WINDOW_ROWS, &mut |tasks| {
                let stored = self.stored_identities(&tasks)?;
                self.refuse_foreign_tasks(folder, &tasks, &stored)?;
                shares_a_task |= !stored.is_empty();

                // Nothing has been copied yet, so the bookmark is at the beginning.
                rows_read += tasks.len() as u64;
                progress(Bookmark::default(), rows_read)
            })?;
        }
        drop(source);

        if !is_ours && !shares_a_task {
            let why = "it shares no task with this node's database, so it may be from another cluster".into();
            return Err(StoreError::NotImported { path: folder.to_owned(), why });
        }
        Ok(())
    }

    /// Adds the rows of the unpacked backup in `folder`. Of the returned bookmark, only `added_results` is set.
    fn import_backup(&self, folder: &Path, progress: Progress) -> Result<Bookmark, StoreError> {
        let mut added_results = 0;
        let mut rows_read = 0;
        for table in TABLES {
            for file in parquet_files(folder, table) {
                parquet_file::read(&file, table, |rows| {
                    // This import can't resume, so the reported bookmark stays at the beginning.
                    rows_read += rows.len() as u64;
                    progress(Bookmark::default(), rows_read)?;
                    added_results += self.add_after_writer(rows)?;
                    Ok(())
                })?;
            }
        }
        Ok(Bookmark { added_results, ..Bookmark::default() })
    }

    /// Waits until the writer has written the log entries that these rows come from, and then adds the missing rows.
    /// Without the wait, the writer would add the same rows again. Returns the number of results that were added.
    fn add_after_writer(&self, rows: Vec<Row<'static>>) -> Result<u64, StoreError> {
        self.wait_for(rows.iter().map(|row| row.number("log_index")).max().unwrap_or(0), WRITER_TIMEOUT)?;
        let are_results = rows.first().is_some_and(|row| row.table == RESULTS);
        self.add(rows, WRITER_TIMEOUT).map(|added| if are_results { added } else { 0 })
    }

    /// Reads the identities of this store's tasks that have the same numbers as `tasks`.
    fn stored_identities(&self, tasks: &[Row]) -> Result<TaskIdentities, StoreError> {
        let seqs: Vec<u64> = tasks.iter().map(|task| task.number("seq")).collect();
        let sql = format!("SELECT task_id, created_at, seq FROM tasks WHERE {}", one_of("seq", &seqs));
        let stored = self.on_own_connection(|connection| {
            all(connection, &sql, |row| {
                let seq: u64 = row.get(2)?;
                let id = Cell::read(row, 0)?;
                let created_at = Cell::read(row, 1)?;
                Ok((seq, (id, created_at)))
            })
        })?;
        Ok(BTreeMap::from_iter(stored))
    }

    /// Fails if one of `tasks`, which were read from `folder`, must be from another cluster:
    ///
    /// - this store has a task with the same number, but with another id or creation time; or
    /// - this store has no task with that number, and the task's log index is beyond the last one appended here.
    fn refuse_foreign_tasks(
        &self,
        folder: &Path,
        tasks: &[Row],
        stored: &TaskIdentities,
    ) -> Result<(), StoreError> {
        let appended_index = self.health_in_memory().appended_index;
        let is_foreign = |task: &&Row| match stored.get(&task.number("seq")) {
            Some((id, created_at)) => task.cell("task_id") != id || task.cell("created_at") != created_at,
            None => task.number("log_index") > appended_index,
        };
        let Some(foreign) = tasks.iter().find(is_foreign) else { return Ok(()) };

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

            // Add the gathered rows before they take too much memory.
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
