//! Remedies for a disk that fills up: the space comes back, and nothing that is to be kept goes with it.

use super::runbook;
use crate::full_disk::{in_own_mounts, mount_small_disk};
use crate::node_calls::{LIMIT, post, reports, shows, submit};
use crate::operator::{Operator, calm_cluster, calm_nodes};
use serde_json::{Value, json};
use std::future::ready;
use testbed::chaos::points;
use testbed::{Cluster, wait};

/// Runs 60 tasks that each leave 400 kB in the log and in the database, and lets them leave memory.
async fn fill_history(cluster: &mut Cluster, operator: &Operator) {
    operator.run("holdfast settings set finished_retention_ms=1000").await.exits(0);
    cluster.start_worker("", 4).await.unwrap();
    let tasks = "for n in $(seq 60); do echo 'head -c 300000 /dev/urandom | base64'; done";
    operator.run(&format!("{tasks} | holdfast submit --quiet --wait >/dev/null")).await.exits(0);
    cluster.kill9_worker(0);
    shows(cluster, 0, "/api/health/db", "/details/rows/results", 60).await;
    shows(cluster, 0, "/api/tasks", "/tasks", json!([])).await;
}

/// The size in the line of `du` for this entry of the data directory.
async fn kibibytes(operator: &Operator, entry: &str) -> u64 {
    let listed = operator.run(&runbook("HoldfastDiskFillsUp", "du ")).await.text;
    let sizes =
        listed.lines().filter_map(|line| line.split_once('\t')).filter(|(_, path)| path.contains(entry));
    sizes.map(|(size, _)| size.parse::<u64>().unwrap()).sum()
}

async fn kept_results(cluster: &Cluster) -> Value {
    let page: Value = cluster.client().unwrap().with_deadline(LIMIT).get("/api/results").await.unwrap();
    assert_eq!(page["tasks"].as_array().unwrap().len(), 3);
    page["tasks"].clone()
}

