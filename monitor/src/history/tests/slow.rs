//! The history over many retention periods.

use super::*;

/// DuckDB frees deleted rows only at some checkpoints, so a count of rows says nothing about the file.
#[test]
fn the_files_stop_growing_once_the_retention_is_full() {
    let folder = tempfile::tempdir().unwrap();
    let settings =
        Settings { ten_seconds_hours: 3.0, minute_days: 0.15, hour_days: 0.2, ..Settings::default() };
    let open = schema::open(Some(&folder.path().join("history.duckdb")), settings.memory_limit_mb).unwrap();
    let mut writer = Writer::new(open, settings, Arc::default());
    let nodes: Vec<String> = (0..150).map(|n| format!("node-{n}")).collect();
    let round = |second: i64| {
        // A sine does not compress.
        let values = (second * 150..).map(|n| (n as f64).sin());
        let samples =
            nodes.iter().zip(values).map(|(node, value)| sample(&metric::WRITES, Some(node), value));
        record(after(second), samples.collect())
    };
    let mut peak_bytes = [0; 3];
    for minute in 0..24 * 60 {
        writer.write_for_test(&(minute * 60..(minute + 1) * 60).map(round).collect::<Vec<_>>());
        writer.try_retention().unwrap();
        let files = std::fs::read_dir(folder.path()).unwrap();
        let bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
        let peak = &mut peak_bytes[minute as usize / (8 * 60)];
        *peak = bytes.max(*peak);
    }
    println!("peak MiB in each eight hours: {:?}", peak_bytes.map(|bytes| bytes >> 20));
    assert!(peak_bytes[2] < peak_bytes[1] + peak_bytes[1] / 10);
}
