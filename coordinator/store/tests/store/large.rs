//! Histories that are larger than DuckDB's memory, and copies that are partial or damaged.

use crate::history::{History, LIMIT, mixed, open, options};
use coordinator_core::command::Command;
use coordinator_store::{
    Bookmark, HistoryFilter, Ranges, Rebuild, ResultFilter, Retention, Store, StoreError, StoreOptions,
    TestFilter, prints_of,
};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Finished tasks whose outputs shrink only to a half.
fn noisy(tasks: usize, bytes: usize) -> History {
    let hashes = (0..bytes / 16).map(|at| format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&at.to_le_bytes())));
    let (noise, mut history) = (hashes.collect::<String>(), History::default());
    history.register("w");
    for number in 0..tasks {
        history.submit(&format!("t{number}"), "command");
        history.run(&format!("t{number}"), true, &format!("\"{number} {noise}\""));
    }
    history
}

fn holding(history: &History, path: &Path) -> Store {
    let (store, _) = open(path);
    history.feed(&store, 0);
    store.flush(LIMIT).unwrap();
    store
}

/// A store at the history's index that has none of its rows.
fn empty_at(history: &History, path: &Path) -> Store {
    let (store, _) = open(path);
    store.append(history.index(), Vec::new());
    store.flush(LIMIT).unwrap();
    store
}

fn copy_packed(giver: &Store, taker: &Store) {
    for table in Store::tables().0 {
        let mut first = 0;
        while let Some((bytes, last)) = giver.export_packed(table, first..=u64::MAX, u64::MAX).unwrap() {
            assert!(bytes.len() < 9 << 20, "{} bytes at once", bytes.len());
            taker.import_packed(table, &bytes, LIMIT).unwrap();
            first = last + 1;
        }
    }
}

#[test]
fn twice_the_memory_is_written_checked_copied_deleted_and_compacted() {
    let folder = tempfile::tempdir().unwrap();
    let history = noisy(150, 1_000_000);
    let giver = holding(&history, &folder.path().join("a.duckdb"));
    assert_eq!(giver.reopen(LIMIT).unwrap(), giver.verify(|_| Ok(())).unwrap());
    assert_eq!(
        giver.export_results(&ResultFilter::default(), &folder.path().join("all.parquet")).unwrap(),
        150
    );
    let taker = empty_at(&history, &folder.path().join("b.duckdb"));
    assert_eq!(taker.incomplete_tasks(1, 150).unwrap(), Ranges::between(1, 150));
    copy_packed(&giver, &taker);
    assert_eq!(taker.digests(1, 150, u64::MAX).unwrap(), giver.digests(1, 150, u64::MAX).unwrap());
    taker.prune(Retention { keep_tasks: 110, ..Retention::UNLIMITED }, LIMIT).unwrap();
    assert_eq!(taker.incomplete_tasks(1, 150).unwrap(), Ranges::between(1, taker.coverage().pruned_through));
    taker.reopen(LIMIT).unwrap();
    assert!(taker.compact(0, LIMIT, drop).unwrap() > 15_000_000);
    assert_eq!(
        taker.prints(1..=150).unwrap(),
        prints_of(&history.machine.effects_for_rebuild()).split_off(&41)
    );
}

#[test]
fn the_backlog_is_bounded_in_bytes() {
    let folder = tempfile::tempdir().unwrap();
    let (store, _) = open(&folder.path().join("db.duckdb"));
    let (_held, (_, ending)) = (store.hold(), noisy(1, 1 << 20).entries.pop().unwrap());
    (1..=40).for_each(|index| store.append(index, ending.clone()));
    assert!(store.is_crowded() && store.health().healthy);
    (41..=200).for_each(|index| store.append(index, ending.clone()));
    assert!(store.health().needs_rebuild);
    // A writer that takes nothing does not stop the applier.
    store.wait_for_room(std::time::Duration::from_millis(10));
}

#[test]
fn a_replay_that_waits_for_room_drops_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let small = StoreOptions { backlog_bound: 20, ..options() };
    let (store, _) = Store::open(folder.path().join("db.duckdb"), small).unwrap();
    for (index, effects) in noisy(100, 1000).entries {
        store.wait_for_room(LIMIT);
        store.append(index, effects);
    }
    store.flush(LIMIT).unwrap();
    assert_eq!(store.health().rows["results"], 100);
}

