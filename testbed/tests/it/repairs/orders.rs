//! Operators' orders with one daemon for each host, and a restore under the eyes of a daemon.

use super::{Daemon, LIMIT, Scene};
use crate::operator::{Operator, calm_cluster, calm_nodes};
use serde_json::{Value, json};
use testbed::{Cluster, wait};

/// A daemon that has one node on its host, and gives up after one failed start.
async fn daemon_beside(cluster: &Cluster, own: usize) -> Daemon {
    let daemon = Daemon::start_with(cluster, &format!("recovery-{own}"), |config| {
        config["recovery_options"]["max_restart_attempts"] = json!(1);
        for other in (0..cluster.len()).filter(|index| *index != own) {
            config["nodes"][other]["data_dir"] = json!(cluster.folder().join(format!("elsewhere-{other}")));
        }
    });
    let knows_its_node = || async {
        let starts = std::fs::read_dir(daemon.folder.join("starts")).map_or(0, Iterator::count);
        if starts > 0 { Ok(()) } else { Err("it knows no start".to_owned()) }
    };
    wait::until("the daemon to know its node", LIMIT, knows_its_node).await.unwrap();
    daemon
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_at_any_daemon_has_its_effect_or_fails() {
    let cluster = calm_cluster(3).await;
    let operator = Operator::of(&cluster);
    let mut other = daemon_beside(&cluster, 0).await;
    let mut scene = Scene { daemon: daemon_beside(&cluster, 1).await, cluster };
    let at_guard = format!("--recovery {}", scene.daemon.address);
    let at_other = format!("--recovery {}", other.address);

    // One operator gives both orders, so the shorter pause is refused if it comes second.
    let both = format!(
        "holdfast repair pause {at_other} a new disk & long=$!; holdfast repair pause {at_guard} --for 1h a look; wait $long"
    );
    operator.run(&both).await.exits(0);
    for daemon in [&at_guard, &at_other] {
        operator.run(&format!("holdfast repair status {daemon}")).await.says(&["a new disk"]);
    }

    operator.run("cp node-2.json sound.json").await.exits(0);
    scene.cluster.configure(1, &json!({"max_batch_size": "many"})).unwrap();
    let pid = scene.cluster.pid(1).unwrap();
    scene.cluster.kill9(1);
    let retry = format!("holdfast repair retry node-2 {at_other}");
    other.wait_for("process_crash", "phase", "seen").await;
    operator.run(&retry).await.exits(1).says(&["nothing is tried", "paused"]);

    // A resume ends one operator's pause, and these two may count as two operators.
    operator
        .run(&format!("holdfast repair resume {at_other} && holdfast repair resume {at_other}"))
        .await
        .exits(0);
    scene.daemon.wait_for("process_crash", "gate", "budget").await;
    operator.run("cp sound.json node-2.json").await.exits(0);
    operator.run(&retry).await.exits(0).says(&["trying again"]);
    scene.has_another_process(1, pid).await;

    other.process.kill9();
    operator
        .run(&format!("holdfast repair pause {at_guard}"))
        .await
        .exits(1)
        .says(&["NOT reached", "stays in force"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_stays_down_and_gives_out_no_run_number_again() {
    let mut scene = Scene::of(calm_nodes(1, "coordinator")).await;
    let operator = Operator::of(&scene.cluster);
    let start_run = async || {
        let said = operator.run("echo {} | holdfast submit --type noop --quiet --json").await.exits(0);
        serde_json::from_str::<Value>(&said.text).unwrap()["run"].as_u64().unwrap()
    };
    operator.run("coordinator backup --out backup.tar").await.exits(0);
    let lost = start_run().await;

    scene.cluster.stop_node(0).unwrap();
    operator
        .run("coordinator restore --backup backup.tar --config node.json --quarantine-existing")
        .await
        .exits(0);

    // Three rounds are enough to confirm a crash, and to start the node.
    scene.daemon.shell_says(&["status"], &["stopped on purpose"]).await;
    let plans = format!("http://{}/api/plans", scene.daemon.address);
    let generation = async || {
        let plans: Value = wait::get(&wait::http(), &plans).await?;
        plans["generation"].as_u64().ok_or_else(|| plans.to_string())
    };
    let first = generation().await.unwrap();
    let has_looked = || async {
        let now = generation().await?;
        if now > first + 3 { Ok(()) } else { Err(format!("round {now}")) }
    };
    wait::until("three more rounds", LIMIT, has_looked).await.unwrap();
    assert!(scene.daemon.has_written("process_crash", "phase", "intent").is_err());

    scene.cluster.start_node(0).unwrap();
    scene.cluster.wait_ready(0, LIMIT).await.unwrap();
    operator.run("holdfast maintenance disable").await.exits(0);
    assert!(start_run().await > lost);
}

#[tokio::test]
async fn a_command_that_has_no_effect_fails_and_says_why() {
    let cluster = calm_cluster(1).await;
    let operator = Operator::of(&cluster);
    for (line, why) in [
        ("holdfast status --watch > /dev/full", "standard output"),
        ("coordinator backup --keep 3", "--folder DIR"),
        ("coordinator backup --folder . --keep 0", "at least 1"),
        ("coordinator backup --folder unmounted", "does not exist on this host"),
    ] {
        operator.run(line).await.exits(2).says(&[why]);
    }
}
