//! Files that are damaged, another program's, too new or in use.

use crate::history::{LIMIT, mixed, open, options};
use coordinator_store::{Rebuild, ResultFilter, Retention, Store, StoreError, StoreOptions};
use std::path::{Path, PathBuf};

fn results(store: &Store) -> usize {
    store.results(&ResultFilter { limit: 100, ..ResultFilter::default() }).unwrap().tasks.len()
}

fn error_of(path: &Path) -> StoreError {
    match Store::open(path, options()) {
        Ok(_) => panic!("{} was opened", path.display()),
        Err(error) => error,
    }
}

/// A file with the mixed history in it, closed.
fn filled(folder: &Path) -> PathBuf {
    let path = folder.join("db.duckdb");
    let (store, _) = open(&path);
    mixed().feed(&store, 0);
    store.flush(LIMIT).unwrap();
    path
}

fn manifest_of(quarantine: &Path) -> (PathBuf, serde_json::Value) {
    let mut folders: Vec<_> = std::fs::read_dir(quarantine).unwrap().map(|e| e.unwrap().path()).collect();
    assert_eq!(folders.len(), 1, "{folders:?}");
    let folder = folders.remove(0);
    let manifest = std::fs::read(folder.join("manifest.json")).unwrap();
    (folder, serde_json::from_slice(&manifest).unwrap())
}

#[test]
fn a_damaged_file_is_quarantined_and_rebuilt() {
    let history = mixed();
    // The magic, the first header block, everything.
    for (name, range) in [("magic", 8..12), ("headers", 0..12_288), ("all", 0..usize::MAX)] {
        let folder = tempfile::tempdir().unwrap();
        let path = filled(folder.path());
        let mut bytes = std::fs::read(&path).unwrap();
        let end = range.end.min(bytes.len());
        bytes[range.start..end].iter_mut().for_each(|byte| *byte ^= 0x5a);
        std::fs::write(&path, &bytes).unwrap();

        let options = StoreOptions { quarantine: Some(folder.path().join("quarantine")), ..options() };
        let (store, index) = Store::open(&path, options).unwrap_or_else(|e| panic!("{name}: {e}"));
        assert_eq!(index, 0, "{name}");
        let (moved, manifest) = manifest_of(&folder.path().join("quarantine"));
        assert_eq!(std::fs::read(moved.join("db.duckdb")).unwrap(), bytes, "{name}: kept as it was");
        assert_eq!(manifest["files"][0]["bytes"], bytes.len());
        let hash = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(&bytes));
        assert_eq!(manifest["files"][0]["xxh3_128"], hash);
        assert!(manifest["why"].as_str().is_some_and(|why| !why.is_empty()));
        assert_eq!(store.health().quarantined, Some(moved.display().to_string()));

        store.rebuild(history.index(), history.machine.effects_for_rebuild(), Rebuild::Merge);
        store.wait_for(history.index(), LIMIT).unwrap();
        assert!(store.health().healthy);
        assert_eq!(results(&store), 4, "{name}");
    }
}

#[test]
fn a_truncated_file_is_quarantined() {
    let folder = tempfile::tempdir().unwrap();
    let path = filled(folder.path());
    let bytes = std::fs::read(&path).unwrap();
    std::fs::write(&path, &bytes[..5000]).unwrap();
    let (store, index) = open(&path);
    assert_eq!(index, 0);
    assert!(store.health().quarantined.is_some());
    manifest_of(&folder.path().join("quarantine"));
}

