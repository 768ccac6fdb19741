//! Prometheus and Alertmanager on the shipped files, beside a real cluster.

use crate::queries::{self, Of};
use client::Repeat;
use serde_json::{Value, json};
use std::time::Duration;
use testbed::binaries::Binaries;
use testbed::chaos::calm::rolling_restart;
use testbed::chaos::observed_cluster::ObservedCluster;
use testbed::full_product::FullProduct;
use testbed::load::Writers;
use testbed::observability::{Tools, target_count};
use testbed::process::{ChildProcess, Lifetime, ProcessRef};
use testbed::prometheus::Prometheus;
use testbed::scrape::Samples;
use testbed::{Error, runtime};
use testbed::{judge, wait};

const LIMIT: Duration = Duration::from_secs(120);

/// False if the two programs are not there; with CI=true that is a failure.
pub fn tools_are_here() -> bool {
    match Tools::find() {
        Ok(_) => true,
        Err(Error::ToolMissing { name, package }) => {
            testbed::skip::outside_ci(&format!("{name} is missing (Debian package {package})"));
            false
        }
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn everything_is_scraped_every_rule_works_and_every_dashboard_has_something_to_show() {
    if !tools_are_here() {
        return;
    }
    runtime().block_on(async {
        let whole = FullProduct::start(3, &["--observability"]).await.unwrap();
        let layout = whole.layout().clone();
        let http = wait::http();
        let prometheus = Prometheus::on_port(layout.prometheus_port(), http.clone());
        for port in [layout.prometheus_port(), layout.alertmanager_port()] {
            let url = format!("http://127.0.0.1:{port}/");
            assert!(whole.printed().contains(&url), "{url} was not printed:\n{}", whole.printed());
        }
        let working = prometheus.health().await.unwrap();
        assert!(working.faults.is_empty(), "{:?}", working.faults);
        assert_eq!(working.targets_up, target_count(&layout, true));

        whole.run_sample_tasks().await.unwrap();
        // Load, a change of leaders, a snapshot, a check, a backup: what dashboards show.
        let addresses: Vec<String> = whole.places().iter().map(|place| place.address()).collect();
        let writers = Writers::start(&addresses, 4, Duration::from_millis(50), judge::task).unwrap();
        let client = whole.client().unwrap();
        for place in whole.places() {
            for call in ["snapshot", "verify"] {
                let url = place.url(&format!("/api/admin/{call}"));
                let sent =
                    http.post(&url).timeout(LIMIT).json(&json!({"by_hand": true})).send().await.unwrap();
                assert!(sent.status().is_success(), "{url}: {}", sent.status());
            }
        }
        let backup = http.get(whole.places()[0].url("/api/backup")).timeout(LIMIT).send().await.unwrap();
        backup.error_for_status().unwrap().bytes().await.unwrap();
        client.post::<_, Value>("/api/cluster/transfer", &json!({}), Repeat::Never).await.unwrap();
        queries::all_have_something_to_show(&prometheus, Of::Load).await;
        let told = writers.finish().await;
        assert!(told.acknowledged.len() > 20, "{} writes", told.acknowledged.len());

        // Load, a transfer and a start are no reason for an alert.
        let mut firing = prometheus.alerts().await.unwrap();
        firing.retain(|alert| alert.firing && concerns_the_cluster(&alert.name));
        assert!(firing.is_empty(), "{firing:?}");

        let processes = whole.record().unwrap().observability;
        assert_eq!(processes.len(), 2);
        drop(whole);
        assert!(!processes.iter().any(ProcessRef::is_alive), "they outlive the cluster");
    });
}

/// What Alertmanager shows of an alert: the node, while it fires.
async fn in_alertmanager(
    whole: &FullProduct,
    http: &reqwest::Client,
    name: &str,
) -> Result<Vec<String>, String> {
    let url = format!("http://127.0.0.1:{}/api/v2/alerts", whole.layout().alertmanager_port());
    let alerts: Vec<Value> = wait::get(http, &url).await?;
    let named = alerts.iter().filter(|alert| alert["labels"]["alertname"] == name);
    Ok(named.map(|alert| alert["labels"]["node"].as_str().unwrap_or_default().to_owned()).collect())
}

/// A second daemon, which may repair nothing and so has to alert operators.
fn start_observer(whole: &FullProduct) -> ChildProcess {
    let layout = whole.layout();
    let nodes: Vec<Value> = layout
        .node_places()
        .iter()
        .map(|node| json!({"id": node.id, "host": "127.0.0.1", "port": node.port, "data_dir": node.data_dir}))
        .collect();
    let folder = layout.data.join("observer");
    let alertmanager = format!("http://127.0.0.1:{}", layout.alertmanager_port());
    let config = json!({"nodes": nodes, "recovery_dir": folder,
        "alerts": {"alertmanager_urls": [alertmanager], "labels": {"cluster": "holdfast"}}});
    let file = layout.data.join("observer.json");
    std::fs::write(&file, config.to_string()).unwrap();
    let program = Binaries::find().unwrap().path("recovery").unwrap();
    let config = file.display().to_string();
    let arguments = ["--config", &config, "--interval", "1", "--daemon", "--listen", "127.0.0.1:0"];
    let log = layout.log_file("observer");
    ChildProcess::spawn("observer", &program, &arguments.map(str::to_owned), &log, Lifetime::WithParent)
        .unwrap()
}

/// A killed node, held back from its repair, raises the alert, which reaches the daemon; then it is repaired,
/// and Alertmanager and the daemon hear that it is over.
async fn a_dead_process_is_told_of(whole: &FullProduct, prometheus: &Prometheus, http: &reqwest::Client) {
    let layout = whole.layout();
    let brake = format!("http://127.0.0.1:{}/api/brake", layout.recovery_port());
    let set_brake = async |on: bool| {
        let token = std::fs::read_to_string(testbed::observability::token_file(layout)).unwrap();
        let request = http.post(&brake).bearer_auth(token.trim());
        let sent = request.json(&json!({"on": on, "why": "the test wants to see the alert"})).send().await;
        assert!(sent.unwrap().status().is_success());
    };
    set_brake(true).await;
    let mut observer = start_observer(whole);
    assert!(whole.coordinator("node-2").unwrap().signal(rustix::process::Signal::KILL));
    wait::until("HoldfastProcessCrash to fire", LIMIT, || async {
        let alerts = prometheus.alerts().await?;
        let fires = alerts.iter().any(|alert| {
            alert.firing && alert.name == "HoldfastProcessCrash" && alert.labels["node"] == "node-2"
        });
        if fires { Ok(()) } else { Err(format!("{alerts:?}")) }
    })
    .await
    .unwrap();
    // Alertmanager counts what it delivered and what was refused.
    let sent = format!("http://127.0.0.1:{}/metrics", layout.alertmanager_port());
    let hears_more_than = async |before: f64| {
        wait::until("the daemon to have been told", LIMIT, || async {
            let samples = Samples::of(http, &sent).await?;
            let of = |name: &str| samples.sum(name, &[("integration", "webhook")]).unwrap_or_default();
            let failed = of("alertmanager_notifications_failed_total");
            assert!(failed == 0.0, "the daemon refused {failed} deliveries");
            let delivered = of("alertmanager_notifications_total");
            if delivered > before { Ok(delivered) } else { Err(format!("{delivered} delivered")) }
        })
        .await
        .unwrap()
    };
    let delivered = hears_more_than(0.0).await;
    let needs_operator = "HoldfastNeedsOperator";
    wait::until("the alert of the daemon that may not repair", LIMIT, || async {
        let nodes = in_alertmanager(whole, http, needs_operator).await?;
        if nodes == ["node-2"] { Ok(()) } else { Err(format!("{nodes:?}")) }
    })
    .await
    .unwrap();
    set_brake(false).await;
    wait::until("the node to be mended and the finding to go", LIMIT, || async {
        let left = prometheus.query("sum(holdfast_recovery_faults) + sum(up == bool 0)").await?;
        if left.iter().all(|series| series.value == 0.0) { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await
    .unwrap();
    for alert in ["HoldfastProcessCrash", needs_operator] {
        wait::until(&format!("{alert} to be resolved"), LIMIT, || async {
            let nodes = in_alertmanager(whole, http, alert).await?;
            if nodes.is_empty() { Ok(()) } else { Err(format!("{nodes:?}")) }
        })
        .await
        .unwrap();
    }
    hears_more_than(delivered).await;
    observer.kill9();
}

/// How the names of alerts begin that a full disk or a busy processor of this machine may raise.
const OF_THE_MACHINE: [&str; 6] = [
    "HoldfastDisk",
    "HoldfastMemory",
    "HoldfastLogSync",
    "HoldfastPeerRtt",
    "HoldfastResourceExhaustion",
    "HoldfastWriteLatency",
];

pub fn concerns_the_cluster(alert: &str) -> bool {
    !["HoldfastWatchdog", "HoldfastWakeUp", "HoldfastDiagnosed"].contains(&alert)
        && !OF_THE_MACHINE.iter().any(|begin| alert.starts_with(begin))
}

/// Waits until nothing that began to count down is left of what was done, and sees that nothing fired.
///
/// An alert that waits three minutes before it fires is so shown to be silent for good, without
/// waiting as long: it has let go of its reason.
async fn stays_quiet(cluster: &ObservedCluster, done: &str) {
    wait::until(&format!("every alert to let go after {done}"), LIMIT, || async {
        let mut pending = cluster.prometheus.alerts().await?;
        pending.retain(|alert| !alert.firing && concerns_the_cluster(&alert.name));
        if pending.is_empty() { Ok(()) } else { Err(format!("{pending:?}")) }
    })
    .await
    .unwrap();
    let fired =
        cluster.prometheus.query("count_over_time(ALERTS{alertstate=\"firing\"}[15m])").await.unwrap();
    let mut fired: Vec<&str> = fired.iter().map(|series| series.labels["alertname"].as_str()).collect();
    fired.retain(|alert| concerns_the_cluster(alert));
    assert!(fired.is_empty(), "{done}: {fired:?}");
}

/// The shipped rules, while a cluster under load is restarted node by node; and as quiet when its
/// leadership is handed over, and when all of it starts again at once.
#[test]
fn members_down_alert_is_quiet_on_rolling_restart() {
    if !tools_are_here() {
        return;
    }
    runtime().block_on(async {
        let cluster = ObservedCluster::start().await.unwrap();
        let writers =
            Writers::start(&cluster.addresses(), 2, Duration::from_millis(100), judge::task).unwrap();
        assert_eq!(rolling_restart(&cluster).await.unwrap(), 3);
        stays_quiet(&cluster, "a rolling restart").await;

        let leader = cluster.leader().await.unwrap();
        cluster.transfer(None).await.unwrap();
        wait::until("another leader", LIMIT, || async {
            let next = cluster.leader().await.map_err(|e| e.to_string())?;
            if next != leader { Ok(()) } else { Err(next) }
        })
        .await
        .unwrap();
        stays_quiet(&cluster, "a transfer of leadership").await;

        assert!(!writers.finish().await.acknowledged.is_empty());
        cluster.restart_all(&cluster.whole.places()).await.unwrap();
        stays_quiet(&cluster, "a cold start").await;
    });
}

mod slow {
    use super::*;

    /// Alertmanager hears of an alert up to a minute after it fires.
    #[test]
    fn alerts_reach_alertmanager_and_the_daemon_and_dashboards_show_the_fault() {
        if !tools_are_here() {
            return;
        }
        runtime().block_on(async {
            let cluster = ObservedCluster::start().await.unwrap();
            let ObservedCluster { whole, http, prometheus } = &cluster;
            let layout = whole.layout();
            let alerts = format!("http://127.0.0.1:{}/api/v2/alerts", layout.alertmanager_port());
            wait::until("the dead man's switch in Alertmanager", LIMIT, || async {
                let alerts: Value = wait::get(http, &alerts).await?;
                let there = alerts.as_array().is_some_and(|all| {
                    all.iter().any(|alert| alert["labels"]["alertname"] == "HoldfastWatchdog")
                });
                if there { Ok(()) } else { Err(alerts.to_string()) }
            })
            .await
            .unwrap();

            // The share of slow submissions has no value without submissions.
            let writers =
                Writers::start(&cluster.addresses(), 1, Duration::from_secs(1), judge::task).unwrap();
            tokio::join!(
                a_dead_process_is_told_of(whole, prometheus, http),
                queries::all_have_something_to_show(prometheus, Of::Fault),
            );
            writers.finish().await;
        });
    }
}
