//! Returns the space of deleted rows to the file system.
//!
//! DuckDB reuses that space, but its file does not shrink. So the rows are copied into a new file, which is compared
//! with the original and then takes its place by one rename. A process that is killed earlier leaves the original,
//! and the next start deletes the copy.
//!
//! Invariant: the copy is abandoned before it fills the disk, because the node could then not write its Raft log. It is
//! also abandoned before the writer's queue overflows. The writer stores no effects while it compacts, and an overflow
//! would lose history.

use super::error::StoreContext;
use super::files::{link_target, wal_path, with_suffix};
use super::schema::{LAYOUT, quoted};
use super::table::TABLES;
use super::writer::Writer;
use super::{Shared, Store, StoreError};
use crossbeam_channel::RecvTimeoutError;
use duckdb::Connection;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A file is compacted if at least this share of it is unused.
const LEAST_WASTE: f64 = 0.1;
/// Up to this much of a copy is on the disk twice, because DuckDB writes a table's last rows to its write-ahead log first.
const DOUBLED_BYTES: u64 = 1 << 30;
/// How often the disk and the queue are checked during the copy.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

impl Store {
    /// The bytes that a running compaction has copied.
    pub(super) fn compacted_bytes(&self) -> u64 {
        with_suffix(&link_target(self.path()), ".compacting").metadata().map_or(0, |copy| copy.len())
    }
}

impl Writer {
    /// Compacts the file, and returns the bytes that were freed.
    ///
    /// The copy must leave `reserve_bytes` of the disk free. On a disk that is already short of space, that reserve is
    /// lowered to half of the free space.
    pub(super) fn compact(&mut self, reserve_bytes: u64) -> Result<u64, StoreError> {
        let shared = Arc::clone(&self.shared);
        let Some(open) = &self.open else {
            return Err(StoreError::Absent { why: "the file is not open".into() });
        };
        let Some(copy_bytes) = copy_bytes_if_worthwhile(&open.connection)? else { return Ok(0) };

        // The path may be a link to another disk, where the file has to stay.
        let file = shared.path.canonicalize().map_err(|e| StoreError::io("resolve", &shared.path, e))?;
        let free = free_bytes(&file);
        let reserve_bytes = reserve_bytes.min(free / 2);
        let needed = copy_bytes + copy_bytes.min(DOUBLED_BYTES) + reserve_bytes;
        if needed > free {
            let needed_mb = needed.div_ceil(1 << 20);
            let free_mb = free >> 20;
            let why = format!(
                "a copy of its rows needs about {needed_mb} MiB, and {free_mb} MiB are free; keep less history, or free other space"
            );
            return Err(StoreError::Compaction { path: file, why });
        }

        let copy = with_suffix(&file, ".compacting");
        discard_copy(&file);
        let copied =
            copy_while_possible(open.reader()?, &copy, || reason_to_abandon(&shared, &file, reserve_bytes));
        self.finish_compaction(&file, &copy, copied)
    }

    /// Closes the file, replaces it with the copy if `copied` is `Ok`, and opens it again. Returns the freed bytes.
    ///
    /// The file is closed even after a failed copy, because that makes DuckDB detach the copy.
    fn finish_compaction(
        &mut self,
        file: &Path,
        copy: &Path,
        copied: Result<(), String>,
    ) -> Result<u64, StoreError> {
        // The callback can't return a value, so it sets this one. Until it has run, no bytes are freed.
        let mut freed_bytes = copied.map(|()| 0);
        let while_closed = || {
            if freed_bytes.is_ok() {
                freed_bytes = replace(file, copy).map_err(|error| error.to_string());
            }
            discard_copy(file);
        };

        if let Err(error) = self.checkpoint_and_reopen(while_closed) {
            // The callback may not have run, so the copy may still be there.
            discard_copy(file);
            return Err(error);
        }
        freed_bytes.map_err(|why| StoreError::Compaction { path: file.to_owned(), why })
    }
}

/// Deletes what an unfinished compaction of `file` has left. The caller holds the database's lock.
pub(super) fn discard_copy(file: &Path) {
    let copy = with_suffix(file, ".compacting");
    let _ = std::fs::remove_file(wal_path(&copy));
    let _ = std::fs::remove_file(copy);
}

/// Estimates the size of a copy. Returns `None` if the copy would not be much smaller than the file.
fn copy_bytes_if_worthwhile(connection: &Connection) -> Result<Option<u64>, StoreError> {
    // The query counts the rows twice. DuckDB's `estimated_size` includes the deleted rows that are still stored, and
    // `count(*)` does not. A row of `texts` is far larger than the others, so it counts as 50 rows.
    let sql = "SELECT (total_blocks * block_size)::DOUBLE, (used_blocks * block_size)::DOUBLE,
            (SELECT sum(estimated_size * if(table_name = 'texts', 50, 1)) FROM duckdb_tables() WHERE database_name = current_database()
                AND table_name IN ('tasks', 'attempts', 'results', 'tests', 'texts'))::DOUBLE,
            ((SELECT count(*) FROM tasks) + (SELECT count(*) FROM attempts) + (SELECT count(*) FROM results)
                + (SELECT count(*) FROM tests) + 50 * (SELECT count(*) FROM texts))::DOUBLE
        FROM pragma_database_size() WHERE database_name = current_database()";
    let (file_bytes, used_bytes, stored_rows, live_rows): (f64, f64, f64, f64) =
        connection.query_row(sql, [], |row| row.try_into()).tried("measure the unused space")?;

    // The used blocks also hold deleted rows. A copy needs only the share of them that the live rows take.
    let copy_bytes = if stored_rows > live_rows { used_bytes * live_rows / stored_rows } else { used_bytes };
    let is_worthwhile = copy_bytes < file_bytes * (1.0 - LEAST_WASTE);
    Ok(is_worthwhile.then_some(copy_bytes as u64))
}

