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

/// Every query of every panel and annotation, after the place where it stands.
pub fn queries() -> Vec<(String, String)> {
    let mut queries = Vec::new();
    for (name, board) in all() {
        let mut add = |title: &Value, target: &Value| {
            queries
                .push((format!("{name}: {title}"), target["expr"].as_str().unwrap_or_default().to_owned()));
        };
        for annotation in board["annotations"]["list"].as_array().into_iter().flatten() {
            add(&annotation["name"], &annotation["target"]);
        }
        for panel in panels(&board) {
            panel["targets"].as_array().into_iter().flatten().for_each(|target| add(&panel["title"], target));
        }
    }
    queries
}

/// Each series of Holdfast's that a PromQL text selects: its name, and the text between its braces.
pub fn selectors(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    let is_ours = |name: &str| {
        name.contains("holdfast_") || name.starts_with("http_server_") || name.starts_with("process_")
    };
    let starts = query
        .char_indices()
        .filter(move |(at, c)| is_name(*c) && !query[..*at].ends_with(|c| is_name(c) || c == '"'));
    starts.filter_map(move |(at, _)| {
        let (name, rest) =
            query[at..].split_at(query[at..].find(|c| !is_name(c)).unwrap_or(query.len() - at));
        let matchers =
            rest.strip_prefix('{').and_then(|rest| rest.split_once('}')).map_or("", |(inner, _)| inner);
        is_ours(name).then_some((name, matchers))
    })
}
