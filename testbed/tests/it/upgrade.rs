//! A rolling upgrade from the last release, under load, watched by this version's monitor and recovery daemon.
//! Also the two ends of an upgrade: going back, and finalizing.

mod with_history;

use api::cluster::CanLose;
use client::Repeat;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use testbed::binaries::Binaries;
use testbed::cluster::Cluster;
use testbed::load::Writers;
use testbed::ports::Ports;
use testbed::process::{self, ChildProcess, Lifetime};
use testbed::released::{PREVIOUS_RELEASE, released_programs};
use testbed::{judge, wait};

const LIMIT: Duration = Duration::from_secs(120);
/// Rounds of the monitor under each leader: more than a detector needs to name a slow node.
const ROUNDS: u64 = 22;

/// Replaces the programs in `folder` as a package manager does: running processes keep the old ones.
fn install(programs: &Binaries, folder: &Path) {
    for name in ["coordinator", "holdfast"] {
        std::os::unix::fs::symlink(programs.path(name).unwrap(), folder.join("incoming")).unwrap();
        std::fs::rename(folder.join("incoming"), folder.join(name)).unwrap();
    }
}

/// The monitor and the recovery daemon.
struct Watchers {
    processes: [ChildProcess; 2],
    monitor: String,
    daemon: String,
    _ports: Ports,
}

impl Watchers {
    fn start(cluster: &Cluster, programs: &Binaries) -> Watchers {
        let ports = Ports::take(2).unwrap();
        let [monitor, daemon] = [0, 1].map(|index| format!("127.0.0.1:{}", ports.as_slice()[index]));
        let coordinator = programs.path("coordinator").unwrap();
        let nodes = [0, 1, 2].map(|index| cluster.place(index)).map(|node| {
            json!({"id": node.id, "host": "127.0.0.1", "port": node.port, "data_dir": node.data_dir,
                "actuator": {"type": "process", "command": [coordinator, "--config", node.config]}})
        });
        let config = json!({"nodes": nodes, "recovery_dir": cluster.folder().join("recovery"),
            "recovery_options": {"auto_restart": true}});
        let file = cluster.folder().join("recovery.json");
        std::fs::write(&file, config.to_string()).unwrap();
        let spawn = |name, address: &str, mut arguments: Vec<String>| {
            arguments.extend(["--interval", "1", "--listen", address].map(str::to_owned));
            let log = cluster.folder().join(format!("logs/{name}.log"));
            ChildProcess::spawn(name, &programs.path(name).unwrap(), &arguments, &log, Lifetime::WithParent)
                .unwrap()
        };
        let watched = vec!["--recovery".into(), format!("http://{daemon}"), "--nodes".into()];
        let processes = [
            spawn(
                "recovery",
                &daemon,
                vec!["--daemon".into(), "--config".into(), file.display().to_string()],
            ),
            spawn("monitor", &monitor, [watched, cluster.addresses()].concat()),
        ];
        Watchers { processes, monitor, daemon, _ports: ports }
    }

    /// Waits for more rounds of the monitor, and fails at a finding above info in any of them.
    async fn watch(&self, rounds: u64) {
        let (http, url) = (crate::patient_http(), format!("http://{}/api/anomalies", self.monitor));
        let first = std::sync::OnceLock::new();
        let watched = wait::until("the monitor's rounds", LIMIT, || async {
            let answer: Value = wait::get(&http, &url).await?;
            let round = answer["round"].as_u64().ok_or_else(|| answer.to_string())?;
            let findings = answer["anomalies"].as_array().unwrap();
            assert!(findings.iter().all(|finding| finding["severity"] == "info"), "{answer:#}");
            if round >= first.get_or_init(|| round) + rounds { Ok(()) } else { Err(format!("round {round}")) }
        });
        watched.await.unwrap();
    }

    async fn assert_no_repair(&self) {
        let audit: Value =
            wait::get(&crate::patient_http(), &format!("http://{}/api/audit", self.daemon)).await.unwrap();
        let has = |phase| audit["records"].as_array().unwrap().iter().any(|record| record["phase"] == phase);
        assert!(has("cluster") && !has("intent"), "{audit:#}");
    }
}

impl Drop for Watchers {
    fn drop(&mut self) {
        self.processes.iter_mut().for_each(ChildProcess::kill9);
    }
}

async fn make_leader(cluster: &Cluster, index: usize) {
    if cluster.leader(LIMIT).await.unwrap() != index {
        let (client, order) = (cluster.client().unwrap(), json!({"to": cluster.place(index).id}));
        client.post::<_, Value>("/api/cluster/transfer", &order, Repeat::Never).await.unwrap();
    }
    assert_eq!(cluster.leader(LIMIT).await.unwrap(), index);
}