#[test]
fn damaged_content_is_reported_until_the_file_is_replaced() {
    const HEADER_BYTES: usize = 12_288;
    let folder = tempfile::tempdir().unwrap();
    let path = filled(folder.path());
    let (store, _) = open(&path);
    let bytes = std::fs::read(&path).unwrap();

    std::fs::write(&path, &bytes[..HEADER_BYTES]).unwrap();
    let error = store.prune(Retention { keep_tasks: 1, ..Retention::UNLIMITED }, LIMIT).unwrap_err();
    assert!(error.is_damage(), "{error}");

    // In a large file, a write seldom touches the damaged block. Here, the write succeeds because the bytes are back.
    std::fs::write(&path, &bytes).unwrap();
    let mut history = mixed();
    history.submit("later", "noop");
    history.feed(&store, store.applied_index());
    store.flush(LIMIT).unwrap();
    store.reopen(LIMIT).unwrap();
    let health = store.health();
    assert!(!health.healthy && health.damaged && health.unusable, "{health:?}");
    assert_eq!(health.detail, error.to_string());

    history.submit("merged", "noop");
    store.rebuild(history.index(), history.machine.effects_for_rebuild(), Rebuild::Merge);
    store.wait_for(history.index(), LIMIT).unwrap();
    assert!(store.health().unusable, "a merge keeps the file");

    history.submit("last", "noop");
    store.rebuild(
        history.index(),
        history.machine.effects_for_rebuild(),
        Rebuild::Fresh { why: health.detail },
    );
    store.wait_for(history.index(), LIMIT).unwrap();
    let health = store.health();
    assert!(health.healthy && !health.damaged && !health.unusable, "{health:?}");
}

#[test]
fn a_deleted_or_emptied_file_is_begun_anew() {
    for emptied in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let path = filled(folder.path());
        match emptied {
            true => std::fs::write(&path, b"").unwrap(),
            false => std::fs::remove_file(&path).unwrap(),
        }
        let (store, index) = open(&path);
        assert_eq!(index, 0);
        assert!(store.health().healthy);
    }
}

#[test]
fn another_programs_file_is_left_alone() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("theirs.db");
    let text = b"SQLite format 3\0 and then some more that is not ours at all".repeat(300);
    std::fs::write(&path, &text).unwrap();
    let error = error_of(&path);
    assert!(matches!(error, StoreError::Foreign { .. }), "{error}");
    assert!(error.to_string().contains("theirs.db") && error.to_string().contains("db_path"), "{error}");
    assert_eq!(std::fs::read(&path).unwrap(), text);
    let left: Vec<_> = std::fs::read_dir(folder.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(left, ["theirs.db"], "nothing of ours is left beside it");
    // Also the way of a rebuild.
    let broken = Store::broken(&path, options(), &error);
    broken.rebuild(1, Vec::new(), Rebuild::Fresh { why: "asked to".into() });
    assert!(broken.wait_for(1, LIMIT).is_err());
    assert_eq!(std::fs::read(&path).unwrap(), text);
}

#[test]
fn another_programs_duckdb_file_is_left_alone() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("theirs.duckdb");
    for sql in [
        "CREATE TABLE cats (name VARCHAR)",
        "CREATE TABLE meta (application VARCHAR, schema_version INTEGER, applied_index INTEGER); INSERT INTO meta VALUES ('cats', 1, 1)",
    ] {
        let _ = std::fs::remove_file(&path);
        let connection = duckdb::Connection::open(&path).unwrap();
        connection.execute_batch(sql).unwrap();
        drop(connection);
        let error = error_of(&path);
        assert!(matches!(error, StoreError::Foreign { .. }), "{error}");
        assert!(path.exists());
    }
}

#[test]
fn another_schema_version_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let path = filled(folder.path());
    let connection = duckdb::Connection::open(&path).unwrap();
    connection.execute_batch("UPDATE meta SET schema_version = 9").unwrap();
    drop(connection);
    let error = error_of(&path);
    assert!(matches!(error, StoreError::SchemaVersion { found: 9, .. }), "{error}");
    assert!(!folder.path().join("quarantine").exists());
}

#[test]
fn a_file_in_use_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("db.duckdb");
    let (store, _) = open(&path);
    let error = error_of(&path);
    assert!(matches!(error, StoreError::Locked { .. }), "{error}");
    drop(store);
    open(&path);
}

#[test]
fn what_is_not_the_files_fault_is_not_held_against_it() {
    let folder = tempfile::tempdir().unwrap();
    let path = filled(folder.path());
    let settings = [("no_such_setting".to_owned(), serde_json::json!(1))].into();
    let Err(error) = Store::open(&path, StoreOptions { settings, ..options() }) else { panic!("opened") };
    assert!(matches!(error, StoreError::Open { .. }), "{error}");
    assert!(error.to_string().contains("no_such_setting"), "{error}");
    assert!(path.exists() && !folder.path().join("quarantine").exists());

    let error = error_of(folder.path());
    assert!(matches!(error, StoreError::Foreign { .. }), "a folder: {error}");
    let error = error_of(&path.join("below").join("a-file.duckdb"));
    assert!(matches!(error, StoreError::Io { .. }), "below a file: {error}");
}