#[test]
fn a_damaged_block_costs_only_the_tasks_around_it() {
    let folder = tempfile::tempdir().unwrap();
    let (history, path) = (noisy(300, 200_000), folder.path().join("db.duckdb"));
    drop(holding(&history, &path));
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    file.write_all_at(&[0x55; 512], file.metadata().unwrap().len() * 2 / 5).unwrap();
    let (store, _) = open(&path);
    assert!(store.reopen(LIMIT).and_then(|_| store.verify(|_| Ok(()))).unwrap_err().is_damage());

    store.rebuild(history.index(), Vec::new(), Rebuild::Fresh { why: "a test".into() });
    store.reopen(LIMIT).unwrap();
    let read =
        store.copy_from(&store.coverage().set_aside[0], Bookmark::default(), &mut |_, _| Ok(())).unwrap();
    let missing = store.incomplete_tasks(1, 300).unwrap();
    assert!(
        (1..150).contains(&missing.count()) && read.unreadable_rows == missing.count(),
        "{missing}: {read:?}"
    );
    let expected = prints_of(&history.machine.effects_for_rebuild());
    let differing = store.prints(1..=300).unwrap().into_iter().filter(|(seq, print)| expected[seq] != *print);
    assert_eq!(differing.map(|(seq, _)| seq).collect::<Ranges>(), missing);
}

#[test]
fn a_rebuild_keeps_the_rows_that_were_waiting() {
    let folder = tempfile::tempdir().unwrap();
    let slow = StoreOptions { linger: LIMIT, ..options() };
    let (store, history) = (Store::open(folder.path().join("db.duckdb"), slow).unwrap().0, noisy(3, 1000));
    history.feed(&store, 0);
    // The tasks have left memory.
    store.rebuild(history.index(), Vec::new(), Rebuild::Fresh { why: "a test".into() });
    store.wait_for(history.index(), LIMIT).unwrap();
    assert!(store.incomplete_tasks(1, 3).unwrap().is_empty());
}

#[test]
fn a_peer_that_missed_a_retry_does_not_void_its_result() {
    let folder = tempfile::tempdir().unwrap();
    let mut history = mixed();
    let behind = holding(&history, &folder.path().join("a.duckdb"));
    history.apply(&Command::Retry { task_id: "fails".into() });
    history.run("fails", true, "7");
    history.submit("later", "command");
    behind.rebuild(history.index(), history.machine.effects_for_rebuild(), Rebuild::Merge);
    behind.wait_for(history.index(), LIMIT).unwrap();
    let current = holding(&history, &folder.path().join("b.duckdb"));
    copy_packed(&behind, &current);
    copy_packed(&current, &behind);
    for store in [&current, &behind] {
        assert_eq!(store.task("fails").unwrap().unwrap().result.unwrap().get(), "7");
    }
    assert_eq!(current.digests(1, 9, u64::MAX).unwrap(), behind.digests(1, 9, u64::MAX).unwrap());
}

#[test]
fn another_clusters_database_is_not_imported() {
    let (own, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    drop(holding(&noisy(3, 1000), &other.path().join("db.duckdb")));
    let store = holding(&mixed(), &own.path().join("db.duckdb"));
    let before = store.health().rows;
    let error = store.import_folder(other.path(), false, &mut |_, _| Ok(())).unwrap_err();
    assert!(matches!(error, StoreError::NotImported { .. }), "{error}");
    assert_eq!(store.health().rows, before);
    let emptied = empty_at(&mixed(), &own.path().join("emptied.duckdb"));
    let error = emptied.import_folder(other.path(), false, &mut |_, _| Ok(())).unwrap_err();
    assert!(error.to_string().contains("shares no task"), "{error}");
}

#[test]
fn tests_with_long_names_stay_apart() {
    let folder = tempfile::tempdir().unwrap();
    let [a, b] = ["a", "b"].map(|end| format!("x{}{end}", "é".repeat(3000)));
    let mut history = History::default();
    history.register("w");
    history.start_run("p");
    history.run_tests(1, "batch", None, &[(&a, "passed", 2.0), (&b, "failed", 1.0)]);
    let store = holding(&history, &folder.path().join("db.duckdb"));
    let page = store
        .run_tests(&TestFilter { run: 1, name: Some(b.clone()), limit: 9, ..TestFilter::default() })
        .unwrap();
    assert_eq!((page.total, &page.tests[0].result.test), (1, &b));
    let all = store.test_history(&HistoryFilter { last: 9, limit: 9, ..HistoryFilter::default() }).unwrap();
    assert_eq!(all.tests.into_iter().map(|test| test.test).collect::<Vec<_>>(), [a, b]);
}

#[test]
fn truncated_rows_from_a_peer_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let store = holding(&noisy(2, 600), &folder.path().join("db.duckdb"));
    let (bytes, _) = store.export_packed("results", 0..=9, u64::MAX).unwrap().unwrap();
    for length in 0..bytes.len() {
        assert!(matches!(
            store.import_packed("results", &bytes[..length], LIMIT),
            Err(StoreError::BadRows { .. })
        ));
    }
    assert!(matches!(store.import_packed("tasks", &bytes, LIMIT), Err(StoreError::BadRows { .. })));
}
