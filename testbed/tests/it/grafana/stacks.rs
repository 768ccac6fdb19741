//! Every rule and every panel, in each way that people collect metrics.
//!
//! One Prometheus takes in one real cluster in all those ways, each under its own label `cluster`. So it also has several
//! clusters. A new rule or panel is covered without further work, and a new way is a row of [`STACKS`].

use super::*;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use testbed::full_product::FullProduct;
use testbed::judge;
use testbed::layout::Layout;
use testbed::load::Writers;
use testbed::prometheus::Prometheus;

/// A way to collect the metrics.
struct Stack {
    cluster: &'static str,
    /// For each job that scrapes a program, its settings and the labels of its targets. Without a job, the programs push.
    jobs: fn() -> Vec<(Value, Value)>,
    /// Whether it needs minutes to show a change.
    is_slow: bool,
}

const PLAIN: &str = "holdfast";
const PUSHED: &str = "pushed";

const STACKS: [Stack; 6] = [
    Stack { cluster: PLAIN, jobs: || vec![(json!({}), json!({}))], is_slow: false },
    Stack { cluster: PUSHED, jobs: Vec::new, is_slow: false },
    Stack {
        cluster: "twice",
        jobs: || vec![(json!({}), json!({})), (json!({}), json!({"pod": "p"}))],
        is_slow: false,
    },
    Stack {
        cluster: "kube-prometheus",
        jobs: || {
            let labels =
                json!({"namespace": "ci", "service": "s", "pod": "p", "container": "c", "endpoint": "http"});
            vec![(json!({}), labels)]
        },
        is_slow: false,
    },
    Stack {
        cluster: "label-limit",
        jobs: || {
            vec![(
                json!({"label_value_length_limit": 200, "params": {"max_label_bytes": ["200"]}}),
                json!({}),
            )]
        },
        is_slow: false,
    },
    Stack {
        cluster: "once-a-minute",
        jobs: || vec![(json!({"scrape_interval": "60s"}), json!({}))],
        is_slow: true,
    },
];

/// What kube-prometheus-stack's Alertmanager inhibits by default.
const KUBE_INHIBITIONS: &str = r#"
  - {source_matchers: [severity=critical], target_matchers: [severity=~warning|info], equal: [namespace, alertname]}
  - {source_matchers: [severity=warning], target_matchers: [severity=info], equal: [namespace, alertname]}
  - {source_matchers: [alertname=InfoInhibitor], target_matchers: [severity=info], equal: [namespace]}
"#;

/// The panels that say whether a node is alive. A dead node that pushed leaves these after 90 seconds, and the others after
/// five minutes.
const OF_LIVENESS: [&str; 4] = ["Voters missing", "Nodes", "Role", "Knows a leader"];

/// Long enough for three scrapes that are a minute apart.
const PATIENCE: Duration = Duration::from_secs(300);

fn prometheus_config(layout: &Layout, stacks: &[&Stack]) -> Value {
    let nodes = Vec::from_iter(layout.node_places().iter().map(|node| node.prometheus_port));
    let programs = [
        ("nodes", nodes),
        ("monitor", vec![layout.monitor_port()]),
        ("daemon", vec![layout.recovery_port()]),
    ];
    let address = |port: &u16| format!("127.0.0.1:{port}");

    let mut jobs = Vec::new();
    for stack in stacks {
        for (program, ports) in &programs {
            for (mut job, mut labels) in (stack.jobs)() {
                labels["cluster"] = stack.cluster.into();
                job["job_name"] = format!("{program}-{}", jobs.len()).into();
                job["honor_labels"] = true.into();
                job["static_configs"] =
                    json!([{"targets": Vec::from_iter(ports.iter().map(address)), "labels": labels}]);
                jobs.push(job);
            }
        }
    }
    json!({
        "global": {"scrape_interval": "5s"},
        "rule_files": ["rules/*.yml"],
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": [address(&layout.alertmanager_port())]}]}]},
        "scrape_configs": jobs,
    })
}

