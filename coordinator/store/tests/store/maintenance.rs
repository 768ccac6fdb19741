//! What the writer does between batches: reopening, a peer's history, pruning, and holding still
//! for a rebuild.

use crate::history::{History, LIMIT, mixed, open, options};
use coordinator_store::{Rebuild, ResultFilter, Retention, Store, StoreOptions, prints_of};
use std::path::Path;

fn all() -> ResultFilter {
    ResultFilter { limit: 100, ..ResultFilter::default() }
}

fn ids(store: &Store) -> Vec<String> {
    store.results(&all()).unwrap().tasks.into_iter().map(|task| task.task_id).collect()
}

fn filled(folder: &Path) -> Store {
    let (store, _) = open(&folder.join("db.duckdb"));
    mixed().feed(&store, 0);
    store.flush(LIMIT).unwrap();
    store
}

/// What is done to a file's bytes.
type Damage = fn(&mut Vec<u8>);

#[test]
fn a_peers_history_is_taken_in_once() {
    let folder = tempfile::tempdir().unwrap();
    let giver = filled(&folder.path().join("a"));
    let (taker, _) = open(&folder.path().join("b").join("db.duckdb"));
    let file = folder.path().join("slice's.parquet");
    for round in 0..2 {
        let mut added = 0;
        for table in Store::tables().0 {
            let slice = giver.export_slice(table, 0, u64::MAX, &file).unwrap();
            assert!(!slice.more);
            added += taker.import(table, &file, LIMIT).unwrap();
        }
        assert_eq!(added > 0, round == 0, "round {round}: {added}");
    }
    assert_eq!(taker.health().rows, giver.health().rows);
    let (reader, released) = (duckdb::Connection::open_in_memory().unwrap(), include_str!("schema-2.txt"));
    for table in Store::tables().0 {
        giver.export_slice(table, 0, u64::MAX, &file).unwrap();
        let sql = "SELECT string_agg(column_name || ' ' || column_type) FROM (DESCRIBE FROM read_parquet(?))";
        let columns: String = reader.query_row(sql, [file.to_str()], |row| row.get(0)).unwrap();
        let expected = released.lines().filter_map(|line| line.strip_prefix(&format!("{table}.")));
        let expected: Vec<_> =
            expected.map(|line| line.replace(" always", "").replace(" or none", "")).collect();
        assert_eq!(columns, expected.join(","), "the Parquet columns stay those of schema 2");
    }
    assert_eq!(ids(&taker), ids(&giver));
    assert_eq!(taker.prints(0..100).unwrap(), giver.prints(0..100).unwrap());
    assert!(
        giver.export_slice("cats", 0, u64::MAX, &file).unwrap_err().to_string().contains("no table `cats`")
    );
}

#[test]
fn a_rebuilt_file_and_a_peers_history_make_one() {
    let folder = tempfile::tempdir().unwrap();
    let giver = filled(&folder.path().join("a"));
    let history = mixed();
    let (taker, _) = open(&folder.path().join("b").join("db.duckdb"));
    taker.rebuild(history.index(), history.machine.effects_for_rebuild(), Rebuild::Merge);
    taker.wait_for(history.index(), LIMIT).unwrap();
    assert!(taker.history_may_be_incomplete());
    let file = folder.path().join("slice.parquet");
    for table in Store::tables().0 {
        giver.export_slice(table, 0, u64::MAX, &file).unwrap();
        taker.import(table, &file, LIMIT).unwrap();
    }
    taker.history_restored(0).unwrap();
    assert!(!taker.history_may_be_incomplete());
    assert_eq!(ids(&taker), ids(&giver));
    assert_eq!(taker.prints(0..100).unwrap(), giver.prints(0..100).unwrap());
    for id in ids(&giver) {
        let task = |store: &Store| serde_json::to_value(store.task(&id).unwrap().unwrap()).unwrap();
        assert_eq!(task(&taker), task(&giver), "{id}");
    }
}