#[tokio::test]
async fn a_snapshot_and_a_lower_retention_give_the_space_back() {
    let mut cluster = calm_cluster(1).await;
    let operator = Operator::of(&cluster);
    fill_history(&mut cluster, &operator).await;
    assert!(kibibytes(&operator, "/raft").await > 20_000);
    operator.run(&runbook("HoldfastDiskFillsUp", "holdfast snapshot")).await.exits(0);
    let is_truncated = wait::until("the log to shrink", LIMIT, || async {
        let size = kibibytes(&operator, "/raft").await;
        if size < 11_000 { Ok(()) } else { Err(format!("{size} KiB")) }
    });
    is_truncated.await.unwrap();

    // During a checkpoint, `du` can miss the rows that move between files.
    let is_filled = wait::until("the database to show its size", LIMIT, || async {
        let size = kibibytes(&operator, ".duckdb").await;
        if size > 20_000 { Ok(()) } else { Err(format!("{size} KiB")) }
    });
    is_filled.await.unwrap();
    assert_eq!(
        cluster.reload(0, &json!({"db_retention_rows": 3})).await.unwrap().applied,
        ["db_retention_rows"]
    );
    let said = operator.run(&runbook("HoldfastDiskFillsUp", "holdfast node clean-up")).await.exits(0);
    assert!(kibibytes(&operator, ".duckdb").await < 6_000, "{}", said.text);
    let kept = kept_results(&cluster).await;
    submit(&cluster, "after").await;
    cluster.kill9(0);
    cluster.start_all().await.unwrap();
    shows(&cluster, 0, "/api/tasks/after", "/state", "pending").await;
    assert_eq!(kept_results(&cluster).await, kept);
    operator.run(r#"holdfast node verify "$NODE" && ! ls "$DATA_DIR"/quarantine/*"#).await.exits(0);
}

#[tokio::test]
async fn a_node_that_dies_while_it_compacts_keeps_its_history() {
    let mut cluster = points::prepare(1, points::build().unwrap()).unwrap();
    cluster.start_all().await.unwrap();
    let operator = Operator::of(&cluster);
    cluster.start_worker("", 4).await.unwrap();
    operator.run("seq 30 | holdfast submit --quiet --wait --template 'echo {}'").await.exits(0);
    operator.run("holdfast settings set finished_retention_ms=1000").await.exits(0);
    shows(&cluster, 0, "/api/tasks", "/tasks", json!([])).await;
    cluster.configure(0, &json!({"db_retention_rows": 3})).unwrap();
    let mut kept = None;
    for point in ["compaction_before_rename", "compaction_after_rename"] {
        cluster.stop_node(0).unwrap();
        points::arm(&cluster, 0, point).unwrap();
        cluster.start_all().await.unwrap();
        operator.run(r#"holdfast node clean-up "$NODE""#).await.exits(2);
        wait::until(point, LIMIT, || {
            ready(if cluster.is_running(0) { Err("it runs".into()) } else { Ok(()) })
        })
        .await
        .unwrap();
        points::disarm(&cluster, 0);
        cluster.start_all().await.unwrap();
        let results = kept_results(&cluster).await;
        assert_eq!(*kept.get_or_insert(results.clone()), results);
        let is_clean = r#"holdfast node verify "$NODE" && ! ls "$DATA_DIR"/quarantine/* && ! ls "$DATA_DIR" | grep compacting"#;
        operator.run(is_clean).await.exits(0);
    }
}

#[tokio::test]
async fn tasks_that_the_row_limit_deletes_are_no_damage_while_they_are_in_memory() {
    let mut cluster = calm_cluster(1).await;
    let operator = Operator::of(&cluster);
    cluster.start_worker("", 4).await.unwrap();
    operator.run("seq 9 | holdfast submit --quiet --wait --template 'echo {}'").await.exits(0);
    shows(&cluster, 0, "/api/health/db", "/details/rows/results", 9).await;
    cluster.reload(0, &json!({"db_retention_rows": 3})).await.unwrap();
    operator.run(r#"holdfast node clean-up "$NODE" && holdfast node verify "$NODE""#).await.exits(0);
    kept_results(&cluster).await;
}

#[tokio::test]
async fn a_snapshot_works_again_once_its_obstacle_is_gone() {
    let cluster = calm_cluster(1).await;
    let operator = Operator::of(&cluster);
    let snapshot = runbook("HoldfastSnapshotsFail", "holdfast snapshot");
    operator.run(r#"rm -rf "$DATA_DIR/snapshots" && touch "$DATA_DIR/snapshots""#).await.exits(0);
    assert_eq!(post(&cluster, 0, "/api/admin/snapshot", json!({})).await.0, 503);
    operator.sees("cat logs/node-1.log", &["can't write a snapshot", "snapshots"]).await;
    operator
        .run(&format!(r#"rm "$DATA_DIR/snapshots" && {snapshot} && ls "$DATA_DIR"/snapshots/*.snapshot"#))
        .await
        .exits(0);
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_clean_up_lets_a_node_at_its_floor_accept_tasks_again() {
        if in_own_mounts("remedies::disk::slow::a_clean_up_lets_a_node_at_its_floor_accept_tasks_again") {
            return;
        }
        let mut cluster = calm_nodes(1, "coordinator");
        std::fs::create_dir(&cluster.place(0).data_dir).unwrap();
        mount_small_disk(&cluster.place(0).data_dir);
        cluster.configure(0, &json!({"disk_reserve_mb": 4})).unwrap();
        cluster.start_all().await.unwrap();
        let operator = Operator::of(&cluster);
        fill_history(&mut cluster, &operator).await;
        // Truncating the log alone does not get below this floor.
        cluster
            .reload(0, &json!({"disk_reserve_mb": 9, "disk_floor_percent": 50, "db_retention_rows": 3}))
            .await
            .unwrap();
        operator.run(r#"head -c 20M /dev/zero >"$DATA_DIR/other""#).await.exits(0);
        reports(&cluster, 0, "/service/refuses/reason", "disk_full").await;
        let clean_up = runbook("HoldfastResourceExhaustion", "holdfast node clean-up");
        operator.run(&clean_up).await.exits(0).says(&["compacted the database"]);
        reports(&cluster, 0, "/service/refuses", Value::Null).await;
        submit(&cluster, "after").await;
    }
}
