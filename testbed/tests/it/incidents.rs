//! What operators hear when something happens, by the shipped rules and routes in a real Prometheus and Alertmanager.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use testbed::incidents::pager::{Page, PagedAlert, Pager};
use testbed::incidents::scene::Scene;
use testbed::incidents::time_scale::hurried;
use testbed::incidents::{ALL, Incident};
use testbed::layout::Layout;
use testbed::observability::{self, Tools};
use testbed::ports::Ports;
use testbed::process::{ChildProcess, Lifetime};
use testbed::{Error, wait};

/// False if Prometheus and Alertmanager are not there; with CI=true that is a failure.
pub fn tools_are_here() -> bool {
    match Tools::find() {
        Err(missing @ Error::ToolMissing { .. }) => {
            testbed::skip::outside_ci(&missing.to_string());
            false
        }
        _ => true,
    }
}

/// Alerts that fire together: name, severity, node and kind. People get one notification for each that is marked `!`.
const CAUSES: &[&[&str]] = &[
    &[
        "!ResourceExhaustion warning a resource_exhaustion",
        "Diagnosed warning a resource_exhaustion",
        "NeedsOperator critical a resource_exhaustion",
        "DiskAtFloor critical a",
        "DiskNearlyFull warning a",
        "StoreUnhealthy warning a",
        "IntegrityDamaged critical a",
        "NodeStuck warning a",
        "SnapshotsFail warning a",
    ],
    // One incident on two nodes.
    &[
        "!NetworkPartition critical a network_partition",
        "NetworkPartition critical b network_partition",
        "Diagnosed critical a network_partition",
        "NoLeader critical",
        "MembersDown warning",
        "PeersCutOff warning c",
        "WriteErrorsBurnFast critical",
    ],
    // One cause on two nodes.
    &[
        "!ResourceExhaustion warning a resource_exhaustion",
        "ResourceExhaustion warning b resource_exhaustion",
    ],
    // One outage with two causes, which the daemon's death is part of.
    &[
        "!Deadlock critical a deadlock",
        "ProcessCrash critical b process_crash",
        "ProcessCrash critical c process_crash",
        "Diagnosed critical a deadlock",
        "NeedsOperator critical a network_partition",
        "RecoveryDown warning - recovery_down",
        "RecoveryGone warning",
    ],
    // The whole site is gone.
    &["!InsufficientMembers critical", "NoLeader critical", "MonitorGone warning", "RecoveryGone warning"],
    // The worse one says it all, but only of its own node.
    &["!CertificateExpiresNow critical a", "CertificateExpires warning a", "!LogSyncSlow warning b"],
    // Independent incidents.
    &["!NetworkPartition warning a network_partition", "!Deadlock warning b deadlock"],
    &["!NeedsOperator critical a log_corruption", "!NeedsOperator warning a resource_exhaustion"],
    // The daemon is repairing it.
    &["Diagnosed critical a deadlock", "NoLeader critical", "NodeStuck warning a", "PeersCutOff warning b"],
    // An incident explains neither another node's disk nor, as a warning, an outage.
    &["Diagnosed warning a resource_exhaustion", "!DiskAtFloor critical b", "!NoLeader critical"],
    // A dead monitor's last word.
    &["!ProcessCrash critical a process_crash", "!NoLeader critical"],
    &[
        "!ProcessCrash warning a process_crash",
        "NeedsOperator warning a process_crash",
        "MembersDown warning",
    ],
    // No monitor.
    &["!NeedsOperator critical a log_corruption", "IntegrityDamaged critical a", "NoLeader critical"],
    // It got worse.
    &["!ProcessCrash critical a process_crash", "ProcessCrash warning a process_crash"],
    &["!RecoveryDown warning - recovery_down", "Diagnosed warning - recovery_down", "RecoveryGone warning"],
    &["!NeedsOperator critical - recovery_halted", "RecoveryHalted critical"],
    // Runs suffer, and the monitor and the daemon both say so.
    &[
        "!RunsAffected warning - unplaceable_tasks",
        "NeedsOperator warning - unplaceable_tasks",
        "RunVerdictsBurn warning",
    ],
    &["!RunsAffected warning - worker_held", "NeedsOperator warning - worker_held", "WorkerFails warning"],
    &["!ServiceOutage critical - unplaceable_tasks", "RunsAffected warning - unplaceable_tasks"],
    &["!RunsAffected warning - unplaceable_tasks", "!NeedsOperator critical - unplaceable_tasks"],
    // A warning about work hides nothing about nodes, even if their alerts name none.
    &["!NeedsOperator warning - unplaceable_tasks", "!DiskAtFloor critical"],
    &["!NeedsOperator warning - unplaceable_tasks", "!MembersDown warning"],
    &["!ProjectRed warning", "!RunsAffected warning - unplaceable_tasks", "!MembersDown warning"],
];

