//! Nothing stops unseen: no program whose log is not read, no daemon's loop, and no operator's order.

use super::{Daemon, LIMIT, Scene};
use crate::node_calls::{post, shows};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use testbed::binaries::Binaries;
use testbed::ports::Ports;
use testbed::{Cluster, wait};
use tokio::process::Command;

fn program(name: &'static str) -> Command {
    Command::new(Binaries::find().unwrap().path(name).unwrap())
}

async fn one_node() -> Scene {
    Scene::of(Cluster::prepare(1, Binaries::find().unwrap(), "coordinator").unwrap()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_whose_output_nobody_reads_work_and_stop() {
    let mut scene = one_node().await;
    // After a whole round it has saved how the node is started.
    scene.daemon.shell_says(&["status"], &["1 of 1 nodes report"]).await;
    scene.daemon.process.kill9();
    let ((output, _reader), ports) = (crate::unread_output(), Ports::take(1).unwrap());
    let (node, port) = (scene.cluster.addresses().remove(0), ports.as_slice()[0].to_string());
    let folder = scene.cluster.folder().to_owned();
    let start = |name, format: &str, arguments: &[&str]| {
        let mut command = program(name);
        command.args(arguments).env("HOLDFAST_LOG_FORMAT", format).current_dir(&folder).kill_on_drop(true);
        command.stdout(output.try_clone().unwrap()).stderr(output.try_clone().unwrap()).spawn().unwrap()
    };
    let Daemon { config, address, .. } = &scene.daemon;
    let mut running = [
        start("recovery", "text", &["--daemon", "--config", config.to_str().unwrap(), "--listen", address]),
        start("monitor", "json", &["--nodes", &node, "--listen", &format!("127.0.0.1:{port}")]),
        start("holdfast", "text", &["worker", "--coordinators", &node]),
    ];
    let mut failing = start("recovery", "text", &["--daemon", "--config", "missing.json"]);

    let pid = scene.cluster.pid(0).unwrap();
    scene.cluster.kill9(0);
    scene.has_another_process(0, pid).await;
    scene.daemon.wait_for("process_crash", "outcome", "repaired").await;
    post(&scene.cluster, 0, "/api/tasks", json!({"task_id": "t", "type": "noop"})).await;
    shows(&scene.cluster, 0, "/api/tasks/t", "/state", "completed").await;
    let (http, verdict) = (wait::http(), format!("http://127.0.0.1:{port}/api/incidents"));
    wait::until("the monitor's verdict", LIMIT, || wait::get::<Value>(&http, &verdict)).await.unwrap();

    for child in &running {
        kill_process(Pid::from_raw(child.id().unwrap() as i32).unwrap(), Signal::TERM).unwrap();
    }
    for (child, code) in running.iter_mut().chain([&mut failing]).zip([0, 0, 0, 2]) {
        assert_eq!(tokio::time::timeout(LIMIT, child.wait()).await.unwrap().unwrap().code(), Some(code));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_is_told_of_the_orders_of_another() {
    let scene = one_node().await;
    for (user, line, expected) in [
        ("ada", "repair pause swapping disks", "automatic repair is paused"),
        ("bob", "repair pause deploying", "already paused by ada@"),
        ("bob", "repair resume", "stays paused\nrepair is still paused by ada@"),
        ("bob", "repair status", "swapping disks"),
        ("bob", "repair resume", "automatic repair is on\nthis has ended the pause by ada@"),
        ("ada", "repair pause node-1", "node-1 was taken as the reason"),
        ("ada", "repair resume node-1", "to end the pause of all nodes, run `holdfast repair resume`"),
        ("ada", "repair resume", "automatic repair is on"),
        ("ada", "maintenance enable", "maintenance is on"),
        ("bob", "maintenance disable", "by ada@"),
    ] {
        let mut command = program("holdfast");
        command.args(line.split(' ')).env("USER", user).env("HOLDFAST_RECOVERY", &scene.daemon.address);
        let run = command.env("HOLDFAST_COORDINATORS", &scene.cluster.addresses()[0]).output().await.unwrap();
        let said = String::from_utf8([run.stdout, run.stderr].concat()).unwrap();
        assert!(said.contains(expected), "{line}: {said}");
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_daemon_whose_loop_is_blocked_says_so_until_it_goes_on() {
        let scene = one_node().await;
        let daemon = &scene.daemon;
        let config = std::fs::read(&daemon.config).unwrap();
        // A pipe blocks its reader as a hung file system does.
        std::fs::remove_file(&daemon.config).unwrap();
        assert!(Command::new("mkfifo").arg(&daemon.config).status().await.unwrap().success());
        daemon.process.signal(Signal::HUP);
        daemon.shell_says(&["status"], &["nothing is repaired", "what it shows is old"]).await;
        let (code, said) = daemon.shell(&["pause"]);
        assert!(code == 1 && said.contains("took no order"), "{said}");
        std::fs::write(&daemon.config, config).unwrap();
        daemon.shell_says(&["status"], &["automatic repair is on"]).await;
    }
}