async fn upgrade(cluster: &mut Cluster, index: usize) {
    let client = cluster.client().unwrap();
    let path = format!("/api/cluster/can_lose?node={}", cluster.place(index).id);
    let spare = wait::until("a spare voter", LIMIT, || async {
        let answer: CanLose = client.get(&path).await.map_err(|e| e.to_string())?;
        if answer.can_lose { Ok(()) } else { Err(answer.why) }
    });
    spare.await.unwrap();
    let program =
        |cluster: &Cluster| std::fs::read_link(format!("/proc/{}/exe", cluster.pid(index).unwrap())).unwrap();
    let old = program(cluster);
    cluster.stop_node(index).unwrap();
    cluster.start_node(index).unwrap();
    cluster.wait_ready(index, LIMIT).await.unwrap();
    assert_ne!(program(cluster), old);
}

/// Runs one check of `going_back.py`, which knows the programs of every release only from outside.
fn check_going_back(name: &str, folders: &[PathBuf]) {
    let coordinator = Binaries::find().unwrap().path("coordinator").unwrap();
    let (base_port, _ports) = Ports::take_laid_out(|base| (base..base + 6).collect()).unwrap();

    let mut python = Command::new("python3");
    python.args(["-B", "tests/compatibility/going_back.py"]).arg(coordinator.parent().unwrap());
    python.args([&base_port.to_string(), name]).args(folders);
    match python.status() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            testbed::skip::outside_ci("python3 is missing");
        }
        status => assert!(status.unwrap().success(), "`{name}` failed"),
    }
}

#[test]
fn features_wait_until_an_operator_finalizes() {
    check_going_back("finalizing", &[]);
}

#[test]
fn only_an_admin_finalizes_and_revocations_do_not_wait() {
    check_going_back("roles", &[]);
}

#[test]
fn neither_a_restore_nor_a_recovered_quorum_finalizes() {
    check_going_back("disasters", &[]);
}

#[test]
fn a_new_cluster_has_every_feature() {
    check_going_back("new_cluster", &[]);
}

mod slow {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn an_upgraded_cluster_runs_suites_and_goes_back_with_nothing_lost() {
        let Some(released) = released_programs(PREVIOUS_RELEASE) else { return };
        let Some(python) = crate::verdicts::python_tools("pytest") else { return };
        check_going_back("round_trip", &[released, python]);
    }

    #[test]
    fn runs_go_on_while_a_cluster_is_upgraded_goes_back_and_is_upgraded_for_good() {
        let Some(released) = released_programs(PREVIOUS_RELEASE) else { return };
        let Some(python) = crate::verdicts::python_tools("pytest") else { return };
        check_going_back("under_load", &[released, python]);
    }

    #[test]
    fn the_previous_release_opens_the_records_of_alerts() {
        let Some(released) = released_programs(PREVIOUS_RELEASE) else { return };
        check_going_back("alerts", &[released]);
    }

    #[test]
    fn daemons_of_both_releases_obey_each_others_pauses() {
        let Some(released) = released_programs(PREVIOUS_RELEASE) else { return };
        check_going_back("mixed_pauses", &[released]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rolling_upgrade_loses_nothing_and_alarms_no_one() {
        let Some(released) = released_programs(PREVIOUS_RELEASE) else { return };
        let (installed, current) = (tempfile::tempdir().unwrap(), Binaries::find().unwrap());
        install(&Binaries::in_folder(released), installed.path());
        let mut cluster = Cluster::start_with(3, Binaries::in_folder(installed.path())).await.unwrap();
        cluster.start_worker("", 4).await.unwrap();
        make_leader(&cluster, 2).await;
        install(&current, installed.path());

        let watchers = Arc::new(Watchers::start(&cluster, &current));
        // Stopping a node blocks this thread, so another task reads the monitor meanwhile.
        let background = Arc::clone(&watchers);
        let watching = tokio::spawn(async move {
            loop {
                background.watch(ROUNDS).await;
            }
        });
        let writers =
            Writers::start(&cluster.addresses(), 2, Duration::from_millis(100), judge::task).unwrap();
        // Each mix runs under an old and a new leader. The last node is replaced while it leads.
        let stages = [
            (None, Some(2)),
            (Some(0), Some(2)),
            (None, Some(0)),
            (Some(1), Some(0)),
            (None, Some(2)),
            (Some(2), None),
        ];
        for (replaced, leader) in stages {
            if let Some(index) = replaced {
                upgrade(&mut cluster, index).await;
            }
            if let Some(index) = leader {
                make_leader(&cluster, index).await;
            }
            let before = writers.acknowledged();
            watchers.watch(ROUNDS).await;
            assert!(writers.acknowledged() > before, "no write succeeded: {replaced:?}, {leader:?}");
        }

        let told = writers.finish().await;
        let verdict = judge::all(&cluster, &told).await.unwrap();
        assert!(verdict.is_clean(), "{verdict:?}");
        judge::await_all_equal(&cluster).await.unwrap();
        watchers.assert_no_repair().await;
        assert!(!watching.is_finished(), "the monitor reported a finding");
        println!(
            "{} writes acknowledged, {} refused, {} unknown",
            told.acknowledged.len(),
            told.refused.len(),
            told.unknown.len()
        );
    }
}