/// The cluster, with a Prometheus that takes it in by all `stacks`.
struct Site<'a> {
    cluster: ObservedCluster,
    stacks: &'a [&'a Stack],
    prometheus_command: Vec<String>,
    prometheus_process: Option<ChildProcess>,
}

impl<'a> Site<'a> {
    async fn start(stacks: &'a [&'a Stack]) -> Site<'a> {
        let prometheus_port = Arc::new(OnceLock::new());
        let environment = [
            (
                "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT".to_owned(),
                otlp_bridge::start(PUSHED, prometheus_port.clone()).await,
            ),
            ("OTEL_METRIC_EXPORT_INTERVAL".to_owned(), "5000".to_owned()),
        ];
        let whole = FullProduct::start_with(3, &["--observability"], &environment).await.unwrap();
        let layout = whole.layout().clone();
        let folder = layout.data.join("observability");
        let processes = whole.record().unwrap().observability;
        let process = |name: &str| processes.iter().find(|process| process.name == name).unwrap();

        let routes = std::fs::read_to_string(folder.join("alertmanager.yml")).unwrap();
        let routes = routes.replace("\ninhibit_rules:\n", &format!("\ninhibit_rules:{KUBE_INHIBITIONS}"));
        assert!(routes.contains("InfoInhibitor"));
        std::fs::write(folder.join("alertmanager.yml"), routes).unwrap();
        assert!(process("alertmanager").signal(Signal::HUP));

        // The stack's own Prometheus gives way to one without its data.
        let mut prometheus_command = process("prometheus").command();
        prometheus_command.push("--web.enable-remote-write-receiver".into());
        process::end(std::slice::from_ref(process("prometheus")), LIMIT).unwrap();
        std::fs::remove_dir_all(folder.join("prometheus")).unwrap();
        std::fs::write(folder.join("prometheus.yml"), prometheus_config(&layout, stacks).to_string())
            .unwrap();
        prometheus_port.set(layout.prometheus_port()).unwrap();

        let http = wait::http();
        let prometheus = Prometheus::on_port(layout.prometheus_port(), http.clone());
        let cluster = ObservedCluster { whole, http, prometheus };
        Site { cluster, stacks, prometheus_command, prometheus_process: None }
    }

    /// Starts Prometheus, or restarts it, and waits until it has evaluated its rules.
    async fn start_prometheus(&mut self) {
        if let Some(mut running) = self.prometheus_process.take() {
            running.kill9();
        }

        let (program, arguments) = self.prometheus_command.split_first().unwrap();
        let log = self.cluster.whole.layout().log_file("prometheus");
        let started =
            ChildProcess::spawn("prometheus", Path::new(program), arguments, &log, Lifetime::WithParent);
        self.prometheus_process = Some(started.unwrap());
        wait::until("every rule to work", PATIENCE, || self.rules_work()).await.unwrap();
    }

    /// Fails if a rule can't be evaluated, or if a scrape fails for any other reason than a dead node.
    async fn rules_work(&self) -> Result<(), String> {
        let mut faults = self.cluster.prometheus.health().await?.faults;
        faults.retain(|fault| !fault.contains("connection refused"));
        if faults.is_empty() { Ok(()) } else { Err(faults.join("\n")) }
    }

    /// Waits until each stack has exactly these alerts for people, such as `HoldfastProcessCrash node-2`.
    async fn alerts_are(&self, expected: &[&str]) {
        let look = || async {
            self.rules_work().await?;
            let alerts = self.cluster.prometheus.alerts().await?;
            for stack in self.stacks {
                let firing = alerts.iter().filter(|alert| {
                    let is_of_stack = alert.labels.get("cluster").is_none_or(|name| name == stack.cluster);
                    is_of_stack && alert.firing && crate::observability::concerns_the_cluster(&alert.name)
                });
                let node =
                    |labels: &BTreeMap<String, String>| labels.get("node").cloned().unwrap_or_default();
                let mut firing = BTreeSet::from_iter(
                    firing.map(|alert| format!("{} {}", alert.name, node(&alert.labels))),
                );
                // Alertmanager inhibits this fallback while the monitor names the incident.
                firing.retain(|alert| !alert.starts_with("HoldfastMembersDown") || expected.is_empty());
                if !firing.iter().eq(expected) {
                    return Err(format!("{}: {firing:?}", stack.cluster));
                }
            }
            Ok(())
        };
        wait::until(&format!("the alerts {expected:?}"), PATIENCE, look).await.unwrap();
    }

    /// Waits until each stack's alerts for the daemon get through Alertmanager.
    async fn daemon_is_woken(&self) {
        let url =
            format!("http://127.0.0.1:{}/api/v2/alerts", self.cluster.whole.layout().alertmanager_port());
        let inhibitor = json!([{"labels": {"alertname": "InfoInhibitor", "severity": "none"}}]);
        self.cluster.http.post(&url).json(&inhibitor).send().await.unwrap().error_for_status().unwrap();

        let look = || async {
            let active: Vec<Value> =
                wait::get(&self.cluster.http, &format!("{url}?inhibited=false&receiver=recovery")).await?;
            let has = |name: &str, cluster: Option<&str>| {
                active.iter().any(|it| {
                    it["labels"]["alertname"] == name && it["labels"]["cluster"].as_str() == cluster
                })
            };
            let are_all_woken = self.stacks.iter().all(|stack| has("HoldfastWakeUp", Some(stack.cluster)));
            if are_all_woken && has("HoldfastWatchdog", None) { Ok(()) } else { Err(format!("{active:?}")) }
        };
        wait::until("the daemon's alerts", PATIENCE, look).await.unwrap();
    }

    /// Waits until each panel of a stack that `is_judged` tells the truth about the state.
    async fn displays(&self, stack: &Stack, state: State, is_judged: impl Fn(&Panel) -> bool) {
        let look = || async {
            let panels = open(&self.cluster, &urls(&format!("var-cluster={}", stack.cluster)));
            let judged = panels.iter().filter(|panel| is_judged(panel));
            let faults = Vec::from_iter(judged.flat_map(|panel| faults(state, panel)));
            if faults.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(BETWEEN_LOOKS).await;
            Err(faults.join("\n"))
        };
        let shown = wait::until(&format!("{} to show {state:?}", stack.cluster), PATIENCE, look).await;
        shown.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Waits until every chosen line has had the same value in each stack as in the plain one. The stacks sample at different
    /// moments, so each line may agree in another look. A look counts only if the plain stack's rate of submissions
    /// `is_settled`.
    async fn charts_agree(&self, is_chosen: impl Fn(&Line) -> bool, is_settled: impl Fn(f64) -> bool) {
        let agreed = std::cell::RefCell::new(BTreeSet::new());
        let compare = || {
            let lines = chart_lines(&open(&self.cluster, &urls("")));
            let submissions =
                lines.iter().find(|(line, _)| line.name == "201").and_then(|(_, rates)| rates.get(PLAIN));
            if !submissions.is_some_and(|rate| is_settled(*rate)) {
                return vec![format!("submissions are shown as {submissions:?}")];
            }

            let mut agreed = agreed.borrow_mut();
            let mut differences = Vec::new();
            for (line, values) in lines.iter().filter(|(line, _)| is_chosen(line)) {
                let Some(plain) = values.get(PLAIN) else { continue };
                for stack in self.stacks {
                    let value = values.get(stack.cluster);
                    if line.agrees(value.copied(), *plain) {
                        agreed.insert((line.clone(), stack.cluster));
                    } else if !agreed.contains(&(line.clone(), stack.cluster)) {
                        differences.push(format!("{}: {line:?} is {value:?}, not {plain}", stack.cluster));
                    }
                }
            }
            differences
        };

        let look = || async {
            let differences = compare();
            if differences.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(BETWEEN_LOOKS).await;
            Err(differences.join("\n"))
        };
        wait::until("the charts to agree", PATIENCE, look).await.unwrap_or_else(|error| panic!("{error}"));
    }
}

