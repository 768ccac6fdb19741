//! Databases of earlier releases.

use crate::history::{LIMIT, mixed, open};
use api::history::HistoryState;
use coordinator_store::{Bookmark, Store, StoreError, prints_of};
use std::path::{Path, PathBuf};

/// The mixed history in a file of schema 2, whose write-ahead log holds the changes that `sql` makes.
fn of_schema_2(folder: &Path, sql: &str) -> PathBuf {
    let path = folder.join("db.duckdb");
    mixed().feed(&open(&path).0, 0);
    let connection = duckdb::Connection::open(&path).unwrap();
    for table in Store::tables().0 {
        for column in ["text_first", "text_pieces", "text_bytes"] {
            connection.execute_batch(&format!("ALTER TABLE {table} DROP {column}")).unwrap();
        }
    }
    let older = "DROP TABLE texts; ALTER TABLE meta DROP merged_index; UPDATE meta SET schema_version = 2; CHECKPOINT;
        PRAGMA disable_checkpoint_on_shutdown; SET checkpoint_threshold = '1TB'";
    connection.execute_batch(&format!("{older}; {sql}")).unwrap();
    path
}

fn migrated(path: &Path) -> Store {
    let (store, index) = open(path);
    assert_eq!((index, store.history().state), (mixed().index(), HistoryState::Migrating));
    let read = store.copy_from(&store.original().unwrap(), Bookmark::default(), &mut |_, _| Ok(())).unwrap();
    assert_eq!((read.unreadable_rows, read.total), (0, store.health().rows.values().sum()));
    assert_eq!(store.prints(0..9).unwrap(), prints_of(&mixed().machine.effects_for_rebuild()));
    store
}

#[test]
fn schema_1_is_copied_and_its_file_stays_as_it_was() {
    let folder = tempfile::tempdir().unwrap();
    let older =
        "DROP TABLE tests; DROP TABLE runs; ALTER TABLE tasks DROP run; UPDATE meta SET schema_version = 1";
    let path = of_schema_2(folder.path(), older);
    let bytes = std::fs::read(&path).unwrap();
    assert!(std::fs::read(migrated(&path).original().unwrap()).unwrap() == bytes);
}

#[test]
fn texts_that_no_scan_can_hold_are_copied() {
    let folder = tempfile::tempdir().unwrap();
    // The shorter texts spread the rows over several segments, as in real files.
    let loud = "INSERT INTO results SELECT 1, n, 100 + n, 't', 'k', 'failed', 1, NULL, '2026-01-01', NULL,
        n || repeat('x', if(n % 2 = 0, 1000000, 3900)) FROM range(440) numbers(n)";
    let store = migrated(&of_schema_2(folder.path(), &format!("{loud}; CHECKPOINT")));
    assert_eq!(store.health().rows["results"], 445);
}

#[test]
fn a_migration_that_is_stopped_at_any_step_continues() {
    let folder = tempfile::tempdir().unwrap();
    let path = of_schema_2(
        folder.path(),
        "INSERT INTO events VALUES (1, 9, '2026-01-01', 'only in the log', '', '')",
    );
    // Killed between the moves of the file and of its write-ahead log.
    let original = folder.path().join("db.duckdb.original");
    std::fs::create_dir(&original).unwrap();
    std::fs::write(original.join(".moving"), "").unwrap();
    std::fs::rename(&path, original.join("db.duckdb")).unwrap();
    let mut mark = Bookmark::default();
    loop {
        let ((store, _), mut steps) = (open(&path), 0);
        let copied = store.copy_from(&store.original().unwrap(), mark, &mut |reached, _| {
            (mark, steps) = (reached, steps + 1);
            if steps < 3 { Ok(()) } else { Err(StoreError::Interrupted) }
        });
        if !matches!(copied, Err(StoreError::Interrupted)) {
            assert_eq!(copied.unwrap().total, store.reopen(LIMIT).unwrap());
            break;
        }
    }
    assert_eq!(migrated(&path).health().rows["events"], 3);
    assert!(!folder.path().join("quarantine").exists());
}
