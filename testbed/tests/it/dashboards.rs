//! The dashboards keep to their conventions.

use serde_json::Value;
use std::collections::BTreeSet;
use testbed::dashboards::{self, panels};

/// Each file has its own copy of these parts.
#[test]
fn all_dashboards_have_the_same_variables_links_and_annotations() {
    let all = dashboards::all();
    let (first_name, first) = &all[0];
    for (name, board) in &all {
        // The fourth variable, the node, takes only one value in `node.json`.
        let variables =
            ["/templating/list/0", "/templating/list/1", "/templating/list/2", "/templating/list/3/query"];
        for part in variables.into_iter().chain(["/links", "/annotations"]) {
            let (own, wanted) = (board.pointer(part).unwrap(), first.pointer(part).unwrap());
            assert_eq!(own, wanted, "{part} differs between {name} and {first_name}");
        }
    }
}

#[test]
fn every_dashboard_keeps_to_the_conventions() {
    let mut uids = BTreeSet::new();
    for (name, board) in dashboards::all() {
        assert!(
            board["id"].is_null() && board["schemaVersion"] == 42 && board["graphTooltip"] == 1,
            "{name}"
        );
        assert!(uids.insert(board["uid"].as_str().unwrap().to_owned()), "{name}: its uid is another's");
        assert!(board["title"].as_str().unwrap().ends_with('?'), "{name}: its title asks no question");
        assert_eq!(board["tags"][0], "holdfast", "{name}");
        let variables: Vec<_> =
            board["templating"]["list"].as_array().unwrap().iter().map(|v| v["name"].clone()).collect();
        assert_eq!(variables[..4], ["datasource", "cluster", "job", "node"], "{name}");
        let link = &board["links"][0];
        assert!(link["keepTime"] == true && link["includeVars"] == true, "{name}");
        assert_eq!(board["annotations"]["list"].as_array().unwrap().len(), 4, "{name}");
        let (mut ids, mut places) = (BTreeSet::new(), Vec::new());
        for panel in panels(&board) {
            let title = panel["title"].as_str().unwrap_or_default().to_owned();
            assert!(!title.is_empty() && ids.insert(panel["id"].as_u64().unwrap()), "{name}: {title}");
            if panel["type"] == "row" {
                continue;
            }
            assert!(panel["description"].as_str().is_some_and(|text| text.len() > 10), "{name}: {title}");
            assert!(panel["fieldConfig"]["defaults"]["unit"].is_string(), "{name}: {title} has no unit");
            shows_the_present(&format!("{name}: {title}"), panel);
            places.push((panel["gridPos"].clone(), title.clone()));
            for target in panel["targets"].as_array().unwrap() {
                query_is_well_made(&format!("{name}: {title}"), target["expr"].as_str().unwrap());
            }
        }
        no_overlap(&name, &places);
    }
}

/// The last value of a time range may be an hour old, so no figure may be taken from it.
fn shows_the_present(place: &str, panel: &Value) {
    let is_chart = panel["type"] == "timeseries" || panel["type"] == "state-timeline";
    for target in panel["targets"].as_array().unwrap() {
        assert_eq!(target["instant"], !is_chart, "{place}: only a chart asks for a range");
    }
    assert!(!panel["options"]["legend"].to_string().contains("last"), "{place}: its legend has a last value");
}

/// Every selector has the matchers. Every rate has Grafana's interval, and a fallback for when that holds only one sample.
fn query_is_well_made(place: &str, query: &str) {
    for (name, matchers) in dashboards::selectors(query) {
        let has = |variable: &str| matchers.contains(&format!("{variable}=~\"${variable}\""));
        assert!(has("cluster"), "{place}: {name} is not filtered by cluster");
        assert!(has("job") || name.starts_with("cluster:"), "{place}: {name} is not filtered by job");
    }
    let rates = query.matches("rate(").count() - query.matches("irate(").count();
    assert_eq!(query.matches("[$__rate_interval]) or irate(").count(), rates, "{place}: {query}");
}

fn no_overlap(name: &str, places: &[(Value, String)]) {
    let edges = |place: &Value| {
        let of = |key: &str| place[key].as_u64().unwrap();
        (of("x"), of("y"), of("x") + of("w"), of("y") + of("h"))
    };
    for (index, (one, title)) in places.iter().enumerate() {
        let a = edges(one);
        assert!(a.2 <= 24, "{name}: {title} is too wide");
        for (other, other_title) in &places[index + 1..] {
            let b = edges(other);
            let apart = a.2 <= b.0 || b.2 <= a.0 || a.3 <= b.1 || b.3 <= a.1;
            assert!(apart, "{name}: {title} and {other_title} overlap");
        }
    }
}

#[test]
fn the_dashboards_that_alerts_name_exist() {
    let uids: BTreeSet<String> =
        dashboards::all().iter().map(|(_, b)| b["uid"].as_str().unwrap().to_owned()).collect();
    for (file, text) in stack::configs::RULES {
        let is_alias = |line: &str| line.contains("dashboard_url: *");
        for line in text.lines().filter(|line| line.trim().starts_with("dashboard_url: ") && !is_alias(line))
        {
            let uid = line.split("/d/").nth(1).and_then(|rest| rest.split('?').next()).unwrap_or_default();
            assert!(uids.contains(uid), "{file}: there is no dashboard {uid:?}: {line}");
        }
    }
}