#[test]
fn what_memory_holds_is_what_the_file_holds() {
    let folder = tempfile::tempdir().unwrap();
    let store = filled(folder.path());
    let own = prints_of(&mixed().machine.effects_for_rebuild());
    let theirs = store.prints(0..100).unwrap();
    assert!(own.len() > 3);
    for (seq, print) in own {
        assert_eq!(theirs.get(&seq), Some(&print), "task number {seq}");
    }
}

#[test]
fn a_small_file_that_unpacks_to_more_than_any_row_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let (taker, _) = open(&folder.path().join("db.duckdb"));
    let file = folder.path().join("slice.parquet");
    let sql = format!(
        "COPY (SELECT 1::UBIGINT AS log_index, n::UINTEGER AS place, now()::TIMESTAMP AS happened_at, 'k' AS kind,
             's' AS subject, repeat('x', 40000000) AS detail FROM range(2) numbers(n))
         TO '{}' (FORMAT parquet, COMPRESSION zstd)",
        file.display()
    );
    duckdb::Connection::open_in_memory().unwrap().execute_batch(&sql).unwrap();
    assert!(std::fs::metadata(&file).unwrap().len() < 1 << 20);
    let why = taker.import("events", &file, LIMIT).unwrap_err().to_string();
    assert!(why.contains("rows of `events` unpack to 400"), "{why}");
    assert_eq!(taker.health().rows["events"], 0);
}

#[test]
fn results_leave_as_parquet() {
    let folder = tempfile::tempdir().unwrap();
    let store = filled(folder.path());
    let file = folder.path().join("results.parquet");
    let count = store.export_results(&all(), &file).unwrap();
    assert_eq!(count as usize, ids(&store).len());
    let connection = duckdb::Connection::open_in_memory().unwrap();
    let sql = format!(
        "SELECT count(*), count(DISTINCT task_id), min(finished_at) IS NOT NULL FROM '{}'",
        file.display()
    );
    let row =
        connection.query_row(&sql, [], |row| Ok((row.get::<_, u64>(0)?, row.get::<_, u64>(1)?, row.get(2)?)));
    assert_eq!(row.unwrap(), (count, count, true));
    let none = ResultFilter { kind: Some("nothing".into()), ..all() };
    assert_eq!(store.export_results(&none, &file).unwrap(), 0);
}

#[test]
fn a_file_that_is_damaged_while_it_is_open_is_seen() {
    let flip = |bytes: &mut Vec<u8>| bytes[12_288 + 300..].iter_mut().step_by(97).for_each(|b| *b ^= 0x41);
    let cut = |bytes: &mut Vec<u8>| bytes.truncate(8192);
    let damages: [(&str, Option<Damage>); 4] =
        [("none", Some(|_| ())), ("flipped", Some(flip)), ("cut", Some(cut)), ("deleted", None)];
    for (name, damage) in damages {
        let folder = tempfile::tempdir().unwrap();
        let store = filled(folder.path());
        let path = store.path().to_owned();
        store.reopen(LIMIT).unwrap();
        match damage {
            Some(change) => {
                let mut bytes = std::fs::read(&path).unwrap();
                change(&mut bytes);
                std::fs::write(&path, bytes).unwrap();
            }
            None => std::fs::remove_file(&path).unwrap(),
        }
        let sound = store.reopen(LIMIT).and_then(|_| {
            store.verify(|_| Ok(()))?;
            store.prints(0..100)
        });
        assert_eq!(sound.is_ok(), name == "none", "{name}: {sound:?}");
        // Either way it can be rebuilt from memory.
        let history = mixed();
        let hold = store.hold();
        store.rebuild(
            history.index(),
            history.machine.effects_for_rebuild(),
            Rebuild::Fresh { why: name.into() },
        );
        drop(hold);
        store.reopen(LIMIT).unwrap();
        assert!(store.health().healthy, "{name}: {:?}", store.health());
        assert_eq!(ids(&store).len(), 4, "{name}");
    }
}