/// A line of a chart, in any cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Line {
    chart: String,
    name: String,
    unit: String,
}

impl Line {
    /// Whether the line is a rate or a latency. The others are levels, which jump while writes are in flight.
    fn needs_load(&self) -> bool {
        ["s", "ops", "reqps"].contains(&self.unit.as_str())
    }

    /// Tolerates samples from different moments, but not a value that was counted twice. A latency need only be there.
    fn agrees(&self, value: Option<f64>, plain: f64) -> bool {
        match value {
            Some(value) => self.unit == "s" || (value - plain).abs() <= 0.4 * value.abs().max(plain.abs()),
            // A histogram's series is pushed only from its first observation on.
            None => plain == 0.0,
        }
    }
}

/// The present value of each line in each cluster. Panics if a chart has two lines of one name.
fn chart_lines(panels: &[Panel]) -> BTreeMap<Line, BTreeMap<String, f64>> {
    let mut lines: BTreeMap<Line, BTreeMap<String, f64>> = BTreeMap::new();
    for panel in panels.iter().filter(|panel| ["timeseries", "state-timeline"].contains(&panel.kind.as_str()))
    {
        let chart = format!("{} {}", panel.url, panel.title);
        let mut names = BTreeSet::new();
        for edge in panel.lines.iter().map(|line| &line[0]) {
            assert!(names.insert(&edge.name), "{chart} has two lines called {:?}", edge.name);
            let (cluster, name) = edge.name.split_once(' ').unwrap_or((&edge.name, ""));
            if let Some(value) = edge.number {
                let line = Line { chart: chart.clone(), name: name.to_owned(), unit: panel.unit.clone() };
                lines.entry(line).or_default().insert(cluster.to_owned(), value);
            }
        }
    }
    lines
}

