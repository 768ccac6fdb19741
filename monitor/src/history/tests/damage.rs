use super::*;
use crate::self_check::OwnState;

const BLOCK_BYTES: usize = 256 << 10;
const SECONDS: i64 = 130;
const LINES: u64 = 20_000;

fn open(path: &Path) -> History {
    History::open(Some(path), &Settings::default()).unwrap()
}

/// Writes a file with samples in three tiers, and log lines in several blocks.
fn sound_file(path: &Path) -> Vec<u8> {
    let history = open(path);
    fill(&history, 0..SECONDS);
    history.close();
    let sql = format!("INSERT INTO log_lines SELECT n, sha256(n::TEXT) FROM range({LINES}) t(n); CHECKPOINT");
    Connection::open(path).unwrap().execute_batch(&sql).unwrap();
    std::fs::read(path).unwrap()
}

/// Reads every value of a table as a query would, and returns the number of rows.
async fn read(history: &History, table: &'static str) -> Result<u64, HistoryError> {
    use error::HistoryContext;
    let sql = format!("SELECT count(*), bit_xor(hash(t)) FROM {table} t");
    history
        .with_reader(QUERY_TIMEOUT, move |reader| reader.query_row(&sql, [], |row| row.get(0)).tried("read"))
        .await
}

fn shown(history: &History) -> String {
    OwnState { history: history.status(), ..OwnState::default() }.faults().join("\n")
}

#[tokio::test]
async fn a_bad_sector_in_any_block_is_reported_and_the_rest_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let sound = sound_file(&folder.path().join(FILE));
    let (mut notices, mut has_kept_a_part) = (String::new(), false);
    for at in (20_000..sound.len()).step_by(BLOCK_BYTES) {
        let (path, mut bytes) = (folder.path().join(format!("{at}.duckdb")), sound.clone());
        bytes[at] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        let history = open(&path);
        for table in ["log_lines", tier::table(0), tier::table(1), tier::table(2)] {
            assert!(matches!(read(&history, table).await, Ok(_) | Err(HistoryError::Damaged { .. })));
        }
        fill(&history, 180..181);
        let (notice, lines) = (shown(&history), read(&history, "log_lines").await.unwrap());
        let is_all_lost = notice.contains("nothing could be read");
        let counted = format!("{} of {LINES} rows of log_lines", LINES - lines);
        assert!(lines == LINES || is_all_lost || notice.contains(&counted), "{lines}: {notice}");
        has_kept_a_part |= (1..LINES).contains(&lines);
        // The other tiers stand in for one that is lost.
        let first = if is_all_lost || notice.contains("rows of series") { 180.0 } else { 29.5 };
        assert_eq!(ask(&history, 0, 240, 60).await.series[0].points[0].mean, first, "{notice}");
        history.close();
        notices += &format!("{notice}\n");
    }
    assert!(has_kept_a_part && notices.contains("rows of samples_1s"), "{notices}");
}

#[tokio::test]
async fn a_damaged_write_ahead_log_costs_only_its_rounds_and_the_notice_lasts_as_long_as_the_old_file() {
    let folder = tempfile::tempdir().unwrap();
    let (path, wal) = (folder.path().join(FILE), folder.path().join("history.duckdb.wal"));
    sound_file(&path);
    let sql = "PRAGMA disable_checkpoint_on_shutdown; INSERT INTO log_lines VALUES (1, repeat('x', 9000));
        INSERT INTO log_lines VALUES (2, 'y')";
    Connection::open(&path).unwrap().execute_batch(sql).unwrap();
    let mut bytes = std::fs::read(&wal).unwrap();
    bytes[4_096] ^= 1;
    std::fs::write(&wal, bytes).unwrap();
    open(&path).close();

    let history = open(&path);
    assert!(shown(&history).contains("lost the newest rounds"), "{}", shown(&history));
    assert_eq!(read(&history, "log_lines").await.unwrap(), LINES);
    std::fs::remove_file(history.status().put_aside.unwrap()).unwrap();
    assert_eq!(shown(&history), "");
    history.close();
}

#[tokio::test]
async fn a_copy_that_lacks_memory_or_is_killed_loses_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(FILE);
    let sound = sound_file(&path);
    let error = salvage::replace(&path, "a bad sector", 1).unwrap_err().to_string();
    assert!(error.contains("can't be copied yet") && api::integrity::is_out_of_memory(&error), "{error}");
    assert!(matches!(schema::open(Some(&path), 0), Err(HistoryError::Unavailable { .. })));
    assert!(std::fs::read(&path).unwrap() == sound && folder.path().read_dir().unwrap().count() == 1);

    // A kill between the two renames leaves only the new file, under its temporary name.
    std::fs::rename(&path, folder.path().join("history.duckdb.salvaged")).unwrap();
    let history = open(&path);
    assert_eq!(read(&history, "log_lines").await.unwrap(), LINES);
    history.close();
}

#[test]
fn a_lack_of_memory_or_space_is_no_damage() {
    for cause in ["failed to pin block of size 256.0 KiB", "Could not write file: No space left on device"] {
        assert!(!program::duckdb_errors::proves_damage(&format!(
            "Failure while replaying WAL file: {cause}"
        )));
    }
}

#[tokio::test]
async fn a_file_that_is_deleted_moved_or_replaced_while_open_is_reported_and_stays_readable() {
    for command in ["rm $0", "rm -r ../data", "mv $0 ..", "cp $0 copy; mv copy $0"] {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let history = open(&data.join(FILE));
        fill(&history, 7..8);
        assert!(
            std::process::Command::new("sh")
                .args(["-c", command, FILE])
                .current_dir(&data)
                .status()
                .unwrap()
                .success()
        );
        assert!(shown(&history).contains("was deleted, moved or replaced"), "{command}");
        assert_eq!(ask(&history, 7, 8, 1).await.series[0].points[0].mean, 7.0, "{command}");
        history.close();
        assert_eq!(shown(&open(&data.join(FILE))), "", "{command}");
    }
}