/// The labels of an alert, and for `Diagnosed` those of each alert that the rule sends with it.
fn labels(cause: usize, alert: &str) -> Vec<Value> {
    let mut words = alert.trim_start_matches('!').split(' ').map(|word| word.trim_matches('-'));
    let [name, severity, node, kind] = std::array::from_fn(|_| words.next().unwrap_or_default());
    // Alertmanager drops empty labels.
    let of = |severity: &str, node: &str, kind: &str, (key, value): (&str, &str)| {
        json!({"alertname": format!("Holdfast{name}"), "severity": severity, "node": node, "kind": kind,
            "cluster": cause.to_string(), key: value})
    };
    if name != "Diagnosed" {
        return vec![of(severity, node, kind, ("covers", ""))];
    }
    let mut all = vec![
        of("info", node, kind, ("incident_severity", severity)),
        of("info", node, kind, ("covers", "incident")),
    ];
    if kind != "recovery_down" {
        all.extend([of("info", node, "", ("covers", "node")), of("info", "", "", ("covers", "members"))]);
        all.extend((severity == "critical").then(|| of("info", "", "", ("covers", "outage"))));
    }
    all
}

/// How many times as fast as shipped a group of alerts gathers.
const SPEED: u32 = 20;
/// The longest that one gathers, as shipped, and some.
const GATHERS: Duration = Duration::from_secs(110);