#[test]
fn what_comes_while_it_holds_still_is_written_behind_the_rebuild() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("db.duckdb");
    let (store, _) = coordinator_store::Store::open(&path, options()).unwrap();
    let mut history = mixed();
    history.feed(&store, 0);
    store.flush(LIMIT).unwrap();
    let hold = store.hold();
    let (index, effects) = (history.index(), history.machine.effects_for_rebuild());
    history.submit("later", "noop");
    history.feed(&store, index);
    store.rebuild(index, effects, Rebuild::Fresh { why: "a test".into() });
    drop(hold);
    store.wait_for(history.index(), LIMIT).unwrap();
    let prints = store.prints(0..1000).unwrap();
    assert_eq!(prints.len(), prints_of(&history.machine.effects_for_rebuild()).len());
    // An unused hold leaves everything as it was.
    drop(store.hold());
    history.submit("last", "noop");
    let index = history.index() - 1;
    history.feed(&store, index);
    store.flush(LIMIT).unwrap();
    assert!(store.health().healthy);
}

/// A store at `path` whose 40 results, of 50 kB when compressed, were cut down to 2.
fn mostly_deleted(path: &Path) -> Store {
    let (store, _) = open(path);
    let mut history = History::default();
    history.register("w");
    for number in 0..40_u64 {
        let noise: String = (0..6_250)
            .map(|at| format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&(number << 32 | at).to_le_bytes())))
            .collect();
        history.submit(&format!("t{number}"), "command");
        history.run(&format!("t{number}"), true, &format!("\"{noise}\""));
    }
    history.feed(&store, 0);
    store.flush(LIMIT).unwrap();
    store.reopen(LIMIT).unwrap();
    store.prune(Retention { keep_tasks: 2, ..Retention::UNLIMITED }, LIMIT).unwrap();
    store.reopen(LIMIT).unwrap();
    store
}

#[test]
fn a_compaction_shrinks_the_file_where_it_is_and_keeps_its_rows() {
    let folder = tempfile::tempdir().unwrap();
    let (link, file) = (folder.path().join("link.duckdb"), folder.path().join("it's \"far\".duckdb"));
    std::os::unix::fs::symlink(&file, &link).unwrap();
    let store = mostly_deleted(&link);
    let (before, prints) = (store.health(), store.prints(0..100).unwrap());
    let freed = store.compact(0, LIMIT, drop).unwrap();
    let after = store.health();
    assert!(
        freed > 1_800_000 && after.file_bytes == before.file_bytes - freed,
        "{freed} {before:?} {after:?}"
    );
    assert!(after.healthy && link.is_symlink());
    assert_eq!((after.rows, after.durable_index), (before.rows, before.durable_index));
    assert_eq!(store.compact(0, LIMIT, drop).unwrap(), 0, "nothing is left to gain");
    store.close();
    assert_eq!(open(&link).0.prints(0..100).unwrap(), prints);
}

#[test]
fn new_and_compacted_files_have_the_format_that_every_release_opens() {
    // The header has a checksum, `DUCK`, and then the number of the format.
    let format_of =
        |path: &Path| u64::from_le_bytes(std::fs::read(path).unwrap()[12..20].try_into().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("db.duckdb");

    let store = mostly_deleted(&path);
    assert_eq!(format_of(&path), 64);

    assert!(store.compact(0, LIMIT, drop).unwrap() > 0);
    assert_eq!(format_of(&path), 64);
}

#[test]
fn a_compaction_gives_way_to_rows_that_wait() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("db.duckdb");
    let index = mostly_deleted(&path).health().durable_index;
    let (store, _) = Store::open(&path, StoreOptions { backlog_bound: 10, ..options() }).unwrap();
    let (held, mut history) = (store.hold(), History::default());
    (0..8).for_each(|number| history.submit(&format!("new{number}"), "command"));
    history.entries.into_iter().for_each(|(at, effects)| store.append(index + at, effects));
    let error = store.compact(0, LIMIT, drop).unwrap_err().to_string();
    assert!(error.contains("too many new rows are waiting"), "{error}");
    drop(held);
    store.flush(LIMIT).unwrap();
    assert_eq!((store.health().healthy, store.health().rows["tasks"]), (true, 10));
    assert!(!folder.path().join("db.duckdb.compacting").exists());
}