/// The free space on the disk of `file`, or 0 if it is unknown.
pub(super) fn free_bytes(file: &Path) -> u64 {
    rustix::fs::statvfs(file).map_or(0, |disk| disk.f_bavail * disk.f_frsize)
}

/// Returns why the copy must be abandoned now, or `None` if it may go on.
fn reason_to_abandon(shared: &Shared, file: &Path, reserve_bytes: u64) -> Option<&'static str> {
    let is_disk_short = free_bytes(file) < reserve_bytes;
    let backlog = shared.backlog.lock();

    if is_disk_short {
        Some("a copy of its rows would fill the disk; keep less history, or free other space")
    } else if backlog.is_crowded(shared.options.backlog_bound) {
        Some("too many new rows are waiting; try again when the cluster is less busy")
    } else if backlog.closing || backlog.rebuild.is_some() {
        Some("it is being closed or rebuilt")
    } else {
        None
    }
}

/// Makes the copy on another thread, and interrupts that thread as soon as `reason_to_abandon` returns a reason.
fn copy_while_possible(
    connection: Connection,
    copy: &Path,
    reason_to_abandon: impl Fn() -> Option<&'static str>,
) -> Result<(), String> {
    let interrupter = connection.interrupt_handle();
    let (sender, outcome) = crossbeam_channel::bounded(1);
    std::thread::scope(|scope| {
        let work = move || sender.send(copy_and_compare(&connection, copy));
        std::thread::Builder::new()
            .name("compaction".into())
            .spawn_scoped(scope, work)
            .map_err(|e| e.to_string())?;

        // Wait until the thread has ended, even if the copy is abandoned.
        let mut abandoned = None;
        let received = loop {
            abandoned = abandoned.or_else(&reason_to_abandon);
            // An interrupt between two statements has no effect, so it is repeated.
            if abandoned.is_some() {
                interrupter.interrupt();
            }
            match outcome.recv_timeout(CHECK_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {}
                received => break received,
            }
        };
        if let Some(why) = abandoned {
            return Err(why.to_owned());
        }

        let has_same_rows = match received {
            Ok(compared) => compared.map_err(|error| error.to_string())?,
            // The thread has ended without an answer.
            Err(_) => false,
        };
        if has_same_rows { Ok(()) } else { Err("its copy has other rows".into()) }
    })
}

/// Makes the copy. Returns whether it has the same rows as the original when it is read back from the disk.
fn copy_and_compare(connection: &Connection, copy: &Path) -> duckdb::Result<bool> {
    let copy = quoted(copy);
    connection.execute_batch(&format!(
        "ATTACH {copy} AS compacted_copy ({LAYOUT}); COPY FROM DATABASE history TO compacted_copy; CHECKPOINT compacted_copy;
         DETACH compacted_copy; ATTACH {copy} AS compacted_copy (READ_ONLY);"
    ))?;

    for table in TABLES.iter().map(|table| table.name).chain(["texts", "meta"]) {
        let fingerprint = |database: &str| {
            let sql = format!("SELECT count(*), coalesce(sum(hash(t)), 0) FROM {database}.main.{table} t");
            connection.query_row(&sql, [], |row| <(u64, i128)>::try_from(row))
        };
        if fingerprint("history")? != fingerprint("compacted_copy")? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Puts the copy in the place of the closed file. Returns the bytes that this frees.
fn replace(file: &Path, copy: &Path) -> std::io::Result<u64> {
    // The original's write-ahead log must never be replayed into the copy, not even after a power loss.
    if [file, copy].iter().any(|path| wal_path(path).metadata().is_ok_and(|found| found.len() > 0)) {
        return Err(std::io::Error::other("a write-ahead log is left beside it"));
    }

    let original = file.metadata()?;
    let copied = File::open(copy)?;
    let folder = File::open(file.parent().unwrap_or(file))?;
    let freed_bytes = original.len().saturating_sub(copied.metadata()?.len());

    // The copy must be durable before the rename makes it the only file.
    copied.set_permissions(original.permissions())?;
    copied.sync_all()?;
    folder.sync_all()?;
    failpoint!("compaction_before_rename");
    std::fs::rename(copy, file)?;
    failpoint!("compaction_after_rename");
    folder.sync_all()?;
    Ok(freed_bytes)
}