#[test]
fn what_fires_together_for_one_cause_is_one_page() {
    if !tools_are_here() {
        return;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let mut told = runtime.block_on(told_of_causes()).unwrap();
    for (number, alerts) in CAUSES.iter().enumerate() {
        let marked = alerts.iter().filter_map(|alert| alert.strip_prefix('!')?.split(' ').next());
        let mut expected: Vec<_> = marked.map(|name| format!("Holdfast{name}")).collect();
        let mut sent = told.remove(&number.to_string()).unwrap_or_default();
        expected.sort();
        sent.sort();
        assert_eq!(sent, expected, "{alerts:?}");
    }
}

/// Sends all of them to Alertmanager, each cause in its own cluster; returns the notifications by cause.
async fn told_of_causes() -> Result<BTreeMap<String, Vec<String>>, Error> {
    let pager = Pager::start().await?;
    let folder = tempfile::tempdir().unwrap();
    let laid_out = |base_port| Layout { data: folder.path().to_owned(), nodes: 0, base_port };
    let (base_port, _ports) = Ports::take_laid_out(|base| vec![laid_out(base).alertmanager_port()])?;
    let layout = laid_out(base_port);
    observability::write_files(&layout, false, Some(pager.port))?;
    observability::change_files(&layout, |text| hurried(text, SPEED.into()))?;
    let [start, _] = observability::starts(&layout, &Tools::find()?);
    let log = layout.data.join("alertmanager.log");
    let mut alertmanager =
        ChildProcess::spawn(start.name, &start.program, &start.arguments, &log, Lifetime::WithParent)?;
    let http = wait::http();
    wait::until("Alertmanager", Duration::from_secs(60), || wait::answers(&http, &start.ready_url)).await?;
    let alerts = CAUSES.iter().enumerate().flat_map(|(cause, alerts)| {
        alerts.iter().chain(&["WakeUp info a"]).flat_map(move |alert| labels(cause, alert))
    });
    let alerts = alerts.map(|labels| json!({"labels": labels}));
    let url = format!("http://127.0.0.1:{}/api/v2/alerts", layout.alertmanager_port());
    let sent = http.post(&url).json(&alerts.collect::<Vec<Value>>()).send().await;
    assert!(sent.unwrap().status().is_success());
    tokio::time::sleep(GATHERS / SPEED).await;
    let active: Vec<Value> =
        wait::get(&http, &format!("{url}?inhibited=false&receiver=recovery")).await.unwrap();
    assert_eq!(active.len(), CAUSES.len(), "a wake-up was inhibited: {active:?}");
    alertmanager.kill9();
    let mut told: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for message in pager.messages().iter().filter(|message| message.notice.status == "firing") {
        let alert = &message.notice.alerts[0];
        told.entry(alert.label("cluster").to_owned()).or_default().push(alert.label("alertname").to_owned());
    }
    Ok(told)
}

/// Runs an incident on real processes at the shipped pace. Only Alertmanager and `--interval 30` wake the daemon.
struct Drill {
    scene: Scene,
    incident: Incident,
    pager: Pager,
}

impl Drill {
    const LIMIT: Duration = Duration::from_secs(400);
    /// Longer than the daemon's alert, or a fallback rule with `for: 1m`, takes to reach people.
    const LISTEN: Duration = Duration::from_secs(110);

    async fn prepare(name: &str) -> Option<Drill> {
        if !tools_are_here() {
            return None;
        }
        let incident = ALL.into_iter().find(|incident| incident.name == name).unwrap();
        let pager = Pager::start().await.unwrap();
        let scene = Scene::prepare(incident).await.unwrap();
        observability::write_files(scene.cluster.whole.layout(), true, Some(pager.port)).unwrap();
        for process in scene.cluster.whole.record().unwrap().observability {
            assert!(process.signal(rustix::process::Signal::HUP));
        }
        scene.restart_daemon(30).await.unwrap();
        let drill = Drill { scene, incident, pager };
        drill.await_calm().await;
        Some(drill)
    }

    /// Waits until the daemon sleeps: it stays watchful for 15 s after a wake-up ends.
    async fn await_calm(&self) {
        let query =
            r#"last_over_time(ALERTS{alertname="HoldfastWakeUp"}[30s]) or count_over_time(up[10s]) != 2"#;
        let calm = wait::until("no wake-up, and scrapes at the shipped pace", Self::LIMIT, || async {
            let left = self.scene.cluster.prometheus.query(query).await?;
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        });
        calm.await.unwrap();
    }

    /// Kills the leader, waits for its repair, and prints when that began.
    async fn crash(&self, label: &str) {
        let killed_at = jiff::Timestamp::now();
        self.scene.happen(self.incident).await.unwrap();
        let repair = wait::until("the repair", Self::LIMIT, || async {
            let records = self.scene.cluster.audit("process_crash", killed_at).await?;
            let repaired = records.iter().any(|record| record["outcome"] == "repaired");
            let intent = records.iter().find(|record| repaired && record["phase"] == "intent");
            intent.cloned().ok_or_else(|| format!("{records:?}"))
        });
        let began_at: jiff::Timestamp = repair.await.unwrap()["at"].as_str().unwrap().parse().unwrap();
        println!("{label}: the repair began after {:.1} s", began_at.duration_since(killed_at).as_secs_f64());
    }

    /// Makes the incident happen, and returns the first notification and those that follow it.
    async fn notifications(&self) -> Vec<PagedAlert> {
        let began = Instant::now();
        self.scene.happen(self.incident).await.unwrap();
        let first = || async { self.pager.messages().pop().ok_or_else(|| "none".to_owned()) };
        wait::until("a notification", Self::LIMIT, first).await.unwrap();
        self.listen(began).await
    }

    /// Returns the first alert of each notification.
    async fn listen(&self, began: Instant) -> Vec<PagedAlert> {
        tokio::time::sleep(Self::LISTEN).await;
        let messages = self.pager.messages();
        println!("{}: {} notifications", self.incident.name, messages.len());
        for message in &messages {
            let page = Page::of(message, message.at.saturating_duration_since(began).as_secs());
            println!("  {page}\n{}", message.notice.alerts[0].text("description"));
        }
        messages.iter().map(|message| message.notice.alerts[0].clone()).collect()
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_repaired_crash_notifies_no_one() {
        let Some(drill) = Drill::prepare("leader-repaired").await else { return };
        let began = Instant::now();
        drill.crash("--interval 30").await;
        drill.crash("--interval 30, right after a repair").await;
        assert_eq!(drill.listen(began).await, []);
    }

    #[tokio::test]
    async fn the_webhook_alone_starts_a_repair_even_without_a_monitor() {
        let Some(drill) = Drill::prepare("leader-repaired").await else { return };
        drill.scene.restart_daemon(3_600).await.unwrap();
        drill.crash("--interval 3600").await;
        let monitor = drill.scene.cluster.whole.record().unwrap().monitor.unwrap();
        assert!(monitor.signal(rustix::process::Signal::KILL));
        drill.await_calm().await;
        drill.crash("--interval 3600, no monitor").await;
        drill.crash("--interval 3600, no monitor, right after a repair").await;
    }

    #[tokio::test]
    async fn a_crash_loop_is_one_notification_with_the_error_and_the_command() {
        let Some(drill) = Drill::prepare("invalid-config").await else { return };
        let sent = drill.notifications().await;
        assert_eq!(sent.len(), 1);
        let text = sent[0].text("description");
        assert!(text.contains("max_memory_mb") && text.contains("holdfast repair retry"), "{text}");
    }

    #[tokio::test]
    async fn a_label_that_no_worker_has_is_one_page_that_names_it() {
        let Some(drill) = Drill::prepare("missing-label").await else { return };
        let sent = drill.notifications().await;
        assert_eq!(sent.len(), 1, "{sent:?}");
        assert!(sent[0].text("description").contains("gpu=a100"), "{sent:?}");
    }
}
