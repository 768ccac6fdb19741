//! Reads the Grafana dashboards in `dashboards/`, for the tests that check them.

use serde_json::Value;
use std::path::Path;

/// The file name and content of every dashboard, sorted by name.
///
/// # Panics
/// If there is none, or one can't be read.
pub fn all() -> Vec<(String, Value)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dashboards");
    let mut found: Vec<(String, Value)> = std::fs::read_dir(folder)
        .expect("the folder of the dashboards can be read")
        .flatten()
        .filter(|entry| entry.path().extension().is_some_and(|extension| extension == "json"))
        .map(|entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            let text = std::fs::read_to_string(entry.path()).unwrap_or_else(|e| panic!("{name}: {e}"));
            let board = serde_json::from_str(&text).unwrap_or_else(|e| panic!("{name}: {e}"));
            (name, board)
        })
        .collect();
    assert!(!found.is_empty(), "there are no dashboards");
    found.sort_by(|a, b| a.0.cmp(&b.0));
    found
}

/// The panels of a dashboard, including those in collapsed rows.
pub fn panels(board: &Value) -> Vec<&Value> {
    let outer = board["panels"].as_array().into_iter().flatten();
    let inner = outer.clone().flat_map(|panel| panel["panels"].as_array().into_iter().flatten());
    outer.chain(inner).collect()
}
