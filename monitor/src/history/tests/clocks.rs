//! The history while the monitor's clock is wrong.

use super::*;

const YEAR_SECONDS: i64 = 365 * 86_400;

fn writer() -> Writer {
    Writer::new(schema::open(None, 64).unwrap(), Settings::default(), Arc::default())
}

/// Writes a round for each of these seconds of the nodes' time, with the monitor's clock ahead of it, and applies the
/// retention.
fn measure(writer: &mut Writer, seconds: std::ops::Range<i64>, ahead_seconds: i64) {
    for second in seconds {
        let round = record(after(second + ahead_seconds), vec![sample(&metric::WRITES, Some("node-1"), 1.0)]);
        writer.write_for_test(&[Record { cluster_at: Some(after(second)), ..round }]);
    }
    writer.try_retention().unwrap();
}

/// How many rows a question for the first 30 seconds finds in a tier.
fn first_rows(writer: &Writer, tier: usize) -> u64 {
    let held = writer.open.tier_ranges[tier];
    let from_ms = held.from_ms.max(after(0).as_millisecond());
    let to_ms = held.to_ms.min(after(30).as_millisecond());
    let sql = format!("SELECT count(*) FROM {} WHERE at_ms >= ? AND at_ms < ?", tier::table(tier));
    writer.open.connection.query_row(&sql, [from_ms, to_ms], |row| row.get(0)).unwrap()
}

#[test]
fn measurements_are_kept_and_joined_once_a_clock_that_was_ahead_is_corrected() {
    let mut writer = writer();
    measure(&mut writer, -20..0, 3 * 3_600);

    measure(&mut writer, 0..31, 0);

    assert_eq!([0, 1].map(|tier| first_rows(&writer, tier)), [30, 3]);
}

#[test]
fn a_clock_that_is_wrong_for_a_while_drops_nothing_and_doubles_nothing() {
    for ahead_seconds in [2 * YEAR_SECONDS, -2 * YEAR_SECONDS] {
        let mut writer = writer();
        measure(&mut writer, 0..31, 0);

        measure(&mut writer, 31..45, ahead_seconds);
        measure(&mut writer, 45..61, 0);

        assert_eq!([0, 1, 2].map(|tier| first_rows(&writer, tier)), [30, 3, 1], "{ahead_seconds}");
    }
}

#[test]
fn nothing_expires_while_no_node_tells_the_time() {
    let mut writer = writer();
    measure(&mut writer, 0..30, 0);

    writer.write_for_test(&[Record { cluster_at: None, ..record(after(YEAR_SECONDS), vec![]) }]);
    writer.try_retention().unwrap();
    assert_eq!(first_rows(&writer, 0), 30);

    measure(&mut writer, YEAR_SECONDS..YEAR_SECONDS + 1, 0);
    assert_eq!(writer.open.rows[0], 1);
}
