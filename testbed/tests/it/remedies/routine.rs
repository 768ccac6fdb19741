//! Remedies for routine work that was left undone.

use super::runbook;
use crate::node_calls::{post, submit};
use crate::operator::{Operator, calm_cluster, calm_nodes};
use serde_json::json;

#[tokio::test]
async fn a_backup_is_made_and_counts_as_the_last_one() {
    let cluster = calm_cluster(1).await;
    submit(&cluster, "kept").await;
    let operator = Operator::of(&cluster);
    operator
        .run(&runbook("HoldfastBackupTooOld", "holdfast backup"))
        .await
        .exits(0)
        .says(&["verified: 1 tasks"]);
    operator.run("tar -tf holdfast-2*.tar").await.exits(0).says(&["manifest.json"]);
    let metrics = format!("holdfast health 127.0.0.1:{}/metrics", cluster.place(0).prometheus_port);
    operator
        .sees(&format!("{metrics} | grep -c '^holdfast_backup_last_timestamp_seconds.* [1-9]'"), &["1"])
        .await;
}

#[tokio::test]
async fn a_forgotten_maintenance_names_its_author_and_ends() {
    let cluster = calm_cluster(1).await;
    let operator = Operator::of(&cluster);
    operator.run("USER=ann holdfast maintenance enable").await.exits(0);
    assert_eq!(post(&cluster, 0, "/api/tasks", json!({"type": "noop"})).await.0, 503);
    operator
        .run(&runbook("HoldfastMaintenanceForgotten", "holdfast maintenance status"))
        .await
        .says(&["by ann"]);
    operator.run(&runbook("HoldfastMaintenanceForgotten", "holdfast maintenance disable")).await.exits(0);
    assert_eq!(post(&cluster, 0, "/api/tasks", json!({"type": "noop"})).await.0, 201);
}

#[tokio::test]
async fn a_rolling_restart_calls_its_command_once_for_each_node() {
    let mut cluster = calm_cluster(3).await;
    let mut operator = Operator::of(&cluster);
    // This ssh only takes note. The test restarts the node that the command then waits for.
    operator.write("bin/ssh", "#!/bin/sh\necho \"$@\" >>called\n");
    operator.run("chmod +x bin/ssh").await.exits(0);
    operator.start("rolling", &runbook("HoldfastVersionsDiffer", "holdfast rolling-restart"));
    let mut restarted = Vec::new();
    while restarted.len() < 3 {
        let awaited =
            format!("grep -o 'until node-. is back' rolling.log | uniq | sed -n {}p", restarted.len() + 1);
        let line = operator.sees(&awaited, &["is back"]).await.text;
        let node = (0..3).find(|node| line.contains(&cluster.place(*node).id)).unwrap();
        cluster.stop_node(node).unwrap();
        cluster.start_node(node).unwrap();
        restarted.push(node);
    }
    let said = operator.sees("cat rolling.log", &["3 coordinators were restarted"]).await.text;
    assert!(!said.contains("sudo"), "an argument may be a password: {said}");
    let called = "127.0.0.1 sudo systemctl restart holdfast-coordinator@node\n";
    assert_eq!(operator.run("cat called").await.text, called.repeat(3));
}

#[tokio::test]
async fn doctors_archive_has_the_lines_that_the_log_file_lost() {
    let mut cluster = calm_nodes(1, "coordinator");
    cluster.configure(0, &json!({"log_file": "/dev/full"})).unwrap();
    cluster.start_all().await.unwrap();
    let operator = Operator::of(&cluster);
    for doctor in [
        runbook("HoldfastLogLinesLost", "holdfast doctor"),
        runbook("HoldfastServiceOutage", "holdfast doctor"),
    ] {
        operator.run(&doctor).await.says(&["the collected data is in"]);
        let lines = "tar -xOzf holdfast-doctor-*.tar.gz nodes/node-1/logs.json && rm holdfast-doctor-*";
        operator.run(lines).await.exits(0).says(&["leader"]);
    }
}

#[tokio::test]
async fn a_config_that_would_not_load_is_in_the_metrics_until_it_is_mended() {
    let cluster = calm_cluster(1).await;
    let mut operator = Operator::of(&cluster);
    operator.start_monitor(json!({}));
    operator.start_daemon(json!({})).await;
    let reload = "kill -HUP $DAEMON_PID";
    let blocked = r#"for at in "$HOLDFAST_MONITOR" "$HOLDFAST_RECOVERY"; do holdfast health "$at/metrics"; done |
        sed -n 's/^holdfast_.*_start_blocked.* //p' | xargs echo blocked"#;
    operator.sees(blocked, &["blocked 0 0"]).await;
    operator
        .run(&format!(r#"sed -i.good '1s/{{/{{"prot": 1,/' node-1.json recovery.json; {reload}"#))
        .await
        .exits(0);
    operator.sees(blocked, &["blocked 1 1"]).await;
    for command in [
        runbook("HoldfastWouldNotStart", "holdfast doctor"),
        runbook("HoldfastWouldNotStart", "holdfast repair status"),
    ] {
        operator.run(&command).await.says(&["would not start again", "`prot`"]);
    }
    operator.run(&format!("mv node-1.json{{.good,}}; mv recovery.json{{.good,}}; {reload}")).await.exits(0);
    operator.sees(blocked, &["blocked 0 0"]).await;
}