/// `is_patient` says whether to wait for what takes minutes.
fn all_tell_the_truth(is_patient: bool) {
    if !can_display() {
        return;
    }
    let stacks = Vec::from_iter(STACKS.iter().filter(|stack| is_patient || !stack.is_slow));

    runtime().block_on(async {
        let mut site = Site::start(&stacks).await;
        site.start_prometheus().await;
        for stack in &stacks {
            site.displays(stack, Healthy, |_| true).await;
        }

        let writers =
            Writers::start(&site.cluster.addresses(), 2, Duration::from_millis(200), judge::task).unwrap();
        site.charts_agree(Line::needs_load, |rate| rate > 1.0).await;
        writers.finish().await;
        site.charts_agree(|line| !line.needs_load(), |_| true).await;
        site.alerts_are(&[]).await;

        site.cluster.brake(true).await.unwrap();
        assert!(site.cluster.whole.coordinator(VICTIM).unwrap().signal(Signal::KILL));
        site.alerts_are(&["HoldfastProcessCrash node-2"]).await;
        site.daemon_is_woken().await;
        for stack in &stacks {
            if stack.cluster != PUSHED {
                site.displays(stack, OneNodeDown, |_| true).await;
            } else if is_patient {
                site.displays(stack, OneNodeDown, |panel| OF_LIVENESS.contains(&panel.title.as_str())).await;
            }
        }

        site.start_prometheus().await;
        site.alerts_are(&["HoldfastProcessCrash node-2"]).await;
    });
}

#[test]
fn rules_and_panels_are_true_however_metrics_are_collected() {
    all_tell_the_truth(false);
}

mod slow {
    #[test]
    fn rules_and_panels_are_true_when_metrics_come_once_a_minute() {
        super::all_tell_the_truth(true);
    }
}