fn is_damage(source: duckdb::Error) -> bool {
    StoreError::DuckDb { tried: "run a statement", source }.is_damage()
}

#[test]
fn a_mistake_in_a_statement_is_no_damage_whatever_it_quotes() {
    let connection = duckdb::Connection::open_in_memory().unwrap();
    connection
        .execute_batch("CREATE TABLE t (s VARCHAR PRIMARY KEY); INSERT INTO t VALUES ('corrupt wal')")
        .unwrap();
    for sql in [
        "SELECT checksum FROM t",
        "FROM no_such_table",
        "SELEC 'corrupt database file'",
        "SELECT 'IO Error: Corrupt database file'::INTEGER",
        "INSERT INTO t VALUES ('corrupt wal')",
    ] {
        assert!(!is_damage(connection.execute_batch(sql).unwrap_err()), "{sql}");
    }
}

#[test]
fn a_failure_inside_duckdb_is_damage_only_if_it_names_wrong_content() {
    let invalidated = "FATAL Error: Failed: database has been invalidated because of a previous fatal error. Original error:";
    for (error, expected) in [
        ("INTERNAL Error: Attempted to access index 1 within vector of size 1", false),
        ("IO Error: Could not read from file \"db\": Stale file handle", false),
        ("IO Error: Could not read from file \"db\": Input/output error", true),
        ("IO Error: Corrupt database file: computed checksum 1 does not match stored checksum 2", true),
        ("INTERNAL Error: Failure while replaying WAL file \"db.wal\": Invalid WAL entry type!", true),
    ] {
        for text in [error.to_owned(), format!("{invalidated} \"{error}\"")] {
            let code = duckdb::ffi::Error::new(duckdb::ffi::DuckDBError);
            assert_eq!(is_damage(duckdb::Error::DuckDBFailure(code, Some(text.clone()))), expected, "{text}");
        }
    }
}

#[test]
fn a_sound_file_that_our_statements_do_not_fit_is_not_quarantined() {
    for sql in ["ALTER TABLE meta RENAME merged_index TO other", "ALTER TABLE events RENAME TO other"] {
        let folder = tempfile::tempdir().unwrap();
        let path = filled(folder.path());
        duckdb::Connection::open(&path).unwrap().execute_batch(sql).unwrap();

        let error = error_of(&path);
        assert!(!error.is_damage(), "{error}");
        assert!(path.exists() && !folder.path().join("quarantine").exists(), "{sql}");
    }
}

#[test]
fn a_file_that_lacks_a_table_says_so_and_is_replaced_only_on_request() {
    let folder = tempfile::tempdir().unwrap();
    let path = filled(folder.path());
    duckdb::Connection::open(&path).unwrap().execute_batch("DROP TABLE events").unwrap();

    let store = Store::broken(&path, options(), &error_of(&path));
    let health = store.health();
    assert!(health.not_ours && !health.damaged, "{health:?}");
    assert!(health.detail.contains("lacks the table `events`"), "{}", health.detail);

    let history = mixed();
    let request = Rebuild::Fresh { why: "a request".into() };
    store.rebuild(history.index(), history.machine.effects_for_rebuild(), request);
    store.wait_for(history.index(), LIMIT).unwrap();
    assert!(store.health().healthy, "{:?}", store.health());
    assert_eq!(results(&store), 4);
}

