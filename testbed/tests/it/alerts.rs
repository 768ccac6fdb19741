//! Every alert is complete: labels, texts, a test that it fires and one that it does not, a runbook.

use stack::configs::RULES;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|e| panic!("{path}: {e}"))
}

/// The alerts with the keys of each, as the rules have them, one a line.
fn alerts() -> BTreeMap<String, BTreeMap<String, String>> {
    let mut alerts: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for (_, text) in RULES {
        let mut last = None;
        let mut anchors = BTreeMap::new();
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            if let Some(name) = line.strip_prefix("- alert: ") {
                assert!(!alerts.contains_key(name), "{name} is there twice");
                last = Some(name.to_owned());
                alerts.insert(name.to_owned(), BTreeMap::new());
            } else if line.starts_with("- record: ") {
                last = None;
            } else if let (Some(alert), Some((key, value))) = (&last, line.split_once(": ")) {
                let value = match value.strip_prefix('&').and_then(|rest| rest.split_once(' ')) {
                    Some((anchor, value)) => *anchors.entry(anchor).or_insert(value),
                    None => value.strip_prefix('*').map_or(value, |anchor| anchors[anchor]),
                };
                alerts.get_mut(alert).unwrap().insert(key.to_owned(), value.trim_matches('\'').to_owned());
            }
        }
    }
    alerts
}

#[test]
fn every_alert_says_how_bad_it_is_and_what_to_do() {
    let runbooks: BTreeSet<String> = read("docs/runbooks.md")
        .lines()
        .filter_map(|line| line.strip_prefix("### "))
        .map(str::to_owned)
        .collect();
    let alerts = alerts();
    assert!(alerts.len() > 40, "{} alerts", alerts.len());
    for (name, keys) in &alerts {
        let of = |key: &str| keys.get(key).map(String::as_str).unwrap_or_default();
        assert!(name.starts_with("Holdfast"), "{name}");
        // A template takes the finding's own.
        let severities = ["critical", "warning", "info", "{{ $labels.severity }}"];
        let is_for_daemons = ["HoldfastWakeUp", "HoldfastWatchdog"].contains(&name.as_str());
        let severities: &[&str] = if is_for_daemons { &["none"] } else { &severities };
        assert!(severities.contains(&of("severity")), "{name}: severity");
        // `>-` and `|-` begin a text of several lines.
        for (key, least) in [("summary", 20), ("description", 40)] {
            let is_sentence = of(key).ends_with(['.', '}']) && of(key).len() > least;
            assert!(is_sentence || [">-", "|-"].contains(&of(key)), "{name}: {key}");
        }
        let section = format!("{{{{ . }}}}#{}{{{{ end }}}}", name.to_lowercase());
        assert!(of("runbook_url").ends_with(&section), "{name}: runbook_url");
        assert!(of("dashboard_url").contains("&from="), "{name}: dashboard_url has no time range");
        for (key, base) in
            [("runbook_url", "runbooks"), ("dashboard_url", "grafana"), ("incident_url", "cluster_view")]
        {
            let is_optional = of(key).starts_with(&format!("{{{{ with or $externalLabels.{base} ("));
            assert!(
                is_optional && of(key).ends_with("{{ end }}"),
                "{name}: {key} is relative without `{base}`"
            );
        }
        assert!(runbooks.contains(name), "{name} has no section in docs/runbooks.md");
    }
    let gone: Vec<_> = runbooks.iter().filter(|name| !alerts.contains_key(*name)).collect();
    assert!(gone.is_empty(), "runbooks of no alert: {gone:?}");
}

#[test]
fn every_alert_has_a_test_that_it_fires_and_one_that_it_does_not() {
    let (mut fires, mut silent) = (BTreeSet::new(), BTreeSet::new());
    for (file, _) in RULES {
        let text = read(&format!("alerts/tests/{file}"));
        for case in text.split("eval_time: ").skip(1) {
            let name = case.split("alertname: ").nth(1).and_then(|rest| rest.split_whitespace().next());
            let name = name.unwrap_or_default().to_owned();
            if case.contains("exp_alerts: []") {
                silent.insert(name)
            } else {
                fires.insert(name)
            };
        }
    }
    for name in alerts().into_keys() {
        assert!(fires.contains(&name), "{name}: no test in which it fires");
        // The dead man's switch is never silent.
        assert!(
            silent.contains(&name) || name == "HoldfastWatchdog",
            "{name}: no test in which it is silent"
        );
    }
}

