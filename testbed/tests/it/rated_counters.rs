//! Every counter that a panel or a rule takes a rate of is exported before its first event.
//!
//! `rate()` and `increase()` never count the value that a series is born with.

use api::metrics::{ALL, Kind};
use rustix::process::Signal;
use stack::configs::RULES;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use testbed::full_product::FullProduct;
use testbed::scrape::Samples;
use testbed::{dashboards, runtime, wait};

const LIMIT: Duration = Duration::from_secs(120);

/// The names of the counters and histograms in the dashboards' and the rules' rates.
fn rated() -> BTreeSet<String> {
    let queries = dashboards::queries().into_iter().map(|(_, query)| query);
    let mut names = BTreeSet::new();
    for text in queries.chain(RULES.iter().map(|(_, text)| (*text).to_owned())) {
        for argument in ["rate(", "increase("].iter().flat_map(|function| text.split(function).skip(1)) {
            let selector = argument.split('[').next().unwrap();
            names.extend(dashboards::selectors(selector).map(|(name, _)| name.to_owned()));
        }
    }
    let counts = || ALL.iter().filter(|metric| metric.kind != Kind::Gauge);
    names.retain(|name| counts().any(|metric| name.starts_with(&metric.prometheus_name())));
    names
}

/// The rated series of every program, each after the program's URL. Of the requests these are the submissions only.
async fn series(whole: &FullProduct) -> Result<BTreeMap<(String, String, String), f64>, String> {
    let (names, mut series) = (rated(), BTreeMap::new());
    for url in whole.metrics_urls() {
        let samples = Samples::of(&wait::http(), &url).await?;
        for name in &names {
            let is_request = name.starts_with("http_server_");
            let submissions = [("http_request_method", "POST"), ("http_route", "/api/tasks")];
            for sample in samples.of_name(name, if is_request { &submissions } else { &[] }) {
                series.insert((url.clone(), name.clone(), format!("{:?}", sample.labels)), sample.value);
            }
        }
    }
    Ok(series)
}

#[test]
fn no_rated_series_is_born_with_its_first_event() {
    runtime().block_on(async {
        let whole = FullProduct::start(3, &[]).await.unwrap();
        let names = rated();
        assert!(names.len() > 30, "does the search still fit the files? {names:?}");
        let idle = wait::until("an idle cluster to export every rated counter", LIMIT, || async {
            let idle = series(&whole).await?;
            let missing: Vec<_> =
                names.iter().filter(|name| !idle.keys().any(|(_, has, _)| has == *name)).collect();
            if missing.is_empty() { Ok(idle) } else { Err(format!("missing: {missing:?}")) }
        });
        let idle = idle.await.unwrap();

        // Tasks of every outcome, a refusal, a crash and its repair.
        whole.run_sample_tasks().await.unwrap();
        let post = async |path: &str| {
            let request = wait::http().post(whole.places()[0].url(path)).timeout(LIMIT);
            let body = if path == "/api/tasks" {
                serde_json::json!({"type": "noop"})
            } else {
                serde_json::json!({})
            };
            request.json(&body).send().await.unwrap().status()
        };
        assert_eq!(post("/api/maintenance/enable").await, 200);
        assert_eq!(post("/api/tasks").await, 503);
        assert_eq!(post("/api/maintenance/disable").await, 200);
        assert!(whole.coordinator("node-2").unwrap().signal(Signal::KILL));
        let later = wait::until("the repair to be counted", LIMIT, || async {
            let later = series(&whole).await?;
            let is_counted = later.iter().any(|((_, name, labels), value)| {
                name == "holdfast_recovery_outcomes_total" && labels.contains("repaired") && *value > 0.0
            });
            if is_counted { Ok(later) } else { Err("no repair is counted".to_owned()) }
        });
        let later = later.await.unwrap();
        let born: Vec<_> = later.iter().filter(|(series, _)| !idle.contains_key(series)).collect();
        assert!(born.is_empty(), "born with their first value: {born:#?}");
    });
}