#[test]
fn a_broken_store_drops_and_says_why_until_it_is_rebuilt() {
    let folder = tempfile::tempdir().unwrap();
    let path = filled(folder.path());
    let connection = duckdb::Connection::open(&path).unwrap();
    connection.execute_batch("UPDATE meta SET schema_version = 9").unwrap();
    drop(connection);
    let error = error_of(&path);
    let store = Store::broken(&path, options(), &error);
    let history = mixed();
    history.feed(&store, 0);
    let health = store.health();
    assert!(!health.healthy && health.needs_rebuild, "{health:?}");
    assert!(health.detail.contains("schema version 9"), "{}", health.detail);
    assert!(store.results(&ResultFilter::default()).unwrap_err().to_string().contains("schema version 9"));

    // Merging into a file of another version is refused; a fresh one takes its place.
    let effects = history.machine.effects_for_rebuild();
    store.rebuild(history.index(), effects.clone(), Rebuild::Merge);
    assert!(store.wait_for(history.index(), LIMIT).is_err());
    store.rebuild(history.index(), effects, Rebuild::Fresh { why: "another version".into() });
    store.wait_for(history.index(), LIMIT).unwrap();
    assert!(store.health().healthy, "{:?}", store.health());
    assert_eq!(results(&store), 4);
    let (_, manifest) = manifest_of(&folder.path().join("quarantine"));
    assert_eq!(manifest["why"], "another version");
}

fn rebuild_afresh(path: &Path) {
    let (store, history) = (open(path).0, mixed());
    store.rebuild(
        history.index(),
        history.machine.effects_for_rebuild(),
        Rebuild::Fresh { why: "a test".into() },
    );
    store.reopen(LIMIT).unwrap();
    assert_eq!(results(&store), 4);
}

#[test]
fn every_write_ahead_log_goes_with_its_database() {
    let sidecars = ["db.duckdb.wal.checkpoint", "db.duckdb.wal.recovery", "db.duckdb.migrating"];
    for deleted in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let path = filled(folder.path());
        match deleted {
            true => std::fs::remove_file(&path).unwrap(),
            false => std::fs::write(&path, [7; 20_000]).unwrap(),
        }
        sidecars.iter().for_each(|name| std::fs::write(folder.path().join(name), "old").unwrap());
        assert_eq!(open(&path).1, 0);
        let (kept, manifest) = manifest_of(&folder.path().join("quarantine"));
        for name in sidecars {
            assert!(kept.join(name).exists() && !folder.path().join(name).exists(), "{name}: {manifest}");
        }
    }
}

#[test]
fn a_database_behind_a_link_is_rebuilt_behind_it() {
    let (data, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (link, file) = (data.path().join("db.duckdb"), filled(disk.path()));
    std::os::unix::fs::symlink(&file, &link).unwrap();
    rebuild_afresh(&link);
    assert!(link.is_symlink() && file.is_file());
    let (kept, _) = manifest_of(&data.path().join("quarantine"));
    assert!(kept.join("db.duckdb").symlink_metadata().unwrap().is_file());
}

#[test]
fn a_deleted_file_stays_open_until_it_can_be_saved() {
    let folder = tempfile::tempdir().unwrap();
    let (store, _) = open(&filled(folder.path()));
    std::fs::remove_dir_all(folder.path()).unwrap();
    assert!(!store.reopen(LIMIT).unwrap_err().is_damage());
    assert!(store.is_unlinked() && results(&store) == 4);

    std::fs::create_dir(folder.path()).unwrap();
    assert!(store.reopen(LIMIT).unwrap_err().is_damage());
    drop(store);
    drop(open(&folder.path().join("db.duckdb")));
    let (kept, _) = manifest_of(&folder.path().join("quarantine"));
    assert_eq!(results(&open(&kept.join("db.duckdb.unlinked")).0), 4);
}

#[test]
fn a_read_error_beside_the_database_changes_nothing() {
    for suffix in ["duckdb.owner", "duckdb.coverage"] {
        let folder = tempfile::tempdir().unwrap();
        let path = filled(folder.path());
        let results_before = results(&open(&path).0);
        let file = path.with_extension(suffix);
        let content = std::fs::read(&file).unwrap_or_default();

        // Reading the start of a process's memory fails with EIO.
        let _ = std::fs::remove_file(&file);
        std::os::unix::fs::symlink("/proc/self/mem", &file).unwrap();
        let error = error_of(&path);
        assert!(matches!(error, StoreError::Io { tried: "read", .. }), "{error}");
        assert!(!Store::broken(&path, options(), &error).health().not_ours);
        assert!(!coordinator_store::files_of(&path).is_ok_and(|files| files.is_empty()));
        assert!(file.is_symlink());

        std::fs::remove_file(&file).unwrap();
        std::fs::write(&file, content).unwrap();
        assert_eq!(results(&open(&path).0), results_before);
    }
}