#[test]
fn no_rule_or_dashboard_knows_a_scrape_job_by_name() {
    let boards = testbed::dashboards::all().into_iter().map(|(name, board)| (name, format!("{board:#}")));
    let rules = RULES.iter().map(|(file, text)| ((*file).to_owned(), (*text).to_owned()));
    for (place, text) in rules.chain(boards) {
        let text = text.replace("job=~\\\"$job\\\"", "");
        assert!(!text.contains("job=") && !text.contains(" job:"), "{place} selects by the name of a job");
    }
}

/// Each kind of incident has its own alert.
#[test]
fn every_failure_that_the_monitor_names_has_an_alert() {
    let faults = RULES.iter().find(|(file, _)| *file == "faults.yml").unwrap().1;
    for kind in [
        "process_crash",
        "network_partition",
        "database_corruption",
        "database_degraded",
        "log_corruption",
        "split_brain",
        "term_divergence",
        "state_divergence",
        "deadlock",
        "resource_exhaustion",
        "slow_follower",
        "bad_report",
        "service_outage",
        "recovery_down",
    ] {
        let selector = format!("holdfast_monitor_anomalies:last1h{{kind=\"{kind}\"}}");
        assert_eq!(faults.matches(&selector).count(), 1, "{kind}");
    }
}

#[test]
fn kubernetes_keeps_a_program_in_trouble_within_reach_of_prometheus() {
    let targets = read("deploy/kubernetes/prometheus.yml");
    for program in ["coordinator", "monitor", "recovery"] {
        assert!(targets.contains(&format!("{program}.holdfast.svc")), "{program} is scraped by another name");
        let manifest = read(&format!("deploy/kubernetes/base/{program}.yaml"));
        let head = format!("kind: Service\nmetadata:\n  name: {program}\n");
        let service = manifest.split("\n---\n").find(|resource| resource.contains(&head)).unwrap();
        assert!(service.contains("\n  publishNotReadyAddresses: true\n"), "{service}");
    }
}

/// With Prometheus's default of a minute, `for` and every chain of recorded series would take minutes.
#[test]
fn every_group_sets_its_own_interval() {
    for (file, text) in RULES {
        for group in text.split("\n  - name: ").skip(1) {
            let head = group.split("    rules:").next().unwrap();
            assert!(head.contains("\n    interval: "), "{file}: {head}");
        }
    }
}

#[test]
fn the_service_monitor_finds_a_port_of_every_program() {
    let monitor = read("deploy/prometheus-operator/service_monitor.yaml");
    assert!(monitor.contains("values: [coordinator, monitor, recovery]"), "{monitor}");
    for (program, port) in [("coordinator", "metrics"), ("monitor", "http"), ("recovery", "http")] {
        assert!(monitor.contains(&format!("- port: {port}\n      honorLabels: true\n")), "{monitor}");
        let manifest = read(&format!("deploy/kubernetes/base/{program}.yaml"));
        let head = format!("kind: Service\nmetadata:\n  name: {program}\n  labels:\n    app: {program}\n");
        let service = manifest.split("\n---\n").find(|resource| resource.contains(&head)).expect(program);
        assert!(service.contains(&format!("      name: {port}")), "{service}");
    }
}

/// A restarted Prometheus restores a firing alert only if its `for` is at least ten minutes. Any other must fire again before
/// Alertmanager resolves it, which may be after three.
#[test]
fn a_restart_of_prometheus_resolves_no_alert() {
    for (name, keys) in alerts() {
        let Some(wait) = keys.get("for") else { continue };
        let wait: jiff::SignedDuration = wait.parse().unwrap();
        assert!(!(180..600).contains(&wait.as_secs()), "{name} waits for {wait:#}");
    }
}
