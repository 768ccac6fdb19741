//! Migrates a database of schema 1 (release f4b3bc8) to schema 2.
//!
//! A copy is altered, opened again and compared with the original; then one rename puts it in the original's place.
//! A process that is killed earlier leaves the original, and the next start begins again.

use super::error::StoreContext;
use super::schema::{RUN_TABLES_SQL, connect, wal_path, with_suffix};
use super::{StoreError, StoreOptions};
use duckdb::Connection;
use std::fs::File;
use std::path::Path;

const TABLES: [&str; 6] = ["tasks", "attempts", "results", "reopened", "workers", "events"];

const ALTER_SQL: &str = "
ALTER TABLE tasks ADD COLUMN run UBIGINT DEFAULT 0;
ALTER TABLE tasks ALTER COLUMN run SET NOT NULL;
ALTER TABLE tasks ALTER COLUMN run DROP DEFAULT;
UPDATE meta SET schema_version = 2;
";

/// The caller holds the database's lock, and no connection.
pub(super) fn from_schema_1(path: &Path, options: &StoreOptions) -> Result<(), StoreError> {
    tracing::info!(path = %path.display(), "migrating the database from schema 1");
    let failed = |error: StoreError| StoreError::Migration { path: path.to_owned(), why: error.to_string() };
    let original = connect(path, options, true)?;
    let expected = fingerprints(&original).map_err(|error| match error.blames_the_content() {
        true => StoreError::Corrupt { path: path.to_owned(), why: error.to_string() },
        false => failed(error),
    })?;
    // Empties the write-ahead log, which the copy would lack.
    original.execute_batch("CHECKPOINT").tried("write a checkpoint").map_err(failed)?;
    drop(original);

    let copy = with_suffix(path, ".migrating");
    let discard = || [&copy, &wal_path(&copy)].into_iter().for_each(|file| drop(std::fs::remove_file(file)));
    discard();
    replace(path, &copy, options, &expected).inspect_err(|_| discard()).map_err(failed)?;
    tracing::info!(rows = expected.iter().map(|(rows, _)| rows).sum::<u64>(), "migrated the database");
    Ok(())
}

fn replace(
    path: &Path,
    copy: &Path,
    options: &StoreOptions,
    expected: &[(u64, i128)],
) -> Result<(), StoreError> {
    std::fs::copy(path, copy).map_err(|e| StoreError::io("write", copy, e))?;
    let sql = format!("{ALTER_SQL} {RUN_TABLES_SQL} CHECKPOINT;");
    connect(copy, options, true)?.execute_batch(&sql).tried("alter the tables")?;
    if fingerprints(&connect(copy, options, true)?)? != expected {
        return Err(StoreError::Open {
            path: copy.to_owned(),
            why: "its rows differ from the original's".into(),
        });
    }
    let sync = |path: &Path| File::open(path)?.sync_all();
    let folder = path.parent().unwrap_or(Path::new("."));
    // The first sync of the folder keeps the original's write-ahead log from coming back after a power loss.
    (sync(copy).and_then(|()| sync(folder)))
        .and_then(|()| std::fs::rename(copy, path))
        .and_then(|()| sync(folder))
        .map_err(|e| StoreError::io("replace", path, e))
}

/// The number of rows and the sum of their hashes, for each table, over the columns of schema 1.
fn fingerprints(connection: &Connection) -> Result<Vec<(u64, i128)>, StoreError> {
    let of_table = |table| {
        let sql = format!(
            "SELECT count(*), coalesce(sum(hash(t)), 0) FROM (SELECT * NOT LIKE 'run' FROM {table}) t"
        );
        connection.query_row(&sql, [], |row| Ok((row.get(0)?, row.get(1)?))).tried("read every row")
    };
    TABLES.into_iter().map(of_table).collect()
}
